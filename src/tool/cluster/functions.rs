//! Gives a new primary the function libraries of the cluster.

use super::client::Client;
use super::mark;
use crate::resp::Reply;
use crate::tool::error::ToolError;

/// Runs a subcommand of FUNCTION, and returns the elements of its reply. Does nothing on a server without functions.
pub(super) fn run(client: &mut Client, words: &[&str]) -> Result<Vec<Reply>, ToolError> {
    match client.run(&[&["FUNCTION"], words].concat()) {
        Err(error) if error.reply().contains("unknown command") => Ok(Vec::new()),
        reply => Ok(reply?.items().to_vec()),
    }
}

/// Copies the code as text, because the servers may have different formats of FUNCTION DUMP.
pub(super) fn copy(from: &mut Client, to: &mut Client) -> Result<(), ToolError> {
    for library in run(from, &["LIST", "WITHCODE"])? {
        let [name, code] = ["library_name", "library_code"].map(|field| library.entry(field)?.as_bytes());
        if let Some(code) = code.filter(|_| name != Some(mark::LIBRARY.as_bytes())) {
            to.run(&[&b"FUNCTION"[..], b"LOAD", b"REPLACE", code])?;
        }
    }
    Ok(())
}

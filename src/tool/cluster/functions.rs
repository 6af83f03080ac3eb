//! Gives a new primary the function libraries of the cluster.

use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use super::client::Client;
use super::mark;
use crate::tool::error::ToolError;

/// Runs a subcommand of FUNCTION, and returns the elements of its reply. Does nothing on a server without functions.
pub(super) fn run(client: &mut Client, words: &[&str]) -> Result<Vec<OwnedFrame>, ToolError> {
    match client.run(&[&["FUNCTION"], words].concat()) {
        Err(error) if error.reply().contains("unknown command") => Ok(Vec::new()),
        reply => Ok(Client::items(&reply?).to_vec()),
    }
}

/// Copies the code as text, because the servers may have different formats of FUNCTION DUMP.
pub(super) fn copy(from: &mut Client, to: &mut Client) -> Result<(), ToolError> {
    for library in run(from, &["LIST", "WITHCODE"])? {
        let [name, code] = ["library_name", "library_code"].map(|field| Client::entry(&library, field)?.as_bytes());
        if let Some(code) = code.filter(|_| name != Some(mark::LIBRARY.as_bytes())) {
            to.run(&[&b"FUNCTION"[..], b"LOAD", b"REPLACE", code])?;
        }
    }
    Ok(())
}

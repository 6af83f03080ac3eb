//! The *mark* of a primary that still waits for its share of the slots.
//!
//! The slots alone do not tell an interrupted command from a rebalance by keys or load. So a command marks the primaries
//! before it gives them slots, and removes the marks afterwards.
//!
//! The mark is a function library. So it belongs to no slot, is never evicted, and survives restarts and failovers.
//! A server without functions gets no mark.

use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

const LIBRARY: &str = "cairn_unfinished_layout";

pub(super) fn exists(client: &mut Client) -> Result<bool, ToolError> {
    Ok(run_function_command(client, &["LIST", "LIBRARYNAME", LIBRARY])? > 0)
}

pub(super) fn set(client: &mut Client) -> Result<(), ToolError> {
    // A library needs at least one function.
    let code = format!("#!lua name={LIBRARY}\nredis.register_function('{LIBRARY}', function() end)");
    run_function_command(client, &["LOAD", "REPLACE", &code]).map(drop)
}

pub(super) fn remove(client: &mut Client) -> Result<(), ToolError> {
    if exists(client)? { run_function_command(client, &["DELETE", LIBRARY]).map(drop) } else { Ok(()) }
}

/// Returns the number of elements in the reply.
fn run_function_command(client: &mut Client, words: &[&str]) -> Result<usize, ToolError> {
    match client.run(&[&["FUNCTION"], words].concat()) {
        Err(error) if error.reply().contains("unknown command") => Ok(0),
        reply => Ok(Client::items(&reply?).len()),
    }
}

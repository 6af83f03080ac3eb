//! The *mark* of a primary that `create` has begun to fill.
//!
//! The slots alone do not tell an interrupted command from a rebalance by keys or load. So `create` gives slots only to
//! primaries that are empty or marked. When `create`, `shrink` or `rebalance` has finished its moves, the marks go.
//!
//! The mark is a function library. So it belongs to no slot, is never evicted, and survives restarts and failovers.
//! A server without functions gets no mark. The tool never copies it to another primary.

use super::client::Client;
use super::functions;
use crate::tool::error::ToolError;

pub const LIBRARY: &str = "cairn_unfinished_layout";

pub(super) fn exists(client: &mut Client) -> Result<bool, ToolError> {
    Ok(!functions::run(client, &["LIST", "LIBRARYNAME", LIBRARY])?.is_empty())
}

pub(super) fn set(client: &mut Client) -> Result<(), ToolError> {
    // A library needs at least one function.
    let code = format!("#!lua name={LIBRARY}\nredis.register_function('{LIBRARY}', function() end)");
    functions::run(client, &["LOAD", "REPLACE", &code]).map(drop)
}

pub(super) fn remove(client: &mut Client) -> Result<(), ToolError> {
    if exists(client)? { functions::run(client, &["DELETE", LIBRARY]).map(drop) } else { Ok(()) }
}

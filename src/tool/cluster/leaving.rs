//! Keeps nodes that are about to leave from joining another shard.
//!
//! When a shard loses its last slot, its nodes become replicas of the new owner. They would copy its keys for nothing, and
//! further moves to this owner would wait for their full syncs.

use super::Credentials;
use super::client::{Client, in_parallel};
use super::members::wait;
use super::view::{self, NodeView};

const DIRECTIVE: &str = "cluster-allow-replica-migration";

/// Runs `drain`, which takes all slots from the shards of `leaving`. Meanwhile, these nodes keep their roles.
///
/// Leaves out a node that does not answer or refuses CONFIG. It then only makes a needless copy.
pub(super) fn keep_roles<T, E>(
    leaving: &[NodeView],
    credentials: &Credentials,
    drain: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    let forbid = |node: &NodeView| {
        let mut client = Client::connect_within(&node.address, credentials, view::REPORT_TIMEOUT).ok()?;
        let is_allowed = client.run(&["CONFIG", "GET", DIRECTIVE]).ok()?.entry_text(DIRECTIVE) == "yes";
        (is_allowed && client.run(&["CONFIG", "SET", DIRECTIVE, "no"]).is_ok()).then_some(client)
    };
    let changed = in_parallel(leaving, forbid);
    let outcome = drain();
    for mut client in changed.into_iter().flatten() {
        if outcome.is_ok() {
            // A node changes its role when it learns of the last move. A replica learns of it later than the tool.
            let has_slots = |known: &NodeView| known.slot_count() > 0 && leaving.iter().any(|node| node.id == known.id);
            let _ = wait("the end of the drain", || Ok(!view::read(&mut client)?.iter().any(has_slots)));
        }
        if let Err(error) = client.run(&["CONFIG", "SET", DIRECTIVE, "yes"]) {
            println!("{error}\nThis node may still have {DIRECTIVE} no.");
        }
    }
    outcome
}

//! Finds the keys that a primary has in closed slots of other shards. Clients may have deleted these keys on the owner,
//! and they would return if their slot moved to that primary. Cairn removes such keys itself, but Redis and Valkey do not.

use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::{self, NodeView};

#[derive(Default)]
pub struct StrayKeys {
    /// Number of the keys in database 0.
    pub count: i64,
    /// The slots for which the server admits keys. Redis 8 counts none in the slots of other shards.
    slots: SlotSet,
}

impl StrayKeys {
    /// Finds nothing on Cairn, on a replica, while Redis adds or removes the keys of an atomic move, and if the
    /// user may not count keys.
    pub fn read(client: &mut Client) -> Result<StrayKeys, String> {
        let info = client.text(&["INFO"])?;
        if view::is_cairn(&info) || view::key_count(&info) == 0 || Client::field(&info, "role") != "master" {
            return Ok(StrayKeys::default());
        }
        let counts = SlotId::all().map(|slot| format!("CLUSTER COUNTKEYSINSLOT {}", slot.number()));
        let before = read_slots(client)?;
        let first = ["SELECT 0", "CLUSTER INFO", "DBSIZE"].map(String::from);
        let Some(replies) = run_transaction(client, first.into_iter().chain(counts))? else {
            return Ok(StrayKeys::default());
        };
        let unexpected = || format!("{}: unexpected replies about its slots", client.address());
        let [_, state, OwnedFrame::Integer(total), counts @ ..] = &replies[..] else { return Err(unexpected()) };
        let state = state.as_str().ok_or_else(unexpected)?;
        let is_running = |name| !matches!(Client::field(state, name).as_str(), "" | "0");
        if is_running("cluster_slot_migration_active_tasks") || is_running("cluster_slot_migration_active_trim_running")
        {
            return Ok(StrayKeys::default());
        }
        let mut found = StrayKeys { count: *total, slots: SlotSet::default() };
        for (slot, count) in SlotId::all().zip(counts) {
            match Client::integer(count).ok_or_else(unexpected)? {
                0 => {}
                count if before.contains(slot) => found.count -= count,
                _ => found.slots.extend([slot]),
            }
        }
        Ok(if read_slots(client)? == before { found } else { StrayKeys::default() })
    }

    /// Returns those of the slots of `owner` that have the keys. These slots must be closed on the node of `client`.
    pub fn slots_of(&self, owner: &NodeView, client: &mut Client) -> Result<SlotSet, String> {
        if !self.slots.is_empty() {
            return Ok(self.slots.common(&owner.slot_set()));
        }
        // No client sees that the slots are open for a moment.
        let count_while_open = |slot| {
            let set = |state: &str| format!("CLUSTER SETSLOT {slot} {state}");
            [set(&format!("IMPORTING {}", owner.id)), format!("CLUSTER COUNTKEYSINSLOT {slot}"), set("STABLE")]
        };
        let replies = run_transaction(client, owner.slots().flat_map(count_while_open))?;
        let replies = replies.ok_or_else(|| format!("{} refuses CLUSTER SETSLOT", client.address()))?;
        let has_keys = |(_, replies): &(u16, &[OwnedFrame])| Client::integer(&replies[1]) > Some(0);
        Ok(owner
            .slots()
            .zip(replies.chunks_exact(3))
            .filter(has_keys)
            .filter_map(|(slot, _)| SlotId::new(slot))
            .collect())
    }
}

/// Returns the slots that a node owns or has open.
fn read_slots(client: &mut Client) -> Result<SlotSet, String> {
    let myself = view::read(client)?.into_iter().filter(|node| node.has("myself"));
    Ok(myself.flat_map(|node| node.slot_set().iter().chain(node.open_slots().iter()).collect::<Vec<_>>()).collect())
}

/// Runs commands at one moment, and returns their replies. Returns `None` if the server refuses one of them.
fn run_transaction(
    client: &mut Client,
    lines: impl Iterator<Item = String>,
) -> Result<Option<Vec<OwnedFrame>>, String> {
    let lines: Vec<String> = ["MULTI".to_owned()].into_iter().chain(lines).chain(["EXEC".to_owned()]).collect();
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    match client.run_all(&commands)?.pop() {
        Some(OwnedFrame::Array(replies)) => Ok(Some(replies)),
        _ => Ok(None),
    }
}

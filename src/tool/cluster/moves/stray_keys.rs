//! Finds the keys that a primary has in closed slots of other shards. Clients may have deleted these keys on the owner,
//! and they would return if their slot moved to that primary. Cairn removes such keys itself, but Redis and Valkey do not.

use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::resp::Reply;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::{self, NodeView};
use crate::tool::error::ToolError;
use crate::types::peer::Product;

/// Number of slots in one request. With more, the replies could exceed a low `client-output-buffer-limit`.
const SLOTS_PER_REQUEST: usize = 256;
const ACTIVE_TASKS: &str = "cluster_slot_migration_active_tasks";

#[derive(Default)]
pub struct StrayKeys {
    /// Number of the keys in database 0.
    pub count: i64,
    /// The slots in which the server reports keys. Redis 8 counts none in the slots of other shards.
    slots: SlotSet,
}

impl StrayKeys {
    /// Counts the stray keys of a server.
    ///
    /// Finds nothing on Cairn, on a replica, during an atomic move, and if the user may not count keys.
    pub fn read(client: &mut Client) -> Result<StrayKeys, ToolError> {
        let info = client.text(&["INFO"])?;
        if view::product(&info) == Product::Cairn
            || view::key_count(&info) == 0
            || Client::field(&info, "role") != "master"
        {
            return Ok(StrayKeys::default());
        }
        let used = read_slots(client)?;
        client.run(&["SELECT", "0"])?;
        if !Client::field(&client.text(&["CLUSTER", "INFO"])?, ACTIVE_TASKS).is_empty() {
            // Only Redis 8 has this field. With a low buffer limit, the request can fail. This is safe to ignore,
            // because a move with MIGRATE finds the stray keys of its slot itself.
            return Ok(StrayKeys::read_difference(client, &used).unwrap_or_default());
        }
        let (foreign, mut found) = (SlotSet::all().without(&used).iter().collect::<Vec<_>>(), StrayKeys::default());
        for slots in foreign.chunks(SLOTS_PER_REQUEST) {
            let counts = run_transaction(client, slots.iter().copied().map(count_command))?.unwrap_or_default();
            for (slot, count) in slots.iter().zip(counts.iter().map(Reply::integer)) {
                found.count += count.unwrap_or(0);
                found.slots.extend((count > Some(0)).then_some(*slot));
            }
        }
        let is_certain = !has_running_move(client) && read_slots(client)? == used;
        Ok(if is_certain { found } else { StrayKeys::default() })
    }

    /// Asks Redis 8 how many of its keys are outside the slots `used`.
    fn read_difference(client: &mut Client, used: &SlotSet) -> Option<StrayKeys> {
        let first = ["CLUSTER INFO", "DBSIZE"].map(String::from);
        let replies = run_transaction(client, first.into_iter().chain(used.iter().map(count_command))).ok()??;
        let [state, total, counts @ ..] = &replies[..] else { return None };
        let count = total.integer()? - counts.iter().map(Reply::integer).sum::<Option<i64>>()?;
        let state = state.as_str()?;
        let is_idle = [ACTIVE_TASKS, "cluster_slot_migration_active_trim_running"]
            .iter()
            .all(|name| Client::field(state, name) == "0");
        (is_idle && read_slots(client).ok()? == *used).then(|| StrayKeys { count, slots: SlotSet::default() })
    }

    /// Returns those of the slots of `owner` that have the keys. These slots must be closed on the node of `client`.
    pub fn slots_of(&self, owner: &NodeView, client: &mut Client) -> Result<SlotSet, ToolError> {
        if !self.slots.is_empty() {
            return Ok(self.slots.common(&owner.slot_set()));
        }
        // No client sees that the slots are open for a moment.
        let count_while_open = |slot: &SlotId| {
            let set = |state: &str| format!("CLUSTER SETSLOT {} {state}", slot.number());
            [set(&format!("IMPORTING {}", owner.id)), count_command(*slot), set("STABLE")]
        };
        let (all, mut found) = (owner.slot_set().iter().collect::<Vec<_>>(), SlotSet::default());
        for slots in all.chunks(SLOTS_PER_REQUEST) {
            let replies = run_transaction(client, slots.iter().flat_map(count_while_open))?;
            let replies = replies.ok_or_else(|| format!("{} refuses CLUSTER SETSLOT", client.address()))?;
            for (slot, replies) in slots.iter().zip(replies.chunks_exact(3)) {
                found.extend((replies[1].integer() > Some(0)).then_some(*slot));
            }
        }
        Ok(found)
    }
}

fn count_command(slot: SlotId) -> String {
    format!("CLUSTER COUNTKEYSINSLOT {}", slot.number())
}

/// Returns true if Valkey takes part in an atomic move. Redis does not know the command.
fn has_running_move(client: &mut Client) -> bool {
    let is_running = |one: &Reply| !matches!(one.entry_text("state").as_str(), "success" | "failed" | "cancelled");
    client.run(&["CLUSTER", "GETSLOTMIGRATIONS"]).is_ok_and(|moves| moves.items().iter().any(is_running))
}

/// Returns the slots that a node owns or has open.
fn read_slots(client: &mut Client) -> Result<SlotSet, ToolError> {
    let myself = view::read(client)?.into_iter().filter(|node| node.has("myself"));
    Ok(myself.flat_map(|node| node.slot_set().iter().chain(node.open_slots().iter()).collect::<Vec<_>>()).collect())
}

/// Runs commands at one moment, and returns their replies. Returns `None` if the server refuses one of them.
fn run_transaction(client: &mut Client, lines: impl Iterator<Item = String>) -> Result<Option<Vec<Reply>>, ToolError> {
    let lines: Vec<String> = ["MULTI".to_owned()].into_iter().chain(lines).chain(["EXEC".to_owned()]).collect();
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    match client.run_all(&commands)?.pop() {
        Some(Reply::Array(replies)) => Ok(Some(replies)),
        _ => Ok(None),
    }
}

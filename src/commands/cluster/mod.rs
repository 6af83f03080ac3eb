//! Handlers of CLUSTER, ASKING, READONLY and READWRITE. The cluster state is in `engine/cluster.rs`.

mod admin;
mod links;
mod moves;
mod nodes;
mod rules;
mod scan;
mod slot_keys;
mod slot_stats;
mod slots;
#[cfg(test)]
mod tests;

pub use admin::*;
pub use links::*;
pub use moves::*;
pub use nodes::*;
pub use rules::*;
pub use scan::*;
pub use slot_keys::*;
pub use slot_stats::*;
pub use slots::*;

use super::arguments::parse_integer;
use super::server::command::write_help;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::cluster::{ClusterState, NodeId};
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;

const DISABLED: ReplyError = ReplyError::new("ERR This instance has cluster support disabled");

/// Reads the cluster state. Returns an error if cluster mode is off.
fn read<R>(cx: &Cx<'_>, read: impl FnOnce(&mut ClusterState) -> R) -> Result<R, ReplyError> {
    require_cluster(cx)?;
    cx.engine().cluster.read(read).ok_or(DISABLED)
}

/// Returns an error if cluster mode is off.
fn require_cluster(cx: &Cx<'_>) -> CommandResult {
    if cx.engine().cluster.is_enabled() && !cx.session.is_standalone() { Ok(()) } else { Err(DISABLED) }
}

fn error(text: impl AsRef<str>) -> ReplyError {
    ReplyError::Text(format!("ERR {}", text.as_ref()).into())
}

/// Parses a node id. The parameter `unknown` is the start of the error message for an invalid id.
fn parse_id(text: &[u8], unknown: &str) -> Result<NodeId, ReplyError> {
    NodeId::parse(text).ok_or_else(|| error(format!("{unknown} {}", String::from_utf8_lossy(text))))
}

pub(super) fn parse_slot(text: &[u8]) -> Result<SlotId, ReplyError> {
    slot_from(parse_integer(text).ok()).ok_or(ReplyError::new("ERR Invalid or out of range slot"))
}

fn slot_from(number: Option<i64>) -> Option<SlotId> {
    number.filter(|number| (0..SLOT_COUNT as i64).contains(number)).and_then(|number| SlotId::new(number as u16))
}

/// ASKING
pub fn asking(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    cx.session.is_asking = true;
    cx.reply.ok();
    Ok(())
}

/// As in Valkey, this works without a cluster, too. There it matters for clients that follow redirects.
fn set_reads_replicas(cx: &mut Cx<'_>, is_on: bool) -> CommandResult {
    cx.session.set_reads_replicas(is_on);
    cx.reply.ok();
    Ok(())
}

/// READONLY
pub fn readonly(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    set_reads_replicas(cx, true)
}

/// READWRITE
pub fn readwrite(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    set_reads_replicas(cx, false)
}

/// CLUSTER HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    write_help(
        &mut cx.reply,
        "CLUSTER",
        &[
            "ADDRULE <db> <prefix> <slot>",
            "    Keep the keys with this prefix in one slot. It changes only this shard.",
            "ADDSLOTS <slot> [<slot> ...]",
            "    Give slots to this node.",
            "ADDSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
            "    Give ranges of slots to this node.",
            "BUMPEPOCH",
            "    Give this node a new configuration epoch.",
            "CANCELSLOTMIGRATIONS",
            "    Cancel the moves of slots from this node.",
            "COUNT-FAILURE-REPORTS <node-id>",
            "    Return how many voters cannot reach the node.",
            "COUNTKEYSINSLOT <slot>",
            "    Return the number of keys in the slot.",
            "DELRULE <db> <prefix>",
            "    Remove a rule of ADDRULE from this shard.",
            "DELSLOTS <slot> [<slot> ...]",
            "    Leave slots without an owner, as this node sees them.",
            "DELSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
            "    Leave ranges of slots without an owner, as this node sees them.",
            "FAILOVER [FORCE|TAKEOVER]",
            "    Make this replica the primary.",
            "FLUSHSLOT <slot> [ASYNC|SYNC]",
            "    Remove all keys in the slot.",
            "FLUSHSLOTS",
            "    Remove all slots of this node.",
            "FOLLOW (<host> <port> [[<username>] <password>]|NO ONE)",
            "    Replace the data of this group by that of another server, and follow its writes.",
            "FORGET <node-id>",
            "    Remove a node from the cluster.",
            "GETKEYSINSLOT <slot> <count>",
            "    Return names of keys in the slot.",
            "GETSLOTMIGRATIONS",
            "    Return the running and the recent moves of slots.",
            "INFO",
            "    Return the state of the cluster.",
            "KEYSLOT <key>",
            "    Return the slot of the key.",
            "LINKS",
            "    Return the connections to other nodes.",
            "MEET <ip> <port> [<bus-port>]",
            "    Add a node to the cluster.",
            "MIGRATESLOTS SLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...] NODE <node-id> [SLOTSRANGE ...]",
            "    Move slots of this node to another node, as one piece.",
            "MIGRATION (IMPORT <start slot> <end slot> [<start slot> <end slot> ...]|(STATUS|CANCEL) (ID <id>|ALL))",
            "    Move slots to this node as one piece, or show or cancel moves.",
            "MYID",
            "    Return the id of this node.",
            "MYSHARDID",
            "    Return the id of this node's shard.",
            "NODES",
            "    Return the nodes as this one sees them. Format of each line:",
            "    <id> <ip:port@bus-port[,hostname]> <flags> <primary> <pings> <pongs> <epoch> <link> <slot> ...",
            "REPLICAS <node-id>",
            "    Return the replicas of a node.",
            "REPLICATE (<node-id>|NO ONE)",
            "    Make this node a replica of another, or an empty primary.",
            "RESET [HARD|SOFT]",
            "    Remove this node from the cluster.",
            "RULES",
            "    Return the rules of ADDRULE.",
            "SAVECONFIG",
            "    Write the state of the cluster to the disk.",
            "SET-CONFIG-EPOCH <epoch>",
            "    Set the configuration epoch of a new node.",
            "SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|STABLE|NODE <node-id>)",
            "    Set the state of a slot.",
            "SHARDS",
            "    Return the shards with their slots and nodes.",
            "SLOT-STATS (SLOTSRANGE <start slot> <end slot>|ORDERBY <metric> [LIMIT <limit>] [ASC|DESC] [SLOTSRANGE <start slot> <end slot>])",
            "    Return how much the slots are used.",
            "SLOTS",
            "    Return the ranges of slots with their nodes.",
        ],
    );
    Ok(())
}

//! The CLUSTER commands about the keys in a slot.

use super::{error, parse_slot, require_cluster, slot_from};
use crate::base::key_slot::SlotId;
use crate::cluster::moves::protocol::parse_ranges;
use crate::commands::arguments::{parse_count, parse_integer};
use crate::commands::generic::{flush_slots, free_databases, is_lazy_flush, with_database};
use crate::engine::CommandKeyspace;
use crate::execution::Refusal;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::redirect;
use crate::execution::redirect::Unserved;
use crate::resp::ReplyError;

/// Returns up to `count` keys of a slot in the selected database.
fn keys_in_slot(keyspace: &mut CommandKeyspace<'_>, slot: SlotId, count: usize) -> Vec<Vec<u8>> {
    let (mut keys, mut cursor) = (Vec::new(), Some(0));
    while let Some(from) = cursor.filter(|_| keys.len() < count) {
        cursor = keyspace.scan_slot(slot, from, count, |entry| keys.push(entry.key().to_vec()));
    }
    keys.truncate(count);
    keys
}

/// Returns an error if the slot is refused. It would seem to be empty, and tools would move it without its keys.
pub(super) fn require_intact(cx: &Cx<'_>, slot: SlotId) -> CommandResult {
    cx.engine().slots.require_intact(slot)
}

/// CLUSTER COUNTKEYSINSLOT slot: counts the keys in the selected database.
pub fn countkeysinslot(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let slot = slot_from(Some(parse_integer(args[2])?)).ok_or(ReplyError::new("ERR Invalid slot"))?;
    require_intact(cx, slot)?;
    let count = cx.keyspace.slot_len(slot);
    cx.reply.integer(count as i64);
    Ok(())
}

/// CLUSTER GETKEYSINSLOT slot count: lists keys in the selected database.
pub fn getkeysinslot(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let invalid = ReplyError::new("ERR Invalid slot or number of keys");
    let slot = slot_from(Some(parse_integer(args[2])?));
    parse_integer(args[3])?;
    let (slot, count) = slot.zip(parse_count(args[3]).ok()).ok_or(invalid)?;
    require_intact(cx, slot)?;
    let keys = keys_in_slot(&mut cx.keyspace, slot, count);
    cx.reply.array(keys.len());
    keys.iter().for_each(|key| cx.reply.bulk(key));
    Ok(())
}

/// CLUSTER FLUSHSLOT slot [ASYNC | SYNC]: removes the keys of a slot in all databases.
pub fn flushslot(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let slot = parse_slot(args[2])?;
    let is_lazy = is_lazy_flush(cx, &args[2..])?;
    if !cx.session.must_obey() {
        match redirect::check(cx.worker, cx.session, cx.command, args, |_, _| true) {
            // The handover has begun after this command, and waits for it.
            Ok(_) | Err(Unserved::Refused(Refusal::HandingOver)) => {}
            Err(unserved) => return Err(unserved.into_reply(cx.engine(), &cx.session.handle)),
        }
    }
    remove_keys(cx, &[slot], is_lazy)
}

/// TRIMSLOTS RANGES count first last [first last ...]: removes the keys of slots that this shard does not own. Redis 8
/// sends it to its replicas after a move.
pub fn trimslots(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    if !args[1].eq_ignore_ascii_case(b"ranges") {
        return Err(error("missing ranges argument"));
    }
    if parse_count(args[2]).ok().and_then(|count| count.checked_mul(2)) != Some(args.len() - 3) {
        return Err(error("invalid number of ranges"));
    }
    let (slots, []) = parse_ranges(&args[3..]).map_err(error)? else {
        return Err(error("Invalid or out of range slot"));
    };
    if let Some(topology) = cx.engine().cluster.topology().filter(|_| !cx.session.must_obey()) {
        let is_used = |slot: &SlotId| {
            topology.is_in_my_shard(*slot) || topology.is_importing(*slot) || topology.moving.importing.contains(*slot)
        };
        if let Some(slot) = slots.iter().find(is_used) {
            return Err(error(format!("the slot {} is served by this node", slot.number())));
        }
    }
    remove_keys(cx, &slots.iter().collect::<Vec<_>>(), true)
}

/// Removes the keys of the slots in all databases, and replies.
fn remove_keys(cx: &mut Cx<'_>, slots: &[SlotId], is_lazy: bool) -> CommandResult {
    let databases = 0..cx.keyspace.shared_keyspace().database_count();
    let mut replicated_keys = Vec::new();
    if cx.keyspace.pending_effects.are_replicated() {
        for (db, slot) in databases.clone().flat_map(|db| slots.iter().map(move |slot| (db, *slot))) {
            let keys = with_database(&mut cx.keyspace, db, |keyspace| keys_in_slot(keyspace, slot, usize::MAX));
            replicated_keys.extend(keys.into_iter().map(|key| (db, key)));
        }
    }
    let flushed = flush_slots(cx, slots.iter().copied(), databases)?;
    // Replicas with Redis 7 know neither command. So replicas receive a DEL for each key.
    for (db, key) in &replicated_keys {
        cx.keyspace.pending_effects.add_replica_command(*db, &[b"DEL", key]);
    }
    free_databases(cx, flushed, is_lazy);
    if cx.session.blocked_on.is_none() {
        cx.reply.ok();
    }
    Ok(())
}

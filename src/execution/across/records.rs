//! Stores the records of transactions in the catalog. Unlike other changes of the catalog, this needs only the lock of its
//! slot, which a command takes after all its other slots.

use std::sync::Arc;

use crate::base::key_slot::SlotId;
use crate::base::number::parse_u64;
use crate::cluster::transactions::TransactionId;
use crate::cluster::transactions::record::{Stage, TransactionRecord};
use crate::engine::catalog::Catalog;
use crate::engine::catalog::effects::transaction_effect;
use crate::engine::clock_jumps::JUMP_MS_MIN;
use crate::engine::propagation::effect::effect_bytes_for_request;
use crate::execution::{CommandResult, Cx, effects};
use crate::log::space::Purpose;
use crate::resp::ReplyError;
use crate::types::features::Feature;

/// `None` removes the record.
pub(super) type RecordChange = (TransactionId, Option<TransactionRecord>);

/// Reserves the log space for this many records with this many bytes in all.
pub(super) fn reserve(cx: &mut Cx<'_>, count: usize, bytes: usize, purpose: Purpose) -> CommandResult {
    let reserved = cx.keyspace.pending_effects.try_reserve(effect_bytes_for_request(bytes, 2 * count), purpose);
    reserved.map_err(|refusal| effects::log_stopped_error(cx, refusal))
}

/// Logs `changes` and the pending effects as one transaction. The caller must have reserved space in the log.
pub(super) fn store(cx: &mut Cx<'_>, changes: Vec<RecordChange>) -> CommandResult {
    let engine = cx.engine();
    cx.keyspace.slots.lock_extra_slot(SlotId::CATALOG, || true);
    engine.keyspace.number_unlogged_change(cx.keyspace.slots.slot(SlotId::CATALOG));
    engine.on_newer_write(Feature::Transactions);
    let mut catalog = Catalog::clone(&engine.catalog.current());
    let ids: Vec<String> = changes.iter().map(|(id, _)| id.to_string()).collect();
    let mut command: Vec<&[u8]> = vec![b"CLUSTER", b"TXRECORD"];
    for (id, (_, record)) in ids.iter().zip(&changes) {
        transaction_effect(id, record.as_ref(), |effect| cx.keyspace.add_log_effect(SlotId::CATALOG, 0, effect));
        command.extend([id.as_bytes(), record.as_ref().map_or(&[], TransactionRecord::stored_form)]);
    }
    effects::add_replica_command(cx, &command);
    for (id, record) in changes {
        match record {
            Some(record) => catalog.transactions.insert(id, Arc::new(record)),
            None => catalog.transactions.remove(&id),
        };
    }
    // Whoever sees the new catalog must find its effects in the stream.
    let outcome = if cx.in_exec || cx.session.is_from_primary() { Ok(()) } else { cx.keyspace.propagate() };
    engine.replace_catalog(Arc::new(catalog));
    outcome.map_err(|error| effects::log_stopped_error(cx, error))
}

/// CLUSTER TXRECORD id record [id record ...]: how a replica gets the records. An empty record removes one.
pub fn follow_primary(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if !cx.session.is_from_primary() {
        return Err(ReplyError::new("ERR Only a primary sends CLUSTER TXRECORD"));
    }
    let change = |[id, stored]: &[&[u8]; 2]| match stored {
        [] => Some((parse_u64(id)?, None)),
        _ => TransactionRecord::decode(stored).map(|record| (record.head.id, Some(record))),
    };
    let (pairs, []) = args[2..].as_chunks() else { return Err(ReplyError::Syntax) };
    let changes: Vec<RecordChange> = pairs.iter().map(change).collect::<Option<_>>().ok_or(ReplyError::Syntax)?;
    // A committed record follows the effects of its part. In the log, they get the same time as the other parts.
    // But a replica that catches up has given later times to earlier writes, and a restore would see a jump of its clock.
    let heads = changes.iter().filter_map(|(_, record)| Some(&record.as_ref()?.head));
    heads
        .filter(|head| head.stage == Stage::Committed && cx.worker.now_ms < head.time_ms + JUMP_MS_MIN)
        .for_each(|head| cx.keyspace.pending_effects.set_commit_time(head.time_ms));
    reserve(cx, pairs.len(), args.iter().map(|argument| argument.len()).sum(), Purpose::Removal)?;
    store(cx, changes)?;
    cx.reply.ok();
    Ok(())
}

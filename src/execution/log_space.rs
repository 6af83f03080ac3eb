//! Gets the log space for the effects of requests. Only flushes, MIGRATE and PFCOUNT reserve space themselves.
//!
//! 1. Before a write runs, [`reserve_for_request`] reserves what the size of its request suggests. If this fails,
//!    nothing has changed. So the request can wait for a checkpoint, or get an error.
//! 2. After it has run, [`reserve_for_effects`] reserves the rest, if its effects are larger. COPY and SPOP are examples.
//!    If this fails, `undo.rs` undoes the command, or its transaction or script.
//!
//! If the log refuses a command that only removes keys, the command asks again for the space that is kept for removals.

use super::context::Cx;
use super::queue;
use super::registry::Command;
use super::spec::{ALL_SLOTS, REMOVES, RUNS_QUEUE, WRITE};
use super::undo::undo_command;
use crate::engine::Session;
use crate::engine::propagation::effect::{del_effect_bytes, effect_bytes_for_request, request_log_bytes};
use crate::log::journal_health::JournalError;
use crate::log::space::Purpose;

/// Reserves log space for a call of `command`, which writes. The caller holds its slots.
#[inline(always)]
pub(super) fn reserve_for_request(cx: &mut Cx<'_>, command: &Command, args: &[&[u8]]) -> Result<(), JournalError> {
    if !cx.keyspace.pending_effects.are_logged() {
        return Ok(());
    }
    let bytes = if command.has(RUNS_QUEUE) { transaction_log_bytes(cx.session) } else { request_log_bytes(args) };
    reserve(cx, command, bytes)
}

/// Reserves log space for the pending effects, after the handler has run. In a transaction or script, the caller of
/// the handler undoes the changes after an error. Otherwise this function does.
#[inline]
pub(super) fn reserve_for_effects(cx: &mut Cx<'_>) -> Result<(), JournalError> {
    if cx.keyspace.pending_effects.has_reserved(0) {
        return Ok(());
    }
    let Err(refusal) = reserve(cx, cx.command, 0) else { return Ok(()) };
    if cx.in_exec || undo_command(cx, refusal) {
        return Err(refusal);
    }
    // The changes stay. So the append must take the last free space, or let the log fail.
    Ok(())
}

#[inline(always)]
fn reserve(cx: &mut Cx<'_>, command: &Command, bytes: usize) -> Result<(), JournalError> {
    let reserved = cx.keyspace.pending_effects.try_reserve(bytes, Purpose::Write);
    reserved.or_else(|refusal| handle_refusal(cx, command, bytes, refusal))
}

#[cold]
fn handle_refusal(cx: &mut Cx<'_>, command: &Command, bytes: usize, refusal: JournalError) -> Result<(), JournalError> {
    if only_removes(cx.session, command) {
        let purpose = if command.has(ALL_SLOTS) { Purpose::Reclaim } else { Purpose::Removal };
        return cx.keyspace.pending_effects.reserve(bytes, purpose);
    }
    cx.keyspace.pending_effects.refuse(refusal);
    Err(refusal)
}

/// Returns true if a write only removes keys. For EXEC, this depends on the queued commands.
fn only_removes(session: &Session, command: &Command) -> bool {
    command.has(REMOVES)
        || command.has(RUNS_QUEUE) && queue::commands(session).all(|queued| queued.has(REMOVES) || !queued.has(WRITE))
}

/// Estimates the log space for the queued commands, and for the removal of watched keys that have expired.
fn transaction_log_bytes(session: &Session) -> usize {
    let Some(transaction) = &session.transaction else { return 0 };
    let watched: usize = session.watched_keys().iter().map(|watched| del_effect_bytes(&watched.key)).sum();
    let argument_count = transaction.queue.iter().map(|queued| queued.arguments.len()).sum();
    effect_bytes_for_request(transaction.queue_bytes, argument_count) + watched
}

//! Runs the handler of a command while its slots are locked. Then propagates its effects, publishes its events and
//! writes the error reply if the command failed. Used for requests, transactions, scripts and blocked clients.

use super::context::{CommandResult, Cx};
use super::panic_guard::PanicGuard;
use super::replication::copy_check;
use super::spec::{CALCULATES, FAST, IGNORES_VALUES};
use super::{effects, key_events, reply_memory};

/// Runs the handler of `cx.command` and propagates its effect. Writes an error as the reply. Returns true if the
/// command failed.
#[inline(always)]
pub fn run_handler(cx: &mut Cx<'_>, args: &[&[u8]]) -> bool {
    let start = cx.reply.len();
    let db = cx.keyspace.db;
    cx.keyspace.begin_command();
    cx.keyspace.ignores_values = cx.command.has(IGNORES_VALUES);
    let is_limited = reply_memory::is_limited(cx);
    if is_limited {
        cx.reply.begin_budget(&cx.worker.reply_room);
    }
    let guard = PanicGuard::new(cx, args);
    let mut result = if is_limited && !guard.cx.command.has(FAST) || guard.cx.command.has(CALCULATES) {
        run_as_job(guard.cx, args)
    } else {
        (guard.cx.command.spec.handler)(guard.cx, args)
    };
    // If the handler has passed its work to the pool, it has removed its reply.
    if is_limited
        && let Err(too_large) = guard.cx.reply.end_budget()
        && guard.cx.session.blocked_on.is_none()
    {
        reply_memory::plan_retry(guard.cx);
        result = Err(too_large);
    }
    let changes = guard.cx.keyspace.changes - guard.changes_before;
    if (changes > 0 || !guard.cx.keyspace.pending_effects.is_empty())
        && let Err(stopped) = effects::propagate_effect(guard.cx, db, args, changes)
    {
        result = Err(stopped);
    }
    guard.disarm();
    cx.keyspace.ignores_values = false;
    if cx.keyspace.notifications.has_events_or_changes() {
        key_events::publish_events(cx);
    }
    if cx.session.tracking.is_some() {
        key_events::track_reads(cx, args);
    }
    match result {
        Ok(()) => false,
        // The request runs again.
        Err(_) if cx.keyspace.slots.rerun.is_some() => false,
        Err(error) => {
            cx.reply.truncate(start);
            cx.session.attachments.truncate(start);
            cx.reply.error(&error);
            let is_undone = cx.keyspace.pending_effects.refusal().is_some() && cx.keyspace.changes == 0;
            let has_changed = changes > 0 && !is_undone || cx.in_exec || copy_check::runs_other_commands(cx.command);
            copy_check::note_failure(cx.session, Some(cx.command), args, &error, has_changed);
            if !error.is_counted() {
                cx.engine().statistics.count_error(error.code_bytes());
            }
            true
        }
    }
}

/// Runs the handler so that other workers evict no keys for its temporary memory.
#[inline(never)]
fn run_as_job(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let worker = cx.worker;
    worker.reply_room.run_job(|| (cx.command.spec.handler)(cx, args))
}

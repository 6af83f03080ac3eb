//! Finds the replies that must wait for `replica-acks`. A reply waits if it shows a change that too few replicas have.
//! The connection holds such replies back (`net/connection/held_replies.rs`).

use crate::engine::clients::session::BlockedOn;
use crate::execution::context::Cx;
use crate::execution::dispatch::NotRun;
use crate::execution::queue;
use crate::execution::redirect::{Redirect, RedirectKind};
use crate::execution::registry::Command;
use crate::execution::spec::{READONLY, RUNS_QUEUE, RUNS_SCRIPT, SCANS_SLOTS, WRITE};
use crate::replication::acks::Dependency;

/// Returns the current term if the reply to this command can depend on the data set of a primary. Must be called before
/// EXEC takes its queue.
#[inline(never)]
pub(in crate::execution) fn term_of(cx: &Cx<'_>) -> Option<u64> {
    let uses_data = |command: &Command| command.has(READONLY | WRITE | RUNS_SCRIPT);
    let queue_uses_data = || queue::commands(cx.session).any(uses_data);
    // EXEC counts on a replica, too, because its transaction can promote this replica.
    let applies = !cx.session.must_obey()
        && (uses_data(cx.command) && !cx.engine().is_replica() || cx.command.has(RUNS_QUEUE) && queue_uses_data());
    applies.then(|| cx.engine().feeds.replication_stream.acks.term())
}

/// Returns true for the redirection ASK. It tells the client that this node no longer has a key.
pub(in crate::execution) fn shows_missing_key(not_run: &NotRun) -> bool {
    matches!(not_run, NotRun::Redirected(Redirect { kind: RedirectKind::Ask, .. }))
}

/// Stores in the session the offset on which the reply depends. The command has ended, but must still hold its slots.
/// `term` is the result of [`term_of`].
#[inline(never)]
pub(in crate::execution) fn note_dependency(cx: &mut Cx<'_>, term: u64) {
    let (stream, slots) = (&cx.worker.engine.feeds.replication_stream, &cx.keyspace.slots);
    let offset = if stream.acks.term() != term {
        // The transaction has made this server a replica. So no replica will ever acknowledge the transaction.
        u64::MAX
    } else if cx.engine().is_replica() {
        return;
    } else if slots.has_all_locked()
        || cx.command.has(SCANS_SLOTS)
        || matches!(cx.session.blocked_on, Some(BlockedOn::Safe(_)))
    {
        stream.written_offset()
    } else {
        stream.acks.last_change(&slots.touched_slots())
    };
    let dependency = Some(Dependency { term, offset });
    if matches!(
        cx.session.blocked_on,
        Some(BlockedOn::Keys(_) | BlockedOn::Migrate { .. } | BlockedOn::Pool(_) | BlockedOn::Safe(_))
    ) {
        cx.session.unacknowledged.of_blocked = dependency;
    } else if !stream.acks.is_acknowledged(offset) {
        cx.session.unacknowledged.of_request = dependency;
    }
}

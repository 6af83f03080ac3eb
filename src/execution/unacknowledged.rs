//! Finds the replies that must wait for `replica-acks`. A reply waits if it shows a change that too few replicas have.
//! The connection holds such replies back (`net/connection/held_replies.rs`).

use super::context::Cx;
use super::dispatch::NotRun;
use super::registry::{self, Command, CommandId};
use super::spec::{READONLY, RUNS_QUEUE, RUNS_SCRIPT, SCANS_SLOTS, WRITE};
use crate::engine::session::BlockedOn;

/// Returns true if the reply to this command can depend on the data set of a primary. Must be called before EXEC
/// takes its queue.
#[inline(never)]
pub(super) fn applies(cx: &Cx<'_>) -> bool {
    let uses_data = |command: &Command| command.has(READONLY | WRITE | RUNS_SCRIPT);
    let mut queue = cx.session.transaction.iter().flat_map(|transaction| &transaction.queue);
    let mut queue_uses_data = || queue.any(|queued| uses_data(registry::by_id(CommandId(queued.command))));
    !cx.engine().is_replica()
        && !cx.session.must_obey()
        && (uses_data(cx.command) || cx.command.has(RUNS_QUEUE) && queue_uses_data())
}

/// Returns true for the redirection ASK. It tells the client that this node no longer has a key.
pub(super) fn shows_missing_key(not_run: &NotRun) -> bool {
    matches!(not_run, NotRun::Rejected(error) if error.code() == "ASK")
}

/// Stores in the session the offset on which the reply depends. The command has ended, but must still hold its slots.
#[inline(never)]
pub(super) fn note_dependency(cx: &mut Cx<'_>) {
    let (stream, slots) = (&cx.worker.engine.feeds.replication_stream, &cx.keyspace.slots);
    let offset = if slots.has_all_locked() || cx.command.has(SCANS_SLOTS) {
        stream.written_offset()
    } else {
        stream.acks.last_change(&slots.touched_slots())
    };
    let dependency = Some(stream.acks.dependency_on(offset));
    if matches!(cx.session.blocked_on, Some(BlockedOn::Keys(_) | BlockedOn::Migrate { .. })) {
        cx.session.unacknowledged.of_blocked = dependency;
    } else if !stream.acks.is_acknowledged(offset) {
        cx.session.unacknowledged.of_request = dependency;
    }
}

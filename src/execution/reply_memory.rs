//! Handles a read whose reply does not fit into the memory budget. The read runs again when other replies are sent, or
//! gets an error. Writes are never refused because of their replies.

use super::context::Cx;
use super::delays::DelayReason;
use super::spec::{Flags, MODULE, READONLY, RUNS_SCRIPT, SCANS_SLOTS};
use crate::base::clock;
use crate::engine::clients::session::ReplyWait;
use crate::engine::command_keyspace::Rerun;
use crate::engine::{Engine, Session};

/// Longest time that a read waits for memory. The clients that hold the memory may never read their replies.
const WAIT_MS_MAX: u64 = 5000;
pub(super) const RETRY: DelayReason = DelayReason::OutputFull { delay_ms: 5 };

/// Returns true if the reply to the running command may be refused.
#[inline(always)]
pub(super) fn is_limited(cx: &Cx<'_>) -> bool {
    /// Searches and label queries limit their memory themselves.
    const QUERY: Flags = MODULE | SCANS_SLOTS;
    let flags = cx.command.flags;
    // A script has its own limit. A transaction that writes may delete what it has read.
    flags & (READONLY | RUNS_SCRIPT) == READONLY
        && flags & QUERY != QUERY
        && !(cx.session.in_script || cx.in_exec && cx.session.has_writes_in_exec)
}

/// Lets the request run again, if its reply may fit later.
#[cold]
pub(super) fn plan_retry(cx: &mut Cx<'_>) {
    let (command_count, now_ms) = (cx.session.handle.commands_total.get(), clock::steady_ms());
    let begun = cx.session.reply_wait.take().filter(|wait| wait.command_count == command_count);
    let deadline_ms = begun.map_or(now_ms + WAIT_MS_MAX, |wait| wait.deadline_ms);
    let (refused_bytes, bytes_max) =
        (cx.worker.reply_room.refused_bytes(), cx.engine().memory.budget.reply_bytes_max());
    if cx.session.accepts_attachments && !cx.denies_blocking() && now_ms < deadline_ms && refused_bytes <= bytes_max {
        // The whole size is unknown. With twice the size, few attempts are needed.
        let bytes = Some(refused_bytes.saturating_mul(2));
        cx.session.reply_wait = Some(ReplyWait { command_count, deadline_ms, bytes });
        cx.keyspace.slots.rerun = Some(Rerun::ReplyMemory);
    }
}

/// Returns true if the next request of the client has no room for its reply yet.
#[cold]
pub(super) fn must_wait(engine: &Engine, session: &mut Session) -> bool {
    session.reply_wait.take_if(|wait| wait.command_count != session.handle.commands_total.get());
    let (Some(wait), budget) = (&mut session.reply_wait, &engine.memory.budget) else { return false };
    let lacks_room = |bytes: &u64| !budget.has_room_for_reply(budget.reply_bytes_max().min(*bytes));
    wait.bytes = wait.bytes.filter(|bytes| clock::steady_ms() < wait.deadline_ms && lacks_room(bytes));
    wait.bytes.is_some()
}

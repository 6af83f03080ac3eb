//! Lets the pool (`engine/pool.rs`) write the reply to a long read, while the worker serves its other clients.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::context::{CommandResult, Cx};
use crate::base::budget::{ReplyClaim, ReplyRoom};
use crate::base::time_slice::{self, TimeSlice};
use crate::base::{clock, memory};
use crate::engine::clients::session::{BlockedOn, ReplyMode};
use crate::engine::pool::{PoolCall, PoolOutcome, Queue};
use crate::resp::{ReplyError, ReplyWriter};

const PANICKED: ReplyError = ReplyError::new("ERR the command has failed with an internal error. See the server log");

impl Cx<'_> {
    /// Returns false if the reply must be complete when the handler returns. This includes clients that track keys:
    /// the invalidation of a later write must not arrive before the older value.
    #[inline]
    pub fn can_use_pool(&self) -> bool {
        let session = &self.session;
        session.accepts_attachments
            && !self.denies_blocking()
            && !session.must_obey()
            && (session.tracking.is_none() || !self.command.has_keys())
    }

    /// Blocks the client until the pool has run `write` with a copy of `args`. The handler must write no reply itself.
    pub fn reply_from_pool(
        &mut self,
        args: &[&[u8]],
        write: impl FnOnce(&mut ReplyWriter<'_>, &[&[u8]]) -> CommandResult + Send + 'static,
    ) {
        let room = ReplyRoom::new(self.engine().memory.budget.clone());
        self.reply_from(&self.engine().pool, Some(room), args, write);
    }

    /// Like [`Cx::reply_from`], for a long calculation. `write` must call its last argument regularly, and stop if it
    /// returns true. The memory of `write` causes no evictions.
    pub fn reply_from_query<'p>(
        &mut self,
        queue: impl Into<Queue<'p>>,
        args: &[&[u8]],
        write: impl FnOnce(&mut ReplyWriter<'_>, &[&[u8]], &dyn Fn() -> bool) -> CommandResult + Send + 'static,
    ) {
        let client = self.session.handle.clone();
        self.reply_from(queue, None, args, move |reply, args| {
            // The query yields regularly, so that workers get the core. Short time slices keep its share of CPU time.
            let (_, time_slice) = (time_slice::use_short_slices(), RefCell::new(TimeSlice::start()));
            let is_cancelled = &|| {
                time_slice.borrow_mut().yield_if_due();
                client.is_killed()
            };
            write(reply, args, is_cancelled)
        });
    }

    /// Like [`Cx::reply_from_pool`], with another pool. Without `room`, `write` must limit its memory itself.
    pub fn reply_from<'p>(
        &mut self,
        queue: impl Into<Queue<'p>>,
        room: Option<ReplyRoom>,
        args: &[&[u8]],
        write: impl FnOnce(&mut ReplyWriter<'_>, &[&[u8]]) -> CommandResult + Send + 'static,
    ) {
        assert!(self.can_use_pool(), "the client can wait");
        let call = Arc::new(PoolCall {
            command: self.command.id.0,
            arguments: args.iter().map(|argument| argument.to_vec()).collect(),
            no_reply: matches!(self.session.reply_mode, ReplyMode::Off | ReplyMode::Skip),
            outcome: None.into(),
        });
        let (weak_call, client, protocol) = (Arc::downgrade(&call), self.session.handle.clone(), self.reply.protocol);
        self.session.blocked_on = Some(BlockedOn::Pool(call));
        let budget = self.engine().memory.budget.clone();
        let Queue { pool, latest_start_ms } = queue.into();
        pool.run_by(latest_start_ms, move || {
            // If the connection has ended, nobody needs the reply.
            let Some(call) = weak_call.upgrade() else { return };
            let (started, mut bytes, mut claim) = (clock::raw_ticks(), Vec::new(), ReplyClaim::default());
            let args: Vec<&[u8]> = call.arguments.iter().map(Vec::as_slice).collect();
            let write_and_claim = || {
                let mut writer = ReplyWriter::new(&mut bytes, protocol);
                room.iter().for_each(|room| writer.begin_budget(room));
                let result = catch_unwind(AssertUnwindSafe(|| write(&mut writer, &args).and(writer.end_budget())));
                bytes.shrink_to_fit();
                claim.set(&budget, bytes.len() as u64);
                result.unwrap_or(Err(PANICKED))
            };
            let result = match &room {
                Some(room) => room.run_job(write_and_claim),
                None => memory::run_job(write_and_claim),
            };
            let reply = result.map(|()| bytes);
            drop(room);
            *call.outcome.lock() =
                Some(PoolOutcome { reply, _claim: claim, nanos: clock::raw_ticks().nanos_since(started) });
            client.wake();
        });
    }
}

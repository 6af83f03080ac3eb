//! Finds the offset up to which a replica has the replication stream on its disk. The replica sends this offset as FACK
//! in its acknowledgements, and the primary uses it for WAITAOF. Only the thread `primary-link` waits here.

use std::sync::atomic::Ordering;
use std::task::Poll;

use crate::config::choices::AppendFsync;
use crate::engine::state::Engine;

/// An offset of the replication stream that is not yet on the disk. The offset is on the disk when `ticket` is durable.
#[derive(Clone, Copy)]
pub struct PendingOffset {
    offset: u64,
    ticket: u64,
    /// The generation of the log to which `ticket` belongs.
    log_generation: u64,
}

impl Engine {
    /// Waits until more of the replication stream is on the disk, and then updates `durable_offset`. Requests a sync of
    /// the log, unless `appendfsync` is `no`. If the caller cancels the wait, the next call continues with
    /// `pending_offset`.
    pub async fn update_durable_offset(&self, pending_offset: &mut Option<PendingOffset>) {
        let durable = &self.replication.role.durable_offset;
        let log = self.effect_sink_generation();
        *pending_offset = pending_offset.filter(|pending| pending.log_generation == log);
        if pending_offset.is_none() {
            // Read the offset first. Then the ticket covers at least this offset.
            let offset = self.feeds.replication_stream.end();
            let ticket = self.effect_sink().map(|sink| sink.ticket());
            if ticket.is_none() {
                durable.store(0, Ordering::Relaxed);
            }
            let has_more = offset != durable.load(Ordering::Relaxed);
            *pending_offset =
                ticket.filter(|_| has_more).map(|ticket| PendingOffset { offset, ticket, log_generation: log });
        }
        let Some(pending) = *pending_offset else { return std::future::pending().await };
        let may_request_sync = self.config.load().appendfsync != AppendFsync::No;
        std::future::poll_fn(|cx| {
            // Get the log again for each poll, because it can be replaced meanwhile.
            let sink = self.effect_sink().filter(|_| self.effect_sink_generation() == log);
            match sink {
                Some(sink) if sink.is_durable(pending.ticket) => return Poll::Ready(()),
                Some(sink) if may_request_sync && !sink.has_failed() => {
                    sink.wake_when_durable(pending.ticket, cx.waker())
                }
                _ => {}
            }
            Poll::Pending
        })
        .await;
        durable.store(pending.offset, Ordering::Relaxed);
        *pending_offset = None;
    }
}

//! The wait until the records of a shard survive the failure of its primary.
//!
//! The wait ends when each connected replica has acknowledged the records. It leaves out a replica that has failed, or
//! that lags for a node timeout. If a replica loses its link, the wait lasts until the other nodes know that this
//! replica is not current. If no replica has acknowledged the records, the wait lasts until the log is synced.
//! A primary that is cut off loses its permission to write before the wait can end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};

use crate::base::clock;
use crate::engine::clients::ClientHandle;
use crate::engine::replication::Replica;
use crate::engine::{Engine, Worker};

pub struct SafeWait {
    pub reply: Vec<u8>,
    offset: u64,
    term: u64,
    /// The end of the log, if the disk must be synced.
    log_ticket: Option<u64>,
    /// `None` before the first poll.
    since_ms: Option<u64>,
}

impl SafeWait {
    /// Time between two polls. Some events end the wait, but do not wake the client.
    pub const POLL_MS: u64 = 10;

    /// Waits for all writes so far.
    pub fn new(engine: &Engine, reply: Vec<u8>) -> Box<SafeWait> {
        let stream = &engine.feeds.replication_stream;
        let (offset, term) = (stream.written_offset(), stream.acks.term());
        Box::new(SafeWait { reply, offset, term, log_ticket: None, since_ms: None })
    }

    /// Returns true when the writes are safe. Returns false if the term or the role of this node has changed, or if its
    /// log has failed. Then the writes may be lost.
    pub fn poll(&mut self, worker: &Worker, client: &Arc<ClientHandle>, waker: &Waker) -> Poll<bool> {
        let (engine, now_ms) = (&worker.engine, clock::steady_ms());
        let (stream, replicas) = (&engine.feeds.replication_stream, &engine.replication.replicas);
        let Some(since_ms) = self.since_ms else {
            // The other clients run first, so that one acknowledgement serves them all.
            self.since_ms = Some(now_ms);
            waker.wake_by_ref();
            return Poll::Pending;
        };
        if stream.acks.term() != self.term || engine.is_replica() {
            return Poll::Ready(false);
        }
        replicas.wake_on_next_ack(client);
        let is_overdue = now_ms > since_ms.saturating_add(worker.config().cluster_node_timeout as u64);
        let (mut is_replicated, mut must_wait) = (false, false);
        for replica in replicas.connected() {
            let (Some(acked), Some(id)) = (replica.progress().online_offset(), *replica.node_id.lock()) else {
                continue;
            };
            let has_failed =
                || engine.cluster.topology().is_some_and(|it| it.node(id).is_none_or(|node| node.is_failed));
            is_replicated |= acked >= self.offset;
            must_wait |= acked < self.offset && !self.leaves_out(&replica, acked, is_overdue || has_failed());
        }
        if must_wait {
            engine.request_acks_for(self.offset);
        }
        let is_sent =
            replicas.live_links.send_to_all(if must_wait { stream.end() } else { self.offset }, client, &worker.stats);
        if must_wait || is_sent.is_err() || !engine.cluster.has_permission() {
            return Poll::Pending;
        }
        let Some(log) = worker.effect_sink().filter(|_| !is_replicated) else { return Poll::Ready(true) };
        let ticket = *self.log_ticket.get_or_insert_with(|| log.ticket());
        if log.is_durable(ticket) || log.has_failed() {
            return Poll::Ready(log.is_durable(ticket));
        }
        log.wake_when_durable(ticket, waker);
        Poll::Pending
    }

    /// A replica that was too slow once delays no further wait until it has caught up.
    fn leaves_out(&self, replica: &Replica, acked: u64, is_too_slow: bool) -> bool {
        if is_too_slow {
            replica.left_out_until.fetch_max(self.offset, Ordering::Relaxed);
        }
        acked < replica.left_out_until.load(Ordering::Relaxed)
    }
}

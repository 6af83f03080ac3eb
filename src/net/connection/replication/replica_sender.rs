//! Sends the bytes of a [`ReplicaFeed`] to a replica. The connection runs the commands of the replica like those of
//! other clients, but never replies.

use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use crate::base::clock;
use crate::engine::Engine;
use crate::engine::clients::flag;
use crate::engine::clients::session::BlockedOn;
use crate::engine::replication::replica_feed::{FeedStep, ReplicaFeed};
use crate::net::connection::{Connection, Timer, wake_at};
use crate::net::replication::replica_probe::probe;
use crate::net::worker::WorkerShared;
use crate::resp::ReplyWriter;

/// Maximum number of chunks that one poll sends. Then other connections are polled.
const CHUNKS_PER_POLL_MAX: usize = 64;

pub(in crate::net::connection) struct ReplicaSender {
    feed: ReplicaFeed,
    /// The chunk to send next. The buffer is reused.
    chunk: Vec<u8>,
    timer: Option<Timer>,
}

impl ReplicaSender {
    /// Returns the number of bytes in the replication stream that the replica has not yet received.
    pub fn lag_bytes(&self) -> u64 {
        self.feed.lag_bytes()
    }

    /// Removes the replica when its connection closes.
    pub fn close(self, engine: &Engine) {
        self.feed.close(engine);
    }
}

impl Connection {
    /// Handles PSYNC and SYNC: starts a partial or a full sync.
    pub(in crate::net::connection) fn handle_psync(
        &mut self,
        cx: &mut Context<'_>,
        shared: &mut WorkerShared,
    ) -> Poll<()> {
        shared.executor.worker.refresh();
        let (engine, mut chunk) = (&shared.executor.worker.engine, Vec::new());
        if let Some(replica) = self.session.replica.as_ref().filter(|replica| replica.options.lock().needs_probe()) {
            let start = || Box::pin(probe(engine.clone(), replica.clone(), self.socket.has_tls())) as _;
            ready!(self.replica_probe.get_or_insert_with(start).as_mut().poll(cx));
        }
        let Some(BlockedOn::Psync(request)) = self.session.blocked_on.take() else { return Poll::Ready(()) };
        self.handle.set_flag(flag::BLOCKED, false);
        cx.waker().wake_by_ref();
        // The probe has found more about the replica, and the role of this server may have changed meanwhile.
        if self.replica_probe.take().is_some()
            && let Err(error) = engine.check_sync(&self.session)
        {
            ReplyWriter::new(&mut chunk, self.session.protocol).error(&error);
            self.queue_output(&chunk, &shared.executor.worker);
            return Poll::Ready(());
        }
        // This fails for a Unix socket, which does not need the option.
        let is_prompt = !engine.config.load().repl_disable_tcp_nodelay;
        let _ = self.socket.output_ref().map(|socket| socket.set_tcp_nodelay(is_prompt));
        let feed = ReplicaFeed::start(engine, &mut self.session, &request, self.socket.writer(), &mut chunk);
        self.send_chunk(cx, &mut chunk, shared);
        self.replica_sender = Some(ReplicaSender { feed, chunk, timer: None });
        Poll::Ready(())
    }

    /// Sends the next chunks until the socket accepts no more. Returns true if the connection must be closed.
    pub(in crate::net::connection) fn send_to_replica(
        &mut self,
        cx: &mut Context<'_>,
        shared: &mut WorkerShared,
    ) -> bool {
        let Some(mut sender) = self.replica_sender.take() else { return false };
        shared.executor.worker.refresh();
        let mut close = false;
        for sent_chunks in 0.. {
            if self.unsent.len() > 0 || self.handle.is_killed() {
                break;
            }
            if sent_chunks == CHUNKS_PER_POLL_MAX {
                cx.waker().wake_by_ref();
                break;
            }
            match sender.feed.next(&shared.executor.worker, &mut sender.chunk) {
                FeedStep::Send => self.send_chunk(cx, &mut sender.chunk, shared),
                FeedStep::WaitForSocket { .. } if self.socket.poll_write_ready(cx).is_ready() => {}
                FeedStep::WaitForSocket { deadline_ms } | FeedStep::Wait { deadline_ms: Some(deadline_ms) } => {
                    wake_at(&mut sender.timer, cx, Some(deadline_ms), clock::steady_ms());
                    break;
                }
                FeedStep::Wait { deadline_ms: None } => break,
                FeedStep::Close => {
                    sender.chunk.clear();
                    close = true;
                    break;
                }
            }
        }
        self.replica_sender = Some(sender);
        self.update_output_info(shared);
        shared.executor.worker.engine.replication.replicas.update_buffered_bytes();
        // Sending counts as activity for the idle time in CLIENT LIST.
        self.handle.last_active_ms.store(clock::steady_ms(), Ordering::Relaxed);
        close
    }

    /// Sends a chunk and empties it.
    fn send_chunk(&mut self, cx: &mut Context<'_>, chunk: &mut Vec<u8>, shared: &WorkerShared) {
        if !chunk.is_empty() {
            shared.executor.worker.stats.replication_output_bytes.add(chunk.len() as u64);
            self.send_bytes(cx, chunk, &shared.executor);
        }
        chunk.clear();
        // While the replica has to wait, free the buffer of the chunk.
        if self.unsent.len() > 0 {
            chunk.shrink_to_fit();
        }
    }
}

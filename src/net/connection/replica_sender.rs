//! Sends a full sync and then the replication stream to a replica. [`ReplicaLink`] decides what is sent next.
//!
//! The next chunk is read only after the previous one is sent. So the data for a slow replica stays in the RDB file and
//! in the replication stream, which all replicas share. The connection runs the commands of the replica like those of
//! other clients, but never replies.
//!
//! When the replica has caught up, the connection lends its cursor to `LiveLinks`, where each worker can send the stream.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Context;

use tokio::time::Sleep;

use super::{Connection, wake_at};
use crate::base::clock;
use crate::config::Config;
use crate::config::special_values::OutputBufferLimit;
use crate::engine::clients::flag;
use crate::engine::replicas::full_sync::FullSync;
use crate::engine::replicas::live_links::LiveLink;
use crate::engine::replicas::replication_stream::ReplicationCursor;
use crate::engine::replicas::{Replica, ReplicaState};
use crate::engine::session::{BlockedOn, PsyncRequest, ReplyMode};
use crate::engine::{Engine, Worker};
use crate::net::socket::ClientSocket;
use crate::net::worker::WorkerShared;
use crate::replication::ids::{ReplicationIds, ResumePoint};
use crate::replication::link_health::{LinkCondition, LinkHealth};
use crate::replication::primary::FullSyncProgress;
use crate::replication::primary::{LinkAction, LinkInput, ReplicaLink};

/// Maximum number of chunks that one poll sends. Then other connections are polled.
const CHUNKS_PER_POLL_MAX: usize = 64;

pub(super) struct ReplicaSender {
    replica: Arc<Replica>,
    link: ReplicaLink,
    /// The full sync, until it is sent.
    full_sync: Option<Arc<FullSync>>,
    /// Position of the replica in the replication stream. `None` until the full sync has its offset, and while it is lent.
    cursor: Option<ReplicationCursor>,
    health: LinkHealth,
    /// The chunk to send next. The buffer is reused.
    chunk: Vec<u8>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl ReplicaSender {
    /// Returns the number of bytes in the replication stream that the replica has not yet received.
    pub fn lag_bytes(&self) -> u64 {
        self.cursor.as_ref().map_or(0, ReplicationCursor::lag)
    }

    /// Returns the output limits of a replica, raised to at least the backlog size. A lower limit would be useless: the
    /// replica would reconnect and continue with the same lag.
    pub fn output_limit(limit: OutputBufferLimit, config: &Config) -> OutputBufferLimit {
        let at_least = |bytes: u64| if bytes == 0 { 0 } else { bytes.max(config.repl_backlog_size) };
        OutputBufferLimit { hard_bytes: at_least(limit.hard_bytes), soft_bytes: at_least(limit.soft_bytes), ..limit }
    }

    /// Removes the replica when its connection closes.
    pub fn close(self, engine: &Engine) {
        if let Some(full_sync) = &self.full_sync {
            full_sync.remove_client(&self.replica.client);
        }
        // Drop the cursor first, because only replicas in the list may have a cursor.
        drop((self.cursor, engine.replication.replicas.live_links.remove(&self.replica.client)));
        engine.replication.replicas.remove(&self.replica.client, clock::steady_ms());
    }
}

impl Connection {
    /// Handles PSYNC and SYNC: starts a partial or a full sync.
    pub(super) fn handle_psync(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) {
        let Some(BlockedOn::Psync(request)) = self.session.blocked_on.take() else { return };
        self.handle.set_flag(flag::BLOCKED, false);
        shared.executor.worker.refresh();
        let (engine, now_ms) = (shared.executor.worker.engine.clone(), clock::steady_ms());
        let replica = self.session.replica.get_or_insert_with(|| Arc::new(Replica::new(self.handle.clone()))).clone();
        replica.set_sends_acks(request.wants_offset);
        // This fails for a Unix socket, which does not need the option.
        let _ = self.socket.socket_ref().set_tcp_nodelay(!engine.config.load().repl_disable_tcp_nodelay);
        self.session.reply_mode = ReplyMode::Off;
        let replication_ids = engine.change_replication_ids(|ids| {
            ids.share();
            ids.clone()
        });
        let sender = match self.try_partial_sync(&engine, &replication_ids, &request) {
            Some((cursor, offset)) => {
                engine.statistics.totals.partial_syncs.add(1);
                tracing::info!("Partial resynchronization request from {} accepted at {offset}.", self.peer_address());
                let answer = match replica.options.lock().supports_psync2 {
                    true => format!("+CONTINUE {}\r\n", replication_ids.current()),
                    false => "+CONTINUE\r\n".to_owned(),
                };
                self.send_bytes(cx, answer.as_bytes(), &shared.executor);
                replica.update_ack(offset, None, now_ms);
                replica.set_state(ReplicaState::Online, now_ms);
                let cursor = Some(cursor);
                ReplicaSender::new(replica, ReplicaLink::partial_sync(), None, cursor)
            }
            None => {
                if request.wants_offset && request.replication_id != b"?" {
                    engine.statistics.totals.refused_partial_syncs.add(1);
                    let reason = match replication_ids.end_of(&request.replication_id) {
                        None => "its replication id is unknown",
                        Some(end) if request.offset > Some(end.min(engine.feeds.replication_stream.end())) => {
                            "it has changes that this server lacks"
                        }
                        Some(_) => "the backlog does not have its offset",
                    };
                    tracing::info!("Partial resynchronization not accepted for {}: {reason}", self.peer_address());
                }
                let wants = replica.options.lock().clone();
                if let Some(slots) = &wants.copy_slots {
                    tracing::info!("Replica {} rewinds. Slots to copy: {}", self.peer_address(), slots.len());
                } else {
                    engine.statistics.totals.full_syncs.add(1);
                    tracing::info!("Full resync requested by replica {}", self.peer_address());
                }
                replica.set_state(ReplicaState::WaitBgsave, now_ms);
                let copy = engine.join_full_sync(&self.handle, &wants, now_ms);
                let mark = copy.eof_mark.clone();
                let link = ReplicaLink::full_sync(request.wants_offset, mark, wants.rdb_only, now_ms);
                ReplicaSender::new(replica, link, Some(copy), None)
            }
        };
        engine.replication.replicas.add(sender.replica.clone(), now_ms);
        engine.report_acknowledgements();
        self.replica_sender = Some(sender);
        cx.waker().wake_by_ref();
    }

    /// Returns a cursor at the offset where the replica can continue, and this offset. Returns `None` if the replica
    /// needs a full sync.
    fn try_partial_sync(
        &self,
        engine: &Engine,
        replication_ids: &ReplicationIds,
        request: &PsyncRequest,
    ) -> Option<(ReplicationCursor, u64)> {
        let available = engine.feeds.replication_stream.backlog_info().map(|extent| extent.start..=extent.end);
        let offset = replication_ids.resume_offset(
            ResumePoint { replication_id: &request.replication_id, offset: request.offset },
            available,
        )?;
        Some((engine.feeds.replication_stream.cursor(offset, &self.handle)?, offset))
    }

    fn peer_address(&self) -> String {
        self.handle.peer.address()
    }

    /// Sends the next chunks until the socket accepts no more. Returns true if the connection must be closed.
    pub(super) fn send_to_replica(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> bool {
        let Some(mut sender) = self.replica_sender.take() else { return false };
        let mut close = false;
        for sent_chunks in 0.. {
            if self.unsent.len() > 0 || self.handle.has_flag(flag::CLOSE_ASAP) {
                break;
            }
            if sent_chunks == CHUNKS_PER_POLL_MAX {
                cx.waker().wake_by_ref();
                break;
            }
            let is_live = sender.health.condition() != LinkCondition::Behind;
            let step = match is_live {
                true => sender.send_on_live_link(cx, &self.socket, &shared.executor.worker),
                false => sender.next_step(cx, &self.socket, shared),
            };
            match step {
                SendStep::Send => {
                    let chunk = std::mem::take(&mut sender.chunk);
                    self.send_bytes(cx, &chunk, &shared.executor);
                    // While the replica has to wait, free the buffer of the chunk.
                    sender.chunk = if self.unsent.len() > 0 { Vec::new() } else { chunk };
                    sender.chunk.clear();
                }
                SendStep::Retry => {}
                SendStep::Wait => break,
                SendStep::Close => {
                    close = true;
                    break;
                }
            }
        }
        self.replica_sender = Some(sender);
        self.update_output_info(shared);
        // Sending counts as activity for the idle time in CLIENT LIST.
        self.handle.last_active_ms.store(clock::steady_ms(), Ordering::Relaxed);
        close
    }
}

/// What to do after [`ReplicaSender::next_step`].
enum SendStep {
    /// Send `chunk`.
    Send,
    /// Call `next_step` again.
    Retry,
    /// Wait. The task is woken when there is more to send.
    Wait,
    Close,
}

impl ReplicaSender {
    fn new(
        replica: Arc<Replica>,
        link: ReplicaLink,
        full_sync: Option<Arc<FullSync>>,
        cursor: Option<ReplicationCursor>,
    ) -> ReplicaSender {
        ReplicaSender {
            replica,
            link,
            full_sync,
            cursor,
            health: LinkHealth::default(),
            chunk: Vec::new(),
            timer: None,
        }
    }

    /// Reads the next chunk of the stream. If the replica has nearly caught up, lends the cursor instead.
    fn catch_up(&mut self, socket: &ClientSocket, engine: &Engine) -> SendStep {
        let Some(offset) = self.cursor.as_ref().and_then(ReplicationCursor::offset) else { return SendStep::Close };
        self.health.on_lag(engine.feeds.replication_stream.end().saturating_sub(offset));
        if self.health.condition() == LinkCondition::Behind {
            return match self.cursor.as_ref().and_then(|cursor| cursor.read(&mut self.chunk)) {
                None => SendStep::Close,
                Some(0) => SendStep::Wait,
                Some(_) => SendStep::Send,
            };
        }
        let lend = |cursor| LiveLink::new(self.replica.client.clone(), socket.writer(), cursor, self.health);
        let Some(link) = self.cursor.take().and_then(lend) else { return SendStep::Close };
        self.chunk = Vec::new();
        engine.replication.replicas.live_links.add(link);
        SendStep::Retry
    }

    /// Sends what no other thread has sent. Takes the cursor back if the link has fallen behind.
    fn send_on_live_link(&mut self, cx: &mut Context<'_>, socket: &ClientSocket, worker: &Worker) -> SendStep {
        let (links, client) = (&worker.engine.replication.replicas.live_links, &self.replica.client);
        match links.send_to(client, worker.engine.feeds.replication_stream.end(), &worker.stats) {
            LinkCondition::Level => SendStep::Wait,
            LinkCondition::Full { .. } if socket.poll_write_ready(cx).is_ready() => SendStep::Retry,
            LinkCondition::Full { deadline_ms } => {
                wake_at(&mut self.timer, cx, Some(deadline_ms), clock::steady_ms());
                SendStep::Wait
            }
            LinkCondition::Behind => {
                let link = links.remove(client).expect("only this connection removes its link");
                (self.cursor, self.health, self.chunk) = (Some(link.cursor), link.health, link.unsent);
                SendStep::Send
            }
        }
    }

    fn next_step(&mut self, cx: &mut Context<'_>, socket: &ClientSocket, shared: &mut WorkerShared) -> SendStep {
        let worker = &mut shared.executor.worker;
        worker.refresh();
        let (engine, now_ms) = (worker.engine.clone(), clock::steady_ms());
        let sync_progress = self.full_sync.as_ref().map_or(FullSyncProgress::default(), |sync| sync.progress());
        if sync_progress.offset.is_some() && self.cursor.is_none() {
            self.cursor = self.full_sync.as_ref().and_then(|sync| sync.cursor(&self.replica.client));
        }
        let was_sending = self.link.is_sending_rdb();
        let has_acked = self.replica.has_acked();
        let id = engine.replication.ids.lock().current().to_owned();
        let announces_inexact = engine.is_inexact_copy() && self.replica.options.lock().supports_slot_copy;
        match self.link.step(LinkInput { replication_id: &id, announces_inexact, sync_progress, has_acked, now_ms }) {
            LinkAction::Send(bytes) => {
                if self.link.is_sending_rdb() && !was_sending {
                    self.replica.set_state(ReplicaState::SendBulk, now_ms);
                }
                self.chunk.extend_from_slice(&bytes);
                SendStep::Send
            }
            LinkAction::SendRdb { offset, bytes } => {
                let Some(full_sync) = &self.full_sync else { return SendStep::Close };
                match full_sync.read(&mut self.chunk, offset, bytes as usize) {
                    Ok(()) => SendStep::Send,
                    Err(error) => {
                        tracing::warn!("The RDB file of a full sync cannot be read: {error}");
                        SendStep::Close
                    }
                }
            }
            LinkAction::GoOnline => {
                tracing::info!("Synchronization with replica {} succeeded", self.replica.client.peer.address());
                if let Some(full_sync) = self.full_sync.take() {
                    full_sync.remove_client(&self.replica.client);
                }
                self.replica.set_state(ReplicaState::Online, now_ms);
                SendStep::Retry
            }
            LinkAction::SendCommands => self.catch_up(socket, &engine),
            LinkAction::Wait { deadline_ms } => {
                wake_at(&mut self.timer, cx, Some(deadline_ms), now_ms);
                SendStep::Wait
            }
            LinkAction::Close => SendStep::Close,
        }
    }
}

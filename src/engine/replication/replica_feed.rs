//! The bytes for one replica: the reply to PSYNC, a full sync, and then the replication stream. [`ReplicaLink`] decides
//! what comes next. The connection of the replica owns the feed, and sends the bytes.
//!
//! The next chunk is read only after the previous one is sent. So the data for a slow replica stays in the RDB file and
//! in the replication stream, which all replicas share.
//!
//! When the replica has caught up, the feed moves its cursor to `LiveLinks`. Then each worker can send the stream.

use std::sync::Arc;

use super::Replica;
use super::full_sync::FullSync;
use super::live_links::{LiveLink, NextSend};
use super::replication_stream::ReplicationCursor;
use crate::base::clock;
use crate::engine::clients::mailbox::SocketWriter;
use crate::engine::{Engine, Session, Worker};
use crate::replication::link_health::{LinkCondition, LinkHealth};
use crate::replication::primary::{FullSyncProgress, LinkAction, LinkInput, ReplicaLink};
use crate::replication::psync::{Exactness, FullSyncReason, PsyncReply, PsyncRequest};
use crate::replication::replica_progress::ReplicaProgress;
use crate::resp::ReplyError;
use crate::types::features::Feature;

pub struct ReplicaFeed {
    replica: Arc<Replica>,
    socket: Arc<dyn SocketWriter>,
    link: ReplicaLink,
    /// The full sync, until it is sent.
    full_sync: Option<Arc<FullSync>>,
    /// Position of the replica in the replication stream. `None` until the full sync has its offset, and while
    /// `LiveLinks` has the cursor.
    cursor: Option<ReplicationCursor>,
    health: LinkHealth,
}

/// What the connection must do after [`ReplicaFeed::next`]. Deadlines are values of `clock::steady_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedStep {
    /// Send the chunk, which can be empty. Then ask for the next one.
    Send,
    /// Wait until the client is woken, or until the deadline.
    Wait {
        deadline_ms: Option<u64>,
    },
    /// Wait until the socket takes more bytes, or until the deadline.
    WaitForSocket {
        deadline_ms: u64,
    },
    Close,
}

impl ReplicaFeed {
    /// Answers SYNC or PSYNC, and adds the client to the replicas. The caller must send `chunk` first.
    pub fn start(
        engine: &Engine,
        session: &mut Session,
        request: &PsyncRequest,
        socket: Arc<dyn SocketWriter>,
        chunk: &mut Vec<u8>,
    ) -> ReplicaFeed {
        let (client, stream, now_ms) = (session.handle.clone(), &engine.feeds.replication_stream, clock::steady_ms());
        let replica = session.replica.get_or_insert_with(|| Arc::new(Replica::new(client.clone()))).clone();
        session.stop_output(engine);
        let (mut options, peer, totals) =
            (replica.options.lock().clone(), client.peer.address(), &engine.statistics.totals);
        let ids = engine.change_replication_ids(|ids| {
            ids.share();
            ids.clone()
        });
        let backlog = stream.backlog_info().map(|backlog| backlog.start..=backlog.end);
        let runnable = engine.replication.replicas.older.add(&replica, &mut options);
        let is_known = |offset| runnable.first_offset.is_some_and(|first| first <= offset);
        let resumed = request
            .resume_offset(&ids, backlog, stream.end())
            .and_then(|offset| if is_known(offset) { Ok(offset) } else { Err(FullSyncReason::UnknownCommands) })
            .and_then(|offset| Ok((offset, stream.cursor(offset, &client).ok_or(FullSyncReason::NotInBacklog)?)));
        let (progress, link, full_sync, cursor) = match resumed {
            Ok((offset, cursor)) => {
                totals.partial_syncs.add(1);
                tracing::info!("Partial resynchronization request from {peer} accepted at {offset}.");
                let replication_id = options.has(Feature::Psync2).then(|| ids.current());
                chunk.extend(PsyncReply::Continue { replication_id }.encode());
                (ReplicaProgress::partial_sync(offset, now_ms), ReplicaLink::partial_sync(), None, Some(cursor))
            }
            Err(reason) => {
                if reason != FullSyncReason::Requested {
                    totals.refused_partial_syncs.add(1);
                    tracing::info!("Partial resynchronization not accepted for {peer}: {reason}");
                }
                if let Some(slots) = &options.copy_slots {
                    tracing::info!("Replica {peer} rewinds. Slots to copy: {}", slots.len());
                } else {
                    totals.full_syncs.add(1);
                    tracing::info!("Full resync requested by replica {peer}");
                }
                let sync = engine.join_full_sync(&client, &options, runnable.may_share_sync, now_ms);
                let link = ReplicaLink::full_sync(request.command, sync.delimiter.clone(), options.rdb_only, now_ms);
                (ReplicaProgress::full_sync(request.command, now_ms), link, Some(sync), None)
            }
        };
        replica.update_progress(|old| *old = progress);
        engine.replication.replicas.add(replica.clone(), now_ms);
        engine.report_acknowledgements();
        ReplicaFeed { replica, socket, link, full_sync, cursor, health: LinkHealth::default() }
    }

    /// Returns the number of bytes in the replication stream that the replica has not yet received.
    pub fn lag_bytes(&self) -> u64 {
        self.cursor.as_ref().map_or(0, ReplicationCursor::lag)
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

    /// Puts the next bytes into `chunk`, which must be empty. The socket must have taken all earlier chunks.
    pub fn next(&mut self, worker: &Worker, chunk: &mut Vec<u8>) -> FeedStep {
        assert!(chunk.is_empty(), "the previous chunk is sent");
        if self.health.condition() != LinkCondition::Behind {
            return self.send_on_live_link(worker, chunk);
        }
        let (engine, now_ms) = (&worker.engine, clock::steady_ms());
        match self.next_action(engine, now_ms) {
            LinkAction::Send(bytes) => chunk.extend_from_slice(&bytes),
            LinkAction::SendRdb { offset, bytes } => {
                let full_sync = self.full_sync.as_ref().expect("the full sync is kept until it is sent");
                if let Err(error) = full_sync.read(chunk, offset, bytes as usize) {
                    tracing::warn!("The RDB file of a full sync cannot be read: {error}");
                    return FeedStep::Close;
                }
            }
            LinkAction::GoOnline => {
                tracing::info!("Synchronization with replica {} succeeded", self.replica.client.peer.address());
                if let Some(full_sync) = self.full_sync.take() {
                    full_sync.remove_client(&self.replica.client);
                }
            }
            LinkAction::SendCommands => return self.catch_up(engine, chunk),
            LinkAction::Wait { deadline_ms } => return FeedStep::Wait { deadline_ms: Some(deadline_ms) },
            LinkAction::Close => return FeedStep::Close,
        }
        self.replica.update_progress(|progress| progress.advance(self.link.replica_state(), now_ms));
        FeedStep::Send
    }

    fn next_action(&mut self, engine: &Engine, now_ms: u64) -> LinkAction {
        let sync_progress = self.full_sync.as_ref().map_or(FullSyncProgress::default(), |sync| sync.progress());
        if sync_progress.offset.is_some() && self.cursor.is_none() {
            self.cursor = self.full_sync.as_ref().and_then(|sync| sync.cursor(&self.replica.client));
        }
        let has_acked = self.replica.progress().acked_offset().is_some();
        let id = engine.replication.ids.lock().current().to_owned();
        let announces_inexact = engine.is_inexact_copy() && self.replica.options.lock().has(Feature::SlotCopy);
        let exactness = if announces_inexact { Exactness::Inexact } else { Exactness::Exact };
        self.link.step(LinkInput { replication_id: &id, exactness, sync_progress, has_acked, now_ms })
    }

    /// Reads the next chunk of the stream. If the replica has nearly caught up, moves the cursor to `LiveLinks`.
    fn catch_up(&mut self, engine: &Engine, chunk: &mut Vec<u8>) -> FeedStep {
        let Some(offset) = self.cursor.as_ref().and_then(ReplicationCursor::offset) else { return FeedStep::Close };
        self.health.on_lag(engine.feeds.replication_stream.end().saturating_sub(offset));
        if self.health.condition() == LinkCondition::Behind {
            return match self.cursor.as_ref().and_then(|cursor| cursor.read(chunk)) {
                None => FeedStep::Close,
                Some(0) => FeedStep::Wait { deadline_ms: None },
                Some(_) => FeedStep::Send,
            };
        }
        let new_link = |cursor| LiveLink::new(self.replica.client.clone(), self.socket.clone(), cursor, self.health);
        let Some(link) = self.cursor.take().and_then(new_link) else { return FeedStep::Close };
        // The live link has its own buffer.
        *chunk = Vec::new();
        engine.replication.replicas.live_links.add(link, engine);
        engine.report_acknowledgements();
        FeedStep::Send
    }

    /// Sends the bytes that no other thread has sent. Takes the cursor back if the link has fallen behind.
    fn send_on_live_link(&mut self, worker: &Worker, chunk: &mut Vec<u8>) -> FeedStep {
        let (links, client) = (&worker.engine.replication.replicas.live_links, &self.replica.client);
        match links.send_to(client, worker.engine.feeds.replication_stream.end(), &worker.stats) {
            NextSend::NewBytes => FeedStep::Wait { deadline_ms: None },
            NextSend::SocketReady { deadline_ms } => FeedStep::WaitForSocket { deadline_ms },
            NextSend::Never => {
                let link = links.remove(client).expect("only this feed removes its link");
                (self.cursor, self.health, *chunk) = (Some(link.cursor), link.health, link.unsent);
                FeedStep::Send
            }
        }
    }
}

impl Engine {
    /// Fails if the client cannot get the replication stream now.
    pub fn check_sync(&self, session: &Session) -> Result<(), ReplyError> {
        self.source_state().check_sync()?;
        let replica = session.replica.as_ref().filter(|_| !session.is_connected_replica());
        let missing = replica.map(|replica| replica.options.lock().features().missing());
        self.replication.replicas.older.check_sync(missing.unwrap_or_default())
    }
}

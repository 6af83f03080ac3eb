//! The data sets of the simulated machines, and replication between them. It follows the server:
//! - A start keeps the writes and the position if the machine has a log. A power failure loses the position.
//! - The replication ids, the choice of a partial sync and the gap of a replica are the real code of `replication/`.
//! - The stream of a process without a position is off until its first full sync begins. Writes then do not change the offset.
//! - A full sync begins after a delay, and takes some time. A partial sync is immediate.
//! - A replica acknowledges its offset once a second, and if the stream asks for it.
//! - A primary notices a full socket at its next write. The bytes that wait in the primary are lost if it is killed.
//!   Those in its kernel still arrive, unless the power fails.
//! - A replica notices the end of a link only if the network between both machines works.

use std::collections::{BTreeMap, VecDeque};

use super::world::{Machine, MachineId, World};
use super::writes::{Content, Value};
use crate::cluster::current_replicas::{AckedLink, Acknowledgements};
use crate::cluster::position::ShardData;
use crate::cluster::{ClusterState, NodeId};
use crate::replication::history::{History, StreamPoint};
use crate::replication::ids::ReplicationIds;
use crate::replication::psync::{Exactness, PsyncRequest};
use crate::replication::takeover::{Gap, Obstacle};

/// `repl-diskless-sync-delay`
const FULL_SYNC_DELAY_MS: u64 = 5000;
/// Default limits for the duration of a full sync.
pub const FULL_SYNC_MS: std::ops::Range<u64> = 200..3000;
/// Time between two attempts to connect, and between two acknowledgements.
const PERIOD_MS: u64 = 1000;
/// Length of REPLCONF GETACK in the stream.
const ACK_REQUEST_BYTES: u64 = 37;

/// State of the link of a replica to its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    Down { retry_ms: u64 },
    WaitingForFullSync,
    ReceivingFullSync,
    Up { ack_ms: u64 },
}

/// A part of the stream, or the data set of a full sync. `content` and `offset` are the state of the replica after the
/// chunk has arrived.
#[derive(Clone, Copy, Debug)]
struct Chunk {
    arrival_ms: u64,
    content: Content,
    offset: u64,
    wants_ack: bool,
}

/// What a primary knows about a connected replica.
#[derive(Clone, Debug)]
pub struct Feed {
    node_id: NodeId,
    /// Start time of a full sync that has not begun.
    full_sync_ms: Option<u64>,
    chunks: VecDeque<Chunk>,
    pub acked_offset: Option<u64>,
    /// The offset after the last write whose reply has not waited for this link.
    unsent_offset: u64,
}

#[derive(Clone, Debug)]
pub struct Data {
    pub content: Content,
    /// The content at the last sync for a move. A power failure keeps it.
    pub synced_content: Content,
    pub ids: ReplicationIds,
    pub gap: Gap,
    /// True from a loss of writes until the next sync.
    pub has_lost_writes: bool,
    /// True if the next start finds no valid position.
    pub has_lost_position: bool,
    /// The offset after the last write to each key, since the start or the promotion.
    pub key_offsets: BTreeMap<usize, u64>,
    pub offset: u64,
    /// The offset after the last write.
    pub written_offset: u64,
    is_stream_on: bool,
    /// `None` on a primary.
    pub primary: Option<MachineId>,
    pub shard_data: ShardData,
    pub link: Link,
    /// The last chunk of a primary that has closed the link, if this machine has not run it yet.
    unapplied: Option<Chunk>,
    /// True if the primary has ended the last link, and this machine has run all chunks of this link.
    pub is_drained: bool,
    /// Time when a primary last sent something to this process.
    pub received_ms: Option<u64>,
    pub feeds: BTreeMap<MachineId, Feed>,
}

impl Default for Data {
    fn default() -> Data {
        Data {
            content: None,
            synced_content: None,
            ids: ReplicationIds::default(),
            gap: Gap::None,
            has_lost_writes: false,
            has_lost_position: false,
            key_offsets: BTreeMap::new(),
            offset: 0,
            written_offset: 0,
            is_stream_on: false,
            primary: None,
            shard_data: ShardData::Missing,
            link: Link::Down { retry_ms: 0 },
            unapplied: None,
            is_drained: false,
            received_ms: None,
            feeds: BTreeMap::new(),
        }
    }
}

impl Data {
    pub fn is_synced(&self) -> bool {
        self.shard_data == ShardData::Synced
    }

    pub fn has_stopped(&self) -> bool {
        self.gap == Gap::Open(Obstacle::FailedCommand)
    }

    fn history(&self) -> History {
        self.ids.history(self.offset)
    }

    /// Returns the ids of this replica after a sync that copies no data, or `None` if it needs a full sync.
    fn ids_after_partial_sync(&self, primary: &Data) -> Option<ReplicationIds> {
        let (history, backlog) = (primary.history(), primary.is_stream_on.then_some(0..=primary.offset));
        let request = PsyncRequest::new(self.ids.current().as_bytes(), self.offset as i64 + 1);
        if request.resume_offset(&primary.ids, backlog, primary.offset).is_ok() {
            let mut ids = self.ids.clone();
            if ids.current() != history.end.id {
                ids.follow(&history.end.id, self.offset);
            }
            ids.learn(&history);
            return Some(ids);
        }
        // The replica has its own id, but has written no bytes with this id. So its rewind changes only the ids.
        let end = StreamPoint { id: history.end.id.clone(), offset: self.offset };
        history.covers(&self.history()).then(|| ReplicationIds::of_history(&history.up_to(end)))
    }
}

impl World {
    /// Loads the data set after a start of the process.
    pub fn load_data(&mut self, id: MachineId, primary: Option<MachineId>) {
        let machine = &mut self.machines[id];
        let content = machine.data.content.filter(|_| machine.settings.has_log);
        let shard_data = match primary {
            None => ShardData::Synced,
            Some(_) if content.is_some() && machine.data.shard_data != ShardData::Missing => ShardData::Earlier,
            Some(_) => ShardData::Missing,
        };
        let fresh = Data { content, primary, shard_data, ..Data::default() };
        let (old, data) = (std::mem::replace(&mut machine.data, fresh), &mut machine.data);
        data.has_lost_writes = old.has_lost_writes || old.content != content;
        if !machine.settings.has_log || !old.is_stream_on || old.has_lost_position {
            return;
        }
        let state = machine.state.as_mut().expect("the process has started");
        state.on_position_loaded(old.ids.shared_history(old.offset));
        state.stored_claim.take_if(|_| self.skips_proofs);
        (data.ids, data.offset, data.written_offset, data.is_stream_on) = (old.ids, old.offset, old.offset, true);
        if primary.is_none() {
            data.ids.branch_at_start(data.offset);
        } else {
            data.ids.undo_unused_branch(data.offset);
            data.gap.open(Obstacle::StoredPosition);
            data.shard_data = if state.keeps_acknowledged_writes() { ShardData::Earlier } else { shard_data };
        }
    }

    /// Lets a transaction of the primary fail on this replica. It connects again only after a start, or to a new primary.
    pub fn stop_following(&mut self, id: MachineId) {
        self.close_replication_links(id);
        let data = &mut self.machines[id].data;
        data.gap.open(Obstacle::FailedCommand);
        (data.ids, data.link) = (ReplicationIds::default(), Link::Down { retry_ms: u64::MAX });
        (data.has_lost_writes, data.has_lost_position) = (true, true);
    }

    /// Cuts the power of a machine. It loses its position and some of its last writes.
    pub fn lose_cache(&mut self, id: MachineId) {
        self.cut_power(id);
        let (count, data) = (self.rng.below(60) as usize, &mut self.machines[id].data);
        let synced = self.writes.all_of(data.content).position(|write| Some(write) == data.synced_content);
        data.content = self.writes.all_of(data.content).nth(count.min(synced.unwrap_or(count)));
        data.has_lost_writes = true;
    }

    /// Drops the chunks of a primary that have not reached their replicas.
    pub fn drop_chunks_in_kernel(&mut self, id: MachineId) {
        for replica in self.machines[id].data.feeds.keys().copied().collect::<Vec<_>>() {
            let (is_reachable, now_ms) = (self.can_replicate(id, replica), self.now_ms);
            let feed = self.machines[id].data.feeds.get_mut(&replica).expect("the key is from this map");
            feed.chunks.retain(|chunk| is_reachable && chunk.arrival_ms <= now_ms);
        }
    }

    /// Closes the links of a machine to its primary and to its replicas.
    pub fn close_replication_links(&mut self, id: MachineId) {
        if let Some(primary) = self.machines[id].data.primary.filter(|primary| self.can_replicate(*primary, id)) {
            self.machines[primary].data.feeds.remove(&id);
        }
        // The kernel still sends the data that the process has written to its sockets.
        for replica in self.machines[id].data.feeds.keys().copied().collect::<Vec<_>>() {
            if self.machines[replica].data.primary == Some(id) && !self.machines[replica].has_full_socket {
                if self.can_replicate(id, replica) {
                    self.receive(replica, id);
                }
                let last = self.machines[id].data.feeds[&replica].chunks.back().copied();
                let data = &mut self.machines[replica].data;
                data.unapplied = last.filter(|_| matches!(data.link, Link::Up { .. }));
            }
        }
        self.drop_held_replies(id);
        let data = &mut self.machines[id].data;
        data.feeds.clear();
        data.key_offsets.clear();
        (data.link, data.unapplied, data.is_drained) = (Link::Down { retry_ms: 0 }, None, false);
    }

    pub fn follow(&mut self, id: MachineId, primary: Option<MachineId>, is_same_shard: bool) {
        let data = &self.machines[id].data;
        if data.primary != primary {
            let has_data = is_same_shard && data.shard_data != ShardData::Missing;
            self.close_replication_links(id);
            let data = &mut self.machines[id].data;
            data.ids.undo_unused_branch(data.offset);
            data.primary = primary;
            data.shard_data = if has_data { ShardData::Earlier } else { ShardData::Missing };
        }
    }

    pub fn become_primary(&mut self, id: MachineId) {
        self.close_replication_links(id);
        let data = &mut self.machines[id].data;
        data.ids.promote(data.offset, Exactness::Exact);
        (data.primary, data.shard_data, data.gap) = (None, ShardData::Synced, Gap::None);
        (data.is_stream_on, data.written_offset) = (true, data.offset);
    }

    /// Does the work of one tick: a primary writes, and a replica receives the stream.
    pub fn replicate(&mut self, id: MachineId) {
        match self.machines[id].data.primary {
            _ if self.machines[id].is_paused => {}
            Some(primary) if self.can_replicate(primary, id) => self.run_link(id, primary),
            Some(_) => {}
            None => {
                self.begin_due_full_syncs(id);
                if self.accepts_writes(id) {
                    self.write(id, None);
                }
            }
        }
    }

    fn can_replicate(&self, primary: MachineId, replica: MachineId) -> bool {
        let Machine { drops_replication, has_full_socket, .. } = self.machines[replica];
        !self.is_cut(primary, replica) && !drops_replication && !has_full_socket
    }

    // ---- the primary --------------------------------------------------------------------------------------------

    pub fn write(&mut self, id: MachineId, key: Option<usize>) {
        let content = self.writes.add(self.machines[id].data.content, self.now_ms, key);
        self.set_content(id, content);
    }

    pub fn copy_value(&mut self, id: MachineId, key: usize, value: Value) {
        let content = self.writes.add_value(self.machines[id].data.content, self.now_ms, Some(key), value);
        self.set_content(id, content);
    }

    pub fn value_at(&self, id: MachineId, key: usize) -> Value {
        self.writes.value_of(self.machines[id].data.content, key)
    }

    fn set_content(&mut self, id: MachineId, content: Content) {
        let bytes = 1 + self.rng.below(100);
        let data = &mut self.machines[id].data;
        data.content = content;
        if data.is_stream_on {
            data.written_offset = data.offset + bytes;
            self.append(id, bytes, false);
        }
    }

    /// Returns the progress of the replicas, if this machine is a running primary.
    pub fn acknowledgements(&self, id: MachineId) -> Option<Acknowledgements> {
        let Machine { data, is_paused, .. } = &self.machines[id];
        let link = |feed: &Feed| {
            let (offset, address) = (feed.acked_offset?, (String::new(), 0));
            Some(AckedLink { node_id: Some(feed.node_id), address, offset, is_proven: offset >= feed.unsent_offset })
        };
        let links = data.feeds.values().filter_map(link).collect();
        (data.primary.is_none() && !is_paused)
            .then_some(Acknowledgements { written_offset: data.written_offset, links })
    }

    pub fn request_acks(&mut self, id: MachineId) {
        if self.machines[id].data.is_stream_on {
            self.append(id, ACK_REQUEST_BYTES, true);
        }
    }

    fn append(&mut self, id: MachineId, bytes: u64, wants_ack: bool) {
        let mut feeds = std::mem::take(&mut self.machines[id].data.feeds);
        self.machines[id].data.offset += bytes;
        let Data { content, offset, .. } = self.machines[id].data;
        for (replica, feed) in feeds.iter_mut().filter(|(_, feed)| feed.full_sync_ms.is_none()) {
            let arrival_ms = self.now_ms + self.machines[*replica].lag_ms;
            feed.chunks.push_back(Chunk { arrival_ms, content, offset, wants_ack });
            if self.machines[*replica].has_full_socket {
                feed.unsent_offset = self.machines[id].data.written_offset;
            }
        }
        self.machines[id].data.feeds = feeds;
    }

    /// Ends the delay of all full syncs.
    pub fn start_full_syncs(&mut self, id: MachineId) {
        for start_ms in self.machines[id].data.feeds.values_mut().filter_map(|feed| feed.full_sync_ms.as_mut()) {
            *start_ms = self.now_ms;
        }
    }

    fn begin_due_full_syncs(&mut self, id: MachineId) {
        let data = &mut self.machines[id].data;
        for feed in data.feeds.values_mut() {
            if feed.full_sync_ms.take_if(|start_ms| *start_ms <= self.now_ms).is_some() {
                let limits = &self.full_sync_ms;
                let arrival_ms = self.now_ms + limits.start + self.rng.below(limits.end - limits.start);
                data.is_stream_on = true;
                feed.chunks.push_back(Chunk {
                    arrival_ms,
                    content: data.content,
                    offset: data.offset,
                    wants_ack: true,
                });
            }
        }
    }

    // ---- the replica --------------------------------------------------------------------------------------------

    fn run_link(&mut self, id: MachineId, primary: MachineId) {
        let is_open = self.machines[primary].data.feeds.contains_key(&id);
        match self.machines[id].data.link {
            Link::Down { retry_ms } if self.now_ms < retry_ms => {}
            Link::Down { .. } => self.connect_to_primary(id, primary),
            _ if self.machines[id].delays_stream => {}
            _ if self.machines[id].data.unapplied.is_some_and(|chunk| chunk.arrival_ms > self.now_ms) => {}
            link if !is_open => {
                let data = &mut self.machines[id].data;
                if let Some(chunk) = data.unapplied.take() {
                    (data.content, data.offset) = (chunk.content, chunk.offset);
                }
                data.is_drained |= matches!(link, Link::Up { .. });
                data.link = Link::Down { retry_ms: 0 };
            }
            _ if self.machines[primary].is_paused => {}
            _ => self.receive(id, primary),
        }
    }

    fn connect_to_primary(&mut self, id: MachineId, primary: MachineId) {
        let (source, node_id) = (&self.machines[primary], self.id_of(id));
        // A replica refuses a new node at the address of its primary.
        let primary_id = self.machines[id].state.as_ref().and_then(|state| Some(state.node(state.my_primary()?).id));
        let is_expected = source.state.as_ref().is_some_and(|state| Some(state.myself().id) == primary_id);
        let refuses = source.state.as_ref().is_some_and(|state| state.may_lack_writes_of_replicas());
        if !is_expected || refuses || source.is_paused || source.data.primary.is_some() {
            self.machines[id].data.link = Link::Down { retry_ms: self.now_ms + PERIOD_MS };
            return;
        }
        let Data { content, offset, written_offset: unsent_offset, .. } = source.data;
        let mut feed = Feed { node_id, full_sync_ms: None, chunks: VecDeque::new(), acked_offset: None, unsent_offset };
        let ids = self.machines[id].data.ids_after_partial_sync(&source.data);
        let is_partial = ids.is_some();
        let arrival_ms = self.now_ms + self.machines[id].lag_ms;
        let data = &mut self.machines[id].data;
        data.gap.settle(data.offset);
        if let Some(ids) = ids {
            feed.acked_offset = Some(data.offset);
            feed.chunks.push_back(Chunk { arrival_ms, content, offset, wants_ack: true });
            (data.ids, data.shard_data) = (ids, ShardData::Synced);
            (data.link, data.received_ms) = (Link::Up { ack_ms: 0 }, Some(self.now_ms));
        } else {
            feed.full_sync_ms = Some(self.now_ms + FULL_SYNC_DELAY_MS);
            data.link = Link::WaitingForFullSync;
        }
        self.machines[primary].data.ids.share();
        self.machines[primary].data.feeds.insert(id, feed);
        if is_partial {
            self.attach_link(id, offset);
        }
    }

    /// Does the steps of `Engine::attach_link`. `primary_offset` is the offset of the primary in the handshake.
    fn attach_link(&mut self, id: MachineId, primary_offset: u64) {
        let Machine { state: Some(state), data, .. } = &mut self.machines[id] else { return };
        if state.on_position_synced(data.history()) {
            data.gap.open(Obstacle::CatchingUp);
        }
        state.stored_claim.take_if(|_| self.skips_proofs);
        data.gap.on_synced(primary_offset);
        self.administer(id, ClusterState::on_synced);
    }

    /// Applies the chunks that have arrived, and acknowledges them if this is due.
    fn receive(&mut self, id: MachineId, primary: MachineId) {
        let now_ms = self.now_ms;
        let Ok([replica, source]) = self.machines.get_disjoint_mut([id, primary]) else { return };
        let (data, Some(feed)) = (&mut replica.data, source.data.feeds.get_mut(&id)) else { return };
        let is_held = replica.is_paused || replica.delays_stream;
        if is_held || feed.full_sync_ms.is_some() || matches!(data.link, Link::Down { .. }) {
            return;
        }
        if data.link == Link::WaitingForFullSync {
            data.link = Link::ReceivingFullSync;
        }
        let mut has_loaded = false;
        while let Some(chunk) = feed.chunks.pop_front_if(|chunk| chunk.arrival_ms <= now_ms) {
            if data.link == Link::ReceivingFullSync {
                data.ids = ReplicationIds::of_primary(source.data.ids.current());
                (data.has_lost_position, has_loaded) = (false, true);
            }
            (data.content, data.offset) = (chunk.content, chunk.offset);
            (data.shard_data, data.is_stream_on, data.has_lost_writes) = (ShardData::Synced, true, false);
            if chunk.wants_ack {
                data.link = Link::Up { ack_ms: now_ms };
            }
        }
        if let Link::Up { ack_ms } = &mut data.link {
            data.received_ms = Some(now_ms);
            if *ack_ms <= now_ms {
                *ack_ms = now_ms + PERIOD_MS;
                feed.acked_offset = Some(data.offset);
            }
        }
        if has_loaded {
            self.attach_link(id, 0);
        }
    }
}

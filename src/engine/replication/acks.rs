//! The state of `replica-acks`: the changes that enough replicas have acknowledged, and the clients that still wait.
//!
//! Each slot has the offset after its last change. So a command waits only for the changes of the slots that it has
//! used. The offset of a slot changes under the lock of this slot. The term changes only while the global lock is held
//! exclusively. One mutex guards the watermark. A thread that holds this mutex takes no other lock.
//!
//! A reply needs this mutex only after the end of its term. Each worker has its own list of waiting clients. A thread
//! changes the status first, and then locks each list to wake the clients.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::engine::Engine;
use crate::engine::clients::ClientHandle;
use crate::replication::acks::{AckRequests, AckStatus, Dependency, Watermark, offset_of_enough};

#[derive(Default)]
pub struct Acks {
    /// The offset after the last change of each slot. Empty until `replica-acks` is first used.
    slot_offsets: OnceLock<Box<[AtomicU64]>>,
    /// Lower limit for the offsets of all slots. It covers changes of all slots, and changes before the tracking began.
    floor: AtomicU64,
    /// Copy of the term of the watermark.
    term: AtomicU64,
    /// The lowest offset that is not acknowledged yet. It is a copy of the watermark plus 1, for reads without the
    /// mutex.
    unacknowledged: AtomicU64,
    requests: AckRequests,
    /// True if `replica-acks` is not 0.
    are_required: AtomicBool,
    watermark: Mutex<Watermark>,
    waiting: Box<[WaitingClients]>,
}

/// The waiting clients of one worker by their ids, each with the offset that it needs. The hasher has no random
/// seed, so a simulation wakes them in the same order in each run.
#[derive(Default)]
#[repr(align(128))]
struct WaitingClients(Mutex<HashMap<u64, (u64, Arc<ClientHandle>), foldhash::fast::FixedState>>);

impl Acks {
    pub(super) fn new(lanes: usize) -> Acks {
        Acks { waiting: (0..lanes).map(|_| WaitingClients::default()).collect(), ..Acks::default() }
    }

    fn list_of(&self, client: &ClientHandle) -> &WaitingClients {
        &self.waiting[client.worker % self.waiting.len()]
    }

    /// Wakes the clients that need no more than this offset.
    fn wake_up_to(&self, offset: u64) {
        for list in &self.waiting {
            list.0.lock().extract_if(|_, (needed, _)| *needed <= offset).for_each(|(_, (_, client))| client.wake());
        }
    }

    /// Applies `replica-acks`. `end` returns the end of the stream.
    pub fn set_required_count(&self, count: usize, end: impl FnOnce() -> u64) {
        if count > 0 && self.slot_offsets.get().is_none() {
            self.slot_offsets.get_or_init(|| (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect());
            self.floor.fetch_max(end(), Ordering::Relaxed);
        }
        self.are_required.store(count > 0, Ordering::Relaxed);
        self.wake_up_to(u64::MAX);
    }

    /// Begins a term when this server starts to write its own stream. `end` is the current end of this stream.
    pub(super) fn begin_term(&self, end: u64) {
        self.slot_offsets.get().into_iter().flatten().for_each(|offset| offset.store(0, Ordering::Relaxed));
        self.floor.store(end, Ordering::Relaxed);
        self.requests.begin_term();
        self.watermark.lock().begin_term();
    }

    pub(super) fn end_term(&self) {
        let mut watermark = self.watermark.lock();
        watermark.end_term();
        self.unacknowledged.store(0, Ordering::Relaxed);
        self.term.store(watermark.term(), Ordering::Release);
        drop(watermark);
        self.wake_up_to(u64::MAX);
    }

    // ---- commands, which hold the global lock and their slots -------------------------------------------------------

    /// Returns true if writes must record their offsets.
    #[inline]
    pub fn tracks_changes(&self) -> bool {
        self.slot_offsets.get().is_some()
    }

    /// Records that the last change of these slots ends at the offset `end`.
    pub fn record_change(&self, slots: &[SlotId], end: u64) {
        if let Some(offsets) = self.slot_offsets.get() {
            slots.iter().for_each(|slot| offsets[slot.index()].store(end, Ordering::Relaxed));
        }
    }

    /// Like [`Acks::record_change`], for a command that has locked all slots.
    pub fn record_change_of_all(&self, end: u64) {
        self.floor.fetch_max(end, Ordering::Relaxed);
    }

    /// Returns the offset after the last change of these slots.
    pub fn last_change(&self, slots: &[SlotId]) -> u64 {
        let offsets = self.slot_offsets.get().into_iter().flat_map(|all| slots.iter().map(|slot| &all[slot.index()]));
        offsets.chain([&self.floor]).map(|offset| offset.load(Ordering::Relaxed)).fold(0, u64::max)
    }

    pub fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    pub fn dependency_on(&self, offset: u64) -> Dependency {
        Dependency { term: self.term(), offset }
    }

    pub fn is_acknowledged(&self, offset: u64) -> bool {
        offset < self.unacknowledged.load(Ordering::Acquire)
    }

    // ---- connections ------------------------------------------------------------------------------------------------

    pub fn status(&self, dependency: Dependency) -> AckStatus {
        let is_current = || self.term.load(Ordering::Acquire) == dependency.term;
        // The offset that is read without the mutex is valid only if the term is the same before and after the read.
        let copied = is_current().then(|| self.is_acknowledged(dependency.offset)).filter(|_| is_current());
        let status = match copied {
            Some(true) => AckStatus::Acknowledged,
            Some(false) if self.are_required.load(Ordering::Relaxed) => AckStatus::Pending,
            Some(false) | None => self.watermark.lock().status(dependency),
        };
        match status {
            AckStatus::Pending if !self.are_required.load(Ordering::Relaxed) => AckStatus::Acknowledged,
            status => status,
        }
    }

    /// Like [`Acks::status`]. If the result is `Pending`, wakes the client later, when the status changes.
    pub fn poll(&self, dependency: Dependency, client: &Arc<ClientHandle>) -> AckStatus {
        let mut clients = self.list_of(client).0.lock();
        let status = self.status(dependency);
        if status == AckStatus::Pending {
            clients.insert(client.id, (dependency.offset, client.clone()));
        }
        status
    }

    /// Ends the wait of a client before its status has changed.
    pub fn remove_client(&self, client: &ClientHandle) {
        self.list_of(client).0.lock().remove(&client.id);
    }

    pub fn waiting_count(&self) -> usize {
        self.waiting.iter().map(|list| list.0.lock().len()).sum()
    }
}

impl Engine {
    /// Advances the watermark to `offset`, and wakes the clients whose replies may now be sent.
    pub fn acknowledge(&self, offset: u64) {
        let stream = &self.feeds.replication_stream;
        let mut watermark = stream.acks.watermark.lock();
        watermark.advance(offset.min(stream.end()));
        let Some(acknowledged) = watermark.offset() else { return };
        stream.acks.unacknowledged.store(acknowledged + 1, Ordering::Release);
        drop(watermark);
        stream.acks.wake_up_to(acknowledged);
    }

    /// Advances the watermark after an acknowledgement. `required_count` is the value of `replica-acks`.
    pub fn count_acknowledgements(&self, required_count: usize) {
        if self.cluster.is_enabled() {
            return self.count_cluster_acknowledgements();
        }
        let replicas = self.replication.replicas.connected();
        let mut offsets: SmallVec<[u64; 4]> =
            replicas.iter().filter_map(|replica| replica.progress().online_offset()).collect();
        if let Some(offset) = offset_of_enough(&mut offsets, required_count) {
            self.acknowledge(offset);
        }
    }

    /// Asks the replicas to acknowledge `offset`, unless the stream has such a request. Returns true if it has asked.
    pub fn request_acks_for(&self, offset: u64) -> bool {
        let stream = &self.feeds.replication_stream;
        // The stream must not grow during a failover or a shutdown. These ask for acknowledgements themselves.
        let must_ask = stream.acks.requests.claim(offset, || (!self.pause.is_by_server()).then(|| stream.end()));
        if must_ask {
            stream.request_acks();
        }
        must_ask
    }
}

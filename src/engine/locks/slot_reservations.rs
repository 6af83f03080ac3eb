//! Queues for slots that long commands hold. Clients get these slots in the order in which they started to wait.
//!
//! ```text
//! a long command holds a slot  -> take a ticket, join the queues of all needed slots, try again every millisecond
//! another client is ahead      -> join its queue and sleep
//! the command has run          -> leave all queues, wake the next clients
//! ```
//! A client has the same ticket in all queues. The client with the lowest ticket waits only for running commands, never
//! for other clients. So no client waits forever, and a deadlock cannot occur.
//!
//! A client may need several slots while only one of them is busy. Other clients can use the remaining slots until the
//! busy slot is free. Similarly, a client that needs all slots first waits for the running batches. Other clients
//! continue during this wait.
//!
//! The serial lock of scripts has a queue like a slot.
//!
//! If the command of a client was short, all clients behind this client leave the queue and try again at once.
//!
//! The bit `restriction::SLOTS_RESERVED` is set while there is a queue. So the queues cost nothing while they are
//! empty.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use smallvec::SmallVec;

use super::global_lock::RunningBatches;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::engine::clients::ClientHandle;
use crate::engine::persistence_state::restriction;
use crate::engine::state::Engine;

/// Commands faster than this count as short. After a short command, all clients queued behind it retry at once.
const SHORT_NS: u64 = 1_000_000;

/// A lock for which clients can wait in a queue: the lock of one slot, or the serial lock of scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueuedLock {
    Slot(SlotId),
    Serial,
}

impl QueuedLock {
    /// Returns the word and the bit of this lock in `SlotReservations::has_queue`.
    fn word_and_bit(self) -> (usize, u64) {
        let index = match self {
            QueuedLock::Slot(slot) => slot.index(),
            QueuedLock::Serial => SLOT_COUNT,
        };
        (index / 64, 1 << (index % 64))
    }
}

pub struct SlotReservations {
    queues: Mutex<QueueState>,
    /// One bit for each `QueuedLock`. The bit is set if that lock has a queue. Can be read without locking `queues`.
    has_queue: [AtomicU64; SLOT_COUNT / 64 + 1],
    /// True if clients wait for all slots. Can be read without the lock.
    has_all_slots_queue: AtomicBool,
}

#[derive(Default)]
struct QueueState {
    last_ticket: u64,
    by_lock: HashMap<QueuedLock, Vec<QueuePosition>>,
    /// The queue of the clients that need all slots.
    all_slots: Vec<QueuePosition>,
    /// Clients that sleep until the clients in `all_slots` have run, by ticket.
    behind_all_slots: BTreeMap<u64, Arc<ClientHandle>>,
}

/// The position of a client in a queue. Queues are sorted by ticket.
struct QueuePosition {
    ticket: u64,
    client: Arc<ClientHandle>,
    blocks_from: BlocksFrom,
}

/// The event after which this client blocks the clients behind it.
#[derive(Clone)]
enum BlocksFrom {
    Now,
    SlotFree(SlotId),
    BatchesDone(RunningBatches),
}

/// A queue in which another client is ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueAhead {
    Lock(QueuedLock),
    AllSlots,
}

impl QueuePosition {
    /// Returns true if clients with later tickets must wait for this client.
    fn blocks_others(&self, engine: &Engine) -> bool {
        match &self.blocks_from {
            BlocksFrom::Now => true,
            BlocksFrom::SlotFree(slot) => !engine.keyspace.slot(*slot).is_locked(),
            BlocksFrom::BatchesDone(batches) => engine.global_lock.are_finished(batches),
        }
    }
}

/// Inserts a position into a queue, unless the queue already has a position with the same ticket.
fn insert_by_ticket(queue: &mut Vec<QueuePosition>, position: QueuePosition) {
    let at = queue.partition_point(|other| other.ticket < position.ticket);
    if queue.get(at).is_none_or(|other| other.ticket != position.ticket) {
        queue.insert(at, position);
    }
}

impl QueueState {
    /// Returns a queue in which `ticket` must wait for an earlier client. Checks the queue for all slots, and then the
    /// queues of `locks`.
    fn find_queue_ahead(
        &self,
        engine: &Engine,
        ticket: u64,
        mut locks: impl Iterator<Item = QueuedLock>,
    ) -> Option<QueueAhead> {
        let is_blocked = |queue: &[QueuePosition]| {
            queue.iter().take_while(|position| position.ticket < ticket).any(|position| position.blocks_others(engine))
        };
        if is_blocked(&self.all_slots) {
            return Some(QueueAhead::AllSlots);
        }
        locks.find(|lock| self.by_lock.get(lock).is_some_and(|queue| is_blocked(queue))).map(QueueAhead::Lock)
    }
}

impl Default for SlotReservations {
    fn default() -> SlotReservations {
        SlotReservations {
            queues: Mutex::default(),
            has_queue: [const { AtomicU64::new(0) }; SLOT_COUNT / 64 + 1],
            has_all_slots_queue: AtomicBool::new(false),
        }
    }
}

impl SlotReservations {
    fn has_queue(&self, lock: QueuedLock) -> bool {
        let (word, bit) = lock.word_and_bit();
        self.has_queue[word].load(Ordering::Relaxed) & bit != 0
    }

    /// Records if a lock has a queue. The caller must have locked `queues`.
    fn set_has_queue(&self, lock: QueuedLock, exists: bool) {
        let (word, bit) = lock.word_and_bit();
        let word = &self.has_queue[word];
        if exists {
            word.fetch_or(bit, Ordering::Relaxed)
        } else {
            word.fetch_and(!bit, Ordering::Relaxed)
        };
    }

    /// Updates the flags that show if there are queues. The caller must have locked `queues`.
    fn update_flags(&self, queues: &QueueState, engine: &Engine) {
        self.has_all_slots_queue.store(!queues.all_slots.is_empty(), Ordering::Relaxed);
        let any = !queues.by_lock.is_empty() || !queues.all_slots.is_empty();
        engine.persistence.set_restriction(restriction::SLOTS_RESERVED, any);
    }

    /// Returns true if another client must use one of these locks first. For clients that have no reservation.
    pub fn must_queue(&self, engine: &Engine, locks: impl Iterator<Item = QueuedLock> + Clone) -> bool {
        let may_be = self.has_all_slots_queue.load(Ordering::Relaxed) || locks.clone().any(|lock| self.has_queue(lock));
        may_be && self.queues.lock().find_queue_ahead(engine, u64::MAX, locks).is_some()
    }

    /// Wakes all clients that wait for slots. Called when a script becomes busy, because then these clients get an
    /// error.
    pub fn wake_all(&self) {
        let queues = self.queues.lock();
        let positions = queues.by_lock.values().flatten().chain(&queues.all_slots);
        positions
            .map(|position| &position.client)
            .chain(queues.behind_all_slots.values())
            .for_each(|client| client.wake());
    }
}

/// The positions of a client in the queues. The client leaves the queues when this is dropped.
pub struct SlotReservation {
    engine: Arc<Engine>,
    client: Arc<ClientHandle>,
    ticket: u64,
    /// The locks whose queues the client has joined. Another client may already have removed this client from some of
    /// these queues.
    locks: SmallVec<[QueuedLock; 4]>,
    /// The batches that ran when the client reserved all slots. `None` if it did not reserve all slots.
    batches: Option<RunningBatches>,
    was_short: bool,
}

impl SlotReservation {
    /// Takes a ticket. Does not join a queue yet.
    pub fn new(engine: &Arc<Engine>, client: &Arc<ClientHandle>) -> SlotReservation {
        let mut queues = engine.slot_reservations.queues.lock();
        queues.last_ticket += 1;
        let ticket = queues.last_ticket;
        drop(queues);
        let (engine, client) = (engine.clone(), client.clone());
        SlotReservation { engine, client, ticket, locks: SmallVec::new(), batches: None, was_short: false }
    }

    fn new_position(&self, blocks_from: BlocksFrom) -> QueuePosition {
        QueuePosition { ticket: self.ticket, client: self.client.clone(), blocks_from }
    }

    /// Joins the queues of all slots that a command needs. `busy` is the slot that a long command holds.
    pub fn reserve_slots(&mut self, busy: SlotId, needed: &[SlotId]) {
        let blocks_from = |slot| if slot == busy { BlocksFrom::Now } else { BlocksFrom::SlotFree(busy) };
        self.reserve(needed.iter().map(|slot| (QueuedLock::Slot(*slot), blocks_from(*slot))));
    }

    /// Joins the queue of the serial lock, which a long script holds.
    pub fn reserve_serial_lock(&mut self) {
        self.reserve([(QueuedLock::Serial, BlocksFrom::Now)].into_iter());
    }

    fn reserve(&mut self, locks: impl Iterator<Item = (QueuedLock, BlocksFrom)>) {
        let engine = self.engine.clone();
        let mut queues = engine.slot_reservations.queues.lock();
        for (lock, blocks_from) in locks {
            insert_by_ticket(queues.by_lock.entry(lock).or_default(), self.new_position(blocks_from));
            engine.slot_reservations.set_has_queue(lock, true);
            if !self.locks.contains(&lock) {
                self.locks.push(lock);
            }
        }
        engine.slot_reservations.update_flags(&queues, &engine);
    }

    /// Joins the queue for all slots. Other clients can continue until the batches that run now have ended.
    pub fn reserve_all_slots(&mut self) {
        let engine = self.engine.clone();
        let batches = self.batches.get_or_insert_with(|| engine.global_lock.running_batches()).clone();
        let mut queues = engine.slot_reservations.queues.lock();
        insert_by_ticket(&mut queues.all_slots, self.new_position(BlocksFrom::BatchesDone(batches)));
        engine.slot_reservations.update_flags(&queues, &engine);
    }

    /// Returns whether all batches noted by [`SlotReservation::reserve_all_slots`] have ended. Returns `None` if the
    /// client did not reserve all slots.
    pub fn all_slots_ready(&self) -> Option<bool> {
        self.batches.as_ref().map(|batches| self.engine.global_lock.are_finished(batches))
    }

    /// Returns true if another client must use one of these locks first. Then this client queues behind the other
    /// client, and is woken when it may try again.
    pub fn queue_if_not_first(&mut self, locks: impl Iterator<Item = QueuedLock>) -> bool {
        let reservations = &self.engine.slot_reservations;
        let mut queues = reservations.queues.lock();
        match queues.find_queue_ahead(&self.engine, self.ticket, locks) {
            None => return false,
            Some(QueueAhead::AllSlots) => drop(queues.behind_all_slots.insert(self.ticket, self.client.clone())),
            Some(QueueAhead::Lock(lock)) => {
                insert_by_ticket(queues.by_lock.entry(lock).or_default(), self.new_position(BlocksFrom::Now));
                if !self.locks.contains(&lock) {
                    self.locks.push(lock);
                }
            }
        }
        true
    }

    /// Returns true if the client's command may be tried now. That is also the case if a script is busy: then the
    /// command gets an error.
    pub fn can_run(&mut self) -> bool {
        let locks = self.locks.clone();
        self.engine.scripting.busy.is_busy() || !self.queue_if_not_first(locks.into_iter())
    }

    /// Leaves all queues after the command has run.
    pub fn finish(mut self, duration_ns: u64) {
        self.was_short = duration_ns < SHORT_NS;
    }
}

impl Drop for SlotReservation {
    fn drop(&mut self) {
        let (engine, reservations) = (&self.engine, &self.engine.slot_reservations);
        let mut woken = Vec::new();
        let mut queues = reservations.queues.lock();
        for lock in &self.locks {
            let Some(queue) = queues.by_lock.get_mut(lock) else { continue };
            let at = queue.partition_point(|position| position.ticket < self.ticket);
            if queue.get(at).is_some_and(|position| position.ticket == self.ticket) {
                queue.remove(at);
            }
            if self.was_short {
                woken.extend(queue.drain(at..).map(|position| position.client));
            } else {
                // Wake the next clients in order. Stop after the first client that blocks the rest of the queue.
                let behind = queue[at..].iter();
                let last = behind.clone().position(|position| position.blocks_others(engine));
                woken.extend(
                    behind.take(last.map_or(usize::MAX, |last| last + 1)).map(|position| position.client.clone()),
                );
            }
            if queue.is_empty() {
                queues.by_lock.remove(lock);
                reservations.set_has_queue(*lock, false);
            }
        }
        if self.batches.is_some() {
            queues.all_slots.retain(|position| position.ticket != self.ticket);
            woken.extend(std::mem::take(&mut queues.behind_all_slots).into_values());
        }
        reservations.update_flags(&queues, engine);
        drop(queues);
        woken.iter().for_each(|client| client.wake());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hash::KeyHasher;
    use crate::config::{Config, LiveConfig};

    fn slot(number: u16) -> SlotId {
        SlotId::new(number).unwrap()
    }

    fn engine() -> Arc<Engine> {
        Arc::new(Engine::new(LiveConfig::new(Config::default(), None), 1, 0, KeyHasher::from_seed(1, 2)))
    }

    fn is_reserved(engine: &Engine, number: u16) -> bool {
        engine.slot_reservations.must_queue(engine, [QueuedLock::Slot(slot(number))].into_iter())
    }

    #[test]
    fn clients_get_a_slot_in_the_order_of_their_tickets() {
        let engine = engine();
        let client = Arc::new(ClientHandle::placeholder());
        let mut reservations = [0; 3].map(|_| SlotReservation::new(&engine, &client));
        // They join the queue in a different order than their tickets.
        for at in [2, 0, 1] {
            reservations[at].reserve_slots(slot(7), &[slot(7)]);
        }
        assert_eq!(reservations.each_mut().map(SlotReservation::can_run), [true, false, false]);
        assert!(is_reserved(&engine, 7) && !is_reserved(&engine, 1));
        assert_eq!(engine.persistence.restrictions(), restriction::SLOTS_RESERVED);
        let [first, mut second, mut third] = reservations;
        first.finish(SHORT_NS);
        assert_eq!([second.can_run(), third.can_run()], [true, false]);
        second.finish(1);
        assert!(third.can_run(), "a short command lets all others go");
        assert_eq!((is_reserved(&engine, 7), engine.persistence.restrictions()), (false, 0));
    }

    #[test]
    fn a_client_that_waits_for_the_serial_lock_delays_only_later_clients_of_this_lock() {
        let engine = engine();
        let client = Arc::new(ClientHandle::placeholder());
        let [mut first, mut second] = [0; 2].map(|_| SlotReservation::new(&engine, &client));
        first.reserve_serial_lock();
        assert!(second.queue_if_not_first([QueuedLock::Serial].into_iter()) && !is_reserved(&engine, 0));
        assert_eq!([first.can_run(), second.can_run()], [true, false]);
        first.finish(SHORT_NS);
        assert!(second.can_run());
    }

    #[test]
    fn other_needed_slots_stay_open_while_one_slot_is_busy() {
        let engine = engine();
        let client = Arc::new(ClientHandle::placeholder());
        let mut reservation = SlotReservation::new(&engine, &client);
        let busy_slot = engine.keyspace.lock(slot(2));
        reservation.reserve_slots(slot(2), &[slot(1), slot(2)]);
        assert_eq!([1, 2].map(|number| is_reserved(&engine, number)), [false, true]);
        drop(busy_slot);
        assert_eq!([1, 2].map(|number| is_reserved(&engine, number)), [true, true]);
        drop(reservation);
        assert_eq!([1, 2].map(|number| is_reserved(&engine, number)), [false, false]);
        assert_eq!(engine.persistence.restrictions(), 0);
    }

    #[test]
    fn a_client_that_needs_all_slots_waits_for_running_batches() {
        let engine = engine();
        let client = Arc::new(ClientHandle::placeholder());
        let mut reservation = SlotReservation::new(&engine, &client);
        let batch = engine.global_lock.lock_shared(0);
        reservation.reserve_all_slots();
        assert_eq!((reservation.all_slots_ready(), is_reserved(&engine, 1)), (Some(false), false));
        drop(batch);
        let _next = engine.global_lock.lock_shared(0);
        assert_eq!((reservation.all_slots_ready(), is_reserved(&engine, 1)), (Some(true), true));
        let mut later = SlotReservation::new(&engine, &client);
        assert!(reservation.can_run() && later.queue_if_not_first([QueuedLock::Slot(slot(1))].into_iter()));
        reservation.finish(SHORT_NS);
        assert!(later.can_run());
        assert_eq!(engine.persistence.restrictions(), 0);
    }
}

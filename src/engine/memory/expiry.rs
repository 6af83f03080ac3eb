//! Active expiry: removes expired keys and expired hash fields that no command uses. It runs on the background thread. If
//! that thread runs out of time, the workers help in short slices. Only the background thread updates the bound of the
//! keyspace.
//!
//! The keyspace stores a lower bound of its expiry times. If this bound is in the future, the cycle ends at once. Each
//! database of each slot has such a bound too, so the cycle skips most slots. In a large table, it also skips most keys:
//! see `store/expiry_ranges.rs`. It unlocks the slot after each step. The bounds are right whenever the slot is unlocked.
//!
//! The server can become a replica or pause its writes between two steps. So each step checks [`may_expire`] after it
//! has taken the global lock.

use std::sync::atomic::Ordering;

use crate::base::clock::{self, Ticks};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random;
use crate::base::time_slice::TimeSlice;
use crate::store::entry_table::scan_position;
use crate::store::hash::{HashMut, HashRef, earliest_field_expiry_ms};
use crate::store::keyspace::Change;
use crate::store::lazyfree;
use crate::store::slot::{DbIndex, NO_EXPIRY_MS};
use crate::store::stream::Stream;
use crate::store::{DbMut, SlotGuard, StoredEntry, ValueType};

use crate::engine::clients::blocking;
use crate::engine::locks::global_lock::SharedGuard;
use crate::engine::messages::background_events::BackgroundEvents;
use crate::engine::messages::notify;
use crate::engine::propagation::effect::{EffectSink, del_effect_bytes, hdel_effect_bytes};
use crate::engine::propagation::feeds::Propagator;
use crate::engine::state::Engine;
use crate::engine::worker::Worker;

/// Expired keys stay this long in a held slot. A transaction across shards uses one time for all its shards, and must find
/// the keys that existed then.
const HELD_DELAY_MS: u64 = 2000;
/// Number of hash fields that are removed before the slot is unlocked.
const FIELDS_PER_LOCK: usize = 200;
/// The Unix time is read once for this many slots, because reading it takes longer than skipping a slot.
const SLOTS_PER_CLOCK_READ: usize = 64;
const NANOS_PER_MS: u64 = 1_000_000;
/// Time for which a worker removes keys before it serves its clients again.
const WORKER_SLICE_NS: u64 = 300_000;

/// The position at which the next cycle starts.
#[derive(Default)]
pub struct ExpiryCycle {
    next_slot: usize,
}

impl ExpiryCycle {
    /// Time limit for a cycle that must check all slots.
    pub const NO_LIMIT_US: u64 = u64::MAX / 1000;

    /// Removes the expired keys and fields of all slots. Stops after `budget_us` microseconds. Then the next call
    /// continues with the next slot. Does nothing on a replica, in import mode, or while writes are paused.
    pub fn run(&mut self, engine: &Engine, budget_us: u64) {
        let started = clock::ticks();
        let mut now_ms = clock::unix_ms();
        let sink = engine.effect_sink();
        let config = engine.config.load();
        if must_stop(engine, sink.as_deref()) || !engine.keyspace.begin_expiry_scan(now_ms) {
            return;
        }
        let mut events = BackgroundEvents::new(engine, &config);
        let mut thread = ExpiryThread::Background(TimeSlice::start());
        let mut earliest_ms = NO_EXPIRY_MS;
        for (step, id) in engine.keyspace.occupied.iter_wrapping(self.next_slot).enumerate() {
            let number = id.index();
            if step % SLOTS_PER_CLOCK_READ == 0 {
                now_ms = clock::unix_ms();
                thread.yield_if_due();
            }
            let slot_earliest_ms = expire_slot(engine, sink.as_deref(), &mut events, &mut thread, id, now_ms);
            earliest_ms = earliest_ms.min(slot_earliest_ms);
            if must_stop(engine, sink.as_deref()) {
                self.next_slot = number;
                earliest_ms = 0;
                break;
            }
            if clock::ticks().nanos_since(started) > budget_us * 1000 {
                self.next_slot = number + 1;
                engine.statistics.totals.time_limited_expire_cycles.add(1);
                engine.expiry_overdue.notify_waiters();
                // The remaining slots may have expired keys.
                earliest_ms = now_ms;
                break;
            }
        }
        if earliest_ms != NO_EXPIRY_MS {
            engine.keyspace.update_earliest_expiry(earliest_ms);
        }
        let took_ns = clock::ticks().nanos_since(started);
        engine.statistics.totals.expire_cycle_us.add(took_ns / 1000);
        let threshold_ms = config.latency_monitor_threshold as u64;
        if threshold_ms > 0 && took_ns >= threshold_ms * NANOS_PER_MS {
            engine.statistics.latency.record("expire-cycle", took_ns / NANOS_PER_MS, clock::unix_ms() / 1000);
        }
    }
}

/// Removes expired keys on a worker for a short time, from a random slot on. Returns true if it has found any. The
/// caller holds the global lock shared, and no slot.
pub fn run_slice(worker: &Worker) -> bool {
    let (engine, sink) = (&*worker.engine, worker.effect_sink());
    if engine.persistence.is_loading() || !engine.debug.active_expiry.load(Ordering::Relaxed) {
        return false;
    }
    let mut events = BackgroundEvents::new(engine, worker.config());
    let mut thread = ExpiryThread::Worker { lane: worker.index, began: clock::ticks(), has_found: false };
    let slots = engine.keyspace.occupied.iter_wrapping(random::below(SLOT_COUNT as u64) as usize);
    for id in slots.take_while(|_| !must_stop(engine, sink)) {
        expire_slot(engine, sink, &mut events, &mut thread, id, worker.now_ms);
        if thread.is_out_of_time() {
            break;
        }
    }
    matches!(thread, ExpiryThread::Worker { has_found: true, .. })
}

/// The thread that removes expired keys.
enum ExpiryThread {
    /// Takes the global lock for each step.
    Background(TimeSlice),
    /// Holds the global lock for its whole slice.
    Worker { lane: usize, began: Ticks, has_found: bool },
}

impl ExpiryThread {
    fn is_out_of_time(&self) -> bool {
        matches!(self, ExpiryThread::Worker { began, .. } if clock::ticks().nanos_since(*began) > WORKER_SLICE_NS)
    }

    fn yield_if_due(&mut self) {
        if let ExpiryThread::Background(time_slice) = self {
            time_slice.yield_if_due();
        }
    }

    /// Locks a slot for the next step. Returns `None` if the thread must leave the slot to a later cycle.
    fn lock<'e>(&self, engine: &'e Engine, id: SlotId) -> Option<(Option<SharedGuard<'e>>, SlotGuard<'e>)> {
        match self {
            ExpiryThread::Background(_) => try_lock_slot(engine, id).map(|(shared, slot)| (Some(shared), slot)),
            ExpiryThread::Worker { .. } if self.is_out_of_time() => None,
            ExpiryThread::Worker { .. } => Some((None, engine.keyspace.slot(id).try_lock()?)),
        }
    }

    /// Returns the receivers of effects, or `None` if there are none. The caller must have locked the slot of the effects.
    fn propagator<'e>(&self, engine: &'e Engine, sink: Option<&'e dyn EffectSink>) -> Option<Propagator<'e>> {
        let lane = if let ExpiryThread::Worker { lane, .. } = self { *lane } else { engine.background_lane() };
        Propagator::for_engine(engine, sink, lane, true)
    }
}

/// Removes expired keys on a writable replica. Only keys whose expiry was set by clients of this replica are checked,
/// because the primary does not know about these expiries.
pub fn expire_local_keys(engine: &Engine) {
    let sink = engine.effect_sink();
    for (index, key) in engine.replication.role.local_expiries.take_all() {
        let id = engine.keyspace.placement(index).slot(&key);
        let (_shared_guard, mut slot) = lock_slot(engine, id);
        let (hasher, now_ms) = (engine.keyspace.hasher(), clock::unix_ms());
        let entry = slot.db(index).and_then(|db| Some(db.entry(db.find(hasher.hash(&key), &key)?)));
        let Some(entry) = entry.filter(|entry| entry.expiry_ms().is_some()) else { continue };
        let propagator = Propagator::for_engine(engine, sink.as_deref(), engine.background_lane(), true);
        if !entry.is_expired(now_ms)
            || propagator.is_some_and(|propagator| propagator.reserve_removal(del_effect_bytes(&key)).is_err())
        {
            engine.replication.role.local_expiries.add(index, &key);
            continue;
        }
        delete_key(engine, propagator, &mut slot, id, index, &key, now_ms);
        engine.statistics.totals.actively_expired_keys.add(1);
    }
}

/// Returns true if the cycle may remove data. A removal on a replica would be missing in the stream, and the primary
/// may have changed the expiry. During a pause, the data set must not change, so that a replica can catch up.
fn may_expire(engine: &Engine) -> bool {
    !engine.is_replica() && engine.pause.current().is_none() && !engine.config.load().import_mode
}

fn must_stop(engine: &Engine, sink: Option<&dyn EffectSink>) -> bool {
    sink.is_some_and(|sink| !sink.is_running() && sink.has_failed()) || !may_expire(engine)
}

/// Locks a slot. First locks the global lock shared, because a thread that has the global lock exclusively may use all
/// slots.
fn lock_slot(engine: &Engine, id: SlotId) -> (SharedGuard<'_>, SlotGuard<'_>) {
    (engine.global_lock.lock_shared(engine.background_lane()), engine.keyspace.lock(id))
}

/// Like [`lock_slot`]. Returns `None` if a long command holds the slot, because waiting would delay other background work.
pub(super) fn try_lock_slot(engine: &Engine, id: SlotId) -> Option<(SharedGuard<'_>, SlotGuard<'_>)> {
    let (shared_guard, mut began) = (engine.global_lock.lock_shared(engine.background_lane()), None);
    let keep_waiting = || clock::ticks().nanos_since(*began.get_or_insert_with(clock::ticks)) < NANOS_PER_MS;
    Some((shared_guard, engine.keyspace.slot(id).try_lock_while(keep_waiting)?))
}

/// Removes the expired keys and fields of one slot. Returns a lower bound of the expiries that remain.
fn expire_slot(
    engine: &Engine,
    sink: Option<&dyn EffectSink>,
    events: &mut BackgroundEvents<'_>,
    thread: &mut ExpiryThread,
    id: SlotId,
    now_ms: u64,
) -> u64 {
    let Some((shared_guard, slot)) = thread.lock(engine, id) else { return now_ms };
    let now_ms = if engine.cluster.holds.is_held(id) { now_ms.saturating_sub(HELD_DELAY_MS) } else { now_ms };
    if slot.is_hidden() {
        // The source of a move may still change the expiry times.
        return slot.dbs().map(|(_, db)| db.earliest_expiry_ms()).min().unwrap_or(NO_EXPIRY_MS);
    }
    engine.keyspace.occupied.remove_if_empty(id, &slot);
    let (mut guards, hasher) = ((shared_guard, slot), engine.keyspace.hasher());
    let due: smallvec::SmallVec<[DbIndex; 4]> =
        guards.1.dbs().filter(|(_, db)| db.earliest_expiry_ms() < now_ms).map(|(index, _)| index).collect();
    for index in due {
        let mut cursor = 0;
        // FLUSHDB can remove the database while the slot is unlocked.
        while guards.1.db(index).is_some() {
            let mut due = DueKeys::default();
            let mut db = guards.1.db_mut(index);
            let Some(next) = db.scan_expiring(cursor, now_ms, hasher, |entry| due.visit(entry, now_ms)) else { break };
            let DueKeys { expired, with_fields, with_producers } = due;
            cursor = next;
            if let ExpiryThread::Worker { has_found, .. } = thread {
                *has_found |= !expired.is_empty() || !with_fields.is_empty();
            }
            let bytes: usize = expired.iter().map(|key| del_effect_bytes(key)).sum();
            let propagator = thread.propagator(engine, sink);
            if !may_expire(engine) || propagator.is_some_and(|propagator| propagator.reserve_removal(bytes).is_err()) {
                expired.iter().for_each(|key| db.update_earliest_expiry(scan_position(hasher.hash(key)), 0));
                return 0;
            }
            // Counted while the slot is locked, so that clients see the count together with the removal.
            engine.statistics.totals.actively_expired_keys.add(expired.len() as u64);
            for key in &expired {
                delete_key(engine, propagator, &mut guards.1, id, index, key, now_ms);
                events.key_changed(notify::EXPIRED, "expired", index, key);
            }
            for key in &with_producers {
                sweep_producers(engine, guards.1.db_mut(index), key, now_ms);
            }
            for key in &with_fields {
                loop {
                    let propagator = thread.propagator(engine, sink);
                    if !may_expire(engine) {
                        return 0;
                    }
                    let hash = ExpiringHash { engine, propagator, id, index, key, now_ms };
                    let left_ms = hash.expire_fields(&mut guards.1, events);
                    if left_ms.is_none_or(|left_ms| left_ms >= now_ms) {
                        break;
                    }
                    drop(guards);
                    thread.yield_if_due();
                    let Some(relocked) = thread.lock(engine, id) else { return now_ms };
                    guards = relocked;
                }
            }
            drop(guards);
            thread.yield_if_due();
            let Some(relocked) = thread.lock(engine, id) else { return now_ms };
            guards = relocked;
        }
    }
    let earliest_ms = guards.1.dbs().map(|(_, db)| db.earliest_expiry_ms()).min();
    earliest_ms.unwrap_or(NO_EXPIRY_MS)
}

/// The keys with work for one step of the cycle.
#[derive(Default)]
struct DueKeys {
    expired: Vec<Vec<u8>>,
    with_fields: Vec<Vec<u8>>,
    with_producers: Vec<Vec<u8>>,
}

impl DueKeys {
    /// Returns the time of the next visit. A key with expired parts stays due, and the next cycle finds its new time.
    fn visit(&mut self, entry: StoredEntry<'_>, now_ms: u64) -> u64 {
        if entry.is_expired(now_ms) {
            self.expired.push(entry.key().to_vec());
            return NO_EXPIRY_MS;
        }
        let next_ms = entry.next_expiry_ms();
        if next_ms < now_ms {
            let is_stream = entry.has_type(ValueType::Stream);
            if is_stream { &mut self.with_producers } else { &mut self.with_fields }.push(entry.key().to_vec());
        }
        next_ms
    }
}

/// Frees the expired producers of a stream. No command shows them, so this has no effect to propagate.
fn sweep_producers(engine: &Engine, mut db: DbMut<'_, '_>, key: &[u8], now_ms: u64) {
    let at = db.find(engine.keyspace.hasher().hash(key), key).expect("the slot was locked since the key was found");
    // An unreadable stream stays due, so the next cycle tries again.
    _ = db.update(at, |entry| {
        entry.downcast_large_mut::<Stream>().producers.iter_mut().for_each(|all| all.sweep(now_ms))
    });
}

/// A hash that has expired fields.
struct ExpiringHash<'a> {
    engine: &'a Engine,
    propagator: Option<Propagator<'a>>,
    id: SlotId,
    index: DbIndex,
    key: &'a [u8],
    now_ms: u64,
}

impl ExpiringHash<'_> {
    /// Removes at most [`FIELDS_PER_LOCK`] expired fields, and the hash if it becomes empty. Returns the earliest
    /// expiry that remains. An unreadable hash stays as it is, and is due again in the next cycle.
    fn expire_fields(&self, slot: &mut SlotGuard<'_>, events: &mut BackgroundEvents<'_>) -> Option<u64> {
        let (key, hasher) = (self.key, self.engine.keyspace.hasher());
        let db = slot.db_or_empty(self.index);
        // The key may have another type now.
        let at = db.find(hasher.hash(key), key).filter(|at| db.entry(*at).value_type() == ValueType::Hash)?;
        let entry = db.entry(at).load().ok()?;
        let names = HashRef::new(entry).expired_fields(self.now_ms, FIELDS_PER_LOCK);
        let bytes = hdel_effect_bytes(key, &names);
        if self.propagator.is_some_and(|propagator| propagator.reserve_removal(bytes).is_err()) {
            // The hash stays due, so the next cycle tries again.
            return None;
        }
        if self.engine.keyspace.has_observers() {
            self.engine.keyspace.notify(self.id, slot, &Change::Items { db: self.index, hash: hasher.hash(key) });
        }
        let (left_ms, is_empty) = slot
            .db_mut(self.index)
            .update(at, |entry| {
                HashMut::for_removal(entry).remove_all(&names);
                (earliest_field_expiry_ms(entry.view()), entry.view().is_empty_collection())
            })
            .ok()?;
        if is_empty {
            self.engine.keyspace.notify_before_removal(self.id, slot, self.index, at);
            lazyfree::free_entry(slot.db_mut(self.index).remove(at));
        }
        if names.is_empty() {
            return left_ms.filter(|left_ms| *left_ms >= self.now_ms);
        }
        // The result only says if clients are blocked on the key. It is ignored, because no command blocks on a hash.
        let _ = slot.touch_watched_key(self.index, key);
        events.fields_changed(notify::HASH, "hexpired", self.index, key, &names);
        if is_empty {
            events.key_changed(notify::GENERIC, "del", self.index, key);
        }
        self.engine.statistics.totals.actively_expired_fields.add(names.len() as u64);
        self.engine.keyspace.number_unlogged_change(slot);
        if let Some(propagator) = self.propagator {
            let effect: Vec<&[u8]> = [b"HDEL", key].into_iter().chain(names.iter().map(Vec::as_slice)).collect();
            propagator.propagate_own_removal(slot, self.id, self.index, self.now_ms, &effect);
        }
        left_ms
    }
}

/// Removes a key, even if it has not expired. Returns the number of bytes that the lazyfree thread will free later.
pub(in crate::engine) fn delete_key(
    engine: &Engine,
    propagator: Option<Propagator<'_>>,
    slot: &mut SlotGuard<'_>,
    id: SlotId,
    index: DbIndex,
    key: &[u8],
    now_ms: u64,
) -> usize {
    let hasher = engine.keyspace.hasher();
    let Some(at) = slot.db(index).and_then(|db| db.find(hasher.hash(key), key)) else { return 0 };
    if engine.keyspace.has_observers() {
        engine.keyspace.notify_before_removal(id, slot, index, at);
    }
    let background_bytes = lazyfree::free_entry(slot.db_mut(index).remove(at));
    if slot.touch_watched_key(index, key) {
        blocking::retry_on_deleted_key(slot, index, key);
    }
    engine.keyspace.number_unlogged_change(slot);
    match propagator {
        Some(propagator) => propagator.propagate_own_removal(slot, id, index, now_ms, &[b"DEL", key]),
        None => engine.note_removal_on_replica(),
    }
    background_bytes
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::engine::persistence_state::restriction;
    use crate::execution::testing::TestServer;
    use crate::store::keyspace::SlotObserver;

    #[derive(Clone, Copy, Debug)]
    enum Interruption {
        BecomesReplica,
        PausesForFailover,
    }

    /// Interrupts the cycle during its first step. So the next step finds the new state when it takes the lock.
    struct Interrupter(Arc<Engine>, Interruption);

    impl SlotObserver for Interrupter {
        fn before_change(&self, _: SlotId, _: &mut SlotGuard<'_>, _: &Change) {
            match self.1 {
                Interruption::BecomesReplica => self.0.persistence.set_restriction(restriction::IS_REPLICA, true),
                Interruption::PausesForFailover => self.0.pause.set_failover(Some(u64::MAX)),
            }
        }
    }

    #[test]
    fn a_worker_removes_expired_keys_only_on_a_primary() {
        let mut server = TestServer::new();
        (0..3000).for_each(|number| server.insert_expired(number % 3, &format!("{{{}}}{number}", number % 2)));
        server.run("SET kept value EX 1000");
        let (engine, worker) = (server.engine.clone(), Worker::new(server.engine.clone(), 0));
        let removed = || engine.statistics.totals.actively_expired_keys.get();
        let slice = || {
            let (_shared_guard, before) = (engine.global_lock.lock_shared(0), removed());
            assert_eq!(run_slice(&worker), removed() > before);
            removed()
        };
        engine.persistence.set_restriction(restriction::IS_REPLICA, true);
        assert_eq!(slice(), 0);
        engine.persistence.set_restriction(restriction::IS_REPLICA, false);
        assert!((0..100_000).any(|_| slice() == 3000));
        assert_eq!(slice(), 3000);
        assert_eq!(server.run("DBSIZE"), ":1\r\n");
    }

    /// `fill` adds `total` keys or fields that expire at once. One step removes at most `step_max` of them.
    #[track_caller]
    fn expect_one_step(total: usize, step_max: usize, fill: impl Fn(&mut TestServer)) {
        for interruption in [Interruption::BecomesReplica, Interruption::PausesForFailover] {
            let mut server = TestServer::new();
            fill(&mut server);
            let engine = server.engine.clone();
            engine.keyspace.update_earliest_expiry(1);
            let (totals, mut cycle) = (&engine.statistics.totals, ExpiryCycle::default());
            let mut count_after_cycle = || {
                cycle.run(&engine, ExpiryCycle::NO_LIMIT_US);
                (totals.actively_expired_keys.get() + totals.actively_expired_fields.get()) as usize
            };
            let interrupter = Arc::new(Interrupter(engine.clone(), interruption));
            let registration = engine.change_feeds(|feeds| feeds.add_observer(interrupter));
            let removed = count_after_cycle();
            assert!((1..=step_max).contains(&removed), "{interruption:?}: {removed} of {total}");
            assert_eq!(count_after_cycle(), removed, "{interruption:?}");

            drop(registration);
            engine.persistence.set_restriction(restriction::IS_REPLICA, false);
            engine.pause.set_failover(None);
            assert_eq!(count_after_cycle(), total, "{interruption:?}");
        }
    }

    #[test]
    fn a_cycle_without_time_continues_with_the_next_slot() {
        let (mut server, mut cycle) = (TestServer::new(), ExpiryCycle::default());
        ["a", "b", "c"].iter().for_each(|key| server.insert_expired(0, key));
        for count in 1..=3 {
            server.engine.keyspace.update_earliest_expiry(1);
            cycle.run(&server.engine, 0);
            assert_eq!(server.engine.statistics.totals.actively_expired_keys.get(), count);
        }
    }

    #[test]
    fn an_interrupted_cycle_leaves_the_other_slots() {
        expect_one_step(3, 1, |server| ["a", "b", "c"].iter().for_each(|key| server.insert_expired(0, key)));
    }

    #[test]
    fn an_interrupted_cycle_leaves_the_rest_of_a_slot() {
        let total = 2000;
        expect_one_step(total, total / 2, |server| {
            (0..total).for_each(|number| server.insert_expired(0, &format!("{{tag}}{number}")));
        });
    }

    #[test]
    fn an_interrupted_cycle_leaves_the_rest_of_a_hash() {
        let total = 2 * FIELDS_PER_LOCK;
        expect_one_step(total, FIELDS_PER_LOCK, |server| {
            let names: String = (0..total).map(|number| format!(" f{number}")).collect();
            let pairs: String = (0..total).map(|number| format!(" f{number} v")).collect();
            server.run(&format!("HSET hash{pairs}"));
            server.run(&format!("HPEXPIRE hash 1 FIELDS {total}{names}"));
            std::thread::sleep(std::time::Duration::from_millis(20));
        });
    }
}

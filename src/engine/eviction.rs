//! Eviction: removes keys until the used memory is below `maxmemory`. The directive `maxmemory-policy` selects the
//! keys.
//!
//! Each worker evicts keys before it runs a command, while it holds no slot. The background thread evicts keys if the
//! workers had too little time to evict enough keys. Workers and the background thread skip locked slots.
//!
//! Keys are sampled from random slots. A slot with more keys is selected more often. For this, the keys of all slots
//! are counted once a second. So the selection needs only a binary search.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::background_events::BackgroundEvents;
use super::effect::{EffectSink, del_effect_bytes};
use super::expiry;
use super::feeds::Propagator;
use super::notify;
use super::state::Engine;
use crate::base::clock::{self, Ticks};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::{memory, random};
use crate::config::Config;
use crate::config::choices::MaxmemoryPolicy;
use crate::store::access_clock::{AccessClock, LfuConfig};
use crate::store::eviction_pool::{EvictionCandidate, EvictionPool};
use crate::store::lazyfree::LAZYFREE_QUEUE;
use crate::store::slot::DbIndex;
use crate::store::{Db, EntryRef, Keyspace, SlotGuard};

/// Age after which the keys of the slots are counted again.
const COUNTS_MAX_AGE_MS: u64 = 1000;
/// Maximum number of failed attempts to sample a key. At this limit, the search recounts the keys of all slots and
/// starts once more. The second time, it gives up.
const FAILED_SAMPLES_MAX: u32 = 64;
/// Number of random entries that are checked for an expiry before the table is scanned.
const RANDOM_SAMPLES: u32 = 8;
/// Maximum number of entries that are scanned to find an entry with an expiry.
const SCANNED_ENTRIES_MAX: usize = 1000;
/// Number of evictions between two checks of the time limit and of the used memory.
const EVICTIONS_PER_CHECK: u32 = 16;

/// Result of an eviction run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionResult {
    /// The used memory is below the limit.
    UnderLimit,
    /// The used memory is still above the limit, but the time limit of this run has ended.
    Running,
    /// The used memory is above the limit, and no key can be evicted.
    Failed,
}

/// Returns the memory that counts for `maxmemory`. Memory that will be freed soon and the buffers of replicas do not
/// count.
pub(super) fn counted_bytes(engine: &Engine) -> u64 {
    let uncounted_bytes = LAZYFREE_QUEUE.pending_bytes() + engine.clients.closing_bytes();
    // The buffers of replicas may change while the used memory is read. The larger size is subtracted, so that no key
    // is evicted because of these buffers.
    let replicas_bytes = engine.replica_buffer_bytes();
    let used_bytes = memory::used_bytes();
    used_bytes.saturating_sub(uncounted_bytes + replicas_bytes.max(engine.replica_buffer_bytes()))
}

/// Makes the access clocks of the keys store what the eviction policy needs.
pub fn set_access_clocks(keyspace: &Keyspace, config: &Config) {
    let ignores_reads = matches!(config.maxmemory_policy, MaxmemoryPolicy::VolatileLrm | MaxmemoryPolicy::AllkeysLrm);
    keyspace.set_access_clocks(lfu_config(config), ignores_reads);
}

/// Returns the settings of the access counter if the eviction policy is LFU.
fn lfu_config(config: &Config) -> Option<LfuConfig> {
    matches!(config.maxmemory_policy, MaxmemoryPolicy::VolatileLfu | MaxmemoryPolicy::AllkeysLfu)
        .then_some(LfuConfig { log_factor: config.lfu_log_factor, decay_minutes: config.lfu_decay_time })
}

/// Returns true if the policy evicts only keys that have an expiry.
fn is_volatile(policy: MaxmemoryPolicy) -> bool {
    use MaxmemoryPolicy::*;
    matches!(policy, VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl | VolatileLrm)
}

/// Returns how long one command may evict keys, in nanoseconds: 0 at tenacity 0, half a millisecond at 10, no limit at
/// 100.
fn time_limit_ns(tenacity: u32) -> u64 {
    match tenacity {
        0..=10 => 50_000 * u64::from(tenacity),
        11..=99 => (500_000.0 * 1.15f64.powi(tenacity as i32 - 10)) as u64,
        _ => u64::MAX,
    }
}

/// Number of keys in each slot, at the time of the last count.
struct SlotKeyCounts {
    /// For each slot, the number of keys in this slot and in all slots before it.
    cumulative_counts: Vec<u32>,
    volatile: bool,
    counted_ms: u64,
    /// True if some slots were locked during the count. The numbers of these slots are from the previous count.
    is_partial: bool,
}

impl Default for SlotKeyCounts {
    fn default() -> SlotKeyCounts {
        SlotKeyCounts {
            cumulative_counts: Vec::with_capacity(SLOT_COUNT),
            volatile: false,
            counted_ms: 0,
            is_partial: false,
        }
    }
}

impl SlotKeyCounts {
    fn is_outdated(&self, volatile: bool, now_ms: u64) -> bool {
        self.volatile != volatile || now_ms.abs_diff(self.counted_ms) > COUNTS_MAX_AGE_MS
    }

    fn count(&mut self, engine: &Engine, volatile: bool, now_ms: u64, previous: &RwLock<SlotKeyCounts>) {
        let mut sum = 0u32;
        self.is_partial = false;
        self.cumulative_counts.clear();
        for id in SlotId::all() {
            let keys = match engine.keyspace.slot(id).try_lock_while(|| false) {
                Some(slot) if slot.is_hidden() => 0,
                Some(slot) => {
                    slot.dbs().map(|(_, db)| evictable_count(db, volatile)).sum::<usize>().min(u32::MAX as usize) as u32
                }
                None => {
                    self.is_partial = true;
                    previous.read().in_slot(id)
                }
            };
            sum = sum.saturating_add(keys);
            self.cumulative_counts.push(sum);
        }
        (self.volatile, self.counted_ms) = (volatile, now_ms);
    }

    fn in_slot(&self, id: SlotId) -> u32 {
        let end = |at: usize| self.cumulative_counts.get(at).copied().unwrap_or_default();
        end(id.index()) - id.index().checked_sub(1).map_or(0, end)
    }

    /// Returns a random slot. The probability is proportional to the number of its keys.
    fn random_slot(&self) -> Option<SlotId> {
        let total = *self.cumulative_counts.last().filter(|total| **total > 0)?;
        let drawn = random::below(u64::from(total)) as u32;
        SlotId::new(self.cumulative_counts.partition_point(|end| *end <= drawn) as u16)
    }
}

/// Key counts of all slots, shared by all evictors. One evictor at a time writes new counts into `next`, while the
/// others read `current`. Both buffers are allocated at startup, because eviction runs when memory is full.
#[derive(Default)]
pub struct SharedKeyCounts {
    current: RwLock<SlotKeyCounts>,
    next: Mutex<SlotKeyCounts>,
}

impl SharedKeyCounts {
    /// Counts the keys again. If another thread is counting them, returns at once, unless `must_count` is true. The
    /// wait is short, because counting never waits for a slot.
    fn count(&self, run: &EvictionRun<'_>, volatile: bool, must_count: bool) {
        if let Some(mut next) = if must_count { Some(self.next.lock()) } else { self.next.try_lock() } {
            next.count(run.engine, volatile, run.now_ms, &self.current);
            std::mem::swap(&mut *next, &mut *self.current.write());
        }
    }
}

fn evictable_count(db: &Db, volatile: bool) -> usize {
    if volatile { db.expiring_count() } else { db.len() }
}

#[derive(Default)]
pub struct Evictor {
    pool: EvictionPool,
    policy: Option<MaxmemoryPolicy>,
}

/// The parameters of one eviction run.
struct EvictionRun<'a> {
    engine: &'a Engine,
    config: &'a Config,
    propagator: Option<Propagator<'a>>,
    now_ms: u64,
    clock: AccessClock,
}

impl Evictor {
    /// Evicts keys until the used memory is below the limit or the time limit ends. The caller must hold the global
    /// lock shared, and must not hold a slot.
    pub fn run(
        &mut self,
        engine: &Engine,
        config: &Config,
        sink: Option<&dyn EffectSink>,
        lane: usize,
        now_ms: u64,
    ) -> EvictionResult {
        // During a pause, the data set must not change, so that a replica can catch up.
        let ignores_limit = config.replica_ignore_maxmemory && engine.is_replica() || engine.pause.current().is_some();
        let excess = if ignores_limit { 0 } else { counted_bytes(engine).saturating_sub(config.maxmemory) };
        if excess == 0 || engine.cluster.imports.give_up_for_memory() {
            engine.memory.over_limit_timer.stop(engine);
            return EvictionResult::UnderLimit;
        }
        engine.memory.over_limit_timer.start();
        let policy = config.maxmemory_policy;
        if policy == MaxmemoryPolicy::Noeviction || sink.is_some_and(|sink| !sink.is_running()) {
            return EvictionResult::Failed;
        }
        if self.policy != Some(policy) {
            self.pool.clear();
            self.policy = Some(policy);
        }
        let clock = AccessClock::at(now_ms, lfu_config(config));
        let propagator = Propagator::for_engine(engine, sink, lane, true);
        let run = EvictionRun { engine, config, propagator, now_ms, clock };
        let result = self.free_memory(&run, excess);
        if result == EvictionResult::UnderLimit {
            engine.memory.over_limit_timer.stop(engine);
        }
        result
    }

    fn free_memory(&mut self, run: &EvictionRun<'_>, excess: u64) -> EvictionResult {
        // The more the memory is over the limit, the more time a command gets. Otherwise commands that add much data,
        // such as long MSETs, would be faster than eviction.
        let excess_percent = excess.saturating_mul(100) / run.config.maxmemory.max(1);
        let limit_ns = time_limit_ns(run.config.maxmemory_eviction_tenacity).saturating_mul(1 + excess_percent);
        let started = clock::ticks();
        let (mut freed, mut evicted, mut result) = (0, 0u32, EvictionResult::UnderLimit);
        let mut events = BackgroundEvents::new(run.engine);
        let mut failures = 0;
        while freed < excess {
            let victim = match self.choose_key(run) {
                Ok(victim) if run.can_log_deletion(&victim) => victim,
                Ok(_) => {
                    result = EvictionResult::Failed;
                    break;
                }
                Err(no_key_result) => {
                    result = no_key_result;
                    break;
                }
            };
            let Some(bytes) = run.evict_key(&victim, &mut events) else {
                // The key no longer exists, or its slot is locked.
                failures += 1;
                if failures < FAILED_SAMPLES_MAX {
                    continue;
                }
                result = EvictionResult::Running;
                break;
            };
            failures = 0;
            freed += bytes;
            evicted += 1;
            if evicted.is_multiple_of(EVICTIONS_PER_CHECK) {
                if counted_bytes(run.engine) <= run.config.maxmemory {
                    break;
                }
                if clock::ticks().nanos_since(started) > limit_ns {
                    result = EvictionResult::Running;
                    break;
                }
            }
        }
        run.engine.statistics.totals.evicted_keys.add(u64::from(evicted));
        run.record_latency(started);
        result
    }

    /// Returns a key to evict. Another thread may remove the key before the caller locks its slot.
    ///
    /// If no key is found, returns `Err(Failed)`. Returns `Err(Running)` instead if the search was incomplete, for
    /// example because it skipped locked slots.
    fn choose_key(&mut self, run: &EvictionRun<'_>) -> Result<EvictionCandidate, EvictionResult> {
        let policy = run.config.maxmemory_policy;
        let volatile = is_volatile(policy);
        let counts = &run.engine.memory.key_counts;
        let is_random = matches!(policy, MaxmemoryPolicy::AllkeysRandom | MaxmemoryPolicy::VolatileRandom);
        let wanted = if is_random { 1 } else { run.config.maxmemory_samples };
        if counts.current.read().is_outdated(volatile, run.now_ms) {
            counts.count(run, volatile, false);
        }
        let (mut sampled, mut failures, mut recounted, mut missed) = (0, 0, false, false);
        while sampled < wanted {
            let drawn = counts.current.read().random_slot();
            match drawn.map(|id| run.sample_slot(id, volatile, &mut self.pool)) {
                Some(SampleResult::Found) => sampled += 1,
                Some(sample) if failures < FAILED_SAMPLES_MAX => {
                    failures += 1;
                    missed |= sample == SampleResult::SlotBusy;
                }
                _ if sampled > 0 || recounted => break,
                _ => {
                    // Keys were removed since the last count, or there is nothing to evict.
                    counts.count(run, volatile, true);
                    (recounted, failures) = (true, 0);
                }
            }
        }
        self.pool.pop_best().ok_or_else(|| {
            let current = counts.current.read();
            let may_have_more = missed || current.is_partial || current.volatile != volatile;
            if may_have_more { EvictionResult::Running } else { EvictionResult::Failed }
        })
    }
}

/// Result of a search for a key in one slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SampleResult {
    Found,
    /// The slot has no key that can be evicted.
    NoKey,
    /// Another thread holds the slot.
    SlotBusy,
}

impl From<bool> for SampleResult {
    fn from(found: bool) -> SampleResult {
        if found { SampleResult::Found } else { SampleResult::NoKey }
    }
}

impl EvictionRun<'_> {
    /// Adds a random key of a slot to the pool. Never waits for a slot, because a command on the same thread may hold
    /// this slot.
    fn sample_slot(&self, id: SlotId, volatile: bool, pool: &mut EvictionPool) -> SampleResult {
        match self.engine.keyspace.slot(id).try_lock_while(|| false) {
            Some(slot) => self.sample_locked_slot(&slot, id, volatile, pool).into(),
            None => SampleResult::SlotBusy,
        }
    }

    /// Adds a random key of a locked slot to the pool. Returns false if the slot has no key that can be evicted.
    fn sample_locked_slot(&self, slot: &SlotGuard<'_>, id: SlotId, volatile: bool, pool: &mut EvictionPool) -> bool {
        let Some(index) = random_db(slot, volatile).filter(|_| !slot.is_hidden()) else { return false };
        let Some(db) = slot.db(index) else { return false };
        let hasher = self.engine.keyspace.hasher();
        let sampled = match volatile {
            false => db.table().sample(random::below(u64::MAX)),
            true => None,
        };
        let mut keep = |entry: EntryRef<'_>| {
            let score = self.score(entry);
            if pool.accepts(score) {
                let key = entry.key().to_vec();
                pool.add(EvictionCandidate { score, slot: id, db: index, hash: hasher.hash(&key), key });
            }
        };
        if let Some(entry) = sampled {
            keep(entry);
            return true;
        }
        for _ in 0..if volatile { RANDOM_SAMPLES } else { 0 } {
            if let Some(entry) = db.table().sample(random::below(u64::MAX))
                && entry.expiry_ms().is_some()
            {
                keep(entry);
                return true;
            }
        }
        // Few keys of this database have an expiry. So the table is scanned from a random position until such a key is
        // found.
        let (mut seen, mut has_found) = (0, false);
        let start = random::below(1 << 32);
        let mut cursor = start;
        while !has_found && seen < SCANNED_ENTRIES_MAX {
            cursor = db.table().scan(cursor as u32, hasher, |entry| {
                seen += 1;
                if entry.expiry_ms().is_some() {
                    keep(entry);
                    has_found = true;
                }
            });
            if cursor >= 1 << 32 {
                if start == 0 {
                    break;
                }
                cursor = 0;
                // The scan has reached the end of the table. Now only the entries before `start` are left.
                seen = seen.max(SCANNED_ENTRIES_MAX.saturating_sub(db.len()));
            }
        }
        has_found
    }

    fn score(&self, entry: EntryRef<'_>) -> u64 {
        match self.config.maxmemory_policy {
            MaxmemoryPolicy::VolatileTtl => u64::MAX - entry.expiry_ms().unwrap_or(u64::MAX),
            MaxmemoryPolicy::AllkeysRandom | MaxmemoryPolicy::VolatileRandom => 0,
            _ => u64::from(self.clock.eviction_score(entry.lru())),
        }
    }

    /// Returns true if the log has enough space to record the deletion.
    fn can_log_deletion(&self, victim: &EvictionCandidate) -> bool {
        self.propagator.is_none_or(|propagator| propagator.reserve(del_effect_bytes(&victim.key)).is_ok())
    }

    /// Removes a key and returns the number of freed bytes. Returns `None` if the slot is locked, or if the key no
    /// longer exists or may no longer be evicted.
    fn evict_key(&self, victim: &EvictionCandidate, events: &mut BackgroundEvents<'_>) -> Option<u64> {
        let before = memory::thread_bytes();
        let mut slot = self.engine.keyspace.slot(victim.slot).try_lock()?;
        let (id, index, key) = (victim.slot, victim.db, &victim.key[..]);
        let db = slot.visible_db(index)?;
        let entry = db.entry(db.find(victim.hash, key)?);
        if is_volatile(self.config.maxmemory_policy) && entry.expiry_ms().is_none() {
            return None;
        }
        let background_bytes = expiry::delete_key(self.engine, self.propagator, &mut slot, id, index, key, self.now_ms);
        if slot.db(index).is_some_and(Db::is_empty) {
            // Frees the empty table. Otherwise many small tables would use the memory that eviction frees.
            drop(slot.take_db(index));
        }
        // The freed memory is measured before clients are notified. Otherwise the memory for these messages could cause
        // more evictions.
        let freed = (before - memory::thread_bytes()).max(1);
        events.key_changed(notify::EVICTED, "evicted", index, key);
        Some(freed as u64 + background_bytes as u64)
    }

    fn record_latency(&self, started: Ticks) {
        const NANOS_PER_MS: u64 = 1_000_000;
        let (threshold_ms, took_ns) =
            (self.config.latency_monitor_threshold as u64, clock::ticks().nanos_since(started));
        if threshold_ms > 0 && took_ns >= threshold_ms * NANOS_PER_MS {
            self.engine.statistics.latency.record("eviction-cycle", took_ns / NANOS_PER_MS, self.now_ms / 1000);
        }
    }
}

/// Returns a random database of the slot. The probability is proportional to the number of its evictable keys.
fn random_db(slot: &SlotGuard<'_>, volatile: bool) -> Option<DbIndex> {
    let total: usize = slot.dbs().map(|(_, db)| evictable_count(db, volatile)).sum();
    let mut drawn = if total > 0 { random::below(total as u64) as usize } else { return None };
    for (index, db) in slot.dbs() {
        match drawn.checked_sub(evictable_count(db, volatile)) {
            Some(rest) => drawn = rest,
            None => return Some(index),
        }
    }
    None
}

/// Measures how long the used memory has been above its limit.
#[derive(Default)]
pub struct OverLimitTimer {
    since: parking_lot::Mutex<Option<Ticks>>,
    active: std::sync::atomic::AtomicBool,
}

impl OverLimitTimer {
    fn start(&self) {
        let mut since = self.since.lock();
        since.get_or_insert_with(clock::ticks);
        self.active.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    fn stop(&self, engine: &Engine) {
        if self.active.load(std::sync::atomic::Ordering::Relaxed)
            && let Some(since) = self.since.lock().take()
        {
            self.active.store(false, std::sync::atomic::Ordering::Relaxed);
            engine.statistics.totals.eviction_exceeded_us.add(clock::ticks().nanos_since(since) / 1000);
        }
    }

    /// Returns the microseconds since the used memory went above its limit, or 0 if it is below.
    pub fn elapsed_us(&self) -> u64 {
        self.since.lock().map_or(0, |since| clock::ticks().nanos_since(since) / 1000)
    }
}

/// Evicts keys on the background thread. Needed if the workers had too little time to evict enough keys, or if no
/// commands run.
pub fn run_in_background(engine: &Arc<Engine>, evictor: &mut Evictor) {
    let config = engine.config.load();
    if config.maxmemory == 0 {
        return;
    }
    let sink = engine.effect_sink();
    let lane = engine.background_lane();
    // The global lock is released between two runs, so that other threads can lock it exclusively.
    for _ in 0..BACKGROUND_RUNS {
        let _shared_guard = engine.global_lock.lock_shared(lane);
        if evictor.run(engine, &config, sink.as_deref(), lane, clock::unix_ms()) != EvictionResult::Running {
            return;
        }
    }
}

/// Largest number of eviction runs in one call. Each run has the time limit of one command.
const BACKGROUND_RUNS: u32 = 50;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::testing::TestServer;

    #[test]
    fn eviction_does_not_fail_while_another_thread_counts_the_keys() {
        let mut server = TestServer::new();
        server.run("SET key value");
        let config = Config { maxmemory_policy: MaxmemoryPolicy::AllkeysLru, ..Config::default() };
        let (engine, now_ms) = (&*server.engine, clock::unix_ms());
        let clock = AccessClock::at(now_ms, lfu_config(&config));
        let counting = engine.memory.key_counts.next.lock();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let run = EvictionRun { engine, config: &config, propagator: None, now_ms, clock };
                assert!(Evictor::default().choose_key(&run).is_ok());
            });
            std::thread::sleep(std::time::Duration::from_millis(50));
            drop(counting);
        });
    }
}

//! Eviction: removes keys until the used memory is below `maxmemory`. The directive `maxmemory-policy` selects the
//! keys.
//!
//! Each worker evicts keys before it runs a command, while it holds no slot. The background thread evicts keys if the
//! workers had too little time to evict enough keys. Workers and the background thread skip locked slots.

mod clock_change;
mod draw;
mod headroom;
mod hit_density;
mod sampler;
mod slot_weights;

use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

pub(in crate::engine) use self::headroom::Headroom;
pub(in crate::engine) use self::hit_density::HitDensity;
use self::sampler::Sampler;
pub use self::slot_weights::SharedSlotWeights;
use super::compression::{Compressor, Outcome, can_free_more};
use super::cooling::{self, Cooler, freeable_bytes};
use super::expiry;
use crate::base::clock::{self, Ticks};
use crate::base::memory;
use crate::config::Config;
use crate::config::choices::MaxmemoryPolicy;
use crate::engine::messages::background_events::BackgroundEvents;
use crate::engine::messages::notify;
use crate::engine::propagation::effect::{EffectSink, del_effect_bytes};
use crate::engine::propagation::feeds::Propagator;
use crate::engine::state::Engine;
use crate::store::access_clock::{AccessClock, ClockFormat, LfuConfig};
use crate::store::compression::Totals;
use crate::store::eviction_pool::EvictionCandidate;
use crate::store::indexer::INDEXED_DB;
use crate::store::lazyfree::LAZYFREE_QUEUE;
use crate::store::{DbRef, Keyspace, StoredEntry};

/// A run ends after this many outdated candidates in a row. The pool is smaller, so some come from a new sample.
const OUTDATED_CANDIDATES_MAX: u32 = 128;
/// Number of evictions between two checks of the time limit and of the used memory.
const EVICTIONS_PER_CHECK: u32 = 16;
/// With an `allkeys` policy, the keys of an atomic move may exceed `maxmemory` by an eighth. They can be evicted after the
/// handover. So a cache can take all keys of a full cache with the same limit.
const IMPORT_EXCESS_DIVISOR: u64 = 8;
/// With a `volatile` policy, writes may exceed `maxmemory` by an eighth while the only keys with an expiry are in locked
/// slots. Without this limit, a long script with one such key would let the other keys grow freely.
const LOCKED_EXCESS_DIVISOR: u64 = 8;
/// Above that limit, a run waits this long for the locked slots. Usually only a short command holds them.
const LOCKED_WAIT_NS: u64 = 100_000_000;
/// If the slots are still locked after that wait, runs fail at once for this time.
const LOCKED_OUT_NS: u64 = 1_000_000_000;
const LOCKED_RETRY: Duration = Duration::from_micros(100);
/// While compression finds values that shrink, a new value may count on this part of `maxmemory`.
const COMPRESSIBLE_DIVISOR: u64 = 8;

/// Result of an eviction run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionResult {
    /// The used memory is below the limit.
    UnderLimit,
    /// The used memory is still above the limit, but a later run can evict more keys.
    Running,
    /// The used memory is above the limit, and no key can be evicted.
    Failed,
}

/// Returns the size of the largest new value that fits into `maxmemory`, possibly after evictions. `None` means no limit.
pub fn room_bytes(engine: &Engine, config: &Config) -> Option<u64> {
    let may_evict = config.maxmemory_policy != MaxmemoryPolicy::Noeviction;
    let shrinking_bytes = if can_free_more(engine) { config.maxmemory / COMPRESSIBLE_DIVISOR } else { 0 };
    let staying_bytes = || if may_evict { 0 } else { lasting_bytes(engine).saturating_sub(shrinking_bytes) };
    (config.maxmemory > 0).then(|| config.maxmemory.saturating_sub(staying_bytes()))
}

/// The used memory at one instant.
#[derive(Clone, Copy)]
pub struct UsedMemory {
    pub bytes: u64,
    /// The part of `bytes` in large replies and in the buffers of replicas.
    pub buffer_bytes: u64,
}

impl UsedMemory {
    #[inline]
    pub fn read(engine: &Engine) -> UsedMemory {
        // The buffers may change while the used memory is read. The larger size counts, so that no key is evicted
        // because of these buffers.
        let replicas_bytes = engine.replica_buffer_bytes();
        let reply_bytes = engine.memory.budget.uncounted_reply_bytes();
        let bytes = memory::used_bytes();
        let reply_bytes = reply_bytes.max(engine.memory.budget.uncounted_reply_bytes());
        UsedMemory { bytes, buffer_bytes: reply_bytes + replicas_bytes.max(engine.replica_buffer_bytes()) }
    }
}

/// Returns the memory that counts for `maxmemory`. Memory that will be freed soon, large replies and the buffers of
/// replicas do not count.
pub(in crate::engine) fn counted_bytes(engine: &Engine) -> u64 {
    let uncounted_bytes = LAZYFREE_QUEUE.pending_bytes() + engine.clients.closing_bytes();
    let used = UsedMemory::read(engine);
    used.bytes.saturating_sub(uncounted_bytes + used.buffer_bytes)
}

/// Returns the part of [`counted_bytes`] that tiering cannot free.
pub(in crate::engine) fn lasting_bytes(engine: &Engine) -> u64 {
    counted_bytes(engine).saturating_sub(freeable_bytes(engine))
}

/// Makes the access clocks of the keys store what the eviction policy needs.
pub fn set_access_clocks(keyspace: &Keyspace, config: &Config) {
    let ignores_reads = matches!(config.maxmemory_policy, MaxmemoryPolicy::VolatileLrm | MaxmemoryPolicy::AllkeysLrm);
    keyspace.set_access_clocks(clock_format(config), ignores_reads);
}

/// Returns what the access clocks store with this eviction policy.
pub fn clock_format(config: &Config) -> ClockFormat {
    use MaxmemoryPolicy::*;
    match config.maxmemory_policy {
        VolatileLfu | AllkeysLfu => {
            ClockFormat::Lfu(LfuConfig { log_factor: config.lfu_log_factor, decay_minutes: config.lfu_decay_time })
        }
        policy @ (VolatileLhd | AllkeysLhd) => ClockFormat::Lhd { is_volatile: is_volatile(policy) },
        _ => ClockFormat::Lru,
    }
}

/// Returns true if the policy evicts only keys that have an expiry.
pub(in crate::engine) fn is_volatile(policy: MaxmemoryPolicy) -> bool {
    use MaxmemoryPolicy::*;
    matches!(policy, VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl | VolatileLrm | VolatileLhd)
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

/// Returns how far a run goes below the limit, so that the next commands need no run: 256 bytes for each 16 MB, and
/// at most 2 KB.
fn spare_bytes(maxmemory: u64) -> u64 {
    (maxmemory >> 24).min(8) * 256
}

#[derive(Default)]
pub struct Evictor {
    sampler: Sampler,
    pub(in crate::engine) compressor: Compressor,
    cooler: Cooler,
    /// Free bytes below `maxmemory` at the start of the last run.
    pub(in crate::engine) free_bytes: u64,
    /// The last time that the slots were still locked after a wait.
    locked_out_at: Option<Ticks>,
}

/// Why a candidate was not evicted.
enum NotEvicted {
    /// The key was used or removed since the sample, or its slot is locked.
    Outdated,
    LogIsFull,
}

/// A limit that evictions keep.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    Memory,
    /// `tiering-max-bytes`: the memory and the cold values together. Compressed values count as in the log.
    Data,
}

impl Limit {
    fn bytes(self, config: &Config) -> u64 {
        if self == Limit::Memory { config.maxmemory } else { config.tiering_max_bytes }
    }

    fn used_bytes(self, engine: &Engine) -> u64 {
        let tiers = engine.keyspace.tiers().filter(|_| self == Limit::Data);
        counted_bytes(engine) + tiers.map_or(0, |tiers| tiers.usage().cold_bytes + Totals::get().saved_bytes())
    }
}

/// The parameters of one eviction run.
struct EvictionRun<'a> {
    limit: Limit,
    spares_cold_keys: bool,
    engine: &'a Engine,
    config: &'a Config,
    propagator: Option<Propagator<'a>>,
    now_ms: u64,
    clock: AccessClock,
}

impl Evictor {
    /// Compresses, cools and evicts until the used memory is below the limit or the time limit ends. The caller must hold
    /// the global lock shared, and must not hold a slot.
    pub fn run(
        &mut self,
        engine: &Engine,
        config: &Config,
        sink: Option<&dyn EffectSink>,
        lane: usize,
        now_ms: u64,
    ) -> EvictionResult {
        let result = self.keep_limits(engine, config, sink, lane, now_ms);
        self.compressor.end_run();
        engine.keyspace.set_expands_hot_values(result != EvictionResult::Failed && !config.compression_eager);
        result
    }

    fn keep_limits(
        &mut self,
        engine: &Engine,
        config: &Config,
        sink: Option<&dyn EffectSink>,
        lane: usize,
        now_ms: u64,
    ) -> EvictionResult {
        let (mut used_bytes, time_ns) = (counted_bytes(engine), time_limit_ns(config.maxmemory_eviction_tenacity));
        let compression = self.compressor.run(engine, config, used_bytes, time_ns);
        let cools = config.tiering && compression != Outcome::CanFreeMore;
        let coolable_bytes = if cools { self.cooler.run(engine, config) } else { 0 };
        if config.tiering || compression != Outcome::NotRun {
            used_bytes = counted_bytes(engine);
        }
        // During a pause, the data set must not change, so that a replica can catch up.
        let ignores_limit = config.replica_ignore_maxmemory && engine.is_replica() || engine.pause.current().is_some();
        let mut excess =
            if ignores_limit { 0 } else { used_bytes.saturating_sub(coolable_bytes).saturating_sub(config.maxmemory) };
        self.free_bytes = cooling::limit_bytes(engine, config).saturating_sub(used_bytes);
        let mut limit = Limit::Memory;
        if config.tiering && config.tiering_max_bytes > 0 && excess == 0 && !ignores_limit {
            let data_bytes = Limit::Data.used_bytes(engine);
            (limit, excess) = (Limit::Data, data_bytes.saturating_sub(config.tiering_max_bytes));
            self.free_bytes = self.free_bytes.min(config.tiering_max_bytes.saturating_sub(data_bytes));
        }
        if excess == 0 {
            engine.memory.over_limit_timer.stop(engine);
            return EvictionResult::UnderLimit;
        }
        engine.memory.over_limit_timer.start();
        if compression == Outcome::CanFreeMore && limit == Limit::Memory {
            return EvictionResult::Running;
        }
        let is_forbidden = config.maxmemory_policy == MaxmemoryPolicy::Noeviction || config.import_mode;
        let mut result = if is_forbidden || sink.is_some_and(|sink| !sink.is_running() && sink.has_failed()) {
            EvictionResult::Failed
        } else {
            let spares_cold_keys = limit == Limit::Memory && cooling::has_few_cold_keys(engine, config);
            let propagator = Propagator::for_engine(engine, sink, lane, true);
            self.free_memory(
                &EvictionRun { limit, spares_cold_keys, propagator, ..EvictionRun::new(engine, config, now_ms) },
                excess,
            )
        };
        if result == EvictionResult::Failed {
            let imports = &engine.cluster.imports;
            let can_evict_later = imports.is_any_running() && !is_forbidden && !is_volatile(config.maxmemory_policy);
            if can_evict_later && excess <= config.maxmemory / IMPORT_EXCESS_DIVISOR {
                result = EvictionResult::Running;
            } else if imports.can_free_keys() {
                imports.give_up_for_memory();
                result = EvictionResult::UnderLimit;
            }
        }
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
        let mut events = BackgroundEvents::new(run.engine, run.config);
        let (mut failures, spare_bytes) = (0, spare_bytes(run.config.maxmemory));
        let mut waiting_since = None;
        let required_bytes = excess.saturating_sub(run.config.maxmemory / LOCKED_EXCESS_DIVISOR);
        while freed < excess + spare_bytes {
            let bytes = match self.sampler.choose_key(run).map(|victim| run.evict_key(victim, &mut events)) {
                Ok(Ok(bytes)) => bytes,
                Ok(Err(NotEvicted::Outdated)) if failures < OUTDATED_CANDIDATES_MAX => {
                    failures += 1;
                    continue;
                }
                Ok(Err(reason)) => {
                    result = if let NotEvicted::LogIsFull = reason {
                        EvictionResult::Failed
                    } else {
                        EvictionResult::Running
                    };
                    break;
                }
                Err(EvictionResult::Running) if run.is_volatile() && freed < required_bytes => {
                    if self.wait_for_locked_slots(*waiting_since.get_or_insert_with(clock::ticks)) {
                        continue;
                    }
                    result = EvictionResult::Failed;
                    break;
                }
                // The samples had no key that may be evicted. Far above the limit, writes must then be refused.
                Err(_) if run.spares_cold_keys && freed < required_bytes => {
                    result = EvictionResult::Failed;
                    break;
                }
                Err(no_key_result) => {
                    result = no_key_result;
                    break;
                }
            };
            (failures, waiting_since) = (0, None);
            self.sampler.victim_bytes = bytes;
            freed += bytes;
            evicted += 1;
            if evicted.is_multiple_of(EVICTIONS_PER_CHECK) {
                if run.limit.used_bytes(run.engine) + spare_bytes <= run.limit.bytes(run.config) {
                    break;
                }
                if clock::ticks().nanos_since(started) > limit_ns {
                    result = EvictionResult::Running;
                    break;
                }
            }
        }
        run.engine.statistics.totals.evicted_keys.add(u64::from(evicted));
        if let ClockFormat::Lhd { is_volatile } = run.clock.format {
            run.engine.memory.hit_density.report(run.engine, &mut self.sampler.lhd_samples, evicted, is_volatile);
        }
        run.record_latency(started);
        if freed >= excess { EvictionResult::UnderLimit } else { result }
    }

    /// Sleeps briefly. Returns false instead if a wait that began at `started` must end.
    #[cold]
    fn wait_for_locked_slots(&mut self, started: Ticks) -> bool {
        let now = clock::ticks();
        if self.locked_out_at.is_some_and(|at| now.nanos_since(at) < LOCKED_OUT_NS) {
            return false;
        }
        if now.nanos_since(started) > LOCKED_WAIT_NS {
            self.locked_out_at = Some(now);
            return false;
        }
        std::thread::sleep(LOCKED_RETRY);
        true
    }
}

impl<'a> EvictionRun<'a> {
    /// Returns a run for `maxmemory` that propagates nothing.
    fn new(engine: &'a Engine, config: &'a Config, now_ms: u64) -> EvictionRun<'a> {
        let clock = engine.keyspace.access_clock(now_ms);
        EvictionRun { limit: Limit::Memory, spares_cold_keys: false, engine, config, propagator: None, now_ms, clock }
    }

    fn is_volatile(&self) -> bool {
        is_volatile(self.config.maxmemory_policy)
    }

    fn is_random(&self) -> bool {
        matches!(self.config.maxmemory_policy, MaxmemoryPolicy::AllkeysRandom | MaxmemoryPolicy::VolatileRandom)
    }

    /// Returns `None` if the policy does not evict this key.
    #[inline]
    fn score(&self, entry: StoredEntry<'_>) -> Option<u64> {
        match self.config.maxmemory_policy {
            // The eviction of an indexed key also frees memory of the index.
            _ if self.spares_cold_keys
                && entry.is_cold()
                && !self.engine.keyspace.may_index(INDEXED_DB, entry.key()) =>
            {
                None
            }
            MaxmemoryPolicy::VolatileTtl => Some(u64::MAX - entry.expiry_ms()?),
            _ if self.is_volatile() && entry.expiry_ms().is_none() => None,
            _ if self.is_random() => Some(0),
            _ => Some(match self.clock.format {
                ClockFormat::Lru => u64::from(self.clock.idle_seconds(entry.lru())),
                ClockFormat::Lfu(_) => u64::from(u8::MAX - self.clock.lfu_counter(entry.lru())),
                ClockFormat::Lhd { .. } => {
                    self.engine.memory.hit_density.score(self.clock.lhd.history(entry.lru()), entry.memory_bytes())
                }
            }),
        }
    }

    /// Removes a key and returns the number of freed bytes.
    fn evict_key(&self, victim: EvictionCandidate, events: &mut BackgroundEvents<'_>) -> Result<u64, NotEvicted> {
        let (id, index) = (victim.slot, victim.db);
        let mut slot = self.engine.keyspace.slot(id).try_lock().ok_or(NotEvicted::Outdated)?;
        let entry = slot.visible_db(index).and_then(|db| db.entry_of_word(victim.word));
        let entry = entry.filter(|entry| self.score(*entry) >= Some(victim.score)).ok_or(NotEvicted::Outdated)?;
        let key = &SmallVec::<[u8; 128]>::from_slice(entry.key())[..];
        if self.propagator.is_some_and(|propagator| propagator.reserve_removal(del_effect_bytes(key)).is_err()) {
            return Err(NotEvicted::LogIsFull);
        }
        let saved_bytes = || entry.plain_memory_bytes().saturating_sub(entry.memory_bytes()) as u64;
        let stored_bytes = match self.limit {
            Limit::Memory => 0,
            Limit::Data => entry.position().map_or_else(saved_bytes, |position| position.bytes()),
        };
        let before = memory::thread_bytes();
        let background_bytes = expiry::delete_key(self.engine, self.propagator, &mut slot, id, index, key, self.now_ms);
        if slot.db(index).is_some_and(DbRef::is_empty) {
            // Frees the empty table. Otherwise many small tables would use the memory that eviction frees.
            drop(slot.take_db(index));
        }
        // The freed memory is measured before clients are notified. Otherwise the memory for these messages could cause
        // more evictions.
        let freed = (before - memory::thread_bytes()).max(1);
        events.key_changed(notify::EVICTED, "evicted", index, key);
        Ok(freed as u64 + background_bytes as u64 + stored_bytes)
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

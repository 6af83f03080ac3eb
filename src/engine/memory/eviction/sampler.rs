//! Chooses the keys to evict. As in Redis, it samples `maxmemory-samples` keys for each victim.
//!
//! It samples for several victims at once, and prefetches each step for all draws. So the cache misses overlap. It never
//! waits for a slot, because a command on the same thread may hold this slot.

use smallvec::SmallVec;

use super::draw::Draw;
use super::hit_density::Samples;
use super::{EvictionResult, EvictionRun};
use crate::base::key_slot::SlotId;
use crate::base::random;
use crate::config::choices::MaxmemoryPolicy;
use crate::store::access_clock::ClockFormat;
use crate::store::entry_table::CURSOR_END;
use crate::store::eviction_pool::{EvictionCandidate, EvictionPool};
use crate::store::slot::NO_EXPIRY_MS;
use crate::store::{DbIndex, DbMut, PrefetchRange, SlotGuard, StoredEntry};

const SLOTS_PER_BATCH: usize = 16;
/// After a large victim, LHD takes up to this many times `maxmemory-samples`.
const SAMPLES_FACTOR_MAX: u64 = 8;
/// The mean size is a moving average over about this many samples.
const MEAN_SAMPLES: u64 = 256;
const DRAWS_PER_SLOT_MAX: usize = 4;
/// After this many batches without a key, the search gives up.
const EMPTY_BATCHES_MAX: u32 = 8;
/// Unused samples count for this long. Then the next victim needs new samples, which can find newer keys.
const SAMPLE_AGE_MS_MAX: u64 = 10;

#[derive(Default)]
pub(super) struct Sampler {
    pool: EvictionPool,
    policy: Option<MaxmemoryPolicy>,
    /// Number of sampled keys that no victim has used yet.
    unused_samples: u32,
    sampled_ms: u64,
    pub lhd_samples: Box<Samples>,
    /// For LHD: the mean size of recent samples times [`MEAN_SAMPLES`], and the size of the last victim.
    recent_bytes: u64,
    pub victim_bytes: u64,
}

impl Sampler {
    /// Returns a key to evict. If there is none, the error is `Failed`. It is `Running` if the search was incomplete, for
    /// example because it skipped locked slots.
    pub fn choose_key(&mut self, run: &EvictionRun<'_>) -> Result<EvictionCandidate, EvictionResult> {
        let policy = run.config.maxmemory_policy;
        if self.policy.replace(policy) != Some(policy) {
            self.pool.clear();
        }
        if self.pool.is_empty() || run.now_ms.abs_diff(self.sampled_ms) > SAMPLE_AGE_MS_MAX {
            self.unused_samples = 0;
        }
        let wanted = if run.is_random() { 1 } else { run.config.maxmemory_samples * self.samples_factor(run) };
        if self.unused_samples < wanted {
            self.sample(run, wanted);
        }
        self.unused_samples = self.unused_samples.saturating_sub(wanted);
        self.pool.pop_best().ok_or_else(|| {
            if run.engine.memory.slot_weights.is_empty(&run.engine.keyspace, run.is_volatile()) {
                EvictionResult::Failed
            } else {
                EvictionResult::Running
            }
        })
    }

    /// LHD takes samples for each freed byte, not for each victim. If large keys are rare, a small sample has none of
    /// them, and many small keys would be evicted instead.
    fn samples_factor(&self, run: &EvictionRun<'_>) -> u32 {
        let ClockFormat::Lhd { .. } = run.clock.format else { return 1 };
        (self.victim_bytes * MEAN_SAMPLES / self.recent_bytes.max(1)).clamp(1, SAMPLES_FACTOR_MAX) as u32
    }

    fn sample(&mut self, run: &EvictionRun<'_>, wanted: u32) {
        run.engine.memory.slot_weights.update(&run.engine.keyspace);
        let mut empty_batches = 0;
        while self.unused_samples < wanted && empty_batches < EMPTY_BATCHES_MAX {
            let before = self.unused_samples;
            self.sample_batch(run);
            empty_batches += u32::from(self.unused_samples == before);
        }
        self.pool.sort();
        self.sampled_ms = run.now_ms;
    }

    fn sample_batch(&mut self, run: &EvictionRun<'_>) {
        let (keyspace, is_volatile) = (&run.engine.keyspace, run.is_volatile());
        let Some(slots) = run.engine.memory.slot_weights.random_slots::<SLOTS_PER_BATCH>(is_volatile) else { return };
        slots.iter().for_each(|id| keyspace.slot(*id).prefetch());
        // A lock instruction waits for earlier prefetches. So lock all chosen slots first, and prefetch afterwards.
        let mut locked = SmallVec::<[(SlotId, SlotGuard<'_>); SLOTS_PER_BATCH]>::new();
        let places = slots.map(|id| {
            locked.iter().position(|(other, _)| *other == id).or_else(|| {
                locked.push((id, keyspace.slot(id).try_lock_while(|| false)?));
                Some(locked.len() - 1)
            })
        });
        let locked = &mut locked[..];
        locked.iter().for_each(|(_, slot)| slot.extra_range().prefetch());
        locked.iter().flat_map(|(_, slot)| slot.other_db_ranges()).for_each(PrefetchRange::prefetch);
        // If a slot has many tables, computing its weight is slow. Several draws share this cost.
        let table_count: usize = locked.iter().map(|(_, slot)| slot.tables().count()).sum();
        let draws_per_slot = (table_count / locked.len().max(1) / 3).clamp(1, DRAWS_PER_SLOT_MAX);
        let mut draws = SmallVec::<[(usize, Draw<'_>); SLOTS_PER_BATCH * DRAWS_PER_SLOT_MAX]>::new();
        for at in places.into_iter().flatten() {
            for draw in Draw::random(&locked[at].1, is_volatile, draws_per_slot) {
                draw.prefetch_bucket();
                draws.push((at, draw));
            }
        }
        draws.iter().for_each(|(_, draw)| draw.prefetch_entries());
        let mut sparse_tables = Vec::new();
        for (at, draw) in draws {
            let mut add = |(db, word, entry)| {
                let score = self.score_sample(run, entry);
                self.add(score.map(|score| EvictionCandidate { score, slot: locked[at].0, db, word }));
            };
            match draw {
                Draw::Bucket(index, db, bucket) => db.visit_bucket(bucket, |word, entry| add((index, word, entry))),
                Draw::Listed(keys, ranks) => keys.get(ranks).for_each(add),
                Draw::ExpiringRange(index) => sparse_tables.push((at, index)),
            }
        }
        for (at, index) in sparse_tables {
            let (id, slot) = &mut locked[at];
            self.sample_range(run, *id, index, slot.db_mut(index));
        }
    }

    /// Samples a random range of the table that has expiry times.
    #[cold]
    fn sample_range(&mut self, run: &EvictionRun<'_>, id: SlotId, index: DbIndex, mut db: DbMut<'_, '_>) {
        let (hasher, mut found) = (run.engine.keyspace.hasher(), Vec::new());
        [random::below(CURSOR_END), 0].into_iter().find_map(|cursor| {
            db.scan_expiring(cursor, NO_EXPIRY_MS, hasher, |entry| {
                found.extend(self.score_sample(run, entry).map(|score| (score, entry.key().to_vec())));
                entry.next_expiry_ms()
            })
        });
        for (score, key) in found {
            let word = db.find(hasher.hash(&key), &key).map(|at| db.view().word_of(at));
            self.add(word.map(|word| EvictionCandidate { score, slot: id, db: index, word }));
        }
    }

    #[inline]
    fn score_sample(&mut self, run: &EvictionRun<'_>, entry: StoredEntry<'_>) -> Option<u64> {
        let score = run.score(entry)?;
        if let ClockFormat::Lhd { .. } = run.clock.format {
            self.lhd_samples.add_key(run.clock.lhd.history(entry.lru()));
            self.recent_bytes = self.recent_bytes - self.recent_bytes / MEAN_SAMPLES + entry.memory_bytes() as u64;
        }
        Some(score)
    }

    #[inline]
    fn add(&mut self, candidate: Option<EvictionCandidate>) {
        if let Some(candidate) = candidate {
            self.pool.add(candidate);
            self.unused_samples += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock;
    use crate::config::Config;
    use crate::engine::Engine;
    use crate::engine::memory::eviction::{Evictor, LOCKED_WAIT_NS};
    use crate::engine::messages::background_events::BackgroundEvents;
    use crate::execution::testing::TestServer;

    /// Evicts up to `count` keys, and returns their number.
    fn evict(engine: &Engine, policy: MaxmemoryPolicy, count: usize) -> usize {
        let (config, now_ms) = (Config { maxmemory_policy: policy, ..Config::default() }, clock::unix_ms());
        let run = EvictionRun::new(engine, &config, now_ms);
        let (mut sampler, mut events) = (Sampler::default(), BackgroundEvents::new(engine, &config));
        random::seed_this_thread(1);
        let chosen = (0..20 * count).map(|_| sampler.choose_key(&run));
        let victims = chosen.take_while(|victim| *victim != Err(EvictionResult::Failed)).flatten();
        victims.filter(|victim| run.evict_key(*victim, &mut events).is_ok()).take(count).count()
    }

    #[test]
    fn a_locked_key_with_an_expiry_allows_no_writes_far_above_the_limit() {
        let mut server = TestServer::new();
        server.run("SET key value EX 1000");
        let engine = &*server.engine;
        let _slot = engine.keyspace.lock(SlotId::of_key(b"key"));
        let result_of = |maxmemory_policy, excess| {
            let (config, now_ms) =
                (Config { maxmemory_policy, maxmemory: 8000, ..Config::default() }, clock::unix_ms());
            let evict = || Evictor::default().free_memory(&EvictionRun::new(engine, &config, now_ms), excess);
            std::thread::scope(|scope| scope.spawn(evict).join().unwrap())
        };
        assert_eq!(result_of(MaxmemoryPolicy::VolatileLru, 1000), EvictionResult::Running);
        assert_eq!(result_of(MaxmemoryPolicy::VolatileLru, 1001), EvictionResult::Failed);
        assert_eq!(result_of(MaxmemoryPolicy::AllkeysLru, 1001), EvictionResult::Running);
    }

    #[test]
    fn far_above_the_limit_a_run_fails_if_it_can_evict_only_a_small_key() {
        let mut server = TestServer::new();
        server.run("SET large value EX 1000");
        server.run("SET small value EX 1000");
        let engine = &*server.engine;
        let _slot = engine.keyspace.lock(SlotId::of_key(b"large"));
        let config = Config { maxmemory_policy: MaxmemoryPolicy::VolatileLru, maxmemory: 80_000, ..Config::default() };
        let evict = || {
            let now_ms = clock::unix_ms();
            let run = EvictionRun::new(engine, &config, now_ms);
            Evictor::default().free_memory(&run, 40_000)
        };
        assert_eq!(std::thread::scope(|scope| scope.spawn(evict).join().unwrap()), EvictionResult::Failed);
        assert_eq!(engine.statistics.totals.evicted_keys.get(), 1);
    }

    #[test]
    fn far_above_the_limit_a_run_waits_for_a_slot_that_a_short_command_holds() {
        let config = Config { maxmemory_policy: MaxmemoryPolicy::VolatileLru, maxmemory: 8, ..Config::default() };
        let evicts_after_short_lock = || {
            let mut server = TestServer::new();
            server.run("SET key value EX 1000");
            let (engine, now_ms) = (&*server.engine, clock::unix_ms());
            let slot = engine.keyspace.lock(SlotId::of_key(b"key"));
            let start = std::sync::Barrier::new(2);
            std::thread::scope(|scope| {
                let eviction = scope.spawn(|| {
                    let run = EvictionRun::new(engine, &config, now_ms);
                    start.wait();
                    let started = clock::ticks();
                    let result = Evictor::default().free_memory(&run, 2);
                    assert!(result != EvictionResult::Failed || clock::ticks().nanos_since(started) > LOCKED_WAIT_NS);
                    result == EvictionResult::UnderLimit
                });
                start.wait();
                std::thread::sleep(std::time::Duration::from_millis(10));
                drop(slot);
                eviction.join().unwrap()
            })
        };
        // On a busy machine, the eviction can give up before this thread unlocks the slot. So try several times.
        assert!((0..20).any(|_| evicts_after_short_lock()));
    }

    #[test]
    fn a_new_key_in_a_locked_slot_counts_only_if_the_policy_can_evict_it() {
        for (request, has_expiry) in [("SET key value", false), ("SET key value EX 1000", true)] {
            let mut server = TestServer::new();
            server.run(request);
            let engine = &*server.engine;
            let slot = engine.keyspace.lock(SlotId::of_key(b"key"));
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let weights = &engine.memory.slot_weights;
                    weights.update(&engine.keyspace);
                    assert!(!weights.is_empty(&engine.keyspace, false));
                    assert_eq!(weights.is_empty(&engine.keyspace, true), !has_expiry);
                });
            });
            drop(slot);
            assert_eq!(evict(engine, MaxmemoryPolicy::AllkeysLru, 1), 1);
        }
    }

    #[test]
    fn keys_are_found_directly_after_their_write() {
        for prefix in ["new", "{tag}"] {
            let mut server = TestServer::new();
            (0..401).for_each(|number| drop(server.run(&format!("SET old{number} v EX 2000"))));
            assert_eq!(evict(&server.engine, MaxmemoryPolicy::VolatileTtl, 1), 1);
            (0..800).for_each(|number| drop(server.run(&format!("SET {prefix}{number} v EX 1000"))));
            assert_eq!(evict(&server.engine, MaxmemoryPolicy::VolatileTtl, 300), 300);
            let left = (0..401).filter(|number| server.run(&format!("EXISTS old{number}")) == ":1\r\n").count();
            assert!(left > 390, "{prefix}: {left}");
        }
    }

    #[test]
    fn few_keys_with_an_expiry_are_found_among_many() {
        for prefix in ["", "{tag}"] {
            let mut server = TestServer::new();
            for number in 0..10_000 {
                server.run(&format!("SET {prefix}{number} v{}", if number < 10 { " EX 1000" } else { "" }));
            }
            assert_eq!(evict(&server.engine, MaxmemoryPolicy::VolatileLru, 11), 10);
            assert_eq!(server.run("DBSIZE"), ":9990\r\n");
        }
    }

    #[test]
    fn the_victims_are_among_the_best_if_databases_have_the_same_keys() {
        let mut server = TestServer::new();
        let keys = || (0..16).flat_map(|db| (0..125).map(move |number| (db, number)));
        for (db, number) in keys() {
            for line in [format!("SELECT {db}"), format!("SET a{number} v EX 1000"), format!("SET b{number} v EX 2000")]
            {
                server.run(&line);
            }
        }
        assert_eq!(evict(&server.engine, MaxmemoryPolicy::VolatileTtl, 1000), 1000);
        let lost = keys().filter(|(db, number)| {
            server.run(&format!("SELECT {db}"));
            server.run(&format!("EXISTS b{number}")) == ":0\r\n"
        });
        let lost = lost.count();
        assert!(lost < 50, "{lost}");
    }

    #[test]
    fn the_victims_are_among_the_best_whatever_their_slots_are() {
        for (early, late) in [("a", "b"), ("{tag}", "b"), ("a", "{tag}")] {
            let mut server = TestServer::new();
            for number in 0..2000 {
                server.run(&format!("SET {early}{number} v EX 1000"));
                server.run(&format!("SET {late}{number} v EX 2000"));
            }
            assert_eq!(evict(&server.engine, MaxmemoryPolicy::VolatileTtl, 1000), 1000);
            let lost = (0..2000).filter(|number| server.run(&format!("EXISTS {late}{number}")) == ":0\r\n").count();
            assert!(lost < 50, "{early} {late}: {lost}");
        }
    }
}

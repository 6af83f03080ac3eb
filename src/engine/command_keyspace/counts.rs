//! Numbers about whole databases, and the choice of a random slot. Usually they need few slots or none.

use super::CommandKeyspace;
use crate::base::key_slot::SlotId;
use crate::base::random;
use crate::store::key_counts::DbCounts;
use crate::store::{DbIndex, DbRef};

/// Number of keys that are sampled for the average lifetime in a database.
const TTL_SAMPLES: u64 = 64;
/// Limits of the search for these samples: in total, and for each database in a slot.
const TTL_SLOTS_MAX: usize = 128;
const TTL_BUCKETS_MAX: u32 = 8;
/// A random slot is chosen among at least this many slots that have keys of the database.
const CANDIDATE_SLOTS_MIN: u64 = 32;

impl CommandKeyspace<'_> {
    /// Returns the number of keys in the database. Includes expired keys that are not yet removed.
    pub fn key_count(&mut self) -> u64 {
        let mut totals = [DbCounts::default()];
        self.read_counts(self.db, &mut totals);
        totals[0].visible_keys
    }

    /// Returns the numbers of each database.
    pub fn db_counts(&mut self) -> Vec<DbCounts> {
        let mut totals = vec![DbCounts::default(); usize::from(self.shared_keyspace.database_count())];
        self.read_counts(0, &mut totals);
        totals
    }

    /// Adds the numbers of the databases from `first` on to `totals`.
    fn read_counts(&mut self, first: DbIndex, totals: &mut [DbCounts]) {
        let keyspace = self.shared_keyspace;
        if self.slots.has_all_locked() {
            return keyspace.counts.read_exclusive(first, totals);
        }
        if keyspace.counts.read(first, totals) {
            return;
        }
        // A long command adds or removes keys. A visit of each slot waits for it, and delays no other command.
        for id in keyspace.occupied.iter() {
            self.slots.with_slot(id, |slot| {
                for (index, db) in slot.dbs().skip_while(|(index, _)| *index < first) {
                    let Some(total) = totals.get_mut(usize::from(index - first)) else { break };
                    total.add(DbCounts::of(db, slot.is_hidden()));
                }
            });
        }
    }

    /// Estimates the average lifetime of the expiring keys in each database, in milliseconds. It is 0 if no such key is
    /// found. `counts` is the result of [`CommandKeyspace::db_counts`].
    pub fn average_ttls_ms(&mut self, counts: &[DbCounts]) -> Vec<u64> {
        let (with_expiries, now_ms) = (&self.shared_keyspace.with_expiries, self.wall_ms);
        let mut sums_and_samples = vec![(0u128, 0u64); counts.len()];
        let mut missing: u64 = counts.iter().map(|counts| counts.expiring_keys.min(TTL_SAMPLES)).sum();
        let (mut slots, mut visits) = (with_expiries.iter_from_random(), 0);
        while let Some(id) = slots.next().filter(|_| missing > 0 && visits < TTL_SLOTS_MAX) {
            self.slots.with_slot(id, |slot| {
                let mut dbs = slot.dbs().filter(|(_, db)| db.expiring_count() > 0).peekable();
                if dbs.peek().is_none() {
                    return with_expiries.remove(id);
                }
                visits += 1;
                for (index, db) in dbs {
                    let (sum_ms, samples) = &mut sums_and_samples[usize::from(index)];
                    for bucket in 0..if *samples < TTL_SAMPLES { TTL_BUCKETS_MAX } else { 0 } {
                        db.visit_bucket(bucket, |_, entry| {
                            if let Some(expiry_ms) = entry.expiry_ms().filter(|_| *samples < TTL_SAMPLES) {
                                *sum_ms += u128::from(expiry_ms.saturating_sub(now_ms));
                                *samples += 1;
                                missing = missing.saturating_sub(1);
                            }
                        });
                    }
                }
            });
        }
        sums_and_samples.into_iter().map(|(sum_ms, samples)| (sum_ms / u128::from(samples.max(1))) as u64).collect()
    }

    /// Returns a random slot. The probability is about proportional to the number of its keys.
    ///
    /// It chooses among consecutive slots from a random one on. It continues until these have about their share of all
    /// keys, so that a large slot gets neither too few nor too many draws.
    pub(super) fn random_slot(&mut self) -> Option<SlotId> {
        let (index, occupied) = (self.db, &self.shared_keyspace.occupied);
        let (total, slot_count) = (Some(self.key_count()).filter(|total| *total > 0)?, occupied.count());
        let (mut keys, mut candidates, mut chosen) = (0, 0, None);
        for (visits, id) in (1..).zip(occupied.iter_from_random()) {
            let count = self.slots.with_slot(id, |slot| {
                occupied.remove_if_empty(id, slot);
                slot.visible_db(index).map_or(0, DbRef::len) as u64
            });
            (keys, candidates) = (keys + count, candidates + u64::from(count > 0));
            if count > 0 && random::below(keys) < count {
                chosen = Some(id);
            }
            let has_share = (keys * slot_count).abs_diff(total * visits) <= total * visits / 8;
            if keys >= total || candidates >= CANDIDATE_SLOTS_MIN && has_share {
                break;
            }
        }
        chosen
    }
}

//! Reads the statistics of databases, and chooses random slots. These functions usually lock few slots or none.

use std::sync::atomic::Ordering;

use super::CommandKeyspace;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random;
use crate::store::key_counts::DbCounts;
use crate::store::{DbRef, ListedKeys};

/// Number of keys that are sampled for the average lifetime in a database.
const TTL_SAMPLES: u64 = 32;
/// After this many slots, the search for samples continues only for databases that it has not met yet.
const TTL_SLOTS: usize = 128;
/// Number of buckets that are sampled in each table.
const TTL_BUCKETS_MAX: u32 = 8;

#[derive(Clone, Copy, Default)]
struct TtlSample {
    sum_ms: u128,
    count: u64,
}

impl TtlSample {
    fn add_keys_of(&mut self, db: DbRef<'_>, now_ms: u64) {
        for bucket in 0..TTL_BUCKETS_MAX {
            if self.count >= TTL_SAMPLES {
                return;
            }
            db.visit_bucket(bucket, |_, entry| {
                if let Some(expiry_ms) = entry.expiry_ms() {
                    self.sum_ms += u128::from(expiry_ms.saturating_sub(now_ms));
                    self.count += 1;
                }
            });
        }
    }
}

impl CommandKeyspace<'_> {
    /// Returns the number of keys in the database. Includes expired keys that are not yet removed.
    pub fn key_count(&mut self) -> u64 {
        let mut totals = [DbCounts::default()];
        self.slots.read_counts(self.db, &mut totals);
        totals[0].visible_keys
    }

    /// Returns the counts of each database.
    pub fn db_counts(&mut self) -> Vec<DbCounts> {
        let mut totals = vec![DbCounts::default(); usize::from(self.shared_keyspace.database_count())];
        self.slots.read_counts(0, &mut totals);
        totals
    }

    /// Estimates the average lifetime of the expiring keys in each database, in milliseconds. It is 0 if no such key is
    /// found. `counts` is the result of [`CommandKeyspace::db_counts`].
    pub fn average_ttls_ms(&mut self, counts: &[DbCounts]) -> Vec<u64> {
        let (with_expiries, now_ms) = (&self.shared_keyspace.with_expiries, self.wall_ms);
        let mut samples = vec![None::<TtlSample>; counts.len()];
        let mut unfinished: Vec<usize> = (0..counts.len()).filter(|index| counts[*index].expiring_keys > 0).collect();
        for (visits, id) in with_expiries.iter_from_random().enumerate() {
            let is_enough = |sample: TtlSample| sample.count >= TTL_SAMPLES || visits >= TTL_SLOTS;
            while unfinished.pop_if(|index| samples[*index].is_some_and(is_enough)).is_some() {}
            if unfinished.is_empty() {
                break;
            }
            self.slots.with_slot(id, |slot| {
                let mut dbs = slot.dbs().filter(|(_, db)| db.expiring_count() > 0).peekable();
                if dbs.peek().is_none() {
                    with_expiries.remove(id);
                }
                dbs.for_each(|(index, db)| samples[usize::from(index)].get_or_insert_default().add_keys_of(db, now_ms));
            });
        }
        let average_ms = |sample: TtlSample| (sample.sum_ms / u128::from(sample.count.max(1))) as u64;
        samples.into_iter().map(|sample| sample.map_or(0, average_ms)).collect()
    }

    /// Returns a random slot. The probability is proportional to the number of its keys.
    pub(super) fn random_slot(&mut self) -> Option<SlotId> {
        let keyspace = self.shared_keyspace;
        let total = Some(self.key_count()).filter(|total| *total > 0)?;
        let (bound, tries_max) = (keyspace.slot_keys_bound.load(Ordering::Relaxed).max(1), keyspace.occupied.count());
        // Use rejection sampling if it is probably much faster than visiting all slots.
        let expected_tries = bound * SLOT_COUNT as u64 / total;
        let tries = 0..if expected_tries < tries_max / 4 { tries_max } else { 0 };
        let mut drawn = tries.filter_map(|_| SlotId::new(random::below(SLOT_COUNT as u64) as u16));
        drawn.find(|id| random::below(bound) < self.slot_len(*id) as u64).or_else(|| self.random_of_all_slots())
    }

    /// Like [`CommandKeyspace::random_slot`]. Visits each occupied slot, and renews the bound.
    fn random_of_all_slots(&mut self) -> Option<SlotId> {
        let (index, keyspace) = (self.db, self.shared_keyspace);
        let (mut total, mut largest, mut chosen) = (0, 0, None);
        for id in keyspace.occupied.iter() {
            let count = self.slots.with_slot(id, |slot| {
                keyspace.occupied.remove_if_empty(id, slot);
                largest = slot.tables().map(|(_, db)| db.len()).fold(largest, usize::max);
                slot.visible_db(index).map_or(0, DbRef::len) as u64
            });
            total += count;
            if count > 0 && random::below(total) < count {
                chosen = Some(id);
            }
        }
        if !self.slots.skipped_busy_slot {
            keyspace.slot_keys_bound.store(largest.max(ListedKeys::DB_KEYS_MAX) as u64, Ordering::Relaxed);
        }
        chosen
    }
}

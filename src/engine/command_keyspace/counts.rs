//! Reads the statistics of databases, and chooses random slots. These functions usually lock few slots or none.

use std::sync::atomic::Ordering;

use super::CommandKeyspace;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random;
use crate::store::key_counts::DbCounts;
use crate::store::{DbIndex, DbRef, ListedKeys};

/// Number of keys that are sampled for the average lifetime in a database.
const TTL_SAMPLES: u64 = 32;
/// Maximum number of slots from which keys are sampled.
const TTL_SLOTS_MAX: usize = 128;
/// Number of buckets that are sampled in each table.
const TTL_BUCKETS_MAX: u32 = 8;
/// Drawing this many random numbers takes about as long as visiting a slot.
const DRAWS_PER_VISIT: u64 = 8;

#[derive(Default)]
struct TtlSample {
    sum_ms: u128,
    count: u64,
    slots: usize,
}

impl TtlSample {
    fn add_keys_of(&mut self, db: DbRef<'_>, now_ms: u64) {
        self.slots += 1;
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

    /// Estimates the average lifetime of the expiring keys of a database, in milliseconds. It is 0 if no such key is found.
    pub fn average_ttl_ms(&mut self, index: DbIndex) -> u64 {
        let (db_slots, now_ms, mut sample) = (self.shared_keyspace.slots_of(index), self.wall_ms, TtlSample::default());
        for id in db_slots.with_expiries.iter_from_random() {
            self.slots.with_slot(id, |slot| match slot.db(index).filter(|db| db.expiring_count() > 0) {
                Some(db) => sample.add_keys_of(db, now_ms),
                None => db_slots.prune(id, slot),
            });
            if sample.count >= TTL_SAMPLES || sample.slots >= TTL_SLOTS_MAX {
                break;
            }
        }
        (sample.sum_ms / u128::from(sample.count.max(1))) as u64
    }

    /// Returns a random slot. The probability is proportional to the number of its keys.
    pub(super) fn random_slot(&mut self) -> Option<SlotId> {
        let db_slots = self.shared_keyspace.slots_of(self.db);
        let total = Some(self.key_count()).filter(|total| *total > 0)?;
        let (bound, slot_count) = (db_slots.keys_bound.load(Ordering::Relaxed).max(1), db_slots.with_keys.count());
        // Use rejection sampling if it is probably much faster than visiting all slots.
        let (expected_draws, expected_visits) = (bound * SLOT_COUNT as u64 / total, bound * slot_count / total);
        let is_faster = expected_visits + expected_draws / DRAWS_PER_VISIT < slot_count / 4;
        (0..if is_faster { DRAWS_PER_VISIT * slot_count } else { 0 })
            .filter_map(|_| SlotId::new(random::below(SLOT_COUNT as u64) as u16))
            .filter(|id| db_slots.with_keys.contains(*id))
            .take(slot_count as usize)
            .find(|id| random::below(bound) < self.slot_len(*id) as u64)
            .or_else(|| self.random_of_all_slots())
    }

    /// Like [`CommandKeyspace::random_slot`]. Visits each slot of the database, and renews the bound.
    fn random_of_all_slots(&mut self) -> Option<SlotId> {
        let (index, db_slots) = (self.db, self.shared_keyspace.slots_of(self.db));
        let (mut total, mut largest, mut chosen) = (0, 0, None);
        for id in db_slots.with_keys.iter() {
            let count = self.slots.with_slot(id, |slot| {
                match db_slots.dbs_in(slot).map(DbRef::len).max() {
                    None | Some(0) => db_slots.prune(id, slot),
                    Some(len) => largest = largest.max(len),
                }
                slot.visible_db(index).map_or(0, DbRef::len) as u64
            });
            total += count;
            if count > 0 && random::below(total) < count {
                chosen = Some(id);
            }
        }
        if self.slots.rerun.is_none() {
            db_slots.keys_bound.store(largest.max(ListedKeys::DB_KEYS_MAX) as u64, Ordering::Relaxed);
        }
        chosen
    }
}

//! Records the uses of keys in their access clocks, from which eviction chooses its victims.
//!
//! - With LRU, LFU and LHD, a command uses each key that it looks up, whatever it does afterwards. Commands such as TTL choose
//!   a lookup that records nothing.
//! - With LRM, a command uses each key that it changes.
//!
//! An access clock is not part of the data set, so slot observers (such as a snapshot) are not notified.

use smallvec::SmallVec;

use super::{CommandKeyspace, KeyLocation};
use crate::base::random;
use crate::engine::Engine;
use crate::metrics::key_uses::KeyUseCounts;
use crate::store::StoredEntry;
use crate::store::access_clock::{AccessClock, ClockFormat};
use crate::store::entry_table::EntryPosition;

/// Number of keys that [`CountedKeys`] remembers. The limit keeps a command with many keys fast.
const COUNTED_KEYS_MAX: usize = 16;

/// The first keys and the latest key that the running command has looked up. A handler may look up a key several times,
/// but LFU and LHD count one use.
#[derive(Default)]
pub(super) struct CountedKeys(SmallVec<[u64; COUNTED_KEYS_MAX]>);

impl CountedKeys {
    /// Returns true if the key is new.
    #[inline(never)]
    fn insert(&mut self, key_id: u64) -> bool {
        let is_new = !self.0.contains(&key_id);
        if is_new {
            self.0.truncate(COUNTED_KEYS_MAX - 1);
            self.0.push(key_id);
        }
        is_new
    }
}

/// Returns the new access clock of a key that a command uses now.
#[inline(always)]
pub(super) fn clock_after_use(clock: AccessClock, counts: &KeyUseCounts, entry: StoredEntry<'_>) -> u32 {
    if let ClockFormat::Lhd { is_volatile } = clock.format
        && (!is_volatile || entry.expiry_ms().is_some())
    {
        clock.lhd.count_use(entry.lru(), counts);
    }
    clock.after_access(entry.lru(), random::below)
}

impl Engine {
    /// Returns the new access clock of a key that a query returns or reads now.
    pub fn clock_after_query(&self, clock: AccessClock, entry: StoredEntry<'_>) -> u32 {
        let ClockFormat::Lhd { .. } = clock.format else { return clock.after_access(entry.lru(), random::below) };
        let counts = self.statistics.query_key_uses.lock();
        counts.lookups.add(1);
        clock_after_use(clock, &counts, entry)
    }

    /// Advances the time of LHD by the lookups of queries. The caller must hold no slot.
    pub(in crate::engine) fn count_query_lookups(&self) {
        let key_count = self.keyspace.counts.estimate().keys;
        self.keyspace.lhd_time.advance(&self.statistics.query_key_uses.lock().lookups, || key_count);
    }
}

impl CommandKeyspace<'_> {
    /// Must be called before each command that runs in this view.
    #[inline(always)]
    pub fn begin_command(&mut self) {
        if self.access_clock.counts_accesses() {
            self.counted_keys.0.clear();
        }
    }

    /// Notes a lookup, and returns true if it must change the access clock of the key. Must also be called for a
    /// missing key, so that the command that creates a key is not its first use.
    #[inline(always)]
    pub(super) fn note_lookup(&mut self, location: KeyLocation) -> bool {
        match self.access_clock.counts_accesses() {
            _ if !self.updates_lru => false,
            true => {
                let is_new = self.counted_keys.insert(location.hash ^ u64::from(self.db));
                let is_lhd = matches!(self.access_clock.format, ClockFormat::Lhd { .. });
                self.stats.key_uses.lookups.add(u64::from(is_new && is_lhd));
                is_new
            }
            false => !self.shared_keyspace.access_clocks_ignore_reads(),
        }
    }

    #[inline(always)]
    pub(super) fn record_use(&mut self, location: KeyLocation, at: EntryPosition) {
        let (clock, db) = (self.access_clock, self.slots.slot(location.slot).db_mut(self.db));
        db.update_lru(at, |entry| clock_after_use(clock, &self.stats.key_uses, entry));
    }

    /// Records for LRM that a key has changed. As in Redis, CLIENT NO-TOUCH does not prevent this.
    #[inline(always)]
    pub(super) fn record_change(&mut self, location: KeyLocation, key: &[u8]) {
        if self.shared_keyspace.access_clocks_ignore_reads() {
            self.record_use_if_present(location, key);
        }
    }

    #[inline(never)]
    fn record_use_if_present(&mut self, location: KeyLocation, key: &[u8]) {
        if let Some(at) = self.slots.slot(location.slot).db_or_empty(self.db).find(location.hash, key) {
            self.record_use(location, at);
        }
    }
}

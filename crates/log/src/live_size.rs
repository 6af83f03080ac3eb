//! Estimates how long a slot log would be after a compaction. The larger of two estimates counts:
//!
//! - One record of average size for each key. This is too low for collections, which need many records.
//! - The length that the last compaction wrote. It shrinks as the slot shrinks after this compaction.
//!
//! The size of a slot at its last compaction is not stored on the disk. The first estimate after a compaction, or after
//! the start of the server, measures it. No other lock is taken while the lock of these sizes is held.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::compaction::LiveKeyCounter;
use super::manifest::SlotLog;
use cairn_base::key_slot::SlotId;
use cairn_base::memory::Gauge;

/// The memory of a slot is only measured if its compacted log has this many bytes per key. Other keys are only counted.
const MEASURED_KEY_BYTES_MIN: u64 = 64 << 10;
/// Maximum number of keys in a slot whose memory is measured. The slot is locked during the measurement.
const MEASURED_KEYS_MAX: u64 = 1024;

#[derive(Clone, Copy)]
struct SlotSize {
    /// The [`SlotLog::compacted_bytes`] at the time of the measurement. A different value means a new compaction.
    compacted_bytes: u64,
    keys: u64,
    memory_bytes: Option<u64>,
}

/// The size of each slot after its last compaction.
#[derive(Default)]
pub(super) struct LiveSizes {
    after_compaction: Mutex<BTreeMap<SlotId, SlotSize>>,
    /// Memory of the map. It grows in the background, and that must not evict keys.
    memory: Gauge,
}

impl LiveSizes {
    /// Returns the estimated live bytes of `log`. They are at most its length.
    pub(super) fn estimate(&self, slot: SlotId, log: &SlotLog, counter: &dyn LiveKeyCounter) -> u64 {
        let Some(keys) = counter.live_keys(slot) else { return log.bytes };
        let (by_records, compacted_bytes) = (share(log.bytes, keys, log.records), log.compacted_bytes);
        if compacted_bytes == 0 {
            return by_records;
        }
        let is_measured = keys <= (compacted_bytes / MEASURED_KEY_BYTES_MIN).min(MEASURED_KEYS_MAX);
        let memory_bytes = if is_measured { counter.live_memory_bytes(slot) } else { None };
        let then = self.size_after_compaction(slot, SlotSize { compacted_bytes, keys, memory_bytes });
        by_records.max(match (memory_bytes, then.memory_bytes) {
            (Some(now_bytes), Some(then_bytes)) => share(compacted_bytes, now_bytes, then_bytes),
            _ => share(compacted_bytes, keys, then.keys),
        })
    }

    /// Returns the stored size of the slot. Stores `now` first if the log was compacted since the last call.
    fn size_after_compaction(&self, slot: SlotId, now: SlotSize) -> SlotSize {
        let mut sizes = self.after_compaction.lock();
        if let Some(then) = sizes.get(&slot).filter(|then| then.compacted_bytes == now.compacted_bytes) {
            return *then;
        }
        self.memory.measure(|| sizes.insert(slot, now));
        now
    }
}

/// Returns `bytes * part / whole`, but at most `bytes`. Returns 0 if `whole` is 0.
fn share(bytes: u64, part: u64, whole: u64) -> u64 {
    (u128::from(bytes) * u128::from(part.min(whole)) / u128::from(whole.max(1))) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// The number of keys and their memory.
    struct Keys(u64, u64);

    impl LiveKeyCounter for Keys {
        fn live_keys(&self, _slot: SlotId) -> Option<u64> {
            Some(self.0)
        }

        fn live_memory_bytes(&self, _slot: SlotId) -> Option<u64> {
            assert!(self.0 <= MEASURED_KEYS_MAX);
            Some(self.1)
        }
    }

    fn estimate(sizes: &LiveSizes, (bytes, records, compacted_bytes): (u64, u64, u64), keys: Keys) -> u64 {
        let log = SlotLog { bytes, records, compacted_bytes, ..SlotLog::default() };
        sizes.estimate(SlotId::of_key(b"a"), &log, &keys)
    }

    #[test]
    fn large_collections_count_with_their_compacted_size_until_they_shrink() {
        let (sizes, log) = (LiveSizes::default(), (100 * MB, 6400, 100 * MB));
        assert_eq!(estimate(&sizes, log, Keys(2, 200 * MB)), 100 * MB);
        assert_eq!(estimate(&sizes, log, Keys(2, 300 * MB)), 100 * MB);
        assert_eq!(estimate(&sizes, (110 * MB, 9000, 100 * MB), Keys(2, 50 * MB)), 25 * MB);
        assert_eq!(estimate(&sizes, log, Keys(1, 64)), 16 << 10);
        assert_eq!(estimate(&sizes, log, Keys(0, 0)), 0);
        assert_eq!(estimate(&sizes, (30 * MB, 2000, 30 * MB), Keys(2, 50 * MB)), 30 * MB);
    }

    #[test]
    fn many_keys_are_only_counted() {
        let (sizes, log) = (LiveSizes::default(), (12 * MB, 24_000, 12 * MB));
        assert_eq!(estimate(&sizes, (12 * MB, 24_000, 0), Keys(8000, 0)), 4 * MB);
        assert_eq!(estimate(&sizes, log, Keys(8000, 0)), 12 * MB);
        assert_eq!(estimate(&sizes, log, Keys(2000, 0)), 3 * MB);
        assert_eq!(estimate(&sizes, (24 * MB, 48_000, 12 * MB), Keys(32_000, 0)), 16 * MB);
    }
}

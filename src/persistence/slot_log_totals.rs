//! The totals of all slot logs, for INFO and for the tuning of checkpoints.
//!
//! A count locks each slot and takes milliseconds. Under a light load, a count each second would need as much CPU time
//! as the commands. So the totals are kept until they are outdated.

use super::restore;
use crate::base::clock;
use crate::log::compaction::LiveKeyCounter;
use crate::log::tablespace::Tablespace;

/// The totals are outdated if the number of keys has changed by more than `old keys / KEY_CHANGE_DIVISOR`.
const KEY_CHANGE_DIVISOR: u64 = 64;
/// Maximum age of the totals if there were writes since the count. It is needed because a collection can shrink
/// without a change in the number of keys.
const AGE_MAX_MS: u64 = 30_000;

/// The values that decide if the totals are outdated.
#[derive(Clone, Copy, Debug)]
pub(super) struct CountInputs {
    manifest_number: u64,
    appended_bytes: u64,
    keys: u64,
    steady_ms: u64,
}

impl CountInputs {
    pub fn now(tablespace: &Tablespace, appended_bytes: u64, keys: u64) -> CountInputs {
        let manifest_number = tablespace.current().manifest_number;
        CountInputs { manifest_number, appended_bytes, keys, steady_ms: clock::steady_ms() }
    }

    fn outdates(self, old: CountInputs) -> bool {
        self.manifest_number != old.manifest_number
            || self.keys.abs_diff(old.keys) > old.keys / KEY_CHANGE_DIVISOR
            || self.appended_bytes != old.appended_bytes && self.steady_ms >= old.steady_ms + AGE_MAX_MS
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SlotLogTotals {
    pub log_bytes: u64,
    /// Estimated length of all logs after compaction.
    pub live_bytes: u64,
    /// The earliest time that can be restored, or 0 if every time can be restored.
    pub restorable_from_ms: u64,
    inputs: CountInputs,
}

impl SlotLogTotals {
    /// Counts the totals, and calls `pause` before each slot. `inputs` are the values from before the count, so that
    /// the next check also sees changes during the count.
    pub fn count(
        tablespace: &Tablespace,
        key_counter: &dyn LiveKeyCounter,
        inputs: CountInputs,
        pause: &mut dyn FnMut(),
    ) -> SlotLogTotals {
        let usage = tablespace.usage(Some(key_counter), pause);
        SlotLogTotals {
            log_bytes: usage.log_bytes,
            live_bytes: usage.live_bytes,
            restorable_from_ms: restore::earliest_in(&tablespace.current()).map_or(0, |(from_ms, _)| from_ms),
            inputs,
        }
    }

    pub fn is_valid_for(&self, inputs: CountInputs) -> bool {
        !inputs.outdates(self.inputs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: CountInputs = CountInputs { manifest_number: 5, appended_bytes: 100, keys: 6400, steady_ms: 1000 };

    #[test]
    fn a_checkpoint_or_a_large_change_of_the_keys_outdates_the_totals() {
        assert!(CountInputs { manifest_number: 6, ..OLD }.outdates(OLD));
        assert!(CountInputs { keys: 6299, ..OLD }.outdates(OLD));
        assert!(CountInputs { keys: 6501, ..OLD }.outdates(OLD));
        assert!(!CountInputs { keys: 6300, ..OLD }.outdates(OLD));
        assert!(CountInputs { keys: 2, ..OLD }.outdates(CountInputs { keys: 3, ..OLD }));
    }

    #[test]
    fn other_writes_outdate_the_totals_after_some_time() {
        let later = CountInputs { steady_ms: OLD.steady_ms + AGE_MAX_MS, ..OLD };
        assert!(!later.outdates(OLD));
        assert!(!CountInputs { appended_bytes: 200, ..OLD }.outdates(OLD));
        assert!(CountInputs { appended_bytes: 200, ..later }.outdates(OLD));
    }
}

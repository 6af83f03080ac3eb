//! Counts the uses of keys, from which the eviction policy LHD learns. `store/lhd_clock.rs` explains the terms.

use super::counter::Counter;

pub const USE_CLASSES: usize = 6;
pub const AGE_GROUPS: usize = 35;

/// A value for each class and each group of ages.
pub type UseTable<T> = [[T; AGE_GROUPS]; USE_CLASSES];

/// The counts of one worker. CONFIG RESETSTAT does not reset them.
pub struct KeyUseCounts {
    /// Lookups of existing and of missing keys that have not advanced the time yet.
    pub lookups: Counter,
    /// Uses that have made their key proven.
    pub proven_keys: Counter,
    /// Late uses, by the class and the age that the key had.
    pub late_uses: UseTable<Counter>,
}

impl Default for KeyUseCounts {
    fn default() -> KeyUseCounts {
        let late_uses = std::array::from_fn(|_| std::array::from_fn(|_| Counter::zero()));
        KeyUseCounts { lookups: Counter::zero(), proven_keys: Counter::zero(), late_uses }
    }
}

//! The slots that may have keys. Work on the whole keyspace visits only these, so it is fast if there are few keys.
//!
//! The bit of a slot changes only under the lock of this slot. It is set when the slot gets its first key. It stays
//! set until a visitor finds the slot empty. So adding and removing keys rarely writes to this shared memory.

use std::sync::atomic::{AtomicU64, Ordering};

use super::SlotData;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random;

pub struct OccupiedSlots([AtomicU64; SLOT_COUNT / 64]);

impl OccupiedSlots {
    pub(super) fn new() -> OccupiedSlots {
        OccupiedSlots([const { AtomicU64::new(0) }; _])
    }

    fn word_and_bit(&self, id: SlotId) -> (&AtomicU64, u64) {
        (&self.0[id.index() / 64], 1 << (id.index() % 64))
    }

    #[inline]
    pub fn contains(&self, id: SlotId) -> bool {
        let (word, bit) = self.word_and_bit(id);
        word.load(Ordering::Relaxed) & bit != 0
    }

    /// The caller must hold the lock of the slot.
    pub(super) fn insert(&self, id: SlotId) {
        if !self.contains(id) {
            let (word, bit) = self.word_and_bit(id);
            word.fetch_or(bit, Ordering::SeqCst);
        }
    }

    #[inline]
    pub fn remove_if_empty(&self, id: SlotId, slot: &SlotData) {
        if slot.dbs().all(|(_, db)| db.is_empty()) {
            self.remove(id);
        }
    }

    /// The caller must hold the lock of the slot.
    pub fn remove(&self, id: SlotId) {
        if self.contains(id) {
            let (word, bit) = self.word_and_bit(id);
            word.fetch_and(!bit, Ordering::SeqCst);
        }
    }

    fn word_counts(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|word| word.load(Ordering::Relaxed).count_ones().into())
    }

    pub fn count(&self) -> u64 {
        self.word_counts().sum()
    }

    /// Like [`OccupiedSlots::iter_wrapping`], but starts at a random slot of the set.
    pub fn iter_from_random(&self) -> impl Iterator<Item = SlotId> {
        let mut rank = random::below(self.count().max(1));
        let words_before =
            self.word_counts().map_while(|count| rank.checked_sub(count).map(|rest| rank = rest)).count();
        self.iter_wrapping(self.iter_from(words_before * 64).nth(rank as usize).map_or(0, SlotId::index))
    }

    /// Iterates in ascending order over the slots whose index is `first` or higher.
    pub fn iter_from(&self, first: usize) -> impl Iterator<Item = SlotId> {
        let mut next = first;
        std::iter::from_fn(move || {
            loop {
                match self.0.get(next / 64)?.load(Ordering::SeqCst) >> (next % 64) {
                    0 => next = (next + 1).next_multiple_of(64),
                    rest => {
                        next += rest.trailing_zeros() as usize + 1;
                        return SlotId::new(next as u16 - 1);
                    }
                }
            }
        })
    }

    pub fn iter(&self) -> impl Iterator<Item = SlotId> {
        self.iter_from(0)
    }

    /// Iterates over all slots of the set. Begins at the index `first`, and continues at 0 after the last slot.
    pub fn iter_wrapping(&self, first: usize) -> impl Iterator<Item = SlotId> {
        self.iter_from(first).chain(self.iter().take_while(move |id| id.index() < first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_is_visited_once_from_any_start() {
        let (slots, numbers) = (OccupiedSlots::new(), [0, 63, 64, 127, 5000, 16_383]);
        numbers.into_iter().chain([70]).for_each(|number| slots.insert(SlotId::new(number).unwrap()));
        slots.remove_if_empty(SlotId::new(70).unwrap(), &SlotData::default());
        for first in [0, 1, 63, 64, 65, 128, 16_383, 16_384] {
            let mut expected = numbers;
            expected.sort_by_key(|number| *number < first);
            assert!(slots.iter_wrapping(first.into()).map(SlotId::number).eq(expected), "{first}");
        }
    }
}

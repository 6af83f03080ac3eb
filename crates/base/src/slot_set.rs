//! A set of slots: one bit for each.

use crate::key_slot::{SLOT_COUNT, SlotId};

const WORDS: usize = SLOT_COUNT / 64;

#[derive(Clone, PartialEq, Eq)]
pub struct SlotSet([u64; WORDS]);

/// Returns the numbers of the bits that are set.
fn bits(mut word: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let bit = (word != 0).then(|| word.trailing_zeros() as usize)?;
        word &= word - 1;
        Some(bit)
    })
}

impl Default for SlotSet {
    fn default() -> SlotSet {
        SlotSet([0; WORDS])
    }
}

impl SlotSet {
    /// Length in a message.
    pub const BYTES: usize = SLOT_COUNT / 8;

    pub fn all() -> SlotSet {
        SlotSet([u64::MAX; WORDS])
    }

    /// In messages, slot 0 is the lowest bit of the first byte.
    pub fn from_bytes(bytes: &[u8; SlotSet::BYTES]) -> SlotSet {
        let (words, _) = bytes.as_chunks::<8>();
        SlotSet(std::array::from_fn(|at| u64::from_le_bytes(words[at])))
    }

    pub fn write_to(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
    }

    pub fn contains(&self, slot: SlotId) -> bool {
        self.0[slot.index() / 64] & (1 << (slot.index() % 64)) != 0
    }

    /// Returns true if the slot was not in the set.
    pub fn insert(&mut self, slot: SlotId) -> bool {
        let is_new = !self.contains(slot);
        self.0[slot.index() / 64] |= 1 << (slot.index() % 64);
        is_new
    }

    /// Returns true if the slot was in the set.
    pub fn remove(&mut self, slot: SlotId) -> bool {
        let was_there = self.contains(slot);
        self.0[slot.index() / 64] &= !(1 << (slot.index() % 64));
        was_there
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub fn intersects(&self, other: &SlotSet) -> bool {
        self.0.iter().zip(&other.0).any(|(one, other)| one & other != 0)
    }

    /// Returns the slots that are also in `other`.
    pub fn common(&self, other: &SlotSet) -> SlotSet {
        SlotSet(std::array::from_fn(|at| self.0[at] & other.0[at]))
    }

    /// Returns the slots that are not in `other`.
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        SlotSet(std::array::from_fn(|at| self.0[at] & !other.0[at]))
    }

    pub fn union(&self, other: &SlotSet) -> SlotSet {
        SlotSet(std::array::from_fn(|at| self.0[at] | other.0[at]))
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    pub fn iter(&self) -> impl Iterator<Item = SlotId> {
        self.0
            .iter()
            .enumerate()
            .flat_map(|(at, word)| bits(*word).filter_map(move |bit| SlotId::new((at * 64 + bit) as u16)))
    }

    /// Returns the first slot whose index is at least `index`.
    pub fn first_from(&self, index: usize) -> Option<SlotId> {
        let words = self.0.iter().enumerate().skip(index / 64);
        let mut indexes = words.flat_map(|(at, word)| bits(*word).map(move |bit| at * 64 + bit));
        indexes.find(|found| *found >= index).and_then(|found| SlotId::new(found as u16))
    }

    /// Returns the ranges as text, for example "0-9 12-12".
    pub fn range_text(&self) -> String {
        let range = |(first, last): (SlotId, SlotId)| format!("{}-{}", first.number(), last.number());
        self.ranges().into_iter().map(range).collect::<Vec<_>>().join(" ")
    }

    /// Returns the ranges of consecutive slots, with their first and last slot.
    pub fn ranges(&self) -> Vec<(SlotId, SlotId)> {
        // Find the borders: bits that differ from the previous bit. Each range has two borders, its first slot and the
        // slot after its last.
        let mut before = 0;
        let borders = self.0.iter().enumerate().flat_map(|(at, word)| {
            let changed = word ^ (word << 1 | before);
            before = word >> 63;
            bits(changed).map(move |bit| at * 64 + bit)
        });
        let borders: Vec<usize> = borders.chain([SLOT_COUNT]).collect();
        let slot = |index: usize| SlotId::new(index as u16).expect("a slot");
        borders.chunks_exact(2).map(|range| (slot(range[0]), slot(range[1] - 1))).collect()
    }
}

impl FromIterator<SlotId> for SlotSet {
    fn from_iter<I: IntoIterator<Item = SlotId>>(slots: I) -> SlotSet {
        let mut set = SlotSet::default();
        set.extend(slots);
        set
    }
}

impl Extend<SlotId> for SlotSet {
    fn extend<I: IntoIterator<Item = SlotId>>(&mut self, slots: I) {
        for slot in slots {
            self.insert(slot);
        }
    }
}

impl std::fmt::Debug for SlotSet {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.range_text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_have_the_order_of_the_protocol() {
        let slots: SlotSet = [0, 1, 2, 9, 16_383].into_iter().map(|number| SlotId::new(number).unwrap()).collect();
        let mut bytes = Vec::new();
        slots.write_to(&mut bytes);
        assert_eq!((bytes.len(), bytes[0], bytes[1], bytes[2047]), (2048, 0b111, 0b10, 0x80));
        assert_eq!(SlotSet::from_bytes(bytes.as_slice().try_into().unwrap()), slots);
        assert_eq!(format!("{slots:?}"), "0-2 9-9 16383-16383");
        assert_eq!(format!("{:?}", SlotSet::all()), "0-16383");
        let middle: SlotSet = (63..=128).chain([200]).map(|number| SlotId::new(number).unwrap()).collect();
        assert_eq!((format!("{middle:?}"), middle.iter().count()), ("63-128 200-200".into(), 67));
        assert!(SlotSet::default().ranges().is_empty());
        assert_eq!((slots.len(), SlotSet::all().len(), SlotSet::default().is_empty()), (5, 16_384, true));
    }
}

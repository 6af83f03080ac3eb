//! The most frequent items, by the method HeavyKeeper of Gong and others.
//!
//! An item has one bucket in each row. A bucket counts the item whose fingerprint it has. Another item lowers this count
//! by chance, and takes the bucket when it is 0. A heap has the items with the highest counts.
//!
//! ```text
//! stored  k; width; depth; decay; cells with a fingerprint and a count for each bucket; the heap as one text;
//!         k items, each with one more byte
//! heap    for each item: fingerprint (4 bytes); length (4); unused (8); count (4); unused (4)
//! ```
//! Redis has an address in the eight unused bytes, and ignores it when it loads. In the first item, Cairn stores its
//! random generator there.

use std::sync::Arc;

use crate::hash::murmur_32;
use crate::stored::read_cells;
use crate::{Cells, Error, Field, Reader, Room, Sketch, Source, check, reserve};

const BUCKET_BYTES: usize = 8;
const STORED_ENTRY_BYTES: usize = 24;
const FINGERPRINT_SEED: u32 = 1919;
/// The two counts of an `Arc`.
const ITEM_OVERHEAD_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TopKSettings {
    pub k: u32,
    pub width: u32,
    pub depth: u32,
    /// Another item lowers the count `n` of a bucket with the probability `decay` to the power of `n`.
    pub decay: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Entry {
    count: u32,
    item: Option<Arc<[u8]>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct TopK {
    settings: TopKSettings,
    buckets: Cells,
    /// The first entry has the lowest count.
    heap: Vec<Entry>,
    /// For each entry of the heap. A separate list is faster to search.
    fingerprints: Vec<u32>,
    item_bytes: usize,
    generator: u64,
}

impl TopKSettings {
    fn check(self) -> Result<[u64; 3], Error> {
        check(self.k > 0 && self.width > 0 && self.depth > 0 && self.decay > 0.0 && self.decay <= 1.0)?;
        Ok([self.width.into(), self.depth.into(), BUCKET_BYTES as u64])
    }

    fn heap_bytes(self) -> usize {
        self.k as usize * (size_of::<Entry>() + size_of::<u32>())
    }

    #[inline(always)]
    fn places(self, item: &[u8]) -> impl Iterator<Item = usize> {
        (0..self.depth)
            .map(move |row| row as usize * self.width as usize + (murmur_32(item, row) % self.width) as usize)
    }

    /// Returns the probability that a count is lowered, as a share of 2^64. Unlike `powi`, it always rounds in the same way.
    fn chance_for(self, mut count: u32) -> u64 {
        const UNIT: f64 = 1.0 / u64::MAX as f64;
        let (mut power, mut square) = (1.0, self.decay);
        while count > 0 {
            if square < UNIT {
                return 0;
            }
            power *= if count % 2 == 1 { square } else { 1.0 };
            (count, square) = (count / 2, square * square);
        }
        (power / UNIT) as u64
    }
}

fn bytes_of(item: &Option<Arc<[u8]>>) -> usize {
    item.as_ref().map_or(0, |item| item.len() + ITEM_OVERHEAD_BYTES)
}

impl TopK {
    pub fn new(settings: TopKSettings, room: Room<'_>) -> Result<TopK, Error> {
        let heap_bytes = settings.heap_bytes();
        let buckets = Cells::zeroed(reserve(heap_bytes, &settings.check()?, &|bytes| room(bytes + heap_bytes))?);
        let (heap, fingerprints) = (vec![Entry::default(); settings.k as usize], vec![0; settings.k as usize]);
        Ok(TopK { settings, buckets, heap, fingerprints, item_bytes: 0, generator: 0 })
    }

    pub fn settings(&self) -> TopKSettings {
        self.settings
    }

    /// Returns the fingerprint and the count.
    #[inline(always)]
    fn bucket(&self, place: usize) -> (u32, u32) {
        let both = u64::from_le_bytes(*self.buckets.get(place));
        (both as u32, (both >> 32) as u32)
    }

    /// The generator is wyrand, by Wang Yi.
    fn next_random(&mut self) -> u64 {
        self.generator = self.generator.wrapping_add(0xa076_1d64_78bd_642f);
        let product = u128::from(self.generator) * u128::from(self.generator ^ 0xe703_7ed1_a0b4_28db);
        (product >> 64) as u64 ^ product as u64
    }

    /// Returns the count of the item in this bucket, or 0 if the bucket belongs to another item.
    fn add_to_bucket(&mut self, place: usize, fingerprint: u32, mut increment: u32) -> u32 {
        let old @ (mut owner, mut count) = self.bucket(place);
        if count > 0 && owner != fingerprint {
            let mut chance = self.settings.chance_for(count);
            while increment > 0 && chance > 0 {
                if self.next_random() <= chance {
                    count -= 1;
                    chance = self.settings.chance_for(count);
                }
                if count == 0 {
                    break;
                }
                increment -= 1;
            }
        }
        if count == 0 || owner == fingerprint {
            (owner, count) = (fingerprint, count.saturating_add(increment));
        }
        if (owner, count) != old {
            self.buckets.set(place, (u64::from(count) << 32 | u64::from(owner)).to_le_bytes());
        }
        if owner == fingerprint { count } else { 0 }
    }

    fn find(&self, item: &[u8], fingerprint: u32) -> Option<usize> {
        let has_item =
            |at: &usize| self.fingerprints[*at] == fingerprint && self.heap[*at].item.as_deref() == Some(item);
        // `contains` compares many numbers at once.
        let groups = self.fingerprints.chunks(64).enumerate().filter(|(_, group)| group.contains(&fingerprint));
        groups.flat_map(|(number, group)| 64 * number..64 * number + group.len()).find(has_item)
    }

    /// Returns the item that this one has pushed out of the list. The time grows with the increment.
    pub fn add(&mut self, item: &[u8], increment: u32) -> Option<Arc<[u8]>> {
        let fingerprint = murmur_32(item, FINGERPRINT_SEED);
        let counts = self.settings.places(item).map(|place| self.add_to_bucket(place, fingerprint, increment));
        let count = counts.max().filter(|count| *count >= self.heap[0].count)?;
        let (found, mut expelled) = (self.find(item, fingerprint), None);
        if found.is_none() {
            expelled = self.heap[0].item.replace(item.into());
            self.item_bytes = self.item_bytes + bytes_of(&self.heap[0].item) - bytes_of(&expelled);
            self.fingerprints[0] = fingerprint;
        }
        self.heap[found.unwrap_or(0)].count = count;
        self.sift_down(found.unwrap_or(0));
        expelled
    }

    /// As in Redis, an entry passes its first child also if their counts are equal. So the newer item stays longer.
    fn sift_down(&mut self, start: usize) {
        let mut at = start;
        while let Some(child) = (2 * at + 1..self.heap.len()).take(2).min_by_key(|child| self.heap[*child].count)
            && (self.heap[child].count < self.heap[at].count
                || at == start && self.heap[child].count == self.heap[at].count)
        {
            self.heap.swap(at, child);
            self.fingerprints.swap(at, child);
            at = child;
        }
    }

    /// Returns true if the item is in the list.
    pub fn contains(&self, item: &[u8]) -> bool {
        self.find(item, murmur_32(item, FINGERPRINT_SEED)).is_some()
    }

    /// Returns an estimate, which is usually too low.
    pub fn count(&self, item: &[u8]) -> u32 {
        let fingerprint = murmur_32(item, FINGERPRINT_SEED);
        let floor = if self.find(item, fingerprint).is_some() { self.heap[0].count } else { 0 };
        let buckets = self.settings.places(item).map(|place| self.bucket(place));
        buckets
            .filter(|(owner, count)| *owner == fingerprint && *count >= floor)
            .map(|(_, count)| count)
            .max()
            .unwrap_or(0)
    }

    /// Returns the items with their counts, the most frequent one first.
    pub fn list(&self) -> Vec<(&[u8], u32)> {
        let counted = self.heap.iter().filter(|entry| entry.count > 0);
        let mut list: Vec<_> = counted.filter_map(|entry| Some((entry.item.as_deref()?, entry.count))).collect();
        list.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        list
    }
}

impl Sketch for TopK {
    const NAME: &'static str = "TopK-TYPE";
    const VERSION: u8 = 0;

    fn write(&self, _: Reader, out: &mut dyn FnMut(Field<'_>)) {
        let TopKSettings { k, width, depth, decay } = self.settings;
        [k, width, depth].into_iter().for_each(|number| out(Field::Integer(number.into())));
        out(Field::Double(decay));
        out(Field::Cells(&self.buckets));
        let items = self.heap.iter().map(|entry| entry.item.as_deref().unwrap_or_default());
        let mut heap = Vec::with_capacity(self.heap.len() * STORED_ENTRY_BYTES);
        for ((entry, item), fingerprint) in self.heap.iter().zip(items.clone()).zip(&self.fingerprints) {
            heap.extend([*fingerprint, item.len() as u32, 0, 0, entry.count, 0].map(u32::to_le_bytes).as_flattened());
        }
        heap[8..16].copy_from_slice(&self.generator.to_le_bytes());
        out(Field::Text(&heap));
        items.for_each(|item| out(Field::Text(&[item, &[0]].concat())));
    }

    fn read(source: &mut impl Source) -> Result<TopK, Error> {
        let (k, width, depth) = (source.small()?, source.small()?, source.small()?);
        let settings = TopKSettings { k, width, depth, decay: source.double()? };
        source.take_room(settings.heap_bytes())?;
        let (buckets, stored) = (read_cells(source, &settings.check()?)?, source.text()?);
        check(stored.len() == k as usize * STORED_ENTRY_BYTES)?;
        let generator = u64::from_le_bytes(stored.as_chunks().0[1]);
        let (mut heap, mut fingerprints) = (Vec::with_capacity(k as usize), Vec::with_capacity(k as usize));
        for words in stored.as_chunks().0.as_chunks::<6>().0 {
            let ([fingerprint, .., count, _], mut item) = (words.map(u32::from_le_bytes), source.text()?);
            item.pop().ok_or(Error::Invalid)?;
            heap.push(Entry { count, item: (fingerprint != 0 || !item.is_empty()).then(|| item.into()) });
            fingerprints.push(fingerprint);
        }
        let item_bytes = heap.iter().map(|entry| bytes_of(&entry.item)).sum();
        Ok(TopK { settings, buckets, heap, fingerprints, item_bytes, generator })
    }

    fn cells(&self) -> impl Iterator<Item = &Cells> {
        std::iter::once(&self.buckets)
    }

    fn cells_mut(&mut self) -> impl Iterator<Item = &mut Cells> {
        std::iter::once(&mut self.buckets)
    }

    fn memory_bytes(&self) -> usize {
        let heap_bytes = size_of_val(&self.heap[..]) + size_of_val(&self.fingerprints[..]);
        size_of::<TopK>() + self.buckets.memory_bytes() + heap_bytes + self.item_bytes
    }
}

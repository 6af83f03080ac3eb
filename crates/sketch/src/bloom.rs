//! A scalable Bloom filter, after Almeida and others. If its last layer is full, it gets a larger layer with half the
//! error rate.
//!
//! ```text
//! stored  items; layers; options; growth; for each layer: capacity, error rate, hashes, bits per item, bits, exponent,
//!         cells, items
//! header  items (8 bytes); layers, options, growth (4 each); for each layer: bytes, bits, items, error rate, bits per
//!         item (8 each), hashes (4), capacity (8), exponent (1)
//! ```

use std::f64::consts::LN_2;

use crate::hash::{MULTIPLIER_64, murmur_32, murmur_64};
use crate::stored::{read_cells, take};
use crate::{Cells, Chunks, Error, Field, Reader, Room, Sketch, Source, check, reserve};

/// Bits of the options.
const EXACT_SIZE: u32 = 1;
const WIDE_HASH: u32 = 4;
const FIXED: u32 = 8;

const NARROW_SEED: u32 = 0x9747_b28c;
const ERROR_RATE_MAX: f64 = 0.25;
/// The square of ln 2, with the rounding of Redis.
const LN_2_SQUARED: f64 = 0.480_453_013_918_201;
/// Limit for the hashes of a layer, and for the layers. The smallest error rate needs 1,075 hashes.
const COUNT_MAX: u32 = 1100;

#[derive(Clone, Debug, PartialEq)]
pub struct BloomLayer {
    pub capacity: u64,
    pub item_count: u64,
    pub error_rate: f64,
    pub hash_count: u32,
    pub bit_count: u64,
    bits_per_item: f64,
    /// Old filters use only 2 to the power of this many bits. 0 stands for all bits.
    exponent: u8,
    cells: Cells,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Bloom {
    /// The list is never empty.
    layers: Vec<BloomLayer>,
    item_count: u64,
    options: u32,
    growth: u32,
}

#[derive(Clone, Copy)]
struct Hash {
    first: u64,
    step: u64,
}

impl BloomLayer {
    fn new(capacity: u64, error_rate: f64, used_bytes: usize, room: Room<'_>) -> Result<BloomLayer, Error> {
        check(capacity > 0 && error_rate > 0.0)?;
        let bits_per_item = -libm::log(error_rate) / LN_2_SQUARED;
        let words = ((capacity as f64 * bits_per_item) as u64).max(1).div_ceil(64);
        let cells = Cells::zeroed(reserve(used_bytes, &[words, 8], room)?);
        let (hash_count, bit_count) = ((LN_2 * bits_per_item).ceil() as u32, 64 * words);
        Ok(BloomLayer { capacity, item_count: 0, error_rate, hash_count, bit_count, bits_per_item, exponent: 0, cells })
    }

    /// Returns the index of the byte and the mask for each bit of an item.
    #[inline(always)]
    fn places(&self, hash: Hash) -> impl Iterator<Item = (usize, u8)> + use<> {
        let used_bits = if self.exponent == 0 { self.bit_count } else { 1 << self.exponent };
        let bit = move |number| hash.first.wrapping_add(hash.step.wrapping_mul(number)) % used_bits;
        (0..self.hash_count.into()).map(bit).map(|bit| ((bit / 8) as usize, 1 << (bit % 8)))
    }

    #[inline(always)]
    fn contains(&self, hash: Hash) -> bool {
        self.places(hash).all(|(index, mask)| self.cells.get::<1>(index)[0] & mask != 0)
    }

    fn add(&mut self, hash: Hash) {
        for (index, mask) in self.places(hash) {
            let [old] = *self.cells.get(index);
            if old & mask == 0 {
                self.cells.set(index, [old | mask]);
            }
        }
        self.item_count += 1;
    }

    fn read(source: &mut impl Source) -> Result<BloomLayer, Error> {
        let (capacity, error_rate, hash_count) = (source.integer()?, source.double()?, source.small()?);
        let (bits_per_item, bit_count, exponent) = (source.double()?, source.integer()?, source.small::<u8>()?);
        check(capacity > 0 && error_rate > 0.0 && error_rate < 1.0 && bits_per_item.is_finite())?;
        check((1..=COUNT_MAX).contains(&hash_count) && bit_count.checked_ilog2() >= Some(exponent.into()))?;
        let (cells, item_count) = (read_cells(source, &[bit_count.div_ceil(8)])?, source.integer()?);
        Ok(BloomLayer { capacity, item_count, error_rate, hash_count, bit_count, bits_per_item, exponent, cells })
    }
}

impl Bloom {
    /// `growth` is the factor from the capacity of a layer to that of the next one. With `None`, there is only one layer.
    pub fn new(error_rate: f64, capacity: u64, growth: Option<u32>, room: Room<'_>) -> Result<Bloom, Error> {
        check(error_rate > 0.0 && error_rate < 1.0 && growth != Some(0))?;
        // The error rates of all layers add up to at most `error_rate`.
        let (share, options) = if growth.is_some() { (0.5, 0) } else { (1.0, FIXED) };
        let layers = vec![BloomLayer::new(capacity, error_rate.min(ERROR_RATE_MAX) * share, 0, room)?];
        Ok(Bloom { layers, item_count: 0, options: options | EXACT_SIZE | WIDE_HASH, growth: growth.unwrap_or(2) })
    }

    pub fn layers(&self) -> &[BloomLayer] {
        &self.layers
    }

    pub fn item_count(&self) -> u64 {
        self.item_count
    }

    pub fn growth(&self) -> Option<u32> {
        (self.options & FIXED == 0).then_some(self.growth)
    }

    /// Filters of RedisBloom 1 have hashes with 32 bits.
    pub fn hash_bits(&self) -> u32 {
        if self.options & WIDE_HASH == 0 { 32 } else { 64 }
    }

    #[inline(always)]
    fn hash(&self, item: &[u8]) -> Hash {
        if self.hash_bits() == 32 {
            let first = murmur_32(item, NARROW_SEED);
            return Hash { first: first.into(), step: murmur_32(item, first).into() };
        }
        let first = murmur_64(item, MULTIPLIER_64);
        Hash { first, step: murmur_64(item, first) }
    }

    fn has(&self, hash: Hash) -> bool {
        self.layers.iter().rev().any(|layer| layer.contains(hash))
    }

    pub fn contains(&self, item: &[u8]) -> bool {
        self.has(self.hash(item))
    }

    /// Returns the bytes that an item has in the last layer, so that the caller can prefetch them.
    pub fn bytes_of(&self, item: &[u8]) -> impl Iterator<Item = &u8> {
        let last = &self.layers[self.layers.len() - 1];
        last.places(self.hash(item)).map(|(index, _)| &last.cells.get::<1>(index)[0])
    }

    /// Returns false if the filter seems to have the item already.
    pub fn add(&mut self, item: &[u8], room: Room<'_>) -> Result<bool, Error> {
        let (hash, last) = (self.hash(item), &self.layers[self.layers.len() - 1]);
        if self.has(hash) {
            return Ok(false);
        }
        let item_count = self.item_count.checked_add(1).ok_or(Error::Overflow)?;
        if last.item_count >= last.capacity {
            let growth = self.growth().filter(|_| self.layers.len() < COUNT_MAX as usize).ok_or(Error::Full)?;
            let capacity = last.capacity.saturating_mul(growth.into());
            let layer = BloomLayer::new(capacity, last.error_rate / 2.0, self.memory_bytes(), room)?;
            self.layers.reserve_exact(1);
            self.layers.push(layer);
        }
        self.layers.last_mut().expect("there is a layer").add(hash);
        self.item_count = item_count;
        Ok(true)
    }
}

impl Sketch for Bloom {
    const NAME: &'static str = "MBbloom--";
    const VERSION: u8 = 4;

    fn write(&self, _: Reader, out: &mut dyn FnMut(Field<'_>)) {
        let numbers = [self.item_count, self.layers.len() as u64, self.options.into(), self.growth.into()];
        let of_layers = self.layers.iter().flat_map(|layer| {
            [
                Field::Integer(layer.capacity),
                Field::Double(layer.error_rate),
                Field::Integer(layer.hash_count.into()),
                Field::Double(layer.bits_per_item),
                Field::Integer(layer.bit_count),
                Field::Integer(layer.exponent.into()),
                Field::Cells(&layer.cells),
                Field::Integer(layer.item_count),
            ]
        });
        numbers.map(Field::Integer).into_iter().chain(of_layers).for_each(out);
    }

    fn read(source: &mut impl Source) -> Result<Bloom, Error> {
        let (item_count, layer_count) = (source.integer()?, source.small()?);
        let (options, growth) = (source.small()?, source.small()?);
        check((1..=COUNT_MAX).contains(&layer_count))?;
        let layers = (0..layer_count).map(|_| BloomLayer::read(source)).collect::<Result<_, _>>()?;
        Ok(Bloom { layers, item_count, options, growth })
    }

    fn cells(&self) -> impl Iterator<Item = &Cells> {
        self.layers.iter().map(|layer| &layer.cells)
    }

    fn cells_mut(&mut self) -> impl Iterator<Item = &mut Cells> {
        self.layers.iter_mut().map(|layer| &mut layer.cells)
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Bloom>() + size_of_val(&self.layers[..]) + self.cells().map(Cells::memory_bytes).sum::<usize>()
    }
}

impl Chunks for Bloom {
    fn header(&self) -> Vec<u8> {
        let mut header = self.item_count.to_le_bytes().to_vec();
        header.extend([self.layers.len() as u32, self.options, self.growth].map(u32::to_le_bytes).as_flattened());
        for layer in &self.layers {
            let counts = [layer.cells.byte_count() as u64, layer.bit_count, layer.item_count];
            header.extend(counts.map(u64::to_le_bytes).as_flattened());
            header.extend([layer.error_rate, layer.bits_per_item].map(f64::to_le_bytes).as_flattened());
            header.extend(layer.hash_count.to_le_bytes());
            header.extend(layer.capacity.to_le_bytes());
            header.push(layer.exponent);
        }
        header
    }

    fn from_header(mut header: &[u8], room: Room<'_>) -> Result<Bloom, Error> {
        let wide = |rest: &mut &[u8]| take(rest).map(u64::from_le_bytes);
        let narrow = |rest: &mut &[u8]| take(rest).map(u32::from_le_bytes).map(u64::from);
        let rest = &mut header;
        let mut head = vec![wide(rest)?, narrow(rest)?, narrow(rest)?, narrow(rest)?];
        while !rest.is_empty() {
            let (bytes, bits, items, error, per_item) =
                (wide(rest)?, wide(rest)?, wide(rest)?, wide(rest)?, wide(rest)?);
            let (hashes, capacity, [exponent]) = (narrow(rest)?, wide(rest)?, take(rest)?);
            check(bytes == bits.div_ceil(8))?;
            head.extend([capacity, error, hashes, per_item, bits, exponent.into(), items]);
        }
        Bloom::from_head(&head.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<u8>>(), room)
    }
}

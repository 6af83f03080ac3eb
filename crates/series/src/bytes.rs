//! Numbers and bits in byte strings. The lowest bits come first.

use crate::{Error, check};

/// Appends 7 bits in each byte. The highest bit of a byte says that another byte follows.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends the length and the bytes.
pub(crate) fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    put_varint(out, text.len() as u64);
    out.extend_from_slice(text);
}

pub(crate) fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], Error> {
    rest.split_off(..N).and_then(|bytes| bytes.try_into().ok()).ok_or(Error::Invalid)
}

pub(crate) fn take_varint(rest: &mut &[u8]) -> Result<u64, Error> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let [byte] = take(rest)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Error::Invalid)
}

pub(crate) fn take_text<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Error> {
    let length = usize::try_from(take_varint(rest)?).map_err(|_| Error::Invalid)?;
    rest.split_off(..length).ok_or(Error::Invalid)
}

/// Returns a number whose lowest `width` bits are set. The width is 1 to 64.
pub(crate) fn low_bits(width: u32) -> u64 {
    u64::MAX >> (64 - width)
}

/// Appends bits to a byte string.
pub(crate) struct BitWriter<'a> {
    out: &'a mut Vec<u8>,
    pending: u64,
    /// Below 64.
    pending_count: u32,
}

impl<'a> BitWriter<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Self {
        Self { out, pending: 0, pending_count: 0 }
    }

    /// Appends the lowest `width` bits. The width is 1 to 64.
    #[inline]
    pub(crate) fn put(&mut self, bits: u64, width: u32) {
        let bits = bits & low_bits(width);
        self.pending |= bits << self.pending_count;
        self.pending_count += width;
        if self.pending_count >= 64 {
            self.out.extend_from_slice(&self.pending.to_le_bytes());
            self.pending_count -= 64;
            self.pending = bits.unbounded_shr(width - self.pending_count);
        }
    }

    /// Fills the last byte with zeros. Returns the length of the byte string in bits, without these zeros.
    pub(crate) fn finish(self) -> u64 {
        let bit_count = 8 * self.out.len() as u64 + u64::from(self.pending_count);
        self.out.extend_from_slice(&self.pending.to_le_bytes()[..self.pending_count.div_ceil(8) as usize]);
        bit_count
    }
}

pub(crate) struct BitReader<'a> {
    rest: &'a [u8],
    pending: u128,
    pending_count: u32,
}

impl<'a> BitReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, pending: 0, pending_count: 0 }
    }

    /// Returns the next `width` bits. The width is 1 to 64.
    #[inline]
    pub(crate) fn take(&mut self, width: u32) -> Result<u64, Error> {
        if self.pending_count < width {
            let (word, rest) = self.rest.split_at(self.rest.len().min(8));
            let word_bits = word.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
            self.pending |= u128::from(word_bits) << self.pending_count;
            self.pending_count += 8 * word.len() as u32;
            self.rest = rest;
            check(self.pending_count >= width)?;
        }
        let bits = self.pending as u64 & low_bits(width);
        self.pending >>= width;
        self.pending_count -= width;
        Ok(bits)
    }
}

//! MurmurHash2 and MurmurHash64A, by Austin Appleby.

pub(crate) const MULTIPLIER_32: u32 = 0x5bd1_e995;
pub(crate) const MULTIPLIER_64: u64 = 0xc6a4_a793_5bd1_e995;

/// Returns up to eight bytes as a little-endian number.
#[inline(always)]
fn number_of(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[inline]
pub(crate) fn murmur_32(bytes: &[u8], seed: u32) -> u32 {
    let (words, rest) = bytes.as_chunks();
    let mut hash = words.iter().fold(seed ^ bytes.len() as u32, |hash, word| {
        let word = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER_32);
        hash.wrapping_mul(MULTIPLIER_32) ^ (word ^ word >> 24).wrapping_mul(MULTIPLIER_32)
    });
    if !rest.is_empty() {
        hash = (hash ^ number_of(rest) as u32).wrapping_mul(MULTIPLIER_32);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(MULTIPLIER_32);
    hash ^ hash >> 15
}

#[inline]
pub fn murmur_64(bytes: &[u8], seed: u64) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let mut hash = words.iter().fold(seed ^ (bytes.len() as u64).wrapping_mul(MULTIPLIER_64), |hash, word| {
        let word = u64::from_le_bytes(*word).wrapping_mul(MULTIPLIER_64);
        (hash ^ (word ^ word >> 47).wrapping_mul(MULTIPLIER_64)).wrapping_mul(MULTIPLIER_64)
    });
    if !rest.is_empty() {
        hash = (hash ^ number_of(rest)).wrapping_mul(MULTIPLIER_64);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(MULTIPLIER_64);
    hash ^ hash >> 47
}

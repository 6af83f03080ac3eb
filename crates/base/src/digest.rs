//! A fast 160-bit digest to compare data sets. Its value is the same in every process and on every machine.
//!
//! It detects accidental differences. It does not protect against deliberate collisions. [`Digest::combine`] combines
//! the digests of several parts in any order.

use std::fmt;

const LANES: usize = 3;
const MULTIPLIERS: [u64; LANES] = [0xa076_1d64_78bd_642f, 0xe703_7ed1_a0b4_28db, 0x8ebc_6af0_9c88_c6e3];

/// A digest, displayed as 40 hexadecimal digits. The default value, all zeros, is the digest of an empty data set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest([u64; LANES]);

impl Digest {
    /// Adds one piece of data. The order and the borders of the pieces matter: `ab`, `c` differs from `a`, `bc`.
    pub fn add(&mut self, piece: &[u8]) {
        self.add_word(piece.len() as u64);
        for chunk in piece.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.add_word(u64::from_le_bytes(word));
        }
    }

    pub fn add_number(&mut self, number: u64) {
        self.add(&number.to_le_bytes());
    }

    fn add_word(&mut self, word: u64) {
        for (lane, multiplier) in self.0.iter_mut().zip(MULTIPLIERS) {
            let mixed = lane.rotate_left(23) ^ word.wrapping_add(multiplier);
            let product = u128::from(mixed | 1) * u128::from(multiplier);
            *lane = (product as u64 ^ (product >> 64) as u64).wrapping_add(mixed);
        }
    }

    /// Adds the digest of another part. The order of the parts does not matter.
    pub fn combine(&mut self, other: Digest) {
        for (lane, other) in self.0.iter_mut().zip(other.0) {
            *lane = lane.wrapping_add(other);
        }
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}{:016x}{:08x}", self.0[0], self.0[1], self.0[2] as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest_of(pieces: &[&str]) -> Digest {
        let mut digest = Digest::default();
        pieces.iter().for_each(|piece| digest.add(piece.as_bytes()));
        digest
    }

    #[test]
    fn borders_and_order_of_pieces_matter() {
        let different = [
            digest_of(&[]),
            digest_of(&[""]),
            digest_of(&["ab", "c"]),
            digest_of(&["a", "bc"]),
            digest_of(&["c", "ab"]),
            digest_of(&["abc"]),
        ];
        for (at, one) in different.iter().enumerate() {
            assert!(different[at + 1..].iter().all(|other| other != one), "{one}");
        }
        assert_eq!(Digest::default().to_string(), "0".repeat(40));
        assert_eq!(digest_of(&["abc"]).to_string().len(), 40);
    }

    #[test]
    fn combining_ignores_the_order() {
        let (mut one, mut other) = (digest_of(&["x"]), digest_of(&["y"]));
        one.combine(digest_of(&["y"]));
        other.combine(digest_of(&["x"]));
        assert_eq!(one, other);
        assert_ne!(one, digest_of(&["x"]));
    }

    #[test]
    fn the_digest_has_a_fixed_value() {
        assert_eq!(digest_of(&["hello world"]).to_string(), "de3caa7bd64cbd4acda01ccb64840e29d4aad13c");
    }
}

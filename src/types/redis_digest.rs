//! The digest of a value as Redis and Valkey compute it, for DEBUG DIGEST-VALUE. `redis-cli --cluster fix` compares the
//! digests of different nodes.
//!
//! The digest depends on whether the key has an expiry. It ignores the expiry time and the expiries of hash fields.

use super::ValueKind;
use super::kind::with_kind;
use crate::base::sha1;
use crate::store::EntryRef;

#[derive(Default)]
pub(super) struct RedisDigest([u8; sha1::DIGEST_BYTES]);

impl RedisDigest {
    /// Adds a piece. The order of these pieces does not matter.
    pub fn combine(&mut self, piece: &[u8]) {
        self.0.iter_mut().zip(sha1::digest(piece)).for_each(|(byte, other)| *byte ^= other);
    }

    /// Adds a piece. The order of these pieces matters.
    pub fn add(&mut self, piece: &[u8]) {
        self.combine(piece);
        self.0 = sha1::digest(&self.0);
    }

    /// Adds a member or field with its score or value. The order of the pairs does not matter.
    pub fn combine_pair(&mut self, name: &[u8], value: &[u8]) {
        self.combine_sequence([name, value]);
    }

    /// Adds pieces whose order matters. The order of the sequences does not matter.
    pub fn combine_sequence(&mut self, pieces: impl IntoIterator<Item = impl AsRef<[u8]>>) {
        let mut sequence = RedisDigest::default();
        pieces.into_iter().for_each(|piece| sequence.add(piece.as_ref()));
        self.combine_digest(&sequence);
    }

    pub fn combine_digest(&mut self, other: &RedisDigest) {
        self.combine(&other.0);
    }

    /// Adds the number that Redis has for a type.
    pub fn add_type(&mut self, number: u32) {
        self.add(&number.to_be_bytes());
    }
}

/// Returns the digest as 40 hexadecimal digits.
pub fn of_value(entry: EntryRef<'_>) -> String {
    let mut digest = RedisDigest::default();
    with_kind!(entry.value_type(), Kind => Kind::redis_digest(entry, &mut digest));
    if entry.expiry_ms().is_some() {
        digest.combine(b"!!expire!!");
    }
    sha1::to_hex(&digest.0)
}

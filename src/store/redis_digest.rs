//! The digest of a value as Redis and Valkey compute it, for DEBUG DIGEST-VALUE. `redis-cli --cluster fix` compares the
//! digests of different nodes.
//!
//! The digest depends on whether the key has an expiry. It ignores the expiry time and the expiries of hash fields.

use super::array::{ALL_INDEXES, Array};
use super::collection::ValueType;
use super::entry::EntryRef;
use super::hash::HashRef;
use super::list::ListRef;
use super::set::SetRef;
use super::stream::{Stream, StreamId};
use super::zset::ZsetRef;
use crate::base::number::format_double_with_limit;
use crate::base::sha1;

#[derive(Default)]
struct RedisDigest([u8; sha1::DIGEST_BYTES]);

impl RedisDigest {
    /// Adds a piece. The order of these pieces does not matter.
    fn combine(&mut self, piece: &[u8]) {
        self.0.iter_mut().zip(sha1::digest(piece)).for_each(|(byte, other)| *byte ^= other);
    }

    /// Adds a piece. The order of these pieces matters.
    fn add(&mut self, piece: &[u8]) {
        self.combine(piece);
        self.0 = sha1::digest(&self.0);
    }

    /// Adds a member or field with its score or value. The order of the pairs does not matter.
    fn combine_pair(&mut self, name: &[u8], value: &[u8]) {
        let mut pair = RedisDigest::default();
        pair.add(name);
        pair.add(value);
        self.combine(&pair.0);
    }

    /// Redis adds a piece for each missing element, which can take for ever. So a huge span has another digest here.
    fn add_array(&mut self, array: &Array) {
        const SPAN_MAX: u64 = 1 << 22;
        if array.span() <= SPAN_MAX {
            (0..array.span()).for_each(|index| self.add(array.get(index).unwrap_or(b"(null)")));
        } else {
            array.range(ALL_INDEXES).for_each(|(index, value)| self.combine_pair(&index.to_be_bytes(), value));
        }
    }
}

/// Returns the digest as 40 hexadecimal digits.
pub fn of_value(entry: EntryRef<'_>) -> String {
    let mut digest = RedisDigest::default();
    let type_number: u32 = match entry.value_type() {
        ValueType::String => 0,
        ValueType::List => 1,
        ValueType::Set => 2,
        ValueType::Zset => 3,
        ValueType::Hash => 4,
        ValueType::Stream => 6,
        ValueType::Array => 7,
    };
    digest.add(&type_number.to_be_bytes());
    match entry.value_type() {
        ValueType::String => digest.add(entry.value()),
        ValueType::List => ListRef::new(entry).range(0, usize::MAX, |element| digest.add(&element.text())),
        ValueType::Set => SetRef::new(entry).iter().for_each(|member| digest.combine(&member.text())),
        ValueType::Zset => {
            for (member, score) in ZsetRef::new(entry).iter() {
                // Unlike in replies, 1000000000 is written as 1e+9.
                digest.combine_pair(&member, format_double_with_limit(score, 0.0).as_bytes());
            }
        }
        ValueType::Hash => {
            HashRef::new(entry).for_each(|field| digest.combine_pair(&field.name.text(), &field.value.text()));
        }
        ValueType::Stream => {
            for item in entry.downcast_large::<Stream>().entries.range(StreamId::MIN, StreamId::MAX) {
                digest.add(format!("{}.{}", item.id.ms, item.id.seq).as_bytes());
                for (field, value) in item.pairs() {
                    digest.add(&field.text());
                    digest.add(&value.text());
                }
            }
        }
        ValueType::Array => digest.add_array(entry.downcast_large()),
    }
    if entry.expiry_ms().is_some() {
        digest.combine(b"!!expire!!");
    }
    sha1::to_hex(&digest.0)
}

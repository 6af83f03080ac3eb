//! Digests of values and of whole entries, for comparing data sets.

use super::array::{ALL_INDEXES, Array};
use super::collection::ValueType;
use super::entry::EntryRef;
use super::hash::{HashField, HashRef};
use super::list::ListRef;
use super::set::SetRef;
use super::slot::DbIndex;
use super::stream::Stream;
use super::zset::ZsetRef;
use crate::base::digest::Digest;

/// Returns the digest of a value without its key. The digest depends on whether the key has an expiry, but not on the
/// time of the expiry.
pub fn of_value(entry: EntryRef<'_>) -> Digest {
    let mut digest = Digest::default();
    digest.add(entry.value_type().name().as_bytes());
    match entry.value_type() {
        ValueType::String => digest.add(entry.value()),
        ValueType::List => ListRef::new(entry).range(0, usize::MAX, |element| digest.add(&element.text())),
        ValueType::Set => digest.combine(SetRef::new(entry).digest()),
        ValueType::Zset => {
            let zset = ZsetRef::new(entry);
            digest.add_number(zset.len());
            for (member, score) in zset.iter() {
                digest.add(&member);
                digest.add_number(score.to_bits());
            }
        }
        ValueType::Hash => HashRef::new(entry).for_each(|field| digest.combine(of_field(field))),
        ValueType::Stream => entry.downcast_large::<Stream>().digest(&mut digest),
        ValueType::Array => {
            let array = entry.downcast_large::<Array>();
            digest.add_number(array.cursor);
            for (index, value) in array.range(ALL_INDEXES) {
                digest.add_number(index);
                digest.add(value);
            }
        }
    }
    digest.add_number(u64::from(entry.expiry_ms().is_some()));
    digest
}

fn of_field(field: HashField<'_>) -> Digest {
    let mut digest = Digest::default();
    digest.add(&field.name.text());
    digest.add(&field.value.text());
    digest.add_number(field.expiry_ms.unwrap_or(u64::MAX));
    digest
}

/// Returns the digest of an entry: its database, key, value and expiry time.
pub fn of_entry(db: DbIndex, entry: EntryRef<'_>) -> Digest {
    let mut digest = of_value(entry);
    digest.add_number(u64::from(db));
    digest.add(entry.key());
    digest.add_number(entry.expiry_ms().unwrap_or(u64::MAX));
    digest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Entry, StringEncoding};

    #[test]
    fn digests_depend_on_key_value_and_expiry() {
        let entry = |key: &str, value: &str, expiry_ms| {
            Entry::new_string(key.as_bytes(), value.as_bytes(), expiry_ms, StringEncoding::Auto, 1)
        };
        let plain = entry("k", "v", None);
        assert_eq!(of_value(plain.view()), of_value(entry("other", "v", None).view()));
        assert_ne!(of_value(plain.view()), of_value(entry("k", "w", None).view()));
        assert_ne!(of_value(plain.view()), of_value(entry("k", "v", Some(1)).view()));
        assert_eq!(of_value(entry("k", "v", Some(2)).view()), of_value(entry("k", "v", Some(1)).view()));
        assert_ne!(of_entry(0, plain.view()), of_entry(1, plain.view()));
        assert_ne!(of_entry(0, plain.view()), of_entry(0, entry("j", "v", None).view()));
        assert_ne!(of_entry(0, entry("k", "v", Some(2)).view()), of_entry(0, entry("k", "v", Some(1)).view()));
    }
}

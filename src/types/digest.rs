//! Digests of values and of whole entries, for comparing data sets.

use super::ValueKind;
use super::kind::with_kind;
use crate::base::digest::Digest;
use crate::store::{DbIndex, EntryRef};

/// Returns the digest of a value without its key. The digest depends on whether the key has an expiry, but not on the
/// time of the expiry.
pub fn of_value(entry: EntryRef<'_>) -> Digest {
    let mut digest = Digest::default();
    digest.add(entry.value_type().name().as_bytes());
    with_kind!(entry.value_type(), Kind => Kind::digest(entry, &mut digest));
    digest.add_number(u64::from(entry.expiry_ms().is_some()));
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

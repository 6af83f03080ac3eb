//! Converts entries of the store to values of the RDB format, and back. Snapshots, full syncs, DUMP and RESTORE use
//! this.

use crate::rdb::RdbValue;
use crate::store::{Entry, EntryRef, StringEncoding};

/// Returns the value of an entry, to write it in the RDB format.
pub fn to_rdb_value(entry: EntryRef<'_>) -> RdbValue<'_> {
    RdbValue::Stored(entry)
}

/// Creates an entry from a value that was read. The RDB format does not store the encoding of a string, so the encoding
/// is selected as for SET.
pub fn from_rdb_value(key: &[u8], value: RdbValue<'_>, expiry_ms: Option<u64>, access: u32) -> Entry {
    match value {
        RdbValue::String(bytes) => Entry::new_string(key, bytes, expiry_ms, StringEncoding::Auto, access),
        RdbValue::LongString(bytes) => Entry::from_long_string(key, bytes, expiry_ms, access),
        RdbValue::Decoded(collection) => collection.into_entry(key, expiry_ms, access),
        RdbValue::Stored(entry) => unreachable!("a stored {} can only be written", entry.value_type().name()),
    }
}

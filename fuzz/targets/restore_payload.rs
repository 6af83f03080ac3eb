//! Fuzz target: payloads for RESTORE with arbitrary content, and the payloads that DUMP makes of their values.
//!
//! For every input:
//! - Nothing panics, and no string is longer than [`EXPANSION_MAX`] times the input.
//! - A payload gives a value or an error, with a valid checksum or without.
//! - A decoded value can be encoded and decoded again without a change. So can the input as a string value.
#![no_main]

use cairn::base::crc64::crc64;
use cairn::rdb::RdbValue;
use cairn::rdb::convert::{from_rdb_value, to_rdb_value};
use cairn::rdb::payload::{PayloadBuffer, PayloadError, decode, encode};
use cairn::store::{Entry, StringEncoding};
use cairn::types::digest::of_value;
use libfuzzer_sys::fuzz_target;

/// Largest number of bytes that one compressed byte can stand for.
const EXPANSION_MAX: usize = 88;
const STRING_BYTES_MAX: u64 = 1 << 20;
/// The RDB version in the payloads, as in Redis 7.0.
const RDB_VERSION: u16 = 10;

/// Encodes the value of an entry, decodes the payload and compares both values.
fn check_round_trip(entry: &Entry) {
    for compressing in [false, true] {
        let payload = encode(to_rdb_value(entry.view()), compressing);
        let mut buffer = PayloadBuffer::default();
        let value = decode(&payload, STRING_BYTES_MAX, &mut buffer).expect("an encoded value can be decoded");
        let again = from_rdb_value(b"key", value, None, 0);
        assert_eq!(format!("{:?}", of_value(again.view())), format!("{:?}", of_value(entry.view())));
    }
}

fuzz_target!(|data: &[u8]| {
    let mut buffer = PayloadBuffer::default();
    let _ = decode(data, STRING_BYTES_MAX, &mut buffer);
    check_round_trip(&Entry::new_string(b"key", data, None, StringEncoding::Auto, 0));

    let mut with_checksum = [data, &RDB_VERSION.to_le_bytes()].concat();
    with_checksum.extend_from_slice(&crc64(0, &with_checksum).to_le_bytes());
    match decode(&with_checksum, STRING_BYTES_MAX, &mut buffer) {
        Ok(value) => {
            if let RdbValue::String(text) = value {
                assert!(text.len() <= data.len() * EXPANSION_MAX);
            }
            check_round_trip(&from_rdb_value(b"key", value, None, 0));
        }
        Err(error) => assert_ne!(error, PayloadError::VersionOrChecksum),
    }
});

//! The payload of DUMP and RESTORE: one value.
//!
//! ```text
//! type byte | value | [AUX field of a stream] | RDB version, 2 bytes | CRC64 of all bytes before it, 8 bytes; both little-endian
//! ```

use crate::base::crc64::crc64;
use crate::store::encoding_limits::EncodingLimits;
use crate::types::features::{Feature, FeatureSet};
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::error::RdbFault;
use crate::types::rdb::format::{CHECKSUM_BYTES, peer_of_version, version_for};
pub(super) use crate::types::rdb::value::add_footer;
use crate::types::rdb::value::{self, RdbValue, ValueBuffer};
use crate::types::stream::ActiveTimes;

const VERSION_BYTES: usize = 2;
/// From this version on, Redis sends the checksum 0 for the keys of moving slots.
const VERSION_WITH_OPTIONAL_CHECKSUM: u16 = 12;
/// Length of the version and the checksum at the end of a payload.
pub(super) const FOOTER_BYTES: usize = VERSION_BYTES + CHECKSUM_BYTES;

/// Why a payload is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PayloadError {
    VersionOrChecksum,
    Format,
    /// A type of value that Cairn does not support.
    UnsupportedType(String),
    /// See [`PayloadBuffer::limit_sketches`].
    NoRoom,
}

/// Memory for decoding payloads. It can be used for many payloads, one after the other.
#[derive(Default)]
pub struct PayloadBuffer {
    value: ValueBuffer,
    /// Whether to decode a payload with an unknown version (`rdb-version-check`).
    pub accepts_any_version: bool,
    was_portable: bool,
}

impl PayloadBuffer {
    /// Creates a buffer. `limits` determine the encoding of decoded collections.
    pub fn with_limits(limits: EncodingLimits) -> PayloadBuffer {
        PayloadBuffer { value: ValueBuffer::with_limits(limits), ..PayloadBuffer::default() }
    }

    /// Returns true if all versions of Redis from 7.0 on, and Valkey, can read the payload that was decoded last.
    pub fn was_portable(&self) -> bool {
        self.was_portable
    }

    /// Refuses a sketch that needs more than this memory. Its payload can be a hundred times smaller.
    pub fn limit_sketches(&mut self, bytes_max: Option<u64>) {
        self.value.sketch_bytes_max = bytes_max;
    }
}

/// Returns the payload of a value for Redis.
pub fn encode(value: RdbValue<'_>, compress: bool) -> Vec<u8> {
    encode_for(FeatureSet::REDIS_FORMAT, value, compress)
}

/// Returns the payload of a value for a server with the features `peer`.
pub fn encode_for(peer: FeatureSet, value: RdbValue<'_>, compress: bool) -> Vec<u8> {
    value::encode_payload(peer, &value, compress)
}

/// Returns the payload without version and checksum, or `None` if they are invalid.
pub(super) fn verify(payload: &[u8], accepts_any_version: bool) -> Option<(&[u8], FeatureSet)> {
    let (checked, checksum) = payload.split_last_chunk::<CHECKSUM_BYTES>()?;
    let (body, version) = checked.split_last_chunk::<VERSION_BYTES>()?;
    let (version, checksum) = (u16::from_le_bytes(*version), u64::from_le_bytes(*checksum));
    let peer = peer_of_version(version.into(), accepts_any_version)?;
    let is_unchecked = checksum == 0 && !peer.has(Feature::ValkeyRdb) && version >= VERSION_WITH_OPTIONAL_CHECKSUM;
    (is_unchecked || crc64(0, checked) == checksum).then_some((body, peer))
}

/// Returns true if Redis 7.0 and Valkey both know the version and the type of this valid payload. Valkey refuses the
/// version 0.
fn has_portable_format(payload: &[u8]) -> bool {
    let version = payload.len().checked_sub(FOOTER_BYTES).and_then(|at| payload[at..].first_chunk());
    let is_known = version
        .is_some_and(|version| (1..=version_for(FeatureSet::REDIS_FORMAT)).contains(&u16::from_le_bytes(*version)));
    is_known && payload.first().is_some_and(|type_byte| !value::is_expiring_hash(*type_byte))
}

/// Returns the payload with a corrected checksum.
pub fn with_valid_checksum(payload: &[u8]) -> Vec<u8> {
    let checked = payload.split_last_chunk::<CHECKSUM_BYTES>().map_or(payload, |(checked, _)| checked);
    [checked, &crc64(0, checked).to_le_bytes()].concat()
}

/// Decodes the value of a payload. Like Redis, ignores extra bytes between the value and the version. Fails if a string
/// is longer than `string_bytes_max`.
pub fn decode<'a>(
    payload: &[u8],
    string_bytes_max: u64,
    buffer: &'a mut PayloadBuffer,
) -> Result<RdbValue<'a>, PayloadError> {
    let (body, peer) = verify(payload, buffer.accepts_any_version).ok_or(PayloadError::VersionOrChecksum)?;
    (buffer.value.peer, buffer.value.active_times) = (peer, ActiveTimes::AfterValue);
    let mut source = ChecksumReader::from_bytes(body, string_bytes_max);
    let read = source.read_byte().and_then(|type_byte| value::read(&mut source, type_byte, b"", 0, &mut buffer.value));
    buffer.was_portable = has_portable_format(payload) && !source.has_unportable_part;
    read.map_err(|error| match error.fault {
        RdbFault::UnsupportedType { name, .. } => PayloadError::UnsupportedType(name),
        // In the old versions, an unknown type is damage.
        RdbFault::UnknownType { type_byte, .. } if !has_portable_format(payload) => {
            PayloadError::UnsupportedType(type_byte.to_string())
        }
        RdbFault::NoRoom => PayloadError::NoRoom,
        _ => PayloadError::Format,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a payload with `body` and a valid footer.
    fn with_footer(body: &[u8], version: u16) -> Vec<u8> {
        let mut payload = [body, &version.to_le_bytes()].concat();
        payload.extend_from_slice(&crc64(0, &payload).to_le_bytes());
        payload
    }

    fn decoded(payload: &[u8]) -> Result<Vec<u8>, PayloadError> {
        decode(payload, 1000, &mut PayloadBuffer::default()).map(|value| match value {
            RdbValue::String(bytes) => bytes.to_vec(),
            _ => panic!("not a string"),
        })
    }

    #[test]
    fn round_trips() {
        let long: Vec<u8> = b"words, words. ".repeat(50);
        for value in [&b""[..], b"x", b"12345", &long] {
            for compress in [false, true] {
                assert_eq!(decoded(&encode(RdbValue::String(value), compress)).as_deref(), Ok(value));
            }
        }
        assert!(encode(RdbValue::String(&long), true).len() < encode(RdbValue::String(&long), false).len());
        assert_eq!(encode(RdbValue::String(b"hi"), true), with_footer(b"\x00\x02hi", 10));
        assert_eq!(decoded(&with_footer(b"\x00\x02hi and more", 12)).as_deref(), Ok(&b"hi"[..]));
    }

    #[test]
    fn invalid_payloads_are_refused() {
        let payload = encode(RdbValue::String(b"hello"), true);
        for at in 0..payload.len() {
            let mut damaged = payload.clone();
            damaged[at] ^= 4;
            assert_eq!(decoded(&damaged), Err(PayloadError::VersionOrChecksum), "byte {at}");
            assert_eq!(decoded(&payload[..at]), Err(PayloadError::VersionOrChecksum), "{at} bytes");
        }
        assert_eq!(decoded(&with_footer(b"\x00\x02hi", 16)), Err(PayloadError::VersionOrChecksum));
        let [old, new] = [11, 12].map(|version| decoded(&[&b"\x00\x02hi"[..], &[version], &[0; 9]].concat()));
        assert_eq!((old, new), (Err(PayloadError::VersionOrChecksum), Ok(b"hi".to_vec())));
        for body in [&b""[..], b"\x00", b"\x00\x03hi", b"\x08", b"\xff", b"\x00\xc3\x02\x03\x00a", b"\x00\x50\x00"] {
            assert_eq!(decoded(&with_footer(body, 10)), Err(PayloadError::Format), "{body:?}");
        }
        let foreign = [&b"\x07\x81"[..], &crate::types::rdb::module_data::id(b"bloomfltr", 1).to_be_bytes()].concat();
        assert_eq!(decoded(&with_footer(&foreign, 10)), Err(PayloadError::UnsupportedType("bloomfltr".into())));
    }
}

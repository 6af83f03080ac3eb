//! The payload of FUNCTION DUMP and FUNCTION RESTORE: the code of function libraries.
//!
//! ```text
//! for each library: opcode FUNCTION | code: a string
//! RDB version, 2 bytes | CRC64 of all bytes before it, 8 bytes; both little-endian
//! ```

use super::payload::{FOOTER_BYTES, add_footer, verify};
use crate::types::features::FeatureSet;
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::format::opcode;
use crate::types::rdb::primitives::RdbEncoder;

/// FUNCTION LOAD accepts code up to `proto-max-bulk-len`, which can have any value. The payload limits the length.
const CODE_BYTES_MAX: u64 = u64::MAX;

/// Why a payload is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LibrariesError {
    VersionOrChecksum,
    /// An opcode other than FUNCTION.
    NoLibrary,
    Format,
}

pub fn encode<'a>(codes: impl Iterator<Item = &'a [u8]>, compress: bool) -> Vec<u8> {
    const INFALLIBLE: &str = "writing to memory does not fail";
    let mut encoder = RdbEncoder::new(Vec::new(), compress);
    for code in codes {
        encoder.write_byte(opcode::FUNCTION).expect(INFALLIBLE);
        encoder.write_string(code).expect(INFALLIBLE);
    }
    add_footer(encoder.out, FeatureSet::REDIS_FORMAT)
}

/// Returns the code of each library.
pub fn decode(payload: &[u8]) -> Result<Vec<Vec<u8>>, LibrariesError> {
    let (body, _) = verify(payload, false).ok_or(LibrariesError::VersionOrChecksum)?;
    let mut source = ChecksumReader::from_bytes(body, CODE_BYTES_MAX);
    let mut codes = Vec::new();
    while !source.is_at_end().map_err(|_| LibrariesError::Format)? {
        match source.read_byte() {
            Ok(opcode::FUNCTION) => {}
            Ok(_) => return Err(LibrariesError::NoLibrary),
            Err(_) => return Err(LibrariesError::Format),
        }
        let mut code = Vec::new();
        source.read_string(&mut code).map_err(|_| LibrariesError::Format)?;
        codes.push(code);
    }
    Ok(codes)
}

/// Decodes the payload at the start of `bytes`. Returns the code of each library, and the length of the payload.
pub fn decode_first(bytes: &[u8]) -> Result<(Vec<Vec<u8>>, usize), LibrariesError> {
    let mut source = ChecksumReader::from_bytes(bytes, CODE_BYTES_MAX);
    let mut code = Vec::new();
    while source.read_byte().map_err(|_| LibrariesError::Format)? == opcode::FUNCTION {
        code.clear();
        source.read_string(&mut code).map_err(|_| LibrariesError::Format)?;
    }
    // The last byte that was read is the first byte of the version.
    let length = source.offset() as usize - 1 + FOOTER_BYTES;
    let payload = bytes.get(..length).ok_or(LibrariesError::VersionOrChecksum)?;
    Ok((decode(payload)?, length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips() {
        let codes: [&[u8]; 3] = [b"#!lua name=a\n", &[b'x'; 100_000], b""];
        let payload = encode(codes.iter().copied(), true);
        assert_eq!(decode(&payload).unwrap(), codes);
        assert_eq!(decode(&encode(std::iter::empty(), true)).unwrap(), Vec::<Vec<u8>>::new());
    }

    #[test]
    fn invalid_payloads_are_refused() {
        let payload = encode([&b"#!lua name=a\n"[..]].into_iter(), true);
        for cut in 0..payload.len() {
            assert_eq!(decode(&payload[..cut]), Err(LibrariesError::VersionOrChecksum), "{cut}");
        }
        assert_eq!(
            decode(&add_footer(b"\x00\x01a".to_vec(), FeatureSet::REDIS_FORMAT)),
            Err(LibrariesError::NoLibrary)
        );
        assert_eq!(decode(&add_footer(b"\xf5\x05a".to_vec(), FeatureSet::REDIS_FORMAT)), Err(LibrariesError::Format));
    }
}

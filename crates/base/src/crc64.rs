//! The 64-bit checksum of RDB files and DUMP payloads: CRC-64-Jones, reflected, with the initial value 0.

use crc_fast::{CrcAlgorithm, Digest};

/// Continues `checksum` with `bytes` and returns the new checksum. The checksum of no bytes is 0.
pub fn crc64(checksum: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Redis, checksum);
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The polynomial 0xad93d23594c935a9 with its bits reversed.
    const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

    /// Computes the checksum by its definition, bit by bit.
    fn bitwise_crc64(bytes: &[u8]) -> u64 {
        bytes.iter().fold(0, |checksum, byte| {
            (0..8).fold(checksum ^ u64::from(*byte), |checksum, _| {
                (checksum >> 1) ^ if checksum & 1 == 1 { POLYNOMIAL } else { 0 }
            })
        })
    }

    #[test]
    fn agrees_with_the_definition_also_in_parts() {
        assert_eq!(crc64(0, b""), 0);
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        let bytes: Vec<u8> = (0..300u32).map(|number| (number * number % 251) as u8).collect();
        for len in 0..bytes.len() {
            let whole = crc64(0, &bytes[..len]);
            assert_eq!(whole, bitwise_crc64(&bytes[..len]), "{len} bytes");
            assert_eq!(crc64(crc64(0, &bytes[..len / 3]), &bytes[len / 3..len]), whole, "{len} bytes in parts");
        }
    }
}

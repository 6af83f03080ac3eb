//! Lengths and strings, the basic elements of RDB files.
//!
//! ```text
//! 00LLLLLL               a length of 6 bits
//! 01LLLLLL + 1 byte      a length of 14 bits
//! 10000000 + 4 bytes     a length of 32 bits
//! 10000001 + 8 bytes     a length of 64 bits; all lengths are big-endian
//! 11000000 + 1 byte      a string that is an integer of 8 bits
//! 11000001 + 2 bytes     a string that is an integer of 16 bits
//! 11000010 + 4 bytes     a string that is an integer of 32 bits; integers are signed and little-endian
//! 11000011               a compressed string: compressed length, original length, LZF data
//! ```
//! All other strings consist of a length and the bytes. An integer represents its shortest decimal text.

use std::io::{self, Read, Write};

use super::checksum_reader::{ChecksumReader, LATER_RESERVE_BYTES_MAX, RESERVE_BYTES_MAX};
use super::error::{RdbError, RdbFault};
use crate::base::lzf;
use crate::base::number::{DecimalText, parse_i64};
use crate::store::listpack::disputed;
use crate::types::features::FeatureSet;

const LENGTH_14_BITS: u8 = 0b01 << 6;
const LENGTH_32_BITS: u8 = 0x80;
const LENGTH_64_BITS: u8 = 0x81;
const INTEGER_8_BITS: u8 = 0xc0;
const INTEGER_16_BITS: u8 = 0xc1;
const INTEGER_32_BITS: u8 = 0xc2;
const COMPRESSED: u8 = 0xc3;

/// Length of the longest text that is stored as an integer: "-2147483648".
const INTEGER_TEXT_MAX: usize = 11;
/// Strings up to this length are never compressed.
const UNCOMPRESSED_BYTES_MAX: usize = 20;
/// Minimum number of bytes that compression must save.
const SAVED_BYTES_MIN: usize = 4;
/// Maximum capacity that a buffer keeps between two strings, in bytes.
const BUFFER_CAPACITY_MAX: usize = 1024 * 1024;

/// The header of a string: its length, or a special encoding.
enum StringHeader {
    Length(u64),
    /// The first byte of an integer or a compressed string.
    Encoded(u8),
}

fn clear_buffer(buffer: &mut Vec<u8>) {
    buffer.clear();
    buffer.shrink_to(BUFFER_CAPACITY_MAX);
}

impl<R: Read> ChecksumReader<R> {
    fn read_string_header(&mut self) -> Result<StringHeader, RdbError> {
        let first = self.read_byte()?;
        Ok(match first {
            0..LENGTH_14_BITS => StringHeader::Length(u64::from(first)),
            LENGTH_14_BITS..LENGTH_32_BITS => {
                StringHeader::Length(u64::from(u16::from_be_bytes([first - LENGTH_14_BITS, self.read_byte()?])))
            }
            LENGTH_32_BITS => StringHeader::Length(u64::from(u32::from_be_bytes(self.read_array()?))),
            LENGTH_64_BITS => StringHeader::Length(u64::from_be_bytes(self.read_array()?)),
            INTEGER_8_BITS.. => StringHeader::Encoded(first),
            _ => return Err(self.damaged_before(1, "an invalid length")),
        })
    }

    /// Creates an error whose offset is `bytes` before the current position.
    pub fn damaged_before(&self, bytes: u64, what: &'static str) -> RdbError {
        RdbError { offset: self.offset() - bytes, fault: RdbFault::Damaged(what) }
    }

    /// Reads a length, or another number that is stored as a length.
    pub fn read_length(&mut self) -> Result<u64, RdbError> {
        match self.read_string_header()? {
            StringHeader::Length(length) => Ok(length),
            StringHeader::Encoded(_) => Err(self.damaged_before(1, "a string instead of a length")),
        }
    }

    /// Reads a string into `out`, and replaces the old content of `out`.
    pub fn read_string(&mut self, out: &mut Vec<u8>) -> Result<(), RdbError> {
        clear_buffer(out);
        let header = self.read_string_header()?;
        self.read_string_content(header, out)
    }

    /// Like [`ChecksumReader::read_string`], for a listpack. Gives it the form of listpacks in memory.
    pub fn read_listpack(&mut self, out: &mut Vec<u8>) -> Result<(), RdbError> {
        self.read_string(out)?;
        self.has_unportable_part |= disputed::shorten(out);
        Ok(())
    }

    /// Gives `visit` a string in pieces, and needs little memory. Fails unless the string has the length `len`.
    pub(super) fn visit_string(&mut self, len: u64, mut visit: impl FnMut(&[u8])) -> Result<(), RdbError> {
        self.check_string_bytes(len)?;
        let mut text = Vec::new();
        let is_valid = match self.read_string_header()? {
            StringHeader::Length(found) if found == len => return self.visit_bytes(len, visit),
            StringHeader::Length(_) => false,
            StringHeader::Encoded(COMPRESSED) => {
                let (compressed_len, found) = (self.read_length()?, self.read_length()?);
                found == len && self.visit_compressed(compressed_len, len as usize, visit)?
            }
            header @ StringHeader::Encoded(_) => {
                self.read_string_content(header, &mut text)?;
                let is_valid = text.len() as u64 == len;
                if is_valid {
                    visit(&text);
                }
                is_valid
            }
        };
        if is_valid { Ok(()) } else { Err(self.damaged_before(0, "a string with a wrong length or content")) }
    }

    /// Returns false if the data is invalid, or does not give `len` bytes.
    fn visit_compressed(
        &mut self,
        mut unread_bytes: u64,
        mut len: usize,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<bool, RdbError> {
        const PART_BYTES: u64 = 16 << 10;
        // `window` has the last bytes of the output, which the next part can repeat.
        let (mut compressed, mut window) = (Vec::new(), Vec::new());
        while unread_bytes > 0 {
            let (part_bytes, old_bytes) = (unread_bytes.min(PART_BYTES), window.len());
            self.visit_bytes(part_bytes, |piece| compressed.extend_from_slice(piece))?;
            let Some(used_bytes) = lzf::decompress_part(&compressed, old_bytes + len, &mut window) else {
                return Ok(false);
            };
            visit(&window[old_bytes..]);
            (unread_bytes, len) = (unread_bytes - part_bytes, len - (window.len() - old_bytes));
            compressed.drain(..used_bytes);
            window.drain(..window.len().saturating_sub(lzf::DISTANCE_MAX));
        }
        Ok(compressed.is_empty() && len == 0)
    }

    #[inline]
    fn read_string_content(&mut self, header: StringHeader, out: &mut Vec<u8>) -> Result<(), RdbError> {
        let number = match header {
            StringHeader::Length(len) => return self.read_bytes(len, out),
            StringHeader::Encoded(COMPRESSED) => return self.read_compressed(out),
            StringHeader::Encoded(INTEGER_8_BITS) => i64::from(i8::from_le_bytes(self.read_array()?)),
            StringHeader::Encoded(INTEGER_16_BITS) => i64::from(i16::from_le_bytes(self.read_array()?)),
            StringHeader::Encoded(INTEGER_32_BITS) => i64::from(i32::from_le_bytes(self.read_array()?)),
            StringHeader::Encoded(_) => return Err(self.damaged_before(1, "an invalid string encoding")),
        };
        out.extend_from_slice(DecimalText::new(number).as_bytes());
        Ok(())
    }

    /// Skips a string. Does not check compressed data.
    pub fn skip_string(&mut self) -> Result<(), RdbError> {
        let bytes = match self.read_string_header()? {
            StringHeader::Length(len) => len,
            StringHeader::Encoded(COMPRESSED) => (self.read_length()?, self.read_length()?).0,
            StringHeader::Encoded(INTEGER_8_BITS) => 1,
            StringHeader::Encoded(INTEGER_16_BITS) => 2,
            StringHeader::Encoded(INTEGER_32_BITS) => 4,
            StringHeader::Encoded(_) => return Err(self.damaged_before(1, "an invalid string encoding")),
        };
        self.skip_bytes(bytes)
    }

    fn read_compressed(&mut self, out: &mut Vec<u8>) -> Result<(), RdbError> {
        let offset = self.offset() - 1;
        let (compressed_len, len) = (self.read_length()?, self.read_length()?);
        self.check_string_bytes(len)?;
        let fault = RdbFault::Damaged("an invalid compressed string");
        if len > compressed_len.saturating_mul(lzf::EXPANSION_MAX) {
            return Err(RdbError { offset, fault });
        }
        let mut compressed = std::mem::take(&mut self.compressed_buffer);
        clear_buffer(&mut compressed);
        self.check_string_bytes(compressed_len)?;
        // A long string is read in parts, so that its compressed bytes need little memory.
        let (mut unread_bytes, mut is_valid) = (compressed_len, true);
        while unread_bytes > 0 && is_valid {
            let part_bytes = unread_bytes.min(RESERVE_BYTES_MAX);
            self.read_bytes(part_bytes, &mut compressed)?;
            unread_bytes -= part_bytes;
            out.reserve_exact((len.min(LATER_RESERVE_BYTES_MAX) as usize).saturating_sub(out.len()));
            let used_bytes = lzf::decompress_part(&compressed, len as usize, out);
            is_valid = used_bytes.map(|used_bytes| compressed.drain(..used_bytes)).is_some();
        }
        is_valid &= compressed.is_empty() && out.len() as u64 == len;
        self.compressed_buffer = compressed;
        if is_valid { Ok(()) } else { Err(RdbError { offset, fault }) }
    }
}

/// Writes lengths and strings.
pub struct RdbEncoder<W> {
    pub out: W,
    /// The features of the reader determine the format of values. [`RdbEncoder::new`] sets the default.
    pub peer: FeatureSet,
    /// Whether to compress strings if this saves space.
    is_compressing: bool,
    compression_buffer: Vec<u8>,
}

impl<W: Write> RdbEncoder<W> {
    pub fn new(to: W, compressing: bool) -> RdbEncoder<W> {
        RdbEncoder {
            out: to,
            peer: FeatureSet::REDIS_FORMAT,
            is_compressing: compressing,
            compression_buffer: Vec::new(),
        }
    }

    #[inline]
    pub fn write_byte(&mut self, byte: u8) -> io::Result<()> {
        self.out.write_all(&[byte])
    }

    #[inline]
    pub fn write_length(&mut self, length: u64) -> io::Result<()> {
        if length < 1 << 6 {
            self.write_byte(length as u8)
        } else if length < 1 << 14 {
            let [high, low] = (length as u16).to_be_bytes();
            self.out.write_all(&[LENGTH_14_BITS | high, low])
        } else if let Ok(length) = u32::try_from(length) {
            self.write_byte(LENGTH_32_BITS)?;
            self.out.write_all(&length.to_be_bytes())
        } else {
            self.write_byte(LENGTH_64_BITS)?;
            self.out.write_all(&length.to_be_bytes())
        }
    }

    pub fn write_string(&mut self, string: &[u8]) -> io::Result<()> {
        if string.len() <= INTEGER_TEXT_MAX
            && let Some(number) = parse_i64(string)
            && let Ok(number) = i32::try_from(number)
        {
            return self.write_integer(number);
        }
        if self.is_compressing && string.len() > UNCOMPRESSED_BYTES_MAX {
            clear_buffer(&mut self.compression_buffer);
            if lzf::compress(string, string.len() - SAVED_BYTES_MIN, &mut self.compression_buffer) {
                self.write_byte(COMPRESSED)?;
                self.write_length(self.compression_buffer.len() as u64)?;
                self.write_length(string.len() as u64)?;
                return self.out.write_all(&self.compression_buffer);
            }
        }
        self.write_length(string.len() as u64)?;
        self.out.write_all(string)
    }

    /// Begins a string of `len` bytes that is written in parts. `part_bytes` is the total length of the compressed
    /// parts. It is used only with compression.
    pub fn begin_string_parts(&mut self, len: u64, part_bytes: u64) -> io::Result<()> {
        if self.is_compressing {
            self.write_byte(COMPRESSED)?;
            self.write_length(part_bytes)?;
        }
        self.write_length(len)
    }

    /// Writes a part of a string. Compressed parts can be joined, because LZF data has no header and no end mark.
    pub fn write_string_part(&mut self, part: &[u8]) -> io::Result<()> {
        if !self.is_compressing {
            return self.out.write_all(part);
        }
        let fits = lzf::compress(part, usize::MAX, &mut self.compression_buffer);
        assert!(fits, "a part is short");
        self.out.write_all(&self.compression_buffer)
    }

    fn write_integer(&mut self, number: i32) -> io::Result<()> {
        if let Ok(number) = i8::try_from(number) {
            self.out.write_all(&[INTEGER_8_BITS, number as u8])
        } else if let Ok(number) = i16::try_from(number) {
            self.write_byte(INTEGER_16_BITS)?;
            self.out.write_all(&number.to_le_bytes())
        } else {
            self.write_byte(INTEGER_32_BITS)?;
            self.out.write_all(&number.to_le_bytes())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(string: &[u8], compressing: bool) -> Vec<u8> {
        let mut encoder = RdbEncoder::new(Vec::new(), compressing);
        encoder.write_string(string).unwrap();
        encoder.out
    }

    fn unpacked(bytes: &[u8]) -> Result<Vec<u8>, String> {
        let mut source = ChecksumReader::from_bytes(bytes, 1 << 32);
        let mut out = b"left over".to_vec();
        source.read_string(&mut out).map_err(|error| error.to_string())?;
        assert!(source.is_at_end().unwrap());
        Ok(out)
    }

    #[test]
    fn strings_have_the_shortest_encoding() {
        for (string, bytes) in [
            ("", &b"\x00"[..]),
            ("x", b"\x01x"),
            ("0", b"\xc0\x00"),
            ("-1", b"\xc0\xff"),
            ("127", b"\xc0\x7f"),
            ("-128", b"\xc0\x80"),
            ("128", b"\xc1\x80\x00"),
            ("-129", b"\xc1\x7f\xff"),
            ("32767", b"\xc1\xff\x7f"),
            ("-32768", b"\xc1\x00\x80"),
            ("32768", b"\xc2\x00\x80\x00\x00"),
            ("2147483647", b"\xc2\xff\xff\xff\x7f"),
            ("-2147483648", b"\xc2\x00\x00\x00\x80"),
            ("2147483648", b"\x0a2147483648"),
            ("-2147483649", b"\x0b-2147483649"),
            ("00012", b"\x0500012"),
            ("-0", b"\x02-0"),
            ("+1", b"\x02+1"),
            ("aaaaaaaaaaaaaaaaaaaa", b"\x14aaaaaaaaaaaaaaaaaaaa"),
            ("aaaaaaaaaaaaaaaaaaaaa", b"\xc3\x05\x15\x00a\xe0\x0b\x00"),
        ] {
            assert_eq!(packed(string.as_bytes(), true), bytes, "{string}");
            assert_eq!(unpacked(bytes).as_deref(), Ok(string.as_bytes()));
        }
        assert_eq!(packed(&[b'a'; 21], false)[..2], [21, b'a']);
    }

    #[test]
    fn lengths_have_the_shortest_encoding() {
        for (length, bytes) in [
            (63, &[63][..]),
            (64, &[0x40, 64]),
            (16_383, &[0x7f, 0xff]),
            (16_384, &[0x80, 0, 0, 0x40, 0]),
            (u64::from(u32::MAX), &[0x80, 255, 255, 255, 255]),
            (1 << 32, &[0x81, 0, 0, 0, 1, 0, 0, 0, 0]),
        ] {
            let mut encoder = RdbEncoder::new(Vec::new(), false);
            encoder.write_length(length).unwrap();
            assert_eq!(encoder.out, bytes);
            assert_eq!(ChecksumReader::from_bytes(bytes, 0).read_length().unwrap(), length);
        }
        for len in [63, 64, 16_383, 16_384, 100_000] {
            let string: Vec<u8> = (0..len).map(|index: usize| (index % 7) as u8).collect();
            assert_eq!(unpacked(&packed(&string, false)).unwrap(), string);
            let small = packed(&string, true);
            assert!(small.len() < 30 + len / 20 && unpacked(&small).unwrap() == string);
        }
    }

    #[test]
    fn errors_have_the_offset_of_the_invalid_byte() {
        for (bytes, error) in [
            (&b"\x05abc"[..], "RDB: the file is incomplete and ends at offset 4"),
            (b"\x81\x10\x00\x00\x00\x00\x00\x00\x00x", "RDB: a string of 1152921504606846976 bytes at offset 9"),
            (b"\x82", "RDB: an invalid length at offset 0"),
            (b"\xc4", "RDB: an invalid string encoding at offset 0"),
            (b"\xc3\xc0\x05", "RDB: a string instead of a length at offset 1"),
            (b"\xc3\x02\x03\x00a", "RDB: an invalid compressed string at offset 0"),
            (b"\xc3\x02\x80\x10\x00\x00\x00\x00a", "RDB: an invalid compressed string at offset 0"),
            (b"\xc2\x01", "RDB: the file is incomplete and ends at offset 2"),
        ] {
            let found = unpacked(bytes).unwrap_err();
            assert!(found.starts_with(error), "{found}");
        }
        assert!(unpacked(b"\x80\xff\xff\xff\xffx").unwrap_err().starts_with("RDB: the file is incomplete"));
    }
}

//! Strings.

use std::io::{self, Read, Write};

use super::RdbValue;
use crate::rdb::checksum_reader::ChecksumReader;
use crate::rdb::error::RdbError;
use crate::rdb::primitives::RdbEncoder;

/// A string of at least this length takes the buffer with it.
const LONG_STRING_BYTES_MIN: usize = 4 << 20;

pub fn read<'a, R: Read>(source: &mut ChecksumReader<R>, bytes: &'a mut Vec<u8>) -> Result<RdbValue<'a>, RdbError> {
    source.read_string(bytes)?;
    if bytes.len() < LONG_STRING_BYTES_MIN {
        return Ok(RdbValue::String(bytes));
    }
    bytes.shrink_to_fit();
    Ok(RdbValue::LongString(std::mem::take(bytes)))
}

pub fn write<W: Write>(encoder: &mut RdbEncoder<W>, bytes: &[u8]) -> io::Result<()> {
    encoder.write_string(bytes)
}

//! Skips the data that modules of Redis write to RDB files.
//!
//! ```text
//! a value, or MODULE_AUX:  the id of the module, a length; items
//! KEY_META:                a count, then for each: 4 bytes; items
//! items:                   a tag and its data for each; then the tag 0
//! ```

use std::io::Read;

use super::checksum_reader::ChecksumReader;
use super::error::RdbError;

/// The type byte of a value of a module.
pub(super) const VALUE: u8 = 7;

/// Skips a value or MODULE_AUX. Returns the name of the module.
pub(super) fn skip<R: Read>(source: &mut ChecksumReader<R>) -> Result<String, RdbError> {
    let id = source.read_length()?;
    skip_items(source).map(|()| name(id))
}

pub(super) fn skip_key_metadata<R: Read>(source: &mut ChecksumReader<R>) -> Result<String, RdbError> {
    (0..source.read_length()?).try_for_each(|_| source.skip_bytes(4).and_then(|()| skip_items(source)))?;
    Ok("key metadata".into())
}

fn skip_items<R: Read>(source: &mut ChecksumReader<R>) -> Result<(), RdbError> {
    loop {
        match source.read_length()? {
            0 => return Ok(()),
            // Signed and unsigned integers.
            1 | 2 => drop(source.read_length()?),
            // Floats and doubles.
            3 => source.skip_bytes(4)?,
            4 => source.skip_bytes(8)?,
            5 => source.skip_string()?,
            _ => return Err(source.damaged_before(1, "an unknown tag in the data of a module")),
        }
    }
}

/// Returns the name in a module id. The id has nine characters of 6 bits each, and then 10 bits for the version.
fn name(id: u64) -> String {
    const CHARACTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|index| CHARACTERS[(id >> (58 - 6 * index)) as usize & 0x3f] as char).collect()
}

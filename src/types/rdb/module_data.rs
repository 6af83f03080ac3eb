//! The data that modules of Redis write to RDB files. Unknown data can be skipped.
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
pub(crate) const VALUE: u8 = 7;

/// The tags of items.
pub(crate) mod tag {
    pub const END: u64 = 0;
    pub const SIGNED: u64 = 1;
    pub const UNSIGNED: u64 = 2;
    pub const FLOAT: u64 = 3;
    pub const DOUBLE: u64 = 4;
    pub const STRING: u64 = 5;
}

const UNKNOWN_TAG: &str = "an unknown tag in the data of a module";

const NAME_CHARACTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Skips the items of MODULE_AUX. Returns false if they hold no data: the search module of Redis Stack writes counts
/// of 0 to each file.
pub(crate) fn skip_aux<R: Read>(source: &mut ChecksumReader<R>) -> Result<bool, RdbError> {
    // The first item says if the data comes before or after the keys.
    Ok(skip_item(source)?.is_some() && skip_rest(source)?)
}

/// An item. A signed integer has the same bytes as an unsigned one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ModuleItem {
    Integer(u64),
    Double(f64),
    String(Vec<u8>),
}

/// Reads items up to their end. Returns `None` and skips the rest if they need more than `bytes_max` bytes of memory.
pub(crate) fn read_items<R: Read>(
    source: &mut ChecksumReader<R>,
    bytes_max: usize,
) -> Result<Option<Vec<ModuleItem>>, RdbError> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    while bytes <= bytes_max {
        bytes += size_of::<ModuleItem>();
        items.push(match source.read_length()? {
            tag::END => return Ok(Some(items)),
            tag::SIGNED | tag::UNSIGNED => ModuleItem::Integer(source.read_length()?),
            tag::FLOAT => ModuleItem::Double(f32::from_le_bytes(source.read_array()?).into()),
            tag::DOUBLE => ModuleItem::Double(f64::from_le_bytes(source.read_array()?)),
            tag::STRING => {
                let mut string = Vec::new();
                source.read_string(&mut string)?;
                bytes += string.len();
                ModuleItem::String(string)
            }
            _ => return Err(source.damaged_before(1, UNKNOWN_TAG)),
        });
    }
    skip_items(source).map(|()| None)
}

pub(crate) fn skip_key_metadata<R: Read>(source: &mut ChecksumReader<R>) -> Result<String, RdbError> {
    (0..source.read_length()?).try_for_each(|_| source.skip_bytes(4).and_then(|()| skip_items(source)))?;
    Ok("key metadata".into())
}

pub(crate) fn skip_items<R: Read>(source: &mut ChecksumReader<R>) -> Result<(), RdbError> {
    skip_rest(source).map(drop)
}

/// Skips items up to their end. Returns true if any of them is not the integer 0.
fn skip_rest<R: Read>(source: &mut ChecksumReader<R>) -> Result<bool, RdbError> {
    let mut has_data = false;
    while let Some(is_data) = skip_item(source)? {
        has_data |= is_data;
    }
    Ok(has_data)
}

/// Skips one item. Returns `None` at the end, false for the integer 0, and otherwise true.
fn skip_item<R: Read>(source: &mut ChecksumReader<R>) -> Result<Option<bool>, RdbError> {
    match source.read_length()? {
        tag::END => return Ok(None),
        tag::SIGNED | tag::UNSIGNED => return Ok(Some(source.read_length()? != 0)),
        tag::FLOAT => source.skip_bytes(4)?,
        tag::DOUBLE => source.skip_bytes(8)?,
        tag::STRING => source.skip_string()?,
        _ => return Err(source.damaged_before(1, UNKNOWN_TAG)),
    }
    Ok(Some(true))
}

/// Returns the id of a module's type.
pub(crate) const fn id(name: &[u8; 9], version: u8) -> u64 {
    let (mut id, mut index) = (0, 0);
    while index < name.len() {
        let mut code = 0;
        while NAME_CHARACTERS[code] != name[index] {
            code += 1;
        }
        (id, index) = (id << 6 | code as u64, index + 1);
    }
    id << 10 | version as u64
}

/// Returns the version in an id that [`id`] has made.
pub(crate) fn version(id: u64) -> u8 {
    id as u8
}

/// Returns the name in a module id. The id has nine characters of 6 bits each, and then 10 bits for the version.
pub(crate) fn name(id: u64) -> String {
    (0..9).map(|index| NAME_CHARACTERS[(id >> (58 - 6 * index)) as usize & 0x3f] as char).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_counts_of_zero_are_no_data() {
        for (items, has_data) in
            [(&b"\x02\x01\x02\0\0"[..], false), (b"\x02\x02\x02\x01\0", true), (b"\x02\x01\x05\0\0", true)]
        {
            let mut source = ChecksumReader::from_bytes(items, 100);
            assert_eq!((skip_aux(&mut source).unwrap(), source.offset()), (has_data, 5));
        }
        assert_eq!(name(id(b"ReJSON-RL", 3)), "ReJSON-RL");
    }
}

//! The header of the file `replication`: the values that change seldom.

use std::io;

use bytes::{Buf, BufMut};

use super::HEADER_BYTES;

const MAGIC: &[u8; 8] = b"CAIRNREP";
const VERSION: u32 = 3;
/// Encodes `synced_records: None`.
const NOT_SYNCED: u64 = u64::MAX;
const FURTHER_FEATURE_BYTES: usize = size_of::<u64>() - 2;
const CHECKSUM_AT: usize = HEADER_BYTES - 4;

/// The numbers that give the length of the file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub lanes: usize,
    /// Version 1 has no queues.
    pub queues: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamHeader {
    /// Number of blocks in the ring.
    pub blocks: u32,
    /// The stream has no bytes before this offset.
    pub first_offset: u64,
    /// Sum of the sequence numbers of all slots when the counters of the lanes were 0.
    pub base_records: u64,
    /// Sum of the sequence numbers when the log and these files were synced, at the stop of the server.
    pub synced_records: Option<u64>,
    /// Names the run of the operating system. Empty if it is unknown.
    pub boot_id: Vec<u8>,
    /// The replication ids, in the encoding of the layer `replication`.
    pub ids: Vec<u8>,
    /// A random number for the checksums of the blocks. It changes when the files get another stream.
    pub salt: u64,
    /// True for the versions 1 and 2. Their sums lack the records of the migration to disk format 3.
    pub is_before_migration: bool,
    pub newer_writes: NewerWrites,
    /// Names and values of the directives with which a Redis primary has run its writes. `None` if they are unknown.
    pub write_defaults: Option<Vec<Vec<u8>>>,
}

/// Describes the writes in the stream that an older replica cannot run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewerWrites {
    /// The features that these writes use, as bits of `types/features.rs`.
    pub features: u64,
    /// No such write begins at this offset or later.
    pub end_offset: u64,
}

impl NewerWrites {
    /// Adds features. If there are any, the end offset becomes unlimited, because more such writes can follow.
    pub fn with(self, features: u64) -> NewerWrites {
        if features == 0 { self } else { NewerWrites { features: self.features | features, end_offset: u64::MAX } }
    }
}

impl StreamHeader {
    /// Fails if the write defaults do not fit.
    pub(super) fn encode(&self, lanes: usize) -> io::Result<Vec<u8>> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(VERSION);
        bytes.put_u32_le(lanes as u32);
        bytes.put_u64_le(self.first_offset);
        bytes.put_u64_le(self.base_records);
        bytes.put_u64_le(self.synced_records.unwrap_or(NOT_SYNCED));
        bytes.put_u32_le(self.blocks);
        put_text(&mut bytes, &self.boot_id);
        put_text(&mut bytes, &self.ids);
        bytes.put_u64_le(self.salt);
        // The features are in three places, so that the files of earlier releases have zeros for the later features.
        let [first, second, further @ ..] = self.newer_writes.features.to_le_bytes();
        bytes.put_u8(first);
        bytes.put_u64_le(self.newer_writes.end_offset);
        bytes.put_u8(second);
        assert!(bytes.len() <= CHECKSUM_AT, "the boot id and the replication ids have a limited length");
        bytes.put_u16_le(self.write_defaults.as_ref().map_or(0, |words| 1 + words.len() as u16));
        self.write_defaults.iter().flatten().for_each(|word| put_text(&mut bytes, word));
        bytes.put_slice(&further);
        if bytes.len() > CHECKSUM_AT {
            return Err(io::Error::other("the ts-compaction-policy of the primary is too long"));
        }
        bytes.resize(CHECKSUM_AT, 0);
        bytes.put_u32_le(crc32fast::hash(&bytes));
        Ok(bytes)
    }

    /// Returns the header and the layout, or `None` if the bytes are invalid or have an unknown version.
    pub(super) fn decode(bytes: &[u8; HEADER_BYTES]) -> Option<(StreamHeader, Layout)> {
        let (content, checksum) = bytes.split_at(CHECKSUM_AT);
        let mut rest = content.strip_prefix(MAGIC)?;
        if checksum != crc32fast::hash(content).to_le_bytes() {
            return None;
        }
        let version = rest.get_u32_le();
        let layout = match (version, rest.get_u32_le() as usize) {
            (1, lanes) => Layout { lanes, queues: 0 },
            (2..=VERSION, lanes) => Layout { lanes, queues: lanes },
            _ => return None,
        };
        let (first_offset, base_records) = (rest.get_u64_le(), rest.get_u64_le());
        let synced_records = Some(rest.get_u64_le()).filter(|records| *records != NOT_SYNCED);
        let blocks = Some(rest.get_u32_le()).filter(|blocks| *blocks > 0)?;
        let (boot_id, ids) = (get_text(&mut rest)?, get_text(&mut rest)?);
        let (salt, is_before_migration) = (rest.try_get_u64_le().ok()?, version < 3);
        // Earlier versions have a digest of the catalog here.
        rest.split_off(..if is_before_migration { 8 } else { 0 })?;
        let (first, end_offset, second) =
            (rest.try_get_u8().ok()?, rest.try_get_u64_le().ok()?, rest.try_get_u8().ok()?);
        let write_defaults = match rest.try_get_u16_le().ok()?.checked_sub(1) {
            Some(count) => Some((0..count).map(|_| get_text(&mut rest)).collect::<Option<_>>()?),
            None => None,
        };
        // In a file of an earlier release, the write defaults can leave no room for further features.
        let further = rest.try_get_uint_le(FURTHER_FEATURE_BYTES).unwrap_or(0);
        let features = further << 16 | u64::from(u16::from_le_bytes([first, second]));
        let newer_writes = NewerWrites { features, end_offset };
        Some((
            StreamHeader {
                blocks,
                first_offset,
                base_records,
                synced_records,
                boot_id,
                ids,
                salt,
                is_before_migration,
                newer_writes,
                write_defaults,
            },
            layout,
        ))
    }
}

fn put_text(bytes: &mut Vec<u8>, text: &[u8]) {
    bytes.put_u16_le(text.len() as u16);
    bytes.put_slice(text);
}

fn get_text(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let length = usize::from(rest.try_get_u16_le().ok()?);
    rest.split_off(..length).map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header_with(words: Option<&[&str]>) -> StreamHeader {
        let write_defaults = words.map(|words| words.iter().map(|word| word.as_bytes().to_vec()).collect());
        StreamHeader { blocks: 2, write_defaults, ..StreamHeader::default() }
    }

    #[test]
    fn write_defaults_have_a_fixed_encoding() {
        for (words, expected) in [
            (None, &b"\0\0"[..]),
            (Some(&[][..]), b"\x01\0"),
            (Some(&["bf-initial-size", "9"]), b"\x03\0\x0f\0bf-initial-size\x01\09"),
        ] {
            let header = header_with(words);
            let bytes = header.encode(1).unwrap();
            assert_eq!(&bytes[66..66 + expected.len()], expected);
            assert_eq!(StreamHeader::decode(&bytes.try_into().unwrap()).unwrap().0, header);
        }
    }

    #[test]
    fn the_first_16_features_keep_their_places() {
        let newer_writes = NewerWrites { features: 0x0807_0605_0403_0201, end_offset: 9 };
        for (words, encoded) in [(None, &b"\0\0"[..]), (Some(&["a"][..]), b"\x02\0\x01\0a")] {
            let header = StreamHeader { newer_writes, ..header_with(words) };
            let bytes = header.encode(1).unwrap();
            let expected = [&[1, 9, 0, 0, 0, 0, 0, 0, 0, 2], encoded, &[3, 4, 5, 6, 7, 8, 0]].concat();
            assert_eq!(bytes[56..56 + expected.len()], expected);
            assert_eq!(StreamHeader::decode(&bytes.try_into().unwrap()).unwrap().0, header);
        }
    }

    #[test]
    fn write_defaults_that_do_not_fit_are_refused() {
        for bytes in [HEADER_BYTES, 1 << 16] {
            assert!(header_with(Some(&["ts-compaction-policy", &"x".repeat(bytes)])).encode(1).is_err());
        }
    }
}

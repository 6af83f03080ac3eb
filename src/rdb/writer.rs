//! Writes RDB files.
//!
//! The caller writes the header, the databases and the keys in the order of the file format, and then calls
//! [`RdbWriter::finish`]. The writer has a buffer. It does not sync the file.

use std::io::{self, Write};

use cairn_search::Definitions;

use super::checksum_writer::ChecksumWriter;
use super::indexes;
use crate::base::number::DecimalText;
use crate::base::version::REDIS_VERSION;
use crate::store::DbIndex;
use crate::store::placement::Rules;
use crate::store::value_reader::Item;
use crate::types::features::{Feature, FeatureSet};
use crate::types::rdb::format::{SavedKey, magic_for, opcode};
use crate::types::rdb::primitives::RdbEncoder;
use crate::types::rdb::value;
use crate::types::{LargeKey, stream};

#[derive(Clone, Copy, Debug)]
pub struct RdbWriteOptions {
    /// The directive `rdbcompression`.
    pub compression: bool,
    /// The directive `rdbchecksum`.
    pub checksum: bool,
    /// The features of the server that reads the file.
    pub peer: FeatureSet,
    /// Replaces the version in the format of Redis. The content of the file stays the same.
    pub version: Option<u16>,
}

impl Default for RdbWriteOptions {
    fn default() -> Self {
        RdbWriteOptions { compression: true, checksum: true, peer: FeatureSet::REDIS_FORMAT, version: None }
    }
}

pub struct RdbWriter<W> {
    encoder: RdbEncoder<ChecksumWriter<W>>,
}

impl<W: Write> RdbWriter<W> {
    pub fn new(to: W, options: RdbWriteOptions) -> io::Result<RdbWriter<W>> {
        let mut encoder = RdbEncoder::new(ChecksumWriter::new(to, options.checksum), options.compression);
        encoder.peer = options.peer;
        match options.version.filter(|_| !options.peer.has(Feature::ValkeyRdb)) {
            Some(version) => write!(encoder.out, "REDIS{version:04}")?,
            None => encoder.out.write_all(magic_for(options.peer))?,
        }
        Ok(RdbWriter { encoder })
    }

    pub fn peer(&self) -> FeatureSet {
        self.encoder.peer
    }

    /// Writes the AUX fields that Redis writes at the start of each file.
    pub fn write_header(
        &mut self,
        created_seconds: u64,
        used_memory_bytes: u64,
        append_only_base: bool,
    ) -> io::Result<()> {
        let number = |number: u64| DecimalText::new(i64::try_from(number).unwrap_or(i64::MAX));
        self.write_aux(b"redis-ver", REDIS_VERSION.as_bytes())?;
        self.write_aux(b"redis-bits", b"64")?;
        self.write_aux(b"ctime", number(created_seconds).as_bytes())?;
        self.write_aux(b"used-mem", number(used_memory_bytes).as_bytes())?;
        self.write_aux(b"aof-base", if append_only_base { b"1" } else { b"0" })
    }

    pub fn write_aux(&mut self, name: &[u8], value: &[u8]) -> io::Result<()> {
        self.encoder.write_byte(opcode::AUX)?;
        self.encoder.write_string(name)?;
        self.encoder.write_string(value)
    }

    /// Writes the items of the catalog. They must come before the first database.
    /// The rules and the versions of indexes become AUX fields, which Redis ignores.
    pub fn write_catalog<'e>(&mut self, entries: impl Iterator<Item = &'e [u8]>) -> io::Result<()> {
        let mut definitions = Vec::new();
        for entry in entries {
            if let Some(definition) = cairn_search::Item::decode(entry) {
                definitions.push(definition);
            } else if Definitions::is_stored_form(entry) {
                self.write_aux(indexes::VERSIONS_FIELD, entry)?;
            } else if Rules::is_stored_form(entry) {
                self.write_aux(super::RULES_FIELD, entry)?;
            } else if entry.starts_with(super::TRANSACTION_MAGIC) {
                self.write_aux(super::TRANSACTION_FIELD, entry)?;
            } else {
                self.encoder.write_byte(opcode::FUNCTION)?;
                self.encoder.write_string(entry)?;
            }
        }
        indexes::write(&mut self.encoder, &definitions)
    }

    /// Starts a database. The following keys belong to it.
    pub fn select_db(&mut self, db: u64) -> io::Result<()> {
        select_db(&mut self.encoder, db)
    }

    /// Writes the number of keys in the database, so that a reader can allocate its tables.
    pub fn resize_db(&mut self, keys: u64, expiring: u64) -> io::Result<()> {
        self.encoder.write_byte(opcode::RESIZE_DB)?;
        self.encoder.write_length(keys)?;
        self.encoder.write_length(expiring)
    }

    pub fn write_key(&mut self, saved: &SavedKey<'_>) -> io::Result<()> {
        write_key(&mut self.encoder, saved)
    }

    /// Writes keys that [`RdbWriteOptions`] has encoded. Database 0 must be selected.
    pub fn write_encoded(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.encoder.out.write_all(bytes)
    }

    /// Returns the size of the file so far, in bytes.
    pub fn bytes_written(&self) -> u64 {
        self.encoder.out.bytes_written()
    }

    /// Writes the end of the file and the checksum. Flushes and returns the inner writer.
    pub fn finish(self) -> io::Result<W> {
        let mut sink = self.encoder.out;
        sink.write_all(&[opcode::END])?;
        let checksum = sink.checksum()?;
        sink.write_all(&checksum.to_le_bytes())?;
        sink.finish()
    }
}

/// Encodes keys apart from the file, for [`RdbWriter::write_encoded`]. Each result begins and ends in database 0, so the
/// results can be written in any order. A large key consists of its start, its items and its end.
impl RdbWriteOptions {
    pub fn encode_keys<'k>(self, db: DbIndex, mut keys: impl Iterator<Item = SavedKey<'k>>, out: &mut Vec<u8>) {
        self.encode(out, |encoder| {
            switch_db(encoder, 0, db)?;
            keys.try_for_each(|saved| write_key(encoder, &saved))?;
            switch_db(encoder, db, 0)
        });
    }

    /// `item_bytes` is the encoded length of all items. See [`LargeKey::needs_item_bytes`].
    pub fn encode_start(self, key: &LargeKey, item_bytes: u64, out: &mut Vec<u8>) {
        self.encode(out, |encoder| {
            switch_db(encoder, 0, key.db)?;
            // The key of a stream follows its active times, as `Item::StreamStart`.
            stream::begin_active_times(encoder, key)
                .unwrap_or_else(|| write_large_key(encoder, key).and_then(|()| key.write_start(encoder, item_bytes)))
        });
    }

    pub fn encode_items(self, key: &LargeKey, items: &[Item<'_>], out: &mut Vec<u8>) {
        self.encode(out, |encoder| {
            items.iter().try_for_each(|item| {
                if let Item::StreamStart = item {
                    write_large_key(encoder, key)?;
                }
                key.write_item(encoder, *item)
            })
        });
    }

    pub fn encode_end(self, key: &LargeKey, out: &mut Vec<u8>) {
        self.encode(out, |encoder| {
            key.write_end(encoder)?;
            switch_db(encoder, key.db, 0)
        });
    }

    fn encode(self, out: &mut Vec<u8>, write: impl FnOnce(&mut RdbEncoder<&mut Vec<u8>>) -> io::Result<()>) {
        let mut encoder = RdbEncoder::new(out, self.compression);
        encoder.peer = self.peer;
        write(&mut encoder).expect("writing to memory does not fail");
    }
}

fn select_db<W: Write>(encoder: &mut RdbEncoder<W>, db: u64) -> io::Result<()> {
    encoder.write_byte(opcode::SELECT_DB)?;
    encoder.write_length(db)
}

fn switch_db<W: Write>(encoder: &mut RdbEncoder<W>, from: DbIndex, to: DbIndex) -> io::Result<()> {
    if from == to { Ok(()) } else { select_db(encoder, u64::from(to)) }
}

fn write_expiry<W: Write>(encoder: &mut RdbEncoder<W>, expiry_ms: Option<u64>) -> io::Result<()> {
    let Some(expiry_ms) = expiry_ms else { return Ok(()) };
    encoder.write_byte(opcode::EXPIRY_MS)?;
    encoder.out.write_all(&expiry_ms.to_le_bytes())
}

fn write_large_key<W: Write>(encoder: &mut RdbEncoder<W>, key: &LargeKey) -> io::Result<()> {
    write_expiry(encoder, key.expiry_ms)?;
    encoder.write_byte(key.rdb_type.expect("the key is read in the RDB form"))?;
    encoder.write_string(&key.key)
}

fn write_key<W: Write>(encoder: &mut RdbEncoder<W>, saved: &SavedKey<'_>) -> io::Result<()> {
    stream::write_active_times(encoder, &saved.value)?;
    write_expiry(encoder, saved.expiry_ms)?;
    if let Some(idle_seconds) = saved.idle_seconds {
        encoder.write_byte(opcode::IDLE)?;
        encoder.write_length(idle_seconds)?;
    }
    if let Some(frequency) = saved.frequency {
        encoder.out.write_all(&[opcode::FREQUENCY, frequency])?;
    }
    encoder.write_byte(saved.value.type_byte(encoder.peer))?;
    encoder.write_string(saved.key)?;
    value::write(encoder, &saved.value)
}

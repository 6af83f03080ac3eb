//! Reads RDB files as a sequence of events.
//!
//! An event borrows its data from the reader until the next call. So reading needs no allocation for each key. After an
//! error, reading cannot continue. The events before the error are complete, but only [`RdbEvent::End`] confirms the
//! checksum. In a compressed file, all offsets refer to the decompressed bytes.

use std::collections::BTreeMap;
use std::io::Read;

use cairn_search::{Definitions, Item};

use super::aof::reader::{AofCommand, read_inner_command};
use super::envelope::Unpacked;
use super::indexes;
use crate::base::key_slot::SlotId;
use crate::base::number::parse_u64;
use crate::base::slot_set::SlotSet;
use crate::store::encoding_limits::EncodingLimits;
use crate::store::placement::Rules;
use crate::types::features::Feature;
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::error::{RdbError, RdbFault};
use crate::types::rdb::format::{
    CHECKSUM_BYTES, FILE_NAMES, MAGIC_BYTES, SavedKey, VALKEY_VERSION_MIN, VERSION_WITH_CHECKSUM, opcode,
    peer_of_version,
};
use crate::types::rdb::module_data;
use crate::types::rdb::value::{self, ValueBuffer};
use crate::types::stream::{ACTIVE_TIMES, ActiveTimes};

#[derive(Clone, Copy, Debug)]
pub struct RdbReadOptions {
    /// Limits that determine the encoding of collections.
    pub limits: EncodingLimits,
    /// Whether to verify the checksum (`rdbchecksum`). Files without a checksum are always accepted.
    pub checksum: bool,
    /// Maximum length of a string in bytes.
    pub string_bytes_max: u64,
    /// Whether the data of modules gives [`RdbEvent::ModuleData`] instead of an error.
    pub skips_modules: bool,
    /// Whether to read a file with an unknown version (`rdb-version-check`). An unknown type is still an error.
    pub accepts_any_version: bool,
    /// Whether commands between the keys give [`RdbEvent::Command`] instead of an error.
    pub accepts_commands: bool,
}

impl Default for RdbReadOptions {
    fn default() -> Self {
        RdbReadOptions {
            checksum: true,
            string_bytes_max: 512 << 20,
            limits: EncodingLimits::default(),
            skips_modules: false,
            accepts_any_version: false,
            accepts_commands: false,
        }
    }
}

impl RdbReadOptions {
    /// The writer of a file can have had any `proto-max-bulk-len`. A damaged length needs no memory in advance.
    pub fn without_length_limit() -> RdbReadOptions {
        RdbReadOptions { string_bytes_max: u64::MAX, ..RdbReadOptions::default() }
    }
}

#[derive(Debug)]
#[cfg_attr(test, derive(PartialEq))]
pub enum RdbEvent<'a> {
    /// A property of the file. Callers must ignore unknown names.
    Aux {
        name: &'a [u8],
        value: &'a [u8],
    },
    /// The following keys belong to this database.
    SelectDb(u64),
    /// The number of keys in the database.
    ResizeDb {
        keys: u64,
        expiring: u64,
    },
    /// The number of keys in a slot. These keys follow.
    SlotInfo {
        slot: u64,
        keys: u64,
        expiring: u64,
    },
    /// An atomic import of Valkey that has not finished. Its keys follow as normal keys.
    SlotImport {
        name: &'a [u8],
        slots: Box<SlotSet>,
    },
    /// Field names for later hashes. The reader keeps them.
    HashTemplate,
    /// A write to earlier keys of the selected database. A full sync of Valkey without a fork has such commands.
    Command(AofCommand<'a>),
    Key(SavedKey<'a>),
    /// The name of a key with an empty collection. Redis does not load such keys.
    EmptyKey(&'a [u8]),
    /// The name of a key whose value was skipped. See [`RdbReader::without_values`].
    SkippedKey(&'a [u8]),
    /// Skipped data of a module. If it is the value of a key, the event has the name of the key.
    ModuleData {
        module: String,
        key: Option<&'a [u8]>,
    },
    /// The code of a function library, or one of the [`Definitions::stored_forms`].
    CatalogItem(&'a [u8]),
    /// The file is complete and its checksum is correct.
    End,
}

pub struct RdbReader<R: Read> {
    source: ChecksumReader<Unpacked<R>>,
    options: RdbReadOptions,
    version: u32,
    done: bool,
    skips_values: bool,
    /// Name of the current key or AUX field.
    name: Vec<u8>,
    aux: Vec<u8>,
    /// For a command in `aux`, the end of each argument.
    argument_ends: Vec<usize>,
    /// The indexes that were read, but not yet returned.
    indexes: std::vec::IntoIter<Item>,
    attributes: KeyAttributes,
    value: ValueBuffer,
}

/// Attributes before a key.
#[derive(Default)]
struct KeyAttributes {
    expiry_ms: Option<u64>,
    idle_seconds: Option<u64>,
    frequency: Option<u8>,
    forbids_eviction: bool,
}

/// Converts an expiry time of the file to Unix milliseconds. Times before 1970 become 0. -1 means no expiry.
fn to_expiry_ms(time: i64, unit_ms: i64) -> Option<u64> {
    (time != -1).then(|| u64::try_from(time.saturating_mul(unit_ms)).unwrap_or(0))
}

impl<R: Read> RdbReader<R> {
    /// Reads the header of the file.
    pub fn new(from: R, options: RdbReadOptions) -> Result<RdbReader<R>, RdbError> {
        RdbReader::with_source(ChecksumReader::new(Unpacked::new(from), options.string_bytes_max), options)
    }

    /// Reads a file that starts at the current position of `source`.
    pub(super) fn with_source(
        mut source: ChecksumReader<Unpacked<R>>,
        options: RdbReadOptions,
    ) -> Result<RdbReader<R>, RdbError> {
        source.start_checksum();
        let offset = source.offset();
        let begin = source.read_array::<MAGIC_BYTES>();
        let digits = |begin: &'_ [u8; MAGIC_BYTES]| {
            FILE_NAMES.iter().find_map(|name| begin.strip_prefix(*name)).and_then(parse_u64)
        };
        let version = begin.as_ref().ok().and_then(digits);
        let version = match (begin.err(), version) {
            (None, Some(version)) => version as u32,
            (Some(RdbError { fault: RdbFault::Io(error), offset }), _) => {
                return Err(RdbError { offset, fault: RdbFault::Io(error) });
            }
            _ => return Err(RdbError { offset, fault: RdbFault::NotRdb }),
        };
        let Some(peer) = peer_of_version(version, options.accepts_any_version).filter(|_| version > 0) else {
            return Err(RdbError { offset, fault: RdbFault::Version(version) });
        };
        let (name, aux) = (Vec::new(), Vec::new());
        let mut value = ValueBuffer::with_limits(options.limits);
        value.peer = peer;
        Ok(RdbReader {
            source,
            options,
            version,
            done: false,
            skips_values: false,
            name,
            aux,
            argument_ends: Vec::new(),
            indexes: Vec::new().into_iter(),
            attributes: KeyAttributes::default(),
            value,
        })
    }

    /// Returns a reader that skips all values, and so needs little memory.
    pub fn without_values(self) -> RdbReader<R> {
        RdbReader { skips_values: true, ..self }
    }

    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns true if the version of the file allows [`RdbEvent::Command`].
    pub fn may_have_commands(&self) -> bool {
        self.version > VALKEY_VERSION_MIN
    }

    /// Returns the offset of the next byte to read.
    pub fn offset(&self) -> u64 {
        self.source.offset()
    }

    /// Returns true if [`RdbEvent::End`] was returned.
    pub fn is_done(&self) -> bool {
        self.done
    }

    /// Returns the source, to read the bytes after the file.
    pub(super) fn into_source(self) -> ChecksumReader<Unpacked<R>> {
        self.source
    }

    /// Returns the next event. After the end, always returns [`RdbEvent::End`].
    #[allow(clippy::should_implement_trait, reason = "an iterator's items cannot borrow from it")]
    pub fn next(&mut self) -> Result<RdbEvent<'_>, RdbError> {
        if self.done {
            return Ok(RdbEvent::End);
        }
        let mut attributes = std::mem::take(&mut self.attributes);
        let (offset, type_byte) = loop {
            if let Some(index) = self.indexes.next() {
                self.aux = index.encode();
                return Ok(RdbEvent::CatalogItem(&self.aux));
            }
            let offset = self.source.offset();
            let (may_have_commands, is_redis) = (self.may_have_commands(), !self.value.peer.has(Feature::ValkeyRdb));
            let source = &mut self.source;
            match source.read_byte()? {
                opcode::AUX => {
                    source.read_string(&mut self.name)?;
                    source.read_string(&mut self.aux)?;
                    if self.name == indexes::VERSIONS_FIELD && Definitions::is_stored_form(&self.aux)
                        || self.name == super::RULES_FIELD && Rules::is_stored_form(&self.aux)
                        || self.name == super::TRANSACTION_FIELD && self.aux.starts_with(super::TRANSACTION_MAGIC)
                    {
                        return Ok(RdbEvent::CatalogItem(&self.aux));
                    } else if self.name != ACTIVE_TIMES {
                        return Ok(RdbEvent::Aux { name: &self.name, value: &self.aux });
                    }
                    self.value.active_times = ActiveTimes::Found(std::mem::take(&mut self.aux));
                }
                opcode::SELECT_DB => return Ok(RdbEvent::SelectDb(source.read_length()?)),
                opcode::RESIZE_DB => {
                    return Ok(RdbEvent::ResizeDb { keys: source.read_length()?, expiring: source.read_length()? });
                }
                opcode::EVICTION_HINT | opcode::SLOT_NUMBER if is_redis => drop(source.read_length()?),
                opcode::NO_EVICTION if is_redis => attributes.forbids_eviction = true,
                opcode::HASH_TEMPLATE if is_redis => {
                    return self.value.hash_templates.read_template(source).map(|()| RdbEvent::HashTemplate);
                }
                opcode::COMMAND if may_have_commands && self.options.accepts_commands => {
                    return read_inner_command(source, &mut self.aux, &mut self.argument_ends).map(RdbEvent::Command);
                }
                opcode::COMMAND if may_have_commands => {
                    let what = "a command between the keys, which only cairn import and the server can run,";
                    return Err(RdbError { offset, fault: RdbFault::Unsupported(what.into()) });
                }
                opcode::KEY_META if is_redis => {
                    let module = module_data::skip_key_metadata(source)?;
                    // The attributes that were read so far belong to the key that follows.
                    self.attributes = attributes;
                    return self.module_event(offset, module, false);
                }
                opcode::SLOT_IMPORT => {
                    source.read_string(&mut self.aux)?;
                    let mut slots = Box::<SlotSet>::default();
                    for _ in 0..source.read_length()? {
                        let numbers = source.read_length()?..=source.read_length()?;
                        slots.extend(numbers.map_while(|number| SlotId::new(number.try_into().ok()?)));
                    }
                    return Ok(RdbEvent::SlotImport { name: &self.aux, slots });
                }
                opcode::SLOT_INFO => {
                    let (slot, keys, expiring) = (source.read_length()?, source.read_length()?, source.read_length()?);
                    return Ok(RdbEvent::SlotInfo { slot, keys, expiring });
                }
                opcode::EXPIRY_MS => attributes.expiry_ms = to_expiry_ms(i64::from_le_bytes(source.read_array()?), 1),
                opcode::EXPIRY => {
                    attributes.expiry_ms = to_expiry_ms(i64::from(i32::from_le_bytes(source.read_array()?)), 1000);
                }
                opcode::IDLE => attributes.idle_seconds = Some(source.read_length()?),
                opcode::FREQUENCY => attributes.frequency = Some(source.read_byte()?),
                opcode::FUNCTION => {
                    source.read_string(&mut self.aux)?;
                    return Ok(RdbEvent::CatalogItem(&self.aux));
                }
                opcode::FUNCTION_PRE_GA => {
                    return Err(RdbError {
                        offset,
                        fault: RdbFault::Unsupported("a function library of a release candidate".into()),
                    });
                }
                opcode::MODULE_AUX => {
                    let id = source.read_length()?;
                    let indexes = match indexes::has_id(id) {
                        true => indexes::read(source, id)?,
                        false => (!module_data::skip_aux(source)?).then(Vec::new),
                    };
                    match indexes {
                        Some(indexes) => self.indexes = indexes.into_iter(),
                        None => return self.module_event(offset, module_data::name(id), false),
                    }
                }
                opcode::END => {
                    self.end()?;
                    return Ok(RdbEvent::End);
                }
                byte @ opcode::FIRST_OF_RANGE.. => {
                    return Err(RdbError { offset, fault: RdbFault::Unsupported(format!("the opcode {byte}")) });
                }
                type_byte => break (offset, type_byte),
            }
        };
        if let Err(error) = self.source.read_string(&mut self.name) {
            // An unknown byte may be no type at all, so that any bytes can follow.
            let is_known = value::type_name(type_byte, self.value.peer).is_some();
            let unknown = RdbError { offset, fault: RdbFault::UnknownType { type_byte, key: Vec::new() } };
            return Err(if is_known { error } else { unknown });
        }
        if attributes.forbids_eviction {
            return Err(RdbError { offset, fault: RdbFault::NoEviction { key: self.name.clone() } });
        }
        let read = if type_byte == module_data::VALUE {
            let id = self.source.read_length()?;
            if !value::is_known_module(id) {
                module_data::skip_items(&mut self.source)?;
                return self.module_event(offset, module_data::name(id), true);
            } else if self.skips_values {
                return module_data::skip_items(&mut self.source).map(|()| RdbEvent::SkippedKey(&self.name));
            }
            value::read_module(&mut self.source, id, &mut self.value)
        } else if self.skips_values && value::skip(&mut self.source, type_byte, &self.value)? {
            return Ok(RdbEvent::SkippedKey(&self.name));
        } else {
            // If the type is not supported, this returns the error.
            value::read(&mut self.source, type_byte, &self.name, offset, &mut self.value)
        };
        let value = match read {
            Err(RdbError { fault: RdbFault::Empty, .. }) => return Ok(RdbEvent::EmptyKey(&self.name)),
            Err(RdbError { fault: RdbFault::Damaged(what), offset }) => {
                return Err(RdbError { offset, fault: RdbFault::DamagedValue { what, key: self.name.clone() } });
            }
            read => read?,
        };
        let KeyAttributes { expiry_ms, idle_seconds, frequency, .. } = attributes;
        Ok(RdbEvent::Key(SavedKey { key: &self.name, value, expiry_ms, idle_seconds, frequency }))
    }

    /// Unless the options allow data of modules, reads the rest of the file to name all modules in the error.
    fn module_event(&mut self, offset: u64, module: String, is_key: bool) -> Result<RdbEvent<'_>, RdbError> {
        if self.options.skips_modules {
            return Ok(RdbEvent::ModuleData { module, key: is_key.then_some(&self.name) });
        }
        let mut key_counts = BTreeMap::from([(module, u64::from(is_key))]);
        (self.options.skips_modules, self.skips_values) = (true, true);
        loop {
            match self.next() {
                Ok(RdbEvent::ModuleData { module, key }) => {
                    *key_counts.entry(module).or_default() += u64::from(key.is_some())
                }
                Ok(RdbEvent::End) | Err(_) => return Err(RdbError { offset, fault: RdbFault::Modules(key_counts) }),
                Ok(_) => {}
            }
        }
    }

    fn end(&mut self) -> Result<(), RdbError> {
        let computed = self.source.end_checksum();
        if self.version >= VERSION_WITH_CHECKSUM {
            let offset = self.source.offset();
            let stored = u64::from_le_bytes(self.source.read_array::<CHECKSUM_BYTES>()?);
            if self.options.checksum && stored != 0 && stored != computed {
                return Err(RdbError { offset, fault: RdbFault::Checksum { stored, computed } });
            }
        }
        if self.source.get_ref().is_in_frame() {
            // The read after the last byte verifies the checksum of the frame.
            self.source.is_at_end()?;
            if self.source.get_ref().is_in_frame() {
                return Err(self.source.damaged_before(0, "compressed data after the end of the file"));
            }
        }
        self.done = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::crc64::crc64;
    use crate::rdb::{RdbValue, RdbWriteOptions, RdbWriter};

    /// Returns a line for each event. An error is the last line.
    fn events_as_text(bytes: &[u8], options: RdbReadOptions) -> Vec<String> {
        let mut lines = Vec::new();
        let mut reader = match RdbReader::new(bytes, options) {
            Ok(reader) => reader,
            Err(error) => return vec![error.to_string()],
        };
        loop {
            lines.push(match reader.next() {
                Ok(RdbEvent::Aux { name, value }) => format!("{} = {}", name.escape_ascii(), value.escape_ascii()),
                Ok(RdbEvent::Key(saved)) => {
                    let RdbValue::String(value) = saved.value else { panic!("not a string") };
                    let mut line = format!("{}: {}", saved.key.escape_ascii(), value.escape_ascii());
                    line += &saved.expiry_ms.map_or(String::new(), |expiry_ms| format!(" until {expiry_ms}"));
                    line += &saved.idle_seconds.map_or(String::new(), |idle| format!(" idle {idle}"));
                    line + &saved.frequency.map_or(String::new(), |frequency| format!(" used {frequency}"))
                }
                Ok(RdbEvent::CatalogItem(code)) => format!("library {}", code.escape_ascii()),
                Ok(RdbEvent::End) => break,
                Ok(other) => format!("{other:?}"),
                Err(error) => {
                    lines.push(error.to_string());
                    return lines;
                }
            });
        }
        assert!(reader.is_done() && reader.next().unwrap() == RdbEvent::End);
        lines
    }

    fn read(bytes: &[u8]) -> Vec<String> {
        events_as_text(bytes, RdbReadOptions::default())
    }

    fn test_file(options: RdbWriteOptions) -> Vec<u8> {
        let mut writer = RdbWriter::new(Vec::new(), options).unwrap();
        writer.write_header(1_700_000_000, 1 << 40, true).unwrap();
        writer.select_db(0).unwrap();
        writer.resize_db(3, 2).unwrap();
        let text = b"again and ".repeat(10);
        writer.write_key(&SavedKey::new(b"a", RdbValue::String(&text), None)).unwrap();
        writer.write_key(&SavedKey::new(b"77", RdbValue::String(b"-5"), Some(u64::MAX >> 1))).unwrap();
        writer
            .write_key(&SavedKey {
                key: b"\0\xff",
                value: RdbValue::String(b""),
                expiry_ms: Some(0),
                idle_seconds: Some(100_000),
                frequency: Some(255),
            })
            .unwrap();
        writer.select_db(1 << 40).unwrap();
        writer.write_key(&SavedKey::new(b"", RdbValue::String(b"x"), None)).unwrap();
        let bytes = writer.bytes_written();
        let file = writer.finish().unwrap();
        assert_eq!(file.len() as u64, bytes + 9);
        file
    }

    #[test]
    fn round_trips() {
        let again = "again and ".repeat(10);
        let expected = [
            "redis-ver = 8.8.0",
            "redis-bits = 64",
            "ctime = 1700000000",
            "used-mem = 1099511627776",
            "aof-base = 1",
            "SelectDb(0)",
            "ResizeDb { keys: 3, expiring: 2 }",
            &format!("a: {again}"),
            "77: -5 until 9223372036854775807",
            "\\x00\\xff:  until 0 idle 100000 used 255",
            "SelectDb(1099511627776)",
            ": x",
        ];
        for options in [(true, true), (true, false), (false, true), (false, false)] {
            let file = test_file(RdbWriteOptions {
                compression: options.0,
                checksum: options.1,
                ..RdbWriteOptions::default()
            });
            assert_eq!(read(&file), expected);
            assert!(file.starts_with(b"REDIS0010\xfa\x09redis-ver"));
            assert_eq!(file.ends_with(&[0; 8]), !options.1);
        }
    }

    #[test]
    fn incomplete_and_damaged_files_are_refused() {
        let file = test_file(RdbWriteOptions::default());
        let whole = read(&file);
        for at in 0..file.len() {
            let cut = read(&file[..at]);
            let error = cut.last().unwrap();
            assert!(
                error.starts_with("RDB: ") && (at < 9 || error.ends_with(&format!("offset {at}"))),
                "{at}: {error}"
            );
            let mut damaged = file.clone();
            damaged[at] ^= 0x40;
            let damaged = read(&damaged);
            assert!(damaged != whole && damaged.last().unwrap().starts_with("RDB: "), "{at}: {damaged:?}");
        }
        let mut damaged = file.clone();
        *damaged.last_mut().unwrap() ^= 1;
        assert!(read(&damaged).last().unwrap().starts_with("RDB: wrong checksum at offset"));
        let unchecked = RdbReadOptions { checksum: false, ..RdbReadOptions::default() };
        assert_eq!(events_as_text(&damaged, unchecked), whole);
        assert_eq!(crc64(0, &file), 0, "the checksum of a file with its checksum");
    }

    /// Old versions of Redis wrote empty collections, and Redis does not load them.
    #[test]
    fn empty_collections_are_skipped() {
        let ziplist = b"\x0b\x0b\0\0\0\x0a\0\0\0\0\0\xff";
        let listpack = b"\x07\x07\0\0\0\0\0\xff";
        let intset = b"\x08\x02\0\0\0\0\0\0\0";
        let (node, packed_node) = ([b"\x01", &ziplist[..]].concat(), [b"\x01\x02", &listpack[..]].concat());
        for (type_byte, value) in [
            (1, &b"\0"[..]),
            (2, b"\0"),
            (3, b"\0"),
            (4, b"\0"),
            (5, b"\0"),
            (9, b"\x02\0\xff"),
            (10, ziplist),
            (11, intset),
            (12, ziplist),
            (13, ziplist),
            (14, b"\0"),
            (14, &node),
            (16, listpack),
            (17, listpack),
            (18, b"\0"),
            (18, &packed_node),
            (20, listpack),
        ] {
            let file = [b"REDIS0011", &[type_byte][..], b"\x01e", value, b"\0\x01k\x01v\xff\0\0\0\0\0\0\0\0"].concat();
            assert_eq!(read(&file), ["EmptyKey([101])", "k: v"], "type {type_byte}");
        }
    }

    #[test]
    fn data_of_modules_is_counted_in_the_error_or_skipped() {
        let module = b"\x81\x48\xe1\x95\x37\xb5\x8e\x40\x00\x02\x02\x03four\x04eight!!!\x05\x01s\x00";
        let metadata = b"\xfd\x02\0\0\0\xf3\x01four\x01\x07\x00";
        let parts: [&[u8]; 9] =
            [b"REDIS0014\xf7", module, b"\x07\x01a", module, metadata, b"\0\x01k\x01v", b"\x07\x01b", module, b"\xff"];
        let file = [&parts.concat()[..], &[0; 8]].concat();
        let error = read(&file).concat();
        assert!(error.contains("offset 9: SOGVN7WOQ with 2 keys, key metadata with 0 keys."), "{error}");
        let events = events_as_text(&file, RdbReadOptions { skips_modules: true, ..RdbReadOptions::default() });
        assert!(events.len() == 5 && events[3] == "k: v until 2000" && events[4].contains("Some([98])"), "{events:?}");
    }

    #[test]
    fn a_filter_of_valkey_is_refused_by_its_name() {
        let id = module_data::id(b"bloomfltr", 1).to_be_bytes();
        let file = [&b"REDIS0011\x07\x01a\x81"[..], &id, b"\x02\x01\x00\xff", &[0; 8]].concat();
        assert!(read(&file).concat().contains("bloomfltr with 1 keys"));
    }

    #[test]
    fn opcodes_and_versions() {
        for (body, lines) in [
            (&b"\xf4\x05\x02\x01\x00\x01k\x01v"[..], &["SlotInfo { slot: 5, keys: 2, expiring: 1 }", "k: v"][..]),
            (b"\xfd\x02\x00\x00\x00\x00\x01k\x01v", &["k: v until 2000"]),
            (b"\xfd\xfe\xff\xff\xff\x00\x01k\x01v", &["k: v until 0"]),
            (b"\xfd\xff\xff\xff\xff\x00\x01k\x01v", &["k: v"]),
            (b"\xf5\x04code", &["library code"]),
            (b"\xf6\x04code", &["RDB: a function library of a release candidate at offset 9 is not supported yet"]),
            (
                b"\x00\x01k\x01v\x06\x01h",
                &["k: v", "RDB: value type 'module-early' of key \"h\" at offset 14 is not supported yet"],
            ),
            (b"\x08\x01h", &["RDB: unknown value type 8 of key \"h\" at offset 9"]),
            (
                b"\x00\x01k\x81\x10\x00\x00\x00\x00\x00\x00\x00",
                &["RDB: a string of 1152921504606846976 bytes at offset 21 exceeds the limit of 536870912 bytes"],
            ),
        ] {
            let file = [b"REDIS0012", body, b"\xff\0\0\0\0\0\0\0\0"].concat();
            assert_eq!(read(&file), lines);
        }
        let import = b"VALKEY080\xf3\x04name\x02\x01\x02\x05\x05\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
        assert_eq!(read(import), ["SlotImport { name: [110, 97, 109, 101], slots: 1-2 5-5 }", "k: v"]);
        // Versions before 5 have no checksum.
        assert_eq!(read(b"REDIS0004\x00\x01k\x01v\xff"), ["k: v"]);
        assert_eq!(read(b"REDIS0005\xff"), ["RDB: the file is incomplete and ends at offset 10"]);
        let unsupported = |version: u32| {
            format!(
                "RDB: version {version} is not supported, only 1 to 15 (Redis) and 80 to 81 (Valkey). To try it anyway, \
                 set rdb-version-check to relaxed"
            )
        };
        for (file, error) in [
            (&b"REDIS0016\xff"[..], &*unsupported(16)),
            (b"VALKEY082\xff", &unsupported(82)),
            (b"REDIS0000\xff", &unsupported(0)),
            (b"REDIS+010\xff", "RDB: this is not an RDB file: no header at offset 0"),
            (b"REDIS", "RDB: this is not an RDB file: no header at offset 0"),
            (b"", "RDB: this is not an RDB file: no header at offset 0"),
        ] {
            assert_eq!(read(file), [error]);
        }
    }
}

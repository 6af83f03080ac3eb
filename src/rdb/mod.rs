//! The file formats of Redis: RDB files, DUMP payloads, and append-only files.
//!
//! This layer only converts between bytes and values. Callers provide the readers and writers, and decide what happens
//! to the data.
//!
//! ```text
//! writer, reader                      RDB files: header, opcodes, keys, checksum
//! envelope                            compressed RDB files of Valkey
//! filter                              copies some keys of an RDB file
//! payload                             payloads of DUMP and RESTORE: one value
//! libraries                           payloads of FUNCTION DUMP and FUNCTION RESTORE
//! indexes/                            the definitions of indexes in RDB files
//! aof/                                append-only files: an optional RDB file, then commands
//! checksum_writer                     a buffer that counts bytes and computes checksums
//! ```
//! `types/` has the formats of values.

pub mod aof;
mod checksum_writer;
pub mod convert;
mod envelope;
pub mod filter;
mod indexes;
pub mod key_slots;
pub mod libraries;
#[cfg(test)]
mod newer_formats_tests;
pub mod payload;
mod reader;
mod writer;

pub use crate::types::rdb::error::{RdbError, RdbFault};
pub use crate::types::rdb::format::{CLUSTER_ASM_TASK, CLUSTER_SLOT_STATES, REPL_STREAM_DB, SavedKey, chosen_peer};
pub use crate::types::rdb::value::RdbValue;
pub use envelope::ENVELOPE_MAGIC;
pub use reader::{RdbEvent, RdbReadOptions, RdbReader};
pub use writer::{RdbWriteOptions, RdbWriter};

/// The AUX field with the rules that keep keys together.
const RULES_FIELD: &[u8] = b"cairn-rules";
/// The AUX field with the record of a transaction across shards. Only a full sync has such fields.
const TRANSACTION_FIELD: &[u8] = b"cairn-transaction";
/// The start of such a record. No library begins like this.
pub const TRANSACTION_MAGIC: &[u8] = b"\0transaction 1\n";

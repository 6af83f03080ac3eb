//! The file formats of Redis: RDB files, DUMP payloads, and append-only files.
//!
//! This layer only converts between bytes and values. Callers provide the readers and writers, and decide what happens
//! to the data.
//!
//! ```text
//! writer, reader                      RDB files: header, opcodes, keys, checksum
//! filter                              copies some keys of an RDB file
//! payload                             payloads of DUMP and RESTORE: one value
//! libraries                           payloads of FUNCTION DUMP and FUNCTION RESTORE
//! aof/                                append-only files: an optional RDB file, then commands
//! value/                              one file for each type of value
//! ziplist                             the format of small collections in old RDB files
//! primitives                          lengths and strings, which all of these formats use
//! checksum_reader, checksum_writer    buffers that count bytes and compute checksums
//! ```

pub mod aof;
mod checksum_reader;
mod checksum_writer;
pub mod convert;
mod error;
pub mod filter;
mod format;
pub mod libraries;
mod module_data;
pub mod payload;
mod primitives;
mod reader;
pub mod value;
mod writer;
mod ziplist;

pub use error::{RdbError, RdbFault};
pub use format::{CLUSTER_ASM_TASK, CLUSTER_SLOT_STATES, REPL_STREAM_DB, RdbDialect, SavedKey};
pub use reader::{RdbEvent, RdbReadOptions, RdbReader};
pub use value::RdbValue;
pub use writer::{RdbWriteOptions, RdbWriter};

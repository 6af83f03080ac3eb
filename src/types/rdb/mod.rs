//! The parts of the RDB format that values need: lengths, strings, type bytes and the data of modules. The layer `rdb`
//! has the files and payloads around the values.

pub(crate) mod checksum_reader;
pub mod error;
pub mod format;
pub(crate) mod module_data;
pub(super) mod module_fields;
pub(crate) mod primitives;
mod skip;
pub mod value;
pub(crate) mod ziplist;

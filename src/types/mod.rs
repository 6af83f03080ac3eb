//! The types of values. Each type has a file or folder here, which implements [`ValueKind`], and a row in the table in
//! `kind.rs`. A type says how its values are named, compared, read from RDB data and encoded.
//!
//! This layer does no I/O. The data structures are in `store/`, or in a crate of their own.

mod array;
pub mod digest;
mod encoded_parts;
pub mod features;
mod hash;
pub(crate) mod hash_templates;
pub mod json;
mod kind;
mod large_key;
mod list;
pub mod peer;
pub mod rdb;
pub mod rebuild;
pub mod redis_digest;
pub mod series;
mod set;
pub mod sketch;
pub mod stream;
mod string;
mod suggestions;
#[cfg(test)]
pub(crate) mod testing;
pub mod vector_set;
mod zset;

#[cfg(test)]
use crate::store::ValueType;
pub use kind::Form;
use kind::{Part, RdbFormat, RdbStart, ValueKind};
pub use large_key::LargeKey;

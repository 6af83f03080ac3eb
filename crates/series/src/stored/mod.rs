//! The two stored forms: the RDB form of Redis, and the head and the parts of Cairn.

mod fields;
mod gorilla;
mod open_bucket;
mod parts;
mod rdb;
mod rules;

pub use fields::{Field, Source};
pub use rdb::{RDB_NAME, RDB_VERSION, RDB_VERSION_MIN, RdbWriter};

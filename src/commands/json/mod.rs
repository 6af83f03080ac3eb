//! Handlers of the JSON commands. `editing.rs` has the steps that all writes share, and describes their effects.
//!
//! With a JSONPath, a reply has one element for each selected value. With a dot path, a read replies for the first
//! value, and a write for the last one of the right type.

mod editing;
mod get;
mod inspect;
mod mset;
mod reading;
mod replies;
mod set;
#[cfg(test)]
mod tests;
mod write;

use cairn_json::{Dialect, Error, Limits, Rules, Value};
pub use get::{get, mget, resp};
pub use inspect::{arrindex, arrlen, debug_help, debug_memory, objkeys, objlen, strlen, type_of};
pub use mset::mset;
pub use set::{merge, set};
pub use write::{arrappend, arrinsert, arrpop, arrtrim, clear, del, numincrby, nummultby, numpowby, strappend, toggle};

use crate::base::number::parse_i64;
use crate::commands::redis_copies::{OTHER_MEANING, author};
use crate::engine::CommandKeyspace;
use crate::execution::Cx;
use crate::resp::{ErrorClass, ReplyError};
use crate::store::ValueType;
use crate::types::json::root_of;
use crate::types::peer::Product;

/// The path of a command whose path is optional.
const DEFAULT_PATH: &[u8] = b".";

const OTHER_TYPE: ReplyError = ReplyError::new("Existing key has wrong Redis type");
const NO_KEY: ReplyError = ReplyError::new("ERR could not perform this operation on a key that doesn't exist");
const NO_PATH: ReplyError = ReplyError::new("ERR Path does not exist");
const NO_ARRAY: ReplyError = ReplyError::new("ERR Path does not exist or not an array");
const NOT_A_STRING: ReplyError =
    ReplyError::of_class(ErrorClass::Data, "WRONGTYPE wrong type of path value - expected string");

impl From<Error> for ReplyError {
    #[cold]
    fn from(error: Error) -> ReplyError {
        if error == Error::OtherMeaning { OTHER_MEANING } else { ReplyError::Text(error.to_string().into()) }
    }
}

/// Returns the limits of the command. A replayed write must not fail at the limits for clients, and has the dialect of
/// its author.
#[inline]
fn limits(cx: &Cx<'_>) -> Limits {
    if !cx.keyspace.is_replay() {
        // A move of slots also sends effects.
        let rules = if cx.session.must_obey() { Rules::Redis } else { Rules::Corrected };
        return Limits { rules, ..Limits::CLIENT };
    }
    let dialect = match author(cx) {
        Product::Cairn => Dialect::Cairn,
        Product::Redis8 => Dialect::Redis8,
        Product::Redis7 => Dialect::Redis7,
        Product::Valkey => Dialect::Valkey,
        Product::Unknown => Dialect::Unknown,
    };
    Limits { dialect, ..Limits::ACCEPTED }
}

fn parse_index(text: &[u8]) -> Result<i64, ReplyError> {
    parse_i64(text).ok_or(ReplyError::new("Couldn't parse as integer"))
}

#[inline]
fn read_root<'k>(keyspace: &'k mut CommandKeyspace<'_>, key: &[u8]) -> Result<Option<Value<'k>>, ReplyError> {
    Ok(keyspace.read_collection(key, ValueType::Json).map_err(|error| error.if_wrong_type(OTHER_TYPE))?.map(root_of))
}

//! Handlers of the JSON commands. Each write is its own effect, except in a few cases of JSON.SET, JSON.DEL,
//! JSON.MSET and JSON.ARRPOP.
//!
//! With a JSONPath, a reply has one element for each selected value. With a dot path, a read replies for the first
//! value, and a write for the last one of the right type.

mod get;
mod inspect;
mod reading;
mod replies;
mod set;
#[cfg(test)]
mod tests;
mod write;

use cairn_json::{Dialect, Error, Limits, Path, Value, update};
pub use get::{get, mget, resp};
pub use inspect::{arrindex, arrlen, debug_help, debug_memory, objkeys, objlen, strlen, type_of};
pub use set::{merge, mset, set};
pub use write::{arrappend, arrinsert, arrpop, arrtrim, clear, del, numincrby, nummultby, numpowby, strappend, toggle};

use crate::base::number::parse_i64;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::CommandKeyspace;
use crate::execution::Cx;
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::types::features::Feature;
use crate::types::json::{EntryDocument, root_of};

/// The path of a command whose path is optional.
const DEFAULT_PATH: &[u8] = b".";

const OTHER_TYPE: ReplyError = ReplyError::new("Existing key has wrong Redis type");
const NO_KEY: ReplyError = ReplyError::new("ERR could not perform this operation on a key that doesn't exist");
const NO_PATH: ReplyError = ReplyError::new("ERR Path does not exist");
const NO_ARRAY: ReplyError = ReplyError::new("ERR Path does not exist or not an array");
const NOT_A_STRING: ReplyError = ReplyError::new("WRONGTYPE wrong type of path value - expected string");

impl From<Error> for ReplyError {
    #[cold]
    fn from(error: Error) -> ReplyError {
        ReplyError::Text(error.to_string().into())
    }
}

/// Returns the limits of the command. A replayed write must not fail at the limits for clients, and has the dialect of
/// its source.
#[inline]
fn limits(cx: &Cx<'_>) -> &'static Limits {
    if !cx.keyspace.is_replay() {
        return &Limits::CLIENT;
    }
    let is_from_primary = cx.session.relay_buffer.is_some();
    let dialect = if is_from_primary { cx.engine().json_dialect_of_stream() } else { cx.session.json_dialect };
    match dialect {
        Dialect::Redis8 => &Limits::ACCEPTED,
        Dialect::Redis7 => &Limits { dialect: Dialect::Redis7, ..Limits::ACCEPTED },
        Dialect::Valkey => &Limits { dialect: Dialect::Valkey, ..Limits::ACCEPTED },
        Dialect::Unknown => &Limits { dialect: Dialect::Unknown, ..Limits::ACCEPTED },
    }
}

#[inline]
fn parse_path<'p>(cx: &Cx<'_>, text: Option<&&'p [u8]>) -> Result<Path<'p>, ReplyError> {
    Ok(Path::parse(text.copied().unwrap_or(DEFAULT_PATH), limits(cx))?)
}

/// Parses the path of a write. Fails if an online replica with Redis Stack would change other values.
#[inline]
fn parse_write_path<'p>(cx: &mut Cx<'_>, key: &[u8], text: Option<&&'p [u8]>) -> Result<Path<'p>, ReplyError> {
    let path = parse_path(cx, text)?;
    if path.can_differ_in_redis_7() {
        // If no replica has Redis Stack, skip the check and assume that the write differs.
        let (limits, is_checked) = (limits(cx), cx.engine().is_avoided(Feature::JsonPaths));
        let is_same = is_checked && {
            let entry = cx.keyspace.collection_for_change(key, ValueType::Json).map_err(|_| OTHER_TYPE)?;
            entry.is_none_or(|entry| update::is_same_in_redis_7(root_of(entry), &path, limits))
        };
        if !is_same {
            cx.engine().begin_newer_write(Feature::JsonPaths, cx.session)?;
        }
    }
    Ok(path)
}

/// Call this if Redis Stack can run the effect of a write, but not the original command. As a replica, Cairn sends the
/// original command to its own replicas.
fn note_relayed_command(cx: &Cx<'_>) {
    if cx.session.relay_buffer.is_some() {
        cx.engine().on_newer_write(Feature::JsonPaths);
    }
}

fn parse_index(text: &[u8]) -> Result<i64, ReplyError> {
    parse_i64(text).ok_or(ReplyError::new("Couldn't parse as integer"))
}

#[inline]
fn read_root<'k>(keyspace: &'k mut CommandKeyspace<'_>, key: &[u8]) -> Result<Option<Value<'k>>, ReplyError> {
    Ok(keyspace.read_collection(key, ValueType::Json).map_err(|_| OTHER_TYPE)?.map(root_of))
}

/// Calls `change` with the document, if the key exists. `change` returns whether it has changed the document, and a
/// result. After a change, sends the keyspace event `event`.
#[inline]
fn edit<R>(
    cx: &mut Cx<'_>,
    key: &[u8],
    event: &'static str,
    change: impl FnOnce(&mut EntryDocument<'_>, &Limits) -> Result<(bool, R), ReplyError>,
) -> Result<Option<R>, ReplyError> {
    cx.engine().check_newer_write(Feature::Json, cx.session)?;
    let limits = limits(cx);
    let outcome = cx.keyspace.edit(key, ValueType::Json, |entry| {
        let outcome = change(&mut EntryDocument(entry), limits);
        (u64::from(matches!(outcome, Ok((true, _)))), outcome)
    });
    let Some((has_changed, result)) = outcome.map_err(|_| OTHER_TYPE)?.transpose()? else { return Ok(None) };
    if has_changed {
        after_change(cx, key, event);
    }
    Ok(Some(result))
}

#[inline]
fn after_change(cx: &mut Cx<'_>, key: &[u8], event: &'static str) {
    cx.engine().on_newer_write(Feature::Json);
    if cx.session.relay_buffer.is_some() {
        cx.engine().note_json_write_of_primary();
    }
    cx.keyspace.notify(KeyspaceEvents::MODULE, event, key);
}

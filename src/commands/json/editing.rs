//! The steps that all JSON writes share.
//!
//! A write is usually its own effect. But Redis has other results for some writes, depending on the release of its
//! module and on how it has stored an array. While a Redis is a replica, the effect of such a write is its result.

use cairn_json::{Dialect, Limits, Path, text};

use super::{OTHER_TYPE, limits, parse_path};
use crate::config::special_values::KeyspaceEvents;
use crate::execution::Cx;
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::types::features::Feature;
use crate::types::json::{EntryDocument, root_of};

pub(super) fn exists(cx: &mut Cx<'_>, key: &[u8]) -> Result<bool, ReplyError> {
    Ok(cx.keyspace.collection_for_change(key, ValueType::Json).map_err(|_| OTHER_TYPE)?.is_some())
}

/// Parses the path of a write. As in Redis, a missing key takes precedence over an invalid path. So the result is then
/// some path below the root.
#[inline]
pub(super) fn parse_write_path<'p>(
    cx: &mut Cx<'_>,
    key: &[u8],
    text: Option<&&'p [u8]>,
) -> Result<Path<'p>, ReplyError> {
    parse_path(cx, text).or_else(|error| if exists(cx, key)? { Err(error) } else { parse_path(cx, Some(&&b"$.*"[..])) })
}

/// Returns true if a Redis gets the effects of this client. A replica passes on the commands of its primary instead.
#[inline]
pub(super) fn has_redis_replica(cx: &Cx<'_>) -> bool {
    cx.engine().is_avoided(Feature::JsonPaths) && cx.session.relay_buffer.is_none()
}

/// Must be called for a write that can have another result in Redis. Returns true if its effect must be its result.
/// Otherwise no Redis may get this part of the stream, unless another Redis or Valkey has written it.
pub(super) fn must_send_result(cx: &Cx<'_>) -> bool {
    let must_send = has_redis_replica(cx);
    if !must_send && (cx.session.relay_buffer.is_none() || limits(cx).dialect == Dialect::Cairn) {
        cx.engine().on_newer_write(Feature::JsonPaths);
    }
    must_send
}

/// Adds a JSON.SET to the effect. It has a value that contains all changes of a write with this path.
#[cold]
pub(super) fn add_result_to_effect(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>) {
    let root = root_of(cx.keyspace.found_entry(key).expect("the write has changed the key"));
    let (prefix, value) = path.plain_prefix(root).expect("the write has not removed this value");
    let value = text::of(value);
    cx.keyspace.effect.add(cx.keyspace.db, &[b"JSON.SET", key, &prefix, &value]);
}

/// Must be called after JSON.MERGE, JSON.CLEAR or arithmetic has changed a document. For an element of an array of
/// numbers, Redis 8.8 fails or rounds.
#[inline]
pub(super) fn after_change_in_place(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>) {
    if path.is_plain() && path.ends_with_index() && must_send_result(cx) {
        add_result_to_effect(cx, key, path);
    }
}

/// Calls `change` with the document, if the key exists. `change` returns whether it has changed the document, and a
/// result. After a change, sends the keyspace event `event`.
#[inline]
pub(super) fn edit<R>(
    cx: &mut Cx<'_>,
    (key, path): (&[u8], &Path<'_>),
    event: &'static str,
    change: impl FnOnce(&mut EntryDocument<'_>, &Limits) -> Result<(bool, R), ReplyError>,
) -> Result<Option<R>, ReplyError> {
    cx.engine().check_newer_write(Feature::Json, cx.session)?;
    let limits = limits(cx);
    let outcome = cx.keyspace.edit(key, ValueType::Json, |entry| {
        let outcome = change(&mut EntryDocument(entry), &limits);
        (u64::from(matches!(outcome, Ok((true, _)))), outcome)
    });
    let Some((has_changed, result)) = outcome.map_err(|_| OTHER_TYPE)?.transpose()? else { return Ok(None) };
    if has_changed {
        if !path.is_plain() && must_send_result(cx) {
            add_result_to_effect(cx, key, path);
        }
        after_change(cx, key, event);
    }
    Ok(Some(result))
}

#[inline]
pub(super) fn after_change(cx: &mut Cx<'_>, key: &[u8], event: &'static str) {
    cx.engine().on_newer_write(Feature::Json);
    cx.keyspace.notify(KeyspaceEvents::MODULE, event, key);
}

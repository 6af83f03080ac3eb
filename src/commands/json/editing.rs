//! The steps that all JSON writes share.
//!
//! Usually, replicas get the command of a write. But some commands can give different data in Redis. While a Redis reads
//! the stream, such a command is replaced by a JSON.SET with the new value.
//!
//! The log and the stream follow the [rules](cairn_json::Rules) of Redis. If a client uses more than these, the effect
//! has translated arguments. If no translation has the same result, the effect is also a JSON.SET with the new value.

use std::borrow::Cow;

use cairn_json::{Error, Limits, Parsed, Path, text};

use super::{DEFAULT_PATH, OTHER_TYPE, limits};
use crate::commands::redis_copies::author;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::propagation::effect::Effect;
use crate::execution::Cx;
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::types::features::Feature;
use crate::types::json::{EntryDocument, root_of};
use crate::types::peer::Product;

pub(super) fn exists(cx: &mut Cx<'_>, key: &[u8]) -> Result<bool, ReplyError> {
    Ok(cx
        .keyspace
        .collection_for_change(key, ValueType::Json)
        .map_err(|error| error.if_wrong_type(OTHER_TYPE))?
        .is_some())
}

/// Parses the path of a write. If the path is invalid and the key is missing, returns `.*` or `$.*`. Then the caller
/// replies for a missing key, as Redis does.
#[inline]
pub(super) fn parse_write_path<'p>(
    cx: &mut Cx<'_>,
    key: &[u8],
    text: Option<&&'p [u8]>,
) -> Result<Path<'p>, ReplyError> {
    let text = text.copied().unwrap_or(DEFAULT_PATH);
    Path::parse(text, &limits(cx)).or_else(|error| {
        if error == Error::NotUtf8 || exists(cx, key)? {
            return Err(error.into());
        }
        Ok(Path::parse(if Path::is_legacy_text(text) { b".*" } else { b"$.*" }, &Limits::CLIENT)?)
    })
}

/// The forms in which replicas can get a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Propagation {
    Command,
    Result,
}

/// Decides how replicas get a write that can give different data in Redis. If they get the command, this function also
/// records that no Redis may receive it. It records nothing for a command that comes from Redis or Valkey.
pub(super) fn protect_redis_replicas(cx: &Cx<'_>) -> Propagation {
    // A replica passes on the commands of its primary, not their effects.
    let is_relayed = cx.session.is_from_primary();
    if !is_relayed && cx.engine().needs_json_results() {
        return Propagation::Result;
    }
    if !is_relayed || author(cx) == Product::Cairn {
        cx.engine().on_newer_write(Feature::JsonPaths);
    }
    Propagation::Command
}

/// Adds a JSON.SET to the effect, with the value at the plain prefix of `path`.
#[cold]
pub(super) fn add_result_to_effect(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>) {
    let root = root_of(cx.keyspace.loaded_entry(key).expect("the write has changed the key"));
    let (prefix, value) = path.plain_prefix(root).expect("the write has not removed this value");
    let value = text::of(value);
    cx.keyspace.effect.add(cx.keyspace.db, &[b"JSON.SET", key, &prefix, &value]);
}

/// Translates the effect if the rules of Redis refuse the path or a value. The path is the third argument, and `values`
/// begin at the given index. Does nothing if the command has already set its effect, so call this last.
#[inline]
pub(super) fn translate_effect(cx: &mut Cx<'_>, args: &[&[u8]], path: &Path<'_>, values: Option<(usize, &Parsed)>) {
    let values = values.filter(|(_, values)| values.is_repaired());
    if (path.is_translated() || values.is_some()) && cx.keyspace.effect == Effect::Verbatim {
        set_translated_effect(cx, args, path, values);
    }
}

#[cold]
fn set_translated_effect(cx: &mut Cx<'_>, args: &[&[u8]], path: &Path<'_>, values: Option<(usize, &Parsed)>) {
    // Without a portable text, the write has changed nothing. Otherwise its result would be the effect.
    let Some(path_text) = path.portable_text() else { return };
    let mut effect: Vec<Cow<'_, [u8]>> = args.iter().copied().map(Cow::from).collect();
    effect[0] = cx.command.full_name.to_ascii_uppercase().into_bytes().into();
    effect[2] = path_text.into();
    if let Some((start, values)) = values {
        effect[start..]
            .iter_mut()
            .zip(values.values().map(text::of))
            .for_each(|(argument, text)| *argument = text.into());
    }
    cx.keyspace.effect.set(cx.keyspace.db, &effect.iter().map(AsRef::as_ref).collect::<Vec<_>>());
}

/// Like [`protect_redis_replicas`], for a write with one path. If a Redis reads the stream, sets the effect to a JSON.SET
/// with the new value. Does nothing if the command has already set its effect.
pub(super) fn protect_or_send_result(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>) {
    if cx.keyspace.effect == Effect::Verbatim && protect_redis_replicas(cx) == Propagation::Result {
        add_result_to_effect(cx, key, path);
    }
}

/// Protects Redis replicas after a write has replaced the value at `path`, if it is an element of an array. In an array
/// of numbers, Redis 8.8 can fail, round or crash.
#[inline]
pub(super) fn after_replacing(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>) {
    if path.ends_with_index() {
        protect_or_send_result(cx, key, path);
    }
}

/// Protects Redis replicas after JSON.SET has replaced the only element of an array. For other plain paths, the command
/// equals its result. A result never ends at such an element, so a replica can pass it on to a Redis.
#[inline]
pub(super) fn after_setting(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>) {
    let root = || root_of(cx.keyspace.loaded_entry(key).expect("the write has changed the key"));
    if path.ends_with_index() && path.is_plain() && path.ends_at_only_element(root()) {
        protect_or_send_result(cx, key, path);
    }
}

/// Marks this replica as an inexact copy after a write that followed the rules of its primary. After a promotion,
/// another replica would run this command by the rules of Cairn.
pub(super) fn note_other_rules(cx: &Cx<'_>) {
    if cx.session.is_from_primary() {
        cx.engine().note_inexact_copy("a JSON write of the primary has another meaning in Cairn");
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
    let Some((has_changed, result)) = outcome.map_err(|error| error.if_wrong_type(OTHER_TYPE))?.transpose()? else {
        return Ok(None);
    };
    if has_changed {
        if path.portable_text().is_none() {
            add_result_to_effect(cx, key, path);
        } else if !path.is_plain() {
            protect_or_send_result(cx, key, path);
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

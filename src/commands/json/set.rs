//! Handlers that can create a document: JSON.SET, JSON.MERGE and JSON.MSET.

use std::collections::BTreeMap;

use cairn_json::update::{self, Assignment, Combined, Condition};
use cairn_json::{Document, Error, FloatWidth, Limits, Parsed, Path, Value, text};

use super::{OTHER_TYPE, after_change, edit, limits, note_relayed_command, parse_write_path};
use crate::engine::propagation::effect::EffectCommand;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::types::features::Feature;
use crate::types::json::{EntryDocument, new_document, root_of};

const NOT_AT_ROOT: ReplyError = ReplyError::new("ERR new objects must be created at the root");

/// Parses the options after the value. JSON.MERGE has only FORMAT.
fn parse_options(cx: &Cx<'_>, args: &[&[u8]], is_set: bool) -> Result<(Condition, Option<FloatWidth>), ReplyError> {
    let (mut condition, mut width, mut args) = (Condition::Always, None, args.iter());
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| ReplyError::wrong_arity(&cx.command.full_name));
        match (&arg.to_ascii_uppercase()[..], is_set, condition) {
            (b"NX", true, Condition::Always) => condition = Condition::IfMissing,
            (b"XX", true, Condition::Always) => condition = Condition::IfPresent,
            (b"FPHA", true, _) => {
                width = Some(match &value()?.to_ascii_uppercase()[..] {
                    b"FP16" => FloatWidth::F16,
                    b"BF16" => FloatWidth::BF16,
                    b"FP32" => FloatWidth::F32,
                    b"FP64" => FloatWidth::F64,
                    _ => return Err(ReplyError::new("ERR invalid FPHA type")),
                });
            }
            (b"FORMAT", ..) if matches!(*value()?, b"JSON" | b"STRING") => {}
            (b"FORMAT", ..) => return Err(ReplyError::new("ERR wrong format")),
            _ => return Err(ReplyError::Syntax),
        }
    }
    Ok((condition, width))
}

fn exists(cx: &mut Cx<'_>, key: &[u8]) -> Result<bool, ReplyError> {
    Ok(cx.keyspace.collection_for_change(key, ValueType::Json).map_err(|_| OTHER_TYPE)?.is_some())
}

/// Creates the document, or replaces its root. The key keeps its expiry.
#[inline]
fn set_root(cx: &mut Cx<'_>, key: &[u8], new: Value<'_>, event: &'static str) -> CommandResult {
    cx.engine().check_newer_write(Feature::Json, cx.session)?;
    let replace = |entry: &mut _| EntryDocument(entry).set_root(new);
    cx.keyspace.replace_or_insert(key, ValueType::Json, || new_document(new), replace).map_err(|_| OTHER_TYPE)?;
    after_change(cx, key, event);
    Ok(())
}

/// Changes an existing document. Returns whether the path has a place for the value, or `None` if the key is missing.
#[inline]
fn assign(
    cx: &mut Cx<'_>,
    key: &[u8],
    (path, new, condition): (&Path<'_>, &Parsed, Condition),
    event: &'static str,
    apply: impl FnOnce(&Assignment<'_>, &mut dyn Document, &Limits) -> Result<(), Error>,
) -> Result<Option<bool>, ReplyError> {
    edit(cx, key, event, |document, limits| {
        let assignment = Assignment::find(document.root(), path, new, condition, limits)?;
        let has_changed = assignment.map(|assignment| apply(&assignment, document, limits)).transpose()?.is_some();
        Ok((has_changed, has_changed))
    })
}

#[inline]
fn set_value(assignment: &Assignment<'_>, document: &mut dyn Document, _: &Limits) -> Result<(), Error> {
    assignment.set(document);
    Ok(())
}

fn reply_ok_or_null(cx: &mut Cx<'_>, has_changed: bool) -> CommandResult {
    if has_changed {
        cx.reply.ok()
    } else {
        cx.reply.null()
    }
    Ok(())
}

/// JSON.SET key path value [NX | XX] [FPHA FP16 | BF16 | FP32 | FP64] [FORMAT JSON | STRING]
pub fn set(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, limits, (condition, width)) = (args[1], limits(cx), parse_options(cx, &args[4..], true)?);
    let (new, path) = (Parsed::with_width(args[3], width, limits)?, parse_write_path(cx, key, args.get(2))?);
    let has_changed = if !path.is_root() {
        match assign(cx, key, (&path, &new, condition), "json.set", set_value)? {
            Some(has_changed) => has_changed,
            None if condition == Condition::IfPresent => false,
            None => return Err(NOT_AT_ROOT),
        }
    } else if condition == Condition::Always || exists(cx, key)? == (condition == Condition::IfPresent) {
        set_root(cx, key, new.value(), "json.set")?;
        true
    } else {
        false
    };
    // RedisJSON 2 lacks the option FPHA. So the effect has the rounded numbers.
    if has_changed && width.is_some() {
        cx.keyspace.effect.set(cx.keyspace.db, &[b"JSON.SET", key, args[2], &text::of(new.value())]);
        note_relayed_command(cx);
    }
    reply_ok_or_null(cx, has_changed)
}

/// JSON.MERGE key path value [FORMAT JSON | STRING]
pub fn merge(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, limits, (condition, _)) = (args[1], limits(cx), parse_options(cx, &args[4..], false)?);
    let (patch, path) = (Parsed::new(args[3], limits)?, parse_write_path(cx, key, args.get(2))?);
    let has_changed = match assign(cx, key, (&path, &patch, condition), "json.merge", |found, document, limits| {
        found.merge(document, limits)
    })? {
        Some(has_changed) => has_changed,
        None if path.is_root() => set_root(cx, key, patch.value(), "json.merge").map(|()| true)?,
        None => return Err(NOT_AT_ROOT),
    };
    reply_ok_or_null(cx, has_changed)
}

/// A key, a path and a value of JSON.MSET.
struct Triple<'a> {
    arguments: &'a [&'a [u8]; 3],
    path: Path<'a>,
    new: Parsed,
    /// True if the path has a place in the old document.
    has_place: bool,
}

/// JSON.MSET key path value [key path value ...]
///
/// Checks all triples against the old documents first, so an error changes nothing. A key is skipped if none of its
/// paths has a place in its old document.
pub fn mset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (all, []) = args[1..].as_chunks() else { return Err(ReplyError::wrong_arity(&cx.command.full_name)) };
    cx.engine().check_newer_write(Feature::Json, cx.session)?;
    let (limits, mut by_key) = (limits(cx), Vec::<Vec<Triple<'_>>>::with_capacity(all.len()));
    let mut positions = BTreeMap::new();
    for arguments @ [key, path, value] in all {
        let (new, path) = (Parsed::new(value, limits)?, parse_write_path(cx, key, Some(path))?);
        let has_place = has_place(cx, key, &path, &new, limits)?;
        let position = *positions.entry(key).or_insert(by_key.len());
        by_key.resize_with(positions.len(), Vec::new);
        by_key[position].push(Triple { arguments, path, new, has_place });
    }
    by_key.retain(|triples| triples.iter().any(|triple| triple.has_place));
    let all_combined: Vec<_> = by_key.iter().map(|triples| combine(cx, triples)).collect::<Result<_, _>>()?;
    // Redis Stack can crash if an earlier write has replaced the parent of a later target.
    if all_combined.iter().flatten().any(|combined| combined.has_lost_place) {
        cx.engine().begin_newer_write(Feature::JsonPaths, cx.session)?;
    }
    for (triples, combined) in by_key.iter().zip(all_combined) {
        let Triple { arguments: [key, ..], path, new, .. } = triples.last().expect("each key has a triple");
        match &combined {
            Some(combined) => set_root(cx, key, combined.document.root(), "json.mset")?,
            None if path.is_root() => set_root(cx, key, new.value(), "json.mset")?,
            None => _ = assign(cx, key, (path, new, Condition::Always), "json.mset", set_value)?,
        }
        let event_count = combined.map_or(triples.len(), |combined| combined.applied_count);
        (1..event_count).for_each(|_| after_change(cx, key, "json.mset"));
    }
    // By default, the log gets each triple separately. But the triples of one key depend on each other.
    if by_key.len() < all.len() {
        let command = |triples: &Vec<Triple<'_>>| {
            let arguments = triples.iter().flat_map(|triple| *triple.arguments);
            EffectCommand::new(cx.keyspace.db, &[&b"JSON.MSET"[..]].into_iter().chain(arguments).collect::<Vec<_>>())
        };
        let commands = by_key.iter().map(command).collect();
        cx.keyspace.effect.extend(commands);
    }
    cx.reply.ok();
    Ok(())
}

/// Applies the triples of one key to a copy of its document. Returns `None` if the last triple alone gives the result.
fn combine(cx: &Cx<'_>, triples: &[Triple<'_>]) -> Result<Option<Combined>, Error> {
    let [_, .., last] = triples else { return Ok(None) };
    // If the key is missing, each path is the root.
    let Some(entry) = cx.keyspace.found_entry(last.arguments[0]) else {
        return Ok(None);
    };
    let writes: Vec<_> = triples.iter().map(|triple| (&triple.path, &triple.new)).collect();
    update::set_all(root_of(entry), &writes, limits(cx)).map(Some)
}

fn has_place(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>, new: &Parsed, limits: &Limits) -> Result<bool, ReplyError> {
    let entry = cx.keyspace.collection_for_change(key, ValueType::Json).map_err(|_| OTHER_TYPE)?;
    if path.is_root() {
        return Ok(true);
    }
    Ok(Assignment::find(root_of(entry.ok_or(NOT_AT_ROOT)?), path, new, Condition::Always, limits)?.is_some())
}

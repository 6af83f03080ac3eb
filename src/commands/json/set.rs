//! Handlers that can create a document: JSON.SET, JSON.MERGE and JSON.MSET.

use std::collections::BTreeMap;

use cairn_json::update::{Assignment, Condition};
use cairn_json::{Document, Error, FloatWidth, Limits, OwnedDocument, Parsed, Path, text};

use super::{OTHER_TYPE, after_change, edit, limits, parse_write_path};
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
fn set_root(cx: &mut Cx<'_>, key: &[u8], new: &Parsed, event: &'static str) -> CommandResult {
    cx.engine().check_newer_write(Feature::Json, cx.session)?;
    let replace = |entry: &mut _| EntryDocument(entry).set_root(new.value());
    cx.keyspace
        .replace_or_insert(key, ValueType::Json, || new_document(new.value()), replace)
        .map_err(|_| OTHER_TYPE)?;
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
        set_root(cx, key, &new, "json.set")?;
        true
    } else {
        false
    };
    // RedisJSON 2 lacks the option FPHA. So the effect has the rounded numbers.
    if has_changed && width.is_some() {
        cx.keyspace.effect.set(cx.keyspace.db, &[b"JSON.SET", key, args[2], &text::of(new.value())]);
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
        None if path.is_root() => set_root(cx, key, &patch, "json.merge").map(|()| true)?,
        None => return Err(NOT_AT_ROOT),
    };
    reply_ok_or_null(cx, has_changed)
}

/// JSON.MSET key path value [key path value ...]
///
/// Checks all triples against the old documents first, so an error changes nothing. A triple is skipped if its path has
/// no place in the old document, or after the earlier triples.
pub fn mset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (triples, []) = args[1..].as_chunks() else { return Err(ReplyError::wrong_arity(&cx.command.full_name)) };
    cx.engine().check_newer_write(Feature::Json, cx.session)?;
    let (limits, mut checked) = (limits(cx), Vec::with_capacity(triples.len()));
    for triple @ [key, path, value] in triples {
        let (new, path) = (Parsed::new(value, limits)?, parse_write_path(cx, key, Some(path))?);
        if has_place(cx, key, &path, &new, limits)? {
            checked.push((triple, path, new));
        }
    }
    check_repeated_keys(cx, &checked)?;
    checked.retain(|([key, ..], path, new)| match path.is_root() {
        true => set_root(cx, key, new, "json.mset").is_ok(),
        false => assign(cx, key, (path, new, Condition::Always), "json.mset", set_value) == Ok(Some(true)),
    });
    // Propagate only the applied triples. The log gets each triple separately, so a replay could apply a skipped one.
    if checked.len() < triples.len() {
        let command =
            |[key, path, value]: &[&[u8]; 3]| EffectCommand::new(cx.keyspace.db, &[b"JSON.MSET", key, path, value]);
        let commands: Vec<_> = checked.iter().map(|(triple, ..)| command(triple)).collect();
        cx.keyspace.effect.extend(commands);
    }
    cx.reply.ok();
    Ok(())
}

/// Fails if the triples of one key exceed a limit together. If that is possible, tries them on a copy of the document.
fn check_repeated_keys(cx: &Cx<'_>, triples: &[(&[&[u8]; 3], Path<'_>, Parsed)]) -> CommandResult {
    if triples.iter().all(|(_, path, _)| path.is_root()) {
        return Ok(());
    }
    let mut by_key = BTreeMap::<&[u8], Vec<_>>::new();
    triples.iter().for_each(|triple| by_key.entry(triple.0[0]).or_default().push(triple));
    for (key, writes) in by_key.into_iter().filter(|(_, writes)| writes.len() > 1) {
        // `parse_write_path` has seen only the old document.
        if writes[1..].iter().any(|(_, path, _)| path.can_differ_in_redis_7()) {
            cx.engine().begin_newer_write(Feature::JsonPaths, cx.session)?;
        }
        // If the key is missing, each path is the root.
        let Some(root) = cx.keyspace.found_entry(key).map(root_of) else { continue };
        // A static path has one place, at a known depth. Far below the size limit, such triples cannot fail.
        let added: usize = writes.iter().map(|([_, path, _], _, new)| path.len() + new.value().memory_bytes()).sum();
        if writes.iter().all(|(_, path, _)| path.is_static()) && root.memory_bytes() + added < limits(cx).bytes / 4 {
            continue;
        }
        let mut copy = OwnedDocument::new(root);
        for (_, path, new) in writes {
            match Assignment::find(copy.root(), path, new, Condition::Always, limits(cx)) {
                Ok(Some(assignment)) => assignment.set(&mut copy),
                Ok(None) | Err(Error::PathIsNotStatic | Error::NoSuchElement) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

fn has_place(cx: &mut Cx<'_>, key: &[u8], path: &Path<'_>, new: &Parsed, limits: &Limits) -> Result<bool, ReplyError> {
    let entry = cx.keyspace.collection_for_change(key, ValueType::Json).map_err(|_| OTHER_TYPE)?;
    if path.is_root() {
        return Ok(true);
    }
    Ok(Assignment::find(root_of(entry.ok_or(NOT_AT_ROOT)?), path, new, Condition::Always, limits)?.is_some())
}

//! The handlers of JSON.SET and JSON.MERGE, which can create a document.

use cairn_json::update::{Assignment, Condition};
use cairn_json::{Dialect, Document, Error, FloatWidth, Parsed, Value, text};

use super::editing::{
    after_change, after_replacing, after_setting, edit, exists, note_other_rules, parse_write_path, translate_effect,
};
use super::{OTHER_TYPE, limits};
use crate::engine::propagation::effect::Effect;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::types::features::Feature;
use crate::types::json::{EntryDocument, new_document};

pub(super) const NOT_AT_ROOT: ReplyError = ReplyError::new("ERR new objects must be created at the root");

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

/// Creates the document, or replaces its root. The key keeps its expiry. The caller checks [`Feature::Json`].
#[inline]
pub(super) fn set_root(cx: &mut Cx<'_>, key: &[u8], new: Value<'_>, event: &'static str) -> CommandResult {
    let replace = |entry: &mut _| EntryDocument(entry).set_root(new);
    cx.keyspace
        .replace_or_insert(key, ValueType::Json, || new_document(new), replace)
        .map_err(|error| error.if_wrong_type(OTHER_TYPE))?;
    after_change(cx, key, event);
    Ok(())
}

/// As in Redis, a key of another type takes precedence over an invalid value.
#[cold]
fn value_error(cx: &mut Cx<'_>, key: &[u8], error: Error) -> ReplyError {
    exists(cx, key).err().unwrap_or_else(|| error.into())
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
    let new = Parsed::with_width(args[3], width, &limits).map_err(|error| value_error(cx, key, error))?;
    let path = parse_write_path(cx, key, args.get(2))?;
    let has_changed = if !path.is_root() {
        let outcome = edit(cx, (key, &path), "json.set", |document, limits| {
            let places = Assignment::find_for_set(document.root(), &path, &new, condition, limits)?;
            let has_changed = places.map(|places| places.set(document)).is_some();
            Ok((has_changed, has_changed))
        });
        match outcome? {
            Some(has_changed) => has_changed,
            None if condition == Condition::IfPresent => false,
            None => return Err(NOT_AT_ROOT),
        }
    } else if condition == Condition::Always || exists(cx, key)? == (condition == Condition::IfPresent) {
        cx.engine().check_newer_write(Feature::Json, cx.session)?;
        set_root(cx, key, new.value(), "json.set")?;
        true
    } else {
        false
    };
    if has_changed {
        after_setting(cx, key, &path);
    }
    if has_changed && width.is_some_and(|width| width != FloatWidth::F64) && limits.dialect != Dialect::Cairn {
        note_other_rules(cx);
    }
    // RedisJSON 2 lacks the option FPHA. So the effect has the rounded numbers.
    if has_changed && width.is_some() && cx.keyspace.effect == Effect::Verbatim {
        let path_text = path.portable_text().expect("otherwise the result is the effect");
        cx.keyspace.effect.set(cx.keyspace.db, &[b"JSON.SET", key, path_text, &text::of(new.value())]);
    }
    translate_effect(cx, args, &path, Some((3, &new)));
    reply_ok_or_null(cx, has_changed)
}

/// JSON.MERGE key path value [FORMAT JSON | STRING]
pub fn merge(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, limits, (condition, _)) = (args[1], limits(cx), parse_options(cx, &args[4..], false)?);
    let patch = Parsed::new(args[3], &limits).map_err(|error| value_error(cx, key, error))?;
    let path = parse_write_path(cx, key, args.get(2))?;
    let outcome = edit(cx, (key, &path), "json.merge", |document, limits| {
        let places = Assignment::find(document.root(), &path, &patch, condition, limits)?;
        let has_changed = places.map(|places| places.merge(document, limits)).transpose()?.is_some();
        Ok((has_changed, has_changed))
    });
    let has_changed = match outcome? {
        Some(has_changed) => has_changed,
        None if path.is_root() => set_root(cx, key, patch.value(), "json.merge").map(|()| true)?,
        None => return Err(NOT_AT_ROOT),
    };
    if has_changed {
        after_replacing(cx, key, &path);
        translate_effect(cx, args, &path, Some((3, &patch)));
    }
    reply_ok_or_null(cx, has_changed)
}

//! The handler of JSON.MSET. It checks all triples against the old documents first, so an error changes nothing.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cairn_json::update::{self, Assignment, Combined, Condition};
use cairn_json::{Document, Error, Limits, Parsed, Path, text};

use super::editing::{Propagation, add_result_to_effect, after_change, parse_write_path, protect_redis_replicas};
use super::set::{NOT_AT_ROOT, set_root};
use super::{OTHER_TYPE, limits};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::types::features::Feature;
use crate::types::json::{EntryDocument, root_of};

const EVENT: &str = "json.mset";

/// A key, a path and a value.
struct Triple<'a> {
    arguments: &'a [&'a [u8]; 3],
    path: Path<'a>,
    new: Parsed,
    /// True if the path selects a value of the old document, or names a new member of one of its objects.
    has_place: bool,
}

impl Triple<'_> {
    fn needs_translation(&self) -> bool {
        self.path.is_translated() || self.path.portable_text().is_none() || self.new.is_repaired()
    }

    /// Returns a text of the value that the rules of Redis accept.
    fn portable_value(&self) -> Cow<'_, [u8]> {
        if self.new.is_repaired() { text::of(self.new.value()).into() } else { self.arguments[2].into() }
    }
}

/// JSON.MSET key path value [key path value ...]
///
/// A key is skipped if none of its triples [has a place](Triple::has_place).
pub fn mset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (all, []) = args[1..].as_chunks() else { return Err(ReplyError::wrong_arity(&cx.command.full_name)) };
    cx.engine().check_newer_write(Feature::Json, cx.session)?;
    let (mut by_key, mut positions) = (Vec::<Vec<Triple<'_>>>::with_capacity(all.len()), BTreeMap::new());
    for arguments @ [key, _, _] in all {
        let triple = check_triple(cx, arguments)?;
        let position = *positions.entry(key).or_insert(by_key.len());
        by_key.resize_with(positions.len(), Vec::new);
        by_key[position].push(triple);
    }
    by_key.retain(|triples| triples.iter().any(|triple| triple.has_place));
    let all_combined: Vec<_> = by_key.iter().map(|triples| combine(cx, triples)).collect::<Result<_, _>>()?;
    let can_differ_in_redis = all_combined.iter().any(Option::is_some)
        || by_key.iter().flatten().any(|Triple { path, .. }| !path.is_plain() || path.ends_with_index());
    let sends_results = can_differ_in_redis && protect_redis_replicas(cx) == Propagation::Result;
    let is_verbatim = by_key.len() == all.len() && !by_key.iter().flatten().any(Triple::needs_translation);
    for (triples, combined) in by_key.iter().zip(all_combined) {
        let key = triples[0].arguments[0];
        let sends_results = sends_results || triples.iter().any(|triple| triple.path.portable_text().is_none());
        match &combined {
            Some(Combined { document, applied_count }) => {
                set_root(cx, key, document.root(), EVENT)?;
                (1..*applied_count).for_each(|_| after_change(cx, key, EVENT));
            }
            None => triples.iter().try_for_each(|triple| apply(cx, triple))?,
        }
        if sends_results && combined.is_some() {
            add_result_to_effect(cx, key, &Path::parse(b"$", &Limits::CLIENT)?);
        } else if sends_results {
            triples.iter().for_each(|triple| add_result_to_effect(cx, key, &triple.path));
        } else if !is_verbatim {
            // By default, the log gets each triple separately. But the triples of one key can depend on each other.
            let values: Vec<_> = triples.iter().map(Triple::portable_value).collect();
            let arguments = triples.iter().zip(&values).flat_map(|(triple, value)| {
                [key, triple.path.portable_text().expect("otherwise the result is the effect"), value]
            });
            let command: Vec<&[u8]> = [&b"JSON.MSET"[..]].into_iter().chain(arguments).collect();
            cx.keyspace.effect.add(cx.keyspace.db, &command);
        }
    }
    cx.reply.ok();
    Ok(())
}

/// Reports the errors in the order of Redis: key, path, value.
fn check_triple<'a>(cx: &mut Cx<'_>, arguments: &'a [&'a [u8]; 3]) -> Result<Triple<'a>, ReplyError> {
    let ([key, path, value], limits) = (arguments, limits(cx));
    let path = parse_write_path(cx, key, Some(path))?;
    let entry =
        cx.keyspace.collection_for_change(key, ValueType::Json).map_err(|error| error.if_wrong_type(OTHER_TYPE))?;
    let old = if path.is_root() { None } else { Some(root_of(entry.ok_or(NOT_AT_ROOT)?)) };
    let new = Parsed::new(value, &limits)?;
    let has_place = match old {
        Some(old) => Assignment::find_for_set(old, &path, &new, Condition::Always, &limits)?.is_some(),
        None => true,
    };
    Ok(Triple { arguments, path, new, has_place })
}

/// Applies the triples of one key to a copy of its document. Returns `None` if they can run one after the other.
fn combine(cx: &Cx<'_>, triples: &[Triple<'_>]) -> Result<Option<Combined>, Error> {
    let [first, _, ..] = triples else { return Ok(None) };
    // If the key is missing, each path is the root.
    let Some(old) = cx.keyspace.loaded_entry(first.arguments[0]).map(root_of) else { return Ok(None) };
    let (writes, limits) = (triples.iter().map(|triple| (&triple.path, &triple.new)).collect::<Vec<_>>(), limits(cx));
    if update::are_independent(old, &writes, &limits) {
        Ok(None)
    } else {
        update::set_all(old, &writes, &limits).map(Some)
    }
}

/// Runs a triple that has passed all checks.
fn apply(cx: &mut Cx<'_>, Triple { arguments: [key, _, _], path, new, .. }: &Triple<'_>) -> CommandResult {
    if path.is_root() {
        return set_root(cx, key, new.value(), EVENT);
    }
    cx.keyspace.edit(key, ValueType::Json, |entry| {
        let mut document = EntryDocument(entry);
        let place = Assignment::find(document.root(), path, new, Condition::Always, &Limits::ACCEPTED);
        (1, place.ok().flatten().expect("the path has a place").set(&mut document))
    })?;
    after_change(cx, key, EVENT);
    Ok(())
}

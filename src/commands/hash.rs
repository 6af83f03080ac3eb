//! Handlers of the hash commands. `hash_expiry.rs` has the commands for the expiry of fields.
//!
//! No command returns an expired field. If an argument names an expired field, most commands remove the field and
//! propagate an HDEL. Commands such as HGETALL only skip expired fields. The expiry cycle removes them later.

pub(super) mod expiry;
mod options;
pub(super) mod scan;
#[cfg(test)]
mod tests;

use std::cell::Cell;

use smallvec::SmallVec;

use self::expiry::set_hdel_effect;
use super::arguments::parse_integer;
use crate::base::long_double::LongDouble;
use crate::base::number::DecimalText;
use crate::engine::{Intent, OnExpired};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::spec::WRITE;
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::encoding_limits::{EncodingLimits, PackedLimits};
use crate::store::hash::{self, FieldExpiry, HashField, HashMut, HashRef};
use crate::store::listpack::Element;
use crate::store::{CollectionValue, ValueType};

pub(super) fn limits(cx: &Cx<'_>) -> PackedLimits {
    EncodingLimits::from_config(cx.config()).hash
}

#[inline]
pub(super) fn reply_element(reply: &mut ReplyWriter<'_>, element: Element<'_>) {
    match element {
        Element::Bytes(bytes) => reply.bulk(bytes),
        Element::Integer(value) => reply.bulk_integer(value),
    }
}

/// Removes the expired fields among `names`. Commands call this function before they change the fields `names`.
pub(super) fn remove_expired_named(
    cx: &mut Cx<'_>,
    intent: Intent,
    key: &[u8],
    names: &[&[u8]],
) -> Result<(), ReplyError> {
    let now_ms = cx.keyspace.now_ms();
    let Some(entry) = cx.keyspace.collection_for_change(key, ValueType::Hash)? else { return Ok(()) };
    let fields = HashRef::new(entry);
    if !fields.may_have_expiries() {
        return Ok(());
    }
    let is_expired = |name: &&&[u8]| fields.get(name).is_some_and(|field| field.is_expired(now_ms));
    let expired: Vec<&[u8]> = names.iter().filter(is_expired).copied().collect();
    if !expired.is_empty() {
        cx.keyspace.expire_fields(intent, key, &expired);
    }
    Ok(())
}

// ---- reads --------------------------------------------------------------------------------------------------------

/// Calls `write` with the value of the field `args[2]`, or with `None` if there is no such field. Removes the field if
/// it has expired.
#[inline]
fn read_field(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    write: impl FnOnce(&mut ReplyWriter<'_>, Option<Element<'_>>),
) -> CommandResult {
    let now_ms = cx.keyspace.now_ms();
    let entry = cx.keyspace.read_collection(args[1], ValueType::Hash)?;
    let field = entry.and_then(|entry| HashRef::new(entry).get(args[2]));
    let expired = field.is_some_and(|field| field.is_expired(now_ms));
    write(&mut cx.reply, field.filter(|_| !expired).map(|field| field.value));
    if expired {
        cx.keyspace.expire_fields(Intent::Read, args[1], &args[2..3]);
    }
    Ok(())
}

/// HGET key field
pub fn hget(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read_field(cx, args, |reply, value| match value {
        Some(value) => reply_element(reply, value),
        None => reply.null(),
    })
}

/// HEXISTS key field
pub fn hexists(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read_field(cx, args, |reply, value| reply.integer(i64::from(value.is_some())))
}

/// HSTRLEN key field
pub fn hstrlen(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read_field(cx, args, |reply, value| reply.integer(value.map_or(0, Element::text_len) as i64))
}

/// HMGET key field [field ...]
pub fn hmget(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_fields(cx, args[1], &args[2..])
}

/// Replies with the values of fields and removes the expired ones. Only a read counts as a hit or a miss.
pub(super) fn reply_fields(cx: &mut Cx<'_>, key: &[u8], names: &[&[u8]]) -> CommandResult {
    let now_ms = cx.keyspace.now_ms();
    let entry = match cx.command.has(WRITE) {
        false => cx.keyspace.read_collection(key, ValueType::Hash)?,
        true => cx.keyspace.collection_for_change(key, ValueType::Hash)?,
    };
    let hash = entry.map(HashRef::new);
    let mut expired: Vec<&[u8]> = Vec::new();
    cx.reply.array(names.len());
    for name in names {
        match hash.and_then(|hash| hash.get(name)) {
            Some(field) if !field.is_expired(now_ms) => reply_element(&mut cx.reply, field.value),
            found => {
                if found.is_some() && !expired.contains(name) {
                    expired.push(name);
                }
                cx.reply.null();
            }
        }
    }
    if !expired.is_empty() {
        cx.keyspace.expire_fields(Intent::Read, key, &expired);
    }
    Ok(())
}

/// HLEN key
pub fn hlen(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let entry = cx.keyspace.read_collection(args[1], ValueType::Hash)?;
    cx.reply.integer(entry.map_or(0, |entry| HashRef::new(entry).len()) as i64);
    Ok(())
}

/// Parts of the fields that HKEYS, HVALS and HGETALL return.
enum FieldPart {
    Names,
    Values,
    Both,
}

fn reply_all_fields(cx: &mut Cx<'_>, key: &[u8], part: FieldPart) -> CommandResult {
    let now_ms = cx.keyspace.now_ms();
    let hash = cx.keyspace.read_collection(key, ValueType::Hash)?.map(HashRef::new);
    let len = hash.map_or(0, |hash| hash.unexpired_len(now_ms));
    match part {
        FieldPart::Both => cx.reply.map(len),
        FieldPart::Names | FieldPart::Values => cx.reply.array(len),
    }
    let Some(hash) = hash else { return Ok(()) };
    let (names, values) =
        (matches!(part, FieldPart::Names | FieldPart::Both), matches!(part, FieldPart::Values | FieldPart::Both));
    hash.for_each(|field| {
        if field.is_expired(now_ms) {
            return;
        }
        if names {
            reply_element(&mut cx.reply, field.name);
        }
        if values {
            reply_element(&mut cx.reply, field.value);
        }
    });
    Ok(())
}

/// HGETALL key
pub fn hgetall(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_all_fields(cx, args[1], FieldPart::Both)
}

/// HKEYS key
pub fn hkeys(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_all_fields(cx, args[1], FieldPart::Names)
}

/// HVALS key
pub fn hvals(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_all_fields(cx, args[1], FieldPart::Values)
}

// ---- writes -------------------------------------------------------------------------------------------------------

/// HSET key field value [field value ...]
pub fn hset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let added = set_fields(cx, args)?;
    cx.reply.integer(added as i64);
    Ok(())
}

/// HMSET key field value [field value ...]
pub fn hmset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    set_fields(cx, args)?;
    cx.reply.ok();
    Ok(())
}

/// Sets fields. Returns the number of new fields.
#[inline]
fn set_fields(cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<u64, ReplyError> {
    if args.len() % 2 == 1 {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    let (key, pairs, limits) = (args[1], &args[2..], limits(cx));
    // If the key does not exist, packs all pairs at once.
    let added_on_create = Cell::new(None);
    let create = || match hash::pack_pairs(pairs, limits) {
        Some((packed, added)) => {
            added_on_create.set(Some(added));
            packed
        }
        None => CollectionValue::empty(ValueType::Hash),
    };
    let added = cx.keyspace.edit_or_insert(key, ValueType::Hash, create, |entry| {
        let added = added_on_create.get().unwrap_or_else(|| HashMut::new(entry, limits).set_all(pairs));
        (pairs.len() as u64 / 2, added)
    })?;
    cx.keyspace.notify_fields("hset", key, pairs.iter().step_by(2));
    Ok(added)
}

/// HSETNX key field value
pub fn hsetnx(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, name, limits) = (args[1], args[2], limits(cx));
    remove_expired_named(cx, Intent::Write, key, &[name])?;
    let entry = cx.keyspace.collection_for_change(key, ValueType::Hash)?;
    let absent = entry.is_none_or(|entry| HashRef::new(entry).get(name).is_none());
    if absent {
        cx.keyspace.edit_or_create(key, ValueType::Hash, |entry| {
            (1, HashMut::new(entry, limits).set(name, args[3], FieldExpiry::Clear))
        })?;
        cx.keyspace.notify_fields("hset", key, [name]);
    }
    cx.reply.integer(i64::from(absent));
    Ok(())
}

/// Returns the names of the fields that existed. With `import-mode`, expired fields stay, as in Valkey.
#[inline]
pub(super) fn remove_fields<'a>(
    cx: &mut Cx<'_>,
    key: &[u8],
    names: &[&'a [u8]],
) -> Result<SmallVec<[&'a [u8]; 8]>, ReplyError> {
    let mut removed = SmallVec::new();
    let (keeps_expired, now_ms) = (cx.keyspace.on_expired == OnExpired::RemoveIfWritten, cx.keyspace.now_ms());
    cx.keyspace.edit(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::for_removal(entry);
        removed.extend(names.iter().copied().filter(|name| {
            let is_kept = keeps_expired && hash.view().get(name).is_some_and(|field| field.is_expired(now_ms));
            !is_kept && hash.remove(name)
        }));
        (removed.len() as u64, ())
    })?;
    Ok(removed)
}

/// HDEL key field [field ...]
pub fn hdel(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let removed = remove_fields(cx, args[1], &args[2..])?;
    match cx.keyspace.on_expired {
        _ if removed.is_empty() => {}
        // A replay of the request would also remove the expired fields.
        OnExpired::RemoveIfWritten => set_hdel_effect(cx, args[1], &removed),
        OnExpired::Remove | OnExpired::Keep => cx.keyspace.notify_removed_fields(args[1], &removed),
    }
    cx.reply.integer(removed.len() as i64);
    Ok(())
}

/// Replaces the value of the field `args[2]` by the result of `compute`. Keeps the expiry of the field. Returns the new
/// value, and that expiry.
fn update_field<T: AsRef<[u8]>>(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    compute: impl FnOnce(Option<HashField<'_>>) -> Result<T, ReplyError>,
) -> Result<(T, Option<u64>), ReplyError> {
    let (key, name, limits) = (args[1], args[2], limits(cx));
    remove_expired_named(cx, Intent::Write, key, &[name])?;
    cx.keyspace.edit_or_create(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::new(entry, limits);
        let field = hash.view().get(name);
        let expiry_ms = field.and_then(|field| field.expiry_ms);
        match compute(field) {
            Ok(value) => {
                hash.set(name, value.as_ref(), FieldExpiry::Keep);
                (1, Ok((value, expiry_ms)))
            }
            Err(error) => (0, Err(error)),
        }
    })?
}

/// HINCRBY key field increment
pub fn hincrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let increment = parse_integer(args[3])?;
    let mut sum = 0;
    update_field(cx, args, |field| {
        let not_integer = ReplyError::new("ERR hash value is not an integer");
        let value = field.map_or(Ok(0), |field| field.value.integer().ok_or(not_integer))?;
        sum = value.checked_add(increment).ok_or(ReplyError::new("ERR increment or decrement would overflow"))?;
        Ok(DecimalText::new(sum))
    })?;
    cx.keyspace.notify_fields("hincrby", args[1], [args[2]]);
    cx.reply.integer(sum);
    Ok(())
}

/// HINCRBYFLOAT key field increment
pub fn hincrbyfloat(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let increment = LongDouble::parse(args[3]).ok_or(ReplyError::NotAFloat)?;
    if !increment.is_finite() {
        return Err(ReplyError::new("ERR value is NaN or Infinity"));
    }
    let (sum, expiry_ms) = update_field(cx, args, |field| {
        let not_float = ReplyError::new("ERR hash value is not a float");
        let parse = |field: HashField<'_>| LongDouble::parse(&field.value.text()).ok_or(not_float);
        let value = field.map_or(Ok(LongDouble::ZERO), parse)?;
        let sum = value.checked_add(increment).filter(|sum| sum.is_finite());
        Ok(sum.ok_or(ReplyError::new("ERR increment would produce NaN or Infinity"))?.to_text())
    })?;
    let (key, name, db) = (args[1], args[2], cx.keyspace.db);
    cx.keyspace.effect.set(db, &[b"HSET", key, name, sum.as_bytes()]);
    // Redis 7.4 has fields that expire, but no HSETEX.
    if let Some(expiry) = expiry_ms.map(|expiry_ms| DecimalText::new(expiry_ms as i64)) {
        cx.keyspace.effect.add(db, &[b"HPEXPIREAT", key, expiry.as_bytes(), b"FIELDS", b"1", name]);
    }
    cx.keyspace.notify_fields("hincrbyfloat", key, [args[2]]);
    cx.reply.bulk_text(&sum);
    Ok(())
}

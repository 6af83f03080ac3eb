//! Handlers of the commands for the expiry of hash fields.
//!
//! These commands are logged and replicated as HPEXPIREAT, HSETEX, HPERSIST or HDEL, with Unix times in milliseconds.
//! An expiry time in the past removes the fields, so it becomes an HDEL.

use smallvec::SmallVec;

use super::options::FieldList;
use super::{limits, remove_expired_named, remove_fields, reply_fields};
use crate::base::number::DecimalText;
use crate::commands::arguments::{ArgumentReader, parse_integer};
use crate::engine::{Intent, OnExpired};
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::hash::{EXPIRY_END_MS, FieldExpiry, HashMut, HashRef};
use crate::types::features::Feature;

const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

const INVALID_FIELD_COUNT: &str = "ERR invalid number of fields";
const FIELD_COUNT_NOT_POSITIVE: ReplyError = ReplyError::new("ERR Number of fields must be a positive integer");
const FIELDS_MISSING: ReplyError =
    ReplyError::new("ERR Mandatory argument FIELDS is missing or not at the right position");
const FIELDS_MISMATCH: ReplyError = ReplyError::new("ERR The `numfields` parameter must match the number of arguments");

/// Unit of a time argument, and whether it is relative to now or a Unix time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldExpiryUnit {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl FieldExpiryUnit {
    fn is_seconds(self) -> bool {
        matches!(self, FieldExpiryUnit::Seconds | FieldExpiryUnit::UnixSeconds)
    }

    /// Returns the milliseconds to add to the argument: `now_ms` for a relative time, 0 for a Unix time.
    fn base_ms(self, now_ms: u64) -> u64 {
        if matches!(self, FieldExpiryUnit::Seconds | FieldExpiryUnit::Milliseconds) { now_ms } else { 0 }
    }

    /// Parses the name of an option of HGETEX and HSETEX.
    fn of_option(option: &[u8]) -> Option<FieldExpiryUnit> {
        let units: [(&[u8], FieldExpiryUnit); 4] = [
            (b"EX", FieldExpiryUnit::Seconds),
            (b"PX", FieldExpiryUnit::Milliseconds),
            (b"EXAT", FieldExpiryUnit::UnixSeconds),
            (b"PXAT", FieldExpiryUnit::UnixMilliseconds),
        ];
        units.into_iter().find(|(name, _)| option.eq_ignore_ascii_case(name)).map(|(_, unit)| unit)
    }

    /// Parses a time. Returns it as Unix time in milliseconds.
    fn parse(self, cx: &Cx<'_>, text: &[u8]) -> Result<u64, ReplyError> {
        let time = parse_integer(text)?;
        let time = u64::try_from(time).map_err(|_| ReplyError::new("ERR invalid expire time, must be >= 0"))?;
        let time_ms = if self.is_seconds() { time.checked_mul(1000) } else { Some(time) };
        let expiry_ms = time_ms.and_then(|time_ms| time_ms.checked_add(self.base_ms(cx.keyspace.wall_ms)));
        expiry_ms
            .filter(|expiry_ms| *expiry_ms < EXPIRY_END_MS)
            .ok_or_else(|| ReplyError::invalid_expire(&cx.command.full_name))
    }
}

/// Parses `FIELDS count field ...` after the key. Returns the fields.
fn parse_field_names<'a, 'b>(args: &'b [&'a [u8]]) -> Result<&'b [&'a [u8]], ReplyError> {
    let [word, count, names @ ..] = &args[2..] else { return Err(FIELDS_MISSING) };
    if !word.eq_ignore_ascii_case(b"FIELDS") {
        return Err(FIELDS_MISSING);
    }
    let count = parse_integer(count).ok().filter(|count| *count > 0).ok_or(FIELD_COUNT_NOT_POSITIVE)?;
    if count as u64 == names.len() as u64 { Ok(names) } else { Err(FIELDS_MISMATCH) }
}

fn require_field_count(cx: &Cx<'_>, argument_count: usize) -> Result<(), ReplyError> {
    if argument_count == 0 { Err(ReplyError::wrong_arity(&cx.command.full_name)) } else { Ok(()) }
}

/// Parses a time, or the word `other`, which means `other_expiry`. Returns false for any other option.
fn parse_expiry_option(
    cx: &Cx<'_>,
    word: &[u8],
    reader: &mut ArgumentReader<'_>,
    (other, other_expiry): (&str, FieldExpiry),
    expiry: &mut Option<FieldExpiry>,
) -> Result<bool, ReplyError> {
    let unit = FieldExpiryUnit::of_option(word);
    if unit.is_none() && !word.eq_ignore_ascii_case(other.as_bytes()) {
        return Ok(false);
    }
    if expiry.is_some() {
        let text = format!("ERR Only one of EX, PX, EXAT, PXAT or {other} arguments can be specified");
        return Err(ReplyError::Text(text.into()));
    }
    *expiry = Some(match unit {
        None => other_expiry,
        Some(_) if reader.is_done() => return Err(ReplyError::new("ERR missing expire time")),
        Some(unit) => FieldExpiry::At(unit.parse(cx, reader.next_bytes())?),
    });
    Ok(true)
}

fn hash_exists(cx: &mut Cx<'_>, key: &[u8]) -> Result<bool, ReplyError> {
    Ok(cx.keyspace.collection_for_change(key, ValueType::Hash)?.is_some())
}

fn reply_codes(cx: &mut Cx<'_>, codes: &[i64]) {
    cx.reply.array(codes.len());
    codes.iter().for_each(|code| cx.reply.integer(*code));
}

/// Sets the effect of the command to `head` followed by `FIELDS count field ...`.
fn set_fields_effect(cx: &mut Cx<'_>, head: &[&[u8]], names: &[&[u8]]) {
    let count = DecimalText::new(names.len() as i64);
    let mut effect: Vec<&[u8]> = head.to_vec();
    effect.extend([b"FIELDS", count.as_bytes()]);
    effect.extend(names);
    cx.keyspace.effect.set(cx.keyspace.db, &effect);
}

// ---- HEXPIRE and HPERSIST -----------------------------------------------------------------------------------------

/// Condition for a change of the expiry: one of the options NX, XX, GT and LT.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldExpireCondition {
    Always,
    IfNoExpiry,
    IfHasExpiry,
    IfLater,
    IfSooner,
}

impl FieldExpireCondition {
    fn of_option(option: &[u8]) -> Option<FieldExpireCondition> {
        let conditions: [(&[u8], FieldExpireCondition); 4] = [
            (b"NX", FieldExpireCondition::IfNoExpiry),
            (b"XX", FieldExpireCondition::IfHasExpiry),
            (b"GT", FieldExpireCondition::IfLater),
            (b"LT", FieldExpireCondition::IfSooner),
        ];
        conditions.into_iter().find(|(name, _)| option.eq_ignore_ascii_case(name)).map(|(_, condition)| condition)
    }

    /// Returns true if the expiry may change to `expiry_ms`. A missing expiry counts as later than any time.
    fn allows(self, current_ms: Option<u64>, expiry_ms: u64) -> bool {
        match self {
            FieldExpireCondition::Always => true,
            FieldExpireCondition::IfNoExpiry => current_ms.is_none(),
            FieldExpireCondition::IfHasExpiry => current_ms.is_some(),
            FieldExpireCondition::IfLater => current_ms.is_some_and(|current_ms| current_ms < expiry_ms),
            FieldExpireCondition::IfSooner => current_ms.is_none_or(|current_ms| current_ms > expiry_ms),
        }
    }
}

/// HEXPIRE and similar commands: key time [NX | XX | GT | LT] FIELDS count field [field ...]
fn hexpire_generic(cx: &mut Cx<'_>, args: &[&[u8]], unit: FieldExpiryUnit) -> CommandResult {
    let key = args[1];
    hash_exists(cx, key)?;
    let expiry_ms = unit.parse(cx, args[2])?;
    let list =
        FieldList { arguments_per_field: 1, invalid_count: "ERR Parameter `numFields` should be greater than 0" };
    let check_rest = |count| match count {
        0 | 1 => Err(ReplyError::new("ERR FIELDS requires at least numfields and one field argument")),
        _ => Ok(()),
    };
    let (mut condition, mut has_conflict) = (None, false);
    let names = list.parse(&args[3..], check_rest, |word, _| {
        let Some(given) = FieldExpireCondition::of_option(word) else { return Ok(false) };
        has_conflict |= *condition.get_or_insert(given) != given;
        Ok(true)
    })?;
    if has_conflict {
        return Err(ReplyError::new("ERR Multiple condition flags specified"));
    }
    let codes = set_field_expiry(cx, key, names, expiry_ms, condition.unwrap_or(FieldExpireCondition::Always))?;
    reply_codes(cx, &codes);
    Ok(())
}

/// Sets the expiry of fields, or removes the fields if the time is in the past. Returns a result code for each field.
fn set_field_expiry(
    cx: &mut Cx<'_>,
    key: &[u8],
    names: &[&[u8]],
    expiry_ms: u64,
    condition: FieldExpireCondition,
) -> Result<Vec<i64>, ReplyError> {
    remove_expired_named(cx, Intent::Read, key, names)?;
    let now_ms = cx.keyspace.now_ms();
    let (limits, is_past) = (limits(cx), expiry_ms <= cx.keyspace.deleting_expiry_ms());
    if !is_past {
        cx.engine().check_newer_write(Feature::FieldExpiry, cx.session)?;
    }
    let mut codes = Vec::with_capacity(names.len());
    let mut changed: SmallVec<[&[u8]; 8]> = SmallVec::new();
    cx.keyspace.edit(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::new(entry, limits);
        for name in names {
            let code = match hash.view().get(name).filter(|field| !field.is_expired(now_ms)) {
                None => NO_FIELD,
                Some(field) if !condition.allows(field.expiry_ms, expiry_ms) => UNCHANGED,
                Some(_) if is_past => {
                    hash.remove(name);
                    DELETED
                }
                Some(_) => {
                    hash.set_expiry(name, Some(expiry_ms));
                    CHANGED
                }
            };
            codes.push(code);
            if code == CHANGED || code == DELETED {
                changed.push(name);
            }
        }
        (changed.len() as u64, ())
    })?;
    codes.resize(names.len(), NO_FIELD);
    if changed.is_empty() {
        return Ok(codes);
    }
    if is_past {
        set_hdel_effect(cx, key, &changed);
    } else {
        cx.engine().on_newer_write(Feature::FieldExpiry);
        let expiry = DecimalText::new(expiry_ms as i64);
        set_fields_effect(cx, &[b"HPEXPIREAT", key, expiry.as_bytes()], &changed);
        cx.keyspace.track_field_expiry(key, expiry_ms);
        cx.keyspace.notify_fields("hexpire", key, &changed);
    }
    Ok(codes)
}

/// Sets the effect of the command to an HDEL of `names`.
pub(super) fn set_hdel_effect(cx: &mut Cx<'_>, key: &[u8], names: &[&[u8]]) {
    let effect: SmallVec<[&[u8]; 8]> = [b"HDEL", key].into_iter().chain(names.iter().copied()).collect();
    cx.keyspace.effect.set(cx.keyspace.db, &effect);
    cx.keyspace.notify_removed_fields(key, names);
}

pub fn hexpire(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    hexpire_generic(cx, args, FieldExpiryUnit::Seconds)
}

pub fn hpexpire(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    hexpire_generic(cx, args, FieldExpiryUnit::Milliseconds)
}

pub fn hexpireat(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    hexpire_generic(cx, args, FieldExpiryUnit::UnixSeconds)
}

pub fn hpexpireat(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    hexpire_generic(cx, args, FieldExpiryUnit::UnixMilliseconds)
}

/// HPERSIST key FIELDS count field [field ...]
pub fn hpersist(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    hash_exists(cx, args[1])?;
    let names = parse_field_names(args)?;
    let codes = persist_fields(cx, args[1], names)?;
    reply_codes(cx, &codes);
    Ok(())
}

/// Removes the expiry of fields. Returns a result code for each field.
fn persist_fields(cx: &mut Cx<'_>, key: &[u8], names: &[&[u8]]) -> Result<Vec<i64>, ReplyError> {
    let (limits, now_ms) = (limits(cx), cx.keyspace.now_ms());
    let mut codes = Vec::with_capacity(names.len());
    let mut changed: SmallVec<[&[u8]; 8]> = SmallVec::new();
    cx.keyspace.edit(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::new(entry, limits);
        for name in names {
            codes.push(match hash.view().get(name) {
                Some(field) if field.expiry_ms.is_none() => NO_EXPIRY,
                Some(field) if !field.is_expired(now_ms) => {
                    hash.set_expiry(name, None);
                    changed.push(name);
                    CHANGED
                }
                _ => NO_FIELD,
            });
        }
        (u64::from(!changed.is_empty()), ())
    })?;
    codes.resize(names.len(), NO_FIELD);
    if !changed.is_empty() {
        set_fields_effect(cx, &[b"HPERSIST", key], &changed);
        cx.keyspace.notify_fields("hpersist", key, &changed);
    }
    Ok(codes)
}

// ---- HTTL and HEXPIRETIME -----------------------------------------------------------------------------------------

/// HTTL and similar commands: key FIELDS count field [field ...]
fn reply_field_expiry(cx: &mut Cx<'_>, args: &[&[u8]], unit: FieldExpiryUnit) -> CommandResult {
    let (now_ms, base_ms) = (cx.keyspace.now_ms(), unit.base_ms(cx.keyspace.wall_ms));
    let hash = cx.keyspace.read_collection(args[1], ValueType::Hash)?.map(HashRef::new);
    let names = parse_field_names(args)?;
    cx.reply.array(names.len());
    for name in names {
        let field = hash.and_then(|hash| hash.get(name)).filter(|field| !field.is_expired(now_ms));
        cx.reply.integer(match field.map(|field| field.expiry_ms) {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(expiry_ms)) => {
                let left_ms = expiry_ms.saturating_sub(base_ms);
                (if unit.is_seconds() { left_ms.div_ceil(1000) } else { left_ms }) as i64
            }
        });
    }
    Ok(())
}

pub fn httl(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_field_expiry(cx, args, FieldExpiryUnit::Seconds)
}

pub fn hpttl(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_field_expiry(cx, args, FieldExpiryUnit::Milliseconds)
}

pub fn hexpiretime(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_field_expiry(cx, args, FieldExpiryUnit::UnixSeconds)
}

pub fn hpexpiretime(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_field_expiry(cx, args, FieldExpiryUnit::UnixMilliseconds)
}

// ---- HGETDEL, HGETEX and HSETEX -----------------------------------------------------------------------------------

/// HGETDEL key FIELDS count field [field ...]
pub fn hgetdel(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    hash_exists(cx, key)?;
    let names = parse_field_names(args)?;
    reply_fields(cx, key, names)?;
    let removed = remove_fields(cx, key, names)?;
    if !removed.is_empty() {
        set_hdel_effect(cx, key, &removed);
    }
    Ok(())
}

/// HGETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time | PERSIST] FIELDS count field [field ...]
pub fn hgetex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    hash_exists(cx, key)?;
    let (list, mut expiry) = (FieldList { arguments_per_field: 1, invalid_count: INVALID_FIELD_COUNT }, None);
    let names = list.parse(
        &args[2..],
        |count| require_field_count(cx, count),
        |word, reader| parse_expiry_option(cx, word, reader, ("PERSIST", FieldExpiry::Clear), &mut expiry),
    )?;
    reply_fields(cx, key, names)?;
    match expiry {
        Some(FieldExpiry::At(expiry_ms)) => {
            set_field_expiry(cx, key, names, expiry_ms, FieldExpireCondition::Always).map(drop)
        }
        Some(FieldExpiry::Clear) => persist_fields(cx, key, names).map(drop),
        Some(FieldExpiry::Keep) | None => Ok(()),
    }
}

/// Parsed arguments of HSETEX.
struct HsetexRequest<'a> {
    /// `Some(true)` for XX, `Some(false)` for NX.
    key_must_exist: Option<bool>,
    /// `Some(true)` for FXX: all fields must exist. `Some(false)` for FNX: no field may exist.
    must_exist: Option<bool>,
    expiry: FieldExpiry,
    pairs: &'a [&'a [u8]],
}

impl<'a> HsetexRequest<'a> {
    fn parse(cx: &Cx<'_>, args: &'a [&'a [u8]]) -> Result<HsetexRequest<'a>, ReplyError> {
        let (mut key_must_exist, mut must_exist, mut expiry) = (None, None, None);
        let parse_option = |word: &[u8], reader: &mut ArgumentReader<'a>| {
            let is = |name: &[u8]| word.eq_ignore_ascii_case(name);
            if is(b"NX") || is(b"XX") {
                if *key_must_exist.get_or_insert(is(b"XX")) != is(b"XX") {
                    return Err(ReplyError::Syntax);
                }
            } else if is(b"FNX") || is(b"FXX") {
                if must_exist.replace(is(b"FXX")).is_some() {
                    return Err(ReplyError::new("ERR Only one of FXX or FNX arguments can be specified"));
                }
            } else {
                return parse_expiry_option(cx, word, reader, ("KEEPTTL", FieldExpiry::Keep), &mut expiry);
            }
            Ok(true)
        };
        let list = FieldList { arguments_per_field: 2, invalid_count: INVALID_FIELD_COUNT };
        let pairs = list.parse(&args[2..], |count| require_field_count(cx, count), parse_option)?;
        Ok(HsetexRequest { key_must_exist, must_exist, expiry: expiry.unwrap_or(FieldExpiry::Clear), pairs })
    }
}

/// HSETEX key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT time | PXAT time | KEEPTTL]
/// FIELDS count field value [field value ...]
pub fn hsetex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    let request = HsetexRequest::parse(cx, args)?;
    let names: SmallVec<[&[u8]; 8]> = request.pairs.iter().step_by(2).copied().collect();
    remove_expired_named(cx, Intent::Read, key, &names)?;
    let now_ms = cx.keyspace.now_ms();
    let hash = cx.keyspace.collection_for_change(key, ValueType::Hash)?.map(HashRef::new);
    let field = |name: &[u8]| hash?.get(name).filter(|field| !field.is_expired(now_ms));
    let allowed = request.key_must_exist.is_none_or(|must_exist| hash.is_some() == must_exist)
        && request.must_exist.is_none_or(|present| names.iter().all(|name| field(name).is_some() == present));
    let keeps_expiry = matches!(request.expiry, FieldExpiry::Keep)
        && names.iter().filter_map(|name| field(name)).any(|field| field.expiry_ms.is_some());
    if allowed {
        if cx.keyspace.on_expired == OnExpired::RemoveIfWritten {
            remove_expired_named(cx, Intent::Write, key, &names)?;
        }
        match request.expiry {
            // Then the effect is an HSET, which Redis 7 knows.
            FieldExpiry::Keep if !keeps_expiry => set_with_expiry(cx, key, request.pairs, FieldExpiry::Clear)?,
            FieldExpiry::At(expiry_ms) if expiry_ms <= cx.keyspace.deleting_expiry_ms() => {
                set_and_remove(cx, key, request.pairs, &names)?
            }
            expiry => set_with_expiry(cx, key, request.pairs, expiry)?,
        }
    }
    cx.reply.integer(i64::from(allowed));
    Ok(())
}

/// Sets fields whose expiry is in the past, and removes them again. Subscribers get the events of both steps.
fn set_and_remove(cx: &mut Cx<'_>, key: &[u8], pairs: &[&[u8]], names: &[&[u8]]) -> CommandResult {
    set_with_expiry(cx, key, pairs, FieldExpiry::Clear)?;
    cx.keyspace.edit(key, ValueType::Hash, |entry| (HashMut::for_removal(entry).remove_all(names), ()))?;
    set_hdel_effect(cx, key, names);
    Ok(())
}

fn set_with_expiry(cx: &mut Cx<'_>, key: &[u8], pairs: &[&[u8]], expiry: FieldExpiry) -> CommandResult {
    let limits = limits(cx);
    if !matches!(expiry, FieldExpiry::Clear) {
        // Each server with HSETEX also has `Feature::FieldExpiry`.
        cx.engine().begin_newer_write(Feature::Hsetex, cx.session)?;
    }
    cx.keyspace.edit_or_create(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::new(entry, limits);
        for pair in pairs.chunks_exact(2) {
            hash.set(pair[0], pair[1], expiry);
        }
        (pairs.len() as u64 / 2, ())
    })?;
    cx.keyspace.notify_fields("hset", key, pairs.iter().step_by(2));
    let count = DecimalText::new(pairs.len() as i64 / 2);
    let mut effect: Vec<&[u8]> = vec![b"HSETEX", key];
    let time;
    match expiry {
        FieldExpiry::Clear => effect[0] = b"HSET",
        FieldExpiry::Keep => effect.extend([&b"KEEPTTL"[..], b"FIELDS", count.as_bytes()]),
        FieldExpiry::At(expiry_ms) => {
            time = DecimalText::new(expiry_ms as i64);
            effect.extend([&b"PXAT"[..], time.as_bytes(), b"FIELDS", count.as_bytes()]);
            cx.keyspace.track_field_expiry(key, expiry_ms);
            cx.keyspace.notify_fields("hexpire", key, pairs.iter().step_by(2));
        }
    }
    effect.extend(pairs);
    cx.keyspace.effect.set(cx.keyspace.db, &effect);
    Ok(())
}

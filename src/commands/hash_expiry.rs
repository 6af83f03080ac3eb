//! Handlers of the commands for the expiry of hash fields.
//!
//! These commands are logged and replicated as HPEXPIREAT, HSETEX, HPERSIST or HDEL, with Unix times in milliseconds.
//! An expiry time in the past removes the fields, so it becomes an HDEL.

use smallvec::SmallVec;

use super::arguments::{ArgumentReader, parse_integer};
use super::hash::{limits, remove_expired_named, reply_fields};
use crate::base::number::DecimalText;
use crate::engine::notify::HASH;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::hash::{EXPIRY_END_MS, FieldExpiry, HashMut, HashRef};

const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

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

/// Parses `FIELDS count field ...` at index `at`. Returns the fields.
fn parse_field_names<'a, 'b>(
    args: &'b [&'a [u8]],
    at: usize,
    not_positive: ReplyError,
) -> Result<&'b [&'a [u8]], ReplyError> {
    let [word, count, names @ ..] = args.get(at..).unwrap_or_default() else { return Err(FIELDS_MISSING) };
    if !word.eq_ignore_ascii_case(b"FIELDS") {
        return Err(FIELDS_MISSING);
    }
    let count = parse_integer(count).ok().filter(|count| *count > 0).ok_or(not_positive)?;
    if count as u64 == names.len() as u64 { Ok(names) } else { Err(FIELDS_MISMATCH) }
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
    let condition = FieldExpireCondition::of_option(args[3]);
    let not_positive = ReplyError::new("ERR Parameter `numFields` should be greater than 0");
    let names = parse_field_names(args, if condition.is_some() { 4 } else { 3 }, not_positive)?;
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
    remove_expired_named(cx, key, names)?;
    let (limits, is_past) = (limits(cx), expiry_ms <= cx.keyspace.now_ms);
    let mut codes = Vec::with_capacity(names.len());
    let mut changed: SmallVec<[&[u8]; 8]> = SmallVec::new();
    cx.keyspace.edit(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::new(entry, limits);
        for name in names {
            let code = match hash.view().get(name) {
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
        let expiry = DecimalText::new(expiry_ms as i64);
        set_fields_effect(cx, &[b"HPEXPIREAT", key, expiry.as_bytes()], &changed);
        cx.keyspace.track_field_expiry(key, expiry_ms);
        cx.keyspace.notify(HASH, "hexpire", key);
    }
    Ok(codes)
}

/// Sets the effect of the command to an HDEL of `names`.
fn set_hdel_effect(cx: &mut Cx<'_>, key: &[u8], names: &[&[u8]]) {
    let effect: SmallVec<[&[u8]; 8]> = [b"HDEL", key].into_iter().chain(names.iter().copied()).collect();
    cx.keyspace.effect.set(cx.keyspace.db, &effect);
    cx.keyspace.notify_edit(HASH, "hdel", key);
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
    let names = parse_field_names(args, 2, FIELD_COUNT_NOT_POSITIVE)?;
    let codes = persist_fields(cx, args[1], names)?;
    reply_codes(cx, &codes);
    Ok(())
}

/// Removes the expiry of fields. Returns a result code for each field.
fn persist_fields(cx: &mut Cx<'_>, key: &[u8], names: &[&[u8]]) -> Result<Vec<i64>, ReplyError> {
    let (limits, now_ms) = (limits(cx), cx.keyspace.now_ms);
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
        cx.keyspace.notify(HASH, "hpersist", key);
    }
    Ok(codes)
}

// ---- HTTL and HEXPIRETIME -----------------------------------------------------------------------------------------

/// HTTL and similar commands: key FIELDS count field [field ...]
fn reply_field_expiry(cx: &mut Cx<'_>, args: &[&[u8]], unit: FieldExpiryUnit) -> CommandResult {
    let now_ms = cx.keyspace.now_ms;
    let hash = cx.keyspace.read_collection(args[1], ValueType::Hash)?.map(HashRef::new);
    let names = parse_field_names(args, 2, FIELD_COUNT_NOT_POSITIVE)?;
    cx.reply.array(names.len());
    for name in names {
        let field = hash.and_then(|hash| hash.get(name)).filter(|field| !field.is_expired(now_ms));
        cx.reply.integer(match field.map(|field| field.expiry_ms) {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(expiry_ms)) => {
                let left_ms = expiry_ms.saturating_sub(unit.base_ms(now_ms));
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
    let names = parse_field_names(args, 2, FIELD_COUNT_NOT_POSITIVE)?;
    reply_fields(cx, key, names)?;
    let mut removed: SmallVec<[&[u8]; 8]> = SmallVec::new();
    cx.keyspace.edit(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::for_removal(entry);
        removed.extend(names.iter().filter(|name| hash.remove(name)).copied());
        (removed.len() as u64, ())
    })?;
    if !removed.is_empty() {
        set_hdel_effect(cx, key, &removed);
    }
    Ok(())
}

/// HGETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time | PERSIST] FIELDS count field [field ...]
pub fn hgetex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    hash_exists(cx, key)?;
    let (unit, persists) = (FieldExpiryUnit::of_option(args[2]), args[2].eq_ignore_ascii_case(b"PERSIST"));
    let expiry_ms = unit.map(|unit| unit.parse(cx, args[3])).transpose()?;
    let names =
        parse_field_names(args, 2 + usize::from(persists) + 2 * usize::from(unit.is_some()), FIELD_COUNT_NOT_POSITIVE)?;
    reply_fields(cx, key, names)?;
    if let Some(expiry_ms) = expiry_ms {
        set_field_expiry(cx, key, names, expiry_ms, FieldExpireCondition::Always)?;
    } else if persists {
        persist_fields(cx, key, names)?;
    }
    Ok(())
}

/// Parsed arguments of HSETEX.
struct HsetexRequest<'a, 'b> {
    /// `Some(true)` for FXX: all fields must exist. `Some(false)` for FNX: no field may exist.
    must_exist: Option<bool>,
    expiry: FieldExpiry,
    pairs: &'b [&'a [u8]],
}

impl<'a, 'b> HsetexRequest<'a, 'b> {
    fn parse(cx: &Cx<'_>, args: &'b [&'a [u8]]) -> Result<HsetexRequest<'a, 'b>, ReplyError> {
        let (mut present, mut expiry) = (None, FieldExpiry::Clear);
        let mut at = 2;
        while let Some(option) = args.get(at) {
            at += 1;
            if option.eq_ignore_ascii_case(b"FIELDS") {
                let wrong_arity = || ReplyError::wrong_arity(&cx.command.full_name);
                let mut reader = ArgumentReader::from(&args[..args.len().min(at + 1)], at);
                let count = reader.next_i32_or(ReplyError::new("ERR invalid number of fields"));
                reader.finish().map_err(|error| if at < args.len() { error } else { wrong_arity() })?;
                if count < 1 {
                    return Err(ReplyError::new("ERR invalid number of fields"));
                }
                let pairs = &args[at + 1..];
                let matches = pairs.len() as u64 == 2 * count as u64;
                return if matches {
                    Ok(HsetexRequest { must_exist: present, expiry, pairs })
                } else {
                    Err(wrong_arity())
                };
            }
            let is = |word: &[u8]| option.eq_ignore_ascii_case(word);
            if is(b"FNX") || is(b"FXX") {
                if present.replace(is(b"FXX")).is_some() {
                    return Err(ReplyError::new("ERR Only one of FXX or FNX arguments can be specified"));
                }
                continue;
            }
            let unit = FieldExpiryUnit::of_option(option);
            if unit.is_none() && !is(b"KEEPTTL") {
                return Err(ReplyError::with_quoted_bytes("ERR unknown argument: ", option, ""));
            }
            if expiry != FieldExpiry::Clear {
                let several = "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified";
                return Err(ReplyError::new(several));
            }
            expiry = match unit {
                None => FieldExpiry::Keep,
                Some(unit) => {
                    let time = args.get(at).ok_or(ReplyError::new("ERR missing expire time"))?;
                    at += 1;
                    FieldExpiry::At(unit.parse(cx, time)?)
                }
            };
        }
        Err(FIELDS_MISSING)
    }
}

/// HSETEX key [FNX | FXX] [EX seconds | PX milliseconds | EXAT time | PXAT time | KEEPTTL] FIELDS count field value
/// [field value ...]
pub fn hsetex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    let request = HsetexRequest::parse(cx, args)?;
    let names: SmallVec<[&[u8]; 8]> = request.pairs.iter().step_by(2).copied().collect();
    remove_expired_named(cx, key, &names)?;
    let hash = cx.keyspace.collection_for_change(key, ValueType::Hash)?.map(HashRef::new);
    let is_present = |name: &&[u8]| hash.is_some_and(|hash| hash.get(name).is_some());
    let allowed = request.must_exist.is_none_or(|present| names.iter().all(|name| is_present(name) == present));
    if allowed {
        match request.expiry {
            FieldExpiry::At(expiry_ms) if expiry_ms <= cx.keyspace.now_ms => remove_instead_of_set(cx, key, &names)?,
            expiry => set_with_expiry(cx, key, request.pairs, expiry)?,
        }
    }
    cx.reply.integer(i64::from(allowed));
    Ok(())
}

/// Removes the fields, because their new expiry is in the past.
fn remove_instead_of_set(cx: &mut Cx<'_>, key: &[u8], names: &[&[u8]]) -> CommandResult {
    let removed = cx.keyspace.edit(key, ValueType::Hash, |entry| {
        let removed = HashMut::for_removal(entry).remove_all(names);
        (removed, removed)
    })?;
    if removed.is_some_and(|removed| removed > 0) {
        set_hdel_effect(cx, key, names);
    }
    Ok(())
}

fn set_with_expiry(cx: &mut Cx<'_>, key: &[u8], pairs: &[&[u8]], expiry: FieldExpiry) -> CommandResult {
    let limits = limits(cx);
    cx.keyspace.edit_or_create(key, ValueType::Hash, |entry| {
        let mut hash = HashMut::new(entry, limits);
        for pair in pairs.chunks_exact(2) {
            hash.set(pair[0], pair[1], expiry);
        }
        (pairs.len() as u64 / 2, ())
    })?;
    cx.keyspace.notify(HASH, "hset", key);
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
            cx.keyspace.notify(HASH, "hexpire", key);
        }
    }
    effect.extend(pairs);
    cx.keyspace.effect.set(cx.keyspace.db, &effect);
    Ok(())
}

//! Handlers of the string commands. They read and change keys through [`crate::engine::CommandKeyspace`].

pub(super) mod bitfield;
pub(super) mod bitmap;
pub(super) mod hyperloglog;
pub(super) mod increx;
mod options;
#[cfg(test)]
mod tests;

use self::options::{ExpiryOption, ExpiryUnit, KeyCondition, SetOptions, string_digest};
use super::arguments::{ArgumentReader, parse_integer};
use super::generic::delete_key;
use crate::base::long_double::LongDouble;
use crate::base::number::DecimalText;
use crate::engine::Expiry;
use crate::engine::clients::attachments::ATTACHED_BYTES_MIN;
use crate::engine::messages::notify::{GENERIC, STRING};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::shared_replies::reply_string_part;
use crate::resp::ReplyError;
use crate::store::StringEncoding;
use crate::store::lcs::{LcsTable, table_bytes};
use crate::store::shared_string::SharedString;

const TOO_LONG: ReplyError = ReplyError::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)");

/// Clips an inclusive range to a value with this length. Negative positions count from the end. Returns `None` if the
/// range is empty.
pub(super) fn clip_range(start: i64, end: i64, len: u64) -> Option<(u64, u64)> {
    let from_front = |position: i64| if position < 0 { (position + len as i64).max(0) } else { position } as u64;
    let (start_at, end_at) = (from_front(start), from_front(end).min(len.checked_sub(1)?));
    (start_at <= end_at).then_some((start_at, end_at))
}

// ---- reading ------------------------------------------------------------------------------------------------------

pub fn get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_string(cx, args[1]).map(drop)
}

/// Replies with the string of a key, or with null. Returns true if the key exists.
#[inline(always)]
fn reply_string(cx: &mut Cx<'_>, key: &[u8]) -> Result<bool, ReplyError> {
    let Some(value) = cx.keyspace.read_string(key)? else {
        cx.reply.null();
        return Ok(false);
    };
    match value.len() {
        len @ ATTACHED_BYTES_MIN.. => reply_string_part(cx, key, 0..len),
        _ => cx.reply.bulk(value),
    }
    Ok(true)
}

pub fn mget(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.reply.array(args.len() - 1);
    for key in &args[1..] {
        // As in Redis, a key with another type counts as missing.
        match reply_string(cx, key) {
            Err(ReplyError::WrongType) => cx.reply.null(),
            result => _ = result?,
        }
    }
    Ok(())
}

pub fn strlen(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let len = cx.keyspace.read_string(args[1])?.map_or(0, <[u8]>::len);
    cx.reply.integer(len as i64);
    Ok(())
}

/// DIGEST key
pub fn digest(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let digest = cx.keyspace.read_string(args[1])?.map(string_digest);
    cx.reply.bulk_or_null(digest.as_ref().map(String::as_bytes));
    Ok(())
}

pub fn getrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (start, end) = (parse_integer(args[2])?, parse_integer(args[3])?);
    let value = cx.keyspace.read_string(args[1])?.unwrap_or_default();
    let reversed = start < 0 && end < 0 && start > end;
    match clip_range(start, end, value.len() as u64).filter(|_| !reversed) {
        Some((start, end)) if end - start + 1 >= ATTACHED_BYTES_MIN as u64 => {
            reply_string_part(cx, args[1], start as usize..end as usize + 1);
        }
        Some((start, end)) => cx.reply.bulk(&value[start as usize..=end as usize]),
        None => cx.reply.bulk(b""),
    }
    Ok(())
}

pub fn substr(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    getrange(cx, args)
}

// ---- setting ------------------------------------------------------------------------------------------------------

pub fn set(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, value) = (args[1], args[2]);
    if args.len() > 3 {
        return set_with_options(cx, args);
    }
    set_to_argument(cx, key, value, Expiry::Clear);
    cx.keyspace.notify(STRING, "set", key);
    cx.reply.ok();
    Ok(())
}

/// Sets a key to an argument of the request. A large argument is not copied: the key keeps the input buffer.
#[inline(always)]
fn set_to_argument(cx: &mut Cx<'_>, key: &[u8], value: &[u8], expiry: Expiry) {
    match cx.session.shared_input.as_ref().and_then(|input| SharedString::within(input, value)) {
        Some(shared) => cx.keyspace.set_shared_string(key, shared, expiry),
        None => cx.keyspace.set_string(key, value, expiry, StringEncoding::Auto),
    }
}

/// Sends the keyspace events of SET.
fn notify_set(cx: &mut Cx<'_>, key: &[u8], expiry: Expiry) {
    cx.keyspace.notify(STRING, "set", key);
    if let Expiry::At(_) = expiry {
        cx.keyspace.notify(GENERIC, "expire", key);
    }
}

#[inline(never)]
fn set_with_options(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, value) = (args[1], args[2]);
    let options = SetOptions::parse(&args[3..])?;
    let expiry = options.new_expiry(cx)?;
    if options.get {
        reply_string(cx, args[1])?;
    }
    let is_met = options.condition.is_met(&mut cx.keyspace, key)?;
    match expiry {
        _ if !is_met => {}
        Expiry::At(expiry_ms) if expiry_ms <= cx.keyspace.deleting_expiry_ms() => {
            delete_key(cx, key);
        }
        _ => {
            set_to_argument(cx, key, value, expiry);
            notify_set(cx, key, expiry);
            add_set_effect(cx, key, value, expiry);
        }
    }
    match (options.get, is_met) {
        (true, _) => {}
        (false, true) => cx.reply.ok(),
        (false, false) => cx.reply.null(),
    }
    Ok(())
}

/// Adds a SET without conditions as the effect. Replicas with Redis 6.2 or later understand this form of SET.
pub(super) fn add_set_effect(cx: &mut Cx<'_>, key: &[u8], value: &[u8], expiry: Expiry) {
    if !cx.keyspace.pending_effects.are_needed() {
        return;
    }
    let (db, effect) = (cx.keyspace.db, &mut cx.keyspace.effect);
    match expiry {
        Expiry::Clear => effect.add(db, &[b"SET", key, value]),
        Expiry::Keep => effect.add(db, &[b"SET", key, value, b"KEEPTTL"]),
        Expiry::At(expiry_ms) => {
            effect.add(db, &[b"SET", key, value, b"PXAT", DecimalText::new(expiry_ms as i64).as_bytes()]);
        }
    }
}

pub fn setex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    set_with_expiry(cx, args, ExpiryUnit::Seconds)
}

pub fn psetex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    set_with_expiry(cx, args, ExpiryUnit::Milliseconds)
}

fn set_with_expiry(cx: &mut Cx<'_>, args: &[&[u8]], unit: ExpiryUnit) -> CommandResult {
    let (key, value) = (args[1], args[3]);
    let expiry_ms = unit.parse(cx, args[2])?;
    set_to_argument(cx, key, value, Expiry::At(expiry_ms));
    notify_set(cx, key, Expiry::At(expiry_ms));
    add_set_effect(cx, key, value, Expiry::At(expiry_ms));
    cx.reply.ok();
    Ok(())
}

pub fn setnx(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let absent = !cx.keyspace.exists(args[1]);
    if absent {
        cx.keyspace.set_string(args[1], args[2], Expiry::Clear, StringEncoding::Auto);
        cx.keyspace.notify(STRING, "set", args[1]);
    }
    cx.reply.integer(i64::from(absent));
    Ok(())
}

pub fn mset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    set_all(cx, pairs(cx, args)?);
    cx.reply.ok();
    Ok(())
}

pub fn msetnx(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let pairs = pairs(cx, args)?;
    let free = pairs.iter().all(|[key, _]| !cx.keyspace.exists(key));
    if free {
        set_all(cx, pairs);
        // A replay must not check the condition again, because the keys may exist then.
        pairs.iter().for_each(|[key, value]| add_set_effect(cx, key, value, Expiry::Clear));
    }
    cx.reply.integer(i64::from(free));
    Ok(())
}

/// MSETEX numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT time | PXAT time | KEEPTTL]
pub fn msetex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = parse_integer(args[1]).ok().filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let count = count.ok_or(ReplyError::new("ERR invalid numkeys value"))? as usize;
    let (pairs, options) =
        args[2..].split_at_checked(2 * count).ok_or(ReplyError::new("ERR wrong number of key-value pairs"))?;
    let (pairs, _) = pairs.as_chunks();
    let options = SetOptions::parse_msetex(options)?;
    let expiry = options.new_expiry(cx)?;
    for [key, _] in pairs {
        if !options.condition.is_met(&mut cx.keyspace, key)? {
            cx.reply.integer(0);
            return Ok(());
        }
    }
    for [key, value] in pairs {
        cx.keyspace.set_string(key, value, expiry, StringEncoding::Auto);
        // Unlike SET, MSETEX sends the event of the expiry first.
        if let Expiry::At(_) = expiry {
            cx.keyspace.notify(GENERIC, "expire", key);
        }
        cx.keyspace.notify(STRING, "set", key);
        add_set_effect(cx, key, value, expiry);
    }
    cx.reply.integer(1);
    Ok(())
}

/// Returns the keys and values of MSET or MSETNX.
fn pairs<'a, 'b>(cx: &Cx<'_>, args: &'b [&'a [u8]]) -> Result<&'b [[&'a [u8]; 2]], ReplyError> {
    match args[1..].as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(ReplyError::wrong_arity(&cx.command.full_name)),
    }
}

fn set_all(cx: &mut Cx<'_>, pairs: &[[&[u8]; 2]]) {
    for [key, value] in pairs {
        cx.keyspace.set_string(key, value, Expiry::Clear, StringEncoding::Auto);
        cx.keyspace.notify(STRING, "set", key);
    }
}

// ---- reading and changing -----------------------------------------------------------------------------------------

pub fn getset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_string(cx, args[1])?;
    cx.keyspace.set_string(args[1], args[2], Expiry::Clear, StringEncoding::Auto);
    cx.keyspace.notify(STRING, "set", args[1]);
    cx.keyspace.effect.set(cx.keyspace.db, &[b"SET", args[1], args[2]]);
    Ok(())
}

pub fn getdel(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_string(cx, args[1])?;
    delete_key(cx, args[1]);
    Ok(())
}

/// DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]
pub fn delex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    let condition = match args[2..] {
        [] => KeyCondition::Always,
        [option, argument] => match cx.keyspace.read_string(key) {
            Ok(Some(_)) => KeyCondition::with_argument(option, argument)
                .ok_or(ReplyError::new("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?,
            // Redis does not check the condition if there is no key.
            Ok(None) => KeyCondition::IfPresent,
            Err(error) => {
                return Err(error
                    .if_wrong_type(ReplyError::new("ERR Key should be of string type if conditions are specified")));
            }
        },
        _ => return Err(ReplyError::wrong_arity(&cx.command.full_name)),
    };
    let is_deleted = condition.is_met(&mut cx.keyspace, key)? && delete_key(cx, key);
    cx.reply.integer(i64::from(is_deleted));
    Ok(())
}

/// DELIFEQ key value
pub fn delifeq(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let is_deleted = KeyCondition::IfEqual(args[2]).is_met(&mut cx.keyspace, args[1])? && delete_key(cx, args[1]);
    cx.reply.integer(i64::from(is_deleted));
    Ok(())
}

pub fn getex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    let option = ExpiryOption::parse_getex(&args[2..])?;
    if !reply_string(cx, key)? {
        return Ok(());
    }
    match option {
        ExpiryOption::Time(unit, text) => {
            let expiry_ms = unit.parse(cx, text)?;
            if unit.is_absolute() && expiry_ms <= cx.keyspace.deleting_expiry_ms() {
                delete_key(cx, key);
            } else {
                cx.keyspace.set_expiry(key, Some(expiry_ms));
                cx.keyspace.notify(GENERIC, "expire", key);
                cx.keyspace
                    .effect
                    .set(cx.keyspace.db, &[b"PEXPIREAT", key, DecimalText::new(expiry_ms as i64).as_bytes()]);
            }
        }
        ExpiryOption::Persist => {
            if cx.keyspace.peek(key).is_some_and(|entry| entry.expiry_ms().is_some()) {
                cx.keyspace.set_expiry(key, None);
                cx.keyspace.notify(GENERIC, "persist", key);
                cx.keyspace.effect.set(cx.keyspace.db, &[b"PERSIST", key]);
            }
        }
        ExpiryOption::None | ExpiryOption::Keep => {}
    }
    Ok(())
}

pub fn append(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, tail) = (args[1], args[2]);
    let len = match cx.keyspace.string_for_change(key)?.map(<[u8]>::len) {
        None => {
            cx.keyspace.set_string(key, tail, Expiry::Keep, StringEncoding::Auto);
            tail.len()
        }
        Some(old_len) => {
            let len = checked_total_len(cx, old_len as u64, tail)?;
            cx.keyspace.edit_string(key, old_len..len, |value, _| (1, value[old_len..].copy_from_slice(tail)))?;
            len
        }
    };
    cx.keyspace.notify(STRING, "append", key);
    cx.reply.integer(len as i64);
    Ok(())
}

pub fn setrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, part) = (args[1], args[3]);
    let offset = u64::try_from(parse_integer(args[2])?).map_err(|_| ReplyError::new("ERR offset is out of range"))?;
    let old_len = cx.keyspace.string_for_change(key)?.map_or(0, <[u8]>::len);
    if part.is_empty() {
        cx.reply.integer(old_len as i64);
        return Ok(());
    }
    let end = checked_total_len(cx, offset, part)?;
    let len = cx.keyspace.edit_string(key, end - part.len()..end, |value, _| {
        value[end - part.len()..end].copy_from_slice(part);
        (1, value.len())
    })?;
    cx.keyspace.notify(STRING, "setrange", key);
    cx.reply.integer(len as i64);
    Ok(())
}

/// Returns the sum of `len` and the length of `more`. Fails if a string of this length would be too long.
fn checked_total_len(cx: &Cx<'_>, len: u64, more: &[u8]) -> Result<usize, ReplyError> {
    let total = len.checked_add(more.len() as u64).filter(|total| *total <= cx.string_bytes_max());
    total.map(|total| total as usize).ok_or(TOO_LONG)
}

// ---- numbers ------------------------------------------------------------------------------------------------------

pub fn incr(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    increment_by(cx, args[1], 1)
}

pub fn decr(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    increment_by(cx, args[1], -1)
}

pub fn incrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let increment = parse_integer(args[2])?;
    increment_by(cx, args[1], increment)
}

pub fn decrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let decrement = parse_integer(args[2])?;
    let increment = decrement.checked_neg().ok_or(ReplyError::new("ERR decrement would overflow"))?;
    increment_by(cx, args[1], increment)
}

#[inline]
fn increment_by(cx: &mut Cx<'_>, key: &[u8], increment: i64) -> CommandResult {
    let mut sum = 0;
    cx.keyspace.update_string(key, StringEncoding::Auto, |value| {
        let value = value.map_or(Ok(0), parse_integer)?;
        sum = value.checked_add(increment).ok_or(ReplyError::new("ERR increment or decrement would overflow"))?;
        Ok(DecimalText::new(sum))
    })?;
    cx.keyspace.notify(STRING, "incrby", key);
    cx.reply.integer(sum);
    Ok(())
}

pub fn incrbyfloat(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let float = |text: &[u8]| LongDouble::parse(text).ok_or(ReplyError::NotAFloat);
    let sum = cx.keyspace.update_string(args[1], StringEncoding::NotInteger, |value| {
        let value = value.map_or(Ok(LongDouble::ZERO), float)?;
        let sum = value.checked_add(float(args[2])?).filter(|sum| sum.is_finite());
        let sum = sum.ok_or(ReplyError::new("ERR increment would produce NaN or Infinity"))?;
        Ok(sum.to_text())
    })?;
    cx.keyspace.notify(STRING, "incrbyfloat", args[1]);
    cx.keyspace.effect.set(cx.keyspace.db, &[b"SET", args[1], sum.as_bytes(), b"KEEPTTL"]);
    cx.reply.bulk_text(&sum);
    Ok(())
}

// ---- LCS ----------------------------------------------------------------------------------------------------------

pub fn lcs(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut string = |key: &[u8]| match cx.keyspace.read_string(key) {
        Ok(value) => Ok(value.unwrap_or_default().to_vec()),
        Err(error) => Err(error.if_wrong_type(ReplyError::new("ERR The specified keys must contain string values"))),
    };
    let (first, second) = (string(args[1]), string(args[2]));
    let (first, second) = (first?, second?);
    let (mut only_length, mut indexes, mut with_lengths, mut shortest) = (false, false, false, 0);
    let mut options = ArgumentReader::from(args, 3);
    while !options.is_done() {
        if options.accept_word("IDX") {
            indexes = true;
        } else if options.accept_word("LEN") {
            only_length = true;
        } else if options.accept_word("WITHMATCHLEN") {
            with_lengths = true;
        } else if options.accept_option("MINMATCHLEN") {
            shortest = options.next_i64();
        } else {
            options.fail(ReplyError::Syntax);
        }
    }
    options.finish()?;
    if only_length && indexes {
        return Err(ReplyError::new("ERR If you want both the length and indexes, please just use IDX."));
    }
    if first.len().max(second.len()) >= u32::MAX as usize - 1 {
        return Err(ReplyError::new("ERR String too long for LCS"));
    }
    if table_bytes(first.len(), second.len()).is_some_and(|bytes| bytes as u64 > cx.config().proto_max_bulk_len) {
        return Err(ReplyError::new("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"));
    }
    let table = LcsTable::new(&first, &second)
        .ok_or(ReplyError::new("ERR Insufficient memory, failed allocating transient memory for LCS"))?;
    if indexes {
        reply_matches(cx, &table, shortest, with_lengths);
    } else if only_length {
        cx.reply.integer(i64::from(table.length()));
    } else {
        cx.reply.bulk(&table.subsequence());
    }
    Ok(())
}

fn reply_matches(cx: &mut Cx<'_>, table: &LcsTable<'_>, shortest: i64, with_lengths: bool) {
    let mut matches = table.matches();
    matches.retain(|found| i64::from(found.byte_count()) >= shortest);
    let reply = &mut cx.reply;
    reply.map(2);
    reply.bulk_text("matches");
    reply.array(matches.len());
    for found in &matches {
        reply.array(2 + usize::from(with_lengths));
        for (first, last) in [found.first, found.second] {
            reply.array(2);
            reply.integer(i64::from(first));
            reply.integer(i64::from(last));
        }
        if with_lengths {
            reply.integer(i64::from(found.byte_count()));
        }
    }
    reply.bulk_text("len");
    reply.integer(i64::from(table.length()));
}

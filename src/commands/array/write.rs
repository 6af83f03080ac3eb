//! Handlers that change an array.

use smallvec::SmallVec;

use super::{Interval, parse_index, parse_position};
use crate::base::number::parse_i64;
use crate::engine::messages::notify::ARRAY;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::array::Array;
use crate::store::{CollectionValue, ValueType};
use crate::types::features::Feature;

/// Calls `write` with the array, which is created if it is missing. `write` must set `count` elements. Replies with its
/// result, and sends a keyspace event.
fn edit_or_create_array(
    cx: &mut Cx<'_>,
    key: &[u8],
    event: &'static str,
    count: usize,
    write: impl FnOnce(&mut Array) -> u64,
) -> CommandResult {
    cx.engine().check_newer_write(Feature::Redis8Data, cx.session)?;
    let make = || CollectionValue::Large(Box::<Array>::default());
    let result = cx
        .keyspace
        .edit_or_insert(key, ValueType::Array, make, |entry| (count as u64, write(entry.downcast_large_mut())))?;
    cx.engine().on_newer_write(Feature::Redis8Data);
    cx.keyspace.notify(ARRAY, event, key);
    cx.reply.unsigned(result);
    Ok(())
}

/// Sets the values at the indexes from `start` on. Returns the number of new elements.
fn set_from(array: &mut Array, start: u64, values: &[&[u8]]) -> u64 {
    values.iter().enumerate().map(|(at, value)| u64::from(array.set(start + at as u64, value))).sum()
}

/// ARSET key index value [value ...]
pub fn arset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (start, values) = (parse_index(args[2])?, &args[3..]);
    start.checked_add(values.len() as u64).ok_or(ReplyError::new("ERR array index overflow"))?;
    edit_or_create_array(cx, args[1], "arset", values.len(), |array| set_from(array, start, values))
}

/// ARMSET key index value [index value ...]
pub fn armset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let pairs = parse_pairs(cx, args)?;
    let indexes = pairs.iter().map(|[index, _]| parse_index(index)).collect::<Result<SmallVec<[u64; 16]>, _>>()?;
    edit_or_create_array(cx, args[1], "armset", pairs.len(), |array| {
        indexes.into_iter().zip(pairs).map(|(index, [_, value])| u64::from(array.set(index, value))).sum()
    })
}

fn parse_pairs<'a>(cx: &Cx<'_>, args: &'a [&'a [u8]]) -> Result<&'a [[&'a [u8]; 2]], ReplyError> {
    match args[2..].as_chunks() {
        (pairs, []) => Ok(pairs),
        _ => Err(ReplyError::wrong_arity(&cx.command.full_name)),
    }
}

/// ARINSERT key value [value ...]
pub fn arinsert(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (entry, values) = (cx.keyspace.collection_for_change(args[1], ValueType::Array)?, &args[2..]);
    let start = entry.map_or(0, |entry| entry.downcast_large::<Array>().cursor);
    let end = start.checked_add(values.len() as u64).ok_or(ReplyError::new("ERR insert index overflow"))?;
    edit_or_create_array(cx, args[1], "arinsert", values.len(), |array| {
        set_from(array, start, values);
        array.cursor = end;
        end - 1
    })
}

/// ARRING key size value [value ...]
pub fn arring(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let size = match parse_i64(args[2]).ok_or(ReplyError::new("ERR invalid size"))? {
        ..=0 => return Err(ReplyError::new("ERR size must be positive")),
        size => size as u64,
    };
    edit_or_create_array(cx, args[1], "arring", args.len() - 3, |array| {
        array.resize_ring(size);
        args[3..].iter().fold(0, |_, value| array.push_to_ring(size, value))
    })
}

/// ARSEEK key index
pub fn arseek(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let cursor = parse_position(args[2])?;
    let found = cx.keyspace.edit(args[1], ValueType::Array, |entry| {
        entry.downcast_large_mut::<Array>().cursor = cursor;
        (1, ())
    })?;
    if found.is_some() {
        cx.keyspace.notify(ARRAY, "arseek", args[1]);
    }
    cx.reply.integer(i64::from(found.is_some()));
    Ok(())
}

/// ARDEL key index [index ...]
pub fn ardel(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove(cx, args[1], "ardel", args[2..].iter().map(|index| Interval::parse(index, index)))
}

/// ARDELRANGE key start end [start end ...]
pub fn ardelrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let pairs = parse_pairs(cx, args)?;
    remove(cx, args[1], "ardelrange", pairs.iter().map(|[start, end]| Interval::parse(start, end)))
}

fn remove(
    cx: &mut Cx<'_>,
    key: &[u8],
    event: &'static str,
    intervals: impl Iterator<Item = Result<Interval, ReplyError>>,
) -> CommandResult {
    let intervals = intervals.collect::<Result<SmallVec<[Interval; 8]>, _>>()?;
    let removed = cx.keyspace.edit(key, ValueType::Array, |entry| {
        let array = entry.downcast_large_mut::<Array>();
        let removed: u64 = intervals.iter().map(|interval| array.remove(interval.ascending()) as u64).sum();
        (removed, removed)
    })?;
    if removed > Some(0) {
        cx.keyspace.notify_edit(ARRAY, event, key);
    }
    cx.reply.unsigned(removed.unwrap_or(0));
    Ok(())
}

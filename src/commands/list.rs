//! Handlers of list commands that use one key.

pub(super) mod moves;
#[cfg(test)]
mod tests;

use super::arguments::{ArgumentReader, INTEGER_MIN_ERROR, parse_count, parse_integer};
use crate::engine::messages::notify;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::encoding_limits::EncodingLimits;
use crate::store::list::{ListMut, ListRef, Side, resolve_index, resolve_range};
use crate::store::listpack::Element;

/// Returns the event of a push at `side`.
pub fn push_event(side: Side) -> &'static str {
    match side {
        Side::Head => "lpush",
        Side::Tail => "rpush",
    }
}

/// Returns the event of a pop at `side`.
pub fn pop_event(side: Side) -> &'static str {
    match side {
        Side::Head => "lpop",
        Side::Tail => "rpop",
    }
}

// ---- push and pop -------------------------------------------------------------------------------------------------

/// LPUSH key element [element ...]
pub fn lpush(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    push(cx, args, Side::Head)
}

/// RPUSH key element [element ...]
pub fn rpush(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    push(cx, args, Side::Tail)
}

#[inline]
fn push(cx: &mut Cx<'_>, args: &[&[u8]], side: Side) -> CommandResult {
    let (key, texts, limits) = (args[1], &args[2..], EncodingLimits::from_config(cx.config()));
    let len = cx.keyspace.edit_or_create(key, ValueType::List, |entry| {
        let mut list = ListMut::new(entry, &limits);
        list.push(side, texts);
        (texts.len() as u64, list.count())
    })?;
    cx.keyspace.notify(notify::LIST, push_event(side), key);
    cx.reply.integer(len as i64);
    Ok(())
}

/// LPUSHX key element [element ...]
pub fn lpushx(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    push_to_existing(cx, args, Side::Head)
}

/// RPUSHX key element [element ...]
pub fn rpushx(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    push_to_existing(cx, args, Side::Tail)
}

fn push_to_existing(cx: &mut Cx<'_>, args: &[&[u8]], side: Side) -> CommandResult {
    if cx.keyspace.collection_for_change(args[1], ValueType::List)?.is_none() {
        cx.reply.integer(0);
        return Ok(());
    }
    push(cx, args, side)
}

/// LPOP key [count]
pub fn lpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop(cx, args, Side::Head)
}

/// RPOP key [count]
pub fn rpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop(cx, args, Side::Tail)
}

#[inline]
fn pop(cx: &mut Cx<'_>, args: &[&[u8]], side: Side) -> CommandResult {
    let count = match args {
        [_, _] => None,
        [_, _, count] => Some(parse_count(count)?),
        _ => return Err(ReplyError::wrong_arity(&cx.command.full_name)),
    };
    let (key, limits) = (args[1], EncodingLimits::from_config(cx.config()));
    let reply = &mut cx.reply;
    let popped = cx.keyspace.edit(key, ValueType::List, |entry| {
        let mut list = ListMut::new(entry, &limits);
        let popped = match count {
            None => list.pop(side, 1, |element| reply.bulk(&element.text())),
            Some(count) => {
                reply.array(count.min(list.count()));
                list.pop(side, count, |element| reply.bulk(&element.text()))
            }
        };
        (popped as u64, popped)
    })?;
    match (popped, count) {
        (None, None) => cx.reply.null(),
        (None, Some(_)) => cx.reply.null_array(),
        (Some(0), _) => {}
        (Some(_), _) => cx.keyspace.notify_edit(notify::LIST, pop_event(side), key),
    }
    Ok(())
}

// ---- reads --------------------------------------------------------------------------------------------------------

/// LLEN key
pub fn llen(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let entry = cx.keyspace.read_collection(args[1], ValueType::List)?;
    cx.reply.integer(entry.map_or(0, |entry| ListRef::new(entry).count() as i64));
    Ok(())
}

/// LINDEX key index
pub fn lindex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let Some(entry) = cx.keyspace.read_collection(args[1], ValueType::List)? else {
        cx.reply.null();
        return Ok(());
    };
    let (list, number) = (ListRef::new(entry), parse_integer(args[2])?);
    match resolve_index(number, list.count()) {
        Some(index) => list.range(index, 1, |element| cx.reply.bulk(&element.text())),
        None => cx.reply.null(),
    }
    Ok(())
}

/// LRANGE key start stop
pub fn lrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (start, stop) = (parse_integer(args[2])?, parse_integer(args[3])?);
    let Some(entry) = cx.keyspace.read_collection(args[1], ValueType::List)? else {
        cx.reply.array(0);
        return Ok(());
    };
    let list = ListRef::new(entry);
    let (first, count) = resolve_range(start, stop, list.count());
    cx.reply.array(count);
    list.range(first, count, |element| cx.reply.bulk(&element.text()));
    Ok(())
}

/// Options of LPOS.
struct PositionSearch {
    /// Number of the first match to return, counted from 1.
    rank: u64,
    backwards: bool,
    /// Value of COUNT: the maximum number of matches to return. 0 means all. Without COUNT, the reply is one match, not
    /// an array.
    count: Option<u64>,
    /// Maximum number of elements to compare. 0 means all.
    compared_max: u64,
}

impl PositionSearch {
    fn parse(args: &[&[u8]]) -> Result<PositionSearch, ReplyError> {
        let mut search = PositionSearch { rank: 1, backwards: false, count: None, compared_max: 0 };
        let mut arguments = ArgumentReader::from(args, 3);
        while !arguments.is_done() {
            if arguments.accept_option("rank") {
                let rank = arguments.next_i64();
                if rank == 0 && !arguments.has_failed() {
                    arguments.fail(ReplyError::new(
                        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                         negative to start from the end of the list",
                    ));
                } else if rank == i64::MIN {
                    arguments.fail(INTEGER_MIN_ERROR);
                }
                (search.rank, search.backwards) = (rank.unsigned_abs(), rank < 0);
            } else if arguments.accept_option("count") {
                search.count = Some(next_non_negative(&mut arguments, "ERR COUNT can't be negative"));
            } else if arguments.accept_option("maxlen") {
                search.compared_max = next_non_negative(&mut arguments, "ERR MAXLEN can't be negative");
            } else {
                arguments.fail(ReplyError::Syntax);
            }
        }
        arguments.finish()?;
        Ok(search)
    }

    /// Returns the indexes of the matches.
    fn find_positions(&self, list: ListRef<'_>, text: &[u8]) -> Vec<usize> {
        let (wanted, mut found) = (Element::from_text(text), Vec::new());
        let (mut compared, mut matches) = (0, 0);
        let limit = self.count.unwrap_or(1);
        let first = if self.backwards { list.count().saturating_sub(1) } else { 0 };
        list.visit(first, self.backwards, |index, element| {
            if element == wanted {
                matches += 1;
                if matches >= self.rank {
                    found.push(index);
                }
            }
            compared += 1;
            compared != self.compared_max && (limit == 0 || (found.len() as u64) < limit)
        });
        found
    }
}

fn next_non_negative(arguments: &mut ArgumentReader<'_>, error: &'static str) -> u64 {
    let number = arguments.next_i64_or(ReplyError::new(error));
    u64::try_from(number).unwrap_or_else(|_| {
        arguments.fail(ReplyError::new(error));
        0
    })
}

/// LPOS key element [RANK rank] [COUNT num-matches] [MAXLEN len]
pub fn lpos(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let search = PositionSearch::parse(args)?;
    let entry = cx.keyspace.read_collection(args[1], ValueType::List)?;
    let found = entry.map_or(Vec::new(), |entry| search.find_positions(ListRef::new(entry), args[2]));
    if search.count.is_some() {
        cx.reply.array(found.len());
        found.into_iter().for_each(|index| cx.reply.integer(index as i64));
    } else {
        match found.first() {
            Some(index) => cx.reply.integer(*index as i64),
            None => cx.reply.null(),
        }
    }
    Ok(())
}

// ---- writes -------------------------------------------------------------------------------------------------------

/// LSET key index element
pub fn lset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    let Some(entry) = cx.keyspace.collection_for_change(key, ValueType::List)? else {
        return Err(ReplyError::NoSuchKey);
    };
    let index = resolve_index(parse_integer(args[2])?, ListRef::new(entry).count());
    let index = index.ok_or(ReplyError::new("ERR index out of range"))?;
    let limits = EncodingLimits::from_config(cx.config());
    cx.keyspace.edit(key, ValueType::List, |entry| (1, ListMut::new(entry, &limits).set(index, args[3])))?;
    cx.keyspace.notify(notify::LIST, "lset", key);
    cx.reply.ok();
    Ok(())
}

/// LINSERT key BEFORE | AFTER pivot element
pub fn linsert(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    let behind = match args[2].to_ascii_lowercase().as_slice() {
        b"after" => 1,
        b"before" => 0,
        _ => return Err(ReplyError::Syntax),
    };
    let Some(entry) = cx.keyspace.collection_for_change(key, ValueType::List)? else {
        cx.reply.integer(0);
        return Ok(());
    };
    let Some(pivot) = ListRef::new(entry).find(args[3]) else {
        cx.reply.integer(-1);
        return Ok(());
    };
    let limits = EncodingLimits::from_config(cx.config());
    let len = cx.keyspace.edit(key, ValueType::List, |entry| {
        let mut list = ListMut::new(entry, &limits);
        list.insert(pivot + behind, args[4]);
        (1, list.count())
    })?;
    cx.keyspace.notify(notify::LIST, "linsert", key);
    cx.reply.integer(len.unwrap_or(0) as i64);
    Ok(())
}

/// LREM key count element
pub fn lrem(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, count) = (args[1], parse_integer(args[2])?);
    // A replay accepts this count, because earlier releases and Redis 7.0 do.
    if count == i64::MIN && !cx.keyspace.is_replay() {
        return Err(INTEGER_MIN_ERROR);
    }
    let limit = if count == 0 { usize::MAX } else { usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX) };
    let limits = EncodingLimits::from_config(cx.config());
    let removed = cx.keyspace.edit(key, ValueType::List, |entry| {
        let removed = ListMut::new(entry, &limits).remove(count < 0, limit, args[3]);
        (removed as u64, removed)
    })?;
    let removed = removed.unwrap_or(0);
    if removed > 0 {
        cx.keyspace.notify_edit(notify::LIST, "lrem", key);
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

/// LTRIM key start stop
pub fn ltrim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, start, stop) = (args[1], parse_integer(args[2])?, parse_integer(args[3])?);
    let limits = EncodingLimits::from_config(cx.config());
    let trimmed = cx.keyspace.edit(key, ValueType::List, |entry| {
        let mut list = ListMut::new(entry, &limits);
        let len = list.count();
        let (first, count) = resolve_range(start, stop, len);
        list.trim(first, count);
        let removed = (len - count) as u64;
        (removed, removed)
    })?;
    if trimmed == Some(0) {
        cx.keyspace.signal_unchanged_key(key);
    }
    if trimmed.is_some() {
        cx.keyspace.notify_edit(notify::LIST, "ltrim", key);
    }
    cx.reply.ok();
    Ok(())
}

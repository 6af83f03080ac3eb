//! Handlers that remove the members with the lowest or highest scores: ZPOPMIN, ZPOPMAX, ZMPOP, and their blocking
//! variants.
//!
//! The effect of these commands is ZPOPMIN or ZPOPMAX with the number of removed members. A replay removes the same
//! members, because the members of a sorted set have a fixed order.

use super::replies::limits;
use crate::base::clock;
use crate::base::number::DecimalText;
use crate::commands::arguments::{ArgumentReader, parse_count};
use crate::engine::messages::notify;
use crate::execution::blocking::{BlockRequest, deadline_from_seconds};
use crate::execution::context::{BlockMode, CommandResult, Cx};
use crate::resp::{Protocol, ReplyError};
use crate::store::ValueType;
use crate::store::zset::{ZsetMut, ZsetRef};

/// End of a sorted set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ZsetEnd {
    Min,
    Max,
}

impl ZsetEnd {
    fn event(self) -> &'static str {
        match self {
            ZsetEnd::Min => "zpopmin",
            ZsetEnd::Max => "zpopmax",
        }
    }

    fn command(self) -> &'static [u8] {
        match self {
            ZsetEnd::Min => b"ZPOPMIN",
            ZsetEnd::Max => b"ZPOPMAX",
        }
    }
}

/// Format of the reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplyShape {
    /// One array with members and scores in turn.
    Flat,
    /// Like `Flat`, but the array begins with the key.
    FlatWithKey,
    /// An array for each member and its score.
    Pairs,
    /// The key, and an array that has the format of `Pairs`.
    PairsWithKey,
}

/// Removes up to `count` members from an existing sorted set and replies with them. `count` must be at least 1.
fn pop_and_reply(cx: &mut Cx<'_>, key: &[u8], end: ZsetEnd, count: u64, shape: ReplyShape) -> CommandResult {
    let Some(zset) = cx.keyspace.collection_for_change(key, ValueType::Zset)?.map(ZsetRef::new) else { return Ok(()) };
    let (len, reply) = (zset.len(), &mut cx.reply);
    let pop_count = count.min(len);
    match shape {
        ReplyShape::Flat => reply.array(2 * pop_count as usize),
        ReplyShape::FlatWithKey => reply.array(2 * pop_count as usize + 1),
        ReplyShape::Pairs => reply.array(pop_count as usize),
        ReplyShape::PairsWithKey => reply.array(2),
    }
    if matches!(shape, ReplyShape::FlatWithKey | ReplyShape::PairsWithKey) {
        reply.bulk(key);
    }
    if shape == ReplyShape::PairsWithKey {
        reply.array(pop_count as usize);
    }
    let ranks = if end == ZsetEnd::Min { 0..pop_count } else { len - pop_count..len };
    for (member, score) in zset.range(ranks.clone(), end == ZsetEnd::Max) {
        if matches!(shape, ReplyShape::Pairs | ReplyShape::PairsWithKey) {
            reply.array(2);
        }
        reply.bulk(&member);
        reply.double(score);
    }
    let limits = limits(cx);
    cx.keyspace.edit(key, ValueType::Zset, |entry| (pop_count, ZsetMut::new(entry, limits).remove_ranks(ranks)))?;
    cx.keyspace.notify_edit(notify::ZSET, end.event(), key);
    let db = cx.keyspace.db;
    cx.keyspace.effect.set(db, &[end.command(), key, DecimalText::new(pop_count as i64).as_bytes()]);
    Ok(())
}

/// Returns the first key that has a sorted set.
fn first_existing_zset<'a>(cx: &mut Cx<'_>, keys: &[&'a [u8]]) -> Result<Option<&'a [u8]>, ReplyError> {
    for key in keys {
        match cx.keyspace.collection_for_change(key, ValueType::Zset) {
            Ok(None) => {}
            Ok(Some(_)) => return Ok(Some(key)),
            // For a client that is already blocked, keys of other types do not matter.
            Err(ReplyError::WrongType) if cx.block_mode == BlockMode::Retry => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

// ---- non-blocking -------------------------------------------------------------------------------------------------

/// ZPOPMIN key [count]
pub fn zpopmin(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop_from_key(cx, args, ZsetEnd::Min)
}

/// ZPOPMAX key [count]
pub fn zpopmax(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop_from_key(cx, args, ZsetEnd::Max)
}

fn pop_from_key(cx: &mut Cx<'_>, args: &[&[u8]], end: ZsetEnd) -> CommandResult {
    let count = match args {
        [_, _] => 1,
        [_, _, count] => parse_count(count)? as u64,
        _ => return Err(ReplyError::Syntax),
    };
    if first_existing_zset(cx, &args[1..2])?.is_none() || count == 0 {
        cx.reply.array(0);
        return Ok(());
    }
    let in_pairs = cx.reply.protocol == Protocol::Resp3 && args.len() == 3;
    pop_and_reply(cx, args[1], end, count, if in_pairs { ReplyShape::Pairs } else { ReplyShape::Flat })
}

/// Parsed arguments of ZMPOP and BZMPOP.
struct ZmpopRequest<'a> {
    keys: &'a [&'a [u8]],
    end: ZsetEnd,
    count: u64,
}

impl<'a> ZmpopRequest<'a> {
    /// Parses `numkeys key [key ...] MIN | MAX [COUNT count]` from index `first` on.
    fn parse(args: &'a [&'a [u8]], first: usize) -> Result<ZmpopRequest<'a>, ReplyError> {
        let mut reader = ArgumentReader::from(args, first);
        let key_count = next_positive(&mut reader, "ERR numkeys should be greater than 0");
        if reader.has_failed() {
            reader.finish()?;
        }
        let rest = &args[first + 1..];
        let keys = usize::try_from(key_count).ok().and_then(|count| rest.get(..count)).ok_or(ReplyError::Syntax)?;
        let mut reader = ArgumentReader::from(rest, keys.len());
        let mut end = ZsetEnd::Min;
        if reader.accept_word("MAX") {
            end = ZsetEnd::Max;
        } else if !reader.accept_word("MIN") {
            reader.fail(ReplyError::Syntax);
        }
        let mut count = 1;
        if reader.accept_option("COUNT") {
            count = next_positive(&mut reader, "ERR count should be greater than 0");
        }
        reader.finish()?;
        Ok(ZmpopRequest { keys, end, count })
    }
}

/// Parses an integer that must be at least 1.
fn next_positive(reader: &mut ArgumentReader<'_>, error: &'static str) -> u64 {
    match u64::try_from(reader.next_i64_or(ReplyError::new(error))) {
        Ok(value) if value > 0 => value,
        _ => {
            reader.fail(ReplyError::new(error));
            1
        }
    }
}

/// ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]
pub fn zmpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let request = ZmpopRequest::parse(args, 1)?;
    match first_existing_zset(cx, request.keys)? {
        Some(key) => pop_and_reply(cx, key, request.end, request.count, ReplyShape::PairsWithKey),
        None => {
            cx.reply.null_array();
            Ok(())
        }
    }
}

// ---- blocking -----------------------------------------------------------------------------------------------------

/// BZPOPMIN key [key ...] timeout
pub fn bzpopmin(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop_or_block_flat(cx, args, ZsetEnd::Min)
}

/// BZPOPMAX key [key ...] timeout
pub fn bzpopmax(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop_or_block_flat(cx, args, ZsetEnd::Max)
}

fn pop_or_block_flat(cx: &mut Cx<'_>, args: &[&[u8]], end: ZsetEnd) -> CommandResult {
    let (timeout, keys) = (args[args.len() - 1], &args[1..args.len() - 1]);
    pop_or_block(cx, args, &ZmpopRequest { keys, end, count: 1 }, timeout, ReplyShape::FlatWithKey)
}

/// BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count]
pub fn bzmpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let request = ZmpopRequest::parse(args, 2)?;
    pop_or_block(cx, args, &request, args[1], ReplyShape::PairsWithKey)
}

fn pop_or_block(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    request: &ZmpopRequest<'_>,
    timeout: &[u8],
    shape: ReplyShape,
) -> CommandResult {
    let deadline_ms = deadline_from_seconds(clock::steady_ms(), timeout)?;
    if let Some(key) = first_existing_zset(cx, request.keys)? {
        return pop_and_reply(cx, key, request.end, request.count, shape);
    }
    cx.block_on_keys(&BlockRequest {
        retry_args: args,
        keys: request.keys,
        value_type: ValueType::Zset,
        unblock_on_nokey: false,
        deadline_ms,
    })
}

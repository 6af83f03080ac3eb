//! Handlers for ranges of ranks, scores or members. They return, store, count or remove the members in a range.

use std::ops::Range;

use super::combine::store_zset;
use super::replies::{self, limits, read_zset};
use crate::base::number::DecimalText;
use crate::commands::arguments::{ArgumentReader, parse_integer};
use crate::engine::messages::notify;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::zset::{LexRange, ScoreRange, ZsetBuilder, ZsetMut, ZsetRef};

const NOT_SCORES: ReplyError = ReplyError::new("ERR min or max is not a float");
const NOT_MEMBERS: ReplyError = ReplyError::new("ERR min or max not valid string range item");
const LIMIT_OF_RANKS: ReplyError =
    ReplyError::new("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
const SCORES_OF_MEMBERS: ReplyError =
    ReplyError::new("ERR syntax error, WITHSCORES not supported in combination with BYLEX");

/// Meaning of the bounds of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RangeBy {
    Rank,
    Score,
    Lex,
}

/// Parsed bounds of a range.
enum RangeSpec<'a> {
    Ranks(i64, i64),
    Scores(ScoreRange),
    Members(LexRange<'a>),
}

impl<'a> RangeSpec<'a> {
    fn parse(by: RangeBy, min: &'a [u8], max: &'a [u8]) -> Result<RangeSpec<'a>, ReplyError> {
        match by {
            RangeBy::Rank => Ok(RangeSpec::Ranks(parse_integer(min)?, parse_integer(max)?)),
            RangeBy::Score => ScoreRange::parse(min, max).map(RangeSpec::Scores).ok_or(NOT_SCORES),
            RangeBy::Lex => LexRange::parse(min, max).map(RangeSpec::Members).ok_or(NOT_MEMBERS),
        }
    }

    /// Converts the range to ascending ranks in `zset`. If `reversed` is true, `RangeSpec::Ranks` counts from the last
    /// member.
    fn ranks(&self, zset: ZsetRef<'_>, reversed: bool) -> Range<u64> {
        match self {
            RangeSpec::Ranks(start, end) => {
                let ranks = clip_ranks(*start, *end, zset.len());
                if reversed { zset.len() - ranks.end..zset.len() - ranks.start } else { ranks }
            }
            RangeSpec::Scores(range) => zset.ranks_by_score(range),
            RangeSpec::Members(range) => zset.ranks_by_lex(range),
        }
    }
}

/// Returns the existing ranks from `start` to `end`, both included. Negative ranks count from the end.
fn clip_ranks(start: i64, end: i64, len: u64) -> Range<u64> {
    let len = len as i64;
    let from_front = |rank: i64| if rank < 0 { rank.saturating_add(len) } else { rank };
    let (start, end) = (from_front(start).max(0), from_front(end).min(len - 1));
    if start > end { 0..0 } else { start as u64..end as u64 + 1 }
}

/// Parsed arguments of ZRANGE and similar commands.
struct RangeQuery<'a> {
    bounds: RangeSpec<'a>,
    reversed: bool,
    with_scores: bool,
    offset: i64,
    /// Maximum number of members. A negative value means all.
    limit: i64,
}

/// Options that the name of the command implies.
#[derive(Clone, Copy)]
struct ImpliedOptions {
    by: Option<RangeBy>,
    reversed: Option<bool>,
    /// True if the command stores the result. Such a command does not accept WITHSCORES.
    is_store: bool,
}

impl<'a> RangeQuery<'a> {
    /// Parses the bounds, which start at index `first`, and the options after them.
    fn parse(args: &'a [&'a [u8]], first: usize, implied: ImpliedOptions) -> Result<RangeQuery<'a>, ReplyError> {
        let (mut by, mut reversed) = (implied.by, implied.reversed);
        let (mut with_scores, mut offset, mut limit) = (false, 0, -1);
        let mut reader = ArgumentReader::from(args, first + 2);
        while !reader.is_done() {
            if !implied.is_store && reader.accept_word("WITHSCORES") {
                with_scores = true;
            } else if reader.accept_option_with("LIMIT", 2) {
                (offset, limit) = (reader.next_i64(), reader.next_i64());
            } else if reversed.is_none() && reader.accept_word("REV") {
                reversed = Some(true);
            } else if by.is_none() && reader.accept_word("BYLEX") {
                by = Some(RangeBy::Lex);
            } else if by.is_none() && reader.accept_word("BYSCORE") {
                by = Some(RangeBy::Score);
            } else {
                reader.fail(ReplyError::Syntax);
            }
        }
        reader.finish()?;
        let (by, reversed) = (by.unwrap_or(RangeBy::Rank), reversed.unwrap_or(false));
        if by == RangeBy::Rank {
            if limit != -1 {
                return Err(LIMIT_OF_RANKS);
            }
            offset = 0;
        }
        if with_scores && by == RangeBy::Lex {
            return Err(SCORES_OF_MEMBERS);
        }
        let (min, max) = match reversed && by != RangeBy::Rank {
            true => (args[first + 1], args[first]),
            false => (args[first], args[first + 1]),
        };
        Ok(RangeQuery { bounds: RangeSpec::parse(by, min, max)?, reversed, with_scores, offset, limit })
    }

    /// Returns the ranks that the call selects.
    fn ranks(&self, zset: ZsetRef<'_>) -> Range<u64> {
        let all = self.bounds.ranks(zset, self.reversed);
        let Ok(offset) = u64::try_from(self.offset) else { return 0..0 };
        let left = (all.end - all.start).saturating_sub(offset);
        let count = u64::try_from(self.limit).map_or(left, |limit| limit.min(left));
        if count == 0 {
            0..0
        } else if self.reversed {
            all.end - offset - count..all.end - offset
        } else {
            all.start + offset..all.start + offset + count
        }
    }
}

// ---- ZRANGE and its variants --------------------------------------------------------------------------------------

/// ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]
pub fn zrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_range(cx, args, ImpliedOptions { by: None, reversed: None, is_store: false })
}

/// ZREVRANGE key start stop [WITHSCORES]
pub fn zrevrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_range(cx, args, ImpliedOptions { by: Some(RangeBy::Rank), reversed: Some(true), is_store: false })
}

/// ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]
pub fn zrangebyscore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_range(cx, args, ImpliedOptions { by: Some(RangeBy::Score), reversed: Some(false), is_store: false })
}

/// ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]
pub fn zrevrangebyscore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_range(cx, args, ImpliedOptions { by: Some(RangeBy::Score), reversed: Some(true), is_store: false })
}

/// ZRANGEBYLEX key min max [LIMIT offset count]
pub fn zrangebylex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_range(cx, args, ImpliedOptions { by: Some(RangeBy::Lex), reversed: Some(false), is_store: false })
}

/// ZREVRANGEBYLEX key max min [LIMIT offset count]
pub fn zrevrangebylex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_range(cx, args, ImpliedOptions { by: Some(RangeBy::Lex), reversed: Some(true), is_store: false })
}

fn reply_range(cx: &mut Cx<'_>, args: &[&[u8]], implied: ImpliedOptions) -> CommandResult {
    let query = RangeQuery::parse(args, 2, implied)?;
    let Some(zset) = cx.keyspace.read_collection(args[1], ValueType::Zset)?.map(ZsetRef::new) else {
        cx.reply.array(0);
        return Ok(());
    };
    let ranks = query.ranks(zset);
    replies::write_members_header(&mut cx.reply, (ranks.end - ranks.start) as usize, query.with_scores);
    for (member, score) in zset.range(ranks, query.reversed) {
        replies::write_member(&mut cx.reply, &member, score, query.with_scores);
    }
    Ok(())
}

/// ZRANGESTORE destination source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]
pub fn zrangestore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let query = RangeQuery::parse(args, 3, ImpliedOptions { by: None, reversed: None, is_store: true })?;
    let mut builder = ZsetBuilder::default();
    if let Some(zset) = read_zset(cx, args[2])? {
        for (member, score) in zset.range(query.ranks(zset), false) {
            builder.add_or_combine(score, &member, |_, score| score);
        }
    }
    store_zset(cx, args, builder.finish(), "zrangestore")
}

// ---- counts -------------------------------------------------------------------------------------------------------

/// ZCOUNT key min max
pub fn zcount(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    count_range(cx, args, RangeBy::Score)
}

/// ZLEXCOUNT key min max
pub fn zlexcount(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    count_range(cx, args, RangeBy::Lex)
}

fn count_range(cx: &mut Cx<'_>, args: &[&[u8]], by: RangeBy) -> CommandResult {
    let bounds = RangeSpec::parse(by, args[2], args[3])?;
    let ranks = read_zset(cx, args[1])?.map_or(0..0, |zset| bounds.ranks(zset, false));
    cx.reply.integer((ranks.end - ranks.start) as i64);
    Ok(())
}

// ---- removals -----------------------------------------------------------------------------------------------------

/// ZREMRANGEBYRANK key start stop
pub fn zremrangebyrank(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_range(cx, args, RangeBy::Rank, "zremrangebyrank")
}

/// ZREMRANGEBYSCORE key min max
pub fn zremrangebyscore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_range(cx, args, RangeBy::Score, "zremrangebyscore")
}

/// ZREMRANGEBYLEX key min max
pub fn zremrangebylex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_range(cx, args, RangeBy::Lex, "zremrangebylex")
}

/// Returns true if the members have different scores. A lexicographic range then depends on the encoding, and a copy of
/// the sorted set can have another encoding.
fn has_different_scores(zset: ZsetRef<'_>) -> bool {
    let score_at = |rank: u64| zset.range(rank..rank + 1, false).next().map(|(_, score)| score);
    score_at(0) != score_at(zset.len() - 1)
}

fn remove_range(cx: &mut Cx<'_>, args: &[&[u8]], by: RangeBy, event: &'static str) -> CommandResult {
    let bounds = RangeSpec::parse(by, args[2], args[3])?;
    let (key, limits) = (args[1], limits(cx));
    let removed = cx.keyspace.edit(key, ValueType::Zset, |entry| {
        let mut zset = ZsetMut::new(entry, limits);
        let ranks = bounds.ranks(zset.view(), false);
        let count = ranks.end - ranks.start;
        let is_ambiguous = matches!(by, RangeBy::Lex) && count > 0 && has_different_scores(zset.view());
        zset.remove_ranks(ranks.clone());
        (count, (ranks, is_ambiguous))
    })?;
    let (ranks, is_ambiguous) = removed.unwrap_or_default();
    let removed = ranks.end - ranks.start;
    if is_ambiguous {
        let [first, last] = [ranks.start, ranks.end - 1].map(|rank| DecimalText::new(rank as i64));
        cx.keyspace.effect.set(cx.keyspace.db, &[b"ZREMRANGEBYRANK", key, first.as_bytes(), last.as_bytes()]);
    }
    if removed > 0 {
        cx.keyspace.notify_edit(notify::ZSET, event, key);
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

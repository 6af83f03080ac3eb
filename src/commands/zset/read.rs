//! Handlers that read members and scores: ZCARD, ZSCORE, ZMSCORE, ZRANK, ZREVRANK, ZRANDMEMBER and ZSCAN.

use std::collections::BTreeSet;

use super::replies::{self, read_zset};
use crate::base::number::format_double;
use crate::base::random;
use crate::commands::arguments::{ArgumentReader, parse_signed_count};
use crate::commands::generic::scan_options::{ExtraOption, ScanOptions, parse_cursor, reply_scan};
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::ValueType;
use crate::store::zset::ZsetRef;

/// ZCARD key
pub fn zcard(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let len = read_zset(cx, args[1])?.map_or(0, ZsetRef::len);
    cx.reply.integer(len as i64);
    Ok(())
}

fn reply_score(reply: &mut ReplyWriter<'_>, score: Option<f64>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

/// ZSCORE key member
pub fn zscore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let score = read_zset(cx, args[1])?.and_then(|zset| zset.score(args[2]));
    reply_score(&mut cx.reply, score);
    Ok(())
}

/// ZMSCORE key member [member ...]
pub fn zmscore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let scores: Vec<Option<f64>> = match read_zset(cx, args[1])? {
        Some(zset) => args[2..].iter().map(|member| zset.score(member)).collect(),
        None => vec![None; args.len() - 2],
    };
    cx.reply.array(scores.len());
    scores.into_iter().for_each(|score| reply_score(&mut cx.reply, score));
    Ok(())
}

/// ZRANK key member [WITHSCORE]
pub fn zrank(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_rank(cx, args, false)
}

/// ZREVRANK key member [WITHSCORE]
pub fn zrevrank(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_rank(cx, args, true)
}

fn reply_rank(cx: &mut Cx<'_>, args: &[&[u8]], reversed: bool) -> CommandResult {
    if args.len() > 4 {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    let mut options = ArgumentReader::from(args, 3);
    let with_score = options.accept_word("WITHSCORE");
    options.finish()?;
    let found = read_zset(cx, args[1])?.and_then(|zset| {
        let (rank, score) = zset.rank(args[2])?;
        Some((if reversed { zset.len() - 1 - rank } else { rank }, score))
    });
    match found {
        Some((rank, score)) if with_score => {
            cx.reply.array(2);
            cx.reply.integer(rank as i64);
            cx.reply.double(score);
        }
        Some((rank, _)) => cx.reply.integer(rank as i64),
        None if with_score => cx.reply.null_array(),
        None => cx.reply.null(),
    }
    Ok(())
}

// ---- random members -----------------------------------------------------------------------------------------------

/// ZRANDMEMBER key [count [WITHSCORES]]
pub fn zrandmember(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let Some(count) = args.get(2) else {
        return reply_random_member(cx, args[1]);
    };
    let count = parse_signed_count(count)?;
    let mut options = ArgumentReader::from(args, 3);
    let with_scores = options.accept_word("WITHSCORES");
    options.finish()?;
    if with_scores && count.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(ReplyError::OutOfRange);
    }
    let reply_bytes_max = cx.reply_bytes_max();
    if count < 0 {
        cx.check_random_count(count.unsigned_abs())?;
    }
    let zset = cx.keyspace.read_collection(args[1], ValueType::Zset)?.map(ZsetRef::new);
    let Some(zset) = zset.filter(|_| count != 0) else {
        cx.reply.array(0);
        return Ok(());
    };
    let (len, requested) = (zset.len(), count.unsigned_abs());
    let reply = &mut cx.reply;
    let reply_member_at = |reply: &mut ReplyWriter<'_>, rank: u64| {
        for (member, score) in zset.range(rank..rank + 1, false) {
            replies::write_member(reply, &member, score, with_scores);
        }
    };
    if count < 0 {
        replies::write_members_header(reply, usize::try_from(requested).unwrap_or(usize::MAX), with_scores);
        for _ in 0..requested {
            if reply.must_stop(reply_bytes_max) {
                break;
            }
            reply_member_at(reply, random::below(len));
        }
        return Ok(());
    }
    let ranks = distinct_ranks(requested.min(len), len);
    replies::write_members_header(reply, ranks.len(), with_scores);
    ranks.into_iter().for_each(|rank| reply_member_at(reply, rank));
    Ok(())
}

/// Returns `count` distinct random ranks below `len`. Each combination has the same probability (Floyd's algorithm).
fn distinct_ranks(count: u64, len: u64) -> Vec<u64> {
    if count == len {
        return (0..len).collect();
    }
    let mut drawn = BTreeSet::new();
    for last in len - count..len {
        let rank = random::below(last + 1);
        if !drawn.insert(rank) {
            drawn.insert(last);
        }
    }
    drawn.into_iter().collect()
}

fn reply_random_member(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let Some(zset) = cx.keyspace.read_collection(key, ValueType::Zset)?.map(ZsetRef::new) else {
        cx.reply.null();
        return Ok(());
    };
    let rank = random::below(zset.len());
    for (member, _) in zset.range(rank..rank + 1, false) {
        cx.reply.bulk(&member);
    }
    Ok(())
}

// ---- ZSCAN --------------------------------------------------------------------------------------------------------

/// ZSCAN key cursor [MATCH pattern] [COUNT count]
pub fn zscan(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let cursor = parse_cursor(args[2])?;
    let zset = cx.keyspace.read_collection(args[1], ValueType::Zset)?.map(ZsetRef::new);
    let (mut next, mut found, mut items) = (0, 0, Vec::new());
    if let Some(zset) = zset {
        let options = ScanOptions::parse(&args[3..], ExtraOption::NoScores)?;
        let mut bulks = ReplyWriter::new(&mut items, cx.reply.protocol);
        next = zset.scan(cursor, options.count, |member, score| {
            if options.matches(member) {
                found += 1;
                bulks.bulk(member);
                if !options.names_only {
                    found += 1;
                    bulks.bulk_text(&format_double(score));
                }
            }
        });
    }
    reply_scan(&mut cx.reply, next, found, &items);
    Ok(())
}

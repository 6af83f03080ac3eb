//! The commands that read a vector set without a search.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};

use cairn_vector::{CodeParts, Coding, VectorSet};

use super::{is_word, read_set};
use crate::base::number::parse_i64;
use crate::base::random;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::vector_set::{StoredVectorSet, vector_set_of};

fn coding_name(set: &VectorSet) -> &'static str {
    match set.settings().coding {
        Coding::Floats => "f32",
        Coding::Bytes => "int8",
        Coding::Bits => "bin",
    }
}

/// VCARD key
pub fn vcard(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = read_set(cx, args[1])?.map_or(0, |set| set.len());
    cx.reply.unsigned(count as u64);
    Ok(())
}

/// VDIM key
pub fn vdim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let dimension = read_set(cx, args[1])?.ok_or(ReplyError::new("ERR key does not exist"))?.settings().dimension;
    cx.reply.unsigned(dimension as u64);
    Ok(())
}

/// VISMEMBER key element
pub fn vismember(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let is_member = read_set(cx, args[1])?.is_some_and(|set| set.find(args[2]).is_some());
    cx.reply.boolean(is_member);
    Ok(())
}

/// VGETATTR key element
pub fn vgetattr(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let set = cx.keyspace.read_collection(args[1], ValueType::VectorSet)?.map(vector_set_of);
    cx.reply.bulk_or_null(set.and_then(|set| Some(set.find(args[2])?.attributes())).filter(|text| !text.is_empty()));
    Ok(())
}

/// VEMB key element [RAW]
pub fn vemb(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if !args[3..].iter().all(|option| is_word(option, "RAW")) {
        return Err(ReplyError::new("ERR invalid option"));
    }
    let set = cx.keyspace.read_collection(args[1], ValueType::VectorSet)?.map(vector_set_of);
    match set.and_then(|set| Some((set, set.find(args[2])?))) {
        None => cx.reply.null(),
        Some((set, element)) if args.len() > 3 => {
            let (CodeParts { range, length, body }, has_range) =
                (CodeParts::of(element.code()), set.settings().coding == Coding::Bytes);
            cx.reply.array(3 + usize::from(has_range));
            cx.reply.simple(coding_name(set));
            cx.reply.bulk(body);
            [length].into_iter().chain(has_range.then_some(range)).for_each(|number| cx.reply.double(number.into()));
        }
        Some((_, element)) => {
            let values = element.values();
            cx.reply.array(values.len());
            values.into_iter().for_each(|value| cx.reply.double(value.into()));
        }
    }
    Ok(())
}

/// VLINKS key element [WITHSCORES]
pub fn vlinks(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let with_scores = match &args[3..] {
        [] => false,
        [option] if is_word(option, "WITHSCORES") => true,
        _ => return Err(ReplyError::new("ERR wrong number of arguments for 'VLINKS' command")),
    };
    let set = cx.keyspace.read_collection(args[1], ValueType::VectorSet)?.map(vector_set_of);
    let Some(element) = set.and_then(|set| set.find(args[2])) else {
        cx.reply.null();
        return Ok(());
    };
    cx.reply.array(usize::from(element.level()) + 1);
    for links in (0..=element.level()).rev().map(|layer| element.links(layer)) {
        if with_scores {
            cx.reply.map(links.clone().count());
        } else {
            cx.reply.array(links.clone().count());
        }
        for other in links {
            cx.reply.bulk(other.name());
            if with_scores {
                cx.reply.double((1.0 - element.distance_to(other) / 2.0).into());
            }
        }
    }
    Ok(())
}

/// VINFO key
pub fn vinfo(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let Some(entry) = cx.keyspace.read_collection(args[1], ValueType::VectorSet)? else {
        cx.reply.null_array();
        return Ok(());
    };
    let StoredVectorSet { set, id } = entry.downcast_large();
    let settings = set.settings();
    let numbers = [
        ("hnsw-m", settings.m),
        ("vector-dim", settings.dimension),
        ("projection-input-dim", settings.projection.as_ref().map_or(0, |projection| projection.inputs())),
        ("size", set.len()),
        ("max-level", set.top_level().into()),
        ("attributes-count", set.attribute_count()),
        ("vset-uid", *id as usize),
        ("hnsw-max-node-uid", set.highest_id() as usize),
    ];
    cx.reply.map(1 + numbers.len());
    cx.reply.simple("quant-type");
    cx.reply.simple(coding_name(set));
    for (name, number) in numbers {
        cx.reply.simple(name);
        cx.reply.unsigned(number as u64);
    }
    Ok(())
}

fn random_name(set: &VectorSet) -> &[u8] {
    set.element(random::below(set.len() as u64) as u32).name()
}

/// VRANDMEMBER key [count]
pub fn vrandmember(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = match &args[2..] {
        [] => None,
        [count] => Some(parse_i64(count).ok_or(ReplyError::new("ERR COUNT value is not an integer"))?),
        _ => return Err(ReplyError::new("ERR wrong number of arguments for 'VRANDMEMBER' command")),
    };
    let reply_bytes_max = cx.reply_bytes_max();
    match count {
        Some(0) => {
            cx.reply.array(0);
            return Ok(());
        }
        Some(count @ ..0) => cx.check_random_count(count.unsigned_abs())?,
        _ => {}
    }
    let set = cx.keyspace.read_collection(args[1], ValueType::VectorSet)?.map(vector_set_of);
    match (set, count) {
        (set, None) => cx.reply.bulk_or_null(set.map(random_name)),
        (None, Some(_)) => cx.reply.array(0),
        (Some(set), Some(count @ 0..)) => {
            // This is the algorithm of Floyd: each step adds one new node.
            let mut nodes = BTreeSet::new();
            for last in (set.len() as u64).saturating_sub(count.unsigned_abs())..set.len() as u64 {
                let _ = nodes.insert(random::below(last + 1)) || nodes.insert(last);
            }
            cx.reply.array(nodes.len());
            nodes.into_iter().for_each(|node| cx.reply.bulk(set.element(node as u32).name()));
        }
        (Some(set), Some(count)) => {
            cx.reply.array(usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX));
            for _ in 0..count.unsigned_abs() {
                if cx.reply.must_stop(reply_bytes_max) {
                    break;
                }
                cx.reply.bulk(random_name(set));
            }
        }
    }
    Ok(())
}

fn parse_bound(text: &[u8]) -> Option<Bound<&[u8]>> {
    match text {
        b"-" | b"+" => Some(Bound::Unbounded),
        [b'[', name @ ..] if !name.is_empty() => Some(Bound::Included(name)),
        [b'(', name @ ..] if !name.is_empty() => Some(Bound::Excluded(name)),
        _ => None,
    }
}

/// VRANGE key start end [count]
pub fn vrange(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = match &args[4..] {
        [] => -1,
        [count] => parse_i64(count).ok_or(ReplyError::new("ERR invalid COUNT value"))?,
        _ => return Err(ReplyError::new("ERR wrong number of arguments for 'VRANGE' command")),
    };
    let start = parse_bound(args[2]).ok_or(ReplyError::new("ERR invalid start range format"))?;
    let end = parse_bound(args[3]).ok_or(ReplyError::new("ERR invalid end range format"))?;
    if args[2] == b"+" || args[3] == b"-" {
        return Err(ReplyError::new("ERR '-' can only be used as first argument, '+' only as second"));
    }
    let set = cx.keyspace.read_collection(args[1], ValueType::VectorSet)?.map(vector_set_of);
    let names = set.into_iter().flat_map(|set| set.elements_from(start)).map(|element| element.name());
    let names = names.take_while(|name| RangeBounds::<[u8]>::contains(&(Bound::Unbounded, end), *name));
    let start = cx.reply.len();
    let count = names.take(usize::try_from(count).unwrap_or(usize::MAX)).map(|name| cx.reply.bulk(name)).count();
    cx.reply.wrap_in_array(start, count);
    Ok(())
}

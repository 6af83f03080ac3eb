//! The commands for count-min sketches.

use cairn_sketch::{CountMin, Error};
use smallvec::SmallVec;

use super::{edit, find, is_word, parse_in, parse_share, read, reply_to_each, room, store, store_merged, wrong_arity};
use crate::base::number::parse_i64;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::StoredEntry;

const MISSING: ReplyError = ReplyError::new("CMS: key does not exist");

/// `size` returns the width and the depth.
fn create(cx: &mut Cx<'_>, key: &[u8], size: impl FnOnce() -> Result<(u64, u64), ReplyError>) -> CommandResult {
    if cx.keyspace.exists(key) {
        return Err(ReplyError::new("CMS: key already exists"));
    }
    let (width, depth) = size()?;
    store(cx, key, CountMin::new(width, depth, &room(cx))?)?;
    cx.reply.ok();
    Ok(())
}

/// CMS.INITBYDIM key width depth
pub fn initbydim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let parse = |text, error| parse_in(text, 1..=u64::MAX, [error; 2]);
    create(cx, args[1], || Ok((parse(args[2], "CMS: invalid width")?, parse(args[3], "CMS: invalid depth")?)))
}

/// CMS.INITBYPROB key error probability
pub fn initbyprob(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    create(cx, args[1], || {
        let error = parse_share(args[2]).ok_or(ReplyError::new("CMS: invalid overestimation value"))?;
        Ok(CountMin::size_for(error, parse_share(args[3]).ok_or(ReplyError::new("CMS: invalid prob value"))?))
    })
}

/// CMS.INCRBY key item increment [item increment ...]
pub fn incrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (pairs, []) = args[2..].as_chunks() else { return Err(wrong_arity(args)) };
    let errors = ["CMS: Cannot parse number", "CMS: Number cannot be negative"];
    let pairs: Result<SmallVec<[_; 8]>, ReplyError> =
        pairs.iter().map(|[item, increment]| Ok((item, parse_in(increment, 0..=u64::MAX, errors)?))).collect();
    let outcome = edit(cx, args[1], |sketch: &mut CountMin, reply| {
        let added = pairs.map(|pairs| {
            reply_to_each(reply, &pairs, |reply, (item, increment)| match sketch.add(item, *increment) {
                u32::MAX => reply.error_text("CMS: INCRBY overflow"),
                count => reply.integer(count.into()),
            });
        });
        (added.is_ok().into(), added)
    });
    outcome?.ok_or(MISSING)?
}

/// CMS.QUERY key item [item ...]
pub fn query(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let sketch = read::<CountMin>(&mut cx.keyspace, args[1])?.ok_or(MISSING)?;
    reply_to_each(&mut cx.reply, &args[2..], |reply, item| reply.integer(sketch.count(item).into()));
    Ok(())
}

/// CMS.MERGE destination numkeys source [source ...] [WEIGHTS weight [weight ...]]
pub fn merge(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = parse_in(args[2], 1..=u64::MAX, ["CMS: invalid numkeys", "CMS: Number of keys must be positive"])?;
    let (sources, weights) = match args[3..].split_at_checked(count as usize) {
        Some((sources, [])) => (sources, &[][..]),
        Some((sources, [word, weights @ ..])) if is_word(word, "WEIGHTS") && weights.len() == sources.len() => {
            (sources, weights)
        }
        _ if args[3..].iter().any(|word| is_word(word, "WEIGHTS")) => {
            return Err(ReplyError::new("CMS: wrong number of keys/weights"));
        }
        _ => return Err(ReplyError::new("CMS: wrong number of keys")),
    };
    // With an invalid count, no slot is locked. So the keys come last.
    let size_of = |sketch: &CountMin| (sketch.width(), sketch.depth());
    let size = size_of(find(cx, args[1])?.ok_or(MISSING)?);
    let mut terms = Vec::new();
    for (at, source) in sources.iter().enumerate() {
        let weight = weights
            .get(at)
            .map_or(Some(1), |text| parse_i64(text))
            .ok_or(ReplyError::new("CMS: invalid weight value"))?;
        let sketch = read(&mut cx.keyspace, source)?.ok_or(MISSING)?;
        if size_of(sketch) != size {
            return Err(ReplyError::new("CMS: width/depth is not equal"));
        }
        terms.push((sketch.clone(), weight));
    }
    let sum = match CountMin::sum(&terms, &room(cx)) {
        Err(Error::Overflow) => return Err(ReplyError::new("CMS: MERGE overflow")),
        sum => sum?,
    };
    let expiry_ms = cx.keyspace.peek(args[1]).and_then(StoredEntry::expiry_ms);
    store_merged(cx, args, sources, sum, expiry_ms)
}

/// CMS.INFO key
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let sketch = read::<CountMin>(&mut cx.keyspace, args[1])?.ok_or(MISSING)?;
    let counts = [("width", sketch.width().into()), ("depth", sketch.depth().into()), ("count", sketch.total())];
    cx.reply.map(counts.len());
    cx.reply.named_counts(&counts);
    Ok(())
}

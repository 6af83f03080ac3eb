//! The commands for Top-K.

use cairn_sketch::{TopK, TopKSettings};
use smallvec::SmallVec;

use super::{edit, is_final, is_word, parse_in, parse_number, read, reply_to_each, room, store, wrong_arity};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;

const MISSING: ReplyError = ReplyError::new("TopK: key does not exist");
/// The time of an addition grows with its increment.
const INCREMENT_MAX: u64 = 100_000;
/// Highest k that a client may choose. A snapshot copies all k items while it holds the lock of the slot.
const CLIENT_K_MAX: u32 = 1_000_000;

/// TOPK.RESERVE key k [width depth decay]
pub fn reserve(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    const BAD_DECAY: ReplyError = ReplyError::new("TopK: invalid decay value. must be '<= 1' & '> 0'");
    let parse = |text, error| parse_in(text, 1..=u32::MAX.into(), [error; 2]).map(|number| number as u32);
    if ![3, 6].contains(&args.len()) {
        return Err(wrong_arity(args));
    } else if cx.keyspace.exists(args[1]) {
        return Err(ReplyError::new("TopK: key already exists"));
    }
    let mut settings = TopKSettings { k: parse(args[2], "TopK: invalid k")?, width: 8, depth: 7, decay: 0.9 };
    if let [width, depth, decay] = args[3..] {
        (settings.width, settings.depth) = (parse(width, "TopK: invalid width")?, parse(depth, "TopK: invalid depth")?);
        settings.decay = parse_number(decay).filter(|decay| *decay > 0.0 && *decay <= 1.0).ok_or(BAD_DECAY)?;
    }
    if settings.k > CLIENT_K_MAX && !is_final(cx) {
        return Err(ReplyError::Text(format!("TopK: k must be at most {CLIENT_K_MAX}").into()));
    }
    store(cx, args[1], TopK::new(settings, &room(cx))?)?;
    cx.reply.ok();
    Ok(())
}

fn add_all<'i>(cx: &mut Cx<'_>, key: &[u8], pairs: impl ExactSizeIterator<Item = (&'i [u8], u32)>) -> CommandResult {
    let added = edit(cx, key, |sketch: &mut TopK, reply| {
        reply.array(pairs.len());
        pairs.for_each(|(item, increment)| reply.bulk_or_null(sketch.add(item, increment).as_deref()));
        (1, ())
    });
    added?.ok_or(MISSING)
}

/// TOPK.ADD key item [item ...]
pub fn add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_all(cx, args[1], args[2..].iter().map(|item| (*item, 1)))
}

/// TOPK.INCRBY key item increment [item increment ...]
pub fn incrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    const ERRORS: [&str; 2] =
        ["TopK: increment must be an integer greater or equal to 0 and smaller or equal to 100,000"; 2];
    let (pairs, []) = args[2..].as_chunks() else { return Err(wrong_arity(args)) };
    let pairs =
        pairs.iter().map(|[item, increment]| Ok((*item, parse_in(increment, 0..=INCREMENT_MAX, ERRORS)? as u32)));
    // Redis adds the items before an invalid increment, and logs and replicates the whole command.
    let pairs: SmallVec<[_; 8]> =
        if is_final(cx) { pairs.map_while(Result::ok).collect() } else { pairs.collect::<Result<_, ReplyError>>()? };
    add_all(cx, args[1], pairs.into_iter())
}

/// TOPK.QUERY key item [item ...]
pub fn query(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let sketch = read::<TopK>(&mut cx.keyspace, args[1])?.ok_or(MISSING)?;
    reply_to_each(&mut cx.reply, &args[2..], |reply, item| reply.boolean(sketch.contains(item)));
    Ok(())
}

/// TOPK.COUNT key item [item ...]
pub fn count(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let sketch = read::<TopK>(&mut cx.keyspace, args[1])?.ok_or(MISSING)?;
    reply_to_each(&mut cx.reply, &args[2..], |reply, item| reply.integer(sketch.count(item).into()));
    Ok(())
}

/// TOPK.LIST key [WITHCOUNT]
pub fn list(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let has_counts = match args[2..] {
        [] => false,
        [word] if is_word(word, "WITHCOUNT") => true,
        [_] => return Err(ReplyError::new("WITHCOUNT keyword expected")),
        _ => return Err(wrong_arity(args)),
    };
    let list = read::<TopK>(&mut cx.keyspace, args[1])?.ok_or(MISSING)?.list();
    cx.reply.array(list.len() * (1 + usize::from(has_counts)));
    for (item, count) in list {
        cx.reply.bulk(item);
        if has_counts {
            cx.reply.integer(count.into());
        }
    }
    Ok(())
}

/// TOPK.INFO key
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let TopKSettings { k, width, depth, decay } = read::<TopK>(&mut cx.keyspace, args[1])?.ok_or(MISSING)?.settings();
    cx.reply.map(4);
    cx.reply.named_counts(&[("k", k.into()), ("width", width.into()), ("depth", depth.into())]);
    cx.reply.simple("decay");
    cx.reply.double(decay);
    Ok(())
}

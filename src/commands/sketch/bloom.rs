//! The commands for Bloom filters.

use cairn_sketch::{Bloom, Chunks, Error, Sketch};

use super::chunks::{load_chunk, write_chunk};
use super::{
    BAD_CAPACITY, CAPACITY_MAX, EXISTS, GROWTH_MAX, NOT_FOUND, UNKNOWN_ARGUMENT, add_effect, edit, find, is_final,
    is_word, missing_if_wrong_type, parse_in, parse_number, parse_share, read, reply_to_each, room, store, wrong_arity,
};
use crate::base::number::parse_i64;
use crate::commands::redis_copies::note_key_like_option;
use crate::config::Config;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::sketch::prefetch_ahead;

#[derive(Clone, Copy)]
struct Settings {
    error_rate: f64,
    capacity: u64,
    /// With 0, the filter does not grow.
    growth: u64,
}

impl Settings {
    fn of(config: &Config) -> Settings {
        let error_rate = config.bf_error_rate.parse().expect("the directive is a number");
        Settings { error_rate, capacity: config.bf_initial_size, growth: config.bf_expansion_factor }
    }

    fn create(self, cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
        let growth = (self.growth > 0).then_some(self.growth as u32);
        store(cx, key, Bloom::new(self.error_rate, self.capacity, growth, &room(cx))?)?;
        let last = growth.map_or("NONSCALING".into(), |growth| format!("EXPANSION {growth}"));
        let arguments = format!("{:?} {} {last}", self.error_rate, self.capacity);
        note_key_like_option(cx, key, &["EXPANSION", "NONSCALING"]);
        add_effect(cx, "BF.RESERVE", key, &arguments.split(' ').collect::<Vec<_>>());
        Ok(())
    }
}

/// BF.RESERVE key error_rate capacity [EXPANSION growth] [NONSCALING]
pub fn reserve(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let options = Some(&args[4..]).filter(|options| options.len() <= 3).ok_or_else(|| wrong_arity(args))?;
    parse_number(args[2]).ok_or(ReplyError::new("ERR bad error rate"))?;
    let error_rate =
        parse_share(args[2]).ok_or(ReplyError::new("ERR error rate must be in the range (0.000000, 1.000000)"))?;
    let capacity =
        parse_in(args[3], 1..=CAPACITY_MAX, ["ERR bad capacity", "ERR capacity must be in the range [1, 1073741824]"])?;
    let parse_growth = |at: usize| {
        let text = options.get(at + 1).ok_or(ReplyError::new("ERR no expansion"))?;
        parse_in(text, 0..=GROWTH_MAX, ["ERR bad expansion", "ERR expansion must be in the range [0, 32768]"])
    };
    let growth = options.iter().position(|option| is_word(option, "EXPANSION")).map(parse_growth).transpose()?;
    let default_growth = cx.write_defaults(|config| config.bf_expansion_factor);
    // As in Redis, `bf-expansion-factor 0` implies NONSCALING. A replay must not depend on this directive.
    let is_fixed_by_default = default_growth == 0 && !is_final(cx);
    let growth = match (growth, is_fixed_by_default || options.iter().any(|option| is_word(option, "NONSCALING"))) {
        (Some(1..), true) => return Err(ReplyError::new("Nonscaling filters cannot expand")),
        (_, true) => 0,
        (_, false) => growth.unwrap_or(default_growth),
    };
    if find::<Bloom>(cx, args[1])?.is_some() {
        return Err(EXISTS);
    }
    Settings { error_rate, capacity, growth }.create(cx, args[1])?;
    cx.reply.ok();
    Ok(())
}

/// Writes a reply for each item, up to the first one that is refused. Returns the number of replies, or `None` if the
/// key is missing. With `is_new`, the command has created the filter.
fn add_items(cx: &mut Cx<'_>, key: &[u8], items: &[&[u8]], is_new: bool) -> Result<Option<usize>, ReplyError> {
    let room = room(cx);
    let refused_at = edit(cx, key, |filter: &mut Bloom, reply| {
        let before = filter.item_count();
        let refused_at = items.iter().enumerate().position(|(at, item)| {
            prefetch_ahead(filter, items, at);
            let outcome = filter.add(item, &room);
            match outcome {
                Ok(is_added) => reply.boolean(is_added),
                Err(Error::Full | Error::Invalid) if filter.growth().is_some() => {
                    reply.error_text("ERR problem inserting into filter")
                }
                Err(Error::Full) => reply.error_text("ERR non scaling filter is full"),
                Err(error) => reply.error(&error.into()),
            }
            outcome.is_err()
        });
        (filter.item_count() - before, refused_at)
    })?;
    let Some(refused_at) = refused_at else { return Ok(None) };
    if (is_new || refused_at.is_some()) && refused_at != Some(0) {
        add_effect(cx, "BF.MADD", key, &items[..refused_at.unwrap_or(items.len())]);
    }
    Ok(Some(refused_at.map_or(items.len(), |at| at + 1)))
}

/// Returns the number of replies. `settings` is called for a missing key.
fn add_or_create(
    cx: &mut Cx<'_>,
    key: &[u8],
    items: &[&[u8]],
    settings: impl FnOnce(&Config) -> Option<Settings>,
) -> Result<usize, ReplyError> {
    if let Some(count) = add_items(cx, key, items, false)? {
        return Ok(count);
    }
    cx.write_defaults(settings).ok_or(NOT_FOUND)?.create(cx, key)?;
    Ok(add_items(cx, key, items, true)?.expect("the key exists"))
}

/// BF.ADD key item
pub fn add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_or_create(cx, args[1], &args[2..], |config| Some(Settings::of(config))).map(drop)
}

/// BF.MADD key item [item ...]
pub fn madd(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (start, count) = (cx.reply.len(), add_or_create(cx, args[1], &args[2..], |config| Some(Settings::of(config)))?);
    cx.reply.wrap_in_array(start, count);
    Ok(())
}

/// BF.INSERT key [CAPACITY capacity] [ERROR error_rate] [EXPANSION growth] [NOCREATE] [NONSCALING] ITEMS item [item ...]
pub fn insert(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (mut settings, mut may_create, mut rest) = (cx.write_defaults(Settings::of), true, &args[2..]);
    let mut may_grow = settings.growth > 0;
    let mut next = || rest.split_off_first().copied().ok_or_else(|| wrong_arity(args));
    loop {
        // As in Redis, the first letters of an option are enough.
        match &next()?.to_ascii_uppercase()[..] {
            [b'I', ..] => break,
            [b'C', ..] => settings.capacity = parse_in(next()?, 1..=CAPACITY_MAX, [BAD_CAPACITY; 2])?,
            [b'E', b'R', ..] => settings.error_rate = parse_share(next()?).ok_or(ReplyError::new("Bad error rate"))?,
            [b'E', ..] => settings.growth = parse_in(next()?, 0..=GROWTH_MAX, ["Bad expansion"; 2])?,
            [b'N', _, b'C', ..] => may_create = false,
            [b'N', ..] => may_grow = false,
            _ => return Err(UNKNOWN_ARGUMENT),
        }
    }
    if rest.is_empty() {
        return Err(wrong_arity(args));
    }
    settings.growth *= u64::from(may_grow);
    let (start, count) = (cx.reply.len(), add_or_create(cx, args[1], rest, |_| may_create.then_some(settings))?);
    cx.reply.wrap_in_array(start, count);
    Ok(())
}

/// BF.EXISTS key item. As in Redis, a key of another type has no items.
pub fn exists(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Bloom>(&mut cx.keyspace, args[1]).or_else(missing_if_wrong_type)?;
    cx.reply.boolean(filter.is_some_and(|filter| filter.contains(args[2])));
    Ok(())
}

/// BF.MEXISTS key item [item ...]
pub fn mexists(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Bloom>(&mut cx.keyspace, args[1]).or_else(missing_if_wrong_type)?;
    cx.reply.array(args.len() - 2);
    for (at, item) in args[2..].iter().enumerate() {
        filter.inspect(|filter| prefetch_ahead(filter, &args[2..], at));
        cx.reply.boolean(filter.is_some_and(|filter| filter.contains(item)));
    }
    Ok(())
}

/// BF.CARD key
pub fn card(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.reply.unsigned(read(&mut cx.keyspace, args[1])?.map_or(0, Bloom::item_count));
    Ok(())
}

/// BF.INFO key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 {
        return Err(wrong_arity(args));
    }
    let (filter, reply) = (read::<Bloom>(&mut cx.keyspace, args[1])?.ok_or(NOT_FOUND)?, &mut cx.reply);
    let capacity = filter.layers().iter().map(|layer| layer.capacity).fold(0, u64::saturating_add);
    let all = [
        ("CAPACITY", "Capacity", Some(capacity)),
        ("SIZE", "Size", Some(filter.memory_bytes() as u64)),
        ("FILTERS", "Number of filters", Some(filter.layers().len() as u64)),
        ("ITEMS", "Number of items inserted", Some(filter.item_count())),
        ("EXPANSION", "Expansion rate", filter.growth().map(u64::from)),
    ];
    let write_value = |reply: &mut ReplyWriter<'_>, value: Option<u64>| match value {
        Some(value) => reply.unsigned(value),
        None => reply.null(),
    };
    let shown: Vec<_> =
        all.iter().filter(|(word, ..)| args.get(2).is_none_or(|wanted| is_word(wanted, word))).collect();
    match shown[..] {
        [] => return Err(ReplyError::new("Invalid information value")),
        [(_, _, value)] if reply.protocol == Protocol::Resp2 => {
            reply_to_each(reply, &[*value], |reply, value| write_value(reply, *value))
        }
        _ => {
            reply.map(shown.len());
            for (_, name, value) in shown {
                reply.simple(name);
                write_value(reply, *value);
            }
        }
    }
    Ok(())
}

/// BF.DEBUG key
pub fn debug(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Bloom>(&mut cx.keyspace, args[1])?.ok_or(NOT_FOUND)?;
    cx.reply.array(1 + filter.layers().len());
    cx.reply.bulk_text(&format!("size:{}", filter.item_count()));
    for layer in filter.layers() {
        let (bytes, bits, hashes) = (layer.bit_count.div_ceil(8), layer.bit_count, layer.hash_count);
        cx.reply.bulk_text(&format!(
            "bytes:{bytes} bits:{bits} hashes:{hashes} hashwidth:{} capacity:{} size:{} ratio:{:?}",
            filter.hash_bits(),
            layer.capacity,
            layer.item_count,
            layer.error_rate
        ));
    }
    Ok(())
}

/// BF.SCANDUMP key iterator
pub fn scandump(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Bloom>(&mut cx.keyspace, args[1])?.ok_or(NOT_FOUND)?;
    let iterator = parse_i64(args[2]).ok_or(ReplyError::new("Second argument must be numeric"))?;
    write_chunk(&mut cx.reply, filter.chunk_after(iterator.cast_unsigned()), Some(b""));
    Ok(())
}

/// BF.LOADCHUNK key iterator data
pub fn loadchunk(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let iterator = parse_i64(args[2]).ok_or(ReplyError::new("ERR Second argument must be numeric"))?;
    let errors = ["ERR received bad data", "ERR invalid offset - no link found"];
    load_chunk::<Bloom>(cx, (args[1], iterator.cast_unsigned(), args[3]), errors)
}

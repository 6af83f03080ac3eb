//! The commands for cuckoo filters.

use cairn_sketch::{Chunks, Cuckoo, CuckooSettings, Error, Sketch};

use super::chunks::{load_chunk, write_chunk};
use super::{
    BAD_CAPACITY, CAPACITY_MAX, EXISTS, GROWTH_MAX, NOT_FOUND, UNKNOWN_ARGUMENT, add_effect, edit, find, is_final,
    missing_if_wrong_type, parse_in, read, reply_to_each, room, store, wrong_arity,
};
use crate::base::number::parse_i64;
use crate::commands::arguments::value_after;
use crate::commands::redis_copies::note_key_like_option;
use crate::config::Config;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};

const TOO_MANY_TABLES: ReplyError = ReplyError::new("Maximum expansions reached");
const INVALID_POSITION: &str = "Invalid position";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Duplicates {
    Added,
    Skipped,
}

/// How a command adds its items.
#[derive(Clone, Copy)]
struct Addition<'a> {
    key: &'a [u8],
    items: &'a [&'a [u8]],
    duplicates: Duplicates,
    /// Writes the reply for one item. It gets false for an item that is skipped.
    write: fn(&mut ReplyWriter<'_>, Result<bool, Error>),
}

fn default_settings(config: &Config) -> CuckooSettings {
    let (bucket_size, iterations) = (config.cf_bucket_size as u8, config.cf_max_iterations as u16);
    CuckooSettings { bucket_size, iterations, growth: config.cf_expansion_factor as u16 }
}

fn create(cx: &mut Cx<'_>, key: &[u8], capacity: u64, settings: CuckooSettings) -> CommandResult {
    store(cx, key, Cuckoo::new(capacity, settings, &room(cx))?)?;
    let CuckooSettings { bucket_size, iterations, growth } = settings;
    let arguments = format!("{capacity} BUCKETSIZE {bucket_size} MAXITERATIONS {iterations} EXPANSION {growth}");
    note_key_like_option(cx, key, &["BUCKETSIZE", "MAXITERATIONS", "EXPANSION"]);
    add_effect(cx, "CF.RESERVE", key, &arguments.split(' ').collect::<Vec<_>>());
    Ok(())
}

/// CF.RESERVE key capacity [BUCKETSIZE size] [MAXITERATIONS count] [EXPANSION growth]
pub fn reserve(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (options, mut settings) = (&args[3..], cx.write_defaults(default_settings));
    if !options.len().is_multiple_of(2) {
        return Err(wrong_arity(args));
    }
    parse_i64(args[2]).ok_or(ReplyError::new(BAD_CAPACITY))?;
    // As in Redis, an option can be at any position, and only its first value counts.
    if let Some(value) = value_after(options, "MAXITERATIONS") {
        let errors = ["Couldn't parse MAXITERATIONS", "MAXITERATIONS: value must be in the range [1, 65535]"];
        settings.iterations = parse_in(value, 1..=u16::MAX.into(), errors)? as u16;
    }
    if let Some(value) = value_after(options, "BUCKETSIZE") {
        let errors = ["Couldn't parse BUCKETSIZE", "BUCKETSIZE: value must be in the range [1, 255]"];
        settings.bucket_size = parse_in(value, 1..=u8::MAX.into(), errors)? as u8;
    }
    if let Some(value) = value_after(options, "EXPANSION") {
        let errors = ["Couldn't parse EXPANSION", "EXPANSION: value must be in the range [0, 32768]"];
        settings.growth = parse_in(value, 0..=GROWTH_MAX, errors)? as u16;
    }
    let errors = [BAD_CAPACITY, "Capacity must be in the range [2 * BUCKETSIZE, 1073741824]"];
    let capacity = parse_in(args[2], 2 * u64::from(settings.bucket_size)..=CAPACITY_MAX, errors)?;
    if find::<Cuckoo>(cx, args[1])?.is_some() {
        return Err(EXISTS);
    }
    create(cx, args[1], capacity, settings)?;
    cx.reply.ok();
    Ok(())
}

impl Addition<'_> {
    /// `capacity` is for a missing key. With `None`, the key must exist.
    fn run(self, cx: &mut Cx<'_>, capacity: Option<u64>) -> CommandResult {
        let tables_max = if is_final(cx) { usize::MAX } else { cx.config().cf_max_expansions as usize };
        if !self.add_to_filter(cx, tables_max, false)? {
            let (settings, capacity) = (cx.write_defaults(default_settings), capacity.ok_or(NOT_FOUND)?);
            if tables_max == 1 {
                return Err(TOO_MANY_TABLES);
            }
            create(cx, self.key, capacity.max(2 * u64::from(settings.bucket_size)), settings)?;
            self.add_to_filter(cx, usize::MAX, true)?;
        }
        Ok(())
    }

    /// Returns false if the key is missing. With `is_new`, the command has created the filter.
    fn add_to_filter(self, cx: &mut Cx<'_>, tables_max: usize, is_new: bool) -> Result<bool, ReplyError> {
        let (room, mut refused) = (room(cx), Vec::new());
        let outcome = edit(cx, self.key, |filter: &mut Cuckoo, reply| {
            if filter.table_count() >= tables_max {
                return (0, Err(TOO_MANY_TABLES));
            }
            let before = filter.item_count();
            for (at, item) in self.items.iter().enumerate() {
                let is_skipped = self.duplicates == Duplicates::Skipped && filter.contains(item);
                let outcome = if is_skipped { Ok(false) } else { filter.add(item, &room).map(|()| true) };
                refused.extend(outcome.is_err().then_some(at));
                (self.write)(reply, outcome);
            }
            (filter.item_count() - before, Ok(()))
        })?;
        if outcome.is_some() && (is_new || !refused.is_empty()) && refused.len() < self.items.len() {
            let accepted = self.items.iter().enumerate().filter(|(at, _)| refused.binary_search(at).is_err());
            let arguments: Vec<&[u8]> = [&b"ITEMS"[..]].into_iter().chain(accepted.map(|(_, item)| *item)).collect();
            add_effect(
                cx,
                if self.duplicates == Duplicates::Added { "CF.INSERT" } else { "CF.INSERTNX" },
                self.key,
                &arguments,
            );
        }
        Ok(outcome.transpose()?.is_some())
    }
}

fn add_one(cx: &mut Cx<'_>, args: &[&[u8]], duplicates: Duplicates) -> CommandResult {
    let write = |reply: &mut ReplyWriter<'_>, outcome: Result<bool, Error>| match outcome {
        Ok(is_added) => reply.boolean(is_added),
        Err(error) => reply.error(&error.into()),
    };
    let capacity = cx.write_defaults(|config| config.cf_initial_size);
    Addition { key: args[1], items: &args[2..], duplicates, write }.run(cx, Some(capacity))
}

/// CF.ADD key item
pub fn add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_one(cx, args, Duplicates::Added)
}

/// CF.ADDNX key item
pub fn addnx(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_one(cx, args, Duplicates::Skipped)
}

fn write_integer(reply: &mut ReplyWriter<'_>, outcome: Result<bool, Error>) {
    match outcome {
        Ok(is_added) => reply.integer(is_added.into()),
        Err(Error::Full) => reply.integer(-1),
        Err(error) => reply.error(&error.into()),
    }
}

fn write_boolean(reply: &mut ReplyWriter<'_>, outcome: Result<bool, Error>) {
    match outcome {
        Ok(_) | Err(Error::Full) => reply.boolean(outcome.is_ok()),
        Err(error) => reply.error(&error.into()),
    }
}

fn add_many(cx: &mut Cx<'_>, args: &[&[u8]], duplicates: Duplicates) -> CommandResult {
    const BAD_RANGE: &str = "Capacity must be in the range [cf-bucket-size * 2, 1073741824]";
    let (config, mut rest) = (cx.config(), &args[2..]);
    // A replay can have another bucket size, but it creates no filter here.
    let capacity_min = if is_final(cx) { 0 } else { 2 * config.cf_bucket_size };
    let (mut capacity, mut may_create) = (cx.write_defaults(|config| config.cf_initial_size), true);
    let mut next = || rest.split_off_first().copied().ok_or_else(|| wrong_arity(args));
    loop {
        // As in Redis, the first letter of an option is enough.
        match &next()?.to_ascii_uppercase()[..] {
            [b'I', ..] => break,
            [b'C', ..] => capacity = parse_in(next()?, capacity_min..=CAPACITY_MAX, [BAD_CAPACITY, BAD_RANGE])?,
            [b'N', ..] => may_create = false,
            _ => return Err(UNKNOWN_ARGUMENT),
        }
    }
    if rest.is_empty() {
        return Err(wrong_arity(args));
    }
    let write = if duplicates == Duplicates::Added && cx.reply.protocol == Protocol::Resp3 {
        write_boolean
    } else {
        write_integer
    };
    cx.reply.array(rest.len());
    Addition { key: args[1], items: rest, duplicates, write }.run(cx, may_create.then_some(capacity))
}

/// CF.INSERT key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]
pub fn insert(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_many(cx, args, Duplicates::Added)
}

/// CF.INSERTNX key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]
pub fn insertnx(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_many(cx, args, Duplicates::Skipped)
}

/// CF.EXISTS key item. As in Redis, a key of another type has no items.
pub fn exists(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Cuckoo>(&mut cx.keyspace, args[1]).or_else(missing_if_wrong_type)?;
    cx.reply.boolean(filter.is_some_and(|filter| filter.contains(args[2])));
    Ok(())
}

/// CF.MEXISTS key item [item ...]
pub fn mexists(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Cuckoo>(&mut cx.keyspace, args[1]).or_else(missing_if_wrong_type)?;
    reply_to_each(&mut cx.reply, &args[2..], |reply, item| reply.boolean(filter.is_some_and(|it| it.contains(item))));
    Ok(())
}

/// CF.COUNT key item
pub fn count(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Cuckoo>(&mut cx.keyspace, args[1]).or_else(missing_if_wrong_type)?;
    cx.reply.unsigned(filter.map_or(0, |filter| filter.count(args[2]) as u64));
    Ok(())
}

/// CF.DEL key item
pub fn del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let removed = edit(cx, args[1], |filter: &mut Cuckoo, reply| {
        let is_removed = filter.remove(args[2]);
        (is_removed.into(), reply.boolean(is_removed))
    });
    removed.or_else(missing_if_wrong_type)?.ok_or(ReplyError::new("Not found"))
}

/// CF.COMPACT key
pub fn compact(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let compacted = edit(cx, args[1], |filter: &mut Cuckoo, reply| {
        filter.compact();
        (1, reply.ok())
    });
    compacted.or_else(missing_if_wrong_type)?.ok_or(ReplyError::new("Cuckoo filter was not found"))
}

/// CF.INFO key
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Cuckoo>(&mut cx.keyspace, args[1])?.ok_or(NOT_FOUND)?;
    let CuckooSettings { bucket_size, iterations, growth } = filter.settings();
    let counts = [
        ("Size", filter.memory_bytes() as u64),
        ("Number of buckets", filter.bucket_count()),
        ("Number of filters", filter.table_count() as u64),
        ("Number of items inserted", filter.item_count()),
        ("Number of items deleted", filter.removal_count()),
        ("Bucket size", bucket_size.into()),
        ("Expansion rate", growth.into()),
        ("Max iterations", iterations.into()),
    ];
    cx.reply.map(counts.len());
    cx.reply.named_counts(&counts);
    Ok(())
}

/// CF.DEBUG key
pub fn debug(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = read::<Cuckoo>(&mut cx.keyspace, args[1])?.ok_or(NOT_FOUND)?;
    let CuckooSettings { bucket_size, iterations, growth } = filter.settings();
    cx.reply.bulk_text(&format!(
        "bktsize:{bucket_size} buckets:{} items:{} deletes:{} filters:{} max_iterations:{iterations} expansion:{growth}",
        filter.bucket_count(),
        filter.item_count(),
        filter.removal_count(),
        filter.table_count()
    ));
    Ok(())
}

/// CF.SCANDUMP key iterator
pub fn scandump(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let iterator = parse_in(args[2], 0..=u64::MAX, [INVALID_POSITION; 2])?;
    let filter = read::<Cuckoo>(&mut cx.keyspace, args[1])?.ok_or(NOT_FOUND)?;
    write_chunk(&mut cx.reply, filter.chunk_after(iterator), None);
    Ok(())
}

/// CF.LOADCHUNK key iterator data
pub fn loadchunk(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let iterator = parse_in(args[2], 1..=u64::MAX, [INVALID_POSITION; 2])?;
    load_chunk::<Cuckoo>(cx, (args[1], iterator, args[3]), ["Invalid header", "Couldn't load chunk!"])
}

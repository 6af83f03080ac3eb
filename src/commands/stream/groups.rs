//! Handlers of XGROUP.

use super::effects::{ConsumerRef, TimesChange};
use super::parse;
use crate::commands::arguments::parse_integer;
use crate::commands::server::command::write_help;
use crate::engine::messages::notify;
use crate::execution::{CommandResult, Cx};
use crate::resp::{ErrorClass, ReplyError};
use crate::store::stream::{ConsumerGroup, Stream, StreamEntries, StreamId};
use crate::store::{CollectionValue, ValueType};

const KEY_MUST_EXIST: ReplyError = ReplyError::new(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

/// Returns the error for a missing group.
pub fn no_such_group(key: &[u8], group: &[u8]) -> ReplyError {
    parse::quote_two(["NOGROUP No such consumer group '", "' for key name '", "'"], group, key)
        .with_class(ErrorClass::Data)
}

/// Options of XGROUP CREATE and SETID after the ID.
#[derive(Default)]
struct XgroupOptions {
    mkstream: bool,
    entries_read: Option<u64>,
    /// Index of the argument that has given `entries_read`.
    entries_read_index: usize,
}

impl XgroupOptions {
    fn parse(cx: &Cx<'_>, args: &[&[u8]], creates: bool) -> Result<XgroupOptions, ReplyError> {
        let mut options = XgroupOptions::default();
        let mut rest = &args[5..];
        while let [word, more @ ..] = rest {
            rest = more;
            if creates && word.eq_ignore_ascii_case(b"MKSTREAM") {
                options.mkstream = true;
                continue;
            }
            let [value, more @ ..] = rest else { return Err(cx.unknown_subcommand(args)) };
            if !word.eq_ignore_ascii_case(b"ENTRIESREAD") {
                return Err(cx.unknown_subcommand(args));
            }
            rest = more;
            options.entries_read_index = args.len() - rest.len() - 1;
            options.entries_read = match parse_integer(value)? {
                -1 => None,
                read => Some(
                    u64::try_from(read)
                        .map_err(|_| ReplyError::new("ERR value for ENTRIESREAD must be positive or -1"))?,
                ),
            };
        }
        Ok(options)
    }

    /// Limits `entries_read` to the number of entries that were ever added to the stream. The effect gets the same value.
    /// A replay does not limit the value, so that the copy equals its source.
    fn limit_entries_read(&mut self, cx: &mut Cx<'_>, entries_added: u64) {
        if self.entries_read > Some(entries_added) && !cx.keyspace.is_replay() {
            self.entries_read = Some(entries_added);
            cx.keyspace.effect.replace_argument(self.entries_read_index, entries_added.to_string().as_bytes());
        }
    }
}

/// Parses the ID up to which a group has read. `entries` is `None` if the stream does not exist yet. If `strict` is
/// true, `-` and `+` are errors.
fn parse_position(text: &[u8], entries: Option<&StreamEntries>, strict: bool) -> Result<StreamId, ReplyError> {
    match text {
        b"$" => Ok(entries.map_or(StreamId::MIN, |entries| entries.last_id)),
        _ if strict => parse::id(text),
        _ => parse::id_or_bound(text),
    }
}

/// XGROUP CREATE key group id | $ [MKSTREAM] [ENTRIESREAD entries-read]
pub fn create(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut options = XgroupOptions::parse(cx, args, true)?;
    let (key, name) = (args[2], args[3]);
    let entry = cx.keyspace.collection_for_change(key, ValueType::Stream)?;
    if entry.is_none() && !options.mkstream {
        return Err(KEY_MUST_EXIST);
    }
    // Each option is allowed only once.
    if args.len() > 8 {
        return Err(cx.unknown_subcommand(args));
    }
    let entries = entry.map(|entry| &entry.downcast_large::<Stream>().entries);
    let (last_id, makes_stream) = (parse_position(args[4], entries, true)?, entry.is_none());
    let added = entries.map_or(0, |entries| entries.entries_added);
    options.limit_entries_read(cx, added);
    let make = || CollectionValue::Large(Box::<Stream>::default());
    let group = ConsumerGroup::new(last_id, options.entries_read);
    if makes_stream {
        cx.keyspace.edit_or_insert(key, ValueType::Stream, make, |_| (1, ()))?;
    }
    let added = cx.keyspace.edit_stream_state(key, |stream| {
        let added = stream.add_group(name, group);
        (u64::from(added && !makes_stream), added)
    })?;
    if added != Some(true) {
        return Err(ReplyError::of_class(ErrorClass::Data, "BUSYGROUP Consumer Group name already exists"));
    }
    cx.keyspace.notify(notify::STREAM, "xgroup-create", key);
    cx.reply.ok();
    Ok(())
}

/// Fails if the key or the group does not exist.
fn check_group(cx: &mut Cx<'_>, key: &[u8], group: &[u8]) -> Result<(), ReplyError> {
    let entry = cx.keyspace.collection_for_change(key, ValueType::Stream)?.ok_or(KEY_MUST_EXIST)?;
    entry.downcast_large::<Stream>().group(group).map(|_| ()).ok_or_else(|| no_such_group(key, group))
}

/// XGROUP SETID key group id | $ [ENTRIESREAD entries-read]
pub fn set_id(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut options = XgroupOptions::parse(cx, args, false)?;
    let (key, name) = (args[2], args[3]);
    check_group(cx, key, name)?;
    if args.len() > 7 {
        return Err(cx.unknown_subcommand(args));
    }
    let added = cx.keyspace.loaded_entry(key).map_or(0, |entry| entry.downcast_large::<Stream>().entries.entries_added);
    options.limit_entries_read(cx, added);
    let set = cx.keyspace.edit_stream_state(key, |stream| {
        let set = stream.update_group(name, |entries, group| {
            group.last_id = parse_position(args[4], Some(entries), false)?;
            group.entries_read = options.entries_read;
            Ok(())
        });
        let set: CommandResult = set.unwrap_or(Ok(()));
        (u64::from(set.is_ok()), set)
    })?;
    set.unwrap_or(Ok(()))?;
    cx.keyspace.notify(notify::STREAM, "xgroup-setid", key);
    cx.reply.ok();
    Ok(())
}

/// XGROUP DESTROY key group
pub fn destroy(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, name) = (args[2], args[3]);
    let removed = cx.keyspace.edit_stream_state(key, |stream| {
        let removed = stream.remove_group(name);
        (u64::from(removed), removed)
    })?;
    let removed = removed.ok_or(KEY_MUST_EXIST)?;
    if removed {
        // Clients that read with this group get an error.
        cx.keyspace.serve_blocked_clients(key);
        cx.keyspace.notify(notify::STREAM, "xgroup-destroy", key);
    }
    cx.reply.integer(i64::from(removed));
    Ok(())
}

/// XGROUP CREATECONSUMER key group consumer
pub fn create_consumer(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let consumer_ref = ConsumerRef { key: args[2], group: args[3], consumer: args[4] };
    let (ConsumerRef { key, group: name, consumer }, wall_ms) = (consumer_ref, cx.keyspace.wall_ms);
    check_group(cx, key, name)?;
    let add = |_: &StreamEntries, group: &mut ConsumerGroup| {
        let before = group.consumer_times(consumer);
        group.find_or_add_consumer(consumer, wall_ms);
        TimesChange { before, after: group.consumer_times(consumer) }
    };
    let times = cx.keyspace.edit_stream_state(key, |stream| {
        let times = stream.update_group(name, add).unwrap_or_default();
        (u64::from(times.creates_consumer()), times)
    })?;
    let times = times.unwrap_or_default();
    if times.creates_consumer() {
        cx.keyspace.notify(notify::STREAM, "xgroup-createconsumer", key);
        consumer_ref.add_create_effect(cx);
        consumer_ref.add_times_effect(cx, times, None);
    }
    cx.reply.integer(i64::from(times.creates_consumer()));
    Ok(())
}

/// XGROUP DELCONSUMER key group consumer
pub fn delete_consumer(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, name) = (args[2], args[3]);
    check_group(cx, key, name)?;
    let pending = cx.keyspace.edit_stream_state(key, |stream| {
        let pending = stream.remove_consumer(name, args[4]);
        (u64::from(pending.is_some()), pending)
    })?;
    let pending = pending.flatten();
    if pending.is_some() {
        cx.keyspace.notify(notify::STREAM, "xgroup-delconsumer", key);
    }
    cx.reply.integer(pending.unwrap_or(0) as i64);
    Ok(())
}

/// XGROUP HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "XGROUP",
        &[
            "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
            "    Create a group that reads the entries after this ID. MKSTREAM creates",
            "    the stream if it does not exist. ENTRIESREAD sets the number of entries before the ID.",
            "CREATECONSUMER <key> <group> <consumer>",
            "    Create a consumer.",
            "DELCONSUMER <key> <group> <consumer>",
            "    Remove a consumer and its pending entries.",
            "DESTROY <key> <group>",
            "    Remove a group.",
            "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
            "    Set the ID after which a group reads entries.",
        ],
    );
    Ok(())
}

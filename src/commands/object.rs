//! Handlers of OBJECT: the encoding, the reference count and the access data of a value.

use super::command::write_help;
use crate::base::number::parse_i64;
use crate::config::Config;
use crate::config::choices::MaxmemoryPolicy;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::EntryRef;

/// Redis shares one object for each integer from 0 up to this limit. Cairn shares no objects, but OBJECT REFCOUNT
/// returns the same reference counts as Redis.
const SHARED_INTEGERS: i64 = 10_000;
/// Reference count of a shared integer, as in Redis.
const SHARED_REFCOUNT: i64 = i32::MAX as i64;

/// Returns true if the eviction policy is LFU. With LFU, the access data of each key is a counter.
pub fn is_lfu(policy: MaxmemoryPolicy) -> bool {
    matches!(policy, MaxmemoryPolicy::VolatileLfu | MaxmemoryPolicy::AllkeysLfu)
}

/// Returns true if the eviction policy is LRU, LRM or LFU. Redis then shares no integers, because each value needs its own
/// access data.
fn is_lru_or_lfu(policy: MaxmemoryPolicy) -> bool {
    use MaxmemoryPolicy::*;
    is_lfu(policy) || matches!(policy, VolatileLru | AllkeysLru | VolatileLrm | AllkeysLrm)
}

/// Returns true if Redis would share this value.
pub fn is_shared_integer(config: &Config, entry: EntryRef<'_>) -> bool {
    let sharing = config.maxmemory == 0 || !is_lru_or_lfu(config.maxmemory_policy);
    sharing
        && entry.is_string()
        && entry.encoding_name() == "int"
        && parse_i64(entry.value()).is_some_and(|value| (0..SHARED_INTEGERS).contains(&value))
}

/// OBJECT ENCODING key
pub fn encoding(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match cx.keyspace.read_no_touch(args[2]) {
        Some(entry) => cx.reply.bulk_text(entry.encoding_name()),
        None => cx.reply.null(),
    }
    Ok(())
}

/// OBJECT REFCOUNT key
pub fn refcount(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let config = cx.config();
    let Some(entry) = cx.keyspace.read_no_touch(args[2]) else {
        cx.reply.null();
        return Ok(());
    };
    let shared = is_shared_integer(config, entry);
    cx.reply.integer(if shared { SHARED_REFCOUNT } else { 1 });
    Ok(())
}

/// OBJECT IDLETIME key
pub fn idletime(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let clock = cx.keyspace.access_clock();
    let Some(entry) = cx.keyspace.read_no_touch(args[2]) else {
        cx.reply.null();
        return Ok(());
    };
    if is_lfu(cx.worker.config().maxmemory_policy) {
        return Err(ReplyError::new(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between \
             policies at runtime LRU and LFU data will take some time to adjust.",
        ));
    }
    cx.reply.integer(i64::from(clock.idle_seconds(entry.lru())));
    Ok(())
}

/// OBJECT FREQ key
pub fn freq(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let clock = cx.keyspace.access_clock();
    let Some(entry) = cx.keyspace.read_no_touch(args[2]) else {
        cx.reply.null();
        return Ok(());
    };
    if !is_lfu(cx.worker.config().maxmemory_policy) {
        return Err(ReplyError::new(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.",
        ));
    }
    cx.reply.integer(i64::from(clock.lfu_counter(entry.lru())));
    Ok(())
}

/// OBJECT HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "OBJECT",
        &[
            "ENCODING <key>",
            "    Return the encoding of the value.",
            "FREQ <key>",
            "    Return the access frequency of the key (a logarithmic counter).",
            "IDLETIME <key>",
            "    Return the seconds since the last access to the key.",
            "REFCOUNT <key>",
            "    Return the reference count of the value.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::config::choices::MaxmemoryPolicy;
    use crate::execution::testing::TestServer;

    #[test]
    fn encodings_references_and_idle_times() {
        let mut server = TestServer::new();
        server.expect(&[
            ("SET int 9999", "+OK\r\n"),
            ("SET large 10000", "+OK\r\n"),
            ("SET text hello", "+OK\r\n"),
            ("OBJECT ENCODING int", "$3\r\nint\r\n"),
            ("OBJECT ENCODING text", "$6\r\nembstr\r\n"),
            ("OBJECT ENCODING none", "$-1\r\n"),
            ("OBJECT REFCOUNT int", ":2147483647\r\n"),
            ("OBJECT REFCOUNT large", ":1\r\n"),
            ("OBJECT REFCOUNT text", ":1\r\n"),
            ("OBJECT IDLETIME text", ":0\r\n"),
            ("OBJECT FREQ none", "$-1\r\n"),
        ]);
        assert!(server.run("OBJECT FREQ text").starts_with("-ERR An LFU maxmemory policy is not selected"));
        assert!(server.run("OBJECT HELP").starts_with("*11\r\n+OBJECT <subcommand>"));
        assert!(server.run("OBJECT NOSUCH x").starts_with("-ERR unknown subcommand 'NOSUCH'. Try OBJECT HELP."));
    }

    #[test]
    fn access_data_depends_on_the_policy() {
        let mut server = TestServer::with_config(|config| {
            config.maxmemory = 1 << 40;
            config.maxmemory_policy = MaxmemoryPolicy::AllkeysLfu;
        });
        server.expect(&[("SET int 7", "+OK\r\n"), ("OBJECT REFCOUNT int", ":1\r\n")]);
        assert!(server.run("OBJECT IDLETIME int").starts_with("-ERR An LFU maxmemory policy is selected"));
        assert!(server.run("OBJECT FREQ int").starts_with(':'));
    }
}

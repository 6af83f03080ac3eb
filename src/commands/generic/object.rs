//! Handlers of OBJECT: the encoding, the reference count and the access data of a value.

use crate::commands::server::command::write_help;
use crate::engine::memory::eviction::clock_format;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::access_clock::ClockFormat;

/// OBJECT ENCODING key
pub fn encoding(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match cx.keyspace.inspect(args[2]) {
        Some(entry) => cx.reply.bulk_text(entry.load()?.encoding_name()),
        None => cx.reply.null(),
    }
    Ok(())
}

/// OBJECT REFCOUNT key. Keys share no values.
pub fn refcount(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match cx.keyspace.inspect(args[2]) {
        Some(_) => cx.reply.integer(1),
        None => cx.reply.null(),
    }
    Ok(())
}

/// OBJECT IDLETIME key
pub fn idletime(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let clock = cx.keyspace.access_clock();
    let Some(entry) = cx.keyspace.inspect(args[2]) else {
        cx.reply.null();
        return Ok(());
    };
    match clock_format(cx.worker.config()) {
        ClockFormat::Lru => cx.reply.integer(i64::from(clock.idle_seconds(entry.lru()))),
        ClockFormat::Lfu(_) => {
            return Err(ReplyError::new(
                "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching \
                 between policies at runtime LRU and LFU data will take some time to adjust.",
            ));
        }
        ClockFormat::Lhd { .. } => {
            return Err(ReplyError::new("ERR An LHD maxmemory policy is selected, idle time not tracked."));
        }
    }
    Ok(())
}

/// OBJECT FREQ key
pub fn freq(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let clock = cx.keyspace.access_clock();
    let Some(entry) = cx.keyspace.inspect(args[2]) else {
        cx.reply.null();
        return Ok(());
    };
    if !matches!(clock_format(cx.worker.config()), ClockFormat::Lfu(_)) {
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
            ("OBJECT REFCOUNT int", ":1\r\n"),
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

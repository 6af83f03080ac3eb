//! DEBUG: commands for tests and debugging. The directive `enable-debug-command` controls access.
//!
//! Subcommands that crash Redis on purpose return an error here. The row of DEBUG in the command table names no keys,
//! so each subcommand locks the slots that it uses.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::command::write_help;
use super::config::rewrite_file;
use super::debug_data as data;
use crate::base::glob;
use crate::base::memory;
use crate::base::number::parse_i64;
use crate::config::text;
use crate::engine::clients::session::BlockedOn;
use crate::engine::persistence_state::{AlreadyRunning, JobKind};
use crate::execution::context::{CommandResult, Cx};
use crate::replication::ids::ReplicationIds;
use crate::resp::{Protocol, ReplyError};
use crate::store::list::set_plain_threshold;

/// Example of a double, as in Redis. The number is not meant to be pi.
#[allow(clippy::approx_constant)]
const SAMPLE_DOUBLE: f64 = 3.141;
const BIG_NUMBER: &str = "1234567999999999999999999999999999999";
/// QUICKLIST-PACKED-THRESHOLD must be below this size.
const PACKED_THRESHOLD_BYTES_MAX: u64 = 1 << 32;

/// DEBUG subcommand [argument ...]
pub fn debug(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match (args[1].to_ascii_lowercase().as_slice(), &args[2..]) {
        (b"help", []) => help(cx),
        (b"sleep", [seconds]) => sleep(cx, seconds),
        (b"set-active-expire", [switch]) => {
            cx.engine().debug.active_expiry.store(parse_switch(switch), Ordering::Relaxed);
            cx.reply.ok();
            Ok(())
        }
        (b"object", [key]) => data::object(cx, key),
        (b"sdslen", [key]) => data::string_lengths(cx, key),
        (b"digest", []) => data::digest(cx),
        (b"digest", keys) => data::digests(cx, keys),
        (b"digest-value", keys) => data::redis_digests(cx, keys),
        (b"populate", [count, rest @ ..]) if rest.len() <= 2 => data::populate(cx, count, rest),
        (b"htstats", [db, ..]) => data::table_stats(cx, db),
        (b"htstats-key", [key, ..]) => data::collection_stats(cx, key),
        (b"listpack", [key]) => data::log_size(cx, key, "listpack", "Listpack"),
        (b"quicklist", [key] | [key, _]) => data::log_size(cx, key, "quicklist", "Quicklist"),
        (b"protocol", [kind]) => reply_sample(cx, kind),
        (b"error", [text]) => Err(ReplyError::Bytes(text.to_vec())),
        (b"log", [text]) => {
            tracing::warn!("DEBUG LOG: {}", String::from_utf8_lossy(text));
            cx.reply.ok();
            Ok(())
        }
        (b"stringmatch-len", [pattern, text]) => {
            cx.reply.integer(i64::from(glob::matches(pattern, text, false)));
            Ok(())
        }
        (b"change-repl-id", []) => {
            tracing::info!("DEBUG CHANGE-REPL-ID: changing the replication ID.");
            cx.engine().change_replication_ids(|ids| *ids = ReplicationIds::default());
            cx.reply.ok();
            Ok(())
        }
        (b"replicate", command @ [_, ..]) => {
            cx.keyspace.pending_effects.add_replica_command(cx.keyspace.db, command);
            cx.reply.ok();
            Ok(())
        }
        (b"mallctl", [name]) => {
            let number = memory::read_mallctl(name);
            let number = number.ok_or(ReplyError::new("ERR mallctl: no such name, or not one that is known here"))?;
            cx.reply.integer(number as i64);
            Ok(())
        }
        (b"mallctl-str", [b"thread.tcache.flush", b"VOID"]) => {
            memory::flush_thread_cache();
            cx.reply.ok();
            Ok(())
        }
        (b"config-rewrite-force-all", []) => rewrite_file(cx, true),
        (b"quicklist-packed-threshold", [size]) => set_packed_threshold(cx, size),
        (b"replybuffer", [what, value]) => reply_buffer(cx, args, what, value),
        (b"set-disable-deny-scripts", [switch]) => {
            cx.engine().debug.disable_deny_scripts.store(parse_switch(switch), Ordering::Relaxed);
            cx.reply.ok();
            Ok(())
        }
        (b"set-skip-checksum-validation", [switch]) => {
            cx.engine().debug.skip_checksum_validation.store(parse_switch(switch), Ordering::Relaxed);
            cx.reply.ok();
            Ok(())
        }
        (b"pause-cron", [switch]) => {
            cx.engine().shutdown.paused.store(parse_switch(switch), Ordering::Relaxed);
            cx.reply.ok();
            Ok(())
        }
        (b"drop-cluster-packet-filter", [number]) => {
            let dropped = parse_i64(number).and_then(|number| u16::try_from(number).ok());
            cx.engine().cluster.read(|state| state.drop_received(dropped));
            cx.reply.ok();
            Ok(())
        }
        (b"clusterlink", [b"kill" | b"KILL", direction, id]) => close_cluster_links(cx, direction, id),
        // These subcommands belong to features that Cairn does not have. They are accepted and ignored.
        (b"aof-flush-sleep" | b"leak", [_]) => {
            cx.reply.ok();
            Ok(())
        }
        (b"client-eviction", []) => Err(ReplyError::new("ERR maxmemory-clients is disabled.")),
        (b"reload" | b"loadaof", options) => {
            let given = |word: &[u8]| options.iter().any(|option| option.eq_ignore_ascii_case(word));
            // With NOFLUSH, the server keeps its function libraries, so the libraries in the RDB file are duplicates.
            // Only MERGE allows duplicates.
            if given(b"noflush") && !given(b"merge") && cx.engine().catalog.current().function_count() > 0 {
                return Err(ReplyError::new("ERR Error trying to load the RDB dump, check server logs."));
            }
            let request = cx.engine().persistence.request_for_client(JobKind::Reload, &cx.session.handle);
            let outcome =
                request.map_err(|AlreadyRunning| ReplyError::new("ERR the data set is being loaded again already"))?;
            cx.session.blocked_on = Some(BlockedOn::Job(outcome));
            Ok(())
        }
        (b"jmap", _) => Err(ReplyError::new("ERR there is no Java here to map")),
        (b"segfault" | b"panic" | b"assert" | b"oom" | b"restart" | b"crash-and-recover", _) => {
            Err(ReplyError::new("ERR ending or crashing the server through DEBUG is not supported"))
        }
        _ => Err(cx.unknown_subcommand(args)),
    }
}

fn parse_switch(switch: &[u8]) -> bool {
    parse_i64(switch).is_some_and(|number| number != 0)
}

/// Blocks this worker thread, and so all clients that it serves.
fn sleep(cx: &mut Cx<'_>, seconds: &[u8]) -> CommandResult {
    let seconds: f64 = std::str::from_utf8(seconds).ok().and_then(|text| text.parse().ok()).unwrap_or(0.0);
    if let Ok(duration) = Duration::try_from_secs_f64(seconds) {
        // While this command sleeps, a cluster node must not answer other nodes. So the command holds the lock of the
        // cluster state.
        if cx.engine().cluster.read(|_| std::thread::sleep(duration)).is_none() {
            std::thread::sleep(duration);
        }
    }
    cx.reply.ok();
    Ok(())
}

/// DEBUG CLUSTERLINK KILL (TO | FROM | ALL) node-id
fn close_cluster_links(cx: &mut Cx<'_>, direction: &[u8], id: &[u8]) -> CommandResult {
    let (to, from) = match direction.to_ascii_lowercase().as_slice() {
        b"to" => (true, false),
        b"from" => (false, true),
        b"all" => (true, true),
        _ => return Err(cx.unknown_subcommand(&[b"DEBUG", b"CLUSTERLINK"])),
    };
    let closed = cx.engine().administer_cluster(|state| state.close_links(id, to, from));
    if closed != Some(true) {
        return Err(ReplyError::new("ERR Unknown node"));
    }
    cx.reply.ok();
    Ok(())
}

fn set_packed_threshold(cx: &mut Cx<'_>, size: &[u8]) -> CommandResult {
    let size = std::str::from_utf8(size).ok().and_then(text::parse_memory);
    if size.is_none_or(|bytes| bytes >= PACKED_THRESHOLD_BYTES_MAX) {
        return Err(ReplyError::new("ERR argument must be a memory value bigger than 1 and smaller than 4gb"));
    }
    set_plain_threshold(size.unwrap_or(0) as usize);
    cx.reply.ok();
    Ok(())
}

/// DEBUG REPLYBUFFER. Only checks the arguments, because output buffers in Cairn always grow and shrink as needed.
fn reply_buffer(cx: &mut Cx<'_>, args: &[&[u8]], what: &[u8], value: &[u8]) -> CommandResult {
    match what.to_ascii_lowercase().as_slice() {
        b"peak-reset-time" => {
            let is_word = value.eq_ignore_ascii_case(b"never") || value.eq_ignore_ascii_case(b"reset");
            if !is_word && parse_i64(value).is_none() {
                return Err(ReplyError::NotAnInteger);
            }
        }
        b"resizing" => {}
        _ => return Err(cx.unknown_subcommand(args)),
    }
    cx.reply.ok();
    Ok(())
}

/// Replies with an example of a reply type.
fn reply_sample(cx: &mut Cx<'_>, kind: &[u8]) -> CommandResult {
    let is_resp3 = cx.reply.protocol == Protocol::Resp3;
    let reply = &mut cx.reply;
    match kind.to_ascii_lowercase().as_slice() {
        b"string" => reply.bulk_text("Hello World"),
        b"integer" => reply.integer(12345),
        b"double" => reply.double(SAMPLE_DOUBLE),
        b"bignum" => reply.big_number(BIG_NUMBER),
        b"null" => reply.null(),
        b"array" => {
            reply.array(3);
            (0..3).for_each(|number| reply.integer(number));
        }
        b"set" => {
            reply.set(3);
            (0..3).for_each(|number| reply.integer(number));
        }
        b"map" => {
            reply.map(3);
            for number in 0..3 {
                reply.integer(number);
                reply.boolean(number == 1);
            }
        }
        b"attrib" => {
            if is_resp3 {
                reply.raw(b"|1\r\n");
                reply.bulk_text("key-popularity");
                reply.array(2);
                reply.bulk_text("key:123");
                reply.integer(90);
            }
            // An attribute always precedes a reply.
            reply.bulk_text("Some real reply following the attribute");
        }
        b"push" => {
            if !is_resp3 {
                return Err(ReplyError::new("ERR RESP2 is not supported by this command"));
            }
            // A push message does not replace the reply, so the reply comes first.
            reply.bulk_text("Some real reply following the push reply");
            reply.push(2);
            reply.bulk_text("server-cpu-usage");
            reply.integer(42);
        }
        b"true" => reply.boolean(true),
        b"false" => reply.boolean(false),
        b"verbatim" => reply.verbatim("txt", "This is a verbatim\nstring"),
        _ => {
            return Err(ReplyError::new(
                "ERR Wrong protocol type name. Please use one of the following: \
                 string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false",
            ));
        }
    }
    Ok(())
}

fn help(cx: &mut Cx<'_>) -> CommandResult {
    write_help(
        &mut cx.reply,
        "DEBUG",
        &[
            "CHANGE-REPL-ID",
            "    Change the replication ID. Replicas then need a full sync.",
            "CONFIG-REWRITE-FORCE-ALL",
            "    Like CONFIG REWRITE, but write all directives.",
            "DIGEST [<key> ...]",
            "    Return a digest of all keys, values and expiry times, or one of each value.",
            "DIGEST-VALUE <key> [<key> ...]",
            "    Return the digest of each value as Redis computes it, without the times of expiries.",
            "ERROR <text>",
            "    Reply with this error.",
            "HTSTATS <dbid>",
            "    Show statistics of the hash tables of a database.",
            "LOG <text>",
            "    Write this text to the log file of the server.",
            "OBJECT <key>",
            "    Show how a key and its value are stored.",
            "POPULATE <count> [<prefix> [<size>]]",
            "    Create this number of string keys, with the names key:<number> or <prefix>:<number>.",
            "PROTOCOL <type>",
            "    Reply with an example of a type: string, integer, double, bignum, null, array, set, map, attrib,",
            "    push, verbatim, true, false.",
            "QUICKLIST-PACKED-THRESHOLD <size>",
            "REPLYBUFFER (PEAK-RESET-TIME <NEVER|RESET|milliseconds>|RESIZING <0|1>)",
            "    Accepted without effect.",
            "REPLICATE <command> [<argument> ...]",
            "    Send a command to the replicas, and do not run it here.",
            "SDSLEN <key>",
            "    Show the lengths of a key and its string value.",
            "SET-ACTIVE-EXPIRE (0|1)",
            "    Turn the expiry cycle off or on. It removes expired keys that no client accesses.",
            "SLEEP <seconds>",
            "    Block the worker thread of this connection for this time.",
            "STRINGMATCH-LEN <pattern> <string>",
            "    Check if a glob pattern matches a string.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::config::choices::ProtectedAction;
    use crate::execution::testing::TestServer;
    use std::sync::atomic::Ordering;

    fn server() -> TestServer {
        TestServer::with_config(|config| config.enable_debug_command = ProtectedAction::Local)
    }

    #[test]
    fn debug_needs_permission() {
        assert!(TestServer::new().run("DEBUG SLEEP 0").starts_with("-ERR DEBUG command not allowed."));
    }

    #[test]
    fn samples_of_every_reply_type() {
        let mut server = server();
        server.expect(&[
            ("DEBUG PROTOCOL string", "$11\r\nHello World\r\n"),
            ("DEBUG PROTOCOL double", "$5\r\n3.141\r\n"),
            ("DEBUG PROTOCOL bignum", "$37\r\n1234567999999999999999999999999999999\r\n"),
            ("DEBUG PROTOCOL map", "*6\r\n:0\r\n:0\r\n:1\r\n:1\r\n:2\r\n:0\r\n"),
            ("DEBUG PROTOCOL push", "-ERR RESP2 is not supported by this command\r\n"),
            ("DEBUG PROTOCOL attrib", "$39\r\nSome real reply following the attribute\r\n"),
        ]);
        server.run("HELLO 3");
        server.expect(&[
            ("DEBUG PROTOCOL double", ",3.141\r\n"),
            ("DEBUG PROTOCOL bignum", "(1234567999999999999999999999999999999\r\n"),
            ("DEBUG PROTOCOL set", "~3\r\n:0\r\n:1\r\n:2\r\n"),
            ("DEBUG PROTOCOL map", "%3\r\n:0\r\n#f\r\n:1\r\n#t\r\n:2\r\n#f\r\n"),
            (
                "DEBUG PROTOCOL attrib",
                "|1\r\n$14\r\nkey-popularity\r\n*2\r\n$7\r\nkey:123\r\n:90\r\n$39\r\nSome real reply following the attribute\r\n",
            ),
            (
                "DEBUG PROTOCOL push",
                "$40\r\nSome real reply following the push reply\r\n>2\r\n$16\r\nserver-cpu-usage\r\n:42\r\n",
            ),
            ("DEBUG PROTOCOL true", "#t\r\n"),
            ("DEBUG PROTOCOL verbatim", "=29\r\ntxt:This is a verbatim\nstring\r\n"),
        ]);
        assert!(server.run("DEBUG PROTOCOL bogus").starts_with("-ERR Wrong protocol type name."));
    }

    #[test]
    fn settings_and_unsupported_subcommands() {
        let mut server = server();
        server.expect(&[
            ("DEBUG SLEEP 0.001", "+OK\r\n"),
            ("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n"),
            ("DEBUG ERROR \"MINE of my own\"", "-MINE of my own\r\n"),
            ("DEBUG STRINGMATCH-LEN a*c abc", ":1\r\n"),
            ("DEBUG STRINGMATCH-LEN a*c abd", ":0\r\n"),
            ("DEBUG QUICKLIST-PACKED-THRESHOLD 0", "+OK\r\n"),
            ("DEBUG REPLYBUFFER PEAK-RESET-TIME never", "+OK\r\n"),
            ("DEBUG REPLYBUFFER RESIZING 0", "+OK\r\n"),
            ("DEBUG JMAP", "-ERR there is no Java here to map\r\n"),
            ("DEBUG BOGUS", "-ERR unknown subcommand or wrong number of arguments for 'BOGUS'. Try DEBUG HELP.\r\n"),
            ("DEBUG SLEEP", "-ERR unknown subcommand or wrong number of arguments for 'SLEEP'. Try DEBUG HELP.\r\n"),
        ]);
        for line in ["DEBUG SEGFAULT", "DEBUG PANIC"] {
            assert!(server.run(line).starts_with("-ERR "), "{line}");
        }
        assert!(!server.engine.debug.active_expiry.load(Ordering::Relaxed));
        assert!(server.run("INFO errorstats").contains("errorstat_MINE:count=1"));
        let before = server.engine.replication.ids.lock().clone();
        assert_eq!(server.run("DEBUG CHANGE-REPL-ID"), "+OK\r\n");
        assert_ne!(*server.engine.replication.ids.lock(), before);
        assert!(server.run("DEBUG HELP").starts_with('*'));
    }
}

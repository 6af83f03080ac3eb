//! Handlers of MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! The dispatcher queues the commands between MULTI and EXEC. Before EXEC runs, the dispatcher locks all slots of these
//! commands and of the watched keys. So a transaction is atomic for other clients.

use crate::execution::transactions::{run_transaction, unwatch_all};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;

/// MULTI
pub fn multi(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    if cx.session.transaction.is_some() {
        return Err(ReplyError::new("ERR MULTI calls can not be nested"));
    }
    cx.session.begin_transaction();
    cx.reply.ok();
    Ok(())
}

/// DISCARD
pub fn discard(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    if cx.session.take_transaction().is_none() {
        return Err(ReplyError::new("ERR DISCARD without MULTI"));
    }
    unwatch_all(cx);
    cx.reply.ok();
    Ok(())
}

/// WATCH key [key ...]
pub fn watch(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if cx.session.transaction.is_some() {
        return Err(ReplyError::new("ERR WATCH inside MULTI is not allowed"));
    }
    // If a watched key has already changed, EXEC will fail anyway. So the new keys need no watch.
    if !cx.session.watched_key_changed() {
        for key in &args[1..] {
            // This usually removes an expired key, whose later removal would count as a change.
            let existed = cx.keyspace.exists_no_touch(key);
            let (session, id) = (&mut cx.session, cx.keyspace.locate(key).slot);
            cx.keyspace.slots.with_slot(id, |slot| session.watch(id, slot, key, existed));
        }
    }
    cx.reply.ok();
    Ok(())
}

/// UNWATCH
pub fn unwatch(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    unwatch_all(cx);
    cx.reply.ok();
    Ok(())
}

/// EXEC
pub fn exec(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    match cx.session.take_transaction() {
        None => Err(ReplyError::new("ERR EXEC without MULTI")),
        Some(transaction) => run_transaction(cx, &transaction),
    }
}

#[cfg(test)]
mod tests {
    use crate::execution::registry;
    use crate::execution::testing::TestServer;

    #[test]
    fn queued_commands_are_one_transaction() {
        let mut server = TestServer::new();
        server.expect(&[
            ("MULTI", "+OK\r\n"),
            ("SET a 1", "+QUEUED\r\n"),
            ("DEL a b", "+QUEUED\r\n"),
            ("TYPE a", "+QUEUED\r\n"),
            ("EXPIRE a x", "+QUEUED\r\n"),
            ("EXEC", "*4\r\n+OK\r\n:1\r\n+none\r\n-ERR value is not an integer or out of range\r\n"),
            ("EXEC", "-ERR EXEC without MULTI\r\n"),
        ]);
        assert_eq!(server.effects(), ["begin", "SET a 1", "DEL a", "DEL b", "end"]);
        assert_eq!(server.engine.statistics.worker_total(|worker| worker.dirty.get()), 2);
        let stats = |name: &str| {
            let id = registry::all().iter().find(|command| command.full_name == name).unwrap().id;
            let own = &server.engine.statistics.workers[0].commands[id.index()];
            (own.calls.get(), own.failed_calls.get())
        };
        assert_eq!((stats("set"), stats("expire"), stats("exec")), ((1, 0), (1, 1), (2, 1)));
    }

    #[test]
    fn empty_transactions_and_commands_on_all_keys() {
        let mut server = TestServer::new();
        server.expect(&[
            ("MULTI", "+OK\r\n"),
            ("EXEC", "*0\r\n"),
            ("MULTI", "+OK\r\n"),
            ("SET a 1", "+QUEUED\r\n"),
            ("DBSIZE", "+QUEUED\r\n"),
            ("KEYS *", "+QUEUED\r\n"),
            ("FLUSHALL", "+QUEUED\r\n"),
            ("DBSIZE", "+QUEUED\r\n"),
            ("EXEC", "*5\r\n+OK\r\n:1\r\n*1\r\n$1\r\na\r\n+OK\r\n:0\r\n"),
        ]);
    }

    #[test]
    fn errors() {
        let mut server = TestServer::new();
        server.expect(&[
            ("DISCARD", "-ERR DISCARD without MULTI\r\n"),
            ("UNWATCH", "+OK\r\n"),
            ("MULTI", "+OK\r\n"),
            ("MULTI", "-ERR MULTI calls can not be nested\r\n"),
            ("WATCH a", "-ERR WATCH inside MULTI is not allowed\r\n"),
            ("SET a 1", "+QUEUED\r\n"),
            ("EXEC", "*1\r\n+OK\r\n"),
            ("MULTI", "+OK\r\n"),
            ("DEL", "-ERR wrong number of arguments for 'del' command\r\n"),
            ("SET a 2", "+QUEUED\r\n"),
            ("EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n"),
            ("MULTI", "+OK\r\n"),
            ("SET a 3", "+QUEUED\r\n"),
            ("DISCARD", "+OK\r\n"),
            ("OBJECT ENCODING a", "$3\r\nint\r\n"),
            ("KEYS *", "*1\r\n$1\r\na\r\n"),
        ]);
        assert_eq!(server.effects(), ["SET a 1"]);
    }

    #[test]
    fn a_refused_exec_counts_with_the_code_of_its_reply() {
        let mut server = TestServer::new();
        server.run("MULTI");
        server.run("EXEC x");
        let stats = server.call(&[b"INFO", b"errorstats"]);
        assert!(stats.ends_with(b"# Errorstats\r\nerrorstat_EXECABORT:count=1\r\n\r\n"), "{}", stats.escape_ascii());
    }

    /// The removal of an expired key must come after earlier effects of the transaction in the same slot.
    #[test]
    fn expired_keys_have_effects_in_order() {
        let mut server = TestServer::new();
        server.insert_expired(0, "{a}old");
        server.expect(&[
            ("MULTI", "+OK\r\n"),
            ("SET {a}new 1", "+QUEUED\r\n"),
            ("SCAN 0 COUNT 1000", "+QUEUED\r\n"),
            ("DEL {a}new", "+QUEUED\r\n"),
            ("EXEC", "*3\r\n+OK\r\n*2\r\n$1\r\n0\r\n*1\r\n$6\r\n{a}new\r\n:1\r\n"),
        ]);
        assert_eq!(server.effects(), ["begin", "SET {a}new 1", "DEL {a}old", "DEL {a}new", "end"]);
    }

    #[test]
    fn monitors_receive_queued_commands_at_exec() {
        let mut server = TestServer::new();
        let handle = server.session(1).handle.clone();
        server.engine.clients.add_monitor(handle.clone());
        server.expect(&[("MULTI", "+OK\r\n"), ("DEL a", "+QUEUED\r\n"), ("EXEC", "*1\r\n:0\r\n")]);
        let seen = server.messages(1);
        let commands: Vec<&str> = seen.lines().map(|line| line.split_once("] ").unwrap().1).collect();
        assert_eq!(commands, ["\"MULTI\"", "\"DEL\" \"a\"", "\"EXEC\""]);
    }

    /// Returns true if EXEC succeeds for client 0, which watches `k`. Client 1 runs `lines` between WATCH and MULTI.
    fn exec_succeeds(server: &mut TestServer, lines: &[&str]) -> bool {
        assert_eq!(server.run("WATCH k other"), "+OK\r\n");
        for line in lines {
            let reply = server.run_as(1, line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
        server.expect(&[("MULTI", "+OK\r\n"), ("TYPE nosuch", "+QUEUED\r\n")]);
        match server.run("EXEC").as_str() {
            "*-1\r\n" => false,
            "*1\r\n+none\r\n" => true,
            reply => panic!("{reply}"),
        }
    }

    #[test]
    fn watched_keys() {
        for (before, meanwhile, expected) in [
            (&["SET k 1"][..], &["TYPE k"][..], true),
            (&["SET k 1"], &["SET x 1"], true),
            (&["SET k 1"], &["SET k 1"], false),
            (&["SET k 1"], &["DEL k"], false),
            (&[], &["DEL k"], true),
            (&[], &["SET k 1"], false),
            (&["SET k 1"], &["EXPIRE k 100"], false),
            (&["SET k 1"], &["EXPIRE k 100 XX"], true),
            (&["SET k 1"], &["PERSIST k"], true),
            (&["SET k 1"], &["RENAME k x"], false),
            (&["SET x 1"], &["RENAME x k"], false),
            (&["SET k 1"], &["COPY k x"], true),
            (&["SET x 1"], &["COPY x k"], false),
            (&["SET k 1"], &["MOVE k 1"], false),
            (&["SET k 1"], &["FLUSHALL"], false),
            (&["SET k 1"], &["FLUSHDB"], false),
            (&["SET x 1"], &["FLUSHALL"], true),
            (&["SET k 1"], &["SWAPDB 0 1"], false),
            (&["SET k 1"], &["SWAPDB 2 1"], true),
            (&["SET k 1", "MOVE k 1"], &["SWAPDB 0 1"], false),
            (&["SET x 1"], &["SWAPDB 1 0"], true),
        ] {
            let mut server = TestServer::new();
            before.iter().for_each(|line| drop(server.run(line)));
            assert_eq!(exec_succeeds(&mut server, meanwhile), expected, "{before:?} {meanwhile:?}");
            assert!(exec_succeeds(&mut server, &[]), "keys are still watched after EXEC");
        }
    }

    #[test]
    fn expired_watched_keys() {
        // The key has expired before WATCH, so its removal is no change.
        for meanwhile in [&[][..], &["EXISTS k"], &["FLUSHDB"], &["SWAPDB 0 1"]] {
            let mut server = TestServer::new();
            server.insert_expired(0, "k");
            assert!(exec_succeeds(&mut server, meanwhile), "{meanwhile:?}");
        }
        // SWAPDB replaces a missing or expired key by an expired key.
        for both in [false, true] {
            let mut server = TestServer::new();
            server.insert_expired(1, "k");
            if both {
                server.insert_expired(0, "k");
            }
            assert!(exec_succeeds(&mut server, &["SWAPDB 0 1", "EXISTS k"]));
        }
        // The key expires while it is watched.
        let mut server = TestServer::new();
        server.run("SET k v");
        server.run("WATCH k");
        server.run("MULTI");
        server.insert_expired(0, "k");
        assert_eq!(server.run("EXEC"), "*-1\r\n");
    }

    #[test]
    fn unwatch_discard_and_exec_end_watching() {
        for end in ["UNWATCH", "MULTI|DISCARD", "MULTI|EXEC"] {
            let mut server = TestServer::new();
            server.run("WATCH k");
            server.run_as(1, "SET k 1");
            end.split('|').for_each(|line| drop(server.run(line)));
            assert!(exec_succeeds(&mut server, &[]), "{end}");
            assert_eq!(server.session(0).watched_keys().len(), 0);
        }
    }
}

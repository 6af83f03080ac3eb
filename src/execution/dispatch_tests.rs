//! Tests of requests that must wait or are rejected, and of the keys that are locked and checked.

use std::sync::Arc;

use super::delays::DelayReason;
use super::dispatch::BatchProgress;
use super::testing::TestServer;
use crate::base::key_slot::SlotId;
use crate::base::lock_order;
use crate::config::choices::ProtectedAction;
use crate::engine::clients::origin::Origin;
use crate::engine::persistence_state::LogStatus;
use crate::log::journal::{Journal, JournalOptions};
use crate::log::simulated_disk::SimulatedDisk;

#[test]
fn requests_wait_for_locked_slots() {
    let mut server = TestServer::new();
    server.run("SET held 0");
    let engine = server.engine.clone();
    let mut other_thread = lock_order::simulate_other_thread(|| engine.keyspace.lock(SlotId::of_key(b"held")));
    let requests: [&[u8]; 10] = [b"SET", b"free", b"1", b"MSET", b"free", b"2", b"held", b"2", b"GET", b"free"];
    let (progress, out) = server.run_batch(0, &requests, &[3, 8, 10]);
    assert_eq!(out, b"+OK\r\n");
    let summary = |progress: BatchProgress| {
        (progress.completed, matches!(progress.delay_reason, Some(DelayReason::SlotsBusy { .. })))
    };
    assert_eq!(summary(progress), (1, true));
    // While the request waits, it holds no lock and has changed nothing.
    assert_eq!(server.run_as(1, "GET free"), "$1\r\n1\r\n");
    assert_eq!(summary(server.run_batch(1, &[b"GET", b"held"], &[2]).0), (0, true));
    // DBSIZE waits only if the holder of the slot has added or removed keys.
    assert_eq!(server.run_as(1, "DBSIZE"), ":2\r\n");
    other_thread.take_db(0);
    let (progress, out) = server.run_batch(1, &[b"DBSIZE"], &[1]);
    assert_eq!((summary(progress), &out[..]), ((0, true), &b""[..]));
    drop(other_thread);
    // Client 1 gives up. Otherwise its DBSIZE would be ahead in the queue.
    server.session(1).slot_reservation = None;
    let (progress, out) = server.run_batch(0, &requests[3..], &[5, 7]);
    assert_eq!((progress.completed, &out[..]), (2, &b"+OK\r\n$1\r\n2\r\n"[..]));
    assert!(server.session(0).slot_reservation.is_none());
}

#[test]
fn flushall_waits_without_the_global_lock() {
    let mut server = TestServer::new();
    let engine = server.engine.clone();
    let other_thread = lock_order::simulate_other_thread(|| engine.global_lock.lock_shared(engine.background_lane()));
    let (progress, out) = server.run_batch(0, &[b"FLUSHALL"], &[1]);
    assert_eq!((progress.completed, &out[..]), (0, &b""[..]));
    assert!(matches!(progress.delay_reason, Some(DelayReason::SlotsBusy { .. })));
    server.expect(&[("SET a 1", "+OK\r\n")]);
    drop(other_thread);
    server.expect(&[("FLUSHALL", "+OK\r\n"), ("DBSIZE", ":0\r\n")]);
}

#[test]
fn a_long_batch_yields_to_other_clients() {
    let requests: [&[u8]; 4] = [b"DEBUG", b"SLEEP", b"0.002", b"PING"];
    for (workers, expected, replies) in [
        (2, BatchProgress { completed: 1, delay_reason: Some(DelayReason::Yield) }, "+OK\r\n"),
        // With one worker, commands run in the order in which they came.
        (1, BatchProgress { completed: 2, delay_reason: None }, "+OK\r\n+PONG\r\n"),
    ] {
        let mut server = TestServer::with_workers(workers, |config| config.enable_debug_command = ProtectedAction::Yes);
        let (progress, out) = server.run_batch(0, &requests, &[3, 4]);
        assert_eq!((progress, &out[..]), (expected, replies.as_bytes()));
    }
}

#[test]
fn clients_get_a_busy_slot_in_order() {
    let mut server = TestServer::new();
    let engine = server.engine.clone();
    let other_thread = lock_order::simulate_other_thread(|| engine.keyspace.lock(SlotId::of_key(b"held")));
    let get: [&[u8]; 2] = [b"GET", b"held"];
    let run_get = |server: &mut TestServer, client| server.run_batch(client, &get, &[2]).0.delay_reason;
    // The first client tries again by itself. The other clients wait until they are woken.
    assert!(matches!(run_get(&mut server, 0), Some(DelayReason::SlotsBusy { retry_ms: Some(_) })));
    assert_eq!(run_get(&mut server, 1), Some(DelayReason::SlotsBusy { retry_ms: None }));
    drop(other_thread);
    assert_eq!(
        run_get(&mut server, 2),
        Some(DelayReason::SlotsBusy { retry_ms: None }),
        "the other clients were first"
    );
    assert_eq!(server.run_as(3, "GET free"), "$-1\r\n");
    assert_eq!(run_get(&mut server, 0), None);
    // If client 1 leaves the queue, client 2 is next.
    server.session(1).slot_reservation = None;
    assert_eq!(run_get(&mut server, 2), None);
    assert_eq!(engine.persistence.restrictions(), 0);
}

#[test]
fn unwatch_does_not_wait_for_slots() {
    let mut server = TestServer::new();
    let engine = server.engine.clone();
    server.run("WATCH held");
    let other_thread = lock_order::simulate_other_thread(|| engine.keyspace.lock(SlotId::of_key(b"held")));
    server.expect(&[("UNWATCH", "+OK\r\n")]);
    drop(other_thread);
    // The slot may still contain the old watch, but it has no effect.
    server.run_as(1, "SET held 1");
    server.expect(&[("MULTI", "+OK\r\n"), ("GET held", "+QUEUED\r\n"), ("EXEC", "*1\r\n$1\r\n1\r\n")]);
    engine.registration_cleanup.remove_deferred(&engine.keyspace);
    assert_eq!(engine.keyspace.lock(SlotId::of_key(b"held")).watched_keys().count(), 0);
}

/// If options are repeated, the server locks and checks the same keys that the handler uses.
#[test]
fn keys_of_repeated_options() {
    let prepare = [
        "GEOADD g 0 0 m",
        "RPUSH l 2 1",
        "ZADD z 1 a",
        "ZADD y 1 a",
        "XADD s 1 f v",
        "XADD t 1 f v",
        "XGROUP CREATE s streams 0",
        "SET k 1",
    ];
    for (line, keys) in [
        ("GEORADIUS g 0 0 1 km STORE a STORE b", "g b"),
        ("GEORADIUS g 0 0 1 km STORE a COUNT 1 STOREDIST b ASC", "g b"),
        ("GEORADIUS g 0 0 1 km STOREDIST a STORE b", "g b"),
        ("GEORADIUS g 0 0 1 km STORE STORE STORE b", "g b"),
        ("GEORADIUS g 0 0 1 km", "g"),
        ("GEORADIUSBYMEMBER g m 1 km STORE a STOREDIST b", "g b"),
        ("GEORADIUSBYMEMBER g m 1 km STOREDIST a STORE b STORE c", "g c"),
        ("GEOSEARCHSTORE a g FROMMEMBER m BYRADIUS 1 km STOREDIST STOREDIST", "a g"),
        ("SORT l STORE a STORE b", "l b"),
        ("SORT l BY nosort GET # LIMIT 0 1 BY STORE STORE a GET # LIMIT 0 2 STORE b", "l b"),
        ("SORT l BY w* GET v* STORE a BY w* GET v* STORE b", "l b"),
        ("SORT_RO l BY STORE BY nosort", "l"),
        ("XREAD COUNT 1 COUNT 2 STREAMS s t 0 0", "s t"),
        ("XREAD STREAMS STREAMS s 0 0", "STREAMS s"),
        ("XREADGROUP COUNT 1 GROUP g STREAMS GROUP streams STREAMS STREAMS s >", "s"),
        ("XREADGROUP NOACK COUNT 1 NOACK GROUP streams STREAMS STREAMS s 0", "s"),
        ("ZUNIONSTORE a 2 z y WEIGHTS 1 2 AGGREGATE MIN AGGREGATE MAX WEIGHTS 2 1", "a z y"),
        ("ZINTER 2 z y WEIGHTS 1 2 WEIGHTS 1 2 WITHSCORES", "z y"),
        ("ZDIFFSTORE a 1 z", "a z"),
        ("ZMPOP 1 none MIN COUNT 1", "none"),
        ("LMPOP 2 none l LEFT COUNT 1", "none l"),
        ("SINTERCARD 2 none other LIMIT 1 LIMIT 2", "none other"),
        ("COPY k a DB 1 DB 0 REPLACE REPLACE", "k a"),
        ("SET k v GET GET", "k"),
        ("MIGRATE host 1 '' 0 10 AUTH KEYS AUTH2 KEYS KEYS COPY KEYS k l", "k l"),
        ("MIGRATE host 1 k 0 10 AUTH KEYS AUTH KEYS", "k"),
    ] {
        let mut server = TestServer::new();
        prepare.iter().for_each(|line| drop(server.run(line)));
        let expected = format!("*{}\r\n", keys.split(' ').count())
            + &keys.split(' ').map(|key| format!("${}\r\n{key}\r\n", key.len())).collect::<String>();
        assert_eq!(server.run(&format!("COMMAND GETKEYS {line}")), expected, "{line}");
        server.effects();
        let reply = server.run(line);
        assert!(!reply.starts_with('-') || reply.starts_with("-IOERR"), "{line}: {reply}");
        // The line also works in a transaction that has another effect.
        for line in ["MULTI", "SET before 1", line, "EXEC"] {
            server.run(line);
        }
        assert!(server.effects().contains(&"SET before 1".to_owned()), "{line}");
    }
}

#[test]
fn repeated_options_do_not_bypass_acls() {
    let mut server = TestServer::new();
    server.expect(&[("GEOADD {x}g 0 0 m", ":1\r\n"), ("ACL SETUSER bob on nopass +@all ~{x}g ~{x}a", "+OK\r\n")]);
    assert_eq!(server.run_as(1, "AUTH bob any"), "+OK\r\n");
    let denied = "-NOPERM No permissions to access a key\r\n";
    assert_eq!(server.run_as(1, "GEORADIUS {x}g 0 0 1 km STORE {x}a STORE {x}b"), denied);
    assert_eq!(server.run_as(1, "GEORADIUS {x}g 0 0 1 km STORE {x}b STORE {x}a"), ":1\r\n");
    server.expect(&[("EXISTS {x}b", ":0\r\n")]);
}

#[test]
fn writes_of_clients_are_delayed_but_not_of_a_primary() {
    let mut server = TestServer::new();
    server.engine.persistence.set_write_delay(100);
    // A small write waits only for its share of the delay.
    let (progress, _) = server.run_batch(2, &[b"SET", b"a", b"1"], &[3]);
    assert_eq!(progress.delay_reason, Some(DelayReason::Throttle { delay_ms: 2 }));
    let set: [&[u8]; 3] = [b"SET", b"a", &[b'v'; 64 << 10]];
    let (progress, _) = server.run_batch(0, &set, &[3]);
    assert_eq!(progress, BatchProgress { completed: 0, delay_reason: Some(DelayReason::Throttle { delay_ms: 100 }) });
    server.session(1).origin = Origin::primary();
    assert_eq!(server.run_batch(1, &set, &[3]).0, BatchProgress { completed: 1, delay_reason: None });
}

#[test]
fn a_write_that_the_log_refuses_is_not_delayed() {
    let mut server = TestServer::new();
    let options = JournalOptions { delay_start: true, ..JournalOptions::new(server.engine.background_lane() + 1) };
    let journal = Journal::create(Arc::new(SimulatedDisk::new(1, 1 << 20)), options).unwrap();
    journal.fail("a disk error");
    server.engine.change_feeds(|feeds| feeds.set_log(Some(journal)));
    server.engine.persistence.set_write_delay(100);
    let (progress, reply) = server.run_batch(0, &[b"SET", b"a", b"1"], &[3]);
    assert_eq!(progress, BatchProgress { completed: 1, delay_reason: None });
    assert!(reply.starts_with(b"-MISCONF "), "{}", reply.escape_ascii());
}

#[test]
fn a_large_write_waits_for_its_slot_without_log_space_and_for_space_without_its_slot() {
    let mut server = TestServer::new();
    let (engine, disk) = (server.engine.clone(), SimulatedDisk::new(1, 16 << 20));
    disk.set_capacity(16 << 20);
    let options = JournalOptions { segment_bytes: 16 << 20, ..JournalOptions::new(engine.background_lane() + 1) };
    let journal = Journal::create(Arc::new(disk), options).unwrap();
    engine.change_feeds(|feeds| feeds.set_log(Some(journal.clone())));
    engine.persistence.set_log_status(LogStatus { can_free_space: true, ..LogStatus::default() });
    let value = vec![b'v'; 8 << 20];
    let waits_for_slot = |server: &mut TestServer| {
        let (progress, _) = server.run_batch(0, &[b"SET", b"held", &value], &[3]);
        matches!(progress.delay_reason, Some(DelayReason::SlotsBusy { .. }))
    };
    let other_thread = lock_order::simulate_other_thread(|| engine.keyspace.lock(SlotId::of_key(b"held")));
    // The disk is too small for this write, so a reservation would stop the log.
    assert!(waits_for_slot(&mut server) && journal.is_running());
    drop(other_thread);
    assert!(!waits_for_slot(&mut server));
    assert_eq!(server.run_as(1, "GET held"), "$-1\r\n");
}

#[test]
fn a_client_that_has_sent_quit_gets_no_messages_before_its_connection_closes() {
    let mut server = TestServer::new();
    let target = server.session(1).handle.id;
    server.run_as(1, "SUBSCRIBE __redis__:invalidate news");
    for line in ["HELLO 3", &format!("CLIENT TRACKING ON REDIRECT {target}"), "GET key"] {
        server.run(line);
    }
    server.run_as(1, "QUIT");
    assert_eq!(server.run_as(2, "PUBLISH news text"), ":0\r\n");
    server.run_as(2, "SET key value");
    assert!(server.messages(0).contains("tracking-redir-broken") && server.messages(1).is_empty());
}

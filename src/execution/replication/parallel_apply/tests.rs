//! Compares a replica that applies runs with a server that runs the same requests one after another.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::base::random::Rng;
use crate::config::Config;
use crate::config::choices::PropagationError;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::clients::origin::Origin;
use crate::engine::clients::session::{BlockedOn, CloseMode, ReplyMode};
use crate::engine::clients::{ClientHandle, flag};
use crate::execution::testing::TestServer;
use crate::replication::link_to_primary::PrimaryAddress;
use crate::resp::write_command;

struct Replica {
    server: TestServer,
    link: Session,
    applier: ParallelApplier,
}

impl Replica {
    fn new(change: impl FnOnce(&mut Config)) -> Replica {
        let server = TestServer::with_workers(3, change);
        let (engine, handle) = (&server.engine, Arc::new(ClientHandle::placeholder()));
        engine.become_replica_of(PrimaryAddress { host: "primary".into(), port: 1 });
        assert!(engine.attach_link(engine.replication.role.link_target().generation, &handle));
        let mut link = Session::trusted(handle);
        (link.origin, link.reply_mode) = (Origin::primary(), ReplyMode::Off);
        Replica { server, link, applier: ParallelApplier::new(3) }
    }

    /// Applies the lines. Returns false if they are not one run.
    fn apply(&mut self, lines: &[String]) -> bool {
        let mut bytes = Vec::new();
        lines.iter().for_each(|line| write_command(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
        self.applier.apply(&mut self.server.executor, &mut self.link, &bytes) == ApplyProgress::Applied(bytes.len())
    }

    fn offset(&self) -> u64 {
        self.server.engine.feeds.replication_stream.end()
    }
}

/// Returns `lines` between enough other writes to form a run.
fn run_with(lines: &[&str]) -> Vec<String> {
    let others = |name: &'static str| (0..150).map(move |number| format!("SET {name}{number} 1"));
    others("before").chain(lines.iter().map(|line| (*line).to_owned())).chain(others("after")).collect()
}

fn random_line(rng: &mut Rng) -> String {
    let (key, other) = (rng.below(400), rng.below(400));
    match rng.below(12) {
        0 => format!("SELECT {}", other % 3),
        1 => format!("MSET s{key} a s{other} b"),
        2 => format!("DEL s{key} l{other}"),
        3 => format!("MOVE s{key} 4"),
        4 => format!("PEXPIREAT s{key} 9000000000{other:03}"),
        5 | 6 => format!("RPUSH l{key} {other}"),
        7 => format!("HINCRBY h{key} f {other}"),
        _ => format!("APPEND s{key} {other}"),
    }
}

/// Returns the new effects of each slot, and the number of transactions in the log.
fn effects_by_slot(server: &mut TestServer) -> (BTreeMap<u16, Vec<String>>, usize) {
    let (mut by_slot, mut limits) = (BTreeMap::<u16, Vec<String>>::new(), 0);
    for effect in server.captured_effects() {
        match effect.slot {
            Some(slot) => by_slot.entry(slot.number()).or_default().push(format!("{effect:?}")),
            None => limits += 1,
        }
    }
    (by_slot, limits / 2)
}

fn calls(server: &TestServer) -> Vec<u64> {
    let count = |index: usize| server.engine.statistics.worker_total(|stats| stats.commands[index].calls.get());
    (0..crate::execution::registry::count()).map(count).collect()
}

#[test]
fn a_run_has_the_data_the_records_and_the_statistics_of_its_requests() {
    let (mut replica, mut serial) = (Replica::new(|_| ()), TestServer::new());
    for seed in 0..8 {
        let (mut rng, mut lines) = (Rng::from_seed(seed), Vec::new());
        while lines.len() < 300 {
            if rng.below(10) == 0 {
                lines.extend(["MULTI".to_owned(), random_line(&mut rng), random_line(&mut rng), "EXEC".to_owned()]);
            }
            lines.push(random_line(&mut rng));
        }
        let offset = replica.offset();
        assert!(replica.apply(&lines) && replica.offset() > offset, "seed {seed}");
        lines.iter().for_each(|line| assert!(!serial.run(line).starts_with('-'), "seed {seed}: {line}"));
        assert_eq!(effects_by_slot(&mut replica.server), (effects_by_slot(&mut serial).0, 1), "seed {seed}");
        assert_eq!(replica.link.db, serial.session(0).db, "seed {seed}");
    }
    assert_eq!(calls(&replica.server), calls(&serial));
    assert_eq!(replica.server.engine.keyspace.sequences(), serial.engine.keyspace.sequences());
    let strings = |server: &TestServer| server.data_set().into_iter().filter(|((_, key), _)| key[0] == b's');
    assert!(strings(&replica.server).eq(strings(&serial)));
}

#[test]
fn only_plain_writes_can_be_in_a_run() {
    let server = TestServer::new();
    crate::commands::install();
    let lookup = CommandLookup::with_default_names();
    let kind = |line: &str| {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        classify(&lookup, &server.engine, &args, &mut KeySlots::new())
    };
    for line in ["SET a 1", "MSET a 1 b 2", "UNLINK a b", "XGROUP SETID a group 0", "MOVE a 1"] {
        assert_eq!(kind(line), RequestKind::Write, "{line}");
    }
    let others = "SET a,OTHER a,SELECT 16,SELECT x,GET a,PING,DISCARD,FLUSHDB,SWAPDB 0 1,PUBLISH a b,SPUBLISH a b,\
                  REPLCONF GETACK *,FUNCTION FLUSH,EVAL code 1 a,RENAME a b,SUNIONSTORE a b,BLPOP a 0,\
                  SORT a BY b* STORE c,CLUSTER SETSLOT 1 STABLE,MIGRATE host 1 a 0 1";
    others.split(',').for_each(|line| assert_eq!(kind(line), RequestKind::Other, "{line}"));
    assert_eq!(kind("select 15"), RequestKind::Select(15));
}

#[test]
fn clients_notice_the_changes_of_a_run() {
    let mut replica = Replica::new(|_| ());
    let server = &mut replica.server;
    for (client, line) in [(1, "WATCH w"), (2, "HELLO 3"), (2, "CLIENT TRACKING ON"), (2, "GET t"), (3, "HELLO 3")] {
        server.run_as(client, line);
    }
    assert_eq!(server.run_as(3, "CLIENT TRACKING ON BCAST PREFIX t"), "+OK\r\n");
    assert_eq!(server.run_as(4, "XREAD BLOCK 0 STREAMS x $"), "");
    assert_eq!(server.run_as(5, "XREAD BLOCK 0 STREAMS x {x}y $ $"), "");
    assert!(replica.apply(&run_with(&["SET w 1", "SET t 1", "XADD x 1-1 field value", "XDEL x 1-1"])));
    let server = &mut replica.server;
    assert_eq!([server.run_as(1, "MULTI"), server.run_as(1, "EXEC")], ["+OK\r\n", "*-1\r\n"]);
    assert!([2, 3].iter().all(|client| server.messages(*client).contains("invalidate")));
    assert!([4, 5].iter().all(|client| server.blocked_reply(*client).is_some_and(|reply| reply.contains("1-1"))));
}

#[test]
fn there_is_no_run_while_a_client_waits_for_several_slots() {
    let mut replica = Replica::new(|_| ());
    assert_eq!(replica.server.run("XREAD BLOCK 0 STREAMS x y $ $"), "");
    assert!(!replica.apply(&run_with(&["XADD x 1-1 field value", "XDEL x 1-1"])));
    let Some(BlockedOn::Keys(blocked)) = replica.server.session(0).blocked_on.take() else { panic!("not blocked") };
    blocked.on_disconnect(&replica.server.engine);
    drop(blocked);
    assert!(replica.apply(&run_with(&[])));
}

#[test]
fn there_is_no_run_while_a_request_must_wait_or_a_client_sees_the_order() {
    let events = KeyspaceEvents(KeyspaceEvents::ALL | KeyspaceEvents::KEYEVENT);
    for line in ["MONITOR", "PSUBSCRIBE *", "CLIENT PAUSE 100000 WRITE"] {
        let mut replica = Replica::new(|config| config.notify_keyspace_events = events);
        assert!(replica.apply(&run_with(&[])));
        replica.server.run(line);
        assert!(!replica.apply(&run_with(&[])), "{line}");
    }
    let mut replica = Replica::new(|_| ());
    replica.link.handle.set_flag(flag::FORMER_PRIMARY, true);
    assert!(!replica.apply(&run_with(&[])) && replica.server.effects().is_empty());
}

#[test]
fn a_failure_stops_the_replica_unless_it_ignores_errors() {
    for behavior in [PropagationError::Stop, PropagationError::Ignore] {
        let mut replica = Replica::new(|config| config.propagation_error_behavior = behavior);
        let engine = replica.server.engine.clone();
        let id = engine.replication.ids.lock().current().to_owned();
        assert!(replica.apply(&run_with(&["SET a 1", "LPUSH a 1"])));
        let has_stopped = behavior == PropagationError::Stop;
        assert_eq!(replica.link.close_mode == CloseMode::CloseAfterReply, has_stopped);
        assert_eq!((engine.is_replication_stopped(), replica.offset() == 0), (has_stopped, has_stopped));
        assert_eq!(engine.replication.ids.lock().current() != id, has_stopped, "a full sync must follow a stop");
        assert!(engine.is_inexact_copy() && engine.statistics.totals.unexpected_error_replies.get() == 1);
        assert_eq!(effects_by_slot(&mut replica.server).0.values().flatten().count(), 301);
    }
}

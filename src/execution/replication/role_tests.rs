//! Tests that commands make no change that the replication stream lacks: on a replica, during a pause, and when the
//! role changes.

use std::sync::Arc;
use std::time::Duration;

use crate::base::key_slot::SlotId;
use crate::base::lock_order;
use crate::engine::Engine;
use crate::engine::clients::origin::Origin;
use crate::engine::clients::pause::PauseKind;
use crate::engine::propagation::effect::EffectSink;
use crate::execution::testing::TestServer;
use crate::log::journal_health::JournalError;
use crate::log::space::Purpose;
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::replication::acks::AckStatus;
use crate::store::blocked_clients::ReadyKey;

const BECOME_REPLICA: &str = "REPLICAOF 127.0.0.1 1";

fn run_transaction(server: &mut TestServer, lines: &[&str]) -> String {
    server.run("MULTI");
    lines.iter().for_each(|line| assert_eq!(server.run(line), "+QUEUED\r\n"));
    server.run("EXEC")
}

#[test]
fn reads_keep_expired_fields_on_a_replica_and_during_a_pause() {
    for change in [BECOME_REPLICA, "CLIENT PAUSE 1000000 WRITE"] {
        let mut server = TestServer::new();
        server.expect(&[("HSET hash old 1 new 2", ":2\r\n"), ("HPEXPIRE hash 1 FIELDS 1 old", "*1\r\n:1\r\n")]);
        std::thread::sleep(Duration::from_millis(20));
        server.expect(&[(change, "+OK\r\n")]);
        server.captured_effects();
        server.expect(&[
            ("HGET hash old", "$-1\r\n"),
            ("HEXISTS hash old", ":0\r\n"),
            ("HMGET hash old", "*1\r\n$-1\r\n"),
            ("HRANDFIELD hash", "$3\r\nnew\r\n"),
            ("HRANDFIELD hash 2", "*1\r\n$3\r\nnew\r\n"),
        ]);
        assert_eq!(server.effects(), [""; 0], "{change}");
    }
}

#[test]
fn serving_blocked_clients_keeps_expired_keys_on_a_replica() {
    let mut server = TestServer::new();
    server.run(BECOME_REPLICA);
    server.run("XREAD BLOCK 0 STREAMS a b $ $");
    server.insert_expired(0, "a");
    server.executor.serve_blocked_clients(vec![ReadyKey { db: 0, key: b"a"[..].into() }]);
    assert_eq!(server.data_set().len(), 1);
}

#[test]
fn a_delayed_blocked_client_waits_for_the_end_of_a_pause() {
    let mut server = TestServer::new();
    let engine = server.engine.clone();
    server.run_as(1, "BLMOVE source target LEFT LEFT 0");
    let other_thread = lock_order::simulate_other_thread(|| engine.keyspace.lock(SlotId::of_key(b"target")));
    server.run("LPUSH source item");
    drop(other_thread);
    engine.pause.set_failover(Some(u64::MAX));
    server.executor.retry_unserved_keys();
    assert_eq!(server.blocked_reply(1), None);
    server.expect(&[("LLEN target", ":0\r\n")]);
    engine.pause.set_failover(None);
    server.executor.retry_unserved_keys();
    assert_eq!(server.blocked_reply(1).unwrap(), "$4\r\nitem\r\n");
}

#[test]
fn a_transaction_continues_as_a_replica() {
    let mut server = TestServer::new();
    server.insert_expired(0, "old");
    assert_eq!(run_transaction(&mut server, &[BECOME_REPLICA, "GET old"]), "*2\r\n+OK\r\n$-1\r\n");
    assert_eq!((server.data_set().len(), server.engine.is_inexact_copy()), (1, false));

    server.run("REPLICAOF NO ONE");
    run_transaction(&mut server, &[BECOME_REPLICA, "SET new 1"]);
    assert!(server.engine.is_inexact_copy());
}

#[test]
fn a_transaction_continues_as_a_primary() {
    let mut server = TestServer::new();
    let engine = server.engine.clone();
    engine.change_feeds(|feeds| feeds.set_log(None));
    server.run(BECOME_REPLICA);
    let before = engine.feeds.replication_stream.end();
    server.insert_expired(0, "old");
    run_transaction(&mut server, &["REPLICAOF NO ONE", "GET old"]);
    assert!(server.data_set().is_empty() && engine.feeds.replication_stream.end() > before);
}

#[test]
fn the_reply_to_a_transaction_waits_for_the_replicas_of_its_own_term() {
    let mut server = TestServer::new();
    server.expect(&[("CONFIG SET replica-acks 1", "+OK\r\n")]);
    let engine = server.engine.clone();
    let acks = &engine.feeds.replication_stream.acks;
    acks.set_required_count(1, || 0);
    for (lines, expected) in [
        (["SET key value", BECOME_REPLICA], Some(AckStatus::Unknown)),
        (["GET key", "GET key"], None),
        (["REPLICAOF NO ONE", "GET key"], Some(AckStatus::Pending)),
    ] {
        run_transaction(&mut server, &lines);
        let reply = server.session(0).unacknowledged.replies.pop();
        assert_eq!(reply.map(|reply| acks.status(reply.dependency)), expected, "{lines:?}");
    }
}

/// A log that starts a pause when a write asks if it must be delayed. That is after the check for a pause, and before
/// the write.
struct PausingLog(Arc<Engine>, Arc<dyn EffectSink>);

impl EffectSink for PausingLog {
    fn reserve(&self, _: usize, _: usize, _: Purpose) -> Result<(), JournalError> {
        Ok(())
    }

    fn append(&self, lane: usize, change: &SlotChange<'_>) -> Result<(), JournalError> {
        self.1.append(lane, change)
    }

    fn append_transaction(&self, lane: usize, parts: &TransactionBuffer) -> Result<(), JournalError> {
        self.1.append_transaction(lane, parts)
    }

    fn is_running(&self) -> bool {
        self.0.pause.set(PauseKind::Write, u64::MAX);
        false
    }

    fn stop_reason(&self) -> Option<String> {
        self.1.stop_reason()
    }

    fn has_failed(&self) -> bool {
        self.1.has_failed()
    }

    fn make_durable(&self) -> Result<(), JournalError> {
        self.1.make_durable()
    }

    fn ticket(&self) -> u64 {
        self.1.ticket()
    }

    fn is_durable(&self, ticket: u64) -> bool {
        self.1.is_durable(ticket)
    }

    fn wake_when_durable(&self, ticket: u64, waker: &std::task::Waker) {
        self.1.wake_when_durable(ticket, waker);
    }
}

#[test]
fn a_write_that_began_before_a_pause_removes_its_expired_key() {
    let mut server = TestServer::new();
    let engine = server.engine.clone();
    engine.persistence.set_write_delay(1);
    let log = Arc::new(PausingLog(engine.clone(), engine.effect_sink().unwrap()));
    engine.change_feeds(|feeds| feeds.set_log(Some(log)));
    server.insert_expired(0, "old");
    server.expect(&[("RPUSH old item", ":1\r\n")]);
    assert!(engine.pause.current().is_some());
    assert_eq!(server.effects().iter().filter(|effect| *effect == "DEL old").count(), 1);
}

/// A write to all slots releases the shared global lock before it takes the exclusive one. A pause can begin in
/// between, and then does not wait for this write.
#[test]
fn a_write_to_all_slots_waits_for_a_pause_that_began_after_its_admission() {
    let mut server = TestServer::new();
    server.run("SET key value");
    let engine = server.engine.clone();
    engine.persistence.set_write_delay(1);
    let log = Arc::new(PausingLog(engine.clone(), engine.effect_sink().unwrap()));
    engine.change_feeds(|feeds| feeds.set_log(Some(log)));
    let (progress, _) = server.run_batch(0, &[b"FLUSHALL"], &[1]);
    assert!(engine.pause.current().is_some());
    assert_eq!((progress.completed, server.data_set().len()), (0, 1));
}

#[test]
fn a_read_of_all_slots_keeps_expired_keys_if_a_pause_begins_while_it_waits_for_its_lock() {
    let mut server = TestServer::new();
    server.insert_expired(0, "old");
    server.session(0).origin = Origin::WaitingClient;
    let (engine, locked) = (server.engine.clone(), std::sync::Barrier::new(2));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _shared_guard = engine.global_lock.lock_shared(engine.background_lane());
            locked.wait();
            let waits = (0..60_000).any(|_| {
                std::thread::sleep(Duration::from_millis(1));
                engine.global_lock.is_exclusive()
            });
            assert!(waits, "the command needs all slots");
            engine.pause.set_failover(Some(u64::MAX));
        });
        locked.wait();
        server.expect(&[("SORT_RO old BY weight*", "*0\r\n")]);
    });
    assert_eq!(server.effects(), Vec::<String>::new());
}

//! Feeds: the receivers of effects, and how a thread propagates an effect to all of them.
//!
//! The receivers are the log and the replication stream. A command propagates its effects while it still holds the
//! locks of the changed slots. So each receiver gets the effects of a slot in the order of the changes. A
//! parallel run of a replica keeps this order with the exclusive global lock instead.
//!
//! Receivers change only in [`Engine::change_feeds`]. It holds the global lock exclusively, so no command runs. The
//! same call can also add a slot observer. Then the observer gets a snapshot of that moment, and the new receiver gets
//! all later effects. So no change is missing or repeated.
//!
//! A change of the role of this server also changes the source of the replication stream. The command that changes the
//! role (REPLICAOF, for example) holds the global lock exclusively itself.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::effect::EffectSink;
use super::undo_source::UndoSource;
use crate::base::key_slot::SlotId;
use crate::engine::catalog::Catalog;
use crate::engine::replication::replication_stream::{ReplicationCursor, ReplicationStream};
use crate::engine::state::Engine;
use crate::engine::temporary_files;
use crate::log::journal_health::JournalError;
use crate::log::space::Purpose;
use crate::log::transaction::SlotChange;
use crate::replication::ids::ReplicationIds;
use crate::store::keyspace::{ObserverRegistration, SlotObserver};
use crate::store::{DbIndex, SlotGuard};

/// The receivers of effects.
pub struct Feeds {
    /// The log, if there is one. Each worker keeps a copy, and replaces it if `log_generation` has changed.
    log: Mutex<Option<Arc<dyn EffectSink>>>,
    log_generation: AtomicU64,
    log_change: Notify,
    /// Source of the slots for an undo. Empty until the data set is loaded.
    pub undo_source: OnceLock<Weak<dyn UndoSource>>,
    /// The commands that replicas receive. Off until the first replica connects.
    pub replication_stream: Arc<ReplicationStream>,
}

impl Feeds {
    /// `lanes` is the number of threads that can propagate effects at the same time.
    pub fn new(lanes: usize) -> Feeds {
        let replication_stream = Arc::new(ReplicationStream::new(lanes));
        Feeds {
            log: Mutex::default(),
            log_generation: AtomicU64::new(0),
            log_change: Notify::new(),
            undo_source: OnceLock::new(),
            replication_stream,
        }
    }

    /// Returns a future that is ready when the log is next replaced, attached or removed.
    pub fn next_log_change(&self) -> impl Future<Output = ()> {
        self.log_change.notified()
    }
}

/// Access to the receivers while the global lock is held exclusively.
pub struct FeedChanges<'e> {
    engine: &'e Engine,
}

impl<'e> FeedChanges<'e> {
    /// Sets the log that receives effects from now on. `None` means that there is no log.
    pub fn set_log(&self, log: Option<Arc<dyn EffectSink>>) {
        self.engine.feeds.replication_stream.stop_storing();
        self.divert_log(log);
        // Wake the clients in WAITAOF, so that they get an error if the log is off now.
        self.engine.replication.replicas.wake_waiting_clients();
    }

    /// Sends effects to another receiver, which must write to the same log. Unlike [`FeedChanges::set_log`], this does
    /// not stop storing the replication stream.
    pub fn divert_log(&self, log: Option<Arc<dyn EffectSink>>) {
        let feeds = &self.engine.feeds;
        self.engine.keyspace.set_logged(log.is_some());
        *feeds.log.lock() = log;
        feeds.log_generation.fetch_add(1, Ordering::Release);
        feeds.log_change.notify_waiters();
    }

    /// Turns the replication stream on if it is off. Returns a cursor at its end.
    pub fn start_replication_stream(&self) -> ReplicationCursor {
        let cursor =
            self.engine.feeds.replication_stream.start_with_cursor(self.engine.config.load().repl_backlog_size);
        self.engine.store_position();
        cursor
    }

    /// Turns the replication stream off if nobody reads the stream. Returns true if the stream is off now.
    pub fn stop_replication_stream(&self) -> bool {
        self.engine.feeds.replication_stream.turn_off()
    }

    /// Adds an observer that sees each slot as it is now. Dropping the result removes the observer.
    pub fn add_observer(&self, observer: Arc<dyn SlotObserver>) -> ObserverRegistration<'e> {
        self.engine.keyspace.add_observer(observer)
    }
}

/// The start of a full sync.
pub struct FullSyncStart<'e> {
    pub observer: ObserverRegistration<'e>,
    /// Keeps the part of the replication stream that follows the full sync.
    pub cursor: ReplicationCursor,
    pub catalog: Arc<Catalog>,
    /// The database that the stream has selected at the cursor, if the stream comes from a primary.
    pub selected_db: DbIndex,
}

impl Engine {
    /// Changes the receivers of effects. Waits until no command runs, and delays new commands. The caller must not be a
    /// worker that runs a batch.
    pub fn change_feeds<'e, R>(&'e self, change: impl FnOnce(&FeedChanges<'e>) -> R) -> R {
        let _exclusive_guard = self.global_lock.lock_exclusive();
        change(&FeedChanges { engine: self })
    }

    /// Returns the log that receives effects now.
    pub fn effect_sink(&self) -> Option<Arc<dyn EffectSink>> {
        self.feeds.log.lock().clone()
    }

    /// Returns a number that changes whenever the log is replaced.
    #[inline]
    pub fn effect_sink_generation(&self) -> u64 {
        self.feeds.log_generation.load(Ordering::Acquire)
    }

    /// Starts a full sync for replicas. `observer` sees each slot as it is now. The returned cursor reads all later
    /// changes. The caller must not be a worker that runs a batch.
    pub fn begin_full_sync(&self, observer: Arc<dyn SlotObserver>) -> FullSyncStart<'_> {
        self.change_feeds(|feeds| FullSyncStart {
            observer: feeds.add_observer(observer),
            cursor: feeds.start_replication_stream(),
            catalog: self.catalog.current(),
            selected_db: self.replication.role.selected_db.load(Ordering::Relaxed),
        })
    }

    /// Turns the replication stream off if `is_due` returns true and nobody reads the stream. The role of this server
    /// cannot change while `is_due` runs. When the stream is turned on again, it has another replication id. Returns
    /// true if the stream is off now.
    pub fn drop_backlog(&self, is_due: impl FnOnce() -> bool) -> bool {
        self.change_feeds(|feeds| {
            let is_off = is_due() && feeds.stop_replication_stream();
            if is_off {
                self.change_replication_ids(|ids| *ids = ReplicationIds::default());
            }
            is_off
        })
    }
}

/// Sends effects to the log and the replication stream. Valid only while the thread holds the global lock.
#[derive(Clone, Copy)]
pub struct Propagator<'a> {
    /// The log, if there is one.
    pub sink: Option<&'a dyn EffectSink>,
    /// The replication stream, which may be off.
    pub replication_stream: &'a ReplicationStream,
    engine: &'a Engine,
    /// The lane of this thread: the part of the journal to which it appends.
    pub lane: usize,
    /// True for write commands, which reserve space in the log before they start. Other commands reserve it when they
    /// find an expired key. If the log has no space, they leave the key in memory and treat it as missing.
    pub may_write: bool,
}

impl<'a> Propagator<'a> {
    /// Returns `None` if nobody receives effects. The caller holds the global lock, and the result is valid until the
    /// caller releases it.
    #[inline]
    pub fn for_engine(
        engine: &'a Engine,
        sink: Option<&'a dyn EffectSink>,
        lane: usize,
        may_write: bool,
    ) -> Option<Propagator<'a>> {
        let replication_stream = &*engine.feeds.replication_stream;
        (sink.is_some() || replication_stream.accepts_effects()).then_some(Propagator {
            sink,
            replication_stream,
            engine,
            lane,
            may_write,
        })
    }

    /// Reserves space in the log for effects that only remove data. Replaces the earlier reservation of the lane.
    pub fn reserve_removal(&self, bytes: usize) -> Result<(), JournalError> {
        self.sink.map_or(Ok(()), |sink| sink.reserve(self.lane, bytes, Purpose::Removal))
    }

    /// Stores a piece of the effects of a large transaction until its end.
    pub fn store_effects(&self, effects: Vec<u8>) -> Bytes {
        temporary_files::store_effects(effects, &self.engine.memory.budget)
    }

    /// Returns true if the log accepts effects, or if there is no log.
    pub fn is_running(&self) -> bool {
        self.sink.is_none_or(|sink| sink.is_running())
    }

    /// Ends a transaction that has changed the catalog, and tells the other shards.
    #[cold]
    pub(in crate::engine) fn commit_catalog(&self) {
        self.engine.catalog.commit();
        self.engine.indexes.follow_catalog();
    }

    /// Notes that a command removes expired or evicted data. Call this just before the stream gets the command.
    pub(in crate::engine) fn note_own_removal(&self, id: SlotId, database: DbIndex, arguments: &[&[u8]]) {
        let (engine, stream) = (self.engine, self.replication_stream);
        if stream.accepts_effects() {
            engine.replication.unshared_writes.own_removals.add(stream.end(), id, database, arguments);
        } else {
            engine.note_removal_on_replica();
        }
    }

    /// Like [`Propagator::propagate`], for the removal of expired or evicted data.
    pub(in crate::engine) fn propagate_own_removal(
        &self,
        slot: &mut SlotGuard<'_>,
        id: SlotId,
        database: DbIndex,
        time_ms: u64,
        arguments: &[&[u8]],
    ) {
        self.note_own_removal(id, database, arguments);
        self.propagate(slot, id, database, time_ms, arguments);
    }

    /// Propagates a change that needs no reply. Ignores log errors: after an error, the log rejects all further changes
    /// anyway.
    pub fn propagate(
        &self,
        slot: &mut SlotGuard<'_>,
        id: SlotId,
        database: DbIndex,
        time_ms: u64,
        arguments: &[&[u8]],
    ) {
        let mut write = self.begin_write();
        if self.replication_stream.accepts_effects() {
            write.replicate(id, database, [arguments]);
        }
        if let Some(sink) = self.sink {
            let sequence = slot.increment_sequence();
            let _ = write.log(sink, &SlotChange { slot: id, database, sequence, time_ms, arguments });
        }
    }

    /// Propagates that all keys of one slot and one database were removed. `keys` are the removed keys. Replicas get a
    /// DEL for each of them.
    pub fn propagate_slot_flush(
        &self,
        slot: &mut SlotGuard<'_>,
        id: SlotId,
        database: DbIndex,
        time_ms: u64,
        keys: &[Vec<u8>],
    ) {
        let mut write = self.begin_write();
        if self.replication_stream.accepts_effects() && !keys.is_empty() {
            write.replicate(id, database, keys.iter().map(|key| [&b"DEL"[..], key]));
        }
        if let Some(sink) = self.sink {
            let (sequence, arguments) = (slot.increment_sequence(), &[&b"FLUSHDB"[..]]);
            let _ = write.log(sink, &SlotChange { slot: id, database, sequence, time_ms, arguments });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::base::key_slot::SlotId;
    use crate::engine::memory::expiry::ExpiryCycle;
    use crate::execution::testing::TestServer;

    /// Runs `work` and asserts that `work` advances only the sequence numbers of the slots of these keys.
    #[track_caller]
    fn expect_numbered(server: &mut TestServer, keys: &[&str], work: impl FnOnce(&mut TestServer)) {
        let before = server.engine.keyspace.sequences();
        work(server);
        let after = server.engine.keyspace.sequences();
        assert!(before.iter().zip(&after).all(|(before, after)| before <= after));
        let changed: BTreeSet<usize> = (0..before.len()).filter(|slot| before[*slot] != after[*slot]).collect();
        assert_eq!(changed, keys.iter().map(|key| SlotId::of_key(key.as_bytes()).index()).collect(), "{keys:?}");
    }

    #[test]
    fn changes_are_numbered_without_a_log() {
        for has_replicas in [false, true] {
            let mut server = TestServer::new();
            let engine = server.engine.clone();
            let _cursor = engine.change_feeds(|feeds| {
                feeds.set_log(None);
                has_replicas.then(|| feeds.start_replication_stream())
            });
            let cases: &[(&str, &[&str])] = &[
                ("SET a 1", &["a"]),
                ("GET a", &[]),
                ("MSET b 1 c 1", &["b", "c"]),
                ("SADD set member", &["set"]),
                ("SADD set member", &[]),
                ("SINTERSTORE target set", &["target"]),
                ("XADD stream * field value", &["stream"]),
                ("DEL missing a", &["a"]),
                ("RENAME b d", &["b", "d"]),
                ("MULTI", &[]),
                ("INCR c", &[]),
                ("EXEC", &["c"]),
                ("SWAPDB 0 1", &["c", "d", "set", "target", "stream"]),
                ("FLUSHALL", &["c", "d", "set", "target", "stream"]),
            ];
            for (line, keys) in cases {
                expect_numbered(&mut server, keys, |server| assert!(!server.run(line).starts_with('-'), "{line}"));
            }
            server.insert_expired(0, "expired");
            expect_numbered(&mut server, &["expired"], |server| drop(server.run("GET expired")));
            server.insert_expired(0, "expired");
            engine.keyspace.update_earliest_expiry(1);
            expect_numbered(&mut server, &["expired"], |server| {
                ExpiryCycle::default().run(&server.engine, ExpiryCycle::NO_LIMIT_US);
            });
        }
    }

    #[test]
    fn a_replica_that_removes_a_key_itself_is_no_exact_copy() {
        let mut server = TestServer::new();
        server.run("REPLICAOF 127.0.0.1 1");
        server.insert_expired(0, "old");
        server.engine.replication.role.local_expiries.add(0, b"old");
        assert!(!server.engine.is_inexact_copy());
        crate::engine::memory::expiry::expire_local_keys(&server.engine);
        assert!(server.data_set().is_empty() && server.engine.is_inexact_copy());
    }

    #[test]
    fn a_replica_over_its_memory_limit_is_an_exact_copy_until_it_evicts_a_key() {
        for has_log in [true, false] {
            let mut server = TestServer::new();
            if !has_log {
                server.engine.change_feeds(|feeds| feeds.set_log(None));
            }
            server.expect(&[("SET key value", "+OK\r\n"), ("REPLICAOF 127.0.0.1 1", "+OK\r\n")]);
            for (policy, evicts) in [("volatile-random", false), ("allkeys-random", true)] {
                server.run(&format!("CONFIG SET replica-ignore-maxmemory no maxmemory-policy {policy} maxmemory 1"));
                server.run("PING");
                assert_eq!((server.data_set().is_empty(), server.engine.is_inexact_copy()), (evicts, evicts));
            }
        }
    }

    #[test]
    fn a_log_gets_one_number_for_each_effect() {
        let mut server = TestServer::new();
        for line in ["SET a 1", "MSET a 2 a 3", "SADD a x", "DEL a", "DEL a"] {
            server.run(line);
        }
        let effects = server.captured_effects().iter().filter(|effect| effect.slot.is_some()).count();
        assert_eq!((effects, server.engine.keyspace.sequences().iter().sum::<u64>()), (4, 4));
    }
}

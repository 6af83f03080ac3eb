//! A server without a network, for unit tests and fuzzing of handlers. It has one engine and one worker, and several
//! clients can run command lines.
//!
//! ```ignore
//! let mut server = TestServer::new();
//! assert_eq!(server.run("SET key value"), "+OK\r\n");
//! assert_eq!(server.run_as(1, "GET key"), "$5\r\nvalue\r\n"); // a second client
//! assert_eq!(server.effects(), ["SET key value"]);
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::dispatch::BatchProgress;
use super::registry;
use super::{CommandLookup, Executor, RequestBatch};
use crate::base::hash::KeyHasher;
use crate::base::key_slot::SlotId;
use crate::base::quoting::split_arguments;
use crate::config::{Config, LiveConfig};
use crate::engine::clients::mailbox::MessageBuffer;
use crate::engine::clients::{ClientHandle, Peer};
use crate::engine::propagation::effect::MemorySink;
use crate::engine::{Engine, Session, Worker};
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::store::entry_table::CURSOR_END;
use crate::store::{DbIndex, Entry, StringEncoding};

/// Installs the command table, as programs do when they start.
pub fn install_commands() {
    crate::commands::install();
}

/// An effect that was propagated. The effects of a transaction are between two extra effects, `begin` and `end`. A
/// single effect has no `begin` and `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedEffect {
    /// `None` for `begin` and `end`.
    pub slot: Option<SlotId>,
    pub db: DbIndex,
    pub command: Vec<Vec<u8>>,
}

#[derive(Clone, Default)]
struct EffectRecorder(Arc<Mutex<Vec<CapturedEffect>>>);

impl EffectRecorder {
    fn push(&self, slot: Option<SlotId>, db: DbIndex, command: &[&[u8]]) {
        let command = command.iter().map(|argument| argument.to_vec()).collect();
        self.0.lock().push(CapturedEffect { slot, db, command });
    }
}

impl MemorySink for EffectRecorder {
    fn collect(&self, change: &SlotChange<'_>) {
        self.push(Some(change.slot), change.database, change.arguments);
    }

    fn collect_transaction(&self, parts: &TransactionBuffer) {
        if parts.len() > 1 {
            self.push(None, 0, &[b"begin"]);
        }
        for record in parts.records() {
            let command: Vec<&[u8]> = record.effect.arguments().collect();
            self.push(record.header.slot, record.header.database, &command);
        }
        if parts.len() > 1 {
            self.push(None, 0, &[b"end"]);
        }
    }
}

/// The content of a key, to compare data sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredKey {
    pub value: Vec<u8>,
    pub expiry_ms: Option<u64>,
    pub encoding: &'static str,
}

pub struct TestServer {
    pub engine: Arc<Engine>,
    pub executor: Executor,
    sessions: Vec<Session>,
    recorder: EffectRecorder,
}

impl Default for TestServer {
    fn default() -> TestServer {
        TestServer::new()
    }
}

impl TestServer {
    /// Creates a server with the default configuration.
    pub fn new() -> TestServer {
        TestServer::with_config(|_| ())
    }

    /// Creates a server. `change` can edit its configuration.
    pub fn with_config(change: impl FnOnce(&mut Config)) -> TestServer {
        TestServer::with_workers(1, change)
    }

    /// Like [`TestServer::with_config`], but the server has several workers. All commands run on the first one.
    pub fn with_workers(workers: usize, change: impl FnOnce(&mut Config)) -> TestServer {
        let mut config = Config::default();
        change(&mut config);
        let recorder = EffectRecorder::default();
        let hasher = KeyHasher::from_seed(1, 2);
        let engine = Arc::new(Engine::new(LiveConfig::new(config, None), workers, registry::count(), hasher));
        engine.change_feeds(|feeds| feeds.set_log(Some(Arc::new(recorder.clone()))));
        // A job could lock a slot while a command needs it. Without jobs, the first query builds the index.
        engine.run_no_index_jobs();
        engine.open_indexes();
        let executor = Executor::new(Worker::new(engine.clone(), 0), Arc::new(CommandLookup::with_default_names()));
        TestServer { engine, executor, sessions: Vec::new(), recorder }
    }

    /// Returns the session of a client. Creates the client if it does not exist.
    pub fn session(&mut self, client: usize) -> &mut Session {
        while self.sessions.len() <= client {
            let address = "127.0.0.1:1".parse().unwrap();
            let peer = Peer::Tcp { peer: address, local: address };
            let handle = Arc::new(ClientHandle::new(self.engine.clients.next_id(), peer, 0, 0, 0));
            self.engine.clients.add(handle.clone());
            self.sessions.push(Session::new(handle, &self.engine.users));
        }
        &mut self.sessions[client]
    }

    /// Disconnects all clients.
    pub fn disconnect(&mut self) {
        for mut session in self.sessions.drain(..) {
            session.unwatch(&self.engine, |_, _| false);
            session.stop_notifications(&self.engine);
            self.engine.clients.remove(&session.handle);
        }
    }

    /// Runs one command of the first client. Returns the reply.
    pub fn call(&mut self, args: &[&[u8]]) -> Vec<u8> {
        self.call_as(0, args)
    }

    /// Runs one command of a client. Returns the reply.
    pub fn call_as(&mut self, client: usize, args: &[&[u8]]) -> Vec<u8> {
        let (progress, out) = self.run_batch(client, args, &[args.len()]);
        assert_eq!(progress.completed, 1, "the command must wait");
        out
    }

    /// Runs a batch of a client. Returns the progress and all replies.
    pub fn run_batch(&mut self, client: usize, arguments: &[&[u8]], ends: &[usize]) -> (BatchProgress, Vec<u8>) {
        self.session(client);
        let mut out = Vec::new();
        let progress = self.executor.run(
            &mut self.sessions[client],
            &RequestBatch { arguments, request_ends: ends, raw: None },
            &mut out,
        );
        (progress, out)
    }

    /// Runs a command line of the first client, with the quoting rules of Redis. Returns the reply. Bytes that are not
    /// UTF-8 are replaced.
    pub fn run(&mut self, line: &str) -> String {
        self.run_as(0, line)
    }

    pub fn run_as(&mut self, client: usize, line: &str) -> String {
        let args = split_arguments(line.as_bytes()).expect("the quotes balance");
        let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        String::from_utf8_lossy(&self.call_as(client, &args)).into_owned()
    }

    /// Returns the reply to a blocked client, or `None` if it is still blocked.
    pub fn blocked_reply(&mut self, client: usize) -> Option<String> {
        let session = self.session(client);
        let reply = session.handle.receive(&mut MessageBuffer::default()).reply?;
        session.blocked_on = None;
        Some(String::from_utf8_lossy(&reply).into_owned())
    }

    /// Runs each command line and compares its reply.
    #[track_caller]
    pub fn expect(&mut self, lines: &[(&str, &str)]) {
        for (line, reply) in lines {
            assert_eq!(self.run(line), *reply, "{line}");
        }
    }

    /// Returns the messages that a client has received since the last call.
    pub fn messages(&mut self, client: usize) -> String {
        let mut messages = MessageBuffer::default();
        self.session(client).handle.receive_messages(&mut messages);
        String::from_utf8_lossy(&messages.chunks().collect::<Vec<_>>().concat()).into_owned()
    }

    /// Returns the effects since the last call.
    pub fn captured_effects(&mut self) -> Vec<CapturedEffect> {
        std::mem::take(&mut *self.recorder.0.lock())
    }

    /// Returns the effects since the last call as command lines.
    pub fn effects(&mut self) -> Vec<String> {
        let lines = self.captured_effects().into_iter();
        lines.map(|effect| String::from_utf8_lossy(&effect.command.join(&b' ')).into_owned()).collect()
    }

    /// Inserts a key that has already expired but is not removed yet.
    pub fn insert_expired(&mut self, db: DbIndex, key: &str) {
        let keyspace = &self.engine.keyspace;
        let (key, hasher) = (key.as_bytes(), keyspace.hasher());
        let hash = hasher.hash(key);
        let mut slot = keyspace.lock(SlotId::of_key(key));
        let mut db = slot.db_mut(db);
        if let Some(at) = db.find(hash, key) {
            drop(db.remove(at));
        }
        db.insert(hash, Entry::new_string(key, b"v", Some(1), StringEncoding::Auto, 0));
    }

    /// Returns all keys of all databases.
    pub fn data_set(&self) -> BTreeMap<(DbIndex, Vec<u8>), StoredKey> {
        let keyspace = &self.engine.keyspace;
        let mut keys = BTreeMap::new();
        for id in SlotId::all() {
            let slot = keyspace.lock(id);
            for (index, db) in slot.dbs() {
                let mut cursor = 0;
                while cursor < CURSOR_END {
                    cursor = db.scan(cursor as u32, keyspace.hasher(), |entry| {
                        let entry = entry.load().expect("each value is readable");
                        let (value, encoding) = (entry.value().to_vec(), entry.encoding_name());
                        let stored = StoredKey { value, expiry_ms: entry.expiry_ms(), encoding };
                        keys.insert((index, entry.key().to_vec()), stored);
                    });
                }
            }
        }
        keys
    }
}

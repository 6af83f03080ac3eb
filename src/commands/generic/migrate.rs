//! MIGRATE: moves keys to another server.
//!
//! While MIGRATE waits for the other server, only its client and clients that could use the same slots are delayed; see
//! [`crate::engine::cluster::migration`]. In a transaction or a script, the worker thread waits and keeps the slots locked.

use std::time::Duration;

use smallvec::{SmallVec, smallvec};

use super::delete_key;
use super::dump::configured_peer;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::commands::arguments::parse_integer;
use crate::engine::clients::session::{BlockedOn, ReplyMode};
use crate::engine::cluster::migration::{
    Credentials, MigrateJob, MigrateProgress, MigrateRequest, MigrateResult, MigratedKey,
};
use crate::engine::cluster::slots::MigratingSlots;
use crate::engine::propagation::effect::del_effect_bytes;
use crate::engine::{Session, Worker};
use crate::execution::blocking;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::effects;
use crate::execution::registry::{self, CommandId};
use crate::execution::{Executor, statistics};
use crate::log::space::Purpose;
use crate::rdb::convert::to_rdb_value;
use crate::rdb::payload;
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::UnreadableValue;
use crate::types::features::{Feature, FeatureSet};
use crate::types::peer::Product;

/// Timeout for calls whose timeout argument is 0 or negative.
const DEFAULT_TIMEOUT_MS: u64 = 1000;

const CONNECTION_ERROR: ReplyError = ReplyError::new("IOERR error or timeout connecting to the client");

/// Options of MIGRATE after the timeout.
#[derive(Default)]
struct MigrateOptions {
    is_copy: bool,
    replace: bool,
    credentials: Option<Credentials>,
    /// Index of the first key after KEYS.
    first_key: Option<usize>,
}

impl MigrateOptions {
    fn parse(cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<MigrateOptions, ReplyError> {
        let mut options = MigrateOptions::default();
        let mut at = 6;
        while at < args.len() {
            let left = args.len() - at - 1;
            match &args[at].to_ascii_lowercase()[..] {
                b"copy" => options.is_copy = true,
                b"replace" => options.replace = true,
                b"auth" if left >= 1 => {
                    cx.redact(at + 1);
                    options.credentials = Some(Credentials { user: None, password: args[at + 1].to_vec() });
                    at += 1;
                }
                b"auth2" if left >= 2 => {
                    cx.redact(at + 1);
                    cx.redact(at + 2);
                    options.credentials =
                        Some(Credentials { user: Some(args[at + 1].to_vec()), password: args[at + 2].to_vec() });
                    at += 2;
                }
                b"keys" if !args[3].is_empty() => {
                    return Err(ReplyError::new(
                        "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
                    ));
                }
                b"keys" => {
                    options.first_key = Some(at + 1);
                    break;
                }
                _ => return Err(ReplyError::Syntax),
            }
            at += 1;
        }
        Ok(options)
    }
}

/// MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password | AUTH2 username password] [KEYS key ...]
pub fn migrate(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let options = MigrateOptions::parse(cx, args)?;
    let timeout_ms = parse_integer(args[5])?;
    let db = parse_integer(args[4])?;
    let keys = options.first_key.map_or(&args[3..4], |at| &args[at..]);
    let is_valkey =
        cx.engine().cluster.read(|state| state.node_at(args[1], args[2]).map(|node| node.runs(Product::Valkey)));
    let configured = configured_peer(cx);
    let peer = is_valkey.flatten().map_or(configured, |is_valkey| configured.with(Feature::ValkeyRdb, is_valkey));
    let migrated_keys: Vec<_> = keys.iter().filter_map(|key| serialize_key(cx, key, peer)).collect::<Result<_, _>>()?;
    if migrated_keys.is_empty() {
        cx.reply.simple("NOKEY");
        return Ok(());
    }
    let request = MigrateRequest {
        host: args[1].to_vec(),
        port: args[2].to_vec(),
        credentials: options.credentials,
        db,
        timeout: Duration::from_millis(if timeout_ms > 0 { timeout_ms as u64 } else { DEFAULT_TIMEOUT_MS }),
        replace: options.replace,
        is_importing: cx.engine().cluster.is_enabled(),
        peer,
        keys: migrated_keys,
    };
    // The transport is missing if the program has no network layer.
    let transport = cx.engine().migrate_transport.get().ok_or(CONNECTION_ERROR)?;
    if cx.denies_blocking() {
        let result = transport.send_blocking(&request);
        if !options.is_copy {
            for migrated in transferred_keys(&request.keys, &result) {
                delete_key(cx, &migrated.key);
            }
        }
        return match result.error {
            None => {
                cx.reply.ok();
                Ok(())
            }
            Some(text) => Err(ReplyError::Text(text.into())),
        };
    }
    assert!(cx.keyspace.slots.has_serial_lock(), "no script with undeclared keys runs when a migration begins");
    let slots = request.keys.iter().map(|migrated_key| cx.keyspace.placement().slot(&migrated_key.key)).collect();
    let migrating_slots =
        MigratingSlots::begin(&cx.worker.engine, slots, |id, state| cx.keyspace.slots.slot(id).set_state(state, true));
    let no_reply = matches!(cx.session.reply_mode, ReplyMode::Off | ReplyMode::Skip);
    cx.session.blocked_on = Some(BlockedOn::Migrate { no_reply });
    transport.send_in_background(MigrateJob {
        request,
        is_copy: options.is_copy,
        error: None,
        db: cx.keyspace.db,
        client: cx.session.handle.clone(),
        protocol: cx.session.protocol,
        arguments: args.iter().map(|argument| argument.to_vec()).collect(),
        redacted: cx.session.redacted.clone(),
        command: cx.command.id.0,
        started: clock::ticks(),
        migrating_slots,
    });
    Ok(())
}

/// Returns a key with its present value as a DUMP payload, or `None` if the key does not exist.
fn serialize_key(cx: &mut Cx<'_>, key: &[u8], peer: FeatureSet) -> Option<Result<MigratedKey, UnreadableValue>> {
    let compressing = cx.config().rdbcompression;
    Some(cx.keyspace.read(key)?.load().map(|entry| {
        let payload = payload::encode_for(peer, to_rdb_value(entry), compressing);
        MigratedKey { key: key.to_vec(), payload, expiry_ms: entry.expiry_ms() }
    }))
}

/// Returns the keys that the target server has accepted.
fn transferred_keys<'a>(keys: &'a [MigratedKey], result: &'a MigrateResult) -> impl Iterator<Item = &'a MigratedKey> {
    keys.iter().zip(&result.accepted).filter(|(_, taken)| **taken).map(|(key, _)| key)
}

/// Ends a migration: deletes the keys that the target server has accepted, one by one, and replies to the client.
pub fn finish_migration(executor: &mut Executor, mut job: MigrateJob, mut result: MigrateResult) -> MigrateProgress {
    let engine = executor.worker.engine.clone();
    let shared_guard = executor.lock_shared(&engine);
    if shared_guard.is_none() || engine.pause.holds_migration() {
        return MigrateProgress::FinishLater(Box::new(job), result);
    }
    if engine.cluster.is_enabled() && engine.is_replica() && !job.is_copy {
        // This node became a replica before it deleted the keys. So its new primary still has the keys.
        result.accepted.clear();
        job.error.get_or_insert_with(|| "ERR This node became a replica, so it keeps the keys".into());
    }
    let (worker, lookup) = (&executor.worker, executor.lookup());
    job.error = job.error.take().or(result.error.take());
    for (migrated, must_delete) in job.request.keys.iter().zip(&mut result.accepted) {
        if job.is_copy || !*must_delete {
            continue;
        }
        let mut slots: SmallVec<[SlotId; 16]> = smallvec![engine.keyspace.placement(job.db).slot(&migrated.key)];
        let locked = blocking::with_locked_slots(worker, lookup, &mut slots, |cx| {
            cx.keyspace.db = job.db;
            let deleted = delete_migrated_key(cx, &migrated.key);
            for ready_key in cx.keyspace.notifications.take_ready_keys() {
                engine.slots.serve_after_migration(&ready_key);
            }
            deleted
        });
        let Ok(deleted) = locked else { return MigrateProgress::FinishLater(Box::new(job), result) };
        *must_delete = false;
        if let Err(error) = deleted {
            job.error.get_or_insert_with(|| error.text().into_owned());
        }
    }
    blocking::serve_after_unlock(worker, lookup, job.migrating_slots.end());
    reply_to_client(worker, job);
    MigrateProgress::Done
}

/// Deletes a key that the target server has accepted, if it still exists. The caller must hold the lock of the slot.
fn delete_migrated_key(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let db = cx.keyspace.db;
    let reserved = cx.keyspace.pending_effects.try_reserve(del_effect_bytes(key), Purpose::Removal);
    reserved.map_err(|error| effects::log_stopped_error(cx, error))?;
    let changes_before = cx.keyspace.changes;
    delete_key(cx, key);
    let changes = cx.keyspace.changes - changes_before;
    if changes > 0 || !cx.keyspace.pending_effects.is_empty() {
        effects::propagate_effect(cx, db, &[], changes)?;
    }
    Ok(())
}

fn reply_to_client(worker: &Worker, job: MigrateJob) {
    let mut text = Vec::new();
    let mut reply = ReplyWriter::new(&mut text, job.protocol);
    match job.error {
        None => reply.ok(),
        Some(error) => {
            let error = ReplyError::Text(error.into());
            reply.error(&error);
            worker.engine.statistics.count_error(error.code());
            worker.stats.commands[usize::from(job.command)].failed_calls.add(1);
        }
    }
    let mut session = Session::trusted(job.client);
    session.redacted = job.redacted;
    let args: SmallVec<[&[u8]; 8]> = job.arguments.iter().map(Vec::as_slice).collect();
    let command = registry::by_id(CommandId(job.command));
    let took_ns = clock::ticks().nanos_since(job.started);
    statistics::record_if_slow(worker, &session, command, &args, took_ns, worker.config());
    session.handle.send_request(|requests| requests.reply = Some(text));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use crate::engine::cluster::migration::MigrateTransport;
    use crate::execution::delays::DelayReason;
    use crate::execution::testing::TestServer;

    /// Stores background jobs until the test finishes them. Accepts all keys except the key `refused`.
    #[derive(Clone, Default)]
    struct FakeTransport(Arc<Mutex<Vec<MigrateJob>>>);

    impl MigrateTransport for FakeTransport {
        fn send_in_background(&self, job: MigrateJob) {
            self.0.lock().push(job);
        }

        fn send_blocking(&self, request: &MigrateRequest) -> MigrateResult {
            MigrateResult {
                accepted: request.keys.iter().map(|migrated_key| migrated_key.key != b"refused").collect(),
                error: None,
            }
        }

        fn idle_connections(&self) -> usize {
            0
        }

        fn close_idle(&self) {}
    }

    fn server() -> (TestServer, FakeTransport) {
        let (server, fake) = (TestServer::new(), FakeTransport::default());
        assert!(server.engine.migrate_transport.set(Box::new(fake.clone())).is_ok());
        (server, fake)
    }

    fn result_of(taken: &[bool]) -> MigrateResult {
        MigrateResult { accepted: taken.to_vec(), error: None }
    }

    #[test]
    fn errors_of_the_arguments() {
        let mut server = TestServer::new();
        server.run("SET k v");
        for (words, reply) in [
            ("h 1 k x x NOSUCH", "-ERR syntax error"),
            ("h 1 k x x AUTH", "-ERR syntax error"),
            ("h 1 k x x AUTH2 user", "-ERR syntax error"),
            (
                "h 1 k x x COPY KEYS a",
                "-ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
            ),
            ("h 1 k 0 x", "-ERR value is not an integer or out of range"),
            ("h 1 k x 0", "-ERR value is not an integer or out of range"),
            ("h 1 none 0 0", "+NOKEY"),
            ("h 1 \"\" 0 0 KEYS", "+NOKEY"),
            ("h 1 \"\" 0 0 REPLACE AUTH KEYS KEYS none k", "-IOERR error or timeout connecting to the client"),
        ] {
            assert_eq!(server.run(&format!("MIGRATE {words}")), format!("{reply}\r\n"), "{words}");
        }
    }

    #[test]
    fn accepted_keys_are_deleted_with_an_effect() {
        let (mut server, fake) = server();
        for line in ["MSET a 1 b 2 c 3", "PEXPIREAT b 4000000000000"] {
            server.run(line);
        }
        server.captured_effects();
        assert_eq!(server.run("MIGRATE h 1 \"\" 5 0 KEYS a b none c"), "");
        let job = fake.0.lock().pop().unwrap();
        let migrated_keys = &job.request.keys;
        assert_eq!(
            migrated_keys.iter().map(|migrated_key| &migrated_key.key[..]).collect::<Vec<_>>(),
            [b"a", b"b", b"c"]
        );
        assert_eq!((job.request.db, migrated_keys[1].expiry_ms), (5, Some(4_000_000_000_000)));
        assert!(server.blocked_reply(0).is_none());
        let mut result = result_of(&[true, false]);
        result.error = Some("IOERR gone".into());
        assert!(matches!(finish_migration(&mut server.executor, job, result), MigrateProgress::Done));
        assert_eq!(server.blocked_reply(0).unwrap(), "-IOERR gone\r\n");
        assert_eq!(server.effects(), ["DEL a"]);
        server.expect(&[("EXISTS a", ":0\r\n"), ("EXISTS b c", ":2\r\n")]);
        assert_eq!(server.engine.persistence.restrictions(), 0);
        assert!(SlotId::all().all(|id| server.engine.keyspace.lock(id).state().is_served()));
    }

    #[test]
    fn commands_on_migrating_slots_are_delayed() {
        let (mut server, fake) = server();
        server.run("MSET a 1 b 2");
        server.run("MIGRATE h 1 a 0 0");
        let is_delayed = |server: &mut TestServer, line: &str| {
            server.session(1);
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let mut session = Session::trusted(server.session(1).handle.clone());
            let batch = crate::execution::RequestBatch { arguments: &args, request_ends: &[args.len()], raw: None };
            let reason = server.executor.run(&mut session, &batch, &mut Vec::new()).delay_reason;
            // `Yield` only means that the time slice of the worker is over.
            reason.is_some_and(|reason| reason != DelayReason::Yield)
        };
        for (line, waits) in [
            ("GET a", true),
            ("MGET b a", true),
            ("FLUSHALL", true),
            ("FLUSHDB", true),
            ("SWAPDB 0 1", true),
            ("MIGRATE h 1 b 0 0", true),
            ("MIGRATE h 1 a 0 0", true),
            ("GET b", false),
            ("GET", false),
            ("PING", false),
            ("SCAN 0", false),
        ] {
            assert_eq!(is_delayed(&mut server, line), waits, "{line}");
        }
        let job = fake.0.lock().pop().unwrap();
        finish_migration(&mut server.executor, job, result_of(&[true]));
        assert!(!is_delayed(&mut server, "GET a"));
        // MIGRATE COPY delays the same commands.
        server.blocked_reply(0);
        server.run("MIGRATE h 1 b 0 0 COPY");
        assert!(is_delayed(&mut server, "DEL b"));
        let job = fake.0.lock().pop().unwrap();
        finish_migration(&mut server.executor, job, result_of(&[true]));
        assert_eq!(server.blocked_reply(0).unwrap(), "+OK\r\n");
        server.expect(&[("EXISTS b", ":1\r\n")]);
    }

    #[test]
    fn migrate_in_a_transaction_replies_immediately() {
        let (mut server, _) = server();
        server.run("MSET a 1 refused 2");
        server.captured_effects();
        server.expect(&[
            ("MULTI", "+OK\r\n"),
            ("MIGRATE h 1 \"\" 0 0 KEYS a refused", "+QUEUED\r\n"),
            ("EXISTS a refused", "+QUEUED\r\n"),
            ("EXEC", "*2\r\n+OK\r\n:1\r\n"),
        ]);
        assert_eq!(server.effects(), ["DEL a"]);
    }
}

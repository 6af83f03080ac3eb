//! Loads the cold values of a request before its handler runs.
//!
//! ```text
//! lock the slots --> a value is cold --> unlock, and begin to read --> the client waits --> lock again --> install --> run
//! ```
//! The worker serves other clients meanwhile. If a handler still meets a cold value, `CommandKeyspace` reads it under the
//! lock. This happens for keys that the arguments do not name, and if a value has become cold during the wait.

use super::context::Cx;
use super::delays::DelayReason;
use super::dispatch::NotRun;
use super::keys::{self, KeyPositions};
use super::queue;
use super::refusal::Refusal;
use super::registry::Command;
use super::spec::{IGNORES_VALUES, RUNS_QUEUE};
use crate::engine::cold_reads::ColdReads;
use crate::engine::command_keyspace::KeyLocation;
use crate::engine::memory::cooling::REQUEST_DIVISOR;
use crate::engine::{CommandKeyspace, Session, Worker};
use crate::store::DbIndex;
use crate::store::tiers::Tiers;

/// The later requests of a pipeline add values until a wait has this many bytes.
const READ_AHEAD_BYTES_MAX: u64 = 1 << 20;
/// Time after which a request tries again, if too many bytes were being read.
const RETRY_MS: u64 = 1;

/// Returns the keys of a call whose values its handler reads.
fn value_keys<'a>(
    command: &Command,
    db: DbIndex,
    args: &[&'a [u8]],
) -> impl Iterator<Item = (DbIndex, &'a [u8])> + use<'a> {
    let all = if command.has(IGNORES_VALUES) { Default::default() } else { keys::of_call(command, db, args) };
    let is_read = |flags| flags & keys::ACCESS != 0 || flags & (keys::OW | keys::RM) == 0;
    all.into_iter().filter(move |(.., flags)| is_read(*flags)).map(|(db, key, _)| (db, key))
}

/// Installs the values that were read for a request. Delays the request if others are missing. Its slots are locked.
#[inline(never)]
pub(super) fn load_for_request(cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<(), NotRun> {
    let Some(tiers) = cx.keyspace.shared_keyspace().tiers() else { return Ok(()) };
    if let KeyPositions::One(at) = cx.command.key_positions {
        let (key, db) = (args[usize::from(at)], cx.keyspace.db);
        let location = cx.keyspace.locate(key);
        let is_cold = |keyspace: &mut CommandKeyspace<'_>| {
            let db = keyspace.slots.slot(location.slot).db_or_empty(db);
            db.find(location.hash, key).is_some_and(|at| db.entry(at).is_cold())
        };
        if !cx.keyspace.slots.is_locked(location.slot) || !is_cold(&mut cx.keyspace) {
            tiers.note_use(location.hash);
            return Ok(());
        }
    }
    let mut reads = cx.session.cold_reads.take();
    let mut load = |(db, key): (DbIndex, &[u8])| load_key(&mut cx.keyspace, tiers, &mut reads, db, key);
    if cx.command.has(RUNS_QUEUE) {
        for (db, command, args) in queue::requests_with_databases(cx.session, &cx.worker.engine.keyspace) {
            value_keys(command, db, &args).for_each(&mut load);
        }
    } else {
        value_keys(cx.command, cx.session.db, args).for_each(load);
    }
    let may_wait = cx.worker.awaits_reads && !cx.session.cannot_be_delayed();
    let (bytes_max, must_obey) = (cx.worker.config().maxmemory / REQUEST_DIVISOR, cx.session.must_obey());
    cx.session.cold_reads = reads;
    let Some(reads) = cx.session.cold_reads.as_mut().filter(|reads| reads.wanted_bytes() > 0) else { return Ok(()) };
    let is_too_large = reads.wanted_bytes() > bytes_max.max(2 * tiers.limits.value_bytes_max as u64) && !must_obey;
    if may_wait && !is_too_large && !reads.has_waited(&cx.session.handle) {
        return Err(NotRun::Delayed(DelayReason::ColdValues));
    }
    reads.cancel_wanted();
    if is_too_large { Err(NotRun::Refused(Refusal::OutOfMemory)) } else { Ok(()) }
}

fn load_key(
    keyspace: &mut CommandKeyspace<'_>,
    tiers: &Tiers,
    reads: &mut Option<Box<ColdReads>>,
    db: DbIndex,
    key: &[u8],
) {
    let location =
        if db == keyspace.db { keyspace.locate(key) } else { KeyLocation::new(keyspace.shared_keyspace(), db, key) };
    if !keyspace.slots.is_locked(location.slot) {
        return;
    }
    let (now_ms, slot) = (keyspace.now_ms(), keyspace.slots.slot(location.slot));
    let Some(at) = slot.db_or_empty(db).find(location.hash, key) else { return };
    let entry = slot.db_or_empty(db).entry(at);
    let Some(position) = entry.position().filter(|_| !entry.is_expired(now_ms)) else {
        return tiers.note_use(location.hash);
    };
    let reads = reads.get_or_insert_default();
    if let Some(loaded) = reads.take(location.slot, position) {
        slot.install(db, at, loaded);
    }
    if let Some(value) = tiers.cold_value(location.slot, db, slot.db_or_empty(db).entry(at)) {
        reads.want(value);
    }
}

/// Begins the reads of a delayed request, and those of the `later` requests in its batch. Returns the delay.
pub(super) fn begin_reads<'a>(
    worker: &Worker,
    session: &mut Session,
    later: impl Iterator<Item = (&'static Command, &'a [&'a [u8]])>,
) -> DelayReason {
    let (keyspace, reads) =
        (&worker.engine.keyspace, session.cold_reads.as_mut().expect("the request has planned reads"));
    let later = later.filter(|(command, args)| command.spec.accepts(args.len()));
    for (db, key) in later.flat_map(|(command, args)| value_keys(command, session.db, args)) {
        if reads.wanted_bytes() >= READ_AHEAD_BYTES_MAX {
            break;
        }
        let location = KeyLocation::new(keyspace, db, key);
        if let Some(slot) = keyspace.slot(location.slot).try_lock()
            && let Some(at) = slot.db_or_empty(db).find(location.hash, key)
            && let Some(value) =
                slot.tiers().and_then(|it| it.cold_value(location.slot, db, slot.db_or_empty(db).entry(at)))
        {
            reads.want(value);
        }
    }
    match reads.begin(&worker.engine, worker.config().maxmemory, &session.handle) {
        true => DelayReason::ColdValues,
        false => DelayReason::OutputFull { delay_ms: RETRY_MS },
    }
}

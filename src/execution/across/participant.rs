//! Answers the messages of a coordinator, which come through a shard session.
//!
//! | message | command, after CLUSTER | reply |
//! |---|---|---|
//! | Hold | `PART HOLD id switches lease slots`, perhaps with `TXREAD LOOK part` | OK; the replies of the steps |
//! | Release | `PART RELEASE` | |
//! | Confirm | `TXREAD CONFIRM part time` | the replies of the steps |
//! | Apply | `TXWRITE APPLY part time` | the replies of the steps |
//! | Prepare | `TXWRITE PREPARE part patience shards` | the stage and the time of the record |
//! | Ask | `TXREAD ASK id shard` | the same, or null without a record |
//! | Commit | `TXEND COMMIT id shard time` | the same, and the replies of the steps |
//! | Abort | `TXEND ABORT id` | |
//! | | `TXEND FORGET id ...` | |
//!
//! A reply about a record waits until this is safe. If the primary changes meanwhile, the reply is UNKNOWN.
//! TXHOLD is PART HOLD for a hold that writes, so a pause delays it. TXREMOVE is TXWRITE for a part that only removes keys.
//! A message that is [`Declined`] has no effect.

use std::sync::Arc;

use super::checks::{check_part, copied_bytes, require_primary};
use super::part::{Part, StepKind};
use super::records;
use super::steps::{command_of, run_steps};
use crate::base::clock;
use crate::base::number::parse_u64;
use crate::cluster::transactions::TransactionId;
use crate::cluster::transactions::holds::{Claim, HeldSlots};
use crate::cluster::transactions::record::{RecordHead, Stage, TransactionRecord, decode_shards};
use crate::cluster::{NodeId, Topology};
use crate::engine::clients::session::BlockedOn;
use crate::engine::cluster::holds::Ticket;
use crate::engine::cluster::safe_wait::SafeWait;
use crate::engine::command_keyspace::{KnownKeys, Rerun};
use crate::engine::{Engine, Session, Worker};
use crate::execution::cold_values::value_keys;
use crate::execution::replication::unacknowledged;
use crate::execution::required_slots::RequiredSlots;
use crate::execution::spec::REMOVES;
use crate::execution::{CommandLookup, CommandResult, Cx, effects};
use crate::log::space::Purpose;
use crate::resp::{Protocol, ReplyError, ReplyWriter, raw_reply};
use crate::store::DbIndex;
use crate::types::features::Feature;

/// A committed record keeps replies up to this size, for a coordinator that loses its connection.
const KEPT_REPLY_BYTES_MAX: usize = 4 << 10;
/// A part waits for the clock of this node to reach its commit time, unless the clocks differ by more than this.
const CLOCK_WAIT_MS_MAX: u64 = 500;
/// Log space for a record without its body and its lists.
const RECORD_HEAD_BYTES: usize = 256;

pub(super) const ONLY_FOR_NODES: ReplyError = ReplyError::new("ERR Only the nodes of a cluster use this subcommand");

/// Why a shard does nothing. Apart from an error, the reply is a status or a set.
#[derive(Debug)]
pub enum Declined {
    /// Another ticket wants a slot.
    Busy,
    /// The hold has ended.
    Expired,
    /// This node does not serve the slots now.
    Retry,
    WatchChanged,
    /// A command has keys in a slot that is leaving and in one that stays. The target of the move could not repeat it.
    Apart,
    /// The keys of an open slot that are on another node.
    Moved(Vec<(NodeId, DbIndex, Vec<u8>)>),
    Error(ReplyError),
}

impl From<ReplyError> for Declined {
    fn from(error: ReplyError) -> Declined {
        Declined::Error(error)
    }
}

impl Declined {
    fn write(self, reply: &mut ReplyWriter<'_>) -> CommandResult {
        match self {
            Declined::Busy => reply.simple("BUSY"),
            Declined::Expired => reply.simple("EXPIRED"),
            Declined::Retry => reply.simple("RETRY"),
            Declined::WatchChanged => reply.simple("CHANGED"),
            Declined::Apart => reply.simple("APART"),
            Declined::Moved(keys) => {
                reply.raw(format!("~{}\r\n", 3 * keys.len()).as_bytes());
                for (node, db, key) in keys {
                    reply.bulk(node.as_bytes());
                    reply.integer(db.into());
                    reply.bulk(&key);
                }
            }
            Declined::Error(error) => return Err(error),
        }
        Ok(())
    }

    pub fn read(reply: &[u8]) -> Option<Declined> {
        let moved = |[node, db, key]: &[&[u8]; 3]| {
            let node = NodeId::parse(raw_reply::text(node)?)?;
            Some((node, raw_reply::integer(db)?.try_into().ok()?, raw_reply::text(key)?.to_vec()))
        };
        Some(match reply {
            b"+BUSY\r\n" => Declined::Busy,
            b"+EXPIRED\r\n" => Declined::Expired,
            b"+RETRY\r\n" => Declined::Retry,
            b"+CHANGED\r\n" => Declined::WatchChanged,
            b"+APART\r\n" => Declined::Apart,
            [b'~', ..] => Declined::Moved(
                Vec::from_iter(raw_reply::items(reply)).as_chunks().0.iter().filter_map(moved).collect(),
            ),
            [b'-', text @ .., b'\r', b'\n'] => Declined::Error(ReplyError::AlreadyCounted(text.to_vec())),
            _ => return None,
        })
    }
}

fn number(text: &[u8]) -> Result<u64, ReplyError> {
    parse_u64(text).ok_or(ReplyError::NotAnInteger)
}

fn record_of(engine: &Engine, id: TransactionId) -> Option<Arc<TransactionRecord>> {
    engine.catalog.current().transactions.get(&id).cloned()
}

/// The switches are `w` for a hold that writes, and `q` for one that may wait in the queue.
pub fn hold(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let ([_, _, id, switches, lease, slots], true) = (args, cx.session.is_shard_session()) else {
        return Err(ONLY_FOR_NODES);
    };
    let slots = HeldSlots::decode(slots).ok_or(ReplyError::Syntax)?;
    let claim = Claim { transaction: Some(number(id)?), slots, writes: switches.contains(&b'w') };
    cx.session.hold = None;
    let (ticket, is_granted) = Ticket::new(&cx.worker.engine, claim, number(lease)?, Some(&cx.session.handle));
    if is_granted {
        cx.reply.ok();
    } else if switches.contains(&b'q') {
        cx.session.blocked_on = Some(BlockedOn::Hold);
    } else {
        return Declined::Busy.write(&mut cx.reply);
    }
    cx.session.hold = Some(Box::new(ticket));
    Ok(())
}

/// Returns the locks for a command with the flag `USES_HOLD`.
#[inline(never)]
pub(in crate::execution) fn required_slots(engine: &Engine, session: &Session, args: &[&[u8]]) -> RequiredSlots {
    let slots = match args[2..] {
        [b"COMMIT" | b"ABORT", id, ..] => {
            parse_u64(id).and_then(|id| record_of(engine, id)?.claim()).map(|it| it.slots)
        }
        [b"ASK" | b"FORGET", ..] => None,
        _ => session.hold.as_ref().map(|hold| hold.claim.slots.clone()),
    };
    match slots {
        None => RequiredSlots::None,
        Some(HeldSlots::All) => RequiredSlots::All,
        // A script that has begun before the hold can still lock any slot.
        Some(slots) if engine.scripting.serial_lock.is_locked() => RequiredSlots::Serial(slots.listed().into()),
        Some(slots) => RequiredSlots::Several(slots.listed().into(), KnownKeys::default()),
    }
}

/// Calls `visit` with the keys whose values a message with the flag `USES_HOLD` reads, now or at its commit.
pub(in crate::execution) fn visit_value_keys(
    worker: &Worker,
    lookup: &CommandLookup,
    args: &[&[u8]],
    mut visit: impl FnMut((DbIndex, &[u8])),
) {
    let record;
    let bytes = match args[2..] {
        [b"LOOK" | b"CONFIRM" | b"APPLY" | b"PREPARE", part, ..] => Some(part),
        [b"COMMIT", id, ..] => {
            record = parse_u64(id).and_then(|id| record_of(&worker.engine, id));
            record.as_ref().filter(|it| it.head.stage == Stage::Prepared).map(|it| it.body())
        }
        _ => None,
    };
    for step in bytes.and_then(Part::decode).iter().flat_map(|part| &part.steps) {
        match (step.kind, command_of(lookup, step)) {
            _ if step.db >= worker.engine.keyspace.database_count() => {}
            (StepKind::Run | StepKind::Derived, Ok(Some(command))) => {
                value_keys(&worker.engine.keyspace, command, step.db, &step.words).for_each(&mut visit);
            }
            (StepKind::State | StepKind::Value | StepKind::Outline, _) => visit((step.db, step.words[0])),
            _ => {}
        }
    }
}

/// The handler of TXREAD, TXWRITE, TXREMOVE and TXEND.
pub fn answer(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if !cx.session.is_shard_session() {
        return Err(ONLY_FOR_NODES);
    }
    let start = cx.reply.len();
    let outcome = match args[2..] {
        [b"LOOK", part] => with_hold(cx, part, run_steps_and_propagate),
        [b"CONFIRM" | b"APPLY", part, time] => {
            let time_ms = number(time)?;
            if time_ms.abs_diff(cx.keyspace.wall_ms) <= CLOCK_WAIT_MS_MAX {
                cx.keyspace.set_time(time_ms);
            }
            with_hold(cx, part, run_steps_and_propagate)
        }
        [b"PREPARE", bytes, patience, shards] => {
            with_hold(cx, bytes, |cx, part| prepare(cx, (bytes, part), patience, shards))
        }
        [b"ASK", id, shard] => ask(cx, number(id)?, shard),
        [b"COMMIT", id, shard, time] => commit(cx, number(id)?, shard, number(time)?),
        [b"ABORT", id] => remove(cx, &[id], Stage::Prepared),
        [b"FORGET", ref ids @ ..] => remove(cx, ids, Stage::Committed),
        _ => Err(ReplyError::Syntax.into()),
    };
    if !matches!(args[2], b"LOOK" | b"COMMIT" | b"FORGET") {
        cx.session.hold = None;
    }
    if cx.config().replica_acks > 0 && outcome.is_ok() && cx.keyspace.slots.rerun.is_none() {
        unacknowledged::note_dependency(cx, cx.engine().feeds.replication_stream.acks.term());
    }
    outcome.or_else(|declined| {
        cx.reply.truncate(start);
        declined.write(&mut cx.reply)
    })
}

fn with_hold(
    cx: &mut Cx<'_>,
    part: &[u8],
    work: impl FnOnce(&mut Cx<'_>, &Part<'_>) -> Result<(), Declined>,
) -> Result<(), Declined> {
    let part = Part::decode(part).ok_or(ReplyError::Syntax)?;
    let hold = cx.session.hold.as_ref().filter(|hold| hold.begin_use()).ok_or(Declined::Expired)?;
    let slots = hold.claim.slots.clone();
    let outcome = check_part(cx, &slots, &part).and_then(|()| work(cx, &part));
    cx.session.hold.iter().for_each(|hold| hold.end_use());
    outcome
}

fn run_steps_and_propagate(cx: &mut Cx<'_>, part: &Part<'_>) -> Result<(), Declined> {
    let outcome = run_steps(cx, part);
    if !cx.keyspace.pending_effects.is_empty() {
        cx.worker.mark_propagated();
    }
    // A read that fails can have removed expired keys.
    cx.keyspace.propagate().map_err(|error| effects::log_stopped_error(cx, error))?;
    Ok(outcome?)
}

fn prepare(cx: &mut Cx<'_>, (bytes, part): (&[u8], &Part<'_>), patience: &[u8], shards: &[u8]) -> Result<(), Declined> {
    let (engine, shards) = (cx.engine(), decode_shards(shards).ok_or(ReplyError::Syntax)?);
    // This node must know each shard. A takeover would treat an unknown shard as a shard without a record.
    let topology = require_primary(engine)?;
    if !shards.iter().all(|shard| topology.primary_of_shard(*shard).is_some()) {
        return Err(Declined::Retry);
    }
    engine.check_newer_write(Feature::Transactions, cx.session)?;
    let Claim { transaction, slots, .. } = cx.session.hold.as_ref().expect("the hold is in use").claim.clone();
    let (id, stage, time_ms) = (transaction.ok_or(Declined::Expired)?, Stage::Prepared, clock::unix_ms());
    let record =
        TransactionRecord::new(RecordHead { id, stage, time_ms, patience_ms: number(patience)?, shards, slots }, bytes);
    // The effects of the part need about the same space again, and that of the values which it copies.
    let copied_bytes = copied_bytes(cx, part);
    let purpose = if cx.command.has(REMOVES) { Purpose::Removal } else { Purpose::Write };
    records::reserve(cx, 1, 2 * record.stored_form().len() + copied_bytes, purpose)?;
    let reply = state_reply(Some(&record), &[]);
    records::store(cx, vec![(id, Some(record))])?;
    reply_when_safe(cx, reply);
    Ok(())
}

fn require_shard(engine: &Engine, shard: &[u8]) -> Result<(), Declined> {
    let is_own = |topology: &Topology| topology.nodes()[usize::from(topology.myself())].shard_id.as_bytes() == shard;
    if is_own(&*require_primary(engine)?) { Ok(()) } else { Err(Declined::Retry) }
}

fn ask(cx: &mut Cx<'_>, id: TransactionId, shard: &[u8]) -> Result<(), Declined> {
    require_shard(cx.engine(), shard)?;
    if !cx.engine().cluster.holds.refuse(id) {
        return Err(Declined::Retry);
    }
    reply_when_safe(cx, state_reply(record_of(cx.engine(), id).as_deref(), &[]));
    Ok(())
}

fn commit(cx: &mut Cx<'_>, id: TransactionId, shard: &[u8], time_ms: u64) -> Result<(), Declined> {
    require_shard(cx.engine(), shard)?;
    let record = match record_of(cx.engine(), id) {
        Some(record) if record.head.stage == Stage::Prepared => record,
        other => {
            reply_when_safe(cx, state_reply(other.as_deref(), other.as_ref().map_or(&[], |it| it.body())));
            return Ok(());
        }
    };
    require_locks(cx, &record)?;
    // Later changes of the slots must have later times, or a backup of an earlier moment could split the transaction.
    if (1..=CLOCK_WAIT_MS_MAX).contains(&time_ms.saturating_sub(clock::unix_ms())) {
        cx.keyspace.slots.rerun = Some(Rerun::NextStep);
        return Ok(());
    }
    let part = Part::decode(record.body()).ok_or(ReplyError::Syntax)?;
    cx.keyspace.pending_effects.set_commit_time(time_ms);
    // The commit time is the latest time of all records. If it is far from this record's time, a clock is wrong.
    let is_plausible = time_ms.abs_diff(record.head.time_ms) <= CLOCK_WAIT_MS_MAX;
    cx.keyspace.set_time(if is_plausible { time_ms } else { record.head.time_ms });
    records::reserve(cx, 1, record.stored_form().len() + KEPT_REPLY_BYTES_MAX + RECORD_HEAD_BYTES, Purpose::Removal)?;
    let start = cx.reply.len();
    as_user(cx, part.user, |cx| run_steps(cx, &part))?;
    let replies = cx.reply.split_off(start);
    let body = if replies.len() <= KEPT_REPLY_BYTES_MAX { &replies[..] } else { &[] };
    let committed =
        TransactionRecord::new(RecordHead { stage: Stage::Committed, time_ms, ..record.head.clone() }, body);
    // The part has run, so the log must get the record. If the reservation fails, the append uses the last free space.
    let _ = records::reserve(cx, 1, committed.stored_form().len(), Purpose::Rest);
    let reply = state_reply(Some(&committed), &replies);
    records::store(cx, vec![(id, Some(committed))])?;
    reply_when_safe(cx, reply);
    Ok(())
}

/// Fails with [`Declined::Retry`] unless the command has locked all slots of the record. A lock is missing if the
/// record was stored after [`required_slots`] ran.
fn require_locks(cx: &Cx<'_>, record: &TransactionRecord) -> Result<(), Declined> {
    let (locked, slots) = (&cx.keyspace.slots, record.head.slots.listed());
    let has_locks = locked.has_all_locked() || !slots.is_empty() && slots.iter().all(|slot| locked.is_locked(*slot));
    if has_locks { Ok(()) } else { Err(Declined::Retry) }
}

/// The scripts of a part need the rights of its client, also if another coordinator commits it.
fn as_user<R>(cx: &mut Cx<'_>, name: &[u8], work: impl FnOnce(&mut Cx<'_>) -> R) -> R {
    if cx.session.logged_in_user().is_some_and(|user| *user.name == *name) {
        return work(cx);
    }
    let (users, mut other) = (&cx.engine().users, Session::trusted(cx.session.handle.clone()));
    users.get(name).into_iter().for_each(|user| other.log_in(user, users));
    other.db = cx.session.db;
    std::mem::swap(cx.session, &mut other);
    let result = work(cx);
    std::mem::swap(cx.session, &mut other);
    result
}

fn remove(cx: &mut Cx<'_>, ids: &[&[u8]], stage: Stage) -> Result<(), Declined> {
    require_primary(cx.engine())?;
    let (catalog, mut changes) = (cx.engine().catalog.current(), Vec::new());
    for id in ids {
        let Some(record) = catalog.transactions.get(&number(id)?).filter(|it| it.head.stage == stage) else { continue };
        if stage == Stage::Prepared {
            require_locks(cx, record)?;
        }
        changes.push((record.head.id, None));
    }
    if !changes.is_empty() {
        records::reserve(cx, changes.len(), 0, Purpose::Removal)?;
        records::store(cx, changes)?;
    }
    cx.reply.ok();
    Ok(())
}

fn state_reply(record: Option<&TransactionRecord>, replies: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(replies.len() + 48);
    let mut reply = ReplyWriter::new(&mut bytes, Protocol::Resp2);
    match record {
        Some(record) => {
            reply.array(2 + usize::from(!replies.is_empty()));
            reply.bulk(record.head.stage.name());
            reply.unsigned(record.head.time_ms);
            reply.raw(replies);
        }
        None => reply.null(),
    }
    bytes
}

fn reply_when_safe(cx: &mut Cx<'_>, reply: Vec<u8>) {
    cx.session.blocked_on = Some(BlockedOn::Safe(SafeWait::new(cx.engine(), reply)));
}

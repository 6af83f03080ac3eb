//! The handlers of FT._SHARD, with which other nodes ask this one.

use std::sync::Arc;

use cairn_search::{Decoder, Definitions, ItemName, Version};

use super::messages::{Question, ShardAnswer, Subject};
use crate::acl::selector::{READ, WRITE};
use crate::base::clock;
use crate::commands::catalog::merge_indexes;
use crate::commands::search::call::{Call, Deadline, Runner, run_in_role};
use crate::commands::search::define::Keys;
use crate::commands::search::info::State;
use crate::commands::search::matches::{Stop, wait_until_complete};
use crate::commands::search::purge::{prepare_removal, protect_kept_keys, remove_first_keys, remove_keys};
use crate::commands::search::readiness::{serving_index, with_definition_of};
use crate::commands::search::scan::Scan;
use crate::commands::search::sizes::Sizes;
use crate::commands::search::task::Task;
use crate::commands::search::{NO_INDEX, series};
use crate::engine::search::SlotAccess;
use crate::engine::search::exchange::Report;
use crate::engine::search::query_memory::Role;
use crate::engine::search::shards::DAMAGED_MESSAGE;
use crate::execution::acl_check::AllowedKeys;
use crate::execution::{CommandResult, Cx, effects, redirect, spec};
use crate::resp::ReplyError;
use crate::types::features::Feature;

/// After this time, a shard reports that it is still building the index.
const BUILD_WAIT_MS: u64 = 200;
pub(super) const OTHER_CHANGE: ReplyError =
    ReplyError::new("ERR another node has changed the indexes at the same time");
const TOO_LATE: ReplyError = ReplyError::new("TRYAGAIN A shard got the change too late, and has kept its keys");

/// Fails unless the caller may read all keys, because a coordinator sends the queries of all its users.
/// A change can add a temporary index, so its caller must also be allowed to write all keys.
fn check_caller(cx: &Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if !cx.engine().cluster.is_enabled() && !cx.session.is_from_primary_or_file() {
        Err(ReplyError::new("ERR This instance has cluster support disabled"))
    } else if AllowedKeys::of_call(cx.session, cx.command, args, READ).is_some() {
        Err(ReplyError::new("NOPERM This user may not read all keys"))
    } else if cx.command.has(spec::WRITE) && AllowedKeys::of_call(cx.session, cx.command, args, WRITE).is_some() {
        Err(ReplyError::new("NOPERM This user may not write all keys"))
    } else {
        Ok(())
    }
}

/// FT._SHARD DEFINITIONS digest
pub fn shard_definitions(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    check_caller(cx, args)?;
    write_report(cx, args[2], Version::default())
}

/// FT._SHARD PREPARE digest ballot
pub fn shard_prepare(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    check_caller(cx, args)?;
    let ballot = Decoder::read_all(args[3], Version::decode).ok_or(DAMAGED_MESSAGE)?;
    let promised = cx.engine().indexes.shards.promise.lock().request(ballot, clock::steady_ms());
    write_report(cx, args[2], promised)
}

fn write_report(cx: &mut Cx<'_>, digest: &[u8], promised: Version) -> CommandResult {
    let (engine, digest) = (cx.engine(), u64::from_le_bytes(digest.try_into().map_err(|_| DAMAGED_MESSAGE)?));
    let refusal = engine.check_newer_write(Feature::Search, cx.session).err();
    cx.reply.bulk(&Report::encode(&engine.catalog.committed().indexes, digest, refusal, promised));
    Ok(())
}

/// FT._SHARD COMMIT ballot definitions
pub fn shard_commit(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    check_caller(cx, args)?;
    let (ballot, definitions) =
        Decoder::read_all(args[2], Version::decode).zip(Definitions::decode(args[3])).ok_or(DAMAGED_MESSAGE)?;
    // The next promise must wait until the catalog has this result.
    let mut promise = cx.engine().indexes.shards.promise.lock();
    if !promise.finish(ballot) {
        return Err(OTHER_CHANGE);
    }
    merge(cx, args, &definitions)?;
    // The coordinator counts this node toward its majority. An earlier MERGE may have brought the result without a sync.
    if !definitions.is_empty() {
        effects::propagate_durably(cx)?;
    }
    cx.reply.bulk(b"");
    Ok(())
}

/// FT._SHARD MERGE definitions
pub fn shard_merge(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    check_caller(cx, args)?;
    merge(cx, args, &Definitions::decode(args[2]).ok_or(DAMAGED_MESSAGE)?)?;
    cx.reply.bulk(b"");
    Ok(())
}

/// If the definitions remove an expired index, also removes the keys that a PURGE has not reached in time.
fn merge(cx: &mut Cx<'_>, args: &[&[u8]], definitions: &Definitions) -> CommandResult {
    let newer = definitions.newer_than(&cx.engine().catalog.current().indexes);
    let mut purged = Vec::new();
    for live in cx.engine().indexes.all().iter() {
        if let Some((ballot, last_id)) = live.announced_expiry()
            && newer.version(&ItemName::Index(live.name.clone())) == Some(ballot)
            && !cx.session.is_from_primary_or_file()
        {
            purged.extend(prepare_removal(cx, args, (&live.name, Keys::Expire), last_id)?);
        }
    }
    protect_kept_keys(cx, newer.changes().map(|(name, _)| name), &purged);
    merge_indexes(cx, &newer)?;
    remove_keys(cx, &purged);
    Ok(())
}

/// FT._SHARD EXPIRING ballot index: if this change removes the index, its present keys must go with it.
pub fn shard_expiring(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let ballot = promised_ballot(cx, args)?;
    cx.engine().indexes.find(args[3]).ok_or(NO_INDEX)?.announce_expiry(ballot);
    cx.reply.bulk(b"");
    Ok(())
}

/// FT._SHARD PURGE ballot index: removes the keys of an index.
pub fn shard_purge(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let ballot = promised_ballot(cx, args)?;
    let expiry = cx.engine().indexes.find(args[3]).and_then(|live| live.announced_expiry());
    let removal = if expiry.is_some_and(|(announced, _)| announced == ballot) { Keys::Expire } else { Keys::Remove };
    if removal == Keys::Remove && remove_first_keys(cx, args, args[3])? {
        cx.engine().indexes.shards.promise.lock().request(ballot, clock::steady_ms());
        return Ok(());
    }
    let keys = prepare_removal(cx, args, (args[3], removal), u64::MAX)?;
    remove_keys(cx, &keys);
    // The drop of the index follows. A power failure must not bring the keys back without it.
    effects::propagate_durably(cx)?;
    cx.engine().indexes.shards.promise.lock().request(ballot, clock::steady_ms());
    cx.reply.bulk(b"");
    Ok(())
}

/// Returns the ballot of a command, if it still has the promise of this node.
fn promised_ballot(cx: &Cx<'_>, args: &[&[u8]]) -> Result<Version, ReplyError> {
    check_caller(cx, args)?;
    let ballot = Decoder::read_all(args[2], Version::decode).ok_or(DAMAGED_MESSAGE)?;
    // After another change, the name can belong to a new index. A temporary index can be in use again.
    let is_held = cx.engine().indexes.shards.promise.lock().is_held_by(ballot, clock::steady_ms());
    is_held.then_some(ballot).ok_or(TOO_LATE)
}

/// FT._SHARD INFO index
pub fn shard_info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    check_caller(cx, args)?;
    let state = State::of(cx.engine(), args[2]);
    cx.reply.bulk(&state.encode());
    Ok(())
}

/// FT._SHARD SIZES index
pub fn shard_sizes(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    check_caller(cx, args)?;
    run_in_role(cx, Role::Local, args, |runner, args, reply| {
        reply.bulk(&Sizes::of(runner, args[2])?.encode());
        Ok(())
    })
}

/// FT._SHARD QUERY question command argument [argument ...]
pub fn shard_query(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    check_caller(cx, args)?;
    let mut call = Call { reads_replicas: false, ..Call::new(cx, args) };
    let question = Question::decode(args[2], &mut call).ok_or(DAMAGED_MESSAGE)?;
    let is_valid = match question.subject {
        Subject::Index(_) => args.len() > 5,
        Subject::Series(subject) => subject.db < cx.keyspace.shared_keyspace().database_count(),
    };
    is_valid.then_some(()).ok_or(DAMAGED_MESSAGE)?;
    run_in_role(cx, Role::Local, args, move |runner, args, reply| {
        let answer = answer(&call, &question, runner, &args[3..], &Deadline::default())?;
        if let ShardAnswer::Part { bytes, .. } = &answer {
            runner.require_memory(bytes.len())?;
        }
        let message = answer.encode();
        drop(answer);
        reply.bulk(&message);
        Ok(())
    })
}

/// Computes the part of this node. `args` is the command of the client.
pub(super) fn answer(
    call: &Call,
    question: &Question,
    runner: &mut Runner<'_, '_>,
    args: &[&[u8]],
    deadline: &Deadline,
) -> Result<ShardAnswer, Stop> {
    let (engine, asked) = (runner.engine, &question.assignment);
    while !(runner.is_cancelled)() && !deadline.is_over() {
        let layout = engine.layout().expect("cluster mode is on");
        let has_role = !engine.is_replica() && layout.primary == layout.myself
            || call.reads_replicas && !redirect::lacks_shard_data(engine);
        if !has_role || redirect::check_readable(engine).is_err() || layout.answerable(asked).is_empty() {
            return Ok(ShardAnswer::NotServed);
        }
        let subject = match &question.subject {
            Subject::Index(subject) => subject,
            Subject::Series(subject) => {
                match series::shard_part(call, *subject, runner, args, (&layout, asked), deadline) {
                    Err(Stop::Outdated) => continue,
                    outcome => {
                        return outcome.map(|(bytes, remainder)| ShardAnswer::Part {
                            remainder,
                            bytes,
                            warnings: deadline.warnings(),
                        });
                    }
                }
            }
        };
        let catalog = engine.catalog.current();
        let named = catalog.indexes.get(&subject.name);
        let Some(named) =
            named.filter(|_| catalog.indexes.version(&ItemName::Index(subject.name.clone())) == Some(subject.version))
        else {
            return Ok(ShardAnswer::OtherVersion);
        };
        if named.definition.fingerprint() != subject.fingerprint {
            return Err(ReplyError::new(
                "ERR the shards have different definitions. Drop the index, and create it again",
            )
            .into());
        }
        // The indexes follow the catalog a moment later.
        let live = engine.indexes.find(&subject.name).filter(|live| Arc::ptr_eq(live.definition(), &named.definition));
        let Some(live) = live else { return Ok(ShardAnswer::NotServed) };
        let live = serving_index(live, named, (subject.kind, args), call.settings);
        let previous = with_definition_of(&live, named);
        let task = Task::parse(subject.kind, args, call.settings, previous.as_ref().unwrap_or(named))?;
        let end_ms = clock::steady_ms() + BUILD_WAIT_MS;
        let is_late = &|| clock::steady_ms() > end_ms || deadline.is_over();
        match runner.memory.ignore(|| wait_until_complete(engine, &live, &mut runner.access, is_late)) {
            Err(Stop::Interrupted) if matches!(runner.access, SlotAccess::Waiting(_)) => {
                return Ok(ShardAnswer::Building);
            }
            Err(Stop::Outdated) => continue,
            outcome => outcome?,
        }
        let read = |scan: &Scan<'_>, access: &mut SlotAccess<'_, '_>| task.part(scan, access);
        match Scan::run(call, runner, &live, task.selection(), deadline, Some(asked), read) {
            Err(Stop::Outdated) => {}
            outcome => {
                let (bytes, remainder) = outcome?;
                let remainder = remainder.expect("it has an assignment");
                return Ok(ShardAnswer::Part { remainder, bytes, warnings: deadline.warnings() });
            }
        }
    }
    Err(Stop::Interrupted)
}

/// SEARCH.CLUSTERREFRESH and TIMESERIES.REFRESHCLUSTER. The modules of Redis need them after each change of a cluster.
pub fn shards_refresh(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.ok();
    Ok(())
}

//! Changes the definitions on all shards. `engine/search/exchange.rs` describes how they spread.

use std::time::Duration;

use cairn_search::{Definitions, Version};

use super::shard::OTHER_CHANGE;
use crate::base::{clock, random};
use crate::cluster::NodeId;
use crate::commands::search::define::Plan;
use crate::engine::Engine;
use crate::engine::search::exchange::{self, Outcomes, Report};
use crate::engine::search::shards::ShardError;
use crate::execution::{CommandResult, Refusal};
use crate::resp::ReplyError;

/// A change waits this long for the changes of other nodes.
const WAIT_MS_MAX: u64 = 15_000;
/// The first and the highest limit for a random pause between two attempts. The limit doubles after each attempt.
const PAUSE_MS: [u64; 2] = [4, 200];

/// `make_plan` gets the newest definitions.
pub(in crate::commands::search) fn change_on_all_shards(
    engine: &Engine,
    make_plan: impl FnOnce(&Definitions) -> Result<Plan, ReplyError>,
) -> CommandResult {
    let _one_at_a_time = engine.indexes.shards.change_lock.lock();
    let (ballot, reports, mut newest) = collect_promises(engine)?;
    let changes = make_plan(&newest)
        .and_then(|plan| check_and_purge(engine, &plan, &reports, &newest, ballot).map(|()| plan.changes));
    if changes.as_ref().map_or(true, Vec::is_empty) {
        release(engine, &reports, ballot);
        return changes.map(drop);
    }
    newest.merge(&Definitions::of_changes(changes?, ballot));
    require_majority(&exchange::commit(engine, &reports, &newest, ballot))
        .map_err(|error| ReplyError::Bytes([error.bytes(), b". The change may still reach all shards"].concat()))
}

/// Returns a ballot that has the promises of all reachable primaries, their reports, and their newest definitions.
fn collect_promises(engine: &Engine) -> Result<(Version, Outcomes<Report>, Definitions), ReplyError> {
    let (mut highest, mut pause_ms, end_ms) = (Version::default(), PAUSE_MS[0], clock::steady_ms() + WAIT_MS_MAX);
    while clock::steady_ms() < end_ms {
        let (layout, catalog) = (engine.layout().expect("cluster mode is on"), engine.catalog.committed());
        let ballot = highest.max(catalog.indexes.highest_version()).next(clock::unix_ms(), random::below(u64::MAX));
        let reports = exchange::prepare(engine, layout.shards.keys().copied(), &catalog.indexes, ballot);
        let (newest, promised) =
            (exchange::newest(&catalog.indexes, &reports), reports.values().flatten().map(|it| it.promised));
        let majority = require_majority(&reports);
        if majority.is_ok() && promised.clone().all(|promised| promised == ballot) && newest.highest_version() < ballot
        {
            return Ok((ballot, reports, newest));
        }
        highest = promised.fold(ballot.max(newest.highest_version()), Version::max);
        release(engine, &reports, ballot);
        majority?;
        std::thread::sleep(Duration::from_millis(1 + random::below(pause_ms)));
        pause_ms = (2 * pause_ms).min(PAUSE_MS[1]);
    }
    Err(ReplyError::new("TRYAGAIN Other nodes are changing the indexes"))
}

/// Lets other changes begin. If this fails, they wait some seconds.
fn release(engine: &Engine, reports: &Outcomes<Report>, ballot: Version) {
    exchange::commit(engine, reports, &Definitions::default(), ballot);
}

/// Fails if a node cannot apply the plan. Otherwise removes the keys of an index, if the plan asks for that.
fn check_and_purge(
    engine: &Engine,
    plan: &Plan,
    reports: &Outcomes<Report>,
    newest: &Definitions,
    ballot: Version,
) -> CommandResult {
    let mut refusals = reports.values().flatten().filter_map(|report| report.refusal.clone());
    if let Some(refusal) = refusals.next().filter(|_| plan.adds_definition()) {
        return Err(refusal);
    }
    let Some(name) = &plan.purged else { return Ok(()) };
    exchange::update(engine, reports, newest).into_values().collect::<Result<(), _>>()?;
    let ask_each = |subcommand: &[u8]| {
        let ballot = exchange::encode_ballot(ballot);
        let send = |node: &NodeId| (*node, engine.ask_shard(*node, &[subcommand, &ballot, name]));
        let pending: Vec<_> = reports.keys().map(send).collect();
        pending.into_iter().map(|(node, wait)| wait(&|| engine.seems_failed(node)).map(drop)).collect::<Vec<_>>()
    };
    let purge = || ask_each(b"PURGE");
    if plan.is_expiry {
        ask_each(b"EXPIRING").into_iter().collect::<Result<(), _>>()?;
    }
    // A second round is needed, because a key can move to a shard that is already done.
    let first = purge();
    if plan.is_expiry && first.iter().any(Result::is_ok) {
        // The index must not stay with a part of its keys. A late shard removes its keys together with the index.
        purge();
        return Ok(());
    }
    // The index stays until all its keys are gone. So after an error, the user can repeat the command.
    first.into_iter().collect::<Result<(), _>>()?;
    // The first round can take longer than the promises last.
    for report in exchange::prepare(engine, reports.keys().copied(), newest, ballot).into_values() {
        (report?.promised == ballot).then_some(()).ok_or(OTHER_CHANGE)?;
    }
    Ok(purge().into_iter().collect::<Result<(), _>>()?)
}

/// Fails unless most primaries have succeeded, and none has replied with an error.
fn require_majority<T>(outcomes: &Outcomes<T>) -> CommandResult {
    let errors = || outcomes.values().filter_map(|outcome| outcome.as_ref().err());
    match errors().find(|error| matches!(error, ShardError::Failed(_))) {
        None if 2 * errors().count() < outcomes.len() => Ok(()),
        refusal => Err(refusal.or(errors().next()).map_or(Refusal::SlotNotServed.into(), |error| error.clone().into())),
    }
}

//! Changes the definitions on all shards. `engine/search/exchange.rs` describes how they spread.

use cairn_search::Definitions;

use crate::base::{clock, random};
use crate::cluster::NodeId;
use crate::commands::search::define::Plan;
use crate::engine::Engine;
use crate::engine::search::exchange::{self, Outcomes};
use crate::engine::search::shards::ShardError;
use crate::execution::{CommandResult, redirect};
use crate::resp::ReplyError;

/// `make_plan` gets the newest definitions.
pub(in crate::commands::search) fn change_on_all_shards(
    engine: &Engine,
    make_plan: impl FnOnce(&Definitions) -> Result<Plan, ReplyError>,
) -> CommandResult {
    let _one_at_a_time = engine.indexes.shards.change_lock.lock();
    let (layout, catalog) = (engine.layout().expect("cluster mode is on"), engine.catalog.current());
    let reports = exchange::fetch(engine, layout.shards.keys().copied(), &catalog.indexes);
    require_majority(&reports)?;
    let mut newest = exchange::newest(&catalog.indexes, &reports);
    let plan = make_plan(&newest)?;
    if plan.changes.is_empty() {
        return Ok(());
    }
    let mut refusals = reports.values().flatten().filter_map(|report| report.refusal.clone());
    if let Some(refusal) = refusals.next().filter(|_| plan.adds_definition()) {
        return Err(refusal);
    }
    if let Some(name) = &plan.purged {
        // The index stays until all its keys are gone. So after an error, the user can repeat the command.
        exchange::update(engine, &reports, &newest).into_values().collect::<Result<(), _>>()?;
        // In the first round, a key can move to a shard that is already done.
        for _ in 0..2 {
            let send = |node: &NodeId| (*node, engine.ask_shard(*node, &[b"PURGE", name]));
            for (node, wait) in layout.shards.keys().map(send).collect::<Vec<_>>() {
                wait(&|| engine.seems_failed(node))?;
            }
        }
    }
    newest.merge(&newest.with_new_versions(plan.changes, clock::unix_ms(), random::below(u64::MAX)));
    require_majority(&exchange::update(engine, &reports, &newest))
        .map_err(|error| ReplyError::Bytes([error.bytes(), b". The change may still reach all shards"].concat()))
}

/// Fails unless most primaries have succeeded, and none has replied with an error.
fn require_majority<T>(outcomes: &Outcomes<T>) -> CommandResult {
    let errors = || outcomes.values().filter_map(|outcome| outcome.as_ref().err());
    match errors().find(|error| matches!(error, ShardError::Failed(_))) {
        None if 2 * errors().count() < outcomes.len() => Ok(()),
        refusal => Err(refusal.or(errors().next()).map_or(redirect::NOT_SERVED, |error| error.clone().into())),
    }
}

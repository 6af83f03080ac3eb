//! Deletes samples, and corrects the destinations of their rules.

use std::sync::Arc;

use cairn_series::{Aggregator, Error, Rule, Sample, Series};

use super::links::{self, Links};
use super::operation::Operation;
use super::options::parse_span;
use super::{find, peek};
use crate::config::special_values::KeyspaceEvents;
use crate::execution::effects::{add_replica_command, reserve_log_space};
use crate::execution::{CommandResult, Cx};
use crate::types::features::Feature;

/// A valid rule before the delete.
struct OldRule {
    destination: Arc<[u8]>,
    /// The start of the open bucket.
    open: Option<u64>,
    /// The newest bucket of the destination before the deleted span.
    finished: Option<Sample>,
}

fn open_bucket(rule: &Rule) -> Option<u64> {
    rule.latest().map(|open| open.timestamp)
}

/// TS.DEL key from to
pub fn del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, (from, to)) = (args[1], parse_span(args[2], args[3])?);
    let log_bytes = links::removal_log_bytes(find(cx, key)?, key);
    let valid = Links::lock_valid(cx, key)?;
    reserve_log_space(cx, args, log_bytes)?;
    let series = find(cx, key)?;
    let (rules, old_newest) = (series.rules().to_vec(), series.newest());
    let expired: Vec<_> = rules.iter().filter(|rule| series.has_expired_bucket(rule, from)).collect();
    if expired.iter().any(|rule| valid.destinations.iter().any(|destination| &destination[..] == rule.destination())) {
        return Err(Error::ExpiredBucket.into());
    } else if !expired.is_empty() {
        // A rule without a destination must not prevent the delete.
        links::remove_broken(cx, key, &valid)?;
    }
    let mut is_valid = valid.destination_test();
    let describe = |rule: &Rule| OldRule {
        destination: rule.destination().into(),
        open: open_bucket(rule),
        finished: peek(cx, rule.destination()).and_then(|destination| destination.bucket_before(rule, from)),
    };
    let old_rules: Vec<_> = rules.iter().filter(|rule| is_valid(rule.destination())).map(describe).collect();
    let outcome = Operation::Delete(from, to).run(cx, key)?;
    links::apply_changes(cx, key, outcome.changes, false)?;
    let removes_newest = old_newest.is_some_and(|newest| (from..=to).contains(&newest.timestamp));
    for old in &old_rules {
        let series = find(cx, key)?;
        let rule = series.rule(&old.destination).expect("a delete keeps the valid rules");
        let finished = old.finished.filter(|finished| removes_newest && series.must_resume(rule, *finished));
        if differs_in_redis(series, rule, old, removes_newest) {
            cx.engine().on_newer_write(Feature::OwnWrites);
        }
        if let Some(finished) = finished {
            let outcome = Operation::Resume(&old.destination, finished).run(cx, key)?;
            links::apply_changes(cx, key, outcome.changes, false)?;
        }
    }
    add_replica_command(cx, args);
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.del", key);
    cx.reply.unsigned(outcome.deleted_count as u64);
    Ok(())
}

/// Returns true if Redis can give the rule another state for this delete. A replica with Redis then needs a full sync.
/// The README of `cairn-series` lists the cases.
fn differs_in_redis(series: &Series, rule: &Rule, old: &OldRule, removes_newest: bool) -> bool {
    let shows_expired_samples = removes_newest && series.settings().retention_ms > 0;
    let opens_other_bucket =
        open_bucket(rule) != old.open && open_bucket(rule) != old.finished.map(|finished| finished.timestamp);
    shows_expired_samples
        || opens_other_bucket
        || old.open.is_none()
        || rule.aggregator() == Aggregator::TimeWeightedAverage
}

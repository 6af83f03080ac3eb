//! Deletes samples, and corrects the destinations of their rules.

use cairn_series::{Aggregator, Error, Rule, Series};

use super::links::{self, Links};
use super::operation::Operation;
use super::options::parse_span;
use super::{find, peek};
use crate::config::special_values::KeyspaceEvents;
use crate::execution::effects::{add_replica_command, reserve_log_space};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::types::features::Feature;

/// TS.DEL key from to
pub fn del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, (from, to)) = (args[1], parse_span(args[2], args[3])?);
    let log_bytes = links::removal_log_bytes(find(cx, key)?, key);
    let valid = Links::lock_valid(cx, key)?;
    reserve_log_space(cx, args, log_bytes)?;
    let series = find(cx, key)?;
    let expired: Vec<_> = series.rules().iter().filter(|rule| series.has_expired_bucket(rule, from)).collect();
    if expired.iter().any(|rule| valid.destinations.iter().any(|destination| &destination[..] == rule.destination())) {
        return Err(Error::ExpiredBucket.into());
    } else if !expired.is_empty() {
        // A rule without a destination must not prevent the delete.
        links::remove_broken(cx, key, &valid)?;
    }
    let count = delete(cx, key, (from, to), &valid)?;
    add_replica_command(cx, args);
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.del", key);
    cx.reply.unsigned(count as u64);
    Ok(())
}

/// Returns the number of deleted samples. If Redis can give a rule another state, its replicas get a full sync.
/// The README of `cairn-series` lists these cases.
fn delete(cx: &mut Cx<'_>, key: &[u8], (from, to): (u64, u64), valid: &Links) -> Result<usize, ReplyError> {
    let open_bucket = |rule: &Rule| rule.latest().map(|open| open.timestamp);
    let (series, mut is_valid) = (find(cx, key)?, valid.destination_test());
    let old_rules: Vec<_> = series.rules().iter().filter(|rule| is_valid(rule.destination())).cloned().collect();
    let old_newest = series.newest().map(|newest| newest.timestamp);
    // If expired samples return, Redis can differ, because it has kept a different number of them.
    let oldest_timestamps = |cx: &mut Cx<'_>| -> Vec<_> {
        let keys = old_rules.first().map(|_| key).into_iter().chain(old_rules.iter().map(Rule::destination));
        keys.map(|key| peek(cx, key).and_then(Series::oldest).map_or(u64::MAX, |oldest| oldest.timestamp)).collect()
    };
    let old_oldest = oldest_timestamps(cx);
    let outcome = Operation::Delete(from, to).run(cx, key)?;
    let mut differs = false;
    for old in &old_rules {
        // If its open bucket has lost all samples, Redis opens the newest bucket of the destination.
        let (open, first) =
            (find(cx, key)?.rule(old.destination()).and_then(open_bucket), old.buckets().around(from).start);
        let finished = peek(cx, old.destination()).and_then(|destination| destination.timestamp_before(first));
        differs |= open != open_bucket(old) && open != Some(first) && open != finished;
        differs |= old.latest().is_none() && old_newest.is_some();
        differs |= old.aggregator() == Aggregator::TimeWeightedAverage && Some(from) <= old_newest;
    }
    links::apply_changes(cx, key, outcome.changes, false)?;
    if differs || oldest_timestamps(cx).iter().zip(&old_oldest).any(|(new, old)| new < old) {
        cx.engine().on_newer_write(Feature::OwnWrites);
    }
    Ok(outcome.deleted_count)
}

//! Deletes samples, and corrects the destinations of their rules.

use cairn_series::{Aggregator, Error, Rule};

use super::copies::write_error;
use super::links::{self, Links};
use super::operation::Operation;
use super::options::parse_span;
use super::{find, peek};
use crate::config::special_values::KeyspaceEvents;
use crate::execution::effects::add_replica_command;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;

/// TS.DEL key from to
pub fn del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, (from, to)) = (args[1], parse_span(args[2], args[3])?);
    find(cx, key)?;
    let valid = Links::lock_valid(cx, key)?;
    let series = find(cx, key)?;
    let expired: Vec<_> = series.rules().iter().filter(|rule| series.has_expired_bucket(rule, from)).collect();
    if expired.iter().any(|rule| valid.destinations.iter().any(|destination| &destination[..] == rule.destination())) {
        return Err(write_error(cx, key, Error::ExpiredBucket));
    }
    if !expired.is_empty() {
        // A rule without a destination must not prevent the delete.
        links::remove_broken(cx, key, &valid)?;
    }
    let count = delete(cx, key, (from, to), &valid)?;
    add_replica_command(cx, args);
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.del", key);
    cx.reply.unsigned(count as u64);
    Ok(())
}

/// Returns the number of deleted samples.
fn delete(cx: &mut Cx<'_>, key: &[u8], (from, to): (u64, u64), valid: &Links) -> Result<usize, ReplyError> {
    let (series, mut is_valid) = (find(cx, key)?, valid.destination_test());
    let old_rules: Vec<_> = series.rules().iter().filter(|rule| is_valid(rule.destination())).cloned().collect();
    let old_newest = series.newest().map(|newest| newest.timestamp);
    let mut outcome = Operation::Delete(from, to).run(cx, key)?;
    for (old, newest) in old_rules.iter().filter_map(|old| Some((old, old_newest?))) {
        outcome.rules.may_differ_in_redis |= may_differ_in_redis(cx, key, old, (from, to), newest)?;
    }
    links::apply_results(cx, key, outcome.rules)?;
    Ok(outcome.deleted_count)
}

/// Returns true if a delete can give a rule another state in Redis. The README of `cairn-series` lists these cases.
/// The source already shows the delete, and the destination does not.
fn may_differ_in_redis(
    cx: &mut Cx<'_>,
    key: &[u8],
    old_rule: &Rule,
    (from, to): (u64, u64),
    old_newest: u64,
) -> Result<bool, ReplyError> {
    let open_bucket = |rule: &Rule| rule.latest().map(|open| open.timestamp);
    let is_first_write = old_rule.latest().is_none();
    let reaches_open_bucket = from <= old_newest && Some(to) >= open_bucket(old_rule);
    if is_first_write || (old_rule.aggregator() == Aggregator::TimeWeightedAverage && reaches_open_bucket) {
        return Ok(true);
    }
    let open = peek(cx, key)?.and_then(|source| open_bucket(source.rule(old_rule.destination())?));
    // If its open bucket has lost all samples, Redis opens the newest bucket of the destination.
    let first_changed = old_rule.buckets().around(from).start;
    let last_unchanged = peek(cx, old_rule.destination())?.and_then(|it| it.timestamp_before(first_changed));
    Ok(![open_bucket(old_rule), Some(first_changed), last_unchanged].contains(&open))
}

//! An *operation* changes one series and no other key. The log stores it as TS._EDIT, which only Cairn has.
//!
//! ```text
//! TS._EDIT key ADD timestamp value policy | DELETE from to        in a source; the results of its rules are dropped
//!              CLOSE timestamp value | UPSERT timestamp value | REMOVE from to        in a destination
//!              RULE destination aggregator duration alignment | UNRULE destination | RENAME destination new
//!              SOURCE [key]
//! ```
//! A value is the 8 little-endian bytes of a double. The timestamp of ADD can be negative.

use cairn_series::{Added, Aggregator, Buckets, DuplicatePolicy, Edit, Error, RuleResults, Sample, Series};
use smallvec::SmallVec;

use super::MISSING;
use super::copies::{watch_expired_samples, write_error};
use crate::base::number::{DecimalText, parse_i64, parse_u64};
use crate::engine::propagation::effect::Effect;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::series::{series_mut, series_value};
use crate::store::{ValueType, lazyfree};
use crate::types::features::Feature;
use crate::types::series::{HEAD, LOAD_COMMAND, PART};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operation<'a> {
    Add(Sample, DuplicatePolicy),
    Delete(u64, u64),
    Apply(Edit),
    AddRule(&'a [u8], Aggregator, Buckets),
    RemoveRule(&'a [u8]),
    RenameDestination(&'a [u8], &'a [u8]),
    SetSource(Option<&'a [u8]>),
}

#[derive(Default)]
pub(super) struct Outcome {
    /// The timestamp of the newest sample, if IGNORE has dropped the new one.
    pub ignored: Option<u64>,
    pub deleted_count: usize,
    pub rules: RuleResults,
}

impl<'a> Operation<'a> {
    fn parse(words: &[&'a [u8]]) -> Option<Operation<'a>> {
        let sample = |timestamp, value: &[u8]| {
            let value = f64::from_le_bytes(value.try_into().ok()?);
            Some(Sample { timestamp: parse_i64(timestamp)?.cast_unsigned(), value })
        };
        let span = |from, to| parse_u64(from).zip(parse_u64(to));
        Some(match *words {
            [b"ADD", timestamp, value, policy] => {
                Operation::Add(sample(timestamp, value)?, DuplicatePolicy::from_name(policy)?)
            }
            [b"DELETE", from, to] => Operation::Delete(parse_u64(from)?, parse_u64(to)?),
            [b"CLOSE", timestamp, value] => Operation::Apply(Edit::Close(sample(timestamp, value)?)),
            [b"UPSERT", timestamp, value] => Operation::Apply(Edit::Upsert(sample(timestamp, value)?)),
            [b"REMOVE", from, to] => {
                let (from, to) = span(from, to).filter(|(from, to)| from <= to)?;
                Operation::Apply(Edit::Delete(from..=to))
            }
            [b"RULE", destination, aggregator, duration, alignment] => {
                let buckets = Buckets::new(parse_u64(duration)?, parse_u64(alignment)?).ok()?;
                Operation::AddRule(destination, Aggregator::from_name(aggregator)?, buckets)
            }
            [b"UNRULE", destination] => Operation::RemoveRule(destination),
            [b"RENAME", old, new] => Operation::RenameDestination(old, new),
            [b"SOURCE"] => Operation::SetSource(None),
            [b"SOURCE", key] => Operation::SetSource(Some(key)),
            _ => return None,
        })
    }

    /// Calls `visit` with the arguments after the key.
    fn with_words(&self, visit: impl FnOnce(&[&[u8]])) {
        let text = |number: u64| DecimalText::new(number as i64);
        match self {
            Operation::Add(Sample { timestamp, value }, policy) => {
                visit(&[b"ADD", text(*timestamp).as_bytes(), &value.to_le_bytes(), policy.name().as_bytes()])
            }
            Operation::Delete(from, to) => visit(&[b"DELETE", text(*from).as_bytes(), text(*to).as_bytes()]),
            Operation::Apply(Edit::Close(Sample { timestamp, value })) => {
                visit(&[b"CLOSE", text(*timestamp).as_bytes(), &value.to_le_bytes()])
            }
            Operation::Apply(Edit::Upsert(Sample { timestamp, value })) => {
                visit(&[b"UPSERT", text(*timestamp).as_bytes(), &value.to_le_bytes()])
            }
            Operation::Apply(Edit::Delete(span)) => {
                visit(&[b"REMOVE", text(*span.start()).as_bytes(), text(*span.end()).as_bytes()])
            }
            Operation::AddRule(destination, aggregator, buckets) => {
                let (duration, alignment) = (text(buckets.duration_ms()), text(buckets.alignment()));
                visit(&[b"RULE", destination, aggregator.name().as_bytes(), duration.as_bytes(), alignment.as_bytes()])
            }
            Operation::RemoveRule(destination) => visit(&[b"UNRULE", destination]),
            Operation::RenameDestination(old, new) => visit(&[b"RENAME", old, new]),
            Operation::SetSource(None) => visit(&[b"SOURCE"]),
            Operation::SetSource(Some(key)) => visit(&[b"SOURCE", key]),
        }
    }

    fn apply(&self, series: &mut Series) -> Result<Outcome, Error> {
        let mut outcome = Outcome::default();
        match *self {
            Operation::Add(sample, policy) => match series.add(sample, policy)? {
                Added::Stored(results) => outcome.rules = results,
                Added::Ignored { newest_timestamp } => outcome.ignored = Some(newest_timestamp),
            },
            Operation::Delete(from, to) => {
                let deleted = series.delete(from, to)?;
                (outcome.deleted_count, outcome.rules) = (deleted.sample_count, deleted.rules);
            }
            Operation::Apply(ref edit) => series.apply(edit)?,
            Operation::AddRule(destination, aggregator, buckets) => {
                series.add_rule(destination, aggregator, buckets)?
            }
            Operation::RemoveRule(destination) => _ = series.remove_rule(destination),
            Operation::RenameDestination(old, new) => _ = series.rename_destination(old, new),
            Operation::SetSource(key) => series.set_source(key),
        }
        Ok(outcome)
    }

    fn run_unlogged(&self, cx: &mut Cx<'_>, key: &[u8]) -> Result<Outcome, ReplyError> {
        let outcome = cx.keyspace.edit(key, ValueType::TimeSeries, |entry| {
            let outcome = series_mut(entry).write_and_trim(key, |series| self.apply(series));
            (outcome.as_ref().is_ok_and(|outcome| outcome.ignored.is_none()).into(), outcome)
        });
        let outcome = outcome?.ok_or(MISSING)?.map_err(|error| write_error(cx, key, error))?;
        cx.engine().on_newer_write(Feature::TimeSeries);
        Ok(outcome)
    }

    /// Changes the key and gives the log its effect. Replicas get nothing.
    pub fn run(&self, cx: &mut Cx<'_>, key: &[u8]) -> Result<Outcome, ReplyError> {
        let run = |cx: &mut Cx<'_>| self.run_unlogged(cx, key);
        let outcome = match self {
            Operation::Delete(from, _) => watch_expired_samples(cx, key, Some(*from), run),
            Operation::Apply(Edit::Delete(span)) => watch_expired_samples(cx, key, Some(*span.start()), run),
            _ => run(cx),
        }?;
        if outcome.ignored.is_none() {
            self.log(cx, key);
        }
        Ok(outcome)
    }

    /// Gives the log the effect of an operation that has changed the key.
    #[inline]
    pub fn log(&self, cx: &mut Cx<'_>, key: &[u8]) {
        if cx.keyspace.pending_effects.are_needed() {
            self.with_words(|words| log(cx, "TS._EDIT", key, words));
        }
    }
}

/// Gives the log an effect in place of the running command.
fn log(cx: &mut Cx<'_>, name: &str, key: &[u8], words: &[&[u8]]) {
    cx.keyspace.effect = Effect::Commands(Vec::new());
    if cx.keyspace.pending_effects.are_logged() {
        let command: SmallVec<[&[u8]; 8]> = [name.as_bytes(), key].iter().chain(words).copied().collect();
        cx.keyspace.add_log_effect(cx.keyspace.locate(key).slot, cx.keyspace.db, &command);
    }
}

/// Stores a series without samples, and gives the log its effect.
pub(super) fn store_new(cx: &mut Cx<'_>, key: &[u8], series: Series) -> CommandResult {
    let head = series.head();
    store(cx, key, series)?;
    log(cx, LOAD_COMMAND, key, &[HEAD, &head]);
    Ok(())
}

fn store(cx: &mut Cx<'_>, key: &[u8], series: Series) -> CommandResult {
    cx.engine().begin_newer_write(Feature::TimeSeries, cx.session)?;
    let entry = series_value(series).into_entry(key, None, cx.keyspace.new_key_lru());
    cx.keyspace.put(entry).map(lazyfree::free_entry);
    Ok(())
}

/// TS._EDIT key operation [argument ...]
pub fn edit(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    Operation::parse(&args[2..]).ok_or(ReplyError::Syntax)?.run_unlogged(cx, args[1])?;
    finish_own_write(cx);
    Ok(())
}

/// TS._LOAD key HEAD | PART bytes
pub fn load(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match args[2] {
        HEAD => store(cx, args[1], Series::from_head(args[3])?)?,
        PART => {
            let outcome = cx.keyspace.edit(args[1], ValueType::TimeSeries, |entry| {
                let outcome = series_mut(entry).load_part(args[3]);
                (outcome.is_ok().into(), outcome)
            });
            outcome?.ok_or(MISSING)??;
        }
        _ => return Err(ReplyError::Syntax),
    }
    finish_own_write(cx);
    Ok(())
}

fn finish_own_write(cx: &mut Cx<'_>) {
    if cx.keyspace.pending_effects.are_replicated() || cx.session.is_from_primary() {
        cx.engine().on_newer_write(Feature::OwnWrites);
    }
    cx.reply.ok();
}

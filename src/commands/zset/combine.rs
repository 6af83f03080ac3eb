//! Handlers of unions, intersections and differences of sorted sets and sets.

use super::replies::{self, limits};
use crate::base::double::parse_double;
use crate::commands::arguments::{ArgumentReader, parse_integer};
use crate::engine::messages::notify;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::rebuild_commands::prepare_result_effect;
use crate::resp::ReplyError;
use crate::store::lazyfree;
use crate::store::listpack::Element;
use crate::store::set::SetRef;
use crate::store::zset::{SortedMembers, ZsetBuilder, ZsetRef};
use crate::store::{EntryRef, ValueType};

#[derive(Clone, Copy, PartialEq, Eq)]
enum ZsetOperation {
    Union,
    Intersection,
    Difference,
}

/// How the scores of a member are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// Like `Sum`, but each score counts as 1.
    Count,
}

impl Aggregate {
    fn weigh(self, score: f64, weight: f64) -> f64 {
        if self == Aggregate::Count { weight } else { weight * score }
    }

    fn apply(self, one: f64, other: f64) -> f64 {
        match self {
            // The sum of infinities with different signs is 0.
            Aggregate::Sum | Aggregate::Count => number_or_zero(one + other),
            // The comparisons keep `one` in two special cases: 0 versus -0, and if `other` is NaN (infinity times
            // weight 0).
            Aggregate::Min if other < one => other,
            Aggregate::Max if other > one => other,
            Aggregate::Min | Aggregate::Max => one,
        }
    }
}

fn number_or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// Parsed arguments of a call.
struct CombineRequest<'a> {
    operation: ZsetOperation,
    keys: &'a [&'a [u8]],
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    /// Maximum number of members to count. 0 means no limit.
    limit: i64,
}

/// What the command does with the result. This determines the accepted options.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ResultUse {
    Reply,
    Store,
    Count,
}

impl<'a> CombineRequest<'a> {
    /// Parses `numkeys key [key ...]` and the options from index `first` on. Checks the types of the keys before the
    /// options.
    fn parse(
        cx: &mut Cx<'_>,
        args: &'a [&'a [u8]],
        first: usize,
        operation: ZsetOperation,
        result_use: ResultUse,
    ) -> Result<CombineRequest<'a>, ReplyError> {
        let count = parse_integer(args[first])?;
        if count < 1 {
            let name = &cx.command.full_name;
            return Err(ReplyError::Text(format!("ERR at least 1 input key is needed for '{name}' command").into()));
        }
        let rest = &args[first + 1..];
        let keys = usize::try_from(count).ok().and_then(|count| rest.get(..count)).ok_or(ReplyError::Syntax)?;
        for key in keys {
            if let Some(entry) = cx.keyspace.read(key) {
                InputSet::of(entry.load()?)?;
            }
        }
        let mut this = CombineRequest {
            operation,
            keys,
            weights: vec![1.0; keys.len()],
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit: 0,
        };
        let mut reader = ArgumentReader::from(rest, keys.len());
        while !reader.is_done() {
            this.parse_option(&mut reader, result_use);
        }
        reader.finish().map(|()| this)
    }

    fn parse_option(&mut self, reader: &mut ArgumentReader<'_>, result_use: ResultUse) {
        let weighs = self.operation != ZsetOperation::Difference && result_use != ResultUse::Count;
        if weighs && reader.accept_option_with("WEIGHTS", self.keys.len()) {
            for weight in &mut self.weights {
                *weight = parse_double(reader.next_bytes()).unwrap_or_else(|| {
                    reader.fail(ReplyError::new("ERR weight value is not a float"));
                    0.0
                });
            }
        } else if weighs && reader.accept_option("AGGREGATE") {
            self.aggregate = if reader.accept_word("SUM") {
                Aggregate::Sum
            } else if reader.accept_word("MIN") {
                Aggregate::Min
            } else if reader.accept_word("MAX") {
                Aggregate::Max
            } else if reader.accept_word("COUNT") {
                Aggregate::Count
            } else {
                return reader.fail(ReplyError::Syntax);
            };
        } else if result_use == ResultUse::Reply && reader.accept_word("WITHSCORES") {
            self.with_scores = true;
        } else if result_use == ResultUse::Count && reader.accept_option("LIMIT") {
            let error = ReplyError::new("ERR LIMIT can't be negative");
            self.limit = reader.next_i64_or(error.clone());
            if self.limit < 0 {
                reader.fail(error);
            }
        } else {
            reader.fail(ReplyError::Syntax);
        }
    }

    /// Returns the inputs with their weights, in the order in which they are combined.
    fn weighted_inputs<'s>(&self, cx: &'s Cx<'_>) -> Result<Vec<(InputSet<'s>, f64)>, ReplyError> {
        let source = |key: &&[u8]| cx.keyspace.loaded_entry(key).map_or(Ok(InputSet::Missing), InputSet::of);
        let sources = self.keys.iter().map(source).collect::<Result<Vec<_>, _>>()?;
        let mut weighted: Vec<_> = sources.into_iter().zip(self.weights.iter().copied()).collect();
        if self.operation != ZsetOperation::Difference {
            weighted.sort_by_key(|(source, _)| source.len());
        }
        Ok(weighted)
    }

    fn combine(&self, cx: &Cx<'_>) -> Result<SortedMembers, ReplyError> {
        let sources = self.weighted_inputs(cx)?;
        let mut builder = ZsetBuilder::default();
        match self.operation {
            ZsetOperation::Union => {
                for (source, weight) in &sources {
                    source.for_each_member(|member, score| {
                        let score = number_or_zero(self.aggregate.weigh(score, *weight));
                        builder.add_or_combine(score, member, |one, other| self.aggregate.apply(one, other));
                        true
                    });
                }
            }
            ZsetOperation::Intersection => self.intersect(&sources, |member, score| {
                builder.add_or_combine(score, member, |_, score| score);
                true
            }),
            ZsetOperation::Difference => {
                let (first, others) = (&sources[0], &sources[1..]);
                if !self.keys[1..].contains(&self.keys[0]) {
                    first.0.for_each_member(|member, score| {
                        if !others.iter().any(|(other, _)| other.score(member).is_some()) {
                            builder.add_or_combine(score, member, |_, score| score);
                        }
                        true
                    });
                }
            }
        }
        Ok(builder.finish())
    }

    /// Calls `visit` with each member of the intersection and its score, until `visit` returns false.
    fn intersect(&self, sources: &[(InputSet<'_>, f64)], mut visit: impl FnMut(&[u8], f64) -> bool) {
        let Some(((first, weight), others)) = sources.split_first() else { return };
        first.for_each_member(|member, score| {
            let mut sum = number_or_zero(self.aggregate.weigh(score, *weight));
            for (other, weight) in others {
                let Some(score) = other.score(member) else { return true };
                sum = self.aggregate.apply(sum, self.aggregate.weigh(score, *weight));
            }
            visit(member, sum)
        });
    }
}

/// Input of an operation.
enum InputSet<'a> {
    Missing,
    Set(SetRef<'a>),
    Zset(ZsetRef<'a>),
}

impl<'a> InputSet<'a> {
    fn of(entry: EntryRef<'a>) -> Result<InputSet<'a>, ReplyError> {
        match entry.value_type() {
            ValueType::Set => Ok(InputSet::Set(SetRef::new(entry))),
            ValueType::Zset => Ok(InputSet::Zset(ZsetRef::new(entry))),
            _ => Err(ReplyError::WrongType),
        }
    }

    fn len(&self) -> u64 {
        match self {
            InputSet::Missing => 0,
            InputSet::Set(set) => set.len() as u64,
            InputSet::Zset(zset) => zset.len(),
        }
    }

    /// Returns the score of a member. In a set, each member has the score 1.
    fn score(&self, member: &[u8]) -> Option<f64> {
        match self {
            InputSet::Missing => None,
            InputSet::Set(set) => set.contains(Element::from_text(member)).then_some(1.0),
            InputSet::Zset(zset) => zset.score(member),
        }
    }

    /// Calls `visit` with each member and its score, until `visit` returns false.
    fn for_each_member(&self, mut visit: impl FnMut(&[u8], f64) -> bool) {
        match self {
            InputSet::Missing => {}
            InputSet::Set(set) => {
                set.iter().all(|member| visit(&member.text(), 1.0));
            }
            InputSet::Zset(zset) => {
                zset.iter().all(|(member, score)| visit(&member, score));
            }
        }
    }
}

// ---- replies ------------------------------------------------------------------------------------------------------

/// ZUNION numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX | COUNT] [WITHSCORES]
pub fn zunion(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_result(cx, args, ZsetOperation::Union)
}

/// ZINTER. Has the arguments of ZUNION.
pub fn zinter(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_result(cx, args, ZsetOperation::Intersection)
}

/// ZDIFF numkeys key [key ...] [WITHSCORES]
pub fn zdiff(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_result(cx, args, ZsetOperation::Difference)
}

fn reply_result(cx: &mut Cx<'_>, args: &[&[u8]], operation: ZsetOperation) -> CommandResult {
    let combination = CombineRequest::parse(cx, args, 1, operation, ResultUse::Reply)?;
    let result = combination.combine(cx)?;
    replies::write_members_header(&mut cx.reply, result.len(), combination.with_scores);
    for (score, member) in result.iter() {
        replies::write_member(&mut cx.reply, member, score, combination.with_scores);
    }
    Ok(())
}

/// ZINTERCARD numkeys key [key ...] [LIMIT limit]
pub fn zintercard(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let combination = CombineRequest::parse(cx, args, 1, ZsetOperation::Intersection, ResultUse::Count)?;
    let (mut count, limit) = (0, combination.limit);
    combination.intersect(&combination.weighted_inputs(cx)?, |_, _| {
        count += 1;
        count != limit
    });
    cx.reply.integer(count);
    Ok(())
}

// ---- stored results -----------------------------------------------------------------------------------------------

/// ZUNIONSTORE destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM | MIN | MAX | COUNT]
pub fn zunionstore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    combine_and_store(cx, args, ZsetOperation::Union, "zunionstore")
}

/// ZINTERSTORE. Has the arguments of ZUNIONSTORE.
pub fn zinterstore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    combine_and_store(cx, args, ZsetOperation::Intersection, "zinterstore")
}

/// ZDIFFSTORE destination numkeys key [key ...]
pub fn zdiffstore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    combine_and_store(cx, args, ZsetOperation::Difference, "zdiffstore")
}

fn combine_and_store(cx: &mut Cx<'_>, args: &[&[u8]], operation: ZsetOperation, event: &'static str) -> CommandResult {
    let result = CombineRequest::parse(cx, args, 2, operation, ResultUse::Store)?.combine(cx)?;
    store_zset(cx, args, result, event)
}

/// Stores the result at the destination `args[1]` and replaces an existing key. If the result is empty, removes the
/// existing key and stores nothing. Replies with the number of members.
pub fn store_zset(cx: &mut Cx<'_>, args: &[&[u8]], result: SortedMembers, event: &'static str) -> CommandResult {
    let (key, db, len) = (args[1], cx.keyspace.db, result.len());
    if result.is_empty() {
        let removed = cx.keyspace.remove(key);
        if removed.is_some() {
            cx.keyspace.notify(notify::GENERIC, "del", key);
            cx.keyspace.effect.set(db, &[b"DEL", key]);
        }
        lazyfree::free_entry(removed);
    } else {
        let entry = result.into_value(limits(cx)).into_entry(key, None, cx.keyspace.new_key_lru());
        let effect = prepare_result_effect(cx, entry.view(), key);
        lazyfree::free_entry(cx.keyspace.put(entry));
        cx.keyspace.notify(notify::ZSET, event, key);
        cx.keyspace.effect = effect;
    }
    cx.reply.integer(len as i64);
    Ok(())
}

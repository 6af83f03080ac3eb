//! The links between the source and the destination of a rule.
//!
//! A link is *valid* while both keys name each other. Otherwise it is *broken*, and has no effect. So DEL, expiry and
//! eviction need not look at the other key, and a rule works again after both keys have moved. As in Redis, a copy has
//! no links, and RENAME removes the broken links. Otherwise the new name could make them valid.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_series::{Aggregator, Buckets, Edit, RuleResults, Sample, Series};

use super::copies::note_other_series_result;
use super::operation::Operation;
use super::options::parse_rule;
use super::{find, peek};
use crate::base::number::DecimalText;
use crate::commands::redis_copies::{note_key_like_option, note_other_result};
use crate::config::special_values::KeyspaceEvents;
use crate::engine::Engine;
use crate::execution::effects::add_replica_command;
use crate::execution::linked_slots::LINKED_WRITE_MARKER;
use crate::execution::spec::WRITE;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::DbIndex;
use crate::store::series::series_mut;
use crate::store::{Entry, ValueType};

pub const SPLIT_RULE: ReplyError =
    ReplyError::new("TRYAGAIN The keys of a rule are on two nodes while their slot moves");
const SPLIT_RULE_IN_TRANSACTION: ReplyError =
    ReplyError::new("ERR The keys of a rule are on two nodes while their slot moves");

/// The keys that a series names.
#[derive(Default)]
pub struct Links {
    pub(super) source: Option<Arc<[u8]>>,
    pub(super) destinations: Vec<Arc<[u8]>>,
}

impl Links {
    /// Returns the valid and the broken links of a key. Returns `None` if it has no links, or is not a series.
    pub fn named_by(cx: &mut Cx<'_>, key: &[u8]) -> Result<Option<Links>, ReplyError> {
        let series = peek(cx, key)?.filter(|series| series.source().is_some() || !series.rules().is_empty());
        Ok(series.map(|series| Links {
            source: series.source().map(Arc::from),
            destinations: series.rules().iter().map(|rule| rule.destination().into()).collect(),
        }))
    }

    /// Locks the linked keys, and returns the valid links.
    pub fn lock(mut self, cx: &mut Cx<'_>, key: &[u8]) -> Result<Links, ReplyError> {
        for other in self.source.iter().chain(&self.destinations) {
            if cx.may_link(key, other) {
                cx.lock_linked_key(other)?;
                if cx.command.has(WRITE) {
                    check_not_moving(cx, other)?;
                }
            }
        }
        if let Some(source) = self.source.take()
            && is_source(cx, &source, key)?
        {
            self.source = Some(source);
        }
        for destination in std::mem::take(&mut self.destinations) {
            if linked_destination(cx, key, &destination)?.is_some() {
                self.destinations.push(destination);
            }
        }
        Ok(self)
    }

    pub(super) fn lock_valid(cx: &mut Cx<'_>, key: &[u8]) -> Result<Links, ReplyError> {
        Links::named_by(cx, key)?.unwrap_or_default().lock(cx, key)
    }

    /// Leaves out a key that is about to be replaced.
    pub fn without(mut self, key: &[u8]) -> Links {
        self.source.take_if(|source| &source[..] == key);
        self.destinations.retain(|destination| &destination[..] != key);
        self
    }

    /// Returns a function that tells if a destination is in this list. Call it for each rule, in the order of the rules.
    pub(super) fn destination_test(&self) -> impl FnMut(&[u8]) -> bool {
        let mut valid = self.destinations.iter().peekable();
        move |key| valid.next_if(|next| &next[..] == key).is_some()
    }

    /// If the value is a series, removes each of its links that is not in `self`.
    pub fn keep_only(&self, entry: &mut Entry) {
        if entry.view().has_type(ValueType::TimeSeries) {
            series_mut(entry).set_source(self.source.as_deref());
            series_mut(entry).retain_rules(self.destination_test());
        }
    }

    /// Gives the linked keys the new name of a series.
    pub fn follow_rename(&self, cx: &mut Cx<'_>, from: &[u8], to: &[u8]) -> CommandResult {
        // Redis keeps a rule for the replaced key, so it can have several rules for one destination.
        // If that destination is renamed, only one of these rules gets the new name there.
        let rules = self.source.as_ref().map_or(Ok(None), |source| peek(cx, source))?.map_or(&[][..], Series::rules);
        if rules.iter().filter(|rule| [from, to].contains(&rule.destination())).count() > 1 {
            note_other_result(cx, to);
        }
        let sources = self.source.iter().map(|key| (key, Operation::RenameDestination(from, to)));
        let destinations = self.destinations.iter().map(|key| (key, Operation::SetSource(Some(to))));
        for (key, operation) in sources.chain(destinations) {
            operation.run(cx, key)?;
            note_linked_write(cx, from, key);
        }
        Ok(())
    }
}

/// Fails if a linked key may be on the other node of a move.
fn check_not_moving(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let is_checked = cx.engine().cluster.is_enabled() && !cx.session.is_from_primary_or_file();
    if is_checked && !cx.keyspace.exists(key) && moves_key_by_key(cx.engine(), cx.keyspace.db, key) {
        // After TRYAGAIN, a client would repeat the earlier writes of its transaction or script.
        return Err(if cx.in_exec { SPLIT_RULE_IN_TRANSACTION } else { SPLIT_RULE });
    }
    Ok(())
}

/// Returns true if this shard exports or imports the slot of `key` with MIGRATE.
pub fn moves_key_by_key(engine: &Engine, db: DbIndex, key: &[u8]) -> bool {
    engine.layout().is_some_and(|layout| layout.moves_key_by_key(engine.keyspace.placement(db).slot(key)))
}

/// Returns true if `source` has a rule for `key`. The caller has locked its slot.
fn is_source(cx: &mut Cx<'_>, source: &[u8], key: &[u8]) -> Result<bool, ReplyError> {
    Ok(cx.may_link(key, source) && peek(cx, source)?.is_some_and(|series| series.rule(key).is_some()))
}

/// Returns the series `destination`, if it names `key` as its source. The caller has locked its slot.
fn linked_destination<'a>(
    cx: &'a mut Cx<'_>,
    key: &[u8],
    destination: &[u8],
) -> Result<Option<&'a Series>, ReplyError> {
    if !cx.may_link(key, destination) {
        return Ok(None);
    }
    Ok(peek(cx, destination)?.filter(|series| series.source() == Some(key)))
}

/// Applies the results of the rules of `source`. Their destinations are locked.
pub(super) fn apply_results(cx: &mut Cx<'_>, source: &[u8], results: RuleResults) -> CommandResult {
    if results.may_differ_in_redis {
        note_other_series_result(cx, source);
    }
    for change in results.changes {
        let destination = &change.destination;
        if let Some(series) = linked_destination(cx, source, destination)? {
            let Some(edit) = change.edit_for(series) else { continue };
            // Redis can refuse or misplace a bucket if the destination has a negative timestamp.
            if series.has_negative_timestamps() {
                note_other_result(cx, destination);
            }
            let has_event = matches!(edit, Edit::Close(_));
            Operation::Apply(edit).run(cx, destination)?;
            note_linked_write(cx, source, destination);
            if has_event {
                cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.add:dest", destination);
            }
        } else if cx.may_link(source, destination) && !cx.keyspace.exists(destination) {
            // With `import-mode`, an expired key stays until it is written. A replica would apply the change to it.
            cx.keyspace.remove(destination);
        }
    }
    Ok(())
}

/// Prevents a rewind after a write to a slot that the command does not name. A replica also keeps a flag, because a
/// primary with Redis sends no marker.
pub(super) fn note_linked_write(cx: &mut Cx<'_>, named: &[u8], changed: &[u8]) {
    let placement = cx.keyspace.placement();
    if placement.slot(named) != placement.slot(changed) {
        if cx.session.is_standalone() {
            cx.engine().note_undeclared_keys(cx.keyspace.db);
        }
        add_replica_command(cx, &[LINKED_WRITE_MARKER.as_bytes(), changed]);
        if cx.session.must_obey() {
            cx.engine().replication.has_linked_writes.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns the open bucket of the rule that writes to a key.
pub(super) fn latest(cx: &mut Cx<'_>, key: &[u8]) -> Result<Option<Sample>, ReplyError> {
    let source = peek(cx, key)?.and_then(Series::source).map(<[u8]>::to_vec);
    let Some(source) = source.filter(|source| cx.may_link(key, source)) else { return Ok(None) };
    cx.lock_linked_key(&source)?;
    check_not_moving(cx, &source)?;
    Ok(peek(cx, &source)?.and_then(|source| source.rule(key)?.latest()))
}

/// Removes each link of a key that is not in `valid`, so that it cannot become valid later.
pub(super) fn remove_broken(cx: &mut Cx<'_>, key: &[u8], valid: &Links) -> CommandResult {
    let named = Links::named_by(cx, key)?.unwrap_or_default();
    if named.source != valid.source {
        Operation::SetSource(None).run(cx, key)?;
    }
    let mut is_valid = valid.destination_test();
    let mut broken = named.destinations.iter().filter(|destination| !is_valid(destination));
    broken.try_for_each(|destination| Operation::RemoveRule(destination).run(cx, key).map(drop))
}

/// Adds a rule between two series. The caller has removed their broken links.
pub(super) fn link(
    cx: &mut Cx<'_>,
    (source, destination): (&[u8], &[u8]),
    aggregator: Aggregator,
    buckets: Buckets,
) -> CommandResult {
    Operation::AddRule(destination, aggregator, buckets).run(cx, source)?;
    Operation::SetSource(Some(source)).run(cx, destination)?;
    [source, destination].iter().for_each(|key| note_key_like_option(cx, key, &["AGGREGATION"]));
    let [duration, alignment] = [buckets.duration_ms(), buckets.alignment()].map(|it| DecimalText::new(it as i64));
    let words = [b"AGGREGATION", aggregator.name().as_bytes(), duration.as_bytes(), alignment.as_bytes()];
    add_replica_command(cx, &[&[b"TS.CREATERULE", source, destination], &words[..]].concat());
    Ok(())
}

/// TS.CREATERULE source destination AGGREGATION aggregator duration [alignment]
pub fn create_rule(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let ((aggregator, buckets), source, destination) = (parse_rule(args)?, args[1], args[2]);
    if source == destination {
        return Err(ReplyError::new("ERR TSDB: the source key and destination key should be different"));
    }
    cx.check_new_link(source, destination)?;
    find(cx, source)?;
    let mut of_source = Links::lock_valid(cx, source)?;
    // Redis drops a link earlier than Cairn, for example at a read. So a command from a primary or
    // from a file replaces the links that are in its way.
    let replaces = cx.session.is_from_primary_or_file();
    if of_source.source.take().is_some() && !replaces {
        return Err(ReplyError::new("ERR TSDB: the source key already has a source rule"));
    }
    find(cx, destination)?;
    let of_destination = Links::lock_valid(cx, destination)?;
    if !of_destination.destinations.is_empty() && !replaces {
        return Err(ReplyError::new("ERR TSDB: the destination key already has a dst rule"));
    } else if of_destination.source.is_some() && !replaces {
        return Err(cairn_series::Error::RuleExists.into());
    }
    remove_broken(cx, source, &of_source.without(destination))?;
    remove_broken(cx, destination, &Links::default())?;
    link(cx, (source, destination), aggregator, buckets)?;
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.createrule:src", source);
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.createrule:dest", destination);
    cx.reply.ok();
    Ok(())
}

/// TS.DELETERULE source destination
pub fn delete_rule(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (source, destination) = (args[1], args[2]);
    let is_valid =
        find(cx, source)?.rule(destination).is_some() && linked_destination(cx, source, destination)?.is_some();
    // A primary with Redis can still have a rule whose destination is gone.
    if !is_valid && !cx.session.is_from_primary_or_file() {
        return Err(ReplyError::new("ERR TSDB: compaction rule does not exist"));
    }
    Operation::RemoveRule(destination).run(cx, source)?;
    if is_valid {
        Operation::SetSource(None).run(cx, destination)?;
    }
    add_replica_command(cx, args);
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.deleterule:src", source);
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.deleterule:dest", destination);
    cx.reply.ok();
    Ok(())
}

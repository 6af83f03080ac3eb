//! Finds the time series for TS.MRANGE and its relatives. Like a query, this leaves the worker if it takes long, and in a
//! cluster it gets an answer for each slot.

use std::sync::Arc;

use cairn_series::{Rule, Sample, Series};

use super::call::{Call, Deadline, Runner, run_on_worker_or_pool};
use super::cluster::collect_series_parts;
use super::instant::{QueryInstant, Use};
use super::matches::{REFUSED_SLOTS, Stop};
use crate::cluster::coverage::{Assignment, Layout, Remainder};
use crate::commands::series::links::{SPLIT_RULE, moves_key_by_key};
use crate::commands::series::selection::{Failure, Kind, Part, Selection};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::DbIndex;
use crate::store::series::labels;
use crate::store::views::Subject;

const NO_PERMISSION: ReplyError = ReplyError::new(
    "NOPERM TSDB: current user doesn't have read permission to one or more keys that match the specified filter",
);

/// What a shard needs beside the arguments of the client.
#[derive(Clone, Copy)]
pub(super) struct SeriesSubject {
    pub kind: Kind,
    pub db: DbIndex,
}

/// TS.MRANGE from to [option ...] FILTER condition [condition ...] [GROUPBY label REDUCE reducer]
pub fn series_range(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::Range)
}

/// TS.MREVRANGE, with the arguments of TS.MRANGE
pub fn series_reverse_range(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::ReverseRange)
}

/// TS.MGET [option ...] FILTER condition [condition ...]
pub fn series_newest(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::Newest)
}

/// TS.QUERYINDEX condition [condition ...]
pub fn series_keys(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    query(cx, args, Kind::Keys)
}

fn query(cx: &mut Cx<'_>, args: &[&[u8]], kind: Kind) -> CommandResult {
    let (call, subject) = (Call::new(cx, args), SeriesSubject { kind, db: cx.keyspace.db });
    run_on_worker_or_pool(cx, args, move |runner, args, reply| {
        let selection = Selection::parse(kind, args, call.protocol, call.reply_bytes_max)?;
        let memory = runner.memory;
        let fits = &|bytes| memory.fits(bytes);
        let part = match runner.engine.cluster.is_enabled() {
            true => selection.join(&collect_series_parts(&call, subject, runner, args)?, fits)?,
            false => own_part(&call, subject.db, &selection, runner)?,
        };
        runner.leave_worker_if(selection.is_large(&part))?;
        Ok(selection.write(part, fits, reply)?)
    })
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        match failure {
            Failure::Error(error) => Stop::Failed(error),
            Failure::NoMemory => Stop::Interrupted,
        }
    }
}

/// Returns the results of a server without a cluster. Only its new attempts have a timeout.
fn own_part(call: &Call, db: DbIndex, selection: &Selection<'_>, runner: &mut Runner<'_, '_>) -> Result<Part, Stop> {
    let deadline = &Deadline::default();
    while !deadline.is_over() {
        let mut reader = Reader::begin(call, db, selection, runner, deadline)?;
        match reader
            .candidates(runner)
            .and_then(|keys| keys.iter().try_for_each(|key| reader.add(runner, key).map(drop)))
        {
            Ok(()) if reader.instant.check_series().is_ok() => return Ok(reader.part),
            Ok(()) | Err(Stop::Outdated) => runner.require_memory(0)?,
            Err(stop) => return Err(stop),
        }
        deadline.start(Some(call.settings.timeout_ms).filter(|timeout_ms| *timeout_ms > 0));
    }
    Err(Stop::Interrupted)
}

/// Returns the part of this shard, and what is left of the assignment. `layout` is the present one.
pub(super) fn shard_part(
    call: &Call,
    subject: SeriesSubject,
    runner: &mut Runner<'_, '_>,
    args: &[&[u8]],
    (layout, asked): (&Arc<Layout>, &Assignment),
    deadline: &Deadline,
) -> Result<(Vec<u8>, Box<Remainder>), Stop> {
    let selection = Selection::parse(subject.kind, args, call.protocol, call.reply_bytes_max)?;
    let (mut reader, engine) = (Reader::begin(call, subject.db, &selection, runner, deadline)?, runner.engine);
    let now = || engine.layout().expect("cluster mode stays on");
    if !Arc::ptr_eq(layout, &now()) {
        return Err(Stop::Outdated);
    }
    let (mut keys, slots, mut found) = (reader.candidates(runner)?, layout.answerable(asked), Vec::new());
    let placement = engine.keyspace.placement(subject.db);
    keys.retain(|key| slots.contains(placement.slot(key)) && !asked.counted_keys.contains(&key[..]));
    for key in &keys {
        found.extend(reader.add(runner, key)?.then_some(key));
    }
    reader.instant.check_series()?;
    let (mut remainder, split) = layout.remainder(&now(), asked);
    remainder.counted_keys =
        found.iter().filter(|key| split.contains(placement.slot(key))).map(|key| key.to_vec()).collect();
    // The encoding is smaller than the results.
    runner.require_memory(runner.memory.used_bytes() as usize)?;
    Ok((reader.part.encode(), Box::new(remainder)))
}

/// Collects the results of the series of one instant.
struct Reader<'a> {
    call: &'a Call,
    db: DbIndex,
    selection: &'a Selection<'a>,
    instant: QueryInstant<'a>,
    part: Part,
}

/// The open bucket of the rule that writes to a series.
enum Latest {
    Unread,
    Read(Option<Sample>),
}

/// The result of reading a key once.
enum Reading {
    /// The key is no series, or does not match.
    Skipped,
    Done,
    /// The source of the series must be read first.
    NeedsSource(Vec<u8>),
    Long(Series),
}

impl<'a> Reader<'a> {
    fn begin<'r: 'a>(
        call: &'a Call,
        db: DbIndex,
        selection: &'a Selection<'a>,
        runner: &mut Runner<'r, '_>,
        deadline: &'a Deadline,
    ) -> Result<Reader<'a>, Stop> {
        // The source of a rule can have any labels.
        let subject = Subject::Series(db, (!selection.needs_latest()).then(|| selection.filter.clone()));
        let instant = QueryInstant::new(call, runner, Some(subject), deadline)?;
        instant.begin(&runner.access, runner.is_cancelled, || {})?;
        Ok(Reader { call, db, selection, instant, part: selection.new_part() })
    }

    fn candidates(&self, runner: &Runner<'_, '_>) -> Result<Vec<Arc<[u8]>>, Stop> {
        if runner.engine.slots.has_refused() {
            return Err(REFUSED_SLOTS.into());
        }
        labels::candidates(&self.selection.filter, &|| runner.must_stop()).ok_or(Stop::Interrupted)
    }

    /// Adds the results of a key if it matches. Otherwise returns false.
    fn add(&mut self, runner: &mut Runner<'_, '_>, key: &[u8]) -> Result<bool, Stop> {
        if runner.must_stop() {
            return Err(Stop::Interrupted);
        }
        let (mut reading, mut latest) = (self.read(runner, key, Latest::Unread)?, None);
        if let Reading::NeedsSource(source) = &reading {
            let read = |source: &Series| (source.rule(key).and_then(Rule::latest), Use::Counts);
            let of_source = self.instant.series(&mut runner.access, (self.db, source), read)?;
            latest = of_source.flatten();
            reading = self.read(runner, key, Latest::Read(latest))?;
            if of_source.is_none() && moves_key_by_key(runner.engine, self.db, key) {
                return Err(SPLIT_RULE.into());
            }
        }
        if let Reading::Long(series) = &reading {
            runner.leave_worker_if(true)?;
            self.selection.add(&mut self.part, key, series, latest, &|bytes| runner.memory.fits(bytes))?;
        }
        Ok(!matches!(reading, Reading::Skipped))
    }

    fn read(&mut self, runner: &mut Runner<'_, '_>, key: &[u8], latest: Latest) -> Result<Reading, Stop> {
        let (selection, engine, memory) = (self.selection, runner.engine, runner.memory);
        let (needs_source, latest) = match latest {
            Latest::Unread => (selection.needs_latest(), None),
            Latest::Read(latest) => (false, latest),
        };
        let placement = engine.keyspace.placement(self.db);
        let is_linked = |source: &&[u8]| engine.may_link(placement, key, source);
        let reading = self.instant.series(&mut runner.access, (self.db, key), |series| {
            if !selection.filter.matches(&series.settings().labels) {
                (Ok(Reading::Skipped), Use::Ignored)
            } else if !self.call.may_read(key) {
                (
                    if selection.kind == Kind::Keys { Ok(Reading::Skipped) } else { Err(NO_PERMISSION.into()) },
                    Use::Ignored,
                )
            } else if let Some(source) = series.source().filter(|_| needs_source).filter(is_linked) {
                (Ok(Reading::NeedsSource(source.to_vec())), Use::Ignored)
            } else if selection.is_short(series, latest) {
                let added = selection.add(&mut self.part, key, series, latest, &|bytes| memory.fits(bytes));
                (added.map(|()| Reading::Done), Use::Counts)
            } else {
                (Ok(Reading::Long(series.clone())), Use::Counts)
            }
        });
        Ok(reading?.unwrap_or(Ok(Reading::Skipped))?)
    }
}

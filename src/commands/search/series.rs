//! Finds the time series for TS.MRANGE and its relatives. Like a query, this leaves the worker if it takes long, and in a
//! cluster it gets an answer for each slot.

use std::sync::Arc;

use cairn_series::{Sample, Series};

use super::call::{Call, Runner, run_on_worker_or_pool};
use super::cluster::collect_series_parts;
use super::matches::{REFUSED_SLOTS, Stop};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::coverage::{Assignment, Layout, Remainder};
use crate::commands::series::links::{SPLIT_RULE, moves_key_by_key};
use crate::commands::series::selection::{Kind, Part, Selection};
use crate::engine::search::shards::DAMAGED_MESSAGE;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::series::{labels, series_of};
use crate::store::{DbIndex, ValueType};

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
        let mut reader = Reader::new(&call, subject, args)?;
        if runner.engine.cluster.is_enabled() {
            reader.part = Part::join(&collect_series_parts(&call, subject, runner, args)?).ok_or(DAMAGED_MESSAGE)?;
        } else {
            reader.candidates(runner)?.iter().try_for_each(|key| reader.add(runner, key).map(drop))?;
        }
        runner.leave_worker_if(reader.selection.is_large(&reader.part))?;
        Ok(reader.selection.write(reader.part, reply)?)
    })
}

/// Returns the part of this shard, and what is left of the assignment. `layout` is the present one.
pub(super) fn shard_part(
    call: &Call,
    subject: SeriesSubject,
    runner: &mut Runner<'_, '_>,
    args: &[&[u8]],
    (layout, asked): (&Arc<Layout>, &Assignment),
) -> Result<(Vec<u8>, Box<Remainder>), Stop> {
    let (mut reader, slots) = (Reader::new(call, subject, args)?, layout.answerable(asked));
    let (mut keys, now) = (reader.candidates(runner)?, || runner.engine.layout().expect("cluster mode stays on"));
    if !Arc::ptr_eq(layout, &now()) {
        return Err(Stop::Outdated);
    }
    keys.retain(|key| slots.contains(SlotId::of_key(key)) && !asked.counted_keys.contains(&key[..]));
    let (mut found, mut missing) = (Vec::new(), SlotSet::default());
    for key in &keys {
        if reader.add(runner, key)? {
            found.push(key);
        } else {
            missing.insert(SlotId::of_key(key));
        }
    }
    let now = runner.engine.layout().expect("cluster mode stays on");
    let (mut remainder, split) = layout.remainder(&now, asked, &missing);
    remainder.counted_keys =
        found.iter().filter(|key| split.contains(SlotId::of_key(key))).map(|key| key.to_vec()).collect();
    Ok((reader.part.encode(), Box::new(remainder)))
}

/// Collects the results of series.
struct Reader<'a> {
    call: &'a Call,
    db: DbIndex,
    selection: Selection<'a>,
    part: Part,
}

/// The open bucket of the rule that writes to a series.
enum Latest {
    Unread,
    Read(Option<Sample>),
}

/// The result of reading a key once.
enum Reading {
    Missing,
    Done,
    /// The source of the series must be read first.
    NeedsSource(Vec<u8>),
    Long(Series),
}

impl<'a> Reader<'a> {
    fn new(call: &'a Call, subject: SeriesSubject, args: &'a [&'a [u8]]) -> Result<Reader<'a>, Stop> {
        let selection = Selection::parse(subject.kind, args, call.protocol, call.reply_bytes_max)?;
        Ok(Reader { call, db: subject.db, selection, part: Part::default() })
    }

    fn candidates(&self, runner: &Runner<'_, '_>) -> Result<Vec<Arc<[u8]>>, Stop> {
        if runner.engine.slots.has_refused() {
            return Err(REFUSED_SLOTS.into());
        }
        labels::candidates(&self.selection.filter, runner.is_cancelled).ok_or(Stop::Interrupted)
    }

    /// Adds the results of a key if it matches. Returns false if there is no such series.
    fn add(&mut self, runner: &mut Runner<'_, '_>, key: &[u8]) -> Result<bool, Stop> {
        if (runner.is_cancelled)() {
            return Err(Stop::Interrupted);
        }
        let (mut reading, mut latest) = (self.read(runner, key, Latest::Unread)?, None);
        if let Reading::NeedsSource(source) = &reading {
            // The destination is read again afterwards. So it has each bucket that the source has closed.
            let of_source = with_series(runner, self.db, source, |source| source.rule(key)?.latest())?;
            latest = of_source.flatten();
            reading = self.read(runner, key, Latest::Read(latest))?;
            if of_source.is_none() && !matches!(reading, Reading::Missing) && moves_key_by_key(runner.engine, key) {
                return Err(SPLIT_RULE.into());
            }
        }
        if let Reading::Long(series) = &reading {
            runner.leave_worker_if(true)?;
            self.selection.add(&mut self.part, key, series, latest)?;
        }
        Ok(!matches!(reading, Reading::Missing))
    }

    fn read(&mut self, runner: &mut Runner<'_, '_>, key: &[u8], latest: Latest) -> Result<Reading, Stop> {
        let (selection, engine) = (&self.selection, runner.engine);
        let (needs_source, latest) = match latest {
            Latest::Unread => (selection.needs_latest(), None),
            Latest::Read(latest) => (false, latest),
        };
        let is_linked = |source: &&[u8]| engine.may_link(key, source);
        let reading = with_series(runner, self.db, key, |series| {
            if !selection.filter.matches(&series.settings().labels) {
                Ok(Reading::Done)
            } else if !self.call.may_read(key) {
                if selection.kind == Kind::Keys { Ok(Reading::Done) } else { Err(NO_PERMISSION) }
            } else if let Some(source) = series.source().filter(|_| needs_source).filter(is_linked) {
                Ok(Reading::NeedsSource(source.to_vec()))
            } else if selection.is_short(series, latest) {
                selection.add(&mut self.part, key, series, latest).map(|()| Reading::Done)
            } else {
                Ok(Reading::Long(series.clone()))
            }
        });
        Ok(reading?.unwrap_or(Ok(Reading::Missing))?)
    }
}

/// Calls `read` while the slot is locked. Returns `None` if the key is no series.
fn with_series<R>(
    runner: &mut Runner<'_, '_>,
    db: DbIndex,
    key: &[u8],
    read: impl FnOnce(&Series) -> R,
) -> Result<Option<R>, Stop> {
    let hash = runner.engine.keyspace.hasher().hash(key);
    Ok(runner.access.read_db(SlotId::of_key(key), db, |db| {
        let entry = db.entry(db.find(hash, key)?);
        let is_live = entry.expiry_ms().is_none() || !entry.is_expired(clock::unix_ms());
        (is_live && entry.has_type(ValueType::TimeSeries)).then(|| read(series_of(entry)))
    })?)
}

//! A *task* is a parsed query of any kind. One server computes its answer. In a cluster, each shard computes a part.

use std::collections::BTreeSet;

use cairn_search::{Decoder, Definitions, Encoder, FieldKind, NamedDefinition, Table};

use super::aggregate::AggregateRequest;
use super::call::{Call, Deadline, Runner};
use super::hits::{self, Page};
use super::matches::Stop;
use super::request::Request;
use super::scan::Scan;
use super::selection::{Selection, Settings};
use super::spelling::{SpellCheck, Spellings};
use crate::engine::search::SlotAccess;
use crate::engine::search::shards::DAMAGED_MESSAGE;
use crate::resp::{ReplyError, ReplyWriter};

/// Estimates for the memory of a tag without its text: in a set, and in a reply.
const BYTES_PER_TAG: usize = 64;
const REPLY_BYTES_PER_TAG: usize = 8;

/// Other nodes get the number of a variant. So add new variants at the end.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Search,
    Aggregate,
    TagValues,
    SpellCheck,
    Hybrid,
    /// The rows for the next keys of a cursor.
    CursorRows,
}

impl Kind {
    pub const ALL: [Kind; 6] =
        [Kind::Search, Kind::Aggregate, Kind::TagValues, Kind::SpellCheck, Kind::Hybrid, Kind::CursorRows];
}

pub(super) enum Task<'a> {
    Search(Request<'a>),
    Aggregate(AggregateRequest<'a>),
    /// All documents, and the number of a field.
    TagValues(Selection<'a>, usize),
    SpellCheck(SpellCheck<'a>),
}

pub(super) enum Answer {
    Page(Page),
    Table(Table),
    /// The hits of the text and of the vector, for the cursors of FT.HYBRID.
    Lists(Box<[Table; 2]>),
    Tags(BTreeSet<Vec<u8>>),
    Spellings(Spellings),
}

impl Answer {
    /// Adds the warnings of the query to the reply.
    pub fn after(mut self, deadline: &Deadline) -> Answer {
        match &mut self {
            Answer::Page(Page { warnings, .. }) | Answer::Table(Table { warnings, .. }) => {
                *warnings = deadline.warnings()
            }
            Answer::Lists(lists) => lists.iter_mut().for_each(|list| list.warnings = deadline.warnings()),
            Answer::Tags(_) | Answer::Spellings(_) => {}
        }
        self
    }
}

impl<'a> Task<'a> {
    /// `args` is the whole command, with at least three words.
    pub fn parse(
        kind: Kind,
        args: &'a [&'a [u8]],
        settings: Settings,
        index: &'a NamedDefinition,
    ) -> Result<Self, ReplyError> {
        Ok(match kind {
            Kind::Search => Task::Search(Request::parse(args, settings, index)?),
            Kind::Aggregate => Task::Aggregate(AggregateRequest::parse(args, settings, index)?),
            Kind::Hybrid => Task::Aggregate(AggregateRequest::parse_hybrid(args, settings, index)?),
            Kind::CursorRows => Task::Aggregate(AggregateRequest::parse_cursor_rows(args, settings, index)?),
            Kind::SpellCheck => Task::SpellCheck(SpellCheck::parse(args, settings, index)?),
            Kind::TagValues => {
                let field = index.definition.find_field(args[2]).ok_or(ReplyError::new("No such field"))?;
                if !matches!(index.definition.fields[field].kind, FieldKind::Tag(_)) {
                    return Err(ReplyError::new("Not a tag field"));
                }
                Task::TagValues(Selection::new(b"*", settings, index), field)
            }
        })
    }

    pub fn selection(&self) -> &Selection<'a> {
        match self {
            Task::Search(Request { selection, .. })
            | Task::Aggregate(AggregateRequest { selection, .. })
            | Task::SpellCheck(SpellCheck { selection, .. })
            | Task::TagValues(selection, _) => selection,
        }
    }

    /// Returns true if [`Task::write`] compares words with whole dictionaries.
    pub fn reads_dictionaries(&self) -> bool {
        matches!(self, Task::SpellCheck(check) if !check.included.is_empty())
    }

    pub fn answer(&self, scan: &Scan<'_>, access: &mut SlotAccess<'_, '_>) -> Result<Answer, Stop> {
        Ok(match self {
            Task::Search(request) => Answer::Page(hits::page(scan, request, access)?),
            Task::SpellCheck(check) => Answer::Spellings(check.collect(scan, access)?),
            Task::Aggregate(request) => {
                request.finish(request.collect(scan, access)?, &|| scan.extend_if_late().is_err())?
            }
            Task::TagValues(_, field) => Answer::Tags(tags(scan, *field)?.into_iter().map(<[u8]>::to_vec).collect()),
        })
    }

    /// Returns the share of this shard, for [`Task::join`].
    pub fn part(&self, scan: &Scan<'_>, access: &mut SlotAccess<'_, '_>) -> Result<Vec<u8>, Stop> {
        match self {
            Task::Search(request) => hits::part(scan, request, access),
            Task::SpellCheck(check) => Ok(check.collect(scan, access)?.encode()),
            Task::Aggregate(request) => {
                let aggregation = request.collect(scan, access)?;
                // The encoding is smaller than the rows.
                scan.require_memory(scan.memory.used_bytes() as usize)?;
                Ok(aggregation.into_part())
            }
            Task::TagValues(_, field) => {
                let mut encoder = Encoder::default();
                encoder.list(tags(scan, *field)?, Encoder::bytes);
                Ok(encoder.finish())
            }
        }
    }

    /// `fits` returns false if the query may not allocate this many further bytes.
    pub fn join(
        &self,
        parts: &[Vec<u8>],
        fits: &dyn Fn(usize) -> bool,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<Answer, Stop> {
        if !fits(2 * parts.iter().map(Vec::len).sum::<usize>()) {
            return Err(Stop::Interrupted);
        }
        Ok(match self {
            Task::Search(request) => Answer::Page(hits::join(request, parts).ok_or(DAMAGED_MESSAGE)?),
            Task::Aggregate(request) => request.finish(request.join(parts, fits)?, must_stop)?,
            Task::SpellCheck(check) => Answer::Spellings(check.join(parts).ok_or(DAMAGED_MESSAGE)?),
            Task::TagValues(..) => {
                let mut tags = BTreeSet::new();
                for part in parts {
                    let of_part: Option<Vec<&[u8]>> = Decoder::read_all(part, |decoder| decoder.list(Decoder::bytes));
                    tags.extend(of_part.ok_or(DAMAGED_MESSAGE)?.into_iter().map(<[u8]>::to_vec));
                }
                Answer::Tags(tags)
            }
        })
    }

    pub fn write(
        &self,
        answer: Answer,
        call: &Call,
        runner: &Runner<'_, '_>,
        definitions: &Definitions,
        index: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Stop> {
        match (self, answer) {
            (Task::Search(request), Answer::Page(page)) => {
                runner.require_memory(page.reply_bytes())?;
                page.write(request, reply);
            }
            (Task::Aggregate(request), Answer::Table(table)) => {
                return request.write(table, call, runner, index, reply);
            }
            (Task::Aggregate(request), Answer::Lists(lists)) => {
                request.write_lists(*lists, call, runner, index, reply)?
            }
            (Task::SpellCheck(check), Answer::Spellings(found)) => check.write(found, definitions, reply)?,
            (Task::TagValues(..), Answer::Tags(tags)) => {
                runner.require_memory(tags.iter().map(|tag| tag.len() + REPLY_BYTES_PER_TAG).sum())?;
                reply.set(tags.len());
                tags.iter().for_each(|tag| reply.bulk(tag));
            }
            _ => unreachable!("the answer belongs to this task"),
        }
        Ok(())
    }
}

/// Returns the tags of a field. Fails unless there is memory for a copy of them.
fn tags<'s>(scan: &'s Scan<'_>, field: usize) -> Result<BTreeSet<&'s [u8]>, Stop> {
    let tags = scan.matches(None)?.tags(field, scan.must_stop)?;
    scan.require_memory(tags.iter().map(|tag| tag.len() + BYTES_PER_TAG).sum())?;
    Ok(tags)
}

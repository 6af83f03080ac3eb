//! A *task* is a parsed query of any kind. One server computes its answer. In a cluster, each shard computes a part.

use std::collections::BTreeSet;

use cairn_search::{Decoder, Definitions, Encoder, FieldKind, NamedDefinition, Table};

use super::aggregate::AggregateRequest;
use super::call::{Call, Deadline};
use super::hits::{self, Page};
use super::matches::Stop;
use super::request::Request;
use super::scan::Scan;
use super::selection::{Selection, Settings};
use super::spelling::{SpellCheck, Spellings};
use crate::engine::Engine;
use crate::engine::search::SlotAccess;
use crate::engine::search::shards::DAMAGED_MESSAGE;
use crate::execution::CommandResult;
use crate::resp::{ReplyError, ReplyWriter};

/// Other nodes get the number of a variant. So add new variants at the end.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Search,
    Aggregate,
    TagValues,
    SpellCheck,
    Hybrid,
}

impl Kind {
    pub const ALL: [Kind; 5] = [Kind::Search, Kind::Aggregate, Kind::TagValues, Kind::SpellCheck, Kind::Hybrid];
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
    Tags(BTreeSet<Vec<u8>>),
    Spellings(Spellings),
}

impl Answer {
    /// Adds the warnings of the query to the reply.
    pub fn after(mut self, deadline: &Deadline) -> Answer {
        if let Answer::Page(Page { warnings, .. }) | Answer::Table(Table { warnings, .. }) = &mut self {
            *warnings = deadline.warnings();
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
            Task::SpellCheck(check) => Answer::Spellings(check.collect(scan)?),
            Task::Aggregate(request) => {
                Answer::Table(request.collect(scan, access)?.finish(&|| scan.extend_if_late().is_err())?)
            }
            Task::TagValues(_, field) => Answer::Tags(
                scan.matches(None)?.tags(*field, scan.must_stop)?.into_iter().map(<[u8]>::to_vec).collect(),
            ),
        })
    }

    /// Returns the share of this shard, for [`Task::join`].
    pub fn part(&self, scan: &Scan<'_>, access: &mut SlotAccess<'_, '_>) -> Result<Vec<u8>, Stop> {
        match self {
            Task::Search(request) => hits::part(scan, request, access),
            Task::SpellCheck(check) => Ok(check.collect(scan)?.encode()),
            Task::Aggregate(request) => Ok(request.collect(scan, access)?.into_part()),
            Task::TagValues(_, field) => {
                let mut encoder = Encoder::default();
                encoder.list(scan.matches(None)?.tags(*field, scan.must_stop)?, Encoder::bytes);
                Ok(encoder.finish())
            }
        }
    }

    pub fn join(&self, parts: &[Vec<u8>], must_stop: &dyn Fn() -> bool) -> Result<Answer, Stop> {
        Ok(match self {
            Task::Search(request) => Answer::Page(hits::join(request, parts).ok_or(DAMAGED_MESSAGE)?),
            Task::Aggregate(request) => Answer::Table(request.join(parts)?.finish(must_stop)?),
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
        engine: &Engine,
        definitions: &Definitions,
        index: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> CommandResult {
        match (self, answer) {
            (Task::Search(request), Answer::Page(page)) => page.write(request, reply),
            (Task::Aggregate(request), Answer::Table(table)) => {
                return request.write(table, call, engine, index, reply);
            }
            (Task::SpellCheck(check), Answer::Spellings(found)) => return check.write(found, definitions, reply),
            (Task::TagValues(..), Answer::Tags(tags)) => {
                reply.set(tags.len());
                tags.iter().for_each(|tag| reply.bulk(tag));
            }
            _ => unreachable!("the answer belongs to this task"),
        }
        Ok(())
    }
}

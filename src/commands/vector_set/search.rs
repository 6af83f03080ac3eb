//! VSIM. It searches in a view of the set, without the lock of the slot. A long search runs in a pool.

use cairn_vector::{Filter, FilterError, MustStop, SetQuery, SetView, Stopped, VectorSet};

use super::{EF_MAX, INVALID_EF, is_word, parse_positive, project, read_set, take_vector, wrong_dimension};
use crate::base::clock;
use crate::base::double::parse_double;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};

const DEFAULT_COUNT: usize = 10;
const DEFAULT_EF: usize = 100;
/// A search that will probably read more bytes of vectors than this begins in the pool.
const WORKER_BYTES_MAX: usize = 2 << 20;
/// For each unit of EF, a search reads about this many vectors.
const VECTORS_PER_EF: usize = 16;
/// A search that takes longer on its worker begins again in the pool.
const WORKER_NANOS_MAX: u64 = 1_000_000;

struct Search {
    view: SetView,
    code: Vec<u8>,
    count: usize,
    /// `None` stands for TRUTH.
    ef: Option<usize>,
    filter: Option<Filter>,
    /// Limit for 1 minus the score.
    epsilon: f32,
    with_scores: bool,
    with_attributes: bool,
}

fn parse_filter(text: &[u8]) -> Result<Filter, ReplyError> {
    Filter::parse(text).map_err(|error| match error {
        FilterError::Syntax { offset } => {
            let place = &text[if offset < text.len() { offset } else { 0 }..];
            ReplyError::with_quoted_bytes("ERR syntax error in FILTER expression near: ", place, "")
        }
        FilterError::TooLong { bytes_max } => {
            ReplyError::Text(format!("ERR a FILTER expression can have at most {bytes_max} bytes").into())
        }
        FilterError::TooManyNames { count_max } => {
            ReplyError::Text(format!("ERR a FILTER expression can read at most {count_max} attributes").into())
        }
    })
}

/// Takes the query from the start of the arguments, and returns its code.
fn take_query(set: &VectorSet, arguments: &mut &[&[u8]]) -> Result<Vec<u8>, ReplyError> {
    let settings = set.settings();
    let mut values = if is_word(arguments[0], "ELE") {
        let element = set.find(arguments[1]).ok_or(ReplyError::new("ERR element not found in set"))?;
        *arguments = &arguments[2..];
        element.values()
    } else {
        take_vector(arguments)?
    };
    // As in Redis, a query with the dimension of the set counts as projected.
    if values.len() != settings.dimension {
        values =
            project(settings.projection.as_ref().ok_or_else(|| wrong_dimension(values.len(), settings))?, &values)?;
    }
    Ok(settings.encode(values))
}

impl Search {
    fn parse(set: &VectorSet, mut rest: &[&[u8]]) -> Result<Search, ReplyError> {
        let (mut ef, mut is_exact) = (DEFAULT_EF, false);
        let mut search = Search {
            code: take_query(set, &mut rest)?,
            view: set.view(),
            count: DEFAULT_COUNT,
            ef: None,
            filter: None,
            epsilon: 1.0,
            with_scores: false,
            with_attributes: false,
        };
        while let Some(option) = rest.split_off_first() {
            match &option.to_ascii_uppercase()[..] {
                b"WITHSCORES" => search.with_scores = true,
                b"WITHATTRIBS" => search.with_attributes = true,
                b"TRUTH" => is_exact = true,
                b"NOTHREAD" => {}
                b"COUNT" if let Some(count) = rest.split_off_first() => {
                    search.count = parse_positive(count, usize::MAX).ok_or(ReplyError::new("ERR invalid COUNT"))?;
                }
                b"EPSILON" if let Some(epsilon) = rest.split_off_first() => {
                    let epsilon = parse_double(epsilon).filter(|epsilon| *epsilon > 0.0);
                    search.epsilon = epsilon.ok_or(ReplyError::new("ERR invalid EPSILON"))? as f32;
                }
                b"EF" if let Some(text) = rest.split_off_first() => {
                    ef = parse_positive(text, EF_MAX).ok_or(INVALID_EF)?
                }
                // A search with a filter needs no limit, because it finds all its results.
                b"FILTER-EF" if let Some(limit) = rest.split_off_first() => {
                    parse_positive(limit, usize::MAX).ok_or(ReplyError::new("ERR invalid FILTER-EF"))?;
                }
                b"FILTER" if let Some(text) = rest.split_off_first() => search.filter = Some(parse_filter(text)?),
                _ => return Err(ReplyError::new("ERR syntax error in VSIM command")),
            }
        }
        search.count = search.count.min(set.len());
        Ok(Search { ef: (!is_exact).then_some(ef.max(search.count)), ..search })
    }

    /// Writes nothing if it is stopped.
    fn write(&self, reply: &mut ReplyWriter<'_>, must_stop: MustStop<'_>) -> Result<(), Stopped> {
        let query = SetQuery { code: &self.code, count: self.count, ef: self.ef, filter: self.filter.as_ref() };
        let mut found = self.view.search(query, must_stop)?;
        found.retain(|(_, distance)| distance / 2.0 <= self.epsilon);
        let details = usize::from(self.with_scores) + usize::from(self.with_attributes);
        let is_map = details > 0 && reply.protocol == Protocol::Resp3;
        if is_map {
            reply.map(found.len());
        } else {
            reply.array(found.len() * (1 + details));
        }
        for (element, distance) in found {
            reply.bulk(element.name());
            if is_map && details > 1 {
                reply.array(details);
            }
            if self.with_scores {
                reply.double(1.0 - f64::from(distance) / 2.0);
            }
            if self.with_attributes {
                reply.bulk_or_null(Some(element.attributes()).filter(|attributes| !attributes.is_empty()));
            }
        }
        Ok(())
    }
}

/// VSIM key ELE element | FP32 bytes | VALUES count number ... [option ...]
pub fn vsim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (can_use_pool, started) = (cx.can_use_pool(), clock::raw_ticks());
    let Some(set) = read_set(cx, args[1])? else {
        cx.reply.array(0);
        return Ok(());
    };
    let search = Search::parse(set, &args[2..])?;
    let vector_count = search.ef.map_or(usize::MAX, |ef| ef * VECTORS_PER_EF).min(set.len());
    if !can_use_pool || vector_count * search.code.len() <= WORKER_BYTES_MAX {
        let is_late = || can_use_pool && clock::raw_ticks().nanos_since(started) > WORKER_NANOS_MAX;
        let (mut bytes, protocol) = (Vec::with_capacity(256), cx.reply.protocol);
        let write = || search.write(&mut ReplyWriter::new(&mut bytes, protocol), &is_late);
        // If the slot is lost, the dispatcher runs the request again.
        let Ok(outcome) = cx.run_unlocked(args[1], write) else { return Ok(()) };
        if outcome.is_ok() {
            cx.reply.raw(&bytes);
            return Ok(());
        }
    }
    cx.reply_from_query(&cx.engine().indexes.queries, args, move |reply, _, is_cancelled| {
        search.write(reply, is_cancelled).map_err(|Stopped| ReplyError::new("ERR the client was killed"))
    });
    Ok(())
}

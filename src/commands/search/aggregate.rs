//! The options and the replies of FT.AGGREGATE and FT.HYBRID.

use cairn_search::{
    Aggregation, Definition, Fusion, Hit, Hybrid, NamedDefinition, Pipeline, PipelineOptions, Scalar, Scorer, Source,
    Step, Table,
};

use super::call::{Call, Runner};
use super::content::Document;
use super::cursor::{self, CursorOptions};
use super::hits::{REPLY_TOO_LARGE, write_head, write_tail, write_warnings};
use super::hybrid;
use super::matches::Stop;
use super::scan::{Extent, ReadAhead, Scan, WORKER_BYTES_MAX};
use super::selection::{Arguments, Selection, Settings};
use super::task::Answer;
use crate::base::clock::{self, RawTicks};
use crate::base::random;
use crate::commands::REPLY_BYTES_MAX;
use crate::engine::search::SlotAccess;
use crate::resp::{Protocol, ReplyError, ReplyWriter};

/// Estimate for the memory of rows, for each byte that they have in a part.
const BYTES_PER_SENT_BYTE: usize = 4;

/// Fails if the query is short of memory.
type MemoryCheck<'c> = &'c dyn Fn() -> Result<(), Stop>;

pub(super) struct AggregateRequest<'a> {
    pub selection: Selection<'a>,
    pipeline: Pipeline,
    /// For FT.HYBRID with WITHCURSOR, the pipeline of the vector hits. `pipeline` is then that of the text hits.
    /// Both have the same first stage.
    vector_pipeline: Option<Box<Pipeline>>,
    adds_scores: bool,
    form: Form<'a>,
}

/// The form of the reply.
#[derive(Clone, Copy)]
enum Form<'a> {
    Rows,
    /// The first reply of a cursor, with the whole command.
    Cursor(CursorOptions, &'a [&'a [u8]]),
    /// A later reply of a cursor, without its id.
    CursorRows,
    Hybrid {
        started: RawTicks,
    },
    /// The ids of two cursors, for the hits of the text and for those of the vector.
    HybridCursors(CursorOptions),
}

impl<'a> AggregateRequest<'a> {
    /// `args` is the whole command.
    pub fn parse(args: &'a [&'a [u8]], settings: Settings, index: &'a NamedDefinition) -> Result<Self, ReplyError> {
        let mut request = AggregateRequest::parse_all_rows(args, settings, index)?;
        // A normalized score depends on all matches.
        let needs_all = request.adds_scores && request.selection.scorer() == Scorer::Normalized;
        // Each read would match the patterns again.
        if let (Form::Cursor(options, _), false) = (request.form, needs_all)
            && !request.selection.query(&index.definition).is_ok_and(|query| query.has_patterns())
        {
            request.pipeline.defer_rows(options.count);
        }
        Ok(request)
    }

    /// `args` is the command that has opened a cursor, and then INKEYS with its next keys.
    pub fn parse_cursor_rows(
        args: &'a [&'a [u8]],
        settings: Settings,
        index: &'a NamedDefinition,
    ) -> Result<Self, ReplyError> {
        // The first command has passed the limit for rows.
        let mut request = AggregateRequest::parse_all_rows(args, Settings { rows_max: None, ..settings }, index)?;
        request.pipeline.remove_limit();
        Ok(AggregateRequest { form: Form::CursorRows, ..request })
    }

    fn parse_all_rows(
        args: &'a [&'a [u8]],
        settings: Settings,
        index: &'a NamedDefinition,
    ) -> Result<Self, ReplyError> {
        let selection = Selection::new(args[2], settings, index);
        AggregateRequest::parse_steps(selection, (args, Arguments::new(&args[3..])), None, settings, index)
    }

    /// `args` is the whole command.
    pub fn parse_hybrid(
        args: &'a [&'a [u8]],
        settings: Settings,
        index: &'a NamedDefinition,
    ) -> Result<Self, ReplyError> {
        let mut arguments = Arguments::new(&args[2..]);
        if !arguments.skip_option("SEARCH") {
            return Err(ReplyError::new("SEARCH must follow the name of the index"));
        }
        let mut selection = Selection::new(arguments.take(1)?[0], Settings { dialect: 2, ..settings }, index);
        let hybrid = hybrid::parse_clauses(&mut arguments, &mut selection, &index.definition)?;
        AggregateRequest::parse_steps(selection, (args, arguments), Some(hybrid), settings, index)
    }

    fn parse_steps(
        mut selection: Selection<'a>,
        (args, mut arguments): (&'a [&'a [u8]], Arguments<'a>),
        hybrid: Option<Hybrid<'a>>,
        settings: Settings,
        NamedDefinition { definition, .. }: &NamedDefinition,
    ) -> Result<Self, ReplyError> {
        let mut form = if hybrid.is_some() { Form::Hybrid { started: clock::raw_ticks() } } else { Form::Rows };
        let (mut steps, mut step_words, mut adds_scores) = (Vec::new(), Vec::new(), false);
        loop {
            let words = arguments.rest;
            if let Some(step) = Step::parse(&mut arguments.rest)? {
                steps.push(step);
                step_words.extend(hybrid.map(|_| &words[..words.len() - arguments.rest.len()]));
                continue;
            } else if !arguments.next_option() {
                break;
            }
            match (arguments.option.as_str(), hybrid) {
                ("ADDSCORES", None) => adds_scores = true,
                ("WITHCURSOR", None) => {
                    form = Form::Cursor(CursorOptions::parse(&mut arguments, settings.cursor_idle_ms_max)?, args)
                }
                ("WITHCURSOR", Some(_)) => {
                    form = Form::HybridCursors(CursorOptions::parse(&mut arguments, settings.cursor_idle_ms_max)?)
                }
                ("NOSORT", Some(_)) => {}
                _ => selection.parse_option(&mut arguments)?,
            }
        }
        let has_vectors = definition.fields.iter().any(|field| field.vector_options().is_some());
        let query = (has_vectors && hybrid.is_none()).then(|| selection.query(definition)).transpose()?;
        let has_cursor = matches!(form, Form::Cursor(..) | Form::HybridCursors(_));
        let options = PipelineOptions {
            adds_scores,
            shows_arrays: selection.returns_arrays(),
            query: query.as_ref(),
            hybrid,
            rows_max: settings.rows_max.filter(|_| hybrid.is_none()),
            has_cursor,
        };
        let (pipeline, vector_pipeline) = match hybrid.filter(|_| has_cursor) {
            Some(hybrid) => {
                let of_list = |list| pipeline_of_list(hybrid, list, &step_words, definition, options);
                (of_list(0)?, Some(Box::new(of_list(1)?)))
            }
            None => (Pipeline::new(steps, definition, options)?, None),
        };
        // A client expects all rows from a cursor.
        selection.allows_part = settings.allows_part && !has_cursor;
        selection.lists_terms = pipeline.needs_terms();
        selection.reads_values = !pipeline.sources().is_empty();
        Ok(AggregateRequest { selection, pipeline, vector_pipeline, adds_scores, form })
    }

    /// Runs the first stage on the matches of a scan.
    pub fn collect(&self, scan: &Scan<'_>, access: &mut SlotAccess<'_, '_>) -> Result<Aggregation<'_>, Stop> {
        let mut aggregation = Aggregation::new(&self.pipeline, random::below(u64::MAX));
        let Some(matches) = scan.unless_late(scan.matches(self.adds_scores.then(|| self.selection.scorer())))? else {
            return Ok(aggregation);
        };
        // A pipeline can load a large value many times.
        let cells = |document: Document<'_>| {
            let mut bytes = 0;
            let load = |source| {
                let cell = document.load(source, scan.definition(), self.selection.returns_arrays());
                bytes += cell.as_ref().map_or(0, Scalar::heap_bytes);
                match bytes {
                    ..=WORKER_BYTES_MAX => Ok(cell),
                    _ if bytes > REPLY_BYTES_MAX => Err(Stop::Failed(ReplyError::new("ERR a row is larger than 1 GB"))),
                    _ if (scan.must_stop)() => Err(Stop::Interrupted),
                    _ => Ok(cell),
                }
            };
            self.pipeline.sources().iter().map(load).collect::<Result<Vec<_>, Stop>>()
        };
        let extent = if self.pipeline.sources().contains(&Source::Whole) { Extent::Whole } else { Extent::Fields };
        let mut read_ahead = ReadAhead::new(matches.iter().map(|found| found.hit()));
        let mut load = |hit: &Hit<'_>| {
            read_ahead.before(scan, hit, access)?;
            scan.read_document(hit, access, extent, cells)?
        };
        scan.unless_late(aggregation.add_matches(&matches, &mut load, scan.must_stop))?;
        if self.pipeline.sources().is_empty() {
            let touched = aggregation.kept_documents().try_for_each(|(id, slot)| {
                scan.touch(slot, scan.snapshot.key_of(id, slot).expect("the row is from this snapshot"), access)
            });
            scan.unless_late(touched)?;
        }
        Ok(aggregation)
    }

    /// Returns the first stage with the parts of all shards.
    pub fn join(&self, parts: &[Vec<u8>], fits: &dyn Fn(usize) -> bool) -> Result<Aggregation<'_>, Stop> {
        let mut aggregation = Aggregation::new(&self.pipeline, random::below(u64::MAX));
        for part in parts {
            fits(BYTES_PER_SENT_BYTE * part.len()).then_some(()).ok_or(Stop::Interrupted)?;
            aggregation.add_part(part)?;
        }
        Ok(aggregation)
    }

    /// Runs the stages after the first one.
    pub fn finish(&self, first: Aggregation<'_>, must_stop: &dyn Fn() -> bool) -> Result<Answer, Stop> {
        let Some(vector_pipeline) = &self.vector_pipeline else { return Ok(Answer::Table(first.finish(must_stop)?)) };
        let rows = first.into_part();
        let table = |pipeline| -> Result<Table, Stop> {
            let mut aggregation = Aggregation::new(pipeline, random::below(u64::MAX));
            aggregation.add_part(&rows)?;
            Ok(aggregation.finish(must_stop)?)
        };
        Ok(Answer::Lists(Box::new([table(&self.pipeline)?, table(vector_pipeline)?])))
    }

    pub fn write_lists(
        &self,
        lists: [Table; 2],
        call: &Call,
        runner: &Runner<'_, '_>,
        index: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Stop> {
        let Form::HybridCursors(options) = self.form else { unreachable!("only this form has two lists") };
        let warnings = lists[0].warnings;
        let ids = cursor::open_pair(lists, options, index, call, runner)?;
        reply.map(3);
        for (name, id) in ["SEARCH", "VSIM"].into_iter().zip(ids) {
            reply.simple(name);
            reply.unsigned(id);
        }
        reply.simple("warnings");
        write_warnings(reply, warnings);
        Ok(())
    }

    pub fn write(
        &self,
        mut table: Table,
        call: &Call,
        runner: &Runner<'_, '_>,
        index: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Stop> {
        let check_memory = &|| runner.require_memory(0);
        match self.form {
            Form::Rows => write_rows(&mut table, usize::MAX, call, check_memory, reply),
            Form::Hybrid { started } => write_hybrid(table, started, call, check_memory, reply),
            Form::Cursor(options, args) => cursor::open(table, options, (index, args), call, runner, reply),
            Form::HybridCursors(_) => unreachable!("this form has two lists"),
            Form::CursorRows => {
                table.total = 0;
                write_rows(&mut table, usize::MAX, call, check_memory, reply)
            }
        }
    }
}

/// Returns the pipeline for the hits of only the text (0) or the vector (1). Their own score is their combined score.
fn pipeline_of_list(
    hybrid: Hybrid<'_>,
    list: usize,
    step_words: &[&[&[u8]]],
    definition: &Definition,
    options: PipelineOptions<'_>,
) -> Result<Pipeline, ReplyError> {
    let mut counts = [0; 2];
    counts[list] = hybrid.counts[list];
    let hybrid = Hybrid { fusion: Fusion::Linear { weights: [1.0; 2] }, counts, ..hybrid };
    // A cursor has all hits, unless a step limits them.
    let is_limit = |words: &&[&[u8]]| match words {
        [name, .., option, _] if name.eq_ignore_ascii_case(b"SORTBY") => option.eq_ignore_ascii_case(b"MAX"),
        _ => words[0].eq_ignore_ascii_case(b"LIMIT"),
    };
    let count = counts[list].min(i64::MAX as usize).to_string();
    let all_hits: &[&[u8]] = &[b"LIMIT", b"0", count.as_bytes()];
    let words = step_words.iter().copied().chain((!step_words.iter().any(is_limit)).then_some(all_hits));
    let steps = words.filter_map(|mut words| Step::parse(&mut words).transpose()).collect::<Result<_, _>>()?;
    Ok(Pipeline::new(steps, definition, PipelineOptions { hybrid: Some(hybrid), ..options })?)
}

fn write_value(reply: &mut ReplyWriter<'_>, value: &Scalar<'_>) {
    match value {
        Scalar::Null => reply.null(),
        Scalar::Number(_) | Scalar::Text(_) => reply.bulk(&value.to_text()),
        Scalar::List(items) => {
            reply.array(items.len());
            items.iter().for_each(|item| write_value(reply, item));
        }
    }
}

/// Removes the first row from the table, and writes it as a map.
fn write_row(table: &mut Table, reply: &mut ReplyWriter<'_>) {
    let (start, mut field_count) = (reply.len(), 0);
    table.take_row(|name, value| {
        reply.bulk(name);
        write_value(reply, value);
        field_count += 1;
    });
    reply.wrap_in_map(start, field_count);
}

fn write_hybrid(
    mut table: Table,
    started: RawTicks,
    call: &Call,
    check_memory: MemoryCheck<'_>,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), Stop> {
    let reply_start = reply.len();
    reply.map(4);
    reply.simple("total_results");
    reply.unsigned(table.total);
    reply.simple("results");
    reply.array(table.row_count());
    while table.row_count() > 0 {
        write_row(&mut table, reply);
        if reply.len() - reply_start > call.reply_bytes_max {
            return Err(REPLY_TOO_LARGE.into());
        }
        check_memory()?;
    }
    reply.simple("warnings");
    write_warnings(reply, table.warnings);
    reply.simple("execution_time");
    reply.double(clock::raw_ticks().nanos_since(started) as f64 / 1e6);
    Ok(())
}

/// Removes up to `count` rows from the table, and writes them.
pub(super) fn write_rows(
    table: &mut Table,
    count: usize,
    call: &Call,
    check_memory: MemoryCheck<'_>,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), Stop> {
    let (count, reply_start) = (count.min(table.row_count()), reply.len());
    write_head(reply, table.total, count, 1);
    for _ in 0..count {
        if reply.protocol == Protocol::Resp3 {
            reply.map(2);
            reply.simple("extra_attributes");
        }
        write_row(table, reply);
        if reply.protocol == Protocol::Resp3 {
            reply.simple("values");
            reply.array(0);
        }
        if reply.len() - reply_start > call.reply_bytes_max {
            return Err(REPLY_TOO_LARGE.into());
        }
        check_memory()?;
    }
    write_tail(reply, table.total, table.warnings);
    Ok(())
}

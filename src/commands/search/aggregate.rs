//! The options and the replies of FT.AGGREGATE and FT.HYBRID, and the handlers of FT.CURSOR.

use cairn_search::{Aggregation, Hit, Hybrid, Loaded, NamedDefinition, Pipeline, PipelineOptions, Scalar, Step, Table};

use super::call::Call;
use super::content::Document;
use super::hits::{REPLY_TOO_LARGE, write_head, write_tail, write_warnings};
use super::hybrid;
use super::matches::Stop;
use super::scan::{Scan, WORKER_BYTES_MAX};
use super::selection::{Arguments, Selection, Settings, error};
use crate::base::clock::{self, RawTicks};
use crate::base::number::parse_u64;
use crate::base::random;
use crate::commands::REPLY_BYTES_MAX;
use crate::engine::Engine;
use crate::engine::search::SlotAccess;
use crate::engine::search::cursors::Cursor;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};

const ROWS_PER_READ: usize = 1000;

pub(super) struct AggregateRequest<'a> {
    pub selection: Selection<'a>,
    pipeline: Pipeline,
    adds_scores: bool,
    form: Form,
}

/// The form of the reply.
#[derive(Clone, Copy)]
enum Form {
    Rows,
    Cursor(CursorOptions),
    Hybrid { started: RawTicks },
}

#[derive(Clone, Copy)]
struct CursorOptions {
    count: usize,
    idle_ms_max: u64,
}

impl CursorOptions {
    /// As in Redis, 0 means the default.
    fn parse(arguments: &mut Arguments<'_>, idle_ms_max: u64) -> Result<CursorOptions, ReplyError> {
        let mut options = CursorOptions { count: ROWS_PER_READ, idle_ms_max };
        loop {
            if arguments.skip("COUNT") {
                options.count = Some(arguments.count()?).filter(|count| *count > 0).unwrap_or(ROWS_PER_READ);
            } else if arguments.skip("MAXIDLE") {
                let idle_ms = Some(arguments.count()? as u64).filter(|ms| (1..idle_ms_max).contains(ms));
                options.idle_ms_max = idle_ms.unwrap_or(idle_ms_max);
            } else {
                return Ok(options);
            }
        }
    }
}

impl<'a> AggregateRequest<'a> {
    /// `args` is the whole command.
    pub fn parse(args: &'a [&'a [u8]], settings: Settings, index: &'a NamedDefinition) -> Result<Self, ReplyError> {
        AggregateRequest::parse_steps(
            Selection::new(args[2], settings, index),
            Arguments::new(&args[3..]),
            None,
            settings,
            index,
        )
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
        AggregateRequest::parse_steps(selection, arguments, Some(hybrid), settings, index)
    }

    fn parse_steps(
        mut selection: Selection<'a>,
        mut arguments: Arguments<'a>,
        hybrid: Option<Hybrid<'a>>,
        settings: Settings,
        NamedDefinition { definition, .. }: &NamedDefinition,
    ) -> Result<Self, ReplyError> {
        let mut form = if hybrid.is_some() { Form::Hybrid { started: clock::raw_ticks() } } else { Form::Rows };
        let (mut steps, mut adds_scores) = (Vec::new(), false);
        loop {
            if let Some(step) = Step::parse(&mut arguments.rest)? {
                steps.push(step);
                continue;
            } else if !arguments.next_option() {
                break;
            }
            match (arguments.option.as_str(), hybrid) {
                ("ADDSCORES", None) => adds_scores = true,
                ("WITHCURSOR", None) => {
                    form = Form::Cursor(CursorOptions::parse(&mut arguments, settings.cursor_idle_ms_max)?)
                }
                ("NOSORT", Some(_)) => {}
                _ => selection.parse_option(&mut arguments)?,
            }
        }
        let has_vectors = definition.fields.iter().any(|field| field.vector_options().is_some());
        let query = (has_vectors && hybrid.is_none()).then(|| selection.query(definition)).transpose()?;
        let has_cursor = matches!(form, Form::Cursor(_));
        let options = PipelineOptions {
            adds_scores,
            shows_arrays: selection.returns_arrays(),
            query: query.as_ref(),
            hybrid,
            rows_max: settings.rows_max.filter(|_| hybrid.is_none()),
            has_cursor,
        };
        let pipeline = Pipeline::new(steps, definition, options)?;
        // A client expects all rows from a cursor.
        selection.allows_part = settings.allows_part && !has_cursor;
        selection.lists_terms = pipeline.needs_terms();
        Ok(AggregateRequest { selection, pipeline, adds_scores, form })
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
        let mut load = |hit: &Hit<'_>| {
            let found = scan.read_document(hit, access, cells)?;
            found.map(|(cells, new_row)| cells.map(|cells| Loaded { cells, new_row })).transpose()
        };
        scan.unless_late(aggregation.add_matches(&matches, &mut load, scan.must_stop))?;
        Ok(aggregation)
    }

    /// Returns the first stage with the parts of all shards.
    pub fn join(&self, parts: &[Vec<u8>]) -> Result<Aggregation<'_>, Stop> {
        let mut aggregation = Aggregation::new(&self.pipeline, random::below(u64::MAX));
        parts.iter().try_for_each(|part| aggregation.add_part(part))?;
        Ok(aggregation)
    }

    pub fn write(
        &self,
        mut table: Table,
        call: &Call,
        engine: &Engine,
        index: &[u8],
        reply: &mut ReplyWriter<'_>,
    ) -> CommandResult {
        match self.form {
            Form::Rows => write_rows(&mut table, usize::MAX, call, reply),
            Form::Hybrid { started } => write_hybrid(table, started, call, reply),
            Form::Cursor(CursorOptions { count, idle_ms_max }) => {
                let cursor = Cursor { id: 0, index: index.to_vec(), owner: call.owner(), table, count, idle_ms_max };
                write_and_keep(engine, cursor, call, reply)
            }
        }
    }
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

fn write_hybrid(mut table: Table, started: RawTicks, call: &Call, reply: &mut ReplyWriter<'_>) -> CommandResult {
    let reply_start = reply.len();
    reply.map(4);
    reply.simple("total_results");
    reply.unsigned(table.total);
    reply.simple("results");
    reply.array(table.row_count());
    while table.row_count() > 0 {
        write_row(&mut table, reply);
        if reply.len() - reply_start > call.reply_bytes_max {
            return Err(REPLY_TOO_LARGE);
        }
    }
    reply.simple("warnings");
    write_warnings(reply, table.warnings);
    reply.simple("execution_time");
    reply.double(clock::raw_ticks().nanos_since(started) as f64 / 1e6);
    Ok(())
}

/// Removes up to `count` rows from the table, and writes them.
fn write_rows(table: &mut Table, count: usize, call: &Call, reply: &mut ReplyWriter<'_>) -> CommandResult {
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
            return Err(REPLY_TOO_LARGE);
        }
    }
    write_tail(reply, table.total, table.warnings);
    Ok(())
}

/// Writes the next rows and the id of the cursor, or 0 after the last row. An error ends the cursor.
fn write_and_keep(engine: &Engine, mut cursor: Cursor, call: &Call, reply: &mut ReplyWriter<'_>) -> CommandResult {
    reply.array(2);
    write_rows(&mut cursor.table, cursor.count, call, reply)?;
    // As in Redis, only the first reply has the total.
    cursor.table.total = 0;
    let count_max = call.settings.cursors_max;
    let id = if cursor.table.row_count() == 0 { Some(0) } else { engine.indexes.cursors.put(cursor, count_max) };
    let too_many = || error(format!("ERR an index can have at most {count_max} cursors on one node"));
    reply.unsigned(id.ok_or_else(too_many)?);
    Ok(())
}

fn take_cursor(engine: &Engine, call: &Call, id: &[u8]) -> Result<Option<Cursor>, ReplyError> {
    Ok(engine.indexes.cursors.take(parse_u64(id).ok_or(ReplyError::new("Bad cursor ID"))?, &call.owner()))
}

/// FT.CURSOR READ index id [COUNT count]
pub fn cursor_read(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = match &args[4..] {
        [] => 0,
        [option, count] if option.eq_ignore_ascii_case(b"COUNT") => {
            parse_u64(count).ok_or(ReplyError::new("Bad value for COUNT"))? as usize
        }
        _ => return Err(ReplyError::Syntax),
    };
    let not_found = || ReplyError::with_quoted_bytes("Cursor not found, id: ", args[3], "");
    let call = Call::new(cx, args);
    let mut cursor = take_cursor(cx.engine(), &call, args[3])?.ok_or_else(not_found)?;
    cx.engine().indexes.find(&cursor.index).inspect(|live| live.note_use());
    // As in Redis, the count also applies to later reads.
    cursor.count = if count > 0 { count } else { cursor.count };
    if !cx.can_use_pool() {
        return write_and_keep(cx.engine(), cursor, &call, &mut cx.reply);
    }
    let engine = cx.worker.engine.clone();
    cx.reply_from_pool(args, move |reply, _| write_and_keep(&engine, cursor, &call, reply));
    Ok(())
}

/// FT.CURSOR DEL index id
pub fn cursor_del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let cursor =
        take_cursor(cx.engine(), &Call::new(cx, args), args[3])?.ok_or(ReplyError::new("Cursor does not exist"))?;
    cx.engine().pool.run(move || drop(cursor));
    cx.reply.ok();
    Ok(())
}

/// FT.CURSOR GC index ignored
pub fn cursor_gc(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let count = cx.engine().indexes.cursors.remove_idle();
    cx.reply.unsigned(count as u64);
    Ok(())
}

//! The handlers of FT.CURSOR.
//!
//! If a pipeline neither sorts nor groups, its cursor holds only the keys of its rows. Each read runs the query again for
//! the next keys, also in a cluster. So it shows their present values, and leaves out those that no longer match.

use cairn_search::Table;

use super::aggregate::write_rows;
use super::call::{Call, Runner, answer, run_for_index, run_in_role};
use super::matches::Stop;
use super::selection::{Arguments, error};
use super::task::Kind;
use crate::base::memory::size_class;
use crate::base::number::parse_u64;
use crate::engine::Engine;
use crate::engine::search::cursors::{Cursor, NoRoom, Unread};
use crate::engine::search::query_memory::Role;
use crate::execution::{CommandResult, Cx};
use crate::resp::{ErrorClass, ReplyError, ReplyWriter};

const ROWS_PER_READ: usize = 1000;
const CURSORS_TOO_LARGE: ReplyError = ReplyError::of_class(
    ErrorClass::OutOfMemory,
    "OOM the cursors need more memory than maxmemory leaves for them. Read or delete the open ones",
);
const CURSOR_DROPPED: ReplyError = ReplyError::of_class(
    ErrorClass::OutOfMemory,
    "OOM the cursor has ended, because the data needed its memory. Repeat the query",
);

#[derive(Clone, Copy)]
pub(super) struct CursorOptions {
    pub count: usize,
    idle_ms_max: u64,
}

impl CursorOptions {
    /// As in Redis, 0 means the default.
    pub fn parse(arguments: &mut Arguments<'_>, idle_ms_max: u64) -> Result<CursorOptions, ReplyError> {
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

/// Writes the first reply, and keeps the rest. `args` is the whole FT.AGGREGATE, and `index` the name of its index.
pub(super) fn open(
    mut table: Table,
    options: CursorOptions,
    (index, args): (&[u8], &[&[u8]]),
    call: &Call,
    runner: &Runner<'_, '_>,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), Stop> {
    reply.array(2);
    write_rows(&mut table, options.count, call, &|| runner.require_memory(0), reply)?;
    // As in Redis, only the first reply has the total.
    table.total = 0;
    let (bytes, unread) = match table.later_keys.take().filter(|keys| !keys.is_empty()) {
        Some(keys) => {
            // The default of the dialect can change between two reads.
            let dialect = call.settings.dialect.to_string();
            let start = [b"FT.AGGREGATE", index, args[2], b"DIALECT", dialect.as_bytes()];
            let command: Vec<Vec<u8>> = start.iter().chain(&args[3..]).map(|word| word.to_vec()).collect();
            let command_bytes: usize = command.iter().map(|word| size_of::<Vec<u8>>() + size_class(word.len())).sum();
            (command_bytes + keys.memory_bytes(), Unread::Keys { command, keys })
        }
        None if table.row_count() > 0 => (table.memory_bytes(size_class), Unread::Rows(table)),
        None => {
            reply.unsigned(0);
            return Ok(());
        }
    };
    reply.unsigned(store((bytes, unread), options, index, call, runner)?);
    Ok(())
}

/// Opens a cursor for each table, or none. Returns their ids.
pub(super) fn open_pair(
    [first, second]: [Table; 2],
    options: CursorOptions,
    index: &[u8],
    call: &Call,
    runner: &Runner<'_, '_>,
) -> Result<[u64; 2], Stop> {
    let open =
        |table: Table| store((table.memory_bytes(size_class), Unread::Rows(table)), options, index, call, runner);
    let first = open(first)?;
    let second = open(second).inspect_err(|_| drop(runner.engine.indexes.cursors.take(first, &call.owner())))?;
    Ok([first, second])
}

/// Returns the id of a new cursor. `bytes` is the memory of `unread`.
fn store(
    (bytes, unread): (usize, Unread),
    CursorOptions { count, idle_ms_max }: CursorOptions,
    index: &[u8],
    call: &Call,
    runner: &Runner<'_, '_>,
) -> Result<u64, Stop> {
    let engine = runner.engine;
    runner.memory.release();
    let memory =
        engine.indexes.cursors.lease(&engine.memory.budget, bytes as u64).map_err(|no_room| match no_room {
            NoRoom::ForCursors => CURSORS_TOO_LARGE.into(),
            NoRoom::InBudget => {
                runner.memory.note_shortage();
                Stop::Interrupted
            }
        })?;
    let cursor = Cursor { id: 0, index: index.to_vec(), owner: call.owner(), unread, count, idle_ms_max, memory };
    let count_max = call.settings.cursors_max;
    let too_many = || error(format!("ERR an index can have at most {count_max} cursors on one node"));
    Ok(engine.indexes.cursors.put(cursor, count_max).ok_or_else(too_many)?)
}

/// Writes the next rows. Returns true if more are left. After [`Stop::Interrupted`], the cursor is unchanged.
fn write_next(
    cursor: &mut Cursor,
    call: &Call,
    runner: &mut Runner<'_, '_>,
    reply: &mut ReplyWriter<'_>,
) -> Result<bool, Stop> {
    match &mut cursor.unread {
        Unread::Dropped => Err(CURSOR_DROPPED.into()),
        Unread::Rows(table) => {
            runner.leave_worker_if(true)?;
            let bytes = table.bytes_of_first(cursor.count, size_class);
            runner.require_memory(bytes)?;
            write_rows(table, cursor.count, call, &|| Ok(()), reply)?;
            table.total = 0;
            cursor.memory.shrink_by(bytes as u64);
            Ok(table.row_count() > 0)
        }
        Unread::Keys { command, keys } => {
            let count = cursor.count.min(keys.len());
            runner.leave_worker_if(count > ROWS_PER_READ)?;
            runner.require_memory(2 * count * size_of::<&[u8]>())?;
            let count_text = count.to_string();
            let words = command.iter().map(Vec::as_slice).chain([b"INKEYS", count_text.as_bytes()]);
            answer(call, Kind::CursorRows, runner, &words.chain(keys.iter().take(count)).collect::<Vec<_>>(), reply)?;
            keys.skip(count);
            Ok(!keys.is_empty())
        }
    }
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
    let call = Call::new(cx, args);
    let read = move |runner: &mut Runner<'_, '_>, args: &[&[u8]], reply: &mut ReplyWriter<'_>| {
        let not_found = || ReplyError::with_quoted_bytes("Cursor not found, id: ", args[3], "");
        let mut cursor = take_cursor(runner.engine, &call, args[3])?.ok_or_else(not_found)?;
        runner.engine.indexes.find(&cursor.index).inspect(|live| live.note_use());
        // As in Redis, the count also applies to later reads.
        cursor.count = if count > 0 { count } else { cursor.count };
        reply.array(2);
        let outcome = write_next(&mut cursor, &call, runner, reply);
        let is_kept = matches!(outcome, Ok(true) | Err(Stop::Interrupted));
        let id = is_kept.then(|| runner.engine.indexes.cursors.put(cursor, usize::MAX)).flatten();
        outcome.map(|_| reply.unsigned(id.unwrap_or(0)))
    };
    // A cursor that holds its rows needs no other shard.
    match parse_u64(args[3]).and_then(|id| cx.engine().indexes.cursors.queried_index(id)) {
        Some(index) => run_for_index(cx, Some(&index), args, read),
        None => run_in_role(cx, Role::Local, args, read),
    }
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

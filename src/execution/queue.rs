//! Reads the commands that a transaction has queued.

use super::registry::{self, Command, CommandId};
use crate::base::number::parse_i64;
use crate::engine::clients::session::{QueuedCommand, Session};
use crate::store::{DbIndex, Keyspace};

/// Returns the command and the arguments of a queued request.
pub(super) fn request_of(queued: &QueuedCommand) -> (&'static Command, Vec<&[u8]>) {
    (command_of(queued), queued.arguments.iter().map(Vec::as_slice).collect())
}

pub(super) fn command_of(queued: &QueuedCommand) -> &'static Command {
    registry::by_id(CommandId(queued.command))
}

/// Returns the queued commands with their arguments. Outside a transaction, there are none.
pub(super) fn requests(session: &Session) -> impl Iterator<Item = (&'static Command, Vec<&[u8]>)> {
    entries(session).map(request_of)
}

/// Like [`requests`], with the database in which each command will run.
pub(super) fn requests_with_databases<'s>(
    session: &'s Session,
    keyspace: &Keyspace,
) -> impl Iterator<Item = (DbIndex, &'static Command, Vec<&'s [u8]>)> + use<'s> {
    with_databases(session.transaction.as_ref().map_or(&[], |transaction| &transaction.queue), session.db, keyspace)
}

/// Like [`requests_with_databases`], for a queue that begins in the database `db`.
pub fn with_databases<'q>(
    queue: &'q [QueuedCommand],
    mut db: DbIndex,
    keyspace: &Keyspace,
) -> impl Iterator<Item = (DbIndex, &'static Command, Vec<&'q [u8]>)> + use<'q> {
    let count = keyspace.database_count();
    queue.iter().map(request_of).map(move |(command, args)| {
        if command.selects_database() {
            db = selected_database(args[1], count).unwrap_or(db);
        }
        (db, command, args)
    })
}

/// Like [`requests`], but without the arguments, so it allocates nothing.
pub(super) fn commands(session: &Session) -> impl Iterator<Item = &'static Command> {
    entries(session).map(command_of)
}

/// Returns the database after a SELECT with this argument, or `None` if the command will fail.
pub(super) fn selected_database(argument: &[u8], database_count: DbIndex) -> Option<DbIndex> {
    parse_i64(argument).and_then(|number| DbIndex::try_from(number).ok()).filter(|db| *db < database_count)
}

fn entries(session: &Session) -> impl Iterator<Item = &QueuedCommand> {
    session.transaction.iter().flat_map(|transaction| &transaction.queue)
}

//! Reads the commands that a transaction has queued.

use super::registry::{self, Command, CommandId};
use crate::engine::clients::session::{QueuedCommand, Session};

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

/// Like [`requests`], but without the arguments, so it allocates nothing.
pub(super) fn commands(session: &Session) -> impl Iterator<Item = &'static Command> {
    entries(session).map(command_of)
}

fn entries(session: &Session) -> impl Iterator<Item = &QueuedCommand> {
    session.transaction.iter().flat_map(|transaction| &transaction.queue)
}

//! Finds the commands of a primary or of an imported file that fail on this server.
//!
//! Such commands have succeeded on their source. So after an error, the data set here is no longer a copy. Each place
//! that reports an error to a client also calls [`note_failure`], even inside a transaction or script. After the request,
//! the replica or the import takes the failures from the session and decides whether to continue.

use crate::engine::clients::session::CloseMode;
use crate::engine::{Engine, OnExpired, Session, Worker};
use crate::execution::context::Cx;
use crate::execution::keys::KeyPositions;
use crate::execution::registry::Command;
use crate::execution::spec::{ADMIN, Databases, PUBSUB, RUNS_QUEUE, RUNS_SCRIPT, WRITE};
use crate::replication::command_failure::{CommandFailure, FailureCause, Reaction, reaction_to};
use crate::replication::link_to_primary::LinkFault;
use crate::replication::takeover::Obstacle;
use crate::resp::ReplyError;

/// Maximum number of bytes of a command name or an error in the text of a failure.
const QUOTED_BYTES_MAX: usize = 200;

/// Records that a command has failed, if it comes from the primary or from a file. `command` is `None` for an unknown
/// command. `has_changed` is true if the command or its transaction may have changed keys.
#[cold]
pub fn note_failure(
    session: &mut Session,
    command: Option<&Command>,
    args: &[&[u8]],
    error: &ReplyError,
    has_changed: bool,
) {
    let Some(cause) = FailureCause::of(error, session.in_script).filter(|_| session.must_obey()) else { return };
    let name = match command {
        Some(command) => command.full_name.to_ascii_uppercase(),
        None => quote(args.first().copied().unwrap_or_default()),
    };
    // The text for an unknown command quotes its arguments. They can be data of users.
    let reason = if command.is_none() { b"ERR unknown command" } else { error.bytes() };
    let text = format!("the command {name} cannot be run: {}", quote(reason));
    // Messages and commands for the cluster change no data.
    if cause == FailureCause::Command && command.is_some_and(|one| one.has(ADMIN | PUBSUB) && !one.has(WRITE)) {
        return tracing::warn!("No data is affected, but {text}");
    }
    if cause != FailureCause::ServerState && command.is_some_and(Command::selects_database) {
        session.lacks_database = true;
    }
    let is_about_index = command.is_some_and(|one| one.is_about_index());
    session.failures.push(CommandFailure {
        text,
        cause,
        is_about_index,
        may_have_changed: has_changed || session.in_script,
    });
}

/// Called before the log gets the effects of a transaction or script. If one of its commands has failed, the log must
/// not count as a copy of the stream until the failure is handled.
#[inline]
pub fn before_propagation(cx: &mut Cx<'_>) {
    if !cx.session.failures.is_empty() {
        cx.keyspace.pending_effects.set_position_in_doubt();
    }
}

/// Returns true if a failed call of this command may have run other commands.
pub fn runs_other_commands(command: &Command) -> bool {
    command.has(RUNS_QUEUE | RUNS_SCRIPT)
}

fn quote(bytes: &[u8]) -> String {
    let printable = |byte: &u8| if byte.is_ascii_graphic() { char::from(*byte) } else { ' ' };
    bytes.iter().take(QUOTED_BYTES_MAX).map(printable).collect()
}

/// Rejects a command if its selected database does not exist on this server. Otherwise the command would change the
/// wrong database.
#[inline]
pub fn check_database(session: &Session, command: &Command) -> Result<(), ReplyError> {
    let uses_database = || {
        !matches!(command.key_positions, KeyPositions::None) && !command.has(PUBSUB)
            || matches!(command.spec.databases, Databases::Selected)
    };
    if session.lacks_database && uses_database() { Err(ReplyError::NO_DATABASE) } else { Ok(()) }
}

/// Takes the failures of the last request. Also clears the error of an open transaction, so that its other commands can
/// still run.
pub fn take_failures(session: &mut Session) -> Vec<CommandFailure> {
    if let Some(transaction) = &mut session.transaction {
        transaction.has_error = false;
    }
    std::mem::take(&mut session.failures)
}

/// Handles the failures of the last request of the primary, as `propagation-error-behavior` says. If the replica must
/// not continue, closes the link. Then the request does not count for the replication offset.
#[cold]
pub fn handle_failures_on_replica(worker: &Worker, session: &mut Session) {
    let (engine, config) = (&worker.engine, worker.config());
    let failures = take_failures(session);
    let Some((reaction, CommandFailure { text, .. })) = reaction_to(&failures, config) else { return };
    if reaction != Reaction::Retry {
        engine.statistics.totals.unexpected_error_replies.add(failures.len() as u64);
        // Whatever happens next, a restart must lead to an equal copy.
        engine.note_inexact_copy("a command of the primary has failed");
    }
    let fault = match reaction {
        Reaction::Retry => {
            tracing::warn!("Closing the link to the primary for now, because {text}");
            LinkFault::Retrying(text.clone())
        }
        Reaction::FullSync => {
            tracing::warn!("This replica needs a full sync, because {text}");
            LinkFault::Retrying(text.clone())
        }
        Reaction::Ignore => {
            return tracing::warn!("This replica now differs from its primary, because {text}");
        }
        Reaction::Exit => {
            tracing::error!("This replica ends, as propagation-error-behavior demands, because {text}");
            std::process::exit(1)
        }
        Reaction::Stop => {
            tracing::error!(
                "Replication has stopped, because {text}. Send REPLICAOF or restart this replica for a full sync. To \
                 continue without such commands, set propagation-error-behavior to ignore."
            );
            LinkFault::Stopped(text.clone())
        }
    };
    session.close_mode = CloseMode::CloseAfterReply;
    if let Some(generation) = link_generation(engine, session) {
        if reaction == Reaction::FullSync {
            engine.replication.role.pause_before_repair(generation);
        }
        if reaction == Reaction::FullSync || failures.iter().any(|failure| failure.may_have_changed) {
            engine.replication.role.open_gap(generation, Obstacle::FailedCommand);
            engine.require_full_sync();
        }
        engine.replication.role.set_fault(generation, fault);
    }
}

/// Reports invalid bytes that the primary has sent instead of a request. Ignores other clients. The caller closes the
/// connection.
#[cold]
pub fn note_protocol_error(worker: &Worker, session: &Session, error: &[u8]) {
    if session.is_from_primary()
        && let Some(generation) = link_generation(&worker.engine, session)
    {
        let text = format!("the replication stream cannot be read: {}", quote(error));
        tracing::warn!("Closing the link to the primary for now, because {text}");
        worker.engine.replication.role.set_fault(generation, LinkFault::Retrying(text));
    }
}

/// Returns the role generation of the link to the primary. Returns `None` if a REPLICAOF has replaced this link.
fn link_generation(engine: &Engine, session: &Session) -> Option<u64> {
    let role = &engine.replication.role;
    let generation = role.link_target().generation;
    role.link().filter(|link| link.id == session.handle.id).map(|_| generation)
}

/// Prepares a write of a client to this replica. From now on, the replica differs from its primary. The write removes
/// the expired keys that it uses. If it sets an expiry, this replica later removes that key itself.
///
/// Does nothing on a primary, or for the primary's commands. Every way to change data must call this first: requests,
/// scripts, blocked clients and DEBUG.
#[inline]
pub fn begin_local_write(cx: &mut Cx<'_>) {
    let engine = cx.engine();
    if engine.is_replica() && !cx.session.ignores_node_state() && cx.keyspace.local_expiries.is_none() {
        engine.note_inexact_copy("a client writes to this replica");
        cx.keyspace.on_expired = OnExpired::Remove;
        cx.keyspace.local_expiries = Some(&engine.replication.role.local_expiries);
    }
}

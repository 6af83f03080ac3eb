//! Checks the commands that the source of an atomic move sends to this node. They ignore expiry times and the owner of
//! their slot, like the commands of a primary. But they may only use the slots of the move.

use super::context::Cx;
use super::replication::copy_check;
use super::spec::{ALLOWED_IN_MOVE, RUNS_QUEUE, RUNS_SCRIPT, WRITE};
use crate::engine::cluster::slot_imports::SlotImport;
use crate::engine::{Engine, Session};
use crate::resp::ReplyError;

/// Fails unless the import may run this command, which has locked its slots.
pub(super) fn check_command(cx: &Cx<'_>, import: &SlotImport) -> Result<(), ReplyError> {
    let (locked, command) = (&cx.keyspace.slots, cx.command);
    if command.has(ALLOWED_IN_MOVE) {
        return Ok(());
    }
    let is_write = command.has(WRITE) && !command.has(RUNS_SCRIPT) || command.has(RUNS_QUEUE);
    let is_limited = is_write && !locked.has_all_locked() && !locked.has_serial_lock();
    let slots = if is_limited { locked.touched_slots() } else { Default::default() };
    match !slots.is_empty() && slots.iter().all(|slot| import.slots.contains(*slot)) {
        true if import.is_open() && !cx.engine().is_replica() => Ok(()),
        true => Err(ReplyError::new("ERR The slot migration is not running")),
        false => Err(ReplyError::new("ERR The command does not change a slot of this migration")),
    }
}

/// Ends the import of this client if one of its commands has failed, or if space is short.
#[cold]
pub fn check_progress(engine: &Engine, session: &mut Session) {
    let failures = copy_check::take_failures(session);
    let Some(import) = session.slot_import() else { return };
    match failures.first() {
        Some(failure) => import.close(Some(format!("On the target, {}", failure.text))),
        None => import.check_space(engine),
    }
}

//! Handles a panic in a command, so that memory and log still agree afterwards.
//!
//! The connection of the client is closed, as after every panic. The changes by earlier commands of the same
//! transaction or script are written to the log. If the failed command has started to change data, its effect is
//! unknown, and the log does not contain its changes. Then the slots of this command are refused until a restart. The
//! restart loads these slots from the log, in their state before the command.
//!
//! A second panic in this code ends the process. Then the restart loads everything from the log.

use smallvec::SmallVec;

use super::context::Cx;
use super::keys;
use super::registry::Command;
use super::spec::{RUNS_QUEUE, RUNS_SCRIPT};
use crate::base::key_slot::SlotId;
use crate::store::change_guard;

const REFUSAL_REASON: &str = "an internal error interrupted a change; a restart loads the slot from the log";

/// Guards a command from its start until its effect is propagated. Then the guard is disarmed. So its `drop` only runs
/// after a panic.
pub struct PanicGuard<'c, 'a> {
    pub cx: &'c mut Cx<'a>,
    args: &'c [&'c [u8]],
    command: &'static Command,
    in_exec: bool,
    /// Number of changes to the data set before the command.
    pub changes_before: u64,
}

impl<'c, 'a> PanicGuard<'c, 'a> {
    #[inline]
    pub fn new(cx: &'c mut Cx<'a>, args: &'c [&'c [u8]]) -> PanicGuard<'c, 'a> {
        PanicGuard { command: cx.command, in_exec: cx.in_exec, changes_before: cx.keyspace.changes, cx, args }
    }

    #[inline]
    pub fn disarm(self) {
        std::mem::forget(self);
    }

    /// Marks the slots that the command may have changed as refused, so that they reject commands. Empties them in
    /// memory, but not in the log. Without a log, the slots stay as they are, because a restart could not load them.
    fn refuse_slots(&mut self) {
        let mut slots: SmallVec<[SlotId; 16]> = SmallVec::new();
        keys::add_slots(self.cx.keyspace.placement(), self.command, self.args, &mut slots);
        if slots.is_empty() {
            slots = self.cx.keyspace.slots.touched_slots();
        }
        slots.retain(|slot| self.cx.keyspace.slots.is_locked(*slot));
        slots.sort_unstable();
        slots.dedup();
        let name = &self.command.full_name;
        if self.cx.worker.effect_sink().is_none() {
            tracing::error!("An internal error interrupted {name}. The keys that it was changing may be damaged.");
            return;
        }
        let numbers: Vec<String> = slots.iter().map(|slot| slot.number().to_string()).collect();
        tracing::error!(
            "An internal error interrupted {name}. These slots are refused until a restart: {}",
            numbers.join(", ")
        );
        let engine = self.cx.engine();
        for id in slots {
            engine.slots.refuse(id, self.cx.keyspace.slots.slot(id), REFUSAL_REASON.to_owned());
            self.cx.keyspace.discard_damaged_slot(id);
        }
    }
}

impl Drop for PanicGuard<'_, '_> {
    #[cold]
    fn drop(&mut self) {
        let has_begun = change_guard::take_interrupted() || self.cx.keyspace.changes != self.changes_before;
        // EXEC and scripts change data only through the commands that they run. Each of these commands has its own
        // guard.
        if has_begun && !self.command.has(RUNS_QUEUE | RUNS_SCRIPT) {
            self.refuse_slots();
        }
        // If this fails, the log has stopped. Then no later change is acknowledged either.
        if !self.in_exec && self.cx.keyspace.propagate().is_err() {
            tracing::error!("The log did not accept the changes that were made before an internal error.");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use smallvec::smallvec;

    use super::*;
    use crate::engine::command_keyspace::Expiry;
    use crate::execution::blocking::with_locked_slots;
    use crate::execution::call::run_handler;
    use crate::execution::context::{CommandResult, Handler};
    use crate::execution::name_index::NameIndex;
    use crate::execution::registry;
    use crate::execution::spec::{CommandSpec, Flags, WRITE};
    use crate::execution::testing::TestServer;
    use crate::store::StringEncoding;

    fn set() -> &'static Command {
        registry::all().iter().find(|command| command.full_name == "set").unwrap()
    }

    /// Creates a command that is not in the table, with the arguments of SET.
    fn command(flags: Flags, handler: Handler) -> &'static Command {
        let set = set();
        Box::leak(Box::new(Command {
            spec: Box::leak(Box::new(CommandSpec { handler, ..*set.spec })),
            full_name: set.full_name.clone(),
            subcommand_index: NameIndex::new(&[]),
            flags,
            ..*set
        }))
    }

    fn panic_before_change(_: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
        panic!("before a change")
    }

    fn panic_after_change(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
        cx.keyspace.set_string(args[1], b"half", Expiry::Clear, StringEncoding::Auto);
        panic!("after a change")
    }

    fn panic_during_change(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
        cx.keyspace.edit_string(args[1], 0..1, |_, _| panic!("in a change"))
    }

    thread_local! {
        static SECOND_HANDLER: Cell<Handler> = const { Cell::new(panic_before_change) };
    }

    /// Runs two commands in the same way as EXEC.
    fn run_two_commands(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
        cx.in_exec = true;
        cx.command = set();
        run_handler(cx, &[b"SET", b"first", b"1"]);
        cx.command = command(WRITE, SECOND_HANDLER.get());
        run_handler(cx, args);
        Ok(())
    }

    #[test]
    fn memory_and_log_agree_after_a_panic() {
        for (handler, refused) in
            [(panic_before_change as Handler, false), (panic_after_change, true), (panic_during_change, true)]
        {
            let mut server = TestServer::new();
            server.expect(&[("SET second old", "+OK\r\n")]);
            server.effects();
            SECOND_HANDLER.set(handler);
            let mut slots = smallvec![SlotId::of_key(b"first"), SlotId::of_key(b"second")];
            let (worker, lookup) = (&server.executor.worker, server.executor.lookup());
            let ran = catch_unwind(AssertUnwindSafe(|| {
                let _ = with_locked_slots(worker, lookup, &mut slots, |cx| {
                    cx.command = command(RUNS_QUEUE, run_two_commands);
                    run_handler(cx, &[b"SET", b"second", b"new"]);
                });
            }));
            assert!(ran.is_err());
            assert_eq!(server.effects(), ["SET first 1"]);
            assert_eq!(server.run("GET first"), "$1\r\n1\r\n");
            let second = server.run("GET second");
            if refused {
                assert!(second.starts_with("-MISCONF Slot ") && second.contains(REFUSAL_REASON), "{second}");
                assert_eq!(server.run("DBSIZE"), second);
                assert!(server.run("INFO keyspace").contains("db0:keys=1,"));
            } else {
                assert_eq!(second, "$3\r\nold\r\n");
            }
        }
    }
}

//! Finds the script or function that a call runs. Used before any slot is locked.

use crate::engine::Worker;
use crate::engine::script::Runnable;
use crate::engine::script::flags::{self, ScriptFlags};
use crate::execution::registry::Command;
use crate::execution::spec::{NAMES_FUNCTION, NAMES_SHA, READONLY};

/// Kind of the first argument of EVAL, EVALSHA and FCALL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptRef {
    Body,
    Sha,
    Function,
}

/// Returns what the first argument of the command contains.
pub fn script_ref(command: &Command) -> ScriptRef {
    if command.has(NAMES_SHA) {
        ScriptRef::Sha
    } else if command.has(NAMES_FUNCTION) {
        ScriptRef::Function
    } else {
        ScriptRef::Body
    }
}

/// Returns true for EVAL_RO, EVALSHA_RO and FCALL_RO, whose scripts must not write.
pub fn is_read_only(command: &Command) -> bool {
    command.has(READONLY)
}

/// Returns the script or function of a call if the server knows it.
pub fn find(worker: &Worker, command: &Command, args: &[&[u8]]) -> Option<Runnable> {
    let (scripts, hasher) = (&worker.engine.scripting.cache, worker.engine.keyspace.hasher());
    let mut cache = worker.script_cache.borrow_mut();
    match script_ref(command) {
        ScriptRef::Body => cache.find_by_body(scripts, hasher, args[1]).map(Runnable::Script),
        ScriptRef::Sha => cache.find_by_sha(scripts, hasher, args[1]).map(Runnable::Script),
        ScriptRef::Function => worker.engine.catalog.function(args[1]).map(Runnable::Function),
    }
}

/// Returns true if the call may write, according to the command and the flags of the script.
pub fn may_write(worker: &Worker, command: &Command, args: &[&[u8]]) -> bool {
    !is_read_only(command) && flags_of_call(worker, command, args).is_some_and(|flags| flags & flags::NO_WRITES == 0)
}

/// Returns true if the script declares flags and these allow it to write.
pub fn declares_writes(worker: &Worker, command: &Command, args: &[&[u8]]) -> bool {
    let flags = flags_of_call(worker, command, args);
    !is_read_only(command) && flags.is_some_and(|flags| flags & (flags::NO_WRITES | flags::EVAL_COMPAT_MODE) == 0)
}

/// Returns true if the script declares flags and these forbid it to run while memory is full.
pub fn declares_need_for_memory(worker: &Worker, command: &Command, args: &[&[u8]]) -> bool {
    flags_of_call(worker, command, args).is_some_and(flags::needs_memory)
}

/// Returns true if the flags of the script let it write while memory is full.
pub fn allows_full_memory(worker: &Worker, command: &Command, args: &[&[u8]]) -> bool {
    flags_of_call(worker, command, args).is_some_and(|flags| flags & flags::ALLOW_OOM != 0)
}

/// Returns true if the code of the call has the word "publish".
pub fn names_publish(worker: &Worker, command: &Command, args: &[&[u8]]) -> bool {
    match find(worker, command, args) {
        Some(Runnable::Script(script)) => script.names_publish,
        Some(Runnable::Function(function)) => function.library.names_publish,
        None => script_ref(command) == ScriptRef::Body && flags::names_publish(args[1]),
    }
}

/// Calls `read` with the code of a call. It is empty if there is nothing to run.
pub fn with_code<R>(worker: &Worker, command: &Command, args: &[&[u8]], read: impl FnOnce(&[u8]) -> R) -> R {
    match find(worker, command, args) {
        Some(Runnable::Script(script)) => read(&script.body),
        Some(Runnable::Function(function)) => read(&function.library.code),
        None => read(if script_ref(command) == ScriptRef::Body { args[1] } else { &[] }),
    }
}

/// Returns the flags of the script or function, or `None` if there is nothing to run.
fn flags_of_call(worker: &Worker, command: &Command, args: &[&[u8]]) -> Option<ScriptFlags> {
    match find(worker, command, args) {
        Some(Runnable::Script(script)) => Some(script.flags),
        Some(Runnable::Function(function)) => Some(function.flags),
        // A script with an invalid header does not run.
        None if script_ref(command) == ScriptRef::Body => {
            flags::parse_script_header(args[1]).ok().map(|(flags, _)| flags)
        }
        None => None,
    }
}

//! Runs a script or a function.
//!
//! The commands of a script run like the queued commands of EXEC: their slots stay locked until the end, and their
//! effects are propagated as one transaction. If the script selects another database or protocol, its choice only
//! applies until the script ends.

use std::sync::Arc;

use super::context::{OTHER_SHARD, ScriptContext};
use super::find::is_read_only;
use crate::engine::persistence_state::restriction;
use crate::engine::propagation::effect::Effect;
use crate::engine::script::flags::{ALLOW_STALE, EVAL_COMPAT_MODE, NO_CLUSTER, NO_WRITES, ScriptFlags, needs_memory};
use crate::engine::script::{Runnable, Script, ScriptEngine, ScriptResult};
use crate::execution::admission::{check_good_replicas, is_stale_replica};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::replication::copy_check;
use crate::execution::shared_replies::share_script_reply;
use crate::execution::undo::{undo_if_off_shard, undo_if_refused};
use crate::execution::{Refusal, effects};
use crate::resp::{ErrorClass, ReplyError};

pub fn script_engine<'e>(cx: &Cx<'e>) -> Result<&'e dyn ScriptEngine, ReplyError> {
    let installed = cx.engine().scripting.interpreter.get();
    installed.map(|engine| &**engine).ok_or(ReplyError::new("ERR Scripts cannot be run here"))
}

/// Compiles a script without registering it.
pub fn compile_script(cx: &Cx<'_>, body: &[u8]) -> Result<Arc<Script>, ReplyError> {
    Script::new(script_engine(cx)?, body).map(Arc::new).map_err(ReplyError::Bytes)
}

fn flags_of(runnable: &Runnable) -> ScriptFlags {
    match runnable {
        Runnable::Script(script) => script.flags,
        Runnable::Function(function) => function.flags,
    }
}

/// Checks if the flags of a script allow it to run now. If it declares no flags, each of its commands is checked
/// instead.
fn check_declared_flags(cx: &Cx<'_>, flags: ScriptFlags) -> CommandResult {
    let config = cx.config();
    let ignores_state = cx.session.ignores_node_state();
    if !ignores_state && (flags & ALLOW_STALE == 0 || flags & EVAL_COMPAT_MODE != 0) && is_stale_replica(cx.worker) {
        return Err(Refusal::StaleReplica.into());
    }
    if flags & EVAL_COMPAT_MODE != 0 {
        return Ok(());
    }
    if flags & NO_CLUSTER != 0 && cx.is_cluster_mode() {
        return Err(ReplyError::new("ERR Can not run script on cluster, 'no-cluster' flag is set."));
    }
    if flags & NO_WRITES != 0 {
        return Ok(());
    }
    if !ignores_state && cx.engine().is_replica() && config.replica_read_only {
        return Err(Refusal::ReadOnlyReplica.into());
    }
    if is_memory_full(cx) && needs_memory(flags) {
        return Err(Refusal::OutOfMemory.into());
    }
    if !ignores_state && cx.engine().persistence.restrictions() & restriction::SAVE_FAILED != 0 {
        return Err(ReplyError::of_class(
            ErrorClass::ServerState,
            "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. Writable \
             scripts are blocked. Use 'no-writes' flag for read only scripts.",
        ));
    }
    if !ignores_state {
        check_good_replicas(cx.worker)?;
    }
    if is_read_only(cx.command) {
        return Err(ReplyError::new("ERR Can not execute a script with write flag using *_ro command."));
    }
    Ok(())
}

pub(super) fn is_memory_full(cx: &Cx<'_>) -> bool {
    !cx.session.ignores_node_state() && cx.worker.is_out_of_memory()
}

pub fn run_script(
    cx: &mut Cx<'_>,
    runnable: &Runnable,
    args: &[&[u8]],
    keys: &[&[u8]],
    arguments: &[&[u8]],
) -> CommandResult {
    check_declared_flags(cx, flags_of(runnable))?;
    let engine = script_engine(cx)?;
    let (command, in_exec, db, protocol) = (cx.command, cx.in_exec, cx.keyspace.db, cx.reply.protocol);
    let (changes_before, lacks_database) = (cx.keyspace.changes, cx.session.lacks_database);
    let reply_start = cx.reply.len();
    cx.in_exec = true;
    cx.session.in_script = true;
    let mut context = ScriptContext::new(cx, runnable, flags_of(runnable), args, keys, !in_exec);
    let result = engine.run(runnable, keys, arguments, &mut context);
    context.finish();
    cx.session.in_script = false;
    if cx.session.db != db {
        cx.session.select(db);
    }
    cx.session.lacks_database = lacks_database;
    (cx.command, cx.in_exec, cx.keyspace.db, cx.reply.protocol) = (command, in_exec, db, protocol);
    // The changes and effects of the commands are already recorded. The call itself has none of its own.
    cx.keyspace.effect = Effect::default();
    cx.keyspace.changes = changes_before;
    cx.keyspace.pending_effects.skips_replicas = false;
    // A script can catch the error and reply normally. After an undo, the client must get the error instead.
    if !in_exec && undo_if_off_shard(cx) {
        return Err(OTHER_SHARD);
    } else if !in_exec
        && let Some(refusal) = undo_if_refused(cx)
        && matches!(result, ScriptResult::Replied { .. })
    {
        return Err(effects::log_stopped_error(cx, refusal));
    }
    if !in_exec && !cx.keyspace.pending_effects.is_empty() {
        cx.worker.mark_propagated();
        copy_check::before_propagation(cx);
        cx.keyspace.propagate().map_err(|error| effects::log_stopped_error(cx, error))?;
    }
    match result {
        ScriptResult::Replied { failed_calls } => {
            cx.worker.stats.commands[command.id.index()].failed_calls.add(failed_calls);
            share_script_reply(cx, reply_start, keys);
            Ok(())
        }
        ScriptResult::Failed { text, is_counted: true } => Err(ReplyError::AlreadyCounted(text)),
        ScriptResult::Failed { text, is_counted: false } => Err(ReplyError::Bytes(text)),
        ScriptResult::Killed { line } => {
            let (name, what) = match runnable {
                Runnable::Script(script) => (&script.sha, "SCRIPT"),
                Runnable::Function(function) => (&function.name, "FUNCTION"),
            };
            tracing::warn!("Script {name} was ended by {what} KILL.");
            let location = if what == "SCRIPT" { "@user_script" } else { "@user_function" };
            let line = line.map(|line| format!(":{line}")).unwrap_or_default();
            // Redis names SCRIPT KILL for functions, too.
            let text = format!("ERR Script killed by user with SCRIPT KILL... script: {name}, on {location}{line}.");
            if let Some(evaluating) = &mut cx.session.evaluating {
                evaluating.kill_error = Some(ReplyError::AlreadyCounted(text.clone().into()));
            }
            Err(ReplyError::Text(text.into()))
        }
    }
}

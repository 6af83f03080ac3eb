//! Handlers of EVAL, EVALSHA, FCALL and their read-only variants.

use std::sync::Arc;

use crate::base::number::parse_i64;
use crate::engine::script::{Retention, Runnable, Script};
use crate::execution::scripts::{self, ScriptRef, compile_script, script_ref};
use crate::execution::{CommandResult, Cx, statistics};
use crate::resp::ReplyError;

const NO_SCRIPT: ReplyError = ReplyError::new("NOSCRIPT No matching script. Please use EVAL.");
const SHA_DIGITS: usize = 40;

/// EVAL script numkeys [key ...] [arg ...], EVALSHA sha1 ..., FCALL function ..., and the read-only variants.
pub fn run(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if cx.engine().clients.has_monitors() && !cx.session.in_script {
        // Monitors must receive this command before the commands of the script.
        statistics::feed_monitors(cx.engine(), cx.session, args);
    }
    let runnable = match script_ref(cx.command) {
        ScriptRef::Body => {
            let key_count = parse_key_count(args, ReplyError::NotAnInteger)?;
            (find_or_register(cx, args)?, key_count)
        }
        ScriptRef::Sha if args[1].len() != SHA_DIGITS => return Err(NO_SCRIPT),
        ScriptRef::Sha => {
            let key_count = parse_key_count(args, ReplyError::NotAnInteger)?;
            (find_or_register(cx, args)?, key_count)
        }
        ScriptRef::Function => {
            (find_or_register(cx, args)?, parse_key_count(args, ReplyError::new("ERR Bad number of keys provided"))?)
        }
    };
    let (runnable, key_count) = runnable;
    let (keys, arguments) = args[3..].split_at(key_count);
    scripts::run_script(cx, &runnable, args, keys, arguments)
}

/// Parses `numkeys`.
fn parse_key_count(args: &[&[u8]], parse_error: ReplyError) -> Result<usize, ReplyError> {
    let count = parse_i64(args[2]).ok_or(parse_error)?;
    if count > args.len() as i64 - 3 {
        return Err(ReplyError::new("ERR Number of keys can't be greater than number of args"));
    }
    usize::try_from(count).map_err(|_| ReplyError::new("ERR Number of keys can't be negative"))
}

/// Returns the script or function that the command runs. Registers the script if EVAL uses it for the first time.
fn find_or_register(cx: &mut Cx<'_>, args: &[&[u8]]) -> Result<Runnable, ReplyError> {
    // Outside a transaction, the locks were chosen for `cx.script`. So exactly this script must run.
    let found = if cx.in_exec { scripts::find(cx.worker, cx.command, args) } else { cx.script.take() };
    let register = |script| Runnable::Script(register_script(cx, script, Retention::Evictable));
    match (found, script_ref(cx.command)) {
        (Some(Runnable::Script(script)), _) if script.is_new() => Ok(register(script)),
        (Some(found), _) => {
            if let Runnable::Script(script) = &found {
                cx.engine().scripting.cache.mark_used(script);
            }
            Ok(found)
        }
        (None, ScriptRef::Body) => compile_script(cx, args[1]).map(register),
        (None, ScriptRef::Sha) => Err(NO_SCRIPT),
        (None, ScriptRef::Function) => {
            let borrowed = || cx.engine().cluster.transactions.borrowed_libraries.lock().function(args[1]);
            let function = cx.session.evaluating.as_ref().and_then(|_| borrowed());
            function.map(Runnable::Function).ok_or(ReplyError::new("ERR Function not found"))
        }
    }
}

/// Registers a script. If another worker was first, returns the script of that worker.
pub fn register_script(cx: &Cx<'_>, script: Arc<Script>, retention: Retention) -> Arc<Script> {
    cx.engine().scripting.cache.add(script, retention, &cx.engine().statistics.totals.evicted_scripts)
}

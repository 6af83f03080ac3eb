//! Runs scripts and functions: in the Lua state of the calling thread, or in the one state for stateful code.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use mlua::Value;
use parking_lot::Mutex;

use super::analysis::{find_isolation, loads_with_server_name};
use super::budget::room_bytes;
use super::c_interface::{RunTarget, shared_state};
use super::lua_state::{LuaState, error_message};
use super::native::strict_number;
use super::output::TOO_LARGE;
use super::script_reply;
use super::settings::ServerSettings;
use super::stateful::StatefulLua;
use crate::base::memory;
use crate::engine::script::interface::RegisteredFunction;
use crate::engine::script::library::LibraryCode;
use crate::engine::script::{CodeKind, Isolation, Runnable, ScriptEngine, ScriptHost, ScriptResult};
use crate::execution::CommandLookup;

thread_local! {
    static STATE: RefCell<Option<Rc<LuaState>>> = const { RefCell::new(None) };
}

pub struct LuaEngine {
    /// `lua-enable-deprecated-api`.
    allow_deprecated: bool,
    lookup: Arc<CommandLookup>,
    settings: Arc<ServerSettings>,
    stateful: StatefulLua,
    /// Memory of each state in bytes.
    states_bytes: Mutex<Vec<Arc<AtomicU64>>>,
}

impl LuaEngine {
    /// Creates an engine for a server without renamed commands.
    pub fn new(allow_deprecated: bool) -> LuaEngine {
        LuaEngine::with_lookup(allow_deprecated, Arc::new(CommandLookup::with_default_names()))
    }

    /// Creates an engine whose scripts call commands by the names in `lookup`.
    pub fn with_lookup(allow_deprecated: bool, lookup: Arc<CommandLookup>) -> LuaEngine {
        let (settings, stateful, states_bytes) = Default::default();
        LuaEngine { allow_deprecated, lookup, settings, stateful, states_bytes }
    }

    fn new_state(&self) -> Result<LuaState, Vec<u8>> {
        let state = LuaState::new(self.allow_deprecated, self.settings.clone());
        let state = state.map_err(|error| format!("ERR {error}").into_bytes())?;
        self.states_bytes.lock().push(state.collected_bytes.clone());
        Ok(state)
    }

    /// Returns the state of the calling thread. Creates it if necessary.
    fn thread_state(&self) -> Result<Rc<LuaState>, Vec<u8>> {
        STATE.with_borrow_mut(|state| match state {
            Some(state) if Arc::ptr_eq(&state.settings.server, &self.settings) => Ok(state.clone()),
            _ => Ok(state.insert(Rc::new(self.new_state()?)).clone()),
        })
    }

    /// Returns the state of the calling thread, with the memory limit for work outside of a run.
    fn state_for_loading(&self) -> Result<Rc<LuaState>, Vec<u8>> {
        let state = self.thread_state()?;
        state.set_room(&shared_state(), room_bytes(memory::used_bytes()));
        Ok(state)
    }
}

impl ScriptEngine for LuaEngine {
    fn analyze(&self, code: &[u8], kind: CodeKind) -> Result<Isolation, Vec<u8>> {
        let state = self.state_for_loading()?;
        let dump = state.compile_chunk(code, kind)?.dump(true);
        Ok(match find_isolation(&dump, kind, &self.lookup) {
            // With `setfenv` and `newproxy`, any code that reaches them can leave something behind in its Lua state.
            Isolation::Serial | Isolation::Exclusive if self.allow_deprecated => Isolation::Stateful,
            isolation => isolation,
        })
    }

    fn loads_with_server_name(&self, code: &[u8]) -> bool {
        let contains = |text: &[u8]| memchr::memmem::find(code, text).is_some();
        let analyze = || {
            loads_with_server_name(
                &self.state_for_loading().ok()?.compile_chunk(code, CodeKind::Library).ok()?.dump(true),
            )
        };
        contains(b"server") && analyze().unwrap_or_else(|| contains(b"server.register_function"))
    }

    fn load(&self, library: &Arc<LibraryCode>, timeout_ms: u64) -> Result<Vec<RegisteredFunction>, Vec<u8>> {
        self.state_for_loading()?.load(library, timeout_ms, false)
    }

    fn run(&self, runnable: &Runnable, keys: &[&[u8]], args: &[&[u8]], host: &mut dyn ScriptHost) -> ScriptResult {
        let mut run = |state: &LuaState| run_in_state(state, runnable, keys, args, host);
        let result = match runnable.isolation() {
            Isolation::Parallel | Isolation::Serial | Isolation::Exclusive => {
                self.thread_state().map(|state| run(&state))
            }
            Isolation::Stateful => self.stateful.with(|| self.new_state(), run),
        };
        result.unwrap_or_else(failed)
    }

    fn after_removal(&self, kind: CodeKind) {
        // As in Redis, only SCRIPT FLUSH resets options.
        if kind == CodeKind::Script {
            self.settings.reset_json_options(kind);
        }
        self.stateful.free_deleted_code();
    }

    fn memory_bytes(&self) -> (u64, u64) {
        let states = self.states_bytes.lock();
        let bytes = states.iter().map(|bytes| bytes.load(Ordering::Relaxed));
        (bytes.clone().max().unwrap_or(0), bytes.sum())
    }
}

fn failed(text: Vec<u8>) -> ScriptResult {
    ScriptResult::Failed { text, is_counted: false }
}

fn run_in_state(
    state: &LuaState,
    runnable: &Runnable,
    keys: &[&[u8]],
    args: &[&[u8]],
    host: &mut dyn ScriptHost,
) -> ScriptResult {
    let shared = shared_state();
    let used_memory_bytes = host.used_memory_bytes();
    state.set_room(&shared, room_bytes(used_memory_bytes));
    let _growth = shared.growth.begin_run(state.lua.used_memory(), used_memory_bytes);
    shared.stop.set(None);
    let (kind, ready) = match runnable {
        Runnable::Script(script) => {
            (CodeKind::Script, state.compile(script).map_err(|message| [&b"ERR "[..], &message].concat()))
        }
        Runnable::Function(function) => (CodeKind::Library, state.ensure_loaded(&function.library)),
    };
    if let Err(error) = ready {
        return failed(error);
    }
    state.settings.begin_run(kind);
    let outcome = shared.host.scope(host, || run_target(state, runnable, keys, args));
    let result = match (shared.stop.take(), &outcome) {
        (Some(_), Ok((false, Value::Table(failure)))) => ScriptResult::Killed { line: failure.raw_get("line").ok() },
        (Some(_), _) => ScriptResult::Killed { line: None },
        (None, Ok((true, value))) => match script_reply::as_error(value) {
            Some((text, counted)) => ScriptResult::Failed { text, is_counted: counted },
            None => {
                let (protocol, mut errors) = (host.protocol(), None);
                host.write_reply(&mut |reply| {
                    errors = script_reply::write_reply(&state.lua, reply, value, protocol).ok()
                });
                match errors {
                    Some(errors) => {
                        errors.own.iter().for_each(|(code, count)| (0..*count).for_each(|_| host.count_error(code)));
                        ScriptResult::Replied { failed_calls: errors.failed_calls() }
                    }
                    None => failed(format!("ERR Cannot reply: {TOO_LARGE}").into_bytes()),
                }
            }
        },
        (None, Ok((false, failure))) => error_result(failure, runnable_name(runnable)),
        (None, Err(error)) => failed(format!("ERR {}", error_message(error)).into_bytes()),
    };
    // Drop the result of the script first, so that its memory can be freed, too.
    drop(outcome);
    state.end_run(&shared);
    result
}

fn run_target(state: &LuaState, runnable: &Runnable, keys: &[&[u8]], args: &[&[u8]]) -> mlua::Result<(bool, Value)> {
    let target = match runnable {
        Runnable::Script(script) => RunTarget::Script(script.id),
        Runnable::Function(function) => RunTarget::Function(function.library.id, &function.name),
    };
    state.refs.run(&state.lua, target, keys, args)
}

/// Returns the name of a script or function for error messages.
fn runnable_name(runnable: &Runnable) -> &str {
    match runnable {
        Runnable::Script(script) => &script.sha,
        Runnable::Function(function) => &function.name,
    }
}

/// Returns the error reply for an error that a script raised.
fn error_result(failure: &Value, name: &str) -> ScriptResult {
    let Value::Table(table) = failure else {
        // If memory runs out, Lua cannot create a table for the error.
        let reason =
            if let Value::String(text) = failure { text.to_string_lossy() } else { "execution failure".into() };
        let text = format!("ERR Error running script {name}, {reason}").into();
        return ScriptResult::Failed { text, is_counted: false };
    };
    let (mut text, counted) = script_reply::as_error(failure).unwrap_or((b"ERR unknown error".to_vec(), false));
    let source = script_reply::text_field(table, "source");
    let line = table.raw_get::<Value>("line").ok().and_then(|line| strict_number(&line));
    if let (Some(source), Some(line)) = (source, line) {
        let position = format!(" script: {name}, on {}:{line}.", String::from_utf8_lossy(&source));
        text.extend_from_slice(position.as_bytes());
    }
    ScriptResult::Failed { text, is_counted: counted }
}

//! The Lua state of one thread: its sandbox, compiled scripts and loaded libraries.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ffi::c_int;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState};

use super::c_interface::{self, LARGE_STATE_PAUSE_PERCENT, SandboxRefs, SharedState};
use super::redis_api;
use super::register_function::{CurrentLibraryLoad, LibraryLoad, register_function};
use super::{bit_library, json, msgpack, random, string_limits, struct_library};
use crate::base::clock::{self, Ticks};
use crate::base::process;
use crate::engine::script::interface::RegisteredFunction;
use crate::engine::script::library::LibraryCode;
use crate::engine::script::{Interrupt, Script};

const SANDBOX: &str = include_str!("sandbox.lua");
/// Names of the chunks, as error messages show them.
const SCRIPT_NAME: &str = "@user_script";
const FUNCTION_NAME: &str = "@user_function";
/// First byte of compiled Lua code.
const BYTECODE_MARK: u8 = 0x1b;
/// Normal pause of Lua's garbage collector. 1000 means: collect when memory has grown to ten times its size. Lua states
/// are small, so fewer collections are worth the extra memory.
const COLLECTION_PAUSE_PERCENT: c_int = 1000;
/// If a state grows by this much, garbage is collected earlier.
const LARGE_GROWTH_BYTES: usize = 64 << 20;
/// Maximum memory of a state. It is also limited to half of the machine's memory. A script that needs more gets an
/// error.
const STATE_BYTES_MAX: u64 = 2 << 30;
/// Number of instructions after which the hook checks the time.
const HOOK_INSTRUCTIONS: u32 = 10_000;
/// Minimum size of `cached_code` that triggers a search for deleted scripts and libraries.
const SWEEP_LEN_MIN: usize = 16;

/// A script or library that the sandbox stores. The weak reference shows whether the server still has it.
enum CachedCode {
    Script(Weak<Script>),
    Library(Weak<LibraryCode>),
}

impl CachedCode {
    fn is_dropped(&self) -> bool {
        match self {
            CachedCode::Script(script) => script.strong_count() == 0,
            CachedCode::Library(library) => library.strong_count() == 0,
        }
    }
}

/// A Lua state with its sandbox. Compiled scripts and libraries are stored by id in Lua tables, because mlua can hold
/// only a few thousand references from Rust.
pub struct LuaState {
    pub lua: Lua,
    pub shared: Rc<SharedState>,
    loading: CurrentLibraryLoad,
    /// Start and timeout in milliseconds of the library load that is running.
    load_timer: Rc<Cell<Option<(Ticks, u64)>>>,
    scripts: Table,
    pub refs: SandboxRefs,
    store_script: Function,
    store_function: Function,
    remove_code: Function,
    load_library: Function,
    /// Lua's own `loadstring`. It returns syntax errors as bytes.
    loadstring: Function,
    /// The scripts and libraries that the sandbox stores, by id.
    cached_code: RefCell<HashMap<u64, CachedCode, foldhash::fast::FixedState>>,
    /// When `cached_code` reaches this size, it is searched again for deleted scripts and libraries.
    next_sweep_len: Cell<usize>,
}

impl LuaState {
    /// Creates a state with its sandbox. `allow_deprecated` adds the functions that `lua-enable-deprecated-api` allows.
    pub fn new(allow_deprecated: bool) -> mlua::Result<LuaState> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        set_collection_pause(&lua, COLLECTION_PAUSE_PERCENT);
        let (shared, loading, load_timer) = (c_interface::shared_state(), CurrentLibraryLoad::default(), Rc::default());
        install_hook(&lua, &shared, &load_timer)?;
        string_limits::install_limits(&lua)?;
        let natives = create_natives(&lua, &shared, &loading)?;
        let loadstring = lua.globals().get("loadstring")?;
        let constants = lua.create_table()?;
        constants.set("null", Value::NULL)?;
        constants.set("redis", redis_api::create_constants(&lua)?)?;
        let sandbox = lua.load(SANDBOX).set_name("=sandbox");
        let (scripts, tables, store_script, store_function, remove_code, load_library) =
            sandbox.call::<(_, Table, _, _, _, _)>((natives, constants, allow_deprecated))?;
        let refs = SandboxRefs::new(&lua, &tables)?;
        lua.set_memory_limit(STATE_BYTES_MAX.min(process::system_memory_bytes() / 2) as usize)?;
        Ok(LuaState {
            lua,
            shared,
            loading,
            load_timer,
            scripts,
            refs,
            store_script,
            store_function,
            remove_code,
            load_library,
            loadstring,
            cached_code: RefCell::default(),
            next_sweep_len: Cell::new(SWEEP_LEN_MIN),
        })
    }

    /// Compiles a script, unless it is stored already.
    pub fn compile(&self, script: &Arc<Script>) -> Result<(), Vec<u8>> {
        if self.cached_code.borrow().contains_key(&script.id) {
            return Ok(());
        }
        let chunk = self.lua.load(script.code()).set_name(SCRIPT_NAME).set_mode(mlua::chunk::ChunkMode::Text);
        let compiled = chunk.set_environment(self.scripts.clone()).into_function();
        let compiled = compiled.map_err(|error| self.compile_error(script.code(), SCRIPT_NAME, &error))?;
        let stored = self.drop_flushed().and_then(|()| self.store_script.call::<()>((script.id as f64, compiled)));
        stored.map_err(|error| error_message(&error).into_bytes())?;
        self.cached_code.borrow_mut().insert(script.id, CachedCode::Script(Arc::downgrade(script)));
        Ok(())
    }

    /// Returns Lua's exact error message for code that does not compile. The message in `error` has lost all invalid
    /// UTF-8 bytes, so this function compiles the code again with `loadstring`.
    fn compile_error(&self, code: &[u8], name: &str, error: &mlua::Error) -> Vec<u8> {
        let as_bytes = || -> mlua::Result<Option<mlua::LuaString>> {
            let (_, message) =
                self.loadstring.call::<(Value, Option<mlua::LuaString>)>((self.lua.create_string(code)?, name))?;
            Ok(message)
        };
        // Never pass bytecode to `loadstring`, because Lua does not verify it.
        let is_text = code.first().is_some_and(|first| *first != BYTECODE_MARK);
        let message = if is_text { as_bytes().ok().flatten() } else { None };
        message.map_or_else(|| error_message(error).into_bytes(), |message| message.as_bytes().to_vec())
    }

    /// Loads a library, unless it is stored already.
    pub fn ensure_loaded(&self, library: &Arc<LibraryCode>) -> Result<(), Vec<u8>> {
        if self.cached_code.borrow().contains_key(&library.id) { Ok(()) } else { self.load(library, 0).map(drop) }
    }

    /// Restores the normal pause of the garbage collector. Returns true if the script used large values, so that a
    /// collection is useful now. Call this after each script, once its result is dropped.
    pub fn end_large_values(&self) -> bool {
        let had_large_values = self.shared.has_large_values.take() || has_grown(&self.lua, &self.shared);
        if had_large_values {
            set_collection_pause(&self.lua, COLLECTION_PAUSE_PERCENT);
        }
        had_large_values
    }

    /// Frees deleted scripts and libraries, and collects garbage. Returns the memory in use, in bytes.
    pub fn collect_garbage(&self) -> usize {
        self.next_sweep_len.set(0);
        // After an error, the next call tries again.
        let _ = self.drop_flushed();
        let _ = self.lua.gc_collect();
        let bytes = self.lua.used_memory();
        self.shared.collected_bytes.set(bytes);
        bytes
    }

    /// Frees the compiled code of deleted scripts and libraries. Does nothing until `cached_code` has `next_sweep_len`
    /// entries.
    fn drop_flushed(&self) -> mlua::Result<()> {
        let mut cached = self.cached_code.borrow_mut();
        if cached.len() < self.next_sweep_len.get() {
            return Ok(());
        }
        let dropped: Vec<u64> = cached.iter().filter(|(_, code)| code.is_dropped()).map(|(id, _)| *id).collect();
        for id in dropped {
            cached.remove(&id);
            self.remove_code.call::<()>(id as f64)?;
        }
        self.next_sweep_len.set(2 * cached.len() + SWEEP_LEN_MIN);
        Ok(())
    }

    /// Runs the code of a library and stores the functions that it registers. `timeout_ms` 0 means no limit.
    pub fn load(&self, library: &Arc<LibraryCode>, timeout_ms: u64) -> Result<Vec<RegisteredFunction>, Vec<u8>> {
        let code = &library.code[library.code_offset..];
        let chunk = self.lua.load(code).set_name(FUNCTION_NAME).set_mode(mlua::chunk::ChunkMode::Text);
        let compiled = chunk.into_function();
        let compiled = compiled.map_err(|error| {
            [&b"ERR Error compiling function: "[..], &self.compile_error(code, FUNCTION_NAME, &error)].concat()
        })?;
        *self.loading.borrow_mut() = Some(LibraryLoad::default());
        self.load_timer.set((timeout_ms > 0).then(|| (clock::ticks(), timeout_ms)));
        let outcome = self.load_library.call::<(bool, Value)>(compiled);
        self.load_timer.set(None);
        let loaded = self.loading.borrow_mut().take().unwrap_or_default();
        let failure = match outcome {
            Ok((true, _)) => None,
            Ok((false, failure)) => Some(load_error_text(&failure)),
            Err(error) => Some(error_message(&error)),
        };
        if let Some(failure) = failure {
            return Err(format!("ERR Error registering functions: {failure}").into_bytes());
        }
        let failed = |error: mlua::Error| format!("ERR {}", error_message(&error)).into_bytes();
        self.drop_flushed().map_err(failed)?;
        let mut registered = Vec::new();
        for (one, function) in loaded.functions {
            self.store_function.call::<()>((library.id as f64, &*one.name, function)).map_err(failed)?;
            registered.push(one);
        }
        self.cached_code.borrow_mut().insert(library.id, CachedCode::Library(Arc::downgrade(library)));
        registered.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(registered)
    }
}

/// Returns only the message of an error, without mlua's prefix and traceback.
pub fn error_message(error: &mlua::Error) -> String {
    match error {
        mlua::Error::SyntaxError { message, .. } => message.clone(),
        mlua::Error::RuntimeError(message) => message.lines().next().unwrap_or_default().to_owned(),
        mlua::Error::CallbackError { cause, .. } => error_message(cause),
        other => other.to_string(),
    }
}

/// Returns the text of an error that the code of a library raised.
fn load_error_text(failure: &Value) -> String {
    match failure {
        Value::Table(table) => super::script_reply::text_field(table, "err")
            .map_or_else(String::new, |text| String::from_utf8_lossy(&text).into()),
        Value::Error(error) => error_message(error),
        Value::String(text) => format!("ERR {}", text.to_string_lossy()),
        _ => "ERR execution failure".into(),
    }
}

/// Returns true if the state has much more memory than after the last complete collection.
fn has_grown(lua: &Lua, shared: &SharedState) -> bool {
    lua.used_memory() > 2 * shared.collected_bytes.get() + LARGE_GROWTH_BYTES
}

fn set_collection_pause(lua: &Lua, percent: c_int) {
    lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(percent)));
}

/// Installs the hook that checks for timeouts, interrupts and the growth of the memory.
fn install_hook(lua: &Lua, shared: &Rc<SharedState>, load_timer: &Rc<Cell<Option<(Ticks, u64)>>>) -> mlua::Result<()> {
    let (shared, load_timer) = (shared.clone(), load_timer.clone());
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), move |lua, _| {
        if has_grown(lua, &shared) && !shared.has_large_values.replace(true) {
            set_collection_pause(lua, LARGE_STATE_PAUSE_PERCENT);
            // Begins a collection now.
            lua.gc_restart();
        }
        if let Some((started, timeout_ms)) = load_timer.get() {
            let took_ms = clock::ticks().nanos_since(started) / 1_000_000;
            return match took_ms > timeout_ms {
                true => Err(mlua::Error::RuntimeError("ERR FUNCTION LOAD timeout".into())),
                false => Ok(VmState::Continue),
            };
        }
        if shared.stop.get().is_none() {
            shared.stop.set(shared.host.with(|host| host.check_interrupt()).flatten());
        }
        match shared.stop.get() {
            Some(Interrupt::Killed) => Err(mlua::Error::RuntimeError("ERR Script killed by user".into())),
            Some(Interrupt::Restart) => Err(mlua::Error::RuntimeError("ERR stopped".into())),
            None => Ok(VmState::Continue),
        }
    })
}

/// Creates the table of Rust functions that `sandbox.lua` receives.
fn create_natives(lua: &Lua, shared: &Rc<SharedState>, loading: &CurrentLibraryLoad) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("bit", bit_library::create_library(lua)?)?;
    table.set("cjson", json::create_library(lua)?)?;
    table.set("cmsgpack", msgpack::create_library(lua)?)?;
    table.set("struct", struct_library::create_library(lua)?)?;
    let (random, seed) = random::create_functions(lua)?;
    table.set("random", random)?;
    table.set("randomseed", seed)?;
    table.set("redis", redis_api::create_natives(lua, shared)?)?;
    let (call, protected_call) = c_interface::create_call_functions(lua)?;
    table.set("call", call)?;
    table.set("pcall", protected_call)?;
    let (error, status) = redis_api::create_reply_functions(lua)?;
    table.set("error_reply", error)?;
    table.set("status_reply", status)?;
    table.set("register_function", register_function(lua, loading)?)?;
    let own = shared.clone();
    table.set("is_stopped", lua.create_function(move |_, ()| Ok(own.is_stopped()))?)?;
    table.set("script_position", lua.create_function(|lua, ()| script_position(lua))?)?;
    Ok(table)
}

/// Returns the source and the line of the innermost function that belongs to a script.
fn script_position(lua: &Lua) -> mlua::Result<MultiValue> {
    const LEVELS_MAX: usize = 200;
    for level in 1..LEVELS_MAX {
        let frame = lua.inspect_stack(level, |frame| {
            let source = frame.source().source.map(|source| source.into_owned());
            (source, frame.current_line())
        });
        match frame {
            None => break,
            Some((Some(source), Some(line))) if source.starts_with("@user_") => {
                return Ok(MultiValue::from_iter([
                    Value::String(lua.create_string(source)?),
                    Value::Number(line as f64),
                ]));
            }
            Some(_) => {}
        }
    }
    Ok(MultiValue::new())
}

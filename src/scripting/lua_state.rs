//! A Lua state: its sandbox, compiled scripts and loaded libraries.
//!
//! A state can move between threads. So it must not store the `SharedState` of a thread.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ffi::c_int;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState};

use super::c_interface::{self, LARGE_STATE_PAUSE_PERCENT, SandboxRefs, SharedState, shared_state};
use super::redis_api;
use super::register_function::{CurrentLibraryLoad, LibraryLoad, register_function};
use super::settings::{RunSettings, ServerSettings};
use super::{bit_library, json, msgpack, random, string_limits, struct_library};
use crate::base::clock::{self, Ticks};
use crate::engine::script::interface::RegisteredFunction;
use crate::engine::script::library::LibraryCode;
use crate::engine::script::{CodeKind, Interrupt, Script};

const SANDBOX: &str = include_str!("sandbox.lua");
/// Names of the chunks, as error messages show them.
const SCRIPT_NAME: &str = "@user_script";
const FUNCTION_NAME: &str = "@user_function";
/// First byte of compiled Lua code.
const BYTECODE_MARK: u8 = 0x1b;
/// Normal pause of Lua's garbage collector. 1000 means: collect when memory has grown to ten times its size. Lua states
/// are small, so fewer collections are worth the extra memory.
const COLLECTION_PAUSE_PERCENT: c_int = 1000;
/// If a state grows by this much, or by a quarter of its limit, garbage is collected earlier.
const LARGE_GROWTH_BYTES: usize = 64 << 20;
/// Maximum memory of a state, if the process has enough memory. A script that needs more gets an error.
pub const STATE_BYTES_MAX: usize = 2 << 30;
/// Number of runs after which all garbage is collected and the memory is measured. Lua also collects garbage by itself.
const RUNS_PER_COLLECTION: u32 = 2000;
/// Minimum size of newly compiled source code after which all garbage is collected.
const COMPILED_BYTES_PER_COLLECTION: usize = 256 << 10;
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
    pub settings: Rc<RunSettings>,
    loading: CurrentLibraryLoad,
    /// Start and timeout in milliseconds of the library load that is running.
    load_timer: Rc<Cell<Option<(Ticks, u64)>>>,
    scripts: Table,
    pub refs: SandboxRefs,
    store_script: Function,
    store_library: Function,
    remove_code: Function,
    load_library: Function,
    /// Lua's own `loadstring`. It returns syntax errors as bytes.
    loadstring: Function,
    /// The scripts and libraries that the sandbox stores, by id.
    cached_code: RefCell<HashMap<u64, CachedCode, foldhash::fast::FixedState>>,
    /// When `cached_code` reaches this size, it is searched again for deleted scripts and libraries.
    next_sweep_len: Cell<usize>,
    /// Memory after the last complete collection, in bytes. Other threads read it.
    pub collected_bytes: Arc<AtomicU64>,
    /// Size of the source code that was compiled since the last complete collection.
    compiled_bytes: Cell<usize>,
    memory_limit_bytes: Cell<usize>,
    runs: Cell<u32>,
}

impl LuaState {
    /// Creates a state with its sandbox. `allow_deprecated` adds the functions that `lua-enable-deprecated-api` allows.
    pub fn new(allow_deprecated: bool, settings: Arc<ServerSettings>) -> mlua::Result<LuaState> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        set_collection_pause(&lua, COLLECTION_PAUSE_PERCENT);
        let (loading, load_timer, collected_bytes) = (CurrentLibraryLoad::default(), Rc::default(), Arc::default());
        install_hook(&lua, &collected_bytes, &load_timer)?;
        let settings = Rc::new(RunSettings::new(settings));
        string_limits::install_limits(&lua)?;
        let natives = create_natives(&lua, &settings, &loading)?;
        let loadstring = lua.globals().get("loadstring")?;
        let constants = lua.create_table()?;
        constants.set("null", Value::NULL)?;
        constants.set("redis", redis_api::create_constants(&lua)?)?;
        let sandbox = lua.load(SANDBOX).set_name("=sandbox");
        let (scripts, tables, store_script, store_library, remove_code, load_library) =
            sandbox.call::<(_, Table, _, _, _, _)>((natives, constants, allow_deprecated))?;
        let refs = SandboxRefs::new(&lua, &tables)?;
        lua.set_memory_limit(STATE_BYTES_MAX)?;
        Ok(LuaState {
            lua,
            settings,
            loading,
            load_timer,
            scripts,
            refs,
            store_script,
            store_library,
            remove_code,
            load_library,
            loadstring,
            cached_code: RefCell::default(),
            next_sweep_len: Cell::new(SWEEP_LEN_MIN),
            collected_bytes,
            compiled_bytes: Cell::new(0),
            memory_limit_bytes: Cell::new(STATE_BYTES_MAX),
            runs: Cell::new(0),
        })
    }

    /// Lets the state grow by `room_bytes` from its size after the last collection. Call this before the state runs code.
    #[inline]
    pub fn set_room(&self, shared: &SharedState, room_bytes: usize) {
        let limit =
            STATE_BYTES_MAX.min(room_bytes.saturating_add(self.collected_bytes.load(Ordering::Relaxed) as usize));
        shared.memory_limit_bytes.set(limit);
        if self.memory_limit_bytes.replace(limit) != limit {
            self.lua.set_memory_limit(limit).expect("the state has the allocator of mlua");
        }
    }

    /// Compiles code without running it. The error is Lua's message.
    pub fn compile_chunk(&self, code: &[u8], kind: CodeKind) -> Result<Function, Vec<u8>> {
        let collected_bytes = self.collected_bytes.load(Ordering::Relaxed) as usize;
        if self.compiled_bytes.get() > COMPILED_BYTES_PER_COLLECTION.max(collected_bytes / 2) {
            self.collect_garbage();
        }
        self.compiled_bytes.set(self.compiled_bytes.get() + code.len());
        let name = match kind {
            CodeKind::Script => SCRIPT_NAME,
            CodeKind::Library => FUNCTION_NAME,
        };
        let chunk = self.lua.load(code).set_name(name).set_mode(mlua::chunk::ChunkMode::Text);
        chunk
            .set_environment(self.scripts.clone())
            .into_function()
            .map_err(|error| self.compile_error(code, name, &error))
    }

    /// Compiles a script, unless it is stored already.
    pub fn compile(&self, script: &Arc<Script>) -> Result<(), Vec<u8>> {
        if self.cached_code.borrow().contains_key(&script.id) {
            return Ok(());
        }
        let compiled = self.compile_chunk(script.code(), CodeKind::Script)?;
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
        if self.cached_code.borrow().contains_key(&library.id) { Ok(()) } else { self.load(library, 0, true).map(drop) }
    }

    /// Collects garbage after every 2000 runs, and after a run with large values. Call this after each run, once its
    /// result is dropped.
    pub fn end_run(&self, shared: &SharedState) {
        self.settings.end_run();
        let had_large_values = shared.has_large_values.take() || has_grown(&self.lua, &self.collected_bytes, shared);
        if had_large_values {
            set_collection_pause(&self.lua, COLLECTION_PAUSE_PERCENT);
        }
        self.runs.set(self.runs.get().wrapping_add(1));
        if had_large_values || self.runs.get() % RUNS_PER_COLLECTION == 1 {
            self.collect_garbage();
        }
    }

    pub fn has_deleted_code(&self) -> bool {
        self.cached_code.borrow().values().any(CachedCode::is_dropped)
    }

    /// Frees deleted scripts and libraries, collects garbage, and measures the memory.
    pub fn collect_garbage(&self) {
        self.next_sweep_len.set(0);
        // After an error, the next call tries again.
        let _ = self.drop_flushed();
        let _ = self.lua.gc_collect();
        self.compiled_bytes.set(0);
        self.collected_bytes.store(self.lua.used_memory() as u64, Ordering::Relaxed);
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
    /// `is_repeated` is true if another state has loaded the library before.
    pub fn load(
        &self,
        library: &Arc<LibraryCode>,
        timeout_ms: u64,
        is_repeated: bool,
    ) -> Result<Vec<RegisteredFunction>, Vec<u8>> {
        let failed = |error: mlua::Error| format!("ERR {}", error_message(&error)).into_bytes();
        let compiled = self.compile_chunk(&library.code[library.code_offset..], CodeKind::Library);
        let compiled = compiled.map_err(|message| [&b"ERR "[..], &message].concat())?;
        *self.loading.borrow_mut() = Some(LibraryLoad::new(&self.lua, is_repeated).map_err(failed)?);
        self.load_timer.set((timeout_ms > 0).then(|| (clock::ticks(), timeout_ms)));
        let outcome = self.load_library.call::<(bool, Value)>(compiled);
        self.load_timer.set(None);
        let LibraryLoad { functions: mut registered, callbacks, .. } = self.loading.take().expect("it was set above");
        let failure = match outcome {
            Ok((true, _)) => None,
            Ok((false, failure)) => Some(load_error_text(&failure)),
            Err(error) => Some(error_message(&error)),
        };
        if let Some(failure) = failure {
            return Err(format!("ERR Error registering functions: {failure}").into_bytes());
        }
        self.drop_flushed().map_err(failed)?;
        self.store_library.call::<()>((library.id as f64, callbacks)).map_err(failed)?;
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
fn has_grown(lua: &Lua, collected_bytes: &AtomicU64, shared: &SharedState) -> bool {
    let large_bytes = LARGE_GROWTH_BYTES.min(shared.memory_limit_bytes.get() / 4);
    lua.used_memory() > 2 * collected_bytes.load(Ordering::Relaxed) as usize + large_bytes
}

fn set_collection_pause(lua: &Lua, percent: c_int) {
    lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().pause(percent)));
}

/// Installs the hook that checks for timeouts, interrupts and the growth of the memory.
fn install_hook(
    lua: &Lua,
    collected_bytes: &Arc<AtomicU64>,
    load_timer: &Rc<Cell<Option<(Ticks, u64)>>>,
) -> mlua::Result<()> {
    let (collected_bytes, load_timer) = (collected_bytes.clone(), load_timer.clone());
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), move |lua, _| {
        let shared = shared_state();
        if has_grown(lua, &collected_bytes, &shared) && !shared.has_large_values.replace(true) {
            set_collection_pause(lua, LARGE_STATE_PAUSE_PERCENT);
            // Begins a collection now.
            lua.gc_restart();
        }
        if !shared.growth.try_grow_to(lua.used_memory()) {
            lua.gc_collect()?;
            if !shared.growth.try_grow_to(lua.used_memory()) {
                return Err(mlua::Error::RuntimeError("not enough memory".into()));
            }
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
            None => Ok(VmState::Continue),
        }
    })
}

/// Creates the table of Rust functions that `sandbox.lua` receives.
fn create_natives(lua: &Lua, settings: &Rc<RunSettings>, loading: &CurrentLibraryLoad) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("bit", bit_library::create_library(lua)?)?;
    table.set("cjson", json::create_library(lua, settings)?)?;
    table.set("cmsgpack", msgpack::create_library(lua)?)?;
    table.set("struct", struct_library::create_library(lua)?)?;
    let (random, seed) = random::create_functions(lua, settings)?;
    table.set("random", random)?;
    table.set("randomseed", seed)?;
    table.set("redis", redis_api::create_natives(lua, loading)?)?;
    let (call, protected_call) = c_interface::create_call_functions(lua)?;
    table.set("call", call)?;
    table.set("pcall", protected_call)?;
    let (error, status) = redis_api::create_reply_functions(lua)?;
    table.set("error_reply", error)?;
    table.set("status_reply", status)?;
    table.set("register_function", register_function(lua, loading)?)?;
    table.set("is_stopped", lua.create_function(|_, ()| Ok(shared_state().is_stopped()))?)?;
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

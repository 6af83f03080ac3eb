//! Starts scripts and functions, and runs commands for `redis.call` and `redis.pcall`.
//!
//! These two hot paths use Lua's C API directly, because mlua's handles would take more time than the commands
//! themselves. All other code uses mlua.
//!
//! Rules in this file:
//! - **A Lua error must not cross a Rust frame that owns anything.** The error is a `longjmp`, which skips destructors.
//!   - `lua_error` and `luaL_checkstack` raise errors. `lua_error` is always called last.
//!   - Creating a Lua value can also raise an error: Lua can reach its memory limit, or run a finalizer of a script.
//!   - So [`execute_command`] owns all data of a command, but creates no Lua values. The `push_...` functions create
//!     Lua values, but only borrow their bytes.
//! - **A panic must not cross Lua's frames.** It is caught and stored, the run is stopped, and [`SandboxRefs::run`]
//!   resumes the panic.
//! - Tables are accessed with raw functions only, so metatables of scripts have no effect.

#![allow(unsafe_code)]

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::fmt::Write;
use std::mem::{self, ManuallyDrop};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::slice;

use mlua::{Function, Lua, Table, Value, ffi};
use smallvec::SmallVec;

use super::budget::Growth;
use super::output::TOO_LARGE;
use super::scoped_host::ScopedHost;
use crate::base::number::{DOUBLE_AS_INTEGER_MAX, format_double, parse_i64, parse_u64};
use crate::engine::script::{CallResult, Interrupt};

/// A reply of at least this size makes Lua collect garbage earlier.
const LARGE_REPLY_BYTES: usize = 1 << 20;
/// Pause of Lua's garbage collector while a script uses large values. 150 means: collect after memory has grown by 50
/// %.
pub const LARGE_STATE_PAUSE_PERCENT: c_int = 150;

/// Data of one thread, shared by all Rust functions that its scripts call.
#[derive(Default)]
pub struct SharedState {
    pub host: ScopedHost,
    /// The reason why the current run must stop, if there is one.
    pub stop: Cell<Option<Interrupt>>,
    /// Panic that was caught in a command. [`SandboxRefs::run`] resumes it.
    panic: Cell<Option<Box<dyn Any + Send>>>,
    /// Buffer for the reply of the next command.
    reply_buffer: Cell<Vec<u8>>,
    /// Replies that are being converted to Lua values. This is a stack, because a Lua finalizer can call another
    /// command during a conversion. If a conversion fails, its reply stays here until the script ends.
    replies: RefCell<Vec<Vec<u8>>>,
    /// True if the running script got a large reply or uses much memory. Lua then collects garbage more often.
    pub has_large_values: Cell<bool>,
    /// Memory limit of the Lua state that runs on this thread.
    pub memory_limit_bytes: Cell<usize>,
    pub growth: Growth,
}

impl SharedState {
    /// Returns true if the current run must stop.
    pub fn is_stopped(&self) -> bool {
        self.stop.get().is_some()
    }
}

thread_local! {
    static SHARED: Rc<SharedState> = Rc::default();
}

/// Returns the shared data of the calling thread.
pub fn shared_state() -> Rc<SharedState> {
    SHARED.with(Rc::clone)
}

/// Returns true if the running script may grow its state to `state_bytes`.
pub fn may_grow_to(state_bytes: usize) -> bool {
    SHARED.try_with(|shared| shared.growth.try_grow_to(state_bytes)).unwrap_or(true)
}

/// Returns true if the running script has memory for a command's reply of `bytes`. Counts the size twice, because two
/// copies of the reply exist for a moment.
fn reply_fits(bytes: usize) -> bool {
    SHARED.with(|shared| bytes <= shared.memory_limit_bytes.get() / 2 && shared.growth.try_hold_reply(2 * bytes))
}

// ---- from scripts to the server: redis.call and redis.pcall -------------------------------------------------------

/// The result of a command. Its reply or the error text is in the buffer.
enum CallOutcome {
    Replied,
    Failed { counted: bool },
    Stopped,
}

/// Creates `redis.call` and `redis.pcall`.
pub fn create_call_functions(lua: &Lua) -> mlua::Result<(Function, Function)> {
    // SAFETY: both functions follow Lua's calling convention: they read arguments from the stack, push results, and
    // return the number of results. Their frames own nothing, so a Lua error may jump over them.
    unsafe { Ok((lua.create_c_function(redis_call)?, lua.create_c_function(redis_pcall)?)) }
}

/// # Safety
/// Only Lua may call this function, with its own state.
unsafe extern "C-unwind" fn redis_call(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this function with its state.
    unsafe {
        if run_command(state) {
            return 1;
        }
        ffi::lua_error(state)
    }
}

/// # Safety
/// Only Lua may call this function, with its own state.
unsafe extern "C-unwind" fn redis_pcall(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this function with its state. The error of a command is returned as a value, unless the run
    // must stop.
    unsafe {
        if run_command(state) || !is_stopped() {
            return 1;
        }
        ffi::lua_error(state)
    }
}

fn is_stopped() -> bool {
    SHARED.try_with(|shared| shared.is_stopped()).unwrap_or(true)
}

/// Runs the command on the stack. Pushes its reply and returns true, or pushes an error value and returns false.
///
/// # Safety
/// Must be called by a C function with Lua's state. The stack must contain only the function's arguments.
unsafe fn run_command(state: *mut ffi::lua_State) -> bool {
    let taken = SHARED.try_with(|shared| shared.reply_buffer.take());
    let mut buffer = taken.unwrap_or_default();
    // SAFETY: the state is Lua's, and `execute_command` raises no errors.
    let outcome = unsafe { execute_command(state, &mut buffer) };
    let is_large = buffer.len() >= LARGE_REPLY_BYTES;
    // SAFETY: the reply is removed below, when it is no longer used. From here on, this frame owns nothing.
    let mut reply = unsafe { store_reply(buffer) };
    let is_error = reply.first() == Some(&b'-');
    if is_large {
        // SAFETY: the state is Lua's. An error of a finalizer may jump over this frame.
        unsafe { collect_early(state, reply.len()) };
    }
    // SAFETY: a C function has stack space for some values. `push_reply` requests more for nested values.
    unsafe {
        match outcome {
            CallOutcome::Replied => push_reply(state, &mut reply),
            CallOutcome::Failed { counted } => {
                push_text(state, reply);
                wrap_as_error(state, counted);
            }
            CallOutcome::Stopped => ffi::lua_pushnil(state),
        }
    }
    let _ = SHARED.try_with(|shared| {
        let buffer = shared.replies.borrow_mut().pop();
        shared.reply_buffer.set(buffer.filter(|_| !is_large).unwrap_or_default());
    });
    matches!(outcome, CallOutcome::Replied) && !is_error
}

/// Moves a reply to `SharedState::replies` and returns its bytes. This prevents a leak: an out-of-memory error of Lua
/// would skip the destructor of a local variable.
///
/// # Safety
/// The bytes are valid until the reply is removed from `replies`.
unsafe fn store_reply<'r>(reply: Vec<u8>) -> &'r [u8] {
    let mut reply = ManuallyDrop::new(reply);
    // SAFETY: the bytes of a vector stay in place when the vector is moved.
    let bytes = unsafe { slice::from_raw_parts(reply.as_ptr(), reply.len()) };
    let _ = SHARED.try_with(|shared| shared.replies.borrow_mut().push(mem::take(&mut *reply)));
    bytes
}

/// Collects some garbage to make room for a new value of size `bytes`. Lua does not do this by itself at its memory
/// limit. Also makes collections more frequent until the script ends.
///
/// # Safety
/// The state must be Lua's. The frames that an error jumps over must own nothing.
#[cold]
unsafe fn collect_early(state: *mut ffi::lua_State, bytes: usize) {
    let _ = SHARED.try_with(|shared| shared.has_large_values.set(true));
    // SAFETY: the caller guarantees that finalizers may run.
    unsafe {
        ffi::lua_gc(state, ffi::LUA_GCSETPAUSE, LARGE_STATE_PAUSE_PERCENT);
        ffi::lua_gc(state, ffi::LUA_GCSTEP, c_int::try_from(bytes >> 10).unwrap_or(c_int::MAX));
    }
}

/// Runs the command whose arguments are on the Lua stack. Never raises a Lua error, so all its local variables are
/// dropped normally.
///
/// # Safety
/// Same as for [`run_command`].
unsafe fn execute_command(state: *mut ffi::lua_State, buffer: &mut Vec<u8>) -> CallOutcome {
    buffer.clear();
    let ran = catch_unwind(AssertUnwindSafe(|| {
        SHARED.with(|shared| {
            let mut numbers = String::new();
            // SAFETY: the values stay on the stack until the C function returns.
            let arguments = match unsafe { read_arguments(state, &mut numbers) } {
                Ok(arguments) => arguments,
                Err(text) => return write_failure(buffer, text, false),
            };
            // A script can pass the same string many times, and the command copies each argument.
            if arguments.spilled()
                && arguments.iter().map(|one| one.len()).sum::<usize>() > shared.memory_limit_bytes.get() / 2
            {
                return write_failure(buffer, &format!("ERR {TOO_LARGE}"), false);
            }
            let called = shared.host.with(|host| match shared.stop.get() {
                Some(stop) => CallResult::Interrupted(stop),
                None => host.call(&arguments, reply_fits, &mut |reply| buffer.extend_from_slice(reply)),
            });
            shared.growth.release_reply();
            match called {
                None => {
                    write_failure(buffer, "ERR redis.call/pcall can only be called inside a script invocation", false)
                }
                Some(CallResult::Rejected(text)) => write_failure(buffer, &text, true),
                Some(CallResult::Interrupted(stop)) => {
                    shared.stop.set(Some(stop));
                    CallOutcome::Stopped
                }
                Some(CallResult::Replied) => CallOutcome::Replied,
            }
        })
    }));
    ran.unwrap_or_else(|panic| {
        let _ = SHARED.try_with(|shared| {
            shared.panic.set(Some(panic));
            shared.stop.set(Some(Interrupt::Killed));
        });
        CallOutcome::Stopped
    })
}

fn write_failure(buffer: &mut Vec<u8>, text: &str, counted: bool) -> CallOutcome {
    buffer.clear();
    buffer.extend_from_slice(text.as_bytes());
    CallOutcome::Failed { counted }
}

/// Reads the arguments of a command from the Lua stack. String arguments borrow from Lua. Number arguments are appended
/// to `numbers` as text, and borrow from there.
///
/// # Safety
/// The state must be Lua's. The values must stay on its stack while the arguments are used.
unsafe fn read_arguments(
    state: *mut ffi::lua_State,
    numbers: &mut String,
) -> Result<SmallVec<[&[u8]; 8]>, &'static str> {
    // SAFETY: indexes from 1 to `count` are values. The bytes of a text stay in place while it is on the stack.
    unsafe {
        let count = ffi::lua_gettop(state);
        if count == 0 {
            return Err("ERR Please specify at least one argument for this redis lib call");
        }
        let mut ends: SmallVec<[usize; 8]> = SmallVec::new();
        for index in 1..=count {
            match ffi::lua_type(state, index) {
                ffi::LUA_TSTRING => {}
                ffi::LUA_TNUMBER => {
                    push_number_text(numbers, ffi::lua_tonumber(state, index));
                    ends.push(numbers.len());
                }
                _ => return Err("ERR Lua redis lib command arguments must be strings or integers"),
            }
        }
        let (mut start, mut ends) = (0, ends.into_iter());
        let argument = |index| match ffi::lua_type(state, index) {
            ffi::LUA_TNUMBER => {
                let end = ends.next().unwrap_or(start);
                let text = &numbers.as_bytes()[start..end];
                start = end;
                text
            }
            _ => text_at(state, index),
        };
        Ok((1..=count).map(argument).collect())
    }
}

/// Returns the bytes of a text on the stack.
///
/// # Safety
/// The state must be Lua's. The value at the index must be a text and must stay on the stack while the bytes are used.
unsafe fn text_at<'s>(state: *mut ffi::lua_State, index: c_int) -> &'s [u8] {
    let mut length = 0;
    // SAFETY: the value is a text, so `lua_tolstring` does not change it. It has `length` bytes.
    unsafe { slice::from_raw_parts(ffi::lua_tolstring(state, index, &mut length).cast(), length) }
}

/// Formats a number like a double in a reply.
fn push_number_text(out: &mut String, number: f64) {
    if number.trunc() == number && number.abs() <= DOUBLE_AS_INTEGER_MAX {
        // Writing to a `String` cannot fail.
        let _ = write!(out, "{}", number as i64);
    } else {
        out.push_str(&format_double(number));
    }
}

// ---- values -------------------------------------------------------------------------------------------------------

/// # Safety
/// The state must be Lua's, with stack space for one value.
unsafe fn push_text(state: *mut ffi::lua_State, text: &[u8]) {
    // SAFETY: Lua copies exactly `text.len()` bytes.
    unsafe { ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len()) };
}

/// Pops the value on top of the stack and stores it as a field of the table below it.
///
/// # Safety
/// The state must be Lua's, with a table and a value on top of its stack.
unsafe fn set_field(state: *mut ffi::lua_State, name: &str) {
    // SAFETY: the caller guarantees the table and the value. The name is inserted between them.
    unsafe {
        push_text(state, name.as_bytes());
        ffi::lua_insert(state, -2);
        ffi::lua_rawset(state, -3);
    }
}

/// Replaces the value on top of the stack by a new table that contains it as a field.
///
/// # Safety
/// The state must be Lua's, with a value on the stack and space for two more.
unsafe fn wrap_in_table(state: *mut ffi::lua_State, field: &str) {
    // SAFETY: the caller guarantees the value. The table is inserted below it.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_insert(state, -2);
        set_field(state, field);
    }
}

/// Replaces the string on top of the stack by the table `{err = string}`, the error format of redis.call and
/// redis.pcall. `counted` is true if the error statistics already include this error.
///
/// # Safety
/// The state must be Lua's, with a text on top of the stack and space for some values.
unsafe fn wrap_as_error(state: *mut ffi::lua_State, counted: bool) {
    // SAFETY: the caller guarantees the text. `set_field` pops the boolean that is pushed here.
    unsafe {
        wrap_in_table(state, "err");
        if counted {
            ffi::lua_pushboolean(state, 1);
            set_field(state, "ignore_error_stats_update");
        }
    }
}

/// Returns the next line of a reply, and removes it and its line end from `rest`.
fn take_line<'r>(rest: &mut &'r [u8]) -> &'r [u8] {
    let end = memchr::memchr(b'\r', rest).unwrap_or(rest.len());
    let line = &rest[..end];
    *rest = rest.get(end + 2..).unwrap_or_default();
    line
}

/// Returns the next `length` bytes of a reply, and removes them and the line end after them from `rest`.
fn take_bytes<'r>(rest: &mut &'r [u8], length: usize) -> &'r [u8] {
    let bytes = &rest[..length.min(rest.len())];
    *rest = rest.get(length + 2..).unwrap_or_default();
    bytes
}

/// Pushes the Lua value for the first reply in `rest`, and removes the reply from `rest`. It must be a valid reply in
/// RESP2 or RESP3.
///
/// # Safety
/// The state must be Lua's, with stack space for some values.
unsafe fn push_reply(state: *mut ffi::lua_State, rest: &mut &[u8]) {
    let Some((kind, mut after)) = rest.split_first() else {
        // SAFETY: the caller guarantees the space.
        return unsafe { ffi::lua_pushnil(state) };
    };
    let line = take_line(&mut after);
    *rest = after;
    let count = || parse_i64(line).unwrap_or(-1);
    // An index of an array can be above the largest signed integer.
    let number = || parse_i64(line).map_or_else(|| parse_u64(line).unwrap_or(0) as f64, |number| number as f64);
    // SAFETY: the values that are pushed here fit into the guaranteed space. The functions for arrays and tables
    // request more space first.
    unsafe {
        match kind {
            b':' => ffi::lua_pushnumber(state, number()),
            b'$' => match count() {
                ..0 => ffi::lua_pushboolean(state, 0),
                length => push_text(state, take_bytes(rest, length as usize)),
            },
            b'+' => {
                push_text(state, line);
                wrap_in_table(state, "ok");
            }
            b'-' => {
                // A message of one word has no error code, so add `ERR`.
                push_text(state, if line.contains(&b' ') { b"" } else { b"ERR " });
                push_text(state, line);
                ffi::lua_concat(state, 2);
                wrap_as_error(state, true);
            }
            b'*' | b'>' => match count() {
                ..0 => ffi::lua_pushboolean(state, 0),
                count => push_reply_array(state, rest, count),
            },
            b'#' => ffi::lua_pushboolean(state, c_int::from(line == b"t")),
            b',' => {
                let number = std::str::from_utf8(line).ok().and_then(|text| text.parse().ok());
                ffi::lua_pushnumber(state, number.unwrap_or(f64::NAN));
                wrap_in_table(state, "double");
            }
            b'(' => {
                push_text(state, line);
                wrap_in_table(state, "big_number");
            }
            b'=' => {
                let bytes = take_bytes(rest, count().max(0) as usize);
                ffi::lua_createtable(state, 0, 2);
                push_text(state, bytes.get(..3).unwrap_or_default());
                set_field(state, "format");
                push_text(state, bytes.get(4..).unwrap_or_default());
                set_field(state, "string");
                wrap_in_table(state, "verbatim_string");
            }
            b'%' => {
                push_reply_table(state, rest, count(), true);
                wrap_in_table(state, "map");
            }
            b'~' => {
                push_reply_table(state, rest, count(), false);
                wrap_in_table(state, "set");
            }
            b'|' => {
                // Scripts do not see attributes.
                for _ in 0..2 * count() {
                    push_reply(state, rest);
                    ffi::lua_settop(state, -2);
                }
                push_reply(state, rest);
            }
            _ => ffi::lua_pushnil(state),
        }
    }
}

/// Pushes an array with the next `count` replies.
///
/// # Safety
/// The state must be Lua's. The frames that an error jumps over must own nothing.
unsafe fn push_reply_array(state: *mut ffi::lua_State, rest: &mut &[u8], count: i64) {
    // SAFETY: `ensure_stack_space` requests space for the table and one element. Nested replies request their own
    // space.
    unsafe {
        ensure_stack_space(state);
        ffi::lua_createtable(state, c_int::try_from(count).unwrap_or(0), 0);
        for index in 1..=count {
            push_reply(state, rest);
            ffi::lua_rawseti(state, -2, index as _);
        }
    }
}

/// Pushes a table with `count` entries, read from `rest`. With `with_values`, `rest` has key-value pairs (a map).
/// Otherwise it has only keys (a set), and each value is `true`. Skips nil and NaN keys, because Lua forbids them.
///
/// # Safety
/// The state must be Lua's. The frames that an error jumps over must own nothing.
unsafe fn push_reply_table(state: *mut ffi::lua_State, rest: &mut &[u8], count: i64, with_values: bool) {
    // SAFETY: as in `push_reply_array`. Nil and NaN are never used as keys.
    unsafe {
        ensure_stack_space(state);
        ffi::lua_createtable(state, 0, c_int::try_from(count).unwrap_or(0));
        for _ in 0..count {
            push_reply(state, rest);
            if with_values {
                push_reply(state, rest);
            } else {
                ffi::lua_pushboolean(state, 1);
            }
            let is_nan = ffi::lua_type(state, -2) == ffi::LUA_TNUMBER && ffi::lua_tonumber(state, -2).is_nan();
            if is_nan || ffi::lua_type(state, -2) == ffi::LUA_TNIL {
                ffi::lua_settop(state, -3);
            } else {
                ffi::lua_rawset(state, -3);
            }
        }
    }
}

/// Requests stack space for one value and the table that contains it. Raises an error if Lua has no space left.
///
/// # Safety
/// The state must be Lua's. The frames that an error jumps over must own nothing.
unsafe fn ensure_stack_space(state: *mut ffi::lua_State) {
    const STACK_VALUES: c_int = 8;
    // SAFETY: `luaL_checkstack` may always be called. The caller guarantees that it may raise an error.
    unsafe { ffi::luaL_checkstack(state, STACK_VALUES, c"a reply is nested too deep".as_ptr()) };
}

// ---- from the server to scripts -----------------------------------------------------------------------------------

/// The script or function to run, with the id that the server assigned.
#[derive(Clone, Copy)]
pub enum RunTarget<'r> {
    /// A script. It reads its keys and arguments from the globals `KEYS` and `ARGV`.
    Script(u64),
    /// A function, given by the id of its library and its name. Keys and arguments are its parameters.
    Function(u64, &'r str),
}

/// References in Lua's registry to tables and a function of the sandbox.
pub struct SandboxRefs {
    scripts: c_int,
    libraries: c_int,
    globals: c_int,
    error_handler: c_int,
}

impl SandboxRefs {
    /// Creates the references. `tables` must be an array of four values: the table of scripts, the table of libraries,
    /// the globals of scripts, and the error handler.
    pub fn new(lua: &Lua, tables: &Table) -> mlua::Result<SandboxRefs> {
        let create_ref = |index: usize| {
            // SAFETY: the value is on top of the stack. `luaL_ref` pops it.
            unsafe {
                lua.exec_raw::<c_int>(tables.raw_get::<Value>(index)?, |state| {
                    let reference = ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
                    ffi::lua_pushinteger(state, reference as _);
                })
            }
        };
        Ok(SandboxRefs {
            scripts: create_ref(1)?,
            libraries: create_ref(2)?,
            globals: create_ref(3)?,
            error_handler: create_ref(4)?,
        })
    }

    /// Runs a script or function. Returns `(true, result)` on success and `(false, error table)` on failure. If a
    /// command panicked, the panic is resumed here.
    pub fn run(&self, lua: &Lua, target: RunTarget<'_>, keys: &[&[u8]], args: &[&[u8]]) -> mlua::Result<(bool, Value)> {
        // SAFETY: the closure gets stack space for some values and owns nothing. mlua catches the errors that it
        // raises.
        let outcome = unsafe { lua.exec_raw((), |state| self.run_protected(state, target, keys, args)) };
        let panic = SHARED.with(|shared| {
            shared.replies.borrow_mut().clear();
            shared.panic.take()
        });
        if let Some(panic) = panic {
            resume_unwind(panic);
        }
        outcome
    }

    /// Runs the script or function. Leaves a boolean and a value on the stack, as [`SandboxRefs::run`] returns them.
    ///
    /// # Safety
    /// The state must be the one that was passed to `new`, with an empty stack.
    unsafe fn run_protected(&self, state: *mut ffi::lua_State, target: RunTarget<'_>, keys: &[&[u8]], args: &[&[u8]]) {
        // SAFETY: the registry references are valid, because `new` created them. For an unknown script or library, the
        // lookup pushes nil. Calling nil causes a normal Lua error, which `lua_pcall` catches.
        unsafe {
            ensure_stack_space(state);
            ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, self.error_handler as _);
            let handler = ffi::lua_gettop(state);
            let status = match target {
                RunTarget::Script(id) => {
                    ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, self.globals as _);
                    push_text_array(state, keys);
                    set_field(state, "KEYS");
                    push_text_array(state, args);
                    set_field(state, "ARGV");
                    ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, self.scripts as _);
                    push_by_id(state, id);
                    ffi::lua_pcall(state, 0, 1, handler)
                }
                RunTarget::Function(id, name) => {
                    ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, self.libraries as _);
                    push_by_id(state, id);
                    if ffi::lua_type(state, -1) == ffi::LUA_TTABLE {
                        push_text(state, name.as_bytes());
                        ffi::lua_rawget(state, -2);
                    }
                    push_text_array(state, keys);
                    push_text_array(state, args);
                    ffi::lua_pcall(state, 2, 1, handler)
                }
            };
            ffi::lua_pushboolean(state, c_int::from(status == ffi::LUA_OK));
            ffi::lua_replace(state, 1);
            ffi::lua_replace(state, 2);
            ffi::lua_settop(state, 2);
        }
    }
}

/// Pushes `table[id]`, where `table` is the value on top of the stack.
///
/// # Safety
/// The state must be Lua's, with a table on top of its stack.
unsafe fn push_by_id(state: *mut ffi::lua_State, id: u64) {
    // SAFETY: the caller guarantees the table.
    unsafe {
        ffi::lua_pushnumber(state, id as f64);
        ffi::lua_rawget(state, -2);
    }
}

/// # Safety
/// The state must be Lua's, with stack space for some values.
unsafe fn push_text_array(state: *mut ffi::lua_State, texts: &[&[u8]]) {
    // SAFETY: only the table and one element are on the stack at a time.
    unsafe {
        ffi::lua_createtable(state, c_int::try_from(texts.len()).unwrap_or(0), 0);
        for (text, index) in texts.iter().zip(1..) {
            push_text(state, text);
            ffi::lua_rawseti(state, -2, index);
        }
    }
}

//! Limits for functions of Lua's string library that could otherwise crash the process:
//!
//! - Lua 5.1 matches patterns recursively. Each repeated item of a pattern uses another level of the C stack, without a
//!   limit.
//! - `string.rep` can request more memory than there is, and cannot be interrupted.
//!
//! Each wrapper checks the arguments and then calls the original C function directly, so other error messages stay the
//! same. The wrappers must not own anything, because a Lua error skips destructors.

#![allow(unsafe_code)]

use std::ffi::{CStr, c_int};
use std::slice;
use std::sync::OnceLock;

use mlua::{Function, Lua, Table, ffi};

/// Maximum number of repeated items in a pattern. Each of them needs about 100 bytes of stack.
const REPEATS_MAX: usize = 10_000;
/// Maximum length of the result of `string.rep`, which is also the maximum length of a value.
const REPEATED_BYTES_MAX: usize = 512 << 20;

const FIND: usize = 0;
const MATCH: usize = 1;
const GMATCH: usize = 2;
const GSUB: usize = 3;
const REP: usize = 4;
const LIMITED: [(&str, ffi::lua_CFunction); 5] = [
    ("find", find),
    ("match", check_pattern::<MATCH>),
    ("gmatch", check_pattern::<GMATCH>),
    ("gsub", check_pattern::<GSUB>),
    ("rep", rep),
];

/// Lua's own functions. They are the same in all states.
static ORIGINALS: [OnceLock<ffi::lua_CFunction>; LIMITED.len()] = [const { OnceLock::new() }; LIMITED.len()];

/// Replaces functions in the string library of a new state with the limited ones.
pub fn install_limits(lua: &Lua) -> mlua::Result<()> {
    let strings: Table = lua.globals().get("string")?;
    for ((name, limited), original) in LIMITED.into_iter().zip(&ORIGINALS) {
        let lua_function: Function = strings.get(name)?;
        let mut found = None;
        // SAFETY: the function is the only value on the stack, and the closure removes it.
        unsafe {
            lua.exec_raw::<()>(lua_function, |state| {
                found = ffi::lua_tocfunction(state, -1);
                ffi::lua_settop(state, 0);
            })?;
        }
        if let Some(found) = found {
            original.get_or_init(|| found);
        }
        // SAFETY: `limited` follows Lua's calling convention: it reads arguments from the stack, pushes results, and
        // returns the number of results.
        strings.set(name, unsafe { lua.create_c_function(limited)? })?;
    }
    // This is the old name of `gmatch`.
    strings.set("gfind", strings.get::<Function>("gmatch")?)
}

/// Calls Lua's own function.
///
/// # Safety
/// Must be called by a C function with its own state. The stack must contain only the arguments.
unsafe fn call_original(function: usize, state: *mut ffi::lua_State) -> c_int {
    match ORIGINALS[function].get() {
        // SAFETY: the function gets the same state and stack as from Lua.
        Some(original) => unsafe { original(state) },
        None => 0,
    }
}

/// Raises an error with this text.
///
/// # Safety
/// Same as for [`call_original`].
unsafe fn fail(state: *mut ffi::lua_State, text: &'static CStr) -> c_int {
    // SAFETY: the text contains no format specifiers.
    unsafe { ffi::luaL_error(state, text.as_ptr()) }
}

/// Returns true if the second argument is a pattern that could overflow the stack.
///
/// # Safety
/// Same as for [`call_original`].
unsafe fn is_too_complex(state: *mut ffi::lua_State) -> bool {
    // SAFETY: the bytes of a string stay in place while it is on the stack. Numbers are skipped, because they are
    // harmless as patterns.
    let pattern = unsafe {
        if ffi::lua_type(state, 2) != ffi::LUA_TSTRING {
            return false;
        }
        let mut len = 0;
        let text = ffi::lua_tolstring(state, 2, &mut len);
        slice::from_raw_parts(text.cast::<u8>(), len)
    };
    pattern.len() > REPEATS_MAX && pattern.iter().filter(|byte| b"*+-?".contains(byte)).count() > REPEATS_MAX
}

/// # Safety
/// Only Lua may call this function, with its own state.
unsafe extern "C-unwind" fn check_pattern<const FUNCTION: usize>(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this function with its state.
    unsafe { if is_too_complex(state) { fail(state, c"pattern too complex") } else { call_original(FUNCTION, state) } }
}

/// # Safety
/// Only Lua may call this function, with its own state.
unsafe extern "C-unwind" fn find(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this function with its state. If the fourth argument is true, the pattern is plain text and
    // harmless.
    unsafe { if ffi::lua_toboolean(state, 4) != 0 { call_original(FIND, state) } else { check_pattern::<FIND>(state) } }
}

/// # Safety
/// Only Lua may call this function, with its own state.
unsafe extern "C-unwind" fn rep(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this function with its state. Wrong arguments raise the same errors as in Lua's own function.
    unsafe {
        let mut len = 0;
        ffi::luaL_checklstring(state, 1, &mut len);
        let count = usize::try_from(ffi::luaL_checkinteger(state, 2)).unwrap_or(0);
        if len.saturating_mul(count) > REPEATED_BYTES_MAX {
            return fail(state, c"resulting string too large");
        }
        call_original(REP, state)
    }
}

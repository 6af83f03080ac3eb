//! Applies the memory limit of a script to the output that is built from Lua values: JSON, MessagePack, packed structs
//! and the reply.
//!
//! A small table can stand for a huge output, because it can contain the same string or table many times. So a large
//! output is measured before it is written. The measurement visits each large value once, however often it occurs.

use std::collections::HashMap;
use std::ffi::c_void;

use mlua::{Lua, Value};

use super::c_interface::{may_grow_to, shared_state};
use super::lua_state::STATE_BYTES_MAX;
use super::native::NativeError;

/// Outputs up to this size are written without a measurement.
const SMALL_OUTPUT_BYTES: usize = 4 << 20;
/// The measurement remembers the size of values from this size on.
const REMEMBERED_BYTES_MIN: usize = 128;

pub const TOO_LARGE: &str = "the data is too large for the memory limit of scripts";

/// Writes to `sink` until the output exceeds `write_bytes_max`. After that, it only counts the bytes.
pub struct Output<'s, S = Vec<u8>> {
    sink: &'s mut S,
    len: usize,
    write_bytes_max: usize,
    /// The sizes of measured strings and tables, by address and nesting depth.
    sizes: HashMap<(*const c_void, usize), usize, foldhash::fast::FixedState>,
}

impl<S> Output<'_, S> {
    pub fn len(&self) -> usize {
        self.len
    }

    /// Adds about `bytes` bytes, which `write` writes.
    #[inline]
    pub fn add(&mut self, bytes: usize, write: impl FnOnce(&mut S)) {
        self.len = self.len.saturating_add(bytes);
        if self.len <= self.write_bytes_max {
            write(self.sink);
        }
    }

    /// Adds a value with `write`. During a measurement, skips the call if the size of the value is known.
    #[inline]
    pub fn add_value(
        &mut self,
        value: &Value,
        depth: usize,
        write: impl FnOnce(&mut Self) -> Result<(), NativeError>,
    ) -> Result<(), NativeError> {
        if self.len <= self.write_bytes_max || !(value.is_table() || value.is_string()) {
            return write(self);
        }
        if self.len > STATE_BYTES_MAX {
            return Err(TOO_LARGE.into());
        }
        let (key, start) = ((value.to_pointer(), if value.is_table() { depth } else { 0 }), self.len);
        if let Some(size) = self.sizes.get(&key) {
            self.len = start.saturating_add(*size);
            return Ok(());
        }
        write(self)?;
        if self.len - start >= REMEMBERED_BYTES_MIN {
            self.sizes.insert(key, self.len - start);
        }
        Ok(())
    }
}

impl Output<'_> {
    #[inline]
    pub fn push(&mut self, bytes: &[u8]) {
        self.add(bytes.len(), |sink| sink.extend_from_slice(bytes));
    }
}

/// Calls `write` to write an output to `sink`. If the output is large, this first call only measures it. Then `restart`
/// gets the size and empties the sink, and `write` runs again. After an error, the sink can contain a part of the
/// output.
#[inline]
pub fn build<S>(
    lua: &Lua,
    sink: &mut S,
    restart: impl FnOnce(&mut S, usize),
    write: impl Fn(&mut Output<'_, S>) -> Result<(), NativeError>,
) -> Result<(), NativeError> {
    let mut output = Output { sink, len: 0, write_bytes_max: SMALL_OUTPUT_BYTES, sizes: HashMap::default() };
    write(&mut output)?;
    let len = output.len;
    if len <= SMALL_OUTPUT_BYTES {
        return Ok(());
    }
    // The output exists twice for a moment: Lua copies it, or the buffer for replies grows.
    check_room(lua, len.saturating_mul(2))?;
    restart(sink, len);
    write(&mut Output { sink, len: 0, write_bytes_max: usize::MAX, sizes: HashMap::default() })
}

/// Returns the output of `write` as a Lua string.
pub fn build_string(
    lua: &Lua,
    write: impl Fn(&mut Output<'_>) -> Result<(), NativeError>,
) -> Result<Value, NativeError> {
    let mut bytes = Vec::new();
    build(lua, &mut bytes, |bytes, len| *bytes = Vec::with_capacity(len), write)?;
    Ok(Value::String(lua.create_string(bytes)?))
}

/// Fails if the Lua state and `bytes` more bytes exceed the memory limit of the script.
pub fn check_room(lua: &Lua, bytes: usize) -> Result<(), NativeError> {
    let limit = shared_state().memory_limit_bytes.get();
    let fits = || {
        let state_bytes = lua.used_memory().saturating_add(bytes);
        state_bytes <= limit && may_grow_to(state_bytes)
    };
    if bytes <= SMALL_OUTPUT_BYTES || fits() || bytes <= limit && lua.gc_collect().is_ok() && fits() {
        return Ok(());
    }
    Err(TOO_LARGE.into())
}

//! Interns the strings of Lua with a hash of all their bytes.
//!
//! Lua 5.1 keeps each string once, in a hash table. Its hash skips bytes of strings with 32 bytes or more. So records
//! that differ only in an id share one bucket, and reading n of them takes n² comparisons. Lua has no option for this.
//! Instead, `build.rs` tells the linker to send all calls of `luaS_newlstr` to this file.
//!
//! The linker also sends `luaZ_openspace` here. So large strings and concatenations check the budget of the running
//! scripts.
//!
//! The structures here are the first fields of those in `lstate.h`, `lobject.h` and `lzio.h`.
//! Lua 5.1.5 is the final release of its line. Every test that runs a script covers them.

#![allow(unsafe_code)]

use std::ffi::{c_char, c_int, c_void};
use std::{ptr, slice};

use mlua::ffi;
use xxhash_rust::xxh3::xxh3_64;

use super::c_interface::may_grow_to;

/// Minimum length of a string that gets the new hash. Shorter strings get the same hash as in Redis, so `pairs` and
/// `cjson.encode` visit short keys in the same order as Redis.
const LONG_STRING_BYTES: usize = 32;
/// Strings from this size on need room in the budget that all running scripts share.
const LARGE_STRING_BYTES: usize = 4 << 10;
/// The two bits of `marked` for objects that the collector has not reached. It alternates between them.
const WHITE_BITS: u8 = 0b11;

#[repr(C)]
struct Thread {
    next: *mut c_void,
    kind_and_flags: [u8; 3],
    stack: [*mut c_void; 2],
    global: *mut Global,
}

#[repr(C)]
struct Global {
    buckets: *mut *mut StringHeader,
    string_count: u32,
    /// A power of two.
    bucket_count: c_int,
    allocator: [*mut c_void; 2],
    current_white: u8,
}

/// The bytes of the string and a zero byte follow the header.
#[repr(C, align(8))]
struct StringHeader {
    next: *mut StringHeader,
    kind: u8,
    marked: u8,
    reserved_word: u8,
    hash: u32,
    len: usize,
}

/// The buffer in which Lua concatenates strings.
#[repr(C)]
struct Buffer {
    bytes: *mut c_void,
    len: usize,
    capacity: usize,
}

// SAFETY: these are the declarations in `lmem.h` and `lstring.h`. Both functions raise a Lua error at the memory limit.
unsafe extern "C-unwind" {
    fn luaM_realloc_(thread: *mut Thread, block: *mut c_void, old_size: usize, size: usize) -> *mut c_void;
    fn luaS_resize(thread: *mut Thread, bucket_count: c_int);
}

#[inline]
fn hash(bytes: &[u8]) -> u32 {
    if bytes.len() >= LONG_STRING_BYTES {
        return xxh3_64(bytes) as u32;
    }
    let mix = |hash: u32, byte: &u8| hash ^ (hash << 5).wrapping_add(hash >> 2).wrapping_add(u32::from(*byte));
    bytes.iter().rev().fold(bytes.len() as u32, mix)
}

/// Resizes a block of `old_bytes`, which may be null, or raises Lua's error "not enough memory".
///
/// # Safety
/// The state and the block must be Lua's. The frames that an error jumps over must own nothing.
#[inline]
unsafe fn allocate(thread: *mut Thread, block: *mut c_void, old_bytes: usize, bytes: usize) -> *mut c_void {
    // SAFETY: `LUA_GCCOUNT` only reads a counter. The allocator refuses the size `usize::MAX`.
    unsafe {
        let state_bytes = || (ffi::lua_gc(thread.cast(), ffi::LUA_GCCOUNT, 0) as usize) << 10;
        let has_room = bytes < LARGE_STRING_BYTES || may_grow_to(state_bytes() + bytes);
        luaM_realloc_(thread, block, old_bytes, if has_room { bytes } else { usize::MAX })
    }
}

/// Returns the bytes of the buffer, with room for `len` of them.
///
/// # Safety
/// Only Lua may call this function, with its own state and buffer.
#[unsafe(export_name = "__wrap_luaZ_openspace")]
unsafe extern "C-unwind" fn reserve(thread: *mut Thread, buffer: *mut Buffer, len: usize) -> *mut c_void {
    // SAFETY: this frame owns nothing, and an error leaves the buffer unchanged.
    unsafe {
        if len > (*buffer).capacity {
            (*buffer).bytes = allocate(thread, (*buffer).bytes, (*buffer).capacity, len);
            (*buffer).capacity = len;
        }
        (*buffer).bytes
    }
}

/// Returns the string object with these bytes. Creates it if there is none.
///
/// # Safety
/// Only Lua may call this function, with its own state and `len` readable bytes.
#[unsafe(export_name = "__wrap_luaS_newlstr")]
unsafe extern "C-unwind" fn intern(thread: *mut Thread, text: *const c_char, len: usize) -> *mut StringHeader {
    // SAFETY: Lua may pass a null pointer only for an empty string.
    let bytes = if len == 0 { &[] } else { unsafe { slice::from_raw_parts(text.cast::<u8>(), len) } };
    let hash = hash(bytes);
    // SAFETY: the index is below `bucket_count`, and each bucket is a list of live or not yet freed strings. This frame
    // owns nothing, so an error may jump over it. An allocation runs no collection, so `bucket` stays valid.
    unsafe {
        let global = (*thread).global;
        let bucket = (*global).buckets.add(hash as usize & ((*global).bucket_count as usize - 1));
        let white = (*global).current_white & WHITE_BITS;
        let mut string = *bucket;
        while !string.is_null() {
            if ((*string).hash, (*string).len) == (hash, len)
                && slice::from_raw_parts(string.add(1).cast::<u8>(), len) == bytes
            {
                if (*string).marked & (white ^ WHITE_BITS) != 0 {
                    // The collector was about to free the string.
                    (*string).marked ^= WHITE_BITS;
                }
                return string;
            }
            string = (*string).next;
        }
        let string = allocate(thread, ptr::null_mut(), 0, size_of::<StringHeader>() + len + 1).cast::<StringHeader>();
        string.write(StringHeader {
            next: *bucket,
            kind: ffi::LUA_TSTRING as u8,
            marked: white,
            reserved_word: 0,
            hash,
            len,
        });
        let content = string.add(1).cast::<u8>();
        content.copy_from_nonoverlapping(bytes.as_ptr(), len);
        content.add(len).write(0);
        *bucket = string;
        (*global).string_count += 1;
        if (*global).string_count > (*global).bucket_count as u32
            && let Some(doubled) = (*global).bucket_count.checked_mul(2)
        {
            luaS_resize(thread, doubled);
        }
        string
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// Returns the hash that Lua has stored for this string.
    fn stored_hash(lua: &mlua::Lua, bytes: &[u8]) -> u32 {
        let string = lua.create_string(bytes).unwrap();
        // SAFETY: the bytes of a string directly follow its header, and `string` keeps both alive.
        unsafe { (*string.as_bytes().as_ptr().cast::<StringHeader>().sub(1)).hash }
    }

    #[test]
    fn each_byte_of_a_string_changes_its_hash_in_lua() {
        let lua = mlua::Lua::new();
        for len in [31, 32, 100, 1000] {
            let with_one_change = |at: usize| (0..len).map(|index| b'a' + u8::from(index == at)).collect::<Vec<u8>>();
            let hashes: HashSet<u32> = (0..=len).map(|at| stored_hash(&lua, &with_one_change(at))).collect();
            assert_eq!(hashes.len(), len + 1);
        }
    }

    #[test]
    fn strings_stay_unique_while_the_collector_runs() {
        let code = "local kept = {}
            for round = 1, 20 do
                for i = 1, 2000 do
                    local text = string.rep('x', i % 70) .. i
                    if i % 20 == round - 1 then kept[text] = i end
                    collectgarbage('step', 0)
                end
            end
            collectgarbage()
            for i = 1, 2000 do assert(kept[string.rep('x', i % 70) .. i] == i) end";
        mlua::Lua::new().load(code).exec().unwrap();
    }
}

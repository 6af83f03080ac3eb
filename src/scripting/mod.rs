//! Lua 5.1 for scripts and functions. Implements `engine::script::ScriptEngine`.
//!
//! ```text
//! engine             runs scripts and functions in the right Lua state
//! analysis/          proves that code may run beside other scripts
//! stateful           the Lua state for libraries whose variables change
//! settings           the state of math.random and the options of cjson, for all workers
//! lua_state          a Lua state with its sandbox, compiled scripts and loaded libraries
//! sandbox.lua        the globals and libraries that scripts can use
//! c_interface        starts scripts, and runs commands for redis.call and redis.pcall
//! scoped_host        access to the server during a run
//! redis_api          the other functions of the table redis
//! register_function  redis.register_function
//! native             arguments and errors of natives, the functions in Rust that scripts call
//! script_reply       converts the result of a script to a reply
//! budget             the memory that scripts may use
//! output             the memory limit for encoded values and replies
//! string_table       the hash table of Lua's strings
//! string_limits      limits for functions of Lua's string library
//!
//! json, msgpack, struct_library, bit_library, random    the libraries that scripts expect
//! ```
//! Each thread that runs scripts has its own Lua state, which is created for its first script. Scripts cannot store
//! anything in a state for later scripts, because globals and libraries are read-only. Only a library of
//! functions can, in its own variables. Such a library runs in one state that all threads share.

mod analysis;
mod bit_library;
mod budget;
mod c_interface;
mod engine;
mod json;
mod json_reader;
mod lua_state;
mod msgpack;
mod native;
mod output;
mod random;
mod redis_api;
mod register_function;
mod scoped_host;
mod script_reply;
mod settings;
mod stateful;
mod string_limits;
mod string_table;
mod struct_library;
#[cfg(test)]
mod tests;

pub use engine::LuaEngine;

//! `redis.register_function`. The code of a library calls it during loading, once for each exported function.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Function, Lua, Table, Value};

use super::native::{NativeArgs, NativeError, as_bytes, create_native, no_values};
use super::output::check_room;
use crate::engine::script::flags::{self, ScriptFlags};
use crate::engine::script::interface::RegisteredFunction;

/// The functions that the library has registered so far.
pub struct LibraryLoad {
    pub functions: Vec<RegisteredFunction>,
    /// The Lua functions by name. They are in a table, because mlua can hold only a few thousand references from Rust.
    pub callbacks: Table,
    /// True if another Lua state has loaded the library before. Its code then writes nothing to the server log.
    pub is_repeated: bool,
    /// Memory of `functions` in bytes.
    bytes: usize,
}

impl LibraryLoad {
    pub fn new(lua: &Lua, is_repeated: bool) -> mlua::Result<LibraryLoad> {
        Ok(LibraryLoad { functions: Vec::new(), callbacks: lua.create_table()?, is_repeated, bytes: 0 })
    }
}

pub type CurrentLibraryLoad = Rc<RefCell<Option<LibraryLoad>>>;

fn redis_error(text: &str) -> NativeError {
    NativeError::Redis(format!("ERR {text}"))
}

pub fn register_function(lua: &Lua, loading: &CurrentLibraryLoad) -> mlua::Result<Function> {
    let loading = loading.clone();
    create_native(lua, move |lua, args| {
        let mut loading = loading.borrow_mut();
        let Some(loading) = &mut *loading else {
            return Err(redis_error("redis.register_function can only be called on FUNCTION LOAD command"));
        };
        let (registered, callback) = match args.len() {
            1 => parse_named(args)?,
            2 => parse_positional(args)?,
            _ => return Err(redis_error("wrong number of arguments to redis.register_function")),
        };
        if !flags::is_valid_name(registered.name.as_bytes()) {
            return Err(NativeError::Redis(flags::INVALID_LIBRARY_NAME.into()));
        }
        if !loading.callbacks.raw_get::<Value>(&*registered.name)?.is_nil() {
            return Err(redis_error("Function already exists in the library"));
        }
        loading.bytes +=
            size_of_val(&registered) + registered.name.len() + registered.description.as_ref().map_or(0, Vec::len);
        check_room(lua, loading.bytes)?;
        loading.callbacks.raw_set(&*registered.name, callback)?;
        loading.functions.push(registered);
        no_values()
    })
}

fn to_text(value: &Value) -> Option<String> {
    as_bytes(value).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn parse_positional(args: &NativeArgs<'_>) -> Result<(RegisteredFunction, Function), NativeError> {
    let name = args.get(0).and_then(to_text);
    let name = name.ok_or_else(|| redis_error("first argument to redis.register_function must be a string"))?;
    let Some(Value::Function(callback)) = args.get(1) else {
        return Err(redis_error("second argument to redis.register_function must be a function"));
    };
    Ok((RegisteredFunction { name, description: None, flags: 0 }, callback.clone()))
}

fn parse_named(args: &NativeArgs<'_>) -> Result<(RegisteredFunction, Function), NativeError> {
    let Some(Value::Table(table)) = args.get(0) else {
        return Err(redis_error(
            "calling redis.register_function with a single argument is only applicable to Lua table (representing named \
             arguments).",
        ));
    };
    let (mut name, mut description, mut callback, mut flags) = (None, None, None, 0);
    let must_be = |field: &str, what: &str| {
        redis_error(&format!("{field} argument given to redis.register_function must be a {what}"))
    };
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let Some(key) = to_text(&key) else {
            return Err(redis_error("named argument key given to redis.register_function is not a string"));
        };
        match key.to_ascii_lowercase().as_str() {
            "function_name" => name = Some(to_text(&value).ok_or_else(|| must_be("function_name", "string"))?),
            "description" => description = Some(as_bytes(&value).ok_or_else(|| must_be("description", "string"))?),
            "callback" => match value {
                Value::Function(function) => callback = Some(function),
                _ => return Err(must_be("callback", "function")),
            },
            "flags" => match value {
                Value::Table(list) => flags = read_flags(&list)?,
                _ => {
                    return Err(redis_error(
                        "flags argument to redis.register_function must be a table representing function flags",
                    ));
                }
            },
            _ => return Err(redis_error("unknown argument given to redis.register_function")),
        }
    }
    let name = name.ok_or_else(|| redis_error("redis.register_function must get a function name argument"))?;
    let callback = callback.ok_or_else(|| redis_error("redis.register_function must get a callback argument"))?;
    Ok((RegisteredFunction { name, description, flags }, callback))
}

fn read_flags(list: &Table) -> Result<ScriptFlags, NativeError> {
    let mut flags = 0;
    for index in 1_usize.. {
        let value = list.raw_get::<Value>(index)?;
        if value == Value::Nil {
            break;
        }
        let word = to_text(&value);
        let known = flags::FLAG_NAMES
            .iter()
            .find(|(_, name)| word.as_ref().is_some_and(|word| name.eq_ignore_ascii_case(word)));
        flags |= known.ok_or_else(|| redis_error("unknown flag given"))?.0;
    }
    Ok(flags)
}

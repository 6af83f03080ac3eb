//! The functions and constants of the table `redis` in scripts, except `call`, `pcall` and `register_function`.

use mlua::{Function, Lua, Table, Value};

use super::c_interface::{SharedState, shared_state};
use super::native::{
    NativeArgs, NativeError, NativeResult, as_bytes, create_native, error_table, no_values, single_value,
};
use super::output::check_room;
use super::register_function::CurrentLibraryLoad;
use crate::base::sha1;
use crate::base::version::{REDIS_VERSION, VALKEY_VERSION};
use crate::resp::Protocol;

/// Names of the levels for redis.log, starting with level 0.
const LOG_LEVELS: [&str; 4] = ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"];
/// Memory that redis.log needs for each byte: the text is copied several times, and escaping makes it longer.
const LOG_COPIES: usize = 16;
/// Flags of redis.set_repl. They select if replicas receive the writes of a script.
const REPLICATION_FLAGS: [(&str, i64); 5] =
    [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", REPLICA_FLAG), ("REPL_REPLICA", REPLICA_FLAG), ("REPL_ALL", 3)];
const REPLICA_FLAG: i64 = 2;

fn outside_script_error(function: &str) -> NativeError {
    NativeError::Redis(format!("ERR {function} can only be called inside a script invocation"))
}

/// Creates the constants of `redis`.
pub fn create_constants(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (level, name) in LOG_LEVELS.iter().enumerate() {
        table.set(*name, level as f64)?;
    }
    for (name, flags) in REPLICATION_FLAGS {
        table.set(name, flags as f64)?;
    }
    table.set("SERVER_NAME", "cairn")?;
    for (name, version) in [("REDIS_VERSION", REDIS_VERSION), ("VALKEY_VERSION", VALKEY_VERSION)] {
        let number = version.split('.').fold(0, |number, part| number << 8 | part.parse::<u32>().unwrap_or(0));
        table.set(name, version)?;
        table.set(format!("{name}_NUM"), f64::from(number))?;
    }
    Ok(table)
}

/// Creates the helper functions of the table `redis`, such as `sha1hex` and `log`. They raise a Lua error on failure.
pub fn create_natives(lua: &Lua, loading: &CurrentLibraryLoad) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("sha1hex", create_native(lua, |lua, args| single_value(lua, sha1hex(args)?))?)?;
    let loading = loading.clone();
    let is_silent = move || loading.borrow().as_ref().is_some_and(|load| load.is_repeated);
    table.set("log", create_native(lua, move |lua, args| if is_silent() { no_values() } else { log(lua, args) })?)?;
    table.set("setresp", create_native(lua, |_, args| set_protocol(&shared_state(), args))?)?;
    table.set("set_repl", create_native(lua, |_, args| set_replication(&shared_state(), args))?)?;
    table.set("acl_check_cmd", create_native(lua, |lua, args| single_value(lua, acl_check_cmd(lua, args)?))?)?;
    Ok(table)
}

/// Creates `error_reply` and `status_reply`. They return their errors instead of raising them.
pub fn create_reply_functions(lua: &Lua) -> mlua::Result<(Function, Function)> {
    let text = |args: &NativeArgs<'_>| match args.0 {
        [Value::String(text)] => Ok(text.as_bytes().to_vec()),
        _ => Err(NativeError::Redis("ERR wrong number or type of arguments".into())),
    };
    let error = create_native(lua, move |lua, args| {
        let text = text(args)?;
        let text = text.strip_prefix(b"-").unwrap_or(&text);
        // A message of one word has no error code, so add `ERR`.
        let text = if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() };
        single_value(lua, error_table(lua, &text)?)
    })?;
    let status = create_native(lua, move |lua, args| {
        let table = lua.create_table()?;
        table.raw_set("ok", lua.create_string(text(args)?)?)?;
        single_value(lua, table)
    })?;
    Ok((error, status))
}

fn sha1hex(args: &NativeArgs<'_>) -> Result<String, NativeError> {
    match args.0 {
        [value] => Ok(sha1::hex(&as_bytes(value).unwrap_or_default())),
        _ => Err(NativeError::Redis("ERR wrong number of arguments".into())),
    }
}

fn log(lua: &Lua, args: &NativeArgs<'_>) -> NativeResult {
    if args.len() < 2 {
        return Err(NativeError::Redis("ERR redis.log() requires two arguments or more.".into()));
    }
    let level = args
        .number("log", 0)
        .map_err(|_| NativeError::Redis("ERR First argument must be a number (log level).".into()))?;
    if !(0.0..4.0).contains(&level) {
        return Err(NativeError::Redis("ERR Invalid log level.".into()));
    }
    check_room(lua, LOG_COPIES * args.string_bytes())?;
    let words: Vec<String> =
        args.0[1..].iter().filter_map(as_bytes).map(|word| String::from_utf8_lossy(&word).into_owned()).collect();
    let text = words.join(" ");
    match level as u8 {
        0 => tracing::trace!("{text}"),
        1 => tracing::debug!("{text}"),
        2 => tracing::info!("{text}"),
        _ => tracing::warn!("{text}"),
    }
    no_values()
}

fn set_protocol(shared: &SharedState, args: &NativeArgs<'_>) -> NativeResult {
    let [value] = args.0 else {
        return Err(NativeError::Redis("ERR redis.setresp() requires one argument.".into()));
    };
    let protocol = match super::native::as_number(value).map(|number| number as i64) {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        _ => return Err(NativeError::Redis("ERR RESP version must be 2 or 3.".into())),
    };
    shared.host.with(|host| host.set_protocol(protocol)).ok_or_else(|| outside_script_error("redis.setresp"))?;
    no_values()
}

/// `redis.set_repl`: selects whether replicas receive the later writes of the script. The AOF flag is ignored: the log
/// on disk needs all writes to restore the data set.
fn set_replication(shared: &SharedState, args: &NativeArgs<'_>) -> NativeResult {
    shared.host.with(|_| ()).ok_or_else(|| outside_script_error("redis.set_repl"))?;
    let [value] = args.0 else {
        return Err(NativeError::Redis("ERR redis.set_repl() requires one argument.".into()));
    };
    let flags = super::native::as_number(value).unwrap_or(0.0) as i64;
    if flags & !3 != 0 {
        return Err(NativeError::Redis(
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.".into(),
        ));
    }
    shared.host.with(|host| host.set_replicated(flags & REPLICA_FLAG != 0));
    no_values()
}

fn acl_check_cmd(lua: &Lua, args: &NativeArgs<'_>) -> Result<bool, NativeError> {
    if args.0.is_empty() {
        return Err(NativeError::Redis("ERR Please specify at least one argument for this redis lib call".into()));
    }
    check_room(lua, args.string_bytes())?;
    let words: Option<Vec<Vec<u8>>> = args.0.iter().map(as_bytes).collect();
    let words =
        words.ok_or(NativeError::Redis("ERR Lua redis lib command arguments must be strings or integers".into()))?;
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let allowed = shared_state().host.with(|host| host.may_call(&words));
    allowed.ok_or_else(|| outside_script_error("redis.acl_check_cmd"))?.map_err(|text| NativeError::Redis(text.into()))
}

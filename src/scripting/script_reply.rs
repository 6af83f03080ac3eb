//! Converts the result of a script to a reply. A table with a field `err`, `ok`, `double`, `big_number`,
//! `verbatim_string`, `map` or `set` becomes a reply of this type.

use mlua::{Table, Value};

use super::native::strict_number;
use crate::resp::{Protocol, ReplyWriter};

/// Maximum nesting depth of a reply. Each level uses stack space of the thread.
const DEPTH_MAX: usize = 1000;

/// If `value` is an error table, returns its text and a flag. The flag is true if the error statistics already include
/// this error.
pub fn as_error(value: &Value) -> Option<(Vec<u8>, bool)> {
    let Value::Table(table) = value else { return None };
    let text = text_field(table, "err")?;
    let counted = table.raw_get::<Value>("ignore_error_stats_update").ok()? == Value::Boolean(true);
    Some((text, counted))
}

pub fn text_field(table: &Table, name: &str) -> Option<Vec<u8>> {
    match table.raw_get::<Value>(name) {
        Ok(Value::String(text)) => Some(text.as_bytes().to_vec()),
        _ => None,
    }
}

/// Converts a number like C on x86: numbers out of range become `i64::MIN`.
fn to_integer(number: f64) -> i64 {
    const END: f64 = 9_223_372_036_854_775_808.0;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}

/// Writes a value as a reply. `protocol` is the protocol that the script selected with redis.setresp.
pub fn write_reply(reply: &mut ReplyWriter<'_>, value: &Value, protocol: Protocol) {
    write_value(reply, value, protocol, 0);
}

fn write_value(reply: &mut ReplyWriter<'_>, value: &Value, protocol: Protocol, depth: usize) {
    if depth > DEPTH_MAX {
        return reply.error_text("ERR reached lua stack limit");
    }
    match value {
        Value::String(text) => reply.bulk(&text.as_bytes()),
        Value::Integer(number) => reply.integer(*number),
        Value::Number(number) => reply.integer(to_integer(*number)),
        Value::Boolean(value) if protocol == Protocol::Resp3 => reply.boolean(*value),
        Value::Boolean(true) => reply.integer(1),
        Value::Table(table) => write_table(reply, table, protocol, depth),
        _ => reply.null(),
    }
}

fn write_table(reply: &mut ReplyWriter<'_>, table: &Table, protocol: Protocol, depth: usize) {
    // Raw access can only fail if memory runs out.
    let field = |name: &str| table.raw_get::<Value>(name).unwrap_or(Value::Nil);
    if let Some((text, _)) = as_error(&Value::Table(table.clone())) {
        return reply.error_bytes(&text);
    }
    if let Value::String(text) = field("ok") {
        let text = String::from_utf8_lossy(&text.as_bytes()).replace(['\r', '\n'], " ");
        return reply.simple(&text);
    }
    if let Some(number) = strict_number(&field("double")) {
        return reply.double(number);
    }
    if let Value::String(text) = field("big_number") {
        let text = String::from_utf8_lossy(&text.as_bytes()).replace(['\r', '\n'], " ");
        return reply.big_number(&text);
    }
    if let Value::Table(verbatim) = field("verbatim_string")
        && let (Some(format), Some(text)) = (text_field(&verbatim, "format"), text_field(&verbatim, "string"))
    {
        // The protocol has exactly three bytes for the format.
        let to_ascii = |byte: &u8| if byte.is_ascii() { char::from(*byte) } else { '?' };
        let format: String = format.iter().chain(b"   ").take(3).map(to_ascii).collect();
        return reply.verbatim(&format, text);
    }
    if let Value::Table(map) = field("map") {
        reply.map(members(&map).count());
        for (key, value) in members(&map) {
            write_value(reply, &key, protocol, depth + 1);
            write_value(reply, &value, protocol, depth + 1);
        }
        return;
    }
    if let Value::Table(set) = field("set") {
        reply.set(members(&set).count());
        members(&set).for_each(|(member, _)| write_value(reply, &member, protocol, depth + 1));
        return;
    }
    reply.array(elements(table).count());
    elements(table).for_each(|value| write_value(reply, &value, protocol, depth + 1));
}

/// Iterates over the keys and values of a table. The order stays the same until the table changes.
fn members(table: &Table) -> impl Iterator<Item = (Value, Value)> {
    table.pairs().map_while(Result::ok)
}

/// Iterates over the elements of an array, up to the first nil.
fn elements(table: &Table) -> impl Iterator<Item = Value> {
    (1_usize..).map_while(|index| table.raw_get::<Value>(index).ok().filter(|value| *value != Value::Nil))
}

//! Converts the result of a script to a reply. A table with a field `err`, `ok`, `double`, `big_number`,
//! `verbatim_string`, `map` or `set` becomes a reply of this type.

use std::cell::RefCell;
use std::collections::BTreeMap;

use mlua::{Lua, Table, Value};

use super::native::{NativeError, strict_number};
use super::output::{self, Output};
use crate::resp::{Protocol, ReplyError, ReplyWriter};

/// Maximum nesting depth of a reply. Each level uses stack space of the thread.
const DEPTH_MAX: usize = 1000;
/// Estimated size of a number in a reply, or of the header of another value.
const HEADER_BYTES: usize = 16;

type ReplyOutput<'o, 'r> = Output<'o, ReplyWriter<'r>>;

/// The errors in a reply.
#[derive(Default)]
pub struct ReplyErrors {
    /// The number of errors that the script has made, for each code.
    pub own: BTreeMap<Vec<u8>, usize>,
    /// The number of errors that commands have made. The error statistics already include them.
    from_commands: u64,
}

impl ReplyErrors {
    /// Returns what the reply adds to `failed_calls`. As in Redis, all errors in `own` together add only 1.
    pub fn failed_calls(&self) -> u64 {
        self.from_commands + u64::from(!self.own.is_empty())
    }
}

/// State of the conversion of one result.
struct Conversion {
    protocol: Protocol,
    errors: RefCell<ReplyErrors>,
}

/// If `value` is an error table, returns its text and a flag. The flag is true if the error statistics already include
/// this error.
pub fn as_error(value: &Value) -> Option<(Vec<u8>, bool)> {
    let Value::Table(table) = value else { return None };
    let text = text_field(table, "err")?;
    Some((text, is_counted(table)))
}

fn is_counted(error: &Table) -> bool {
    matches!(error.raw_get::<Value>("ignore_error_stats_update"), Ok(Value::Boolean(true)))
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

/// Writes a value as a reply. `protocol` is the protocol that the script selected with redis.setresp. If the reply is
/// too large, writes nothing and fails.
pub fn write_reply(
    lua: &Lua,
    reply: &mut ReplyWriter<'_>,
    value: &Value,
    protocol: Protocol,
) -> Result<ReplyErrors, NativeError> {
    let (start, conversion) = (reply.len(), Conversion { protocol, errors: RefCell::default() });
    let written = output::build(
        lua,
        reply,
        |reply, _| {
            reply.truncate(start);
            conversion.errors.take();
        },
        |out| write_value(out, value, &conversion, 0),
    );
    written.inspect_err(|_| reply.truncate(start))?;
    Ok(conversion.errors.into_inner())
}

fn write_value(
    out: &mut ReplyOutput<'_, '_>,
    value: &Value,
    conversion: &Conversion,
    depth: usize,
) -> Result<(), NativeError> {
    match value {
        _ if depth > DEPTH_MAX => out.add(2 * HEADER_BYTES, |reply| reply.error_text("ERR reached lua stack limit")),
        Value::Table(table) => return out.add_value(value, depth, |out| write_table(out, table, conversion, depth)),
        _ => write_scalar(out, value, conversion.protocol),
    }
    Ok(())
}

fn write_scalar(out: &mut ReplyOutput<'_, '_>, value: &Value, protocol: Protocol) {
    match value {
        Value::String(text) => {
            let text = text.as_bytes();
            out.add(HEADER_BYTES + text.len(), |reply| reply.bulk(&text));
        }
        Value::Integer(number) => out.add(HEADER_BYTES, |reply| reply.integer(*number)),
        Value::Number(number) => out.add(HEADER_BYTES, |reply| reply.integer(to_integer(*number))),
        Value::Boolean(value) if protocol == Protocol::Resp3 => out.add(HEADER_BYTES, |reply| reply.boolean(*value)),
        Value::Boolean(true) => out.add(HEADER_BYTES, |reply| reply.integer(1)),
        _ => out.add(HEADER_BYTES, |reply| reply.null()),
    }
}

/// The values that follow the header of a reply.
enum Nested {
    Nothing,
    Elements,
    Keys(Table),
    Pairs(Table),
}

/// This function is recursive, so it leaves all other work to `write_header`. That keeps its stack frame small.
fn write_table(
    out: &mut ReplyOutput<'_, '_>,
    table: &Table,
    conversion: &Conversion,
    depth: usize,
) -> Result<(), NativeError> {
    let nested = write_header(out, table, conversion);
    match &nested {
        Nested::Nothing => {}
        Nested::Elements => {
            for element in elements(table) {
                write_value(out, &element, conversion, depth + 1)?;
            }
        }
        Nested::Keys(table) | Nested::Pairs(table) => {
            for (key, value) in members(table) {
                write_value(out, &key, conversion, depth + 1)?;
                if matches!(nested, Nested::Pairs(_)) {
                    write_value(out, &value, conversion, depth + 1)?;
                }
            }
        }
    }
    Ok(())
}

/// Writes the reply for a table, up to its nested values.
#[inline(never)]
fn write_header(out: &mut ReplyOutput<'_, '_>, table: &Table, conversion: &Conversion) -> Nested {
    // Raw access can only fail if memory runs out.
    let field = |name: &str| table.raw_get::<Value>(name).unwrap_or(Value::Nil);
    if let Value::String(text) = field("err") {
        let text = text.as_bytes();
        out.add(HEADER_BYTES + text.len(), |reply| {
            reply.error_bytes(&text);
            let mut errors = conversion.errors.borrow_mut();
            if is_counted(table) {
                errors.from_commands += 1;
            } else {
                *errors.own.entry(ReplyError::code_of(&text).to_vec()).or_default() += 1;
            }
        });
    } else if let Value::String(text) = field("ok") {
        let text = text.as_bytes();
        out.add(HEADER_BYTES + text.len(), |reply| reply.simple_bytes(&text));
    } else if let Some(number) = strict_number(&field("double")) {
        out.add(2 * HEADER_BYTES, |reply| reply.double(number));
    } else if let Value::String(text) = field("big_number") {
        let text = text.as_bytes();
        out.add(HEADER_BYTES + text.len(), |reply| reply.big_number(&*text));
    } else if let Value::Table(verbatim) = field("verbatim_string")
        && let (Ok(Value::String(format)), Ok(Value::String(text))) =
            (verbatim.raw_get("format"), verbatim.raw_get("string"))
    {
        // The protocol has exactly three bytes for the format.
        let to_ascii = |byte: &u8| if byte.is_ascii() { char::from(*byte) } else { '?' };
        let format: String = format.as_bytes().iter().chain(b"   ").take(3).map(to_ascii).collect();
        let text = text.as_bytes();
        out.add(HEADER_BYTES + text.len(), |reply| reply.verbatim(&format, &*text));
    } else if let Value::Table(map) = field("map") {
        out.add(HEADER_BYTES, |reply| reply.map(members(&map).count()));
        return Nested::Pairs(map);
    } else if let Value::Table(set) = field("set") {
        out.add(HEADER_BYTES, |reply| reply.set(members(&set).count()));
        return Nested::Keys(set);
    } else {
        out.add(HEADER_BYTES, |reply| reply.array(elements(table).count()));
        return Nested::Elements;
    }
    Nested::Nothing
}

/// Iterates over the keys and values of a table. The order stays the same until the table changes.
fn members(table: &Table) -> impl Iterator<Item = (Value, Value)> {
    table.pairs().map_while(Result::ok)
}

/// Iterates over the elements of an array, up to the first nil.
fn elements(table: &Table) -> impl Iterator<Item = Value> {
    (1_usize..).map_while(|index| table.raw_get::<Value>(index).ok().filter(|value| *value != Value::Nil))
}

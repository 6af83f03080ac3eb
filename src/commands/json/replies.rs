//! Writes JSON values as replies.

use cairn_json::{Number, Value, View, text};

use crate::execution::Cx;
use crate::resp::{Protocol, ReplyError, ReplyWriter};

/// The option FORMAT of a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// One text for all values.
    String,
    /// One text for each value.
    Strings,
    /// A text for each string and container, and an element of RESP3 for each other value.
    ExpandScalars,
    Expand,
}

pub(super) const WRONG_FORMAT: ReplyError = ReplyError::new("ERR wrong reply format");

impl Format {
    pub fn parse(word: &[u8]) -> Result<Format, ReplyError> {
        match word {
            b"STRING" => Ok(Format::String),
            b"STRINGS" => Ok(Format::Strings),
            b"EXPAND1" => Ok(Format::ExpandScalars),
            b"EXPAND" => Ok(Format::Expand),
            _ => Err(WRONG_FORMAT),
        }
    }

    /// Returns true if the command can have the option FORMAT. A replay can, because a Redis primary sends it on.
    #[inline]
    pub fn is_allowed(cx: &Cx<'_>) -> bool {
        cx.reply.protocol == Protocol::Resp3 || cx.keyspace.is_replay()
    }

    pub fn check_allowed(is_allowed: bool) -> Result<(), ReplyError> {
        if is_allowed { Ok(()) } else { Err(ReplyError::new("ERR FORMAT argument is not supported on RESP2")) }
    }

    pub fn write(self, reply: &mut ReplyWriter<'_>, value: Value<'_>) {
        match (self, value.view()) {
            (Format::String | Format::Strings, _)
            | (Format::ExpandScalars, View::String(_) | View::Array(_) | View::Object(_)) => {
                reply.bulk(&text::of(value));
            }
            (_, View::Null) => reply.null(),
            (_, View::Bool(flag)) => reply.boolean(flag),
            (_, View::Number(number)) => write_number(reply, number),
            (Format::Expand, View::String(string)) => reply.bulk(string),
            (Format::Expand, View::Array(array)) => {
                reply.array(array.len());
                array.values().for_each(|element| self.write(reply, element));
            }
            (Format::Expand, View::Object(object)) => {
                reply.map(object.len());
                for (name, value) in object.members() {
                    reply.bulk(name);
                    self.write(reply, value);
                }
            }
        }
    }
}

pub(super) fn write_number(reply: &mut ReplyWriter<'_>, number: Number) {
    match number {
        Number::Integer(integer) => reply.integer(integer),
        Number::Unsigned(_) | Number::Float(_) => reply.double(number.to_f64()),
    }
}

/// Writes a value for JSON.RESP: a container is an array that begins with its opening bracket.
pub(super) fn write_with_brackets(reply: &mut ReplyWriter<'_>, value: Value<'_>) {
    match value.view() {
        View::Bool(flag) => reply.simple(if flag { "true" } else { "false" }),
        View::Null | View::Number(_) | View::String(_) => Format::Expand.write(reply, value),
        View::Array(array) => {
            reply.array(1 + array.len());
            reply.simple("[");
            array.values().for_each(|element| write_with_brackets(reply, element));
        }
        View::Object(object) => {
            reply.array(1 + 2 * object.len());
            reply.simple("{");
            for (name, value) in object.members() {
                reply.bulk(name);
                write_with_brackets(reply, value);
            }
        }
    }
}

/// Writes an array with one element for each result, or null for `None`.
#[inline]
pub(super) fn write_each<T>(
    reply: &mut ReplyWriter<'_>,
    results: impl ExactSizeIterator<Item = Option<T>>,
    write: impl Fn(&mut ReplyWriter<'_>, T),
) {
    reply.array(results.len());
    for result in results {
        match result {
            Some(result) => write(reply, result),
            None => reply.null(),
        }
    }
}

pub(super) fn write_length(reply: &mut ReplyWriter<'_>, length: usize) {
    reply.integer(length as i64);
}

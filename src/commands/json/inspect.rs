//! Handlers that return facts about values: types, lengths, names and positions.

use cairn_json::{Container, Number, Parsed, Path, Value, View};

use super::reading::{Extent, Reading, Root, Stop, read};
use super::replies::{write_each, write_length};
use super::{NO_ARRAY, NO_KEY, NO_PATH, NOT_A_STRING, limits, parse_index};
use crate::execution::{CommandResult, Cx};
use crate::resp::{ErrorClass, Protocol, ReplyError, ReplyWriter};

const NO_OBJECT: ReplyError = ReplyError::new("ERR Path does not exist or not an object");

/// The replies if a command has no answer. `None` is the reply null. They differ from command to command in Redis.
struct Failures {
    no_key: Option<ReplyError>,
    /// The other fields are for a dot path.
    legacy_no_key: Option<ReplyError>,
    no_value: Option<ReplyError>,
    other_type: ReplyError,
}

/// Replies with a fact about each selected value. `answer` writes it, or returns `None` for a value of another type.
fn inspect(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    (failures, extent): (Failures, Extent),
    answer: impl Fn(&mut ReplyWriter<'_>, Value<'_>) -> Option<()> + Send + 'static,
) -> CommandResult {
    read(cx, args, args[1], move |reply, root, args, reading| {
        write_answers(reply, root, (&reading.parse_path(args.get(2))?, extent), reading, &failures, &answer)
    })
}

fn write_answers(
    reply: &mut ReplyWriter<'_>,
    root: Root<'_>,
    (path, extent): (&Path<'_>, Extent),
    reading: &mut Reading,
    failures: &Failures,
    answer: impl Fn(&mut ReplyWriter<'_>, Value<'_>) -> Option<()>,
) -> Result<(), Stop> {
    let failure = match root?.map(|root| reading.select(root, path, extent)).transpose()? {
        None if path.is_legacy() => &failures.legacy_no_key,
        None => &failures.no_key,
        Some(values) if path.is_legacy() => match values.first() {
            Some(first) => return answer(reply, *first).ok_or_else(|| failures.other_type.clone().into()),
            None => &failures.no_value,
        },
        Some(values) => {
            let write = |reply: &mut ReplyWriter<'_>, value| answer(reply, value).unwrap_or_else(|| reply.null());
            write_each(reply, values.into_iter().map(Some), write);
            return Ok(());
        }
    };
    match failure {
        Some(error) => return Err(error.clone().into()),
        None => reply.null(),
    }
    Ok(())
}

/// JSON.TYPE key [path]
pub fn type_of(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read(cx, args, args[1], |reply, root, args, reading| {
        if reply.protocol == Protocol::Resp3 {
            reply.array(1);
        }
        let failures = Failures { no_key: None, legacy_no_key: None, no_value: None, other_type: NO_PATH };
        write_answers(reply, root, (&reading.parse_path(args.get(2))?, Extent::Header), reading, &failures, write_type)
    })
}

fn write_type(reply: &mut ReplyWriter<'_>, value: Value<'_>) -> Option<()> {
    reply.bulk_text(match value.view() {
        View::Null => "null",
        View::Bool(_) => "boolean",
        View::Number(Number::Integer(_) | Number::Unsigned(_)) => "integer",
        View::Number(Number::Float(_)) => "number",
        View::String(_) => "string",
        View::Array(_) => "array",
        View::Object(_) => "object",
    });
    Some(())
}

/// JSON.STRLEN key [path]
pub fn strlen(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let failures =
        Failures { no_key: Some(NO_KEY), legacy_no_key: None, no_value: Some(NO_PATH), other_type: NOT_A_STRING };
    inspect(cx, args, (failures, Extent::Header), |reply, value| {
        value.as_string().map(|string| write_length(reply, string.len()))
    })
}

/// JSON.ARRLEN key [path]
pub fn arrlen(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let failures =
        Failures { no_key: Some(NO_KEY), legacy_no_key: None, no_value: Some(NO_PATH), other_type: NO_ARRAY };
    inspect(cx, args, (failures, Extent::Header), |reply, value| {
        value.as_array().map(|array| write_length(reply, array.len()))
    })
}

/// JSON.OBJLEN key [path]
pub fn objlen(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let other_type = ReplyError::of_class(ErrorClass::Data, "WRONGTYPE wrong type of path value - expected object");
    let failures = Failures { no_key: Some(NO_OBJECT), legacy_no_key: None, no_value: None, other_type };
    inspect(cx, args, (failures, Extent::Header), |reply, value| {
        value.as_object().map(|object| write_length(reply, object.len()))
    })
}

/// JSON.OBJKEYS key [path]
pub fn objkeys(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let failures = Failures { no_key: Some(NO_KEY), legacy_no_key: None, no_value: None, other_type: NO_OBJECT };
    inspect(cx, args, (failures, Extent::Content), |reply, value| {
        let names = value.as_object()?;
        reply.array(names.len());
        names.members().for_each(|(name, _)| reply.bulk(name));
        Some(())
    })
}

/// JSON.ARRINDEX key path value [start [end]]
pub fn arrindex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 6 {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    let wanted = Parsed::new(args[3], &limits(cx)).map_err(|error| ReplyError::Text(format!("ERR {error}").into()))?;
    let index = |at: usize| args.get(at).map_or(Ok(0), |text| parse_index(text));
    let (start, end) = (index(4)?, index(5)?);
    let other_type = ReplyError::of_class(ErrorClass::Data, "WRONGTYPE wrong type of path value - expected array");
    let failures =
        Failures { no_key: Some(NO_PATH), legacy_no_key: Some(NO_PATH), no_value: Some(NO_PATH), other_type };
    inspect(cx, args, (failures, Extent::Content), move |reply, value| {
        reply.integer(find_element(value.as_array()?, wanted.value(), start, end).map_or(-1, |index| index as i64));
        Some(())
    })
}

/// Searches from `start` to before `end`. An `end` of 0 means the length. A `start` after the array means its last element.
fn find_element(array: Container<'_>, wanted: Value<'_>, start: i64, end: i64) -> Option<usize> {
    let len = array.len() as i64;
    let start = if start < 0 { (len + start).max(0) } else { start.min(len - 1).max(0) } as usize;
    let end = if end <= 0 { (len + end).max(0) } else { end.min(len) } as usize;
    (start..end).zip(array.values_from(start)).find(|(_, element)| element.equals(wanted)).map(|(index, _)| index)
}

/// JSON.DEBUG MEMORY key [path]
pub fn debug_memory(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read(cx, args, args[2], |reply, root, args, reading| {
        let path = reading.parse_path(args.get(3))?;
        match root?.map(|root| reading.select(root, &path, Extent::Header)).transpose()? {
            None if path.is_legacy() => reply.integer(0),
            Some(values) if path.is_legacy() => write_length(reply, values.first().ok_or(NO_PATH)?.memory_bytes()),
            values => write_each(
                reply,
                values.unwrap_or_default().iter().map(|value| Some(value.memory_bytes())),
                write_length,
            ),
        }
        Ok(())
    })
}

/// JSON.DEBUG HELP
pub fn debug_help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.array(2);
    cx.reply.bulk_text("MEMORY <key> [path] - returns the memory of values in bytes");
    cx.reply.bulk_text("HELP                - returns this text");
    Ok(())
}

//! Handlers that change or remove values of an existing document.

use cairn_json::update::{self, Results};
use cairn_json::{Document, Limits, Operator, Parsed, Path, Rules, Value, text};

use super::editing::{
    after_change, after_replacing, edit, exists, note_other_rules, parse_write_path, protect_or_send_result,
    translate_effect,
};
use super::replies::{Format, WRONG_FORMAT, write_each, write_length, write_number};
use super::{DEFAULT_PATH, NO_ARRAY, NO_KEY, NOT_A_STRING, limits, parse_index};
use crate::engine::propagation::effect::Effect;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::lazyfree;
use crate::types::features::Feature;
use crate::types::json::EntryDocument;

/// Like [`edit`], for a change that has a result for each selected value. The key must exist.
#[inline]
fn edit_each<T>(
    cx: &mut Cx<'_>,
    target: (&[u8], &Path<'_>),
    event: &'static str,
    change: impl FnOnce(&mut dyn Document, &Limits) -> Result<Results<T>, ReplyError>,
) -> Result<Results<T>, ReplyError> {
    let change = |document: &mut EntryDocument<'_>, limits: &Limits| {
        change(document, limits).map(|results| (results.iter().any(Option::is_some), results))
    };
    edit(cx, target, event, change)?.ok_or(NO_KEY)
}

/// `no_value` is the reply if a dot path selects no value of the right type.
#[inline]
fn reply_results<T>(
    cx: &mut Cx<'_>,
    path: &Path<'_>,
    results: Results<T>,
    no_value: ReplyError,
    write: impl Fn(&mut ReplyWriter<'_>, T),
) -> CommandResult {
    if path.is_legacy() {
        write(&mut cx.reply, results.into_iter().flatten().next_back().ok_or(no_value)?);
    } else {
        write_each(&mut cx.reply, results.into_iter(), write);
    }
    Ok(())
}

/// Parses the operand of a command whose errors have the code ERR in Redis.
fn parse_operand(text: &[u8], limits: &Limits) -> Result<Parsed, ReplyError> {
    Parsed::new(text, limits).map_err(|error| ReplyError::Text(format!("ERR {error}").into()))
}

/// The error of an operand counts only if the path selects a value that needs the operand.
fn value_of(operand: &Result<Parsed, ReplyError>) -> Result<Value<'_>, ReplyError> {
    operand.as_ref().map(Parsed::value).map_err(ReplyError::clone)
}

/// JSON.DEL key [path], JSON.FORGET key [path]. As in Redis 8, the key is removed with the last item of its root.
pub fn del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, path) = (args[1], parse_write_path(cx, args[1], args.get(2))?);
    let (count, removes_key) = if path.is_root() {
        let exists = exists(cx, key)?;
        if exists {
            cx.engine().check_newer_write(Feature::Json, cx.session)?;
            after_change(cx, key, "json.del");
        }
        (usize::from(exists), exists)
    } else {
        let outcome = edit(cx, (key, &path), "json.del", |document, limits| {
            let count = update::delete(document, &path, limits)?;
            Ok((count > 0, (count, count > 0 && document.root().as_container().is_some_and(|root| root.is_empty()))))
        });
        let (count, is_empty) = outcome?.unwrap_or_default();
        let removes_key = is_empty && limits(cx).dialect.removes_empty_root();
        // These effects have the same result in each dialect.
        if removes_key {
            cx.keyspace.effect.set(cx.keyspace.db, &[b"JSON.DEL", key, b"$"]);
        } else if is_empty {
            cx.keyspace.effect.set(cx.keyspace.db, &[b"JSON.CLEAR", key, b"$"]);
            note_other_rules(cx);
        }
        translate_effect(cx, args, &path, None);
        (count, removes_key)
    };
    if removes_key {
        lazyfree::free_entry(cx.keyspace.remove(key));
    }
    write_length(&mut cx.reply, count);
    Ok(())
}

/// JSON.CLEAR key [path]
pub fn clear(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    let path = parse_write_path(cx, args[1], args.get(2))?;
    let count = edit(cx, (args[1], &path), "json.clear", |document, limits| {
        Ok(update::clear(document, &path, limits).map(|count| (count > 0, count))?)
    });
    let count = count?.ok_or(NO_KEY)?;
    if count > 0 {
        after_replacing(cx, args[1], &path);
        translate_effect(cx, args, &path, None);
    }
    write_length(&mut cx.reply, count);
    Ok(())
}

/// JSON.TOGGLE key path
pub fn toggle(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let path = parse_write_path(cx, args[1], args.get(2))?;
    let results = edit_each(cx, (args[1], &path), "json.toggle", |document, limits| {
        Ok(update::toggle(document, &path, limits)?)
    })?;
    translate_effect(cx, args, &path, None);
    reply_results(
        cx,
        &path,
        results,
        ReplyError::new("ERR Path does not exist or not a bool"),
        |reply, flag| match path.is_legacy() {
            true => reply.bulk_text(if flag { "true" } else { "false" }),
            false => reply.integer(flag.into()),
        },
    )
}

/// JSON.NUMINCRBY key path number
pub fn numincrby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    calculate(cx, args, Operator::Add, "json.numincrby")
}

/// JSON.NUMMULTBY key path number
pub fn nummultby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    calculate(cx, args, Operator::Multiply, "json.nummultby")
}

/// JSON.NUMPOWBY key path number
pub fn numpowby(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    calculate(cx, args, Operator::Power, "json.numpowby")
}

fn calculate(cx: &mut Cx<'_>, args: &[&[u8]], operator: Operator, event: &'static str) -> CommandResult {
    let path = parse_write_path(cx, args[1], args.get(2))?;
    let operand = parse_operand(args[3], &limits(cx));
    let results = edit_each(cx, (args[1], &path), event, |document, limits| {
        let operand = || value_of(&operand)?.as_number().ok_or(ReplyError::new("bad input number"));
        update::calculate(document, &path, operator, operand, limits)
    })?;
    if let [Some(_)] = results[..] {
        after_replacing(cx, args[1], &path);
    }
    translate_effect(cx, args, &path, operand.as_ref().ok().map(|operand| (3, operand)));
    if cx.reply.protocol == Protocol::Resp3 {
        write_each(&mut cx.reply, results.into_iter(), write_number);
        return Ok(());
    }
    let mut out = Vec::with_capacity(32);
    if path.is_legacy() {
        let no_number = ReplyError::new("ERR Path does not exist or does not contains a number");
        text::write_number(&mut out, results.into_iter().flatten().next_back().ok_or(no_number)?);
    } else {
        out.push(b'[');
        for (index, result) in results.into_iter().enumerate() {
            out.extend((index > 0).then_some(b','));
            match result {
                Some(number) => text::write_number(&mut out, number),
                None => out.extend_from_slice(b"null"),
            }
        }
        out.push(b']');
    }
    cx.reply.bulk(&out);
    Ok(())
}

/// JSON.STRAPPEND key [path] string
pub fn strappend(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let path = parse_write_path(cx, args[1], args.get(2).filter(|_| args.len() > 3))?;
    let value = args.get(3).unwrap_or(&args[2]);
    let operand = parse_operand(value, &limits(cx));
    let results = edit_each(cx, (args[1], &path), "json.strappend", |document, limits| {
        let text = || value_of(&operand)?.as_string().map(<[u8]>::to_vec).ok_or(NOT_A_STRING);
        update::append_text(document, &path, text, limits)
    })?;
    translate_effect(cx, &[args[0], args[1], DEFAULT_PATH, value], &path, operand.as_ref().ok().map(|it| (3, it)));
    reply_results(cx, &path, results, ReplyError::new("ERR Path does not exist or not a string"), write_length)
}

/// JSON.ARRAPPEND key path value [value ...]
pub fn arrappend(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() < 4 {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    insert(cx, args, None, &args[3..], "json.arrappend")
}

/// JSON.ARRINSERT key path index value [value ...]
pub fn arrinsert(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    insert(cx, args, Some(parse_index(args[3])?), &args[4..], "json.arrinsert")
}

fn insert(cx: &mut Cx<'_>, args: &[&[u8]], index: Option<i64>, values: &[&[u8]], event: &'static str) -> CommandResult {
    let (new, path) = (Parsed::all(values, &limits(cx))?, parse_write_path(cx, args[1], args.get(2))?);
    let results = edit_each(cx, (args[1], &path), event, |document, limits| {
        Ok(update::insert(document, &path, index, &new, limits)?)
    })?;
    // Redis 8.8 crashes if an emptied array of numbers gets another kind of value.
    if results[..] == [Some(values.len())] {
        protect_or_send_result(cx, args[1], &path);
    }
    translate_effect(cx, args, &path, Some((args.len() - values.len(), &new)));
    reply_results(cx, &path, results, NO_ARRAY, write_length)
}

/// JSON.ARRTRIM key path first last
pub fn arrtrim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (first, last, path) =
        (parse_index(args[3])?, parse_index(args[4])?, parse_write_path(cx, args[1], args.get(2))?);
    let results = edit_each(cx, (args[1], &path), "json.arrtrim", |document, limits| {
        Ok(update::trim(document, &path, first, last, limits)?)
    })?;
    translate_effect(cx, args, &path, None);
    reply_results(cx, &path, results, NO_ARRAY, write_length)
}

/// JSON.ARRPOP key [FORMAT STRINGS | EXPAND1 | EXPAND] [path [index]]
pub fn arrpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (format, rest) = match &args[2..] {
        [word, name, rest @ ..] if word.eq_ignore_ascii_case(b"FORMAT") => (Format::parse(name)?, rest),
        rest => (Format::Strings, rest),
    };
    let has_format = rest.len() + 2 < args.len();
    match format {
        Format::String => return Err(WRONG_FORMAT),
        _ if has_format => Format::check_allowed(Format::is_allowed(cx))?,
        _ => {}
    }
    let path = parse_write_path(cx, args[1], rest.first())?;
    let index = match rest.get(1).map(|text| parse_index(text)) {
        // If the index is invalid, Redis removes the last element.
        Some(Err(_)) if limits(cx).rules == Rules::Redis => -1,
        index => index.unwrap_or(Ok(-1))?,
    };
    if path.is_legacy() && format != Format::Strings {
        return Err(ReplyError::new("Legacy paths are supported only with FORMAT STRINGS"));
    }
    let results = edit(cx, (args[1], &path), "json.arrpop", |document, limits| {
        let results = update::pop(document, &path, index, limits)?;
        Ok((results.iter().flatten().any(Option::is_some), results))
    });
    let results = results?.ok_or(NO_KEY)?;
    // A replica of Redis would refuse the option, because its primary uses RESP2. With a dot, the path `format`
    // cannot be taken for the option.
    if (has_format || path.is_translated())
        && cx.keyspace.effect == Effect::Verbatim
        && let Some(text) = path.portable_text()
    {
        let dot: &[u8] = if path.is_legacy() && !text.starts_with(b".") { b"." } else { b"" };
        let effect: [&[u8]; 4] = [b"JSON.ARRPOP", args[1], &[dot, text].concat(), &index.to_string().into_bytes()];
        cx.keyspace.effect.set(cx.keyspace.db, &effect);
    }
    reply_results(cx, &path, results, NO_ARRAY, |reply, element| match element {
        Some(element) => format.write(reply, element.root()),
        None => reply.null(),
    })
}

//! Handlers that return values of documents.

use std::collections::BTreeSet;

use cairn_json::text::{Layout, Writer, estimated_length};
use cairn_json::{Error, Limits, Path, Value};
use smallvec::SmallVec;

use super::replies::{Format, WRONG_FORMAT, write_each, write_with_brackets};
use super::{DEFAULT_PATH, NO_PATH, limits, parse_path, read_root};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;

struct GetOptions<'a> {
    layout: Layout<'a>,
    format: Format,
    paths: SmallVec<[&'a [u8]; 2]>,
}

impl<'a> GetOptions<'a> {
    #[inline]
    fn parse(cx: &Cx<'_>, args: &[&'a [u8]]) -> Result<GetOptions<'a>, ReplyError> {
        let mut options = GetOptions { layout: Layout::default(), format: Format::String, paths: SmallVec::new() };
        let mut args = args.iter().copied();
        while let Some(arg) = args.next() {
            let is = |word: &str| arg.eq_ignore_ascii_case(word.as_bytes());
            let mut value = || args.next().ok_or_else(|| ReplyError::wrong_arity(&cx.command.full_name));
            match () {
                () if is("INDENT") => options.layout.indent = value()?,
                () if is("NEWLINE") => options.layout.newline = value()?,
                () if is("SPACE") => options.layout.space = value()?,
                () if is("NOESCAPE") => {}
                () if is("FORMAT") => {
                    Format::require_resp3(cx)?;
                    options.format = Some(Format::parse(value()?)?)
                        .filter(|format| *format != Format::Strings)
                        .ok_or(WRONG_FORMAT)?;
                }
                () => options.paths.push(arg),
            }
        }
        if options.paths.is_empty() {
            options.paths.push(DEFAULT_PATH);
        }
        Ok(options)
    }
}

/// Writes the first value for a dot path, and otherwise an array of all values.
#[inline]
fn write_values(writer: &mut Writer<'_>, values: &[Value<'_>], is_legacy: bool) -> CommandResult {
    if is_legacy {
        return Ok(writer.value(*values.first().ok_or(NO_PATH)?)?);
    }
    writer.open(b'[');
    values.iter().try_for_each(|value| writer.item(None).and_then(|()| writer.value(*value)))?;
    Ok(writer.close(b']')?)
}

#[inline]
fn text_of_path(root: Value<'_>, path: &Path<'_>, layout: Layout<'_>, limits: &Limits) -> Result<Vec<u8>, ReplyError> {
    let values = path.select(root, limits)?;
    let mut writer = Writer::new(layout, values.first().map_or(2, |first| estimated_length(*first)), limits.bytes);
    write_values(&mut writer, &values, path.is_legacy()).map(|()| writer.text)
}

/// Returns the values of each path. Fails if all values together are too large for a reply.
fn select_all<'d>(root: Value<'d>, paths: &[&[u8]], limits: &Limits) -> Result<Vec<SmallVec<[Value<'d>; 4]>>, Error> {
    let mut bytes = 0;
    let select = |path: &&[u8]| {
        let values = Path::parse(path, limits)?.select(root, limits)?;
        bytes += values.iter().map(|value| size_of_val(value) + value.memory_bytes()).sum::<usize>();
        if bytes > limits.bytes { Err(Error::TooLarge) } else { Ok(values) }
    };
    paths.iter().map(select).collect()
}

/// JSON.GET key [INDENT text] [NEWLINE text] [SPACE text] [FORMAT STRING | EXPAND1 | EXPAND] [path ...]
pub fn get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (GetOptions { layout, format, mut paths }, limits) = (GetOptions::parse(cx, &args[2..])?, limits(cx));
    let Some(root) = read_root(&mut cx.keyspace, args[1])? else {
        cx.reply.null();
        return Ok(());
    };
    if format != Format::String {
        let all = select_all(root, &paths, limits)?;
        cx.reply.array(all.len());
        for values in all {
            write_each(&mut cx.reply, values.into_iter().map(Some), |reply, value| format.write(reply, value));
        }
    } else if let [path] = paths[..] {
        cx.reply.bulk(&text_of_path(root, &Path::parse(path, limits)?, layout, limits)?);
    } else {
        let (mut writer, mut seen) = (Writer::new(layout, 0, limits.bytes), BTreeSet::new());
        paths.retain(|path| seen.insert(*path));
        let is_legacy = paths.iter().all(|path| Path::is_legacy_text(path));
        writer.open(b'{');
        for (path, values) in paths.iter().zip(select_all(root, &paths, limits)?) {
            writer.item(Some(path))?;
            write_values(&mut writer, &values, is_legacy)?;
        }
        writer.close(b'}')?;
        cx.reply.bulk(&writer.text);
    }
    Ok(())
}

/// JSON.MGET key [key ...] path
pub fn mget(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (keys, path, limits) = (&args[1..args.len() - 1], parse_path(cx, args.last())?, limits(cx));
    let reply_bytes_max = cx.reply.len().saturating_add(cx.reply_bytes_max());
    cx.reply.array(keys.len());
    for key in keys {
        let root = read_root(&mut cx.keyspace, key).ok().flatten();
        match root.map(|root| text_of_path(root, &path, Layout::default(), limits)) {
            Some(Ok(text)) => cx.reply.bulk(&text),
            Some(Err(error)) if error != NO_PATH => return Err(error),
            Some(Err(_)) | None => cx.reply.null(),
        }
        if cx.reply.must_stop(reply_bytes_max) {
            break;
        }
    }
    Ok(())
}

/// JSON.RESP key [path]
pub fn resp(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (path, limits) = (parse_path(cx, args.get(2))?, limits(cx));
    match read_root(&mut cx.keyspace, args[1])?.map(|root| path.select(root, limits)).transpose()? {
        None => cx.reply.null(),
        Some(values) if path.is_legacy() => write_with_brackets(&mut cx.reply, *values.first().ok_or(NO_PATH)?),
        Some(values) => write_each(&mut cx.reply, values.into_iter().map(Some), write_with_brackets),
    }
    Ok(())
}

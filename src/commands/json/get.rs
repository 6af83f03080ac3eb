//! Handlers that return values of documents.

use std::collections::BTreeSet;

use cairn_json::text::{Layout, Writer, estimated_length};
use cairn_json::{Document, Error, OwnedDocument, Path, Value};
use smallvec::SmallVec;

use super::reading::{Extent, Reading, Stop, read};
use super::replies::{Format, WRONG_FORMAT, write_each, write_with_brackets};
use super::{DEFAULT_PATH, NO_PATH, read_root};
use crate::engine::CommandKeyspace;
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};

struct GetOptions<'a> {
    layout: Layout<'a>,
    format: Format,
    paths: SmallVec<[&'a [u8]; 2]>,
}

impl<'a> GetOptions<'a> {
    #[inline]
    fn parse(args: &[&'a [u8]], allows_format: bool) -> Result<GetOptions<'a>, ReplyError> {
        let mut options = GetOptions { layout: Layout::default(), format: Format::String, paths: SmallVec::new() };
        let mut args = args.iter().copied();
        while let Some(arg) = args.next() {
            let is = |word: &str| arg.eq_ignore_ascii_case(word.as_bytes());
            let mut value = || args.next().ok_or_else(|| ReplyError::wrong_arity("json.get"));
            match () {
                () if is("INDENT") => options.layout.indent = value()?,
                () if is("NEWLINE") => options.layout.newline = value()?,
                () if is("SPACE") => options.layout.space = value()?,
                () if is("NOESCAPE") => {}
                () if is("FORMAT") => {
                    Format::check_allowed(allows_format)?;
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
fn text_of_path(root: Value<'_>, path: &Path<'_>, layout: Layout<'_>, reading: &mut Reading) -> Result<Vec<u8>, Stop> {
    let values = reading.select(root, path, Extent::Content)?;
    let capacity = values.first().map_or(2, |first| estimated_length(*first));
    let mut writer = Writer::new(layout, capacity, reading.limits.bytes);
    write_values(&mut writer, &values, path.is_legacy())?;
    Ok(writer.text)
}

/// Returns the values of each path. Fails if all values together are too large for a reply.
fn select_all<'d>(
    root: Value<'d>,
    paths: &[&[u8]],
    reading: &mut Reading,
) -> Result<Vec<SmallVec<[Value<'d>; 4]>>, Stop> {
    let mut bytes = 0;
    let select = |path: &&[u8]| {
        let values = reading.select(root, &Path::parse(path, &reading.limits)?, Extent::Content)?;
        bytes += values.iter().map(|value| size_of_val(value) + value.memory_bytes()).sum::<usize>();
        if bytes > reading.limits.bytes { Err(Error::TooLarge.into()) } else { Ok(values) }
    };
    paths.iter().map(select).collect()
}

/// JSON.GET key [INDENT text] [NEWLINE text] [SPACE text] [FORMAT STRING | EXPAND1 | EXPAND] [path ...]
pub fn get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let allows_format = Format::is_allowed(cx);
    read(cx, args, args[1], move |reply, root, args, reading| {
        let GetOptions { layout, format, mut paths } = GetOptions::parse(&args[2..], allows_format)?;
        let Some(root) = root? else {
            reply.null();
            return Ok(());
        };
        if format != Format::String {
            let all = select_all(root, &paths, reading)?;
            reply.array(all.len());
            for values in all {
                write_each(reply, values.into_iter().map(Some), |reply, value| format.write(reply, value));
            }
        } else if let [path] = paths[..] {
            reply.bulk(&text_of_path(root, &Path::parse(path, &reading.limits)?, layout, reading)?);
        } else {
            let (mut writer, mut seen) = (Writer::new(layout, 0, reading.limits.bytes), BTreeSet::new());
            paths.retain(|path| seen.insert(*path));
            let is_legacy = paths.iter().all(|path| Path::is_legacy_text(path));
            writer.open(b'{');
            for (path, values) in paths.iter().zip(select_all(root, &paths, reading)?) {
                writer.item(Some(path))?;
                write_values(&mut writer, &values, is_legacy)?;
            }
            writer.close(b'}')?;
            reply.bulk(&writer.text);
        }
        Ok(())
    })
}

/// Writes the element of JSON.MGET for one key.
fn write_element(
    reply: &mut ReplyWriter<'_>,
    root: Option<Value<'_>>,
    path: &Path<'_>,
    reading: &mut Reading,
) -> Result<(), Stop> {
    match root.map(|root| text_of_path(root, path, Layout::default(), reading)) {
        Some(Ok(text)) => reply.bulk(&text),
        Some(Err(Stop::Failed(error))) if error == NO_PATH => reply.null(),
        Some(Err(stop)) => return Err(stop),
        None => reply.null(),
    }
    Ok(())
}

/// Returns `None` for a key of another type, too.
fn root_if_document<'k>(keyspace: &'k mut CommandKeyspace<'_>, key: &[u8]) -> Result<Option<Value<'k>>, ReplyError> {
    read_root(keyspace, key).or_else(|error| if error == super::OTHER_TYPE { Ok(None) } else { Err(error) })
}

/// JSON.MGET key [key ...] path
pub fn mget(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (keys, mut reading) = (&args[1..args.len() - 1], Reading::on_worker(cx));
    let (path, start, bytes_max) = (reading.parse_path(args.last())?, cx.reply.len(), cx.reply_bytes_max());
    cx.reply.array(keys.len());
    for (index, key) in keys.iter().enumerate() {
        let root = root_if_document(&mut cx.keyspace, key)?;
        match write_element(&mut cx.reply, root, &path, &mut reading) {
            Ok(()) if cx.reply.must_stop(start.saturating_add(bytes_max)) => break,
            Ok(()) => {}
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::TooLongForWorker) => {
                let mut documents = vec![root.map(OwnedDocument::new)];
                for key in &keys[index + 1..] {
                    documents.push(root_if_document(&mut cx.keyspace, key)?.map(OwnedDocument::new));
                }
                let written = cx.reply.split_off(start);
                cx.reply_from_pool(args, move |reply, args| {
                    let (path, mut reading) = (reading.parse_path(args.last())?, reading.in_pool());
                    reply.raw(&written);
                    for document in &documents {
                        let root = document.as_ref().map(Document::root);
                        write_element(reply, root, &path, &mut reading).map_err(Stop::into_error)?;
                        if reply.must_stop(bytes_max) {
                            break;
                        }
                    }
                    Ok(())
                });
                break;
            }
        }
    }
    Ok(())
}

/// JSON.RESP key [path]
pub fn resp(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    read(cx, args, args[1], |reply, root, args, reading| {
        let path = reading.parse_path(args.get(2))?;
        match root?.map(|root| reading.select(root, &path, Extent::Content)).transpose()? {
            None => reply.null(),
            Some(values) if path.is_legacy() => write_with_brackets(reply, *values.first().ok_or(NO_PATH)?),
            Some(values) => write_each(reply, values.into_iter().map(Some), write_with_brackets),
        }
        Ok(())
    })
}

//! Handlers of FUNCTION, which manages the libraries of functions.

use super::script_command::is_flush_mode;
use crate::base::glob;
use crate::commands::catalog::change_catalog;
use crate::commands::server::command::write_help;
use crate::engine::catalog::Catalog;
use crate::engine::script::flags;
use crate::engine::script::{CodeKind, Function, Library};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::scripts::script_engine;
use crate::rdb::libraries::{self, LibrariesError};
use crate::resp::{ReplyError, ReplyWriter};

/// Time limit for the code of a library while it registers its functions.
const LOAD_TIMEOUT_MS: u64 = 500;
const ENGINE_NAME: &str = "LUA";

fn to_reply_error(error: String) -> ReplyError {
    ReplyError::Bytes(error.into_bytes())
}

/// Changes the libraries, and sends the command `args` to the replicas.
fn change_libraries(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    change: impl FnOnce(&mut Catalog) -> Result<(), String>,
) -> CommandResult {
    change_catalog(cx, change)?;
    script_engine(cx)?.after_removal(CodeKind::Library);
    cx.keyspace.pending_effects.add_replica_command(cx.keyspace.db, args);
    Ok(())
}

/// Returns the time limit for loading a library, in milliseconds. Returns 0, which means no limit, for libraries from
/// files and from the primary.
fn load_timeout_ms(cx: &Cx<'_>) -> u64 {
    if cx.session.must_obey() { 0 } else { LOAD_TIMEOUT_MS }
}

/// Compiles a library. Fails if a replica cannot load it.
fn load_library(cx: &Cx<'_>, code: &[u8]) -> Result<Library, ReplyError> {
    let library = Library::load(script_engine(cx)?, code, load_timeout_ms(cx)).map_err(ReplyError::Bytes)?;
    if let Some(feature) = library.code.feature {
        cx.engine().begin_newer_write(feature, cx.session)?;
    }
    Ok(library)
}

/// FUNCTION LOAD [REPLACE] code
pub fn load(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let Some((code, options)) = args[2..].split_last() else { return Err(ReplyError::Syntax) };
    if let Some(unknown) = options.iter().find(|option| !option.eq_ignore_ascii_case(b"replace")) {
        return Err(ReplyError::with_quoted_bytes("ERR Unknown option given: ", unknown, ""));
    }
    let replaces = !options.is_empty();
    let header = flags::parse_library_header(code).map_err(to_reply_error)?;
    if !replaces && cx.engine().catalog.current().library(&header.name).is_some() {
        return Err(to_reply_error(format!("ERR Library '{}' already exists", header.name)));
    }
    let library = load_library(cx, code)?;
    change_libraries(cx, args, |catalog| catalog.insert(library))?;
    cx.reply.bulk_text(&header.name);
    Ok(())
}

/// FUNCTION DELETE library
pub fn delete(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    change_libraries(cx, args, |catalog| match std::str::from_utf8(args[2]) {
        Ok(name) if catalog.remove(name) => Ok(()),
        _ => Err("ERR Library not found".into()),
    })?;
    cx.reply.ok();
    Ok(())
}

/// FUNCTION FLUSH [ASYNC | SYNC]
pub fn flush(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 {
        return Err(cx.unknown_subcommand(args));
    }
    if args.get(2).is_some_and(|word| !is_flush_mode(word)) {
        return Err(ReplyError::new("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"));
    }
    change_libraries(cx, args, |catalog| {
        catalog.clear_libraries();
        Ok(())
    })?;
    cx.reply.ok();
    Ok(())
}

/// FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]
pub fn list(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (mut pattern, mut with_code) = (None, false);
    let mut rest = args[2..].iter();
    while let Some(word) = rest.next() {
        if !with_code && word.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && word.eq_ignore_ascii_case(b"libraryname") {
            let given = rest.next().ok_or(ReplyError::new("ERR library name argument was not given"))?;
            pattern = Some(*given);
        } else {
            return Err(ReplyError::with_quoted_bytes("ERR Unknown argument ", word, ""));
        }
    }
    let set = cx.engine().catalog.current();
    let listed: Vec<&Library> = set
        .libraries()
        .filter(|library| pattern.is_none_or(|pattern| glob::matches(pattern, library.code.name.as_bytes(), true)))
        .collect();
    cx.reply.array(listed.len());
    for library in listed {
        cx.reply.map(if with_code { 4 } else { 3 });
        cx.reply.bulk_text("library_name");
        cx.reply.bulk_text(&library.code.name);
        cx.reply.bulk_text("engine");
        cx.reply.bulk_text(&library.code.engine);
        cx.reply.bulk_text("functions");
        cx.reply.array(library.functions.len());
        library.functions.iter().for_each(|function| write_function(&mut cx.reply, function));
        if with_code {
            cx.reply.bulk_text("library_code");
            cx.reply.bulk(&library.code.code);
        }
    }
    Ok(())
}

fn write_function(reply: &mut ReplyWriter<'_>, function: &Function) {
    reply.map(3);
    reply.bulk_text("name");
    reply.bulk_text(&function.name);
    reply.bulk_text("description");
    reply.bulk_or_null(function.description.as_deref());
    reply.bulk_text("flags");
    let named: Vec<&str> =
        flags::FLAG_NAMES.iter().filter(|(flag, _)| function.flags & flag != 0).map(|(_, name)| *name).collect();
    reply.set(named.len());
    named.iter().for_each(|name| reply.simple(name));
}

/// FUNCTION STATS
pub fn stats(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.map(2);
    cx.reply.bulk_text("running_script");
    match cx.engine().scripting.busy.oldest() {
        None => cx.reply.null(),
        Some(busy_script) => {
            cx.reply.map(3);
            cx.reply.bulk_text("name");
            cx.reply.bulk_text(&busy_script.name);
            cx.reply.bulk_text("command");
            cx.reply.array(busy_script.command.len());
            busy_script.command.iter().for_each(|argument| cx.reply.bulk(argument));
            cx.reply.bulk_text("duration_ms");
            cx.reply.integer(busy_script.duration_ms() as i64);
        }
    }
    let set = cx.engine().catalog.current();
    cx.reply.bulk_text("engines");
    cx.reply.map(1);
    cx.reply.bulk_text(ENGINE_NAME);
    cx.reply.map(2);
    cx.reply.bulk_text("libraries_count");
    cx.reply.integer(set.libraries().len() as i64);
    cx.reply.bulk_text("functions_count");
    cx.reply.integer(set.function_count() as i64);
    Ok(())
}

/// FUNCTION DUMP
pub fn dump(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let set = cx.engine().catalog.current();
    let codes = set.libraries().map(|library| &library.code.code[..]);
    let payload = libraries::encode(codes, cx.config().rdbcompression);
    cx.reply.bulk(&payload);
    Ok(())
}

/// What FUNCTION RESTORE does with the existing libraries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RestorePolicy {
    Flush,
    Append,
    Replace,
}

/// FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]
pub fn restore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 4 {
        return Err(cx.unknown_subcommand(args));
    }
    let policy = match args.get(3).map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some(b"append") => RestorePolicy::Append,
        Some(b"flush") => RestorePolicy::Flush,
        Some(b"replace") => RestorePolicy::Replace,
        _ => {
            return Err(ReplyError::new(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
    };
    let codes = libraries::decode(args[2]).map_err(|error| match error {
        LibrariesError::VersionOrChecksum => ReplyError::new("ERR DUMP payload version or checksum are wrong"),
        LibrariesError::NoLibrary => ReplyError::new("ERR given type is not a function"),
        LibrariesError::Format => ReplyError::new("ERR failed loading the given functions payload"),
    })?;
    let mut restored = Catalog::default();
    for code in codes {
        let library = load_library(cx, &code)?;
        if restored.library(&library.code.name).is_some() {
            return Err(to_reply_error(format!("ERR Library '{}' already exists", library.code.name)));
        }
        restored.insert(library).map_err(to_reply_error)?;
    }
    let merge = |set: &mut Catalog| {
        if policy == RestorePolicy::Flush {
            set.clear_libraries();
        }
        if policy == RestorePolicy::Append
            && let Some(taken) = restored.libraries().find(|library| set.library(&library.code.name).is_some())
        {
            return Err(format!("ERR Library {} already exists", taken.code.name));
        }
        // Removes all replaced libraries first, so that a function can move from one library to another.
        restored.libraries().for_each(|library| {
            set.remove(&library.code.name);
        });
        restored.libraries().try_for_each(|library| set.insert(library.clone()))
    };
    change_libraries(cx, args, merge)?;
    cx.reply.ok();
    Ok(())
}

/// FUNCTION HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "FUNCTION",
        &[
            "DELETE <LIBRARY NAME>",
            "    Delete a library and its functions.",
            "DUMP",
            "    Return all libraries as a payload for FUNCTION RESTORE.",
            "FLUSH [ASYNC|SYNC]",
            "    Delete all libraries.",
            "KILL",
            "    Stop a function that has exceeded its time limit. Fails if the function has written data.",
            "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
            "    List the libraries whose names match the pattern, with:",
            "    * Library name",
            "    * Engine",
            "    * Functions",
            "    * Code (with WITHCODE)",
            "LOAD [REPLACE] <FUNCTION CODE>",
            "    Load a library. With REPLACE, it may replace a library of the same name.",
            "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
            "    Load the libraries of a payload. The policy applies to existing libraries:",
            "    * FLUSH: delete all of them.",
            "    * APPEND: keep them. Fail if a library has the same name (default).",
            "    * REPLACE: replace those with the same name.",
            "STATS",
            "    Show the function that has exceeded its time limit, and statistics of the engine.",
        ],
    );
    Ok(())
}

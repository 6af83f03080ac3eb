//! Handlers of SCRIPT, which manages the cached scripts.

use super::eval::register_script;
use crate::base::sha1;
use crate::cluster::shared::{Kind, Name};
use crate::commands::server::command::write_help;
use crate::commands::shared::reply_when_shared;
use crate::engine::script::{CodeKind, Retention};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::scripts::{compile_script, script_engine};
use crate::resp::ReplyError;

/// SCRIPT LOAD script
pub fn load(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let known = cx.engine().scripting.cache.get(sha1::hex(args[2]).as_bytes());
    let script = known.map_or_else(|| compile_script(cx, args[2]), Ok)?;
    let script = register_script(cx, script, Retention::UntilFlush);
    // Many clients load their scripts again and again.
    let is_new = |name: &Name| {
        let shared = cx.engine().cluster.shared.lock();
        let flush = shared.values.get(&Name::new(Kind::ScriptFlush, ""));
        flush.is_some_and(|entry| entry.version.is_none()) || shared.values.agreed(name).is_none()
    };
    let name =
        Some(Name::new(Kind::Script, script.sha.as_bytes())).filter(|name| cx.session.is_standalone() && is_new(name));
    reply_when_shared(cx, name, |reply| reply.bulk_text(&script.sha))
}

/// SCRIPT EXISTS sha1 [sha1 ...]
pub fn exists(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.reply.array(args.len() - 2);
    for sha in &args[2..] {
        let known = cx.engine().scripting.cache.get(sha).is_some();
        cx.reply.integer(i64::from(known));
    }
    Ok(())
}

/// SCRIPT SHOW sha1
pub fn show(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let script = cx.engine().scripting.cache.get(args[2]).ok_or(ReplyError::new("NOSCRIPT No matching script."))?;
    cx.reply.bulk(&script.body);
    Ok(())
}

/// SCRIPT FLUSH [ASYNC | SYNC]
pub fn flush(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 || args.get(2).is_some_and(|word| !is_flush_mode(word)) {
        return Err(ReplyError::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
    }
    cx.engine().scripting.cache.flush();
    script_engine(cx)?.after_removal(CodeKind::Script);
    reply_when_shared(cx, [Name::new(Kind::ScriptFlush, "")], |reply| reply.ok())
}

/// Returns true if `word` is SYNC or ASYNC. The two modes do the same in Cairn, because a flush takes no time.
pub fn is_flush_mode(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async")
}

/// SCRIPT DEBUG YES | SYNC | NO. Cairn has no debugger. After YES, Redis discards the writes of scripts, so Cairn
/// refuses them.
pub fn debug(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if !["yes", "sync", "no"].iter().any(|mode| args[2].eq_ignore_ascii_case(mode.as_bytes())) {
        return Err(ReplyError::new("ERR Use SCRIPT DEBUG YES/SYNC/NO"));
    }
    cx.session.is_debugging_scripts = args[2].eq_ignore_ascii_case(b"yes");
    cx.reply.ok();
    Ok(())
}

/// SCRIPT HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "SCRIPT",
        &[
            "DEBUG (YES|SYNC|NO)",
            "    Cairn has no debugger. After YES, the scripts of this client cannot write.",
            "EXISTS <sha1> [<sha1> ...]",
            "    Return which of these scripts are cached.",
            "FLUSH [ASYNC|SYNC]",
            "    Delete all cached scripts.",
            "KILL",
            "    Stop a script that has exceeded its time limit. Fails if the script has written data.",
            "LOAD <script>",
            "    Add a script to the cache without running it. Return its SHA1 digest.",
            "SHOW <sha1>",
            "    Return the text of a cached script.",
        ],
    );
    Ok(())
}

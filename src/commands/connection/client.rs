//! Handlers of CLIENT: lists, closes, pauses and configures connections.

use super::client_filter::{ClientFilter, Purpose};
use crate::base::clock;
use crate::base::number::parse_i64;
use crate::commands::server::command::write_help;
use crate::engine::clients::blocking::UnblockReason;
use crate::engine::clients::flag;
use crate::engine::clients::pause::PauseKind;
use crate::engine::clients::session::{CloseMode, ReplyMode};
use crate::execution::client_info::write_client_info;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;

// ---- names --------------------------------------------------------------------------------------------------------

/// Returns `text` if it has only printable ASCII characters without spaces, as the format of CLIENT LIST requires.
fn printable_word(text: &[u8]) -> Option<&str> {
    text.iter().all(u8::is_ascii_graphic).then(|| std::str::from_utf8(text).unwrap_or_default())
}

/// Returns `name` if it is a valid name for a connection.
pub fn check_client_name(name: &[u8]) -> Result<&str, ReplyError> {
    printable_word(name)
        .ok_or(ReplyError::new("ERR Client names cannot contain spaces, newlines or special characters."))
}

/// Sets the name of the connection. An empty `name` removes the present name.
pub fn set_name(cx: &mut Cx<'_>, name: &str) {
    name.clone_into(&mut cx.session.handle.names.lock().name);
}

/// CLIENT SETNAME connection-name
pub fn setname(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    set_name(cx, check_client_name(args[2])?);
    cx.reply.ok();
    Ok(())
}

/// CLIENT GETNAME
pub fn getname(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let names = cx.session.handle.names.lock();
    cx.reply.bulk_or_null(Some(names.name.as_bytes()).filter(|name| !name.is_empty()));
    Ok(())
}

/// CLIENT SETINFO LIB-NAME name | LIB-VER version
pub fn setinfo(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let attribute = String::from_utf8_lossy(args[2]);
    let is_name = args[2].eq_ignore_ascii_case(b"lib-name");
    if !is_name && !args[2].eq_ignore_ascii_case(b"lib-ver") {
        return Err(ReplyError::with_quoted_bytes("ERR Unrecognized option '", args[2], "'"));
    }
    let Some(value) = printable_word(args[3]) else {
        let text = format!("ERR {attribute} cannot contain spaces, newlines or special characters.");
        return Err(ReplyError::Text(text.into()));
    };
    let mut names = cx.session.handle.names.lock();
    value.clone_into(if is_name { &mut names.library_name } else { &mut names.library_version });
    drop(names);
    cx.reply.ok();
    Ok(())
}

/// CLIENT ID
pub fn id(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.integer(cx.session.handle.shown_id as i64);
    Ok(())
}

// ---- INFO and LIST ------------------------------------------------------------------------------------------------

/// CLIENT INFO
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut text = String::new();
    let caller = &cx.session.handle;
    write_client_info(caller, args, caller, &mut text);
    cx.reply.verbatim("txt", &text);
    Ok(())
}

/// CLIENT LIST [filter value ...]
pub fn list(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let listed = ClientFilter::parse(cx, &args[2..], Purpose::List)?.find(cx);
    let mut text = String::with_capacity(listed.len() * 480);
    let caller = &cx.session.handle;
    listed.iter().for_each(|client| write_client_info(caller, args, client, &mut text));
    cx.reply.verbatim("txt", &text);
    Ok(())
}

// ---- KILL, PAUSE and UNBLOCK --------------------------------------------------------------------------------------

/// CLIENT KILL ip:port | filter value [filter value ...]
pub fn kill(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut clients = ClientFilter::parse(cx, &args[2..], Purpose::Kill)?.find(cx);
    clients.sort_by_key(|client| client.id);
    clients.dedup_by_key(|client| client.id);
    let (own_id, killed) = (cx.session.handle.id, clients.len() as i64);
    for client in clients {
        if client.id == own_id {
            // The client closes its own connection. It must receive the reply first.
            cx.session.close_mode = CloseMode::CloseAfterReply;
        } else {
            client.kill();
        }
    }
    match (args.len(), killed) {
        (3, 0) => return Err(ReplyError::new("ERR No such client")),
        (3, _) => cx.reply.ok(),
        _ => cx.reply.integer(killed),
    }
    Ok(())
}

/// CLIENT PAUSE timeout [WRITE | ALL]
pub fn pause(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let kind = match &args[3..] {
        [] => PauseKind::All,
        [mode] if mode.eq_ignore_ascii_case(b"write") => PauseKind::Write,
        [mode] if mode.eq_ignore_ascii_case(b"all") => PauseKind::All,
        [_] => return Err(ReplyError::new("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(cx.unknown_subcommand(args)),
    };
    let timeout_ms = parse_i64(args[2]).ok_or(ReplyError::new("ERR timeout is not an integer or out of range"))?;
    if timeout_ms < 0 {
        return Err(ReplyError::new("ERR timeout is negative"));
    }
    let deadline_ms = timeout_ms as u64 + clock::steady_ms();
    if deadline_ms > i64::MAX as u64 {
        return Err(ReplyError::new("ERR timeout is out of range"));
    }
    cx.engine().pause.set(kind, deadline_ms);
    cx.reply.ok();
    Ok(())
}

/// CLIENT UNPAUSE
pub fn unpause(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.engine().unpause();
    cx.engine().clients.for_each(|client| {
        if client.has_flag(flag::BLOCKED) {
            client.wake();
        }
    });
    cx.reply.ok();
    Ok(())
}

/// CLIENT UNBLOCK client-id [TIMEOUT | ERROR]
pub fn unblock(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let with_error = match &args[3..] {
        [] => false,
        [reason] if reason.eq_ignore_ascii_case(b"timeout") => false,
        [reason] if reason.eq_ignore_ascii_case(b"error") => true,
        [_] => return Err(ReplyError::new("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(cx.unknown_subcommand(args)),
    };
    let id = parse_i64(args[2]).ok_or(ReplyError::NotAnInteger)?;
    let (clients, id) = (&cx.engine().clients, u64::try_from(id).unwrap_or(0));
    // The command of a routed client blocks one of its shard sessions.
    let mut found = if cx.session.is_shard_session() { clients.all() } else { Vec::from_iter(clients.get(id)) };
    found.retain(|client| client.shown_id == id);
    let ended = found.iter().any(|client| {
        let blocked = client.blocked_on_keys.lock().clone();
        if blocked.is_some_and(|blocked| blocked.unblock(with_error)) {
            return true;
        }
        let ended =
            client.wait_state.unblock(if with_error { UnblockReason::UnblockCommand } else { UnblockReason::TimedOut });
        if ended {
            client.wake();
        }
        ended
    });
    cx.reply.integer(i64::from(ended));
    Ok(())
}

// ---- settings -----------------------------------------------------------------------------------------------------

/// CLIENT REPLY ON | OFF | SKIP. [`crate::execution::Executor`] discards replies according to `reply_mode`.
pub fn reply(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match args[2].to_ascii_lowercase().as_slice() {
        b"on" => {
            cx.session.reply_mode = ReplyMode::On;
            cx.reply.ok();
        }
        b"off" => cx.session.reply_mode = ReplyMode::Off,
        b"skip" => {
            if cx.session.reply_mode != ReplyMode::Off {
                cx.session.reply_mode = ReplyMode::SkipNext;
            }
        }
        _ => return Err(ReplyError::Syntax),
    }
    Ok(())
}

pub(super) fn parse_on_off(word: &[u8]) -> Result<bool, ReplyError> {
    match word.to_ascii_lowercase().as_slice() {
        b"on" => Ok(true),
        b"off" => Ok(false),
        _ => Err(ReplyError::Syntax),
    }
}

/// CLIENT CAPA capability [capability ...]. Ignores unknown capabilities.
pub fn capa(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args[2..].iter().any(|name| name.eq_ignore_ascii_case(b"redirect")) {
        cx.session.handle.set_flag(flag::FOLLOWS_REDIRECTS, true);
    }
    cx.reply.ok();
    Ok(())
}

/// CLIENT NO-EVICT ON | OFF
pub fn no_evict(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let on = parse_on_off(args[2])?;
    cx.session.handle.set_flag(flag::NO_EVICT, on);
    cx.engine().clients.update_memory_usage(&cx.session.handle);
    cx.reply.ok();
    Ok(())
}

/// CLIENT NO-TOUCH ON | OFF
pub fn no_touch(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let on = parse_on_off(args[2])?;
    cx.session.no_touch = on;
    cx.session.handle.set_flag(flag::NO_TOUCH, on);
    cx.reply.ok();
    Ok(())
}

/// CLIENT IMPORT-SOURCE ON | OFF. ON needs the directive `import-mode`.
pub fn import_source(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let on = parse_on_off(args[2])?;
    if on && !cx.config().import_mode {
        return Err(ReplyError::new("ERR Server is not in import mode"));
    }
    cx.session.handle.set_flag(flag::IMPORT_SOURCE, on);
    cx.reply.ok();
    Ok(())
}

/// CLIENT HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "CLIENT",
        &[
            "CACHING (YES|NO)",
            "    Track the keys of the next command or not, in the modes OPTIN and OPTOUT.",
            "CAPA REDIRECT",
            "    On a replica outside a cluster, get a redirection to the primary instead of using the keys here.",
            "GETNAME",
            "    Return the name of this connection.",
            "GETREDIR",
            "    Return the client that receives the invalidation messages of this connection.",
            "ID",
            "    Return the ID of this connection.",
            "INFO",
            "    Describe this connection.",
            "KILL <ip:port>",
            "    Close the connection from this address.",
            "KILL <option> <value> [<option> <value> [...]]",
            "    Close the connections that meet all conditions:",
            "     * ADDR <ip:port>|<unixsocket>:0: connected from this address",
            "     * ID <client-id> [...]: has one of these IDs",
            "     * DB, NAME, LIB-NAME, LIB-VER, IP, FLAGS, CAPA <value>: has this value",
            "     * MAXAGE, IDLE <seconds>: is connected, or idle, for at least this time",
            "     * NOT-<option> <value>: does not meet this condition",
            "     * LADDR <ip:port>|<unixsocket>:0: connected to this local address",
            "     * SKIPME (YES|NO): skip this connection (default: YES)",
            "     * TYPE (NORMAL|MASTER|REPLICA|PUBSUB): has this type",
            "    * USER <username>: logged in as this user",
            "LIST [<option> <value> [...]]",
            "    List the open connections that meet all conditions. The options are those of KILL.",
            "NO-EVICT (ON|OFF)",
            "    Protect this connection from client eviction, or stop this.",
            "NO-TOUCH (ON|OFF)",
            "    Do not update the access times of keys that this connection uses, or update them again.",
            "PAUSE <timeout> [WRITE|ALL]",
            "    Delay all commands, or only writes, for this number of milliseconds.",
            "REPLY (ON|OFF|SKIP)",
            "    Turn the replies to this connection on or off, or skip the next reply.",
            "SETINFO (LIB-NAME|LIB-VER) <value>",
            "    Set the name or the version of the client library.",
            "SETNAME <name>",
            "    Set the name of this connection.",
            "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]",
            "         [OPTIN] [OPTOUT] [NOLOOP]",
            "    Send invalidation messages when keys change that this connection has read, or stop this.",
            "TRACKINGINFO",
            "    Show how this connection tracks keys.",
            "UNBLOCK <clientid> [TIMEOUT|ERROR]",
            "    Unblock a client that waits in a blocking command.",
            "UNPAUSE",
            "    End the pause and run the delayed commands.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::engine::clients::flag;
    use crate::engine::clients::mailbox::MessageBuffer;
    use crate::engine::clients::session::CloseMode;
    use crate::execution::testing::TestServer;

    #[test]
    fn info_and_list() {
        let mut server = TestServer::new();
        server.run("CLIENT SETNAME me");
        let info = server.run("CLIENT INFO");
        let line = info.split_once("\r\n").unwrap().1;
        let names: Vec<&str> = line.split_whitespace().filter_map(|field| Some(field.split_once('=')?.0)).collect();
        assert_eq!(
            names.join(" "),
            "id addr laddr fd name age idle flags db sub psub ssub multi qbuf qbuf-free argv-mem multi-mem rbs rbp obl oll \
             omem tot-mem events cmd user redir resp lib-name lib-ver watch omem-shared omem-unshared io-thread tot-net-in \
             tot-net-out tot-cmds read-events avg-pipeline-len-sum avg-pipeline-len-cnt"
        );
        assert!(line.contains(" name=me ") && line.contains(" cmd=client|info user=default "), "{line}");
        server.run("MULTI");
        server.run_as(1, "CLIENT NO-TOUCH ON");
        let list = server.run_as(1, "CLIENT LIST ID 1 99 2");
        assert!(list.contains("id=1 ") && list.contains(" flags=x ") && list.contains(" multi=0 "), "{list}");
        assert!(list.contains(" cmd=multi ") && list.contains(" flags=T "), "{list}");
        for (line, reply) in [
            ("CLIENT LIST TYPE bogus", "-ERR Unknown client type 'bogus'\r\n"),
            ("CLIENT LIST TYPE", "-ERR syntax error\r\n"),
            ("CLIENT LIST ID", "-ERR syntax error\r\n"),
            ("CLIENT LIST ID x", "-ERR Invalid client ID\r\n"),
            ("CLIENT LIST ID 1 x x", "-ERR Invalid client ID\r\n"),
            ("CLIENT LIST TYPE bogus bogus", "-ERR syntax error\r\n"),
            ("CLIENT LIST ID -1", "$0\r\n\r\n"),
            ("CLIENT LIST TYPE pubsub", "$0\r\n\r\n"),
        ] {
            assert_eq!(server.run_as(1, line), reply, "{line}");
        }
    }

    #[test]
    fn killing() {
        let mut server = TestServer::new();
        server.session(3);
        server.expect(&[
            ("CLIENT KILL 9.9.9.9:1", "-ERR No such client\r\n"),
            ("CLIENT KILL ID 0", "-ERR client-id should be greater than 0\r\n"),
            ("CLIENT KILL USER nobody", "-ERR No such user 'nobody'\r\n"),
            ("CLIENT KILL ID 1 BOGUS", "-ERR syntax error\r\n"),
            ("CLIENT KILL ID 1 0", "-ERR syntax error\r\n"),
            ("CLIENT KILL ID 1", ":0\r\n"),
            ("CLIENT KILL ID 2 USER default TYPE normal", ":1\r\n"),
            ("CLIENT KILL ID 2", ":0\r\n"),
            ("CLIENT KILL TYPE replica", ":0\r\n"),
            ("CLIENT KILL LADDR 127.0.0.1:1", ":2\r\n"),
        ]);
        assert!(server.session(1).handle.receive(&mut MessageBuffer::default()).kill);
        assert_eq!(server.session(0).close_mode, CloseMode::KeepOpen);
        assert_eq!(server.run("CLIENT KILL SKIPME no ID 1"), ":1\r\n");
        assert_eq!(server.session(0).close_mode, CloseMode::CloseAfterReply);
    }

    #[test]
    fn reply_modes() {
        let mut server = TestServer::new();
        server.expect(&[
            ("CLIENT REPLY SKIP", ""),
            ("PING", ""),
            ("PING", "+PONG\r\n"),
            ("CLIENT REPLY SKIP", ""),
            ("CLIENT REPLY SKIP", ""),
            ("PING", ""),
            ("PING", "+PONG\r\n"),
            ("CLIENT REPLY OFF", ""),
            ("PING", ""),
            ("CLIENT REPLY SKIP", ""),
            ("NOSUCH", ""),
            ("CLIENT REPLY ON", "+OK\r\n"),
            ("CLIENT REPLY SKIP", ""),
            ("CLIENT REPLY ON", "+OK\r\n"),
            ("CLIENT REPLY MAYBE", "-ERR syntax error\r\n"),
        ]);
    }

    #[test]
    fn no_evict_setinfo_and_unblock() {
        let mut server = TestServer::new();
        server.expect(&[
            ("CLIENT NO-EVICT ON", "+OK\r\n"),
            ("CLIENT NO-EVICT MAYBE", "-ERR syntax error\r\n"),
            ("CLIENT GETREDIR", ":-1\r\n"),
            ("CLIENT UNBLOCK 1", ":0\r\n"),
            ("CLIENT UNBLOCK 1 BOGUS", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n"),
            (
                "CLIENT SETINFO lib-ver \"a b\"",
                "-ERR lib-ver cannot contain spaces, newlines or special characters.\r\n",
            ),
            ("CLIENT SETINFO x y", "-ERR Unrecognized option 'x'\r\n"),
        ]);
        assert!(server.session(0).handle.has_flag(flag::NO_EVICT));
        assert!(server.run("CLIENT HELP").contains("+CLIENT <subcommand>"));
    }

    #[test]
    fn pausing() {
        let mut server = TestServer::new();
        server.expect(&[
            ("CLIENT PAUSE x", "-ERR timeout is not an integer or out of range\r\n"),
            ("CLIENT PAUSE -1", "-ERR timeout is negative\r\n"),
            ("CLIENT PAUSE 9223372036854775807", "-ERR timeout is out of range\r\n"),
            ("CLIENT PAUSE 10 BOGUS", "-ERR CLIENT PAUSE mode must be WRITE or ALL\r\n"),
            (
                "CLIENT PAUSE 10 WRITE x",
                "-ERR unknown subcommand or wrong number of arguments for 'PAUSE'. Try CLIENT HELP.\r\n",
            ),
            ("CLIENT PAUSE 100000 WRITE", "+OK\r\n"),
            ("EXISTS k", ":0\r\n"),
            ("CLIENT UNPAUSE", "+OK\r\n"),
            ("DEL k", ":0\r\n"),
        ]);
    }
}

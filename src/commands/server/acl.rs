//! Handlers of ACL: users, their rules, and the log of denied calls.

use crate::commands::arguments::parse_integer;
use std::collections::BTreeSet;

use super::command::write_help;
use crate::acl::rule::has_spaces;
use crate::acl::user::{DEFAULT_NAME, SharedUser};
use crate::acl::{Selector, User};
use crate::base::random;
use crate::cluster::shared::{Kind, Name};
use crate::commands::shared::{begin_change, reply_when_shared};
use crate::engine::clients::session::CloseMode;
use crate::engine::clients::{ClientHandle, ClientKind, flag};
use crate::execution::acl_check::{self, rule_context};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::message_rights::{may_monitor, may_subscribe, may_track};
use crate::execution::registry;
use crate::execution::spec::category;
use crate::resp::{ReplyError, ReplyWriter};

/// Default and maximum number of bits in a password that ACL GENPASS generates.
const PASSWORD_BITS_DEFAULT: i64 = 256;
const PASSWORD_BITS_MAX: i64 = 4096;
const LOG_ENTRIES_DEFAULT: i64 = 10;
const SELECTOR_FIELD_COUNT: usize = 4;

/// ACL CAT [category]
pub fn cat(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match args {
        [_, _] => {
            cx.reply.array(category::NAMES.len());
            category::NAMES.iter().for_each(|(_, name)| cx.reply.bulk_text(name));
        }
        [_, _, name] => {
            let Some(bit) = category::by_name(name) else {
                return Err(ReplyError::with_quoted_bytes("ERR Unknown category '", &name[..name.len().min(128)], "'"));
            };
            let members: Vec<_> = registry::all().iter().filter(|command| command.categories & bit != 0).collect();
            cx.reply.array(members.len());
            members.iter().for_each(|command| cx.reply.bulk_text(&command.full_name));
        }
        _ => return Err(cx.unknown_subcommand(args)),
    }
    Ok(())
}

/// ACL SETUSER username [rule ...]
pub fn setuser(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    (2..args.len()).for_each(|index| cx.redact(index));
    let name = args[2];
    if has_spaces(name) {
        return Err(ReplyError::new("ERR Usernames can't contain spaces or null characters"));
    }
    let (engine, _change_guard) = (cx.engine(), begin_change(cx)?);
    let rules = rule_context(&engine.config.load());
    let change = |before: Option<&User>| {
        let new_user = || User::new(name, engine.users.next_id(), rules);
        before.cloned().unwrap_or_else(new_user).with_rules(&args[3..], rules)
    };
    let before = engine
        .users
        .update(name, change)
        .map_err(|error| ReplyError::Bytes([b"ERR ", &acl_check::set_user_error_text(&error)[..]].concat()))?;
    if before.is_some() {
        close_receivers(cx, engine.users.get(name).as_slice());
    }
    reply_when_shared(cx, [Name::new(Kind::User, name)], |reply| reply.ok())
}

/// Closes each connection of these users that has a forbidden subscription, MONITOR or tracking. `users` is sorted by
/// name.
fn close_receivers(cx: &mut Cx<'_>, users: &[SharedUser]) {
    if users.iter().all(|user| user.is_unrestricted()) {
        return;
    }
    let user_of = |client: &ClientHandle| {
        users.binary_search_by(|user| user.name[..].cmp(&client.names.lock().user)).ok().map(|at| &users[at])
    };
    let (engine, mut closed) = (cx.engine(), BTreeSet::new());
    engine.pubsub.for_each(|kind, name, client| {
        if user_of(client).is_some_and(|user| !may_subscribe(user, kind, name)) {
            closed.insert(client.id);
        }
    });
    for client in engine.clients.all().into_iter().filter(|client| client.has_flag(flag::MONITOR | flag::TRACKING)) {
        let Some(user) = user_of(&client) else { continue };
        if client.has_flag(flag::MONITOR) && !may_monitor(user) || client.has_flag(flag::TRACKING) && !may_track(user) {
            closed.insert(client.id);
        } else {
            engine.tracking.on_new_rights(&engine.clients, &client, user, true);
        }
    }
    if !closed.is_empty() {
        close_clients(cx, |client| closed.contains(&client.id));
    }
}

/// ACL DELUSER username [username ...]
pub fn deluser(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args[2..].contains(&DEFAULT_NAME) {
        return Err(ReplyError::new("ERR The 'default' user cannot be removed"));
    }
    let (mut removed, _change_guard) = (0, begin_change(cx)?);
    for name in &args[2..] {
        if cx.engine().users.remove(name) {
            removed += 1;
            close_clients(cx, |client| client.names.lock().user == *name);
        }
    }
    reply_when_shared(cx, args[2..].iter().map(|name| Name::new(Kind::User, name)), |reply| reply.integer(removed))
}

/// Closes the connections for which `should_close` returns true. The caller's own connection first receives its reply.
fn close_clients(cx: &mut Cx<'_>, mut should_close: impl FnMut(&ClientHandle) -> bool) {
    let own_id = cx.session.handle.id;
    let mut closes_self = false;
    cx.engine().clients.for_each(|client| {
        if client.kind() != ClientKind::Primary && should_close(client) {
            if client.id == own_id {
                closes_self = true;
            } else {
                client.kill();
            }
        }
    });
    if closes_self {
        cx.session.close_mode = CloseMode::CloseAfterReply;
    }
}

/// ACL GETUSER username
pub fn getuser(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let Some(user) = cx.engine().users.get(args[2]) else {
        cx.reply.null();
        return Ok(());
    };
    let reply = &mut cx.reply;
    reply.map(3 + SELECTOR_FIELD_COUNT);
    reply.bulk_text("flags");
    let flags = user.flags();
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk_text(flag));
    reply.bulk_text("passwords");
    reply.array(user.passwords().len());
    user.passwords().iter().for_each(|hash| reply.bulk_text(hash));
    // Some clients, such as node-redis, find the fields of Redis by their position. So the field of Valkey comes last.
    let [of_redis @ .., databases] = selector_fields(user.root_selector());
    write_fields(reply, &of_redis);
    reply.bulk_text("selectors");
    reply.array(user.extra_selectors().len());
    for selector in user.extra_selectors() {
        reply.map(SELECTOR_FIELD_COUNT);
        write_fields(reply, &selector_fields(selector));
    }
    write_fields(reply, &[databases]);
    Ok(())
}

fn selector_fields(selector: &Selector) -> [(&'static str, Vec<u8>); SELECTOR_FIELD_COUNT] {
    [
        ("commands", selector.describe_commands()),
        ("keys", selector.describe_keys()),
        ("channels", selector.describe_channels()),
        ("databases", selector.databases().describe().into_bytes()),
    ]
}

fn write_fields(reply: &mut ReplyWriter<'_>, fields: &[(&str, Vec<u8>)]) {
    for (name, value) in fields {
        reply.bulk_text(name);
        reply.bulk(value);
    }
}

/// ACL LIST
pub fn list(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_users(cx, |user| [b"user ", &user.describe()[..]].concat());
    Ok(())
}

/// ACL USERS
pub fn users(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_users(cx, |user| user.name.to_vec());
    Ok(())
}

fn write_users(cx: &mut Cx<'_>, format_user: impl Fn(&User) -> Vec<u8>) {
    let users: Vec<SharedUser> = cx.engine().users.all();
    cx.reply.array(users.len());
    users.iter().for_each(|user| cx.reply.bulk(&format_user(user)));
}

/// ACL WHOAMI
pub fn whoami(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.bulk_or_null(cx.session.user().map(|user| &user.name[..]));
    Ok(())
}

/// ACL GENPASS [bits]
pub fn genpass(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let bits = match &args[2..] {
        [] => PASSWORD_BITS_DEFAULT,
        [bits] => parse_integer(bits)?,
        _ => return Err(cx.unknown_subcommand(args)),
    };
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Err(ReplyError::new(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        ));
    }
    let digits = (bits as usize).div_ceil(4);
    let password = random::hex_id(digits.div_ceil(2));
    cx.reply.bulk_text(&password[..digits]);
    Ok(())
}

fn check_acl_file(cx: &Cx<'_>) -> CommandResult {
    if cx.config().aclfile.is_empty() {
        return Err(ReplyError::new(
            "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL \
             SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order \
             to store users in the Redis configuration.",
        ));
    }
    Ok(())
}

/// ACL LOAD. Closes the connections whose user is gone, or may no longer receive their messages.
pub fn load(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    check_acl_file(cx)?;
    let _change_guard = begin_change(cx)?;
    let before = cx.engine().users.all();
    acl_check::load_file(&cx.engine().users, cx.config())
        .map_err(|reason| ReplyError::Bytes(format!("ERR {reason}").into_bytes()))?;
    acl_check::password_warning(&cx.engine().users, cx.config()).inspect(|warning| tracing::warn!("{warning}"));
    let users = cx.engine().users.all();
    close_clients(cx, |client| users.binary_search_by(|user| user.name[..].cmp(&client.names.lock().user)).is_err());
    close_receivers(cx, &users);
    let names = before.iter().chain(&users).map(|user| Name::new(Kind::User, &user.name));
    reply_when_shared(cx, names, |reply| reply.ok())?;
    cx.engine().note_written_lines(&[Kind::User]);
    Ok(())
}

/// ACL SAVE
pub fn save(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    check_acl_file(cx)?;
    acl_check::save_file(cx.engine(), cx.config()).map_err(|error| {
        tracing::warn!("ACL SAVE failed: {error}");
        ReplyError::new(
            "ERR There was an error trying to save the ACLs. Please check the server logs for more information",
        )
    })?;
    cx.engine().note_written_lines(&[Kind::User]);
    reply_when_shared(cx, [Name::new(Kind::UserSave, "")], |reply| reply.ok())
}

/// ACL LOG [count | RESET]
pub fn log(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = match &args[2..] {
        [] => LOG_ENTRIES_DEFAULT,
        [word] if word.eq_ignore_ascii_case(b"reset") => {
            cx.engine().acl_log.clear();
            cx.reply.ok();
            return Ok(());
        }
        [count] => parse_integer(count)?,
        _ => return Err(cx.unknown_subcommand(args)),
    };
    let entries = cx.engine().acl_log.newest(usize::try_from(count).unwrap_or(0));
    let (now_ms, reply) = (cx.keyspace.wall_ms, &mut cx.reply);
    reply.array(entries.len());
    for entry in &entries {
        let denial = &entry.denial;
        reply.map(10);
        reply.bulk_text("count");
        reply.integer(entry.count as i64);
        for (name, value) in [
            ("reason", denial.reason.name().as_bytes()),
            ("context", denial.context.name().as_bytes()),
            ("object", &denial.object),
            ("username", &denial.username),
        ] {
            reply.bulk_text(name);
            reply.bulk(value);
        }
        reply.bulk_text("age-seconds");
        reply.double(now_ms.saturating_sub(entry.updated_ms) as f64 / 1000.0);
        reply.bulk_text("client-info");
        reply.bulk_text(&denial.client);
        for (name, value) in [
            ("entry-id", entry.id),
            ("timestamp-created", entry.created_ms),
            ("timestamp-last-updated", entry.updated_ms),
        ] {
            reply.bulk_text(name);
            reply.integer(value as i64);
        }
    }
    Ok(())
}

/// ACL DRYRUN username command [arg ...]
pub fn dryrun(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (name, call) = (args[2], &args[3..]);
    let user =
        cx.engine().users.get(name).ok_or_else(|| ReplyError::with_quoted_bytes("ERR User '", name, "' not found"))?;
    let command =
        cx.lookup.resolve(call).map_err(|_| ReplyError::with_quoted_bytes("ERR Command '", call[0], "' not found"))?;
    if !command.spec.accepts(call.len()) {
        return Err(ReplyError::wrong_arity(&command.full_name));
    }
    let Err(denial) = acl_check::check(&user, command, call, cx.keyspace.db) else {
        cx.reply.ok();
        return Ok(());
    };
    cx.reply.bulk(&denial.full_text(&user, command, call));
    Ok(())
}

/// ACL HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "ACL",
        &[
            "CAT [<category>]",
            "    List the categories of commands, or the commands of a category.",
            "DELUSER <username> [<username> ...]",
            "    Remove users and close their connections.",
            "DRYRUN <username> <command> [<arg> ...]",
            "    Check if the user may run the command, without running it.",
            "GENPASS [<bits>]",
            "    Generate a random password with this number of bits. The default is 256.",
            "GETUSER <username>",
            "    Describe a user.",
            "LIST",
            "    List all users in the format of the ACL file.",
            "LOAD",
            "    Replace all users by the users of the ACL file.",
            "LOG [<count> | RESET]",
            "    Show the latest denied calls and logins, or clear this log.",
            "SAVE",
            "    Save all users to the ACL file.",
            "SETUSER <username> [<rule> ...]",
            "    Create a user, or change its rules.",
            "USERS",
            "    List the names of the users.",
            "WHOAMI",
            "    Return the user name of this connection.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::execution::testing::TestServer;

    const NO_KEY: &str = "-NOPERM No permissions to access a key\r\n";

    fn no_command(name: &str) -> String {
        format!("-NOPERM User bob has no permissions to run the '{name}' command\r\n")
    }

    #[test]
    fn setuser_creates_and_changes_users() {
        let mut server = TestServer::new();
        server.expect(&[
            ("ACL WHOAMI", "$7\r\ndefault\r\n"),
            ("ACL SETUSER bob on >x ~k* +get +client|id (+set ~s*)", "+OK\r\n"),
            ("ACL USERS", "*2\r\n$3\r\nbob\r\n$7\r\ndefault\r\n"),
            ("ACL SETUSER \"a b\"", "-ERR Usernames can't contain spaces or null characters\r\n"),
            (
                "ACL SETUSER bob +nosuch",
                "-ERR Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL\r\n",
            ),
            ("ACL SETUSER bob (+get", "-ERR Unmatched parenthesis in acl selector starting at '(+get'.\r\n"),
            ("ACL GETUSER none", "$-1\r\n"),
            ("ACL DELUSER none default", "-ERR The 'default' user cannot be removed\r\n"),
            ("ACL DELUSER none", ":0\r\n"),
            ("ACL CAT nosuch", "-ERR Unknown category 'nosuch'\r\n"),
        ]);
        let shown = server.run("ACL GETUSER bob");
        assert!(shown.contains("-@all +get +client|id") && shown.contains("~k*") && shown.contains("~s*"), "{shown}");
        assert!(shown.ends_with("alldbs\r\n$9\r\ndatabases\r\n$6\r\nalldbs\r\n"), "{shown}");
        assert_eq!(shown.matches("databases\r\n$6\r\nalldbs\r\n").count(), 2, "{shown}");
        assert!(server.run("ACL LIST").contains("user default on nopass sanitize-payload ~* &* +@all\r\n"));
        assert_eq!(server.run("ACL GENPASS 5").len(), "$2\r\nab\r\n".len());
        assert!(server.run("ACL LOAD").starts_with("-ERR This Redis instance is not configured to use an ACL file."));
        assert!(server.run("ACL CAT transaction").contains("\r\nmulti\r\n"));
    }

    #[test]
    fn what_a_restricted_user_may_do() {
        let mut server = TestServer::new();
        server.run("ACL SETUSER bob on nopass +@all -@dangerous -client|setname %R~r* %W~w* ~b*");
        assert_eq!(server.run_as(1, "AUTH bob any"), "+OK\r\n");
        for (line, expected) in [
            ("PING", "+PONG\r\n".to_owned()),
            ("GET r1", "$-1\r\n".to_owned()),
            ("GET w1", NO_KEY.to_owned()),
            ("SET w1 x", "+OK\r\n".to_owned()),
            ("SET w1 x GET", NO_KEY.to_owned()),
            ("SET r1 x", NO_KEY.to_owned()),
            ("COPY r1 w1", ":0\r\n".to_owned()),
            ("COPY w1 r1", NO_KEY.to_owned()),
            ("MGET b1 r1 x", NO_KEY.to_owned()),
            ("EXISTS w1 r1", ":1\r\n".to_owned()),
            ("EXISTS x", NO_KEY.to_owned()),
            ("FLUSHALL", no_command("flushall")),
            ("CLIENT SETNAME me", no_command("client|setname")),
            ("CLIENT GETNAME", "$-1\r\n".to_owned()),
        ] {
            assert_eq!(server.run_as(1, line), expected, "{line}");
        }
        assert!(server.run("INFO stats").contains("acl_access_denied_key:6\r\n"));
    }

    #[test]
    fn rule_changes_apply_immediately() {
        let mut server = TestServer::new();
        server.run("ACL SETUSER bob on nopass ~* +@all");
        server.run_as(1, "AUTH bob any");
        server.run_as(1, "MULTI");
        assert_eq!(server.run_as(1, "INCR x"), "+QUEUED\r\n");
        server.run("ACL SETUSER bob -incr");
        assert!(server.run_as(1, "EXEC").contains("-NOPERM ACLs rules changed between"));
        assert_eq!(server.run_as(1, "INCR x"), no_command("incr"));
        let log = server.run("ACL LOG");
        assert!(log.contains("multi") && log.contains("toplevel") && log.starts_with("*2\r\n*20\r\n"), "{log}");
        // A new user with the same name does not inherit the sessions of the deleted user.
        server.run("ACL DELUSER bob");
        server.run("ACL SETUSER bob on nopass ~* +@all");
        server.run("CONFIG SET requirepass secret");
        assert!(server.run_as(1, "GET x").starts_with("-NOAUTH"));
        server.run("ACL SETUSER default -get +get");
        assert!(server.run("GET x").starts_with('$'));
    }

    #[test]
    fn dryrun() {
        let mut server = TestServer::new();
        server.run("ACL SETUSER bob +@all -set ~k");
        server.expect(&[
            ("ACL DRYRUN bob get k", "+OK\r\n"),
            ("ACL DRYRUN bob get x", "$49\r\nUser bob has no permissions to access the 'x' key\r\n"),
            ("ACL DRYRUN bob set k v", "$52\r\nUser bob has no permissions to run the 'set' command\r\n"),
            ("ACL DRYRUN bob set k", "-ERR wrong number of arguments for 'set' command\r\n"),
            ("ACL DRYRUN bob nosuch k", "-ERR Command 'nosuch' not found\r\n"),
            ("ACL DRYRUN eve get k", "-ERR User 'eve' not found\r\n"),
        ]);
    }
}

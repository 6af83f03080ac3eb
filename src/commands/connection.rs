//! Handlers for the state of a connection: PING, ECHO, SELECT, QUIT, RESET, AUTH, HELLO.

pub(super) mod client;
pub(super) mod client_filter;
pub(super) mod pubsub;
pub(super) mod tracking;
pub(super) mod transactions;
pub(super) mod user_change;

use self::client::set_name;
use crate::acl::log::{DenialContext, DenialReason};
use crate::acl::user::DEFAULT_NAME;
use crate::base::number::parse_i64;
use crate::commands::arguments::ArgumentReader;
use crate::engine::clients::flag;
use crate::engine::clients::session::{CloseMode, ReplyMode};
use crate::engine::cluster::shared::NODE_USER;
use crate::execution::acl_check::{self, DeniedCall};
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{ErrorClass, Protocol, ReplyError};

/// PING [message]
pub fn ping(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 2 {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    // In RESP2, a client with subscriptions expects the format of a message.
    if cx.session.in_pubsub_mode() {
        cx.reply.array(2);
        cx.reply.bulk(b"pong");
        cx.reply.bulk(args.get(1).copied().unwrap_or_default());
        return Ok(());
    }
    match args {
        [_] => cx.reply.simple("PONG"),
        _ => cx.reply.bulk(args[1]),
    }
    Ok(())
}

/// ECHO message
pub fn echo(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.reply.bulk(args[1]);
    Ok(())
}

/// SELECT index
pub fn select(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut arguments = ArgumentReader::from(args, 1);
    let number = arguments.next_i32();
    if cx.config().is_single_database_cluster() && number != 0 {
        arguments.fail(ReplyError::of_class(ErrorClass::MissingDatabase, "ERR SELECT is not allowed in cluster mode"));
    }
    let db = arguments.check_database(number, cx.engine().keyspace.database_count());
    arguments.finish()?;
    cx.session.select(db);
    // Later commands of the same EXEC use this database.
    cx.keyspace.db = db;
    cx.reply.ok();
    Ok(())
}

/// QUIT
pub fn quit(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.ok();
    cx.session.close_mode = CloseMode::CloseAfterReply;
    Ok(())
}

/// RESET: restores the initial state of the connection. Keeps the name and version of the client library.
pub fn reset(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let session = &mut *cx.session;
    session.stop_notifications(&cx.worker.engine);
    session.take_transaction();
    let space = &mut cx.keyspace;
    session.unwatch(&cx.worker.engine, |id, work| space.slots.with_slot_if_locked(id, work));
    session.select(0);
    session.set_protocol(Protocol::Resp2);
    cx.reply.protocol = Protocol::Resp2;
    session.log_out(&cx.worker.engine.users);
    (session.no_touch, session.is_debugging_scripts) = (false, false);
    session.set_reads_replicas(false);
    if session.reply_mode == ReplyMode::Off {
        session.reply_mode = ReplyMode::On;
    }
    session.handle.set_flag(flag::NO_TOUCH | flag::NO_EVICT | flag::IMPORT_SOURCE, false);
    session.handle.names.lock().name.clear();
    cx.reply.simple("RESET");
    Ok(())
}

/// AUTH [username] password
pub fn auth(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 {
        return Err(ReplyError::Syntax);
    }
    (1..args.len()).for_each(|index| cx.redact(index));
    let (user, password) = match args {
        // A node that has logged in with its key may go on to send a password that has changed since.
        _ if cx.session.handle.has_flag(flag::NODE) => {
            cx.reply.ok();
            return Ok(());
        }
        [_, user, password] => (*user, *password),
        _ if cx.engine().users.default_user().is_nopass() => {
            return Err(ReplyError::new(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?",
            ));
        }
        _ => (DEFAULT_NAME, args[1]),
    };
    log_in(cx, user, password, args)?;
    cx.reply.ok();
    Ok(())
}

/// HELLO [protover [AUTH username password] [SETNAME clientname]]
pub fn hello(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let protocol = match args.get(1).map(|version| parse_i64(version)) {
        None => None,
        Some(Some(2)) => Some(Protocol::Resp2),
        Some(Some(3)) => Some(Protocol::Resp3),
        Some(Some(_)) => return Err(ReplyError::new("NOPROTO unsupported protocol version")),
        Some(None) => {
            return Err(ReplyError::new("ERR Protocol version is not an integer or out of range"));
        }
    };
    let (mut credentials, mut name) = (None, None);
    let mut at = 2;
    while at < args.len() {
        let option = args[at];
        if option.eq_ignore_ascii_case(b"auth") && at + 2 < args.len() {
            cx.redact(at + 1);
            cx.redact(at + 2);
            credentials = Some((args[at + 1], args[at + 2]));
            at += 3;
        } else if option.eq_ignore_ascii_case(b"setname") && at + 1 < args.len() {
            name = Some(self::client::check_client_name(args[at + 1])?);
            at += 2;
        } else {
            return Err(ReplyError::with_quoted_bytes("ERR Syntax error in HELLO option '", option, "'"));
        }
    }
    if let Some((user, password)) = credentials {
        log_in(cx, user, password, args)?;
    }
    if cx.session.needs_auth() {
        return Err(ReplyError::new(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
             <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the \
             same time",
        ));
    }
    if let Some(name) = name {
        set_name(cx, name);
    }
    if let Some(protocol) = protocol {
        cx.session.set_protocol(protocol);
        cx.reply.protocol = protocol;
    }
    reply_hello(cx);
    Ok(())
}

/// Writes the reply of HELLO.
fn reply_hello(cx: &mut Cx<'_>) {
    let mode = if cx.is_cluster_mode() { "cluster" } else { "standalone" };
    let id = cx.session.handle.id;
    let proto = cx.session.protocol.number();
    let role = if cx.engine().is_replica() && !cx.session.is_routed { "replica" } else { "master" };
    let version = cx.config().redis_version.as_str();
    let (zone, reply) = (cx.config().availability_zone.clone(), &mut cx.reply);
    reply.map(7 + usize::from(!zone.is_empty()));
    for (name, text) in [("server", "redis"), ("version", version)] {
        reply.bulk_text(name);
        reply.bulk_text(text);
    }
    for (name, number) in [("proto", proto), ("id", id as i64)] {
        reply.bulk_text(name);
        reply.integer(number);
    }
    for (name, text) in [("mode", mode), ("role", role)] {
        reply.bulk_text(name);
        reply.bulk_text(text);
    }
    reply.bulk_text("modules");
    super::server::module::write_modules(reply);
    if !zone.is_empty() {
        reply.bulk_text("availability_zone");
        reply.bulk(zone.as_bytes());
    }
}

/// Logs the session in. If the name or the password is wrong, records this in the ACL log and does not change the
/// session.
fn log_in(cx: &mut Cx<'_>, name: &[u8], password: &[u8], args: &[&[u8]]) -> CommandResult {
    let engine = cx.engine();
    if name == NODE_USER && !cx.session.is_standalone() && engine.is_node_password(password) {
        cx.session.log_in_as_node();
        return Ok(());
    }
    let Some(user) = engine.users.get(name).filter(|user| user.accepts_password(password)) else {
        let context = if cx.in_exec { DenialContext::Multi } else { DenialContext::TopLevel };
        let denied = DeniedCall { reason: DenialReason::Auth, object: args[0], username: name, args };
        acl_check::record_denial(engine, cx.session, denied, context, cx.keyspace.wall_ms);
        return Err(ReplyError::new("WRONGPASS invalid username-password pair or user is disabled."));
    };
    cx.session.log_in(user, &engine.users);
    user_change::end_forbidden_messages(cx);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::version::REDIS_VERSION;
    use crate::execution::testing::TestServer;

    #[test]
    fn ping_echo_select_and_quit() {
        let mut server = TestServer::new();
        server.expect(&[
            ("PING", "+PONG\r\n"),
            ("PING hi", "$2\r\nhi\r\n"),
            ("PING a b", "-ERR wrong number of arguments for 'ping' command\r\n"),
            ("ECHO x", "$1\r\nx\r\n"),
            ("SELECT 3", "+OK\r\n"),
            ("SELECT 16", "-ERR DB index is out of range\r\n"),
            ("SELECT -1", "-ERR DB index is out of range\r\n"),
            ("SELECT x", "-ERR value is not an integer or out of range\r\n"),
            ("MULTI", "+OK\r\n"),
            ("SELECT 5", "+QUEUED\r\n"),
            ("EXEC", "*1\r\n+OK\r\n"),
            ("QUIT", "+OK\r\n"),
        ]);
        assert_eq!(server.session(0).db, 5);
        assert_eq!(server.session(0).close_mode, CloseMode::CloseAfterReply);
    }

    #[test]
    fn auth_and_hello_log_in() {
        let wrong = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";
        let mut server = TestServer::with_config(|config| config.requirepass = "secret".into());
        server.expect(&[
            ("GET x", "-NOAUTH Authentication required.\r\n"),
            ("AUTH wrong", wrong),
            ("AUTH nobody secret", wrong),
            ("AUTH default wrong", wrong),
            ("AUTH a b c", "-ERR syntax error\r\n"),
            ("HELLO 3 AUTH default wrong", wrong),
            ("HELLO 4", "-NOPROTO unsupported protocol version\r\n"),
            ("RESET", "+RESET\r\n"),
            ("AUTH secret", "+OK\r\n"),
            ("AUTH wrong", wrong),
            ("EXISTS x", ":0\r\n"),
            ("RESET", "+RESET\r\n"),
        ]);
        assert!(server.run("HELLO 3").starts_with("-NOAUTH HELLO must be called"));
        assert!(server.run("HELLO 3 AUTH default secret SETNAME me").starts_with("%7\r\n"));
        assert_eq!(server.run("CLIENT GETNAME"), "$2\r\nme\r\n");
        assert_eq!(server.engine.statistics.totals.acl_denied_auth.get(), 5);
        server.expect(&[("CONFIG SET requirepass \"\"", "+OK\r\n"), ("RESET", "+RESET\r\n")]);
        assert!(server.run("AUTH secret").starts_with("-ERR AUTH <password> called without any password configured"));
        assert_eq!(server.run("AUTH default whatever"), "+OK\r\n");
    }

    #[test]
    fn hello_describes_the_server() {
        let mut server = TestServer::new();
        let reply = server.run("HELLO");
        assert_eq!(
            reply.replace("\r\n", " "),
            format!(
                "*14 $6 server $5 redis $7 version ${} {REDIS_VERSION} $5 proto :2 $2 id :1 $4 mode $10 standalone $4 role \
                 $6 master $7 modules *5 *8 $4 name $6 ReJSON $3 ver :80800 $4 path $0  $4 args *0 \
                 *8 $4 name $6 search $3 ver :80800 $4 path $0  $4 args *0 \
                 *8 $4 name $9 vectorset $3 ver :1 $4 path $0  $4 args *0 \
                 *8 $4 name $2 bf $3 ver :80800 $4 path $0  $4 args *0 \
                 *8 $4 name $10 timeseries $3 ver :80800 $4 path $0  $4 args *0 ",
                REDIS_VERSION.len()
            )
        );
        server.expect(&[
            ("HELLO x", "-ERR Protocol version is not an integer or out of range\r\n"),
            ("HELLO 3 BOGUS", "-ERR Syntax error in HELLO option 'BOGUS'\r\n"),
            ("HELLO 3 SETNAME \"a b\"", "-ERR Client names cannot contain spaces, newlines or special characters.\r\n"),
            ("CLIENT GETNAME", "$-1\r\n"),
        ]);
        assert!(server.run("HELLO 3").contains("proto\r\n:3\r\n"));
        assert_eq!(server.run("CLIENT GETNAME"), "_\r\n");
    }

    #[test]
    fn reset_restores_the_initial_state() {
        let mut server = TestServer::new();
        server.run("HELLO 3 SETNAME me");
        for line in ["CLIENT SETINFO lib-name lib", "CLIENT NO-TOUCH ON", "SELECT 4", "WATCH k", "MULTI", "RESET"] {
            assert!(server.run(line).starts_with('+'), "{line}");
        }
        let info = server.run("CLIENT INFO");
        assert!(
            info.contains(" name= ") && info.contains(" flags=N db=0 ") && info.contains(" lib-name=lib "),
            "{info}"
        );
        assert!(server.session(0).watched_keys().is_empty() && !server.session(0).no_touch);
        server.expect(&[("EXEC", "-ERR EXEC without MULTI\r\n"), ("CLIENT REPLY OFF", ""), ("PING", "")]);
        server.expect(&[
            ("RESET", "+RESET\r\n"),
            ("MONITOR", "+OK\r\n"),
            ("RESET", "+RESET\r\n"),
            ("PING", "+PONG\r\n"),
        ]);
        assert!(!server.engine.clients.has_monitors());
    }
}

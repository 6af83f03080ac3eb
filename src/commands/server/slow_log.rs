//! Handlers of SLOWLOG and COMMANDLOG.

use super::command::write_help;
use crate::base::number::parse_i64;
use crate::execution::context::{CommandResult, Cx};
use crate::metrics::slow_log::LogKind;
use crate::resp::ReplyError;

/// Default number of entries that SLOWLOG GET returns.
const COUNT_DEFAULT: usize = 10;

/// -1 means all entries.
fn parse_count(text: &[u8]) -> Result<usize, ReplyError> {
    let count = parse_i64(text).filter(|count| *count >= -1);
    let count = count.ok_or(ReplyError::new("ERR count should be greater than or equal to -1"))?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// Parses the type of COMMANDLOG. SLOWLOG has no such argument.
fn parse_kind(name: Option<&&[u8]>) -> Result<LogKind, ReplyError> {
    let Some(name) = name else { return Ok(LogKind::Slow) };
    let found = LogKind::ALL.into_iter().find(|kind| name.eq_ignore_ascii_case(kind.name().as_bytes()));
    found.ok_or(ReplyError::new("ERR type should be one of the following: slow, large-request, large-reply"))
}

/// SLOWLOG GET [count]
pub fn get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() > 3 { Err(cx.unknown_subcommand(args)) } else { get_of_kind(cx, args) }
}

/// COMMANDLOG GET count type
pub fn get_of_kind(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = args.get(2).map_or(Ok(COUNT_DEFAULT), |text| parse_count(text))?;
    let entries = cx.engine().statistics.command_log(parse_kind(args.get(3))?).newest(count);
    let reply = &mut cx.reply;
    reply.array(entries.len());
    for entry in &entries {
        reply.array(6);
        reply.integer(entry.id as i64);
        reply.integer(entry.unix_seconds as i64);
        reply.integer(entry.amount as i64);
        reply.array(entry.arguments.len());
        entry.arguments.iter().for_each(|argument| reply.bulk(argument));
        reply.bulk_text(&entry.peer);
        reply.bulk_text(&entry.client_name);
    }
    Ok(())
}

/// SLOWLOG LEN, COMMANDLOG LEN type
pub fn len(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.reply.integer(cx.engine().statistics.command_log(parse_kind(args.get(2))?).len() as i64);
    Ok(())
}

/// SLOWLOG RESET, COMMANDLOG RESET type
pub fn reset(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    cx.engine().statistics.command_log(parse_kind(args.get(2))?).clear();
    cx.reply.ok();
    Ok(())
}

/// SLOWLOG HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "SLOWLOG",
        &[
            "GET [<count>]",
            "    List the newest entries (default: 10, all: -1). An entry has an ID, a Unix time, a duration in us,",
            "    the arguments, and the address and the name of the client.",
            "LEN",
            "    Return the number of entries.",
            "RESET",
            "    Delete all entries.",
        ],
    );
    Ok(())
}

/// COMMANDLOG HELP
pub fn command_log_help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "COMMANDLOG",
        &[
            "GET <count> (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    List the newest entries of a log (all: -1). An entry has an ID, a Unix time, a duration in us or a size",
            "    in bytes, the arguments, and the address and the name of the client.",
            "LEN (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    Return the number of entries.",
            "RESET (SLOW|LARGE-REQUEST|LARGE-REPLY)",
            "    Delete all entries.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::execution::testing::TestServer;

    #[test]
    fn entries_and_their_limits() {
        let mut server = TestServer::with_config(|config| config.slowlog_log_slower_than = 0);
        server.run("CLIENT SETNAME me");
        server.run("SLOWLOG RESET");
        server.run("SET key value");
        let log = server.run("SLOWLOG GET 1");
        assert!(log.starts_with("*1\r\n*6\r\n:2\r\n:"), "{log}");
        assert!(
            log.ends_with("*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$5\r\nvalue\r\n$11\r\n127.0.0.1:1\r\n$2\r\nme\r\n"),
            "{log}"
        );
        let refused = "-ERR count should be greater than or equal to -1\r\n";
        server.expect(&[
            ("SLOWLOG GET -2", refused),
            ("SLOWLOG GET x", refused),
            ("SLOWLOG GET 0", "*0\r\n"),
            ("SLOWLOG LEN", ":6\r\n"),
            ("CONFIG SET slowlog-log-slower-than -1", "+OK\r\n"),
            ("SLOWLOG RESET", "+OK\r\n"),
            ("PING", "+PONG\r\n"),
            ("SLOWLOG GET -1", "*0\r\n"),
        ]);
        assert!(
            server.run("SLOWLOG GET 1 2").starts_with("-ERR unknown subcommand or wrong number of arguments for 'GET'")
        );
        assert!(server.run("SLOWLOG HELP").starts_with("*10\r\n+SLOWLOG "));
    }
}

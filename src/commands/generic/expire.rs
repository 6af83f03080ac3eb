//! Handlers of the commands that set, remove and return the expiry time of keys.

use crate::base::number::DecimalText;
use crate::commands::arguments::ArgumentReader;
use crate::engine::messages::notify::GENERIC;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::lazyfree;

/// Unit of a time argument.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimeUnit {
    Seconds,
    Milliseconds,
}

/// Options NX, XX, GT and LT of EXPIRE and similar commands.
#[derive(Clone, Copy, Default)]
struct KeyExpireConditions {
    if_no_expiry: bool,
    if_has_expiry: bool,
    if_later: bool,
    if_sooner: bool,
}

impl KeyExpireConditions {
    fn parse(args: &[&[u8]]) -> Result<KeyExpireConditions, ReplyError> {
        let mut conditions = KeyExpireConditions::default();
        let mut reader = ArgumentReader::from(args, 3);
        while !reader.is_done() {
            if reader.accept_word("NX") {
                conditions.if_no_expiry = true;
            } else if reader.accept_word("XX") {
                conditions.if_has_expiry = true;
            } else if reader.accept_word("GT") {
                conditions.if_later = true;
            } else if reader.accept_word("LT") {
                conditions.if_sooner = true;
            } else {
                let given = reader.next_bytes();
                reader.fail(ReplyError::with_quoted_bytes("ERR Unsupported option ", given, ""));
            }
        }
        reader.finish()?;
        if conditions.if_no_expiry && (conditions.if_has_expiry || conditions.if_later || conditions.if_sooner) {
            return Err(ReplyError::new("ERR NX and XX, GT or LT options at the same time are not compatible"));
        }
        if conditions.if_later && conditions.if_sooner {
            return Err(ReplyError::new("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(conditions)
    }

    /// Returns true if the expiry time may change to `expiry_ms`. A missing expiry time counts as later than any time.
    fn allow(self, current_ms: Option<u64>, expiry_ms: i64) -> bool {
        let current_ms = current_ms.map(|current_ms| current_ms as i64);
        !(self.if_no_expiry && current_ms.is_some()
            || self.if_has_expiry && current_ms.is_none()
            || self.if_later && current_ms.is_none_or(|current_ms| expiry_ms <= current_ms)
            || self.if_sooner && current_ms.is_some_and(|current_ms| expiry_ms >= current_ms))
    }
}

/// Converts `time` to milliseconds and adds `base_ms`. Returns `None` on overflow.
fn to_unix_ms(time: i64, unit: TimeUnit, base_ms: u64) -> Option<i64> {
    let time_ms = if unit == TimeUnit::Seconds { time.checked_mul(1000)? } else { time };
    time_ms.checked_add(base_ms as i64)
}

fn expire_generic(cx: &mut Cx<'_>, args: &[&[u8]], base_ms: u64, unit: TimeUnit) -> CommandResult {
    let conditions = KeyExpireConditions::parse(args)?;
    let mut reader = ArgumentReader::from(&args[..3], 2);
    let time = reader.next_i64();
    reader.finish()?;
    let expiry_ms = to_unix_ms(time, unit, base_ms).ok_or_else(|| ReplyError::invalid_expire(&cx.command.full_name))?;
    let key = args[1];
    let allowed = match cx.keyspace.peek(key) {
        Some(entry) => conditions.allow(entry.expiry_ms(), expiry_ms),
        None => false,
    };
    if allowed {
        if expiry_ms <= cx.keyspace.deleting_expiry_ms() as i64 {
            lazyfree::free_entry(cx.keyspace.remove(key));
            let lazy = cx.config().lazyfree_lazy_expire;
            cx.keyspace.effect.set(cx.keyspace.db, &[if lazy { b"UNLINK" } else { b"DEL" }, key]);
            cx.keyspace.notify(GENERIC, "del", key);
        } else {
            cx.keyspace.set_expiry(key, Some(expiry_ms as u64));
            cx.keyspace.notify(GENERIC, "expire", key);
            cx.keyspace.effect.set(cx.keyspace.db, &[b"PEXPIREAT", key, DecimalText::new(expiry_ms).as_bytes()]);
        }
    }
    cx.reply.integer(i64::from(allowed));
    Ok(())
}

/// EXPIRE key seconds [NX | XX | GT | LT]
pub fn expire(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    expire_generic(cx, args, cx.keyspace.wall_ms, TimeUnit::Seconds)
}

/// PEXPIRE key milliseconds [NX | XX | GT | LT]
pub fn pexpire(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    expire_generic(cx, args, cx.keyspace.wall_ms, TimeUnit::Milliseconds)
}

/// EXPIREAT key unix-time-seconds [NX | XX | GT | LT]
pub fn expireat(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    expire_generic(cx, args, 0, TimeUnit::Seconds)
}

/// PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]
pub fn pexpireat(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    expire_generic(cx, args, 0, TimeUnit::Milliseconds)
}

/// Replies with the expiry time of a key relative to `base_ms`. Replies -1 if the key does not expire, and -2 if there
/// is no key.
fn reply_expiry(cx: &mut Cx<'_>, key: &[u8], base_ms: u64, unit: TimeUnit) -> CommandResult {
    let value = match cx.keyspace.read_no_touch(key).map(|entry| entry.expiry_ms()) {
        None => -2,
        Some(None) => -1,
        Some(Some(expiry_ms)) => {
            let left_ms = expiry_ms.saturating_sub(base_ms) as i64;
            // Rounds to the nearest second. As `u64`, the sum cannot overflow.
            if unit == TimeUnit::Seconds { ((left_ms as u64 + 500) / 1000) as i64 } else { left_ms }
        }
    };
    cx.reply.integer(value);
    Ok(())
}

/// TTL key
pub fn ttl(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_expiry(cx, args[1], cx.keyspace.wall_ms, TimeUnit::Seconds)
}

/// PTTL key
pub fn pttl(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_expiry(cx, args[1], cx.keyspace.wall_ms, TimeUnit::Milliseconds)
}

/// EXPIRETIME key
pub fn expiretime(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_expiry(cx, args[1], 0, TimeUnit::Seconds)
}

/// PEXPIRETIME key
pub fn pexpiretime(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    reply_expiry(cx, args[1], 0, TimeUnit::Milliseconds)
}

/// PERSIST key
pub fn persist(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let expires = cx.keyspace.peek(args[1]).is_some_and(|entry| entry.expiry_ms().is_some());
    if expires {
        cx.keyspace.set_expiry(args[1], None);
        cx.keyspace.notify(GENERIC, "persist", args[1]);
    }
    cx.reply.integer(i64::from(expires));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::base::clock;
    use crate::execution::testing::TestServer;

    fn number(reply: String) -> i64 {
        reply.trim_start_matches(':').trim_end().parse().unwrap()
    }

    #[test]
    fn all_units_set_and_return_the_expiry() {
        let mut server = TestServer::new();
        server.expect(&[("SET k v", "+OK\r\n"), ("TTL k", ":-1\r\n"), ("PTTL none", ":-2\r\n")]);
        let far_seconds = clock::unix_ms() as i64 / 1000 + 1000;
        for (line, left_ms) in [
            ("EXPIRE k 100".to_owned(), 100_000),
            ("PEXPIRE k 50000".to_owned(), 50_000),
            (format!("EXPIREAT k {far_seconds}"), 1_000_000),
            (format!("PEXPIREAT k {far_seconds}000"), 1_000_000),
        ] {
            assert_eq!(server.run(&line), ":1\r\n", "{line}");
            let left = number(server.run("PTTL k"));
            assert!((left_ms - 2000..=left_ms).contains(&left), "{line}: {left}");
            assert!((left / 1000 - number(server.run("TTL k"))).abs() <= 1);
        }
        assert_eq!(number(server.run("EXPIRETIME k")), far_seconds);
        assert_eq!(number(server.run("PEXPIRETIME k")), far_seconds * 1000);
        server.expect(&[
            ("PERSIST k", ":1\r\n"),
            ("PERSIST k", ":0\r\n"),
            ("PERSIST none", ":0\r\n"),
            ("EXPIRETIME k", ":-1\r\n"),
            ("EXPIRE none 100", ":0\r\n"),
        ]);
    }

    #[test]
    fn conditions() {
        let mut server = TestServer::new();
        server.expect(&[
            ("SET k v", "+OK\r\n"),
            ("EXPIRE k 100 XX", ":0\r\n"),
            ("EXPIRE k 100 GT", ":0\r\n"),
            ("EXPIRE k 100 xx lt", ":0\r\n"),
            ("EXPIRE k 100 NX", ":1\r\n"),
            ("EXPIRE k 200 NX", ":0\r\n"),
            ("EXPIRE k 50 GT", ":0\r\n"),
            ("EXPIRE k 200 GT", ":1\r\n"),
            ("EXPIRE k 300 LT", ":0\r\n"),
            ("EXPIRE k 150 XX LT", ":1\r\n"),
            ("PERSIST k", ":1\r\n"),
            ("EXPIRE k 100 LT", ":1\r\n"),
            ("EXPIRE k 1 nx xx", "-ERR NX and XX, GT or LT options at the same time are not compatible\r\n"),
            ("EXPIRE k 1 GT LT", "-ERR GT and LT options at the same time are not compatible\r\n"),
            ("EXPIRE k x AB", "-ERR Unsupported option AB\r\n"),
        ]);
    }

    #[test]
    fn times_out_of_range() {
        let mut server = TestServer::new();
        for (line, name) in [
            ("EXPIRE k 9223372036854775807", "expire"),
            ("EXPIRE k -9223372036854775808", "expire"),
            ("EXPIREAT k 9223372036854775", ""),
            ("EXPIREAT k 9223372036854776", "expireat"),
            ("PEXPIRE k 9223372036854775807", "pexpire"),
            ("PEXPIREAT k 9223372036854775807", ""),
        ] {
            server.run("SET k v");
            let expected = match name {
                "" => ":1\r\n".to_owned(),
                name => format!("-ERR invalid expire time in '{name}' command\r\n"),
            };
            assert_eq!(server.run(line), expected, "{line}");
        }
        server.expect(&[
            ("PEXPIREAT k 9223372036854775807", ":1\r\n"),
            ("EXPIRETIME k", ":9223372036854776\r\n"),
            ("EXPIRE k 1.5", "-ERR value is not an integer or out of range\r\n"),
        ]);
    }

    #[test]
    fn effects_have_absolute_times_and_past_times_delete() {
        let mut server = TestServer::new();
        server.run("SET k v");
        server.effects();
        server.expect(&[("EXPIREAT k 4000000000 XX", ":0\r\n"), ("EXPIREAT k 4000000000 NX", ":1\r\n")]);
        assert_eq!(server.effects(), ["PEXPIREAT k 4000000000000"]);
        server.expect(&[("PERSIST k", ":1\r\n"), ("EXPIRE k -1", ":1\r\n"), ("EXISTS k", ":0\r\n")]);
        assert_eq!(server.effects(), ["PERSIST k", "DEL k"]);
    }
}

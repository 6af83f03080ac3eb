//! DEBUG subcommands that inspect or create keys.

use crate::base::digest::Digest;
use crate::base::key_slot::SlotId;
use crate::base::user_data;
use crate::commands::arguments::{parse_count, parse_integer};
use crate::execution::context::{CommandResult, Cx};
use crate::execution::replication::copy_check;
use crate::rdb::convert::to_rdb_value;
use crate::resp::ReplyError;
use crate::store::entry_table::CURSOR_END;
use crate::store::member_table::{MemberTable, TableItem};
use crate::store::set::SetRef;
use crate::store::slot::NO_EXPIRY_MS;
use crate::store::{DbIndex, Entry, EntryRef, StringEncoding, ValueType};
use crate::types::rdb::value::encoded_bytes;
use crate::types::{digest, redis_digest};

/// Calls `read` with the entry of `key`, even if it has expired. Fails if there is no entry, or its slot is refused.
fn with_entry<R>(cx: &mut Cx<'_>, key: &[u8], read: impl FnOnce(EntryRef<'_>) -> R) -> Result<R, ReplyError> {
    let (location, db, keyspace) = (cx.keyspace.locate(key), cx.keyspace.db, cx.keyspace.shared_keyspace());
    let found = cx.keyspace.slots.with_slot(location.slot, |slot| {
        let db = slot.db(db)?;
        db.find(location.hash, key).map(|at| keyspace.with_value(location.slot, db.entry(at), read))
    });
    cx.engine().slots.require_intact(location.slot)?;
    Ok(found.ok_or(ReplyError::NoSuchKey)??)
}

/// DEBUG OBJECT key
pub fn object(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let clock = cx.keyspace.access_clock();
    let config = cx.config();
    let line = with_entry(cx, key, |entry| {
        format!(
            "Value at:{:#x} refcount:1 encoding:{} serializedlength:{} lru:{} lru_seconds_idle:{}",
            entry.address(),
            entry.encoding_name(),
            encoded_bytes(&to_rdb_value(entry), config.rdbcompression),
            entry.lru(),
            clock.idle_seconds(entry.lru())
        )
    });
    cx.reply.simple(&line?);
    Ok(())
}

/// DEBUG SDSLEN key
pub fn string_lengths(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let line = with_entry(cx, key, |entry| {
        (entry.is_string() && entry.encoding_name() != "int").then(|| {
            let (key, value) = (entry.key().len(), entry.value().len());
            let value_bytes = entry.memory_bytes() - key;
            format!(
                "key_sds_len:{key}, key_sds_avail:0, key_zmalloc: {key}, val_sds_len:{value}, val_sds_avail:{}, \
                 val_zmalloc: {value_bytes}",
                value_bytes - value
            )
        })
    })?;
    cx.reply.simple(&line.ok_or(ReplyError::new("ERR Not an sds encoded string."))?);
    Ok(())
}

/// DEBUG LISTPACK key and DEBUG QUICKLIST key. Redis prints the bytes of the value; Cairn only logs its size.
pub fn log_size(cx: &mut Cx<'_>, key: &[u8], encoding: &str, name: &str) -> CommandResult {
    let found = with_entry(cx, key, |entry| (entry.encoding_name() == encoding).then(|| entry.memory_bytes()))?;
    let bytes = found.ok_or_else(|| ReplyError::Text(format!("ERR Not a {encoding} encoded object.").into()))?;
    tracing::info!("{name} of key {}: {bytes} bytes", user_data::shown(key));
    cx.reply.simple(&format!("{name} structure printed on stdout"));
    Ok(())
}

/// DEBUG DIGEST. Ignores expired keys that are not removed yet.
pub fn digest(cx: &mut Cx<'_>) -> CommandResult {
    let now_ms = cx.keyspace.now_ms();
    let keyspace = cx.keyspace.shared_keyspace();
    let hasher = keyspace.hasher();
    let (mut whole, mut outcome) = (Digest::default(), Ok(()));
    for id in SlotId::all() {
        cx.keyspace.slots.with_slot(id, |slot| {
            for (index, db) in slot.dbs() {
                let mut cursor = 0;
                while !db.is_empty() && cursor < CURSOR_END {
                    cursor = db.scan(cursor as u32, hasher, |entry| {
                        if !entry.is_expired(now_ms) {
                            outcome = outcome
                                .and(keyspace.with_value(id, entry, |it| whole.combine(digest::of_entry(index, it))));
                        }
                    });
                }
            }
        });
    }
    outcome?;
    cx.engine().slots.require_all_intact()?;
    cx.reply.simple(&whole.to_string());
    Ok(())
}

/// DEBUG DIGEST key [key ...]
pub fn digests(cx: &mut Cx<'_>, keys: &[&[u8]]) -> CommandResult {
    reply_digests(cx, keys, |entry| digest::of_value(entry).to_string())
}

/// DEBUG DIGEST-VALUE key [key ...]
pub fn redis_digests(cx: &mut Cx<'_>, keys: &[&[u8]]) -> CommandResult {
    reply_digests(cx, keys, redis_digest::of_value)
}

/// Replies with the digest of each value, or with zeros if a key does not exist.
fn reply_digests(cx: &mut Cx<'_>, keys: &[&[u8]], digest: fn(EntryRef<'_>) -> String) -> CommandResult {
    cx.reply.array(keys.len());
    for key in keys {
        let digest = match with_entry(cx, key, digest) {
            Err(ReplyError::NoSuchKey) => "0".repeat(40),
            found => found?,
        };
        cx.reply.simple(&digest);
    }
    Ok(())
}

/// DEBUG POPULATE count [prefix [size]]
pub fn populate(cx: &mut Cx<'_>, count: &[u8], rest: &[&[u8]]) -> CommandResult {
    let count = parse_count(count)?;
    let prefix = rest.first().copied().unwrap_or(b"key");
    let size = rest.get(1).map_or(Ok(0), |size| parse_count(size))?;
    let index = cx.keyspace.db;
    cx.engine().slots.require_all_intact()?;
    copy_check::begin_local_write(cx);
    for number in 0..count {
        let key = [prefix, b":", number.to_string().as_bytes()].concat();
        let mut value = format!("value:{number}").into_bytes();
        if size > 0 {
            value.resize(size, 0);
        }
        add_string(cx, index, &key, &value);
    }
    cx.reply.ok();
    Ok(())
}

/// Adds a string if the key does not exist.
fn add_string(cx: &mut Cx<'_>, index: DbIndex, key: &[u8], value: &[u8]) {
    let (location, now_ms, access) = (cx.keyspace.locate(key), cx.keyspace.wall_ms, cx.keyspace.new_key_lru());
    let keyspace = cx.keyspace.shared_keyspace();
    let immediate_propagator = cx.keyspace.pending_effects.propagator().filter(|_| !cx.keyspace.slots.has_any_locked());
    let (mut added, mut has_blocked_clients) = (false, false);
    cx.keyspace.slots.with_slot_for_change(location.slot, |slot| {
        let mut db = slot.db_mut(index);
        if db.find(location.hash, key).is_some() {
            return;
        }
        let entry = Entry::new_string(key, value, None, StringEncoding::Auto, access);
        db.insert(location.hash, entry);
        (added, has_blocked_clients) = (true, slot.touch_watched_key(index, key));
        keyspace.number_unlogged_change(slot);
        if let Some(propagator) = immediate_propagator {
            propagator.propagate(slot, location.slot, index, now_ms, &[b"SET", key, value]);
        }
    });
    if has_blocked_clients {
        cx.keyspace.notifications.signal_key_as_ready(index, key);
    }
    if added && cx.keyspace.slots.has_any_locked() {
        cx.keyspace.add_effect(location.slot, index, &[b"SET", key, value]);
    }
}

/// DEBUG HTSTATS db
pub fn table_stats(cx: &mut Cx<'_>, db: &[u8]) -> CommandResult {
    let number = parse_integer(db)?;
    let databases = cx.engine().keyspace.database_count();
    let index = DbIndex::try_from(number).ok().filter(|index| *index < databases);
    let index = index.ok_or(ReplyError::new("ERR Out of range database"))?;
    let (mut keys, mut expiring, mut bytes, mut tables, mut rehashing, mut largest) = (0, 0, 0, 0, 0, 0);
    let mut soonest_ms = NO_EXPIRY_MS;
    for id in SlotId::all() {
        cx.keyspace.slots.with_slot(id, |slot| {
            let Some(db) = slot.db(index).filter(|db| !db.is_empty()) else { return };
            keys += db.len();
            expiring += db.expiring_count();
            bytes += db.table_bytes();
            tables += 1;
            rehashing += usize::from(db.is_rehashing());
            largest = largest.max(db.len());
            soonest_ms = soonest_ms.min(db.earliest_expiry_ms());
        });
    }
    cx.engine().slots.require_all_intact()?;
    let soonest = if soonest_ms == NO_EXPIRY_MS { "never".to_owned() } else { soonest_ms.to_string() };
    cx.reply.verbatim(
        "txt",
        format!(
            "[Dictionary HT]\nnumber of elements: {keys}\ntables: {tables}\ntables changing size: {rehashing}\n\
             table bytes: {bytes}\nlargest table: {largest} elements\n[Expires HT]\nnumber of elements: {expiring}\n\
             soonest (lower bound): {soonest}\n"
        ),
    );
    Ok(())
}

/// DEBUG HTSTATS-KEY key
pub fn collection_stats(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let stats = with_entry(cx, key, |entry| match entry.value_type() {
        ValueType::Set => match SetRef::new(entry) {
            SetRef::Large(set) => Some(member_table_stats(set.table())),
            _ => None,
        },
        _ => None,
    });
    let not_one = ReplyError::new("ERR The value stored at the specified key is not represented using an hash table");
    cx.reply.verbatim("txt", &stats?.ok_or(not_one)?);
    Ok(())
}

fn member_table_stats<T: TableItem>(table: &MemberTable<T>) -> String {
    let ((places, segments), bytes) = (table.capacity(), table.memory_bytes());
    format!(
        "[Dictionary HT]\nnumber of elements: {}\nplaces: {places}\nsegments: {segments}\ntable bytes: {bytes}\n",
        table.len()
    )
}

#[cfg(test)]
mod tests {
    use crate::config::choices::ProtectedAction;
    use crate::execution::testing::TestServer;

    fn server() -> TestServer {
        TestServer::with_config(|config| config.enable_debug_command = ProtectedAction::Yes)
    }

    #[test]
    fn object_and_string_lengths() {
        let mut server = server();
        server.expect(&[("SET n 20000", "+OK\r\n"), ("DEBUG OBJECT none", "-ERR no such key\r\n")]);
        let line = server.run("DEBUG OBJECT n");
        assert!(line.starts_with("+Value at:0x"), "{line}");
        assert!(line.contains(" refcount:1 encoding:int serializedlength:3 lru:"), "{line}");
        assert!(line.ends_with(" lru_seconds_idle:0\r\n"), "{line}");
        server.run("SET n 20001");
        assert_eq!(server.run("DEBUG OBJECT n").split(' ').nth(1), line.split(' ').nth(1));
        server.run("SET n 7");
        assert!(server.run("DEBUG OBJECT n").contains(" refcount:1 "));
        assert_eq!(server.run("DEBUG SDSLEN n"), "-ERR Not an sds encoded string.\r\n");
        server.run("SET text hello");
        assert!(
            server
                .run("DEBUG SDSLEN text")
                .starts_with("+key_sds_len:4, key_sds_avail:0, key_zmalloc: 4, val_sds_len:5, ")
        );
        server.expect(&[
            ("DEBUG LISTPACK text", "-ERR Not a listpack encoded object.\r\n"),
            ("DEBUG LISTPACK none", "-ERR no such key\r\n"),
        ]);
        assert!(server.run("DEBUG OBJECT text").contains(" serializedlength:6 "));
    }

    #[test]
    fn digest_depends_on_the_data_only() {
        let (mut one, mut other) = (server(), server());
        assert_eq!(one.run("DEBUG DIGEST"), format!("+{}\r\n", "0".repeat(40)));
        for line in ["SET a 1", "SET b 2 PXAT 99999999999999", "SELECT 3", "SET a 3"] {
            one.run(line);
        }
        for line in ["SELECT 3", "SET a 3", "SELECT 0", "SET b 2 PXAT 99999999999999", "SET a 0", "SET a 1"] {
            other.run(line);
        }
        assert_eq!(one.run("DEBUG DIGEST"), other.run("DEBUG DIGEST"));
        other.run("SET b 2 PXAT 99999999999998");
        assert_ne!(one.run("DEBUG DIGEST"), other.run("DEBUG DIGEST"));
        other.run("SET copy 1");
        let values = other.run("DEBUG DIGEST a copy none");
        let values: Vec<&str> = values.lines().skip(1).collect();
        assert!(values[0] == values[1] && values[2] == format!("+{}", "0".repeat(40)), "{values:?}");
        assert_eq!(other.run("DEBUG DIGEST-VALUE"), "*0\r\n");
    }

    #[test]
    fn digests_of_values_are_those_of_redis() {
        let mut server = server();
        for line in [
            "SET string value",
            "SET number 12",
            "SET expiring value PX 99999999",
            "RPUSH list a 1 b",
            "SADD set 1 2 3",
            "SADD words a b",
            "ZADD zset 1 a 2 b -3 c",
            "ZADD fractions 0.1 a 1.5 b 1e30 c inf d",
            "HSET hash one 1 two 2",
            "XADD stream 5-1 name value other 12",
            "XADD stream 6-0 name value",
        ] {
            assert!(!server.run(line).starts_with('-'), "{line}");
        }
        // The expected digests come from Valkey 9.1. Redis 7.0 differs only for fractional numbers.
        let digests = [
            ("string", "d59ec93db87f4cd915db3cdf44bb63755bc4a635"),
            ("number", "655ac46b180ad2f61a3cee25f0b1780fa2ec879a"),
            ("expiring", "331b37c26446a68dd4cdd72701d1acee416ae7b6"),
            ("list", "d5f44352f6226abea9252dad248ef5de0d964396"),
            ("set", "2a462a3f51a1db89738ebbeef0c47ce1bbc85246"),
            ("words", "dd99329063ca0f1f28df2ac68d94b82fd95501c6"),
            ("zset", "a46a7d4171776b663248fd09d62916fece9fd099"),
            ("fractions", "4418cfac2d88c7793fe901bd72b1ca45c35d00dd"),
            ("hash", "94ddcc04810b6bac07ca7c2b900542f24eff34bb"),
            ("stream", "c0c3263cd633523a4e5a188253e16dd704de2524"),
        ];
        for (key, digest) in digests {
            assert_eq!(server.run(&format!("DEBUG DIGEST-VALUE {key}")), format!("*1\r\n+{digest}\r\n"), "{key}");
        }
    }

    #[test]
    fn populate_and_table_stats() {
        let mut server = server();
        server.run("SET key:1 mine");
        server.expect(&[
            ("DEBUG POPULATE 3", "+OK\r\n"),
            ("DEBUG POPULATE 2 p 3", "+OK\r\n"),
            ("DBSIZE", ":5\r\n"),
            ("GET key:1", "$4\r\nmine\r\n"),
            ("GET key:2", "$7\r\nvalue:2\r\n"),
            ("GET p:0", "$3\r\nval\r\n"),
            ("DEBUG POPULATE -1", "-ERR value is out of range, must be positive\r\n"),
            ("DEBUG HTSTATS 99", "-ERR Out of range database\r\n"),
        ]);
        assert_eq!(server.effects().len(), 5);
        assert!(server.run("DEBUG HTSTATS 0").contains("number of elements: 5\n"));
    }
}

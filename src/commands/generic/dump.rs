//! Handlers of DUMP and RESTORE.

use std::sync::atomic::Ordering;

use super::put_new_key;
use crate::base::number::DecimalText;
use crate::base::user_data;
use crate::commands::arguments::ArgumentReader;
use crate::commands::sketch;
use crate::config::choices::VersionCheck;
use crate::engine::memory::eviction::clock_format;
use crate::engine::messages::notify::GENERIC;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::rebuild_commands::prepare_rebuild_effect;
use crate::rdb::chosen_peer;
use crate::rdb::convert::{from_rdb_value, to_rdb_value};
use crate::rdb::payload::{self, PayloadBuffer, PayloadError};
use crate::resp::{ErrorClass, ReplyError};
use crate::store::access_clock::ClockFormat;
use crate::store::encoding_limits::EncodingLimits;
use crate::store::lazyfree;
use crate::types::features::{Feature, FeatureSet};

const TARGET_EXISTS: ReplyError = ReplyError::of_class(ErrorClass::Data, "BUSYKEY Target key name already exists.");
/// RESTORE accepts strings of this length in a payload, even if `proto-max-bulk-len` is lower. The reason is that such
/// a string can be compressed, or contain many elements.
const UNPACKED_BYTES_MAX: u64 = 1 << 30;

/// Returns the features of a receiver of payloads that this server does not know.
pub(super) fn configured_peer(cx: &Cx<'_>) -> FeatureSet {
    chosen_peer(cx.config().rdb_dialect).unwrap_or(FeatureSet::REDIS_FORMAT)
}

/// DUMP key
pub fn dump(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let compressing = cx.config().rdbcompression;
    let peer = configured_peer(cx);
    match cx.keyspace.read(args[1]) {
        Some(entry) => cx.reply.bulk(&payload::encode_for(peer, to_rdb_value(entry.load()?), compressing)),
        None => cx.reply.null(),
    }
    Ok(())
}

/// Options of RESTORE after the payload.
#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absolute_ttl: bool,
    idle_seconds: Option<i64>,
    frequency: Option<u8>,
}

impl RestoreOptions {
    fn parse(args: &[&[u8]]) -> Result<RestoreOptions, ReplyError> {
        let mut options = RestoreOptions::default();
        let mut reader = ArgumentReader::from(args, 4);
        while !reader.is_done() {
            if reader.accept_word("REPLACE") {
                options.replace = true;
            } else if reader.accept_word("ABSTTL") {
                options.absolute_ttl = true;
            } else if options.frequency.is_none() && reader.accept_option("IDLETIME") {
                let idle_seconds = reader.next_i64();
                if idle_seconds < 0 {
                    reader.fail(ReplyError::new("ERR Invalid IDLETIME value, must be >= 0"));
                }
                options.idle_seconds = Some(idle_seconds);
            } else if options.idle_seconds.is_none() && reader.accept_option("FREQ") {
                let frequency = reader.next_i64();
                options.frequency = u8::try_from(frequency).ok();
                if options.frequency.is_none() {
                    reader.fail(ReplyError::new("ERR Invalid FREQ value, must be >= 0 and <= 255"));
                }
            } else {
                reader.fail(ReplyError::Syntax);
            }
        }
        reader.finish().map(|()| options)
    }

    /// Returns the access data of the new key: an LRU clock or an LFU counter. Ignores FREQ and IDLETIME if the
    /// eviction policy does not store them.
    fn access(&self, cx: &Cx<'_>) -> u32 {
        let clock = cx.keyspace.access_clock();
        match (clock_format(cx.config()), self.idle_seconds, self.frequency) {
            (ClockFormat::Lfu(_), _, Some(frequency)) => clock.with_counter(frequency),
            (ClockFormat::Lru, Some(idle_seconds), _) => clock.with_idle_seconds(idle_seconds as u64),
            _ => clock.for_new_key(),
        }
    }
}

fn payload_error(error: PayloadError, key: &[u8]) -> ReplyError {
    match error {
        PayloadError::VersionOrChecksum => ReplyError::new("ERR DUMP payload version or checksum are wrong"),
        PayloadError::Format => {
            tracing::warn!("RESTORE refused a payload because its integrity check failed.");
            ReplyError::new("ERR Bad data format")
        }
        PayloadError::NoRoom => cairn_sketch::Error::NoRoom.into(),
        PayloadError::UnsupportedType(name) => {
            tracing::warn!("RESTORE refused the key \"{}\", which has the type '{name}'.", user_data::shown(key));
            ReplyError::Text(format!("ERR Bad data format: value type '{name}' is not supported yet").into())
        }
    }
}

/// RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]
pub fn restore(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let options = RestoreOptions::parse(args)?;
    let key = args[1];
    if cx.keyspace.exists(key) && !options.replace {
        return Err(TARGET_EXISTS);
    }
    let mut reader = ArgumentReader::from(&args[..3], 2);
    let ttl_ms = reader.next_i64();
    if ttl_ms < 0 {
        reader.fail(ReplyError::new("ERR Invalid TTL value, must be >= 0"));
    }
    reader.finish()?;
    let mut buffer = PayloadBuffer::with_limits(EncodingLimits::from_config(cx.config()));
    buffer.limit_sketches(sketch::restored_bytes_max(cx));
    buffer.accepts_any_version = cx.config().rdb_version_check == VersionCheck::Relaxed;
    let corrected = cx
        .engine()
        .debug
        .skip_checksum_validation
        .load(Ordering::Relaxed)
        .then(|| payload::with_valid_checksum(args[3]));
    let payload = corrected.as_deref().unwrap_or(args[3]);
    let string_bytes_max = cx.string_bytes_max().max(UNPACKED_BYTES_MAX);
    let value = payload::decode(payload, string_bytes_max, &mut buffer).map_err(|error| payload_error(error, key))?;

    // An error for a sum that overflows would stop the MIGRATE of a key with the latest possible expiry.
    let base_ms = if options.absolute_ttl { 0 } else { cx.keyspace.wall_ms as i64 };
    let expiry_ms = (ttl_ms != 0).then(|| ttl_ms.saturating_add(base_ms));
    match expiry_ms {
        Some(expiry_ms) if expiry_ms <= cx.keyspace.deleting_expiry_ms() as i64 => {
            // The new key would already be expired, so it is not created. REPLACE still removes the old key.
            if options.replace
                && let Some(replaced) = cx.keyspace.remove(key)
            {
                lazyfree::free_entry(replaced);
                let lazy = cx.config().lazyfree_lazy_server_del;
                cx.keyspace.effect.set(cx.keyspace.db, &[if lazy { b"UNLINK" } else { b"DEL" }, key]);
                cx.keyspace.notify(GENERIC, "del", key);
            }
        }
        _ => {
            let access = options.access(cx);
            let entry = from_rdb_value(key, value, expiry_ms.map(|expiry_ms| expiry_ms as u64), access);
            // A replica of another kind or version may refuse a non-portable payload. In this case, propagate commands
            // that rebuild the value.
            let mut rebuild_effect = None;
            if !buffer.was_portable() {
                rebuild_effect = Some(prepare_rebuild_effect(cx, entry.view(), cx.keyspace.db, key));
            }
            if let Some(feature) = Feature::of_entry(entry.view()) {
                cx.engine().begin_newer_write(feature, cx.session)?;
            }
            put_new_key(&mut cx.keyspace, entry, key);
            cx.keyspace.notify(GENERIC, "restore", key);
            let expiry = expiry_ms.filter(|_| !options.absolute_ttl).map(DecimalText::new);
            if let Some(commands) = rebuild_effect {
                cx.keyspace.effect.extend(commands);
            } else if expiry.is_some() || corrected.is_some() {
                let mut effect = [&[&b"RESTORE"[..]], &args[1..]].concat();
                // Replicas and recovery check the checksum, so the effect contains the corrected payload.
                effect[3] = payload;
                if let Some(expiry) = &expiry {
                    effect[2] = expiry.as_bytes();
                    effect.push(b"ABSTTL");
                }
                cx.keyspace.effect.set(cx.keyspace.db, &effect);
            }
        }
    }
    cx.reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use crate::config::choices::MaxmemoryPolicy;
    use crate::execution::testing::TestServer;
    use crate::rdb::RdbValue;
    use crate::rdb::payload::encode;

    /// Returns the content of a bulk reply.
    fn bulk(reply: &[u8]) -> &[u8] {
        let start = reply.windows(2).position(|pair| pair == b"\r\n").expect("a header") + 2;
        &reply[start..reply.len() - 2]
    }

    fn restore(server: &mut TestServer, key: &str, ttl: &str, payload: &[u8], options: &str) -> String {
        let mut args = vec![b"RESTORE", key.as_bytes(), ttl.as_bytes(), payload];
        args.extend(options.split_whitespace().map(str::as_bytes));
        String::from_utf8(server.call(&args)).unwrap()
    }

    #[test]
    fn times_do_not_overflow() {
        let (mut server, payload) = (TestServer::new(), encode(RdbValue::String(b"v"), false));
        let longest = i64::MAX.to_string();
        assert_eq!(restore(&mut server, "k", &longest, &payload, "IDLETIME 4294967296"), "+OK\r\n");
        let idle_seconds: u32 = server.run("OBJECT IDLETIME k")[1..].trim_end().parse().unwrap();
        assert!(idle_seconds > 8_000_000, "{idle_seconds}");
        assert_eq!(server.run("PEXPIRETIME k"), format!(":{longest}\r\n"));
    }

    #[test]
    fn restore_recreates_a_dumped_value() {
        let mut server = TestServer::new();
        let words = b"words and ".repeat(100);
        for value in [&b""[..], b"x", b"-129", b"00012", b"\0\r\n\xff", &words] {
            server.call(&[b"SET", b"a", value]);
            let dumped = server.call(&[b"DUMP", b"a"]);
            assert_eq!(bulk(&dumped), encode(RdbValue::String(value), true));
            assert_eq!(restore(&mut server, "b", "0", bulk(&dumped), "replace"), "+OK\r\n");
            assert_eq!(bulk(&server.call(&[b"GET", b"b"])), value);
            assert_eq!(server.run("OBJECT ENCODING a"), server.run("OBJECT ENCODING b"));
        }
        server.expect(&[("DUMP none", "$-1\r\n"), ("TTL b", ":-1\r\n")]);
        let mut plain = TestServer::with_config(|config| config.rdbcompression = false);
        plain.call(&[b"SET", b"a", &words]);
        assert!(plain.call(&[b"DUMP", b"a"]).len() > words.len());
    }

    #[test]
    fn first_error_is_returned() {
        let mut server = TestServer::new();
        server.run("SET taken 1");
        let payload = encode(RdbValue::String(b"v"), true);
        for (key, ttl, payload, options, error) in [
            ("taken", "x", &b"?"[..], "NOSUCH", "-ERR syntax error"),
            ("taken", "x", b"?", "IDLETIME", "-ERR syntax error"),
            ("taken", "x", b"?", "IDLETIME 1 FREQ 1", "-ERR syntax error"),
            ("taken", "x", b"?", "FREQ 1 IDLETIME 1", "-ERR syntax error"),
            ("taken", "x", b"?", "IDLETIME x", "-ERR value is not an integer or out of range"),
            ("taken", "x", b"?", "IDLETIME -1 NOSUCH", "-ERR Invalid IDLETIME value, must be >= 0"),
            ("taken", "x", b"?", "FREQ 256", "-ERR Invalid FREQ value, must be >= 0 and <= 255"),
            ("taken", "x", b"?", "FREQ -1", "-ERR Invalid FREQ value, must be >= 0 and <= 255"),
            ("taken", "x", b"?", "ABSTTL", "-BUSYKEY Target key name already exists."),
            ("free", "x", b"?", "", "-ERR value is not an integer or out of range"),
            ("taken", "-1", b"?", "REPLACE", "-ERR Invalid TTL value, must be >= 0"),
            ("taken", "0", b"?", "REPLACE", "-ERR DUMP payload version or checksum are wrong"),
            ("free", "0", &payload[..payload.len() - 1], "", "-ERR DUMP payload version or checksum are wrong"),
        ] {
            assert_eq!(restore(&mut server, key, ttl, payload, options), format!("{error}\r\n"), "{ttl} {options}");
        }
        assert_eq!(server.run("GET taken"), "$1\r\n1\r\n");
        assert_eq!(server.effects(), ["SET taken 1"]);
    }

    #[test]
    fn effect_has_the_corrected_checksum() {
        let mut server = TestServer::new();
        let payload = encode(RdbValue::String(b"7"), true);
        let mut damaged = payload.clone();
        damaged[payload.len() - 1] ^= 1;
        let refused = "-ERR DUMP payload version or checksum are wrong\r\n";
        assert_eq!(restore(&mut server, "a", "0", &damaged, ""), refused);
        server.engine.debug.skip_checksum_validation.store(true, Ordering::Relaxed);
        assert_eq!(restore(&mut server, "a", "0", &damaged, ""), "+OK\r\n");
        assert_eq!(restore(&mut server, "b", "0", b"", ""), refused);
        let effects = server.captured_effects();
        assert_eq!((effects.len(), &effects[0].command[3]), (1, &payload));
    }

    #[test]
    fn effects_of_valkey_payloads_are_valid_for_all_replicas() {
        let mut server = TestServer::new();
        // Payloads of Valkey 9.1: a hash whose field "f" expires, and a string.
        let hash = b"\x16\x01\x01f\x01v\x00\x40\x94\x52\xa3\x03\x00\x00P\x00\x95\x39\x71\xd0\xcc\x3d\x26C";
        let string = b"\x00\xc0\x0cP\x00\xf3\x00\x31\xc0\xc2V\xdb\x21";
        assert_eq!(restore(&mut server, "h", "0", hash, ""), "+OK\r\n");
        server.expect(&[("HPEXPIRETIME h FIELDS 1 f", "*1\r\n:4000000000000\r\n")]);
        assert_eq!(server.effects(), ["begin", "DEL h", "HSET h f v", "HPEXPIREAT h 4000000000000 FIELDS 1 f", "end"]);
        assert_eq!(restore(&mut server, "s", "0", string, ""), "+OK\r\n");
        assert_eq!(server.effects(), ["SET s 12"]);
    }

    #[test]
    fn effects_have_absolute_expiry_times() {
        let mut server = TestServer::new();
        let payload = encode(RdbValue::String(b"7"), true);
        let effect_start = |effect: &[Vec<u8>]| String::from_utf8(effect[..3].join(&b' ')).unwrap();
        assert_eq!(restore(&mut server, "a", "0", &payload, ""), "+OK\r\n");
        assert_eq!(restore(&mut server, "a", "4000000000000", &payload, "REPLACE ABSTTL FREQ 3"), "+OK\r\n");
        server.expect(&[("PEXPIRETIME a", ":4000000000000\r\n")]);
        let effects = server.captured_effects();
        assert_eq!(effects[0].command[1..], [&b"a"[..], b"0", &payload]);
        assert_eq!(effect_start(&effects[1].command), "RESTORE a 4000000000000");
        assert_eq!(effects[1].command[4..].join(&b' '), b"REPLACE ABSTTL FREQ 3");

        assert_eq!(restore(&mut server, "b", "100000", &payload, "IDLETIME 5"), "+OK\r\n");
        let expiry = server.run("PEXPIRETIME b").trim_matches([':', '\r', '\n']).to_owned();
        let effects = server.captured_effects();
        assert_eq!(effect_start(&effects[0].command), format!("RESTORE b {expiry}"));
        assert_eq!(effects[0].command[4..].join(&b' '), b"IDLETIME 5 ABSTTL");

        // If the time is in the past, no key is created. With REPLACE, an existing key is removed.
        for ttl in ["1", "1000"] {
            assert_eq!(restore(&mut server, "none", ttl, &payload, "ABSTTL"), "+OK\r\n");
            assert_eq!(restore(&mut server, "none", ttl, &payload, "ABSTTL REPLACE"), "+OK\r\n");
        }
        assert!(server.captured_effects().is_empty());
        assert_eq!(restore(&mut server, "a", "1", &payload, "ABSTTL REPLACE"), "+OK\r\n");
        server.expect(&[("EXISTS a none", ":0\r\n")]);
        assert_eq!(server.effects(), ["DEL a"]);
        server.insert_expired(0, "old");
        assert_eq!(restore(&mut server, "old", "0", &payload, ""), "+OK\r\n");
        assert_eq!(server.effects()[..2], ["begin", "DEL old"]);
    }

    #[test]
    fn idletime_and_freq_depend_on_the_policy() {
        let payload = encode(RdbValue::String(b"v"), true);
        let mut server = TestServer::new();
        restore(&mut server, "a", "0", &payload, "IDLETIME 1000");
        server.expect(&[("OBJECT IDLETIME a", ":1000\r\n")]);
        restore(&mut server, "a", "0", &payload, "REPLACE FREQ 100");
        server.expect(&[("OBJECT IDLETIME a", ":0\r\n")]);
        let mut server = TestServer::with_config(|config| config.maxmemory_policy = MaxmemoryPolicy::AllkeysLfu);
        restore(&mut server, "a", "0", &payload, "FREQ 100");
        server.expect(&[("OBJECT FREQ a", ":100\r\n")]);
    }
}

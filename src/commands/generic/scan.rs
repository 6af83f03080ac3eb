//! Handlers of SCAN, RANDOMKEY and DBSIZE.
//!
//! These commands visit one slot after the other and lock only the slot that they visit. So they do not block other
//! clients for long. A cursor of SCAN is a slot and a position in hash order. All tables keep their keys in hash order.
//! So SCAN returns a key exactly once if the key exists during the whole scan.
//!
//! A refused (damaged) slot seems empty. So these commands fail if their reply could lack a key of such a slot.

use super::scan_options::{ExtraOption, ScanOptions, parse_cursor, reply_scan};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::slot_set::SlotSet;
use crate::engine::command_keyspace::Rerun;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyWriter;
use crate::store::entry_table::SHORT_CURSOR_BITS;

const SLOT_BITS: u32 = SLOT_COUNT.trailing_zeros();
const FINGERPRINT_SHIFT: u32 = SLOT_BITS + SHORT_CURSOR_BITS;
/// With this length, a cursor stays below 2^53, which JavaScript can hold.
const FINGERPRINT_BITS: u32 = 53 - FINGERPRINT_SHIFT;

/// Position of a scan. Clients see it as one number:
///
/// - bits 0 to 13: `slot`
/// - bits 14 to 30: the high 17 bits of `position`
/// - bits 31 to 45: the low 15 bits of `position`
///
/// Only very large tables use the last part; see [`SHORT_CURSOR_BITS`]. So a cursor normally fits in an `i32`.
///
/// A position means nothing to a server with another hash function. So on `standalone-port`, the last part is a
/// fingerprint of this function. If it differs, the scan repeats the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ScanCursor {
    slot: u16,
    position: u32,
}

impl ScanCursor {
    const LOW_BITS: u32 = u32::BITS - SHORT_CURSOR_BITS;

    fn decode(number: u64) -> ScanCursor {
        let high = (number >> SLOT_BITS) as u32 & ((1 << SHORT_CURSOR_BITS) - 1);
        let low = (number >> (SLOT_BITS + SHORT_CURSOR_BITS)) as u32 & ((1 << ScanCursor::LOW_BITS) - 1);
        ScanCursor { slot: (number % SLOT_COUNT as u64) as u16, position: high << ScanCursor::LOW_BITS | low }
    }

    fn encode(self) -> u64 {
        let (high, low) = (self.position >> ScanCursor::LOW_BITS, self.position & ((1 << ScanCursor::LOW_BITS) - 1));
        (u64::from(low) << SHORT_CURSOR_BITS | u64::from(high)) << SLOT_BITS | u64::from(self.slot)
    }
}

/// Fails if a refused slot could have keys of the reply. `only` is the result of `Placement::slot_of_pattern`.
pub(super) fn require_complete(cx: &Cx<'_>, only: Option<SlotId>) -> CommandResult {
    let slots = &cx.engine().slots;
    only.map_or_else(|| slots.require_all_intact(), |slot| slots.require_intact(slot))
}

/// The keys for one reply of SCAN or CLUSTERSCAN.
#[derive(Default)]
pub(in crate::commands) struct ScanPage {
    /// Number of visited keys.
    seen: usize,
    pub found: usize,
    /// The matching keys, as replies.
    pub keys: Vec<u8>,
}

impl ScanPage {
    pub fn is_full(&self, options: &ScanOptions<'_>) -> bool {
        self.seen >= options.count
    }

    /// Adds some keys of a slot. Returns the next position, or `None` at the end of the slot.
    pub fn scan_slot(&mut self, cx: &mut Cx<'_>, options: &ScanOptions<'_>, slot: SlotId, from: u32) -> Option<u32> {
        let (now_ms, mut expired) = (cx.keyspace.now_ms(), Vec::new());
        let mut bulks = ReplyWriter::new(&mut self.keys, cx.reply.protocol);
        let next = cx.keyspace.scan_slot(slot, from, options.count - self.seen, |entry| {
            self.seen += 1;
            if entry.is_expired(now_ms) {
                expired.push(entry.key().to_vec());
            } else if options.matches_key(entry) {
                self.found += 1;
                bulks.bulk(entry.key());
            }
        });
        cx.keyspace.delete_expired_keys(slot, &expired);
        next
    }
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]
pub fn scan(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let number = parse_cursor(args[1])?;
    let options = ScanOptions::parse(&args[2..], ExtraOption::Type)?;
    let only = cx.keyspace.placement().slot_of_pattern(options.pattern.unwrap_or(b"*"));
    let mut page = ScanPage::default();
    let next = match cx.session.is_standalone() {
        true => scan_with_fingerprint(cx, number, &options, only, &mut page),
        false => scan_slots(cx, ScanCursor::decode(number), &options, (only, SLOT_COUNT as u16), &mut page)
            .map_or(0, ScanCursor::encode),
    };
    require_complete(cx, only)?;
    reply_scan(&mut cx.reply, next, page.found, &page.keys);
    Ok(())
}

/// Fills the page with the keys of the slots before `end`. Returns the next cursor, or `None` after the last slot.
fn scan_slots(
    cx: &mut Cx<'_>,
    cursor: ScanCursor,
    options: &ScanOptions<'_>,
    (only, end): (Option<SlotId>, u16),
    page: &mut ScanPage,
) -> Option<ScanCursor> {
    let (mut number, mut position) = (cursor.slot, Some(cursor.position));
    while !page.is_full(options) {
        let Some(id) = SlotId::new(number).filter(|_| number < end) else { break };
        let Some(from) = position.filter(|_| only.is_none_or(|only| only == id)) else {
            let next = match only {
                Some(only) => Some(only.number()).filter(|only| *only > number).unwrap_or(SLOT_COUNT as u16),
                None => {
                    let mut used = cx.engine().keyspace.slots_of(cx.keyspace.db).with_keys.iter_from(id.index() + 1);
                    used.next().map_or(end, |next| next.number().min(end))
                }
            };
            (number, position) = (next, Some(0));
            continue;
        };
        position = page.scan_slot(cx, options, id, from);
    }
    let slot = SlotId::new(number + u16::from(position.is_none()))?.number();
    Some(ScanCursor { slot, position: position.unwrap_or(0) })
}

/// Scans for a client of `standalone-port`, up to the first slot that this node lacks. Returns the next cursor.
fn scan_with_fingerprint(
    cx: &mut Cx<'_>,
    number: u64,
    options: &ScanOptions<'_>,
    only: Option<SlotId>,
    page: &mut ScanPage,
) -> u64 {
    let cluster = &cx.engine().cluster;
    let fingerprint = cx.engine().keyspace.hasher().hash(b"cursor") >> (u64::BITS - FINGERPRINT_BITS);
    let known_bits = if number >> FINGERPRINT_SHIFT == fingerprint { FINGERPRINT_SHIFT } else { SLOT_BITS };
    let mut cursor = ScanCursor::decode(number % (1 << known_bits));
    let count = cluster.topology_count();
    let topology = cluster
        .topology()
        .filter(|_| cluster.is_routed() && (!cx.in_exec || cx.session.runs_part && !cx.session.in_script));
    let is_served = |slot: SlotId| topology.as_ref().is_none_or(|topology| topology.has_whole_slot(slot));
    if let Some(only) = only.filter(|only| only.number() > cursor.slot) {
        if !is_served(only) {
            return only.number().into();
        }
        cursor = ScanCursor { slot: only.number(), position: 0 };
    }
    let lacking = topology.as_ref().map(|topology| SlotSet::all().without(&topology.whole_slots()));
    let end =
        lacking.and_then(|lacking| lacking.first_from(cursor.slot.into())).map_or(SLOT_COUNT as u16, SlotId::number);
    let is_applied = !cluster.is_topology_new() && !cx.engine().is_replica();
    let mut next = scan_slots(cx, cursor, options, (only, end), page);
    // The low bits of a position have no place in the cursor.
    let short = |position: u32| position >> ScanCursor::LOW_BITS << ScanCursor::LOW_BITS;
    if let Some(ScanCursor { slot, position: first }) = next.filter(|next| next.position != short(next.position)) {
        let (id, mut position) = (SlotId::new(slot).expect("the slot of a cursor"), Some(first));
        while let Some(from) = position.filter(|position| short(*position) == short(first)) {
            page.seen = options.count - 1;
            position = page.scan_slot(cx, options, id, from);
        }
        let slot = SlotId::new(slot + u16::from(position.is_none()));
        next = slot.map(|slot| ScanCursor { slot: slot.number(), position: short(position.unwrap_or(0)) });
    }
    if topology.is_some() && (end == cursor.slot || !is_applied || cluster.topology_count() != count) {
        // A part of a transaction cannot run again, so the client repeats this step.
        if cx.in_exec {
            return if number == 0 { fingerprint << FINGERPRINT_SHIFT } else { number };
        }
        cx.keyspace.slots.rerun = Some(Rerun::Elsewhere);
    }
    next.map_or(0, |next| next.encode() | if next.position == 0 { 0 } else { fingerprint << FINGERPRINT_SHIFT })
}

/// RANDOMKEY
pub fn randomkey(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let key = cx.keyspace.random_key();
    let slots = &cx.keyspace.slots;
    if key.is_none() && !slots.has_all_locked() && !slots.waits_for_locks && cx.keyspace.key_count() > 0 {
        // Other clients may have renamed all keys during the search. So the request runs again with all slots.
        cx.keyspace.slots.rerun = Some(Rerun::MissedSlot);
    }
    require_complete(cx, None)?;
    cx.reply.bulk_or_null(key.as_deref());
    Ok(())
}

/// DBSIZE
pub fn dbsize(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let count = cx.keyspace.key_count();
    require_complete(cx, None)?;
    cx.reply.integer(count as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::execution::testing::TestServer;

    /// Returns the cursor and the keys of a SCAN reply.
    fn parse_scan_reply(reply: &str) -> (u64, Vec<String>) {
        let lines: Vec<&str> = reply.split("\r\n").collect();
        let keys = lines[4..].chunks_exact(2).map(|pair| pair[1].to_owned()).collect();
        (lines[2].parse().unwrap(), keys)
    }

    fn scan_all(server: &mut TestServer, options: &str) -> (Vec<String>, usize) {
        let (mut cursor, mut keys, mut calls) = (0, Vec::new(), 0);
        loop {
            let (next, found) = parse_scan_reply(&server.run(&format!("SCAN {cursor} {options}")));
            keys.extend(found);
            calls += 1;
            if next == 0 {
                return (keys, calls);
            }
            cursor = next;
        }
    }

    fn server_with_keys(count: usize) -> TestServer {
        let mut server = TestServer::new();
        for number in 0..count {
            assert_eq!(server.run(&format!("SET key:{number} v")), "+OK\r\n");
        }
        server
    }

    #[test]
    fn cursors_fit_into_31_bits() {
        for (cursor, number) in [
            (ScanCursor { slot: 0, position: 0 }, 0),
            (ScanCursor { slot: 5, position: 0 }, 5),
            (ScanCursor { slot: 5, position: 1 << 15 }, 1 << 14 | 5),
            (ScanCursor { slot: 16383, position: 0xffff_8000 }, (1 << 31) - 1),
            (ScanCursor { slot: 1, position: 0xffff_8001 }, 1 << 31 | 0x7fff_c001),
            (ScanCursor { slot: 16383, position: u32::MAX }, (1 << 46) - 1),
        ] {
            assert_eq!(cursor.encode(), number, "{cursor:?}");
            assert_eq!(ScanCursor::decode(number), cursor);
        }
        let mut server = TestServer::new();
        (0..5000).for_each(|number| drop(server.run(&format!("SET {{tag}}{number} v"))));
        let (mut cursor, mut seen) = (0, 0);
        loop {
            let (next, found) = parse_scan_reply(&server.run(&format!("SCAN {cursor} COUNT 1")));
            assert!(next < 1 << 31, "{next}");
            (cursor, seen) = (next, seen + found.len());
            if next == 0 {
                break;
            }
            // The cursor stays short while the table grows and shrinks.
            server.run(&format!("SET {{tag}}new{seen} v"));
            server.run(&format!("DEL {{tag}}new{}", seen / 2));
        }
        assert!(seen >= 5000);
    }

    #[test]
    fn scan_returns_every_key_once() {
        let mut server = server_with_keys(2000);
        for (options, calls) in
            [("", 180..=201), ("COUNT 100", 18..=21), ("COUNT 1", 1300..=2001), ("COUNT 5000", 1..=1)]
        {
            let (keys, made) = scan_all(&mut server, options);
            assert_eq!(keys.len(), 2000, "{options}");
            assert_eq!(keys.into_iter().collect::<BTreeSet<_>>().len(), 2000);
            assert!(calls.contains(&made), "{options}: {made}");
        }
        for number in 0..3000 {
            server.run(&format!("SET {{tag}}{number} v"));
        }
        assert_eq!(scan_all(&mut server, "COUNT 7").0.len(), 5000);
        assert_eq!(scan_all(&mut server, "MATCH {tag}* COUNT 1000").0.len(), 3000);
        assert_eq!(scan_all(&mut server, "MATCH key:19?").0.len(), 10);
        assert_eq!(scan_all(&mut server, "MATCH key:19").0, ["key:19"]);
        assert_eq!(scan_all(&mut server, "TYPE STRING COUNT 1000").0.len(), 5000);
        assert_eq!(scan_all(&mut server, "TYPE nosuch").0.len(), 0);
    }

    #[test]
    fn scan_arguments() {
        let mut server = server_with_keys(1);
        for cursor in ["0", " 0", "-0", "+0", "00"] {
            assert_eq!(parse_scan_reply(&server.run(&format!("SCAN '{cursor}'"))).1.len(), 1, "{cursor}");
        }
        for cursor in ["+18446744073709551615", "18446744073709551615"] {
            assert_eq!(parse_scan_reply(&server.run(&format!("SCAN {cursor}"))).0, 0, "{cursor}");
        }
        for cursor in ["x", "1x", "'1 '", "-", "-1", "''", "18446744073709551616"] {
            assert_eq!(server.run(&format!("SCAN {cursor}")), "-ERR invalid cursor\r\n", "{cursor}");
        }
        server.expect(&[
            ("SCAN 0 COUNT 0", "-ERR syntax error\r\n"),
            ("SCAN 0 COUNT x", "-ERR value is not an integer or out of range\r\n"),
            ("SCAN 0 COUNT", "-ERR syntax error\r\n"),
            ("SCAN 0 NOSUCH 1", "-ERR syntax error\r\n"),
        ]);
    }

    #[test]
    fn scan_and_randomkey_remove_expired_keys() {
        let mut server = server_with_keys(20);
        for number in 0..10 {
            server.insert_expired(0, &format!("old:{number}"));
        }
        server.effects();
        assert_eq!(server.run("DBSIZE"), ":30\r\n");
        assert_eq!(scan_all(&mut server, "").0.len(), 20);
        assert_eq!(server.run("DBSIZE"), ":20\r\n");
        let effects = server.effects();
        assert!(effects.len() == 10 && effects.iter().all(|effect| effect.starts_with("DEL old:")), "{effects:?}");
        server.run("FLUSHALL");
        for number in 0..100 {
            server.insert_expired(0, &format!("old:{number}"));
        }
        assert_eq!(server.run("RANDOMKEY"), "$-1\r\n");
        assert_eq!(server.run("DBSIZE"), ":0\r\n");
    }

    #[test]
    fn randomkey_prefers_slots_with_many_keys() {
        let mut server = TestServer::new();
        assert_eq!(server.run("RANDOMKEY"), "$-1\r\n");
        for number in 0..30 {
            server.run(&format!("SET {{big}}{number} v"));
        }
        for number in 0..10 {
            server.run(&format!("SET small{number} v"));
        }
        let drawn: Vec<String> = (0..400).map(|_| server.run("RANDOMKEY")).collect();
        let big = drawn.iter().filter(|reply| reply.contains("{big}")).count();
        assert!((250..350).contains(&big), "{big}");
        assert!(drawn.iter().collect::<BTreeSet<_>>().len() > 30);
    }

    #[test]
    fn randomkey_finds_a_large_slot_among_many_small_ones() {
        let mut server = server_with_keys(9500);
        (0..500).for_each(|number| _ = server.run(&format!("SET {{big}}{number} v")));
        let big = (0..2000).filter(|_| server.run("RANDOMKEY").contains("{big}")).count();
        assert!((50..160).contains(&big), "{big}");
    }

    #[test]
    fn a_small_database_beside_a_large_one_has_a_random_key_and_an_average_lifetime() {
        let mut server = TestServer::new();
        (0..5000).for_each(|number| _ = server.run(&format!("SET {number} v EX 100")));
        server.expect(&[("SELECT 1", "+OK\r\n"), ("SET a v EX 5500", "+OK\r\n"), ("RANDOMKEY", "$1\r\na\r\n")]);
        assert!(server.run("INFO keyspace").contains("db1:keys=1,expires=1,avg_ttl=5"));
    }

    #[test]
    fn keys_by_pattern() {
        let mut server = server_with_keys(30);
        server.insert_expired(0, "key:old");
        let count = |server: &mut TestServer, pattern: &str| {
            let reply = server.run(&format!("KEYS {pattern}"));
            reply[1..reply.find('\r').unwrap()].parse::<usize>().unwrap()
        };
        server.run("SET '' empty");
        server.run("SET {t}a v");
        for (pattern, found) in [
            ("*", 32),
            ("key:*", 30),
            ("key:1?", 10),
            ("key:7", 1),
            ("key:old", 0),
            ("''", 1),
            ("{t}*", 1),
            ("[k]*", 30),
        ] {
            assert_eq!(count(&mut server, pattern), found, "{pattern}");
        }
    }

    #[test]
    fn slot_of_a_pattern() {
        let slot = |pattern: &str| crate::store::Placement::ByName.slot_of_pattern(pattern.as_bytes());
        assert_eq!(slot("{user}:*"), Some(SlotId::of_key(b"user")));
        assert_eq!(slot("a{user}*"), Some(SlotId::of_key(b"user")));
        assert_eq!(slot("plain"), Some(SlotId::of_key(b"plain")));
        assert_eq!(slot("\\{a\\}\\*"), Some(SlotId::of_key(b"a")));
        for open in ["*", "{user*}", "user*", "*{user}", "{}user*", "{user", "?{a}"] {
            assert_eq!(slot(open).is_some(), open == "{user", "{open}");
        }
    }
}

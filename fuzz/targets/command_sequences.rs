//! Fuzz target: sequences of commands on the whole engine, without a network.
//!
//! An input is a sequence of commands: two bytes select the client and the command, the next byte gives the number of
//! arguments, and each argument is a word of [`WORDS`] or bytes of the input.
//!
//! For every input:
//! - Nothing panics, and every command that does not block has a reply.
//! - The effects of the commands, replayed on an empty keyspace, give the same data set.
#![no_main]

use std::cell::RefCell;
use std::sync::Arc;

use cairn::base::hash::KeyHasher;
use cairn::base::key_slot::SlotId;
use cairn::config::{Config, LiveConfig};
use cairn::engine::Engine;
use cairn::execution::registry;
use cairn::execution::replay::Replayer;
use cairn::execution::spec::{ADMIN, NO_MULTI};
use cairn::execution::testing::TestServer;
use cairn::store::DbIndex;
use cairn::store::entry_table::CURSOR_END;
use cairn::types::digest;
use libfuzzer_sys::fuzz_target;

const COMMANDS_MAX: usize = 200;
const ARGUMENTS_MAX: u8 = 9;

/// Keys, numbers, and options of many commands.
const WORDS: &[&str] = &[
    "a",
    "b",
    "c",
    "{a}1",
    "{a}2",
    "list",
    "set",
    "zset",
    "hash",
    "stream",
    "0",
    "1",
    "2",
    "3",
    "10",
    "-1",
    "-2",
    "100",
    "4000000000",
    "9223372036854775807",
    "-9223372036854775808",
    "1.5",
    "inf",
    "-inf",
    "(1",
    "[a",
    "+",
    "-",
    "nan",
    "",
    "*",
    "1-1",
    "5-*",
    "0-0",
    "$",
    ">",
    "x",
    "y",
    "a long member that does not stay packed because it has over sixty-four bytes",
    "COUNT",
    "MATCH",
    "LIMIT",
    "WITHSCORES",
    "WITHVALUES",
    "BYSCORE",
    "BYLEX",
    "REV",
    "LEFT",
    "RIGHT",
    "MIN",
    "MAX",
    "NX",
    "XX",
    "GT",
    "LT",
    "CH",
    "INCR",
    "GET",
    "EX",
    "PX",
    "PXAT",
    "KEEPTTL",
    "IFEQ",
    "IFNE",
    "STORE",
    "BY",
    "ALPHA",
    "DESC",
    "WEIGHTS",
    "AGGREGATE",
    "SUM",
    "MAXLEN",
    "MINID",
    "~",
    "=",
    "STREAMS",
    "GROUP",
    "g",
    "alice",
    "CREATE",
    "MKSTREAM",
    "NOACK",
    "FORCE",
    "JUSTID",
    "IDLE",
    "FIELDS",
    "REPLACE",
    "ABSTTL",
    "DB",
    "FROMMEMBER",
    "FROMLONLAT",
    "BYRADIUS",
    "km",
    "ASC",
    "ANY",
    "BEFORE",
    "AFTER",
    "OVERFLOW",
    "u8",
    "i64",
    "#1",
    "INCRBY",
    "SET",
    "AND",
    "NOT",
    "BIT",
    "BYTE",
    "array",
    "18446744073709551614",
    "RE",
    "GLOB",
    "[^]a[:digit:]]+\\w{2}",
    "NOCASE",
    "XOR",
    "IDS",
    "FAIL",
    "SILENT",
    "CLAIM",
    "IDMP",
    "IDMPAUTO",
    "IDMP-MAXSIZE",
    "DELREF",
    "ACKED",
    "LABELS",
    "RETENTION",
    "IGNORE",
    "ON_DUPLICATE",
    "TIMESTAMP",
    "AGGREGATION",
    "twa,sum",
    "ALIGN",
    "EMPTY",
    "LATEST",
    "FILTER",
    "FILTER_BY_TS",
    "a=b",
    "SELECTED_LABELS",
    "GROUPBY",
    "REDUCE",
];

/// A server, and an engine on which its effects are replayed. All inputs use the same two, because creating them takes
/// longer than running an input.
struct Servers {
    server: TestServer,
    replica: Arc<Engine>,
    replayer: Replayer,
}

thread_local! {
    static SERVERS: RefCell<Option<Servers>> = const { RefCell::new(None) };
}

impl Servers {
    fn new() -> Servers {
        let config = LiveConfig::new(Config::default(), None);
        let replica = Arc::new(Engine::new(config, 1, registry::count(), KeyHasher::from_seed(1, 2)));
        Servers { server: TestServer::new(), replayer: Replayer::new(replica.clone()), replica }
    }

    /// Disconnects all clients and removes all keys and effects of the previous input.
    fn reset(&mut self) {
        self.server.disconnect();
        for engine in [&self.server.engine, &self.replica] {
            for id in SlotId::all() {
                let mut slot = engine.keyspace.lock(id);
                for index in 0..slot.db_index_end() {
                    drop(slot.take_db(index));
                }
            }
        }
        self.server.captured_effects();
    }

    fn run(&mut self, data: &[u8]) {
        self.reset();
        let mut input = Input(data);
        for _ in 0..COMMANDS_MAX {
            let Some((client, command)) = input.command() else { break };
            if self.server.session(client).blocked_on.is_some() {
                continue;
            }
            let arguments: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            let reply = self.server.call_as(client, &arguments);
            let is_blocked = self.server.session(client).blocked_on.is_some();
            assert!(!reply.is_empty() || is_blocked, "no reply to {}", format_command(&command));
        }
        // Leaves out the markers around a transaction: they have no slot.
        let effects: Vec<(SlotId, DbIndex, Vec<Vec<u8>>)> = self
            .server
            .captured_effects()
            .into_iter()
            .filter_map(|effect| Some((effect.slot?, effect.db, effect.command)))
            .collect();
        for (slot, db, command) in &effects {
            let arguments: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            if let Err(error) = self.replayer.replay_command(*slot, *db, 0, &arguments) {
                panic!("the effect {} cannot be replayed: {error}", format_command(command));
            }
        }
        let mut slots: Vec<SlotId> = effects.iter().map(|(slot, ..)| *slot).collect();
        slots.sort_unstable();
        slots.dedup();
        for slot in slots {
            let of_slot = effects.iter().filter(|effect| effect.0 == slot);
            let commands: Vec<String> = of_slot.map(|effect| format_command(&effect.2)).collect();
            let [expected, found] = [&self.server.engine, &self.replica].map(|engine| slot_digests(engine, slot));
            assert_eq!(expected, found, "after {}", commands.join("; "));
        }
    }
}

fn format_command(command: &[Vec<u8>]) -> String {
    command.iter().map(|word| word.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
}

/// Returns the name and the digest of each key in a slot, sorted.
fn slot_digests(engine: &Engine, id: SlotId) -> Vec<String> {
    let hasher = engine.keyspace.hasher();
    let slot = engine.keyspace.lock(id);
    let mut digests = Vec::new();
    for (index, db) in slot.dbs() {
        let mut cursor = 0;
        while !db.is_empty() && cursor < CURSOR_END {
            cursor = db.scan(cursor as u32, hasher, |entry| {
                let entry = entry.load().expect("each value is readable");
                digests.push(format!("{} {:?}", entry.key().escape_ascii(), digest::of_entry(index, entry)));
            });
        }
    }
    digests.sort();
    digests
}

/// The rest of the input.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    /// Returns the next command and the number of the client that sends it. Returns `None` at the end of the input.
    fn command(&mut self) -> Option<(usize, Vec<Vec<u8>>)> {
        let all = registry::all();
        loop {
            let number = usize::from(self.byte()?) | usize::from(self.byte()?) << 8;
            let command = &all[(number >> 1) % all.len()];
            // These commands need more than the engine, or run for as long as their arguments say.
            let excluded = ["debug", "eval", "fcall", "script", "function", "config", "shutdown", "module", "failover"];
            let name = command.full_name.split('|').next().unwrap_or_default();
            let count = self.byte()? % ARGUMENTS_MAX;
            let mut words: Vec<Vec<u8>> = command.full_name.split('|').map(|word| word.as_bytes().to_vec()).collect();
            for _ in 0..count {
                words.push(self.argument()?);
            }
            if !command.has(ADMIN | NO_MULTI) && !excluded.iter().any(|word| name.starts_with(word)) {
                return Some((number & 1, words));
            }
        }
    }

    fn argument(&mut self) -> Option<Vec<u8>> {
        let choice = usize::from(self.byte()?);
        if let Some(word) = WORDS.get(choice) {
            return Some(word.as_bytes().to_vec());
        }
        let len = (choice - WORDS.len()).min(self.0.len());
        let (bytes, rest) = self.0.split_at(len);
        self.0 = rest;
        Some(bytes.to_vec())
    }
}

fuzz_target!(|data: &[u8]| {
    SERVERS.with_borrow_mut(|servers| servers.get_or_insert_with(Servers::new).run(data));
});

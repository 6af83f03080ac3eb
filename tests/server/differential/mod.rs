//! Sends the same random commands to the tested server and to Redis 8.8 (the oracle), and compares the replies.
//!
//! If a reply differs, the test removes all commands that are not needed to see the difference, and then reports the
//! rest.
//!
//! Environment variables:
//! - CAIRN_DIFF_FAMILIES: families of commands, for example `keys,lists`
//! - CAIRN_DIFF_SEED: the seed of a run, to repeat it
//! - CAIRN_DIFF_TIMES: makes the test this many times as long
//!
//! Redis 8.8 is installed together with Valkey, so the tests have `valkey` in their names.

mod commands;
mod coverage;
mod equivalence;
mod events;
mod metadata;
mod newer_peers;
mod scripts;
mod server_templates;
mod shards;
mod subscriber;
mod templates;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::support::{
    Client, DataDirectory, Program, Protocol, Random, Reply, Server, encode_command, escape, seed_from_environment,
};

pub use commands::any_command;
use commands::{random_command, subscriber_command};
use equivalence::{QueuedCommands, are_equivalent, without_script};
use events::EventListener;
pub use newer_peers::{newer_command, redis_8_data_command};
use subscriber::Subscriber;

/// Number of commands before the whole data set is compared.
const SEQUENCE: usize = 400;
/// Number of connections of a sequence. The last one uses RESP3.
const CONNECTIONS: usize = 3;
/// Number of additional connections that subscribe to channels. The last one uses RESP3.
const SUBSCRIBERS: usize = 2;
/// Number of different differences after which the test stops.
const DIFFERENCES_MAX: usize = 12;
/// Options of both servers:
/// - Values are limited to 1 MB, so that random offsets do not create huge ones.
/// - Payloads are not compressed, because there are many valid ways to compress them.
/// - The oracle checks 500 times a second whether the timeout of a blocked client is over.
/// - After a crash the oracle ends at once, without a test of the memory.
const SHARED_OPTIONS: &[&str] =
    &["--proto-max-bulk-len", "1mb", "--rdbcompression", "no", "--hz", "500", "--crash-memcheck-enabled", "no"];

/// Commands at the start of each sequence.
const RESET: &[&str] = &[
    "FLUSHALL",
    "CONFIG SET list-max-listpack-size -2 hash-max-listpack-entries 128 zset-max-listpack-entries 128 \
     set-max-intset-entries 512 stream-node-max-entries 100 stream-node-max-bytes 4096 hll-sparse-max-bytes 3000",
    "CONFIG SET slowlog-max-len 128 list-compress-depth 0 lfu-log-factor 10 lfu-decay-time 1 acllog-max-len 128",
    // The comparison of the data sends more commands to the oracle. They must not stay in these logs.
    "CONFIG SET commandlog-request-larger-than -1 commandlog-reply-larger-than -1",
    "COMMANDLOG RESET large-request",
    "COMMANDLOG RESET large-reply",
    "FUNCTION FLUSH",
    "SCRIPT FLUSH",
    "ACL DELUSER tester",
    "ACL SETUSER limited reset on ~a* %R~b %W~c &news -@all +@read +set +config|get -get +@scripting +@transaction",
    "CONFIG SET set-max-listpack-entries 128 maxmemory-policy noeviction notify-keyspace-events E",
];
/// One more command at the start of sequences with SORT.
const RESET_SORTING: &str = "CONFIG SET zset-max-listpack-entries 0 set-max-listpack-entries 0";

/// Returns the number of rounds of a test. It does not depend on time, so a seed sends the same commands on each machine.
fn rounds(default: usize) -> usize {
    let times = std::env::var("CAIRN_DIFF_TIMES");
    default * times.map_or(1, |text| text.parse().expect("CAIRN_DIFF_TIMES is a number"))
}

/// One step of a sequence: a command and the connection that sends it.
#[derive(Clone)]
struct Step {
    connection: usize,
    command: Vec<Vec<u8>>,
}

struct Difference {
    /// The step with different replies, or `None` if only the data at the end differs.
    step: Option<usize>,
    report: String,
}

/// A connection to each server. Both get the same commands.
struct Pair {
    tested: Client,
    oracle: Client,
    queued: QueuedCommands,
    protocol: Protocol,
}

struct Servers {
    tested: Server,
    oracle: Server,
    program: Program,
    /// The directory of the oracle.
    _directory: DataDirectory,
}

impl Servers {
    /// `program` is the oracle.
    fn start(program: Program) -> Servers {
        let (directory, options) =
            (DataDirectory::new(), [SHARED_OPTIONS, &["--appendonly", "no", "--save", ""]].concat());
        let oracle = Server::start_program_on(program, &directory, &options);
        Servers { tested: Server::start_with(SHARED_OPTIONS), oracle, program, _directory: directory }
    }

    fn connect(&self, protocol: Protocol) -> Pair {
        let (mut tested, mut oracle) = (self.tested.client(), self.oracle.client());
        if protocol == Protocol::Resp3 {
            tested.hello(protocol);
            oracle.hello(protocol);
        }
        Pair { tested, oracle, queued: QueuedCommands::default(), protocol }
    }

    /// Resets both servers and runs a sequence. Stops at the first difference and returns it.
    fn run(&self, steps: &[Step], sorting: bool) -> Option<Difference> {
        let mut control = self.connect(Protocol::Resp2);
        for line in RESET.iter().chain(sorting.then_some(&RESET_SORTING)) {
            control.run(&line.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>());
        }
        let protocols = [Protocol::Resp2, Protocol::Resp2, Protocol::Resp3];
        let mut pairs: Vec<Pair> = (0..CONNECTIONS).map(|index| self.connect(protocols[index])).collect();
        let mut subscribers: Vec<Subscriber> =
            (1..=SUBSCRIBERS).map(|index| Subscriber::new(self, protocols[index])).collect();
        let events = EventListener::new(self);
        let mut outcome = None;
        for (index, step) in steps.iter().enumerate() {
            let report = match step.connection.checked_sub(CONNECTIONS) {
                None => pairs[step.connection].compare(&step.command),
                Some(subscriber) => subscribers[subscriber].compare(&step.command),
            };
            if let Some(report) = report {
                outcome = Some(Difference { step: Some(index), report });
                break;
            }
        }
        let in_messages = subscribers.iter_mut().find_map(Subscriber::finish);
        let at_end = |report| Difference { step: None, report };
        let in_events = events.finish(&mut control);
        outcome.or(in_messages.or(in_events).map(at_end)).or_else(|| control.compare_data(self.program).map(at_end))
    }

    /// Removes steps as long as there is still a difference.
    fn shrink(&self, steps: &[Step], sorting: bool, first: Difference) -> (Vec<Step>, Difference) {
        let (mut kept, mut difference) = (steps.to_vec(), first);
        if let Some(last) = difference.step {
            kept.truncate(last + 1);
        }
        let mut removed_count = kept.len() / 2;
        while removed_count > 0 {
            let mut start = 0;
            while start < kept.len() {
                let end = (start + removed_count).min(kept.len());
                let shorter = [&kept[..start], &kept[end..]].concat();
                match self.run(&shorter, sorting) {
                    Some(found) if !shorter.is_empty() => {
                        kept = shorter;
                        difference = found;
                        if let Some(last) = difference.step {
                            kept.truncate(last + 1);
                        }
                    }
                    _ => start = end,
                }
            }
            removed_count /= 2;
        }
        (kept, difference)
    }
}

impl Pair {
    /// Sets the protocol with which both connections decode the next replies.
    fn set_protocol(&mut self, protocol: Protocol) {
        self.tested.set_protocol(protocol);
        self.oracle.set_protocol(protocol);
    }

    /// Sends a command to both servers. Returns the reply of each, with its bytes.
    fn run(&mut self, command: &[Vec<u8>]) -> [(Reply, Vec<u8>); 2] {
        let request = encode_command(command);
        self.tested.send(&request);
        self.oracle.send(&request);
        [("tested", &mut self.tested), ("oracle", &mut self.oracle)].map(|(side, client)| {
            loop {
                let reply = client.reply_in_time().unwrap_or_else(|| {
                    panic!("the {side} server does not reply to {}; queued: {}", format_command(command), self.queued)
                });
                // The templates never turn tracking on, but a command with a removed argument can.
                if !is_invalidation(&reply.0) {
                    return reply;
                }
            }
        })
    }

    /// Sends a command to both servers. Returns a report if the replies are not equivalent.
    fn compare(&mut self, command: &[Vec<u8>]) -> Option<String> {
        let name = command[0].to_ascii_uppercase();
        // Some commands are not compared in a transaction:
        // - HELLO changes how the rest of the reply to EXEC must be decoded.
        // - CONFIG affects the later commands of the same transaction only in the oracle.
        // - If AUTH fails, the oracle leaves its error out of the reply to EXEC.
        if self.queued.is_open() && matches!(name.as_slice(), b"HELLO" | b"CONFIG" | b"AUTH") {
            return None;
        }
        if name == b"HELLO" {
            // The decoder for RESP3 also decodes errors and arrays of RESP2.
            self.set_protocol(Protocol::Resp3);
        }
        let [tested, oracle] = self.run(command);
        match (name.as_slice(), &oracle.0) {
            (b"HELLO", Reply::Map(_)) => self.protocol = Protocol::Resp3,
            (b"HELLO", Reply::Array(_)) => self.protocol = Protocol::Resp2,
            (b"RESET", Reply::Status(_)) => self.protocol = Protocol::Resp2,
            _ => {}
        }
        self.set_protocol(self.protocol);
        let is_same = tested.1 == oracle.1
            || are_equivalent(command, &tested.0, &oracle.0, &self.queued)
            || self.have_same_distances(command, &tested.0, &oracle.0);
        self.queued.update(command, &oracle.0);
        if is_same {
            return self.compare_sorted_list(without_script(command));
        }
        let (tested, oracle) = (escape(&tested.1), escape(&oracle.1));
        Some(format!("{}\n    tested {tested}\n    oracle {oracle}", format_command(command)))
    }

    /// Compares the list that a SORT has stored, and then removes its empty elements. They come from a GET of a missing
    /// key, and the oracle would refuse them as the weights of a later SORT.
    fn compare_sorted_list(&mut self, command: &[Vec<u8>]) -> Option<String> {
        let is_store = |pair: &&[Vec<u8>]| pair[0].eq_ignore_ascii_case(b"STORE");
        let key = &command.windows(2).rfind(is_store).filter(|_| command[0].eq_ignore_ascii_case(b"SORT"))?[1];
        let call = |name: &str, last: &str| [name.into(), key.clone(), b"0".to_vec(), last.into()];
        self.compare(&call("LRANGE", "-1")).or_else(|| self.compare(&call("LREM", "")))
    }

    /// Returns true if both servers found places with the same distances. If several places have the same distance,
    /// their order depends on the sorting algorithm.
    fn have_same_distances(&mut self, command: &[Vec<u8>], tested: &Reply, oracle: &Reply) -> bool {
        let is_search = [&b"GEORADIUS"[..], b"GEOSEARCH"]
            .iter()
            .any(|name| command[0].len() >= name.len() && command[0][..name.len()].eq_ignore_ascii_case(name));
        let (Reply::Array(tested), Reply::Array(oracle)) = (tested, oracle) else { return false };
        if !is_search || tested.len() != oracle.len() || self.queued.is_open() {
            return false;
        }
        let distances = |reply: &Reply| -> Vec<String> {
            reply.items().iter().map(|found| format!("{:?}", found.items().get(1))).collect()
        };
        let [tested, oracle] = self.run(&[command, &[b"WITHDIST".to_vec()]].concat());
        !tested.0.is_error() && !oracle.0.is_error() && distances(&tested.0) == distances(&oracle.0)
    }

    /// Compares all keys of all databases.
    fn compare_data(&mut self, oracle: Program) -> Option<String> {
        // Valkey has other limits for its encodings.
        let encoding = (oracle == Program::Redis8).then_some("OBJECT ENCODING *");
        for database in 0..16 {
            self.run(&[b"SELECT".to_vec(), database.to_string().into_bytes()]);
            let all_keys = [b"KEYS".to_vec(), b"*".to_vec()];
            if let Some(report) = self.compare(&all_keys) {
                return Some(format!("at the end, database {database}: {report}"));
            }
            let names = self.oracle.command(&all_keys);
            for name in names.items() {
                let value_type = self.oracle.command(&[b"TYPE".to_vec(), name.bytes().to_vec()]);
                let read_value = match value_type {
                    Reply::Status(value_type) => read_command(&value_type),
                    other => panic!("TYPE returns {other:?}"),
                };
                for template in [read_value, "TYPE *", "PEXPIRETIME *"].into_iter().chain(encoding) {
                    let word = |word: &str| if word == "*" { name.bytes().to_vec() } else { word.as_bytes().to_vec() };
                    let command: Vec<Vec<u8>> = template.split(' ').map(word).collect();
                    if let Some(report) = self.compare(&command) {
                        return Some(format!("at the end, database {database}: {report}"));
                    }
                }
            }
        }
        None
    }
}

/// Returns true for a message of client-side caching. Such messages can arrive at any time.
fn is_invalidation(reply: &Reply) -> bool {
    matches!(reply, Reply::Push(items) if items.first() == Some(&Reply::bulk("invalidate")))
}

/// Returns the command that reads a whole value of this type. `*` stands for its key.
fn read_command(value_type: &[u8]) -> &'static str {
    match value_type {
        b"list" => "LRANGE * 0 -1",
        b"set" => "SMEMBERS *",
        b"zset" => "ZRANGE * 0 -1 WITHSCORES",
        b"hash" => "HGETALL *",
        b"array" => "ARSCAN * 0 1000000",
        b"stream" => "XRANGE * - +",
        _ => "GET *",
    }
}

fn format_command(command: &[Vec<u8>]) -> String {
    command.iter().map(|part| format!("\"{}\"", escape(part))).collect::<Vec<_>>().join(" ")
}

/// Returns a text that is equal for differences with probably the same cause: the name of the command and the start of
/// both replies.
fn kind_of(steps: &[Step], difference: &Difference) -> String {
    let command = steps.last().map(|step| step.command[0].to_ascii_uppercase()).unwrap_or_default();
    let replies: String =
        difference.report.lines().skip(1).map(|line| line.chars().take(26).collect::<String>()).collect();
    format!("{}{replies}", escape(&command))
}

#[test]
fn random_commands_have_the_same_replies_needs_valkey() {
    compare_sequences(Program::Redis8, 300, |random| {
        let sorting = random.chance(50);
        let step = |_| {
            let count = if templates::is_chosen("server") { CONNECTIONS + SUBSCRIBERS } else { CONNECTIONS };
            let connection = random.below(count);
            let command = match connection < CONNECTIONS {
                true => random_command(random, sorting),
                false => subscriber_command(random),
            };
            Step { connection, command }
        };
        ((0..SEQUENCE).map(step).collect(), sorting)
    });
}

/// Asserts that the replies of `count` sequences are the same. `sequence` returns random steps, and whether they may have SORT.
fn compare_sequences(oracle: Program, count: usize, sequence: impl Fn(&mut Random) -> (Vec<Step>, bool)) {
    let seed = seed_from_environment("CAIRN_DIFF_SEED");
    println!("CAIRN_DIFF_SEED={seed}");
    let mut servers = Servers::start(oracle);
    let mut random = Random::new(seed);
    let mut found: Vec<(String, String)> = Vec::new();
    let mut compared = 0;
    for _ in 0..rounds(count) {
        if found.len() == DIFFERENCES_MAX {
            break;
        }
        let (steps, sorting) = sequence(&mut random);
        let difference = match catch_unwind(AssertUnwindSafe(|| servers.run(&steps, sorting))) {
            Ok(None) => {
                compared += steps.len();
                continue;
            }
            Ok(Some(difference)) => difference,
            // Some commands crash the oracle. That is not an error of the tested server.
            Err(_) if !servers.oracle.wait_ready_or_exit() => {
                println!("the oracle has crashed and is started again");
                servers = Servers::start(oracle);
                continue;
            }
            Err(failure) => resume_unwind(failure),
        };
        compared += steps.len();
        let (steps, difference) = servers.shrink(&steps, sorting, difference);
        let kind = kind_of(&steps, &difference);
        if found.iter().all(|(known, _)| *known != kind) {
            let mut report = String::new();
            for step in &steps {
                report += &format!("  {}: {}\n", step.connection, format_command(&step.command));
            }
            found.push((kind, format!("{report}  differs: {}", difference.report)));
        }
    }
    println!("{compared} commands compared");
    let reports: Vec<String> = found.into_iter().map(|(_, report)| report).collect();
    assert!(reports.is_empty(), "CAIRN_DIFF_SEED={seed}: {} differences\n{}", reports.len(), reports.join("\n\n"));
}

/// The random sequences leave out these weights, because Redis 8.8 and Valkey refuse them.
#[test]
fn weights_that_are_empty_or_begin_with_a_space_sort_as_in_redis_7() {
    let (servers, weights) = ([Server::start(), Server::start_redis(&[])], ["2", "", " -1", " 1.5", "-3"]);
    for (extra, is_error) in [("7", false), (" ", true), (" x", true)] {
        let [tested, oracle] = servers.each_ref().map(|server| {
            let mut client = server.client();
            client.run("DEL list");
            client.command(&[&["RPUSH", "list", extra][..], &weights].concat());
            client.command_bytes(&["SORT", "list"])
        });
        assert_eq!((tested.starts_with(b"-"), &tested), (is_error, &oracle));
    }
}

#[test]
fn sort_stores_the_values_of_present_and_missing_keys_as_redis_7() {
    let [tested, oracle] = [Server::start(), Server::start_redis(&[])].map(|server| {
        let mut client = server.client();
        client.run("MSET w_1 5 w_3 -1");
        client.run("RPUSH list 3 2 1 10");
        let replies = ["", "BY w_* DESC", "ALPHA LIMIT 1 3", "BY w_* GET #"].map(|options| {
            let lines = [&format!("SORT list {options} GET w_* STORE stored"), "LRANGE stored 0 -1", "SORT stored"];
            lines.map(|line| client.run(line))
        });
        assert!(replies.iter().flatten().all(|reply| !reply.is_error()));
        replies
    });
    assert_eq!(tested, oracle);
}

/// Both servers return the same bytes for damaged requests. They also send the same protocol errors, and close the
/// connection after the same requests.
#[test]
fn damaged_requests_have_the_same_replies_needs_valkey() {
    let seed = seed_from_environment("CAIRN_DIFF_SEED");
    println!("CAIRN_DIFF_SEED={seed}");
    let mut random = Random::new(seed);
    let servers = Servers::start(Program::Redis8);
    // A few changed bytes must not turn these commands into one that only one of the servers has.
    let valid = [
        encode_command(&["SET", "key", "value"]),
        b"GET key\r\nECHO \"quoted \\x41\"\r\n".to_vec(),
        encode_command(&["EXISTS", "key", "other"]),
        b"*0\r\n\r\n".to_vec(),
        encode_command(&["STRLEN", "key"]),
    ]
    .concat();
    for _ in 0..rounds(400) {
        let mut bytes = valid.clone();
        for _ in 0..1 + random.below(3) {
            let at = random.below(bytes.len());
            // Writes no zero bytes, because the oracle does not find the end of an inline request after one.
            match random.below(4) {
                0 => bytes[at] = (random.next() as u8).max(1),
                1 => bytes[at] = random.pick(b"*$0123456789-+\r\n\"'\\ "),
                2 => bytes.insert(at, random.pick(b"*$0123456789-+\r\n\"'\\ ")),
                _ => {
                    bytes.remove(at);
                }
            }
        }
        let replies = [&servers.tested, &servers.oracle].map(|server| {
            let mut client = server.client();
            client.run("FLUSHALL");
            client.send(&bytes);
            client.shutdown_write();
            client.read_until_closed()
        });
        let [tested, oracle] = replies;
        assert_eq!(escape(&tested), escape(&oracle), "CAIRN_DIFF_SEED={seed}: after {}", escape(&bytes));
    }
}

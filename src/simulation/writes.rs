//! The writes of the clients. Each write puts its own *mark* into a value, for example `<17>`. So it makes a data set that
//! has never existed before, and a file of commands shows which writes it has.

use crate::base::key_slot::SlotId;
use crate::base::random::Rng;
use crate::resp::write_command;

/// The number in the mark of a write.
pub type WriteId = u64;

/// The hash tags of all keys.
pub const TAGS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Number of databases that the writes use.
pub const DATABASES: u32 = 3;
/// Number of keys whose history must be linearizable. They are in database 0.
pub const REGISTERS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// A command with one key.
    Single,
    /// A value that fills much of a block of the stored stream.
    Large,
    /// A long transaction in one slot. A replica that lags by three of them applies two on several threads.
    Bulk,
    /// MSET, or a transaction with several slots and databases.
    Several,
    /// RENAME or COPY between two slots.
    Move,
    /// A sample whose rule writes another key of its slot.
    Rule,
    /// A sample whose rule writes another slot. A rewind cannot undo it.
    RuleAcrossSlots,
    /// FLUSHDB or SWAPDB. A rewind cannot undo them.
    WholeDatabase,
    /// FLUSHALL. It also removes the registers.
    AllDatabases,
    Register(usize),
}

pub fn slots() -> impl Iterator<Item = SlotId> {
    TAGS.iter().map(|tag| SlotId::of_key(tag.as_bytes()))
}

pub fn register_key(register: usize) -> String {
    format!("{{{}}}register", TAGS[register])
}

/// Returns the marks in these bytes, in their order.
pub fn marks_in(bytes: &[u8]) -> Vec<WriteId> {
    let text = String::from_utf8_lossy(bytes);
    text.split('<').skip(1).filter_map(|rest| rest.split_once('>')?.0.parse().ok()).collect()
}

/// Encodes command lines whose words have no spaces.
pub fn encode(lines: &[String]) -> Vec<u8> {
    let mut bytes = Vec::new();
    lines.iter().for_each(|line| write_command(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
    bytes
}

fn key(rng: &mut Rng, name: &str) -> String {
    format!("{{{}}}{name}", TAGS[rng.below(TAGS.len() as u64) as usize])
}

fn select(rng: &mut Rng) -> String {
    format!("SELECT {}", rng.below(2) * rng.below(u64::from(DATABASES)))
}

fn single(rng: &mut Rng, mark: &str) -> String {
    match rng.below(8) {
        0 => format!("SET {} {mark}", key(rng, "string")),
        1 => format!("SET {} {mark} EX 100000", key(rng, "string")),
        2 | 3 => format!("APPEND {} {mark}", key(rng, "text")),
        4 => format!("RPUSH {} {mark}", key(rng, "list")),
        5 => format!("HSET {} {mark} value id {}", key(rng, "hash"), &mark[1..mark.len() - 1]),
        6 => format!("SADD {} {mark}", key(rng, "set")),
        _ => format!("ZINCRBY {} 1 {mark}", key(rng, "zset")),
    }
}

/// Returns a command that may change nothing, or restore an earlier data set.
fn unmarked(rng: &mut Rng) -> String {
    match rng.below(5) {
        0 => format!("INCR {}", key(rng, "counter")),
        1 => format!("DEL {} {}", key(rng, "string"), key(rng, "hash")),
        2 => format!("UNLINK {}", key(rng, "set")),
        3 => format!("LPOP {}", key(rng, "list")),
        _ => select(rng),
    }
}

/// Returns commands that close a bucket of a rule, and may create the rule or open the bucket again.
fn samples(rng: &mut Rng, source: &str, destination: &str, id: WriteId) -> Vec<String> {
    let (mut commands, start) = (Vec::new(), 100 * id);
    if rng.below(2) == 0 {
        commands.push(format!("DEL {source} {destination}"));
        commands.extend([source, destination].map(|key| format!("TS.CREATE {key} RETENTION 25")));
        commands.push(format!("TS.CREATERULE {source} {destination} AGGREGATION sum 10"));
    }
    commands.extend([1, 8, 31].map(|offset| format!("TS.ADD {source} {} 1", start + offset)));
    commands.extend((rng.below(2) == 0).then(|| format!("TS.DEL {source} {} +", start + 30)));
    commands
}

/// Returns the command lines of a write. They change the data set in one step.
pub fn lines(rng: &mut Rng, kind: WriteKind, id: WriteId) -> Vec<String> {
    let mark = format!("<{id}>");
    let commands = match kind {
        WriteKind::Register(register) => return vec![format!("SET {} {mark}", register_key(register))],
        WriteKind::Single => vec![single(rng, &mark)],
        WriteKind::Large => vec![format!("SET {{a}}large {mark}{}", "x".repeat(rng.below(50_000) as usize))],
        WriteKind::Bulk => {
            let (text, string) = (key(rng, "text"), format!("{mark}{}", "x".repeat(270)));
            [vec![format!("SET {text}:bulk {string}"); 130], vec![format!("APPEND {text} {mark}")]].concat()
        }
        WriteKind::Several if rng.below(3) == 0 => {
            vec![format!("MSET {} {mark} {} {mark}", key(rng, "string"), key(rng, "other"))]
        }
        WriteKind::Several => {
            let mut commands = vec![single(rng, &mark), unmarked(rng), unmarked(rng), single(rng, &mark)];
            // A repeated SADD would change nothing, so no file of commands would have its mark.
            if commands[3] == commands[0] {
                commands[3] = commands[3].replace(&mark, &format!("{mark}x"));
            }
            commands
        }
        WriteKind::Move => {
            let (from, to) = (key(rng, "text"), key(rng, "other"));
            let moved =
                if rng.below(2) == 0 { format!("RENAME {from} {to}") } else { format!("COPY {from} {to} REPLACE") };
            vec![format!("APPEND {from} {mark}"), moved]
        }
        WriteKind::Rule => [samples(rng, "{a}raw", "{a}sums", id), vec![single(rng, &mark)]].concat(),
        WriteKind::RuleAcrossSlots => [samples(rng, "{b}raw", "{c}sums", id), vec![single(rng, &mark)]].concat(),
        // Database 0 keeps its registers.
        WriteKind::WholeDatabase => {
            vec!["SELECT 1".into(), ["FLUSHDB", "SWAPDB 1 2"][rng.below(2) as usize].into(), single(rng, &mark)]
        }
        WriteKind::AllDatabases => vec!["FLUSHALL".into(), single(rng, &mark)],
    };
    match commands.len() {
        1 => [vec![select(rng)], commands].concat(),
        _ => [vec![select(rng), "MULTI".into()], commands, vec!["EXEC".into()]].concat(),
    }
}

//! The requests for *volatile* keys: keys that expire soon, and on which clients block. These keys have their own
//! database, but the same slots as the other keys. They have no marks (see `writes.rs`), because a server can change
//! them without a request. There are few of them, so that requests often use the same key.

use super::writes::{self, TAGS};
use crate::base::random::Rng;
use crate::store::DbIndex;

pub const DATABASE: DbIndex = writes::DATABASES as DbIndex;
/// Maximum time until a key expires, or until a wait with a time limit ends.
pub const LIFETIME_MS_MAX: u64 = 200;
/// The types of the keys. The name of a key is a hash tag and its type, for example `{a}list`.
const TYPES: [&str; 8] = ["string", "hash", "hash", "list", "set", "zset", "stream", "stream"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Changes one or two keys, and usually sets an expiry.
    Change,
    Read,
    /// Reads in a transaction that locks all slots.
    ReadAll,
    /// A command that can block its client.
    Wait,
    /// FLUSHDB outside of a transaction.
    Flush,
}

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.below(choices.len() as u64) as usize]
}

/// Returns the commands of `templates`, with these words replaced: `key` and `other` by keys of the type `kind` in
/// different slots, `item` by one of three names, and `ms` and `seconds` by short times.
fn fill(rng: &mut Rng, kind: &str, templates: &[&str]) -> Vec<String> {
    let (first, item) = (rng.below(2) as usize, pick(rng, &["1", "2", "3"]));
    let mut word = |word: &str| match word {
        "key" => format!("{{{}}}{kind}", TAGS[first]),
        "other" => format!("{{{}}}{kind}", TAGS[1 - first]),
        "item" => item.to_owned(),
        "ms" => (1 + rng.below(LIFETIME_MS_MAX)).to_string(),
        "seconds" => format!("0.{:03}", 1 + rng.below(LIFETIME_MS_MAX)),
        _ => word.to_owned(),
    };
    let commands = templates.iter().flat_map(|template| template.split("; "));
    commands.map(|command| command.split(' ').map(&mut word).collect::<Vec<_>>().join(" ")).collect()
}

/// Returns commands that change keys of one type.
pub fn changes(rng: &mut Rng) -> Vec<String> {
    let kind = pick(rng, &TYPES);
    let choices: &[&str] = match kind {
        _ if rng.below(8) == 0 => &["DEL key other", "PERSIST key", "RENAME other key", "COPY other key"],
        "string" => &["SET key item PX ms", "SET key item NX", "INCR key", "GETEX key PX ms", "MSETNX key 1 other 2"],
        "hash" => &[
            "HSET key 1 A 2 B 3 C; HPEXPIRE key ms FIELDS 1 item",
            "HSET key item 1; HPEXPIRE key ms FIELDS 2 1 2",
            "HSETEX key PX ms FIELDS 1 item 1",
            "HSETNX key item 1",
            "HINCRBY key item 1",
            "HPERSIST key FIELDS 1 item",
        ],
        "list" => &["RPUSH key item", "LPUSH key item item", "LMOVE other key LEFT RIGHT"],
        "set" => &["SADD key item", "SMOVE other key item", "SUNIONSTORE key key other", "SPOP key"],
        "zset" => &["ZINCRBY key 1 item", "ZADD key 1 item", "ZUNIONSTORE key 2 key other"],
        _ => &["XADD key * item 1", "XADD key MAXLEN 2 * item 1"],
    };
    let templates = [pick(rng, choices), "PEXPIRE key ms"];
    let count = 1 + usize::from(rng.below(4) < if kind == "hash" { 1 } else { 3 });
    fill(rng, kind, &templates[..count])
}

/// Returns commands that read keys of several types.
pub fn reads(rng: &mut Rng) -> Vec<String> {
    let mut read = || {
        let kind = pick(rng, &TYPES);
        let choices: &[&str] = match kind {
            _ if rng.below(4) == 0 => {
                &["EXISTS key other", "PTTL key", "TOUCH key", "DUMP key", "RANDOMKEY", "SCAN 0 TYPE HASH"]
            }
            "string" => &["GET key", "MGET key other", "LCS key other", "BITCOUNT key"],
            "hash" => &[
                "HGET key item",
                "HMGET key 1 2 3",
                "HGETALL key",
                "HLEN key",
                "HRANDFIELD key",
                "HRANDFIELD key 2",
                "HSCAN key 0",
                "HPTTL key FIELDS 1 item",
            ],
            "list" => &["LRANGE key 0 -1", "SORT_RO key"],
            "set" => &["SMEMBERS key", "SINTER key other", "SRANDMEMBER key"],
            "zset" => &["ZRANGE key 0 -1", "ZUNION 2 key other"],
            _ => &["XRANGE key - +", "XREAD STREAMS key other 0 0"],
        };
        let template = pick(rng, choices);
        fill(rng, kind, &[template])
    };
    (0..4).flat_map(|_| read()).collect()
}

fn wait(rng: &mut Rng) -> Vec<String> {
    let (kind, choices): (_, &[&str]) = match rng.below(8) {
        0..=2 => ("list", &["BLPOP key other 0", "BLPOP key seconds", "BLMOVE key other LEFT RIGHT 0"]),
        3 => ("zset", &["BZPOPMIN key other 0"]),
        4 => (
            "stream",
            &[
                "XGROUP CREATE key G $ MKSTREAM; XREADGROUP GROUP G item BLOCK 0 STREAMS key >",
                "XGROUP CREATE key G 0 MKSTREAM; XREADGROUP GROUP G item BLOCK ms NOACK STREAMS key >",
            ],
        ),
        _ => ("stream", &["XREAD BLOCK 0 STREAMS key other $ $"]),
    };
    let template = pick(rng, choices);
    fill(rng, kind, &[template])
}

fn select() -> Vec<String> {
    vec![format!("SELECT {DATABASE}")]
}

/// Returns the command lines that run `commands` as one transaction.
pub fn transaction(commands: Vec<String>) -> Vec<String> {
    [select(), vec!["MULTI".into()], commands, vec!["EXEC".into()]].concat()
}

/// Returns the command lines of a request.
pub fn lines(rng: &mut Rng, kind: RequestKind) -> Vec<String> {
    let commands = match kind {
        RequestKind::Change => [changes(rng), changes(rng)].concat(),
        RequestKind::Read => reads(rng),
        RequestKind::ReadAll => return transaction([reads(rng), vec!["SORT_RO {a}list BY weight*".into()]].concat()),
        RequestKind::Wait => return [select(), wait(rng)].concat(),
        RequestKind::Flush => return [select(), vec!["FLUSHDB".into()]].concat(),
    };
    if rng.below(3) == 0 { transaction(commands) } else { [select(), commands].concat() }
}

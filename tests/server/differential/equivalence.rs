//! Decides whether two different replies are equivalent. Replies may differ for these reasons:
//! - They depend on the time, on random numbers or on the order of a hash table.
//! - docs/differences.md lists the difference.
//! - The oracle has a fault that Cairn does not copy.

use std::fmt;

use cairn::base::number::parse_i64;

use super::scripts::ANY_COMMAND;
use crate::support::{Reply, escape};

/// Replies of OBJECT ENCODING for the same value: that of Cairn, and that of the oracle.
const OTHER_ENCODINGS: [(&[u8], &[u8]); 4] =
    [(b"embstr", b"raw"), (b"listpack", b"listpackex"), (b"listpack", b"quicklist"), (b"quicklist", b"listpack")];

/// The queued commands of a transaction. With them, the parts of the reply to EXEC can be compared.
#[derive(Default)]
pub struct QueuedCommands {
    open: bool,
    commands: Vec<Vec<Vec<u8>>>,
}

impl QueuedCommands {
    pub fn is_open(&self) -> bool {
        self.open
    }

    /// Updates the queue after a command and its reply.
    pub fn update(&mut self, command: &[Vec<u8>], reply: &Reply) {
        match name_of(command).as_slice() {
            b"MULTI" if *reply == Reply::ok() => {
                self.open = true;
                self.commands.clear();
            }
            b"EXEC" | b"DISCARD" | b"RESET" if command.len() == 1 => self.open = false,
            _ if self.open && *reply == Reply::Status(b"QUEUED".to_vec()) => self.commands.push(command.to_vec()),
            _ => {}
        }
    }
}

impl fmt::Display for QueuedCommands {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines =
            self.commands.iter().map(|command| command.iter().map(|word| escape(word)).collect::<Vec<_>>().join(" "));
        out.write_str(&lines.collect::<Vec<_>>().join("; "))
    }
}

fn name_of(command: &[Vec<u8>]) -> Vec<u8> {
    command[0].to_ascii_uppercase()
}

/// Returns the command that the script [`ANY_COMMAND`] runs. Returns other commands unchanged.
pub fn without_script(command: &[Vec<u8>]) -> &[Vec<u8>] {
    match command {
        [_, script, _, inner @ ..] if script == ANY_COMMAND.as_bytes() && !inner.is_empty() => inner,
        _ => command,
    }
}

/// Returns true if the reply of the tested server is equivalent to that of the oracle. The bytes of the replies differ.
pub fn are_equivalent(command: &[Vec<u8>], tested: &Reply, oracle: &Reply, queued: &QueuedCommands) -> bool {
    if tested == oracle {
        // The replies have equal values, but different bytes. Only the sign of a zero may differ, and not for example
        // the form of a null.
        return has_doubles(tested) && are_equivalent_scores(tested, oracle);
    }
    are_equivalent_replies(command, tested, oracle) || are_equivalent_transactions(command, tested, oracle, queued)
}

fn are_equivalent_transactions(command: &[Vec<u8>], tested: &Reply, oracle: &Reply, queued: &QueuedCommands) -> bool {
    match (tested, oracle) {
        (Reply::Array(ours), Reply::Array(theirs)) if name_of(command) == b"EXEC" && queued.open => {
            let commands = &queued.commands;
            ours.len() == theirs.len()
                && commands.len() == ours.len()
                && (0..ours.len()).all(|index| {
                    ours[index] == theirs[index]
                        || are_equivalent_replies(&commands[index], &ours[index], &theirs[index])
                })
        }
        _ => false,
    }
}

fn are_equivalent_replies(command: &[Vec<u8>], tested: &Reply, oracle: &Reply) -> bool {
    // If the number of keys is invalid, like 1e+2, the oracle uses its first digits.
    let runs_script =
        |word: &Vec<u8>| [&b"EVAL"[..], b"FCALL"].iter().any(|name| word.to_ascii_uppercase().starts_with(name));
    let is_word = |at: usize, words: &[&[u8]]| {
        command.get(at).is_some_and(|word| words.iter().any(|one| word.eq_ignore_ascii_case(one)))
    };
    let inspected_command = match () {
        () if is_word(0, &[b"ACL"]) && is_word(1, &[b"DRYRUN"]) => command.get(3..),
        () if is_word(0, &[b"COMMAND"]) && is_word(1, &[b"GETKEYS", b"GETKEYSANDFLAGS"]) => command.get(2..),
        () => None,
    };
    if let Some([script, _, count, ..]) = inspected_command
        && runs_script(script)
        && parse_i64(count).is_none()
    {
        return true;
    }
    if inspected_command.is_some_and(has_different_keys) {
        return true;
    }
    let inner = without_script(command);
    if inner.len() < command.len() {
        return are_equivalent_replies(inner, tested, oracle);
    }
    let subcommand = command.get(1).map(|word| word.to_ascii_uppercase()).unwrap_or_default();
    match (name_of(command).as_slice(), tested, oracle) {
        // The servers run the commands at slightly different times.
        (b"TTL" | b"EXPIRETIME", Reply::Integer(ours), Reply::Integer(theirs)) => close(*ours, *theirs, 2),
        (b"PTTL" | b"PEXPIRETIME", Reply::Integer(ours), Reply::Integer(theirs)) => close(*ours, *theirs, 2000),
        // The oracle gives at most as many items as the array has elements. So it misses the oldest ones behind gaps.
        (b"ARLASTITEMS", Reply::Array(ours), Reply::Array(theirs)) => {
            let is_within_count = parse_i64(&command[2]).is_some_and(|count| ours.len() as i64 <= count);
            let has_newest = if command.len() > 3 { ours.starts_with(theirs) } else { ours.ends_with(theirs) };
            is_within_count && has_newest && ours.contains(&Reply::Null)
        }
        // The order is not defined.
        (b"KEYS", Reply::Array(ours), Reply::Array(theirs)) => same_members(ours, theirs),
        (b"SCAN", Reply::Array(ours), Reply::Array(theirs)) => are_equivalent_scans(command, ours, theirs),
        // The order is that of a hash table.
        (b"SMEMBERS" | b"SINTER" | b"SUNION" | b"SDIFF" | b"HKEYS" | b"HVALS" | b"SPOP", _, _) => {
            sorted(tested, 1) == sorted(oracle, 1)
        }
        (b"HGETALL", _, _) => sorted(tested, 2) == sorted(oracle, 2),
        (b"SSCAN", Reply::Array(ours), Reply::Array(theirs)) => are_equivalent_pages(ours, theirs, 1),
        (b"HSCAN", Reply::Array(ours), Reply::Array(theirs)) => {
            let has_values = !command[3..].iter().any(|word| word.eq_ignore_ascii_case(b"NOVALUES"));
            are_equivalent_pages(ours, theirs, if has_values { 2 } else { 1 })
        }
        (b"ZSCAN", Reply::Array(ours), Reply::Array(theirs)) => {
            are_equivalent_pages(&with_plain_scores(ours), &with_plain_scores(theirs), 2)
        }
        (b"ACL", Reply::Array(_), Reply::Array(_)) if subcommand == b"LOG" => true,
        // Only Valkey has SCRIPT SHOW.
        (b"ACL", Reply::Array(ours), Reply::Array(theirs)) if subcommand == b"CAT" && command.len() == 3 => {
            let shared: Vec<Reply> = ours.iter().filter(|name| name.bytes() != b"script|show").cloned().collect();
            same_members(&shared, theirs)
        }
        // The oracle runs without the modules for JSON, search, sketches and time series.
        (b"ACL", Reply::Array(ours), Reply::Array(theirs)) if subcommand == b"CAT" => {
            let of_modules =
                ["json", "search", "bloom", "cuckoo", "cms", "topk", "tdigest", "timeseries"].map(Reply::bulk);
            same_members(ours, &[&theirs[..], &of_modules].concat())
        }
        // Generated passwords are random.
        (b"ACL", Reply::Bulk(ours), Reply::Bulk(theirs)) if subcommand == b"GENPASS" => ours.len() == theirs.len(),
        // The oracle repeats the command in its reply only up to the first zero byte.
        (b"ACL", Reply::Bulk(_), Reply::Bulk(_)) => command.iter().any(|word| word.contains(&0)),
        // Only Valkey has the field `databases`.
        (b"ACL", _, _) if subcommand == b"GETUSER" => without_field(tested, "databases") == *oracle,
        (b"ACL", _, _) if sorted(tested, 1).is_some() => sorted(tested, 1) == sorted(oracle, 1),
        (b"EVAL" | b"EVAL_RO", _, _) if sorted(tested, 1).is_some() => sorted(tested, 1) == sorted(oracle, 1),
        (b"EVAL" | b"EVAL_RO" | b"EVALSHA" | b"EVALSHA_RO" | b"FCALL" | b"FCALL_RO", _, _) => {
            are_equivalent_errors(tested, oracle)
        }
        // The order of libraries and functions is that of a hash table.
        (b"FUNCTION", Reply::Array(_), Reply::Array(_)) => deeply_sorted(tested) == deeply_sorted(oracle),
        (b"FUNCTION", Reply::Bulk(ours), Reply::Bulk(theirs)) => subcommand == b"DUMP" && ours.len() == theirs.len(),
        // The oracle copies a line break of an argument into its error, which RESP forbids. Cairn writes a space.
        (b"FUNCTION", Reply::Error(ours), Reply::Error(theirs)) if theirs.iter().any(|byte| b"\r\n".contains(byte)) => {
            theirs.iter().map(|byte| if b"\r\n".contains(byte) { &b' ' } else { byte }).eq(ours)
        }
        // In a transaction, the oracle returns another error if there are replies before this one.
        (b"SCRIPT", Reply::Error(_), Reply::Error(theirs)) if subcommand == b"DEBUG" => {
            theirs.ends_with(b"must be called outside a pipeline")
        }
        (b"PUBSUB", Reply::Array(_), Reply::Array(_)) => sorted(tested, 1) == sorted(oracle, 1),
        (b"CONFIG", _, _) if subcommand == b"GET" => sorted(tested, 2) == sorted(oracle, 2),
        // Only Cairn has the last two eviction policies.
        (b"CONFIG", Reply::Error(ours), Reply::Error(theirs)) if ours.ends_with(b"-lhd") => {
            ours.strip_suffix(b", volatile-lhd, allkeys-lhd") == Some(&theirs[..])
        }
        // `metadata.rs` compares the descriptions of all commands.
        (b"COMMAND", _, _) if command.len() <= 2 => !tested.is_error() && !oracle.is_error(),
        (b"COMMAND", Reply::Array(_), Reply::Array(_)) if subcommand == b"LIST" => {
            sorted(tested, 1) == sorted(oracle, 1)
        }
        // Each server draws the levels of the elements.
        (b"VINFO", _, _) if !tested.is_error() && !oracle.is_error() => {
            without_field(tested, "max-level") == without_field(oracle, "max-level")
        }
        // These replies have names, versions, times and counters.
        (b"HELLO", _, _) => shape(&without_field(tested, "modules")) == shape(&without_field(oracle, "modules")),
        // The oracle has only vector sets.
        (b"MODULE", Reply::Array(ours), Reply::Array(_)) => ours.iter().map(|module| module.field("name").text()).eq([
            "ReJSON",
            "search",
            "vectorset",
            "bf",
            "timeseries",
        ]),
        (b"INFO" | b"LASTSAVE" | b"SLOWLOG", _, _) if !tested.is_error() && !oracle.is_error() => true,
        (b"LATENCY" | b"MEMORY", _, _) if [&b"HISTOGRAM"[..], b"STATS", b"DOCTOR"].contains(&subcommand.as_slice()) => {
            !tested.is_error() && !oracle.is_error()
        }
        (b"CLIENT", Reply::Bulk(_) | Reply::Verbatim(_), Reply::Bulk(_) | Reply::Verbatim(_)) => {
            subcommand == b"LIST" || subcommand == b"INFO"
        }
        (name, _, _)
            if [&b"Z"[..], b"BZ"].iter().any(|start| name.starts_with(start))
                && are_equivalent_scores(tested, oracle) =>
        {
            true
        }
        // The members are random.
        (b"SRANDMEMBER" | b"HRANDFIELD" | b"ZRANDMEMBER", _, _) => shape(tested) == shape(oracle),
        (b"XPENDING" | b"XINFO", _, _) if !tested.is_error() => stable_fields(tested) == stable_fields(oracle),
        // The idle time of a released entry is the current time.
        (b"XREADGROUP", _, _)
            if !tested.is_error() && command.iter().any(|word| word.eq_ignore_ascii_case(b"CLAIM")) =>
        {
            stable_fields(tested) == stable_fields(oracle)
        }
        // The first 16 bytes of a HyperLogLog have the cached count, and whether it is valid. Both may differ.
        (b"GET", Reply::Bulk(ours), Reply::Bulk(theirs)) if ours.starts_with(b"HYLL") && ours.len() == theirs.len() => {
            ours[16..] == theirs[16..]
        }
        (b"DUMP", Reply::Bulk(ours), Reply::Bulk(theirs)) => are_equivalent_payloads(ours, theirs),
        (b"RANDOMKEY", Reply::Bulk(_), Reply::Bulk(_)) => true,
        // Expired keys may already be removed or not.
        (b"DBSIZE", Reply::Integer(_), Reply::Integer(_)) => true,
        (b"TIME", Reply::Array(_), Reply::Array(_)) => true,
        // Ids, sizes and times.
        (b"CLIENT", Reply::Integer(_), Reply::Integer(_)) => subcommand == b"ID",
        (b"OBJECT", Reply::Integer(_), Reply::Integer(_)) => subcommand == b"IDLETIME" || subcommand == b"FREQ",
        (b"MEMORY" | b"SLOWLOG", Reply::Integer(_), Reply::Integer(_)) => true,
        // The oracle ignores everything after a zero byte in an argument. Cairn does not copy this.
        (b"SCAN" | b"SSCAN" | b"HSCAN" | b"ZSCAN", _, _) if command[1..].iter().any(|word| word.contains(&0)) => true,
        (_, Reply::Error(_), Reply::Error(_)) if command.iter().any(|word| word.contains(&0)) => true,
        // The oracle also returns the size of an expired key.
        (b"MEMORY", Reply::Null, Reply::Integer(_)) => true,
        (b"OBJECT", Reply::Bulk(ours), Reply::Bulk(theirs)) => {
            OTHER_ENCODINGS.iter().any(|(our_name, their_name)| ours == our_name && theirs == their_name)
        }
        // The oracle checks a client name only up to the first zero byte.
        _ => subcommand == b"SETNAME" && command.get(2).is_some_and(|name| name.contains(&0)),
    }
}

/// Returns true if the key specification of the oracle finds other keys than the command uses. It looks for the first
/// word like STORE or STREAMS, even if this word is a value.
fn has_different_keys(call: &[Vec<u8>]) -> bool {
    let is = |word: &Vec<u8>, names: &[&str]| names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()));
    let Some((name, options)) = call.split_first() else { return false };
    if is(name, &["SORT", "GEORADIUS", "GEORADIUSBYMEMBER"]) {
        return options.iter().filter(|word| is(word, &["STORE", "STOREDIST"])).count() > 1;
    }
    if is(name, &["MIGRATE"]) {
        return call.last().is_some_and(|word| is(word, &["KEYS"]));
    }
    let is_value =
        |pair: &[Vec<u8>]| is(&pair[0], &["COUNT", "BLOCK", "GROUP", "STREAMS"]) && is(&pair[1], &["STREAMS"]);
    is(name, &["XREAD", "XREADGROUP"])
        && (options.iter().filter(|word| is(word, &["STREAMS"])).count() > 1
            || options.windows(2).any(is_value)
            || is(name, &["XREADGROUP"]) && options.iter().take(3).any(|word| is(word, &["STREAMS"])))
}

/// Compares two DUMP payloads without their versions and checksums. Cairn writes the oldest format that has the value.
fn are_equivalent_payloads(ours: &[u8], theirs: &[u8]) -> bool {
    const END_BYTES: usize = 10;
    match (ours[0], theirs[0]) {
        // Sets and hashes have the order of a hash table.
        (2, 2) | (4, 4) => ours.len() == theirs.len(),
        // Redis 7.0 has no listpacks for sets, and no idempotent producers in streams.
        (2, 20) | (19, 27) => true,
        // The nodes of a list depend on the directives at the time when the list grew.
        (18, 18) => true,
        _ => ours[..ours.len() - END_BYTES] == theirs[..theirs.len() - END_BYTES],
    }
}

fn close(ours: i64, theirs: i64, tolerance: i64) -> bool {
    ours >= 0 && theirs >= 0 && ours.abs_diff(theirs) <= tolerance as u64
}

/// Returns the items of a reply as sorted texts. Every `group` items stay together.
fn sorted(reply: &Reply, group: usize) -> Option<Vec<String>> {
    let mut items: Vec<String> = match reply {
        Reply::Array(items) | Reply::Set(items) => items.chunks(group).map(|items| format!("{items:?}")).collect(),
        Reply::Map(pairs) => pairs.iter().map(|pair| format!("{pair:?}")).collect(),
        _ => return None,
    };
    items.sort();
    Some(items)
}

/// Compares the replies of two scans that return everything at once.
fn are_equivalent_pages(ours: &[Reply], theirs: &[Reply], group: usize) -> bool {
    ours.len() == 2 && theirs.len() == 2 && ours[0] == theirs[0] && sorted(&ours[1], group) == sorted(&theirs[1], group)
}

fn has_doubles(reply: &Reply) -> bool {
    match reply {
        Reply::Double(_) => true,
        Reply::Array(items) => items.iter().any(has_doubles),
        _ => false,
    }
}

/// Compares replies with scores. The oracle can lose the sign of a negative zero when it converts a sorted set to the
/// encoding for large ones.
fn are_equivalent_scores(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Double(ours), Reply::Double(theirs)) => {
            ours.to_bits() == theirs.to_bits() || (*ours == 0.0 && ours.is_sign_negative() && *theirs == 0.0)
        }
        (Reply::Array(ours), Reply::Array(theirs)) => {
            ours.len() == theirs.len()
                && ours.iter().zip(theirs).all(|(ours, theirs)| are_equivalent_scores(ours, theirs))
        }
        (Reply::Bulk(ours), Reply::Bulk(theirs)) if ours == b"-0" && theirs == b"0" => true,
        _ => ours == theirs,
    }
}

/// Returns a reply of ZSCAN with its scores in one notation. For a large sorted set, the oracle writes 17 digits.
fn with_plain_scores(page: &[Reply]) -> Vec<Reply> {
    let mut page = page.to_vec();
    if let Some(Reply::Array(items)) = page.get_mut(1) {
        for score in items.iter_mut().skip(1).step_by(2) {
            // Adding 0.0 changes -0.0 to 0.0.
            *score = Reply::Double(score.text().parse::<f64>().expect("a score is a number") + 0.0);
        }
    }
    page
}

/// Returns a reply without the field `name` in all of its maps, and in its arrays of names and values.
fn without_field(reply: &Reply, name: &str) -> Reply {
    let is_kept = |key: &Reply| *key != Reply::bulk(name) && *key != Reply::Status(name.into());
    match reply {
        Reply::Map(pairs) => {
            let kept = pairs.iter().filter(|(key, _)| is_kept(key));
            Reply::Map(kept.map(|(key, value)| (key.clone(), without_field(value, name))).collect())
        }
        Reply::Array(items) => {
            let kept = items.chunks(2).filter(|pair| is_kept(&pair[0])).flatten();
            Reply::Array(kept.map(|item| without_field(item, name)).collect())
        }
        other => other.clone(),
    }
}

/// Returns the structure of a reply, without the values.
fn shape(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            items.iter().map(shape).collect::<Vec<_>>().join(",")
        }
        Reply::Map(pairs) => pairs.iter().map(|(name, value)| format!("{name:?}:{}", shape(value))).collect(),
        Reply::Integer(_) => "integer".into(),
        Reply::Bulk(_) => "bulk".into(),
        Reply::Double(_) => "double".into(),
        other => format!("{other:?}"),
    }
}

/// Returns true for a count that has reached the largest integer. Cairn's counts stay there. Those of the oracle
/// overflow to negative numbers.
fn is_at_limit(reply: &Reply) -> bool {
    matches!(reply, Reply::Integer(count) if count.unsigned_abs() > i64::MAX as u64 / 2)
}

/// Returns the parts of a reply about a stream that must be equal. Leaves out times, the number of radix tree nodes,
/// and the fields that Cairn shows only if a stream uses their feature. Also leaves out the lag of a group and its number
/// of read entries, which the oracle gets wrong after entries were removed. `stream_lag.rs` compares these with Valkey.
fn stable_fields(reply: &Reply) -> String {
    const OPTIONAL_FIELDS: &[&[u8]] = &[
        b"idmp-duration",
        b"idmp-maxsize",
        b"pids-tracked",
        b"iids-tracked",
        b"iids-added",
        b"iids-duplicates",
        b"nacked-count",
    ];
    const VARIABLE_FIELDS: &[&[u8]] =
        &[b"idle", b"inactive", b"seen-time", b"active-time", b"radix-tree-nodes", b"lag", b"entries-read"];
    let is_in = |name: &Reply, names: &[&[u8]]| matches!(name, Reply::Bulk(name) if names.contains(&name.as_slice()));
    match reply {
        Reply::Map(pairs) => {
            let items: Vec<Reply> = pairs.iter().flat_map(|(name, value)| [name.clone(), value.clone()]).collect();
            stable_fields(&Reply::Array(items))
        }
        // A pending entry of XPENDING: id, consumer, idle time and number of deliveries. The idle time is left out.
        Reply::Array(items)
            if matches!(&items[..], [Reply::Bulk(_), Reply::Bulk(_), Reply::Integer(_), Reply::Integer(_)]) =>
        {
            format!("[{:?} {:?} {:?}]", items[0], items[1], items[3])
        }
        Reply::Array(items) => {
            let (mut text, mut rest) = (String::from("["), &items[..]);
            while let [first, more @ ..] = rest {
                rest = match more {
                    [_, more @ ..] if is_in(first, OPTIONAL_FIELDS) => more,
                    [_, more @ ..] if is_in(first, VARIABLE_FIELDS) => {
                        text += &stable_fields(first);
                        more
                    }
                    _ => {
                        text += &stable_fields(first);
                        more
                    }
                };
            }
            text + "]"
        }
        count if is_at_limit(count) => "limit".into(),
        Reply::Integer(time) if TIMES_MS.contains(time) => "time".into(),
        other => format!("{other:?} "),
    }
}

/// Unix times in milliseconds between 2017 and 2065. Integers in this range are treated as times.
const TIMES_MS: std::ops::Range<i64> = 1_500_000_000_000..3_000_000_000_000;

/// Compares errors of scripts. The error of the oracle may also have the position in the script. Cairn leaves it out if
/// the error comes from the last call of the script.
fn are_equivalent_errors(tested: &Reply, oracle: &Reply) -> bool {
    let (Reply::Error(ours), Reply::Error(theirs)) = (tested, oracle) else { return false };
    let without = |text: &[u8]| {
        let text = String::from_utf8_lossy(text).replacen("ERR user_script:1: ", "ERR ", 1);
        text.split(" script: ").next().unwrap_or_default().to_owned()
    };
    ours.len() < theirs.len() && without(ours) == without(theirs)
}

/// Returns a reply as text, with the items of all arrays sorted.
fn deeply_sorted(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) | Reply::Set(items) => {
            let mut items: Vec<String> = items.iter().map(deeply_sorted).collect();
            items.sort();
            format!("[{}]", items.join(" "))
        }
        Reply::Map(pairs) => {
            let mut pairs: Vec<String> =
                pairs.iter().map(|(name, value)| format!("{name:?}:{}", deeply_sorted(value))).collect();
            pairs.sort();
            format!("{{{}}}", pairs.join(" "))
        }
        other => format!("{other:?}"),
    }
}

fn same_members(ours: &[Reply], theirs: &[Reply]) -> bool {
    let sorted = |items: &[Reply]| {
        let mut bytes: Vec<Vec<u8>> = items.iter().map(|item| item.bytes().to_vec()).collect();
        bytes.sort();
        bytes
    };
    sorted(ours) == sorted(theirs)
}

/// Compares replies of SCAN. A call that returns all keys must return the same ones. Other calls may return any keys.
fn are_equivalent_scans(command: &[Vec<u8>], ours: &[Reply], theirs: &[Reply]) -> bool {
    let returns_all = command[1] == b"0"
        && command.windows(2).any(|pair| pair[0].eq_ignore_ascii_case(b"COUNT") && pair[1] == b"1000000");
    !returns_all || (ours[0] == theirs[0] && same_members(ours[1].items(), theirs[1].items()))
}

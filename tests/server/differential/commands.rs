//! Random commands, valid and invalid. They are made of [`templates`] and random arguments, some of them unusual. In
//! some commands, an argument is then removed or changed.

use cairn::base::crc64::crc64;
use cairn::base::number::parse_i64;
use cairn::base::sha1;
use cairn::rdb::{RdbValue, payload};

use super::server_templates::SUBSCRIBER;
use super::{scripts, templates};
use crate::support::Random;

/// Largest number of digits of a COUNT for XAUTOCLAIM.
const CLAIM_COUNT_DIGITS_MAX: usize = 6;

/// The reply of DIGEST for the value `abc`.
const DIGEST_OF_ABC: &str = "78af5f94892f3950";

const KEYS: &[&[u8]] = &[
    b"a",
    b"b",
    b"c",
    b"d",
    b"{t}1",
    b"{t}2",
    b"{t}3",
    b"{t}4",
    b"",
    b"bin\x00\xff\r\n",
    b"{}x",
    b"a long name of a key",
];

const LISTS: &[&[u8]] = &[b"list1", b"list2", b"{t}list"];
const SETS: &[&[u8]] = &[b"set1", b"set2", b"{t}set"];
const SORTED_SETS: &[&[u8]] = &[b"zset1", b"zset2", b"{t}zset"];
/// Sorted sets in which all scores are 0, for lexical ranges. With different scores, the result of a lexical range is
/// not defined. No other command changes these keys.
const LEXICAL: &[&[u8]] = &[b"lexical1", b"lexical2", b"{t}lexical"];
/// Sets with at most one member, for commands that return a random member.
const LONE: &[&[u8]] = &[b"lone"];
const HASHES: &[&[u8]] = &[b"hash1", b"hash2"];
const STREAMS: &[&[u8]] = &[b"stream1", b"stream2"];

const AWKWARD_INTEGERS: &[&str] = &[
    "",
    " ",
    "1 ",
    " 1",
    "+1",
    "-0",
    "00",
    "01",
    "0x10",
    "1.0",
    "1e3",
    "abc",
    "--1",
    "2147483647",
    "2147483648",
    "-2147483649",
    "4294967295",
    "4294967296",
    "9223372036854775806",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775807",
    "-9223372036854775808",
    "-9223372036854775809",
    "18446744073709551615",
    "18446744073709551616",
    "99999999999999999999",
    "1\x00",
];

const AWKWARD_FLOATS: &[&str] = &[
    "",
    " 1",
    "1 ",
    "+1",
    "-0",
    "0x10",
    "0x1p3",
    "1e400",
    "-1e400",
    "1e5000",
    "nan",
    "NaN",
    "inf",
    "-inf",
    "+infinity",
    "abc",
    "1,5",
    ".5",
    "5.",
    ".",
    "1e",
    "1e+2",
    "1E2",
    "1.0e-3",
    "00.10",
    "1e-400",
    "0.1",
    "0.2",
    "3.14159265358979323846",
    "1e17",
    "123456789012345678",
    "99999999999999999.9",
    "1_000",
];

/// Exponents that are out of the range of a double. Without the last two digits they are in range.
const OUT_OF_RANGE: &[&str] = &["e400", "e5000", "e-400"];

const AWKWARD_OFFSETS: &[&str] = &[
    "-1",
    "8388607",
    "8388608",
    "1048575",
    "1048576",
    "4294967295",
    "4294967296",
    "536870911",
    "536870912",
    "",
    "abc",
    "01",
    "+1",
    "1.5",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775808",
];

const AWKWARD_FIELDS: &[&str] =
    &["u64", "i65", "u0", "i0", "x8", "u", "i", "8", "", "u8x", "u-1", "i+8", "u 8", "i9223372036854775808"];

const AWKWARD_POSITIONS: &[&str] =
    &["-1", "#-1", "#", "", "#abc", "8388600", "8388601", "#1048575", "#1048576", "##1", "1.5", "#4294967296"];

const PATTERNS: &[&str] = &[
    "*", "a", "?", "{t}*", "[ab]", "[^ab]", "[a-c]", "[c-a]", "*1", "a*b", "\\a", "[", "[a", "**", "", "\\", "{*}?",
    "*[1-3]",
];

const CHANNELS: &[&[u8]] = &[b"a", b"b", b"ab", b"{t}1", b"news", b""];

/// Rules for ACL SETUSER.
const RULES: &[&str] = &[
    "on",
    "off",
    "nopass",
    "resetpass",
    ">secret",
    ">other",
    "<secret",
    "<nosuch",
    "~a*",
    "~*",
    "%R~b",
    "%W~c",
    "%RW~d",
    "%X~e",
    "%R~",
    "~",
    "allkeys",
    "resetkeys",
    "&news",
    "&*",
    "allchannels",
    "resetchannels",
    "+@all",
    "-@all",
    "allcommands",
    "nocommands",
    "+get",
    "-get",
    "+@string",
    "-@write",
    "+@read",
    "+@junk",
    "+junk",
    "+config|get",
    "-config|set",
    "+get|junk",
    "+config|junk",
    "(+get ~x)",
    "(-@all +set %W~y)",
    "(junk)",
    "(",
    "clearselectors",
    "reset",
    "sanitize-payload",
    "skip-sanitize-payload",
    "junk",
    "",
    "#junk",
    "!junk",
    "+@all",
    "+select|0",
    "-select|1",
    "#2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b",
    "!2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b",
];

/// Directives with the same default value on both servers. None of them accepts arbitrary text.
const DIRECTIVES: &[&str] = &[
    "maxmemory",
    "maxmemory-policy",
    "maxmemory-samples",
    "maxmemory-eviction-tenacity",
    "timeout",
    "tcp-keepalive",
    "hz",
    "databases",
    "list-max-listpack-size",
    "list-max-ziplist-size",
    "hash-max-listpack-entries",
    "hash-max-ziplist-value",
    "hash-max-listpack-value",
    "zset-max-listpack-entries",
    "zset-max-ziplist-entries",
    "zset-max-listpack-value",
    "set-max-intset-entries",
    "stream-node-max-bytes",
    "stream-node-max-entries",
    "slowlog-log-slower-than",
    "slowlog-max-len",
    "latency-monitor-threshold",
    "proto-max-bulk-len",
    "lua-time-limit",
    "busy-reply-threshold",
    "appendfsync",
    "activerehashing",
    "lfu-log-factor",
    "lfu-decay-time",
    "lazyfree-lazy-eviction",
    "lazyfree-lazy-expire",
    "lazyfree-lazy-user-del",
    "client-query-buffer-limit",
    "tracking-table-max-keys",
    "acllog-max-len",
    "list-compress-depth",
    "hll-sparse-max-bytes",
    "junk",
    "dynamic-hz",
    "replica-serve-stale-data",
    "slave-read-only",
    "notify-keyspace-events",
    "tcp-backlog",
    "protected-mode",
    "jemalloc-bg-thread",
];

/// Unusual and damaged values in RDB format, for RESTORE. None of them is cut so that the version and the checksum
/// after it could complete the value: the oracle accepts this, Cairn does not.
const PAYLOAD_VALUES: &[&[u8]] = &[
    b"\x08",
    b"\x1a\x01x",
    b"\xc8",
    b"\xff",
    b"\x00\x3fshort",
    b"\x00\x82",
    b"\x00\xc4",
    b"\x00\x81\x7f\xff\xff\xff\xff\xff\xff\xff",
    b"\x00\x02hi and more",
    b"\x00\x40\x02hi",
    b"\x00\x80\x00\x00\x00\x02hi",
    b"\x00\x81\x00\x00\x00\x00\x00\x00\x00\x02hi",
    b"\x00\xc0\x05",
    b"\x00\xc1\x05\x00",
    b"\x00\xc2\xff\xff\xff\x7f",
    b"\x00\xc3\x05\x15\x00a\xe0\x0b\x00",
    b"\x00\xc3\x02\x01\x00a",
    b"\x00\xc3\x02\x03\x00a",
    b"\x00\xc3\x05\x16\x00a\xe0\x0b\x00",
    b"\x00\xc3\x05\x15\x00a\xe0\x0b\x01",
];

/// Returns a random command of the selected families.
///
/// Only commands for `sorting` sequences can be SORT. In such a sequence, the SORT of the oracle has side effects and
/// faults that Cairn does not have. To avoid them:
/// - No argument has a zero byte, because the oracle ignores the rest of the text.
/// - No member or number is empty or begins with a space. The oracle refuses such a weight, unlike Redis 7 and Cairn.
/// - No number is out of range. It would set `errno`, and a later SORT would fail.
/// - All sorted sets are in the encoding for large ones, because SORT converts them.
/// - The size of list nodes is the default, because STORE ignores the directive.
///
/// SINTERSTORE and similar commands are also only in these sequences, where no set is a listpack. Otherwise the encoding
/// of their result would depend on the order of a hash table.
pub fn random_command(random: &mut Random, sorting: bool) -> Vec<Vec<u8>> {
    let unwanted: &[&str] = if sorting {
        &["set-max-listpack-entries", "list-max-listpack-size"]
    } else {
        &["SORT", "SINTERSTORE", "SDIFFSTORE"]
    };
    let mut template = templates::pick(random);
    while unwanted.iter().any(|word| template.contains(word)) {
        template = templates::pick(random);
    }
    let mut command = fill_template(template, random, sorting);
    let is_command = |command: &[Vec<u8>]| command[0].eq_ignore_ascii_case(b"COMMAND");
    if random.chance(8) && !is_command(&command) {
        command = wrap(command, random);
    }
    // Adds arguments to short calls of COMMAND. Without arguments, the reply has all commands, which is slow.
    while is_command(&command) && command.len() < 3 {
        command.push(b"word".to_vec());
    }
    command
}

/// Returns a random command of the families about values.
pub fn any_command(random: &mut Random) -> Vec<Vec<u8>> {
    fill_template(templates::pick_for_values(random), random, false)
}

pub fn fill_template(template: &'static str, random: &mut Random, sorting: bool) -> Vec<Vec<u8>> {
    let mut template = template;
    // Replaces most commands that remove all keys or change the database. Otherwise there would be few keys to compare.
    if (template.starts_with("FLUSH") || template.starts_with("SWAPDB") || template.starts_with("SELECT"))
        && random.chance(85)
    {
        template = "GET <key>";
    }
    let mut command = Vec::new();
    expand(template, random, &mut command);
    // Some commands must stay as they are:
    // - SPOP removes all members. With a smaller count, the servers would remove different ones.
    // - `<lone>` sets must not get a second member, and `<lexical>` sets no other score.
    // - If an option of HELLO is invalid, the oracle has already changed the name of the client.
    let is_fixed = ["SPOP", "SADD <lone>", "ZADD <lexical>", "HELLO"].iter().any(|start| template.starts_with(start));
    if random.chance(6) && !is_fixed {
        damage(&mut command, random);
    }
    // Replaces zero bytes in stream commands. The oracle ignores everything after a zero byte in an id; Cairn does not.
    if command[0].first().is_some_and(|first| first.eq_ignore_ascii_case(&b'X')) {
        command.iter_mut().flatten().filter(|byte| **byte == 0).for_each(|byte| *byte = 1);
    }
    // Limits the TTL of RESTORE. If the expiry overflows, the oracle deletes the key; Cairn keeps it.
    if command[0].to_ascii_uppercase().starts_with(b"RESTORE")
        && let Some(ttl) = command.get_mut(2).filter(|ttl| *ttl == b"9223372036854775807")
    {
        ttl.pop();
    }
    // Limits the index of LSET. The oracle uses only its low 32 bits, and so can change another element.
    if command[0].eq_ignore_ascii_case(b"LSET")
        && let Some(index) = command.get_mut(2)
        && parse_i64(index).is_some_and(|index| i32::try_from(index).is_err())
    {
        *index = i32::MAX.to_string().into_bytes();
    }
    // Limits the COUNT of XAUTOCLAIM. The oracle allocates memory for so many entries, and can run out of memory.
    if command[0].eq_ignore_ascii_case(b"XAUTOCLAIM") {
        let is_number = |word: &[u8]| word.iter().all(u8::is_ascii_digit);
        command.iter_mut().filter(|word| is_number(word)).for_each(|word| word.truncate(CLAIM_COUNT_DIGITS_MAX));
    }
    // Replaces digests with a wrong length. With GET, the oracle sends two replies for them.
    if command[0].eq_ignore_ascii_case(b"SET") {
        for at in 4..command.len() {
            if command[at - 1].to_ascii_uppercase().starts_with(b"IFD") && command[at].len() != DIGEST_OF_ABC.len() {
                command[at] = DIGEST_OF_ABC.into();
            }
        }
    }
    // Removes extra arguments of MOVE. In a transaction, the oracle refuses them earlier, because it lacks REPLACE.
    if command[0].eq_ignore_ascii_case(b"MOVE") {
        command.truncate(3);
    }
    // Adds an end to the range of BITCOUNT. Only Valkey accepts a range without one.
    if command[0].eq_ignore_ascii_case(b"BITCOUNT") && command.len() == 3 {
        command.push(b"-1".to_vec());
    }
    if sorting || template.contains("<border>") {
        command.iter_mut().flatten().filter(|byte| **byte == 0).for_each(|byte| *byte = b'0');
    }
    if sorting && (template.contains("<member>") || template.contains("<float>")) {
        command.iter_mut().filter(|word| matches!(word[..], [] | [b' ', ..])).for_each(|word| word.insert(0, b'x'));
    }
    // Makes numbers smaller that are out of range. Blocking commands are left out: the number could be a timeout, and
    // the client would wait for a very long time.
    if sorting && !template.starts_with('B') {
        let is_out_of_range = |word: &[u8]| OUT_OF_RANGE.iter().any(|end| word.ends_with(end.as_bytes()));
        command.iter_mut().filter(|word| is_out_of_range(word)).for_each(|word| word.truncate(word.len() - 2));
    }
    command
}

/// Returns a random command for a connection that subscribes to channels.
pub fn subscriber_command(random: &mut Random) -> Vec<Vec<u8>> {
    let mut command = Vec::new();
    expand(random.pick(SUBSCRIBER), random, &mut command);
    if random.chance(3) {
        command.push(b"*".to_vec());
    }
    command
}

/// Makes the command an argument of another command, like EVAL, COMMAND GETKEYS or ACL DRYRUN, if the selected families
/// have such commands.
fn wrap(command: Vec<Vec<u8>>, random: &mut Random) -> Vec<Vec<u8>> {
    let outer: &[&str] = match random.below(2) {
        0 if templates::is_chosen("scripts") => &["EVAL", scripts::ANY_COMMAND, "0"],
        1 if templates::is_chosen("server") => random.pick(&[
            &["COMMAND", "GETKEYS"][..],
            &["COMMAND", "GETKEYSANDFLAGS"],
            &["ACL", "DRYRUN", "default"],
            &["ACL", "DRYRUN", "limited"],
            &["ACL", "DRYRUN", "tester"],
        ]),
        _ => return command,
    };
    outer.iter().map(|word| word.as_bytes().to_vec()).chain(command).collect()
}

/// Appends the arguments that a template stands for. [`templates`] describes the notation.
pub fn expand(template: &str, random: &mut Random, command: &mut Vec<Vec<u8>>) {
    let mut rest = template;
    while !rest.is_empty() {
        rest = rest.trim_start();
        if let Some(inner) = rest.strip_prefix('{') {
            let (content, after) = split_at_closing(inner, '{', '}');
            for _ in 0..random.below(4) {
                expand(content, random, command);
            }
            rest = after;
        } else if let Some(inner) = rest.strip_prefix('[') {
            let (content, after) = split_at_closing(inner, '[', ']');
            if random.chance(50) {
                expand(content, random, command);
            }
            rest = after;
        } else {
            let end = rest.find(' ').unwrap_or(rest.len());
            let word = &rest[..end];
            if !word.is_empty() {
                let choices: Vec<&str> = word.split('|').collect();
                command.push(fill(random.pick(&choices), random));
            }
            rest = &rest[end..];
        }
    }
}

/// Finds the bracket that closes the one before `text`. Returns the text before it and after it.
fn split_at_closing(text: &str, opening: char, closing: char) -> (&str, &str) {
    let mut depth = 1;
    for (at, letter) in text.char_indices() {
        depth += i32::from(letter == opening);
        depth -= i32::from(letter == closing);
        if depth == 0 {
            return (&text[..at], &text[at + 1..]);
        }
    }
    panic!("a template lacks a closing bracket");
}

/// Returns a random argument for a word of a template.
fn fill(word: &str, random: &mut Random) -> Vec<u8> {
    match word {
        "<key>" => key(random, KEYS),
        "<list>" => key(random, LISTS),
        "<set>" => key(random, SETS),
        "<zset>" => key(random, SORTED_SETS),
        "<lexical>" => random.pick(LEXICAL).to_vec(),
        "<lone>" => random.pick(LONE).to_vec(),
        "<weight>" => [b"w_", &member(random)[..]].concat(),
        "<weighing>" => [b"h_", &member(random)[..]].concat(),
        "<hash>" => key(random, HASHES),
        "<stream>" => key(random, STREAMS),
        "<log>" => key(random, &[b"hll1", b"hll2"]),
        "<geo>" => key(random, &[b"geo1", b"geo2"]),
        "<member>" => member(random),
        "<count>" => match random.below(8) {
            0 => random.pick(AWKWARD_INTEGERS).as_bytes().to_vec(),
            _ => random.between(-3, 12).to_string().into_bytes(),
        },
        // A count for commands that return as many members as requested, even if they repeat.
        "<few>" => random.between(-8, 8).to_string().into_bytes(),
        "<numkeys>" => random.pick(&["1", "2", "1", "2", "3", "0", "-1", "x", ""]).as_bytes().to_vec(),
        "<score>" => match random.below(4) {
            0 => random.pick(AWKWARD_FLOATS).as_bytes().to_vec(),
            1 => format!("{}.{}", random.between(-9, 9), random.below(100)).into_bytes(),
            _ => random.between(-9, 9).to_string().into_bytes(),
        },
        "<border>" => match random.below(6) {
            0 => [random.pick(&["", "("]), random.pick(AWKWARD_FLOATS)].concat().into_bytes(),
            1 | 2 => {
                random.pick(&["-inf", "+inf", "(0", "(3", "(x", "inf", "nan", "", "(", "(-inf"]).as_bytes().to_vec()
            }
            _ => random.between(-9, 9).to_string().into_bytes(),
        },
        "<lex>" => match random.below(3) {
            0 => random.pick(&["-", "+", "[", "(", "x", "", "[b", "(b"]).as_bytes().to_vec(),
            _ => [random.pick(&[&b"["[..], b"("]), &member(random)].concat(),
        },
        "<id>" => match random.below(6) {
            0 => random
                .pick(&["-", "+", "$", ">", "0", "0-0", "(5", "x", "5-", "-5", "1-2-3", "5-*"])
                .as_bytes()
                .to_vec(),
            1 => random.below(40).to_string().into_bytes(),
            _ => format!("{}-{}", random.below(40), random.below(4)).into_bytes(),
        },
        "<script>" => random.pick(scripts::SCRIPTS).as_bytes().to_vec(),
        "<sha>" => match random.below(8) {
            0 => random.pick(&["", "junk", "0123456789012345678901234567890123456789"]).as_bytes().to_vec(),
            1 => sha1::hex(random.pick(scripts::SCRIPTS).as_bytes()).to_uppercase().into_bytes(),
            _ => sha1::hex(random.pick(scripts::SCRIPTS).as_bytes()).into_bytes(),
        },
        "<library>" => random.pick(scripts::LIBRARIES).as_bytes().to_vec(),
        "<rule>" => random.pick(RULES).as_bytes().to_vec(),
        "<directive>" => random.pick(DIRECTIVES).as_bytes().to_vec(),
        "<channel>" => random.pick(CHANNELS).to_vec(),
        "<longitude>" => format!("{}.{}", random.between(-181, 181), random.below(1000)).into_bytes(),
        "<latitude>" => format!("{}.{}", random.between(-86, 86), random.below(1000)).into_bytes(),
        "<distance>" => random.pick(&["100", "1000", "0", "5000.5", "20000", "-1", "x"]).as_bytes().to_vec(),
        "<timeout>" => random.pick(&["0.001", "0.001", "0.001", "-1", "x", "", "1e400", "nan"]).as_bytes().to_vec(),
        "<digest>" => random.pick(&[DIGEST_OF_ABC, DIGEST_OF_ABC, "0123456789abcdef", "abc"]).as_bytes().to_vec(),
        "<value>" => value(random),
        "<integer>" => integer(random),
        "<float>" => match random.below(3) {
            0 => random.pick(AWKWARD_FLOATS).as_bytes().to_vec(),
            1 => random.between(-20, 20).to_string().into_bytes(),
            _ => format!("{}{}.{}", random.pick(&["", "-"]), random.below(1000), random.below(1000)).into_bytes(),
        },
        "<index>" => match random.below(5) {
            0 => random.pick(AWKWARD_INTEGERS).as_bytes().to_vec(),
            _ => random.between(-25, 25).to_string().into_bytes(),
        },
        "<offset>" => match random.below(25) {
            0 => random.pick(AWKWARD_OFFSETS).as_bytes().to_vec(),
            _ => random.below(200).to_string().into_bytes(),
        },
        "<bit>" => random.pick(&["0", "1", "0", "1", "0", "1", "2", "-1", "", "x", "01"]).as_bytes().to_vec(),
        "<field>" => match random.below(12) {
            0 => random.pick(AWKWARD_FIELDS).as_bytes().to_vec(),
            _ => format!("{}{}", random.pick(&["u", "i"]), 1 + random.below(64)).into_bytes(),
        },
        "<position>" => match random.below(20) {
            0 => random.pick(AWKWARD_POSITIONS).as_bytes().to_vec(),
            1..5 => format!("#{}", random.below(20)).into_bytes(),
            _ => random.below(150).to_string().into_bytes(),
        },
        "<time>" => time(random),
        "<ttl>" => match random.below(3) {
            0 => time(random),
            _ => b"0".to_vec(),
        },
        "<payload>" => random_payload(random),
        "<database>" => random
            .pick(&["0", "0", "0", "1", "1", "2", "15", "16", "-1", "x", "", "01", "4294967296"])
            .as_bytes()
            .to_vec(),
        "<pattern>" => random.pick(PATTERNS).as_bytes().to_vec(),
        other => match random.below(10) {
            0 => other.to_lowercase().into_bytes(),
            _ => other.as_bytes().to_vec(),
        },
    }
}

/// Returns a key of the pool. Sometimes returns a key of another pool, so that commands also get keys of the wrong
/// type.
fn key(random: &mut Random, pool: &[&[u8]]) -> Vec<u8> {
    let all_pools = [KEYS, LISTS, SETS, SORTED_SETS, HASHES, STREAMS];
    let pool = if random.chance(4) { random.pick(&all_pools) } else { pool };
    random.pick(pool).to_vec()
}

/// Returns a member, field or element. There are few different ones, so that commands often find existing ones. Some
/// are integers, and some are too long for a listpack.
fn member(random: &mut Random) -> Vec<u8> {
    match random.below(12) {
        0 => value(random),
        1 => vec![random.pick(b"xyz"); 60 + random.below(8)],
        2..7 => random.between(-3, 12).to_string().into_bytes(),
        _ => vec![random.pick(b"abcdefgh"); 1 + random.below(2)],
    }
}

fn integer(random: &mut Random) -> Vec<u8> {
    match random.below(4) {
        0 => random.pick(AWKWARD_INTEGERS).as_bytes().to_vec(),
        _ => random.between(-100, 100).to_string().into_bytes(),
    }
}

fn value(random: &mut Random) -> Vec<u8> {
    match random.below(10) {
        0 => random.pick(AWKWARD_INTEGERS).as_bytes().to_vec(),
        1 => random.pick(AWKWARD_FLOATS).as_bytes().to_vec(),
        2..4 => random.between(-200, 20_000).to_string().into_bytes(),
        4 => random.next().to_string().into_bytes(),
        5 => (0..random.below(30)).map(|_| random.next() as u8).collect(),
        6 => vec![random.pick(b"xyz"); 30 + random.below(40)],
        7 => vec![random.pick(b"\x00\xff\x0f"); random.below(40)],
        _ => (0..random.below(12)).map(|_| random.pick(b"abcd")).collect(),
    }
}

/// Returns a payload for RESTORE, which may be damaged.
fn random_payload(random: &mut Random) -> Vec<u8> {
    let mut payload = payload::encode(RdbValue::String(&value(random)), random.chance(50));
    match random.below(8) {
        0 => {
            let at = random.below(payload.len());
            payload[at] ^= 1 << random.below(8);
        }
        1 => payload.truncate(random.below(payload.len())),
        2 => {
            // Both servers accept versions up to 14, and neither accepts 200.
            let version = random.pick(&[0, 1, 6, 9, 10, 14, 200]);
            payload = [random.pick(PAYLOAD_VALUES), &[version, 0]].concat();
            payload.extend_from_slice(&crc64(0, &payload).to_le_bytes());
        }
        _ => {}
    }
    payload
}

/// Returns an expiry time, relative or absolute, in seconds or in milliseconds. With each meaning it is in the past or
/// in the far future. The range of future times is wide: conditions like GT must have the same result on both servers,
/// although their clocks differ by a few milliseconds.
fn time(random: &mut Random) -> Vec<u8> {
    match random.below(12) {
        0 => random.pick(&["0", "-1", "-100", "-9223372036854775808", "-9223372036854775"]).as_bytes().to_vec(),
        1 => random.pick(&["", "abc", "1.5", " 1", "+100000000000", "0x10"]).as_bytes().to_vec(),
        2 => random
            .pick(&[
                "9223372036854775807",
                "9223372036854775808",
                "9223372036854776",
                "9223372036854775",
                "-9223372036854775809",
            ])
            .as_bytes()
            .to_vec(),
        _ => random.between(100_000_000_000, 9_000_000_000_000).to_string().into_bytes(),
    }
}

/// Removes, appends, repeats or replaces an argument.
fn damage(command: &mut Vec<Vec<u8>>, random: &mut Random) {
    let at = random.below(command.len());
    // For these commands, no random number is used. It could be a short expiry, which would end on one server before
    // the other one replies.
    let name = command[0].to_ascii_uppercase();
    let takes_time = [b"SET".as_slice(), b"GETEX", b"CONFIG", b"CLIENT", b"WAIT", b"RESTORE", b"RESTORE-ASKING"].contains(&name.as_slice())
        || name.windows(2).any(|part| part == b"EX")
        // For these commands it could be a timeout without end, or a huge number of random members.
        || [&b"BL"[..], b"BR", b"BZ", b"XREAD", b"SRAND", b"HRAND", b"ZRAND"].iter().any(|start| name.starts_with(start));
    let junk = |random: &mut Random| {
        if takes_time { b"junk".to_vec() } else { value(random) }
    };
    // The pattern after BY must keep its star. Without one, SORT returns sets in the order of a hash table.
    let is_by_pattern = at > 0 && command[at - 1].eq_ignore_ascii_case(b"BY");
    match random.below(5) {
        0 if command.len() > 1 => {
            command.pop();
        }
        1 if at > 0 && !is_by_pattern => {
            command.remove(at);
        }
        2 => command.push(junk(random)),
        // The cursor of a scan is not replaced: with another value than 0, the replies of the servers cannot be
        // compared.
        3 if at > 0
            && !is_by_pattern
            && !(at >= 2 && [&b"SSCAN"[..], b"HSCAN", b"ZSCAN"].contains(&name.as_slice())) =>
        {
            command[at] = junk(random);
        }
        4 => command.insert(at + 1, command[at].clone()),
        _ => {}
    }
}

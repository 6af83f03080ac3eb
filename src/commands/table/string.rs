//! Rows of the string commands.

use crate::commands::string;
use crate::commands::string::increx;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;
use category::STRING;

const fn row(name: &'static str, arity: i16, flags: Flags, categories: Categories, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::String, name, arity, flags, categories, handler)
}

pub(super) const SECONDS: ArgSpec = integer("seconds").token("EX");
pub(super) const MILLISECONDS: ArgSpec = integer("milliseconds").token("PX");
pub(super) const UNIX_SECONDS: ArgSpec = unix_time("unix-time-seconds").token("EXAT");
pub(super) const UNIX_MILLISECONDS: ArgSpec = unix_time("unix-time-milliseconds").token("PXAT");

const EXPIRY_OR_PERSIST: ArgSpec =
    one_of("expiration", &[SECONDS, MILLISECONDS, UNIX_SECONDS, UNIX_MILLISECONDS, word("persist", "PERSIST")])
        .optional();

pub static ROWS: &[CommandSpec] = &[
    row("append", 3, WRITE | DENYOOM | FAST, STRING, string::append)
        .doc(
            "2.0.0",
            "Appends to a string, which is created if there is none.",
            "O(1) amortized, for an appended value that is small",
        )
        .keys(&[key_at(1, RW | INSERT)])
        .args(&[key("key", 0), string("value")]),
    row("decr", 2, WRITE | DENYOOM | FAST, STRING, string::decr)
        .doc("1.0.0", "Subtracts one from the integer at a key, which starts from 0.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | UPDATE)])
        .args(&[key("key", 0)]),
    row("decrby", 3, WRITE | DENYOOM | FAST, STRING, string::decrby)
        .doc("1.0.0", "Subtracts a number from the integer at a key, which starts from 0.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | UPDATE)])
        .args(&[key("key", 0), integer("decrement")]),
    row("delex", -2, WRITE | FAST, STRING, string::delex)
        .doc(
            "8.4.0",
            "Deletes a key if its string, or the digest of it, meets a condition.",
            "O(1) for `IFEQ` and `IFNE`, O(N) for `IFDEQ` and `IFDNE`, N: length of the string",
        )
        .keys(&[key_at(1, RW | DELETE | VARIABLE_FLAGS)])
        .find_keys_with(find_delex_keys)
        .args(&[
            key("key", 0),
            one_of(
                "condition",
                &[
                    string("ifeq-value").token("IFEQ"),
                    string("ifne-value").token("IFNE"),
                    string("ifdeq-digest").token("IFDEQ"),
                    string("ifdne-digest").token("IFDNE"),
                ],
            )
            .optional(),
        ]),
    row("delifeq", 3, WRITE | FAST, STRING, string::delifeq)
        .doc("9.0.0", "Deletes a key if it has this string.", "O(1)")
        .keys(&[key_at(1, RM | DELETE)])
        .args(&[key("key", 0), string("value")]),
    row("digest", 2, READONLY | FAST, STRING, string::digest)
        .doc("8.4.0", "Returns the XXH3 digest of a string.", "O(N), N: length of the string")
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0)]),
    row("get", 2, READONLY | FAST, STRING, string::get)
        .doc("1.0.0", "Reads a string.", "O(1)")
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0)]),
    row("getdel", 2, WRITE | FAST, STRING, string::getdel)
        .doc("6.2.0", "Reads a string and deletes its key.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | DELETE)])
        .args(&[key("key", 0)]),
    row("getex", -2, WRITE | FAST, STRING, string::getex)
        .doc("6.2.0", "Reads a string and changes when its key expires.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | UPDATE).notes("A write, since it changes when the key expires")])
        .args(&[key("key", 0), EXPIRY_OR_PERSIST]),
    row("getrange", 4, READONLY, STRING, string::getrange)
        .doc("2.4.0", "Reads a part of a string.", "O(N), N: bytes returned")
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0), integer("start"), integer("end")]),
    row("getset", 3, WRITE | DENYOOM | FAST, STRING, string::getset)
        .doc("1.0.0", "Sets a string and returns the old one.", "O(1)")
        .deprecated("6.2.0", "`SET` with the `!GET` argument")
        .keys(&[key_at(1, RW | ACCESS | UPDATE)])
        .args(&[key("key", 0), string("value")]),
    row("incr", 2, WRITE | DENYOOM | FAST, STRING, string::incr)
        .doc("1.0.0", "Adds one to the integer at a key, which starts from 0.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | UPDATE)])
        .args(&[key("key", 0)]),
    row("incrby", 3, WRITE | DENYOOM | FAST, STRING, string::incrby)
        .doc("1.0.0", "Adds a number to the integer at a key, which starts from 0.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | UPDATE)])
        .args(&[key("key", 0), integer("increment")]),
    row("incrbyfloat", 3, WRITE | DENYOOM | FAST, STRING, string::incrbyfloat)
        .doc("2.6.0", "Adds a number to the floating-point one at a key, which starts from 0.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | UPDATE)])
        .args(&[key("key", 0), double("increment")]),
    row("increx", -2, WRITE | DENYOOM | FAST, STRING, increx::increx)
        .doc("8.8.0", "Adds to the number at a key within bounds, and sets when the key expires.", "O(1)")
        .keys(&[key_at(1, RW | ACCESS | UPDATE)])
        .args(&[
            key("key", 0),
            one_of("increment", &[double("float").token("BYFLOAT"), integer("integer").token("BYINT")]).optional(),
            word("saturate", "SATURATE").optional(),
            string("lowerbound").token("LBOUND").optional(),
            string("upperbound").token("UBOUND").optional(),
            EXPIRY_OR_PERSIST,
            word("enx", "ENX").optional(),
        ]),
    row("lcs", -3, READONLY, STRING, string::lcs)
        .doc("7.0.0", "Finds the longest common subsequence of two strings.", "O(N*M), N and M: their lengths")
        .keys(&[keys_at(1, 2, RO | ACCESS)])
        .args(&[
            key("key1", 0),
            key("key2", 0),
            word("len", "LEN").optional(),
            word("idx", "IDX").optional(),
            integer("min-match-len").token("MINMATCHLEN").optional(),
            word("withmatchlen", "WITHMATCHLEN").optional(),
        ]),
    row("mget", -2, READONLY | FAST, STRING, string::mget)
        .spread(Spread::Split(Merge::ByKey))
        .doc("1.0.0", "Reads several strings at once.", "O(N), N: keys")
        .tips(&["request_policy:multi_shard"])
        .keys(&[keys_from(1, 1, RO | ACCESS)])
        .args(&[key("key", 0).multiple()]),
    row("mset", -3, WRITE | DENYOOM | PER_KEY, STRING, string::mset)
        .spread(Spread::Split(Merge::First))
        .doc("1.0.1", "Sets several strings at once.", "O(N), N: keys")
        .tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .keys(&[keys_from(1, 2, OW | UPDATE)])
        .args(&[block("data", &[key("key", 0), string("value")]).multiple()]),
    row("msetex", -4, WRITE | DENYOOM, STRING, string::msetex)
        .doc("8.4.0", "Sets several strings at once, with one expiry for all.", "O(N), N: keys")
        .tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .keys(&[counted_pairs_at(1, OW | UPDATE)])
        .args(&[
            integer("numkeys"),
            block("data", &[key("key", 0), string("value")]).multiple(),
            one_of("condition", &[word("nx", "NX"), word("xx", "XX")]).optional(),
            one_of("expiration", &[SECONDS, MILLISECONDS, UNIX_SECONDS, UNIX_MILLISECONDS, word("keepttl", "KEEPTTL")])
                .optional(),
        ]),
    row("msetnx", -3, WRITE | DENYOOM, STRING, string::msetnx)
        .doc("1.0.1", "Sets several strings at once, unless any of the keys exists.", "O(N), N: keys")
        .keys(&[keys_from(1, 2, OW | INSERT)])
        .args(&[block("data", &[key("key", 0), string("value")]).multiple()]),
    row("psetex", 4, WRITE | DENYOOM, STRING, string::psetex)
        .doc("2.6.0", "Sets a string and how many milliseconds it has to live.", "O(1)")
        .deprecated("2.6.12", "`SET` with the `PX` argument")
        .keys(&[key_at(1, OW | UPDATE)])
        .args(&[key("key", 0), integer("milliseconds"), string("value")]),
    row("set", -3, WRITE | DENYOOM, STRING, string::set)
        .doc("1.0.0", "Sets a string, whatever the key held before.", "O(1)")
        .history(&[
            ("2.6.12", "Options `EX`, `PX`, `NX`, `XX`."),
            ("6.0.0", "Option `KEEPTTL`."),
            ("6.2.0", "Options `GET`, `EXAT`, `PXAT`."),
            ("7.0.0", "`NX` and `GET` go together."),
            ("8.4.0", "Options `IFEQ`, `IFNE`, `IFDEQ`, `IFDNE`."),
        ])
        .keys(&[key_at(1, RW | ACCESS | UPDATE | VARIABLE_FLAGS).notes("Returns the old value only with `GET`")])
        .find_keys_with(find_set_keys)
        .args(&[
            key("key", 0),
            string("value"),
            one_of(
                "condition",
                &[
                    word("nx", "NX"),
                    word("xx", "XX"),
                    string("ifeq-value").token("IFEQ").since("8.4.0"),
                    string("ifne-value").token("IFNE").since("8.4.0"),
                    string("ifdeq-digest").token("IFDEQ").since("8.4.0"),
                    string("ifdne-digest").token("IFDNE").since("8.4.0"),
                ],
            )
            .since("2.6.12")
            .optional(),
            word("get", "GET").since("6.2.0").optional(),
            one_of(
                "expiration",
                &[
                    SECONDS.since("2.6.12"),
                    MILLISECONDS.since("2.6.12"),
                    UNIX_SECONDS.since("6.2.0"),
                    UNIX_MILLISECONDS.since("6.2.0"),
                    word("keepttl", "KEEPTTL").since("6.0.0"),
                ],
            )
            .optional(),
        ]),
    row("setex", 4, WRITE | DENYOOM, STRING, string::setex)
        .doc("2.0.0", "Sets a string and how many seconds it has to live.", "O(1)")
        .deprecated("2.6.12", "`SET` with the `EX` argument")
        .keys(&[key_at(1, OW | UPDATE)])
        .args(&[key("key", 0), integer("seconds"), string("value")]),
    row("setnx", 3, WRITE | DENYOOM | FAST, STRING, string::setnx)
        .doc("1.0.0", "Sets a string unless the key exists.", "O(1)")
        .deprecated("2.6.12", "`SET` with the `NX` argument")
        .keys(&[key_at(1, OW | INSERT)])
        .args(&[key("key", 0), string("value")]),
    row("setrange", 4, WRITE | DENYOOM, STRING, string::setrange)
        .doc(
            "2.2.0",
            "Overwrites a part of a string, growing it as needed.",
            "O(1) for a small value, else O(M), M: bytes of the value",
        )
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[key("key", 0), integer("offset"), string("value")]),
    row("strlen", 2, READONLY | FAST, STRING, string::strlen)
        .doc("2.2.0", "Returns the length of a string.", "O(1)")
        .keys(&[key_at(1, RO)])
        .args(&[key("key", 0)]),
    row("substr", 4, READONLY, STRING, string::substr)
        .doc("1.0.0", "Reads a part of a string.", "O(N), N: bytes returned")
        .deprecated("2.0.0", "`GETRANGE`")
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0), integer("start"), integer("end")]),
];

//! Rows of the commands for the expiry of hash fields.

use super::string::{MILLISECONDS, SECONDS, UNIX_MILLISECONDS, UNIX_SECONDS};
use crate::commands::hash::expiry;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;
use category::HASH;

const PER_FIELD: &str = "O(N), N: fields named";

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Hash, name, arity, flags, HASH, handler)
}

const FIELD_NAMES: ArgSpec = block("fields", &[integer("numfields"), string("field").multiple()]).token("FIELDS");

const CONDITION: ArgSpec =
    one_of("condition", &[word("nx", "NX"), word("xx", "XX"), word("gt", "GT"), word("lt", "LT")]).optional();

static CHANGED_KEY: [KeySpec; 1] = [key_at(1, RW | UPDATE)];
static READ_KEY: [KeySpec; 1] = [key_at(1, RO | ACCESS)];
static KEY_AND_FIELDS: [ArgSpec; 2] = [key("key", 0), FIELD_NAMES];

/// Row of a command that sets the expiry.
const fn setter_row(spec: CommandSpec, summary: &'static str, args: &'static [ArgSpec]) -> CommandSpec {
    spec.doc("7.4.0", summary, PER_FIELD).keys(&CHANGED_KEY).args(args)
}

/// Row of a command that returns the expiry.
const fn getter_row(spec: CommandSpec, summary: &'static str) -> CommandSpec {
    spec.doc("7.4.0", summary, PER_FIELD).keys(&READ_KEY).args(&KEY_AND_FIELDS)
}

pub static ROWS: &[CommandSpec] = &[
    setter_row(
        row("hexpire", -6, WRITE | FAST, expiry::hexpire),
        "Sets the time to live of fields of a hash, in seconds.",
        &[key("key", 0), integer("seconds"), CONDITION, FIELD_NAMES],
    ),
    setter_row(
        row("hexpireat", -6, WRITE | FAST, expiry::hexpireat),
        "Sets when fields of a hash expire, as a Unix time in seconds.",
        &[key("key", 0), unix_time("unix-time-seconds"), CONDITION, FIELD_NAMES],
    ),
    getter_row(
        row("hexpiretime", -5, READONLY | FAST, expiry::hexpiretime),
        "Returns when fields of a hash expire, as Unix times in seconds.",
    ),
    row("hgetdel", -5, WRITE | FAST, expiry::hgetdel)
        .doc("8.0.0", "Reads fields of a hash and deletes them.", PER_FIELD)
        .keys(&[key_at(1, RW | ACCESS | DELETE)])
        .args(&[key("key", 0), FIELD_NAMES]),
    row("hgetex", -5, WRITE | FAST, expiry::hgetex)
        .doc("8.0.0", "Reads fields of a hash and changes when they expire.", PER_FIELD)
        .keys(&[key_at(1, RW | ACCESS | UPDATE).notes("A write, because it changes when fields expire")])
        .args(&[
            key("key", 0),
            one_of("expiration", &[SECONDS, MILLISECONDS, UNIX_SECONDS, UNIX_MILLISECONDS, word("persist", "PERSIST")])
                .optional(),
            FIELD_NAMES,
        ]),
    setter_row(
        row("hpersist", -5, WRITE | FAST, expiry::hpersist),
        "Removes the expiry of fields of a hash.",
        &[key("key", 0), FIELD_NAMES],
    ),
    setter_row(
        row("hpexpire", -6, WRITE | FAST, expiry::hpexpire),
        "Sets the time to live of fields of a hash, in milliseconds.",
        &[key("key", 0), integer("milliseconds"), CONDITION, FIELD_NAMES],
    ),
    setter_row(
        row("hpexpireat", -6, WRITE | FAST, expiry::hpexpireat),
        "Sets when fields of a hash expire, as a Unix time in milliseconds.",
        &[key("key", 0), unix_time("unix-time-milliseconds"), CONDITION, FIELD_NAMES],
    ),
    getter_row(
        row("hpexpiretime", -5, READONLY | FAST, expiry::hpexpiretime),
        "Returns when fields of a hash expire, as Unix times in milliseconds.",
    ),
    getter_row(
        row("hpttl", -5, READONLY | FAST, expiry::hpttl),
        "Returns the time to live of fields of a hash, in milliseconds.",
    )
    .tips(&["nondeterministic_output"]),
    row("hsetex", -6, WRITE | DENYOOM | FAST, expiry::hsetex)
        .doc("8.0.0", "Sets fields of a hash and when they expire.", PER_FIELD)
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[
            key("key", 0),
            one_of("key-condition", &[word("nx", "NX"), word("xx", "XX")]).since("9.0.0").optional(),
            one_of("condition", &[word("fnx", "FNX"), word("fxx", "FXX")]).optional(),
            one_of("expiration", &[SECONDS, MILLISECONDS, UNIX_SECONDS, UNIX_MILLISECONDS, word("keepttl", "KEEPTTL")])
                .optional(),
            block("fields", &[integer("numfields"), block("data", &[string("field"), string("value")]).multiple()])
                .token("FIELDS"),
        ]),
    getter_row(
        row("httl", -5, READONLY | FAST, expiry::httl),
        "Returns the time to live of fields of a hash, in seconds.",
    )
    .tips(&["nondeterministic_output"]),
];

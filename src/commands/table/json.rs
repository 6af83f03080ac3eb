//! Rows of the JSON commands. The versions are those of the module RedisJSON.

use crate::commands::json;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;

const READS: &[KeySpec] = &[key_at(1, RO | ACCESS)];
const UPDATES: &[KeySpec] = &[key_at(1, RW | UPDATE)];
const READS_AND_UPDATES: &[KeySpec] = &[key_at(1, RW | ACCESS | UPDATE)];
const INSERTS: &[KeySpec] = &[key_at(1, RW | INSERT)];
const DELETES: &[KeySpec] = &[key_at(1, RW | DELETE)];

const fn row(name: &'static str, arity: i16, flags: Flags, keys: &'static [KeySpec], handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Json, name, arity, flags | MODULE, category::JSON, handler).keys(keys)
}

const DEBUG: CommandSpec = CommandSpec {
    flags: READONLY | MODULE,
    categories: category::JSON,
    ..CommandSpec::container(CommandGroup::Json, "json.debug")
};

const KEY: ArgSpec = key("key", 0);
const PATH: ArgSpec = string("path");
const VALUE: ArgSpec = string("value");
const KEY_AND_PATH: &[ArgSpec] = &[KEY, PATH.optional()];
const WITH_NUMBER: &[ArgSpec] = &[KEY, PATH, double("value")];
const INPUT_FORMAT: ArgSpec =
    one_of("format", &[word("json", "JSON"), word("string", "STRING")]).token("FORMAT").optional();
const EXPAND1: ArgSpec = word("expand1", "EXPAND1");
const EXPAND: ArgSpec = word("expand", "EXPAND");
const OF_PATH: &str = "O(P), P: values that the path visits";
const WITH_VALUES: &str = "O(P + N), P: values that the path visits, N: bytes of the values";

pub static ROWS: &[CommandSpec] = &[
    row("json.arrappend", -3, WRITE | DENYOOM, INSERTS, json::arrappend)
        .doc("1.0.0", "Appends elements to arrays.", WITH_VALUES)
        .args(&[KEY, PATH, VALUE.multiple()]),
    row("json.arrindex", -4, READONLY, READS, json::arrindex)
        .doc("1.0.0", "Returns the first index of a value in arrays.", WITH_VALUES)
        .args(&[KEY, PATH, VALUE, block("range", &[integer("start"), integer("stop").optional()]).optional()]),
    row("json.arrinsert", -5, WRITE | DENYOOM, INSERTS, json::arrinsert)
        .doc("1.0.0", "Inserts elements into arrays, before an index.", WITH_VALUES)
        .args(&[KEY, PATH, integer("index"), VALUE.multiple()]),
    row("json.arrlen", -2, READONLY, READS, json::arrlen)
        .doc("1.0.0", "Returns the lengths of arrays.", OF_PATH)
        .args(KEY_AND_PATH),
    row("json.arrpop", -2, WRITE, &[key_at(1, RW | ACCESS | DELETE)], json::arrpop)
        .doc("1.0.0", "Removes an element from arrays, and returns it.", WITH_VALUES)
        .args(&[
            KEY,
            one_of("format", &[word("strings", "STRINGS"), EXPAND1, EXPAND]).token("FORMAT").optional(),
            block("position", &[PATH, integer("index").optional()]).optional(),
        ]),
    row("json.arrtrim", 5, WRITE, DELETES, json::arrtrim)
        .doc("1.0.0", "Removes the elements outside of a range from arrays.", WITH_VALUES)
        .args(&[KEY, PATH, integer("start"), integer("stop")]),
    row("json.clear", -2, WRITE, DELETES, json::clear)
        .doc("2.0.0", "Empties arrays and objects, and sets numbers to 0.", WITH_VALUES)
        .args(KEY_AND_PATH),
    DEBUG.doc("1.0.0", "Commands that inspect documents.", "Depends on the subcommand").subcommands(&[
        row("help", 2, READONLY, &[], json::debug_help).doc("1.0.0", "Lists the subcommands.", "O(1)"),
        row("memory", -3, READONLY, &[key_at(2, RO)], json::debug_memory)
            .doc("1.0.0", "Returns the memory of values in bytes.", OF_PATH)
            .args(KEY_AND_PATH),
    ]),
    row("json.del", -2, WRITE, DELETES, json::del).doc("1.0.0", "Removes values.", WITH_VALUES).args(KEY_AND_PATH),
    row("json.forget", -2, WRITE, DELETES, json::del)
        .doc("1.0.0", "Is another name for JSON.DEL.", WITH_VALUES)
        .args(KEY_AND_PATH),
    row("json.get", -2, READONLY, READS, json::get).doc("1.0.0", "Returns values as JSON text.", WITH_VALUES).args(&[
        KEY,
        string("indent").token("INDENT").optional(),
        string("newline").token("NEWLINE").optional(),
        string("space").token("SPACE").optional(),
        one_of("format", &[word("string", "STRING"), EXPAND1, EXPAND]).token("FORMAT").optional(),
        PATH.optional().multiple(),
    ]),
    row("json.merge", -4, WRITE | DENYOOM, UPDATES, json::merge)
        .doc("2.6.0", "Applies a merge patch to values.", WITH_VALUES)
        .args(&[KEY, PATH, VALUE, INPUT_FORMAT]),
    row("json.mget", -3, READONLY, &[keys_before_last(1, RO | ACCESS)], json::mget)
        .spread(Spread::Split(Merge::ByKey))
        .doc("1.0.0", "Returns the values of one path in several documents.", WITH_VALUES)
        .args(&[KEY.multiple(), PATH]),
    row("json.mset", -4, WRITE | DENYOOM, &[keys_from(1, 3, RW | UPDATE)], json::mset)
        .doc("2.6.0", "Sets values in several documents at once.", WITH_VALUES)
        .args(&[block("triple", &[KEY, PATH, VALUE]).multiple()]),
    row("json.numincrby", 4, WRITE, READS_AND_UPDATES, json::numincrby)
        .doc("1.0.0", "Adds to numbers.", OF_PATH)
        .args(WITH_NUMBER),
    row("json.nummultby", 4, WRITE, READS_AND_UPDATES, json::nummultby)
        .doc("1.0.0", "Multiplies numbers.", OF_PATH)
        .args(WITH_NUMBER),
    row("json.numpowby", 4, WRITE, READS_AND_UPDATES, json::numpowby)
        .doc("1.0.0", "Raises numbers to a power.", OF_PATH)
        .args(WITH_NUMBER),
    row("json.objkeys", -2, READONLY, READS, json::objkeys)
        .doc("1.0.0", "Returns the names of the members of objects.", WITH_VALUES)
        .args(KEY_AND_PATH),
    row("json.objlen", -2, READONLY, READS, json::objlen)
        .doc("1.0.0", "Returns how many members objects have.", OF_PATH)
        .args(KEY_AND_PATH),
    row("json.resp", -2, READONLY, READS, json::resp)
        .doc("1.0.0", "Returns values as nested arrays of the protocol.", WITH_VALUES)
        .args(KEY_AND_PATH),
    row("json.set", -4, WRITE | DENYOOM, UPDATES, json::set)
        .doc("1.0.0", "Creates a document, or sets values in it.", WITH_VALUES)
        .args(&[
            KEY,
            PATH,
            VALUE,
            one_of("condition", &[word("nx", "NX"), word("xx", "XX")]).optional(),
            one_of("fpha", &[word("bf16", "BF16"), word("fp16", "FP16"), word("fp32", "FP32"), word("fp64", "FP64")])
                .token("FPHA")
                .optional(),
            INPUT_FORMAT,
        ]),
    row("json.strappend", -3, WRITE | DENYOOM, INSERTS, json::strappend)
        .doc("1.0.0", "Appends to strings.", WITH_VALUES)
        .args(&[KEY, PATH.optional(), VALUE]),
    row("json.strlen", -2, READONLY, READS, json::strlen)
        .doc("1.0.0", "Returns the lengths of strings in bytes.", OF_PATH)
        .args(KEY_AND_PATH),
    row("json.toggle", 3, WRITE, READS_AND_UPDATES, json::toggle)
        .doc("2.0.0", "Negates booleans.", OF_PATH)
        .args(&[KEY, PATH]),
    row("json.type", -2, READONLY, READS, json::type_of)
        .doc("1.0.0", "Returns the types of values.", OF_PATH)
        .args(KEY_AND_PATH),
];

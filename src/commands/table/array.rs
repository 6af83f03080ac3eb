//! Rows of the array commands.

use crate::commands::array;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;

const READS: &[KeySpec] = &[key_at(1, RO | ACCESS)];
const UPDATES: &[KeySpec] = &[key_at(1, RW | UPDATE)];
const DELETES: &[KeySpec] = &[key_at(1, RW | DELETE)];

const fn row(name: &'static str, arity: i16, flags: Flags, keys: &'static [KeySpec], handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Array, name, arity, flags, category::ARRAY, handler).keys(keys)
}

const KEY: ArgSpec = key("key", 0);
const INDEX: ArgSpec = integer("index");
const START: ArgSpec = integer("start");
const END: ArgSpec = integer("end");
const VALUES: ArgSpec = string("value").multiple();
const LIMIT: ArgSpec = integer("limit").token("LIMIT");
const EACH_ARGUMENT: &str = "O(log N) for each element in the arguments, N: elements";
const INTERVAL: &str = "O(log N + M), N: elements, M: elements in the interval";

pub static ROWS: &[CommandSpec] = &[
    row("arcount", 2, READONLY | FAST, READS, array::arcount)
        .doc("8.8.0", "Returns how many elements an array has.", "O(1)")
        .args(&[KEY]),
    row("ardel", -3, WRITE | FAST, DELETES, array::ardel)
        .doc("8.8.0", "Removes elements by their indexes.", EACH_ARGUMENT)
        .args(&[KEY, INDEX.multiple()]),
    row("ardelrange", -4, WRITE, DELETES, array::ardelrange)
        .doc("8.8.0", "Removes the elements in intervals of indexes.", INTERVAL)
        .args(&[KEY, block("range", &[START, END]).multiple()]),
    row("arget", 3, READONLY | FAST, READS, array::arget)
        .doc("8.8.0", "Returns the element with an index.", EACH_ARGUMENT)
        .args(&[KEY, INDEX]),
    row("argetrange", 4, READONLY, READS, array::argetrange)
        .doc("8.8.0", "Returns an element or null for each index of an interval.", "O(M), M: indexes")
        .args(&[KEY, START, END]),
    row("argrep", -6, READONLY, READS, array::argrep)
        .doc("8.8.0", "Finds the elements of an interval that match texts or patterns.", INTERVAL)
        .args(&[
            KEY,
            string("start"),
            string("end"),
            one_of(
                "predicate",
                &[
                    string("exact").token("EXACT"),
                    string("match").token("MATCH"),
                    pattern("glob").token("GLOB"),
                    string("re").token("RE"),
                ],
            )
            .multiple(),
            one_of(
                "options",
                &[
                    word("and", "AND"),
                    word("or", "OR"),
                    LIMIT,
                    word("withvalues", "WITHVALUES"),
                    word("nocase", "NOCASE"),
                ],
            )
            .optional()
            .multiple(),
        ]),
    row("arinfo", -2, READONLY, READS, array::arinfo)
        .doc("8.8.0", "Describes an array.", "O(1); O(N) with `FULL`, N: elements")
        .args(&[KEY, word("full", "FULL").optional()]),
    row("arinsert", -3, WRITE | DENYOOM | FAST, UPDATES, array::arinsert)
        .doc("8.8.0", "Sets elements at the cursor, and advances it.", EACH_ARGUMENT)
        .args(&[KEY, VALUES]),
    row("arlastitems", -3, READONLY, READS, array::arlastitems)
        .doc("8.8.0", "Returns the elements before the cursor.", "O(M log N), N: elements, M: `count`")
        .args(&[KEY, integer("count"), word("rev", "REV").optional()]),
    row("arlen", 2, READONLY | FAST, READS, array::arlen)
        .doc("8.8.0", "Returns the highest index plus one.", "O(log N), N: elements")
        .args(&[KEY]),
    row("armget", -3, READONLY | FAST, READS, array::armget)
        .doc("8.8.0", "Returns the elements with several indexes.", EACH_ARGUMENT)
        .args(&[KEY, INDEX.multiple()]),
    row("armset", -4, WRITE | DENYOOM | FAST, UPDATES, array::armset)
        .doc("8.8.0", "Sets elements, each with its own index.", EACH_ARGUMENT)
        .args(&[KEY, block("data", &[INDEX, string("value")]).multiple()]),
    row("arnext", 2, READONLY | FAST, READS, array::arnext)
        .doc("8.8.0", "Returns the cursor of an array.", "O(1)")
        .args(&[KEY]),
    row("arop", -5, READONLY, READS, array::arop)
        .doc("8.8.0", "Combines or counts the elements of an interval.", INTERVAL)
        .args(&[
            KEY,
            START,
            END,
            one_of(
                "operation",
                &[
                    word("sum", "SUM"),
                    word("min", "MIN"),
                    word("max", "MAX"),
                    word("and", "AND"),
                    word("or", "OR"),
                    word("xor", "XOR"),
                    string("value").token("MATCH"),
                    word("used", "USED"),
                ],
            ),
        ]),
    row("arring", -4, WRITE | DENYOOM, UPDATES, array::arring)
        .doc("8.8.0", "Sets elements at the cursor, which wraps around.", "As `ARINSERT`; O(N) if the size changes")
        .args(&[KEY, integer("size"), VALUES]),
    row("arscan", -4, READONLY, READS, array::arscan)
        .doc("8.8.0", "Returns the elements of an interval with their indexes.", INTERVAL)
        .args(&[KEY, START, END, LIMIT.optional()]),
    row("arseek", 3, WRITE | FAST, UPDATES, array::arseek)
        .doc("8.8.0", "Moves the cursor of an array.", "O(1)")
        .args(&[KEY, INDEX]),
    row("arset", -4, WRITE | DENYOOM | FAST, UPDATES, array::arset)
        .doc("8.8.0", "Sets elements from an index on.", EACH_ARGUMENT)
        .args(&[KEY, INDEX, VALUES]),
];

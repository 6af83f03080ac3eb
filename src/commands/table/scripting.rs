//! Rows of the commands for scripts and functions.

use crate::commands::script::{eval, function, kill, script_command};
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;
use category::SCRIPTING;

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Scripting, name, arity, flags, SCRIPTING, handler)
}

/// Row of a command that runs a script or a function.
const fn run_row(name: &'static str, flags: Flags) -> CommandSpec {
    row(name, -3, NOSCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS | RUNS_SCRIPT | flags, eval::run)
}

const WRITTEN_KEYS: &[KeySpec] = &[counted_keys_at(2, RW | ACCESS | UPDATE)
    .notes("The use of the keys depends on the script: RW and UPDATE are assumed")];
const READ_KEYS: &[KeySpec] =
    &[counted_keys_at(2, RO | ACCESS).notes("The use of the keys depends on the script: ACCESS is assumed")];

const DEPENDS_ON_SCRIPT: &str = "Depends on the script";
const DEPENDS_ON_FUNCTION: &str = "Depends on the function";

const SCRIPT_ARGS: &[ArgSpec] =
    &[string("script"), integer("numkeys"), key("key", 0).optional().multiple(), string("arg").optional().multiple()];
const SHA_ARGS: &[ArgSpec] =
    &[string("sha1"), integer("numkeys"), key("key", 0).optional().multiple(), string("arg").optional().multiple()];
const FUNCTION_ARGS: &[ArgSpec] =
    &[string("function"), integer("numkeys"), key("key", 0).optional().multiple(), string("arg").optional().multiple()];
const FLUSH_MODES: &[ArgSpec] = &[one_of("flush-type", &[word("async", "ASYNC"), word("sync", "SYNC")]).optional()];
const SCRIPT_FLUSH_MODES: &[ArgSpec] =
    &[one_of("flush-type", &[word("async", "ASYNC").since("6.2.0"), word("sync", "SYNC").since("6.2.0")])
        .since("6.2.0")
        .optional()];
const ALL_SHARDS: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];
const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
const ONE_SUCCEEDS: &[&str] = &["request_policy:all_shards", "response_policy:one_succeeded"];

pub static ROWS: &[CommandSpec] = &[
    run_row("eval", MAY_REPLICATE)
        .doc("2.6.0", "Runs a Lua script.", DEPENDS_ON_SCRIPT)
        .keys(WRITTEN_KEYS)
        .args(SCRIPT_ARGS),
    run_row("eval_ro", READONLY)
        .doc("7.0.0", "Runs a Lua script that does not write.", DEPENDS_ON_SCRIPT)
        .keys(READ_KEYS)
        .args(SCRIPT_ARGS),
    run_row("evalsha", MAY_REPLICATE | NAMES_SHA)
        .doc("2.6.0", "Runs a cached Lua script by its SHA1 digest.", DEPENDS_ON_SCRIPT)
        .keys(WRITTEN_KEYS)
        .args(SHA_ARGS),
    run_row("evalsha_ro", READONLY | NAMES_SHA)
        .doc("7.0.0", "Runs a cached Lua script that does not write, by its SHA1 digest.", DEPENDS_ON_SCRIPT)
        .keys(READ_KEYS)
        .args(SHA_ARGS),
    run_row("fcall", MAY_REPLICATE | NAMES_FUNCTION)
        .doc("7.0.0", "Calls a function.", DEPENDS_ON_FUNCTION)
        .keys(WRITTEN_KEYS)
        .args(FUNCTION_ARGS),
    run_row("fcall_ro", READONLY | NAMES_FUNCTION)
        .doc("7.0.0", "Calls a function that does not write.", DEPENDS_ON_FUNCTION)
        .keys(READ_KEYS)
        .args(FUNCTION_ARGS),
    CommandSpec::container(CommandGroup::Scripting, "function")
        .doc("7.0.0", "Commands about functions.", "Depends on the subcommand")
        .subcommands(&[
            row("delete", 3, WRITE | NOSCRIPT, function::delete)
                .spread(Spread::Shards(Merge::First))
                .doc("7.0.0", "Deletes a library and its functions.", "O(1)")
                .tips(ALL_SHARDS)
                .args(&[string("library-name")]),
            row("dump", 2, NOSCRIPT, function::dump).spread(Spread::AnyShard).doc(
                "7.0.0",
                "Dumps all libraries into one payload.",
                "O(N), N: functions",
            ),
            row("flush", -2, WRITE | NOSCRIPT, function::flush)
                .spread(Spread::Shards(Merge::First))
                .doc("7.0.0", "Deletes all libraries.", "O(N), N: functions")
                .tips(ALL_SHARDS)
                .args(FLUSH_MODES),
            row("help", 2, LOADING | STALE, function::help).doc("7.0.0", "Lists the subcommands.", "O(1)"),
            row("kill", 2, NOSCRIPT | ALLOW_BUSY | ALL_SLOTS, kill::kill_function)
                .spread(Spread::Nodes(Merge::Any))
                .doc("7.0.0", "Stops a function that has exceeded its time limit.", "O(1)")
                .tips(ONE_SUCCEEDS),
            row("list", -2, NOSCRIPT, function::list)
                .spread(Spread::AnyShard)
                .doc("7.0.0", "Describes the libraries.", "O(N), N: functions")
                .tips(&["nondeterministic_output_order"])
                .args(&[
                    string("library-name-pattern").token("LIBRARYNAME").optional(),
                    word("withcode", "WITHCODE").optional(),
                ]),
            row("load", -3, WRITE | DENYOOM | NOSCRIPT, function::load)
                .spread(Spread::Shards(Merge::First))
                .doc("7.0.0", "Loads a library of functions.", "O(1), plus the run time of its code")
                .tips(ALL_SHARDS)
                .args(&[word("replace", "REPLACE").optional(), string("function-code")]),
            row("restore", -3, WRITE | DENYOOM | NOSCRIPT, function::restore)
                .spread(Spread::Shards(Merge::First))
                .doc("7.0.0", "Loads the libraries of a payload.", "O(N), N: functions of the payload")
                .tips(ALL_SHARDS)
                .args(&[
                    string("serialized-value"),
                    one_of("policy", &[word("flush", "FLUSH"), word("append", "APPEND"), word("replace", "REPLACE")])
                        .optional(),
                ]),
            row("stats", 2, NOSCRIPT | ALLOW_BUSY, function::stats)
                .spread(Spread::Shards(Merge::Running))
                .doc("7.0.0", "Describes the running function and the engines.", "O(1)")
                .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
        ]),
    CommandSpec::container(CommandGroup::Scripting, "script")
        .doc("2.6.0", "Commands about scripts.", "Depends on the subcommand")
        .subcommands(&[
            row("debug", 3, NOSCRIPT, script_command::debug)
                .doc("3.2.0", "Sets the debug mode of scripts.", "O(1)")
                .args(&[one_of("mode", &[word("yes", "YES"), word("sync", "SYNC"), word("no", "NO")])]),
            row("exists", -3, NOSCRIPT, script_command::exists)
                .doc("2.6.0", "Checks which scripts are cached.", "O(N), N: scripts asked for")
                .tips(&["request_policy:all_shards", "response_policy:agg_logical_and"])
                .args(&[string("sha1").multiple()]),
            row("flush", -2, NOSCRIPT, script_command::flush)
                .doc("2.6.0", "Deletes all cached scripts.", "O(N), N: cached scripts")
                .history(&[("6.2.0", "Modes `ASYNC` and `SYNC`.")])
                .tips(ALL_NODES)
                .args(SCRIPT_FLUSH_MODES),
            row("help", 2, LOADING | STALE, script_command::help).doc("5.0.0", "Lists the subcommands.", "O(1)"),
            row("kill", 2, NOSCRIPT | ALLOW_BUSY | ALL_SLOTS, kill::kill_script)
                .spread(Spread::Nodes(Merge::Any))
                .doc("2.6.0", "Stops a script that has exceeded its time limit.", "O(1)")
                .tips(ONE_SUCCEEDS),
            row("load", 3, NOSCRIPT | STALE, script_command::load)
                .doc("2.6.0", "Adds a script to the cache without running it.", "O(N), N: bytes of the script")
                .tips(ALL_NODES)
                .args(&[string("script")]),
            row("show", 3, NOSCRIPT | STALE, script_command::show)
                .doc("8.0.0", "Returns the text of a cached script.", "O(1)")
                .args(&[string("sha1")]),
        ]),
];

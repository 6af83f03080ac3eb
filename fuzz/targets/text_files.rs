//! Fuzz target: configuration files, ACL files, the rules of ACL SETUSER, nodes.conf, `loss-notes`, record files,
//! backup.json, CLUSTER SYNCSLOTS, decimals, INFO for the metrics, HTTP headers, and Lua code. The server compiles Lua
//! code and analyzes its bytecode, but does not run it.
//!
//! For every input:
//! - Nothing panics.
//! - If a parser accepts the input, it reads the same values from the file that the server writes.
#![no_main]

#[path = "../../tests/server/text/round_trips.rs"]
mod round_trips;

use std::sync::LazyLock;

use cairn::base::fixed_point::FixedPoint;
use cairn::base::long_double::LongDouble;
use cairn::engine::script::{CodeKind, ScriptEngine};
use cairn::scripting::LuaEngine;
use libfuzzer_sys::fuzz_target;

/// Separates the arguments of ACL SETUSER, which may contain spaces and line ends.
const ARGUMENT_END: u8 = 1;

/// Code with constants of each type, loops, closures and calls of commands.
const LUA_CODE: &str = "local n, t = 0.5, {1, 'a', x = true, nil}
local function f(keys, ...) n = -n return redis.call('mget', keys[1], ...) end
for i = 1, #t do t[i] = not t.x and i % 2 or ('k' .. i):upper() end
for _, key in ipairs(KEYS) do if key < 'b' then break end redis.pcall('del', key) end
repeat n = n + 1 until n >= 3
redis.register_function('f', f)
return f(KEYS, unpack(KEYS))";

static LUA: LazyLock<LuaEngine> = LazyLock::new(|| LuaEngine::new(false));

fuzz_target!(init: cairn::commands::install(), |data: &[u8]| {
    // The fuzzer cannot guess a valid file. So the rest of the input replaces a part of one: the first bytes select the
    // format, the position and the length of this part.
    let [format, position, removed, input @ ..] = data else { return };
    let changed = |file: &str| {
        let (before, rest) = file.as_bytes().split_at(file.len() * usize::from(*position) / 255);
        [before, input, rest.get(usize::from(*removed)..).unwrap_or_default()].concat()
    };
    match format % 13 {
        0 => round_trips::configuration(&changed(round_trips::CONFIGURATION)),
        1 => round_trips::acl_file(&changed(round_trips::ACL_FILE)),
        2 => round_trips::nodes_file(&changed(round_trips::NODES_FILE)),
        3 => LUA.analyze(&changed(LUA_CODE), CodeKind::Script).is_ok(),
        4 => LUA.analyze(&changed(LUA_CODE), CodeKind::Library).is_ok(),
        5 => round_trips::loss_notes(&changed(round_trips::LOSS_NOTES)),
        6 => round_trips::backup_manifest(&changed(round_trips::BACKUP_MANIFEST)),
        7 => round_trips::sync_command(&changed(round_trips::SYNC_COMMAND)),
        8 => FixedPoint::parse(input)
            .inspect(|number| assert_eq!(Some(number.to_long_double()), LongDouble::parse(input)))
            .is_some(),
        9 => round_trips::metrics(&changed(round_trips::INFO)),
        10 => round_trips::http_headers(&changed(round_trips::HTTP_HEADERS)),
        12 => round_trips::records(&changed(round_trips::RECORDS)),
        _ => round_trips::acl_rules(&input.split(|byte| *byte == ARGUMENT_END).collect::<Vec<_>>()),
    };
});

//! Checks the isolation of typical code and of code that hides its keys. Runs random code against its isolation.

use crate::base::random::{Rng, entropy_u64};
use crate::engine::script::{CodeKind, Isolation, ScriptEngine};
use crate::execution::testing::TestServer;
use crate::scripting::LuaEngine;

fn assert_isolation(kind: CodeKind, expected: Isolation, codes: &[&str]) {
    let engine = LuaEngine::new(false);
    for code in codes {
        assert_eq!(engine.analyze(code.as_bytes(), kind), Ok(expected), "{code}");
    }
}

#[test]
fn scripts_with_keys_from_keys_are_parallel() {
    assert_isolation(
        CodeKind::Script,
        Isolation::Parallel,
        &[
            "while true do end",
            "redis.call('SET', KEYS[1], ARGV[1]); return redis.call('GET', KEYS[1])",
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end",
            "local key, now = KEYS[1], redis.call('time')[1] redis.call('zadd', key, now, math.random()) return KEYS",
            "for _, key in ipairs(KEYS) do redis.pcall('expire', key, ARGV[1]) end",
            "for i = 1, #KEYS do redis.call('hset', KEYS[i], unpack(ARGV)) end",
            "return redis.call('del', unpack(KEYS))",
            "redis.call('mset', KEYS[1], ARGV[1], KEYS[2], 2) redis.call('blpop', KEYS[1], KEYS[2], 0)",
            "redis.call('zunionstore', KEYS[1], 2, KEYS[2], KEYS[3], 'weights', 1, ARGV[1])",
            "redis.call('xgroup', 'create', KEYS[1], 'g', '$') redis.call('publish', ARGV[1], KEYS[1])",
            "local rcall = redis.call local function get(key) return rcall('get', key) end return get(KEYS[1]) + get(KEYS[2])",
            "local key = ARGV[1] == 'a' and KEYS[1] or KEYS[2] return pcall(redis.call, 'incr', key)",
            "local key = KEYS[1] local t = {} t.run = function() return redis.call('get', key) end return t.run()",
            "local function last(keys) return table.remove(keys) end redis.call('get', last(KEYS)) return cjson.encode(KEYS)",
        ],
    );
}

#[test]
fn scripts_that_may_use_other_keys_are_serial() {
    assert_isolation(
        CodeKind::Script,
        Isolation::Serial,
        &[
            "redis.call('get', 'key')",
            "redis.call('get', ARGV[1])",
            "redis.call('get', KEYS[1] .. ':x')",
            "redis.call('get', KEYS[1] or 'default')",
            "redis.call('get', tostring(KEYS[1]))",
            "redis.call(ARGV[1], KEYS[1])",
            "redis.call('rename', KEYS[1], ARGV[1])",
            "redis.call('del', KEYS[1], unpack(ARGV))",
            "redis.call('mset', KEYS[1], unpack(ARGV))",
            "redis.call('zunionstore', KEYS[1], ARGV[1], KEYS[2], 'weights', 1)",
            "redis.call('sort', KEYS[1], 'by', '*')",
            "redis.call('georadius', KEYS[1], 0, 0, 1, 'm', 'store', 'x')",
            "KEYS[1] = 'x' redis.call('get', KEYS[1])",
            "table.insert(KEYS, 'x') redis.call('get', KEYS[1])",
            "setmetatable(KEYS, {__index = ARGV}) redis.call('get', KEYS[1])",
            "local t = {KEYS} t[1][1] = 'x' redis.call('get', KEYS[1])",
            "local function change(...) local t = ... t[1] = 'x' end change(KEYS) redis.call('get', KEYS[1])",
            "local _ = setmetatable({}, {__index = function(_, t) t[1] = 'x' end})[KEYS] redis.call('get', KEYS[1])",
            "local _ = setmetatable({}, {__add = function(_, t) t[1] = 'x' end}) + KEYS redis.call('get', KEYS[1])",
            "pcall(rawset, KEYS, 1, 'x') redis.call('get', KEYS[1])",
            "for i in ipairs(KEYS) do redis.call('get', i) end",
            "local key = KEYS[1] for i = 1, 2 do redis.call('get', key) key = 'x' end",
            "local key = KEYS[1] local function change() key = 'x' end change() redis.call('get', key)",
            "local key = KEYS[1] local function get() redis.call('get', key) end key = 'x' get()",
            "local function get(key) redis.call('get', key) end get(KEYS[1]) table.foreach({x = 1}, get)",
            "local t = {callback = function(key) redis.call('get', key) end} t.callback('x')",
            "local t = {} local u = t t.callback = function(key) redis.call('get', key) end u.callback('x')",
            "local t = {function() return redis end} t[1]().call('get', 'x')",
            "redis['ca' .. 'll']('get', 'x')",
            "for _, f in pairs(redis) do pcall(f, 'get', 'x') end",
            "coroutine.wrap(redis.call)('get', 'x')",
            "_G['re' .. 'dis'].call('get', 'x')",
            "loadstring(ARGV[1])()",
        ],
    );
}

#[test]
fn only_scripts_lock_all_slots_in_advance() {
    assert_isolation(CodeKind::Script, Isolation::Exclusive, &["redis.call('scan', 0)", "redis.call('flushall')"]);
    let library = "redis.register_function('f', function() return redis.call('scan', 0) end)";
    assert_isolation(CodeKind::Library, Isolation::Serial, &[library]);
}

#[test]
fn libraries_are_stateful_if_their_variables_can_change() {
    assert_isolation(CodeKind::Library, Isolation::Parallel, &[
        "local limit = 2 * 5 local function get(keys) return redis.call('get', keys[1]) or limit end
         redis.register_function('f', get)
         redis.register_function{function_name = 'g', callback = function(keys) return get(keys) end, flags = {'no-writes'}}",
        "for i = 1, 9 do redis.register_function('f' .. i, function() return i end) end",
        "redis.register_function('f', function() local n = 0 local function add() n = n + 1 end add() return n end)",
    ]);
    assert_isolation(
        CodeKind::Library,
        Isolation::Serial,
        &[
            "redis.register_function('f', function(keys, args) return redis.call('get', args[1]) end)",
            "local t = {function_name = 'f', callback = function(_, args) redis.call('get', args[1]) end} redis.register_function(t)",
        ],
    );
    assert_isolation(
        CodeKind::Library,
        Isolation::Stateful,
        &[
            "local n = 0 redis.register_function('f', function() n = n + 1 return n end)",
            "local cache = {} redis.register_function('f', function(_, args) cache[args[1]] = true end)",
            "local last redis.register_function('f', function(keys) local old = last last = keys[1] return old end)",
            "local function make() local n = 0 return function() n = n + 1 return n end end redis.register_function('f', make())",
            "local t = {function() local own = {} return function() own[1] = 1 end end} redis.register_function('f', t[1]())",
        ],
    );
}

#[test]
fn random_parallel_scripts_use_only_declared_keys() {
    const VALUES: &[&str] = &[
        "a",
        "b",
        "c",
        "KEYS[1]",
        "KEYS[2]",
        "KEYS",
        "'other'",
        "nil",
        "a[1]",
        "(a or b)",
        "(c and a)",
        "{a}",
        "f(a)",
        "f(KEYS[1])",
        "unpack(b)",
        "select(2, pcall(f, c))",
        "function(a) return b end",
        "function(c) a = c end",
        "function(b) return redis.call('get', b) end",
        "redis.call",
        "next(a)",
    ];
    const STATEMENTS: &[&str] = &[
        "a = $",
        "b = $",
        "c, a = $, $",
        "f = $",
        "local a = $",
        "local b, c = $",
        "pcall(f, $)",
        "pcall(a, 'get', $)",
        "redis.pcall('get', a)",
        "check(redis.pcall('del', a, $))",
        "redis.pcall('get', b)",
        "if a then # else # end",
        "for i = 1, 2 do # # end",
        "for _, a in pairs(KEYS) do # end",
        "do # # end",
        "repeat # if b then break end # until true",
        "pcall(function() # # end)",
        "pcall(function() b[1] = $ end)",
    ];
    fn expand(template: &str, rng: &mut Rng, depth: usize) -> String {
        let mut expand_char = |character| match character {
            '$' => VALUES[rng.below(VALUES.len() as u64) as usize].to_owned(),
            '#' if depth == 3 => String::new(),
            '#' => expand(STATEMENTS[rng.below(STATEMENTS.len() as u64) as usize], rng, depth + 1) + ";",
            _ => character.to_string(),
        };
        template.chars().map(&mut expand_char).collect()
    }
    let seed = std::env::var("CAIRN_TEST_SEED").map_or_else(|_| entropy_u64(), |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let (mut rng, mut server, mut parallel) = (Rng::from_seed(seed), TestServer::new(), 0);
    let engine = server.engine.clone();
    let lua = engine.scripting.interpreter.get_or_init(|| Box::new(LuaEngine::new(false)));
    let start = "local a, b, c, f = KEYS[1], KEYS[2], nil, function(x) return x end ";
    for _ in 0..1000 {
        let code = format!("{start}{}", expand("# # # #", &mut rng, 0));
        if lua.analyze(code.as_bytes(), CodeKind::Script).unwrap() == Isolation::Parallel {
            parallel += 1;
            // Without the serial lock, a command with another key panics.
            server.call(&[b"EVAL", code.as_bytes(), b"2", b"one", b"two"]);
        }
    }
    assert!(parallel > 100, "{parallel}");
}

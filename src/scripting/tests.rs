//! Runs scripts with client commands, on an engine without a network.

use std::sync::Arc;
use std::time::Duration;

use super::LuaEngine;
use super::c_interface::RunTarget;
use super::lua_state::LuaState;
use crate::engine::script::Script;
use crate::execution::registry;
use crate::execution::testing::TestServer;

fn server() -> TestServer {
    let server = TestServer::new();
    let _ = server.engine.scripting.interpreter.set(Box::new(LuaEngine::new(false)));
    server
}

fn eval(server: &mut TestServer, script: &str, keys: &[&str], args: &[&str]) -> String {
    let count = keys.len().to_string();
    let words = ["EVAL", script, &count].into_iter().chain(keys.iter().copied()).chain(args.iter().copied());
    let words: Vec<&[u8]> = words.map(str::as_bytes).collect();
    String::from_utf8_lossy(&server.call(&words)).into_owned()
}

#[test]
fn unpack_returns_thousands_of_values() {
    let mut server = server();
    let many = "local many = {} for i = 1, 4000 do many[i] = i end ";
    assert_eq!(eval(&mut server, &format!("{many} return unpack(many)"), &[], &[]), ":1\r\n");
    let counted = format!("{many} return #{{pcall(function() return unpack(many) end)}}");
    assert_eq!(eval(&mut server, &counted, &[], &[]), ":4001\r\n");
}

#[test]
fn results_are_converted_to_replies() {
    let mut server = server();
    for (script, reply) in [
        ("return 'x'", "$1\r\nx\r\n"),
        ("return 3.99", ":3\r\n"),
        ("return true", ":1\r\n"),
        ("return false", "$-1\r\n"),
        ("return nil", "$-1\r\n"),
        ("return {1, 'a', {2}, nil, 3}", "*3\r\n:1\r\n$1\r\na\r\n*1\r\n:2\r\n"),
        ("return {ok='fine\\r\\n'}", "+fine  \r\n"),
        ("return {err='MY error'}", "-MY error\r\n"),
        ("return {double=1.5}", "$3\r\n1.5\r\n"),
        ("return {map={a=1}}", "*2\r\n$1\r\na\r\n:1\r\n"),
        ("return redis.error_reply('A b')", "-A b\r\n"),
        ("return redis.error_reply('-A')", "-ERR A\r\n"),
        ("return redis.status_reply('A')", "+A\r\n"),
        ("return type(redis.call('set', KEYS[1], 1).ok)", "$6\r\nstring\r\n"),
        (
            "return redis.pcall('incr', KEYS[1], 1, 2).err",
            "$59\r\nERR Wrong number of args calling Redis command from script\r\n",
        ),
        ("return redis.call('get', 'missing') == false", ":1\r\n"),
        ("return {KEYS[1], ARGV[1], #KEYS, #ARGV}", "*4\r\n$1\r\nk\r\n$1\r\nv\r\n:1\r\n:1\r\n"),
        ("redis.setresp(3); return redis.call('get', 'missing') == nil", ":1\r\n"),
        ("return redis.sha1hex('')", "$40\r\nda39a3ee5e6b4b0d3255bfef95601890afd80709\r\n"),
        ("return {redis.REPL_ALL, redis.LOG_WARNING, redis.breakpoint()}", "*3\r\n:3\r\n:3\r\n$-1\r\n"),
        (
            "return {pcall(redis.call, 'nosuch')}",
            "*2\r\n$-1\r\n$48\r\nERR Unknown Redis command called from script\r\n",
        ),
    ] {
        let got = eval(&mut server, script, &["k"], &["v"]);
        // Compares everything except the lengths of strings.
        let plain = |text: &str| {
            text.split("\r\n").filter(|line| !line.starts_with('$') || *line == "$-1").collect::<Vec<_>>().join("|")
        };
        assert_eq!(plain(&got), plain(reply), "{script}");
    }
}

#[test]
fn status_replies_keep_their_bytes() {
    let script = b"return {{ok = ARGV[1]}, {big_number = ARGV[1]}}";
    let reply = server().call(&[b"EVAL", script, b"0", b"\xc9\r\n\xc8"]);
    assert_eq!(reply, b"*2\r\n+\xc9  \xc8\r\n$4\r\n\xc9  \xc8\r\n");
}

#[test]
fn error_codes_keep_their_bytes_in_the_statistics() {
    let mut server = server();
    for text in [&b"\xe9A b"[..], b"\xe8A b", b"\xe9A c", b"A:\n\x01 b", b"word"] {
        server.call(&[b"EVAL", b"return {err = ARGV[1]}", b"0", text]);
    }
    let lines = b"errorstat_A__\\x01:count=1\r\nerrorstat_ERR:count=1\r\nerrorstat_\xe8A:count=1\r\nerrorstat_\xe9A:count=2\r\n\r\n";
    let reply = server.call(&[b"INFO", b"errorstats"]);
    assert!(reply.ends_with(lines), "{}", reply.escape_ascii());
}

#[test]
fn errors_inside_a_reply_count_once() {
    let mut server = server();
    let script = b"local own = {err = 'OWN x'} return {own, {own}, redis.pcall('INCRBY', 'k', 'x')}";
    server.call(&[b"EVAL", script, b"0"]);
    let reply = server.call(&[b"INFO", b"errorstats"]);
    assert!(reply.ends_with(b"errorstat_ERR:count=1\r\nerrorstat_OWN:count=2\r\n\r\n"), "{}", reply.escape_ascii());
    server.call(&[b"EVAL", b"return {redis.pcall('INCRBY', 'k', 'x')}", b"0"]);
    let stats = String::from_utf8(server.call(&[b"INFO", b"commandstats"])).unwrap();
    let eval = stats.lines().find(|line| line.starts_with("cmdstat_eval:calls=2,"));
    // More fields follow if a call was slow.
    assert!(eval.is_some_and(|line| line.split(',').any(|field| field == "failed_calls=3")), "{stats}");
}

#[test]
fn commands_that_can_wait_return_at_once() {
    let mut server = server();
    server.expect(&[("XADD s 1 f v", "$3\r\n1-0\r\n"), ("XGROUP CREATE s g 0", "+OK\r\n")]);
    for (call, reply_start) in [
        ("XREAD BLOCK 0 STREAMS s 0", "*1\r\n"),
        ("XREAD BLOCK 0 STREAMS s $", "$-1\r\n"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "*1\r\n"),
        ("XREADGROUP GROUP g c BLOCK 0 CLAIM 100000 STREAMS s >", "$-1\r\n"),
        ("BLPOP none 0", "$-1\r\n"),
        ("WAIT 1 0", ":0\r\n"),
        ("WAITAOF 0 1 0", "*2\r\n"),
    ] {
        let words: Vec<&str> = call.split(' ').collect();
        let reply = eval(&mut server, "return redis.call(unpack(ARGV))", &[], &words);
        assert!(reply.starts_with(reply_start), "{call}: {reply}");
        assert!(server.session(0).blocked_on.is_none(), "{call}");
    }
}

#[test]
fn errors_name_the_line() {
    let mut server = server();
    for (script, text) in [
        ("return foo", "ERR user_script:1: Script attempted to access nonexistent global variable 'foo' script: "),
        ("\nfoo = 1", "ERR user_script:2: Attempt to modify a readonly table script: "),
        ("\n\nerror('x')", "ERR user_script:3: x script: "),
        ("error({err='MY x'})", "MY x script: "),
        ("redis.call('nosuch')", "ERR Unknown Redis command called from script script: "),
        ("redis.call()", "ERR Please specify at least one argument for this redis lib call script: "),
        ("redis.call('get', {})", "ERR Lua redis lib command arguments must be strings or integers script: "),
        ("redis.call('multi')", "ERR This Redis command is not allowed from script script: "),
        ("redis.setresp(4)", "ERR RESP version must be 2 or 3. script: "),
        ("cjson.encode(print)", "ERR user_script:1: Script attempted to access nonexistent global variable 'print'"),
        ("cjson.encode(redis.call)", "ERR user_script:1: Cannot serialise function: type not supported script: "),
        ("rawset(redis, 'call', 1)", "ERR user_script:1: Attempt to modify a readonly table script: "),
        ("setmetatable(_G, {})", "ERR user_script:1: Attempt to modify a readonly table script: "),
        ("getmetatable(_G).__index = {}", "ERR user_script:1: Attempt to modify a readonly table script: "),
        ("getmetatable('').__index = {}", "ERR user_script:1: Attempt to modify a readonly table script: "),
        ("table.insert(redis, 1)", "ERR user_script:1: Attempt to modify a readonly table script: "),
        ("return loadstring(string.dump(function() end))()", "ERR user_script:1: attempt to call a nil value"),
        ("bad script", "ERR Error compiling script (new function): user_script:1: "),
        ("#!lua flags=bad\nreturn 1", "ERR Unexpected flag in script shebang: bad"),
        ("return {unpack({}, 0, 2147483647)}", "ERR user_script:1: too many results to unpack script: "),
    ] {
        let got = eval(&mut server, script, &[], &[]);
        assert!(got.starts_with(&format!("-{text}")), "{script}: {got}");
    }
}

#[test]
fn returned_errors_name_the_line() {
    let mut server = server();
    let got = eval(&mut server, "\nreturn redis.call('nosuch')", &[], &[]);
    assert!(got.ends_with(", on @user_script:2.\r\n"), "{got}");
}

#[test]
fn arguments_and_replies_of_all_types_are_converted() {
    let mut server = server();
    for (script, value) in [
        // Texts are not changed, and numbers have the digits that identify them.
        ("redis.call('set', KEYS[1], '\\0a\\r\\n'); return #redis.call('get', KEYS[1])", ":4"),
        ("redis.call('set', KEYS[1], 0.1); return redis.call('get', KEYS[1])", "0.1"),
        ("redis.call('set', KEYS[1], 2^53); return redis.call('get', KEYS[1])", "9007199254740992"),
        ("redis.call('rpush', KEYS[2], 1, 'b', -3, 1e100); return redis.call('lrange', KEYS[2], 0, -1)[4]", "1e+100"),
        // Nested replies.
        (
            "redis.call('zadd', KEYS[1], 1, 'a', 2, 'b'); return redis.call('zrange', KEYS[1], 0, -1, 'withscores')[3]",
            "b",
        ),
        (
            "redis.setresp(3); redis.call('zadd', KEYS[1], 1.5, 'a'); return tostring(redis.call('zscore', KEYS[1], 'a').double)",
            "1.5",
        ),
        ("redis.setresp(3); redis.call('hset', KEYS[1], 'f', 'v'); return redis.call('hgetall', KEYS[1]).map.f", "v"),
        (
            "redis.setresp(3); redis.call('sadd', KEYS[1], 'm'); return tostring(redis.call('smembers', KEYS[1]).set.m)",
            "true",
        ),
        ("redis.setresp(3); return tostring(redis.call('get', KEYS[1]))", "nil"),
        ("return tostring(redis.call('lpop', KEYS[1], 2))", "false"),
        // The arguments exceed the stack space that Lua guarantees to a C function.
        ("local t = {}; for i = 1, 5000 do t[i] = i end; return redis.call('rpush', KEYS[1], unpack(t))", ":5000"),
        ("return coroutine.wrap(function() return redis.call('exists', KEYS[1]) end)()", ":0"),
        // Garbage is collected during the run.
        ("for i = 1, 20000 do redis.call('echo', 'x' .. i) end; return redis.call('echo', 'end')", "end"),
    ] {
        let got = eval(&mut server, script, &["{k}a", "{k}b"], &[]);
        assert_eq!(got.trim_end().lines().last(), Some(value), "{script}: {got}");
        eval(&mut server, "return redis.call('flushall')", &[], &[]);
    }
}

#[test]
fn libraries() {
    let mut server = server();
    for (script, value) in [
        (
            "return cjson.encode({1, 'a/\"', {x=cjson.null}, true, 1.5, 1e20})",
            r#"[1,"a\/\"",{"x":null},true,1.5,1e+20]"#,
        ),
        ("return cjson.encode({})", "{}"),
        (
            r#"local v = cjson.decode('{"a":[1,-2.5e3,"\\u00e9\\ud83d\\ude00",null,true]}').a; return v[2] .. v[3] .. tostring(v[4] == cjson.null)"#,
            "-2500é😀true",
        ),
        ("return select(2, pcall(cjson.decode, '[1,]'))", "Expected value but found T_ARR_END at character 4"),
        ("return select(2, pcall(cjson.encode, {[1]=1,[100]=1}))", "Cannot serialise table: excessively sparse array"),
        (
            "local v = cmsgpack.unpack(cmsgpack.pack({1, -200, 2^40, 0.1, 'x', {a=true}})); return v[2] .. v[3] .. v[4] .. v[5] .. tostring(v[6].a)",
            "-20010995116277760.1xtrue",
        ),
        ("return select(2, pcall(cmsgpack.unpack, '\\145'))", "Missing bytes in input."),
        ("return struct.unpack('>I2c3s', struct.pack('>I2c3s', 258, 'abc', 'xyz'))", "258"),
        ("return struct.size('!8bd') .. ''", "16"),
        ("return bit.tohex(bit.bor(bit.lshift(1, 31), bit.bnot(-2))) .. bit.band(0xffffffff, -5)", "80000001-5"),
        (
            "math.randomseed(7); local a = math.random(100); math.randomseed(7); return tostring(a == math.random(100))",
            "true",
        ),
        ("local n = 0; for k in pairs(cjson) do n = n + 1 end; return tostring(n > 5)", "true"),
    ] {
        let got = eval(&mut server, script, &[], &[]);
        let line = got.lines().nth(1).unwrap_or(got.trim_end());
        assert!(line.ends_with(value), "{script}: {got}");
    }
}

#[test]
fn effects_are_one_transaction_and_select_has_no_effect_outside() {
    let mut server = server();
    let script = "redis.call('set', KEYS[1], 1); redis.call('select', 3); redis.call('incr', KEYS[2]); return 1";
    assert_eq!(eval(&mut server, script, &["a", "b"], &[]), ":1\r\n");
    assert_eq!(
        server.effects(),
        ["begin", "SET a 1", "INCR b", "end"].map(|line| if line.starts_with("SET") {
            "set a 1"
        } else if line.starts_with("INCR") {
            "incr b"
        } else {
            line
        })
    );
    server.expect(&[("GET a", "$1\r\n1\r\n"), ("GET b", "$-1\r\n"), ("SELECT 3", "+OK\r\n"), ("GET b", "$1\r\n1\r\n")]);
    // The changes before an error stay.
    eval(&mut server, "redis.call('set', KEYS[1], 2); error('x')", &["a"], &[]);
    assert_eq!(server.effects(), ["set a 2"]);
}

#[test]
fn scripts_compare_and_set() {
    let mut server = server();
    let script = "redis.call('msetex', 2, KEYS[1], 'get', KEYS[2], 2, 'NX', 'PXAT', 9000000000000) \
                  redis.call('set', KEYS[1], 3, 'IFEQ', ARGV[1]) return redis.call('delex', KEYS[2], 'IFNE', 2)";
    assert_eq!(eval(&mut server, script, &["a", "b"], &["get"]), ":0\r\n");
    let effects = ["begin", "SET a get PXAT 9000000000000", "SET b 2 PXAT 9000000000000", "SET a 3", "end"];
    assert_eq!(server.effects(), effects);
}

#[test]
fn scripts_with_undeclared_keys_run_once() {
    let mut server = server();
    let script = "redis.call('get', KEYS[1]); redis.call('incr', ARGV[1]); redis.call('incr', KEYS[1]); return 1";
    for other in ["a", "elsewhere", "a"] {
        assert_eq!(eval(&mut server, script, &["a"], &[other]), ":1\r\n");
    }
    assert_eq!(server.run("MGET a elsewhere"), "*2\r\n$1\r\n5\r\n$1\r\n1\r\n");
    let get = server.engine.statistics.workers[0].commands
        [registry::all().iter().position(|row| row.full_name == "get").unwrap()]
    .calls
    .get();
    assert_eq!(get, 3);
    // Commands on the whole keyspace, and transactions.
    assert_eq!(eval(&mut server, "return redis.call('dbsize')", &[], &[]), ":2\r\n");
    server.expect(&[
        ("MULTI", "+OK\r\n"),
        ("EVAL \"return redis.call('get','elsewhere')\" 0", "+QUEUED\r\n"),
        ("EXEC", "*1\r\n$1\r\n1\r\n"),
    ]);
}

#[test]
fn functions() {
    let mut server = server();
    let load = |server: &mut TestServer, words: &[&[u8]]| {
        let words: Vec<&[u8]> = [&b"FUNCTION"[..]].into_iter().chain(words.iter().copied()).collect();
        String::from_utf8_lossy(&server.call(&words)).into_owned()
    };
    let code: &[u8] = b"#!lua name=one\nlocal n = 1\nredis.register_function('f', function(keys, args) return redis.call('incrby', keys[1], args[1] + n) end)\nredis.register_function{function_name='g', callback=function() return KEYS end, flags={'no-writes'}, description='d'}";
    assert_eq!(load(&mut server, &[b"LOAD", code]), "$3\r\none\r\n");
    server.expect(&[
        ("FCALL F 1 k 4", ":5\r\n"),
        ("FCALL_RO f 1 k 4", "-ERR Can not execute a script with write flag using *_ro command.\r\n"),
        ("FCALL nosuch 0", "-ERR Function not found\r\n"),
        ("FUNCTION STATS", "*4\r\n$14\r\nrunning_script\r\n$-1\r\n$7\r\nengines\r\n*2\r\n$3\r\nLUA\r\n*4\r\n$15\r\nlibraries_count\r\n:1\r\n$15\r\nfunctions_count\r\n:2\r\n"),
    ]);
    assert!(server.run("FCALL g 0").contains("nonexistent global variable 'KEYS'"));
    assert_eq!(load(&mut server, &[b"LOAD", code]), "-ERR Library 'one' already exists\r\n");
    let dump = server.call(&[b"FUNCTION", b"DUMP"]);
    let payload = &dump[dump.iter().position(|byte| *byte == b'\n').unwrap() + 1..dump.len() - 2];
    assert_eq!(load(&mut server, &[b"RESTORE", payload]), "-ERR Library one already exists\r\n");
    assert_eq!(load(&mut server, &[b"FLUSH"]), "+OK\r\n");
    assert_eq!(load(&mut server, &[b"RESTORE", payload]), "+OK\r\n");
    server.expect(&[("FCALL f 1 k 4", ":10\r\n")]);
    assert!(load(&mut server, &[b"LOAD", b"#!lua name=two\nwhile true do end"]).contains("FUNCTION LOAD timeout"));
    assert!(load(&mut server, &[b"LOAD", b"#!lua name=two\nreturn math.random()"]).contains("variable 'math'"));
    assert_eq!(load(&mut server, &[b"DELETE", b"one"]), "+OK\r\n");
    assert_eq!(server.run("FUNCTION LIST"), "*0\r\n");
}

#[test]
fn busy_scripts_can_be_killed() {
    let mut server = TestServer::with_config(|config| config.busy_reply_threshold = 5);
    let _ = server.engine.scripting.interpreter.set(Box::new(LuaEngine::new(false)));
    let engine = server.engine.clone();
    let killer = std::thread::spawn(move || {
        while !engine.scripting.busy.is_busy() {
            std::thread::sleep(Duration::from_millis(1));
        }
        engine.scripting.busy.kill(false)
    });
    let reply =
        eval(&mut server, "\nwhile true do pcall(function() while true do redis.call('ping') end end) end", &[], &[]);
    assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL... script: "), "{reply}");
    assert!(reply.ends_with(", on @user_script:2.\r\n"), "{reply}");
    assert_eq!(killer.join().unwrap(), Ok(()));
    assert!(!server.engine.scripting.busy.is_busy());
    server.expect(&[("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.\r\n"), ("PING", "+PONG\r\n")]);
}

#[test]
fn string_functions_cannot_exhaust_stack_or_memory() {
    let mut server = server();
    for (script, expected) in [
        ("return string.find(string.rep('a', 1e6), string.rep('a?', 1e6))", "pattern too complex"),
        ("return string.match('a', string.rep('a*', 1e5))", "pattern too complex"),
        ("return string.gsub('a', string.rep('a-', 1e5), '')", "pattern too complex"),
        ("return string.gmatch('a', string.rep('a+', 1e5))()", "pattern too complex"),
        ("local text = string.rep('a', 1e5); return text:find(string.rep('.?', 1e5))", "pattern too complex"),
        ("return string.gfind('a', string.rep('a+', 1e5))()", "pattern too complex"),
        ("return unpack({}, 0/0, 2147483647)", "too many results to unpack"),
        ("return string.rep('a', 2^40)", "resulting string too large"),
        ("return string.rep('a', {})", "bad argument #2 to 'rep' (number expected, got table)"),
        ("return string.find({}, 'a')", "bad argument #1 to 'find' (string expected, got table)"),
        ("return string.find(string.rep('a', 1e4), string.rep('a?', 1e4))", ":1"),
        ("return string.find('x' .. string.rep('-', 2e4), string.rep('-', 2e4), 1, true)", ":2"),
        ("return #string.match('aab', 'a*') .. string.gsub('abc', 'b', 'x') .. #string.rep('ab', 3)", "2axc6"),
    ] {
        let got = eval(&mut server, &format!("{script} "), &[], &[]);
        assert!(got.contains(expected), "{script}: {got}");
    }
}

#[test]
fn a_state_without_memory_fails_one_run_only() {
    let state = LuaState::new(false, Arc::default()).unwrap();
    state.lua.set_memory_limit(16 << 20).unwrap();
    let run = |code: &str| {
        let script = Arc::new(Script::new(&LuaEngine::new(false), code.as_bytes()).unwrap());
        state.compile(&script).unwrap();
        let (succeeded, value) = state.refs.run(&state.lua, RunTarget::Script(script.id), &[], &[]).unwrap();
        (succeeded, value.to_string().unwrap())
    };
    for _ in 0..3 {
        let failed = (false, "not enough memory".to_owned());
        assert_eq!(run("local text = 'x' while true do text = text .. text end"), failed);
        assert_eq!(run("local all = {} for i = 1, 1e9 do all[i] = {i} end"), failed);
        state.collect_garbage();
        assert_eq!(run("return 'works'"), (true, "works".to_owned()));
    }
}

/// All replies together are larger than the memory limit, but only one is in use at a time.
#[test]
fn large_replies_do_not_add_up() {
    const BYTES: usize = 48 << 20;
    let mut server = server();
    server.call(&[b"SET", b"k", &vec![b'x'; BYTES]]);
    let sum = "local sum = 0 for i = 1, 50 do sum = sum + #redis.call('get', KEYS[1]) end return sum";
    assert_eq!(eval(&mut server, sum, &["k"], &[]), format!(":{}\r\n", 50 * BYTES));
}

#[test]
fn scripts_behave_as_in_redis_7_2() {
    let mut server = server();
    for (script, reply) in [
        (
            "return {redis.call('blpop', KEYS[1], 0), redis.call('brpoplpush', KEYS[1], KEYS[1], 0)}",
            "*2\r\n$-1\r\n$-1\r\n",
        ),
        ("return redis.call('bzpopmin', KEYS[1], 0)", "$-1\r\n"),
        ("redis.call('rpush', KEYS[1], 'a'); return redis.call('blpop', KEYS[1], 0)", "*2\r\n$1\r\nk\r\n$1\r\na\r\n"),
        ("return redis.call('wait', 1, 0)", ":0\r\n"),
        (
            "local from = redis.call('time'); for i = 1, 1e5 do redis.call('ping') end; local to = redis.call('time'); \
             return {from[1] == to[1], from[2] == to[2]}",
            "*2\r\n:1\r\n:1\r\n",
        ),
    ] {
        assert_eq!(eval(&mut server, script, &["k"], &[]), reply, "{script}");
    }
    server.run("HELLO 3");
    server.run("CLIENT TRACKING ON");
    eval(&mut server, "return redis.call('get', KEYS[1])", &["read", "named"], &[]);
    assert_eq!(server.engine.tracking.key_count(), 1);
    server.run("ACL SETUSER bob on nopass +@all -set ~k");
    server.run_as(1, "AUTH bob any");
    let failure = |server: &mut TestServer, call: &str| server.run_as(1, &format!("EVAL \"return {call}\" 0"));
    let reply = failure(&mut server, "redis.call('set', 'k', 1)");
    assert!(
        reply.starts_with("-ERR ACL failure in script: User bob has no permissions to run the 'set' command"),
        "{reply}"
    );
    let reply = failure(&mut server, "redis.call('get', 'x')");
    assert!(reply.starts_with("-ERR ACL failure in script: No permissions to access a key"), "{reply}");
}

#[test]
fn a_rejected_library_changes_no_other_library() {
    let mut server = server();
    let mut load = |words: &[&[u8]], name: &str, functions: &[&str]| {
        let mut code = format!("#!lua name={name}\n");
        functions.iter().for_each(|name| {
            code += &format!("redis.register_function('{name}', function() return '{name}' end)\n");
        });
        let words: Vec<&[u8]> =
            [&b"FUNCTION"[..], b"LOAD"].iter().chain(words).copied().chain([code.as_bytes()]).collect();
        String::from_utf8_lossy(&server.call(&words)).into_owned()
    };
    assert_eq!(load(&[], "one", &["f"]), "$3\r\none\r\n");
    assert_eq!(load(&[], "two", &["g", "h"]), "$3\r\ntwo\r\n");
    assert_eq!(load(&[b"REPLACE"], "two", &["g", "F"]), "-ERR Function F already exists\r\n");
    assert_eq!(load(&[], "three", &["i", "G"]), "-ERR Function G already exists\r\n");
    assert_eq!(load(&[b"REPLACE"], "one", &["F", "j"]), "$3\r\none\r\n");
    server.expect(&[
        ("FCALL h 0", "$1\r\nh\r\n"),
        ("FCALL f 0", "$1\r\nF\r\n"),
        ("FCALL i 0", "-ERR Function not found\r\n"),
    ]);
}

#[test]
fn scripts_of_eval_are_evicted_and_loaded_scripts_stay() {
    let mut server = server();
    let exists = |server: &TestServer, body: &str| {
        server.engine.scripting.cache.get(crate::base::sha1::hex(body.as_bytes()).as_bytes()).is_some()
    };
    let (loaded, loaded_later, frequent, rare) = ("return 'a'", "return 'b'", "return 'c'", "return 'd'");
    for body in [loaded_later, frequent, rare] {
        eval(&mut server, body, &[], &[]);
    }
    for body in [loaded, loaded_later] {
        server.call(&[b"SCRIPT", b"LOAD", body.as_bytes()]);
    }
    for number in 0..600 {
        assert_eq!(eval(&mut server, &format!("return {number}"), &[], &[]), format!(":{number}\r\n"));
        eval(&mut server, frequent, &[], &[]);
    }
    let bodies = [loaded, loaded_later, frequent, rare, "return 100", "return 101"];
    assert_eq!(bodies.map(|body| exists(&server, body)), [true, true, true, false, false, true]);
    assert_eq!(server.engine.scripting.cache.size().0, 502);
    assert!(server.run(&format!("EVALSHA {} 0", crate::base::sha1::hex(rare.as_bytes()))).starts_with("-NOSCRIPT"));
    // Large scripts are limited by their size, also in the Lua state.
    for number in 0..60 {
        eval(&mut server, &format!("return #'{}{number}'", "x".repeat(400_000)), &[], &[]);
    }
    let lua_bytes = server.engine.scripting.interpreter.get().unwrap().memory_bytes().1;
    assert!(server.engine.scripting.cache.size().1 < 5 << 20 && lua_bytes < 8 << 20, "{lua_bytes}");
    assert!(exists(&server, loaded));
}

#[test]
fn a_library_can_have_more_functions_than_mlua_has_references() {
    let server = server();
    let code = "#!lua name=many\nfor i = 1, 9000 do redis.register_function('f' .. i, function() return i end) end";
    // Without a time limit, because the machine may be busy.
    crate::persistence::catalog::load_item(&server.engine, code.as_bytes()).unwrap();
    { server }.expect(&[("FCALL f1 0", ":1\r\n"), ("FCALL f9000 0", ":9000\r\n")]);
}

#[test]
fn outputs_above_the_memory_limit_are_errors() {
    let mut server = server();
    let repeated = "local t = {string.rep('x', 2^20)} for i = 1, 14 do t = {t, t} end ";
    let many = "local s, t = string.rep('x', 2^22), {} for i = 1, 4000 do t[i] = s end ";
    for (setup, call) in [
        (repeated, "return cjson.encode(t)"),
        (repeated, "return cmsgpack.pack(t)"),
        (repeated, "return t"),
        (repeated, "return {map = {[t] = t}}"),
        (repeated, "return {set = {[t] = true}}"),
        ("local t = {string.rep('x', 100)} for i = 1, 60 do t = {a = t, b = t} end ", "return cjson.encode(t)"),
        ("local t = {string.rep('x', 100)} for i = 2, 9 do t[i] = t end ", "return cmsgpack.pack(t)"),
        ("local t = {} t[1], t[2] = t, t ", "return t"),
        ("cjson.encode_sparse_array(false, 0, 0) ", "return cjson.encode({[2^40] = 1})"),
        ("cjson.encode_sparse_array(false, 0, 0) ", "return cjson.encode({[2^80] = 1, [2^90] = 1})"),
        (many, "return cjson.encode(t)"),
        (many, "return cmsgpack.pack(unpack(t))"),
        (many, "return struct.pack(string.rep('c0', 4000), unpack(t))"),
        (many, "for i = 1, 4000 do t[i] = {ok = s} end return t"),
        (many, "for i = 1, 4000 do t[i] = {err = s} end return t"),
        (many, "redis.log(redis.LOG_DEBUG, unpack(t))"),
        (many, "redis.acl_check_cmd('del', unpack(t))"),
        (many, "redis.call('rpush', 'list', unpack(t))"),
    ] {
        let reply = eval(&mut server, &format!("{setup}{call}"), &[], &[]);
        assert!(reply.starts_with("-ERR") && reply.contains(super::output::TOO_LARGE), "{call}: {reply:.200}");
    }
}

#[test]
fn outputs_that_are_measured_first_are_complete() {
    let mut server = server();
    let setup = "local s = string.rep('x', 2^20) local row = {s, 1} local t = {row, row, row, row, row, row} ";
    let row = format!("*2\r\n$1048576\r\n{}\r\n:1\r\n", "x".repeat(1 << 20));
    assert!(eval(&mut server, &format!("{setup} return t"), &[], &[]) == format!("*6\r\n{}", row.repeat(6)));
    for check in [
        "cjson.encode(t) == '[' .. string.rep('[\"' .. s .. '\",1],', 6):sub(1, -2) .. ']'",
        "cmsgpack.unpack(cmsgpack.pack(t))[6][1] == s",
        "struct.pack('!4bc0c0c0c0c0i', 0, s, s, s, s, s, 0) == '\\0' .. s:rep(5) .. string.rep('\\0', 7)",
        "cjson.encode({[2] = 'a\\1', [5] = 1}) == '[null,\"a\\\\u0001\",null,null,1]'",
    ] {
        assert_eq!(eval(&mut server, &format!("{setup} return {check}"), &[], &[]), ":1\r\n", "{check}");
    }
}

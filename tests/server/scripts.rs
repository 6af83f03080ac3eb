//! Scripts and functions on several workers. They must behave as on a server with one thread.

use std::collections::HashSet;

use crate::support::{Client, Reply, Server, wait_until};

const WORKERS: usize = 4;

/// Starts a server, and returns it with enough clients for every worker to have some.
fn start() -> (Server, Vec<Client>) {
    let server = Server::start_with(&["--io-threads", &WORKERS.to_string()]);
    let clients = (0..2 * WORKERS).map(|_| server.client()).collect();
    (server, clients)
}

fn eval(client: &mut Client, script: &str) -> Reply {
    client.command(&["EVAL", script, "0"])
}

/// Each call writes its declared key, and then the key of another client. So the calls need each other's slots.
#[test]
fn scripts_that_need_each_others_keys_run_completely() {
    const ROUNDS: i64 = 30;
    const BODY: &str = "redis.call('decr', keys[1]) for _ = 1, 20000 do end return redis.call('incr', args[1])";
    let script = format!("local keys, args = KEYS, ARGV {BODY}");
    let library = format!("#!lua name=jobs\nredis.register_function('move', function(keys, args) {BODY} end)");
    let (_server, mut clients) = start();
    for _ in 0..ROUNDS {
        // The first call of the new code uses only its declared key.
        clients[0].run("SCRIPT FLUSH");
        assert_eq!(clients[0].command(&["FUNCTION", "LOAD", "REPLACE", &library]).text(), "jobs");
        clients[0].command(&["EVAL", &script, "1", "own", "own"]).integer();
        clients[0].run("FCALL move 1 own own").integer();
        std::thread::scope(|scope| {
            for (number, client) in clients.iter_mut().enumerate() {
                let (from, to, script) = (format!("key:{}", number % 2), format!("key:{}", 1 - number % 2), &script);
                scope.spawn(move || {
                    let (is_function, in_transaction) = (number & 2 != 0, number & 4 != 0);
                    let call = if is_function { ["FCALL", "move"] } else { ["EVAL", script] };
                    let call = [call[0], call[1], "1", &from, &to];
                    if in_transaction {
                        client.run("MULTI");
                        client.command(&call);
                        client.run("EXEC").items()[0].integer();
                    } else {
                        client.command(&call).integer();
                    }
                });
            }
        });
        assert_eq!(clients[0].run("MGET key:0 key:1").items(), [Reply::bulk("0"), Reply::bulk("0")]);
    }
}

/// The transaction replaces a parallel function, and loads a script, before it calls them.
#[test]
fn a_transaction_can_call_code_that_it_has_loaded() {
    let (_server, mut clients) = start();
    let client = &mut clients[0];
    let library = |key| {
        format!("#!lua name=l\nredis.register_function('f', function(keys) return redis.call('incr', {key}) end)")
    };
    let script = "return redis.call('incr', 'other')";
    let sha = client.command(&["SCRIPT", "LOAD", script]);
    client.run("SCRIPT FLUSH");
    client.command(&["FUNCTION", "LOAD", &library("keys[1]")]);
    let replaced = library("'other'");
    for (load, call, expected) in [
        (&["FUNCTION", "LOAD", "REPLACE", &replaced][..], ["FCALL", "f", "1", "key"], 1),
        (&["SCRIPT", "LOAD", script], ["EVALSHA", sha.text(), "1", "key"], 2),
    ] {
        client.run("MULTI");
        client.command(load);
        client.command(&call);
        assert_eq!(client.run("EXEC").items()[1], Reply::Integer(expected));
    }
}

/// The first script runs until a client has finished two other scripts and has subscribed.
#[test]
fn scripts_with_declared_keys_run_beside_a_script_with_other_keys() {
    let server = Server::start_with(&["--io-threads", "2", "--busy-reply-threshold", "0"]);
    let mut clients: Vec<Client> = (0..5).map(|_| server.client()).collect();
    let (waiting, others) = clients.split_first_mut().unwrap();
    let library = "#!lua name=l\nredis.register_function('add', function(keys) return redis.call('incr', keys[1]) end)";
    waiting.command(&["FUNCTION", "LOAD", library]);
    let script = "redis.call('set', 'undeclared', 1) redis.log(redis.LOG_WARNING, 'has ' .. 'written') \
                  while redis.call('pubsub', 'numsub', 'done')[2] == 0 do end return 1";
    waiting.send_line(&format!("EVAL \"{script}\" 0"));
    wait_until("the script has written", || server.log().contains("has written"));
    // Some of these clients belong to the other worker.
    for client in others.iter_mut() {
        client.send(
            b"EVAL \"local key = KEYS[1] return redis.call('incr', key)\" 1 a\r\nFCALL add 1 b\r\nSUBSCRIBE done\r\n",
        );
    }
    assert_eq!(waiting.reply(), Reply::Integer(1));
}

#[test]
fn the_variables_of_a_library_exist_once() {
    const CALLS: i64 = 50;
    let (server, mut clients) = start();
    let library = "#!lua name=ids\nlocal n, seen = 0, {} redis.log(redis.LOG_WARNING, 'library is loaded')
        redis.register_function('next_id', function() n = n + 1 redis.call('get', 'id:' .. n) seen[n] = 1 return #seen end)";
    for _ in 0..2 {
        clients[0].command(&["FUNCTION", "LOAD", "REPLACE", library]);
        let ids: HashSet<i64> = std::thread::scope(|scope| {
            let call =
                |client: &mut Client| Vec::from_iter((0..CALLS).map(|_| client.run("FCALL next_id 0").integer()));
            let threads: Vec<_> = clients.iter_mut().map(|client| scope.spawn(move || call(client))).collect();
            threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });
        assert_eq!(ids, (1..=CALLS * clients.len() as i64).collect());
    }
    assert_eq!(server.log().matches("library is loaded").count(), 2);
}

#[test]
fn all_workers_continue_one_sequence_of_random_numbers() {
    let (_server, mut clients) = start();
    let redis = Server::start_redis(&[]);
    let mut oracle = redis.client();
    for step in 0..40 {
        let script = format!("if {step} == 20 then math.randomseed(7) end return math.random(1000000000)");
        assert_eq!(eval(&mut clients[step % WORKERS], &script), eval(&mut oracle, &script), "{script}");
    }
}

#[test]
fn options_of_cjson_apply_on_all_workers_until_script_flush() {
    let (_server, mut clients) = start();
    let library = "#!lua name=l\nredis.register_function('f', function() return cjson.encode(1.2345) end)";
    clients[0].command(&["FUNCTION", "LOAD", library]);
    eval(&mut clients[0], "cjson.encode_number_precision(2)");
    for client in &mut clients {
        assert_eq!(eval(client, "return cjson.encode(1.2345)").text(), "1.2");
        assert_eq!(client.run("FCALL f 0").text(), "1.2345");
    }
    clients[0].run("SCRIPT FLUSH");
    clients.iter_mut().for_each(|client| assert_eq!(eval(client, "return cjson.encode(1.2345)").text(), "1.2345"));
}

#[test]
fn scripts_with_their_arguments_in_the_text_use_bounded_memory() {
    let (_server, mut clients) = start();
    let used = |client: &mut Client| client.info("memory", "used_memory_vm_total").parse::<u64>().unwrap();
    let text = "x".repeat(20_000);
    for number in 0..1200 {
        let reply = eval(&mut clients[number % WORKERS], &format!("return #'{text}{number:04}'"));
        assert_eq!(reply, Reply::Integer(20_004));
    }
    assert!(used(&mut clients[0]) < 8 << 20);
    let cached: u64 = clients[0].info("memory", "number_of_cached_scripts").parse().unwrap();
    assert!((100..=500).contains(&cached), "{cached}");
    assert_eq!(clients[0].info("stats", "evicted_scripts"), (1200 - cached).to_string());
}

/// Starts a server that has 400 MB of address space left.
fn start_with_little_memory() -> (Server, Client) {
    // The log would map journal segments in the background, after this test has measured the address space.
    // So would glibc: it maps an arena of 64 MB for each thread that starts late.
    let arguments = ["--io-threads", &WORKERS.to_string(), "--appendonly", "no"];
    let server = Server::start_with_variable("MALLOC_ARENA_MAX", "1", &arguments);
    let mut client = server.client();
    client.wait_for("SET key value", &Reply::ok());
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.process_id())).unwrap();
    let mapped = status.lines().find_map(|line| line.strip_prefix("VmSize:")?.strip_suffix("kB")).unwrap();
    let limit = (mapped.trim().parse::<u64>().unwrap() << 10) + (400 << 20);
    let arguments = [format!("--pid={}", server.process_id()), format!("--as={limit}")];
    assert!(std::process::Command::new("prlimit").args(arguments).status().unwrap().success());
    (server, client)
}

#[test]
fn the_memory_limit_of_scripts_follows_the_limit_of_the_process() {
    let (server, mut client) = start_with_little_memory();
    let error = eval(&mut client, "local text = 'x' while true do text = text .. text end").error();
    assert!(error.contains("not enough memory"), "{error}");
    let error = eval(&mut client, "local t = {string.rep('x', 2^20)} for i = 1, 9 do t = {t, t} end return t").error();
    assert!(error.contains("memory limit"), "{error}");
    // Scripts on all workers share the room.
    let mut clients: Vec<Client> = (0..WORKERS).map(|_| server.client()).collect();
    let script = "local t, text = {}, string.rep('x', 2^20) for i = 1, 1e6 do t[i] = text .. i end";
    clients.iter_mut().for_each(|client| client.send_line(&format!("EVAL \"{script}\" 0")));
    clients.iter_mut().for_each(|client| assert!(client.reply().error().contains("not enough memory")));
    assert_eq!(eval(&mut client, "return #string.rep('x', 2^20)"), Reply::Integer(1 << 20));
}

/// Each command repeats a value of 1 MB thousands of times, or finds millions of missing values.
#[test]
fn a_command_in_a_script_fails_if_its_reply_is_too_large() {
    let (_server, mut client) = start_with_little_memory();
    let fill = "local v = string.rep('x', 2^20) redis.call('set', 'big', v) redis.call('hset', 'hash', 'big', v)
        redis.call('sadd', 'set', v) redis.call('zadd', 'zset', 1, v) redis.call('xadd', 'stream', 1, 'f', v)
        for _ = 1, 4000 do redis.call('rpush', 'list', 'big') end";
    assert_eq!(eval(&mut client, &format!("{fill} return 1")), Reply::Integer(1));
    let call = |arguments: &str| {
        format!(
            "local function many(word) local t = {{}} for i = 1, 4000 do t[i] = word end return t end
             local streams = many('stream') for i = 2001, 4000 do streams[i] = 0 end
             local reply = redis.pcall({arguments}) return reply.err or #reply"
        )
    };
    let too_large = Reply::bulk("ERR the reply is too large for the memory limit of scripts");
    for arguments in [
        "'mget', unpack(many('big'))",
        "'hmget', 'hash', unpack(many('big'))",
        "'srandmember', 'set', -2^24",
        "'hrandfield', 'hash', -2^24, 'withvalues'",
        "'zrandmember', 'zset', -2^24",
        "'xread', 'streams', unpack(streams)",
        "'sort', 'list', 'by', 'nosort', 'get', '*'",
        "'sort', 'list', 'by', 'nosort', 'get', '*', 'store', 'copy'",
        "'sort', 'list', 'by', '*', 'alpha'",
        "'sort', 'list', 'alpha', unpack(many('get'))",
    ] {
        assert_eq!(eval(&mut client, &call(arguments)), too_large, "{arguments}");
        assert_eq!(eval(&mut client, &call("'mget', 'big', 'big', 'big'")), Reply::Integer(3), "after {arguments}");
    }
    assert_eq!(client.run("EXISTS copy"), Reply::Integer(0));
    // With a limit for the output buffer, the count may be any number.
    for limit in ["normal 2mb 0 0", "normal 100gb 0 0"] {
        assert_eq!(client.command(&["CONFIG", "SET", "client-output-buffer-limit", limit]), Reply::ok());
        assert_eq!(eval(&mut client, &call("'srandmember', 'set', -2^50")), too_large);
    }
}

#[test]
fn an_early_kill_waits_until_the_script_is_busy() {
    // The client that kills must get another worker than the script.
    let server = Server::start_with(&["--io-threads", "2", "--busy-reply-threshold", "500"]);
    let mut clients = [(); 3].map(|()| server.client());
    let [runner, killers @ ..] = &mut clients;
    let body = "redis.log(redis.LOG_WARNING, 'the loop begins') while true do end";
    let count_starts = || server.log().matches("the loop begins").count();
    let library = format!("#!lua name=endless\nredis.register_function('endless', function() {body} end)");
    assert_eq!(runner.command(&["FUNCTION", "LOAD", &library]).text(), "endless");
    for (call, kill) in [(format!("EVAL \"{body}\" 0"), "SCRIPT KILL"), ("FCALL endless 0".into(), "FUNCTION KILL")] {
        for killer in killers.iter_mut() {
            let starts = count_starts();
            runner.send_line(&call);
            wait_until("the script runs", || count_starts() > starts);
            assert_eq!(killer.run(kill), Reply::ok());
            assert!(runner.reply().error().contains("killed by user"));
            assert!(killer.run(kill).error().starts_with("NOTBUSY"));
        }
    }
}

#[test]
fn a_reply_does_not_wait_for_the_end_of_a_later_busy_script() {
    for policy in ["everysec", "always"] {
        // Both clients need the same worker.
        let server =
            Server::start_with(&["--io-threads", "1", "--busy-reply-threshold", "10", "--appendfsync", policy]);
        let [mut sleeper, mut writer, mut runner] = [(); 3].map(|()| server.client());
        [&mut sleeper, &mut writer, &mut runner].into_iter().for_each(|client| _ = client.id());
        // After the sleep, the worker finds both requests at once.
        sleeper.send_line("DEBUG SLEEP 0.1");
        writer.send_line("INCR counter");
        runner.send_line("EVAL \"while true do end\" 0");
        assert_eq!((sleeper.reply(), writer.reply()), (Reply::ok(), Reply::Integer(1)));
        writer.wait_for("SCRIPT KILL", &Reply::ok());
        assert!(runner.reply().is_error());
        assert_eq!(writer.run("INCR counter"), Reply::Integer(2));
    }
}

#[test]
fn many_ready_clients_get_their_replies_around_a_busy_script() {
    // All clients need the same worker.
    let server = Server::start_with(&["--io-threads", "1", "--busy-reply-threshold", "10"]);
    let mut clients = [(); 20].map(|()| server.client());
    clients.iter_mut().for_each(|client| _ = client.id());
    let [sleeper, runner, others @ ..] = &mut clients;
    assert_eq!(sleeper.command(&["SET", "large", &"0123456789".repeat(5000)]), Reply::ok());
    let value = sleeper.run("GET large");
    // After the sleep, the worker reads all requests before it runs the script.
    sleeper.send_line("DEBUG SLEEP 0.1");
    let (early, late) = others.split_at_mut(9);
    early.iter_mut().for_each(|client| client.send_line("GET large"));
    runner.send_line("EVAL \"while true do end\" 0");
    late.iter_mut().for_each(|client| client.send_line("GET large"));
    assert_eq!(sleeper.reply(), Reply::ok());
    for client in others.iter_mut() {
        let (reply, bytes) = client.reply_bytes();
        assert!(reply == value || bytes.starts_with(b"-BUSY"));
    }
    sleeper.wait_for("SCRIPT KILL", &Reply::ok());
    assert!(runner.reply().is_error());

    // Each request arrives in two parts, and the client closes its side after the second part.
    for part in [&b"*2\r\n$3\r\nGET\r\n$5\r\nla"[..], b"rge\r\n"] {
        sleeper.send_line("DEBUG SLEEP 0.05");
        others.iter_mut().for_each(|client| client.send(part));
        assert_eq!(sleeper.reply(), Reply::ok());
    }
    others.iter_mut().for_each(|client| client.shutdown_write());
    assert!(others.iter_mut().all(|client| client.reply() == value && client.read_until_closed().is_empty()));
}

#[test]
fn a_write_reaches_the_replica_while_a_later_script_runs() {
    // The script must not become busy, because its worker would then serve the replica.
    let primary = Server::start_with(&["--io-threads", "1", "--busy-reply-threshold", "0"]);
    let replica = crate::connections::endings::start_replica(&primary);
    let (mut writer, mut reader) = (primary.client(), replica.client());
    writer.run("SET key old");
    writer.run("WAIT 1 0");
    writer.send(b"SET key new\r\nEVAL \"while true do end\" 0\r\n");
    wait_until("the replica has the write", || reader.run("GET key").text() == "new");
}

//! Tests for the time limits of queries, with a simulated clock.

use super::*;
use crate::config::Config;
use crate::execution::testing::TestServer;

impl Call {
    /// Returns the call of a RESP3 client that has all permissions and the default settings.
    pub fn for_test(allows_part: bool, args: &[&[u8]]) -> Call {
        Call {
            settings: Settings { allows_part, ..Settings::of(&Config::default()) },
            user_id: None,
            key_patterns: None,
            protocol: Protocol::Resp3,
            reads_replicas: false,
            touches_keys: true,
            reply_bytes_max: usize::MAX,
            arrival: Arrival::now(args),
        }
    }
}

/// Runs a query as a pool does, after `wait_ms` in the queue. Calls `at_start` then.
fn answer_after(server: &TestServer, line: &str, allows_part: bool, wait_ms: u64, at_start: impl Fn()) -> String {
    let (engine, args) = (&server.engine, line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    let call = Call::for_test(allows_part, &args);
    clock::SIMULATED_MS.set(Some(clock::steady_ms() + wait_ms));
    at_start();
    let (memory, mut bytes) = (&QueryMemory::new(engine, Role::Local), Vec::new());
    let runner = &mut Runner { engine, access: SlotAccess::Waiting(&engine.keyspace), is_cancelled: &|| false, memory };
    match answer(&call, Kind::Search, runner, &args, &mut ReplyWriter::new(&mut bytes, call.protocol)) {
        Ok(()) => String::from_utf8(bytes).unwrap(),
        Err(stop) => String::from_utf8_lossy(stop.into_error().bytes()).into_owned(),
    }
}

#[test]
fn the_queue_counts_and_a_build_counts_only_for_the_option_timeout() {
    const TIMED_OUT: &str = "Timeout limit was reached";
    let mut server = TestServer::new();
    for line in ["FT.CREATE i SCHEMA t TEXT", "HSET found t red", "FT.SEARCH i red"] {
        server.run(line);
    }
    clock::SIMULATED_MS.set(Some(clock::steady_ms()));
    for (options, wait_ms, was_building, succeeds) in [
        (" TIMEOUT 200", 199, false, true),
        (" TIMEOUT 200", 201, false, false),
        (" TIMEOUT 200", 201, true, false),
        (" TIMEOUT 10000", 10_001, true, false),
        (" TIMEOUT 0", 60_000, false, true),
        ("", 10_001, false, false),
        ("", 60_000, true, true),
        (" PARAMS 2 timeout 5", 100, false, true),
    ] {
        let at_start = || {
            if was_building {
                note_build_wait(&server.engine);
            }
        };
        let reply = answer_after(&server, &format!("FT.SEARCH i red{options}"), false, wait_ms, at_start);
        assert!(if succeeds { reply.contains("found") } else { reply == TIMED_OUT }, "{options} {wait_ms}: {reply}");
    }
    let part = answer_after(&server, "FT.SEARCH i red TIMEOUT 200", true, 201, || {});
    assert!(part.contains("total_results") && part.contains(TIMED_OUT), "{part}");
}

#[test]
fn a_query_waits_for_memory_only_until_its_deadline() {
    let server = TestServer::with_config(|config| config.maxmemory = 1 << 30);
    let (budget, memory) = (&server.engine.memory.budget, QueryMemory::new(&server.engine, Role::Local));
    let mut others = budget.empty_lease();
    others.resize(budget.capacity_bytes());
    memory.set_deadline(Some(clock::steady_ms() - 1));
    let wait = || {
        assert!(!memory.fits(1 << 20));
        memory.wait(&|| false)
    };
    assert_eq!([wait(), wait()], [Ok(()), Err(Stop::Interrupted.into_error())]);
}

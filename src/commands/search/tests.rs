//! Tests of the commands for indexes. `tests/server/search.rs` has those that need the pool, files or replicas.

use std::cell::{Cell, RefCell};

use super::call::{Call, Runner, answer};
use super::matches::Stop;
use super::selection::Settings;
use super::task::Kind;
use crate::base::clock;
use crate::config::Config;
use crate::engine::search::SlotAccess;
use crate::engine::search::query_memory::{QueryMemory, Role};
use crate::execution::testing::TestServer;
use crate::resp::{Protocol, ReplyWriter};

fn run(server: &mut TestServer, line: &str) -> String {
    server.run(line).trim_end().replace("\r\n", " ")
}

/// Returns the total and the keys of a search.
fn keys(server: &mut TestServer, query: &str) -> String {
    let reply = run(server, &format!("FT.SEARCH i {query} NOCONTENT"));
    reply.split(' ').filter(|word| !word.starts_with(['*', '$'])).collect::<Vec<_>>().join(" ")
}

fn server_with_index() -> TestServer {
    let mut server = TestServer::new();
    let create = "FT.CREATE i PREFIX 1 d: SCHEMA t TEXT n NUMERIC";
    for line in ["HSET d:1 t red n 1", create, "FT.SEARCH i *", "HSET d:2 t blue n 2"] {
        run(&mut server, line);
    }
    server.captured_effects();
    server
}

#[test]
fn an_index_follows_each_kind_of_change() {
    let mut server = server_with_index();
    for (line, expected) in [
        ("HINCRBY d:1 n 5", ":2 d:2 d:1"),
        ("COPY d:2 d:3", ":3 d:2 d:3 d:1"),
        ("RENAME d:2 other", ":2 d:3 d:1"),
        ("RENAME other d:4", ":3 d:3 d:4 d:1"),
        ("SET d:4 text", ":2 d:3 d:1"),
        ("HSET d:3 n invalid", ":1 d:1"),
        ("HDEL d:3 n", ":2 d:1 d:3"),
        ("MOVE d:1 1", ":1 d:3"),
        ("SWAPDB 0 1", ":1 d:1"),
        ("PEXPIREAT d:1 1", ":0"),
        ("SWAPDB 1 0", ":1 d:3"),
    ] {
        run(&mut server, line);
        assert_eq!(keys(&mut server, "* SORTBY n"), expected, "{line}");
    }
}

#[test]
fn a_transaction_finds_its_own_writes() {
    let mut server = server_with_index();
    for line in ["MULTI", "HSET d:3 t red", "DEL d:1", "FT.SEARCH i red NOCONTENT"] {
        run(&mut server, line);
    }
    assert_eq!(run(&mut server, "EXEC"), "*3 :1 :1 *2 :1 $3 d:3");
}

#[test]
fn a_user_finds_and_removes_only_allowed_keys() {
    let mut server = server_with_index();
    for line in ["HSET d:3 n secret", "ACL SETUSER one on nopass ~d:2 %W~d:3 +@all", "AUTH one any"] {
        run(&mut server, line);
    }
    assert_eq!(keys(&mut server, "*"), ":1 d:2");
    assert!(!run(&mut server, "FT.INFO i").contains("secret"));
    for line in ["FT.DROPINDEX i", "FT.ALTER i SCHEMA ADD g TAG", "FT.ALIASADD a i"] {
        assert!(run(&mut server, line).starts_with("-NOPERM"), "{line}");
    }
    run(&mut server, "ACL SETUSER reader on nopass %R~d:* ~d:2 +@all");
    run(&mut server, "AUTH reader any");
    assert_eq!(run(&mut server, "FT.ALIASADD a i"), "+OK");
    assert!(run(&mut server, "FT.DROPINDEX i DD").starts_with("-NOPERM"));
    assert_eq!(run(&mut server, "EXISTS d:2"), ":1");
}

#[test]
fn the_log_gets_the_changed_fields_and_a_drop_together_with_its_keys() {
    let mut server = server_with_index();
    run(&mut server, "DEL d:2");
    server.captured_effects();
    for line in ["FT.ALIASADD a i", "FT.ALTER a SCHEMA ADD g TAG", "FT.DROPINDEX a DD"] {
        assert_eq!(run(&mut server, line), "+OK");
    }
    let effects = server.effects();
    assert!(effects[0] == "HSET index:i alias:a " && effects[1].starts_with("HSET index:i arguments: "), "{effects:?}");
    assert_eq!(effects[2..], ["begin", "DEL index:i", "DEL d:1", "end"]);
    assert_eq!(run(&mut server, "FT._LIST"), "*0");
}

#[test]
fn only_a_flush_of_the_database_0_drops_the_indexes() {
    let mut server = server_with_index();
    for line in ["FUNCTION FLUSH", "SELECT 1", "FLUSHDB ASYNC"] {
        run(&mut server, line);
    }
    assert!(run(&mut server, "FT.SEARCH i *").contains("only the database 0"));
    run(&mut server, "SELECT 0");
    assert_eq!(keys(&mut server, "red"), ":1 d:1");
    run(&mut server, "FLUSHDB ASYNC");
    assert_eq!(run(&mut server, "FT.SEARCH i *"), "-Unknown index name");
}

#[test]
fn bad_calls_change_nothing() {
    let mut server = server_with_index();
    for (line, error) in [
        ("FT.CREATE i SCHEMA a TAG", "-Index already exists"),
        ("FT.CREATE j SCHEMA v VECTOR FLAT 0", "-Missing mandatory parameter: VECTOR needs TYPE"),
        ("FT.ALTER i SCHEMA ADD g TAG t TAG", "-Duplicate field in schema - t"),
        ("FT.ALIASADD i i", "-Alias conflicts with an existing index name"),
        ("FT.ALIASDEL a", "-Alias does not exist"),
        ("FT.DROPINDEX j", "-Unknown index name"),
        ("FT.DROPINDEX i XX", "-Unknown argument"),
        ("FT.SEARCH i * SORTBY g", "-Property `g` not loaded nor in schema"),
        ("FT.SEARCH i * LIMIT 1 1000000", "-LIMIT exceeds maximum of 1000000"),
        ("FT.SEARCH i * RETURN 2 t", "-Bad arguments for RETURN: too few"),
        ("FT.SEARCH i * EXPLAINSCORE", "-EXPLAINSCORE must be accompanied with WITHSCORES"),
    ] {
        assert_eq!(run(&mut server, line), error);
    }
    assert_eq!((run(&mut server, "FT._LIST"), keys(&mut server, "*")), ("*1 +i".into(), ":2 d:1 d:2".into()));
}

/// Returns the reply without the lengths of its parts.
fn words(server: &mut TestServer, line: &str) -> String {
    let reply = run(server, line).replace("$-1", "nil");
    reply.split(' ').filter(|word| !word.starts_with(['*', '$'])).collect::<Vec<_>>().join(" ")
}

fn server_with_rows() -> TestServer {
    let mut server = TestServer::new();
    for line in [
        "HSET d:1 s Big g Red,Blue n 1.50 o x",
        "HSET d:2 s big g red n 2",
        "HSET d:3 s Cat n 10",
        "HSET d:4 o y",
        "FT.CREATE i SCHEMA s TEXT SORTABLE g TAG n NUMERIC",
        "FT.SEARCH i *",
    ] {
        run(&mut server, line);
    }
    server
}

#[test]
fn pipelines_read_the_index_and_the_keys() {
    let mut server = server_with_rows();
    for (steps, expected) in [
        ("LOAD 5 @__key n AS m o SORTBY 1 @__key MAX 2", ":4 __key d:1 m 1.5 o x __key d:2 m 2"),
        ("LOAD * SORTBY 2 @n ASC LIMIT 0 1", ":4 n 1.50 s Big g Red,Blue o x"),
        ("GROUPBY 1 @s REDUCE SUM 1 @n AS t SORTBY 2 @s DESC", ":3 s cat t 10 s big t 3.5 s nil t nan"),
        ("FILTER exists(@g) APPLY split(@g) AS c GROUPBY 1 @c SORTBY 1 @c", ":3 c Blue c Red c red"),
        ("GROUPBY 0 REDUCE AVG 1 @n", ":1 __generated_aliasavgn 4.5"),
        // Redis ends its reply at the first row that lacks the value.
        ("APPLY @n*2 AS m SORTBY 1 @m LIMIT 2 5", ":4 n 10 m 20"),
        ("FILTER @n>1.7 LIMIT 0 0", ":2"),
        ("APPLY @o AS m", "-Property `o` not loaded nor in pipeline"),
        ("FILTER @n==10 APPLY @s*2 AS m", "-Cannot convert 'cat' to a number"),
        ("GROUPBY 1 g", "-Bad arguments for GROUPBY: expected a property that begins with @"),
    ] {
        assert_eq!(words(&mut server, &format!("FT.AGGREGATE i * {steps}")), expected, "{steps}");
    }
    run(&mut server, "HDEL d:1 g");
    assert_eq!(words(&mut server, "FT.TAGVALS i g"), "red");
}

#[test]
fn a_cursor_keeps_its_rows_for_one_user() {
    let mut server = server_with_rows();
    let first = words(&mut server, "FT.AGGREGATE i * SORTBY 1 @n WITHCURSOR COUNT 1");
    let id = first.strip_prefix(":4 n 1.5 :").unwrap();
    run(&mut server, "DEL d:2");
    run(&mut server, "ACL SETUSER other on nopass +@all ~d:3");
    server.run_as(1, "AUTH other any");
    assert!(server.run_as(1, &format!("FT.CURSOR READ i {id}")).starts_with("-Cursor not found"));
    assert!(server.run_as(1, "FT.AGGREGATE i * LOAD 1 n").starts_with("*2\r\n:1\r\n"));
    assert_eq!(server.run_as(1, "FT.TAGVALS i g"), "*0\r\n");
    assert_eq!(words(&mut server, &format!("FT.CURSOR READ i {id}")), format!(":0 n 2 :{id}"));
    assert_eq!(words(&mut server, &format!("FT.CURSOR READ i {id} COUNT 5")), ":0 n 10 :0");
    assert_eq!(words(&mut server, &format!("FT.CURSOR DEL i {id}")), "-Cursor does not exist");
    let replies: Vec<String> = (0..129).map(|_| words(&mut server, "FT.AGGREGATE i * WITHCURSOR COUNT 1")).collect();
    assert!(replies[128].contains("at most 128 cursors"), "{}", replies[128]);
    assert_eq!(words(&mut server, &format!("FT.CURSOR DEL i {}", replies[0].strip_prefix(":3 :").unwrap())), "+OK");
    assert!(words(&mut server, "FT.AGGREGATE i * WITHCURSOR COUNT 1").starts_with(":3"));
}

#[test]
fn a_cursor_produces_its_rows_when_they_are_read() {
    let mut server = server_with_index();
    (3..=7).for_each(|number| _ = run(&mut server, &format!("HSET d:{number} t red n {number}")));
    let first =
        words(&mut server, "FT.AGGREGATE i red LOAD 2 n o FILTER @n!=4 LIMIT 0 100 APPLY @n*2 AS m WITHCURSOR COUNT 1");
    let read = format!("FT.CURSOR READ i {}", first.strip_prefix(":5 n 1 m 2 :").unwrap());
    for line in ["HSET d:3 o new", "HSET d:5 t blue", "HSET d:6 n 9", "HSET d:8 t red n 8"] {
        run(&mut server, line);
    }
    assert!(words(&mut server, &format!("{read} COUNT 2")).starts_with(":0 n 3 o new m 6 :"));
    assert_eq!(words(&mut server, &read), ":0 n 9 m 18 n 7 m 14 :0");
}

/// Runs a query as a pool does. Calls `on_check` whenever the query asks whether it is cancelled.
fn answer_with_checks(server: &RefCell<TestServer>, kind: Kind, query: &str, on_check: impl Fn()) -> String {
    let call = Call {
        settings: Settings::of(&Config::default()),
        user_id: None,
        key_patterns: None,
        protocol: Protocol::Resp2,
        reads_replicas: false,
        touches_keys: true,
        reply_bytes_max: usize::MAX,
        arrival: super::call::Arrival::now(&[]),
    };
    let (engine, mut bytes) = (&server.borrow().engine.clone(), Vec::new());
    let is_cancelled = &|| {
        on_check();
        false
    };
    let memory = &QueryMemory::new(engine, Role::Local);
    let runner = &mut Runner { engine, access: SlotAccess::Waiting(&engine.keyspace), is_cancelled, memory };
    let args: Vec<_> = query.split(' ').map(str::as_bytes).collect();
    assert!(answer(&call, kind, runner, &args, &mut ReplyWriter::new(&mut bytes, call.protocol)).is_ok(), "{query}");
    String::from_utf8(bytes).unwrap()
}

#[test]
fn a_reply_has_the_state_before_or_after_writes_at_any_moment() {
    let large = format!("HSET d:2 large {}", "x".repeat(100_000));
    for (kind, query) in [
        (Kind::Search, "FT.SEARCH i * SORTBY n RETURN 3 n t o"),
        (Kind::Search, "FT.SEARCH i * SORTBY t RETURN 1 t"),
        (Kind::Aggregate, "FT.AGGREGATE i * LOAD 3 __key n o SORTBY 1 @n"),
    ] {
        let mut old_reply_count = 0;
        for moment in 0..8 {
            let (server, check_count) = (RefCell::new(server_with_index()), Cell::new(0));
            ["HSET d:3 t green n 3", &large].iter().for_each(|line| _ = run(&mut server.borrow_mut(), line));
            let before = answer_with_checks(&server, kind, query, || {});
            let reply = answer_with_checks(&server, kind, query, || {
                if check_count.replace(check_count.get() + 1) == moment {
                    let small = ["HSET d:1 n 9 t amber o new", "RENAME d:3 d:0", "HSET d:3 n 0"];
                    small.iter().for_each(|line| _ = run(&mut server.borrow_mut(), line));
                }
            });
            let after = answer_with_checks(&server, kind, query, || {});
            assert!(reply == before || reply == after, "{query} at {moment}: {reply}");
            old_reply_count += usize::from(reply == before && reply != after);
        }
        assert!(old_reply_count > 0, "{query}");
    }
}

#[test]
fn a_query_ends_while_a_large_hash_changes_all_the_time() {
    let (server, count) = (RefCell::new(server_with_index()), Cell::new(0));
    run(&mut server.borrow_mut(), &format!("HSET d:2 o 2 large {}", "x".repeat(100_000)));
    let reply = answer_with_checks(&server, Kind::Search, "FT.SEARCH i blue SORTBY n WITHSORTKEYS RETURN 1 o", || {
        count.set(count.get() + 1);
        assert!(count.get() < 100);
        run(&mut server.borrow_mut(), &format!("HSET d:2 n {0} o {0}", count.get()));
    });
    let words: Vec<&str> = reply.lines().collect();
    assert_eq!(words[5].strip_prefix('#'), words.last().copied(), "{reply}");
}

#[test]
fn a_timeout_while_the_values_to_sort_are_read_gives_a_part_only_on_request() {
    let mut server = server_with_index();
    (1..=200).for_each(|number| _ = run(&mut server, &format!("HSET d:{number} t red")));
    assert_eq!(keys(&mut server, "red LIMIT 0 0"), ":200");
    let search = |allows_part| {
        let call = Call::for_test(allows_part, &[]);
        // A query calls this before it reads a key. So each key takes one millisecond.
        let is_cancelled = &|| {
            clock::SIMULATED_MS.set(Some(clock::steady_ms() + 1));
            false
        };
        let (engine, mut bytes) = (&server.engine, Vec::new());
        let memory = &QueryMemory::new(engine, Role::Local);
        let runner = &mut Runner { engine, access: SlotAccess::Waiting(&engine.keyspace), is_cancelled, memory };
        let args: Vec<_> = "FT.SEARCH i red SORTBY t WITHSCORES TIMEOUT 100".split(' ').map(str::as_bytes).collect();
        let outcome = answer(&call, Kind::Search, runner, &args, &mut ReplyWriter::new(&mut bytes, call.protocol));
        outcome.map(|()| String::from_utf8(bytes).unwrap()).map_err(Stop::into_error)
    };
    assert_eq!(search(false), Err(Stop::Interrupted.into_error()));
    let part = search(true).unwrap();
    assert!(part.matches("score\r\n").count() == 10 && part.contains("Timeout limit was reached"), "{part}");
}

#[test]
fn highlights_and_summaries_show_the_words_of_the_query() {
    let mut server = server_with_index();
    run(&mut server, "HSET d:1 t \"Foxes run. a b c d e f g The fox, and a Dog! h i j k l m fox\" other fox");
    for (options, expected) in [
        (
            "\"fox do* -zebra\" HIGHLIGHT TAGS < >",
            "<Foxes> run. a b c d e f g The <fox>, and a <Dog>! h i j k l m <fox>",
        ),
        ("fox|dog SUMMARIZE FRAGS 1 LEN 3 SEPARATOR |", "g The fox, and a Dog! h i|"),
        ("fox SUMMARIZE FRAGS 2 LEN 2 HIGHLIGHT FIELDS 1 t", "<b>Foxes</b> run... The <b>fox</b>, and... "),
        ("\"@n:[1 1]\" SUMMARIZE FRAGS 1 LEN 2", "Foxes run."),
    ] {
        let reply = words(&mut server, &format!("FT.SEARCH i {options} RETURN 2 t other"));
        assert_eq!(reply, format!(":1 d:1 t {expected} other fox"));
    }
}

#[test]
fn synonyms_and_dictionaries_apply_at_once() {
    let mut server = server_with_index();
    for (line, expected) in [
        ("FT.SYNUPDATE i warm Red crimson", "+OK"),
        ("FT.SEARCH i crimson NOCONTENT", ":1 d:1"),
        ("FT.SEARCH i crimson NOCONTENT VERBATIM", ":0"),
        ("FT.SYNDUMP i", "crimson warm red warm"),
        ("FT.DICTADD extra rod bleu rod", ":2"),
        ("FT.SPELLCHECK i \"rad blue bleu\" TERMS INCLUDE extra TERMS EXCLUDE extra", "+TERM rad 0.5 red 0 rod"),
        ("FT.DICTDEL extra rod bleu none", ":2"),
        ("FT.SPELLCHECK i rad TERMS INCLUDE extra", "-Dict does not exist: extra"),
        ("FT.DICTADD extra a", ":1"),
        ("FLUSHALL", "+OK"),
        ("FT.DICTDUMP extra", ""),
    ] {
        assert_eq!(words(&mut server, line), expected, "{line}");
    }
}

#[test]
fn plans_figures_and_directives_can_be_read() {
    let mut server = server_with_index();
    let plan = "INTERSECT {\n  @t:PREFIX{re*}\n  NOT{\n    NUMERIC {1.000000 < @n <= inf}\n  }\n}\n";
    assert!(server.run("FT.EXPLAIN i \"@t:re* -@n>1\" DIALECT 2").contains(plan));
    assert!(
        words(&mut server, "FT.PROFILE i SEARCH QUERY red NOCONTENT").starts_with(":1 d:1 +Shards +Total profile time")
    );
    let info = server.run("INFO modules");
    assert!(
        info.contains("search_index0:name=i,documents=2,") && info.contains("progress=1.0000,queries=2,"),
        "{info}"
    );
    assert_eq!(words(&mut server, "FT.CONFIG SET DEFAULT_DIALECT 2"), "+OK");
    assert_eq!(words(&mut server, "FT.CONFIG GET default_dialect"), "+DEFAULT_DIALECT 2");
    assert!(words(&mut server, "FT.CONFIG SET DEFAULT_DIALECT 9").starts_with("-ERR CONFIG SET failed"));
    let help = words(&mut server, "FT.CONFIG HELP *");
    assert!(help.starts_with("+DEFAULT_DIALECT +Description +"), "{help}");
    assert!(help.contains(" +Value 2 +MAXSEARCHRESULTS +Description +Limit for "), "{help}");
    assert!(words(&mut server, "FT.CONFIG SET DEFAULT_DIALECT").contains("arguments for 'ft.config|set'"));
}

#[test]
fn directives_set_the_scorer_and_limit_the_cursors() {
    let mut server = server_with_index();
    let query = "FT.SEARCH i red NOCONTENT WITHSCORES";
    let standard = words(&mut server, query);
    let expected = words(&mut server, &format!("{query} SCORER BM25STD.TANH BM25STD_TANH_FACTOR 9"));
    run(&mut server, "CONFIG SET search-default-scorer bm25std.tanh search-bm25std-tanh-factor 9");
    assert!(words(&mut server, query) == expected && expected != standard, "{expected} {standard}");
    assert_eq!(words(&mut server, &format!("{query} SCORER BM25STD")), standard);

    run(&mut server, "CONFIG SET search-index-cursor-limit 1 search-cursor-max-idle 1");
    let aggregate = "FT.AGGREGATE i * LOAD 1 n WITHCURSOR COUNT 1 MAXIDLE 100000";
    let first = words(&mut server, aggregate);
    assert!(words(&mut server, aggregate).contains("at most 1 cursors"));
    std::thread::sleep(std::time::Duration::from_millis(20));
    let id = first.rsplit(':').next().unwrap();
    assert!(words(&mut server, &format!("FT.CURSOR READ i {id}")).contains("Cursor not found"));
}

#[test]
fn directives_limit_patterns() {
    let mut server = TestServer::new();
    run(&mut server, "FT.CREATE i SCHEMA t TEXT other TEXT g TAG n NUMERIC");
    for (number, word) in ["aa", "abz", "ab", "abc", "xab"].iter().enumerate() {
        run(&mut server, &format!("HSET {word} t {word} g {word} n {number}"));
        // Each query ends a segment.
        keys(&mut server, "*");
    }
    let found = |server: &mut TestServer, query: &str| keys(server, &format!("{query} SORTBY n DIALECT 2"));
    assert_eq!(found(&mut server, "a*"), ":4 aa abz ab abc");
    run(&mut server, "FT.CONFIG SET MINPREFIX 2");
    for (query, expected) in [("a*", ":0"), ("*z", ":0"), ("@g:{a*|xa*}", ":1 xab"), ("\"w'x*'\"", ":1 xab")] {
        assert_eq!(found(&mut server, query), expected, "{query}");
    }
    run(&mut server, "HSET two t \"x1 y1\"");
    assert!(run(&mut server, "FT.SEARCH i x*|y1 HIGHLIGHT").ends_with(" x1 <b>y1</b>"));
    run(&mut server, "CONFIG SET search-max-prefix-expansions 2");
    for query in ["ab*", "*ab*", "%abx%", "@g:{ab*}"] {
        assert_eq!(found(&mut server, query), ":2 ab abc", "{query}");
    }
    // The words of other fields do not count.
    run(&mut server, "HSET late other abzz");
    assert_eq!(found(&mut server, "@other:ab*"), ":1 late");
    run(&mut server, "DEL late");
    run(&mut server, "HELLO 3");
    assert!(run(&mut server, "FT.SEARCH i ab*").ends_with("*1 +Max prefix expansions limit was reached"));
    // The word of a removed document does not count.
    run(&mut server, "DEL ab");
    assert!(run(&mut server, "FT.AGGREGATE i ab*").ends_with("+total_results :2 +warning *0"));
}

#[test]
fn a_directive_limits_the_rows_of_an_aggregation() {
    let mut server = server_with_index();
    run(&mut server, "HSET d:3 n 3");
    run(&mut server, "FT.CONFIG SET MAXAGGREGATERESULTS 2");
    for (steps, expected) in [
        ("LOAD 1 n", ":3 n 1 n 2"),
        ("LOAD 1 n LIMIT 1 2", ":3 n 2 n 3"),
        ("LIMIT 0 3", "-LIMIT exceeds maximum of 2"),
        ("SORTBY 2 @n DESC MAX 3", ":3 n 3 n 2"),
        ("SORTBY 2 @n DESC LIMIT 1 2", ":3 n 2"),
        ("GROUPBY 0 REDUCE COUNT 0 AS c", ":1 c 3"),
        ("LOAD 1 n WITHCURSOR", ":3 n 1 n 2 n 3 :0"),
    ] {
        assert_eq!(words(&mut server, &format!("FT.AGGREGATE i * {steps}")), expected, "{steps}");
    }
    run(&mut server, "FT.CONFIG SET MAXAGGREGATERESULTS -1");
    assert_eq!(words(&mut server, "FT.CONFIG GET MAXAGGREGATERESULTS"), "+MAXAGGREGATERESULTS unlimited");
}

#[test]
fn directives_decide_how_an_index_stores_words() {
    let own = |config: &mut Config| {
        (config.search_min_stem_len, config.search_min_phonetic_term_len, config.search_multi_text_slop) = (5, 4, 3)
    };
    for (mut server, expected) in [(TestServer::new(), [1, 1, 0]), (TestServer::with_config(own), [0, 0, 1])] {
        run(&mut server, "FT.CREATE i ON JSON SCHEMA $.t[*] AS t TEXT PHONETIC dm:en");
        run(&mut server, r#"JSON.SET d $ '{"t":["runs","jon"]}'"#);
        let totals = ["running EXPANDER SBSTEM", "john", "'runs jon' SLOP 2"]
            .map(|query| keys(&mut server, &format!("{query} LIMIT 0 0")));
        assert_eq!(totals, expected.map(|total| format!(":{total}")));
    }
}

#[test]
fn a_directive_refuses_queries_while_memory_is_full() {
    let mut server = server_with_index();
    run(&mut server, "CONFIG SET maxmemory 1");
    assert_eq!(keys(&mut server, "red"), ":1 d:1");
    run(&mut server, "CONFIG SET search-on-oom fail");
    assert!(keys(&mut server, "red").starts_with("-OOM"));
    assert!(run(&mut server, "FT.PROFILE i SEARCH QUERY red").starts_with("-OOM"));
    run(&mut server, "CONFIG SET maxmemory 0");
    assert_eq!(keys(&mut server, "red"), ":1 d:1");
}

#[test]
fn payloads_terms_and_sounds_count() {
    let mut server = TestServer::new();
    let explained = ":1 a 0.28768207245178085 +The document has the score 1.00 and the length 2. The average length is 2.00 \
        +running: frequency 1, in 1 documents, IDF 0.29";
    for (line, expected) in [
        ("FT.CREATE i PAYLOAD_FIELD p SCHEMA t TEXT PHONETIC dm:en", "+OK"),
        ("HSET a t \"Jon running\" p abcd", ":2"),
        ("FT.SEARCH i running VERBATIM WITHSCORES EXPLAINSCORE NOCONTENT", explained),
        ("FT.SEARCH i * SCORER HAMMING PAYLOAD abce WITHSCORES NOCONTENT", ":1 a 0.5"),
        ("FT.SEARCH i * SCORER HAMMING PAYLOAD abc WITHSCORES NOCONTENT", ":1 a 0"),
        ("FT.SEARCH i john HIGHLIGHT", ":1 a t <b>Jon</b> running"),
        ("FT.SEARCH i john EXPANDER SBSTEM", ":0"),
        ("FT.AGGREGATE i john|runs|cat APPLY matched_terms() AS m", ":1 m +run <JN"),
        ("FT.AGGREGATE i john|runs APPLY matched_terms(1) AS m", ":1 m +run"),
    ] {
        assert_eq!(words(&mut server, line), expected, "{line}");
    }
}

#[test]
fn suggestions_have_the_replies_of_redis() {
    let mut server = TestServer::new();
    for (line, expected) in [
        ("FT.SUGADD s none 0", ":0"),
        ("EXISTS s", ":0"),
        ("FT.SUGADD s Hello 1 PAYLOAD p", ":1"),
        ("FT.SUGADD s Hello 2 INCR", ":1"),
        ("FT.SUGADD s help 0.1", ":2"),
        ("FT.SUGGET s HEL MAX 1 WITHSCORES WITHPAYLOADS", "Hello 1.7320507764816284 p"),
        ("FT.SUGGET s hal", ""),
        ("FT.SUGGET s hal FUZZY", "Hello help"),
        ("FT.SUGGET s hel TRIM", "Hello"),
        ("FT.SUGADD s help inf", ":2"),
        ("FT.SUGADD s help -inf INCR", "-ERR invalid score"),
        (&format!("FT.SUGADD s {} 1", "x".repeat(256)), "-ERR a suggestion can have at most 255 characters"),
        ("FT.SUGDEL s hello", ":0"),
        ("FT.SUGDEL s Hello", ":1"),
        ("FT.SUGLEN s", ":1"),
        ("TYPE s", "+trietype0"),
        ("FT.SUGDEL s help", ":1"),
        ("EXISTS s", ":0"),
    ] {
        assert_eq!(words(&mut server, line), expected, "{line}");
    }
}

#[test]
fn numbers_come_back_as_they_are_stored() {
    let mut server = TestServer::new();
    run(&mut server, "FT.CREATE h SCHEMA n NUMERIC");
    run(&mut server, "FT.CREATE j ON JSON SCHEMA $.n AS n NUMERIC");
    for value in ["9007199254740993", "18446744073709551614", "-9223372036854775807", "1790000000.000001"] {
        run(&mut server, &format!("HSET hash n {value}"));
        run(&mut server, &format!(r#"JSON.SET json $ '{{"n":{value}}}'"#));
        for index in ["h", "j"] {
            for line in [
                format!("FT.SEARCH {index} @n:[$v] RETURN 1 n PARAMS 2 v {value} DIALECT 2"),
                format!("FT.SEARCH {index} * SORTBY n WITHSORTKEYS NOCONTENT"),
                format!("FT.AGGREGATE {index} * LOAD 1 @n"),
                format!("FT.AGGREGATE {index} * GROUPBY 0 REDUCE MAX 1 @n"),
            ] {
                let reply = run(&mut server, &line);
                assert_eq!(reply.rsplit([' ', '#']).next(), Some(value), "{line}: {reply}");
            }
        }
    }
}

#[test]
fn equal_hits_keep_their_order_after_a_write() {
    let mut server = server_with_index();
    for line in ["HSET d:3 t red n 1", "HSET d:2 t red n 1", "HSET d:1 t Red"] {
        run(&mut server, line);
    }
    for query in ["red", "@n:[1] DIALECT 2", "* SORTBY n"] {
        assert_eq!(keys(&mut server, query), ":3 d:1 d:2 d:3", "{query}");
    }
    run(&mut server, "HSET d:1 t red");
    assert_eq!(keys(&mut server, "* SORTBY t DESC"), ":3 d:3 d:2 d:1");
}

#[test]
fn dictionaries_match_in_each_form() {
    let mut server = server_with_index();
    run(&mut server, "FT.DICTADD words Cre\u{300}me");
    assert_eq!(run(&mut server, "FT.SPELLCHECK i crème TERMS EXCLUDE words"), "*0");
    assert!(run(&mut server, "FT.SPELLCHECK i crèm TERMS INCLUDE words").ends_with("Cre\u{300}me"));
}

#[test]
fn suggested_spellings_are_those_of_the_documents() {
    let mut server = server_with_index();
    run(&mut server, "HSET d:1 t \"Größe Fußball δρόμος classes\"");
    for (wrong, right) in [("Fusball", "fußball"), ("Größa", "größe"), ("δρόμας", "δρόμος"), ("clases", "classes")]
    {
        let (term, sizes) = (wrong.to_lowercase(), [wrong.len(), right.len()]);
        let expected = format!("*1 *3 +TERM ${} {term} *1 *2 $3 0.5 ${} {right}", sizes[0], sizes[1]);
        assert_eq!(run(&mut server, &format!("FT.SPELLCHECK i {wrong}")), expected);
    }
    assert_eq!(run(&mut server, "FT.SPELLCHECK i FUSSBALL"), "*0");
}

#[test]
fn an_empty_place_is_missing_in_an_aggregation() {
    let mut server = TestServer::new();
    for line in ["FT.CREATE shops SCHEMA p GEO", "HSET a p \" \"", "HSET b p 1,2"] {
        run(&mut server, line);
    }
    let query = "FT.AGGREGATE shops * LOAD 1 @p APPLY geodistance(@p,1,2) AS d FILTER exists(@d)";
    assert_eq!(run(&mut server, query), "*2 :1 *4 $1 p $3 1,2 $1 d $1 0");
}

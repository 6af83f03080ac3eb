//! Tests of what differs from Redis, and of effects. `tests/server/json.rs` compares the usual replies.

use crate::engine::clients::origin::Origin;
use crate::execution::testing::TestServer;
use crate::types::peer::Product;

/// Runs a command whose arguments are separated by spaces, and returns its reply with spaces for line ends.
fn run(server: &mut TestServer, line: &str) -> String {
    let reply = server.call(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    String::from_utf8(reply).unwrap().replace("\r\n", " ").trim_end().to_owned()
}

fn document(server: &mut TestServer, key: &str) -> String {
    run(server, &format!("JSON.GET {key}")).split_once(' ').map_or("nil", |(_, text)| text).to_owned()
}

#[test]
fn floats_are_exact_unless_the_client_asks_for_fewer_bits() {
    let mut server = TestServer::new();
    for (arguments, expected) in [
        ("[100.125,0.10000000149011612]", "[100.125,0.10000000149011612]"),
        ("[0.1,3.14159265,1234.5678,2] FPHA FP16", "[0.1,3.14,1235.0,2.0]"),
        ("[3.14159265,70000] FPHA bf16", "[3.14,70144.0]"),
        ("[[3.14159265],[0.1,null],0.123456789] FPHA FP32", "[[3.1415927],[0.10000000149011612,null],0.123456789]"),
    ] {
        assert_eq!(run(&mut server, &format!("JSON.SET k $ {arguments}")), "+OK");
        assert_eq!(document(&mut server, "k"), expected);
    }
    assert_eq!(run(&mut server, "JSON.SET k $ [1,70000] FPHA FP16"), "-value out of range for F16 at line 1 column 9");
}

#[test]
fn a_failing_write_changes_nothing() {
    let (mut server, before) = (TestServer::new(), r#"{"a":[1],"b":[],"n":[1,9223372036854775807]}"#);
    run(&mut server, &format!("JSON.SET k $ {before}"));
    server.captured_effects();
    let deep = "[".repeat(127) + &"]".repeat(127);
    for (line, error) in [
        ("JSON.NUMINCRBY k $.n[*] 1", "-ERR numeric overflow"),
        ("JSON.ARRINSERT k $.* 1 7", "-ERR index out of bounds"),
        ("JSON.MSET k $.a 1 new $ 1 k $.b {x}", "-key must be a string at line 1 column 2"),
        ("JSON.MSET k $.a 1 new $ 1 k $.b[5] 1", "-ERR array index out of range"),
        (
            "JSON.MSET k $.a 1 k $.b[ 1",
            "-Error occurred at position 4, expected a string, an index, a slice, `*` or `?`",
        ),
        (&format!("JSON.MSET k $.b 1 k $..* {}", &deep[1..253]), "-ERR recursion limit exceeded"),
        (&format!("JSON.SET k $.a {deep}"), "-ERR recursion limit exceeded"),
    ] {
        assert_eq!(run(&mut server, line), error);
    }
    assert_eq!([document(&mut server, "k"), document(&mut server, "new")], [before, "nil"]);
    assert!(server.effects().is_empty());
}

#[test]
fn a_large_patch_for_many_targets_is_refused() {
    let (mut server, before) = (TestServer::new(), format!("[{}]", ["{}"; 2000].join(",")));
    run(&mut server, &format!("JSON.SET k $ {before}"));
    let patch = |count| (0..count).map(|number| format!(r#""m{number}":null"#)).collect::<Vec<_>>().join(",");
    let refused = run(&mut server, &format!(r#"JSON.MERGE k $[*] {{"new":1,{}}}"#, patch(2000)));
    assert_eq!(refused, "-ERR the path needs too much work for this document");
    assert_eq!(document(&mut server, "k"), before);
    assert_eq!(run(&mut server, &format!("JSON.MERGE k $[*] {{{}}}", patch(100))), "+OK");
}

#[test]
fn effects_have_only_the_change() {
    let mut server = TestServer::new();
    run(&mut server, &format!(r#"JSON.SET k $ {{"list":[1,2],"text":"{}"}}"#, "x".repeat(100_000)));
    server.captured_effects();
    run(&mut server, "HELLO 3");
    for (line, expected) in [
        ("JSON.NUMINCRBY k $.list[0] 1", &["JSON.NUMINCRBY k $.list[0] 1"][..]),
        ("JSON.NUMINCRBY k $.text 1", &[]),
        ("JSON.MSET k $.n 1 other $ 2", &["begin", "JSON.MSET k $.n 1", "JSON.MSET other $ 2", "end"]),
        ("JSON.MSET k $.new {} other $.no.place 2", &["JSON.MSET k $.new {}"]),
        ("JSON.MSET k $.n 1 other $ 2 k $.z 3", &["begin", "JSON.MSET k $.n 1 k $.z 3", "JSON.MSET other $ 2", "end"]),
        ("JSON.SET one $ [3.14159265] NX FPHA FP16", &["JSON.SET one $ [3.14]"]),
        ("JSON.DEL one $[0]", &["JSON.DEL one $"]),
        ("JSON.SET k format [1]", &["JSON.SET k format [1]"]),
        ("JSON.ARRPOP k FORMAT STRINGS format 0", &["JSON.ARRPOP k .format 0"]),
        ("JSON.ARRPOP k FORMAT EXPAND $.list 0", &["JSON.ARRPOP k $.list 0"]),
        ("JSON.MSET k $.n 2 k $.z 4", &["JSON.MSET k $.n 2 k $.z 4"]),
    ] {
        run(&mut server, line);
        assert_eq!(server.effects(), expected, "{line}");
    }
}

#[test]
fn the_effect_of_a_corrected_write_follows_the_rules_of_redis() {
    let before = r#"{"ö":[1,2],"s":"","m":{"\u0020a":1,"a":2},"l":[[1],[2,3]]}"#;
    for (line, expected) in [
        ("JSON.SET k $.é 1", &[r#"JSON.SET k $.["é"] 1"#][..]),
        ("JSON.SET k é [0.1] FPHA FP32", &[r#"JSON.SET k ["é"] [0.1]"#]),
        ("JSON.SET k $ \u{feff}[1] XX", &["JSON.SET k $ [1] XX"]),
        (r#"JSON.MERGE k $.m {"b":"\ud83d"}"#, &["JSON.MERGE k $.m {\"b\":\"\u{fffd}\"}"]),
        (r#"JSON.STRAPPEND k s "\ud83d""#, &["JSON.STRAPPEND k s \"\u{fffd}\""]),
        ("JSON.ARRINSERT k $.ö 0 7 \u{feff}8", &[r#"JSON.ARRINSERT k $.["ö"] 0 7 8"#]),
        (r"JSON.NUMINCRBY k $['\u00f6'][0] 1", &[r#"JSON.NUMINCRBY k $["ö"][0] 1"#]),
        ("JSON.ARRPOP k ö", &[r#"JSON.ARRPOP k .["ö"] -1"#]),
        ("JSON.ARRPOP k ö first", &[]),
        ("JSON.ARRTRIM k $.ö 1 1", &[r#"JSON.ARRTRIM k $.["ö"] 1 1"#]),
        ("JSON.ARRTRIM k $.ö 0 -3", &[r#"JSON.SET k $.["ö"] []"#]),
        ("JSON.CLEAR k ö", &[r#"JSON.CLEAR k ["ö"]"#]),
        ("JSON.DEL k $.ö[-3]", &[]),
        ("JSON.DEL k $.ö[-2]", &[r#"JSON.DEL k $.["ö"][-2]"#]),
        ("JSON.DEL k $.l[*][-2]", &["JSON.SET k $.l [[1],[3]]"]),
        (r"JSON.DEL k $.m['\u0020a']", &[r#"JSON.SET k $.m {"a":2}"#]),
        ("JSON.MSET k $.ö 1 k $.s \u{feff}2", &[r#"JSON.MSET k $.["ö"] 1 k $.s 2"#]),
        (r"JSON.MSET k $.m['\u0020a'] 7", &[r#"JSON.SET k $.m {" a":7,"a":2}"#]),
        ("JSON.MSET k $ {} k $.s 1", &[r#"JSON.SET k $ {"s":1}"#]),
    ] {
        let mut server = TestServer::new();
        run(&mut server, &format!("JSON.SET k $ {before}"));
        server.captured_effects();
        run(&mut server, line);
        assert_eq!(server.effects(), expected, "{line}");
    }
}

#[test]
fn a_write_of_redis_8_fails_if_redis_changes_other_values() {
    let before = r#"{"l":[1,2],"m":{"a":1,"a,b":2}}"#;
    let (mut primary, mut replica) = (TestServer::new(), TestServer::new());
    replica.session(0).origin = Origin::File { author: Product::Redis8 };
    run(&mut replica, &format!("JSON.SET k $ {before}"));
    for (line, after) in [
        ("JSON.DEL k $.l[0,0]", r#"{"l":[2],"m":{"a":1,"a,b":2}}"#),
        ("JSON.DEL k $[?(@[0]!=$.m.a)]", r#"{"l":[1,2]}"#),
        ("JSON.DEL k $.l[?(@==$.m.a)]", r#"{"l":[2],"m":{"a":1,"a,b":2}}"#),
        ("JSON.DEL k $.m.*", r#"{"l":[1,2],"m":{}}"#),
        ("JSON.SET k $.m.* 0", r#"{"l":[1,2],"m":{"a":0,"a,b":0}}"#),
        ("JSON.MSET k $.m.* 0 k $.l 0", r#"{"l":0,"m":{"a":0,"a,b":0}}"#),
    ] {
        run(&mut primary, &format!("JSON.SET k $ {before}"));
        run(&mut primary, line);
        assert_eq!(document(&mut primary, "k"), after);
        assert!(run(&mut replica, line).contains("another meaning"), "{line}");
    }
    assert_eq!(document(&mut replica, "k"), before);
    for line in ["JSON.NUMINCRBY k $.m.* 1", "JSON.DEL k $.m['a','a']", "JSON.SET k $.l[0,0] 7", "JSON.DEL k $..*"] {
        assert!(!run(&mut replica, line).starts_with('-'), "{line}");
    }
}

#[test]
fn arithmetic_of_redis_8_fails_if_redis_can_round_it() {
    let mut server = TestServer::new();
    server.session(0).origin = Origin::File { author: Product::Redis8 };
    for (array, operand, differs) in [
        ("[0.5,1.5]", "0.1", true),
        ("[0.5,1.5]", "4096", true),
        ("[0.5,1.5]", "2", false),
        ("[0.5,0.1]", "0.1", false),
        ("[0.5,null]", "0.1", false),
        ("[1,2]", "0.1", false),
        ("[9223372036854775807,1]", "1", true),
        ("[1,2]", "9223372036854775808", true),
    ] {
        run(&mut server, &format!("JSON.SET k $ {array}"));
        let reply = run(&mut server, &format!("JSON.NUMINCRBY k $[0] {operand}"));
        assert_eq!(reply.contains("another meaning"), differs, "{array} {operand}");
        assert_eq!(document(&mut server, "k") == array, differs);
    }
    run(&mut server, "JSON.SET k $ [0.1] FPHA FP16");
    assert_eq!(document(&mut server, "k"), "[0.0999755859375]");
    assert!(run(&mut server, "JSON.NUMINCRBY k $[0] 4097").contains("another meaning"));
}

#[test]
fn redis_stack_can_skip_an_element_whose_index_begins_with_another_index() {
    let mut server = TestServer::new();
    server.session(0).origin = Origin::File { author: Product::Redis7 };
    run(&mut server, &format!("JSON.SET k $ [{}]", [r#"{"n":1}"#; 11].join(",")));
    for (path, differs) in [("$[*].n", false), ("$[0:10]", false), ("$[2,10]", false), ("$[1,10]", true)] {
        assert_eq!(run(&mut server, &format!("JSON.SET k {path} 0")).contains("another meaning"), differs, "{path}");
    }
}

#[test]
fn writes_of_other_servers_keep_their_meaning_or_fail() {
    for author in [Product::Redis7, Product::Valkey] {
        let mut server = TestServer::new();
        server.session(0).origin = Origin::File { author };
        run(&mut server, r#"JSON.SET k $ {"list":[{"n":1},{"n":2},{}],"map":{"a":{"n":1}}}"#);
        assert_eq!(run(&mut server, "JSON.NUMINCRBY k $.list[?(@.n>1)].n 1"), "$3 [3]");
        assert!(run(&mut server, "JSON.DEL k $.map[?(@.n==1)]").contains("another meaning"));
        for line in [
            "JSON.SET k $.list[*].n 0",
            "JSON.DEL k $.list[-7]",
            "JSON.ARRTRIM k $.list -1 -1",
            "JSON.NUMINCRBY k $.*[1,0].n 0",
        ] {
            assert_eq!(run(&mut server, line).contains("another meaning"), author == Product::Valkey, "{line}");
        }
        server.captured_effects();
        run(&mut server, "JSON.DEL k $.*");
        assert_eq!((document(&mut server, "k"), server.effects()), ("{}".into(), vec!["JSON.CLEAR k $".into()]));
    }
}

#[test]
fn the_triples_of_one_key_find_their_places_in_the_old_document() {
    for author in [Product::Redis8, Product::Valkey] {
        let mut server = TestServer::new();
        server.session(0).origin = Origin::File { author };
        for (triples, expected, is_same_in_valkey) in [
            ("k $.z 1 k $.l[0] 7", r#"{"a":{"x":1},"l":[7,2],"z":1}"#, true),
            ("k $.z 1 k $.z 2", r#"{"a":{"x":1},"l":[1,2],"z":1}"#, false),
            ("k $.a {} k $.a.x 7", r#"{"a":{},"l":[1,2]}"#, false),
            ("k $.l {} k $.l.y 7", r#"{"a":{"x":1},"l":{"y":7}}"#, true),
            ("k $.l [1,2,3] k $.l[-1] 9", r#"{"a":{"x":1},"l":[1,9,3]}"#, false),
        ] {
            run(&mut server, r#"JSON.SET k $ {"a":{"x":1},"l":[1,2]}"#);
            let reply = run(&mut server, &format!("JSON.MSET {triples}"));
            if author == Product::Valkey && !is_same_in_valkey {
                assert!(reply.contains("another meaning"), "{triples}");
            } else {
                assert_eq!(document(&mut server, "k"), expected);
            }
        }
    }
}

#[test]
fn a_file_of_an_unknown_server_cannot_empty_the_root() {
    let mut server = TestServer::new();
    server.session(0).origin = Origin::File { author: Product::Unknown };
    run(&mut server, "JSON.SET k $ [1,2]");
    assert_eq!(run(&mut server, "JSON.DEL k $[0]"), ":1");
    assert!(run(&mut server, "JSON.DEL k $[0]").contains("another meaning"));
}

#[test]
fn patterns_that_are_fast_can_test_a_whole_document() {
    let mut server = TestServer::new();
    run(&mut server, &format!("JSON.SET k $ [{}]", vec![format!("\"{}\"", "lorem".repeat(120)); 300].join(",")));
    let words: Vec<String> = (0..60).map(|number| format!("word{number}")).collect();
    for pattern in ["^x{500}", "^[a-z]{1,500}$", "^.{0,500}$", &format!("(?i){}", words.join("|"))] {
        assert_eq!(run(&mut server, &format!("JSON.STRLEN k $[?(@=~'{pattern}')]")), "*0", "{pattern}");
    }
}

#[test]
fn several_paths_keep_their_order_and_a_value_is_removed_once() {
    let mut server = TestServer::new();
    run(&mut server, r#"JSON.SET k $ {"a":[1,2,3],"b":"7"}"#);
    assert_eq!(run(&mut server, "JSON.DEL k $.a[0,0]"), ":1");
    assert_eq!(document(&mut server, "k b a b"), r#"{"b":"7","a":[2,3]}"#);
}

#[test]
fn a_new_root_keeps_the_expiry() {
    let mut server = TestServer::new();
    run(&mut server, "JSON.SET k $ 1");
    run(&mut server, "PEXPIREAT k 4000000000000");
    for length in [100_000, 10, 5000, 4500, 100_000, 3] {
        let text = format!("\"{}\"", "x".repeat(length));
        run(&mut server, &format!("JSON.SET k $ {text}"));
        assert!(document(&mut server, "k") == text);
        assert_eq!(run(&mut server, "PEXPIRETIME k"), ":4000000000000");
    }
}

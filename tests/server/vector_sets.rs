//! Vector sets in a running server: their stored forms, Redis 8.8 in both directions, and several clients at once.

use std::collections::BTreeSet;
use std::fs;

use crate::atomic_moves::{move_slots, send_all};
use crate::conformance::check_fixtures;
use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{
    Client, DataDirectory, Program, Random, Reply, Server, check, seed_from_environment, start_cluster, wait_until,
};
use crate::tool::{Directory, cairn};

const OPTIONS: &[&str] = &["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"];
/// A set of this size is stored in parts, and its searches use the graph.
const COUNT: usize = 1200;

fn new_random() -> Random {
    Random::new(seed_from_environment("CAIRN_VECTOR_SEED"))
}

fn vector(random: &mut Random) -> String {
    (0..12).fold("VALUES 12".to_owned(), |text, _| format!("{text} {}", random.between(-1000, 1000)))
}

fn add(key: &str, number: usize, random: &mut Random) -> String {
    format!(r#"VADD {key} {} e{number} EF 40 SETATTR {{"n":{number}}}"#, vector(random))
}

/// Adds new elements, and removes some of them.
fn change(client: &mut Client, key: &str, numbers: std::ops::Range<usize>, random: &mut Random) {
    send_all(client, numbers.clone().map(|number| add(key, number, random)));
    send_all(client, numbers.step_by(10).map(|number| format!("VREM {key} e{number}")));
}

/// Returns each element with its neighbors in each layer.
fn graph(client: &mut Client, key: &str) -> Vec<(String, Vec<BTreeSet<String>>)> {
    let names = |reply: &Reply| reply.items().iter().map(|name| name.text().to_owned()).collect::<BTreeSet<_>>();
    let all = names(&client.run(&format!("VRANGE {key} - +")));
    assert!(!all.is_empty());
    all.iter().for_each(|name| client.send_line(&format!("VLINKS {key} {name}")));
    all.into_iter().map(|name| (name, client.reply().items().iter().map(names).collect())).collect()
}

fn highest_id(server: &Server) -> i64 {
    server.client().run("VINFO v").field("hnsw-max-node-uid").integer()
}

fn assert_recall(client: &mut Client, key: &str, random: &mut Random) {
    let mut hits = 0;
    for query in (0..50).map(|_| format!("VSIM {key} {}", vector(random))) {
        let [exact, found] = ["TRUTH", "EF 30"].map(|option| client.run(&format!("{query} {option}")));
        hits += found.items().iter().filter(|name| exact.items().contains(name)).count();
    }
    assert!(hits > 470, "{hits} of 500");
}

#[test]
fn the_example_of_the_manual() {
    let conversation = r#"
        VADD films VALUES 3 0.9 0.1 0.0 Alien SETATTR "{\"year\": 1979}"  => :1
        VADD films VALUES 3 0.8 0.3 0.1 Arrival SETATTR "{\"year\": 2016}" => :1
        VADD films VALUES 3 0.0 0.2 0.9 Amelie SETATTR "{\"year\": 2001}" => :1
        VSIM films VALUES 3 1 0 0 COUNT 2                  => ["Alien" "Arrival"]
        VSIM films ELE Alien FILTER ".year > 2000" COUNT 1 => ["Arrival"]
        VSIM films ELE Alien FILTER ".year >> 2000"        => contains "near: > 2000"
        VRANDMEMBER films 5                                => ["Alien" "Arrival" "Amelie"]
        VRANDMEMBER films -9223372036854775808             => contains "ERR"
        VSET._LOAD films damaged                           => contains "invalid"
        INFO modules                                       => contains "vector_kernel:"
    "#;
    check(&mut Server::start().client(), conversation);
}

/// `tests/fixtures/make-vector-sets` has written the files.
#[test]
fn stored_sets_are_read() {
    let conversation = r#"
        VSIM small VALUES 3 1 1 2 WITHATTRIBS => ["a" "{\"n\":2}" "b" nil]
        VSIM large ELE e8 COUNT 3             => ["e8" "e7" "e6"]
        VRANGE large (e7 +                    => ["e8" "later"]
        VADD bits REDUCE 2 VALUES 3 -1 -2 -3 b BIN => :1
        VSIM bits VALUES 3 1 -2 3 WITHSCORES  => ["a" "1" "b" "0"]
    "#;
    let (server, _directory) = check_fixtures("vector-sets", conversation);
    assert_eq!(server.client().run("VINFO small").field("hnsw-max-node-uid").integer(), 4);
    assert_eq!(graph(&mut server.client(), "large")[4].1[0], BTreeSet::from(["e3".into(), "e5".into()]));
}

#[test]
fn restarts_compactions_and_replicas_keep_the_graph_that_several_clients_have_built() {
    let (directory, mut random) = (DataDirectory::new(), new_random());
    let (mut server, mut additions) = (Server::start_on(&directory, OPTIONS), 0);
    for step in ["PING", "BGREWRITEAOF", "DEBUG RELOAD", "RENAME v other\nRENAME other v"] {
        check(&mut server.client(), step);
        std::thread::scope(|scope| {
            for mut random in [(); 3].map(|()| Random::new(random.next())) {
                let mut client = server.client();
                scope.spawn(move || {
                    let line = |_| match random.below(8) {
                        0 => format!("VREM v e{}", random.below(COUNT)),
                        1 => format!(r#"VSIM v {} EF 10 FILTER .n%3"#, vector(&mut random)),
                        _ => add("v", random.below(COUNT), &mut random),
                    };
                    send_all(&mut client, (0..300).map(line));
                });
            }
        });
        check(&mut server.client(), &vec![add("v", 0, &mut random); 2].join("\n"));
        let expected = graph(&mut server.client(), "v");
        assert!(highest_id(&server) > additions + 600, "after {step}");
        additions = highest_id(&server);
        server = server.kill_and_restart(&directory, OPTIONS);
        assert!(graph(&mut server.client(), "v") == expected, "after {step}");
        assert_eq!(highest_id(&server), additions, "after {step}");
    }
    assert_recall(&mut server.client(), "v", &mut random);
    let replica = Server::start_with(&["--replicaof", "127.0.0.1", &server.port().to_string()]);
    wait_for_link(&mut replica.client());
    assert!(graph(&mut replica.client(), "v") == graph(&mut server.client(), "v"));
    assert_eq!(highest_id(&replica), additions);
}

#[test]
fn a_move_keeps_the_graph() {
    let (nodes, mut random) = (start_cluster("cc", 2), new_random());
    let mut client = nodes[0].server.client();
    change(&mut client, "{bar}", 0..COUNT, &mut random);
    let expected = graph(&mut client, "{bar}");
    move_slots(&nodes[0], &nodes[1]);
    assert!(graph(&mut nodes[1].server.client(), "{bar}") == expected);
    check(&mut client, "VSIM {bar} ELE e1 => contains \"MOVED\"");
}

fn move_sets(from: Program, to: Program) {
    let (directories, mut random) = ([(); 3].map(|()| DataDirectory::new()), new_random());
    let source = Server::start_program_on(from, &directories[0], OPTIONS);
    let mut client = source.client();
    change(&mut client, "v", 0..COUNT, &mut random);
    for (key, option) in [("floats", "NOQUANT M 5"), ("bits", "BIN"), ("reduced REDUCE 7", "Q8")] {
        send_all(&mut client, (0..40).map(|number| format!("VADD {key} {} e{number} {option}", vector(&mut random))));
    }
    let values = |server: &Server| server.client().run("DEBUG DIGEST-VALUE v floats bits reduced");
    let primary = format!("127.0.0.1 {}", source.port());
    let replica = Server::start_program_on(to, &directories[1], &[OPTIONS, &["--replicaof", &primary]].concat());
    wait_for_link(&mut replica.client());
    change(&mut client, "v", COUNT..COUNT + 100, &mut random);
    check(&mut client, &format!("VSETATTR bits e1 {{}}\nVADD reduced REDUCE 7 {} last\nSAVE", vector(&mut random)));
    wait_until_in_sync(&mut client, &mut replica.client());
    fs::copy(source.path("dump.rdb"), directories[2].path("dump.rdb")).unwrap();
    let loaded = Server::start_program_on(to, &directories[2], OPTIONS);
    let payload = client.run("DUMP v");
    assert_eq!(loaded.client().command(&[b"RESTORE", &b"restored"[..], b"0", payload.bytes()]), Reply::ok());
    assert_recall(&mut loaded.client(), "restored", &mut random);
    for copy in [&replica, &loaded] {
        assert_eq!((values(copy), highest_id(copy)), (values(&source), highest_id(&source)));
        assert_recall(&mut copy.client(), "v", &mut random);
    }
    if to == Program::Redis8 {
        assert!(graph(&mut loaded.client(), "v") == graph(&mut client, "v"));
        // Redis cannot run this command, so it gets a full sync.
        check(&mut client, "COPY v copy => :1");
        wait_until("the replica has the copy", || replica.client().run("EXISTS copy") == Reply::Integer(1));
        let directory = Directory::new();
        cairn(&["backup", &directory.text("backup"), "--server", &primary.replace(' ', ":")]).expect(0, "5 keys");
        let target = format!("127.0.0.1:{}", loaded.port());
        cairn(&["restore", &directory.text("backup"), "--server", &target, "--replace"]).expect(0, "5 keys");
        assert_eq!(values(&loaded), values(&source));
    }
    assert!(!replica.log().contains("CRITICAL"), "{}", replica.log());
}

#[test]
fn sets_move_from_redis_8_needs_valkey() {
    move_sets(Program::Redis8, Program::Cairn);
}

#[test]
fn sets_move_to_redis_8_needs_valkey() {
    move_sets(Program::Cairn, Program::Redis8);
}

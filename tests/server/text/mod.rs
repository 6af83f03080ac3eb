//! Users' text stays text: it never becomes a line, a word or a field, and never prevents the next start.

mod includes;
mod round_trips;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use cairn::config::directive::DirectiveKind;
use cairn::replication::history::{Loss, StreamPoint};
use cairn::replication::loss_file::{LossFile, LossNotes, SavedWrites};

use crate::support::{Client, DataDirectory, Random, Reply, Server, seed_from_environment, start_cluster, wait_until};

/// Texts that have a meaning in some format.
#[rustfmt::skip]
const PIECES: &[&[u8]] = &[
    b"a", b"B", b"0", b"*", b"-", b" ", b"\t", b"\n", b"\r\n", b"\x0b", b"\0", b"\x1b", b"\"", b"'", b"\\", b"\\x41", b"#",
    b"(", b")", b"|", b",", b"=", b":", b"@", b"\xff", "é".as_bytes(), "\u{a0}".as_bytes(), "\u{85}".as_bytes(),
    "\u{2028}".as_bytes(),
];
/// The characters at which common libraries split a text into lines.
const LINE_ENDS: [char; 10] = ['\n', '\r', '\x0b', '\x0c', '\x1c', '\x1d', '\x1e', '\u{85}', '\u{2028}', '\u{2029}'];

fn seeded() -> Random {
    let seed = seed_from_environment("CAIRN_TEXT_SEED");
    println!("CAIRN_TEXT_SEED={seed}");
    Random::new(seed)
}

fn random_text(random: &mut Random) -> Vec<u8> {
    (0..random.below(4)).flat_map(|_| random.pick(PIECES)).copied().collect()
}

fn random_rule(random: &mut Random) -> Vec<u8> {
    let rule = |random: &mut Random| {
        let start = random.pick(&["~", "%R~", "%W~", "%RW~", "&", "+select|", "+eval|", ">"]);
        [start.as_bytes(), &random_text(random)].concat()
    };
    match random.below(6) {
        0 => random.pick(&["on", "+@all", "-select", "+@read", "%R~*", "%W~*", "allchannels"]).into(),
        1 => [b"(", &rule(random)[..], b" ", &rule(random), b")"].concat(),
        2 => format!("({} +get)", cairn::base::quoting::quote(&rule(random))).into(),
        _ => rule(random),
    }
}

/// A text that tries to begin the line `role:other` after each kind of line end.
fn text_with_line_ends() -> String {
    LINE_ENDS.map(|end| format!("a{end}role:other")).concat()
}

#[track_caller]
fn assert_no_own_line(text: &str) {
    assert!(text.contains("role:other"), "{text}");
    assert!(!text.split(LINE_ENDS).any(|line| line.starts_with("role:other")), "{text}");
}

/// Runs CONFIG REWRITE, ends the server, and starts a new one with the same file in a new directory.
fn restart_from_file(mut server: Server) -> Server {
    assert_eq!(server.client().run("CONFIG REWRITE"), Reply::ok());
    server.kill();
    Server::start_with_file(
        &fs::read_to_string(server.path("test.conf")).unwrap().replace("\ndir ", "\n#"),
        &["--bind", "127.0.0.1"],
    )
}

#[test]
fn changed_files_are_refused_or_read_back_equal() {
    cairn::commands::install();
    let mut random = seeded();
    for (file, check) in [
        (round_trips::CONFIGURATION, round_trips::configuration as fn(&[u8]) -> bool),
        (round_trips::ACL_FILE, round_trips::acl_file),
        (round_trips::NODES_FILE, round_trips::nodes_file),
        (round_trips::BACKUP_MANIFEST, round_trips::backup_manifest),
        (round_trips::INFO, round_trips::metrics),
        (round_trips::HTTP_HEADERS, round_trips::http_headers),
    ] {
        assert!(check(file.as_bytes()) && check(file.replace('\n', "\r\n").as_bytes()), "{file}");
        let mut accepted = 0;
        for _ in 0..1000 {
            let (mut text, at) = (file.as_bytes().to_vec(), random.below(file.len() - 2));
            text.splice(at..at + random.below(3), random_text(&mut random));
            accepted += usize::from(check(&text));
        }
        assert!((50..950).contains(&accepted), "{accepted} changes of {file}");
    }
}

#[test]
fn changed_commands_of_moves_are_refused_or_read_back_equal() {
    let mut random = seeded();
    let accepts = |_: &usize| {
        let (mut line, at) =
            (round_trips::SYNC_COMMAND.as_bytes().to_vec(), random.below(round_trips::SYNC_COMMAND.len()));
        line[at] = random.pick(b"0123456789 -a\xff");
        round_trips::sync_command(&line)
    };
    assert!((50..950).contains(&(0..1000).filter(accepts).count()));
}

#[test]
fn loss_notes_are_refused_or_read_back_equal() {
    assert!(round_trips::loss_notes(round_trips::LOSS_NOTES.as_bytes()));
    assert!(round_trips::records(round_trips::RECORDS.as_bytes()));
    let (mut random, mut accepted) = (seeded(), 0);
    for _ in 0..2000 {
        let [seconds, first, second] = [0; 3].map(|_| random.next() >> random.below(64));
        let end = StreamPoint { id: format!("{:040x}", random.next()), offset: second };
        let reported = Some(LossNotes::loss_line(Loss::From(first), &end));
        let writes = match random.chance(50) {
            true => SavedWrites::FromBacklog { start: first, end },
            false => SavedWrites::FromLog { since_ms: first, records: second },
        };
        let file = LossFile { seconds, writes };
        let line = file.encode();
        let notes = LossNotes { replicated_ms: 1 + first % 10u64.pow(13), reported, last_file: Some(file) };
        assert_eq!(LossNotes::decode(&notes.encode()), notes);
        assert_eq!(LossFile::decode(&line[..random.below(line.len())]), None);
        // Keep the length, because the parser refuses all other lengths.
        let (mut text, piece) = (notes.encode().into_bytes(), random.pick(PIECES));
        let removed_at = random.below(text.len() - piece.len());
        text.drain(removed_at..removed_at + piece.len());
        let at = if random.chance(50) { removed_at } else { random.below(text.len()) };
        text.splice(at..at, piece.iter().copied());
        accepted += usize::from(round_trips::loss_notes(&text));
    }
    assert!((50..1900).contains(&accepted), "{accepted}");
}

#[test]
fn rules_are_refused_or_read_back_equal() {
    cairn::commands::install();
    let mut random = seeded();
    let mut accepted = 0;
    for _ in 0..2000 {
        let rules: Vec<Vec<u8>> = (0..3).map(|_| random_rule(&mut random)).collect();
        accepted += usize::from(round_trips::acl_rules(&rules.iter().map(Vec::as_slice).collect::<Vec<_>>()));
    }
    assert!((200..1800).contains(&accepted), "{accepted}");
}

/// Creates users with random names and rules. Returns the reply of ACL LIST.
fn create_users(client: &mut Client) -> Reply {
    for line in [r#"o'brien ~{"tenant":1}*"#, r#"b ("~a)" "~o'b" +get)"#, "c %R~* %W~* ~a", " ~k"] {
        assert_eq!(
            client.command(&["ACL", "SETUSER"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()),
            Reply::ok()
        );
    }
    assert!(client.command(&["ACL", "SETUSER", "b", "+select|0\nuser extra on nopass"]).is_error());
    let mut random = seeded();
    for _ in 0..1000 {
        client.command(&[b"ACL", &b"SETUSER"[..], &random_text(&mut random), &random_rule(&mut random)]);
    }
    let users = client.run("ACL LIST");
    assert!(users.items().len() > 50, "{users:?}");
    users
}

#[test]
fn users_survive_acl_save() {
    let directory = DataDirectory::new();
    fs::write(directory.path("users.acl"), "").unwrap();
    let server = Server::start_on(&directory, &["--aclfile", "users.acl"]);
    let mut client = server.client();
    let users = create_users(&mut client);
    assert_eq!([client.run("ACL SAVE"), client.run("ACL LOAD")], [Reply::ok(), Reply::ok()]);
    assert_eq!(client.run("ACL LIST"), users);
}

#[test]
fn users_and_directives_survive_config_rewrite() {
    let server = Server::start_with_file("", &[]);
    let mut client = server.client();
    let users = create_users(&mut client);
    let mut random = seeded();
    let mut query = vec!["CONFIG", "GET", "replicaof", "maxmemory"];
    for directive in cairn::config::DIRECTIVES {
        // A password would lock the test out.
        if matches!(directive.kind, DirectiveKind::Text(_)) && directive.name != "requirepass" && directive.is_mutable()
        {
            for _ in 0..5 {
                client.command(&[b"CONFIG", &b"SET"[..], directive.name.as_bytes(), &random_text(&mut random)]);
            }
            query.push(directive.name);
        }
    }
    // The zero byte keeps the name from the resolver.
    assert_eq!(client.command(&["REPLICAOF", "\0'a 1\nmaxmemory 123456789\n#", "1"]), Reply::ok());
    let values = client.command(&query);
    let server = restart_from_file(server);
    assert_eq!(server.client().command(&query), values);
    assert_eq!(server.client().run("ACL LIST"), users);
}

#[test]
fn a_directory_with_any_name_survives_config_rewrite() {
    let server = Server::start_with_file("enable-protected-configs yes\nappendonly no", &[]);
    let mut client = server.client();
    let directory = server.path("").join(OsStr::from_bytes(b"a \"\n\xff"));
    fs::create_dir(&directory).unwrap();
    assert_eq!(client.command(&[b"CONFIG", &b"SET"[..], b"dir", directory.as_os_str().as_bytes()]), Reply::ok());
    for name in ["", "a\0b", "..", &"a".repeat(256)] {
        assert!(client.command(&["CONFIG", "SET", "dbfilename", name]).error().ends_with("not a valid file name"));
    }
    assert_eq!(client.run("CONFIG REWRITE"), Reply::ok());
    let config = cairn::config::load_text(&fs::read_to_string(server.path("test.conf")).unwrap()).unwrap();
    assert_eq!(config.dir, directory.canonicalize().unwrap());
}

#[test]
fn a_server_starts_with_an_empty_dbfilename() {
    for appendonly in ["no", "yes"] {
        // Without a file name, the server cannot save.
        let server = Server::start_with_file(&format!("dbfilename \"\"\nsave \"\"\nappendonly {appendonly}"), &[]);
        assert_eq!(server.client().run("SET k v"), Reply::ok());
    }
}

#[test]
fn announced_texts_are_refused_or_survive_a_restart() {
    let mut nodes = start_cluster("c", 1);
    let (id, mut client, mut random) = (nodes[0].id(), nodes[0].server.client(), seeded());
    let names = ["cluster-announce-ip", "cluster-announce-hostname", "cluster-announce-human-nodename"];
    for name in names {
        for text in ["a b", "a,b", "a\nb", "a\0b", "a\u{a0}b"] {
            assert!(client.command(&["CONFIG", "SET", name, text]).is_error(), "{name} {text:?}");
        }
        for _ in 0..50 {
            client.command(&[b"CONFIG", &b"SET"[..], name.as_bytes(), &random_text(&mut random)]);
        }
    }
    assert!(client.command(&["CONFIG", "SET", names[0], &"a".repeat(46)]).is_error());
    assert_eq!(client.run("CLUSTER NODES").text().split(char::is_whitespace).count(), 10);
    assert_eq!(client.run("CLUSTER SAVECONFIG"), Reply::ok());
    nodes[0].server.kill();
    nodes[0].restart();
    assert_eq!(nodes[0].id(), id);
}

#[test]
fn texts_stay_in_their_fields_of_info() {
    let server = Server::start();
    let (mut client, mut replica, text) = (server.client(), server.client(), text_with_line_ends());
    assert_eq!(replica.command(&["REPLCONF", "ip-address", &format!("{text},port=1")]), Reply::ok());
    replica.send_line("PSYNC ? -1");
    wait_until("INFO shows the replica", || client.info("replication", "connected_slaves") == "1");
    assert_no_own_line(client.run("INFO replication").text());
    let line = client.info("replication", "slave0");
    let keys: Vec<&str> = line.split(['=', ',']).step_by(2).collect();
    assert_eq!(keys, ["ip", "port", "state", "offset", "lag"]);

    client.command(&["EVAL", "return {err = ARGV[1]}", "0", "A\u{2028}B\x0bC:1 text"]);
    assert!(client.run("INFO errorstats").text().contains("\r\nerrorstat_A\\u2028B\\x0bC_1:count=1\r\n"));
    // The zero byte keeps the name from the resolver.
    assert_eq!(client.command(&["REPLICAOF", &format!("\0{text}"), "1"]), Reply::ok());
    assert_no_own_line(client.run("INFO replication").text());
}

#[test]
fn a_message_is_one_line_of_the_server_log() {
    for (format, start) in [("redis", None), ("json", Some("{"))] {
        let server = Server::start_with(&["--log-format", format, "--always-show-logo", "yes"]);
        let (mut client, text) = (server.client(), text_with_line_ends());
        client.command(&["EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", "0", &text]);
        client.command(&["DEBUG", "LOG", &text]);
        let (log, process) = (server.log(), format!("{}:M ", server.process_id()));
        assert_eq!(log.matches("role:other").count(), 2 * LINE_ENDS.len(), "{log}");
        assert!(log.split_terminator(LINE_ENDS).all(|line| line.starts_with(start.unwrap_or(&process))), "{log}");
        assert!(start.is_none() || !log.contains("\\x"), "JSON has no such escape: {log}");
    }
}

#[test]
fn texts_stay_in_their_fields_of_client_list_and_monitor() {
    let directory = DataDirectory::new();
    let path = directory.path("a id=1\r\nb]");
    let server = Server::start_on(&directory, &["--unixsocket", path.to_str().unwrap()]);
    let (mut client, mut monitor) = (Client::connect_unix(&path).unwrap(), server.client());
    let name = "a\u{2028}id=2\u{a0}db=3";
    assert_eq!(client.command(&["ACL", "SETUSER", name, "on", "nopass", "+@all"]), Reply::ok());
    assert_eq!(client.command(&["AUTH", name, "any"]), Reply::ok());
    let list = client.run("CLIENT LIST");
    let keys = |line: &str| -> Vec<String> {
        line.split_whitespace().map(|field| field.split_once('=').expect("a field").0.to_owned()).collect()
    };
    let lines: Vec<&str> = list.text().split_terminator(LINE_ENDS).collect();
    assert_eq!(lines.iter().map(|line| keys(line)).collect::<BTreeSet<_>>().len(), 1, "{list:?}");

    assert_eq!(monitor.run("MONITOR"), Reply::ok());
    let own = client.run("CLIENT INFO");
    let Reply::Status(line) = monitor.reply() else { panic!("MONITOR sends simple strings") };
    assert!(line.ends_with(br#"/a id=1\r\nb\x5d] "CLIENT" "INFO""#), "{}", line.escape_ascii());
    let address = own.text().split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
    assert_eq!(server.client().command(&["CLIENT", "KILL", "ADDR", address]), Reply::Integer(1));
}

#[test]
fn user_names_that_are_not_utf8_stay_distinct() {
    let server = Server::start();
    let [mut removed, mut killed, mut other] = [b"\xfd", b"\xfe", b"\xff"].map(|name| {
        let mut client = server.client();
        assert_eq!(client.command(&[b"ACL", &b"SETUSER"[..], name, b"on", b"nopass", b"+@all"]), Reply::ok());
        assert_eq!(client.command(&[b"AUTH", &name[..], b"any"]), Reply::ok());
        client
    });
    assert_eq!(other.command(&[b"CLIENT", &b"KILL"[..], b"USER", b"\xfe"]), Reply::Integer(1));
    assert_eq!(other.command(&[b"ACL", &b"DELUSER"[..], b"\xfd"]), Reply::Integer(1));
    wait_until("both connections are closed", || removed.is_closed() && killed.is_closed());
    assert!(other.run("CLIENT INFO").text().contains(" user=\\xff "));
}

#[test]
fn a_line_end_does_not_end_an_error_or_a_status() {
    let server = Server::start();
    let mut client = server.client();
    for (script, expected) in [("return {ok = ARGV[1]}", "+A  +OK\r\n"), ("return {err = ARGV[1]}", "-A  +OK\r\n")] {
        assert_eq!(client.command_bytes(&["EVAL", script, "0", "A\r\n+OK"]), expected.as_bytes());
    }
    assert!(client.command(&["A\r\n+OK"]).error().contains("'A  +OK'"));
    assert_eq!(client.run("ECHO next"), Reply::bulk("next"));
}

//! Tests of a primary that becomes a replica of the server that has replaced it. The writes that the new primary has
//! not received must be in a file, and the log of the server must name it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use cairn::log::record_file;
use cairn::replication::loss_file::LossNotes;

use crate::replication::{wait_for_link, wait_until_in_sync};
use crate::support::{DataDirectory, Reply, Server, check, encode_command, wait_until};

/// Replicas do not wait for others before their full sync.
pub const OPTIONS: &[&str] = &["--repl-diskless-sync-delay", "0"];
const WARNING: &str = "received the last writes";
const INEXACT_WARNING: &str = "may not have received the last writes";

pub fn follow(replica: &Server, primary: &Server) {
    let mut client = replica.client();
    assert_eq!(client.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())), Reply::ok());
    wait_for_link(&mut client);
    wait_until_in_sync(&mut primary.client(), &mut client);
}

pub fn discarded_files(server: &Server) -> Vec<PathBuf> {
    let entries = fs::read_dir(server.path("")).expect("the data directory");
    let paths = entries.map(|entry| entry.expect("an entry of the data directory").path());
    paths.filter(|path| path.to_string_lossy().contains("discarded-writes-")).collect()
}

pub fn loss_notes(file: &Path) -> LossNotes {
    record_file::decode("", &fs::read(file).unwrap_or_default()).last().map(LossNotes::decode).unwrap_or_default()
}

/// Returns the content of the only file, which a warning must name.
fn discarded_text(server: &Server) -> String {
    let (files, log) = (discarded_files(server), server.log());
    let [file] = &files[..] else { panic!("not one file: {files:?}\n{log}") };
    let name = file.file_name().expect("a name").to_string_lossy();
    assert!(log.lines().any(|line| line.contains(WARNING) && line.contains(&*name)), "{log}");
    fs::read_to_string(file).expect("the file")
}

fn encode_lines(lines: &str) -> String {
    let commands = lines.lines().flat_map(|line| encode_command(&line.split(' ').collect::<Vec<_>>()));
    String::from_utf8(commands.collect()).expect("text")
}

#[track_caller]
pub fn assert_discarded(server: &Server, lines: &str) {
    assert_eq!(discarded_text(server), encode_lines(lines));
}

/// Makes `successor` a replica of `old` and then promotes it. The stream has selected database 2 at that time.
fn replace(old: &Server, successor: &Server) {
    follow(successor, old);
    let has_log = old.path("cairn-log").exists();
    wait_until("the primary has noted its replica", || !has_log || old.path("cairn-log/loss-notes").exists());
    // The last SELECT is some blocks before the end of the stream.
    let large = format!("SET large {}", "v".repeat(100_000));
    check(&mut old.client(), &format!("SELECT 2\n{large}\n{large}\nINCR received\nSET removed 1"));
    wait_until_in_sync(&mut old.client(), &mut successor.client());
    check(&mut successor.client(), "REPLICAOF NO ONE\nSELECT 2\nSET later 1");
}

/// The old primary gets more writes, is killed if `is_killed` is true, and becomes a replica of its successor.
fn test_failover(successor: &Server, arguments: &[&str], is_killed: bool) {
    let (directory, arguments) = (DataDirectory::new(), [OPTIONS, arguments].concat());
    let mut old = Server::start_on(&directory, &arguments);
    replace(&old, successor);
    let lost = "SELECT 2\nINCR received\nDEL removed\nSELECT 3\nMULTI\nRPUSH list a b\nSELECT 2\nINCR lost\nEXEC";
    check(&mut old.client(), &format!("{lost}\nPUBLISH channel text\nMULTI\nPUBLISH a 1\nPUBLISH b 2\nEXEC"));
    if is_killed {
        old = old.kill_and_restart(&directory, &arguments);
    }
    follow(&old, successor);
    check(&mut old.client(), "SELECT 2\nMGET received removed later lost => [\"1\" \"1\" \"1\" nil]");
    assert_discarded(&old, lost);
    for part in ["4 changes after", "\"list\", \"lost\", \"received\", \"removed\""] {
        assert!(old.log().contains(part), "{part} is not in: {}", old.log());
    }
}

#[test]
fn a_running_primary_without_a_log_saves_the_writes_that_it_discards() {
    test_failover(&Server::start_with(OPTIONS), &["--appendonly", "no"], false);
}

#[test]
fn a_killed_primary_saves_the_writes_that_it_discards() {
    let user = ["--user", "replica", "on", ">secret", "+psync", "+replconf", "+ping"];
    let login = [&user[..], &["--masteruser", "replica", "--masterauth", "secret"]].concat();
    test_failover(&Server::start_with(&[OPTIONS, &login].concat()), &login, true);
}

#[test]
fn redis_can_be_the_new_primary() {
    test_failover(&Server::start_redis(OPTIONS), &[], true);
}

#[test]
fn valkey_can_be_the_new_primary() {
    let directory = DataDirectory::new();
    test_failover(&Server::start_valkey_on(&directory, OPTIONS), &[], true);
}

#[test]
fn the_log_has_the_writes_if_the_backlog_lacks_them() {
    for is_position_lost in [true, false] {
        let (directory, successor) = (DataDirectory::new(), Server::start_with(OPTIONS));
        let mut old = Server::start_on(&directory, OPTIONS);
        replace(&old, &successor);
        check(&mut old.client(), "SELECT 3\nRPUSH list a b");
        if is_position_lost {
            // As after a power failure.
            old.kill();
            fs::remove_file(directory.path("cairn-log/replication")).unwrap();
            old = Server::start_on(&directory, OPTIONS);
        } else {
            let large = format!("SET large {}", "v".repeat(100_000));
            check(&mut old.client(), &format!("CONFIG SET repl-backlog-disk-size 0 repl-backlog-size 16kb\n{large}"));
        }
        follow(&old, &successor);
        assert!(discarded_text(&old).contains(&encode_lines("SELECT 3\nRPUSH list a b")));
        assert!(old.log().contains(INEXACT_WARNING), "{}", old.log());
    }
}

#[test]
fn the_file_lacks_expiries_and_evictions() {
    let [old, new] = [(); 2].map(|()| Server::start_with(OPTIONS));
    let mut client = old.client();
    check(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0\nMSET deleted 1 evicted 1\nHSET hash kept 1 field 1");
    follow(&new, &old);
    check(&mut client, "SET read 1 PX 1\nSET written 1 PX 1\nSET unused 1 PX 1\nHPEXPIRE hash 1 FIELDS 1 field");
    wait_until_in_sync(&mut client, &mut new.client());
    check(&mut new.client(), "REPLICAOF NO ONE");
    let set_at = Instant::now();
    wait_until("all times have passed", || set_at.elapsed().as_millis() > 5);
    check(&mut client, "HGET hash field => nil");
    check(&mut client, "GET read => nil\nINCR written => :1\nDEL written\nDEL deleted\nDEBUG SET-ACTIVE-EXPIRE 1");
    client.wait_for("DBSIZE", &Reply::Integer(2));
    check(&mut client, "CONFIG SET maxmemory-policy allkeys-random maxmemory 1");
    client.wait_for("DBSIZE", &Reply::Integer(0));
    check(&mut client, "CONFIG SET maxmemory 0");
    follow(&old, &new);
    assert_discarded(&old, "SELECT 0\nMULTI\nINCR written\nEXEC\nDEL written\nDEL deleted");
}

#[test]
fn a_server_without_a_stream_and_keys_reports_nothing() {
    let [empty, first, second] = [(); 3].map(|()| Server::start_with(OPTIONS));
    // A PING would add to the stream.
    check(&mut first.client(), "CONFIG SET repl-ping-replica-period 3600");
    follow(&empty, &first);
    check(&mut empty.client(), "REPLICAOF NO ONE");
    follow(&empty, &second);
    assert!(discarded_files(&empty).is_empty() && !empty.log().contains(WARNING), "{}", empty.log());
}

/// A full sync without lost writes makes no file: neither on a primary whose replica had everything, nor on a server
/// that was always a replica.
#[test]
fn nothing_is_reported_if_the_new_primary_has_everything() {
    let [old, replica] = [(); 2].map(|()| Server::start_with(OPTIONS));
    // Only a full sync is possible with this backlog.
    let new =
        Server::start_with(&[OPTIONS, &["--repl-backlog-disk-size", "0", "--repl-backlog-size", "16kb"]].concat());
    follow(&replica, &old);
    replace(&old, &new);
    wait_until_in_sync(&mut old.client(), &mut replica.client());
    check(&mut old.client(), "PUBLISH channel text");
    check(&mut new.client(), &format!("SET large {}", "v".repeat(200_000)));
    check(&mut replica.client(), "DEBUG CHANGE-REPL-ID");
    for server in [&replica, &old] {
        follow(server, &new);
        check(&mut server.client(), "SELECT 2\nGET later => \"1\"");
        assert_eq!(discarded_files(server), Vec::<PathBuf>::new());
        assert!(!server.log().contains(WARNING), "{}", server.log());
    }
    assert_eq!(new.client().info("stats", "sync_full"), "2");
}

/// The first sync is too slow to end. The second one is with a server that has no replication id in common.
#[test]
fn the_name_of_the_file_tells_if_its_writes_are_lost() {
    for is_promoted in [false, true] {
        let [old, successor, stranger] = [(); 3].map(|()| Server::start_with(OPTIONS));
        replace(&old, &successor);
        // A flush prevents a rewind.
        let lost = "SELECT 3\nFLUSHDB\nSET lost 1";
        check(&mut old.client(), lost);
        check(&mut successor.client(), "CONFIG SET rdb-key-save-delay 10000000");
        check(&mut old.client(), &format!("REPLICAOF 127.0.0.1 {}", successor.port()));
        wait_until("the writes are saved", || old.log().contains(WARNING));
        if is_promoted {
            check(&mut old.client(), "REPLICAOF NO ONE\nSELECT 3\nGET lost => \"1\"");
            wait_until("the file is renamed", || discarded_files(&old).is_empty());
        }
        follow(&old, &stranger);
        let texts: Vec<_> = discarded_files(&old).iter().map(|file| fs::read_to_string(file).unwrap()).collect();
        assert!(texts.contains(&encode_lines(lost)), "{texts:?}\n{}", old.log());
    }
}

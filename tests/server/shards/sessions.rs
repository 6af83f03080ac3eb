//! The state of a connection holds on each shard.

use std::time::Duration;

use super::{KEYS, start_shards};
use crate::atomic_moves::{begin_move, wait_for_end};
use crate::support::{Protocol, Reply, check, wait_until};

#[test]
fn a_client_outlives_its_former_user() {
    let nodes = start_shards("ggg", &[]);
    let mut client = nodes[0].standalone();
    check(&mut client, "ACL SETUSER old on nopass ~* +@all\nAUTH old x\nSET a 1\nSET b 1\nSET c 1\nAUTH default x");
    check(&mut client, "ACL DELUSER old => :1\nGET a => \"1\"\nGET b => \"1\"\nGET c => \"1\"");
}

#[test]
fn the_rights_of_the_user_hold_on_each_shard() {
    let nodes = start_shards("ggg", &[]);
    check(&mut nodes[0].standalone(), "ACL SETUSER app on >secret ~a ~b +@all -incr\nCONFIG SET requirepass other");
    check(
        &mut nodes[1].standalone(),
        r#"
        GET a                   => contains "NOAUTH"
        AUTH app secret         => +OK
        MSET a 1 b 1            => +OK
        MSET a 2 c 2            => contains "NOPERM"
        INCR a                  => contains "NOPERM"
        MGET a b                => ["1" "1"]
        AUTH other
        INCR a                  => :2
        ACL LOG                 => [_ _]
        INFO errorstats         => contains "errorstat_NOPERM:count=2"
        INFO commandstats       => contains "cmdstat_mget:calls=2,"
        ACL LOG RESET           => +OK
        ACL LOG                 => []
        "#,
    );
}

#[test]
fn a_transaction_needs_no_further_rights_and_names_the_reason_of_its_abort() {
    let nodes = start_shards("ggg", &[]);
    let (mut client, mut other) = (nodes[0].standalone(), nodes[1].standalone());
    check(&mut other, "ACL SETUSER app on >secret ~* +set +watch +multi +exec +discard");
    client.wait_for("AUTH app secret", &Reply::ok());
    check(&mut client, "WATCH a\nMULTI\nDISCARD\nSET {a}other 1");
    check(&mut other, "SET a 5");
    check(&mut client, "MULTI\nSET a 1\nEXEC => [+OK]");
    check(&mut nodes[2].server.client(), "CONFIG SET maxmemory 1");
    check(&mut client, "MULTI\nSET a 2\nEXEC => contains \"because of: OOM\"");
}

#[test]
fn a_watch_fails_after_a_change_or_a_move_of_its_key() {
    let nodes = start_shards("ggg", &[]);
    let (mut client, mut other) = (nodes[0].standalone(), nodes[1].standalone());
    check(&mut client, "WATCH a\nMULTI\nINCR a\nEXEC => [:1]\nWATCH a");
    check(&mut other, "INCR a");
    check(&mut client, "MULTI\nINCR a\nEXEC => nil\nWATCH a\nUNWATCH");
    check(&mut other, "INCR a");
    check(&mut client, "MULTI\nINCR a\nEXEC => [:4]\nWATCH a");
    assert_eq!(begin_move(&nodes[2], &nodes[1], "15000 16000"), Reply::ok());
    assert_eq!(wait_for_end(&nodes[2]), "success");
    check(&mut other, "INCR a");
    check(&mut client, "MULTI\nINCR a\nEXEC => nil\nMULTI\nINCR a\nEXEC => [:6]");
}

#[test]
fn a_blocked_client_follows_its_key_and_takes_no_job_after_it_has_left() {
    let nodes = start_shards("ggg", &[]);
    let [mut worker, mut leaving, mut writer] = [0, 1, 2].map(|at| nodes[at].standalone());
    leaving.send_line("BLPOP a 0");
    wait_until("a client blocks", || writer.info("clients", "blocked_clients") == "1");
    worker.send_line("BLPOP a 0");
    wait_until("both block", || writer.info("clients", "blocked_clients") == "2");
    drop(leaving);
    wait_until("its node notices", || writer.info("clients", "blocked_clients") == "1");
    assert_eq!(begin_move(&nodes[2], &nodes[1], "15000 16000"), Reply::ok());
    assert_eq!(wait_for_end(&nodes[2]), "success");
    check(&mut writer, "RPUSH a one two");
    assert_eq!(worker.reply().items(), [Reply::bulk("a"), Reply::bulk("one")]);
    check(&mut worker, "LLEN a => :1\nBLPOP b 0.01 => nil");
}

#[test]
fn tracking_reports_the_changes_of_all_shards() {
    let nodes = start_shards("ggg", &[]);
    let mut writer = nodes[2].standalone();
    for mode in ["", "BCAST"] {
        let mut cache = nodes[0].standalone();
        cache.hello(Protocol::Resp3);
        check(&mut cache, &format!("CLIENT TRACKING ON {mode}\nMGET a b c"));
        for key in KEYS {
            check(&mut writer, &format!("INCR {key}"));
            assert_eq!(cache.reply().items()[1].items(), [Reply::bulk(key)]);
        }
        check(&mut cache, "PING => +PONG");
    }
}

#[test]
fn a_script_of_eval_is_known_on_the_other_shards() {
    let nodes = start_shards("ggg", &[]);
    let (mut client, body) = (nodes[0].standalone(), "return redis.call('incr', KEYS[1])");
    assert_eq!(client.command(&["EVAL", body, "1", "c"]), Reply::Integer(1));
    let sha = cairn::base::sha1::hex(body.as_bytes());
    check(&mut client, &format!("EVALSHA {sha} 1 a => :1\nEVALSHA {sha} 1 b => :1"));
    let library =
        "#!lua name=lib\nredis.register_function('add', function(keys) return redis.call('incr', keys[1]) end)";
    assert_eq!(client.command(&["FUNCTION", "LOAD", library]), Reply::bulk("lib"));
    check(&mut nodes[1].standalone(), "FCALL add 1 a => :2\nFCALL add 1 b => :2\nFCALL add 1 c => :2");
}

#[test]
fn the_operator_sees_the_real_client() {
    let nodes = start_shards("ggg", &["--slowlog-log-slower-than", "0"]);
    let [mut client, mut operator, mut monitor] = [0, 1, 1].map(|at| nodes[at].standalone());
    check(&mut client, "CLIENT SETNAME shop\nMGET a b c");
    let list = operator.run("CLIENT LIST").text().to_owned();
    let lines: Vec<&str> = list.lines().filter(|line| line.contains("name=shop")).collect();
    assert_eq!(lines.len(), 1, "{list}");
    let address = lines[0].split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
    check(&mut monitor, "MONITOR => +OK");
    for key in KEYS {
        check(&mut client, &format!("INCR {key}"));
        let Reply::Status(line) = monitor.reply() else { panic!("no line") };
        assert!(String::from_utf8_lossy(&line).ends_with(&format!("[0 {address}] \"INCR\" \"{key}\"")));
    }
    let entries = operator.run("SLOWLOG GET 100");
    let own = entries.items().iter().filter(|entry| entry.items()[3].items()[0] == Reply::bulk("INCR"));
    assert_eq!(own.map(|entry| entry.items()[4].text()).collect::<Vec<_>>(), [address; 3]);
    check(&mut operator, &format!("CLIENT KILL ID {} => :1", client.id()));
    wait_until("the client is closed", || client.is_closed());
}

#[test]
fn after_readonly_a_replica_serves_the_reads_of_its_shard() {
    let nodes = start_shards("gggg", &["--cluster-node-timeout", "15000"]);
    let mut client = nodes[3].standalone();
    check(&mut client, "SET b 1\nWAIT 1 0 => :1\nSET a 2\nREADONLY\nGET b");
    nodes[0].server.signal("STOP");
    check(&mut client, "GET a => \"2\"\nMGET b {b}none => [\"1\" nil]");
    client.send_line("INCR b");
    client.expect_no_reply(Duration::from_millis(100));
    nodes[0].server.signal("CONT");
    assert_eq!(client.reply(), Reply::Integer(2));
}

#[test]
fn a_new_client_can_end_a_busy_script() {
    let nodes = start_shards("ggg", &["--busy-reply-threshold", "10"]);
    let mut busy = nodes[0].standalone();
    busy.send_line("EVAL \"while true do end\" 0");
    wait_until("the script is busy", || nodes[0].run("PING").is_error());
    check(&mut nodes[0].standalone(), "SCRIPT KILL => +OK");
    assert!(busy.reply().is_error());
}

#[test]
fn the_limits_of_a_client_count_its_requests_and_merged_replies() {
    let nodes = start_shards("ggg", &[]);
    let (mut client, value) = (nodes[0].standalone(), "v".repeat(60_000));
    check(&mut client, "CONFIG SET client-output-buffer-limit \"normal 100000 0 0\" maxmemory-clients 3mb => +OK");
    assert_eq!(client.command(&["MSET", "a", &value, "b", &value]), Reply::ok());
    let (mut reader, mut writer) = (nodes[0].standalone(), nodes[0].standalone());
    reader.send_line("MGET a b");
    assert_eq!(reader.read_until_closed(), b"");
    let _ = writer.try_send(&[&b"*1\r\n$9000000\r\n"[..], &vec![b'v'; 4 << 20]].concat());
    assert_eq!(writer.read_until_closed(), b"");
}

#[test]
fn a_client_is_evicted_with_its_session_on_a_shard() {
    let nodes = start_shards("ggg", &[]);
    let mut watcher = nodes[0].standalone();
    let keys = (0..5000).map(|number| format!("{{a}}{number}"));
    assert_eq!(watcher.command(&["WATCH".to_owned()].into_iter().chain(keys).collect::<Vec<_>>()), Reply::ok());
    check(&mut nodes[2].server.client(), "CONFIG SET maxmemory-clients 200000 => +OK");
    assert_eq!(watcher.read_until_closed(), b"");
}

#[test]
fn tracking_ends_on_all_shards() {
    let nodes = start_shards("ggg", &[]);
    let mut client = nodes[0].standalone();
    client.hello(Protocol::Resp3);
    check(&mut client, "CLIENT TRACKING on BCAST\nCLIENT TRACKING off\nCLIENT TRACKING on");
    check(&mut nodes[1].standalone(), "SET a 1 => +OK");
    check(&mut client, "GET a => \"1\"");
}

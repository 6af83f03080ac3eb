//! Replies that promise durability wait for the disk. The tests hold all syncs of the server back.

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::support::{DataDirectory, Reply, Server, check, preloaded_library, server_binary, wait_until};

/// A large flush blocks its client while a background thread frees the keys.
#[test]
fn the_reply_to_a_large_flush_waits_for_the_disk() {
    let files = DataDirectory::new();
    let (library, hold) = (preloaded_library("held_syncs", &files), files.path("hold"));
    for (policy, first_line) in [("always", "SET key 1"), ("no", "FT.CREATE index SCHEMA name TEXT")] {
        let mut command = Command::new(server_binary());
        command.env("LD_PRELOAD", &library).env("HOLD_SYNCS", &hold);
        let server = Server::start_command(command, None, &["--appendfsync", policy]);
        let (mut client, mut other) = (server.client(), server.client());
        check(&mut client, &format!("{first_line} => +OK"));
        check(&mut client, "EVAL \"for n = 1, 5000 do redis.call('SET', n, n) end return 1\" 0 => :1");
        fs::write(&hold, "").unwrap();
        client.send_line("FLUSHALL");
        other.wait_for("DBSIZE", &Reply::Integer(0));
        wait_until("the keys are freed", || other.info("memory", "lazyfree_pending_objects") == "0");
        client.expect_no_reply(Duration::from_millis(200));
        fs::remove_file(&hold).unwrap();
        assert_eq!(client.reply(), Reply::ok());
    }
}

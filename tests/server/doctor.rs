//! `cairn doctor`, and the other commands that help to install a server.

use std::fs;
use std::process::Command;

use cairn::base::memory_limit::memory_limit_bytes;
use serde_json::Value;

use crate::support::{DataDirectory, Server};
use crate::tool::cairn;

#[test]
fn the_suggested_commands_mend_a_configuration() {
    let directory = DataDirectory::new();
    let file = directory.path("it's a.conf");
    let doctor = || cairn(&["doctor", file.to_str().unwrap(), "--json", "--dir", directory.path("").to_str().unwrap()]);
    let remedies = || -> Vec<String> {
        let output: Value = serde_json::from_str(&doctor().out).unwrap();
        let find =
            |check: &str| output["findings"].as_array().unwrap().iter().find(|one| one["check"] == check).unwrap();
        ["access", "log", "memory"]
            .into_iter()
            .filter_map(|check| Some(find(check)["remedy"].as_str()?.into()))
            .collect()
    };
    fs::write(&file, "no-such-directive 1").unwrap();
    assert!(doctor().code == 2 && doctor().out.contains("no-such-directive"));
    let others = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [port, web_port] = others.each_ref().map(|other| other.local_addr().unwrap().port());
    fs::write(&file, format!("port {port}\nmetrics-port {web_port}\nprotected-mode no\nappendonly no")).unwrap();
    assert!(doctor().out.contains(&format!("These ports are in use: {port}, {web_port}.")));
    let (file_count, commands) = (fs::read_dir(directory.path("")).unwrap().count(), remedies());
    assert_eq!((commands.len(), doctor().code), (3, 1));
    assert!(Command::new("sh").args(["-ec", &commands.join("\n")]).output().unwrap().status.success());
    assert_eq!((remedies(), fs::read_dir(directory.path("")).unwrap().count()), (vec![], file_count));
}

#[test]
fn the_disk_of_the_log_is_checked() {
    let directory = DataDirectory::new();
    std::os::unix::fs::symlink("/dev/shm", directory.path("cairn-log")).unwrap();
    let output = cairn(&["doctor", "--dir", directory.path("").to_str().unwrap()]).out;
    assert!(output.contains("cairn-log/ is on tmpfs."), "{output}");
}

#[test]
fn maxmemory_can_follow_the_memory_limit() {
    for (configured, expected) in [("0", memory_limit_bytes() / 100 * 50), ("1gb", 1 << 30)] {
        let server = Server::start_with(&["--maxmemory-default-percent", "50", "--maxmemory", configured]);
        assert_eq!(server.client().info("memory", "maxmemory"), expected.to_string());
    }
}

#[test]
fn help_files_describe_both_programs() {
    let directory = DataDirectory::new();
    assert_eq!(cairn(&["help-files", directory.path("").to_str().unwrap()]).code, 0);
    for (file, word) in [
        ("man/man1/cairn-server.1", "appendfsync"),
        ("man/man1/cairn-cluster-up.1", "primaries"),
        ("bash-completion/completions/cairn-server.bash", "--metrics-port"),
        ("zsh/site-functions/_cairn", "doctor"),
    ] {
        assert!(fs::read_to_string(directory.path(file)).unwrap().contains(word), "{file}");
    }
}

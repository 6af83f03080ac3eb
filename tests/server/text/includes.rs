//! CONFIG REWRITE with included files: a restart has the same values and users, or the command fails.

use std::fs;

use cairn::config::directive::FILE_ONLY;
use cairn::config::{self, CommandLine, Config, ConfigFile, RewriteOptions};
use cairn::log::pending_file::replace_user_file;

use super::{restart_from_file, seeded};
use crate::support::{DataDirectory, Random, Reply, Server, check};

/// Lines for each kind of value, with default values and others.
#[rustfmt::skip]
const LINES: &[&str] = &[
    "save 1 2", "save 3 4 5 6", "save \"\"", "save 3600 1 300 100 60 10000", "hz 10", "hz 20", "hz 900", "maxmemory 0",
    "maxmemory 1gb", "bind ::1", "bind * -::*", "bind \"\"", "replicaof a 1", "slaveof b 2", "replicaof no one",
    "requirepass \"a b\"", "requirepass \"\"", "notify-keyspace-events KEA", "notify-keyspace-events \"\"",
    "client-output-buffer-limit pubsub 1mb 2k 3", "client-output-buffer-limit normal 1 2 3", "dir .", "dir ..",
    "latency-tracking-info-percentiles 1", "shutdown-on-sigint now", "server_cpulist 0", "# comment",
];

fn random_lines(random: &mut Random) -> String {
    (0..random.below(5)).map(|_| format!("{}\n", random.pick(LINES))).collect()
}

fn load(file: &ConfigFile) -> Config {
    let arguments = CommandLine { file: Some(file.path.clone()), ..CommandLine::default() };
    config::load(&arguments, &mut &b""[..]).expect("a valid file").config
}

#[test]
fn values_survive_a_rewrite_wherever_the_include_is() {
    let (directory, mut random) = (DataDirectory::new(), seeded());
    let file = ConfigFile { path: directory.path("main.conf"), start_directory: std::env::current_dir().unwrap() };
    let include = |name: &str| format!("include {}\n", directory.path(name).display());
    for _ in 0..100 {
        let mut lines = || random_lines(&mut random);
        let main = [lines(), include("a.conf"), lines(), include("b*.conf"), lines()].concat();
        let (a, b, nested) = ([lines(), include("nested.conf"), lines()].concat(), lines(), lines());
        let files = [("main.conf", main), ("a.conf", a), ("b.conf", b), ("nested.conf", nested)];
        files.iter().for_each(|(name, text)| fs::write(directory.path(name), text).unwrap());
        let (unchanged, changed) = (load(&file), config::load_text(&lines()).unwrap());
        for config in [&unchanged, &changed, &changed, &unchanged] {
            config::rewrite_file(&file, config, RewriteOptions::default(), replace_user_file)
                .unwrap_or_else(|error| panic!("{error}: {files:?}"));
            let read = load(&file);
            for directive in config::DIRECTIVES.iter().filter(|directive| !directive.has_flag(FILE_ONLY)) {
                assert_eq!(directive.value_text(&read), directive.value_text(config), "{directive:?} {files:?}");
            }
        }
    }
}

#[test]
fn relative_includes_name_the_same_files_after_a_change_of_dir() {
    let directory = DataDirectory::new();
    let file = ConfigFile { path: directory.path("main.conf"), start_directory: directory.path("") };
    fs::create_dir(directory.path("data")).unwrap();
    fs::write(directory.path("a.inc"), "rename-command GET g\ndir data\n").unwrap();
    for name in ["a.inc", "*.inc"] {
        fs::write(&file.path, format!("dir {}\ninclude {name}\n", directory.path("").display())).unwrap();
        let config = load(&file);
        assert!(config.dir.ends_with("data") && config.rename_command.len() == 1);
        config::rewrite_file(&file, &config, RewriteOptions::default(), replace_user_file).unwrap();
        assert_eq!(load(&file), config);
    }
}

#[test]
fn users_and_values_of_an_included_file_survive_a_restart() {
    let directory = DataDirectory::new();
    let included = directory.path("included.conf");
    fs::write(&included, "user a on >secret ~k +get\nuser default on nopass ~* &* +@all\nsave 100 1\ntimeout 500\n")
        .unwrap();
    let (own, include) = ("user b on ~b\nsave 200 2\n", format!("include {}\n", included.display()));
    for text in [format!("{own}{include}"), format!("{include}{own}")] {
        let server = Server::start_with_file(&text, &[]);
        check(&mut server.client(), "CONFIG SET timeout 0 => +OK\nACL SETUSER b +set => +OK\nACL SETUSER c => +OK");
        let state = |server: &Server| ["CONFIG GET save timeout", "ACL LIST"].map(|line| server.client().run(line));
        let before = state(&server);
        assert_eq!(state(&restart_from_file(server)), before);
    }
}

#[test]
fn a_changed_user_of_an_included_file_stops_the_rewrite() {
    let directory = DataDirectory::new();
    let included = directory.path("included.conf");
    fs::write(&included, "user a on ~k\n").unwrap();
    let text = format!("include {}\n", included.display());
    let server = Server::start_with_file(&text, &[]);
    let mut client = server.client();
    for change in ["ACL SETUSER a off", "ACL DELUSER a"] {
        assert!(!client.run(change).is_error());
        assert!(client.run("CONFIG REWRITE").error().contains("the user 'a' would differ after a restart"));
        assert_eq!(fs::read_to_string(server.path("test.conf")).unwrap(), text);
    }
    fs::write(&included, "").unwrap();
    assert_eq!(client.run("CONFIG REWRITE"), Reply::ok());
}

#[test]
fn users_of_the_command_line_override_their_copies_in_the_file() {
    let directory = DataDirectory::new();
    let included = directory.path("included.conf");
    let arguments = ["--include", included.to_str().unwrap(), "--user", "b", "on"];
    fs::write(&included, "user a on ~old\n").unwrap();
    let server = Server::start_with_file("user c on\n", &arguments);
    check(&mut server.client(), "CONFIG REWRITE => +OK\nACL SETUSER a resetkeys ~new => +OK");
    fs::write(&included, "user a on ~new\n").unwrap();
    let text = fs::read_to_string(server.path("test.conf")).unwrap().replace("\ndir ", "\n#");
    let restarted = Server::start_with_file(&text, &arguments);
    assert_eq!(restarted.client().run("ACL LIST"), server.client().run("ACL LIST"));
    assert_eq!(restarted.client().run("CONFIG REWRITE"), Reply::ok());
}

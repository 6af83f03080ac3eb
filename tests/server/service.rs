//! The server as a service: the pid file, the Unix socket, daemon mode and messages to systemd.

use std::fs::{self, File};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Command, Stdio};

use crate::support::{
    Client, DataDirectory, Reply, Server, TIMEOUT, free_port, run_to_exit, server_binary, wait_until,
};

fn text_of(directory: &DataDirectory, name: &str) -> String {
    directory.path(name).to_str().unwrap().to_owned()
}

#[test]
fn a_failed_second_start_leaves_the_files_of_the_running_server_alone() {
    let (directory, empty, damaged) = (DataDirectory::new(), DataDirectory::new(), DataDirectory::new());
    fs::write(damaged.path("dump.rdb"), "REDIS0009 is damaged").unwrap();
    let (socket, pid_file) = (text_of(&directory, "socket"), text_of(&directory, "pid"));
    let server = Server::start_on(&directory, &["--unixsocket", &socket, "--pidfile", &pid_file]);
    // A snapshot that is being written in another container. No process can have this id.
    let snapshot = File::create(directory.path("temp-4194305.rdb")).unwrap();
    snapshot.lock().unwrap();
    let own_socket = text_of(&damaged, "socket");
    for (port, second_directory, second_socket, reason) in [
        (server.port(), &directory, &socket, "Failed listening on port"),
        (free_port(), &directory, &socket, "the log is in use by process"),
        (free_port(), &empty, &socket, "Failed opening Unix socket"),
        (free_port(), &damaged, &own_socket, "dump.rdb"),
    ] {
        let (port, path) = (port.to_string(), text_of(second_directory, ""));
        let address = ["--bind", "127.0.0.1", "--port", &port, "--unixsocket", second_socket];
        let exit = run_to_exit(&[&address[..], &["--dir", &path, "--pidfile", &pid_file]].concat(), "");
        assert!(exit.code == Some(1) && exit.output.contains(reason), "{reason}: {}", exit.output);
        let mut client = Client::connect_unix(socket.as_ref()).expect(reason);
        assert_eq!(client.info("server", "process_id"), server.process_id().to_string(), "{reason}");
        assert_eq!(fs::read_to_string(&pid_file).expect(reason), format!("{}\n", server.process_id()), "{reason}");
    }
    assert!(!damaged.path("socket").exists(), "a failed start removes its own socket");
    let _without_log = Server::start_on(&directory, &["--appendonly", "no"]);
    assert!(directory.path("temp-4194305.rdb").exists());
}

#[test]
fn the_files_of_a_killed_server_are_replaced_and_those_of_a_successor_are_kept() {
    let (directory, other) = (DataDirectory::new(), DataDirectory::new());
    let (socket, pid_file) = (text_of(&directory, "socket"), text_of(&directory, "pid"));
    let arguments = ["--unixsocket", &socket, "--pidfile", &pid_file];
    let wait_for_files = |server: &Server| {
        let id = server.process_id().to_string();
        assert_eq!(Client::connect_unix(socket.as_ref()).unwrap().info("server", "process_id"), id);
        wait_until("the pid file is written", || fs::read_to_string(&pid_file).is_ok_and(|text| text.trim() == id));
    };
    let stop = |mut server: Server| {
        server.signal("TERM");
        assert_eq!(server.wait_exit(), Some(0));
    };
    Server::start_on(&directory, &arguments).kill();
    let first = Server::start_on(&directory, &arguments);
    wait_for_files(&first);
    fs::remove_file(&socket).unwrap();
    let successor = Server::start_on(&other, &arguments);
    wait_for_files(&successor);
    stop(first);
    wait_for_files(&successor);
    stop(successor);
    assert!(!directory.path("socket").exists() && !directory.path("pid").exists());
}

#[test]
fn systemd_gets_its_messages_at_a_path_and_at_an_abstract_name() {
    let directory = DataDirectory::new();
    let (path, name) = (text_of(&directory, "notify"), format!("cairn-test-{}", std::process::id()));
    for (variable, address, mode) in [
        (path.clone(), SocketAddr::from_pathname(&path), "systemd"),
        (format!("@{name}"), SocketAddr::from_abstract_name(&name), "auto"),
    ] {
        let systemd = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
        let next_message = || {
            let mut message = [0; 256];
            let length = systemd.recv(&mut message).expect("a message");
            String::from_utf8_lossy(&message[..length]).into_owned()
        };
        let mut command = Command::new(server_binary());
        command.env("NOTIFY_SOCKET", variable);
        // The process stays in the foreground, because systemd watches it.
        let arguments = ["--supervised", mode, "--daemonize", "yes", "--pidfile", "pid"];
        let server = Server::start_command(command, None, &arguments);
        assert!(next_message().contains("READY=1\n"));
        assert_eq!(server.client().info("server", "process_id"), server.process_id().to_string());
        server.signal("TERM");
        assert_eq!(next_message(), "STOPPING=1\n");
    }
}

#[test]
fn the_start_of_a_daemon_reports_its_result() {
    let (empty, damaged, running) = (DataDirectory::new(), DataDirectory::new(), Server::start());
    fs::write(damaged.path("dump.rdb"), "REDIS0009 is damaged").unwrap();
    let (port, used_port) = (free_port(), running.port().to_string());
    let start = |arguments: &[&str]| {
        let own = ["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir", &text_of(&empty, "")];
        run_to_exit(&[&own[..], &["--daemonize", "yes", "--pidfile", "pid"], arguments].concat(), "")
    };
    for (arguments, reason) in [
        (["--port", &used_port], "Failed listening on port"),
        (["--logfile", "missing/log"], "Can't open the log file"),
        (["--aclfile", "missing.acl"], "missing.acl"),
        (["--dir", &text_of(&damaged, "")], "dump.rdb"),
    ] {
        let exit = start(&arguments);
        assert!(exit.code == Some(1) && exit.output.contains(reason), "{reason}: {}", exit.output);
    }
    let exit = start(&[]);
    let mut client = Client::connect(("127.0.0.1", port)).expect("the daemon is ready");
    let reply = client.run("SET key 1");
    client.try_command(&["SHUTDOWN", "NOSAVE"]);
    assert_eq!((exit.code, exit.output.as_str(), reply), (Some(0), "", Reply::ok()));
}

#[test]
fn without_a_service_manager_the_server_becomes_a_daemon() {
    for mode in ["auto", "systemd", "upstart"] {
        let (directory, port) = (DataDirectory::new(), free_port());
        let mut command = Command::new(server_binary());
        command.env_remove("NOTIFY_SOCKET").env_remove("UPSTART_JOB").stdout(Stdio::null());
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir", &text_of(&directory, "")]);
        let mut starter =
            command.args(["--supervised", mode, "--daemonize", "yes", "--pidfile", "pid"]).spawn().unwrap();
        let connect = || Client::connect(("127.0.0.1", port));
        wait_until("the server listens", || connect().is_ok());
        let mut client = connect().unwrap();
        client.wait_for("SET key 1", &Reply::ok());
        let (id, written_id) = (client.info("server", "process_id"), fs::read_to_string(directory.path("pid")));
        client.try_command(&["SHUTDOWN", "NOSAVE"]);
        assert!(starter.wait().unwrap().success());
        assert_ne!(id, starter.id().to_string(), "{mode}");
        assert_eq!(written_id.unwrap().trim(), id);
    }
}

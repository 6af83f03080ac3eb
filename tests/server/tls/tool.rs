//! The tool and peers that close their side.

use std::io::Write;
use std::net::{Shutdown, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::certificates::Certificates;
use crate::cluster_tool::text;

#[test]
fn a_closed_socket_gives_an_error_and_no_signal() {
    let (made, listener) = (Certificates::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listener.local_addr().unwrap().to_string();
    for options in [made.client_options("node"), "--password secret".into()] {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_cairn"));
        tool.args(["cluster", "check", &address]).args(options.split(' '));
        let tool = tool.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (mut socket, _) = listener.accept().unwrap();
        // A write to a closed socket causes this signal only after a reset has arrived. The test does not rely on that race.
        kill_process(Pid::from_child(&tool), Signal::PIPE).unwrap();
        socket.write_all(b"-ERR max number of clients reached\r\n").unwrap();
        socket.shutdown(Shutdown::Write).unwrap();
        let output = tool.wait_with_output().unwrap();
        assert!(output.status.code() == Some(2) && text(&output).contains(&address), "{output:?}");
    }
}

#[test]
fn a_closed_output_ends_the_tool_without_a_message() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let tool = Command::new(env!("CARGO_BIN_EXE_cairn")).arg("--help").stdout(writer).output().unwrap();
    assert_eq!((tool.status.signal(), text(&tool)), (Some(Signal::PIPE.as_raw()), String::new()));
}

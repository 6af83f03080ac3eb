//! Moves the server to the background, and tells the user if its start has failed.
//!
//! Until the daemon is ready, its standard error is a pipe to the process that the user has started. That process
//! prints what it reads. It exits with 0 when it reads [`READY`], and with an error if the daemon ends before.

use std::fs::File;
use std::io::{self, BufRead, BufReader, PipeReader, Write};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, WaitOptions, waitpid};
use rustix::stdio;

use crate::base::process;

/// No message contains this byte.
const READY: u8 = 0;
/// A service manager kills a server whose start takes too long: systemd does so after 90 seconds. So the parent does not
/// wait for the end of a longer load.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A daemon whose parent process still waits.
pub struct StartingDaemon {
    /// A chroot may have no /dev/null.
    null: Option<File>,
}

impl StartingDaemon {
    /// Forks, and returns only in the child, which has no terminal. Call this before any other thread starts.
    pub fn fork() -> io::Result<StartingDaemon> {
        let (reader, writer) = io::pipe()?;
        if let Some(child) = process::fork()? {
            drop(writer);
            std::process::exit(wait_for_start(child, reader, START_TIMEOUT));
        }
        stdio::dup2_stderr(&writer)?;
        rustix::process::setsid()?;
        let null = File::options().read(true).write(true).open("/dev/null").ok();
        if let Some(null) = &null {
            stdio::dup2_stdin(null)?;
            stdio::dup2_stdout(null)?;
        }
        Ok(StartingDaemon { null })
    }

    /// Lets the parent process exit with 0.
    pub fn report_ready(self) {
        // Errors are ignored: the user may have ended the parent, and the daemon works without it.
        let _ = io::stderr().write_all(&[READY]);
        let _ = self.null.map(stdio::dup2_stderr);
    }
}

/// Prints the messages of the daemon until it is ready or has ended. Returns the exit code of the parent process.
fn wait_for_start(daemon: Pid, messages: PipeReader, timeout: Duration) -> i32 {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut text = Vec::new();
        let _ = BufReader::new(messages).read_until(READY, &mut text);
        let _ = sender.send(text);
    });
    let Ok(mut text) = receiver.recv_timeout(timeout) else {
        eprintln!("The server is still starting. Its log will have the result.");
        return 0;
    };
    let is_ready = text.pop_if(|last| *last == READY).is_some();
    let _ = io::stderr().write_all(&text);
    if is_ready {
        return 0;
    }
    let status = waitpid(Some(daemon), WaitOptions::empty()).ok().flatten();
    match status.and_then(|(_, status)| status.terminating_signal()) {
        Some(signal) => eprintln!("The signal {signal} has ended the server before it was ready."),
        None if text.is_empty() => eprintln!("The server has ended before it was ready."),
        None => {}
    }
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_start_is_no_failure() {
        let (reader, _writer) = io::pipe().unwrap();
        assert_eq!(wait_for_start(rustix::process::getpid(), reader, Duration::from_millis(1)), 0);
    }
}

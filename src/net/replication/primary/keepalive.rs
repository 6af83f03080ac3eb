//! Shows the primary that this replica is alive, while a full sync or a rewind blocks the thread of the link.

use std::io;
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::tls::Stream;

/// Time between two messages.
const PERIOD: Duration = Duration::from_secs(1);

/// A thread that repeats a message on a socket until this value is dropped. Nobody else may write to the socket
/// meanwhile.
pub(super) struct Keepalive(Option<(Sender<()>, JoinHandle<()>)>);

impl Keepalive {
    pub fn start(stream: &Stream<impl AsFd>, message: Vec<u8>) -> io::Result<Keepalive> {
        let stream = stream.with_socket(TcpStream::from(stream.socket.as_fd().try_clone_to_owned()?));
        let (running, ended) = mpsc::channel();
        let thread = std::thread::Builder::new().name("sync-keepalive".into()).spawn(move || {
            while ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                // Ignore errors. If the socket buffer is full, earlier messages are still waiting in it.
                let _ = stream.write_once(&message);
            }
        })?;
        Ok(Keepalive(Some((running, thread))))
    }
}

impl Drop for Keepalive {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            // If the thread has panicked, the panic hook has logged it.
            let _ = thread.join();
        }
    }
}

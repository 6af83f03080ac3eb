//! The steps and the server logs of a run. They are printed if the run fails, or if it is the only one.

use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::subscriber::DefaultGuard;

use crate::seeds::selected_seed;

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Collects what this thread logs, until it is dropped.
pub struct RunLog {
    lines: Lines,
    _subscriber: DefaultGuard,
}

impl RunLog {
    pub fn begin() -> RunLog {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber =
            tracing_subscriber::fmt().without_time().with_target(false).with_writer(move || writer.clone());
        RunLog { lines, _subscriber: tracing::subscriber::set_default(subscriber.finish()) }
    }
}

impl Drop for RunLog {
    fn drop(&mut self) {
        if std::thread::panicking() || selected_seed().is_some() {
            eprint!("{}", String::from_utf8_lossy(&self.lines.0.lock()));
        }
    }
}

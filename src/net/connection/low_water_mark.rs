//! While a large argument arrives, lets the kernel collect many packets before it wakes the worker.
//!
//! The low-water mark (`SO_RCVLOWAT`) is raised only between two polls, and for at most [`WAIT_MS`]. So the input of a
//! slow client still counts for `timeout`, for the query buffer limit and in CLIENT LIST.

use std::io;
use std::os::fd::AsRawFd;
use std::task::Context;

use super::replication::ack_socket::AckSocket;
use super::{Connection, Timer};
use crate::base::tcp;

/// The mark is raised if at least this much of a request is missing. With less, its two system calls save nothing.
const MISSING_BYTES_MIN: usize = 192 << 10;
/// The highest mark. The kernel raises the limit of the receive buffer to fit it.
const MARK_BYTES_MAX: usize = 512 << 10;
const WAIT_MS: u64 = 5;

impl Connection {
    /// Raises the mark if much of a request is missing. Call this at the end of a poll.
    #[inline]
    pub(super) fn raise_low_water_mark(&mut self, cx: &mut Context<'_>) {
        let missing = self.needed.saturating_sub(self.input.len());
        // With TLS, some of the missing bytes may already be in the TLS buffer.
        // A link with an ack socket has two sockets, and the mark would be set on the wrong one.
        if missing < MISSING_BYTES_MIN
            || !self.socket.is_plain_tcp()
            || !matches!(self.ack_socket, AckSocket::None)
            || !tcp::wakes_for_lowered_mark()
        {
            return;
        }
        let mut timer = Timer::after(WAIT_MS);
        if !timer.is_over(cx) && self.set_low_water_mark(missing.min(MARK_BYTES_MAX)).is_ok() {
            self.low_water_timer = Some(timer);
        }
    }

    /// Sets a raised mark back to 1. The kernel then reports the input that waits.
    #[inline]
    pub(super) fn reset_low_water_mark(&mut self) -> io::Result<()> {
        if self.low_water_timer.take().is_some() { self.set_low_water_mark(1) } else { Ok(()) }
    }

    #[cold]
    fn set_low_water_mark(&self, bytes: usize) -> io::Result<()> {
        self.socket.output_ref().map_or(Ok(()), |socket| tcp::set_low_water_mark(socket.as_raw_fd(), bytes as i32))
    }
}

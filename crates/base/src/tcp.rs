//! The receiving side of a socket in the kernel: its buffer, and what the peer has done.

#![allow(unsafe_code)]

use std::io;
use std::sync::LazyLock;

use super::process;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerStatus {
    Silent,
    /// The socket has unread input.
    HasSent,
    /// The peer has closed its sending side, or has reset the connection. The socket may still have unread input.
    Closed,
}

/// Returns what the peer of a TCP or Unix socket has done. Does not wait, and reads nothing.
pub fn peer_status(socket: i32) -> PeerStatus {
    let mut request = libc::pollfd { fd: socket, events: libc::POLLIN | libc::POLLRDHUP, revents: 0 };
    // SAFETY: the pointer is to one live `pollfd`, and the count is 1.
    while unsafe { libc::poll(&mut request, 1, 0) } < 0
        && io::Error::last_os_error().kind() == io::ErrorKind::Interrupted
    {}
    match request.revents {
        events if events & (libc::POLLRDHUP | libc::POLLERR) != 0 => PeerStatus::Closed,
        events if events & libc::POLLIN != 0 => PeerStatus::HasSent,
        _ => PeerStatus::Silent,
    }
}

/// Enlarges the receive buffer of an open TCP socket to at least `bytes`. Linux limits this to half of `tcp_rmem`.
///
/// Sets `SO_RCVLOWAT` to `bytes` and then back to 1: Linux enlarges the buffer for this option, and keeps the size.
/// `SO_RCVBUF` is not used, because it has a low limit on many systems, and ends the automatic growth of the buffer.
pub fn grow_receive_buffer(socket: i32, bytes: i32) -> io::Result<()> {
    set_low_water_mark(socket, bytes)?;
    set_low_water_mark(socket, 1)
}

/// Returns true if the kernel reports waiting input when `SO_RCVLOWAT` is lowered. Linux 4 may not do this.
pub fn wakes_for_lowered_mark() -> bool {
    static MAJOR_VERSION: LazyLock<Option<u32>> =
        LazyLock::new(|| process::system_name().split([' ', '.']).nth(1)?.parse().ok());
    *MAJOR_VERSION >= Some(5)
}

/// Sets `SO_RCVLOWAT`: the socket is reported as readable only when it has at least `bytes` of input.
pub fn set_low_water_mark(socket: i32, bytes: i32) -> io::Result<()> {
    let (pointer, length) = (std::ptr::from_ref(&bytes).cast(), size_of_val(&bytes) as libc::socklen_t);
    // SAFETY: the pointer is to a live integer of this length, which the call only reads.
    if unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, pointer, length) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn the_close_of_the_peer_is_seen_behind_unread_input() {
        let (here, mut there) = UnixStream::pair().unwrap();
        assert_eq!([here.as_raw_fd(), -1].map(peer_status), [PeerStatus::Silent; 2]);
        there.write_all(b"x").unwrap();
        assert_eq!(peer_status(here.as_raw_fd()), PeerStatus::HasSent);
        there.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(peer_status(here.as_raw_fd()), PeerStatus::Closed);
    }
}

//! The receive buffer that the kernel keeps for a TCP socket.

#![allow(unsafe_code)]

use std::io;

/// Enlarges the receive buffer of an open TCP socket to at least `bytes`. Linux limits this to half of `tcp_rmem`.
///
/// Sets `SO_RCVLOWAT` to `bytes` and then back to 1: Linux enlarges the buffer for this option, and keeps the size.
/// `SO_RCVBUF` is not used, because it has a low limit on many systems, and ends the automatic growth of the buffer.
pub fn grow_receive_buffer(socket: i32, bytes: i32) -> io::Result<()> {
    for value in [bytes, 1] {
        let (pointer, length) = (std::ptr::from_ref(&value).cast(), size_of_val(&value) as libc::socklen_t);
        // SAFETY: the pointer is to a live integer of this length, which the call only reads.
        if unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_RCVLOWAT, pointer, length) } != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

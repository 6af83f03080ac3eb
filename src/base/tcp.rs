//! The buffers that the kernel keeps for a TCP socket.

#![allow(unsafe_code)]

use std::io;

/// Limits for the unsent bytes of a socket that is not congested. Even on a good network, TCP delays some bytes for a
/// moment. The time alone is not enough, because the kernel can overestimate the speed of the network by far.
const UNSENT_BYTES_MAX: u64 = 64 << 10;
const SEND_MS_MAX: u64 = 1;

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

/// Returns true if written bytes wait in the kernel, because the peer or the network is too slow. If this process is
/// killed, the kernel can reset the connection and drop them. Returns false for a socket that is not TCP.
pub fn is_congested(socket: i32) -> bool {
    // SAFETY: the struct has only integers, so zeros are a valid value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let (pointer, mut length) = (std::ptr::from_mut(&mut info).cast(), size_of_val(&info) as libc::socklen_t);
    // SAFETY: the call writes at most `length` bytes, which is the size of the struct.
    if unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, pointer, &mut length) } != 0 {
        return false;
    }
    let unsent = u64::from(info.tcpi_notsent_bytes);
    let in_flight = info.tcpi_bytes_sent.saturating_sub(info.tcpi_bytes_retrans + info.tcpi_bytes_acked);
    // Before Linux 5.4, the window stays 0. Then each unsent byte counts as congestion.
    let exceeds_window = unsent > 0 && unsent + in_flight > u64::from(info.tcpi_snd_wnd);
    exceeds_window || unsent > UNSENT_BYTES_MAX.min(info.tcpi_pacing_rate / 1000 * SEND_MS_MAX)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn a_socket_is_congested_until_its_peer_reads() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut socket, _) = listener.accept().unwrap();
        socket.set_nonblocking(true).unwrap();
        let mut written = 0;
        while !is_congested(socket.as_raw_fd()) {
            written += socket.write(&[0; 1000]).expect("the socket is congested before it is full");
        }
        assert!(written > 1000);
        peer.read_exact(&mut vec![0; written]).unwrap();
        assert!(!is_congested(socket.as_raw_fd()));
        assert!(!is_congested(-1), "no socket");
    }
}

//! Writes to many sockets with one system call, through io_uring.
//!
//! No write waits for its socket, and each call returns only after all its writes have ended. So the kernel keeps no
//! buffer and no socket between two calls.

#![allow(unsafe_code)]

use std::io;
use std::os::fd::RawFd;

use io_uring::{IoUring, opcode, types};

/// Maximum number of writes in one call.
pub const WRITES_MAX: usize = 64;

pub struct SendRing(IoUring);

impl SendRing {
    /// Fails before Linux 5.12, and if io_uring is forbidden, as in most containers.
    pub fn new() -> io::Result<SendRing> {
        let ring = IoUring::new(WRITES_MAX as u32)?;
        if ring.params().is_feature_native_workers() {
            Ok(SendRing(ring))
        } else {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    /// Writes once to each socket. Calls `on_sent` with the index and the number of bytes of each successful write.
    ///
    /// An error drops the ring. Each write that `on_sent` has not reported has then sent nothing.
    pub fn send<'a>(
        mut self,
        writes: impl Iterator<Item = (RawFd, &'a [u8])>,
        mut on_sent: impl FnMut(usize, usize),
    ) -> io::Result<SendRing> {
        let mut queue = self.0.submission();
        for (index, (socket, bytes)) in writes.enumerate() {
            let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
            let write = opcode::Send::new(types::Fd(socket), bytes.as_ptr(), len);
            let entry = write.flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build().user_data(index as u64);
            // SAFETY: the bytes outlive this call. With MSG_DONTWAIT, the kernel completes an entry as soon as it takes it.
            // The call ends only after the kernel has taken all entries, or it drops the ring.
            unsafe { queue.push(&entry) }.expect("there are at most WRITES_MAX writes");
        }
        let mut pending_writes = queue.len();
        drop(queue);
        while pending_writes > 0 {
            let result = self.0.submit_and_wait(pending_writes);
            for completion in self.0.completion() {
                pending_writes -= 1;
                if let Ok(count) = usize::try_from(completion.result()) {
                    on_sent(completion.user_data() as usize, count);
                }
            }
            if let Err(error) = result
                && error.kind() != io::ErrorKind::Interrupted
                && self.0.submission().len() == pending_writes
            {
                return Err(error);
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{OutOfMemory, PermissionDenied, Unsupported};
    use std::io::{Read, Write};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_full_or_closed_socket_delays_no_other_write() {
        let mut ring = match SendRing::new() {
            Ok(ring) => ring,
            // Only the system may refuse the ring. Any other error means that its parameters are wrong.
            Err(error) => {
                return assert!(matches!(error.kind(), PermissionDenied | Unsupported | OutOfMemory), "{error}");
            }
        };
        let [(open, mut reader), (mut full, _idle), (closed, _), (short, _slow)] =
            [(); 4].map(|()| UnixStream::pair().unwrap());
        full.set_nonblocking(true).unwrap();
        while full.write(&[0; 4096]).is_ok() {}
        closed.shutdown(std::net::Shutdown::Write).unwrap();
        let long = vec![7; 16 << 20];
        for round in 0..2 * WRITES_MAX {
            let mut sent = [None; 4];
            let writes = [(&full, &b"one"[..]), (&closed, b"two"), (&open, b"three"), (&short, &long)];
            let writes = writes.into_iter().map(|(socket, bytes)| (socket.as_raw_fd(), bytes));
            ring = ring.send(writes, |index, count| sent[index] = Some(count)).unwrap();
            assert_eq!(sent[..3], [None, None, Some(5)]);
            assert_eq!(sent[3].is_some_and(|count| (1..long.len()).contains(&count)), round == 0);
            let mut received = [0; 5];
            reader.read_exact(&mut received).unwrap();
            assert_eq!(&received, b"three");
        }
    }
}

//! Sends the memory pages of a buffer to a socket without a copy: `vmsplice` lends them to a pipe, and `splice` passes
//! them on.
//!
//! The kernel may read a lent page until the receiver has its bytes, and does not report when it has finished. So a lent
//! page must never change again. Before the allocator gets such a buffer back, its pages are removed from the process.
//! The kernel keeps them while it needs them, and the next use of these addresses gets new pages. Some emulators and sandboxes
//! only pretend to remove pages. So this is tested once, before any page is lent.
//!
//! `MSG_ZEROCOPY` would report the end, but it copies for a receiver on the same host.
//! The process must ignore SIGPIPE, because `splice` cannot suppress this signal.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::io::{self, IoSlice, PipeReader, PipeWriter, Read, Write};
use std::ops::{Deref, Range, RangeInclusive};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr::null_mut;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use super::{open_files, process};

/// New pages cost as much as several copies. So a buffer is lent only after this many sends.
const COPIED_SENDS: u8 = 8;
/// Sizes that are sent without a copy. For a smaller size, copying is faster. A larger size does not fit into the
/// default send buffer of a socket.
const LENT_BYTES: RangeInclusive<usize> = 56 << 10..=4 << 20;
/// Size of the pipe of each worker. By default, all pipes of a user must fit into 64 MB.
const PIPE_BYTES: libc::c_int = 256 << 10;

/// True after the system has refused a call, as some sandboxes do.
static IS_OFF: AtomicBool = AtomicBool::new(false);

/// True if lent bytes stay unchanged when their memory is used again.
static IS_SAFE: LazyLock<bool> = LazyLock::new(|| {
    let is_safe = lent_pages_survive(remove_pages).unwrap_or(false);
    if !is_safe {
        tracing::info!("Large values are copied to the sockets, because this system cannot lend memory pages.");
    }
    is_safe
});

/// Lends a page to a pipe, calls `remove` and overwrites the page. Returns true if the pipe still has the old bytes.
fn lent_pages_survive(remove: fn(&mut [u8]) -> bool) -> io::Result<bool> {
    let ((reader, writer), page_bytes) = (io::pipe()?, process::page_bytes());
    let (pipe, mut buffer) = (Pipe { reader, writer }, vec![1u8; 2 * page_bytes]);
    let start = split_at_pages(&buffer).0.len();
    let page = &mut buffer[start..start + page_bytes];
    if pipe.lend(&[IoSlice::new(page)]) != page_bytes || !remove(page) {
        return Ok(false);
    }
    page.fill(2);
    std::hint::black_box(page);
    let mut received = vec![0; page_bytes];
    (&pipe.reader).read_exact(&mut received)?;
    Ok(received.iter().all(|byte| *byte == 1))
}

/// Removes whole pages of the heap from the process. Returns false if the system refuses.
fn remove_pages(pages: &mut [u8]) -> bool {
    assert_eq!(split_at_pages(pages).1.len(), pages.len(), "only whole pages can be removed");
    // SAFETY: these are whole pages of private memory, and they are borrowed uniquely. They read as zeros afterwards.
    unsafe { libc::madvise(pages.as_mut_ptr().cast(), pages.len(), libc::MADV_DONTNEED) == 0 }
}

/// Makes all later sends copy their bytes. Call this directly after the failed system call, because it logs `errno`.
#[cold]
fn turn_off(call: &str) {
    let error = io::Error::last_os_error();
    if !IS_OFF.swap(true, Ordering::Relaxed) {
        tracing::info!("Large values are now copied to the sockets, because {call} has failed: {error}");
    }
}

/// A read-only buffer that can be sent without a copy.
pub struct LendableBuffer {
    bytes: Vec<u8>,
    /// Number of sends. It stops one above [`COPIED_SENDS`], which means that pages may have been lent.
    sends: AtomicU8,
}

impl LendableBuffer {
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns the bytes as a vector. Copies them if the kernel may still read the buffer.
    pub fn into_vec(mut self) -> Vec<u8> {
        if self.was_lent() { self.bytes.clone() } else { std::mem::take(&mut self.bytes) }
    }

    /// Call this once for each send of `range`. Returns `None` if the bytes should be copied.
    pub fn lend(&self, range: Range<usize>) -> Option<Loan<'_>> {
        let (head, pages, tail) = split_at_pages(&self.bytes[range]);
        if !LENT_BYTES.contains(&pages.len()) || IS_OFF.load(Ordering::Relaxed) || !*IS_SAFE {
            return None;
        }
        let count = |sends: u8| (sends <= COPIED_SENDS).then_some(sends + 1);
        let (Ok(earlier) | Err(earlier)) = self.sends.try_update(Ordering::Relaxed, Ordering::Relaxed, count);
        (earlier >= COPIED_SENDS).then_some(Loan { head, pages, tail })
    }

    fn was_lent(&mut self) -> bool {
        *self.sends.get_mut() > COPIED_SENDS
    }
}

impl From<Vec<u8>> for LendableBuffer {
    fn from(bytes: Vec<u8>) -> LendableBuffer {
        LendableBuffer { bytes, sends: AtomicU8::new(0) }
    }
}

impl Deref for LendableBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LendableBuffer {
    fn drop(&mut self) {
        if !self.was_lent() {
            return;
        }
        let (before, pages, _) = split_at_pages(&self.bytes);
        let range = before.len()..before.len() + pages.len();
        if !remove_pages(&mut self.bytes[range]) {
            turn_off("madvise");
            // The memory is locked. Never free it, or a client could receive the bytes of another key.
            std::mem::forget(std::mem::take(&mut self.bytes));
        }
    }
}

/// Returns the bytes before the whole pages, these pages, and the bytes after them.
fn split_at_pages(bytes: &[u8]) -> (&[u8], &[u8], &[u8]) {
    let (address, page_bytes) = (bytes.as_ptr().addr(), process::page_bytes());
    let (before, rest) = bytes.split_at((address.next_multiple_of(page_bytes) - address).min(bytes.len()));
    let (pages, after) = rest.split_at(rest.len() - rest.len() % page_bytes);
    (before, pages, after)
}

/// A part of a buffer. The bytes before and after its whole pages are copied.
pub struct Loan<'a> {
    head: &'a [u8],
    pages: &'a [u8],
    tail: &'a [u8],
}

impl Loan<'_> {
    /// Sends `before`, the loan and `after` to a non-blocking socket, and returns the number of sent bytes. The
    /// rest needs a normal write, which also reports a broken socket.
    ///
    /// The copied bytes use the pipe, too. Separate writes would cause more packets, which can double the CPU time.
    pub fn send(&self, socket: BorrowedFd<'_>, before: &[u8], after: &[u8]) -> usize {
        let Some(pipe) = EMPTY_PIPE.take().or_else(Pipe::open) else { return 0 };
        let steps: [(AddBytes, &mut [IoSlice<'_>]); 3] = [
            (Pipe::copy, &mut [before, self.head].map(IoSlice::new)),
            (Pipe::lend, &mut [IoSlice::new(self.pages)]),
            (Pipe::copy, &mut [self.tail, after].map(IoSlice::new)),
        ];
        let (mut added, mut sent) = (0, 0);
        for (add, mut slices) in steps {
            loop {
                let count = add(&pipe, slices);
                added += count;
                IoSlice::advance_slices(&mut slices, count);
                if slices.is_empty() {
                    break;
                }
                // The pipe is full, or the call has failed.
                let passed = pipe.pass_on(socket, added - sent, libc::SPLICE_F_MORE);
                sent += passed;
                if passed == 0 || sent < added {
                    return sent;
                }
            }
        }
        sent += pipe.pass_on(socket, added - sent, 0);
        EMPTY_PIPE.set((sent == added).then_some(pipe));
        sent
    }
}

thread_local! {
    /// The pipe for the next send. A pipe with unsent bytes is closed, so that no other socket gets these bytes.
    static EMPTY_PIPE: Cell<Option<Pipe>> = const { Cell::new(None) };
}

struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
}

/// Adds bytes to a pipe, and returns their number.
type AddBytes = fn(&Pipe, &[IoSlice<'_>]) -> usize;

impl Pipe {
    fn open() -> Option<Pipe> {
        let (reader, writer) = io::pipe().ok().filter(|(_, writer)| !open_files::is_protected(writer.as_raw_fd()))?;
        rustix::io::ioctl_fionbio(&writer, true).ok()?;
        // SAFETY: the call gets only integers.
        if unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_SETPIPE_SZ, PIPE_BYTES) } < 0 {
            turn_off("enlarging a pipe");
            return None;
        }
        Some(Pipe { reader, writer })
    }

    fn copy(&self, slices: &[IoSlice<'_>]) -> usize {
        (&self.writer).write_vectored(slices).unwrap_or(0)
    }

    fn lend(&self, pages: &[IoSlice<'_>]) -> usize {
        let (pipe, flags) = (self.writer.as_raw_fd(), libc::SPLICE_F_NONBLOCK);
        // SAFETY: `IoSlice` has the layout of `iovec`. For the writing end of a pipe, the kernel only reads the bytes.
        moved_bytes(unsafe { libc::vmsplice(pipe, pages.as_ptr().cast(), pages.len(), flags) })
    }

    fn pass_on(&self, socket: BorrowedFd<'_>, bytes: usize, flags: libc::c_uint) -> usize {
        let (pipe, flags) = (self.reader.as_raw_fd(), flags | libc::SPLICE_F_NONBLOCK);
        // SAFETY: both descriptors are open, and the call accepts null pointers for the offsets.
        moved_bytes(unsafe { libc::splice(pipe, null_mut(), socket.as_raw_fd(), null_mut(), bytes, flags) })
    }
}

/// Converts the result of a system call. Returns 0 for an error.
fn moved_bytes(result: isize) -> usize {
    if result < 0
        && matches!(io::Error::last_os_error().raw_os_error(), Some(libc::ENOSYS | libc::EPERM | libc::EINVAL))
    {
        turn_off("vmsplice or splice");
    }
    usize::try_from(result).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use super::*;

    fn often_sent(byte: u8, length: usize) -> LendableBuffer {
        let buffer = LendableBuffer::from(vec![byte; length]);
        assert!((0..COPIED_SENDS).all(|_| buffer.lend(0..length).is_none()));
        buffer
    }

    /// Sends the buffer to a new socket until this socket is full. Returns the other end, and the number of sent bytes.
    fn fill_socket(buffer: &LendableBuffer) -> (TcpStream, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (sender, mut total) = (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), 0);
        sender.set_nonblocking(true).unwrap();
        for _ in 0..10_000 {
            match buffer.lend(0..buffer.len()).map_or(0, |loan| loan.send(sender.as_fd(), b"", b"")) {
                0 => return (listener.accept().unwrap().0, total),
                sent => total += sent,
            }
        }
        panic!("the socket has no limit");
    }

    #[test]
    fn a_late_receiver_gets_only_its_own_unchanged_bytes() {
        let receivers = [1, 2, 3, 4].map(|byte| {
            let buffer = often_sent(byte, 400_000);
            let (receiver, sent) = fill_socket(&buffer);
            if byte % 2 == 0 {
                let mut bytes = buffer.into_vec();
                assert!(bytes == vec![byte; 400_000]);
                bytes.fill(9);
                std::hint::black_box(bytes);
            }
            (byte, receiver, sent)
        });
        for (byte, mut receiver, sent) in receivers {
            let mut received = Vec::new();
            receiver.read_to_end(&mut received).unwrap();
            assert_eq!(sent == 0, IS_OFF.load(Ordering::Relaxed) || !*IS_SAFE);
            assert!(received == vec![byte; sent], "{byte}");
        }
    }

    #[test]
    fn a_system_that_does_not_remove_pages_is_recognised() {
        let only_write_zeros = |pages: &mut [u8]| {
            pages.fill(0);
            true
        };
        for remove in [|_: &mut [u8]| true, |_: &mut [u8]| false, only_write_zeros] {
            assert!(!lent_pages_survive(remove).unwrap());
        }
        assert!(lent_pages_survive(remove_pages).unwrap() || IS_OFF.load(Ordering::Relaxed));
    }

    #[test]
    fn only_whole_pages_of_a_suitable_size_are_lent() {
        let (buffer, page_bytes) = (often_sent(1, 400_000), process::page_bytes());
        for start in 0..5000 {
            let (before, pages, after) = split_at_pages(&buffer[start..300_000 + 2 * start]);
            assert_eq!((pages.as_ptr().addr() % page_bytes, pages.len() % page_bytes), (0, 0));
            assert!(before.len() < page_bytes && after.len() < page_bytes);
            assert_eq!(before.len() + pages.len() + after.len(), 300_000 + start);
        }
        assert!(buffer.lend(1..2).is_none() && buffer.lend(0..40_000).is_none());
        assert!(often_sent(1, 5 << 20).lend(0..5 << 20).is_none());
    }
}

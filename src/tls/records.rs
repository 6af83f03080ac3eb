//! The encrypted bytes between OpenSSL and a socket.
//!
//! OpenSSL reads and writes only these queues, so one system call carries several records. During a read or write of
//! a connection, a queue borrows a buffer of the thread. Afterwards it keeps only the bytes that still wait.

use std::cell::RefCell;
use std::io::{self, ErrorKind, Read, Write};
use std::mem;
use std::ops::Range;

/// Maximum number of plain bytes in one record.
pub(super) const RECORD_BYTES: usize = 16 << 10;
/// Maximum number of plain bytes in one system call.
pub(super) const BATCH_BYTES: usize = 4 * RECORD_BYTES;
/// Space for the headers and tags of the records of one batch.
const OVERHEAD_BYTES: usize = 512;

thread_local! {
    /// At most two buffers, one for each direction.
    static SPARE_BUFFERS: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

#[derive(Default)]
struct Queue {
    buffer: Vec<u8>,
    waiting: Range<usize>,
    is_borrowed: bool,
}

impl Queue {
    fn bytes(&self) -> &[u8] {
        &self.buffer[self.waiting.clone()]
    }

    /// Gives an empty queue a buffer for a whole batch.
    fn borrow_buffer(&mut self) {
        debug_assert!(self.waiting.is_empty());
        if !mem::replace(&mut self.is_borrowed, true) {
            let spare = SPARE_BUFFERS.try_with(|spare| spare.borrow_mut().pop()).ok().flatten();
            self.buffer = spare.unwrap_or_else(|| vec![0; BATCH_BYTES + OVERHEAD_BYTES]);
        }
        self.waiting = 0..0;
    }

    fn release_buffer(&mut self) {
        if self.is_borrowed {
            let rest = self.bytes().to_vec();
            let borrowed = mem::replace(self, Queue { waiting: 0..rest.len(), buffer: rest, is_borrowed: false });
            // This fails only while the thread ends. Then the buffer is freed.
            let _ = SPARE_BUFFERS.try_with(|spare| spare.borrow_mut().push(borrowed.buffer));
        } else if self.waiting.is_empty() {
            *self = Queue::default();
        }
    }
}

#[derive(Default)]
pub(super) struct Records {
    incoming: Queue,
    outgoing: Queue,
}

impl Records {
    pub fn has_unread(&self) -> bool {
        !self.incoming.waiting.is_empty()
    }

    pub fn unsent_bytes(&self) -> usize {
        self.outgoing.waiting.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.incoming.buffer.capacity() + self.outgoing.buffer.capacity()
    }

    /// Reads from the socket once, for about `wanted` plain bytes. OpenSSL must have read all earlier input. Returns the
    /// number of bytes. Call [`Records::release_buffers`] when OpenSSL has read what it needs.
    pub fn receive(&mut self, socket: &mut dyn Read, wanted: usize) -> io::Result<usize> {
        self.incoming.borrow_buffer();
        let count =
            socket.read(&mut self.incoming.buffer[..wanted.clamp(RECORD_BYTES, BATCH_BYTES) + OVERHEAD_BYTES])?;
        self.incoming.waiting = 0..count;
        Ok(count)
    }

    /// Writes all output of OpenSSL to the socket. After an error, the rest waits for the next call.
    pub fn send(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        let mut result = Ok(());
        while result.is_ok() && !self.outgoing.waiting.is_empty() {
            match socket.write(self.outgoing.bytes()) {
                Ok(0) => result = Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.outgoing.waiting.start += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => result = Err(error),
            }
        }
        self.outgoing.release_buffer();
        result
    }

    pub fn release_buffers(&mut self) {
        self.incoming.release_buffer();
        self.outgoing.release_buffer();
    }
}

/// The input of OpenSSL.
impl Read for Records {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.has_unread() {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.incoming.bytes().read(into).inspect(|count| self.incoming.waiting.start += count)
    }
}

/// The output of OpenSSL. It takes all bytes, so OpenSSL never repeats a write.
impl Write for Records {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let queue = &mut self.outgoing;
        if queue.waiting.is_empty() {
            queue.borrow_buffer();
        }
        let added = queue.waiting.end..queue.waiting.end + bytes.len();
        if queue.buffer.len() < added.end {
            queue.buffer.resize(added.end, 0);
        }
        queue.waiting.end = added.end;
        queue.buffer[added].copy_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

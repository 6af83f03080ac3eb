//! Sends the deferred replies of all connections of a worker with one system call.
//!
//! Each connection owns its replies, and the batch has only weak references. So it never writes to a socket that was
//! closed. The batch is only a first attempt: each connection then sends its remaining bytes, and handles errors.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::RawFd;
use std::rc::{Rc, Weak};
use std::sync::Once;

use smallvec::SmallVec;

use crate::base::send_ring::{SendRing, WRITES_MAX};
use crate::metrics::WorkerStats;

/// For fewer sockets, io_uring costs more than it saves.
const WRITES_MIN: usize = 3;

thread_local! {
    /// It is created at its first use. So with `io-uring no`, the server makes no call of io_uring.
    static BATCH: RefCell<Batch> = RefCell::new(Batch::new());
}

struct Batch {
    /// `None` if io_uring does not work.
    ring: Option<SendRing>,
    replies: Vec<Weak<Replies>>,
}

struct Replies {
    socket: RawFd,
    bytes: SmallVec<[u8; 96]>,
    sent_bytes: Cell<usize>,
}

/// The replies that one connection has added to the batch. Drop them before the socket is closed or replaced.
pub(super) struct BatchedReplies(Rc<Replies>);

impl BatchedReplies {
    /// Adds replies to the batch. Returns `None` if this thread has no ring.
    #[inline]
    pub fn add(socket: RawFd, bytes: &[u8]) -> Option<BatchedReplies> {
        BATCH.with_borrow_mut(|batch| {
            batch.ring.as_ref()?;
            let replies = Rc::new(Replies { socket, bytes: SmallVec::from_slice(bytes), sent_bytes: Cell::new(0) });
            batch.replies.push(Rc::downgrade(&replies));
            Some(BatchedReplies(replies))
        })
    }

    /// Sends the batch, unless another connection has already done so.
    #[inline]
    pub fn send_batch(&self, stats: &WorkerStats) {
        // Sending clears the batch. So a weak reference means that the batch has not been sent yet.
        if Rc::weak_count(&self.0) > 0 {
            BATCH.with_borrow_mut(|batch| batch.send(stats));
        }
    }

    pub fn unsent(&self) -> &[u8] {
        &self.0.bytes[self.0.sent_bytes.get()..]
    }
}

impl Batch {
    fn new() -> Batch {
        static LOGGED: Once = Once::new();
        let log = |error: &io::Error| LOGGED.call_once(|| tracing::info!("Cairn runs without io_uring: {error}"));
        Batch { ring: SendRing::new().inspect_err(log).ok(), replies: Vec::new() }
    }

    fn send(&mut self, stats: &WorkerStats) {
        for chunk in self.replies.chunks(WRITES_MAX).filter(|chunk| chunk.len() >= WRITES_MIN) {
            let Some(ring) = self.ring.take() else { break };
            let all: SmallVec<[Rc<Replies>; WRITES_MAX]> = chunk.iter().filter_map(Weak::upgrade).collect();
            let writes = all.iter().map(|replies| (replies.socket, &replies.bytes[..]));
            match ring.send(writes, |index, count| all[index].sent_bytes.set(count)) {
                Ok(ring) => self.ring = Some(ring),
                Err(error) => tracing::warn!("A worker no longer uses io_uring: {error}"),
            }
            stats.batched_writes.add(all.len() as u64);
        }
        self.replies.clear();
    }
}

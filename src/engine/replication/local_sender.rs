//! Lets the worker that has appended a write also send it to the replicas that have caught up.
//!
//! The connection of a replica usually belongs to another worker. Waking that thread would cost more than the write
//! itself, and it would find nothing to send, because the writer sends the stream before it replies.

use std::cell::RefCell;
use std::convert::Infallible;
use std::task::{Poll, Waker};

use crate::engine::Engine;
use crate::metrics::WorkerStats;

thread_local! {
    /// Wakes the task that runs [`run`] on this thread.
    static SENDER: RefCell<Option<Waker>> = const { RefCell::new(None) };
}

/// Wakes the sender of this thread. Returns false if the thread has none.
pub(super) fn wake() -> bool {
    SENDER.with_borrow(|sender| sender.as_ref().inspect(|waker| waker.wake_by_ref()).is_some())
}

/// Sends the stream on all live links. A long script calls this, because it delays the task of [`run`].
pub fn send(engine: &Engine, stats: &WorkerStats) {
    engine.replication.replicas.live_links.send_on_all(engine.feeds.replication_stream.end(), stats);
}

/// Calls [`send`] each time that this thread has added to the stream. Needs its own task on a worker.
pub async fn run(engine: &Engine, stats: &WorkerStats) -> Infallible {
    std::future::poll_fn(|cx| {
        SENDER.with_borrow_mut(|sender| _ = sender.get_or_insert_with(|| cx.waker().clone()));
        send(engine, stats);
        Poll::Pending
    })
    .await
}

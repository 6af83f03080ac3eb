//! Runs the client for threads that have no runtime, and limits the time of its steps.
//!
//! Such a thread reads and writes its sockets itself. One thread of the process, "client", wakes it when a socket is ready.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::ClientError;
use crate::base::process;

/// Returns the runtime of the thread "client". The first call starts this thread.
fn runtime() -> io::Result<Handle> {
    static HANDLE: Mutex<Option<Handle>> = Mutex::new(None);
    let mut known = HANDLE.lock();
    if let Some(handle) = &*known {
        return Ok(handle.clone());
    }
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name("client".into()).spawn(move || {
        process::unpin();
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(known.insert(handle).clone())
}

/// Runs `work` on this thread, which must not be running an asynchronous task.
pub fn block_on<T, E: From<ClientError>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    runtime().map_err(ClientError::not_connected)?.block_on(work)
}

/// Runs `work` until it must wait. The thread "client" continues it, until the returned future is dropped.
pub fn start<T: Send + 'static>(
    work: impl Future<Output = Result<T, ClientError>> + Send + 'static,
) -> impl Future<Output = Result<T, ClientError>> {
    let (mut work, mut task) = (Box::pin(work), JoinSet::new());
    let first_step = runtime().map(|runtime| {
        let _context = runtime.enter();
        let step = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if step.is_pending() {
            task.spawn(work);
        }
        step
    });
    async move {
        match first_step.map_err(ClientError::not_connected)? {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => task.join_next().await.expect("the task was started").expect("the work does not panic"),
        }
    }
}

/// Returns the result of `work`, or the error `TimedOut` with the text `reason`.
pub async fn within<T>(limit: Duration, reason: &'static str, work: impl Future<Output = T>) -> io::Result<T> {
    let mut work = pin!(work);
    if let Ok(outcome) = timeout(limit, &mut work).await {
        return Ok(outcome);
    }
    // If this process was stopped, its timers end before the runtime sees the bytes that have arrived meanwhile.
    timeout(Duration::from_millis(1), work).await.map_err(|_| io::Error::new(ErrorKind::TimedOut, reason))
}

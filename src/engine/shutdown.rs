//! Requests to end the process. They come from the command SHUTDOWN or from a signal. SHUTDOWN ABORT cancels a shutdown
//! while it is scheduled.
//!
//! ```text
//! signal, SHUTDOWN --> scheduled: waits for replicas --> saving --> process ends
//! ```
//! If the data set cannot be saved, the server continues, and the client that sent SHUTDOWN gets an error.
//!
//! As in Redis, only one attempt runs at a time. If it fails, the next waiting SHUTDOWN runs with its own options.
//! Exception: while a script is busy, SHUTDOWN NOSAVE runs at once, because the script may block the current attempt.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::clients::ClientHandle;
use crate::config::Config;
use crate::config::special_values::ShutdownFlags;

/// Whether the data set is saved before the process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownKind {
    NoSave,
    /// The data set is saved because there are save points. If this fails, the process ends only if the log has all
    /// changes.
    Save,
    /// The option SAVE was given. If the data set cannot be saved, the process does not end.
    RequiredSave,
}

impl ShutdownKind {
    /// Returns the kind for the options SAVE and NOSAVE, of which at most one is given.
    fn from_options(save: bool, no_save: bool, config: &Config) -> ShutdownKind {
        match (save, no_save || config.save.is_empty()) {
            (true, _) => ShutdownKind::RequiredSave,
            (false, true) => ShutdownKind::NoSave,
            (false, false) => ShutdownKind::Save,
        }
    }
}

/// Set to true if the process cannot end, because the data set could not be saved.
pub type FailureFlag = Arc<AtomicBool>;

/// A request to end the process.
pub struct ShutdownRequest {
    pub kind: ShutdownKind,
    /// The process must end at once, without waiting for replicas.
    pub is_urgent: bool,
    /// A primary of a cluster must not end while it has slots.
    pub is_safe: bool,
    /// The client that sent SHUTDOWN, or `None` after a signal.
    client: Option<(Arc<ClientHandle>, FailureFlag)>,
}

impl ShutdownRequest {
    pub fn new(flags: ShutdownFlags, config: &Config) -> ShutdownRequest {
        let kind = ShutdownKind::from_options(flags.save, flags.nosave, config);
        ShutdownRequest { kind, is_urgent: flags.now, is_safe: flags.safe && !flags.force, client: None }
    }

    /// Reports to the client that sent SHUTDOWN that the process cannot end.
    pub fn report_failure(self) {
        if let Some((client, failure)) = self.client {
            failure.store(true, Ordering::Release);
            client.wake();
        }
    }
}

/// The requests to end the process that the server has not acted on.
#[derive(Default)]
pub struct Shutdown {
    /// Requests from clients, the oldest first.
    requests: Mutex<VecDeque<ShutdownRequest>>,
    request_notify: tokio::sync::Notify,
    /// True while SHUTDOWN ABORT can cancel a shutdown.
    scheduled: AtomicBool,
    /// End of the wait for writes and replicas, on the steady clock. 0 if the server does not wait.
    pub deadline_ms: AtomicU64,
    /// Set by DEBUG PAUSE-CRON. While this is true, a signal schedules a shutdown, but the shutdown does not start.
    pub paused: AtomicBool,
}

impl Shutdown {
    /// Requests the end of the process for a client. If the process cannot end, the returned flag is set and the client
    /// is woken.
    pub fn request(&self, request: ShutdownRequest, client: &Arc<ClientHandle>) -> FailureFlag {
        let failure = FailureFlag::default();
        let client = Some((client.clone(), failure.clone()));
        self.requests.lock().push_back(ShutdownRequest { client, ..request });
        self.request_notify.notify_one();
        failure
    }

    /// Waits until a client requests the end of the process. Only one task may call this.
    pub async fn wait_for_request(&self) -> ShutdownRequest {
        loop {
            if let Some(request) = self.requests.lock().pop_front() {
                // This shutdown also satisfies a scheduled signal.
                self.scheduled.store(false, Ordering::Relaxed);
                return request;
            }
            self.request_notify.notified().await;
        }
    }

    /// Returns true if a request of a client waits and matches `filter`.
    pub fn has_request(&self, filter: impl Fn(&ShutdownRequest) -> bool) -> bool {
        self.requests.lock().iter().any(filter)
    }

    /// Cancels the scheduled shutdown and all requests that wait. Returns false if no shutdown is scheduled.
    pub fn abort(&self) -> bool {
        let mut requests = self.requests.lock();
        let was_scheduled = self.take_scheduled();
        if was_scheduled {
            requests.drain(..).for_each(ShutdownRequest::report_failure);
        }
        was_scheduled
    }

    /// Starts the time in which SHUTDOWN ABORT can cancel the shutdown.
    pub fn schedule(&self) {
        self.scheduled.store(true, Ordering::Relaxed);
    }

    pub fn is_scheduled(&self) -> bool {
        self.scheduled.load(Ordering::Relaxed)
    }

    /// Atomically clears the `scheduled` flag and returns its old value. The shutdown and SHUTDOWN ABORT both call
    /// this, and only the first caller proceeds.
    pub fn take_scheduled(&self) -> bool {
        self.scheduled.swap(false, Ordering::Relaxed)
    }
}

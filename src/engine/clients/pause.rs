//! Delays commands. CLIENT PAUSE delays them until a deadline. A failover and a shutdown of the server delay only
//! writes.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::base::clock;

/// The commands that CLIENT PAUSE delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseKind {
    Write,
    All,
}

/// What has started a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseCause {
    Client,
    Shutdown,
    Failover,
}

/// Interval at which delayed writers check if the failover or shutdown was cancelled.
const SERVER_PAUSE_MS: u64 = 20;

/// Delays commands until a deadline.
#[derive(Default)]
pub struct Pause {
    state: Mutex<PauseState>,
    /// False if there is no pause. Then `state` need not be locked.
    active: AtomicBool,
}

#[derive(Default)]
struct PauseState {
    /// Kind and deadline of CLIENT PAUSE.
    by_client: Option<(PauseKind, u64)>,
    /// True while the server shuts down. Writes are delayed, because they would be lost.
    by_shutdown: bool,
    /// End of the failover pause, as a value of [`clock::steady_ms`]. Until then, writes are delayed, because they
    /// would be lost if a replica takes over.
    by_failover_until_ms: Option<u64>,
    /// True if the shutdown no longer waits for the running migration. Valid until the server ends its pause.
    holds_migration: bool,
}

impl PauseState {
    fn is_by_server(&self) -> bool {
        self.by_shutdown || self.by_failover_until_ms.is_some_and(|until_ms| clock::steady_ms() < until_ms)
    }

    fn is_active(&self) -> bool {
        self.by_client.is_some() || self.by_shutdown || self.by_failover_until_ms.is_some()
    }
}

impl Pause {
    /// Pauses until `deadline_ms`, a value of [`clock::steady_ms`]. Never shortens or weakens a current pause.
    pub fn set(&self, kind: PauseKind, deadline_ms: u64) {
        let state = &mut self.state.lock().by_client;
        *state = Some(match *state {
            Some((old_kind, old_until_ms)) => {
                let kind = if old_kind == PauseKind::All { old_kind } else { kind };
                (kind, deadline_ms.max(old_until_ms))
            }
            None => (kind, deadline_ms),
        });
        self.active.store(true, Ordering::Release);
    }

    /// Ends the pause that clients requested.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.by_client = None;
        self.active.store(state.is_active(), Ordering::Release);
    }

    /// Returns true while a failover or a shutdown delays writes.
    pub fn is_by_server(&self) -> bool {
        self.active.load(Ordering::SeqCst) && self.state.lock().is_by_server()
    }

    /// Also delays the last step of a running migration, until the server ends its pause. The caller must wait for the
    /// batches that run now.
    pub fn hold_migration(&self) {
        self.state.lock().holds_migration = true;
    }

    /// Returns true if a running migration must not delete its keys now.
    pub fn holds_migration(&self) -> bool {
        let state = self.state.lock();
        state.holds_migration && state.is_by_server()
    }

    /// Delays writes until `until_ms`, because of a failover. `None` ends the delay. The caller must wait for the
    /// batches that run now.
    pub fn set_failover(&self, until_ms: Option<u64>) {
        let mut state = self.state.lock();
        state.holds_migration &= state.is_by_server();
        state.by_failover_until_ms = until_ms;
        self.active.store(state.is_active(), Ordering::SeqCst);
    }

    /// Starts or ends the delay of writes during a shutdown. Batches that start later see the change. The caller must
    /// wait for the batches that run now.
    pub fn set_shutdown(&self, on: bool) {
        let mut state = self.state.lock();
        state.holds_migration &= state.is_by_server();
        state.by_shutdown = on;
        // Sequentially consistent, like the global lock. So a batch either sees this value, or the caller waits for
        // the batch.
        self.active.store(state.is_active(), Ordering::SeqCst);
    }

    /// Returns which commands are delayed now, and the deadline of the delay.
    #[inline]
    pub fn current(&self) -> Option<(PauseKind, u64)> {
        if self.active.load(Ordering::SeqCst) { self.update_and_read() } else { None }
    }

    /// Returns the strongest pause: its cause, its kind, and the milliseconds until its end (0 for a shutdown).
    pub fn describe(&self) -> Option<(PauseCause, PauseKind, u64)> {
        let (kind, _) = self.current()?;
        let state = self.state.lock();
        let (cause, deadline_ms) = match (state.by_client, state.by_failover_until_ms) {
            (Some((PauseKind::All, deadline_ms)), _) => (PauseCause::Client, deadline_ms),
            _ if state.by_shutdown => (PauseCause::Shutdown, 0),
            (_, Some(deadline_ms)) => (PauseCause::Failover, deadline_ms),
            (by_client, None) => (PauseCause::Client, by_client?.1),
        };
        Some((cause, kind, deadline_ms.saturating_sub(clock::steady_ms())))
    }

    /// Ends the pauses whose deadline has passed, and returns the others as [`Pause::current`] does.
    #[cold]
    fn update_and_read(&self) -> Option<(PauseKind, u64)> {
        let (mut state, now_ms) = (self.state.lock(), clock::steady_ms());
        let is_over = |deadline_ms: u64| deadline_ms <= now_ms;
        if state.by_client.is_some_and(|(_, deadline_ms)| is_over(deadline_ms))
            || state.by_failover_until_ms.is_some_and(is_over)
        {
            state.by_client = state.by_client.filter(|(_, deadline_ms)| !is_over(*deadline_ms));
            state.by_failover_until_ms = state.by_failover_until_ms.filter(|until_ms| !is_over(*until_ms));
            self.active.store(state.is_active(), Ordering::Release);
        }
        // The server can end the delay for a shutdown or a failover early. So delayed clients check again after a short
        // time.
        let by_server = (state.by_shutdown || state.by_failover_until_ms.is_some())
            .then_some((PauseKind::Write, now_ms + SERVER_PAUSE_MS));
        state.by_client.filter(|(kind, _)| *kind == PauseKind::All || by_server.is_none()).or(by_server)
    }
}

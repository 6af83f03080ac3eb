//! Delays: reasons why the next request of a client must wait.

use std::task::Context;

use super::{Connection, Timer};
use crate::engine::clients::flag;
use crate::net::worker::WorkerShared;

/// Why requests must wait.
pub(super) enum RequestDelay {
    /// Try again after this time. `DelayReason::Throttle` lists the causes.
    Throttle(Timer),
    /// A long command uses a slot. Try again after this time. `None`: wait until it is the client's turn.
    Slots(Option<Timer>),
    /// A pause, until `deadline_ms` or until CLIENT UNPAUSE. The deadline is a value of `clock::steady_ms`.
    Pause { deadline_ms: u64, timer: Timer },
    /// MIGRATE is sending keys that the request needs. Holds the migration generation at the start of the wait. The
    /// request is retried when the generation changes.
    Migration(u64),
}

impl Connection {
    /// Returns true if requests must still wait.
    pub(super) fn is_delayed(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> bool {
        let Some(delay) = &mut self.delay else { return false };
        let worker = &mut shared.executor.worker;
        worker.refresh();
        let over = match delay {
            RequestDelay::Throttle(timer) | RequestDelay::Slots(Some(timer)) => timer.is_over(cx),
            RequestDelay::Slots(None) => self.session.slot_reservation.as_mut().is_none_or(|own| own.can_run()),
            // After CLIENT UNPAUSE, a shorter pause can remain, such as that of a failover. No client is woken when
            // that pause ends. So the request must start again, to get a timer for the earlier deadline.
            RequestDelay::Pause { deadline_ms, timer } => {
                timer.is_over(cx) || worker.engine.pause.current().is_none_or(|(_, until_ms)| until_ms < *deadline_ms)
            }
            RequestDelay::Migration(generation) => worker.engine.slots.is_migration_over(*generation),
        };
        if over {
            self.delay = None;
            self.reset_idle_time();
            self.handle.set_flag(flag::BLOCKED, false);
            return false;
        }
        true
    }
}

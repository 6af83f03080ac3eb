//! The timers of a connection. In a simulation, they follow the simulated clock.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::Sleep;

#[cfg(test)]
use crate::base::clock;

pub(super) enum Timer {
    Real(Pin<Box<Sleep>>),
    /// The simulation wakes all clients when it advances the clock.
    #[cfg(test)]
    Simulated {
        deadline_ms: u64,
    },
}

impl Timer {
    pub fn after(wait_ms: u64) -> Timer {
        #[cfg(test)]
        if let Some(now_ms) = clock::SIMULATED_MS.get() {
            return Timer::Simulated { deadline_ms: now_ms.saturating_add(wait_ms) };
        }
        Timer::Real(Box::pin(tokio::time::sleep(Duration::from_millis(wait_ms))))
    }

    /// Returns true if the time is over. Otherwise wakes the task when it is over.
    pub fn is_over(&mut self, cx: &mut Context<'_>) -> bool {
        match self {
            Timer::Real(sleep) => sleep.as_mut().poll(cx).is_ready(),
            #[cfg(test)]
            Timer::Simulated { deadline_ms } => *deadline_ms <= clock::steady_ms(),
        }
    }
}

/// Wakes the task at `deadline_ms`, a value of the same clock as `now_ms`. `None` means no deadline.
pub(super) fn wake_at(timer: &mut Option<Timer>, cx: &mut Context<'_>, deadline_ms: Option<u64>, now_ms: u64) {
    let Some(deadline_ms) = deadline_ms else { return };
    let remaining_ms = deadline_ms.saturating_sub(now_ms);
    let timer = timer.get_or_insert_with(|| Timer::after(remaining_ms));
    if timer.is_over(cx) {
        // The clock of the timer can be slightly ahead of that clock.
        *timer = Timer::after(remaining_ms.max(1));
        cx.waker().wake_by_ref();
    }
}

//! The timers of a connection. In a simulation, they follow the simulated clock.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::Sleep;

use crate::base::clock;

pub(super) struct Timer {
    /// A value of [`clock::steady_ms`].
    deadline_ms: u64,
    /// `None` in a simulation, which wakes all clients when it advances the clock.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Timer {
    pub fn after(wait_ms: u64) -> Timer {
        let now_ms = clock::steady_ms();
        Timer::at(now_ms.saturating_add(wait_ms), now_ms)
    }

    fn at(deadline_ms: u64, now_ms: u64) -> Timer {
        #[cfg(test)]
        if clock::SIMULATED_MS.get().is_some() {
            return Timer { deadline_ms, sleep: None };
        }
        let wait = Duration::from_millis(deadline_ms.saturating_sub(now_ms));
        Timer { deadline_ms, sleep: Some(Box::pin(tokio::time::sleep(wait))) }
    }

    /// Returns true if the time is over. Otherwise wakes the task when it is over.
    pub fn is_over(&mut self, cx: &mut Context<'_>) -> bool {
        match &mut self.sleep {
            Some(sleep) => sleep.as_mut().poll(cx).is_ready(),
            None => self.deadline_ms <= clock::steady_ms(),
        }
    }
}

/// Wakes the task at `deadline_ms`, or at an earlier deadline that `timer` already has. Both times are values of
/// [`clock::steady_ms`]. `None` means no deadline.
pub(super) fn wake_at(timer: &mut Option<Timer>, cx: &mut Context<'_>, deadline_ms: Option<u64>, now_ms: u64) {
    let Some(deadline_ms) = deadline_ms else { return };
    timer.take_if(|timer| timer.deadline_ms > deadline_ms);
    let timer = timer.get_or_insert_with(|| Timer::at(deadline_ms, now_ms));
    if timer.is_over(cx) {
        // The timer can end slightly before `deadline_ms`.
        *timer = Timer::at(deadline_ms.max(now_ms + 1), now_ms);
        cx.waker().wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn the_earliest_deadline_wakes_the_task() {
        let (mut timer, mut cx) = (None, Context::from_waker(Waker::noop()));
        clock::SIMULATED_MS.set(Some(1000));
        for deadline_ms in [9000, 1010, 5000] {
            wake_at(&mut timer, &mut cx, Some(deadline_ms), 1000);
        }
        for (now_ms, is_over) in [(1009, false), (1010, true)] {
            clock::SIMULATED_MS.set(Some(now_ms));
            assert_eq!(timer.as_mut().unwrap().is_over(&mut cx), is_over, "{now_ms}");
        }
    }
}

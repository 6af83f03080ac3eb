//! Limits the CPU share of background work. The work runs for short times with pauses between them, so that a worker on
//! the same core never waits long.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::base::clock::{self, Ticks};
use crate::log::checkpoint::Pacer;

/// Time after which the work pauses. A client on the same core may wait this long.
const WORK_NANOS_MAX: u64 = 60_000;
/// Maximum work time that counts for the next pause. A longer measured time means that the thread was preempted.
const BUSY_NANOS_MAX: u64 = WORK_NANOS_MAX + 200_000;
/// Maximum length of a pause, so that the work continues even with a low share.
const SLEEP_NANOS_MAX: u64 = 20_000_000;

/// Share of one CPU that the work may use, in percent. It can change while the work runs. Clones share the value.
#[derive(Clone, Debug)]
pub struct CpuShare(Arc<AtomicU64>);

impl CpuShare {
    pub fn new(percent: u64) -> CpuShare {
        CpuShare(Arc::new(AtomicU64::new(percent)))
    }

    pub fn set(&self, percent: u64) {
        self.0.store(percent.clamp(1, 100), Ordering::Relaxed);
    }

    pub(super) fn percent(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Sleeps so that the work keeps to its CPU share.
pub struct CpuSharePacer {
    share: CpuShare,
    /// End of the last pause.
    started: Ticks,
}

impl CpuSharePacer {
    pub fn new(share: CpuShare) -> CpuSharePacer {
        CpuSharePacer { share, started: clock::ticks() }
    }
}

impl Pacer for CpuSharePacer {
    #[inline]
    fn pause(&mut self) {
        let busy_nanos = clock::ticks().nanos_since(self.started);
        if busy_nanos < WORK_NANOS_MAX {
            return;
        }
        let percent = self.share.percent();
        if percent < 100 {
            let sleep_nanos = busy_nanos.min(BUSY_NANOS_MAX) * (100 - percent) / percent;
            std::thread::sleep(Duration::from_nanos(sleep_nanos.min(SLEEP_NANOS_MAX)));
        }
        self.started = clock::ticks();
    }
}

/// Runs the work at full speed while it has a core to itself. If another thread wants the core, the work keeps to its share.
pub(super) struct IdleCorePacer {
    pacer: CpuSharePacer,
    /// Number of pauses before the next check for other threads.
    pauses_left: u32,
}

impl IdleCorePacer {
    /// A longer yield means that another thread has run.
    const IDLE_YIELD_NANOS_MAX: u64 = 20_000;
    const PAUSES_ON_BUSY_CORE: u32 = 16;

    pub fn new(share: CpuShare) -> IdleCorePacer {
        IdleCorePacer { pacer: CpuSharePacer::new(share), pauses_left: 0 }
    }

    /// Like `pause`, but limits the work to its CPU share even if the core is idle.
    #[inline]
    pub fn pause_for_share(&mut self) {
        self.pacer.pause();
    }
}

impl Pacer for IdleCorePacer {
    fn pause(&mut self) {
        let now = clock::ticks();
        if now.nanos_since(self.pacer.started) < WORK_NANOS_MAX {
            return;
        }
        if let Some(pauses_left) = self.pauses_left.checked_sub(1) {
            self.pauses_left = pauses_left;
            return self.pacer.pause();
        }
        std::thread::yield_now();
        self.pacer.started = clock::ticks();
        if self.pacer.started.nanos_since(now) > Self::IDLE_YIELD_NANOS_MAX {
            self.pauses_left = Self::PAUSES_ON_BUSY_CORE;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_uses_at_most_its_cpu_share() {
        let mut pacer = CpuSharePacer::new(CpuShare::new(20));
        let (mut busy_nanos, started) = (0, clock::ticks());
        while busy_nanos < 20_000_000 {
            let before = clock::ticks();
            while clock::ticks().nanos_since(before) < 50_000 {}
            // The time in which this thread has no core is no work.
            busy_nanos += 50_000;
            pacer.pause();
        }
        let total_nanos = clock::ticks().nanos_since(started);
        assert!(total_nanos > busy_nanos * 3, "{busy_nanos} of {total_nanos}");
    }
}

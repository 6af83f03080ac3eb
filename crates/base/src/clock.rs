//! The only module that reads the time.
//!
//! | clock | use |
//! |---|---|
//! | [`unix_ms`], [`unix_us`] | times that users see or that are stored: expiry, records, LASTSAVE. It can jump |
//! | [`steady_ms`] | deadlines, timeouts and leases. It never jumps back, and counts the time in suspend |
//! | [`ticks`] | short durations and periods. It never jumps |
//! | [`raw_ticks`] | statistics of each command. It is the fastest, but can jump, for example if a virtual machine moves |

#![allow(unsafe_code)]

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

static TICKER: LazyLock<quanta::Clock> = LazyLock::new(quanta::Clock::new);

/// A value of the kernel's monotonic clock. Only differences are meaningful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticks(u64);

impl Ticks {
    /// Returns the nanoseconds from `earlier` to `self`, or zero if `earlier` is later.
    #[inline]
    pub fn nanos_since(self, earlier: Ticks) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    pub fn minus_nanos(self, nanos: u64) -> Ticks {
        Ticks(self.0.saturating_sub(nanos))
    }
}

#[inline]
pub fn ticks() -> Ticks {
    Ticks(kernel_ns(libc::CLOCK_MONOTONIC))
}

/// A value of the processor's counter. Nothing may wait for this counter.
#[derive(Clone, Copy, Debug)]
pub struct RawTicks(u64);

impl RawTicks {
    /// Returns the nanoseconds from `earlier` to `self`, or zero if the counter has jumped back.
    #[inline]
    pub fn nanos_since(self, earlier: RawTicks) -> u64 {
        TICKER.delta_as_nanos(earlier.0, self.0)
    }
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// True while this thread runs a simulated machine. Then [`raw_ticks`] always returns 0.
    pub static STOPS_RAW_TICKS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
    /// The value of [`steady_ms`] while this thread runs a simulation.
    pub static SIMULATED_MS: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
    /// The time by which [`unix_ms`] of the running machine is ahead of [`SIMULATED_MS`].
    pub static SIMULATED_SKEW_MS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

#[inline]
pub fn raw_ticks() -> RawTicks {
    #[cfg(any(test, feature = "testing"))]
    if STOPS_RAW_TICKS.get() {
        return RawTicks(0);
    }
    RawTicks(TICKER.raw())
}

/// Returns Unix time in microseconds.
pub fn unix_us() -> u64 {
    #[cfg(any(test, feature = "testing"))]
    if let Some(now_ms) = SIMULATED_MS.get() {
        return (now_ms + SIMULATED_SKEW_MS.get()) * 1000;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_micros() as u64)
}

/// Returns the local time in the format of Redis's log: `22 Nov 2026 23:00:00.123`.
pub fn log_timestamp() -> String {
    chrono::Local::now().format("%d %b %Y %H:%M:%S%.3f").to_string()
}

/// Returns Unix time in milliseconds.
#[inline]
pub fn unix_ms() -> u64 {
    unix_us() / 1000
}

/// Returns a Unix time in milliseconds that never decreases: the time of the first call plus the time since then.
/// Changes of the system clock have no effect. Time in which the machine is suspended counts, so a lease ends in time.
pub fn steady_ms() -> u64 {
    #[cfg(any(test, feature = "testing"))]
    if let Some(now_ms) = SIMULATED_MS.get() {
        return now_ms;
    }
    static START: LazyLock<(u64, u64)> = LazyLock::new(|| (unix_us(), kernel_ns(libc::CLOCK_BOOTTIME)));
    let (start_us, start_ns) = *START;
    (start_us + kernel_ns(libc::CLOCK_BOOTTIME).saturating_sub(start_ns) / 1000) / 1000
}

/// Returns true if a time service, such as NTP, adjusts the system clock. Returns `None` if the kernel does not tell.
pub fn is_synchronized() -> Option<bool> {
    // SAFETY: the structure is plain data. If all its fields are zero, the call changes no clock.
    let state = unsafe { libc::adjtimex(&mut std::mem::zeroed()) };
    (state >= 0).then_some(state != libc::TIME_ERROR)
}

/// Returns the value of a clock of the kernel in nanoseconds.
#[inline]
fn kernel_ns(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live, writable timespec.
    let outcome = unsafe { libc::clock_gettime(clock, &mut time) };
    assert_eq!(outcome, 0, "the kernel has no clock {clock}");
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

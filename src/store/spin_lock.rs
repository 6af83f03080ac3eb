//! A spin lock of one byte, for critical sections of a few hundred nanoseconds.
//!
//! Without contention, lock and unlock take 5 ns; a lock of `parking_lot` takes 10 ns. The small size leaves the rest
//! of the cache line to the slot's data. A waiting thread spins briefly and then yields the processor, so that a
//! preempted holder can run.
//!
//! The lock is not fair. If a job unlocks and locks it in a loop, a waiting thread that has yielded may never get it.
//! So such a job calls [`SpinLock::offer`] between its steps.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

const UNLOCKED: u8 = 0;
const LOCKED: u8 = 1;
/// Locked, and a thread that waits for the lock has yielded the processor.
const WANTED: u8 = 2;
/// Unlocked, and the last holder waits until another thread takes the lock. `try_lock` fails in this state.
const OFFERED: u8 = 3;
/// Number of spins before a waiting thread yields the processor.
const SPINS_MAX: u32 = 100;
const OFFER_SLEEP: Duration = Duration::from_micros(50);
/// An offer ends after this many sleeps, because the other thread may have stopped waiting.
const OFFER_SLEEPS_MAX: u32 = 100;

#[derive(Debug, Default)]
pub struct SpinLock(AtomicU8);

impl SpinLock {
    #[inline]
    pub fn try_lock(&self) -> bool {
        self.change(UNLOCKED, LOCKED)
    }

    #[inline]
    pub fn lock(&self) {
        if !self.try_lock() {
            self.wait();
        }
    }

    /// Takes the lock. While another thread holds the lock, calls `keep_waiting` repeatedly. If `keep_waiting` returns
    /// false, stops waiting. Returns true if the lock was taken.
    #[inline]
    pub fn try_lock_while(&self, keep_waiting: impl FnMut() -> bool) -> bool {
        self.try_lock() || self.wait_while(keep_waiting)
    }

    /// Returns true if any thread holds the lock now.
    #[inline]
    pub fn is_locked(&self) -> bool {
        matches!(self.0.load(Ordering::Relaxed), LOCKED | WANTED)
    }

    /// Returns true if another thread has failed to get the lock by spinning, since the holder took it. That thread
    /// probably still waits, so the holder can call [`SpinLock::offer`] after it unlocks.
    #[inline]
    pub fn is_wanted(&self) -> bool {
        self.0.load(Ordering::Relaxed) == WANTED
    }

    /// Releases the lock. Only the holder may call this.
    #[inline]
    pub fn unlock(&self) {
        self.0.store(UNLOCKED, Ordering::Release);
    }

    /// Reserves the lock for a waiting thread, and sleeps until such a thread takes it, but only for some milliseconds.
    /// The caller has just released the lock.
    #[cold]
    pub fn offer(&self) {
        if !self.change(UNLOCKED, OFFERED) {
            return;
        }
        for _ in 0..OFFER_SLEEPS_MAX {
            std::thread::sleep(OFFER_SLEEP);
            if self.0.load(Ordering::Relaxed) != OFFERED {
                return;
            }
        }
        self.change(OFFERED, UNLOCKED);
    }

    #[inline]
    fn change(&self, from: u8, to: u8) -> bool {
        self.0.compare_exchange(from, to, Ordering::Acquire, Ordering::Relaxed).is_ok()
    }

    fn wait(&self) {
        self.wait_while(|| true);
    }

    #[cold]
    fn wait_while(&self, mut keep_waiting: impl FnMut() -> bool) -> bool {
        let mut spins = 0;
        loop {
            match self.0.load(Ordering::Relaxed) {
                free @ (UNLOCKED | OFFERED) => {
                    if self.change(free, LOCKED) {
                        return true;
                    }
                }
                _ if spins < SPINS_MAX => {
                    spins += 1;
                    std::hint::spin_loop();
                }
                _ if !keep_waiting() => return false,
                state => {
                    if state == WANTED || self.change(LOCKED, WANTED) {
                        std::thread::yield_now();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_thread_marks_the_lock_and_takes_an_offer() {
        let lock = SpinLock::default();
        lock.lock();
        let mut calls = 0;
        let is_taken = lock.try_lock_while(|| {
            calls += 1;
            assert_eq!(lock.is_wanted(), calls > 1);
            if calls == 3 {
                lock.0.store(OFFERED, Ordering::Release);
            }
            calls < 5
        });
        assert!(is_taken && lock.is_locked() && !lock.is_wanted());
    }

    #[test]
    fn an_offer_ends_if_nobody_takes_it_and_never_releases_another_holder() {
        let lock = SpinLock::default();
        lock.offer();
        assert!(lock.try_lock());
        lock.offer();
        assert!(!lock.try_lock());
    }
}

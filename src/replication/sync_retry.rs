//! Decides when a replica asks for a full sync again, after it could not store or load the last one.
//!
//! Each full sync costs the primary a snapshot, and the next one usually fails in the same way. So the pauses grow.

use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Minimum growth of the free disk space that ends a pause. Smaller changes are normal while a log is written.
const FREED_BYTES_MIN: u64 = 8 << 20;

/// The reason why a replica could not use a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncFault {
    /// The snapshot did not fit on the disk.
    DiskFull,
    /// Any other reason, for example a value of an unknown type.
    NotLoaded,
}

/// The pause after a failed full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncPause {
    pub length: Duration,
    /// Free disk space at the start of the pause. `None` after the pause has ended.
    free_bytes: Option<u64>,
}

impl SyncPause {
    /// Returns the pause after a fault. `previous` is the last pause, if no sync has succeeded since.
    pub fn after(fault: SyncFault, previous: Option<SyncPause>, free_bytes: u64) -> SyncPause {
        let length = match fault {
            SyncFault::DiskFull => PAUSE_MAX,
            SyncFault::NotLoaded => previous.map_or(FIRST_PAUSE, |previous| PAUSE_MAX.min(previous.length * 2)),
        };
        SyncPause { length, free_bytes: Some(free_bytes) }
    }

    /// Ends the pause, because the next attempt begins. Keeps `length`, from which the next pause is computed.
    pub fn end(&mut self) {
        self.free_bytes = None;
    }

    /// Returns true if the replica may try again. It does so at once if the disk has much more space than before.
    pub fn is_over(self, elapsed: Duration, free_bytes: u64) -> bool {
        self.free_bytes.is_none_or(|before| {
            elapsed >= self.length || free_bytes.saturating_sub(before) >= FREED_BYTES_MIN.max(before / 4)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_minute() {
        let next = |previous| Some(SyncPause::after(SyncFault::NotLoaded, previous, 0));
        let pauses = std::iter::successors(next(None), |pause| next(Some(*pause)));
        assert_eq!(pauses.take(7).map(|pause| pause.length.as_secs()).collect::<Vec<_>>(), [2, 4, 8, 16, 32, 60, 60]);
    }

    #[test]
    fn free_space_ends_a_pause() {
        let pause = SyncPause::after(SyncFault::DiskFull, None, 100 << 20);
        assert!(!pause.is_over(Duration::from_secs(59), 110 << 20));
        assert!(pause.is_over(Duration::ZERO, 125 << 20) && pause.is_over(PAUSE_MAX, 0));
    }
}

//! Keeps two nodes of a cluster from changing the definitions at the same time. This is a form of Paxos.
//!
//! A change chooses a new [`Version`], its *ballot*. Each primary gives it a promise, and shows its definitions. If a
//! majority has done so, the change builds on the newest of these definitions, and stores its result with the ballot as
//! its version. A primary refuses this result if it has promised a higher ballot meanwhile. So a change that a majority
//! has stored is part of each result with a higher version.
//!
//! A promise also blocks other ballots for [`LEASE_MS`]. So other changes normally wait instead of failing.

use super::Version;

/// If a change takes longer, another one can take its place.
const LEASE_MS: u64 = 4000;

/// The promise of one primary. It is only in memory.
#[derive(Debug, Default)]
pub struct Promise {
    ballot: Version,
    /// Until this time, no other ballot gets a promise.
    lease_end_ms: u64,
}

impl Promise {
    /// Tries to give or extend a promise. Returns the ballot that has it afterwards. `now_ms` is from a steady clock.
    pub fn request(&mut self, ballot: Version, now_ms: u64) -> Version {
        if ballot == self.ballot || ballot > self.ballot && now_ms >= self.lease_end_ms {
            *self = Promise { ballot, lease_end_ms: now_ms + LEASE_MS };
        }
        self.ballot
    }

    /// Returns true if this ballot has the promise, and its time is not over. Later, the other primaries can have stored
    /// another change without this one.
    pub fn is_held_by(&self, ballot: Version, now_ms: u64) -> bool {
        ballot == self.ballot && now_ms < self.lease_end_ms
    }

    /// Ends the change of a ballot. If it returns true, the caller must store the result before the next request.
    pub fn finish(&mut self, ballot: Version) -> bool {
        if ballot == self.ballot {
            self.lease_end_ms = 0;
        }
        ballot == self.ballot
    }
}

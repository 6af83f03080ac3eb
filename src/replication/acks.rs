//! Decides when a reply that waits for `replica-acks` may be sent.
//!
//! ```text
//! Closed --this server becomes a primary--> Open --enough replicas acknowledge--> Open, with a higher offset
//!    ^                                        |
//!    +---- it becomes a replica, or its stream is turned off: the term ends
//! ```
//! A *term* is a period in which this server writes its own stream, as a primary. Offsets of different terms cannot be
//! compared.

use std::sync::atomic::{AtomicU64, Ordering};

/// The first word of the error for a reply whose data too few replicas have.
pub const NO_ACKS_CODE: &str = "NOACKS";

/// The part of the stream on which a reply depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    pub term: u64,
    pub offset: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckStatus {
    Acknowledged,
    Pending,
    /// The term has ended without the acknowledgement. The next primary may have the changes or not.
    Unknown,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum TermState {
    /// The server is not a primary, and ignores acknowledgements. A reply from this period belongs to the next term.
    #[default]
    Closed,
    /// The term runs. The value is the offset that enough replicas have, or `None` before the first acknowledgement.
    Open(Option<u64>),
}

/// The offset that enough replicas have acknowledged. It never decreases in a term, even if the replicas disconnect.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watermark {
    term: u64,
    state: TermState,
    /// The last acknowledged offset of an earlier term.
    earlier: Option<Dependency>,
}

impl Watermark {
    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn offset(&self) -> Option<u64> {
        match self.state {
            TermState::Closed => None,
            TermState::Open(offset) => offset,
        }
    }

    pub fn begin_term(&mut self) {
        if self.state == TermState::Closed {
            self.state = TermState::Open(None);
        }
    }

    pub fn end_term(&mut self) {
        self.earlier = self.offset().map(|offset| Dependency { term: self.term, offset }).or(self.earlier);
        (self.term, self.state) = (self.term + 1, TermState::Closed);
    }

    pub fn advance(&mut self, offset: u64) {
        if let TermState::Open(acknowledged) = &mut self.state {
            *acknowledged = Some(offset).max(*acknowledged);
        }
    }

    pub fn status(&self, Dependency { term, offset }: Dependency) -> AckStatus {
        assert!(term <= self.term, "terms only increase");
        if term == self.term {
            if self.offset() >= Some(offset) { AckStatus::Acknowledged } else { AckStatus::Pending }
        } else if self.earlier.is_some_and(|earlier| earlier.term == term && earlier.offset >= offset) {
            AckStatus::Acknowledged
        } else {
            AckStatus::Unknown
        }
    }
}

/// Decides when a primary sends `REPLCONF GETACK`. One request serves all earlier writes of all workers.
#[derive(Default)]
pub struct AckRequests {
    /// The lowest offset for which the stream has no request yet.
    unrequested: AtomicU64,
}

impl AckRequests {
    pub fn begin_term(&self) {
        self.unrequested.store(0, Ordering::Relaxed);
    }

    /// Returns true if the caller must append a `REPLCONF GETACK`, because no earlier one covers `offset`. `stream_end`
    /// returns the end of the stream, or `None` if the stream must not grow.
    #[inline]
    pub fn claim(&self, offset: u64, stream_end: impl FnOnce() -> Option<u64>) -> bool {
        if offset < self.unrequested.load(Ordering::Relaxed) {
            return false;
        }
        let Some(end) = stream_end() else { return false };
        self.unrequested.fetch_max(end + 1, Ordering::Relaxed);
        true
    }
}

/// Returns the highest offset that `count` replicas have. `offsets` has one entry for each replica.
pub fn offset_of_enough(offsets: &mut [u64], count: usize) -> Option<u64> {
    offsets.sort_unstable();
    offsets.get(offsets.len().checked_sub(count)?).copied()
}

#[cfg(test)]
mod tests {
    use super::AckStatus::{Acknowledged, Pending, Unknown};
    use super::*;

    fn statuses<const N: usize>(watermark: &Watermark, term: u64, offsets: [u64; N]) -> [AckStatus; N] {
        offsets.map(|offset| watermark.status(Dependency { term, offset }))
    }

    #[test]
    fn an_acknowledgement_counts_only_in_its_term() {
        let mut watermark = Watermark::default();
        watermark.advance(50);
        watermark.begin_term();
        assert_eq!(statuses(&watermark, 0, [0, 50]), [Pending, Pending]);
        watermark.advance(10);
        watermark.advance(5);
        assert_eq!(statuses(&watermark, 0, [10, 11]), [Acknowledged, Pending]);
        watermark.end_term();
        watermark.end_term();
        watermark.begin_term();
        assert_eq!(statuses(&watermark, 2, [0]), [Pending]);
        watermark.advance(20);
        assert_eq!(statuses(&watermark, 0, [10, 11]), [Acknowledged, Unknown]);
        assert_eq!(statuses(&watermark, 1, [0]), [Unknown]);
        assert_eq!(statuses(&watermark, 2, [20, 21]), [Acknowledged, Pending]);
    }

    #[test]
    fn the_fastest_replicas_count() {
        assert_eq!(
            [1, 2, 3, 4].map(|count| offset_of_enough(&mut [5, 9, 7], count)),
            [Some(9), Some(7), Some(5), None]
        );
    }

    #[test]
    fn one_request_serves_all_earlier_writes_of_its_term() {
        let requests = AckRequests::default();
        assert!(!requests.claim(10, || None));
        assert_eq!(
            [10, 5, 20, 21].map(|offset| requests.claim(offset, || Some(offset.max(20)))),
            [true, false, false, true]
        );
        requests.begin_term();
        assert!(requests.claim(5, || Some(5)));
    }
}

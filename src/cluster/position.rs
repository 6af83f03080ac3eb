//! Positions in the replication stream, and what a replica knows about the origin of its data.
//!
//! A primary takes a new replication id at each start and each promotion. Offsets with different ids belong to
//! different histories, so they cannot be compared. Therefore a position has no order, only [`Position::covers`].

use std::fmt;

pub use crate::replication::link_to_primary::ShardData;

/// The name of one history of the replication stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ReplicationId([u8; ReplicationId::BYTES]);

impl ReplicationId {
    pub const BYTES: usize = 40;

    /// Returns `None` unless `text` has exactly 40 letters and digits.
    pub fn parse(text: &[u8]) -> Option<ReplicationId> {
        let bytes: [u8; ReplicationId::BYTES] = text.try_into().ok()?;
        bytes.iter().all(u8::is_ascii_alphanumeric).then_some(ReplicationId(bytes))
    }

    pub fn as_bytes(&self) -> &[u8; ReplicationId::BYTES] {
        &self.0
    }
}

impl fmt::Debug for ReplicationId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.0.escape_ascii())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub id: ReplicationId,
    pub offset: u64,
}

impl Position {
    /// Returns true if a server at this position has all changes up to `other`.
    pub fn covers(self, other: Position) -> bool {
        self.id == other.id && self.offset >= other.offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_covers_only_its_own_history() {
        let at = |letter: u8, offset| Position { id: ReplicationId::parse(&[letter; 40]).unwrap(), offset };
        assert!(at(b'a', 10).covers(at(b'a', 10)) && at(b'a', 11).covers(at(b'a', 10)));
        assert!(!at(b'a', 9).covers(at(b'a', 10)) && !at(b'a', 1000).covers(at(b'b', 0)));
        assert_eq!([&[b'a'; 39][..], &[b' '; 40]].map(ReplicationId::parse), [None, None]);
    }
}

//! The replication ids of a data set. If two servers have the same id, their replication streams have the same bytes at
//! the same offsets.

use std::ops::RangeInclusive;

use crate::base::random;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationIds {
    pub current: String,
    /// The previous id, and the offset up to which it is valid.
    pub previous: Option<(String, u64)>,
}

/// The point at which a replica wants to continue: a replication id, and the offset up to which it has the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResumePoint<'a> {
    pub replication_id: &'a [u8],
    pub offset: Option<u64>,
}

impl Default for ReplicationIds {
    /// Creates a new random id.
    fn default() -> ReplicationIds {
        ReplicationIds { current: random::hex_id(20), previous: None }
    }
}

impl ReplicationIds {
    /// Replaces the current id. The old id stays valid up to `offset`.
    pub fn replace_id(&mut self, id: String, offset: u64) {
        let before = std::mem::replace(&mut self.current, id);
        self.previous = Some((before, offset));
    }

    /// Returns the start offset for a partial sync, or `None` if the replica needs a full sync. `available` is the
    /// range of offsets in the backlog.
    pub fn resume_offset(&self, requested: ResumePoint<'_>, available: Option<RangeInclusive<u64>>) -> Option<u64> {
        let offset = requested.offset.filter(|offset| available.is_some_and(|range| range.contains(offset)))?;
        let is_same = requested.replication_id == self.current.as_bytes();
        let was_same = self
            .previous
            .as_ref()
            .is_some_and(|(id, until)| requested.replication_id == id.as_bytes() && offset <= *until);
        (is_same || was_same).then_some(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_continues_if_the_backlog_has_the_rest() {
        let mut ids = ReplicationIds { current: "abc".into(), previous: None };
        let resume_point = |id: &'static str, offset| ResumePoint { replication_id: id.as_bytes(), offset };
        for (id, offset, expected) in [
            ("abc", Some(10), Some(10)),
            ("abc", Some(20), Some(20)),
            ("abc", Some(9), None),
            ("abc", Some(21), None),
            ("abc", None, None),
            ("other", Some(15), None),
        ] {
            assert_eq!(ids.resume_offset(resume_point(id, offset), Some(10..=20)), expected, "{id} {offset:?}");
        }
        assert_eq!(ids.resume_offset(resume_point("abc", Some(0)), None), None);
        ids.replace_id("def".into(), 15);
        for (id, offset, expected) in [
            ("abc", Some(15), Some(15)),
            ("abc", Some(16), None),
            ("abc", Some(9), None),
            ("def", Some(20), Some(20)),
            ("def", Some(10), Some(10)),
        ] {
            assert_eq!(ids.resume_offset(resume_point(id, offset), Some(10..=20)), expected, "{id} {offset:?}");
        }
        assert_ne!(ReplicationIds::default().current, ReplicationIds::default().current);
    }
}

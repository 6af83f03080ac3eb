//! The replication ids of a data set. If two servers have the same id, their replication streams have the same bytes at
//! the same offsets.
//!
//! Only one process ever adds bytes under an id. So a primary takes a new id at each start and each promotion. Its
//! earlier ids stay valid up to the offsets where they ended. A replica learns these offsets from its primary, so they
//! can be after the end of its own stream.

use std::ops::RangeInclusive;

use super::history::{History, StreamPoint};
use super::psync::Exactness;
use crate::base::random;

/// Maximum number of earlier ids. A replica can miss this many starts and promotions of its primary.
pub(super) const EARLIER_IDS_MAX: usize = 8;
const ID_BYTES: usize = 40;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationIds {
    current: String,
    /// True if this server has made the current id at its start, and no replica has got it.
    is_provisional: bool,
    /// Each earlier id with the offset up to which it is valid. The oldest is first.
    earlier: Vec<(String, u64)>,
}

/// The point at which a replica wants to continue: a replication id, and the offset up to which it has the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResumePoint<'a> {
    pub replication_id: &'a [u8],
    pub offset: Option<u64>,
}

pub fn is_replication_id(id: &str) -> bool {
    id.len() == ID_BYTES && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl Default for ReplicationIds {
    /// Creates a new random id.
    fn default() -> ReplicationIds {
        ReplicationIds { current: random::hex_id(ID_BYTES / 2), is_provisional: false, earlier: Vec::new() }
    }
}

impl ReplicationIds {
    /// Returns the ids of a replica after a full sync.
    pub fn of_primary(id: &str) -> ReplicationIds {
        ReplicationIds { current: id.to_owned(), is_provisional: false, earlier: Vec::new() }
    }

    /// Returns the ids of a replica after a rewind.
    pub fn of_history(history: &History) -> ReplicationIds {
        assert!(history.earlier.len() <= EARLIER_IDS_MAX, "the ids must fit into their file");
        let earlier = history.earlier.iter().map(|point| (point.id.clone(), point.offset)).collect();
        ReplicationIds { earlier, ..ReplicationIds::of_primary(&history.end.id) }
    }

    pub fn current(&self) -> &str {
        &self.current
    }

    /// Returns the last earlier id, and the offset up to which it is valid.
    pub fn previous(&self) -> Option<(&str, u64)> {
        self.earlier.last().map(|(id, until)| (id.as_str(), *until))
    }

    /// Returns the history of a stream that ends at the offset `end`.
    pub fn history(&self, end: u64) -> History {
        let earlier = self.earlier.iter().map(|(id, until)| StreamPoint { id: id.clone(), offset: *until }).collect();
        History { earlier, end: StreamPoint { id: self.current.clone(), offset: end } }
    }

    /// Like [`ReplicationIds::history`], without the bytes of an id that no replica has got.
    pub fn shared_history(&self, end: u64) -> History {
        let mut history = self.history(end);
        if let Some(shared) = history.earlier.pop_if(|_| self.is_provisional) {
            history.end = shared;
        }
        history
    }

    fn replace(&mut self, id: String, offset: u64, is_provisional: bool) {
        if self.earlier.len() == EARLIER_IDS_MAX {
            self.earlier.remove(0);
        }
        // From `offset` on, the stream belongs to the new id. So no earlier id is valid after this offset.
        self.earlier.iter_mut().for_each(|(_, until)| *until = offset.min(*until));
        self.earlier.push((std::mem::replace(&mut self.current, id), offset));
        self.is_provisional = is_provisional;
    }

    /// Takes the new id of the primary, from `offset` on.
    pub fn follow(&mut self, id: &str, offset: u64) {
        self.replace(id.to_owned(), offset, false);
    }

    /// Adds the earlier ids of the primary, if it has the same current id. A replica that lags may not know all of
    /// these ids, or the offsets at which they end. It would then find a branch too early, and discard shared writes.
    pub fn learn(&mut self, primary: &History) {
        if primary.end.id != self.current {
            return;
        }
        for StreamPoint { id, offset } in &primary.earlier {
            let known = self.earlier.iter().rposition(|(known, _)| known == id).map(|at| self.earlier.remove(at).1);
            self.earlier.push((id.clone(), known.unwrap_or(0).max(*offset)));
        }
        self.earlier.drain(..self.earlier.len().saturating_sub(EARLIER_IDS_MAX));
    }

    /// Takes a new random id, from `offset` on.
    pub fn branch(&mut self, offset: u64) {
        self.replace(ReplicationIds::default().current, offset, false);
    }

    /// Takes a new random id for a replica that becomes a primary. `end` is the end of its stream.
    pub fn promote(&mut self, end: u64, exactness: Exactness) {
        match exactness {
            Exactness::Exact => self.branch(end),
            // Other servers with the old ids have other data. So they must not continue or rewind from here.
            Exactness::Inexact => *self = ReplicationIds::default(),
        }
    }

    /// Like [`ReplicationIds::branch`], for a server that starts as a primary. It may soon learn that it is a replica.
    pub fn branch_at_start(&mut self, offset: u64) {
        let id = ReplicationIds::default().current;
        if self.is_provisional {
            // No replica has the old id. So the previous id stays the last one that a replica can have.
            self.current = id;
        } else {
            self.replace(id, offset, true);
        }
    }

    /// Returns to the id from before the start, if the new id has no bytes and no replica knows it. `end` is the end of
    /// the stream. All changes of a primary are in its stream, so the data set is then still that of the old id.
    pub fn undo_unused_branch(&mut self, end: u64) {
        if let Some((id, _)) = self.earlier.pop_if(|(_, until)| self.is_provisional && *until == end) {
            (self.current, self.is_provisional) = (id, false);
        }
    }

    /// Records that a replica gets the current id.
    pub fn share(&mut self) {
        self.is_provisional = false;
    }

    /// Returns the start offset for a partial sync, or `None` if the replica needs a full sync. `available` is the
    /// range of offsets in the backlog.
    pub fn resume_offset(&self, requested: ResumePoint<'_>, available: Option<RangeInclusive<u64>>) -> Option<u64> {
        let offset = requested.offset.filter(|offset| available.is_some_and(|range| range.contains(offset)))?;
        (offset <= self.end_of(requested.replication_id)?).then_some(offset)
    }

    /// Returns the offset up to which an id is valid, or `None` if it is unknown. The current id has no end.
    pub fn end_of(&self, id: &[u8]) -> Option<u64> {
        let earlier = self.earlier.iter().rfind(|(earlier, _)| earlier.as_bytes() == id).map(|(_, until)| *until);
        if id == self.current.as_bytes() { Some(u64::MAX) } else { earlier }
    }

    /// Returns the ids as text, with one line for each id. See `docs/disk-format.md`.
    pub fn encode(&self) -> Vec<u8> {
        let earlier = self.earlier.iter().map(|(id, until)| format!("{id} {until}\n"));
        let current = format!("{} {}\n", self.current, u8::from(!self.is_provisional));
        earlier.chain([current]).collect::<String>().into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Option<ReplicationIds> {
        let parse = |line: &str| {
            let (id, number) = line.split_once(' ').filter(|(id, _)| is_replication_id(id))?;
            Some((id.to_owned(), number.parse::<u64>().ok()?))
        };
        let mut earlier: Vec<_> = str::from_utf8(bytes).ok()?.lines().map(parse).collect::<Option<_>>()?;
        let (current, is_final) = earlier.pop()?;
        (earlier.len() <= EARLIER_IDS_MAX).then_some(ReplicationIds { current, is_provisional: is_final == 0, earlier })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resume_offset(ids: &ReplicationIds, id: &str, offset: u64) -> Option<u64> {
        ids.resume_offset(ResumePoint { replication_id: id.as_bytes(), offset: Some(offset) }, Some(10..=20))
    }

    #[test]
    fn a_replica_continues_if_the_backlog_has_the_rest() {
        let mut ids = ReplicationIds::of_primary("abc");
        for (id, offset, continues) in
            [("abc", 10, true), ("abc", 20, true), ("abc", 9, false), ("abc", 21, false), ("other", 15, false)]
        {
            assert_eq!(resume_offset(&ids, id, offset), continues.then_some(offset), "{id} {offset}");
        }
        assert_eq!(ids.resume_offset(ResumePoint { replication_id: b"abc", offset: None }, Some(10..=20)), None);
        assert_eq!(ids.resume_offset(ResumePoint { replication_id: b"abc", offset: Some(0) }, None), None);
        ids.follow("def", 15);
        ids.follow("ghi", 17);
        for (id, offset, continues) in [
            ("abc", 15, true),
            ("abc", 16, false),
            ("abc", 9, false),
            ("def", 17, true),
            ("def", 18, false),
            ("ghi", 20, true),
            ("ghi", 10, true),
        ] {
            assert_eq!(resume_offset(&ids, id, offset), continues.then_some(offset), "{id} {offset}");
        }
        assert_ne!(ReplicationIds::default().current, ReplicationIds::default().current);
    }

    #[test]
    fn a_replica_learns_the_ids_that_it_has_missed() {
        let (mut primary, mut replica) = (ReplicationIds::of_primary("abc"), ReplicationIds::of_primary("abc"));
        primary.follow("def", 14);
        primary.follow("ghi", 18);
        replica.learn(&primary.history(20));
        assert_eq!(replica, ReplicationIds::of_primary("abc"), "the current ids differ");
        replica.follow("ghi", 12);
        replica.learn(&primary.history(20));
        assert_eq!(replica, primary);

        replica.branch(16);
        let ends = ["abc", "def", "ghi"].map(|id| replica.end_of(id.as_bytes()));
        assert_eq!(ends, [14, 16, 16].map(Some), "a promotion ends all ids");
    }

    #[test]
    fn only_an_exact_copy_keeps_its_ids_at_a_promotion() {
        for (exactness, end) in [(Exactness::Exact, Some(15)), (Exactness::Inexact, None)] {
            let mut ids = ReplicationIds::of_primary("abc");
            ids.promote(15, exactness);
            assert_eq!(ids.end_of(b"abc"), end);
        }
    }

    #[test]
    fn a_branch_is_undone_only_without_bytes_and_replicas() {
        let original = ReplicationIds::of_primary("abc");
        let mut ids = original.clone();
        (0..20).for_each(|_| ids.branch_at_start(15));
        assert_eq!(ids.previous(), Some(("abc", 15)));
        let (mut written, mut shared) = (ids.clone(), ids.clone());
        written.undo_unused_branch(16);
        shared.share();
        shared.undo_unused_branch(15);
        assert_eq!([written.current(), shared.current()], [ids.current(); 2]);
        ids.undo_unused_branch(15);
        assert_eq!(ids, original);
        ids.branch(15);
        ids.undo_unused_branch(15);
        assert_ne!(ids.current(), "abc", "a promotion is final");
    }

    #[test]
    fn writes_that_no_replica_has_got_are_not_shared_after_any_number_of_starts() {
        let mut ids = ReplicationIds::of_primary("abc");
        (15..35).for_each(|offset| ids.branch_at_start(offset));
        assert_eq!(ids.shared_history(40), ReplicationIds::of_primary("abc").history(15));
        ids.share();
        assert_eq!(ids.shared_history(40), ids.history(40));
    }

    #[test]
    fn the_last_ids_are_stored() {
        let mut ids = ReplicationIds::default();
        for offset in u64::MAX - 20..u64::MAX {
            assert_eq!(ReplicationIds::decode(&ids.encode()).as_ref(), Some(&ids));
            ids.branch(offset);
        }
        assert_eq!(ids.earlier.len(), EARLIER_IDS_MAX);
        for text in ["", "abc 1\n", &format!("{} x\n", ids.current), &format!("{} 1\n", ids.current).repeat(10)] {
            assert_eq!(ReplicationIds::decode(text.as_bytes()), None, "{text}");
        }
    }
}

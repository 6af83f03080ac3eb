//! Remembers which commands in the stream of a primary remove expired or evicted data.
//!
//! In the stream, such a command equals the DEL or HDEL of a client. But the file of discarded writes must leave it
//! out, because the key can be in use on the new primary. The notes are only in memory. A note is dropped when all
//! connected replicas have its command. Several mutexes guard the notes, each for a part of the slots.

use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::base::key_slot::SlotId;
use crate::store::DbIndex;

const PART_COUNT: usize = 16;
/// If a part has this many notes, a new note replaces the oldest one. All parts together need at most 4 MB.
const PART_NOTES_MAX: usize = 16 << 10;

/// A note of one expiry or eviction. It refers to the first command with this digest at or after this offset.
#[derive(Clone, Copy)]
struct Note {
    offset: u64,
    digest: u64,
}

/// The notes of one part, oldest first. Each part has its own cache lines.
#[derive(Default)]
#[repr(align(128))]
struct Part(Mutex<VecDeque<Note>>);

#[derive(Default)]
pub struct OwnRemovals([Part; PART_COUNT]);

/// The offsets of the notes for each digest, in ascending order.
pub struct RemovalFinder(HashMap<u64, VecDeque<u64>>);

fn digest_of(database: DbIndex, arguments: &[&[u8]]) -> u64 {
    arguments.iter().fold(database.into(), |digest, argument| xxh3_64_with_seed(argument, digest))
}

impl OwnRemovals {
    /// Notes a removal before the stream gets it. `offset` is the end of the stream. The caller holds the lock of the
    /// slot until the stream has the command, so no client can remove the same key in between.
    pub fn add(&self, offset: u64, slot: SlotId, database: DbIndex, arguments: &[&[u8]]) {
        let note = Note { offset, digest: digest_of(database, arguments) };
        let mut notes = self.0[slot.index() % PART_COUNT].0.lock();
        if notes.len() == PART_NOTES_MAX {
            notes.pop_front();
        }
        notes.push_back(note);
    }

    /// Drops the oldest notes while their offset is below `offset`.
    pub(super) fn forget_before(&self, offset: u64) {
        for part in &self.0 {
            let mut notes = part.0.lock();
            while notes.pop_front_if(|note| note.offset < offset).is_some() {}
            let kept = 2 * notes.len();
            notes.shrink_to(kept);
        }
    }

    /// Returns a finder for the commands from `offset` on.
    pub fn finder_from(&self, offset: u64) -> RemovalFinder {
        let mut offsets = HashMap::<u64, VecDeque<u64>>::new();
        for part in &self.0 {
            for note in part.0.lock().iter().filter(|note| note.offset >= offset) {
                offsets.entry(note.digest).or_default().push_back(note.offset);
            }
        }
        RemovalFinder(offsets)
    }
}

impl RemovalFinder {
    /// Returns true if the command at `offset` is an expiry or an eviction. The offsets of the calls must ascend.
    pub fn is_own_removal(&mut self, offset: u64, database: DbIndex, arguments: &[&[u8]]) -> bool {
        let is_removal = matches!(arguments, [b"DEL" | b"HDEL", ..]);
        let noted = if is_removal { self.0.get_mut(&digest_of(database, arguments)) } else { None };
        noted.is_some_and(|noted| noted.pop_front_if(|first| *first <= offset).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEL: &[&[u8]] = &[b"DEL", b"key"];

    #[test]
    fn a_note_names_only_the_next_equal_command() {
        let removals = OwnRemovals::default();
        [10, 100, 200].into_iter().for_each(|offset| removals.add(offset, SlotId::of_key(b"key"), 1, DEL));
        let mut finder = removals.finder_from(50);
        assert!(!finder.is_own_removal(100, 1, &[b"DEL", b"other"]));
        let commands = [(60, 1), (110, 0), (120, 1), (150, 1), (200, 1), (300, 1)];
        let found = commands.map(|(offset, database)| finder.is_own_removal(offset, database, DEL));
        assert_eq!(found, [false, false, true, false, true, false]);
    }

    #[test]
    fn old_notes_are_dropped() {
        let (removals, count) = (OwnRemovals::default(), PART_NOTES_MAX as u64 + 1);
        (0..count).for_each(|offset| removals.add(offset, SlotId::of_key(b"key"), 0, DEL));
        let is_noted = |offset| removals.finder_from(offset).is_own_removal(offset, 0, DEL);
        assert_eq!([0, 1].map(is_noted), [false, true]);
        removals.forget_before(count - 1);
        assert_eq!([count - 2, count - 1].map(is_noted), [false, true]);
    }
}

//! A group of readers, one for each thread. All readers see their slots as they were at the same moment.

use std::io;

use super::{KeyEncoder, LiveReader};
use crate::base::key_slot::SlotId;
use crate::store::keyspace::{Change, SlotObserver};
use crate::store::{Keyspace, SlotGuard};

/// Number of consecutive slots that belong to one reader. It is small, so that all readers have work even if this node
/// owns only one range of slots.
const SLOTS_PER_TURN: usize = 16;

/// Readers that become observers together. Each slot belongs to one of them.
pub struct ReaderGroup(Vec<LiveReader>);

fn reader_of(slot: SlotId, reader_count: usize) -> usize {
    slot.index() / SLOTS_PER_TURN % reader_count
}

impl ReaderGroup {
    /// Creates `reader_count` readers for these slots, which must ascend.
    pub fn new(
        keyspace: &Keyspace,
        slots: impl Iterator<Item = SlotId> + Clone,
        reader_count: usize,
        new_encoder: impl Fn() -> Box<dyn KeyEncoder>,
    ) -> ReaderGroup {
        let new_reader = |index| {
            let own_slots = slots.clone().filter(|slot| reader_of(*slot, reader_count) == index);
            LiveReader::of_slots(keyspace, own_slots, new_encoder(), reader_count)
        };
        ReaderGroup((0..reader_count).map(new_reader).collect())
    }

    /// Lets all reads fail. Changes then no longer wait for these readers.
    pub fn abandon(&self) {
        self.iter().for_each(|reader| reader.output.spool.fail(io::ErrorKind::Interrupted.into()));
    }

    pub fn iter(&self) -> std::slice::Iter<'_, LiveReader> {
        self.0.iter()
    }
}

impl SlotObserver for ReaderGroup {
    fn before_change(&self, id: SlotId, slot: &mut SlotGuard<'_>, change: &Change) {
        self.0[reader_of(id, self.0.len())].before_change(id, slot, change);
    }
}

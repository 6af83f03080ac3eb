//! Counters of each slot, for CLUSTER SLOT-STATS. All threads write them.

use std::sync::OnceLock;

use super::counter::SharedCounter;
use crate::base::key_slot::{SLOT_COUNT, SlotId};

/// Run time and network traffic of the requests for one slot.
#[derive(Debug, Default)]
pub struct SlotUsage {
    pub run_time_ns: SharedCounter,
    pub input_bytes: SharedCounter,
    pub output_bytes: SharedCounter,
}

/// The counters of all slots. They need 384 KiB, so they are allocated when they are first used.
#[derive(Debug, Default)]
pub struct SlotUsages(OnceLock<Box<[SlotUsage]>>);

impl SlotUsages {
    pub fn of(&self, slot: SlotId) -> &SlotUsage {
        let usages = self.0.get_or_init(|| (0..SLOT_COUNT).map(|_| SlotUsage::default()).collect());
        &usages[slot.index()]
    }

    pub fn reset(&self, slots: impl Iterator<Item = SlotId>) {
        let Some(usages) = self.0.get() else { return };
        for slot in slots {
            let SlotUsage { run_time_ns, input_bytes, output_bytes } = &usages[slot.index()];
            [run_time_ns, input_bytes, output_bytes].into_iter().for_each(SharedCounter::reset);
        }
    }
}

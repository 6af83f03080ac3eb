//! Threads that prepare the new records of small slots, ahead of the thread of the checkpoint.
//!
//! The helpers take turns with groups of slots. Each one fills two parcels alternately, so its memory is bounded. A
//! helper only reads, and the log of a slot does not change before the checkpoint has taken its result. If a helper has
//! no result for a slot, the checkpoint does the work itself: for a large slot, after a problem, or without a thread.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Scope;

use super::small_slots::{NewRecords, SlotPlan, SlotRewriter, SlotRules};
use super::{CheckpointOptions, NoPacer, PendingRecords, has_work};
use crate::slot_index::SlotIndex;
use crate::tablespace::Tablespace;
use cairn_base::key_slot::SlotId;
use cairn_base::memory;

const GROUP_SLOTS: usize = 32;
/// A parcel with more bytes is sent before the end of its group.
const PARCEL_BYTES: usize = 1 << 20;

/// The input of a checkpoint.
#[derive(Clone, Copy)]
pub(super) struct Work<'a> {
    pub tablespace: &'a Tablespace,
    pub rules: &'a SlotRules,
    pub index: &'a SlotIndex,
    pub options: &'a CheckpointOptions<'a>,
}

/// The results for consecutive slots.
#[derive(Default)]
struct Parcel {
    bytes: Vec<u8>,
    slots: VecDeque<(SlotId, Option<NewRecords>, Range<usize>)>,
}

impl Work<'_> {
    fn prepare(self, rewriter: &mut SlotRewriter, slot: SlotId, out: &mut Vec<u8>) -> Option<NewRecords> {
        let Work { rules, index, options, .. } = self;
        // A version keeps replaced logs on the disk, so it is held only for one slot.
        let version = self.tablespace.current();
        let log = Some(version.slot_log(slot)).filter(|log| has_work(index, slot, log, options))?;
        let pending = PendingRecords::find(index, slot, log.last_sequence).ok()?;
        match rules.plan(slot, log, &pending, options, &mut NoPacer) {
            SlotPlan::Append if (1..=rules.large_slot_bytes).contains(&pending.bytes) => {
                Some(rewriter.drop_superseded(rules, slot, &pending, options, out))
            }
            SlotPlan::Compact => rewriter.compact(rules, &version, slot, &pending, options, out).ok(),
            SlotPlan::Append | SlotPlan::CompactLarge => None,
        }
    }

    /// Runs a helper until the checkpoint closes its channels.
    fn help(self, slots: impl Iterator<Item = SlotId>, filled: Sender<Parcel>, emptied: Receiver<Parcel>) {
        let (mut rewriter, mut parcel) = (SlotRewriter::new(self.rules), Parcel::default());
        for slot in slots {
            let start = parcel.bytes.len();
            let new = self.prepare(&mut rewriter, slot, &mut parcel.bytes);
            parcel.slots.push_back((slot, new, start..parcel.bytes.len()));
            if (slot.index() + 1).is_multiple_of(GROUP_SLOTS) || parcel.bytes.len() >= PARCEL_BYTES {
                let Some(empty) = filled.send(parcel).ok().and_then(|()| emptied.recv().ok()) else { return };
                parcel = empty;
                parcel.bytes.clear();
            }
        }
        // The job frees its parcels itself. Otherwise they would count as data.
        emptied.into_iter().for_each(drop);
    }
}

struct Helper {
    filled: Receiver<Parcel>,
    emptied: Sender<Parcel>,
    /// The parcel that the checkpoint reads. At first, this is the helper's second parcel.
    current: Parcel,
}

impl Helper {
    fn return_parcel(&mut self) {
        // This fails if the helper has no thread.
        let _ = self.emptied.send(std::mem::take(&mut self.current));
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        self.return_parcel();
    }
}

/// The helpers of one checkpoint. They end when this value is dropped.
pub(super) struct Helpers(Vec<Helper>);

fn helper_of(slot: SlotId, count: usize) -> Option<usize> {
    // The catalog does not fill a group.
    (slot.index() / GROUP_SLOTS).checked_rem(count).filter(|_| slot != SlotId::CATALOG)
}

impl Helpers {
    pub fn start<'scope>(scope: &'scope Scope<'scope, '_>, count: usize, work: Work<'scope>) -> Helpers {
        let start = |number| {
            let ((to_checkpoint, filled), (emptied, from_checkpoint)) = (channel(), channel());
            let slots = SlotId::all().filter(move |slot| helper_of(*slot, count) == Some(number));
            let help = move || memory::run_job(|| work.help(slots, to_checkpoint, from_checkpoint));
            if let Err(error) = std::thread::Builder::new().name("checkpoint".into()).spawn_scoped(scope, help) {
                tracing::warn!("The checkpoint continues with fewer threads: {error}");
            }
            Helper { filled, emptied, current: Parcel::default() }
        };
        Helpers((0..count).map(start).collect())
    }

    /// Waits for the new records of a slot. Must be called for each slot, in ascending order.
    pub fn take(&mut self, slot: SlotId) -> Option<(NewRecords, &[u8])> {
        let number = helper_of(slot, self.0.len())?;
        let helper = &mut self.0[number];
        if helper.current.slots.is_empty() {
            helper.return_parcel();
            helper.current = helper.filled.recv().ok()?;
        }
        let (prepared, new, range) = helper.current.slots.pop_front().expect("a parcel has at least one slot");
        assert_eq!(prepared, slot, "the slots are taken in order");
        Some((new?, &helper.current.bytes[range]))
    }
}

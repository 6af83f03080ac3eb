//! The slots that an index may not match. Several threads can refresh them, and each slot has one thread at a time.
//!
//! The slots are in *groups* of 64, with one bit each. So the work for a thousand indexes stays small.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::base::key_slot::{SLOT_COUNT, SlotId};

const GROUP_SLOTS: u16 = u64::BITS as u16;
pub(super) const GROUP_COUNT: usize = SLOT_COUNT / GROUP_SLOTS as usize;

/// Some slots of one group.
#[derive(Clone, Copy)]
pub(super) struct Group {
    pub number: u16,
    pub bits: u64,
}

impl Group {
    pub fn of(id: SlotId) -> Group {
        Group { number: id.number() / GROUP_SLOTS, bits: 1 << (id.number() % GROUP_SLOTS) }
    }

    pub fn slots(self) -> impl Iterator<Item = SlotId> {
        let id = move |bit| SlotId::new(self.number * GROUP_SLOTS + bit).expect("a group has valid slots");
        (0..GROUP_SLOTS).filter(move |bit| self.bits >> bit & 1 != 0).map(id)
    }
}

/// A set of slots that needs no memory if it is empty.
#[derive(Clone, Default)]
pub(super) struct Groups {
    bits: BTreeMap<u16, u64>,
    count: usize,
}

impl Groups {
    pub fn count(&self) -> usize {
        self.count
    }

    fn get(&self, number: u16) -> u64 {
        self.bits.get(&number).copied().unwrap_or(0)
    }

    pub fn insert(&mut self, group: Group) {
        if group.bits != 0 {
            let bits = self.bits.entry(group.number).or_default();
            self.count += (group.bits & !*bits).count_ones() as usize;
            *bits |= group.bits;
        }
    }

    fn remove(&mut self, group: Group) {
        let Some(bits) = self.bits.get_mut(&group.number) else { return };
        self.count -= (group.bits & *bits).count_ones() as usize;
        *bits &= !group.bits;
        if *bits == 0 {
            self.bits.remove(&group.number);
        }
    }

    pub fn slots(&self) -> impl Iterator<Item = SlotId> {
        self.iter().flat_map(Group::slots)
    }

    fn iter(&self) -> impl Iterator<Item = Group> {
        self.bits.iter().map(|(number, bits)| Group { number: *number, bits: *bits })
    }
}

impl FromIterator<SlotId> for Groups {
    fn from_iter<I: IntoIterator<Item = SlotId>>(slots: I) -> Groups {
        let mut groups = Groups::default();
        slots.into_iter().for_each(|id| groups.insert(Group::of(id)));
        groups
    }
}

pub(super) struct StaleSlots {
    sets: Mutex<Sets>,
    /// A slot in both sets counts twice.
    count: AtomicUsize,
    /// The number of all indexes that have stale slots.
    incomplete_count: Arc<AtomicUsize>,
}

/// A slot is in both sets if it has become stale again during its refresh.
#[derive(Default)]
struct Sets {
    waiting: Groups,
    claimed: Groups,
    /// For a waiting slot whose refresh has paused, the place at which it goes on.
    cursors: BTreeMap<SlotId, u64>,
}

/// The right to refresh some slots. Those that it does not finish stay stale.
pub(super) struct Claim<'a> {
    slots: &'a StaleSlots,
    pub group: Group,
    /// The bits of the slots that are refreshed.
    pub finished: u64,
    /// A slot that is refreshed in part, and the cursor of a scan before which its keys are read.
    pub begun: Option<(SlotId, u64)>,
}

impl StaleSlots {
    pub fn new(slots: &Groups, incomplete_count: Arc<AtomicUsize>) -> StaleSlots {
        let stale = StaleSlots { sets: Mutex::default(), count: AtomicUsize::new(0), incomplete_count };
        stale.change(|sets| sets.waiting = slots.clone());
        stale
    }

    fn change<R>(&self, change: impl FnOnce(&mut Sets) -> R) -> R {
        let sets = &mut *self.sets.lock();
        let result = change(sets);
        let count = sets.waiting.count + sets.claimed.count;
        match (self.count.swap(count, Ordering::SeqCst), count) {
            (0, 1..) => _ = self.incomplete_count.fetch_add(1, Ordering::SeqCst),
            (1.., 0) => _ = self.incomplete_count.fetch_sub(1, Ordering::SeqCst),
            _ => {}
        }
        result
    }

    pub fn add(&self, slots: &Groups) {
        self.change(|sets| {
            slots.iter().for_each(|group| sets.waiting.insert(group));
            sets.cursors.retain(|id, _| slots.get(Group::of(*id).number) & Group::of(*id).bits == 0);
        });
    }

    #[inline]
    pub fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    /// Claims a slot whose refresh has paused, or else the free slots of the first group.
    pub fn claim(&self) -> Option<Claim<'_>> {
        self.change(|sets| {
            if let Some((id, cursor)) = sets.cursors.pop_first() {
                return Some(self.begin(sets, Group::of(id), Some((id, cursor))));
            }
            let group = sets.waiting.iter().find_map(|group| sets.free_part(group))?;
            Some(self.begin(sets, group, None))
        })
    }

    /// Claims the free slots among these.
    pub fn claim_part(&self, group: Group) -> Option<Claim<'_>> {
        self.change(|sets| Some(self.begin(sets, sets.free_part(group)?, None)))
    }

    fn begin(&self, sets: &mut Sets, group: Group, begun: Option<(SlotId, u64)>) -> Claim<'_> {
        sets.waiting.remove(group);
        sets.claimed.insert(group);
        Claim { slots: self, group, finished: 0, begun }
    }

    pub fn all(&self) -> Groups {
        let sets = self.sets.lock();
        let mut all = sets.waiting.clone();
        sets.claimed.iter().for_each(|group| all.insert(group));
        all
    }
}

impl Sets {
    /// Returns the slots that wait, and whose refresh has not begun.
    fn free_part(&self, Group { number, bits }: Group) -> Option<Group> {
        let paused = self.cursors.keys().map(|id| Group::of(*id)).filter(|group| group.number == number);
        let bits = paused.fold(bits & self.waiting.get(number) & !self.claimed.get(number), |bits, it| bits & !it.bits);
        (bits != 0).then_some(Group { number, bits })
    }
}

impl Drop for StaleSlots {
    fn drop(&mut self) {
        self.change(|sets| *sets = Sets::default());
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.slots.change(|sets| {
            let unfinished = Group { bits: self.group.bits & !self.finished, ..self.group };
            let unchanged = unfinished.bits & !sets.waiting.get(unfinished.number);
            sets.cursors.extend(self.begun.filter(|(id, cursor)| *cursor > 0 && Group::of(*id).bits & unchanged != 0));
            sets.claimed.remove(self.group);
            sets.waiting.insert(unfinished);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(numbers: &[u16]) -> Groups {
        numbers.iter().filter_map(|number| SlotId::new(*number)).collect()
    }

    fn numbers(claim: &Claim<'_>) -> Vec<u16> {
        claim.group.slots().map(SlotId::number).collect()
    }

    #[test]
    fn a_slot_stays_stale_after_a_change_during_its_refresh_and_after_a_failed_one() {
        let incomplete_count = Arc::default();
        let slots = StaleSlots::new(&groups(&[7, 9, 64]), Arc::clone(&incomplete_count));
        let (mut first, second) = (slots.claim().unwrap(), slots.claim().unwrap());
        assert_eq!((numbers(&first), numbers(&second)), (vec![7, 9], vec![64]));
        slots.add(&groups(&[7]));
        assert!(slots.claim().is_none());
        first.finished = u64::MAX;
        drop((first, second));
        for expected in [7, 64] {
            assert_eq!(incomplete_count.load(Ordering::SeqCst), 1);
            let mut claim = slots.claim().unwrap();
            assert_eq!(numbers(&claim), [expected]);
            claim.finished = u64::MAX;
        }
        assert_eq!((slots.count(), incomplete_count.load(Ordering::SeqCst)), (0, 0));
    }

    #[test]
    fn a_paused_refresh_goes_on_alone_unless_the_slot_has_changed() {
        let (slots, id) = (StaleSlots::new(&groups(&[3, 7]), Arc::default()), SlotId::new(7).unwrap());
        slots.claim().unwrap().begun = Some((id, 5));
        assert_eq!(numbers(&slots.claim_part(Group { number: 0, bits: u64::MAX }).unwrap()), [3]);
        let claim = slots.claim().unwrap();
        assert_eq!((numbers(&claim), claim.begun), (vec![7], Some((id, 5))));
        slots.add(&groups(&[7]));
        drop(claim);
        assert_eq!(slots.claim().unwrap().begun, None);
    }
}

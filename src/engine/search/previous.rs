//! After FT.ALTER, the *previous* index answers the queries for its fields until the new one is complete.
//!
//! The previous index still gets each write. Its memory counts as work, so it evicts no keys. If the budget has no room
//! for it, it is dropped, and the queries wait.

use std::sync::Arc;

use cairn_search::Field;

use super::LiveIndex;
use crate::base::budget::{Budget, Lease};
use crate::base::memory::Gauge;

/// The memory of a previous index.
pub(super) struct PreviousMemory {
    lease: Lease,
    gauge: Gauge,
}

impl LiveIndex {
    /// Returns the previous index, if it is complete and this one is not.
    pub fn previous(&self) -> Option<Arc<LiveIndex>> {
        if self.is_complete() { None } else { self.previous.load_full().filter(|previous| previous.is_complete()) }
    }

    /// Returns the fields that the previous index lacks.
    pub fn fields_after(&self, previous: &LiveIndex) -> &[Field] {
        &self.definition().fields[previous.definition().fields.len()..]
    }

    /// Keeps `replaced`, or its own previous index, if this index only adds fields to it. Closes the rest.
    pub(super) fn take_over_from(&self, replaced: Arc<LiveIndex>, budget: &Arc<Budget>) {
        let previous = match replaced.previous() {
            Some(earlier) => {
                replaced.previous.store(None);
                replaced.close();
                earlier
            }
            None => replaced,
        };
        previous.drop_previous();
        let is_useful =
            !self.is_complete() && previous.is_complete() && self.definition().adds_fields_to(previous.definition());
        if is_useful && previous.count_as_work(budget) {
            self.previous.store(Some(previous));
        } else {
            previous.close();
        }
    }

    /// Must be called regularly. Drops the previous index if it no longer fits.
    pub(super) fn check_previous(&self, budget: &Arc<Budget>) {
        if self.previous.load().as_ref().is_some_and(|it| self.lacks_room() || !it.count_as_work(budget)) {
            self.drop_previous();
        }
    }

    pub(super) fn drop_previous(&self) {
        // Close it first. Then no query can use it after it has missed a write.
        if let Some(previous) = &*self.previous.load() {
            previous.close();
            self.previous.store(None);
        }
    }

    /// Returns false unless the index fits into the budget, and leaves half of the share to other work.
    fn count_as_work(&self, budget: &Arc<Budget>) -> bool {
        let (mut held, statistics) = (self.memory_as_previous.lock(), self.statistics());
        if self.is_closed() {
            return false;
        }
        let bytes = statistics.memory_bytes.saturating_sub(statistics.waste_bytes) as u64;
        let PreviousMemory { lease, gauge } =
            held.get_or_insert_with(|| PreviousMemory { lease: budget.empty_lease(), gauge: Gauge::default() });
        gauge.set(bytes);
        lease.resize(bytes);
        bytes + budget.share_bytes() / 2 <= budget.capacity_bytes()
    }
}

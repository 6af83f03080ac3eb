//! Finds out which consumer groups still need an entry. The options DELREF and ACKED depend on this.

use super::{Stream, StreamId, TrimOptions, TrimStrategy};

/// The entries that a trim removes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TrimPlan {
    /// The first entries of the stream.
    pub head: Vec<StreamId>,
    /// The entries after the first one that stays.
    pub scattered: Vec<StreamId>,
}

impl Stream {
    /// Returns true if a group has not read this id, or has not acknowledged it.
    pub fn is_needed(&self, id: StreamId) -> bool {
        self.groups().any(|(_, group)| group.last_id < id || group.pending(id).is_some())
    }

    /// Plans an exact trim. If `keeps_needed` is true, it skips the entries that a group needs, and removes later ones.
    pub fn plan_trim(&self, trim: TrimOptions, keeps_needed: bool) -> TrimPlan {
        let (excess, first_kept) = match trim.strategy {
            TrimStrategy::MaxLen(kept) => (self.entries.len().saturating_sub(kept), None),
            TrimStrategy::MinId(id) => (u64::MAX, Some(id)),
        };
        let count_max = if trim.removed_max == 0 { excess } else { excess.min(trim.removed_max) };
        let read_by_all = self.groups().map(|(_, group)| group.last_id).min().filter(|_| keeps_needed);
        let ids = self.entries.range(StreamId::MIN, read_by_all.unwrap_or(StreamId::MAX)).map(|entry| entry.id);
        let mut plan = TrimPlan::default();
        for (at, id) in ids.take_while(|id| first_kept.is_none_or(|kept| *id < kept)).enumerate() {
            if (plan.head.len() + plan.scattered.len()) as u64 == count_max {
                break;
            }
            if !(keeps_needed && self.is_needed(id)) {
                if at == plan.head.len() { &mut plan.head } else { &mut plan.scattered }.push(id);
            }
        }
        plan
    }
}

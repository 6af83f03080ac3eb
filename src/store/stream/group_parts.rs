//! A consumer group as a sequence of small parts, in the order of the RDB format.

use std::ops::{Bound, Range};

use super::{Consumer, ConsumerGroup, PendingEntry, StreamId};

#[derive(Clone, Copy)]
pub enum GroupPart<'a> {
    /// The name of the group, how far it has read, and its number of pending entries.
    Head,
    Pending(StreamId, PendingEntry),
    ConsumerCount,
    /// The name of a consumer, its times, and its number of pending entries.
    Consumer(&'a Consumer),
    ConsumerPending(&'a Consumer, StreamId),
    ReleasedCount,
    /// A released entry, after its turn.
    Released(u64, StreamId),
}

/// A position in the sequence of parts. A part with this position need not exist. `Name` is the type of a consumer's
/// name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place<Name> {
    Head,
    Pending(StreamId),
    ConsumerCount,
    /// A consumer, or one of its pending entries.
    Consumer(Name, Option<StreamId>),
    ReleasedCount,
    Released(u64),
    /// Follows all parts.
    End,
}

/// The parts that a reader needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PartFilter {
    All,
    WithoutPending,
}

impl<Name> Place<Name> {
    pub(super) fn map<'a, Other>(&'a self, convert: impl FnOnce(&'a Name) -> Other) -> Place<Other> {
        match self {
            Place::Head => Place::Head,
            Place::Pending(id) => Place::Pending(*id),
            Place::ConsumerCount => Place::ConsumerCount,
            Place::Consumer(name, id) => Place::Consumer(convert(name), *id),
            Place::ReleasedCount => Place::ReleasedCount,
            Place::Released(turn) => Place::Released(*turn),
            Place::End => Place::End,
        }
    }

    fn id(&self) -> Option<StreamId> {
        match self {
            Place::Pending(id) => Some(*id),
            Place::Consumer(_, id) => *id,
            Place::Head | Place::ConsumerCount | Place::ReleasedCount | Place::Released(_) | Place::End => None,
        }
    }
}

impl<'a> GroupPart<'a> {
    pub(super) fn place(self) -> Place<&'a [u8]> {
        match self {
            GroupPart::Head => Place::Head,
            GroupPart::Pending(id, _) => Place::Pending(id),
            GroupPart::ConsumerCount => Place::ConsumerCount,
            GroupPart::Consumer(consumer) => Place::Consumer(&consumer.name, None),
            GroupPart::ConsumerPending(consumer, id) => Place::Consumer(&consumer.name, Some(id)),
            GroupPart::ReleasedCount => Place::ReleasedCount,
            GroupPart::Released(turn, _) => Place::Released(turn),
        }
    }
}

impl ConsumerGroup {
    pub fn parts(&self) -> impl Iterator<Item = GroupPart<'_>> {
        self.parts_in(Place::Head..Place::End, PartFilter::All)
    }

    pub(super) fn parts_in<'a>(
        &'a self,
        Range { start, end }: Range<Place<&'a [u8]>>,
        filter: PartFilter,
    ) -> impl DoubleEndedIterator<Item = GroupPart<'a>> {
        assert!(start <= end);
        let single = move |part: GroupPart<'a>| (start..end).contains(&part.place()).then_some(part).into_iter();
        // Returns the bounds of the ids that are in `start..end`. `first` and `last` are the places at the two ends of
        // one list of pending entries.
        let ids = move |first: Place<&[u8]>, last: Place<&[u8]>| {
            let from = start.id().filter(|_| start > first).map_or(Bound::Unbounded, Bound::Included);
            let to = end.id().filter(|_| end <= last).map_or(Bound::Unbounded, Bound::Excluded);
            (filter == PartFilter::All && start <= last && end > first).then_some((from, to))
        };
        let pending = ids(Place::Pending(StreamId::MIN), Place::Pending(StreamId::MAX))
            .into_iter()
            .flat_map(|ids| self.pending_range(ids))
            .map(|(id, pending)| GroupPart::Pending(id, pending));
        let name = |place| if let Place::Consumer(name, _) = place { Bound::Included(name) } else { Bound::Unbounded };
        let names = (start < Place::ReleasedCount && end > Place::ConsumerCount).then_some((name(start), name(end)));
        let consumers = names.into_iter().flat_map(|names| self.consumers_in(names)).flat_map(move |consumer| {
            let place = |id| Place::Consumer(&consumer.name[..], Some(id));
            let ids = ids(place(StreamId::MIN), place(StreamId::MAX));
            let pending = ids.into_iter().flat_map(|ids| consumer.pending_ids(ids));
            single(GroupPart::Consumer(consumer)).chain(pending.map(|id| GroupPart::ConsumerPending(consumer, id)))
        });
        let turn = |place| match place {
            Place::Released(turn) => turn,
            Place::End => u64::MAX,
            _ => 0,
        };
        let released =
            self.claim_order.released(turn(start)..turn(end)).map(|(turn, id)| GroupPart::Released(turn, id));
        let released = (filter == PartFilter::All).then(|| single(GroupPart::ReleasedCount).chain(released));
        let parts = single(GroupPart::Head).chain(pending).chain(single(GroupPart::ConsumerCount));
        parts.chain(consumers).chain(released.into_iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_range_has_its_parts_in_both_directions() {
        let ids = [StreamId::MIN, StreamId::new(5, 0), StreamId::new(6, 0), StreamId::MAX];
        let mut group = ConsumerGroup::default();
        let consumers = [b"d", b"b", b"c"].map(|name| group.find_or_add_consumer(name, 1).0);
        for (id, consumer) in ids.into_iter().zip([0, 1, 0, 0].map(|at| consumers[at])) {
            group.set_pending(id, PendingEntry { consumer, delivery_time_ms: 1, delivery_count: 1 });
        }
        [8, 7].into_iter().for_each(|ms| group.set_pending(StreamId::new(ms, 0), PendingEntry::released(1)));
        let all: Vec<_> = group.parts().map(GroupPart::place).collect();
        assert!(all.is_sorted() && all.len() == 3 + 3 + 2 * (ids.len() + 2), "{all:?}");
        let mut places = [&all[..], &[Place::End, Place::Pending(StreamId::new(2, 0))]].concat();
        places.extend([b"a", b"c", b"e"].map(|name| Place::Consumer(&name[..], Some(ids[1]))));
        for range in places.iter().flat_map(|start| places.iter().map(|end| *start..*end)) {
            if range.start <= range.end {
                let found = || group.parts_in(range.clone(), PartFilter::All).map(GroupPart::place);
                let expected = || all.iter().copied().filter(|place| range.contains(place));
                assert!(found().eq(expected()) && found().rev().eq(expected().rev()), "{range:?}");
            }
        }
    }
}

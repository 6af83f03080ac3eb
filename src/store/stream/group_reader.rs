//! Reads the consumer groups of a stream in short steps, as they were when the reading began.
//!
//! The reader has a copy of the groups and consumers. It reads the pending entries from the live stream. If a pending
//! entry changes, the reader keeps the old state of this entry until the whole group is read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::{Consumer, ConsumerGroup, ConsumerId, PendingEntry, Stream, StreamId};

/// Number of pending entries that are read in one step.
const BATCH_ENTRIES: usize = 256;

/// The id of a pending entry that has changed, and its state before. `None` if it was not pending.
pub type PendingChange = (StreamId, Option<PendingEntry>);

/// A part of the groups of a stream. The parts come in the order of the RDB format. Their streams, groups and consumers
/// are from [`Stream::outline`].
#[derive(Clone, Copy)]
pub enum GroupPart<'a> {
    /// Comes once, before all groups.
    Start(&'a Stream),
    Group {
        name: &'a [u8],
        group: &'a ConsumerGroup,
        pending_count: usize,
    },
    /// The next pending entries of the group, in the order of their ids.
    Pending {
        group_name: &'a [u8],
        group: &'a ConsumerGroup,
        entries: &'a [(StreamId, PendingEntry)],
    },
    /// Follows the pending entries of the group.
    ConsumerCount(usize),
    Consumer {
        group_name: &'a [u8],
        consumer: &'a Consumer,
        pending_count: usize,
    },
    /// The next pending entries of the consumer.
    ConsumerPending(&'a [(StreamId, PendingEntry)]),
}

pub struct GroupReader {
    outline: Arc<Stream>,
    groups: BTreeMap<Box<[u8]>, UnreadGroup>,
    /// The next step. It applies to the first group in `groups`, and to the first unread consumer of this group.
    next: Step,
}

#[derive(Clone, Copy)]
enum Step {
    Start,
    Group,
    Pending { from: StreamId },
    Consumer,
    ConsumerPending { from: StreamId },
}

struct UnreadGroup {
    pending_count: usize,
    /// Largest id of a pending entry when the reading began.
    last_id: StreamId,
    /// The unread consumers in the order of their names, and their numbers of pending entries.
    consumers: VecDeque<(ConsumerId, usize)>,
    old: BTreeMap<StreamId, Option<PendingEntry>>,
    /// Consumer and id of each entry in `old` that was pending. Finds the old entries of one consumer.
    old_by_consumer: BTreeSet<(ConsumerId, StreamId)>,
}

impl GroupReader {
    /// Begins to read the groups of `stream`, which has this outline.
    pub fn new(stream: &Stream, outline: Arc<Stream>) -> GroupReader {
        let groups = stream.groups().map(|(name, group)| (name.into(), UnreadGroup::new(group))).collect();
        GroupReader { outline, groups, next: Step::Start }
    }

    pub fn is_complete(&self) -> bool {
        self.groups.is_empty() && !matches!(self.next, Step::Start)
    }

    /// Saves the old state of changed pending entries. Returns the number of newly saved entries.
    pub fn keep(&mut self, group: &[u8], changes: impl Iterator<Item = PendingChange>) -> usize {
        let Some(UnreadGroup { last_id, old, old_by_consumer, .. }) = self.groups.get_mut(group) else { return 0 };
        let count_before = old.len();
        for (id, pending) in changes.filter(|(id, _)| *id <= *last_id) {
            old.entry(id).or_insert_with(|| {
                old_by_consumer.extend(pending.map(|pending| (pending.consumer, id)));
                pending
            });
        }
        old.len() - count_before
    }

    /// Passes the next parts to `emit`. `stream` is the live stream. Returns the number of pending entries that it has
    /// looked at.
    pub fn read_next(&mut self, stream: &Stream, mut emit: impl FnMut(GroupPart<'_>)) -> usize {
        if let Step::Start = self.next {
            emit(GroupPart::Start(&self.outline));
            self.next = Step::Group;
        }
        let Some(mut first) = self.groups.first_entry() else { return 0 };
        let group_name = &first.key().clone()[..];
        let unread = first.get_mut();
        let group = self.outline.group(group_name).expect("the outline has all groups");
        let mut work = 0;
        self.next = match (self.next, unread.consumers.front().copied()) {
            (Step::Start | Step::Group, _) => {
                emit(GroupPart::Group { name: group_name, group, pending_count: unread.pending_count });
                Step::Pending { from: StreamId::MIN }
            }
            (Step::Pending { from }, _) => {
                let batch = unread.group_batch(stream.group(group_name), from);
                work = batch.work;
                emit(GroupPart::Pending { group_name, group, entries: &batch.entries });
                if batch.next.is_none() {
                    emit(GroupPart::ConsumerCount(unread.consumers.len()));
                }
                batch.next.map_or(Step::Consumer, |from| Step::Pending { from })
            }
            (Step::Consumer, Some((id, pending_count))) => {
                let consumer = group.consumer(id).expect("the outline has all consumers");
                emit(GroupPart::Consumer { group_name, consumer, pending_count });
                Step::ConsumerPending { from: StreamId::MIN }
            }
            (Step::ConsumerPending { from }, Some((id, _))) => {
                let batch = unread.consumer_batch(stream.group(group_name), id, from);
                work = batch.work;
                emit(GroupPart::ConsumerPending(&batch.entries));
                if batch.next.is_none() {
                    unread.consumers.pop_front();
                }
                batch.next.map_or(Step::Consumer, |from| Step::ConsumerPending { from })
            }
            (Step::Consumer | Step::ConsumerPending { .. }, None) => {
                first.remove();
                Step::Group
            }
        };
        work
    }
}

/// Pending entries as they were when the reading began.
struct Batch {
    entries: Vec<(StreamId, PendingEntry)>,
    /// The id at which to continue, or `None` at the end.
    next: Option<StreamId>,
    /// Number of entries that were looked at.
    work: usize,
}

impl UnreadGroup {
    fn new(group: &ConsumerGroup) -> UnreadGroup {
        let count = |consumer: &Consumer| Some((group.find_consumer(&consumer.name)?, consumer.pending_count()));
        UnreadGroup {
            pending_count: group.pending_count(),
            last_id: group.pending_range(..).next_back().map_or(StreamId::MIN, |(id, _)| id),
            consumers: group.consumers().filter_map(count).collect(),
            old: BTreeMap::new(),
            old_by_consumer: BTreeSet::new(),
        }
    }

    /// Returns the next pending entries of the group, starting at `from`. `live` is the current group with the same
    /// name. If the group was created again, all its pending entries count as changed.
    fn group_batch(&self, live: Option<&ConsumerGroup>, from: StreamId) -> Batch {
        let live = live.into_iter().flat_map(|group| group.pending_range(from..=self.last_id));
        self.merge(live, self.old.range(from..).map(|(id, pending)| (*id, *pending)))
    }

    fn consumer_batch(&self, live: Option<&ConsumerGroup>, consumer: ConsumerId, from: StreamId) -> Batch {
        let live = live.into_iter().flat_map(|group| group.consumer_pending_range(consumer, from..=self.last_id));
        let old = self.old_by_consumer.range((consumer, from)..=(consumer, self.last_id));
        self.merge(live, old.map(|(_, id)| (*id, self.old[id])))
    }

    /// Returns the next batch: the unchanged entries of `live`, and the old states from `old`, in the order of their
    /// ids.
    fn merge(
        &self,
        live: impl Iterator<Item = (StreamId, PendingEntry)>,
        old: impl Iterator<Item = PendingChange>,
    ) -> Batch {
        let mut entries: Vec<_> = live.take(BATCH_ENTRIES).collect();
        let old: Vec<_> = old.take(BATCH_ENTRIES).collect();
        let work = entries.len() + old.len();
        // A list with `BATCH_ENTRIES` entries may have been cut off after its last id. So the batch ends at the
        // smallest such id. Up to this id, neither list lacks an entry.
        let ends = [entries.get(BATCH_ENTRIES - 1).map(|(id, _)| *id), old.get(BATCH_ENTRIES - 1).map(|(id, _)| *id)];
        let end = ends.into_iter().flatten().min().unwrap_or(self.last_id);
        entries.retain(|(id, _)| !self.old.contains_key(id));
        entries.extend(old.into_iter().filter_map(|(id, pending)| Some((id, pending?))));
        entries.retain(|(id, _)| *id <= end);
        entries.sort_by_key(|(id, _)| *id);
        Batch { entries, next: end.next().filter(|next| *next <= self.last_id), work }
    }
}

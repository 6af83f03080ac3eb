//! Reads the consumer groups of a stream in short steps, as they were when the reading began.
//!
//! The reader goes through the parts of all groups in their order (`group_parts.rs`), and copies none of them. Before an
//! unread part is added, changed or removed, the reader passes the range around this part to its sink. The sink holds
//! the range until the reader arrives there. So all unread parts outside of these *early* ranges are unchanged.
//!
//! An early range has many parts, or it ends at other ranges or at the ends of its group. So there are few ranges, in
//! whatever order the parts change.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;

use super::{ConsumerGroup, GroupPart, PartFilter, Place, Stream};
use crate::store::value_reader::{DEBT_PER_MARK_BYTES, HeldItems, ITEM_BYTES, Item, ItemSink};

/// Bytes that are read in one step.
const STEP_BYTES: usize = 16 << 10;
/// Bytes of an early range on each side of the changed part.
const EARLY_BYTES: usize = 8 << 10;
/// Debt for the first early range of a group. This range can be tiny, and it needs more memory than other marks.
const DEBT_PER_GROUP_BYTES: usize = 3 * DEBT_PER_MARK_BYTES;

/// The name of a group, and a place in this group.
type Position<'a> = (Cow<'a, [u8]>, Place<Cow<'a, [u8]>>);

/// What is about to change in a group.
#[derive(Clone, Copy)]
pub enum GroupChange<'a> {
    Part(Place<&'a [u8]>),
    /// The group is added or removed.
    Whole,
}

pub struct GroupReader {
    filter: PartFilter,
    /// The first unread position. `None` if all groups are read.
    next: Option<Position<'static>>,
    /// The early ranges by their starts. They do not overlap, and none begins before `next`.
    early: BTreeMap<Position<'static>, EarlyRange>,
}

struct EarlyRange {
    /// The first place after the range, in the same group.
    end: Place<Cow<'static, [u8]>>,
    items: Option<HeldItems>,
}

impl GroupReader {
    /// Begins to read groups. With [`PartFilter::WithoutPending`], the items are [`Item::ActiveTimes`].
    pub fn new(filter: PartFilter) -> GroupReader {
        GroupReader { filter, next: Some(position(b"", Place::Head)), early: BTreeMap::new() }
    }

    pub fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// Passes the next parts to the sink. `stream` is the live stream. Returns their size in bytes.
    pub fn read_next(&mut self, stream: &Stream, sink: &dyn ItemSink) -> usize {
        let Some(from) = self.next.take() else { return 0 };
        if let Some(first) = self.early.first_entry().filter(|first| *first.key() == from) {
            let EarlyRange { end, items } = first.remove();
            self.next = Some((from.0, end));
            return items.map_or(0, |items| sink.release(items));
        }
        let limit = self.early.keys().next();
        let (mut batches, mut bytes, mut rest) = (Vec::new(), 0, None);
        let groups = stream.groups_from(&from.0).take_while(|(name, _)| limit.is_none_or(|limit| **name <= *limit.0));
        for (name, group) in groups {
            let start = place_in(name, &from).unwrap_or(Place::Head);
            let end = limit.and_then(|limit| place_in(name, limit)).unwrap_or(Place::End);
            let mut unread = group.parts_in(start..end, self.filter);
            batches.push((name, group, take_parts(&mut unread, name, &mut bytes, STEP_BYTES)));
            rest = unread.next().map(|part| position(name, part.place()));
            if rest.is_some() {
                break;
            }
        }
        sink.append(&batches.iter().map(|(name, group, parts)| self.item(name, group, parts)).collect::<Vec<_>>());
        self.next = rest.or_else(|| limit.cloned());
        bytes
    }

    /// Must be called before a change of the group `name`. `group` is `None` if it does not exist yet. Returns the bytes
    /// that writers must read because of this change.
    pub fn before_change(
        &mut self,
        name: &[u8],
        group: Option<&ConsumerGroup>,
        change: GroupChange<'_>,
        sink: &dyn ItemSink,
    ) -> usize {
        let had_ranges = self.has_early_ranges(name);
        match change {
            GroupChange::Part(
                Place::Head
                | Place::Pending(_)
                | Place::Consumer(_, Some(_))
                | Place::ReleasedCount
                | Place::Released(_),
            ) if self.filter == PartFilter::WithoutPending => {}
            GroupChange::Part(place) => {
                if self.read_end(name, place) <= place {
                    self.read_early(name, group, place, sink);
                }
            }
            GroupChange::Whole => {
                let mut place = owned(Place::Head);
                while place != Place::End {
                    if self.read_end(name, borrowed(&place)) <= borrowed(&place) {
                        self.read_early(name, group, borrowed(&place), sink);
                    }
                    place = owned(self.read_end(name, borrowed(&place)));
                }
            }
        }
        // The reader of all parts comes last and gets each change, so its debt is enough for both readers.
        let adds_debt = self.filter == PartFilter::All && !had_ranges && self.has_early_ranges(name);
        if adds_debt { DEBT_PER_GROUP_BYTES } else { 0 }
    }

    fn has_early_ranges(&self, name: &[u8]) -> bool {
        self.early_start_from(name, Place::Head).is_some()
    }

    /// Returns the start of the first early range of a group at or after `place`.
    fn early_start_from<'a>(&'a self, name: &'a [u8], place: Place<&'a [u8]>) -> Option<Place<&'a [u8]>> {
        let early: &BTreeMap<Position<'a>, EarlyRange> = &self.early;
        let from = (Cow::Borrowed(name), place.map(|name| Cow::Borrowed(*name)));
        early.range(from..).next().and_then(|(start, _)| place_in(name, start))
    }

    /// Returns the end of the last read range of a group that begins at or before `place`. So `place` is unread if it
    /// does not come before the result.
    fn read_end<'a>(&'a self, name: &'a [u8], place: Place<&'a [u8]>) -> Place<&'a [u8]> {
        let Some(next) = self.next.as_ref().filter(|next| *next.0 <= *name) else { return Place::End };
        let early: &BTreeMap<Position<'a>, EarlyRange> = &self.early;
        let to = (Cow::Borrowed(name), place.map(|name| Cow::Borrowed(*name)));
        match early.range((Bound::Unbounded, Bound::Included(to))).next_back() {
            Some((start, range)) if *start.0 == *name => borrowed(&range.end),
            _ => place_in(name, next).unwrap_or(Place::Head),
        }
    }

    /// Reads the range around the unread `place`.
    fn read_early(&mut self, name: &[u8], group: Option<&ConsumerGroup>, place: Place<&[u8]>, sink: &dyn ItemSink) {
        let mut start = self.read_end(name, place);
        let mut end = self.early_start_from(name, place).unwrap_or(Place::End);
        let mut items = None;
        if let Some(group) = group {
            let mut before = group.parts_in(start..place, self.filter).rev();
            let mut parts = take_parts(&mut before, name, &mut 0, EARLY_BYTES);
            if before.next().is_some() {
                start = parts.last().map_or(place, |part| part.place());
            }
            parts.reverse();
            let mut after = group.parts_in(place..end, self.filter);
            parts.extend(take_parts(&mut after, name, &mut 0, EARLY_BYTES));
            end = after.next().map_or(end, GroupPart::place);
            items = sink.hold(&[self.item(name, group, &parts)]);
        }
        assert!((start..end).contains(&place));
        let (start, end) = (position(name, start), owned(end));
        self.early.insert(start, EarlyRange { end, items });
    }

    fn item<'a>(&self, name: &'a [u8], group: &'a ConsumerGroup, parts: &'a [GroupPart<'a>]) -> Item<'a> {
        match self.filter {
            PartFilter::All => Item::Group { name, group, parts },
            PartFilter::WithoutPending => Item::ActiveTimes(parts),
        }
    }
}

/// Takes parts and adds their sizes to `bytes`, until `bytes` reaches `bytes_max`.
fn take_parts<'a>(
    parts: &mut impl Iterator<Item = GroupPart<'a>>,
    group_name: &[u8],
    bytes: &mut usize,
    bytes_max: usize,
) -> Vec<GroupPart<'a>> {
    let mut taken = Vec::new();
    while *bytes < bytes_max
        && let Some(part) = parts.next()
    {
        *bytes += match part {
            GroupPart::Head | GroupPart::Pending(..) | GroupPart::Released(..) => ITEM_BYTES + group_name.len(),
            GroupPart::Consumer(consumer) => ITEM_BYTES + group_name.len() + consumer.name.len(),
            GroupPart::ConsumerCount | GroupPart::ConsumerPending(..) | GroupPart::ReleasedCount => ITEM_BYTES,
        };
        taken.push(part);
    }
    taken
}

/// Returns the place of a position, if the position is in the group `name`.
fn place_in<'a>(name: &[u8], (group, place): &'a Position<'_>) -> Option<Place<&'a [u8]>> {
    (**group == *name).then(|| borrowed(place))
}

fn position(name: &[u8], place: Place<&[u8]>) -> Position<'static> {
    (name.to_vec().into(), owned(place))
}

fn owned(place: Place<&[u8]>) -> Place<Cow<'static, [u8]>> {
    place.map(|name| name.to_vec().into())
}

fn borrowed<'a>(place: &'a Place<Cow<'_, [u8]>>) -> Place<&'a [u8]> {
    place.map(|name| &name[..])
}

//! The order of hits. Among equal hits, the lower key comes first. A descending order by a field reverses this. So a
//! write moves a hit to another page only if it changes the value of the order.

use std::cmp::Ordering;

use super::SegmentView;
use super::best::Best;
use super::set::Set;
use crate::definition::FieldKind;
use crate::number::Number;
use crate::segment::{FieldData, Segment, gallop};

/// Comparing the key of one match takes as long as testing this many documents against a bitmap.
const BITMAP_TESTS_PER_KEY: usize = 8;
/// Limit for the steps of a walk, as a multiple of the steps that it needs if each match is wanted.
const WALK_FACTOR_MAX: usize = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// The highest score first.
    #[default]
    Score,
    /// By the first value of a numeric or sortable field. Documents without a value come last in both directions.
    Field { field: usize, is_descending: bool },
    /// By the distances in one of [`Query::lists`](crate::Query::lists). Documents without a distance come last.
    Distance { list: usize, is_descending: bool },
    /// The oldest first. This is the cheapest order.
    Age,
}

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub enum SortValue<'s> {
    Number(Number),
    Text(&'s [u8]),
    Missing,
}

/// A match that may become a hit.
#[derive(Clone, Copy)]
pub struct Candidate<'s> {
    pub score: f64,
    pub value: SortValue<'s>,
    pub source: &'s Segment,
    /// The index of `source` in the snapshot.
    pub segment: usize,
    pub document: u32,
}

impl<'s> Candidate<'s> {
    #[inline]
    pub fn key(&self) -> &'s [u8] {
        self.source.key(self.document)
    }

    pub fn id(&self) -> u64 {
        self.source.id(self.document)
    }
}

#[inline(always)]
fn directed(order: Ordering, is_descending: bool) -> Ordering {
    if is_descending { order.reverse() } else { order }
}

#[inline]
pub fn compare(order: Order, one: &Candidate<'_>, other: &Candidate<'_>) -> Ordering {
    let by_key = || one.key().cmp(other.key());
    match order {
        Order::Score => other.score.total_cmp(&one.score).then_with(by_key),
        Order::Age => one.id().cmp(&other.id()),
        Order::Field { is_descending, .. } | Order::Distance { is_descending, .. } => {
            let ascending = one.value.partial_cmp(&other.value).expect("no value is NaN").then_with(by_key);
            let missing_last = (one.value == SortValue::Missing).cmp(&(other.value == SortValue::Missing));
            missing_last.then(directed(ascending, is_descending))
        }
    }
}

/// Finds the first `count` matches of one segment. Each method returns them in any order.
#[derive(Clone, Copy)]
pub(super) struct First<'f, 's> {
    pub view: &'f SegmentView<'s>,
    pub matches: &'f Set,
    pub match_count: usize,
    pub count: usize,
}

/// The rank and the key of a hit in another segment. Only the matches before it are needed.
pub type Cutoff<'k> = Option<(u64, &'k [u8])>;

impl<'s> First<'_, 's> {
    pub fn by_field(self, kind: &FieldKind, data: &'s FieldData, is_descending: bool) -> Vec<(u32, SortValue<'s>)> {
        let (numbers, texts) = (&data.numbers, &data.texts);
        // Rank 0 means that the document has no value. It sorts last in both directions.
        let place = |rank: usize| if is_descending { !(rank as u64) } else { (rank as u64).wrapping_sub(1) };
        if let FieldKind::Text(_) | FieldKind::Tag(_) = kind {
            let value = |document| texts.value(texts.rank(document)).map_or(SortValue::Missing, SortValue::Text);
            let first = self.scan(|document| place(texts.rank(document)), is_descending, None);
            return first.into_iter().map(|document| (document, value(document))).collect();
        }
        let value = |document| numbers.value(numbers.rank(document)).map_or(SortValue::Missing, SortValue::Number);
        let first = self
            .walk_numbers(data, is_descending)
            .unwrap_or_else(|| self.scan(|document| place(numbers.rank(document)), is_descending, None));
        first.into_iter().map(|document| (document, value(document))).collect()
    }

    /// With many matches, it is faster to walk the column in the order of its values and stop early. Gives up after as
    /// many steps as there are matches, because then a scan of the matches is cheaper.
    fn walk_numbers(self, FieldData { numbers, .. }: &FieldData, is_descending: bool) -> Option<Vec<u32>> {
        if !matches!(self.matches, Set::Dense(_)) || numbers.has_arrays() {
            return None;
        }
        let mut all = numbers.documents(numbers.all_ranks());
        let walk = std::iter::from_fn(|| if is_descending { all.next_back() } else { all.next() });
        let mut first: Vec<u32> =
            walk.take(self.match_count).filter(|it| self.matches.contains(*it)).take(self.count).collect();
        // Among the matches with the last value, the keys decide.
        let rank = numbers.rank(*first.get(self.count - 1)?);
        while first.pop_if(|document| numbers.rank(*document) == rank).is_some() {}
        let (equal, size) = (numbers.documents(rank..rank + 1), self.view.part.segment.len());
        let rest =
            First { count: self.count - first.len(), match_count: equal.len() * self.match_count / size, ..self };
        let walked = rest.walk_keys(|document| numbers.rank(document) == rank, is_descending, None);
        first.extend(walked.unwrap_or_else(|| {
            let matches = &Set::Sparse(equal.filter(|document| self.matches.contains(*document)).collect());
            First { matches, ..rest }.scan(|_| 0, is_descending, None)
        }));
        Some(first)
    }

    /// Sorts by `rank`, and then by the key. No document of the segment has a rank below `lowest`.
    pub fn by_rank(self, rank: impl Fn(u32) -> u64, lowest: u64, cutoff: Cutoff<'_>) -> Vec<u32> {
        if cutoff.is_some_and(|(rank, _)| rank < lowest) {
            return Vec::new();
        }
        let end = cutoff.filter(|(rank, _)| *rank == lowest).map(|(_, key)| key);
        self.walk_keys(|document| rank(document) == lowest, false, end)
            .unwrap_or_else(|| self.scan(rank, false, cutoff))
    }

    /// Walks the documents in the order of their keys, until it has enough wanted matches or reaches the key `end`.
    /// Returns `None` if a scan of the matches is cheaper.
    fn walk_keys(self, is_wanted: impl Fn(u32) -> bool, is_descending: bool, end: Option<&[u8]>) -> Option<Vec<u32>> {
        debug_assert!(!is_descending || end.is_none());
        let (segment, inverted) = (&self.view.part.segment, self.view.inverted);
        let of_scan = self.match_count * if matches!(self.matches, Set::Dense(_)) { BITMAP_TESTS_PER_KEY } else { 1 };
        let expected = self.count.saturating_mul(segment.len()) / self.match_count.max(1);
        let steps_max = segment.len().min(of_scan).min(expected.saturating_mul(WALK_FACTOR_MAX));
        let is_before = |place: usize, end: &[u8]| place < segment.len() && segment.key(inverted.by_key(place)) < end;
        let near_end = end.filter(|end| !is_before(0, end) || !is_before(steps_max, end));
        if near_end.is_none() && expected >= steps_max {
            return None;
        }
        let steps = near_end.map_or(steps_max, |end| gallop(0..steps_max, |place| is_before(place, end)));
        let walk = (0..steps).map(|step| inverted.by_key(if is_descending { segment.len() - 1 - step } else { step }));
        let first: Vec<u32> = walk.filter(|it| self.matches.contains(*it) && is_wanted(*it)).take(self.count).collect();
        (near_end.is_some() || first.len() == self.count).then_some(first)
    }

    /// Looks at each match. It reads a key only to compare equal ranks.
    fn scan(self, rank: impl Fn(u32) -> u64, keys_descend: bool, cutoff: Cutoff<'_>) -> Vec<u32> {
        let key = |document: u32| self.view.part.segment.key(document);
        let mut best = Best::new(self.count, |one: &(u64, u32), other: &(u64, u32)| {
            one.0.cmp(&other.0).then_with(|| directed(key(one.1).cmp(key(other.1)), keys_descend))
        });
        self.matches.for_each(|document| {
            let rank = rank(document);
            if cutoff.is_none_or(|(last, end)| rank < last || rank == last && key(document) < end) {
                best.offer((rank, document));
            }
        });
        best.into_unsorted().into_iter().map(|(_, document)| document).collect()
    }
}

//! The order of hits. Among equal hits, the one with the older indexed values comes first. A descending order by a
//! field reverses this.

use std::cmp::Ordering;

use super::best::Best;
use super::set::Set;
use crate::definition::FieldKind;
use crate::segment::{FieldData, Inverted};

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
    Number(f64),
    Text(&'s [u8]),
    Missing,
}

/// A match that may become a hit.
#[derive(Clone, Copy)]
pub struct Candidate<'s> {
    pub score: f64,
    pub value: SortValue<'s>,
    pub id: u64,
    pub segment: usize,
    pub document: u32,
}

#[inline]
pub fn compare(order: Order, one: &Candidate<'_>, other: &Candidate<'_>) -> Ordering {
    let by_age = one.id.cmp(&other.id);
    match order {
        Order::Score => other.score.total_cmp(&one.score).then(by_age),
        Order::Age => by_age,
        Order::Field { is_descending, .. } | Order::Distance { is_descending, .. } => {
            let ascending = one.value.partial_cmp(&other.value).expect("no value is NaN").then(by_age);
            let missing_last = (one.value == SortValue::Missing).cmp(&(other.value == SortValue::Missing));
            missing_last.then(if is_descending { ascending.reverse() } else { ascending })
        }
    }
}

/// Returns the first `count` matches of one segment, with their values.
pub fn first_by_field<'s>(
    kind: &FieldKind,
    data: &'s FieldData,
    matches: &Set,
    is_descending: bool,
    count: usize,
) -> Vec<(u32, SortValue<'s>)> {
    let (numbers, texts) = (&data.numbers, &data.texts);
    if let FieldKind::Text(_) | FieldKind::Tag(_) = kind {
        let with_value =
            |document| (document, texts.value(texts.rank(document)).map_or(SortValue::Missing, SortValue::Text));
        return first_by_rank(matches, |document| texts.rank(document), is_descending, count).map(with_value).collect();
    }
    let with_value =
        |document| (document, numbers.value(numbers.rank(document)).map_or(SortValue::Missing, SortValue::Number));
    // With many matches, it is faster to walk the column in the order of its values and stop early. Give up after as
    // many steps as there are matches, because then sorting the matches is cheaper.
    if matches!(matches, Set::Dense(_)) && !numbers.has_arrays() {
        let (mut all, steps_max) = (numbers.documents(numbers.all_ranks()), matches.count());
        let walk = std::iter::from_fn(|| if is_descending { all.next_back() } else { all.next() }).take(steps_max);
        let first: Vec<_> = walk.filter(|document| matches.contains(*document)).take(count).map(with_value).collect();
        if first.len() == count {
            return first;
        }
    }
    first_by_rank(matches, |document| numbers.rank(document), is_descending, count).map(with_value).collect()
}

fn first_by_rank(
    matches: &Set,
    rank: impl Fn(u32) -> usize,
    is_descending: bool,
    count: usize,
) -> impl Iterator<Item = u32> {
    // Rank 0 means that the document has no value. It sorts last in both directions.
    let (flip, shift) = if is_descending { (u64::MAX, 0) } else { (0, 1) };
    let mut best = Best::new(count, u64::cmp);
    matches.for_each(|document| {
        best.offer((u64::from((rank(document) as u32).wrapping_sub(shift)) << 32 | u64::from(document)) ^ flip)
    });
    best.finish().into_iter().map(move |key| (key ^ flip) as u32)
}

/// Returns the `count` matches with the fewest words, in ascending order. For equal lengths, prefers older matches.
pub fn shortest(inverted: &Inverted, matches: &Set, count: usize) -> Vec<u32> {
    let (mut best, length_min, mut missing) = (Best::new(count, <(u64, u32)>::cmp), inverted.length_min(), count);
    matches.all(|document| {
        let length = inverted.length(document);
        best.offer((length, document));
        missing -= usize::from(length == length_min);
        missing > 0
    });
    let mut documents: Vec<u32> = best.finish().into_iter().map(|(_, document)| document).collect();
    documents.sort_unstable();
    documents
}

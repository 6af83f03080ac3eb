//! Tests the positions of words, for phrases and for the options SLOP and INORDER.
//!
//! As in Redis, the words of a document are numbered through all its text fields, without a new start in each field. A
//! posting has the positions from all fields.

use smallvec::SmallVec;

use super::plan::{Step, StepKind};
use super::select::Selector;
use super::set::Set;
use super::terms::for_each_posting;
use crate::error::QueryError;
use crate::meter::Meter;
use crate::query::Closeness;

/// Positions are collected for this many documents at a time.
const DOCUMENTS_PER_ROUND: usize = 8192;
/// Limit for the positions of one round. A query can repeat a word that a large document has millions of times.
const POSITIONS_MAX: usize = 1 << 25;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Occurrence {
    document: u32,
    position: u32,
}

/// Removes the documents in which the words of the children are too far apart. Each document matches all children.
pub fn retain_close<'s>(
    selector: Selector<'_, 's>,
    children: &[Step<'s>],
    closeness: Closeness,
    found: &mut Set,
) -> Result<(), QueryError> {
    let (mut kept, mut of_children) = (Vec::new(), vec![Vec::new(); children.len()]);
    let (meter, slop) = (&selector.context.meter, closeness.slop.unwrap_or(u32::MAX).into());
    let are_close = match closeness {
        Closeness { is_chain: true, .. } => are_chained,
        Closeness { is_in_order: true, .. } => are_in_order,
        Closeness { .. } => are_near,
    };
    for documents in found.list().chunks(DOCUMENTS_PER_ROUND) {
        let mut room = POSITIONS_MAX;
        for (child, occurrences) in children.iter().zip(&mut of_children) {
            occurrences.clear();
            add_occurrences(selector, child, documents, occurrences, room)?;
            meter.spend(occurrences.len())?;
            occurrences.sort();
            room -= occurrences.len();
        }
        let mut rests: Vec<&[Occurrence]> = of_children.iter().map(Vec::as_slice).collect();
        for &document in documents {
            meter.spend(rests.len())?;
            let mut lists = SmallVec::<[&[Occurrence]; 8]>::new();
            for rest in &mut rests {
                let own = rest.split_off(..rest.iter().take_while(|one| one.document == document).count());
                // A child without positions, such as a tag, can be anywhere.
                lists.extend(own.filter(|own| !own.is_empty()));
            }
            if lists.len() < 2 || are_close(&mut lists, slop, meter)? {
                kept.push(document);
            }
        }
    }
    *found = Set::Sparse(kept);
    Ok(())
}

/// Divides each score by the distance between the words of `root`, as the old scorers of Redis do. This distance is the
/// length of a vector with the smallest gap between each child and the next one, rounded down.
pub fn divide_by_distance<'s>(
    selector: Selector<'_, 's>,
    root: &Step<'s>,
    documents: &[u32],
    scores: &mut [f64],
) -> Result<(), QueryError> {
    let (StepKind::And(children, _) | StepKind::Or(children)) = &root.kind else { return Ok(()) };
    let without_gaps = if let StepKind::And(..) = root.kind { children.len() - 1 } else { 1 };
    for (documents, scores) in documents.chunks(DOCUMENTS_PER_ROUND).zip(scores.chunks_mut(DOCUMENTS_PER_ROUND)) {
        let (mut squares, mut previous) = (vec![0.0; documents.len()], vec![Vec::new(); documents.len()]);
        for child in children {
            let mut occurrences = Vec::new();
            add_occurrences(selector, child, &selector.select_of(child, documents)?, &mut occurrences, POSITIONS_MAX)?;
            selector.context.meter.spend(occurrences.len())?;
            occurrences.sort();
            for own in occurrences.chunk_by(|one, other| one.document == other.document) {
                let index = documents.partition_point(|document| *document < own[0].document);
                let before: Vec<Occurrence> = std::mem::replace(&mut previous[index], own.to_vec());
                let gap_of = |one: &Occurrence| {
                    let next = before.partition_point(|other| other < one);
                    let neighbours = before.iter().skip(next.saturating_sub(1)).take(2);
                    neighbours.map(|other| other.position.abs_diff(one.position)).min()
                };
                squares[index] += f64::from(own.iter().filter_map(gap_of).min().unwrap_or(0)).powi(2);
            }
        }
        for (score, square) in scores.iter_mut().zip(squares) {
            *score /= if square > 0.0 { square.sqrt().floor() } else { without_gaps.max(1) as f64 };
        }
    }
    Ok(())
}

/// Appends the words of `step` in documents that match it. Fails if `out` gets longer than `room`.
fn add_occurrences<'s>(
    selector: Selector<'_, 's>,
    step: &Step<'s>,
    documents: &[u32],
    out: &mut Vec<Occurrence>,
    room: usize,
) -> Result<(), QueryError> {
    for_each_posting(selector, step, documents, &mut |posting, _, _| {
        if out.len() <= room {
            let posting = posting.decode();
            out.extend(posting.positions().map(|position| Occurrence { document: posting.document, position }));
        }
    })?;
    if out.len() > room { Err(QueryError::TooMany(POSITIONS_MAX, "positions of words to compare")) } else { Ok(()) }
}

/// Returns true if each list has a position after that of the list before, with at most `slop` other words in all.
fn are_in_order(lists: &mut [&[Occurrence]], slop: u64, meter: &Meter<'_>) -> Result<bool, QueryError> {
    let (firsts, others) = lists.split_first_mut().expect("there are lists");
    for first in *firsts {
        meter.spend(others.len())?;
        let mut last = first.position;
        for list in others.iter_mut() {
            *list = &list[list.iter().take_while(|one| one.position <= last).count()..];
            let Some(next) = list.first() else { return Ok(false) };
            last = next.position;
        }
        if u64::from(last - first.position) <= slop + others.len() as u64 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns true if each list has the position that was chosen from the list before, or the next position.
fn are_chained(lists: &mut [&[Occurrence]], _: u64, meter: &Meter<'_>) -> Result<bool, QueryError> {
    let mut reached: Vec<u32> = lists[0].iter().map(|one| one.position).collect();
    for list in &lists[1..] {
        meter.spend(list.len())?;
        let follows = |position: &u32| {
            let before = &reached[..reached.partition_point(|other| other <= position)];
            before.last().is_some_and(|last| position - last <= 1)
        };
        reached = list.iter().map(|one| one.position).filter(follows).collect();
    }
    Ok(!reached.is_empty())
}

/// Returns true if one position from each list fits into a window with at most `slop` other words. As in Redis, some
/// lists can use the same position, but not all lists at once.
fn are_near(lists: &mut [&[Occurrence]], slop: u64, meter: &Meter<'_>) -> Result<bool, QueryError> {
    let (count, mut highest) = (lists.len(), lists.iter().map(|list| list[0].position).max().unwrap_or(0));
    loop {
        meter.spend(count)?;
        // Among lists at the same position, advance the one with the nearest next position.
        let next_of = |list: &[Occurrence]| list.get(1).map_or(u32::MAX, |next| next.position);
        let lowest = lists.iter_mut().min_by_key(|list| (list[0].position, next_of(list))).expect("there are lists");
        if (1..slop + count as u64).contains(&u64::from(highest - lowest[0].position)) {
            return Ok(true);
        }
        *lowest = &lowest[1..];
        let Some(next) = lowest.first() else { return Ok(false) };
        highest = highest.max(next.position);
    }
}

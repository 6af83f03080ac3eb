//! Finds the documents of one segment that match a plan.
//!
//! An AND begins with its smallest child. Each further child looks only at the documents that are left.

use std::ops::{Bound, Range};

use super::documents::POSTINGS_PER_LOOKUP;
use super::plan::{List, Step, StepKind, TermsStep};
use super::set::{Set, SetBuilder};
use super::{Context, SegmentView, closeness};
use crate::bitmap::Bitmap;
use crate::definition::FieldSet;
use crate::error::QueryError;
use crate::query::Closeness;
use crate::segment::Numbers;
use crate::stack::descend;

/// An estimate ignores deeper operators. Otherwise each level of a deep query would read all levels below it.
const ESTIMATED_LEVELS: usize = 6;

#[derive(Clone, Copy)]
pub struct Selector<'c, 's> {
    pub context: &'c Context<'c, 's>,
    /// An index into the segments of the context.
    pub index: usize,
}

impl<'c, 's> Selector<'c, 's> {
    pub fn segment(self) -> &'c SegmentView<'s> {
        &self.context.segments[self.index]
    }

    fn size(self) -> usize {
        self.segment().part.segment.len()
    }

    fn numbers(self, field: usize) -> &'s Numbers {
        &self.segment().inverted.fields[field].numbers
    }

    /// Returns a function that tests if a posting is in one of the wanted fields. It takes the `field_set` of the
    /// posting.
    #[inline]
    pub fn field_test(self, step: &TermsStep<'_>, list: &List<'_>) -> impl Fn(u32) -> bool + use<'s> {
        let (fields, sets) = (step.terms[list.term].fields, &self.segment().inverted.field_sets);
        move |set| fields == FieldSet::MAX || sets[set as usize] & fields != 0
    }

    /// Returns the column and the ranks that a range or a circle must look at.
    fn ranks(self, kind: &StepKind<'_>) -> Option<(&'s Numbers, Range<usize>)> {
        let (field, low, high) = match *kind {
            StepKind::Range { field, low, high } => (field, low, high),
            StepKind::Circle { field, circle } => (
                field,
                Bound::Included((*circle.band().start()).into()),
                Bound::Included((*circle.band().end()).into()),
            ),
            _ => return None,
        };
        Some((self.numbers(field), self.numbers(field).ranks_between(low, high)))
    }

    /// Returns an upper bound for the number of matches.
    pub fn estimate(self, step: &Step<'_>) -> usize {
        self.estimate_within(step, ESTIMATED_LEVELS)
    }

    fn estimate_within(self, step: &Step<'_>, levels: usize) -> usize {
        let of_child = |child| self.estimate_within(child, levels - 1);
        let count = match &step.kind {
            StepKind::Terms(terms) => terms.lists(self.index).map(|list| list.postings.len()).sum(),
            StepKind::Range { .. } | StepKind::Circle { .. } => {
                self.ranks(&step.kind).map_or(0, |(numbers, ranks)| numbers.documents(ranks).len())
            }
            StepKind::Missing { field } => self.segment().inverted.fields[*field].missing().len(),
            StepKind::Listed(segments) => segments[self.index].len(),
            StepKind::And(..) | StepKind::Or(_) if levels == 0 => usize::MAX,
            StepKind::And(children, _) => children.iter().map(of_child).min().unwrap_or(0),
            StepKind::Or(children) => children.iter().map(of_child).sum(),
            StepKind::All | StepKind::Shape { .. } | StepKind::Not(_) | StepKind::Optional(_) => usize::MAX,
        };
        count.min(self.size())
    }

    /// Returns the matches among `within`. `None` stands for all documents, including removed ones.
    pub fn select(self, step: &Step<'_>, within: Option<&Set>) -> Result<Set, QueryError> {
        descend(|| self.select_here(step, within))
    }

    fn select_here(self, step: &Step<'_>, within: Option<&Set>) -> Result<Set, QueryError> {
        let is_listed = matches!(step.kind, StepKind::Listed(_));
        self.context.meter.spend(if is_listed {
            self.estimate(step)
        } else {
            within.map_or(self.size(), Set::work)
        })?;
        let all = || within.cloned().unwrap_or_else(|| Set::Dense(Bitmap::full(self.size())));
        Ok(match &step.kind {
            StepKind::All | StepKind::Optional(_) => all(),
            StepKind::Terms(terms) => self.select_terms(terms, within)?,
            StepKind::Range { .. } => self.select_numbers(&step.kind, None::<fn(f64) -> bool>, within),
            StepKind::Circle { circle, .. } => self.select_numbers(&step.kind, Some(circle.tester()), within),
            StepKind::Shape { field, relation, shape } => {
                let (shapes, mut found, mut outcome) =
                    (&self.segment().inverted.fields[*field].texts, all(), Ok(false));
                found.retain(|document| {
                    let Some(stored) = shapes.value(shapes.rank(document)).filter(|_| outcome.is_ok()) else {
                        return false;
                    };
                    outcome = shape.is_related(stored, *relation, &self.context.meter);
                    outcome == Ok(true)
                });
                outcome.map(|_| found)?
            }
            StepKind::Missing { field } => {
                Set::Sparse(self.segment().inverted.fields[*field].missing().collect()).intersect(within)
            }
            StepKind::Listed(segments) => Set::Sparse(segments[self.index].clone()).intersect(within),
            StepKind::And(children, closeness) => self.select_all_of(children, *closeness, within)?,
            StepKind::Or(children) => {
                let count_max = children.iter().map(|child| self.estimate(child)).sum();
                let mut found = SetBuilder::new(count_max, self.size());
                for child in children {
                    match &child.kind {
                        StepKind::Terms(terms) if within.is_none() => self.add_terms(terms, None, &mut found)?,
                        _ => found.unite(&self.select(child, within)?),
                    }
                }
                found.finish()
            }
            StepKind::Not(child) => {
                let mut rest = all();
                rest.subtract(&self.select(child, within)?);
                rest
            }
        })
    }

    fn select_terms(self, step: &TermsStep<'_>, within: Option<&Set>) -> Result<Set, QueryError> {
        let lists = step.lists(self.index);
        let posting_count: usize = lists.clone().map(|list| list.postings.len()).sum();
        let candidates = match within {
            Some(Set::Sparse(documents))
                if documents.len() * POSTINGS_PER_LOOKUP < posting_count + self.size() / 64 =>
            {
                Some(documents)
            }
            _ => None,
        };
        let count_max =
            lists.clone().map(|list| list.postings.len().min(candidates.map_or(usize::MAX, Vec::len))).sum();
        let mut found = SetBuilder::new(count_max, self.size());
        self.add_terms(step, candidates.map(Vec::as_slice), &mut found)?;
        Ok(found.finish().intersect(within.filter(|_| candidates.is_none())))
    }

    /// Adds the documents that have a term. With `candidates`, looks only for these.
    fn add_terms(
        self,
        step: &TermsStep<'_>,
        candidates: Option<&[u32]>,
        found: &mut SetBuilder,
    ) -> Result<(), QueryError> {
        for list in step.lists(self.index) {
            self.context.meter.spend(list.postings.len())?;
            let is_in_fields = self.field_test(step, &list);
            match candidates {
                Some(documents) => list.postings.for_each_of(documents, |index, posting| {
                    if is_in_fields(posting.field_set()) {
                        found.insert(documents[index]);
                    }
                }),
                None if step.terms[list.term].fields == FieldSet::MAX => {
                    list.postings.for_each(|posting| found.insert(posting.document()))
                }
                None => list.postings.for_each(|posting| {
                    if is_in_fields(posting.field_set()) {
                        found.insert(posting.document());
                    }
                }),
            }
        }
        Ok(())
    }

    /// A value within the ranks of the step must also pass `test`.
    fn select_numbers(self, kind: &StepKind<'_>, test: Option<impl Fn(f64) -> bool>, within: Option<&Set>) -> Set {
        let (numbers, ranks) = self.ranks(kind).expect("the step has ranks");
        let count = numbers.documents(ranks.clone()).len();
        let passes =
            |rank: usize| test.as_ref().is_none_or(|test| numbers.value(rank).is_some_and(|code| test(code.to_f64())));
        if let Some(within) = within.filter(|within| !numbers.has_arrays() && within.count() < count) {
            let mut found = within.clone();
            found.retain(|document| {
                Some(numbers.rank(document)).is_some_and(|rank| ranks.contains(&rank) && passes(rank))
            });
            return found;
        }
        let mut found = SetBuilder::new(count, self.size());
        if test.is_none() {
            found.extend(numbers.documents(ranks));
        } else {
            found.extend(ranks.filter(|rank| passes(*rank)).flat_map(|rank| numbers.documents(rank..rank + 1)));
        }
        found.finish().intersect(within)
    }

    fn select_all_of(
        self,
        children: &[Step<'_>],
        closeness: Closeness,
        within: Option<&Set>,
    ) -> Result<Set, QueryError> {
        let mut order: Vec<&Step<'_>> = children.iter().collect();
        order.sort_by_cached_key(|child| self.estimate(child));
        let mut remaining = None;
        for child in order {
            match self.select(child, remaining.as_ref().or(within))?.compact(self.size()) {
                Set::Sparse(documents) if documents.is_empty() => return Ok(Set::EMPTY),
                found => remaining = Some(found),
            }
        }
        let mut found = remaining.expect("an AND has children");
        if closeness != Closeness::default() && children.len() > 1 {
            closeness::retain_close(self, children, closeness, &mut found)?;
        }
        Ok(found)
    }

    /// Returns true if [`Selector::select_of`] needs about constant time for one document.
    pub fn is_quick_to_test(self, step: &Step<'_>) -> bool {
        const PARTS_MAX: usize = 4;
        match &step.kind {
            StepKind::Terms(terms) => terms.lists(self.index).len() <= PARTS_MAX,
            StepKind::Range { field, .. } => !self.numbers(*field).has_arrays(),
            StepKind::And(children, closeness) if children.len() <= PARTS_MAX && *closeness == Closeness::default() => {
                children.iter().all(|child| self.is_quick_to_test(child))
            }
            StepKind::Not(child) => self.is_quick_to_test(child),
            _ => false,
        }
    }

    /// Returns those of `documents` that match.
    pub fn select_of(self, step: &Step<'_>, documents: &[u32]) -> Result<Vec<u32>, QueryError> {
        Ok(match self.select(step, Some(&Set::Sparse(documents.to_vec())))? {
            Set::Sparse(found) => found,
            Set::Dense(found) => found.iter().collect(),
        })
    }
}

//! Filters that compare one value with a list of literals. A binary search replaces the single comparisons.

use std::cmp::Ordering;

use super::{Filter, Operand, Relation, Step, Steps};
use crate::View;

/// Fewer comparisons are faster without a list.
const LITERALS_MIN: usize = 4;

pub(super) struct List<'p> {
    /// A static path from `@`.
    pub steps: Steps<'p>,
    /// Sorted by [`rough_order`].
    literals: Vec<Operand<'p>>,
}

impl<'p> List<'p> {
    /// Returns the literals that can be equal to `value`.
    pub fn candidates<'a>(&'a self, value: View<'a>) -> impl Iterator<Item = View<'a>> {
        let start = self.literals.partition_point(|literal| rough_order(view(literal), value).is_lt());
        self.literals[start..].iter().map(view).take_while(move |literal| rough_order(*literal, value).is_eq())
    }

    /// Returns the work of [`List::candidates`].
    pub fn search_work(&self) -> usize {
        self.literals.len().ilog2() as usize
    }

    fn new(tests: Vec<Filter<'p>>) -> List<'p> {
        let mut list = List { steps: Steps::new(), literals: Vec::with_capacity(tests.len()) };
        for test in tests {
            let (Filter::Compare(Operand::Current(steps), _, literal)
            | Filter::NotEqual(Operand::Current(steps), literal)) = test
            else {
                unreachable!("each test compares a path with a literal")
            };
            list.steps = steps;
            list.literals.push(literal);
        }
        list.literals.sort_unstable_by(|one, other| rough_order(view(one), view(other)));
        list
    }
}

impl<'p> Filter<'p> {
    /// Returns a filter with the same meaning, which is a list if possible.
    pub(super) fn into_list(self) -> Filter<'p> {
        match self {
            Filter::Or(tests) if is_list(&tests, |test| matches!(test, Filter::Compare(_, Relation::Equal, _))) => {
                Filter::OneOf(List::new(tests))
            }
            Filter::And(tests) if is_list(&tests, |test| matches!(test, Filter::NotEqual(..))) => {
                Filter::NoneOf(List::new(tests))
            }
            other => other,
        }
    }

    /// Returns the path of a test that compares a path from `@` with a literal.
    fn compared_steps(&self) -> Option<&[Step<'p>]> {
        let (Filter::Compare(Operand::Current(steps), _, other) | Filter::NotEqual(Operand::Current(steps), other)) =
            self
        else {
            return None;
        };
        other.literal().map(|_| &steps[..])
    }
}

fn is_list(tests: &[Filter<'_>], has_relation: fn(&Filter<'_>) -> bool) -> bool {
    let Some(first) = tests[0].compared_steps().filter(|_| tests.len() >= LITERALS_MIN) else { return false };
    let is_same = |pair| match pair {
        (&Step::Index(one), &Step::Index(other)) => one == other,
        (Step::Name(one), Step::Name(other)) => one == other,
        _ => false,
    };
    tests.iter().all(|test| {
        has_relation(test)
            && test
                .compared_steps()
                .is_some_and(|steps| steps.len() == first.len() && steps.iter().zip(first).all(is_same))
    })
}

fn view<'a>(literal: &'a Operand<'_>) -> View<'a> {
    literal.literal().expect("a list has only literals")
}

/// A total order in which equal values are neighbors. It takes integers for equal if they round to the same float.
fn rough_order(one: View<'_>, other: View<'_>) -> Ordering {
    let rank = |value: View<'_>| match value {
        View::Null => 0,
        View::Bool(flag) => 1 + u8::from(flag),
        View::Number(_) => 3,
        View::String(_) => 4,
        View::Array(_) | View::Object(_) => 5,
    };
    match (one, other) {
        (View::Number(one), View::Number(other)) => one.to_f64().partial_cmp(&other.to_f64()).expect("none is NaN"),
        (View::String(one), View::String(other)) => one.cmp(other),
        _ => rank(one).cmp(&rank(other)),
    }
}

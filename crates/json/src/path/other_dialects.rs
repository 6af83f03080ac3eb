//! Finds the steps of a path that can select other values in another [`Dialect`].

use std::borrow::Cow;

use super::{Filter, Operand, Path, Relation, Step, is_static};
use crate::{Dialect, Value, View};

/// Returns true if the first step selects the same items of the value in this dialect as in Redis 8.
#[cold]
pub(super) fn has_same_meaning(path: &Path<'_>, steps: &[Step<'_>], value: Value<'_>, dialect: Dialect) -> bool {
    let array = value.as_array();
    match &steps[0] {
        // Older releases test an object or a scalar itself, not its items.
        Step::Filter(_) if array.is_none() => false,
        Step::Descendants if matches!(steps.get(1), Some(Step::Filter(_))) => false,
        Step::Filter(filter) if compares_two_lists(filter) => false,
        _ if !dialect.can_be_valkey() => true,
        Step::Filter(filter) => {
            array.is_some_and(|array| array.values().all(|element| has_same_meaning_in_valkey(path, filter, element)))
        }
        Step::Index(index) => array.is_none_or(|array| *index >= -(array.len() as i64)),
        // Valkey ends a union at the first item for which a later step fails.
        Step::Union(_) if steps.len() > 1 => false,
        Step::Union(choices) => choices.chunks(1).all(|choice| has_same_meaning(path, choice, value, dialect)),
        Step::Name(_) | Step::Slice { .. } | Step::All | Step::Descendants => true,
    }
}

/// Returns true if both sides of a comparison can have several values.
fn compares_two_lists(filter: &Filter<'_>) -> bool {
    let is_list =
        |operand: &Operand<'_>| matches!(operand, Operand::Current(steps) | Operand::Root(steps) if !is_static(steps));
    match filter {
        Filter::Or(parts) | Filter::And(parts) => parts.iter().any(compares_two_lists),
        Filter::Compare(left, _, right) | Filter::NotEqual(left, right) => is_list(left) && is_list(right),
        Filter::Exists(_) | Filter::OneOf(_) | Filter::NoneOf(_) => false,
    }
}

/// Returns true if the filter only compares literals with values of the element that have the same type.
fn has_same_meaning_in_valkey(path: &Path<'_>, filter: &Filter<'_>, element: Value<'_>) -> bool {
    let compares = |steps: &[Step<'_>], literal: &Operand<'_>, can_miss: bool| {
        let has_names = steps.iter().all(|step| matches!(step, Step::Name(_)));
        let has_same_type = |(value, _): (Value<'_>, _)| match (value.view(), literal) {
            (View::Number(number), Operand::Number(_)) => number.to_f64().abs() < 2f64.powi(53),
            (View::String(_), Operand::String(Cow::Borrowed(_))) | (View::Bool(_), Operand::Bool(_)) => true,
            _ => false,
        };
        has_names && literal.literal().is_some() && path.locate(steps, element).map_or(can_miss, has_same_type)
    };
    match filter {
        Filter::Or(parts) | Filter::And(parts) => {
            parts.iter().all(|part| has_same_meaning_in_valkey(path, part, element))
        }
        Filter::Compare(Operand::Current(steps), relation, literal) => {
            *relation != Relation::Matches && compares(steps, literal, true)
        }
        Filter::NotEqual(Operand::Current(steps), literal) => compares(steps, literal, false),
        Filter::Exists(_) | Filter::Compare(..) | Filter::NotEqual(..) => false,
        Filter::OneOf(_) | Filter::NoneOf(_) => unreachable!("only the dialect of Cairn has lists"),
    }
}

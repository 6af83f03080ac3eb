//! Repairs the open bucket of a rule that Redis has stored.
//!
//! Redis stores three things for this bucket: its start, a flag that says whether it has samples, and its state.
//! After a late sample or a delete, Redis computes the state again. It then also uses samples that it should skip.
//! It does not update the flag, and usually not the start. So the three can contradict each other.
//!
//! 1. If they agree, the load keeps them, and the bucket continues as in Redis. They always agree if Cairn wrote them.
//! 2. Otherwise, if the state can be correct, the load keeps it and corrects the flag and the start.
//! 3. Otherwise the load computes the state from the samples.
//!
//! Step 3 is the last choice: its result lacks dropped samples, and includes samples that are older than the rule.

use crate::accumulator::{Accumulator, State};
use crate::storage::{Finder, Samples};
use crate::{Rule, RuleResults, Settings};

/// Whether a bucket has samples, according to its stored state. The flag can say something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Empty,
    Used,
    /// The state does not show whether the bucket has samples. An example is a sum of 0.
    Unknown,
    /// The state of `twa` is invalid: its area covers the wrong time. Redis can store this after a delete.
    Garbled,
}

/// Repairs the open bucket if its fields contradict each other. `samples` must include the expired ones.
pub(super) fn repair(rule: &mut Rule, content: Content, samples: &Samples, settings: &Settings) {
    assert_eq!(samples.floor(), 0);
    let Some(newest) = samples.last() else {
        *rule = Rule::new(&rule.destination, rule.aggregator(), rule.buckets);
        return;
    };
    let open = match &rule.open {
        Some(open) => open.clone(),
        None if matches!(content, Content::Empty | Content::Unknown) => return,
        None => rule.buckets.around(newest.timestamp),
    };
    let has_flag = rule.accumulator.has_samples;
    let uses_newest = open.contains(&newest.timestamp) && rule.aggregator().uses(newest.value);
    let fields_agree = match content {
        Content::Empty => !has_flag && !uses_newest,
        Content::Used => has_flag,
        Content::Unknown => has_flag || !uses_newest,
        Content::Garbled => false,
    };
    if fields_agree {
        return;
    }
    let computed = rule.accumulate(&open, samples, &mut RuleResults::default());
    // After a late NaN, Redis computes the newest bucket without its expired samples. Cairn does the same.
    let shows_only_nan = || Finder::new(samples).number_from(settings.floor(newest)).is_none();
    let stored = &mut rule.accumulator;
    match content {
        // After a delete, Redis can store the start of one bucket with the state of a later one.
        _ if !open.contains(&newest.timestamp) => *stored = computed,
        Content::Used | Content::Unknown if can_be_right(stored.state, &computed) => stored.has_samples = true,
        Content::Empty if can_trust_empty_state(&computed) && shows_only_nan() => stored.has_samples = false,
        _ => *stored = computed,
    }
    rule.open = Some(open);
}

/// Returns true for `min`, `max` and `range`, because NaN cannot damage their state.
/// The exception is a bucket with a sample of ±1.8e308: Redis marks an empty state with these values.
fn can_trust_empty_state(computed: &Accumulator) -> bool {
    matches!(computed.state, State::Extremes { min, max } if min > f64::MIN && max < f64::MAX)
}

/// Returns false if `state` is certainly wrong. `computed` is the result for all stored samples of the bucket.
fn can_be_right(state: State, computed: &Accumulator) -> bool {
    match state {
        _ if !computed.has_samples => false,
        State::Count(count) => matches!(computed.state, State::Count(most) if count <= most),
        State::Sum(value) | State::First(value) | State::Last(value) => !value.is_nan(),
        State::Average { value: sum, .. } | State::Moments { sum, .. } => !sum.is_nan(),
        State::Extremes { .. } => true,
        State::Curve(curve) => !curve.area.is_nan() && curve.previous.is_some_and(|last| !last.value.is_nan()),
    }
}

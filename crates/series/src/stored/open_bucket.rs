//! Repairs the open bucket of a rule that Redis has stored.
//!
//! After a late sample or a delete, Redis computes the numbers of the open bucket again, and skips no sample.
//! It does not update the flag that says whether the bucket has samples. It updates the start of the bucket only if
//! the bucket becomes empty. So the stored fields can contradict each other.
//!
//! If the fields agree, they stay, and the bucket goes on as in Redis. The fields that Cairn stores always agree.
//! Otherwise the numbers stay if they can be right. If they cannot, the bucket is computed from its samples.
//! This is the last choice, because it loses dropped samples, and adds samples from before the rule.

use crate::accumulator::{Accumulator, State};
use crate::storage::Samples;
use crate::{Rule, RuleResults};

/// What the numbers of a stored state say about its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Empty,
    Used,
    /// The numbers fit both an empty and a used bucket, as a sum of 0 does.
    Unknown,
    /// The area of `twa` does not fit its samples or its bucket. Redis can store this after a delete.
    Garbled,
}

/// Repairs the open bucket if its fields contradict each other. `samples` must show the expired samples too.
pub(super) fn repair(rule: &mut Rule, content: Content, samples: &Samples) {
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
    if matches!(content, Content::Used | Content::Unknown) && can_be_right(rule.accumulator.state, &computed) {
        rule.accumulator.has_samples = true;
    } else {
        rule.accumulator = computed;
    }
    rule.open = Some(open);
}

/// Returns false if a state with samples is certainly wrong. `computed` includes all stored samples of the bucket.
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

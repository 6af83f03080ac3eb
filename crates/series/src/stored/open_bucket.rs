//! Repairs the open bucket of a rule that Redis has stored.
//!
//! After a late sample or a delete, Redis computes the numbers of the open bucket again. It then skips no sample, and
//! updates neither the start of the bucket nor its flag for "has samples". So the stored fields can contradict each other.
//!
//! If the fields agree, they stay, and the bucket goes on as in Redis. This is always the case if Cairn has stored them.
//! Otherwise the numbers stay if they can be right. If they cannot, the bucket is computed from its samples.
//! It is not always computed: the numbers can include samples that are dropped, and lack samples from before the rule.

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
    /// The area of `twa` does not end at its last sample. Redis stores this after a delete.
    Garbled,
}

/// `samples` must show the expired samples too.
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

/// Returns false if a used state includes a skipped sample, or is from another bucket. `computed` has the whole bucket.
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

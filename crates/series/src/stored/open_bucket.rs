//! Repairs the open bucket of a rule that Redis has stored.
//!
//! Redis stores three things for this bucket: its start, a flag that says whether it has samples, and its state.
//! After a late sample or a delete, Redis computes the state again. It then also uses samples that it should skip.
//! It does not update the flag, and usually not the start. So the three can contradict each other.
//!
//! If they agree, the load keeps them, and the bucket continues as in Redis. No write in Cairn makes them disagree.
//! Otherwise the load restores what Cairn would have after the same writes:
//!
//! - If the state is right, it corrects only the flag and the start.
//! - If the state is wrong, it computes it from all stored samples, like `Rule::accumulate_open`.
//! - If it cannot decide, the count stays without its flag. If a usable sample follows, it continues as in Redis.
//!   Otherwise `Rule::close` counts all stored samples.
//!
//! In a series with negative timestamps, the state of an open bucket always counts as wrong.

use std::ops::Range;

use crate::accumulator::State;
use crate::storage::{Finder, Samples};
use crate::{Rule, RuleResults, Settings};

/// Whether a bucket has samples, according to its stored state. The flag can say something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Empty,
    Used,
    /// The state does not show whether the bucket has samples. An example is a sum of 0.
    Unknown,
    /// The state is invalid: the area of `twa` covers the wrong time, or the only sample of a variance is NaN.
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
    let verdict = match content {
        // After a delete, Redis can store the start of one bucket with the state of a later one.
        _ if !open.contains(&newest.timestamp) => Verdict::Wrong,
        Content::Used | Content::Unknown if computed.has_samples => judge(rule, &open, samples, settings),
        Content::Empty if !computed.has_samples => Verdict::Right,
        _ => Verdict::Wrong,
    };
    match verdict {
        Verdict::Right => rule.accumulator.has_samples = computed.has_samples,
        Verdict::Wrong => rule.accumulator = computed,
        Verdict::Undecidable => {}
    }
    rule.open = Some(open);
}

/// Whether a stored state is the one that Cairn would have after the same writes.
enum Verdict {
    Right,
    Wrong,
    /// It depends on the order of the writes, which the stored form does not show.
    Undecidable,
}

/// Judges a state whose flag is missing. The open bucket must have the newest sample, and a usable one.
fn judge(rule: &Rule, open: &Range<u64>, samples: &Samples, settings: &Settings) -> Verdict {
    let has_nan = match rule.accumulator.state {
        State::Count(count) => return judge_count(count, rule, open, samples, settings),
        State::Sum(value) | State::First(value) | State::Last(value) => value.is_nan(),
        State::Average { value: sum, .. } | State::Moments { sum, .. } => sum.is_nan(),
        State::Extremes { .. } => false,
        State::Curve(curve) => curve.area.is_nan() || curve.previous.is_none_or(|last| last.value.is_nan()),
    };
    if has_nan { Verdict::Wrong } else { Verdict::Right }
}

/// Returns whether the stored count is right.
///
/// Redis has counted all samples within the retention. The count is wrong if the rule should have skipped one of them.
/// No usable sample was appended later, because that sets the flag. So a right count ends at the last usable sample.
fn judge_count(count: f64, rule: &Rule, open: &Range<u64>, samples: &Samples, settings: &Settings) -> Verdict {
    let mut finder = Finder::new(samples);
    let mut usable_before = |end| finder.before(end, |value| rule.aggregator().uses(value));
    let last = usable_before(open.end).expect("the bucket has a usable sample");
    let counted = open.start.max(settings.floor(last))..last.timestamp + 1;
    let is_partial = usable_before(counted.start).is_some_and(|older| open.contains(&older.timestamp));

    let mut results = RuleResults::default();
    if rule.accumulate(&counted, samples, &mut results).value(counted.end, None) != count || results.may_differ_in_redis
    {
        Verdict::Wrong
    } else if is_partial && samples.last().is_some_and(|newest| newest.timestamp > last.timestamp) {
        // Redis may have counted again later, with skipped samples, and got the same number.
        Verdict::Undecidable
    } else {
        Verdict::Right
    }
}

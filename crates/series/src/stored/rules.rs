//! The fields of a rule. Both stored forms use them.
//!
//! ```text
//! rule           destination, duration, alignment, aggregator, start of the open bucket or 2^64 - 1,
//!                1 if the bucket has samples (since version 9), state
//! state of
//!   counts, sum  the value; in version 6 also an integer that has no effect
//!   avg          sum, count (a double), 1 after an overflow
//!   min, max, range  highest value, lowest value
//!   first        value, 1 if there is none
//!   last         as for sum
//!   std, var     sum, sum of the squares, count
//!   twa          area, previous timestamp and value, start and end of the bucket, start and end of the area,
//!                1 if there was no neighbor, count, 1 for the reverse direction
//! ```

use super::fields::{Out, code_of, from_code, read_flag, read_integers, write_integers};
use crate::accumulator::{Accumulator, State, canonical};
use crate::curve::Curve;
use crate::{Aggregator, Buckets, Error, Field, Rule, Sample, Source, TIMESTAMP_MAX, check};

const NOT_OPEN: u64 = u64::MAX;
/// First version of the RDB form that says whether the open bucket has samples.
const VERSION_WITH_FLAG: u8 = 9;
/// First version in which the states of counts, sums and `last` have only one field.
const VERSION_WITH_SHORT_STATES: u8 = 7;

pub(super) fn write(rule: &Rule, out: Out<'_>) {
    let Accumulator { aggregator, has_samples, state } = rule.accumulator;
    out(Field::Text(&rule.destination));
    write_integers([rule.buckets.duration_ms(), rule.buckets.alignment(), code_of(aggregator, &Aggregator::ALL)], out);
    write_integers([rule.open.as_ref().map_or(NOT_OPEN, |open| open.start), has_samples.into()], out);

    let double = |value| Field::Double(canonical(value));
    match state {
        State::Count(value) | State::Sum(value) | State::Last(value) => out(double(value)),
        State::Average { value, count, has_overflowed } => {
            [double(value), double(count), Field::Integer(has_overflowed.into())].into_iter().for_each(out);
        }
        State::Extremes { min, max } => {
            out(double(if has_samples && aggregator != Aggregator::Min { max } else { f64::MIN }));
            out(double(if has_samples && aggregator != Aggregator::Max { min } else { f64::MAX }));
        }
        State::First(value) => [double(value), Field::Integer((!has_samples).into())].into_iter().for_each(out),
        State::Moments { sum, squares, count } => {
            [double(sum), double(squares), Field::Integer(count)].into_iter().for_each(out);
        }
        State::Curve(curve) => {
            let previous = curve.previous.unwrap_or(Sample { timestamp: 0, value: 0.0 });
            [double(curve.area), Field::Integer(previous.timestamp), double(previous.value)]
                .into_iter()
                .for_each(&mut *out);
            let open = rule.open.clone().unwrap_or_default();
            let end = if curve.count > 0 { previous.timestamp } else { 0 };
            write_integers([open.start, open.end, curve.begin, end, (!curve.has_neighbor).into(), curve.count, 0], out);
        }
    }
}

/// Returns a rule, and true if the rule is *unmarked*: its open bucket has samples, but its flag or start is not set.
/// `newest` is the highest timestamp of the source, if the source has samples.
pub(super) fn read(source: &mut impl Source, version: u8, newest: Option<u64>) -> Result<(Rule, bool), Error> {
    let destination = source.text()?;
    let [duration_ms, alignment, code, start] = read_integers(source)?;
    check(start <= TIMESTAMP_MAX || start == NOT_OPEN)?;
    let mut rule = Rule::new(&destination, from_code(code, &Aggregator::ALL)?, Buckets::new(duration_ms, alignment)?);
    let has_flag = if version >= VERSION_WITH_FLAG { read_flag(source)? } else { start != NOT_OPEN };
    let (state, shows_samples) = read_state(source, rule.accumulator.state)?;
    if version < VERSION_WITH_SHORT_STATES && matches!(state, State::Count(_) | State::Sum(_) | State::Last(_)) {
        source.integer()?;
    }

    // When Redis computes the open bucket again, it sets neither the start nor the flag.
    let (open_timestamp, has_samples) = match (start, state) {
        (NOT_OPEN, State::Last(value)) => (newest.filter(|_| !value.is_nan()), true),
        (NOT_OPEN, _) => (newest.filter(|_| shows_samples), true),
        // After a delete, Redis can leave the flag set for an empty bucket. It writes no average or variance then.
        (_, State::Average { .. } | State::Moments { .. }) => (Some(start), shows_samples),
        _ => (Some(start), has_flag || shows_samples),
    };
    if let Some(timestamp) = open_timestamp {
        rule.open = Some(rule.buckets.around(timestamp));
        rule.accumulator.has_samples = has_samples;
        if has_samples || matches!(state, State::Last(_) | State::Curve(_)) {
            rule.accumulator.state = state;
        }
    }
    let is_unmarked = rule.accumulator.has_samples && (start == NOT_OPEN || !has_flag);
    Ok((rule, is_unmarked))
}

/// Returns a state of the same kind as `kind`, and true if its numbers prove that the bucket has samples.
fn read_state(source: &mut impl Source, kind: State) -> Result<(State, bool), Error> {
    let value = source.double()?;
    Ok(match kind {
        State::Count(_) => (State::Count(value), value != 0.0),
        State::Sum(_) => (State::Sum(value), value != 0.0),
        State::Last(_) => (State::Last(value), false),
        State::First(_) => (State::First(value), !read_flag(source)?),
        State::Average { .. } => {
            let count = source.double()?;
            (State::Average { value, count, has_overflowed: read_flag(source)? }, count != 0.0)
        }
        State::Extremes { .. } => {
            let min = source.double()?;
            (State::Extremes { min, max: value }, min < f64::MAX || value > f64::MIN)
        }
        State::Moments { .. } => {
            let (squares, count) = (source.double()?, source.integer()?);
            (State::Moments { sum: value, squares, count }, count > 0)
        }
        State::Curve(_) => {
            let previous = Sample { timestamp: source.integer()?, value: source.double()? };
            let [_, _, begin, _, lacks_neighbor, count, _] = read_integers(source)?;
            let has_neighbor = lacks_neighbor == 0;
            let previous = Some(previous).filter(|_| has_neighbor || count > 0);
            (State::Curve(Curve { area: value, previous, has_neighbor, begin, count }), count > 0)
        }
    })
}

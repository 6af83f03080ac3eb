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
use super::open_bucket::Content;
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
            // An empty bucket has max = f64::MIN and min = f64::MAX. As in Redis, an unneeded field keeps that value.
            // If the real minimum or maximum equals that value, write both fields. Otherwise the bucket looks empty.
            let looks_empty = if aggregator == Aggregator::Min { min >= f64::MAX } else { max <= f64::MIN };
            let is_written = |unneeded_by| has_samples && (aggregator != unneeded_by || looks_empty);
            out(double(if is_written(Aggregator::Min) { max } else { f64::MIN }));
            out(double(if is_written(Aggregator::Max) { min } else { f64::MAX }));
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

/// Reads a rule, but does not repair it. The second result says whether its state has samples.
/// If `has_negative_timestamps` is true, accepts a negative start. A rule with such a start has no open bucket.
pub(super) fn read(
    source: &mut impl Source,
    version: u8,
    has_negative_timestamps: bool,
) -> Result<(Rule, Content), Error> {
    let destination = source.text()?;
    let [duration_ms, alignment, code, start] = read_integers(source)?;
    check(start <= TIMESTAMP_MAX || start == NOT_OPEN || has_negative_timestamps)?;
    let mut rule = Rule::new(&destination, from_code(code, &Aggregator::ALL)?, Buckets::new(duration_ms, alignment)?);
    rule.open = (start <= TIMESTAMP_MAX).then(|| rule.buckets.around(start));
    let has_flag = version < VERSION_WITH_FLAG || read_flag(source)?;
    rule.accumulator.has_samples = has_flag && rule.open.is_some();
    let (state, content) = read_state(source, &rule)?;
    if version < VERSION_WITH_SHORT_STATES && matches!(state, State::Count(_) | State::Sum(_) | State::Last(_)) {
        source.integer()?;
    }
    // Ignore an empty state, except that of `twa`: it can hold the last sample of the previous bucket.
    let is_open_curve = rule.open.is_some() && matches!(state, State::Curve(_));
    if content != Content::Empty || is_open_curve {
        rule.accumulator.state = state;
    }
    Ok((rule, content))
}

fn read_state(source: &mut impl Source, rule: &Rule) -> Result<(State, Content), Error> {
    let value = source.double()?;
    let used_if = |is_used: bool| if is_used { Content::Used } else { Content::Empty };
    Ok(match rule.accumulator.state {
        State::Count(_) => (State::Count(value), used_if(value != 0.0)),
        State::Sum(_) => (State::Sum(value), if value == 0.0 { Content::Unknown } else { Content::Used }),
        // `last` keeps its value when a new bucket opens. So the value can belong to an earlier bucket.
        State::Last(_) if rule.open.is_some() => (State::Last(value), Content::Unknown),
        // A new rule has the value NaN, or 0 in old versions.
        State::Last(_) => (State::Last(value), used_if(!value.is_nan() && value != 0.0)),
        State::First(_) => (State::First(value), used_if(!read_flag(source)?)),
        State::Average { .. } => {
            let count = source.double()?;
            (State::Average { value, count, has_overflowed: read_flag(source)? }, used_if(count != 0.0))
        }
        State::Extremes { .. } => {
            let min = source.double()?;
            (State::Extremes { min, max: value }, used_if(min < f64::MAX || value > f64::MIN))
        }
        State::Moments { .. } => {
            let (squares, count) = (source.double()?, source.integer()?);
            let content = if count == 1 && value.is_nan() { Content::Garbled } else { used_if(count > 0) };
            (State::Moments { sum: value, squares, count }, content)
        }
        State::Curve(_) => {
            let previous = Sample { timestamp: source.integer()?, value: source.double()? };
            let [_, bucket_end, begin, area_end, lacks_neighbor, count, _] = read_integers(source)?;
            let has_neighbor = lacks_neighbor == 0;
            let is_in_bucket = area_end < bucket_end && rule.open.as_ref().is_none_or(|open| open.contains(&area_end));
            let is_garbled = match count {
                0 => value != 0.0,
                _ => area_end != previous.timestamp || !is_in_bucket,
            };
            let previous = Some(previous).filter(|_| has_neighbor || count > 0);
            let curve = Curve { area: value, previous, has_neighbor, begin, count };
            (State::Curve(curve), if is_garbled { Content::Garbled } else { used_if(count > 0) })
        }
    })
}

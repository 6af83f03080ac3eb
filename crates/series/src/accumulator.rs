//! The running state of an [`Aggregator`] in one bucket.
//!
//! The states and the order of the arithmetic are those of Redis. So a bucket that is open can move between the two
//! programs. IEEE 754 defines each operation exactly, so the results are equal on each processor.

use crate::curve::Curve;
use crate::{Aggregator, Sample};

#[derive(Clone, Debug)]
pub(crate) struct Accumulator {
    pub(crate) aggregator: Aggregator,
    /// True if the bucket has a sample that the aggregator uses.
    pub(crate) has_samples: bool,
    pub(crate) state: State,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum State {
    Count(f64),
    Sum(f64),
    /// `value` is the sum. If the sum has overflowed, it is the average.
    Average {
        value: f64,
        count: f64,
        has_overflowed: bool,
    },
    Extremes {
        min: f64,
        max: f64,
    },
    First(f64),
    /// The value stays for the next buckets, until one of them has a sample.
    Last(f64),
    Moments {
        sum: f64,
        squares: f64,
        count: u64,
    },
    Curve(Curve),
}

impl Accumulator {
    pub(crate) fn new(aggregator: Aggregator) -> Self {
        let state = match aggregator {
            Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll => State::Count(0.0),
            Aggregator::Sum => State::Sum(0.0),
            Aggregator::Average => State::Average { value: 0.0, count: 0.0, has_overflowed: false },
            Aggregator::Min | Aggregator::Max | Aggregator::Range => {
                State::Extremes { min: f64::INFINITY, max: f64::NEG_INFINITY }
            }
            Aggregator::First => State::First(0.0),
            Aggregator::Last => State::Last(f64::NAN),
            Aggregator::PopulationDeviation
            | Aggregator::SampleDeviation
            | Aggregator::PopulationVariance
            | Aggregator::SampleVariance => State::Moments { sum: 0.0, squares: 0.0, count: 0 },
            Aggregator::TimeWeightedAverage => State::Curve(Curve::default()),
        };
        Self { aggregator, has_samples: false, state }
    }

    pub(crate) fn uses_neighbors(&self) -> bool {
        self.aggregator == Aggregator::TimeWeightedAverage
    }

    /// Sets the sample that comes before the bucket. The bucket must have no samples yet.
    pub(crate) fn set_neighbor(&mut self, neighbor: Option<Sample>) {
        debug_assert!(!self.has_samples);
        if let State::Curve(curve) = &mut self.state {
            *curve = Curve::after(neighbor);
        }
    }

    pub(crate) fn start_next_bucket(&mut self) {
        self.has_samples = false;
        self.state = match self.state {
            State::Last(value) => State::Last(value),
            State::Curve(curve) => State::Curve(curve.continued()),
            _ => Self::new(self.aggregator).state,
        };
    }

    /// Adds samples of the bucket. `entry` is the edge of the bucket that comes before them.
    #[inline]
    pub(crate) fn add(&mut self, entry: u64, timestamps: &[u64], values: &[f64]) {
        let numbers = || values.iter().copied().filter(|value| !value.is_nan());
        match &mut self.state {
            State::Count(count) => {
                let added = values.iter().filter(|value| self.aggregator.uses(**value)).count();
                *count += added as f64;
                self.has_samples |= added > 0;
                return;
            }
            State::Sum(sum) => *sum = add_numbers(*sum, values).0,
            State::Average { value, count, has_overflowed } => {
                let (sum, added) = add_numbers(*value, values);
                if sum.is_finite() && !*has_overflowed {
                    (*value, *count) = (sum, *count + added as f64);
                } else {
                    numbers().for_each(|number| add_to_large_average(value, count, has_overflowed, number));
                }
            }
            // A comparison with NaN is false.
            State::Extremes { min, max } => {
                (*min, *max) = values.iter().fold((*min, *max), |(min, max), &value| {
                    (if value < min { value } else { min }, if value > max { value } else { max })
                });
            }
            State::First(_) if self.has_samples => {}
            State::First(first) => *first = numbers().next().unwrap_or(*first),
            State::Last(last) => *last = numbers().next_back().unwrap_or(*last),
            State::Moments { sum, squares, count } => {
                (*sum, *squares, *count) = numbers().fold((*sum, *squares, *count), |(sum, squares, count), number| {
                    (sum + number, squares + number * number, count.saturating_add(1))
                });
            }
            State::Curve(stored) => {
                let mut curve = *stored;
                for (&timestamp, &value) in timestamps.iter().zip(values).filter(|(_, value)| !value.is_nan()) {
                    curve.add(entry, Sample { timestamp, value });
                }
                *stored = curve;
            }
        }
        self.has_samples = self.has_samples || numbers().next().is_some();
    }

    /// Returns the value of the bucket. `exit` is the edge after its samples, and `neighbor` the next sample.
    pub(crate) fn value(&self, exit: u64, neighbor: Option<Sample>) -> f64 {
        canonical(match self.state {
            State::Count(value) | State::Sum(value) | State::Last(value) => value,
            _ if !self.has_samples => f64::NAN,
            State::First(value) | State::Average { value, has_overflowed: true, .. } => value,
            State::Average { value, count, has_overflowed: false } => value / count,
            State::Extremes { min, max } => match self.aggregator {
                Aggregator::Min => min,
                Aggregator::Max => max,
                _ => max - min,
            },
            State::Moments { sum, squares, count } => spread(self.aggregator, sum, squares, count as f64),
            State::Curve(curve) => curve.average(exit, neighbor.filter(|neighbor| !neighbor.value.is_nan())),
        })
    }
}

/// Replaces each NaN with the same NaN. The sign of a computed NaN depends on the processor.
pub(crate) fn canonical(value: f64) -> f64 {
    if value.is_nan() { f64::from_bits(0x7ff8 << 48) } else { value }
}

/// Adds the values that are not NaN to `sum`, in their order. Returns the new sum and the number of these values.
#[inline]
fn add_numbers(sum: f64, values: &[f64]) -> (f64, usize) {
    let total = values.iter().fold(sum, |sum, value| sum + value);
    if !total.is_nan() {
        return (total, values.len());
    }
    values.iter().filter(|value| !value.is_nan()).fold((sum, 0), |(sum, count), value| (sum + value, count + 1))
}

fn add_to_large_average(value: &mut f64, count: &mut f64, has_overflowed: &mut bool, number: f64) {
    let old_count = *count;
    *count += 1.0;
    if *has_overflowed {
        *value = *value * (old_count / *count) + number / *count;
    } else if (*value + number).is_finite() {
        *value += number;
    } else {
        (*value, *has_overflowed) = (*value / *count + number / *count, true);
    }
}

/// Returns a variance or a standard deviation.
fn spread(aggregator: Aggregator, sum: f64, squares: f64, count: f64) -> f64 {
    if count <= 1.0 {
        return 0.0;
    }
    let mean = sum / count;
    let variance = (squares - 2.0 * sum * sum / count + mean * mean * count) / count;
    // Rounding can make the variance negative.
    let variance = if variance < 0.0 { 0.0 } else { variance };
    match aggregator {
        Aggregator::PopulationVariance => variance,
        Aggregator::PopulationDeviation => variance.sqrt(),
        Aggregator::SampleVariance => variance * count / (count - 1.0),
        _ => (variance * count / (count - 1.0)).sqrt(),
    }
}

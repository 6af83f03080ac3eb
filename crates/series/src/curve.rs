//! The time-weighted average: the area below the straight lines between samples, divided by the time.
//!
//! A curve works in both directions. It *enters* a bucket at one edge, and *leaves* it at the other.
//! If the bucket has no neighbor on one side, the curve ends at its outermost sample on that side.
//! Callers give no samples whose value is NaN.

use crate::Sample;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Curve {
    pub(crate) area: f64,
    /// The last sample of the bucket. While the bucket is empty, this is the last sample of an earlier bucket.
    pub(crate) previous: Option<Sample>,
    /// True if the curve came from a neighbor.
    pub(crate) has_neighbor: bool,
    /// Timestamp at which the area begins.
    pub(crate) begin: u64,
    pub(crate) count: u64,
}

impl Curve {
    pub(crate) fn after(neighbor: Option<Sample>) -> Self {
        Self { previous: neighbor, has_neighbor: neighbor.is_some(), ..Self::default() }
    }

    /// Returns the curve of the next bucket. As in Redis, a bucket with only NaN interrupts the curve.
    /// The curve is also interrupted if Redis has stored NaN as the last sample of the bucket.
    pub(crate) fn continued(&self) -> Self {
        Self::after(self.previous.filter(|previous| self.count > 0 && !previous.value.is_nan()))
    }

    #[inline]
    pub(crate) fn add(&mut self, entry: u64, sample: Sample) {
        match self.previous {
            Some(previous) if self.count > 0 => self.area += area(previous, sample),
            Some(neighbor) => {
                self.begin = entry;
                self.area += area(interpolate(neighbor, sample, entry), sample);
            }
            None => self.begin = sample.timestamp,
        }
        self.previous = Some(sample);
        self.count = self.count.saturating_add(1);
    }

    /// Returns NaN if the bucket has no samples.
    pub(crate) fn average(&self, exit: u64, neighbor: Option<Sample>) -> f64 {
        let Some(last) = self.previous.filter(|_| self.count > 0) else { return f64::NAN };
        let (total, end) = match neighbor {
            Some(neighbor) => (self.area + area(last, interpolate(last, neighbor, exit)), exit),
            None => (self.area, last.timestamp),
        };
        if end == self.begin { last.value } else { total / end.abs_diff(self.begin) as f64 }
    }
}

/// Returns the average of the line through two samples, between two timestamps.
pub(crate) fn line_average(one: Sample, other: Sample, from: u64, to: u64) -> f64 {
    (interpolate(one, other, from).value + interpolate(one, other, to).value) / 2.0
}

fn interpolate(one: Sample, other: Sample, timestamp: u64) -> Sample {
    let since_one = |timestamp: u64| timestamp.wrapping_sub(one.timestamp) as i64 as f64;
    Sample {
        timestamp,
        value: one.value + since_one(timestamp) * (other.value - one.value) / since_one(other.timestamp),
    }
}

fn area(one: Sample, other: Sample) -> f64 {
    (one.value + other.value) * one.timestamp.abs_diff(other.timestamp) as i64 as f64 / 2.0
}

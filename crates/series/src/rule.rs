//! A compaction rule writes one sample for each bucket of its source to a destination.
//!
//! The bucket of the newest sample is *open*: the rule keeps its running state, and the destination lacks it.
//! A sample in a later bucket closes it. After a late sample or a delete, the rule computes the affected buckets again.

use std::ops::{ControlFlow, Range, RangeInclusive};
use std::sync::Arc;

use crate::accumulator::{Accumulator, State};
use crate::storage::{Finder, Samples};
use crate::{Aggregator, Buckets, Direction, Sample};

#[derive(Clone, Debug)]
pub struct Rule {
    pub(crate) destination: Arc<[u8]>,
    pub(crate) buckets: Buckets,
    /// `None` until a write reaches the rule, and while the source is empty.
    pub(crate) open: Option<Range<u64>>,
    pub(crate) accumulator: Accumulator,
}

/// What the rules of a series have done for one write.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleResults {
    pub changes: Vec<Change>,
    /// True if Redis can get another result, such as for a bucket that a rule computes again. See the README.
    pub may_differ_in_redis: bool,
}

/// An edit that the caller must give to [`crate::Series::apply`] of the series with the key `destination`.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub destination: Arc<[u8]>,
    pub edit: Edit,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    /// Writes a bucket that closes. As in Redis, IGNORE can drop it with any duplicate policy.
    Close(Sample),
    /// Corrects a closed bucket: adds the sample, or replaces the value at its timestamp.
    Upsert(Sample),
    Delete(RangeInclusive<u64>),
}

/// Tells whether a write has added, replaced or deleted numbers. NaN does not count as a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbers {
    /// The timestamps of the first and the last changed number.
    Changed([u64; 2]),
    Unchanged,
}

impl Rule {
    pub(crate) fn new(destination: &[u8], aggregator: Aggregator, buckets: Buckets) -> Self {
        Self { destination: destination.into(), buckets, open: None, accumulator: Accumulator::new(aggregator) }
    }

    pub fn destination(&self) -> &[u8] {
        &self.destination
    }

    pub fn aggregator(&self) -> Aggregator {
        self.accumulator.aggregator
    }

    pub fn buckets(&self) -> Buckets {
        self.buckets
    }

    /// Returns the open bucket as a sample, for the option LATEST of the destination.
    pub fn latest(&self) -> Option<Sample> {
        self.open.as_ref().map(|open| Sample { timestamp: open.start, value: self.accumulator.value(open.end, None) })
    }

    /// Handles a sample that is newer than all others.
    pub(crate) fn after_append(&mut self, sample: Sample, results: &mut RuleResults) {
        if let Some(closed) = self.open.take_if(|open| sample.timestamp >= open.end) {
            if self.accumulator.has_samples {
                let value = self.accumulator.value(closed.end, Some(sample));
                results.changes.push(self.change(Edit::Close(Sample { timestamp: closed.start, value })));
            }
            self.accumulator.start_next_bucket();
        }
        let open = self.open.get_or_insert_with(|| self.buckets.around(sample.timestamp));
        self.accumulator.add(open.start, &[sample.timestamp], &[sample.value]);
    }

    /// Handles a late sample, or a new value for an old timestamp. `samples` already contains this change.
    pub(crate) fn after_upsert(
        &mut self,
        timestamp: u64,
        numbers: Numbers,
        samples: &Samples,
        results: &mut RuleResults,
    ) {
        let bucket = self.buckets.around(timestamp);
        if samples.last().is_some_and(|newest| bucket.contains(&newest.timestamp)) {
            self.reopen(samples, results);
        } else {
            self.recompute(&bucket, numbers, samples, results);
        }
    }

    /// Handles a delete that `samples` already shows. `old_newest` is the highest timestamp before the delete.
    pub(crate) fn after_delete(
        &mut self,
        span: &RangeInclusive<u64>,
        old_newest: u64,
        numbers: Numbers,
        samples: &Samples,
        results: &mut RuleResults,
    ) {
        let [first, last, old_open] = [*span.start(), *span.end(), old_newest].map(|it| self.buckets.index_of(it));
        // If no sample is left, the buckets before the span stay. Their samples have expired.
        let open = samples.last().map_or(first, |newest| self.buckets.index_of(newest.timestamp));

        let first_change = results.changes.len();
        // Only the two outer buckets can still have samples.
        if first < open {
            self.recompute(&self.buckets.get(first), numbers, samples, results);
            self.delete_buckets(first + 1..last.min(open), results);
        }
        if first < last && last < open {
            self.recompute(&self.buckets.get(last), numbers, samples, results);
        }
        if last >= old_open {
            // If the open bucket has lost all samples, an earlier bucket opens again.
            // The destination keeps what it has between this bucket and the span.
            if open < old_open {
                self.delete_buckets(open..open + 1, results);
            }
            self.delete_buckets(first.max(open + 1)..old_open, results);
            self.reopen(samples, results);
        }
        // As in Redis, the deletes come last. The order decides with which sample IGNORE compares.
        results.changes[first_change..].sort_by_key(|change| matches!(change.edit, Edit::Delete(_)));
    }

    fn change(&self, edit: Edit) -> Change {
        Change { destination: Arc::clone(&self.destination), edit }
    }

    fn delete_buckets(&self, indexes: Range<u64>, results: &mut RuleResults) {
        if !indexes.is_empty() {
            let span = self.buckets.get(indexes.start).start..=self.buckets.get(indexes.end - 1).start;
            results.changes.push(self.change(Edit::Delete(span)));
        }
    }

    /// Computes the open bucket again.
    fn reopen(&mut self, samples: &Samples, results: &mut RuleResults) {
        // Redis treats the open bucket as empty until a usable sample is appended to it.
        results.may_differ_in_redis |= !self.accumulator.has_samples;
        self.open = samples.last().map(|newest| self.buckets.around(newest.timestamp));
        self.accumulator = match &self.open {
            Some(open) => self.accumulate(open, samples, results),
            None => Accumulator::new(self.aggregator()),
        };
    }

    /// Gives a closed bucket its current value.
    fn recompute(&self, bucket: &Range<u64>, numbers: Numbers, samples: &Samples, results: &mut RuleResults) {
        let (accumulator, mut neighbor) = (self.accumulate(bucket, samples, results), None);
        if accumulator.uses_neighbors() {
            neighbor = Finder::new(samples).at_or_after(bucket.end, |value| results.accepts_neighbor(value));
        }
        // The old value can include samples that the source no longer has. Redis never replaces it with NaN.
        // It also stays if no number of the bucket has changed and the source shows only NaN there.
        let keeps_old = match numbers {
            Numbers::Changed(ends) if ends.iter().any(|end| bucket.contains(end)) => {
                samples.has_expired_from(bucket.start) && self.is_nan_in_redis(bucket, samples)
            }
            _ if accumulator.has_samples => self.is_nan_in_redis(bucket, samples),
            _ => has_nan(bucket, samples),
        };
        if keeps_old {
            return;
        }
        results.changes.push(self.change(if accumulator.has_samples {
            Edit::Upsert(Sample { timestamp: bucket.start, value: accumulator.value(bucket.end, neighbor) })
        } else {
            Edit::Delete(bucket.start..=bucket.start)
        }));
    }

    /// Returns true if Redis would compute NaN for this bucket.
    fn is_nan_in_redis(&self, bucket: &Range<u64>, samples: &Samples) -> bool {
        let is_nan = |sample: Option<Sample>| sample.is_some_and(|it| it.value.is_nan());
        let before = |timestamp| Finder::new(samples).before(timestamp, |_| true);
        let from = |timestamp| Finder::new(samples).at_or_after(timestamp, |_| true);
        let Some(first) = from(bucket.start).filter(|first| first.timestamp < bucket.end) else { return false };
        match self.accumulator.state {
            State::Count(_) | State::Extremes { .. } => false,
            State::First(_) => first.value.is_nan(),
            State::Last(_) => is_nan(before(bucket.end)),
            State::Sum(_) | State::Average { .. } | State::Moments { .. } => has_nan(bucket, samples),
            State::Curve(_) => has_nan(bucket, samples) || is_nan(before(bucket.start)) || is_nan(from(bucket.end)),
        }
    }

    fn accumulate(&self, bucket: &Range<u64>, samples: &Samples, results: &mut RuleResults) -> Accumulator {
        let mut accumulator = Accumulator::new(self.aggregator());
        if accumulator.uses_neighbors() {
            accumulator
                .set_neighbor(Finder::new(samples).before(bucket.start, |value| results.accepts_neighbor(value)));
        }
        let mut has_skipped = false;
        let _ = samples.scan(&(bucket.start..=bucket.end - 1), Direction::Forward, |timestamps, values| {
            has_skipped |= values.iter().any(|value| !self.aggregator().uses(*value));
            accumulator.add(bucket.start, timestamps, values);
            ControlFlow::Continue(())
        });
        // When Redis computes a bucket again, it skips no value. But NaN does not change the extremes of numbers.
        let has_extremes = accumulator.has_samples && matches!(accumulator.state, State::Extremes { .. });
        results.may_differ_in_redis |= has_skipped && !has_extremes;
        accumulator
    }
}

fn has_nan(bucket: &Range<u64>, samples: &Samples) -> bool {
    samples.has_value(&(bucket.start..=bucket.end - 1), f64::is_nan)
}

impl RuleResults {
    /// Returns false for NaN, and notes that Redis would accept it.
    fn accepts_neighbor(&mut self, value: f64) -> bool {
        self.may_differ_in_redis |= value.is_nan();
        !value.is_nan()
    }
}

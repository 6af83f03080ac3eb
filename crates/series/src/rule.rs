//! A compaction rule writes one sample for each bucket of its source to a destination.
//!
//! The bucket of the newest sample is *open*: the rule keeps its running state, and the destination lacks it.
//! A sample in a later bucket closes it. After a late sample or a delete, the rule computes the affected buckets again.

use std::ops::{ControlFlow, Range, RangeInclusive};
use std::sync::Arc;

use crate::accumulator::{Accumulator, State};
use crate::change::{Action, Correction};
use crate::storage::{Finder, Samples};
use crate::{Aggregator, Buckets, Change, Direction, Edit, Sample};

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

    /// Handles a sample that is newer than all others. `samples` does not contain it yet.
    pub(crate) fn before_append(&mut self, sample: Sample, samples: &Samples, results: &mut RuleResults) {
        if let Some(closed) = self.open.take_if(|open| sample.timestamp >= open.end) {
            self.close(&closed, sample, samples, results);
        }
        let open = self.open.get_or_insert_with(|| self.buckets.around(sample.timestamp));
        self.accumulator.add(open.start, &[sample.timestamp], &[sample.value]);
    }

    /// Writes the bucket that was open, and prepares the accumulator for the bucket of the sample `new`.
    fn close(&mut self, bucket: &Range<u64>, new: Sample, samples: &Samples, results: &mut RuleResults) {
        // The load has left this count undecided, and Redis would now lose the bucket. See `stored/open_bucket.rs`.
        if !self.accumulator.has_samples && matches!(self.accumulator.state, State::Count(count) if count > 0.0) {
            let computed = self.accumulate(bucket, &samples.with_expired(), results);
            if computed.value(bucket.end, None) > self.accumulator.value(bucket.end, None) {
                self.accumulator = computed;
            }
            (self.accumulator.has_samples, results.may_differ_in_redis) = (true, true);
        }
        // After a delete, Redis can store an open bucket that has later samples. `twa` needs them as neighbors.
        let later = samples.last().filter(|newest| self.accumulator.uses_neighbors() && newest.timestamp >= bucket.end);
        if self.accumulator.has_samples {
            let neighbor = later.and_then(|_| Finder::new(samples).at_or_after(bucket.end, |_| true)).unwrap_or(new);
            let value = self.accumulator.value(bucket.end, Some(neighbor));
            results.changes.push(self.change(Edit::Close(Sample { timestamp: bucket.start, value })));
        }
        if let Some(newest) = later {
            let newest_bucket = self.buckets.around(newest.timestamp);
            self.accumulator = self.accumulate(&newest_bucket, samples, results);
            results.may_differ_in_redis = true;
            if newest_bucket.contains(&new.timestamp) {
                return;
            }
        }
        self.accumulator.start_next_bucket();
    }

    /// Returns the value that the samples give the bucket of a timestamp. Returns `None` unless that bucket is closed.
    pub(crate) fn closed_value(&self, timestamp: u64, samples: &Samples) -> Option<f64> {
        let bucket = self.buckets.around(timestamp);
        samples.last().filter(|newest| bucket.end <= newest.timestamp)?;
        self.compute(&bucket, samples, &mut RuleResults::default())
    }

    /// Handles a late sample, or a new value for an old timestamp. `samples` already contains this change.
    /// `old_value` is the result of [`Rule::closed_value`] before it.
    pub(crate) fn after_upsert(
        &mut self,
        timestamp: u64,
        old_value: Option<f64>,
        samples: &Samples,
        results: &mut RuleResults,
    ) {
        let bucket = self.buckets.around(timestamp);
        if samples.last().is_some_and(|newest| bucket.contains(&newest.timestamp)) {
            self.reopen(samples, results);
        } else {
            self.recompute(&bucket, old_value, samples, results);
        }
    }

    /// Handles a delete that `samples` already shows. `old_newest` is the highest timestamp before the delete.
    /// `old_values` are the results of [`Rule::closed_value`] for both ends of the span.
    pub(crate) fn after_delete(
        &mut self,
        span: &RangeInclusive<u64>,
        old_newest: u64,
        old_values: [Option<f64>; 2],
        samples: &Samples,
        results: &mut RuleResults,
    ) {
        let [first, last, old_open] = [*span.start(), *span.end(), old_newest].map(|it| self.buckets.index_of(it));
        // If no sample is left, the buckets before the span stay. Their samples have expired.
        let open = samples.last().map_or(first, |newest| self.buckets.index_of(newest.timestamp));

        let first_change = results.changes.len();
        // Only the two outer buckets can still have samples.
        if first < open {
            self.recompute(&self.buckets.get(first), old_values[0], samples, results);
            self.delete_buckets(first + 1..last.min(open), results);
        }
        if first < last && last < open {
            self.recompute(&self.buckets.get(last), old_values[1], samples, results);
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
        // As in Redis, the deletes of empty buckets come last. The order decides with which sample IGNORE compares.
        results.changes[first_change..].sort_by_key(|change| matches!(change.action, Action::Edit(Edit::Delete(_))));
    }

    fn change(&self, edit: Edit) -> Change {
        Change { destination: Arc::clone(&self.destination), action: Action::Edit(edit) }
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
            Some(open) => self.accumulate_open(open, samples, results),
            None => Accumulator::new(self.aggregator()),
        };
    }

    /// Returns the state of the open bucket. As in Redis, it leaves out the expired samples.
    /// If Redis would wrongly include a skipped sample, this function also uses the expired samples, as a load does.
    fn accumulate_open(&self, open: &Range<u64>, samples: &Samples, results: &mut RuleResults) -> Accumulator {
        let mut of_bucket = RuleResults::default();
        let accumulator = self.accumulate(open, samples, &mut of_bucket);
        results.may_differ_in_redis |= of_bucket.may_differ_in_redis;
        if of_bucket.may_differ_in_redis && self.reaches_expired_samples(open, samples) {
            return self.accumulate(open, &samples.with_expired(), results);
        }
        accumulator
    }

    /// Gives a closed bucket its current value. If Redis computes the same value, it replaces any stored one.
    fn recompute(&self, bucket: &Range<u64>, old: Option<f64>, samples: &Samples, results: &mut RuleResults) {
        let mut of_bucket = RuleResults::default();
        let new = self.compute(bucket, samples, &mut of_bucket);
        results.may_differ_in_redis |= of_bucket.may_differ_in_redis;
        let is_empty =
            || Finder::new(samples).before(bucket.end, |_| true).is_none_or(|it| it.timestamp < bucket.start);
        let action = if of_bucket.may_differ_in_redis && !is_empty() {
            let old = old.filter(|_| !self.needs_expired_samples(bucket, samples));
            Action::Correct(Correction { aggregator: self.aggregator(), timestamp: bucket.start, old, new })
        } else {
            Action::Edit(Edit::of_bucket(bucket.start, new))
        };
        results.changes.push(Change { destination: Arc::clone(&self.destination), action });
    }

    /// Returns true if expired samples can affect the new value of a bucket, even if they did not affect the old one.
    fn needs_expired_samples(&self, bucket: &Range<u64>, samples: &Samples) -> bool {
        !matches!(self.accumulator.state, State::Count(_) | State::Sum(_) | State::Last(_))
            && self.reaches_expired_samples(bucket, samples)
    }

    /// Returns true if an expired sample is in the bucket, or can be its neighbor.
    fn reaches_expired_samples(&self, bucket: &Range<u64>, samples: &Samples) -> bool {
        match self.accumulator.state {
            State::Curve(_) => samples.has_expired() && Finder::new(samples).number_before(bucket.start).is_none(),
            _ => samples.has_expired_from(bucket.start),
        }
    }

    /// Returns the value of a closed bucket, or `None` if it has no usable sample.
    fn compute(&self, bucket: &Range<u64>, samples: &Samples, results: &mut RuleResults) -> Option<f64> {
        let (accumulator, mut neighbor) = (self.accumulate(bucket, samples, results), None);
        if accumulator.uses_neighbors() {
            neighbor = Finder::new(samples).at_or_after(bucket.end, |_| true);
            results.may_differ_in_redis |= neighbor.is_some_and(|it| it.value.is_nan());
        }
        accumulator.has_samples.then(|| accumulator.value(bucket.end, neighbor))
    }

    /// Returns the last number of the previous non-empty bucket, or `None` if that bucket has only NaN.
    fn neighbor_before(&self, bucket: &Range<u64>, samples: &Samples, results: &mut RuleResults) -> Option<Sample> {
        let mut finder = Finder::new(samples);
        let previous = finder.before(bucket.start, |_| true)?;
        // Redis accepts NaN as a neighbor.
        results.may_differ_in_redis |= previous.value.is_nan();
        finder.number_before(bucket.start).filter(|it| self.buckets.around(previous.timestamp).contains(&it.timestamp))
    }

    pub(crate) fn accumulate(&self, bucket: &Range<u64>, samples: &Samples, results: &mut RuleResults) -> Accumulator {
        let mut accumulator = Accumulator::new(self.aggregator());
        if accumulator.uses_neighbors() {
            accumulator.set_neighbor(self.neighbor_before(bucket, samples, results));
        }
        let (mut has_skipped, mut first, mut last) = (false, None, None);
        let _ = samples.scan(&(bucket.start..=bucket.end - 1), Direction::Forward, |timestamps, values| {
            has_skipped |= values.iter().any(|value| !self.aggregator().uses(*value));
            (first, last) = (first.or(values.first().copied()), values.last().copied());
            accumulator.add(bucket.start, timestamps, values);
            ControlFlow::Continue(())
        });
        // When Redis computes a bucket again, it skips no value.
        results.may_differ_in_redis |= match accumulator.state {
            State::First(_) => first.is_some_and(f64::is_nan),
            State::Last(_) => last.is_some_and(f64::is_nan),
            State::Extremes { .. } => has_skipped && !accumulator.has_samples,
            _ => has_skipped,
        };
        accumulator
    }
}

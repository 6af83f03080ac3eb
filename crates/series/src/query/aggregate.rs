//! Makes a row of each bucket of the selected samples.
//!
//! EMPTY adds the buckets between selected samples. With a time-weighted average, it also adds buckets at both ends
//! of the range, as far as the series has numbers on both sides.
//! A query in reverse has the same rows as one that goes forward. So a bucket without numbers gets its `last`
//! from an older bucket, which comes later in reverse.
//! Methods return `Break` when the query has all its rows.

use std::ops::{ControlFlow, Range};

use crate::accumulator::{Accumulator, canonical};
use crate::curve::line_average;
use crate::storage::{Finder, Samples};
use crate::{Aggregation, Aggregator, Direction, Query, Rows, Sample};

pub(super) struct Aggregating<'a> {
    query: &'a Query,
    aggregation: &'a Aggregation,
    rows: &'a mut Rows,
    accumulators: Vec<Accumulator>,
    /// `None` before the first sample.
    current: Option<Bucket>,
    /// `None` if no aggregator uses neighbors.
    neighbors: Option<Neighbors<'a>>,
}

struct Bucket {
    index: u64,
    timestamps: Range<u64>,
}

/// Finds the closest samples that are not NaN. As in Redis, the filters of the query do not apply to them.
struct Neighbors<'a> {
    finder: Finder<'a>,
    /// The last result of `around`. It is valid for each timestamp between these two samples.
    known: Option<[Option<Sample>; 2]>,
}

impl<'a> Aggregating<'a> {
    pub(super) fn new(
        query: &'a Query,
        aggregation: &'a Aggregation,
        samples: &'a Samples,
        rows: &'a mut Rows,
    ) -> Self {
        let in_scan_order = |aggregator: &Aggregator| match (query.direction, *aggregator) {
            (Direction::Reverse, Aggregator::First) => Aggregator::Last,
            (Direction::Reverse, Aggregator::Last) => Aggregator::First,
            (_, aggregator) => aggregator,
        };
        let accumulators: Vec<_> = aggregation.aggregators.iter().map(in_scan_order).map(Accumulator::new).collect();
        let uses_neighbors = accumulators.iter().any(Accumulator::uses_neighbors);
        let neighbors = uses_neighbors.then(|| Neighbors { finder: Finder::new(samples), known: None });
        Self { query, aggregation, rows, accumulators, current: None, neighbors }
    }

    /// Adds the next samples in the direction of the query.
    pub(super) fn add(&mut self, mut timestamps: &[u64], mut values: &[f64]) -> ControlFlow<()> {
        while let (Some(&timestamp), Some(&value)) = (timestamps.first(), values.first()) {
            let bucket = match &self.current {
                Some(bucket) if bucket.timestamps.contains(&timestamp) => bucket.timestamps.clone(),
                _ => self.enter_bucket(Sample { timestamp, value })?,
            };
            let (count, [entry, _]) = (count_within(&bucket, timestamps), self.edges(&bucket));
            for accumulator in &mut self.accumulators {
                accumulator.add(entry, &timestamps[..count], &values[..count]);
            }
            (timestamps, values) = (&timestamps[count..], &values[count..]);
        }
        ControlFlow::Continue(())
    }

    pub(super) fn finish(mut self) -> ControlFlow<()> {
        let outer = self.outer_indexes();
        let Some(last) = self.current.take() else { return self.add_empty_rows(outer) };
        let neighbor = self.neighbor(&last.timestamps, self.is_forward());
        self.add_row(&last.timestamps, neighbor)?;
        self.accumulators.iter_mut().for_each(Accumulator::start_next_bucket);
        self.add_empty_rows(part_beside(outer, last.index, self.is_forward()))
    }

    fn is_forward(&self) -> bool {
        self.query.direction == Direction::Forward
    }

    /// Adds the rows that come before the bucket of the sample. Returns the timestamps of this bucket.
    fn enter_bucket(&mut self, sample: Sample) -> ControlFlow<(), Range<u64>> {
        let index = self.aggregation.buckets.index_of(sample.timestamp);
        let timestamps = self.aggregation.buckets.get(index);
        if let Some(old) = self.current.take() {
            self.add_row(&old.timestamps, Some(sample))?;
            self.accumulators.iter_mut().for_each(Accumulator::start_next_bucket);
            if self.aggregation.reports_empty {
                self.add_empty_rows(old.index.min(index) + 1..old.index.max(index))?;
            }
        } else {
            let outer = self.outer_indexes();
            self.add_empty_rows(part_beside(outer, index, !self.is_forward()))?;
            let neighbor = self.neighbor(&timestamps, !self.is_forward());
            self.accumulators.iter_mut().for_each(|accumulator| accumulator.set_neighbor(neighbor));
        }
        self.current = Some(Bucket { index, timestamps: timestamps.clone() });
        ControlFlow::Continue(timestamps)
    }

    /// Returns the timestamps at which the query enters and leaves a bucket.
    fn edges(&self, bucket: &Range<u64>) -> [u64; 2] {
        let (start, end) = (bucket.start.max(self.query.from), bucket.end.min(self.query.to));
        if self.is_forward() { [start, end] } else { [end, start] }
    }

    /// Returns the nearest sample before or after the queried part of the bucket. Returns `None` without `twa`.
    fn neighbor(&mut self, bucket: &Range<u64>, is_newer: bool) -> Option<Sample> {
        let finder = &mut self.neighbors.as_mut()?.finder;
        if is_newer {
            finder.number_from(bucket.end.min(self.query.to + 1))
        } else {
            finder.number_before(bucket.start.max(self.query.from))
        }
    }

    /// Returns the indexes of the buckets that get a row even if no selected sample is on one of their sides.
    fn outer_indexes(&mut self) -> Range<u64> {
        let Some(Neighbors { finder, .. }) = self.neighbors.as_mut().filter(|_| self.aggregation.reports_empty) else {
            return 0..0;
        };
        let Some((oldest, newest)) = finder.number_from(0).zip(finder.number_before(u64::MAX)) else { return 0..0 };
        let (from, to) = (self.query.from.max(oldest.timestamp), self.query.to.min(newest.timestamp));
        if from > to {
            0..0
        } else {
            self.aggregation.buckets.index_of(from)..self.aggregation.buckets.index_of(to) + 1
        }
    }

    fn add_empty_rows(&mut self, mut indexes: Range<u64>) -> ControlFlow<()> {
        while let Some(index) = if self.is_forward() { indexes.next() } else { indexes.next_back() }
            && self.rows.len() < self.query.count
        {
            self.add_row(&self.aggregation.buckets.get(index), None)?;
        }
        ControlFlow::Continue(())
    }

    /// Adds the values of the accumulators. `neighbor` is the sample that follows the bucket.
    fn add_row(&mut self, bucket: &Range<u64>, neighbor: Option<Sample>) -> ControlFlow<()> {
        if !self.aggregation.reports_empty && !self.accumulators.iter().any(|accumulator| accumulator.has_samples) {
            return ControlFlow::Continue(());
        }
        let [entry, exit] = self.edges(bucket);
        let is_awaited = !self.is_forward() && self.complete_newer_rows(exit);
        if self.rows.len() == self.query.count {
            return if is_awaited { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        }
        self.rows.timestamps.push(self.aggregation.row_timestamp(bucket.start));
        for (accumulator, aggregator) in self.accumulators.iter().zip(&self.aggregation.aggregators) {
            self.rows.values.push(match &mut self.neighbors {
                _ if *aggregator == Aggregator::First && !accumulator.has_samples => f64::NAN,
                Some(neighbors) if accumulator.uses_neighbors() && !accumulator.has_samples => {
                    neighbors.average(entry.min(exit), entry.max(exit))
                }
                _ => accumulator.value(exit, neighbor),
            });
        }
        if self.rows.len() == self.query.count && !is_awaited {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// In a reverse query, copies the `last` of the current bucket to the newer rows that have none. Returns true if
    /// this bucket has no number. Then these rows get the value from an older bucket.
    fn complete_newer_rows(&mut self, exit: u64) -> bool {
        let (width, mut is_awaited) = (self.accumulators.len(), false);
        for (column, accumulator) in self.accumulators.iter().enumerate() {
            if self.aggregation.aggregators[column] != Aggregator::Last {
                continue;
            } else if accumulator.has_samples {
                let newer = self.rows.values.chunks_exact_mut(width).rev().map(|row| &mut row[column]);
                newer.take_while(|value| value.is_nan()).for_each(|value| *value = accumulator.value(exit, None));
            }
            is_awaited |= !accumulator.has_samples;
        }
        is_awaited
    }
}

impl Neighbors<'_> {
    /// Returns the time-weighted average of a bucket without samples. Returns NaN if one side has no neighbor.
    fn average(&mut self, from: u64, to: u64) -> f64 {
        match self.around(from) {
            [Some(before), Some(after)] => canonical(line_average(before, after, from, to)),
            _ => f64::NAN,
        }
    }

    fn around(&mut self, timestamp: u64) -> [Option<Sample>; 2] {
        self.known.take_if(|[before, after]| {
            before.is_some_and(|it| it.timestamp >= timestamp) || after.is_some_and(|it| it.timestamp < timestamp)
        });
        *self.known.get_or_insert_with(|| [self.finder.number_before(timestamp), self.finder.number_from(timestamp)])
    }
}

/// Returns the indexes from `index` to the higher or the lower end of `indexes`, without `index`.
fn part_beside(indexes: Range<u64>, index: u64, is_higher: bool) -> Range<u64> {
    if is_higher { index + 1..indexes.end } else { indexes.start..index.min(indexes.end) }
}

/// Returns the number of timestamps at the start that are within the bucket. The timestamps are sorted.
fn count_within(bucket: &Range<u64>, timestamps: &[u64]) -> usize {
    const STEP: usize = 8;
    let is_within = |timestamp: &&u64| timestamp.wrapping_sub(bucket.start) < bucket.end - bucket.start;
    let skipped = STEP * timestamps.iter().skip(STEP - 1).step_by(STEP).take_while(is_within).count();
    skipped + timestamps[skipped..].iter().take_while(is_within).count()
}

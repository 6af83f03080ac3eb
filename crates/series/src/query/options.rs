//! The options of TS.RANGE and its relatives.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use crate::{Aggregator, Buckets, Direction, Error, TIMESTAMP_MAX, check};

/// Limit for the number of aggregators in one query.
pub const AGGREGATORS_MAX: usize = 16;
/// Limit for [`crate::Series::bucket_count`]. Without EMPTY, the number of samples limits the number of buckets.
pub const BUCKETS_MAX: u64 = 5_000_000;

#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// Both ends are included.
    pub from: u64,
    pub to: u64,
    pub direction: Direction,
    /// FILTER_BY_TS, in any order.
    pub timestamps: Option<Vec<u64>>,
    /// FILTER_BY_VALUE. It removes each NaN.
    pub values: Option<RangeInclusive<f64>>,
    /// Limit for the number of rows.
    pub count: usize,
    pub aggregation: Option<Aggregation>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Aggregation {
    /// Each row has one value for each aggregator. As in Redis, `First` and `Last` follow the direction of the query.
    pub aggregators: Vec<Aggregator>,
    pub buckets: Buckets,
    pub timestamp: BucketTimestamp,
    /// EMPTY: the buckets between two samples get rows, too.
    pub reports_empty: bool,
}

/// The timestamp that a row shows for its bucket. It can be higher than [`TIMESTAMP_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketTimestamp {
    Start,
    Middle,
    End,
}

impl Default for Query {
    /// Selects all samples.
    fn default() -> Self {
        Self {
            from: 0,
            to: TIMESTAMP_MAX,
            direction: Direction::Forward,
            timestamps: None,
            values: None,
            count: usize::MAX,
            aggregation: None,
        }
    }
}

impl Query {
    pub(super) fn check(&self) -> Result<(), Error> {
        check(self.from.max(self.to) <= TIMESTAMP_MAX && (1..=AGGREGATORS_MAX).contains(&self.width()))
    }

    /// Returns the query that [`crate::Series::range_for_group`] runs. Redis computes the buckets of a group forward,
    /// even for a query in reverse.
    pub fn for_member(&self) -> Cow<'_, Query> {
        match (self.direction, &self.aggregation) {
            (Direction::Reverse, Some(_)) => {
                Cow::Owned(Query { direction: Direction::Forward, count: usize::MAX, ..self.clone() })
            }
            _ => Cow::Borrowed(self),
        }
    }

    /// Returns the number of values in a row.
    pub fn width(&self) -> usize {
        self.aggregation.as_ref().map_or(1, |aggregation| aggregation.aggregators.len())
    }
}

impl Aggregation {
    pub(super) fn row_timestamp(&self, bucket_start: u64) -> u64 {
        match self.timestamp {
            BucketTimestamp::Start => bucket_start,
            BucketTimestamp::Middle => bucket_start + self.buckets.duration_ms() / 2,
            BucketTimestamp::End => bucket_start + self.buckets.duration_ms(),
        }
    }
}

//! Samples with negative timestamps. TS.INCRBY of Redis accepts them.
//!
//! As in Redis, such a timestamp is an unsigned number above [`TIMESTAMP_MAX`], so its sample comes after all others.
//! TS.GET and TS.INFO show these samples, and increments continue from them. Ranges, deletes and rules skip them.
//! They have their own [`Samples`], whose timestamps count from [`NEGATIVE_START`].
//!
//! A series with a negative timestamp and a retention refuses samples with normal timestamps, because Redis treats
//! them as expired.

use crate::accumulator::canonical;
use crate::storage::{Finder, Samples, drop_expired};
use crate::{Added, DuplicatePolicy, Error, RuleResults, Sample, Series, TIMESTAMP_MAX};

/// The lowest negative timestamp, as an unsigned number.
pub(crate) const NEGATIVE_START: u64 = TIMESTAMP_MAX + 1;

/// Returns the form in which a sample with a negative timestamp is stored. Returns `None` for any other sample.
pub(crate) fn to_stored(sample: Sample) -> Option<Sample> {
    Some(Sample { timestamp: sample.timestamp.checked_sub(NEGATIVE_START)?, ..sample })
}

fn from_stored(stored: Sample) -> Sample {
    Sample { timestamp: stored.timestamp + NEGATIVE_START, ..stored }
}

impl Series {
    pub fn has_negative_timestamps(&self) -> bool {
        self.negative.is_some()
    }

    /// Like [`Series::sample_count`], but includes the samples with negative timestamps.
    pub fn count_with_negative(&self) -> usize {
        self.sample_count() + self.negative.as_deref().map_or(0, Samples::len)
    }

    /// Like [`Series::oldest`], but includes the samples with negative timestamps.
    pub fn oldest_with_negative(&self) -> Option<Sample> {
        self.oldest().or_else(|| Finder::new(self.negative.as_deref()?).first().map(from_stored))
    }

    /// Like [`Series::newest`], but includes the samples with negative timestamps.
    pub fn newest_with_negative(&self) -> Option<Sample> {
        self.negative.as_deref().and_then(Samples::last).map(from_stored).or(self.newest())
    }

    /// Adds a result of [`to_stored`].
    #[cold]
    pub(crate) fn add_negative(&mut self, stored: Sample, policy: DuplicatePolicy) -> Result<Added, Error> {
        // In Redis, the first such sample closes or damages the open buckets.
        let may_differ_in_redis = !self.has_negative_timestamps() && !self.rules.is_empty();
        let negative = self.negative.get_or_insert_default();
        let is_appended = negative.last().is_none_or(|last| last.timestamp < stored.timestamp);
        negative.upsert(stored, |old| policy.resolve(old, stored.value).map(canonical))?;
        if is_appended {
            negative.set_floor(self.settings.floor(stored));
            // The key only decides when samples are dropped. Few series get here, so they all use the empty key.
            drop_expired(negative, &self.settings, b"");
        }
        self.ignore_base = None;
        Ok(Added::Stored(RuleResults { may_differ_in_redis, ..RuleResults::default() }))
    }
}

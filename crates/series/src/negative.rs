//! Samples with negative timestamps. TS.INCRBY of Redis accepts them.
//!
//! As in Redis, such a timestamp is an unsigned number above [`TIMESTAMP_MAX`], so its sample comes after all others.
//! TS.GET and TS.INFO show these samples, and increments continue from them. Ranges and deletes skip them.
//! They have their own [`Samples`], whose timestamps count from [`NEGATIVE_START`].
//!
//! A replica with Redis must get the same data. So after the first such sample, two more things are as in Redis: the
//! rules of the series stop, and a retention refuses all samples with normal timestamps.

use crate::accumulator::canonical;
use crate::storage::{Finder, Samples, drop_expired};
use crate::{DuplicatePolicy, Error, Sample, Series, TIMESTAMP_MAX};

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
    pub fn has_negative_time(&self) -> bool {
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

    /// Stores a sample that has a negative timestamp, or whose series has one. It runs no rule.
    #[cold]
    pub(crate) fn store_without_rules(&mut self, sample: Sample, policy: DuplicatePolicy) -> Result<(), Error> {
        let Some(stored) = to_stored(sample) else {
            return self.upsert(sample, policy).map(|()| self.update_floor());
        };
        let negative = self.negative.get_or_insert_default();
        let is_appended = negative.last().is_none_or(|last| last.timestamp < stored.timestamp);
        negative.upsert(stored, |old| policy.resolve(old, stored.value).map(canonical))?;
        if is_appended {
            negative.set_floor(self.settings.floor(stored));
            drop_expired(negative, &self.settings, b"");
        }
        self.ignore_base = None;
        Ok(())
    }
}

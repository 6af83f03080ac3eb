//! What a rule writes to its destination.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::{Aggregator, Sample, Series};

/// A result of a rule for the series with the key `destination`.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub destination: Arc<[u8]>,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    Edit(Edit),
    Correct(Correction),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Edit {
    /// Writes a bucket that closes. As in Redis, IGNORE can drop it with any duplicate policy.
    Close(Sample),
    /// Corrects a closed bucket: adds the sample, or replaces the value at its timestamp.
    Upsert(Sample),
    Delete(RangeInclusive<u64>),
}

/// A new value for a closed bucket that Redis computes wrongly, because it skips no sample.
///
/// The stored value can include samples that the source no longer shows. Redis then usually keeps it, because it
/// computes NaN. So a correction compares the stored value with the value that the source gave before the write.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Correction {
    pub(crate) aggregator: Aggregator,
    pub(crate) timestamp: u64,
    /// The value of the bucket in the source before the write. It is `None` if the bucket had no usable sample,
    /// or if the new value needs expired samples.
    pub(crate) old: Option<f64>,
    pub(crate) new: Option<f64>,
}

impl Change {
    /// Returns the edit for [`Series::apply`], or `None` if the destination stays as it is.
    pub fn edit_for(&self, destination: &Series) -> Option<Edit> {
        match &self.action {
            Action::Edit(edit) => Some(edit.clone()),
            Action::Correct(correction) => correction.edit_for(destination),
        }
    }
}

impl Edit {
    /// Returns the edit that gives a closed bucket a value, or deletes the bucket.
    pub(crate) fn of_bucket(timestamp: u64, value: Option<f64>) -> Self {
        value.map_or(Self::Delete(timestamp..=timestamp), |value| Self::Upsert(Sample { timestamp, value }))
    }
}

impl Correction {
    fn edit_for(&self, destination: &Series) -> Option<Edit> {
        let stored = destination.samples.stored_value(self.timestamp).filter(|value| !value.is_nan());
        let value = match (stored, self.aggregator) {
            (Some(stored), Aggregator::Count | Aggregator::CountNan) => {
                let hidden_count = (stored - self.old.unwrap_or(0.0)).max(0.0);
                Some(hidden_count + self.new.unwrap_or(0.0)).filter(|count| *count > 0.0)
            }
            // A delete has left only NaN. Redis does not keep the stored value either.
            (_, Aggregator::Min | Aggregator::Max | Aggregator::Range) if self.old.is_some() => self.new,
            (Some(_), _) if stored != self.old => stored,
            _ => self.new,
        };
        (value != stored).then(|| Edit::of_bucket(self.timestamp, value))
    }
}

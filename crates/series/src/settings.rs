//! The settings that TS.CREATE and TS.ALTER give to a series.

use std::ops::RangeInclusive;

use crate::{Error, Labels, Sample, TIMESTAMP_MAX, check};

#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Limit for the age of a sample, measured from the newest sample. 0 means no limit.
    pub retention_ms: u64,
    /// A multiple of 8 within [`Self::CHUNK_BYTES`]. It affects the RDB form and the number of expired samples.
    pub chunk_bytes: u32,
    /// It affects the RDB form and the number of expired samples. Samples in memory are always compressed.
    pub encoding: Encoding,
    /// `None` means that the policy of the server applies.
    pub duplicate_policy: Option<DuplicatePolicy>,
    pub ignore: Ignore,
    pub labels: Labels,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Compressed,
    Uncompressed,
}

/// The value that remains if a timestamp gets a second value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicatePolicy {
    Block,
    Last,
    First,
    Min,
    Max,
    Sum,
}

/// Limits for a sample that is too close to the newest sample. Only [`DuplicatePolicy::Last`] ignores such a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Ignore {
    pub time_ms: u64,
    pub value: f64,
}

impl Settings {
    /// Returns the lowest timestamp that has not expired.
    pub(crate) fn floor(&self, newest: Sample) -> u64 {
        if self.retention_ms == 0 { 0 } else { newest.timestamp.saturating_sub(self.retention_ms) }
    }

    pub const CHUNK_BYTES: RangeInclusive<u32> = 48..=1 << 20;

    pub(crate) fn check(&self) -> Result<(), Error> {
        check(Self::CHUNK_BYTES.contains(&self.chunk_bytes) && self.chunk_bytes.is_multiple_of(8))?;
        check(self.retention_ms <= TIMESTAMP_MAX && self.ignore.time_ms <= TIMESTAMP_MAX && self.ignore.value >= 0.0)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            retention_ms: 0,
            chunk_bytes: 4096,
            encoding: Encoding::Compressed,
            duplicate_policy: Some(DuplicatePolicy::Block),
            ignore: Ignore::default(),
            labels: Labels::default(),
        }
    }
}

impl Encoding {
    /// Accepts upper and lower case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        [Self::Compressed, Self::Uncompressed].into_iter().find(|it| name.eq_ignore_ascii_case(it.name().as_bytes()))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Compressed => "compressed",
            Self::Uncompressed => "uncompressed",
        }
    }
}

impl DuplicatePolicy {
    /// In the order of their codes in the stored forms, which begin at 1.
    pub const ALL: [Self; 6] = [Self::Block, Self::Last, Self::First, Self::Min, Self::Max, Self::Sum];

    /// Accepts upper and lower case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| name.eq_ignore_ascii_case(policy.name().as_bytes()))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Last => "last",
            Self::First => "first",
            Self::Min => "min",
            Self::Max => "max",
            Self::Sum => "sum",
        }
    }

    /// Returns the value that remains. If only one value is NaN, `First` and `Last` keep the other, and the rest fail.
    pub(crate) fn resolve(self, old: f64, new: f64) -> Result<f64, Error> {
        let keeps_old = match self {
            Self::Block => return Err(Error::Duplicate),
            Self::First => !old.is_nan(),
            Self::Last => new.is_nan(),
            Self::Min | Self::Max | Self::Sum if old.is_nan() != new.is_nan() => return Err(Error::Duplicate),
            Self::Min => old < new,
            Self::Max => old > new,
            Self::Sum => return Ok(old + new),
        };
        Ok(if keeps_old { old } else { new })
    }
}

impl Ignore {
    /// Returns false if a value is NaN, or if the sample is older than the newest sample.
    pub(crate) fn covers(self, newest: Sample, sample: Sample) -> bool {
        sample.timestamp.checked_sub(newest.timestamp).is_some_and(|distance| distance <= self.time_ms)
            && (sample.value - newest.value).abs() <= self.value
    }
}

//! The functions that make one value of the samples in a bucket.

/// Only `CountNan` and `CountAll` use samples whose value is NaN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregator {
    Min,
    Max,
    Sum,
    Average,
    Count,
    First,
    Last,
    Range,
    PopulationDeviation,
    SampleDeviation,
    PopulationVariance,
    SampleVariance,
    TimeWeightedAverage,
    CountNan,
    CountAll,
}

impl Aggregator {
    /// In the order of their codes in the stored forms, which begin at 1.
    pub const ALL: [Self; 15] = [
        Self::Min,
        Self::Max,
        Self::Sum,
        Self::Average,
        Self::Count,
        Self::First,
        Self::Last,
        Self::Range,
        Self::PopulationDeviation,
        Self::SampleDeviation,
        Self::PopulationVariance,
        Self::SampleVariance,
        Self::TimeWeightedAverage,
        Self::CountNan,
        Self::CountAll,
    ];

    /// Accepts upper and lower case.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|aggregator| name.eq_ignore_ascii_case(aggregator.name().as_bytes()))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Min => "min",
            Self::Max => "max",
            Self::Sum => "sum",
            Self::Average => "avg",
            Self::Count => "count",
            Self::First => "first",
            Self::Last => "last",
            Self::Range => "range",
            Self::PopulationDeviation => "std.p",
            Self::SampleDeviation => "std.s",
            Self::PopulationVariance => "var.p",
            Self::SampleVariance => "var.s",
            Self::TimeWeightedAverage => "twa",
            Self::CountNan => "countnan",
            Self::CountAll => "countall",
        }
    }

    /// Returns false if the aggregator skips samples with this value.
    pub(crate) fn uses(self, value: f64) -> bool {
        self == Self::CountAll || value.is_nan() == (self == Self::CountNan)
    }

    /// Returns true if REDUCE accepts the aggregator.
    pub fn is_reducer(self) -> bool {
        !matches!(self, Self::First | Self::Last | Self::TimeWeightedAverage)
    }
}

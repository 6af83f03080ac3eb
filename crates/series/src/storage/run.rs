//! Decoded samples.

use std::ops::{Range, RangeInclusive};

use crate::Sample;

/// Samples in two columns of equal length.
#[derive(Default)]
pub(crate) struct Run {
    pub(crate) timestamps: Vec<u64>,
    pub(crate) values: Vec<f64>,
}

impl Run {
    pub(crate) fn len(&self) -> usize {
        self.timestamps.len()
    }

    pub(crate) fn get(&self, index: usize) -> Sample {
        Sample { timestamp: self.timestamps[index], value: self.values[index] }
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Sample> {
        self.timestamps.iter().zip(&self.values).map(|(&timestamp, &value)| Sample { timestamp, value })
    }

    /// Returns the indexes of the samples in a span of time. The timestamps must ascend.
    pub(crate) fn indexes(&self, span: &RangeInclusive<u64>) -> Range<usize> {
        let start = self.timestamps.partition_point(|timestamp| timestamp < span.start());
        start..start.max(self.timestamps.partition_point(|timestamp| timestamp <= span.end()))
    }

    pub(crate) fn push(&mut self, sample: Sample) {
        self.timestamps.push(sample.timestamp);
        self.values.push(sample.value);
    }

    pub(crate) fn extend(&mut self, samples: &[Sample]) {
        self.timestamps.extend(samples.iter().map(|sample| sample.timestamp));
        self.values.extend(samples.iter().map(|sample| sample.value));
    }

    pub(crate) fn pop(&mut self) -> Option<Sample> {
        Some(Sample { timestamp: self.timestamps.pop()?, value: self.values.pop()? })
    }

    pub(crate) fn remove(&mut self, indexes: Range<usize>) {
        self.timestamps.drain(indexes.clone());
        self.values.drain(indexes);
    }

    pub(crate) fn clear(&mut self) {
        self.timestamps.clear();
        self.values.clear();
    }
}

//! The result of a query.

use crate::{Error, check};

/// Each row has a timestamp and the same number of values.
#[derive(Clone, Debug, PartialEq)]
pub struct Rows {
    pub(super) width: usize,
    pub(super) timestamps: Vec<u64>,
    pub(super) values: Vec<f64>,
}

impl Rows {
    pub(super) fn new(width: usize) -> Self {
        Self { width, timestamps: Vec::new(), values: Vec::new() }
    }

    /// Makes rows that another server has sent. Fails unless each timestamp has `width` values.
    pub fn from_columns(width: usize, timestamps: Vec<u64>, values: Vec<f64>) -> Result<Self, Error> {
        check(width > 0 && timestamps.len().checked_mul(width) == Some(values.len()))?;
        Ok(Self { width, timestamps, values })
    }

    pub fn len(&self) -> usize {
        self.timestamps.len()
    }

    pub fn is_empty(&self) -> bool {
        self.timestamps.is_empty()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &[f64])> {
        self.timestamps.iter().copied().zip(self.values.chunks_exact(self.width))
    }

    /// Reverses rows with one value.
    pub(super) fn reverse(&mut self) {
        assert_eq!(self.width, 1);
        self.timestamps.reverse();
        self.values.reverse();
    }

    pub(super) fn truncate(&mut self, count: usize) {
        self.timestamps.truncate(count);
        self.values.truncate(self.len() * self.width);
        self.timestamps.shrink_to_fit();
        self.values.shrink_to_fit();
    }
}

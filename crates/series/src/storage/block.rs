//! A sealed block of compressed samples. Its bytes never change, so clones share them.
//!
//! ```text
//! block  number of samples (varint), a column of timestamps, a column of values
//! ```

use std::sync::Arc;

use super::{Run, column, values};
use crate::bytes::{put_varint, take_varint};
use crate::{ARC_BYTES, Error, TIMESTAMP_MAX, check};

/// Limit for the number of samples in a block.
pub(crate) const BLOCK_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub(crate) struct Block {
    /// Timestamps of the oldest and the newest sample.
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) count: usize,
    bytes: Arc<[u8]>,
}

impl Block {
    pub(super) fn new(timestamps: &[u64], values: &[f64]) -> Self {
        let count = timestamps.len();
        assert!((1..=BLOCK_MAX).contains(&count) && values.len() == count);
        debug_assert!(timestamps.is_sorted_by(|one, next| one < next));
        let mut bytes = Vec::with_capacity(64 + 4 * count);
        put_varint(&mut bytes, count as u64);
        column::encode(timestamps, &mut bytes);
        values::encode(values, &mut bytes);
        Self { first: timestamps[0], last: timestamps[count - 1], count, bytes: bytes.into() }
    }

    /// Decodes the bytes once, and fails if they are damaged.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let mut run = Run::default();
        decode(bytes, &mut run)?;
        let (first, last) = (run.timestamps[0], run.timestamps[run.len() - 1]);
        check(run.timestamps.is_sorted_by(|one, next| one < next) && last <= TIMESTAMP_MAX)?;
        Ok(Self { first, last, count: run.len(), bytes: bytes.into() })
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn heap_bytes(&self) -> usize {
        ARC_BYTES + self.bytes.len()
    }

    /// Appends the samples to `run`.
    pub(super) fn decode(&self, run: &mut Run) {
        decode(&self.bytes, run).expect("each constructor makes a valid block");
    }
}

fn decode(mut rest: &[u8], run: &mut Run) -> Result<(), Error> {
    let count = take_varint(&mut rest)?;
    check((1..=BLOCK_MAX as u64).contains(&count))?;
    column::decode(&mut rest, count as usize, &mut run.timestamps, |timestamp| timestamp)?;
    values::decode(&mut rest, count as usize, &mut run.values)?;
    check(rest.is_empty())
}

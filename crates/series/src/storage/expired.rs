//! The newest samples that have expired. No query shows them.
//!
//! They return if the newest sample of their series is deleted, or if the retention grows. A rule then computes their
//! buckets again, and would otherwise replace a finished bucket with a part of it.

use std::collections::VecDeque;

use super::{BLOCK_MAX, Block, Run};
use crate::Sample;

/// Number of the expired samples that can return. They fit into one block of the stored form.
pub(super) const KEPT_MAX: usize = BLOCK_MAX;
const SEALED_COUNT: usize = 64;

/// It can hold some more than [`KEPT_MAX`] samples, but never gives them.
#[derive(Clone, Debug, Default)]
pub(super) struct Expired {
    /// Each has [`SEALED_COUNT`] samples.
    blocks: VecDeque<Block>,
    pending: Vec<Sample>,
}

impl Expired {
    /// The timestamps must ascend through all calls.
    pub(super) fn extend(&mut self, samples: impl Iterator<Item = Sample>) {
        for sample in samples {
            self.pending.push(sample);
            if self.pending.len() == SEALED_COUNT {
                let mut run = Run::default();
                run.extend(&std::mem::take(&mut self.pending));
                if self.blocks.len() == KEPT_MAX / SEALED_COUNT {
                    self.blocks.pop_front();
                }
                self.blocks.push_back(Block::new(&run.timestamps, &run.values));
            }
        }
    }

    /// Returns the newest [`KEPT_MAX`] samples.
    pub(super) fn newest(&self) -> Run {
        let mut run = Run::default();
        self.blocks.iter().for_each(|block| block.decode(&mut run));
        run.extend(&self.pending);
        run.remove(0..run.len().saturating_sub(KEPT_MAX));
        run
    }

    pub(super) fn last_timestamp(&self) -> Option<u64> {
        self.pending.last().map(|sample| sample.timestamp).or(self.blocks.back().map(|block| block.last))
    }

    /// Includes the structure itself.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.blocks.capacity() * size_of::<Block>()
            + self.blocks.iter().map(Block::heap_bytes).sum::<usize>()
            + self.pending.capacity() * size_of::<Sample>()
    }
}

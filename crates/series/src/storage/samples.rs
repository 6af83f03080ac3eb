//! The samples of a series: sealed blocks, and then an open tail of raw samples. A *chunk* is a block or the tail.
//!
//! - Timestamps ascend through all chunks.
//! - The tail has the newest sample. It is empty only if there are no samples.
//! - Samples before the *floor* have expired. Reads do not show them, but they stay until `retention.rs` drops them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, RangeInclusive};

use super::block::BLOCK_MAX;
use super::{Block, Finder, Run};
use crate::{Direction, Error, Sample, TIMESTAMP_MAX, check};

/// Limit for the number of samples in the tail.
pub(crate) const TAIL_MAX: usize = 32;
/// Limit for the number of samples that a stored form has out of order.
const MISPLACED_MAX: usize = 100_000;

/// A block or the tail. Its numbers include expired samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkInfo {
    pub first_timestamp: u64,
    pub last_timestamp: u64,
    pub sample_count: usize,
    pub byte_count: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Samples {
    blocks: VecDeque<Block>,
    tail: Vec<Sample>,
    floor: u64,
    /// Sums over all blocks.
    sealed_count: usize,
    sealed_bytes: usize,
}

impl Samples {
    pub(crate) fn last(&self) -> Option<Sample> {
        self.tail.last().copied()
    }

    pub(crate) fn floor(&self) -> u64 {
        self.floor
    }

    pub(crate) fn set_floor(&mut self, floor: u64) {
        assert!(floor <= self.last().map_or(0, |newest| newest.timestamp));
        self.floor = floor;
    }

    /// Returns a copy that also shows the expired samples. It shares the sealed blocks.
    pub(crate) fn with_expired(&self) -> Self {
        Self { floor: 0, ..self.clone() }
    }

    fn oldest_stored_timestamp(&self) -> Option<u64> {
        self.blocks.front().map(|block| block.first).or(self.tail.first().map(|sample| sample.timestamp))
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.oldest_stored_timestamp().is_some_and(|oldest| oldest < self.floor)
    }

    /// Returns true if a stored sample at or after the timestamp has expired.
    pub(crate) fn has_expired_from(&self, timestamp: u64) -> bool {
        timestamp < self.floor && self.count_before(timestamp) < self.count_before(self.floor)
    }

    /// Returns the span of the samples that have not expired. Decodes at most one block.
    pub(crate) fn span(&self) -> Option<RangeInclusive<u64>> {
        let first =
            if self.has_expired() { Finder::new(self).first()?.timestamp } else { self.oldest_stored_timestamp()? };
        Some(first..=self.last()?.timestamp)
    }

    pub(crate) fn len(&self) -> usize {
        self.stored_count() - self.count_before(self.floor)
    }

    /// Includes expired samples.
    pub(crate) fn stored_count(&self) -> usize {
        self.sealed_count + self.tail.len()
    }

    /// Returns the value at a timestamp, expired or not. Decodes at most one block.
    pub(crate) fn stored_value(&self, timestamp: u64) -> Option<f64> {
        let run = self.stored_run(self.chunk_of(timestamp));
        run.timestamps.binary_search(&timestamp).ok().map(|index| run.values[index])
    }

    /// Returns the number of samples before a timestamp, expired or not. Decodes at most one block.
    pub(super) fn count_before(&self, timestamp: u64) -> usize {
        let chunk = self.chunk_of(timestamp);
        let in_chunk = match self.blocks.get(chunk) {
            Some(block) if block.first >= timestamp => 0,
            _ => self.stored_run(chunk).timestamps.partition_point(|other| *other < timestamp),
        };
        in_chunk + self.blocks.range(..chunk).map(|block| block.count).sum::<usize>()
    }

    /// Returns a number that is at least the number of samples in a span.
    pub(crate) fn count_bound(&self, from: u64, to: u64) -> usize {
        let chunk_count = (self.chunk_of(to) + 1).saturating_sub(self.shown_chunk_of(from));
        self.stored_count().min(chunk_count * BLOCK_MAX)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.sealed_bytes + self.blocks.capacity() * size_of::<Block>() + self.tail.capacity() * size_of::<Sample>()
    }

    pub(crate) fn blocks(&self) -> &VecDeque<Block> {
        &self.blocks
    }

    pub(crate) fn tail(&self) -> &[Sample] {
        &self.tail
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = ChunkInfo> {
        let blocks = self.blocks.iter().map(|block| ChunkInfo {
            first_timestamp: block.first,
            last_timestamp: block.last,
            sample_count: block.count,
            byte_count: block.bytes().len(),
        });
        blocks.chain([ChunkInfo {
            first_timestamp: self.tail.first().map_or(0, |sample| sample.timestamp),
            last_timestamp: self.last().map_or(0, |sample| sample.timestamp),
            sample_count: self.tail.len(),
            byte_count: size_of_val(&self.tail[..]),
        }])
    }

    /// Gives the samples of a span to `visit`, one chunk at a time, until `visit` breaks.
    /// `visit` always gets at least one sample.
    pub(crate) fn scan(
        &self,
        span: &RangeInclusive<u64>,
        direction: Direction,
        mut visit: impl FnMut(&[u64], &[f64]) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut run = Run::default();
        let mut visit_chunk = |chunk| {
            self.decode(chunk, &mut run);
            let indexes = run.indexes(span);
            let (timestamps, values) = (&mut run.timestamps[indexes.clone()], &mut run.values[indexes]);
            if direction == Direction::Reverse {
                timestamps.reverse();
                values.reverse();
            }
            if timestamps.is_empty() { ControlFlow::Continue(()) } else { visit(timestamps, values) }
        };
        let mut chunks = self.shown_chunk_of(*span.start())..=self.chunk_of(*span.end());
        match direction {
            Direction::Forward => chunks.try_for_each(&mut visit_chunk),
            Direction::Reverse => chunks.rev().try_for_each(&mut visit_chunk),
        }
    }

    /// Appends a sample that is newer than all others.
    pub(crate) fn push(&mut self, sample: Sample) {
        debug_assert!(self.last().is_none_or(|last| last.timestamp < sample.timestamp));
        if self.tail.len() == TAIL_MAX {
            self.seal_tail();
            self.tail = Vec::with_capacity(TAIL_MAX / 4);
        }
        self.tail.push(sample);
    }

    /// Inserts a sample. If its timestamp has a value, `resolve` turns it into the new value.
    pub(crate) fn upsert(
        &mut self,
        sample: Sample,
        resolve: impl FnOnce(f64) -> Result<f64, Error>,
    ) -> Result<(), Error> {
        let chunk = self.chunk_of(sample.timestamp);
        if chunk < self.blocks.len() {
            let mut run = self.stored_run(chunk);
            match run.timestamps.binary_search(&sample.timestamp) {
                Ok(index) => run.values[index] = resolve(run.values[index])?,
                Err(index) => {
                    run.timestamps.insert(index, sample.timestamp);
                    run.values.insert(index, sample.value);
                }
            }
            self.replace(chunk, &run);
            return Ok(());
        }
        match self.tail.binary_search_by_key(&sample.timestamp, |sample| sample.timestamp) {
            Ok(index) => self.tail[index].value = resolve(self.tail[index].value)?,
            Err(index) if index == self.tail.len() => self.push(sample),
            Err(index) => {
                let newest = self.tail.pop().expect("the index is within the tail");
                self.tail.insert(index, sample);
                self.push(newest);
            }
        }
        Ok(())
    }

    /// Removes the samples of a span, expired or not, and returns their number. The caller then sets the floor.
    pub(crate) fn delete(&mut self, span: &RangeInclusive<u64>) -> usize {
        let old_length = self.tail.len();
        self.tail.retain(|sample| !span.contains(&sample.timestamp));
        let mut count = old_length - self.tail.len();

        // The span cuts at most two blocks. The blocks between these two need no decoding.
        let start = self.chunk_of(*span.start());
        let end = self.blocks.partition_point(|block| block.first <= *span.end());
        if start < end {
            count += self.delete_in_block(end - 1, span);
        }
        if start + 1 < end {
            count += self.remove_blocks(start + 1..end - 1);
            count += self.delete_in_block(start, span);
        }

        if let (None, Some(chunk)) = (self.last(), self.blocks.len().checked_sub(1)) {
            let mut run = self.stored_run(chunk);
            self.tail.extend(run.pop());
            self.replace(chunk, &run);
        }
        count
    }

    /// Removes the oldest samples, which must have expired.
    pub(super) fn remove_oldest(&mut self, mut count: usize) {
        debug_assert!(count <= self.count_before(self.floor));
        let mut end = 0;
        while let Some(rest) = self.blocks.get(end).and_then(|block| count.checked_sub(block.count)) {
            (end, count) = (end + 1, rest);
        }
        self.remove_blocks(0..end);
        if self.blocks.is_empty() {
            self.tail.drain(..count);
        } else if count > 0 {
            let mut run = self.stored_run(0);
            run.remove(0..count);
            self.replace(0, &run);
        }
    }

    /// Inserts blocks between the other blocks and the tail. If they do not fit there, nothing changes.
    pub(crate) fn load_blocks(&mut self, blocks: Vec<Block>) -> Result<(), Error> {
        let mut previous = self.blocks.back().map(|block| block.last);
        for block in &blocks {
            check(previous.is_none_or(|previous| previous < block.first))?;
            check(self.tail.first().is_some_and(|sample| block.last < sample.timestamp))?;
            previous = Some(block.last);
        }
        blocks.into_iter().for_each(|block| self.insert_block(self.blocks.len(), block));
        Ok(())
    }

    /// Returns the index of the first chunk that does not end before the timestamp. The tail has the highest index.
    pub(super) fn chunk_of(&self, timestamp: u64) -> usize {
        self.blocks.partition_point(|block| block.last < timestamp)
    }

    /// Like [`Samples::chunk_of`], but skips the chunks whose samples have all expired.
    pub(super) fn shown_chunk_of(&self, timestamp: u64) -> usize {
        self.chunk_of(timestamp.max(self.floor))
    }

    /// Replaces the content of `run` with the samples of a chunk that have not expired.
    pub(super) fn decode(&self, chunk: usize, run: &mut Run) {
        run.clear();
        self.append_chunk(chunk, run);
        if run.timestamps.first().is_some_and(|first| *first < self.floor) {
            run.remove(0..run.timestamps.partition_point(|timestamp| *timestamp < self.floor));
        }
    }

    /// Returns the samples of a chunk, expired or not.
    pub(super) fn stored_run(&self, chunk: usize) -> Run {
        let mut run = Run::default();
        self.append_chunk(chunk, &mut run);
        run
    }

    fn append_chunk(&self, chunk: usize, run: &mut Run) {
        match self.blocks.get(chunk) {
            Some(block) => block.decode(run),
            None => run.extend(&self.tail),
        }
    }

    /// Makes one block of the last blocks and a copy of the tail.
    /// A block joins if it is not larger than all that follows it.
    fn seal_tail(&mut self) {
        let (mut start, mut count) = (self.blocks.len(), self.tail.len());
        while start > 0 && self.blocks[start - 1].count <= count.min(BLOCK_MAX - count) {
            start -= 1;
            count += self.blocks[start].count;
        }
        let mut run = Run { timestamps: Vec::with_capacity(count), values: Vec::with_capacity(count) };
        self.blocks.range(start..).for_each(|block| block.decode(&mut run));
        run.extend(&self.tail);
        self.remove_blocks(start..self.blocks.len());
        self.insert_run(start, &run);
    }

    fn delete_in_block(&mut self, chunk: usize, span: &RangeInclusive<u64>) -> usize {
        let mut run = self.stored_run(chunk);
        let indexes = run.indexes(span);
        let count = indexes.len();
        if count > 0 {
            run.remove(indexes);
            self.replace(chunk, &run);
        }
        count
    }

    fn replace(&mut self, chunk: usize, run: &Run) {
        self.remove_blocks(chunk..chunk + 1);
        self.insert_run(chunk, run);
    }

    /// Inserts as few blocks as possible, with about equal sizes.
    fn insert_run(&mut self, chunk: usize, run: &Run) {
        if run.len() == 0 {
            return;
        }
        let length = run.len().div_ceil(run.len().div_ceil(BLOCK_MAX));
        for (offset, (timestamps, values)) in run.timestamps.chunks(length).zip(run.values.chunks(length)).enumerate() {
            self.insert_block(chunk + offset, Block::new(timestamps, values));
        }
    }

    fn insert_block(&mut self, chunk: usize, block: Block) {
        if self.blocks.len() == self.blocks.capacity() {
            // A block can be smaller than its place in this list, so doubling would waste too much.
            self.blocks.reserve_exact(2 + self.blocks.len() / 4);
        }
        self.sealed_count += block.count;
        self.sealed_bytes += block.heap_bytes();
        self.blocks.insert(chunk, block);
    }

    /// Returns the number of samples in the removed blocks.
    fn remove_blocks(&mut self, chunks: std::ops::Range<usize>) -> usize {
        let old_count = self.sealed_count;
        for block in self.blocks.drain(chunks) {
            self.sealed_count -= block.count;
            self.sealed_bytes -= block.heap_bytes();
        }
        if self.blocks.capacity() > 4 * self.blocks.len() + 16 {
            self.blocks.shrink_to_fit();
        }
        old_count - self.sealed_count
    }
}

/// Builds [`Samples`] from untrusted input. It encodes each sample only once.
#[derive(Default)]
pub(crate) struct Loader {
    samples: Samples,
    /// Samples that are not sealed yet. They include the newest sample.
    pending: Run,
    /// After a direct write to a destination, Redis can have samples twice or out of order. The last value is kept.
    misplaced: BTreeMap<u64, f64>,
}

impl Loader {
    pub(crate) fn push(&mut self, sample: Sample) -> Result<(), Error> {
        check(sample.timestamp <= TIMESTAMP_MAX)?;
        if self.pending.timestamps.last().is_none_or(|last| *last < sample.timestamp) {
            self.append(sample);
        } else {
            self.misplaced.insert(sample.timestamp, sample.value);
        }
        check(self.misplaced.len() <= MISPLACED_MAX)
    }

    pub(crate) fn is_ordered(&self) -> bool {
        self.misplaced.is_empty()
    }

    fn append(&mut self, sample: Sample) {
        if self.pending.len() == BLOCK_MAX {
            self.seal_pending();
        }
        self.pending.push(sample);
    }

    pub(crate) fn finish(mut self) -> Samples {
        let mut misplaced = std::mem::take(&mut self.misplaced).into_iter().peekable();
        let (ordered, mut merged) = (self.into_ordered(), Self::default());
        if misplaced.peek().is_none() {
            return ordered;
        }
        for chunk in 0..=ordered.blocks.len() {
            for sample in ordered.stored_run(chunk).iter() {
                while let Some((timestamp, value)) = misplaced.next_if(|(other, _)| *other < sample.timestamp) {
                    merged.append(Sample { timestamp, value });
                }
                let duplicate = misplaced.next_if(|(other, _)| *other == sample.timestamp);
                merged.append(duplicate.map_or(sample, |(timestamp, value)| Sample { timestamp, value }));
            }
        }
        assert!(misplaced.peek().is_none(), "no misplaced sample is the newest");
        merged.into_ordered()
    }

    fn into_ordered(mut self) -> Samples {
        if self.pending.len() <= TAIL_MAX {
            self.pending.iter().for_each(|sample| self.samples.push(sample));
        } else {
            self.samples.tail.extend(self.pending.pop());
            self.seal_pending();
        }
        self.samples
    }

    fn seal_pending(&mut self) {
        self.samples.insert_run(self.samples.blocks.len(), &self.pending);
        self.pending.clear();
    }
}

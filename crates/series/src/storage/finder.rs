//! Lookups of single samples.

use super::{Run, Samples};
use crate::Sample;

/// It keeps the chunk of the last lookup, so lookups at close timestamps are cheap.
pub(crate) struct Finder<'a> {
    samples: &'a Samples,
    chunk: Option<usize>,
    run: Run,
}

impl<'a> Finder<'a> {
    pub(crate) fn new(samples: &'a Samples) -> Self {
        Self { samples, chunk: None, run: Run::default() }
    }

    pub(crate) fn get(&mut self, timestamp: u64) -> Option<Sample> {
        let run = self.load(self.samples.chunk_of(timestamp));
        run.timestamps.binary_search(&timestamp).ok().map(|index| run.get(index))
    }

    pub(crate) fn first(&mut self) -> Option<Sample> {
        self.load(self.samples.shown_chunk_of(0)).iter().next()
    }

    /// Returns the newest sample before the timestamp whose value passes a test.
    pub(crate) fn before(&mut self, timestamp: u64, mut test: impl FnMut(f64) -> bool) -> Option<Sample> {
        (self.samples.shown_chunk_of(0)..=self.samples.chunk_of(timestamp)).rev().find_map(|chunk| {
            let run = self.load(chunk);
            let end = run.timestamps.partition_point(|other| *other < timestamp);
            run.values[..end].iter().rposition(|value| test(*value)).map(|index| run.get(index))
        })
    }

    /// Returns the newest sample before the timestamp whose value is not NaN.
    pub(crate) fn number_before(&mut self, timestamp: u64) -> Option<Sample> {
        self.before(timestamp, |value| !value.is_nan())
    }

    /// Returns the oldest sample at or after the timestamp whose value is not NaN.
    pub(crate) fn number_from(&mut self, timestamp: u64) -> Option<Sample> {
        self.at_or_after(timestamp, |value| !value.is_nan())
    }

    /// Returns the oldest sample at or after the timestamp whose value passes a test.
    pub(crate) fn at_or_after(&mut self, timestamp: u64, mut test: impl FnMut(f64) -> bool) -> Option<Sample> {
        (self.samples.shown_chunk_of(timestamp)..=self.samples.blocks().len()).find_map(|chunk| {
            let run = self.load(chunk);
            let start = run.timestamps.partition_point(|other| *other < timestamp);
            run.values[start..].iter().position(|value| test(*value)).map(|offset| run.get(start + offset))
        })
    }

    fn load(&mut self, chunk: usize) -> &Run {
        if self.chunk.replace(chunk) != Some(chunk) {
            self.samples.decode(chunk, &mut self.run);
        }
        &self.run
    }
}

//! The newest samples that have expired. No query shows them.
//!
//! They return if the newest sample of their series is deleted, or if the retention grows. Otherwise a rule would then
//! replace a finished bucket with a part of it.
//!
//! Redis keeps expired samples until their chunk ends. The *kept* samples here are those that could fill a chunk of the
//! default size, so Redis never has more. They depend only on the samples, not on their division into blocks.

use std::ops::ControlFlow;

use super::{Loader, Run, Samples, TAIL_MAX};
use crate::{Direction, Sample, TIMESTAMP_MAX};

const CHUNK_BITS: usize = 8 * 4096;
/// Each sample needs at least two bits.
pub(super) const KEPT_MAX: usize = CHUNK_BITS / 2;

/// The kept samples, and up to about 50 % more older ones. No method returns the older ones.
#[derive(Clone, Debug, Default)]
pub(super) struct Expired {
    samples: Samples,
    /// Number of samples that were left when the older ones were last removed.
    trimmed_count: usize,
}

impl Expired {
    /// The timestamps must ascend.
    pub(super) fn of(run: &Run) -> Self {
        let mut loader = Loader::default();
        run.iter().for_each(|sample| loader.push(sample).expect("the timestamps ascend"));
        Self { samples: loader.finish(), trimmed_count: run.len() }
    }

    /// The timestamps must ascend through all calls.
    pub(super) fn extend(&mut self, samples: impl Iterator<Item = Sample>) {
        samples.for_each(|sample| self.samples.push(sample));
        if self.samples.len() > TAIL_MAX + self.trimmed_count + self.trimmed_count / 2 {
            *self = Self::of(&self.kept());
        }
    }

    pub(super) fn kept(&self) -> Run {
        let mut run = Run::default();
        let _ = self.samples.scan(&(0..=TIMESTAMP_MAX), Direction::Forward, |timestamps, values| {
            run.timestamps.extend_from_slice(timestamps);
            run.values.extend_from_slice(values);
            ControlFlow::Continue(())
        });
        let mut bits = 0;
        let last_dropped = (0..run.len()).rfind(|index| {
            bits += bits_min(&run, *index);
            bits > CHUNK_BITS
        });
        run.remove(0..last_dropped.map_or(0, |index| index + 1));
        run
    }

    pub(super) fn last_timestamp(&self) -> Option<u64> {
        self.samples.last().map(|sample| sample.timestamp)
    }

    /// Includes the structure itself.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.samples.heap_bytes()
    }
}

/// Returns a lower bound for the bits that Redis needs for a sample. It uses only the newer neighbors, so a further
/// sample never lowers it.
fn bits_min(run: &Run, index: usize) -> usize {
    let step_change = match run.timestamps[index..] {
        [first, second, third, ..] => (second - first).abs_diff(third - second),
        _ => 0,
    };
    let changed = run.values.get(index + 1).map_or(0, |next| next.to_bits() ^ run.values[index].to_bits());
    let width = |number: u64| number.checked_ilog2().map_or(0, |highest| highest as usize + 1);
    2 + width(step_change) + width(changed.unbounded_shr(changed.trailing_zeros()))
}

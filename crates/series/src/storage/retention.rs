//! Decides when expired samples are dropped.
//!
//! Until then they return if the newest samples are deleted, or if the retention grows. So a sample with a wrong
//! timestamp far in the future can be undone, and a rule does not replace a finished bucket with a part of it.
//!
//! Redis drops only whole chunks, and only when it begins a new chunk. Cairn has no such chunks, so it keeps what Redis
//! would keep if its chunks ended at the best places:
//!
//! ```text
//!  dropped | one chunk | the retention | the newest chunk |
//! ```
//! The result depends only on the samples and the settings, so each copy of a series drops the same samples.

use super::{Samples, TAIL_MAX};
use crate::{Sample, Settings};

/// Call it after each new sample. Most calls do nothing, because it drops samples in batches.
pub(crate) fn drop_expired(samples: &mut Samples, settings: &Settings) {
    let chunk_bits = 8 * settings.chunk_bytes as usize;
    // A batch of samples that do not compress is about as large as a chunk.
    let batch = (chunk_bits / u64::BITS as usize).max(TAIL_MAX).next_power_of_two();
    if !samples.stored_count().is_multiple_of(batch) || samples.count_before(samples.floor()) < batch {
        return;
    }
    let newest_dropped = before_chunk(samples, u64::MAX, chunk_bits)
        .and_then(|newest| before_chunk(samples, newest.saturating_sub(settings.retention_ms), chunk_bits));
    if let Some(timestamp) = newest_dropped {
        // With whole batches, the next drop comes after a further batch of new samples.
        samples.remove_oldest(samples.count_before(timestamp) / batch * batch);
    }
}

/// Fills a chunk of Redis with the newest samples before `end`. Returns the timestamp of the newest one that is left.
fn before_chunk(samples: &Samples, end: u64, chunk_bits: usize) -> Option<u64> {
    let (mut bits, mut newer) = (0, [None; 2]);
    for chunk in (0..=samples.chunk_of(end)).rev() {
        for sample in samples.stored_run(chunk).iter().rev().skip_while(|sample| sample.timestamp >= end) {
            bits += next_bits_min(sample, newer);
            if bits > chunk_bits {
                return Some(sample.timestamp);
            }
            newer = [Some(sample), newer[0]];
        }
    }
    None
}

/// Returns a lower bound for the bits that Redis needs for the next value and for the next change of the step.
fn next_bits_min(sample: Sample, [next, after_next]: [Option<Sample>; 2]) -> usize {
    let Some(next) = next else { return 0 };
    let step = next.timestamp - sample.timestamp;
    let step_change = after_next.map_or(0, |after_next| step.abs_diff(after_next.timestamp - next.timestamp));
    let changed = next.value.to_bits() ^ sample.value.to_bits();
    // No change needs one bit. A change needs a prefix of at least two bits.
    let bits = |change: u64| change.checked_ilog2().map_or(1, |highest| highest as usize + 3);
    bits(step_change) + bits(changed.unbounded_shr(changed.trailing_zeros()))
}

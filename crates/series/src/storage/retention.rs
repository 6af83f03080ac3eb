//! Decides when expired samples are dropped.
//!
//! Until then they return if the newest samples are deleted, or if the retention grows. So a sample with a wrong
//! timestamp far in the future can be undone, and a rule does not replace a finished bucket with a part of it.
//!
//! Redis drops only whole chunks, and only when it begins a new chunk. Cairn has no such chunks. While the
//! settings stay the same, it keeps at least as many samples as Redis:
//!
//! ```text
//!  dropped | one chunk | the retention | the newest chunk |
//! ```
//! The result depends only on the key, the samples and the settings, so each replica drops the same samples.

use super::Samples;
use crate::{Encoding, Sample, Settings};

const PERIOD_MIN: usize = 256;
const UNCOMPRESSED_BITS: usize = 8 * size_of::<Sample>();

/// Call it after each appended sample. Most calls do nothing, because a drop decodes two chunks.
/// `hash` decides which calls drop samples. So series that are written together drop at different times.
pub(crate) fn drop_expired(samples: &mut Samples, settings: &Settings, hash: u64) {
    // This is the mean number of samples between two drops. It grows with the work of a drop.
    let period = (samples.stored_count() / 8).min(settings.chunk_bytes as usize).max(PERIOD_MIN).next_power_of_two();
    if !hash.is_multiple_of(period as u64) || !samples.has_expired() {
        return;
    }
    let oldest_kept = before_chunk(samples, u64::MAX, settings)
        .and_then(|newest| before_chunk(samples, newest.saturating_sub(settings.retention_ms), settings));
    if let Some(timestamp) = oldest_kept {
        samples.remove_oldest(samples.count_before(timestamp));
    }
}

/// Fills a chunk of Redis with the newest samples before `end`. Returns the timestamp of the newest one that is left.
fn before_chunk(samples: &Samples, end: u64, settings: &Settings) -> Option<u64> {
    let (mut bits, mut newer) = (0, [None; 2]);
    for chunk in (0..=samples.chunk_of(end)).rev() {
        for sample in samples.stored_run(chunk).iter().rev().skip_while(|sample| sample.timestamp >= end) {
            bits += match settings.encoding {
                Encoding::Compressed => next_bits_min(sample, newer),
                Encoding::Uncompressed => UNCOMPRESSED_BITS,
            };
            if bits > 8 * settings.chunk_bytes as usize {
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

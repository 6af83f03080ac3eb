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

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Samples;
use crate::{Encoding, Sample, Settings};

const PERIOD_MIN: usize = 256;
const UNCOMPRESSED_BITS: usize = 8 * size_of::<Sample>();
/// Redis needs at least two bits for a sample.
const SAMPLES_PER_BYTE_MAX: usize = 4;

/// Call it after each appended sample. Most calls do nothing, because a drop decodes two chunks.
pub(crate) fn drop_expired(samples: &mut Samples, settings: &Settings, key: &[u8]) {
    let (count, chunk_bytes) = (samples.stored_count(), settings.chunk_bytes as usize);
    // This is the mean number of samples between two attempts. It grows with the work of a drop.
    let period = (count / 8).min(chunk_bytes).max(PERIOD_MIN).next_power_of_two();
    // After a gap or a lower retention, many samples expire at once. Then the shortest period applies.
    let has_backlog = || samples.count_before(samples.floor()) > 2 * SAMPLES_PER_BYTE_MAX * chunk_bytes + period;
    let is_due = is_turn(key, count, period) || (is_turn(key, count, PERIOD_MIN) && has_backlog());
    if !is_due || !samples.has_expired() {
        return;
    }
    let oldest_kept = before_chunk(samples, u64::MAX, settings)
        .and_then(|newest| before_chunk(samples, newest.saturating_sub(settings.retention_ms), settings));
    // Skip a small drop. Otherwise the series would soon reach the same count, and repeat this work.
    if let Some(surplus) = oldest_kept.map(|it| samples.count_before(it)).filter(|surplus| *surplus >= period / 2) {
        samples.remove_oldest(surplus);
    }
}

/// Returns true if a series with `count` samples should try a drop. Each period has exactly one such count.
///
/// A hash of the key chooses it, so different series try at different times. A late sample can skip the chosen count.
/// Each period has another hash, so that this does not happen in all periods.
fn is_turn(key: &[u8], count: usize, period: usize) -> bool {
    debug_assert!(period.is_power_of_two());
    let (start, mask) = (count & !(period - 1), period - 1);
    count == start + (xxh3_64_with_seed(key, start as u64) as usize & mask)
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

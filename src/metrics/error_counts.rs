//! Counts error replies by their code, for INFO errorstats. Scripts can create errors with any code.

use std::collections::BTreeMap;

/// Maximum number of different codes.
const CODES_MAX: usize = 128;
/// The only code that is shown after there were too many.
const DISABLED: &[u8] = b"ERRORSTATS_DISABLED";

#[derive(Default)]
pub struct ErrorCounts {
    counts: BTreeMap<Vec<u8>, u64>,
    /// True after there were too many codes. Nothing is counted until [`Self::clear`].
    is_disabled: bool,
}

impl ErrorCounts {
    pub fn add(&mut self, code: &[u8]) {
        if self.is_disabled {
            return;
        }
        if let Some(count) = self.counts.get_mut(code) {
            *count += 1;
        } else if self.counts.len() < CODES_MAX {
            self.counts.insert(code.to_vec(), 1);
        } else {
            tracing::warn!(
                "Errorstats stopped adding new errors, because there are more than {CODES_MAX} codes. The counts are \
                 dropped. Probably a script begins its errors with a changing word. CONFIG RESETSTAT starts the counting again."
            );
            *self = ErrorCounts { counts: BTreeMap::from([(DISABLED.to_vec(), 1)]), is_disabled: true };
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.counts.iter().map(|(code, count)| (code.as_slice(), *count))
    }

    pub fn clear(&mut self) {
        *self = ErrorCounts::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_codes_stop_the_counting_until_a_reset() {
        let mut counts = ErrorCounts::default();
        (0..CODES_MAX).chain([0]).for_each(|number| counts.add(&[number as u8]));
        assert_eq!((counts.iter().count(), counts.iter().next()), (CODES_MAX, Some((&[0][..], 2))));
        ["ERR", "ERR", "OOM"].iter().for_each(|code| counts.add(code.as_bytes()));
        assert!(counts.iter().eq([(DISABLED, 1)]));
        counts.clear();
        counts.add(b"ERR");
        assert!(counts.iter().eq([(&b"ERR"[..], 1)]));
    }
}

//! Finds the last record of a slot that was written before a given moment.
//!
//! Normally this is the record before the first one with a later time. But the system clock can jump:
//!
//! | times in a slot | moment | result |
//! |---|---|---|
//! | 10, *in the future*, 11, 14 | 13 | up to 11. The wrong time is ignored |
//! | 10, *in the future*, 14 | 13 | up to 10, uncertain: the record with the wrong time may be older than the moment |
//! | 10, 20, 11 | 13 | up to 10, uncertain: either 20 or 11 is wrong |
//! | 10, 2, 14 | 13 | up to 2, uncertain: this record may be newer than the moment |

use super::slot_history::visit_slot_history;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::engine::clock_jumps::JUMP_MS_MIN;
use crate::log::slot_index::SlotIndex;
use crate::log::slot_log_reader::SlotFault;
use crate::log::tablespace::TablespaceVersion;

pub(super) struct HistoryCut {
    moment_ms: u64,
    /// Later times are certainly wrong.
    future_ms: u64,
    /// The highest time that is not after the moment.
    kept_ms: u64,
    /// The time of the first record that is after the moment, but not in the future.
    later_ms: Option<u64>,
    previous_sequence: u64,
    /// The sequence number of the last record before the cut, or 0.
    pub last_sequence: u64,
    /// Number of the records before the cut, and of all records.
    pub kept_count: usize,
    pub count: usize,
    pub is_uncertain: bool,
}

impl HistoryCut {
    pub fn new(moment_ms: u64) -> HistoryCut {
        HistoryCut {
            moment_ms,
            future_ms: clock::unix_ms().max(moment_ms) + JUMP_MS_MIN,
            kept_ms: 0,
            later_ms: None,
            previous_sequence: 0,
            last_sequence: 0,
            kept_count: 0,
            count: 0,
            is_uncertain: false,
        }
    }

    /// Reads all records of a slot.
    pub fn of_slot(
        version: &TablespaceVersion,
        index: &SlotIndex,
        slot: SlotId,
        moment_ms: u64,
    ) -> Result<HistoryCut, SlotFault> {
        let mut cut = HistoryCut::new(moment_ms);
        visit_slot_history::<SlotFault>(version, index, slot, &mut Vec::new(), |record| {
            cut.add(record.header.sequence, record.header.time_ms);
            Ok(())
        })?;
        Ok(cut)
    }

    /// Takes the next record of the slot.
    pub fn add(&mut self, sequence: u64, time_ms: u64) {
        self.count += 1;
        // An image of tiering repeats the number of the last change. Its time has no meaning.
        if std::mem::replace(&mut self.previous_sequence, sequence) == sequence {
            self.kept_count += usize::from(self.kept_count + 1 == self.count);
            return;
        }
        match self.later_ms {
            Some(later_ms) => self.is_uncertain |= time_ms + JUMP_MS_MIN < later_ms,
            None if time_ms > self.future_ms => self.is_uncertain = true,
            None if time_ms > self.moment_ms => self.later_ms = Some(time_ms),
            None => {
                self.is_uncertain = time_ms + JUMP_MS_MIN < self.kept_ms;
                self.kept_ms = self.kept_ms.max(time_ms);
                (self.last_sequence, self.kept_count) = (sequence, self.count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cuts at 13 seconds. Returns the number of kept records, and whether it is uncertain.
    fn cut(seconds: &[u64]) -> (usize, bool) {
        let mut cut = HistoryCut::new(13_000);
        (1..).zip(seconds).for_each(|(sequence, seconds)| cut.add(sequence, seconds * 1000));
        assert_eq!(cut.last_sequence, cut.kept_count as u64);
        (cut.kept_count, cut.is_uncertain)
    }

    #[test]
    fn a_cut_is_right_or_uncertain() {
        let future = clock::unix_ms() / 1000 + 86_400;
        assert_eq!([cut(&[]), cut(&[14]), cut(&[10, 13, 14, 15])], [(0, false), (0, false), (2, false)]);
        assert_eq!([cut(&[10, future, 11, 14]), cut(&[10, 2, 11, 14])], [(3, false); 2]);
        assert_eq!([cut(&[10, 14, future, 15]), cut(&[10, 14, 13])], [(1, false); 2]);
        for seconds in [&[10, future][..], &[10, future, 14], &[10, 20, 11], &[10, 20, 14], &[10, 14, 2]] {
            assert_eq!(cut(seconds), (1, true), "{seconds:?}");
        }
        assert_eq!(cut(&[10, 2, 14]), (2, true));
    }
}

//! The entry of one lane in the file `replication`. It counts the records of the lane, and describes its running write.
//!
//! ```text
//! open --> begin_log_write --> end_log_write --> close
//! ```
//! A write without bytes in the stream has only the two steps in the middle. A write without records has only the others.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::check_of;
use cairn_base::key_slot::SlotId;

// The words of an entry.
const RECORDS: usize = 0;
/// Value of `RECORDS` after the running append. If both are equal, no append runs.
const NEXT_RECORDS: usize = 1;
const SLOT: usize = 2;
const SEQUENCE: usize = 3;
/// Check of the next three words. 0 if no write is open.
const OPEN: usize = 4;
const START: usize = 5;
const END: usize = 6;
/// The database, and above its 16 bits the number of the [`WriteOrigin`].
const DETAILS: usize = 7;
/// Value of `RECORDS` when the write was opened.
const RECORDS_BEFORE: usize = 8;
const IN_DOUBT: usize = 9;
pub(super) const WORDS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOrigin {
    /// A write of this server that has no queue. The end of the stream moves before the log gets the write.
    Direct = 0,
    /// The end of the stream moves after the command has succeeded.
    Primary = 1,
    /// A write of this server in the queue of the lane. It is published after the log has got it.
    Queued = 2,
}

/// The part of a write that is in the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamWrite {
    pub offsets: Range<u64>,
    /// The database that the stream has selected after the write.
    pub database: u16,
    pub origin: WriteOrigin,
}

/// One append to the journal. The log has all of its records or none, so the first record tells if it has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogWrite {
    pub slot: SlotId,
    pub sequence: u64,
    pub records: u64,
}

/// The content of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneState {
    /// Number of records in the appends that have ended.
    pub records: u64,
    pub log_write: Option<LogWrite>,
    /// The open write, and the value of `records` when it was opened.
    pub stream_write: Option<(StreamWrite, u64)>,
    /// True during a change that the records do not show.
    pub is_in_doubt: bool,
}

impl LaneState {
    /// Returns `None` if the words are invalid.
    pub(super) fn decode(words: [u64; WORDS]) -> Option<LaneState> {
        let mut state = LaneState { records: words[RECORDS], is_in_doubt: words[IN_DOUBT] != 0, ..Default::default() };
        if let records @ 1.. = words[NEXT_RECORDS].checked_sub(words[RECORDS])? {
            let slot = SlotId::in_log(u16::try_from(words[SLOT]).ok()?)?;
            state.log_write = Some(LogWrite { slot, sequence: words[SEQUENCE], records });
        }
        if words[OPEN] != 0 {
            if words[OPEN]
                != check_of([words[START], words[END], words[DETAILS] ^ words[RECORDS_BEFORE].rotate_left(17)])
            {
                return None;
            }
            let origins = [WriteOrigin::Direct, WriteOrigin::Primary, WriteOrigin::Queued];
            let origin = origins.into_iter().find(|origin| *origin as u64 == words[DETAILS] >> 16)?;
            let write = StreamWrite { offsets: words[START]..words[END], database: words[DETAILS] as u16, origin };
            state.stream_write = Some((write, words[RECORDS_BEFORE]));
        }
        Some(state)
    }
}

#[derive(Clone, Copy)]
pub struct LaneEntry<'a>(&'a [AtomicU64; WORDS]);

impl<'a> LaneEntry<'a> {
    #[inline]
    pub(super) fn new(words: &'a [AtomicU64]) -> LaneEntry<'a> {
        LaneEntry(words.try_into().expect("the caller passes the words of one entry"))
    }

    #[inline]
    fn get(self, word: usize) -> u64 {
        self.0[word].load(Ordering::Relaxed)
    }

    #[inline]
    fn set(self, word: usize, value: u64) {
        self.0[word].store(value, Ordering::Release);
    }

    pub(super) fn reset(self) {
        (0..WORDS).for_each(|word| self.set(word, 0));
    }

    pub(super) fn records(self) -> u64 {
        self.get(RECORDS)
    }

    #[inline]
    pub fn open(self, write: &StreamWrite) {
        debug_assert_eq!(self.get(OPEN), 0, "a lane has one write at a time");
        let details = (write.origin as u64) << 16 | u64::from(write.database);
        self.set(START, write.offsets.start);
        self.set(END, write.offsets.end);
        self.set(DETAILS, details);
        self.set(RECORDS_BEFORE, self.records());
        self.set(OPEN, check_of([write.offsets.start, write.offsets.end, details ^ self.records().rotate_left(17)]));
    }

    #[inline]
    pub fn begin_log_write(self, write: LogWrite) {
        self.set(SLOT, u64::from(write.slot.number()));
        self.set(SEQUENCE, write.sequence);
        self.set(NEXT_RECORDS, self.records() + write.records);
    }

    #[inline]
    pub fn end_log_write(self) {
        self.set(RECORDS, self.get(NEXT_RECORDS));
    }

    /// Marks the write as finished, and clears `IN_DOUBT`.
    #[inline]
    pub fn close(self) {
        self.set(OPEN, 0);
        self.set(IN_DOUBT, 0);
    }

    /// Notes that the data set may have a change that neither the stream nor the records show.
    pub fn set_in_doubt(self) {
        self.set(IN_DOUBT, 1);
    }
}

//! Decides if a file of discarded writes replaces the last one.
//!
//! A server saves these writes before its sync changes any data. If the sync fails or the server is killed, the next
//! attempt finds the same writes again, and perhaps later ones. An operator who repeats all files must get each write
//! only once. So the server remembers its last file until a sync has succeeded. While the server keeps the writes as a
//! primary, the file has another name. The server then remembers it until another server has these writes.
//! [`LossNotes`] has all that the next process must know about such writes.

use super::history::{Loss, StreamPoint};
use super::ids::ReplicationIds;

/// Length of an encoded [`LossFile`].
const LINE_BYTES: usize = 104;
/// Length of a result of [`LossNotes::loss_line`].
const LOSS_LINE_BYTES: usize = 83;
/// The word that stands in place of a replication id for [`SavedWrites::FromLog`].
const LOG_WORD: &str = "log";

/// The content of a file of discarded writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SavedWrites {
    /// The commands of the stream from the offset `start` on.
    FromBacklog { start: u64, end: StreamPoint },
    /// The changes since a Unix time in milliseconds. `records` is the number of all changes that the log ever got.
    FromLog { since_ms: u64, records: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossFile {
    /// The Unix time in the name of the file.
    pub seconds: u64,
    pub writes: SavedWrites,
}

/// If the stream still has the commands before `end`, no sync has discarded them.
fn has_stream_until(ids: &ReplicationIds, end: &StreamPoint) -> bool {
    ids.end_of(end.id.as_bytes()) >= Some(end.offset)
}

impl LossFile {
    /// Returns the name of the file with this Unix time.
    pub fn name(seconds: u64) -> String {
        format!("discarded-writes-{seconds}.aof")
    }

    /// Returns the name that the file gets if its writes are not discarded after all.
    pub fn name_if_kept(&self) -> String {
        format!("kept-writes-{}.aof", self.seconds)
    }

    /// Returns true if the stream of the server surely has all writes of this file before `offset`. `ids` are those of
    /// the server now.
    pub fn is_kept_before(&self, offset: u64, ids: &ReplicationIds) -> bool {
        let SavedWrites::FromBacklog { end, .. } = &self.writes else { return false };
        end.offset <= offset && has_stream_until(ids, end)
    }

    /// Returns true if a file with the writes `new` has all writes of this file that are discarded. `ids` are those of
    /// the server now.
    pub fn is_replaced_by(&self, new: &SavedWrites, ids: &ReplicationIds) -> bool {
        match (&self.writes, new) {
            (SavedWrites::FromBacklog { end, .. }, SavedWrites::FromBacklog { start, end: new_end }) => {
                has_stream_until(ids, end) && (start + 1..=new_end.offset).contains(&end.offset)
            }
            // The log can lack changes that an earlier file has.
            (old, new) => old == new,
        }
    }

    /// Returns the line that stores this value. See `docs/disk-format.md`.
    pub fn encode(&self) -> String {
        let LossFile { seconds, writes } = self;
        let (word, first, second) = match writes {
            SavedWrites::FromBacklog { start, end } => (end.id.as_str(), start, &end.offset),
            SavedWrites::FromLog { since_ms, records } => (LOG_WORD, since_ms, records),
        };
        format!("{seconds:020} {word:40} {first:020} {second:020}\n")
    }

    /// Returns `None` unless [`LossFile::encode`] writes exactly this line for some file.
    pub fn decode(line: &str) -> Option<LossFile> {
        let [seconds, word, first, second] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        let (first, second) = (first.parse().ok()?, second.parse().ok()?);
        let writes = match word {
            LOG_WORD => SavedWrites::FromLog { since_ms: first, records: second },
            id => SavedWrites::FromBacklog { start: first, end: StreamPoint { id: id.to_owned(), offset: second } },
        };
        let file = LossFile { seconds: seconds.parse().ok()?, writes };
        (line.len() == LINE_BYTES && file.encode() == line).then_some(file)
    }
}

/// The content of the file `loss-notes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LossNotes {
    /// The last Unix time at which another server had all writes of this server, or 0 for none.
    pub replicated_ms: u64,
    /// The result of [`LossNotes::loss_line`] for the last loss that was reported.
    pub reported: Option<String>,
    /// The last file of discarded writes, if no sync has succeeded since.
    pub last_file: Option<LossFile>,
}

impl LossNotes {
    /// Returns the line that names a loss. `end` is the end of the stream.
    pub fn loss_line(loss: Loss, end: &StreamPoint) -> String {
        let start = if let Loss::From(offset) = loss { offset } else { end.offset };
        format!("{:40} {start:020} {:020}\n", end.id, end.offset)
    }

    /// Returns one line for each note. The line of a missing note is empty.
    pub fn encode(&self) -> String {
        let last_file = self.last_file.as_ref().map_or("\n".into(), LossFile::encode);
        format!("{:014}\n{}{last_file}", self.replicated_ms, self.reported.as_deref().unwrap_or("\n"))
    }

    /// Reverses [`LossNotes::encode`].
    pub fn decode(text: &str) -> LossNotes {
        let mut lines = text.split_inclusive('\n');
        LossNotes::from_texts([(); 3].map(|()| lines.next().unwrap_or_default()))
    }

    /// Reads one text for each note. An invalid note counts as missing. The last line that begins with a time counts.
    pub fn from_texts([times, reported, last_file]: [&str; 3]) -> LossNotes {
        let time = |line: &str| line.split(' ').next().filter(|digits| digits.len() == 14)?.parse().ok();
        let is_text = |words: &str| words.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
        let is_line = |line: &&str| !line.starts_with(' ') && line.strip_suffix('\n').is_some_and(is_text);
        LossNotes {
            replicated_ms: times.lines().rev().find_map(time).unwrap_or(0),
            reported: Some(reported).filter(is_line).filter(|line| line.len() == LOSS_LINE_BYTES).map(str::to_owned),
            last_file: Some(last_file).filter(is_line).and_then(LossFile::decode),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM_LOG: SavedWrites = SavedWrites::FromLog { since_ms: 7, records: 9 };

    fn range(letter: &str, start: u64, end: u64) -> SavedWrites {
        SavedWrites::FromBacklog { start, end: StreamPoint { id: letter.repeat(40), offset: end } }
    }

    #[test]
    fn a_file_is_replaced_only_while_the_server_has_its_writes() {
        let file = LossFile { seconds: 1, writes: range("a", 50, 100) };
        for (end_of_a, new, is_replaced) in [
            (100, range("b", 50, 100), true),
            (100, range("b", 40, 130), true),
            (100, range("b", 100, 130), false),
            (100, FROM_LOG, false),
            // A rewind has discarded the writes.
            (50, range("b", 60, 130), false),
        ] {
            let mut ids = ReplicationIds::of_primary(&"a".repeat(40));
            ids.follow(&"b".repeat(40), end_of_a);
            assert_eq!(file.is_replaced_by(&new, &ids), is_replaced, "{end_of_a} {new:?}");
        }
        let other_ids = ReplicationIds::default();
        assert!(!file.is_replaced_by(&file.writes, &other_ids));
        let file = LossFile { seconds: 1, writes: FROM_LOG };
        assert!(file.is_replaced_by(&FROM_LOG, &other_ids));
        assert!(!file.is_replaced_by(&SavedWrites::FromLog { since_ms: 7, records: 10 }, &other_ids));
    }

    #[test]
    fn all_lines_have_the_same_length_and_a_cut_line_is_ignored() {
        for writes in [range("a", 50, u64::MAX), FROM_LOG] {
            let file = LossFile { seconds: 1_700_000_000, writes };
            let line = file.encode();
            assert_eq!((line.len(), LossFile::decode(&line)), (LINE_BYTES, Some(file)));
            assert_eq!(LossFile::decode(&line[..LINE_BYTES - 2]), None);
        }
    }

    #[test]
    fn notes_are_read_from_the_texts_of_all_releases() {
        let positions = "00000000000100 0000000000000001\n00000000000200 0000000000000002\n";
        let old = format!("{:<63}\n{positions}00000000000900.0000000000000003\n{:100}", "1".repeat(40), "");
        for (text, time_ms) in [(&old[..], 200), ("00000000000300\n", 300), ("00000000000000\n", 0), ("\0\0", 0)] {
            assert_eq!(LossNotes::from_texts([text, "", ""]).replicated_ms, time_ms, "{text}");
        }
        let reported = LossNotes::loss_line(Loss::Nothing, &StreamPoint::default());
        assert_eq!(LossNotes::from_texts(["", &reported, &format!("{:103}\n", "")]), LossNotes::default());
    }
}

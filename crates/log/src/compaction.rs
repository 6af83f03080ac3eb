//! Compaction: finds out which records of a slot are still needed.
//!
//! This layer does not know any commands. An [`EffectClassifier`] returns what an effect does to its key. A
//! [`HistoryRebuilder`] replays records, and returns commands that lead to the same result.
//!
//! [`Compactor::drop_superseded`] is for new records before they are appended to the slot log. It drops a record if a
//! later record sets or removes the same key. It keeps removals, because the slot log can have older records of the
//! key. An [`EffectClass::WholeSlot`] record may read any key. So the records after it do not supersede the records
//! before it.
//!
//! [`Compactor::compact`] is for all records of a slot. It groups them by database and key. The history of a key starts
//! at the last record that sets or removes the key.
//!
//! | history of the key | what is written |
//! |---|---|
//! | ends with a removal | nothing |
//! | one record, or few short ones if [`Compactor::copies_short_histories`] | the same records |
//! | longer | the commands of the rebuilder, with the sequence number and the time of the last record |
//!
//! If there is a `WholeSlot` record, the rebuilder replays all records together. Both functions keep the order of the
//! sequence numbers.

use super::record::{self, EncodedEffect, Record, RecordHeader};
use cairn_base::hash::KeyHasher;
use cairn_base::key_slot::SlotId;

/// What an effect does to the keys of its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EffectClass<'a> {
    /// Sets this key. The old value does not matter.
    Replaces(&'a [u8]),
    /// Removes this key. The old value does not matter.
    Removes(&'a [u8]),
    /// Changes only this key. The result depends on the old value.
    Changes(&'a [u8]),
    /// Everything else. It may read and change all keys of the slot, in every database.
    WholeSlot,
}

/// Knows what each command does to its key.
pub trait EffectClassifier: Send + Sync {
    fn classify<'a>(&self, effect: EncodedEffect<'a>) -> EffectClass<'a>;
}

/// Replays records in an empty slot.
pub trait HistoryRebuilder: Send {
    /// Replays the records, and describes the resulting keys as commands. Calls `emit(database, arguments)` for each
    /// command.
    fn rebuild(
        &mut self,
        slot: SlotId,
        records: &mut dyn Iterator<Item = Record<'_>>,
        emit: &mut dyn FnMut(u16, &[&[u8]]),
    ) -> Result<(), String>;
}

/// Counts the keys of a slot. Compaction uses the number to estimate how much of the slot log is superseded. The result
/// is `None` if the number is unknown.
pub trait LiveKeyCounter: Send + Sync {
    fn live_keys(&self, slot: SlotId) -> Option<u64>;

    /// Returns the memory of the keys of a slot, in bytes. Visits each key, so it is only for slots with few keys.
    fn live_memory_bytes(&self, _slot: SlotId) -> Option<u64> {
        None
    }
}

/// Maximum number of records of one key that compaction copies unchanged. Rebuilding so few records saves little space.
const VERBATIM_RECORDS_MAX: u32 = 3;
/// Maximum total bytes of one key's records that compaction copies unchanged. Above this limit, it rebuilds the key. A
/// single record is always copied.
const VERBATIM_BYTES_MAX: u64 = 1024;
const NO_INDEX: u32 = u32::MAX;

/// Bytes of a record, and the epoch that is mixed into its checksum: the segment number, or 0 in a slot log.
pub type RawRecord<'a> = (&'a [u8], u64);

/// Result of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionStats {
    /// Number of records that were written.
    pub records: u64,
    /// Earliest time to which the written records can restore the slot, as Unix time in milliseconds. 0 means no limit.
    pub restorable_from_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EffectClassTag {
    Replaces,
    Removes,
    Changes,
    WholeSlot,
}

/// A record, and what it does to its key.
#[derive(Clone, Copy)]
struct ClassifiedRecord<'a> {
    raw: &'a [u8],
    epoch: u64,
    key: &'a [u8],
    hash: u32,
    database: u16,
    class: EffectClassTag,
    is_kept: bool,
    /// Index of the history that contains this record. Only used by `compact`.
    history: u32,
    /// Index of the next record in the same history.
    next_in_history: u32,
}

/// The records of a key since the key was last set or removed.
#[derive(Clone, Copy)]
struct KeyHistory {
    first: u32,
    last: u32,
    records: u32,
    bytes: u64,
}

/// Compacts the records of one slot after another. Keeps its memory for the next slot.
pub struct Compactor {
    /// Copying is faster than rebuilding. But it keeps removed data, for example of HSET and HDEL.
    pub copies_short_histories: bool,
    hasher: KeyHasher,
    cells: Vec<KeyCell>,
    generation: u32,
    histories: Vec<KeyHistory>,
}

#[derive(Clone, Copy, Default)]
struct KeyCell {
    generation: u32,
    hash: u32,
    /// In `compact`, an index in `histories`. In `drop_superseded`, the index of a record.
    index: u32,
}

impl Compactor {
    pub fn new(hasher: KeyHasher) -> Compactor {
        Compactor { copies_short_histories: true, hasher, cells: Vec::new(), generation: 0, histories: Vec::new() }
    }

    /// Copies the records of `run` to `out` in slot log format (epoch 0), and drops superseded records. Dropping stops
    /// at the first record with `time_ms >= keep_from_ms`. From there on, all records are copied.
    pub fn drop_superseded<'a>(
        &mut self,
        classifier: &dyn EffectClassifier,
        run: impl Iterator<Item = RawRecord<'a>>,
        keep_from_ms: u64,
        out: &mut Vec<u8>,
    ) -> CompactionStats {
        let mut entries = self.classify_records(classifier, run);
        let compactable = count_compactable(&entries, keep_from_ms);
        self.reset_table(compactable);
        let mut dropped = false;
        for index in (0..compactable).rev() {
            let entry = entries[index];
            let kept = match entry.class {
                EffectClassTag::WholeSlot => {
                    self.clear_table();
                    true
                }
                EffectClassTag::Changes => !self.has_key(&entries, &entry),
                EffectClassTag::Replaces | EffectClassTag::Removes => {
                    self.find_or_insert(&entries, &entry, index as u32, |index| index).is_none()
                }
            };
            entries[index].is_kept = kept;
            dropped |= !kept;
        }
        let mut records = 0;
        for entry in entries.iter().filter(|entry| entry.is_kept) {
            copy_record(entry, out);
            records += 1;
        }
        let last = if dropped { entries[..compactable].iter().map(ClassifiedRecord::time_ms).max() } else { None };
        CompactionStats { records, restorable_from_ms: last.unwrap_or(0) }
    }

    /// Compacts the records of a slot into `out`, in slot log format (epoch 0). Compaction stops at the first record
    /// with `time_ms >= keep_from_ms`. From there on, all records are copied. After an error, `out` is unchanged.
    pub fn compact<'a>(
        &mut self,
        classifier: &dyn EffectClassifier,
        rebuilder: &mut dyn HistoryRebuilder,
        slot: SlotId,
        all: impl Iterator<Item = RawRecord<'a>>,
        keep_from_ms: u64,
        out: &mut Vec<u8>,
    ) -> Result<CompactionStats, String> {
        let mut entries = self.classify_records(classifier, all);
        let compactable = count_compactable(&entries, keep_from_ms);
        let (old, kept) = entries.split_at_mut(compactable);
        let begin = out.len();
        let mut records = kept.len() as u64;
        let outcome = match old.last().map(|last| last.record().header) {
            Some(last) if old.iter().any(|entry| entry.class == EffectClassTag::WholeSlot) => {
                rebuild_records(rebuilder, slot, &mut old.iter().map(ClassifiedRecord::record), last, out)
            }
            _ => {
                self.group_by_key(old);
                self.compact_histories(rebuilder, slot, old, out)
            }
        };
        match outcome {
            Ok(written) => records += written,
            Err(error) => {
                out.truncate(begin);
                return Err(error);
            }
        }
        kept.iter().for_each(|entry| copy_record(entry, out));
        let restorable_from_ms = old.iter().map(ClassifiedRecord::time_ms).max().unwrap_or(0);
        Ok(CompactionStats { records, restorable_from_ms })
    }

    fn classify_records<'a>(
        &self,
        classifier: &dyn EffectClassifier,
        records: impl Iterator<Item = RawRecord<'a>>,
    ) -> Vec<ClassifiedRecord<'a>> {
        let (least, most) = records.size_hint();
        let mut entries = Vec::with_capacity(most.unwrap_or(least));
        for (raw, epoch) in records {
            let (Record { header, effect }, _) = record::read_trusted(raw);
            let (class, key) = match classifier.classify(effect) {
                EffectClass::Replaces(key) => (EffectClassTag::Replaces, key),
                EffectClass::Removes(key) => (EffectClassTag::Removes, key),
                EffectClass::Changes(key) => (EffectClassTag::Changes, key),
                EffectClass::WholeSlot => (EffectClassTag::WholeSlot, &[][..]),
            };
            let hash = self.hasher.hash(key) as u32 ^ u32::from(header.database);
            let database = header.database;
            entries.push(ClassifiedRecord {
                raw,
                epoch,
                key,
                hash,
                database,
                class,
                is_kept: true,
                history: NO_INDEX,
                next_in_history: NO_INDEX,
            });
        }
        entries
    }

    /// Links the records of each key to a history.
    fn group_by_key(&mut self, entries: &mut [ClassifiedRecord<'_>]) {
        self.reset_table(entries.len());
        self.histories.clear();
        for index in 0..entries.len() {
            let entry = entries[index];
            let new = self.histories.len() as u32;
            let known = self.find_or_insert_history(entries, &entry, new);
            let bytes = entry.raw.len() as u64;
            let new_history = KeyHistory { first: index as u32, last: index as u32, records: 1, bytes };
            let number = known.unwrap_or(new);
            match known {
                None => self.histories.push(new_history),
                Some(known) => {
                    let history = &mut self.histories[known as usize];
                    // Start a new history if this record sets or removes the key. Also start one if the previous record
                    // removed the key: a replay begins without the key, so it needs no removal.
                    if entry.class != EffectClassTag::Changes
                        || entries[history.last as usize].class == EffectClassTag::Removes
                    {
                        *history = new_history;
                    } else {
                        entries[history.last as usize].next_in_history = index as u32;
                        *history = KeyHistory {
                            first: history.first,
                            last: index as u32,
                            records: history.records + 1,
                            bytes: history.bytes + bytes,
                        };
                    }
                }
            }
            entries[index].history = number;
        }
    }

    fn compact_histories(
        &self,
        rebuilder: &mut dyn HistoryRebuilder,
        slot: SlotId,
        entries: &[ClassifiedRecord<'_>],
        out: &mut Vec<u8>,
    ) -> Result<u64, String> {
        let mut written = 0;
        for (index, entry) in entries.iter().enumerate() {
            let history = self.histories[entry.history as usize];
            let index = index as u32;
            if index < history.first || entries[history.last as usize].class == EffectClassTag::Removes {
                continue;
            }
            let short = history.records <= VERBATIM_RECORDS_MAX && history.bytes <= VERBATIM_BYTES_MAX;
            if history.records == 1 || short && self.copies_short_histories {
                copy_record(entry, out);
                written += 1;
            } else if index == history.last {
                let mut at = history.first;
                let mut links = std::iter::from_fn(|| {
                    let entry = entries.get(at as usize)?;
                    at = entry.next_in_history;
                    Some(entry.record())
                });
                written += rebuild_records(rebuilder, slot, &mut links, entry.record().header, out)?;
            }
        }
        Ok(written)
    }

    // ---- the table of keys ---------------------------------------------------------------------------------------

    /// Empties the hash table, and makes it large enough for this many keys.
    fn reset_table(&mut self, keys: usize) {
        let cells = (keys * 2).next_power_of_two().max(64);
        if self.cells.len() < cells || self.cells.len() > cells.saturating_mul(1024) {
            self.cells = vec![KeyCell::default(); cells];
            self.generation = 0;
        }
        self.clear_table();
    }

    fn clear_table(&mut self) {
        self.generation = self.generation.wrapping_add(1);
        if self.generation == 0 {
            self.cells.fill(KeyCell::default());
            self.generation = 1;
        }
    }

    /// Looks up the key of `entry` in the hash table. Returns `Ok(stored index)` if the key exists, or else
    /// `Err(position of a free cell)`. `same(index)` must return true if a stored index belongs to this key.
    #[inline]
    fn find_key(&self, entry: &ClassifiedRecord<'_>, same: impl Fn(u32) -> bool) -> Result<u32, usize> {
        let mask = self.cells.len() - 1;
        let mut at = entry.hash as usize & mask;
        loop {
            let cell = self.cells[at];
            if cell.generation != self.generation {
                return Err(at);
            }
            if cell.hash == entry.hash && same(cell.index) {
                return Ok(cell.index);
            }
            at = (at + 1) & mask;
        }
    }

    #[inline]
    fn has_key(&self, entries: &[ClassifiedRecord<'_>], entry: &ClassifiedRecord<'_>) -> bool {
        self.find_key(entry, |index| entries[index as usize].has_same_key(entry)).is_ok()
    }

    /// Looks up the key of `entry`, and returns its stored index. If the key is missing, stores the index `new` and
    /// returns `None`. To compare keys, `entry_of` converts a stored index to a position in `entries`.
    #[inline]
    fn find_or_insert(
        &mut self,
        entries: &[ClassifiedRecord<'_>],
        entry: &ClassifiedRecord<'_>,
        new: u32,
        entry_of: impl Fn(u32) -> u32,
    ) -> Option<u32> {
        match self.find_key(entry, |index| entries[entry_of(index) as usize].has_same_key(entry)) {
            Ok(index) => Some(index),
            Err(at) => {
                self.cells[at] = KeyCell { generation: self.generation, hash: entry.hash, index: new };
                None
            }
        }
    }

    #[inline]
    fn find_or_insert_history(
        &mut self,
        entries: &[ClassifiedRecord<'_>],
        entry: &ClassifiedRecord<'_>,
        new: u32,
    ) -> Option<u32> {
        let histories = std::mem::take(&mut self.histories);
        let found = self.find_or_insert(entries, entry, new, |index| histories[index as usize].last);
        self.histories = histories;
        found
    }
}

impl<'a> ClassifiedRecord<'a> {
    fn record(&self) -> Record<'a> {
        record::read_trusted(self.raw).0
    }

    fn time_ms(&self) -> u64 {
        self.record().header.time_ms
    }

    #[inline]
    fn has_same_key(&self, other: &ClassifiedRecord<'_>) -> bool {
        self.key == other.key && self.database == other.database
    }
}

/// Counts the records before the first record with `time_ms >= keep_from_ms`. Compaction may drop or replace only these
/// records.
fn count_compactable(entries: &[ClassifiedRecord<'_>], keep_from_ms: u64) -> usize {
    if keep_from_ms == u64::MAX {
        return entries.len();
    }
    entries.iter().position(|entry| entry.time_ms() >= keep_from_ms).unwrap_or(entries.len())
}

/// Appends a record to `out`, in the form that slot logs need: with epoch 0, and with 0 as `parts_after`.
#[inline]
fn copy_record(entry: &ClassifiedRecord<'_>, out: &mut Vec<u8>) {
    let begin = out.len();
    let parts_after = u32::from_le_bytes([entry.raw[28], entry.raw[29], entry.raw[30], entry.raw[31]]);
    if parts_after == 0 {
        out.extend_from_slice(entry.raw);
        if entry.epoch != 0 {
            record::change_epoch(&mut out[begin..], entry.epoch, 0);
        }
    } else {
        let Record { header, effect } = entry.record();
        out.resize(begin + entry.raw.len(), 0);
        record::write_encoded(&mut out[begin..], RecordHeader { parts_after: 0, ..header }, effect, 0);
    }
}

/// Writes the commands of the rebuilder as records, with the sequence number and time of `last`.
fn rebuild_records(
    rebuilder: &mut dyn HistoryRebuilder,
    slot: SlotId,
    records: &mut dyn Iterator<Item = Record<'_>>,
    last: RecordHeader,
    out: &mut Vec<u8>,
) -> Result<u64, String> {
    let (mut written, mut is_too_long) = (0, false);
    rebuilder.rebuild(slot, records, &mut |database, arguments| {
        let effect_bytes = record::effect_bytes(arguments);
        if effect_bytes > record::EFFECT_BYTES_MAX {
            is_too_long = true;
            return;
        }
        let at = out.len();
        out.resize(at + record::record_bytes(effect_bytes), 0);
        record::write(&mut out[at..], RecordHeader { database, parts_after: 0, ..last }, arguments, effect_bytes, 0);
        written += 1;
    })?;
    if is_too_long { Err("a rebuilt command is too long for a record".to_owned()) } else { Ok(written) }
}

#[cfg(test)]
mod tests {
    use super::super::test_commands::{self, TestCommands, TestKeys};
    use super::*;
    use cairn_base::random::Rng;

    fn slot() -> SlotId {
        SlotId::new(7).unwrap()
    }

    fn compactor() -> Compactor {
        Compactor::new(KeyHasher::from_seed(1, 2))
    }

    /// Returns random records with epoch 9. Their sequence numbers start at 1. Their times are not always in order.
    fn history(rng: &mut Rng, count: u64, whole_slot_share: u64) -> Vec<Vec<u8>> {
        (1..=count)
            .map(|sequence| {
                let command = test_commands::random_command(rng, whole_slot_share);
                let arguments: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
                let time_ms = 1000 + sequence * 10 - rng.below(30);
                let header = test_commands::effect_header(slot(), rng.below(2) as u16, sequence, time_ms);
                test_commands::encode_record(RecordHeader { parts_after: rng.below(2) as u32, ..header }, &arguments, 9)
            })
            .collect()
    }

    fn raw(records: &[Vec<u8>]) -> impl Iterator<Item = RawRecord<'_>> {
        records.iter().map(|record| (record.as_slice(), 9))
    }

    fn decoded(records: &[Vec<u8>]) -> Vec<Record<'_>> {
        records.iter().map(|record| record::read_trusted(record).0).collect()
    }

    fn state_at<'a>(records: impl IntoIterator<Item = Record<'a>>, time_ms: u64) -> TestKeys {
        let mut state = TestKeys::new();
        for record in records {
            if record.header.time_ms <= time_ms {
                test_commands::apply(&mut state, record);
            }
        }
        state
    }

    fn state<'a>(records: impl IntoIterator<Item = Record<'a>>) -> TestKeys {
        state_at(records, u64::MAX)
    }

    fn encoded_record(sequence: u64, arguments: &[&[u8]]) -> Vec<u8> {
        test_commands::encode_record(test_commands::effect_header(slot(), 0, sequence, 1000 + sequence), arguments, 9)
    }

    fn kept_sequences(records: &[Vec<u8>]) -> Vec<u64> {
        let mut out = Vec::new();
        let stats = compactor().drop_superseded(&TestCommands, raw(records), u64::MAX, &mut out);
        let left = test_commands::decode_records(&out);
        assert_eq!(stats.records, left.len() as u64);
        left.iter().map(|record| record.header.sequence).collect()
    }

    #[test]
    fn superseded_records_are_dropped() {
        let run = [
            encoded_record(1, &[b"SET", b"a", b"1"]),
            encoded_record(2, &[b"APPEND", b"a", b"2"]),
            encoded_record(3, &[b"SET", b"b", b"1"]),
            encoded_record(4, &[b"DEL", b"a"]),
            encoded_record(5, &[b"APPEND", b"b", b"2"]),
            encoded_record(6, &[b"APPEND", b"a", b"3"]),
        ];
        assert_eq!(kept_sequences(&run), [3, 4, 5, 6]);
    }

    #[test]
    fn a_whole_slot_record_protects_the_records_before_it() {
        let run = [
            encoded_record(1, &[b"SET", b"a", b"0"]),
            encoded_record(2, &[b"SET", b"a", b"1"]),
            encoded_record(3, &[b"RENAME", b"a", b"b"]),
            encoded_record(4, &[b"SET", b"a", b"2"]),
            encoded_record(5, &[b"SET", b"a", b"3"]),
        ];
        assert_eq!(kept_sequences(&run), [2, 3, 5]);
    }

    #[test]
    fn dropping_records_keeps_the_state() {
        let mut compactor = compactor();
        for seed in 0..600 {
            let mut rng = Rng::from_seed(seed);
            let records = history(&mut rng, 60, seed % 3 * 15);
            let (below, run) = records.split_at(rng.below(30) as usize);
            let mut out = Vec::new();
            let keep_from_ms = if seed % 2 == 0 { u64::MAX } else { 1000 + rng.below(700) };
            let stats = compactor.drop_superseded(&TestCommands, raw(run), keep_from_ms, &mut out);
            let left = test_commands::decode_records(&out);
            assert_eq!(stats.records, left.len() as u64);
            assert!(left.iter().all(|record| record.header.parts_after == 0));
            let whole = || decoded(below).into_iter().chain(left.iter().copied());
            assert_eq!(state(whole()), state(decoded(&records)), "seed {seed}");
            assert!(whole().is_sorted_by_key(|record| record.header.sequence));
            check_restorable_times(whole, &records, stats.restorable_from_ms, seed);
        }
    }

    /// Checks that the state can be restored for every time since `restorable_from_ms`.
    fn check_restorable_times<'a, I: Iterator<Item = Record<'a>>>(
        left: impl Fn() -> I,
        records: &[Vec<u8>],
        restorable_from_ms: u64,
        seed: u64,
    ) {
        for time_ms in restorable_from_ms..1700 {
            let expected = state_at(decoded(records), time_ms);
            assert_eq!(state_at(left(), time_ms), expected, "seed {seed} at {time_ms}");
        }
    }

    #[test]
    fn compaction_keeps_the_state() {
        let mut compactor = compactor();
        for seed in 0..600 {
            let mut rng = Rng::from_seed(seed);
            let records = history(&mut rng, 80, seed % 3 * 20);
            let mut out = b"before".to_vec();
            let keep_from_ms = if seed % 2 == 0 { 1000 + rng.below(700) } else { u64::MAX };
            compactor.copies_short_histories = seed % 5 != 0;
            let stats = compactor
                .compact(&TestCommands, &mut TestCommands, slot(), raw(&records), keep_from_ms, &mut out)
                .unwrap();
            let left = test_commands::decode_records(&out[6..]);
            assert_eq!(stats.records, left.len() as u64);
            assert_eq!(state(left.iter().copied()), state(decoded(&records)), "seed {seed}");
            assert!(left.is_sorted_by_key(|record| record.header.sequence), "seed {seed}");
            if keep_from_ms == u64::MAX {
                let keys = state(decoded(&records)).len();
                assert!(left.len() <= keys * VERBATIM_RECORDS_MAX as usize, "{} for {keys}", left.len());
            }
            check_restorable_times(|| left.iter().copied(), &records, stats.restorable_from_ms, seed);
        }
    }

    #[test]
    fn short_histories_are_copied_and_long_ones_rebuilt() {
        let long = vec![b'x'; 600];
        let records = [
            encoded_record(1, &[b"SET", b"gone", b"1"]),
            encoded_record(2, &[b"SET", b"alone", b"0"]),
            encoded_record(3, &[b"APPEND", b"short", b"1"]),
            encoded_record(4, &[b"APPEND", b"large", &long]),
            encoded_record(5, &[b"SET", b"alone", b"1"]),
            encoded_record(6, &[b"APPEND", b"short", b"2"]),
            encoded_record(7, &[b"APPEND", b"large", &long]),
            encoded_record(8, &[b"DEL", b"gone"]),
            encoded_record(9, &[b"DEL", b"again"]),
            encoded_record(10, &[b"APPEND", b"again", b"1"]),
        ];
        let mut out = Vec::new();
        compactor().compact(&TestCommands, &mut TestCommands, slot(), raw(&records), u64::MAX, &mut out).unwrap();
        let left: Vec<(u64, u64)> = test_commands::decode_records(&out)
            .iter()
            .map(|record| (record.header.sequence, record.header.time_ms))
            .collect();
        assert_eq!(left, [3, 5, 6, 7, 10].map(|sequence| (sequence, 1000 + sequence)));
    }

    #[test]
    fn a_failed_compaction_changes_nothing() {
        let records = [encoded_record(1, &[b"SET", b"a", b"1"]), encoded_record(2, &[b"BROKEN"])];
        let mut out = b"before".to_vec();
        let outcome = compactor().compact(&TestCommands, &mut TestCommands, slot(), raw(&records), u64::MAX, &mut out);
        assert_eq!(outcome, Err("an unknown command".to_owned()));
        assert_eq!(out, b"before");
    }
}

//! Changes for the journal: a change of one slot, or all changes of a transaction.

use bytes::Bytes;

use super::record::{self, EncodedEffect, OwnedEffect, Record, RecordHeader, RecordKind};
use super::replication::LogWrite;
use cairn_base::key_slot::SlotId;
use cairn_base::pieces::Pieces;

/// One effect on one slot.
#[derive(Clone, Copy, Debug)]
pub struct SlotChange<'a> {
    pub slot: SlotId,
    pub database: u16,
    /// Sequence number of this change: one more than the previous change of the slot.
    pub sequence: u64,
    pub time_ms: u64,
    /// The effect: the command and its arguments.
    pub arguments: &'a [&'a [u8]],
}

impl SlotChange<'_> {
    #[inline]
    pub(super) fn header(&self, parts_after: u32) -> RecordHeader {
        RecordHeader {
            kind: RecordKind::Effect,
            slot: Some(self.slot),
            database: self.database,
            sequence: self.sequence,
            time_ms: self.time_ms,
            parts_after,
        }
    }
}

/// The changes of one transaction, in the order of execution, with encoded effects. Can be cleared and used again.
#[derive(Debug, Default)]
pub struct TransactionBuffer {
    /// The header of each part, and the length of its effect.
    parts: Vec<(RecordHeader, usize)>,
    effects: Pieces,
    record_bytes: usize,
}

impl TransactionBuffer {
    pub fn push(&mut self, change: &SlotChange<'_>) {
        let (effects, effect_bytes) = (self.effects.open(), record::effect_bytes(change.arguments));
        let start = effects.len();
        effects.resize(start + effect_bytes, 0);
        record::write_effect(&mut effects[start..], change.arguments);
        self.end_part(change, effect_bytes);
    }

    /// Like [`TransactionBuffer::push`], with a copy of `effect` in place of the arguments of `change`.
    pub fn push_encoded(&mut self, change: &SlotChange<'_>, effect: EncodedEffect<'_>) {
        self.effects.open().extend_from_slice(effect.bytes());
        self.end_part(change, effect.bytes().len());
    }

    /// Like [`TransactionBuffer::push_encoded`], but without a copy.
    pub fn push_owned(&mut self, change: &SlotChange<'_>, effect: OwnedEffect) {
        self.end_part(change, effect.view().bytes().len());
        self.effects.push(effect.into_bytes());
    }

    fn end_part(&mut self, change: &SlotChange<'_>, effect_bytes: usize) {
        self.parts.push((change.header(0), effect_bytes));
        self.record_bytes += record::record_bytes(effect_bytes);
    }

    /// See [`Pieces::close_if_full`].
    #[inline]
    pub fn store_full_piece(&mut self, store: impl FnOnce(Vec<u8>) -> Bytes) {
        self.effects.close_if_full(store);
    }

    /// Appends the changes of `other`.
    pub fn extend(&mut self, other: &TransactionBuffer) {
        self.effects.extend(&other.effects);
        self.parts.extend_from_slice(&other.parts);
        self.record_bytes += other.record_bytes;
    }

    pub fn len(&self) -> usize {
        self.parts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Describes the append of this transaction, which must not be empty.
    pub fn log_write(&self) -> LogWrite {
        let RecordHeader { slot, sequence, .. } = self.parts[0].0;
        LogWrite { slot: slot.expect("each change has a slot"), sequence, records: self.parts.len() as u64 }
    }

    /// Sets the time of all parts.
    pub fn set_time(&mut self, time_ms: u64) {
        self.parts.iter_mut().for_each(|(header, _)| header.time_ms = time_ms);
    }

    /// Returns all parts as records.
    pub fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let (mut pieces, mut rest) = (self.effects.iter(), &[][..]);
        self.parts.iter().map(move |(header, length)| {
            if rest.is_empty() {
                rest = pieces.next().expect("each part has an effect");
            }
            let effect = rest.split_off(..*length).expect("an effect is in one piece");
            Record { header: *header, effect: EncodedEffect(effect) }
        })
    }

    /// Returns the total length of the records in the journal, in bytes.
    pub fn bytes(&self) -> usize {
        self.record_bytes
    }

    pub fn clear(&mut self) {
        self.parts.clear();
        self.effects.clear();
        self.record_bytes = 0;
    }

    /// Writes all parts as records. `into` must have at least `bytes()` bytes.
    pub(super) fn write(&self, into: &mut [u8], epoch: u64) {
        let mut at = 0;
        for (index, Record { header, effect }) in self.records().enumerate() {
            let header = RecordHeader { parts_after: (self.parts.len() - 1 - index) as u32, ..header };
            record::write_encoded(&mut into[at..], header, effect, epoch);
            at += record::record_bytes(effect.bytes().len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::RecordReadResult;
    use super::*;

    #[test]
    fn parts_are_written_one_behind_the_other() {
        let mut parts = TransactionBuffer::default();
        for _ in 0..2 {
            parts.clear();
            for number in 0..3u16 {
                let slot = SlotId::new(number * 7).unwrap();
                let value = vec![b'v'; usize::from(number) * 5];
                parts.push(&SlotChange {
                    slot,
                    database: 1,
                    sequence: 9,
                    time_ms: 4,
                    arguments: &[b"SET", b"k", &value],
                });
            }
        }
        let mut bytes = vec![0xee; parts.bytes()];
        parts.write(&mut bytes, 5);
        let mut rest = &bytes[..];
        for number in 0..3u16 {
            let RecordReadResult::Valid(record, total) = record::read(rest, 5) else { panic!("part {number}") };
            assert_eq!(record.header.parts_after, u32::from(2 - number));
            assert_eq!(record.header.slot, SlotId::new(number * 7));
            assert_eq!(record.effect.arguments().nth(2).unwrap().len(), usize::from(number) * 5);
            rest = &rest[total..];
        }
        assert!(rest.is_empty() && parts.len() == 3);
    }
}

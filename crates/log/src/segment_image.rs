//! Builds the bytes of journal segments, for tests of recovery.

use super::record::{self, RecordKind};
use super::segment::{SEGMENT_HEADER_BYTES, SegmentHeader, segment_file_name};
use super::simulated_disk::SimulatedDisk;
use cairn_base::key_slot::SlotId;

/// The bytes of a segment.
pub struct SegmentImage {
    pub number: u64,
    pub bytes: Vec<u8>,
}

impl SegmentImage {
    pub fn new(number: u64, lane: u32, previous: u64) -> SegmentImage {
        let mut bytes = vec![0; SEGMENT_HEADER_BYTES];
        SegmentHeader { lane, number, previous, time_ms: 1 }.write(&mut bytes);
        SegmentImage { number, bytes }
    }

    pub fn add_record(
        &mut self,
        kind: RecordKind,
        slot: Option<SlotId>,
        sequence: u64,
        parts_after: u32,
        arguments: &[&[u8]],
    ) {
        let at = self.bytes.len();
        let effect_bytes = record::effect_bytes(arguments);
        self.bytes.resize(at + record::record_bytes(effect_bytes), 0);
        let header = record::RecordHeader { kind, slot, database: 0, sequence, time_ms: 7, parts_after };
        record::write(&mut self.bytes[at..], header, arguments, effect_bytes, self.number);
    }

    /// Adds a part of a transaction. Returns its offset.
    pub fn add_part(&mut self, number: u16, sequence: u64, parts_after: u32) -> usize {
        let at = self.bytes.len();
        self.add_record(RecordKind::Effect, SlotId::new(number), sequence, parts_after, &[b"SET", b"key", b"value"]);
        at
    }

    pub fn add_change(&mut self, number: u16, sequence: u64) -> usize {
        self.add_part(number, sequence, 0)
    }

    /// Adds a `synced` record for all bytes so far.
    pub fn add_synced(&mut self) {
        self.add_synced_for(self.number, self.bytes.len());
    }

    pub fn add_synced_for(&mut self, segment: u64, offset: usize) {
        self.add_record(RecordKind::Synced, None, offset as u64, 0, &[format!("{segment:016x}").as_bytes()]);
    }

    pub fn add_sealed(&mut self, next: u64) -> usize {
        let at = self.bytes.len();
        self.add_record(RecordKind::Sealed, None, next, 0, &[b""]);
        at
    }

    /// Writes the segment to the disk, with zeros after it.
    pub fn write_to(&self, disk: &SimulatedDisk) {
        let mut bytes = self.bytes.clone();
        bytes.resize(bytes.len() + 1000, 0);
        disk.write_file(&segment_file_name(self.number), &bytes);
    }
}

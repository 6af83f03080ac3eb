//! A record: one effect on one slot, as bytes. `docs/disk-format.md` describes the format. Only this file reads and
//! writes it.
//!
//! ```text
//!  0  u32  length of the effect in bytes, without padding
//!  4  u32  checksum: CRC32 of the bytes from 8 to the end of the effect, xor the spread epoch
//!  8  u64  sequence number in the slot
//! 16  u48  Unix time in milliseconds
//! 22  u16  slot
//! 24  u16  database
//! 26  u8   kind
//! 27  u8   header check: makes the xor of all header bytes except the checksum zero
//! 28  u32  number of records that follow and belong to the same transaction
//! 32       effect, then zeros up to a multiple of 8
//! ```
//! All numbers are little-endian. An effect is a command: the number of its arguments, and then each argument with its
//! length before it. These numbers are LEB128.
//!
//! The epoch is the number of the journal segment that contains the record, or 0 in a slot log. `spread_epoch` maps it
//! to 32 bits, which are xored into the checksum. So the checksum is wrong if the record is from an earlier use of the
//! file. To move a record to another epoch, two xor operations are enough.

use std::fmt;

use bytes::Bytes;

use cairn_base::key_slot::SlotId;

pub const RECORD_HEADER_BYTES: usize = 32;
const ALIGNMENT: usize = 8;
/// Maximum length of an effect, in bytes.
pub const EFFECT_BYTES_MAX: usize = u32::MAX as usize - RECORD_HEADER_BYTES - ALIGNMENT;
/// Highest sequence number and highest segment number. A slot in memory has 7 bytes for a sequence number.
pub const NUMBER_MAX: u64 = (1 << 56) - 1;
/// Value of the slot field in records that belong to no slot.
const NO_SLOT: u16 = u16::MAX;
const CHECKSUM_OFFSET: usize = 4;
const CHECKSUM_START: usize = 8;
const HEADER_CHECK_OFFSET: usize = 27;

/// Kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RecordKind {
    /// A change of one slot.
    Effect = 0,
    /// Journal marker: a segment was durable up to an offset when this record was written. The effect field holds the
    /// segment number, and the sequence field holds the offset.
    Synced = 1,
    /// Only in the journal, as the last record of a segment. The sequence field is the number of the next segment in
    /// the lane.
    Sealed = 2,
    /// Only in a slot log: an effect that writes the value which its key already has. See `checkpoint/tiered_slots.rs`.
    Image = 3,
    /// Only in a summary: the keys of some images. See `summary.rs`.
    Keys = 4,
    /// Only in a summary: the two marks of a part of the slot log.
    Part = 5,
}

/// Header of a record, without the length and the checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    pub kind: RecordKind,
    /// `None` if this kind of record has no slot.
    pub slot: Option<SlotId>,
    pub database: u16,
    pub sequence: u64,
    pub time_ms: u64,
    /// Number of records that follow directly and belong to the same transaction.
    pub parts_after: u32,
}

impl RecordHeader {
    /// Returns the slot, or `None` if the record is not a change of a slot.
    #[inline]
    pub fn effect_slot(&self) -> Option<SlotId> {
        self.slot.filter(|_| self.kind == RecordKind::Effect)
    }
}

/// A record whose checksum and fields are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub header: RecordHeader,
    pub effect: EncodedEffect<'a>,
}

/// Result of reading a record at some position of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordReadResult<'a> {
    /// A valid record and its length in bytes, including padding.
    Valid(Record<'a>, usize),
    /// Only zeros: nothing was written here.
    Empty,
    Corrupt(RecordFault),
}

/// Reason why the bytes are not a valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordFault {
    /// The record is longer than the bytes that are left.
    Length,
    /// The header check is wrong.
    Header,
    /// The header check is right, but the checksum is wrong. Contains the slot in the header.
    Checksum(Option<SlotId>),
    /// The checksum is right, but the fields are invalid. Another version or a bug wrote the record.
    Invalid,
}

impl fmt::Display for RecordFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecordFault::Length => write!(formatter, "the record is longer than the remaining bytes"),
            RecordFault::Header => write!(formatter, "the record's header is damaged"),
            RecordFault::Checksum(Some(slot)) => {
                write!(formatter, "bad checksum of a record of slot {}", slot.number())
            }
            RecordFault::Checksum(None) => write!(formatter, "bad checksum of a record"),
            RecordFault::Invalid => write!(formatter, "the record has a valid checksum but invalid fields"),
        }
    }
}

/// Returns the length in bytes of a record whose effect has `effect_bytes` bytes.
#[inline]
pub fn record_bytes(effect_bytes: usize) -> usize {
    (RECORD_HEADER_BYTES + effect_bytes).next_multiple_of(ALIGNMENT)
}

/// Returns the length in bytes of the effect with these arguments.
#[inline]
pub fn effect_bytes(arguments: &[&[u8]]) -> usize {
    let number = |value: usize| (usize::BITS - (value | 1).leading_zeros()).div_ceil(7) as usize;
    number(arguments.len()) + arguments.iter().map(|argument| number(argument.len()) + argument.len()).sum::<usize>()
}

/// Maps an epoch to 32 bits. Epochs with different lower 32 bits get different values.
#[inline]
fn spread_epoch(epoch: u64) -> u32 {
    (epoch as u32).wrapping_mul(0x9e37_79b1)
}

/// Writes a record to the start of `into`. The length of the record is `record_bytes(effect_bytes)`.
///
/// # Panics
/// If `into` is shorter than the record, or if `effect_bytes` differs from [`effect_bytes`] of `arguments`.
#[inline]
pub fn write(into: &mut [u8], header: RecordHeader, arguments: &[&[u8]], effect_bytes: usize, epoch: u64) {
    let end = RECORD_HEADER_BYTES + effect_bytes;
    let into = &mut into[..record_bytes(effect_bytes)];
    write_effect(&mut into[RECORD_HEADER_BYTES..end], arguments);
    into[end..].fill(0);
    write_header(into, header, effect_bytes, epoch);
}

/// Appends a record in the format of a slot log.
#[inline]
pub fn append(out: &mut Vec<u8>, header: RecordHeader, arguments: &[&[u8]]) {
    let (at, effect_bytes) = (out.len(), effect_bytes(arguments));
    out.resize(at + record_bytes(effect_bytes), 0);
    write(&mut out[at..], header, arguments, effect_bytes, 0);
}

/// Encodes the arguments of a command as an effect.
///
/// # Panics
/// If the length of `into` differs from [`effect_bytes`] of `arguments`.
#[inline]
pub fn write_effect(into: &mut [u8], arguments: &[&[u8]]) {
    let mut at = 0;
    let put_number = |into: &mut [u8], mut value: usize, at: &mut usize| {
        while value >= 0x80 {
            into[*at] = value as u8 | 0x80;
            value >>= 7;
            *at += 1;
        }
        into[*at] = value as u8;
        *at += 1;
    };
    put_number(into, arguments.len(), &mut at);
    for argument in arguments {
        put_number(into, argument.len(), &mut at);
        into[at..at + argument.len()].copy_from_slice(argument);
        at += argument.len();
    }
    assert_eq!(at, into.len(), "the buffer has another length than the effect");
}

/// Writes a record whose effect is already encoded.
pub fn write_encoded(into: &mut [u8], header: RecordHeader, effect: EncodedEffect<'_>, epoch: u64) {
    let end = RECORD_HEADER_BYTES + effect.0.len();
    let into = &mut into[..record_bytes(effect.0.len())];
    into[RECORD_HEADER_BYTES..end].copy_from_slice(effect.0);
    into[end..].fill(0);
    write_header(into, header, effect.0.len(), epoch);
}

#[inline]
fn write_header(into: &mut [u8], header: RecordHeader, effect_bytes: usize, epoch: u64) {
    write_fields(into, header, effect_bytes);
    let sum = crc32fast::hash(&into[CHECKSUM_START..RECORD_HEADER_BYTES + effect_bytes]);
    into[CHECKSUM_OFFSET..8].copy_from_slice(&(sum ^ spread_epoch(epoch)).to_le_bytes());
}

/// Writes all fields of a header except the checksum.
#[inline(always)]
fn write_fields(into: &mut [u8], header: RecordHeader, effect_bytes: usize) {
    let slot = header.slot.map_or(NO_SLOT, SlotId::number);
    into[0..4].copy_from_slice(&(effect_bytes as u32).to_le_bytes());
    into[8..16].copy_from_slice(&header.sequence.to_le_bytes());
    let time_and_slot = header.time_ms & 0xffff_ffff_ffff | u64::from(slot) << 48;
    into[16..24].copy_from_slice(&time_and_slot.to_le_bytes());
    let rest = u64::from(header.database) | u64::from(header.kind as u8) << 16 | u64::from(header.parts_after) << 32;
    let check = xor_bytes(u64::from(effect_bytes as u32) ^ header.sequence ^ time_and_slot ^ rest);
    into[24..32].copy_from_slice(&(rest | u64::from(check) << 24).to_le_bytes());
}

/// Gives a record of epoch 0 another sequence number and time. `raw` begins with a record whose header is valid.
/// Returns the length of the record.
pub fn renumber(raw: &mut [u8], sequence: u64, time_ms: u64) -> usize {
    let (Record { header, effect }, length) = read_trusted(raw);
    let effect_bytes = effect.0.len();
    write_header(raw, RecordHeader { sequence, time_ms, ..header }, effect_bytes, 0);
    length
}

/// Returns the header that the valid record `raw` has in a slot log: with epoch 0, and with 0 as `parts_after`.
pub fn slot_log_header(raw: &[u8]) -> [u8; RECORD_HEADER_BYTES] {
    let (Record { header, effect }, _) = read_trusted(raw);
    let mut into = [0; RECORD_HEADER_BYTES];
    write_fields(&mut into, RecordHeader { parts_after: 0, ..header }, effect.0.len());
    let mut sum = crc32fast::Hasher::new();
    sum.update(&into[CHECKSUM_START..]);
    sum.update(effect.0);
    into[CHECKSUM_OFFSET..8].copy_from_slice(&sum.finalize().to_le_bytes());
    into
}

/// Returns the xor of the eight bytes of a word.
#[inline]
fn xor_bytes(word: u64) -> u8 {
    let word = word ^ word >> 32;
    let word = word ^ word >> 16;
    (word ^ word >> 8) as u8
}

/// Changes the checksum of a record for another epoch.
#[inline]
pub fn change_epoch(record: &mut [u8], from: u64, to: u64) {
    let sum = u32::from_le_bytes(array_at(record, CHECKSUM_OFFSET)) ^ spread_epoch(from) ^ spread_epoch(to);
    record[CHECKSUM_OFFSET..8].copy_from_slice(&sum.to_le_bytes());
}

#[inline]
fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut number = [0; N];
    number.copy_from_slice(&bytes[at..at + N]);
    number
}

/// Reads the record at the start of `bytes` and checks all of it.
#[inline]
pub fn read(bytes: &[u8], epoch: u64) -> RecordReadResult<'_> {
    if bytes.len() < RECORD_HEADER_BYTES {
        return if bytes.iter().all(|byte| *byte == 0) {
            RecordReadResult::Empty
        } else {
            RecordReadResult::Corrupt(RecordFault::Length)
        };
    }
    if bytes[..RECORD_HEADER_BYTES] == [0; RECORD_HEADER_BYTES] {
        return RecordReadResult::Empty;
    }
    let fields = HeaderFields::at(bytes);
    if fields.check() != 0 {
        return RecordReadResult::Corrupt(RecordFault::Header);
    }
    let effect_end = RECORD_HEADER_BYTES + fields.effect_bytes;
    let total = record_bytes(fields.effect_bytes);
    if total > bytes.len() {
        return RecordReadResult::Corrupt(RecordFault::Length);
    }
    let sum = crc32fast::hash(&bytes[CHECKSUM_START..effect_end]);
    if sum ^ spread_epoch(epoch) != u32::from_le_bytes(array_at(bytes, CHECKSUM_OFFSET)) {
        return RecordReadResult::Corrupt(RecordFault::Checksum(SlotId::in_log(fields.slot())));
    }
    let Some(header) = fields.header() else { return RecordReadResult::Corrupt(RecordFault::Invalid) };
    let effect = EncodedEffect(&bytes[RECORD_HEADER_BYTES..effect_end]);
    if header.slot.is_some() && !effect.is_valid() {
        return RecordReadResult::Corrupt(RecordFault::Invalid);
    }
    RecordReadResult::Valid(Record { header, effect }, total)
}

/// Reads a record that this process has written or checked before. Does not compute the checksum.
///
/// # Panics
/// If `bytes` does not start with a record.
#[inline]
pub fn read_trusted(bytes: &[u8]) -> (Record<'_>, usize) {
    let fields = HeaderFields::at(bytes);
    let header = fields.header().expect("the record was checked before");
    let effect = EncodedEffect(&bytes[RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + fields.effect_bytes]);
    (Record { header, effect }, record_bytes(fields.effect_bytes))
}

/// Reads the header at the start of `bytes`. Returns it with the length of the whole record. Returns `None` if the
/// header check is wrong or a field is invalid. Ignores the checksum.
#[inline]
pub fn read_header(bytes: &[u8]) -> Option<(RecordHeader, usize)> {
    if bytes.len() < RECORD_HEADER_BYTES {
        return None;
    }
    let fields = HeaderFields::at(bytes);
    let header = if fields.check() == 0 { fields.header() } else { None };
    Some((header?, record_bytes(fields.effect_bytes)))
}

/// The words of a header as they are in the log.
struct HeaderFields {
    effect_bytes: usize,
    sequence: u64,
    time_and_slot: u64,
    rest: u64,
}

impl HeaderFields {
    #[inline]
    fn at(bytes: &[u8]) -> HeaderFields {
        let [sequence, time_and_slot, rest] = [8, 16, 24].map(|at| u64::from_le_bytes(array_at(bytes, at)));
        HeaderFields { effect_bytes: u32::from_le_bytes(array_at(bytes, 0)) as usize, sequence, time_and_slot, rest }
    }

    /// Returns the xor of all header bytes except the checksum. In a valid header it is 0.
    #[inline]
    fn check(&self) -> u8 {
        xor_bytes(self.effect_bytes as u64 ^ self.sequence ^ self.time_and_slot ^ self.rest)
    }

    #[inline]
    fn slot(&self) -> u16 {
        (self.time_and_slot >> 48) as u16
    }

    /// Decodes the header. Returns `None` for an unknown kind, a slot field that is wrong for the kind, or a sequence
    /// number above `NUMBER_MAX`.
    #[inline]
    fn header(&self) -> Option<RecordHeader> {
        let slot = SlotId::in_log(self.slot());
        let kind = match (self.rest >> 16) as u8 {
            0 if slot.is_some() => RecordKind::Effect,
            1 if self.slot() == NO_SLOT => RecordKind::Synced,
            2 if self.slot() == NO_SLOT => RecordKind::Sealed,
            3 if slot.is_some() => RecordKind::Image,
            4 if slot.is_some() => RecordKind::Keys,
            5 if slot.is_some() => RecordKind::Part,
            _ => return None,
        };
        if self.sequence > NUMBER_MAX {
            return None;
        }
        Some(RecordHeader {
            kind,
            slot,
            database: self.rest as u16,
            sequence: self.sequence,
            time_ms: self.time_and_slot & 0xffff_ffff_ffff,
            parts_after: (self.rest >> 32) as u32,
        })
    }
}

const _: () = assert!(HEADER_CHECK_OFFSET == 24 + 3, "the header check is the fourth byte of the last word");

/// A command as bytes. The bytes in a [`Record`] are valid and need no further checks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct EncodedEffect<'a>(pub(super) &'a [u8]);

impl<'a> EncodedEffect<'a> {
    /// Returns the encoded bytes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Returns the number of arguments, including the name of the command.
    pub fn argument_count(self) -> usize {
        take_leb128(&mut { self.0 }).unwrap_or(0)
    }

    /// Returns the arguments. The first one is the name of the command.
    #[inline]
    pub fn arguments(self) -> EffectArguments<'a> {
        let mut rest = self.0;
        let left = take_leb128(&mut rest).unwrap_or(0);
        EffectArguments { rest, remaining: left }
    }

    fn is_valid(self) -> bool {
        let mut rest = self.0;
        let Some(count) = take_leb128(&mut rest) else { return false };
        for _ in 0..count {
            match take_leb128(&mut rest) {
                Some(len) if len <= rest.len() => rest = &rest[len..],
                _ => return false,
            }
        }
        count > 0 && rest.is_empty()
    }
}

/// An encoded effect that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedEffect(Bytes);

impl OwnedEffect {
    pub fn new(arguments: &[&[u8]]) -> OwnedEffect {
        let mut bytes = vec![0; effect_bytes(arguments)].into_boxed_slice();
        write_effect(&mut bytes, arguments);
        OwnedEffect(bytes.into())
    }

    /// `bytes` must be the bytes of an encoded effect.
    pub fn from_bytes(bytes: Bytes) -> OwnedEffect {
        OwnedEffect(bytes)
    }

    pub fn view(&self) -> EncodedEffect<'_> {
        EncodedEffect(&self.0)
    }

    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

impl fmt::Debug for EncodedEffect<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.arguments().map(String::from_utf8_lossy)).finish()
    }
}

/// Iterator over the arguments of an effect.
#[derive(Clone, Debug)]
pub struct EffectArguments<'a> {
    rest: &'a [u8],
    remaining: usize,
}

impl<'a> Iterator for EffectArguments<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.remaining = self.remaining.checked_sub(1)?;
        let len = take_leb128(&mut self.rest)?;
        let (argument, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(argument)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        // Every argument takes at least one byte. So this limit is correct, even if the number of arguments is invalid.
        (0, Some(self.remaining.min(self.rest.len())))
    }
}

/// Reads a LEB128 number from the start of `bytes` and removes it.
#[inline]
fn take_leb128(bytes: &mut &[u8]) -> Option<usize> {
    let (mut value, mut shift) = (0u64, 0);
    loop {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value as usize);
        }
        shift += 7;
        if shift > 28 {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> RecordHeader {
        RecordHeader {
            kind: RecordKind::Effect,
            slot: SlotId::new(12_182),
            database: 3,
            sequence: 0x0002_0304_0506_0708,
            time_ms: 1_795_000_000_123,
            parts_after: 2,
        }
    }

    fn encoded_record(arguments: &[&[u8]], epoch: u64) -> Vec<u8> {
        let len = effect_bytes(arguments);
        let mut bytes = vec![0xaa; record_bytes(len)];
        write(&mut bytes, header(), arguments, len, epoch);
        bytes
    }

    #[test]
    fn bytes_match_the_format_document() {
        let bytes = encoded_record(&[b"SET", b"foo", b"bar"], 0);
        let time = 1_795_000_000_123u64.to_le_bytes();
        assert_eq!(bytes[..4], [13, 0, 0, 0]);
        assert_eq!(bytes[8..16], [8, 7, 6, 5, 4, 3, 2, 0]);
        assert_eq!(bytes[16..22], time[..6]);
        assert_eq!(bytes[22..24], 12_182u16.to_le_bytes());
        assert_eq!(bytes[24..27], [3, 0, 0]);
        assert_eq!(bytes[28..32], [2, 0, 0, 0]);
        assert_eq!(&bytes[32..], b"\x03\x03SET\x03foo\x03bar\0\0\0");
        let all_but_checksum = bytes[..4].iter().chain(&bytes[8..32]).fold(0, |xor, byte| xor ^ byte);
        assert_eq!(all_but_checksum, 0);
        assert_eq!(bytes[4..8], crc32fast::hash(&bytes[8..45]).to_le_bytes());
    }

    #[test]
    fn written_records_can_be_read() {
        let long = vec![b'x'; 100_000];
        for arguments in [&[&b"PING"[..]][..], &[b"SET", b"", &long], &[&b"a"[..]; 300]] {
            for epoch in [0, 1, 77, u64::from(u32::MAX)] {
                let mut bytes = encoded_record(arguments, epoch);
                bytes.extend([0; 40]);
                let RecordReadResult::Valid(record, total) = read(&bytes, epoch) else {
                    panic!("{:?}", read(&bytes, epoch))
                };
                assert_eq!((record.header, total + 40), (header(), bytes.len()));
                assert_eq!(record.effect.arguments().collect::<Vec<_>>(), arguments);
                assert_eq!(record.effect.argument_count(), arguments.len());
                assert_eq!(read(&bytes[total..], epoch), RecordReadResult::Empty);
                assert!(matches!(read(&bytes, epoch + 1), RecordReadResult::Corrupt(RecordFault::Checksum(_))));
                change_epoch(&mut bytes, epoch, 5);
                assert!(matches!(read(&bytes, 5), RecordReadResult::Valid(..)));
                assert!(!matches!(read(&bytes[..total - 1], 5), RecordReadResult::Valid(..)));
            }
        }
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let bytes = encoded_record(&[b"SET", b"foo", b"bar"], 9);
        let effect_end = RECORD_HEADER_BYTES + 13;
        for bit in 0..effect_end * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let reading = read(&flipped, 9);
            match bit / 8 {
                0..4 | 8..32 => assert_eq!(reading, RecordReadResult::Corrupt(RecordFault::Header), "{bit}"),
                // The header is valid, so the slot is known.
                _ => assert_eq!(reading, RecordReadResult::Corrupt(RecordFault::Checksum(header().slot)), "{bit}"),
            }
        }
    }

    #[test]
    fn effects_with_wrong_lengths_are_invalid() {
        for bytes in
            [&b""[..], b"\0", b"\x01", b"\x01\x05abc", b"\x02\x01a", b"\x01\x01ab", b"\xff\xff\xff\xff\xff\x01"]
        {
            assert!(!EncodedEffect(bytes).is_valid(), "{bytes:?}");
            EncodedEffect(bytes).arguments().for_each(drop);
        }
    }
}

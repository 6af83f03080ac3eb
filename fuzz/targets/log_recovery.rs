//! Fuzz target: the files of a log with arbitrary content: journal segments, the manifest, the tablespace and the stored
//! replication stream.
//!
//! For every input:
//! - Nothing panics, and no allocation is larger than [`ALLOCATION_BYTES_MAX`].
//! - A check of the log changes no file, and finds the same records and faults as opening it.
//! - Opening the journal twice gives the same records. The second time nothing is truncated.
//! - Reading a slot log twice gives the same records.
//!
//! The target writes valid checksums for most parts, because the fuzzer cannot guess them.
#![no_main]
#![allow(clippy::all, reason = "this file is older than the lint of the fuzz targets")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use cairn::base::key_slot::{SLOT_COUNT, SlotId};
use cairn::log::extents::Extent;
use cairn::log::journal_recovery::{ExpectedJournal, RecoveredJournal, RecoveryMode, recover_journal};
use cairn::log::manifest::{self, JournalBounds, SlotLog};
use cairn::log::record::{self, Record, RecordHeader, RecordKind};
use cairn::log::replication::{
    self, Databases, LogWrite, StoredStream, StreamFile, StreamHeader, StreamMark, StreamWrite, StreamWriter,
    WriteOrigin,
};
use cairn::log::segment::{self, SegmentHeader};
use cairn::log::slot_log_reader::SlotFault;
use cairn::log::slot_tailer::SlotTailer;
use cairn::log::storage::{Mapping, PageAccess, Storage, StorageFile};
use cairn::log::summary::StartItem;
use cairn::log::tablespace::{Tablespace, TablespaceVersion, tablespace_file_name};
use cairn::replication::ids::ReplicationIds;
use cairn::replication::resume::{self, LoadedLog};
use cairn::store::tiers::ColdKey;
use libfuzzer_sys::fuzz_target;
use memmap2::{MmapOptions, MmapRaw};

/// Address space of a journal segment or the manifest. Only written pages use memory.
const FILE_BYTES: usize = 1 << 20;
/// Address space of a tablespace file, which is mapped at its maximum length.
const TABLESPACE_FILE_BYTES: usize = 4 << 30;
/// Largest allocation that a correct run makes: the content of all files, or a table of all slots.
const ALLOCATION_BYTES_MAX: usize = 8 << 20;

/// Allocator that aborts the process if an allocation is larger than [`ALLOCATION_BYTES_MAX`].
struct LimitedAllocator;

// SAFETY: every call goes to the system allocator unchanged, or the process ends.
unsafe impl GlobalAlloc for LimitedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() > ALLOCATION_BYTES_MAX {
            std::process::abort();
        }
        // SAFETY: the caller keeps the contract of `GlobalAlloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller keeps the contract of `GlobalAlloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: LimitedAllocator = LimitedAllocator;

// ---- Files in memory ---------------------------------------------------------------------------------------------

/// A directory whose files are in memory.
#[derive(Default)]
struct MemoryStorage(Mutex<BTreeMap<String, Arc<Inode>>>);

struct Inode {
    bytes: MmapRaw,
    len: Mutex<usize>,
}

struct MemoryFile(Arc<Inode>);

impl MemoryStorage {
    fn put(&self, name: &str, bytes: &[u8]) {
        let capacity = if name.starts_with("slots-") { TABLESPACE_FILE_BYTES } else { FILE_BYTES };
        let memory = MmapOptions::new().len(capacity).no_reserve_swap().map_anon().unwrap();
        let inode = Inode { bytes: memory.into(), len: Mutex::default() };
        let file = MemoryFile(Arc::new(inode));
        file.write_at(bytes, 0).unwrap();
        self.0.lock().unwrap().insert(name.to_owned(), file.0);
    }

    /// Returns the names and the bytes of all files.
    fn content(&self) -> BTreeMap<String, Vec<u8>> {
        let files = self.0.lock().unwrap();
        let bytes = |inode: &Arc<Inode>| {
            let mut bytes = vec![0; *inode.len.lock().unwrap()];
            MemoryFile(inode.clone()).read_at(&mut bytes, 0).unwrap();
            bytes
        };
        files.iter().map(|(name, inode)| (name.clone(), bytes(inode))).collect()
    }
}

impl Storage for MemoryStorage {
    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        let files = self.0.lock().unwrap();
        let inode = files.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(MemoryFile(inode.clone())))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        self.put(name, &[]);
        self.open(name)
    }

    fn file_names(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().unwrap().keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.0.lock().unwrap();
        let inode = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), inode);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.lock().unwrap().remove(name).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    fn total_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

impl StorageFile for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(*self.0.len.lock().unwrap() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        *self.0.len.lock().unwrap() = len as usize;
        Ok(())
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        let end = at.checked_add(into.len() as u64).filter(|end| *end <= *self.0.len.lock().unwrap() as u64);
        end.ok_or(io::ErrorKind::UnexpectedEof)?;
        // SAFETY: the check above keeps the range within the file, and only one thread runs.
        unsafe { self.0.bytes.as_mut_ptr().add(at as usize).copy_to(into.as_mut_ptr(), into.len()) };
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        let end = at as usize + bytes.len();
        assert!(end <= self.0.bytes.len(), "the file is longer than its memory");
        // SAFETY: the check above keeps the range within the memory, and only one thread runs.
        unsafe { self.0.bytes.as_mut_ptr().add(at as usize).copy_from(bytes.as_ptr(), bytes.len()) };
        let mut len = self.0.len.lock().unwrap();
        *len = end.max(*len);
        Ok(())
    }

    fn write_back(&self, _: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn punch_hole(&self, _: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    fn disk_bytes(&self) -> io::Result<u64> {
        self.len()
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        fn populate(_: *mut u8, _: usize, _: PageAccess) -> io::Result<()> {
            Ok(())
        }
        if len > self.0.bytes.len() {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        // SAFETY: the memory has at least `len` bytes. It lives as long as the inode, and the mapping owns a reference
        // to the inode.
        Ok(unsafe { Mapping::new(self.0.bytes.as_mut_ptr(), len, populate, Box::new(self.0.clone())) })
    }
}

// ---- Files made from the input -----------------------------------------------------------------------------------

/// The rest of the input. After its end, every byte reads as 0.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    fn bytes(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Returns a small number in most cases, and sometimes any number.
    fn number(&mut self) -> u64 {
        match self.byte() {
            255 => u64::MAX - u64::from(self.byte()),
            254 => u64::from_le_bytes(std::array::from_fn(|_| self.byte())),
            small => u64::from(small),
        }
    }

    fn slot(&mut self) -> SlotId {
        SlotId::new(u16::from(self.byte() % 3) * 7000).unwrap()
    }
}

/// Appends a record with valid checksums.
fn put_record(input: &mut Input<'_>, kind: RecordKind, epoch: u64, out: &mut Vec<u8>) {
    let slot = (kind == RecordKind::Effect).then(|| input.slot());
    let (sequence, parts_after) = (input.number(), input.number() as u32);
    let segment = format!("{:016x}", input.byte());
    let arguments: &[&[u8]] = match kind {
        RecordKind::Effect => &[b"SET", input.bytes(1), {
            let len = input.byte();
            input.bytes(usize::from(len))
        }],
        RecordKind::Synced => &[segment.as_bytes()],
        _ => &[b""],
    };
    let header = RecordHeader { kind, slot, database: 0, sequence, time_ms: 1, parts_after };
    let effect_bytes = record::effect_bytes(arguments);
    let at = out.len();
    out.resize(at + record::record_bytes(effect_bytes), 0);
    record::write(&mut out[at..], header, arguments, effect_bytes, epoch);
}

/// Appends records, and between them zeros, arbitrary bytes, records of another epoch and flipped bits.
fn put_records(input: &mut Input<'_>, epoch: u64, out: &mut Vec<u8>) {
    for _ in 0..input.byte() % 24 {
        match input.byte() % 12 {
            0..=5 => put_record(input, RecordKind::Effect, epoch, out),
            6 => put_record(input, RecordKind::Synced, epoch, out),
            7 => put_record(input, RecordKind::Sealed, epoch, out),
            8 => out.resize(out.len() + usize::from(input.byte()) * 8, 0),
            9 => {
                let len = usize::from(input.byte());
                out.extend_from_slice(input.bytes(len));
            }
            10 => put_record(input, RecordKind::Effect, epoch ^ 1, out),
            _ => {
                // Flips a bit in one of the last 256 bytes.
                let (back, bit) = (usize::from(input.byte()), input.byte() % 8);
                if let Some(at) = out.len().checked_sub(back + 1) {
                    out[at] ^= 1 << bit;
                }
            }
        }
    }
}

fn put_segment(input: &mut Input<'_>, storage: &MemoryStorage) {
    let number = u64::from(input.byte() % 8);
    let mut bytes = vec![0; segment::SEGMENT_HEADER_BYTES];
    match input.byte() % 8 {
        0 => {}
        1 => bytes = input.bytes(segment::SEGMENT_HEADER_BYTES).to_vec(),
        choice => {
            let (lane, previous) = (u32::from(input.byte() % 3), u64::from(input.byte() % 8));
            let stored_number = if choice == 2 { input.number() } else { number };
            SegmentHeader { lane, number: stored_number, previous, time_ms: 1 }.write(&mut bytes);
        }
    }
    put_records(input, number, &mut bytes);
    storage.put(&segment::segment_file_name(number), &bytes);
}

/// Returns the header of a tablespace file. `docs/disk-format.md` describes it.
fn tablespace_header(number: u32) -> Vec<u8> {
    let mut header = vec![0; 4096];
    header[..8].copy_from_slice(b"CAIRNTBL");
    header[8..12].copy_from_slice(&1u32.to_le_bytes());
    header[12..16].copy_from_slice(&number.to_le_bytes());
    let sum = crc32(&header[..60]);
    header[60..64].copy_from_slice(&sum.to_le_bytes());
    header
}

fn crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

fn put_tablespace_file(input: &mut Input<'_>, storage: &MemoryStorage) {
    let number = u32::from(input.byte() % 2);
    let mut bytes = tablespace_header(number);
    if input.byte() % 8 == 0 {
        bytes[usize::from(input.byte() % 64)] ^= 1;
    }
    put_records(input, 0, &mut bytes);
    if input.byte() % 2 == 0 {
        bytes.resize(bytes.len().next_multiple_of(4096), 0);
    }
    storage.put(&tablespace_file_name(number), &bytes);
}

fn put_manifest(input: &mut Input<'_>, storage: &MemoryStorage) {
    let journal = JournalBounds {
        last_segment: u64::from(input.byte() % 9),
        heads: (0..input.byte() % 3).map(|_| u64::from(input.byte() % 8)).collect(),
        segment_ends: Vec::new(),
    };
    let mut slots = BTreeMap::new();
    for _ in 0..input.byte() % 4 {
        let extents = (0..input.byte() % 3).map(|_| Extent {
            file: u32::from(input.byte() % 3),
            start_units: input.number() as u32,
            units: input.number() as u32,
        });
        let extents = extents.collect();
        let log = SlotLog {
            extents,
            checksum: input.number() as u32,
            last_sequence: input.number(),
            bytes: input.number().wrapping_mul(8),
            records: input.number(),
            compacted_bytes: input.number().wrapping_mul(8),
            restorable_from_ms: 0,
            summary: None,
        };
        let covered = manifest::LogMark { bytes: input.number(), records: input.number(), checksum: 0 };
        let summary = slots.values().next().filter(|_| input.byte() % 4 == 0);
        let summary = summary.map(|log: &SlotLog| manifest::Summary { log: log.clone(), covered }.into());
        slots.insert(input.slot(), SlotLog { summary, ..log });
    }
    let entries = slots.iter().map(|(slot, log)| (*slot, log));
    let mut bytes = manifest::encode(input.number(), &journal, entries, &mut || ());
    for _ in 0..input.byte() % 4 {
        let (at, value) = (usize::from(input.byte()) * 2 % bytes.len(), input.byte());
        bytes[at] = value;
    }
    if input.byte() % 8 > 0
        && let Some(at) = bytes.len().checked_sub(4)
    {
        let sum = crc32(&bytes[..at]);
        bytes[at..].copy_from_slice(&sum.to_le_bytes());
    }
    storage.put(manifest::FILE_NAME, &bytes);
}

// ---- Checks ------------------------------------------------------------------------------------------------------

/// Returns the sequence number and the arguments of a record.
fn read_record(record: &Record<'_>) -> (u64, Vec<Vec<u8>>) {
    let arguments: Vec<Vec<u8>> = record.effect.arguments().map(<[u8]>::to_vec).collect();
    assert_eq!(arguments.len(), record.effect.argument_count());
    (record.header.sequence, arguments)
}

/// Returns the recovered records of all slots: slot, sequence number and arguments.
fn journal_records(journal: &RecoveredJournal) -> Vec<(u16, u64, Vec<Vec<u8>>)> {
    let slots = journal.index.slots();
    let of_slot = |slot: SlotId| {
        let records: Vec<_> = journal.index.records(slot).map(|record| read_record(&record)).collect();
        let is_damaged = journal.damaged_slots.iter().any(|damage| damage.slot == slot);
        let has_no_gap = records.is_sorted_by(|(one, _), (next, _)| one + 1 == *next);
        assert!(is_damaged || has_no_gap, "a record is missing in {slot:?}");
        records.into_iter().map(move |(sequence, arguments)| (slot.number(), sequence, arguments))
    };
    slots.flat_map(of_slot).collect()
}

/// Returns the records of a slot log up to the first fault, and the fault.
fn slot_log_records(version: &TablespaceVersion, slot: SlotId) -> (Vec<(u64, Vec<Vec<u8>>)>, Option<String>) {
    let mut buffer = Vec::new();
    let _ = version.visit_summarized::<SlotFault>(slot, &mut buffer, |item| {
        let (StartItem::Keys(record) | StartItem::Record(record, _)) = item;
        record.effect.arguments().for_each(|bytes| _ = ColdKey::decode(bytes));
        Ok(())
    });
    let records = match version.read_log(slot, &mut buffer) {
        Ok(records) => records,
        Err(fault) => return (Vec::new(), Some(fault.to_string())),
    };
    let mut read = Vec::new();
    for stored in records {
        match stored {
            Ok(stored) => read.push(read_record(&stored.record)),
            Err(fault) => return (read, Some(fault.to_string())),
        }
    }
    (read, None)
}

/// Stores a replication stream with the steps of the input in any order, overwrites some bytes, and resumes it.
fn resume_stream(input: &mut Input<'_>) {
    const LANES: usize = 2;
    let (storage, mut sequences) = (MemoryStorage::default(), vec![0; SLOT_COUNT]);
    let ids = match input.byte() % 8 {
        0 => input.bytes(100).to_vec(),
        _ => ReplicationIds::of_primary(&"a".repeat(40)).encode(),
    };
    let header = StreamHeader { blocks: 2, first_offset: input.number(), boot_id: vec![1], ids, ..Default::default() };
    let file = Arc::new(StreamFile::create(&storage, LANES).unwrap());
    let mut writer = StreamWriter::start(file.clone(), header, 0, &[], 0).unwrap();
    for _ in 0..input.byte() % 32 {
        let (lane, slot) = (usize::from(input.byte()) % LANES, input.slot());
        match input.byte() % 11 {
            0 => writer.write(&vec![1; usize::from(input.byte()).pow(2)]).unwrap(),
            1 => {
                file.lane(lane).close();
                writer.open(lane, 0, if input.byte() < 128 { WriteOrigin::Direct } else { WriteOrigin::Primary });
            }
            2 => writer.commit(u16::from(input.byte())),
            3 => file.lane(lane).begin_log_write(LogWrite { slot, sequence: input.number(), records: 1 }),
            4 => sequences[slot.index()] += 1,
            5 => file.lane(lane).end_log_write(),
            6 => file.lane(lane).close(),
            7 => drop(writer.roll_back()),
            8 => {
                for mut reader in file.queues().readers() {
                    reader.next_at(input.number());
                    reader.release();
                }
            }
            step => {
                let (queue, start) = (file.queues().lane(lane), input.number());
                let (length, databases) = (1 + usize::from(input.byte()).pow(2), Databases { first: 1, last: 2 });
                if !queue.has_room(length) {
                    continue;
                }
                let end = queue.fill(start, length, databases, |bytes| bytes.fill(2));
                let offsets = start..start.wrapping_add(length as u64);
                file.lane(lane).close();
                file.lane(lane).open(&StreamWrite { offsets, database: 2, origin: WriteOrigin::Queued });
                if step == 9 {
                    queue.publish(end);
                }
            }
        }
    }
    let words = (0..input.byte() % 5).map(|_| input.bytes(255).to_vec()).collect();
    if writer.set_write_defaults(Some(words)).is_err() {
        return;
    }
    for _ in 0..input.byte() % 3 {
        // Damage a word near the start of the file, or near the start of the first queue.
        let at = [0, 1152 + LANES as u64 * 128 + 65_536][usize::from(input.byte() % 2)] + u64::from(input.byte()) * 8;
        storage.open(replication::POSITION_FILE_NAME).unwrap().write_at(&input.number().to_le_bytes(), at).unwrap();
    }
    writer.add_mark(StreamMark { offset: input.number(), database: 0 }).unwrap();
    storage.open(replication::MARKS_FILE_NAME).unwrap().write_at(input.bytes(40), 8).unwrap();
    let Ok(Some(stored)) = StoredStream::read(&storage) else { return };
    let log = LoadedLog { sequences: &sequences, has_refused_slots: false, migrated_sequence: 0, boot_id: &[1] };
    if let Ok(stream) = resume::resume(&stored, log) {
        assert!(stream.first_offset <= stream.end() && stream.start == replication::block_start(stream.start));
        assert!(stream.marks.iter().all(|mark| (stream.first_offset..=stream.end()).contains(&mark.offset)));
    }
}

fuzz_target!(|data: &[u8]| {
    if let [192..=255, rest @ ..] = data {
        return resume_stream(&mut Input(rest));
    }
    let mut input = Input(data);
    let memory = Arc::new(MemoryStorage::default());
    put_manifest(&mut input, &memory);
    for _ in 0..input.byte() % 3 {
        put_tablespace_file(&mut input, &memory);
    }
    for _ in 0..input.byte() % 6 {
        put_segment(&mut input, &memory);
    }
    let storage: Arc<dyn Storage> = memory.clone();
    let before = memory.content();

    for slot in [0, 7000, 14_000] {
        let mut tailer = SlotTailer::new(storage.clone(), SlotId::new(slot).unwrap());
        match tailer.read_new() {
            Ok(records) => drop(records.iter().map(|record| record.effect().arguments().count()).sum::<usize>()),
            Err(error) => drop(error.to_string()),
        }
        drop(tailer.blocking_faults());
    }
    match TablespaceVersion::open_read_only(&*storage) {
        Ok(Some((version, _))) => version.slot_logs().for_each(|(slot, _)| drop(slot_log_records(&version, slot))),
        Ok(None) => {}
        Err(error) => drop(error.to_string()),
    }
    let checked = match manifest::read(&*storage) {
        Ok(Some(manifest)) => {
            let last_sequences: BTreeMap<SlotId, u64> =
                manifest.slots.iter().map(|(slot, log)| (*slot, log.last_sequence)).collect();
            let expected = ExpectedJournal::from(&manifest.journal);
            let last_checkpointed = |slot: SlotId| last_sequences.get(&slot).copied().unwrap_or(0);
            recover_journal(&*storage, expected, &last_checkpointed, RecoveryMode::Check)
                .map_err(|error| error.to_string())
        }
        _ => Err("no manifest".to_owned()),
    };
    assert!(memory.content() == before, "a check changed a file");

    let Ok(opened) = Tablespace::open(storage.clone()) else { return };
    let version = opened.tablespace.current();
    for (slot, _) in version.slot_logs() {
        assert_eq!(slot_log_records(&version, slot), slot_log_records(&version, slot));
    }
    let expected = ExpectedJournal::from(&opened.journal_bounds);
    let last_checkpointed = |slot: SlotId| version.slot_log(slot).last_sequence;
    let first = match recover_journal(&*storage, expected, &last_checkpointed, RecoveryMode::Open) {
        Ok(first) => first,
        Err(error) => {
            assert_eq!(checked.err(), Some(error.to_string()));
            return;
        }
    };
    let checked = checked.unwrap_or_else(|error| panic!("the check fails, but the journal opens: {error}"));
    let [in_check, in_first] = [&checked, &first]
        .map(|journal| (journal_records(journal), journal.truncations.clone(), journal.damaged_slots.clone()));
    assert_eq!(in_check, in_first);
    drop(checked);
    let second = recover_journal(&*storage, expected, &last_checkpointed, RecoveryMode::Open);
    let second = second.unwrap_or_else(|error| panic!("the journal does not open a second time: {error}"));
    assert_eq!(journal_records(&second), journal_records(&first));
    let dropped: usize =
        second.truncations.iter().map(|truncation| truncation.dropped_records + truncation.dropped_bytes).sum();
    assert_eq!(dropped, 0, "truncated a second time: {:?}", second.truncations);
});

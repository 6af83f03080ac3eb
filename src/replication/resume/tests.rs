//! Runs writes of several lanes in random order with the real files, and resumes after every step.

use std::sync::Arc;

use super::*;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random::Rng;
use crate::log::replication::{
    BLOCK_BYTES, Databases, LogWrite, POSITION_FILE_NAME, QUEUED_BYTES_MAX, QueuePosition, StreamFile, StreamHeader,
    StreamWriter,
};
use crate::log::simulated_disk::SimulatedDisk;
use crate::log::storage::Storage;
use crate::replication::ids::ResumePoint;

const LANES: usize = 3;
const BOOT_ID: &[u8] = b"first boot";

/// The steps of a write, in their order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Begin,
    Fill,
    Open,
    CommitDirect,
    BeginLog,
    AppendToLog,
    EndLog,
    CommitRelayed,
    Publish,
    Close,
}

struct Write {
    origin: WriteOrigin,
    start: u64,
    filled: Option<QueuePosition>,
    bytes: Vec<u8>,
    database: u16,
    is_committed: bool,
    is_logged: bool,
}

/// A server without keys. Lane *n* changes only slot *n*.
struct Server {
    disk: SimulatedDisk,
    writer: StreamWriter,
    /// The origin of the writes. With `Queued`, a write is `Direct` if its queue has no room.
    origin: WriteOrigin,
    /// The end of the last write, and the end of the backlog.
    reserved: u64,
    merged: u64,
    ids: ReplicationIds,
    first_offset: u64,
    sequences: Vec<u64>,
    writes: Vec<Write>,
    /// For each lane: its write, and the next step of this write.
    running: [Option<(usize, Step)>; LANES],
    rng: Rng,
}

impl Server {
    fn start(seed: u64, origin: WriteOrigin) -> Server {
        let mut rng = Rng::from_seed(seed);
        let (disk, ids) = (SimulatedDisk::new(seed, 4 << 20), ReplicationIds::of_primary(&"a".repeat(40)));
        let first_offset = (1 + rng.below(3)) * BLOCK_BYTES - rng.below(200);
        let header = StreamHeader {
            blocks: 64,
            first_offset,
            base_records: 7 * SLOT_COUNT as u64,
            boot_id: BOOT_ID.to_vec(),
            ids: ids.encode(),
            ..StreamHeader::default()
        };
        let file = Arc::new(StreamFile::create(&disk, LANES).unwrap());
        let unused = vec![0; (first_offset % BLOCK_BYTES) as usize];
        let writer = StreamWriter::start(file, header, block_start(first_offset), &unused, 0).unwrap();
        let (sequences, running) = (vec![7; SLOT_COUNT], [None; LANES]);
        let (reserved, merged) = (first_offset, first_offset);
        Server {
            disk,
            writer,
            origin,
            reserved,
            merged,
            ids,
            first_offset,
            sequences,
            writes: Vec::new(),
            running,
            rng,
        }
    }

    fn step_any_lane(&mut self) {
        // One lane at a time has the mutex of the stream. A replica runs one request at a time.
        let has_mutex = |running: &Option<(usize, Step)>| {
            running.is_some_and(|(number, step)| {
                self.writes[number].origin != WriteOrigin::Queued && matches!(step, Step::Open | Step::CommitDirect)
            })
        };
        let lanes = if self.origin == WriteOrigin::Primary { 1 } else { LANES as u64 };
        match self.running.iter().position(has_mutex) {
            Some(lane) => self.step(lane),
            None if self.origin == WriteOrigin::Queued && self.rng.below(12) == 0 => self.merge(|_| ()),
            None => {
                let lane = self.rng.below(lanes) as usize;
                self.step(lane);
            }
        }
    }

    /// Moves the published writes to the backlog, up to the first gap. Calls `visit` between the steps.
    fn merge(&mut self, visit: impl Fn(&Server)) {
        let file = self.writer.file().clone();
        let mut readers: Vec<_> = file.queues().readers().collect();
        let mut database = None;
        for at in (0..readers.len()).cycle().take(LANES * self.writes.len()) {
            if let Some(write) = readers[at].next_at(self.merged) {
                self.writer.write(write.bytes).unwrap();
                (self.merged, database) = (write.offsets().end, Some(write.databases.last));
            }
        }
        let Some(database) = database else { return };
        visit(self);
        self.writer.commit(database);
        let merged = self.merged;
        self.writes.iter_mut().for_each(|write| write.is_committed = write.start < merged);
        for reader in readers {
            visit(self);
            reader.release();
        }
    }

    /// Returns false if the write would have to wait at a gap.
    fn begin_write(&mut self, lane: usize) -> bool {
        let length_max = [2 * BLOCK_BYTES, QUEUED_BYTES_MAX as u64, 90][self.rng.below(10).min(2) as usize];
        let (length, database) = (1 + self.rng.below(length_max) as usize, self.rng.below(3) as u16);
        let mut origin = self.origin;
        if origin == WriteOrigin::Queued && !self.writer.file().queues().lane(lane).has_room(length) {
            self.merge(|_| ());
            if self.merged != self.reserved {
                return false;
            }
            origin = WriteOrigin::Direct;
        }
        let (start, bytes) = (self.reserved, vec![self.writes.len() as u8; length]);
        self.writes.push(Write { origin, start, filled: None, bytes, database, is_committed: false, is_logged: false });
        self.reserved += length as u64;
        true
    }

    fn step(&mut self, lane: usize) {
        let (number, step) = self.running[lane].unwrap_or((self.writes.len(), Step::Begin));
        if step == Step::Begin && !self.begin_write(lane) {
            return;
        }
        let (file, write) = (self.writer.file().clone(), &mut self.writes[number]);
        let (origin, database, queue) = (write.origin, write.database, file.queues().lane(lane));
        let offsets = write.start..write.start + write.bytes.len() as u64;
        let next = match step {
            Step::Begin if origin == WriteOrigin::Queued => Step::Fill,
            Step::Begin => {
                self.writer.write(&write.bytes).unwrap();
                Step::Open
            }
            Step::Fill => {
                let (databases, bytes) = (Databases { first: database, last: database }, &write.bytes);
                write.filled = Some(queue.fill(write.start, bytes.len(), databases, |to| to.copy_from_slice(bytes)));
                Step::Open
            }
            Step::Open if origin == WriteOrigin::Queued => {
                file.lane(lane).open(&StreamWrite { offsets, database, origin });
                Step::BeginLog
            }
            Step::Open if origin == WriteOrigin::Primary && self.rng.below(4) == 0 => {
                // The request fails, and the primary sends it again later.
                self.writer.roll_back().unwrap();
                Step::Close
            }
            Step::Open => {
                self.writer.open(lane, database, origin);
                if origin == WriteOrigin::Direct { Step::CommitDirect } else { Step::BeginLog }
            }
            Step::CommitDirect | Step::CommitRelayed => {
                self.writer.commit(database);
                (write.is_committed, self.merged) = (true, offsets.end);
                if origin == WriteOrigin::Direct { Step::BeginLog } else { Step::Close }
            }
            Step::BeginLog => {
                let slot = SlotId::new(lane as u16).unwrap();
                file.lane(lane).begin_log_write(LogWrite { slot, sequence: self.sequences[lane] + 1, records: 2 });
                Step::AppendToLog
            }
            Step::AppendToLog => {
                self.sequences[lane] += 2;
                write.is_logged = true;
                Step::EndLog
            }
            Step::EndLog => {
                file.lane(lane).end_log_write();
                match origin {
                    WriteOrigin::Direct => Step::Close,
                    WriteOrigin::Primary => Step::CommitRelayed,
                    WriteOrigin::Queued => Step::Publish,
                }
            }
            Step::Publish => {
                queue.publish(write.filled.unwrap());
                Step::Close
            }
            Step::Close => {
                file.lane(lane).close();
                self.running[lane] = None;
                return;
            }
        };
        self.running[lane] = Some((number, next));
    }

    fn finish_writes(&mut self) {
        while self.running.iter().any(Option::is_some) {
            self.step_any_lane();
        }
    }

    /// Returns the resumed stream, and all its bytes.
    fn resume_on(&self, disk: &SimulatedDisk, boot_id: &[u8]) -> Result<(ResumedStream, Vec<u8>), Doubt> {
        let stored = StoredStream::read(disk)?.ok_or(StreamFileError::Damaged("the header"))?;
        let stream = resume(
            &stored,
            LoadedLog { sequences: &self.sequences, has_refused_slots: false, migrated_sequence: 0, boot_id },
        )?;
        let mut bytes = Vec::new();
        for start in (block_start(self.first_offset)..stream.start).step_by(BLOCK_BYTES as usize) {
            bytes.extend(self.writer.ring().read(start).unwrap());
        }
        bytes.extend(&stream.last_bytes);
        Ok((stream, bytes.split_off((self.first_offset % BLOCK_BYTES) as usize)))
    }

    /// Asserts that the stream has exactly the writes that the log has.
    fn check(&self, (stream, bytes): (ResumedStream, Vec<u8>)) {
        let count = self.writes.iter().rposition(|write| write.is_logged).map_or(0, |last| last + 1);
        let committed_count = self.writes.iter().rposition(|write| write.is_logged && write.is_committed).unwrap_or(0);
        let (mut expected, mut same_bytes, mut is_after_gap) = (Vec::new(), None, false);
        for (number, write) in self.writes[..count].iter().enumerate() {
            if write.is_logged {
                if std::mem::take(&mut is_after_gap) {
                    expected.extend(select_command(write.database));
                }
                expected.extend(&write.bytes);
            } else if write.origin != WriteOrigin::Primary {
                same_bytes = same_bytes.or(Some(expected.len()));
                is_after_gap = number >= committed_count;
                if !is_after_gap {
                    expected.extend(select_command(write.database));
                }
            }
        }
        assert!(bytes == expected, "{} bytes instead of {}", bytes.len(), expected.len());
        if self.origin == WriteOrigin::Primary {
            assert_eq!(stream.database, self.writes[..count].last().map_or(0, |write| write.database));
        }
        // The old id must be valid up to the first changed byte. No replica can have received a later byte.
        let same_end = self.first_offset + same_bytes.unwrap_or(expected.len()) as u64;
        let continues = |offset| {
            let point = ResumePoint { replication_id: self.ids.current().as_bytes(), offset: Some(offset) };
            stream.ids.resume_offset(point, Some(0..=stream.end())).is_some()
        };
        assert!(continues(same_end) && !continues(same_end + 1));
    }
}

fn for_each_server(seeds: u64, mut test: impl FnMut(u64, Server)) {
    for seed in 0..seeds {
        println!("seed {seed}");
        for origin in [WriteOrigin::Queued, WriteOrigin::Direct, WriteOrigin::Primary] {
            test(seed, Server::start(seed, origin));
        }
    }
}

#[test]
fn after_a_kill_at_any_step_the_stream_has_the_writes_of_the_log() {
    for_each_server(6, |_, mut server| {
        let check = |server: &Server| server.check(server.resume_on(&server.disk, BOOT_ID).unwrap());
        for step in 1..=150 {
            server.step_any_lane();
            check(&server);
            let is_free = server.writer.uncommitted_bytes() == 0;
            if step % 25 == 0 && is_free {
                server.merge(check);
            }
        }
    });
}

#[test]
fn a_second_kill_during_the_start_keeps_the_position() {
    for_each_server(4, |_, mut server| {
        (0..60).for_each(|_| server.step_any_lane());
        let mark = StreamMark { offset: server.first_offset, database: 0 };
        server.writer.add_mark(mark).unwrap();
        let (stream, bytes) = server.resume_on(&server.disk, BOOT_ID).unwrap();
        if stream.changes_ring {
            return;
        }
        let check = || {
            let (again, same_bytes) = server.resume_on(&server.disk, BOOT_ID).unwrap();
            assert!(same_bytes == bytes && again.marks == [mark]);
        };
        let stored = StoredStream::read(&server.disk).unwrap().unwrap();
        let header = StreamHeader { base_records: server.sequences.iter().sum(), ..stored.header };
        for _start in 0..2 {
            StreamFile::keep_old_position(&server.disk).unwrap();
            check();
            let file = Arc::new(StreamFile::create(&server.disk, LANES).unwrap());
            check();
            StreamWriter::start(file, header.clone(), stream.start, &stream.last_bytes, stream.database).unwrap();
            check();
        }
        StreamFile::remove_old_position(&server.disk).unwrap();
        check();
    });
}

#[test]
fn after_a_new_boot_only_a_synced_position_counts() {
    for_each_server(3, |seed, mut server| {
        (0..50).for_each(|_| server.step_any_lane());
        server.finish_writes();
        server.disk.sync_directory().unwrap();
        for boot_id in [&b"second boot"[..], b""] {
            assert!(matches!(server.resume_on(&server.disk, boot_id), Err(Doubt::NotSynced)));
        }
        server.merge(|_| ());
        server.writer.sync().unwrap();
        server.check(server.resume_on(&server.disk.after_crash(seed), b"second boot").unwrap());
        let synced = server.sequences.clone();
        while server.sequences == synced {
            server.step_any_lane();
        }
        assert!(server.resume_on(&server.disk.after_crash(seed), b"second boot").is_err());
    });
}

#[test]
fn changes_that_the_stream_has_not_counted_need_a_full_sync() {
    for_each_server(1, |_, mut server| {
        (0..50).for_each(|_| server.step_any_lane());
        server.finish_writes();
        let sequence = server.sequences[0];
        for other in [sequence - 1, sequence + 1] {
            server.sequences[0] = other;
            assert!(matches!(server.resume_on(&server.disk, BOOT_ID), Err(Doubt::OtherRecords)));
        }
        server.sequences[0] = sequence;
        server.writer.file().lane(1).set_in_doubt();
        assert!(matches!(server.resume_on(&server.disk, BOOT_ID), Err(Doubt::InterruptedChange)));
    });
}

#[test]
fn damage_is_found_or_changes_nothing() {
    let mut found = 0;
    for_each_server(3, |_, mut server| {
        (0..30 + server.rng.below(20)).for_each(|_| server.step_any_lane());
        let file = server.disk.open(POSITION_FILE_NAME).unwrap();
        for _ in 0..100 {
            // Most flipped bits are in the ends, in the entries of the lanes, and at the start of the first queue.
            let queue = 1152 + LANES as u64 * 128 + 65_536;
            let parts =
                [(0, 2000), (1024, 56), (1152, 80), (1280, 80), (queue, 8), (queue + 128, 8), (queue + 256, 200)];
            let (from, count) = parts[server.rng.below(parts.len() as u64) as usize];
            let (at, mut byte) = (from + server.rng.below(count), [0]);
            file.read_at(&mut byte, at).unwrap();
            file.write_at(&[byte[0] ^ 1 << server.rng.below(8)], at).unwrap();
            println!("byte {at}");
            match server.resume_on(&server.disk, BOOT_ID) {
                Ok(resumed) => server.check(resumed),
                Err(_) => found += 1,
            }
            file.write_at(&byte, at).unwrap();
        }
    });
    assert!(found > 200, "{found}");
}

//! Runs writes of several lanes in random order with the real files, and resumes after every step.

use std::sync::Arc;

use super::*;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::random::Rng;
use crate::log::simulated_disk::SimulatedDisk;
use crate::log::storage::Storage;
use crate::log::stream_file::{BLOCK_BYTES, LogWrite, POSITION_FILE_NAME, StreamFile, StreamHeader, StreamWriter};
use crate::replication::ids::ResumePoint;

const LANES: usize = 3;
const BOOT_ID: &[u8] = b"first boot";

/// The steps of a write, in their order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Copy,
    Open,
    CommitOwn,
    BeginLog,
    AppendToLog,
    EndLog,
    CommitRelayed,
    Close,
}

struct Write {
    bytes: Vec<u8>,
    database: u16,
    is_committed: bool,
    is_logged: bool,
}

/// A server without keys. Lane *n* changes only slot *n*.
struct Server {
    disk: SimulatedDisk,
    writer: StreamWriter,
    origin: WriteOrigin,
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
        Server { disk, writer, origin, ids, first_offset, sequences, writes: Vec::new(), running, rng }
    }

    fn step_any_lane(&mut self) {
        // One lane at a time has the mutex of the stream. A replica runs one request at a time.
        let has_mutex = |running: &Option<(usize, Step)>| matches!(running, Some((_, Step::Open | Step::CommitOwn)));
        let lanes = if self.origin == WriteOrigin::Own { LANES as u64 } else { 1 };
        let lane = self.running.iter().position(has_mutex).unwrap_or(self.rng.below(lanes) as usize);
        self.step(lane);
    }

    fn step(&mut self, lane: usize) {
        let (number, step) = self.running[lane].unwrap_or((self.writes.len(), Step::Copy));
        if step == Step::Copy {
            let length = 1 + if self.rng.below(10) == 0 { self.rng.below(2 * BLOCK_BYTES) } else { self.rng.below(90) };
            let (bytes, database) = (vec![number as u8; length as usize], self.rng.below(3) as u16);
            self.writes.push(Write { bytes, database, is_committed: false, is_logged: false });
        }
        let (file, write, is_own) =
            (self.writer.file().clone(), &mut self.writes[number], self.origin == WriteOrigin::Own);
        let next = match step {
            Step::Copy => {
                self.writer.write(&write.bytes).unwrap();
                Step::Open
            }
            Step::Open if !is_own && self.rng.below(4) == 0 => {
                // The request fails, and the primary sends it again later.
                self.writer.roll_back().unwrap();
                Step::Close
            }
            Step::Open => {
                self.writer.open(lane, write.database, self.origin);
                if is_own { Step::CommitOwn } else { Step::BeginLog }
            }
            Step::CommitOwn | Step::CommitRelayed => {
                self.writer.commit(write.database);
                write.is_committed = true;
                if is_own { Step::BeginLog } else { Step::Close }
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
                if is_own { Step::Close } else { Step::CommitRelayed }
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
        let stream =
            resume(&stored, LoadedLog { sequences: &self.sequences, has_refused_slots: false, libraries: 1, boot_id })?;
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
        let (mut expected, mut same_bytes) = (Vec::new(), None);
        for write in &self.writes[..count] {
            if write.is_logged {
                expected.extend(&write.bytes);
            } else if write.is_committed {
                same_bytes = same_bytes.or(Some(expected.len()));
                write_command(&mut expected, &["SELECT", &write.database.to_string()]);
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
        assert!(self.writer.file().first_open_offset().is_none_or(|offset| offset <= same_end));
    }
}

fn for_each_server(seeds: u64, mut test: impl FnMut(u64, Server)) {
    for seed in 0..seeds {
        println!("seed {seed}");
        [WriteOrigin::Own, WriteOrigin::Primary].into_iter().for_each(|origin| test(seed, Server::start(seed, origin)));
    }
}

#[test]
fn after_a_kill_at_any_step_the_stream_has_the_writes_of_the_log() {
    for_each_server(12, |_, mut server| {
        for _ in 0..150 {
            server.step_any_lane();
            server.check(server.resume_on(&server.disk, BOOT_ID).unwrap());
        }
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
        server.writer.file().lane(1).set_in_doubt(true);
        assert!(matches!(server.resume_on(&server.disk, BOOT_ID), Err(Doubt::InterruptedChange)));
    });
}

#[test]
fn damage_is_found_or_changes_nothing() {
    let mut found = 0;
    for_each_server(6, |_, mut server| {
        (0..30 + server.rng.below(20)).for_each(|_| server.step_any_lane());
        let file = server.disk.open(POSITION_FILE_NAME).unwrap();
        for _ in 0..100 {
            // Most flipped bits are in the ends and in the entries of the lanes.
            let (from, count) = [(0, 2000), (1024, 56), (1152, 80), (1280, 80)][server.rng.below(4) as usize];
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
    assert!(found > 300, "{found}");
}

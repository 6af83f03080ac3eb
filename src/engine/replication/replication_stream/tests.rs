//! Tests of the stream in memory, and of its files while several lanes write.

use std::thread;

use super::*;
use crate::base::key_slot::SLOT_COUNT;
use crate::base::memory;
use crate::base::random::Rng;
use crate::log::replication::{QUEUED_BYTES_MAX, StoredStream, StreamHeader};
use crate::log::simulated_disk::SimulatedDisk;
use crate::replication::ids::ReplicationIds;
use crate::replication::resume::{self, LoadedLog, ResumedStream};
use crate::replication::stream_parser::{InvalidStream, StreamParser};

const LANES: usize = 4;
const FIRST_LANE: StreamLane<'static> = StreamLane { index: 0, file: None };

fn client() -> Arc<ClientHandle> {
    Arc::new(ClientHandle::placeholder())
}

fn append(stream: &ReplicationStream, db: DbIndex, arguments: &[&[u8]]) {
    drop(open(stream, FIRST_LANE, db, arguments));
}

fn open<'a>(stream: &'a ReplicationStream, lane: StreamLane<'a>, db: DbIndex, arguments: &[&[u8]]) -> OpenWrite<'a> {
    stream.append(lane, &SeparateCommands { db, commands: [arguments] })
}

/// Stores a stream that is on and empty.
fn store(stream: &ReplicationStream, disk: &SimulatedDisk, blocks: u32) -> Arc<StreamFile> {
    let file = Arc::new(StreamFile::create(disk, LANES).unwrap());
    let header =
        StreamHeader { blocks, boot_id: vec![1], ids: ReplicationIds::default().encode(), ..Default::default() };
    stream.store(|_| StreamWriter::start(file.clone(), header, 0, &[], 0)).unwrap();
    file
}

/// Returns the stream that a start finds after a kill now. The log has no records.
fn after_kill(disk: &SimulatedDisk) -> ResumedStream {
    let log = LoadedLog { sequences: &[0; SLOT_COUNT], has_refused_slots: false, migrated_sequence: 0, boot_id: &[1] };
    resume::resume(&StoredStream::read(disk).unwrap().unwrap(), log).unwrap()
}

fn read_all(cursor: &ReplicationCursor) -> Vec<u8> {
    let mut bytes = Vec::new();
    while cursor.read(&mut bytes).is_some_and(|count| count > 0) {}
    bytes
}

fn words(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let words = text.split("\r\n").filter(|line| !line.is_empty() && !line.starts_with(['*', '$']));
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn databases_are_selected_and_transactions_framed() {
    let stream = Arc::new(ReplicationStream::default());
    let cursor = stream.start_with_cursor(1000);
    append(&stream, 0, &[b"SET", b"a", b"1"]);
    append(&stream, 0, &[b"DEL", b"a"]);
    let mut commands = ReplicationCommands::default();
    commands.push(3, &[b"SET", b"b", b"2"]);
    commands.push(0, &[b"SET", b"c", b""]);
    drop(stream.append(FIRST_LANE, &commands));
    commands.clear();
    commands.push(0, &[b"DEL", b"c"]);
    drop(stream.append(FIRST_LANE, &commands));
    stream.append_control(&[b"PING"]);
    let bytes = read_all(&cursor);
    assert_eq!(words(&bytes), "SELECT 0 SET a 1 DEL a SELECT 3 MULTI SET b 2 SELECT 0 SET c EXEC DEL c PING");
    assert!(bytes.starts_with(b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"));
    assert_eq!((cursor.lag(), stream.end()), (0, bytes.len() as u64));
    assert_eq!(stream.written_offset(), stream.end() - b"*1\r\n$4\r\nPING\r\n".len() as u64);
    drop(stream.start_with_cursor(1000));
    append(&stream, 0, &[b"DEL", b"d"]);
    assert_eq!(words(&read_all(&cursor)), "SELECT 0 DEL d", "a copy begins with no database selected");
}

#[test]
fn what_a_cursor_needs_is_kept_and_no_more_than_the_backlog_beyond() {
    let stream = Arc::new(ReplicationStream::default());
    let backlog_bytes = 3 * BLOCK_BYTES as u64;
    let slow = stream.start_with_cursor(backlog_bytes);
    let value = vec![b'v'; 10_000];
    for _ in 0..100 {
        append(&stream, 0, &[b"SET", b"k", &value]);
    }
    assert_eq!(stream.backlog_info().unwrap().start, 0, "the bytes of a cursor count as backlog");
    assert!(stream.bytes_over_backlog() > 10 * BLOCK_BYTES as u64);
    assert_eq!(read_all(&slow.clone_for(&client()).unwrap()).len() as u64, stream.end(), "the slow one keeps it");
    assert_eq!(read_all(&slow).len() as u64, stream.end());
    drop(slow);
    let extent = stream.backlog_info().unwrap();
    assert_eq!((extent.start, extent.end), (stream.end() - backlog_bytes, stream.end()));
    assert_eq!(stream.bytes_over_backlog(), BLOCK_BYTES as u64, "the backlog begins and ends inside of blocks");
    assert!(stream.cursor(0, &client()).is_none());
    assert!(stream.cursor(stream.end() + 1, &client()).is_none());
    let back = stream.cursor(extent.start, &client()).unwrap();
    assert_eq!(read_all(&back).len() as u64, backlog_bytes);
    assert!(stream.backlog_info().unwrap().bytes <= backlog_bytes + 2 * BLOCK_BYTES as u64);
    drop(back);
    let end = stream.end();
    assert!(stream.turn_off());
    assert_eq!((stream.backlog_info(), stream.end()), (None, end), "offsets never go back");
    assert_eq!(stream.start_with_cursor(1).offset(), Some(end));
}

#[test]
fn a_block_belongs_to_cursors_only_if_the_backlog_does_not_need_it() {
    let stream = Arc::new(ReplicationStream::default());
    stream.begin_relay(Some(StreamMark { offset: 0, database: 0 }), 1000);
    let cursor = stream.start_with_cursor(1000);
    let blocks =
        || stream.backlog_info().map(|info| [info.bytes, info.cursor_bytes].map(|bytes| bytes as usize / BLOCK_BYTES));
    stream.relay([&vec![b'\n'; 3 * BLOCK_BYTES + 10][..]], 0);
    assert_eq!(blocks(), Some([4, 2]));
    read_all(&cursor);
    assert_eq!(blocks(), Some([2, 0]));
}

#[test]
fn the_memory_for_maxmemory_does_not_grow_with_the_lag_of_a_cursor() {
    let (stream, block) = (Arc::new(ReplicationStream::default()), vec![b'\n'; BLOCK_BYTES]);
    stream.begin_relay(Some(StreamMark { offset: 0, database: 0 }), 1000);
    let (cursor, before) = (stream.start_with_cursor(1000), memory::thread_bytes());
    let allowed_bytes = 1000 + COUNTED_LIST_BYTES as i64;
    for _ in 0..300 {
        stream.relay([&block[..]], 0);
        assert!(memory::thread_bytes() - before - stream.bytes_over_backlog() as i64 <= allowed_bytes);
    }
    drop(cursor);
    stream.relay([&block[..]], 0);
    assert!(memory::thread_bytes() - before <= allowed_bytes, "the lists shrink again");
}

#[test]
fn the_memory_for_maxmemory_stays_the_same_once_the_backlog_is_full() {
    for backlog_bytes in [16 << 10, 100_000, 2 * BLOCK_BYTES as u64] {
        let stream = Arc::new(ReplicationStream::default());
        stream.begin_relay(Some(StreamMark { offset: 0, database: 0 }), backlog_bytes);
        stream.relay([&vec![b'\n'; backlog_bytes as usize][..]], 0);
        let counted_bytes = || stream.backlog_info().unwrap().bytes - stream.bytes_over_backlog();
        let before = counted_bytes();
        for _ in 0..200 {
            stream.relay([&[b'\n'; 1024][..]], 0);
            assert_eq!(counted_bytes(), before, "{backlog_bytes}");
        }
    }
}

#[test]
fn a_primary_s_bytes_are_relayed_as_they_are() {
    let stream = Arc::new(ReplicationStream::default());
    stream.begin_relay(Some(StreamMark { offset: 500, database: 0 }), 1000);
    assert!(!stream.accepts_effects(), "no effects are appended");
    stream.append_control(&[b"PING"]);
    let cursor = stream.start_with_cursor(1000);
    assert_eq!((cursor.offset(), stream.end()), (Some(500), 500));
    stream.relay([&b"*1\r\n$4\r\nPING\r\n"[..]], 0);
    assert_eq!(read_all(&cursor), b"*1\r\n$4\r\nPING\r\n");
    let extent = stream.backlog_info().unwrap();
    assert_eq!((extent.start, extent.end), (500, 514));
    stream.begin_relay(None, 1000);
    assert!(stream.cursor(500, &client()).is_some(), "it goes on where it was");
    assert!(!stream.turn_off());
    stream.end_relay();
    append(&stream, 3, &[b"DEL", b"a"]);
    assert_eq!(words(&read_all(&cursor)), "SELECT 3 DEL a");
    let (end, mut bytes) = (stream.end(), Vec::new());
    stream.begin_relay(Some(StreamMark { offset: 7, database: 0 }), 1000);
    assert_eq!((stream.end(), cursor.offset(), cursor.lag(), cursor.read(&mut bytes)), (7, None, 0, None));
    assert!(stream.cursor(end, &client()).is_none() && cursor.clone_for(&client()).is_none());
}

#[test]
fn a_full_disk_costs_the_position_only_if_the_ring_has_blocks() {
    let (stream, disk) = (Arc::new(ReplicationStream::new(LANES)), SimulatedDisk::new(0, 1 << 20));
    stream.begin_relay(Some(StreamMark { offset: 0, database: 0 }), 1000);
    store(&stream, &disk, 2);
    for (length, is_stored) in [(100, true), (BLOCK_BYTES, false)] {
        stream.relay([&vec![b'\n'; length][..]], 0);
        stream.free_ring_for_log();
        assert_eq!(stream.is_stored(), is_stored, "{length}");
    }
}

#[test]
fn a_cursor_reads_a_write_above_its_limit_from_the_disk() {
    let value: Vec<u8> = (0..5 * STEP_BYTES + 77).map(|at| b'a' + (at % 23) as u8).collect();
    let mut request = b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n".to_vec();
    crate::resp::write_command(&mut request, &[&b"SET"[..], b"k", &value]);
    for is_replica in [false, true] {
        let (stream, disk) = (Arc::new(ReplicationStream::new(LANES)), SimulatedDisk::new(0, 1 << 30));
        if is_replica {
            stream.begin_relay(Some(StreamMark { offset: 0, database: 0 }), 1000);
        }
        let cursor = stream.start_with_cursor(1000);
        let file = store(&stream, &disk, 200);
        stream.limit_lag(BLOCK_BYTES as u64);
        if is_replica {
            stream.relay(request.chunks(3 * STEP_BYTES), 0);
        } else {
            drop(open(&stream, StreamLane { index: 0, file: Some(&file) }, 0, &[b"SET", b"k", &value]));
        }
        assert!(stream.backlog_info().unwrap().bytes <= 3 * BLOCK_BYTES as u64);
        assert!(read_all(&cursor) == request);
    }
}

#[test]
fn a_write_needs_no_mutex() {
    let (stream, disk) = (Arc::new(ReplicationStream::new(LANES)), SimulatedDisk::new(0, 1 << 20));
    let cursor = stream.start_with_cursor(1000);
    let file = store(&stream, &disk, 2);
    let state = stream.state.lock();
    for (index, file) in [(0, Some(&*file)), (1, None)] {
        let end = open(&stream, StreamLane { index, file }, 0, &[b"DEL", b"a"]).end;
        assert_eq!((stream.end(), stream.bytes_over_backlog(), state.end), (end, 0, 0));
    }
    drop(state);
    assert_eq!(words(&read_all(&cursor)), "SELECT 0 DEL a DEL a");
}

#[test]
fn cursors_stop_before_a_running_write_but_offsets_include_it() {
    for size in [1, QUEUED_BYTES_MAX] {
        let (stream, key) = (Arc::new(ReplicationStream::new(LANES)), "k".repeat(size));
        let cursor = stream.start_with_cursor(1000);
        append(&stream, 0, &[b"DEL", b"a"]);
        let running = open(&stream, StreamLane { index: 1, file: None }, 5, &[b"DEL", key.as_bytes()]);
        append(&stream, 5, &[b"DEL", b"c"]);
        let written = stream.end();
        stream.request_acks();
        assert!(running.end < written && written < stream.end());
        assert_eq!((cursor.lag(), stream.written_offset()), (stream.end(), written));
        assert_eq!(words(&read_all(&cursor)), "SELECT 0 DEL a");
        assert!(stream.state.lock().cursors[0].wake_on_append && stream.has_waiter.load(Ordering::Relaxed));
        drop(running);
        assert!(words(&read_all(&cursor)) == format!("SELECT 5 DEL {key} DEL c REPLCONF GETACK"));
        assert_eq!((cursor.offset(), cursor.lag()), (Some(stream.end()), 0));
    }
}

#[test]
fn a_kill_keeps_the_writes_behind_a_gap_with_their_database() {
    for size in [1, QUEUED_BYTES_MAX] {
        let (stream, disk) = (Arc::new(ReplicationStream::new(LANES)), SimulatedDisk::new(0, 1 << 20));
        drop(stream.start_with_cursor(1));
        let file = store(&stream, &disk, 2);
        let lane = |index| StreamLane { index, file: Some(&*file) };
        let gap = open(&stream, lane(0), 0, &[b"DEL", b"a"]).end;
        let _running = open(&stream, lane(1), 5, &[b"DEL", &vec![b'k'; size]]);
        stream.append_control(&[b"PING"]);
        drop(open(&stream, lane(2), 5, &[b"DEL", b"c"]));
        let resumed = after_kill(&disk);
        let text = words(&resumed.last_bytes).replace(" PING", "");
        assert_eq!((text.as_str(), resumed.database), ("SELECT 0 DEL a SELECT 5 DEL c", 5));
        assert_eq!(resumed.ids.previous().map(|(_, until)| until), Some(gap));
        assert_eq!(stream.backlog_info().unwrap().start, 0, "the backlog has all stored bytes");
    }
}

/// Writes commands of all sizes. Each has its lane, its number and its database. `logged` counts those that the log
/// has.
fn write_commands(stream: &ReplicationStream, lane: StreamLane<'_>, count: u64, logged: &AtomicU64) {
    let mut rng = Rng::from_seed(lane.index as u64);
    for number in 0..count {
        let size_max = [100_000, 30_000, 30_000, 100][rng.below(40).min(3) as usize];
        let (value, db) = (vec![b'v'; rng.below(size_max) as usize], rng.below(2) as DbIndex * 11);
        let _write = open(stream, lane, db, &[format!("{} {number} {db}", lane.index).as_bytes(), &value]);
        if rng.below(20) == 0 {
            stream.append_control(&[b"PING"]);
            thread::yield_now();
        }
        logged.store(number + 1, Ordering::Release);
    }
}

#[test]
fn threads_write_while_a_cursor_reads() {
    const COUNT: u64 = 300;
    for is_stored in [false, true] {
        let (stream, disk) = (Arc::new(ReplicationStream::new(LANES)), SimulatedDisk::new(0, 1 << 20));
        let cursor = stream.start_with_cursor(1);
        let file = is_stored.then(|| store(&stream, &disk, 2));
        let (logged, mut received) = ([const { AtomicU64::new(0) }; LANES], [0; LANES]);
        let (mut parser, mut bytes) = (StreamParser::new(StreamMark { offset: 0, database: 0 }), Vec::new());
        thread::scope(|scope| {
            let writers: Vec<_> = (0..LANES)
                .map(|index| {
                    let (stream, lane, logged) = (&stream, StreamLane { index, file: file.as_deref() }, &logged[index]);
                    scope.spawn(move || write_commands(stream, lane, COUNT, logged))
                })
                .collect();
            while !writers.iter().all(|writer| writer.is_finished()) || cursor.lag() > 0 {
                let start = bytes.len();
                if cursor.read(&mut bytes).unwrap() == 0 {
                    thread::yield_now();
                }
                let fed = parser.feed(&bytes[start..], |command| {
                    let name = String::from_utf8_lossy(command.arguments[0]);
                    if let [lane, number, db] = name.split(' ').flat_map(str::parse).collect::<Vec<u64>>()[..] {
                        assert_eq!((number, db), (received[lane as usize], u64::from(command.database)));
                        assert!(number < logged[lane as usize].load(Ordering::Acquire), "the log has the write");
                        received[lane as usize] += 1;
                    }
                    Ok::<(), InvalidStream>(())
                });
                fed.unwrap();
            }
        });
        assert_eq!((received, bytes.len() as u64), ([COUNT; LANES], stream.end()));
        if is_stored {
            let resumed = after_kill(&disk);
            assert!(resumed.last_bytes == bytes[resumed.start as usize..]);
        }
    }
}

/// The writes in the queues can put the end of the stream more than a block after its last mark.
#[test]
fn a_start_keeps_the_marks_of_the_ring() {
    let marks = [0, 1].map(|block| StreamMark { offset: block * BLOCK_BYTES as u64 + 10, database: 0 });
    let resumed = ResumedStream {
        ids: ReplicationIds::default(),
        first_offset: 0,
        start: 2 * BLOCK_BYTES as u64,
        last_bytes: vec![0; 100],
        database: 0,
        marks: marks.to_vec(),
        changes_ring: false,
    };
    let stream = ReplicationStream::new(LANES);
    stream.resume(&resumed, 1 << 20);
    assert_eq!(stream.state.lock().marks, marks);
}

#[test]
fn a_cursor_beyond_the_limit_of_lag_reads_the_disk_or_fails() {
    for ring_blocks in [None, Some(64)] {
        let (stream, disk) = (Arc::new(ReplicationStream::new(LANES)), SimulatedDisk::new(0, 8 << 20));
        let cursor = stream.start_with_cursor(1);
        let file = ring_blocks.map(|blocks| store(&stream, &disk, blocks));
        stream.limit_lag(2 * BLOCK_BYTES as u64);
        for _ in 0..100 {
            let lane = StreamLane { index: 0, file: file.as_deref() };
            drop(open(&stream, lane, 0, &[b"SET", b"key", &[b'v'; 10_000]]));
        }
        assert!(stream.backlog_info().unwrap().bytes <= 4 * BLOCK_BYTES as u64);
        let mut bytes = Vec::new();
        while cursor.read(&mut bytes).is_some_and(|count| count > 0) {}
        assert_eq!(bytes.len() as u64, if file.is_some() { stream.end() } else { 0 });
    }
}

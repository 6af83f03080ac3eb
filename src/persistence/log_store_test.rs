//! Tests of the log store with damaged journals, and of commands on a full disk.

use super::*;
use crate::config::{Config, LiveConfig};
use crate::engine::Worker;
use crate::engine::memory::expiry::ExpiryCycle;
use crate::execution::testing::TestServer;
use crate::execution::{CommandLookup, Executor, registry};
use crate::log::directory_lock::DirectoryLock;
use crate::log::journal_health::JournalError;
use crate::log::record::RecordKind;
use crate::log::segment_image::SegmentImage;
use crate::log::simulated_disk::SimulatedDisk;
use crate::log::transaction::SlotChange;

const FILE_UNITS: u32 = 160;

fn open(disk: &SimulatedDisk) -> (Arc<Engine>, LogStore) {
    try_open(disk).unwrap()
}

/// Opens the log on the disk, and loads it into a new engine.
pub fn try_open(disk: &SimulatedDisk) -> Result<(Arc<Engine>, LogStore), String> {
    crate::commands::install();
    let name = format!("cairn-log-store-{}-{:?}", std::process::id(), std::thread::current().id());
    let path = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&path).unwrap();
    let lock = Arc::new(DirectoryLock::lock_exclusive(&path).unwrap());
    std::fs::remove_dir_all(&path).unwrap();
    let directory = LockedDirectory { path, storage: Arc::new(disk.clone()), lock };
    let engine = Arc::new(Engine::new(
        LiveConfig::new(Config::default(), None),
        1,
        registry::count(),
        KeyHasher::from_entropy(),
    ));
    let options = LogOptions {
        lanes: 2,
        fsync_policy: FsyncPolicy::EverySecond,
        last_fsync_round: 0,
        loader_threads: 1,
        refuse_truncated: false,
        sizes: LogSizes {
            segment_bytes: 64 << 10,
            spare_files_max: 0,
            preallocate_bytes: 4096,
            file_units_max: FILE_UNITS,
            fsync_period_ms: 1,
            ..LogSizes::default()
        },
    };
    LogStore::open(&directory, &engine, &options).map(|log| (engine, log))
}

/// A segment stays in the journal because one of its slots is damaged. Recovery has dropped a record of a second slot
/// in this segment. After a restart, the dropped record must not replace a newer record of the second slot.
#[test]
fn dropped_records_beside_refused_slots_stay_dropped() {
    let disk = SimulatedDisk::new(1, FILE_UNITS as usize * 4096);
    let (damaged, gapped) = (SlotId::of_key(b"damaged"), SlotId::of_key(b"gapped"));
    let add = |image: &mut SegmentImage, key: &[u8], sequence| {
        let at = image.bytes.len();
        image.add_record(RecordKind::Effect, Some(SlotId::of_key(key)), sequence, 0, &[b"SET", key, b"old"]);
        at
    };
    open(&disk).1.close().unwrap();
    let mut image = SegmentImage::new(10, 0, 0);
    let at = add(&mut image, b"damaged", 1);
    let end = add(&mut image, b"gapped", 1);
    image.add_synced();
    // Record 2 of the slot was lost with the end of another lane.
    add(&mut image, b"gapped", 3);
    image.bytes[at..end].iter_mut().rfind(|byte| **byte == b'l').into_iter().for_each(|byte| *byte ^= 1);
    image.write_to(&disk);

    let write = |engine: &Engine, log: &LogStore| {
        let mut slot = engine.keyspace.lock(gapped);
        let sequence = slot.increment_sequence();
        let arguments: [&[u8]; 3] = [b"SET", b"gapped", b"new"];
        log.journal
            .append(0, &SlotChange { slot: gapped, database: 0, sequence, time_ms: 1, arguments: &arguments })
            .unwrap();
    };
    let (engine, log) = open(&disk);
    for _ in 0..3 {
        write(&engine, &log);
    }
    log.close().unwrap();
    let last = engine.keyspace.lock(gapped).sequence();
    drop((engine, log));

    let (engine, log) = open(&disk);
    assert_eq!(engine.keyspace.lock(gapped).sequence(), last);
    let refused = [damaged, gapped].map(|slot| engine.slots.refusal(slot).is_some());
    assert_eq!(refused, [true, false]);
    let slot = engine.keyspace.lock(gapped);
    let database = slot.db(0).unwrap();
    let at = database.find(engine.keyspace.hasher().hash(b"gapped"), b"gapped").unwrap();
    assert_eq!(database.entry(at).load().unwrap().value(), b"new");
    drop(slot);
    log.close().unwrap();
}

/// Opens the log on the disk, and returns a server that writes to it.
fn serve(disk: &SimulatedDisk) -> (TestServer, Arc<LogStore>) {
    let (mut server, (engine, log)) = (TestServer::new(), open(disk));
    let log = Arc::new(log);
    engine.feeds.undo_source.get_or_init(|| Arc::downgrade(&log) as _);
    engine.change_feeds(|feeds| feeds.set_log(Some(log.journal.clone())));
    engine.persistence.end_loading();
    server.executor = Executor::new(Worker::new(engine.clone(), 0), Arc::new(CommandLookup::with_default_names()));
    server.engine = engine;
    (server, log)
}

fn assert_refused(server: &mut TestServer, line: &str) {
    let reply = server.run(line);
    assert!(reply.starts_with("-MISCONF") && reply.contains("No space left on device"), "{line}: {reply}");
}

#[test]
fn removals_work_on_a_full_disk_also_after_a_restart() {
    let mut disk = SimulatedDisk::new(1, FILE_UNITS as usize * 4096);
    let (mut server, mut log) = serve(&disk);
    server.run("MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1");
    for [one, other, third] in [["a", "b", "c"], ["d", "e", "f"]] {
        assert_eq!(server.run(&format!("PEXPIRE {third} 1")), ":1\r\n");
        disk.set_capacity(disk.used_bytes());
        if one == "d" {
            disk = disk.after_kill();
            disk.set_capacity(disk.used_bytes());
            (server, log) = serve(&disk);
        }
        assert_refused(&mut server, &format!("SET large {}", "v".repeat(200_000)));
        assert_refused(&mut server, "SET small 1");
        server.expect(&[(&format!("DEL {one}"), ":1\r\n"), ("MULTI", "+OK\r\n")]);
        server.expect(&[(&format!("UNLINK {other}"), "+QUEUED\r\n"), ("EXEC", "*1\r\n:1\r\n")]);
        while server.engine.keyspace.lock(SlotId::of_key(third.as_bytes())).key_count() > 0 {
            ExpiryCycle::default().run(&server.engine, 1_000_000);
        }
        if one == "d" {
            server.expect(&[("DBSIZE", ":2\r\n"), ("FLUSHDB", "+OK\r\n")]);
        }
        disk.set_capacity(u64::MAX);
        while !log.journal.is_running() {
            assert_eq!(log.stop_reason().unwrap_or(JournalError::Full.reason()), JournalError::Full.reason());
            std::thread::yield_now();
        }
    }
    serve(&disk.after_kill()).0.expect(&[("DBSIZE", ":0\r\n")]);
}

#[test]
fn a_command_whose_effects_do_not_fit_is_undone() {
    let disk = SimulatedDisk::new(1, FILE_UNITS as usize * 4096);
    let (mut server, log) = serve(&disk);
    for number in 0..20 {
        assert_eq!(server.run(&format!("SADD set {number}{}", "m".repeat(22_000))), ":1\r\n");
    }
    server.expect(&[("SET target old", "+OK\r\n")]);
    for line in ["COPY set target REPLACE", "RENAME set target", "SUNIONSTORE target set", "SPOP set 19"] {
        disk.set_capacity(disk.used_bytes() + (200 << 10));
        assert_refused(&mut server, line);
        server.expect(&[("SCARD set", ":20\r\n"), ("GET target", "$3\r\nold\r\n")]);
        disk.set_capacity(u64::MAX);
        while !log.journal.is_running() {
            assert!(!matches!(log.journal.state(), JournalState::Failed(_)));
            std::thread::yield_now();
        }
    }
    server.expect(&[("RENAME set target", "+OK\r\n")]);
    serve(&disk.after_kill()).0.expect(&[("SCARD target", ":20\r\n"), ("DBSIZE", ":1\r\n")]);
}

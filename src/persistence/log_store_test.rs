//! Tests of the log store with damaged journals.

use super::*;
use crate::config::{Config, LiveConfig};
use crate::execution::registry;
use crate::log::directory_lock::DirectoryLock;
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

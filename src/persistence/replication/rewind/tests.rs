//! Tests of a rewind that is killed or fails, on a simulated disk.

use std::io::Cursor;
use std::sync::atomic::AtomicU64;

use super::*;
use crate::base::hash::KeyHasher;
use crate::base::key_slot::SlotId;
use crate::config::{Config, LiveConfig};
use crate::execution::registry;
use crate::log::checkpoint::NoPacer;
use crate::log::directory_lock::DirectoryLock;
use crate::log::fsync::FsyncPolicy;
use crate::log::record::{self, Record};
use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::persistence::log_directory::LockedDirectory;
use crate::persistence::log_store::{LogOptions, LogSizes};
use crate::replication::history::{History, StreamPoint};
use crate::replication::link_to_primary::{PrimaryAddress, ShardData};
use crate::replication::psync::Exactness;
use crate::replication::slot_copy::{self, CopyStart, FrameBuilder};
use crate::resp::write_command;

const FILE_UNITS: u32 = 160;
const SHARED: &str = "MSET {a}1 1 {a}2 1 b 1";
const DISCARDED: &str = "INCR {a}1";
const MISSED: &str = "INCR b,DECR {a}1,MSET c 1 {a}2 5,INCR b";
const COPY: &str = "SET {a}1 0,SET {a}2 5";
/// The values of `{a}1`, `{a}2`, `b` and `c`, before and after the rewind.
const OLD: &str = "2 1 1 -";
const NEW: &str = "0 5 3 1";

fn for_each_command(commands: &str, mut visit: impl FnMut(&[&[u8]])) {
    commands.split(',').for_each(|line| visit(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()));
}

fn encode(commands: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for_each_command(commands, |arguments| write_command(&mut bytes, arguments));
    bytes
}

fn encode_copy(start: &CopyStart, commands: &str) -> Vec<u8> {
    let (mut records, mut frame) = (TransactionBuffer::default(), FrameBuilder::with_capacity(0));
    for_each_command(commands, |arguments| {
        records.push(&SlotChange {
            slot: SlotId::of_key(arguments[1]),
            database: 0,
            sequence: 1,
            time_ms: 1,
            arguments,
        });
    });
    for Record { header, effect } in records.records() {
        let mut bytes = vec![0; record::record_bytes(effect.bytes().len())];
        record::write_encoded(&mut bytes, header, effect, 0);
        frame.add(&bytes);
    }
    [slot_copy::encode_start(start), frame.into_records_frame(), slot_copy::encode_end(1)].concat()
}

fn point(letter: &str, commands: &[&str]) -> StreamPoint {
    StreamPoint { id: letter.repeat(40), offset: commands.iter().map(|commands| encode(commands).len() as u64).sum() }
}

fn open_log(engine: &Arc<Engine>, disk: &SimulatedDisk) -> LogStore {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let name = format!("cairn-rewind-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
    let path = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&path).unwrap();
    let lock = Arc::new(DirectoryLock::lock_exclusive(&path).unwrap());
    std::fs::remove_dir_all(&path).unwrap();
    let directory = LockedDirectory { path, storage: Arc::new(disk.clone()), lock };
    let sizes = LogSizes {
        segment_bytes: 16 << 10,
        preallocate_bytes: 4096,
        file_units_max: FILE_UNITS,
        ..LogSizes::default()
    };
    let options = LogOptions {
        lanes: engine.background_lane() + 1,
        fsync_policy: FsyncPolicy::No,
        last_fsync_round: 0,
        loader_threads: 1,
        refuse_truncated: false,
        sizes,
    };
    let log = LogStore::open(&directory, engine, &options).unwrap();
    engine.change_feeds(|feeds| feeds.set_log(Some(log.journal.clone())));
    engine.resume_replication(disk);
    engine.persistence.end_loading();
    log
}

/// A temporary file that calls a function before each read.
struct WatchedFile<'a>(Cursor<Vec<u8>>, &'a dyn Fn() -> io::Result<()>);

impl Read for WatchedFile<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.1().and_then(|()| self.0.read(into))
    }
}

impl Seek for WatchedFile<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek(to)
    }
}

struct Replica {
    engine: Arc<Engine>,
    log: Option<LogStore>,
}

impl Replica {
    fn start(disk: Option<&SimulatedDisk>) -> Replica {
        crate::commands::install();
        let config = LiveConfig::new(Config::default(), None);
        let engine = Arc::new(Engine::new(config, 1, registry::count(), KeyHasher::from_seed(1, 2)));
        engine.change_feeds(|_| engine.become_replica_of(PrimaryAddress::default()));
        engine.replication.role.keep_loaded_data();
        Replica { log: disk.map(|disk| open_log(&engine, disk)), engine }
    }

    /// Starts a replica that has run the shared commands and the discarded ones.
    fn diverged(disk: Option<&SimulatedDisk>) -> Replica {
        let replica = Replica::start(disk);
        let (engine, mut runner) =
            (&replica.engine, CommandRunner::new(&replica.engine, CommandLookup::with_default_names()));
        assert!(engine.begin_relay(replica.generation(), &point("a", &[]).id, 0, Exactness::Exact));
        for commands in [SHARED, DISCARDED] {
            for_each_command(commands, |arguments| runner.run(0, arguments).unwrap());
            engine.feeds.replication_stream.relay([&encode(commands)[..]], 0);
        }
        let checkpoint = |log: &LogStore| log.checkpoint(false, u64::MAX, &mut NoPacer).map(drop);
        replica.log.as_ref().map_or(Ok(()), checkpoint).unwrap();
        replica
    }

    fn generation(&self) -> u64 {
        self.engine.replication.role.link_target().generation
    }

    /// Runs the step that changes the slots. `before_read` is called before each read of a temporary file.
    fn rewind(&self, copy: &str, before_read: &dyn Fn() -> io::Result<()>) -> Result<(), RewindError> {
        self.rewind_after(|| (), copy, before_read)
    }

    /// Like [`Replica::rewind`]. Calls `prepare` between the plan and the change.
    fn rewind_after(
        &self,
        prepare: impl FnOnce(),
        copy: &str,
        before_read: &dyn Fn() -> io::Result<()>,
    ) -> Result<(), RewindError> {
        let (engine, end) = (&self.engine, point("b", &[SHARED, MISSED]));
        let primary = History { earlier: vec![point("a", &[SHARED])], end: end.clone() };
        let branch = Branch { point: point("a", &[SHARED]), primary_history: primary.clone(), has_slot_copies: true };
        let mut rewind = Rewind::start(plan(engine, branch).unwrap(), &end.id);
        let start = CopyStart { offset: end.offset, selected_db: 0, slots: rewind.plan().copied.iter().collect() };
        rewind.on_copy_offer(end, &primary, &engine.stream_history()).unwrap();
        while rewind.step() != RewindStep::ChangeSlots {
            rewind.finish_step();
        }
        let file = |bytes| WatchedFile(Cursor::new(bytes), before_read);
        let mut files = RewindFiles { missed: file(encode(MISSED)), copy: file(encode_copy(&start, copy)) };
        prepare();
        change_slots(engine, self.log.as_ref(), self.generation(), &rewind, &mut files)
    }

    fn values(&self) -> String {
        let keyspace = &self.engine.keyspace;
        let value = |key: &str| {
            let slot = keyspace.lock(SlotId::of_key(key.as_bytes()));
            let db = slot.db(0)?;
            let at = db.find(keyspace.hasher().hash(key.as_bytes()), key.as_bytes())?;
            Some(String::from_utf8_lossy(db.entry(at).load().unwrap().value()).into_owned())
        };
        ["{a}1", "{a}2", "b", "c"].map(|key| value(key).unwrap_or("-".into())).join(" ")
    }

    /// Checks that the data set is whole, and that a position belongs to this data set. Returns the values, and true if
    /// the replica has a position.
    #[track_caller]
    fn check_whole(&self) -> (&'static str, bool) {
        let (values, end) = (self.values(), self.engine.stream_history().end);
        let states = [(OLD, point("a", &[SHARED, DISCARDED])), (NEW, point("b", &[SHARED, MISSED]))];
        let (state, position) = states.into_iter().find(|(state, _)| *state == values).expect(&values);
        assert!(end == position || end.offset == 0, "{values} at {end:?}");
        assert!(!self.engine.slots.has_refused() && !self.engine.persistence.is_loading());
        (state, end == position)
    }

    fn is_electable(&self) -> bool {
        self.engine.replication.role.status().unwrap().data != ShardData::Missing
    }
}

fn new_disk() -> SimulatedDisk {
    SimulatedDisk::new(1, FILE_UNITS as usize * 4096)
}

#[test]
fn a_kill_at_any_read_leaves_the_old_data_set() {
    let (disk, killed) = (new_disk(), std::cell::RefCell::new(Vec::new()));
    let replica = Replica::diverged(Some(&disk));
    let kill = || {
        killed.borrow_mut().push(disk.after_kill());
        Ok(())
    };
    replica.rewind(COPY, &kill).unwrap();
    assert_eq!((replica.check_whole(), replica.is_electable()), ((NEW, true), true));
    let mut states: Vec<_> = killed.take().iter().map(|disk| Replica::start(Some(disk)).check_whole()).collect();
    states.dedup();
    // The last reads copy the missed commands to the stream. A kill during them loses the position.
    assert_eq!(states, [(OLD, true), (OLD, false)]);
    assert_eq!(Replica::start(Some(&disk.after_kill())).check_whole(), (NEW, true));
    assert_eq!(Replica::start(Some(&disk.after_crash(0))).values(), NEW);
}

/// Runs one rewind for each operation of this kind, in which the disk fails from that operation on. Then kills the
/// server, or turns off the power.
fn fail_at_each(operation: DiskOperation) {
    for skip in 0.. {
        let disk = new_disk();
        let replica = Replica::diverged(Some(&disk));
        // A thread of the log can also meet the failure. Before the plan, this would prevent the rewind.
        let outcome =
            replica.rewind_after(|| disk.plan_failure(operation, skip, u64::MAX, libc::EIO), COPY, &|| Ok(()));
        let (state, _) = replica.check_whole();
        let values = match skip % 2 {
            0 => Replica::start(Some(&disk.after_crash(skip))).values(),
            _ => Replica::start(Some(&disk.after_kill())).check_whole().0.to_owned(),
        };
        assert!(values == state || values == OLD && outcome.is_err(), "{values} after {skip} operations");
        if outcome.is_ok() {
            return assert!(skip > 0 && state == NEW);
        }
    }
}

#[test]
fn a_failed_write_leaves_a_whole_data_set() {
    fail_at_each(DiskOperation::Write);
}

#[test]
fn a_failed_sync_leaves_a_whole_data_set() {
    fail_at_each(DiskOperation::Sync);
}

#[test]
fn a_failed_change_of_the_directory_leaves_a_whole_data_set() {
    fail_at_each(DiskOperation::Rename);
    fail_at_each(DiskOperation::SyncDirectory);
}

#[test]
fn after_a_failure_the_old_data_set_is_electable_and_can_rewind_again() {
    let disk = new_disk();
    let replica = Replica::diverged(Some(&disk));
    let failed = replica.rewind("SET {a}1 0,LPUSH {a}1 x", &|| Ok(()));
    assert!(matches!(failed, Err(RewindError::CommandFailed)));
    assert_eq!((replica.check_whole(), replica.is_electable()), ((OLD, true), true));
    let fill_disk = || disk.plan_failure(DiskOperation::Write, 0, u64::MAX, libc::ENOSPC);
    assert!(matches!(replica.rewind_after(fill_disk, COPY, &|| Ok(())), Err(RewindError::Disk(_))));
    assert_eq!((replica.check_whole(), replica.is_electable()), ((OLD, true), true));

    let replica = Replica::start(Some(&disk.after_kill()));
    replica.rewind(COPY, &|| Ok(())).unwrap();
    assert_eq!(replica.check_whole(), (NEW, true));
}

#[test]
fn the_journal_continues_after_a_rewind() {
    let disk = new_disk();
    let replica = Replica::diverged(Some(&disk));
    replica.rewind(COPY, &|| Ok(())).unwrap();
    for_each_command("INCR b", |arguments| {
        CommandRunner::new(&replica.engine, CommandLookup::with_default_names()).run(0, arguments).unwrap()
    });
    assert_eq!(Replica::start(Some(&disk.after_kill())).values(), "0 5 4 1");
    let outcome = replica.log.unwrap().checkpoint(false, u64::MAX, &mut NoPacer).unwrap();
    assert_eq!((outcome.records, outcome.problems), (1, Vec::new()));
}

#[test]
fn without_a_log_a_failed_command_costs_no_other_key() {
    let replica = Replica::diverged(None);
    let failed = replica.rewind("SET {a}1 0,LPUSH {a}1 x,SET {a}2 5", &|| Ok(()));
    assert!(matches!(failed, Err(RewindError::CommandFailed)));
    assert_eq!((replica.check_whole(), replica.is_electable()), ((NEW, false), false));
}

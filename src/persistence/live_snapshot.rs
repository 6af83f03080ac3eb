//! Snapshots of the live data set: for saves and full syncs.
//!
//! A snapshot has the state at the time when its [`LiveReader`] became an observer of the keyspace.

use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::live_reader::{KeyEncoder, LiveReader, ReaderGroup};
use super::snapshot::{SnapshotFile, SnapshotStats, SnapshotWriter, peer_for, write_options};
use super::snapshot_threads;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::config::Config;
use crate::engine::Engine;
use crate::log::checkpoint::Pacer;
use crate::rdb::convert::to_rdb_value;
use crate::rdb::{RdbWriteOptions, SavedKey};
use crate::store::keyspace::{Change, SlotObserver};
use crate::store::value_reader::Item;
use crate::store::{DbIndex, EntryRef, SlotGuard};
use crate::types::features::FeatureSet;
use crate::types::{Form, LargeKey};

/// Maximum number of threads. Each may use a quarter of a busy core, so four threads use one core.
const THREADS_MAX: usize = 4;

impl KeyEncoder for RdbWriteOptions {
    fn keys(&self, _: SlotId, db: DbIndex, entries: &[EntryRef<'_>], out: &mut Vec<u8>) {
        let keys = entries.iter().map(|entry| SavedKey::new(entry.key(), to_rdb_value(*entry), entry.expiry_ms()));
        self.encode_keys(db, keys, out);
    }

    fn needs_item_bytes(&self, key: &LargeKey) -> bool {
        key.needs_item_bytes(self.compression)
    }

    fn form(&self) -> Form {
        Form::Rdb(self.peer)
    }

    fn start(&self, key: &LargeKey, item_bytes: u64, out: &mut Vec<u8>) {
        self.encode_start(key, item_bytes, out);
    }

    fn items(&self, key: &LargeKey, items: &[Item<'_>], out: &mut Vec<u8>) {
        self.encode_items(key, items, out);
    }

    fn end(&self, key: &LargeKey, out: &mut Vec<u8>) {
        self.encode_end(key, out);
    }
}

/// The readers of a save.
struct SaveObserver {
    engine: Arc<Engine>,
    readers: Arc<ReaderGroup>,
}

impl SlotObserver for SaveObserver {
    fn before_change(&self, id: SlotId, slot: &mut SlotGuard<'_>, change: &Change) {
        if matches!(change, Change::Slot) && self.engine.persistence.cancel_save_for_flush() {
            self.readers.abandon();
        }
        self.readers.before_change(id, slot, change);
    }
}

/// Returns a reader in the RDB format, for all slots except `left_out`. The caller must add it as an observer.
pub(super) fn new_reader(engine: &Engine, config: &Config, peer: FeatureSet, left_out: &SlotSet) -> Arc<LiveReader> {
    let slots = SlotId::all().filter(|slot| !left_out.contains(*slot));
    Arc::new(LiveReader::of_slots(&engine.keyspace, slots, Box::new(write_options(config, peer)), 1))
}

/// Writes all keys of `reader`. Calls `check` for each key and between the parts of a large key, and stops at its error.
pub(super) fn write_keys<W: Write>(
    engine: &Engine,
    reader: &LiveReader,
    to: &mut SnapshotWriter<W>,
    pacer: &mut dyn Pacer,
    check: &dyn Fn() -> io::Result<()>,
) -> io::Result<()> {
    reader.read(&engine.keyspace, pacer, &mut |bytes, keys| to.add_encoded(bytes, keys, check))
}

/// Writes the live data set to the snapshot file `path`, as it is at the time of the call. Each thread calls `new_pacer`.
/// Stops soon if a pacer is cancelled.
pub(super) fn write_snapshot<P: Pacer + Sync>(
    engine: &Arc<Engine>,
    path: &Path,
    config: &Config,
    new_pacer: impl Fn() -> P + Sync,
) -> Result<SnapshotStats, String> {
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    let used_memory_bytes = engine.memory.used_bytes.load(Ordering::Relaxed);
    let (keyspace, peer) = (&engine.keyspace, peer_for(path, config));
    let thread_count = snapshot_threads::count_for(used_memory_bytes).min(THREADS_MAX);
    let (readers, observer, catalog) = loop {
        let unsaved = engine.unsaved_slots();
        let slots = SlotId::all().filter(|slot| !unsaved.contains(*slot));
        let readers =
            Arc::new(ReaderGroup::new(keyspace, slots, thread_count, || Box::new(write_options(config, peer))));
        let observer = Arc::new(SaveObserver { engine: engine.clone(), readers: readers.clone() });
        // No command runs at this moment. So each transaction and each script is in the snapshot completely or not at all.
        let (observer, catalog) = engine.change_feeds(|feeds| (feeds.add_observer(observer), engine.catalog.current()));
        // A move may have begun or ended meanwhile.
        if engine.unsaved_slots() == unsaved {
            break (readers, observer, catalog);
        }
    };
    engine.persistence.fix_save_content();
    let mut file = SnapshotFile::create(path, config, peer, used_memory_bytes, catalog.items()).map_err(failed)?;
    let (first_error, pacer, to) = (OnceLock::new(), new_pacer(), file.writer());
    let must_stop = || first_error.get().is_some() || pacer.is_cancelled();
    let check = || if must_stop() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) };
    let write = Mutex::new(|bytes: &[u8], keys: usize| to.add_encoded(bytes, keys, check));
    let unstarted = Mutex::new(readers.iter());
    let written = snapshot_threads::run(thread_count, || {
        std::iter::from_fn(|| unstarted.lock().next())
            .try_for_each(|reader| reader.read_to_shared(keyspace, &mut new_pacer(), &write))
            .map_err(|error| first_error.get_or_init(|| failed(error)).clone())
    });
    drop(observer);
    file.end(written)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::engine::CommandKeyspace;
    use crate::engine::command_keyspace::Expiry;
    use crate::execution::testing::TestServer;
    use crate::log::checkpoint::NoPacer;
    use crate::store::StringEncoding;

    /// The script does not declare `b`, so it locks the slot of `b` only when it uses this key.
    #[test]
    fn a_script_with_an_undeclared_key_is_in_the_snapshot_completely_or_not_at_all() {
        let mut server = TestServer::new();
        server.run("MSET a old b old");
        let engine = server.engine.clone();
        let path = std::env::temp_dir().join(format!("cairn-live-snapshot-{}.rdb", std::process::id()));
        let batch = engine.global_lock.lock_shared(0);
        let mut keyspace = CommandKeyspace::for_replay(&engine.keyspace, &engine.statistics.workers[0], 0, 0);
        let set = |keyspace: &mut CommandKeyspace<'_>, key: &[u8]| {
            assert!(keyspace.slots.lock_extra_slot(SlotId::of_key(key), || true));
            keyspace.set_string(key, b"new", Expiry::Clear, StringEncoding::Raw);
        };
        set(&mut keyspace, b"a");
        std::thread::scope(|scope| {
            let snapshot = scope.spawn(|| write_snapshot(&engine, &path, &Config::default(), || NoPacer).unwrap());
            // Enough time for the snapshot to begin. It must wait for the script instead.
            std::thread::sleep(Duration::from_millis(100));
            set(&mut keyspace, b"b");
            keyspace.slots.unlock_all();
            drop(batch);
            assert_eq!(snapshot.join().unwrap().keys, 2);
        });
        let bytes = std::fs::read(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        let has_new =
            [b"\x01a\x03new", b"\x01b\x03new"].map(|entry| bytes.windows(entry.len()).any(|part| part == entry));
        assert_eq!(has_new, [true, true]);
    }
}

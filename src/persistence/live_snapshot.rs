//! Snapshots of the live data set, for servers without a log and for full syncs.
//!
//! A thread reads one slot after another. The snapshot must have the state at the time when the observer was added.
//! So a command that is about to change an unread slot first copies the whole slot. Expiry and eviction copy only the
//! entry that they remove. The copies stay in memory until the thread has written them. They do not count towards the
//! memory limit.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::snapshot::{SnapshotFile, SnapshotStats};
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::memory::Gauge;
use crate::config::Config;
use crate::engine::Engine;
use crate::log::checkpoint::Pacer;
use crate::store::entry_table::{CURSOR_END, EntryPosition};
use crate::store::keyspace::SlotObserver;
use crate::store::{DbIndex, Entry, EntryRef, SlotGuard};

type SlotCopy = Vec<(DbIndex, Entry)>;

/// The slots that an observer has seen.
pub struct SeenSlots(Box<[AtomicBool]>);

impl Default for SeenSlots {
    fn default() -> SeenSlots {
        SeenSlots((0..SLOT_COUNT).map(|_| AtomicBool::new(false)).collect())
    }
}

impl SeenSlots {
    /// Adds a slot. Returns true if it was not seen before. The caller holds the lock of the slot.
    pub fn insert(&self, id: SlotId) -> bool {
        let is_first = !self.contains(id);
        if is_first {
            self.0[id.index()].store(true, Ordering::Relaxed);
        }
        is_first
    }

    /// Returns true if the slot was seen. The caller holds the lock of the slot.
    pub fn contains(&self, id: SlotId) -> bool {
        self.0[id.index()].load(Ordering::Relaxed)
    }
}

/// Copies each slot once: before it changes, or when the thread reads it.
pub(super) struct SlotCopier {
    engine: Arc<Engine>,
    seen_slots: SeenSlots,
    copies: Mutex<Vec<SlotCopy>>,
    memory: Gauge,
}

impl SlotCopier {
    pub fn new(engine: &Arc<Engine>) -> SlotCopier {
        SlotCopier {
            engine: engine.clone(),
            seen_slots: SeenSlots::default(),
            copies: Mutex::default(),
            memory: Gauge::default(),
        }
    }
}

impl SlotObserver for SlotCopier {
    fn before_change(&self, id: SlotId, slot: &mut SlotGuard<'_>) {
        if !self.seen_slots.insert(id) {
            return;
        }
        let hasher = self.engine.keyspace.hasher();
        self.memory.measure(|| {
            let mut copy = SlotCopy::new();
            for (index, db) in slot.dbs() {
                let mut cursor = 0;
                while !db.is_empty() && cursor < CURSOR_END {
                    cursor = db.table().scan(cursor as u32, hasher, |entry| copy.push((index, clone_entry(entry))));
                }
            }
            if !copy.is_empty() {
                self.copies.lock().push(copy);
            }
        });
    }

    fn before_removal(&self, id: SlotId, slot: &mut SlotGuard<'_>, index: DbIndex, at: EntryPosition) {
        if !self.seen_slots.contains(id)
            && let Some(db) = slot.db(index)
        {
            self.memory.measure(|| self.copies.lock().push(vec![(index, clone_entry(db.entry(at)))]));
        }
    }
}

fn clone_entry(entry: EntryRef<'_>) -> Entry {
    entry.clone_with_key(entry.key(), entry.lru())
}

/// Writes the live data set to the snapshot file `path`, as it is at the time of the call.
pub fn write_snapshot(
    engine: &Arc<Engine>,
    path: &Path,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> Result<SnapshotStats, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    let used_memory_bytes = engine.memory.used_bytes.load(Ordering::Relaxed);
    let copier = Arc::new(SlotCopier::new(engine));
    // No command runs at this moment. So each transaction and each script is in the snapshot completely or not at all.
    let (observer, libraries) =
        engine.change_feeds(|feeds| (feeds.add_observer(copier.clone()), engine.scripting.libraries.current()));
    let mut file = SnapshotFile::create(path, config, used_memory_bytes, libraries.codes()).map_err(failed)?;
    let outcome = read_slots(engine, &copier, pacer, &mut |db, entry| file.add(db, entry));
    drop(observer);
    match outcome {
        Ok(()) => {
            let keys = file.key_count();
            file.finish().map(|bytes| SnapshotStats { keys, bytes }).map_err(failed)
        }
        Err(error) => {
            file.discard();
            Err(failed(error))
        }
    }
}

/// Calls `add` for every entry, as it was when the copier was added as an observer.
pub(super) fn read_slots(
    engine: &Engine,
    copier: &SlotCopier,
    pacer: &mut dyn Pacer,
    add: &mut dyn FnMut(DbIndex, EntryRef<'_>) -> io::Result<()>,
) -> io::Result<()> {
    for id in SlotId::all() {
        // Notify only this copier. Other observers would copy the slot too early, and keep the copy in memory.
        copier.before_change(id, &mut engine.keyspace.lock(id));
        let copies = std::mem::take(&mut *copier.copies.lock());
        for (db, entry) in copies.iter().flatten() {
            if pacer.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            add(*db, entry.view())?;
            pacer.pause();
        }
        copier.memory.measure(|| drop(copies));
        pacer.pause();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::*;
    use crate::engine::CommandKeyspace;
    use crate::engine::command_keyspace::Expiry;
    use crate::execution::testing::TestServer;
    use crate::log::checkpoint::NoPacer;
    use crate::store::StringEncoding;

    fn copied_entries(copier: &SlotCopier) -> usize {
        copier.copies.lock().iter().map(Vec::len).sum()
    }

    #[test]
    fn only_a_change_copies_its_slot_and_only_once() {
        let mut server = TestServer::new();
        server.run("MSET {a}1 x {a}2 x b x");
        let engine = server.engine.clone();
        let copier = Arc::new(SlotCopier::new(&engine));
        let observer = engine.keyspace.add_observer(copier.clone());
        for read in ["GET {a}1", "MGET {a}1 b", "TOUCH b", "EXISTS b", "DBSIZE", "KEYS *", "RANDOMKEY", "SCAN 0"] {
            server.run(read);
            assert_eq!(copied_entries(&copier), 0, "{read}");
        }
        for write in ["SET {a}1 y", "DEL {a}2", "APPEND {a}1 z"] {
            server.run(write);
            assert_eq!(copied_entries(&copier), 2, "{write}");
        }
        assert!(copier.copies.lock().iter().flatten().all(|(_, entry)| entry.view().value() == b"x"));
        drop(observer);
        server.run("DEL b");
        assert_eq!(copied_entries(&copier), 2);
    }

    /// Returns the strings of the snapshot, by key.
    fn read_all(engine: &Engine, copier: &SlotCopier) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        read_slots(engine, copier, &mut NoPacer, &mut |_, entry| {
            let [key, value] = [entry.key(), entry.value()].map(|text| String::from_utf8_lossy(text).into_owned());
            assert_eq!(found.insert(key, value), None, "a key is there twice");
            Ok(())
        })
        .unwrap();
        found
    }

    fn strings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn each_observer_sees_the_data_set_as_it_was_when_the_observer_was_added() {
        let mut server = TestServer::new();
        let engine = server.engine.clone();
        let [first, second] = [(); 2].map(|()| Arc::new(SlotCopier::new(&engine)));
        server.run("MSET a 1 b 1 c 1");
        server.insert_expired(0, "expired");
        let first_observer = engine.keyspace.add_observer(first.clone());
        server.run("MSET a 2 d 2");
        let second_observer = engine.keyspace.add_observer(second.clone());
        server.run("MSET a 3 b 3 expired 3 e 3");
        assert_eq!(read_all(&engine, &first), strings(&[("a", "1"), ("b", "1"), ("c", "1"), ("expired", "v")]));
        drop(first_observer);
        server.run("FLUSHALL");
        assert_eq!(copied_entries(&first), 0, "it was removed");
        let seen = [("a", "2"), ("b", "1"), ("c", "1"), ("d", "2"), ("expired", "v")];
        assert_eq!(read_all(&engine, &second), strings(&seen));
        drop(second_observer);
        assert!(!engine.keyspace.has_observers());
    }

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
            let snapshot = scope.spawn(|| write_snapshot(&engine, &path, &Config::default(), &mut NoPacer).unwrap());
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

//! Keeps an index for each definition in the catalog. The crate `cairn-search` has the indexes themselves.
//!
//! When a slot is unlocked, each index matches the keys of this slot, or has marked the slot as *stale*. A command
//! updates the indexes with the keys that it has changed (`store/indexer.rs`). If any key may have changed, as after
//! FT.CREATE or a full sync, the slot becomes stale. Then a background job compares it with the index (`refresh.rs`),
//! and queries wait.

pub mod cursors;
pub mod exchange;
mod graphs;
mod index_set;
mod live_index;
mod new_keys;
mod prefix_tree;
mod previous;
pub mod query_memory;
mod refresh;
mod room;
pub mod rows;
pub mod shards;
mod shortage;
mod slot_access;
mod stale_slots;
#[cfg(any(test, feature = "fuzzing"))]
mod testing;
#[cfg(test)]
mod tests;
mod unfit_file;
mod work_memory;

use std::cell::LazyCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use cairn_search::{Definitions, Item};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::cursors::Cursors;
use self::graphs::GraphFiles;
use self::index_set::IndexSet;
use self::live_index::Origin;
pub use self::live_index::{IndexIdentity, LiveIndex, TermCount};
use self::query_memory::QueryLeases;
use self::refresh::ReplacedSlots;
use self::shards::Shards;
pub use self::slot_access::{SlotAccess, SlotBusy};
use self::stale_slots::Groups;
use self::unfit_file::UnfitFile;
use self::work_memory::WorkMemory;
use super::Engine;
use super::pool::Pool;
use crate::base::clock;
use crate::base::hash::KeyHasher;
use crate::base::key_slot::SlotId;
use crate::base::memory_limit::memory_limit_bytes;
use crate::store::DbRef;
use crate::store::indexer::{ChangedKeys, KeyIndexer};

/// Limit for the long queries that run at the same time. They share the cores, so a slow one delays no other.
const QUERY_THREADS_MAX: usize = 64;

pub struct Indexes {
    live: ArcSwap<IndexSet>,
    /// The definitions for which `live` was last checked.
    followed: Mutex<Definitions>,
    /// Only a server that has loaded its data has this. The engines of tools and of full syncs keep no indexes.
    host: OnceLock<Arc<Host>>,
    pub cursors: Cursors,
    pub shards: Shards,
    graph_files: GraphFiles,
    /// For the queries that are too long for a worker.
    pub queries: Pool,
    query_leases: QueryLeases,
    /// True if each running command notes its changes of time series, for the views of queries.
    pub has_series_notes: AtomicBool,
    /// Tells the first worker that a temporary index is idle.
    pub idle_found: Notify,
}

impl Default for Indexes {
    fn default() -> Indexes {
        let (live, host, cursors, shards, graph_files, idle_found) = Default::default();
        let (followed, query_leases, has_series_notes) = Default::default();
        Indexes {
            live,
            followed,
            host,
            cursors,
            shards,
            graph_files,
            queries: Pool::new(QUERY_THREADS_MAX),
            query_leases,
            has_series_notes,
            idle_found,
        }
    }
}

/// What the background jobs need.
struct Host {
    engine: Weak<Engine>,
    /// Queries use another pool, so they cannot delay these jobs.
    pool: Pool,
    thread_count: usize,
    memory: Arc<WorkMemory>,
    had_high_pressure: AtomicBool,
    /// The limit for keys and indexes if `maxmemory` sets none.
    machine_bytes: u64,
    /// The memory of all indexes, and the steady time of this sum.
    index_bytes: Mutex<(Option<u64>, u64)>,
    unfit_file: UnfitFile,
    replaced: ReplacedSlots,
    /// The number of indexes with stale slots of their own.
    incomplete_count: Arc<AtomicUsize>,
}

impl Host {
    fn new(engine: &Arc<Engine>, thread_count: usize) -> Arc<Host> {
        Arc::new(Host {
            engine: Arc::downgrade(engine),
            pool: Pool::new(thread_count),
            thread_count,
            memory: WorkMemory::new(&engine.memory.budget),
            had_high_pressure: AtomicBool::new(false),
            machine_bytes: memory_limit_bytes() / 8 * 7,
            index_bytes: Mutex::default(),
            replaced: ReplacedSlots::default(),
            incomplete_count: Arc::default(),
            unfit_file: UnfitFile::read(&engine.config.load()),
        })
    }
}

impl Engine {
    /// Must be called after a data set was loaded, while no command runs. Begins to rebuild its indexes.
    pub fn open_indexes(self: &Arc<Engine>) {
        self.indexes.host.get_or_init(|| Host::new(self, self.statistics.workers.len()));
        self.indexes.match_catalog(Origin::Load);
        self.look_for_graph_files();
    }

    /// Must be called regularly. Saves graphs, removes idle cursors, and lets a worker remove idle temporary indexes.
    pub fn maintain_indexes(&self) {
        self.indexes.save_unfit_names(self);
        self.indexes.save_changed_graphs();
        self.indexes.cursors.remove_idle();
        self.indexes.cursors.drop_if_overdrawn(&self.memory.budget);
        self.count_query_lookups();
        let live = self.indexes.live.load();
        if self.is_replica() {
            // A replica does not see the queries of its primary. So the idle time begins when it takes over.
            live.iter().for_each(|index| index.note_use());
        } else if live.iter().any(|index| index.is_idle()) {
            self.indexes.idle_found.notify_one();
        }
    }
}

impl Indexes {
    /// Must be called after each change of the definitions, by a command that holds all slots.
    pub fn follow_catalog(self: &Arc<Indexes>) {
        self.match_catalog(Origin::Command);
    }

    /// Like [`Indexes::follow_catalog`], if the added indexes may have existed before, as after the undo of a drop.
    pub fn follow_earlier_catalog(self: &Arc<Indexes>) {
        self.match_catalog(Origin::Return);
    }

    fn match_catalog(self: &Arc<Indexes>, origin: Origin) {
        let Some((host, engine)) = self.host.get().and_then(|host| Some((host, host.engine.upgrade()?))) else {
            return;
        };
        let (catalog, old, mut added) = (engine.catalog.current(), self.all(), Vec::new());
        if engine.cluster.is_enabled() && !catalog.indexes.is_empty() {
            exchange::wake(&engine);
        }
        // Aliases, synonyms and dictionaries need no change of the live indexes.
        let followed = std::mem::replace(&mut *self.followed.lock(), catalog.indexes.clone());
        let address = |item: Option<&Item>| match item {
            Some(Item::Index(index)) => Some(Arc::as_ptr(&index.definition)),
            Some(Item::Dictionary(_)) | None => None,
        };
        let is_kept = |name| address(catalog.indexes.item(name)) == address(followed.item(name));
        if origin != Origin::Load && catalog.indexes.changed_names(&followed).all(is_kept) {
            return;
        }
        let slots_with_keys = LazyCell::new(|| engine.keyspace.occupied.iter().collect::<Groups>());
        let live = catalog.indexes.iter().map(|named| match old.find(&named.name) {
            Some(kept) if origin != Origin::Load && Arc::ptr_eq(kept.definition(), &named.definition) => kept.clone(),
            replaced => {
                let origin = (origin, replaced.map(Arc::as_ref));
                let new =
                    Arc::new(LiveIndex::new(named, &engine.config.load(), host.clone(), origin, &slots_with_keys));
                added.push(new.clone());
                new
            }
        });
        let live = Arc::new(IndexSet::new(live.collect()));
        for removed in old.iter().filter(|old| live.find(&old.name).is_none_or(|kept| !Arc::ptr_eq(kept, old))) {
            if !removed.graphs.is_empty() {
                self.graph_files.on_removed_graphs();
            }
            match live.find(&removed.name).filter(|_| origin != Origin::Load) {
                Some(new) => new.take_over_from(removed.clone(), &engine.memory.budget),
                None => removed.close(),
            }
        }
        self.live.store(live.clone());
        engine.keyspace.set_indexed(self.clone(), !live.is_empty());
        added.iter().for_each(LiveIndex::schedule);
    }

    pub fn all(&self) -> Arc<IndexSet> {
        self.live.load_full()
    }

    /// Aliases do not count.
    pub fn find(&self, name: &[u8]) -> Option<Arc<LiveIndex>> {
        self.live.load().find(name).cloned()
    }

    /// Returns false if no index has a stale slot.
    #[inline]
    pub fn may_have_stale_slots(&self) -> bool {
        self.host.get().is_some_and(|host| host.incomplete_count.load(Ordering::Relaxed) > 0 || host.replaced.has_any())
    }

    /// Returns true until the indexes of a loaded data set have all its keys.
    pub fn are_rebuilding(&self) -> bool {
        self.live.load().iter().any(|index| index.is_rebuilding())
    }
}

impl KeyIndexer for Indexes {
    fn covers(&self, key: &[u8]) -> bool {
        self.live.load().places_for(key).next().is_some()
    }

    fn update(&self, id: SlotId, db: DbRef<'_>, hasher: &KeyHasher, changes: &ChangedKeys) {
        let (all, now_ms) = (self.live.load(), clock::unix_ms());
        let update = || {
            for key in changes.written_keys().filter(|_| !all.skipping.is_empty()) {
                all.places_for(key).for_each(|place| all[place].note_write(id, db, hasher, key));
            }
            for key in changes.keys() {
                all.places_for(key).for_each(|place| all[place].update_key(id, db, hasher, key, now_ms));
            }
        };
        if (changes.is_whole_slot || catch_unwind(AssertUnwindSafe(update)).is_err())
            && let Some(host) = self.host.get()
        {
            all.skipping.iter().for_each(|live| live.forget_new_keys(id));
            // If no thread can start, the slot is still marked. The next query refreshes it.
            let _ = catch_unwind(AssertUnwindSafe(|| self.on_replaced_slot(host, id)));
        }
    }
}

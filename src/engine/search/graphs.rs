//! Saves the graphs of VECTOR fields for the next start. If an index is replaced, passes its graphs to the new index.
//!
//! A saved graph only saves time. The index takes the nodes whose vectors it finds in the keys, and repairs the rest. So
//! a file may be old, damaged or missing, and needs no fsync.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;
use std::{fs, io, thread};

use cairn_search::{Index, VectorField};
use cairn_vector::{LoadedGraph, SavedGraph};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::room::{self, Growth};
use super::{Host, Indexes, LiveIndex};
use crate::base::{clock, memory};
use crate::engine::Engine;
use crate::log::disk::Disk;
use crate::log::pending_file;

const DIRECTORY_NAME: &str = "cairn-graphs";
/// A smaller graph is built in a moment.
const NODES_MIN: usize = 1000;
/// A running server saves its graphs at most this often.
const PERIOD_MS: u64 = 30_000;
/// A running server saves a graph if it has more changes than its nodes divided by this number.
const CHANGED_SHARE_DIVISOR: u64 = 16;
/// A load waits this long for memory, because a replaced index or an old data set may still be freed.
const LOAD_WAIT_MS: u64 = 1000;
const LOAD_RETRY: Duration = Duration::from_millis(5);

/// The state of the VECTOR fields of one index, in their order.
pub(super) struct Graphs {
    fields: Vec<FieldState>,
    loaded: Once,
    is_saving: AtomicBool,
}

struct FieldState {
    field: Arc<VectorField>,
    file_name: OsString,
    /// The graph of the same field in the replaced index.
    inherited: Mutex<Option<SavedGraph>>,
    /// The count of changes at the last save.
    saved_changes: AtomicU64,
}

impl Graphs {
    pub fn new(name: &[u8], index: &Index, replaced: Option<&Graphs>) -> Graphs {
        let state = |field: &Arc<VectorField>| {
            let (settings, field_name) = (field.settings, &index.definition().fields[field.number].name);
            let numbers = [settings.numbers as usize, settings.dimension, settings.metric as usize, settings.graph?.m];
            let hash = xxh3_64(&[name, b"\0", field_name, format!("\0{numbers:?}").as_bytes()].concat());
            let file_name = OsString::from(format!("{hash:016x}"));
            let same = replaced.and_then(|old| old.fields.iter().find(|it| it.file_name == file_name));
            let inherited = same.filter(|it| it.field.node_count() > 0).map(|it| it.field.save_graph());
            let saved_changes = AtomicU64::new(if inherited.is_some() { NEVER_SAVED } else { 0 });
            Some(FieldState { field: field.clone(), file_name, inherited: Mutex::new(inherited), saved_changes })
        };
        let fields = index.vector_fields().iter().filter_map(state).collect();
        Graphs { fields, loaded: Once::new(), is_saving: AtomicBool::new(false) }
    }

    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    pub fn is_saving(&self) -> bool {
        self.is_saving.load(Ordering::Relaxed)
    }

    /// Must be called before the index reads the keys. Only the first call loads, and the others wait for it.
    pub fn load_once(&self, engine: &Engine, host: &Host) {
        self.loaded.call_once_force(|_| {
            for state in &self.fields {
                let _loading = engine.indexes.graph_files.loading.lock();
                memory::run_job(|| state.load(engine, host));
            }
        });
    }
}

/// Differs from each count of changes.
const NEVER_SAVED: u64 = u64::MAX / 2;

impl FieldState {
    /// Leaves the graph empty if the stored form or the graph does not fit. Then it is built from the keys.
    fn load(&self, engine: &Engine, host: &Host) {
        let (path, inherited) = (directory(engine).join(&self.file_name), self.inherited.lock().take());
        let size = inherited.as_ref().map(|graph| graph.encoded_bytes() as u64);
        let Some(size) = size.or_else(|| Some(fs::metadata(&path).ok()?.len())) else { return };
        let end_ms = clock::steady_ms() + LOAD_WAIT_MS;
        let is_late = || clock::steady_ms() > end_ms;
        let Ok(_lease) = engine.memory.budget.wait_for(size, &is_late) else { return };
        let Some(bytes) = inherited.map(|graph| graph.encode()).or_else(|| fs::read(&path).ok()) else { return };
        let graph_bytes = LoadedGraph::memory_bytes(self.field.settings, &bytes) as i64;
        while room::free_bytes(engine, host, Growth::Again) < graph_bytes {
            if is_late() {
                return;
            }
            thread::sleep(LOAD_RETRY);
        }
        if !self.field.load_graph(&bytes) {
            tracing::warn!("The file {} is damaged. Its graph is built again from the keys.", path.display());
        }
    }

    fn unsaved_changes(&self) -> u64 {
        self.field.change_count().abs_diff(self.saved_changes.load(Ordering::Relaxed))
    }

    fn is_due(&self) -> bool {
        self.unsaved_changes() > self.field.node_count().max(NODES_MIN) as u64 / CHANGED_SHARE_DIVISOR
    }

    fn save(&self, directory: &Path) -> io::Result<()> {
        let (path, changes) = (directory.join(&self.file_name), self.field.change_count());
        if self.field.node_count() >= NODES_MIN {
            fs::create_dir_all(directory)?;
            let (disk, name) = Disk::containing(&path)?;
            pending_file::replace_unsynced(&disk, &name, |mut file| self.field.save_graph().write(&mut file))?;
        } else if path.exists() {
            fs::remove_file(path)?;
        }
        self.saved_changes.store(changes, Ordering::Relaxed);
        Ok(())
    }
}

/// The state of the directory.
#[derive(Default)]
pub(super) struct GraphFiles {
    /// True if the directory can have files of removed fields.
    may_have_unused: AtomicBool,
    last_save_ms: AtomicU64,
    saving: Mutex<()>,
    /// One graph is loaded at a time, so that each load sees the room that the others have left.
    loading: Mutex<()>,
}

impl GraphFiles {
    pub fn on_removed_graphs(&self) {
        self.may_have_unused.store(true, Ordering::Relaxed);
    }
}

fn directory(engine: &Engine) -> PathBuf {
    Path::new(&engine.config.load().dir).join(DIRECTORY_NAME)
}

impl Indexes {
    /// Lets a background job save the graphs that have changed much.
    pub(super) fn save_changed_graphs(&self) {
        let (files, now_ms) = (&self.graph_files, clock::steady_ms());
        let Some(host) = self.host.get().filter(|_| now_ms >= files.last_save_ms.load(Ordering::Relaxed) + PERIOD_MS)
        else {
            return;
        };
        let is_due = |live: &Arc<LiveIndex>| live.is_complete() && live.graphs.fields.iter().any(FieldState::is_due);
        if files.may_have_unused.load(Ordering::Relaxed) || self.all().iter().any(is_due) {
            files.last_save_ms.store(now_ms, Ordering::Relaxed);
            let engine = host.engine.clone();
            host.pool.run(move || {
                engine.upgrade().into_iter().for_each(|it| memory::run_job(|| it.save_graphs_if(FieldState::is_due)))
            });
        }
    }
}

impl Engine {
    pub(super) fn look_for_graph_files(&self) {
        if directory(self).is_dir() {
            self.indexes.graph_files.on_removed_graphs();
        }
    }

    /// Saves each graph that has changed.
    pub fn save_graphs(&self) {
        self.save_graphs_if(|state| state.unsaved_changes() > 0);
    }

    fn save_graphs_if(&self, is_wanted: fn(&FieldState) -> bool) {
        let (files, directory) = (&self.indexes.graph_files, directory(self));
        let (_saving, may_have_unused) = (files.saving.lock(), files.may_have_unused.swap(false, Ordering::Relaxed));
        let (all, config) = (self.indexes.all(), self.config.load());
        let keeps_keys = config.appendonly || !config.save.is_empty();
        let complete = all.iter().filter(|live| keeps_keys && live.is_complete());
        let fields = complete.flat_map(|live| live.graphs.fields.iter().map(|state| (&live.graphs, state)));
        for (graphs, state) in fields.filter(|(_, state)| is_wanted(state)) {
            graphs.is_saving.store(true, Ordering::Relaxed);
            let saved = state.save(&directory);
            graphs.is_saving.store(false, Ordering::Relaxed);
            if let Err(error) = saved {
                tracing::warn!(
                    "Cannot save a graph in {}: {error}. The next start builds it again.",
                    directory.display()
                );
            }
        }
        if may_have_unused {
            let used: BTreeSet<_> =
                all.iter().flat_map(|live| &live.graphs.fields).map(|state| &state.file_name).collect();
            let unused = fs::read_dir(&directory)
                .into_iter()
                .flatten()
                .flatten()
                .filter(|file| !used.contains(&file.file_name()));
            // Errors are ignored, because an unused file only takes space.
            unused.for_each(|file| _ = fs::remove_file(file.path()));
        }
    }
}

//! What the indexes do if memory is short: they pause, give up and begin again. `room.rs` decides when.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_search::{Pressure, WorkBudget};

use super::room::{self, Growth, Reached};
use super::{Indexes, LiveIndex};
use crate::base::key_slot::SlotId;

use crate::engine::Engine;

/// A writer does no job that needs more memory, because its client and its slot wait meanwhile.
const WRITER_JOB_BYTES_MAX: usize = 16 << 20;

impl LiveIndex {
    /// Returns true if the index does not fit into the memory. It has no documents until there is room.
    pub fn lacks_room(&self) -> bool {
        self.room.has_given_up()
    }

    /// Returns the key of a document whose inversion lacks memory, and the bytes that it needs.
    pub fn too_large(&self) -> Option<(Vec<u8>, usize)> {
        self.index.too_large()
    }

    pub(super) fn has_room(&self, growth: Growth) -> bool {
        self.host.engine.upgrade().is_none_or(|engine| room::free_bytes(&engine, &self.host, growth) >= 0)
    }

    /// Returns true while the indexes that have fitted before a load must be built first.
    pub(super) fn waits_for_others(&self, engine: &Engine) -> bool {
        let goes_first = |other: &Arc<LiveIndex>| other.room.has_fitted() && other.is_rebuilding();
        let waits = self.is_loaded_as_unfit() && engine.indexes.all().iter().any(goes_first);
        self.waits_for_memory.fetch_or(waits, Ordering::Relaxed);
        waits
    }

    /// Pauses the build. If the room has been short for too long, removes all documents.
    pub(super) fn on_shortage(&self, engine: &Engine) {
        let measure = || {
            let statistics = self.statistics();
            let bytes = (statistics.memory_bytes - statistics.waste_bytes.min(statistics.memory_bytes)) as u64;
            Reached { bytes, documents: statistics.documents as u64, progress: self.progress() }
        };
        let clear = || {
            // A query that has begun must see that its documents are gone.
            self.add_stale(&SlotId::all().collect());
            self.index.clear();
        };
        if let Some(bytes) = self.room.on_shortage((engine, &self.host), measure, clear) {
            tracing::warn!(
                "The index \"{}\" does not fit into the memory. It needs about {} MB. Its queries fail until there is \
                 room. Raise maxmemory, delete keys, or drop the index.",
                self.name.escape_ascii(),
                bytes.div_ceil(1 << 20)
            );
        }
    }

    /// Does jobs on this thread while the pressure is at least `level`, or briefly waits for those of other threads.
    /// The caller may hold slots.
    pub(super) fn help_at(&self, level: Pressure) {
        while self.host.memory.pressure() >= level {
            if !super::work_memory::run_in_background(|| self.index.work_within(WRITER_JOB_BYTES_MAX)) {
                return self.host.memory.wait_for_running_job();
            }
        }
    }

    /// Must be called at the end of each job. Returns true if a document waits for memory.
    pub(super) fn report_large_document(&self) -> bool {
        let too_large = self.too_large();
        let was_reported = self.has_reported_large_document.swap(too_large.is_some(), Ordering::Relaxed);
        if let Some((_, bytes)) = too_large.as_ref().filter(|_| !was_reported) {
            tracing::warn!(
                "A document of the index \"{}\" needs at least {} MB of free memory to be indexed. The queries of the \
                 index fail until there is room, or until the key is changed. FT.INFO shows the key.",
                self.name.escape_ascii(),
                bytes.div_ceil(1 << 20)
            );
        }
        too_large.is_some()
    }
}

impl Indexes {
    /// Returns true while an index is built, or waits for room.
    pub fn have_stale_slots(&self) -> bool {
        self.may_have_stale_slots() && self.all().iter().any(|live| !live.is_complete())
    }

    /// Must be called regularly. Continues the work that waits for memory.
    pub fn resume_work(&self, engine: &Engine) {
        let (Some(host), all) = (self.host.get(), self.all()) else { return };
        host.memory.update_lease();
        let is_high = host.memory.pressure() >= Pressure::High;
        let was_high = host.had_high_pressure.swap(is_high, Ordering::Relaxed);
        for live in all.iter() {
            live.check_previous(&engine.memory.budget);
            if is_high && was_high && !live.has_jobs() {
                live.index.accept_waste();
            }
            if live.waits_for_memory.swap(false, Ordering::Relaxed) || is_high {
                live.schedule();
            }
        }
        // Only one index begins again at a time. Otherwise several could fail, of which one would fit.
        let mut unfit: Vec<_> = all.iter().filter(|live| live.lacks_room()).collect();
        unfit.sort_by_key(|live| !live.room.has_fitted());
        if !unfit.is_empty()
            && all.iter().all(|live| live.lacks_room() || live.is_complete())
            && let Some(live) = unfit.into_iter().find(|live| live.room.try_again(engine, host))
        {
            tracing::info!("The index \"{}\" may fit now, and is built again.", live.name.escape_ascii());
            live.schedule();
        }
    }

    pub(super) fn save_unfit_names(&self, engine: &Engine) {
        let (Some(host), all) = (self.host.get(), self.all()) else { return };
        let is_unfit =
            |live: &&Arc<LiveIndex>| live.lacks_room() || !live.is_complete() && host.unfit_file.contains(&live.name);
        host.unfit_file.update(&engine.config.load(), all.iter().filter(is_unfit).map(|live| &live.name[..]));
    }
}

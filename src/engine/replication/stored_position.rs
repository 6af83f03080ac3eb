//! The position of the data set across restarts: begins to store it, and finds it again at the start.
//!
//! The position is stored while both the log and the replication stream are on. `replication::resume` decides if a
//! stored position fits the loaded log. There are four ways to give up a position:
//!
//! | function | when | next sync | sync after a restart |
//! |---|---|---|---|
//! | `Engine::require_full_sync` | the data set changes outside of the stream | full | full |
//! | `ReplicationStream::forget_position` | the files fail | partial | full |
//! | `Engine::note_inexact_copy` | a replica differs from its stream | partial | full |
//! | `ReplicationStream::stop_storing` | the log is detached | partial | partial, with this log |

use std::io;
use std::sync::atomic::Ordering;

use crate::base::{clock, process, random};
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::propagation::effect::EffectSink;
use crate::log::replication::{StoredStream, StreamFile, StreamHeader, StreamMark, StreamWriter, block_start};
use crate::log::storage::Storage;
use crate::replication::history::History;
use crate::replication::ids::ReplicationIds;
use crate::replication::link_to_primary::LinkToPrimary;
use crate::replication::primary_start::PrimaryStart;
use crate::replication::psync::Exactness;
use crate::replication::resume::{self, Doubt, LoadedLog, ResumedStream};
use crate::replication::rewind::RewindState;

/// The stored stream takes at most this part of the file system.
const DISK_DIVISOR: u64 = 16;

/// Returns the number of blocks for the ring beside this log, or `None` if the log has no files.
fn ring_blocks(log: &dyn EffectSink, config: &Config) -> Option<u32> {
    Some(StreamWriter::blocks_for(config.repl_backlog_disk_size.min(log.disk_bytes()? / DISK_DIVISOR)))
}

impl Engine {
    /// Applies a new value of `repl-backlog-disk-size`.
    pub fn resize_stored_stream(&self, config: &Config) {
        if let Some(blocks) = self.effect_sink().and_then(|log| ring_blocks(&*log, config)) {
            self.feeds.replication_stream.resize_ring(blocks, config.repl_backlog_disk_size > 0);
        }
    }

    /// Returns the replication ids, and the end of the stream.
    pub fn stream_history(&self) -> History {
        let ids = self.replication.ids.lock();
        ids.history(self.feeds.replication_stream.end())
    }

    /// Changes the replication ids, in memory and beside the log.
    pub fn change_replication_ids<R>(&self, change: impl FnOnce(&mut ReplicationIds) -> R) -> R {
        let mut ids = self.replication.ids.lock();
        let before = ids.clone();
        let result = change(&mut ids);
        if *ids != before {
            self.feeds.replication_stream.store_ids(ids.encode());
        }
        if ids.current() != before.current() {
            self.replication.id_changes.fetch_add(1, std::sync::atomic::Ordering::Release);
            // The position from the start says nothing about the new id.
            self.trust_own_data();
        }
        result
    }

    /// Notes that the data set of this replica differs from its stream. A restart then costs a full sync, and so does a
    /// rewind.
    pub fn note_inexact_copy(&self, reason: &str) {
        self.feeds.replication_stream.forget_position(reason);
        *self.replication.rewind.lock() = RewindState::NoExactCopy;
    }

    /// Notes that this server removes expired or evicted data. The stream of a replica lacks such a removal. So a
    /// replica gives up its position. Call this before the log gets the removal.
    pub(in crate::engine) fn note_removal_on_replica(&self) {
        if self.is_replica() {
            self.note_inexact_copy("this replica evicts or expires data that its primary may have");
        }
    }

    /// Returns true if this server is a replica whose data set differs from its stream.
    pub fn is_inexact_copy(&self) -> bool {
        self.is_replica() && self.replication.rewind.lock().exactness() == Exactness::Inexact
    }

    /// Removes the stream of this replica after `end`, and takes the ids of `history`. The stored position then belongs
    /// to the log as it is now. The caller holds the global lock exclusively.
    pub fn truncate_stream(&self, end: StreamMark, history: &History) {
        let was_stored = self.feeds.replication_stream.is_stored();
        let records = self.keyspace.sequences().iter().sum();
        let mut ids = self.replication.ids.lock();
        *ids = ReplicationIds::of_history(history);
        self.feeds.replication_stream.truncate(end, ids.encode(), records);
        drop(ids);
        self.replication.role.selected_db.store(end.database, Ordering::Relaxed);
        self.disconnect_replicas();
        // The files may have begun after `end`.
        if was_stored {
            self.store_position();
        }
    }

    /// Begins to store the position, if it is not stored yet. The caller holds the global lock exclusively, and all
    /// effects are propagated.
    pub fn store_position(&self) {
        let stream = &self.feeds.replication_stream;
        if self.is_inexact_copy() || stream.is_stored() || stream.backlog_info().is_none() {
            return;
        }
        self.store_stream(|log, mut header, StreamMark { offset: end, database }| {
            let file = log.open_stream_file()?;
            file.clear()?;
            (header.first_offset, header.salt) = (end, random::entropy_u64());
            let unused_bytes = vec![0; (end - block_start(end)) as usize];
            StreamWriter::start(file, header, block_start(end), &unused_bytes, database)
        });
    }

    /// Calls `start` with the log, a header for the data set as it is now, and the end of the stream.
    fn store_stream(&self, start: impl FnOnce(&dyn EffectSink, StreamHeader, StreamMark) -> io::Result<StreamWriter>) {
        let Some(log) = self.effect_sink().filter(|_| !self.slots.has_refused()) else { return };
        let config = self.config.load();
        let Some(blocks) = ring_blocks(&*log, &config) else { return };
        self.resize_stored_stream(&config);
        let base_records = self.keyspace.sequences().iter().sum();
        // Keep the ids locked, so that the file gets the latest ids and write defaults.
        let ids = self.replication.ids.lock();
        let header = StreamHeader {
            blocks,
            base_records,
            boot_id: process::boot_id(),
            ids: ids.encode(),
            newer_writes: self.replication.replicas.older.newer_writes(),
            write_defaults: self.replication.role.write_defaults.to_stored(),
            ..StreamHeader::default()
        };
        if let Err(error) = self.feeds.replication_stream.store(|end| start(&*log, header, end)) {
            tracing::warn!("The replication stream cannot be stored, so a restart costs a full sync: {error}");
        }
    }

    /// Continues the replication stream of the earlier process. `storage` has the log that was just loaded. No command
    /// has changed the data set since.
    pub fn resume_replication(&self, storage: &dyn Storage) {
        let _exclusive_guard = self.global_lock.lock_exclusive();
        match self.find_position(storage) {
            Ok(Some((stream, header))) => {
                let (history, role) = (stream.ids.shared_history(stream.end()), &self.replication.role);
                *role.primary_start.lock() = PrimaryStart::Unchecked(Some(history.end.clone()));
                role.with_link(LinkToPrimary::on_position_loaded);
                self.cluster.read(|state| state.on_position_loaded(history));
                return self.resume_stream(storage, stream, &header);
            }
            Ok(None) => {}
            Err(doubt) => tracing::warn!("Replication needs a full sync, because {doubt}."),
        }
        if let Err(error) = StreamFile::remove(storage) {
            tracing::warn!("The stored replication stream cannot be removed: {error}");
        }
    }

    /// Returns the stream and the header with which it was stored.
    fn find_position(&self, storage: &dyn Storage) -> Result<Option<(ResumedStream, StreamHeader)>, Doubt> {
        let Some(stored) = StoredStream::read(storage)? else { return Ok(None) };
        let (sequences, boot_id) = (self.keyspace.sequences(), process::boot_id());
        let (has_refused_slots, migrated_sequence) =
            (self.slots.has_refused(), self.catalog.current().history.migrated_sequence);
        let log = LoadedLog { sequences: &sequences, has_refused_slots, migrated_sequence, boot_id: &boot_id };
        Ok(Some((resume::resume(&stored, log)?, stored.header)))
    }

    fn resume_stream(&self, storage: &dyn Storage, mut stream: ResumedStream, stored: &StreamHeader) {
        tracing::info!("The stored replication position is {}:{}", stream.ids.current(), stream.end());
        if self.is_replica() {
            stream.ids.undo_unused_branch(stream.end());
        } else {
            stream.ids.branch_at_start(stream.end());
            self.replication.replicas.on_promotion(clock::steady_ms());
        }
        *self.replication.ids.lock() = stream.ids.clone();
        self.replication.role.selected_db.store(stream.database, Ordering::Relaxed);
        self.feeds.replication_stream.resume(&stream, self.config.load().repl_backlog_size);
        self.replication.replicas.older.resume(stored.newer_writes, stream.end());
        self.replication.role.write_defaults.resume(stored.write_defaults.as_deref());
        self.store_stream(|log, mut header, _| {
            StreamFile::keep_old_position(storage)?;
            let file = log.open_stream_file()?;
            if stream.changes_ring {
                // The old position and the old marks do not fit the new bytes.
                StreamFile::remove_old_position(storage)?;
                file.clear_marks()?;
            }
            (header.first_offset, header.salt) = (stream.first_offset, stored.salt);
            if header.blocks != stored.blocks {
                // In a ring of another size, the blocks have other places.
                file.clear()?;
                header.first_offset = stream.first_offset.max(stream.start);
            }
            StreamWriter::start(file, header, stream.start, &stream.last_bytes, stream.database)
        });
        if let Err(error) = StreamFile::remove_old_position(storage) {
            self.feeds.replication_stream.forget_position(&error.to_string());
        }
    }
}

//! Tracks since when this server has writes that its next primary may lack.
//!
//! Usually the backlog shows exactly which writes the primary lacks. Otherwise, for example after a power failure, the
//! server reads them from the log. For this, it needs the last time at which another server had all its writes. The
//! file `loss-notes` beside the log stores this time, and names the discarded writes that are saved already. It has one
//! record. One mutex guards this state.

mod own_removals;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;

pub use self::own_removals::OwnRemovals;
use crate::base::clock;
use crate::engine::Engine;
use crate::log::disk::Disk;
use crate::log::pending_file;
use crate::log::record_file;
use crate::log::storage::Storage;
use crate::replication::history::{Loss, StreamPoint};
use crate::replication::loss_file::{LossFile, LossNotes};
use crate::replication::unshared_writes::{ACK_AGE_MAX_S, ReplicatedTime};

const FILE_NAME: &str = "loss-notes";
/// The files of releases up to 0.4. Each has one note, and the first two have the time.
const OLD_FILE_NAMES: [&str; 4] = ["stream-positions", "replicated-at", "reported-loss", "last-loss-file"];

#[derive(Default)]
struct UnsharedState {
    time: ReplicatedTime,
    notes: LossNotes,
}

/// What becomes of the writes in a file.
#[derive(Clone, Copy)]
enum Fate {
    Kept,
    Discarded,
}

#[derive(Default)]
pub struct UnsharedWrites {
    state: Mutex<UnsharedState>,
    pub own_removals: OwnRemovals,
    /// The data directory, which has the files of discarded writes.
    directory: OnceLock<PathBuf>,
    /// Held while such a file is written. If a promotion comes meanwhile, the holder renames the file.
    pub saving: Mutex<()>,
}

/// Reads the notes. If they are in the files of an older release, moves them to the new file.
fn load_notes(storage: &dyn Storage) -> LossNotes {
    let content = storage.read(FILE_NAME).unwrap_or_default();
    let old = OLD_FILE_NAMES.map(|name| storage.read(name).ok());
    let [positions, time, reported, last_file] =
        old.each_ref().map(|it| String::from_utf8_lossy(it.as_deref().unwrap_or_default()));
    let from_old = || LossNotes::from_texts([&format!("{time}\n{positions}"), &reported, &last_file]);
    let notes = record_file::decode("", &content).last().map_or_else(from_old, LossNotes::decode);
    let write = |file: &mut dyn io::Write| file.write_all(&record_file::encode("", &notes.encode())?);
    // After an error, the next start tries again. Until then, a valid new file counts instead of the old files.
    if old.iter().any(Option::is_some) && pending_file::replace(storage, FILE_NAME, write).is_ok() {
        OLD_FILE_NAMES.iter().for_each(|name| _ = storage.remove(name));
    }
    notes
}

impl UnsharedWrites {
    pub fn set_directory(&self, directory: &Path) {
        self.directory.get_or_init(|| directory.to_path_buf());
    }

    fn rename_file(&self, file: &LossFile, fate: Fate) {
        let Some(data) = self.directory.get() else { return };
        let (discarded, kept) = (LossFile::name(file.seconds), file.name_if_kept());
        let (old, new, news) = match fate {
            Fate::Kept => (discarded, kept, "are not discarded after all"),
            Fate::Discarded => (kept, discarded, "may be discarded by this sync"),
        };
        let outcome = Disk::existing(data).and_then(|disk| pending_file::rename_finished(&disk, &old, &new));
        let [old, new] = [old, new].map(|name| data.join(name).display().to_string());
        match outcome {
            Ok(()) => tracing::warn!("The writes in {old} {news}. The file is now {new}."),
            // The file has this name already, or an operator has removed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!("The writes in {old} {news}. The file cannot be renamed: {error}"),
        }
    }

    /// See [`ReplicatedTime::unshared_since_ms`].
    pub fn since_ms(&self) -> Option<u64> {
        self.state.lock().time.unshared_since_ms()
    }

    /// See [`ReplicatedTime::keep_changes_from_ms`].
    pub fn keep_changes_from_ms(&self, now_ms: u64) -> u64 {
        self.state.lock().time.keep_changes_from_ms(now_ms)
    }

    /// Returns the file of the last [`Engine::note_loss_file`], if no sync has succeeded since.
    pub fn last_file(&self) -> Option<LossFile> {
        self.state.lock().notes.last_file.clone()
    }

    /// Returns true if [`Engine::note_reported_loss`] has stored this loss. Then a repeated sync writes no second file.
    pub fn is_reported(&self, loss: Loss, end: &StreamPoint) -> bool {
        self.state.lock().notes.reported == Some(LossNotes::loss_line(loss, end))
    }
}

impl Engine {
    /// Loads the notes that an earlier process has stored. The log in `storage` must be attached.
    pub fn load_replicated_time(&self, storage: &dyn Storage) {
        let mut state = self.replication.unshared_writes.state.lock();
        state.notes = load_notes(storage);
        let stored_ms = Some(state.notes.replicated_ms).filter(|time_ms| *time_ms > 0);
        state.time.on_start(stored_ms, clock::unix_ms());
        self.save_replicated_time(&mut state);
    }

    /// Notes the time if this server is a primary and a replica receives its stream. Writes the file again if the last
    /// write has failed. Called several times a second.
    pub fn check_replicated_time(&self) {
        let replicas = self.replication.replicas.all();
        if let Some(offset) = replicas.iter().filter_map(|replica| replica.progress().acked_offset()).min() {
            self.replication.unshared_writes.own_removals.forget_before(offset);
            if !self.is_replica() && self.last_file_if_kept_before(offset).is_some() {
                self.name_saved_writes(Some(offset));
            }
        }
        let (stream, now_ms) = (&self.feeds.replication_stream, clock::unix_ms());
        let mut state = self.replication.unshared_writes.state.lock();
        let has_replica =
            stream.accepts_effects() && self.replication.replicas.count_good(clock::steady_ms(), ACK_AGE_MAX_S) > 0;
        if has_replica {
            state.time.on_replicated(now_ms);
        }
        if state.time.is_file_outdated() || has_replica && state.time.is_save_due(now_ms, stream.end()) {
            self.save_replicated_time(&mut state);
        }
    }

    /// Notes that other servers have all writes up to now, and may lack later ones.
    pub fn begin_unshared_writes(&self) {
        let (mut state, now_ms) = (self.replication.unshared_writes.state.lock(), clock::unix_ms());
        state.time.on_replicated(now_ms);
        self.save_replicated_time(&mut state);
    }

    /// Notes that this replica has no unshared writes: the primary has them, or they are reported as discarded.
    pub fn end_unshared_writes(&self) {
        if self.is_replica() {
            self.replication.unshared_writes.own_removals.forget_before(u64::MAX);
        }
        let mut state = self.replication.unshared_writes.state.lock();
        if self.is_replica() {
            state.time.on_sync();
            self.save_replicated_time(&mut state);
        }
    }

    /// Remembers a file of discarded writes. Call this before the file gets its name.
    pub fn note_loss_file(&self, file: LossFile) {
        self.change_notes(|notes| notes.last_file = Some(file));
    }

    /// Remembers that the server log has a warning for this loss. `end` is the end of the stream of this server.
    pub fn note_reported_loss(&self, loss: Loss, end: &StreamPoint) {
        self.change_notes(|notes| notes.reported = (loss != Loss::Nothing).then(|| LossNotes::loss_line(loss, end)));
    }

    /// Forgets the last reported loss, because this replica follows its primary again. So the next loss is always
    /// reported.
    pub fn forget_reported_loss(&self) {
        self.change_notes(|notes| (notes.reported, notes.last_file) = (None, None));
    }

    fn change_notes(&self, change: impl FnOnce(&mut LossNotes)) {
        let mut state = self.replication.unshared_writes.state.lock();
        let old = state.notes.clone();
        change(&mut state.notes);
        if state.notes != old {
            state.time.on_outdated_file();
            self.save_replicated_time(&mut state);
        }
    }

    /// Renames the last file of discarded writes if this primary still has them.
    pub fn keep_saved_writes(&self) {
        let unshared = &self.replication.unshared_writes;
        if let Some(_saving) = unshared.saving.try_lock()
            && let Some(file) = self.last_file_if_kept_before(u64::MAX)
        {
            unshared.rename_file(&file, Fate::Kept);
            // An operator can remove the file now. So the next sync must save the same loss again.
            self.note_reported_loss(Loss::Nothing, &StreamPoint::default());
        }
    }

    /// Gives the last file of discarded writes its right name for a sync. `shared_offset` is the offset up to which the
    /// primary has the stream of this server, if that is known.
    pub fn name_saved_writes(&self, shared_offset: Option<u64>) {
        let unshared = &self.replication.unshared_writes;
        if let Some(file) = shared_offset.and_then(|offset| self.last_file_if_kept_before(offset)) {
            unshared.rename_file(&file, Fate::Kept);
            self.forget_reported_loss();
        } else if let Some(file) = unshared.last_file() {
            unshared.rename_file(&file, Fate::Discarded);
        }
    }

    fn last_file_if_kept_before(&self, offset: u64) -> Option<LossFile> {
        let file = self.replication.unshared_writes.last_file();
        file.filter(|file| file.is_kept_before(offset, &self.replication.ids.lock()))
    }

    /// Writes the notes to a new log, which must be attached.
    pub fn copy_replicated_time(&self) {
        let mut state = self.replication.unshared_writes.state.lock();
        state.time.on_new_log();
        self.save_replicated_time(&mut state);
    }

    fn save_replicated_time(&self, state: &mut UnsharedState) {
        if let Some(log) = self.effect_sink()
            && let Some(time_ms) = state.time.take_unsaved(self.feeds.replication_stream.end())
        {
            state.notes.replicated_ms = time_ms;
            if !log.write_file(FILE_NAME, &state.notes.encode()) {
                state.time.on_outdated_file();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use super::*;
    use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};
    use crate::replication::loss_file::SavedWrites;

    /// Returns a disk with the files of a fixture.
    fn disk_with(fixture: &str) -> SimulatedDisk {
        let disk = SimulatedDisk::new(0, 1 << 20);
        for entry in fs::read_dir(format!("{}/tests/fixtures/{fixture}", env!("CARGO_MANIFEST_DIR"))).unwrap() {
            let entry = entry.unwrap();
            disk.write_file(entry.file_name().to_str().unwrap(), &fs::read(entry.path()).unwrap());
        }
        disk
    }

    fn notes_of_fixtures() -> LossNotes {
        let end = StreamPoint { id: "fc3a7afc08efb430067eb3586d18f397b790c36d".into(), offset: 112 };
        LossNotes {
            replicated_ms: 1_799_181_381_564,
            reported: Some(LossNotes::loss_line(Loss::From(89), &end)),
            last_file: Some(LossFile { seconds: 1_799_181_381, writes: SavedWrites::FromBacklog { start: 89, end } }),
        }
    }

    #[test]
    fn the_notes_of_each_format_are_loaded() {
        for fixture in ["loss-notes-v1", "loss-notes-v2"] {
            let disk = disk_with(fixture);
            assert_eq!(load_notes(&disk), notes_of_fixtures(), "{fixture}");
            assert_eq!(disk.file_names().unwrap(), [FILE_NAME]);
            assert_eq!(disk.read_file(FILE_NAME), disk_with("loss-notes-v2").read_file(FILE_NAME));
        }
    }

    #[test]
    fn old_notes_survive_a_crash_and_an_error_at_each_step_of_their_move() {
        use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
        let assert_survives = |disk: &SimulatedDisk| {
            for disk in (0..20).map(|seed| disk.after_crash(seed)).chain([disk.after_kill()]) {
                assert_eq!(load_notes(&disk), notes_of_fixtures());
            }
        };
        for failure in [Create, Write, Sync, Rename, SyncDirectory] {
            let disk = Arc::new(disk_with("loss-notes-v1"));
            let observed = Arc::downgrade(&disk);
            disk.set_observer(move |_| assert_survives(&observed.upgrade().unwrap()));
            disk.plan_failure(failure, 0, 1, libc::EIO);
            for is_moved in [false, true] {
                assert_eq!(load_notes(&*disk), notes_of_fixtures());
                assert_eq!(disk.file_names().unwrap() == [FILE_NAME], is_moved, "{failure:?}");
                assert_survives(&disk);
            }
        }
    }
}

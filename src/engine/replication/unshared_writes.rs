//! Tracks since when this server has writes that its next primary may lack.
//!
//! Usually the backlog shows exactly which writes the primary lacks. Otherwise, for example after a power failure, the
//! server reads them from the log. For this, it needs the last time at which another server had all its writes. The
//! file `replicated-at` beside the log stores this time as 14 digits. The file `reported-loss` names the discarded
//! writes that are saved already, and `last-loss-file` names their file. One mutex guards this state.

mod own_removals;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;

pub use self::own_removals::OwnRemovals;
use crate::base::{clock, directory};
use crate::engine::Engine;
use crate::log::storage::Storage;
use crate::replication::history::{Loss, StreamPoint};
use crate::replication::loss_file::LossFile;
use crate::replication::unshared_writes::{ACK_AGE_MAX_S, ReplicatedTime};

const FILE_NAME: &str = "replicated-at";
/// The file of earlier versions. Each line at its end has a time, a space and an offset.
const OLD_FILE_NAME: &str = "stream-positions";
const LOSS_FILE_NAME: &str = "reported-loss";
const LAST_FILE_NOTE_NAME: &str = "last-loss-file";
const FILE_BYTES_MAX: u64 = 8 << 10;

#[derive(Default)]
struct UnsharedState {
    time: ReplicatedTime,
    /// The result of [`loss_line`] for the last loss that was reported.
    reported: Option<String>,
    /// The last file of discarded writes, if no sync has succeeded since.
    last_file: Option<LossFile>,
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

fn read_text(storage: &dyn Storage, name: &str) -> Option<String> {
    let file = storage.open(name).ok()?;
    let mut bytes = vec![0; file.len().ok()?.min(FILE_BYTES_MAX) as usize];
    file.read_at(&mut bytes, 0).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the line for the file `reported-loss`. `end` is the end of the stream. All lines have the same length.
fn loss_line(loss: Loss, end: &StreamPoint) -> String {
    let start = if let Loss::From(offset) = loss { offset } else { end.offset };
    format!("{:40} {start:020} {:020}\n", end.id, end.offset)
}

fn read_time(storage: &dyn Storage, name: &str) -> Option<u64> {
    let time = |line: &str| line.split(' ').next().filter(|digits| digits.len() == 14)?.parse().ok();
    read_text(storage, name)?.lines().rev().find_map(time).filter(|time_ms| *time_ms > 0)
}

impl UnsharedWrites {
    pub fn set_directory(&self, directory: &Path) {
        self.directory.get_or_init(|| directory.to_path_buf());
    }

    fn rename_file(&self, file: &LossFile, fate: Fate) {
        let Some(data) = self.directory.get() else { return };
        let (discarded, kept) = (data.join(LossFile::name(file.seconds)), data.join(file.name_if_kept()));
        let (old, new, news) = match fate {
            Fate::Kept => (discarded, kept, "are not discarded after all"),
            Fate::Discarded => (kept, discarded, "may be discarded by this sync"),
        };
        let (outcome, old, new) = (directory::rename(&old, &new), old.display(), new.display());
        match outcome {
            Ok(()) => tracing::warn!("The writes in {old} {news}. The file is now {new}."),
            // The file has this name already, or an operator has removed it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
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
        self.state.lock().last_file.clone()
    }

    /// Returns true if [`Engine::note_reported_loss`] has stored this loss. Then a repeated sync writes no second file.
    pub fn is_reported(&self, loss: Loss, end: &StreamPoint) -> bool {
        self.state.lock().reported == Some(loss_line(loss, end))
    }
}

impl Engine {
    /// Loads the time that an earlier process has stored. The log in `storage` must be attached.
    pub fn load_replicated_time(&self, storage: &dyn Storage) {
        let mut state = self.replication.unshared_writes.state.lock();
        let stored_ms = read_time(storage, OLD_FILE_NAME).or_else(|| read_time(storage, FILE_NAME));
        state.time.on_start(stored_ms, clock::unix_ms());
        state.reported = read_text(storage, LOSS_FILE_NAME).filter(|line| !line.starts_with(' '));
        state.last_file = read_text(storage, LAST_FILE_NOTE_NAME).and_then(|line| LossFile::decode(&line));
        self.save_replicated_time(&mut state);
        // Usually the file does not exist.
        let _ = storage.remove(OLD_FILE_NAME);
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
        if state.time.has_save_failed() || has_replica && state.time.is_save_due(now_ms, stream.end()) {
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
        if let Some(log) = self.effect_sink() {
            log.write_file(LAST_FILE_NOTE_NAME, LossFile::encode(Some(&file)).as_bytes());
        }
        self.replication.unshared_writes.state.lock().last_file = Some(file);
    }

    /// Remembers that the server log has a warning for this loss. `end` is the end of the stream of this server.
    pub fn note_reported_loss(&self, loss: Loss, end: &StreamPoint) {
        let line = loss_line(loss, end);
        if let Some(log) = self.effect_sink() {
            log.write_file(LOSS_FILE_NAME, line.as_bytes());
        }
        self.replication.unshared_writes.state.lock().reported = (loss != Loss::Nothing).then_some(line);
    }

    /// Forgets the last reported loss, because this replica follows its primary again. So the next loss is always
    /// reported.
    pub fn forget_reported_loss(&self) {
        let mut state = self.replication.unshared_writes.state.lock();
        let (reported, last_file) = (state.reported.take(), state.last_file.take());
        if let Some(log) = self.effect_sink().filter(|_| reported.is_some() || last_file.is_some()) {
            log.write_file(LAST_FILE_NOTE_NAME, LossFile::encode(None).as_bytes());
            log.write_file(LOSS_FILE_NAME, loss_line(Loss::Nothing, &StreamPoint::default()).as_bytes());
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

    /// Writes the time to a new log, which must be attached.
    pub fn copy_replicated_time(&self) {
        let mut state = self.replication.unshared_writes.state.lock();
        state.time.on_new_log();
        self.save_replicated_time(&mut state);
    }

    fn save_replicated_time(&self, state: &mut UnsharedState) {
        if let Some(log) = self.effect_sink()
            && let Some(time_ms) = state.time.take_unsaved(self.feeds.replication_stream.end())
            && !log.write_file(FILE_NAME, format!("{time_ms:014}\n").as_bytes())
        {
            state.time.on_save_failed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::simulated_disk::SimulatedDisk;

    #[test]
    fn the_time_is_read_from_both_formats() {
        let disk = SimulatedDisk::new(0, 1 << 20);
        let positions = "00000000000100 0000000000000001\n00000000000200 0000000000000002\n";
        let old = format!("{:<63}\n{positions}00000000000900.0000000000000003\n{:100}", "1".repeat(40), "");
        for (text, time_ms) in
            [(&old[..], Some(200)), ("00000000000300\n", Some(300)), ("00000000000000\n", None), ("\0\0", None)]
        {
            disk.write_file(FILE_NAME, text.as_bytes());
            assert_eq!(read_time(&disk, FILE_NAME), time_ms, "{text}");
        }
    }

    #[test]
    fn the_line_of_a_reported_loss_keeps_its_format() {
        let end = StreamPoint { id: "a".repeat(40), offset: 109 };
        let stored = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 00000000000000000085 00000000000000000109\n";
        assert_eq!(loss_line(Loss::From(85), &end), stored);
        assert_eq!(loss_line(Loss::Nothing, &StreamPoint::default()).len(), stored.len());
    }
}

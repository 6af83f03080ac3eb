//! Snapshot files: the whole data set in the RDB format of Redis. A file gets its name when it is complete and synced.
//!
//! `log_snapshot.rs` reads the keys from the slot logs, and `live_snapshot.rs` reads them from memory.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::base::number::DecimalText;
use crate::base::{clock, process};
use crate::config::Config;
use crate::log::disk::Disk;
use crate::log::pending_file::PendingFile;
use crate::rdb::convert::to_rdb_value;
use crate::rdb::{ENVELOPE_MAGIC, REPL_STREAM_DB, RdbWriteOptions, RdbWriter, SavedKey, chosen_peer};
use crate::store::{DbIndex, EntryRef};
use crate::types::features::FeatureSet;
use crate::types::rdb::format::MAGIC_BYTES;

/// Bytes between two writes to the disk, if `rdb-save-incremental-fsync` is on.
const SYNC_STEP_BYTES: u64 = 4 << 20;

/// Name of the AUX field that marks a snapshot as written while the log was on. The log then also has its data.
pub const DATA_IN_LOG: &[u8] = b"cairn-log";

pub fn write_options(config: &Config, peer: FeatureSet) -> RdbWriteOptions {
    RdbWriteOptions { compression: config.rdbcompression, checksum: config.rdbchecksum, peer, version: None }
}

/// Returns the features of the reader of a snapshot that replaces the file `path`.
pub fn peer_for(path: &Path, config: &Config) -> FeatureSet {
    let is_from_valkey = || {
        let mut magic = [0; MAGIC_BYTES];
        File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
            && (magic.starts_with(b"VALKEY") || magic.starts_with(ENVELOPE_MAGIC))
    };
    chosen_peer(config.rdb_dialect)
        .unwrap_or_else(|| if is_from_valkey() { FeatureSet::VALKEY_FORMAT } else { FeatureSet::REDIS_FORMAT })
}

/// Writes keys in the RDB format to a file or a connection.
pub struct SnapshotWriter<W: Write> {
    writer: RdbWriter<W>,
    db: Option<DbIndex>,
    pub key_count: u64,
    /// Returns a text for each key that must not be written for this peer.
    pub leaves_out: fn(FeatureSet, DbIndex, EntryRef<'_>) -> Option<String>,
    /// The texts of `leaves_out`.
    pub left_out: Vec<String>,
    /// Pause after each key, for tests. Set by `rdb-key-save-delay`.
    key_delay: Duration,
}

impl<W: Write> SnapshotWriter<W> {
    /// Writes the start of a snapshot: header and catalog.
    pub fn begin<'l>(
        to: W,
        config: &Config,
        options: RdbWriteOptions,
        used_memory_bytes: u64,
        catalog: impl Iterator<Item = &'l [u8]>,
    ) -> io::Result<SnapshotWriter<W>> {
        let mut writer = RdbWriter::new(to, options)?;
        writer.write_header(clock::unix_ms() / 1000, used_memory_bytes, false)?;
        writer.write_catalog(catalog)?;
        let delay = Duration::from_micros(u64::try_from(config.rdb_key_save_delay).unwrap_or(0));
        Ok(SnapshotWriter {
            writer,
            db: None,
            key_count: 0,
            leaves_out: |_, _, _| None,
            left_out: Vec::new(),
            key_delay: delay,
        })
    }

    /// Writes the database that is selected in the replication stream after the snapshot. Replicas need it.
    pub fn write_selected_db(&mut self, db: DbIndex) -> io::Result<()> {
        self.writer.write_aux(REPL_STREAM_DB, DecimalText::new(i64::from(db)).as_bytes())
    }

    pub fn add(&mut self, db: DbIndex, entry: EntryRef<'_>) -> io::Result<()> {
        if let Some(text) = (self.leaves_out)(self.writer.peer(), db, entry) {
            self.left_out.push(text);
            return Ok(());
        }
        self.select(db)?;
        self.count_key();
        self.writer.write_key(&SavedKey::new(entry.key(), to_rdb_value(entry), entry.expiry_ms()))
    }

    /// Writes `key_count` keys that are already encoded. Calls `check` first and after each key, and stops at its error.
    pub fn add_encoded(
        &mut self,
        bytes: &[u8],
        key_count: usize,
        check: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        check()?;
        for _ in 0..key_count {
            self.count_key();
            check()?;
        }
        self.select(0)?;
        self.writer.write_encoded(bytes)
    }

    fn count_key(&mut self) {
        self.key_count += 1;
        if !self.key_delay.is_zero() {
            std::thread::sleep(self.key_delay);
        }
    }

    fn select(&mut self, db: DbIndex) -> io::Result<()> {
        if self.db.replace(db) == Some(db) { Ok(()) } else { self.writer.select_db(u64::from(db)) }
    }

    /// Writes the end of the snapshot. Returns the writer that was given to `begin`.
    pub fn finish(self) -> io::Result<W> {
        self.writer.finish()
    }
}

/// A snapshot file that is not complete yet. If this value is dropped, the file is removed.
pub struct SnapshotFile {
    keys: SnapshotWriter<AutosyncFile>,
    /// The final name in its directory.
    name: String,
    path: PathBuf,
}

/// A file whose pages are written to the disk every few megabytes. So the final sync is short.
struct AutosyncFile {
    file: PendingFile,
    unsynced_bytes: u64,
    is_autosync: bool,
}

impl Write for AutosyncFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written as u64;
        if self.is_autosync && self.unsynced_bytes >= SYNC_STEP_BYTES {
            self.file.begin_write_back()?;
            self.unsynced_bytes = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl SnapshotFile {
    /// Creates the file under a temporary name, and writes the header and the catalog.
    pub fn create<'l>(
        path: &Path,
        config: &Config,
        peer: FeatureSet,
        used_memory_bytes: u64,
        catalog: impl Iterator<Item = &'l [u8]>,
    ) -> io::Result<SnapshotFile> {
        let (disk, name) = Disk::containing(path)?;
        let file = PendingFile::create(Box::new(disk), &temporary_name())?;
        // The lock tells `remove_abandoned` that the writer lives. Ignore errors: some file systems have no locks.
        let _ = file.os_file().map(File::try_lock);
        let file = AutosyncFile { file, unsynced_bytes: 0, is_autosync: config.rdb_save_incremental_fsync };
        let mut keys = SnapshotWriter::begin(file, config, write_options(config, peer), used_memory_bytes, catalog)?;
        if config.appendonly {
            keys.writer.write_aux(DATA_IN_LOG, b"1")?;
        }
        Ok(SnapshotFile { keys, name, path: path.to_path_buf() })
    }

    pub fn writer(&mut self) -> &mut SnapshotWriter<impl Write + Send + use<>> {
        &mut self.keys
    }

    /// Returns the number of keys so far.
    pub fn key_count(&self) -> u64 {
        self.keys.key_count
    }

    /// Completes and syncs the file, and renames it to its final name. Returns its length in bytes.
    pub fn finish(self) -> io::Result<u64> {
        let mut file = self.keys.finish()?.file;
        file.commit_as(&self.name)?;
        Ok(file.end())
    }

    /// Finishes the file if `written` is `Ok`. Otherwise removes the file and returns the error.
    pub fn end(self, written: Result<(), String>) -> Result<SnapshotStats, String> {
        written?;
        let (keys, name) = (self.key_count(), self.path.display().to_string());
        self.finish().map(|bytes| SnapshotStats { keys, bytes }).map_err(|error| format!("{name}: {error}"))
    }
}

/// Returns the name that the file has until it is complete.
fn temporary_name() -> String {
    format!("temp-{}.rdb", std::process::id())
}

/// Removes an incomplete snapshot, if there is one. Called when the process ends without waiting for the writer.
pub fn remove_temporary(config: &Config) {
    let temporary = config.dbfilename.as_path().with_file_name(temporary_name());
    if temporary.exists() {
        remove_or_warn(&temporary);
    }
}

/// Removes the incomplete snapshots of processes that were killed.
pub fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let process =
            name.to_str().and_then(|name| name.strip_prefix("temp-")?.strip_suffix(".rdb")?.parse::<u32>().ok());
        // A writer in another container is missing in /proc, but it holds the lock.
        let is_locked = || {
            File::open(entry.path()).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
        };
        if process.is_some_and(|process| !process::exists(process)) && !is_locked() {
            tracing::info!("Removing {}, which a killed process has left.", name.display());
            remove_or_warn(&entry.path());
        }
    }
}

/// Removes a file. If this fails, logs a warning: the file only uses disk space.
fn remove_or_warn(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!("{} cannot be removed: {error}", path.display());
    }
}

/// Size of a snapshot.
pub struct SnapshotStats {
    pub keys: u64,
    pub bytes: u64,
}

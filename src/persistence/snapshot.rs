//! Snapshot files: the whole data set in the RDB format of Redis, written from the slot logs.
//!
//! The writer holds one version of the slot logs. It replays the log of each slot in a scratch keyspace, and writes the
//! resulting keys. So it does not touch the live data, and needs memory only for the largest slot. If a slot is large,
//! the server uses `live_snapshot.rs` instead. The file gets its name when it is complete and synced.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::base::key_slot::SlotId;
use crate::base::number::DecimalText;
use crate::base::{clock, directory, process};
use crate::config::Config;
use crate::config::choices::SnapshotDialect;
use crate::engine::rdb_convert::to_rdb_value;
use crate::engine::script::library::LibrarySet;
use crate::execution::replay::ScratchKeyspace;
use crate::log::checkpoint::Pacer;
use crate::log::record::Record;
use crate::log::slot_log_reader::SlotFault;
use crate::log::tablespace::TablespaceVersion;
use crate::rdb::{REPL_STREAM_DB, RdbDialect, RdbWriteOptions, RdbWriter, SavedKey};
use crate::store::{DbIndex, EntryRef};

/// Bytes between two syncs, if `rdb-save-incremental-fsync` is on.
const SYNC_STEP_BYTES: u64 = 4 << 20;

/// Name of the AUX field that marks a snapshot as written while the log was on. The log then also has its data.
pub const DATA_IN_LOG: &[u8] = b"cairn-log";

pub fn write_options(config: &Config, dialect: RdbDialect) -> RdbWriteOptions {
    RdbWriteOptions { compression: config.rdbcompression, checksum: config.rdbchecksum, dialect, version: None }
}

/// Returns the dialect for a snapshot that replaces the file `path`.
pub fn dialect_for(path: &Path, config: &Config) -> RdbDialect {
    let is_from_valkey = || {
        let mut magic = *RdbDialect::Redis.magic();
        File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
            && magic == *RdbDialect::Valkey.magic()
    };
    match config.rdb_dialect {
        SnapshotDialect::Valkey => RdbDialect::Valkey,
        SnapshotDialect::Auto if is_from_valkey() => RdbDialect::Valkey,
        SnapshotDialect::Auto | SnapshotDialect::Redis => RdbDialect::Redis,
    }
}

/// Writes keys in the RDB format to a file or a connection.
pub struct SnapshotWriter<W: Write> {
    writer: RdbWriter<W>,
    db: Option<DbIndex>,
    pub key_count: u64,
    /// Returns a text for each key that must not be written.
    pub leaves_out: fn(DbIndex, EntryRef<'_>) -> Option<String>,
    /// The texts of `leaves_out`.
    pub left_out: Vec<String>,
    /// Pause after each key, for tests. Set by `rdb-key-save-delay`.
    key_delay: Duration,
}

impl<W: Write> SnapshotWriter<W> {
    /// Writes the start of a snapshot: header and function libraries.
    pub fn begin<'l>(
        to: W,
        config: &Config,
        options: RdbWriteOptions,
        used_memory_bytes: u64,
        libraries: impl Iterator<Item = &'l [u8]>,
    ) -> io::Result<SnapshotWriter<W>> {
        let mut writer = RdbWriter::new(to, options)?;
        writer.write_header(clock::unix_ms() / 1000, used_memory_bytes, false)?;
        libraries.into_iter().try_for_each(|code| writer.write_library(code))?;
        let delay = Duration::from_micros(u64::try_from(config.rdb_key_save_delay).unwrap_or(0));
        Ok(SnapshotWriter {
            writer,
            db: None,
            key_count: 0,
            leaves_out: |_, _| None,
            left_out: Vec::new(),
            key_delay: delay,
        })
    }

    /// Writes the database that is selected in the replication stream after the snapshot. Replicas need it.
    pub fn write_selected_db(&mut self, db: DbIndex) -> io::Result<()> {
        self.writer.write_aux(REPL_STREAM_DB, DecimalText::new(i64::from(db)).as_bytes())
    }

    pub fn add(&mut self, db: DbIndex, entry: EntryRef<'_>) -> io::Result<()> {
        if let Some(text) = (self.leaves_out)(db, entry) {
            self.left_out.push(text);
            return Ok(());
        }
        self.select(db)?;
        self.count_key();
        self.writer.write_key(&SavedKey::new(entry.key(), to_rdb_value(entry), entry.expiry_ms()))
    }

    /// Writes keys that [`RdbWriteOptions`] has encoded. The caller must count them.
    pub fn add_encoded(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.select(0)?;
        self.writer.write_encoded(bytes)
    }

    pub fn count_key(&mut self) {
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

/// A snapshot file that is not complete yet.
pub struct SnapshotFile {
    keys: SnapshotWriter<AutosyncFile>,
    temporary_path: PathBuf,
    path: PathBuf,
}

/// A file that is synced every few megabytes, so that the last sync is short.
struct AutosyncFile {
    file: File,
    unsynced_bytes: u64,
    is_autosync: bool,
}

impl Write for AutosyncFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written as u64;
        if self.is_autosync && self.unsynced_bytes >= SYNC_STEP_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl SnapshotFile {
    /// Creates the file under a temporary name, and writes the header and the function libraries.
    pub fn create<'l>(
        path: &Path,
        config: &Config,
        dialect: RdbDialect,
        used_memory_bytes: u64,
        libraries: impl Iterator<Item = &'l [u8]>,
    ) -> io::Result<SnapshotFile> {
        let temporary = temporary_path(path);
        let file = File::create(&temporary)?;
        // The lock tells `remove_abandoned` that the writer lives. Ignore errors: some file systems have no locks.
        let _ = file.try_lock();
        let file = AutosyncFile { file, unsynced_bytes: 0, is_autosync: config.rdb_save_incremental_fsync };
        let mut keys =
            SnapshotWriter::begin(file, config, write_options(config, dialect), used_memory_bytes, libraries)?;
        if config.appendonly {
            keys.writer.write_aux(DATA_IN_LOG, b"1")?;
        }
        Ok(SnapshotFile { keys, temporary_path: temporary, path: path.to_path_buf() })
    }

    pub fn writer(&mut self) -> &mut SnapshotWriter<impl Write + use<>> {
        &mut self.keys
    }

    /// Returns the number of keys so far.
    pub fn key_count(&self) -> u64 {
        self.keys.key_count
    }

    /// Completes and syncs the file, and renames it to its final name. Returns its length in bytes.
    pub fn finish(self) -> io::Result<u64> {
        let SnapshotFile { keys, temporary_path: temporary, path } = self;
        let finished = keys.finish().and_then(|file| {
            file.file.sync_all()?;
            let bytes = file.file.metadata()?.len();
            directory::rename(&temporary, &path)?;
            Ok(bytes)
        });
        finished.inspect_err(|_| remove_or_warn(&temporary))
    }

    /// Removes the incomplete file.
    pub fn discard(self) {
        remove_or_warn(&self.temporary_path);
    }
}

/// Returns the name that the file has until it is complete.
fn temporary_path(path: &Path) -> PathBuf {
    path.with_file_name(format!("temp-{}.rdb", std::process::id()))
}

/// Removes an incomplete snapshot, if there is one. Called when the process ends without waiting for the writer.
pub fn remove_temporary(config: &Config) {
    let temporary = temporary_path(Path::new(&config.dbfilename));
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

/// Reason why a slot could not be written to the snapshot.
#[derive(Debug)]
pub enum SnapshotSlotError {
    /// The log of the slot cannot be read or replayed. Nothing of the slot was written.
    Damaged(String),
    File(io::Error),
}

/// Writes one version of the slot logs, and these function libraries, to the snapshot file `path`.
pub fn write_slot_logs(
    version: &TablespaceVersion,
    libraries: &LibrarySet,
    path: &Path,
    config: &Config,
    used_memory_bytes: u64,
    pacer: &mut dyn Pacer,
) -> Result<SnapshotStats, String> {
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    let dialect = dialect_for(path, config);
    let mut file = SnapshotFile::create(path, config, dialect, used_memory_bytes, libraries.codes()).map_err(failed)?;
    match add_slot_logs(file.writer(), version, u64::MAX, config, pacer) {
        Ok(()) => {
            let keys = file.key_count();
            file.finish().map(|bytes| SnapshotStats { keys, bytes }).map_err(failed)
        }
        Err(error) => {
            file.discard();
            Err(error)
        }
    }
}

/// Writes the keys that the slot logs had at the Unix time `moment_ms`.
pub(super) fn add_slot_logs(
    keys: &mut SnapshotWriter<impl Write>,
    version: &TablespaceVersion,
    moment_ms: u64,
    config: &Config,
    pacer: &mut dyn Pacer,
) -> Result<(), String> {
    let mut scratch = ScratchKeyspace::new(config);
    let mut buffer = Vec::new();
    for (slot, _) in version.slot_logs() {
        if pacer.is_cancelled() {
            return Err("it was cancelled".into());
        }
        let records = version.read_log(slot, &mut buffer).map(|records| {
            let records = records.map(|stored| Ok(stored?.record));
            records.take_while(|record| !record.as_ref().is_ok_and(|record| record.header.time_ms > moment_ms))
        });
        add_slot(keys, &mut scratch, slot, records, pacer).map_err(|error| match error {
            SnapshotSlotError::Damaged(reason) => reason,
            SnapshotSlotError::File(error) => error.to_string(),
        })?;
    }
    Ok(())
}

/// Replays the history of a slot, and writes the resulting keys.
pub fn add_slot<'a>(
    keys: &mut SnapshotWriter<impl Write>,
    scratch: &mut ScratchKeyspace,
    slot: SlotId,
    history: Result<impl Iterator<Item = Result<Record<'a>, SlotFault>>, SlotFault>,
    pacer: &mut dyn Pacer,
) -> Result<(), SnapshotSlotError> {
    let damaged = |fault: SlotFault| SnapshotSlotError::Damaged(fault.to_string());
    let mut failure = None;
    let mut records = history.map_err(damaged)?.map(|record| {
        pacer.pause();
        record.map_err(|fault| fault.to_string())
    });
    let replayed = scratch.replay_slot(slot, &mut records, &mut |db, entry| {
        if failure.is_none() {
            failure = keys.add(db, entry).err();
        }
    });
    replayed.map_err(|error| SnapshotSlotError::Damaged(error.to_string()))?;
    failure.map_or(Ok(()), |error| Err(SnapshotSlotError::File(error)))
}

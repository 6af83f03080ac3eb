//! Imports the data set of a Redis server into the keyspace: a snapshot file or append-only files.
//!
//! Every key is also propagated to the log and the replicas, like the write of a client. If something in the files is
//! unknown or a command fails, the import fails and reports the file and the position. With `aof-load-skip-errors`, it
//! logs and counts such commands, and continues.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::catalog;
use super::log_directory::{LogDirectory, NewLog};
use super::log_store::{LogOptions, LogSizes, LogStore};
use super::module_commands::{self, ModuleKeys};
use super::snapshot::DATA_IN_LOG;
use crate::base::key_slot::SlotId;
use crate::base::number::parse_u64;
use crate::base::user_data;
use crate::base::{clock, directory};
use crate::cluster::moves::MoveName;
use crate::cluster::moves::peer_imports::ImportNotice;
use crate::config::Config;
use crate::config::choices::{JsonDialect, VersionCheck};
use crate::engine::clients::origin::Origin;
use crate::engine::clients::{ClientHandle, Peer};
use crate::engine::cluster::foreign_keys::ForeignSlots;
use crate::engine::memory::compression::Compressor;
use crate::engine::memory::cooling::Cooler;
use crate::engine::memory::expiry::ExpiryCycle;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::{Engine, Session, Worker};
use crate::execution::replication::copy_check;
use crate::execution::{CommandLookup, Executor, RequestBatch};
use crate::log::checkpoint::NoPacer;
use crate::log::directory_lock;
use crate::log::fsync::FsyncPolicy;
use crate::rdb::aof::import_state::{self, BACKUP_SUFFIX, ImportState};
use crate::rdb::aof::{AofEvent, AofFiles};
use crate::rdb::convert::from_rdb_value;
use crate::rdb::{
    CLUSTER_ASM_TASK, CLUSTER_SLOT_STATES, REPL_STREAM_DB, RdbEvent, RdbReadOptions, RdbReader, SavedKey,
};
use crate::replication::command_failure::{CommandFailure, FailureCause};
use crate::store::encoding_limits::EncodingLimits;
use crate::store::placement::Rules;
use crate::store::{DbIndex, EntryRef};
use crate::types::peer::Product;
use crate::types::rebuild::emit_rebuild_commands;

/// Files of a Redis data set.
pub enum ImportSource {
    Snapshot(PathBuf),
    AppendOnly(Box<AofFiles>),
}

/// Result of an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImportStats {
    /// Number of keys in the data set.
    pub keys: u64,
    /// Number of keys that were left out because they had expired.
    pub expired: u64,
    /// Number of keys that were left out because their collections were empty.
    pub empty: u64,
    /// Number of keys that were left out because they belong to modules.
    pub module_keys: u64,
    pub commands: u64,
    /// Number of commands that failed and were left out.
    pub skipped: u64,
    /// Number of keys with a write whose result can differ from that in Redis.
    pub differing_keys: u64,
    /// True if the append-only file ended within a command or a transaction. This part was left out.
    pub is_truncated: bool,
}

/// Returns the options for reading files, according to the configuration.
fn read_options(config: &Config) -> RdbReadOptions {
    RdbReadOptions {
        limits: EncodingLimits::from_config(config),
        checksum: config.rdbchecksum,
        skips_modules: config.rdb_load_skip_modules,
        accepts_any_version: config.rdb_version_check == VersionCheck::Relaxed,
        accepts_commands: true,
        ..RdbReadOptions::without_length_limit()
    }
}

/// Maximum number of empty keys whose names are logged.
const LOGGED_EMPTY_KEYS_MAX: u64 = 10;
/// Maximum number of failed commands that are logged.
const LOGGED_SKIPPED_MAX: u64 = 100;
/// Maximum number of differing keys whose names are logged.
const LOGGED_DIFFERING_KEYS_MAX: usize = 100;

/// Finds the data set of Redis in a directory, with the file names in the configuration. If `appendonly` is on, prefers
/// append-only files to a snapshot, like Redis. Exception: the snapshot wins if it was started after the last change of
/// the append-only files, because it then has all their data.
///
/// Fails if the append-only files were already imported, their log is missing, and there is no newer snapshot.
pub fn find_data_set(directory: &Path, config: &Config) -> Result<Option<ImportSource>, String> {
    let snapshot = directory.join(&config.dbfilename);
    if config.appendonly {
        let files = AofFiles::find(
            directory,
            config.appenddirname.as_path(),
            config.appendfilename.as_path(),
            read_options(config),
        );
        let files = files.map_err(|error| error.to_string())?;
        if let Some(files) = files {
            // A snapshot of a Cairn log may lack the data of the append-only files. So prefer the files to it.
            if is_data_in_log(&snapshot, config) || !is_newer_snapshot(&snapshot, files.files(), config) {
                return Ok(Some(ImportSource::AppendOnly(Box::new(files))));
            }
        } else if let Some(first) = first_aof_file(directory, config)?
            && !is_newer_snapshot(&snapshot, std::slice::from_ref(&first), config)
        {
            let first = first.display();
            return Err(format!(
                "The data of {first} was moved into a log that is missing now. Use a backup of the log, or rename \
                 {first}{BACKUP_SUFFIX} to {first} to import the old data again. To start without this data, remove {first}."
            ));
        }
    }
    match snapshot.try_exists() {
        // As in Redis, an empty name means that there is no snapshot.
        _ if config.dbfilename.is_empty() => Ok(None),
        Ok(true) => Ok(Some(ImportSource::Snapshot(snapshot))),
        Ok(false) => Ok(None),
        Err(error) => Err(format!("{}: {error}", snapshot.display())),
    }
}

impl ImportSource {
    /// Returns the source for a single append-only file, as Redis wrote it before version 7. It may begin with a
    /// snapshot.
    pub fn from_single_file(file: &Path, config: &Config) -> ImportSource {
        ImportSource::AppendOnly(Box::new(AofFiles::from_files(vec![file.to_path_buf()], read_options(config))))
    }

    /// Returns the source for the append-only files in a manifest.
    pub fn from_manifest(manifest: &Path, config: &Config) -> Result<ImportSource, String> {
        let files = AofFiles::from_manifest(manifest, read_options(config));
        files.map(|files| ImportSource::AppendOnly(Box::new(files))).map_err(|error| error.to_string())
    }

    pub fn name(&self) -> String {
        match self {
            ImportSource::Snapshot(path) => path.display().to_string(),
            ImportSource::AppendOnly(files) => {
                let names: Vec<String> = files.files().iter().map(|path| path.display().to_string()).collect();
                names.join(", ")
            }
        }
    }

    /// Returns the total size of the files, in bytes.
    pub fn bytes(&self) -> u64 {
        let len = |path: &Path| path.metadata().map_or(0, |metadata| metadata.len());
        match self {
            ImportSource::Snapshot(path) => len(path),
            ImportSource::AppendOnly(files) => files.files().iter().map(|path| len(path)).sum(),
        }
    }
}

/// Imports a Redis data set from `directory` into `log`, and activates this log. The engine must already send its
/// changes to `log`. Afterwards marks append-only files as imported, so that redis-server does not load old data.
pub fn import_into_log(
    source: ImportSource,
    directory: &Path,
    config: &Config,
    log: &LogStore,
    new: NewLog,
    engine: &Arc<Engine>,
) -> Result<(), String> {
    let (name, started_ms) = (source.name(), clock::unix_ms());
    tracing::info!("The log is empty. Importing {name}");
    engine.persistence.begin_loading(source.bytes());
    // The import of a newer snapshot also makes the append-only files outdated.
    let marked = first_aof_file(directory, config)?
        .filter(|first| !import_state::read_state(first).is_ok_and(|state| state == ImportState::Imported))
        .filter(|first| warn_if_not_marked(first, import_state::mark_importing(first)));
    let imported = read_data_set(source, engine, Some(log)).inspect_err(|_| {
        // The threads of the log must stop before its directory is removed.
        let _ = log.close();
    })?;
    log.activate(new)?;
    let is_marked = marked.is_some_and(|first| warn_if_not_marked(&first, import_state::mark_imported(&first)));
    tracing::info!(
        "Imported {name}: {imported}, {:.3} seconds. The log has the data set now, and the files are not read again.",
        clock::unix_ms().saturating_sub(started_ms) as f64 / 1000.0
    );
    tracing::info!(
        "{}To go back to Redis: SHUTDOWN SAVE, then redis-server with \"appendonly no\", which loads {}.",
        if is_marked { "redis-server refuses the old append-only files from now on. " } else { "" },
        config.dbfilename
    );
    Ok(())
}

/// Checks leftover append-only files of Redis when the log already has a data set. If a crash came between their import
/// and their marking, marks them as imported now. If they were never imported, warns that they are ignored.
pub fn check_old_aof_files(directory: &Path, config: &Config) -> Result<(), String> {
    let Some(first) = first_aof_file(directory, config)? else { return Ok(()) };
    match import_state::read_state(&first) {
        Ok(ImportState::Imported) => {}
        Ok(ImportState::Importing) => {
            warn_if_not_marked(&first, import_state::mark_imported(&first));
        }
        Ok(ImportState::NotImported) => tracing::warn!(
            "{} and its append-only files of Redis are not read: the log has a data set. If you need the data in these \
             files, move the directory of the log away and start again. If not, remove them.",
            first.display()
        ),
        Err(error) => tracing::warn!("{}: {error}", first.display()),
    }
    Ok(())
}

/// Creates a backup (a hard link) of the snapshot file, because the next save would replace the file. This is only
/// needed if the log may lack the data of the snapshot, which means that both conditions are true:
/// - The snapshot was written by redis-server, or by Cairn without a log.
/// - The file was written or moved here after the last change of the log.
///
/// `log` is the directory of the log, or `None` if the data set is imported from append-only files. Must be called
/// before the log is opened, because opening changes the times of its files. The lock file is ignored, because its time
/// has already changed.
pub fn keep_foreign_snapshot(directory: &Path, config: &Config, log: Option<&Path>) {
    // The time of the last change of the inode: moving or copying a file changes it, too.
    let changed = |path: &Path| path.metadata().ok().map(|found| (found.ctime(), found.ctime_nsec()));
    let files = log.into_iter().flat_map(|log| std::fs::read_dir(log).into_iter().flatten().flatten());
    let files = files.filter(|file| file.file_name() != directory_lock::FILE_NAME);
    let log_changed = files.filter_map(|file| changed(&file.path())).max();
    let snapshot = directory.join(&config.dbfilename);
    // The clock of the file system moves in ticks, so a later change can have the same time.
    let is_newer = changed(&snapshot).is_some_and(|changed| log_changed.is_none_or(|logged| changed >= logged));
    if config.dbfilename.is_empty() || !is_newer || is_data_in_log(&snapshot, config) {
        return;
    }
    let name = snapshot.display();
    match link_backup(&snapshot) {
        Err(error) => tracing::warn!(
            "{name} is not read, because there is another data set. The next save replaces it, because it cannot be kept \
             under another name: {error}. If you need its data, stop this server with SHUTDOWN NOSAVE."
        ),
        Ok(kept) => tracing::warn!(
            "{name} is not read, because there is another data set. The next save replaces it, so it is kept as {}. If you \
             need its data, copy it to an empty directory, rename it to {}, and start a server there.",
            kept.display(),
            config.dbfilename
        ),
    }
}

/// Creates a hard link to the snapshot, with its modification time in the name. Reuses an existing link to this file.
fn link_backup(snapshot: &Path) -> std::io::Result<PathBuf> {
    let seconds = snapshot.metadata()?.mtime();
    for number in 0.. {
        let suffix = if number == 0 { String::new() } else { format!("-{number}") };
        let mut kept = snapshot.as_os_str().to_owned();
        kept.push(format!("{BACKUP_SUFFIX}-{seconds}{suffix}"));
        let kept = PathBuf::from(kept);
        match directory::hard_link(snapshot, &kept) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            linked => return linked.map(|()| kept),
        }
    }
    Err(ErrorKind::AlreadyExists.into())
}

/// Returns true if a snapshot exists that was begun after the last change of these files.
fn is_newer_snapshot(snapshot: &Path, files: &[PathBuf], config: &Config) -> bool {
    let changes_s = files.iter().map(|path| path.metadata().map_or(i64::MAX, |found| found.mtime()));
    let created_s = snapshot_field(snapshot, b"ctime", config).and_then(|text| parse_u64(&text));
    created_s.is_some_and(|created_s| changes_s.max().is_some_and(|changed_s| (created_s as i64) > changed_s))
}

/// Returns true if the snapshot has the field [`DATA_IN_LOG`]: Cairn wrote it while the log was on.
fn is_data_in_log(snapshot: &Path, config: &Config) -> bool {
    snapshot_field(snapshot, DATA_IN_LOG, config).is_some()
}

/// Returns the value of an auxiliary field of a snapshot file.
fn snapshot_field(snapshot: &Path, field: &[u8], config: &Config) -> Option<Vec<u8>> {
    let mut reader = RdbReader::new(BufReader::new(File::open(snapshot).ok()?), read_options(config)).ok()?;
    loop {
        match reader.next() {
            Ok(RdbEvent::Aux { name, value }) if name == field => return Some(value.to_vec()),
            Ok(RdbEvent::Aux { .. } | RdbEvent::CatalogItem(_)) => {}
            _ => return None,
        }
    }
}

fn first_aof_file(directory: &Path, config: &Config) -> Result<Option<PathBuf>, String> {
    AofFiles::first_file(directory, config.appenddirname.as_path(), config.appendfilename.as_path())
        .map_err(|error| error.to_string())
}

/// Logs a warning if a file could not be marked. Returns true if it was marked.
fn warn_if_not_marked(first: &Path, marked: std::io::Result<()>) -> bool {
    let warn = |error: &std::io::Error| {
        let name = first.display();
        tracing::warn!("{name} cannot be marked as old: {error}. redis-server would load old data from it.");
    };
    marked.inspect_err(warn).is_ok()
}

/// Returns the number of keys in all databases.
pub fn key_count(engine: &Engine) -> u64 {
    SlotId::all().map(|slot| engine.keyspace.lock(slot).key_count() as u64).sum()
}

/// Reads a data set into the keyspace, and propagates it. The caller must have called `begin_loading`. Updates the
/// progress.
pub fn read_data_set(
    source: ImportSource,
    engine: &Arc<Engine>,
    log: Option<&LogStore>,
) -> Result<ImportStats, String> {
    let mut importer = Importer::new(engine);
    importer.tiered_log = log.filter(|_| engine.keyspace.has_tiers()).map(|log| (log, Cooler::default()));
    match source {
        ImportSource::Snapshot(path) => importer.read_file(&path),
        ImportSource::AppendOnly(files) => importer.read_commands(*files),
    }?;
    importer.remove_unfinished_imports();
    importer.stats.keys = key_count(engine);
    let loading = &engine.persistence.load_progress;
    loading.loaded_keys.store(importer.stats.keys, Ordering::Relaxed);
    loading.expired_keys.store(importer.stats.expired, Ordering::Relaxed);
    Ok(importer.stats)
}

/// Imports a data set into a new log in the directory `path`, and syncs it. The engine must have no data and no
/// clients. After an error, no new log remains.
pub fn import_to_new_log(source: ImportSource, path: &Path, engine: &Arc<Engine>) -> Result<ImportStats, String> {
    let options = LogOptions {
        lanes: engine.background_lane() + 1,
        // Everything is synced once at the end.
        fsync_policy: FsyncPolicy::No,
        last_fsync_round: 0,
        loader_threads: 1,
        refuse_truncated: true,
        sizes: LogSizes::default(),
    };
    let new = LogDirectory::at(path).create_first()?;
    let log = LogStore::open(&new.locked, engine, &options)?;
    engine.persistence.begin_loading(source.bytes());
    engine.change_feeds(|feeds| feeds.set_log(Some(log.journal.clone())));
    let moved = read_data_set(source, engine, Some(&log)).and_then(|imported| {
        log.checkpoint(false, u64::MAX, &mut NoPacer)?;
        log.summarize(u64::MAX, &mut NoPacer);
        log.forbid_earlier_restores().map_err(|error| error.to_string())?;
        log.close()?;
        Ok(imported)
    });
    engine.change_feeds(|feeds| feeds.set_log(None));
    engine.persistence.end_loading();
    // The threads of the log create files, so they must stop before the directory is renamed.
    drop(log);
    let imported = moved?;
    new.activate().map(|()| imported)
}

impl std::fmt::Display for ImportStats {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} keys", self.keys)?;
        for (count, what) in [(self.expired, "expired"), (self.empty, "empty")] {
            if count > 0 {
                write!(out, ", {count} {what} ones left out")?;
            }
        }
        for (count, what) in [(self.commands, "commands"), (self.skipped, "failed commands left out")] {
            if count > 0 {
                write!(out, ", {count} {what}")?;
            }
        }
        Ok(())
    }
}

struct Importer<'e> {
    engine: &'e Arc<Engine>,
    config: Arc<Config>,
    executor: Executor,
    session: Session,
    db: DbIndex,
    /// Database that is selected in the replication stream after the snapshot.
    selected_db: DbIndex,
    /// The value of [`CLUSTER_SLOT_STATES`].
    open_slots: Vec<u8>,
    /// What the files say about atomic imports of slots, in their order.
    imports: Vec<ImportNotice>,
    now_ms: u64,
    /// True if expired keys are loaded, too. Another server or a later command then removes these keys.
    keep_expired: bool,
    /// If set, the items of the catalog are collected here instead of being loaded.
    catalog_items: Option<Vec<Vec<u8>>>,
    /// The log that takes the values which do not fit into the memory.
    tiered_log: Option<(&'e LogStore, Cooler)>,
    compressor: Compressor,
    divert: Option<&'e mut Divert<'e>>,
    stats: ImportStats,
}

/// Returns true if it has stored a key elsewhere, so that the keyspace must not get it.
pub type Divert<'a> = dyn FnMut(SlotId, DbIndex, EntryRef<'_>) -> Result<bool, String> + 'a;

/// Counts the bytes that are read, for the progress.
struct CountingReader<'e, R> {
    inner: R,
    engine: &'e Engine,
}

impl<R: Read> Read for CountingReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let count = self.inner.read(into)?;
        self.engine.persistence.load_progress.loaded_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

/// Returns the index of a database of a snapshot. Fails if this server does not have the database.
pub(super) fn database_index(number: u64, config: &Config) -> Result<DbIndex, String> {
    let databases = DbIndex::try_from(config.databases).unwrap_or(DbIndex::MAX);
    let db = DbIndex::try_from(number).ok().filter(|db| *db < databases);
    db.ok_or_else(|| format!("it has a database {number}, but there are only {databases}: {}", database_advice(config)))
}

/// Returns what the user must do if the data set has more databases than the server.
fn database_advice(config: &Config) -> &'static str {
    if config.cluster_enabled { "raise \"cluster-databases\"" } else { "raise \"databases\"" }
}

/// Reads a snapshot to its end, and checks its structure, its checksum, and that the server has its types and
/// databases. Builds no values, and changes nothing.
pub fn check_snapshot(snapshot: impl Read, config: &Config) -> Result<(), String> {
    let reader = RdbReader::new(snapshot, read_options(config)).map_err(|error| error.to_string())?;
    let mut reader = reader.without_values();
    loop {
        match reader.next().map_err(|error| error.to_string())? {
            RdbEvent::End => return Ok(()),
            RdbEvent::SelectDb(number) => drop(database_index(number, config)?),
            _ => {}
        }
    }
}

/// Runs FLUSHALL.
#[cfg(test)]
pub fn flush_all(engine: &Arc<Engine>) {
    assert_eq!(Importer::new(engine).run_command(&[b"FLUSHALL"]), []);
}

/// The content of a full sync besides its keys.
#[derive(Default)]
pub struct SyncHeader {
    /// The database that is selected in the replication stream after the full sync.
    pub selected_db: DbIndex,
    pub catalog_items: Vec<Vec<u8>>,
    /// The value of [`CLUSTER_SLOT_STATES`]. Only Valkey sends it.
    pub open_slots: Vec<u8>,
    pub imports: Vec<ImportNotice>,
}

/// Loads the keys in the snapshot of a primary into an empty engine that nobody else uses. Returns the rest.
pub fn load_snapshot<'e>(
    snapshot: impl Read,
    engine: &'e Arc<Engine>,
    divert: Option<&'e mut Divert<'e>>,
) -> Result<SyncHeader, String> {
    let mut importer = Importer::new(engine);
    importer.divert = divert;
    (importer.keep_expired, importer.catalog_items) = (true, Some(Vec::new()));
    importer.read_snapshot(snapshot)?;
    let Importer { selected_db, catalog_items, open_slots, imports, .. } = importer;
    Ok(SyncHeader { selected_db, catalog_items: catalog_items.unwrap_or_default(), open_slots, imports })
}

impl<'e> Importer<'e> {
    fn new(engine: &'e Arc<Engine>) -> Importer<'e> {
        let config = engine.config.load();
        let handle = ClientHandle::new(0, Peer::Unix { path: "import".into() }, -1, 0, 0);
        let mut worker = Worker::detached(engine.clone(), (*config).clone());
        worker.refresh_effect_sink();
        let mut session = Session::trusted(Arc::new(handle));
        let author = match config.aof_load_json_dialect {
            JsonDialect::Auto => Product::Unknown,
            JsonDialect::Redis8 => Product::Redis8,
            JsonDialect::RedisStack => Product::Redis7,
            JsonDialect::ValkeyJson => Product::Valkey,
        };
        session.origin = Origin::File { author };
        Importer {
            engine,
            executor: Executor::new(worker, Arc::new(CommandLookup::for_stream(&config))),
            config,
            session,
            db: 0,
            selected_db: 0,
            open_slots: Vec::new(),
            imports: Vec::new(),
            now_ms: clock::unix_ms(),
            keep_expired: engine.config.load().import_mode || engine.is_replica(),
            catalog_items: None,
            tiered_log: None,
            compressor: Compressor::default(),
            divert: None,
            stats: ImportStats::default(),
        }
    }

    fn read_file(&mut self, path: &Path) -> Result<(), String> {
        let file = File::open(path).map_err(|error| error.to_string());
        let read = file.and_then(|file| self.read_snapshot(BufReader::with_capacity(1 << 20, file)));
        read.map_err(|error| format!("{}: {error}", path.display()))
    }

    fn read_snapshot(&mut self, snapshot: impl Read) -> Result<(), String> {
        let snapshot = CountingReader { inner: snapshot, engine: self.engine };
        let mut reader = RdbReader::new(snapshot, read_options(&self.config)).map_err(|error| error.to_string())?;
        // A command may need a key that has expired since the command first ran.
        let delays_expiry = reader.may_have_commands() && !self.keep_expired;
        self.keep_expired |= delays_expiry;
        self.divert.take_if(|_| reader.may_have_commands());
        loop {
            match reader.next().map_err(|error| error.to_string())? {
                RdbEvent::End => break,
                event => self.handle_event(event)?,
            }
        }
        if delays_expiry {
            self.remove_expired_keys();
        }
        Ok(())
    }

    /// Runs the commands of append-only files. Keys expire only at the end, because a command may need a key that has
    /// expired since the command first ran.
    fn read_commands(&mut self, mut files: AofFiles) -> Result<(), String> {
        self.keep_expired = true;
        files.damaged_bytes_max = self.config.aof_load_corrupt_tail_max_size;
        let (mut done, mut module_keys) = (0, ModuleKeys::default());
        loop {
            let place = files.current_file().map(|path| path.display().to_string()).unwrap_or_default();
            match files.next().map_err(|error| error.to_string())? {
                AofEvent::Snapshot(RdbEvent::ModuleData { module, key: Some(key) }) => {
                    module_keys.add(self.db, key, &module)
                }
                AofEvent::Snapshot(event) => {
                    self.handle_event(event).map_err(|error| format!("{place}: {error}"))?;
                }
                AofEvent::Command(command) => {
                    let arguments: Vec<&[u8]> = command.arguments().collect();
                    done += arguments.iter().map(|argument| argument.len() as u64).sum::<u64>();
                    let failures = match module_keys.replace(self.executor.lookup(), &arguments) {
                        None => self.run_command(&arguments),
                        Some(commands) => commands
                            .iter()
                            .flat_map(|command| {
                                self.run_command(&command.iter().map(Vec::as_slice).collect::<Vec<_>>())
                            })
                            .collect(),
                    };
                    failures
                        .iter()
                        .filter(|failure| !module_keys.skip_if_about_index(failure))
                        .try_for_each(|failure| self.skip_or_fail(failure, &place))?;
                    self.engine.persistence.load_progress.loaded_bytes.store(done, Ordering::Relaxed);
                    self.make_room()?;
                }
                AofEvent::Time(_) | AofEvent::FileEnd => {}
                AofEvent::Truncated { .. } if !self.config.aof_load_truncated => {
                    return Err(format!("{place} ends within a command, and aof-load-truncated is off"));
                }
                AofEvent::Truncated { valid_bytes, .. } => {
                    tracing::warn!(
                        "{place} ends within a command or transaction. This part is left out. It begins at offset {valid_bytes}."
                    );
                    self.stats.is_truncated = true;
                }
                AofEvent::End => break,
            }
        }
        self.report_differing_keys();
        module_keys.remove_existing(&self.engine.keyspace);
        if !self.config.rdb_load_skip_modules {
            if !self.config.aof_load_skip_errors {
                module_keys.require_none()?;
            }
            self.stats.skipped += module_keys.skipped_commands;
        }
        self.stats.module_keys += module_keys.log_left_out();
        self.remove_expired_keys();
        Ok(())
    }

    fn make_room(&mut self) -> Result<(), String> {
        self.compressor.make_room(self.engine, &self.config);
        self.tiered_log.as_mut().map_or(Ok(()), |(log, cooler)| log.make_room(&self.config, cooler))
    }

    fn remove_expired_keys(&mut self) {
        // On a replica, the primary decides when keys expire.
        if !self.engine.is_replica() {
            let expired = &self.engine.statistics.totals.actively_expired_keys;
            let before = expired.get();
            ExpiryCycle::default().run(self.engine, ExpiryCycle::NO_LIMIT_US);
            self.stats.expired += expired.get() - before;
        }
    }

    fn handle_event(&mut self, event: RdbEvent<'_>) -> Result<(), String> {
        match event {
            RdbEvent::SelectDb(number) => {
                self.db = database_index(number, &self.config)?;
                Ok(())
            }
            RdbEvent::Key(saved) => self.insert_key(saved).and_then(|()| self.make_room()),
            RdbEvent::Command(command) => self.run_inner_command(&command.arguments().collect::<Vec<_>>()),
            RdbEvent::SlotImport { name, slots } => {
                self.imports.extend(MoveName::parse(name).map(|name| ImportNotice::Running(name, slots.into())));
                Ok(())
            }
            RdbEvent::Aux { name, value } if name == CLUSTER_ASM_TASK => {
                self.imports.extend(ImportNotice::parse_task(value));
                Ok(())
            }
            RdbEvent::EmptyKey(key) => {
                if self.stats.empty < LOGGED_EMPTY_KEYS_MAX {
                    tracing::info!(
                        "The key \"{}\" is left out, because its collection is empty.",
                        user_data::shown(key)
                    );
                }
                self.stats.empty += 1;
                Ok(())
            }
            RdbEvent::ModuleData { module, key } => {
                match key {
                    Some(key) => module_commands::log_left_out_key(&module, key),
                    None => tracing::warn!("Data of a module is left out: {module}."),
                }
                self.stats.module_keys += u64::from(key.is_some());
                Ok(())
            }
            RdbEvent::Aux { name, value } if name == CLUSTER_SLOT_STATES => {
                self.open_slots = value.to_vec();
                Ok(())
            }
            RdbEvent::Aux { name, value } if name == REPL_STREAM_DB => {
                self.selected_db = parse_u64(value).map_or(0, |db| DbIndex::try_from(db).unwrap_or(DbIndex::MAX));
                Ok(())
            }
            RdbEvent::Aux { name, value } if let Some(author) = Product::of_version_field(name, value) => {
                if self.config.aof_load_json_dialect == JsonDialect::Auto {
                    self.session.origin = Origin::File { author };
                }
                Ok(())
            }
            RdbEvent::CatalogItem(code) => match &mut self.catalog_items {
                Some(codes) => {
                    codes.push(code.to_vec());
                    if Rules::is_stored_form(code) {
                        self.engine.keyspace.rules.store(catalog::load_rules(code)?.into());
                    }
                    Ok(())
                }
                None => catalog::load_item(self.engine, code),
            },
            RdbEvent::SkippedKey(_)
            | RdbEvent::HashTemplate
            | RdbEvent::Aux { .. }
            | RdbEvent::ResizeDb { .. }
            | RdbEvent::SlotInfo { .. }
            | RdbEvent::End => Ok(()),
        }
    }

    /// Runs a command between the keys of a snapshot, in the database of these keys.
    fn run_inner_command(&mut self, arguments: &[&[u8]]) -> Result<(), String> {
        if self.session.db != self.db {
            self.run_command(&[b"SELECT", self.db.to_string().as_bytes()]);
        }
        self.run_command(arguments).iter().try_for_each(|failure| self.skip_or_fail(failure, "in the snapshot"))
    }

    /// Removes the keys of atomic imports that have not ended in the files. A replica leaves this to its primary.
    fn remove_unfinished_imports(&self) {
        let mut running = BTreeMap::new();
        for notice in self.imports.iter().filter(|_| !self.engine.is_replica()) {
            match notice {
                ImportNotice::Running(name, slots) => running.insert(name, slots),
                ImportNotice::Ended(name) => running.remove(name),
            };
        }
        let slots = running.values().flat_map(|slots| slots.iter());
        let count: usize = slots.map(|id| self.engine.remove_foreign_keys(id, ForeignSlots::Moved)).sum();
        if count > 0 {
            tracing::warn!("{count} keys are left out, because the move of their slots to this server was unfinished.");
        }
    }

    fn insert_key(&mut self, mut saved: SavedKey<'_>) -> Result<(), String> {
        // In the effect RESTORE, the time 0 would mean that the key never expires.
        saved.expiry_ms = saved.expiry_ms.map(|expiry_ms| expiry_ms.max(1));
        if !self.keep_expired && saved.expiry_ms.is_some_and(|expiry_ms| expiry_ms < self.now_ms) {
            self.stats.expired += 1;
            return Ok(());
        }
        std::thread::sleep(self.config.delay_per_loaded_key());
        let used_ms = self.now_ms.saturating_sub(saved.idle_seconds.unwrap_or(0).saturating_mul(1000));
        let (keyspace, id) = (&self.engine.keyspace, self.engine.keyspace.placement(self.db).slot(saved.key));
        let access = keyspace.access_clock(used_ms).for_new_key();
        let entry = from_rdb_value(saved.key, saved.value, saved.expiry_ms, access);
        if self.divert.as_mut().map_or(Ok(false), |divert| divert(id, self.db, entry.view()))? {
            return Ok(());
        }
        let expiries_ms = [saved.expiry_ms, entry.view().earliest_part_expiry_ms()];
        let hash = keyspace.hasher().hash(saved.key);
        let sink = self.executor.worker.effect_sink();
        let propagator = Propagator::for_engine(self.engine, sink, self.engine.background_lane(), true);
        // With `divert`, nobody else uses the engine, and this thread may hold the lock of the new log.
        let _shared_guard =
            self.divert.is_none().then(|| self.engine.global_lock.lock_shared(self.engine.background_lane()));
        let mut slot = keyspace.lock(id);
        keyspace.number_unlogged_change(&mut slot);
        if let Some(propagator) = propagator {
            emit_rebuild_commands(entry.view(), saved.key, |command| {
                propagator.propagate(&mut slot, id, self.db, self.now_ms, command)
            });
            if !propagator.is_running() {
                return Err(sink.and_then(|sink| sink.stop_reason()).unwrap_or_default());
            }
        }
        let mut db = slot.db_mut(self.db);
        if let Some(at) = db.find(hash, saved.key) {
            drop(db.remove(at));
        }
        db.insert(hash, entry);
        drop(slot);
        for expiry_ms in expiries_ms.into_iter().flatten() {
            keyspace.update_earliest_expiry(expiry_ms);
        }
        self.stats.keys += 1;
        Ok(())
    }

    /// Runs a command of an append-only file. Returns its failures. EXEC and scripts can have several.
    fn run_command(&mut self, arguments: &[&[u8]]) -> Vec<CommandFailure> {
        // Valkey notes its imports in its append-only files. These commands must not begin a move here.
        if let [command, subcommand, rest @ ..] = arguments
            && command.eq_ignore_ascii_case(b"cluster")
            && subcommand.eq_ignore_ascii_case(b"syncslots")
        {
            self.imports.extend(ImportNotice::parse(rest));
            return Vec::new();
        }
        let mut reply = Vec::new();
        let batch = RequestBatch { arguments, request_ends: &[arguments.len()], raw: None };
        self.executor.run(&mut self.session, &batch, &mut reply);
        self.stats.commands += 1;
        copy_check::take_failures(&mut self.session)
    }

    /// Counts and logs the keys that can differ from Redis.
    fn report_differing_keys(&mut self) {
        let keys = &self.session.differing_keys;
        for (db, key) in keys.iter().take(LOGGED_DIFFERING_KEYS_MAX) {
            tracing::warn!("The key \"{}\" in database {db} can differ from Redis.", user_data::shown(key));
        }
        if let Some(rest @ 1..) = keys.len().checked_sub(LOGGED_DIFFERING_KEYS_MAX) {
            tracing::warn!("{rest} more keys can differ from Redis.");
        }
        if !keys.is_empty() {
            tracing::warn!(
                "If one of these keys was copied or renamed, the new key can differ too. Append-only files lack the \
                 results of some writes, such as the time of TS.INCRBY. For an exact copy, import a snapshot of Redis \
                 into a new directory."
            );
        }
        self.stats.differing_keys = keys.len() as u64;
    }

    /// Counts a failed command of the file `place` as skipped, if the user has allowed this. Otherwise fails.
    fn skip_or_fail(&mut self, failure: &CommandFailure, place: &str) -> Result<(), String> {
        let mut text = format!("{place}: {} (command {} of the import)", failure.text, self.stats.commands);
        // No directive helps if the server already has all possible databases, as the offline tool does.
        let needs_databases =
            failure.cause == FailureCause::MissingDatabase && self.config.databases < u32::from(DbIndex::MAX);
        if needs_databases {
            text += &format!(
                ". The number of databases is only {}: {}",
                self.config.databases,
                database_advice(&self.config)
            );
        }
        if failure.cause == FailureCause::OtherMeaning {
            text += ". Send BGREWRITEAOF to that server, and import its new files";
            if matches!(self.session.origin, Origin::File { author: Product::Unknown }) {
                text += ". For JSON, you can instead set \"aof-load-json-dialect\" to that server: redis8, redis-stack or \
                         valkey-json";
            }
        }
        match failure.cause {
            FailureCause::ServerState => Err(text),
            _ if needs_databases && !self.config.aof_load_skip_errors => Err(text),
            _ if !self.config.aof_load_skip_errors => Err(format!(
                "{text}. To import the data without such commands, start the server with \"aof-load-skip-errors yes\", \
                 or use \"cairn import --skip-errors\"."
            )),
            FailureCause::Command | FailureCause::MissingDatabase | FailureCause::OtherMeaning => {
                if self.stats.skipped < LOGGED_SKIPPED_MAX {
                    tracing::warn!("{text}. The command is left out.");
                }
                self.stats.skipped += 1;
                self.engine.statistics.totals.unexpected_error_replies.add(1);
                Ok(())
            }
        }
    }
}

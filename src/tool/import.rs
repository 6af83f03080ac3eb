//! `cairn import`: writes a data set of Redis to a new log.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::ToolStatus;
use super::error::ToolError;
use super::progress::progress_bar;
use crate::base::hash::KeyHasher;
use crate::base::key_slot::SlotId;
use crate::base::memory_limit::memory_limit_bytes;
use crate::config::{self, CommandLine, Config, LiveConfig, write_defaults};
use crate::engine::Engine;
use crate::execution::{CommandLookup, registry};
use crate::persistence::LOG_DIRECTORY;
use crate::persistence::import::{self, ImportSource, ImportStats};
use crate::persistence::offline_log::lenient_config;
use crate::scripting::LuaEngine;
use crate::tool::local_path::local_path;
use crate::tool::plural::counted;

const POLL_PERIOD: Duration = Duration::from_millis(100);
/// The import uses tiering if this many times the size of its source exceeds the memory. Data rarely grows more.
const GROWTH_FACTOR_MAX: u64 = 16;

/// Import a data set of Redis into a data directory
///
/// Reads an RDB file (dump.rdb) or append-only files (appendonlydir), and does not change them. When the command ends,
/// all data is synced to the disk. If it fails, it leaves no files. It also fails if the data directory already has a
/// log.
///
/// Some writes to time series and filters can have another result than in Redis. Then the command names their keys, and
/// ends with exit code 1.
///
/// To use the imported data, start a server with --dir DIR --appendonly yes.
#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("what").required(true).args(["rdb", "aof"])))]
pub struct ImportArguments {
    /// An RDB file
    #[arg(long, value_name = "FILE", value_parser = local_path())]
    rdb: Option<PathBuf>,
    /// An append-only directory with its manifest, the manifest itself, or a single append-only file
    #[arg(long, value_name = "DIR", value_parser = local_path())]
    aof: Option<PathBuf>,
    /// The data directory. It is created if it does not exist
    #[arg(long, value_name = "DIR", default_value = ".", value_parser = local_path())]
    into: PathBuf,
    /// Leave out the commands of append-only files that fail, and end with exit code 1 if there are any
    #[arg(long)]
    skip_errors: bool,
    /// Leave out and list the data of modules, and end with exit code 1 if there are such keys
    #[arg(long)]
    skip_modules: bool,
    /// The configuration file of the server that wrote the data, for directives such as rename-command and ts-*
    #[arg(long, value_name = "FILE", value_parser = local_path())]
    config: Option<PathBuf>,
}

/// Returns a configuration with those directives of `--config` that change how files are read, and its write defaults.
fn import_config(arguments: &ImportArguments) -> Result<Config, ToolError> {
    let command_line = CommandLine { file: arguments.config.clone(), ..CommandLine::default() };
    let given = config::load(&command_line, &mut std::io::empty()).map_err(|error| error.to_string())?.config;
    CommandLookup::with_renames(&given).map_err(String::from)?;
    let base = write_defaults::replace(&lenient_config(), &write_defaults::changed_words(&given));
    Ok(Config {
        aof_load_skip_errors: arguments.skip_errors || given.aof_load_skip_errors,
        rdb_load_skip_modules: arguments.skip_modules || given.rdb_load_skip_modules,
        aof_load_corrupt_tail_max_size: given.aof_load_corrupt_tail_max_size,
        aof_load_json_dialect: given.aof_load_json_dialect,
        aof_load_truncated: given.aof_load_truncated,
        proto_max_bulk_len: given.proto_max_bulk_len,
        rdb_version_check: given.rdb_version_check,
        rdbchecksum: given.rdbchecksum,
        rename_command: given.rename_command,
        ..base
    })
}

pub fn run(arguments: &ImportArguments) -> Result<ToolStatus, ToolError> {
    let mut config = import_config(arguments)?;
    let source = match (&arguments.rdb, &arguments.aof) {
        (Some(file), _) => {
            fs::metadata(file).map_err(|error| ToolError::file(file, error))?;
            ImportSource::Snapshot(file.clone())
        }
        (None, Some(path)) => append_only_source(path, &config)?,
        (None, None) => return Err("--rdb or --aof is needed".into()),
    };
    if source.bytes() > memory_limit_bytes() / GROWTH_FACTOR_MAX {
        (config.tiering, config.maxmemory) = (true, memory_limit_bytes() / 8 * 5);
    }
    let is_new = !arguments.into.exists();
    let hasher = KeyHasher::from_entropy();
    let engine = Arc::new(Engine::new(LiveConfig::new(config, None), 1, registry::count(), hasher));
    // This cannot fail, because it is set only once.
    let _ = engine.scripting.interpreter.set(Box::new(LuaEngine::new(true)));
    let stats = load_with_progress(source, &arguments.into.join(LOG_DIRECTORY), &engine).inspect_err(|_| {
        if is_new {
            // If the import has created the directory, it is empty now.
            let _ = fs::remove_dir(&arguments.into);
        }
    })?;
    println!(
        "{} has {}. {} left out, {} run",
        arguments.into.display(),
        counted(stats.keys, "key", "keys"),
        counted(stats.expired, "expired key was", "expired keys were"),
        counted(stats.commands, "command was", "commands were"),
    );
    if stats.skipped > 0 {
        println!("{} left out.", counted(stats.skipped, "command failed and was", "commands failed and were"));
    }
    if stats.differing_keys > 0 {
        println!("{} can differ from Redis.", counted(stats.differing_keys, "key", "keys"));
    }
    if stats.module_keys > 0 {
        println!("{} left out.", counted(stats.module_keys, "key of a module was", "keys of modules were"));
    }
    let databases = required_databases(&engine);
    if databases > Config::default().databases {
        println!("The server needs \"databases {databases}\".");
    }
    Ok(if stats.is_truncated || stats.skipped + stats.module_keys + stats.differing_keys > 0 {
        ToolStatus::Incomplete
    } else {
        ToolStatus::Intact
    })
}

/// Returns the source for `--aof`: a directory, a manifest or a single file.
fn append_only_source(path: &Path, config: &Config) -> Result<ImportSource, ToolError> {
    let failed = |error: std::io::Error| ToolError::file(path, error);
    let is_manifest = |path: &Path| path.extension().is_some_and(|extension| extension == "manifest");
    if !fs::metadata(path).map_err(failed)?.is_dir() {
        return if is_manifest(path) {
            Ok(ImportSource::from_manifest(path, config)?)
        } else {
            Ok(ImportSource::from_single_file(path, config))
        };
    }
    let mut manifests = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        manifests.extend(Some(entry.map_err(failed)?.path()).filter(|path| is_manifest(path)));
    }
    match &manifests[..] {
        [manifest] => Ok(ImportSource::from_manifest(manifest, config)?),
        [] => Err(format!("{} has no manifest, such as appendonly.aof.manifest", path.display()).into()),
        several => {
            Err(format!("{} has {} manifests. Use --aof with one of them", path.display(), several.len()).into())
        }
    }
}

/// Imports the data set and shows a progress bar.
fn load_with_progress(source: ImportSource, path: &Path, engine: &Arc<Engine>) -> Result<ImportStats, ToolError> {
    let progress = progress_bar("Importing", source.bytes());
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let loading = scope.spawn(|| {
            let stats = import::import_to_new_log(source, path, engine);
            is_done.store(true, Ordering::Release);
            stats
        });
        while !is_done.load(Ordering::Acquire) && !loading.is_finished() {
            progress.set_position(engine.persistence.load_progress.loaded_bytes.load(Ordering::Relaxed));
            std::thread::park_timeout(POLL_PERIOD);
        }
        Ok(loading.join().map_err(|_| "the import has panicked")??)
    })
}

/// Returns the minimum value of the directive `databases` for the imported data set.
fn required_databases(engine: &Engine) -> u32 {
    let required_by_slot = |slot| {
        let slot = engine.keyspace.lock(slot);
        slot.dbs().filter(|(_, db)| !db.is_empty()).map(|(index, _)| u32::from(index) + 1).max().unwrap_or(0)
    };
    SlotId::all().map(required_by_slot).max().unwrap_or(0)
}

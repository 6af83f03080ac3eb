//! `cairn export`: writes an RDB file for Redis or Valkey.

use std::path::PathBuf;

use cairn_search::{Definitions, Item};

use super::ToolStatus;
use super::error::ToolError;
use super::progress::progress_bar;
use crate::base::quoting::{one_line, quote};
use crate::engine::script::ScriptEngine;
use crate::engine::script::flags::parse_library_header;
use crate::execution::replay::ScratchKeyspace;
use crate::log::checkpoint::NoPacer;
use crate::log::journal_recovery::RecoveryMode;
use crate::persistence::log_snapshot::{SnapshotSlotError, replay_slot};
use crate::persistence::offline_log::{OfflineLog, find_log_directory, lenient_config, with_slot_prefix};
use crate::persistence::snapshot::SnapshotFile;
use crate::scripting::LuaEngine;
use crate::store::{DbIndex, EntryRef, ValueType};
use crate::tool::local_path::local_path;
use crate::tool::plural::counted;
use crate::types::features::{Feature, FeatureSet, InRedis};

/// Write an RDB file (dump.rdb) that Redis or Valkey can load
///
/// Does not change the data directory. The file gets its name when it is complete. An existing file is never replaced.
/// For an RDB file of a running server, use BGSAVE.
///
/// If a slot is damaged, or the chosen server cannot hold a key or a function, the command fails and writes nothing.
/// With --partial, it leaves these out, prints them, and has exit status 1.
#[derive(clap::Args)]
pub struct ExportArguments {
    /// The data directory, or the directory cairn-log in it
    #[arg(value_name = "DIR", default_value = ".", value_parser = local_path())]
    directory: PathBuf,
    /// The file to write
    #[arg(long, value_name = "FILE", value_parser = local_path())]
    rdb: PathBuf,
    /// The server that must be able to load the file. The default is redis8, but without a check of the functions
    #[arg(long = "for", value_name = "SERVER")]
    peer: Option<Peer>,
    /// Leave out damaged slots, and what the chosen server cannot hold
    #[arg(long)]
    partial: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Peer {
    /// Redis 7.0 and 7.2, and Valkey 7 and 8. They have no hash fields that expire
    Redis7,
    /// Redis 7.4 and later. Arrays, idempotent producers and released entries need 8.8, and vector sets 8.0. JSON
    /// documents need RedisJSON, indexes RediSearch, sketches RedisBloom, and time series RedisTimeSeries 8.8
    Redis8,
    /// Valkey 9 and later
    Valkey,
    /// Like redis7, with the modules RedisJSON and RediSearch
    RedisStack,
    /// Like valkey, with the module valkey-json
    ValkeyJson,
}

impl Peer {
    fn features(self) -> FeatureSet {
        let valkey = FeatureSet::matching(|feature| feature.row().valkey.is_some());
        match self {
            Peer::Redis7 => FeatureSet::default(),
            Peer::Redis8 => FeatureSet::matching(|feature| !matches!(feature.row().redis, InRedis::Never)),
            Peer::Valkey => valkey,
            Peer::RedisStack => FeatureSet::from_iter([Feature::Json, Feature::Search, Feature::Sketches]),
            Peer::ValkeyJson => valkey.with(Feature::Json, true),
        }
    }
}

pub fn run(arguments: &ExportArguments) -> Result<ToolStatus, ToolError> {
    let rdb = &arguments.rdb;
    let failed = |error: std::io::Error| ToolError::file(rdb, error);
    if rdb.try_exists().map_err(failed)? {
        return Err(format!("{} already exists", rdb.display()).into());
    }
    let path = find_log_directory(&arguments.directory)?;
    let offline_log = OfflineLog::open(&path, RecoveryMode::Check)?;
    if let Err(error) = &offline_log.journal {
        return Err(ToolError::file(
            &path,
            format!("the journal cannot be read, and every slot can be affected: {error}"),
        ));
    }
    let mut missing = Vec::new();
    let catalog = offline_log.catalog(u64::MAX);
    if let Err(reason) = &catalog {
        if !arguments.partial {
            return Err(nothing_written(&one_line(reason), "leaves out the functions"));
        }
        missing.push(reason.clone());
    }
    let (mut libraries, mut unfit, lua) = (Vec::new(), Vec::new(), LuaEngine::new(false));
    for code in catalog.iter().flat_map(|catalog| catalog.items()) {
        match arguments.peer {
            Some(Peer::Redis7 | Peer::Valkey | Peer::ValkeyJson) if let Some(item) = Item::decode(code) => {
                unfit.push(format!("{} needs RediSearch", item.name()));
            }
            Some(Peer::RedisStack) if let Some(item) = Item::decode(code).filter(Item::needs_redis_8) => {
                unfit.push(format!("{} has a language or a kind of vectors that needs Redis 8", item.name()));
            }
            _ if Definitions::is_stored_form(code) => libraries.push(code),
            Some(Peer::Redis7 | Peer::Redis8 | Peer::RedisStack)
                if lua.loads_with_server_name(&code[parse_library_header(code)?.code_offset..]) =>
            {
                let name = parse_library_header(code)?.name;
                unfit.push(format!("the library {name} uses the Lua name \"server\", which Redis lacks"));
            }
            _ => libraries.push(code),
        }
    }
    let peer = arguments.peer.map_or(FeatureSet::REDIS_FORMAT, Peer::features);
    let mut file = SnapshotFile::create(rdb, &lenient_config(), peer, 0, libraries.into_iter()).map_err(failed)?;
    file.writer().leaves_out = why_unfit;
    let missing_slots = add_all_slots(&offline_log, &mut file, arguments.partial).map_err(|error| match error {
        SnapshotSlotError::Damaged(reason) => nothing_written(&reason, "leaves out damaged slots"),
        SnapshotSlotError::File(error) => failed(error),
    })?;
    unfit.append(&mut file.writer().left_out);
    if !unfit.is_empty() && !arguments.partial {
        return Err(nothing_written(&unfit.join("\n"), "leaves these out"));
    }
    missing.extend(unfit);
    let keys = file.key_count();
    let bytes = file.finish().map_err(failed)?;
    missing.extend(missing_slots.iter().cloned());
    for reason in &missing {
        println!("missing: {}", one_line(reason));
    }
    let missing_count = match missing_slots.len() {
        1 => "1 slot is missing".to_owned(),
        count => format!("{count} slots are missing"),
    };
    println!("{} has {} in {bytes} bytes; {missing_count}", rdb.display(), counted(keys, "key", "keys"));
    Ok(if missing.is_empty() { ToolStatus::Intact } else { ToolStatus::Incomplete })
}

fn nothing_written(reason: &str, effect_of_partial: &str) -> ToolError {
    ToolError::from(reason).with_note(format!("Nothing was written. --partial {effect_of_partial}."))
}

/// Returns the reason why a server with these features cannot hold a key, or `None` if it can.
fn why_unfit(peer: FeatureSet, db: DbIndex, entry: EntryRef<'_>) -> Option<String> {
    let (feature, key) = (Feature::of_entry(entry).filter(|feature| !peer.has(*feature))?, quote(entry.key()));
    Some(match entry.value_type() {
        ValueType::Hash => format!("the hash {key} in database {db} has fields that expire"),
        ValueType::Stream => format!("the stream {key} in database {db} has idempotent producers or released entries"),
        ValueType::Array => format!("the key {key} in database {db} is an array"),
        _ if feature == Feature::DeepJson => format!("the key {key} in database {db} has more than 127 levels of JSON"),
        ValueType::Json => format!(
            "the key {key} in database {db} is a JSON document, which needs --for redis8, redis-stack or valkey-json"
        ),
        _ => format!("the key {key} in database {db} needs {}", feature.row().servers),
    })
}

/// Adds all slots to the file. If `partial` is true, leaves out damaged slots and returns their problems.
fn add_all_slots(
    offline_log: &OfflineLog,
    file: &mut SnapshotFile,
    partial: bool,
) -> Result<Vec<String>, SnapshotSlotError> {
    let mut scratch = ScratchKeyspace::new(&lenient_config());
    let mut buffer = Vec::new();
    let mut missing = Vec::new();
    let slots = offline_log.slots();
    let progress = progress_bar("Exporting", slots.len() as u64);
    for slot in slots {
        progress.inc(1);
        let added = match offline_log.slot_damage(slot) {
            Some(damage) => Err(SnapshotSlotError::Damaged(damage)),
            None => {
                let history = offline_log.slot_history(slot, &mut buffer);
                replay_slot(&mut scratch, slot, history, &mut NoPacer, |db, entry| file.writer().add(db, entry))
            }
        };
        match added {
            Err(SnapshotSlotError::Damaged(reason)) if partial => missing.push(with_slot_prefix(slot, reason)),
            added => added?,
        }
    }
    Ok(missing)
}

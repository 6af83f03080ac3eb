//! Creates series and changes their settings.

use cairn_series::{CompactionPolicy, DuplicatePolicy, Encoding, Ignore, Labels, Series, Settings};

use super::copies::watch_expired_samples;
use super::labels::WriteWords;
use super::operation::store_new;
use super::options::{SETTING_OPTIONS, parse_settings};
use super::{MISSING, find, links};
use crate::base::double::parse_double;
use crate::base::number::format_double;
use crate::commands::redis_copies::note_key_like_option;
use crate::config::Config;
use crate::config::choices::Choice;
use crate::config::special_values::KeyspaceEvents;
use crate::execution::effects::add_replica_command;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::{ValueType, series};
use crate::types::features::Feature;

const NEEDS_HASH_TAG: ReplyError = ReplyError::new(
    "CROSSSLOT With ts-compaction-policy, a new time series needs a hash tag, such as {sensor:1}, or TS.CREATE",
);

pub(super) fn default_policy(config: &Config) -> DuplicatePolicy {
    DuplicatePolicy::from_name(config.ts_duplicate_policy.name().as_bytes()).expect("both have the same names")
}

fn default_settings(config: &Config) -> Settings {
    let value = parse_double(config.ts_ignore_max_val_diff.as_bytes()).expect("the directive was checked");
    Settings {
        retention_ms: config.ts_retention_policy,
        chunk_bytes: config.ts_chunk_size_bytes.next_multiple_of(8) as u32,
        encoding: Encoding::Compressed,
        duplicate_policy: Some(default_policy(config)),
        ignore: Ignore { time_ms: config.ts_ignore_max_time_diff, value },
        labels: Labels::default(),
    }
}

/// Replicas get each setting, because they can have another configuration.
fn create_with(cx: &mut Cx<'_>, key: &[u8], settings: Settings) -> CommandResult {
    store_new(cx, key, Series::new(settings.clone())?)?;
    note_key_like_option(cx, key, &SETTING_OPTIONS);
    with_command("TS.CREATE", key, &settings, |command| add_replica_command(cx, command));
    Ok(())
}

/// Calls `visit` with a command that has each setting. Redis takes the first word with the name of an option, so no
/// label can change a setting.
fn with_command(name: &str, key: &[u8], settings: &Settings, visit: impl FnOnce(&[&[u8]])) {
    let Settings { retention_ms, chunk_bytes, encoding, duplicate_policy, ignore, labels } = settings;
    let (encoding, policy) = (encoding.name(), duplicate_policy.expect("the caller has chosen a policy").name());
    let options = format!(
        "RETENTION {retention_ms} CHUNK_SIZE {chunk_bytes} ENCODING {encoding} DUPLICATE_POLICY {policy} IGNORE {} {} \
         LABELS",
        ignore.time_ms,
        format_double(ignore.value)
    );
    let words = [name.as_bytes(), key].into_iter().chain(options.split(' ').map(str::as_bytes));
    visit(&words.chain(labels.iter().flat_map(|(name, value)| [name, value])).collect::<Vec<_>>());
}

/// Creates a series for its first sample, with the destinations of `ts-compaction-policy`.
pub(super) fn create_for_sample(cx: &mut Cx<'_>, args: &[&[u8]], options: WriteWords<'_>) -> CommandResult {
    let (key, defaults) = (args[1], cx.write_defaults(default_settings));
    let settings = parse_settings(args, options, defaults.clone())?;
    let policy = cx.write_defaults(|config| CompactionPolicy::parse(config.ts_compaction_policy.as_bytes()));
    let rules = policy.expect("the directive was checked").rules;
    let destinations: Vec<Vec<u8>> = rules.iter().map(|rule| rule.destination_key(key)).collect();
    for destination in &destinations {
        if cx.may_link(key, destination) {
            cx.check_new_link(key, destination)?;
            cx.lock_linked_key(destination)?;
        } else if !cx.session.is_from_primary_or_file() {
            return Err(NEEDS_HASH_TAG);
        }
    }
    create_with(cx, key, settings.clone())?;
    let encoding = cx.write_defaults(|config| config.ts_encoding.name());
    let encoding = Encoding::from_name(encoding.as_bytes()).expect("both have the same names");
    for (rule, destination) in rules.iter().zip(&destinations) {
        if cx.may_link(key, destination) && !cx.keyspace.exists(destination) {
            let (retention_ms, labels) = (rule.retention_ms, rule.destination_labels(&settings.labels));
            let ignore = Ignore::default();
            create_with(cx, destination, Settings { retention_ms, encoding, ignore, labels, ..defaults.clone() })?;
            links::link(cx, (key, destination), rule.aggregator, rule.buckets)?;
            links::note_linked_write(cx, key, destination);
        }
    }
    Ok(())
}

/// TS.CREATE key [option ...]
pub fn create(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let settings = parse_settings(args, WriteWords::new(cx, &args[2..], None), cx.write_defaults(default_settings))?;
    if cx.keyspace.exists(args[1]) {
        return Err(ReplyError::new("ERR TSDB: key already exists"));
    }
    create_with(cx, args[1], settings)?;
    cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.create", args[1]);
    cx.reply.ok();
    Ok(())
}

/// TS.ALTER key [option ...]
pub fn alter(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let old = find(cx, args[1]).map(|series| series.settings().clone());
    let words = WriteWords::new(cx, &args[2..], None);
    let settings = parse_settings(args, words, old.clone().unwrap_or_default())?;
    let mut settings = Settings { encoding: old?.encoding, ..settings };
    if words.is_misread_by_redis() {
        settings.duplicate_policy.get_or_insert_with(|| cx.write_defaults(default_policy));
        with_command("TS.ALTER", args[1], &settings, |command| cx.keyspace.effect.set(cx.keyspace.db, command));
    }
    if args.len() > 2 {
        let outcome = watch_expired_samples(cx, args[1], None, |cx| {
            cx.keyspace.edit(args[1], ValueType::TimeSeries, |entry| (1, series::alter(entry, settings)))
        });
        outcome?.ok_or(MISSING)??;
        note_key_like_option(cx, args[1], &SETTING_OPTIONS);
        cx.engine().on_newer_write(Feature::TimeSeries);
        cx.keyspace.notify(KeyspaceEvents::MODULE, "ts.alter", args[1]);
    }
    cx.reply.ok();
    Ok(())
}

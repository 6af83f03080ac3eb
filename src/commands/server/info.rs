//! INFO: the state of the server as lines of `name:value`, in sections.
//!
//! Monitoring tools read these names. So INFO has all names of Redis, with the value 0 if Cairn has no such feature.
//! The order of the sections is fixed.

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use super::info_text::{InfoText, item};
use super::memory::{MemoryStats, read_used_memory};
use super::{info_extras, latency};
use crate::base::number::format_bytes;
use crate::base::process::{self, CpuTime, CpuTimeScope};
use crate::base::quoting::one_line;
use crate::base::slot_set::SlotSet;
use crate::base::version::{self, CAIRN_VERSION, VALKEY_VERSION};
use crate::base::{clock, memory};
use crate::commands::replication::visible_replicas;
use crate::config::choices::{Choice, Supervised};
use crate::config::modules::{BUILT_IN, Module};
use crate::engine::messages::pubsub::SubscriptionKind;
use crate::engine::persistence_state::{JobKind, restriction};
use crate::execution::admission::Admission;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::registry;
use crate::metrics::rates::RateMetric;
use crate::metrics::slow_log::LogKind;
use crate::replication::link_to_primary::{LinkFault, LinkState, ReplicaStatus};
use crate::replication::replica_options::Probe;
use crate::store::DbIndex;
use crate::store::compression::Totals;
use crate::store::lazyfree::LAZYFREE_QUEUE;
use crate::types::features::{Feature, FeatureSet};

/// Maximum number of refused (damaged) slots that INFO lists with their reasons.
const REFUSED_SLOTS_SHOWN_MAX: usize = 32;

/// The requests that show a section besides its name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    ByDefault,
    WithAll,
    WithEverything,
    OnlyByName,
    /// By default if tiering is on, and otherwise only by name.
    WithTiering,
}

/// Section of INFO. `alias` is a second name.
struct Section {
    name: &'static str,
    alias: Option<&'static str>,
    shown: Shown,
    write: fn(&mut Cx<'_>, &mut InfoText),
}

const fn section(name: &'static str, shown: Shown, write: fn(&mut Cx<'_>, &mut InfoText)) -> Section {
    Section { name, alias: None, shown, write }
}

static SECTIONS: &[Section] = &[
    section("server", Shown::ByDefault, server),
    section("tls", Shown::WithAll, info_extras::tls),
    section("clients", Shown::ByDefault, clients),
    section("memory", Shown::ByDefault, memory),
    section("persistence", Shown::ByDefault, persistence),
    section("tiering", Shown::WithTiering, super::info_tiering::tiering),
    section("threads", Shown::ByDefault, info_extras::threads),
    section("stats", Shown::ByDefault, stats),
    section("replication", Shown::ByDefault, replication),
    section("cpu", Shown::ByDefault, cpu),
    section("hotkeys", Shown::ByDefault, info_extras::hot_keys),
    Section { name: "modules", alias: Some("module_list"), shown: Shown::ByDefault, write: modules },
    Section { name: "search", alias: Some("modules"), shown: Shown::WithEverything, write: super::info_search::search },
    section("commandstats", Shown::WithAll, command_stats),
    section("errorstats", Shown::ByDefault, error_stats),
    section("latencystats", Shown::WithAll, latency_stats),
    section("cluster", Shown::ByDefault, cluster),
    section("cluster_info", Shown::WithAll, info_extras::cluster_info),
    section("scriptingengines", Shown::WithAll, info_extras::scripting_engines),
    section("keyspace", Shown::ByDefault, keyspace),
    section("keysizes", Shown::OnlyByName, info_extras::key_sizes),
    section("history", Shown::OnlyByName, info_extras::history),
    section("debug", Shown::OnlyByName, debug),
];

/// INFO [section ...]
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (used, has_tiers) = (read_used_memory(cx), cx.engine().keyspace.has_tiers());
    let mut text = InfoText { lines: Vec::with_capacity(8 * 1024), db_counts: None, used };
    for section in SECTIONS.iter().filter(|section| is_requested(section, &args[1..], has_tiers)) {
        if !text.lines.is_empty() {
            text.lines.extend_from_slice(b"\r\n");
        }
        (section.write)(cx, &mut text);
    }
    cx.reply.verbatim("txt", &text.lines);
    Ok(())
}

fn is_requested(section: &Section, requested: &[&[u8]], has_tiers: bool) -> bool {
    let is_named = |name: &str| requested.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let shown = if has_tiers && section.shown == Shown::WithTiering { Shown::ByDefault } else { section.shown };
    let is_all = match shown {
        Shown::ByDefault | Shown::WithAll => is_named("all") || is_named("everything"),
        Shown::WithEverything => is_named("everything"),
        Shown::OnlyByName | Shown::WithTiering => false,
    };
    let is_default = requested.is_empty() || is_named("default");
    is_all || is_default && shown == Shown::ByDefault || is_named(section.name) || section.alias.is_some_and(is_named)
}

// ---- sections, in their order -------------------------------------------------------------------------------------

fn server(cx: &mut Cx<'_>, text: &mut InfoText) {
    let (engine, config) = (cx.engine(), cx.config());
    let uptime_seconds = cx.keyspace.wall_ms.saturating_sub(engine.statistics.started_ms) / 1000;
    let supervised = if config.supervised == Supervised::No { "no" } else { config.supervised.name() };
    text.heading("Server");
    text.field("redis_version", &config.redis_version);
    text.field("cairn_version", CAIRN_VERSION);
    text.field("cairn_commit", version::commit());
    // Programs for Valkey look for these fields, and enable features by the version.
    text.field("server_name", "valkey");
    text.field("valkey_version", VALKEY_VERSION);
    text.field("valkey_release_stage", "ga");
    text.field("redis_git_sha1", "00000000");
    text.field("redis_git_dirty", 0);
    text.field("redis_build_id", "0000000000000000");
    text.aliased_field(["redis_mode", "server_mode"], if cx.is_cluster_mode() { "cluster" } else { "standalone" });
    text.field("os", process::system_name());
    text.field("arch_bits", usize::BITS);
    text.field("monotonic_clock", "TSC or clock_gettime");
    text.field("multiplexing_api", "epoll");
    text.field("atomicvar_api", "rust-core");
    text.field("gcc_version", "0.0.0");
    text.field("process_id", std::process::id());
    text.field("process_supervised", supervised);
    text.field("run_id", &engine.statistics.run_id);
    text.field("tcp_port", config.any_port());
    text.field("server_time_usec", clock::unix_us());
    text.field("uptime_in_seconds", uptime_seconds);
    text.field("uptime_in_days", uptime_seconds / 86_400);
    let shutdown_deadline_ms = cx.engine().shutdown.deadline_ms.load(Ordering::Relaxed);
    if shutdown_deadline_ms > 0 {
        text.field("shutdown_in_milliseconds", shutdown_deadline_ms.saturating_sub(clock::steady_ms()));
    }
    text.field("hz", config.hz);
    text.aliased_field(["configured_hz", "clients_hz"], config.hz);
    text.field("lru_clock", cx.engine().keyspace.access_clock(cx.keyspace.wall_ms).seconds());
    text.field("executable", process::executable_path());
    text.field("config_file", engine.config.file().map_or(String::new(), |path| path.to_string_lossy().into_owned()));
    text.field("io_threads_active", u8::from(engine.statistics.workers.len() > 1));
    text.field("availability_zone", &config.availability_zone);
    text.field("workers", engine.statistics.workers.len());
    let addresses = config.bind.iter().map(|address| item(address)).collect::<Vec<Cow<'_, str>>>().join(",bind=");
    if config.port != 0 && !config.bind.is_empty() {
        text.field("listener0", format!("name=tcp,bind={addresses},port={}", config.port));
    }
    if !config.unixsocket.is_empty() {
        text.field("listener1", format!("name=unix,bind={}", item(&config.unixsocket.to_string())));
    }
    if config.tls_port != 0 && !config.bind.is_empty() {
        text.field("listener2", format!("name=tls,bind={addresses},port={}", config.tls_port));
    }
}

fn clients(cx: &mut Cx<'_>, text: &mut InfoText) {
    let engine = cx.engine();
    let (mut input_bytes_max, mut output_bytes_max, census) = (0, 0, engine.clients.census(clock::steady_ms()));
    let mut standalone_count = 0;
    engine.clients.for_each(|client| {
        standalone_count += usize::from(client.is_standalone_client() && !client.kind().is_link());
        input_bytes_max = input_bytes_max.max(client.query_buffer_bytes.load(Ordering::Relaxed));
        output_bytes_max = output_bytes_max.max(client.output_bytes.load(Ordering::Relaxed));
    });
    text.heading("Clients");
    let count = engine.clients.count().saturating_sub(engine.replication.replicas.count());
    text.field("connected_clients", if cx.session.is_standalone() { standalone_count } else { count });
    text.field("cluster_connections", engine.bus_link_count());
    text.field("maxclients", cx.config().maxclients);
    text.field("client_recent_max_input_buffer", input_bytes_max);
    text.field("client_recent_max_output_buffer", output_bytes_max);
    text.field("blocked_clients", census.blocked);
    let blocked_counts = BlockedCounts::count(cx, census.blocked > 0 || cx.engine().cluster.is_routed());
    text.field("tracking_clients", cx.engine().tracking.client_count());
    text.field("pubsub_clients", census.subscribed);
    text.field("watching_clients", census.watching);
    text.field("clients_in_timeout_table", blocked_counts.with_timeout);
    text.field("active_clients", census.active);
    text.field("total_watched_keys", census.watched_keys);
    text.field("total_blocking_keys", blocked_counts.keys);
    text.field("total_blocking_keys_on_nokey", blocked_counts.keys_on_nokey);
    info_extras::write_pause(cx, text);
}

/// Statistics of the clients that are blocked on keys.
#[derive(Default)]
struct BlockedCounts {
    /// Number of clients with a timeout.
    with_timeout: usize,
    keys: usize,
    /// Number of keys whose deletion unblocks a client.
    keys_on_nokey: usize,
}

impl BlockedCounts {
    /// Counts the blocked clients and their keys. Returns zeros at once if `any` is false, which means no client is
    /// blocked.
    fn count(cx: &mut Cx<'_>, any: bool) -> BlockedCounts {
        let mut counts = BlockedCounts::default();
        if !any {
            return counts;
        }
        let mut slots = SlotSet::default();
        cx.engine().clients.for_each(|client| {
            if let Some(blocked) = &*client.blocked_on_keys.lock() {
                counts.with_timeout += usize::from(blocked.call.deadline_ms.is_some());
                slots.extend(blocked.call.slots.iter().copied());
            }
        });
        for id in slots.iter() {
            cx.keyspace.slots.with_slot(id, |slot| {
                for (_, _, on_nokey) in slot.blocked_clients().into_iter().flat_map(|clients| clients.keys()) {
                    counts.keys += 1;
                    counts.keys_on_nokey += usize::from(on_nokey);
                }
            });
        }
        counts
    }
}

/// Writes the memory use of scripts and functions. Each worker has one Lua state, which runs scripts and functions.
/// `used_memory_lua` is the size of the largest state. `used_memory_vm_total` is the size of all states.
fn write_scripts(text: &mut InfoText, engine: &crate::engine::Engine) {
    let (states_bytes, all_bytes) = engine.scripting.interpreter.get().map_or((0, 0), |scripts| scripts.memory_bytes());
    let (scripts, scripts_bytes) = engine.scripting.cache.size();
    let libraries = engine.catalog.current();
    let functions_bytes: usize = libraries.libraries().map(|library| library.code.code.len()).sum();
    text.field("used_memory_lua", states_bytes);
    text.field("used_memory_vm_eval", states_bytes);
    text.field("used_memory_lua_human", format_bytes(states_bytes));
    text.field("used_memory_scripts_eval", scripts_bytes);
    text.field("number_of_cached_scripts", scripts);
    text.field("number_of_functions", libraries.function_count());
    text.field("number_of_libraries", libraries.libraries().len());
    text.field("used_memory_vm_functions", 0);
    text.bytes("used_memory_vm_total", all_bytes);
    text.field("used_memory_functions", functions_bytes);
    text.bytes("used_memory_scripts", (scripts_bytes + functions_bytes) as u64);
}

fn memory(cx: &mut Cx<'_>, text: &mut InfoText) {
    let counts = text.db_counts.get_or_insert_with(|| cx.keyspace.db_counts());
    let stats = MemoryStats::collect(cx, counts, text.used.bytes);
    let config = cx.config();
    text.heading("Memory");
    text.bytes("used_memory", stats.used_bytes);
    text.bytes("used_memory_rss", stats.resident_bytes);
    text.bytes("used_memory_peak", stats.peak_bytes);
    text.field("used_memory_peak_time", cx.engine().statistics.memory_peak_seconds.get());
    text.field("used_memory_peak_perc", format_args!("{:.2}%", stats.peak_percent()));
    text.field("used_memory_overhead", stats.overhead_bytes());
    text.field("used_memory_startup", stats.startup_bytes);
    text.field("used_memory_dataset", stats.dataset_bytes());
    text.field("used_memory_dataset_perc", format_args!("{:.2}%", stats.dataset_percent()));
    text.field("allocator_allocated", stats.allocator.allocated_bytes);
    text.field("allocator_active", stats.allocator.active_bytes);
    text.field("allocator_resident", stats.allocator.resident_bytes);
    text.bytes("total_system_memory", process::system_memory_bytes());
    write_scripts(text, cx.engine());
    text.bytes("maxmemory", config.maxmemory);
    text.field("maxmemory_policy", config.maxmemory_policy.name());
    for (ratio_name, bytes_name, overhead) in [
        ("allocator_frag_ratio", "allocator_frag_bytes", stats.allocator_fragmentation()),
        ("allocator_rss_ratio", "allocator_rss_bytes", stats.allocator_rss_overhead()),
        ("rss_overhead_ratio", "rss_overhead_bytes", stats.process_rss_overhead()),
        ("mem_fragmentation_ratio", "mem_fragmentation_bytes", stats.total_fragmentation()),
    ] {
        text.ratio(ratio_name, overhead.ratio);
        text.field(bytes_name, overhead.bytes);
    }
    text.field("mem_not_counted_for_evict", text.used.buffer_bytes);
    text.field("mem_replication_backlog", stats.backlog_bytes);
    text.field("mem_total_replication_buffers", stats.stream_bytes);
    text.field("mem_clients_slaves", stats.replicas_bytes);
    text.field("mem_clients_normal", stats.clients_bytes);
    text.field("mem_cluster_links", cx.engine().cluster.unsent_bytes.lock().values().sum::<usize>());
    text.zeros(&["mem_aof_buffer"]);
    text.field("mem_clients_normal_shared", stats.shared_reply_bytes);
    text.zeros(info_extras::UNMEASURED_MEMORY);
    // Memory that background jobs own. `used_memory` excludes this memory, as Redis excludes the
    // memory of a forked child.
    text.field("mem_background", memory::background_bytes());
    text.field("mem_budget_used", cx.engine().memory.budget.leased_bytes());
    text.field("mem_budget_capacity", cx.engine().memory.budget.capacity_bytes());
    // Mapped files are mainly the journal segments. The system can take back their pages when it needs memory, so
    // `used_memory_rss` and the ratios exclude these pages.
    text.field("mem_mapped_files", stats.mapped_bytes);
    text.field("mem_allocator", memory::allocator_name());
    text.field("active_defrag_running", cx.engine().memory.defrag_cpu_percent.load(Ordering::Relaxed));
    let compressed = Totals::get();
    text.field("compressed_keys", compressed.keys);
    text.field("compressed_bytes", compressed.compressed_bytes);
    text.field("compression_saved_bytes", compressed.saved_bytes());
    text.field("lazyfree_pending_objects", LAZYFREE_QUEUE.pending_count());
    text.field("lazyfreed_objects", LAZYFREE_QUEUE.freed_count());
}

fn persistence(cx: &mut Cx<'_>, text: &mut InfoText) {
    let engine = cx.engine();
    let persistence = &engine.persistence;
    let log = persistence.log_status();
    let status = |ok: bool| if ok { "ok" } else { "err" };
    let seconds_since = |since_ms: Option<u64>| match since_ms {
        Some(since_ms) => (clock::unix_ms().saturating_sub(since_ms) / 1000) as i64,
        None => -1,
    };
    let loads_async = persistence.restrictions() & restriction::ASYNC_LOADING != 0;
    let loads = persistence.is_loading() && !loads_async;
    text.heading("Persistence");
    text.field("loading", u8::from(loads));
    text.field("async_loading", u8::from(loads_async));
    // Cairn does not fork, so it has no copy-on-write memory. If writers copy keys for a snapshot, `mem_background`
    // contains the copies.
    text.zeros(&["current_cow_peak", "current_cow_size", "current_cow_size_age"]);
    text.ratio("current_fork_perc", 0.0);
    text.zeros(&["current_save_keys_processed", "current_save_keys_total"]);
    let changes = engine.statistics.worker_total(|stats| stats.dirty.get());
    let saved = persistence.changes_at_last_save.load(Ordering::Relaxed);
    text.field("rdb_changes_since_last_save", changes.saturating_sub(saved));
    persistence.with_job_status(JobKind::Save, |save| {
        // As in Redis, a full sync also counts as a save.
        let is_saving = save.started_ms.is_some() || engine.replication.replicas.full_syncs.is_running();
        text.field("rdb_bgsave_in_progress", u8::from(is_saving));
        text.field("rdb_last_save_time", engine.persistence.last_save_seconds.load(Ordering::Relaxed));
        text.field("rdb_last_bgsave_status", status(save.last_ok));
        text.field("rdb_last_bgsave_time_sec", save.last_duration_s);
        text.field("rdb_current_bgsave_time_sec", seconds_since(save.started_ms));
        text.field("rdb_saves", save.success_count);
        text.field("rdb_saves_consecutive_failures", save.consecutive_failures);
    });
    text.zeros(&["rdb_last_cow_size"]);
    text.field("rdb_last_load_keys_expired", persistence.load_progress.expired_keys.load(Ordering::Relaxed));
    text.field("rdb_last_load_keys_loaded", persistence.load_progress.loaded_keys.load(Ordering::Relaxed));
    text.field("last_backup_time", persistence.last_backup.unix_seconds(cx.config()));
    text.field("aof_enabled", u8::from(log.is_enabled));
    let (scheduled, makes_log) = (persistence.is_rewrite_scheduled(), persistence.is_building_log());
    persistence.with_job_status(JobKind::Rewrite, |rewrite| {
        text.field("aof_rewrite_in_progress", u8::from(makes_log || rewrite.started_ms.is_some() && !scheduled));
        text.field("aof_rewrite_scheduled", u8::from(scheduled));
        text.field("aof_last_rewrite_time_sec", rewrite.last_duration_s);
        text.field("aof_current_rewrite_time_sec", seconds_since(rewrite.started_ms));
        text.field("aof_last_bgrewrite_status", status(rewrite.last_ok));
        text.field("aof_rewrites", rewrite.success_count);
        text.field("aof_rewrites_consecutive_failures", rewrite.consecutive_failures);
    });
    text.field("aof_last_write_status", status(log.stop_reason.is_none()));
    text.zeros(&[
        "aof_last_cow_size",
        "module_fork_in_progress",
        "module_fork_last_cow_size",
        "slot_migration_fork_in_progress",
    ]);
    if log.is_enabled {
        text.field("aof_current_size", log.journal_bytes + log.slot_log_bytes);
        text.field("aof_base_size", log.live_bytes);
        text.zeros(&["aof_pending_rewrite", "aof_buffer_length", "aof_pending_bio_fsync"]);
        text.field("aof_delayed_fsync", log.delayed_syncs);
        text.field("log_journal_bytes", log.journal_bytes);
        text.aliased_field(["log_slot_log_bytes", "log_settled_bytes"], log.slot_log_bytes);
        text.field("log_live_bytes", log.live_bytes);
        text.field("log_disk_bytes", log.disk_bytes);
        text.field("log_disk_free_bytes", log.free_bytes);
        text.aliased_field(["log_checkpoints", "log_settle_passes"], log.checkpoint_count);
        text.field("log_restorable_from_ms", log.restorable_from_ms);
        text.field("log_index_history_from_ms", engine.catalog.current().history.complete_from_ms);
        if let Some(times) = Some(engine.persistence.clock_jumps.text()).filter(|times| !times.is_empty()) {
            text.field("log_uncertain_times_ms", times);
        }
        text.field("log_syncs", log.syncs);
        text.aliased_field(["log_write_delay_ms", "log_writer_delay_ms"], log.write_delay_ms);
        text.aliased_field(["log_stop_reason", "log_stopped"], log.stop_reason.as_deref().unwrap_or("no"));
        text.aliased_field(
            ["log_checkpoint_error", "log_settle_error"],
            log.checkpoint_error.as_deref().unwrap_or("none"),
        );
    }
    match (Admission { worker: cx.worker }).probe_write() {
        Ok(()) => text.field("write_error", "none"),
        Err(error) => text.field("write_error", error.text()),
    }
    let refused = engine.slots.refused();
    text.field("log_refused_slots", refused.len());
    for (slot, reason) in refused.iter().take(REFUSED_SLOTS_SHOWN_MAX) {
        text.field(&format!("log_refused_slot_{}", slot.number()), reason);
    }
    if loads {
        let load = |value: &std::sync::atomic::AtomicU64| value.load(Ordering::Relaxed);
        let (total, loaded) =
            (load(&persistence.load_progress.total_bytes), load(&persistence.load_progress.loaded_bytes));
        let started_ms = load(&persistence.load_progress.started_ms);
        let elapsed_ms = clock::unix_ms().saturating_sub(started_ms);
        let left_ms = (elapsed_ms * total.saturating_sub(loaded)).checked_div(loaded).unwrap_or(0);
        text.field("loading_start_time", started_ms / 1000);
        text.field("loading_total_bytes", total);
        text.field("loading_rdb_used_mem", 0);
        text.field("loading_loaded_bytes", loaded);
        text.ratio("loading_loaded_perc", loaded as f64 * 100.0 / total.max(1) as f64);
        text.field("loading_eta_seconds", left_ms / 1000);
    }
}

fn stats(cx: &mut Cx<'_>, text: &mut InfoText) {
    let engine = cx.engine();
    let shared = &engine.statistics.totals;
    let per_second = |rate| engine.statistics.rates.per_second(rate);
    let kilobytes_per_second = |rate| per_second(rate) as f64 / 1024.0;
    let reads = engine.statistics.worker_total(|stats| stats.reads_processed.get());
    let cpu = process::cpu_time(CpuTimeScope::Process);
    text.heading("Stats");
    text.field("total_connections_received", shared.connections_received.get());
    text.field("total_commands_processed", engine.statistics.worker_total(|stats| stats.commands_processed.get()));
    text.field("instantaneous_ops_per_sec", per_second(RateMetric::Commands));
    text.field("total_net_input_bytes", engine.statistics.input_bytes());
    text.field("total_net_output_bytes", engine.statistics.worker_total(|stats| stats.net_output_bytes.get()));
    text.field("total_net_repl_input_bytes", engine.statistics.replication_input_bytes());
    text.field("total_net_repl_output_bytes", engine.statistics.replication_output_bytes());
    text.ratio("instantaneous_input_kbps", kilobytes_per_second(RateMetric::InputBytes));
    text.ratio("instantaneous_output_kbps", kilobytes_per_second(RateMetric::OutputBytes));
    text.ratio("instantaneous_input_repl_kbps", kilobytes_per_second(RateMetric::ReplicationInputBytes));
    text.ratio("instantaneous_output_repl_kbps", kilobytes_per_second(RateMetric::ReplicationOutputBytes));
    text.field("rejected_connections", shared.rejected_connections.get());
    text.field("sync_full", shared.full_syncs.get());
    text.field("sync_partial_ok", shared.partial_syncs.get());
    text.field("sync_partial_err", shared.refused_partial_syncs.get());
    let expired = engine.statistics.worker_total(|stats| stats.expired_keys.get()) + shared.actively_expired_keys.get();
    text.field("expired_keys", expired);
    text.field("expired_keys_active", shared.actively_expired_keys.get());
    let expired =
        engine.statistics.worker_total(|stats| stats.expired_fields.get()) + shared.actively_expired_fields.get();
    text.aliased_field(["expired_subkeys", "expired_fields"], expired);
    text.field("expired_subkeys_active", shared.actively_expired_fields.get());
    text.ratio("expired_stale_perc", 0.0);
    text.ratio("expired_keys_with_volatile_items_stale_perc", 0.0);
    text.field("expired_time_cap_reached_count", shared.time_limited_expire_cycles.get());
    text.field("expire_cycle_cpu_milliseconds", shared.expire_cycle_us.get() / 1000);
    let exceeded_us = engine.memory.over_limit_timer.elapsed_us();
    text.field("evicted_keys", shared.evicted_keys.get());
    text.field("evicted_clients", shared.evicted_clients.get());
    text.field("evicted_scripts", shared.evicted_scripts.get());
    text.field("total_eviction_exceeded_time", (shared.eviction_exceeded_us.get() + exceeded_us) / 1000);
    text.field("current_eviction_exceeded_time", exceeded_us / 1000);
    text.field("keyspace_hits", engine.statistics.worker_total(|stats| stats.keyspace_hits.get()));
    text.field("keyspace_misses", engine.statistics.worker_total(|stats| stats.keyspace_misses.get()));
    text.field("pubsub_channels", engine.pubsub.name_count(SubscriptionKind::Channel));
    text.field("pubsub_patterns", engine.pubsub.name_count(SubscriptionKind::Pattern));
    text.field("pubsubshard_channels", engine.pubsub.name_count(SubscriptionKind::ShardChannel));
    text.zeros(&["latest_fork_usec", "total_forks"]);
    text.field(
        "migrate_cached_sockets",
        engine.migrate_transport.get().map_or(0, |transport| transport.idle_connections()),
    );
    text.zeros(&["slave_expires_tracked_keys"]);
    text.field("active_defrag_hits", shared.defrag_hits.get());
    text.field("active_defrag_misses", shared.defrag_misses.get());
    text.zeros(&["active_defrag_key_hits", "active_defrag_key_misses"]);
    let pass_ms = engine.memory.defrag_pass_ms.load(Ordering::Relaxed);
    text.field("total_active_defrag_time", shared.defrag_ms.get() + pass_ms);
    text.field("current_active_defrag_time", pass_ms);
    text.field("tracking_total_keys", engine.tracking.key_count());
    text.field("tracking_total_items", engine.tracking.item_count());
    text.field("tracking_total_prefixes", engine.tracking.prefix_count());
    text.field("unexpected_error_replies", shared.unexpected_error_replies.get());
    text.field("total_error_replies", shared.total_error_replies.get());
    text.field("repl_parallel_writes", shared.parallel_writes.get());
    text.field("dump_payload_sanitizations", 0);
    text.field("total_reads_processed", reads);
    text.field("total_writes_processed", engine.statistics.worker_total(|stats| stats.writes_processed.get()));
    text.field("io_uring_writes_processed", engine.statistics.worker_total(|stats| stats.batched_writes.get()));
    let pipelines = engine.statistics.worker_total(|stats| stats.pipelines.count.get());
    let requests = engine.statistics.worker_total(|stats| stats.pipelines.requests.get());
    text.field("avg_pipeline_length_sum", requests);
    text.field("avg_pipeline_length_cnt", pipelines);
    text.field("avg_pipeline_length", format_args!("{:.2}", requests as f64 / pipelines.max(1) as f64));
    text.zeros(&[
        "io_threaded_reads_processed",
        "io_threaded_writes_processed",
        "reply_buffer_shrinks",
        "reply_buffer_expands",
    ]);
    text.field("client_query_buffer_limit_disconnections", shared.query_buffer_limit_disconnections.get());
    text.field("client_output_buffer_limit_disconnections", shared.output_buffer_limit_disconnections.get());
    // Cairn has no event loop. It reports the number of reads as cycles, and the CPU time of the process as their
    // duration.
    let command_us =
        engine.statistics.worker_total(|stats| stats.commands.iter().map(|command| command.nanos.get()).sum::<u64>())
            / 1000;
    text.field("eventloop_cycles", reads);
    text.field("eventloop_duration_sum", cpu.system_us + cpu.user_us);
    text.field("eventloop_duration_cmd_sum", command_us);
    text.field("instantaneous_eventloop_cycles_per_sec", per_second(RateMetric::Batches));
    text.field("instantaneous_eventloop_duration_usec", (cpu.system_us + cpu.user_us) / reads.max(1));
    info_extras::write_newer_stats(cx, text);
    text.field("acl_access_denied_auth", shared.acl_denied_auth.get());
    text.field("acl_access_denied_cmd", shared.acl_denied_commands.get());
    text.field("acl_access_denied_key", shared.acl_denied_keys.get());
    text.field("acl_access_denied_channel", shared.acl_denied_channels.get());
    text.field("acl_access_denied_db", shared.acl_denied_databases.get());
    if engine.cluster.is_enabled() {
        super::info_extras::cross_shard(engine, text);
    }
}

fn replication(cx: &mut Cx<'_>, text: &mut InfoText) {
    let config = cx.config();
    let (engine, now_ms) = (cx.engine(), clock::steady_ms());
    text.heading("Replication");
    match engine.replication.role.status() {
        Some(status) => write_primary(cx, &status, text),
        None => text.field("role", "master"),
    }
    let replicas = visible_replicas(cx);
    text.field("connected_slaves", replicas.len());
    if config.min_replicas_to_write > 0 && config.min_replicas_max_lag > 0 {
        let good = engine.replication.replicas.count_good(now_ms, u64::from(config.min_replicas_max_lag));
        text.field("min_slaves_good_slaves", good);
    }
    let older = &engine.replication.replicas.older;
    if let count @ 1.. = older.online_without(Feature::Redis8Data).len() {
        text.field("older_replicas", count);
    }
    let missing = FeatureSet::DATA.iter().filter(|feature| !older.online_without(*feature).is_empty());
    if let names @ [_, ..] = missing.map(|feature| feature.row().name).collect::<Vec<_>>().as_slice() {
        text.field("replicas_lack", names.join(" "));
    }
    if let count @ 1.. = replicas.iter().filter(|replica| replica.options.lock().probe == Probe::Failed).count() {
        text.field("unchecked_replicas", count);
    }
    if let Some(feature) = older.refused_feature() {
        text.field("refused_replica_lacks", feature.row().name);
    }
    if config.replica_acks > 0 {
        text.field("clients_waiting_for_acks", engine.feeds.replication_stream.acks.waiting_count());
    }
    for (number, replica) in replicas.iter().enumerate() {
        let (address, port) = replica.address();
        let progress = replica.progress();
        let (state, offset, lag_s) =
            (progress.state().name(), progress.acked_offset().unwrap_or(0), progress.lag_s(now_ms));
        let line = format!("ip={},port={port},state={state},offset={offset},lag={lag_s}", item(&address));
        text.field(&format!("slave{number}"), line);
    }
    text.zeros(&["replicas_waiting_psync"]);
    if let Some(obstacle) = engine.obstacle_to_choice() {
        text.field("takeover_obstacle", obstacle.name());
    }
    text.field("master_failover_state", engine.replication.failover.state_name());
    let ids = engine.replication.ids.lock().clone();
    let previous = ids.previous();
    text.field("master_replid", ids.current());
    text.field("master_replid2", previous.map_or("0".repeat(40), |(id, _)| id.to_owned()));
    text.field("master_repl_offset", engine.feeds.replication_stream.end());
    text.field("second_repl_offset", previous.map_or(-1, |(_, until)| until as i64 + 1));
    let backlog = engine.feeds.replication_stream.backlog_info();
    text.field("repl_backlog_active", u8::from(backlog.is_some()));
    text.field("repl_backlog_size", config.repl_backlog_size);
    text.field("repl_backlog_first_byte_offset", backlog.map_or(0, |backlog| backlog.start + 1));
    text.field("repl_backlog_histlen", backlog.map_or(0, |backlog| backlog.end - backlog.start));
}

/// Writes the fields with which a replica describes its primary.
fn write_primary(cx: &Cx<'_>, status: &ReplicaStatus, text: &mut InfoText) {
    let (config, now_ms, offset) = (cx.config(), clock::steady_ms(), cx.engine().feeds.replication_stream.end());
    let since_s = |then_ms: u64| now_ms.saturating_sub(then_ms) / 1000;
    let is_linked = status.link_state == LinkState::Connected;
    text.field("role", "slave");
    text.field("master_host", &status.primary.host);
    text.field("master_port", status.primary.port);
    text.field("master_link_status", if is_linked { "up" } else { "down" });
    text.field("master_last_io_seconds_ago", if is_linked { since_s(status.last_received_ms) as i64 } else { -1 });
    text.field("master_sync_in_progress", u8::from(matches!(status.link_state, LinkState::Sync(_))));
    text.field("slave_read_repl_offset", offset + status.unapplied_bytes);
    text.field("slave_repl_offset", offset);
    if let LinkState::Sync(progress) = status.link_state {
        let (total, left) = match progress.total_bytes {
            Some(total) => (total, total.saturating_sub(progress.read_bytes) as i64),
            None => (0, -1),
        };
        text.field("master_sync_total_bytes", total);
        text.field("master_sync_read_bytes", progress.read_bytes);
        text.field("master_sync_left_bytes", left);
        let percent = if total > 0 { progress.read_bytes as f64 * 100.0 / total as f64 } else { 0.0 };
        text.field("master_sync_perc", format!("{percent:.2}"));
        text.field("master_sync_last_io_seconds_ago", since_s(progress.last_read_ms));
    }
    // A replica has no such buffer. During a full sync, the primary keeps the stream.
    text.zeros(&["replica_full_sync_buffer_size", "replica_full_sync_buffer_peak"]);
    text.zeros(&["replicas_repl_buffer_size", "replicas_repl_buffer_peak"]);
    text.field("master_current_sync_attempts", status.statistics.recent_attempts);
    text.field("master_total_sync_attempts", status.statistics.attempts);
    let mut down_ms = status.statistics.down_ms;
    if is_linked {
        text.field("master_link_up_since_seconds", since_s(status.statistics.up_since_ms));
        text.field("master_client_io_thread", cx.engine().replication.role.link().map_or(0, |link| link.worker));
    } else {
        text.field("master_link_down_since_seconds", since_s(status.down_since_ms));
        down_ms += now_ms.saturating_sub(status.down_since_ms);
    }
    text.field("total_disconnect_time_sec", down_ms / 1000);
    let fault = cx.engine().link_fault();
    text.field("master_link_stopped", u8::from(matches!(fault, Some(LinkFault::Stopped(_)))));
    if let Some(LinkFault::Stopped(reason) | LinkFault::Retrying(reason)) = fault {
        text.field("master_link_error", reason);
    }
    text.field("slave_priority", cx.engine().announced_priority());
    text.field("slave_read_only", u8::from(config.replica_read_only));
    text.field("replica_announced", u8::from(config.replica_announced));
}

fn cpu(_: &mut Cx<'_>, text: &mut InfoText) {
    text.heading("CPU");
    for (suffix, user) in
        [("", CpuTimeScope::Process), ("_children", CpuTimeScope::Children), ("_main_thread", CpuTimeScope::Thread)]
    {
        let CpuTime { system_us, user_us } = process::cpu_time(user);
        for (kind, time_us) in [("sys", system_us), ("user", user_us)] {
            let seconds = format_args!("{}.{:06}", time_us / 1_000_000, time_us % 1_000_000);
            text.field(&format!("used_cpu_{kind}{suffix}"), seconds);
        }
    }
    text.zeros(&["used_active_time_main_thread"]);
}

fn modules(cx: &mut Cx<'_>, text: &mut InfoText) {
    text.heading("Modules");
    for Module { name, version, .. } in BUILT_IN {
        text.field("module", format_args!("name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]"));
    }
    text.field("vector_kernel", cairn_vector::Kernel::fastest().name());
    for (number, index) in cx.engine().indexes.all().iter().enumerate() {
        let (name, progress, statistics) =
            (item(&String::from_utf8_lossy(&index.name)).to_string(), index.progress(), index.statistics());
        let (documents, memory, failures) = (statistics.documents, statistics.memory_bytes, index.failures().count);
        let (queries, usec) = (index.usage.query_count.get(), index.usage.query_nanos.get() / 1000);
        let out_of_memory = u8::from(index.lacks_room() || index.too_large().is_some());
        text.field(
            &format!("search_index{number}"),
            format_args!(
                "name={name},documents={documents},memory={memory},failures={failures},progress={progress:.4},\
                 queries={queries},query_usec={usec},out_of_memory={out_of_memory}"
            ),
        );
    }
}

fn command_stats(cx: &mut Cx<'_>, text: &mut InfoText) {
    let engine = cx.engine();
    text.heading("Commandstats");
    for command in registry::all() {
        let index = command.id.index();
        let calls = engine.statistics.worker_total(|stats| stats.commands[index].calls.get());
        let rejected = engine.statistics.worker_total(|stats| stats.commands[index].rejected_calls.get());
        let failed = engine.statistics.worker_total(|stats| stats.commands[index].failed_calls.get());
        if calls == 0 && rejected == 0 && failed == 0 {
            continue;
        }
        let us = engine.statistics.worker_total(|stats| stats.commands[index].nanos.get()) / 1000;
        let us_per_call = us as f64 / calls.max(1) as f64;
        let mut line = format!(
            "calls={calls},usec={us},usec_per_call={us_per_call:.2},rejected_calls={rejected},failed_calls={failed}"
        );
        if let Some(slow) = engine.statistics.command_log(LogKind::Slow).totals_of(command.id.0) {
            let [sum_ms, max_ms] = [slow.amount_sum, slow.amount_max].map(|time_us| time_us as f64 / 1000.0);
            line += &format!(
                ",slowlog_count={},slowlog_time_ms_sum={sum_ms:.2},slowlog_time_ms_max={max_ms:.2}",
                slow.count
            );
        }
        text.field(&format!("cmdstat_{}", command.full_name), line);
    }
}

fn error_stats(cx: &mut Cx<'_>, text: &mut InfoText) {
    text.heading("Errorstats");
    for (code, count) in cx.engine().statistics.error_counts.lock().iter() {
        text.lines.extend_from_slice(b"errorstat_");
        // A script can return any error code. Only the characters that would break the format are replaced.
        for part in code.utf8_chunks() {
            text.lines.extend_from_slice(one_line(&part.valid().replace(['#', ':', '\n', '\r'], "_")).as_bytes());
            text.lines.extend_from_slice(part.invalid());
        }
        text.field("", format_args!("count={count}"));
    }
}

fn latency_stats(cx: &mut Cx<'_>, text: &mut InfoText) {
    text.heading("Latencystats");
    let config = cx.config();
    if !config.latency_tracking {
        return;
    }
    for command in registry::all() {
        let summary = latency::summary(&cx.engine().statistics.workers, command);
        if summary.total() == 0 {
            continue;
        }
        let percentiles: Vec<String> = config
            .latency_tracking_info_percentiles
            .iter()
            .map(|percent| format!("p{percent}={:.3}", summary.percentile_ns(*percent) as f64 / 1000.0))
            .collect();
        text.field(&format!("latency_percentiles_usec_{}", command.full_name), percentiles.join(","));
    }
}

fn cluster(cx: &mut Cx<'_>, text: &mut InfoText) {
    text.heading("Cluster");
    text.field("cluster_enabled", u8::from(cx.is_cluster_mode()));
    let Some(topology) = cx.engine().cluster.topology().filter(|_| cx.is_cluster_mode()) else { return };
    for node in topology.nodes_with_two_addresses() {
        let (ip, ports) = (item(&node.peer_address.ip), node.peer_address.ports);
        let [port, migrate_port] = [cx.session.handle.has_tls(), cx.config().tls_cluster].map(|tls| ports.port(tls));
        text.field(&format!("cluster_peer_{}", node.id), format!("ip={ip},port={port},migrate_port={migrate_port}"));
    }
}

fn keyspace(cx: &mut Cx<'_>, text: &mut InfoText) {
    text.heading("Keyspace");
    let counts = text.db_counts.take().unwrap_or_else(|| cx.keyspace.db_counts());
    for (index, counts) in counts.iter().enumerate().filter(|(_, counts)| counts.keys > 0) {
        let ttl_ms = if counts.expiring_keys > 0 { cx.keyspace.average_ttl_ms(index as DbIndex) } else { 0 };
        text.field(
            &format!("db{index}"),
            format_args!(
                "keys={},expires={},avg_ttl={ttl_ms},subexpiry={}",
                counts.keys, counts.expiring_keys, counts.expiring_hashes
            ),
        );
    }
}

fn debug(_: &mut Cx<'_>, text: &mut InfoText) {
    text.heading("Debug");
    text.zeros(&[
        "eventloop_duration_aof_sum",
        "eventloop_duration_cron_sum",
        "eventloop_duration_max",
        "eventloop_cmd_per_cycle_max",
    ]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::testing::TestServer;

    fn headings(server: &mut TestServer, line: &str) -> String {
        let text = server.run(line);
        text.lines().filter_map(|line| line.strip_prefix("# ")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn sections_are_selected_by_name() {
        let mut server = TestServer::new();
        let usual = "Server Clients Memory Persistence Threads Stats Replication CPU Hotkeys Modules Errorstats Cluster \
                     Keyspace";
        let all = "Server TLS Clients Memory Persistence Threads Stats Replication CPU Hotkeys Modules Commandstats \
                   Errorstats Latencystats Cluster Cluster Info Scripting Engines Keyspace";
        for (line, expected) in [
            ("INFO", usual),
            ("INFO default", usual),
            ("INFO ALL", all),
            ("INFO everything", &all.replace("Modules", "Modules Search")),
            ("INFO modules", "Modules Search"),
            ("INFO search", "Search"),
            ("INFO keyspace server CLIENTS", "Server Clients Keyspace"),
            (
                "INFO commandstats default",
                "Server Clients Memory Persistence Threads Stats Replication CPU Hotkeys Modules Commandstats \
                                           Errorstats Cluster Keyspace",
            ),
            ("INFO module_list", "Modules"),
            ("INFO debug", "Debug"),
            ("INFO nonsense", ""),
        ] {
            assert_eq!(headings(&mut server, line), expected, "{line}");
        }
        assert_eq!(server.run("INFO nonsense"), "$0\r\n\r\n");
        server.run("HELLO 3");
        assert_eq!(server.run("INFO cluster"), "=34\r\ntxt:# Cluster\r\ncluster_enabled:0\r\n\r\n");
    }

    #[test]
    fn every_field_name_is_unique() {
        // On a busy machine, any command can be slow, which adds fields to its line.
        let mut server = TestServer::with_config(|config| config.slowlog_log_slower_than = -1);
        for line in ["SET k v EX 1000", "SET j v", "GET k", "NOSUCH", "SELECT 4", "SET a 1", "GET"] {
            server.run(line);
        }
        let text = server.run("INFO everything");
        let body = text.split_once("\r\n").unwrap().1.trim_end();
        let mut names = std::collections::BTreeSet::new();
        for line in body.split("\r\n").filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (name, _) = line.split_once(':').unwrap_or_else(|| panic!("{line}"));
            // As in Redis, each module has a line with this name.
            let name = if name == "module" { line } else { name };
            assert!(names.insert(name), "{name} twice");
        }
        for expected in [
            "\r\ndb4:keys=1,expires=0,avg_ttl=0,subexpiry=0\r\n",
            "\r\nerrorstat_ERR:count=2\r\n",
            "\r\nkeyspace_hits:1\r\n",
            "cmdstat_get:calls=1,",
            ",rejected_calls=1,failed_calls=0\r\n",
            "\r\nlatency_percentiles_usec_set:p50=",
            ",p99.9=",
            "\r\nrole:master\r\n",
            "\r\nrdb_changes_since_last_save:3\r\n",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        let ttl: u64 =
            text.split("db0:keys=2,expires=1,avg_ttl=").nth(1).unwrap().split(',').next().unwrap().parse().unwrap();
        assert!((990_000..=1_000_000).contains(&ttl), "{ttl}");
    }

    #[test]
    fn sizes_have_readable_units() {
        let shown =
            [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (1_572_864, "1.50M"), (1 << 30, "1.00G"), (1 << 40, "1.00T")];
        for (bytes, expected) in shown {
            assert_eq!(format_bytes(bytes), expected);
        }
    }
}

//! Records what a command did: counters, latency, the use of slots, HOTKEYS, the slow log and MONITOR.
//!
//! | command | [`record_traffic`] | [`record_call`] |
//! |---|---|---|
//! | of a client or a primary | when it runs | when it runs |
//! | in a transaction | when EXEC runs it | when EXEC runs it |
//! | in a script | as a part of the script, see [`record_script_call`] | when it runs |
//! | that blocks on keys | at both ends of the wait | at the end of the wait, see [`record_unblocked`] |
//! | that the pool answers | at both ends of the wait | at the end of the wait, see [`record_pool_call`] |

use smallvec::SmallVec;

use super::keys::{self, KeyRefs};
use super::redirect;
use super::registry::{self, Command, CommandId};
use super::spec::{ADMIN, FAST, RUNS_QUEUE, RUNS_SCRIPT, SKIP_MONITOR, SKIP_SLOWLOG};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::quoting::{escape, push_quoted};
use crate::config::Config;
use crate::engine::clients::blocking::BlockedClient;
use crate::engine::clients::session::{BlockedOn, ReplyMode};
use crate::engine::pool::PoolCall;
use crate::engine::statistics::hot_keys::Usage;
use crate::engine::{Engine, Session, Worker};
use crate::metrics::slow_log::LogKind;

/// Shown instead of a hidden argument.
const REDACTED: &[u8] = b"(redacted)";
/// Maximum number of keys that a script adds to its declared keys for HOTKEYS.
const SCRIPT_KEYS_MAX: usize = 256;

/// Sizes of a request and of its reply in the protocol.
#[derive(Clone, Copy)]
pub struct Traffic {
    pub request_bytes: usize,
    pub reply_bytes: usize,
}

/// Returns the size of a request in the protocol, in bytes. It includes the line with the number of arguments, and the
/// line with the length of each argument.
pub fn request_bytes(args: &[&[u8]]) -> usize {
    let line_bytes = |number: usize| number.checked_ilog10().unwrap_or(0) as usize + 4;
    line_bytes(args.len()) + args.iter().map(|argument| line_bytes(argument.len()) + argument.len() + 2).sum::<usize>()
}

/// Records a command that took `nanos` nanoseconds.
#[inline(always)]
pub fn record_call(
    worker: &Worker,
    session: &mut Session,
    command: &Command,
    args: &[&[u8]],
    nanos: u64,
    failed: bool,
) {
    // If the command is CONFIG SET, its new values already apply to the command itself.
    let new_config = (command.has(ADMIN) && worker.engine.config.generation() != worker.config_generation())
        .then(|| worker.engine.config.load());
    let config = new_config.as_ref().unwrap_or(worker.config());
    if failed {
        worker.stats.commands[command.id.index()].failed_calls.add(1);
    }
    match &session.blocked_on {
        Some(BlockedOn::Keys(blocked)) => _ = blocked.add_run_time(nanos),
        Some(BlockedOn::Pool(_)) => {}
        // MIGRATE adds itself to the slow log when it has ended.
        Some(BlockedOn::Migrate { .. }) => count_call(worker, session, command, nanos, config),
        _ => {
            count_call(worker, session, command, nanos, config);
            record_if_slow(worker, session, command, args, nanos, config);
        }
    }
    if worker.engine.clients.has_monitors() && !command.has(SKIP_MONITOR | ADMIN) {
        feed_monitors(&worker.engine, session, args);
    }
    if !session.redacted.is_empty() {
        session.redacted.clear();
    }
}

#[inline(always)]
fn count_call(worker: &Worker, session: &Session, command: &Command, nanos: u64, config: &Config) {
    worker.stats.commands_processed.add(1);
    worker.stats.commands[command.id.index()].record(nanos, config.latency_tracking);
    session.handle.commands_total.add(1);
}

/// Records the end of a command that was blocked on keys. `nanos` is the time of its last run, or 0 after a timeout.
/// The request was counted when the wait began.
pub fn record_unblocked(worker: &Worker, session: &Session, blocked: &BlockedClient, nanos: u64, reply_bytes: usize) {
    let (call, total_ns) = (&blocked.call, blocked.add_run_time(nanos));
    let usage = Usage { nanos, bytes: if call.no_reply { 0 } else { reply_bytes as u64 } };
    record_late_reply(worker, session, (call.command, &call.arguments), Some(call.slots[0]), total_ns, usage);
}

/// Records the end of a command whose reply the pool has written.
pub fn record_pool_call(worker: &Worker, session: &Session, call: &PoolCall, nanos: u64, reply_bytes: usize) {
    let args: SmallVec<[&[u8]; 8]> = call.arguments.iter().map(Vec::as_slice).collect();
    let slot = redirect::slot_of(&worker.engine, session, registry::by_id(CommandId(call.command)), &args);
    let usage = Usage { nanos, bytes: reply_bytes as u64 };
    record_late_reply(worker, session, (call.command, &call.arguments), slot, nanos, usage);
}

/// `usage` is what the command has used since its wait began.
fn record_late_reply(
    worker: &Worker,
    session: &Session,
    (command, arguments): (u16, &[Vec<u8>]),
    slot: Option<SlotId>,
    total_ns: u64,
    usage: Usage,
) {
    let (command, config) = (registry::by_id(CommandId(command)), worker.config());
    let args: SmallVec<[&[u8]; 8]> = arguments.iter().map(Vec::as_slice).collect();
    count_call(worker, session, command, total_ns, config);
    record_if_slow(worker, session, command, &args, total_ns, config);
    record_if_large_reply(worker, session, &args, usage.bytes as usize);
    if let Some(slot) = slot.filter(|_| config.cluster_slot_stats_enabled.counts_requests()) {
        let slot_usage = worker.engine.statistics.slots.of(slot);
        slot_usage.run_time_ns.add(usage.nanos);
        slot_usage.output_bytes.add(usage.bytes);
    }
    if worker.engine.statistics.hot_keys.is_active() {
        record_key_usage(worker, command, &args, &[], usage);
    }
}

/// Like [`record_call`], for a command of a script. Also notes its keys, because the script may not have declared them.
#[inline]
pub fn record_script_call(
    worker: &Worker,
    session: &mut Session,
    command: &Command,
    args: &[&[u8]],
    nanos: u64,
    failed: bool,
) {
    record_call(worker, session, command, args, nanos, failed);
    if worker.config().cluster_slot_stats_enabled.counts_requests() {
        session.inner_slot = redirect::slot_of(&worker.engine, session, command, args).or(session.inner_slot);
    }
    if worker.engine.statistics.hot_keys.is_active() {
        for key in keys_of(command, args) {
            if session.script_keys.len() < SCRIPT_KEYS_MAX && session.script_keys.iter().all(|known| known != key) {
                session.script_keys.push(key.to_vec());
            }
        }
    }
}

/// Adds a command to the slow log and to the latency events if it took too long.
#[inline]
pub fn record_if_slow(
    worker: &Worker,
    session: &Session,
    command: &Command,
    args: &[&[u8]],
    nanos: u64,
    config: &Config,
) {
    let slow_us = config.slowlog_log_slower_than;
    if slow_us >= 0 && nanos / 1000 >= slow_us as u64 && !command.has(SKIP_SLOWLOG) && config.slowlog_max_len > 0 {
        worker.engine.statistics.command_log(LogKind::Slow).count(command.id.0, nanos / 1000);
        add_to_log(worker, session, args, LogKind::Slow, nanos / 1000, config);
    }
    let threshold_ms = config.latency_monitor_threshold as u64;
    if threshold_ms > 0 && nanos >= threshold_ms * 1_000_000 {
        let event = if command.has(FAST) { "fast-command" } else { "command" };
        worker.engine.statistics.latency.record(event, nanos / 1_000_000, worker.now_ms / 1000);
    }
}

/// Records the bytes of a command for COMMANDLOG, and its bytes and time for HOTKEYS. Call this before [`record_call`],
/// which forgets the hidden arguments.
#[inline(always)]
pub fn record_traffic(
    worker: &Worker,
    session: &mut Session,
    command: &Command,
    args: &[&[u8]],
    nanos: u64,
    traffic: Traffic,
) {
    // The commands of the transaction were already counted.
    if command.has(RUNS_QUEUE) {
        return;
    }
    let (Traffic { request_bytes, reply_bytes }, config) = (traffic, worker.config());
    // The limit -1 becomes the largest number, so it lists nothing.
    if request_bytes as u64 >= config.commandlog_request_larger_than as u64 {
        add_to_log(worker, session, args, LogKind::LargeRequest, request_bytes as u64, config);
    }
    if !matches!(session.blocked_on, Some(BlockedOn::Keys(_) | BlockedOn::Pool(_))) {
        record_if_large_reply(worker, session, args, reply_bytes);
    }
    if worker.engine.statistics.hot_keys.is_active() {
        let sent_bytes = if session.reply_mode == ReplyMode::On { reply_bytes } else { 0 };
        let script_keys = if command.has(RUNS_SCRIPT) { std::mem::take(&mut session.script_keys) } else { Vec::new() };
        record_key_usage(
            worker,
            command,
            args,
            &script_keys,
            Usage { nanos, bytes: (request_bytes + sent_bytes) as u64 },
        );
    }
}

#[inline(always)]
fn record_if_large_reply(worker: &Worker, session: &Session, args: &[&[u8]], reply_bytes: usize) {
    let config = worker.config();
    if reply_bytes as u64 >= config.commandlog_reply_larger_than as u64 {
        add_to_log(worker, session, args, LogKind::LargeReply, reply_bytes as u64, config);
    }
}

/// Adds what a request has used to the counters of its slot, for CLUSTER SLOT-STATS.
#[cold]
pub fn record_slot_usage(
    engine: &Engine,
    session: &mut Session,
    command: &Command,
    args: &[&[u8]],
    nanos: u64,
    input_bytes: usize,
    output_bytes: usize,
) {
    /// Size of a MULTI request. MULTI has no slot, so its bytes count for the slot of EXEC, as in Valkey.
    const MULTI_BYTES: usize = b"*1\r\n$5\r\nMULTI\r\n".len();
    let is_exec = command.has(RUNS_QUEUE);
    let inner_slot = session.inner_slot.take_if(|_| session.transaction.is_none());
    let inner_slot = inner_slot.filter(|_| command.has(RUNS_QUEUE | RUNS_SCRIPT));
    let slot = if is_exec { inner_slot } else { redirect::slot_of(engine, session, command, args).or(inner_slot) };
    let Some(slot) = slot else { return };
    let usage = engine.statistics.slots.of(slot);
    usage.input_bytes.add((input_bytes + if is_exec { MULTI_BYTES } else { 0 }) as u64);
    usage.output_bytes.add(output_bytes as u64);
    if session.transaction.is_some() {
        session.inner_slot = Some(slot);
    } else {
        usage.run_time_ns.add(nanos);
    }
}

/// Adds what a command has used to the counters of its keys and of `script_keys`, for HOTKEYS.
#[cold]
fn record_key_usage(worker: &Worker, command: &Command, args: &[&[u8]], script_keys: &[Vec<u8>], usage: Usage) {
    let mut keys = keys_of(command, args);
    for key in script_keys {
        if !keys.contains(&key.as_slice()) {
            keys.push(key);
        }
    }
    if !keys.is_empty() {
        worker.engine.statistics.hot_keys.record(worker.index, &keys, usage);
    }
}

fn keys_of<'a>(command: &Command, args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut found = KeyRefs::new();
    if !command.has_keys() || keys::find_keys(command, args, &mut found).is_err() {
        found.clear();
    }
    found.iter().map(|key| args[key.index as usize]).collect()
}

/// Returns the arguments, with hidden ones replaced.
fn redacted_arguments<'a>(session: &Session, args: &[&'a [u8]]) -> SmallVec<[&'a [u8]; 8]> {
    let mut shown = SmallVec::from_slice(args);
    for index in &session.redacted {
        if let Some(argument) = shown.get_mut(*index) {
            *argument = REDACTED;
        }
    }
    shown
}

#[cold]
fn add_to_log(worker: &Worker, session: &Session, args: &[&[u8]], kind: LogKind, amount: u64, config: &Config) {
    let limits = kind.limits(config);
    if limits.entries == 0 {
        return;
    }
    let name = session.handle.names.lock().name.clone();
    let peer = session.handle.peer.address();
    worker.engine.statistics.command_log(kind).record(
        &redacted_arguments(session, args),
        amount,
        worker.now_ms / 1000,
        peer,
        name,
        limits,
    );
}

/// Sends a command to the clients in MONITOR mode. Called after the command has run, because only then all hidden
/// arguments are known.
#[cold]
pub fn feed_monitors(engine: &Engine, session: &Session, args: &[&[u8]]) {
    let now_us = clock::unix_us();
    let mut line = format!(
        "+{}.{:06} [{} {}]",
        now_us / 1_000_000,
        now_us % 1_000_000,
        session.db,
        match &session.handle.peer {
            _ if session.in_script => "lua".into(),
            crate::engine::clients::Peer::Unix { path } => format!("unix:{}", escape(path.as_bytes(), &[']'])),
            peer => peer.address(),
        }
    );
    for argument in redacted_arguments(session, args) {
        line.push(' ');
        push_quoted(&mut line, argument);
    }
    line.push_str("\r\n");
    engine.clients.feed_monitors(line, engine.is_replica());
}

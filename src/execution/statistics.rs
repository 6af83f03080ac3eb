//! Records what a command did: counters, latency, the use of slots, the slow log and MONITOR.

use smallvec::SmallVec;

use super::keys::{self, KeyRefs};
use super::redirect;
use super::registry::Command;
use super::spec::{ADMIN, FAST, RUNS_QUEUE, SKIP_MONITOR, SKIP_SLOWLOG};
use crate::base::clock;
use crate::base::quoting::{escape, push_quoted};
use crate::config::Config;
use crate::engine::hot_keys::Usage;
use crate::engine::session::BlockedOn;
use crate::engine::{Engine, Session, Worker};
use crate::metrics::slow_log::LogKind;

/// Shown instead of a hidden argument.
const REDACTED: &[u8] = b"(redacted)";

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
    let stats = &worker.stats;
    // If the command is CONFIG SET, its new values already apply to the command itself.
    let new_config = (command.has(ADMIN) && worker.engine.config.generation() != worker.config_generation())
        .then(|| worker.engine.config.load());
    let config = new_config.as_ref().unwrap_or(worker.config());
    stats.commands_processed.add(1);
    let command_stats = &stats.commands[command.id.index()];
    command_stats.record(nanos, config.latency_tracking);
    if failed {
        command_stats.failed_calls.add(1);
    }
    // A command that blocks its client is added to the slow log later, when the command has ended.
    if !matches!(session.blocked_on, Some(BlockedOn::Keys(_) | BlockedOn::Migrate { .. })) {
        record_if_slow(worker, session, command, args, nanos, config);
    }
    if worker.engine.clients.has_monitors() && !command.has(SKIP_MONITOR | ADMIN) {
        feed_monitors(&worker.engine, session, args);
    }
    if !session.redacted.is_empty() {
        session.redacted.clear();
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
    if slow_us >= 0 && nanos >= slow_us as u64 * 1000 && !command.has(SKIP_SLOWLOG) {
        add_to_log(worker, session, args, LogKind::Slow, nanos / 1000, config);
    }
    let threshold_ms = config.latency_monitor_threshold as u64;
    if threshold_ms > 0 && nanos >= threshold_ms * 1_000_000 {
        let event = if command.has(FAST) { "fast-command" } else { "command" };
        worker.engine.statistics.latency.record(event, nanos / 1_000_000, worker.now_ms / 1000);
    }
}

/// Adds a command to COMMANDLOG if its request or its reply is large. Call this before [`record_call`], which forgets the
/// hidden arguments.
#[inline]
pub fn record_if_large(worker: &Worker, session: &Session, args: &[&[u8]], request_bytes: usize, reply_bytes: usize) {
    let config = worker.config();
    // The limit -1 becomes the largest number, so it lists nothing.
    if request_bytes as u64 >= config.commandlog_request_larger_than as u64 {
        add_to_log(worker, session, args, LogKind::LargeRequest, request_bytes as u64, config);
    }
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
    let slot = if is_exec { session.queued_slot.take() } else { redirect::slot_of(engine, session, command, args) };
    let Some(slot) = slot else { return };
    let usage = engine.statistics.slots.of(slot);
    usage.input_bytes.add((input_bytes + if is_exec { MULTI_BYTES } else { 0 }) as u64);
    usage.output_bytes.add(output_bytes as u64);
    if session.transaction.is_some() {
        session.queued_slot = Some(slot);
    } else {
        usage.run_time_ns.add(nanos);
    }
}

/// Adds what a request has used to the counters of its keys, for HOTKEYS.
#[cold]
pub fn record_key_usage(worker: &Worker, command: &Command, args: &[&[u8]], usage: Usage) {
    let mut found = KeyRefs::new();
    if !command.spec.accepts(args.len()) || !command.has_keys() || keys::find_keys(command, args, &mut found).is_err() {
        found.clear();
    }
    let keys: SmallVec<[&[u8]; 8]> = found.iter().map(|key| args[key.index as usize]).collect();
    worker.engine.statistics.hot_keys.record(worker.index, &keys, usage);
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
    engine.clients.feed_monitors(line);
}

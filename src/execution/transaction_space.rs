//! Makes sure that the log has space for a whole transaction, before its first command runs.
//!
//! EXEC reserves space for the queued requests. But some commands write much more than their requests. On a full disk,
//! such a command would fail after earlier ones have run. So this file counts the sizes that are known in advance.

use std::collections::HashMap;

use super::context::{CommandResult, Cx};
use super::effects::log_stopped_error;
use super::keys::{self, ACCESS, INSERT, KeyFlags, KeyRefs, UPDATE};
use super::queue;
use super::registry::Command;
use super::spec::{COPIES_VALUE, STORES_RESULT, WRITE};
use crate::base::key_slot::SlotId;
use crate::engine::clients::session::Transaction;
use crate::log::journal_health::JournalState;
use crate::log::record;
use crate::resp::ReplyError;
use crate::store::series::series_of;
use crate::store::{EntryRef, ValueType};
use crate::types::rebuild::emit_rebuild_commands;
use crate::types::series::rule_log_bytes;

/// The log space of a value is rarely more than this many times its memory. Compressed values come closest.
const LOG_BYTES_PER_MEMORY_BYTE: usize = 16;

/// Returns the log space for a value, or an estimate of it.
type Measure = fn(EntryRef<'_>) -> usize;

/// Fails if the log lacks the space. The caller has locked the slots of the queue.
pub(super) fn prepare_log_space(cx: &mut Cx<'_>, transaction: &Transaction) -> CommandResult {
    if !cx.keyspace.pending_effects.are_logged() || cx.session.must_obey() {
        return Ok(());
    }
    reserve_for_rules(cx, transaction)?;
    check_space_for_copies(cx, transaction)
}

/// Reserves space for one change by each rule of a time series. A rule writes a key that the command does not name.
fn reserve_for_rules(cx: &mut Cx<'_>, transaction: &Transaction) -> CommandResult {
    let of_rules =
        |entry: EntryRef<'_>| entry.has_type(ValueType::TimeSeries).then(|| rule_log_bytes(series_of(entry)));
    let is_wanted = |command: &Command| command.usually_follows_links() && command.has(WRITE);
    let mut bytes = 0;
    for_each_request(cx, transaction, is_wanted, |cx, command, args| {
        for at in command.key_positions.indexes(args.len()) {
            bytes += find(cx, args[at]).and_then(of_rules).unwrap_or(0);
        }
    });
    match bytes {
        0 => Ok(()),
        _ => cx.keyspace.pending_effects.reserve_for_rules(bytes).map_err(|error| log_stopped_error(cx, error)),
    }
}

/// Fails if the log lacks space for copies and stored results. First compares an estimate with the free space. If the
/// estimate does not fit, encodes the values to get their sizes. This takes about as long as the commands themselves.
fn check_space_for_copies(cx: &mut Cx<'_>, transaction: &Transaction) -> CommandResult {
    let measures: [Measure; 2] = [|entry| LOG_BYTES_PER_MEMORY_BYTE * entry.memory_bytes(), rebuild_bytes];
    let fits = |measure| match copied_bytes(cx, transaction, measure) {
        None => true,
        // Earlier commands of the transaction can make the sources larger.
        Some(bytes) => cx.keyspace.pending_effects.has_log_space(bytes + transaction.queue_bytes),
    };
    if measures.into_iter().any(fits) {
        Ok(())
    } else {
        Err(ReplyError::log_write_error(JournalState::Full.stop_reason()))
    }
}

fn rebuild_bytes(entry: EntryRef<'_>) -> usize {
    let mut bytes = 0;
    emit_rebuild_commands(entry, entry.key(), |command| bytes += record::record_bytes(record::effect_bytes(command)));
    bytes
}

/// What is known about the value of a key.
#[derive(Clone, Copy, Default)]
struct Value {
    log_bytes: usize,
    /// The log can need the whole value of a time series even for a copy within its slot, because of its rules.
    is_series: bool,
}

/// Returns the log space for the values that a transaction copies or computes, or `None` if the log needs no value.
fn copied_bytes(cx: &mut Cx<'_>, transaction: &Transaction, measure: Measure) -> Option<usize> {
    // The values that earlier commands have stored, by the name of the key. The map ignores the database, because
    // COPY and MOVE can write to another one.
    let (mut stored, mut total) = (HashMap::<&[u8], Value>::new(), None);
    let is_wanted = |command: &Command| command.has(COPIES_VALUE | STORES_RESULT);
    for_each_request(cx, transaction, is_wanted, |cx, command, args| {
        let Some((sources, target)) = sources_and_target(cx, command, args) else { return };
        let value_of = |key: &&[u8]| {
            let new = |entry| Value { log_bytes: measure(entry), is_series: entry.has_type(ValueType::TimeSeries) };
            let found = find(cx, key).map(new);
            found.into_iter().chain(stored.get(key).copied()).max_by_key(|value| value.log_bytes).unwrap_or_default()
        };
        let values: Vec<Value> = sources.iter().map(value_of).collect();
        let Some(largest) = values.iter().copied().max_by_key(|value| value.log_bytes) else { return };
        let stays_in_slot = command.has(COPIES_VALUE) && SlotId::of_key(sources[0]) == SlotId::of_key(target);
        if !stays_in_slot || (largest.is_series && sources[0] != target) {
            *total.get_or_insert(0) += values.iter().map(|value| value.log_bytes).sum::<usize>();
        }
        // Assume that a result is as large as its largest source. The sum would overestimate repeated unions.
        stored.insert(target, largest);
    });
    total
}

/// Returns the keys whose sizes limit the size of the stored value, and the key that gets this value. Returns `None` if
/// the call stores nothing.
fn sources_and_target<'t>(cx: &mut Cx<'_>, command: &Command, args: &[&'t [u8]]) -> Option<(Vec<&'t [u8]>, &'t [u8])> {
    let mut found = KeyRefs::new();
    keys::find_keys(command, args, &mut found).ok()?;
    let with =
        |flags: KeyFlags| found.iter().filter(move |key| key.flags & flags != 0).map(|key| args[key.index as usize]);
    let sources = match command.full_name.as_str() {
        "sdiffstore" | "zdiffstore" => with(ACCESS).take(1).collect(),
        "sinterstore" | "zinterstore" => {
            with(ACCESS).min_by_key(|key| find(cx, key).map_or(0, EntryRef::memory_bytes)).into_iter().collect()
        }
        _ => with(ACCESS).collect(),
    };
    Some((sources, with(UPDATE | INSERT).next()?))
}

/// Calls `visit` for each wanted request. Selects the database of the request first.
fn for_each_request<'t>(
    cx: &mut Cx<'_>,
    transaction: &'t Transaction,
    is_wanted: impl Fn(&Command) -> bool,
    mut visit: impl FnMut(&mut Cx<'_>, &'static Command, &[&'t [u8]]),
) {
    let (selected, database_count) = (cx.keyspace.db, cx.engine().keyspace.database_count());
    for queued in &transaction.queue {
        let command = queue::command_of(queued);
        if is_wanted(command) {
            visit(cx, command, &queue::request_of(queued).1);
        } else if command.full_name == "select" {
            cx.keyspace.db = queue::selected_database(&queued.arguments[1], database_count).unwrap_or(cx.keyspace.db);
        }
    }
    cx.keyspace.db = selected;
}

fn find<'c>(cx: &'c mut Cx<'_>, key: &[u8]) -> Option<EntryRef<'c>> {
    // If the transaction needs all slots, it locks each slot at its first use. This call is such a use.
    cx.keyspace.slots.slot(SlotId::of_key(key));
    cx.keyspace.found_entry(key)
}

//! Makes sure that the log has space for a whole transaction, before its first command runs.
//!
//! EXEC reserves space for the queued requests. But some commands write much more than their requests. On a full disk,
//! such a command would fail alone, and the others would run. For example, COPY would fail, and DEL would then remove the
//! only copy.

use std::collections::{HashMap, HashSet};

use super::context::{CommandResult, Cx};
use super::effects::log_stopped_error;
use super::keys::{self, ACCESS, INSERT, KeyFlags, KeyRefs, UPDATE};
use super::queue;
use super::registry::Command;
use super::spec::{COPIES_VALUE, STORES_RESULT, WRITE};
use crate::base::key_slot::SlotId;
use crate::engine::clients::session::Transaction;
use crate::log::record;
use crate::store::series::series_of;
use crate::store::{DbIndex, EntryRef, ValueType};
use crate::types::rebuild::emit_rebuild_commands;
use crate::types::series::rule_log_bytes;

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

/// A rule of a time series writes a key that the command does not name. Reserves the space for one change by each rule.
fn reserve_for_rules(cx: &mut Cx<'_>, transaction: &Transaction) -> CommandResult {
    let of_rules: Measure =
        |entry| if entry.has_type(ValueType::TimeSeries) { rule_log_bytes(series_of(entry)) } else { 0 };
    let is_wanted = |command: &Command| command.usually_follows_links() && command.has(WRITE);
    let mut bytes = 0;
    for_each_request(cx, transaction, is_wanted, |cx, command, args| {
        bytes += command.key_positions.indexes(args.len()).map(|at| measure_key(cx, args[at], of_rules)).sum::<usize>();
    });
    match bytes {
        0 => Ok(()),
        _ => cx.keyspace.pending_effects.reserve_for_rules(bytes).map_err(|_| log_stopped_error(cx)),
    }
}

/// Usually the disk has plenty of space. Then an estimate is enough, and nothing is allocated: a result can be much
/// smaller than its sources. Otherwise, this encodes the values to learn their sizes.
fn check_space_for_copies(cx: &mut Cx<'_>, transaction: &Transaction) -> CommandResult {
    let Some(estimate) = copied_bytes(cx, transaction, |entry| entry.memory_bytes()) else { return Ok(()) };
    if cx.keyspace.pending_effects.has_log_space(estimate) {
        return Ok(());
    }
    let bytes = copied_bytes(cx, transaction, rebuild_bytes).expect("the transaction copies a key");
    cx.keyspace.pending_effects.allocate_log_space(bytes).map_err(|_| log_stopped_error(cx))
}

fn rebuild_bytes(entry: EntryRef<'_>) -> usize {
    let mut bytes = 0;
    emit_rebuild_commands(entry, entry.key(), |command| bytes += record::record_bytes(record::effect_bytes(command)));
    bytes
}

/// Returns the log space for the values that a transaction copies or computes, or `None` if there are none.
fn copied_bytes(cx: &mut Cx<'_>, transaction: &Transaction, measure: Measure) -> Option<usize> {
    let mut copies = Copies::default();
    let is_wanted = |command: &Command| command.has(COPIES_VALUE | STORES_RESULT);
    for_each_request(cx, transaction, is_wanted, |cx, command, args| {
        let (db, mut found) = (cx.keyspace.db, KeyRefs::new());
        if keys::find_keys(command, args, &mut found).is_err() {
            return;
        }
        let with = |flags: KeyFlags| {
            found.iter().filter(move |key| key.flags & flags != 0).map(|key| (db, args[key.index as usize]))
        };
        let Some(target) = with(UPDATE | INSERT).next() else { return };
        for source in with(ACCESS) {
            copies.sizes.entry(source).or_insert_with(|| measure_key(cx, source.1, measure));
        }
        match with(ACCESS).next() {
            Some(source) if command.has(COPIES_VALUE) => copies.add_copy(source, target),
            _ => copies.add_result(with(ACCESS), target),
        }
    });
    // Earlier commands of the transaction can make the sources larger.
    copies.log_bytes.map(|bytes| bytes + transaction.queue_bytes)
}

type Key<'t> = (DbIndex, &'t [u8]);

/// Follows the sizes of keys through the commands of a transaction.
#[derive(Default)]
struct Copies<'t> {
    sizes: HashMap<Key<'t>, usize>,
    /// The sources and targets of results.
    counted: HashSet<Key<'t>>,
    /// The sum of the sizes of these sources.
    counted_bytes: usize,
    /// `None` until the log needs a value.
    log_bytes: Option<usize>,
}

impl<'t> Copies<'t> {
    /// Within one slot, the log needs only the command.
    fn add_copy(&mut self, source: Key<'t>, target: Key<'t>) {
        let size = self.sizes[&source];
        self.sizes.insert(target, size);
        if SlotId::of_key(source.1) != SlotId::of_key(target.1) {
            *self.log_bytes.get_or_insert(0) += size;
        }
    }

    /// A source counts once for all results. Otherwise many small parts of one large key would seem to fill any disk.
    fn add_result(&mut self, sources: impl Iterator<Item = Key<'t>>, target: Key<'t>) {
        let mut size = 0;
        for source in sources {
            let added = if self.counted.insert(source) { self.sizes[&source] } else { 0 };
            self.counted_bytes += added;
            *self.log_bytes.get_or_insert(0) += added;
            size += self.sizes[&source];
        }
        self.sizes.insert(target, size.min(self.counted_bytes));
        self.counted.insert(target);
    }
}

/// Calls `visit` for each wanted request, with the database selected in which it will run.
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

fn measure_key(cx: &mut Cx<'_>, key: &[u8], measure: Measure) -> usize {
    // If the transaction needs all slots, it locks each slot at its first use. This call is such a use.
    cx.keyspace.slots.slot(SlotId::of_key(key));
    cx.keyspace.found_entry(key).map_or(0, measure)
}

//! Reserves log space for the rules of time series before a transaction runs.
//!
//! A rule writes a key that the command does not name, so the size of the queue does not include this effect. Without
//! the reservation, a transaction on a full disk could store its first samples and refuse the others.

use super::context::{CommandResult, Cx};
use super::effects::log_stopped_error;
use super::queue;
use super::spec::WRITE;
use crate::base::key_slot::SlotId;
use crate::base::number::parse_i64;
use crate::engine::clients::session::Transaction;
use crate::store::series::series_of;
use crate::store::{DbIndex, ValueType};
use crate::types::series::rule_log_bytes;

/// Reserves the space for one change by each rule of each written series. The caller has locked the slots of the queue.
pub(super) fn reserve_for_rules(cx: &mut Cx<'_>, transaction: &Transaction) -> CommandResult {
    if !cx.keyspace.pending_effects.are_logged() || cx.session.must_obey() {
        return Ok(());
    }
    let (selected, mut bytes) = (cx.keyspace.db, 0);
    for queued in &transaction.queue {
        let command = queue::command_of(queued);
        if command.usually_follows_links() && command.has(WRITE) {
            let (_, args) = queue::request_of(queued);
            bytes += command.key_positions.indexes(args.len()).map(|at| bytes_of_key(cx, args[at])).sum::<usize>();
        } else if command.full_name == "select" {
            let db = parse_i64(queue::request_of(queued).1[1]).and_then(|number| DbIndex::try_from(number).ok());
            cx.keyspace.db = db.filter(|db| *db < cx.engine().keyspace.database_count()).unwrap_or(cx.keyspace.db);
        }
    }
    cx.keyspace.db = selected;
    match bytes {
        0 => Ok(()),
        _ => cx.keyspace.pending_effects.reserve_for_rules(bytes).map_err(|_| log_stopped_error(cx)),
    }
}

fn bytes_of_key(cx: &mut Cx<'_>, key: &[u8]) -> usize {
    // If the transaction needs all slots, it locks each slot at its first use. This call is such a use.
    cx.keyspace.slots.slot(SlotId::of_key(key));
    let entry = cx.keyspace.found_entry(key).filter(|entry| entry.has_type(ValueType::TimeSeries));
    entry.map_or(0, |entry| rule_log_bytes(series_of(entry)))
}

//! Undoes a transaction or script after the log has refused one of its writes.
//!
//! The size of some writes is known only when they run, so a full disk can refuse a write after earlier ones. Their
//! effects are still pending, and their slots are still locked. So the log has the state before the transaction, and
//! no other client has read a newer one. The changed slots are loaded from the log again, and the effects are dropped.
//!
//! Published messages and keyspace events have already been sent.

use std::collections::BTreeMap;

use super::context::Cx;
use crate::base::key_slot::SlotId;
use crate::engine::catalog::Catalog;
use crate::engine::propagation::logged_slots::UndoError;
use crate::log::journal_health::JournalError;

const REFUSAL_REASON: &str = "its log could not be loaded to undo a transaction";

/// Undoes the running transaction or script if the log has refused one of its writes. Then returns the refusal.
///
/// Returns `None` if nothing was undone. The stream of a primary is never undone: `copy_check` handles its failures.
#[inline]
pub(super) fn undo_if_refused(cx: &mut Cx<'_>) -> Option<JournalError> {
    cx.keyspace.pending_effects.refusal().filter(|refusal| try_undo(cx, *refusal))
}

#[cold]
fn try_undo(cx: &mut Cx<'_>, refusal: JournalError) -> bool {
    let pending = &cx.keyspace.pending_effects;
    let (sequences, old_catalog) = (pending.old_sequences(), pending.old_catalog());
    let is_unchanged = sequences.is_empty() && old_catalog.is_none();
    if is_unchanged || refusal == JournalError::Failed || cx.session.must_obey() {
        return false;
    }
    let outcome = undo(cx, sequences, old_catalog.as_deref());
    match &outcome {
        Ok(()) => tracing::warn!("A transaction or script was undone, because {refusal}."),
        Err(error) => tracing::error!("A transaction or script is incomplete, and cannot be undone: {error}"),
    }
    outcome.is_ok()
}

/// After an error, nothing has changed.
fn undo(cx: &mut Cx<'_>, sequences: BTreeMap<SlotId, u64>, old_catalog: Option<&Catalog>) -> Result<(), UndoError> {
    let engine = cx.engine();
    let log = engine.feeds.logged_slots.get().and_then(|log| log.upgrade()).ok_or(UndoError::IncompleteLog)?;
    let loaded = log.load_slots(&sequences)?;
    if let Some(old) = old_catalog {
        let restore = |catalog: &mut Catalog| {
            catalog.clone_from(old);
            Ok(())
        };
        engine.catalog.update(restore).map_err(UndoError::System)?;
        engine.feeds.replication_stream.store_catalog(|| old.digest());
    }
    cx.keyspace.pending_effects.discard();
    for (id, sequence) in sequences {
        let keys = loaded.recv().unwrap_or_else(|_| {
            engine.slots.refuse(id, cx.keyspace.slots.slot(id), REFUSAL_REASON.to_owned());
            Vec::new()
        });
        cx.keyspace.replace_slot(id, keys);
        cx.keyspace.slots.slot(id).set_sequence(sequence);
    }
    if old_catalog.is_some() {
        engine.indexes.follow_catalog();
    }
    Ok(())
}

//! Gives `execution/undo.rs` the slots of the current log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use super::PersistenceService;
use crate::base::key_slot::SlotId;
use crate::engine::propagation::undo_source::{LoadedSlot, UndoError, UndoSource};

impl UndoSource for PersistenceService {
    fn reload_slots(self: Arc<Self>, sequences: &BTreeMap<SlotId, u64>) -> Result<Receiver<LoadedSlot>, UndoError> {
        // While the log is being turned on or replaced, the effects go to a log that `self.log` does not have yet.
        let (log, sink) = (self.log.lock().clone(), self.engine.effect_sink());
        match log.zip(sink) {
            Some((log, sink)) if std::ptr::addr_eq(Arc::as_ptr(&log.journal), Arc::as_ptr(&sink)) => {
                log.reload_slots(sequences)
            }
            _ => Err(UndoError::IncompleteLog),
        }
    }
}

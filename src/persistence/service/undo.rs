//! Gives `execution/undo.rs` the slots of the current log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use super::PersistenceService;
use crate::base::key_slot::SlotId;
use crate::engine::propagation::logged_slots::{LoggedSlots, SlotKeys, UndoError};

impl LoggedSlots for PersistenceService {
    fn load_slots(&self, sequences: &BTreeMap<SlotId, u64>) -> Result<Receiver<SlotKeys>, UndoError> {
        // A new log receives effects before it has the whole data set. The service gets it only afterwards.
        let (log, sink) = (self.log.lock().clone(), self.engine.effect_sink());
        match log.zip(sink) {
            Some((log, sink)) if std::ptr::addr_eq(Arc::as_ptr(&log.journal), Arc::as_ptr(&sink)) => {
                log.load_slots(sequences)
            }
            _ => Err(UndoError::IncompleteLog),
        }
    }
}

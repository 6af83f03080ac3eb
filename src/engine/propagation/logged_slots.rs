//! The way back from the log to the memory: loads slots again, to undo changes that the log has not received.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::mpsc::Receiver;

use crate::base::key_slot::SlotId;
use crate::store::{Db, DbIndex};

/// The databases of one slot.
pub type SlotKeys = Vec<(DbIndex, Db)>;

/// A log that can load single slots while the server runs.
pub trait LoggedSlots: Send + Sync {
    /// Checks that the log of each slot can be read, and ends with the given sequence number. Then starts to load the
    /// slots in ascending order. The receiver closes early if a slot cannot be loaded. The caller holds the slots.
    fn load_slots(&self, sequences: &BTreeMap<SlotId, u64>) -> Result<Receiver<SlotKeys>, UndoError>;
}

/// Reason why changes cannot be undone.
#[derive(Debug)]
pub enum UndoError {
    /// The log lacks a part of the data set, for example while it is turned on.
    IncompleteLog,
    /// A file cannot be read or written, or a thread cannot start.
    System(String),
}

impl fmt::Display for UndoError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UndoError::IncompleteLog => formatter.write_str("the log lacks a part of the data set"),
            UndoError::System(reason) => formatter.write_str(reason),
        }
    }
}

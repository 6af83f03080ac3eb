//! Loads single slots from the log while the server runs, for `execution/undo.rs`.
//!
//! A separate thread replays the slots in a keyspace of its own, because the caller holds the locks of slots. The thread
//! loads the next slot only when the caller has taken the last one, so few slots are in memory twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};

use super::log_store::LogStore;
use super::slot_history::{LogHistory, visit_slot_history};
use super::slot_loader::load_slot;
use crate::base::key_slot::SlotId;
use crate::config::LiveConfig;
use crate::engine::Engine;
use crate::engine::propagation::logged_slots::{LoggedSlots, SlotKeys, UndoError};
use crate::execution::registry;
use crate::execution::replay::Replayer;
use crate::log::checkpoint::NoPacer;
use crate::log::slot_log_reader::SlotFault;

impl LoggedSlots for LogStore {
    fn load_slots(&self, sequences: &BTreeMap<SlotId, u64>) -> Result<Receiver<SlotKeys>, UndoError> {
        let (history, mut buffer) = (LogHistory::of(self, &mut NoPacer), Vec::new());
        for (slot, sequence) in sequences {
            let last = last_sequence(&history, *slot, &mut buffer);
            if last.map_err(|fault| UndoError::System(fault.to_string()))? != *sequence {
                return Err(UndoError::IncompleteLog);
            }
        }
        let config = LiveConfig::new((*self.engine.config.load()).clone(), None);
        let scratch = Arc::new(Engine::new(config, 1, registry::count(), self.engine.keyspace.hasher().clone()));
        let (slots, (sender, receiver)) = (sequences.keys().copied().collect(), mpsc::sync_channel(0));
        let work = move || send_slots(&scratch, &history, slots, &sender);
        let started = std::thread::Builder::new().name("undo".into()).spawn(work);
        started.map(|_| receiver).map_err(|error| UndoError::System(error.to_string()))
    }
}

/// Reads all records of a slot, and returns the sequence number of the last one.
fn last_sequence(history: &LogHistory, slot: SlotId, buffer: &mut Vec<u8>) -> Result<u64, SlotFault> {
    let mut sequence = history.version.slot_log(slot).last_sequence;
    visit_slot_history(&history.version, &history.index, slot, buffer, |record| {
        sequence = sequence.max(record.header.sequence);
        Ok::<(), SlotFault>(())
    })?;
    Ok(sequence)
}

fn send_slots(scratch: &Arc<Engine>, history: &LogHistory, slots: Vec<SlotId>, sender: &SyncSender<SlotKeys>) {
    let (mut replayer, mut buffer) = (Replayer::new(scratch.clone()), Vec::new());
    for slot in slots {
        if let Err(error) = load_slot(scratch, &history.version, &history.index, slot, &mut replayer, &mut buffer) {
            return tracing::error!("Slot {} cannot be loaded again: {}", slot.number(), error.into_reason());
        }
        let keys = scratch.keyspace.lock(slot).take_all_dbs();
        if sender.send(keys).is_err() {
            return;
        }
    }
}

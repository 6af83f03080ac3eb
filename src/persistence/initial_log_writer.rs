//! Writes the data set to a new log when the log is turned on while clients are connected. Each slot is written before
//! its first change, by the thread that changes it. A background thread writes the other slots.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::clock;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::engine::Engine;
use crate::engine::effect::EffectSink;
use crate::execution::rebuild_commands::emit_rebuild_commands;
use crate::log::transaction::SlotChange;
use crate::store::SlotGuard;
use crate::store::entry_table::CURSOR_END;
use crate::store::keyspace::{Change, SlotObserver};

/// Copies each slot to a new log before the slot first changes. The keys are written as commands that rebuild them.
pub struct InitialLogWriter {
    engine: Arc<Engine>,
    sink: Arc<dyn EffectSink>,
    /// True for the slots that are in the new log. Each flag is guarded by the lock of its slot.
    is_written: Box<[AtomicBool]>,
}

impl InitialLogWriter {
    pub fn new(engine: &Arc<Engine>, sink: &Arc<dyn EffectSink>) -> InitialLogWriter {
        let is_written = (0..SLOT_COUNT).map(|_| AtomicBool::new(false)).collect();
        InitialLogWriter { engine: engine.clone(), sink: sink.clone(), is_written }
    }
}

impl SlotObserver for InitialLogWriter {
    /// Writes the whole slot, because the effect of the change may read other keys of the slot.
    fn before_change(&self, id: SlotId, slot: &mut SlotGuard<'_>, _change: &Change) {
        if self.is_written[id.index()].swap(true, Ordering::Relaxed) {
            return;
        }
        let (lane, time_ms, mut sequence) = (self.engine.background_lane(), clock::unix_ms(), slot.sequence());
        for (database, db) in slot.dbs() {
            let mut cursor = 0;
            while !db.is_empty() && cursor < CURSOR_END {
                cursor = db.table().scan(cursor as u32, self.engine.keyspace.hasher(), |entry| {
                    emit_rebuild_commands(entry, entry.key(), |arguments| {
                        sequence += 1;
                        // If this fails, the new log has failed. The thread that turns the log on will notice that.
                        let _ =
                            self.sink.append(lane, &SlotChange { slot: id, database, sequence, time_ms, arguments });
                    });
                });
            }
        }
        slot.set_sequence(sequence);
    }
}

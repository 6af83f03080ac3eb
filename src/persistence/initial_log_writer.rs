//! Writes the data set to a new log when the log is turned on while clients are connected. Each slot is written before
//! its first change, by the thread that changes it. A background thread writes the other slots.

use std::sync::Arc;

use super::live_snapshot::SeenSlots;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::engine::Engine;
use crate::engine::effect::EffectSink;
use crate::execution::rebuild_commands::emit_rebuild_commands;
use crate::log::transaction::SlotChange;
use crate::store::SlotGuard;
use crate::store::entry_table::CURSOR_END;
use crate::store::keyspace::SlotObserver;

/// Copies each slot to a new log before the slot first changes. The keys are written as commands that rebuild them.
pub struct InitialLogWriter {
    engine: Arc<Engine>,
    sink: Arc<dyn EffectSink>,
    seen_slots: SeenSlots,
}

impl InitialLogWriter {
    pub fn new(engine: &Arc<Engine>, sink: &Arc<dyn EffectSink>) -> InitialLogWriter {
        InitialLogWriter { engine: engine.clone(), sink: sink.clone(), seen_slots: SeenSlots::default() }
    }
}

impl SlotObserver for InitialLogWriter {
    fn before_change(&self, id: SlotId, slot: &mut SlotGuard<'_>) {
        if !self.seen_slots.insert(id) {
            return;
        }
        let (lane, now_ms) = (self.engine.background_lane(), clock::unix_ms());
        let mut commands = Vec::new();
        for (index, db) in slot.dbs() {
            let mut cursor = 0;
            while !db.is_empty() && cursor < CURSOR_END {
                cursor = db.table().scan(cursor as u32, self.engine.keyspace.hasher(), |entry| {
                    emit_rebuild_commands(entry, entry.key(), |command| {
                        let command: Vec<Vec<u8>> = command.iter().map(|argument| argument.to_vec()).collect();
                        commands.push((index, command));
                    });
                });
            }
        }
        for (index, command) in commands {
            let command: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
            let sequence = slot.increment_sequence();
            let change = SlotChange { slot: id, database: index, sequence, time_ms: now_ms, arguments: &command };
            // If this fails, the new log has failed. The thread that turns the log on will notice the failure.
            let _ = self.sink.append(lane, &change);
        }
    }
}

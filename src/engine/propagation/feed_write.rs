//! One write on its way to the replication stream and to the log.
//!
//! The stream gets the write first, but replicas get it only when the log has it, too. If the stream is stored, the
//! entry of the lane records each step. So the next start can match the stream with the log after a kill at any moment.

use super::effect::EffectSink;
use super::feeds::Propagator;
use crate::base::key_slot::SlotId;
use crate::engine::command_keyspace::LockedSlots;
use crate::engine::replication::replication_stream::{
    OpenWrite, ReplicationCommands, ReplicationStream, SeparateCommands, StreamLane,
};
use crate::log::journal_health::JournalError;
use crate::log::replication::LogWrite;
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::store::DbIndex;

/// A running write. Call at most one `replicate` method, and then at most one `log` method. Dropping ends the write.
pub struct FeedWrite<'a> {
    stream: &'a ReplicationStream,
    lane: StreamLane<'a>,
    /// The commands that this write has appended to the replication stream. Replicas get them when this is dropped.
    replicated: Option<OpenWrite<'a>>,
}

impl<'a> Propagator<'a> {
    #[inline(always)]
    fn stream_lane(&self) -> StreamLane<'a> {
        let sink = self.sink.filter(|_| self.replication_stream.is_stored());
        StreamLane { index: self.lane, file: sink.and_then(|sink| sink.stream_file()) }
    }

    /// Begins a write. The caller holds the locks of its slots until the write ends.
    #[inline(always)]
    pub fn begin_write(&self) -> FeedWrite<'a> {
        FeedWrite { stream: self.replication_stream, lane: self.stream_lane(), replicated: None }
    }

    /// Notes that the data set may have a change that the stream and the records of the log do not show. The doubt ends
    /// with the next write to the stream. A kill before that costs a full sync.
    pub fn set_position_in_doubt(&self) {
        self.stream_lane().entry().inspect(|entry| entry.set_in_doubt());
    }
}

impl FeedWrite<'_> {
    /// Appends commands of one slot that do not form a transaction. The stream must accept effects.
    #[inline(always)]
    pub fn replicate<'c, C: AsRef<[&'c [u8]]>>(
        &mut self,
        slot: SlotId,
        db: DbIndex,
        commands: impl IntoIterator<Item = C> + Clone,
    ) {
        let end = self.replicated.insert(self.stream.append(self.lane, &SeparateCommands { db, commands })).end;
        if self.stream.acks.tracks_changes() {
            self.stream.acks.record_change(&[slot], end);
        }
    }

    /// Appends commands as one transaction, if the stream still accepts effects. It does not if the transaction has
    /// contained REPLICAOF.
    pub fn replicate_transaction(&mut self, commands: &ReplicationCommands, slots: &LockedSlots<'_>) {
        let stream = self.stream;
        if commands.is_empty() || !stream.accepts_effects() {
            return;
        }
        let end = self.replicated.insert(stream.append(self.lane, commands)).end;
        if slots.has_all_locked() {
            stream.acks.record_change_of_all(end);
        } else if stream.acks.tracks_changes() {
            stream.acks.record_change(&slots.touched_slots(), end);
        }
    }

    #[inline(always)]
    pub fn log(&self, sink: &dyn EffectSink, change: &SlotChange<'_>) -> Result<(), JournalError> {
        let write = || LogWrite { slot: change.slot, sequence: change.sequence, records: 1 };
        self.count_records(write, || sink.append(self.lane.index, change))
    }

    /// Appends a transaction that has at least one change.
    pub fn log_transaction(&self, sink: &dyn EffectSink, changes: &TransactionBuffer) -> Result<(), JournalError> {
        self.count_records(|| changes.log_write(), || sink.append_transaction(self.lane.index, changes))
    }

    #[inline(always)]
    fn count_records(
        &self,
        write: impl FnOnce() -> LogWrite,
        append: impl FnOnce() -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        let Some(entry) = self.lane.entry() else { return append() };
        entry.begin_log_write(write());
        append().inspect(|()| entry.end_log_write()).inspect_err(|_| self.stream.forget_position("the log has failed"))
    }
}

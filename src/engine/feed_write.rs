//! One write on its way to the replication stream and to the log.
//!
//! The stream gets the write first, but replicas get it only when the log has it, too. If the stream is stored, the
//! entry of the lane records each step. So the next start can match the stream with the log after a kill at any moment.

use super::command_keyspace::LockedSlots;
use super::effect::EffectSink;
use super::feeds::Propagator;
use super::replicas::replication_stream::{ReplicationCommands, ReplicationStream};
use crate::base::key_slot::SlotId;
use crate::log::journal_health::JournalError;
use crate::log::stream_file::{LaneEntry, LogWrite};
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::store::DbIndex;

/// A running write. Call at most one `replicate` method, and then at most one `log` method. Dropping ends the write.
pub struct FeedWrite<'a> {
    stream: &'a ReplicationStream,
    lane: usize,
    /// `None` if the stream is not stored.
    entry: Option<LaneEntry<'a>>,
    is_replicated: bool,
}

impl<'a> Propagator<'a> {
    #[inline(always)]
    fn lane_entry(&self) -> Option<LaneEntry<'a>> {
        let sink = self.sink.filter(|_| self.replication_stream.is_stored())?;
        Some(sink.stream_file()?.lane(self.lane))
    }

    /// Begins a write. The caller holds the locks of its slots until the write ends.
    #[inline(always)]
    pub fn begin_write(&self) -> FeedWrite<'a> {
        FeedWrite { stream: self.replication_stream, lane: self.lane, entry: self.lane_entry(), is_replicated: false }
    }

    /// Sets whether the data set may have a change that the stream and the records of the log do not show. Returns the
    /// old value. The doubt ends with the next write to the stream. A kill before that costs a full sync.
    pub fn set_position_in_doubt(&self, is_in_doubt: bool) -> bool {
        self.lane_entry().is_some_and(|entry| entry.set_in_doubt(is_in_doubt))
    }
}

impl FeedWrite<'_> {
    /// Returns the lane whose entry the stream must open.
    #[inline(always)]
    fn lane_to_open(&mut self) -> Option<usize> {
        self.is_replicated = true;
        self.entry.map(|_| self.lane)
    }

    /// Appends commands of one slot that do not form a transaction. The stream must accept effects.
    #[inline(always)]
    pub fn replicate<'c, C: AsRef<[&'c [u8]]>>(
        &mut self,
        slot: SlotId,
        db: DbIndex,
        commands: impl IntoIterator<Item = C>,
    ) {
        self.stream.append_commands(self.lane_to_open(), db, commands);
        if self.stream.acks.tracks_changes() {
            self.stream.acks.record_change(&[slot], self.stream.end());
        }
    }

    /// Appends commands as one transaction, if the stream still accepts effects. It does not if the transaction has
    /// contained REPLICAOF.
    pub fn replicate_transaction(&mut self, commands: &ReplicationCommands, slots: &LockedSlots<'_>) {
        let stream = self.stream;
        if commands.is_empty() || !stream.accepts_effects() {
            return;
        }
        stream.append(self.lane_to_open(), commands);
        if slots.has_all_locked() {
            stream.acks.record_change_of_all(stream.end());
        } else if stream.acks.tracks_changes() {
            stream.acks.record_change(&slots.touched_slots(), stream.end());
        }
    }

    #[inline(always)]
    pub fn log(&self, sink: &dyn EffectSink, change: &SlotChange<'_>) -> Result<(), JournalError> {
        let write = || LogWrite { slot: change.slot, sequence: change.sequence, records: 1 };
        self.count_records(write, || sink.append(self.lane, change))
    }

    /// Appends a transaction that has at least one change.
    pub fn log_transaction(&self, sink: &dyn EffectSink, changes: &TransactionBuffer) -> Result<(), JournalError> {
        self.count_records(|| changes.log_write(), || sink.append_transaction(self.lane, changes))
    }

    #[inline(always)]
    fn count_records(
        &self,
        write: impl FnOnce() -> LogWrite,
        append: impl FnOnce() -> Result<(), JournalError>,
    ) -> Result<(), JournalError> {
        let Some(entry) = self.entry else { return append() };
        entry.begin_log_write(write());
        append().inspect(|()| entry.end_log_write()).inspect_err(|_| self.stream.forget_position("the log has failed"))
    }
}

impl Drop for FeedWrite<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        if let Some(entry) = self.entry.filter(|_| self.is_replicated) {
            self.stream.close_write(entry);
        }
    }
}

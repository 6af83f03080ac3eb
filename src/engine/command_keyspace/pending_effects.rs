//! Effects that a command has not propagated yet, and the log space that is reserved for them.
//!
//! Most commands have one effect, which is propagated at once. Two kinds of effects are collected first: the effects of
//! a transaction, and the DELs for expired keys that a command finds. These DELs come before the command's own effect.
//! The effects of the catalog are always collected.
//!
//! If the data leaves no room for the effects of a large transaction, they wait in temporary files.

use std::collections::BTreeMap;

use super::CommandKeyspace;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::engine::catalog::CatalogStore;
use crate::engine::catalog::effects::CatalogEffects;
use crate::engine::propagation::effect::EffectCommand;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::replication::replication_stream::ReplicationCommands;
use crate::log::journal_health::JournalError;
use crate::log::space::Purpose;
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::store::DbIndex;

/// Longer effects of one command are not copied. They are usually in a file already.
const COPIED_BYTES_MAX: usize = 1 << 20;

pub struct PendingEffects<'a> {
    propagator: Option<Propagator<'a>>,
    /// Log space that is reserved for the effects of this command or transaction, in bytes.
    reserved_bytes: usize,
    /// True if the log has accepted a reservation for a write. Further writes are then the rest of this one.
    has_begun_write: bool,
    /// The error for a write that the log has refused. All later reservations return it.
    refusal: Option<JournalError>,
    /// True if a script has switched off replication with `redis.set_repl`.
    pub skips_replicas: bool,
    /// Allocated when the first effect is collected, because most commands do not collect effects.
    collected: Option<Box<CollectedEffects>>,
}

#[derive(Default)]
struct CollectedEffects {
    for_log: TransactionBuffer,
    /// The same changes, as commands for the replication stream. One of these commands can replace the effects of
    /// several slots.
    for_replicas: ReplicationCommands,
    /// True if the catalog has changes that can still be undone.
    includes_catalog: bool,
    commit_time_ms: Option<u64>,
}

impl<'a> PendingEffects<'a> {
    #[inline(always)]
    pub(super) fn new(propagator: Option<Propagator<'a>>) -> PendingEffects<'a> {
        PendingEffects {
            propagator,
            reserved_bytes: 0,
            has_begun_write: false,
            refusal: None,
            skips_replicas: false,
            collected: None,
        }
    }

    pub fn propagator(&self) -> Option<Propagator<'a>> {
        self.propagator
    }

    /// Sets the receivers of effects. Does nothing if the command already has receivers.
    pub fn ensure_propagator(&mut self, propagator: Option<Propagator<'a>>) {
        self.propagator = self.propagator.or(propagator);
    }

    /// Returns true if effects are needed, because there is a log or a replica.
    #[inline]
    pub fn are_needed(&self) -> bool {
        self.propagator.is_some()
    }

    /// Returns true if the log receives the effects.
    pub fn are_logged(&self) -> bool {
        self.propagator.is_some_and(|propagator| propagator.sink.is_some())
    }

    /// Returns true if replicas receive the effects.
    pub fn are_replicated(&self) -> bool {
        !self.skips_replicas
            && self.propagator.is_some_and(|propagator| propagator.replication_stream.accepts_effects())
    }

    /// Returns true if all effects are propagated.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.collected.as_ref().is_none_or(|collected| {
            collected.for_log.is_empty() && collected.for_replicas.is_empty() && !collected.includes_catalog
        })
    }

    /// Records an effect only for replicas. For commands that change several slots, or no slot. Other commands use
    /// [`CommandKeyspace::add_effect`].
    pub fn add_replica_command(&mut self, database: DbIndex, arguments: &[&[u8]]) {
        if self.are_replicated() {
            self.collect(|collected| collected.for_replicas.push(database, arguments));
        }
    }

    #[inline]
    fn collect(&mut self, push: impl FnOnce(&mut CollectedEffects)) {
        let (collected, propagator) = (self.collected.get_or_insert_default(), &self.propagator);
        push(collected);
        let store = |effects| propagator.as_ref().expect("effects have a receiver").store_effects(effects);
        collected.for_log.store_full_piece(store);
        collected.for_replicas.store_full_piece(store);
    }

    /// See [`Propagator::set_position_in_doubt`].
    pub fn set_position_in_doubt(&self) {
        self.propagator.inspect(|propagator| propagator.set_position_in_doubt());
    }

    /// Makes the next effects those of a committed transaction. They get the same Unix time as its other parts.
    pub fn set_commit_time(&mut self, time_ms: u64) {
        self.collected.get_or_insert_default().commit_time_ms = Some(time_ms);
    }

    pub fn includes_catalog(&self) -> bool {
        self.collected.as_ref().is_some_and(|collected| collected.includes_catalog)
    }

    // ---- undo ---------------------------------------------------------------------------------------------------

    /// Returns the sequence number that each changed slot had before the transaction.
    pub fn old_sequences(&self) -> BTreeMap<SlotId, u64> {
        let mut sequences = BTreeMap::new();
        for record in self.collected.iter().flat_map(|collected| collected.for_log.records()) {
            sequences.entry(record.header.slot.expect("each change has a slot")).or_insert(record.header.sequence - 1);
        }
        sequences
    }

    /// Drops the pending effects. The caller has restored the catalog, and must restore the slots.
    pub fn discard(&mut self) {
        self.reserved_bytes = 0;
        self.collected = None;
    }

    // ---- log space ----------------------------------------------------------------------------------------------

    /// Makes sure that the log has space for the pending effects and for `bytes` more. After a failure, all later
    /// writes of the transaction or script fail too, and `execution/undo.rs` undoes the earlier ones.
    pub fn reserve(&mut self, bytes: usize, purpose: Purpose) -> Result<(), JournalError> {
        self.try_reserve(bytes, purpose).inspect_err(|refusal| self.refuse(*refusal))
    }

    /// Records that a write has failed because of the disk.
    pub fn refuse(&mut self, refusal: JournalError) {
        self.refusal = Some(refusal);
    }

    /// Like [`PendingEffects::reserve`], but later writes go on after a failure.
    #[inline(always)]
    pub fn try_reserve(&mut self, bytes: usize, purpose: Purpose) -> Result<(), JournalError> {
        let Some(Propagator { sink: Some(sink), lane, .. }) = self.propagator else { return Ok(()) };
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        let (needed, is_write) = (self.reserved_bytes.max(self.log_bytes() + bytes), purpose == Purpose::Write);
        let is_rest = is_write && self.has_begun_write && !self.is_empty();
        sink.reserve(lane, needed, if is_rest { Purpose::Rest } else { purpose })
            .or_else(|refusal| self.reserve_for_committed(needed, refusal))?;
        self.reserved_bytes = needed;
        self.has_begun_write |= is_write;
        Ok(())
    }

    /// The other shards have run their parts of a committed transaction. So it may take the last free space.
    #[cold]
    fn reserve_for_committed(&self, bytes: usize, refusal: JournalError) -> Result<(), JournalError> {
        match (self.propagator, self.collected.as_ref().and_then(|collected| collected.commit_time_ms)) {
            (Some(Propagator { sink: Some(sink), lane, .. }), Some(_)) => sink.reserve(lane, bytes, Purpose::Reclaim),
            _ => Err(refusal),
        }
    }

    /// Returns true if the reserved space is enough for the pending effects and for `bytes` more.
    #[inline]
    pub fn has_reserved(&self, bytes: usize) -> bool {
        self.log_bytes() + bytes <= self.reserved_bytes || !self.are_logged()
    }

    /// Returns the error, if the log has refused a write of this transaction or script.
    pub fn refusal(&self) -> Option<JournalError> {
        self.refusal
    }

    #[inline]
    fn log_bytes(&self) -> usize {
        self.collected.as_ref().map_or(0, |collected| collected.for_log.bytes())
    }

    /// Returns true if the log has `bytes` of space to record the removal of expired keys. Write commands have already
    /// reserved this space. For other commands, this function reserves it.
    pub(super) fn can_delete_expired(&mut self, bytes: usize) -> bool {
        self.propagator.is_none_or(|propagator| propagator.may_write)
            || self.try_reserve(bytes, Purpose::Removal).is_ok()
    }

    /// Prepares for a command of another client, which reserves its log space itself.
    pub(super) fn switch_client(&mut self) {
        (self.reserved_bytes, self.has_begun_write, self.refusal) = (0, false, None);
        if let Some(propagator) = &mut self.propagator {
            propagator.may_write = true;
        }
    }
}

impl CommandKeyspace<'_> {
    /// Records an effect of a locked slot. [`CommandKeyspace::propagate`] sends it to the log and to the replicas.
    pub fn add_effect(&mut self, id: SlotId, database: DbIndex, arguments: &[&[u8]]) {
        self.add_log_effect(id, database, arguments);
        self.pending_effects.add_replica_command(database, arguments);
    }

    /// Like [`CommandKeyspace::add_effect`], for the removal of expired data. Replicas get this effect even if a script
    /// has turned replication off with `redis.set_repl`, because they never remove such data themselves.
    pub(super) fn add_own_removal(&mut self, id: SlotId, database: DbIndex, arguments: &[&[u8]]) {
        if let Some(propagator) = self.pending_effects.propagator {
            propagator.note_own_removal(id, database, arguments);
        }
        let skips_replicas = std::mem::take(&mut self.pending_effects.skips_replicas);
        self.add_effect(id, database, arguments);
        self.pending_effects.skips_replicas = skips_replicas;
    }

    /// Like [`CommandKeyspace::add_effect`], but only for the log. For commands that change several slots: the log
    /// needs one effect for each slot, and replicas get the whole command.
    pub fn add_log_effect(&mut self, id: SlotId, database: DbIndex, arguments: &[&[u8]]) {
        if self.pending_effects.are_logged() {
            let change = self.number_change(id, database, arguments);
            self.pending_effects.collect(|collected| collected.for_log.push(&change));
        }
    }

    /// Like [`CommandKeyspace::add_log_effect`] for each command, but without encoding it again.
    pub fn add_log_commands(&mut self, commands: Vec<EffectCommand>) {
        if !self.pending_effects.are_logged() {
            return;
        }
        let is_large = commands.iter().map(EffectCommand::log_bytes).sum::<usize>() > COPIED_BYTES_MAX;
        for command in commands {
            let change = self.number_change(self.slot_of(command.db, command.key()), command.db, &[]);
            self.pending_effects.collect(|collected| match is_large {
                true => collected.for_log.push_owned(&change, command.encoded),
                false => collected.for_log.push_encoded(&change, command.encoded.view()),
            });
        }
    }

    /// Records the effects of a change of the catalog for the log. The command must hold all slots, and must change the
    /// catalog only after this call.
    pub fn add_catalog_effects(&mut self, store: &CatalogStore, effects: &CatalogEffects) {
        store.begin();
        self.pending_effects.collected.get_or_insert_default().includes_catalog = true;
        for effect in effects.iter() {
            let change = self.number_change(SlotId::CATALOG, 0, &[]);
            self.pending_effects.collect(|collected| collected.for_log.push_encoded(&change, effect));
        }
    }

    /// Returns the record of a change with the next sequence number of its slot.
    #[inline(always)]
    fn number_change<'c>(&mut self, slot: SlotId, database: DbIndex, arguments: &'c [&'c [u8]]) -> SlotChange<'c> {
        let sequence = self.slots.slot(slot).increment_sequence();
        SlotChange { slot, database, sequence, time_ms: self.wall_ms, arguments }
    }

    /// Propagates one effect without the cost of a transaction. There must be no pending effects.
    #[inline]
    pub fn propagate_one(&mut self, id: SlotId, database: DbIndex, arguments: &[&[u8]]) -> Result<(), JournalError> {
        let Some(propagator) = self.pending_effects.propagator else { return Ok(()) };
        debug_assert!(self.pending_effects.is_empty(), "the pending effects come first");
        let mut write = propagator.begin_write();
        if self.pending_effects.are_replicated() {
            write.replicate(id, database, [arguments]);
        }
        match propagator.sink {
            Some(sink) => write.log(sink, &self.number_change(id, database, arguments)),
            None => Ok(()),
        }
    }

    /// Propagates all pending effects as one transaction.
    pub fn propagate(&mut self) -> Result<(), JournalError> {
        let PendingEffects { propagator: Some(propagator), collected: Some(collected), reserved_bytes, .. } =
            &mut self.pending_effects
        else {
            return Ok(());
        };
        let CollectedEffects { for_log: effects, for_replicas: commands, includes_catalog, commit_time_ms } =
            &mut **collected;
        if !effects.is_empty() {
            // Take the timestamp while all slots of the transaction are locked. Then it is at least as late as all
            // earlier changes of these slots. So a point-in-time restore includes the whole transaction or none of it.
            effects.set_time(commit_time_ms.take().unwrap_or_else(|| clock::unix_ms().max(self.wall_ms)));
        }
        let result = {
            let mut write = propagator.begin_write();
            write.replicate_transaction(commands, &self.slots);
            propagator.sink.filter(|_| !effects.is_empty()).map_or(Ok(()), |sink| write.log_transaction(sink, effects))
        };
        if std::mem::take(includes_catalog) {
            propagator.commit_catalog();
        }
        *reserved_bytes = reserved_bytes.saturating_sub(effects.bytes());
        commands.clear();
        effects.clear();
        result
    }
}

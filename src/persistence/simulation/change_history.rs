//! Records all changes of every slot, to compare them with the recovered data.
//!
//! [`RecordingSink`] is between the engine and the journal. The engine calls this sink while it holds the locks of the
//! slots. So the changes of a slot are recorded in their order, and before they can be on the disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

use crate::base::digest::Digest;
use crate::base::key_slot::SlotId;
use crate::base::random::Rng;
use crate::engine::{EffectSink, Engine};
use crate::execution::replay::Replayer;
use crate::log::journal::Journal;
use crate::log::journal_health::JournalError;
use crate::log::space::Purpose;
use crate::log::transaction::{self, TransactionBuffer};
use crate::persistence::slot_loader;
use crate::store::DbIndex;
use crate::store::entry_table::CURSOR_END;
use crate::types::digest;

/// A sequence number for each slot that has changes.
pub type SlotPositions = BTreeMap<SlotId, u64>;

/// Sets the position of each slot to the higher one of `positions` and `others`.
pub fn advance_positions(positions: &mut SlotPositions, others: &SlotPositions) {
    for (slot, sequence) in others {
        let position = positions.entry(*slot).or_default();
        *position = (*position).max(*sequence);
    }
}

/// One change of a slot. Its sequence number is its position in the list plus 1.
pub struct RecordedChange {
    db: DbIndex,
    time_ms: u64,
    arguments: Vec<Vec<u8>>,
    /// True if the journal accepted the change.
    is_appended: bool,
    /// Digest of the slot in memory after this change, if it is known.
    digest: Option<Digest>,
}

#[derive(Default)]
pub struct ChangeHistory {
    slots: BTreeMap<SlotId, Vec<RecordedChange>>,
    /// Slot and sequence number of the parts of each transaction.
    transactions: Vec<Vec<(SlotId, u64)>>,
}

impl ChangeHistory {
    fn add(&mut self, slot: SlotId, sequence: u64, change: RecordedChange) {
        let changes = self.slots.entry(slot).or_default();
        assert_eq!(sequence, changes.len() as u64 + 1, "slot {}: the log's order is another", slot.number());
        changes.push(change);
    }

    fn mark_refused(&mut self, slot: SlotId, sequence: u64) {
        self.slots.get_mut(&slot).expect("recorded")[sequence as usize - 1].is_appended = false;
    }

    /// Returns the last change of each slot that the journal accepted.
    pub fn last_appended(&self) -> SlotPositions {
        let taken = |changes: &Vec<RecordedChange>| {
            changes.iter().rposition(|change| change.is_appended).map_or(0, |at| at as u64 + 1)
        };
        self.slots.iter().map(|(slot, changes)| (*slot, taken(changes))).collect()
    }

    pub fn has_refused(&self) -> bool {
        self.slots.values().any(|changes| changes.last().is_some_and(|change| !change.is_appended))
    }

    /// Records the digest of a slot after its last change.
    pub fn set_digest(&mut self, slot: SlotId, digest: Digest) {
        if let Some(last) = self.slots.get_mut(&slot).and_then(|changes| changes.last_mut()) {
            last.digest = Some(digest);
        }
    }

    pub fn memory_digest(&self, slot: SlotId, sequence: u64) -> Option<Digest> {
        self.slots.get(&slot)?.get((sequence as usize).checked_sub(1)?)?.digest
    }

    pub fn slots(&self) -> Vec<SlotId> {
        self.slots.keys().copied().collect()
    }

    pub fn len(&self, slot: SlotId) -> u64 {
        self.slots.get(&slot).map_or(0, |changes| changes.len() as u64)
    }

    /// Picks the time of a random change. Returns this time, and the last sequence number in a restore to this time.
    pub fn random_moment(&self, slot: SlotId, rng: &mut Rng) -> (u64, u64) {
        let changes = &self.slots[&slot];
        let moment_ms = changes[rng.below(changes.len() as u64) as usize].time_ms;
        let later = changes.iter().position(|change| change.time_ms > moment_ms);
        (moment_ms, later.unwrap_or(changes.len()) as u64)
    }

    /// Checks that the positions include either all parts of a transaction or none.
    pub fn check_transactions(&self, positions: &SlotPositions) {
        for parts in &self.transactions {
            let is_there = |(slot, sequence): &&(SlotId, u64)| positions.get(slot).is_some_and(|last| last >= sequence);
            let present = parts.iter().filter(is_there).count();
            assert!(present == 0 || present == parts.len(), "{present} parts of the transaction {parts:?} are present");
        }
    }

    /// Removes all changes after these positions, because they were lost.
    pub fn truncate(&mut self, positions: &SlotPositions) {
        let last = |slot: &SlotId| positions.get(slot).copied().unwrap_or(0);
        self.transactions.retain(|parts| parts.iter().all(|(slot, sequence)| *sequence <= last(slot)));
        self.slots.iter_mut().for_each(|(slot, changes)| changes.truncate(last(slot) as usize));
    }

    /// Returns the last changes of a slot as text, for error messages.
    pub fn describe(&self, slot: SlotId) -> String {
        let mut lines = String::new();
        let changes = self.slots.get(&slot).map_or(&[][..], Vec::as_slice);
        for (at, change) in changes.iter().enumerate().skip(changes.len().saturating_sub(30)) {
            let words = change.arguments.iter().map(|word| String::from_utf8_lossy(&word[..word.len().min(40)]));
            let words = words.collect::<Vec<_>>().join(" ");
            lines.push_str(&format!("{} db {} at {}: {words}\n", at + 1, change.db, change.time_ms));
        }
        lines
    }
}

/// Returns the digest of all keys of a slot.
pub fn slot_digest(engine: &Engine, slot: SlotId) -> Digest {
    let mut whole = Digest::default();
    visit_digests(engine, slot, |_, digest| whole.combine(digest));
    whole
}

/// Calls `visit` with the database and the digest of each stored key of a slot, even if the key has expired.
pub fn visit_digests(engine: &Engine, slot: SlotId, mut visit: impl FnMut(DbIndex, Digest)) {
    for (db, database) in engine.keyspace.lock(slot).dbs() {
        let mut cursor = 0;
        while !database.is_empty() && cursor < CURSOR_END {
            cursor = database.scan(cursor as u32, engine.keyspace.hasher(), |entry| {
                visit(db, engine.keyspace.with_value(slot, entry, |entry| digest::of_entry(db, entry)).unwrap())
            });
        }
    }
}

/// Replays recorded changes from the start.
pub struct ReplayOracle {
    engine: Arc<Engine>,
    replayer: Replayer,
}

impl ReplayOracle {
    pub fn new(engine: Arc<Engine>) -> ReplayOracle {
        ReplayOracle { replayer: Replayer::new(engine.clone()), engine }
    }

    /// Returns the digest of a slot after the change with this sequence number.
    pub fn digest(&mut self, history: &ChangeHistory, slot: SlotId, sequence: u64) -> Digest {
        let changes = history.slots.get(&slot).map_or(&[][..], |changes| &changes[..sequence as usize]);
        if slot == SlotId::CATALOG {
            return slot_digest(&self.engine, slot);
        }
        for change in changes {
            let arguments: Vec<&[u8]> = change.arguments.iter().map(Vec::as_slice).collect();
            let replayed = self.replayer.replay_command(slot, change.db, change.time_ms, &arguments);
            replayed.unwrap_or_else(|error| panic!("{arguments:?}: {error}"));
        }
        let digest = slot_digest(&self.engine, slot);
        slot_loader::clear_slot(&self.engine, slot);
        if let Some(in_memory) = history.memory_digest(slot, sequence) {
            let number = slot.number();
            assert_eq!(
                digest,
                in_memory,
                "slot {number} at {sequence}: effects and memory differ\n{}",
                history.describe(slot)
            );
        }
        digest
    }
}

/// Records all changes, and passes them to the journal. Refuses some writes in the middle of their transaction.
pub struct RecordingSink {
    journal: Arc<Journal>,
    history: Arc<Mutex<ChangeHistory>>,
    /// For each lane: the last sequence number of each slot changed since the last call of `take_changed`.
    changed: Vec<Mutex<SlotPositions>>,
    /// Number of reservations by transactions that had already changed keys.
    late_reservations: AtomicU64,
}

impl RecordingSink {
    pub fn new(journal: Arc<Journal>, history: Arc<Mutex<ChangeHistory>>, lanes: usize) -> RecordingSink {
        let changed = (0..lanes).map(|_| Mutex::default()).collect();
        RecordingSink { journal, history, changed, late_reservations: AtomicU64::new(0) }
    }

    /// Returns the last change of each slot that this lane has changed since the last call.
    pub fn take_changed(&self, lane: usize) -> SlotPositions {
        std::mem::take(&mut *self.changed[lane].lock())
    }
}

impl EffectSink for RecordingSink {
    fn append(&self, lane: usize, change: &transaction::SlotChange<'_>) -> Result<(), JournalError> {
        let arguments = change.arguments.iter().map(|argument| argument.to_vec()).collect();
        let recorded =
            RecordedChange { db: change.database, time_ms: change.time_ms, arguments, is_appended: true, digest: None };
        self.history.lock().add(change.slot, change.sequence, recorded);
        let outcome = self.journal.append(lane, change);
        match outcome {
            Ok(()) => drop(self.changed[lane].lock().insert(change.slot, change.sequence)),
            Err(_) => self.history.lock().mark_refused(change.slot, change.sequence),
        }
        outcome
    }

    fn append_transaction(&self, lane: usize, parts: &TransactionBuffer) -> Result<(), JournalError> {
        let mut numbers = Vec::new();
        let mut history = self.history.lock();
        for record in parts.records() {
            let (header, slot) = (record.header, record.header.slot.expect("effects have slots"));
            let arguments = record.effect.arguments().map(<[u8]>::to_vec).collect();
            let recorded = RecordedChange {
                db: header.database,
                time_ms: header.time_ms,
                arguments,
                is_appended: true,
                digest: None,
            };
            history.add(slot, header.sequence, recorded);
            numbers.push((slot, header.sequence));
        }
        history.transactions.push(numbers.clone());
        drop(history);
        let outcome = self.journal.append_transaction(lane, parts);
        match outcome {
            Ok(()) => self.changed[lane].lock().extend(numbers),
            Err(_) => {
                let mut history = self.history.lock();
                numbers.into_iter().for_each(|(slot, sequence)| history.mark_refused(slot, sequence));
            }
        }
        outcome
    }

    fn is_running(&self) -> bool {
        self.journal.is_running()
    }

    fn stop_reason(&self) -> Option<String> {
        EffectSink::stop_reason(&*self.journal)
    }

    fn has_failed(&self) -> bool {
        EffectSink::has_failed(&*self.journal)
    }

    fn ticket(&self) -> u64 {
        self.journal.ticket()
    }

    fn is_durable(&self, ticket: u64) -> bool {
        EffectSink::is_durable(&*self.journal, ticket)
    }

    fn wake_when_durable(&self, ticket: u64, waker: &Waker) {
        EffectSink::wake_when_durable(&*self.journal, ticket, waker);
    }

    fn make_durable(&self) -> Result<(), JournalError> {
        self.journal.make_durable()
    }

    fn reserve(&self, lane: usize, bytes: usize, purpose: Purpose) -> Result<(), JournalError> {
        // Refuse every third rest, because the simulated disk is rarely full in the middle of a transaction.
        if purpose == Purpose::Rest && self.late_reservations.fetch_add(1, Ordering::Relaxed) % 3 == 1 {
            return Err(JournalError::Full);
        }
        self.journal.reserve(lane, bytes, purpose)
    }

    fn end_reservation(&self, lane: usize) {
        self.journal.end_reservation(lane);
    }
}

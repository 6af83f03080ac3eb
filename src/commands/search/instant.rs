//! Reads keys as they were at the *instant* of a query, and records their use. `store/views/` keeps the old values.

use std::sync::atomic::Ordering;

use cairn_series::Series;

use super::call::{Call, Deadline, Runner};
use super::matches::Stop;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::engine::Engine;
use crate::engine::cold_reads::ColdBatch;
use crate::engine::search::SlotAccess;
use crate::engine::search::query_memory::QueryMemory;
use crate::store::access_clock::AccessClock;
use crate::store::indexer::INDEXED_DB;
use crate::store::views::{Copies, LostValue, Subject, View};
use crate::store::{DbIndex, EntryRef, StoredEntry};

/// Whether a read counts for eviction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    Counts,
    Ignored,
}

pub(super) struct QueryInstant<'a> {
    /// The keys and fields that have expired at this time are missing.
    pub now_ms: u64,
    engine: &'a Engine,
    view: View<'a>,
    copies: Copies,
    /// `None` if the reads of this client change no access clocks.
    access_clock: Option<AccessClock>,
    deadline: &'a Deadline,
    memory: &'a QueryMemory<'a>,
}

impl<'a> QueryInstant<'a> {
    /// Prepares a query that reads the values of `subject`. [`QueryInstant::begin`] must follow.
    pub fn new<'r: 'a>(
        call: &Call,
        runner: &mut Runner<'r, '_>,
        subject: Option<Subject>,
        deadline: &'a Deadline,
    ) -> Result<QueryInstant<'a>, Stop> {
        let (engine, keyspace) = (runner.engine, &runner.engine.keyspace);
        let subject = subject.filter(|_| !runner.access.holds_slots());
        let is_first_of_series =
            matches!(subject, Some(Subject::Series(..))) && !engine.indexes.has_series_notes.load(Ordering::Acquire);
        // On a worker, a new attempt costs less than the wait for all writers.
        let needs_all = deadline.has_lost_value() && !matches!(runner.access, SlotAccess::Until(..));
        let copies = if needs_all { Copies::All } else { Copies::Cheap };
        let view = match subject {
            Some(subject) => keyspace.views.add(subject, copies, &engine.memory.budget),
            None => keyspace.views.present(),
        };
        if is_first_of_series {
            keyspace.begin_notes_of_series();
        }
        if needs_all || is_first_of_series {
            runner.leave_worker_if(true)?;
            runner.access.wait_for_writers(runner.is_cancelled)?;
            engine.indexes.has_series_notes.fetch_or(is_first_of_series, Ordering::Release);
        }
        let (now_ms, memory) = (clock::unix_ms(), runner.memory);
        let counts_reads = call.touches_keys && !keyspace.access_clocks_ignore_reads();
        let access_clock = counts_reads.then(|| keyspace.access_clock(now_ms));
        Ok(QueryInstant { now_ms, engine, view, copies, access_clock, deadline, memory })
    }

    /// Chooses the instant, and calls `at_instant` then. It must be short, because writers wait for it.
    pub fn begin<R>(
        &self,
        access: &SlotAccess<'_, '_>,
        must_stop: &dyn Fn() -> bool,
        at_instant: impl FnOnce() -> R,
    ) -> Result<R, Stop> {
        if access.holds_slots() {
            Ok(at_instant())
        } else {
            self.view.begin(must_stop, at_instant).ok_or(Stop::Interrupted)
        }
    }

    fn after_loss(&self, LostValue: LostValue) -> Stop {
        self.deadline.note_lost_value();
        if self.copies == Copies::Cheap {
            return Stop::Outdated;
        }
        self.memory.note_shortage();
        Stop::Interrupted
    }

    /// Calls `read` with the present entry of a key, while its slot is locked.
    fn with_key<R>(
        &self,
        access: &mut SlotAccess<'_, '_>,
        (id, db, key): (SlotId, DbIndex, &[u8]),
        read: impl FnOnce(Option<StoredEntry<'_>>) -> (R, Use),
    ) -> Result<R, Stop> {
        let hash = self.engine.keyspace.hasher().hash(key);
        Ok(access.with_slot(id, |slot| {
            let at = slot.db_or_empty(db).find(hash, key);
            let entry = at.map(|at| slot.db_or_empty(db).entry(at));
            slot.tiers().into_iter().for_each(|tiers| tiers.note_use(hash));
            let (result, key_use) = read(entry);
            if let (Some(at), Some(clock), Use::Counts) = (at, self.access_clock, key_use) {
                slot.db_mut(db).update_lru(at, |entry| self.engine.clock_after_query(clock, entry));
            }
            result
        })?)
    }

    /// Brings the first cold values of these keys into memory, and holds no slot while it waits for the disk. A
    /// worker stops instead, so that the query begins again in a pool.
    pub fn load_values<'k>(
        &self,
        access: &mut SlotAccess<'_, '_>,
        keys: impl Iterator<Item = (SlotId, DbIndex, &'k [u8])>,
    ) -> Result<(), Stop> {
        let mut batch = ColdBatch::default();
        for (id, db, key) in keys {
            access.with_slot(id, |slot| batch.add_key(self.engine, id, slot, db, key))?;
            if batch.is_full() {
                break;
            }
        }
        if !batch.is_empty() && matches!(access, SlotAccess::Until(..)) {
            return Err(Stop::Interrupted);
        }
        self.memory.ignore(|| batch.load(self.engine));
        Ok(())
    }

    /// Returns true if [`QueryInstant::load_values`] may be called.
    pub fn loads_values(&self, access: &SlotAccess<'_, '_>) -> bool {
        self.engine.keyspace.has_tiers() && !matches!(access, SlotAccess::Command(_))
    }

    /// Like [`QueryInstant::with_key`], with the value. Fails if the value is unreadable.
    fn with_value<R>(
        &self,
        access: &mut SlotAccess<'_, '_>,
        key: (SlotId, DbIndex, &[u8]),
        read: impl FnOnce(Option<EntryRef<'_>>) -> (R, Use),
    ) -> Result<R, Stop> {
        if self.loads_values(access) {
            self.load_values(access, [key].into_iter())?;
        }
        let read = |present: Option<StoredEntry<'_>>| match present {
            Some(entry) => self.engine.keyspace.with_value(key.0, entry, |entry| read(Some(entry))),
            None => Ok(read(None)),
        };
        self.with_key(access, key, |present| match read(present) {
            Ok((result, key_use)) => (Ok(result), key_use),
            Err(error) => (Err(Stop::Failed(error.into())), Use::Ignored),
        })?
    }

    /// Records the use of an indexed key whose value the query does not read.
    pub fn touch(&self, access: &mut SlotAccess<'_, '_>, id: SlotId, key: &[u8]) -> Result<(), Stop> {
        self.access_clock.map_or(Ok(()), |_| self.with_key(access, (id, INDEXED_DB, key), |_| ((), Use::Counts)))
    }

    /// Calls `read` with the entry of an indexed key, while its slot is locked. Returns `None` if it was missing.
    pub fn document<R>(
        &self,
        access: &mut SlotAccess<'_, '_>,
        (id, key): (SlotId, &[u8]),
        key_use: Use,
        read: impl FnOnce(EntryRef<'_>) -> R,
    ) -> Result<Option<R>, Stop> {
        self.with_value(access, (id, INDEXED_DB, key), |present| (self.view.document(key, present, read), key_use))?
            .map_err(|lost| self.after_loss(lost))
    }

    /// Calls `read` while the slot is locked. Returns `None` if the key was no series.
    pub fn series<R>(
        &self,
        access: &mut SlotAccess<'_, '_>,
        (db, key): (DbIndex, &[u8]),
        read: impl FnOnce(&Series) -> (R, Use),
    ) -> Result<Option<R>, Stop> {
        let read_live = |series: &Series, expiry_ms: Option<u64>| {
            expiry_ms.is_none_or(|ms| self.now_ms <= ms).then(|| read(series))
        };
        let slot = access.slot_of(db, key);
        let result = self.with_value(access, (slot, db, key), |present| {
            match self.view.series(key, present, read_live).map(Option::flatten) {
                Ok(Some((result, key_use))) => (Ok(Some(result)), key_use),
                other => (other.map(|_| None), Use::Ignored),
            }
        });
        result?.map_err(|lost| self.after_loss(lost))
    }

    /// Fails if the index of labels or the slots may have lacked a series of this instant.
    pub fn check_series(&self) -> Result<(), Stop> {
        self.view.check_keys().map_err(|lost| self.after_loss(lost))?;
        if self.view.has_replaced_db() { Err(Stop::Outdated) } else { Ok(()) }
    }
}

//! The cursors of FT.AGGREGATE and FT.HYBRID. They take their memory from the budget, and can use half of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_search::{KeyList, Table};
use parking_lot::Mutex;

use crate::base::budget::{Budget, Lease};
use crate::base::memory::Gauge;
use crate::base::{clock, random};

/// Some clients read an id as a signed integer with 32 bits.
const ID_MAX: u64 = i32::MAX as u64;

/// Only this user can use a cursor, and only while it may read the same keys.
#[derive(PartialEq, Eq)]
pub struct Owner {
    /// A later user with the same name has another id.
    pub user_id: Option<u64>,
    pub key_patterns: Option<Vec<Vec<u8>>>,
}

/// What the client of a cursor has not read yet.
pub enum Unread {
    /// The result of a pipeline that sorts or groups.
    Rows(Table),
    /// Each read runs the command again, for the next keys.
    Keys { command: Vec<Vec<u8>>, keys: KeyList },
    /// The cursor has given its memory back, because the budget was overdrawn.
    Dropped,
}

pub struct Cursor {
    /// 0 until the cursor is stored.
    pub id: u64,
    pub index: Vec<u8>,
    pub owner: Owner,
    pub unread: Unread,
    /// The number of rows for a read without COUNT.
    pub count: usize,
    pub idle_ms_max: u64,
    pub memory: CursorMemory,
}

/// The memory of [`Cursor::unread`]. It evicts no keys.
pub struct CursorMemory {
    lease: Lease,
    gauge: Gauge,
    total_bytes: Arc<AtomicU64>,
}

/// Why [`Cursors::lease`] has failed.
pub enum NoRoom {
    /// The cursors would use more than their part of the budget.
    ForCursors,
    /// Other work uses the budget now.
    InBudget,
}

#[derive(Default)]
pub struct Cursors {
    /// Each cursor has the time of [`clock::steady_ms`] at which it is removed.
    all: Mutex<BTreeMap<u64, (u64, Cursor)>>,
    /// The sum of each [`CursorMemory`].
    total_bytes: Arc<AtomicU64>,
}

impl CursorMemory {
    pub fn shrink_by(&mut self, bytes: u64) {
        let bytes = bytes.min(self.lease.bytes());
        self.total_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.lease.resize(self.lease.bytes() - bytes);
        self.gauge.set(self.lease.bytes());
    }
}

impl Drop for CursorMemory {
    fn drop(&mut self) {
        self.shrink_by(u64::MAX);
    }
}

impl Cursors {
    /// Returns the number of the waiting cursors of an index, and of all indexes.
    pub fn counts(&self, index: &[u8]) -> (usize, usize) {
        let all = self.all.lock();
        (all.values().filter(|(_, cursor)| cursor.index == index).count(), all.len())
    }

    pub fn lease(&self, budget: &Arc<Budget>, bytes: u64) -> Result<CursorMemory, NoRoom> {
        if self.total_bytes.load(Ordering::Relaxed) + bytes > budget.capacity_bytes() / 2 {
            return Err(NoRoom::ForCursors);
        }
        let (lease, mut gauge) = (budget.try_lease(bytes).ok_or(NoRoom::InBudget)?, Gauge::default());
        gauge.set(bytes);
        self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(CursorMemory { lease, gauge, total_bytes: self.total_bytes.clone() })
    }

    /// Stores a cursor, and returns its id. Returns `None` if it is new, and its index has `count_max` cursors.
    pub fn put(&self, mut cursor: Cursor, count_max: usize) -> Option<u64> {
        let mut all = self.all.lock();
        let counts = |it: &Cursor| it.index == cursor.index && !matches!(it.unread, Unread::Dropped);
        if cursor.id == 0 && all.values().filter(|(_, it)| counts(it)).count() >= count_max {
            return None;
        }
        while cursor.id == 0 || all.contains_key(&cursor.id) {
            cursor.id = random::below(ID_MAX);
        }
        let id = cursor.id;
        all.insert(id, (clock::steady_ms() + cursor.idle_ms_max, cursor));
        Some(id)
    }

    pub fn take(&self, id: u64, owner: &Owner) -> Option<Cursor> {
        let is_match = |(end_ms, cursor): &(u64, Cursor)| cursor.owner == *owner && clock::steady_ms() < *end_ms;
        self.all.lock().extract_if(id..=id, |_, entry| is_match(entry)).next().map(|(_, (_, cursor))| cursor)
    }

    /// Returns the index of a cursor if its next read runs a query.
    pub fn queried_index(&self, id: u64) -> Option<Vec<u8>> {
        let all = self.all.lock();
        all.get(&id).filter(|(_, it)| matches!(it.unread, Unread::Keys { .. })).map(|(_, it)| it.index.clone())
    }

    /// Returns the number of removed cursors.
    pub fn remove_idle(&self) -> usize {
        let now_ms = clock::steady_ms();
        // Free the rows without the lock.
        let idle: Vec<_> = self.all.lock().extract_if(.., |_, (end_ms, _)| *end_ms <= now_ms).collect();
        idle.len()
    }

    /// Frees the largest cursors while they hold borrowed memory, and the budget is overdrawn. Their next read fails.
    pub fn drop_if_overdrawn(&self, budget: &Arc<Budget>) {
        while self.total_bytes.load(Ordering::Relaxed) > budget.share_bytes() / 2 && budget.is_overdrawn() {
            let mut all = self.all.lock();
            let cursors = all.values_mut().map(|(_, cursor)| cursor).filter(|it| it.memory.lease.bytes() > 0);
            let Some(largest) = cursors.max_by_key(|cursor| cursor.memory.lease.bytes()) else { return };
            let (lease, total_bytes) = (budget.empty_lease(), self.total_bytes.clone());
            let memory = CursorMemory { lease, gauge: Gauge::default(), total_bytes };
            let freed = (
                std::mem::replace(&mut largest.unread, Unread::Dropped),
                std::mem::replace(&mut largest.memory, memory),
            );
            drop(all);
            drop(freed);
        }
    }
}

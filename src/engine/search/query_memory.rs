//! Takes the memory of a query from the budget (`base/budget.rs`).
//!
//! A query regularly measures what its thread has allocated, and its lease grows with this amount. If the lease cannot
//! grow, the query is *short* of memory: it stops and frees everything. In a pool, it then waits for a larger lease, and
//! begins again. So a query never waits for memory while it holds some.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cairn_search::QueryError;

use crate::base::budget::{Budget, Lease, Refusal};
use crate::base::{clock, memory};
use crate::engine::Engine;
use crate::resp::{ErrorClass, ReplyError};

pub const QUERY_TOO_LARGE_TEXT: &str =
    "OOM the query needs more memory than maxmemory leaves for it. Ask for fewer results";
pub const QUERY_TOO_LARGE: ReplyError = ReplyError::of_class(ErrorClass::OutOfMemory, QUERY_TOO_LARGE_TEXT);

/// A query needs no lease for this many bytes.
const FREE_BYTES: u64 = 64 << 10;
/// After a larger lease, the thread empties its cache of the allocator.
const CACHED_BYTES_MAX: u64 = 1 << 20;
/// A query that begins again asks for this multiple of the bytes that it lacked.
const GROWTH: u64 = 4;
/// Queries leave this part of the share for the copies of their views.
const VIEWS_DIVISOR: u64 = 16;
/// A query waits this long for memory that no other query can free.
const IDLE_WAIT_MS: u64 = 1000;
/// A query fails after this many waits that gave it no larger lease.
const SETBACKS_MAX: u32 = 3;
/// After this many calls, [`QueryMemory::fits`] also checks if the budget is overdrawn.
const CHECKS_PER_TEST: u32 = 256;

/// The leases of all queries.
#[derive(Default)]
pub struct QueryLeases {
    /// The sum for each [`Role`].
    bytes: [AtomicU64; 2],
    waiting_count: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The query needs only this node.
    Local,
    /// The query waits for other shards. A local query must not wait for it, or two nodes could wait for each other.
    Coordinator,
}

/// The memory of one query. Use it on one thread, in [`memory::run_job`].
pub struct QueryMemory<'e> {
    engine: &'e Engine,
    role: Role,
    lease: RefCell<Lease>,
    /// The value of [`memory::thread_bytes`] without the memory of the query.
    base_bytes: Cell<i64>,
    /// The bytes that the query has needed, if it is short.
    shortage: Cell<Option<u64>>,
    /// The size of the lease after the last wait. `None` if the query has not had its turn yet.
    granted_bytes: Cell<Option<u64>>,
    setback_count: Cell<u32>,
    check_count: Cell<u32>,
    /// The steady time at which the query stops waiting for memory.
    deadline_ms: Cell<Option<u64>>,
    /// True if a wait has ended at this deadline.
    was_late: Cell<bool>,
}

impl<'e> QueryMemory<'e> {
    pub fn new(engine: &'e Engine, role: Role) -> QueryMemory<'e> {
        let (shortage, granted_bytes, setback_count, check_count, deadline_ms, was_late) = Default::default();
        let (lease, base_bytes) = (engine.memory.budget.empty_lease().into(), memory::thread_bytes().into());
        QueryMemory {
            engine,
            role,
            lease,
            base_bytes,
            shortage,
            granted_bytes,
            setback_count,
            check_count,
            deadline_ms,
            was_late,
        }
    }

    /// Returns the memory of a query that cannot wait, as in a transaction. It goes before the waiting queries.
    pub fn without_waiting(engine: &'e Engine) -> QueryMemory<'e> {
        let memory = QueryMemory::new(engine, Role::Local);
        memory.granted_bytes.set(Some(0));
        memory
    }

    fn budget(&self) -> &Budget {
        &self.engine.memory.budget
    }

    fn leases(&self) -> &QueryLeases {
        &self.engine.indexes.query_leases
    }

    fn view_bytes(&self) -> u64 {
        self.budget().share_bytes() / VIEWS_DIVISOR
    }

    /// Returns the allocated bytes, and some more for the time until the next check.
    pub fn used_bytes(&self) -> u64 {
        let bytes = (memory::thread_bytes() - self.base_bytes.get()).max(0) as u64;
        bytes + bytes / 8
    }

    fn change_lease<R>(&self, change: impl FnOnce(&mut Lease) -> R) -> R {
        let mut lease = self.lease.borrow_mut();
        let (before, result) = (lease.bytes(), change(&mut lease));
        if lease.bytes() != before {
            self.leases().bytes[self.role as usize].fetch_add(lease.bytes().wrapping_sub(before), Ordering::Relaxed);
        }
        result
    }

    /// Returns true if the query may keep its memory, and allocate this many further bytes. Otherwise it is short.
    pub fn fits(&self, further_bytes: usize) -> bool {
        let (bytes, leased) = (self.used_bytes().saturating_add(further_bytes as u64), self.lease.borrow().bytes());
        let check_count = self.check_count.replace(self.check_count.get().wrapping_add(1));
        let fits = match bytes.saturating_sub(FREE_BYTES) {
            _ if self.is_short() => return false,
            0 => true,
            needed if needed <= leased => !check_count.is_multiple_of(CHECKS_PER_TEST) || !self.must_give_back(),
            _ => self.grow(bytes),
        };
        self.shortage.set((!fits).then_some(bytes));
        fits
    }

    /// Returns true if the queries hold borrowed memory that the data has taken back.
    fn must_give_back(&self) -> bool {
        let bytes: u64 = self.leases().bytes.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum();
        bytes > self.budget().share_bytes() && self.budget().is_overdrawn()
    }

    fn grow(&self, bytes: u64) -> bool {
        // A new query must not take the memory for which others wait.
        let has_turn = self.granted_bytes.get().is_some() || self.leases().waiting_count.load(Ordering::Relaxed) == 0;
        has_turn
            && self.change_lease(|lease| {
                lease.try_resize(bytes.saturating_add(self.view_bytes())) && lease.try_resize(bytes)
            })
    }

    pub fn is_short(&self) -> bool {
        self.shortage.get().is_some()
    }

    /// Makes the query short, because its view, its cursor or another shard has found no memory.
    pub fn note_shortage(&self) {
        self.shortage.set(Some(self.used_bytes().min(self.granted_bytes.get().unwrap_or(u64::MAX))));
    }

    /// Runs `work`, whose memory belongs to an index.
    pub fn ignore<R>(&self, work: impl FnOnce() -> R) -> R {
        let (before, result) = (memory::thread_bytes(), work());
        self.base_bytes.update(|bytes| bytes + memory::thread_bytes() - before);
        result
    }

    /// Gives the lease back.
    pub fn release(&self) {
        if self.lease.borrow().bytes() > CACHED_BYTES_MAX {
            // Each of the many threads for queries would keep some of the freed memory.
            memory::flush_thread_cache();
        }
        self.change_lease(|lease| lease.resize(0));
    }

    pub fn set_deadline(&self, deadline_ms: Option<u64>) {
        self.deadline_ms.set(deadline_ms);
    }

    /// Waits until a short query can begin again. The query must have freed its memory, and must hold no slot.
    /// Fails if the query is too large, or is cancelled. At its deadline, the query gets one more attempt without a
    /// lease, in which it can reply with partial results.
    pub fn wait(&self, is_cancelled: &dyn Fn() -> bool) -> Result<(), ReplyError> {
        let needed = self.shortage.take().expect("the query is short");
        self.release();
        let lacks_progress = self.granted_bytes.get().is_some_and(|granted| needed <= granted);
        self.leases().waiting_count.fetch_add(1, Ordering::Relaxed);
        let is_late = || self.deadline_ms.get().is_some_and(|deadline_ms| clock::steady_ms() > deadline_ms);
        let waited = self.wait_for_lease(needed, &|| is_cancelled() || is_late());
        self.leases().waiting_count.fetch_sub(1, Ordering::Relaxed);
        if waited != Err(Refusal::Stopped) || !is_late() {
            self.setback_count.update(|count| count + u32::from(lacks_progress || waited.is_err()));
        } else if self.was_late.replace(true) {
            return Err(ReplyError::Text(QueryError::Stopped.to_string().into()));
        }
        if waited == Err(Refusal::TooLarge) || self.setback_count.get() >= SETBACKS_MAX || is_cancelled() {
            return Err(QUERY_TOO_LARGE);
        }
        self.granted_bytes.set(Some(self.lease.borrow().bytes()));
        self.base_bytes.set(memory::thread_bytes());
        Ok(())
    }

    fn wait_for_lease(&self, needed: u64, is_cancelled: &dyn Fn() -> bool) -> Result<(), Refusal> {
        let (budget, view_bytes) = (&self.engine.memory.budget, self.view_bytes());
        // The bytes that other queries will free.
        let awaited_bytes = || -> u64 {
            self.leases().bytes[..=self.role as usize].iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
        };
        let end_ms = Cell::new(clock::steady_ms() + IDLE_WAIT_MS);
        let must_stop = || {
            if awaited_bytes() > 0 {
                end_ms.set(clock::steady_ms() + IDLE_WAIT_MS);
            }
            is_cancelled() || clock::steady_ms() > end_ms.get()
        };
        loop {
            let room = budget.capacity_bytes().saturating_sub(view_bytes);
            if needed > room {
                return Err(Refusal::TooLarge);
            }
            let free_bytes = room.saturating_sub(budget.leased_bytes().saturating_sub(awaited_bytes()) + view_bytes);
            let bytes = needed.saturating_mul(GROWTH).min(free_bytes).max(needed);
            match budget.wait_for(bytes + view_bytes, &must_stop) {
                // The data has grown.
                Err(Refusal::TooLarge) => {}
                waited => {
                    let mut granted = waited?;
                    granted.resize(bytes);
                    self.change_lease(|lease| *lease = granted);
                    return Ok(());
                }
            }
        }
    }
}

impl Drop for QueryMemory<'_> {
    fn drop(&mut self) {
        self.release();
    }
}

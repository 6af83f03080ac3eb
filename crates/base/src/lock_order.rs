//! The order in which threads take locks, for the whole server. A thread takes locks from the top of [`LockRank`] to
//! the bottom.
//!
//! A deadlock cannot occur if all threads use one order. Debug builds check the order: a thread panics if it waits for
//! a lock while it holds a lock of the same rank or of a later rank. Release builds contain no checks.
//!
//! - An attempt to lock that has a time limit may ignore the order, because it cannot block forever. Once such a lock
//!   is held, it counts for later checks.
//! - Locks that are not in the list are held for a few lines only. Their holder takes no other lock.

#[cfg(debug_assertions)]
use std::cell::RefCell;
#[cfg(debug_assertions)]
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Locks whose holder may take other locks, in the order in which they must be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockRank {
    /// `PersistenceService::new_log_lock`: one thread at a time writes a new log.
    NewLog,
    /// `PersistenceService::data_set_lock`: shared to read the whole data set, exclusive to replace it.
    DataSet,
    /// `Engine::background_lock`: one thread at a time uses the worker number and the log lane for background work.
    Background,
    /// `GlobalLock`, shared or exclusive.
    GlobalLock,
    /// `LogStore::checkpointer`: one checkpoint at a time.
    Checkpointer,
    /// `Tablespace::writer`: one batch at a time changes the slot logs.
    TablespaceWriter,
    /// Slots, in ascending order. A thread that holds the global lock exclusively may take them in any order.
    Slot,
    /// `Journal::rotation_lock`: one rotation at a time.
    JournalRotation,
    /// The journal lane of a worker.
    Lane,
    /// `PersistenceService::state`.
    ServiceState,
}

/// Distinguishes locks of one rank: the address of a slot, or [`EXCLUSIVE`] for the global lock. 0 for all other locks.
pub type SubRank = usize;

/// Sub-rank of the global lock if the thread holds it exclusively.
pub const EXCLUSIVE: SubRank = 1;

/// Marks a lock as held by the current thread until it is dropped.
#[derive(Debug)]
pub struct HeldLock {
    #[cfg(debug_assertions)]
    lock: (LockRank, SubRank),
    /// Makes the type `!Send`, because the list of held locks belongs to the thread.
    _thread: PhantomData<*const ()>,
}

#[cfg(debug_assertions)]
thread_local! {
    /// Locks that this thread holds, sorted. A `VecDeque`, because a thread may hold all slots and release them from
    /// either end.
    static HELD: RefCell<VecDeque<(LockRank, SubRank)>> = const { RefCell::new(VecDeque::new()) };
}

/// Checks that the current thread may wait for a lock. Call this before you wait.
///
/// # Panics
/// In debug builds, if the thread holds a lock of the same rank or of a later rank.
#[inline(always)]
pub fn check(rank: LockRank, sub_rank: SubRank) {
    #[cfg(debug_assertions)]
    check_held(rank, sub_rank);
    #[cfg(not(debug_assertions))]
    let _ = (rank, sub_rank);
}

#[cfg(debug_assertions)]
fn check_held(rank: LockRank, sub_rank: SubRank) {
    // While a thread ends, its list no longer exists.
    let _ = HELD.try_with(|held| {
        let held = held.borrow();
        let Some(last) = held.back() else { return };
        let is_slot_in_order = || {
            (rank, last.0) == (LockRank::Slot, LockRank::Slot)
                && (last.1 < sub_rank || held.binary_search(&(LockRank::GlobalLock, EXCLUSIVE)).is_ok())
        };
        assert!(last.0 < rank || is_slot_in_order(), "waits for {rank:?} ({sub_rank:#x}) while it holds {held:x?}");
    });
}

/// Records that the current thread holds a lock.
#[inline(always)]
#[must_use]
pub fn mark_held(rank: LockRank, sub_rank: SubRank) -> HeldLock {
    #[cfg(debug_assertions)]
    let _ = HELD.try_with(|held| {
        let mut held = held.borrow_mut();
        let at = held.partition_point(|other| *other < (rank, sub_rank));
        held.insert(at, (rank, sub_rank));
    });
    #[cfg(not(debug_assertions))]
    let _ = (rank, sub_rank);
    HeldLock {
        #[cfg(debug_assertions)]
        lock: (rank, sub_rank),
        _thread: PhantomData,
    }
}

#[cfg(debug_assertions)]
impl Drop for HeldLock {
    fn drop(&mut self) {
        let _ = HELD.try_with(|held| {
            let mut held = held.borrow_mut();
            if let Ok(at) = held.binary_search(&self.lock) {
                held.remove(at);
            }
        });
    }
}

/// Runs `work` as if on another thread: locks that this thread holds are ignored. For simulations that run the steps of
/// several threads on one thread.
#[cfg(any(test, feature = "testing"))]
pub fn simulate_other_thread<R>(work: impl FnOnce() -> R) -> R {
    #[cfg(debug_assertions)]
    let held = HELD.take();
    let result = work();
    #[cfg(debug_assertions)]
    HELD.set(held);
    result
}

/// A mutex with a rank in the lock order.
#[derive(Debug)]
pub struct OrderedMutex<T> {
    #[cfg(debug_assertions)]
    rank: LockRank,
    mutex: Mutex<T>,
}

/// Access to the content of a locked [`OrderedMutex`]. Unlocks when dropped.
pub struct OrderedGuard<'a, T> {
    content: MutexGuard<'a, T>,
    _held: HeldLock,
}

impl<T> OrderedMutex<T> {
    pub fn new(rank: LockRank, content: T) -> OrderedMutex<T> {
        #[cfg(not(debug_assertions))]
        let _ = rank;
        OrderedMutex {
            #[cfg(debug_assertions)]
            rank,
            mutex: Mutex::new(content),
        }
    }

    #[inline(always)]
    pub fn lock(&self) -> OrderedGuard<'_, T> {
        #[cfg(debug_assertions)]
        check(self.rank, 0);
        self.guard(self.mutex.lock())
    }

    /// Locks without waiting. Returns `None` if the mutex is locked.
    #[inline]
    pub fn try_lock(&self) -> Option<OrderedGuard<'_, T>> {
        self.mutex.try_lock().map(|content| self.guard(content))
    }

    #[inline(always)]
    fn guard<'a>(&'a self, content: MutexGuard<'a, T>) -> OrderedGuard<'a, T> {
        #[cfg(debug_assertions)]
        let held = mark_held(self.rank, 0);
        #[cfg(not(debug_assertions))]
        let held = HeldLock { _thread: PhantomData };
        OrderedGuard { content, _held: held }
    }
}

/// A read-write lock with a rank in the lock order. It contains no data.
#[derive(Debug)]
pub struct OrderedRwLock {
    rank: LockRank,
    lock: RwLock<()>,
}

/// A locked [`OrderedRwLock`]. Unlocks when dropped.
#[must_use]
pub struct OrderedRwGuard<G> {
    _guard: G,
    _held: HeldLock,
}

impl OrderedRwLock {
    pub fn new(rank: LockRank) -> OrderedRwLock {
        OrderedRwLock { rank, lock: RwLock::new(()) }
    }

    pub fn lock_shared(&self) -> OrderedRwGuard<RwLockReadGuard<'_, ()>> {
        check(self.rank, 0);
        OrderedRwGuard { _guard: self.lock.read(), _held: mark_held(self.rank, 0) }
    }

    pub fn lock_exclusive(&self) -> OrderedRwGuard<RwLockWriteGuard<'_, ()>> {
        check(self.rank, 0);
        OrderedRwGuard { _guard: self.lock.write(), _held: mark_held(self.rank, 0) }
    }
}

impl<T> Deref for OrderedGuard<'_, T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        &self.content
    }
}

impl<T> DerefMut for OrderedGuard<'_, T> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut T {
        &mut self.content
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    fn panics(work: impl FnOnce()) -> bool {
        catch_unwind(AssertUnwindSafe(work)).is_err()
    }

    #[test]
    fn a_lock_out_of_order_panics_instead_of_waiting() {
        let checkpointer = OrderedMutex::new(LockRank::Checkpointer, 1);
        let state = OrderedMutex::new(LockRank::ServiceState, 2);
        let held = state.lock();
        assert!(panics(|| drop(checkpointer.lock())), "a later lock is held");
        assert!(panics(|| drop(state.lock())), "the same lock is held");
        assert!(checkpointer.try_lock().is_some(), "an attempt does not wait");
        drop(held);
        let sum = *checkpointer.lock() + *state.lock();
        assert_eq!(sum, 3);
        HELD.with(|held| assert!(held.borrow().is_empty()));
    }

    #[test]
    fn slots_need_ascending_order_without_the_exclusive_global_lock() {
        let first = mark_held(LockRank::Slot, 100);
        assert!(!panics(|| check(LockRank::Slot, 200)));
        assert!(panics(|| check(LockRank::Slot, 100)));
        let second = mark_held(LockRank::Slot, 50);
        drop(first);
        assert!(!panics(|| check(LockRank::Slot, 60)) && panics(|| check(LockRank::Slot, 40)));
        drop(second);
        let _global = mark_held(LockRank::GlobalLock, EXCLUSIVE);
        let _slot = mark_held(LockRank::Slot, 100);
        assert!(!panics(|| check(LockRank::Slot, 40)));
        assert!(panics(|| check(LockRank::GlobalLock, 0)));
    }
}

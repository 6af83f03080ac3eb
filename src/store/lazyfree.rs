//! Frees large values in a background thread, as the lazyfree threads of Redis do. So no client waits while much memory
//! is freed.
//!
//! The thread runs in short time slices. If a type consists of many allocations, its destructor calls [`yield_if_due`]
//! repeatedly while it frees them.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};

use super::db::Db;
use super::entry::Entry;
use super::entry_table::CURSOR_END;
use super::stored_entry::RemovedEntry;
use crate::base::hash::KeyHasher;
use crate::base::memory;
use crate::base::time_slice::TimeSlice;

/// Entries of at least this many bytes are always freed in the background.
const LARGE_ENTRY_BYTES: usize = 64 << 10;
/// Collections with more items than this are freed in the background if lazy freeing was requested, for example by
/// UNLINK.
const LAZYFREE_ITEMS_MIN: usize = 64;

/// If databases have more keys than this in total, they are freed in the background.
const SYNC_FREE_KEYS_MAX: usize = 1000;

/// Size of the queue above which callers free garbage themselves, if they can free it quickly. So clients cannot make
/// garbage faster than the server frees it.
const BACKLOG_BYTES_MAX: u64 = 32 << 20;
/// Garbage of at most this size is freed within a few milliseconds. The same is true for a string of any size.
const QUICK_FREE_BYTES_MAX: usize = 4 << 20;

thread_local! {
    /// The time slice of the lazyfree thread. `None` in all other threads.
    static FREEING: Cell<Option<TimeSlice>> = const { Cell::new(None) };
}

/// An object that must be freed and that no other thread can access.
pub type Garbage = Box<dyn Send>;

/// The objects that the lazyfree thread must free.
#[derive(Default)]
pub struct LazyFreeQueue {
    queue: Mutex<FreeQueueState>,
    not_empty: Condvar,
    /// Total size of the entries that are queued and not yet freed.
    pending_bytes: AtomicU64,
}

#[derive(Default)]
struct FreeQueueState {
    /// Each object with its size in bytes, or 0 if the size is not counted.
    garbage: Vec<(Garbage, u64)>,
    /// Number of objects that the thread took from `garbage` and has not freed yet.
    in_progress: usize,
    /// Number of objects freed since the start of the process or the last CONFIG RESETSTAT.
    freed_count: u64,
}

/// The only queue of the process.
pub static LAZYFREE_QUEUE: std::sync::LazyLock<LazyFreeQueue> = std::sync::LazyLock::new(LazyFreeQueue::default);

/// Frees an entry that was removed from its table. If it is queued for the background thread, returns its size in
/// bytes. If it is freed at once, returns 0.
#[inline]
pub fn free_entry(entry: impl Into<Option<RemovedEntry>>) -> usize {
    entry.into().map_or(0, |RemovedEntry(entry)| if is_large_entry(&entry) { queue_entry(entry) } else { 0 })
}

/// Like [`free_entry`], for commands that request lazy freeing. Also frees smaller collections in the background, if
/// they have more than 64 items.
pub fn free_entry_lazily(RemovedEntry(entry): RemovedEntry) {
    if is_large_entry(&entry) || entry.view().large_len() > LAZYFREE_ITEMS_MIN {
        queue_entry(entry);
    }
}

/// Yields the processor if the lazyfree thread has used up its time slice. Does nothing in other threads. Destructors
/// of large objects call this regularly. The lazyfree thread must not hold a lock during the call.
#[inline]
pub fn yield_if_due() {
    if let Some(mut time_slice) = FREEING.get() {
        time_slice.yield_if_due();
        FREEING.set(Some(time_slice));
    }
}

#[inline]
fn is_large_entry(entry: &Entry) -> bool {
    entry.view().memory_bytes() >= LARGE_ENTRY_BYTES
}

/// Returns true if freeing the databases may take long, so that it must be done in the background.
pub fn is_slow_to_free(databases: &[Db], hasher: &KeyHasher) -> bool {
    if databases.iter().map(Db::len).sum::<usize>() > SYNC_FREE_KEYS_MAX {
        return true;
    }
    let (mut bytes, mut arrays) = (0, 0);
    for db in databases {
        let mut cursor = 0;
        arrays += db.table().memory_bytes();
        while !db.is_empty() && cursor < CURSOR_END {
            cursor = db.table().scan(cursor as u32, hasher, |entry| bytes += entry.memory_bytes());
        }
    }
    bytes + arrays >= LARGE_ENTRY_BYTES
}

#[cold]
fn queue_entry(entry: Entry) -> usize {
    let (bytes, is_string) = (entry.view().memory_bytes(), entry.view().is_string());
    LAZYFREE_QUEUE.push_unless_behind(Box::new(entry), bytes, is_string)
}

/// Garbage with a function that is called after the garbage was freed.
struct NotifyOnFree<F: FnOnce()> {
    garbage: Option<Garbage>,
    on_freed: Option<F>,
}

impl<F: FnOnce()> Drop for NotifyOnFree<F> {
    fn drop(&mut self) {
        drop(self.garbage.take());
        if let Some(on_freed) = self.on_freed.take() {
            on_freed();
        }
    }
}

impl LazyFreeQueue {
    pub fn push(&self, garbage: Garbage) {
        self.enqueue(garbage, 0);
    }

    /// Queues garbage of a known size. Its bytes then count as pending, so they cause no eviction. May free the garbage
    /// at once instead.
    pub fn push_sized(&self, garbage: Garbage, bytes: usize) {
        self.push_unless_behind(garbage, bytes, false);
    }

    /// Returns the number of queued bytes: 0 if the garbage was freed at once.
    fn push_unless_behind(&self, garbage: Garbage, bytes: usize, is_one_allocation: bool) -> usize {
        if self.pending_bytes() > BACKLOG_BYTES_MAX && (is_one_allocation || bytes <= QUICK_FREE_BYTES_MAX) {
            return 0;
        }
        self.enqueue(garbage, bytes as u64);
        bytes
    }

    /// Queues garbage. The lazyfree thread calls `on_freed` after it has freed the garbage.
    pub fn push_with_callback(&self, garbage: Garbage, on_freed: impl FnOnce() + Send + 'static) {
        self.push(Box::new(NotifyOnFree { garbage: Some(garbage), on_freed: Some(on_freed) }));
    }

    fn enqueue(&self, garbage: Garbage, bytes: u64) {
        // No client waits for a background job, and a job must free its memory on its own thread.
        if memory::is_in_background_job() {
            return drop(garbage);
        }
        self.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.queue.lock().garbage.push((garbage, bytes));
        self.not_empty.notify_one();
    }

    /// Frees the queued objects in an endless loop. Needs its own thread.
    pub fn run(&self) -> ! {
        FREEING.set(Some(TimeSlice::start()));
        loop {
            let batch = {
                let mut queue = self.queue.lock();
                while queue.garbage.is_empty() {
                    self.not_empty.wait(&mut queue);
                }
                queue.in_progress = queue.garbage.len();
                std::mem::take(&mut queue.garbage)
            };
            for (item, bytes) in batch {
                // After a panic in one destructor the other objects are still freed. The panic hook has logged the
                // panic.
                let _ = catch_unwind(AssertUnwindSafe(|| drop(item)));
                yield_if_due();
                self.pending_bytes.fetch_sub(bytes, Ordering::Relaxed);
                let mut queue = self.queue.lock();
                queue.in_progress -= 1;
                queue.freed_count += 1;
            }
        }
    }

    /// Returns the size of the queued entries that are not yet freed, in bytes.
    #[inline]
    pub fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(Ordering::Relaxed)
    }

    pub fn pending_count(&self) -> usize {
        let queue = self.queue.lock();
        queue.garbage.len() + queue.in_progress
    }

    pub fn freed_count(&self) -> u64 {
        self.queue.lock().freed_count
    }

    pub fn reset_freed_count(&self) {
        self.queue.lock().freed_count = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_is_behind_takes_only_garbage_that_is_slow_to_free() {
        let queue = LazyFreeQueue::default();
        (0..1000).for_each(|_| queue.push_sized(Box::new(()), 1 << 20));
        assert_eq!(queue.pending_bytes(), BACKLOG_BYTES_MAX + (1 << 20));
        assert_eq!(queue.push_unless_behind(Box::new(()), 100 << 20, true), 0);
        assert_eq!(queue.push_unless_behind(Box::new(()), 100 << 20, false), 100 << 20);
    }
}

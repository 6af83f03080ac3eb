//! Counts allocated memory.
//!
//! [`CountingAllocator`] counts each allocation exactly and at once, because the memory limit needs an exact value. The
//! counters of jemalloc lag behind, because its threads cache memory. Each thread has its own counter, so counting
//! costs one load and one store. The memory in use is the sum of all counters. Values that jemalloc does not report are
//! zero: the server only displays them.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use tikv_jemallocator::Jemalloc;

use tikv_jemalloc_ctl::{Access, AsName, arenas, epoch, stats, stats_print, version};

use super::time_slice;

/// Largest allocation that is rounded up to a size class. Larger allocations are rounded up to whole pages.
const SIZE_CLASS_MAX: usize = 16 << 10;
const PAGE_BYTES: usize = 4096;

/// Returns the bytes that the allocator uses for an allocation of `size` bytes.
#[inline]
pub fn size_class(size: usize) -> usize {
    if size <= SIZE_CLASS_MAX { round_up_size(size) } else { size.next_multiple_of(PAGE_BYTES) }
}

/// Rounds `size` up to the next size class. Classes of at most 128 bytes are multiples of 16. Above that, there are
/// four classes per power of two: 160, 192, 224, 256, 320 and so on. A buffer that grows by these steps is copied only
/// a few times.
#[inline]
pub fn round_up_size(size: usize) -> usize {
    if size <= 128 {
        size.next_multiple_of(16).max(16)
    } else {
        let step = 1usize << ((size - 1).ilog2() - 2);
        size.next_multiple_of(step)
    }
}

/// Number of counters. Each thread gets its own counter while there are free ones.
const COUNTER_COUNT: usize = 128;
/// Counter of all threads that found no free counter.
const SHARED_COUNTER: usize = COUNTER_COUNT - 1;
/// Counter of all memory that background work allocates.
const BACKGROUND_COUNTER: usize = COUNTER_COUNT - 2;
const NO_COUNTER: usize = usize::MAX;

/// The counter of one thread, in bytes, on its own cache line. It may be negative, because a thread may free memory
/// that another thread allocated.
#[repr(align(128))]
struct ThreadCounter(AtomicI64);

static THREAD_COUNTERS: [ThreadCounter; COUNTER_COUNT] = [const { ThreadCounter(AtomicI64::new(0)) }; COUNTER_COUNT];
static COUNTERS_ASSIGNED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static COUNTER_INDEX: Cell<usize> = const { Cell::new(NO_COUNTER) };
}

#[inline]
fn thread_counter() -> usize {
    COUNTER_INDEX.with(|cell| match cell.get() {
        NO_COUNTER => {
            let index = COUNTERS_ASSIGNED.fetch_add(1, Ordering::Relaxed);
            let index = if index < BACKGROUND_COUNTER { index } else { SHARED_COUNTER };
            cell.set(index);
            index
        }
        index => index,
    })
}

#[inline]
fn add_to_counter(bytes: i64) {
    let index = thread_counter();
    let counter = &THREAD_COUNTERS[index].0;
    if index < BACKGROUND_COUNTER {
        counter.store(counter.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
    } else {
        counter.fetch_add(bytes, Ordering::Relaxed);
    }
}

fn counter_bytes(index: usize) -> i64 {
    THREAD_COUNTERS[index].0.load(Ordering::Relaxed)
}

/// Returns the bytes that the process has allocated and not freed, without those of background work. Costs a few
/// nanoseconds per thread.
pub fn used_bytes() -> u64 {
    let seen = COUNTERS_ASSIGNED.load(Ordering::Relaxed).min(BACKGROUND_COUNTER);
    let sum: i64 = (0..seen).map(counter_bytes).sum();
    (sum + counter_bytes(SHARED_COUNTER)).max(0) as u64
}

/// Returns the bytes that background work has allocated and not freed.
pub fn background_bytes() -> u64 {
    counter_bytes(BACKGROUND_COUNTER).max(0) as u64
}

/// Counts this thread's allocations as background memory from now on. For threads that hold only temporary buffers,
/// which must not count against the limit of the data set.
pub fn use_background_counter() {
    COUNTER_INDEX.with(|cell| cell.set(BACKGROUND_COUNTER));
}

/// Runs `work` and counts its allocations as background memory. Use this if a background thread will free the memory
/// (see [`use_background_counter`]). Then allocating and freeing change the same counter.
pub fn count_as_background<R>(work: impl FnOnce() -> R) -> R {
    /// Restores the thread's counter, also after a panic.
    struct Restore(usize);
    impl Drop for Restore {
        fn drop(&mut self) {
            COUNTER_INDEX.set(self.0);
        }
    }
    let _restore = Restore(COUNTER_INDEX.replace(BACKGROUND_COUNTER));
    work()
}

/// Counts all present background memory as used memory. Call this while no background work runs, after a normal
/// thread has freed memory of background threads. Otherwise [`used_bytes`] would stay too low by this amount.
pub fn reset_background_counter() {
    let bytes = THREAD_COUNTERS[BACKGROUND_COUNTER].0.swap(0, Ordering::Relaxed);
    THREAD_COUNTERS[SHARED_COUNTER].0.fetch_add(bytes, Ordering::Relaxed);
}

/// Returns the bytes that this thread has allocated minus those that it has freed. Only differences are meaningful.
#[inline]
pub fn thread_bytes() -> i64 {
    THREAD_COUNTERS[thread_counter()].0.load(Ordering::Relaxed)
}

/// Names that [`read_mallctl`] accepts. Each value must have the type `usize`.
const MALLCTL_NAMES: &[&[u8]] = &[b"arenas.page\0", b"arenas.quantum\0", b"arenas.tcache_max\0"];

/// Returns the mallctl value `name` of jemalloc, or `None` if the name is not in the list.
pub fn read_mallctl(name: &[u8]) -> Option<u64> {
    let name = MALLCTL_NAMES.iter().find(|known| known.strip_suffix(b"\0") == Some(name))?;
    // SAFETY: the name ends with a zero byte, and the value is as wide as an address.
    let number: usize = unsafe { tikv_jemalloc_ctl::raw::read(name) }.ok()?;
    Some(number as u64)
}

/// Returns the freed memory in this thread's jemalloc cache to the allocator.
pub fn flush_thread_cache() {
    let nothing = std::ptr::null_mut;
    // SAFETY: the name ends with a zero byte, and the action has no input or output value.
    unsafe { tikv_jemalloc_sys::mallctl(c"thread.tcache.flush".as_ptr(), nothing(), nothing().cast(), nothing(), 0) };
}

/// The global allocator: jemalloc with exact counters.
pub struct CountingAllocator;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: all memory comes from jemalloc and returns to it, and jemalloc fulfils the contract. Counting does not touch
// that memory and allocates nothing.
unsafe impl GlobalAlloc for CountingAllocator {
    // SAFETY: the caller fulfils the contract of the trait.
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        add_to_counter(size_class(layout.size()) as i64);
        // SAFETY: the arguments are passed on unchanged.
        unsafe { Jemalloc.alloc(layout) }
    }

    // SAFETY: the caller fulfils the contract of the trait.
    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        add_to_counter(size_class(layout.size()) as i64);
        // SAFETY: the arguments are passed on unchanged.
        unsafe { Jemalloc.alloc_zeroed(layout) }
    }

    // SAFETY: the caller fulfils the contract of the trait.
    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        add_to_counter(-(size_class(layout.size()) as i64));
        // SAFETY: the arguments are passed on unchanged.
        unsafe { Jemalloc.dealloc(pointer, layout) }
    }

    // SAFETY: the caller fulfils the contract of the trait.
    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        add_to_counter(size_class(size) as i64 - size_class(layout.size()) as i64);
        // SAFETY: the arguments are passed on unchanged.
        unsafe { Jemalloc.realloc(pointer, layout, size) }
    }
}

/// Turns the background threads of the allocator on or off. These threads return unused memory to the system, and use
/// short time slices. If they are off, the threads that allocate and free memory do this work.
pub fn set_background_purging(on: bool) -> Result<(), String> {
    // The allocator's threads inherit the time slice of the thread that starts them.
    let starter = std::thread::spawn(move || {
        time_slice::use_short_slices().map_err(|error| error.to_string())?;
        tikv_jemalloc_ctl::background_thread::write(on).map_err(|error| error.to_string())
    });
    starter.join().unwrap_or_else(|_| Err("the thread that starts them panicked".into()))
}

/// Returns the allocated bytes according to jemalloc's own counters. Takes microseconds, because jemalloc adds them up.
fn allocated_bytes() -> u64 {
    // Errors are ignored. If jemalloc was built without statistics, the result is 0.
    let _ = epoch::advance();
    stats::allocated::read().unwrap_or(0) as u64
}

/// Memory according to the allocator's own counters, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AllocatorStats {
    /// Allocated and not freed.
    pub allocated_bytes: u64,
    /// In pages that contain at least one allocation.
    pub active_bytes: u64,
    /// Mapped and, as far as the allocator knows, in physical memory.
    pub resident_bytes: u64,
}

pub fn allocator_stats() -> AllocatorStats {
    AllocatorStats {
        allocated_bytes: allocated_bytes(),
        active_bytes: stats::active::read().unwrap_or(0) as u64,
        resident_bytes: stats::resident::read().unwrap_or(0) as u64,
    }
}

/// Returns the allocator's name and version, such as `jemalloc-5.3.0`.
pub fn allocator_name() -> String {
    let full = version::read().unwrap_or("unknown");
    format!("jemalloc-{}", full.split('-').next().unwrap_or_default())
}

/// Returns the statistics of jemalloc as text.
pub fn allocator_report() -> String {
    let mut report = Vec::new();
    match stats_print::stats_print(&mut report, stats_print::Options::default()) {
        Ok(()) => String::from_utf8_lossy(&report).into_owned(),
        Err(error) => format!("The allocator has no statistics: {error}\n"),
    }
}

/// Returns unused pages of the allocator to the system.
pub fn purge_allocator() -> Result<(), String> {
    let count: u32 = arenas::narenas::read().map_err(|error| error.to_string())?;
    for index in 0..count {
        let name = format!("arena.{index}.dirty_decay_ms\0");
        let name = name.as_str().name();
        // Setting the decay time to zero purges the arena at once. Arenas that were never used have no decay time.
        let Ok(before) = Access::<isize>::update(name, 0) else { continue };
        Access::<isize>::write(name, before).map_err(|error| error.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_classes_agree_with_jemalloc() {
        let classes =
            [(1, 16), (16, 16), (17, 32), (128, 128), (129, 160), (160, 160), (161, 192), (257, 320), (1025, 1280)];
        for (size, class) in classes {
            assert_eq!(size_class(size), class, "{size}");
        }
        // For 1 to 8 bytes jemalloc uses 8 bytes, not 16. Such allocations are too rare for a special case.
        for size in (9..40_000).chain([100_000, 1 << 20, (1 << 20) + 1, 100 << 20, (100 << 20) + 1]) {
            // SAFETY: the size is not zero, and nothing is allocated.
            let allocated = unsafe { tikv_jemalloc_sys::nallocx(size, 0) };
            assert_eq!(size_class(size), allocated, "{size}");
        }
    }

    #[test]
    fn memory_is_counted_exactly() {
        let before = thread_bytes();
        let mut kept = Vec::<u8>::with_capacity(100);
        assert_eq!(thread_bytes() - before, 112);
        kept.reserve_exact(1025);
        assert_eq!(thread_bytes() - before, 1280);
        assert!(used_bytes() > 1280);
        let freed_elsewhere = std::thread::spawn(move || {
            let before = thread_bytes();
            drop(kept);
            thread_bytes() - before
        });
        assert_eq!(freed_elsewhere.join().unwrap(), -1280);
        let background = std::thread::spawn(|| {
            use_background_counter();
            // Other tests change and reset this counter at the same time.
            (0..100).any(|_| {
                let before = counter_bytes(BACKGROUND_COUNTER);
                let _kept = std::hint::black_box(Vec::<u8>::with_capacity(1 << 20));
                counter_bytes(BACKGROUND_COUNTER) - before >= 1 << 20
            })
        });
        assert!(background.join().unwrap());
        let before = thread_bytes();
        let kept = count_as_background(|| Vec::<u8>::with_capacity(1 << 20));
        assert_eq!(thread_bytes(), before);
        count_as_background(|| drop(kept));
        assert_eq!(thread_bytes(), before);
    }

    #[test]
    fn the_allocator_reports_its_values() {
        assert!(allocator_name().starts_with("jemalloc-5."));
        assert!(allocator_stats().resident_bytes > 0);
        assert!(allocator_report().contains("jemalloc"));
        assert_eq!(purge_allocator(), Ok(()));
    }
}

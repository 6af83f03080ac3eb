//! Counts allocated memory.
//!
//! [`CountingAllocator`] counts each allocation exactly and at once, because the memory limit needs an exact value. The
//! counters of jemalloc lag behind, because its threads cache memory. Each thread has its own counter, so counting
//! costs one load and one store. The sum of all counters is the exact total, whichever thread frees an allocation.
//!
//! The memory limit must ignore the buffers of background jobs. So [`used_bytes`] subtracts two amounts from the total:
//! the growth of each thread during [`run_job`], and the value of each [`Gauge`]. An amount disappears when its job
//! ends or its gauge is dropped. So counting errors cannot accumulate.
//!
//! Values that jemalloc does not report are zero: the server only displays them.
//!
//! The allocator uses no huge pages. They save little CPU time, and the first access to a page waits until 2 MB are
//! zeroed.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::CStr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};

use tikv_jemallocator::Jemalloc;

use tikv_jemalloc_ctl::{epoch, stats, stats_print, version};

use super::{resident, time_slice};

/// Largest allocation that is rounded up to a size class.
const SIZE_CLASS_MAX: usize = 16 << 10;
/// Larger allocations are rounded up to a multiple of this size. It does not depend on the size of a memory page.
const LARGE_STEP_BYTES: usize = 4096;

/// Returns the bytes that the allocator uses for an allocation of `size` bytes.
#[inline]
pub fn size_class(size: usize) -> usize {
    if size <= SIZE_CLASS_MAX { round_up_size(size) } else { size.next_multiple_of(LARGE_STEP_BYTES) }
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

/// Number of counters. Each living thread has its own counter while there are free ones.
const COUNTER_COUNT: usize = 512;
/// Counter of all threads that have no counter of their own.
const SHARED_COUNTER: usize = 0;
const NO_COUNTER: usize = usize::MAX;
/// Value of `job_start_bytes` while the thread runs no job.
const NO_JOB: i64 = i64::MAX;

/// The counter of one thread, on its own cache line. When the thread ends, the next thread continues from its value.
#[repr(align(128))]
struct ThreadCounter {
    /// Allocated minus freed bytes. It may be negative, because a thread may free memory that another thread allocated.
    bytes: AtomicI64,
    /// Value of `bytes` when the running job began. Everything above it belongs to the job.
    job_start_bytes: AtomicI64,
    is_taken: AtomicBool,
}

static THREAD_COUNTERS: [ThreadCounter; COUNTER_COUNT] = [const {
    ThreadCounter {
        bytes: AtomicI64::new(0),
        job_start_bytes: AtomicI64::new(NO_JOB),
        is_taken: AtomicBool::new(false),
    }
}; COUNTER_COUNT];
/// Highest index of a counter that was ever taken.
static LAST_COUNTER: AtomicUsize = AtomicUsize::new(SHARED_COUNTER);
/// Sum of all gauges.
static GAUGE_BYTES: AtomicI64 = AtomicI64::new(0);
/// Part of the total that [`count_mapping`] has added.
static MAPPED_BYTES: AtomicI64 = AtomicI64::new(0);

thread_local! {
    static COUNTER_INDEX: Cell<usize> = const { Cell::new(NO_COUNTER) };
    static IS_IN_COMMAND: Cell<bool> = const { Cell::new(false) };
    static COUNTER_RELEASE: CounterRelease = const { CounterRelease };
    /// Sum of the bytes that this thread has added to gauges in [`Gauge::measure`].
    static MEASURED_BYTES: Cell<i64> = const { Cell::new(0) };
}

/// Guard that releases the counter of a thread when the thread ends.
struct CounterRelease;

impl Drop for CounterRelease {
    fn drop(&mut self) {
        THREAD_COUNTERS[COUNTER_INDEX.replace(SHARED_COUNTER)].is_taken.store(false, Ordering::Release);
    }
}

/// Returns a small number for this thread. Living threads have different numbers, unless there are very many.
#[inline]
pub fn thread_index() -> usize {
    match COUNTER_INDEX.get() {
        NO_COUNTER => take_counter(),
        index => index,
    }
}

#[cold]
fn take_counter() -> usize {
    // The registration of the guard may allocate. It fails if the thread is ending.
    COUNTER_INDEX.set(SHARED_COUNTER);
    if COUNTER_RELEASE.try_with(|_| ()).is_ok()
        && let Some(index) = (SHARED_COUNTER + 1..COUNTER_COUNT)
            .find(|index| !THREAD_COUNTERS[*index].is_taken.swap(true, Ordering::Acquire))
    {
        LAST_COUNTER.fetch_max(index, Ordering::Relaxed);
        COUNTER_INDEX.set(index);
    }
    COUNTER_INDEX.get()
}

#[inline]
fn add_to_counter(bytes: i64) {
    let index = thread_index();
    let counter = &THREAD_COUNTERS[index].bytes;
    if index == SHARED_COUNTER {
        counter.fetch_add(bytes, Ordering::Relaxed);
    } else {
        counter.store(counter.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
    }
}

#[inline(always)]
fn count_allocation(size: usize) {
    if size >= resident::LARGE_BYTES {
        resident::before_growth(size as u64);
    }
    add_to_counter(size_class(size) as i64);
}

/// Counts anonymous memory that does not come from the allocator. `bytes` is negative if the memory is unmapped.
pub fn count_mapping(bytes: i64) {
    MAPPED_BYTES.fetch_add(bytes, Ordering::Relaxed);
    add_to_counter(bytes);
}

/// Returns the total, and the part of it that running jobs own.
///
/// A job can begin or end during the call, and pass its memory to a gauge. So jobs and gauges are read twice.
/// The larger amount counts, because the smaller one could cause evictions.
fn total_and_job_bytes() -> (i64, i64) {
    let (mut total, mut owned, gauge_bytes) = (0, 0, GAUGE_BYTES.load(Ordering::Acquire).max(0));
    for counter in &THREAD_COUNTERS[..=LAST_COUNTER.load(Ordering::Relaxed)] {
        let start_bytes = counter.job_start_bytes.load(Ordering::Acquire);
        let bytes = counter.bytes.load(Ordering::Acquire);
        total += bytes;
        owned += bytes - bytes.min(start_bytes).min(counter.job_start_bytes.load(Ordering::Acquire));
    }
    (total, owned + gauge_bytes.max(GAUGE_BYTES.load(Ordering::Relaxed)))
}

/// Returns the bytes that the process has allocated and not freed, without those of running jobs. Costs a few
/// nanoseconds per thread.
pub fn used_bytes() -> u64 {
    let (total, owned) = total_and_job_bytes();
    (total - owned).max(0) as u64
}

/// Returns the bytes that running jobs own.
pub fn background_bytes() -> u64 {
    total_and_job_bytes().1 as u64
}

/// Runs a background job. Until it ends, [`used_bytes`] ignores the memory that it has allocated on this thread.
/// Memory that the job leaves behind counts afterwards.
///
/// The job should free its buffers on this thread. Otherwise [`used_bytes`] is too low until the job ends.
pub fn run_job<R>(job: impl FnOnce() -> R) -> R {
    /// Ends the job, also after a panic.
    struct JobEnd(&'static ThreadCounter);
    impl Drop for JobEnd {
        fn drop(&mut self) {
            self.0.job_start_bytes.store(NO_JOB, Ordering::Release);
        }
    }
    let index = thread_index();
    if index == SHARED_COUNTER || is_in_job() {
        return job();
    }
    let counter = &THREAD_COUNTERS[index];
    counter.job_start_bytes.store(counter.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
    let _end = JobEnd(counter);
    job()
}

/// Pauses the job of this thread during `work`, so that the memory that `work` allocates counts at once. The earlier
/// memory of the job counts too until `work` ends. The new memory does not count for [`thread_bytes`].
pub fn run_outside_job<R>(work: impl FnOnce() -> R) -> R {
    if !is_in_job() {
        return work();
    }
    let counter = &THREAD_COUNTERS[thread_index()];
    let job_bytes = counter.bytes.load(Ordering::Relaxed) - counter.job_start_bytes.swap(NO_JOB, Ordering::Release);
    let (before, result) = (thread_bytes(), work());
    let kept_bytes = thread_bytes() - before;
    MEASURED_BYTES.set(MEASURED_BYTES.get() + kept_bytes);
    counter.job_start_bytes.store(counter.bytes.load(Ordering::Relaxed) - job_bytes, Ordering::Release);
    result
}

/// Like [`run_job`], for a command whose client waits.
#[inline]
pub fn run_command_job<R>(job: impl FnOnce() -> R) -> R {
    /// Restores the flag, also after a panic.
    struct CommandEnd(bool);
    impl Drop for CommandEnd {
        fn drop(&mut self) {
            IS_IN_COMMAND.set(self.0);
        }
    }
    let _end = CommandEnd(IS_IN_COMMAND.replace(true));
    run_job(job)
}

/// Returns true if this thread is in a job for which no command waits.
pub fn is_in_background_job() -> bool {
    is_in_job() && !IS_IN_COMMAND.get()
}

/// Returns true if this thread is in [`run_job`].
pub fn is_in_job() -> bool {
    THREAD_COUNTERS[thread_index()].job_start_bytes.load(Ordering::Relaxed) != NO_JOB
}

/// Returns the bytes that this thread has allocated minus those that it has freed. Only differences are meaningful.
#[inline]
pub fn thread_bytes() -> i64 {
    THREAD_COUNTERS[thread_index()].bytes.load(Ordering::Relaxed) - MEASURED_BYTES.get()
}

/// Size of background memory that belongs to no single thread. [`used_bytes`] ignores this many bytes until the gauge
/// is dropped.
#[derive(Debug, Default)]
pub struct Gauge {
    bytes: AtomicI64,
}

impl Gauge {
    pub fn set(&mut self, bytes: u64) {
        self.add(bytes as i64 - self.bytes.load(Ordering::Relaxed));
    }

    /// Runs `work`, and adds the allocated minus the freed bytes to the gauge. These bytes count neither for
    /// [`thread_bytes`] nor for the job of this thread.
    pub fn measure<R>(&self, work: impl FnOnce() -> R) -> R {
        // Run `work` as a job, so that `used_bytes` ignores its allocations at once.
        run_job(|| {
            let before = thread_bytes();
            let result = work();
            let bytes = thread_bytes() - before;
            if bytes != 0 {
                self.add(bytes);
                MEASURED_BYTES.set(MEASURED_BYTES.get() + bytes);
                if is_in_job() {
                    THREAD_COUNTERS[thread_index()].job_start_bytes.fetch_add(bytes, Ordering::Release);
                }
            }
            result
        })
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed).max(0) as u64
    }

    fn add(&self, bytes: i64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        GAUGE_BYTES.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for Gauge {
    fn drop(&mut self) {
        self.set(0);
    }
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
    // The action fails only for a thread without a cache.
    let _ = run_allocator_action(c"thread.tcache.flush");
}

fn run_allocator_action(name: &CStr) -> Result<(), String> {
    let nothing = std::ptr::null_mut;
    // SAFETY: the name ends with a zero byte, and an action has no input or output value.
    match unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), nothing(), nothing().cast(), nothing(), 0) } {
        0 => Ok(()),
        code => Err(std::io::Error::from_raw_os_error(code).to_string()),
    }
}

/// The global allocator: jemalloc with exact counters.
pub struct CountingAllocator;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: all memory comes from jemalloc and returns to it, and jemalloc fulfils the contract. Counting does not touch
// that memory. Before a large allocation, a check makes small ones. These start no further check.
unsafe impl GlobalAlloc for CountingAllocator {
    // SAFETY: the caller fulfils the contract of the trait.
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocation(layout.size());
        // SAFETY: the arguments are passed on unchanged.
        unsafe { Jemalloc.alloc(layout) }
    }

    // SAFETY: the caller fulfils the contract of the trait.
    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count_allocation(layout.size());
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
        if size >= layout.size() + resident::LARGE_BYTES {
            resident::before_growth((size - layout.size()) as u64);
        }
        // SAFETY: the arguments are passed on unchanged.
        unsafe {
            match layout.size() {
                ..resident::HUGE_BYTES => Jemalloc.realloc(pointer, layout, size),
                _ => resident::reallocate_huge(pointer, layout, size),
            }
        }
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

/// Memory according to the allocator's own counters, in bytes. Includes the memory of [`count_mapping`].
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
    let mapped_bytes = MAPPED_BYTES.load(Ordering::Relaxed) as u64;
    AllocatorStats {
        allocated_bytes: allocated_bytes() + mapped_bytes,
        active_bytes: stats::active::read().unwrap_or(0) as u64 + mapped_bytes,
        resident_bytes: stats::resident::read().unwrap_or(0) as u64 + mapped_bytes,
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
    // The number 4096 stands for all arenas.
    run_allocator_action(c"arena.4096.purge")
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
    }

    /// Returns the memory of this thread's job.
    fn job_bytes() -> i64 {
        let counter = &THREAD_COUNTERS[thread_index()];
        counter.bytes.load(Ordering::Relaxed).saturating_sub(counter.job_start_bytes.load(Ordering::Relaxed)).max(0)
    }

    #[test]
    fn the_memory_of_a_gauge_is_ignored_from_its_allocation_on() {
        let gauge = Gauge::default();
        let (_buffer, owned) = gauge.measure(|| (std::hint::black_box(Vec::<u8>::with_capacity(1 << 20)), job_bytes()));
        assert_eq!((owned, gauge.bytes(), is_in_job()), (1 << 20, 1 << 20, false));
    }

    #[test]
    fn a_job_owns_its_memory_only_while_it_runs() {
        let kept = run_job(|| {
            let kept = Vec::<u8>::with_capacity(1 << 20);
            let gauge = Gauge::default();
            let shared = gauge.measure(|| Vec::<u8>::with_capacity(1 << 20));
            assert_eq!(run_job(job_bytes), 1 << 20);
            assert_eq!(gauge.bytes(), 1 << 20);
            gauge.measure(|| drop(shared));
            assert_eq!((job_bytes(), gauge.bytes()), (1 << 20, 0));
            assert!(background_bytes() >= 1 << 20);
            kept
        });
        assert_eq!((job_bytes(), is_in_job()), (0, false));
        drop(kept);
        assert!(std::panic::catch_unwind(|| run_job(|| panic!("a test"))).is_err());
        assert!(!is_in_job());
    }

    #[test]
    fn a_job_does_not_own_the_memory_of_its_pause() {
        run_job(|| {
            let _own = std::hint::black_box(Vec::<u8>::with_capacity(1 << 20));
            let _kept = run_outside_job(|| std::hint::black_box(Vec::<u8>::with_capacity(2 << 20)));
            assert_eq!(job_bytes(), 1 << 20);
        });
    }

    #[test]
    fn the_counter_of_an_ended_thread_is_used_again() {
        for _ in 0..2 * COUNTER_COUNT {
            assert_ne!(std::thread::spawn(thread_index).join().unwrap(), SHARED_COUNTER);
        }
    }

    #[test]
    fn the_allocator_reports_its_values() {
        assert!(allocator_name().starts_with("jemalloc-5."));
        assert!(allocator_stats().resident_bytes > 0);
        assert!(allocator_report().contains("jemalloc"));
        assert_eq!(purge_allocator(), Ok(()));
    }
}

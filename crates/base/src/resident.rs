//! Keeps freed memory from filling a container.
//!
//! The allocator keeps freed pages for ten seconds, so that it can use them again without page faults. But an arena
//! cannot use the pages of another one, and small allocations cannot use those of large ones. So near the limit of the
//! process, these pages go back to the system at once.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout};
use std::sync::atomic::{AtomicU64, Ordering};

use tikv_jemallocator::Jemalloc;

use super::{memory, process};

/// Allocations from this size on can cause a check. Smaller ones are slow enough for the periodic check.
pub(super) const LARGE_BYTES: usize = 256 << 10;
/// A buffer from this size on never needs its memory twice when it grows or shrinks.
pub(super) const HUGE_BYTES: usize = 3 << 20;
/// A check runs each time the growth adds up to this part of the limit.
const CHECKS_PER_LIMIT: u64 = 64;
const COPIED_BYTES_PER_STEP: usize = 1 << 20;

static LIMIT_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
/// Sum of the growth since the last check.
static UNCHECKED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Sets the resident memory above which freed pages go back at once, and checks it. Call this regularly.
pub fn keep_below(limit_bytes: u64) {
    LIMIT_BYTES.store(limit_bytes, Ordering::Relaxed);
    check(0);
}

/// Must be called before each allocation of at least [`LARGE_BYTES`], and when a lease grows.
#[cold]
pub(super) fn before_growth(bytes: u64) {
    let unchecked_bytes = UNCHECKED_BYTES.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
    if unchecked_bytes > LIMIT_BYTES.load(Ordering::Relaxed) / CHECKS_PER_LIMIT {
        check(bytes);
    }
}

fn check(new_bytes: u64) {
    UNCHECKED_BYTES.store(0, Ordering::Relaxed);
    if process::resident_memory().anonymous_bytes.saturating_add(new_bytes) > LIMIT_BYTES.load(Ordering::Relaxed) {
        // After an error, the allocator returns the pages later.
        let _ = memory::purge_allocator();
    }
}

/// Like [`GlobalAlloc::realloc`], but returns the old pages to the system while it copies them.
///
/// # Safety
/// The rules of [`GlobalAlloc::realloc`] apply, with [`Jemalloc`] as the allocator.
#[cold]
pub(super) unsafe fn reallocate_huge(old: *mut u8, layout: Layout, size: usize) -> *mut u8 {
    // SAFETY: `old` has `layout.size()` bytes, which only the caller uses. Each range is released after its last use.
    // The size of an allocation is a multiple of the page size, so `xallocx` leaves a size that `dealloc` accepts.
    unsafe {
        if size <= layout.size() {
            let kept_bytes = size.next_multiple_of(process::page_bytes());
            release_pages(old.wrapping_add(kept_bytes), layout.size().saturating_sub(kept_bytes));
            return Jemalloc.realloc(old, layout, size);
        }
        if tikv_jemalloc_sys::xallocx(old.cast(), size, 0, 0) >= size {
            return old;
        }
        let new = Jemalloc.alloc(Layout::from_size_align_unchecked(size, layout.align()));
        if !new.is_null() {
            for start in (0..layout.size()).step_by(COPIED_BYTES_PER_STEP) {
                let bytes = COPIED_BYTES_PER_STEP.min(layout.size() - start);
                new.add(start).copy_from_nonoverlapping(old.add(start), bytes);
                release_pages(old.add(start), bytes);
            }
            Jemalloc.dealloc(old, layout);
        }
        new
    }
}

/// Returns the whole pages of a range to the system. They then read as zeros.
///
/// # Safety
/// The range must be anonymous memory whose content nobody needs.
unsafe fn release_pages(start: *mut u8, bytes: usize) {
    let page_bytes = process::page_bytes();
    let skipped = start.align_offset(page_bytes);
    let whole_bytes = bytes.saturating_sub(skipped) / page_bytes * page_bytes;
    if whole_bytes > 0 {
        // SAFETY: the pages lie within the range. After an error, they only stay in memory.
        unsafe { libc::madvise(start.add(skipped).cast(), whole_bytes, libc::MADV_DONTNEED) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_buffer_keeps_its_content_when_it_grows_and_shrinks() {
        let pattern = |at: usize| (at % 251) as u8;
        let mut buffer: Vec<u8> = (0..HUGE_BYTES + 12_345).map(pattern).collect();
        let mut neighbours = Vec::new();
        for length in [2 * HUGE_BYTES + 1, 5 * HUGE_BYTES + 77, 3 * HUGE_BYTES + 4095, HUGE_BYTES + 1, 100] {
            neighbours.push(Vec::<u8>::with_capacity(buffer.len()));
            buffer.truncate(length);
            buffer.shrink_to_fit();
            buffer.reserve_exact(length - buffer.len());
            buffer.extend((buffer.len()..length).map(pattern));
            assert!(buffer.iter().enumerate().all(|(at, byte)| *byte == pattern(at)), "{length}");
        }
    }
}

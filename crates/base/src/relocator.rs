//! Moves allocations out of sparse slabs of jemalloc, so that these slabs become free.
//!
//! A slab is a few pages with allocations of one size. The new place is in the same arena, and bypasses the cache of the
//! thread. So a move fills a gap in the slab that jemalloc fills next, and needs no new memory.

#![allow(unsafe_code)]

use std::alloc::Layout;
use std::collections::VecDeque;
use std::ffi::{CStr, c_int, c_uint, c_void};
use std::marker::PhantomData;
use std::ptr::{self, NonNull};

use tikv_jemalloc_sys as jemalloc;

use super::memory;

/// Larger allocations have their own pages.
const SLAB_ITEM_BYTES_MAX: usize = 14 << 10;

/// The output of `experimental.utilization.query`. A bin has all slabs of one size class in one arena.
#[repr(C)]
#[derive(Default)]
struct Utilization {
    next_filled_slab: usize,
    slab_free: usize,
    slab_places: usize,
    slab_bytes: usize,
    bin_free: usize,
    bin_places: usize,
}

/// The name of a jemalloc control, as numbers.
struct Control {
    numbers: [usize; 3],
    len: usize,
}

impl Control {
    fn new(name: &CStr) -> Option<Control> {
        let (mut numbers, mut len) = ([0; 3], 3);
        // SAFETY: the name ends with a zero byte, and `numbers` has `len` places.
        let error = unsafe { jemalloc::mallctlnametomib(name.as_ptr(), numbers.as_mut_ptr(), &mut len) };
        (error == 0).then_some(Control { numbers, len })
    }

    /// # Safety
    /// `address` must be in a live allocation of jemalloc, and each bit pattern must be a valid `T`.
    unsafe fn query<T: Default>(&self, mut address: *mut c_void) -> Option<T> {
        let (mut output, mut bytes) = (T::default(), size_of::<T>());
        let (to, from) = ((&raw mut output).cast(), (&raw mut address).cast());
        // SAFETY: both pointers are valid for the given sizes. jemalloc refuses other sizes than it expects.
        let error = unsafe {
            jemalloc::mallctlbymib(self.numbers.as_ptr(), self.len, to, &mut bytes, from, size_of::<usize>())
        };
        (error == 0).then_some(output)
    }
}

impl Utilization {
    /// Returns true if jemalloc fills the slab with this address next.
    fn is_filled_next(&self, address: *mut c_void) -> bool {
        address.addr().wrapping_sub(self.next_filled_slab) < self.slab_bytes
    }
}

/// Guard that switches the allocator's cache of this thread off. With the cache, a new allocation would get the place
/// of one that was just freed.
pub struct NoThreadCache(PhantomData<*const ()>);

impl NoThreadCache {
    pub fn begin() -> NoThreadCache {
        enable_thread_cache(false);
        NoThreadCache(PhantomData)
    }
}

impl Drop for NoThreadCache {
    fn drop(&mut self) {
        enable_thread_cache(true);
    }
}

fn enable_thread_cache(mut is_on: bool) {
    let (name, value) = (c"thread.tcache.enabled".as_ptr(), (&raw mut is_on).cast());
    // SAFETY: the name ends with a zero byte, and the control takes a `bool`. After an error, the cache stays as it is.
    unsafe { jemalloc::mallctl(name, ptr::null_mut(), ptr::null_mut(), value, size_of::<bool>()) };
}

pub struct Relocator {
    utilization: Control,
    arena: Control,
    pub moved_count: u64,
    pub kept_count: u64,
}

impl Relocator {
    /// Returns `None` unless the global allocator is [`memory::CountingAllocator`].
    pub fn new() -> Option<Relocator> {
        let before = memory::thread_bytes();
        let _allocation = std::hint::black_box(Box::new(0u8));
        let (utilization, arena) = (Control::new(c"experimental.utilization.query")?, Control::new(c"arenas.lookup")?);
        (memory::thread_bytes() != before).then_some(Relocator { utilization, arena, moved_count: 0, kept_count: 0 })
    }

    /// Returns the address of the allocation, which is new if moving it helps.
    ///
    /// # Safety
    /// `old` must come from the global allocator with this layout, and must not be empty. The caller must own it, and
    /// must use only the result from now on.
    pub unsafe fn relocate(&mut self, old: NonNull<u8>, layout: Layout) -> NonNull<u8> {
        // SAFETY: the caller guarantees it.
        let new = unsafe { self.try_relocate(old.as_ptr().cast(), layout) };
        *if new.is_some() { &mut self.moved_count } else { &mut self.kept_count } += 1;
        new.map_or(old, NonNull::cast)
    }

    /// # Safety
    /// As for [`Relocator::relocate`].
    unsafe fn try_relocate(&self, old: *mut c_void, layout: Layout) -> Option<NonNull<c_void>> {
        if layout.size() > SLAB_ITEM_BYTES_MAX {
            return None;
        }
        // SAFETY: `new` has checked that the global allocator is jemalloc. The output consists of integers.
        let usage: Utilization = unsafe { self.utilization.query(old) }?;
        // A slab stays if its share of free places is at most half of the average.
        if usage.is_filled_next(old) || 2 * usage.slab_free * usage.bin_places <= usage.bin_free * usage.slab_places {
            return None;
        }
        // SAFETY: as above.
        let arena: c_uint = unsafe { self.arena.query(old) }?;
        let flags: c_int = jemalloc::MALLOCX_TCACHE_NONE | jemalloc::MALLOCX_ALIGN(layout.align());
        // SAFETY: the new allocation has the same size and alignment, so the global allocator can free it, and its
        // counters stay right. The caller gives up the old one.
        unsafe {
            let new = NonNull::new(jemalloc::mallocx(layout.size(), flags | jemalloc::MALLOCX_ARENA(arena as usize)))?;
            ptr::copy_nonoverlapping(old.cast::<u8>(), new.as_ptr().cast(), layout.size());
            jemalloc::dallocx(old, jemalloc::MALLOCX_TCACHE_NONE);
            Some(new)
        }
    }

    /// Returns true if at least half of the slab that contains `part` is free, and jemalloc does not fill it next.
    ///
    /// # Safety
    /// `part` must be in an allocation of the global allocator.
    pub unsafe fn is_in_half_empty_slab<T>(&self, part: &T) -> bool {
        let address = ptr::from_ref(part).cast_mut().cast();
        // SAFETY: `new` has checked that the global allocator is jemalloc. The output consists of integers.
        let usage: Option<Utilization> = unsafe { self.utilization.query(address) };
        usage.is_some_and(|usage| 2 * usage.slab_free >= usage.slab_places.max(1) && !usage.is_filled_next(address))
    }

    pub fn relocate_box<T>(&mut self, boxed: Box<T>) -> Box<T> {
        const { assert!(size_of::<T>() > 0) };
        let old = NonNull::from(Box::leak(boxed)).cast();
        // SAFETY: the box has allocated this memory with this layout, and its content can move.
        unsafe { Box::from_raw(self.relocate(old, Layout::new::<T>()).as_ptr().cast()) }
    }

    pub fn relocate_deque<T>(&mut self, deque: &mut VecDeque<T>) {
        if deque.capacity() * size_of::<T>() <= SLAB_ITEM_BYTES_MAX {
            let mut vector = std::mem::take(deque).into();
            self.relocate_vec(&mut vector);
            *deque = vector.into();
        }
    }

    pub fn relocate_vec<T>(&mut self, vector: &mut Vec<T>) {
        let Some(layout) = Layout::array::<T>(vector.capacity()).ok().filter(|layout| layout.size() > 0) else {
            return;
        };
        let (start, len, capacity) = std::mem::take(vector).into_raw_parts();
        // SAFETY: these are the parts of a vector that has allocated. Its elements can move, as in `Vec::reserve`.
        *vector = unsafe {
            Vec::from_raw_parts(
                self.relocate(NonNull::new_unchecked(start.cast()), layout).as_ptr().cast(),
                len,
                capacity,
            )
        };
    }

    pub fn relocate_slice<T>(&mut self, slice: &mut Box<[T]>) {
        let mut vector = std::mem::take(slice).into_vec();
        self.relocate_vec(&mut vector);
        *slice = vector.into();
    }
}

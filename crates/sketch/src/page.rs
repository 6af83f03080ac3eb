//! Bytes that clones share until one of them writes.
//!
//! `Arc::make_mut` would cost each write an atomic instruction and a cache miss at the start of the page. A flag beside
//! the pointer avoids both.

#![allow(unsafe_code)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
pub(crate) struct Page {
    bytes: Arc<[u8]>,
    /// If this is false, no other `Arc` points to the bytes.
    may_be_shared: AtomicBool,
}

impl Page {
    /// New memory from the system is already 0. So this leaves most of it untouched, and takes little time.
    pub fn zeroed(len: usize) -> Page {
        // SAFETY: 0 is a valid byte.
        let bytes = unsafe { Arc::new_zeroed_slice(len).assume_init() };
        Page { bytes, may_be_shared: false.into() }
    }

    #[inline(always)]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    #[inline(always)]
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        if *self.may_be_shared.get_mut() {
            self.make_unique();
        }
        // SAFETY: only `clone` makes another `Arc`, and it sets the flag. The flag is false here, and `clone` cannot run
        // while `self` is borrowed. So this page is the only owner. `make_mut` has synchronized with all earlier owners.
        unsafe { &mut *Arc::as_ptr(&self.bytes).cast_mut() }
    }

    #[cold]
    fn make_unique(&mut self) {
        Arc::make_mut(&mut self.bytes);
        *self.may_be_shared.get_mut() = false;
    }
}

impl Clone for Page {
    fn clone(&self) -> Page {
        self.may_be_shared.store(true, Ordering::Relaxed);
        Page { bytes: self.bytes.clone(), may_be_shared: true.into() }
    }
}

impl PartialEq for Page {
    fn eq(&self, other: &Page) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Page {}

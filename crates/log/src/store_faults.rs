//! Keeps the process alive if a store into a mapped file fails.
//!
//! The journal preallocates its files, so a store into a mapping normally needs no disk space. But some file systems
//! write a changed page to a new place: btrfs, and XFS after a snapshot or a copy that shares the blocks. If the disk
//! has no space for the new place, or if the file system has shut down after an error, the kernel sends SIGBUS to the
//! thread that stores.
//!
//! The signal handler replaces the page with a copy in anonymous memory. The thread can continue, and readers of the
//! mapping still see all stores. But stores into the copy never reach the file. So the journal checks a
//! [`StoreFaultDetector`] after each store. If a page was replaced, it accepts no changes until it has written the
//! page to the file.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::ptr;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cairn_base::process;

/// Size of a memory page. It is set before the handler is installed, because the handler must not call `sysconf`.
static PAGE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Number of pages that were replaced since the process started.
static REPLACED_PAGES: AtomicU64 = AtomicU64::new(0);

/// Detects failed stores into mapped files. It ignores failures from before the detector was created.
pub struct StoreFaultDetector {
    replaced_before: AtomicU64,
}

impl Default for StoreFaultDetector {
    fn default() -> StoreFaultDetector {
        StoreFaultDetector { replaced_before: REPLACED_PAGES.load(Ordering::Relaxed).into() }
    }
}

impl StoreFaultDetector {
    /// Returns true if the SIGBUS handler has replaced a mapped page with a copy in memory. Writes of this thread may
    /// then be missing in the file.
    #[inline]
    pub fn has_faults(&self) -> bool {
        // Relaxed is enough: the handler runs on the thread that stores.
        REPLACED_PAGES.load(Ordering::Relaxed) != self.replaced_before.load(Ordering::Relaxed)
    }

    /// Calls `repair`. If it succeeds, forgets the faults from before the call.
    pub fn repair<E>(&self, repair: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let replaced = REPLACED_PAGES.load(Ordering::Acquire);
        repair().map(|()| self.replaced_before.store(replaced, Ordering::Relaxed))
    }
}

/// Installs the signal handler. Only the first call has an effect.
pub fn install_handler() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        PAGE_BYTES.store(process::page_bytes(), Ordering::Release);
        // SAFETY: the struct is plain data. The handler has the signature that SA_SIGINFO demands, and calls only
        // functions that are safe in a signal handler.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handle_signal as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigaction(libc::SIGBUS, &action, ptr::null_mut());
        }
    });
}

extern "C" fn handle_signal(_: c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: the kernel passes valid information. `errno` belongs to this thread, and the interrupted code may need
    // its old value.
    unsafe {
        let errno = *libc::__errno_location();
        let (address, page_bytes) = ((*info).si_addr(), PAGE_BYTES.load(Ordering::Acquire));
        let page = address.wrapping_byte_sub(address as usize % page_bytes);
        if (*info).si_code == libc::BUS_ADRERR && replace_page(page, page_bytes) {
            REPLACED_PAGES.fetch_add(1, Ordering::Release);
        } else {
            // The signal has another cause than a failed store. The instruction runs again after the handler, and the
            // same signal then ends the process.
            libc::signal(libc::SIGBUS, libc::SIG_DFL);
        }
        *libc::__errno_location() = errno;
    }
}

/// Replaces a mapped page with a copy in memory. Returns false if the page cannot be replaced, for example because it
/// cannot be read.
///
/// # Safety
/// `page` must be the start of a page in a shared file mapping. Only this thread may store into it.
unsafe fn replace_page(page: *mut libc::c_void, page_bytes: usize) -> bool {
    let mut pipe = [0; 2];
    // SAFETY: the calls get valid arguments.
    // - The page is copied through a pipe: for an unreadable page, `write` returns an error instead of a signal.
    // - A pipe always has space for one page.
    // - The copy uses `MAP_SHARED`, so it keeps its content after `Mapping::release_pages`.
    // - `mremap` replaces the page in one step, so no thread sees an unmapped page.
    unsafe {
        let (protection, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_ANONYMOUS);
        let copy = libc::mmap(ptr::null_mut(), page_bytes, protection, flags, -1, 0);
        if copy == libc::MAP_FAILED || libc::pipe2(pipe.as_mut_ptr(), libc::O_CLOEXEC) != 0 {
            return false;
        }
        let is_copied = libc::write(pipe[1], page, page_bytes) == page_bytes as isize
            && libc::read(pipe[0], copy, page_bytes) == page_bytes as isize;
        libc::close(pipe[0]);
        libc::close(pipe[1]);
        let flags = libc::MREMAP_MAYMOVE | libc::MREMAP_FIXED;
        is_copied && libc::mremap(copy, page_bytes, page_bytes, flags, page) == page
    }
}

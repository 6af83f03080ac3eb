//! Writes changed pages of a file to the disk, so that a later sync is short. This alone makes nothing durable.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Writes the pages of a range, and waits for them. The length 0 means the rest of the file.
pub fn write_range(file: &File, start: libc::off_t, len: libc::off_t) -> io::Result<()> {
    sync_file_range(file, start, len, libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER)
}

/// Waits for the pages of the last call. Then begins to write the pages that have changed since.
pub fn begin_next(file: &File) -> io::Result<()> {
    sync_file_range(file, 0, 0, libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE)
}

fn sync_file_range(file: &File, start: libc::off_t, len: libc::off_t, flags: libc::c_uint) -> io::Result<()> {
    let call = |flags| {
        // SAFETY: a system call on numbers and an open descriptor.
        let result = unsafe { libc::sync_file_range(file.as_raw_fd(), start, len, flags) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // Some sandboxes do not offer this call. Then it also fails without flags, and the sync writes all pages. Any other
    // error is a failed write, which the sync would not report again.
    call(flags).or_else(|error| if call(0).is_err() { Ok(()) } else { Err(error) })
}

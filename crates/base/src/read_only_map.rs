//! Turns a temporary file into bytes. The system can take their pages back when it needs memory.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;

use bytes::Bytes;
use memmap2::Mmap;

/// Maps a file that has no name and no other descriptor.
pub fn map_unlinked(file: File) -> io::Result<Bytes> {
    // SAFETY: nobody can change or truncate the file, because its only descriptor is closed here.
    unsafe { Mmap::map(&file) }.map(Bytes::from_owner)
}

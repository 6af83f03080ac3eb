//! Reads many small parts of files at the same time, and bypasses the page cache.
//!
//! An SSD needs many reads at a time for its full speed. One call of `io_submit` begins them all, and one call of
//! `io_getevents` waits for them. Container runtimes allow these calls, but block io_uring.

#![allow(unsafe_code)]

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use super::storage::StorageFile;

/// `O_DIRECT` needs whole blocks, and a buffer that begins at a multiple of their size.
const BLOCK_BYTES: usize = 4096;
/// Number of reads that run at the same time.
const RUNNING_MAX: usize = 64;
/// Size of the buffer for these reads. Each reading thread keeps one.
const BUFFER_BYTES: usize = 512 << 10;
/// Limit for the length of a [`FileRead`].
pub const READ_BYTES_MAX: usize = BUFFER_BYTES / 2;

pub struct FileRead<'a> {
    pub file: &'a dyn StorageFile,
    pub offset: u64,
    pub into: &'a mut [u8],
}

impl FileRead<'_> {
    /// Returns the number of bytes in the first block that come before the wanted ones.
    fn skipped_bytes(&self) -> usize {
        (self.offset % BLOCK_BYTES as u64) as usize
    }

    fn block_bytes(&self) -> usize {
        (self.skipped_bytes() + self.into.len()).next_multiple_of(BLOCK_BYTES)
    }
}

/// A read of whole blocks from a file with `O_DIRECT`.
struct BlockRead<'a> {
    file: &'a File,
    offset: u64,
    blocks: &'a mut [u8],
    /// The number of bytes that the system has read. `None` before the read, and after an error.
    count: Option<usize>,
}

impl BlockRead<'_> {
    /// Returns the bytes that were read. If the read has not run or has failed, first reads them with `pread`.
    fn finish(&mut self) -> io::Result<&[u8]> {
        let count = match self.count {
            Some(count) => count,
            None => rustix::io::retry_on_intr(|| rustix::io::pread(self.file, &mut *self.blocks, self.offset))?,
        };
        Ok(&self.blocks[..count])
    }
}

#[derive(Default)]
struct Reader {
    memory: Vec<u8>,
    context: Option<Context>,
}

thread_local!(static READER: RefCell<Reader> = RefCell::default());

/// Fills the buffer of each read. Returns the errors, each with the index of its read.
pub fn read_all(reads: &mut [FileRead<'_>]) -> Vec<(usize, io::Error)> {
    let (mut errors, mut start) = (Vec::new(), 0);
    while start < reads.len() {
        let mut bytes = 0;
        let fits = |read: &&FileRead<'_>| {
            assert!(read.into.len() <= READ_BYTES_MAX, "the caller splits a long read");
            bytes += read.block_bytes();
            bytes <= BUFFER_BYTES
        };
        let end = start + reads[start..].iter().take(RUNNING_MAX).take_while(fits).count();
        let report = &mut |index, error| errors.push((start + index, error));
        READER.with_borrow_mut(|reader| reader.read_together(&mut reads[start..end], report));
        start = end;
    }
    errors
}

/// Returns true if the file system serves reads from this file, which has `O_DIRECT`.
pub(super) fn is_readable(file: &File) -> bool {
    BlockRead { file, offset: 0, blocks: aligned(&mut Vec::new(), BLOCK_BYTES), count: None }.finish().is_ok()
}

fn aligned(memory: &mut Vec<u8>, bytes: usize) -> &mut [u8] {
    if memory.len() < bytes + BLOCK_BYTES {
        *memory = vec![0; bytes.next_power_of_two() + BLOCK_BYTES];
    }
    let start = memory.as_ptr().align_offset(BLOCK_BYTES);
    &mut memory[start..start + bytes]
}

impl Reader {
    fn read_together(&mut self, reads: &mut [FileRead<'_>], report: &mut dyn FnMut(usize, io::Error)) {
        let mut buffer = aligned(&mut self.memory, reads.iter().map(FileRead::block_bytes).sum());
        let mut block_reads = Vec::with_capacity(reads.len());
        for read in reads.iter() {
            let blocks = buffer.split_off_mut(..read.block_bytes()).expect("the buffer has room for all reads");
            let offset = read.offset - read.skipped_bytes() as u64;
            block_reads.extend(read.file.direct_file().map(|file| BlockRead { file, offset, blocks, count: None }));
        }
        if block_reads.len() > 1 {
            self.context = self.context.take().or_else(Context::new).and_then(|context| context.run(&mut block_reads));
        }
        let mut block_reads = block_reads.iter_mut();
        for (index, read) in reads.iter_mut().enumerate() {
            let wanted = read.skipped_bytes()..read.skipped_bytes() + read.into.len();
            let outcome = match read.file.direct_file().and_then(|_| block_reads.next()) {
                Some(blocks) => blocks.finish().and_then(|bytes| {
                    read.into.copy_from_slice(bytes.get(wanted).ok_or(io::ErrorKind::UnexpectedEof)?);
                    Ok(())
                }),
                None => read.file.read_at(read.into, read.offset),
            };
            outcome.unwrap_or_else(|error| report(index, error));
        }
    }
}

/// `struct iocb` of Linux. With all other fields 0, it is a read.
#[repr(C)]
#[derive(Default)]
struct Request {
    index: u64,
    key_and_flags: u64,
    operation_and_priority: u32,
    descriptor: u32,
    address: u64,
    bytes: u64,
    offset: u64,
    unused: [u64; 2],
}

/// `struct io_event` of Linux.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Event {
    index: u64,
    request: u64,
    count_or_error: i64,
    unused: i64,
}

/// An `aio_context_t` of Linux. Dropping it waits for its running reads.
struct Context(libc::c_ulong);

impl Context {
    /// Returns `None` if the system has no context left. Then the reads run one after another.
    fn new() -> Option<Context> {
        let mut id: libc::c_ulong = 0;
        // SAFETY: the call writes only `id`.
        (unsafe { libc::syscall(libc::SYS_io_setup, RUNNING_MAX, &raw mut id) } == 0).then(|| Context(id))
    }

    /// Runs the reads, and sets the count of those that succeed. Returns the context if it can be used again.
    fn run(self, reads: &mut [BlockRead<'_>]) -> Option<Context> {
        let request = |(index, read): (usize, &mut BlockRead<'_>)| Request {
            index: index as u64,
            descriptor: read.file.as_raw_fd() as u32,
            address: read.blocks.as_mut_ptr().expose_provenance() as u64,
            bytes: read.blocks.len() as u64,
            offset: read.offset,
            ..Request::default()
        };
        let mut requests: Vec<Request> = reads.iter_mut().enumerate().map(request).collect();
        let pointers: Vec<*mut Request> = requests.iter_mut().map(std::ptr::from_mut).collect();
        // SAFETY: each request names a buffer that `reads` lends to this function. It returns only after the last event,
        // or after dropping the context. So the system writes to no buffer afterwards.
        let mut running = unsafe { libc::syscall(libc::SYS_io_submit, self.0, pointers.len(), pointers.as_ptr()) };
        let mut events = [Event::default(); RUNNING_MAX];
        while running > 0 {
            let (into, no_timeout) = (events.as_mut_ptr(), std::ptr::null::<libc::timespec>());
            // SAFETY: the call writes at most `RUNNING_MAX` events.
            let count =
                unsafe { libc::syscall(libc::SYS_io_getevents, self.0, running, RUNNING_MAX, into, no_timeout) };
            if count < 0 && io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
                return None;
            }
            for event in &events[..count.max(0) as usize] {
                reads[event.index as usize].count = usize::try_from(event.count_or_error).ok();
                running -= 1;
            }
        }
        Some(self)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the call accesses no memory of this process but the context.
        unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use cairn_base::random::Rng;

    use super::*;
    use crate::disk::Disk;
    use crate::storage::Storage;

    #[test]
    fn each_read_gets_its_bytes_or_its_own_error() {
        let (mut rng, disk) = (Rng::from_seed(1), Disk::existing(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap());
        let (content, file) = (Vec::from_iter((0..1_000_001).map(|_| rng.below(256) as u8)), disk.create_temporary());
        let file = &*file.unwrap();
        file.write_at(&content, 0).unwrap();
        for count in [1, 2, 300] {
            let range = |_| {
                let (start, length_max) =
                    (rng.below(1_050_000), [5000, READ_BYTES_MAX as u64][rng.below(9) as usize / 8]);
                start as usize..(start + 1 + rng.below(length_max)) as usize
            };
            let ranges = Vec::from_iter((0..count).map(range));
            let mut buffers = Vec::from_iter(ranges.iter().map(|range| vec![0; range.len()]));
            let reads =
                ranges.iter().zip(&mut buffers).map(|(it, into)| FileRead { file, offset: it.start as u64, into });
            let errors = read_all(&mut Vec::from_iter(reads));
            for (index, (range, buffer)) in ranges.into_iter().zip(&buffers).enumerate() {
                assert!(content.get(range) == errors.iter().all(|error| error.0 != index).then_some(buffer));
            }
        }
    }
}

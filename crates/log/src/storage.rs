//! The interface between the log and the disk. The log uses [`Storage`] and [`StorageFile`] for all its files except
//! `lock`.
//!
//! There are two implementations: [`super::disk::Disk`] is a directory of real files. For tests there is a simulated
//! disk, which can lose unsynced data, write only some sectors, and fail on request. Both guarantee:
//! - Stores into a mapping and calls of `write_at` are visible to all readers at once. They survive the end of the
//!   process.
//! - Stores and writes survive a power failure only after a later `sync` of the file has succeeded. Before that, any of
//!   the changed sectors may be on the disk, in any order.
//! - If a `sync` fails, nobody knows which bytes since the last successful `sync` are on the disk. A second `sync` can
//!   succeed without writing them.
//! - Created, renamed and removed names survive a power failure after `sync_directory` has returned.
//!
//! So all files follow one rule after a failed sync: the bytes since the last successful sync are discarded or written
//! again, before another sync counts. Files other than the journal and the tablespace get this from
//! [`super::pending_file`] and [`super::record_file`].

use std::any::Any;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Size and free space of a file system that reports no size, such as ramfs and many FUSE file systems.
pub const UNLIMITED_BYTES: u64 = 1 << 60;

/// A directory of files, without subdirectories.
pub trait Storage: Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>>;
    /// Returns the content of a file. Needs no permission to write it.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.open(name)?.read_all()
    }
    /// Creates a file. If the file exists, empties it.
    fn create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>>;
    /// Creates a file. Fails with `AlreadyExists` if the file exists.
    fn create_new(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        if self.open(name).is_ok() { Err(io::ErrorKind::AlreadyExists.into()) } else { self.create(name) }
    }
    /// Opens a file. If it is missing, creates it.
    fn open_or_create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        match self.open(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.create(name),
            opened => opened,
        }
    }
    /// Creates a file without a name. Its space is free again when it is dropped, or when the process ends.
    fn create_temporary(&self) -> io::Result<Arc<dyn StorageFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns the names of all files.
    fn file_names(&self) -> io::Result<Vec<String>>;
    /// Renames a file. An existing file with the new name is replaced.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all creations, renames and removals so far durable.
    fn sync_directory(&self) -> io::Result<()>;
    /// Returns how many bytes can be written before the disk is full. If the file system reports no size, returns
    /// [`UNLIMITED_BYTES`]. Then only a failed write shows that the disk is full.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Returns the size of the file system in bytes, or [`UNLIMITED_BYTES`] if it reports none.
    fn total_bytes(&self) -> io::Result<u64>;
}

// `len` is a system call that can fail. No caller needs `is_empty`.
#[allow(clippy::len_without_is_empty)]
pub trait StorageFile: Send + Sync {
    fn len(&self) -> io::Result<u64>;
    /// Truncates the file, or extends it by a hole. The hole reads as zeros and uses no disk space.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Fills `into` with the bytes of the file from offset `at`. Fails if the file has too few bytes.
    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()>;
    /// Returns the same file with `O_DIRECT`, if its file system allows this.
    fn direct_file(&self) -> Option<&File> {
        None
    }
    /// Returns the whole content.
    fn read_all(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len()? as usize];
        self.read_at(&mut bytes, 0)?;
        Ok(bytes)
    }
    /// Writes all of `bytes` at offset `at`, and extends the file if necessary. Afterwards the range has disk space:
    /// stores into a mapping of this range need no more space, unless the file system copies on write.
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;
    /// Like `write_at` with zeros, but leaves nothing for a sync to write. Later stores make only their own pages dirty.
    /// Fails with `Unsupported` if the file system cannot do this.
    fn allocate(&self, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Asks the system to cache `range` in single pages, so that a store makes only its own page dirty. Changes no byte.
    /// Has no effect on pages that are mapped or dirty.
    fn split_cached_pages(&self, _range: Range<u64>) {}
    /// Asks the system to load exactly the pages of `range` into the page cache. Does not wait for the disk.
    fn request_pages(&self, _range: Range<u64>) {}
    /// From now on, `read_at` loads only the pages that it needs.
    fn stop_read_ahead(&self) {}
    /// Waits for the pages of the last call, and begins to write those that have changed since. An error counts as a
    /// failed sync.
    fn begin_write_back(&self) -> io::Result<()> {
        Ok(())
    }
    /// Writes the changed pages of `range` to the disk. This makes a later `sync` faster, but guarantees nothing.
    /// An error counts as a failed sync: Linux reports each write error only once, so the next `sync` may succeed.
    fn write_back(&self, range: Range<u64>) -> io::Result<()>;
    /// Makes the content and the length of the file durable.
    fn sync(&self) -> io::Result<()>;
    /// Returns the disk space of `range` to the file system. The range then reads as zeros.
    fn punch_hole(&self, range: Range<u64>) -> io::Result<()>;
    /// Returns how many bytes the file uses on the disk. Holes do not count.
    fn disk_bytes(&self) -> io::Result<u64>;
    /// Maps the first `len` bytes of the file into memory. The file may be shorter. The caller must not access the
    /// mapping beyond the end of the file.
    fn map(&self, len: usize) -> io::Result<Mapping>;
    /// Returns the file of the operating system, for locks and permissions. A simulated file has none.
    fn os_file(&self) -> Option<&File> {
        None
    }
    /// Connects all pages of `mapping` with the file again, after failed stores have replaced some by copies.
    ///
    /// # Safety
    /// The mapping must belong to this file, and the file must have the same bytes as the copies.
    #[allow(unsafe_code)]
    unsafe fn map_again(&self, _mapping: &Mapping) -> io::Result<()> {
        Ok(())
    }
}

/// What to do with the pages of a mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageAccess {
    Read,
    Write,
    /// Removes the pages from the memory of the process. Their content stays, and the next access loads them again.
    Release,
    /// From now on, a page fault loads only its own page.
    LoadSingly,
    /// From now on, a page fault also loads the following pages. A new mapping does this.
    ReadAhead,
}

/// Function that applies a [`PageAccess`] to mapped pages. Its other arguments are the start address and the length in
/// bytes.
pub type PopulateFn = fn(*mut u8, usize, PageAccess) -> io::Result<()>;

/// The bytes of a file in memory. Stores change the file.
///
/// The mapping does not check for concurrent access. The callers of its methods must follow their safety rules.
pub struct Mapping {
    address: *mut u8,
    len: usize,
    populate: PopulateFn,
    /// Unmaps or frees the memory when it is dropped.
    _owner: Box<dyn Any + Send + Sync>,
}

// SAFETY: the address is not bound to a thread. Each method says how its caller may use the memory.
#[allow(unsafe_code)]
unsafe impl Send for Mapping {}
// SAFETY: as above.
#[allow(unsafe_code)]
unsafe impl Sync for Mapping {}

#[allow(unsafe_code)]
impl Mapping {
    /// Returns zeroed memory that belongs to no file.
    pub fn anonymous(len: usize) -> Mapping {
        let mut memory = vec![0u64; len.div_ceil(size_of::<u64>())].into_boxed_slice();
        let address = memory.as_mut_ptr().cast();
        // SAFETY: the box owns the memory, which does not move while the box lives. It needs no populating.
        unsafe { Mapping::new(address, len, |_, _, _| Ok(()), Box::new(memory)) }
    }

    /// Returns a mapping of `len` bytes at `address`.
    ///
    /// # Safety
    /// While `owner` lives, the bytes must be readable and must not move. After a successful `write_at` on the file,
    /// the written range must be writable. `populate` must access only the range in its arguments.
    pub unsafe fn new(
        address: *mut u8,
        len: usize,
        populate: PopulateFn,
        owner: Box<dyn Any + Send + Sync>,
    ) -> Mapping {
        Mapping { address, len, populate, _owner: owner }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the address of byte `offset`, for prefetching.
    pub fn address_of(&self, offset: usize) -> *const u8 {
        self.address.wrapping_add(offset)
    }

    /// Returns bytes of the mapping for reading.
    ///
    /// # Safety
    /// The range must lie within the file. Nobody may store into it while the result lives.
    pub unsafe fn bytes(&self, range: Range<usize>) -> &[u8] {
        assert!(range.start <= range.end && range.end <= self.len, "{range:?} of {}", self.len);
        // SAFETY: the check above keeps the range within the mapping. The caller guarantees that nobody writes to it.
        unsafe { std::slice::from_raw_parts(self.address.add(range.start), range.end - range.start) }
    }

    /// Returns bytes of the mapping for writing.
    ///
    /// # Safety
    /// `write_at` must have given disk space to the range. Nobody else may read it or store into it while the result
    /// lives.
    #[allow(clippy::mut_from_ref)]
    pub unsafe fn bytes_mut(&self, range: Range<usize>) -> &mut [u8] {
        assert!(range.start <= range.end && range.end <= self.len, "{range:?} of {}", self.len);
        // SAFETY: the check above keeps the range within the mapping. The caller guarantees that nobody else uses it.
        unsafe { std::slice::from_raw_parts_mut(self.address.add(range.start), range.end - range.start) }
    }

    /// Returns `count` words of the mapping that begin at byte `at`. Any thread may load and store them.
    ///
    /// # Safety
    /// `write_at` must have given disk space to the words. While the result lives, all access to them must be atomic.
    #[inline]
    pub unsafe fn words(&self, at: usize, count: usize) -> &[AtomicU64] {
        let first = self.address.wrapping_add(at).cast::<AtomicU64>();
        assert!(at <= self.len && count <= (self.len - at) / size_of::<u64>() && first.is_aligned());
        // SAFETY: the check above keeps the words aligned and within the mapping. The caller guarantees atomic access.
        unsafe { std::slice::from_raw_parts(first, count) }
    }

    /// Loads the pages of `range` into memory. Returns an error if the disk cannot read them. A direct access to such a
    /// page would kill the process.
    pub fn populate(&self, range: Range<usize>) -> io::Result<()> {
        self.populate_for(range, PageAccess::Read)
    }

    /// Like [`Mapping::populate`], but prepares the pages for stores, so that the first store causes no page fault.
    pub fn populate_for_write(&self, range: Range<usize>) -> io::Result<()> {
        self.populate_for(range, PageAccess::Write)
    }

    /// Removes the pages of `range` from the memory of the process. Their content stays.
    pub fn release_pages(&self, range: Range<usize>) {
        // If this fails, the pages stay in memory until the system needs the space.
        let _ = self.populate_for(range, PageAccess::Release);
    }

    /// Makes each page fault load only its own page. The system may drop unused pages at any time, and would load them
    /// again in large groups. After a store into such a group, a sync writes all of it.
    pub fn load_singly(&self) {
        // If this fails, syncs write more bytes.
        let _ = self.populate_for(0..self.len, PageAccess::LoadSingly);
    }

    /// Undoes [`Mapping::load_singly`] for `range`.
    pub fn read_ahead(&self, range: Range<usize>) {
        // If this fails, readers are slower.
        let _ = self.populate_for(range, PageAccess::ReadAhead);
    }

    fn populate_for(&self, range: Range<usize>, access: PageAccess) -> io::Result<()> {
        assert!(range.start <= range.end && range.end <= self.len, "{range:?} of {}", self.len);
        // SAFETY: the check above keeps the range within the mapping.
        (self.populate)(unsafe { self.address.add(range.start) }, range.end - range.start, access)
    }
}

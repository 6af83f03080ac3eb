//! Implements [`Storage`] with real files in one directory of a Linux file system. The files are mapped with memmap2.
//!
//! A [`Disk`] keeps its directory open and opens the files relative to it. So the [`Disk`] still finds its files after
//! the directory was renamed. If a new directory gets the old name, the [`Disk`] does not use the new directory.

#![allow(unsafe_code)]

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use memmap2::{MmapOptions, MmapRaw};
use rustix::fs::{Advice, AtFlags, Dir, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::record::NUMBER_MAX;
use super::segment::spare_file_name;
use super::storage::{Mapping, PageAccess, Storage, StorageFile, UNLIMITED_BYTES};
use super::store_faults;
use cairn_base::{directory, process, random, write_back};

/// Unit of `st_blocks`. It does not depend on the block size of the file system.
const STAT_BLOCK_BYTES: u64 = 512;
/// Linux usually loads at most this many bytes for one call of `fadvise`.
const ADVISED_BYTES_MAX: u64 = 128 << 10;

/// A directory of the file system.
pub struct Disk {
    directory: File,
    is_writable: bool,
    /// Permissions of new files, before the umask applies.
    file_mode: u32,
}

impl Disk {
    /// Opens the directory at `path`, and creates it if necessary. Its name is then durable.
    pub fn open(path: &Path) -> io::Result<Disk> {
        directory::create(path)?;
        Disk::existing(path)
    }

    /// Opens an existing directory.
    pub fn existing(path: &Path) -> io::Result<Disk> {
        let directory = rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Disk { directory: directory.into(), is_writable: true, file_mode: 0o666 })
    }

    /// Opens an existing directory for reading. All changes through this value fail.
    pub fn read_only(path: &Path) -> io::Result<Disk> {
        Ok(Disk { is_writable: false, ..Disk::existing(path)? })
    }

    /// Opens the directory of the file `path`, and returns the name that the file has in this `Disk`.
    pub fn containing(path: &Path) -> io::Result<(Disk, String)> {
        let name = path.file_name().ok_or(io::ErrorKind::IsADirectory)?;
        Ok((Disk::existing(directory::parent_of(path))?, escaped_name(name)))
    }

    /// Sets the permissions of new files.
    pub fn with_file_mode(self, file_mode: u32) -> Disk {
        Disk { file_mode, ..self }
    }

    /// Returns true if `path` currently refers to this open directory.
    pub fn is_at(&self, path: &Path) -> bool {
        let identity = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let here = self.directory.metadata().map(identity);
        here.is_ok_and(|here| fs::metadata(path).map(identity).is_ok_and(|there| here == there))
    }

    /// Opens a file of the directory with these flags.
    fn open_at(&self, name: &str, flags: OFlags) -> io::Result<File> {
        Ok(rustix::fs::openat(&self.directory, os_name(name), flags | OFlags::CLOEXEC, self.file_mode.into())?.into())
    }

    /// Also works in a directory that is open for reading, if the file system allows it. Some file systems lack
    /// `O_TMPFILE`. So the file has the name of a spare file for a moment. In a log, the next start removes such files.
    fn create_unnamed(&self) -> io::Result<File> {
        let name = spare_file_name(random::entropy_u64() | (NUMBER_MAX + 1));
        let file = self.open_at(&name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        rustix::fs::unlinkat(&self.directory, &name, AtFlags::empty())?;
        Ok(file)
    }

    fn open_file(&self, name: &str, flags: OFlags) -> io::Result<Arc<dyn StorageFile>> {
        Ok(Arc::new(DiskFile::new(self.open_at(name, flags)?, self.is_writable)))
    }

    fn space(&self) -> io::Result<Space> {
        match rustix::fs::fstatvfs(&self.directory).map_err(io::Error::from) {
            Ok(status) => Ok(Space::from_blocks(status.f_frsize, status.f_blocks, status.f_bavail)),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(Space::UNLIMITED),
            Err(error) => Err(error),
        }
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.is_writable { Ok(()) } else { Err(io::ErrorKind::ReadOnlyFilesystem.into()) }
    }
}

/// Creates a file without a name in a directory. Its space is free again when it is closed.
pub fn unnamed_file(directory: impl AsRef<Path>) -> io::Result<File> {
    Disk::existing(directory.as_ref())?.with_file_mode(0o600).create_unnamed()
}

/// Returns a name as text. A byte that is not UTF-8 becomes a slash and two hexadecimal digits: no name has a slash.
fn escaped_name(name: &OsStr) -> String {
    let mut text = String::new();
    for chunk in name.as_bytes().utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("/{byte:02x}")));
    }
    text
}

/// Reverses [`escaped_name`].
fn os_name(name: &str) -> Vec<u8> {
    let mut parts = name.split('/');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.expect("a slash in a name begins an escaped byte"));
        bytes.extend(part[2..].bytes());
    }
    bytes
}

/// Size and free space of a file system.
#[derive(Debug, PartialEq, Eq)]
struct Space {
    total_bytes: u64,
    free_bytes: u64,
}

impl Space {
    const UNLIMITED: Space = Space { total_bytes: UNLIMITED_BYTES, free_bytes: UNLIMITED_BYTES };

    fn from_blocks(block_bytes: u64, total_blocks: u64, free_blocks: u64) -> Space {
        let bytes = |blocks: u64| blocks.saturating_mul(block_bytes).min(UNLIMITED_BYTES);
        match bytes(total_blocks) {
            0 => Space::UNLIMITED,
            total_bytes => Space { total_bytes, free_bytes: bytes(free_blocks) },
        }
    }
}

impl Storage for Disk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        self.open_file(name, if self.is_writable { OFlags::RDWR } else { OFlags::RDONLY })
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.open_file(name, OFlags::RDONLY)?.read_all()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        self.check_writable()?;
        self.open_file(name, OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC)
    }

    fn create_new(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        self.check_writable()?;
        self.open_file(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)
    }

    fn create_temporary(&self) -> io::Result<Arc<dyn StorageFile>> {
        Ok(Arc::new(DiskFile::new(self.create_unnamed()?, true)))
    }

    fn file_names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        // Open a separate descriptor for this listing. With a shared descriptor, threads would move each other's read
        // position.
        for entry in Dir::new(self.open_at(".", OFlags::RDONLY | OFlags::DIRECTORY)?)? {
            let entry = entry?;
            // Skips directories and names that are not UTF-8. The log has no such files.
            if let (false, Ok(name)) = (entry.file_type() == FileType::Directory, entry.file_name().to_str()) {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_writable()?;
        Ok(rustix::fs::renameat(&self.directory, os_name(from), &self.directory, os_name(to))?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_writable()?;
        Ok(rustix::fs::unlinkat(&self.directory, os_name(name), AtFlags::empty())?)
    }

    fn sync_directory(&self) -> io::Result<()> {
        directory::sync(&self.directory)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.space()?.free_bytes)
    }

    fn total_bytes(&self) -> io::Result<u64> {
        Ok(self.space()?.total_bytes)
    }
}

struct DiskFile {
    file: File,
    is_writable: bool,
    /// The same file with `O_DIRECT`, or `None` if its file system refuses this.
    direct: OnceLock<Option<File>>,
}

impl DiskFile {
    fn new(file: File, is_writable: bool) -> DiskFile {
        DiskFile { file, is_writable, direct: OnceLock::new() }
    }

    fn open_direct(&self) -> Option<File> {
        let (path, flags) = (format!("/proc/self/fd/{}", self.file.as_raw_fd()), OFlags::DIRECT | OFlags::CLOEXEC);
        let file = File::from(rustix::fs::open(path, OFlags::RDONLY | flags, Mode::empty()).ok()?);
        // Some file systems refuse only the reads.
        super::direct_reads::is_readable(&file).then_some(file)
    }

    fn offsets(range: &Range<u64>) -> (libc::off_t, libc::off_t) {
        (range.start as libc::off_t, range.end.saturating_sub(range.start) as libc::off_t)
    }

    /// Loads `range` into the page cache as single pages. A page fault would load a large group of pages instead. After
    /// a change of one byte, a sync would then write the whole group.
    fn load_single_pages(&self, range: Range<u64>) {
        for at in range.clone().step_by(ADVISED_BYTES_MAX as usize) {
            let len = NonZeroU64::new(ADVISED_BYTES_MAX.min(range.end - at));
            // After an error, the first store loads the pages.
            let _ = rustix::fs::fadvise(&self.file, at, len, Advice::WillNeed);
        }
    }
}

impl StorageFile for DiskFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        self.file.read_exact_at(into, at)
    }

    fn direct_file(&self) -> Option<&File> {
        self.direct.get_or_init(|| self.open_direct()).as_ref()
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, at)
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        match rustix::fs::fallocate(&self.file, FallocateFlags::ZERO_RANGE, range.start, range.end - range.start) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => Err(io::ErrorKind::Unsupported),
            allocated => Ok(allocated?),
        }?;
        self.load_single_pages(range);
        Ok(())
    }

    fn split_cached_pages(&self, range: Range<u64>) {
        if let Some(len) = NonZeroU64::new(range.end.saturating_sub(range.start))
            && rustix::fs::fadvise(&self.file, range.start, Some(len), Advice::DontNeed).is_ok()
        {
            self.load_single_pages(range);
        }
    }

    fn request_pages(&self, range: Range<u64>) {
        self.load_single_pages(range);
    }

    fn stop_read_ahead(&self) {
        // If this fails, readers load more pages.
        let _ = rustix::fs::fadvise(&self.file, 0, None, Advice::Random);
    }

    fn begin_write_back(&self) -> io::Result<()> {
        write_back::begin_next(&self.file)
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        let (start, len) = DiskFile::offsets(&range);
        write_back::write_range(&self.file, start, len)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn punch_hole(&self, range: Range<u64>) -> io::Result<()> {
        let mode = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        Ok(rustix::fs::fallocate(&self.file, mode, range.start, range.end.saturating_sub(range.start))?)
    }

    fn disk_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.blocks() * STAT_BLOCK_BYTES)
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        store_faults::install_handler();
        let mut options = MmapOptions::new();
        options.len(len);
        let map = if self.is_writable { options.map_raw(&self.file) } else { options.map_raw_read_only(&self.file) };
        let map = map.map_err(explain_map_error)?;
        // Replays access the mapping from front to back. With this advice, the system reads ahead and frees pages
        // early.
        map.advise(memmap2::Advice::Sequential)?;
        let address = map.as_mut_ptr();
        // SAFETY: the mapping does not move while its owner, this box, lives.
        Ok(unsafe { Mapping::new(address, len, populate, Box::new(map) as Box<MmapRaw>) })
    }

    fn os_file(&self) -> Option<&File> {
        Some(&self.file)
    }

    // SAFETY: the caller fulfils the contract of the trait.
    unsafe fn map_again(&self, mapping: &Mapping) -> io::Result<()> {
        let (address, fd) = (mapping.address_of(0).cast_mut().cast(), self.file.as_raw_fd());
        let (protection, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED | libc::MAP_FIXED);
        // SAFETY: the call replaces exactly the pages of the mapping, in one step. The caller guarantees that readers
        // see the same bytes afterwards.
        let mapped = unsafe { libc::mmap(address, mapping.len(), protection, flags, fd, 0) };
        if mapped == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

/// Explains the errors of a file system that has no shared mappings. Some report `ENODEV`, and others `EINVAL`.
fn explain_map_error(error: io::Error) -> io::Error {
    if !matches!(error.raw_os_error(), Some(libc::ENODEV | libc::EINVAL)) {
        return error;
    }
    let text = "the file system cannot map files into memory (mmap), which the log needs. Choose a directory on another \
                volume, or set appendonly no";
    io::Error::new(io::ErrorKind::Unsupported, text)
}

/// Applies `access` to mapped pages. If the disk cannot read a page, returns an error. A direct access to the page
/// would raise a signal.
fn populate(address: *mut u8, len: usize, access: PageAccess) -> io::Result<()> {
    let advice = match access {
        PageAccess::Read => libc::MADV_POPULATE_READ,
        PageAccess::Write => libc::MADV_POPULATE_WRITE,
        // No stored bytes are lost: all these mappings are shared mappings of files, so the system keeps the content of
        // the pages.
        PageAccess::Release => libc::MADV_DONTNEED,
        PageAccess::LoadSingly => libc::MADV_RANDOM,
        PageAccess::ReadAhead => libc::MADV_SEQUENTIAL,
    };
    let misaligned = address as usize % process::page_bytes();
    // SAFETY: the range lies in a live mapping, whose first byte is at the start of a page. No advice above
    // changes a byte of the file.
    let outcome = unsafe { libc::madvise(address.sub(misaligned).cast(), len + misaligned, advice) };
    match outcome {
        0 => Ok(()),
        // Linux before version 5.14 does not know `MADV_POPULATE_READ` and `MADV_POPULATE_WRITE`. There, the first
        // access loads the pages.
        _ if io::Error::last_os_error().raw_os_error() == Some(libc::EINVAL) => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment::{
        PREALLOCATE_STEP_BYTES, Preallocation, SEGMENT_HEADER_BYTES, SegmentFile, SegmentWriter, segment_file_name,
    };

    #[test]
    fn a_mapping_shares_the_bytes_of_the_file() {
        let path = std::env::temp_dir().join(format!("cairn-disk-{}", std::process::id()));
        let disk = Disk::open(&path).unwrap();
        let (file, page) = (disk.create("one").unwrap(), process::page_bytes());
        file.write_at(&vec![0; 2 * page], 0).unwrap();
        let mapping = file.map(1 << 20).unwrap();
        // SAFETY: written above, and nobody else has the file.
        unsafe { mapping.bytes_mut(10..13) }.copy_from_slice(b"abc");
        let mut read = [0; 3];
        file.read_at(&mut read, 10).unwrap();
        assert_eq!(&read, b"abc");
        file.write_at(b"x", 11).unwrap();
        mapping.populate(0..2 * page).unwrap();
        mapping.populate_for_write(page..2 * page).unwrap();
        mapping.release_pages(0..2 * page);
        // SAFETY: as above.
        assert_eq!(unsafe { mapping.bytes(10..13) }, b"axc");
        // After the end of the file there is nothing to read. This must be an error.
        assert!(mapping.populate(2 * page + 1..4 * page).is_err());
        file.sync().unwrap();
        assert_eq!(disk.file_names().unwrap(), ["one"]);
        assert!(file.disk_bytes().unwrap() >= 8192 && disk.free_bytes().unwrap() > 0);
        file.punch_hole(0..4096).unwrap();
        // SAFETY: as above.
        assert_eq!(unsafe { mapping.bytes(10..13) }, [0; 3]);
        disk.rename("one", "two").unwrap();
        disk.sync_directory().unwrap();
        let only = Disk::read_only(&path).unwrap();
        let looked_at = only.open("two").unwrap();
        let mapping = looked_at.map(8192).unwrap();
        // SAFETY: written above, and nobody stores into it.
        assert_eq!(unsafe { mapping.bytes(8191..8192) }, [0]);
        assert!(looked_at.write_at(b"x", 0).is_err() && looked_at.set_len(0).is_err());
        assert!(only.create("new").is_err() && only.remove("two").is_err() && only.rename("two", "one").is_err());
        disk.remove("two").unwrap();
        fs::remove_dir(&path).unwrap();
    }

    #[test]
    fn a_reserved_range_has_zeros_and_disk_space_also_over_old_content() {
        const STEP: usize = PREALLOCATE_STEP_BYTES;
        // The second folder is in memory. Its file system cannot allocate zeros.
        for folder in [std::env::temp_dir(), "/dev/shm".into()] {
            let path = folder.join(format!("cairn-reserve-{}", std::process::id()));
            let file = Disk::open(&path).unwrap().create("one").unwrap();
            file.write_at(&vec![7; STEP + 5000], 0).unwrap();
            Preallocation::Reserve.fill(&*file, STEP..2 * STEP).unwrap();
            let mut bytes = vec![1; 2 * STEP];
            file.read_at(&mut bytes, 0).unwrap();
            assert!(bytes == [[7; STEP], [0; STEP]].concat());
            assert!(file.disk_bytes().unwrap() >= 2 * STEP as u64);
            fs::remove_dir_all(&path).unwrap();
        }
    }

    #[test]
    fn splitting_pages_loses_no_concurrent_record() {
        const CAPACITY: usize = 8 * PREALLOCATE_STEP_BYTES;
        let path = std::env::temp_dir().join(format!("cairn-split-{}", std::process::id()));
        let disk = Disk::open(&path).unwrap();
        let file = SegmentFile::create(&disk, 1, CAPACITY).unwrap();
        file.preallocate(CAPACITY, Preallocation::LargeZeros).unwrap();
        let mut writer = SegmentWriter::start_segment(file, 0, 0, 1, 5);
        let segment = Arc::clone(writer.segment());
        segment.storage_file().unwrap().sync().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| segment.split_large_zeros());
            while writer.available_bytes() > 0 {
                writer.append(SEGMENT_HEADER_BYTES, |into, _| {
                    assert!(into.iter().all(|byte| *byte == 0));
                    into.fill(7);
                });
            }
        });
        let bytes = fs::read(path.join(segment_file_name(1))).unwrap();
        assert!(bytes[SEGMENT_HEADER_BYTES..] == vec![7; CAPACITY - SEGMENT_HEADER_BYTES]);
        fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn a_file_that_cannot_be_mapped_says_so() {
        let file = Disk::existing(Path::new("/dev")).unwrap().open("null").unwrap();
        let error = file.map(4096).err().unwrap().to_string();
        assert!(error.starts_with("the file system cannot map files into memory"), "{error}");
    }

    #[test]
    fn a_temporary_file_has_no_name() {
        let path = std::env::temp_dir().join(format!("cairn-temporary-{}", std::process::id()));
        for disk in [Disk::open(&path).unwrap(), Disk::read_only(&path).unwrap()] {
            let file = disk.create_temporary().unwrap();
            file.write_at(b"abc", 0).unwrap();
            assert_eq!((file.read_all().unwrap(), disk.file_names().unwrap()), (b"abc".to_vec(), vec![]));
        }
        fs::remove_dir(&path).unwrap();
    }

    #[test]
    fn a_file_system_without_a_size_is_not_full() {
        let sizeless = Disk::read_only(Path::new("/proc")).unwrap();
        assert_eq!(
            (sizeless.total_bytes().unwrap(), sizeless.free_bytes().unwrap()),
            (UNLIMITED_BYTES, UNLIMITED_BYTES)
        );
        assert_eq!(Space::from_blocks(0, 100, 50), Space::UNLIMITED);
        assert_eq!(Space::from_blocks(4096, u64::MAX, u64::MAX), Space::UNLIMITED);
        assert_eq!(Space::from_blocks(512, 100, 0), Space { total_bytes: 51_200, free_bytes: 0 });
    }

    #[test]
    fn a_new_directory_with_the_old_name_is_not_used() {
        let path = std::env::temp_dir().join(format!("cairn-disk-anew-{}", std::process::id()));
        let disk = Disk::open(&path).unwrap();
        let moved = path.with_extension("moved");
        fs::rename(&path, &moved).unwrap();
        disk.create("follows").unwrap();
        assert!(moved.join("follows").exists() && disk.is_at(&moved) && !disk.is_at(&path));
        fs::remove_dir_all(&moved).unwrap();
        let anew = Disk::open(&path).unwrap();
        let refused = disk.create("late").err().unwrap();
        assert_eq!(refused.kind(), io::ErrorKind::NotFound);
        assert!(disk.file_names().unwrap_or_default().is_empty());
        assert!(anew.file_names().unwrap().is_empty() && anew.is_at(&path) && !disk.is_at(&path));
        fs::remove_dir(&path).unwrap();
    }
}

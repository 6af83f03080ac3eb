//! A disk in memory for tests. It can simulate crashes, errors and a full disk.
//!
//! A file has three contents:
//! - `cache` is what all readers see.
//! - `durable` is what is on the disk.
//! - `assumed_durable` is what the operating system considers to be on the disk.
//!
//! A sync writes the sectors in which `cache` and `assumed_durable` differ. A failed sync leaves out some of them, but
//! updates `assumed_durable` for all of them, as real systems do.
//!
//! A simulated crash returns another disk. Each sector that was not synced has the old or the new content, at random.
//! Each file has the old or the new length, at random. The directory keeps only the first changes since its last sync.
//! The number of these changes is random.
//!
//! A disk that *copies on write* acts like ZFS. `allocate` reserves nothing, and a write needs free space also for pages
//! that the file has. A store into a mapping gets its space in the next sync, which fails if the disk is full.
//!
//! The cache is the memory of the mappings. It has the maximum length from the start and never moves.

#![allow(unsafe_code)]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use memmap2::{MmapMut, MmapRaw};
use parking_lot::Mutex;

use super::storage::{Mapping, PageAccess, Storage, StorageFile};
use cairn_base::random::Rng;

const SECTOR_BYTES: usize = 512;
const PAGE_BYTES: usize = 4096;
const TEMPORARY_BYTES_MAX: usize = 256 << 20;

/// Operations that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOperation {
    Create,
    Rename,
    Write,
    Sync,
    SyncDirectory,
}

/// What a power failure loses of the data that was not synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheLoss {
    /// Random sectors of all files.
    Sectors,
    /// All changes of some files. So each file is valid, but the files do not fit together.
    Files,
}

/// Planned failures of one kind of operation.
struct PlannedFailure {
    operation: DiskOperation,
    /// Number of operations that succeed before the first failure.
    skip: u64,
    /// Number of failures.
    count: u64,
    error_number: i32,
}

/// A disk. Clones share its content.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<DiskShared>);

type Observer = Box<dyn Fn(&str) + Send + Sync>;

struct DiskShared {
    file_bytes_max: usize,
    state: Mutex<DiskState>,
    observer: OnceLock<Observer>,
}

struct DiskState {
    names: BTreeMap<String, Arc<Inode>>,
    durable_names: BTreeMap<String, Arc<Inode>>,
    /// Changes of the directory since it was last synced, oldest first.
    changes: Vec<DirectoryChange>,
    planned_failures: Vec<PlannedFailure>,
    capacity_bytes: u64,
    used_pages: u64,
    copies_on_write: bool,
    sync_delay: Duration,
    sync_count: u64,
    rng: Rng,
}

enum DirectoryChange {
    Create(String, Arc<Inode>),
    Rename(String, String),
    Remove(String),
}

/// Memory of a file, shared with its mappings. Uses no memory where nothing was written.
struct PageCache(MmapRaw);

struct Inode {
    cache: Arc<PageCache>,
    content: Mutex<FileContent>,
}

struct FileContent {
    len: usize,
    /// Content on the disk. Its length is the largest length that the file ever had. After this length, the cache has
    /// only zeros.
    durable: Vec<u8>,
    durable_len: usize,
    assumed_durable: Vec<u8>,
    /// Pages that use disk space.
    pages: BTreeSet<usize>,
}

impl PageCache {
    fn new(len: usize) -> Arc<PageCache> {
        Arc::new(PageCache(MmapMut::map_anon(len).expect("enough memory").into()))
    }

    fn len(&self) -> usize {
        self.0.len()
    }

    fn address(&self) -> *mut u8 {
        self.0.as_mut_ptr()
    }

    fn read(&self, into: &mut [u8], at: usize) {
        assert!(at + into.len() <= self.len());
        let (words, rest) = into.as_chunks_mut::<8>();
        let rest_at = at + words.len() * 8;
        for (index, word) in words.iter_mut().enumerate() {
            // SAFETY: the check above keeps this within the memory, which lives as long as `self`. An array of bytes
            // needs no alignment.
            *word = unsafe { self.address().add(at + index * 8).cast::<[u8; 8]>().read_volatile() };
        }
        for (index, byte) in rest.iter_mut().enumerate() {
            // SAFETY: as above.
            *byte = unsafe { self.address().add(rest_at + index).read_volatile() };
        }
    }

    fn write(&self, bytes: &[u8], at: usize) {
        assert!(at + bytes.len() <= self.len(), "a file of the simulated disk exceeds its maximum size");
        let (words, rest) = bytes.as_chunks::<8>();
        let rest_at = at + words.len() * 8;
        for (index, word) in words.iter().enumerate() {
            // SAFETY: the check above keeps this within the memory, which lives as long as `self`. An array of bytes
            // needs no alignment.
            unsafe { self.address().add(at + index * 8).cast::<[u8; 8]>().write_volatile(*word) };
        }
        for (index, byte) in rest.iter().enumerate() {
            // SAFETY: as above.
            unsafe { self.address().add(rest_at + index).write_volatile(*byte) };
        }
    }
}

impl FileContent {
    /// Changes the length of the file.
    fn set_len(&mut self, len: usize) {
        self.len = len;
        if self.durable.len() < len {
            self.durable.resize(len, 0);
            self.assumed_durable.resize(len, 0);
        }
    }
}

impl Inode {
    /// Returns a file with these bytes, which are all durable. It can grow to `bytes_max` bytes.
    fn new(bytes: &[u8], bytes_max: usize, pages: BTreeSet<usize>) -> Arc<Inode> {
        let cache = PageCache::new(bytes_max);
        cache.write(bytes, 0);
        let (len, durable) = (bytes.len(), bytes.to_vec());
        let content = FileContent { len, assumed_durable: durable.clone(), durable, durable_len: len, pages };
        Arc::new(Inode { cache, content: Mutex::new(content) })
    }

    /// Calls `each` with the byte range and the cached content of every dirty sector. A sector is dirty if the cache
    /// differs from `assumed_durable`.
    fn for_each_dirty_sector(
        &self,
        content: &mut FileContent,
        mut each: impl FnMut(&mut FileContent, Range<usize>, &[u8]),
    ) {
        let mut sector = [0; SECTOR_BYTES];
        for at in (0..content.assumed_durable.len()).step_by(SECTOR_BYTES) {
            let range = at..(at + SECTOR_BYTES).min(content.assumed_durable.len());
            let sector = &mut sector[..range.len()];
            self.cache.read(sector, at);
            if content.assumed_durable[range.clone()] != *sector {
                each(content, range, sector);
            }
        }
    }

    fn write_zeros(&self, range: Range<usize>) {
        self.cache.write(&vec![0; range.len()], range.start);
    }
}

impl SimulatedDisk {
    /// Creates an empty disk. Its files can grow to `file_bytes_max` bytes.
    pub fn new(seed: u64, file_bytes_max: usize) -> SimulatedDisk {
        let state = DiskState {
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            changes: Vec::new(),
            planned_failures: Vec::new(),
            capacity_bytes: u64::MAX,
            used_pages: 0,
            copies_on_write: false,
            sync_delay: Duration::ZERO,
            sync_count: 0,
            rng: Rng::from_seed(seed),
        };
        SimulatedDisk(Arc::new(DiskShared { file_bytes_max, state: Mutex::new(state), observer: OnceLock::new() }))
    }

    /// Calls `observer` with the name of a file before this file is created, changed or synced, and after it is renamed
    /// or removed. The disk is not locked meanwhile.
    pub fn set_observer(&self, observer: impl Fn(&str) + Send + Sync + 'static) {
        assert!(self.0.observer.set(Box::new(observer)).is_ok(), "a disk has one observer");
    }

    fn notify_observer(&self, name: &str) {
        self.0.observer.get().inspect(|observer| observer(name));
    }

    /// Lets `count` operations of this kind fail, after `skip` successful ones.
    pub fn plan_failure(&self, operation: DiskOperation, skip: u64, count: u64, error_number: i32) {
        self.0.state.lock().planned_failures.push(PlannedFailure { operation, skip, count, error_number });
    }

    /// Cancels all planned failures.
    pub fn clear_failures(&self) {
        self.0.state.lock().planned_failures.clear();
    }

    /// Returns the disk space of all files.
    pub fn used_bytes(&self) -> u64 {
        self.0.state.lock().used_pages * PAGE_BYTES as u64
    }

    pub fn set_capacity(&self, bytes: u64) {
        self.0.state.lock().capacity_bytes = bytes;
    }

    pub fn copy_on_write(&self) {
        self.0.state.lock().copies_on_write = true;
    }

    /// Makes every sync take this long.
    pub fn set_sync_delay(&self, delay: Duration) {
        self.0.state.lock().sync_delay = delay;
    }

    /// Returns how many times files were synced.
    pub fn sync_count(&self) -> u64 {
        self.0.state.lock().sync_count
    }

    /// Returns the disk as it would be after a power failure now. If another thread stores into a mapping during the
    /// call, the result may or may not include these bytes.
    pub fn after_crash(&self, seed: u64) -> SimulatedDisk {
        self.after_crash_with(seed, CacheLoss::Sectors)
    }

    /// Like [`SimulatedDisk::after_crash`], but `loss` selects what is lost together.
    pub fn after_crash_with(&self, seed: u64, loss: CacheLoss) -> SimulatedDisk {
        let mut rng = Rng::from_seed(seed);
        let state = self.0.state.lock();
        let mut names = state.durable_names.clone();
        let happened = rng.below(state.changes.len() as u64 + 1) as usize;
        for change in &state.changes[..happened] {
            match change {
                DirectoryChange::Create(name, inode) => {
                    names.insert(name.clone(), Arc::clone(inode));
                }
                DirectoryChange::Rename(from, to) => {
                    if let Some(inode) = names.remove(from) {
                        names.insert(to.clone(), inode);
                    }
                }
                DirectoryChange::Remove(name) => {
                    names.remove(name);
                }
            }
        }
        // This share is random, so that some crashes lose nearly all unsynced sectors and others nearly none.
        let kept_of_eight = rng.below(9);
        let after = |inode: &Inode, rng: &mut Rng| {
            let kept_of_eight = match loss {
                CacheLoss::Sectors => kept_of_eight,
                CacheLoss::Files => 8 * rng.below(2),
            };
            let mut content = inode.content.lock();
            let mut bytes = content.durable.clone();
            inode.for_each_dirty_sector(&mut content, |_, range, sector| {
                if rng.below(8) < kept_of_eight {
                    bytes[range].copy_from_slice(sector);
                }
            });
            let len = if rng.below(8) < kept_of_eight { content.len } else { content.durable_len };
            Inode::new(&bytes[..len], inode.cache.len(), content.pages.clone())
        };
        let names = names.iter().map(|(name, inode)| (name.clone(), after(inode, &mut rng))).collect();
        self.with_files(names, rng, state.copies_on_write)
    }

    /// Returns the disk as it would be if the process ended now. No written data is lost, but unsynced data does not
    /// become durable.
    pub fn after_kill(&self) -> SimulatedDisk {
        let state = self.0.state.lock();
        let mut copies = Vec::<(*const Inode, Arc<Inode>)>::new();
        let mut copied = |inode: &Arc<Inode>| {
            if let Some((_, copy)) = copies.iter().find(|(of, _)| std::ptr::eq(*of, &**inode)) {
                return Arc::clone(copy);
            }
            let content = inode.content.lock();
            let cache = PageCache::new(inode.cache.len());
            let mut bytes = vec![0; content.durable.len()];
            inode.cache.read(&mut bytes, 0);
            cache.write(&bytes, 0);
            let content = FileContent {
                len: content.len,
                durable: content.durable.clone(),
                durable_len: content.durable_len,
                assumed_durable: content.assumed_durable.clone(),
                pages: content.pages.clone(),
            };
            let copy = Arc::new(Inode { cache, content: Mutex::new(content) });
            copies.push((&raw const **inode, Arc::clone(&copy)));
            copy
        };
        let names = state.names.iter().map(|(name, inode)| (name.clone(), copied(inode))).collect();
        let durable_names = state.durable_names.iter().map(|(name, inode)| (name.clone(), copied(inode))).collect();
        let changes = state
            .changes
            .iter()
            .map(|change| match change {
                DirectoryChange::Create(name, inode) => DirectoryChange::Create(name.clone(), copied(inode)),
                DirectoryChange::Rename(from, to) => DirectoryChange::Rename(from.clone(), to.clone()),
                DirectoryChange::Remove(name) => DirectoryChange::Remove(name.clone()),
            })
            .collect();
        let disk = self.with_files(names, state.rng.clone(), state.copies_on_write);
        let mut other = disk.0.state.lock();
        (other.durable_names, other.changes) = (durable_names, changes);
        drop(other);
        disk
    }

    fn with_files(&self, names: BTreeMap<String, Arc<Inode>>, mut rng: Rng, copies_on_write: bool) -> SimulatedDisk {
        let disk = SimulatedDisk::new(rng.next_u64(), self.0.file_bytes_max);
        let mut state = disk.0.state.lock();
        state.used_pages = names.values().map(|inode| inode.content.lock().pages.len() as u64).sum();
        state.durable_names = names.clone();
        state.copies_on_write = copies_on_write;
        state.names = names;
        drop(state);
        disk
    }

    /// Returns the content of a file.
    pub fn read_file(&self, name: &str) -> Vec<u8> {
        let inode = Arc::clone(&self.0.state.lock().names[name]);
        let mut bytes = vec![0; inode.content.lock().len];
        inode.cache.read(&mut bytes, 0);
        bytes
    }

    /// Replaces a file by one with these bytes, which are all durable.
    pub fn write_file(&self, name: &str, bytes: &[u8]) {
        let pages: BTreeSet<usize> = (0..bytes.len().div_ceil(PAGE_BYTES)).collect();
        let mut state = self.0.state.lock();
        state.used_pages += pages.len() as u64;
        let inode = Inode::new(bytes, self.0.file_bytes_max, pages);
        state.durable_names.insert(name.to_owned(), Arc::clone(&inode));
        if let Some(replaced) = state.names.insert(name.to_owned(), inode) {
            state.used_pages -= replaced.content.lock().pages.len() as u64;
        }
    }

    fn open_inode(&self, name: &str, inode: Arc<Inode>) -> Arc<dyn StorageFile> {
        Arc::new(SimulatedFile { disk: self.clone(), name: name.to_owned(), inode })
    }
}

impl DiskState {
    fn check_failure(&mut self, operation: DiskOperation) -> io::Result<()> {
        for fault in self.planned_failures.iter_mut().filter(|fault| fault.operation == operation && fault.count > 0) {
            if fault.skip > 0 {
                fault.skip -= 1;
                continue;
            }
            fault.count -= 1;
            return Err(io::Error::from_raw_os_error(fault.error_number));
        }
        Ok(())
    }

    /// Gives disk space to a page that is written.
    fn write_page(&mut self, content: &mut FileContent, page: usize) -> io::Result<()> {
        let needs_space = self.copies_on_write || !content.pages.contains(&page);
        if needs_space && (self.used_pages + 1) * PAGE_BYTES as u64 > self.capacity_bytes {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        self.used_pages += u64::from(content.pages.insert(page));
        Ok(())
    }

    fn find_file(&self, name: &str) -> io::Result<Arc<Inode>> {
        self.names.get(name).cloned().ok_or_else(|| io::Error::from_raw_os_error(libc::ENOENT))
    }
}

impl Storage for SimulatedDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        let inode = self.0.state.lock().find_file(name)?;
        Ok(self.open_inode(name, inode))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        self.notify_observer(name);
        let mut state = self.0.state.lock();
        state.check_failure(DiskOperation::Create)?;
        if let Ok(inode) = state.find_file(name) {
            drop(state);
            let file = self.open_inode(name, inode);
            file.set_len(0)?;
            return Ok(file);
        }
        let inode = Inode::new(&[], self.0.file_bytes_max, BTreeSet::new());
        state.changes.push(DirectoryChange::Create(name.to_owned(), Arc::clone(&inode)));
        state.names.insert(name.to_owned(), Arc::clone(&inode));
        Ok(self.open_inode(name, inode))
    }

    /// The file is on a disk of its own, because no crash can leave anything of it.
    fn create_temporary(&self) -> io::Result<Arc<dyn StorageFile>> {
        self.0.state.lock().check_failure(DiskOperation::Create)?;
        SimulatedDisk::new(0, TEMPORARY_BYTES_MAX).create("temporary")
    }

    fn file_names(&self) -> io::Result<Vec<String>> {
        Ok(self.0.state.lock().names.keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.0.state.lock();
        state.check_failure(DiskOperation::Rename)?;
        let inode = state.find_file(from)?;
        state.names.remove(from);
        state.names.insert(to.to_owned(), inode);
        state.changes.push(DirectoryChange::Rename(from.to_owned(), to.to_owned()));
        drop(state);
        self.notify_observer(to);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.0.state.lock();
        let inode = state.find_file(name)?;
        state.names.remove(name);
        state.used_pages -= inode.content.lock().pages.len() as u64;
        state.changes.push(DirectoryChange::Remove(name.to_owned()));
        drop(state);
        self.notify_observer(name);
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut state = self.0.state.lock();
        state.check_failure(DiskOperation::SyncDirectory)?;
        state.durable_names = state.names.clone();
        state.changes.clear();
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.0.state.lock();
        Ok(state.capacity_bytes.saturating_sub(state.used_pages * PAGE_BYTES as u64))
    }

    fn total_bytes(&self) -> io::Result<u64> {
        Ok(self.0.state.lock().capacity_bytes)
    }
}

struct SimulatedFile {
    disk: SimulatedDisk,
    /// The name with which the file was opened.
    name: String,
    inode: Arc<Inode>,
}

impl StorageFile for SimulatedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.inode.content.lock().len as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.notify_observer(&self.name);
        let len = len as usize;
        let mut state = self.disk.0.state.lock();
        let mut content = self.inode.content.lock();
        if len < content.len {
            self.inode.write_zeros(len..content.len);
            let kept = content.pages.iter().copied().filter(|page| page * PAGE_BYTES < len).collect::<BTreeSet<_>>();
            state.used_pages -= (content.pages.len() - kept.len()) as u64;
            content.pages = kept;
        }
        content.set_len(len);
        Ok(())
    }

    fn read_at(&self, into: &mut [u8], at: u64) -> io::Result<()> {
        let content = self.inode.content.lock();
        if at as usize + into.len() > content.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.inode.cache.read(into, at as usize);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.disk.notify_observer(&self.name);
        let range = at as usize..at as usize + bytes.len();
        let mut state = self.disk.0.state.lock();
        state.check_failure(DiskOperation::Write)?;
        let mut content = self.inode.content.lock();
        for page in range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES) {
            state.write_page(&mut content, page)?;
        }
        let len = content.len.max(range.end);
        content.set_len(len);
        self.inode.cache.write(bytes, range.start);
        // Marks the sectors as dirty, even if their content is unchanged.
        for at in (range.start / SECTOR_BYTES * SECTOR_BYTES..range.end).step_by(SECTOR_BYTES) {
            let mut byte = [0];
            self.inode.cache.read(&mut byte, at);
            content.assumed_durable[at] = !byte[0];
        }
        Ok(())
    }

    fn allocate(&self, range: Range<u64>) -> io::Result<()> {
        if !self.disk.0.state.lock().copies_on_write {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.punch_hole(range.clone())?;
        self.set_len(self.len()?.max(range.end))
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        let mut state = self.disk.0.state.lock();
        if state.copies_on_write {
            return Ok(());
        }
        let outcome = state.check_failure(DiskOperation::Sync);
        let mut content = self.inode.content.lock();
        self.inode.for_each_dirty_sector(&mut content, |content, sector, bytes| {
            if (sector.start as u64) < range.end && (sector.end as u64) > range.start && state.rng.below(4) > 0 {
                if outcome.is_ok() {
                    content.durable[sector.clone()].copy_from_slice(bytes);
                }
                content.assumed_durable[sector].copy_from_slice(bytes);
            }
        });
        outcome
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.notify_observer(&self.name);
        let (mut outcome, delay, mut rng) = {
            let mut state = self.disk.0.state.lock();
            state.sync_count += 1;
            let seed = state.rng.next_u64();
            (state.check_failure(DiskOperation::Sync), state.sync_delay, Rng::from_seed(seed))
        };
        std::thread::sleep(delay);
        // Wait while `after_crash` copies the disk under this lock. Otherwise this sync could report success for data
        // that is missing in the copy.
        let mut state = self.disk.0.state.lock();
        let mut content = self.inode.content.lock();
        self.inode.for_each_dirty_sector(&mut content, |content, sector, bytes| {
            if state.copies_on_write && outcome.is_ok() && sector.start < content.len {
                outcome = state.write_page(content, sector.start / PAGE_BYTES);
            }
            if outcome.is_ok() || rng.below(2) == 0 {
                content.durable[sector.clone()].copy_from_slice(bytes);
            }
            content.assumed_durable[sector].copy_from_slice(bytes);
        });
        content.durable_len = content.len;
        outcome
    }

    fn punch_hole(&self, range: Range<u64>) -> io::Result<()> {
        self.disk.notify_observer(&self.name);
        let mut state = self.disk.0.state.lock();
        let mut content = self.inode.content.lock();
        let range = range.start as usize..range.end as usize;
        for page in range.start.div_ceil(PAGE_BYTES)..range.end / PAGE_BYTES {
            state.used_pages -= u64::from(content.pages.remove(&page));
        }
        self.inode.write_zeros(range.start.min(content.len)..range.end.min(content.len));
        Ok(())
    }

    fn disk_bytes(&self) -> io::Result<u64> {
        Ok((self.inode.content.lock().pages.len() * PAGE_BYTES) as u64)
    }

    fn map(&self, len: usize) -> io::Result<Mapping> {
        fn populate(_: *mut u8, _: usize, _: PageAccess) -> io::Result<()> {
            Ok(())
        }
        if len > self.inode.cache.len() {
            return Err(io::Error::from_raw_os_error(libc::ENOMEM));
        }
        let cache = Arc::clone(&self.inode.cache);
        // SAFETY: the check above makes sure that the memory has at least `len` bytes. It does not move while the
        // owner, an Arc of it, lives.
        Ok(unsafe { Mapping::new(cache.address(), len, populate, Box::new(cache)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_synced_sectors_and_some_others() {
        let (mut kept, mut lost) = (0, 0);
        for seed in 0..100 {
            let disk = SimulatedDisk::new(seed, 64 << 10);
            let file = disk.create("one").unwrap();
            file.write_at(&[1; 4096], 0).unwrap();
            file.sync().unwrap();
            disk.sync_directory().unwrap();
            let mapping = file.map(8192).unwrap();
            // SAFETY: nobody else uses the file.
            unsafe { mapping.bytes_mut(512..1024) }.fill(2);
            disk.create("two").unwrap();
            let after = disk.after_crash(seed);
            let bytes = after.read_file("one");
            assert!(bytes[..512] == [1; 512] && bytes[1024..] == [1; 3072]);
            match bytes[512..1024] {
                [2, ..] => kept += 1,
                _ => lost += 1,
            }
            assert_eq!(disk.after_kill().read_file("one")[512..1024], [2; 512]);
        }
        assert!(kept > 10 && lost > 10, "{kept} {lost}");
    }

    #[test]
    fn after_a_failed_sync_the_data_must_be_written_again() {
        let disk = SimulatedDisk::new(7, 64 << 10);
        let file = disk.create("one").unwrap();
        disk.sync_directory().unwrap();
        file.write_at(&[1; 32 << 10], 0).unwrap();
        disk.plan_failure(DiskOperation::Sync, 0, 1, libc::EIO);
        assert!(file.sync().is_err());
        file.sync().unwrap();
        assert!(disk.after_crash(1).read_file("one").contains(&0));
        file.write_at(&[1; 32 << 10], 0).unwrap();
        file.sync().unwrap();
        assert!(!disk.after_crash(1).read_file("one").contains(&0));
        disk.set_capacity(32 << 10);
        assert_eq!(file.write_at(&[1], 40 << 10).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
        file.punch_hole(0..4096).unwrap();
        file.write_at(&[1], 40 << 10).unwrap();
    }
}

//! Storage for encoded keys that wait for the thread of a job. The first megabytes are in memory, and the rest is in a
//! file without a name in the data directory. If the directory is not writable or has little space, the rest stays in
//! memory, too. This is at most one old value for each key that clients change during the job.
//!
//! Any thread can add bytes. If the spool has failed, the job ends with this error, and commands continue.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::engine::temporary_files::{has_temporary_space, temporary_file};

/// Chunks go to the file while the spool has this many bytes in memory.
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// Short pieces are joined until a chunk has this size.
const CHUNK_BYTES: usize = 32 << 10;
/// The free space is checked whenever the file has grown by this many bytes.
const GROWTH_BYTES: u64 = 1 << 20;

pub struct Chunk {
    place: Place,
    /// Number of keys that begin in the chunk.
    pub keys: usize,
}

enum Place {
    Memory(Vec<u8>),
    File { offset: u64, bytes: usize },
}

pub struct Spool {
    memory_bytes_max: AtomicUsize,
    memory_bytes: AtomicUsize,
    file: Mutex<SpoolFile>,
    failure: OnceLock<io::Error>,
}

#[derive(Default)]
struct SpoolFile {
    /// `None` until the first chunk needs the file.
    file: Option<Arc<File>>,
    end: u64,
    /// Length up to which the file may grow before the next check of the free space.
    allowed_bytes: u64,
    /// Number of chunks in the file. If there are none, its space is used again.
    chunks: usize,
}

impl Spool {
    /// Creates one of `spool_count` spools, which share the memory limit.
    pub fn new(spool_count: usize) -> Spool {
        let memory_bytes_max = AtomicUsize::new(MEMORY_BYTES_MAX / spool_count);
        Spool { memory_bytes_max, memory_bytes: AtomicUsize::new(0), file: Mutex::default(), failure: OnceLock::new() }
    }

    pub fn fail(&self, error: io::Error) {
        self.failure.get_or_init(|| error);
    }

    pub fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Returns the first failure.
    pub fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |error| Err(io::Error::new(error.kind(), error.to_string())))
    }

    pub fn read<'c>(&self, chunk: &'c Chunk) -> io::Result<Cow<'c, [u8]>> {
        match &chunk.place {
            Place::Memory(bytes) => Ok(Cow::Borrowed(bytes)),
            Place::File { offset, bytes } => {
                let file = self.file.lock().file.clone().expect("the file has this chunk");
                let mut buffer = vec![0; *bytes];
                file.read_exact_at(&mut buffer, *offset)?;
                Ok(Cow::Owned(buffer))
            }
        }
    }

    pub fn free(&self, chunk: Chunk) {
        match chunk.place {
            Place::Memory(bytes) => drop(self.memory_bytes.fetch_sub(bytes.len(), Ordering::Relaxed)),
            Place::File { .. } => {
                let mut file = self.file.lock();
                file.chunks -= 1;
                if file.chunks == 0 {
                    file.end = 0;
                }
            }
        }
    }

    fn new_chunk(&self, bytes: Vec<u8>, keys: usize) -> Chunk {
        self.memory_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        Chunk { place: Place::Memory(bytes), keys }
    }

    /// Moves a complete chunk to the file if the memory is full.
    fn seal(&self, chunk: &mut Chunk) {
        let Place::Memory(bytes) = &mut chunk.place else { return };
        if self.memory_bytes.load(Ordering::Relaxed) <= self.memory_bytes_max.load(Ordering::Relaxed) {
            return bytes.shrink_to_fit();
        }
        match self.write(bytes) {
            Ok(place) => {
                self.memory_bytes.fetch_sub(bytes.len(), Ordering::Relaxed);
                chunk.place = place;
            }
            Err(error) => {
                if self.memory_bytes_max.swap(usize::MAX, Ordering::Relaxed) != usize::MAX {
                    tracing::warn!(
                        "A temporary file cannot be written: {error}. Until the job ends, the old values of changed keys \
                         stay in memory. See mem_background in INFO."
                    );
                }
                bytes.shrink_to_fit();
            }
        }
    }

    fn write(&self, bytes: &[u8]) -> io::Result<Place> {
        let SpoolFile { file, end, allowed_bytes, chunks } = &mut *self.file.lock();
        let new_end = *end + bytes.len() as u64;
        if new_end > *allowed_bytes {
            if !has_temporary_space(new_end + GROWTH_BYTES - *allowed_bytes) {
                return Err(ErrorKind::StorageFull.into());
            }
            *allowed_bytes = new_end + GROWTH_BYTES;
        }
        let file = match file {
            Some(file) => file,
            None => file.insert(Arc::new(temporary_file()?)),
        };
        let offset = *end;
        file.write_all_at(bytes, offset)?;
        *end = new_end;
        *chunks += 1;
        Ok(Place::File { offset, bytes: bytes.len() })
    }
}

/// Bytes of a spool, in the order in which they must be written. A piece is never split between two chunks.
#[derive(Default)]
pub struct ChunkQueue {
    chunks: VecDeque<Chunk>,
    /// Chunks of items that were read early, by position. They wait for [`ChunkQueue::release_early`].
    early: BTreeMap<u128, Chunk>,
    total_bytes: u64,
}

impl ChunkQueue {
    /// Returns the length of all pieces that were ever added.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    pub fn push(&mut self, spool: &Spool, piece: Vec<u8>, keys: usize) {
        self.total_bytes += piece.len() as u64;
        match self.chunks.back_mut() {
            Some(Chunk { place: Place::Memory(last), keys: last_keys }) if last.len() + piece.len() <= CHUNK_BYTES => {
                spool.memory_bytes.fetch_add(piece.len(), Ordering::Relaxed);
                last.extend_from_slice(&piece);
                *last_keys += keys;
            }
            _ => {
                self.seal(spool);
                self.chunks.push_back(spool.new_chunk(piece, keys));
            }
        }
    }

    /// Keeps a piece back until [`ChunkQueue::release_early`] reaches its position.
    pub fn push_early(&mut self, spool: &Spool, position: u128, piece: Vec<u8>) {
        self.total_bytes += piece.len() as u64;
        let mut chunk = spool.new_chunk(piece, 0);
        spool.seal(&mut chunk);
        assert!(self.early.insert(position, chunk).is_none(), "each item is read once");
    }

    /// Appends the early pieces up to this position.
    pub fn release_early(&mut self, position: u128) {
        while let Some(first) = self.early.first_entry().filter(|first| *first.key() <= position) {
            self.chunks.push_back(first.remove());
        }
    }

    /// Moves the last chunk to the file if the memory is full.
    pub fn seal(&mut self, spool: &Spool) {
        if let Some(last) = self.chunks.back_mut() {
            spool.seal(last);
        }
    }

    pub fn pop(&mut self) -> Option<Chunk> {
        self.chunks.pop_front()
    }
}

//! Reads cold values, on threads that hold no lock.
//!
//! A worker gives the reads of a client to the *readers*. Each of these few threads takes all reads that wait, and sends
//! them to the disk together. The client keeps the values until its request runs again, so cooling cannot take them away
//! meanwhile. Other threads may wait for the disk themselves, and use a [`ColdBatch`].

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::Engine;
use super::clients::ClientHandle;
use super::memory::cooling::Cooler;
use super::pool::Pool;
use crate::base::key_slot::SlotId;
use crate::base::memory;
use crate::store::tiers::{ColdValue, LoadedValue, Position};
use crate::store::{DbIndex, SlotData, StoredEntry};

/// Limits for the values that one thread reads together.
const BATCH_VALUES_MAX: usize = 64;
const BATCH_BYTES_MAX: u64 = 1 << 20;
/// A new read waits if the running reads have more bytes than `maxmemory` divided by this number.
const READING_DIVISOR: u64 = 32;

/// Cold values that one thread reads together.
#[derive(Default)]
pub struct ColdBatch {
    values: Vec<ColdValue>,
    bytes: u64,
}

impl ColdBatch {
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.values.len() >= BATCH_VALUES_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    fn push(&mut self, value: ColdValue) {
        self.bytes += value.memory_bytes;
        self.values.push(value);
    }

    /// Adds an entry of the locked slot `id`, if it is cold.
    pub fn add(&mut self, engine: &Engine, id: SlotId, db: DbIndex, entry: StoredEntry<'_>) {
        let value = engine.keyspace.tiers().and_then(|tiers| tiers.cold_value(id, db, entry));
        value.into_iter().for_each(|value| self.push(value));
    }

    pub fn add_key(&mut self, engine: &Engine, id: SlotId, slot: &SlotData, index: DbIndex, key: &[u8]) {
        let db = slot.db_or_empty(index);
        let found = db.find(engine.keyspace.hasher().hash(key), key);
        found.into_iter().for_each(|at| self.add(engine, id, index, db.entry(at)));
    }

    /// Brings the values into memory, and waits for the disk. The caller must hold no slot. A value stays cold after an
    /// error, or if its key has changed.
    pub fn load(self, engine: &Engine) {
        let Some(tiers) = engine.keyspace.tiers().filter(|_| !self.is_empty()) else { return };
        // The loaded values count as data for `maxmemory`, not as temporary memory of the calling job.
        memory::run_outside_job(|| {
            Cooler::default().run(engine, &engine.config.load());
            for (value, loaded) in self.values.iter().zip(tiers.read(&self.values)) {
                let (key, mut slot) = (value.entry().key(), engine.keyspace.lock(value.slot));
                let found = slot.db_or_empty(value.db).find(engine.keyspace.hasher().hash(key), key);
                found.zip(loaded.ok()).into_iter().for_each(|(at, loaded)| slot.install(value.db, at, loaded));
            }
        });
    }
}

/// The threads that read cold values for the workers.
pub struct ColdReaders {
    pool: Pool,
    threads_max: usize,
    queue: Mutex<Queue>,
    reading_bytes: AtomicU64,
}

#[derive(Default)]
struct Queue {
    reads: VecDeque<(ColdValue, Arc<Results>)>,
    thread_count: usize,
}

impl ColdReaders {
    pub fn new(workers: usize) -> ColdReaders {
        // Two more threads than workers, so that some can read while others decode their values.
        let (threads_max, (queue, reading_bytes)) = (workers + 2, Default::default());
        ColdReaders { pool: Pool::new(threads_max), threads_max, queue, reading_bytes }
    }

    fn add(&self, engine: &Arc<Engine>, values: impl ExactSizeIterator<Item = ColdValue>, results: &Arc<Results>) {
        let mut queue = self.queue.lock();
        // A running thread will take the reads that are already in the queue. So only new batches need threads.
        let batch_count = |queue: &Queue| queue.reads.len().div_ceil(BATCH_VALUES_MAX);
        let old_count = batch_count(&queue);
        queue.reads.extend(values.map(|value| (value, results.clone())));
        let new_threads = (batch_count(&queue) - old_count).min(self.threads_max - queue.thread_count);
        queue.thread_count += new_threads;
        drop(queue);
        for engine in std::iter::repeat_n(engine, new_threads).cloned() {
            self.pool.run(move || while engine.cold_readers.read_batch(&engine) {});
        }
    }

    /// Returns false if no read waits. The thread must then end its job.
    fn read_batch(&self, engine: &Engine) -> bool {
        let (mut batch, mut receivers, mut queue) = (ColdBatch::default(), Vec::new(), self.queue.lock());
        while !batch.is_full()
            && let Some((value, results)) = queue.reads.pop_front()
        {
            batch.push(value);
            receivers.push(results);
        }
        let Some(tiers) = engine.keyspace.tiers().filter(|_| !batch.is_empty()) else {
            queue.thread_count -= 1;
            return false;
        };
        drop(queue);
        // After an error or a panic, the command reads the value itself, and replies with the error.
        let mut loaded = catch_unwind(AssertUnwindSafe(|| tiers.read(&batch.values))).unwrap_or_default().into_iter();
        self.reading_bytes.fetch_sub(batch.bytes, Ordering::Relaxed);
        for (value, results) in batch.values.iter().zip(receivers) {
            results.loaded.lock().extend(loaded.next().and_then(Result::ok).map(|loaded| (place_of(value), loaded)));
            if results.running_count.fetch_sub(1, Ordering::AcqRel) == 1 {
                results.client.wake();
            }
        }
        true
    }
}

type Place = (SlotId, Position);

fn place_of(value: &ColdValue) -> Place {
    (value.slot, value.position())
}

/// The cold values of the next requests of one client.
pub struct ColdReads {
    wanted: BTreeMap<Place, ColdValue>,
    wanted_bytes: u64,
    results: Arc<Results>,
    /// The number of commands that the client had run when its last reads began.
    began_at: u64,
    /// How often the client has waited for reads since it had run `began_at` commands.
    wait_count: u32,
}

struct Results {
    client: Arc<ClientHandle>,
    running_count: AtomicUsize,
    loaded: Mutex<BTreeMap<Place, LoadedValue>>,
}

impl ColdReads {
    pub fn new(client: Arc<ClientHandle>) -> ColdReads {
        let (wanted, wanted_bytes, began_at, wait_count, running_count, loaded) = Default::default();
        ColdReads {
            wanted,
            wanted_bytes,
            results: Arc::new(Results { client, running_count, loaded }),
            began_at,
            wait_count,
        }
    }

    /// Plans to read a value, unless it is planned or has arrived.
    pub fn want(&mut self, value: ColdValue) {
        let (place, bytes) = (place_of(&value), value.memory_bytes);
        if !self.results.loaded.lock().contains_key(&place) && self.wanted.insert(place, value).is_none() {
            self.wanted_bytes += bytes;
        }
    }

    pub fn wanted_bytes(&self) -> u64 {
        self.wanted_bytes
    }

    pub fn cancel_wanted(&mut self) {
        (self.wanted, self.wanted_bytes) = Default::default();
    }

    /// Begins the planned reads, and wakes the client after the last one. Returns false instead if too many bytes are
    /// being read.
    pub fn begin(&mut self, engine: &Arc<Engine>, maxmemory: u64) -> bool {
        let (readers, wanted) = (&engine.cold_readers, std::mem::take(&mut self.wanted));
        let bytes = std::mem::take(&mut self.wanted_bytes);
        let add = |reading: u64| (reading <= maxmemory / READING_DIVISOR).then_some(reading + bytes);
        if readers.reading_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return false;
        }
        (self.wait_count, self.began_at) = (self.wait_count() + 1, self.results.client.commands_total.get());
        self.results.running_count.fetch_add(wanted.len(), Ordering::Relaxed);
        readers.add(engine, wanted.into_values(), &self.results);
        true
    }

    pub fn is_running(&self) -> bool {
        self.results.running_count.load(Ordering::Acquire) > 0
    }

    /// Returns how often the next request of the client has waited for reads.
    pub fn wait_count(&self) -> u32 {
        if self.began_at == self.results.client.commands_total.get() { self.wait_count } else { 0 }
    }

    pub fn take(&mut self, slot: SlotId, position: Position) -> Option<LoadedValue> {
        self.results.loaded.lock().remove(&(slot, position))
    }
}

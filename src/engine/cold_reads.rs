//! Reads cold values for a client, on threads that hold no lock. The client keeps the values until its request runs
//! again, so cooling cannot take them away meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::Engine;
use super::clients::ClientHandle;
use super::pool::Pool;
use crate::base::key_slot::SlotId;
use crate::store::tiers::{ColdValue, LoadedValue, Position};

/// An SSD needs many reads at a time for its full speed.
const THREADS_MAX: usize = 32;
/// A new read waits if the running reads have more bytes than `maxmemory` divided by this number.
const READING_DIVISOR: u64 = 32;

/// The threads that read cold values.
pub struct ColdReaders {
    pool: Pool,
    reading_bytes: AtomicU64,
}

impl Default for ColdReaders {
    fn default() -> ColdReaders {
        ColdReaders { pool: Pool::new(THREADS_MAX), reading_bytes: AtomicU64::new(0) }
    }
}

type Place = (SlotId, Position);

/// The cold values of the next requests of one client.
#[derive(Default)]
pub struct ColdReads {
    wanted: BTreeMap<Place, ColdValue>,
    wanted_bytes: u64,
    results: Arc<Results>,
    /// The number of commands that the client had run when its last reads began.
    began_at: Option<u64>,
}

#[derive(Default)]
struct Results {
    running_count: AtomicUsize,
    loaded: Mutex<BTreeMap<Place, LoadedValue>>,
}

/// Ends a read when it is dropped, so also after a panic.
struct RunningRead {
    engine: Arc<Engine>,
    client: Arc<ClientHandle>,
    results: Arc<Results>,
    bytes: u64,
}

impl Drop for RunningRead {
    fn drop(&mut self) {
        self.engine.cold_readers.reading_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if self.results.running_count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.client.wake();
        }
    }
}

impl RunningRead {
    /// After an error, the command reads the value itself, and replies with the error.
    fn run(self, value: &ColdValue) {
        if let Some(Ok(loaded)) = self.engine.keyspace.tiers().map(|tiers| tiers.read(value)) {
            self.results.loaded.lock().insert((value.slot, value.position()), loaded);
        }
    }
}

impl ColdReads {
    /// Plans to read a value, unless it is planned or has arrived.
    pub fn want(&mut self, value: ColdValue) {
        let place = (value.slot, value.position());
        if !self.results.loaded.lock().contains_key(&place) && self.wanted.insert(place, value).is_none() {
            self.wanted_bytes += place.1.bytes();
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
    pub fn begin(&mut self, engine: &Arc<Engine>, maxmemory: u64, client: &Arc<ClientHandle>) -> bool {
        let (readers, wanted) = (&engine.cold_readers, std::mem::take(&mut self.wanted));
        let bytes = std::mem::take(&mut self.wanted_bytes);
        let add = |reading: u64| (reading <= maxmemory / READING_DIVISOR).then_some(reading + bytes);
        if readers.reading_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return false;
        }
        self.began_at = Some(client.commands_total.get());
        self.results.running_count.fetch_add(wanted.len(), Ordering::Relaxed);
        for ((_, position), value) in wanted {
            let (engine, client, results) = (engine.clone(), client.clone(), self.results.clone());
            let read = RunningRead { engine, client, results, bytes: position.bytes() };
            readers.pool.run(move || read.run(&value));
        }
        true
    }

    pub fn is_running(&self) -> bool {
        self.results.running_count.load(Ordering::Acquire) > 0
    }

    /// Returns true if the next request of the client has waited for reads before.
    pub fn has_waited(&self, client: &ClientHandle) -> bool {
        self.began_at == Some(client.commands_total.get())
    }

    pub fn take(&mut self, slot: SlotId, position: Position) -> Option<LoadedValue> {
        self.results.loaded.lock().remove(&(slot, position))
    }
}

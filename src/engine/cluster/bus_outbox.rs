//! The published messages that wait for the thread of the cluster bus, and the limit of all queues of the bus.
//!
//! ```text
//! PUBLISH --append--> outbox --whole batches--> a queue for each connection --> sockets
//!    ^                                                     |
//!    +-- waits while the outbox and the longest queue of a working node are above the limit
//! ```
//! Workers and the bus share one mutex, and take no other lock while they hold it. The batches do not count for
//! `maxmemory`.

use std::time::Duration;

use parking_lot::Mutex;

use super::BusDelay;
use crate::base::memory::Gauge;
use crate::cluster::published::Published;
use crate::config::Config;
use crate::engine::persistence_state::restriction;
use crate::engine::state::Engine;
use crate::metrics::counter::SharedCounter;

/// Publishers wait if more than this is queued for a node.
pub const BACKLOG_BYTES_MAX: usize = 16 << 20;
/// Size of a full batch. A longer message has a batch of its own.
const BATCH_BYTES: usize = 64 << 10;
/// Memory that a batch needs in the queues, apart from its messages.
const BATCH_OVERHEAD_BYTES: usize = 128;
const ROOM_POLL: Duration = Duration::from_millis(1);

/// Consecutive messages with the same receivers, each with the light header.
pub struct Batch {
    bytes: Vec<u8>,
    pub count: u64,
    pub is_sharded: bool,
    gauge: Gauge,
}

impl Batch {
    pub fn new(is_sharded: bool) -> Batch {
        Batch { bytes: Vec::new(), count: 0, is_sharded, gauge: Gauge::default() }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the memory of the batch, or 0 if it is empty.
    pub fn memory_bytes(&self) -> usize {
        self.gauge.bytes() as usize
    }

    fn accepts(&self, published: &Published<'_>) -> bool {
        self.is_sharded == published.is_sharded && self.bytes.len() + published.light_len() <= BATCH_BYTES
    }

    pub fn push(&mut self, published: &Published<'_>) {
        let needed = self.bytes.len() + published.light_len();
        if needed > self.bytes.capacity() {
            let capacity = needed.max(BATCH_BYTES.min(4 * self.bytes.capacity()));
            self.gauge.set((capacity + BATCH_OVERHEAD_BYTES) as u64);
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        published.write_light(&mut self.bytes);
        self.count += 1;
    }
}

/// The moment at which the thread of the bus must take the batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// After the requests that this worker has already received. They may publish more messages.
    AfterRequests,
    Now,
}

#[derive(Default)]
pub struct BusOutbox {
    state: Mutex<OutboxState>,
    /// Number of published messages that were not sent to a node, summed over the nodes.
    pub dropped: SharedCounter,
}

#[derive(Default)]
struct OutboxState {
    batches: Vec<Batch>,
    /// Memory of `batches`.
    bytes: usize,
    /// Memory of the longest queue of a working node.
    queued_bytes: usize,
    /// The value of the restriction `BUS_FULL`.
    is_full: bool,
}

impl OutboxState {
    fn backlog_bytes(&self) -> usize {
        self.bytes + self.queued_bytes
    }

    fn push(&mut self, published: &Published<'_>) -> Option<Wake> {
        if !self.batches.last().is_some_and(|batch| batch.accepts(published)) {
            self.batches.push(Batch::new(published.is_sharded));
        }
        let (batch, before) = (self.batches.last_mut().expect("a batch with room"), self.bytes);
        self.bytes -= batch.memory_bytes();
        batch.push(published);
        self.bytes += batch.memory_bytes();
        let has_filled_batch = self.bytes / (2 * BATCH_BYTES) > before / (2 * BATCH_BYTES);
        if has_filled_batch { Some(Wake::Now) } else { (before == 0).then_some(Wake::AfterRequests) }
    }
}

/// Returns the backlog in bytes above which publishers wait. It is far below `cluster-link-sendbuf-limit`, so that this
/// directive does not close the connection to a working node.
fn backlog_limit(config: &Config) -> usize {
    match config.cluster_link_sendbuf_limit {
        0 => BACKLOG_BYTES_MAX,
        limit => BACKLOG_BYTES_MAX.min(limit as usize / 4),
    }
}

impl Engine {
    /// Sends a published message to all other nodes, or to the nodes of this shard.
    pub fn publish_to_cluster(&self, config: &Config, published: &Published<'_>) {
        if !published.fits_on_bus() {
            tracing::warn!("A published message of {} bytes is too long for the cluster bus.", published.message.len());
            return self.cluster.outbox.dropped.add(1);
        }
        let mut state = self.cluster.outbox.state.lock();
        let wake = state.push(published);
        self.update_bus_restriction(config, &mut state);
        drop(state);
        if let Some(wake) = wake {
            self.cluster.wake_bus(wake);
        }
    }

    /// Blocks the thread while the backlog is far above its limit. Only for scripts and transactions, whose commands
    /// cannot be delayed. Returns false and counts the message as dropped if the bus does not run. Drops `delay` before
    /// it waits, because a delayed bus cannot make progress.
    pub fn wait_for_bus(&self, config: &Config, delay: &mut Option<BusDelay<'_>>) -> bool {
        while self.is_bus_full() && self.cluster.outbox.state.lock().backlog_bytes() > 2 * backlog_limit(config) {
            if self.must_silence_bus() {
                self.cluster.outbox.dropped.add(1);
                return false;
            }
            *delay = None;
            self.cluster.wake_bus(Wake::Now);
            std::thread::sleep(ROOM_POLL);
        }
        true
    }

    /// Takes all batches. They count as queued until the next call of [`Engine::set_bus_backlog`].
    pub fn take_published(&self) -> Vec<Batch> {
        let mut state = self.cluster.outbox.state.lock();
        state.queued_bytes += std::mem::take(&mut state.bytes);
        std::mem::take(&mut state.batches)
    }

    /// Sets the memory of the longest queue of a working node.
    pub fn set_bus_backlog(&self, queued_bytes: usize) {
        let config = self.config.load();
        let mut state = self.cluster.outbox.state.lock();
        state.queued_bytes = queued_bytes;
        self.update_bus_restriction(&config, &mut state);
    }

    pub fn is_bus_full(&self) -> bool {
        self.persistence.restrictions() & restriction::BUS_FULL != 0
    }

    fn update_bus_restriction(&self, config: &Config, state: &mut OutboxState) {
        let is_full = state.backlog_bytes() > backlog_limit(config);
        if std::mem::replace(&mut state.is_full, is_full) != is_full {
            self.persistence.set_restriction(restriction::BUS_FULL, is_full);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_needs_few_wakes_and_little_memory() {
        const COUNT: usize = 100_000;
        let published = Published { channel: b"prices", message: b"changed", is_sharded: false };
        let mut state = OutboxState::default();
        let wakes: Vec<Wake> = (0..COUNT).filter_map(|_| state.push(&published)).collect();
        assert_eq!(wakes[..2], [Wake::AfterRequests, Wake::Now]);
        assert!(wakes.len() < COUNT / 1000, "{}", wakes.len());
        assert!(state.bytes < COUNT * (published.light_len() + 2), "{}", state.bytes);
        let read = state.batches.iter().flat_map(|batch| Published::read_all_light(batch.bytes()));
        assert_eq!(read.filter(|found| *found == published).count(), COUNT);
    }

    #[test]
    fn a_batch_has_one_kind_of_receivers() {
        let mut state = OutboxState::default();
        for is_sharded in [false, false, true, false] {
            state.push(&Published { channel: b"c", message: b"m", is_sharded });
        }
        let batches: Vec<_> = state.batches.iter().map(|batch| (batch.is_sharded, batch.count)).collect();
        assert_eq!(batches, [(false, 2), (true, 1), (false, 1)]);
    }
}

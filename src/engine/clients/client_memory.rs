//! Memory of client buffers, and client eviction: if all buffers together exceed `maxmemory-clients`, the largest
//! clients are disconnected.
//!
//! Each connection updates its own share of the sum when its buffers change. So a check of the limit reads only this
//! sum. Links, killed clients and clients with NO-EVICT are not counted.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{ClientHandle, Clients, flag};
use crate::config::Config;
use crate::metrics::SharedStats;

impl Clients {
    /// Updates the share of a client in the sum of all buffers.
    #[inline]
    pub fn update_memory_usage(&self, client: &ClientHandle) {
        // A forwarded client counts on the primary.
        let is_spared = client.kind().is_link() || client.has_flag(flag::NO_EVICT | flag::NODE | flag::FORWARDED);
        let bytes = if is_spared || client.is_killed() { 0 } else { client.memory_bytes() };
        if client.counted_bytes.load(Ordering::Relaxed) != bytes {
            self.set_counted_bytes(client, bytes);
        }
    }

    pub(super) fn set_counted_bytes(&self, client: &ClientHandle, bytes: usize) {
        let before = client.counted_bytes.swap(bytes, Ordering::Relaxed);
        self.memory_bytes.fetch_add(bytes as i64 - before as i64, Ordering::Relaxed);
    }

    /// Returns the memory of evicted clients whose connections are not closed yet.
    pub fn closing_bytes(&self) -> u64 {
        self.closing_bytes.load(Ordering::Relaxed)
    }

    /// Disconnects the largest clients until the sum of all buffers is below the limit.
    #[inline]
    pub fn evict_over_limit(&self, config: &Config, stats: &SharedStats) {
        let limit = config.maxmemory_clients.bytes(config.maxmemory);
        if limit > 0 && self.is_above(limit) {
            self.evict(limit, stats);
        }
    }

    /// Returns true if the buffers use more than `bytes`. `bytes` may exceed the range of `i64`.
    #[inline]
    fn is_above(&self, bytes: u64) -> bool {
        u64::try_from(self.memory_bytes.load(Ordering::Relaxed)).is_ok_and(|counted| counted > bytes)
    }

    #[cold]
    fn evict(&self, limit: u64, stats: &SharedStats) {
        let mut largest: Vec<(usize, Arc<ClientHandle>)> = Vec::new();
        for client in self.all() {
            let bytes = client.counted_bytes.load(Ordering::Relaxed);
            if bytes > 0 {
                largest.push((bytes, client));
            }
        }
        largest.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (bytes, client) in largest {
            if !self.is_above(limit) {
                break;
            }
            if client.is_killed() {
                continue;
            }
            tracing::info!("Evicting client id={} addr={} tot-mem={bytes}", client.id, client.peer.address());
            self.closing_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            client.closing_bytes.store(bytes, Ordering::Relaxed);
            client.kill();
            self.update_memory_usage(&client);
            stats.evicted_clients.add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::special_values::MemoryOrPercent;
    use crate::engine::clients::Peer;

    #[test]
    fn largest_clients_are_evicted_first() {
        let clients = Clients::default();
        let add = |id: u64, bytes: usize| {
            let handle = Arc::new(ClientHandle::new(id, Peer::Unix { path: String::new() }, 0, 0, 0));
            handle.query_buffer_bytes.store(bytes, Ordering::Relaxed);
            clients.add(handle.clone());
            clients.update_memory_usage(&handle);
            handle
        };
        let sizes = [100_000, 300_000, 200_000, 500_000];
        let handles: Vec<_> = sizes.iter().zip(1..).map(|(bytes, id)| add(id, *bytes)).collect();
        handles[3].set_flag(flag::NO_EVICT, true);
        clients.update_memory_usage(&handles[3]);
        let (stats, mut config) = (SharedStats::default(), Config::default());
        let mut evicted_ids = |limit: u64| {
            config.maxmemory_clients = MemoryOrPercent::Bytes(limit);
            clients.evict_over_limit(&config, &stats);
            handles.iter().filter(|handle| handle.is_killed()).map(|handle| handle.id).collect::<Vec<_>>()
        };
        assert!(evicted_ids(0).is_empty());
        assert!(evicted_ids(1 << 63).is_empty() && evicted_ids(u64::MAX).is_empty());
        assert!(evicted_ids(610_000).is_empty());
        assert_eq!(evicted_ids(400_000), [2]);
        assert_eq!(evicted_ids(1), [1, 2, 3]);
        assert_eq!(stats.evicted_clients.get(), 3);
        handles.iter().for_each(|handle| clients.remove(handle));
        assert_eq!((clients.memory_bytes.load(Ordering::Relaxed), clients.closing_bytes()), (0, 0));
    }
}

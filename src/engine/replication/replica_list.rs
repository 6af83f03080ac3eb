//! The connected replicas, and the clients that wait for their acknowledgements (WAIT, WAITAOF, CLUSTER SETSLOT).
//!
//! Only the connection of a replica changes its [`Replica`]. Other threads only read this value.
//! `replication::replica_progress` decides what the progress of a replica means.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::full_sync::FullSyncs;
use super::live_links::LiveLinks;
use super::older_replicas::OlderReplicas;
use crate::cluster::NodeId;
use crate::engine::Engine;
use crate::engine::clients::{ClientHandle, ClientKind};
use crate::replication::replica_options::ReplicaOptions;
use crate::replication::replica_progress::ReplicaProgress;

pub struct Replica {
    pub client: Arc<ClientHandle>,
    pub options: Mutex<ReplicaOptions>,
    /// The id of the replica in its cluster, if the replica has announced it.
    pub node_id: Mutex<Option<NodeId>>,
    pub has_ack_socket: AtomicBool,
    /// Transactions across shards do not wait for the replica until it has acknowledged this offset.
    pub left_out_until: AtomicU64,
    /// A thread that holds this mutex takes no other lock.
    progress: Mutex<ReplicaProgress>,
}

impl Replica {
    pub fn new(client: Arc<ClientHandle>) -> Replica {
        Replica {
            client,
            options: Mutex::default(),
            node_id: Mutex::default(),
            has_ack_socket: AtomicBool::new(false),
            left_out_until: AtomicU64::new(0),
            progress: Mutex::default(),
        }
    }

    pub fn progress(&self) -> ReplicaProgress {
        *self.progress.lock()
    }

    pub fn update_progress(&self, update: impl FnOnce(&mut ReplicaProgress)) {
        update(&mut self.progress.lock());
    }

    /// Returns true if the replica will acknowledge the stream up to `offset`, but has not done so yet.
    pub fn lacks(&self, offset: u64) -> bool {
        self.progress().lacks(offset) && !self.options.lock().rdb_only
    }

    /// Returns the address and port that INFO and ROLE show.
    pub fn address(&self) -> (String, u16) {
        let options = self.options.lock();
        let peer = || {
            let address = self.client.peer.address();
            address.rsplit_once(':').map_or(address.clone(), |(host, _)| host.trim_matches(['[', ']']).to_owned())
        };
        (options.address.clone().unwrap_or_else(peer), options.listening_port.unwrap_or(0))
    }
}

#[derive(Default)]
pub struct Replicas {
    all: Mutex<Vec<Arc<Replica>>>,
    count: AtomicUsize,
    /// Size of the output buffers of all replicas. With `maxmemory`, each write reads it.
    buffered_bytes: AtomicUsize,
    /// The last count of [`Replicas::has_good`]: 44 bits of its time, 12 bits of its maximum lag, and 8 bits of the
    /// count.
    good_count: AtomicU64,
    /// Clients to wake at the next acknowledgement.
    waiting_clients: Mutex<Vec<Arc<ClientHandle>>>,
    pub full_syncs: FullSyncs,
    pub live_links: LiveLinks,
    pub older: OlderReplicas,
    /// Value of `clock::steady_ms` when the last replica was removed, or when this server became a primary.
    no_replicas_since_ms: AtomicU64,
    /// Value of `clock::steady_ms` at the last PING to the replicas.
    pub last_ping_ms: AtomicU64,
}

impl Replicas {
    pub fn add(&self, replica: Arc<Replica>, now_ms: u64) {
        let mut all = self.all.lock();
        if all.is_empty() {
            // The first replica has just received a reply, so it does not need a PING yet.
            self.last_ping_ms.store(now_ms, Ordering::Relaxed);
        }
        replica.client.become_link(ClientKind::Replica);
        all.push(replica);
        self.count.store(all.len(), Ordering::Relaxed);
    }

    pub fn remove(&self, client: &ClientHandle, now_ms: u64) {
        let mut all = self.all.lock();
        all.retain(|replica| replica.client.id != client.id);
        self.count.store(all.len(), Ordering::Relaxed);
        self.no_replicas_since_ms.store(now_ms, Ordering::Relaxed);
        self.good_count.store(0, Ordering::Relaxed);
        drop(all);
        self.older.remove(client);
        self.update_buffered_bytes();
    }

    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.all.lock().clone()
    }

    /// Returns the replicas that clients see. A killed replica stays in the list until its task runs, but is hidden.
    pub fn connected(&self) -> Vec<Arc<Replica>> {
        self.all.lock().iter().filter(|replica| !replica.client.is_killed()).cloned().collect()
    }

    /// Returns the newest link of a node of the cluster. After a restart of this node, its old link can still be open.
    pub fn of_node(&self, id: NodeId) -> Option<Arc<Replica>> {
        self.connected().into_iter().rfind(|replica| *replica.node_id.lock() == Some(id))
    }

    /// Records that this server has become a primary. Its replicas get the full time `repl-backlog-ttl` to reconnect.
    pub fn on_promotion(&self, now_ms: u64) {
        self.no_replicas_since_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Returns true if a replica is connected, or may return with a position in the stream.
    pub fn has_had_replica(&self) -> bool {
        self.count() > 0 || self.no_replicas_since_ms() > 0
    }

    pub fn no_replicas_since_ms(&self) -> u64 {
        self.no_replicas_since_ms.load(Ordering::Relaxed)
    }

    pub fn count_if(&self, matches: impl Fn(ReplicaProgress) -> bool) -> usize {
        if self.count() == 0 {
            return 0;
        }
        self.all.lock().iter().filter(|replica| matches(replica.progress())).count()
    }

    /// Returns how many replicas have received the stream up to this offset.
    pub fn count_with_offset(&self, offset: u64) -> usize {
        self.count_if(|progress| progress.has_offset(offset))
    }

    /// Returns how many replicas have the stream up to this offset on their disks.
    pub fn count_with_durable_offset(&self, offset: u64) -> usize {
        self.count_if(|progress| progress.has_durable_offset(offset))
    }

    /// Returns how many replicas have sent an acknowledgement within the last `lag_max_s` seconds.
    pub fn count_good(&self, now_ms: u64, lag_max_s: u64) -> usize {
        self.count_if(|progress| progress.is_good(now_ms, lag_max_s))
    }

    /// Returns true if [`Replicas::count_good`] is at least `count`. Each write can call this. While the result is
    /// true, the list is locked only once in each millisecond.
    pub fn has_good(&self, count: usize, now_ms: u64, lag_max_s: u64) -> bool {
        // The cache limits the lag to 12 bits and the count to 8, so its count can be too low. Then the last line counts
        // exactly.
        let stored_lag_s = lag_max_s.min(0xfff);
        let (key, mut stored) = (now_ms << 20 | stored_lag_s << 8, self.good_count.load(Ordering::Relaxed));
        if stored & !0xff != key {
            let all = self.all.lock();
            let good = all.iter().filter(|replica| replica.progress().is_good(now_ms, stored_lag_s));
            stored = key | good.count().min(0xff) as u64;
            self.good_count.store(stored, Ordering::Relaxed);
        }
        usize::from(stored as u8) >= count || self.count_good(now_ms, lag_max_s) >= count
    }

    /// Adds up the output buffers of the replicas again. The connection of a replica calls this after it has sent data.
    pub fn update_buffered_bytes(&self) {
        let of = |client: &ClientHandle| {
            client.output_bytes.load(Ordering::Relaxed) + client.output_free_bytes.load(Ordering::Relaxed)
        };
        let all = self.all.lock();
        let bytes = all.iter().map(|replica| of(&replica.client)).sum();
        if self.buffered_bytes.load(Ordering::Relaxed) != bytes {
            self.buffered_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    // ---- clients that wait ----------------------------------------------------------------------------------------

    /// Wakes a client at the next acknowledgement. The caller must check the acknowledged offsets after this call.
    /// Otherwise it could miss an acknowledgement.
    pub fn wake_on_next_ack(&self, client: &Arc<ClientHandle>) {
        let mut clients = self.waiting_clients.lock();
        if clients.iter().all(|known| known.id != client.id) {
            clients.push(client.clone());
        }
    }

    /// Called for each acknowledgement.
    pub fn wake_waiting_clients(&self) {
        let clients = std::mem::take(&mut *self.waiting_clients.lock());
        clients.iter().for_each(|client| client.wake());
    }
}

impl Engine {
    /// Returns the memory that is only needed for slow replicas: their output buffers, and the part of the stream that
    /// exceeds the backlog.
    pub fn replica_buffer_bytes(&self) -> u64 {
        let buffered_bytes = self.replication.replicas.buffered_bytes.load(Ordering::Relaxed);
        self.feeds.replication_stream.bytes_over_backlog() + buffered_bytes as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::clients::Peer;

    #[test]
    fn acknowledgements_are_counted() {
        let replicas = Replicas::default();
        let replica = |id: u64| {
            let address = format!("[::{id}]:7000").parse().unwrap();
            let peer = Peer::Tcp { peer: address, local: address };
            Arc::new(Replica::new(Arc::new(ClientHandle::new(id, peer, 0, 0, 0))))
        };
        let (one, other) = (replica(1), replica(2));
        [&one, &other].into_iter().for_each(|replica| replicas.add(replica.clone(), 0));
        assert_eq!((replicas.count(), replicas.count_with_offset(0), replicas.count_good(0, 10)), (2, 0, 0));
        one.update_progress(|progress| *progress = ReplicaProgress::partial_sync(50, 1000));
        other.update_progress(|progress| *progress = ReplicaProgress::partial_sync(0, 1000));
        one.update_progress(|progress| progress.on_ack(40, Some(20), 6000));
        assert_eq!(
            (replicas.count_with_offset(50), replicas.count_with_offset(51), replicas.count_with_offset(0)),
            (1, 0, 2)
        );
        assert_eq!((replicas.count_with_durable_offset(20), replicas.count_with_durable_offset(21)), (1, 0));
        assert_eq!((replicas.count_good(12_000, 10), replicas.count_good(12_000, 11)), (1, 2));
        assert!(!replicas.has_good(2, 12_000, 10) && replicas.has_good(2, 12_000, 11));
        assert!(!replicas.has_good(2, 13_000, 11) && replicas.has_good(2, 9_000_000, 9000));
        assert!(replicas.has_good(2, 12_000, 11));
        one.client.output_bytes.store(100, Ordering::Relaxed);
        replicas.update_buffered_bytes();
        assert_eq!(replicas.buffered_bytes.load(Ordering::Relaxed), 100);
        assert_eq!(one.address(), ("::1".to_owned(), 0));
        other.options.lock().address = Some("host".into());
        assert_eq!(other.address().0, "host");
        one.client.kill();
        assert_eq!(replicas.connected().iter().map(|replica| replica.client.id).collect::<Vec<_>>(), [2]);
        replicas.remove(&one.client, 7);
        assert_eq!((replicas.count(), replicas.no_replicas_since_ms()), (1, 7));
        assert!(!replicas.has_good(2, 12_000, 11) && replicas.buffered_bytes.load(Ordering::Relaxed) == 0);
    }
}

//! The clients that are blocked on keys of one slot. Each key has a queue, which is served in the order in which the
//! clients started to wait. The lock of the slot guards the queues.
//!
//! The store knows nothing about a client except its ticket. Tickets increase with time, so each queue is sorted by
//! ticket and a client is found with a binary search.

use std::any::Any;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use super::slot::DbIndex;

/// A blocked client. Only the engine knows the type of this object.
pub type BlockedClientHandle = Arc<dyn Any + Send + Sync>;

/// A client in the queue of one key.
#[derive(Clone)]
pub struct QueuedClient {
    /// Unique number that orders the queue. A client that blocks later gets a larger ticket.
    pub ticket: u64,
    /// True if the client must also be unblocked when the key is removed or its type changes, as for XREADGROUP.
    pub unblock_on_nokey: bool,
    pub client: BlockedClientHandle,
}

/// The clients that are blocked on one key.
#[derive(Default)]
struct WaitQueue {
    clients: VecDeque<QueuedClient>,
    nokey_clients: usize,
}

#[derive(Default)]
pub struct BlockedClients {
    queues: HashMap<(DbIndex, Box<[u8]>), WaitQueue>,
}

/// A key that was changed. The change may unblock clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadyKey {
    pub db: DbIndex,
    pub key: Box<[u8]>,
}

impl BlockedClients {
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    fn queue(&self, db: DbIndex, key: &[u8]) -> Option<&WaitQueue> {
        self.queues.get(&(db, Box::from(key)))
    }

    pub fn has_clients(&self, db: DbIndex, key: &[u8]) -> bool {
        self.queue(db, key).is_some()
    }

    /// Returns true if removing the key, or changing its type, must unblock at least one client.
    pub fn has_nokey_clients(&self, db: DbIndex, key: &[u8]) -> bool {
        self.queue(db, key).is_some_and(|queue| queue.nokey_clients > 0)
    }

    /// Appends a client to the queue of a key. Does nothing if the client is the last one in the queue already.
    pub fn push(&mut self, db: DbIndex, key: &[u8], client: QueuedClient) {
        let queue = self.queues.entry((db, key.into())).or_default();
        if queue.clients.back().is_some_and(|last| last.ticket == client.ticket) {
            return;
        }
        queue.nokey_clients += usize::from(client.unblock_on_nokey);
        queue.clients.push_back(client);
    }

    /// Removes a client from the queue of a key.
    pub fn remove(&mut self, db: DbIndex, key: &[u8], ticket: u64) {
        let queue_key = (db, Box::from(key));
        let Some(queue) = self.queues.get_mut(&queue_key) else { return };
        if let Ok(at) = queue.clients.binary_search_by_key(&ticket, |client| client.ticket)
            && let Some(left) = queue.clients.remove(at)
        {
            queue.nokey_clients -= usize::from(left.unblock_on_nokey);
        }
        if queue.clients.is_empty() {
            self.queues.remove(&queue_key);
        }
    }

    /// Returns the first client with a ticket larger than `after` in the key's queue.
    pub fn next_client(&self, db: DbIndex, key: &[u8], after: u64) -> Option<&QueuedClient> {
        let queue = self.queue(db, key)?;
        queue.clients.get(queue.clients.partition_point(|client| client.ticket <= after))
    }

    /// Iterates over all keys that have blocked clients. The `bool` is true if removing the key, or changing its type,
    /// must unblock a client.
    pub fn keys(&self) -> impl Iterator<Item = (DbIndex, &[u8], bool)> {
        self.queues.iter().map(|((db, key), queue)| (*db, &key[..], queue.nokey_clients > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queued_client(ticket: u64, unblock_on_nokey: bool) -> QueuedClient {
        QueuedClient { ticket, unblock_on_nokey, client: Arc::new(ticket) }
    }

    #[test]
    fn clients_are_queued_by_ticket() {
        let mut blocked = BlockedClients::default();
        for ticket in [3, 5, 9] {
            blocked.push(0, b"k", queued_client(ticket, ticket == 5));
        }
        blocked.push(0, b"k", queued_client(9, false));
        blocked.push(1, b"k", queued_client(10, false));
        let next = |blocked: &BlockedClients, after| {
            blocked.next_client(0, b"k", after).map(|queued_client| queued_client.ticket)
        };
        assert_eq!([0, 3, 5, 9].map(|after| next(&blocked, after)), [Some(3), Some(5), Some(9), None]);
        assert!(blocked.has_nokey_clients(0, b"k") && !blocked.has_nokey_clients(1, b"k"));
        blocked.remove(0, b"k", 5);
        blocked.remove(0, b"k", 5);
        assert_eq!(next(&blocked, 3), Some(9));
        assert!(!blocked.has_nokey_clients(0, b"k"));
        blocked.remove(0, b"k", 3);
        blocked.remove(0, b"k", 9);
        assert!(!blocked.has_clients(0, b"k") && blocked.has_clients(1, b"k"));
        blocked.remove(1, b"k", 10);
        assert!(blocked.is_empty());
    }
}

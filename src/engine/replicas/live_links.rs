//! The links to replicas that have caught up. Each worker writes the stream to their sockets before it replies to a
//! write. So if the process is killed, the kernel already has all acknowledged writes.
//!
//! The connection of a replica gives its cursor and its socket to this list, and takes them back when the link falls
//! behind. `replication::link_health` decides when. One mutex guards the links. A worker locks it once for all clients
//! that it has just served. If another thread has already sent their writes, the worker needs no lock. Lock this mutex
//! before the mutex of the stream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::replication_stream::ReplicationCursor;
use crate::base::clock;
use crate::engine::clients::{ClientHandle, flag};
use crate::engine::mailbox::SocketWriter;
use crate::metrics::WorkerStats;
use crate::replication::link_health::{LinkCondition, LinkHealth};

/// The stream is read until a chunk has this size.
const CHUNK_BYTES: usize = 48 << 10;
/// Time until the next attempt, if the next bytes belong to a write that is not in the log yet.
const RETRY_MS: u64 = 1;

/// The cursor and the socket of a replica that has caught up.
pub struct LiveLink {
    client: Arc<ClientHandle>,
    socket: Arc<dyn SocketWriter>,
    pub cursor: ReplicationCursor,
    pub health: LinkHealth,
    /// Bytes that the cursor has read, but the socket has not taken.
    pub unsent: Vec<u8>,
    /// The socket has taken the stream up to this offset.
    sent_offset: u64,
}

impl LiveLink {
    /// Returns `None` if the cursor is invalid. The socket must have taken all bytes before the cursor.
    pub fn new(
        client: Arc<ClientHandle>,
        socket: Arc<dyn SocketWriter>,
        cursor: ReplicationCursor,
        health: LinkHealth,
    ) -> Option<LiveLink> {
        Some(LiveLink { sent_offset: cursor.offset()?, client, socket, cursor, health, unsent: Vec::new() })
    }

    fn is_healthy(&self) -> bool {
        self.health.condition() != LinkCondition::Behind
    }

    /// Sends the stream at least up to `end`, or until the socket is full. Wakes the connection if it must act.
    fn send(&mut self, end: u64, stats: &WorkerStats) {
        let before = self.health.condition();
        match self.write_until(end, stats) {
            Ok(()) => self.health.on_sent(clock::steady_ms),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.health.on_full(clock::steady_ms()),
            Err(_) => {
                self.health.on_error();
                self.client.kill();
            }
        }
        if self.health.condition() != before {
            self.client.wake();
        }
    }

    fn write_until(&mut self, end: u64, stats: &WorkerStats) -> io::Result<()> {
        if self.client.has_flag(flag::CLOSE_ASAP) {
            // The connection will close soon, for example after CLIENT KILL. Send no more writes on it.
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        loop {
            let mut has_more = true;
            while has_more && self.unsent.len() < CHUNK_BYTES {
                has_more = self.cursor.read(&mut self.unsent).ok_or(io::ErrorKind::NotFound)? > 0;
            }
            while !self.unsent.is_empty() {
                let count = self.socket.try_write(&self.unsent)?;
                if count == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                self.unsent.drain(..count);
                self.sent_offset += count as u64;
                self.client.output_bytes_total.fetch_add(count as u64, Ordering::Relaxed);
                stats.net_output_bytes.add(count as u64);
                stats.writes_processed.add(1);
            }
            if !has_more {
                return Ok(());
            }
            if self.sent_offset >= end {
                // A cursor wakes its connection only at the end of the stream. So wake the connection for the rest.
                self.client.wake();
                return Ok(());
            }
        }
    }
}

#[derive(Default)]
pub struct LiveLinks {
    /// True if `LinkList::links` is not empty.
    has_links: AtomicBool,
    /// The sockets of all healthy links have taken the stream up to this offset.
    sent_offset: AtomicU64,
    list: Mutex<LinkList>,
}

#[derive(Default)]
struct LinkList {
    links: Vec<LiveLink>,
    /// Clients to wake when `LiveLinks::sent_offset` increases.
    waiting_clients: Vec<Arc<ClientHandle>>,
}

impl LiveLinks {
    #[inline]
    pub fn has_links(&self) -> bool {
        self.has_links.load(Ordering::Relaxed)
    }

    pub fn add(&self, link: LiveLink) {
        let mut list = self.list.lock();
        list.links.push(link);
        self.publish(&mut list);
    }

    /// Returns the link of this replica, if it is in the list.
    pub fn remove(&self, replica: &ClientHandle) -> Option<LiveLink> {
        let mut list = self.list.lock();
        let at = list.links.iter().position(|link| link.client.id == replica.id)?;
        let link = list.links.swap_remove(at);
        self.publish(&mut list);
        Some(link)
    }

    /// Sends the stream up to `end` on the link of this replica. Returns the new condition of the link.
    pub fn send_to(&self, replica: &ClientHandle, end: u64, stats: &WorkerStats) -> LinkCondition {
        let mut list = self.list.lock();
        let link = list.links.iter_mut().find(|link| link.client.id == replica.id);
        let Some(link) = link.filter(|link| link.is_healthy()) else { return LinkCondition::Behind };
        link.send(end, stats);
        let condition = link.health.condition();
        self.publish(&mut list);
        condition
    }

    /// Sends the stream up to `offset` on all healthy links. If a link cannot take all bytes yet, returns the time of
    /// the next attempt as the error. This time is a value of `clock::steady_ms`. If the links make progress before
    /// this time, `client` is woken.
    #[inline]
    pub fn send_to_all(&self, offset: u64, client: &Arc<ClientHandle>, stats: &WorkerStats) -> Result<(), u64> {
        if !self.has_links() || self.sent_offset.load(Ordering::Acquire) >= offset {
            return Ok(());
        }
        let mut list = self.list.lock();
        let lacks_bytes = |link: &LiveLink| link.is_healthy() && link.sent_offset < offset;
        list.links.iter_mut().filter(|link| lacks_bytes(link)).for_each(|link| link.send(offset, stats));
        self.publish(&mut list);
        let retry_ms = |link: &LiveLink| match link.health.condition() {
            LinkCondition::Full { deadline_ms } => deadline_ms,
            LinkCondition::Level | LinkCondition::Behind => clock::steady_ms() + RETRY_MS,
        };
        let Some(retry_ms) = list.links.iter().filter(|link| lacks_bytes(link)).map(retry_ms).min() else {
            return Ok(());
        };
        list.waiting_clients.push(client.clone());
        Err(retry_ms)
    }

    /// Updates `sent_offset` and `has_links`. If `sent_offset` has increased, wakes the waiting clients.
    fn publish(&self, list: &mut LinkList) {
        let healthy = list.links.iter().filter(|link| link.is_healthy());
        let sent_offset = healthy.map(|link| link.sent_offset).min().unwrap_or(u64::MAX);
        if self.sent_offset.swap(sent_offset, Ordering::AcqRel) < sent_offset {
            list.waiting_clients.drain(..).for_each(|client| client.wake());
        }
        if self.has_links() == list.links.is_empty() {
            self.has_links.store(!list.links.is_empty(), Ordering::Relaxed);
        }
    }
}

//! The links to replicas that have caught up. Each worker writes the stream to their sockets before it replies to a
//! write. So if the process is killed, the kernel already has all acknowledged writes.
//!
//! The connection of a replica gives its cursor and its socket to this list, and takes them back when the link falls
//! behind. `replication::link_health` decides when. One mutex guards the links. A worker locks it once for all clients
//! that it has just served. If another thread has already sent their writes, the worker needs no lock. Lock this mutex
//! after the state of the cluster, and before the mutex of the stream.
//!
//! In a cluster, a current replica can take over at once (`cluster/current_replicas.rs`), so it needs each write. If the
//! link of such a replica falls behind or ends, replies wait for its *withdrawal*: the other nodes must first learn that
//! the replica is no longer current.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::replication_stream::ReplicationCursor;
use crate::base::clock;
use crate::engine::Engine;
use crate::engine::clients::ClientHandle;
use crate::engine::clients::mailbox::SocketWriter;
use crate::metrics::WorkerStats;
use crate::replication::link_health::{LinkCondition, LinkHealth, Standing};

/// The stream is read until a chunk has this size.
const CHUNK_BYTES: usize = 48 << 10;
/// Time until the next attempt, if the next bytes belong to a write that is not in the log yet.
const RETRY_MS: u64 = 1;

/// When a link can send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextSend {
    /// When the stream has new bytes.
    NewBytes,
    /// When the socket takes more bytes, or at the deadline.
    SocketReady { deadline_ms: u64 },
    /// The link has fallen behind.
    Never,
}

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
    /// `None` if cluster mode is off.
    standing: Option<Standing>,
}

impl LiveLink {
    /// Returns `None` if the cursor is invalid. The socket must have taken all bytes before the cursor.
    pub fn new(
        client: Arc<ClientHandle>,
        socket: Arc<dyn SocketWriter>,
        cursor: ReplicationCursor,
        health: LinkHealth,
    ) -> Option<LiveLink> {
        let (offset, standing) = (cursor.offset()?, None);
        Some(LiveLink { client, socket, cursor, health, unsent: Vec::new(), sent_offset: offset, standing })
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

    fn next_send(&self) -> NextSend {
        match self.health.condition() {
            LinkCondition::Level => NextSend::NewBytes,
            LinkCondition::Full { deadline_ms } => NextSend::SocketReady { deadline_ms },
            LinkCondition::Behind => NextSend::Never,
        }
    }

    fn write_until(&mut self, end: u64, stats: &WorkerStats) -> io::Result<()> {
        if self.client.is_killed() {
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
                stats.replication_output_bytes.add(count as u64);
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
    /// True if the list has a link, or a withdrawal is pending.
    can_delay_replies: AtomicBool,
    /// Replies up to this offset need not wait.
    sent_offset: AtomicU64,
    list: Mutex<LinkList>,
    withdrawal_needed: Notify,
}

#[derive(Default)]
struct LinkList {
    links: Vec<LiveLink>,
    /// Clients to wake when `LiveLinks::sent_offset` increases.
    waiting_clients: Vec<Arc<ClientHandle>>,
    /// For each pending withdrawal, the last `sent_offset` of its link. The oldest is first.
    withdrawals: Vec<u64>,
}

impl LiveLinks {
    #[inline]
    pub fn can_delay_replies(&self) -> bool {
        self.can_delay_replies.load(Ordering::SeqCst)
    }

    pub fn add(&self, mut link: LiveLink, engine: &Engine) {
        let mut list = self.list.lock();
        // Make replies wait before the offset is read. So each later write waits for this link.
        self.sent_offset.fetch_min(link.sent_offset, Ordering::SeqCst);
        self.can_delay_replies.store(true, Ordering::SeqCst);
        let unproven = || Standing::Unproven { offset: engine.feeds.replication_stream.written_offset() };
        link.standing = engine.cluster.is_enabled().then(unproven);
        link.cursor.set_live(true);
        list.links.push(link);
        self.update(&mut list);
    }

    /// Returns the link of this replica, if it is in the list.
    pub fn remove(&self, replica: &ClientHandle) -> Option<LiveLink> {
        let mut list = self.list.lock();
        let at = list.links.iter().position(|link| link.client.id == replica.id)?;
        let mut link = list.links.swap_remove(at);
        link.cursor.set_live(false);
        self.withdraw(&mut link, &mut list.withdrawals);
        self.update(&mut list);
        Some(link)
    }

    /// Sends the stream up to `end` on the link of this replica.
    pub fn send_to(&self, replica: &ClientHandle, end: u64, stats: &WorkerStats) -> NextSend {
        let mut list = self.list.lock();
        let Some(link) = list.healthy_link(replica) else { return NextSend::Never };
        link.send(end, stats);
        let next = link.next_send();
        self.update(&mut list);
        next
    }

    /// Like [`LiveLinks::send_to`], for all links. The connection of a link is woken if it must act.
    pub(super) fn send_on_all(&self, end: u64, stats: &WorkerStats) {
        let mut list = self.list.lock();
        list.links.iter_mut().filter(|link| link.is_healthy()).for_each(|link| link.send(end, stats));
        self.update(&mut list);
    }

    /// Sends the stream up to `offset` on all healthy links. If replies must still wait, returns the time of the next
    /// attempt as the error. This time is a value of `clock::steady_ms`, and `None` means no limit. If the links make
    /// progress before this time, `client` is woken.
    #[inline]
    pub fn send_to_all(&self, offset: u64, client: &Arc<ClientHandle>, stats: &WorkerStats) -> Result<(), Option<u64>> {
        if !self.can_delay_replies() || self.sent_offset.load(Ordering::SeqCst) >= offset {
            return Ok(());
        }
        let mut list = self.list.lock();
        let lacks_bytes = |link: &LiveLink| link.is_healthy() && link.sent_offset < offset;
        list.links.iter_mut().filter(|link| lacks_bytes(link)).for_each(|link| link.send(offset, stats));
        if self.update(&mut list) >= offset {
            return Ok(());
        }
        let retry_ms = |link: &LiveLink| match link.health.condition() {
            LinkCondition::Full { deadline_ms } => deadline_ms,
            LinkCondition::Level | LinkCondition::Behind => clock::steady_ms() + RETRY_MS,
        };
        list.waiting_clients.push(client.clone());
        Err(list.links.iter().filter(|link| lacks_bytes(link)).map(retry_ms).min())
    }

    /// Returns true if the link is proven with this acknowledgement. The caller must have locked the state of the
    /// cluster, so that a withdrawal cannot reach it before this result.
    pub fn update_standing(&self, replica: &ClientHandle, acked_offset: u64) -> bool {
        let mut list = self.list.lock();
        let Some(standing) = list.healthy_link(replica).and_then(|link| link.standing.as_mut()) else { return false };
        standing.on_ack(acked_offset);
        *standing == Standing::Proven
    }

    /// Waits for withdrawals, and returns their number. Replies wait until the caller passes this number to
    /// [`LiveLinks::complete_withdrawals`].
    pub async fn next_withdrawals(&self) -> usize {
        self.withdrawal_needed.notified().await;
        self.list.lock().withdrawals.len()
    }

    pub fn complete_withdrawals(&self, count: usize) {
        let mut list = self.list.lock();
        list.withdrawals.drain(..count);
        self.update(&mut list);
    }

    /// Handles a link that has fallen behind or has ended. Begins a withdrawal if its replica may be current.
    fn withdraw(&self, link: &mut LiveLink, withdrawals: &mut Vec<u64>) {
        if link.standing.as_mut().is_some_and(Standing::withdraw) {
            withdrawals.push(link.sent_offset);
            self.withdrawal_needed.notify_one();
        }
    }

    /// Begins the withdrawals that are due, and updates the atomic fields. If `sent_offset` has increased, wakes the
    /// waiting clients. Returns `sent_offset`.
    fn update(&self, list: &mut LinkList) -> u64 {
        for link in list.links.iter_mut().filter(|link| !link.is_healthy()) {
            self.withdraw(link, &mut list.withdrawals);
        }
        let healthy = list.links.iter().filter(|link| link.is_healthy()).map(|link| link.sent_offset);
        let sent_offset = healthy.chain(list.withdrawals.iter().copied()).min().unwrap_or(u64::MAX);
        if self.sent_offset.swap(sent_offset, Ordering::AcqRel) < sent_offset {
            list.waiting_clients.drain(..).for_each(|client| client.wake());
        }
        let can_delay_replies = !list.links.is_empty() || !list.withdrawals.is_empty();
        if self.can_delay_replies() != can_delay_replies {
            self.can_delay_replies.store(can_delay_replies, Ordering::Relaxed);
        }
        sent_offset
    }
}

impl LinkList {
    fn healthy_link(&mut self, replica: &ClientHandle) -> Option<&mut LiveLink> {
        self.links.iter_mut().find(|link| link.client.id == replica.id && link.is_healthy())
    }
}

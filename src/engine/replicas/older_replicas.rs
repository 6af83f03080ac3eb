//! Replicas that cannot hold the data of Redis 8.8: arrays, idempotent producers and released entries.
//!
//! Such a replica ignores a command that it does not know, with its whole transaction, and still acknowledges it. So
//! while one is online, clients and moves cannot write such data. If such a write happens anyway, for example on the primary of
//! this server or during a full sync, the link is closed before the command reaches the stream. From then on the replica
//! needs a full sync, which fails while a key has such data.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::replica_list::Replica;
use crate::base::clock;
use crate::engine::Session;
use crate::engine::clients::ClientHandle;
use crate::resp::ReplyError;

/// For this time after a full sync has found a key with such data, no other one begins for an older replica.
const REFUSAL_MS: u64 = 3000;
const NEWER_DATA: &str = "arrays, idempotent producers or released entries";

#[derive(Default)]
pub struct OlderReplicas {
    /// True if a command has written such data since the start, also during the replay of the log.
    has_newer_writes: AtomicBool,
    has_links: AtomicBool,
    links: Mutex<Vec<Arc<Replica>>>,
    /// The time of the last failed full sync, and its reason.
    refusal: Mutex<Option<(u64, String)>>,
}

impl OlderReplicas {
    /// Must be called before the replica gets a position in the stream. Returns true if it can run the whole backlog.
    pub(super) fn add(&self, replica: &Arc<Replica>) -> bool {
        let mut links = self.links.lock();
        links.push(replica.clone());
        self.has_links.store(true, Ordering::SeqCst);
        !self.has_newer_writes.load(Ordering::SeqCst)
    }

    pub(super) fn remove(&self, client: &ClientHandle) {
        self.links.lock().retain(|link| link.client.id != client.id);
    }

    pub fn on_refused_sync(&self, reason: &str) {
        *self.refusal.lock() = Some((clock::steady_ms(), reason.into()));
    }

    /// Fails soon after a refused full sync. A replica logs an error with this code, and tries again after a second.
    pub fn check_sync(&self) -> Result<(), ReplyError> {
        match &*self.refusal.lock() {
            Some((time_ms, reason)) if clock::steady_ms() < time_ms + REFUSAL_MS => {
                Err(ReplyError::Text(format!("NOMASTERLINK Can't SYNC: {reason}").into()))
            }
            _ => Ok(()),
        }
    }

    /// A command must call this before it writes such data. A replica without its link would miss all later writes, but
    /// could still take over.
    #[inline]
    pub fn check_newer_write(&self, session: &Session) -> Result<(), ReplyError> {
        let may_refuse = self.has_links.load(Ordering::Relaxed) && !session.has_final_writes();
        if may_refuse { self.refuse_if_online() } else { Ok(()) }
    }

    pub fn online_count(&self) -> usize {
        self.links.lock().iter().filter(|link| link.progress().is_online()).count()
    }

    #[cold]
    fn refuse_if_online(&self) -> Result<(), ReplyError> {
        let online = self.links.lock().iter().find(|link| link.progress().is_online()).cloned();
        let Some((host, port)) = online.map(|replica| replica.address()) else { return Ok(()) };
        let text =
            format!("ERR the replica {host}:{port} cannot hold {NEWER_DATA}. Remove it, or use Cairn or Redis 8.8");
        Err(ReplyError::Text(text.into()))
    }

    /// A command must call this if it has written such data, before its effect is propagated.
    #[inline]
    pub fn on_newer_write(&self) {
        if !self.has_newer_writes.load(Ordering::SeqCst) {
            self.has_newer_writes.store(true, Ordering::SeqCst);
        }
        if self.has_links.load(Ordering::SeqCst) {
            self.close_links();
        }
    }

    #[cold]
    fn close_links(&self) {
        let mut links = self.links.lock();
        for link in links.drain(..) {
            link.client.kill();
            tracing::warn!(
                "Closed the link to the replica {}: it cannot hold {NEWER_DATA}.",
                link.client.peer.address()
            );
        }
        self.has_links.store(false, Ordering::SeqCst);
    }
}

//! Applies, stores and spreads the shared values of the cluster. See `cluster::shared`. The tasks run on the first worker.
//!
//! In an *exchange*, two nodes send each other their new entries, with CLUSTER SHARE. A *round* has an exchange with each
//! node. A change needs two rounds: one before it gets its version, and one after it. Without changes, a node has
//! exchanges with the nodes whose digest differs from its own.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{spawn_blocking, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use super::peer;
use crate::acl::password;
use crate::base::clock;
use crate::base::number::parse_u64;
use crate::cluster::message::cairn_flag;
use crate::cluster::node::{Node, NodeAddress, flag};
use crate::cluster::shared::{Entry, Kind, Name};
use crate::cluster::{ClusterState, NodeId};
use crate::commands::shared::apply_next;
use crate::engine::Engine;
use crate::net::client::{Connection, Fault};
use crate::net::worker::with_executor;
use crate::persistence::shared_file;
use crate::resp::{Reply, ReplyLimits};

const CHECK_PERIOD: Duration = Duration::from_millis(200);
const RETRY_MS: u64 = 500;
/// After a majority has a change, its client waits this long for the other nodes.
const OTHERS_MS: u64 = 250;
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection ends if it has no exchange for this time.
const IDLE_MS: u64 = 3000;
const REPLY_LIMITS: ReplyLimits = ReplyLimits::uncut(1 << 32, 1 << 24);

pub fn start(engine: &Arc<Engine>) {
    if engine.cluster.is_enabled() {
        spawn_local(apply_and_store(engine.clone()));
        spawn_local(Rc::new(Spreader { engine: engine.clone(), peers: RefCell::default() }).run());
    }
}

async fn apply_and_store(engine: Arc<Engine>) {
    let (shared, mut stored_bytes) = (&engine.cluster.shared, None);
    loop {
        let change = shared.changed.notified();
        let count = shared.lock().change_count;
        if count == shared.lock().stored_count {
            change.await;
            continue;
        }
        while with_executor(apply_next) == Some(true) {
            yield_now().await;
        }
        let (bytes, digest, is_applied) = {
            let state = shared.lock();
            (shared_file::encode(&state), state.values.digest(), state.unapplied.is_empty())
        };
        // A node that has never had shared values needs no file.
        let is_needed = shared.lock().values.sequence() > 0 && (digest != 0 || stored_bytes.is_some());
        if is_needed && stored_bytes.as_ref() != Some(&bytes) {
            let config = engine.config.load();
            match spawn_blocking(move || shared_file::save(&config, &bytes).map(|()| bytes)).await {
                Ok(Ok(bytes)) => stored_bytes = Some(bytes),
                failure => {
                    let reason = failure.map_or_else(|panic| panic.to_string(), |saved| saved.unwrap_err().to_string());
                    tracing::error!("The shared values of the cluster cannot be stored: {reason}");
                    sleep(Duration::from_secs(1)).await;
                    continue;
                }
            }
        }
        engine.cluster.read(|state| state.set_shared_digest(digest));
        if is_applied {
            shared.update(|state| state.stored_count = count);
        } else {
            sleep(CHECK_PERIOD).await;
        }
    }
}

/// What this node and another node have of each other.
#[derive(Default)]
struct Cursor {
    connection: Option<Connection>,
    /// The run of this node, and its last sequence number that the other node has.
    sent: (u64, u64),
    /// The same for the other node.
    received: (u64, u64),
}

#[derive(Default)]
struct Peer {
    /// `None` during an exchange.
    cursor: Option<Cursor>,
    /// The last round with a successful exchange.
    round: u64,
    /// The digests of both nodes at the last successful exchange.
    digests: (u64, u64),
    ended_ms: u64,
    has_failed: bool,
}

struct Spreader {
    engine: Arc<Engine>,
    peers: RefCell<BTreeMap<NodeId, Peer>>,
}

fn takes_part(node: &Node) -> bool {
    node.has_announced(cairn_flag::GROUPS) && node.is_connected && node.works() && !node.has(flag::HANDSHAKE)
}

impl Spreader {
    async fn run(self: Rc<Self>) {
        let (shared, mut round) = (&self.engine.cluster.shared, 0);
        loop {
            let change = shared.changed.notified();
            self.add_own_key();
            if !shared.lock().values.has_pending() && !self.must_share_first_values() {
                self.compare_digests(round);
                // Waits for the period, too, because the digests of the other nodes change without a notification.
                let _ = timeout(CHECK_PERIOD, change).await;
                continue;
            }
            let mut ticket = shared.lock().values.ticket();
            round += 1;
            self.run_round(round, 0).await;
            if self.must_share_first_values() {
                ticket = self.share_first_values();
            }
            let id = self.read(|state| state.myself().id);
            let count = shared.update(|state| {
                state.values.order(ticket, id);
                state.change_count += 1;
                state.change_count
            });
            round += 1;
            self.run_round(round, OTHERS_MS).await;
            self.wait_until(|| shared.lock().stored_count >= count).await;
            shared.update(|state| state.completed_ticket = ticket);
        }
    }

    fn read<R>(&self, read: impl FnOnce(&ClusterState) -> R) -> R {
        self.engine.cluster.read(|state| read(state)).expect("a node of a cluster")
    }

    async fn wait_until(&self, mut is_done: impl FnMut() -> bool) {
        loop {
            let change = self.engine.cluster.shared.changed.notified();
            if is_done() {
                return;
            }
            let _ = timeout(Duration::from_millis(OTHERS_MS / 5), change).await;
        }
    }

    fn add_own_key(&self) {
        let (name, is_ok) = self.read(|state| (Name::new(Kind::NodeKey, state.myself().id.as_bytes()), state.is_ok()));
        let is_wanted = self.engine.config.load().has_standalone_port();
        let mut shared = self.engine.cluster.shared.lock();
        let hash = password::hash(shared.node_key.as_bytes());
        let is_known = shared.values.get(&name).is_some_and(|entry| entry.value.as_deref() == Some(hash.as_bytes()));
        if is_ok && !is_known && (is_wanted || shared.values.digest() != 0) {
            shared.change(name, Some(hash.as_bytes().into()));
        }
    }

    fn must_share_first_values(&self) -> bool {
        self.engine.config.load().has_standalone_port()
            && self.engine.cluster.shared.lock().values.get(&Name::new(Kind::FirstValues, "")).is_none()
            && self.read(|state| state.is_ok() && state.is_leader())
    }

    /// Makes the lines of this node's configuration the first values of the cluster. Returns their ticket.
    fn share_first_values(&self) -> u64 {
        let names: Vec<Name> = {
            let shared = self.engine.cluster.shared.lock();
            shared.file_lines.keys().filter(|name| shared.values.get(name).is_none()).cloned().collect()
        };
        self.engine.share(names.into_iter().chain([Name::new(Kind::FirstValues, "")]))
    }

    /// Returns when a majority has had its exchange. Waits `others_ms` longer for the other nodes.
    async fn run_round(self: &Rc<Self>, round: u64, others_ms: u64) {
        let mut majority_ms = None;
        self.wait_until(|| {
            let has_answered = |node: &Node| self.peers.borrow().get(&node.id).is_some_and(|peer| peer.round >= round);
            let missing = self.peers_with(|node| !has_answered(node));
            missing.iter().for_each(|(id, address, digest)| self.begin_exchange(*id, address, *digest, round));
            // Redis and Valkey store no shared values.
            let is_other = |node: &Node| node.product.is_some() && !node.has_announced(cairn_flag::GROUPS);
            let agrees = |node: &Node| node.has(flag::MYSELF) || has_answered(node) || is_other(node);
            let now_ms = clock::steady_ms();
            self.read(|state| state.is_majority(|_, node| agrees(node)))
                && (now_ms >= *majority_ms.get_or_insert(now_ms) + others_ms || missing.is_empty())
        })
        .await;
    }

    /// Returns the id, the address and the digest of each node that takes part and matches `filter`.
    fn peers_with(&self, filter: impl Fn(&Node) -> bool) -> Vec<(NodeId, NodeAddress, u64)> {
        self.read(|state| {
            let nodes = state.nodes().map(|(_, node)| node).filter(|node| takes_part(node) && filter(node));
            nodes.map(|node| (node.id, state.replication_address(node), node.profile.shared_digest)).collect()
        })
    }

    /// Begins an exchange with one node that has other values. Closes idle connections.
    fn compare_digests(self: &Rc<Self>, round: u64) {
        let (own, now_ms) = (self.engine.cluster.shared.lock().values.digest(), clock::steady_ms());
        let ended_ms = |id: &NodeId| self.peers.borrow().get(id).map_or(0, |peer| peer.ended_ms);
        let is_compared = |node: &Node| {
            let digests = (own, node.profile.shared_digest);
            digests.0 == digests.1 || self.peers.borrow().get(&node.id).is_some_and(|peer| peer.digests == digests)
        };
        if let Some((id, address, digest)) =
            self.peers_with(|node| !is_compared(node)).iter().min_by_key(|(id, ..)| ended_ms(id))
        {
            self.begin_exchange(*id, address, *digest, round);
        }
        let mut peers = self.peers.borrow_mut();
        peers.retain(|id, _| self.read(|state| state.find(id).is_some()));
        let idle = peers.values_mut().filter(|peer| now_ms > peer.ended_ms + IDLE_MS);
        idle.filter_map(|peer| peer.cursor.as_mut()).for_each(|cursor| cursor.connection = None);
    }

    /// Does nothing while an exchange with this node runs, or soon after it has failed.
    fn begin_exchange(self: &Rc<Self>, id: NodeId, address: &NodeAddress, digest: u64, round: u64) {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(id).or_insert_with(|| Peer { cursor: Some(Cursor::default()), ..Peer::default() });
        let is_pausing = peer.has_failed && clock::steady_ms() < peer.ended_ms + RETRY_MS;
        let Some(mut cursor) = peer.cursor.take_if(|_| !is_pausing) else { return };
        let (spreader, address) = (self.clone(), address.clone());
        spawn_local(async move {
            let (shared, to) = (&spreader.engine.cluster.shared, (address.ip.as_str(), address.port));
            let (own, was_connected) = (shared.lock().values.digest(), cursor.connection.is_some());
            let mut outcome = spreader.exchange(id, to, &mut cursor).await;
            if outcome.is_err() && was_connected {
                outcome = spreader.exchange(id, to, &mut cursor).await;
            }
            let mut peers = spreader.peers.borrow_mut();
            let Some(peer) = peers.get_mut(&id) else { return };
            match &outcome {
                Ok(()) => (peer.round, peer.digests) = (round, (own, digest)),
                Err(fault) if peer::is_permanent(fault) && !peer.has_failed => {
                    tracing::warn!(
                        "Settings and users cannot be shared with the node {id}. {}",
                        peer::explain(to, fault)
                    );
                }
                Err(_) => {}
            }
            (peer.cursor, peer.ended_ms, peer.has_failed) = (Some(cursor), clock::steady_ms(), outcome.is_err());
            shared.changed.notify_waiters();
        });
    }

    /// After a success, the other node has stored all entries that this node had at the start.
    async fn exchange(&self, id: NodeId, to: (&str, u16), cursor: &mut Cursor) -> Result<(), Fault> {
        let shared = &self.engine.cluster.shared;
        let mut connection = match cursor.connection.take() {
            Some(connection) => connection,
            None => peer::connect(&self.engine, to, EXCHANGE_TIMEOUT).await?,
        };
        loop {
            let (run, sequence) = cursor.received;
            let head = ["CLUSTER", "SHARE", id.as_str(), &run.to_string(), &sequence.to_string()].map(Vec::from);
            let (words, sent, since) = {
                let state = shared.lock();
                let since = if cursor.sent.0 == state.run { cursor.sent.1 } else { 0 };
                let words: Vec<Vec<u8>> =
                    head.into_iter().chain(state.values.since(since).flat_map(Entry::words)).collect();
                (words, (state.run, state.values.sequence()), since)
            };
            let reply = connection.call(&words, REPLY_LIMITS).await?;
            let (received, entries) = read_reply(&reply).ok_or_else(|| Fault::unexpected(&reply))?;
            // CLUSTER RESET may have come in between.
            shared.update(|state| (state.run == sent.0).then(|| state.merge(entries)));
            cursor.received = received;
            if received.0 == run || since == 0 {
                (cursor.sent, cursor.connection) = (sent, Some(connection));
                return Ok(());
            }
            // The other node has started again, and may have lost entries.
            cursor.sent = (0, 0);
        }
    }
}

/// Returns the run, the sequence number and the entries in a reply to CLUSTER SHARE.
fn read_reply(reply: &Reply) -> Option<((u64, u64), Vec<Entry>)> {
    let words: Vec<&[u8]> = reply.items().iter().map(Reply::as_bytes).collect::<Option<_>>()?;
    let ([run, sequence], rest) = words.split_first_chunk()?;
    let (triples, []) = rest.as_chunks() else { return None };
    let entries = triples.iter().copied().map(Entry::from_words).collect::<Option<_>>()?;
    Some(((parse_u64(run)?, parse_u64(sequence)?), entries))
}

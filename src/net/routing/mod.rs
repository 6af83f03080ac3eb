//! Serves `standalone-port` in a cluster with several shards.
//!
//! ```text
//!                       +-- channel --> shard session on this node
//! client --> Router ----+-- channel --> shard session on another node
//!            `pending`  +-- channel --> ...
//! ```
//! Each client has a *router* on its node, and a *shard session* on each node that it uses. A shard session is an
//! ordinary connection with the user, the database and the protocol of the client. So the router only copies bytes, unless
//! a request needs several shards. The channels of all clients share the links of `net/forwarding`.
//!
//! | file | job |
//! |---|---|
//! | `plan.rs` | chooses the nodes for a request, by `execution::spread` |
//! | `requests.rs` | sends the requests, in an order that no other client can tell from that of one server |
//! | `replies.rs` | delivers the replies in the order of the requests, and repeats what a shard has not run |
//! | `route.rs`, `hint.rs` | one channel, and the reason for its end |
//! | `transactions/` | runs a request whose keys are on several shards |
//! | `merge.rs`, `merge_info.rs` | make one reply out of several |
//!
//! A router keeps its topology while requests are on their way. So all requests for one key take the same channel. If its
//! shard session ends, the router first collects all other replies. Then it sends the remaining requests one at a time.

mod hint;
mod merge;
mod merge_info;
mod plan;
mod replies;
mod requests;
mod route;
mod transactions;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use smallvec::SmallVec;

pub use self::hint::Hint;
pub use self::replies::ResultUnknown;
pub use self::requests::Next;
use self::route::{Expected, Route};
use self::transactions::Transaction;
pub use self::transactions::takeover;
use super::forwarding::{LinkPurpose, OutgoingLinks};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::cluster::topology::NodeIndex;
use crate::cluster::{NodeId, Topology};
use crate::engine::clients::flag;
use crate::engine::{Engine, Session};
use crate::execution::registry::Command;
use crate::execution::spread::Spread;
use crate::execution::{Executor, session_state};
use crate::resp::parser::PartialRequest;

/// The message that tells a client to empty its cache.
const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";
const RETRY_MS_MAX: u64 = 100;
/// A request that a shard has kept for this time begins a new wait.
const ACCEPTED_MS: u64 = 1000;

/// The parts of the connection and of its worker that a router uses.
pub struct Client<'c> {
    pub session: &'c mut Session,
    pub executor: &'c mut Executor,
    pub links: &'c mut OutgoingLinks,
    pub waker: &'c Waker,
}

/// A request whose client has no reply yet.
struct Pending {
    command: &'static Command,
    /// Its length in the input. 0 for the wait for a fence, which is no request of the client.
    len: usize,
    parts: SmallVec<[Part; 1]>,
    /// False if there is one part, whose reply is the reply of the request.
    is_merged: bool,
    /// CLIENT REPLY has turned its reply off.
    is_silent: bool,
    /// No later request may be sent before it has its reply.
    is_alone: bool,
    /// Number of times that it was sent again.
    repeats: u8,
}

/// The share of one node in a request.
#[derive(Default)]
struct Part {
    state: PartState,
    /// For WATCH, the numbers of its keys.
    keys: Vec<u32>,
    /// One or more replies.
    replies: Vec<u8>,
    missing_replies: u8,
    /// The request can do without this node.
    is_optional: bool,
    /// The node has slots.
    is_primary: bool,
}

#[derive(Default)]
enum PartState {
    Sent(NodeIndex),
    #[default]
    Answered,
    /// It has not run, or may run again.
    Unsent(Box<Resend>),
    /// It is optional, and has no reply.
    Dropped,
    /// It may have run.
    Lost,
}

struct Resend {
    shard_id: NodeId,
    hint: Hint,
}

/// The wait of the first request for a node that can run it. The times are values of `clock::steady_ms`.
#[derive(Clone, Copy)]
pub struct Stall {
    pub since_ms: u64,
    pub retry_ms: u64,
}

/// What the client has written to a shard.
struct ShardWrites {
    shard_id: NodeId,
    /// The replication id and the offset of the last write of an ended session. The next session must check it.
    unchecked: Option<(Vec<u8>, u64)>,
}

pub struct Router {
    topology: Arc<Topology>,
    topology_count: u64,
    /// By the index of the node in `topology`.
    routes: Vec<Option<Box<Route>>>,
    pending: VecDeque<Pending>,
    /// Set while the first pending request runs as a transaction across shards.
    transaction: Option<Box<Transaction>>,
    /// The range of the input that has the pending requests.
    input_start: usize,
    input_end: usize,
    /// The state of the parser for the request at `input_end`, and the length that this request needs.
    partial_request: PartialRequest,
    needed: usize,
    pub has_input_ended: bool,
    /// True from the end of a busy shard session until all pending requests have their replies.
    is_recovering: bool,
    stall: Option<Stall>,
    /// False if `stall` belongs to an earlier attempt.
    is_stalled: bool,
    /// See `session_state::capture_for_shards`. The version is 0 before the first capture.
    state: Vec<u8>,
    state_version: u64,
    /// The id of the user and the flag NO-EVICT, as the open shard sessions have them.
    protection: (Option<u64>, bool),
    /// True if the session may have changed since the last capture.
    has_run_here: bool,
    /// The slots of the watched keys, each with the node that watches it.
    watches: Vec<(SlotId, NodeId)>,
    writes: Vec<ShardWrites>,
    /// The node that has published the last messages of the client. They may still be on their way to other nodes.
    publisher: Option<NodeId>,
    /// Push messages of the shards. They wait until the client has all earlier replies of their shard.
    messages: Vec<u8>,
}

impl Router {
    pub fn new(engine: &Engine) -> Router {
        let topology_count = engine.cluster.topology_count();
        let topology = engine.cluster.topology().expect("standalone-port needs a cluster");
        Router {
            routes: topology.nodes().iter().map(|_| None).collect(),
            topology,
            topology_count,
            pending: VecDeque::new(),
            transaction: None,
            input_start: 0,
            input_end: 0,
            partial_request: PartialRequest::default(),
            needed: 0,
            has_input_ended: false,
            is_recovering: false,
            stall: None,
            is_stalled: false,
            state: Vec::new(),
            state_version: 0,
            protection: (None, false),
            has_run_here: true,
            watches: Vec::new(),
            writes: Vec::new(),
            publisher: None,
            messages: Vec::new(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub fn has_several_shards(&self) -> bool {
        self.topology.primaries().len() > 1
    }

    pub fn stall(&self) -> Option<Stall> {
        self.stall.filter(|_| self.is_stalled)
    }

    /// Returns the steady time at which the router must go on without new input.
    pub fn wake_ms(&self) -> Option<u64> {
        self.stall().map(|stall| stall.retry_ms).or_else(|| self.transaction.as_ref()?.wake_ms())
    }

    /// Returns true if the first request may have its effect, although it is stalled.
    pub fn is_in_doubt(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.may_have_effect())
    }

    /// Returns the memory of the replies that wait for their rest, or for other replies.
    pub fn collected_bytes(&self) -> usize {
        let collected = self.pending.iter().take(if self.is_recovering { usize::MAX } else { 1 });
        let of_parts = collected.flat_map(|pending| &pending.parts).map(|part| part.replies.capacity());
        let of_transaction = self.transaction.iter().map(|transaction| transaction.held_bytes());
        of_parts.chain(of_transaction).chain(self.routes.iter().flatten().map(|route| route.partial_bytes())).sum()
    }

    /// Gives the new requests to the links.
    pub fn send(&mut self) {
        self.routes.iter_mut().flatten().for_each(|route| route.send());
    }

    /// Follows the changes of the session and of the cluster. Call this first.
    pub fn follow_session(&mut self, client: &mut Client<'_>) {
        let engine = &client.executor.worker.engine;
        if !client.session.is_user_current(&engine.users) {
            client.session.refresh_user(&engine.users);
            self.has_run_here = true;
        }
        if std::mem::take(&mut self.has_run_here) {
            self.capture_session(client.session);
            self.share_protection(client);
        }
        self.is_stalled = false;
        self.follow_topology(client);
        if listens(client.session) && self.pending.front().is_none_or(|first| first.command.spread != Spread::Listens) {
            self.listen_everywhere(client);
        }
    }

    fn capture_session(&mut self, session: &Session) {
        let mut state = Vec::with_capacity(self.state.len());
        session_state::capture_for_shards(session, &mut state);
        if state != self.state {
            (self.state, self.state_version) = (state, self.state_version + 1);
        }
        if !session.has_remote_watch {
            self.watches.clear();
            for route in self.routes.iter_mut().flatten() {
                if std::mem::take(&mut route.is_watching) {
                    route.push_command(&[b"CLUSTER", b"PART", b"UNWATCH"], Expected::Discarded);
                }
            }
        }
    }

    /// Tells idle shard sessions about a new user and about NO-EVICT. Otherwise a shard could close them, and so the client.
    fn share_protection(&mut self, client: &mut Client<'_>) {
        let new = (client.session.user().map(|user| user.id), client.session.handle.has_flag(flag::NO_EVICT));
        if std::mem::replace(&mut self.protection, new) == new {
            return;
        }
        for node in 0..self.routes.len() {
            if self.routes[node].as_ref().is_some_and(|route| route.is_open() && route.is_ready()) {
                self.prepare_route(client, node as NodeIndex);
            }
        }
    }

    /// Takes the newest topology if no request is on its way. Returns false if the topology stays outdated.
    fn follow_topology(&mut self, client: &mut Client<'_>) -> bool {
        let cluster = &client.executor.worker.engine.cluster;
        let count = cluster.topology_count();
        if count == self.topology_count {
            return true;
        } else if self.routes.iter().flatten().any(|route| route.awaited_count() > 0) {
            return false;
        }
        (self.topology_count, self.topology) = (count, cluster.topology().expect("standalone-port needs a cluster"));
        let old_routes = std::mem::replace(&mut self.routes, self.topology.nodes().iter().map(|_| None).collect());
        for route in old_routes.into_iter().flatten() {
            match self.topology.index_of(route.node_id).filter(|_| route.is_open()) {
                Some(node) => self.routes[usize::from(node)] = Some(route),
                None => self.forget_route(client.session, *route),
            }
        }
        let has_moved =
            |(slot, node): &(SlotId, NodeId)| self.topology.owner_node(*slot).is_none_or(|it| it.id != *node);
        client.session.has_lost_watch |= self.watches.iter().any(has_moved);
        true
    }

    /// Returns the route to a node. Its channel may not be open yet.
    #[inline]
    fn route_to(&mut self, client: &mut Client<'_>, node: NodeIndex) -> &mut Route {
        self.routes[usize::from(node)].get_or_insert_with(|| {
            let (engine, node) = (&client.executor.worker.engine, &self.topology.nodes()[usize::from(node)]);
            Box::new(Route::new(node, client.links.channel(engine, node.id, LinkPurpose::Routing, client.waker)))
        })
    }

    /// Returns the route to a node, whose shard session has the present state before the next request.
    #[inline]
    fn prepare_route(&mut self, client: &mut Client<'_>, node: NodeIndex) -> &mut Route {
        if self.route_to(client, node).state_version != self.state_version {
            self.update_route(client, node, Expected::Discarded);
        }
        self.route_to(client, node)
    }

    fn update_route(&mut self, client: &mut Client<'_>, node: NodeIndex, expected: Expected) {
        let route = self.routes[usize::from(node)].as_mut().expect("the caller has found the route ready");
        route.state_version = self.state_version;
        if !route.is_open() {
            route.shard_id = self.topology.nodes()[usize::from(node)].shard_id;
            let is_primary = self.topology.primaries().contains(&node);
            let writes = self.writes.iter_mut().find(|writes| is_primary && writes.shard_id == route.shard_id);
            route.open(&client.session.handle, writes.and_then(|writes| writes.unchecked.take()), &self.state);
            if expected == Expected::Discarded {
                return;
            }
        }
        route.push_command(&[b"CLUSTER", b"PART", b"SESSION", &self.state], expected);
    }

    /// Records that the client writes to the shard of a node.
    #[inline]
    fn note_write(&mut self, client: &mut Client<'_>, node: NodeIndex) {
        let route = self.prepare_route(client, node);
        let (shard_id, is_first) = (route.shard_id, !std::mem::replace(&mut route.has_written, true));
        if is_first && self.writes.iter().all(|writes| writes.shard_id != shard_id) {
            self.writes.push(ShardWrites { shard_id, unchecked: None });
        }
    }

    /// Gives the client a session on each primary that is new. It may have missed changes there.
    #[cold]
    fn listen_everywhere(&mut self, client: &mut Client<'_>) {
        for node in self.topology.primaries().to_vec() {
            let (version, route) = (self.state_version, self.route_to(client, node));
            if route.state_version != version && route.is_ready() {
                let expected = if route.is_open() { Expected::Discarded } else { Expected::Invalidating };
                self.update_route(client, node, expected);
            }
        }
    }

    /// Tells the client what it loses with a shard session.
    fn forget_route(&mut self, session: &mut Session, route: Route) {
        session.has_lost_watch |= route.is_watching;
        if route.is_open() && session.tracking.is_some() {
            self.messages.extend_from_slice(INVALIDATE_ALL);
        }
        if let Some(writes) = self.writes.iter_mut().find(|writes| writes.shard_id == route.shard_id) {
            writes.unchecked = route.into_last_write().or(writes.unchecked.take());
        }
    }

    /// Ends all shard sessions. Leaves only the requests that have not run in `input`, and appends the last messages to
    /// `output`.
    pub fn end(&mut self, client: &mut Client<'_>, input: &mut Vec<u8>, output: &mut Vec<u8>) {
        assert!(self.is_idle(), "no request is on its way");
        self.remove_answered(input);
        for route in std::mem::take(&mut self.routes).into_iter().flatten() {
            self.forget_route(client.session, *route);
        }
        self.deliver_messages(client, output);
    }

    /// Removes the requests that have their replies from the input.
    fn remove_answered(&mut self, input: &mut Vec<u8>) {
        input.drain(..self.input_start);
        self.input_end -= std::mem::take(&mut self.input_start);
    }

    /// Records that the first request cannot go on now. The pauses grow during a long wait.
    fn note_stall(&mut self) {
        let now_ms = clock::steady_ms();
        let stall = self.stall.filter(|stall| now_ms < stall.retry_ms + ACCEPTED_MS);
        let since_ms = stall.map_or(now_ms, |stall| stall.since_ms);
        let next_ms = now_ms + (now_ms.saturating_sub(since_ms) / 4).clamp(1, RETRY_MS_MAX);
        let retry_ms = stall.map(|stall| stall.retry_ms).filter(|retry_ms| *retry_ms > now_ms).unwrap_or(next_ms);
        (self.stall, self.is_stalled) = (Some(Stall { since_ms, retry_ms }), true);
    }
}

/// Returns true if the client needs messages from shards to which it sends no requests.
fn listens(session: &Session) -> bool {
    session.is_monitor || session.tracking.as_ref().is_some_and(|tracking| tracking.options.broadcast)
}

//! All connected clients, and the part of each client that other threads can access.
//!
//! Each connection belongs to one worker. Other threads share its [`ClientHandle`]. After each batch, the worker
//! updates the values in the handle that CLIENT LIST shows. Other threads send messages and requests to the connection
//! through its mailbox. Each connection has one [`ClientKind`], which decides its limits, and one [`ClientState`].

pub mod attachments;
pub mod blocking;
pub mod client_memory;
mod kind;
pub mod mailbox;
pub mod origin;
pub mod pause;
pub mod registration_cleanup;
pub mod session;
mod state;

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicU16, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use bytes::Bytes;
use dashmap::DashMap;
use parking_lot::Mutex;

use self::blocking::{BlockedClient, UnblockReason};
pub use self::kind::ClientKind;
use self::mailbox::{ConnectionRequests, Mailbox, Message, MessageBuffer, SocketWriter};
use self::state::AtomicState;
pub use self::state::ClientState;
use crate::base::random;
use crate::metrics::Counter;
use crate::metrics::stats::PipelineCounts;
use crate::resp::Protocol;
use crate::store::WatchFlag;

/// The two addresses of a client's connection.
#[derive(Clone, Debug)]
pub enum Peer {
    Tcp { peer: SocketAddr, local: SocketAddr },
    Unix { path: String },
}

impl Peer {
    /// Returns the address of the client, in the format of CLIENT LIST.
    pub fn address(&self) -> String {
        match self {
            Peer::Tcp { peer, .. } => peer.to_string(),
            Peer::Unix { path } => format!("{path}:0"),
        }
    }

    pub fn local_address(&self) -> String {
        match self {
            Peer::Tcp { local, .. } => local.to_string(),
            Peer::Unix { path } => format!("{path}:0"),
        }
    }

    /// Returns true if the client runs on this machine.
    pub fn is_local(&self) -> bool {
        match self {
            Peer::Tcp { peer, .. } => peer.ip().to_canonical().is_loopback(),
            Peer::Unix { .. } => true,
        }
    }
}

/// Bits of the flags of a [`ClientHandle`]. CLIENT LIST shows most of them as letters.
pub mod flag {
    pub const MONITOR: u32 = 1 << 0;
    pub const MULTI: u32 = 1 << 1;
    pub const BLOCKED: u32 = 1 << 3;
    pub const UNIX_SOCKET: u32 = 1 << 5;
    pub const NO_EVICT: u32 = 1 << 7;
    pub const NO_TOUCH: u32 = 1 << 8;
    pub const TRACKING: u32 = 1 << 9;
    /// The client tracks all keys with certain prefixes, not only the keys that it read.
    pub const TRACKING_BROADCAST: u32 = 1 << 10;
    /// The client gets no invalidation messages for keys that it changed itself.
    pub const TRACKING_NO_LOOP: u32 = 1 << 11;
    /// The client redirects its invalidation messages to another client, which has disconnected.
    pub const TRACKING_BROKEN: u32 = 1 << 12;
    /// The client has subscriptions.
    pub const PUBSUB: u32 = 1 << 13;
    /// The client was the primary of this server before a change of the role. Set under the exclusive global lock.
    pub const FORMER_PRIMARY: u32 = 1 << 16;
    /// The client is the primary, and this server could not send it an acknowledgement.
    pub const ACK_FAILED: u32 = 1 << 17;
    /// The client has sent CLIENT CAPA redirect.
    pub const FOLLOWS_REDIRECTS: u32 = 1 << 18;
    pub const TLS: u32 = 1 << 19;
    /// The client has sent CLIENT IMPORT-SOURCE ON.
    pub const IMPORT_SOURCE: u32 = 1 << 20;
    /// The client has sent READONLY.
    pub const READS_REPLICAS: u32 = 1 << 21;
    /// The client has connected to the `standalone-port` of this node or of another node.
    pub const STANDALONE: u32 = 1 << 22;
    /// Another node runs the requests of the client.
    pub const FORWARDED: u32 = 1 << 23;
    /// The client is a node of the cluster, and has logged in with its key.
    pub const NODE: u32 = 1 << 24;
    /// This node sends the requests of the client to the shards. See `net/routing`.
    pub const ROUTED: u32 = 1 << 25;
    /// The connection runs the requests of a routed client for the slots of this node.
    pub const SHARD_SESSION: u32 = 1 << 26;
    /// The reason for `BLOCKED` is a pause.
    pub const PAUSED: u32 = 1 << 27;
}

/// The keys that a client watches, for INFO and CLIENT LIST.
#[derive(Default)]
pub struct WatchSummary {
    /// A hash of each key with its database.
    pub key_hashes: Vec<u64>,
    /// Becomes true when one of the keys changes. `None` if there are no keys.
    pub flag: Option<WatchFlag>,
}

/// The part of a client that other threads can access.
pub struct ClientHandle {
    pub id: u64,
    /// The id that commands show. A shard session has that of its client.
    pub shown_id: u64,
    pub peer: Peer,
    pub file_descriptor: i32,
    pub worker: usize,
    pub connected_ms: u64,
    /// Set when the connection becomes a link.
    link_kind: OnceLock<ClientKind>,
    state: AtomicState,
    flags: AtomicU32,
    pub last_active_ms: AtomicU64,
    pub db: AtomicU16,
    pub protocol: AtomicU8,
    /// Number of queued commands of a transaction, or -1 outside of a transaction.
    pub queued_commands: AtomicI64,
    pub watched: Mutex<WatchSummary>,
    pub last_command: AtomicU16,
    /// Number of subscriptions, indexed by [`SubscriptionKind`](super::messages::pubsub::SubscriptionKind).
    pub subscription_counts: [AtomicU32; 3],
    /// Number of prefixes whose keys the client tracks.
    pub tracked_prefix_count: AtomicU32,
    /// Id of the client that receives the invalidation messages. 0 means this client.
    pub redirect: AtomicU64,
    pub query_buffer_bytes: AtomicUsize,
    pub query_buffer_free_bytes: AtomicUsize,
    pub queue_bytes: AtomicUsize,
    pub watched_bytes: AtomicUsize,
    pub output_bytes: AtomicUsize,
    /// The part of `output_bytes` that is shared with keys or other clients.
    pub output_shared_bytes: AtomicUsize,
    /// Unused bytes of the output buffer, and the memory of TLS.
    pub output_free_bytes: AtomicUsize,
    /// This client's share of the total [`Clients::memory_bytes`].
    pub(super) counted_bytes: AtomicUsize,
    /// This client's share of the total [`Clients::closing_bytes`].
    pub(super) closing_bytes: AtomicUsize,
    pub input_bytes_total: AtomicU64,
    pub output_bytes_total: AtomicU64,
    /// Number of commands that have ended, with those in transactions and scripts.
    pub commands_total: Counter,
    pub reads_total: Counter,
    pub pipelines: PipelineCounts,
    pub names: Mutex<ClientNames>,
    /// The blocked command, if the client waits for keys. CLIENT UNBLOCK reads this field.
    pub blocked_on_keys: Mutex<Option<Arc<BlockedClient>>>,
    /// State of a wait for replicas or for the disk. CLIENT UNBLOCK can end this wait too.
    pub wait_state: WaitState,
    mailbox: Mailbox,
}

/// State of a client's wait for replicas or the disk: not waiting, waiting, or ended by another thread.
#[derive(Default)]
pub struct WaitState(AtomicU8);

impl WaitState {
    const NONE: u8 = 0;
    const WAITING: u8 = 1;
    const TIMED_OUT: u8 = 2;
    const UNBLOCKED: u8 = 3;
    const ROLE_CHANGED: u8 = 4;

    /// Called when the client starts to wait.
    pub fn begin(&self) {
        self.0.store(Self::WAITING, Ordering::Release);
    }

    /// Called by the client's own connection when the wait is over.
    pub fn end(&self) {
        self.0.store(Self::NONE, Ordering::Release);
    }

    /// Ends the wait from another thread. Returns false if the client does not wait. The caller must wake the client.
    pub fn unblock(&self, reason: UnblockReason) -> bool {
        let to = match reason {
            UnblockReason::TimedOut => Self::TIMED_OUT,
            UnblockReason::UnblockCommand => Self::UNBLOCKED,
            // `Redirected` does not occur here: it is only for clients that are blocked on keys.
            UnblockReason::RoleChanged | UnblockReason::Redirected => Self::ROLE_CHANGED,
        };
        self.0.compare_exchange(Self::WAITING, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Returns why another thread ended the wait. Returns `None` if no other thread has ended the wait.
    pub fn unblock_reason(&self) -> Option<UnblockReason> {
        match self.0.load(Ordering::Acquire) {
            Self::TIMED_OUT => Some(UnblockReason::TimedOut),
            Self::UNBLOCKED => Some(UnblockReason::UnblockCommand),
            Self::ROLE_CHANGED => Some(UnblockReason::RoleChanged),
            _ => None,
        }
    }
}

/// The names that a client gave itself, and the name of its user.
#[derive(Clone, Debug, Default)]
pub struct ClientNames {
    pub name: String,
    pub library_name: String,
    pub library_version: String,
    /// Name of the ACL user, which may have any bytes.
    pub user: Vec<u8>,
}

/// Estimated memory of a subscription or of a tracked prefix, in bytes. The size of its name is not included.
const SUBSCRIPTION_BYTES: usize = 96;

/// Value of `last_command` before the first command.
pub const NO_COMMAND: u16 = u16::MAX;

impl ClientHandle {
    pub fn new(id: u64, peer: Peer, file_descriptor: i32, worker: usize, now_ms: u64) -> ClientHandle {
        let flags = if matches!(peer, Peer::Unix { .. }) { flag::UNIX_SOCKET } else { 0 };
        ClientHandle {
            id,
            shown_id: id,
            peer,
            file_descriptor,
            worker,
            connected_ms: now_ms,
            link_kind: OnceLock::new(),
            state: AtomicState::default(),
            flags: AtomicU32::new(flags),
            last_active_ms: AtomicU64::new(now_ms),
            db: AtomicU16::new(0),
            protocol: AtomicU8::new(2),
            queued_commands: AtomicI64::new(-1),
            watched: Mutex::default(),
            last_command: AtomicU16::new(NO_COMMAND),
            subscription_counts: Default::default(),
            tracked_prefix_count: AtomicU32::new(0),
            redirect: AtomicU64::new(0),
            query_buffer_bytes: AtomicUsize::new(0),
            query_buffer_free_bytes: AtomicUsize::new(0),
            queue_bytes: AtomicUsize::new(0),
            watched_bytes: AtomicUsize::new(0),
            output_bytes: AtomicUsize::new(0),
            output_shared_bytes: AtomicUsize::new(0),
            output_free_bytes: AtomicUsize::new(0),
            counted_bytes: AtomicUsize::new(0),
            closing_bytes: AtomicUsize::new(0),
            input_bytes_total: AtomicU64::new(0),
            output_bytes_total: AtomicU64::new(0),
            commands_total: Counter::zero(),
            reads_total: Counter::zero(),
            pipelines: PipelineCounts::default(),
            names: Mutex::new(ClientNames { user: "default".into(), ..ClientNames::default() }),
            blocked_on_keys: Mutex::default(),
            wait_state: WaitState::default(),
            mailbox: Mailbox::default(),
        }
    }

    /// Creates a handle for commands that no client sent.
    pub fn placeholder() -> ClientHandle {
        ClientHandle::new(0, Peer::Unix { path: String::new() }, -1, 0, 0)
    }

    #[inline]
    pub fn kind(&self) -> ClientKind {
        match self.link_kind.get() {
            Some(kind) => *kind,
            None if self.has_flag(flag::PUBSUB) => ClientKind::Subscriber,
            None if self.has_flag(flag::MONITOR) => ClientKind::Monitor,
            None => ClientKind::Normal,
        }
    }

    /// Makes the connection a link of this kind. A link of another kind is closed instead.
    pub fn become_link(&self, kind: ClientKind) {
        assert!(kind.is_link());
        if *self.link_kind.get_or_init(|| kind) != kind {
            self.kill();
        } else if kind == ClientKind::Primary {
            // No ACL user applies. So a change of a user, or CLIENT KILL USER, does not close the link.
            self.names.lock().user = b"(superuser)".to_vec();
        }
    }

    #[inline]
    pub fn state(&self) -> ClientState {
        self.state.load()
    }

    /// Moves the connection to a later state. Only its own task calls this. Other threads use [`ClientHandle::kill`].
    pub fn advance_state(&self, state: ClientState) {
        self.state.advance(state);
    }

    #[inline]
    pub fn is_killed(&self) -> bool {
        self.state() == ClientState::Killed
    }

    pub fn has_flag(&self, flag: u32) -> bool {
        self.flags.load(Ordering::Relaxed) & flag != 0
    }

    pub fn has_tls(&self) -> bool {
        self.has_flag(flag::TLS)
    }

    pub fn set_flag(&self, flag: u32, on: bool) {
        if on {
            self.flags.fetch_or(flag, Ordering::Relaxed);
        } else {
            self.flags.fetch_and(!flag, Ordering::Relaxed);
        }
    }

    /// Returns true for the connection that a client of `standalone-port` sees as its own. With another node in between,
    /// a client has two connections.
    pub fn is_standalone_client(&self) -> bool {
        self.has_flag(flag::STANDALONE) && !self.has_flag(flag::FORWARDED | flag::SHARD_SESSION)
    }

    /// Returns the protocol of messages. A router must be able to tell them from replies.
    pub fn protocol_version(&self) -> Protocol {
        let has_pushes = self.protocol.load(Ordering::Relaxed) == 3 || self.has_flag(flag::SHARD_SESSION);
        if has_pushes { Protocol::Resp3 } else { Protocol::Resp2 }
    }

    /// Sets the waker of the connection's task. Called once, by this task.
    pub fn set_waker(&self, waker: Waker) {
        self.mailbox.set_waker(waker);
    }

    /// Wakes the connection's task.
    pub fn wake(&self) {
        self.mailbox.wake();
    }

    /// Puts a message into the mailbox. Returns true if the caller must wake the client.
    #[inline]
    pub fn enqueue(&self, message: &Message) -> bool {
        self.mailbox.enqueue(message, self.protocol_version())
    }

    /// Like [`ClientHandle::enqueue`], for a background message.
    pub(super) fn enqueue_background(&self, message: &Message) -> bool {
        self.mailbox.enqueue_background(message, self.protocol_version())
    }

    /// Puts a message into the mailbox and wakes the client if needed.
    pub fn send(&self, message: &Message) {
        if self.enqueue(message) {
            self.wake();
        }
    }

    /// See [`Mailbox::refuse_messages`].
    pub(super) fn refuse_messages(&self) {
        self.mailbox.refuse_messages();
    }

    /// See [`Mailbox::begin_reply`].
    pub(super) fn begin_reply(&self) {
        self.mailbox.begin_reply();
    }

    /// See [`Mailbox::cancel_reply`].
    pub(super) fn cancel_reply(&self) {
        self.mailbox.cancel_reply();
    }

    /// Closes the connection as soon as its task runs.
    pub fn kill(&self) {
        self.state.advance(ClientState::Killed);
        self.mailbox.send_request(|requests| requests.kill = true);
    }

    /// Sends a request to the connection and wakes it. `set` changes the pending requests.
    pub fn send_request(&self, set: impl FnOnce(&mut ConnectionRequests)) {
        self.mailbox.send_request(set);
    }

    /// Lets other threads write messages to the client's socket. See [`Mailbox::share_socket`].
    pub fn share_socket(&self, socket: Arc<dyn SocketWriter>) {
        self.mailbox.share_socket(socket);
    }

    /// Ends the access of other threads to the socket. Returns false if another thread is writing to the socket.
    pub fn try_unshare_socket(&self) -> bool {
        self.mailbox.try_unshare_socket()
    }

    /// Ends the access of other threads to the socket, because the connection closes.
    pub fn unshare_socket(&self) {
        self.mailbox.unshare_socket();
    }

    /// Sends the messages in the mailbox, or wakes the connection's task to do so. Returns the number of bytes that
    /// were sent. See [`Mailbox::deliver`].
    pub fn deliver(&self, buffer: &mut MessageBuffer) -> usize {
        let sent = self.mailbox.deliver(buffer);
        self.output_bytes_total.fetch_add(sent as u64, Ordering::Relaxed);
        sent
    }

    /// Moves the messages from the mailbox into `buffer`, which must be empty. Returns the pending requests.
    #[inline]
    pub fn receive(&self, buffer: &mut MessageBuffer) -> ConnectionRequests {
        self.mailbox.receive(buffer)
    }

    /// Returns true if the mailbox contains messages or requests.
    #[inline]
    pub fn has_messages(&self) -> bool {
        self.mailbox.has_messages()
    }

    /// Like [`ClientHandle::receive`], but leaves the requests in the mailbox. See [`Mailbox::receive_messages`].
    pub fn receive_messages(&self, buffer: &mut MessageBuffer) {
        self.mailbox.receive_messages(buffer);
    }

    /// Returns the size of the unsent messages in the mailbox.
    pub fn mailbox_bytes(&self) -> usize {
        self.mailbox.unsent_bytes()
    }

    fn subscription_bytes(&self) -> usize {
        let subscriptions = self.subscription_counts.iter().map(|count| count.load(Ordering::Relaxed));
        (subscriptions.sum::<u32>() + self.tracked_prefix_count.load(Ordering::Relaxed)) as usize * SUBSCRIPTION_BYTES
    }

    /// Returns the memory of the client's buffers, subscriptions and watched keys, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let load = |bytes: &AtomicUsize| bytes.load(Ordering::Relaxed);
        size_of::<ClientHandle>()
            + load(&self.query_buffer_bytes)
            + load(&self.query_buffer_free_bytes)
            + load(&self.output_bytes)
            + load(&self.output_free_bytes)
            + load(&self.queue_bytes)
            + load(&self.watched_bytes)
            + self.subscription_bytes()
            + self.mailbox_bytes()
    }
}

/// Comes before each line of MONITOR for a shard session.
pub const MONITOR_PUSH: &[u8] = b">1\r\n";

/// A client counts as active for this time after its last request.
const ACTIVE_MS: u64 = 512;

/// Numbers of clients, by what they do.
#[derive(Default)]
pub struct ClientCensus {
    pub active: usize,
    pub blocked: usize,
    pub subscribed: usize,
    pub watching: usize,
    /// Number of different keys that the clients watch.
    pub watched_keys: usize,
}

/// All connected clients.
#[derive(Default)]
pub struct Clients {
    by_id: DashMap<u64, Arc<ClientHandle>>,
    last_id: AtomicU64,
    /// Number of connections. Kept separately, because counting the entries of `by_id` is slow.
    count: AtomicUsize,
    /// Sum of the buffers of all clients that may be evicted.
    pub(super) memory_bytes: AtomicI64,
    /// Memory of evicted clients whose connections are not closed yet.
    pub(super) closing_bytes: AtomicU64,
    monitors: Mutex<Vec<Arc<ClientHandle>>>,
    monitor_count: AtomicUsize,
}

impl Clients {
    pub fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Lets the ids begin at a random number, so that the clients of different nodes have different ids. They stay
    /// below 2^53, which JavaScript can hold.
    pub fn use_cluster_wide_ids(&self) {
        self.last_id.store(random::below(1 << 20) << 32, Ordering::Relaxed);
    }

    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Counts a new connection. Returns false if there are already `limit` connections.
    pub fn reserve(&self, limit: usize) -> bool {
        self.count
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < limit).then_some(count + 1))
            .is_ok()
    }

    /// Subtracts a connection that was counted by [`Clients::reserve`].
    pub fn release(&self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }

    pub fn add(&self, handle: Arc<ClientHandle>) {
        self.by_id.insert(handle.id, handle);
    }

    pub fn remove(&self, handle: &ClientHandle) {
        self.by_id.remove(&handle.id);
        self.set_counted_bytes(handle, 0);
        self.closing_bytes.fetch_sub(handle.closing_bytes.swap(0, Ordering::Relaxed) as u64, Ordering::Relaxed);
        self.remove_monitor(handle.id);
    }

    pub fn get(&self, id: u64) -> Option<Arc<ClientHandle>> {
        self.by_id.get(&id).map(|handle| handle.clone())
    }

    /// Returns all clients, the oldest first.
    pub fn all(&self) -> Vec<Arc<ClientHandle>> {
        let mut all: Vec<_> = self.by_id.iter().map(|handle| handle.clone()).collect();
        all.sort_unstable_by_key(|handle| handle.id);
        all
    }

    /// Calls `work` for each client, in any order.
    pub fn for_each(&self, mut work: impl FnMut(&ClientHandle)) {
        self.by_id.iter().for_each(|handle| work(&handle));
    }

    /// Counts the clients for INFO. Killed clients do not count.
    pub fn census(&self, now_ms: u64) -> ClientCensus {
        let (mut census, mut key_hashes) = (ClientCensus::default(), HashSet::new());
        for client in self.by_id.iter().filter(|client| !client.is_killed()) {
            let watched = client.watched.lock();
            key_hashes.extend(watched.key_hashes.iter().copied());
            census.watching += usize::from(!watched.key_hashes.is_empty());
            // A routed client counts itself while it blocks on keys.
            let is_counted = !client.has_flag(flag::SHARD_SESSION) || client.has_flag(flag::PAUSED);
            census.blocked += usize::from(client.has_flag(flag::BLOCKED) && is_counted);
            census.subscribed += usize::from(client.kind() == ClientKind::Subscriber);
            census.active += usize::from(now_ms < client.last_active_ms.load(Ordering::Relaxed) + ACTIVE_MS);
        }
        ClientCensus { watched_keys: key_hashes.len(), ..census }
    }

    // ---- MONITOR ------------------------------------------------------------------------------------------------

    pub fn add_monitor(&self, handle: Arc<ClientHandle>) {
        let mut monitors = self.monitors.lock();
        handle.set_flag(flag::MONITOR, true);
        if monitors.iter().all(|known| known.id != handle.id) {
            monitors.push(handle);
        }
        self.monitor_count.store(monitors.len(), Ordering::Relaxed);
    }

    pub fn remove_monitor(&self, id: u64) {
        if self.monitor_count.load(Ordering::Relaxed) > 0 {
            let mut monitors = self.monitors.lock();
            monitors.retain(|monitor| monitor.id != id);
            self.monitor_count.store(monitors.len(), Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn has_monitors(&self) -> bool {
        self.monitor_count.load(Ordering::Relaxed) > 0
    }

    /// Sends a line to all clients in MONITOR mode. A routed client gets it only as a push message of a primary.
    pub fn feed_monitors(&self, line: String, is_replica: bool) {
        let line = Bytes::from(line);
        for monitor in self.monitors.lock().iter().filter(|monitor| !monitor.has_flag(flag::ROUTED)) {
            match monitor.has_flag(flag::SHARD_SESSION) {
                false => monitor.send(&Message::raw(line.clone())),
                true if is_replica => {}
                true => monitor.send(&Message::raw([MONITOR_PUSH, &line].concat())),
            }
        }
    }
}

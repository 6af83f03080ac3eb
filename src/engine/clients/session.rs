//! The state of a client that lasts from one command to the next. Only the client's connection uses it.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::attachments::Attachments;
use super::blocking::BlockedClient;
use super::mailbox::MessageBuffer;
use super::origin::Origin;
use super::registration_cleanup::KeyRegistration;
use super::{ClientHandle, ClientKind, WatchSummary, flag};
use crate::acl::Users;
use crate::acl::user::SharedUser;
use crate::base::key_slot::SlotId;
use crate::cluster::NodeId;
use crate::engine::cluster::holds::Ticket;
use crate::engine::cluster::safe_wait::SafeWait;
use crate::engine::cluster::shared::SharedWait;
use crate::engine::cluster::slot_change::SlotChangeWait;
use crate::engine::cold_reads::ColdReads;
use crate::engine::locks::slot_reservations::SlotReservation;
use crate::engine::messages::pubsub::Subscriptions;
use crate::engine::messages::tracking::ClientTracking;
use crate::engine::persistence_state::PendingJobResult;
use crate::engine::pool::PoolCall;
use crate::engine::replication::Replica;
use crate::engine::search::IndexIdentity;
use crate::engine::shutdown::FailureFlag;
use crate::engine::state::Engine;
use crate::replication::acks::Dependency;
use crate::replication::command_failure::CommandFailure;
use crate::replication::psync::PsyncRequest;
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::{DbIndex, SlotData, WatchFlag};

/// Mode that was set with CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ReplyMode {
    #[default]
    On,
    Off,
    /// No reply to the next command.
    SkipNext,
    /// No reply to the current command.
    Skip,
}

/// What the last request asks of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum CloseMode {
    #[default]
    KeepOpen,
    CloseAfterReply,
}

/// The reply of BGSAVE.
pub const SAVE_STARTED: &str = "Background saving started";

/// The event for which a client waits. The next request of the client runs only after this event. The connection checks
/// the condition and writes the reply.
pub enum BlockedOn {
    /// WAIT: this many replicas must have received the stream up to `offset`.
    Replicas { replica_count: usize, offset: u64, deadline_ms: Option<u64> },
    /// SYNC or PSYNC: the connection answers, and then serves the client as a replica.
    Psync(PsyncRequest),
    /// REPLCONF: the connection must change its socket.
    AckSocket(AckSocketStep),
    /// SHUTDOWN: the process must end. The flag is set if the process cannot end.
    Shutdown(FailureFlag),
    /// A background job must end. The job stores its result here and wakes the client.
    Job(PendingJobResult),
    /// BGSAVE: the content of the snapshot must be fixed, so that it has no write that follows the reply.
    SaveStart,
    /// WAITAOF: the client's writes must be on the disks of this many replicas. If `is_local` is true, the writes must
    /// also be on the disk of this server.
    Fsync { ticket: u64, is_local: bool, replica_count: usize, offset: u64, deadline_ms: Option<u64> },
    /// BLPOP and similar commands: a key must get data. The command that adds the data also serves this client.
    Keys(Arc<BlockedClient>),
    /// MIGRATE: the other server must answer. The reply comes through the mailbox. The reply is dropped if `no_reply`
    /// is true.
    Migrate { no_reply: bool },
    /// CLUSTER SETSLOT: the replicas must know the change.
    SlotChange(SlotChangeWait),
    /// A long read: the pool must write the reply.
    Pool(Arc<PoolCall>),
    /// CLUSTER FORWARD: the connection answers, and then carries the requests of the clients of another node.
    Forwarding,
    /// The shared values must be stored, on this node or on a majority.
    Shared(Box<SharedWait>),
    /// [`Session::hold`] must be granted.
    Hold,
    /// The records of transactions must survive a failover.
    Safe(Box<SafeWait>),
}

/// The state of commands that run on copies of their keys. See `execution/across/evaluation.rs`.
#[derive(Default)]
pub struct Evaluating {
    pub keys: BTreeSet<(DbIndex, Vec<u8>)>,
    /// True if a script has needed more than these keys.
    pub has_failed: bool,
    /// The first key that was missing, if that was the cause.
    pub undeclared: Option<(DbIndex, Vec<u8>)>,
    /// The number of the running call, and the commands with which each call has published.
    pub call_number: usize,
    pub messages: Vec<(usize, Vec<Vec<u8>>)>,
    /// Set at the first write of the running script. As on one server, only this write can lack memory.
    pub first_write_needs_memory: Option<bool>,
    /// The missing keys that patterns have named.
    pub wanted: BTreeSet<(DbIndex, Vec<u8>)>,
    /// Set if SCRIPT KILL has ended a script. The request must not begin again.
    pub kill_error: Option<ReplyError>,
}

/// A step of `replication::ack_socket` on a primary.
pub enum AckSocketStep {
    /// The socket of this client goes to `link`, the connection of a replica.
    Offer { link: Arc<ClientHandle> },
    /// This client is a replica, and its next commands arrive on the socket that it has offered.
    Switch,
}

/// A reply that may be sent only when enough replicas have a part of the stream.
#[derive(Clone, Debug)]
pub struct DependentReply {
    /// Position of the reply in the output.
    pub bytes: Range<usize>,
    pub dependency: Dependency,
}

/// What the next output of a client waits for, because of `replica-acks`.
#[derive(Debug, Default)]
pub struct Unacknowledged {
    /// The dependency of the running request.
    pub of_request: Option<Dependency>,
    /// The dependency of a blocked command, at the time when it began to wait.
    pub of_blocked: Option<Dependency>,
    pub replies: Vec<DependentReply>,
}

/// A command that waits for EXEC.
#[derive(Clone, Debug)]
pub struct QueuedCommand {
    /// Id of the command in the command table.
    pub command: u16,
    pub arguments: Vec<Vec<u8>>,
}

/// The commands between MULTI and EXEC.
#[derive(Debug, Default)]
pub struct Transaction {
    pub queue: Vec<QueuedCommand>,
    pub queue_bytes: usize,
    /// A command was refused and not queued, so EXEC must fail.
    pub has_error: bool,
    /// The database of the last queued SELECT. Only set for a user with limited permissions.
    pub queued_db: Option<DbIndex>,
}

/// Estimated memory of a watched key in the session and in its slot, without the name of the key.
const WATCHED_KEY_BYTES: usize = 96;

/// A key that was watched with WATCH. EXEC fails if it has changed.
#[derive(Debug)]
pub struct WatchedKey {
    /// The slot that the key had at the time of WATCH.
    slot: SlotId,
    pub db: DbIndex,
    pub key: Vec<u8>,
    /// False if the key was missing or had expired at the time of WATCH.
    pub existed: bool,
}

pub struct Session {
    pub handle: Arc<ClientHandle>,
    pub origin: Origin,
    pub db: DbIndex,
    pub protocol: Protocol,
    /// True if the client has logged in, or if no login was needed when it connected.
    authenticated: bool,
    /// The user whose permissions apply, as of `users_generation`. `None` is the server itself, which may do
    /// everything.
    user: Option<SharedUser>,
    users_generation: u64,
    /// True if each command needs a permission check.
    restricted: bool,
    pub reply_mode: ReplyMode,
    pub close_mode: CloseMode,
    pub transaction: Option<Box<Transaction>>,
    /// The slot to which CLUSTER SLOT-STATS attributes EXEC, or a script without declared keys: the slot of its last
    /// command with keys. Only set if `cluster-slot-stats-enabled` is on.
    pub inner_slot: Option<SlotId>,
    /// Keys that the commands of the running script have used. Only collected while HOTKEYS counts.
    pub script_keys: Vec<Vec<u8>>,
    watched_keys: Vec<WatchedKey>,
    watch_flag: WatchFlag,
    /// True if the client has watched keys on another node. These count as changed.
    pub has_lost_watch: bool,
    /// True if a routed client watches keys through its shard sessions.
    pub has_remote_watch: bool,
    /// True while requests for shards must not run here. See `net/routing`.
    pub is_routed: bool,
    /// For a shard session that must end: the node that its router should ask, and true if it must say ASKING there.
    pub next_node: Option<Box<(NodeId, bool)>>,
    /// CLIENT NO-TOUCH: reads do not change access times.
    pub no_touch: bool,
    /// SCRIPT DEBUG YES: the client expects that the writes of its scripts are discarded.
    pub is_debugging_scripts: bool,
    /// ASKING: the next command may use a slot that this node imports.
    pub is_asking: bool,
    /// READONLY: the client may read from a replica.
    pub reads_replicas: bool,
    /// The client is in MONITOR mode.
    pub is_monitor: bool,
    /// The current command was called by a script.
    pub in_script: bool,
    subscriptions: Option<Box<Subscriptions>>,
    /// The client has subscriptions and uses RESP2. Then it may run only a few commands, because it could not
    /// distinguish replies from messages.
    in_pubsub_mode: bool,
    /// State of the client as a replica. `None` until the client announces itself with REPLCONF, SYNC or PSYNC.
    pub replica: Option<Arc<Replica>>,
    /// State of CLIENT TRACKING. `None` if tracking is off.
    pub tracking: Option<Box<ClientTracking>>,
    /// Output that is sent even if replies are switched off.
    pub push_messages: Vec<u8>,
    /// The commands of the current request that have failed. Only used if [`Session::must_obey`] is true.
    pub failures: Vec<CommandFailure>,
    /// The keys with an imported write whose result can differ from that in Redis.
    pub differing_keys: BTreeSet<(DbIndex, Vec<u8>)>,
    /// True if the primary or a file has selected a database that this server does not have.
    pub lacks_database: bool,
    pub blocked_on: Option<BlockedOn>,
    pub unacknowledged: Unacknowledged,
    /// True if the next replies must wait until the log is on the disk, with any `appendfsync`.
    pub awaits_disk: bool,
    /// True if the next write was already delayed once, because checkpoints are slower than the writes.
    pub throttled: bool,
    /// The latest wait for disk space.
    pub(crate) space_wait: Cell<Option<SpaceWait>>,
    /// The client's positions in the queues for slots, while long commands block its next request.
    pub slot_reservation: Option<Box<SlotReservation>>,
    /// The slots that a transaction across shards or a backup holds through this session.
    pub hold: Option<Box<Ticket>>,
    /// The place of the next request behind such transactions.
    pub turn: Option<Box<Ticket>>,
    pub evaluating: Option<Box<Evaluating>>,
    /// True while the steps of a transaction across shards run.
    pub runs_part: bool,
    /// True while such a step stores a value that the transaction has computed. No limit may refuse it.
    pub stores_result: bool,
    /// True if the running script has needed a key of another shard. Its request is then undone.
    pub has_left_shard: bool,
    /// True if the client has ever published a message.
    pub has_published: bool,
    /// True if a shard session has published a message of which its router does not know yet.
    pub has_unreported_message: bool,
    /// True if requests of other clients may have arrived before the last input, and may not have run yet.
    pub may_overtake: bool,
    /// True if the running or last transaction has commands that may write.
    pub has_writes_in_exec: bool,
    /// The latest wait for the memory of a reply.
    pub(crate) reply_wait: Option<ReplyWait>,
    /// The latest request that has run in several steps.
    pub(crate) steps: Option<Box<Steps>>,
    /// Indexes of arguments that the slow log and MONITOR must not show.
    pub redacted: Vec<usize>,
    /// The large buffer that contains the running requests. A key can keep this buffer as its string.
    pub shared_input: Option<Arc<Vec<u8>>>,
    /// True while a connection runs requests. Other callers need whole replies in their output.
    pub accepts_attachments: bool,
    /// The large strings of the replies that the connection has not taken yet.
    pub attachments: Attachments,
    /// The cold values of the next requests.
    pub cold_reads: Option<Box<ColdReads>>,
}

/// The progress of a request that runs in several steps.
pub(crate) struct Steps {
    /// Number of commands that the client has run before this request.
    pub(crate) command_count: u64,
    pub(crate) count: usize,
    pub(crate) index: IndexIdentity,
}

/// The wait of one request for the memory of its reply.
#[derive(Clone, Copy)]
pub(crate) struct ReplyWait {
    /// Number of commands that the client has run before this request.
    pub(crate) command_count: u64,
    /// A value of `clock::steady_ms`.
    pub(crate) deadline_ms: u64,
    /// The request runs again when a reply of this size fits. `None` while it runs.
    pub(crate) bytes: Option<u64>,
}

/// The wait of one request for disk space.
#[derive(Clone, Copy)]
pub(crate) struct SpaceWait {
    /// Number of commands that the client has run before this request.
    pub(crate) command_count: u64,
    /// A value of `clock::steady_ms`.
    pub(crate) deadline_ms: u64,
    /// True if the log was running again just after the last refusal.
    pub has_found_log_running: bool,
}

impl Session {
    /// Creates the session of a client, as the default user.
    pub fn new(handle: Arc<ClientHandle>, users: &Users) -> Session {
        let mut session = Session::trusted(handle);
        session.log_out(users);
        session
    }

    #[inline]
    pub fn in_pubsub_mode(&self) -> bool {
        self.in_pubsub_mode
    }

    /// Returns true for a client of `standalone-port`.
    #[inline]
    pub fn is_standalone(&self) -> bool {
        self.handle.has_flag(flag::STANDALONE)
    }

    #[inline]
    pub fn is_shard_session(&self) -> bool {
        self.handle.has_flag(flag::SHARD_SESSION)
    }

    /// Returns true if the memory, the role and the disk of this node do not concern the commands of the session.
    pub fn ignores_node_state(&self) -> bool {
        self.must_obey() || self.evaluating.is_some() || self.runs_part
    }

    /// Returns true for a client of `standalone-port` that expects all keys on this node.
    #[inline]
    pub fn expects_all_slots(&self) -> bool {
        self.is_standalone() && !self.handle.has_flag(flag::ROUTED | flag::SHARD_SESSION)
    }

    /// Creates a session of the server itself, without any restrictions.
    pub fn trusted(handle: Arc<ClientHandle>) -> Session {
        Session {
            handle,
            origin: Origin::Client,
            db: 0,
            protocol: Protocol::Resp2,
            authenticated: true,
            user: None,
            users_generation: 0,
            restricted: false,
            reply_mode: ReplyMode::On,
            close_mode: CloseMode::KeepOpen,
            transaction: None,
            inner_slot: None,
            script_keys: Vec::new(),
            watched_keys: Vec::new(),
            watch_flag: WatchFlag::default(),
            has_lost_watch: false,
            cold_reads: None,
            has_remote_watch: false,
            is_routed: false,
            next_node: None,
            no_touch: false,
            is_debugging_scripts: false,
            is_asking: false,
            reads_replicas: false,
            is_monitor: false,
            in_script: false,
            subscriptions: None,
            in_pubsub_mode: false,
            replica: None,
            tracking: None,
            push_messages: Vec::new(),
            failures: Vec::new(),
            differing_keys: BTreeSet::new(),
            lacks_database: false,
            blocked_on: None,
            unacknowledged: Unacknowledged::default(),
            awaits_disk: false,
            throttled: false,
            space_wait: Cell::new(None),
            slot_reservation: None,
            hold: None,
            turn: None,
            evaluating: None,
            runs_part: false,
            stores_result: false,
            has_left_shard: false,
            has_published: false,
            has_unreported_message: false,
            may_overtake: false,
            has_writes_in_exec: false,
            reply_wait: None,
            steps: None,
            redacted: Vec::new(),
            shared_input: None,
            accepts_attachments: false,
            attachments: Attachments::default(),
        }
    }

    /// Returns the length of `output`, including the attachments.
    #[inline]
    pub fn output_len(&self, output: &[u8]) -> usize {
        output.len() + self.attachments.bytes()
    }

    /// Removes the replies after the first `len` bytes of `output`.
    #[inline]
    pub fn truncate_output(&mut self, output: &mut Vec<u8>, len: usize) {
        output.truncate(len);
        self.attachments.truncate(len);
    }

    pub fn select(&mut self, db: DbIndex) {
        (self.db, self.lacks_database) = (db, false);
        self.handle.db.store(db, Ordering::Relaxed);
    }

    /// Returns the database that the replication stream has selected. If this server lacks that database, returns
    /// `DbIndex::MAX`, which is invalid on every server.
    pub fn stream_db(&self) -> DbIndex {
        if self.lacks_database { DbIndex::MAX } else { self.db }
    }

    /// Selects the database in which the replication stream continues.
    pub fn select_stream_db(&mut self, db: DbIndex, database_count: DbIndex) {
        if db < database_count { self.select(db) } else { self.lacks_database = true }
    }

    /// Returns true if the client is a replica that receives the stream or waits for it.
    pub fn is_connected_replica(&self) -> bool {
        self.replica.is_some() && self.handle.kind() == ClientKind::Replica
    }

    pub fn set_reads_replicas(&mut self, is_on: bool) {
        self.reads_replicas = is_on;
        self.handle.set_flag(flag::READS_REPLICAS, is_on);
    }

    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.update_pubsub_mode();
        self.handle.protocol.store(protocol.number() as u8, Ordering::Relaxed);
    }

    // ---- subscriptions and tracking ----------------------------------------------------------------------------

    pub fn subscriptions(&self) -> Option<&Subscriptions> {
        self.subscriptions.as_deref()
    }

    /// Changes the subscriptions of the client.
    pub fn update_subscriptions<R>(&mut self, change: impl FnOnce(&mut Subscriptions, &Arc<ClientHandle>) -> R) -> R {
        let subscriptions = self.subscriptions.get_or_insert_default();
        let result = change(subscriptions, &self.handle);
        if subscriptions.is_empty() {
            self.subscriptions = None;
        }
        self.update_pubsub_mode();
        result
    }

    /// Appends the messages that have arrived for the client to `out`.
    #[inline]
    pub fn write_messages(&self, out: &mut Vec<u8>) {
        if self.handle.has_messages() {
            self.write_new_messages(&mut ReplyWriter::new(out, self.protocol));
        }
    }

    /// Like [`Session::write_messages`], if the caller knows that there are messages.
    #[cold]
    pub fn write_new_messages(&self, out: &mut ReplyWriter<'_>) {
        let mut messages = MessageBuffer::default();
        self.handle.receive_messages(&mut messages);
        messages.chunks().for_each(|piece| out.raw(piece));
    }

    fn update_pubsub_mode(&mut self) {
        self.in_pubsub_mode = self.subscriptions.is_some() && self.protocol == Protocol::Resp2;
    }

    /// Permanently ends all replies and messages, because the connection now carries the replication stream.
    pub fn stop_output(&mut self, engine: &Engine) {
        self.reply_mode = ReplyMode::Off;
        self.stop_notifications(engine);
        // Another thread may be sending a message now, and other clients can redirect their invalidations to this one.
        self.handle.refuse_messages();
    }

    pub fn stop_monitor(&mut self, engine: &Engine) {
        if std::mem::take(&mut self.is_monitor) {
            engine.clients.remove_monitor(self.handle.id);
            self.handle.set_flag(flag::MONITOR, false);
        }
    }

    /// Ends all subscriptions, tracking and MONITOR.
    pub fn stop_notifications(&mut self, engine: &Engine) {
        self.stop_monitor(engine);
        if self.subscriptions.is_some() {
            self.update_subscriptions(|subscriptions, handle| engine.pubsub.unsubscribe_all(subscriptions, handle));
        }
        engine.tracking.disable(&engine.keyspace, &self.handle, &mut self.tracking);
    }

    /// Returns the client's reservation of slots. Creates it if there is none.
    pub fn reserve_slots(&mut self, engine: &Arc<Engine>) -> &mut SlotReservation {
        self.slot_reservation.get_or_insert_with(|| Box::new(SlotReservation::new(engine, &self.handle)))
    }

    // ---- the user -----------------------------------------------------------------------------------------------

    pub fn user(&self) -> Option<&SharedUser> {
        self.user.as_ref()
    }

    /// Returns true if the permissions must be checked. Called for every command.
    #[inline]
    pub fn is_restricted(&self) -> bool {
        self.restricted
    }

    /// Returns true if the client must log in before it can run commands.
    pub fn needs_auth(&self) -> bool {
        !self.authenticated && self.user.as_ref().is_some_and(|user| !user.allows_anonymous())
    }

    /// Returns the generation of the user list from which [`Session::user`] was read.
    pub fn users_generation(&self) -> u64 {
        self.users_generation
    }

    #[inline]
    pub fn is_user_current(&self, users: &Users) -> bool {
        self.users_generation == users.generation()
    }

    pub fn log_in(&mut self, user: SharedUser, users: &Users) {
        self.become_user(user);
        self.authenticated = true;
        self.refresh_user(users);
    }

    /// Returns the user, if the client has logged in or needs no login.
    pub fn logged_in_user(&self) -> Option<&SharedUser> {
        self.user.as_ref().filter(|_| self.authenticated)
    }

    /// Gives another node of the cluster all rights.
    pub fn log_in_as_node(&mut self) {
        (self.user, self.authenticated, self.restricted) = (None, true, false);
        self.handle.set_flag(flag::NODE, true);
    }

    /// Resets the client to the default user, as for a new connection.
    pub fn log_out(&mut self, users: &Users) {
        self.users_generation = users.generation();
        let user = users.default_user();
        self.authenticated = user.allows_anonymous();
        self.handle.set_flag(flag::NODE, false);
        self.become_user(user);
    }

    fn become_user(&mut self, user: SharedUser) {
        self.handle.names.lock().user = user.name.to_vec();
        self.set_user(user);
    }

    fn set_user(&mut self, user: SharedUser) {
        self.user = Some(user);
        self.restricted = self.needs_auth() || self.user.as_ref().is_some_and(|user| !user.is_unrestricted());
    }

    /// Reads the current version of the user. If the user was deleted, logs the client out.
    #[cold]
    pub fn refresh_user(&mut self, users: &Users) {
        // The generation is read first. If the user changes between the two reads, the next check notices the change.
        self.users_generation = users.generation();
        let Some(user) = &self.user else { return };
        match users.get(&user.name).filter(|found| found.id == user.id) {
            Some(found) => self.set_user(found),
            None => {
                // The client that has deleted the user closes its connections. It may find this one with its new name.
                if self.is_monitor || self.subscriptions.is_some() || self.tracking.is_some() {
                    self.close_mode = CloseMode::CloseAfterReply;
                }
                self.authenticated = false;
                self.become_user(users.default_user());
            }
        }
    }

    // ---- transactions -----------------------------------------------------------------------------------------

    pub fn begin_transaction(&mut self) {
        self.transaction = Some(Box::default());
        self.inner_slot = None;
        self.handle.set_flag(flag::MULTI, true);
        self.update_queue_stats();
    }

    pub fn enqueue(&mut self, command: u16, arguments: &[&[u8]]) {
        if let Some(transaction) = &mut self.transaction {
            transaction.queue_bytes += arguments.iter().map(|argument| argument.len() + 32).sum::<usize>();
            let arguments = arguments.iter().map(|argument| argument.to_vec()).collect();
            transaction.queue.push(QueuedCommand { command, arguments });
            self.update_queue_stats();
        }
    }

    /// Marks the queued transaction, if there is one, so that EXEC fails.
    pub fn set_transaction_error(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.has_error = true;
        }
    }

    /// Ends the transaction and returns its queue. Watched keys stay watched until [`Session::unwatch`].
    pub fn take_transaction(&mut self) -> Option<Box<Transaction>> {
        let taken = self.transaction.take();
        self.handle.set_flag(flag::MULTI, false);
        self.update_queue_stats();
        taken
    }

    fn update_queue_stats(&self) {
        let (queued, bytes) = match &self.transaction {
            Some(transaction) => (transaction.queue.len() as i64, transaction.queue_bytes),
            None => (-1, 0),
        };
        self.handle.queued_commands.store(queued, Ordering::Relaxed);
        self.handle.queue_bytes.store(bytes, Ordering::Relaxed);
    }

    // ---- watched keys -----------------------------------------------------------------------------------------

    /// Watches `key` of the selected database. `slot` must be the locked slot `id` of the key.
    pub fn watch(&mut self, id: SlotId, slot: &mut SlotData, key: &[u8], existed: bool) {
        if self.watched_keys.iter().any(|watched| watched.db == self.db && watched.key == key) {
            return;
        }
        slot.watch(self.db, key, &self.watch_flag);
        self.watched_keys.push(WatchedKey { slot: id, db: self.db, key: key.to_vec(), existed });
        let mut summary = self.handle.watched.lock();
        summary.key_hashes.push(xxh3_64_with_seed(key, self.db.into()));
        summary.flag.get_or_insert_with(|| self.watch_flag.clone());
        self.handle.watched_bytes.fetch_add(key.len() + WATCHED_KEY_BYTES, Ordering::Relaxed);
    }

    /// Unwatches all keys. `with_slot_if_locked` gives access to the slots that the caller holds: for these, it runs
    /// the closure and returns true. For other slots, it returns false.
    pub fn unwatch(
        &mut self,
        engine: &Engine,
        mut with_slot_if_locked: impl FnMut(SlotId, &mut dyn FnMut(&mut SlotData)) -> bool,
    ) {
        (self.has_lost_watch, self.has_remote_watch) = (false, false);
        if self.watched_keys.is_empty() {
            return;
        }
        let mut are_removed = true;
        for WatchedKey { slot, db, key, .. } in self.watched_keys.drain(..) {
            let flag = &self.watch_flag;
            if !with_slot_if_locked(slot, &mut |slot| slot.unwatch(db, &key, flag)) {
                let registration = KeyRegistration::Watched { slot, db, key, flag: flag.clone() };
                are_removed &= engine.registration_cleanup.remove_or_defer(&engine.keyspace, registration);
            }
        }
        if are_removed {
            self.watch_flag.store(false, Ordering::Relaxed);
        } else {
            // Use a new flag, because some slots still refer to the old flag and may set it.
            self.watch_flag = WatchFlag::default();
        }
        *self.handle.watched.lock() = WatchSummary::default();
        self.handle.watched_bytes.store(0, Ordering::Relaxed);
    }

    pub fn watched_keys(&self) -> &[WatchedKey] {
        &self.watched_keys
    }

    /// Returns true if a watched key has changed since WATCH.
    pub fn watched_key_changed(&self) -> bool {
        self.watch_flag.load(Ordering::Relaxed) || self.has_lost_watch
    }
}

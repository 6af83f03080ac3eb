//! Clients that are blocked on keys, for example in BLPOP.
//!
//! A command that finds no data puts a [`BlockedClient`] into the queue of each of its keys, before it unlocks their
//! slots. The command that later changes such a key also runs the blocked commands again, in the order of the queue.
//! The state of a [`BlockedClient`] ensures that its client gets exactly one reply:
//!
//! ```text
//!           start_serving              reply
//! WAITING -----------------> SERVING --------> SERVED
//!  |   ^                        |
//!  |   +---- resume_waiting ----+  (there was still no data)
//!  |
//!  +--> TIMED_OUT             the deadline has passed
//!  +--> UNBLOCKED_AS_TIMEOUT  CLIENT UNBLOCK
//!  +--> UNBLOCKED_WITH_ERROR  CLIENT UNBLOCK with ERROR
//!  +--> ROLE_CHANGED          the server became a replica
//!  +--> REDIRECTED            another node of the cluster serves the slot
//!  +--> DISCONNECTED          the connection was closed
//! ```
//! The thread that serves a client holds all slots of the client, and removes the client from all queues. If the wait
//! ends in another way, some slots may be locked, and the client leaves their queues later. So a queue may contain
//! clients that no longer wait. `start_serving` returns false for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use smallvec::SmallVec;

use super::registration_cleanup::KeyRegistration;
use super::{ClientHandle, ClientState};
use crate::acl::user::SharedUser;
use crate::base::key_slot::SlotId;
use crate::base::tcp::{self, PeerStatus};
use crate::engine::state::Engine;
use crate::resp::Protocol;
use crate::store::blocked_clients::{BlockedClientHandle, QueuedClient};
use crate::store::{DbIndex, SlotData, ValueType};

const WAITING: u8 = 0;
const SERVING: u8 = 1;
const SERVED: u8 = 2;
const TIMED_OUT: u8 = 3;
const UNBLOCKED_AS_TIMEOUT: u8 = 4;
const UNBLOCKED_WITH_ERROR: u8 = 5;
const DISCONNECTED: u8 = 6;
const ROLE_CHANGED: u8 = 7;
const REDIRECTED: u8 = 8;

/// The number of blocked commands that need several slots. A command counts until its [`BlockedCall`] is dropped.
#[derive(Default)]
pub struct MultiSlotWaits(Arc<()>);

/// A guard that counts one command in [`MultiSlotWaits`] until it is dropped.
pub struct MultiSlotWait {
    _count: Arc<()>,
}

impl MultiSlotWaits {
    /// Counts a command until the result is dropped. The caller holds the global lock.
    pub fn add(&self) -> MultiSlotWait {
        MultiSlotWait { _count: self.0.clone() }
    }

    pub fn is_empty(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

/// A blocked command, and the data that is needed to run the command again.
pub struct BlockedCall {
    pub client: Arc<ClientHandle>,
    /// Id of the command in the command table.
    pub command: u16,
    /// Arguments for the next run of the command.
    pub arguments: Vec<Vec<u8>>,
    /// The keys that can have data for the command, each with its slot.
    pub keys: Vec<(SlotId, Vec<u8>)>,
    /// The slots that the command needs, in ascending order. They include the slots of `keys`.
    pub slots: SmallVec<[SlotId; 4]>,
    /// Set if `slots` has more than one slot.
    pub multi_slot_wait: Option<MultiSlotWait>,
    /// The command runs again only if one of its keys has this type.
    pub value_type: ValueType,
    /// The command also runs again if one of its keys is deleted or gets another type.
    pub unblock_on_nokey: bool,
    /// A value of `clock::steady_ms`. `None` means no deadline.
    pub deadline_ms: Option<u64>,
    pub db: DbIndex,
    pub protocol: Protocol,
    pub no_touch: bool,
    /// True if CLIENT TRACKING records the keys that the command reads.
    pub tracks_reads: bool,
    /// True if the client switched off the reply to this command with CLIENT REPLY.
    pub no_reply: bool,
    /// The user who sent the command, as of `users_generation`. If the ACL users have changed since then, the
    /// permissions must be checked again.
    pub user: Option<SharedUser>,
    pub users_generation: u64,
}

/// Why a wait ended without data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnblockReason {
    /// The deadline has passed, or another client used CLIENT UNBLOCK without ERROR.
    TimedOut,
    /// Another client used CLIENT UNBLOCK with ERROR.
    UnblockCommand,
    /// The server became a replica, so clients can no longer take data from keys.
    RoleChanged,
    /// This node of the cluster no longer serves the slot.
    Redirected,
}

pub struct BlockedClient {
    pub call: BlockedCall,
    ticket: u64,
    state: AtomicU8,
    /// When the command runs again even if no key changes: a value of `clock::steady_ms`, or [`NEVER`].
    retry_ms: AtomicU64,
    /// Time for which the command has run so far, in nanoseconds.
    run_ns: AtomicU64,
    /// True while the connection reads input that the socket no longer shows, and after the end of the input.
    is_reading: AtomicBool,
}

const NEVER: u64 = u64::MAX;
/// Time after which a due retry is requested again. Each run of the command replaces this time.
const RETRY_AGAIN_MS: u64 = 1000;
/// Time that a connection gets to read its input before its client is served.
const READ_INPUT_MS: u64 = 1;

impl BlockedClient {
    /// Puts a client into the queue of each of its keys. `with_slot` must run the closure on the given slot, which the
    /// caller has locked.
    pub fn block(
        call: BlockedCall,
        ticket: u64,
        mut with_slot: impl FnMut(SlotId, &mut dyn FnMut(&mut SlotData)),
    ) -> Arc<BlockedClient> {
        let blocked = Arc::new(BlockedClient {
            call,
            ticket,
            state: AtomicU8::new(WAITING),
            retry_ms: AtomicU64::new(NEVER),
            run_ns: AtomicU64::new(0),
            is_reading: AtomicBool::new(false),
        });
        *blocked.call.client.blocked_on_keys.lock() = Some(blocked.clone());
        for (id, key) in &blocked.call.keys {
            let queued =
                QueuedClient { ticket, unblock_on_nokey: blocked.call.unblock_on_nokey, client: blocked.clone() };
            with_slot(*id, &mut |slot| slot.add_blocked_client(blocked.call.db, key, queued.clone()));
        }
        blocked
    }

    /// Returns the client of an entry in a queue.
    pub fn from_handle(handle: &BlockedClientHandle) -> Option<Arc<BlockedClient>> {
        handle.clone().downcast().ok()
    }

    pub fn ticket(&self) -> u64 {
        self.ticket
    }

    fn change_state(&self, from: u8, to: u8) -> bool {
        self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Returns true if the client still waits and no thread is serving it.
    pub fn is_waiting(&self) -> bool {
        self.state.load(Ordering::Acquire) == WAITING
    }

    /// Adds the time of a run of the command. Returns the time of all runs.
    pub fn add_run_time(&self, nanos: u64) -> u64 {
        self.run_ns.fetch_add(nanos, Ordering::Relaxed) + nanos
    }

    /// Starts to serve the client. Returns false if the client no longer waits, or may not get the reply. The caller
    /// must have locked all slots of the client.
    pub fn start_serving(&self, now_ms: u64) -> bool {
        if !self.change_state(WAITING, SERVING) {
            return false;
        }
        if !self.can_get_reply(now_ms) {
            self.resume_waiting(now_ms);
            return false;
        }
        self.call.client.begin_reply();
        true
    }

    /// Returns false if the connection has ended or may have ended, even if its worker does not know it yet. The socket
    /// stays open during this call, because `on_disconnect` waits while the client is being served.
    fn can_get_reply(&self, now_ms: u64) -> bool {
        let client = &self.call.client;
        let peer = tcp::peer_status(client.file_descriptor);
        if client.state() != ClientState::Open || peer == PeerStatus::Closed {
            return false;
        }
        // New input can be the alert that closes TLS. Only the connection can decrypt it.
        let is_unknown = client.has_tls() && (peer == PeerStatus::HasSent || self.is_reading.load(Ordering::SeqCst));
        if is_unknown {
            self.retry_at(now_ms + READ_INPUT_MS);
        }
        !is_unknown
    }

    /// The connection sets this before it reads input, and clears it if the input has not ended.
    pub fn set_reading(&self, is_reading: bool) {
        self.is_reading.store(is_reading, Ordering::SeqCst);
    }

    /// Lets a client wait again, because there was no data for it. If its deadline has passed, wakes its connection.
    pub fn resume_waiting(&self, now_ms: u64) {
        self.call.client.cancel_reply();
        self.state.store(WAITING, Ordering::Release);
        if self.is_past_deadline(now_ms) {
            self.call.client.wake();
        }
    }

    /// Sends the reply to a client that is being served, and removes it from all queues. The caller must have locked
    /// all slots of the client. `with_slot` must run the closure on the given slot.
    pub fn reply(&self, reply: Vec<u8>, mut with_slot: impl FnMut(SlotId, &mut dyn FnMut(&mut SlotData))) {
        self.state.store(SERVED, Ordering::Release);
        *self.call.client.blocked_on_keys.lock() = None;
        for (id, key) in &self.call.keys {
            with_slot(*id, &mut |slot| slot.remove_blocked_client(self.call.db, key, self.ticket));
        }
        self.call.client.send_request(|requests| requests.reply = Some(reply));
    }

    /// Removes the client from all queues. If another thread holds the slot of a queue, the client is removed from this
    /// queue later. The caller must hold none of these slots.
    fn leave_queues(&self, engine: &Engine) {
        *self.call.client.blocked_on_keys.lock() = None;
        for (id, key) in &self.call.keys {
            let leftover =
                KeyRegistration::Blocked { slot: *id, db: self.call.db, key: key.clone(), ticket: self.ticket };
            engine.registration_cleanup.remove_or_defer(&engine.keyspace, leftover);
        }
    }

    pub fn retry_at(&self, time_ms: u64) {
        if time_ms < self.retry_ms.swap(time_ms, Ordering::Relaxed) {
            self.call.client.wake();
        }
    }

    /// Requests a retry if it is due. Returns the time of the next call. Only the client's connection calls this.
    pub fn poll_retry(&self, now_ms: u64) -> Option<u64> {
        if self.retry_ms.load(Ordering::Relaxed) <= now_ms {
            self.retry_ms.store(now_ms + RETRY_AGAIN_MS, Ordering::Relaxed);
            self.call.client.send_request(|requests| requests.retry_blocked = true);
        }
        Some(self.retry_ms.load(Ordering::Relaxed)).filter(|time_ms| *time_ms != NEVER)
    }

    fn is_past_deadline(&self, now_ms: u64) -> bool {
        self.call.deadline_ms.is_some_and(|until_ms| until_ms <= now_ms)
    }

    /// Ends the wait and sets the state to `state`. Returns false if the wait was already over. If another thread is
    /// serving the client, waits for the result. That takes only a short time, because the other thread already has all
    /// locks that it needs. The caller must not hold slots of the client.
    fn end_wait(&self, state: u8) -> bool {
        loop {
            match self.state.compare_exchange_weak(WAITING, state, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return true,
                Err(WAITING) => {}
                Err(SERVING) => std::thread::yield_now(),
                Err(_) => return false,
            }
        }
    }

    /// Ends the wait for CLIENT UNBLOCK. Returns false if the wait was already over.
    pub fn unblock(&self, with_error: bool) -> bool {
        self.end_wait_and_wake(if with_error { UNBLOCKED_WITH_ERROR } else { UNBLOCKED_AS_TIMEOUT })
    }

    /// Ends the wait because the server becomes a replica. Returns false if the wait was already over.
    pub fn cancel_for_role_change(&self) -> bool {
        self.end_wait_and_wake(ROLE_CHANGED)
    }

    /// Ends the wait because a key now has another node or slot. Returns false if the wait was already over.
    pub fn cancel_for_redirect(&self) -> bool {
        self.end_wait_and_wake(REDIRECTED)
    }

    fn end_wait_and_wake(&self, state: u8) -> bool {
        let ended = self.end_wait(state);
        if ended {
            self.call.client.wake();
        }
        ended
    }

    /// Returns why the wait ended without data, or `None` if the client still waits or gets a reply. Ends the wait if
    /// the deadline has passed. Only the client's connection calls this.
    pub fn poll(&self, now_ms: u64, engine: &Engine) -> Option<UnblockReason> {
        let reason = match self.state.load(Ordering::Acquire) {
            UNBLOCKED_AS_TIMEOUT => UnblockReason::TimedOut,
            UNBLOCKED_WITH_ERROR => UnblockReason::UnblockCommand,
            ROLE_CHANGED => UnblockReason::RoleChanged,
            REDIRECTED => UnblockReason::Redirected,
            WAITING if self.is_past_deadline(now_ms) && self.change_state(WAITING, TIMED_OUT) => {
                UnblockReason::TimedOut
            }
            _ => return None,
        };
        self.leave_queues(engine);
        Some(reason)
    }

    /// Ends the wait because the connection was closed.
    pub fn on_disconnect(&self, engine: &Engine) {
        self.end_wait(DISCONNECTED);
        if self.state.load(Ordering::Acquire) != SERVED {
            self.leave_queues(engine);
        }
    }
}

/// Asks the clients blocked on a deleted key to run their commands again. Applies only to clients with
/// `unblock_on_nokey`. The calling thread cannot run commands, so each command runs on the worker of its client. The
/// caller must hold the lock of the slot.
#[cold]
pub fn retry_on_deleted_key(slot: &SlotData, db: DbIndex, key: &[u8]) {
    let mut after = 0;
    while let Some(queued) = slot.blocked_clients().and_then(|queues| queues.next_client(db, key, after)) {
        after = queued.ticket;
        if queued.unblock_on_nokey
            && let Some(blocked) = BlockedClient::from_handle(&queued.client)
        {
            blocked.call.client.send_request(|requests| requests.retry_blocked = true);
        }
    }
}

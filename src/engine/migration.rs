//! Keys that migrate to another server (MIGRATE), and the clients that wait for them.
//!
//! A client must always find a key on one of the two servers, and never on both. So MIGRATE works in three steps:
//!
//! ```text
//! lock the slots -> copy the values, watch the keys, mark the slots as migrating -> unlock
//! send the values -> wait for the replies
//! lock the slots -> delete each accepted key, or copy it again if it has changed -> unlock
//! ```
//! During the second step, the slots are marked but not locked. A client whose command needs a marked slot waits, and
//! all other clients continue.
//!
//! A key can still change during the second step. It can expire, a script can use it without declaring it, or a blocked
//! BLMOVE can push to it. Each such change sets the flag [`MigratedKey::changed`], as for WATCH. Then the key is sent
//! again instead of being deleted. If the key is gone, it is removed from the other server, too.
//!
//! The marks are described in `engine/slots.rs`.

use std::sync::Arc;
use std::time::Duration;

use super::clients::ClientHandle;
use super::slots::MigratingSlots;
use crate::base::clock::Ticks;
use crate::rdb::RdbDialect;
use crate::resp::Protocol;
use crate::store::{DbIndex, WatchFlag};

/// A key with the value that is sent.
pub struct MigratedKey {
    pub key: Vec<u8>,
    /// The value in the format of DUMP.
    pub payload: Vec<u8>,
    pub expiry_ms: Option<u64>,
    /// True if the key was deleted here after the other server got `payload`. The other server must remove the key.
    pub is_deleted: bool,
    /// Set if the key changes on this server. Not used with the option COPY.
    pub changed: WatchFlag,
}

/// User and password for the other server.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Credentials {
    pub user: Option<Vec<u8>>,
    pub password: Vec<u8>,
}

/// Keys to send to another server.
pub struct MigrateRequest {
    pub host: Vec<u8>,
    pub port: Vec<u8>,
    pub credentials: Option<Credentials>,
    /// Number of the database on the other server. Only the other server checks this number.
    pub db: i64,
    /// Maximum time to wait for the other server, for each read or write.
    pub timeout: Duration,
    pub replace: bool,
    /// True if the other server is a node of the same cluster, and does not own the slot yet.
    pub is_importing: bool,
    /// Format of the payloads.
    pub dialect: RdbDialect,
    pub keys: Vec<MigratedKey>,
}

/// Result of a [`MigrateRequest`].
#[derive(Default)]
pub struct MigrateResult {
    /// For each key, in the order of the request: true if the other server has accepted the key. Missing elements mean
    /// false.
    pub accepted: Vec<bool>,
    /// The first error, as a reply to the client.
    pub error: Option<String>,
}

/// A MIGRATE command that runs in the background, while the worker serves other clients.
pub struct MigrateJob {
    pub request: MigrateRequest,
    /// Option COPY: the keys are not deleted here.
    pub is_copy: bool,
    /// The first error so far.
    pub error: Option<String>,
    /// Keys that changed while they were being sent. They must be sent again.
    pub changed_keys: Vec<MigratedKey>,
    pub db: DbIndex,
    pub client: Arc<ClientHandle>,
    pub protocol: Protocol,
    /// Arguments of the command, for the slow log.
    pub arguments: Vec<Vec<u8>>,
    /// Indexes of arguments that the slow log must not show.
    pub redacted: Vec<usize>,
    /// Id of the command in the command table.
    pub command: u16,
    pub started: Ticks,
    /// The slots of the keys. `None` with the option COPY.
    pub migrating_slots: Option<MigratingSlots>,
}

/// What must happen next for a MIGRATE command.
pub enum MigrateProgress {
    Done,
    /// Some keys have changed and must be sent again.
    SendAgain(MigrateJob),
    /// A long command holds a slot, so the keys must be deleted a little later.
    FinishLater(MigrateJob, MigrateResult),
}

/// Sends keys to other servers. Implemented by the layer `net`, which has the sockets.
pub trait MigrateTransport: Send + Sync {
    /// Sends the keys in the background. Afterwards, the worker that called this function finishes the command.
    fn send_in_background(&self, job: MigrateJob);
    /// Sends the keys and blocks the calling thread until the result is known.
    fn send_blocking(&self, request: &MigrateRequest) -> MigrateResult;
    /// Returns the number of open connections that are not in use.
    fn idle_connections(&self) -> usize;
    /// Closes connections that have not been used for a long time. Called about once a second.
    fn close_idle(&self);
}

//! Keys that migrate to another server (MIGRATE), and the clients that wait for them.
//!
//! A client must always find a key on one of the two servers, and never on both. So MIGRATE works in three steps:
//!
//! ```text
//! lock the slots -> copy the values, mark the slots as migrating -> unlock
//! send the values -> wait for the replies
//! delete each accepted key, unless the option is COPY -> remove the marks -> reply
//! ```
//! While the slots are marked, no client can change a key in them or is redirected for one. So each key is sent once,
//! and nothing is ever removed from the other server.
//!
//! | what could change a key | what happens | where |
//! |---|---|---|
//! | a command, transaction or script that names it | waits | `check_slots` |
//! | a command for all slots, such as FLUSHALL or SWAPDB | waits | `check_slots` |
//! | a script that may use undeclared keys, or another MIGRATE | waits, because it holds the serial lock | `check_slots` |
//! | a client that is redirected before it has locked the slot | waits | `check_unlocked` |
//! | a blocked client, such as BLMOVE | is served afterwards | `serve_key` |
//! | expiry, eviction, loss of the slot | removes the key only here, as if this happened after MIGRATE | |
//!
//! A script cannot wait after it has begun. So MIGRATE takes the serial lock for its first step: then no script that
//! could reach a marked slot is running.
//!
//! A migration is a running write until it has deleted its keys. Otherwise the next primary, or the next start, would
//! have a second copy of them.
//!
//! | step | how it waits for the migration |
//! |---|---|
//! | FAILOVER, REPLICAOF | as a command for all slots |
//! | a manual failover in a cluster | the final offset follows [`Engine::have_writes_ended`] |
//! | a shutdown | for at most `shutdown-timeout`. After that, the migration deletes nothing |
//!
//! The marks are described in `engine/cluster/slots.rs`.

use std::sync::Arc;
use std::time::Duration;

use super::slots::MigratingSlots;
use crate::base::clock::Ticks;
use crate::engine::clients::ClientHandle;
use crate::engine::state::Engine;
use crate::resp::Protocol;
use crate::store::DbIndex;
use crate::types::features::FeatureSet;

/// A key with the value that is sent.
pub struct MigratedKey {
    pub key: Vec<u8>,
    /// The value in the format of DUMP.
    pub payload: Vec<u8>,
    pub expiry_ms: Option<u64>,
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
    /// The features for which the payloads are written.
    pub peer: FeatureSet,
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
    /// The slots of the keys.
    pub migrating_slots: MigratingSlots,
}

/// What must happen next for a MIGRATE command.
pub enum MigrateProgress {
    Done,
    /// A long command holds a slot, so the keys must be deleted a little later.
    FinishLater(Box<MigrateJob>, MigrateResult),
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

impl Engine {
    /// Waits for the running batches, and returns true if no write runs any more. Returns false while a migration may
    /// still delete its keys. Writes must be paused or held, and the caller must not hold the global lock.
    pub fn have_writes_ended(&self) -> bool {
        let may_delete = || self.slots.has_migration() && !self.pause.holds_migration();
        // A running batch can begin a migration. So check again under the lock.
        !may_delete() && {
            let _exclusive_guard = self.global_lock.lock_exclusive();
            !may_delete()
        }
    }
}

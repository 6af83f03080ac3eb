//! Holds the role of this server, and carries out its changes. `replication::link_to_primary` has the states.
//!
//! The role only changes while the global lock is held exclusively. So it does not change while a worker runs a batch.
//! The thread `primary-link` connects to the primary and reports the link state here. Commands read the role from
//! [`PersistenceState::restrictions`](crate::engine::persistence_state::PersistenceState::restrictions).

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::stream_author::StreamAuthor;
use super::write_defaults::StreamDefaults;
use crate::base::clock;
use crate::cluster::ClusterState;
use crate::engine::clients::blocking::UnblockReason;
use crate::engine::clients::{ClientHandle, flag};
use crate::engine::persistence_state::restriction;
use crate::engine::state::Engine;
use crate::log::replication::StreamMark;
use crate::replication::ids::ReplicationIds;
use crate::replication::incoming_sync::{ClientAccess, SyncError};
use crate::replication::link_to_primary::{
    IncomingSyncProgress, LinkEnd, LinkFault, LinkToPrimary, PrimaryAddress, ReplicaStatus, Role,
};
use crate::replication::primary_start::PrimaryStart;
use crate::replication::psync::{Exactness, SourceState};
use crate::replication::replica::ack_command;
use crate::replication::replica_options::JSON_RESULTS_OPTION;
use crate::replication::rewind::RewindState;
use crate::replication::takeover::Obstacle;
use crate::resp::write_command;
use crate::store::DbIndex;
use crate::types::peer::Product;

type Link = LinkToPrimary<Arc<ClientHandle>>;

/// The primary to which the link thread must connect. Valid until the next REPLICAOF, which changes the generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkTarget {
    /// `None` if this server is a primary.
    pub primary: Option<PrimaryAddress>,
    pub generation: u64,
}

/// The keys of a writable replica whose expiry was set by clients of this replica. The replica must expire these keys
/// itself, because the primary does not know about their expiries.
#[derive(Default)]
pub struct LocalExpiries(Mutex<HashSet<(DbIndex, Vec<u8>)>>);

impl LocalExpiries {
    pub fn add(&self, db: DbIndex, key: &[u8]) {
        self.0.lock().insert((db, key.to_vec()));
    }

    pub fn take_all(&self) -> HashSet<(DbIndex, Vec<u8>)> {
        std::mem::take(&mut *self.0.lock())
    }
}

#[derive(Default)]
pub struct ReplicaRole {
    state: Mutex<Role<Arc<ClientHandle>>>,
    /// Notifies the link thread of a new primary or a lost connection.
    change_notify: Notify,
    /// The database that the primary's stream has selected. Changes together with the stream, while the global lock is
    /// held shared.
    pub selected_db: AtomicU16,
    pub(super) author: StreamAuthor,
    pub(super) write_defaults: StreamDefaults,
    pub local_expiries: LocalExpiries,
    /// Offset up to which the stream is known to be on the disk. 0 if there is no log.
    pub(super) durable_offset: AtomicU64,
    /// Only valid on a primary. A thread that holds this mutex takes no other lock.
    pub(super) primary_start: Mutex<PrimaryStart>,
}

impl ReplicaRole {
    /// Calls `work` with the link to the primary. Returns `None` if this server is a primary.
    pub(super) fn with_link<R>(&self, work: impl FnOnce(&mut Link) -> R) -> Option<R> {
        self.state.lock().link_mut().map(work)
    }

    /// Like [`ReplicaRole::with_link`], but also returns `None` if there was a REPLICAOF after `generation`.
    pub(super) fn with_link_of<R>(&self, generation: u64, work: impl FnOnce(&mut Link) -> R) -> Option<R> {
        self.state.lock().link_of(generation).map(work)
    }

    /// Returns the state of the replica, or `None` if this server is a primary.
    pub fn status(&self) -> Option<ReplicaStatus> {
        self.with_link(|link| match link.connection() {
            Some(connection) => ReplicaStatus {
                last_received_ms: connection.last_active_ms.load(Ordering::Relaxed),
                unapplied_bytes: connection.query_buffer_bytes.load(Ordering::Relaxed) as u64,
                ..link.status()
            },
            None => link.status(),
        })
    }

    /// Records that the new primary is in the same shard as the previous one. The caller must have held the global lock
    /// exclusively since it read `before`.
    pub fn keep_earlier_data(&self, before: &ReplicaStatus) {
        self.with_link(|link| link.keep_earlier_data(before));
    }

    /// Records that the data set on the disk belongs to the shard of this replica. Call this before the first link.
    pub fn keep_loaded_data(&self) {
        self.with_link(Link::keep_loaded_data);
    }

    /// Stores the reason why this replica closes its link, unless there was a newer REPLICAOF.
    pub fn set_fault(&self, generation: u64, fault: LinkFault) {
        self.with_link_of(generation, |link| link.on_fault(fault));
    }

    /// Starts the pause before a full sync that a write of the primary has caused. Does nothing after a new REPLICAOF.
    pub fn pause_before_repair(&self, generation: u64) {
        self.with_link_of(generation, |link| link.pause_before_repair(clock::steady_ms()));
    }

    /// Records that this replica lacks writes, unless there was a newer REPLICAOF.
    pub fn open_gap(&self, generation: u64, reason: Obstacle) {
        self.with_link_of(generation, |link| link.open_gap(reason));
    }

    // ---- the link's thread --------------------------------------------------------------------------------------

    pub fn link_target(&self) -> LinkTarget {
        let state = self.state.lock();
        LinkTarget { primary: state.link().map(|link| link.primary().clone()), generation: state.generation() }
    }

    pub fn notify_link_thread(&self) {
        self.change_notify.notify_one();
    }

    /// Waits for a notification. A notification can also arrive if the state has not changed.
    pub async fn wait_for_change(&self) {
        self.change_notify.notified().await;
    }

    /// Returns true if `generation` is the current generation, so that there was no newer REPLICAOF.
    pub fn is_current(&self, generation: u64) -> bool {
        self.state.lock().generation() == generation
    }

    /// Records that an attempt to connect begins. `link_attempt.rs` has its next steps.
    pub fn begin_attempt(&self, generation: u64) {
        self.with_link_of(generation, Link::begin_attempt);
    }

    /// Records that a full sync or the copy of a rewind begins.
    pub fn begin_sync(&self, generation: u64) {
        let progress = IncomingSyncProgress { last_read_ms: clock::steady_ms(), ..IncomingSyncProgress::default() };
        self.set_sync_progress(generation, progress);
    }

    pub fn set_sync_progress(&self, generation: u64, progress: IncomingSyncProgress) {
        self.with_link_of(generation, |link| link.on_sync_progress(progress));
    }

    /// Returns the connection on which the primary sends its stream.
    pub fn link(&self) -> Option<Arc<ClientHandle>> {
        self.state.lock().link()?.connection().cloned()
    }
}

impl Engine {
    /// Builds REPLCONF ACK for the primary. If a Redis follows this server and the primary is Cairn, adds a REPLCONF
    /// with [`JSON_RESULTS_OPTION`].
    pub fn replconf_ack_command(&self) -> Vec<u8> {
        let durable_offset = self.replication.role.durable_offset.load(Ordering::Relaxed);
        let mut commands = ack_command(self.feeds.replication_stream.end(), durable_offset);
        if self.needs_json_results() && self.stream_author() == Product::Cairn {
            write_command(&mut commands, &[&b"REPLCONF"[..], JSON_RESULTS_OPTION, b"1"]);
        }
        commands
    }

    /// Returns why this replica does not follow its current primary.
    pub fn link_fault(&self) -> Option<LinkFault> {
        self.replication.role.state.lock().link()?.fault().cloned()
    }

    /// Returns true if this server is a replica that has stopped at a failed command.
    pub fn is_replication_stopped(&self) -> bool {
        matches!(self.link_fault(), Some(LinkFault::Stopped(_)))
    }

    /// Returns the state that decides if this server accepts SYNC and PSYNC.
    pub fn source_state(&self) -> SourceState {
        if self.persistence.restrictions() & restriction::PRIMARY_DOWN != 0 {
            SourceState::ReplicaWithoutLink
        } else if self.cluster.read(|state| state.may_lack_writes_of_replicas()) == Some(true) {
            SourceState::PrimaryInDoubt
        } else if self.is_replica() {
            SourceState::Replica
        } else {
            SourceState::Primary
        }
    }

    /// Returns true if this server is a replica. Does not change while the global lock is held.
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.persistence.restrictions() & restriction::IS_REPLICA != 0
    }

    /// Makes this server a replica, or changes its primary. Clients that wait for keys, replicas or the disk get an
    /// error. The caller must hold the global lock exclusively.
    pub fn become_replica_of(&self, primary: PrimaryAddress) {
        let was_replica = self.is_replica();
        let gap = if was_replica { None } else { self.gap_as_replica() };
        // The link thread reads the position as soon as it has a target. So the position must be final before.
        if !was_replica {
            // The stream is kept. If the new primary knows the replication id, this server can continue with a partial
            // sync.
            let stream = &self.feeds.replication_stream;
            stream.begin_relay(None, self.config.load().repl_backlog_size);
            self.change_replication_ids(|ids| ids.undo_unused_branch(stream.end()));
        }
        self.set_link_target(Some(primary.clone()), gap);
        self.set_replicaof(Some((primary.host, primary.port)));
        if was_replica {
            return;
        }
        for client in self.clients.all() {
            let blocked_client = client.blocked_on_keys.lock().clone();
            if let Some(blocked_client) = blocked_client {
                blocked_client.cancel_for_role_change();
            }
            if client.wait_state.unblock(UnblockReason::RoleChanged) {
                client.wake();
            }
        }
    }

    /// Makes this server a primary. Its data set gets a new replication id. The caller must hold the global lock
    /// exclusively.
    pub fn become_primary(&self) {
        self.set_link_target(None, None);
        self.set_replicaof(None);
        let exactness = std::mem::take(&mut *self.replication.rewind.lock()).exactness();
        self.change_replication_ids(|ids| ids.promote(self.feeds.replication_stream.end(), exactness));
        self.replication.replicas.on_promotion(clock::steady_ms());
        self.feeds.replication_stream.end_relay();
        self.begin_unshared_writes();
        self.keep_saved_writes();
        // The replicas reconnect and get the new id.
        self.disconnect_replicas();
    }

    fn set_replicaof(&self, primary: Option<(String, u16)>) {
        let old = self.config.load();
        self.config.update(|config| config.replicaof = primary);
        if let Some(hook) = self.config_hook.get()
            && let Err((directive, reason)) = hook(&old, &self.config.load())
        {
            tracing::warn!("{directive} could not be applied after the change of role: {reason}");
        }
    }

    fn set_link_target(&self, primary: Option<PrimaryAddress>, gap: Option<Obstacle>) {
        let is_replica = primary.is_some();
        self.forget_source_unless(primary.as_ref());
        let mut state = self.replication.role.state.lock();
        if let Some(connection) = state.change(primary, clock::steady_ms()) {
            connection.set_flag(flag::FORMER_PRIMARY, true);
            connection.kill();
        }
        if let Some((link, reason)) = state.link_mut().zip(gap) {
            link.open_gap(reason);
        }
        drop(state);
        self.replication.role.local_expiries.take_all();
        self.persistence.set_restriction(restriction::IS_REPLICA | restriction::PRIMARY_DOWN, is_replica);
        self.replication.role.notify_link_thread();
    }

    /// Gives the data set a new replication id. Then this server needs a full sync, and so do its replicas.
    pub fn require_full_sync(&self) {
        self.change_replication_ids(|ids| *ids = ReplicationIds::default());
        self.disconnect_replicas();
    }

    pub(super) fn disconnect_replicas(&self) {
        self.replication.replicas.all().iter().for_each(|replica| replica.client.kill());
    }

    /// Starts to load the data set of the primary. The old data set keeps its position. Fails, and changes nothing, if
    /// there was a newer REPLICAOF. The caller must not hold the global lock, and must call [`Engine::end_sync_load`].
    pub fn begin_sync_load(&self, generation: u64, access: ClientAccess, bytes: u64) -> Result<(), SyncError> {
        let _exclusive_guard = self.lock_for_generation(generation).ok_or(SyncError::Cancelled)?;
        self.persistence.reset_load_progress(bytes);
        self.persistence.set_restriction(restriction::LOADING, access == ClientAccess::Refused);
        self.persistence.set_restriction(restriction::ASYNC_LOADING, access == ClientAccess::OldData);
        Ok(())
    }

    /// Refuses all changes of the old data set and of the role. Clients that could read the old data set still can.
    /// Fails if there was a newer REPLICAOF. The caller must not hold the global lock.
    pub fn freeze_for_swap(&self, generation: u64) -> Result<(), SyncError> {
        let _exclusive_guard = self.lock_for_generation(generation).ok_or(SyncError::Cancelled)?;
        if !self.persistence.is_loading() {
            self.persistence.set_restriction(restriction::LOADING | restriction::ASYNC_LOADING, true);
        }
        Ok(())
    }

    /// Takes the global lock exclusively. Returns `None` if there was a REPLICAOF after `generation`.
    pub fn lock_for_generation(&self, generation: u64) -> Option<impl Sized + use<'_>> {
        let exclusive_guard = self.global_lock.lock_exclusive();
        self.replication.role.is_current(generation).then_some(exclusive_guard)
    }

    /// Ends the reads that [`Engine::freeze_for_swap`] allows. The caller must not hold the global lock.
    pub fn refuse_clients_for_sync(&self) {
        let _exclusive_guard = self.global_lock.lock_exclusive();
        self.persistence.set_restriction(restriction::ASYNC_LOADING, false);
    }

    /// Gives up the position of the old data set, because it is replaced or lost. The replicas need a full sync.
    pub fn forget_old_data_set(&self) {
        self.replication.role.with_link(Link::on_data_lost);
        // Forget the expiries that local clients have set. Otherwise they would apply to new keys with the same names.
        self.replication.role.local_expiries.take_all();
        self.end_unshared_writes();
        self.require_full_sync();
    }

    pub fn end_sync_load(&self) {
        self.persistence.set_restriction(restriction::LOADING | restriction::ASYNC_LOADING, false);
    }

    /// Starts to change the data set for a rewind. Clients cannot read it, and no election can choose it. Returns false,
    /// and changes nothing, if there was a newer REPLICAOF. The caller must not hold the global lock.
    pub fn begin_rewind(&self, generation: u64, bytes: u64) -> bool {
        let Some(_exclusive_guard) = self.lock_for_generation(generation) else { return false };
        self.persistence.begin_loading(bytes);
        self.disconnect_replicas();
        true
    }

    /// Gives up the stream and the position of this replica, because they do not fit its keys. The caller must not hold
    /// the global lock.
    pub fn forget_stream(&self) {
        let _exclusive_guard = self.global_lock.lock_exclusive();
        let start = StreamMark { offset: 0, database: 0 };
        self.feeds.replication_stream.begin_relay(Some(start), self.config.load().repl_backlog_size);
        self.require_full_sync();
    }

    /// Starts to relay the primary's stream at `offset`, after a full sync. `id` is the replication id of the primary.
    /// Returns false if there was a newer REPLICAOF. The caller must not hold the global lock.
    pub fn begin_relay(&self, generation: u64, id: &str, offset: u64, exactness: Exactness) -> bool {
        let Some(exclusive_guard) = self.lock_for_generation(generation) else { return false };
        self.feeds.replication_stream.stop_storing();
        self.change_replication_ids(|ids| *ids = ReplicationIds::of_primary(id));
        if offset != self.feeds.replication_stream.end() {
            self.disconnect_replicas();
        }
        let start = StreamMark { offset, database: self.replication.role.selected_db.load(Ordering::Relaxed) };
        self.feeds.replication_stream.begin_relay(Some(start), self.config.load().repl_backlog_size);
        *self.replication.rewind.lock() = RewindState::after_full_sync(exactness);
        self.replication.role.write_defaults.end_full_sync();
        self.store_position();
        drop(exclusive_guard);
        self.forget_reported_loss();
        true
    }

    /// Continues the stream after a partial sync. `id` is the new replication id, if the primary sent one. Returns false
    /// if there was a newer REPLICAOF.
    pub fn continue_relay(&self, generation: u64, id: Option<&str>) -> bool {
        let end = self.feeds.replication_stream.end();
        // A promotion changes the generation first, and then waits for the ids.
        let is_new_id = self.change_replication_ids(|ids| {
            let new_id = id.filter(|id| *id != ids.current());
            self.replication.role.is_current(generation).then(|| new_id.inspect(|id| ids.follow(id, end)).is_some())
        });
        let Some(is_new_id) = is_new_id else { return false };
        // A partial sync proves that no writes were lost.
        self.end_unshared_writes();
        self.name_saved_writes(Some(end));
        self.replication.rewind.lock().on_partial_sync();
        if let Some(id) = id.filter(|_| is_new_id) {
            tracing::info!("The primary has the new replication id {id} from offset {end}");
            self.disconnect_replicas();
        }
        true
    }

    /// Stores the connection on which the primary sends its stream. Returns false if there was a newer REPLICAOF.
    pub fn attach_link(&self, generation: u64, connection: &Arc<ClientHandle>) -> bool {
        let role = &self.replication.role;
        let history = self.stream_history();
        let on_sync = |state: &mut ClusterState| role.is_current(generation) && state.on_position_synced(history);
        let must_catch_up = self.cluster.read(on_sync) == Some(true);
        let attach = |link: &mut Link| {
            if must_catch_up {
                link.open_gap(Obstacle::CatchingUp);
            }
            link.on_synced(connection.clone(), clock::steady_ms());
            // The old value may be an offset of another primary.
            role.durable_offset.store(0, Ordering::Relaxed);
            self.persistence.set_restriction(restriction::PRIMARY_DOWN, false);
        };
        role.with_link_of(generation, attach).is_some()
    }

    /// Called when a connection to a primary has closed.
    pub fn detach_link(&self, connection: &ClientHandle, end: LinkEnd) {
        let mut state = self.replication.role.state.lock();
        let is_this = |link: &&mut Link| link.connection().is_some_and(|held| held.id == connection.id);
        if let Some(link) = state.link_mut().filter(is_this) {
            link.on_lost(end, connection.last_active_ms.load(Ordering::Relaxed), clock::steady_ms());
            self.persistence.set_restriction(restriction::PRIMARY_DOWN, true);
            drop(state);
            tracing::warn!("Connection with primary lost.");
            self.replication.role.notify_link_thread();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hash::KeyHasher;
    use crate::config::{Config, LiveConfig};
    use crate::replication::ids::ResumePoint;
    use crate::replication::link_to_primary::{LinkState, ShardData};

    fn engine() -> Engine {
        Engine::new(LiveConfig::new(Config::default(), None), 1, 1, KeyHasher::from_entropy())
    }

    fn primary(host: &str) -> PrimaryAddress {
        PrimaryAddress { host: host.into(), port: 7000 }
    }

    #[test]
    fn a_new_role_changes_the_replication_id() {
        let engine = engine();
        let first_id = engine.replication.ids.lock().current().to_owned();
        engine.become_replica_of(primary("one"));
        let target = engine.replication.role.link_target();
        assert_eq!(target.primary, Some(primary("one")));
        assert_eq!(engine.persistence.restrictions(), restriction::IS_REPLICA | restriction::PRIMARY_DOWN);
        assert_eq!(engine.config.load().replicaof, Some(("one".into(), 7000)));
        assert!(
            !engine.feeds.replication_stream.accepts_effects() && engine.replication.ids.lock().current() == first_id
        );

        assert!(
            engine.begin_sync_load(target.generation, ClientAccess::Refused, 1).is_ok()
                && engine.persistence.is_loading()
        );
        assert_eq!(engine.replication.ids.lock().current(), first_id);
        engine.replication.role.local_expiries.add(0, b"key");
        engine.forget_old_data_set();
        assert!(engine.replication.role.local_expiries.take_all().is_empty());
        assert_ne!(engine.replication.ids.lock().current(), first_id);
        engine.end_sync_load();
        assert!(engine.begin_relay(target.generation, "abc", 100, Exactness::Exact));
        let link = Arc::new(ClientHandle::placeholder());
        assert!(engine.attach_link(target.generation, &link));
        assert_eq!(engine.persistence.restrictions(), restriction::IS_REPLICA);
        engine.feeds.replication_stream.relay([&b"1234567890"[..]], 0);
        engine.detach_link(&link, LinkEnd::Unknown);
        assert_eq!(engine.persistence.restrictions(), restriction::IS_REPLICA | restriction::PRIMARY_DOWN);
        assert!(engine.continue_relay(target.generation, Some("def")));
        engine.feeds.replication_stream.relay([&b"12345"[..]], 0);

        engine.become_primary();
        assert_eq!((engine.persistence.restrictions(), engine.config.load().replicaof.clone()), (0, None));
        assert!(engine.feeds.replication_stream.accepts_effects() && engine.replication.role.status().is_none());
        let ids = engine.replication.ids.lock().clone();
        let resume = |id: &str, offset| {
            let available = engine.feeds.replication_stream.backlog_info().map(|extent| extent.start..=extent.end);
            ids.resume_offset(ResumePoint { replication_id: id.as_bytes(), offset: Some(offset) }, available)
        };
        assert_eq!((resume("def", 112), resume("def", 116), resume("abc", 110)), (Some(112), None, Some(110)));
        assert_eq!(resume("abc", 111), None);
        assert_eq!(resume(ids.current(), 115), Some(115));
    }

    #[test]
    fn a_fast_partial_sync_with_a_new_primary_still_counts() {
        let engine = engine();
        let role = &engine.replication.role;
        engine.become_replica_of(primary("one"));
        let before = role.status().unwrap();
        engine.become_replica_of(primary("two"));
        assert!(engine.attach_link(role.link_target().generation, &Arc::new(ClientHandle::placeholder())));
        role.keep_earlier_data(&before);
        assert_eq!(role.status().unwrap().data, ShardData::Synced);
    }

    #[test]
    fn calls_for_an_old_primary_have_no_effect() {
        let engine = engine();
        engine.become_replica_of(primary("one"));
        let old_generation = engine.replication.role.link_target().generation;
        engine.become_replica_of(primary("two"));
        let link = Arc::new(ClientHandle::placeholder());
        assert!(
            engine.begin_sync_load(old_generation, ClientAccess::Refused, 1).is_err()
                && !engine.persistence.is_loading()
        );
        assert!(
            !engine.begin_relay(old_generation, "abc", 100, Exactness::Exact)
                && !engine.attach_link(old_generation, &link)
        );
        assert!(!engine.continue_relay(old_generation, Some("abc")));
        engine.replication.role.begin_attempt(old_generation);
        assert_eq!(engine.replication.role.status().map(|status| status.link_state), Some(LinkState::Connect));
        assert_ne!(engine.replication.ids.lock().current(), "abc");
    }
}

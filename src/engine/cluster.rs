//! The cluster mode of this server: its view of the cluster, and the effects of this view on clients and slots.
//!
//! ```text
//! message, timer --> Engine::step_cluster ------+
//!                                               +--> ClusterState --actions--> `actions` --> ClusterDriver
//! CLUSTER command -> Engine::administer_cluster +                                |
//!                                                   topology, slot states <------+
//! ```
//! The topology is the part of the view that commands need: the owners of the slots. Each change of the view creates a
//! new topology.
//!
//! Most commands check only the flag `NOT_OWNED` of their slot, and read the topology only if the flag is set. The flag
//! marks slots that this node does not own, and slots that are migrating away or held for a handover. The flags are updated a little later
//! than the topology. Until then, all commands read the topology.
//!
//! Locks are taken in this order: slots (the caller may hold some), `Cluster::transaction_lock`, `Cluster::runner`,
//! `Cluster::state`, `Cluster::topology`, `Cluster::actions`. No other lock is taken while `Cluster::unsent_bytes` is
//! locked.

pub mod actions;
pub mod bus_outbox;
mod fences;
pub mod foreign_keys;
pub mod holds;
pub mod migration;
pub mod relay;
pub mod role;
pub mod safe_wait;
pub mod shared;
pub mod slot_change;
pub mod slot_imports;
pub mod slots;
pub mod source;
pub mod transactions;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::Notify;

use self::actions::{ActionRunner, ClusterDriver};
use self::bus_outbox::{BusOutbox, Wake};
use self::shared::SharedState;
use self::slot_imports::SlotImports;
use super::clients::flag;
use super::messages::pubsub::SubscriptionKind;
use super::persistence_state::restriction;
use super::state::Engine;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::cluster::current_replicas::{AckedLink, Acknowledgements};
use crate::cluster::full_disk::Disk;
use crate::cluster::moves::MoveName;
use crate::cluster::node::{ClientView, NodeAddress};
use crate::cluster::ports::ClientPorts;
use crate::cluster::position::{ReplicationId, ShardData};
use crate::cluster::step::PrimaryLink;
use crate::cluster::topology::{Primary, SlotOwner};
use crate::cluster::{Action, ClusterState, Environment, Input, LinkId, Settings, SlotSet, Topology};
use crate::config::Config;
use crate::metrics::counter::SharedCounter;
use crate::replication::link_to_primary::{LinkEnd, LinkState};
use crate::replication::takeover::Takeover;
use crate::store::SlotState;

/// Distance between the client port and the default bus port.
pub const BUS_PORT_OFFSET: u16 = 10_000;
const NODE_TIMEOUT_MS_MIN: u64 = 200;

#[derive(Default)]
pub struct Cluster {
    /// `None` if cluster mode is off.
    state: Mutex<Option<Box<ClusterState>>>,
    topology: RwLock<Option<Arc<Topology>>>,
    /// True if the states of the slots do not match the topology yet. Then commands must read the topology itself.
    /// Changes only while `topology` is locked.
    is_topology_new: AtomicBool,
    /// True if the topology has [`Primary::Myself`]. Changes only while `topology` is locked.
    has_all_slots: AtomicBool,
    pub fences: fences::Fences,
    pub holds: holds::Holds,
    pub transactions: transactions::Transactions,
    /// Number of topologies so far.
    topology_count: AtomicU64,
    /// True if the topology has [`Primary::Routed`], and this node has a `standalone-port`.
    is_routed: AtomicBool,
    /// Notifies all waiters of each new topology.
    pub topology_changed: Notify,
    /// Does not change after the start.
    has_standalone_port: AtomicBool,
    pub shared: SharedState,
    source: Mutex<Option<source::Source>>,
    /// The slots that have the state `NOT_OWNED`, and those that have the state `HIDDEN`. Only `apply_topology` locks
    /// these sets, before it locks slots.
    marked_slots: Mutex<[SlotSet; 2]>,
    /// See [`ClusterState::awaits_acks`].
    awaits_acks: AtomicBool,
    pub imports: SlotImports,
    /// Has an entry for each move whose export runs.
    pub exports: Mutex<BTreeMap<MoveName, ExportProgress>>,
    /// See [`ClusterState::serving_until_ms`].
    write_permission_until_ms: AtomicU64,
    driver: OnceLock<Box<dyn ClusterDriver>>,
    /// Queue of actions for the driver. Actions are added while `state` is locked, so they keep their order.
    actions: Mutex<Vec<Action>>,
    /// Held while a thread carries out actions. So two threads cannot change the order of the actions.
    runner: Mutex<ActionRunner>,
    /// Held exclusively by a transaction that changes the cluster. So no message of the bus comes between its commands.
    transaction_lock: RwLock<()>,
    /// The open connections of the bus, each with the size of its messages that are not sent yet. Only the thread
    /// "cluster-bus" changes this map.
    pub unsent_bytes: Mutex<BTreeMap<LinkId, usize>>,
    /// Number of connections that were closed because of `cluster-link-sendbuf-limit`.
    pub links_over_limit: SharedCounter,
    pub outbox: BusOutbox,
}

#[derive(Clone, Copy, Default)]
pub struct ExportProgress {
    pub sent_keys: u64,
    /// Number of keys shortly before the export began.
    pub total_keys: u64,
}

/// Delays the inputs of the bus while it exists. Its owner must drop it before it waits for the bus or for a slot.
pub type BusDelay<'a> = RwLockWriteGuard<'a, ()>;

impl Cluster {
    /// Turns cluster mode on. Called once, before the server accepts clients.
    pub fn start(&self, state: ClusterState, driver: Box<dyn ClusterDriver>) {
        let has_standalone_port = state.myself().profile.standalone_ports != ClientPorts::default();
        self.has_standalone_port.store(has_standalone_port, Ordering::Relaxed);
        self.publish_topology(state.topology());
        *self.state.lock() = Some(Box::new(state));
        // `set` cannot fail, because the driver is set only once.
        let _ = self.driver.set(driver);
    }

    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.driver.get().is_some()
    }

    /// Returns true if a value must not refer to a key in another slot.
    #[inline]
    pub fn keeps_slots_apart(&self) -> bool {
        self.is_enabled() && !self.has_standalone_port.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn has_all_slots(&self) -> bool {
        self.has_all_slots.load(Ordering::Acquire)
    }

    /// Returns true if each node routes the requests of its `standalone-port`.
    #[inline]
    pub fn is_routed(&self) -> bool {
        self.is_routed.load(Ordering::Acquire)
    }

    /// Changes with each new topology. Read it before the topology.
    #[inline]
    pub fn topology_count(&self) -> u64 {
        self.topology_count.load(Ordering::Acquire)
    }

    fn publish_topology(&self, new: Topology) {
        let mut topology = self.topology.write();
        let is_routed = new.primary() == Primary::Routed && self.has_standalone_port.load(Ordering::Relaxed);
        self.is_routed.store(is_routed, Ordering::Release);
        self.has_all_slots.store(new.primary() == Primary::Myself, Ordering::Release);
        *topology = Some(Arc::new(new));
        self.is_topology_new.store(true, Ordering::Release);
        self.topology_count.fetch_add(1, Ordering::Release);
        self.topology_changed.notify_waiters();
    }

    /// Returns the topology, or `None` if cluster mode is off.
    pub fn topology(&self) -> Option<Arc<Topology>> {
        self.topology.read().clone()
    }

    /// Returns true if the states of the slots may be older than the topology.
    #[inline]
    pub fn is_topology_new(&self) -> bool {
        self.is_topology_new.load(Ordering::Acquire)
    }

    /// Returns true if each acknowledgement of a replica must be reported at once.
    pub fn awaits_acks(&self) -> bool {
        self.awaits_acks.load(Ordering::SeqCst)
    }

    /// Returns true while slots are handed over to another shard or to this one.
    pub fn is_handing_over(&self) -> bool {
        self.is_enabled() && self.topology.read().as_ref().is_some_and(|topology| topology.moving.is_handing_over)
    }

    /// Returns true if this node may serve its slots now, even if the cluster is down.
    pub fn has_permission(&self) -> bool {
        clock::steady_ms() < self.write_permission_until_ms.load(Ordering::Acquire)
    }

    /// Carries out all actions that wait. The caller must not hold a lock of this struct.
    fn run_actions(&self, engine: &Engine) {
        if let Some(driver) = self.driver.get() {
            let mut runner = self.runner.lock();
            let actions = std::mem::take(&mut *self.actions.lock());
            runner.run(engine, &**driver, actions);
        }
    }

    pub(super) fn wake_bus(&self, wake: Wake) {
        if let Some(driver) = self.driver.get() {
            driver.wake(wake);
        }
    }

    pub fn delay_bus(&self) -> BusDelay<'_> {
        self.transaction_lock.write()
    }

    /// Reads the state. Returns `None` if cluster mode is off.
    pub fn read<R>(&self, read: impl FnOnce(&mut ClusterState) -> R) -> Option<R> {
        self.state.lock().as_deref_mut().map(read)
    }
}

/// Returns the part of the configuration that concerns the cluster.
pub fn cluster_settings(config: &Config) -> Settings {
    let or = |announced: u16, real: u16| if announced > 0 { announced } else { real };
    let client_ips = [&config.cluster_announce_client_ipv4, &config.cluster_announce_client_ipv6];
    let ports = ClientPorts {
        tcp: or(config.cluster_announce_port, config.port),
        tls: or(config.cluster_announce_tls_port, config.tls_port),
    };
    let (port, other_port) = ports.for_bus(config.tls_cluster);
    Settings {
        // The timer of the bus runs ten times a second. With a timeout below the minimum, all nodes would seem to have
        // failed.
        node_timeout_ms: (config.cluster_node_timeout as u64).max(NODE_TIMEOUT_MS_MIN),
        forget_ms: config.cluster_blacklist_ttl.saturating_mul(1000),
        replica_validity_factor: u64::from(config.cluster_replica_validity_factor),
        replication_ping_ms: u64::from(config.repl_ping_replica_period) * 1000,
        migration_barrier: config.cluster_migration_barrier as usize,
        allow_replica_migration: config.cluster_allow_replica_migration,
        require_full_coverage: config.cluster_require_full_coverage,
        no_failover: config.cluster_replica_no_failover,
        has_log: config.appendonly,
        replica_acks: config.replica_acks as usize,
        bus_has_tls: config.tls_cluster,
        replication_has_tls: config.tls_replication,
        announced: NodeAddress {
            ip: config.cluster_announce_ip.clone(),
            port,
            other_port,
            bus_port: or(config.cluster_announce_bus_port, bus_port(config)),
        },
        hostname: config.cluster_announce_hostname.clone(),
        human_name: config.cluster_announce_human_nodename.to_string(),
        for_clients: ClientView {
            ips: client_ips.into_iter().filter_map(|ip| ip.parse().ok()).collect(),
            port: Some(config.cluster_announce_client_port).filter(|port| *port > 0),
            tls_port: Some(config.cluster_announce_client_tls_port).filter(|port| *port > 0),
            zone: Some(config.availability_zone.to_string()).filter(|zone| !zone.is_empty()),
        },
        is_witness: config.cluster_witness,
        standalone_ports: ClientPorts { tcp: config.standalone_port, tls: config.standalone_tls_port },
        sentinel_ports: ClientPorts { tcp: config.sentinel_port, tls: config.sentinel_tls_port },
    }
}

/// Returns the port on which the cluster bus listens.
pub fn bus_port(config: &Config) -> u16 {
    if config.cluster_port > 0 { config.cluster_port } else { main_port(config).saturating_add(BUS_PORT_OFFSET) }
}

/// Returns the client port from which the port of the bus follows.
pub fn main_port(config: &Config) -> u16 {
    ClientPorts { tcp: config.port, tls: config.tls_port }.port(config.tls_cluster)
}

impl Engine {
    fn cluster_environment(&self, state: &ClusterState) -> Environment {
        // A full sync changes the status before the position. So read the position first.
        let replication_id = ReplicationId::parse(self.replication.ids.lock().current().as_bytes());
        let offset = self.feeds.replication_stream.end();
        let status = self.replication.role.status();
        let replication_age_ms = match status.as_ref().map(|status| status.last_received_ms) {
            None | Some(0) => u64::MAX,
            Some(last_ms) => clock::steady_ms().saturating_sub(last_ms),
        };
        // Another thread applies a new role. Until then, `status` describes the old role.
        let primary = state.my_primary().map(|key| state.replication_address(state.node(key)));
        let status = status.filter(|status| {
            primary.as_ref().is_some_and(|NodeAddress { ip, port, .. }| {
                ip.is_empty() || (&status.primary.host, &status.primary.port) == (ip, port)
            })
        });
        let has_lost_data = status.as_ref().is_some_and(|status| status.data == ShardData::Missing);
        // A sync opens the gap before it changes the status. So read the gap last.
        let obstacle = self.takeover_obstacle();
        let data = match &status {
            _ if primary.is_none() => ShardData::Synced,
            Some(status) if !obstacle.is_some_and(|obstacle| obstacle.forbids(Takeover::Handover)) => status.data,
            _ => ShardData::Missing,
        };
        let primary_link = match status.map(|status| (status.link_state, status.link_end)) {
            Some((LinkState::Connected, _)) => PrimaryLink::Up,
            Some((LinkState::Sync(_), _)) => PrimaryLink::ReceivingFullSync,
            Some((_, LinkEnd::Drained)) => PrimaryLink::Drained,
            Some((_, LinkEnd::Unknown)) | None => PrimaryLink::Down,
        };
        let disk = match self.effect_sink() {
            Some(log) if log.has_failed() => Disk::Failed,
            Some(log) if !log.is_running() => Disk::Full,
            Some(log) if log.space().is_some_and(|space| space.is_scarce()) => Disk::Scarce,
            Some(_) | None => Disk::Roomy,
        };
        Environment {
            disk,
            follows_source: self.cluster.source.lock().is_some(),
            has_standalone_subscribers: self.pubsub.has_standalone_subscribers(),
            now_ms: clock::steady_ms(),
            unix_ms: clock::unix_ms(),
            replication_id,
            offset,
            replication_age_ms,
            data,
            has_lost_data,
            primary_link,
            obstacle,
        }
    }

    /// Returns the origin of the data set of this node.
    pub fn shard_data(&self, state: &ClusterState) -> ShardData {
        self.cluster_environment(state).data
    }

    /// Tells the cluster state what the replicas of this primary have acknowledged.
    pub fn report_acknowledgements(&self) {
        if !self.cluster.is_enabled() || self.is_replica() {
            return;
        }
        // Read the offsets while the state is locked. Otherwise an older report could replace a newer one.
        self.change_cluster(|state, environment| {
            let written_offset = self.feeds.replication_stream.written_offset();
            let links = self.acked_links().collect();
            ((), state.step(environment, Input::Acknowledgements(Acknowledgements { written_offset, links })))
        });
    }

    /// Like [`Engine::report_acknowledgements`], for each acknowledgement with `replica-acks`. Usually needs no step.
    pub(super) fn count_cluster_acknowledgements(&self) {
        let count = |state: &mut ClusterState| {
            let offset = state.has_acknowledged().then(|| state.on_frequent_acknowledgement(self.acked_links()))?;
            // The state is still locked, so the offset cannot arrive after a change of the role.
            offset.into_iter().for_each(|offset| self.acknowledge(offset));
            Some(())
        };
        if self.cluster.read(count).flatten().is_none() {
            self.report_acknowledgements();
        }
    }

    /// Returns the links for the cluster state, which must be locked. Updates their standing.
    fn acked_links(&self) -> impl Iterator<Item = AckedLink> {
        self.replication.replicas.all().into_iter().filter_map(|replica| {
            let offset = replica.progress().acked_offset()?;
            let node_id = *replica.node_id.lock();
            let address = if node_id.is_none() { replica.address() } else { Default::default() };
            let is_proven = replica.has_ack_socket.load(Ordering::Relaxed)
                && self.replication.replicas.live_links.update_standing(&replica.client, offset);
            Some(AckedLink { node_id, address, offset, is_proven })
        })
    }

    /// Handles an input of the cluster bus.
    pub fn step_cluster(&self, input: Input) {
        let _no_transaction = self.cluster.transaction_lock.read();
        self.change_cluster(|state, environment| ((), state.step(environment, input)));
    }

    /// Runs a command of an operator. Returns `None` if cluster mode is off.
    pub fn administer_cluster<R>(&self, command: impl FnOnce(&mut ClusterState) -> R) -> Option<R> {
        self.change_cluster(|state, environment| state.administer(environment, command))
    }

    fn change_cluster<R>(&self, change: impl FnOnce(&mut ClusterState, Environment) -> (R, Vec<Action>)) -> Option<R> {
        let mut guard = self.cluster.state.lock();
        let state = guard.as_deref_mut()?;
        // Lock the state before reading the replication offset. Otherwise a failover could announce an outdated offset
        // as the final offset of this primary.
        let environment = self.cluster_environment(state);
        let (result, actions) = change(state, environment);
        if let Some(offset) = state.acknowledged_offset() {
            self.acknowledge(offset);
        }
        self.cluster.awaits_acks.store(state.awaits_acks(), Ordering::SeqCst);
        self.cluster.imports.can_free_imported_keys.store(state.can_free_imported_keys(), Ordering::Relaxed);
        self.cluster.imports.has_running_import.store(state.has_running_import(), Ordering::Relaxed);
        let permission_ms = state.serving_until_ms();
        self.cluster.write_permission_until_ms.store(permission_ms, Ordering::Release);
        if actions.iter().any(|action| matches!(action, Action::UpdateTopology)) {
            // The topology is replaced while the state is locked, so that an older topology cannot replace a newer one.
            self.cluster.publish_topology(state.topology());
        }
        let is_down = !state.is_ok() || permission_ms <= clock::steady_ms();
        self.persistence.set_restriction(restriction::CLUSTER_DOWN, is_down);
        if !actions.is_empty() {
            self.cluster.actions.lock().extend(actions);
            drop(guard);
            self.cluster.run_actions(self);
        }
        Some(result)
    }

    /// Returns true if a script is busy and a replica can take over. This node serves no clients then, so the bus must
    /// be silent.
    pub fn must_silence_bus(&self) -> bool {
        self.scripting.busy.is_busy() && self.cluster.read(|state| state.has_candidate()) == Some(true)
    }

    /// Stops writes if this node's time-limited permission to write has expired, for example while the process was
    /// suspended. Each worker calls this before it runs commands.
    #[inline]
    pub fn check_write_permission(&self) {
        if self.cluster.is_enabled()
            && self.cluster.write_permission_until_ms.load(Ordering::Acquire) <= clock::steady_ms()
        {
            self.persistence.set_restriction(restriction::CLUSTER_DOWN, true);
        }
    }

    /// Returns true if this node may run the requests of `standalone-port` now.
    #[inline]
    pub fn serves_standalone_clients(&self) -> bool {
        let forbidding = restriction::IS_REPLICA | restriction::CLUSTER_DOWN;
        self.cluster.has_all_slots() && self.persistence.restrictions() & forbidding == 0
    }

    /// Returns true if this node is already a primary in the topology, but still acts as a replica. The role changes
    /// only after the running commands have ended.
    pub fn is_becoming_primary(&self) -> bool {
        self.is_replica()
            && self.cluster.topology().is_some_and(|topology| !topology.is_replica())
            && self.source().is_none()
    }

    // ---- slots --------------------------------------------------------------------------------------------------

    /// Makes the states of the slots agree with the topology. Waits for commands that use the slots.
    pub fn apply_topology(&self) {
        let Some(topology) = self.cluster.topology() else { return };
        let mut marked_slots = self.cluster.marked_slots.lock();
        let is_free = |id| topology.owner(id) == SlotOwner::Myself && topology.migrating_to(id).is_none();
        let not_owned = SlotId::all().filter(|id| !is_free(*id) || topology.moving.held.contains(*id)).collect();
        let wanted = [(SlotState::NOT_OWNED, not_owned), (SlotState::HIDDEN, topology.moving.hidden.clone())];
        for (marked, (state, wanted)) in marked_slots.iter_mut().zip(wanted) {
            for id in marked.without(&wanted).iter().chain(wanted.without(marked).iter()) {
                self.keyspace.lock(id).set_state(state, wanted.contains(id));
            }
            *marked = wanted;
        }
        drop(marked_slots);
        self.statistics.slots.reset(SlotId::all().filter(|slot| !topology.is_in_my_shard(*slot)));
        {
            let current = self.cluster.topology.read();
            if current.as_ref().is_some_and(|current| Arc::ptr_eq(current, &topology)) {
                self.cluster.is_topology_new.store(false, Ordering::Release);
            }
        }
        for client in self.clients.all() {
            let is_standalone = client.has_flag(flag::STANDALONE);
            let is_lost = |slot: &SlotId| match is_standalone && !client.has_flag(flag::SHARD_SESSION) {
                true => topology.primary() != Primary::Myself,
                false => !topology.is_ok || !may_serve(&topology, *slot),
            };
            if let Some(blocked) = client.blocked_on_keys.lock().clone()
                && blocked.call.slots.iter().any(is_lost)
            {
                blocked.cancel_for_redirect();
            }
            if is_standalone {
                client.wake();
            } else if client.subscription_counts[SubscriptionKind::ShardChannel as usize].load(Ordering::Relaxed) > 0 {
                client.send_request(|requests| requests.check_shard_channels = true);
            }
        }
        let served = SlotId::all().filter(|slot| may_serve(&topology, *slot));
        self.tracking.set_served_slots(&self.clients, served.collect(), &self.keyspace.rules.load());
    }

    /// Returns those of `slots` that have keys on this node.
    pub fn slots_with_keys(&self, slots: &SlotSet) -> SlotSet {
        slots.iter().filter(|slot| self.keyspace.lock(*slot).dbs().any(|(_, db)| !db.is_empty())).collect()
    }
}

/// Returns true if clients can use keys of this slot on this node.
fn may_serve(topology: &Topology, slot: SlotId) -> bool {
    topology.is_in_my_shard(slot) || topology.is_importing(slot)
}

//! Applies the decisions of the cluster to this server: its role, and the owners of the slots. This waits for running
//! commands, so the server has a thread for it.

use std::sync::Arc;

use super::actions::ClusterDriver;
use super::foreign_keys::ForeignSlots;
use crate::cluster::moves::stray_keys::StrayTask;
use crate::cluster::moves::{MoveEvent, MoveName, Phase};
use crate::cluster::node::NodeAddress;
use crate::cluster::position::ShardData;
use crate::cluster::step::Origin;
use crate::cluster::{ClusterState, Input, SlotSet};
use crate::engine::Engine;
use crate::replication::link_to_primary::{PrimaryAddress, ReplicaStatus};

pub enum RoleTask {
    ApplyTopology,
    DropKeys(Box<SlotSet>),
    CheckExports(Box<SlotSet>),
    /// The job begins after the earlier tasks, so this server has its new role by then.
    Start(KeyJob),
    ReportMove {
        name: MoveName,
        event: MoveEvent,
    },
    Follow {
        address: NodeAddress,
        origin: Origin,
    },
    BecomePrimary,
    PauseWrites {
        until_ms: u64,
    },
    ResumeWrites,
}

/// Work for the keys in the slots of other shards. It can take seconds, and must not delay a change of the role.
pub enum KeyJob {
    /// Removals must run in their order.
    Remove(Removal),
    Strays(StrayTask),
}

#[derive(Debug)]
pub struct Removal {
    pub name: MoveName,
    pub phase: Phase,
    pub slots: Arc<SlotSet>,
}

impl Removal {
    /// Removes the keys of an atomic move, and reports this. Waits while writes are paused.
    pub fn run(self, engine: &Engine) {
        let foreign = if self.phase == Phase::Removing { ForeignSlots::Moved } else { ForeignSlots::BeforeImport };
        for id in self.slots.iter() {
            engine.remove_foreign_keys(id, foreign);
        }
        engine.report_move_event(self.name, MoveEvent::Done(self.phase));
    }
}

#[derive(Default)]
pub struct RoleRunner {
    /// True if writes are paused, but a migration still runs. Other tasks do not wait for it.
    is_pausing: bool,
}

impl RoleRunner {
    /// Does a task, or returns the job that the caller must start.
    pub fn run(&mut self, engine: &Engine, task: RoleTask) -> Option<KeyJob> {
        match task {
            RoleTask::ApplyTopology => engine.apply_topology(),
            RoleTask::DropKeys(slots) => engine.drop_lost_keys(&slots),
            RoleTask::CheckExports(slots) => {
                let used = engine.slots_with_keys(&slots);
                engine.administer_cluster(|state| state.finish_exports(&slots, &used));
            }
            RoleTask::Start(job) => return Some(job),
            RoleTask::ReportMove { name, event } => engine.report_move_event(name, event),
            RoleTask::Follow { address, origin } => engine.follow_node(address, origin),
            RoleTask::BecomePrimary => {
                // Waits for the end of a rewind that has begun after the election.
                let _background = engine.background_lock.lock();
                let _exclusive_guard = engine.global_lock.lock_exclusive();
                match engine.source_of_group() {
                    Some(source) if engine.source().is_none() => engine.follow_source(source),
                    None if engine.is_replica() => engine.become_primary(),
                    Some(_) | None => {}
                }
            }
            RoleTask::PauseWrites { until_ms } => {
                engine.pause.set_failover(Some(until_ms));
                self.report_pause(engine);
            }
            RoleTask::ResumeWrites => {
                engine.pause.set_failover(None);
                self.is_pausing = false;
            }
        }
        None
    }

    /// Returns true if the caller must soon call [`RoleRunner::report_pause`].
    pub fn is_pausing(&self) -> bool {
        self.is_pausing
    }

    /// Waits for the running commands, and tells the cluster state that writes are paused. Reports nothing while a
    /// migration runs.
    pub fn report_pause(&mut self, engine: &Engine) {
        self.is_pausing = !engine.have_writes_ended();
        if !self.is_pausing {
            engine.step_cluster(Input::WritesPaused);
        }
    }
}

impl Engine {
    /// Turns cluster mode on, and takes the role that `state` has. Call this before the data set is loaded.
    pub fn join_cluster(&self, state: ClusterState, driver: Box<dyn ClusterDriver>) {
        let primary = state.my_primary().map(|key| state.replication_address(state.node(key)));
        self.cluster.start(state, driver);
        self.administer_cluster(ClusterState::save);
        if let Some(address) = primary {
            self.follow_node(address, Origin::OtherShard);
        } else if let Some(source) = self.source_of_group() {
            let _exclusive_guard = self.global_lock.lock_exclusive();
            self.follow_source(source);
        }
    }

    /// Tells the cluster state which slots have keys. Call this after the data set is loaded, and before the first tick.
    pub fn report_loaded_data(&self) {
        let used = self.slots_with_keys(&SlotSet::all());
        self.administer_cluster(|state| state.claim_used_slots(&used));
        // The keys of a replica belong to another shard if it has changed its shard and has stopped before its first sync.
        let is_of_my_shard = |state: &mut ClusterState| {
            let slots = state.my_primary().map(|key| &state.node(key).slots);
            slots.is_some_and(|slots| state.keeps_acknowledged_writes() || slots.intersects(&used))
        };
        if self.cluster.read(is_of_my_shard) == Some(true) {
            self.replication.role.keep_loaded_data();
        }
    }

    fn follow_node(&self, address: NodeAddress, origin: Origin) {
        let primary = PrimaryAddress { host: address.ip, port: address.port };
        let _exclusive_guard = self.global_lock.lock_exclusive();
        let before = self.replication.role.status();
        if before.as_ref().is_none_or(|status| status.primary != primary) {
            tracing::warn!("This node is a replica of {}:{} from now on.", primary.host, primary.port);
            self.become_replica_of(primary);
            match origin {
                Origin::SameShard => {
                    let as_primary = ReplicaStatus { data: ShardData::Earlier, ..ReplicaStatus::default() };
                    self.replication.role.keep_earlier_data(&before.unwrap_or(as_primary));
                }
                Origin::DrainedShard => self.end_unshared_writes(),
                Origin::OtherShard => {}
            }
        }
    }

    /// Tells the cluster state when the link to a replica falls behind or ends. Lets the replies continue when this
    /// replica can no longer take over early. `pause` must wait for a short time. Never returns.
    pub async fn withdraw_replicas(&self, pause: impl AsyncFn()) {
        let live_links = &self.replication.replicas.live_links;
        loop {
            let count = live_links.next_withdrawals().await;
            self.report_acknowledgements();
            while self.cluster.read(|state| state.is_withdrawing()) == Some(true) {
                pause().await;
            }
            live_links.complete_withdrawals(count);
        }
    }
}

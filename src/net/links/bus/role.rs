//! Applies the decisions of the cluster to this server: its role, and the owners of the slots. This waits for running
//! commands, so it has its own thread.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use crate::base::supervisor;
use crate::cluster::moves::stray_keys::StrayTask;
use crate::cluster::moves::{MoveEvent, MoveName};
use crate::cluster::node::NodeAddress;
use crate::cluster::position::ShardData;
use crate::cluster::step::Origin;
use crate::cluster::{Input, SlotSet};
use crate::engine::Engine;
use crate::net::links::moves::removal::{self, Removal};
use crate::net::links::moves::strays;
use crate::persistence::service::PersistenceService;
use crate::replication::link_to_primary::{PrimaryAddress, ReplicaStatus};

/// Time between two checks if a migration has ended.
const MIGRATION_POLL: Duration = Duration::from_millis(5);

pub enum RoleTask {
    ApplyTopology,
    DropKeys(Box<SlotSet>),
    CheckExports(Box<SlotSet>),
    /// It begins after the earlier tasks, so this server has its new role by then.
    RemoveMovedKeys(Removal),
    /// Like `RemoveMovedKeys`, it begins after the earlier tasks.
    HandleStrays(StrayTask, Arc<PersistenceService>),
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

pub fn start(engine: &Arc<Engine>) -> io::Result<Sender<RoleTask>> {
    let (sender, receiver) = mpsc::channel();
    let (engine, removals) = (engine.clone(), removal::start(engine)?);
    std::thread::Builder::new()
        .name("cluster-role".into())
        .spawn(move || supervisor::restart_on_panic(|| run(&engine, &receiver, &removals)))?;
    Ok(sender)
}

fn run(engine: &Arc<Engine>, tasks: &Receiver<RoleTask>, removals: &Sender<Removal>) {
    // True if writes are paused, but a migration still runs. Other tasks do not wait for it.
    let mut is_pausing = false;
    loop {
        let task = match tasks.recv_timeout(if is_pausing { MIGRATION_POLL } else { Duration::MAX }) {
            Ok(task) => task,
            Err(RecvTimeoutError::Timeout) => {
                is_pausing = !report_pause(engine);
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
        match task {
            RoleTask::ApplyTopology => engine.apply_topology(),
            RoleTask::DropKeys(slots) => engine.drop_lost_keys(&slots),
            RoleTask::CheckExports(slots) => {
                let used = engine.slots_with_keys(&slots);
                engine.administer_cluster(|state| state.finish_exports(&slots, &used));
            }
            RoleTask::RemoveMovedKeys(removal) => drop(removals.send(removal)),
            RoleTask::HandleStrays(task, service) => strays::start(engine, service, task),
            RoleTask::ReportMove { name, event } => engine.report_move_event(name, event),
            RoleTask::Follow { address, origin } => follow(engine, address, origin),
            RoleTask::BecomePrimary => {
                // Waits for the end of a rewind that has begun after the election.
                let _background = engine.background_lock.lock();
                let _exclusive_guard = engine.global_lock.lock_exclusive();
                if engine.is_replica() {
                    engine.become_primary();
                }
            }
            RoleTask::PauseWrites { until_ms } => {
                engine.pause.set_failover(Some(until_ms));
                is_pausing = !report_pause(engine);
            }
            RoleTask::ResumeWrites => {
                engine.pause.set_failover(None);
                is_pausing = false;
            }
        }
    }
}

pub(super) fn follow(engine: &Engine, address: NodeAddress, origin: Origin) {
    let primary = PrimaryAddress { host: address.ip, port: address.port };
    let _exclusive_guard = engine.global_lock.lock_exclusive();
    let before = engine.replication.role.status();
    if before.as_ref().is_none_or(|status| status.primary != primary) {
        tracing::warn!("This node is a replica of {}:{} from now on.", primary.host, primary.port);
        engine.become_replica_of(primary);
        match origin {
            Origin::SameShard => {
                let as_primary = ReplicaStatus { data: ShardData::Earlier, ..ReplicaStatus::default() };
                engine.replication.role.keep_earlier_data(&before.unwrap_or(as_primary));
            }
            Origin::DrainedShard => engine.end_unshared_writes(),
            Origin::OtherShard => {}
        }
    }
}

/// Waits for the running commands, and tells the cluster state that writes are paused. Returns false, and reports
/// nothing, while a migration runs.
fn report_pause(engine: &Engine) -> bool {
    let have_ended = engine.have_writes_ended();
    if have_ended {
        engine.step_cluster(Input::WritesPaused);
    }
    have_ended
}

//! Applies the decisions of the cluster to this server: its role, and the owners of the slots. This waits for running
//! commands, so it has its own thread.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};

use crate::base::supervisor;
use crate::cluster::node::NodeAddress;
use crate::cluster::position::ShardData;
use crate::cluster::{Input, SlotSet};
use crate::engine::Engine;
use crate::engine::replica_role::{PrimaryAddress, ReplicaStatus};

#[derive(Debug)]
pub enum RoleTask {
    ApplyTopology,
    DropKeys(Box<SlotSet>),
    CheckExports(Box<SlotSet>),
    Follow { address: NodeAddress, is_same_shard: bool },
    BecomePrimary,
    PauseWrites { until_ms: u64 },
    ResumeWrites,
}

pub fn start(engine: &Arc<Engine>) -> io::Result<Sender<RoleTask>> {
    let (sender, receiver) = mpsc::channel();
    let engine = engine.clone();
    std::thread::Builder::new()
        .name("cluster-role".into())
        .spawn(move || supervisor::restart_on_panic(|| run(&engine, &receiver)))?;
    Ok(sender)
}

fn run(engine: &Arc<Engine>, tasks: &Receiver<RoleTask>) {
    while let Ok(task) = tasks.recv() {
        match task {
            RoleTask::ApplyTopology => engine.apply_topology(),
            RoleTask::DropKeys(slots) => engine.drop_lost_keys(&slots),
            RoleTask::CheckExports(slots) => {
                let used = engine.slots_with_keys(&slots);
                engine.administer_cluster(|state| state.finish_exports(&slots, &used));
            }
            RoleTask::Follow { address, is_same_shard } => follow(engine, address, is_same_shard),
            RoleTask::BecomePrimary => {
                let _exclusive_guard = engine.global_lock.lock_exclusive();
                if engine.is_replica() {
                    engine.become_primary();
                }
            }
            RoleTask::PauseWrites { until_ms } => pause_writes(engine, until_ms),
            RoleTask::ResumeWrites => engine.pause.set_failover(None),
        }
    }
}

pub(super) fn follow(engine: &Engine, address: NodeAddress, is_same_shard: bool) {
    let primary = PrimaryAddress { host: address.ip, port: address.port };
    let _exclusive_guard = engine.global_lock.lock_exclusive();
    let before = engine.replication.role.status();
    if before.as_ref().is_none_or(|status| status.primary != primary) {
        tracing::warn!("This node is a replica of {}:{} from now on.", primary.host, primary.port);
        engine.become_replica_of(primary);
        if is_same_shard {
            let as_primary = ReplicaStatus { data: ShardData::Earlier, ..ReplicaStatus::default() };
            engine.replication.role.keep_earlier_data(&before.unwrap_or(as_primary));
        }
    }
}

/// Pauses writes, waits until the running writes have ended, and reports this to the cluster state.
fn pause_writes(engine: &Engine, until_ms: u64) {
    engine.pause.set_failover(Some(until_ms));
    drop(engine.global_lock.lock_exclusive());
    engine.step_cluster(Input::WritesPaused);
}

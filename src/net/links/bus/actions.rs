//! Carries out the actions of the cluster state, on the thread that changed the state.

use std::io;
use std::sync::{Arc, mpsc as blocking};

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::connections::LinkTask;
use super::role::{self, RoleTask};
use crate::cluster::message::Body;
use crate::cluster::{Action, ClusterState};
use crate::engine::Engine;
use crate::engine::cluster::ClusterDriver;
use crate::engine::mailbox::PendingWakes;
use crate::persistence::cluster_config::ClusterConfigFile;

pub struct BusDriver {
    engine: Arc<Engine>,
    file: Mutex<ClusterConfigFile>,
    links: mpsc::UnboundedSender<LinkTask>,
    role: blocking::Sender<RoleTask>,
}

impl BusDriver {
    pub fn start(
        engine: &Arc<Engine>,
        file: ClusterConfigFile,
        links: mpsc::UnboundedSender<LinkTask>,
    ) -> Result<BusDriver, String> {
        let role = role::start(engine).map_err(|error| format!("Can't start a thread for the cluster: {error}"))?;
        Ok(BusDriver { engine: engine.clone(), file: Mutex::new(file), links, role })
    }

    /// Calls `write` with the text of nodes.conf. Returns false if that fails.
    fn save(&self, write: impl FnOnce(&mut ClusterConfigFile, String) -> io::Result<()>) -> bool {
        // The text is read under the lock, so an older text never replaces a newer one.
        let mut file = self.file.lock();
        let saved = write(&mut file, self.engine.cluster.read(|state| state.config_text()).unwrap_or_default());
        if let Err(error) = &saved {
            tracing::error!("Can't write the cluster configuration: {error}. This node may be unable to vote.");
            self.engine.cluster.read(ClusterState::on_save_failed);
        }
        saved.is_ok()
    }
}

impl ClusterDriver for BusDriver {
    fn run(&self, actions: Vec<Action>) {
        let mut is_saved = true;
        for action in actions {
            // The threads run until the process ends, so these channels are never closed.
            let _ = match action {
                Action::SaveConfig { sync } => {
                    is_saved &= self.save(|file, text| file.append(&text, sync));
                    continue;
                }
                Action::ReplaceConfigFile => {
                    self.save(ClusterConfigFile::replace);
                    continue;
                }
                // Do not send a vote that is not on the disk. After a crash, this node could vote again in the same
                // epoch.
                Action::Send { message, .. } if !is_saved && matches!(message.body, Body::Vote | Body::VoteRequest) => {
                    continue;
                }
                Action::Deliver { channel, message, is_sharded } => {
                    let mut wakes = PendingWakes::default();
                    match is_sharded {
                        true => self.engine.pubsub.publish_to_shard(&channel, &message, &mut wakes),
                        false => self.engine.pubsub.publish(&channel, &message, &mut wakes),
                    };
                    continue;
                }
                Action::ReplicaAnswered => {
                    self.engine.replication.replicas.wake_waiting_clients();
                    continue;
                }
                Action::RequestAcks => {
                    self.engine.feeds.replication_stream.request_acks();
                    continue;
                }
                Action::StartFullSyncs => {
                    self.engine.start_full_syncs_now();
                    continue;
                }
                Action::Connect { link, address, hostname } => {
                    self.links.send(LinkTask::Connect { link, address, hostname }).map_err(drop)
                }
                Action::Disconnect(link) => self.links.send(LinkTask::Disconnect(link)).map_err(drop),
                Action::Send { links, message } => self.links.send(LinkTask::Send { links, message }).map_err(drop),
                Action::UpdateTopology => self.role.send(RoleTask::ApplyTopology).map_err(drop),
                Action::DropKeys(slots) => self.role.send(RoleTask::DropKeys(slots)).map_err(drop),
                Action::CheckExports(slots) => self.role.send(RoleTask::CheckExports(slots)).map_err(drop),
                Action::Follow { address, is_same_shard } => {
                    self.role.send(RoleTask::Follow { address, is_same_shard }).map_err(drop)
                }
                Action::BecomePrimary => self.role.send(RoleTask::BecomePrimary).map_err(drop),
                Action::PauseWrites { until_ms } => self.role.send(RoleTask::PauseWrites { until_ms }).map_err(drop),
                Action::ResumeWrites => self.role.send(RoleTask::ResumeWrites).map_err(drop),
            };
        }
    }
}

//! Carries out the actions of the cluster state, on the thread that changed the state.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc as blocking};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::connections::LinkTask;
use super::reader::deliver_to_clients;
use super::role::{self, RoleTask};
use crate::cluster::message::Body;
use crate::cluster::moves::protocol::Signal;
use crate::cluster::moves::{MoveEvent, MoveTask};
use crate::cluster::published::Published;
use crate::cluster::{Action, ClusterState};
use crate::engine::Engine;
use crate::engine::clients::mailbox::PendingWakes;
use crate::engine::cluster::ClusterDriver;
use crate::engine::cluster::bus_outbox::Wake;
use crate::net::links::moves::Mover;
use crate::net::links::moves::removal::Removal;
use crate::persistence::cluster_config::ClusterConfigFile;

pub struct BusDriver {
    engine: Arc<Engine>,
    file: Mutex<ClusterConfigFile>,
    /// True from a failed write of nodes.conf until the next write that reaches the disk.
    is_file_outdated: AtomicBool,
    links: mpsc::UnboundedSender<LinkTask>,
    role: blocking::Sender<RoleTask>,
    mover: Arc<Mover>,
}

impl BusDriver {
    pub fn start(
        engine: &Arc<Engine>,
        file: ClusterConfigFile,
        links: mpsc::UnboundedSender<LinkTask>,
        mover: Arc<Mover>,
    ) -> Result<BusDriver, String> {
        let role = role::start(engine).map_err(|error| format!("Can't start a thread for the cluster: {error}"))?;
        Ok(BusDriver {
            engine: engine.clone(),
            file: Mutex::new(file),
            is_file_outdated: AtomicBool::new(false),
            links,
            role,
            mover,
        })
    }

    /// Calls `write` with the text of nodes.conf. Returns false if that fails.
    fn save(&self, is_synced: bool, write: impl FnOnce(&mut ClusterConfigFile, String) -> io::Result<()>) -> bool {
        // The text is read under the lock, so an older text never replaces a newer one.
        let mut file = self.file.lock();
        let saved = write(&mut file, self.engine.cluster.read(|state| state.config_text()).unwrap_or_default());
        if let Err(error) = &saved {
            tracing::error!("Can't write the cluster configuration: {error}. This node may be unable to vote.");
            self.engine.cluster.read(ClusterState::on_save_failed);
        }
        if is_synced || saved.is_err() {
            self.is_file_outdated.store(saved.is_err(), Ordering::Relaxed);
        }
        saved.is_ok()
    }
}

impl ClusterDriver for BusDriver {
    fn wake(&self, wake: Wake) {
        let links = self.links.clone();
        let send = move || drop(links.send(LinkTask::SendPublished));
        match (wake, Handle::try_current()) {
            // The worker runs this task after its connections that are ready. So they share one system call.
            (Wake::AfterRequests, Ok(worker)) => drop(worker.spawn(async move { send() })),
            (Wake::AfterRequests, Err(_)) | (Wake::Now, _) => send(),
        }
    }

    fn run(&self, actions: Vec<Action>) {
        let mut is_saved = true;
        for action in actions {
            // The threads run until the process ends, so these channels are never closed.
            let _ = match action {
                Action::SaveConfig { sync } => {
                    is_saved &= self.save(sync, |file, text| file.append(&text, sync));
                    continue;
                }
                Action::ReplaceConfigFile => {
                    self.save(true, ClusterConfigFile::replace);
                    continue;
                }
                // Do not send a vote that is not on the disk. After a crash, this node could vote again in the same
                // epoch.
                Action::Send { message, .. } if !is_saved && matches!(message.body, Body::Vote | Body::VoteRequest) => {
                    continue;
                }
                Action::Deliver { channel, message, is_sharded } => {
                    let published = Published { channel: &channel, message: &message, is_sharded };
                    deliver_to_clients(&self.engine, &published, &mut PendingWakes::default());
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
                Action::ForceFailover(replica) => self.links.send(LinkTask::ForceFailover(replica)).map_err(drop),
                Action::Disconnect(link) => self.links.send(LinkTask::Disconnect(link)).map_err(drop),
                Action::Send { links, mut message } => {
                    // Like a vote, a confirmation or an answer about a move must survive a crash.
                    if self.is_file_outdated.load(Ordering::Relaxed)
                        && let Body::Heartbeat { extensions, .. } = &mut Arc::make_mut(&mut message).body
                    {
                        extensions.confirmation = None;
                        extensions.move_answers.clear();
                    }
                    self.links.send(LinkTask::Send { links, message }).map_err(drop)
                }
                Action::Move { name, phase, task: MoveTask::RemoveKeys(slots) } => {
                    self.role.send(RoleTask::RemoveMovedKeys(Removal { name, phase, slots })).map_err(drop)
                }
                Action::Move { task: MoveTask::Send(Signal::FailoverGranted), .. }
                    if self.is_file_outdated.load(Ordering::Relaxed) =>
                {
                    continue;
                }
                Action::Move { name, phase, task } => self.mover.run(name, phase, task).or_else(|error| {
                    // This thread must not change the state while it carries out actions.
                    let event = MoveEvent::Broken(format!("A task cannot start: {error}"));
                    self.role.send(RoleTask::ReportMove { name, event }).map_err(drop)
                }),
                Action::UpdateTopology => self.role.send(RoleTask::ApplyTopology).map_err(drop),
                Action::DropKeys(slots) => self.role.send(RoleTask::DropKeys(slots)).map_err(drop),
                Action::CheckExports(slots) => self.role.send(RoleTask::CheckExports(slots)).map_err(drop),
                Action::Strays(task) => {
                    self.role.send(RoleTask::HandleStrays(task, self.mover.service())).map_err(drop)
                }
                Action::Follow { address, origin } => {
                    self.role.send(RoleTask::Follow { address, origin }).map_err(drop)
                }
                Action::BecomePrimary => self.role.send(RoleTask::BecomePrimary).map_err(drop),
                Action::PauseWrites { until_ms } => self.role.send(RoleTask::PauseWrites { until_ms }).map_err(drop),
                Action::ResumeWrites => self.role.send(RoleTask::ResumeWrites).map_err(drop),
            };
        }
    }
}

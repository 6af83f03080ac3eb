//! Carries out the actions of the cluster state, on the thread that changed the state. This thread must not wait, and
//! must not change the state again. So each action that needs a socket or a lock becomes a [`Task`] for the driver.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use super::bus_outbox::Wake;
use super::relay;
use super::role::{KeyJob, Removal, RoleTask};
use crate::cluster::message::{Body, Message};
use crate::cluster::moves::protocol::{Establish, Signal, migrate_words};
use crate::cluster::moves::{MoveEvent, MoveName, MoveTask, Phase};
use crate::cluster::node::NodeAddress;
use crate::cluster::published::Published;
use crate::cluster::{Action, ClusterState, LinkId};
use crate::engine::Engine;
use crate::engine::clients::mailbox::PendingWakes;

/// The disk, the sockets and the threads of a node: `net/links/bus` in the server, and `simulation` in tests.
pub trait ClusterDriver: Send + Sync {
    fn save_config(&self, text: String, write: ConfigWrite) -> io::Result<()>;

    /// Starts a task or queues it, and returns at once. Only a [`Task::Move`] can fail.
    fn start(&self, task: Task) -> io::Result<()>;

    /// Tells the bus that the outbox has published messages.
    fn wake(&self, wake: Wake);
}

/// How the text of nodes.conf is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigWrite {
    /// The text survives the end of the process.
    Append,
    /// The text survives a power failure.
    AppendAndSync,
    /// The text replaces the file nodes.conf itself, and survives a power failure.
    Replace,
}

/// Tasks of the same kind must begin in their order.
pub enum Task {
    Link(LinkTask),
    Role(RoleTask),
    Move(MoveName, MoveJob),
}

/// Work for the connections of the bus.
#[derive(Debug)]
pub enum LinkTask {
    Connect {
        link: LinkId,
        address: NodeAddress,
        hostname: String,
    },
    Disconnect(LinkId),
    Send {
        links: Vec<LinkId>,
        message: Arc<Message>,
    },
    /// The outbox has published messages.
    SendPublished,
    ForceFailover(NodeAddress),
}

/// Work for an atomic move that waits for the network or the disk. If it fails, the driver reports
/// [`MoveEvent::Broken`].
pub enum MoveJob {
    /// Connect to the target, and run a `SlotSender`.
    Export(Export),
    /// Send this command to the source. The reply must be OK.
    Request { address: NodeAddress, command: Vec<String> },
    /// Write the log to the disk. Then report this phase as done.
    SyncLog(Phase),
}

pub struct Export {
    pub address: NodeAddress,
    pub establish: Establish,
    pub orders: mpsc::Receiver<ExportOrder>,
    /// True after the end of the move. Then `orders` is closed, too.
    pub is_closed: Arc<AtomicBool>,
}

#[derive(Clone, Copy, Debug)]
pub enum ExportOrder {
    Send(Signal),
    Drain,
}

/// Dropping this value ends the export.
struct ExportHandle {
    orders: mpsc::Sender<ExportOrder>,
    is_closed: Arc<AtomicBool>,
}

impl Drop for ExportHandle {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

/// What earlier actions have left for later actions.
#[derive(Default)]
pub(super) struct ActionRunner {
    /// True from a failed write of nodes.conf until the next write that reaches the disk.
    is_file_outdated: bool,
    exports: BTreeMap<MoveName, ExportHandle>,
}

impl ActionRunner {
    pub fn run(&mut self, engine: &Engine, driver: &dyn ClusterDriver, actions: Vec<Action>) {
        let link = |task| drop(driver.start(Task::Link(task)));
        let role = |task| drop(driver.start(Task::Role(task)));
        let mut is_saved = true;
        for action in actions {
            match action {
                Action::SaveConfig { sync } => {
                    let write = if sync { ConfigWrite::AppendAndSync } else { ConfigWrite::Append };
                    is_saved &= self.save(engine, driver, write);
                }
                Action::ReplaceConfigFile => _ = self.save(engine, driver, ConfigWrite::Replace),
                // Do not send a vote that is not on the disk. After a crash, this node could vote again in the same
                // epoch.
                Action::Send { message, .. } if !is_saved && message.body == Body::Vote => {}
                Action::Send { links, mut message } => {
                    // Like a vote, a confirmation or an answer about a move must survive a crash.
                    if self.is_file_outdated
                        && let Body::Heartbeat { extensions, .. } = &mut Arc::make_mut(&mut message).body
                    {
                        extensions.confirmation = None;
                        extensions.move_answers.clear();
                        extensions.voting.iter_mut().for_each(|voting| voting.is_stored = false);
                    }
                    link(LinkTask::Send { links, message });
                }
                Action::Connect { link: id, address, hostname } => {
                    link(LinkTask::Connect { link: id, address, hostname })
                }
                Action::Disconnect(id) => link(LinkTask::Disconnect(id)),
                Action::ForceFailover(replica) => link(LinkTask::ForceFailover(replica)),
                Action::Deliver { channel, message, is_sharded } => {
                    let published = Published { channel: &channel, message: &message, is_sharded };
                    engine.deliver_published(&published, &mut PendingWakes::default());
                }
                Action::ReplicaAnswered => engine.replication.replicas.wake_waiting_clients(),
                Action::RequestAcks => engine.feeds.replication_stream.request_acks(),
                Action::StartFullSyncs => engine.start_full_syncs_now(),
                Action::Move { name, phase, task } => {
                    let task = self.run_move_task(engine, name, phase, task);
                    if let Some(Err(error)) = task.map(|task| driver.start(task)) {
                        let event = MoveEvent::Broken(format!("A task cannot start: {error}"));
                        role(RoleTask::ReportMove { name, event });
                    }
                }
                Action::UpdateTopology => role(RoleTask::ApplyTopology),
                Action::DropKeys(slots) => role(RoleTask::DropKeys(slots)),
                Action::CheckExports(slots) => role(RoleTask::CheckExports(slots)),
                Action::Strays(task) => role(RoleTask::Start(KeyJob::Strays(task))),
                Action::Follow { address, origin } => role(RoleTask::Follow { address, origin }),
                Action::BecomePrimary => role(RoleTask::BecomePrimary),
                Action::PauseWrites { until_ms } => role(RoleTask::PauseWrites { until_ms }),
                Action::ResumeWrites => role(RoleTask::ResumeWrites),
            }
        }
    }

    /// Stores the present text of nodes.conf. Returns false if that fails.
    fn save(&mut self, engine: &Engine, driver: &dyn ClusterDriver, write: ConfigWrite) -> bool {
        let saved = driver.save_config(engine.cluster.read(|state| state.config_text()).unwrap_or_default(), write);
        if let Err(error) = &saved {
            tracing::error!("Can't write the cluster configuration: {error}. This node may be unable to vote.");
            engine.cluster.read(ClusterState::on_save_failed);
        }
        if write != ConfigWrite::Append || saved.is_err() {
            self.is_file_outdated = saved.is_err();
        }
        saved.is_ok()
    }

    /// Does a task of an atomic move, or returns the task for the driver.
    fn run_move_task(&mut self, engine: &Engine, name: MoveName, phase: Phase, task: MoveTask) -> Option<Task> {
        let import = engine.cluster.imports.find(name);
        // If the export has ended, it has reported why.
        let order = |order| _ = self.exports.get(&name).map(|export| export.orders.send(order));
        match task {
            MoveTask::Export { address, establish } => {
                let ((sender, orders), is_closed) = (mpsc::channel(), Arc::<AtomicBool>::default());
                self.exports.insert(name, ExportHandle { orders: sender, is_closed: is_closed.clone() });
                return Some(Task::Move(name, MoveJob::Export(Export { address, establish, orders, is_closed })));
            }
            MoveTask::Request { address, slots, target } => {
                let command = migrate_words(&slots, target.as_str());
                return Some(Task::Move(name, MoveJob::Request { address, command }));
            }
            MoveTask::SyncLog => return Some(Task::Move(name, MoveJob::SyncLog(phase))),
            MoveTask::RemoveKeys(slots) => {
                return Some(Task::Role(RoleTask::Start(KeyJob::Remove(Removal { name, phase, slots }))));
            }
            MoveTask::Drain => order(ExportOrder::Drain),
            MoveTask::Accept => import.iter().for_each(|import| import.accept()),
            MoveTask::Send(Signal::FailoverGranted) if self.is_file_outdated => {}
            MoveTask::Send(signal) => match import {
                Some(import) => import.send(signal, engine),
                None => order(ExportOrder::Send(signal)),
            },
            MoveTask::Close { failure } => match import {
                Some(import) => import.close(failure),
                None => drop(self.exports.remove(&name)),
            },
        }
        None
    }
}

impl Engine {
    /// Sends a message of another node to the subscribers on this node.
    pub fn deliver_published(&self, published: &Published<'_>, wakes: &mut PendingWakes) {
        if let Some(name) = relay::fence_name(published) {
            return self.cluster.fences.on_arrival(name);
        }
        let (kind, channel, audience) = relay::unwrap(published);
        self.pubsub.publish_to(audience, kind, channel, published.message, wakes);
    }
}

/// A driver without a disk and without other nodes.
#[cfg(test)]
pub struct NoDriver;

#[cfg(test)]
impl ClusterDriver for NoDriver {
    fn save_config(&self, _: String, _: ConfigWrite) -> io::Result<()> {
        Ok(())
    }

    fn start(&self, _: Task) -> io::Result<()> {
        Ok(())
    }

    fn wake(&self, _: Wake) {}
}

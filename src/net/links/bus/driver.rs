//! Passes the tasks of the cluster to the threads of this server, and writes nodes.conf.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;

use crate::base::supervisor;
use crate::engine::Engine;
use crate::engine::cluster::actions::{ClusterDriver, ConfigWrite, LinkTask, Task};
use crate::engine::cluster::bus_outbox::Wake;
use crate::engine::cluster::role::{KeyJob, Removal, RoleRunner, RoleTask};
use crate::net::links::moves::{Mover, strays};
use crate::persistence::cluster_config::ClusterConfigFile;

/// Time between two checks if a migration has ended.
const MIGRATION_POLL: Duration = Duration::from_millis(5);

pub struct BusDriver {
    file: Mutex<ClusterConfigFile>,
    links: UnboundedSender<LinkTask>,
    role: Sender<RoleTask>,
    mover: Arc<Mover>,
}

impl BusDriver {
    /// Starts the threads "cluster-role" and "slot-removal".
    pub fn new(
        engine: &Arc<Engine>,
        file: ClusterConfigFile,
        links: UnboundedSender<LinkTask>,
        mover: Arc<Mover>,
    ) -> io::Result<BusDriver> {
        let ((role, tasks), (removals, waiting)) = (mpsc::channel(), mpsc::channel::<Removal>());
        let (for_removals, for_role, role_mover) = (engine.clone(), engine.clone(), mover.clone());
        spawn("slot-removal", move || waiting.iter().for_each(|removal| removal.run(&for_removals)))?;
        spawn("cluster-role", move || run_role_tasks(&for_role, &tasks, &removals, &role_mover))?;
        Ok(BusDriver { file: Mutex::new(file), links, role, mover })
    }
}

fn spawn(name: &str, work: impl FnMut() + Send + 'static) -> io::Result<()> {
    std::thread::Builder::new().name(name.into()).spawn(move || supervisor::restart_on_panic(work)).map(drop)
}

fn run_role_tasks(engine: &Arc<Engine>, tasks: &Receiver<RoleTask>, removals: &Sender<Removal>, mover: &Mover) {
    let mut runner = RoleRunner::default();
    loop {
        match tasks.recv_timeout(if runner.is_pausing() { MIGRATION_POLL } else { Duration::MAX }) {
            Ok(task) => match runner.run(engine, task) {
                Some(KeyJob::Remove(removal)) => drop(removals.send(removal)),
                Some(KeyJob::Strays(task)) => strays::start(engine, mover.service(), task),
                None => {}
            },
            Err(RecvTimeoutError::Timeout) => runner.report_pause(engine),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

impl ClusterDriver for BusDriver {
    fn save_config(&self, text: String, write: ConfigWrite) -> io::Result<()> {
        match write {
            ConfigWrite::Append => self.file.lock().append(&text, false),
            ConfigWrite::AppendAndSync => self.file.lock().append(&text, true),
            ConfigWrite::Replace => self.file.lock().replace(text),
        }
    }

    fn start(&self, task: Task) -> io::Result<()> {
        // The threads run until the process ends, so these channels are never closed.
        match task {
            Task::Link(task) => drop(self.links.send(task)),
            Task::Role(task) => drop(self.role.send(task)),
            Task::Move(name, job) => return self.mover.start(name, job),
        }
        Ok(())
    }

    fn wake(&self, wake: Wake) {
        let links = self.links.clone();
        let send = move || drop(links.send(LinkTask::SendPublished));
        match (wake, Handle::try_current()) {
            // The worker runs this task after its connections that are ready. So they share one system call.
            (Wake::AfterRequests, Ok(worker)) => drop(worker.spawn(async move { send() })),
            (Wake::AfterRequests, Err(_)) | (Wake::Now, _) => send(),
        }
    }
}

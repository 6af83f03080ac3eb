//! The process of a node: a [`Server`] with a driver for its cluster state. The world takes the tasks of this driver.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};

use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::jobs;
use crate::cluster::moves::MoveName;
use crate::cluster::node::NodeAddress;
use crate::cluster::{ClusterState, Input};
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::clients::ClientKind;
use crate::engine::cluster::actions::{ClusterDriver, ConfigWrite, MoveJob, Task};
use crate::engine::cluster::bus_outbox::Wake;
use crate::engine::cluster::cluster_settings;
use crate::engine::cluster::migration::{MigrateJob, MigrateRequest, MigrateResult, MigrateTransport};
use crate::engine::cluster::role::{KeyJob, Removal, RoleRunner, RoleTask};
use crate::persistence::simulation::host::Host;
use crate::server::cron::replication_cron;
use crate::simulation::primary_link;
use crate::simulation::server::Server;

/// Number of ticks between two syncs of the log. A power failure can lose the writes of this time.
const SYNC_TICKS: u64 = 50;
const TICKS_PER_SECOND: u64 = 10;

/// The file nodes.conf.
#[derive(Clone, Default)]
pub struct ConfigFile {
    pub text: String,
    /// The text that is certainly on the disk.
    pub synced_text: String,
}

struct Driver {
    file: Arc<Mutex<ConfigFile>>,
    tasks: Sender<Task>,
}

impl ClusterDriver for Driver {
    fn save_config(&self, text: String, write: ConfigWrite) -> io::Result<()> {
        let mut file = self.file.lock();
        if write != ConfigWrite::Append {
            file.synced_text.clone_from(&text);
        }
        file.text = text;
        Ok(())
    }

    fn start(&self, task: Task) -> io::Result<()> {
        // The channel closes when the process ends.
        let _ = self.tasks.send(task);
        Ok(())
    }

    fn wake(&self, _: Wake) {
        unimplemented!("the simulated bus carries no published messages");
    }
}

struct Migrations(UnboundedSender<MigrateJob>);

impl MigrateTransport for Migrations {
    fn send_in_background(&self, job: MigrateJob) {
        assert!(self.0.send(job).is_ok(), "the process runs");
    }

    fn send_blocking(&self, _: &MigrateRequest) -> MigrateResult {
        unimplemented!("MIGRATE in a transaction or a script would block the only thread");
    }

    fn idle_connections(&self) -> usize {
        0
    }

    fn close_idle(&self) {}
}

pub struct Node {
    pub server: Server,
    pub file: Arc<Mutex<ConfigFile>>,
    pub tasks: Receiver<Task>,
    role: RefCell<RoleRunner>,
    removals: UnboundedSender<Removal>,
    tick_count: u64,
}

impl Node {
    /// Starts a node with the files of `host`. `seed` makes the random choices of its cluster state.
    pub fn start(host: &Rc<Host>, config: Config, file: ConfigFile, seed: u64) -> Node {
        let settings = cluster_settings(&config);
        let state = match file.text.is_empty() {
            true => ClusterState::new(settings, seed),
            false => ClusterState::from_config_text(&file.text, settings, seed).expect("its own file is valid"),
        };
        let (file, (sender, tasks)) = (Arc::new(Mutex::new(file)), mpsc::channel());
        let driver = Box::new(Driver { file: file.clone(), tasks: sender });
        let server = Server::start(host, config, |engine| engine.join_cluster(state, driver));
        host.enter(|| server.engine().report_loaded_data());

        let ((removals, waiting_removals), (migrations, waiting_migrations)) =
            (unbounded_channel(), unbounded_channel());
        server.engine().migrate_transport.get_or_init(|| Box::new(Migrations(migrations)));
        server.spawn(|state| jobs::remove_keys(state, waiting_removals));
        server.spawn(|state| jobs::migrate(state, waiting_migrations));
        server.spawn(primary_link::keep_link);
        server.spawn(async |state| state.engine.withdraw_replicas(|| state.sleep(1)).await);
        Node { server, file, tasks, role: RefCell::default(), removals, tick_count: 0 }
    }

    pub fn engine(&self) -> &Engine {
        self.server.engine()
    }

    /// Runs `work` with the disks and the clock of the machine.
    pub fn enter<R>(&self, work: impl FnOnce(&Engine) -> R) -> R {
        self.server.state.host.enter(|| work(self.engine()))
    }

    /// Does the work of the timers of the server, which run ten times a second.
    pub fn tick(&mut self) {
        self.tick_count += 1;
        self.enter(|engine| {
            replication_cron(engine, &engine.config.load());
            engine.report_acknowledgements();
            engine.step_cluster(Input::Tick);
            if self.role.borrow().is_pausing() {
                self.role.borrow_mut().report_pause(engine);
            }
            // The timers of connections do not wake their tasks in a simulation.
            let is_new_second = self.tick_count.is_multiple_of(TICKS_PER_SECOND);
            let clients = engine.clients.all().into_iter();
            clients
                .filter(|client| is_new_second || client.kind() == ClientKind::Normal)
                .for_each(|client| client.wake());
        });
        if self.tick_count.is_multiple_of(SYNC_TICKS) {
            self.server.sync_log();
            self.server.cool_values();
        }
    }

    pub fn run_role_task(&self, task: RoleTask) {
        match self.enter(|engine| self.role.borrow_mut().run(engine, task)) {
            Some(KeyJob::Remove(removal)) => self.removals.send(removal).expect("the process runs"),
            Some(KeyJob::Strays(task)) => self.server.spawn(|state| jobs::handle_strays(state, task)),
            None => {}
        }
    }

    pub fn start_move_job(&self, name: MoveName, job: MoveJob) {
        self.server.spawn(move |state| jobs::run_move_job(state, name, job));
    }

    pub fn force_failover(&self, replica: NodeAddress) {
        self.server.spawn(|state| jobs::force_failover(state, replica));
    }
}

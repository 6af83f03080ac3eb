//! The cluster bus: the connections between the nodes of a cluster.
//!
//! ```text
//! thread "cluster-bus"    listener, connections, timer --inputs--> Engine::step_cluster --actions--> `driver`
//! worker threads          CLUSTER commands ------------> Engine::administer_cluster ------------------^
//!
//! actions:  nodes.conf            written at once, before the messages that follow
//!           messages              sent by the thread "cluster-bus"
//!           new role, new owners  applied by the thread "cluster-role", because this waits for running commands
//!
//! PUBLISH --> `engine/cluster/bus_outbox.rs` --> `send_queue` --> another node: `reader` --> its subscribers
//! ```

mod connections;
mod driver;
mod hand_over;
mod link_state;
mod reader;
mod send_queue;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::mpsc;

use self::connections::Links;
use self::driver::BusDriver;
pub use self::hand_over::hand_over;
use super::shard_links::PooledLinks;
use crate::base::{random, supervisor};
use crate::cluster::{ClusterState, Input};
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::cluster::actions::LinkTask;
use crate::engine::cluster::{BUS_PORT_OFFSET, bus_port, cluster_settings, main_port};
use crate::net::links::moves::Mover;
use crate::net::listener::bind_address;
use crate::persistence::cluster_config::ClusterConfigFile;
use crate::persistence::log_directory::LogDirectory;
use crate::persistence::service::PersistenceService;

const TICK: Duration = Duration::from_millis(100);
const WITHDRAWAL_POLL: Duration = Duration::from_millis(1);
/// Time that a restarted primary without a log waits for a replica to take over. Long enough for two elections.
const TAKEOVER_TIME: Duration = Duration::from_secs(3);

/// The parts of the bus that wait for [`start`].
pub struct PreparedBus {
    tasks: mpsc::UnboundedReceiver<LinkTask>,
    mover: Arc<Mover>,
}

/// Reads nodes.conf and turns cluster mode on. The node does not talk to others before [`start`].
pub fn prepare(engine: &Arc<Engine>, config: &Config) -> Result<PreparedBus, String> {
    if config.cluster_port == 0 && main_port(config) > u16::MAX - BUS_PORT_OFFSET {
        return Err(format!(
            "The port {} is too high for a cluster: the bus needs this port plus {BUS_PORT_OFFSET}. Set cluster-port.",
            main_port(config)
        ));
    }
    let (file, text) = ClusterConfigFile::open(config.cluster_config_file.as_path())?;
    let (settings, seed) = (cluster_settings(config), random::entropy_u64());
    let state = match text.is_empty() {
        true => ClusterState::new(settings, seed),
        false => ClusterState::from_config_text(&text, settings, seed)
            .map_err(|reason| format!("{}: {reason}", config.cluster_config_file))?,
    };
    wait_for_takeover(&state, config);
    // Only checks that the port is free. It stays closed while the data set is loaded, so that a replica can take over.
    listen(config)?;
    let id = state.myself().id;
    let (tasks, received) = mpsc::unbounded_channel();
    let mover = Arc::new(Mover::new(engine.clone()));
    let driver = BusDriver::new(engine, file, tasks, mover.clone());
    let driver = driver.map_err(|error| format!("Can't start a thread for the cluster: {error}"))?;
    engine.indexes.shards.links.get_or_init(|| Box::new(PooledLinks::new(engine)));
    engine.join_cluster(state, Box::new(driver));
    tracing::info!("This node of the cluster has the id {id}. Its bus listens on port {}.", bus_port(config));
    Ok(PreparedBus { tasks: received, mover })
}

fn listen(config: &Config) -> Result<Vec<std::net::TcpListener>, String> {
    let port = bus_port(config);
    let mut listeners = Vec::new();
    for entry in &config.bind {
        let (is_optional, address) = entry.strip_prefix('-').map_or((false, entry.as_str()), |address| (true, address));
        match bind_address(address, port, config.tcp_backlog) {
            Ok(listener) => listeners.push(listener),
            Err(_) if is_optional => {}
            Err(error) => return Err(format!("Can't listen on the bus port {address}:{port}: {error}")),
        }
    }
    Ok(listeners)
}

/// Delays the start if this node is a primary without a log, so that a replica can take over. Such a primary restarts
/// with old or no data, and a full sync would overwrite the replica's newer data.
fn wait_for_takeover(state: &ClusterState, config: &Config) {
    let has_log = config.appendonly && LogDirectory::in_data_directory(Path::new(".")).exists();
    if !has_log && state.has_slots_or_imports() && state.replicas_of(state.my_key()).next().is_some() {
        tracing::warn!("This primary has no log. It waits {TAKEOVER_TIME:?}, so that a replica can take over.");
        std::thread::sleep(TAKEOVER_TIME);
    }
}

/// Starts the thread of the bus. The data set must be loaded.
pub fn start(engine: &Arc<Engine>, bus: PreparedBus, service: Arc<PersistenceService>) -> Result<(), String> {
    let PreparedBus { tasks, mover } = bus;
    mover.set_service(service);
    engine.report_loaded_data();
    let (engine, listeners) = (engine.clone(), listen(&engine.config.load())?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build();
    let runtime = runtime.map_err(|error| format!("Can't start the cluster bus: {error}"))?;
    let mut state = Some((listeners, tasks));
    let work = move || {
        let Some((listeners, tasks)) = state.take() else {
            // This is a restart after a panic, and the sockets are lost. End the process, so that a replica replaces
            // this node.
            tracing::error!("The cluster bus has stopped.");
            std::process::abort()
        };
        let local = tokio::task::LocalSet::new();
        local.block_on(&runtime, run(engine.clone(), listeners, tasks));
    };
    std::thread::Builder::new()
        .name("cluster-bus".into())
        .spawn(move || supervisor::restart_on_panic(work))
        .map_err(|error| format!("Can't start the cluster bus: {error}"))?;
    Ok(())
}

async fn run(engine: Arc<Engine>, listeners: Vec<std::net::TcpListener>, mut tasks: mpsc::UnboundedReceiver<LinkTask>) {
    let links = Links::new(engine.clone());
    let primary = engine.clone();
    tokio::task::spawn_local(async move { primary.withdraw_replicas(|| tokio::time::sleep(WITHDRAWAL_POLL)).await });
    for listener in listeners {
        let Ok(listener) = TcpListener::from_std(listener) else { continue };
        tokio::task::spawn_local(links.clone().accept(listener));
    }
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                while engine.must_silence_bus() {
                    std::thread::sleep(TICK);
                }
                engine.report_acknowledgements();
                engine.step_cluster(Input::Tick);
                links.tick();
            }
            Some(task) = tasks.recv() => {
                links.run(task);
                // Take all waiting tasks. Otherwise the readers could add tasks faster than this loop takes them.
                (0..tasks.len()).map_while(|_| tasks.try_recv().ok()).for_each(|task| links.run(task));
            }
        }
    }
}

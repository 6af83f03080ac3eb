//! Does the tasks of atomic moves. `cluster::moves` decides them.
//!
//! ```text
//! source: thread "slot-export" writes the keys and their changes --> target: a worker runs them (`engine/cluster/slot_imports.rs`)
//!         thread "slot-signals" reads the signals of the target <---
//! ```
//! [`Mover::run`] is called by the thread that changed the cluster state, so it never waits.

mod export;
pub(super) mod removal;
pub(super) mod strays;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use parking_lot::Mutex;

use self::export::{ExportHandle, Order};
use super::peer;
use crate::base::slot_set::SlotSet;
use crate::cluster::NodeId;
use crate::cluster::moves::protocol::migrate_words;
use crate::cluster::moves::{MoveEvent, MoveName, MoveTask, Phase};
use crate::cluster::node::NodeAddress;
use crate::engine::Engine;
use crate::persistence::service::PersistenceService;
use crate::resp::write_command;

/// Time between two checks if the log is on the disk, in case the log was replaced.
const SYNC_POLL: Duration = Duration::from_millis(100);

pub struct Mover {
    engine: Arc<Engine>,
    /// Set when the data set is loaded.
    service: OnceLock<Arc<PersistenceService>>,
    exports: Mutex<BTreeMap<MoveName, ExportHandle>>,
}

impl Mover {
    pub fn new(engine: Arc<Engine>) -> Mover {
        Mover { engine, service: OnceLock::new(), exports: Mutex::default() }
    }

    pub fn set_service(&self, service: Arc<PersistenceService>) {
        assert!(self.service.set(service).is_ok(), "a server starts once");
    }

    pub fn service(&self) -> Arc<PersistenceService> {
        self.service.get().expect("the bus starts after the data set is loaded").clone()
    }

    /// Starts a task. Fails if no thread can be started for it. [`MoveTask::RemoveKeys`] is no task of the mover.
    pub fn run(&self, name: MoveName, phase: Phase, task: MoveTask) -> io::Result<()> {
        let engine = &self.engine;
        match task {
            MoveTask::Export { address, establish } => {
                let service = self.service.get().ok_or_else(|| io::Error::other("the server is starting"))?.clone();
                let (handle, export) = export::prepare(engine.clone(), service, address, establish);
                self.exports.lock().insert(name, handle);
                return spawn("slot-export", engine, name, move |_| export.run().map(|()| None));
            }
            MoveTask::Request { address, slots, target } => {
                let work = move |engine: &Engine| request(engine, &address, &slots, target).map(|()| None);
                return spawn("slot-request", engine, name, work);
            }
            MoveTask::SyncLog => {
                return spawn("slot-sync", engine, name, move |engine| sync_log(engine).map(|()| Some(phase)));
            }
            MoveTask::Drain => self.order(name, Order::Drain),
            MoveTask::Accept => engine.cluster.imports.find(name).iter().for_each(|import| import.accept()),
            MoveTask::Send(signal) => match engine.cluster.imports.find(name) {
                Some(import) => import.send(signal, engine),
                None => self.order(name, Order::Send(signal)),
            },
            MoveTask::Close { failure } => match engine.cluster.imports.find(name) {
                Some(import) => import.close(failure),
                None => drop(self.exports.lock().remove(&name)),
            },
            MoveTask::RemoveKeys(_) => unreachable!("the thread slot-removal removes keys"),
        }
        Ok(())
    }

    fn order(&self, name: MoveName, order: Order) {
        self.exports.lock().get(&name).iter().for_each(|export| export.order(order));
    }
}

/// Runs `work` on a new thread. Reports its error, or the phase that it returns as done.
fn spawn(
    thread_name: &str,
    engine: &Arc<Engine>,
    name: MoveName,
    work: impl FnOnce(&Engine) -> io::Result<Option<Phase>> + Send + 'static,
) -> io::Result<()> {
    let engine = engine.clone();
    let run = move || {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| work(&engine)));
        match outcome.unwrap_or_else(|_| Err(io::Error::other("A thread has panicked"))) {
            Ok(None) => {}
            Ok(Some(phase)) => engine.report_move_event(name, MoveEvent::Done(phase)),
            Err(error) => engine.report_move_event(name, MoveEvent::Broken(error.to_string())),
        }
    };
    std::thread::Builder::new().name(thread_name.into()).spawn(run).map(drop)
}

/// Asks the owner of the slots to move them to `target`.
fn request(engine: &Engine, address: &NodeAddress, slots: &SlotSet, target: NodeId) -> io::Result<()> {
    let mut command = Vec::new();
    write_command(&mut command, &migrate_words(slots, target.as_str()));
    peer::connect(engine, address, &command).map(drop)
}

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Returns when all earlier changes are on the disk.
fn sync_log(engine: &Engine) -> io::Result<()> {
    let generation = engine.effect_sink_generation();
    let Some(log) = engine.effect_sink() else { return Ok(()) };
    let (ticket, waker) = (log.ticket(), Waker::from(Arc::new(ThreadWaker(std::thread::current()))));
    while !log.is_durable(ticket) {
        if log.has_failed() || engine.effect_sink_generation() != generation {
            return Err(io::Error::other("The log of the target cannot be written"));
        }
        log.wake_when_durable(ticket, &waker);
        std::thread::park_timeout(SYNC_POLL);
    }
    Ok(())
}

//! Runs the jobs of atomic moves. `cluster::moves` decides them.
//!
//! ```text
//! source: thread "slot-export" writes the keys and their changes --> target: a worker runs them (`engine/cluster/slot_imports.rs`)
//!         thread "slot-signals" reads the signals of the target <---
//! ```
//! [`Mover::start`] is called by the thread that changed the cluster state, so it never waits.

mod export;
pub(super) mod strays;

use std::io;
use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use super::peer;
use crate::cluster::moves::{MoveEvent, MoveName, Phase};
use crate::cluster::node::NodeAddress;
use crate::engine::Engine;
use crate::engine::cluster::actions::MoveJob;
use crate::persistence::service::PersistenceService;
use crate::resp::encode_command;

/// Time between two checks if the log is on the disk, in case the log was replaced.
const SYNC_POLL: Duration = Duration::from_millis(100);

pub struct Mover {
    engine: Arc<Engine>,
    /// Set when the data set is loaded.
    service: OnceLock<Arc<PersistenceService>>,
}

impl Mover {
    pub fn new(engine: Arc<Engine>) -> Mover {
        Mover { engine, service: OnceLock::new() }
    }

    pub fn set_service(&self, service: Arc<PersistenceService>) {
        assert!(self.service.set(service).is_ok(), "a server starts once");
    }

    pub fn service(&self) -> Arc<PersistenceService> {
        self.service.get().expect("the bus starts after the data set is loaded").clone()
    }

    /// Starts a job. Fails if no thread can be started for it.
    pub fn start(&self, name: MoveName, job: MoveJob) -> io::Result<()> {
        let engine = &self.engine;
        match job {
            MoveJob::Export(export) => {
                let service = self.service.get().ok_or_else(|| io::Error::other("the server is starting"))?.clone();
                spawn("slot-export", engine, name, move |engine| export::run(engine, &service, &export).map(|()| None))
            }
            MoveJob::Request { address, command } => {
                spawn("slot-request", engine, name, move |engine| request(engine, &address, &command).map(|()| None))
            }
            MoveJob::SyncLog(phase) => {
                spawn("slot-sync", engine, name, move |engine| sync_log(engine).map(|()| Some(phase)))
            }
        }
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

/// Asks the owner of the slots to move them to this node.
fn request(engine: &Engine, address: &NodeAddress, words: &[String]) -> io::Result<()> {
    peer::begin_move(engine, address, &encode_command(words)).map(drop)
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

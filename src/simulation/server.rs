//! One process of a server: the real engine, log and connections, without listeners and without worker threads.
//!
//! All workers share one runtime, which runs only in [`Server::run`]. Each poll of a task is an event of the host. After
//! a crash, no task runs, and the bytes that the last poll has sent are lost.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use socket2::SockRef;
use tokio::io::BufReader;
use tokio::runtime::{Builder, LocalRuntime};

use super::network::{Dial, Endpoint, HOST, Purpose};
use super::observation::Observation;
use super::primary_link::{self, LinkReport};
use crate::base::clock;
use crate::base::hash::KeyHasher;
use crate::base::interruption::{self, Plan};
use crate::config::{Config, LiveConfig};
use crate::engine::clients::mailbox::Message;
use crate::engine::clients::{ClientHandle, Peer};
use crate::engine::memory::cooling::Cooler;
use crate::engine::memory::expiry::{self, ExpiryCycle};
use crate::engine::shutdown::ShutdownKind;
use crate::engine::{Engine, Session, Worker};
use crate::execution::{CommandLookup, Executor, RequestBatch, registry};
use crate::log::checkpoint::{JournalSource, NoPacer};
use crate::net::barrier::{Barrier, Lane};
use crate::net::connection::{Connection, ConnectionTask};
use crate::net::socket::{AcceptedSocket, ClientSocket};
use crate::net::worker::WorkerShared;
use crate::persistence::PersistenceService;
use crate::persistence::simulation::host::Host;
use crate::persistence::simulation::run_full_sync;
use crate::tls::{BlockingStream, Stream};

const WORKERS: usize = 2;
/// The runtime is idle after this many turns without a poll. The first turn may only detect new input.
const IDLE_TURNS: usize = 2;

/// Size of the send buffer for another node of a cluster. A single large value can fill it.
const NODE_BUFFER_BYTES: usize = 8 << 10;

/// A connection that a server has opened.
pub type Socket = BufReader<tokio::net::UnixStream>;

/// Wakes a task, and notes that its server has work.
struct TaskWaker(Waker, Arc<AtomicBool>);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.store(true, Ordering::Relaxed);
        self.0.wake_by_ref();
    }
}

/// Returns a socket as a TCP socket, because only these can become ack sockets. Setting an option of TCP fails.
pub fn as_tcp(socket: UnixStream) -> BlockingStream {
    Stream::plain(OwnedFd::from(socket).into())
}

pub struct Server {
    runtime: LocalRuntime,
    pub state: Rc<ServerState>,
    interruption: Cell<Option<Plan>>,
}

/// The parts of a server that its tasks use.
pub struct ServerState {
    pub host: Rc<Host>,
    pub engine: Arc<Engine>,
    pub service: Arc<PersistenceService>,
    pub link_report: RefCell<LinkReport>,
    /// The new connections to other servers. The simulation takes them.
    pub dials: RefCell<Vec<Dial>>,
    /// The tasks that sleep, by the end of their sleep.
    alarms: RefCell<BTreeMap<u64, Vec<Waker>>>,
    /// True if a task was woken or has got input since the last run.
    is_woken: Arc<AtomicBool>,
    /// The state of the server directly after an interruption. The simulation takes it.
    pub after_interruption: Cell<Option<Observation>>,
    lookup: Arc<CommandLookup>,
    /// True while the server runs an attempt to sync.
    is_connecting: Cell<bool>,
    workers: Vec<Rc<RefCell<WorkerShared>>>,
    endpoints: RefCell<Vec<Endpoint>>,
    poll_count: Cell<u64>,
    /// The panic of a task. The runtime would hide it.
    panic: Cell<Option<Box<dyn Any + Send>>>,
}

/// Returns true if the simulated servers make each value cold as early as possible.
pub fn has_tiering() -> bool {
    std::env::var_os("CAIRN_TEST_TIERING").is_some()
}

impl Server {
    /// Starts a server with the data directory of `host`. `prepare` runs before the data set is loaded.
    pub fn start(host: &Rc<Host>, mut config: Config, prepare: impl FnOnce(&Engine)) -> Server {
        if config.appendonly && config.maxmemory == 0 && has_tiering() {
            (config.tiering, config.tiering_eager, config.maxmemory) = (true, true, 1 << 36);
        }
        let primary = config.replicaof.clone();
        let hasher = KeyHasher::from_seed(u64::from(config.port), 2);
        let engine = Arc::new(Engine::new(LiveConfig::new(config, None), WORKERS, registry::count(), hasher));
        if let Some(primary) = primary {
            let _exclusive_guard = engine.global_lock.lock_exclusive();
            engine.become_replica_of(primary.into());
        }
        prepare(&engine);
        engine.run_no_index_jobs();
        engine.persistence.begin_loading(0);
        let loaded = host.enter(|| PersistenceService::load(&engine, host.path()));
        let service = loaded.unwrap_or_else(|reason| panic!("the start is refused: {reason}"));
        let lookup = Arc::new(CommandLookup::with_default_names());
        let barrier = || Rc::new(Barrier::new(Arc::new([Lane::default()]), 0));
        let executor = |index| Executor::new(Worker::new(engine.clone(), index), lookup.clone());
        let state = ServerState {
            host: host.clone(),
            workers: (0..WORKERS)
                .map(|index| Rc::new(RefCell::new(WorkerShared::new(executor(index), barrier()))))
                .collect(),
            engine,
            service,
            link_report: RefCell::default(),
            dials: RefCell::default(),
            alarms: RefCell::default(),
            is_woken: Arc::default(),
            after_interruption: Cell::new(None),
            lookup,
            is_connecting: Cell::new(false),
            endpoints: RefCell::default(),
            poll_count: Cell::new(0),
            panic: Cell::new(None),
        };
        let runtime = Builder::new_current_thread().enable_io().enable_time().build_local(Default::default());
        Server { runtime: runtime.expect("a runtime"), state: Rc::new(state), interruption: Cell::new(None) }
    }

    pub fn engine(&self) -> &Engine {
        &self.state.engine
    }

    /// Runs the tasks and writes the full syncs, until all of them wait for input.
    pub fn run(&self) {
        let ServerState { host, engine, poll_count, panic, .. } = &*self.state;
        while let Some(alarm) =
            self.state.alarms.borrow_mut().first_entry().filter(|it| *it.key() <= clock::steady_ms())
        {
            alarm.remove().into_iter().for_each(Waker::wake);
        }
        let work = async {
            let mut idle_turns = 0;
            while idle_turns < IDLE_TURNS && host.last_crash().is_none() {
                let before = poll_count.get();
                tokio::task::yield_now().await;
                idle_turns = if poll_count.get() == before { idle_turns + 1 } else { 0 };
                while let Some(full_sync) = engine.replication.replicas.full_syncs.take_due(clock::steady_ms()) {
                    run_full_sync(engine, &full_sync, &mut NoPacer);
                    idle_turns = 0;
                }
            }
        };
        self.run_interruptible(|| self.runtime.block_on(work));
        if let Some(panic) = panic.take() {
            panic::resume_unwind(panic);
        }
        self.state.is_woken.store(false, Ordering::Relaxed);
        self.state.collect_output();
    }

    /// Returns true if [`Server::run`] can make progress. Input counts only after [`Server::notice_input`].
    pub fn has_work(&self) -> bool {
        self.state.is_woken.load(Ordering::Relaxed)
            || self.next_alarm_ms().is_some_and(|at_ms| at_ms <= clock::steady_ms())
    }

    pub fn notice_input(&self) {
        self.state.is_woken.store(true, Ordering::Relaxed);
    }

    /// Returns the time at which the next [`ServerState::sleep`] ends.
    pub fn next_alarm_ms(&self) -> Option<u64> {
        self.state.alarms.borrow().keys().next().copied()
    }

    /// Starts a task. It runs in the next [`Server::run`].
    pub fn spawn<F: Future<Output = ()> + 'static>(&self, task: impl FnOnce(Rc<ServerState>) -> F) {
        let _entered = self.runtime.enter();
        self.state.spawn(task(self.state.clone()));
    }

    /// Accepts a connection. Returns its other end and its client id.
    pub fn accept(&self) -> (Endpoint, u64) {
        self.accept_as(AcceptedSocket::Unix)
    }

    /// Accepts a connection of another node of the cluster. Returns its other end.
    pub fn accept_node(&self) -> Endpoint {
        let convert = |socket: UnixStream| {
            SockRef::from(&socket).set_send_buffer_size(NODE_BUFFER_BYTES).expect("a socket");
            AcceptedSocket::Tcp(as_tcp(socket))
        };
        self.accept_as(convert).0
    }

    fn accept_as(&self, convert: fn(UnixStream) -> AcceptedSocket) -> (Endpoint, u64) {
        let (state, _entered) = (&self.state, self.runtime.enter());
        let (endpoint, socket) = state.new_socket();
        let handle = state.new_handle(&socket);
        let id = handle.id;
        state.serve(convert(socket), handle, |socket, handle, worker| {
            Connection::new(socket, handle, worker, &state.engine.users, None)
        });
        (endpoint, id)
    }

    /// Begins an attempt to sync, if this server is a replica without a link.
    pub fn connect(&self) {
        let (state, _entered) = (self.state.clone(), self.runtime.enter());
        if state.engine.is_replica() && !self.has_link() && !state.is_connecting.replace(true) {
            self.state.spawn(async move {
                primary_link::attempt(&state).await;
                state.is_connecting.set(false);
            });
        }
    }

    pub fn has_link(&self) -> bool {
        self.engine().replication.role.link().is_some()
    }

    pub fn is_paused(&self) -> bool {
        self.engine().pause.current().is_some()
    }

    pub fn is_failing_over(&self) -> bool {
        !self.engine().replication.failover.is_idle()
    }

    /// Does the periodic work of replication: a replica acknowledges, and a primary sends PING or continues a FAILOVER.
    pub fn tick(&self) {
        let engine = self.engine();
        if engine.is_replica() {
            self.state.acknowledge();
        } else if self.is_paused() {
            engine.advance_failover();
        } else {
            engine.feeds.replication_stream.append_control(&[b"PING"]);
        }
    }

    /// Does the work that waits for a timer.
    pub fn notice_time(&self) {
        let ServerState { host, engine, workers, .. } = &*self.state;
        host.enter(|| workers.iter().for_each(|worker| worker.borrow_mut().executor.retry_unserved_keys()));
        engine.clients.all().iter().for_each(|client| client.wake());
    }

    /// Removes expired keys, as the background thread does.
    pub fn expire(&self) {
        self.run_interruptible(|| {
            ExpiryCycle::default().run(self.engine(), ExpiryCycle::NO_LIMIT_US);
            expiry::expire_local_keys(self.engine());
        });
    }

    fn run_interruptible(&self, work: impl FnOnce()) {
        self.state.host.enter(|| interruption::during(&self.interruption, work));
    }

    /// Runs a command as if on another thread, when the server has taken the global lock `locks` times and is about to
    /// take it again. The server may refuse the command.
    pub fn plan_interruption(&self, locks: u64, line: String) {
        let state = self.state.clone();
        let work = move || {
            let mut executor = Executor::new(Worker::new(state.engine.clone(), 0), state.lookup.clone());
            let arguments: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let batch = RequestBatch { arguments: &arguments, request_ends: &[arguments.len()], raw: None };
            let (mut session, mut reply) = (Session::trusted(Arc::new(ClientHandle::placeholder())), Vec::new());
            executor.run(&mut session, &batch, &mut reply);
            tracing::info!("{line} interrupts after {locks} locks: {}", reply.escape_ascii());
            if !state.engine.persistence.is_loading() {
                state.after_interruption.set(Some(Observation::of(&state.engine)));
            }
        };
        self.interruption.set(Some(Plan { skipped: locks, work: Box::new(work) }));
    }

    pub fn cancel_interruption(&self) {
        self.interruption.set(None);
    }

    /// Moves the journal to the slot logs.
    pub fn checkpoint(&self, compact_all: bool) {
        let log = self.state.service.current_log().expect("a log");
        let outcome = self.state.host.enter(|| log.checkpoint(compact_all, u64::MAX, &mut NoPacer));
        assert_eq!(outcome.expect("the disk has no faults").problems, []);
        self.state.host.enter(|| Cooler::default().run(self.engine(), &self.engine().config.load()));
    }

    /// With tiering, makes the changed values cold.
    pub fn cool_values(&self) {
        if self.engine().keyspace.tiers().is_some_and(|tiers| tiers.usage().changed_bytes > 0)
            && let Some(log) = self.state.service.current_log()
        {
            self.state.host.enter(|| {
                // A scenario can fill the disk. Then the values stay in memory.
                let _ = log.checkpoint(false, self.state.service.keep_from_ms(&log), &mut NoPacer);
                Cooler::default().run(self.engine(), &self.engine().config.load());
            });
        }
    }

    pub fn sync_log(&self) {
        self.state.sync_log();
    }

    /// Closes the log, as SHUTDOWN NOSAVE NOW does.
    pub fn shut_down(&self) {
        let closed = self.state.host.enter(|| self.state.service.shut_down(ShutdownKind::NoSave));
        closed.expect("the disk has no faults");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.state.endpoints.borrow().iter().for_each(Endpoint::end);
    }
}

impl ServerState {
    /// Opens a connection to another server.
    pub fn dial(&self, host: &str, port: u16, purpose: Purpose) -> Socket {
        let (endpoint, socket) = self.new_socket();
        self.dials.borrow_mut().push(Dial { host: host.to_owned(), port, purpose, endpoint });
        BufReader::new(tokio::net::UnixStream::from_std(socket).expect("a socket"))
    }

    /// Waits on the simulated clock. The time begins with this call.
    pub fn sleep(&self, duration_ms: u64) -> impl Future<Output = ()> {
        let end_ms = clock::steady_ms() + duration_ms;
        poll_fn(move |cx| {
            if clock::steady_ms() >= end_ms {
                return Poll::Ready(());
            }
            self.alarms.borrow_mut().entry(end_ms).or_default().push(cx.waker().clone());
            Poll::Pending
        })
    }

    /// Runs `work` for at most `limit_ms`.
    pub async fn within<R>(&self, limit_ms: u64, work: impl Future<Output = io::Result<R>>) -> io::Result<R> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.sleep(limit_ms) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Runs `work` on a worker. No connection may be running.
    pub fn with_executor<R>(&self, work: impl FnOnce(&mut Executor) -> R) -> R {
        work(&mut self.workers[0].borrow_mut().executor)
    }

    /// Makes the log durable, if there is one.
    pub fn sync_log(&self) {
        self.service.current_log().inspect(|log| log.journal.sync().expect("the disk has no faults"));
        // The thread that syncs may wake the waiting clients only after the next run.
        self.engine.clients.all().iter().for_each(|client| client.wake());
    }

    fn new_socket(&self) -> (Endpoint, UnixStream) {
        let (endpoint, socket) = Endpoint::new();
        self.endpoints.borrow_mut().push(endpoint.clone());
        (endpoint, socket)
    }

    /// Creates the handle of a new client. The workers take turns.
    pub fn new_handle(&self, socket: &UnixStream) -> Arc<ClientHandle> {
        let (id, address) = (self.engine.clients.next_id(), format!("{HOST}:1").parse().expect("an address"));
        let peer = Peer::Tcp { peer: address, local: address };
        Arc::new(ClientHandle::new(id, peer, socket.as_raw_fd(), id as usize % WORKERS, clock::steady_ms()))
    }

    /// Starts the task of a connection.
    pub fn serve(
        self: &Rc<Self>,
        socket: AcceptedSocket,
        handle: Arc<ClientHandle>,
        new: impl FnOnce(ClientSocket, Arc<ClientHandle>, &Rc<RefCell<WorkerShared>>) -> Connection,
    ) {
        let socket = socket.into_client_socket().expect("a socket");
        let (engine, connection) = (self.engine.clone(), new(socket, handle.clone(), &self.workers[handle.worker]));
        engine.clients.add(handle.clone());
        self.spawn(async move {
            ConnectionTask(Rc::new(RefCell::new(connection))).await;
            engine.clients.remove(&handle);
        });
    }

    /// Sends the periodic acknowledgement, if this server has a link to a primary.
    pub fn acknowledge(&self) {
        if let Some(link) = self.engine.replication.role.link() {
            link.send(&Message::raw(self.engine.replconf_ack_command()));
        }
    }

    fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let (state, mut task, mut waker) = (self.clone(), Box::pin(task), None);
        self.is_woken.store(true, Ordering::Relaxed);
        tokio::task::spawn_local(poll_fn(move |cx| {
            state.host.count_event();
            if state.host.last_crash().is_some() {
                return Poll::Pending;
            }
            state.poll_count.set(state.poll_count.get() + 1);
            let waker =
                waker.get_or_insert_with(|| Arc::new(TaskWaker(cx.waker().clone(), state.is_woken.clone())).into());
            let cx = &mut Context::from_waker(waker);
            let polled = panic::catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx)));
            state.collect_output();
            polled.unwrap_or_else(|panic| {
                state.panic.set(Some(panic));
                Poll::Ready(())
            })
        }));
    }

    fn collect_output(&self) {
        if self.host.last_crash().is_none() {
            self.endpoints.borrow_mut().retain(|endpoint| {
                endpoint.collect();
                !endpoint.has_ended()
            });
        }
    }
}

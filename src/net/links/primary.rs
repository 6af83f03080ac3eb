//! The link of a replica to its primary.
//!
//! 1. Connect, and do the handshake. `replication::replica` defines its messages.
//! 2. If the primary offers a full sync, receive and load it. If the streams have diverged, rewind.
//! 3. Give the connection to a worker. The worker runs the commands of the primary like those of a client.
//! 4. Send acknowledgements until the link breaks. Then start again, unless a failed command has stopped replication.
//!
//! This runs on a thread of its own, because a full sync can take a long time. `engine::replica_role` has the address
//! of the primary. If the address changes, the thread stops the current attempt and starts again.

mod full_sync;
mod rewind;

use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::base::{clock, process, supervisor};
use crate::cluster::ClusterState;
use crate::config::Config;
use crate::config::choices::{AppendFsync, PropagationError};
use crate::engine::Engine;
use crate::engine::copy_failure::LinkFault;
use crate::engine::mailbox::Message;
use crate::engine::replica_role::{LinkState, PrimaryAddress};
use crate::log::disk::Disk;
use crate::log::storage::Storage;
use crate::net::listener::Acceptor;
use crate::net::socket::connect_from;
use crate::persistence::service::PersistenceService;
use crate::replication::replica::{Handshake, HandshakeAction, ReplicaInfo};
use crate::replication::sync_retry::{SyncFault, SyncPause};

/// Time between two attempts to connect, and between two acknowledgements.
const PERIOD: Duration = Duration::from_secs(1);
/// Time limit for the answer of the primary on the cluster bus.
const IDENTIFY_TIME: Duration = Duration::from_secs(3);
const IDENTIFY_POLL: Duration = Duration::from_millis(10);
/// Time between two checks if a replica can take over, after the command FAILOVER.
const FAILOVER_POLL: Duration = Duration::from_millis(10);
/// Time between two checks if a replica that waits may connect again.
const RESUME_POLL: Duration = Duration::from_millis(100);
/// Maximum length of a line that the primary sends before the replication stream.
const LINE_BYTES_MAX: u64 = 4096;
/// A large buffer receives the stream even while this replica is slow. Otherwise the bytes wait in the kernel of the
/// primary, and can be lost if the primary is killed.
const RECEIVE_BUFFER_BYTES: i32 = 2 << 20;
const BUFFER_BYTES: usize = 64 << 10;
const OUTDATED: &str = "the primary was changed meanwhile";

type PrimarySocket = tokio::io::BufReader<TcpStream>;

/// Starts the thread. It runs until the process ends.
pub fn start(acceptor: Arc<Acceptor>, service: Arc<PersistenceService>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    let link = PrimaryLink { engine: acceptor.engine.clone(), acceptor, service };
    let work = move || runtime.block_on(link.run());
    std::thread::Builder::new().name("primary-link".into()).spawn(move || supervisor::restart_on_panic(work))?;
    Ok(())
}

struct PrimaryLink {
    engine: Arc<Engine>,
    acceptor: Arc<Acceptor>,
    service: Arc<PersistenceService>,
}

/// One attempt to connect and synchronize with the primary.
struct ConnectAttempt<'l> {
    link: &'l PrimaryLink,
    primary: PrimaryAddress,
    /// Role generation at the start of this attempt. A newer one cancels the attempt.
    generation: u64,
    config: Arc<Config>,
}

/// The reason why an attempt has failed.
struct AttemptError {
    text: String,
    /// Set if the primary has sent a full sync that this server could not use.
    sync_fault: Option<SyncFault>,
}

impl<T: Into<String>> From<T> for AttemptError {
    fn from(text: T) -> AttemptError {
        AttemptError { text: text.into(), sync_fault: None }
    }
}

/// Returns the free space in the data directory, in bytes. Returns 0 if it is unknown.
fn free_disk_bytes() -> u64 {
    Disk::read_only(Path::new(".")).and_then(|disk| disk.free_bytes()).unwrap_or(0)
}

impl PrimaryLink {
    async fn run(&self) {
        // The last pause after a failed full sync, with its role generation.
        let mut last_pause = None;
        loop {
            let target = self.engine.replication.role.link_target();
            let Some(primary) = target.primary else {
                if self.engine.replication.failover.is_idle() {
                    self.engine.replication.role.wait_for_change().await;
                } else {
                    self.engine.advance_failover();
                    tokio::time::sleep(FAILOVER_POLL).await;
                }
                continue;
            };
            let config = self.engine.config.load();
            let attempt = ConnectAttempt { link: self, primary, generation: target.generation, config };
            let next_attempt = tokio::time::sleep(PERIOD);
            let linked = tokio::select! {
                linked = attempt.run() => linked,
                () = attempt.wait_until_outdated() => continue,
            };
            let mut pause = None;
            match linked {
                Ok(()) => {
                    last_pause = None;
                    self.send_acks().await;
                }
                Err(AttemptError { mut text, sync_fault }) => {
                    if let Some(fault) = sync_fault {
                        let previous = last_pause.filter(|(generation, _)| *generation == attempt.generation);
                        let next = SyncPause::after(fault, previous.map(|(_, pause)| pause), free_disk_bytes());
                        text += &format!(". The next full sync starts within {} seconds.", next.length.as_secs());
                        (pause, last_pause) = (Some(next), Some((attempt.generation, next)));
                    }
                    tracing::warn!("{}: {text}", attempt.primary_name());
                    attempt.set_fault(Some(LinkFault::Retrying(text)));
                }
            }
            self.engine.replication.role.set_link_state(attempt.generation, LinkState::Connect);
            tokio::select! {
                () = async { tokio::join!(next_attempt, self.wait_until_ready(pause)).0 } => {}
                () = attempt.wait_until_outdated() => {}
            }
        }
    }

    /// Waits until a new link makes sense: `pause` is over, the log has space, and no failed command stops replication.
    async fn wait_until_ready(&self, pause: Option<SyncPause>) {
        let (engine, started_ms) = (&self.engine, clock::steady_ms());
        let is_ready = || {
            // A log that has failed does not recover, but a full sync replaces it.
            let is_log_full = engine.effect_sink().is_some_and(|log| !log.is_running() && !log.has_failed());
            let ignores_errors = engine.config.load().propagation_error_behavior == PropagationError::Ignore;
            !is_log_full
                && (ignores_errors || !engine.is_replication_stopped())
                && pause.is_none_or(|pause| {
                    pause.is_over(Duration::from_millis(clock::steady_ms() - started_ms), free_disk_bytes())
                })
        };
        while !is_ready() {
            tokio::time::sleep(RESUME_POLL).await;
        }
    }

    /// Sends acknowledgements until the link is closed: once per period, and as soon as more of the replication stream
    /// is on the disk. Closes the link if the primary sends nothing for `repl-timeout` seconds.
    async fn send_acks(&self) {
        let role = &self.engine.replication.role;
        let mut pending_offset = None;
        while let Some(link) = role.link() {
            let acknowledge = || link.send(&Message::raw(self.engine.replconf_ack_command()));
            acknowledge();
            let silent_ms = clock::steady_ms().saturating_sub(link.last_active_ms.load(Ordering::Relaxed));
            if silent_ms > u64::from(self.engine.config.load().repl_timeout) * 1000 {
                tracing::warn!("The primary has sent nothing for repl-timeout seconds. Closing the link.");
                link.kill();
            }
            // Requests at most one sync of the log per period.
            let disk = async {
                self.update_durable_offset(&mut pending_offset).await;
                acknowledge();
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = tokio::time::sleep(PERIOD) => {}
                () = role.wait_for_change() => {}
                () = disk => {}
            }
        }
    }
}

/// An offset of the replication stream that is not yet on the disk. The offset is on the disk when `ticket` is durable.
#[derive(Clone, Copy)]
struct PendingOffset {
    offset: u64,
    ticket: u64,
    /// The generation of the log.
    log_generation: u64,
}

impl PrimaryLink {
    /// Waits until more of the replication stream is on the disk, and then updates `durable_offset`. Requests a sync of
    /// the log, unless `appendfsync` is `no`. If the caller cancels the wait, the next call continues with
    /// `pending_offset`.
    async fn update_durable_offset(&self, pending_offset: &mut Option<PendingOffset>) {
        let (engine, durable) = (&self.engine, &self.engine.replication.role.durable_offset);
        let log = engine.effect_sink_generation();
        *pending_offset = pending_offset.filter(|pending| pending.log_generation == log);
        if pending_offset.is_none() {
            // Read the offset first. Then the ticket covers at least this offset.
            let offset = engine.feeds.replication_stream.end();
            let ticket = engine.effect_sink().map(|sink| sink.ticket());
            if ticket.is_none() {
                durable.store(0, Ordering::Relaxed);
            }
            let has_more = offset != durable.load(Ordering::Relaxed);
            *pending_offset =
                ticket.filter(|_| has_more).map(|ticket| PendingOffset { offset, ticket, log_generation: log });
        }
        let Some(pending) = *pending_offset else { return std::future::pending().await };
        let may_request_sync = engine.config.load().appendfsync != AppendFsync::No;
        std::future::poll_fn(|cx| {
            // Get the log again for each poll, because it can be replaced meanwhile.
            let sink = engine.effect_sink().filter(|_| engine.effect_sink_generation() == log);
            match sink {
                Some(sink) if sink.is_durable(pending.ticket) => return Poll::Ready(()),
                Some(sink) if may_request_sync && !sink.has_failed() => {
                    sink.wake_when_durable(pending.ticket, cx.waker())
                }
                _ => {}
            }
            Poll::Pending
        })
        .await;
        durable.store(pending.offset, Ordering::Relaxed);
        *pending_offset = None;
    }
}

impl ConnectAttempt<'_> {
    fn primary_name(&self) -> String {
        format!("Primary {}:{}", self.primary.host, self.primary.port)
    }

    fn set_link_state(&self, link_state: LinkState) {
        self.link.engine.replication.role.set_link_state(self.generation, link_state);
    }

    fn set_fault(&self, fault: Option<LinkFault>) {
        self.link.engine.replication.last_link_fault.set(self.generation, fault);
    }

    fn is_current(&self) -> bool {
        self.link.engine.replication.role.is_current(self.generation)
    }

    async fn wait_until_outdated(&self) {
        while self.is_current() {
            self.link.engine.replication.role.wait_for_change().await;
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(u64::from(self.config.repl_timeout))
    }

    /// Connects, synchronizes and gives the connection to a worker.
    async fn run(&self) -> Result<(), AttemptError> {
        self.set_link_state(LinkState::Connecting);
        tracing::info!("Connecting to primary {}:{}", self.primary.host, self.primary.port);
        let mut socket = self.connect().await?;
        self.set_link_state(LinkState::Handshake);
        match self.handshake(&mut socket).await? {
            HandshakeAction::PartialSync { replication_id: id } => {
                tracing::info!("Successful partial resynchronization with primary.");
                if !self.link.engine.continue_relay(self.generation, id.as_deref()) {
                    return Err(OUTDATED.into());
                }
            }
            HandshakeAction::FullSync { replication_id: id, offset, shared_offset, is_exact } => {
                tracing::info!("Full resync from primary: {id}:{offset}");
                self.set_link_state(LinkState::Sync);
                self.link.service.save_discarded_writes(shared_offset, &id);
                let (socket, first_bytes) = self.receive_full_sync(socket, &id, offset, is_exact).await?;
                return self.hand_to_worker(socket, first_bytes);
            }
            HandshakeAction::Rewind { plan, replication_id: id } => self.rewind(&mut socket, &plan, &id).await?,
            HandshakeAction::Send(_) | HandshakeAction::Diverged(_) => {}
        }
        let first_bytes = socket.buffer().to_vec();
        let socket = socket.into_inner().into_std().map_err(|error| error.to_string())?;
        self.hand_to_worker(socket, first_bytes)
    }

    /// Gives the connection to a worker. `first_bytes` is the part of the replication stream that was read already.
    fn hand_to_worker(&self, socket: std::net::TcpStream, first_bytes: Vec<u8>) -> Result<(), AttemptError> {
        self.set_fault(None);
        self.link.acceptor.admit_primary(self.generation, socket, first_bytes).map_err(|error| error.to_string().into())
    }

    async fn connect(&self) -> Result<PrimarySocket, String> {
        let failed = |error: io::Error| format!("Unable to connect: {error}");
        let PrimaryAddress { host, port } = &self.primary;
        let connecting = async {
            let mut last = io::Error::from(io::ErrorKind::NotFound);
            for address in lookup_host((host.as_str(), *port)).await? {
                match connect_from(&self.config.bind_source_addr, address).await {
                    Ok(stream) => return Ok(stream),
                    Err(error) => last = error,
                }
            }
            Err(last)
        };
        let stream = timeout(self.timeout(), connecting).await.map_err(|_| "Timeout connecting")?.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        if let Err(error) = process::grow_receive_buffer(stream.as_raw_fd(), RECEIVE_BUFFER_BYTES) {
            tracing::warn!("The receive buffer of the link to the primary stays small: {error}");
        }
        Ok(tokio::io::BufReader::with_capacity(BUFFER_BYTES, stream))
    }

    /// Does the handshake. Returns the kind of sync that the primary offers.
    async fn handshake(&self, socket: &mut PrimarySocket) -> Result<HandshakeAction, String> {
        let (mut handshake, mut commands) = Handshake::start(self.replica_info());
        loop {
            self.send(socket, &commands).await?;
            let action = handshake.handle_line(&self.read_line(socket).await?);
            if let Ok(HandshakeAction::Send(more)) = action {
                commands = more;
                continue;
            }
            if let Ok(HandshakeAction::Diverged(branch)) = action {
                commands = handshake.request_sync(self.link.service.plan_rewind(*branch));
                continue;
            }
            self.finish_failover(action.is_err())?;
            if matches!(action, Ok(HandshakeAction::FullSync { .. })) && !handshake.is_primary_identified() {
                self.identify_primary_on_bus().await?;
            }
            return action;
        }
    }

    /// Waits until the primary of this node answers a ping on the cluster bus. This shows that it still has the address
    /// to which this attempt has connected. A full sync from another server would erase the data set.
    async fn identify_primary_on_bus(&self) -> Result<(), String> {
        let (engine, PrimaryAddress { host, port }) = (&self.link.engine, &self.primary);
        let Some(since_ms) = engine.administer_cluster(ClusterState::ping_primary) else { return Ok(()) };
        let answered = async {
            while engine.cluster.read(|state| state.has_primary_answered(since_ms, host, *port)) != Some(true) {
                tokio::time::sleep(IDENTIFY_POLL).await;
            }
        };
        timeout(IDENTIFY_TIME, answered).await.map_err(|_| {
            "the primary does not answer on the cluster bus, so another server may have this address now".to_owned()
        })
    }

    /// Ends a running FAILOVER after the handshake. If the target has refused, this server becomes the primary again.
    fn finish_failover(&self, is_refused: bool) -> Result<(), String> {
        let engine = &self.link.engine;
        if !engine.replication.failover.is_handing_over() {
            return Ok(());
        }
        let _exclusive_guard = engine.global_lock.lock_exclusive();
        // FAILOVER ABORT may have run while this thread waited for the lock.
        if !self.is_current() {
            return Err(OUTDATED.into());
        }
        match is_refused {
            true => engine.abort_failover("Failover target rejected psync request"),
            false => engine.end_failover(),
        }
        Ok(())
    }

    fn replica_info(&self) -> ReplicaInfo {
        let (config, engine) = (&self.config, &self.link.engine);
        let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        ReplicaInfo {
            user: some(&config.masteruser),
            password: some(&config.masterauth),
            listening_port: if config.replica_announce_port > 0 { config.replica_announce_port } else { config.port },
            address: some(&config.replica_announce_ip),
            node_id: engine.cluster.read(|state| state.myself().id.to_string()),
            primary_node_id: engine
                .cluster
                .read(|state| Some(state.node(state.my_primary()?).id.to_string()))
                .flatten(),
            history: engine.stream_history(),
            must_promote_target: engine.replication.failover.is_handing_over(),
            copy_slots: None,
        }
    }

    async fn send(&self, socket: &mut PrimarySocket, bytes: &[u8]) -> Result<(), String> {
        let sent = timeout(self.timeout(), socket.write_all(bytes)).await;
        sent.map_err(|_| "Timeout sending")?.map_err(|error| format!("Error sending: {error}"))
    }

    /// Reads a line. Returns it without the line end.
    async fn read_line(&self, socket: &mut PrimarySocket) -> Result<Vec<u8>, String> {
        let mut line = Vec::new();
        let mut limited = socket.take(LINE_BYTES_MAX);
        let outcome = timeout(self.timeout(), limited.read_until(b'\n', &mut line)).await;
        outcome.map_err(|_| "Timeout waiting for a reply")?.map_err(|error| format!("Error reading: {error}"))?;
        let line = line.strip_suffix(b"\n").ok_or("the connection was closed, or a line is too long")?;
        Ok(line.strip_suffix(b"\r").unwrap_or(line).to_vec())
    }
}

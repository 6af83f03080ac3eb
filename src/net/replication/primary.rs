//! The link of a replica to its primary.
//!
//! 1. Connect, and do the handshake. `replication::replica` defines its messages.
//! 2. If the primary offers a full sync, receive and load it. If the streams have diverged, rewind.
//! 3. Give the connection to a worker. The worker runs the commands of the primary like those of a client.
//! 4. In a cluster, open the ack socket.
//! 5. Send acknowledgements until the link breaks. Then start again, unless a failed command has stopped replication.
//!
//! This runs on a thread of its own, because a full sync can take a long time. `replication::link_to_primary` has the
//! states of the link. If the primary changes, the thread stops the current attempt and starts again.

mod ack_socket;
mod full_sync;
mod keepalive;
mod rewind;

use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use crate::base::{clock, supervisor, tcp};
use crate::cluster::ClusterState;
use crate::engine::Engine;
use crate::engine::clients::mailbox::Message;
use crate::log::disk::Disk;
use crate::log::storage::Storage;
use crate::net::client::{ClientError, Connection, Fault};
use crate::net::links::peer;
use crate::net::listener::Acceptor;
use crate::persistence::service::PersistenceService;
use crate::replication::link_error::LinkError;
use crate::replication::link_to_primary::PrimaryAddress;
use crate::replication::primary::{has_timed_out, timeout_ms};
use crate::replication::replica::HandshakeAction;
use crate::tls::BlockingStream;

/// Time between two attempts to connect, and between two acknowledgements.
const PERIOD: Duration = Duration::from_secs(1);
/// Time limit for the answer of the primary on the cluster bus.
const IDENTIFY_TIME: Duration = Duration::from_secs(3);
const IDENTIFY_POLL: Duration = Duration::from_millis(10);
/// Time between two checks if a replica can take over, after the command FAILOVER.
const FAILOVER_POLL: Duration = Duration::from_millis(10);
/// Time between two checks if a replica that waits may connect again.
const RESUME_POLL: Duration = Duration::from_millis(100);
/// Size of the receive buffer of the link. A large buffer receives the stream even while this replica is slow.
/// Otherwise the bytes wait in the kernel of the primary, and can be lost if the primary is killed.
const RECEIVE_BUFFER_BYTES: i32 = 2 << 20;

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
}

/// Returns the free space in the data directory, in bytes. Returns 0 if it is unknown.
fn free_disk_bytes() -> u64 {
    Disk::read_only(Path::new(".")).and_then(|disk| disk.free_bytes()).unwrap_or(0)
}

impl PrimaryLink {
    async fn run(&self) {
        // After a panic, this thread starts again. The link may still be up then.
        self.send_acks().await;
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
            let attempt = ConnectAttempt { link: self, primary, generation: target.generation };
            let next_attempt = tokio::time::sleep(PERIOD);
            let linked = tokio::select! {
                linked = attempt.run() => linked,
                () = attempt.wait_until_outdated() => continue,
            };
            match linked {
                Ok(()) => tokio::select! {
                    () = self.send_acks() => {}
                    () = attempt.keep_ack_socket() => self.send_acks().await,
                },
                Err(error) => {
                    let text = self.engine.fail_attempt(attempt.generation, &error, free_disk_bytes());
                    tracing::warn!("Primary {}:{}: {text}", attempt.primary.host, attempt.primary.port);
                }
            }
            let ready = async {
                next_attempt.await;
                while !self.engine.may_connect(free_disk_bytes) {
                    tokio::time::sleep(RESUME_POLL).await;
                }
            };
            tokio::select! {
                () = ready => {}
                () = attempt.wait_until_outdated() => {}
            }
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
            if has_timed_out(silent_ms, &self.engine.config.load()) {
                tracing::warn!("The primary has sent nothing for repl-timeout seconds. Closing the link.");
                link.kill();
            }
            // Requests at most one sync of the log per period.
            let disk = async {
                self.engine.update_durable_offset(&mut pending_offset).await;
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

impl ConnectAttempt<'_> {
    fn begin_sync(&self) {
        self.link.engine.replication.role.begin_sync(self.generation);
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
        Duration::from_millis(timeout_ms(&self.link.engine.config.load()))
    }

    /// Connects, synchronizes and gives the connection to a worker.
    async fn run(&self) -> Result<(), LinkError> {
        self.link.engine.replication.role.begin_attempt(self.generation);
        tracing::info!("Connecting to primary {}:{}", self.primary.host, self.primary.port);
        let mut socket = self.connect().await?;
        match self.handshake(&mut socket).await? {
            HandshakeAction::PartialSync { .. } => {}
            HandshakeAction::FullSync { replication_id: id, offset, shared_offset, exactness } => {
                tracing::info!("Full resync from primary: {id}:{offset}");
                self.begin_sync();
                self.link.service.save_discarded_writes(shared_offset, &id);
                let (socket, first_bytes) = self.receive_full_sync(socket, &id, offset, exactness).await?;
                return self.hand_to_worker(socket, first_bytes);
            }
            HandshakeAction::Rewind { plan, replication_id: id } => self.rewind(&mut socket, &plan, &id).await?,
            HandshakeAction::Send(_) | HandshakeAction::Diverged(_) => unreachable!("the handshake has ended"),
        }
        let (socket, first_bytes) = socket.take_over().map_err(LinkError::Socket)?;
        self.hand_to_worker(socket, first_bytes)
    }

    /// Gives the connection to a worker. `first_bytes` is the part of the replication stream that was read already.
    fn hand_to_worker(&self, socket: BlockingStream, first_bytes: Vec<u8>) -> Result<(), LinkError> {
        self.link.acceptor.admit_primary(self.generation, socket, first_bytes).map_err(LinkError::Socket)
    }

    async fn connect(&self) -> Result<Connection, LinkError> {
        let PrimaryAddress { host, port } = &self.primary;
        let (engine, to) = (&self.link.engine, (host.as_str(), *port));
        let socket = match engine.source() {
            Some(_) => Connection::open(engine, to, engine.config.load().tls_replication, self.timeout()).await?,
            None => peer::open(engine, to, self.timeout()).await?,
        };
        if let Err(error) = tcp::grow_receive_buffer(socket.stream().socket.as_raw_fd(), RECEIVE_BUFFER_BYTES) {
            tracing::warn!("The receive buffer of the link to the primary stays small: {error}");
        }
        Ok(socket)
    }

    /// Does the handshake. Returns the kind of sync that the primary offers.
    async fn handshake(&self, socket: &mut Connection) -> Result<HandshakeAction, LinkError> {
        let engine = &self.link.engine;
        let (mut handshake, mut commands) = engine.begin_handshake(self.generation);
        loop {
            socket.send(&commands).await?;
            let line = self.read_line(socket).await?;
            commands = match engine.handle_handshake_line(self.generation, &mut handshake, &line)? {
                HandshakeAction::Send(more) => more,
                HandshakeAction::Diverged(branch) => handshake.request_sync(self.link.service.plan_rewind(*branch)),
                action @ HandshakeAction::FullSync { .. } if !handshake.is_primary_identified() => {
                    return self.identify_primary_on_bus().await.map(|()| action);
                }
                action => return Ok(action),
            };
        }
    }

    /// Waits until the primary of this node answers a ping on the cluster bus. This shows that it still has the address
    /// to which this attempt has connected. A full sync from another server would erase the data set.
    async fn identify_primary_on_bus(&self) -> Result<(), LinkError> {
        let (engine, PrimaryAddress { host, port }) = (&self.link.engine, &self.primary);
        let since_ms = engine.administer_cluster(ClusterState::ping_primary).filter(|_| engine.source().is_none());
        let Some(since_ms) = since_ms else { return Ok(()) };
        let answered = async {
            while engine.cluster.read(|state| state.has_primary_answered(since_ms, host, *port)) != Some(true) {
                tokio::time::sleep(IDENTIFY_POLL).await;
            }
        };
        timeout(IDENTIFY_TIME, answered).await.map_err(|_| LinkError::NotIdentified)
    }

    /// Returns a line without its end. The primary can take long for it, so `repl-timeout` may have changed.
    async fn read_line(&self, socket: &mut Connection) -> Result<Vec<u8>, LinkError> {
        socket.timeout = self.timeout();
        Ok(socket.read_line().await?)
    }
}

impl From<ClientError> for LinkError {
    fn from(error: ClientError) -> LinkError {
        let fault = Fault::from(error);
        let failed = |reason: String| LinkError::Connect(io::Error::other(reason));
        match (fault.is_timeout(), fault) {
            (true, Fault::Connect(_)) => LinkError::ConnectTimeout,
            (true, Fault::Write(_)) => LinkError::SendTimeout,
            (true, _) => LinkError::ReplyTimeout,
            (_, Fault::Connect(error)) => LinkError::Connect(error),
            (_, Fault::Write(error)) => LinkError::Send(error),
            (_, Fault::Read(error)) => LinkError::Read(error),
            (_, Fault::Closed | Fault::TooLarge) => LinkError::BrokenLine,
            (_, Fault::ExpectsTls) => failed("the primary expects TLS. Set tls-replication to yes".into()),
            (_, fault) => failed(peer::explain_opening(&fault)),
        }
    }
}

//! The input and output of a replica's link. It takes the place of `net/replication/primary.rs`, which has TCP
//! sockets, blocking reads and timeouts. All decisions are calls of the real code.

use std::io::Write;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};

use super::network::Purpose;
use super::server::{ServerState, Socket, as_tcp};
use crate::base::clock;
use crate::cluster::ClusterState;
use crate::engine::clients::{ClientHandle, ClientKind, flag};
use crate::log::disk::unnamed_file;
use crate::log::storage::UNLIMITED_BYTES;
use crate::net::connection::Connection;
use crate::net::socket::AcceptedSocket;
use crate::persistence::replication::rewind::{RewindFiles, check_copy, check_missed, cut_stream};
use crate::persistence::service::SyncOffer;
use crate::replication::ack_socket::{Offer, OfferResult};
use crate::replication::history::{History, StreamPoint};
use crate::replication::incoming_sync::IncomingSync;
use crate::replication::link_error::LinkError;
use crate::replication::link_to_primary::PrimaryAddress;
use crate::replication::primary::has_timed_out;
use crate::replication::psync::Exactness;
use crate::replication::replica::{CopyAction, HandshakeAction};
use crate::replication::rewind::{Rewind, RewindPlan, RewindStep};
use crate::replication::slot_copy::{CopyDecoder, Frame};

/// Time between two attempts to connect, and between two acknowledgements.
const PERIOD_MS: u64 = 1000;
/// Time between two checks if a replica that waits may connect again.
const RESUME_MS: u64 = 100;

/// The events in the attempts of a server since the simulation took the previous report.
#[derive(Default)]
pub struct LinkReport {
    /// The history of this server when the primary has offered a full sync.
    pub offered_full_sync: Option<History>,
    pub has_loaded_full_sync: bool,
    pub rewinds: u64,
    pub failed_rewinds: u64,
}

struct Attempt<'s> {
    server: &'s Rc<ServerState>,
    primary: PrimaryAddress,
    generation: u64,
}

/// Runs one attempt, until the server has a link or a new role, or until the attempt fails.
pub async fn attempt(server: &Rc<ServerState>) {
    if let Some(attempt) = Attempt::new(server) {
        attempt.unless_outdated(attempt.connect_and_sync()).await;
    }
}

/// Connects to each primary of this server, acknowledges its stream, and connects again after a failure.
pub async fn keep_link(server: Rc<ServerState>) {
    let engine = &server.engine;
    loop {
        let Some(attempt) = Attempt::new(&server) else {
            engine.replication.role.wait_for_change().await;
            continue;
        };
        let next_attempt = server.sleep(PERIOD_MS);
        attempt.unless_outdated(attempt.connect_and_sync()).await;
        tokio::select! {
            biased;
            () = attempt.send_acks() => {}
            () = attempt.keep_ack_socket() => attempt.send_acks().await,
        }
        let ready = async {
            next_attempt.await;
            while !engine.may_connect(|| UNLIMITED_BYTES) {
                server.sleep(RESUME_MS).await;
            }
        };
        attempt.unless_outdated(ready).await;
    }
}

async fn send(socket: &mut Socket, bytes: &[u8]) -> Result<(), LinkError> {
    socket.write_all(bytes).await.map_err(LinkError::Send)
}

async fn read_line(socket: &mut Socket) -> Result<Vec<u8>, LinkError> {
    let mut line = Vec::new();
    socket.read_until(b'\n', &mut line).await.map_err(LinkError::Read)?;
    Ok(line.strip_suffix(b"\n").ok_or(LinkError::BrokenLine)?.trim_ascii_end().to_vec())
}

async fn read_exactly(socket: &mut Socket, count: u64) -> Result<Vec<u8>, LinkError> {
    let mut bytes = vec![0; count as usize];
    socket.read_exact(&mut bytes).await.map_err(LinkError::Read)?;
    Ok(bytes)
}

async fn read_sync_header(socket: &mut Socket) -> Result<IncomingSync, LinkError> {
    loop {
        if let Some(incoming) = IncomingSync::parse_header(&read_line(socket).await?)? {
            return Ok(incoming);
        }
    }
}

async fn read_copy(socket: &mut Socket, rewind: &Rewind) -> Result<Vec<u8>, LinkError> {
    read_sync_header(socket).await?;
    let (mut decoder, mut bytes) = (CopyDecoder::default(), Vec::new());
    while let Some(count) = decoder.needed_bytes() {
        let piece = read_exactly(socket, count).await?;
        bytes.extend_from_slice(&piece);
        if let Some(Frame::Start(start)) = decoder.decode(piece).expect("the network changes no bytes") {
            rewind.check_copy_start(&start)?;
        }
    }
    Ok(bytes)
}

impl<'s> Attempt<'s> {
    fn new(server: &'s Rc<ServerState>) -> Option<Attempt<'s>> {
        let target = server.engine.replication.role.link_target();
        Some(Attempt { server, primary: target.primary?, generation: target.generation })
    }

    fn connect(&self, purpose: Purpose) -> Socket {
        self.server.dial(&self.primary.host, self.primary.port, purpose)
    }

    /// Runs `work` until the server gets a new role.
    async fn unless_outdated(&self, work: impl Future<Output = ()>) {
        let role = &self.server.engine.replication.role;
        let outdated = async {
            while role.is_current(self.generation) {
                role.wait_for_change().await;
            }
        };
        tokio::select! {
            biased;
            () = outdated => {}
            () = work => {}
        }
    }

    async fn connect_and_sync(&self) {
        let (engine, Err(error)) = (&self.server.engine, self.run().await) else { return };
        let is_refused = matches!(error, LinkError::Load(_)) && engine.replication.role.is_current(self.generation);
        assert!(!is_refused, "a valid full sync is refused: {error}");
        tracing::warn!("{}", engine.fail_attempt(self.generation, &error, UNLIMITED_BYTES));
    }

    /// Sends acknowledgements until the link is closed.
    async fn send_acks(&self) {
        let engine = &self.server.engine;
        while let Some(link) = engine.replication.role.link() {
            let silent_ms = clock::steady_ms().saturating_sub(link.last_active_ms.load(Ordering::Relaxed));
            if has_timed_out(silent_ms, &engine.config.load()) {
                link.kill();
            }
            tokio::select! {
                biased;
                () = engine.replication.role.wait_for_change() => {}
                () = self.server.sleep(PERIOD_MS) => {}
            }
            self.server.acknowledge();
        }
    }

    /// Offers a new ack socket until the primary accepts one, and again if an acknowledgement cannot be sent.
    async fn keep_ack_socket(&self) {
        let (Some(link), mut is_needed) = (self.server.engine.replication.role.link(), true) else { return };
        loop {
            if is_needed || link.has_flag(flag::ACK_FAILED) {
                link.set_flag(flag::ACK_FAILED, false);
                match self.offer_ack_socket(&link).await {
                    Ok(OfferResult::Unsupported) => return,
                    Ok(OfferResult::UnknownLink) => return link.kill(),
                    result => is_needed = result.is_err(),
                }
            }
            self.server.sleep(PERIOD_MS).await;
        }
    }

    async fn offer_ack_socket(&self, link: &ClientHandle) -> Result<OfferResult, LinkError> {
        let Some((mut offer, commands)) = Offer::start(&self.server.engine.replica_info()) else {
            return Ok(OfferResult::Unsupported);
        };
        let mut socket = self.connect(Purpose::Acknowledgements);
        send(&mut socket, &commands).await?;
        let result = offer.handle_line(&read_line(&mut socket).await?)?.expect("no password is needed");
        if result == OfferResult::Accepted {
            let socket = as_tcp(socket.into_inner().into_std().expect("a socket"));
            link.send_request(|requests| requests.ack_socket = Some(socket));
        }
        Ok(result)
    }

    async fn run(&self) -> Result<(), LinkError> {
        let ServerState { engine, service, link_report, .. } = &**self.server;
        engine.replication.role.begin_attempt(self.generation);
        let mut socket = self.connect(Purpose::Stream);
        let (mut handshake, mut commands) = engine.begin_handshake(self.generation);
        loop {
            send(&mut socket, &commands).await?;
            let line = read_line(&mut socket).await?;
            commands = match engine.handle_handshake_line(self.generation, &mut handshake, &line)? {
                HandshakeAction::Send(more) => more,
                HandshakeAction::Diverged(branch) => handshake.request_sync(service.plan_rewind(*branch)),
                HandshakeAction::PartialSync { .. } => break,
                HandshakeAction::FullSync { replication_id: id, offset, shared_offset, exactness } => {
                    link_report.borrow_mut().offered_full_sync = Some(engine.stream_history());
                    engine.replication.role.begin_sync(self.generation);
                    service.save_discarded_writes(shared_offset, &id);
                    break self.full_sync(&mut socket, &id, offset, exactness).await?;
                }
                HandshakeAction::Rewind { plan, replication_id: id } => {
                    let outcome = self.run_rewind(&mut socket, Rewind::start(*plan, &id)).await;
                    let outcome = engine.end_rewind(self.generation, outcome);
                    let mut report = link_report.borrow_mut();
                    *(if outcome.is_ok() { &mut report.rewinds } else { &mut report.failed_rewinds }) += 1;
                    break outcome?;
                }
            };
        }
        self.hand_to_worker(socket);
        Ok(())
    }

    fn hand_to_worker(&self, socket: Socket) {
        let first_bytes = socket.buffer().to_vec();
        let socket = socket.into_inner().into_std().expect("a socket");
        let handle = self.server.new_handle(&socket);
        handle.become_link(ClientKind::Primary);
        if self.server.engine.attach_link(self.generation, &handle) {
            // Only a node of a cluster needs an ack socket.
            let socket = match self.server.engine.administer_cluster(ClusterState::on_synced) {
                Some(()) => AcceptedSocket::Tcp(as_tcp(socket)),
                None => AcceptedSocket::Unix(socket),
            };
            let new = |socket, handle, worker: &_| Connection::for_primary(socket, handle, worker, first_bytes);
            self.server.serve(socket, handle, new);
            self.server.acknowledge();
        }
    }

    /// Receives all bytes before it loads them, because the loader would block the thread. If the connection breaks, the
    /// loader gets the bytes up to this point.
    async fn full_sync(
        &self,
        socket: &mut Socket,
        id: &str,
        offset: u64,
        exactness: Exactness,
    ) -> Result<(), LinkError> {
        let ServerState { engine, service, .. } = &**self.server;
        let (mut incoming, mut bytes) = (read_sync_header(socket).await?, Vec::new());
        while incoming.readable_bytes(1) > 0
            && let Ok(received @ [_, ..]) = socket.fill_buf().await
        {
            let count = incoming.readable_bytes(received.len());
            incoming.consume(&received[..count]);
            bytes.extend_from_slice(&received[..count]);
            socket.consume(count);
        }
        let offer = SyncOffer { generation: self.generation, replication_id: id, total_bytes: incoming.total_bytes };
        if incoming.readable_bytes(1) > 0 {
            let loaded = service.load_full_sync(&offer, &mut std::io::Read::chain(&bytes[..], BrokenConnection));
            assert!(loaded.is_err(), "an incomplete full sync is loaded");
            return Err(LinkError::SyncClosed);
        }
        let selected_db = service.load_full_sync(&offer, &mut &bytes[..]).map_err(LinkError::Load)?;
        self.server.link_report.borrow_mut().has_loaded_full_sync = true;
        engine.replication.role.selected_db.store(selected_db, Ordering::Relaxed);
        engine.begin_relay(self.generation, id, offset, exactness).then_some(()).ok_or(LinkError::Outdated)
    }

    async fn run_rewind(&self, socket: &mut Socket, mut rewind: Rewind) -> Result<(), LinkError> {
        let ServerState { host, engine, service, .. } = &**self.server;
        let [missed, copy] = [(); 2].map(|()| unnamed_file(host.path()).expect("a file"));
        let (mut files, mut copy_socket) = (RewindFiles { missed, copy }, None);
        loop {
            match rewind.step() {
                RewindStep::Complete => return Ok(()),
                RewindStep::CutStream => cut_stream(engine, self.generation, &rewind)?,
                RewindStep::RequestCopy => {
                    engine.replication.role.begin_sync(self.generation);
                    let (socket, history, position) = self.request_copy(rewind.plan()).await?;
                    rewind.on_copy_offer(position, &history, &engine.stream_history())?;
                    copy_socket = Some(socket);
                    continue;
                }
                RewindStep::ReceiveMissed { bytes } => {
                    files.missed.write_all(&read_exactly(socket, bytes).await?).expect("a file");
                }
                RewindStep::CheckMissed => check_missed(engine, rewind.plan(), &mut files.missed)?,
                RewindStep::ReceiveCopy => {
                    let bytes = read_copy(&mut copy_socket.take().expect("the copy is requested"), &rewind).await?;
                    files.copy.write_all(&bytes).expect("a file");
                }
                RewindStep::CheckCopy => check_copy(engine, rewind.plan(), &mut files.copy)?,
                RewindStep::SaveDiscarded { shared_offset } => {
                    service.save_discarded_writes(shared_offset, &rewind.history().end.id);
                }
                RewindStep::ChangeSlots => service.rewind(self.generation, &rewind, &mut files)?,
            }
            rewind.finish_step();
        }
    }

    /// Opens the second connection. Returns its socket, the history of the primary, and the position of the copy.
    async fn request_copy(&self, plan: &RewindPlan) -> Result<(Socket, History, StreamPoint), LinkError> {
        let mut socket = self.connect(Purpose::Stream);
        let (mut handshake, mut commands) = self.server.engine.begin_copy_handshake(plan);
        loop {
            send(&mut socket, &commands).await?;
            match handshake.handle_copy_line(&read_line(&mut socket).await?)? {
                CopyAction::Send(more) => commands = more,
                CopyAction::Receive { primary_history, position } => return Ok((socket, primary_history, position)),
            }
        }
    }
}

struct BrokenConnection;

impl std::io::Read for BrokenConnection {
    fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
        Err(std::io::ErrorKind::ConnectionReset.into())
    }
}

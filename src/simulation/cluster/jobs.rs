//! The input and output of a node's work on the client ports of other nodes. These tasks take the place of the threads
//! in `net/links/` and `server/shutdown.rs`, which have TCP sockets and real timers.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::base::{clock, random};
use crate::cluster::ClusterState;
use crate::cluster::manual_failover::HandoverRequest;
use crate::cluster::moves::protocol::SyncCommand;
use crate::cluster::moves::stray_keys::{Finding, OwnerReply, StrayTask};
use crate::cluster::moves::{MoveEvent, MoveName};
use crate::cluster::node::NodeAddress;
use crate::commands::generic::migrate::finish_migration;
use crate::engine::cluster::actions::{Export, MoveJob};
use crate::engine::cluster::migration::{MigrateJob, MigrateProgress, MigrateRequest, MigrateResult};
use crate::engine::cluster::role::Removal;
use crate::persistence::slot_sender::{SlotSender, TARGET_LOST, TARGET_SILENT, report_signals};
use crate::replication::primary::{has_timed_out, timeout_ms};
use crate::resp::write_command;
use crate::simulation::network::Purpose;
use crate::simulation::server::{ServerState, Socket};

/// Time between two checks of a condition.
const POLL_MS: u64 = 10;
/// Maximum duration of work on the disk.
const WORK_MS_MAX: u64 = 30;
/// Time limit of a handover, and of a question to another node.
const CALL_MS: u64 = 3000;

async fn read_line(socket: &mut Socket) -> io::Result<String> {
    let mut line = String::new();
    socket.read_line(&mut line).await?;
    line.strip_suffix("\r\n").map(str::to_owned).ok_or(io::ErrorKind::UnexpectedEof.into())
}

/// Sends a command. Returns the first line of its reply, unless this is an error.
async fn call(socket: &mut Socket, words: &[impl AsRef<[u8]>]) -> io::Result<String> {
    let mut command = Vec::new();
    write_command(&mut command, words);
    socket.write_all(&command).await?;
    let line = read_line(socket).await?;
    if line.starts_with('-') { Err(io::Error::other(line)) } else { Ok(line) }
}

async fn work_on_disk(server: &ServerState) {
    server.sleep(1 + random::below(WORK_MS_MAX)).await;
}

/// Waits until no pause delays writes. The real removal of keys would block the thread meanwhile.
async fn wait_for_writes(server: &ServerState) {
    while server.engine.pause.current().is_some() {
        server.sleep(POLL_MS).await;
    }
}

// ---- atomic moves and stray keys ------------------------------------------------------------------------------------

pub async fn run_move_job(server: Rc<ServerState>, name: MoveName, job: MoveJob) {
    let limit_ms = timeout_ms(&server.engine.config.load());
    let event = match job {
        MoveJob::Export(export) => {
            MoveEvent::Broken(export_slots(&server, &export, limit_ms).await.unwrap_err().to_string())
        }
        MoveJob::Request { address, command } => {
            let mut socket = server.dial(&address.ip, address.port, Purpose::Command);
            let Err(error) = server.within(limit_ms, call(&mut socket, &command)).await else { return };
            MoveEvent::Broken(error.to_string())
        }
        MoveJob::SyncLog(phase) => {
            work_on_disk(&server).await;
            server.sync_log();
            MoveEvent::Done(phase)
        }
    };
    server.engine.report_move_event(name, event);
}

/// Runs until the connection ends. The error says why it has ended.
async fn export_slots(server: &ServerState, export: &Export, limit_ms: u64) -> io::Result<()> {
    let (engine, mut socket) = (&server.engine, server.dial(&export.address.ip, export.address.port, Purpose::Move));
    socket.write_all(&SyncCommand::Establish(export.establish.clone()).encode()).await?;
    // A target that ends a move before its reply sends the reason as a command.
    if !server.within(limit_ms, socket.fill_buf()).await?.starts_with(b"*") {
        let line = read_line(&mut socket).await?;
        (line == "+OK").then_some(()).ok_or_else(|| io::Error::other(line))?;
    }
    let (mut input, mut output, mut heard_ms) = (Vec::new(), Vec::new(), clock::steady_ms());
    let mut sender = SlotSender::begin(engine, &server.service, export, &mut output)?;
    while sender.step(&mut output, Duration::ZERO)? {
        // After an error, the next read reports the reason of the target.
        let _ = socket.write_all(&std::mem::take(&mut output)).await;
        match server.within(POLL_MS, socket.read_buf(&mut input)).await {
            Ok(1..) => heard_ms = clock::steady_ms(),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {}
            Ok(0) | Err(_) => break,
        }
        report_signals(engine, export.establish.name, &mut input).map_err(io::Error::other)?;
        if has_timed_out(clock::steady_ms() - heard_ms, &engine.config.load()) {
            return Err(io::Error::other(TARGET_SILENT));
        }
    }
    Err(io::Error::other(TARGET_LOST))
}

pub async fn remove_keys(server: Rc<ServerState>, mut removals: UnboundedReceiver<Removal>) {
    while let Some(removal) = removals.recv().await {
        work_on_disk(&server).await;
        wait_for_writes(&server).await;
        removal.run(&server.engine);
    }
}

pub async fn handle_strays(server: Rc<ServerState>, task: StrayTask) {
    match task {
        StrayTask::Ask(questions) => {
            let mut findings = Vec::new();
            for (owner, slots) in questions {
                let slots_with_keys = server.engine.slots_with_keys(&slots);
                let reply = match slots_with_keys.is_empty() {
                    true => OwnerReply::Silence,
                    false => server.within(CALL_MS, read_nodes(&server, &owner)).await.unwrap_or(OwnerReply::Silence),
                };
                findings.push(Finding { slots, slots_with_keys, reply });
            }
            server.engine.administer_cluster(|state| state.on_owners_asked(findings));
        }
        StrayTask::Remove { slots, saved } => {
            wait_for_writes(&server).await;
            server.service.remove_stray_keys(&slots, &saved);
        }
    }
}

async fn read_nodes(server: &ServerState, owner: &NodeAddress) -> io::Result<OwnerReply> {
    let mut socket = server.dial(&owner.ip, owner.port, Purpose::Question);
    let mut text =
        vec![0; call(&mut socket, &["CLUSTER", "NODES"]).await?[1..].parse().expect("the length of a string")];
    socket.read_exact(&mut text).await?;
    Ok(OwnerReply::Nodes(String::from_utf8(text).expect("a text")))
}

// ---- MIGRATE --------------------------------------------------------------------------------------------------------

pub async fn migrate(server: Rc<ServerState>, mut jobs: UnboundedReceiver<MigrateJob>) {
    while let Some(mut job) = jobs.recv().await {
        let (mut result, limit_ms) = (MigrateResult::default(), job.request.timeout.as_millis() as u64);
        if let Err(error) = server.within(limit_ms, send_keys(&server, &job.request, &mut result)).await {
            result.error = Some(format!("IOERR {error}"));
        }
        while let MigrateProgress::FinishLater(same_job, same_result) =
            server.with_executor(|executor| finish_migration(executor, job, result))
        {
            server.sleep(POLL_MS).await;
            (job, result) = (*same_job, same_result);
        }
    }
}

async fn send_keys(server: &ServerState, request: &MigrateRequest, result: &mut MigrateResult) -> io::Result<()> {
    let port = String::from_utf8_lossy(&request.port).parse().expect("a port");
    let mut socket = server.dial(&String::from_utf8_lossy(&request.host), port, Purpose::Command);
    call(&mut socket, &["SELECT", &request.db.to_string()]).await?;
    for key in &request.keys {
        let left_ms =
            key.expiry_ms.map_or(0, |expiry_ms| expiry_ms.saturating_sub(clock::unix_ms()).max(1)).to_string();
        let (words, mut command) =
            ([b"RESTORE-ASKING", &key.key[..], left_ms.as_bytes(), &key.payload, b"REPLACE"], Vec::new());
        write_command(&mut command, &words[..4 + usize::from(request.replace)]);
        socket.write_all(&command).await?;
        let error = read_line(&mut socket).await?.strip_prefix('-').map(|error| format!("ERR {error}"));
        result.accepted.push(error.is_none());
        result.error = result.error.take().or(error);
    }
    Ok(())
}

// ---- failovers ------------------------------------------------------------------------------------------------------

pub async fn force_failover(server: Rc<ServerState>, replica: NodeAddress) {
    let mut socket = server.dial(&replica.ip, replica.port, Purpose::Command);
    let commands = async {
        call(&mut socket, &["PING"]).await?;
        call(&mut socket, &["CLUSTER", "FAILOVER", "FORCE"]).await
    };
    // After an error, the primary asks again.
    let _ = server.within(CALL_MS, commands).await;
}

/// Does the steps that follow SIGTERM, until the log can be closed.
pub async fn prepare_stop(server: &ServerState) {
    let (engine, started_ms) = (&server.engine, clock::steady_ms());
    let deadline_ms = started_ms + u64::from(engine.config.load().shutdown_timeout) * 1000;
    let wait_while = async |condition: &dyn Fn() -> bool| {
        while condition() && clock::steady_ms() < deadline_ms {
            engine.start_full_syncs_now();
            server.sleep(POLL_MS).await;
        }
    };
    engine.pause.set_shutdown(true);
    let has_replicas = engine.expects_replicas(started_ms);
    wait_while(&|| engine.slots.has_migration()).await;
    engine.pause.hold_migration();
    if !has_replicas {
        return;
    }
    let end = engine.feeds.replication_stream.end();
    engine.feeds.replication_stream.request_acks();
    wait_while(&|| engine.must_wait_for_replicas(end, started_ms)).await;
    let Some(handover) = engine.administer_cluster(ClusterState::begin_handover).flatten() else { return };
    let hand_over = async {
        if handover.request == HandoverRequest::Command {
            let mut socket = server.dial(&handover.address.ip, handover.address.port, Purpose::Command);
            call(&mut socket, &["CLUSTER", "FAILOVER"]).await?;
        }
        while engine.cluster.read(|state| state.is_handing_over(&handover)) == Some(true) {
            server.sleep(POLL_MS).await;
        }
        Ok(())
    };
    // The process ends in any case.
    let _ = server.within(CALL_MS, hand_over).await;
}

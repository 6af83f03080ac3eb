//! The source of an atomic move, without its socket: sends the keys, then their changes from the replication stream.
//!
//! SNAPSHOT-EOF is sent only when few changes are left. The target answers it after it has run all earlier commands. So
//! the pause that follows is short, even if the keys took long.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use super::PersistenceService;
use crate::base::clock;
use crate::cluster::moves::protocol::{Signal, SyncCommand};
use crate::cluster::moves::{ExportPhase, MoveEvent, MoveName, Phase};
use crate::engine::Engine;
use crate::engine::cluster::ExportProgress;
use crate::engine::cluster::actions::{Export, ExportOrder};
use crate::engine::replication::replication_stream::ReplicationCursor;
use crate::execution::slot_filter::{FilterError, SlotFilter};
use crate::replication::replica_progress::output_limit;
use crate::resp::parser::{self, Parsed, RequestLimits};

/// Commands are collected up to this size before they are sent.
const SEND_BYTES: usize = 64 << 10;
/// The export has caught up if at most this many bytes of the stream are not read yet.
const CAUGHT_UP_BYTES_MAX: u64 = 64 << 10;
const ACK_MS: u64 = 1000;
/// Maximum length of a command of the target.
const SIGNAL_BYTES_MAX: usize = 16 << 10;

pub const TARGET_LOST: &str =
    "Connection lost to target. If it still runs, its server log may name a command that it has refused.";
pub const TARGET_SILENT: &str = "The target has sent nothing for repl-timeout seconds";

/// How far the last changes before the handover are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Drain {
    NotOrdered,
    WaitingForWrites,
    Until {
        offset: u64,
    },
    /// Later changes come from expiry and eviction. They could remove a key that the new owner has written.
    Complete,
}

/// The commands that are not sent yet. Dropping this value frees what the export has used.
struct Output<'e> {
    engine: &'e Engine,
    export: &'e Export,
    bytes: Vec<u8>,
    /// False if the export has turned the replication stream on.
    had_stream: bool,
}

pub struct SlotSender<'e> {
    cursor: ReplicationCursor,
    filter: SlotFilter,
    input: Vec<u8>,
    is_caught_up: bool,
    drain: Drain,
    ack_ms: u64,
    /// This field is dropped last, when no cursor keeps the stream.
    output: Output<'e>,
}

impl<'e> SlotSender<'e> {
    /// Sends the keys. The target must have accepted ESTABLISH. Writes to `socket` must time out after a short time.
    pub fn begin(
        engine: &'e Engine,
        service: &PersistenceService,
        export: &'e Export,
        socket: &mut impl io::Write,
    ) -> io::Result<SlotSender<'e>> {
        let (name, slots) = (export.establish.name, &export.establish.slots);
        let had_stream = engine.feeds.replication_stream.accepts_effects();
        let mut output = Output { engine, export, bytes: SyncCommand::Signal(Signal::Ack).encode(), had_stream };
        output.report_done(ExportPhase::Connecting);
        let key_count = |id| engine.keyspace.lock(id).key_count() as u64;
        let mut progress = ExportProgress { sent_keys: 0, total_keys: slots.iter().map(key_count).sum() };
        let cursor = service.export_slots(slots, |commands, key_count, cursor| {
            progress.sent_keys += key_count as u64;
            engine.cluster.exports.lock().insert(name, progress);
            output.bytes.extend_from_slice(commands);
            if output.bytes.len() >= SEND_BYTES { output.send(socket, cursor) } else { Ok(()) }
        })?;
        let filter =
            SlotFilter::new(slots.clone(), engine.keyspace.rules.load(), offset_of(&cursor)?, &engine.config.load());
        let (input, drain) = (Vec::new(), Drain::NotOrdered);
        Ok(SlotSender { cursor, filter, input, is_caught_up: false, drain, ack_ms: 0, output })
    }

    /// Sends the next changes, and carries out the next order. Without new changes, waits for an order for at most
    /// `wait`. Returns false if the move has ended.
    pub fn step(&mut self, socket: &mut impl io::Write, wait: Duration) -> io::Result<bool> {
        let SlotSender { cursor, filter, input, output, .. } = self;
        let (engine, export) = (output.engine, output.export);
        let stream_end = || engine.feeds.replication_stream.end();
        input.clear();
        let is_idle = cursor.read(input).ok_or_else(stream_restarted)? == 0;
        if self.drain != Drain::Complete {
            filter.feed(input, &mut output.bytes).map_err(filter_error)?;
        }
        if clock::steady_ms() >= self.ack_ms {
            self.ack_ms = clock::steady_ms() + ACK_MS;
            output.bytes.extend(SyncCommand::Signal(Signal::Ack).encode());
        }
        if is_idle || output.bytes.len() >= SEND_BYTES {
            output.send(socket, cursor)?;
        }
        let offset = offset_of(cursor)?;
        if !self.is_caught_up && stream_end() - offset <= CAUGHT_UP_BYTES_MAX {
            self.is_caught_up = true;
            output.report_done(ExportPhase::Snapshotting);
        }
        // Wait only for the running writes and the prepared transactions. A write that begins now sees that its slot is held, and waits.
        let has_records = || engine.has_records_for(&export.establish.slots);
        if self.drain == Drain::WaitingForWrites && !has_records() && engine.have_writes_ended() && !has_records() {
            self.drain = Drain::Until { offset: stream_end() };
        }
        if matches!(self.drain, Drain::Until { offset: end } if end <= offset) {
            self.drain = Drain::Complete;
            // The keys of a damaged slot are not in memory, so the target lacks them.
            if let Some((id, reason)) =
                engine.slots.refused().iter().find(|(id, _)| export.establish.slots.contains(*id))
            {
                return Err(io::Error::other(format!("Slot {} is refused: {reason}", id.number())));
            }
            output.report_done(ExportPhase::Pausing);
        }
        match export.orders.recv_timeout(if is_idle { wait } else { Duration::ZERO }) {
            Ok(ExportOrder::Send(signal)) => {
                output.bytes.extend(SyncCommand::Signal(signal).encode());
                filter.forget_database();
                output.send(socket, cursor)?;
            }
            Ok(ExportOrder::Drain) => self.drain = Drain::WaitingForWrites,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(false),
        }
        Ok(true)
    }
}

impl Output<'_> {
    fn report_done(&self, phase: ExportPhase) {
        self.engine.report_move_event(self.export.establish.name, MoveEvent::Done(Phase::Export(phase)));
    }

    /// Sends all bytes. Fails if the export has ended, or if too many changes wait behind `cursor`.
    fn send(&mut self, socket: &mut impl io::Write, cursor: &ReplicationCursor) -> io::Result<()> {
        let mut rest = &self.bytes[..];
        while !rest.is_empty() {
            let config = self.engine.config.load();
            let limit_bytes = output_limit(config.client_output_buffer_limit.replica, &config).hard_bytes;
            if self.export.is_closed.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::BrokenPipe.into());
            } else if limit_bytes > 0 && cursor.lag() > limit_bytes {
                return Err(io::Error::other("The waiting changes exceed client-output-buffer-limit for replicas"));
            }
            match socket.write(rest) {
                Ok(count) => rest = &rest[count..],
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
        self.bytes.clear();
        Ok(())
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        let engine = self.engine;
        engine.cluster.exports.lock().remove(&self.export.establish.name);
        if !self.had_stream {
            engine.drop_backlog(|| !engine.is_replica() && !engine.replication.replicas.has_had_replica());
        }
    }
}

fn stream_restarted() -> io::Error {
    io::Error::other("The replication stream has restarted, or the move lags too far behind it")
}

fn offset_of(cursor: &ReplicationCursor) -> io::Result<u64> {
    cursor.offset().ok_or_else(stream_restarted)
}

fn filter_error(error: FilterError) -> io::Error {
    match error {
        FilterError::Invalid(invalid) => io::Error::other(invalid.to_string()),
        FilterError::OtherSlots => io::Error::other("A command has changed these slots together with others"),
    }
}

/// Reports the complete commands of the target in `input`, and removes them. The error says why the move is broken.
pub fn report_signals(engine: &Engine, name: MoveName, input: &mut Vec<u8>) -> Result<(), String> {
    let limits = RequestLimits { bulk_bytes_max: SIGNAL_BYTES_MAX as i64, authenticated: false };
    loop {
        let mut words = Vec::new();
        let consumed = match parser::parse(input, limits, &mut words) {
            Parsed::Complete { consumed } => consumed,
            Parsed::Incomplete { .. } if input.len() <= SIGNAL_BYTES_MAX => return Ok(()),
            _ => return Err("The target has sent invalid bytes".into()),
        };
        match SyncCommand::parse(words.get(2..).unwrap_or_default()) {
            Ok(SyncCommand::Signal(signal)) => engine.report_move_event(name, MoveEvent::Received(signal)),
            Ok(SyncCommand::Failure { reason, .. }) => return Err(format!("The target has ended the move: {reason}")),
            Ok(SyncCommand::Capabilities) => {}
            Ok(SyncCommand::Establish(_)) | Err(_) => return Err("The target has sent an unknown command".into()),
        }
        input.drain(..consumed);
    }
}

//! Receives the data for a rewind: the missed commands, and on a second connection a copy of the diverged slots. Both
//! go to temporary files, so a failed connection changes nothing. `replication::rewind` describes the steps.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use tokio::io::AsyncBufReadExt;
use tokio::time::timeout;

use super::{ConnectAttempt, PrimarySocket};
use crate::engine::replicas::full_sync::unlinked_file;
use crate::log::stream_file::StreamMark;
use crate::persistence::service::RewindFiles;
use crate::replication::history::{History, StreamPoint};
use crate::replication::link_error::LinkError;
use crate::replication::psync::Exactness;
use crate::replication::replica::{Handshake, HandshakeAction, ReplicaInfo};
use crate::replication::rewind::{RewindError, RewindPlan};
use crate::replication::slot_copy::{CopyDecoder, Frame};

fn temporary_file() -> Result<File, RewindError> {
    Ok(unlinked_file(&PathBuf::from(format!("temp-rewind-{}", std::process::id())))?)
}

fn link_failed(error: LinkError) -> RewindError {
    RewindError::Link(error.to_string())
}

impl ConnectAttempt<'_> {
    /// Rewinds, after the primary has agreed to continue at the branch. `id` is its replication id.
    pub(super) async fn rewind(
        &self,
        socket: &mut PrimarySocket,
        plan: &RewindPlan,
        id: &str,
    ) -> Result<(), LinkError> {
        let (engine, offset, slots) = (&self.link.engine, plan.branch.point.offset, plan.copied.len());
        tracing::info!("Rewinding to the offset {offset}. Slots to copy: {slots}");
        let outcome = if slots == 0 { self.rewind_stream(plan, id) } else { self.rewind_slots(socket, plan, id).await };
        if let Err(error) = outcome {
            engine.replication.rewind.lock().on_failure(&error);
            return Err(LinkError::Rewind(Box::new(error)));
        }
        tracing::info!("The rewind is complete at the offset {}.", engine.feeds.replication_stream.end());
        engine.forget_reported_loss();
        if engine.continue_relay(self.generation, None) { Ok(()) } else { Err(LinkError::Outdated) }
    }

    /// Removes the discarded commands from the stream. They have changed no data.
    fn rewind_stream(&self, plan: &RewindPlan, id: &str) -> Result<(), RewindError> {
        let (engine, offset) = (&self.link.engine, plan.branch.point.offset);
        let history = plan.branch.primary_history.up_to(StreamPoint { id: id.to_owned(), offset });
        let _exclusive_guard = engine.global_lock.lock_exclusive();
        if !self.is_current() {
            return Err(link_failed(LinkError::Outdated));
        }
        engine.truncate_stream(StreamMark { offset, database: plan.database }, &history);
        Ok(())
    }

    async fn rewind_slots(&self, socket: &mut PrimarySocket, plan: &RewindPlan, id: &str) -> Result<(), RewindError> {
        let (engine, service) = (&self.link.engine, &self.link.service);
        self.begin_sync();
        let mut files = RewindFiles { missed: temporary_file()?, copy: temporary_file()? };
        let (mut copy_socket, history, end) = self.request_copy(plan).await.map_err(link_failed)?;
        let missed_bytes = end.offset.checked_sub(plan.branch.point.offset).filter(|_| end.id == id);
        self.receive(socket, missed_bytes.ok_or(RewindError::WrongCopy)?, &mut files.missed).await?;
        service.check_missed(plan, &files.missed)?;
        self.receive_copy(&mut copy_socket, plan, end.offset, &mut files.copy).await?;
        drop(copy_socket);
        // PSYNC FAILOVER promotes the primary after the first handshake has read its history. So use the history of the
        // second handshake.
        let shared_offset = engine.stream_history().branch_point(&history).map(|point| point.offset);
        let save = || service.save_discarded_writes(shared_offset, id);
        service.rewind(self.generation, plan, &files, &history.up_to(end), save)
    }

    /// Opens the second connection. Returns its socket, the history of the primary, and the position of the copy.
    async fn request_copy(&self, plan: &RewindPlan) -> Result<(PrimarySocket, History, StreamPoint), LinkError> {
        let mut socket = self.connect().await?;
        let info = ReplicaInfo {
            copy_slots: Some(Box::new(plan.copied.clone())),
            node_id: None,
            ..self.link.engine.replica_info()
        };
        let (mut handshake, mut commands) = Handshake::start(info);
        loop {
            self.send(&mut socket, &commands).await?;
            match (handshake.handle_line(&self.read_line(&mut socket).await?)?, handshake.primary_history()) {
                (HandshakeAction::Send(more), _) => commands = more,
                (
                    HandshakeAction::FullSync { replication_id: id, offset, exactness: Exactness::Exact, .. },
                    Some(history),
                ) => {
                    return Ok((socket, history.clone(), StreamPoint { id, offset }));
                }
                _ => return Err(LinkError::NoCopy),
            }
        }
    }

    async fn receive_copy(
        &self,
        socket: &mut PrimarySocket,
        plan: &RewindPlan,
        offset: u64,
        file: &mut File,
    ) -> Result<(), RewindError> {
        // Skip the line with the length or the end mark. The last frame shows where the copy ends.
        while self.read_line(socket).await.map_err(link_failed)?.is_empty() {}
        let mut decoder = CopyDecoder::default();
        while let Some(bytes) = decoder.needed_bytes() {
            let mut piece = Vec::new();
            self.receive(socket, bytes, &mut piece).await?;
            file.write_all(&piece)?;
            if let Some(Frame::Start(start)) = decoder.decode(piece)?
                && (start.offset != offset || !plan.copied.iter().eq(start.slots))
            {
                return Err(RewindError::WrongCopy);
            }
        }
        Ok(())
    }

    /// Copies exactly `bytes` from the socket to `to`.
    async fn receive(
        &self,
        socket: &mut PrimarySocket,
        mut bytes: u64,
        to: &mut impl Write,
    ) -> Result<(), RewindError> {
        while bytes > 0 {
            let received = match timeout(self.timeout(), socket.fill_buf()).await {
                Err(_) => Err(LinkError::Silent),
                Ok(Ok([])) => Err(LinkError::Closed),
                Ok(filled) => filled.map_err(LinkError::Socket),
            };
            let received = received.map_err(link_failed)?;
            let count = bytes.min(received.len() as u64) as usize;
            to.write_all(&received[..count])?;
            socket.consume(count);
            bytes -= count as u64;
        }
        Ok(())
    }
}

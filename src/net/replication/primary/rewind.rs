//! Does the I/O of a rewind: receives the missed commands, and on a second connection a copy of the diverged slots.
//! Both go to temporary files. `replication::rewind` decides the order of the steps, and what follows a failure.

use std::fs::File;
use std::io::Write;
use std::net::Shutdown;

use socket2::SockRef;

use super::ConnectAttempt;
use super::keepalive::Keepalive;
use crate::engine::temporary_files::temporary_file;
use crate::net::client::{Connection, Fault};
use crate::persistence::replication::rewind::{RewindFiles, check_copy, check_missed, cut_stream};
use crate::replication::history::{History, StreamPoint};
use crate::replication::link_error::LinkError;
use crate::replication::replica::{CopyAction, ack_command};
use crate::replication::rewind::{Rewind, RewindError, RewindPlan, RewindStep};
use crate::replication::slot_copy::{CopyDecoder, Frame};

/// The second connection of a rewind, and the temporary files.
struct Transfer {
    copy_socket: Connection,
    files: RewindFiles<File>,
}

impl ConnectAttempt<'_> {
    /// Rewinds, after the primary has agreed to continue at the branch. `id` is its replication id.
    pub(super) async fn rewind(&self, socket: &mut Connection, plan: &RewindPlan, id: &str) -> Result<(), LinkError> {
        let (engine, offset, slots) = (&self.link.engine, plan.branch.point.offset, plan.copied.len());
        tracing::info!("Rewinding to the offset {offset}. Slots to copy: {slots}");
        // After PSYNC, the primary closes a link without acknowledgements. So repeat the offset that PSYNC has sent.
        let _keepalive = Keepalive::start(socket.stream(), ack_command(offset, 0)).map_err(LinkError::Socket)?;
        let outcome = self.run_rewind(socket, Rewind::start(plan.clone(), id)).await;
        engine.end_rewind(self.generation, outcome)
    }

    async fn run_rewind(&self, socket: &mut Connection, mut rewind: Rewind) -> Result<(), LinkError> {
        let (engine, service, mut transfer) = (&self.link.engine, &self.link.service, None);
        loop {
            match (rewind.step(), &mut transfer) {
                (RewindStep::Complete, _) => return Ok(()),
                (RewindStep::CutStream, _) => cut_stream(engine, self.generation, &rewind)?,
                (RewindStep::RequestCopy, _) => {
                    transfer = Some(self.begin_transfer(&mut rewind).await?);
                    continue;
                }
                (step, None) => unreachable!("{step:?} comes after the request for the copy"),
                (RewindStep::ReceiveMissed { bytes }, Some(to)) => {
                    self.receive(socket, bytes, &mut to.files.missed).await?
                }
                (RewindStep::CheckMissed, Some(to)) => check_missed(engine, rewind.plan(), &mut to.files.missed)?,
                (RewindStep::ReceiveCopy, Some(to)) => self.receive_copy(&rewind, to).await?,
                (RewindStep::CheckCopy, Some(to)) => check_copy(engine, rewind.plan(), &mut to.files.copy)?,
                (RewindStep::SaveDiscarded { shared_offset }, _) => {
                    service.save_discarded_writes(shared_offset, &rewind.history().end.id);
                }
                (RewindStep::ChangeSlots, Some(to)) => service.rewind(self.generation, &rewind, &mut to.files)?,
            }
            rewind.finish_step();
        }
    }

    async fn begin_transfer(&self, rewind: &mut Rewind) -> Result<Transfer, LinkError> {
        self.begin_sync();
        let new_file = || temporary_file().map_err(RewindError::from);
        let files = RewindFiles { missed: new_file()?, copy: new_file()? };
        let (copy_socket, history, position) = self.request_copy(rewind.plan()).await?;
        rewind.on_copy_offer(position, &history, &self.link.engine.stream_history())?;
        Ok(Transfer { copy_socket, files })
    }

    /// Opens the second connection. Returns its socket, the history of the primary, and the position of the copy.
    async fn request_copy(&self, plan: &RewindPlan) -> Result<(Connection, History, StreamPoint), LinkError> {
        let mut socket = self.connect().await?;
        let (mut handshake, mut commands) = self.link.engine.begin_copy_handshake(plan);
        loop {
            socket.send(&commands).await?;
            match handshake.handle_copy_line(&self.read_line(&mut socket).await?)? {
                CopyAction::Send(more) => commands = more,
                CopyAction::Receive { primary_history, position } => return Ok((socket, primary_history, position)),
            }
        }
    }

    /// Stores the copy, and closes its connection.
    async fn receive_copy(&self, rewind: &Rewind, transfer: &mut Transfer) -> Result<(), LinkError> {
        let socket = &mut transfer.copy_socket;
        // Skip the line with the length or the end mark. The last frame shows where the copy ends.
        while self.read_line(socket).await?.is_empty() {}
        let mut decoder = CopyDecoder::default();
        while let Some(bytes) = decoder.needed_bytes() {
            let mut piece = Vec::new();
            self.receive(socket, bytes, &mut piece).await?;
            transfer.files.copy.write_all(&piece).map_err(RewindError::Disk)?;
            if let Some(Frame::Start(start)) = decoder.decode(piece).map_err(RewindError::Copy)? {
                rewind.check_copy_start(&start)?;
            }
        }
        // An error means that the connection is closed already.
        let _ = SockRef::from(&socket.stream().socket).shutdown(Shutdown::Write);
        Ok(())
    }

    /// Copies exactly `bytes` from the socket to `to`.
    async fn receive(&self, socket: &mut Connection, mut bytes: u64, to: &mut impl Write) -> Result<(), LinkError> {
        while bytes > 0 {
            socket.timeout = self.timeout();
            let received = socket.peek().await.map_err(|error| match Fault::from(error) {
                fault if fault.is_timeout() => LinkError::Silent,
                Fault::Read(error) => LinkError::Socket(error),
                _ => LinkError::Closed,
            })?;
            let count = bytes.min(received.len() as u64) as usize;
            to.write_all(&received[..count]).map_err(RewindError::Disk)?;
            socket.consume(count);
            bytes -= count as u64;
        }
        Ok(())
    }
}

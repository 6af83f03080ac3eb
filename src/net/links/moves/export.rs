//! The connection of a source to its target. `persistence::slot_sender` decides what it sends.

use std::io::{self, Read};
use std::net::Shutdown;
use std::time::Duration;

use super::peer;
use crate::base::memory;
use crate::cluster::moves::protocol::SyncCommand;
use crate::cluster::moves::{MoveEvent, MoveName};
use crate::engine::Engine;
use crate::engine::cluster::actions::Export;
use crate::persistence::service::PersistenceService;
use crate::persistence::slot_sender::{SlotSender, TARGET_LOST, TARGET_SILENT, report_signals};
use crate::tls::BlockingStream;

/// Time between two checks for new changes.
const STREAM_POLL: Duration = Duration::from_millis(1);
/// Time between two checks if a write that waits must stop.
const CLOSE_POLL: Duration = Duration::from_millis(50);

/// Runs until the move ends or an error occurs.
pub(super) fn run(engine: &Engine, service: &PersistenceService, export: &Export) -> io::Result<()> {
    let name = export.establish.name;
    let establish = SyncCommand::Establish(export.establish.clone()).encode();
    let (stream, first_bytes) = peer::begin_move(engine, &export.address, &establish)?.take_over_blocking()?;
    stream.socket.set_write_timeout(Some(CLOSE_POLL))?;
    let send_slots = || {
        let mut sender = SlotSender::begin(engine, service, export, &mut &stream)?;
        while sender.step(&mut &stream, STREAM_POLL)? {}
        io::Result::Ok(())
    };
    std::thread::scope(|scope| {
        let read = || {
            engine.report_move_event(name, MoveEvent::Broken(read_signals(engine, name, first_bytes.chain(&stream))))
        };
        std::thread::Builder::new().name("slot-signals".into()).spawn_scoped(scope, read)?;
        let _end = SocketEnd(&stream);
        match memory::run_job(send_slots) {
            // The reader reports the reason of the target.
            Err(error) if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {}
            Err(error) => engine.report_move_event(name, MoveEvent::Broken(error.to_string())),
            Ok(()) => {}
        }
        Ok(())
    })
}

/// Ends the reader when the writer ends, also after a panic. The reader still gets the bytes that have arrived.
struct SocketEnd<'s>(&'s BlockingStream);

impl Drop for SocketEnd<'_> {
    fn drop(&mut self) {
        // An error means that the connection is closed already.
        let _ = self.0.socket.shutdown(Shutdown::Both);
    }
}

/// Reports the signals of the target. Returns why the connection has ended.
fn read_signals(engine: &Engine, name: MoveName, mut socket: impl Read) -> String {
    let (mut input, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        match socket.read(&mut buffer) {
            Ok(count @ 1..) => input.extend_from_slice(&buffer[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return TARGET_SILENT.into(),
            Ok(_) | Err(_) => return TARGET_LOST.into(),
        }
        if let Err(reason) = report_signals(engine, name, &mut input) {
            return reason;
        }
    }
}

//! Clients of one worker. They send random requests. Their changes are kept with the ticket of the fsync round that
//! will make them durable.

use std::sync::Arc;

use super::change_history::{ChangeHistory, SlotPositions, advance_positions, slot_digest};
use super::commands::RequestWords;
use super::server::SimulatedServer;
use crate::base::random::Rng;
use crate::engine::clients::origin::Origin;
use crate::engine::clients::{ClientHandle, Peer};
use crate::engine::{EffectSink, Session, Worker};
use crate::execution::{CommandLookup, Executor, RequestBatch};

/// Number of sessions for each worker.
const SESSIONS: u64 = 2;

/// Ticket of an fsync round, and the last change of each slot that this round makes durable.
pub type TicketedChanges = (u64, SlotPositions);

/// Clients of one worker.
pub struct WorkerClients {
    executor: Executor,
    sessions: Vec<Session>,
}

impl WorkerClients {
    pub fn new(server: &SimulatedServer, worker: usize) -> WorkerClients {
        let session = || {
            let handle =
                ClientHandle::new(server.engine.clients.next_id(), Peer::Unix { path: "test".into() }, 0, 0, 0);
            Session::trusted(Arc::new(handle))
        };
        let worker = Worker::new(server.engine.clone(), worker);
        WorkerClients {
            executor: Executor::new(worker, Arc::new(CommandLookup::with_default_names())),
            sessions: (0..SESSIONS).map(|_| session()).collect(),
        }
    }

    /// Runs these requests in one session. Returns the replies and the changes.
    pub fn run(
        &mut self,
        server: &SimulatedServer,
        rng: &mut Rng,
        lines: &[RequestWords],
    ) -> (Vec<u8>, Option<TicketedChanges>) {
        let session = &mut self.sessions[rng.below(SESSIONS) as usize];
        let mut replies = Vec::new();
        let mut done = 0;
        while done < lines.len() {
            let arguments: Vec<&[u8]> = lines[done..].iter().flatten().map(Vec::as_slice).collect();
            let ends = lines[done..].iter().scan(0, |end, line| {
                *end += line.len();
                Some(*end)
            });
            let ends: Vec<usize> = ends.collect();
            let batch = RequestBatch { arguments: &arguments, request_ends: &ends, raw: None };
            // The request is not retried later. So it waits for the locks that it needs.
            session.origin = Origin::WaitingClient;
            let progress = self.executor.run(session, &batch, &mut replies);
            assert!(progress.completed > 0, "{progress:?}");
            // Some commands reply later, for example FLUSHALL when it frees much memory. Their changes are already
            // made.
            session.blocked_on = None;
            done += progress.completed;
        }
        let lane = self.executor.worker.index;
        let changed = server.recorder.take_changed(lane);
        if lines[0] == [b"MULTI"] && memchr::memmem::find(&replies, b"MISCONF").is_some() && !server.has_failed() {
            assert_eq!(changed, SlotPositions::new(), "a refused write has split a transaction");
        }
        let ticketed = (!changed.is_empty()).then(|| (server.recorder.ticket(), changed));
        (replies, ticketed)
    }
}

/// Records digests of the slots that were just changed. No other thread may change them.
pub fn record_digests(server: &SimulatedServer, history: &mut ChangeHistory, changed: &SlotPositions) {
    changed.keys().for_each(|slot| history.set_digest(*slot, slot_digest(&server.engine, *slot)));
}

/// Changes that are durable, and changes whose fsync round has not succeeded yet.
#[derive(Default)]
pub struct DurableProgress {
    /// Changes that are durable for sure.
    pub durable: SlotPositions,
    pub pending: Vec<TicketedChanges>,
}

impl DurableProgress {
    /// Makes the changes of all rounds up to `durable` count as durable.
    pub fn finish_round(&mut self, durable: u64) {
        for (_, positions) in self.pending.extract_if(.., |(ticket, _)| *ticket <= durable) {
            advance_positions(&mut self.durable, &positions);
        }
    }

    /// Returns the last change of each slot, durable or not.
    pub fn all(&self) -> SlotPositions {
        let mut all = self.durable.clone();
        self.pending.iter().for_each(|(_, positions)| advance_positions(&mut all, positions));
        all
    }
}

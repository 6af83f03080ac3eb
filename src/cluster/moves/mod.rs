//! Atomic moves: a set of slots goes to another shard as one piece. `by_key` has the other kind of move.
//!
//! ```text
//! source (`export`)                                        target (`import`)
//! Announcing    ---- on the bus: ping -------------------->
//! Connecting    ---- ESTABLISH ---------------------------> Preparing        stores its record
//! Snapshotting  ---- the keys, then their changes --------> Receiving
//! Replicating   ---- SNAPSHOT-EOF ------------------------> Storing          its log and replicas get the keys
//! Pausing       <--- REQUEST-PAUSE ------------------------ WaitingForPause
//! Paused        ---- the last changes, PAUSED ------------> StoringRest
//! Asked         <--- REQUEST-FAILOVER --------------------- Ready
//! Granting           stores its record
//! Granted       ---- FAILOVER-GRANTED --------------------> Granted
//! Removing      <--- on the bus: claim with a new epoch --- Claimed
//! ```
//! These are the messages of Valkey (`protocol`). Before `Granting` or `Ready`, a side can give up by itself. After that,
//! it is *in doubt*: it keeps its keys, and serves none of them. It waits for the other shard, unless that shard is
//! forgotten, a third shard takes the slots, or a Valkey source times out.
//!
//! A *record* (`records`) makes this survive restarts and failovers. It is in nodes.conf of the primary and of its
//! replicas. The current primaries of both shards ask each other about their records on the bus (`questions`):
//! - The target claims the slots only if the source shard has its record. From then on, the claim cannot be undone.
//! - The source takes the slots back only if the target shard has no record, and so can never claim them.
//!
//! A node with the record of a source does not claim the slots. So no new epoch of its shard can take them back.
//!
//! `stray_keys` has the rule for keys in the slots of other shards, for both kinds of moves.

pub mod by_key;
mod export;
mod import;
pub mod peer_imports;
mod peers;
mod phase;
pub mod protocol;
mod questions;
pub mod records;
pub mod stray_keys;

use std::collections::VecDeque;
use std::sync::Arc;

pub use self::phase::{ExportPhase, ImportPhase, Phase};
use self::protocol::{Establish, Signal};
pub use self::questions::Answer;
use self::records::RecordKind;
use self::stray_keys::Strays;
use super::admin::AdminResult;
use super::node::NodeAddress;
use super::node_id::NodeId;
use super::state::ClusterState;
use super::step::Action;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;

/// The name of a move has the format of a node id.
pub type MoveName = NodeId;

/// Number of ended moves that a node remembers.
const ENDED_MOVES_MAX: usize = 1000;
/// Longest time for which clients wait for a handover. A move that is not in doubt then fails.
pub const HANDOVER_MS_MAX: u64 = 5000;
/// Longest wait for the log and the replicas after the keys are removed.
const FINISHING_MS_MAX: u64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Success,
    Cancelled,
    Failed(String),
}

/// The I/O that a move needs. The caller reports the end of some tasks with [`MoveEvent::Done`].
#[derive(Clone, Debug)]
pub enum MoveTask {
    /// Connect to the target, send ESTABLISH, and report `Connecting` as done. Then send the keys and their changes.
    /// Report `Snapshotting` as done when few changes are left.
    Export {
        address: NodeAddress,
        establish: Establish,
    },
    /// Wait for the running commands, and send their changes. Then report `Done`.
    Drain,
    /// Send CLUSTER MIGRATESLOTS to the source.
    Request {
        address: NodeAddress,
        slots: Arc<SlotSet>,
        target: NodeId,
    },
    /// Reply to ESTABLISH.
    Accept,
    Send(Signal),
    /// Close the connection. A source is told why the move has failed.
    Close {
        failure: Option<String>,
    },
    /// Remove the keys of these slots, unless this node owns the slot. Then report `Done`.
    RemoveKeys(Arc<SlotSet>),
    /// Write the log to the disk. Then report `Done`.
    SyncLog,
}

#[derive(Clone, Debug)]
pub enum MoveEvent {
    /// The task of this phase is complete.
    Done(Phase),
    Received(Signal),
    /// The connection has ended or a task has failed, for this reason.
    Broken(String),
}

/// A replica that must store the record of a move.
#[derive(Clone, Copy, Debug)]
struct Keeper {
    id: NodeId,
    has_stored: bool,
}

#[derive(Clone, Debug)]
pub struct Move {
    pub name: MoveName,
    /// The id for CLUSTER MIGRATION. It differs from the name if this node has requested the move.
    pub id: MoveName,
    pub is_import: bool,
    /// The slots at the start of the move.
    pub requested_slots: Arc<SlotSet>,
    /// The node of the other side. It changes after a failover.
    pub peer: NodeId,
    pub phase: Phase,
    /// Set as soon as it is known.
    pub outcome: Option<Outcome>,
    pub created_ms: u64,
    /// Time at which the phase began.
    pub since_ms: u64,
    /// Time of the last message of the other side.
    pub heard_ms: u64,
    handover_began_ms: Option<u64>,
    /// Duration of the handover.
    pub pause_ms: u64,
    /// The slots that no later move has taken over.
    slots: Arc<SlotSet>,
    /// The epoch of the source when the record was made. All later owners of the slots have higher epochs.
    epoch: u64,
    has_link: bool,
    keepers: Vec<Keeper>,
    /// The offset of the replication stream when the phase began.
    offset: u64,
    /// True if the log had this offset on the disk.
    is_synced: bool,
    /// Number of pongs from a Valkey peer since the connection has ended.
    pong_count: u8,
    /// True if the handover has lasted too long. Clients then get errors instead of waiting.
    is_overdue: bool,
}

impl Move {
    /// Returns true if the move is not decided, as far as this node knows.
    pub fn is_running(&self) -> bool {
        !self.phase.is_decided() && self.phase != Phase::Inherited(RecordKind::Remove)
    }

    /// `myself` is the id of this node.
    pub fn source_and_target(&self, myself: NodeId) -> (NodeId, NodeId) {
        if self.is_import { (self.peer, myself) } else { (myself, self.peer) }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Moves {
    running: Vec<Move>,
    /// The oldest is first.
    ended: VecDeque<Move>,
    strays: Strays,
}

/// What the moves mean for the commands of clients. Part of the topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MovingSlots {
    /// Slots of this shard that are being copied to another shard. They include `held`.
    pub leaving: SlotSet,
    /// Slots of this shard whose commands must wait.
    pub held: SlotSet,
    /// The held slots whose commands get an error instead.
    pub overdue: SlotSet,
    /// Slots of other shards whose keys are here. Clients do not see these keys.
    pub hidden: SlotSet,
    /// The hidden slots whose keys must stay.
    pub importing: SlotSet,
    /// The hidden slots that belong to no atomic move. See [`stray_keys`].
    pub stray: SlotSet,
    /// True if commands that can use any slot must wait.
    pub is_handing_over: bool,
}

impl ClusterState {
    /// Returns the moves in which this node has taken part. The newest is first.
    pub fn moves(&self) -> Vec<&Move> {
        let all = self.moves.running.iter().rev().chain(self.moves.ended.iter().rev());
        let mut all: Vec<&Move> = all.collect();
        all.sort_by_key(|one| std::cmp::Reverse(one.created_ms));
        all
    }

    pub(super) fn moving_slots(&self) -> MovingSlots {
        let stray = self.moves.strays.slots.clone();
        let mut moving = MovingSlots { hidden: stray.clone(), stray, ..MovingSlots::default() };
        for one in &self.moves.running {
            moving.is_handing_over |= one.phase.is_handover() && !one.is_overdue;
            let kind = one.record_kind();
            for slot in one.slots.iter() {
                if !self.is_in_my_shard(slot) {
                    moving.hidden.extend(kind.map(|_| slot));
                    moving.importing.extend((kind == Some(RecordKind::Import)).then_some(slot));
                } else if !one.phase.holds_slots() {
                    moving.leaving.extend(matches!(one.phase, Phase::Export(_)).then_some(slot));
                } else {
                    moving.leaving.insert(slot);
                    moving.held.insert(slot);
                    moving.overdue.extend(one.is_overdue.then_some(slot));
                }
            }
        }
        moving
    }

    /// Returns true if this node must not serve a slot that it owns.
    #[cfg(test)]
    pub fn holds_slot(&self, slot: SlotId) -> bool {
        self.moves.running.iter().any(|one| one.phase.holds_slots() && one.slots.contains(slot))
    }

    /// Returns true if a move waits for acknowledgements of the replicas.
    pub fn awaits_acks(&self) -> bool {
        self.moves.running.iter().any(|one| one.phase.waits_for_copies())
    }

    /// Returns true if this node is the target of a running move.
    pub fn has_running_import(&self) -> bool {
        self.moves.running.iter().any(|one| one.is_import)
    }

    /// Returns true if this node has imported keys that it can give up to free memory, or is removing them.
    pub fn can_free_imported_keys(&self) -> bool {
        let can_free = |one: &Move| {
            (one.phase.may_give_up() && one.has_link) || matches!(one.phase, Phase::Decided | Phase::Removing)
        };
        self.moves.running.iter().any(|one| one.is_import && one.record_kind().is_some() && can_free(one))
    }

    pub fn on_move_event(&mut self, name: MoveName, event: MoveEvent) {
        let Some(at) = self.find_move(name) else { return };
        let one = &mut self.moves.running[at];
        match (event, one.phase) {
            (MoveEvent::Done(done), phase) if done != phase => {}
            (MoveEvent::Done(_), Phase::Removing) => self.enter(at, Phase::Finishing),
            (MoveEvent::Done(_), phase) if phase.waits_for_copies() => one.is_synced = true,
            (MoveEvent::Done(_), Phase::Export(phase)) => self.on_export_task_done(at, phase),
            (MoveEvent::Done(_), Phase::Import(ImportPhase::Preparing)) => self.accept_import(at),
            (MoveEvent::Done(_), _) => {}
            (MoveEvent::Received(signal), _) => self.on_signal(at, signal),
            (MoveEvent::Broken(reason), _) => self.on_broken_link(at, reason),
        }
    }

    fn on_signal(&mut self, at: usize, signal: Signal) {
        let one = &mut self.moves.running[at];
        one.heard_ms = self.environment.now_ms;
        match (signal, one.phase) {
            _ if signal == Signal::Ack || !one.has_link => {}
            (Signal::RequestPause, Phase::Export(ExportPhase::Replicating)) => self.pause_export(at),
            (Signal::RequestFailover, Phase::Export(ExportPhase::Paused)) => {
                self.enter(at, Phase::Export(ExportPhase::Asked));
                self.ask_about_move(at);
            }
            (Signal::SnapshotEof, Phase::Import(ImportPhase::Receiving)) => {
                self.enter(at, Phase::Import(ImportPhase::Storing))
            }
            (Signal::Paused, Phase::Import(ImportPhase::WaitingForPause)) => {
                self.enter(at, Phase::Import(ImportPhase::StoringRest));
            }
            (Signal::FailoverGranted, Phase::Import(ImportPhase::Ready)) => self.on_granted_signal(at),
            // The answer on the bus was faster.
            (Signal::FailoverGranted, Phase::Import(ImportPhase::Granted)) => {}
            _ => self.on_broken_link(at, format!("The other node has sent {} at the wrong time", signal.name())),
        }
    }

    fn on_broken_link(&mut self, at: usize, reason: String) {
        let one = &self.moves.running[at];
        // Valkey keeps no record, and serves its slots again if the target does not claim them.
        let is_abandoned = one.phase.is_import_in_doubt() && one.has_link && !self.peer_keeps_records(at);
        if one.phase.may_give_up() || is_abandoned {
            self.decide(at, Outcome::Failed(reason));
        } else {
            self.close_move_link(at, Some(reason));
        }
    }

    /// Cancels the matching moves that are not in doubt yet. Returns their number.
    pub fn cancel_moves(&mut self, matches: impl Fn(&Move) -> bool) -> usize {
        self.give_up_moves(matches, &Outcome::Cancelled)
    }

    fn give_up_moves(&mut self, matches: impl Fn(&Move) -> bool, outcome: &Outcome) -> usize {
        let is_chosen = |one: &Move| one.phase.may_give_up() && one.outcome.is_none() && matches(one);
        let chosen: Vec<usize> =
            (0..self.moves.running.len()).filter(|at| is_chosen(&self.moves.running[*at])).collect();
        for at in chosen.iter().copied() {
            match self.moves.running[at].phase {
                // The move stays, so that the ESTABLISH of the source is refused.
                Phase::Import(ImportPhase::Requested) => self.set_outcome(at, outcome.clone()),
                _ => self.decide(at, outcome.clone()),
            }
        }
        chosen.len()
    }

    /// Call this before the keys of all slots are removed. Ends the moves, or fails if imported keys must stay.
    pub fn prepare_flush(&mut self) -> AdminResult {
        if self.moves.running.iter().any(|one| one.phase.is_import_in_doubt()) {
            return Err("Slots are being handed over to this node. Try again later.".into());
        }
        self.give_up_moves(|_| true, &Outcome::Failed("Data was flushed".into()));
        Ok(())
    }

    /// Makes `slots` free for a new move. Fails with a slot of a move that is not decided yet.
    pub(super) fn free_slots_for_move(&mut self, slots: &SlotSet) -> Result<(), SlotId> {
        if let Some(slot) = self.undecided_slot(slots) {
            return Err(slot);
        }
        for one in self.moves.running.iter_mut().filter(|one| one.slots.intersects(slots)) {
            one.slots = Arc::new(one.slots.without(slots));
            (self.changes.config, self.changes.topology) = (true, true);
        }
        Ok(())
    }

    pub(super) fn undecided_slot(&self, slots: &SlotSet) -> Option<SlotId> {
        let undecided = self.moves.running.iter().filter(|one| !one.phase.is_decided());
        undecided.flat_map(|one| one.slots.iter()).find(|slot| slots.contains(*slot))
    }

    // ---- phases -------------------------------------------------------------------------------------------------

    fn find_move(&self, name: MoveName) -> Option<usize> {
        self.moves.running.iter().position(|one| one.name == name)
    }

    /// Adds a move without a connection, and returns its index.
    fn add_move(&mut self, name: MoveName, peer: NodeId, slots: Arc<SlotSet>, phase: Phase) -> usize {
        let now_ms = self.environment.now_ms;
        self.moves.running.push(Move {
            name,
            id: name,
            is_import: !matches!(phase, Phase::Export(_) | Phase::Inherited(RecordKind::Export)),
            requested_slots: slots.clone(),
            peer,
            phase,
            outcome: None,
            created_ms: now_ms,
            since_ms: now_ms,
            heard_ms: now_ms,
            handover_began_ms: phase.is_handover().then_some(now_ms),
            pause_ms: 0,
            slots,
            epoch: 0,
            has_link: false,
            keepers: Vec::new(),
            offset: 0,
            is_synced: false,
            pong_count: 0,
            is_overdue: false,
        });
        self.changes.topology = true;
        self.moves.running.len() - 1
    }

    fn run_task(&mut self, at: usize, task: MoveTask) {
        let Move { name, phase, .. } = self.moves.running[at];
        self.actions.push(Action::Move { name, phase, task });
    }

    fn enter(&mut self, at: usize, phase: Phase) {
        let (now_ms, one) = (self.environment.now_ms, &mut self.moves.running[at]);
        debug_assert!(!one.has_link || !matches!(phase, Phase::Inherited(_) | Phase::Ended), "the connection is open");
        let before = (one.record_kind(), one.phase.is_handover(), one.phase.holds_slots());
        let was_export = matches!(one.phase, Phase::Export(_));
        (one.phase, one.since_ms, one.offset, one.is_synced) = (phase, now_ms, self.environment.offset, false);
        if phase.is_handover() {
            one.handover_began_ms.get_or_insert(now_ms);
        } else if let Some(began_ms) = one.handover_began_ms.take() {
            one.pause_ms = now_ms.saturating_sub(began_ms);
        }
        self.changes.config |= before.0 != one.record_kind();
        self.changes.topology |= before != (one.record_kind(), phase.is_handover(), phase.holds_slots())
            || was_export != matches!(phase, Phase::Export(_));
        if phase.waits_for_copies() {
            self.run_task(at, MoveTask::SyncLog);
            // The request would change the final offset of a manual failover.
            self.actions.extend((!self.manual_failover.pauses_writes()).then_some(Action::RequestAcks));
        }
    }

    fn close_move_link(&mut self, at: usize, failure: Option<String>) {
        if std::mem::take(&mut self.moves.running[at].has_link) {
            self.run_task(at, MoveTask::Close { failure });
        }
    }

    fn set_outcome(&mut self, at: usize, outcome: Outcome) {
        let one = &mut self.moves.running[at];
        let (name, count, direction) = (one.name, one.slots.len(), if one.is_import { "from" } else { "to" });
        let what = format!("The move {name} of {count} slots {direction} the node {}", one.peer);
        let failure = match &outcome {
            Outcome::Success => None,
            Outcome::Cancelled => Some("It was cancelled".to_owned()),
            Outcome::Failed(reason) => Some(reason.clone()),
        };
        match &failure {
            None => tracing::info!("{what} is complete."),
            Some(reason) => tracing::warn!("{what} has failed: {reason}"),
        }
        one.outcome = Some(outcome);
        self.close_move_link(at, failure);
    }

    /// Ends a move. If this node has keys of it in the slots of another shard, removes them.
    fn decide(&mut self, at: usize, outcome: Outcome) {
        let one = &self.moves.running[at];
        let has_keys = if one.is_import { one.record_kind().is_some() } else { outcome == Outcome::Success };
        if one.outcome.is_none() {
            self.set_outcome(at, outcome);
        }
        self.enter(at, if has_keys { Phase::Decided } else { Phase::Ended });
    }

    /// Does all steps of the moves that are possible now.
    pub(super) fn advance_moves(&mut self) {
        self.advance_strays();
        // Before the first tick, the data set is not loaded.
        if self.moves.running.is_empty() || self.started_ms == 0 {
            return;
        }
        for at in 0..self.moves.running.len() {
            self.follow_peer(at);
            loop {
                let before = self.moves.running[at].phase;
                self.advance_move(at);
                if self.moves.running[at].phase == before {
                    break;
                }
            }
        }
        self.archive_ended_moves();
    }

    fn archive_ended_moves(&mut self) {
        let Moves { running, ended, .. } = &mut self.moves;
        ended.extend(running.extract_if(.., |one| one.phase == Phase::Ended).filter(|one| one.outcome.is_some()));
        ended.drain(..ended.len().saturating_sub(ENDED_MOVES_MAX));
    }

    fn advance_move(&mut self, at: usize) {
        let (one, now_ms) = (&self.moves.running[at], self.environment.now_ms);
        match (one.phase, self.myself().is_replica()) {
            (Phase::Ended, _) | (Phase::Inherited(_), true) => {}
            (_, true) => self.hand_move_to_primary(at),
            (Phase::Inherited(kind), false) => self.take_over_record(at, kind),
            (Phase::Export(phase), false) => self.advance_export(at, phase),
            (Phase::Import(phase), false) => self.advance_import(at, phase),
            (Phase::Decided, false) if !self.manual_failover.pauses_writes() => {
                self.enter(at, Phase::Removing);
                self.run_task(at, MoveTask::RemoveKeys(self.moves.running[at].slots.clone()));
            }
            (Phase::Decided | Phase::Removing, false) => {}
            (Phase::Finishing, false) => {
                let has_removal = |id: &NodeId| self.has_acked(id, one.offset);
                let is_stored = one.is_synced && self.working_replicas().iter().all(has_removal);
                if is_stored || now_ms > one.since_ms + FINISHING_MS_MAX {
                    self.enter(at, Phase::Ended);
                    self.ping_replicas();
                }
            }
        }
    }

    /// Called at each tick.
    pub(super) fn check_moves(&mut self, is_new_second: bool) {
        for at in 0..self.moves.running.len() {
            let one = &mut self.moves.running[at];
            let began_ms = one.handover_began_ms.map(|began_ms| began_ms.max(self.started_ms));
            let is_overdue = began_ms.is_some_and(|began_ms| self.environment.now_ms > began_ms + HANDOVER_MS_MAX);
            self.changes.topology |= std::mem::replace(&mut one.is_overdue, is_overdue) != is_overdue;
            if is_overdue && one.phase.may_give_up() {
                self.decide(at, Outcome::Failed("The handover has taken too long".into()));
            } else if is_new_second
                && one.has_link
                && matches!(one.phase, Phase::Import(now) if now > ImportPhase::Preparing)
            {
                self.run_task(at, MoveTask::Send(Signal::Ack));
            }
            self.ask_about_move(at);
        }
    }
}

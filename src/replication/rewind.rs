//! The rewind: if the stream of a replica differs from the stream of its primary, the replica replaces only the slots
//! that have diverged.
//!
//! ```text
//!                  B                 C
//! this server:  ---+--discarded--|   :      the discarded commands name the diverged slots
//! primary:      ---+--missed---------+--->  a copy has these slots and the catalog as they are at C
//! ```
//! The replica continues at the branch offset B, with a normal PSYNC. [`Rewind`] then has the order of the steps, and
//! [`RewindState`] decides what follows a failure. If no slot has diverged, C is B and no copy is needed. Only this
//! case also works with a primary of Redis or Valkey.

use std::{fmt, io};

use super::history::{History, StreamPoint};
use super::link_error::LinkError;
use super::psync::Exactness;
use super::slot_copy::{CopyError, CopyStart};
use super::stream_parser::{InvalidStream, Reach};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::log::replication::StreamMark;

/// Number of attempts before a full sync.
const ATTEMPTS_MAX: u32 = 3;

/// The reason why a rewind is impossible or has failed.
#[derive(Debug)]
pub enum RewindError {
    /// The effect of a command is not limited to known slots.
    UnknownSlots,
    /// The primary cannot send a copy of some slots.
    NoSlotCopies,
    /// Missed commands have moved data between diverged slots and other slots. The value has all slots that the copy
    /// needs.
    MoreSlots(Box<SlotSet>),
    /// The copy belongs to another stream, or has other slots.
    WrongCopy,
    Stream(InvalidStream),
    Copy(CopyError),
    /// There was a newer REPLICAOF, or the server shuts down.
    Cancelled,
    /// A temporary file or the log has failed.
    Disk(io::Error),
    /// The primary uses a database that this server does not have.
    NoDatabase(u16),
    /// A command of the primary has failed on this server.
    CommandFailed,
    Panicked,
}

impl From<InvalidStream> for RewindError {
    fn from(error: InvalidStream) -> RewindError {
        RewindError::Stream(error)
    }
}

impl From<CopyError> for RewindError {
    fn from(error: CopyError) -> RewindError {
        RewindError::Copy(error)
    }
}

impl From<io::Error> for RewindError {
    fn from(error: io::Error) -> RewindError {
        RewindError::Disk(error)
    }
}

impl From<RewindError> for LinkError {
    fn from(error: RewindError) -> LinkError {
        LinkError::Rewind(Box::new(error))
    }
}

impl fmt::Display for RewindError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RewindError::UnknownSlots => out.write_str("the effect of a command is not limited to known slots"),
            RewindError::NoSlotCopies => out.write_str("the primary cannot send single slots"),
            RewindError::MoreSlots(slots) => write!(out, "later commands make it need {} slots", slots.len()),
            RewindError::WrongCopy => out.write_str("the primary has sent another copy than the requested one"),
            RewindError::Stream(error) => error.fmt(out),
            RewindError::Copy(error) => error.fmt(out),
            RewindError::Disk(error) => write!(out, "the data directory cannot be used: {error}"),
            RewindError::Cancelled => out.write_str("the server has another primary now, or shuts down"),
            RewindError::NoDatabase(database) => write!(out, "this server has no database {database}"),
            RewindError::CommandFailed => out.write_str("a command of the primary has failed"),
            RewindError::Panicked => out.write_str("the thread panicked"),
        }
    }
}

/// Whether this server may rewind.
///
/// ```text
///         a link fails, or more slots are needed           the last attempt fails, or any other error
/// Ready ----------------------------------------> Retry ----------------------------------------------> GivenUp
///   ^-------------- a sync succeeds ----------------+--------------------------------------------------------+
///
/// any state -- the data set changes outside of the stream --> NoExactCopy -- a full sync succeeds --> Ready
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RewindState {
    #[default]
    Ready,
    /// The next attempt also copies `slots`.
    Retry {
        failures: u32,
        slots: Box<SlotSet>,
    },
    GivenUp,
    NoExactCopy,
}

impl RewindState {
    /// Returns the state after a full sync.
    pub fn after_full_sync(exactness: Exactness) -> RewindState {
        match exactness {
            Exactness::Exact => RewindState::Ready,
            Exactness::Inexact => RewindState::NoExactCopy,
        }
    }

    pub fn exactness(&self) -> Exactness {
        if *self == RewindState::NoExactCopy { Exactness::Inexact } else { Exactness::Exact }
    }

    /// Returns the slots that the next attempt copies besides the diverged ones, or `None` if there is no next attempt.
    pub fn extra_slots(&self) -> Option<SlotSet> {
        match self {
            RewindState::Ready => Some(SlotSet::default()),
            RewindState::Retry { slots, .. } => Some((**slots).clone()),
            RewindState::GivenUp | RewindState::NoExactCopy => None,
        }
    }

    /// Called if an attempt to rewind ends with this error.
    pub fn on_link_error(&mut self, error: &LinkError) {
        if let LinkError::Rewind(error) = error { self.on_failure(error) } else { self.on_link_failure() }
    }

    pub fn on_failure(&mut self, error: &RewindError) {
        match error {
            RewindError::MoreSlots(slots) => self.retry_with(slots),
            RewindError::Cancelled | RewindError::WrongCopy => self.on_link_failure(),
            RewindError::UnknownSlots
            | RewindError::NoSlotCopies
            | RewindError::Stream(_)
            | RewindError::Copy(_)
            | RewindError::Disk(_)
            | RewindError::NoDatabase(_)
            | RewindError::CommandFailed
            | RewindError::Panicked => {
                if *self != RewindState::NoExactCopy {
                    *self = RewindState::GivenUp;
                }
            }
        }
    }

    /// Called if one of the two connections fails during a rewind.
    pub fn on_link_failure(&mut self) {
        self.retry_with(&SlotSet::default());
    }

    fn retry_with(&mut self, more_slots: &SlotSet) {
        let Some(extra) = self.extra_slots() else { return };
        *self = match if let RewindState::Retry { failures, .. } = self { *failures + 1 } else { 1 } {
            ATTEMPTS_MAX => RewindState::GivenUp,
            failures => RewindState::Retry { failures, slots: Box::new(extra.union(more_slots)) },
        };
    }

    /// Called after a partial sync and after a rewind.
    pub fn on_partial_sync(&mut self) {
        if *self != RewindState::NoExactCopy {
            *self = RewindState::Ready;
        }
    }
}

/// The slots whose content differs between this server and the primary, at one offset of the stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DivergedSlots(SlotSet);

/// What to do with a missed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replay {
    Run,
    Skip,
}

impl DivergedSlots {
    /// Adds the slots of a command that only this server has run.
    pub fn add_discarded(&mut self, reach: &Reach) -> Result<(), RewindError> {
        match reach {
            Reach::Nothing | Reach::Multi | Reach::Exec => {}
            Reach::Keys { slots, .. } => slots.iter().for_each(|slot| _ = self.0.insert(*slot)),
            // Each copy has the catalog. So any slot will do to ask for one.
            Reach::Catalog => _ = self.0.insert(SlotId::of_key(b"")),
            Reach::Everything | Reach::Server | Reach::Unknown => return Err(RewindError::UnknownSlots),
        }
        Ok(())
    }

    /// Decides if the next missed command runs. If the command is skipped, all of its slots count as diverged from then
    /// on. No client sees the data during a rewind, so a transaction can run in part.
    pub fn add_missed(&mut self, reach: &Reach) -> Result<Replay, RewindError> {
        let Reach::Keys { slots, is_per_key } = reach else {
            return match reach {
                Reach::Everything => Ok(Replay::Run),
                Reach::Nothing | Reach::Multi | Reach::Exec | Reach::Catalog => Ok(Replay::Skip),
                Reach::Server | Reach::Unknown | Reach::Keys { .. } => Err(RewindError::UnknownSlots),
            };
        };
        let diverged = slots.iter().filter(|slot| self.0.contains(**slot)).count();
        if diverged == 0 || *is_per_key && diverged < slots.len() {
            return Ok(Replay::Run);
        }
        self.add_discarded(reach).map(|()| Replay::Skip)
    }

    /// Checks that a copy of `slots` replaces all diverged slots.
    pub fn check_copied(&self, slots: &SlotSet) -> Result<(), RewindError> {
        if self.0.iter().all(|slot| slots.contains(slot)) {
            return Ok(());
        }
        Err(RewindError::MoreSlots(Box::new(self.0.union(slots))))
    }
}

/// The point after which this server and its primary have different streams. This server has commands after this point,
/// or another replication id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    pub point: StreamPoint,
    pub primary_history: History,
    /// False for a primary of Redis or Valkey.
    pub has_slot_copies: bool,
}

/// A rewind that this server asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RewindPlan {
    pub branch: Branch,
    /// The database that the stream has selected at the branch.
    pub database: u16,
    /// The slots that have diverged at the branch.
    pub diverged: DivergedSlots,
    /// The slots to copy. They include the diverged ones.
    pub copied: SlotSet,
}

impl RewindPlan {
    /// Plans to copy the diverged slots and `extra`, which is the result of [`RewindState::extra_slots`]. Fails if a
    /// copy is needed and the primary cannot send it.
    pub fn new(branch: Branch, database: u16, diverged: DivergedSlots, extra: &SlotSet) -> Result<Self, RewindError> {
        let copied = if diverged.0.is_empty() { SlotSet::default() } else { diverged.0.union(extra) };
        if !copied.is_empty() && !branch.has_slot_copies {
            return Err(RewindError::NoSlotCopies);
        }
        Ok(RewindPlan { branch, database, diverged, copied })
    }

    /// Returns the place in the stream at which the discarded commands and the missed commands begin.
    pub fn branch_mark(&self) -> StreamMark {
        StreamMark { offset: self.branch.point.offset, database: self.database }
    }
}

/// The work that a rewind needs next.
///
/// ```text
/// no slot has diverged:  CutStream --------------------------------------------------------------+
///                                                                                                v
/// otherwise:  RequestCopy --> ReceiveMissed --> CheckMissed --> ReceiveCopy                   Complete
///                                                                    |                           ^
///                                                                    v                           |
///                                                               CheckCopy --> SaveDiscarded --> ChangeSlots
/// ```
/// Only `CutStream` and `ChangeSlots` change the server. After an error, the caller drops the rewind, closes its
/// connections, and passes the error to [`RewindState`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RewindStep {
    /// Remove the discarded commands from the stream. They have changed no data.
    CutStream,
    /// Ask for a copy of the planned slots on a second connection. [`Rewind::on_copy_offer`] ends this step.
    RequestCopy,
    /// Store the missed commands, which are the next `bytes` bytes on the first connection.
    ReceiveMissed { bytes: u64 },
    /// Check that the missed commands can run, and that the copy will have the slots of all skipped commands.
    CheckMissed,
    /// Store the copy. [`Rewind::check_copy_start`] must accept its first frame.
    ReceiveCopy,
    /// Read the stored copy, and check that all its records can run.
    CheckCopy,
    /// Save the commands after this offset for the operator. `None` means that the offset is unknown.
    SaveDiscarded { shared_offset: Option<u64> },
    /// Run the missed commands on the other slots, and replace the copied slots. In the stream, replace the discarded
    /// commands by the missed ones.
    ChangeSlots,
    /// Continue with the stream of the first connection.
    Complete,
}

/// One attempt to rewind. The caller does the work of [`Rewind::step`], and then calls [`Rewind::finish_step`].
#[derive(Clone, Debug)]
pub struct Rewind {
    plan: RewindPlan,
    step: RewindStep,
    /// The history of this server after the rewind. Until the primary offers a copy, it ends at the branch.
    history: History,
    /// The offset up to which this server and the primary have the same stream. `None` if it is unknown.
    shared_offset: Option<u64>,
}

impl Rewind {
    /// Starts a rewind, after the primary has agreed to continue at the branch. `primary_id` is its replication id.
    pub fn start(plan: RewindPlan, primary_id: &str) -> Rewind {
        let offset = plan.branch.point.offset;
        let history = plan.branch.primary_history.up_to(StreamPoint { id: primary_id.to_owned(), offset });
        let step = if plan.copied.is_empty() { RewindStep::CutStream } else { RewindStep::RequestCopy };
        Rewind { plan, step, history, shared_offset: Some(offset) }
    }

    pub fn step(&self) -> RewindStep {
        self.step
    }

    pub fn plan(&self) -> &RewindPlan {
        &self.plan
    }

    /// Returns the history that this server has after the rewind. Its last id is that of the primary.
    pub fn history(&self) -> &History {
        assert_ne!(self.step, RewindStep::RequestCopy, "the offer of the copy sets the end");
        &self.history
    }

    /// Ends the step `RequestCopy`. The primary offers its slots as they are at `position`. `own` is the history of
    /// this server. `primary` must be the history from the second handshake: with PSYNC FAILOVER, the primary is
    /// promoted only at the end of the first handshake.
    pub fn on_copy_offer(
        &mut self,
        position: StreamPoint,
        primary: &History,
        own: &History,
    ) -> Result<(), RewindError> {
        assert_eq!(self.step, RewindStep::RequestCopy);
        let branch = &self.history.end;
        let bytes = position.offset.checked_sub(branch.offset).filter(|_| position.id == branch.id);
        self.step = RewindStep::ReceiveMissed { bytes: bytes.ok_or(RewindError::WrongCopy)? };
        self.shared_offset = own.branch_point(primary).map(|point| point.offset);
        self.history = primary.up_to(position);
        Ok(())
    }

    /// Checks that a copy has the planned slots, at the offered offset.
    pub fn check_copy_start(&self, start: &CopyStart) -> Result<(), RewindError> {
        let has_slots = self.plan.copied.iter().eq(start.slots.iter().copied());
        if has_slots && start.offset == self.history().end.offset { Ok(()) } else { Err(RewindError::WrongCopy) }
    }

    /// Goes to the next step, after the work of the current one has succeeded.
    pub fn finish_step(&mut self) {
        self.step = match self.step {
            RewindStep::ReceiveMissed { .. } => RewindStep::CheckMissed,
            RewindStep::CheckMissed => RewindStep::ReceiveCopy,
            RewindStep::ReceiveCopy => RewindStep::CheckCopy,
            RewindStep::CheckCopy => RewindStep::SaveDiscarded { shared_offset: self.shared_offset },
            RewindStep::SaveDiscarded { .. } => RewindStep::ChangeSlots,
            RewindStep::CutStream | RewindStep::ChangeSlots => RewindStep::Complete,
            RewindStep::RequestCopy | RewindStep::Complete => panic!("{:?} does not end in this way", self.step),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_slot::SlotId;
    use crate::base::random::Rng;

    const SLOTS: usize = 24;

    /// Returns a command, and a number that it writes. Only some commands need all slots.
    fn random_command(rng: &mut Rng, may_use_all: bool) -> (Reach, u64) {
        let count = if rng.below(4) == 0 { 2 + rng.below(2) } else { 1 };
        let slots = (0..count).map(|_| SlotId::new(rng.below(SLOTS as u64) as u16).unwrap()).collect();
        let reach = match rng.below(20) {
            0 if may_use_all => Reach::Everything,
            1 => Reach::Nothing,
            kind => Reach::Keys { slots, is_per_key: kind % 2 == 0 },
        };
        (reach, rng.next_u64())
    }

    /// Each slot has a number, which depends on all that the commands have read for it.
    fn run(data: &mut [u64; SLOTS], (reach, number): &(Reach, u64)) {
        let mix = |one: u64, other: u64| Rng::from_seed(one ^ other.rotate_left(7)).next_u64();
        match reach {
            Reach::Everything => *data = data.map(|value| mix(value, *number)),
            Reach::Keys { slots, is_per_key } => {
                let read = slots.iter().filter(|_| !is_per_key).fold(*number, |all, slot| mix(all, data[slot.index()]));
                slots.iter().for_each(|slot| data[slot.index()] = mix(data[slot.index()], read));
            }
            _ => {}
        }
    }

    #[test]
    fn a_rewind_ends_with_the_data_of_the_primary() {
        let mut widened = 0;
        for seed in 0..2000 {
            let mut rng = Rng::from_seed(seed);
            let (mut own, mut primary, mut diverged) = ([0; SLOTS], [0; SLOTS], DivergedSlots::default());
            for command in (0..rng.below(5)).map(|_| random_command(&mut rng, false)) {
                run(&mut own, &command);
                diverged.add_discarded(&command.0).unwrap();
            }
            let mut copied = diverged.0.clone();
            for command in (0..rng.below(20)).map(|_| random_command(&mut rng, true)) {
                run(&mut primary, &command);
                if diverged.add_missed(&command.0).unwrap() == Replay::Run {
                    run(&mut own, &command);
                }
            }
            if let Err(error) = diverged.check_copied(&copied) {
                let mut state = RewindState::Ready;
                state.on_failure(&error);
                (copied, widened) = (state.extra_slots().unwrap(), widened + 1);
                diverged.check_copied(&copied).unwrap();
            }
            copied.iter().for_each(|slot| own[slot.index()] = primary[slot.index()]);
            assert_eq!(own, primary, "seed {seed}");
        }
        assert!((100..1000).contains(&widened), "{widened}");
    }

    #[test]
    fn commands_with_unknown_slots_prevent_a_rewind() {
        for reach in [Reach::Everything, Reach::Server, Reach::Unknown] {
            assert!(DivergedSlots::default().add_discarded(&reach).is_err());
            assert_eq!(DivergedSlots::default().add_missed(&reach).is_ok(), reach == Reach::Everything);
        }
    }

    fn point(id: &str, offset: u64) -> StreamPoint {
        StreamPoint { id: id.into(), offset }
    }

    /// Starts a rewind to the offset 100 of the stream `old`, after which the primary has the stream `new`.
    fn start_rewind(slots: &[SlotId]) -> (Rewind, History) {
        let primary = History { earlier: vec![point("old", 100)], end: point("new", 120) };
        let branch = Branch { point: point("old", 100), primary_history: primary.clone(), has_slot_copies: true };
        let diverged = DivergedSlots(slots.iter().copied().collect());
        (Rewind::start(RewindPlan::new(branch, 0, diverged, &SlotSet::default()).unwrap(), "new"), primary)
    }

    #[test]
    fn a_rewind_checks_and_saves_before_it_changes_the_slots() {
        let (slots, own) = (vec![SlotId::of_key(b"a")], History { earlier: Vec::new(), end: point("old", 110) });
        let (mut rewind, primary) = start_rewind(&slots);
        for wrong in [point("new", 99), point("other", 130)] {
            assert!(matches!(rewind.on_copy_offer(wrong, &primary, &own), Err(RewindError::WrongCopy)));
        }
        rewind.on_copy_offer(point("new", 130), &primary, &own).unwrap();
        assert_eq!(*rewind.history(), History { end: point("new", 130), ..primary });
        for (offset, slots, is_right) in [(130, slots.clone(), true), (129, slots, false), (130, Vec::new(), false)] {
            assert_eq!(rewind.check_copy_start(&CopyStart { offset, selected_db: 0, slots }).is_ok(), is_right);
        }
        for step in [
            RewindStep::ReceiveMissed { bytes: 30 },
            RewindStep::CheckMissed,
            RewindStep::ReceiveCopy,
            RewindStep::CheckCopy,
            RewindStep::SaveDiscarded { shared_offset: Some(100) },
            RewindStep::ChangeSlots,
        ] {
            assert_eq!(rewind.step(), step);
            rewind.finish_step();
        }
        assert_eq!(rewind.step(), RewindStep::Complete);
    }

    #[test]
    fn without_diverged_slots_only_the_stream_is_cut() {
        let (mut rewind, _) = start_rewind(&[]);
        assert_eq!((rewind.step(), &rewind.history().end), (RewindStep::CutStream, &point("new", 100)));
        rewind.finish_step();
        assert_eq!(rewind.step(), RewindStep::Complete);
    }

    #[test]
    fn failures_lead_to_a_full_sync() {
        let mut state = RewindState::Ready;
        for _ in 0..ATTEMPTS_MAX {
            assert!(state.extra_slots().is_some());
            state.on_link_failure();
        }
        assert_eq!(state, RewindState::GivenUp);
        state.on_partial_sync();
        assert_eq!(state, RewindState::Ready);
        state.on_failure(&RewindError::UnknownSlots);
        assert_eq!(state.extra_slots(), None);
        state = RewindState::NoExactCopy;
        state.on_partial_sync();
        assert_eq!(state.extra_slots(), None);
    }
}

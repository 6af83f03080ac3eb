//! The rewind: if the stream of a replica differs from the stream of its primary, the replica replaces only the slots
//! that have diverged.
//!
//! ```text
//!                  B                 C
//! this server:  ---+--discarded--|   :      the discarded commands name the diverged slots
//! primary:      ---+--missed---------+--->  a copy of these slots has their content at C
//! ```
//! 1. The replica continues at the branch offset B, with a normal PSYNC.
//! 2. On a second connection, it asks for a copy of the diverged slots. It stores the copy and the missed commands.
//! 3. It runs the missed commands on the other slots, and then replaces the diverged slots.
//! 4. It replaces the discarded commands in its own stream by the missed ones.
//!
//! Nothing changes before step 3. If no slot has diverged, C is B and no copy is needed. Only this case also works with
//! a primary of Redis or Valkey.

use std::{fmt, io};

use super::history::{History, StreamPoint};
use super::slot_copy::CopyError;
use super::stream_parser::{InvalidStream, Reach};
use crate::base::slot_set::SlotSet;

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
    /// A connection has failed.
    Link(String),
    Disk(io::Error),
    /// This server cannot read its backlog, run a command or write its log.
    Server(String),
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
            RewindError::Link(text) | RewindError::Server(text) => out.write_str(text),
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
    /// Returns the slots that the next attempt copies besides the diverged ones, or `None` if there is no next attempt.
    pub fn extra_slots(&self) -> Option<SlotSet> {
        match self {
            RewindState::Ready => Some(SlotSet::default()),
            RewindState::Retry { slots, .. } => Some((**slots).clone()),
            RewindState::GivenUp | RewindState::NoExactCopy => None,
        }
    }

    pub fn on_failure(&mut self, error: &RewindError) {
        let Some(extra) = self.extra_slots() else { return };
        let failures = if let RewindState::Retry { failures, .. } = self { *failures + 1 } else { 1 };
        *self = match error {
            _ if failures == ATTEMPTS_MAX => RewindState::GivenUp,
            RewindError::MoreSlots(slots) => RewindState::Retry { failures, slots: Box::new(union(&extra, slots)) },
            RewindError::Link(_) | RewindError::WrongCopy => RewindState::Retry { failures, slots: Box::new(extra) },
            RewindError::UnknownSlots
            | RewindError::NoSlotCopies
            | RewindError::Stream(_)
            | RewindError::Copy(_)
            | RewindError::Disk(_)
            | RewindError::Server(_) => RewindState::GivenUp,
        }
    }

    /// Called after a partial sync and after a rewind.
    pub fn on_partial_sync(&mut self) {
        if *self != RewindState::NoExactCopy {
            *self = RewindState::Ready;
        }
    }
}

fn union(one: &SlotSet, other: &SlotSet) -> SlotSet {
    one.iter().chain(other.iter()).collect()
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
                Reach::Nothing | Reach::Multi | Reach::Exec => Ok(Replay::Skip),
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
        Err(RewindError::MoreSlots(Box::new(union(&self.0, slots))))
    }
}

/// The point after which this server and its primary have different streams. This server has commands after this point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    pub point: StreamPoint,
    pub primary_history: History,
    /// False for a primary of Redis, Valkey or an earlier Cairn.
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
        let copied = if diverged.0.is_empty() { SlotSet::default() } else { union(&diverged.0, extra) };
        if !copied.is_empty() && !branch.has_slot_copies {
            return Err(RewindError::NoSlotCopies);
        }
        Ok(RewindPlan { branch, database, diverged, copied })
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

    #[test]
    fn failures_lead_to_a_full_sync() {
        let mut state = RewindState::Ready;
        for _ in 0..ATTEMPTS_MAX {
            assert!(state.extra_slots().is_some());
            state.on_failure(&RewindError::Link(String::new()));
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

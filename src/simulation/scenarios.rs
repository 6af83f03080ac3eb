//! The tests: one script with a crash at each event, and random steps.

use std::path::Path;
use std::sync::OnceLock;

use super::network::MachineId;
use super::run_log::RunLog;
use super::volatile::{LIFETIME_MS_MAX, RequestKind};
use super::world::{Durability, Form, Interruption, Step, Work, World};
use super::writes::{REGISTERS, WriteKind};
use crate::base::memory;
use crate::base::random::Rng;
use crate::persistence::simulation::host::Crash;
use crate::seeds::run_seeds;

/// Numbers of seeds in a normal test run.
const SCRIPT_SEEDS: u64 = 4;
const RANDOM_SEEDS: u64 = 4;
/// Number of combinations of a machine, a kind of crash and a durability.
const CASES: u64 = 8;
/// Distance between two crashes of one case, in events, modulo the number of events. It is a prime number above that
/// number. So the first seeds reach all parts of the script, and later seeds reach each event.
const EVENT_STRIDE: u64 = 10_007;
const RANDOM_STEPS: usize = 120;
/// Percentage of the steps that come from `random_timed_step`. The seed selects one of these values.
const TIMED_PERCENTS: [u64; 3] = [40, 0, 80];
const DURABILITIES: [Durability; 2] = [Durability::Default, Durability::ReplicaAcks];
const CRASHES: [Crash; 2] = [Crash::Kill, Crash::PowerFailure];

/// A full sync, a partial sync, a failover with a rewind, a restart of each side, and a handover.
const SCRIPT: &[Step] = {
    use Step::{Checkpoint, Connect, Cut, Deliver, DeliverAll, Follow, HandOver, Heal, Promote, Read, Stop, Write};
    use WriteKind::{Bulk, Move, Register, Several, Single};
    &[
        Write(0, Several),
        Write(0, Register(0)),
        Connect(1),
        Deliver,
        Deliver,
        Write(0, Single),
        Heal,
        Write(0, Register(0)),
        Read(0, 0),
        Write(0, Several),
        Deliver,
        Write(0, Bulk),
        Write(0, Bulk),
        Write(0, Bulk),
        Cut(1),
        Write(0, Move),
        Connect(1),
        DeliverAll,
        Checkpoint(1),
        Write(0, Register(1)),
        Deliver,
        Write(0, Register(0)),
        Read(0, 0),
        Promote(1, Form::Command),
        Write(0, Several),
        Write(1, Register(1)),
        Read(1, 0),
        Write(1, Several),
        Follow(0, 1, Form::Command),
        Connect(0),
        DeliverAll,
        Read(1, 1),
        Write(1, Single),
        Stop(0),
        Write(1, Register(0)),
        Stop(1),
        Heal,
        HandOver(0),
        Read(0, 0),
        Write(0, Several),
        Heal,
    ]
};

fn with_log<R>(run: impl FnOnce() -> R) -> R {
    let _log = RunLog::begin();
    // A job frees old data sets itself. No lazyfree thread runs in the tests.
    memory::run_job(run)
}

/// Runs the script. After a crash, all servers start again before the next step.
fn run_script(directory: &Path, durability: Durability, crash: Option<(MachineId, Crash, u64)>) -> World {
    let mut world = World::new(0, directory, 2, durability);
    if let Some((machine, crash, events)) = crash {
        world.step(Step::Crash(machine, crash, events));
    }
    world.start_all();
    for step in SCRIPT {
        let crashes = world.coverage.crashes;
        world.step(*step);
        if world.coverage.crashes > crashes {
            world.start_all();
        }
    }
    world.finish();
    world
}

/// Runs the script without a crash. Returns the number of events of each machine.
fn count_events(directory: &Path, durability: Durability) -> [u64; 2] {
    let world = run_script(directory, durability, None);
    let (coverage, counts) = (world.coverage, [0, 1].map(|machine| world.host(machine).event_count()));
    assert_eq!((coverage.full_syncs, coverage.rewinds, coverage.handovers, world.checks.discard_count), (1, 1, 1, 1));
    // With `replica-acks`, a request for an acknowledgement follows each write, and ends the parallel run.
    // With tiering, a replica applies writes on one thread.
    assert!(coverage.parallel_writes > 0 || durability == Durability::ReplicaAcks || super::server::has_tiering());
    assert!(counts.iter().all(|count| *count < EVENT_STRIDE));
    counts
}

#[test]
fn a_crash_of_either_side_at_each_event() {
    let event_counts = [OnceLock::new(), OnceLock::new()];
    run_seeds("replication-script", SCRIPT_SEEDS, |seed, directory| {
        let (case, round) = (seed % CASES, seed / CASES);
        let [machine, crash, mode] =
            [case & 1, case >> 1 & 1, u64::from(case.count_ones() & 1)].map(|bit| bit as usize);
        let count =
            event_counts[mode].get_or_init(|| with_log(|| count_events(directory, DURABILITIES[mode])))[machine];
        if round < count {
            let event = (round * EVENT_STRIDE + count * (2 + case) / 7) % count;
            with_log(|| run_script(directory, DURABILITIES[mode], Some((machine, CRASHES[crash], event))));
        }
    });
}

fn random_step(rng: &mut Rng, machine_count: usize, primary: MachineId, crashes: &[Crash]) -> Step {
    let [any, other] = [0; 2].map(|_| rng.below(machine_count as u64) as usize);
    let mostly_primary = if rng.below(4) == 0 { any } else { primary };
    let register = rng.below(REGISTERS as u64) as usize;
    let events_max = 1 << rng.below(8);
    let events = rng.below(events_max);
    match rng.below(200) {
        0..=11 => Step::Write(mostly_primary, WriteKind::Single),
        12 if rng.below(2) == 0 => Step::Write(mostly_primary, WriteKind::RuleAcrossSlots),
        12..=14 => Step::Write(mostly_primary, WriteKind::Rule),
        15..=24 => Step::Write(mostly_primary, WriteKind::Several),
        25..=39 => Step::Write(mostly_primary, WriteKind::Register(register)),
        40 => Step::Write(mostly_primary, WriteKind::Large),
        41 | 42 => Step::Write(mostly_primary, WriteKind::Bulk),
        43..=45 => Step::Write(mostly_primary, WriteKind::Move),
        46 if rng.below(3) == 0 => Step::Write(mostly_primary, WriteKind::WholeDatabase),
        47..=59 => Step::Read(mostly_primary, register),
        60..=84 => Step::Connect(any),
        85..=94 => Step::DeliverAll,
        95..=97 => Step::Cut(any),
        98..=101 => Step::Tick(any),
        102 | 103 => Step::SyncLog(any),
        104 => Step::Checkpoint(any),
        105 => Step::Stop(any),
        106..=109 => Step::Crash(any, crashes[rng.below(crashes.len() as u64) as usize], events),
        110..=124 => Step::Start(any),
        125..=130 => Step::Promote(any, Form::Command),
        131..=133 => Step::HandOver(any),
        134..=143 => Step::Follow(any, primary, Form::Command),
        144..=146 => Step::Follow(any, other, Form::Command),
        147..=149 => Step::Heal,
        _ => Step::Deliver,
    }
}

/// Returns a step with volatile keys, time or pauses.
fn random_timed_step(rng: &mut Rng, machine_count: usize, primary: MachineId) -> Step {
    let any = rng.below(machine_count as u64) as usize;
    let other = (primary + 1 + rng.below(machine_count as u64 - 1) as usize) % machine_count;
    let mostly_primary = if rng.below(4) == 0 { any } else { primary };
    let interruptions = [Interruption::Pause, Interruption::Failover(other), Interruption::Replacement(other)];
    let interruption = interruptions[rng.below(3) as usize];
    match rng.below(200) {
        0..=49 => Step::Request(mostly_primary, RequestKind::Change),
        50..=76 => Step::Request(any, RequestKind::Read),
        77..=79 => Step::Interrupt(Work::Request(RequestKind::ReadAll), interruption),
        80..=94 => Step::Request(any, RequestKind::Wait),
        95 => Step::Request(mostly_primary, RequestKind::Flush),
        96 if rng.below(2) == 0 => Step::Write(mostly_primary, WriteKind::AllDatabases),
        96..=124 => Step::PassTime(1 + rng.below(LIFETIME_MS_MAX)),
        125..=128 => Step::Expire(any),
        129..=131 => Step::Interrupt(Work::Expiry, interruption),
        132 => Step::Interrupt(Work::Request(RequestKind::Flush), interruption),
        133 if rng.below(2) == 0 => Step::Interrupt(Work::Write(WriteKind::AllDatabases), interruption),
        133..=135 => Step::Pause(mostly_primary),
        136..=139 => Step::Unpause(mostly_primary),
        140..=143 => Step::Failover(other),
        144..=146 => Step::AbortFailover(mostly_primary),
        147..=164 => Step::Tick(any),
        165..=167 => Step::Promote(other, Form::Transaction),
        168..=175 => Step::Follow(other, primary, Form::Transaction),
        176 | 177 => Step::Interrupt(Work::Sync, interruption),
        178..=181 => Step::InterruptReplica(other, (rng.below(3) == 0).then_some(any)),
        182..=189 => Step::Connect(any),
        _ => Step::DeliverAll,
    }
}

/// Returns `step`, often followed by related steps. Random choice alone would rarely produce these sequences.
fn with_next_steps(rng: &mut Rng, step: Step, primary: MachineId) -> Vec<Step> {
    let next = match step {
        Step::Write(_, WriteKind::Bulk) => vec![step; 2],
        Step::Promote(id, Form::Transaction) => vec![Step::Follow(primary, id, Form::Transaction)],
        Step::Interrupt(_, Interruption::Replacement(_)) => vec![Step::InterruptReplica(primary, None)],
        Step::Failover(id) => {
            vec![Step::DeliverAll, Step::Tick(id), Step::DeliverAll, Step::Tick(primary), Step::Connect(primary)]
        }
        _ => Vec::new(),
    };
    let count = rng.below(next.len() as u64 + 1) as usize;
    [&[step], &next[..count]].concat()
}

#[test]
fn random_steps_of_two_or_three_servers() {
    run_seeds("replication-random", RANDOM_SEEDS, |seed, directory| {
        let (mut rng, machine_count) = (Rng::from_seed(seed), 2 + (seed >> 1 & 1) as usize);
        // After a power failure, some checks must wait for the next healing. So half of the runs have none.
        let crashes = &CRASHES[..1 + rng.below(2) as usize];
        let timed_percent = TIMED_PERCENTS[seed as usize % TIMED_PERCENTS.len()];
        with_log(|| {
            let mut world = World::new(rng.next_u64(), directory, machine_count, DURABILITIES[(seed & 1) as usize]);
            world.step(Step::Heal);
            let has_index = seed % 5 >= 3;
            if has_index {
                world.create_index();
            }
            for _ in 0..RANDOM_STEPS {
                let step = match rng.below(100) < timed_percent {
                    true => random_timed_step(&mut rng, machine_count, world.primary()),
                    false => random_step(&mut rng, machine_count, world.primary(), crashes),
                };
                with_next_steps(&mut rng, step, world.primary()).into_iter().for_each(|step| world.step(step));
                // FLUSHALL may have removed the index.
                if has_index && matches!(step, Step::Heal) {
                    world.create_index();
                }
            }
            world.step(Step::Heal);
            world.finish();
        });
    });
}

//! Tests of atomic moves. A fault hits a move after each of its steps, while clients use the keys. Afterwards each key must
//! be linearizable and served, and no move may be left. Machine 0 is the source, and machine 1 the target.

use super::cases;
use super::large_clusters::{node_count, start_cluster};
use super::random_failures::log_fault;
use crate::base::key_slot::SlotId;
use crate::cluster::admin::FailoverMode;
use crate::cluster::moves::by_key::slot_change::SlotChange;
use crate::cluster::moves::{ExportPhase, Outcome, Phase};
use crate::cluster::{ClusterState, SlotSet};
use crate::config::Config;
use crate::seeds::run_seeds;
use crate::simulation::cluster::world::{MachineId, World, config};

const TIMEOUT_MS: u64 = 4000;
pub(super) const HEALING_MS: u64 = 40_000;
/// A move has fewer changes of a phase than this.
pub(super) const STEPS: u64 = 23;
const FAULTS: u64 = 8;
/// The source, the target and a replica of each.
const VICTIMS: u64 = 4;
const CASES: u64 = STEPS * VICTIMS * FAULTS;
/// This case kills the target during the handover.
const FIRST_LARGE_CASE: u64 = 461;

/// Returns a cluster of three shards with clients. `spare` more primaries have no slots.
pub(super) fn cluster(seed: u64, replicas: usize, spare: usize, config: &Config) -> World {
    let mut world = World::new(seed, 3 * (replicas + 1) + spare, config);
    (world.full_sync_ms, world.network.skips_encoding) = (50..300, seed % 16 != 1);
    world.create_cluster(3, replicas);
    world.start_clients();
    assert_settled(&mut world);
    world
}

pub(super) fn slots(count: usize) -> SlotSet {
    SlotId::all().take(count).collect()
}

pub(super) fn begin(world: &mut World, source: MachineId, target: MachineId, slots: SlotSet) -> Result<(), String> {
    let target = world.id_of(target);
    world.administer(source, |state| state.begin_exports(&[(slots, target)]))
}

pub(super) fn phases(world: &World) -> Vec<Phase> {
    let of_state = |state: &ClusterState| state.moves().into_iter().map(|one| one.phase).collect::<Vec<_>>();
    let phases = world.ids().filter_map(|id| world.read(id, of_state)).flatten();
    phases.filter(|phase| *phase != Phase::Ended).collect()
}

pub(super) fn outcome(world: &World, id: MachineId) -> Option<Outcome> {
    world.read(id, |state| state.moves().first()?.outcome.clone())?
}

/// Runs until the phases have changed `count` times, or for at most a second for each change.
pub(super) fn run_steps(world: &mut World, count: u64) {
    for _ in 0..count {
        let (before, end_ms) = (phases(world), world.now_ms + 1000);
        while !before.is_empty() && phases(world) == before && world.now_ms < end_ms {
            world.run(1);
        }
    }
}

/// Asserts that all moves end without an operator, and that no key is lost or in two shards.
pub(super) fn assert_settled(world: &mut World) {
    world.run_until(HEALING_MS, |world| phases(world).is_empty() && world.agreed_owners().is_ok());
    let since_ms = world.now_ms;
    world.run_until(HEALING_MS, |world| world.clients.are_all_served_since(since_ms));
    world.clients.assert_linearizable();
    for (id, state) in world.running().filter(|(id, _)| world.accepts_writes(*id)) {
        assert!(SlotId::all().all(|slot| state.importing_from(slot).is_none()), "{id} has an open slot");
        let foreign = SlotSet::all().without(&state.myself().slots);
        assert!(world.slots_with_keys(id, &foreign).is_empty(), "{id} has a foreign key");
    }
}

/// Causes a fault for some time. Without `replica-acks`, only those faults occur that lose no write in a cluster without
/// moves.
fn cause_fault(world: &mut World, id: MachineId, fault: u64) {
    let (has_acks, count) = (world.machines[id].config.replica_acks > 0, world.machines.len());
    let long_ms = if has_acks { 2 * TIMEOUT_MS } else { TIMEOUT_MS / 2 };
    log_fault(world, &format!("fault {fault} for {id}, in {:?}", phases(world)));
    let is_primary = world.machines[id].primary.is_none();
    match fault {
        _ if !world.responds(id) => {}
        0 | 1 => world.kill(id),
        2 => world.terminate(id),
        3 => world.machines[id].is_paused = true,
        4 => world.network.cut.extend((0..count).flat_map(|other| [(id, other), (other, id)])),
        5 if !is_primary => drop(world.administer(id, |state| state.fail_over(FailoverMode::Default))),
        5 => world.network.cut.extend([(0, 1), (1, 0)]),
        6 if has_acks => world.lose_cache(id),
        _ => world.break_connections(2),
    }
    let duration_ms = if fault == 0 { 1 + world.rng.below(300) } else { long_ms };
    world.run(duration_ms);
    world.repair_network();
    world.run_until(HEALING_MS, |world| !world.is_stopping(id));
    if !world.runs(id) { world.start(id) } else { world.resume(id) }
}

pub(super) fn config_of(seed: u64) -> Config {
    Config { replica_acks: seed as u32 % 2, cluster_allow_replica_migration: false, ..config(TIMEOUT_MS) }
}

/// Moves slots while one fault occurs. The cases go through all combinations of a step, a victim and a fault, and
/// neighbors differ in all three. The first `primaries` machines are primaries, and their replicas follow in turn.
fn move_with_fault(world: &mut World, primaries: usize, case: u64) {
    let case = case * 37;
    let (step, victim, fault) = (case % STEPS, case / STEPS % VICTIMS, case / STEPS / VICTIMS % FAULTS);
    begin(world, 0, 1, slots(30)).unwrap();
    run_steps(world, step);
    cause_fault(world, [0, 1, primaries, primaries + 1][victim as usize], fault);
    assert_settled(world);
}

fn run_one_fault(seed: u64) {
    move_with_fault(&mut cluster(seed, 1 + seed as usize % 2, 0, &config_of(seed)), 3, seed / 2);
}

/// CAIRN_SIM_NODES sets the number of nodes.
#[test]
fn a_large_cluster_moves_slots_with_a_fault() {
    run_seeds("large-moves", 1, |seed, _| {
        if seed < CASES {
            let mut world = start_cluster(node_count(20), false, &config_of(0));
            world.start_clients();
            move_with_fault(&mut world, node_count(20) / 2, FIRST_LARGE_CASE + seed);
        }
    });
}

/// `make sim` runs all 1472 combinations.
#[test]
fn each_fault_at_each_step() {
    run_seeds("run_one_fault", 24, |seed, _| run_one_fault(seed));
}

/// Moves the slots of the first key from shard to shard. Two faults hit each move, and the second can come at once.
fn run_random_moves(seed: u64) {
    let mut world = cluster(seed, 2, 0, &Config { replica_acks: 1, ..config_of(seed) });
    for _ in 0..4 {
        let owners: Vec<MachineId> = (0..9).filter(|id| world.accepts_writes(*id)).collect();
        let source = owners
            .iter()
            .copied()
            .find(|id| world.running().any(|(at, it)| at == *id && it.is_mine(slots(1).iter().next().unwrap())));
        let target = owners[world.rng.below(owners.len() as u64) as usize];
        let Some(source) = source.filter(|source| *source != target) else { continue };
        begin(&mut world, source, target, slots(100)).unwrap();
        let step = world.rng.below(STEPS);
        run_steps(&mut world, step);
        let [first, second] = if world.rng.below(2) == 0 { [source, target] } else { [target, source] };
        if world.rng.below(3) > 0 {
            world.kill(first);
            let step = world.rng.below(8);
            run_steps(&mut world, step);
        }
        let fault = world.rng.below(FAULTS);
        cause_fault(&mut world, second, fault);
        if !world.runs(first) {
            world.start(first);
        }
        assert_settled(&mut world);
    }
}

#[test]
fn both_sides_fail_in_random_moves() {
    run_seeds("run_random_moves", 4, |seed, _| run_random_moves(seed));
}

#[test]
fn slots_move_there_and_back() {
    for seed in cases(2, 0..4) {
        let mut world = cluster(seed, 1, 0, &config_of(seed));
        for (source, target) in [(0, 1), (1, 0), (0, 2)] {
            begin(&mut world, source, target, slots(100)).unwrap();
            world.run_until(3000, |world| outcome(world, source) == Some(Outcome::Success));
            assert!(world.state(target).myself().slots.intersects(&slots(1)));
        }
        assert_settled(&mut world);
    }
}

#[test]
fn a_slot_that_came_key_by_key_leaves_as_one_piece() {
    for step in cases(3, (0..=STEPS).rev()) {
        let mut world = cluster(step, 1, 0, &config_of(step));
        let slot = SlotId::new(6000).unwrap();
        world.begin_move(slot, 0);
        world.run_until(5000, |world| {
            world.running().all(|(_, state)| state.owner(slot) == state.find(&world.id_of(0)))
        });
        world.run(1000);
        begin(&mut world, 0, 1, slots(30).iter().chain([slot]).collect()).unwrap();
        run_steps(&mut world, step);
        if step < STEPS {
            cause_fault(&mut world, 1, step % 2);
        }
        assert_settled(&mut world);
        assert_eq!(world.keys_in(world.writer(slot).unwrap(), slot).len(), 1);
    }
}

#[test]
fn a_primary_gives_all_slots_to_a_new_one() {
    for step in cases(3, (0..=STEPS).rev()) {
        let mut world = cluster(step, 1, 1, &config(TIMEOUT_MS));
        let all = (*world.state(0).myself().slots).clone();
        world.administer(6, |state| state.request_import(all.clone())).unwrap();
        run_steps(&mut world, step);
        if step < STEPS {
            cause_fault(&mut world, 0, 1);
        }
        assert_settled(&mut world);
        assert!(step < STEPS || *world.state(6).myself().slots == all);
    }
}

#[test]
fn the_source_serves_no_granted_slot_until_an_operator_removes_a_lost_target() {
    let mut world = cluster(1, 0, 1, &config(TIMEOUT_MS));
    begin(&mut world, 0, 3, slots(100)).unwrap();
    let is_held = |world: &World| world.state(0).holds_slot(slots(1).iter().next().unwrap());
    run_until_granted(&mut world);
    let target = world.id_of(3);
    world.kill(3);
    world.run(3 * TIMEOUT_MS);
    assert!(is_held(&world));
    world.administer(0, |state| state.forget_node(&target)).unwrap();
    assert!(!is_held(&world));
    assert_settled(&mut world);
}

fn run_until_granted(world: &mut World) {
    run_until_phase(world, ExportPhase::Granted);
}

pub(super) fn run_until_phase(world: &mut World, phase: ExportPhase) {
    let end_ms = world.now_ms + HEALING_MS;
    while !phases(world).contains(&Phase::Export(phase)) {
        assert!(world.now_ms < end_ms, "{:?}", phases(world));
        world.run(1);
    }
}

#[test]
fn the_source_waits_while_a_node_of_the_target_shard_is_known() {
    let mut world = cluster(1, 1, 0, &config(TIMEOUT_MS));
    begin(&mut world, 0, 1, slots(100)).unwrap();
    run_until_granted(&mut world);
    for (id, is_held) in [(1, true), (4, false)] {
        let forgotten = world.id_of(id);
        world.kill(id);
        world.administer(0, |state| state.forget_node(&forgotten)).unwrap();
        assert_eq!(world.state(0).holds_slot(SlotId::new(0).unwrap()), is_held);
    }
}

#[test]
fn the_source_takes_the_other_slots_back_if_a_third_shard_claims_one() {
    let mut world = cluster(1, 0, 0, &config(TIMEOUT_MS));
    begin(&mut world, 0, 1, slots(100)).unwrap();
    run_until_granted(&mut world);
    world.network.cut.extend([(0, 1), (1, 0)]);
    world.administer(2, |state| state.seize_slots(&slots(100).without(&slots(99))));
    world.run(500);
    world.repair_network();
    assert_settled(&mut world);
}

#[test]
fn a_target_that_is_replaced_while_it_claims_the_slots_becomes_a_replica() {
    let mut world = cluster(1, 1, 0, &config_of(1));
    begin(&mut world, 0, 1, slots(100)).unwrap();
    run_until_claimed(&mut world);
    cause_fault(&mut world, 1, 4);
    assert_settled(&mut world);
}

fn run_until_claimed(world: &mut World) {
    run_until_granted(world);
    for _ in 0..1000 {
        if outcome(world, 1).is_none() {
            world.run(1);
        }
    }
    assert_eq!(outcome(world, 1), Some(Outcome::Success));
}

#[test]
fn a_restarted_target_does_not_replace_its_successor() {
    let mut world = cluster(1, 1, 0, &config_of(0));
    begin(&mut world, 0, 1, slots(100)).unwrap();
    run_until_claimed(&mut world);
    world.kill(1);
    world.run_until(HEALING_MS, |world| world.accepts_writes(4));
    world.run(1000);
    // The UPDATE of the successor arrives first, then the answers of the others, and then the pong of the successor.
    world.network.stalls_heartbeats.insert((4, 1));
    world.network.latencies_ms.extend([0, 2, 3, 5].map(|id| ((id, 1), 50)));
    world.start(1);
    world.run(1000);
    world.repair_network();
    assert_settled(&mut world);
    assert!(world.accepts_writes(4));
}

#[test]
fn a_source_that_imports_a_slot_stays_a_primary_without_its_own_slots() {
    let mut world = cluster(1, 1, 0, &config(TIMEOUT_MS));
    let (last, owner) = (SlotId::all().last().unwrap(), world.id_of(2));
    world.administer(0, |state| state.set_slot(last, SlotChange::ImportingFrom(owner), false)).unwrap();
    let all = (*world.state(0).myself().slots).clone();
    begin(&mut world, 0, 1, all).unwrap();
    world.run_until(HEALING_MS, |world| outcome(world, 0) == Some(Outcome::Success));
    world.run(1000);
    let source = world.state(0);
    assert!(source.myself().is_primary() && source.importing_from(last).is_some());
    assert_eq!(world.machines[3].primary, Some(0), "the imported keys keep their replica");
}

#[test]
fn a_replica_that_misses_a_move_does_not_take_over_its_slots() {
    let mut world = cluster(1, 1, 0, &config_of(0));
    world.network.cut.extend((0..6).flat_map(|other| [(4, other), (other, 4)]));
    world.run(2 * TIMEOUT_MS);
    begin(&mut world, 0, 1, slots(100)).unwrap();
    world.run_until(HEALING_MS, |world| phases(world).is_empty());
    world.machines[4].drops_replication = true;
    world.network.cut.clear();
    world.run(1000);
    world.kill(1);
    world.run_until(HEALING_MS, |world| world.machines[4].primary.is_none());
    let owner = world.running().find(|(_, state)| state.is_mine(SlotId::new(0).unwrap())).unwrap().0;
    assert!(world.value_at(owner, 0).is_some(), "the owner {owner} lacks the key");
}

#[test]
fn a_shard_takes_slots_only_when_its_former_primary_is_back() {
    let mut world = cluster(1, 1, 0, &config_of(0));
    let former = world.id_of(1);
    world.kill(1);
    world.run_until(HEALING_MS, |world| world.accepts_writes(4));
    let error = world.administer(4, |state| state.request_import(slots(100))).unwrap_err();
    assert!(error.contains(&format!("{former} of the target shard is not a working replica")), "{error}");
    world.start(1);
    world.run(3 * TIMEOUT_MS);
    begin(&mut world, 0, 4, slots(100)).unwrap();
    world.run_until(HEALING_MS, |world| outcome(world, 0) == Some(Outcome::Success));
}

#[test]
fn a_source_without_its_in_sync_replica_holds_no_slot() {
    let mut world = cluster(1, 1, 0, &config_of(1));
    world.kill(3);
    world.run(2 * TIMEOUT_MS);
    begin(&mut world, 0, 1, slots(100)).unwrap();
    world.run_until(TIMEOUT_MS, |world| phases(world).is_empty());
    assert!(matches!(outcome(&world, 0), Some(Outcome::Failed(reason)) if reason.contains("replica-acks")));
    world.start(3);
    assert_settled(&mut world);
}

#[test]
fn a_target_whose_in_sync_replica_has_failed_ends_the_move_and_names_it() {
    let mut world = cluster(1, 1, 0, &config_of(1));
    begin(&mut world, 0, 1, slots(100)).unwrap();
    run_until_phase(&mut world, ExportPhase::Connecting);
    let replica = world.id_of(4).to_string();
    world.kill(4);
    world.run_until(TIMEOUT_MS, |world| outcome(world, 0).is_some());
    let names_it = |id| matches!(outcome(&world, id), Some(Outcome::Failed(reason)) if reason.contains(&replica));
    assert!(names_it(0) || names_it(1));
    world.start(4);
    assert_settled(&mut world);
}

#[test]
fn a_source_whose_in_sync_replica_falls_silent_before_the_grant_holds_no_slot() {
    for phase in [ExportPhase::Connecting, ExportPhase::Replicating, ExportPhase::Paused] {
        let mut world = cluster(1, 1, 0, &config_of(1));
        begin(&mut world, 0, 1, slots(100)).unwrap();
        run_until_phase(&mut world, phase);
        world.machines[3].is_paused = true;
        world.run_until(2 * TIMEOUT_MS, |world| outcome(world, 0).is_some());
        let replica = world.id_of(3).to_string();
        assert!(matches!(outcome(&world, 0), Some(Outcome::Failed(reason)) if reason.contains(&replica)));
        assert!(!world.state(0).holds_slot(SlotId::new(0).unwrap()));
        world.resume(3);
        assert_settled(&mut world);
    }
}

#[test]
fn a_cancelled_request_does_not_begin() {
    let mut world = cluster(1, 0, 0, &config(TIMEOUT_MS));
    world.administer(1, |state| state.request_import(slots(100))).unwrap();
    assert_eq!(world.administer(1, |state| state.cancel_moves(|_| true)), 1);
    assert_settled(&mut world);
    assert!(matches!(outcome(&world, 0), Some(Outcome::Failed(reason)) if reason.contains("cancelled on the target")));
    assert_eq!(outcome(&world, 1), Some(Outcome::Cancelled));
}

#[test]
fn a_cancelled_move_leaves_nothing() {
    let mut world = cluster(1, 1, 0, &config(TIMEOUT_MS));
    begin(&mut world, 0, 1, slots(100)).unwrap();
    assert_eq!(begin(&mut world, 0, 2, slots(1)), Err("I am already migrating slot 0.".into()));
    run_steps(&mut world, 6);
    assert_eq!(world.administer(0, |state| state.cancel_moves(|_| true)), 1);
    assert_settled(&mut world);
    assert_eq!(
        [0, 1].map(|id| outcome(&world, id)),
        [Outcome::Cancelled, Outcome::Failed("Connection lost to source".into())].map(Some)
    );
}

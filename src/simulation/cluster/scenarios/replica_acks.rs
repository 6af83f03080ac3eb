//! Tests of clusters with `replica-acks`. They check that the history of each key is linearizable. With three shards,
//! machine 0 is the first primary, and the machines 3 and 6 are its replicas.

use super::random_failures::{cut_network, log_fault};
use super::{first_slot, is_replica};
use crate::cluster::ClusterState;
use crate::cluster::admin::FailoverMode;
use crate::cluster::moves::by_key::slot_change::SlotChange;
use crate::config::Config;
use crate::seeds::run_seeds;
use crate::simulation::cluster::world::{MachineId, World, config};

const SEEDS: u64 = 4;
/// Each round has some faults, and then the cluster heals.
const ROUNDS: usize = 5;
const FAULTS_MAX: u64 = 6;
const TIMEOUT_MS: u64 = 2000;
/// After the last fault, all keys must be served within this time, without an operator.
const HEALING_MS: u64 = 40_000;
/// Each entry has the number of primaries, the replicas of each, and `replica-acks`.
const SHAPES: [(usize, usize, u32); 8] =
    [(3, 2, 1), (3, 1, 1), (3, 2, 2), (3, 2, 1), (1, 2, 1), (2, 2, 1), (5, 2, 1), (3, 3, 1)];

pub fn cluster_with(seed: u64, primaries: usize, replicas: usize, config: &Config) -> World {
    let mut world = World::new(seed, primaries * (replicas + 1), config);
    (world.full_sync_ms, world.network.skips_encoding) = (50..1000, seed % 16 != 1);
    world.create_cluster(primaries, replicas);
    world.start_clients();
    assert_all_served(&mut world, HEALING_MS);
    world.run(1000);
    world
}

/// Returns a cluster of three shards with `replica-acks 1`.
pub fn cluster(seed: u64, replicas: usize, timeout_ms: u64) -> World {
    cluster_with(seed, 3, replicas, &Config { replica_acks: 1, ..config(timeout_ms) })
}

pub fn assert_all_served(world: &mut World, limit_ms: u64) {
    let since_ms = world.now_ms;
    world.run_until(limit_ms, |world| world.clients.are_all_served_since(since_ms));
    world.clients.assert_linearizable();
}

pub fn assert_first_key_served(world: &mut World, limit_ms: u64) {
    let since_ms = world.now_ms;
    world.run_until(limit_ms, |world| world.clients.is_served_since(0, since_ms));
    world.clients.assert_linearizable();
}

pub fn assert_first_key_refused(world: &mut World, duration_ms: u64) {
    for _ in 0..duration_ms / 100 {
        world.run(100);
        assert!(!world.ids().any(|id| world.accepts_reads(id) && world.state(id).is_mine(first_slot())));
    }
}

pub fn in_sync_count(world: &World, id: MachineId) -> Option<usize> {
    world.read(id, ClusterState::in_sync_replica_count)?
}

pub fn cut(world: &mut World, one: MachineId, others: impl IntoIterator<Item = MachineId>) {
    world.network.cut.extend(others.into_iter().flat_map(|other| [(one, other), (other, one)]));
}

fn set_replica_acks(world: &mut World, id: MachineId, replica_acks: u32) {
    world.configure(id, |config| config.replica_acks = replica_acks);
}

/// Runs until a node votes, for at most `limit_ms`.
fn run_until_vote(world: &mut World, limit_ms: u64) {
    let (count, end_ms) = (world.checks.votes.len(), world.now_ms + limit_ms);
    while world.checks.votes.len() == count && world.now_ms < end_ms {
        world.run(1);
    }
}

// ---- random faults --------------------------------------------------------------------------------------------------

/// Returns true if this machine may lose its data: another machine of its shard then still has each acknowledged write.
pub fn may_lose_writes(world: &World, id: MachineId, shards: usize) -> bool {
    let others = (id % shards..world.machines.len()).step_by(shards).filter(|other| *other != id);
    let is_lost = |other: &MachineId| {
        let machine = &world.machines[*other];
        machine.has_lost_writes || !world.runs(*other) && !machine.config.appendonly
    };
    others.filter(is_lost).count() < world.machines[id].config.replica_acks as usize
}

pub fn random_fault(world: &mut World, shards: usize) -> String {
    let count = world.machines.len();
    let mut id = world.rng.below(count as u64) as MachineId;
    if world.rng.below(4) > 0 {
        id -= id % shards;
    }
    if world.rng.below(2) == 0 {
        // The newest primary of the shard.
        let primaries =
            world.running().filter(|(other, state)| other % shards == id % shards && state.myself().has_slots());
        id = primaries.max_by_key(|(_, state)| state.my_epoch()).map_or(id, |(primary, _)| primary);
    }
    let (is_running, may_lose) = (world.runs(id), may_lose_writes(world, id, shards));
    let may_end = is_running && (may_lose || world.machines[id].config.appendonly);
    let fault = match world.rng.below(27) {
        0..=2 if may_end => {
            world.kill(id);
            "is killed"
        }
        3 | 4 if is_running && may_lose => {
            world.lose_cache(id);
            "loses power"
        }
        5 if may_end && world.machines[id].config.appendonly => {
            world.terminate(id);
            "gets SIGTERM"
        }
        6 if is_running => {
            world.machines[id].is_paused = true;
            "is paused"
        }
        7 | 8 if world.responds(id) => {
            let result = world.administer(id, |state| state.fail_over(FailoverMode::Default));
            if result.is_ok() { "gets CLUSTER FAILOVER" } else { "refuses CLUSTER FAILOVER" }
        }
        9 | 20 | 21 => {
            let is_inside = |other: &MachineId| {
                *other == id || world.rng.below(if other.is_multiple_of(shards) { 2 } else { 5 }) == 0
            };
            let (inside, outside): (Vec<MachineId>, Vec<MachineId>) = (0..count).partition(is_inside);
            inside.into_iter().for_each(|one| cut(world, one, outside.clone()));
            "is in a partition"
        }
        10 | 11 => {
            let others: Vec<MachineId> = (0..count).filter(|other| *other != id && world.rng.below(3) > 0).collect();
            cut(world, id, others);
            "loses some links"
        }
        12 | 18 => {
            world.machines[id].drops_replication = true;
            "gets no stream"
        }
        13 => {
            world.machines[id].lag_ms = world.rng.below(1500);
            "lags"
        }
        14 => {
            for other in 0..count {
                let link = if world.rng.below(2) == 0 { (id, other) } else { (other, id) };
                world.network.latencies_ms.insert(link, 1 + world.rng.below(400));
            }
            "has slow links"
        }
        15 => {
            world.break_connections(3);
            "and others lose connections"
        }
        16 => {
            cut_network(world, id);
            "is in a partition, perhaps in one direction"
        }
        22..=24 if may_lose && world.machines[id].config.appendonly && world.restorable_state(id).is_some() => {
            world.restore_directory(id);
            "gets an older directory"
        }
        25 => {
            world.copy_directory(id);
            "gets a snapshot"
        }
        26 if may_lose && world.stop_following(id) => "stops following",
        17 => {
            world.repair_network();
            "and all others have a network"
        }
        _ => {
            start_all(world);
            "and all others run"
        }
    };
    if !world.runs(id) && world.rng.below(2) == 0 {
        let down_ms = 1 + world.rng.below(600);
        world.run(down_ms);
        world.start(id);
        return format!("{id} {fault}, and starts after {down_ms} ms");
    }
    format!("{id} {fault}")
}

pub fn start_all(world: &mut World) {
    for id in world.ids() {
        if !world.runs(id) { world.start(id) } else { world.resume(id) }
    }
}

fn run_seed(seed: u64) {
    let (shards, replicas, replica_acks) = SHAPES[seed as usize % SHAPES.len()];
    // The machines stay in their shards, so that `may_lose_writes` can count the copies.
    let config = Config {
        replica_acks,
        appendonly: seed % 7 != 6,
        cluster_allow_replica_migration: false,
        cluster_require_full_coverage: seed.is_multiple_of(3),
        ..config(TIMEOUT_MS)
    };
    let mut world = cluster_with(seed, shards, replicas, &config);
    world.network.duplicates = seed.is_multiple_of(5);
    world.ids().for_each(|id| world.copy_directory(id));
    for _ in 0..ROUNDS {
        for _ in 0..=world.rng.below(FAULTS_MAX) {
            let fault = random_fault(&mut world, shards);
            log_fault(&world, &fault);
            run_until_next_fault(&mut world);
        }
        world.run(TIMEOUT_MS + 1000);
        heal(&mut world);
        let is_whole = |world: &World| world.ids().filter_map(|id| in_sync_count(world, id)).eq(vec![replicas; shards]);
        world.run_until(HEALING_MS, is_whole);
        let since_ms = world.now_ms;
        world.run_until(HEALING_MS, |world| world.clients.is_served_since(0, since_ms));
    }
    assert_all_served(&mut world, HEALING_MS);
}

/// Runs for a random time. The run often ends during an election, or just after it.
pub fn run_until_next_fault(world: &mut World) {
    let limit_ms = match world.rng.below(4) {
        0 => 1000,
        1 => 2 * TIMEOUT_MS,
        kind => {
            run_until_vote(world, 2 * TIMEOUT_MS);
            if kind == 2 { 4 } else { 600 }
        }
    };
    let pause_ms = world.rng.below(limit_ms);
    world.run(pause_ms);
}

pub fn heal(world: &mut World) {
    world.repair_network();
    world.network.latencies_ms.clear();
    for id in world.ids() {
        if world.has_stopped(id) {
            world.kill(id);
        }
    }
    start_all(world);
    world.run_until(HEALING_MS, |world| world.ids().all(|id| !world.is_stopping(id)));
    start_all(world);
    log_fault(world, "all faults have ended");
}

#[test]
fn keys_are_linearizable_with_random_faults() {
    run_seeds("replica_acks", SEEDS, |seed, _| run_seed(seed));
}

// ---- single cases ---------------------------------------------------------------------------------------------------

#[test]
fn the_only_replica_takes_over_within_a_second_and_serves_when_the_old_primary_returns() {
    let mut world = cluster(1, 1, 15_000);
    world.kill(0);
    world.run_until(600, |world| !is_replica(world, 3));
    assert_first_key_refused(&mut world, 3000);
    world.start(0);
    assert_all_served(&mut world, 8000);
    assert!(is_replica(&world, 0));
}

#[test]
fn one_of_two_replicas_takes_over_and_the_other_can_fail() {
    let mut world = cluster(2, 2, 15_000);
    world.kill(0);
    assert_first_key_served(&mut world, 8000);
    world.start(0);
    let primary = world.writer(first_slot()).expect("a new primary");
    world.run_until(10_000, |world| in_sync_count(world, primary) == Some(2));
    world.machines[9 - primary].is_paused = true;
    world.run_until(800, |world| in_sync_count(world, primary) == Some(1));
    assert_first_key_served(&mut world, 1500);
}

#[test]
fn a_replica_outside_the_set_gets_no_vote_even_from_restarted_voters() {
    for appendonly in [true, false] {
        let mut world = cluster(3, 2, TIMEOUT_MS);
        world.machines[0].config.appendonly = appendonly;
        // Machine 6 does not learn that it has left the set.
        world.machines[6].is_paused = true;
        world.run(1000);
        assert_first_key_served(&mut world, 2000);
        [0, 3].into_iter().for_each(|id| world.kill(id));
        [1, 2].into_iter().for_each(|id| world.cut_power(id));
        [1, 2].into_iter().for_each(|id| world.start(id));
        world.resume(6);
        assert_first_key_refused(&mut world, 5 * TIMEOUT_MS);
        assert!(is_replica(&world, 6));
        [3, 0].into_iter().for_each(|id| world.start(id));
        assert_first_key_served(&mut world, 20_000);
    }
}

#[test]
fn a_primary_that_has_lost_writes_hands_over_also_after_a_second_start() {
    for shards in 1..=3 {
        let mut world = cluster_with(4, shards, 1, &Config { replica_acks: 1, ..config(15_000) });
        world.kill(shards);
        world.lose_cache(0);
        for _ in 0..2 {
            world.start(0);
            assert_first_key_refused(&mut world, 4000);
            world.kill(0);
        }
        world.start(0);
        world.start(shards);
        assert_all_served(&mut world, 10_000);
        assert!(is_replica(&world, 0));
    }
}

#[test]
fn a_primary_opens_no_slot_until_it_has_proven_its_data() {
    let mut world = cluster(4, 1, 15_000);
    let target = world.administer(1, |state| state.myself().id);
    let open_slot = |world: &mut World| {
        world.administer(0, |state| state.set_slot(first_slot(), SlotChange::MigratingTo(target), true))
    };
    [3, 0].into_iter().for_each(|id| world.kill(id));
    world.start(0);
    assert_first_key_refused(&mut world, 4000);
    assert!(open_slot(&mut world).unwrap_err().contains("older data"));
    world.start(3);
    assert_first_key_served(&mut world, 10_000);
    open_slot(&mut world).unwrap();
}

#[test]
fn the_old_primary_takes_over_again_if_its_successor_loses_power() {
    let mut world = cluster(5, 1, 15_000);
    world.kill(0);
    world.run_until(600, |world| !is_replica(world, 3));
    world.run(100);
    world.lose_cache(3);
    world.start(0);
    world.run_until(3000, |world| is_replica(world, 0));
    world.start(3);
    assert_all_served(&mut world, 15_000);
    assert!(is_replica(&world, 3));
}

#[test]
fn the_primaries_continue_if_all_machines_lose_power() {
    let mut world = cluster(6, 1, 15_000);
    (0..6).for_each(|id| world.lose_cache(id));
    start_all(&mut world);
    let since_ms = world.now_ms;
    world.run_until(HEALING_MS, |world| world.clients.are_all_served_since(since_ms));
    assert!((3..6).all(|id| is_replica(&world, id)));
}

/// Machine 2 votes, and never learns the result. Its pongs would give the old primary a majority.
#[test]
fn a_voter_that_does_not_know_the_winner_does_not_confirm_the_old_primary() {
    let mut world = cluster(7, 2, TIMEOUT_MS);
    world.machines[0].is_paused = true;
    run_until_vote(&mut world, 3 * TIMEOUT_MS);
    if world.checks.votes.len() < 2 {
        run_until_vote(&mut world, TIMEOUT_MS);
    }
    cut(&mut world, 0, (1..9).filter(|id| *id != 2));
    cut(&mut world, 2, [3, 6]);
    world.resume(0);
    assert_first_key_served(&mut world, 10_000);
    world.run(15_000);
    assert!(!is_replica(&world, 0) && !world.accepts_reads(0));
    world.clients.assert_linearizable();
}

#[test]
fn the_directive_can_change_at_run_time() {
    let mut world = World::new(8, 9, &config(TIMEOUT_MS));
    world.create_cluster(3, 2);
    assert!(world.running().all(|(_, state)| !state.config_text().contains("inSyncSet")));
    (0..9).for_each(|id| set_replica_acks(&mut world, id, 1));
    world.start_clients();
    assert_all_served(&mut world, 5000);
    world.kill(6);
    world.run(1000);
    assert_first_key_served(&mut world, 2000);
    set_replica_acks(&mut world, 0, 2);
    let since_ms = world.now_ms;
    world.run(3000);
    assert!(!world.clients.is_served_since(0, since_ms));
    // Without the directive, each replica can be elected again.
    (0..6).for_each(|id| set_replica_acks(&mut world, id, 0));
    world.run(1000);
    assert!(world.running().all(|(_, state)| !state.has_in_sync_set(state.find(&world.id_of(0)).unwrap())));
}

#[test]
fn an_operator_can_force_a_replica_outside_the_set() {
    let mut world = cluster(9, 2, TIMEOUT_MS);
    world.machines[6].drops_replication = true;
    world.run_until(2000, |world| in_sync_count(world, 0) == Some(1));
    [0, 3].into_iter().for_each(|id| world.kill(id));
    world.run(2 * TIMEOUT_MS);
    world.administer(6, |state| state.fail_over(FailoverMode::Force)).unwrap();
    set_replica_acks(&mut world, 6, 0);
    world.run_until(2000, |world| world.accepts_writes(6));
}

#[test]
fn a_needed_replica_does_not_migrate() {
    for replica_acks in [1, 2] {
        let mut world = cluster_with(10, 3, 2, &Config { replica_acks, ..config(TIMEOUT_MS) });
        [4, 7].into_iter().for_each(|id| world.kill(id));
        world.run(15_000);
        let has_moved = world.running().any(|(id, _)| world.machines[id].primary == Some(1));
        assert_eq!(has_moved, replica_acks == 1);
        assert_first_key_served(&mut world, 2000);
    }
}

#[test]
fn a_primary_among_nodes_of_redis_still_serves() {
    let mut world = World::new(11, 6, &Config { replica_acks: 1, ..config(TIMEOUT_MS) });
    world.network.looks_like_redis = true;
    world.create_cluster(3, 1);
    world.start_clients();
    assert_all_served(&mut world, 5000);
}

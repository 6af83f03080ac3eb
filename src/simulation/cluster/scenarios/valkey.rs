//! Tests with a replica that acts as Valkey does. Machine 0 is the primary, and machine 3 this replica.

use super::{cases, is_replica, small_cluster};
use crate::cluster::ClusterState;
use crate::cluster::admin::FailoverMode;
use crate::simulation::cluster::valkey::Valkey;
use crate::simulation::cluster::world::{MachineId, World, config};

const TIMEOUT_MS: u64 = 15_000;

fn mixed_cluster(seed: u64) -> World {
    let mut world = small_cluster(seed, &config(TIMEOUT_MS));
    world.machines[3].valkey = Some(Valkey::default());
    world.run(TIMEOUT_MS);
    world
}

/// Sends CLUSTER FAILOVER to `replica`, and asserts that it replaces `primary` at once.
fn fail_over(world: &mut World, replica: MachineId, primary: MachineId, mode: FailoverMode) {
    world.checks.has_forced_failover |= mode == FailoverMode::Force;
    world.run_until(TIMEOUT_MS, |world| {
        world.engine(primary).unwrap().replication.replicas.of_node(world.id_of(replica)).is_some()
    });
    world.run_until(TIMEOUT_MS, |world| {
        let is_connected = |state: &ClusterState| state.my_primary().is_some_and(|key| state.node(key).is_connected);
        world.is_synced(replica) && is_connected(&world.state(replica))
    });
    world.administer(replica, |state| state.fail_over(mode)).unwrap();
    world.run_until(900, |world| world.accepts_writes(replica) && is_replica(world, primary));
}

/// Returns a cluster in which Valkey has replaced the killed machine 0, and is now its replica again.
fn after_earlier_failover(seed: u64) -> World {
    let mut world = mixed_cluster(seed);
    // The request of Valkey looks forced, so the checks must not expect a handover.
    world.checks.has_forced_failover = true;
    world.kill(0);
    world.run_until(TIMEOUT_MS / 2, |world| world.accepts_writes(3));
    world.start(0);
    // A voter keeps its flag for a failed node that has slots again before it answers.
    world.run_until(1000, |world| [1, 2].iter().all(|id| world.state(*id).nodes().all(|(_, node)| node.works())));
    fail_over(&mut world, 0, 3, FailoverMode::Default);
    assert!(world.machines[3].valkey.is_some_and(|valkey| valkey.has_flag));
    world
}

/// Pauses the replica. Meanwhile the primary fails, returns and accepts writes. Then the replica reads the FAIL message.
fn read_failure_late(world: &mut World, late_ms: u64) {
    world.run_until(TIMEOUT_MS, |world| world.is_synced(3));
    world.run(2000);
    world.machines[3].is_paused = true;
    world.kill(0);
    world.run_until(TIMEOUT_MS / 2, |world| {
        world.running().any(|(_, state)| state.nodes().any(|(_, node)| node.is_failed()))
    });
    world.run(100);
    world.start(0);
    world.run(late_ms);
    assert!(world.accepts_writes(0));
    world.resume(3);
    world.run(6000);
    assert!(world.machines[3].valkey.is_some_and(|valkey| valkey.failure.is_some()));
    assert!(world.accepts_writes(0) && is_replica(world, 3));
}

#[test]
fn a_late_fail_message_does_not_replace_a_working_primary() {
    for (seed, late_ms) in cases(2, [(0, 3000), (1, 10_000), (2, 3 * TIMEOUT_MS)]) {
        read_failure_late(&mut mixed_cluster(seed), late_ms);
        read_failure_late(&mut after_earlier_failover(seed), late_ms);
    }
}

#[test]
fn a_voter_that_has_not_seen_the_failure_refuses_a_late_request() {
    let mut world = mixed_cluster(1);
    read_failure_late(&mut world, 3000);
    for voter in [1, 2] {
        world.kill(voter);
        world.start(voter);
        world.run(3000);
    }
    world.administer(3, |state| state.force_election());
    world.run(6000);
    assert!(world.accepts_writes(0) && is_replica(&world, 3));
}

#[test]
fn an_operator_can_replace_a_primary_that_has_failed_earlier() {
    for (seed, mode) in [(0, FailoverMode::Default), (1, FailoverMode::Force)] {
        fail_over(&mut after_earlier_failover(seed), 3, 0, mode);

        let mut world = mixed_cluster(seed);
        read_failure_late(&mut world, 3000);
        world.run_until(3 * TIMEOUT_MS, |world| world.machines[3].valkey.is_some_and(|valkey| !valkey.has_flag));
        fail_over(&mut world, 3, 0, mode);
    }
}

#[test]
fn a_restarted_voter_learns_from_gossip_that_a_flag_is_old() {
    let mut world = after_earlier_failover(1);
    for voter in [1, 2] {
        world.kill(voter);
        world.start(voter);
        world.run(TIMEOUT_MS);
    }
    fail_over(&mut world, 3, 0, FailoverMode::Default);
}

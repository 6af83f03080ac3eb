//! Tests that a replica takes over early, or in a handover, only if it has the writes of its primary. Machine 0 is the
//! primary, and machine 3 its replica.

use std::ops::Range;

use super::{cases, first_slot, is_replica, small_cluster};
use crate::cluster::admin::FailoverMode;
use crate::cluster::message::Body;
use crate::config::Config;
use crate::engine::Engine;
use crate::simulation::cluster::clients::Content;
use crate::simulation::cluster::world::{MachineId, World, config};

const TIMEOUT_MS: u64 = 15_000;
const SEEDS: Range<u64> = 0..5;
/// Duration of a full sync that still runs four seconds after a restart.
const FULL_SYNC_MS: Range<u64> = 5000..6000;

fn restart(world: &mut World, id: MachineId, down_ms: u64) {
    world.kill(id);
    world.run(down_ms);
    world.start(id);
}

fn restart_without_position(world: &mut World, id: MachineId) {
    let forget = |engine: &Engine| engine.feeds.replication_stream.forget_position("its files have failed");
    world.act(id, |process| process.node.enter(forget));
    restart(world, id, 50);
}

/// Returns a cluster in which the primary was killed, is back without its position, and has written for two seconds. The
/// full sync of its replica has not ended.
fn after_restart_of_primary(seed: u64, full_sync_ms: Range<u64>) -> World {
    let mut world = small_cluster(seed, &config(TIMEOUT_MS));
    world.run(5000);
    world.full_sync_ms = full_sync_ms;
    restart_without_position(&mut world, 0);
    world.run(4000);
    assert!(world.accepts_writes(0) && !world.content(0).is_subset(&world.content(3)));
    world
}

/// Waits until `writer` serves the first slot. Asserts that it has all writes of `acknowledged`.
fn assert_served_by(world: &mut World, writer: MachineId, acknowledged: Content) {
    world.run_until(2 * TIMEOUT_MS, |world| world.writer(first_slot()).is_some_and(|id| id == writer));
    assert_eq!(&acknowledged - &world.content(writer), Content::new());
}

fn stop(world: &mut World, id: MachineId) {
    world.terminate(id);
    world.run_until(TIMEOUT_MS, |world| !world.runs(id));
}

#[test]
fn a_restarted_primary_hands_over_all_writes_when_it_is_stopped() {
    for seed in cases(1, SEEDS) {
        let mut world = after_restart_of_primary(seed, FULL_SYNC_MS);
        stop(&mut world, 0);
        assert!(!is_replica(&world, 3));
        let acknowledged = world.content(0);
        assert_served_by(&mut world, 3, acknowledged);
    }
}

#[test]
fn a_manual_failover_after_a_restart_waits_for_a_long_full_sync() {
    for seed in cases(1, SEEDS) {
        let mut world = after_restart_of_primary(seed, 11_500..12_500);
        world.administer(3, |state| state.fail_over(FailoverMode::Default)).unwrap();
        world.run(7000);
        assert!(world.accepts_writes(0), "clients can write during the full sync");
        world.run_until(4000, |world| is_replica(world, 0));
        let acknowledged = world.content(0);
        assert_served_by(&mut world, 3, acknowledged);
    }
}

#[test]
fn a_restarted_primary_keeps_its_writes_after_a_second_kill() {
    for seed in cases(1, SEEDS) {
        let mut world = after_restart_of_primary(seed, FULL_SYNC_MS);
        let acknowledged = world.content(0);
        restart(&mut world, 0, 5000);
        assert_served_by(&mut world, 0, acknowledged);
    }
}

#[test]
fn the_failover_is_fast_again_after_the_full_sync() {
    let mut world = after_restart_of_primary(1, FULL_SYNC_MS);
    world.run(6000);
    world.kill(0);
    world.run_until(800, |world| world.accepts_writes(3));
}

#[test]
fn a_replica_that_gets_no_stream_waits_for_the_restart_of_its_primary() {
    for (seed, dropped_ms) in cases(3, SEEDS.zip([800, 1200, 2000, 3000, 6000])) {
        let mut world = small_cluster(seed, &config(TIMEOUT_MS));
        world.run(5000);
        world.machines[3].drops_replication = true;
        world.run(dropped_ms);
        let acknowledged = world.content(0);
        restart(&mut world, 0, 1000);
        assert_served_by(&mut world, 0, acknowledged);
    }
}

#[test]
fn a_replica_with_a_full_socket_waits_for_the_restart_of_its_primary() {
    for (seed, full_ms) in cases(3, SEEDS.zip([110, 150, 200, 300, 390])) {
        let mut world = small_cluster(seed, &config(TIMEOUT_MS));
        world.run(5000);
        world.fill_socket(3);
        world.run(full_ms);
        let acknowledged = world.content(0);
        restart(&mut world, 0, 3000);
        assert_served_by(&mut world, 0, acknowledged);
    }
}

#[test]
fn a_replica_runs_the_received_writes_before_it_takes_over() {
    for seed in cases(1, SEEDS) {
        let mut world = small_cluster(seed, &config(TIMEOUT_MS));
        world.run(5000);
        world.call(3, "CLIENT PAUSE 60000 WRITE").unwrap();
        world.run(150);
        let acknowledged = world.content(0);
        world.kill(0);
        world.run(1000);
        world.call(3, "CLIENT UNPAUSE").unwrap();
        world.run_until(500, |world| world.accepts_writes(3));
        assert_served_by(&mut world, 3, acknowledged);
    }
}

#[test]
fn a_replica_waits_for_the_writes_in_the_kernel_of_its_killed_primary() {
    for seed in cases(1, SEEDS) {
        let mut world = small_cluster(seed, &config(TIMEOUT_MS));
        world.run(5000);
        world.machines[3].lag_ms = 2000;
        world.run(150);
        let acknowledged = world.content(0);
        world.kill(0);
        world.run_until(3000, |world| world.accepts_writes(3));
        assert_served_by(&mut world, 3, acknowledged);
    }
}

#[test]
fn a_replica_that_has_closed_its_link_waits_for_the_restart_of_its_primary() {
    for seed in cases(1, SEEDS) {
        let mut world = small_cluster(seed, &config(TIMEOUT_MS));
        world.run(5000);
        world.call(3, "CLIENT KILL TYPE master").unwrap();
        world.write_trail(0);
        let acknowledged = world.content(0);
        restart(&mut world, 0, 3000);
        assert_served_by(&mut world, 0, acknowledged);
    }
}

#[test]
fn a_withdrawal_ends_with_the_answers_of_enough_nodes_or_after_the_node_timeout() {
    let is_withdrawing = |world: &World| world.state(0).is_withdrawing();
    for (paused, must_wait) in [(&[1, 2][..], false), (&[1, 3], false), (&[1, 2, 3], true)] {
        let mut world = small_cluster(1, &config(TIMEOUT_MS));
        world.run(5000);
        paused.iter().for_each(|id| world.machines[*id].is_paused = true);
        world.fill_socket(3);
        for wait_ms in [300, 2000] {
            world.run(wait_ms);
            assert_eq!(is_withdrawing(&world), must_wait, "{paused:?}");
        }
        world.run(TIMEOUT_MS);
        assert!(!is_withdrawing(&world));
    }
}

#[test]
fn a_replica_whose_election_has_failed_accepts_the_return_of_its_primary() {
    let mut world = small_cluster(1, &config(TIMEOUT_MS));
    world.run(5000);
    for voter in [1, 2] {
        world.administer(voter, |state| state.drop_received(Some(Body::VoteRequest.type_number())));
    }
    world.kill(0);
    world.run(700);
    let is_asking = |world: &World| world.state(3).is_asking_for_votes();
    assert!(is_asking(&world));
    world.start(0);
    world.run(3000);
    assert!(!is_asking(&world));
    let (id, state) = (world.id_of(0), world.state(3));
    assert!(!state.node(state.find(&id).unwrap()).is_failed());
}

#[test]
fn the_failover_is_fast_again_after_a_full_socket() {
    let mut world = small_cluster(1, &config(TIMEOUT_MS));
    world.run(5000);
    world.fill_socket(3);
    world.run(500);
    world.machines[3].has_full_socket = false;
    world.run(500);
    world.kill(0);
    world.run_until(800, |world| world.accepts_writes(3));
}

#[test]
fn a_slow_replica_waits_for_the_restart_of_its_primary_but_can_take_a_handover() {
    let mut world = small_cluster(1, &config(TIMEOUT_MS));
    world.machines[3].lag_ms = 1000;
    world.run(5000);
    let acknowledged = world.content(0);
    restart(&mut world, 0, 3000);
    assert_served_by(&mut world, 0, acknowledged);
    world.run(10_000);
    stop(&mut world, 0);
    let acknowledged = world.content(0);
    assert_served_by(&mut world, 3, acknowledged);
}

/// No other node learns from the primary that its replica lags.
#[test]
fn a_replica_waits_for_a_primary_that_was_cut_off_before_it_was_killed() {
    for seed in cases(1, SEEDS) {
        let mut world = small_cluster(seed, &config(TIMEOUT_MS));
        world.run(5000);
        world.network.cut.extend((1..6).flat_map(|other| [(0, other), (other, 0)]));
        world.run(3000);
        let acknowledged = world.content(0);
        world.kill(0);
        world.repair_network();
        // The other nodes notice the end of their connections.
        world.reset_connections_to(0);
        world.run(2000);
        world.start(0);
        assert_served_by(&mut world, 0, acknowledged);
    }
}

/// The kernel frees the memory of a process before it closes its sockets.
#[test]
fn a_primary_that_needs_seconds_to_end_is_replaced_within_a_second() {
    let mut world = small_cluster(1, &config(TIMEOUT_MS));
    world.run(5000);
    world.machines[0].is_paused = true;
    world.run(3000);
    world.kill(0);
    world.run_until(800, |world| world.accepts_writes(3));
}

/// The machines 3 and 6 are the replicas.
#[test]
fn all_nodes_learn_at_once_that_a_replica_has_its_first_write() {
    let mut world = small_cluster(1, &config(TIMEOUT_MS));
    world.run(5000);
    restart_without_position(&mut world, 0);
    world.clients.are_trails_paused = true;
    // The first PING would be a write, too.
    world.run(8000);
    let id = world.id_of(3);
    let offer_count = |world: &World| {
        let others = world.running().filter(|(other, _)| *other != 3);
        others.filter(|(_, state)| state.find(&id).is_some_and(|key| state.node(key).offset > 0)).count()
    };
    assert_eq!(offer_count(&world), 0);
    world.clients.are_trails_paused = false;
    world.run(500);
    assert_eq!(offer_count(&world), 5);
}

#[test]
fn only_one_of_two_manual_failovers_succeeds() {
    for (seed, gap_ms) in cases(3, SEEDS.zip([0, 3, 10, 30, 90])) {
        let mut world = World::new(seed, 9, &config(TIMEOUT_MS));
        world.create_cluster(3, 2);
        world.run(1000);
        let epoch = world.running().map(|(_, state)| state.current_epoch()).max().unwrap();
        world.administer(3, |state| state.fail_over(FailoverMode::Default)).unwrap();
        world.run(gap_ms);
        // Skip the second command if the first failover has ended. The command would then go to the new primary.
        if !is_replica(&world, 0) && is_replica(&world, 3) {
            world.administer(6, |state| state.fail_over(FailoverMode::Default)).unwrap();
        }
        world.run(7000);
        assert!(world.running().all(|(_, state)| state.current_epoch() == epoch + 2), "one election");
        assert!(world.accepts_writes(3) != world.accepts_writes(6));
    }
}

#[test]
fn a_primary_without_a_log_syncs_its_restarted_replica_before_it_stops() {
    // The replica has not connected yet, or receives its full sync.
    for (seed, delay_ms) in cases(3, SEEDS.zip([20, 300, 1000, 4000, 5400])) {
        let mut world = small_cluster(seed, &Config { appendonly: false, ..config(TIMEOUT_MS) });
        world.run(5000);
        world.full_sync_ms = FULL_SYNC_MS;
        restart(&mut world, 3, 50);
        world.run(delay_ms);
        stop(&mut world, 0);
        let acknowledged = world.content(0);
        assert_served_by(&mut world, 3, acknowledged);
    }
}

#[test]
fn a_primary_stops_at_once_if_its_replica_has_ended() {
    let mut world = small_cluster(1, &config(TIMEOUT_MS));
    world.kill(3);
    world.run(100);
    world.terminate(0);
    world.run_until(600, |world| !world.runs(0));
}

/// The machines 3 and 6 are the replicas. Machine 6 has a high offset from the time before the restart.
#[test]
fn a_high_offset_of_an_old_history_does_not_win_the_election() {
    for seed in cases(1, SEEDS) {
        let mut world = World::new(seed, 9, &config(TIMEOUT_MS));
        world.create_cluster(3, 2);
        world.run(30_000);
        world.network.cut.extend([(0, 6), (6, 0)]);
        restart_without_position(&mut world, 0);
        world.run(10_000);
        world.machines[0].is_paused = true;
        let replicated = world.content(3);
        assert!(world.offset(6) > world.offset(3));
        assert_served_by(&mut world, 3, replicated);
    }
}

#[test]
fn a_restarted_replica_replaces_a_lost_primary_only_with_validity_factor_0() {
    for (cluster_replica_validity_factor, appendonly, takes_over) in
        [(0, true, true), (10, true, false), (0, false, false)]
    {
        let mut world = small_cluster(1, &Config { cluster_replica_validity_factor, appendonly, ..config(2000) });
        world.run(3000);
        world.kill(3);
        world.kill(0);
        world.start(3);
        world.run(1800);
        assert!(is_replica(&world, 3), "the primary has the node timeout to return");
        world.run(10_000);
        assert_eq!(world.accepts_writes(3), takes_over, "{cluster_replica_validity_factor} {appendonly}");
    }
}

#[test]
fn all_nodes_learn_at_once_that_a_replica_lacks_the_data_of_its_new_shard() {
    let mut world = small_cluster(1, &config(TIMEOUT_MS));
    world.run(10_000);
    let (replica, primary) = (world.id_of(3), world.id_of(1));
    let offer_count = |world: &World| {
        let others = world.running().filter(|(id, _)| *id != 3);
        others.filter(|(_, state)| state.node(state.find(&replica).unwrap()).offset > 0).count()
    };
    assert_eq!(offer_count(&world), 5);
    world.administer(3, |state| state.replicate(&primary, false)).unwrap();
    world.run(20);
    assert_eq!(offer_count(&world), 0);
    world.run_until(10_000, |world| world.is_synced(3));
    world.run_until(200, |world| offer_count(world) == 5);
}

//! Tests with nodes that return with an older directory, or that stop following. With three shards, machine 0 is the
//! first primary, and the machines 3 and 6 are its replicas.

use super::atomic_moves::{assert_settled, begin, slots};
use super::replica_acks::{
    assert_all_served, assert_first_key_refused, assert_first_key_served, cluster, cluster_with, cut, in_sync_count,
};
use super::{cases, first_slot, is_replica, small_cluster};
use crate::cluster::admin::FailoverMode;
use crate::config::Config;
use crate::simulation::cluster::clients::Content;
use crate::simulation::cluster::valkey::Valkey;
use crate::simulation::cluster::world::{MachineId, World, config};

const TIMEOUT_MS: u64 = 2000;
const RECOVERY_MS: u64 = 15_000;
const SHARD: [MachineId; 3] = [0, 3, 6];

/// Lets the first shard write for a while. Returns writes that are acknowledged.
fn write(world: &mut World) -> Content {
    assert_first_key_served(world, RECOVERY_MS);
    let content = world.content(world.writer(first_slot()).expect("a primary"));
    assert_first_key_served(world, RECOVERY_MS);
    content
}

/// Returns a cluster with `replica-acks 1`, and a snapshot of machine `id`.
fn with_snapshot(seed: u64, replicas: usize, id: MachineId) -> World {
    let mut world = cluster(seed, replicas, TIMEOUT_MS);
    world.copy_directory(id);
    world
}

fn hand_over_to(world: &mut World, id: MachineId) {
    world.administer(id, |state| state.fail_over(FailoverMode::Default)).unwrap();
    world.run_until(RECOVERY_MS, |world| world.accepts_writes(id) && in_sync_count(world, id) == Some(2));
}

/// Returns true if the last advice in the log of machine `id` has these words.
fn has_advised(world: &World, id: MachineId, words: &str) -> bool {
    world.state(id).logged_advice().is_some_and(|advice| advice.contains(words))
}

/// Asserts that the shard serves its key again, and has lost none of these writes.
fn assert_recovers(world: &mut World, acknowledged: Content) {
    world.run_until(RECOVERY_MS, |world| world.writer(first_slot()).is_some());
    let primary = world.writer(first_slot()).expect("a primary");
    assert!(acknowledged.is_subset(&world.content(primary)), "acknowledged writes are lost");
    assert_first_key_served(world, RECOVERY_MS);
}

#[test]
fn a_restored_node_loses_no_write_in_any_order_of_starts() {
    for (seed, [restored, second, third]) in (0..).zip([[3, 6, 0], [3, 0, 6], [0, 3, 6]]) {
        let mut world = with_snapshot(seed, 2, restored);
        let acknowledged = write(&mut world);
        SHARD.into_iter().for_each(|id| world.kill(id));
        world.restore_directory(restored);
        world.start(restored);
        assert_first_key_refused(&mut world, 3 * TIMEOUT_MS);
        assert_eq!(is_replica(&world, restored), restored != 0);
        // Two nodes are enough.
        world.start(second);
        assert_recovers(&mut world, acknowledged);
        world.start(third);
        world.run_until(RECOVERY_MS, |world| SHARD.iter().any(|id| in_sync_count(world, *id) == Some(2)));
    }
}

#[test]
#[should_panic(expected = "acknowledged writes are lost")]
fn a_restored_replica_that_trusts_its_position_loses_writes() {
    let mut world = with_snapshot(0, 2, 3);
    let acknowledged = write(&mut world);
    world.skips_proofs = true;
    SHARD.into_iter().for_each(|id| world.kill(id));
    world.restore_directory(3);
    world.start(3);
    world.run_until(RECOVERY_MS, |world| !is_replica(world, 3));
    [0, 6].into_iter().for_each(|id| world.start(id));
    assert_recovers(&mut world, acknowledged);
}

#[test]
fn a_restored_primary_that_returns_at_once_hands_over() {
    for shards in [1, 3] {
        let mut world = cluster_with(1, shards, 1, &Config { replica_acks: 1, ..config(15_000) });
        world.copy_directory(0);
        let acknowledged = write(&mut world);
        world.restore_directory(0);
        world.start(0);
        assert_recovers(&mut world, acknowledged);
        assert!(is_replica(&world, 0));
    }
}

#[test]
fn a_restored_replica_is_not_elected_while_it_catches_up() {
    let mut world = with_snapshot(2, 1, 3);
    let acknowledged = write(&mut world);
    world.restore_directory(3);
    world.machines[3].lag_ms = 1000;
    world.start(3);
    world.run_until(RECOVERY_MS, |world| world.is_synced(3));
    world.run(300);
    world.reset_stream(3);
    world.kill(0);
    world.run(3 * TIMEOUT_MS);
    assert!(is_replica(&world, 3));
    world.machines[3].lag_ms = 0;
    world.start(0);
    assert_recovers(&mut world, acknowledged);
}

/// In the old nodes.conf, machine 6 is in sync. It has as little data as the restored primary.
#[test]
fn a_restored_primary_does_not_bring_back_its_old_set() {
    let mut world = cluster(3, 2, TIMEOUT_MS);
    world.machines[6].drops_replication = true;
    world.copy_directory(0);
    world.run_until(RECOVERY_MS, |world| in_sync_count(world, 0) == Some(1));
    let acknowledged = write(&mut world);
    world.kill(3);
    world.restore_directory(0);
    world.machines[6].drops_replication = false;
    world.start(0);
    assert_first_key_refused(&mut world, 3 * TIMEOUT_MS);
    world.start(3);
    assert_recovers(&mut world, acknowledged);
}

#[test]
fn a_primary_whose_directory_is_older_than_its_promotion_hands_over() {
    for restarts_shard in [false, true] {
        let mut world = with_snapshot(4, 2, 3);
        hand_over_to(&mut world, 3);
        let acknowledged = write(&mut world);
        world.restore_directory(3);
        for id in SHARD.into_iter().filter(|id| restarts_shard || *id == 3) {
            world.kill(id);
            world.start(id);
        }
        assert_recovers(&mut world, acknowledged);
        world.run_until(RECOVERY_MS, |world| world.agreed_owners().is_ok() && is_replica(world, 3));
    }
}

/// Machine 0 is a primary in its snapshot. It hears of its second promotion first, and then of the earlier failover.
#[test]
fn a_restored_primary_does_not_follow_the_primary_that_it_has_replaced() {
    let mut world = with_snapshot(4, 2, 0);
    hand_over_to(&mut world, 3);
    cut(&mut world, 3, (0..9).filter(|id| *id != 3));
    world.kill(6);
    world.run_until(RECOVERY_MS, |world| !is_replica(world, 0));
    world.run(500);
    world.restore_directory(0);
    world.start(0);
    world.run(500);
    world.network.cut.retain(|link| ![(0, 3), (3, 0)].contains(link));
    world.run(2 * TIMEOUT_MS);
    world.repair_network();
    world.start(6);
    assert_all_served(&mut world, RECOVERY_MS);
}

#[test]
fn a_restored_primary_forgets_no_move() {
    for (seed, restored) in cases(4, [(0, 0), (1, 1), (2, 3), (3, 4), (4, 3), (5, 4)]) {
        let mut world = with_snapshot(seed, 2, restored);
        begin(&mut world, 0, 1, slots(100)).unwrap();
        assert_settled(&mut world);
        if is_replica(&world, restored) {
            hand_over_to(&mut world, restored);
        }
        write(&mut world);
        world.restore_directory(restored);
        // The other shard of the move answers last.
        cut(&mut world, restored, (1 - restored % 3..9).step_by(3));
        world.start(restored);
        world.run(500);
        world.repair_network();
        assert_settled(&mut world);
        assert_eq!(world.writer(first_slot()).map(|id| id % 3), Some(1), "machine {restored}");
    }
}

/// Returns a cluster without `replica-acks`, and writes that all replicas have. The machine `shards` is the primary of
/// the first shard. It is down, and has a directory from the time before its promotion.
fn restored_before_promotion(shards: usize, replicas: usize, appendonly: bool) -> (World, Content) {
    let mut world = cluster_with(4, shards, replicas, &Config { appendonly, ..config(TIMEOUT_MS) });
    let restored = shards;
    world.copy_directory(restored);
    world.administer(restored, |state| state.fail_over(FailoverMode::Default)).unwrap();
    world.run_until(RECOVERY_MS, |world| world.accepts_writes(restored) && world.is_synced(0));
    world.run(1000);
    let replicated = write(&mut world);
    world.run(1000);
    world.restore_directory(restored);
    (world, replicated)
}

#[test]
fn without_replica_acks_a_primary_whose_directory_is_older_than_its_promotion_hands_over() {
    for (shards, replicas) in [(3, 1), (3, 2), (1, 1)] {
        for appendonly in [true, false] {
            let (mut world, replicated) = restored_before_promotion(shards, replicas, appendonly);
            world.start(shards);
            assert_recovers(&mut world, replicated);
            world.run_until(RECOVERY_MS, |world| world.agreed_owners().is_ok() && is_replica(world, shards));
        }
    }
}

#[test]
fn a_primary_from_before_its_promotion_hands_over_to_valkey() {
    for (shards, replicas) in [(3, 1), (3, 2), (1, 1)] {
        let (mut world, replicated) = restored_before_promotion(shards, replicas, true);
        for id in (0..shards * (replicas + 1)).step_by(shards).filter(|id| *id != shards) {
            world.machines[id].valkey = Some(Valkey::default());
        }
        world.start(shards);
        assert_recovers(&mut world, replicated);
        world.run_until(RECOVERY_MS, |world| world.agreed_owners().is_ok() && is_replica(world, shards));
    }
}

#[test]
fn a_primary_from_before_its_promotion_does_not_hand_over_to_an_empty_valkey() {
    let (mut world, _) = restored_before_promotion(3, 1, false);
    world.kill(0);
    world.machines[0].valkey = Some(Valkey::default());
    [0, 3].into_iter().for_each(|id| world.start(id));
    assert_first_key_refused(&mut world, 3 * TIMEOUT_MS);
    assert!(has_advised(&world, 3, "has data, send CLUSTER FAILOVER FORCE"));
    world.kill(0);
    world.run_until(RECOVERY_MS, |world| has_advised(world, 3, "Start the node"));
}

#[test]
fn a_primary_from_before_its_promotion_waits_for_a_valkey_that_follows_its_old_primary() {
    let (mut world, replicated) = restored_before_promotion(3, 2, true);
    let old_primary = world.state(0).myself().id;
    world.machines[0].is_paused = true;
    world.machines[6].valkey = Some(Valkey::default());
    world.start(3);
    world.run_until(RECOVERY_MS, |world| world.state(3).awaits_successor());
    world.machines[6].valkey.as_mut().unwrap().followed = Some(old_primary);
    assert_first_key_refused(&mut world, 3 * TIMEOUT_MS);
    assert!(has_advised(&world, 3, "CLUSTER REPLICATE"));
    // Valkey asks for votes even without slots. As a primary without slots, it would drop its keys.
    world.administer(6, |state| state.force_election());
    world.run(3 * TIMEOUT_MS);
    assert!(is_replica(&world, 6));
    world.machines[6].valkey.as_mut().unwrap().followed = None;
    assert_recovers(&mut world, replicated);
}

#[test]
fn a_primary_from_before_its_promotion_gives_no_advice_if_it_needs_no_operator() {
    let (mut world, replicated) = restored_before_promotion(3, 2, true);
    world.machines[0].is_paused = true;
    world.start(3);
    assert_recovers(&mut world, replicated);
    assert_eq!(world.state(3).logged_advice(), None);
}

#[test]
fn a_primary_from_before_its_promotion_hands_over_to_the_replica_with_the_most_data() {
    for seed in cases(4, 0..12) {
        let mut world = cluster_with(seed, 1, 2, &config(TIMEOUT_MS));
        world.copy_directory(1);
        world.administer(1, |state| state.fail_over(FailoverMode::Default)).unwrap();
        world.run_until(RECOVERY_MS, |world| world.accepts_writes(1));
        world.run(2000);
        world.kill(2);
        let replicated = write(&mut world);
        world.run(1000);
        world.restore_directory(1);
        if seed % 2 == 0 {
            world.kill(0);
            world.start(0);
        }
        if seed % 3 == 0 {
            world.network.latencies_ms.extend([((0, 1), 300), ((1, 0), 300)]);
        }
        [2, 1].into_iter().for_each(|id| world.start(id));
        assert_recovers(&mut world, replicated);
    }
}

#[test]
fn a_primary_from_before_its_promotion_continues_if_its_replica_has_lost_its_data() {
    let (mut world, _) = restored_before_promotion(3, 1, false);
    world.kill(0);
    [0, 3].into_iter().for_each(|id| world.start(id));
    world.run_until(RECOVERY_MS, |world| world.accepts_writes(3) && world.agreed_owners().is_ok());
}

#[test]
fn a_primary_from_before_its_promotion_waits_for_a_replica_that_needs_an_operator() {
    let (mut world, replicated) = restored_before_promotion(3, 1, false);
    world.configure(0, |config| config.cluster_replica_no_failover = true);
    for _ in 0..2 {
        world.kill(3);
        world.start(3);
        assert_first_key_refused(&mut world, 3 * TIMEOUT_MS);
    }
    world.machines[0].is_paused = true;
    assert_first_key_refused(&mut world, 3 * TIMEOUT_MS);
    world.kill(3);
    world.start(3);
    assert_first_key_refused(&mut world, 3 * TIMEOUT_MS);
    world.resume(0);
    world.run(TIMEOUT_MS);
    assert!(world.state(3).advice().is_some_and(|text| text.contains("CLUSTER FAILOVER")));
    world.administer(0, |state| state.fail_over(FailoverMode::Force)).unwrap();
    assert_recovers(&mut world, replicated);
}

#[test]
fn without_replica_acks_a_restarted_replica_takes_over_while_it_catches_up() {
    let mut world = small_cluster(8, &config(TIMEOUT_MS));
    world.kill(3);
    world.run(500);
    world.machines[3].lag_ms = 1000;
    world.start(3);
    world.run_until(RECOVERY_MS, |world| world.is_synced(3));
    world.cut_power(0);
    world.run_until(RECOVERY_MS, |world| world.accepts_writes(3));
}

#[test]
fn a_node_that_waits_for_a_proof_says_what_to_do() {
    let advice = |world: &World, id: MachineId| world.state(id).advice().unwrap_or_default();
    for (started, expected) in [
        (&[0][..], "cairn cluster remove"),
        (&[3], "send CLUSTER FAILOVER FORCE"),
        (&[3, 6], "Send it CLUSTER FAILOVER FORCE."),
    ] {
        let mut world = with_snapshot(9, 2, 3);
        let acknowledged = write(&mut world);
        assert_eq!(advice(&world, 0) + &advice(&world, 3), "");
        SHARD.into_iter().for_each(|id| world.kill(id));
        world.restore_directory(3);
        world.machines[6].config.cluster_replica_no_failover = true;
        started.iter().for_each(|id| world.start(*id));
        world.run_until(RECOVERY_MS, |world| advice(world, started[0]).contains(expected));
        if started.contains(&6) {
            world.administer(6, |state| state.fail_over(FailoverMode::Force)).unwrap();
            assert_recovers(&mut world, acknowledged);
        }
    }
}

#[test]
fn the_primaries_continue_after_all_nodes_have_restarted() {
    for (shards, replicas, replica_acks) in [(3, 1, 1), (3, 2, 2), (1, 2, 1), (3, 1, 0)] {
        let mut world = cluster_with(5, shards, replicas, &Config { replica_acks, ..config(15_000) });
        let count = world.machines.len();
        (0..count).for_each(|id| world.kill(id));
        (0..count).for_each(|id| world.start(id));
        assert_all_served(&mut world, 8000);
        assert!((shards..count).all(|id| is_replica(&world, id)));
    }
}

#[test]
fn without_replica_acks_a_restored_replica_waits_for_one_with_more_data() {
    let mut world = World::new(6, 9, &Config { cluster_replica_validity_factor: 0, ..config(TIMEOUT_MS) });
    world.create_cluster(3, 2);
    world.run(1000);
    world.copy_directory(3);
    world.run(1000);
    SHARD.into_iter().for_each(|id| world.kill(id));
    world.restore_directory(3);
    world.start(3);
    world.run(TIMEOUT_MS * 3 / 4);
    world.start(6);
    world.run_until(RECOVERY_MS, |world| world.writer(first_slot()).is_some());
    assert_eq!(world.writer(first_slot()), Some(6));
}

#[test]
fn a_replica_that_has_stopped_following_gets_no_handover_and_is_not_elected() {
    let mut world = small_cluster(7, &Config { cluster_replica_validity_factor: 0, ..config(TIMEOUT_MS) });
    world.run(1000);
    assert!(world.stop_following(3));
    world.run(500);
    world.terminate(0);
    world.run_until(1000, |world| !world.runs(0));
    world.run(5 * TIMEOUT_MS);
    assert!(is_replica(&world, 3));
    world.start(0);
    world.run_until(RECOVERY_MS, |world| world.accepts_writes(0));
}

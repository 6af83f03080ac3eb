//! Tests of failovers, restarts and spare replicas.

use super::large_clusters::start_cluster;
use super::{cases, first_slot, is_replica, small_cluster};
use crate::cluster::ClusterState;
use crate::cluster::admin::FailoverMode;
use crate::cluster::moves::by_key::slot_change::SlotChange;
use crate::config::Config;
use crate::simulation::cluster::clients::key_in;
use crate::simulation::cluster::world::{MachineId, World, config};

/// Returns the time until a machine accepts writes for slot 0, which machine 0 served before.
fn failover_ms(world: &mut World) -> u64 {
    let slot = first_slot();
    world.run_until(60_000, |world| world.writer(slot).is_some())
}

#[test]
fn a_killed_primary_is_replaced_within_a_second() {
    for seed in cases(3, 0..20) {
        let mut world = small_cluster(seed, &config(15_000));
        world.run(5000);
        world.kill(0);
        let took_ms = failover_ms(&mut world);
        assert!(took_ms < 800, "seed {seed}: {took_ms} ms");
        world.start(0);
        world.run_until(20_000, |world| world.agreed_owners().is_ok() && is_replica(world, 0));
    }
}

#[test]
fn a_silent_primary_is_replaced_after_the_node_timeout() {
    let mut world = small_cluster(1, &config(5000));
    world.run(5000);
    world.machines[0].is_paused = true;
    let took_ms = failover_ms(&mut world);
    assert!((4000..9000).contains(&took_ms), "{took_ms}");
    world.resume(0);
    world.run_until(20_000, |world| world.agreed_owners().is_ok());
}

#[test]
fn a_manual_failover_takes_over_all_data() {
    let mut world = small_cluster(2, &config(15_000));
    world.run(3000);
    world.administer(3, |state| state.fail_over(FailoverMode::Default)).unwrap();
    world.run_until(2000, |world| world.accepts_writes(3));
    assert!(world.content(0).is_subset(&world.content(3)));
    world.run_until(5000, |world| world.agreed_owners().is_ok());
}

#[test]
fn the_takeover_of_a_restarted_replica_has_a_new_epoch() {
    let mut world = small_cluster(2, &config(15_000));
    world.run(3000);
    world.administer(3, |state| state.fail_over(FailoverMode::Default)).unwrap();
    world.run(3000);
    world.kill(0);
    world.start(0);
    world.run_until(10_000, |world| world.is_synced(0));
    let old_epoch = world.state(3).my_epoch();
    assert_eq!(old_epoch, world.state(0).current_epoch());
    world.kill(3);
    world.machines[0].may_lose_data = true;
    world.administer(0, |state| state.fail_over(FailoverMode::Takeover)).unwrap();
    assert!(world.state(0).my_epoch() > old_epoch);
}

#[test]
fn a_cluster_heals_after_all_addresses_have_changed() {
    let mut world = World::new(3, 6, &config(15_000));
    (0..6).for_each(|id| world.configure(id, |config| config.cluster_announce_hostname = format!("machine-{id}")));
    world.create_cluster(3, 1);
    world.run(40_000);
    (0..6).for_each(|id| world.kill(id));
    for (id, machine) in world.machines.iter_mut().enumerate() {
        machine.ip = format!("127.9.9.{}", id + 1);
    }
    (0..6).for_each(|id| world.start(id));
    world.run_until(5000, |world| (0..3).all(|id| world.accepts_writes(id)) && world.agreed_owners().is_ok());
    for (id, state) in world.running() {
        assert_eq!(state.myself().address.ip, world.machines[id].ip);
    }
}

#[test]
fn an_importing_node_accepts_the_successor_of_a_failed_source() {
    let mut world = small_cluster(4, &config(15_000));
    world.run(5000);
    let (slot, source, successor) = (first_slot(), world.id_of(0), world.id_of(3));
    world.administer(1, |state| state.set_slot(slot, SlotChange::ImportingFrom(source), false)).unwrap();
    world.kill(0);
    world.run_until(20_000, |world| {
        let state = world.state(1);
        state.owner(slot).is_some_and(|key| state.node(key).id == successor) && state.is_ok()
    });
}

/// A replica that has changed its primary still has the data of the old one. Even `cluster-replica-validity-factor 0`
/// must not make it the new primary.
#[test]
fn a_replica_without_the_data_of_its_shard_never_wins_an_election() {
    for cluster_replica_validity_factor in [10, 0] {
        let mut world = small_cluster(4, &Config { cluster_replica_validity_factor, ..config(2000) });
        // Machine 3 begins a full sync with machine 1, which then fails together with its other replica.
        let primary = world.id_of(1);
        world.administer(3, |state| state.replicate(&primary, false)).unwrap();
        world.run(1000);
        world.kill(4);
        world.kill(1);
        world.run(20_000);
        assert!(is_replica(&world, 3));
        world.start(1);
        world.run_until(20_000, |world| world.agreed_owners().is_ok());
    }
}

#[test]
fn a_restarted_primary_waits_before_it_accepts_writes() {
    let mut world = small_cluster(5, &config(15_000));
    world.kill(0);
    world.run(50);
    world.start(0);
    let took_ms = world.run_until(20_000, |world| world.accepts_writes(0));
    assert!(took_ms > 1900, "{took_ms} ms");
}

#[test]
fn a_primary_that_loses_its_disk_is_replaced() {
    let mut world = small_cluster(6, &config(5000));
    world.run(5000);
    world.lose_disk(0);
    world.start(0);
    failover_ms(&mut world);
    world.run_until(20_000, |world| (1..6).all(|id| world.state(id).is_ok()));
}

#[test]
fn a_replica_that_has_missed_the_fail_message_takes_over() {
    for (node_count, loses_disk) in [(30, false), (6, true)] {
        let mut world = start_cluster(node_count, false, &config(2000));
        let replica = node_count / 2;
        world.run_until(20_000, |world| world.is_synced(replica));
        world.run(2000);
        world.network.cut.extend((1..node_count).flat_map(|other| [(replica, other), (other, replica)]));
        if loses_disk {
            world.lose_disk(0);
            world.start(0);
        } else {
            world.kill(0);
        }
        world.run(10_000);
        world.repair_network();
        world.run_until(6000, |world| world.writer(first_slot()) == Some(replica));
    }
}

#[test]
fn a_lagging_replica_takes_over_only_after_the_node_timeout() {
    for is_restarted in [true, false] {
        let mut world = small_cluster(7, &config(15_000));
        world.network.cut.extend([(0, 3), (3, 0)]);
        world.run(10_000);
        world.kill(0);
        world.repair_network();
        world.run(5000);
        assert!(is_replica(&world, 3));
        assert!(world.accepts_writes(1) && world.accepts_writes(2), "the other slots are still served");
        if is_restarted {
            world.start(0);
        }
        world.run_until(15_000, |world| world.accepts_writes(if is_restarted { 0 } else { 3 }));
    }
}

#[test]
fn slots_keep_an_owner_if_the_claim_of_the_successor_is_late() {
    let mut world = small_cluster(8, &config(15_000));
    world.run(3000);
    world.network.latencies_ms.insert((3, 4), 1000);
    world.administer(3, |state| state.fail_over(FailoverMode::Default)).unwrap();
    for _ in 0..3000 {
        world.run(1);
        assert!(world.running().all(|(_, state)| state.is_ok()));
    }
    assert!(world.accepts_writes(3));
}

#[test]
fn a_primary_that_misses_the_end_of_a_manual_failover_accepts_no_writes() {
    let mut world = small_cluster(9, &config(15_000));
    world.run(3000);
    world.administer(3, |state| state.fail_over(FailoverMode::Default)).unwrap();
    while !world.state(0).has_paused_for_failover() {
        world.run(1);
    }
    world.network.cut.extend((1..6).map(|other| (other, 0)));
    let content = world.content(0);
    world.run(20_000);
    assert!(world.accepts_writes(3) && world.content(0) == content);
}

#[test]
fn a_returning_primary_does_not_ask_for_votes_against_its_failed_successor() {
    let mut world = small_cluster(10, &config(2000));
    world.kill(0);
    failover_ms(&mut world);
    world.kill(3);
    // Machine 0 notices the failure of machine 3 before it learns of the failover.
    world.network.cut.extend((1..6).map(|other| (other, 0)));
    world.start(0);
    world.run(5000);
    let state = world.state(1);
    let successor = state.node(state.owner(first_slot()).unwrap());
    world.administer(0, |state| state.learn_of_failed_owner(successor.id, successor.config_epoch, &successor.slots));
    assert!(is_replica(&world, 0) && !world.state(0).is_asking_for_votes());
}

#[test]
fn a_lagging_replica_replaces_a_primary_without_a_log_at_once() {
    let mut world = small_cluster(7, &Config { appendonly: false, ..config(15_000) });
    world.network.cut.extend([(0, 3), (3, 0)]);
    world.run(10_000);
    world.repair_network();
    world.kill(0);
    assert!(failover_ms(&mut world) < 2000);
}

#[test]
fn a_voter_serves_clients_again_soon_after_a_failed_election() {
    let mut world = small_cluster(1, &config(15_000));
    world.run(3000);
    let primary = world.id_of(0);
    world.administer(1, |state| state.vote_against(&primary));
    assert!(!world.accepts_writes(1));
    world.run_until(3000, |world| world.accepts_writes(1));
}

#[test]
fn a_primary_that_starts_again_without_its_disk_is_replaced_within_a_second() {
    for hostname in ["", "machine-0"] {
        let mut world = small_cluster(1, &config(15_000));
        world.configure(0, |config| config.cluster_announce_hostname = hostname.into());
        world.run(10_000);
        world.lose_disk(0);
        world.run(50);
        world.start(0);
        assert!(failover_ms(&mut world) < 1000);
    }
}

#[test]
fn each_node_of_a_new_cluster_soon_knows_both_connections_to_each_other_node() {
    for seed in cases(1, 0..5) {
        let mut world = World::new(seed, 20, &config(15_000));
        world.create_cluster(2, 0);
        world.run(2000);
        for (_, state) in world.running() {
            assert_eq!(state.nodes().filter(|(_, node)| node.is_connected && node.inbound_link.is_some()).count(), 19);
        }
    }
}

#[test]
fn a_spare_replica_moves_to_a_primary_without_replicas_if_the_directives_allow_it() {
    for (cluster_migration_barrier, cluster_allow_replica_migration, expected) in
        [(1, true, 1), (2, true, 0), (1, false, 0)]
    {
        let mut world =
            World::new(1, 9, &Config { cluster_migration_barrier, cluster_allow_replica_migration, ..config(2000) });
        world.create_cluster(3, 2);
        world.kill(3);
        world.kill(6);
        world.run(20_000);
        let follows_first = |state: &ClusterState| state.my_primary() == state.find(&world.id_of(0));
        assert_eq!(world.running().filter(|(_, state)| follows_first(state)).count(), expected);
    }
}

#[test]
fn the_wait_for_a_spare_replica_begins_again_after_a_failure() {
    // The primary without replicas fails, or another shard fails and the cluster is down.
    for killed in [&[0][..], &[1, 4, 7]] {
        let mut world = World::new(1, 9, &config(2000));
        world.create_cluster(3, 2);
        let first = world.id_of(0);
        let has_waited = |world: &World| {
            world
                .running()
                .any(|(_, state)| state.find(&first).is_some_and(|key| state.node(key).orphaned_since_ms > 0))
        };
        world.kill(3);
        world.kill(6);
        world.run_until(10_000, has_waited);
        killed.iter().for_each(|machine| world.kill(*machine));
        world.run_until(10_000, |world| !has_waited(world));
    }
}

#[test]
fn primaries_keep_their_slots_if_a_broken_network_returns_step_by_step() {
    for seed in cases(2, 0..10) {
        let mut world = small_cluster(seed, &config(15_000));
        let links_of = |id: MachineId| (0..6).flat_map(move |other| [(id, other), (other, id)]);
        world.network.cut.extend(links_of(0).chain(links_of(1)));
        world.run(25_000);
        world.network.cut = links_of(0).collect();
        world.run(3000);
        world.repair_network();
        world.run(10_000);
        assert!((0..3).all(|id| world.accepts_writes(id)), "seed {seed}");
    }
}

#[test]
fn a_client_finds_its_key_on_the_successor_and_is_sent_there_by_the_old_primary() {
    let (mut world, key) = (small_cluster(1, &config(2000)), key_in(first_slot(), "name"));
    world.clients.use_slot(first_slot());
    world.run(1000);
    world.call(0, &format!("SET {key} value")).unwrap();
    world.kill(0);
    world.run_until(5000, |world| world.accepts_writes(3));
    assert_eq!(world.call(3, &format!("GET {key}")).unwrap(), "$5\r\nvalue");
    world.start(0);
    world.run_until(5000, |world| is_replica(world, 0) && world.agreed_owners().is_ok());
    let error = world.call(0, &format!("GET {key}")).unwrap_err();
    assert_eq!(world.redirected_to(&error), Some(3), "{error}");
}

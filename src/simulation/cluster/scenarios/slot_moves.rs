//! Tests of slots that move while nodes fail. Machine 0 is the source, and machine 1 the target.

use std::task::Poll;

use super::{cases, first_slot, is_replica, small_cluster};
use crate::base::key_slot::SlotId;
use crate::cluster::admin::{AdminResult, FailoverMode};
use crate::cluster::moves::by_key::slot_change::{PendingSlotChange, SlotChange};
use crate::cluster::{ClusterState, SlotSet};
use crate::config::Config;
use crate::simulation::cluster::clients::key_in;
use crate::simulation::cluster::valkey::Valkey;
use crate::simulation::cluster::world::{MachineId, World, config};

/// Creates a small cluster in which all keys of slot 0 have moved from machine 0 to machine 1. The slot is still open.
fn cluster_with_open_slot(seed: u64) -> World {
    let mut world = small_cluster(seed, &config(15_000));
    let (source, target) = (world.id_of(0), world.id_of(1));
    world.administer(1, |state| state.set_slot(first_slot(), SlotChange::ImportingFrom(source), false)).unwrap();
    world.administer(0, |state| state.set_slot(first_slot(), SlotChange::MigratingTo(target), true)).unwrap();

    world.run(1000);
    world
}

fn take_first_slot(world: &mut World, id: MachineId) {
    world.administer(id, |state| state.set_slot(first_slot(), SlotChange::OwnedBy(state.myself().id), true)).unwrap();
}

#[test]
fn a_restarted_target_takes_no_slot_before_a_majority_has_answered() {
    let mut world = cluster_with_open_slot(1);
    world.kill(1);
    world.run_until(2000, |world| world.accepts_writes(4));
    world.network.cut.extend((0..6).map(|other| (other, 1)));
    world.start(1);
    for _ in 0..50 {
        world.run(100);
        let change = SlotChange::OwnedBy(world.id_of(1));
        assert!(world.administer(1, |state| state.set_slot(first_slot(), change, true)).is_err());
    }
    world.repair_network();
    world.run_until(15_000, |world| is_replica(world, 1));
}

#[test]
fn a_target_that_dies_during_a_move_returns_as_a_replica() {
    for seed in cases(6, 0..40) {
        let mut world = cluster_with_open_slot(seed);
        // Either the target takes the slot without telling anybody, or later its successor takes the slot.
        let is_taken_early = seed % 2 == 0;
        world.close_all(1);
        if is_taken_early {
            take_first_slot(&mut world, 1);
        }
        let old_epoch = world.state(1).my_epoch();
        world.kill(1);
        world.run_until(2000, |world| world.accepts_writes(4));
        assert!(world.state(4).my_epoch() > old_epoch);
        if !is_taken_early {
            take_first_slot(&mut world, 4);
        }
        if seed % 3 == 0 {
            world.run(100);
            world.kill(4);
            world.run(1);
            world.start(4);
        }
        world.start(1);
        world.run(3000);
        assert!(is_replica(&world, 1) && world.writer(first_slot()) == Some(4), "seed {seed}");
    }
}

#[test]
fn the_successor_gets_a_slot_that_the_target_has_announced_only_to_the_source() {
    let mut world = cluster_with_open_slot(1);
    // Otherwise the source would refuse its vote, because the successor does not know the new epoch.
    world.administer(1, |state| state.raise_epoch());
    world.run(10_000);
    world.network.cut.extend((2..6).map(|other| (1, other)));
    take_first_slot(&mut world, 1);
    world.run(10);
    world.network.cut.clear();
    world.kill(1);
    world.run_until(2000, |world| world.writer(first_slot()) == Some(4) && world.agreed_owners().is_ok());
}

#[test]
fn the_target_of_a_move_learns_the_epoch_of_the_source() {
    let mut world = small_cluster(1, &config(15_000));
    let target = world.id_of(1);
    let epoch = world.administer(0, |state| {
        assert!(state.raise_epoch());
        state.set_slot(first_slot(), SlotChange::MigratingTo(target), true).unwrap();
        state.my_epoch()
    });
    world.run(5);
    assert_eq!(world.state(1).current_epoch(), epoch);
}

#[test]
fn a_target_that_was_replaced_during_a_pause_takes_no_slot() {
    let mut world = cluster_with_open_slot(1);
    world.machines[1].is_paused = true;
    world.run_until(30_000, |world| world.accepts_writes(4));
    world.resume(1);
    let change = SlotChange::OwnedBy(world.id_of(1));
    assert!(world.administer(1, |state| state.set_slot(first_slot(), change, true)).is_err());
    world.run_until(2000, |world| is_replica(world, 1));
}

#[test]
fn a_returning_source_does_not_change_the_owner_of_a_moved_slot() {
    let mut world = cluster_with_open_slot(1);
    world.kill(0);
    world.run_until(2000, |world| world.accepts_writes(3));
    world.run(100);
    take_first_slot(&mut world, 1);
    world.run(100);
    // The successor of the source still has some keys.
    world.administer(3, |state| state.claim_used_slots(&[first_slot()].into_iter().collect()));
    world.start(0);
    world.run(3000);
    assert_eq!(world.writer(first_slot()), Some(1));
}

#[test]
fn a_new_primary_among_many_accepts_writes_with_its_first_slot() {
    let mut world = World::new(1, 41, &config(2000));
    world.create_cluster(32, 0);
    let source = world.id_of(0);
    for (id, slot) in (32..41).zip(SlotId::all()) {
        world.run(3000);
        world.administer(id, |state| {
            state.set_slot(slot, SlotChange::ImportingFrom(source), false).unwrap();
            state.set_slot(slot, SlotChange::OwnedBy(state.myself().id), false).unwrap();
        });
        world.checks.moves.insert(slot, world.now_ms);
        assert!(world.accepts_writes(id));
    }
}

#[test]
fn a_target_that_has_voted_for_its_replica_takes_no_slot() {
    let mut world = cluster_with_open_slot(1);
    world.administer(4, |state| state.fail_over(FailoverMode::Force)).unwrap();
    world.checks.has_forced_failover = true;
    world.network.cut.insert((4, 1));
    world.run(5);
    assert!(!is_replica(&world, 1));
    let change = SlotChange::OwnedBy(world.id_of(1));
    assert!(world.administer(1, |state| state.set_slot(first_slot(), change, true)).is_err());
}

/// Returns the machine at which a client arrives if it asks the machine `id` for a new key of slot 0.
fn follow_redirects(world: &mut World, mut id: MachineId) -> Option<MachineId> {
    let mut is_asking = false;
    for _ in 0..5 {
        let lines = ["ASKING".to_owned(), format!("GET {}", key_in(first_slot(), "new"))];
        let call = world.accepts_writes(id).then(|| world.send(id, &lines[usize::from(!is_asking)..]))?;
        let Err(error) = call.result()? else { return Some(id) };
        (id, is_asking) = (world.redirected_to(&error)?, error.contains("-ASK "));
    }
    None
}

#[test]

fn a_move_survives_a_failure_of_either_side_at_any_moment() {
    for seed in cases(2, 0..600) {
        fail_during_move(seed, small_cluster(seed, &config(3000)));
    }
}

#[test]

fn the_first_slot_of_a_shard_survives_a_failure_of_its_primary_at_any_moment() {
    for seed in cases(1, (1..600).step_by(2)) {
        let mut world = World::new(seed, 6, &Config { cluster_allow_replica_migration: false, ..config(3000) });
        world.create_cluster(3, 1);
        let slots = world.administer(1, |state| state.myself().slots.clone());
        (0..6).for_each(|id| world.administer(id, |state| state.remove_slots(&slots)));
        world.run(10);
        world.administer(2, |state| state.add_slots(&slots));
        world.run(5000);
        fail_during_move(seed, world);
    }
}

/// Lets the source fail if `seed` is even, and otherwise the target.
fn fail_during_move(seed: u64, mut world: World) {
    let (failed, successor) = [(0, 3), (1, 4)][seed as usize % 2];
    for other in 0..6 {
        let latency_ms = 1 + world.rng.below(200);
        world.network.latencies_ms.insert((failed, other), latency_ms);
    }
    world.run(3000);
    world.begin_move(first_slot(), 1);
    let moment_ms = world.rng.below(1200);
    world.run(moment_ms);
    // The operator still reaches the node, but its messages are lost.
    let reached = world.rng.below(6) as MachineId;
    world.network.cut.extend((0..6).filter(|other| *other != reached).map(|other| (failed, other)));
    world.run(700);
    match seed % 3 {
        0 => world.kill(failed),
        1 => world.machines[failed].is_paused = true,
        _ => world.network.cut.extend((0..6).flat_map(|other| [(failed, other), (other, failed)])),
    }
    let expect_served = |world: &mut World| {
        let has_moved = world.moved_slots.contains(first_slot());
        let servers = [1 - failed, 2, successor].map(|id| follow_redirects(world, id));
        let is_right = |id: MachineId| !has_moved || [1, 4].contains(&id);
        assert!(servers == [servers[0]; 3] && servers[0].is_some_and(is_right), "seed {seed}: {servers:?}");
    };
    world.run(15_000);
    expect_served(&mut world);
    let is_replaced = !is_replica(&world, successor);
    world.repair_network();
    if seed.is_multiple_of(3) {
        world.start(failed)
    } else {
        world.resume(failed)
    }
    world.run(10_000);
    expect_served(&mut world);
    assert!(is_replica(&world, failed) != is_replica(&world, successor), "seed {seed}");
    assert_eq!(is_replica(&world, failed), is_replaced, "seed {seed}");
}

/// Sends CLUSTER SETSLOT NODE to the target.
fn begin_to_take(world: &mut World) -> PendingSlotChange {
    let change = SlotChange::OwnedBy(world.id_of(1));
    world.administer(1, |state| state.begin_slot_change(first_slot(), change, true)).unwrap().unwrap()
}

fn poll(world: &mut World, pending: &mut PendingSlotChange) -> Poll<AdminResult> {
    world.administer(1, |state| state.poll_slot_change(pending))
}

fn replace_target_by_force(world: &mut World) {
    world.machines[1].is_paused = true;
    world.administer(4, |state| state.fail_over(FailoverMode::Force)).unwrap();
    world.checks.has_forced_failover = true;
    world.run(1000);
}

#[test]
fn a_paused_target_does_not_take_back_its_shard_after_a_forced_failover() {
    let mut world = cluster_with_open_slot(1);
    replace_target_by_force(&mut world);
    let mut pending = begin_to_take(&mut world);
    assert!(poll(&mut world, &mut pending).is_pending());
    world.resume(1);
    world.run(100);
    assert!(matches!(poll(&mut world, &mut pending), Poll::Ready(Err(_))));
    assert!(is_replica(&world, 1) && follow_redirects(&mut world, 2) == Some(4));
}

#[test]
fn a_target_asks_its_replica_again_if_it_has_learned_of_a_new_epoch() {
    let mut world = cluster_with_open_slot(1);
    let mut pending = begin_to_take(&mut world);
    world.run(20);
    replace_target_by_force(&mut world);
    let epoch = world.state(4).current_epoch();
    world.administer(1, |state| state.learn_epoch(epoch));
    assert!(poll(&mut world, &mut pending).is_pending());
    assert!(world.administer(1, |state| state.my_epoch()) < epoch);
}

#[test]
fn a_target_that_was_replaced_while_it_took_a_slot_stops_the_operator() {
    let mut world = cluster_with_open_slot(1);
    let mut pending = begin_to_take(&mut world);
    world.run(20);
    replace_target_by_force(&mut world);
    world.network.latencies_ms.extend((0..6).map(|other| ((1, other), 400)));
    assert!(poll(&mut world, &mut pending).is_pending());
    world.resume(1);
    world.run(1);
    assert_eq!(world.administer(1, |state| state.myself().slot_count), 1);
    assert!(matches!(poll(&mut world, &mut pending), Poll::Ready(Err(_))));
    world.run(3000);
    assert!(is_replica(&world, 1) && follow_redirects(&mut world, 2) == Some(4));
}

/// Redis 7.2 keeps the shard id in CLUSTER RESET SOFT.
#[test]
fn a_former_replica_with_its_old_shard_id_can_be_a_target() {
    let mut world = small_cluster(1, &config(3000));
    world.administer(4, ClusterState::leave_primary_in_same_shard);
    world.run(5000);
    let (source, target) = (world.id_of(0), world.id_of(4));
    world.administer(5, |state| state.replicate(&target, false)).unwrap();
    world.administer(4, |state| state.set_slot(first_slot(), SlotChange::ImportingFrom(source), false)).unwrap();
    world.administer(0, |state| state.set_slot(first_slot(), SlotChange::MigratingTo(target), true)).unwrap();
    world.run(5000);
    assert_eq!(follow_redirects(&mut world, 0), Some(4));
    assert!(world.administer(5, |state| state.my_primary() == state.find(&target)));
}

#[test]

fn a_replaced_target_does_not_win_by_an_epoch_collision_with_the_successor_of_the_source() {
    for seed in cases(1, 0..60) {
        let mut world = cluster_with_open_slot(seed);

        world.network.cut.extend((0..6).flat_map(|other| [(1, other), (other, 1)]));
        take_first_slot(&mut world, 1);
        world.administer(3, |state| state.fail_over(FailoverMode::Default)).unwrap();
        world.run_until(30_000, |world| world.accepts_writes(3) && world.accepts_writes(4));
        if seed % 2 == 0 {
            world.kill(1);
            world.run(1);
            world.start(1);
        }
        world.repair_network();
        world.run(20_000);
        assert!(is_replica(&world, 1) && follow_redirects(&mut world, 2) == Some(4), "seed {seed}");
    }
}

/// `redis-cli --cluster fix` gives the slot to the target, and then sends CLUSTER DELSLOTS to the source.
#[test]
fn a_source_that_has_keys_left_does_not_take_back_a_slot_without_owner() {
    let mut world = cluster_with_open_slot(1);
    let moved: SlotSet = [first_slot()].into_iter().collect();
    take_first_slot(&mut world, 1);
    let (id, epoch, slots) =
        world.administer(1, |state| (state.myself().id, state.my_epoch(), state.myself().slots.clone()));
    world.administer(0, |state| {
        // The search for keys ends after the command of the operator.
        state.learn_of_owner(id, epoch, &slots);
        state.remove_slots(&moved);
        state.finish_exports(&moved, &moved);
        assert_eq!((state.owner(first_slot()), state.importing_from(first_slot())), (None, state.find(&id)));
    });
    world.run_until(15_000, |world| world.agreed_owners().is_ok());
    assert_eq!(world.writer(first_slot()), Some(1));
    assert!(world.administer(0, |state| state.importing_from(first_slot()).is_some()));
}

/// Sends CLUSTER FAILOVER to `replica` when it has synced with `primary`, and waits for the result.
fn hand_over(world: &mut World, primary: MachineId, replica: MachineId) {
    world.run_until(15_000, |world| world.is_synced(replica));
    world.run(2000);
    world.administer(replica, |state| state.fail_over(FailoverMode::Default)).unwrap();
    world.run_until(5000, |world| world.accepts_writes(replica) && is_replica(world, primary));
    world.run(1000);
}

#[test]
fn a_move_survives_a_handover_to_valkey_and_back() {
    for (primary, replica) in [(0, 3), (1, 4)] {
        let mut world = cluster_with_open_slot(1);
        world.machines[replica].valkey = Some(Valkey::default());
        hand_over(&mut world, primary, replica);
        hand_over(&mut world, replica, primary);
        assert_eq!(follow_redirects(&mut world, 2), Some(1));
    }
}

/// Creates a cluster with an open slot, whose source is Valkey. Its replica has read the CLUSTER SETSLOT.
fn cluster_with_open_slot_of_valkey() -> World {
    let mut world = small_cluster(1, &config(15_000));
    world.machines[0].valkey = Some(Valkey::default());
    world.run(15_000);
    let (source, change) = (world.id_of(0), SlotChange::MigratingTo(world.id_of(1)));
    world.administer(1, |state| state.set_slot(first_slot(), SlotChange::ImportingFrom(source), false)).unwrap();
    world.administer(0, |state| state.set_slot(first_slot(), change, true)).unwrap();
    world.administer(3, |state| state.read_slot_change_of_primary(first_slot(), change));
    world
}

#[test]
fn a_replica_of_valkey_knows_an_open_slot_after_a_restart() {
    let mut world = cluster_with_open_slot_of_valkey();
    // After a real power failure, a full sync would bring the open slots again.
    world.kill(3);
    world.install_config(3, world.machines[3].file.synced_text.clone());
    world.run(1);
    world.start(3);
    hand_over(&mut world, 0, 3);
    assert_eq!(follow_redirects(&mut world, 2), Some(1));
}

#[test]
fn a_full_sync_from_valkey_replaces_the_open_slots() {
    for is_open in [false, true] {
        let mut world = cluster_with_open_slot_of_valkey();
        let list = if is_open { format!("0>{},", world.id_of(1)) } else { String::new() };
        world.administer(3, |state| state.read_open_slots_of_full_sync(list.as_bytes()));
        hand_over(&mut world, 0, 3);
        assert_eq!(follow_redirects(&mut world, 2), Some(if is_open { 1 } else { 3 }));
    }
}

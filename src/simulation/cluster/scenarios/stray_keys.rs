//! Tests of keys that a primary has in the slot of another shard. The key 0 is in slot 0, which machine 0 owns at first.

use super::atomic_moves::{
    HEALING_MS, assert_settled, begin, cluster, config_of, outcome, phases, run_until_phase, slots,
};
use super::first_slot;
use crate::cluster::admin::{AdminResult, FailoverMode};
use crate::cluster::moves::by_key::slot_change::SlotChange;
use crate::cluster::moves::{ExportPhase, Outcome};
use crate::simulation::cluster::operator::set_slot_line;
use crate::simulation::cluster::valkey::Valkey;
use crate::simulation::cluster::world::{MachineId, World};
use crate::simulation::writes::WriteId;

/// Returns a cluster in which machine 1 and its replica 4 have a copy of the key 0. None of them knows a move.
fn cluster_with_copy() -> World {
    let mut world = cluster(1, 1, 0, &config_of(0));
    let value = world.value_at(0, 0).expect("a value");
    write_copy(&mut world, 1, 0, value);
    world.run(2000);
    assert!(world.value_at(4, 0).is_some());
    world
}

fn take_over(world: &mut World) {
    world.kill(1);
    world.run_until(HEALING_MS, |world| world.accepts_writes(4));
}

fn is_importing(world: &World, id: MachineId) -> bool {
    world.state(id).importing_from(first_slot()).is_some()
}

fn is_hidden(world: &World, id: MachineId) -> bool {
    world.state(id).topology().moving.hidden.contains(first_slot())
}

/// Sends CLUSTER SETSLOT for slot 0, and waits for the reply.
pub(super) fn set_slot(world: &mut World, id: MachineId, change: SlotChange) -> AdminResult {
    if matches!(change, SlotChange::OwnedBy(_)) {
        world.checks.moves.insert(first_slot(), world.now_ms);
    }
    world.call(id, &set_slot_line(first_slot(), change)).map(drop)
}

/// Writes the key 0 to a machine that does not own it, as a move does that an operator stops.
fn write_copy(world: &mut World, id: MachineId, owner: MachineId, value: WriteId) {
    set_slot(world, id, SlotChange::ImportingFrom(world.id_of(owner))).unwrap();
    let call = world.send(id, &["ASKING".into(), format!("SET {} <{value}>", world.clients.key_of(0))]);
    call.result().expect("a reply").unwrap();
    set_slot(world, id, SlotChange::Stable).unwrap();
}

#[test]
fn a_source_that_starts_with_its_old_keys_removes_them() {
    let mut world = cluster(1, 0, 0, &config_of(0));
    let old_value = world.value_at(0, 0).expect("a value");
    begin(&mut world, 0, 1, slots(100)).unwrap();
    assert_settled(&mut world);
    assert_eq!(outcome(&world, 0), Some(Outcome::Success));
    write_copy(&mut world, 0, 1, old_value);
    world.kill(0);
    world.run(1);
    world.start(0);
    assert!(!is_importing(&world, 0) && is_hidden(&world, 0));
    assert_settled(&mut world);
}

#[test]
fn a_new_primary_removes_the_keys_of_an_import_that_it_does_not_know() {
    let mut world = cluster_with_copy();
    take_over(&mut world);
    assert!(!is_importing(&world, 4));
    world.start(1);
    world.run_until(2000, |world| world.value_at(4, 0).is_none());
    assert_settled(&mut world);
}

#[test]
fn a_new_primary_continues_a_move_that_only_the_source_knows() {
    let mut world = cluster_with_copy();
    let target = world.id_of(1);
    set_slot(&mut world, 0, SlotChange::MigratingTo(target)).unwrap();
    // Without an answer of the source, the keys stay.
    world.links.are_owners_silent = true;
    take_over(&mut world);
    world.run(10_000);
    assert!(is_hidden(&world, 4) && !is_importing(&world, 4));
    world.links.are_owners_silent = false;
    world.run_until(HEALING_MS, |world| is_importing(world, 4));
    assert!(world.value_at(4, 0).is_some() && !is_hidden(&world, 4));
}

#[test]
fn a_slot_moves_only_onto_a_node_without_its_keys() {
    for takes_slot in [false, true] {
        let mut world = cluster_with_copy();
        let change = SlotChange::ImportingFrom(world.id_of(0));
        world.links.are_owners_silent = true;
        assert!(set_slot(&mut world, 1, change).is_err());
        assert!(world.value_at(1, 0).is_some() && !is_importing(&world, 1));
        world.links.are_owners_silent = false;
        let change = if takes_slot { SlotChange::OwnedBy(world.id_of(1)) } else { change };
        set_slot(&mut world, 1, change).unwrap();
        assert_eq!((world.value_at(1, 0), is_importing(&world, 1)), (None, !takes_slot));
    }
}

#[test]
fn a_target_that_an_operator_has_closed_keeps_the_keys_of_the_open_move() {
    let mut world = cluster_with_copy();
    let (source, target) = (world.id_of(0), world.id_of(1));
    set_slot(&mut world, 0, SlotChange::MigratingTo(target)).unwrap();
    set_slot(&mut world, 1, SlotChange::ImportingFrom(source)).unwrap();
    assert!(world.value_at(1, 0).is_some() && is_importing(&world, 1));
}

#[test]
fn an_import_ends_if_a_server_without_records_takes_over() {
    let mut world = cluster(1, 2, 0, &config_of(0));
    world.machines[4].valkey = Some(Valkey::default());
    world.run(5000);
    begin(&mut world, 0, 1, slots(100)).unwrap();
    run_until_phase(&mut world, ExportPhase::Replicating);
    world.kill(1);
    (world.machines[4].may_lose_data, world.checks.has_forced_failover) = (true, true);
    world.administer(4, |state| state.fail_over(FailoverMode::Takeover)).unwrap();
    // With its record, the other replica could claim the slots after a later failover.
    assert!(world.state(7).has_atomic_import());
    world.run_until(HEALING_MS, |world| phases(world).is_empty());
}

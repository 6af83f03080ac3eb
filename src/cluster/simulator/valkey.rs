//! A replica that acts as Valkey 9.1 does, and its tests. Machine 0 is the primary, and machine 3 this replica.
//!
//! It believes each FAIL message about its primary, also one that it reads after the primary has returned. It then asks
//! for votes at once, with the same request as for CLUSTER FAILOVER FORCE.

use super::scenarios::{is_replica, settings, small_cluster};
use super::world::{MachineId, World};
use crate::cluster::NodeId;
use crate::cluster::admin::FailoverMode;
use crate::cluster::message::{Body, Message};
use crate::cluster::node::flag;
use crate::cluster::step::Input;
use crate::types::peer::Product;

const TIMEOUT_MS: u64 = 15_000;

#[derive(Clone, Copy, Debug, Default)]
pub struct Valkey {
    /// The node that has failed in the view of this machine, and the time from which its answer changes this view.
    failure: Option<(NodeId, u64)>,
    /// True if the messages have [`flag::PRIMARY_FAILED`]. This stays true after a failover.
    has_flag: bool,
    /// If set, the messages name this node as the primary, and claim no slots. Valkey does this when its own primary says
    /// that it is a replica of this node.
    pub followed: Option<NodeId>,
}

impl Valkey {
    /// Changes a message of this machine to the one that Valkey sends.
    pub fn rewrite(&self, message: &mut Message) {
        message.header.product = Product::Valkey;
        if self.followed.is_some() {
            (message.header.primary, message.header.slots) = (self.followed, Default::default());
        }
        message.header.node_flags |= flag::SHORT_HEADER | if self.has_flag { flag::PRIMARY_FAILED } else { 0 };
        if let Body::Heartbeat { extensions, .. } = &mut message.body {
            extensions.open_slots.clear();
            // As a replica of Redis 7.0, which announces no shard id, Valkey keeps its own.
            extensions.shard_id = self.followed.map(|_| message.header.sender).or(extensions.shard_id);
        }
        if let (Body::Heartbeat { gossip, .. }, Some((failed, _))) = (&mut message.body, self.failure) {
            gossip.iter_mut().filter(|entry| entry.id == failed).for_each(|entry| entry.flags |= flag::FAILED);
        }
    }
}

impl World {
    /// Does what only Valkey does with an input.
    pub fn act_as_valkey(&mut self, id: MachineId, input: &Input) {
        let machine = &mut self.machines[id];
        let (Some(valkey), Some(state), Input::Received { message, .. }) = (&mut machine.valkey, &machine.state, input)
        else {
            return;
        };
        let primary = state.my_primary().map(|key| state.node(key).id);
        match (valkey.failure, &message.body) {
            (None, Body::Fail(failed)) if Some(*failed) == primary => {
                *valkey = Valkey { failure: Some((*failed, self.now_ms + 2 * TIMEOUT_MS)), has_flag: true, ..*valkey };
                self.administer(id, |state| state.begin_manual_failover(true));
            }
            (Some((failed, until_ms)), _)
                if failed == message.header.sender && (self.now_ms > until_ms || message.header.primary.is_some()) =>
            {
                *valkey = Valkey { failure: None, has_flag: Some(failed) != primary, ..*valkey };
            }
            _ => {}
        }
    }
}

fn mixed_cluster(seed: u64) -> World {
    let mut world = small_cluster(seed, &settings(TIMEOUT_MS));
    world.machines[3].valkey = Some(Valkey::default());
    world.run(TIMEOUT_MS);
    world
}

/// Sends CLUSTER FAILOVER to `replica`, and asserts that it replaces `primary` at once.
fn fail_over(world: &mut World, replica: MachineId, primary: MachineId, mode: FailoverMode) {
    world.has_forced_failover |= mode == FailoverMode::Force;
    world.run_until(TIMEOUT_MS, |world| world.machines[primary].data.feeds.contains_key(&replica));
    world.run_until(TIMEOUT_MS, |world| world.machines[replica].data.is_synced());
    world.administer(replica, |state| state.fail_over(mode)).unwrap();
    world.run_until(900, |world| world.accepts_writes(replica) && is_replica(world, primary));
}

/// Returns a cluster in which Valkey has replaced the killed machine 0, and is now its replica again.
fn after_earlier_failover(seed: u64) -> World {
    let mut world = mixed_cluster(seed);
    // The request of Valkey looks forced, so the checks must not expect a handover.
    world.has_forced_failover = true;
    world.kill(0);
    world.run_until(TIMEOUT_MS / 2, |world| world.accepts_writes(3));
    world.start(0);
    fail_over(&mut world, 0, 3, FailoverMode::Default);
    assert!(world.machines[3].valkey.is_some_and(|valkey| valkey.has_flag));
    world
}

/// Pauses the replica. Meanwhile the primary fails, returns and accepts writes. Then the replica reads the FAIL message.
fn read_failure_late(world: &mut World, late_ms: u64) {
    world.run_until(TIMEOUT_MS, |world| world.machines[3].data.is_synced());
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
    for (seed, late_ms) in [(0, 3000), (1, 10_000), (2, 3 * TIMEOUT_MS)] {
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
    world.administer(3, |state| state.begin_manual_failover(true));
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

//! A node that acts on the bus as Valkey 9.1 does.
//!
//! It believes each FAIL message about its primary, also one that it reads after the primary has returned. It then asks
//! for votes at once, with the same request as for CLUSTER FAILOVER FORCE.

use super::world::{MachineId, World};
use crate::cluster::message::{Body, Message};
use crate::cluster::node::flag;
use crate::cluster::step::Input;
use crate::cluster::{ClusterState, NodeId};
use crate::types::peer::Product;

#[derive(Clone, Copy, Debug, Default)]
pub struct Valkey {
    /// The node that has failed in the view of this machine, and the time from which its answer changes this view.
    pub failure: Option<(NodeId, u64)>,
    /// True if the messages have [`flag::PRIMARY_FAILED`]. This stays true after a failover.
    pub has_flag: bool,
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
        let (Some(_), Input::Received { message, .. }) = (self.machines[id].valkey, input) else { return };
        let Some(primary) = self.read(id, |state| state.my_primary().map(|key| state.node(key).id)) else { return };
        let until_ms = self.now_ms + 2 * self.node_timeout_ms();
        let valkey = self.machines[id].valkey.as_mut().expect("the machine acts as Valkey");
        match (valkey.failure, &message.body) {
            (None, Body::Fail(failed)) if Some(*failed) == primary => {
                *valkey = Valkey { failure: Some((*failed, until_ms)), has_flag: true, ..*valkey };
                self.administer(id, ClusterState::force_election);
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

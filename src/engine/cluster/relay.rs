//! Messages for the subscribers of `standalone-port`, while the nodes route its requests.
//!
//! Such a subscriber stays on its node, and must get the keyspace events and the shard messages of all shards. The
//! subscribers of `port` must not get them. So they travel on the bus as published messages with a marked channel.

use crate::cluster::published::Published;
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::clients::mailbox::PendingWakes;
use crate::engine::messages::pubsub::{Audience, SubscriptionKind};

/// A marked channel is this mark, one of the following bytes, and the real channel.
const MARK: &[u8] = b"\0cairn-relay:";
const EVENT: u8 = b'e';
const SHARD_MESSAGE: u8 = b's';
/// An ordinary message whose channel begins with the mark.
const ORDINARY: u8 = b'o';

/// Returns the kind, the real channel and the receivers of a message from the bus.
pub(super) fn unwrap<'m>(published: &Published<'m>, is_routed: bool) -> (SubscriptionKind, &'m [u8], Audience) {
    match published.channel.strip_prefix(MARK).and_then(<[u8]>::split_first) {
        _ if published.is_sharded && is_routed => (SubscriptionKind::ShardChannel, published.channel, Audience::Port),
        _ if published.is_sharded => (SubscriptionKind::ShardChannel, published.channel, Audience::All),
        Some((&EVENT, channel)) => (SubscriptionKind::Channel, channel, Audience::Standalone),
        Some((&SHARD_MESSAGE, channel)) => (SubscriptionKind::ShardChannel, channel, Audience::Standalone),
        Some((&ORDINARY, channel)) => (SubscriptionKind::Channel, channel, Audience::All),
        Some(_) | None => (SubscriptionKind::Channel, published.channel, Audience::All),
    }
}

impl Engine {
    /// Sends the message of a client to the other nodes.
    pub fn relay_message(&self, config: &Config, published: &Published<'_>) {
        if !published.is_sharded && published.channel.starts_with(MARK) {
            return self.relay_marked(config, ORDINARY, published.channel, published.message);
        }
        self.publish_to_cluster(config, published);
        if published.is_sharded && self.cluster.is_routed() {
            self.relay_marked(config, SHARD_MESSAGE, published.channel, published.message);
        }
    }

    /// Returns false if no client of any node gets the keyspace events of this node.
    #[inline]
    pub fn may_have_event_subscribers(&self) -> bool {
        self.pubsub.may_have_event_subscribers() || self.cluster.is_routed()
    }

    /// Publishes a keyspace event of this node.
    pub fn publish_event(&self, channel: &[u8], payload: &[u8], wakes: &mut PendingWakes) {
        let (is_routed, is_replica) = (self.cluster.is_routed(), self.is_replica());
        // The primary has the same event.
        let audience = if is_routed && is_replica { Audience::Port } else { Audience::All };
        self.pubsub.publish_to(audience, SubscriptionKind::Channel, channel, payload, wakes);
        if is_routed && !is_replica {
            self.relay_marked(&self.config.load(), EVENT, channel, payload);
        }
    }

    fn relay_marked(&self, config: &Config, kind: u8, channel: &[u8], message: &[u8]) {
        let channel = [MARK, &[kind], channel].concat();
        self.publish_to_cluster(config, &Published { channel: &channel, message, is_sharded: false });
    }
}

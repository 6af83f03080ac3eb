//! Messages for the subscribers of `standalone-port`, while the nodes route its requests.
//!
//! Such a subscriber stays on its node, and must get the keyspace events and the shard messages of all shards. The
//! subscribers of `port` must not get these events. So both travel on the bus as published messages with a marked channel.

use crate::cluster::published::Published;
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::clients::mailbox::PendingWakes;
use crate::engine::messages::pubsub::{Audience, SubscriptionKind};

/// A marked channel is this mark, one of the following bytes, and the real channel.
const MARK: &[u8] = b"\0cairn-relay:";
const EVENT: u8 = b'e';
const SHARD_MESSAGE: u8 = b's';
/// See `fences.rs`. The name of the fence stands in place of the channel.
const FENCE: u8 = b'f';
/// An ordinary message whose channel begins with the mark.
const ORDINARY: u8 = b'o';

pub(super) fn fence_name<'m>(published: &Published<'m>) -> Option<&'m [u8]> {
    published.channel.strip_prefix(MARK)?.strip_prefix(&[FENCE]).filter(|_| !published.is_sharded)
}

/// Returns the kind, the real channel and the receivers of a message from the bus.
pub(super) fn unwrap<'m>(published: &Published<'m>) -> (SubscriptionKind, &'m [u8], Audience) {
    match published.channel.strip_prefix(MARK).and_then(<[u8]>::split_first) {
        _ if published.is_sharded => (SubscriptionKind::ShardChannel, published.channel, Audience::All),
        Some((&EVENT, channel)) => (SubscriptionKind::Channel, channel, Audience::Standalone),
        Some((&SHARD_MESSAGE, channel)) => (SubscriptionKind::ShardChannel, channel, Audience::All),
        Some((&ORDINARY, channel)) => (SubscriptionKind::Channel, channel, Audience::All),
        Some(_) | None => (SubscriptionKind::Channel, published.channel, Audience::All),
    }
}

impl Engine {
    /// Sends the message of a client to the other nodes.
    pub fn relay_message(&self, config: &Config, published: &Published<'_>) {
        let kind = match published.is_sharded {
            true if self.cluster.is_routed() => SHARD_MESSAGE,
            false if published.channel.starts_with(MARK) => ORDINARY,
            _ => return self.publish_to_cluster(config, published),
        };
        self.relay_marked(config, kind, published.channel, published.message);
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

    /// Sends a fence to the other nodes, behind all earlier messages of this node.
    pub fn send_fence(&self, config: &Config, name: &[u8]) {
        self.relay_marked(config, FENCE, name, b"");
    }

    fn relay_marked(&self, config: &Config, kind: u8, channel: &[u8], message: &[u8]) {
        let channel = [MARK, &[kind], channel].concat();
        self.publish_to_cluster(config, &Published { channel: &channel, message, is_sharded: false });
    }
}

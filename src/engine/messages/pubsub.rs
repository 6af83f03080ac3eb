//! Publish and subscribe: the channels and patterns to which clients are subscribed.
//!
//! Channels and shard channels are in concurrent maps. Patterns are in a map of their own, because each message is
//! compared with all patterns.
//!
//! A publisher locks the channel while it puts a message into the mailboxes. So all subscribers of a channel get its
//! messages in the same order. After a client has unsubscribed, it gets no more messages. Clients that are subscribed
//! to patterns also get all messages in the same order.
//!
//! The session of a client has a list of the client's subscriptions. Only the session can change the subscriptions.
//!
//! Locks are taken in this order: slots (the caller may hold some), patterns, a channel,
//! `PubSub::pattern_publish_lock`, mailboxes.
//!
//! The log does not contain messages. If replicas must get a message, the handler that publishes the message also
//! propagates the command.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use dashmap::DashMap;
use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;

use crate::base::glob;
use crate::engine::clients::mailbox::{Message, PendingWakes};
use crate::engine::clients::{ClientHandle, ClientState, flag};
use crate::store::member;

/// Kind of a subscription. The values are indexes of [`ClientHandle::subscription_counts`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionKind {
    Channel = 0,
    Pattern = 1,
    /// A channel of SSUBSCRIBE. Its name hashes to a slot, and its messages stay in the shard of that slot.
    ShardChannel = 2,
}

/// The subscribers that get a message, by the port to which they have connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    All,
    Port,
    Standalone,
}

impl Audience {
    fn has(self, client: &ClientHandle) -> bool {
        client.state() == ClientState::Open
            && (self == Audience::All || (self == Audience::Standalone) == client.has_flag(flag::STANDALONE))
    }
}

/// Tables of names keep space for at least this many names.
const KEPT_NAMES: usize = 128;

type Name = Box<[u8]>;
/// The subscribers, by client id.
type Subscribers = HashMap<u64, Arc<ClientHandle>>;

/// The names to which one client is subscribed, by kind.
#[derive(Debug, Default)]
pub struct Subscriptions([BTreeSet<Name>; 3]);

impl Subscriptions {
    pub fn names(&self, kind: SubscriptionKind) -> &BTreeSet<Name> {
        &self.0[kind as usize]
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeSet::is_empty)
    }

    /// Returns the count that the reply to a subscription shows. Channels and patterns are counted together.
    pub fn count(&self, kind: SubscriptionKind) -> usize {
        match kind {
            SubscriptionKind::ShardChannel => self.names(kind).len(),
            SubscriptionKind::Channel | SubscriptionKind::Pattern => {
                self.names(SubscriptionKind::Channel).len() + self.names(SubscriptionKind::Pattern).len()
            }
        }
    }

    fn update_counts(&self, handle: &ClientHandle) {
        for (count, names) in handle.subscription_counts.iter().zip(&self.0) {
            count.store(names.len() as u32, Ordering::Relaxed);
        }
        handle.set_flag(flag::PUBSUB, !self.is_empty());
    }
}

/// Counts the subscriptions by the hash of their channel. A publisher needs no lock if the count is zero. So keyspace
/// events without subscribers write to no memory that the workers share.
struct ChannelFilter(Box<[AtomicU32]>);

impl Default for ChannelFilter {
    fn default() -> ChannelFilter {
        ChannelFilter((0..1024).map(|_| AtomicU32::new(0)).collect())
    }
}

impl ChannelFilter {
    fn count(&self, name: &[u8]) -> &AtomicU32 {
        &self.0[member::hash(name) as usize % self.0.len()]
    }
}

#[derive(Default)]
struct ChannelMap {
    channels: DashMap<Name, Subscribers>,
    filter: ChannelFilter,
    /// Number of channels that were ever removed.
    removals: AtomicUsize,
}

impl ChannelMap {
    fn add(&self, name: &[u8], client: &Arc<ClientHandle>) {
        self.filter.count(name).fetch_add(1, Ordering::SeqCst);
        self.channels.entry(name.into()).or_default().insert(client.id, client.clone());
    }

    fn remove(&self, name: &[u8], client: &ClientHandle) {
        let removed = self.channels.remove_if_mut(name, |_, subscribers| {
            subscribers.remove(&client.id);
            subscribers.is_empty()
        });
        self.filter.count(name).fetch_sub(1, Ordering::SeqCst);
        // The check is rare, because it locks all shards.
        if removed.is_some()
            && self.removals.fetch_add(1, Ordering::Relaxed).is_multiple_of(KEPT_NAMES)
            && is_mostly_empty(self.channels.len(), self.channels.capacity())
        {
            self.channels.shrink_to_fit();
        }
    }

    /// Sends a message to the subscribers of a channel, and returns their number. Calls the closure `then` before it
    /// unlocks the channel.
    fn send(
        &self,
        (audience, message_type): (Audience, &str),
        name: &[u8],
        payload: &[u8],
        wakes: &mut PendingWakes,
        then: impl FnOnce(&mut PendingWakes),
    ) -> usize {
        // The entry is locked for writing, although it does not change. Otherwise two publishers could reach the
        // subscribers in different orders.
        let may_have_subscribers = self.filter.count(name).load(Ordering::SeqCst) > 0;
        let subscribers = may_have_subscribers.then(|| self.channels.get_mut(name)).flatten();
        let parts = [message_type.as_bytes(), name, payload];
        let sent = subscribers.as_ref().map_or(0, |found| send(found, audience, &parts, wakes));
        then(wakes);
        sent
    }
}

/// Returns true if a table must shrink. Otherwise its unused places would count as data for ever.
fn is_mostly_empty(len: usize, capacity: usize) -> bool {
    capacity > 8 * len.max(KEPT_NAMES)
}

/// Sends a message to all these clients, except those whose connections end. Returns their number.
fn send(subscribers: &Subscribers, audience: Audience, parts: &[&[u8]], wakes: &mut PendingWakes) -> usize {
    let message = Message::new(parts.len(), |reply| parts.iter().for_each(|part| reply.bulk(part)));
    let mut count = 0;
    for client in subscribers.values().filter(|client| audience.has(client)) {
        wakes.send(client, &message);
        count += 1;
    }
    count
}

/// Returns true if a subscription can get keyspace events.
fn may_get_events(kind: SubscriptionKind, name: &[u8]) -> bool {
    kind == SubscriptionKind::Pattern || name.starts_with(b"__key") || name.starts_with(b"__subkey")
}

/// The subscriptions of all clients.
#[derive(Default)]
pub struct PubSub {
    channels: ChannelMap,
    shard_channels: ChannelMap,
    patterns: RwLock<HashMap<Name, Subscribers>>,
    /// Number of patterns. If it is 0, `patterns` need not be locked.
    pattern_count: AtomicUsize,
    /// Held while a message is sent to clients with matching patterns.
    pattern_publish_lock: Mutex<()>,
    /// Number of subscriptions that can get keyspace events.
    event_subscription_count: AtomicUsize,
    /// Number of subscriptions of the clients of `standalone-port`.
    standalone_count: AtomicUsize,
}

impl PubSub {
    fn channels(&self, kind: SubscriptionKind) -> &ChannelMap {
        if kind == SubscriptionKind::ShardChannel { &self.shard_channels } else { &self.channels }
    }

    /// Subscribes a client to a name. Does nothing if it is already subscribed.
    pub fn subscribe(
        &self,
        subscriptions: &mut Subscriptions,
        client: &Arc<ClientHandle>,
        kind: SubscriptionKind,
        name: &[u8],
    ) {
        if !subscriptions.0[kind as usize].insert(name.into()) {
            return;
        }
        if may_get_events(kind, name) {
            self.event_subscription_count.fetch_add(1, Ordering::SeqCst);
        }
        if client.has_flag(flag::STANDALONE) {
            self.standalone_count.fetch_add(1, Ordering::Relaxed);
        }
        if kind == SubscriptionKind::Pattern {
            let mut patterns = self.patterns.write();
            patterns.entry(name.into()).or_default().insert(client.id, client.clone());
            self.pattern_count.store(patterns.len(), Ordering::Release);
        } else {
            self.channels(kind).add(name, client);
        }
        subscriptions.update_counts(client);
    }

    /// Ends a subscription, if it exists. Afterwards the client gets no more messages for this name.
    pub fn unsubscribe(
        &self,
        subscriptions: &mut Subscriptions,
        client: &ClientHandle,
        kind: SubscriptionKind,
        name: &[u8],
    ) {
        if !subscriptions.0[kind as usize].remove(name) {
            return;
        }
        if may_get_events(kind, name) {
            self.event_subscription_count.fetch_sub(1, Ordering::SeqCst);
        }
        if client.has_flag(flag::STANDALONE) {
            self.standalone_count.fetch_sub(1, Ordering::Relaxed);
        }
        if kind == SubscriptionKind::Pattern {
            let mut patterns = self.patterns.write();
            if let Some(subscribers) = patterns.get_mut(name) {
                subscribers.remove(&client.id);
                if subscribers.is_empty() {
                    patterns.remove(name);
                }
            }
            if is_mostly_empty(patterns.len(), patterns.capacity()) {
                patterns.shrink_to_fit();
            }
            self.pattern_count.store(patterns.len(), Ordering::Release);
        } else {
            self.channels(kind).remove(name, client);
        }
        subscriptions.update_counts(client);
    }

    /// Ends all subscriptions of a client.
    pub fn unsubscribe_all(&self, subscriptions: &mut Subscriptions, client: &ClientHandle) {
        for kind in [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel] {
            while let Some(name) = subscriptions.names(kind).first().cloned() {
                self.unsubscribe(subscriptions, client, kind, &name);
            }
        }
    }

    /// Returns false if no client gets keyspace events.
    pub fn may_have_event_subscribers(&self) -> bool {
        self.event_subscription_count.load(Ordering::SeqCst) > 0
    }

    pub fn has_standalone_subscribers(&self) -> bool {
        self.standalone_count.load(Ordering::Relaxed) > 0
    }

    /// Sends a message to all subscribers of a channel, and to clients with matching patterns. Returns the number of
    /// messages sent.
    pub fn publish(&self, channel: &[u8], payload: &[u8], wakes: &mut PendingWakes) -> usize {
        self.publish_to(Audience::All, SubscriptionKind::Channel, channel, payload, wakes)
    }

    /// Like [`PubSub::publish`], for some subscribers. Patterns do not apply to shard channels.
    pub fn publish_to(
        &self,
        audience: Audience,
        kind: SubscriptionKind,
        channel: &[u8],
        payload: &[u8],
        wakes: &mut PendingWakes,
    ) -> usize {
        if kind == SubscriptionKind::ShardChannel {
            return self.shard_channels.send((audience, "smessage"), channel, payload, wakes, |_| ());
        } else if self.pattern_count.load(Ordering::Acquire) == 0 {
            return self.channels.send((audience, "message"), channel, payload, wakes, |_| ());
        }
        let patterns = self.patterns.read();
        // Publishers can search for matching patterns at the same time. They wait for each other only if a pattern
        // matches.
        let matching: SmallVec<[_; 4]> =
            patterns.iter().filter(|(pattern, _)| glob::matches(pattern, channel, false)).collect();
        let mut matched = 0;
        let sent = self.channels.send((audience, "message"), channel, payload, wakes, |wakes| {
            let _alone = (!matching.is_empty()).then(|| self.pattern_publish_lock.lock());
            for (pattern, subscribers) in &matching {
                matched += send(subscribers, audience, &[b"pmessage", pattern, channel, payload], wakes);
            }
        });
        sent + matched
    }

    /// Sends a message to all subscribers of a shard channel.
    pub fn publish_to_shard(&self, channel: &[u8], payload: &[u8], wakes: &mut PendingWakes) -> usize {
        self.publish_to(Audience::All, SubscriptionKind::ShardChannel, channel, payload, wakes)
    }

    /// Returns the number of messages that publishing on this channel would send.
    pub fn receiver_count(&self, kind: SubscriptionKind, channel: &[u8]) -> usize {
        let patterns = self.patterns.read();
        let matching = patterns
            .iter()
            .filter(|(pattern, _)| kind == SubscriptionKind::Channel && glob::matches(pattern, channel, false));
        matching.map(|(_, subscribers)| subscribers.len()).sum::<usize>() + self.subscriber_count(kind, channel)
    }

    pub fn patterns(&self) -> Vec<Name> {
        self.patterns.read().keys().cloned().collect()
    }

    /// Returns the channels that have subscribers and match `pattern`.
    pub fn active_channels(&self, kind: SubscriptionKind, pattern: Option<&[u8]>) -> Vec<Name> {
        let wanted = |name: &[u8]| pattern.is_none_or(|pattern| glob::matches(pattern, name, false));
        self.channels(kind)
            .channels
            .iter()
            .filter(|entry| wanted(entry.key()))
            .map(|entry| entry.key().clone())
            .collect()
    }

    pub fn subscriber_count(&self, kind: SubscriptionKind, channel: &[u8]) -> usize {
        self.channels(kind).channels.get(channel).map_or(0, |subscribers| subscribers.len())
    }

    /// Calls `visit` for each subscription.
    pub fn for_each(&self, mut visit: impl FnMut(SubscriptionKind, &[u8], &ClientHandle)) {
        let mut visit_all = |kind, name: &[u8], subscribers: &Subscribers| {
            subscribers.values().for_each(|client| visit(kind, name, client));
        };
        for kind in [SubscriptionKind::Channel, SubscriptionKind::ShardChannel] {
            self.channels(kind).channels.iter().for_each(|entry| visit_all(kind, entry.key(), entry.value()));
        }
        self.patterns
            .read()
            .iter()
            .for_each(|(name, subscribers)| visit_all(SubscriptionKind::Pattern, name, subscribers));
    }

    /// Returns the number of different names that have subscribers.
    pub fn name_count(&self, kind: SubscriptionKind) -> usize {
        match kind {
            SubscriptionKind::Pattern => self.pattern_count.load(Ordering::Relaxed),
            kind => self.channels(kind).channels.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::clients::Peer;
    use crate::engine::clients::mailbox::MessageBuffer;

    fn client(id: u64) -> Arc<ClientHandle> {
        Arc::new(ClientHandle::new(id, Peer::Unix { path: "s".into() }, 0, 0, 0))
    }

    fn received(client: &ClientHandle) -> String {
        let mut buffer = MessageBuffer::default();
        client.receive(&mut buffer);
        String::from_utf8(buffer.chunks().collect::<Vec<_>>().concat()).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn messages_reach_subscribers() {
        let (pubsub, first, second) = (PubSub::default(), client(1), client(2));
        let (mut first_subscriptions, mut second_subscriptions) = (Subscriptions::default(), Subscriptions::default());
        let mut wakes = PendingWakes::default();
        for _ in 0..2 {
            pubsub.subscribe(&mut first_subscriptions, &first, SubscriptionKind::Channel, b"a");
        }
        pubsub.subscribe(&mut first_subscriptions, &first, SubscriptionKind::Pattern, b"?");
        pubsub.subscribe(&mut second_subscriptions, &second, SubscriptionKind::Channel, b"a");
        pubsub.subscribe(&mut second_subscriptions, &second, SubscriptionKind::ShardChannel, b"a");
        assert_eq!(pubsub.publish(b"a", b"x", &mut wakes), 3);
        assert_eq!(pubsub.publish(b"b", b"y", &mut wakes), 1);
        assert_eq!(pubsub.publish(b"bb", b"z", &mut wakes), 0);
        assert_eq!(pubsub.publish_to_shard(b"a", b"s", &mut wakes), 1);
        assert_eq!(
            received(&first),
            "*3 $7 message $1 a $1 x *4 $8 pmessage $1 ? $1 a $1 x *4 $8 pmessage $1 ? $1 b $1 y "
        );
        assert_eq!(received(&second), "*3 $7 message $1 a $1 x *3 $8 smessage $1 a $1 s ");
        assert_eq!(
            (
                first_subscriptions.count(SubscriptionKind::Pattern),
                second_subscriptions.count(SubscriptionKind::ShardChannel)
            ),
            (2, 1)
        );
        assert_eq!(pubsub.subscriber_count(SubscriptionKind::Channel, b"a"), 2);
        pubsub.unsubscribe(&mut first_subscriptions, &first, SubscriptionKind::Channel, b"a");
        pubsub.unsubscribe(&mut first_subscriptions, &first, SubscriptionKind::Channel, b"none");
        assert_eq!(pubsub.publish(b"a", b"x", &mut wakes), 2);
        assert!(first.has_flag(flag::PUBSUB));
        pubsub.unsubscribe_all(&mut first_subscriptions, &first);
        pubsub.unsubscribe_all(&mut second_subscriptions, &second);
        assert!(!first.has_flag(flag::PUBSUB) && first_subscriptions.is_empty());
        for kind in [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel] {
            assert_eq!(pubsub.name_count(kind), 0, "{kind:?}: nothing is left behind");
        }
        assert!(pubsub.active_channels(SubscriptionKind::Channel, None).is_empty());
    }

    /// If several publishers send at once, all subscribers of the channel get the messages in the same order. That
    /// includes clients that are subscribed to a pattern.
    #[test]
    fn all_subscribers_get_messages_in_the_same_order() {
        const MESSAGES: usize = 5_000;
        for by_name in [6, 0] {
            let (pubsub, clients) = (PubSub::default(), (1..=12).map(client).collect::<Vec<_>>());
            let mut subscriptions: Vec<_> = clients.iter().map(|_| Subscriptions::default()).collect();
            for (number, (client, subscriptions)) in clients.iter().zip(&mut subscriptions).enumerate() {
                let (kind, name) = if number < by_name {
                    (SubscriptionKind::Channel, &b"c"[..])
                } else {
                    (SubscriptionKind::Pattern, &b"c*"[..])
                };
                pubsub.subscribe(subscriptions, client, kind, name);
            }
            std::thread::scope(|scope| {
                for publisher in 0..3 {
                    let pubsub = &pubsub;
                    scope.spawn(move || {
                        for number in 0..MESSAGES {
                            pubsub.publish(
                                b"c",
                                format!("{publisher}.{number}").as_bytes(),
                                &mut PendingWakes::default(),
                            );
                        }
                    });
                }
            });
            let seen = |client: &ClientHandle| {
                let text = received(client);
                text.split(' ').filter(|word| word.contains('.')).map(str::to_owned).collect::<Vec<_>>()
            };
            let first = seen(&clients[0]);
            assert_eq!(first.len(), 3 * MESSAGES);
            assert!(clients[1..].iter().all(|client| seen(client) == first), "{by_name} by name");
        }
    }
}

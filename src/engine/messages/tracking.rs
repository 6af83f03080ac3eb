//! Client-side caching (CLIENT TRACKING): sends a message to a client when a key that it has read changes.
//!
//! ```text
//! a client reads a key  -> add the client to the key in the table
//! a key changes         -> remove the key from the table, send a message to each of its clients
//!                       -> for clients that track prefixes: send the changed keys at the end of the command
//! ```
//! Reads and changes are recorded under the lock of the key's slot. So a change finds every client that has
//! already read the key. Messages are written before a command runs, or after its reply. So on one connection, a client
//! never gets the old value after the message.
//!
//! A transaction or script sends its keys for prefixes together. It sends them earlier only before it publishes a message.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

use super::tracked_keys::TrackedKeys;
use crate::acl::selector::READ;
use crate::acl::{User, Users};
use crate::base::slot_set::SlotSet;
use crate::config::Config;
use crate::engine::clients::mailbox::{Message, PendingWakes};
use crate::engine::clients::{ClientHandle, ClientState, Clients, flag};
use crate::resp::{Protocol, ReplyWriter};
use crate::store::Keyspace;
use crate::store::placement::Rules;

/// Channel on which a RESP2 client gets the invalidation messages of another client.
const INVALIDATION_CHANNEL: &[u8] = b"__redis__:invalidate";
/// Largest number of keys that are removed at once because the table has too many keys.
const EVICTED_AT_ONCE_MAX: usize = 1000;
/// The table may use this share of `maxmemory`, within the limits of [`TABLE_BYTES`].
const MAXMEMORY_DIVISOR: u64 = 8;
const TABLE_BYTES: RangeInclusive<u64> = 1 << 20..=1 << 30;
const TRACKING_FLAGS: u32 = flag::TRACKING | flag::TRACKING_BROADCAST | flag::TRACKING_NO_LOOP | flag::TRACKING_BROKEN;

type Prefix = Box<[u8]>;

/// Options of CLIENT TRACKING.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrackingOptions {
    pub broadcast: bool,
    pub opt_in: bool,
    pub opt_out: bool,
    pub no_loop: bool,
    /// Id of the client that gets the messages. 0 means the client itself.
    pub redirect: u64,
}

/// The tracking state in the session of a client. Other threads do not access it.
#[derive(Debug, Default)]
pub struct ClientTracking {
    pub options: TrackingOptions,
    pub prefixes: BTreeSet<Prefix>,
    /// True if CLIENT CACHING was called for the next command.
    pub has_caching_override: bool,
}

impl ClientTracking {
    /// Returns true if the keys that the current command reads must be recorded.
    pub fn tracks_reads(&self) -> bool {
        let TrackingOptions { broadcast, opt_in, opt_out, .. } = self.options;
        let is_disabled = if self.has_caching_override { opt_out } else { opt_in };
        !broadcast && !is_disabled
    }
}

/// The changed keys that are not sent yet, for clients that track prefixes. Each key has the id of the client that changed it
/// last, or 0 if it expired.
#[derive(Debug, Default)]
pub struct BroadcastKeys(BTreeMap<Box<[u8]>, u64>);

#[derive(Default)]
pub struct Tracking {
    clients: AtomicUsize,
    table: TrackedKeys,
    /// The clients that track each prefix. The lock also guards `clients`.
    prefixes: RwLock<BTreeMap<Prefix, HashMap<u64, Arc<ClientHandle>>>>,
    prefix_count: AtomicUsize,
    /// Slots that this node served in the last topology. Empty outside a cluster.
    served_slots: Mutex<SlotSet>,
}

/// The content of an invalidation message.
enum Invalidation<'a> {
    All,
    Keys(&'a [&'a [u8]]),
}

impl Invalidation<'_> {
    fn write(&self, reply: &mut ReplyWriter<'_>) {
        match self {
            Invalidation::All => reply.null(),
            Invalidation::Keys(keys) => {
                reply.array(keys.len());
                keys.iter().for_each(|key| reply.bulk(key));
            }
        }
    }
}

impl Tracking {
    pub fn client_count(&self) -> usize {
        self.clients.load(Ordering::Relaxed)
    }

    pub fn key_count(&self) -> usize {
        self.table.key_count()
    }

    pub fn item_count(&self) -> usize {
        self.table.item_count()
    }

    pub fn prefix_count(&self) -> usize {
        self.prefix_count.load(Ordering::Relaxed)
    }

    /// Starts tracking for a client, or changes its options. New prefixes are added to the previous prefixes of the
    /// client.
    pub fn enable(
        &self,
        keyspace: &Keyspace,
        client: &Arc<ClientHandle>,
        tracking: &mut Option<Box<ClientTracking>>,
        options: TrackingOptions,
        prefixes: &[&[u8]],
    ) {
        let mut all_prefixes = self.prefixes.write();
        if tracking.is_none() {
            self.clients.fetch_add(1, Ordering::Relaxed);
            keyspace.set_tracking_active(true);
        }
        let tracking = tracking.get_or_insert_default();
        tracking.options = options;
        client.redirect.store(options.redirect, Ordering::Relaxed);
        client.set_flag(TRACKING_FLAGS, false);
        client.set_flag(flag::TRACKING_BROADCAST, options.broadcast);
        client.set_flag(flag::TRACKING_NO_LOOP, options.no_loop);
        client.set_flag(flag::TRACKING, true);
        if options.broadcast {
            let everything: &[&[u8]] = &[b""];
            for prefix in if prefixes.is_empty() { everything } else { prefixes } {
                tracking.prefixes.insert((*prefix).into());
                all_prefixes.entry((*prefix).into()).or_default().insert(client.id, client.clone());
            }
            client.tracked_prefix_count.store(tracking.prefixes.len() as u32, Ordering::Relaxed);
            self.prefix_count.store(all_prefixes.len(), Ordering::Relaxed);
        }
    }

    /// Ends tracking for a client. The id of the client stays in the table, but the client gets no more messages.
    pub fn disable(&self, keyspace: &Keyspace, client: &ClientHandle, tracking: &mut Option<Box<ClientTracking>>) {
        let Some(tracking) = tracking.take() else { return };
        client.set_flag(TRACKING_FLAGS, false);
        client.redirect.store(0, Ordering::Relaxed);
        client.tracked_prefix_count.store(0, Ordering::Relaxed);
        let mut all_prefixes = self.prefixes.write();
        for prefix in &tracking.prefixes {
            if let Some(clients) = all_prefixes.get_mut(prefix) {
                clients.remove(&client.id);
                if clients.is_empty() {
                    all_prefixes.remove(prefix);
                }
            }
        }
        self.prefix_count.store(all_prefixes.len(), Ordering::Relaxed);
        if self.clients.fetch_sub(1, Ordering::Relaxed) == 1 {
            keyspace.set_tracking_active(false);
            self.table.clear();
        }
    }

    /// Records that a client read a key. The caller must hold the lock of the key's slot.
    pub fn track_read(&self, client: u64, key: &[u8]) {
        self.table.add(key, client);
    }

    /// Called when a key has changed. Notifies the clients that have read the key. The caller must hold the lock of the
    /// key's slot. `changer` is the id of the client whose command runs, or 0. `is_expired` is true if the key was
    /// removed because it expired.
    pub fn invalidate(
        &self,
        clients: &Clients,
        key: &[u8],
        changer: u64,
        is_expired: bool,
        broadcast_keys: &mut BroadcastKeys,
        wakes: &mut PendingWakes,
    ) {
        if self.prefix_count() > 0 {
            broadcast_keys.0.insert(key.into(), if is_expired { 0 } else { changer });
        }
        let Some(readers) = self.table.remove(key) else { return };
        for reader in readers {
            if let Some(reader) = clients.get(reader)
                && !(reader.has_flag(flag::TRACKING_NO_LOOP) && reader.id == changer)
                && !reader.has_flag(flag::TRACKING_BROADCAST)
            {
                send_invalidation(clients, &reader, &Invalidation::Keys(&[key]), wakes);
            }
        }
    }

    /// Sends each changed key to the clients that track a prefix of this key, and whose user may read it.
    pub fn broadcast(
        &self,
        broadcast_keys: &mut BroadcastKeys,
        wakes: &mut PendingWakes,
        clients: &Clients,
        users: &Users,
    ) {
        if broadcast_keys.0.is_empty() {
            return;
        }
        let keys = std::mem::take(&mut broadcast_keys.0);
        for (prefix, prefix_clients) in self.prefixes.read().iter() {
            let matching = || keys.iter().filter(|(key, _)| key.starts_with(prefix));
            let matching_keys: Vec<&[u8]> = matching().map(|(key, _)| &key[..]).collect();
            for client in prefix_clients.values().filter(|client| !matching_keys.is_empty() && is_served_here(client)) {
                let Some(user) = users.get(&client.names.lock().user) else { continue };
                let has_no_loop = client.has_flag(flag::TRACKING_NO_LOOP);
                let others: Vec<&[u8]>;
                let keys_to_send = if has_no_loop || !user.may_read_all_keys() {
                    let of_others = matching().filter(|(_, changer)| !has_no_loop || **changer != client.id);
                    let may_read = |key: &&[u8]| user.selectors().any(|selector| selector.allows_key(key, READ));
                    others = of_others.map(|(key, _)| &key[..]).filter(may_read).collect();
                    &others
                } else {
                    &matching_keys
                };
                if !keys_to_send.is_empty() {
                    send_invalidation(clients, client, &Invalidation::Keys(keys_to_send), wakes);
                }
            }
        }
    }

    /// Notifies all clients that all keys are out of date, because databases were emptied.
    pub fn invalidate_all(&self, clients: &Clients, wakes: &mut PendingWakes) {
        self.table.clear();
        for client in clients.all() {
            send_invalidation(clients, &client, &Invalidation::All, wakes);
        }
    }

    /// Sends an invalidation that a shard has made for a routed client. `None` means all keys.
    pub fn pass_on(&self, clients: &Clients, client: &Arc<ClientHandle>, keys: Option<&[&[u8]]>) {
        let invalidation = keys.map_or(Invalidation::All, Invalidation::Keys);
        send_invalidation(clients, client, &invalidation, &mut PendingWakes::default());
    }

    /// Must be called after the user of a client has changed. If the client will miss changes of keys that it has read,
    /// it must empty its cache. `keeps_tracking` is false if the caller ends the tracking.
    pub fn on_new_rights(&self, clients: &Clients, client: &Arc<ClientHandle>, user: &User, keeps_tracking: bool) {
        if !keeps_tracking || client.has_flag(flag::TRACKING_BROADCAST) && !user.may_read_all_keys() {
            send_invalidation(clients, client, &Invalidation::All, &mut PendingWakes::for_background());
        }
    }

    /// Removes random keys from the table while it has too many keys or uses too much memory. The clients that read
    /// such a key are notified as if it had changed.
    pub fn evict_over_limit(&self, clients: &Clients, config: &Config, wakes: &mut PendingWakes) {
        // For both directives, 0 means no limit.
        let keys_max = config.tracking_table_max_keys;
        let share_bytes = if config.maxmemory == 0 { u64::MAX } else { config.maxmemory / MAXMEMORY_DIVISOR };
        let bytes_max = share_bytes.clamp(*TABLE_BYTES.start(), *TABLE_BYTES.end());
        for evicted in 0.. {
            let has_too_many = evicted < EVICTED_AT_ONCE_MAX && keys_max != 0 && self.key_count() as u64 > keys_max;
            if !has_too_many && self.table.memory_bytes() as u64 <= bytes_max {
                break;
            }
            let Some((key, readers)) = self.table.remove_random() else { break };
            notify_readers(clients, &key, &readers, wakes);
        }
    }

    /// Sets the slots that this node of a cluster can serve. Notifies the clients that have read keys of the slots that
    /// it has lost. This includes missing keys, because the new owner can create them.
    pub fn set_served_slots(&self, clients: &Clients, served: SlotSet, rules: &Rules) {
        let lost = std::mem::replace(&mut *self.served_slots.lock(), served.clone()).without(&served);
        let mut wakes = PendingWakes::for_background();
        for key in self.table.keys_of_slots(&lost, rules) {
            notify_readers(clients, &key, &self.table.remove(&key).unwrap_or_default(), &mut wakes);
        }
    }
}

/// A routed client gets the changes of prefixes from its shard sessions.
fn is_served_here(client: &ClientHandle) -> bool {
    !client.has_flag(flag::ROUTED)
}

/// Tells the readers of a key that the server no longer tracks it.
fn notify_readers(clients: &Clients, key: &[u8], readers: &[u64], wakes: &mut PendingWakes) {
    for reader in readers.iter().filter_map(|reader| clients.get(*reader)) {
        if !reader.has_flag(flag::TRACKING_BROADCAST) {
            send_invalidation(clients, &reader, &Invalidation::Keys(&[key]), wakes);
        }
    }
}

/// Sends an invalidation message to `client`, or to its REDIRECT target if it has one.
fn send_invalidation(
    clients: &Clients,
    client: &Arc<ClientHandle>,
    invalidation_data: &Invalidation<'_>,
    wakes: &mut PendingWakes,
) {
    if !client.has_flag(flag::TRACKING) {
        return;
    }
    let redirect = client.redirect.load(Ordering::Relaxed);
    let invalidation = || {
        Message::new(2, |reply| {
            reply.protocol = Protocol::Resp3;
            reply.bulk(b"invalidate");
            invalidation_data.write(reply);
        })
    };
    if redirect == 0 {
        // RESP2 has no push messages.
        if client.protocol_version() == Protocol::Resp3 {
            wakes.send(client, &invalidation());
        }
        return;
    }
    match clients.get(redirect).filter(|other| other.state() == ClientState::Open) {
        Some(other) if other.protocol_version() == Protocol::Resp3 => wakes.send(&other, &invalidation()),
        Some(other) if other.has_flag(flag::PUBSUB) => {
            let message = Message::new(3, |reply| {
                reply.bulk(b"message");
                reply.bulk(INVALIDATION_CHANNEL);
                invalidation_data.write(reply);
            });
            wakes.send(&other, &message);
        }
        Some(_) => {}
        None => {
            client.set_flag(flag::TRACKING_BROKEN, true);
            if client.protocol_version() == Protocol::Resp3 {
                let message = Message::new(2, |reply| {
                    reply.bulk(b"tracking-redir-broken");
                    reply.integer(redirect as i64);
                });
                wakes.send(client, &message);
            }
        }
    }
}

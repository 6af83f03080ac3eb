//! Connections and pings. Each node opens a connection to every other node and sends its pings there.
//!
//! ```text
//! tick -> connect to nodes without a connection
//!      -> once a second: of five random nodes, ping the one that was silent for longest
//!      -> ping every node that was silent for half of the node timeout
//!      -> suspect nodes that do not answer (`failure`)
//! ```

use std::sync::Arc;

use super::message::{Announcement, Body, Extensions, GossipEntry, Header, HeartbeatKind, StoredVoting, cairn_flag};
use super::node::{Introduction, Node, NodeKey, flag};
use super::state::ClusterState;
use super::step::{Action, LinkId, PeerAddress};
use super::voters::Voting;
use crate::base::key_slot::SlotId;
use crate::types::peer::Product;

/// Minimum time limit for a handshake.
pub(super) const HANDSHAKE_MS_MIN: u64 = 1000;
/// Number of random nodes that are drawn each second. The node that was silent for longest gets a ping.
const PING_CANDIDATES: usize = 5;
const TICKS_PER_SECOND: u64 = 10;
pub(super) const TICK_MS: u64 = 1000 / TICKS_PER_SECOND;

impl ClusterState {
    pub(super) fn tick(&mut self) {
        self.tick_count += 1;
        if self.started_ms == 0 {
            self.started_ms = self.environment.now_ms;
        }
        self.forget_expired();
        self.check_own_data();
        self.check_data_claim();
        self.update_announcement();
        self.update_in_sync_set();
        self.repeat_meets();
        self.connect_nodes();
        if self.tick_count.is_multiple_of(TICKS_PER_SECOND) {
            self.ping_silent_node();
            self.consider_replica_migration();
            if self.has_recent_config {
                self.save();
            }
        }
        self.check_nodes();
        self.check_voters();
        self.check_disk();
        self.check_routing();
        self.check_moves(self.tick_count.is_multiple_of(TICKS_PER_SECOND));
        self.renew_write_permission();
        self.confirm_loaded_exports();
        self.changes.health |= !self.is_ok || self.environment.now_ms >= self.health_deadline_ms;
    }

    /// Connects to all nodes that have no connection. Removes nodes whose handshake takes too long.
    fn connect_nodes(&mut self) {
        let now_ms = self.environment.now_ms;
        let handshake_ms = self.handshake_ms();
        for key in self.keys_of(|node| node.link.is_none() || node.has(flag::HANDSHAKE)) {
            let node = self.node(key);
            if node.has(flag::HANDSHAKE) && now_ms.saturating_sub(node.created_ms) > handshake_ms {
                self.remove_node(key);
            } else if node.link.is_none()
                && !node.has(flag::MYSELF)
                && (!node.has(flag::NO_ADDRESS) || !node.hostname.is_empty())
            {
                self.connect(key);
            }
        }
    }

    fn connect(&mut self, key: NodeKey) {
        let (link, now_ms) = (self.new_link(), self.environment.now_ms);
        let node = self.node_mut(key);
        (node.link, node.link_created_ms, node.is_connected) = (Some(link), now_ms, false);
        let (mut address, hostname) = (node.address.clone(), node.hostname.clone());
        // The node may have a new address. So every second attempt uses the hostname.
        let is_lost = node.has(flag::SUSPECTED | flag::FAILED) || node.data_received_ms == 0 && node.ping_sent_ms != 0;
        node.tries_hostname = address.ip.is_empty() || is_lost && !hostname.is_empty() && !node.tries_hostname;
        if node.tries_hostname {
            address.ip.clear();
        }
        self.links.insert(link, key);
        self.actions.push(Action::Connect { link, address, hostname });
    }

    pub(super) fn on_connected(&mut self, link: LinkId) {
        let Some(key) = self.links.get(&link).copied() else { return };
        let node = self.node_mut(key);
        node.is_connected = true;
        // The hostname may lead to another node.
        if !node.tries_hostname {
            node.refused_since_ms = None;
        }
        node.unanswered_pings.clear();
        let is_meet = node.has(flag::MEET) || node.introduction == Introduction::Repeating;
        let kind = if is_meet { HeartbeatKind::Meet } else { HeartbeatKind::Ping };
        self.send_heartbeat(link, kind);
    }

    pub(super) fn on_disconnected(&mut self, link: LinkId, refused: bool) {
        let Some(key) = self.links.remove(&link) else { return };
        let now_ms = self.environment.now_ms;
        let node = self.node_mut(key);
        if link.is_inbound {
            if node.inbound_link == Some(link) {
                node.inbound_link = None;
            }
            return;
        }
        node.is_connected = false;
        node.link = None;
        let has_answered = node.answered_ping_ms >= node.link_created_ms;
        // Counts the lost connection as an unanswered ping. Otherwise the node would never be suspected.
        if node.ping_sent_ms == 0 {
            node.ping_sent_ms = now_ms;
        }
        // A hostname may lead to another machine, so only the IP address shows if the process has ended.
        match (node.tries_hostname, refused) {
            (true, _) => {}
            (false, true) => node.set_refused(now_ms),
            (false, false) => node.refused_since_ms = None,
        }
        if has_answered {
            // Reconnect at once. If the port refuses the connection, the process has ended.
            self.connect(key);
        }
        if self.my_primary() == Some(key) {
            // An election may follow. Then each replica must know how much data the others have.
            self.broadcast_pong(|_, node| node.primary == Some(key));
        }
    }

    fn ping_silent_node(&mut self) {
        // Gossip updates `pong_received_ms`, but does not contain the slots of a node. So a node whose last direct
        // answer is older than half of the node timeout counts as silent here.
        let heard_ms =
            |node: &Node| node.pong_received_ms.min(node.answered_ping_ms + self.settings.node_timeout_ms / 2);
        let candidates: Vec<(u64, LinkId)> = self
            .nodes
            .values()
            .filter(|node| node.is_connected && node.ping_sent_ms == 0 && !node.has(flag::MYSELF | flag::HANDSHAKE))
            .filter_map(|node| Some((heard_ms(node), node.link?)))
            .collect();
        if !candidates.is_empty() {
            let drawn = (0..PING_CANDIDATES).map(|_| candidates[self.rng.below(candidates.len() as u64) as usize]);
            let (_, link) = drawn.min().expect("at least one node was drawn");
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    /// Sends a ping, pong or meet, with gossip about other nodes.
    pub(super) fn send_heartbeat(&mut self, link: LinkId, kind: HeartbeatKind) {
        let receiver = self.links.get(&link);
        let understands = receiver.is_some_and(|key| self.node(*key).has(flag::EXTENSIONS));
        self.send_heartbeat_of(link, kind, self.extensions_for(link, understands));
    }

    fn extensions_for(&self, link: LinkId, are_understood: bool) -> Extensions {
        if are_understood { self.extensions(self.links.get(&link).copied()) } else { Extensions::default() }
    }

    pub(super) fn send_heartbeat_of(&mut self, link: LinkId, kind: HeartbeatKind, extensions: Extensions) {
        let (receiver, now_ms) = (self.links.get(&link).copied(), self.environment.now_ms);
        if let Some(key) = receiver.filter(|_| !link.is_inbound && kind != HeartbeatKind::Pong) {
            let node = self.node_mut(key);
            // Keep the time of an earlier unanswered ping. Otherwise each ping would restart the timeout, and a silent
            // node might never be suspected.
            if node.ping_sent_ms == 0 {
                node.ping_sent_ms = now_ms;
            }
            node.unanswered_pings.push_back(now_ms);
        }
        let gossip = self.gossip_entries(receiver);
        self.send(link, Body::Heartbeat { kind, gossip, extensions: Box::new(extensions) });
    }

    pub(super) fn extensions(&self, receiver: Option<NodeKey>) -> Extensions {
        let (myself, now_ms) = (self.myself(), self.environment.now_ms);
        let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let forgotten =
            self.forgotten.iter().map(|(id, until_ms)| (*id, until_ms.saturating_sub(now_ms).div_ceil(1000)));
        let is_to_cairn = receiver.is_some_and(|key| self.node(key).runs(Product::Cairn));
        let mut extensions = Extensions {
            hostname: some(&myself.hostname),
            human_name: some(&myself.human_name),
            forgotten: forgotten.collect(),
            shard_id: Some(myself.shard_id),
            has_no_log: !self.settings.has_log && is_to_cairn,
            announcement: if is_to_cairn { myself.announcement.clone() } else { Announcement::default() },
            asks_for_takeover: is_to_cairn && receiver.is_some_and(|key| self.manual_failover.is_offered_to(key)),
            open_slots: self.open_slots_for(receiver),
            profile: is_to_cairn.then_some(myself.profile),
            voting: (is_to_cairn && self.voting != Voting::default())
                .then(|| StoredVoting { voting: self.voting.clone(), is_stored: true }),
            ..Extensions::default()
        };
        if let Some(key) = receiver {
            self.add_in_sync_extensions(self.node(key), &mut extensions);
            extensions.data_claim = self.claim_for(self.node(key), &extensions.in_sync_sets);
            extensions.move_records = self.move_records_for(key);
            // Redis 8 uses the same extension type for its secret, so it must not get the address.
            if is_to_cairn || self.node(key).runs(Product::Valkey) {
                extensions.for_clients = myself.for_clients.clone();
            }
        }
        extensions
    }

    // ---- received heartbeats ------------------------------------------------------------------------------------

    #[allow(clippy::too_many_arguments)]
    pub(super) fn on_heartbeat(
        &mut self,
        link: LinkId,
        sender: Option<NodeKey>,
        header: &Header,
        kind: HeartbeatKind,
        gossip: &[GossipEntry],
        extensions: &Extensions,
        peer: &PeerAddress,
    ) {
        if kind != HeartbeatKind::Pong {
            self.learn_own_address(kind, peer);
            if sender.is_none() && kind == HeartbeatKind::Meet {
                self.accept_meet(header, peer);
            }
        }
        let sender = if link.is_inbound { sender } else { self.identify_node(link, sender, header, peer) };
        if let Some(sender) = sender {
            self.read_heartbeat(link, sender, header, kind, gossip, extensions, peer);
        }
        if kind != HeartbeatKind::Pong {
            // Send the pong last, because it extends the sender's permission to write. The message about a newer slot
            // owner must arrive first.
            // This node may not know the sender yet, so only the header says if it understands extensions.
            let mut pong = self.extensions_for(link, header.understands_extensions());
            pong.move_answers = sender.map_or(Vec::new(), |key| self.answer_records(key, &extensions.move_records));
            self.send_heartbeat_of(link, HeartbeatKind::Pong, pong);
        }
    }

    #[allow(clippy::too_many_arguments)]
    fn read_heartbeat(
        &mut self,
        link: LinkId,
        sender: NodeKey,
        header: &Header,
        kind: HeartbeatKind,
        gossip: &[GossipEntry],
        extensions: &Extensions,
        peer: &PeerAddress,
    ) {
        if kind == HeartbeatKind::Ping && !self.node(sender).has(flag::HANDSHAKE) {
            self.update_address(sender, header, peer);
        }
        self.update_other_port(sender, header);
        let is_answer = kind == HeartbeatKind::Pong && !link.is_inbound;
        if is_answer {
            self.on_pong(sender);
        }
        self.read_identity(sender, header, extensions);
        self.read_in_sync_sets(sender, &extensions.in_sync_sets);
        self.resume_forgotten_role(header);
        self.read_data_claim(sender, extensions);
        self.read_open_votes(&extensions.open_votes);
        self.close_votes(header, extensions, is_answer);
        self.read_voting(sender, extensions.voting.as_ref());
        if !self.is_from_before_promotion(sender, header) && !self.may_have_forgotten_promotion(sender, header) {
            self.read_role(sender, header);
            self.read_inherited_slots(sender, header, extensions);
            self.read_slots(link, sender, header);
            self.follow_successors();
            self.report_successor(link, sender, header);
            self.report_slots_of_predecessor(link, sender);
        }
        if is_answer {
            self.read_confirmation(link, sender, extensions.confirmation);
            self.read_move_answers(sender, header, extensions);
        }
        // A node announces changes on the connection that it has opened. A message on the other connection could be older.
        if link.is_inbound {
            self.read_announcement(sender, &extensions.announcement);
        }
        if self.my_primary() == Some(sender) {
            if link.is_inbound {
                // The same heartbeat may have made this node a replica.
                self.hand_moves_to_primary();
                if !is_bare(header, extensions) && !self.may_have_old_directory(sender) {
                    self.read_open_slots(header, &extensions.open_slots);
                    self.read_records_of_primary(header, &extensions.move_records);
                }
            }
            self.read_handover(header, extensions);
        }
        self.resolve_epoch_collision(sender, header);
        self.read_gossip(sender, gossip);
        self.read_view_of_primary(sender, header, gossip);
        self.forget_as_told(extensions);
    }

    fn on_pong(&mut self, sender: NodeKey) {
        let now_ms = self.environment.now_ms;
        let node = self.node_mut(sender);
        if let Some(answered_ms) = node.unanswered_pings.pop_front() {
            node.answered_ping_ms = node.answered_ping_ms.max(answered_ms);
        }
        (node.pong_received_ms, node.ping_sent_ms, node.refused_since_ms) = (now_ms, 0, None);
        self.clear_suspicion(sender);
        if self.node(sender).primary == Some(self.myself) {
            self.actions.push(Action::ReplicaAnswered);
        }
    }

    /// Reads what the sender says about itself, apart from its role and its slots.
    fn read_identity(&mut self, sender: NodeKey, header: &Header, extensions: &Extensions) {
        let understands = header.understands_extensions();
        let node = self.node_mut(sender);
        let mut changed = node.set(flag::NO_FAILOVER, header.node_flags & flag::NO_FAILOVER != 0);
        if understands {
            node.set(flag::EXTENSIONS, true);
        }
        let old_program = (node.product, node.has_announced(cairn_flag::GROUPS));
        (node.product, node.has_no_log) = (Some(header.product), extensions.has_no_log);
        node.cairn_flags = header.cairn_flags;
        let old = node.profile;
        node.profile = extensions.profile.unwrap_or(old);
        let has_new_routing = old_program != (node.product, node.has_announced(cairn_flag::GROUPS))
            || (old.needs_routing, old.standalone_ports) != (node.profile.needs_routing, node.profile.standalone_ports);
        node.set(flag::SHORT_HEADER, header.node_flags & flag::SHORT_HEADER != 0);
        if !is_bare(header, extensions) {
            let names = [&extensions.hostname, &extensions.human_name].map(|name| name.clone().unwrap_or_default());
            let [hostname, human_name] = names;
            changed |= node.hostname != hostname || node.human_name != human_name;
            (node.hostname, node.human_name) = (hostname, human_name);
            changed |= node.for_clients != extensions.for_clients;
            node.for_clients.clone_from(&extensions.for_clients);
        }
        if let Some(shard_id) = extensions.shard_id.filter(|id| *id != node.shard_id) {
            node.shard_id = shard_id;
            // This node may have become a replica before it knew the shard id of its primary.
            if self.my_primary() == Some(sender) {
                self.enter_shard(shard_id);
            }
            changed = true;
        }
        self.changes.config |= changed;
        self.changes.topology |= changed || has_new_routing;
    }

    /// Returns true if the header is outdated: the sender wrote it as a replica, but has since replaced its primary.
    /// This can happen because two nodes have two connections, so messages can arrive out of order.
    fn is_from_before_promotion(&self, sender: NodeKey, header: &Header) -> bool {
        let node = self.node(sender);
        let is_replaced = |key| self.node(key).slot_count == 0 && self.node(key).shard_id == node.shard_id;
        node.has_slots()
            && header.config_epoch < node.config_epoch
            && header.slots.intersects(&node.slots)
            && header.primary.and_then(|id| self.find(&id)).is_some_and(is_replaced)
    }

    fn read_role(&mut self, sender: NodeKey, header: &Header) {
        let Some(primary_id) = header.primary else {
            self.set_primary(sender);
            return;
        };
        let primary = self.find(&primary_id).filter(|primary| *primary != sender);
        let node = self.node(sender);
        if node.has_slots() {
            // The sender was a primary and is now a replica. Its header has the slots and the epoch of its new primary.
            // Apply them now, so that the slots have an owner even if the new primary's message is late.
            for slot in node.slots.clone().iter() {
                self.unclaimed.insert(slot);
            }
            self.on_update(primary_id, header.config_epoch, &header.slots);
            self.release_slots(sender);
        }
        let is_known = self.node(sender).is_replica() && (primary.is_none() || self.node(sender).primary == primary);
        if !is_known {
            self.set_replica(sender, primary);
            // A new replica must learn of a move at once, or it would report the moved keys as missing.
            if primary == Some(self.myself) && self.key_moves.exports().next().is_some() {
                self.ping_replicas();
            }
        }
    }

    fn read_inherited_slots(&mut self, sender: NodeKey, header: &Header, extensions: &Extensions) {
        if extensions.move_records.is_empty() {
            return;
        }
        let mut slots = self.granted_slots_of_predecessor(sender, &extensions.move_records);
        if !slots.is_empty() {
            slots.extend(header.slots.iter());
            self.read_claims(sender, header.config_epoch, &slots);
        }
    }

    /// Compares the slots that the sender claims with the owners that this node knows.
    fn read_slots(&mut self, link: LinkId, sender: NodeKey, header: &Header) {
        let node = self.node(sender);
        let primary = if node.is_primary() { Some(sender) } else { node.primary };
        let Some(primary) = primary else { return };
        if self.node(primary).slots == header.slots && !self.unclaimed.intersects(&header.slots) {
            return;
        }
        if node.is_primary() {
            self.read_claims(sender, header.config_epoch, &header.slots);
        }
        // The sender may have missed that a node with a higher epoch has taken over some of these slots.
        let newer_owner = header.slots.iter().find_map(|slot| self.newer_owner(slot, sender, header.config_epoch));
        if let Some(owner) = newer_owner {
            self.send_update(link, owner);
        }
    }

    fn newer_owner(&self, slot: SlotId, sender: NodeKey, epoch: u64) -> Option<NodeKey> {
        let owner = self.owner(slot).filter(|owner| *owner != sender && !self.unclaimed.contains(slot))?;
        (self.node(owner).config_epoch > epoch).then_some(owner)
    }

    pub(super) fn send_update(&mut self, link: LinkId, owner: NodeKey) {
        let node: &Node = self.node(owner);
        // The epoch can be newer than the last claim to a slot.
        let slots = Arc::new(self.claimed_slots(node).without(&self.unclaimed));
        let body = Body::Update { node: node.id, config_epoch: node.config_epoch, slots };
        self.send(link, body);
    }
}

/// Returns true for the first message of a Cairn node after its start, which has no extensions. The node can still
/// have names, open slots and moves.
fn is_bare(header: &Header, extensions: &Extensions) -> bool {
    header.product == Product::Cairn && extensions.shard_id.is_none()
}

//! The file nodes.conf, and the lines of CLUSTER NODES. Both have the format of Redis 7.2.
//!
//! ```text
//! id ip:port@bus-port[,hostname[,key=value]...] flags primary|- ping pong epoch connected|disconnected slots...
//! vars currentEpoch 5 lastVoteEpoch 4
//! ```
//! On a replica, the last line can also have `primaryOpenSlots`, with the list that `moves/by_key/failover.rs` describes.
//! On any node, it has `slotMove` for each record of `moves/records.rs`, and the times of `slot_history.rs`:
//! `primarySince`, `shardRemovedAt`, `inShardSince` and `shardCreatedAt`, unless they are 0.
//!
//! `slots` are ranges (`0-100`) and single slots (`7`). The line of this node also has the slots that are moving:
//! `[7->-id]` to another node, `[7-<-id]` from another node. The keys after the hostname are only in the file.
//!
//! With `replica-acks`, the last line also has these variables. Redis and Valkey skip them.
//!
//! ```text
//! inSyncSet primary,shard,epoch,number[,member]...     openVote candidate,shard,epoch     lacksWrites 1
//! ```
//!
//! After the first change of the voters, it has `voters` with the text of [`Voting`].
//!
//! The format has no quotes. So the configuration and the decoder of the bus refuse names and addresses that it cannot
//! hold.

use std::borrow::Cow;
use std::fmt::Write;

use super::in_sync_set::InSyncSet;
use super::in_sync_votes::OpenVote;
use super::message::OpenSlot;
use super::moves::by_key::KeyMove;
use super::moves::records::MoveRecord;
use super::node::{Node, NodeAddress, NodeKey, flag};
use super::node_id::NodeId;
use super::own_data::OwnData;
use super::ports::ClientPorts;
use super::settings::Settings;
use super::state::ClusterState;
use super::voters::Voting;
use super::wire::is_valid_name;
use crate::base::key_slot::SlotId;
use crate::base::quoting::is_one_word;
use crate::base::random::Rng;

const FLAG_NAMES: &[(u16, &str)] = &[
    (flag::MYSELF, "myself"),
    (flag::PRIMARY, "master"),
    (flag::REPLICA, "slave"),
    (flag::SUSPECTED, "fail?"),
    (flag::FAILED, "fail"),
    (flag::HANDSHAKE, "handshake"),
    (flag::NO_ADDRESS, "noaddr"),
    (flag::NO_FAILOVER, "nofailover"),
];

/// Removes the readable name from the line of this node if the format cannot hold the name. Earlier versions wrote such
/// names. The node takes its own name from the configuration.
fn without_invalid_name(line: &str) -> Cow<'_, str> {
    const KEY: &str = ",nodename=";
    let Some((before, rest)) = line.split_once(KEY) else { return line.into() };
    let Some(end) = rest.rfind(" myself,") else { return line.into() };
    let (name, after) = rest.split_at(end);
    // Redis and Valkey write further keys after the name.
    let is_valid = is_one_word(name) && name.split(',').skip(1).all(|key| key.contains('='));
    if is_valid { line.into() } else { [before, after].concat().into() }
}

/// Who gets the line of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    File,
    Client { has_tls: bool },
}

impl ClusterState {
    /// Returns the content of nodes.conf.
    pub fn config_text(&self) -> String {
        let mut text = String::new();
        for (key, _) in self.nodes().filter(|(_, node)| !node.has(flag::HANDSHAKE)) {
            self.write_node(&mut text, key, Reader::File);
        }
        let _ = write!(text, "vars currentEpoch {} lastVoteEpoch {}", self.current_epoch, self.last_vote_epoch);
        if !self.key_moves.open_on_primary.is_empty() {
            let _ = write!(text, " primaryOpenSlots {}", OpenSlot::list_text(&self.key_moves.open_on_primary));
        }
        if self.voting != Voting::default() {
            let _ = write!(text, " voters {}", self.voting);
        }
        let _ = self.in_sync_sets.values().try_for_each(|set| write!(text, " inSyncSet {set}"));
        let _ = self.open_votes.iter().try_for_each(|vote| write!(text, " openVote {vote}"));
        let _ = self.move_records().try_for_each(|record| write!(text, " slotMove {record}"));
        let times = [
            ("primarySince", self.slot_history.primary_since_ms),
            ("primaryUntil", self.slot_history.primary_until_ms),
            ("shardRemovedAt", self.slot_history.shard_removed_ms),
            ("inShardSince", self.slot_history.in_shard_since_ms),
            ("shardCreatedAt", self.slot_history.shard_created_ms),
        ];
        let _ = times.iter().filter(|(_, ms)| *ms > 0).try_for_each(|(name, ms)| write!(text, " {name} {ms}"));
        text += if self.must_store_doubt() { " lacksWrites 1\n" } else { "\n" };
        text
    }

    /// Returns the reply of CLUSTER NODES for a client with or without TLS.
    pub fn nodes_text(&self, has_tls: bool) -> String {
        let mut text = String::new();
        self.nodes().for_each(|(key, _)| self.write_node(&mut text, key, Reader::Client { has_tls }));
        text
    }

    /// Returns the line of one node, without a line end.
    pub fn node_text(&self, key: NodeKey, has_tls: bool) -> String {
        let mut text = String::new();
        self.write_node(&mut text, key, Reader::Client { has_tls });
        text.pop();
        text
    }

    fn write_node(&self, out: &mut String, key: NodeKey, reader: Reader) {
        let node = self.node(key);
        let (ip, port) = match (reader, self.client_address(node)) {
            (Reader::File, _) => (node.address.ip.clone(), node.address.port),
            (Reader::Client { has_tls }, address) => (address.ip, address.ports.port(has_tls)),
        };
        let _ = write!(out, "{} {ip}:{port}@{}", node.id, node.address.bus_port);
        if reader == Reader::File {
            let _ = write!(out, ",{},shard-id={}", node.hostname, node.shard_id);
            if self.settings.bus_has_tls {
                let _ = write!(out, ",tcp-port={}", node.address.other_port);
            } else if node.address.other_port > 0 {
                let _ = write!(out, ",tls-port={}", node.address.other_port);
            }
            if !node.human_name.is_empty() {
                let _ = write!(out, ",nodename={}", node.human_name);
            }
        } else if !node.hostname.is_empty() {
            let _ = write!(out, ",{}", node.hostname);
        }
        let names: Vec<&str> = FLAG_NAMES.iter().filter(|(bit, _)| node.has(*bit)).map(|(_, name)| *name).collect();
        let flags = if names.is_empty() { "noflags".to_owned() } else { names.join(",") };
        let primary = node.primary.map_or("-", |primary| self.node(primary).id.as_str());
        let link = if node.is_connected || node.has(flag::MYSELF) { "connected" } else { "disconnected" };
        let (ping_ms, pong_ms, epoch) = (node.ping_sent_ms, node.pong_received_ms, self.epoch_of(node));
        let _ = write!(out, " {flags} {primary} {ping_ms} {pong_ms} {epoch} {link}");
        for (first, last) in node.slots.ranges() {
            let _ = write!(out, " {}", first.number());
            if first != last {
                let _ = write!(out, "-{}", last.number());
            }
        }
        if node.has(flag::MYSELF) {
            for (slot, one) in &self.key_moves.open {
                let arrow = if one.is_import() { "-<-" } else { "->-" };
                let _ = write!(out, " [{}{arrow}{}]", slot.number(), self.node(one.peer()).id);
            }
        }
        out.push('\n');
    }

    /// Reads nodes.conf. The error names the line.
    pub fn from_config_text(text: &str, settings: Settings, seed: u64) -> Result<ClusterState, String> {
        if !text.is_empty() && !text.ends_with('\n') {
            return Err("the last line is incomplete".into());
        }
        let lines: Vec<Cow<'_, str>> = text.lines().map(without_invalid_name).collect();
        let lines: Vec<Vec<&str>> = lines.iter().map(|line| line.split_whitespace().collect()).collect();
        let is_node = |line: &&Vec<&str>| !line.is_empty() && line[0] != "vars";
        let fail = |at: usize, reason: &str| format!("line {}: {reason}", at + 1);
        let mine = lines.iter().filter(is_node).find(|line| line.get(2).is_some_and(|flags| flags.contains("myself")));
        let id = mine.and_then(|line| NodeId::parse(line[0].as_bytes())).ok_or("the line of this node is missing")?;
        let mut state = ClusterState::with_id(settings, Rng::from_seed(seed), id);
        state.own_data = OwnData::Unchecked;
        for (at, line) in lines.iter().enumerate().filter(|(_, line)| is_node(line)) {
            state.read_node(line).ok_or_else(|| fail(at, "invalid node"))?;
        }
        for (at, line) in lines.iter().enumerate().filter(|(_, line)| !line.is_empty()) {
            let read = if line[0] == "vars" { state.read_variables(&line[1..]) } else { state.read_relations(line) };
            read.ok_or_else(|| fail(at, "invalid primary, slot or variable"))?;
        }
        // A shard without an in-sync set has no other reason to store a doubt.
        state.has_resumed_role = state.own_data == OwnData::Doubtful && state.in_sync_set(state.myself()).is_none();
        if state.nodes().any(|(_, node)| node.has(flag::MYSELF) != (node.id == id)) {
            return Err("exactly one node must have the flag myself".into());
        }
        let highest = state.nodes.values().map(|node| node.config_epoch).max().unwrap_or(0);
        state.current_epoch = state.current_epoch.max(highest).max(state.last_vote_epoch);
        // An edited line can contradict itself.
        let myself = state.node_mut(state.myself);
        myself.set(flag::HANDSHAKE, false);
        if myself.is_primary() {
            myself.set(flag::REPLICA, false);
            myself.primary = None;
        }
        let settings = state.settings.clone();
        state.settings = Settings::default();
        state.set_settings(settings);
        Ok(state)
    }

    /// Reads the part of a line that does not refer to other nodes or to slots.
    fn read_node(&mut self, line: &[&str]) -> Option<()> {
        let [id, place, flags, _, ping, pong, epoch, _, ..] = line else { return None };
        let id = NodeId::parse(id.as_bytes())?;
        let (address, mut names) =
            place.split_once(',').map(|(address, names)| (address, names.split(','))).unwrap_or((place, "".split(',')));
        let (client, bus_port) = address.rsplit_once('@')?;
        let (ip, port) = client.rsplit_once(':')?;
        let key = match self.find(&id) {
            Some(key) => key,
            None => self.add_node(Node::new(id, 0, 0)),
        };
        let (bus_has_tls, port): (bool, u16) = (self.settings.bus_has_tls, port.parse().ok()?);
        let (node, mut tcp, mut tls) = (self.node_mut(key), None, None);
        node.hostname = names.next().filter(|name| is_valid_name(name))?.into();
        for name in names {
            match name.split_once('=')? {
                ("shard-id", shard_id) => node.shard_id = NodeId::parse(shard_id.as_bytes())?,
                ("nodename", name) if is_one_word(name) => node.human_name = name.into(),
                ("tcp-port", port) => tcp = port.parse().ok(),
                ("tls-port", port) => tls = port.parse().ok(),
                _ => {}
            }
        }
        // If a line has only one of the two keys, its address has the other port.
        let (port, other_port) = match (tcp, tls) {
            (None, None) => (port, 0),
            _ => ClientPorts { tcp: tcp.unwrap_or(port), tls: tls.unwrap_or(port) }.for_bus(bus_has_tls),
        };
        node.address = NodeAddress { ip: ip.into(), port, other_port, bus_port: bus_port.parse().ok()? };
        node.flags = 0;
        for name in flags.split(',').filter(|name| *name != "noflags") {
            node.flags |= FLAG_NAMES.iter().find(|(_, known)| *known == name)?.0;
        }
        // The times of ping and pong must be numbers, but are not used: after a start, the health of the other nodes is
        // unknown.
        let _: (u64, u64) = (ping.parse().ok()?, pong.parse().ok()?);
        node.config_epoch = epoch.parse().ok()?;
        Some(())
    }

    fn read_relations(&mut self, line: &[&str]) -> Option<()> {
        let key = self.find(&NodeId::parse(line[0].as_bytes())?)?;
        if line[3] != "-" {
            let primary = self.find(&NodeId::parse(line[3].as_bytes())?)?;
            self.node_mut(key).primary = Some(primary);
            self.node_mut(primary).set(flag::MIGRATE_TO, true);
        }
        for slots in &line[8..] {
            self.read_slots_of(key, slots)?;
        }
        Some(())
    }

    fn read_slots_of(&mut self, key: NodeKey, text: &str) -> Option<()> {
        let slot = |text: &str| text.parse().ok().and_then(SlotId::new);
        if let Some(moving) = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')) {
            let (is_export, (number, id)) = match moving.split_once("->-") {
                Some(parts) => (true, parts),
                None => (false, moving.split_once("-<-")?),
            };
            let (slot, other) = (slot(number)?, self.find(&NodeId::parse(id.as_bytes())?)?);
            let one = if is_export { KeyMove::Migrating { target: other } } else { KeyMove::importing_from(other) };
            self.key_moves.open.insert(slot, one);
            self.key_moves.loaded_exports.extend(is_export.then_some(slot));
            return Some(());
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let (first, last) = (slot(first)?, slot(last)?);
        for slot in (first.number()..=last.number()).filter_map(SlotId::new) {
            self.set_owner(slot, Some(key));
        }
        Some(())
    }

    fn read_variables(&mut self, words: &[&str]) -> Option<()> {
        for pair in words.chunks(2) {
            let [name, value] = pair else { return None };
            match *name {
                "primaryOpenSlots" => self.key_moves.open_on_primary = OpenSlot::parse_list(value)?,
                "currentEpoch" => self.current_epoch = value.parse().ok()?,
                "lastVoteEpoch" => self.last_vote_epoch = value.parse().ok()?,
                "inSyncSet" => {
                    let set = InSyncSet::parse(value)?;
                    self.in_sync_sets.insert(set.primary, set);
                }
                "voters" => self.voting = Voting::parse(value)?,
                "openVote" => self.open_votes.push(OpenVote::parse(value)?),
                "slotMove" => self.load_move_record(MoveRecord::parse(value)?),
                "primarySince" => self.slot_history.primary_since_ms = value.parse().ok()?,
                "primaryUntil" => self.slot_history.primary_until_ms = value.parse().ok()?,
                "shardRemovedAt" => self.slot_history.shard_removed_ms = value.parse().ok()?,
                "inShardSince" => self.slot_history.in_shard_since_ms = value.parse().ok()?,
                "shardCreatedAt" => self.slot_history.shard_created_ms = value.parse().ok()?,
                "lacksWrites" => self.own_data = OwnData::Doubtful,
                _ => {}
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slot_set::SlotSet;
    use crate::cluster::step::Environment;

    const FILE: &str = "\
        1111111111111111111111111111111111111111 10.0.0.1:7000@17000,one.example,shard-id=5555555555555555555555555555555555555555,nodename=first myself,master - 0 0 3 connected 0-100 103 [7->-2222222222222222222222222222222222222222]\n\
        2222222222222222222222222222222222222222 10.0.0.2:7000@17000,,shard-id=2222222222222222222222222222222222222222 master,fail - 0 0 4 disconnected 200-16383\n\
        3333333333333333333333333333333333333333 ::1:7000@17000,,shard-id=2222222222222222222222222222222222222222 slave,nofailover 2222222222222222222222222222222222222222 0 0 4 disconnected\n\
        vars currentEpoch 9 lastVoteEpoch 8\n";

    #[test]
    fn a_file_survives_a_round_trip() {
        let settings = Settings {
            hostname: "one.example".into(),
            human_name: "first".into(),
            announced: NodeAddress { ip: String::new(), port: 7000, other_port: 0, bus_port: 17_000 },
            ..Settings::default()
        };
        let state = ClusterState::from_config_text(FILE, settings.clone(), 1).unwrap();
        assert_eq!(state.config_text(), FILE);
        assert_eq!((state.current_epoch(), state.myself().slot_count, state.my_epoch()), (9, 102, 3));
        assert!(
            state
                .nodes_text(false)
                .starts_with("1111111111111111111111111111111111111111 10.0.0.1:7000@17000,one.example myself")
        );
        for (old, new, error) in [
            ("myself,master", "master", "the line of this node is missing"),
            ("master,fail", "myself,master", "exactly one node must have the flag myself"),
            ("0-100", "0-16384", "line 1: invalid primary, slot or variable"),
            ("master,fail", "master,what", "line 2: invalid node"),
            ("lastVoteEpoch 8\n", "lastVo", "the last line is incomplete"),
        ] {
            let changed = FILE.replace(old, new);
            assert_eq!(ClusterState::from_config_text(&changed, settings.clone(), 1).err().as_deref(), Some(error));
        }
    }

    #[test]
    fn an_invalid_name_that_an_earlier_version_wrote_is_left_out() {
        let read = |text: String| ClusterState::from_config_text(&text, Settings::default(), 1).unwrap().config_text();
        for name in ["my first node", "a,b", "a\u{a0}b"] {
            assert_eq!(read(FILE.replace("first", name)), FILE.replace(",nodename=first", ""));
        }
    }

    /// A node of Valkey can be replaced by Cairn in the same directory.
    #[test]
    fn unknown_keys_are_ignored() {
        let valkey = FILE.replace(",one.example,", ",one.example,tls-port=0,client-ipv4=10.1.0.1,availability-zone=a,");
        let [read, expected] =
            [&valkey, FILE].map(|text| ClusterState::from_config_text(text, Settings::default(), 1).unwrap());
        assert_eq!(read.config_text(), expected.config_text());
    }

    #[test]
    fn both_ports_survive_a_change_of_tls_cluster() {
        let mut text = FILE.replace("::1:7000@17000,,", "::1:7000@17000,,tls-port=7001,");
        for bus_has_tls in [false, true, true, false] {
            let state =
                ClusterState::from_config_text(&text, Settings { bus_has_tls, ..Settings::default() }, 1).unwrap();
            assert!(state.nodes_text(false).contains("::1:7000@") && state.nodes_text(true).contains("::1:7001@"));
            text = state.config_text();
        }
    }

    #[test]
    fn a_new_node_writes_itself() {
        let mut state = ClusterState::new(Settings::default(), 7);
        let all = SlotSet::all();
        state.administer(Environment::default(), |state| state.add_slots(&all));
        let text = state.config_text();
        assert!(
            text.contains(" myself,master - 0 0 0 connected 0-16383\nvars currentEpoch 0 lastVoteEpoch 0\n"),
            "{text}"
        );
    }

    #[test]
    fn an_edited_file_breaks_no_invariant() {
        let (mine, other) = ("1".repeat(40), "2".repeat(40));
        let text = format!(
            "{mine} 127.0.0.1:7000@17000 myself,master,slave,handshake {other} 0 0 1 connected 0-9\n\
             {other} 127.0.0.1:7001@17001 master - 0 0 2 connected 10\n\
             vars currentEpoch 3 lastVoteEpoch 7\n"
        );
        let mut state = ClusterState::from_config_text(&text, Settings::default(), 1).unwrap();
        state.step(Environment { now_ms: 1_000_000, ..Environment::default() }, crate::cluster::Input::Tick);
        assert_eq!((state.current_epoch(), state.my_primary(), state.myself().slot_count), (7, None, 10));
    }
}

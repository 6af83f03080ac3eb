//! The bytes of a message on the cluster bus, as in Redis 7 and Valkey 9. All numbers are big-endian.
//!
//! ```text
//! header, 2256 bytes                                      after the header
//!    0  "RCmb"                                            PING, PONG, MEET      gossip entries, then extensions
//!    4  u32  length of the message                        FAIL                  id[40] of the failed node
//!    8  u16  version, 1                                   PUBLISH, PUBLISHSHARD u32 length of the channel,
//!   10  u16  client port                                                        u32 length of the message, both texts
//!   12  u16  type                                         UPDATE                u64 epoch, id[40], slots[2048]
//!   14  u16  number of gossip entries                     others                nothing
//!   16  u64  current epoch
//!   24  u64  configuration epoch                          gossip entry, 104 bytes
//!   32  u64  replication offset                              0  id[40]
//!   40  id[40] of the sender                                40  u32  time of the ping, in seconds
//!   80  slots[2048]                                         44  u32  time of the last pong, in seconds
//! 2128  id[40] of its primary, or zeros                     48  ip[46]
//! 2168  ip[46], zeros if it is not announced                94  u16  client port
//! 2214  u16  number of extensions                           96  u16  bus port
//! 2216  "cairnL" if the sender is Cairn, or zeros
//! 2222  u8   flags of Cairn
//! 2246  u16  other client port                              98  u16  flags
//! 2248  u16  bus port                                      100  u16  other client port
//! 2250  u16  flags of the sender
//! 2252  u8   0 if the cluster is ok                       extension
//! 2253  u8   message flags                                   0  u32  length, a multiple of 8
//!                                                            4  u16  type      8  data, padded with zeros
//! ```

use std::net::IpAddr;
use std::sync::Arc;

use super::data_claims::{DataClaim, StoredClaim};
use super::in_sync_set::{InSyncSet, SetVersion};
use super::in_sync_votes::{Confirmation, OpenVote};
use super::message::{
    Body, Extensions, GossipEntry, Header, HeartbeatKind, Message, OpenSlot, StoredVoting, message_flag,
};
use super::moves::Answer;
use super::moves::records::{MoveRecord, RecordKind};
use super::node::{NodeAddress, Profile, flag};
use super::node_id::NodeId;
use super::ports::ClientPorts;
use super::position::ReplicationId;
use super::published::LIGHT_BYTES_MIN;
use super::voters::Voting;
use crate::base::key_slot::SlotId;
use crate::base::quoting::is_address_byte;
use crate::base::slot_set::SlotSet;
use crate::replication::history::History;
use crate::types::peer::Product;

pub const HEADER_BYTES: usize = 2256;
/// A receiver needs this many bytes to know the length of a message.
pub const PREFIX_BYTES: usize = 8;
/// Longer messages are refused. Published messages are limited by the size of a request.
pub const MESSAGE_BYTES_MAX: usize = 1 << 30;

pub(super) const SIGNATURE: &[u8; 4] = b"RCmb";
/// Begins a message of the module `short_heartbeat`.
pub const SHORT_SIGNATURE: &[u8; 4] = b"RCsh";
pub(super) const VERSION: u16 = 1;
/// Redis and Valkey ignore these bytes of the header.
const UNUSED_BYTES: usize = 30;
const CAIRN_MARK: &[u8; 6] = b"cairnL";
const GOSSIP_BYTES: usize = 104;
const IP_BYTES: usize = 46;
const UPDATE_BYTES: usize = 8 + NodeId::BYTES + SlotSet::BYTES;
const EXTENSION_HEAD_BYTES: usize = 8;

mod extension {
    pub const HOSTNAME: u16 = 0;
    pub const HUMAN_NAME: u16 = 1;
    pub const FORGOTTEN_NODE: u16 = 2;
    pub const SHARD_ID: u16 = 3;
    /// The types 4 to 8 are from Valkey. Redis 8 uses type 4 for a secret, which is never a valid address.
    pub const CLIENT_IPV4: u16 = 4;
    pub const CLIENT_IPV6: u16 = 5;
    pub const CLIENT_PORT: u16 = 6;
    pub const CLIENT_TLS_PORT: u16 = 7;
    pub const ZONE: u16 = 8;
    /// Only between Cairn nodes: id[40] of the peer, u16 slot, u8 1 for an import or 0 for an export.
    pub const OPEN_SLOT: u16 = 0xCA01;
    /// Only between Cairn nodes. Has no data.
    pub const NO_LOG: u16 = 0xCA02;
    /// Only between Cairn nodes: the 40 characters of the replication id.
    pub const REPLICATION_ID: u16 = 0xCA03;
    /// Only between Cairn nodes: id[40] of a current replica.
    pub const CURRENT_REPLICA: u16 = 0xCA04;
    /// Only between Cairn nodes. Has no data.
    pub const TAKE_OVER: u16 = 0xCA05;
    /// Only between Cairn nodes: id[40] of the primary, id[40] of the shard, u64 epoch, u64 number, id[40] of each member.
    pub const IN_SYNC_SET: u16 = 0xCA06;
    /// Only between Cairn nodes: u64 epoch and u64 number of the set, u8 1 if the sender has its seat.
    pub const CONFIRMATION: u16 = 0xCA07;
    /// Only between Cairn nodes: id[40] of the candidate, id[40] of the shard, u64 epoch.
    pub const OPEN_VOTE: u16 = 0xCA08;
    /// Only between Cairn nodes: name[40], id[40] of the peer, u64 epoch, one bit for each slot, u8 kind.
    pub const MOVE_RECORD: u16 = 0xCA09;
    /// Only between Cairn nodes: name[40] of the move, u8 answer.
    pub const MOVE_ANSWER: u16 = 0xCA0A;
    /// Only between Cairn nodes: u8 kind, u64 epoch and u64 number of the stored set, the text of a history, a zero.
    pub const DATA_CLAIM: u16 = 0xCA20;
    /// Only between Cairn nodes: u8 1 if the sender has stored the voters, their text, a zero.
    pub const VOTING: u16 = 0xCA21;
    /// Only between Cairn nodes: u8 1 for a witness, u8 1 for little disk space, u16 standalone port and its TLS port,
    /// u16 Sentinel port and its TLS port, u64 digest of the shared values.
    pub const PROFILE: u16 = 0xCA22;
}

/// What to do with bytes that are not a valid message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidMessage {
    /// The sender does not speak this protocol.
    CloseLink,
    /// Ignore the message. The connection can still be used.
    Ignore,
}

/// Returns the length of the message that begins with these bytes.
pub fn message_len(prefix: &[u8; PREFIX_BYTES]) -> Result<usize, InvalidMessage> {
    let length = u32::from_be_bytes([prefix[4], prefix[5], prefix[6], prefix[7]]) as usize;
    let minimum = if prefix.starts_with(SHORT_SIGNATURE) { PREFIX_BYTES } else { LIGHT_BYTES_MIN };
    let is_valid = (prefix.starts_with(SIGNATURE) || prefix.starts_with(SHORT_SIGNATURE))
        && (minimum..=MESSAGE_BYTES_MAX).contains(&length);
    is_valid.then_some(length).ok_or(InvalidMessage::CloseLink)
}

/// Returns the type of a message, which may be invalid.
pub fn type_number(bytes: &[u8]) -> u16 {
    bytes.get(12..14).map_or(u16::MAX, |number| u16::from_be_bytes([number[0], number[1]]))
}

/// Returns true for a ping, pong or meet.
pub fn is_heartbeat(bytes: &[u8]) -> bool {
    type_number(bytes) <= 2
}

// ---- encoding -------------------------------------------------------------------------------------------------------

pub fn encode(message: &Message) -> Vec<u8> {
    let (header, body) = (&message.header, &message.body);
    let mut out = Vec::with_capacity(HEADER_BYTES + 512);
    let (gossip_count, extension_count) = match body {
        Body::Heartbeat { gossip, extensions, .. } => (gossip.len(), extensions.count()),
        _ => (0, 0),
    };
    out.extend_from_slice(SIGNATURE);
    out.extend_from_slice(&[0; 4]);
    put_u16(&mut out, VERSION);
    put_u16(&mut out, header.address.port);
    put_u16(&mut out, body.type_number());
    put_u16(&mut out, gossip_count as u16);
    put_u64(&mut out, header.current_epoch);
    put_u64(&mut out, header.config_epoch);
    put_u64(&mut out, header.offset);
    out.extend_from_slice(header.sender.as_bytes());
    header.slots.write_to(&mut out);
    out.extend_from_slice(header.primary.as_ref().map_or(&[0; NodeId::BYTES][..], |id| id.as_bytes()));
    put_padded(&mut out, header.address.ip.as_bytes(), IP_BYTES);
    put_u16(&mut out, extension_count as u16);
    let mark = [&CAIRN_MARK[..], &[header.cairn_flags]].concat();
    put_padded(&mut out, if header.product == Product::Cairn { &mark } else { b"" }, UNUSED_BYTES);
    put_u16(&mut out, header.address.other_port);
    put_u16(&mut out, header.address.bus_port);
    put_u16(&mut out, header.node_flags);
    out.extend_from_slice(&[u8::from(!header.cluster_is_ok), header.message_flags, 0, 0]);
    debug_assert_eq!(out.len(), HEADER_BYTES);
    encode_body(body, &mut out);
    let length = (out.len() as u32).to_be_bytes();
    out[4..8].copy_from_slice(&length);
    out
}

fn encode_body(body: &Body, out: &mut Vec<u8>) {
    match body {
        Body::Heartbeat { gossip, extensions, .. } => {
            gossip.iter().for_each(|entry| encode_gossip(entry, out));
            encode_extensions(extensions, out);
        }
        Body::Fail(node) => out.extend_from_slice(node.as_bytes()),
        Body::Publish { channel, message, .. } => {
            out.extend_from_slice(&(channel.len() as u32).to_be_bytes());
            out.extend_from_slice(&(message.len() as u32).to_be_bytes());
            out.extend_from_slice(channel);
            out.extend_from_slice(message);
        }
        Body::Update { node, config_epoch, slots } => {
            put_u64(out, *config_epoch);
            out.extend_from_slice(node.as_bytes());
            slots.write_to(out);
        }
        Body::VoteRequest | Body::Vote | Body::ManualFailoverStart | Body::Other(_) => {}
    }
}

fn encode_gossip(entry: &GossipEntry, out: &mut Vec<u8>) {
    out.extend_from_slice(entry.id.as_bytes());
    out.extend_from_slice(&entry.ping_sent_s.to_be_bytes());
    out.extend_from_slice(&entry.pong_received_s.to_be_bytes());
    put_padded(out, entry.address.ip.as_bytes(), IP_BYTES);
    for number in [entry.address.port, entry.address.bus_port, entry.flags, entry.address.other_port, 0] {
        put_u16(out, number);
    }
}

fn encode_extensions(extensions: &Extensions, out: &mut Vec<u8>) {
    let text = |text: &String| [text.as_bytes(), &[0]].concat();
    if let Some(hostname) = &extensions.hostname {
        put_extension(out, extension::HOSTNAME, &text(hostname));
    }
    if let Some(name) = &extensions.human_name {
        put_extension(out, extension::HUMAN_NAME, &text(name));
    }
    for (node, seconds) in &extensions.forgotten {
        put_extension(out, extension::FORGOTTEN_NODE, &[node.as_bytes(), &seconds.to_be_bytes()[..]].concat());
    }
    if let Some(shard_id) = &extensions.shard_id {
        put_extension(out, extension::SHARD_ID, shard_id.as_bytes());
    }
    for ip in &extensions.for_clients.ips {
        put_extension(
            out,
            if ip.is_ipv4() { extension::CLIENT_IPV4 } else { extension::CLIENT_IPV6 },
            &text(&ip.to_string()),
        );
    }
    if let Some(port) = extensions.for_clients.port {
        put_extension(out, extension::CLIENT_PORT, &port.to_be_bytes());
    }
    if let Some(port) = extensions.for_clients.tls_port {
        put_extension(out, extension::CLIENT_TLS_PORT, &port.to_be_bytes());
    }
    if let Some(zone) = &extensions.for_clients.zone {
        put_extension(out, extension::ZONE, &text(zone));
    }
    if extensions.has_no_log {
        put_extension(out, extension::NO_LOG, &[]);
    }
    if let Some(id) = &extensions.announcement.replication_id {
        put_extension(out, extension::REPLICATION_ID, id.as_bytes());
    }
    for replica in &extensions.announcement.current_replicas {
        put_extension(out, extension::CURRENT_REPLICA, replica.as_bytes());
    }
    if extensions.asks_for_takeover {
        put_extension(out, extension::TAKE_OVER, &[]);
    }
    for OpenSlot { slot, is_import, peer } in &extensions.open_slots {
        let data = [peer.as_bytes(), &slot.number().to_be_bytes()[..], &[u8::from(*is_import)]].concat();
        put_extension(out, extension::OPEN_SLOT, &data);
    }
    if let Some(profile) = &extensions.profile {
        let mut data = [profile.is_witness, profile.has_little_space, profile.needs_routing].map(u8::from).to_vec();
        for ClientPorts { tcp, tls } in [profile.standalone_ports, profile.sentinel_ports] {
            [tcp, tls].into_iter().for_each(|port| put_u16(&mut data, port));
        }
        put_u64(&mut data, profile.shared_digest);
        put_extension(out, extension::PROFILE, &data);
    }
    if let Some(StoredVoting { voting, is_stored }) = &extensions.voting {
        put_extension(out, extension::VOTING, &[vec![u8::from(*is_stored)], text(&voting.to_string())].concat());
    }
    encode_in_sync_extensions(extensions, out);
    encode_move_extensions(extensions, out);
}

fn encode_move_extensions(extensions: &Extensions, out: &mut Vec<u8>) {
    for MoveRecord { name, kind, peer, epoch, slots } in &extensions.move_records {
        let mut data = [name.as_bytes(), peer.as_bytes(), &epoch.to_be_bytes()[..]].concat();
        slots.write_to(&mut data);
        data.push(*kind as u8);
        put_extension(out, extension::MOVE_RECORD, &data);
    }
    for (name, answer) in &extensions.move_answers {
        put_extension(out, extension::MOVE_ANSWER, &[&name.as_bytes()[..], &[*answer as u8]].concat());
    }
}

fn encode_in_sync_extensions(extensions: &Extensions, out: &mut Vec<u8>) {
    let bytes_of = |version: &SetVersion| [version.epoch, version.number].map(u64::to_be_bytes).concat();
    for InSyncSet { primary, shard_id, version, members } in &extensions.in_sync_sets {
        let mut data = [primary.as_bytes(), shard_id.as_bytes(), &bytes_of(version)[..]].concat();
        data.extend(members.iter().flat_map(NodeId::as_bytes));
        put_extension(out, extension::IN_SYNC_SET, &data);
    }
    if let Some(Confirmation { version, has_seat }) = &extensions.confirmation {
        put_extension(out, extension::CONFIRMATION, &[bytes_of(version), vec![u8::from(*has_seat)]].concat());
    }
    for OpenVote { candidate, shard_id, epoch } in &extensions.open_votes {
        let data = [candidate.as_bytes(), shard_id.as_bytes(), &epoch.to_be_bytes()[..]].concat();
        put_extension(out, extension::OPEN_VOTE, &data);
    }
    if let Some(claim) = &extensions.data_claim {
        let (kind, version, text) = match claim {
            DataClaim::Pending => (0u8, SetVersion::default(), String::new()),
            DataClaim::NoPosition => (1, SetVersion::default(), String::new()),
            DataClaim::Outdated => (2, SetVersion::default(), String::new()),
            DataClaim::Stored(StoredClaim { history, stored_set }) => (3, *stored_set, history.to_string()),
            DataClaim::Complete(history) => (4, SetVersion::default(), history.to_string()),
        };
        put_extension(
            out,
            extension::DATA_CLAIM,
            &[&[kind][..], &bytes_of(&version)[..], text.as_bytes(), &[0]].concat(),
        );
    }
}

fn put_extension(out: &mut Vec<u8>, kind: u16, data: &[u8]) {
    let length = (EXTENSION_HEAD_BYTES + data.len()).next_multiple_of(8);
    out.extend_from_slice(&(length as u32).to_be_bytes());
    put_u16(out, kind);
    put_u16(out, 0);
    put_padded(out, data, length - EXTENSION_HEAD_BYTES);
}

fn put_u16(out: &mut Vec<u8>, number: u16) {
    out.extend_from_slice(&number.to_be_bytes());
}

fn put_u64(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(&number.to_be_bytes());
}

/// Writes exactly `length` bytes: `bytes`, cut off or followed by zeros.
fn put_padded(out: &mut Vec<u8>, bytes: &[u8], length: usize) {
    let end = out.len() + length;
    out.extend_from_slice(&bytes[..bytes.len().min(length)]);
    out.resize(end, 0);
}

impl Extensions {
    fn count(&self) -> usize {
        let single = [
            self.hostname.is_some(),
            self.human_name.is_some(),
            self.shard_id.is_some(),
            self.for_clients.port.is_some(),
            self.for_clients.tls_port.is_some(),
            self.for_clients.zone.is_some(),
            self.has_no_log,
            self.announcement.replication_id.is_some(),
            self.asks_for_takeover,
            self.confirmation.is_some(),
            self.data_claim.is_some(),
            self.profile.is_some(),
            self.voting.is_some(),
        ];
        let listed = [
            self.forgotten.len(),
            self.for_clients.ips.len(),
            self.open_slots.len(),
            self.announcement.current_replicas.len(),
            self.in_sync_sets.len(),
            self.open_votes.len(),
            self.move_records.len(),
            self.move_answers.len(),
        ];
        single.iter().filter(|is_there| **is_there).count() + listed.iter().sum::<usize>()
    }
}

// ---- decoding -------------------------------------------------------------------------------------------------------

/// Reads the fields of a message one after another. Each method returns `None` if too few bytes are left, or if the
/// field is invalid.
struct FieldReader<'m> {
    bytes: &'m [u8],
}

impl<'m> FieldReader<'m> {
    fn take(&mut self, count: usize) -> Option<&'m [u8]> {
        let (taken, rest) = self.bytes.split_at_checked(count)?;
        self.bytes = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a byte that is an index into `values`.
    fn one_of<T: Copy>(&mut self, values: &[T]) -> Option<T> {
        values.get(usize::from(u8::from_be_bytes(self.array()?))).copied()
    }

    fn node_id(&mut self) -> Option<NodeId> {
        NodeId::parse(self.take(NodeId::BYTES)?)
    }

    fn set_version(&mut self) -> Option<SetVersion> {
        Some(SetVersion { epoch: self.u64()?, number: self.u64()? })
    }

    fn data_claim(&mut self) -> Option<DataClaim> {
        let (kind, stored_set) = (u8::from_be_bytes(self.array()?), self.set_version()?);
        let history = || History::parse(text_until_zero(self.bytes)?.as_bytes());
        Some(match kind {
            0 => DataClaim::Pending,
            1 => DataClaim::NoPosition,
            2 => DataClaim::Outdated,
            3 => DataClaim::Stored(StoredClaim { history: history()?, stored_set }),
            4 => DataClaim::Complete(history()?),
            _ => return None,
        })
    }

    fn profile(&mut self) -> Option<Profile> {
        let [is_witness, has_little_space, needs_routing] = self.array()?.map(|byte: u8| byte == 1);
        let mut ports = || Some(ClientPorts { tcp: self.u16()?, tls: self.u16()? });
        let (standalone_ports, sentinel_ports) = (ports()?, ports()?);
        let shared_digest = self.u64()?;
        Some(Profile { is_witness, has_little_space, needs_routing, standalone_ports, sentinel_ports, shared_digest })
    }

    fn slots(&mut self) -> Option<Arc<SlotSet>> {
        self.array().map(|bytes| Arc::new(SlotSet::from_bytes(&bytes)))
    }

    /// Reads the text of an address.
    fn ip(&mut self) -> Option<String> {
        text_until_zero(self.take(IP_BYTES)?).filter(|ip| ip.bytes().all(is_address_byte))
    }
}

/// Returns true if the name has no characters that could break the format of nodes.conf or CLUSTER NODES.
pub fn is_valid_name(name: &str) -> bool {
    const SPECIAL: &[u8] = b"!#$%&()*+,/:;<=>?@[]^`{|}~\"'\\";
    name.bytes().all(|byte| byte.is_ascii_graphic() && !SPECIAL.contains(&byte))
}

fn text_until_zero(bytes: &[u8]) -> Option<String> {
    let text = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8(text.to_vec()).ok()
}

/// Decodes a message with a full header. `bytes` must have the length that [`message_len`] returned.
pub fn decode(bytes: &[u8]) -> Result<Message, InvalidMessage> {
    if bytes.len() < HEADER_BYTES {
        return Err(InvalidMessage::CloseLink);
    }
    decode_fields(bytes).ok_or(InvalidMessage::Ignore)
}

fn decode_fields(bytes: &[u8]) -> Option<Message> {
    let mut fields = FieldReader { bytes };
    fields.take(PREFIX_BYTES)?;
    if fields.u16()? != VERSION {
        return None;
    }
    let (port, kind, gossip_count) = (fields.u16()?, fields.u16()?, fields.u16()?);
    let (current_epoch, config_epoch, offset) = (fields.u64()?, fields.u64()?, fields.u64()?);
    let (sender, slots) = (fields.node_id()?, fields.slots()?);
    let primary = fields.take(NodeId::BYTES)?;
    let primary = if primary == [0; NodeId::BYTES] { None } else { Some(NodeId::parse(primary)?) };
    let (ip, extension_count) = (fields.ip()?, fields.u16()?);
    let after_mark = fields.take(UNUSED_BYTES)?.strip_prefix(CAIRN_MARK);
    let (other_port, bus_port, node_flags) = (fields.u16()?, fields.u16()?, fields.u16()?);
    let [state, message_flags, _, _] = fields.array()?;
    let (product, cairn_flags) = match after_mark {
        Some(rest) => (Product::Cairn, rest[0]),
        None if node_flags & flag::SHORT_HEADER != 0 => (Product::Valkey, 0),
        None => (Product::Unknown, 0),
    };
    let header = Header {
        sender,
        current_epoch,
        config_epoch,
        slots,
        offset,
        primary,
        address: NodeAddress { ip, port, other_port, bus_port },
        node_flags,
        cluster_is_ok: state == 0,
        message_flags,
        product,
        cairn_flags,
    };
    let extension_count = if message_flags & message_flag::EXTENSIONS != 0 { extension_count } else { 0 };
    let body = match kind {
        0 => decode_heartbeat(HeartbeatKind::Ping, gossip_count, extension_count, &mut fields)?,
        1 => decode_heartbeat(HeartbeatKind::Pong, gossip_count, extension_count, &mut fields)?,
        2 => decode_heartbeat(HeartbeatKind::Meet, gossip_count, extension_count, &mut fields)?,
        3 => Body::Fail(fields.node_id()?),
        4 | 10 => {
            let (channel_bytes, message_bytes) = (fields.u32()? as usize, fields.u32()? as usize);
            let channel = fields.take(channel_bytes)?.to_vec();
            Body::Publish { channel, message: fields.take(message_bytes)?.to_vec(), is_sharded: kind == 10 }
        }
        5 => Body::VoteRequest,
        6 => Body::Vote,
        7 => {
            let config_epoch = fields.u64()?;
            Body::Update { node: fields.node_id()?, config_epoch, slots: fields.slots()? }
        }
        8 => Body::ManualFailoverStart,
        // The length of this body is not known.
        other => return Some(Message { header, body: Body::Other(other) }),
    };
    fields.bytes.is_empty().then_some(Message { header, body })
}

fn decode_heartbeat(
    kind: HeartbeatKind,
    gossip_count: u16,
    extension_count: u16,
    fields: &mut FieldReader<'_>,
) -> Option<Body> {
    let gossip = (0..gossip_count).map(|_| decode_gossip(fields)).collect::<Option<_>>()?;
    let extensions = Box::new(decode_extensions(extension_count, fields)?);
    Some(Body::Heartbeat { kind, gossip, extensions })
}

fn decode_gossip(fields: &mut FieldReader<'_>) -> Option<GossipEntry> {
    let id = fields.node_id()?;
    let (ping_sent_s, pong_received_s, ip) = (fields.u32()?, fields.u32()?, fields.ip()?);
    let (port, bus_port, flags, other_port) = (fields.u16()?, fields.u16()?, fields.u16()?, fields.u16()?);
    fields.take(GOSSIP_BYTES - 102)?;
    let address = NodeAddress { ip, port, other_port, bus_port };
    Some(GossipEntry { id, ping_sent_s, pong_received_s, address, flags })
}

/// Reads the extensions. Leaves out invalid names, because they could change the format of nodes.conf.
fn decode_extensions(count: u16, fields: &mut FieldReader<'_>) -> Option<Extensions> {
    let mut extensions = Extensions::default();
    let name = |data: &[u8]| text_until_zero(data).filter(|name| !name.is_empty() && is_valid_name(name));
    for _ in 0..count {
        let length = fields.u32()? as usize;
        let kind = fields.u16()?;
        fields.u16()?;
        if !length.is_multiple_of(8) {
            return None;
        }
        let data = fields.take(length.checked_sub(EXTENSION_HEAD_BYTES)?)?;
        match kind {
            extension::HOSTNAME => extensions.hostname = name(data),
            extension::HUMAN_NAME => extensions.human_name = name(data),
            extension::FORGOTTEN_NODE => {
                let mut data = FieldReader { bytes: data };
                extensions.forgotten.push((data.node_id()?, data.u64()?));
            }
            extension::SHARD_ID => extensions.shard_id = NodeId::parse(data),
            extension::CLIENT_IPV4 | extension::CLIENT_IPV6 => {
                extensions.for_clients.ips.extend(text_until_zero(data).and_then(|text| text.parse::<IpAddr>().ok()));
            }
            extension::CLIENT_PORT => {
                extensions.for_clients.port = FieldReader { bytes: data }.u16().filter(|port| *port > 0)
            }
            extension::CLIENT_TLS_PORT => {
                extensions.for_clients.tls_port = FieldReader { bytes: data }.u16().filter(|port| *port > 0)
            }
            extension::ZONE => extensions.for_clients.zone = text_until_zero(data).filter(|zone| !zone.is_empty()),
            extension::NO_LOG => extensions.has_no_log = true,
            extension::REPLICATION_ID => extensions.announcement.replication_id = ReplicationId::parse(data),
            extension::CURRENT_REPLICA => extensions.announcement.current_replicas.push(NodeId::parse(data)?),
            extension::TAKE_OVER => extensions.asks_for_takeover = true,
            extension::OPEN_SLOT => {
                let mut data = FieldReader { bytes: data };
                let (peer, slot) = (data.node_id()?, SlotId::new(data.u16()?)?);
                extensions.open_slots.push(OpenSlot { slot, is_import: data.array()? == [1], peer });
            }
            extension::IN_SYNC_SET => {
                let mut data = FieldReader { bytes: data };
                let (primary, shard_id, version) = (data.node_id()?, data.node_id()?, data.set_version()?);
                let members = data.bytes.chunks(NodeId::BYTES).map(NodeId::parse).collect::<Option<_>>()?;
                extensions.in_sync_sets.push(InSyncSet { primary, shard_id, version, members });
            }
            extension::CONFIRMATION => {
                let mut data = FieldReader { bytes: data };
                extensions.confirmation =
                    Some(Confirmation { version: data.set_version()?, has_seat: data.array()? == [1] });
            }
            extension::OPEN_VOTE => {
                let mut data = FieldReader { bytes: data };
                let (candidate, shard_id) = (data.node_id()?, data.node_id()?);
                extensions.open_votes.push(OpenVote { candidate, shard_id, epoch: data.u64()? });
            }
            // A claim that cannot be read proves nothing.
            extension::DATA_CLAIM => {
                extensions.data_claim = FieldReader { bytes: data }.data_claim().or(Some(DataClaim::Pending));
            }
            extension::PROFILE => extensions.profile = Some(FieldReader { bytes: data }.profile()?),
            extension::VOTING => {
                let (is_stored, text) = data.split_first()?;
                let voting = Voting::parse(&text_until_zero(text)?)?;
                extensions.voting = Some(StoredVoting { voting, is_stored: *is_stored == 1 });
            }
            extension::MOVE_RECORD => {
                let mut data = FieldReader { bytes: data };
                let (name, peer, epoch, slots) = (data.node_id()?, data.node_id()?, data.u64()?, data.slots()?);
                let kind = data.one_of(&RecordKind::ALL)?;
                extensions.move_records.push(MoveRecord { name, kind, peer, epoch, slots });
            }
            extension::MOVE_ANSWER => {
                let mut data = FieldReader { bytes: data };
                extensions.move_answers.push((data.node_id()?, data.one_of(&Answer::ALL)?));
            }
            _ => {}
        }
    }
    Some(extensions)
}

const _: () = assert!(HEADER_BYTES + UPDATE_BYTES == 4352);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::cluster::message::Announcement;
    use crate::replication::ids::ReplicationIds;

    fn message(body: Body) -> Message {
        let mut rng = Rng::from_seed(3);
        let header = Header {
            sender: NodeId::random(&mut rng),
            current_epoch: 7,
            config_epoch: 5,
            slots: Arc::new([SlotId::new(1).unwrap(), SlotId::new(16_383).unwrap()].into_iter().collect()),
            offset: 1 << 40,
            primary: Some(NodeId::random(&mut rng)),
            address: NodeAddress { ip: "10.0.0.1".into(), port: 7000, other_port: 7001, bus_port: 17_000 },
            node_flags: 0x102,
            cluster_is_ok: false,
            message_flags: message_flag::EXTENSIONS,
            product: Product::Cairn,
            cairn_flags: 0x15,
        };
        Message { header, body }
    }

    fn bodies() -> Vec<Body> {
        let mut rng = Rng::from_seed(4);
        let id = NodeId::random(&mut rng);
        let address = NodeAddress { ip: "::1".into(), port: 1, other_port: 2, bus_port: 3 };
        let entry = GossipEntry { id, ping_sent_s: 8, pong_received_s: 9, address, flags: 0x55 };
        let extensions = Extensions {
            hostname: Some("node-1.example.org".into()),
            profile: Some(Profile {
                is_witness: true,
                has_little_space: false,
                needs_routing: true,
                standalone_ports: ClientPorts { tcp: 1, tls: 2 },
                sentinel_ports: ClientPorts { tcp: 3, tls: 4 },
                shared_digest: u64::MAX,
            }),
            voting: Voting::parse(&format!("2:{id},1:{id},3,primaries,{id}"))
                .map(|voting| StoredVoting { voting, is_stored: true }),
            human_name: Some("one".into()),
            forgotten: vec![(id, 60), (id, 1)],
            shard_id: Some(id),
            has_no_log: true,
            announcement: Announcement {
                replication_id: ReplicationId::parse(id.as_bytes()),
                current_replicas: vec![id],
            },
            asks_for_takeover: true,
            open_slots: vec![OpenSlot { slot: SlotId::new(300).unwrap(), is_import: true, peer: id }],
            move_records: RecordKind::ALL
                .map(|kind| MoveRecord { name: id, kind, peer: id, epoch: 7, slots: Arc::new(SlotSet::all()) })
                .to_vec(),
            move_answers: Answer::ALL.map(|answer| (id, answer)).to_vec(),
            ..Extensions::default()
        };
        vec![
            Body::Heartbeat { kind: HeartbeatKind::Ping, gossip: vec![], extensions: Box::default() },
            Body::Heartbeat {
                kind: HeartbeatKind::Meet,
                gossip: vec![entry.clone(), entry],
                extensions: Box::new(extensions),
            },
            Body::Fail(id),
            Body::Publish { channel: b"c".to_vec(), message: b"hello".to_vec(), is_sharded: true },
            Body::VoteRequest,
            Body::Vote,
            Body::Update { node: id, config_epoch: 77, slots: Arc::new(SlotSet::all()) },
            Body::ManualFailoverStart,
        ]
    }

    #[test]
    fn every_body_survives_a_round_trip() {
        let moves = 4 * (8 + 40 + 40 + 8 + 8 + 2048) + 4 * 56;
        let (voting, profile) = (152, 32);
        let expected_bytes = [
            2256,
            2256 + 208 + 32 + 16 + 56 * 2 + 48 * 3 + 8 * 2 + 56 + moves + voting + profile,
            2296,
            2270,
            2256,
            2256,
            4352,
            2256,
        ];
        for (body, expected) in bodies().into_iter().zip(expected_bytes) {
            let message = message(body);
            let bytes = encode(&message);
            assert_eq!(bytes.len(), expected, "{:?}", message.body);
            assert_eq!(message_len(bytes[..8].try_into().unwrap()), Ok(expected));
            assert_eq!(decode(&bytes), Ok(message));
        }
    }

    #[test]
    fn fields_have_their_places() {
        let bytes = encode(&message(Body::VoteRequest));
        let u16_at = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        assert_eq!((&bytes[..4], u16_at(8), u16_at(10), u16_at(12)), (&b"RCmb"[..], 1, 7000, 5));
        assert_eq!((bytes[23], bytes[31], bytes[34], bytes[80], bytes[2127]), (7, 5, 1, 2, 0x80));
        assert_eq!((&bytes[2168..2177], u16_at(2246), u16_at(2248)), (&b"10.0.0.1\0"[..], 7001, 17_000));
        assert_eq!((u16_at(2250), bytes[2252], bytes[2253]), (0x102, 1, 4));
        assert_eq!(&bytes[2216..2223], b"cairnL\x15");
    }

    #[test]
    fn only_the_whole_mark_shows_a_cairn_node() {
        let mut bytes = encode(&message(Body::VoteRequest));
        let sender = |bytes: &[u8]| decode(bytes).map(|Message { header, .. }| (header.product, header.cairn_flags));
        bytes[2221] = 0;
        assert_eq!(sender(&bytes), Ok((Product::Unknown, 0)));
        bytes[2250..2252].copy_from_slice(&flag::SHORT_HEADER.to_be_bytes());
        assert_eq!(sender(&bytes), Ok((Product::Valkey, 0)));
        bytes[2221] = b'L';
        assert_eq!(sender(&bytes), Ok((Product::Cairn, 0x15)));
    }

    fn random_in_sync_heartbeat(rng: &mut Rng) -> Body {
        let version = |rng: &mut Rng| SetVersion { epoch: rng.next_u64(), number: rng.next_u64() };
        let set = |rng: &mut Rng| InSyncSet {
            primary: NodeId::random(rng),
            shard_id: NodeId::random(rng),
            version: version(rng),
            members: (0..rng.below(5)).map(|_| NodeId::random(rng)).collect(),
        };
        let vote = |rng: &mut Rng| OpenVote {
            candidate: NodeId::random(rng),
            shard_id: NodeId::random(rng),
            epoch: rng.next_u64(),
        };
        let mut ids = ReplicationIds::default();
        (0..rng.below(12)).for_each(|offset| ids.branch(offset));
        let history = ids.history(rng.below(1 << 40));
        let stored = DataClaim::Stored(StoredClaim { history: history.clone(), stored_set: version(rng) });
        let claims =
            [DataClaim::Pending, DataClaim::NoPosition, DataClaim::Outdated, stored, DataClaim::Complete(history)];
        let extensions = Extensions {
            data_claim: claims.get(rng.below(6) as usize).cloned(),
            in_sync_sets: (0..rng.below(4)).map(|_| set(rng)).collect(),
            confirmation: (rng.below(3) > 0)
                .then(|| Confirmation { version: version(rng), has_seat: rng.below(2) == 0 }),
            open_votes: (0..rng.below(3)).map(|_| vote(rng)).collect(),
            ..Extensions::default()
        };
        Body::Heartbeat { kind: HeartbeatKind::Pong, gossip: vec![], extensions: Box::new(extensions) }
    }

    #[test]
    fn random_in_sync_sets_and_votes_survive_the_bus_and_the_file() {
        let mut rng = Rng::from_seed(6);
        for _ in 0..500 {
            let mut message = message(random_in_sync_heartbeat(&mut rng));
            message.header.cairn_flags = rng.next_u64() as u8;
            assert_eq!(decode(&encode(&message)).as_ref(), Ok(&message));
            let Body::Heartbeat { extensions, .. } = message.body else { unreachable!() };
            for set in extensions.in_sync_sets {
                let text = set.to_string();
                let cut = InSyncSet::parse(&text[..rng.below(text.len() as u64) as usize]);
                assert!(cut.as_ref() != Some(&set) && InSyncSet::parse(&text) == Some(set), "{text}");
            }
            for vote in extensions.open_votes {
                let text = vote.to_string();
                let cut = OpenVote::parse(&text[..rng.below(text.len() as u64) as usize]);
                assert!(cut != Some(vote) && OpenVote::parse(&text) == Some(vote), "{text}");
            }
        }
    }

    #[test]
    fn changed_bytes_never_panic() {
        let mut rng = Rng::from_seed(5);
        let in_sync_bodies: Vec<Body> = (0..4).map(|_| random_in_sync_heartbeat(&mut rng)).collect();
        for body in bodies().into_iter().chain(in_sync_bodies) {
            let valid = encode(&message(body));
            for _ in 0..2000 {
                let mut bytes = valid.clone();
                for _ in 0..1 + rng.below(4) {
                    // Most fields are at the end.
                    let at = bytes.len() - 1 - rng.below((bytes.len().min(400)) as u64) as usize;
                    bytes[at] = rng.next_u64() as u8;
                }
                bytes.truncate(bytes.len() - rng.below(3) as usize * 7);
                let _ = decode(&bytes);
            }
        }
    }

    #[test]
    fn the_secret_of_redis_and_unknown_extensions_are_skipped() {
        let extensions = Extensions { hostname: Some("host".into()), ..Extensions::default() };
        let message =
            message(Body::Heartbeat { kind: HeartbeatKind::Ping, gossip: vec![], extensions: Box::new(extensions) });
        let mut bytes = encode(&message);
        bytes[2214..2216].copy_from_slice(&3u16.to_be_bytes());
        for (kind, data) in [(4, &[b'a'; 40][..]), (99, b"text\0")] {
            put_extension(&mut bytes, kind, data);
        }
        assert_eq!(decode(&bytes), Ok(message));
    }

    #[test]
    fn names_cannot_write_lines_into_the_file_of_nodes() {
        let extensions =
            Extensions { hostname: Some("a\nb".into()), human_name: Some("x,y=z".into()), ..Extensions::default() };
        let heartbeat = Body::Heartbeat { kind: HeartbeatKind::Pong, gossip: vec![], extensions: Box::new(extensions) };
        let decoded = decode(&encode(&message(heartbeat))).unwrap();
        assert!(matches!(decoded.body, Body::Heartbeat { extensions, .. } if *extensions == Extensions::default()));
        assert_eq!(message_len(b"RCmb\0\0\0\x10"), Err(InvalidMessage::CloseLink));
        assert_eq!(message_len(b"GET / HT"), Err(InvalidMessage::CloseLink));
    }
}

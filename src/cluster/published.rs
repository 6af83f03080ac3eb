//! Published messages on the cluster bus. They change nothing in the cluster, so they need no step of the state: the
//! caller asks the state once for many messages.
//!
//! A node that knows the light header of Valkey gets it instead of the full header of `wire`:
//!
//! ```text
//!  0  "RCmb"                         12  u16  type, plus 0x8000        20  u32  length of the message
//!  4  u32  length of all this        14  u16  0                        24  the channel, then the message
//!  8  u16  version, 1; u16 0         16  u32  length of the channel
//! ```
//! The light header does not name the sender. So a message with a full header must come first on each connection.

use super::heartbeat::HANDSHAKE_MS_MIN;
use super::message::{Body, Header, Message, message_flag};
use super::node::{Node, NodeKey, flag};
use super::node_id::NodeId;
use super::state::ClusterState;
use super::step::LinkId;
use super::wire::{self, HEADER_BYTES, PREFIX_BYTES};

const LIGHT_HEADER_BYTES: usize = 16;
/// Size of a published message with the light header, without its two texts.
pub const LIGHT_BYTES_MIN: usize = LIGHT_HEADER_BYTES + 8;
/// Bit of the type that marks the light header.
const LIGHT: u16 = 0x8000;
const PUBLISH: u16 = 4;
const PUBLISH_SHARD: u16 = 10;

/// A message for the subscribers of a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published<'m> {
    pub channel: &'m [u8],
    pub message: &'m [u8],
    /// True for SPUBLISH.
    pub is_sharded: bool,
}

/// The header that a receiver gets before a published message.
pub enum PublishedHeader {
    Light,
    /// The bytes of a full header. [`PublishedHeader::write`] sets the length and the type.
    Full(Vec<u8>),
}

/// Another node, as a receiver of published messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receiver {
    pub id: NodeId,
    /// `None` if there is no connection to the node.
    pub link: Option<LinkId>,
    pub is_in_my_shard: bool,
    /// True if the node is suspected or has failed.
    pub is_silent: bool,
    /// True if the node certainly knows that this node has opened `link`. Until then, Valkey closes the connection if
    /// it gets a light header.
    pub knows_link: bool,
}

fn type_number(is_sharded: bool) -> u16 {
    if is_sharded { PUBLISH_SHARD } else { PUBLISH }
}

/// Returns true if a message has the light header.
pub fn is_light(bytes: &[u8]) -> bool {
    bytes.starts_with(wire::SIGNATURE) && wire::type_number(bytes) & LIGHT != 0
}

impl<'m> Published<'m> {
    /// Returns the size with the light header.
    pub fn light_len(&self) -> usize {
        LIGHT_BYTES_MIN + self.channel.len() + self.message.len()
    }

    /// Returns true if other nodes accept a message of this size.
    pub fn fits_on_bus(&self) -> bool {
        self.light_len() - LIGHT_HEADER_BYTES + HEADER_BYTES <= wire::MESSAGE_BYTES_MAX
    }

    pub fn write_light(&self, out: &mut Vec<u8>) {
        PublishedHeader::Light.write(self, out);
        out.extend_from_slice(self.channel);
        out.extend_from_slice(self.message);
    }

    /// Reads the message at the start of `bytes`. Returns `None` unless it is complete, valid and has the light header.
    pub fn read_light(bytes: &'m [u8]) -> Option<Published<'m>> {
        let (head, texts) = bytes.split_first_chunk::<LIGHT_BYTES_MIN>()?;
        let length_at = |at: usize| u32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize;
        let (channel, rest) = texts.split_at_checked(length_at(LIGHT_HEADER_BYTES))?;
        let message = rest.get(..length_at(LIGHT_HEADER_BYTES + 4))?;
        let kind = wire::type_number(head) ^ LIGHT;
        let published = Published { channel, message, is_sharded: kind == PUBLISH_SHARD };
        let is_valid = head.starts_with(wire::SIGNATURE)
            && length_at(4) == published.light_len()
            && head[PREFIX_BYTES..].starts_with(&wire::VERSION.to_be_bytes())
            && kind == type_number(published.is_sharded);
        is_valid.then_some(published)
    }

    /// Returns the messages at the start of `bytes` that [`Published::read_light`] accepts.
    pub fn read_all_light(mut bytes: &'m [u8]) -> impl Iterator<Item = Published<'m>> + Clone {
        std::iter::from_fn(move || Published::read_light(bytes).inspect(|found| bytes = &bytes[found.light_len()..]))
    }
}

impl PublishedHeader {
    /// Returns a full header that repeats `latest`, the header that this node has sent last.
    pub fn full(latest: &Header) -> PublishedHeader {
        // Clear the flags of a manual failover, because the failover may have ended since `latest` was sent.
        let header = Header { message_flags: latest.message_flags & message_flag::EXTENSIONS, ..latest.clone() };
        PublishedHeader::Full(wire::encode(&Message { header, body: Body::Other(PUBLISH) }))
    }

    /// Writes everything that comes before the two texts of a message.
    pub fn write(&self, published: &Published<'_>, out: &mut Vec<u8>) {
        let (start, mut kind) = (out.len(), type_number(published.is_sharded));
        match self {
            PublishedHeader::Light => {
                let mut header = [0; LIGHT_HEADER_BYTES];
                header[..4].copy_from_slice(wire::SIGNATURE);
                header[PREFIX_BYTES..PREFIX_BYTES + 2].copy_from_slice(&wire::VERSION.to_be_bytes());
                out.extend_from_slice(&header);
                kind |= LIGHT;
            }
            PublishedHeader::Full(header) => out.extend_from_slice(header),
        }
        out.extend_from_slice(&(published.channel.len() as u32).to_be_bytes());
        out.extend_from_slice(&(published.message.len() as u32).to_be_bytes());
        let length = out.len() - start + published.channel.len() + published.message.len();
        out[start + 4..start + PREFIX_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
        out[start + 12..start + 14].copy_from_slice(&kind.to_be_bytes());
    }
}

impl ClusterState {
    /// Returns the other nodes as receivers of published messages.
    pub fn receivers(&self) -> Vec<Receiver> {
        let (my_primary, shard_id) = (self.my_primary().unwrap_or(self.myself), self.myself().shard_id);
        let receiver = |(key, node): (NodeKey, &Node)| Receiver {
            id: node.id,
            link: node.link.filter(|_| node.is_connected),
            // During a failover, only the shard id shows that a node still belongs to the shard.
            is_in_my_shard: key == my_primary || node.primary == Some(my_primary) || node.shard_id == shard_id,
            is_silent: node.has(flag::SUSPECTED | flag::FAILED),
            // The other node learns the id of this node through the connection that the other node has opened.
            knows_link: node.inbound_link.is_some()
                && node.answered_ping_ms >= node.link_created_ms.max(node.inbound_created_ms + HANDSHAKE_MS_MIN),
        };
        self.nodes().filter(|(_, node)| !node.has(flag::MYSELF | flag::HANDSHAKE)).map(receiver).collect()
    }

    pub fn count_published(&mut self, is_sharded: bool, count: u64) {
        self.count_sent(type_number(is_sharded), count);
    }

    /// Counts received messages with the light header. Returns true if the subscribers must get them. `sender` is the
    /// id in the last full header on the connection.
    pub fn on_published(&mut self, link: LinkId, sender: &NodeId, is_sharded: bool, count: u64) -> bool {
        let kind = type_number(is_sharded);
        self.message_counts.received[usize::from(kind)] += count;
        if self.dropped_type == Some(kind) {
            return false;
        }
        let Some(key) = self.find_sender(link, sender) else { return false };
        self.node_mut(key).data_received_ms = self.environment.now_ms;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::cluster::Settings;

    const NEWS: Published<'static> = Published { channel: b"news", message: b"hi", is_sharded: false };

    fn light(published: &Published<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        published.write_light(&mut bytes);
        bytes
    }

    #[test]
    fn the_light_header_has_the_layout_of_valkey() {
        assert_eq!(light(&NEWS), b"RCmb\0\0\0\x1e\0\x01\0\0\x80\x04\0\0\0\0\0\x04\0\0\0\x02newshi");
        assert_eq!(light(&Published { is_sharded: true, ..NEWS })[12..14], [0x80, 10]);
    }

    #[test]
    fn both_headers_survive_a_round_trip() {
        let (mut rng, text) = (Rng::from_seed(1), [7; 300]);
        let header = ClusterState::new(Settings::default(), 1).header();
        let paused = Header { message_flags: header.message_flags | message_flag::PAUSED, ..header.clone() };
        for _ in 0..200 {
            let [channel, message] = [(); 2].map(|()| &text[..rng.below(300) as usize]);
            let published = Published { channel, message, is_sharded: rng.below(2) == 0 };
            let bytes = [light(&published), light(&NEWS), light(&NEWS)[..29].to_vec()].concat();
            assert_eq!(Published::read_all_light(&bytes).collect::<Vec<_>>(), [published, NEWS]);
            let mut full = Vec::new();
            PublishedHeader::full(&paused).write(&published, &mut full);
            let body =
                Body::Publish { channel: channel.into(), message: message.into(), is_sharded: published.is_sharded };
            assert_eq!([&full[..], channel, message].concat(), wire::encode(&Message { header: header.clone(), body }));
        }
    }

    #[test]
    fn a_wrong_field_is_refused() {
        let valid = light(&NEWS);
        let unused = [10, 11, 14, 15];
        for at in (0..LIGHT_BYTES_MIN).filter(|at| !unused.contains(at)) {
            for bit in 0..8 {
                let mut bytes = [&valid[..], &[0; 300]].concat();
                bytes[at] ^= 1 << bit;
                assert_eq!(Published::read_light(&bytes), None, "byte {at}, bit {bit}");
            }
        }
    }
}

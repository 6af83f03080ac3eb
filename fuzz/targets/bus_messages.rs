//! Fuzz target: messages of the cluster bus with arbitrary fields, as short heartbeats too.
//!
//! For every message:
//! - Nothing panics.
//! - A published message with the light header is written with the length that it was read with.
//! - A sender that is not part of the cluster changes nothing in nodes.conf.
//! - nodes.conf can be read again, and then has the same nodes. So no name or address can add a line to it.
#![no_main]

use cairn::cluster::node::flag;
use cairn::cluster::published::Published;
use cairn::cluster::short_heartbeat::ShortHeartbeats;
use cairn::cluster::step::PeerAddress;
use cairn::cluster::wire::{HEADER_BYTES, PREFIX_BYTES, SHORT_SIGNATURE};
use cairn::cluster::{ClusterState, Environment, Input, LinkId, Settings};
use libfuzzer_sys::fuzz_target;

const NODES: &str = "\
    1111111111111111111111111111111111111111 10.0.0.1:7000@17000 myself,master - 0 0 3 connected 0-5000\n\
    2222222222222222222222222222222222222222 10.0.0.2:7000@17000 master - 0 0 4 connected 5001-16383\n\
    3333333333333333333333333333333333333333 10.0.0.3:7000@17000 slave 1111111111111111111111111111111111111111 0 0 3 connected\n\
    vars currentEpoch 4 lastVoteEpoch 0\n";
const STRANGER: &[u8] = &[b'9'; 40];
/// The place of the sender's id in the header, and the place of its slots.
const SENDER: std::ops::Range<usize> = 40..80;
const SLOTS: std::ops::Range<usize> = 80..2128;
/// The input of one message: one byte that chooses the sender, the header without its slots, and the body.
const INPUT_BYTES: usize = 500;

/// Puts the input into the places of a message. The fuzzer cannot guess the id of a node.
fn complete_message(input: &[u8], sender: &[u8]) -> Vec<u8> {
    let fields = HEADER_BYTES - SLOTS.len() - PREFIX_BYTES;
    let input = [input, &vec![0; fields.saturating_sub(input.len())]].concat();
    let (before_slots, after_slots) = input.split_at(SLOTS.start - PREFIX_BYTES);
    let mut bytes = [b"RCmb", &[0; 4], before_slots, &vec![before_slots[0]; SLOTS.len()], after_slots].concat();
    bytes[SENDER].copy_from_slice(sender);
    bytes
}

/// Returns a heartbeat with one extension of `replica-acks` or of groups. Each input byte below 4 becomes the id of a known node.
fn in_sync_heartbeat(input: &[u8], sender: &[u8]) -> Vec<u8> {
    let input = [input, &[0; 3]].concat();
    let id_or_byte = |byte: &u8| if *byte < 4 { vec![b'1' + byte % 3; 40] } else { vec![*byte] };
    let mut data: Vec<u8> = input[3..].iter().flat_map(id_or_byte).collect();
    data.truncate(data.len() / 8 * 8);
    let mut bytes = complete_message(&[], sender);
    bytes[SLOTS].fill(0);
    // Version, ping or pong, one extension, the mark and the flags of Cairn, and the flag for extensions.
    (bytes[9], bytes[13], bytes[2215], bytes[2222], bytes[2253]) = (1, input[0] % 2, 1, input[1], 4);
    bytes[2216..2222].copy_from_slice(b"cairnL");
    bytes.extend((data.len() as u32 + 8).to_be_bytes());
    bytes.extend([0xCA, [6, 7, 8, 0x20, 0x21, 0x22][usize::from(input[2] % 6)], 0, 0]);
    [bytes, data].concat()
}

fuzz_target!(|data: &[u8]| {
    for published in Published::read_all_light(&[b"RCmb", data].concat()) {
        let mut bytes = Vec::new();
        published.write_light(&mut bytes);
        assert_eq!((Published::read_light(&bytes), bytes.len()), (Some(published), published.light_len()));
    }
    let settings = Settings { replica_acks: data.len() % 3, ..Settings::default() };
    let mut state = ClusterState::from_config_text(NODES, settings, 1).expect("a valid file");
    let mut heartbeats = ShortHeartbeats::default();
    let link = LinkId { number: 1, is_inbound: true };
    let peer = PeerAddress { remote_ip: "10.0.0.2".into(), local_ip: "10.0.0.1".into() };
    for (at, input) in data.chunks(INPUT_BYTES).enumerate() {
        let environment = Environment { now_ms: 100_000 * (1 + at as u64), ..Environment::default() };
        state.step(environment, Input::Tick);
        let senders = [STRANGER, &[b'1'; 40], &[b'2'; 40], &[b'3'; 40]];
        let mut bytes = match input[0] {
            choice @ 0..=159 => complete_message(&input[1..], senders[usize::from(choice) % senders.len()]),
            choice @ 160..=199 => in_sync_heartbeat(&input[1..], senders[usize::from(choice) % senders.len()]),
            _ => [SHORT_SIGNATURE, &[0; 4], &input[1..]].concat(),
        };
        let Ok(message) = heartbeats.decode(&mut bytes) else { continue };
        let is_known = state.find(&message.header.sender).is_some();
        let before = state.config_text();
        state.step(environment, Input::Received { link, message: Box::new(message), peer: peer.clone() });
        let after = state.config_text();
        assert!(is_known || before == after, "a stranger changes the file from\n{before}to\n{after}");
        let read = ClusterState::from_config_text(&after, Settings::default(), 1).expect("the file can be read");
        let nodes = state.nodes().filter(|(_, node)| !node.has(flag::HANDSHAKE));
        assert!(nodes.map(|(_, node)| node.id).eq(read.nodes().map(|(_, node)| node.id)), "{after}");
    }
});

//! Short heartbeats between Cairn nodes. A heartbeat differs from the previous one on the same connection in few bytes:
//! the slots of the sender alone are 2 KB and rarely change. So Cairn sends only the bytes that differ.
//!
//! ```text
//! 0  "RCsh"
//! 4  u32  length of the message
//! 8  until the end: u16 number of equal bytes, u16 number of new bytes, the new bytes
//! ```
//! Equal bytes have the same place in both heartbeats. The first heartbeat of a connection is always complete. Nodes of
//! Redis and Valkey send and receive only complete messages.

use std::sync::Arc;

use super::message::Message;
use super::wire::{self, InvalidMessage, PREFIX_BYTES, SHORT_SIGNATURE};
use crate::types::peer::Product;

/// Minimum length of a run of equal bytes. Shorter runs are sent again, because each run needs 4 bytes for its numbers.
const EQUAL_BYTES_MIN: usize = 5;
/// Maximum full length of a heartbeat that is sent as a difference. Without a limit, an attacker could make the stored
/// heartbeat grow forever with small messages.
const HEARTBEAT_BYTES_MAX: usize = 1 << 20;

/// The last sent and the last received heartbeat of a connection. The next short heartbeat is a difference to these.
/// Both ends agree on them, because messages keep their order.
#[derive(Default)]
pub struct ShortHeartbeats {
    sent: Arc<Vec<u8>>,
    received: Vec<u8>,
    /// The product of the node at the other end, according to its last message.
    peer: Product,
}

impl ShortHeartbeats {
    pub fn peer(&self) -> Product {
        self.peer
    }

    /// If possible, shortens a heartbeat to its difference from the previous one. Otherwise returns `message`.
    pub fn shorten(&mut self, message: &Arc<Vec<u8>>) -> Arc<Vec<u8>> {
        if !wire::is_heartbeat(message) {
            return message.clone();
        }
        let previous = std::mem::replace(&mut self.sent, message.clone());
        match self.peer == Product::Cairn && !previous.is_empty() && message.len() <= HEARTBEAT_BYTES_MAX {
            true => Arc::new(difference(&previous, message)),
            false => message.clone(),
        }
    }

    /// Decodes a received message. Replaces the bytes of a short heartbeat by those of the complete one.
    pub fn decode(&mut self, bytes: &mut Vec<u8>) -> Result<Message, InvalidMessage> {
        if bytes.starts_with(SHORT_SIGNATURE) {
            *bytes = apply(&self.received, bytes).ok_or(InvalidMessage::CloseLink)?;
        }
        if wire::is_heartbeat(bytes) {
            self.received.clone_from(bytes);
        }
        let message = wire::decode(bytes)?;
        self.peer = message.header.product;
        Ok(message)
    }
}

fn difference(previous: &[u8], message: &[u8]) -> Vec<u8> {
    let is_equal = |range: std::ops::Range<usize>| {
        previous.get(range.clone()).is_some_and(|bytes| Some(bytes) == message.get(range))
    };
    let mut out = [&SHORT_SIGNATURE[..], &[0; 4]].concat();
    let mut at = 0;
    while at < message.len() {
        let pairs = previous.iter().skip(at).zip(&message[at..]).take(usize::from(u16::MAX));
        let start = at + pairs.take_while(|(old, new)| old == new).count();
        let limit = message.len().min(start + usize::from(u16::MAX));
        let end = (start..limit).find(|end| is_equal(*end..end + EQUAL_BYTES_MIN)).unwrap_or(limit);
        out.extend_from_slice(&((start - at) as u16).to_be_bytes());
        out.extend_from_slice(&((end - start) as u16).to_be_bytes());
        out.extend_from_slice(&message[start..end]);
        at = end;
    }
    let length = (out.len() as u32).to_be_bytes();
    out[4..PREFIX_BYTES].copy_from_slice(&length);
    out
}

fn apply(previous: &[u8], difference: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(previous.len() + difference.len());
    let mut rest = difference.get(PREFIX_BYTES..)?;
    while let Some(([a, b, c, d], after)) = rest.split_first_chunk() {
        let (equal, new) = (u16::from_be_bytes([*a, *b]), u16::from_be_bytes([*c, *d]));
        out.extend_from_slice(previous.get(out.len()..).unwrap_or_default().get(..usize::from(equal))?);
        let (bytes, after) = after.split_at_checked(usize::from(new))?;
        out.extend_from_slice(bytes);
        rest = after;
    }
    (rest.is_empty() && out.len() <= HEARTBEAT_BYTES_MAX).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn a_difference_restores_the_message() {
        let mut rng = Rng::from_seed(1);
        let mut previous: Vec<u8> = Vec::new();
        for _ in 0..2000 {
            let mut message = previous.clone();
            message.resize(rng.below(4000) as usize, 7);
            for _ in 0..rng.below(20) {
                if let Some(byte) = message.get_mut(rng.below(4000) as usize) {
                    *byte = rng.next_u64() as u8;
                }
            }
            let short = difference(&previous, &message);
            assert_eq!(apply(&previous, &short), Some(message.clone()));
            previous = message;
        }
    }

    #[test]
    fn long_messages_are_restored() {
        let (zeros, ones) = (vec![0; 200_000], vec![1; 200_000]);
        assert_eq!(difference(&zeros, &zeros).len(), PREFIX_BYTES + 4 * 4);
        assert_eq!(apply(&zeros, &difference(&zeros, &zeros)), Some(zeros.clone()));
        assert_eq!(apply(&zeros, &difference(&zeros, &ones)), Some(ones));
    }

    #[test]
    fn wrong_bytes_are_refused() {
        let previous = vec![0; 100];
        let short = |body: &[u8]| [&SHORT_SIGNATURE[..], &[0; 4], body].concat();
        assert_eq!(apply(&previous, &short(&[0, 100, 0, 1, 9])).map(|message| message.len()), Some(101));
        for body in [&[0, 101, 0, 0][..], &[0, 100, 0, 1], &[0, 1, 0]] {
            assert_eq!(apply(&previous, &short(body)), None, "{body:?}");
        }
        let grown = vec![9; 200_000];
        assert_eq!(apply(&previous, &difference(&previous, &grown)), Some(grown));
        let long = vec![0; HEARTBEAT_BYTES_MAX];
        assert_eq!(apply(&long, &difference(&long, &[&long[..], &[1]].concat())), None);
        let mut first = short(&[0, 1, 0, 0]);
        assert_eq!(ShortHeartbeats::default().decode(&mut first), Err(InvalidMessage::CloseLink));
    }
}

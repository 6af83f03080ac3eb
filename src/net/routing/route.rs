//! The channel between a router and one of its shard sessions.

use std::collections::VecDeque;
use std::task::Poll;

use super::{Hint, INVALIDATE_ALL, Resend};
use crate::cluster::NodeId;
use crate::cluster::topology::TopologyNode;
use crate::engine::clients::{ClientHandle, Peer};
use crate::net::forwarding::{Channel, ChannelEnd, Frame, Opening, REPORTED_BYTES, WINDOW_BYTES};
use crate::resp::raw_reply::{ReplyScanner, Scanned};
use crate::resp::write_command;

/// An idle route keeps buffers of this size.
const KEPT_BYTES_MAX: usize = 2 << 10;
const KNOWN_SCRIPTS_MAX: usize = 256;

/// What happens to a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    /// A part of a request waits for it.
    Awaited,
    Discarded,
    /// The reply to a command of a transaction, before EXEC. Only the first error is kept.
    Queued,
    /// The client must then empty its cache.
    Invalidating,
}

pub(super) struct Route {
    pub node_id: NodeId,
    pub shard_id: NodeId,
    channel: Channel,
    /// The version of the client's state that the shard session has got. 0 before the channel is open.
    pub state_version: u64,
    pub is_watching: bool,
    pub has_written: bool,
    /// The first error in place of QUEUED.
    pub queue_error: Vec<u8>,
    /// The ids of the scripts that the node has got through this route.
    known_scripts: Vec<u64>,
    /// The last write that the opening has named.
    opened_after: Option<(Vec<u8>, u64)>,
    /// Requests. The channel has got the first `unsent_start` bytes.
    unsent: Vec<u8>,
    unsent_start: usize,
    sent_bytes: u64,
    /// One entry for each request without a reply.
    expected: VecDeque<Expected>,
    awaited_count: usize,
    scanner: ReplyScanner,
    /// Number of bytes of the channel's output that the scanner has read.
    read_len: usize,
    /// The start of the next reply.
    partial: Vec<u8>,
    uncredited_bytes: usize,
}

impl Route {
    pub fn new(node: &TopologyNode, channel: Channel) -> Route {
        Route {
            node_id: node.id,
            shard_id: node.shard_id,
            channel,
            state_version: 0,
            is_watching: false,
            has_written: false,
            queue_error: Vec::new(),
            known_scripts: Vec::new(),
            opened_after: None,
            unsent: Vec::new(),
            unsent_start: 0,
            sent_bytes: 0,
            expected: VecDeque::new(),
            awaited_count: 0,
            scanner: ReplyScanner::default(),
            read_len: 0,
            partial: Vec::new(),
            uncredited_bytes: 0,
        }
    }

    pub fn is_open(&self) -> bool {
        self.channel.is_open()
    }

    #[inline]
    pub fn is_ready(&self) -> bool {
        self.channel.takes_requests() && !self.has_ended()
    }

    pub fn is_unresponsive(&self) -> bool {
        self.channel.is_unresponsive()
    }

    #[inline]
    pub fn has_ended(&self) -> bool {
        self.channel.received().end.is_some()
    }

    /// Returns true if the shard session has published a message since the last call.
    #[inline]
    pub fn take_publication(&self) -> bool {
        std::mem::take(&mut self.channel.received().has_published)
    }

    pub fn awaited_count(&self) -> usize {
        self.awaited_count
    }

    pub fn partial_bytes(&self) -> usize {
        self.partial.capacity()
    }

    pub fn open(&mut self, client: &ClientHandle, last_write: Option<(Vec<u8>, u64)>, state: &[u8]) {
        let Peer::Tcp { peer, local } = client.peer else { unreachable!("standalone-port uses TCP") };
        self.opened_after = last_write;
        let last_write = self.opened_after.as_ref().map_or((&[][..], 0), |(id, offset)| (&id[..], *offset));
        let (has_tls, routed_id) = (client.has_tls(), client.id);
        self.channel.send(&Frame::Open(Opening { peer, local, has_tls, routed_id, last_write, state }));
    }

    /// Returns the write that the next session on this shard must check.
    pub fn into_last_write(self) -> Option<(Vec<u8>, u64)> {
        let reported = self.channel.received().last_write.take();
        reported.or(self.opened_after).filter(|(id, offset)| !id.is_empty() && *offset > 0)
    }

    /// Records that the node gets a script. Returns false if it has it already.
    pub fn add_script(&mut self, id: u64) -> bool {
        let is_new = !self.known_scripts.contains(&id);
        if is_new {
            self.known_scripts.truncate(KNOWN_SCRIPTS_MAX - 1);
            self.known_scripts.insert(0, id);
        }
        is_new
    }

    #[inline]
    pub fn push_request(&mut self, bytes: &[u8]) {
        self.unsent.extend_from_slice(bytes);
        self.expect(Expected::Awaited);
    }

    pub fn push_command(&mut self, words: &[&[u8]], expected: Expected) {
        write_command(&mut self.unsent, words);
        self.expect(expected);
    }

    #[inline]
    fn expect(&mut self, expected: Expected) {
        self.expected.push_back(expected);
        self.awaited_count += usize::from(expected == Expected::Awaited);
    }

    /// Discards the next awaited replies when they arrive.
    pub fn abandon(&mut self, count: u8) {
        let awaited = self.expected.iter_mut().filter(|expected| **expected == Expected::Awaited);
        awaited.take(count.into()).for_each(|expected| *expected = Expected::Discarded);
        self.awaited_count -= usize::from(count);
    }

    /// Sends as many requests as the window of the channel allows, and lets the shard send more replies.
    #[inline]
    pub fn send(&mut self) {
        if self.read_len > 0 {
            self.drop_read_output();
        }
        if self.unsent.is_empty() {
            return;
        }
        let window_end = self.channel.received().read_bytes.saturating_add(WINDOW_BYTES as u64);
        let unsent = &self.unsent[self.unsent_start..];
        let count = unsent.len().min(window_end.saturating_sub(self.sent_bytes) as usize);
        if count > 0 {
            self.channel.send(&Frame::Data(&unsent[..count]));
            self.sent_bytes += count as u64;
            self.unsent_start += count;
        }
        if 2 * self.unsent_start >= self.unsent.len() {
            self.unsent.drain(..std::mem::take(&mut self.unsent_start));
            if self.unsent.is_empty() {
                self.unsent.shrink_to(KEPT_BYTES_MAX);
            }
        }
    }

    fn drop_read_output(&mut self) {
        let (count, mut received) = (std::mem::take(&mut self.read_len), self.channel.received());
        received.output.drain(..count);
        if self.expected.is_empty() {
            received.output.shrink_to(KEPT_BYTES_MAX);
            self.expected.shrink_to(KEPT_BYTES_MAX);
        }
        drop(received);
        self.uncredited_bytes += count;
        if self.uncredited_bytes >= REPORTED_BYTES {
            self.channel.send(&Frame::Credit(std::mem::take(&mut self.uncredited_bytes) as u64));
        }
    }

    /// Appends the next awaited reply to `reply`, and the push messages before it to `messages`. Without `reply`, stops
    /// before this reply. Fails if the session has ended without it.
    #[inline]
    pub fn read(&mut self, mut reply: Option<&mut Vec<u8>>, messages: &mut Vec<u8>) -> Poll<Result<(), ChannelEnd>> {
        let mut received = self.channel.received();
        loop {
            let bytes = &received.output[self.read_len..];
            let Some(first) = self.partial.first().or(bytes.first()) else { break };
            let expected = (*first != b'>').then(|| self.expected.front().copied().unwrap_or(Expected::Discarded));
            let into = match (expected, reply.as_deref_mut()) {
                (None, _) => Some(&mut *messages),
                (Some(Expected::Awaited), None) => return Poll::Pending,
                (Some(Expected::Awaited), reply) => reply,
                (Some(Expected::Queued), _) if *first == b'-' && self.queue_error.is_empty() => {
                    Some(&mut self.queue_error)
                }
                (Some(Expected::Discarded | Expected::Queued | Expected::Invalidating), _) => None,
            };
            let length = match self.scanner.scan(bytes) {
                Scanned::Complete(length) => length,
                Scanned::Partial(length) => {
                    self.partial.extend_from_slice(&bytes[..length]);
                    self.read_len += length;
                    break;
                }
                Scanned::Invalid => {
                    received.end = Some(ChannelEnd::Closed);
                    break;
                }
            };
            self.read_len += length;
            let start = std::mem::take(&mut self.partial);
            if let Some(into) = into {
                if into.is_empty() && !start.is_empty() {
                    *into = start
                } else {
                    into.extend_from_slice(&start)
                }
                into.extend_from_slice(&bytes[..length]);
            }
            match expected.and_then(|_| self.expected.pop_front()) {
                Some(Expected::Awaited) => {
                    self.awaited_count -= 1;
                    return Poll::Ready(Ok(()));
                }
                Some(Expected::Invalidating) => messages.extend_from_slice(INVALIDATE_ALL),
                Some(Expected::Discarded | Expected::Queued) | None => {}
            }
        }
        received.end.map_or(Poll::Pending, |end| Poll::Ready(Err(end)))
    }

    /// For the first request that the session has not run: returns how to send it again, and its new form if it has one.
    pub fn take_refusal(&mut self) -> (Resend, Vec<u8>) {
        let mut received = self.channel.received();
        let hint = Hint::decode(&std::mem::take(&mut received.state));
        (Resend { shard_id: self.shard_id, hint }, std::mem::take(&mut received.unrun))
    }
}

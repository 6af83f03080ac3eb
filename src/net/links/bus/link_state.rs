//! The state that the reading task and the writing task of a connection share: the messages that wait, and the formats
//! that the peer understands.

use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::send_queue::{Output, SendQueue};
use crate::cluster::message::{Header, Message};
use crate::cluster::node::flag;
use crate::cluster::published::{PublishedHeader, Receiver};
use crate::cluster::short_heartbeat::ShortHeartbeats;
use crate::cluster::wire::{self, InvalidMessage};
use crate::engine::cluster::bus_outbox::Batch;
use crate::types::peer::Product;

#[derive(Default)]
pub struct LinkState {
    pub queue: SendQueue,
    /// True if published messages were dropped since the connection stalled.
    pub is_dropping: bool,
    heartbeats: ShortHeartbeats,
    /// What the cluster state said about the peer when the last batch was queued.
    receiver: Option<Receiver>,
    writer: Option<Waker>,
}

impl LinkState {
    /// Decodes a received message, and learns from it what the peer understands.
    pub fn decode(&mut self, bytes: &mut Vec<u8>) -> Result<Message, InvalidMessage> {
        self.heartbeats.decode(bytes)
    }

    /// Queues a message of the cluster state. `bytes` is the encoded `message`.
    pub fn push_control(&mut self, message: &Message, bytes: &Arc<Vec<u8>>) {
        let bytes = match self.heartbeats.peer() {
            Product::Valkey => {
                let message = Message { header: self.header_for_peer(&message.header), body: message.body.clone() };
                self.heartbeats.shorten(&Arc::new(wire::encode(&message)))
            }
            _ => self.heartbeats.shorten(bytes),
        };
        self.queue.push_control(bytes);
        self.wake_writer();
    }

    /// Asks Valkey for light headers. No other peer gets this flag, because Cairn 0.4 would take this node for Valkey.
    fn header_for_peer(&self, header: &Header) -> Header {
        let flags = if self.heartbeats.peer() == Product::Valkey { flag::SHORT_HEADER } else { 0 };
        Header { node_flags: header.node_flags | flags, ..header.clone() }
    }

    pub fn set_receiver(&mut self, receiver: Receiver) {
        self.receiver = Some(receiver);
    }

    pub fn push_batch(&mut self, batch: Rc<Batch>) {
        self.queue.push_batch(batch);
        self.is_dropping = false;
        self.wake_writer();
    }

    /// Returns true if publishers must wait for this connection when its queue is long.
    pub fn is_working(&self) -> bool {
        !self.queue.is_stalled() && self.receiver.is_some_and(|receiver| !receiver.is_silent)
    }

    fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    /// Returns the bytes of the next write. `latest` is the header that this node has sent last.
    pub fn poll_output(&mut self, cx: &mut Context<'_>, latest: Option<&Header>) -> Poll<Output> {
        let header = match self.heartbeats.peer() {
            _ if !self.queue.has_published() => None,
            Product::Cairn => Some(PublishedHeader::Light),
            Product::Valkey if self.receiver.is_some_and(|receiver| receiver.knows_link) => {
                Some(PublishedHeader::Light)
            }
            _ => latest.map(|latest| PublishedHeader::full(&self.header_for_peer(latest))),
        };
        let output = self.queue.take(header.as_ref());
        self.writer = output.is_none().then(|| cx.waker().clone());
        output.map_or(Poll::Pending, Poll::Ready)
    }
}

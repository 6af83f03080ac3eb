//! Reads the messages of one connection of the cluster bus. One system call reads many messages, and published messages
//! with the light header go from the buffer directly to the subscribers.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use tokio::io::AsyncReadExt;
use tokio::net::tcp::OwnedReadHalf;

use super::link_state::LinkState;
use crate::base::memory::Gauge;
use crate::cluster::published::{self, Published};
use crate::cluster::step::PeerAddress;
use crate::cluster::wire::{self, HEADER_BYTES, InvalidMessage};
use crate::cluster::{ClusterState, Input, LinkId, NodeId};
use crate::engine::Engine;
use crate::engine::clients::mailbox::PendingWakes;
use crate::tls::Stream;

/// Size of the buffer of an idle connection.
const IDLE_BUFFER_BYTES: usize = 2 * HEADER_BYTES;
/// Size of the buffer while many messages arrive.
const BUSY_BUFFER_BYTES: usize = 64 << 10;
/// Longest message from a node that is not part of the cluster.
const STRANGER_BYTES_MAX: usize = 1 << 20;

pub struct Reader {
    pub engine: Arc<Engine>,
    pub id: LinkId,
    pub state: Rc<RefCell<LinkState>>,
    pub peer: PeerAddress,
    /// The id in the last full header.
    pub sender: Option<NodeId>,
}

impl Reader {
    /// Reads until the connection ends, or until the peer sends something that is no message.
    pub async fn run(mut self, mut socket: Stream<OwnedReadHalf>) -> io::Result<()> {
        let (mut buffer, mut gauge) = (Vec::with_capacity(IDLE_BUFFER_BYTES), Gauge::default());
        while socket.read_buf(&mut buffer).await? > 0 {
            let (received, capacity) = (buffer.len(), buffer.capacity());
            let (consumed, needed) = self.read_messages(&buffer).map_err(|_| io::ErrorKind::InvalidData)?;
            buffer.drain(..consumed);
            // The buffer grows only with the bytes that arrive. So a message with a wrong length wastes no memory.
            let wanted = match received {
                _ if received == capacity => 2 * capacity,
                _ if received < IDLE_BUFFER_BYTES => IDLE_BUFFER_BYTES,
                _ => capacity,
            };
            let wanted = wanted.min(needed.max(BUSY_BUFFER_BYTES));
            if wanted != capacity {
                buffer.shrink_to(wanted);
                gauge.set((wanted - IDLE_BUFFER_BYTES) as u64);
                buffer.reserve_exact(wanted - buffer.len());
            }
            if received == capacity {
                // The timer and the other connections must run during a burst.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Handles the complete messages in `bytes`. Returns their size, and the length of the next message if it is known.
    fn read_messages(&mut self, bytes: &[u8]) -> Result<(usize, usize), InvalidMessage> {
        let mut consumed = 0;
        while let Some(prefix) = bytes[consumed..].first_chunk() {
            let (rest, length) = (&bytes[consumed..], wire::message_len(prefix)?);
            if length > STRANGER_BYTES_MAX && !self.is_sender_known() {
                return Err(InvalidMessage::CloseLink);
            }
            let Some(message) = rest.get(..length) else { return Ok((consumed, length)) };
            if published::is_light(message) {
                // An invalid message is skipped.
                consumed += self.deliver(rest)?.max(length);
            } else {
                self.read_message(message)?;
                consumed += length;
            }
        }
        Ok((consumed, 0))
    }

    fn is_sender_known(&self) -> bool {
        let is_known = |state: &mut ClusterState| self.sender.is_some_and(|id| state.find(&id).is_some());
        self.engine.cluster.read(is_known) == Some(true)
    }

    /// Delivers the published messages at the start of `bytes` that are of the same kind. Returns their size.
    fn deliver(&self, bytes: &[u8]) -> Result<usize, InvalidMessage> {
        let sender = self.sender.ok_or(InvalidMessage::CloseLink)?;
        let Some(Published { is_sharded, .. }) = Published::read_light(bytes) else { return Ok(0) };
        let messages = Published::read_all_light(bytes).take_while(|next| next.is_sharded == is_sharded);
        let (count, size) = messages.clone().fold((0, 0), |(count, size), next| (count + 1, size + next.light_len()));
        if self.engine.cluster.read(|state| state.on_published(self.id, &sender, is_sharded, count)) == Some(true) {
            let mut wakes = PendingWakes::default();
            messages.for_each(|published| self.engine.deliver_published(&published, &mut wakes));
        }
        Ok(size)
    }

    /// Passes a message with a full header, or a short heartbeat, to the cluster state.
    fn read_message(&mut self, bytes: &[u8]) -> Result<(), InvalidMessage> {
        let mut bytes = bytes.to_vec();
        let decoded = self.state.borrow_mut().decode(&mut bytes);
        match decoded {
            Ok(message) => {
                self.sender = Some(message.header.sender);
                let (link, peer) = (self.id, self.peer.clone());
                self.engine.step_cluster(Input::Received { link, message: Box::new(message), peer });
            }
            Err(InvalidMessage::CloseLink) => return Err(InvalidMessage::CloseLink),
            Err(InvalidMessage::Ignore) => {
                self.engine.cluster.read(|state| state.count_received(wire::type_number(&bytes)));
            }
        }
        Ok(())
    }
}

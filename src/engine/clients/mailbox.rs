//! The mailbox of a connection. Other threads put messages and requests into it.
//!
//! ```text
//! sender:      lock -> append the message -> unlock -> wake the connection if the mailbox was empty
//! connection:  lock -> take all messages and requests -> unlock -> write the messages
//! ```
//! A sender may wake the connection later, at the end of its batch. So a connection that gets a hundred messages is
//! woken once. Short messages are copied into one buffer. Long messages are shared by all clients that get them.
//!
//! The reply to a blocked command has its place among the messages, see [`Mailbox::begin_reply`].
//!
//! On a busy machine, the connection's thread may run late and delay the messages. So an idle connection lets other
//! threads use its socket, see [`SocketAccess`]. Then the sender writes the messages itself. For example, it writes to
//! the subscribers before it replies to PUBLISH.
//!
//! Messages about evicted keys can be larger than these keys. If they counted for `maxmemory`, each eviction would cause
//! the next one until the connection's task runs. So a buffer with such *background messages* does not count. Bytes
//! that the socket does not accept count like any other output.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use bytes::Bytes;
use parking_lot::Mutex;

use super::ClientHandle;
use crate::base::memory::{self, Gauge};
use crate::metrics::WorkerStats;
use crate::resp::Protocol;
use crate::tls::BlockingStream;

/// Messages up to this length are copied.
const COPIED_BYTES_MAX: usize = 1024;
/// Maximum number of client sockets to which a batch writes messages directly. With more clients, the batch only wakes
/// their connections, so that all workers share the work.
const DIRECT_WRITES_MAX: usize = 16;
/// A batch with this many PUBLISH commands also only wakes the connections. Then the messages of several batches can
/// share one system call.
const BURST_PUBLISHES_MIN: usize = 16;
/// An emptied buffer keeps at most this much memory.
const KEPT_BUFFER_BYTES_MAX: usize = 4 * 1024;

/// A message for any number of clients, encoded once. It is an array in RESP2 and a push message in RESP3. Only the
/// first byte differs.
#[derive(Clone, Debug)]
pub struct Message {
    type_bytes: [u8; 2],
    rest: Bytes,
}

impl Message {
    /// Creates a message. `elements` is the number of its elements, and `write` writes them.
    pub fn new(elements: usize, write: impl FnOnce(&mut crate::resp::ReplyWriter<'_>)) -> Message {
        let mut encoded = Vec::with_capacity(128);
        let mut reply = crate::resp::ReplyWriter::new(&mut encoded, Protocol::Resp2);
        reply.array(elements);
        write(&mut reply);
        Message { type_bytes: *b"*>", rest: Bytes::from(encoded).slice(1..) }
    }

    /// Creates a message from encoded bytes that are the same in both protocols.
    pub fn raw(text: impl Into<Bytes>) -> Message {
        let text = text.into();
        let kind = text.first().copied().unwrap_or(b'+');
        Message { type_bytes: [kind; 2], rest: text.slice(text.len().min(1)..) }
    }

    fn type_byte(&self, protocol: Protocol) -> u8 {
        self.type_bytes[usize::from(protocol == Protocol::Resp3)]
    }
}

/// Messages in the order in which they must be written.
#[derive(Default)]
pub struct MessageBuffer {
    copied: Vec<u8>,
    /// Long messages, each with its insertion offset in `copied`.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
    /// The memory of `copied`, if it has background messages.
    uncounted: Option<Gauge>,
}

impl MessageBuffer {
    fn push(&mut self, type_byte: u8, rest: &Bytes) {
        self.copied.push(type_byte);
        if rest.len() <= COPIED_BYTES_MAX {
            self.copied.extend_from_slice(rest);
        } else {
            self.shared.push((self.copied.len(), rest.clone()));
            self.shared_bytes += rest.len();
        }
    }

    /// Adds a background message. Even a long one is copied, so that the gauge has its exact memory.
    fn push_background(&mut self, type_byte: u8, rest: &[u8]) {
        self.copied.reserve(1 + rest.len());
        let (gauge, bytes) =
            (self.uncounted.get_or_insert_default(), memory::size_class(self.copied.capacity()) as u64);
        if gauge.bytes() != bytes {
            gauge.set(bytes);
        }
        self.copied.push(type_byte);
        self.copied.extend_from_slice(rest);
    }

    pub fn len(&self) -> usize {
        self.copied.len() + self.shared_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns each long message with the copied bytes before it, and then the remaining copied bytes.
    pub fn parts(&self) -> impl Iterator<Item = (&[u8], Option<&Bytes>)> {
        let starts = std::iter::once(0).chain(self.shared.iter().map(|(at, _)| *at));
        let ends = self.shared.iter().map(|(at, _)| *at).chain([self.copied.len()]);
        let long = self.shared.iter().map(|(_, message)| Some(message)).chain([None]);
        starts.zip(ends).map(|(start, end)| &self.copied[start..end]).zip(long)
    }

    /// Returns the bytes in order, in several slices.
    pub fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        let pieces = self.parts().flat_map(|(copied, long)| [copied, long.map_or(&[][..], |long| &long[..])]);
        pieces.filter(|piece| !piece.is_empty())
    }

    /// Returns the messages without their first `count` bytes. Long messages stay shared.
    fn without_first(&self, mut count: usize) -> MessageBuffer {
        let mut rest = MessageBuffer::default();
        let mut rest_of = |len: usize| {
            let start = count.min(len);
            count -= start;
            start..len
        };
        for (copied, long) in self.parts() {
            rest.copied.extend_from_slice(&copied[rest_of(copied.len())]);
            if let Some(long) = long.map(|long| long.slice(rest_of(long.len()))).filter(|long| !long.is_empty()) {
                rest.shared_bytes += long.len();
                rest.shared.push((rest.copied.len(), long));
            }
        }
        rest
    }

    /// Writes as many bytes as the socket accepts now, and removes them. Returns their number.
    fn write_to(&mut self, socket: &dyn SocketWriter) -> usize {
        let mut sent = 0;
        for piece in self.chunks() {
            // An error is ignored here. The connection's task gets the error when it writes the remaining bytes.
            let count = socket.try_write(piece).unwrap_or(0);
            sent += count;
            if count < piece.len() {
                break;
            }
        }
        if sent < self.len() {
            *self = self.without_first(sent);
        } else {
            self.clear();
        }
        sent
    }

    /// Moves all messages of `other` to the end of this buffer.
    fn append(&mut self, other: &mut MessageBuffer) {
        let start = self.copied.len();
        self.copied.append(&mut other.copied);
        self.shared.extend(other.shared.drain(..).map(|(at, message)| (start + at, message)));
        self.shared_bytes += other.shared_bytes;
        other.clear();
    }

    /// Removes all messages. Keeps a small buffer for reuse, unless its memory has not counted so far.
    pub fn clear(&mut self) {
        if self.uncounted.is_some() {
            *self = MessageBuffer::default();
        }
        self.copied.clear();
        self.copied.shrink_to(KEPT_BUFFER_BYTES_MAX);
        self.shared.clear();
        self.shared_bytes = 0;
    }
}

/// A client's socket for writing. Writes do not block. The next write must begin with the same unwritten bytes.
pub trait SocketWriter: Send + Sync {
    fn try_write(&self, bytes: &[u8]) -> std::io::Result<usize>;
}

/// Says which threads may write to the client's socket.
#[derive(Default)]
enum SocketAccess {
    /// Only the connection's task.
    #[default]
    Owner,
    /// Any thread that has a message. The connection's task has nothing to send.
    Shared(Arc<dyn SocketWriter>),
    /// Another thread is writing messages. At the end, that thread wakes the connection's task if `owner_waits` is
    /// true.
    InUse { owner_waits: bool },
}

#[derive(Default)]
pub struct Mailbox {
    /// True if messages or requests have arrived. Can be checked without the lock.
    has_new: AtomicBool,
    state: Mutex<MailboxState>,
    waker: OnceLock<Waker>,
}

/// Requests from other threads to a connection.
#[derive(Debug, Default)]
pub struct ConnectionRequests {
    /// Close the connection at once, without sending the remaining output.
    pub kill: bool,
    /// Send this reply to the command on which the client is blocked. It follows the messages that came with it.
    pub reply: Option<Vec<u8>>,
    /// Run the blocked command again. One of its keys changed, and the thread that changed it could not run the
    /// command.
    pub retry_blocked: bool,
    /// End the subscriptions to shard channels that this node no longer serves.
    pub check_shard_channels: bool,
    /// Use this socket for acknowledgements, see `replication::ack_socket`.
    pub ack_socket: Option<BlockingStream>,
}

impl ConnectionRequests {
    fn is_empty(&self) -> bool {
        !self.kill
            && self.reply.is_none()
            && !self.retry_blocked
            && !self.check_shard_channels
            && self.ack_socket.is_none()
    }
}

#[derive(Default)]
struct MailboxState {
    messages: MessageBuffer,
    /// The messages that must follow the reply to a blocked command. Set until the connection takes this reply.
    after_reply: Option<MessageBuffer>,
    requests: ConnectionRequests,
    socket_access: SocketAccess,
    /// True after [`Mailbox::refuse_messages`].
    refuses_messages: bool,
}

impl Mailbox {
    /// Sets the waker of the connection's task. Called once, before the task reads the mailbox.
    pub fn set_waker(&self, waker: Waker) {
        let _ = self.waker.set(waker);
    }

    pub fn wake(&self) {
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }

    /// Adds a message. Returns true if the caller must wake the connection.
    #[inline]
    pub fn enqueue(&self, message: &Message, protocol: Protocol) -> bool {
        let mut state = self.state.lock();
        if state.refuses_messages {
            return false;
        }
        if let Some(later) = &mut state.after_reply {
            later.push(message.type_byte(protocol), &message.rest);
            return false;
        }
        state.messages.push(message.type_byte(protocol), &message.rest);
        // Only a holder of the lock clears the flag.
        !self.has_messages() && !self.has_new.swap(true, Ordering::AcqRel)
    }

    /// Like [`Mailbox::enqueue`], for a background message.
    #[cold]
    pub fn enqueue_background(&self, message: &Message, protocol: Protocol) -> bool {
        let mut state = self.state.lock();
        if state.refuses_messages {
            return false;
        }
        if let Some(later) = &mut state.after_reply {
            later.push_background(message.type_byte(protocol), &message.rest);
            return false;
        }
        state.messages.push_background(message.type_byte(protocol), &message.rest);
        !self.has_new.swap(true, Ordering::AcqRel)
    }

    /// Fixes the place of the reply to a blocked command: after the messages that have arrived, and before all later
    /// ones. The caller must then send the reply as a request, or call [`Mailbox::cancel_reply`].
    pub fn begin_reply(&self) {
        self.state.lock().after_reply.get_or_insert_default();
    }

    /// Undoes [`Mailbox::begin_reply`], because the client stays blocked.
    pub fn cancel_reply(&self) {
        let mut state = self.state.lock();
        let Some(mut later) = state.after_reply.take().filter(|later| !later.is_empty()) else { return };
        state.messages.append(&mut later);
        self.has_new.store(true, Ordering::Release);
        drop(state);
        self.wake();
    }

    /// Drops the waiting messages, and all later ones. [`ConnectionRequests`], such as `kill`, are still accepted.
    pub fn refuse_messages(&self) {
        let mut state = self.state.lock();
        (state.messages, state.refuses_messages) = (MessageBuffer::default(), true);
    }

    /// Changes the pending requests with `set` and wakes the connection.
    pub fn send_request(&self, set: impl FnOnce(&mut ConnectionRequests)) {
        set(&mut self.state.lock().requests);
        self.has_new.store(true, Ordering::Release);
        self.wake();
    }

    /// Moves all messages into `buffer`, which must be empty. Returns the pending requests. If they include a reply,
    /// the messages that follow it stay for the next call, and nobody wakes the connection for them.
    #[inline]
    pub fn receive(&self, buffer: &mut MessageBuffer) -> ConnectionRequests {
        if !self.has_messages() {
            return ConnectionRequests::default();
        }
        let mut state = self.state.lock();
        // The two buffers are swapped, so that both keep their memory.
        std::mem::swap(&mut state.messages, buffer);
        if state.requests.reply.is_some()
            && let Some(later) = state.after_reply.take()
        {
            state.messages = later;
        }
        self.has_new.store(!state.messages.is_empty(), Ordering::Release);
        std::mem::take(&mut state.requests)
    }

    /// Moves all messages into `buffer`, which must be empty. Requests stay in the mailbox, and so do the messages that
    /// follow a reply.
    pub fn receive_messages(&self, buffer: &mut MessageBuffer) {
        if !self.has_messages() {
            return;
        }
        let mut state = self.state.lock();
        std::mem::swap(&mut state.messages, buffer);
        self.has_new.store(!state.requests.is_empty(), Ordering::Release);
    }

    /// Returns true if the mailbox contains messages or requests.
    #[inline]
    pub fn has_messages(&self) -> bool {
        self.has_new.load(Ordering::Acquire)
    }

    /// Lets other threads write messages to the socket. The connection must have sent everything, and must not write
    /// before [`Mailbox::try_unshare_socket`] returns true.
    pub fn share_socket(&self, socket: Arc<dyn SocketWriter>) {
        self.state.lock().socket_access = SocketAccess::Shared(socket);
    }

    /// Ends the access of other threads to the socket. Returns false if another thread is writing. That thread wakes
    /// the connection when it is done.
    pub fn try_unshare_socket(&self) -> bool {
        let mut state = self.state.lock();
        if let SocketAccess::InUse { owner_waits } = &mut state.socket_access {
            *owner_waits = true;
            return false;
        }
        state.socket_access = SocketAccess::Owner;
        true
    }

    /// Ends the access of other threads to the socket, because the connection closes.
    pub fn unshare_socket(&self) {
        self.state.lock().socket_access = SocketAccess::Owner;
    }

    /// Writes the messages to the socket if it is shared, otherwise wakes the connection. `buffer` is only used for its
    /// memory: it must be empty, and is empty afterwards. Returns the number of bytes that were written.
    pub fn deliver(&self, buffer: &mut MessageBuffer) -> usize {
        let Some(socket) = self.take_shared_socket(buffer) else {
            self.wake();
            return 0;
        };
        // The mailbox is not locked here, because the operating system can interrupt this thread during the write.
        let sent = buffer.write_to(&*socket);
        let mut wakes_owner = !buffer.is_empty();
        let mut state = self.state.lock();
        if wakes_owner {
            buffer.append(&mut state.messages);
            std::mem::swap(&mut state.messages, buffer);
            self.has_new.store(true, Ordering::Release);
        }
        if let SocketAccess::InUse { owner_waits } = state.socket_access {
            wakes_owner |= owner_waits;
            state.socket_access = SocketAccess::Shared(socket);
        }
        drop(state);
        if wakes_owner {
            self.wake();
        }
        sent
    }

    /// Takes the messages and the socket. Returns `None` if the socket is not shared, or if there are requests. Then
    /// the connection's task must write the messages.
    fn take_shared_socket(&self, buffer: &mut MessageBuffer) -> Option<Arc<dyn SocketWriter>> {
        let mut state = self.state.lock();
        if !state.requests.is_empty() {
            return None;
        }
        match std::mem::replace(&mut state.socket_access, SocketAccess::InUse { owner_waits: false }) {
            SocketAccess::Shared(socket) => {
                std::mem::swap(&mut state.messages, buffer);
                self.has_new.store(false, Ordering::Release);
                Some(socket)
            }
            access => {
                state.socket_access = access;
                None
            }
        }
    }

    /// Returns the size of all messages in the mailbox.
    pub fn unsent_bytes(&self) -> usize {
        if !self.has_messages() {
            return 0;
        }
        let state = self.state.lock();
        state.messages.len() + state.after_reply.as_ref().map_or(0, MessageBuffer::len)
    }
}

/// Connections that have new messages and must be woken. Dropping this value wakes the connections that are still in
/// the list.
#[derive(Default)]
pub struct PendingWakes {
    clients: Vec<Arc<ClientHandle>>,
    /// An empty buffer, kept to reuse its memory.
    buffer: MessageBuffer,
    is_background: bool,
    /// Number of PUBLISH commands with short messages since the last delivery.
    publish_count: usize,
}

impl PendingWakes {
    /// Returns an empty list that sends background messages.
    pub fn for_background() -> PendingWakes {
        PendingWakes { clients: Vec::new(), buffer: MessageBuffer::default(), is_background: true, publish_count: 0 }
    }

    pub fn count_publish(&mut self, payload: &[u8]) {
        self.publish_count += usize::from(payload.len() <= COPIED_BYTES_MAX);
    }

    /// Puts a message into the mailbox of a client. The client is woken later, if needed.
    #[inline]
    pub fn send(&mut self, client: &Arc<ClientHandle>, message: &Message) {
        let must_wake = if self.is_background { client.enqueue_background(message) } else { client.enqueue(message) };
        if must_wake {
            self.clients.push(client.clone());
        }
    }

    /// Wakes the connections whose messages are still in the mailbox.
    #[inline]
    pub fn wake_all(&mut self) {
        self.clients.drain(..).filter(|client| client.has_messages()).for_each(|client| client.wake());
    }

    /// Like [`PendingWakes::wake_all`], but writes the messages to sockets that are shared. The caller must not hold
    /// slots or other locks, because this can take some time.
    #[inline]
    pub fn deliver(&mut self, stats: &WorkerStats) {
        let is_burst = std::mem::take(&mut self.publish_count) >= BURST_PUBLISHES_MIN;
        if self.clients.is_empty() || self.clients.len() > DIRECT_WRITES_MAX || is_burst {
            return self.wake_all();
        }
        for client in self.clients.drain(..).filter(|client| client.has_messages()) {
            let sent = client.deliver(&mut self.buffer) as u64;
            stats.net_output_bytes.add(sent);
            stats.writes_processed.add(u64::from(sent > 0));
        }
    }
}

impl Drop for PendingWakes {
    fn drop(&mut self) {
        self.wake_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(buffer: &MessageBuffer) -> String {
        String::from_utf8(buffer.chunks().collect::<Vec<_>>().concat()).unwrap()
    }

    #[test]
    fn short_and_long_messages_keep_their_order() {
        let mailbox = Mailbox::default();
        let long = "x".repeat(COPIED_BYTES_MAX + 1);
        let message = |text: &str| Message::new(1, |reply| reply.bulk(text.as_bytes()));
        let mut expected = String::new();
        for (number, word) in ["a", &long, &long, "b", "", &long].into_iter().enumerate() {
            let protocol = if number % 2 == 0 { Protocol::Resp2 } else { Protocol::Resp3 };
            assert_eq!(mailbox.enqueue(&message(word), protocol), number == 0, "only the first message needs a wake");
            expected += &format!("{}1\r\n${}\r\n{word}\r\n", if number % 2 == 0 { '*' } else { '>' }, word.len());
        }
        assert_eq!(mailbox.unsent_bytes(), expected.len());
        let mut buffer = MessageBuffer::default();
        assert!(!mailbox.receive(&mut buffer).kill);
        assert_eq!((text(&buffer), buffer.len()), (expected.clone(), expected.len()));
        for count in 0..=expected.len() {
            let rest = buffer.without_first(count);
            assert_eq!((text(&rest).as_str(), rest.len()), (&expected[count..], expected.len() - count));
        }
        buffer.clear();
        mailbox.send_request(|requests| requests.kill = true);
        mailbox.receive_messages(&mut buffer);
        assert!(mailbox.receive(&mut buffer).kill && buffer.is_empty());
        assert!(mailbox.enqueue(&message("c"), Protocol::Resp2), "the mailbox was empty");
        mailbox.receive_messages(&mut buffer);
        assert!(!buffer.is_empty() && !mailbox.has_messages());
        buffer.clear();
        assert!(mailbox.enqueue(&message("d"), Protocol::Resp2), "the mailbox was empty again");
    }

    #[test]
    fn a_reply_keeps_its_place_among_the_messages() {
        let mailbox = Mailbox::default();
        let enqueue = |text: &'static str| mailbox.enqueue(&Message::raw(text), Protocol::Resp3);
        let receive = || {
            let mut buffer = MessageBuffer::default();
            let reply = mailbox.receive(&mut buffer).reply.unwrap_or_default();
            text(&buffer) + str::from_utf8(&reply).unwrap()
        };
        enqueue("a");
        mailbox.begin_reply();
        enqueue("b");
        assert_eq!(receive(), "a");
        mailbox.cancel_reply();
        mailbox.begin_reply();
        enqueue("c");
        mailbox.send_request(|requests| requests.reply = Some(b"reply".to_vec()));
        enqueue("d");
        assert_eq!(mailbox.unsent_bytes(), 3);
        assert_eq!([receive(), receive(), receive()], ["breply", "cd", ""]);
    }

    /// A socket that accepts `capacity` more bytes.
    #[derive(Default)]
    struct LimitedSocket {
        capacity: std::sync::atomic::AtomicUsize,
        written: Mutex<Vec<u8>>,
    }

    impl SocketWriter for LimitedSocket {
        fn try_write(&self, bytes: &[u8]) -> std::io::Result<usize> {
            let count = bytes.len().min(self.capacity.load(Ordering::Relaxed));
            self.capacity.fetch_sub(count, Ordering::Relaxed);
            self.written.lock().extend_from_slice(&bytes[..count]);
            if count > 0 { Ok(count) } else { Err(std::io::ErrorKind::WouldBlock.into()) }
        }
    }

    #[test]
    fn senders_write_to_a_shared_socket() {
        let (mailbox, socket, mut buffer) =
            (Mailbox::default(), Arc::new(LimitedSocket::default()), MessageBuffer::default());
        let long = format!("+{}\r\n", "x".repeat(COPIED_BYTES_MAX));
        let enqueue = |text: &str| mailbox.enqueue(&Message::raw(text.to_owned()), Protocol::Resp3);
        enqueue("+a\r\n");
        assert_eq!(mailbox.deliver(&mut buffer), 0, "the connection must write");
        mailbox.share_socket(socket.clone());
        socket.capacity.store(10, Ordering::Relaxed);
        enqueue(&long);
        assert_eq!((mailbox.deliver(&mut buffer), buffer.len()), (10, 0));
        enqueue("+b\r\n");
        enqueue(&long);
        assert!(mailbox.try_unshare_socket());
        mailbox.receive(&mut buffer);
        let taken = String::from_utf8(std::mem::take(&mut *socket.written.lock())).unwrap();
        assert_eq!(taken + &text(&buffer), format!("+a\r\n{long}+b\r\n{long}"));
        buffer.clear();
        enqueue("+c\r\n");
        assert_eq!(mailbox.deliver(&mut buffer), 0, "the socket is no longer shared");
        mailbox.share_socket(socket.clone());
        mailbox.send_request(|requests| requests.reply = Some(Vec::new()));
        assert_eq!(mailbox.deliver(&mut buffer), 0, "the connection must write the reply");
        mailbox.unshare_socket();
        assert_eq!(Arc::strong_count(&socket), 1);
    }

    #[test]
    fn background_messages_count_only_if_the_socket_refuses_them() {
        let (mailbox, socket, mut buffer) =
            (Mailbox::default(), Arc::new(LimitedSocket::default()), MessageBuffer::default());
        let uncounted_bytes = |buffer: &MessageBuffer| buffer.uncounted.as_ref().map_or(0, Gauge::bytes);
        let enqueue = || mailbox.enqueue_background(&Message::raw("x".repeat(5000)), Protocol::Resp3);
        let before = memory::thread_bytes();
        assert!(enqueue() && !enqueue());
        mailbox.receive(&mut buffer);
        assert_eq!((buffer.len(), uncounted_bytes(&buffer) as i64), (10_000, memory::thread_bytes() - before));
        buffer.clear();
        assert_eq!((uncounted_bytes(&buffer), memory::thread_bytes()), (0, before));
        enqueue();
        mailbox.share_socket(socket);
        assert_eq!((mailbox.deliver(&mut buffer), uncounted_bytes(&buffer)), (0, 0));
        mailbox.receive(&mut buffer);
        assert_eq!((buffer.len(), uncounted_bytes(&buffer)), (5000, 0));
    }

    #[test]
    fn raw_messages() {
        let mailbox = Mailbox::default();
        mailbox.enqueue(&Message::raw("+abc\r\n"), Protocol::Resp3);
        let mut buffer = MessageBuffer::default();
        mailbox.receive(&mut buffer);
        assert_eq!(text(&buffer), "+abc\r\n");
    }
}

//! The side of the primary: gives each channel of a link its own connection.
//!
//! The link and its connections run on one worker. But other threads write to the socket of a replica, so the state has
//! locks. The lock of a channel is taken before the lock of the output.

use std::collections::{HashMap, VecDeque};
use std::io::{self, Read};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::WINDOW_BYTES;
use super::frame::{Frame, InvalidFrame, Opening, Progress, SessionStatus};
use crate::base::clock;
use crate::engine::Worker;
use crate::engine::clients::mailbox::SocketWriter;
use crate::engine::clients::{ClientHandle, Peer, flag};
use crate::net::listener::{self, MAX_CLIENTS_ERROR};
use crate::net::worker;

/// An idle channel keeps a buffer of this size.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// The frames that the link has not taken yet.
#[derive(Default)]
struct LinkOutput {
    bytes: Vec<u8>,
    waker: Option<Waker>,
}

impl LinkOutput {
    fn push(&mut self, channel: u64, frame: &Frame<'_>) {
        frame.write(channel, &mut self.bytes);
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

pub(in crate::net) struct IncomingLink {
    output: Arc<Mutex<LinkOutput>>,
    channels: HashMap<u64, Arc<RemoteSocket>, foldhash::fast::FixedState>,
    /// The value of `clock::steady_ms` at the last input.
    pub heard_ms: u64,
}

impl IncomingLink {
    pub fn new() -> IncomingLink {
        IncomingLink { output: Arc::default(), channels: HashMap::default(), heard_ms: clock::steady_ms() }
    }

    /// Exchanges the empty `buffer` for the frames that must be sent. The next frame wakes `waker`.
    pub fn take_output(&self, buffer: &mut Vec<u8>, waker: Option<&Waker>) {
        let mut output = self.output.lock();
        std::mem::swap(&mut output.bytes, buffer);
        if output.waker.is_none() {
            output.waker = waker.cloned();
        }
    }

    /// Handles the complete frames in `input`, and removes them.
    pub fn receive(&mut self, input: &mut Vec<u8>, worker: &Worker) -> Result<(), InvalidFrame> {
        self.heard_ms = clock::steady_ms();
        let mut rest = &input[..];
        while let Some((id, frame)) = Frame::read(&mut rest)? {
            match (frame, self.channels.get(&id)) {
                (Frame::Ping, _) => self.output.lock().push(id, &Frame::Ping),
                (Frame::Open(opening), None) => self.open(id, &opening, worker),
                (Frame::Data(bytes), Some(channel)) => channel.receive(bytes)?,
                (Frame::EndOfInput, Some(channel)) => channel.change(|state| state.has_ended = true),
                (Frame::Credit(bytes), Some(channel)) => {
                    channel.change(|state| state.credit_bytes = state.credit_bytes.saturating_add(bytes as usize));
                }
                (Frame::Close, Some(channel)) => {
                    channel.reset();
                    self.channels.remove(&id);
                }
                (Frame::Open(_) | Frame::Progress(_), _) | (_, None) => return Err(InvalidFrame),
            }
        }
        input.drain(..input.len() - rest.len());
        Ok(())
    }

    fn open(&mut self, id: u64, opening: &Opening<'_>, worker: &Worker) {
        let state = Mutex::new(ChannelState { credit_bytes: WINDOW_BYTES, ..ChannelState::default() });
        let (socket, engine) = (Arc::new(RemoteSocket { id, output: self.output.clone(), state }), &worker.engine);
        self.channels.insert(id, socket.clone());
        // A routed client counts only on its own node.
        let is_shard_session = opening.routed_id != 0;
        if !is_shard_session && !listener::reserve_client(engine, None) {
            socket.send(&Frame::Data(MAX_CLIENTS_ERROR));
            return socket.close();
        }
        engine.statistics.totals.connections_received.add(u64::from(!is_shard_session));
        let peer = Peer::Tcp { peer: opening.peer, local: opening.local };
        let mut handle = ClientHandle::new(engine.clients.next_id(), peer, -1, worker.index, self.heard_ms);
        handle.set_flag(flag::STANDALONE | if opening.has_tls { flag::TLS } else { 0 }, true);
        if is_shard_session {
            handle.shown_id = opening.routed_id;
            handle.set_flag(flag::SHARD_SESSION, true);
        }
        let handle = Arc::new(handle);
        engine.clients.add(handle.clone());
        worker::spawn_remote(socket, handle, opening);
    }
}

impl Drop for IncomingLink {
    fn drop(&mut self) {
        self.channels.values().for_each(|channel| channel.reset());
    }
}

#[derive(Default)]
struct ChannelState {
    input: VecDeque<u8>,
    /// Number of bytes that have left `input`.
    read_bytes: u64,
    written_bytes: u64,
    /// Number of bytes that the connection may write now.
    credit_bytes: usize,
    /// True if no more input arrives.
    has_ended: bool,
    /// True if no output arrives any more.
    is_reset: bool,
    waker: Option<Waker>,
}

impl ChannelState {
    fn wait<T>(&mut self, cx: &Context<'_>) -> Poll<T> {
        self.waker.get_or_insert_with(|| cx.waker().clone());
        Poll::Pending
    }
}

/// One channel, as the socket of a connection.
pub struct RemoteSocket {
    id: u64,
    output: Arc<Mutex<LinkOutput>>,
    state: Mutex<ChannelState>,
}

impl RemoteSocket {
    fn change(&self, change: impl FnOnce(&mut ChannelState)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.waker.take().into_iter().for_each(Waker::wake);
    }

    fn receive(&self, bytes: &[u8]) -> Result<(), InvalidFrame> {
        let mut waiting_bytes = 0;
        self.change(|state| {
            state.input.extend(bytes);
            waiting_bytes = state.input.len();
        });
        if waiting_bytes <= WINDOW_BYTES { Ok(()) } else { Err(InvalidFrame) }
    }

    /// Afterwards each write fails. Reads return the bytes that have arrived, and then the end of the input.
    pub fn reset(&self) {
        self.change(|state| (state.has_ended, state.is_reset) = (true, true));
    }

    pub fn has_input_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    pub fn announce_kill(&self) {
        let (status, last_write) = (SessionStatus::Killed, (&[][..], 0));
        self.send(&Frame::Progress(Progress {
            read_bytes: 0,
            run_bytes: 0,
            status,
            last_write,
            state: &[],
            unrun: &[],
        }));
    }

    pub fn close(&self) {
        self.send(&Frame::Close);
        self.reset();
    }

    pub fn send(&self, frame: &Frame<'_>) {
        self.output.lock().push(self.id, frame);
    }

    /// Returns how many bytes the connection has read, and how many it has written.
    pub fn totals(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.read_bytes, state.written_bytes)
    }

    /// Gives at most `limit` bytes to `take`, and returns their number.
    pub fn poll_read(&self, cx: &Context<'_>, limit: usize, take: impl FnOnce(&[u8])) -> Poll<usize> {
        let mut state = self.state.lock();
        if state.input.is_empty() && !state.has_ended {
            return state.wait(cx);
        }
        let bytes = state.input.as_slices().0;
        let count = bytes.len().min(limit);
        take(&bytes[..count]);
        state.input.drain(..count);
        state.read_bytes += count as u64;
        if state.input.is_empty() {
            // This also moves the start to the front, so that the next bytes are in one piece.
            state.input.clear();
            state.input.shrink_to(KEPT_BYTES_MAX);
        }
        Poll::Ready(count)
    }

    pub fn read_now(&self, into: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.input.is_empty() && !state.has_ended {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        state.input.read(into).inspect(|count| state.read_bytes += *count as u64)
    }

    pub fn poll_write_ready(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.credit_bytes > 0 || state.is_reset { Poll::Ready(()) } else { state.wait(cx) }
    }
}

impl SocketWriter for RemoteSocket {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.is_reset {
            return Err(io::ErrorKind::BrokenPipe.into());
        } else if state.credit_bytes == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = bytes.len().min(state.credit_bytes).min(WINDOW_BYTES);
        state.credit_bytes -= count;
        state.written_bytes += count as u64;
        self.send(&Frame::Data(&bytes[..count]));
        Ok(count)
    }
}

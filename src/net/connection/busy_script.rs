//! Serves connections while a busy script runs on their worker. A script is busy after `busy-reply-threshold`.
//!
//! The script runs while the task of one connection is polled, so the runtime cannot poll the other tasks. Instead, the
//! script interrupts itself about once per millisecond and serves the other connections of the thread. This code reads
//! and writes their sockets directly, without the runtime. It uses an executor that runs only the commands that are
//! allowed during a busy script. All of this happens on the thread of the worker, so the tasks of the connections
//! cannot run at the same time. After the script, the runtime polls the connections as before.

use std::task::Waker;

use super::run::parse_limits;
use super::{Connection, RequestDelay};
use crate::engine::clients::flag;
use crate::engine::clients::mailbox::MessageBuffer;
use crate::engine::clients::session::CloseMode;
use crate::execution::{Executor, RequestBatch};
use crate::resp::ReplyWriter;
use crate::resp::parser::{self, Parsed, PartialRequest};

/// Maximum number of bytes that are read from a socket at once.
const READ_BYTES: usize = 16 * 1024;

impl Connection {
    /// Reads from the socket once, runs the complete requests and sends as many replies as the socket accepts.
    pub fn serve_during_script(&mut self, executor: &mut Executor) {
        if self.session.handle.has_flag(flag::FORWARDED)
            || self.awaits_shards()
            || self.serve_link_during_script(executor)
        {
            return;
        }
        self.route_new_client(&executor.worker.engine);
        // If another thread is writing to the socket, try again at the next interruption of the script.
        if self.try_unshare_socket() {
            self.write_deferred();
            self.read_and_reply(executor);
            self.report_progress();
            self.share_socket();
        }
    }

    fn read_and_reply(&mut self, executor: &mut Executor) {
        if self.held.is_some() {
            let Ok((mut bytes, attachments)) = self.release_replies(&executor.worker, Waker::noop()) else { return };
            self.unsent.take_output(&mut bytes, attachments, 0);
            if self.write_unsent().is_err() {
                self.on_write_error();
            }
            self.handle.wake();
        }
        // End a wait for slots, disk space or the barrier, so that the request gets its error now.
        let must_retry =
            matches!(self.delay, Some(RequestDelay::Slots(_) | RequestDelay::Throttle(_) | RequestDelay::Barrier(_)));
        if must_retry {
            self.delay = None;
            self.handle.set_flag(flag::BLOCKED, false);
        }
        let is_waiting = self.delay.is_some() || self.session.blocked_on.is_some();
        // Commands from the primary or from the source of a move must run in their order. They cannot run now, so they wait.
        if is_waiting || self.must_stop_running() || self.session.must_obey() {
            return;
        }
        let mut buffer = [0; READ_BYTES];
        let read = self.socket.read_now(&mut buffer);
        // If the client has closed its side, the next poll closes the connection. But remove a replica now, because the
        // script can see the list of replicas.
        if let Ok(0) = read
            && let Some(sender) = self.replica_sender.take()
        {
            sender.close(&executor.worker.engine);
            self.session.close_mode = CloseMode::CloseAfterReply;
            self.handle.wake();
        }
        let count = read.unwrap_or(0);
        let has_deferred_requests = std::mem::take(&mut self.has_deferred_requests);
        if count == 0 && !must_retry && !has_deferred_requests {
            return;
        }
        if count > 0 {
            self.count_input(&executor.worker, count);
        }
        self.input.extend_from_slice(&buffer[..count]);
        // Another thread may have written the start of a message. Send the rest of this message before the replies.
        let mut messages = MessageBuffer::default();
        self.handle.receive_messages(&mut messages);
        messages.chunks().for_each(|chunk| self.queue_output(chunk, &executor.worker));
        let mut output = Vec::new();
        self.run_during_script(executor, &mut output);
        self.hold_if_needed(&executor.worker, false);
        self.queue_output(&output, &executor.worker);
        if self.write_unsent().is_err() {
            self.on_write_error();
        }
        // The next poll sends the remaining replies, and closes the connection if necessary.
        self.handle.wake();
    }

    fn run_during_script(&mut self, executor: &mut Executor, output: &mut Vec<u8>) {
        let input = std::mem::take(&mut self.input);
        let mut consumed = 0;
        self.needed = 0;
        while consumed < input.len()
            && self.session.close_mode == CloseMode::KeepOpen
            && self.session.blocked_on.is_none()
        {
            let mut arguments: Vec<&[u8]> = Vec::new();
            let limits = parse_limits(&self.session, executor);
            let inline;
            let length = match parser::parse(&input[consumed..], limits, &mut arguments) {
                Parsed::Complete { consumed } => consumed,
                Parsed::Inline { consumed, arguments: words } => {
                    inline = words;
                    arguments = inline.iter().map(Vec::as_slice).collect();
                    consumed
                }
                Parsed::Incomplete { needed, .. } => {
                    self.needed = needed;
                    break;
                }
                Parsed::Malformed(error) => {
                    let text = [b"ERR Protocol error: ", &error.text()[..]].concat();
                    ReplyWriter::new(output, self.session.protocol).error_bytes(&text);
                    self.session.close_mode = CloseMode::CloseAfterReply;
                    break;
                }
            };
            let batch = RequestBatch { arguments: &arguments, request_ends: &[arguments.len()], raw: None };
            if executor.run(&mut self.session, &batch, output).completed == 0 {
                break;
            }
            consumed += length;
        }
        if consumed > 0 {
            self.partial_request = PartialRequest::default();
        }
        self.input = input;
        self.input.drain(..consumed);
        self.delayed_input = None;
    }
}

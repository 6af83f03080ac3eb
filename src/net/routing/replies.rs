//! Collects the replies of the shards, and delivers them in the order of the requests.

use std::task::Poll;

use super::merge::{self, Answer};
use super::plan::Call;
use super::transactions::Request;
use super::{Client, Hint, Part, PartState, Pending, Router, merge_info};
use crate::base::clock;
use crate::base::slot_set::SlotSet;
use crate::engine::clients::{MONITOR_PUSH, flag};
use crate::execution::spec::{BLOCKING, RUNS_QUEUE};
use crate::execution::spread::{self, Merge, Spread};
use crate::net::forwarding::ChannelEnd;
use crate::resp::parser::{self, RequestLimits};
use crate::resp::{Protocol, ReplyWriter, raw_reply};

/// The connection sends its output when it has this size.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// After this many attempts to cover all slots, INFO leaves out the keyspace.
const INFO_REPEATS_MAX: u8 = 20;
/// An idle router keeps room for this many requests.
const KEPT_PENDING_MAX: usize = 32;

/// A request may have run, but has no reply. So the connection must close.
pub struct ResultUnknown;

impl Router {
    /// Appends the next replies and messages to `output`, and removes their requests from `input`.
    pub fn deliver(
        &mut self,
        client: &mut Client<'_>,
        input: &mut Vec<u8>,
        output: &mut Vec<u8>,
    ) -> Result<(), ResultUnknown> {
        while output.len() < OUTPUT_BYTES_MAX && !self.pending.is_empty() {
            let start = output.len();
            if self.read_only_reply(output) || self.answer_first(client, input, output)? {
                self.finish_first(client, input, output, start);
            } else {
                break;
            }
        }
        if self.pending.is_empty() {
            self.is_recovering = false;
            self.pending.shrink_to(KEPT_PENDING_MAX);
        }
        if 2 * self.input_start >= input.len() {
            self.remove_answered(input);
        }
        self.read_idle_routes(client);
        let has_replies = |first: &Pending| first.parts.iter().any(|part| !part.replies.is_empty());
        let is_running = self.transaction.as_ref().is_some_and(|transaction| !transaction.is_waiting_for_data());
        if !self.messages.is_empty()
            && !self.is_recovering
            && !is_running
            && !self.pending.front().is_some_and(has_replies)
        {
            self.deliver_messages(client, output);
        }
        Ok(())
    }

    /// The usual case. Returns true if the first request has one part, and its reply is now in `output`.
    #[inline]
    fn read_only_reply(&mut self, output: &mut Vec<u8>) -> bool {
        let first = &self.pending[0];
        let ([Part { state: PartState::Sent(node), .. }], false) = (&first.parts[..], first.is_merged) else {
            return false;
        };
        let route = self.routes[usize::from(*node)].as_mut().expect("a route with requests stays");
        route.read(Some(output), &mut self.messages) == Poll::Ready(Ok(()))
    }

    /// Returns true if the reply to the first request is now in `output`.
    fn answer_first(
        &mut self,
        client: &mut Client<'_>,
        input: &mut Vec<u8>,
        output: &mut Vec<u8>,
    ) -> Result<bool, ResultUnknown> {
        if let Some(mut transaction) = self.transaction.take() {
            let (first, mut args) = (&self.pending[0], Vec::new());
            parse_again(&input[self.input_start..][..first.len], &mut args);
            let is_done =
                self.coordinate(client, &mut transaction, Request { command: first.command, args: &args }, output);
            self.transaction = Some(transaction).filter(|_| !matches!(is_done, Ok(true)));
            return is_done;
        } else if !self.collect(0, input) {
            return Ok(false);
        }
        let first = &mut self.pending[0];
        if first.len == 0 {
            return Ok(true);
        } else if first.parts.iter().all(|part| matches!(part.state, PartState::Answered | PartState::Dropped)) {
            let request = &input[self.input_start..][..first.len];
            let reply = &mut ReplyWriter::new(output, client.session.protocol);
            if !first.parts.is_empty() && write_reply(first, request, self.topology.primaries().len(), reply) {
                return Ok(true);
            }
            first.parts.clear();
        }
        self.is_recovering = true;
        if !(1..self.pending.len()).all(|at| self.collect(at, input)) {
            return Ok(false);
        }
        // A repeated read could see a later write.
        if self.pending.iter().flat_map(|pending| &pending.parts).any(|part| matches!(part.state, PartState::Lost)) {
            return Err(ResultUnknown);
        }
        self.read_idle_routes(client);
        self.follow_topology(client);
        self.repeat_first(client, input);
        Ok(false)
    }

    /// Reads the replies of a pending request. Returns true if it waits for no further reply.
    fn collect(&mut self, at: usize, input: &mut Vec<u8>) -> bool {
        let (pending, mut is_complete) = (&mut self.pending[at], true);
        for part in &mut pending.parts {
            let PartState::Sent(node) = part.state else { continue };
            let route = self.routes[usize::from(node)].as_mut().expect("a route with requests stays");
            let outcome = loop {
                match route.read(Some(&mut part.replies), &mut self.messages) {
                    Poll::Ready(Ok(())) if part.missing_replies > 1 => part.missing_replies -= 1,
                    outcome => break outcome,
                }
            };
            let may_run_twice = pending.command.may_run_twice() || pending.command.spread == Spread::Listens;
            part.state = match outcome {
                Poll::Ready(Ok(())) => PartState::Answered,
                Poll::Pending if !(part.is_optional && route.is_unresponsive()) => {
                    is_complete = false;
                    // A later part can use the same route.
                    if pending.repeats > 0 { break } else { continue }
                }
                _ if part.is_optional => PartState::Dropped,
                Poll::Ready(Err(end)) if end == ChannelEnd::Left || end == ChannelEnd::Lost && may_run_twice => {
                    let (resend, new_form) = route.take_refusal();
                    if !new_form.is_empty() {
                        // A blocked command is the last pending request.
                        let start = self.input_end - std::mem::replace(&mut pending.len, new_form.len());
                        input.splice(start..std::mem::replace(&mut self.input_end, start + pending.len), new_form);
                    }
                    PartState::Unsent(Box::new(resend))
                }
                Poll::Ready(Err(_)) | Poll::Pending => PartState::Lost,
            };
            if !matches!(part.state, PartState::Answered) {
                route.abandon(part.missing_replies);
                part.replies = Vec::new();
            }
        }
        is_complete
    }

    /// Sends the first request again, unless it must wait. No other request is on its way.
    fn repeat_first(&mut self, client: &mut Client<'_>, input: &[u8]) {
        let mut first = self.pending.pop_front().expect("a request is pending");
        // The first repeat needs no pause. Later ones give the cluster time to agree.
        let is_due = first.repeats == 0 || self.stall.is_none_or(|stall| stall.retry_ms <= clock::steady_ms());
        if first.command.has(RUNS_QUEUE) && client.session.has_lost_watch {
            let mut part = Part::default();
            ReplyWriter::new(&mut part.replies, client.session.protocol).null_array();
            first.parts = smallvec::smallvec![part];
            client.waker.wake_by_ref();
        } else if is_due {
            let (bytes, mut args) = (&input[self.input_start..][..first.len], Vec::new());
            parse_again(bytes, &mut args);
            let call = Call { command: first.command, args: &args, bytes };
            first.repeats = first.repeats.saturating_add(1);
            let is_sent = if first.is_merged && !first.parts.is_empty() {
                self.send_rest(client, call, &mut first)
            } else {
                let refused = first.parts.pop();
                let resend = refused
                    .as_ref()
                    .and_then(|part| if let PartState::Unsent(it) = &part.state { Some(&**it) } else { None });
                let is_sent = self.send_whole(client, call, &mut first, resend);
                first.parts.extend(refused.filter(|_| !is_sent).map(|part| forget_next_node(part, first.repeats)));
                is_sent
            };
            self.note_stall();
            self.is_stalled = !is_sent;
            if is_sent && first.parts.iter().all(|part| !matches!(part.state, PartState::Sent(_))) {
                client.waker.wake_by_ref();
            }
        } else {
            self.note_stall();
        }
        // The request may have begun a fence.
        self.pending.insert(self.pending.iter().take_while(|pending| pending.len == 0).count(), first);
    }

    /// Removes the first request, whose reply begins at `start`.
    #[inline]
    fn finish_first(&mut self, client: &mut Client<'_>, input: &[u8], output: &mut Vec<u8>, start: usize) {
        let first = self.pending.pop_front().expect("a request is pending");
        if first.command.has(RUNS_QUEUE) {
            self.explain_abort(&first, output, start);
        }
        if first.is_alone && first.len > 0 {
            self.follow_reply(client, &first, &input[self.input_start..][..first.len], &output[start..]);
        }
        if first.is_silent {
            output.truncate(start);
        }
        self.input_start += first.len;
        self.stall = None;
    }

    /// If a shard has refused to queue a command, adds its reason to the reply of EXEC, which begins at `start`.
    fn explain_abort(&mut self, exec: &Pending, output: &mut Vec<u8>, start: usize) {
        let [Part { state: PartState::Sent(node), .. }] = exec.parts[..] else { return };
        let route = self.routes[usize::from(node)].as_mut().expect("a route with requests stays");
        if let [b'-', reason @ ..] = &std::mem::take(&mut route.queue_error)[..] {
            output.splice(start.., [b"-EXECABORT Transaction discarded because of: ", reason].concat());
        }
    }

    /// Changes the session as the request has changed a shard session.
    fn follow_reply(&mut self, client: &mut Client<'_>, pending: &Pending, request: &[u8], reply: &[u8]) {
        let (engine, session, command) = (&client.executor.worker.engine, &mut *client.session, pending.command);
        if command.has(BLOCKING) {
            session.handle.set_flag(flag::BLOCKED, false);
        } else if command.has(RUNS_QUEUE) {
            if raw_reply::items(reply).next().is_some() {
                session.select(spread::database_after_queue(&engine.keyspace, session));
            }
            if let [Part { state: PartState::Sent(node), .. }] = pending.parts[..] {
                self.routes[usize::from(node)].iter_mut().for_each(|route| route.is_watching = false);
            }
            session.take_transaction();
            session.unwatch(engine, |_, _| false);
        } else if command.spread == Spread::Watch {
            let (placement, mut args) = (engine.keyspace.placement(session.db), Vec::new());
            parse_again(request, &mut args);
            let slots = args[1..].iter().map(|key| placement.slot(key)).filter(|_| !raw_reply::is_error(reply));
            self.watches.extend(slots.filter_map(|slot| Some((slot, self.topology.owner_node(slot)?.id))));
            self.watches.sort_unstable();
            self.watches.dedup();
            session.has_remote_watch = !self.watches.is_empty();
            // The node that watches a key may not be its owner.
            session.has_lost_watch |= pending.repeats > 0;
        }
        let tracking = session.tracking.as_mut().filter(|_| command.spread != Spread::Listens);
        let had_override = tracking.is_some_and(|tracking| std::mem::take(&mut tracking.has_caching_override));
        if had_override || command.has(RUNS_QUEUE) {
            self.capture_session(session);
        }
    }

    /// Takes the messages that no reply hides, and removes the routes that have ended.
    #[inline]
    pub(super) fn read_idle_routes(&mut self, client: &mut Client<'_>) {
        for node in 0..self.routes.len() {
            let Some(route) = &mut self.routes[node] else { continue };
            if route.take_publication() {
                self.publisher = Some(route.node_id);
            }
            if let Poll::Ready(end) = route.read(None, &mut self.messages)
                && route.awaited_count() == 0
            {
                // A limit that has ended a shard session applies to its client.
                if end == Err(ChannelEnd::Killed) {
                    client.session.handle.kill();
                }
                let route = self.routes[node].take().expect("it was just read");
                self.forget_route(client.session, *route);
                // A client that listens needs the next session at once.
                client.waker.wake_by_ref();
            }
        }
    }

    #[cold]
    pub(super) fn deliver_messages(&mut self, client: &mut Client<'_>, output: &mut Vec<u8>) {
        let (engine, session) = (&client.executor.worker.engine, &*client.session);
        for message in raw_reply::replies(&std::mem::take(&mut self.messages)) {
            match (message.strip_prefix(MONITOR_PUSH), &session.tracking) {
                (Some(line), _) if session.is_monitor => output.extend_from_slice(line),
                (None, Some(tracking)) if tracking.options.redirect != 0 => {
                    let names = raw_reply::items(message).nth(1).filter(|names| names.starts_with(b"*"));
                    let keys: Option<Vec<_>> =
                        names.map(|names| raw_reply::items(names).filter_map(raw_reply::text).collect());
                    engine.tracking.pass_on(&engine.clients, &session.handle, keys.as_deref());
                }
                (None, Some(_)) if session.protocol == Protocol::Resp3 => output.extend_from_slice(message),
                _ => {}
            }
        }
    }
}

/// After some attempts to reach the node that a shard has named, the topology decides again.
fn forget_next_node(mut part: Part, repeats: u8) -> Part {
    const ATTEMPTS_MAX: u8 = 30;
    if let PartState::Unsent(resend) = &mut part.state
        && repeats > ATTEMPTS_MAX
    {
        resend.hint = Hint::None;
    }
    part
}

fn parse_again<'a>(request: &'a [u8], args: &mut Vec<&'a [u8]>) {
    parser::parse(request, RequestLimits { bulk_bytes_max: i64::MAX, authenticated: true }, args);
}

/// Writes the reply to a request whose parts have their replies. Returns false if the request must run again, because
/// slots have moved meanwhile.
fn write_reply(pending: &Pending, request: &[u8], primary_count: usize, reply: &mut ReplyWriter<'_>) -> bool {
    let (spread, mut covered, mut is_covered) = (pending.command.spread, None::<Box<SlotSet>>, true);
    let mut answers = Vec::with_capacity(pending.parts.len());
    for part in pending.parts.iter().filter(|part| matches!(part.state, PartState::Answered)) {
        let mut own = &part.replies[..];
        if part.is_primary && matches!(spread, Spread::Keyspace(_) | Spread::Info) {
            let [before, between, after] = raw_reply::replies(own).collect::<Vec<_>>()[..] else { return false };
            let slots = raw_reply::text(before).and_then(|bytes| bytes.try_into().ok()).map(SlotSet::from_bytes);
            let (slots, covered) = (slots.unwrap_or_default(), covered.get_or_insert_default());
            is_covered &= before == after && !slots.intersects(covered);
            (**covered, own) = (covered.union(&slots), between);
        }
        answers.push(Answer { reply: own, keys: &part.keys, is_primary: part.is_primary });
    }
    is_covered &= covered.is_some_and(|covered| *covered == SlotSet::all());
    if matches!(spread, Spread::Nodes(_) | Spread::Info) && answers.iter().any(|it| !raw_reply::is_error(it.reply)) {
        // A node that is loading or busy counts like one that does not answer.
        answers.retain(|answer| !raw_reply::is_error(answer.reply));
    }
    let has_error = answers.iter().any(|answer| raw_reply::is_error(answer.reply));
    let merge = match spread {
        _ if !pending.is_merged => Merge::First,
        Spread::Info if !has_error => {
            let is_silent = answers.iter().filter(|answer| answer.is_primary).count() < primary_count;
            if !is_covered && !is_silent && pending.repeats < INFO_REPEATS_MAX && merge_info::has_keyspace(&answers) {
                return false;
            }
            merge_info::merge(&answers, is_covered, reply);
            return true;
        }
        Spread::Keyspace(_) if !is_covered && !has_error => return false,
        Spread::Keyspace(merge) | Spread::Shards(merge) | Spread::Nodes(merge) => merge,
        Spread::WrittenShards => Merge::Min,
        Spread::Publish => Merge::Sum,
        _ => Merge::First,
    };
    let mut args = Vec::new();
    if merge == Merge::Newest {
        parse_again(request, &mut args);
    }
    merge::merge(merge, &args, &answers, reply);
    true
}

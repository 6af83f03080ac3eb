//! Reads the requests of a client, and sends them to their shards.
//!
//! Requests for different shards run at the same time. But a request that can wake another client first waits for the
//! earlier requests on other shards. Otherwise a worker could take a job before its data is stored.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::{SmallVec, smallvec};

use super::plan::{Call, NoPlan, Target, Targets};
use super::route::{Expected, Route};
use super::{Client, Hint, Part, PartState, Pending, Resend, Router, Transaction, listens};
use crate::base::random;
use crate::cluster::topology::NodeIndex;
use crate::engine::clients::session::ReplyMode;
use crate::engine::clients::{ClientHandle, flag};
use crate::engine::script::Runnable;
use crate::engine::{Session, Worker};
use crate::execution::acl_check;
use crate::execution::keys::{self, KeyPositions};
use crate::execution::registry::{self, Command, CommandId};
use crate::execution::scripts::{self, ScriptRef};
use crate::execution::spec::{BLOCKING, PUBLISHES, RUNS_QUEUE, RUNS_SCRIPT, WRITE};
use crate::execution::spread::{self, Merge, Spread};
use crate::resp::parser::{self, Parsed, RequestLimits};
use crate::resp::{ReplyWriter, encode_command};

/// With more pending requests or bytes than this, the next request waits.
const PENDING_MAX: usize = 1024;
const PENDING_BYTES_MAX: usize = 1 << 20;
const SLOTS: [&[u8]; 3] = [b"CLUSTER", b"PART", b"SLOTS"];

/// What the connection must do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Read more input.
    Read,
    /// Wait for replies, for a link or for a topology.
    Wait,
    /// Run the first requests of the input.
    RunHere,
}

impl Router {
    /// Returns true if a command may block for a long time. It must end when the client closes its connection.
    pub fn is_blocked(&self) -> bool {
        self.pending.back().is_some_and(|last| last.command.has(BLOCKING))
    }

    /// Sends the next requests of the input.
    pub fn route(&mut self, client: &mut Client<'_>, input: &mut Vec<u8>) -> Next {
        if self.is_recovering || !self.follow_topology(client) {
            return Next::Wait;
        }
        loop {
            match self.route_arrays(client, input) {
                Ok(Next::RunHere) if !self.pending.is_empty() => return Next::Wait,
                Ok(Next::RunHere) => {
                    self.remove_answered(input);
                    (self.needed, self.has_run_here) = (0, true);
                    return Next::RunHere;
                }
                Ok(next) => return next,
                Err((len, words)) => {
                    let array = if words.is_empty() { Vec::new() } else { encode_command(&words) };
                    input.splice(self.input_end..self.input_end + len, array);
                }
            }
        }
    }

    /// Fails at an inline request, with its length and its words.
    fn route_arrays(&mut self, client: &mut Client<'_>, input: &[u8]) -> Result<Next, (usize, Vec<Vec<u8>>)> {
        if client.session.needs_auth() {
            return Ok(Next::RunHere);
        }
        let limits =
            RequestLimits { bulk_bytes_max: client.executor.worker.bulk_bytes_max() as i64, authenticated: true };
        let mut args = Vec::new();
        loop {
            let rest = &input[self.input_end..];
            let is_full = self.pending.len() >= PENDING_MAX || self.input_end - self.input_start > PENDING_BYTES_MAX;
            if rest.len() < self.needed.max(1) {
                return Ok(if is_full { Next::Wait } else { Next::Read });
            } else if is_full || self.pending.back().is_some_and(|last| last.is_alone) {
                return Ok(Next::Wait);
            }
            args.clear();
            let parsed = match std::mem::take(&mut self.needed) {
                0 => parser::parse(rest, limits, &mut args),
                _ => parser::resume_parse(rest, limits, &mut self.partial_request, &mut args),
            };
            let len = match parsed {
                Parsed::Complete { consumed } => consumed,
                Parsed::Inline { consumed, arguments } => return Err((consumed, arguments)),
                Parsed::Incomplete { needed, .. } => {
                    self.needed = needed.max(rest.len() + 1);
                    continue;
                }
                Parsed::Malformed(_) => return Ok(Next::RunHere),
            };
            let command = if args.is_empty() { None } else { client.executor.lookup().resolve(&args).ok() };
            let Some(command) = command.filter(|command| needs_router(client.session, command, &args)) else {
                return Ok(Next::RunHere);
            };
            if !self.begin(client, Call { command, args: &args, bytes: &rest[..len] }) {
                return Ok(Next::Wait);
            }
        }
    }

    /// Returns false if the request must wait.
    #[inline]
    fn begin(&mut self, client: &mut Client<'_>, call: Call<'_>) -> bool {
        let (command, session) = (call.command, &*client.session);
        let mut pending = Pending {
            command,
            len: call.bytes.len(),
            parts: SmallVec::new(),
            is_merged: false,
            is_silent: session.reply_mode != ReplyMode::On,
            is_alone: command.has(BLOCKING | RUNS_QUEUE)
                || !matches!(command.spread, Spread::ByKeys | Spread::Split(_) | Spread::Publish)
                || session.tracking.as_ref().is_some_and(|tracking| tracking.has_caching_override),
            repeats: 0,
        };
        let is_sent = match command.spread {
            Spread::Listens => self.pending.is_empty() && self.begin_listening(client, call, &mut pending),
            _ => self.send_whole(client, call, &mut pending, None),
        };
        if !is_sent {
            return false;
        }
        let session = &mut *client.session;
        let handle = &session.handle;
        handle.last_command.store(command.id.0, Ordering::Relaxed);
        handle.commands_total.add(1);
        if command.has(BLOCKING) {
            handle.set_flag(flag::BLOCKED, true);
        }
        if session.reply_mode == ReplyMode::Skip {
            session.reply_mode = ReplyMode::On;
        }
        self.input_end += pending.len;
        self.pending.push_back(pending);
        true
    }

    /// Runs a command here. Its reply waits until the shards know which messages the client needs.
    #[cold]
    fn begin_listening(&mut self, client: &mut Client<'_>, call: Call<'_>, pending: &mut Pending) -> bool {
        let mut own = Part::default();
        if !client.executor.run_for_router(client.session, call.args, &mut own.replies) {
            self.note_stall();
            return false;
        }
        self.capture_session(client.session);
        let has_session = |node: NodeIndex| self.routes[usize::from(node)].as_ref().is_some_and(|it| it.is_open());
        let shards = self.topology.primaries().iter().filter(|node| listens(client.session) || has_session(**node));
        let unsent = shards.map(|node| {
            let resend = Resend { shard_id: self.topology.nodes()[usize::from(*node)].shard_id, hint: Hint::None };
            Part { state: PartState::Unsent(Box::new(resend)), ..Part::default() }
        });
        (pending.parts, pending.is_merged) = (std::iter::once(own).chain(unsent).collect(), true);
        client.waker.wake_by_ref();
        true
    }

    /// Sends a request of which no part has run. Returns false if it must wait.
    #[inline]
    pub(super) fn send_whole(
        &mut self,
        client: &mut Client<'_>,
        call: Call<'_>,
        pending: &mut Pending,
        resend: Option<&Resend>,
    ) -> bool {
        let (keyspace, command) = (&client.executor.worker.engine.keyspace, call.command);
        let may_read_here = client.session.reads_replicas && pending.repeats == 0;
        let mut targets = match self.plan(keyspace, client.session, call, may_read_here) {
            Ok(targets) => targets,
            Err(NoPlan::NoOwner) => return self.wait_for_node(),
            Err(NoPlan::SeveralShards) => return self.begin_transaction(client, pending),
            Err(NoPlan::Refused(error)) => {
                let mut part = Part::default();
                client.executor.worker.engine.statistics.count_error(error.code());
                ReplyWriter::new(&mut part.replies, client.session.protocol).error(&error);
                (pending.parts, pending.is_merged, pending.is_alone) = (smallvec![part], false, true);
                client.waker.wake_by_ref();
                return true;
            }
        };
        if resend.is_some_and(|resend| resend.hint == Hint::MovingSlot) && may_be_divided(client, call) {
            return self.begin_transaction(client, pending);
        }
        resend.inspect(|resend| self.follow_hint(&mut targets, resend.hint));
        let is_whole = targets.len() == 1 && !is_for_all(command);
        if !self.may_follow_earlier(command, &targets, is_whole)
            || self.publisher.is_some() && self.begin_fence(client, command, targets[0].node)
        {
            return false;
        } else if !self.are_ready(client, &mut targets) {
            return self.wait_for_node();
        }
        pending.is_merged = !is_whole;
        pending.parts = targets.into_iter().map(|target| self.send_part(client, call, target, is_whole)).collect();
        true
    }

    /// Lets a request run as a transaction across shards. Returns false if it must wait for the earlier requests.
    fn begin_transaction(&mut self, client: &mut Client<'_>, pending: &mut Pending) -> bool {
        if !self.pending.is_empty() && !self.is_recovering
            || self.publisher.is_some() && self.begin_fence(client, pending.command, NodeIndex::MAX)
        {
            return false;
        }
        (pending.parts, pending.is_merged, pending.is_alone) = (SmallVec::new(), false, true);
        self.transaction = Some(Transaction::new());
        client.waker.wake_by_ref();
        true
    }

    /// Returns true if a request for `node` must wait, because its messages could overtake those of another node.
    #[cold]
    fn begin_fence(&mut self, client: &mut Client<'_>, command: &'static Command, node: NodeIndex) -> bool {
        let publishes = |command: &Command| command.has(PUBLISHES | RUNS_SCRIPT);
        let may_publish =
            publishes(command) || command.has(RUNS_QUEUE) && queued_calls(client.session).any(|(it, _)| publishes(it));
        let last = self.publisher.filter(|_| may_publish);
        let Some(last) = last.and_then(|id| self.topology.index_of(id)).filter(|last| *last != node) else {
            return false;
        };
        let mut others = self.all_nodes(last);
        others.iter_mut().for_each(|target| target.is_optional = true);
        if !self.are_ready(client, &mut others) {
            return !self.wait_for_node();
        }
        self.publisher = None;
        if others.first().is_none_or(|first| first.node != last) {
            return false;
        }
        let (name, last) = (random::hex_id(8).into_bytes(), others.remove(0).node);
        self.prepare_route(client, last).push_command(&[b"CLUSTER", b"PART", b"FENCE", &name], Expected::Discarded);
        let wait = |Target { node, .. }| {
            self.prepare_route(client, node).push_command(&[b"CLUSTER", b"PART", b"AWAIT", &name], Expected::Awaited);
            Part { state: PartState::Sent(node), missing_replies: 1, is_optional: true, ..Part::default() }
        };
        let parts = others.into_iter().map(wait).collect();
        let fence = Pending { command, len: 0, parts, is_merged: true, is_silent: true, is_alone: true, repeats: 0 };
        if self.is_recovering {
            self.pending.push_front(fence)
        } else {
            self.pending.push_back(fence)
        }
        client.waker.wake_by_ref();
        true
    }

    /// Sends the parts of a request again that have not run. Returns false if they must wait.
    pub(super) fn send_rest(&mut self, client: &mut Client<'_>, call: Call<'_>, pending: &mut Pending) -> bool {
        let mut targets = Targets::new();
        for part in &pending.parts {
            let PartState::Unsent(resend) = &part.state else { continue };
            if !part.keys.is_empty() {
                let (keyspace, numbers) = (&client.executor.worker.engine.keyspace, part.keys.iter().copied());
                let Ok(mut split) = self.split(keyspace, client.session, call.args, numbers) else {
                    return self.wait_for_node();
                };
                self.follow_hint(&mut split, resend.hint);
                targets.extend(split);
            } else if !self.topology.is_covered() {
                return self.wait_for_node();
            } else {
                let is_of_shard = |node: &&_| self.topology.nodes()[usize::from(**node)].shard_id == resend.shard_id;
                targets.extend(self.topology.primaries().iter().find(is_of_shard).copied().map(Target::new));
            }
        }
        if !self.are_ready(client, &mut targets) {
            return self.wait_for_node();
        }
        pending.parts.retain(|part| !matches!(part.state, PartState::Unsent(_)));
        pending.parts.extend(targets.into_iter().map(|target| self.send_part(client, call, target, false)));
        true
    }

    /// Changes the targets of a part as its last shard has advised. This node can know less about the cluster.
    fn follow_hint(&self, targets: &mut Targets, hint: Hint) {
        let is_running = |node: &NodeIndex| !self.topology.nodes()[usize::from(*node)].is_failed;
        match (hint, &mut targets[..]) {
            (Hint::Node { id, is_asking }, [target]) => {
                if let Some(node) = self.topology.index_of(id).filter(is_running) {
                    (target.node, target.is_asking) = (node, is_asking);
                }
            }
            // Repeated halving ends with parts whose keys are all on one of the two nodes.
            (Hint::MovingSlot, [target]) if target.keys.len() > 1 => {
                let (node, keys) = (target.node, target.keys.split_off(target.keys.len() / 2));
                targets.push(Target { keys, ..Target::new(node) });
            }
            _ => {}
        }
    }

    /// Returns false. A later request has no deadline yet, because the earlier replies wake the client.
    fn wait_for_node(&mut self) -> bool {
        if self.pending.is_empty() || self.is_recovering {
            self.note_stall();
        }
        false
    }

    #[inline]
    fn may_follow_earlier(&self, command: &Command, targets: &[Target], is_whole: bool) -> bool {
        let Some(last) = self.pending.back().filter(|_| !self.is_recovering) else { return true };
        match command.spread {
            Spread::Publish => last.command.spread == Spread::Publish,
            _ if is_whole && spread::may_wake(command) => {
                let is_elsewhere = |(node, route): (usize, &Option<Box<Route>>)| {
                    node != usize::from(targets[0].node)
                        && route.as_ref().is_some_and(|route| route.awaited_count() > 0)
                };
                !self.routes.iter().enumerate().any(is_elsewhere)
            }
            Spread::ByKeys | Spread::Split(_) | Spread::Watch => true,
            _ => false,
        }
    }

    /// Returns true if all targets can take a request. Removes the optional targets that do not answer.
    #[inline]
    fn are_ready(&mut self, client: &mut Client<'_>, targets: &mut Targets) -> bool {
        let mut are_ready = true;
        targets.retain(|target| {
            let route = self.route_to(client, target.node);
            let is_left_out = target.is_optional && route.is_unresponsive();
            are_ready &= is_left_out || route.is_ready();
            !is_left_out
        });
        are_ready
    }

    #[inline]
    fn send_part(&mut self, client: &mut Client<'_>, call: Call<'_>, target: Target, is_whole: bool) -> Part {
        let (Call { command, args, bytes }, Target { node, keys, is_asking, is_optional }) = (call, target);
        let mut part = Part { state: PartState::Sent(node), missing_replies: 1, is_optional, ..Part::default() };
        if command.spread == Spread::Listens {
            self.update_route(client, node, Expected::Awaited);
            return part;
        }
        part.is_primary = !is_whole && self.topology.primaries().contains(&node);
        let is_myself = node == self.topology.myself();
        let route = self.prepare_route(client, node);
        if command.has(RUNS_SCRIPT | RUNS_QUEUE) {
            share_scripts(client, route, call);
        }
        if is_asking {
            route.push_command(&[b"CLUSTER", b"PART", b"ASKING"], Expected::Discarded);
        }
        route.is_watching |= command.spread == Spread::Watch;
        match command.spread {
            _ if command.has(RUNS_QUEUE) => {
                route.push_command(&[b"MULTI"], Expected::Discarded);
                queued_calls(client.session).for_each(|(_, args)| route.push_command(&args, Expected::Queued));
                route.push_request(bytes);
            }
            _ if is_whole => route.push_request(bytes),
            Spread::Watch => {
                let words = [0].iter().chain(&keys).map(|at| args[*at as usize]);
                route.push_command(&words.collect::<Vec<_>>(), Expected::Awaited);
                part.keys = keys;
            }
            Spread::Keyspace(_) | Spread::Info if part.is_primary => {
                route.push_command(&SLOTS, Expected::Awaited);
                route.push_request(bytes);
                route.push_command(&SLOTS, Expected::Awaited);
                part.missing_replies = 3;
            }
            Spread::Publish if !is_myself => {
                let kind: &[u8] = if command.spec.keys.is_empty() { b"ALL" } else { b"SHARD" };
                route.push_command(&[b"CLUSTER", b"PART", b"RECEIVERS", kind, args[1]], Expected::Awaited);
            }
            Spread::Nodes(Merge::Patterns) => {
                route.push_command(&[b"CLUSTER", b"PART", b"PATTERNS"], Expected::Awaited)
            }
            _ => route.push_request(bytes),
        }
        if command.has(WRITE | RUNS_SCRIPT | RUNS_QUEUE) && !route.has_written {
            self.note_write(client, node);
        }
        part
    }
}

/// Returns true if a request that one shard has refused during a move can run in parts. A script may need keys that it has not
/// declared, so it waits.
fn may_be_divided(client: &Client<'_>, Call { command, args, .. }: Call<'_>) -> bool {
    let key_count = match command.has(RUNS_QUEUE) {
        true if queued_calls(client.session).any(|(command, _)| command.has(RUNS_SCRIPT)) => 0,
        true => queued_calls(client.session).map(|(command, args)| keys::of_call(command, 0, &args).len()).sum(),
        false => keys::of_call(command, 0, args).len(),
    };
    key_count > 1 && !command.has(RUNS_SCRIPT) && command.spread != Spread::Watch
}

/// Returns true if the reply needs a merge even if it comes from one node.
fn is_for_all(command: &Command) -> bool {
    matches!(command.spread, Spread::Keyspace(_) | Spread::Nodes(_) | Spread::Info | Spread::Publish)
}

/// Returns false if the request runs on this node, or gets its error there.
#[inline]
fn needs_router(session: &Session, command: &Command, args: &[&[u8]]) -> bool {
    // A shard checks the rights itself. But a refused request must run on no shard, and change nothing here.
    let is_checked = session.is_restricted()
        && (command.names_databases() || !matches!(command.key_positions, KeyPositions::One(_)));
    let is_denied =
        is_checked && session.user().is_some_and(|user| acl_check::check(user, command, args, session.db).is_err());
    command.spec.accepts(args.len()) && !spread::runs_here(session, command) && !session.in_pubsub_mode() && !is_denied
}

fn queued_calls(session: &Session) -> impl Iterator<Item = (&'static Command, SmallVec<[&[u8]; 8]>)> {
    let queue = session.transaction.iter().flat_map(|transaction| &transaction.queue);
    queue.map(|queued| {
        (registry::by_id(CommandId(queued.command)), queued.arguments.iter().map(Vec::as_slice).collect())
    })
}

/// A client expects that EVALSHA finds the script of an earlier EVAL. So this node keeps such scripts, and gives them to
/// the shards that need them.
fn share_scripts(client: &mut Client<'_>, route: &mut Route, call: Call<'_>) {
    let Client { session, executor, .. } = client;
    let calls = queued_calls(session).chain([(call.command, call.args.into())]);
    for (command, args) in calls.filter(|(command, _)| command.has(RUNS_SCRIPT)) {
        let find = |worker: &Worker| scripts::find(worker, command, &args);
        let has_body = scripts::script_ref(command) == ScriptRef::Body;
        if has_body && find(&executor.worker).is_none() {
            let handle = ClientHandle::placeholder();
            handle.set_flag(flag::STANDALONE | flag::SHARD_SESSION, true);
            let own = &mut Session::trusted(Arc::new(handle));
            // The shard reports a script that does not compile.
            executor.run_for_router(own, &[b"CLUSTER", b"PART", b"SCRIPT", args[1]], &mut Vec::new());
        }
        let Some(Runnable::Script(script)) = find(&executor.worker) else { continue };
        let cache = &executor.worker.engine.scripting.cache;
        cache.mark_used(&script);
        if route.add_script(script.id) && !has_body && cache.is_evictable(&script) {
            route.push_command(&[b"CLUSTER", b"PART", b"SCRIPT", &script.body], Expected::Discarded);
        }
    }
}

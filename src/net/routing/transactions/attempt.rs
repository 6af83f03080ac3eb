//! Carries the messages of one coordinator over the routes of its client. `execution/across/participant.rs` lists them.

use std::task::Poll;

use smallvec::SmallVec;

use super::plan::Plan;
use crate::base::number::DecimalText;
use crate::base::{clock, random};
use crate::cluster::NodeId;
use crate::cluster::transactions::TransactionId;
use crate::cluster::transactions::coordinator::{Answer, Coordinator, Message, Round, Then};
use crate::cluster::transactions::record::{Stage, encode_shards};
use crate::engine::Session;
use crate::execution::across::part::Part;
use crate::execution::across::participant::Declined;
use crate::net::forwarding::ChannelEnd;
use crate::net::routing::route::Expected;
use crate::net::routing::{Client, ResultUnknown, Router};
use crate::replication::acks::NO_ACKS_CODE;
use crate::resp::raw_reply;

/// A message without its answer.
struct Awaited {
    /// The number that the shard has for the coordinator.
    number: usize,
    message: Message,
    node_id: NodeId,
    missing_replies: u8,
    replies: Vec<u8>,
}

pub(super) struct Attempt {
    pub id: TransactionId,
    pub plan: Plan,
    pub coordinator: Coordinator,
    /// The shares in the order of their nodes.
    pub order: SmallVec<[usize; 4]>,
    /// The round that is not sent yet.
    pub round: Option<Round>,
    awaited: SmallVec<[Awaited; 4]>,
    pub declined: Vec<Declined>,
    pub has_waited: bool,
    is_exec: bool,
    lease_ms: u64,
    /// The steady time of the first Prepare.
    pub prepared_ms: u64,
    /// The Unix time at which all slots were held. It decides which keys have expired for Confirm and Apply.
    pub time_ms: u64,
}

impl Attempt {
    pub fn new(plan: Plan, is_exec: bool, lease_ms: u64) -> Attempt {
        let mut order: SmallVec<[usize; 4]> = (0..plan.shares.len()).collect();
        order.sort_unstable_by_key(|share| plan.shares[*share].node_id);
        let (coordinator, round) = Coordinator::begin(order.len());
        Attempt {
            id: random::below(u64::MAX),
            plan,
            coordinator,
            order,
            round: Some(round),
            awaited: SmallVec::new(),
            declined: Vec::new(),
            has_waited: false,
            is_exec,
            lease_ms,
            prepared_ms: 0,
            time_ms: 0,
        }
    }

    pub fn held_bytes(&self) -> usize {
        let steps = self.plan.shares.iter().flat_map(|share| [&share.looks, &share.puts, &share.steps]);
        steps.map(|it| it.bytes.len() + it.replies.len()).chain(self.awaited.iter().map(|it| it.replies.len())).sum()
    }

    fn part(&self, session: &Session, steps: &[&[u8]], needs_memory: bool) -> Vec<u8> {
        let mut part = Vec::with_capacity(48 + steps.iter().map(|bytes| bytes.len()).sum::<usize>());
        Part::write_head(&mut part, session, self.is_exec, needs_memory);
        steps.iter().for_each(|bytes| part.extend_from_slice(bytes));
        part
    }

    fn answer(&mut self, number: usize, answer: Answer) {
        self.round = self.coordinator.answer(number, answer);
    }

    /// Reads the replies of a shard that has got `message`.
    fn read(&mut self, Awaited { number, message, replies, .. }: Awaited) -> Answer {
        let share = &mut self.plan.shares[self.order[number]];
        let first_len =
            if matches!(message, Message::Hold { .. }) { raw_reply::replies(&replies).next() } else { None };
        let (first, rest) = replies.split_at(first_len.map_or(replies.len(), <[u8]>::len));
        let Some(declined) = Declined::read(first).or_else(|| Declined::read(rest)) else {
            return match message {
                Message::Hold { .. } => {
                    share.looks.replies = rest.to_vec();
                    Answer::Done
                }
                Message::Confirm | Message::Apply => {
                    share.steps.replies = replies;
                    Answer::Done
                }
                _ => {
                    raw_reply::items(first).nth(2).into_iter().for_each(|kept| share.steps.replies = kept.to_vec());
                    read_state(first)
                }
            };
        };
        let is_error = matches!(declined, Declined::Error(_));
        let is_unacknowledged = first.strip_prefix(b"-").is_some_and(|text| text.starts_with(NO_ACKS_CODE.as_bytes()));
        let answer = match message {
            _ if matches!(declined, Declined::Busy) => return Answer::Busy,
            Message::Apply if is_unacknowledged => Answer::Lost,
            // An error can also come after the record.
            Message::Prepare if is_error => Answer::Lost,
            _ if message.is_about_record() => return Answer::Lost,
            _ => Answer::Refused,
        };
        // If such a record is lost, the next attempt can succeed.
        if !(message == Message::Prepare && is_unacknowledged) {
            self.declined.push(declined);
        }
        answer
    }
}

/// Reads the reply to Prepare, Ask or Commit.
pub(super) fn read_state(reply: &[u8]) -> Answer {
    let mut items = raw_reply::items(reply);
    match (items.next().and_then(raw_reply::text).and_then(Stage::parse), items.next().and_then(raw_reply::integer)) {
        (Some(Stage::Prepared), Some(time_ms)) => Answer::Prepared { time_ms: time_ms as u64 },
        (Some(Stage::Committed), Some(time_ms)) => Answer::Committed { time_ms: time_ms as u64 },
        _ if raw_reply::is_null(reply) => Answer::NoRecord,
        _ => Answer::Lost,
    }
}

/// Calls `send` with the command for a message about a record.
pub(super) fn about_record<R>(
    id: TransactionId,
    shard: NodeId,
    message: Message,
    send: impl FnOnce(&[&[u8]]) -> R,
) -> R {
    let id = id.to_string();
    match message {
        Message::Ask => send(&[b"CLUSTER", b"TXREAD", b"ASK", id.as_bytes(), shard.as_bytes()]),
        Message::Commit { time_ms } => {
            send(&[b"CLUSTER", b"TXEND", b"COMMIT", id.as_bytes(), shard.as_bytes(), time_ms.to_string().as_bytes()])
        }
        _ => send(&[b"CLUSTER", b"TXEND", b"ABORT", id.as_bytes()]),
    }
}

impl Router {
    /// Sends the messages of a round. If none of them can be sent, the attempt has its next round at once.
    pub(super) fn send_round(&mut self, client: &mut Client<'_>, attempt: &mut Attempt, round: &Round) {
        for (number, message) in round.messages.iter().copied() {
            let share = &attempt.plan.shares[attempt.order[number]];
            let is_repeated = round.then == Then::AnswersAgain;
            let node = match is_repeated {
                true => self.topology.primary_of_shard(share.shard_id),
                false => self.topology.index_of(share.node_id),
            };
            let may_open = message.is_about_record() || matches!(message, Message::Hold { .. });
            let usable = node.filter(|node| {
                let route = self.route_to(client, *node);
                let is_open = route.is_open() && !route.has_ended();
                if message.needs_answer() { route.is_ready() && (is_open || may_open) } else { is_open }
            });
            match usable {
                Some(node) => {
                    let missing_replies = self.send_message(client, attempt, node, number, message);
                    let node_id = self.topology.nodes()[usize::from(node)].id;
                    let awaited = Awaited { number, message, node_id, missing_replies, replies: Vec::new() };
                    attempt.awaited.extend(message.needs_answer().then_some(awaited));
                }
                None if !message.needs_answer() => {}
                None => attempt.answer(number, if message.is_about_record() { Answer::Lost } else { Answer::Refused }),
            }
        }
    }

    /// Returns the number of replies.
    fn send_message(
        &mut self,
        client: &mut Client<'_>,
        attempt: &mut Attempt,
        node: u16,
        number: usize,
        message: Message,
    ) -> u8 {
        let expected = if message.needs_answer() { Expected::Awaited } else { Expected::Discarded };
        attempt.has_waited |= message == Message::Hold { may_wait: true } && attempt.order.len() > 1;
        if message == Message::Prepare && attempt.prepared_ms == 0 {
            attempt.prepared_ms = clock::steady_ms();
        }
        let (plan, share) = (&attempt.plan, &attempt.plan.shares[attempt.order[number]]);
        if matches!(message, Message::Apply | Message::Prepare) {
            self.note_write(client, node);
        }
        let (route, session) = (self.prepare_route(client, node), &*client.session);
        let (before, after) = share.steps.bytes.split_at(share.puts_at);
        let part = |needs_memory| attempt.part(session, &[before, &share.puts.bytes, after], needs_memory);
        let write: &[u8] = if share.only_removes { b"TXREMOVE" } else { b"TXWRITE" };
        let [lease, time] = [attempt.lease_ms, attempt.time_ms].map(|number| DecimalText::new(number as i64));
        match message {
            Message::Hold { may_wait } => {
                let (name, mode): (&[&[u8]], _) = match share.may_write {
                    true => (&[b"CLUSTER", b"TXHOLD"], b'w'),
                    false => (&[b"CLUSTER", b"PART", b"HOLD"], b'r'),
                };
                let (id, switches, slots) =
                    (attempt.id.to_string(), [mode, if may_wait { b'q' } else { b'-' }], share.held_slots().encode());
                let words: SmallVec<[&[u8]; 8]> =
                    name.iter().copied().chain([id.as_bytes(), &switches, lease.as_bytes(), &slots]).collect();
                route.push_command(&words, expected);
                if !share.looks.bytes.is_empty() {
                    route.push_command(
                        &[b"CLUSTER", b"TXREAD", b"LOOK", &attempt.part(session, &[&share.looks.bytes], false)],
                        expected,
                    );
                    return 2;
                }
            }
            Message::Release => route.push_command(&[b"CLUSTER", b"PART", b"RELEASE"], expected),
            Message::Confirm => {
                route.push_command(&[b"CLUSTER", b"TXREAD", b"CONFIRM", &part(false), time.as_bytes()], expected)
            }
            Message::Apply => {
                route.push_command(&[b"CLUSTER", write, b"APPLY", &part(plan.needs_memory), time.as_bytes()], expected)
            }
            Message::Prepare => {
                let shards = encode_shards(plan.shares.iter().filter(|share| share.writes).map(|share| share.shard_id));
                route.push_command(
                    &[b"CLUSTER", write, b"PREPARE", &part(plan.needs_memory), lease.as_bytes(), &shards],
                    expected,
                );
            }
            Message::Ask | Message::Commit { .. } | Message::Abort => {
                about_record(attempt.id, share.shard_id, message, |words| route.push_command(words, expected))
            }
        }
        1
    }

    /// Gives the answers that have arrived to the coordinator.
    pub(super) fn collect_answers(&mut self, attempt: &mut Attempt) -> Result<(), ResultUnknown> {
        for mut awaited in std::mem::take(&mut attempt.awaited) {
            let node = self.topology.index_of(awaited.node_id).expect("the topology stays while replies are awaited");
            let route = self.routes[usize::from(node)].as_mut().expect("a route with requests stays");
            let outcome = loop {
                match route.read(Some(&mut awaited.replies), &mut self.messages) {
                    Poll::Ready(Ok(())) if awaited.missing_replies > 1 => awaited.missing_replies -= 1,
                    outcome => break outcome,
                }
            };
            let (number, message) = (awaited.number, awaited.message);
            let answer = match outcome {
                Poll::Pending => {
                    attempt.awaited.push(awaited);
                    continue;
                }
                Poll::Ready(Ok(())) => attempt.read(awaited),
                Poll::Ready(Err(end)) => {
                    route.abandon(awaited.missing_replies);
                    match end {
                        ChannelEnd::Closed | ChannelEnd::Killed => return Err(ResultUnknown),
                        ChannelEnd::Left if !message.is_about_record() => Answer::Refused,
                        ChannelEnd::Left | ChannelEnd::Lost => Answer::Lost,
                    }
                }
            };
            attempt.answer(number, answer);
        }
        Ok(())
    }
}

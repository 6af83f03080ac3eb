//! Runs the real coordinators and hold tables against a model of shards, in a random order of all events. Each node fails
//! at each step of each run.
//!
//! A key is the list of the transactions that have written it. So the reads and the final lists show the order of all
//! transactions, which must be strictly serializable. As with `replica-acks`, each answer waits for the replica.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::TransactionId;
use super::coordinator::{Answer, Coordinator, Message, Outcome, Round, Then};
use super::holds::{Claim, HeldSlots, HoldTable, TicketNumber, TicketState};
use super::record::Stage;
use crate::base::key_slot::SlotId;
use crate::base::random::Rng;
use crate::seeds::run_seeds;

const SHARDS: usize = 3;
const CLIENTS: usize = 4;
const STEPS_MAX: u64 = 20_000;

/// A transaction reads or writes one of the two keys of each of its shards.
#[derive(Clone, Copy, Debug)]
struct Part {
    shard: usize,
    key: u16,
    writes: bool,
}

#[derive(Clone, Default)]
struct Data {
    keys: [Vec<TransactionId>; 2],
    records: BTreeMap<TransactionId, (Stage, u64)>,
}

#[derive(Default)]
struct Shard {
    data: Data,
    /// The data of the replica, and the later states that it still lacks.
    replica: Data,
    stream: VecDeque<Data>,
    holds: HoldTable<()>,
    tickets: BTreeMap<TransactionId, TicketNumber>,
    is_down: bool,
}

enum Flight {
    Request(Message),
    Waiting,
    /// The answer waits for this many states of the stream.
    Unsafe(Answer, usize),
    Answer(Answer),
}

struct Run {
    id: TransactionId,
    /// `None` if a shard coordinates.
    client: Option<usize>,
    parts: Vec<Part>,
    coordinator: Coordinator,
    /// For each part, the messages on its connection.
    flights: Vec<VecDeque<Flight>>,
    has_ended: bool,
}

#[derive(Default)]
struct History {
    parts: Vec<Part>,
    began: u64,
    ended: Option<(u64, Outcome)>,
    /// For each read, the shard, the key and the length of its list.
    reads: Vec<(usize, u16, usize)>,
    commit_times: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Failure {
    None,
    KillPrimary(usize),
    KillClient(usize),
    PauseClient(usize),
    /// The connections between a client and a shard break.
    Cut(usize, usize),
}

struct World {
    rng: Rng,
    step: u64,
    shards: [Shard; SHARDS],
    runs: Vec<Run>,
    histories: Vec<History>,
    /// Number of transactions that each client must still finish.
    remaining: [usize; CLIENTS],
    paused: Option<(usize, u64)>,
}

fn claim_of(id: TransactionId, part: Part) -> Claim {
    Claim { transaction: Some(id), slots: HeldSlots::of(SlotId::new(part.key)), writes: part.writes }
}

impl Shard {
    fn release(&mut self, id: TransactionId) {
        self.tickets.remove(&id).into_iter().for_each(|ticket| self.holds.remove(ticket));
    }

    fn release_unless_prepared(&mut self, id: TransactionId) {
        if !self.data.records.contains_key(&id) {
            self.release(id);
        }
    }

    fn is_granted(&self, id: TransactionId) -> bool {
        self.tickets.get(&id).and_then(|ticket| self.holds.state(*ticket)) == Some(TicketState::Granted)
    }

    fn store(&mut self, change: impl FnOnce(&mut Data)) {
        change(&mut self.data);
        self.stream.push_back(self.data.clone());
    }

    fn state_of(&self, id: TransactionId) -> Answer {
        match self.data.records.get(&id).copied() {
            Some((Stage::Prepared, time_ms)) => Answer::Prepared { time_ms },
            Some((Stage::Committed, time_ms)) => Answer::Committed { time_ms },
            None => Answer::NoRecord,
        }
    }

    fn handle(&mut self, id: TransactionId, part: Part, message: Message, now: u64, history: &mut History) -> Flight {
        let (key, is_prepared) = (usize::from(part.key), matches!(self.state_of(id), Answer::Prepared { .. }));
        let answer = match message {
            Message::Hold { may_wait } => {
                if !may_wait && self.holds.is_busy(&claim_of(id, part)) {
                    return Flight::Answer(Answer::Busy);
                }
                self.tickets.insert(id, self.holds.add(claim_of(id, part), 300, None).0);
                return Flight::Waiting;
            }
            Message::Confirm | Message::Apply | Message::Prepare if !self.is_granted(id) => Answer::Refused,
            Message::Confirm => {
                history.reads.push((part.shard, part.key, self.data.keys[key].len()));
                self.release(id);
                Answer::Done
            }
            Message::Apply => {
                self.store(|data| data.keys[key].push(id));
                self.release(id);
                Answer::Done
            }
            Message::Prepare => {
                assert!(self.holds.change(self.tickets[&id], TicketState::InUse));
                assert_eq!(self.holds.add_prepared(claim_of(id, part)), self.tickets[&id]);
                self.store(|data| _ = data.records.insert(id, (Stage::Prepared, now)));
                self.state_of(id)
            }
            Message::Ask => {
                assert!(self.holds.refuse(id));
                self.state_of(id)
            }
            Message::Commit { time_ms } => {
                if is_prepared {
                    history.commit_times.insert(time_ms);
                    self.store(|data| {
                        data.keys[key].push(id);
                        data.records.insert(id, (Stage::Committed, time_ms));
                    });
                    self.release(id);
                }
                self.state_of(id)
            }
            Message::Release | Message::Abort => {
                if is_prepared && message == Message::Abort {
                    self.store(|data| _ = data.records.remove(&id));
                }
                self.release_unless_prepared(id);
                Answer::Done
            }
        };
        Flight::Unsafe(answer, self.stream.len())
    }
}

impl World {
    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    fn begin(&mut self, id: TransactionId, client: Option<usize>, parts: Vec<Part>) {
        let (coordinator, round) = if client.is_some() { Coordinator::begin } else { Coordinator::resume }(parts.len());
        let flights = parts.iter().map(|_| VecDeque::new()).collect();
        self.runs.push(Run { id, client, parts, coordinator, flights, has_ended: false });
        self.follow(self.runs.len() - 1, round);
    }

    fn begin_for(&mut self, client: usize) {
        let left_out = self.below(SHARDS + 1);
        let part = |shard| Part { shard, key: self.below(2) as u16, writes: self.below(3) > 0 };
        let parts: Vec<Part> = (0..SHARDS).filter(|shard| *shard != left_out).map(part).collect();
        self.histories.push(History { parts: parts.clone(), began: self.step, ..History::default() });
        self.begin(self.histories.len() as u64 - 1, Some(client), parts);
    }

    /// Lets a shard take over one of its records. This can happen at any time.
    fn resume_on(&mut self, shard: usize) {
        let is_new = |id: &&u64| self.runs.iter().filter(|run| run.id == **id && run.client.is_none()).count() < 2;
        if let Some(id) = self.shards[shard].data.records.keys().find(is_new).copied() {
            let parts = self.histories[id as usize].parts.iter().filter(|part| part.writes).copied().collect();
            self.begin(id, None, parts);
        }
    }

    fn follow(&mut self, at: usize, round: Round) {
        let run = &mut self.runs[at];
        round.messages.iter().for_each(|(part, message)| run.flights[*part].push_back(Flight::Request(*message)));
        let outcome = match round.then {
            Then::Answers | Then::AnswersAgain => return,
            Then::Choice => {
                let round = run.coordinator.write(|part| run.parts[part].writes);
                return self.follow(at, round);
            }
            Then::End(outcome) => outcome,
        };
        run.has_ended = true;
        let (id, client) = (run.id, run.client);
        if let Some(client) = client {
            self.histories[id as usize].ended = Some((self.step, outcome));
            self.remaining[client] -= usize::from(!matches!(outcome, Outcome::NotRun | Outcome::NoRecord));
        }
        // The wait for `KEPT_MS` ends when the first coordinator has ended.
        let is_awaited = self.runs.iter().any(|run| run.id == id && run.client.is_some() && !run.has_ended);
        for shard in
            self.shards.iter_mut().filter(|shard| outcome == Outcome::Committed && !is_awaited && !shard.is_down)
        {
            assert!(!matches!(shard.state_of(id), Answer::Prepared { .. }), "all shards have committed");
            shard.store(|data| _ = data.records.remove(&id));
        }
    }

    /// Moves the first message of a connection one step further.
    fn advance(&mut self, at: usize, part_number: usize) {
        let run = &mut self.runs[at];
        let (part, flights) = (run.parts[part_number], &mut run.flights[part_number]);
        let shard = &mut self.shards[part.shard];
        let next = match flights.pop_front() {
            None => return,
            Some(Flight::Request(message)) if shard.is_down => match message {
                _ if !message.needs_answer() => return,
                _ if message.is_about_record() => Flight::Answer(Answer::Lost),
                _ => Flight::Answer(Answer::Refused),
            },
            Some(Flight::Request(message)) => {
                let flight = shard.handle(run.id, part, message, self.step, &mut self.histories[run.id as usize]);
                if !message.needs_answer() {
                    return;
                }
                flight
            }
            Some(Flight::Waiting) if shard.holds.state(shard.tickets[&run.id]) != Some(TicketState::Waiting) => {
                Flight::Answer(Answer::Done)
            }
            Some(Flight::Unsafe(answer, 0)) => Flight::Answer(answer),
            Some(waiting @ (Flight::Waiting | Flight::Unsafe(..))) => waiting,
            Some(Flight::Answer(answer)) => {
                return run
                    .coordinator
                    .answer(part_number, answer)
                    .into_iter()
                    .for_each(|round| self.follow(at, round));
            }
        };
        flights.push_front(next);
    }

    fn replicate(&mut self, number: usize) {
        let shard = &mut self.shards[number];
        let Some(data) = shard.stream.pop_front() else { return };
        shard.replica = data;
        let connections = self.runs.iter_mut().flat_map(|run| run.parts.iter().zip(&mut run.flights));
        for flight in connections.filter(|(part, _)| part.shard == number).flat_map(|(_, flights)| flights) {
            if let Flight::Unsafe(_, count) = flight {
                *count = count.saturating_sub(1);
            }
        }
    }

    fn cut(&mut self, is_cut: impl Fn(Option<usize>, usize) -> bool) {
        for run in &mut self.runs {
            for (part, flights) in run.parts.iter().zip(&mut run.flights).filter(|it| is_cut(run.client, it.0.shard)) {
                flights.retain(|flight| !matches!(flight, Flight::Request(message) if !message.needs_answer()));
                flights.iter_mut().for_each(|flight| *flight = Flight::Answer(Answer::Lost));
                self.shards[part.shard].release_unless_prepared(run.id);
            }
        }
    }

    fn fail(&mut self, failure: Failure) {
        match failure {
            Failure::None => {}
            Failure::KillPrimary(number) => {
                self.cut(|_, shard| shard == number);
                let data = self.shards[number].replica.clone();
                let mut successor = Shard { replica: data.clone(), data, is_down: true, ..Shard::default() };
                for (id, _) in successor.data.records.iter().filter(|(_, (stage, _))| *stage == Stage::Prepared) {
                    let part = self.histories[*id as usize].parts.iter().find(|part| part.shard == number).unwrap();
                    successor.tickets.insert(*id, successor.holds.add_prepared(claim_of(*id, *part)));
                }
                self.shards[number] = successor;
            }
            Failure::KillClient(client) => {
                self.cut(|own, _| own == Some(client));
                self.runs.retain(|run| run.client != Some(client));
                self.remaining[client] = 0;
            }
            Failure::PauseClient(client) => self.paused = Some((client, self.step + 1500)),
            Failure::Cut(client, number) => self.cut(|own, shard| own == Some(client) && shard == number),
        }
    }

    /// Returns false when all work is done.
    fn step(&mut self) -> bool {
        self.step += 1;
        self.paused.take_if(|(_, end)| *end <= self.step);
        self.runs.retain(|run| !run.has_ended || run.flights.iter().any(|flights| !flights.is_empty()));
        let (shard, client) = (self.below(SHARDS), self.below(CLIENTS));
        let is_idle = self.runs.iter().all(|run| run.client != Some(client));
        match self.below(100) {
            0 => self.resume_on(shard),
            1..4 => self.shards[shard].is_down = false,
            4..8 => self.shards[shard].holds.end_overdue(self.step),
            8..16 if is_idle && self.remaining[client] > 0 => self.begin_for(client),
            16..30 => self.replicate(shard),
            _ if !self.runs.is_empty() => {
                let at = self.below(self.runs.len());
                let part = self.below(self.runs[at].parts.len());
                if self.paused.is_none_or(|(client, _)| self.runs[at].client != Some(client)) {
                    self.advance(at, part);
                }
            }
            _ => {}
        }
        let is_clean = |shard: &Shard| shard.data.records.is_empty() && shard.holds.is_empty();
        self.remaining != [0; CLIENTS] || !self.runs.is_empty() || !self.shards.iter().all(is_clean)
    }

    fn check(&self) -> Result<(), String> {
        let list = |shard: usize, key: u16| &self.shards[shard].data.keys[usize::from(key)];
        let (mut edges, mut ran) = (BTreeSet::new(), Vec::new());
        for (id, history) in (0..).zip(&self.histories) {
            let count_in = |part: &Part| list(part.shard, part.key).iter().filter(|other| **other == id).count();
            let counts: BTreeSet<usize> = history.parts.iter().filter(|part| part.writes).map(count_in).collect();
            let has_succeeded = matches!(history.ended, Some((_, Outcome::Ran | Outcome::Committed)));
            let is_right = match history.ended {
                _ if has_succeeded => counts.iter().all(|count| *count == 1),
                Some((_, Outcome::NotRun | Outcome::NoRecord)) => counts.iter().all(|count| *count == 0),
                _ => counts.len() <= 1 && counts.iter().all(|count| *count <= 1),
            };
            if !is_right || history.commit_times.len() > 1 {
                return Err(format!("transaction {id} with the end {:?} has run {counts:?} times", history.ended));
            } else if has_succeeded || counts.contains(&1) {
                ran.push((id, history.began, history.ended.filter(|_| has_succeeded).map(|(step, _)| step)));
                for (shard, key, len) in &history.reads {
                    edges.extend(list(*shard, *key)[..*len].last().map(|earlier| (*earlier, id)));
                    edges.extend(list(*shard, *key).get(*len).map(|later| (id, *later)));
                }
            }
        }
        let lists = self.shards.iter().flat_map(|shard| &shard.data.keys);
        edges.extend(lists.flat_map(|list| list.windows(2)).map(|pair| (pair[0], pair[1])));
        for (id, _, ended) in &ran {
            edges.extend(ran.iter().filter(|it| ended.is_some_and(|ended| ended < it.1)).map(|it| (*id, it.0)));
        }
        while let Some(first) = edges.iter().map(|edge| edge.0).find(|id| edges.iter().all(|edge| edge.1 != *id)) {
            edges.retain(|edge| edge.0 != first);
        }
        if edges.is_empty() { Ok(()) } else { Err(format!("the order has a cycle: {edges:?}")) }
    }
}

/// Returns the number of steps.
fn run(seed: u64, failure: Failure, failing_step: u64) -> u64 {
    let (rng, shards, remaining) = (Rng::from_seed(seed), Default::default(), [2; CLIENTS]);
    let mut world = World { rng, step: 0, shards, runs: Vec::new(), histories: Vec::new(), remaining, paused: None };
    while world.step() {
        assert!(world.step < STEPS_MAX, "seed {seed}, {failure:?} at step {failing_step}: slots stay held");
        if world.step == failing_step {
            world.fail(failure);
        }
    }
    world.check().unwrap_or_else(|fault| panic!("seed {seed}, {failure:?} at step {failing_step}: {fault}"));
    world.step
}

#[test]
fn no_failure_at_any_step_tears_a_transaction() {
    run_seeds("transactions", 3, |seed, _| {
        let (client, primaries) = (seed as usize % CLIENTS, (0..SHARDS).map(Failure::KillPrimary));
        let of_client =
            [Failure::KillClient(client), Failure::PauseClient(client), Failure::Cut(client, client % SHARDS)];
        for failure in primaries.chain(of_client) {
            (1..run(seed, Failure::None, 0)).for_each(|step| _ = run(seed, failure, step));
        }
    });
}

//! The decisions of a coordinator. It works in rounds: it sends messages, and goes on when each has its answer.
//!
//! The shards are numbered in an order that all coordinators share. After a conflict, a coordinator waits for its holds in
//! this order. So no two coordinators wait for each other.

use smallvec::SmallVec;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    Hold {
        may_wait: bool,
    },
    Confirm,
    Apply,
    Prepare,
    Ask,
    /// All parts get this Unix time in the log.
    Commit {
        time_ms: u64,
    },
    Release,
    Abort,
}

impl Message {
    /// Returns true if the coordinator waits for an answer. The loss of a Release or an Abort does no harm.
    pub fn needs_answer(self) -> bool {
        !matches!(self, Message::Release | Message::Abort)
    }

    /// Returns true if any primary of the shard can answer. The other messages need the session with the hold.
    pub fn is_about_record(self) -> bool {
        matches!(self, Message::Ask | Message::Commit { .. } | Message::Abort)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// To Hold, Confirm and Apply.
    Done,
    /// To a Hold that may not wait.
    Busy,
    /// The message has had no effect, and never will.
    Refused,
    Prepared {
        time_ms: u64,
    },
    Committed {
        time_ms: u64,
    },
    NoRecord,
    /// The message may have had its effect.
    Lost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has run, and has no records.
    Ran,
    /// It has run on all shards, so its records can go.
    Committed,
    NotRun,
    /// A shard has no record. See [`PROOF_MS`](super::PROOF_MS).
    NoRecord,
    /// The only shard that writes has not answered.
    Unknown,
}

/// What follows the messages of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// [`Coordinator::answer`], for each message that needs an answer.
    Answers,
    /// Like `Answers`, but the round repeats messages without a usable answer. The caller pauses before it sends them.
    AnswersAgain,
    /// All slots are held. [`Coordinator::write`] or [`Coordinator::cancel`].
    Choice,
    End(Outcome),
}

#[derive(Debug)]
pub struct Round {
    /// Each with the number of its shard.
    pub messages: SmallVec<[(usize, Message); 4]>,
    pub then: Then,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Holding,
    Confirming,
    Applying,
    Voting,
    Committing { time_ms: u64 },
}

#[derive(Clone, Copy, Default)]
struct Shard {
    /// The last answer in this phase.
    answer: Option<Answer>,
    may_hold: bool,
    writes: bool,
}

pub struct Coordinator {
    phase: Phase,
    shards: SmallVec<[Shard; 4]>,
    missing_answers: usize,
}

impl Coordinator {
    pub fn begin(shard_count: usize) -> (Coordinator, Round) {
        let mut coordinator = Coordinator::new(Phase::Holding, shard_count, Shard::default());
        let round = coordinator.round(Then::Answers, |_, _| Some(Message::Hold { may_wait: shard_count == 1 }));
        (coordinator, round)
    }

    /// Takes over a transaction with records on this many shards.
    pub fn resume(shard_count: usize) -> (Coordinator, Round) {
        let mut coordinator = Coordinator::new(Phase::Voting, shard_count, Shard { writes: true, ..Shard::default() });
        let round = coordinator.round(Then::Answers, |_, _| Some(Message::Ask));
        (coordinator, round)
    }

    fn new(phase: Phase, shard_count: usize, shard: Shard) -> Coordinator {
        assert!(shard_count > 0, "a transaction has a shard");
        Coordinator { phase, shards: SmallVec::from_elem(shard, shard_count), missing_answers: 0 }
    }

    /// Returns true if the transaction may run even if this coordinator stops.
    pub fn may_have_effect(&self) -> bool {
        !matches!(self.phase, Phase::Holding | Phase::Confirming)
    }

    /// Returns the next round after the last answer of this one.
    pub fn answer(&mut self, shard: usize, answer: Answer) -> Option<Round> {
        self.shards[shard].answer = Some(answer);
        self.missing_answers -= 1;
        (self.missing_answers == 0).then(|| match self.phase {
            Phase::Holding => self.after_holds(),
            Phase::Confirming => self.after_confirmations(),
            Phase::Applying => match answer {
                Answer::Done => self.end(Outcome::Ran),
                Answer::Refused => self.end(Outcome::NotRun),
                _ => self.end(Outcome::Unknown),
            },
            Phase::Voting => self.after_votes(),
            Phase::Committing { time_ms } => self.after_commits(time_ms),
        })
    }

    /// Goes on after [`Then::Choice`]. `writes` tells if the part of a shard writes.
    pub fn write(&mut self, writes: impl Fn(usize) -> bool) -> Round {
        self.shards.iter_mut().enumerate().for_each(|(number, shard)| shard.writes = writes(number));
        self.enter(Phase::Confirming);
        match self.shards.iter().all(|shard| shard.writes) {
            true => self.after_confirmations(),
            false => self.round(Then::Answers, |_, shard| (!shard.writes).then_some(Message::Confirm)),
        }
    }

    pub fn cancel(&mut self) -> Round {
        assert!(!self.may_have_effect(), "a prepared transaction ends only by the answers of its shards");
        self.end(Outcome::NotRun)
    }

    fn after_holds(&mut self) -> Round {
        if self.shards.iter().any(|shard| !matches!(shard.answer, None | Some(Answer::Done | Answer::Busy))) {
            return self.cancel();
        }
        let Some(first) = self.shards.iter().position(|shard| shard.answer != Some(Answer::Done)) else {
            return self.round(Then::Choice, |_, _| None);
        };
        self.round(Then::Answers, |number, shard| match number == first {
            true => Some(Message::Hold { may_wait: true }),
            false => (number > first && shard.answer == Some(Answer::Done)).then_some(Message::Release),
        })
    }

    fn after_confirmations(&mut self) -> Round {
        if self.shards.iter().any(|shard| !shard.writes && shard.answer != Some(Answer::Done)) {
            return self.cancel();
        }
        let (phase, message) = match self.shards.iter().filter(|shard| shard.writes).count() {
            0 => return self.end(Outcome::Ran),
            1 => (Phase::Applying, Message::Apply),
            _ => (Phase::Voting, Message::Prepare),
        };
        self.enter(phase);
        self.round(Then::Answers, |_, shard| shard.writes.then_some(message))
    }

    fn after_votes(&mut self) -> Round {
        let votes = || self.shards.iter().filter(|shard| shard.writes).map(|shard| shard.answer);
        let committed_ms = votes().find_map(|vote| match vote {
            Some(Answer::Committed { time_ms }) => Some(time_ms),
            _ => None,
        });
        let prepared_ms = votes().try_fold(0, |latest_ms, vote| match vote {
            Some(Answer::Prepared { time_ms }) => Some(time_ms.max(latest_ms)),
            _ => None,
        });
        if let Some(time_ms) = committed_ms.or(prepared_ms) {
            self.enter(Phase::Committing { time_ms });
            return self.round(Then::Answers, |_, shard| shard.writes.then_some(Message::Commit { time_ms }));
        }
        let outcome = if votes().any(|vote| vote == Some(Answer::Refused)) {
            Outcome::NotRun
        } else if votes().any(|vote| vote == Some(Answer::NoRecord)) {
            Outcome::NoRecord
        } else {
            let is_open = |shard: &Shard| shard.writes && !matches!(shard.answer, Some(Answer::Prepared { .. }));
            return self.round(Then::AnswersAgain, |_, shard| is_open(shard).then_some(Message::Ask));
        };
        self.round(Then::End(outcome), |_, shard| match shard.answer {
            _ if !shard.writes => None,
            Some(Answer::Refused) => Some(Message::Release),
            _ => Some(Message::Abort),
        })
    }

    fn after_commits(&mut self, time_ms: u64) -> Round {
        let is_open =
            |shard: &Shard| shard.writes && !matches!(shard.answer, Some(Answer::Committed { .. } | Answer::NoRecord));
        match self.shards.iter().any(is_open) {
            true => self.round(Then::AnswersAgain, |_, shard| is_open(shard).then_some(Message::Commit { time_ms })),
            false => self.round(Then::End(Outcome::Committed), |_, _| None),
        }
    }

    /// Ends a transaction without records.
    fn end(&mut self, outcome: Outcome) -> Round {
        self.round(Then::End(outcome), |_, shard| {
            (outcome != Outcome::Ran && shard.may_hold).then_some(Message::Release)
        })
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.shards.iter_mut().for_each(|shard| shard.answer = None);
    }

    fn round(&mut self, then: Then, message_for: impl Fn(usize, &Shard) -> Option<Message>) -> Round {
        assert_eq!(self.missing_answers, 0, "the last round is complete");
        let mut messages = SmallVec::new();
        for (number, shard) in self.shards.iter_mut().enumerate() {
            let Some(message) = message_for(number, shard) else { continue };
            (shard.answer, shard.may_hold) = (None, message != Message::Release);
            self.missing_answers += usize::from(message.needs_answer());
            messages.push((number, message));
        }
        Round { messages, then }
    }
}

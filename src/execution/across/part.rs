//! A *part* is what one shard runs for a transaction. It is a sequence of RESP arrays: a head, and then the steps. Each step
//! begins with its kind and its database. Prepared records contain parts, so `docs/disk-format.md` describes them.

use crate::base::number::{DecimalText, parse_u64};
use crate::engine::Session;
use crate::resp::parser::parse_arrays;
use crate::resp::{Protocol, ReplyWriter, write_command};
use crate::store::{DbIndex, ValueType};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// Runs a command of the client, and replies.
    Run,
    /// Runs a command that stands for a piece of the client's command, and replies.
    Derived,
    /// Checks and counts a command of the client that has run in pieces.
    Count,
    /// `key [expiry payload]`: replaces or removes a key, without events.
    Put,
    /// `key name [field ...]`: publishes a keyspace event.
    Event,
    /// `key`: replies with its [`KeyState`].
    State,
    /// `key`: replies with null, or with its expiry, its payload and its [`KeyState`].
    Value,
    /// Like `Value`, for a key that will only be replaced. A large value has an empty payload.
    Outline,
    /// `prefix slot`: checks a new rule. Replies with each matching key, and with what `Value` gives for it.
    Matching,
    /// `function`: replies with the code of its library, or with null.
    Library,
    /// Runs a command with which an evaluated script has published.
    Publish,
    /// `key`: records a read of the client, for CLIENT TRACKING.
    Track,
}

const KINDS: [(StepKind, &[u8]); 12] = [
    (StepKind::Run, b"run"),
    (StepKind::Derived, b"derived"),
    (StepKind::Count, b"count"),
    (StepKind::Put, b"put"),
    (StepKind::Event, b"event"),
    (StepKind::State, b"state"),
    (StepKind::Value, b"value"),
    (StepKind::Outline, b"outline"),
    (StepKind::Matching, b"matching"),
    (StepKind::Library, b"library"),
    (StepKind::Publish, b"publish"),
    (StepKind::Track, b"track"),
];

impl StepKind {
    pub fn has_reply(self) -> bool {
        !matches!(self, StepKind::Count | StepKind::Put | StepKind::Event | StepKind::Publish | StepKind::Track)
    }

    pub fn has_command(self) -> bool {
        matches!(self, StepKind::Run | StepKind::Derived | StepKind::Count | StepKind::Publish)
    }

    pub fn write(self, out: &mut Vec<u8>, db: DbIndex, words: &[&[u8]]) {
        let mut array = ReplyWriter::new(out, Protocol::Resp2);
        array.array(words.len() + 2);
        array.bulk(KINDS[self as usize].1);
        array.bulk(DecimalText::new(db.into()).as_bytes());
        words.iter().for_each(|word| array.bulk(word));
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Step<'p> {
    pub kind: StepKind,
    pub db: DbIndex,
    /// Not empty.
    pub words: Vec<&'p [u8]>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Part<'p> {
    pub user: &'p [u8],
    pub protocol: Protocol,
    /// The part is refused if a watched key has changed.
    pub checks_watch: bool,
    /// The part is refused while the memory is full.
    pub needs_memory: bool,
    pub steps: Vec<Step<'p>>,
}

impl<'p> Part<'p> {
    pub fn write_head(out: &mut Vec<u8>, session: &Session, checks_watch: bool, needs_memory: bool) {
        let switches =
            [session.protocol == Protocol::Resp3, checks_watch, needs_memory].map(|is_on| b'0' + u8::from(is_on));
        write_command(out, &[session.user().map_or(&[][..], |user| &user.name), &switches]);
    }

    pub fn decode(bytes: &'p [u8]) -> Option<Part<'p>> {
        let mut arrays = parse_arrays(bytes)?.into_iter();
        let [user, switches] = arrays.next()?[..] else { return None };
        let [is_resp3, checks_watch, needs_memory] = <[u8; 3]>::try_from(switches).ok()?.map(|digit| digit == b'1');
        let step = |mut words: Vec<&'p [u8]>| {
            let [name, db, _, ..] = words[..] else { return None };
            let (kind, db) = (KINDS.iter().find(|kind| kind.1 == name)?.0, parse_u64(db)?.try_into().ok()?);
            words.drain(..2);
            let is_complete = match kind {
                StepKind::Put => matches!(words.len(), 1 | 3),
                StepKind::Event | StepKind::Matching => words.len() > 1,
                _ => true,
            };
            is_complete.then_some(Step { kind, db, words })
        };
        let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        Some(Part { user, protocol, checks_watch, needs_memory, steps: arrays.map(step).collect::<Option<_>>()? })
    }
}

/// Empty for a missing key. Otherwise one byte with the type, and for a stream its last id.
#[derive(Clone, Copy)]
pub struct KeyState<'s>(pub &'s [u8]);

impl<'s> KeyState<'s> {
    pub fn exists(self) -> bool {
        !self.0.is_empty()
    }

    pub fn has_type(self, value_type: ValueType) -> bool {
        self.0.first() == Some(&(value_type as u8))
    }

    pub fn last_stream_id(self) -> &'s [u8] {
        self.0.get(1..).filter(|id| !id.is_empty()).unwrap_or(b"0-0")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::random::Rng;
    use crate::cluster::transactions::record::{RecordHead, Stage, TransactionRecord};
    use crate::engine::clients::ClientHandle;

    #[test]
    fn the_record_of_the_first_release_has_its_part() {
        let record = TransactionRecord::decode(include_bytes!("../../../tests/fixtures/transaction-v1")).unwrap();
        let RecordHead { id, stage, time_ms, patience_ms, shards, slots } = &record.head;
        assert_eq!((*id, *stage, *time_ms, *patience_ms), (77, Stage::Prepared, 1_800_000_000_000, 400));
        assert_eq!((shards.len(), slots.listed()[1].number()), (2, 15_495));
        let part = Part::decode(record.body()).unwrap();
        assert_eq!((part.user, part.protocol, part.checks_watch), (&b"default"[..], Protocol::Resp2, true));
        let kinds: Vec<StepKind> = part.steps.iter().map(|step| step.kind).collect();
        assert_eq!(kinds, [StepKind::Put, StepKind::Event, StepKind::Run, StepKind::Derived, StepKind::Count]);
        assert_eq!(part.steps[2], Step { kind: StepKind::Run, db: 2, words: vec![b"INCRBY", b"a", b"5"] });
    }

    #[test]
    fn random_parts_keep_their_steps_and_damaged_ones_cause_no_panic() {
        for seed in 0..500 {
            let (rng, mut bytes) = (&mut Rng::from_seed(seed), Vec::new());
            Part::write_head(&mut bytes, &Session::trusted(Arc::new(ClientHandle::placeholder())), true, false);
            let step = |_| {
                let words = (0..3).map(|_| &b"*1\r\n$"[..rng.below(6) as usize]).collect();
                Step { kind: KINDS[rng.below(12) as usize].0, db: rng.below(1 << 16) as DbIndex, words }
            };
            let steps: Vec<Step<'_>> = (0..seed % 5).map(step).collect();
            steps.iter().for_each(|step| step.kind.write(&mut bytes, step.db, &step.words));
            let part = Part { user: b"", protocol: Protocol::Resp2, checks_watch: true, needs_memory: false, steps };
            assert_eq!(Part::decode(&bytes).as_ref(), Some(&part), "seed {seed}");
            bytes.truncate(rng.below(bytes.len() as u64) as usize);
            assert_ne!(Part::decode(&bytes), Some(part), "seed {seed}");
        }
    }
}

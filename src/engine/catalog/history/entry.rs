//! The stored form of a file of the history.
//!
//! ```text
//! file   the entries, oldest first. Each entry is one payload in the format of FUNCTION DUMP
//! entry  a head; each `Undo`
//! head   "#!change 1\n"; the Unix time in milliseconds; the digests before and after the change; the `Cause`.
//!        Each number has 8 bytes, little-endian
//! ```

use cairn_search::{Decoder, Definitions, Encoder, Undo};

use crate::engine::catalog::payload_file::{UNFINISHED, payloads};
use crate::rdb::libraries;

const HEAD_START: &[u8] = b"#!change 1\n";

/// [`Definitions::content_digest`] before and after a change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Digests {
    pub before: u64,
    pub after: u64,
}

impl Digests {
    pub fn unchanged(definitions: &Definitions) -> Digests {
        let digest = definitions.content_digest();
        Digests { before: digest, after: digest }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Command = 0,
    /// A transaction or a script. A flush also runs as a transaction.
    Transaction = 1,
    /// CLUSTER RESET, or a transaction with this command.
    Reset = 2,
}

/// The change of one command or transaction.
pub struct Entry {
    pub(super) time_ms: u64,
    pub(super) digests: Digests,
    pub(super) cause: Cause,
    /// The stored form of each [`Undo`].
    pub(super) undos: Vec<Vec<u8>>,
}

impl Entry {
    /// Returns `None` if there is nothing to undo.
    pub fn between(old: &Definitions, new: &Definitions, time_ms: u64, cause: Cause) -> Option<Entry> {
        let undos: Vec<Vec<u8>> = Undo::between(old, new).iter().map(Undo::encode).collect();
        let digests = || Digests { before: old.content_digest(), after: new.content_digest() };
        (!undos.is_empty()).then(|| Entry { time_ms, digests: digests(), cause, undos })
    }

    /// Returns a *mark*: an entry without undos. It shows which definitions existed at this time.
    pub(super) fn mark(time_ms: u64, digests: Digests) -> Entry {
        Entry { time_ms, digests, cause: Cause::Command, undos: Vec::new() }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        for number in [self.time_ms, self.digests.before, self.digests.after, self.cause as u64] {
            encoder.number(number);
        }
        let head = [HEAD_START, &encoder.finish()].concat();
        libraries::encode([&head].into_iter().chain(&self.undos).map(Vec::as_slice), false)
    }

    fn decode(mut items: Vec<Vec<u8>>) -> Option<Entry> {
        let read = |head: &mut Decoder<'_>| Some([head.number()?, head.number()?, head.number()?, head.number()?]);
        let [time_ms, before, after, cause] = Decoder::read_all(items.first()?.strip_prefix(HEAD_START)?, read)?;
        let cause = [Cause::Command, Cause::Transaction, Cause::Reset].into_iter().find(|it| *it as u64 == cause)?;
        Some(Entry { time_ms, digests: Digests { before, after }, cause, undos: items.split_off(1) })
    }
}

pub(super) struct FileContent {
    /// The entries before the first damage.
    pub entries: Vec<Entry>,
    /// The offset after the last of these entries.
    pub end: u64,
    pub is_damaged: bool,
}

impl FileContent {
    pub fn decode(bytes: &[u8]) -> FileContent {
        let (mut entries, mut end) = (Vec::new(), 0);
        for (items, payload_end) in payloads(bytes).map_while(Result::ok) {
            let Some(entry) = Entry::decode(items) else { break };
            entries.push(entry);
            end = payload_end;
        }
        FileContent { entries, end: end as u64, is_damaged: bytes.get(end).is_some_and(|first| *first != UNFINISHED) }
    }
}

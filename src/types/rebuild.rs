//! Creates the commands that rebuild a key with its value and expiry. They are used for effects that copy a key to
//! another slot, for compacted logs, for moves and for imported data sets.

use smallvec::SmallVec;

use super::kind::with_kind;
use super::rdb::value::{RdbValue, encode_payload};
use super::{Form, Part, ValueKind};
use crate::base::number::DecimalText;
use crate::store::EntryRef;
use crate::types::features::FeatureSet;

/// A large collection is split into commands of about this size.
const CHUNK_BYTES: usize = 16 << 10;
/// Approximate overhead of an argument, in bytes.
const ARGUMENT_OVERHEAD_BYTES: usize = 16;

/// Receiver of commands.
pub(super) type Emit<'a> = dyn FnMut(&[&[u8]]) + 'a;

/// The commands for one key. Joins items to commands of about [`CHUNK_BYTES`].
pub(super) struct Rebuild<'a> {
    pub key: &'a [u8],
    expiry_ms: Option<u64>,
    emit: &'a mut Emit<'a>,
    /// The name of the unfinished command.
    name: &'static [u8],
    /// Its arguments after the key, one after the other.
    arguments: Vec<u8>,
    /// For each argument, the offset in `arguments` at which it ends.
    ends: Vec<usize>,
    /// The commands that follow the unfinished command.
    later: Vec<Vec<Vec<u8>>>,
}

impl<'a> Rebuild<'a> {
    pub fn new(key: &'a [u8], expiry_ms: Option<u64>, emit: &'a mut Emit<'a>) -> Rebuild<'a> {
        Rebuild { key, expiry_ms, emit, name: b"", arguments: Vec::new(), ends: Vec::new(), later: Vec::new() }
    }

    /// Emits a whole command.
    pub fn emit(&mut self, command: &[&[u8]]) {
        self.flush();
        (self.emit)(command);
    }

    /// Adds the arguments of an item to a command of the form `name key item ...`.
    pub fn add(&mut self, name: &'static [u8], item: &[&[u8]]) {
        if self.arguments.len() + self.ends.len() * ARGUMENT_OVERHEAD_BYTES >= CHUNK_BYTES {
            self.flush();
        }
        debug_assert!(self.ends.is_empty() || self.name == name, "a type has one command for its items");
        self.name = name;
        for argument in item {
            self.arguments.extend_from_slice(argument);
            self.ends.push(self.arguments.len());
        }
    }

    /// Queues a command. The next flush emits it after the unfinished command.
    pub fn emit_later(&mut self, command: &[&[u8]]) {
        self.later.push(command.iter().map(|argument| argument.to_vec()).collect());
    }

    /// Emits the unfinished command and the commands that follow it.
    pub fn flush(&mut self) {
        if !self.ends.is_empty() {
            let mut start = 0;
            let items = self.ends.drain(..).map(|end| &self.arguments[std::mem::replace(&mut start, end)..end]);
            (self.emit)(&[self.name, self.key].into_iter().chain(items).collect::<Vec<_>>());
            self.arguments.clear();
        }
        for command in self.later.drain(..) {
            (self.emit)(&command.iter().map(Vec::as_slice).collect::<SmallVec<[&[u8]; 8]>>());
        }
    }

    /// Emits a RESTORE with the value and the expiry of `entry`.
    pub fn restore(&mut self, entry: EntryRef<'_>) {
        let expiry = DecimalText::new(entry.expiry_ms().unwrap_or(0) as i64);
        let payload = encode_payload(FeatureSet::REDIS_FORMAT, &RdbValue::Stored(entry), true);
        self.emit(&[b"RESTORE", self.key, expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"]);
    }

    /// Emits the unfinished command, and the command for the expiry.
    pub fn finish(&mut self) {
        self.flush();
        if let Some(expiry_ms) = self.expiry_ms {
            self.emit(&[b"PEXPIREAT", self.key, DecimalText::new(expiry_ms as i64).as_bytes()]);
        }
    }
}

/// Emits the commands for a part. The last command sets the expiry. Otherwise the key could expire midway, and later
/// commands would create a part of it again.
#[inline]
pub(super) fn emit_part<K: ValueKind>(part: Part<'_, K::Head>, out: &mut Rebuild<'_>) {
    let is_end = matches!(part, Part::End(_));
    if let Part::Start(..) = part {
        out.emit(&[b"DEL", out.key]);
    }
    K::rebuild(part, out);
    if is_end {
        out.finish();
    }
}

/// Calls `emit` with each command that is needed to rebuild the entry under the name `key`. The commands replace an
/// existing key.
pub fn emit_rebuild_commands(entry: EntryRef<'_>, key: &[u8], mut emit: impl FnMut(&[&[u8]])) {
    emit_all(entry, &mut Rebuild::new(key, entry.expiry_ms(), &mut emit));
}

fn emit_all(entry: EntryRef<'_>, out: &mut Rebuild<'_>) {
    with_kind!(entry.value_type(), Kind => {
        Kind::for_each_part(entry, Form::Commands, |part| emit_part::<Kind>(part, out))
    });
}

/// Like [`emit_rebuild_commands`], with one RESTORE.
pub fn emit_restore(entry: EntryRef<'_>, key: &[u8], mut emit: impl FnMut(&[&[u8]])) {
    Rebuild::new(key, entry.expiry_ms(), &mut emit).restore(entry);
}

/// Like [`emit_rebuild_commands`] for a string, but each command has at most `part_bytes` of the value.
pub fn emit_string_in_parts(entry: EntryRef<'_>, key: &[u8], part_bytes: usize, mut emit: impl FnMut(&[&[u8]])) {
    emit(&[b"SET", key, b""]);
    // The last part comes first, so that the string gets its whole length at once.
    for (number, part) in entry.value().chunks(part_bytes).enumerate().rev() {
        emit(&[b"SETRANGE", key, DecimalText::new((number * part_bytes) as i64).as_bytes(), part]);
    }
    Rebuild::new(key, entry.expiry_ms(), &mut emit).finish();
}

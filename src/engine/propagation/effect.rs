//! Effects: the changes of write commands, as deterministic Redis commands.
//!
//! The effect of a write is the command itself, unless the handler replaces it. For example, relative expiry times
//! become absolute, and computed values are written out. If a key expires, the effect is DEL.
//!
//! Each effect belongs to one slot. It changes only keys of that slot, and a replay needs only the earlier effects of
//! the slot. So a command that changes several slots has an effect for each slot, and these effects form one
//! transaction.
//!
//! Effects are propagated to all receivers while the slots are still locked, see `feeds.rs`. The log and the
//! replication stream may get different commands: a command that changes several slots is split for the log, but not
//! for the stream.

use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use crate::log::journal::Journal;
use crate::log::journal_health::{JournalError, JournalState};
use crate::log::record::{self, EffectArguments, OwnedEffect};
use crate::log::replication::StreamFile;
use crate::log::space::{Purpose, SpaceAccount};
use crate::log::transaction::{SlotChange, TransactionBuffer};
use crate::store::DbIndex;

/// A log that receives effects.
pub trait EffectSink: Send + Sync {
    /// Appends one effect. The caller holds the lock of the slot. `lane` belongs to the calling thread: the number of
    /// a worker, or [`Engine::background_lane`](crate::engine::Engine::background_lane).
    fn append(&self, lane: usize, change: &SlotChange<'_>) -> Result<(), JournalError>;
    /// Appends the effects of one transaction. The caller holds the locks of all their slots. After a crash, either
    /// all of them are in the log or none.
    fn append_transaction(&self, lane: usize, parts: &TransactionBuffer) -> Result<(), JournalError>;
    /// Returns true if the log accepts all effects. If not, it may still accept removals.
    fn is_running(&self) -> bool;
    /// Returns the reason why the log accepts no effects.
    fn stop_reason(&self) -> Option<String>;
    /// Returns true if the log has failed permanently. Then the last effects may be missing from the log.
    fn has_failed(&self) -> bool;
    /// Returns a ticket: a number that marks the current end of the log. See [`EffectSink::is_durable`].
    fn ticket(&self) -> u64;
    /// Returns true if the effects before the ticket are on the disk.
    fn is_durable(&self, ticket: u64) -> bool;
    /// Starts a sync of the effects before the ticket. Wakes the task when they are on the disk, or when the log
    /// stops.
    fn wake_when_durable(&self, ticket: u64, waker: &Waker);
    /// Waits until all effects so far are on the disk.
    fn make_durable(&self) -> Result<(), JournalError>;
    /// Reserves space for effects of this size. Replaces the earlier reservation of the lane.
    fn reserve(&self, lane: usize, bytes: usize, purpose: Purpose) -> Result<(), JournalError>;
    /// Frees the reserved space that the effects have not used. A log without files does nothing.
    fn end_reservation(&self, _lane: usize) {}
    /// Stores a text as the only record of a file in the directory of the log. The text must survive if the process is
    /// killed. If the write fails, returns false, and the log continues. Logs without files do nothing.
    fn write_file(&self, _name: &str, _text: &str) -> bool {
        true
    }
    /// Returns the size of the file system of the log, or `None` if the log has no files.
    fn disk_bytes(&self) -> Option<u64> {
        None
    }
    /// Returns the account of the disk space, or `None` if the log has no files.
    fn space(&self) -> Option<&Arc<SpaceAccount>> {
        None
    }
    /// Returns the files of the replication stream, and creates them at the first call.
    fn open_stream_file(&self) -> io::Result<Arc<StreamFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns the files of the replication stream, if they are open.
    fn stream_file(&self) -> Option<&StreamFile> {
        None
    }
}

/// A receiver that only collects effects in memory. As an [`EffectSink`], it always has space and never waits.
pub trait MemorySink: Send + Sync {
    fn collect(&self, change: &SlotChange<'_>);
    fn collect_transaction(&self, parts: &TransactionBuffer);
    /// Called before each use of a ticket. Panics if no user of this receiver may wait for the disk.
    fn check_ticket_use(&self) {}
}

impl<T: MemorySink> EffectSink for T {
    fn append(&self, _: usize, change: &SlotChange<'_>) -> Result<(), JournalError> {
        self.collect(change);
        Ok(())
    }

    fn append_transaction(&self, _: usize, parts: &TransactionBuffer) -> Result<(), JournalError> {
        self.collect_transaction(parts);
        Ok(())
    }

    fn is_running(&self) -> bool {
        true
    }

    fn stop_reason(&self) -> Option<String> {
        None
    }

    fn has_failed(&self) -> bool {
        false
    }

    fn ticket(&self) -> u64 {
        self.check_ticket_use();
        0
    }

    fn is_durable(&self, _: u64) -> bool {
        self.check_ticket_use();
        true
    }

    fn wake_when_durable(&self, _: u64, waker: &Waker) {
        self.check_ticket_use();
        waker.wake_by_ref();
    }

    fn make_durable(&self) -> Result<(), JournalError> {
        Ok(())
    }

    fn reserve(&self, _: usize, _: usize, _: Purpose) -> Result<(), JournalError> {
        Ok(())
    }
}

/// Estimates the log space for a request, from its size in bytes and its number of arguments. The estimate includes a
/// DEL for each key, in case the key has expired. `execution/log_space.rs` handles larger effects.
#[inline]
pub fn effect_bytes_for_request(bytes: usize, arguments: usize) -> usize {
    /// Space for each argument, because an argument can become a separate record.
    const PER_ARGUMENT_BYTES: usize = 96;
    /// Space for computed values, and for words that are in the effect but not in the request.
    const EXTRA_BYTES: usize = 8 << 10;
    /// Assumed maximum size of all keys of a request. A longer request consists mainly of values.
    const KEYS_BYTES_MAX: usize = 1 << 20;
    bytes + bytes.min(KEYS_BYTES_MAX) + arguments * PER_ARGUMENT_BYTES + EXTRA_BYTES
}

/// Like [`effect_bytes_for_request`], for a request with these arguments.
#[inline]
pub fn request_log_bytes(args: &[&[u8]]) -> usize {
    effect_bytes_for_request(args.iter().map(|argument| argument.len()).sum(), args.len())
}

/// Returns the log space for the removal of a key.
pub fn del_effect_bytes(key: &[u8]) -> usize {
    record::record_bytes(record::effect_bytes(&[b"DEL", key]))
}

/// Returns the log space for the removal of fields from a hash.
pub fn hdel_effect_bytes<N: AsRef<[u8]>>(key: &[u8], names: &[N]) -> usize {
    let effect: Vec<&[u8]> = [&b"HDEL"[..], key].into_iter().chain(names.iter().map(AsRef::as_ref)).collect();
    record::record_bytes(record::effect_bytes(&effect))
}

impl EffectSink for Journal {
    #[inline]
    fn append(&self, lane: usize, change: &SlotChange<'_>) -> Result<(), JournalError> {
        Journal::append(self, lane, change)
    }

    fn append_transaction(&self, lane: usize, parts: &TransactionBuffer) -> Result<(), JournalError> {
        Journal::append_transaction(self, lane, parts)
    }

    #[inline]
    fn is_running(&self) -> bool {
        Journal::is_running(self)
    }

    fn stop_reason(&self) -> Option<String> {
        self.state().stop_reason()
    }

    fn has_failed(&self) -> bool {
        matches!(self.state(), JournalState::Failed(_))
    }

    fn ticket(&self) -> u64 {
        Journal::ticket(self)
    }

    fn is_durable(&self, ticket: u64) -> bool {
        self.durable_round() >= ticket
    }

    fn wake_when_durable(&self, ticket: u64, waker: &Waker) {
        self.register_waker(ticket, waker);
        self.request_fsync();
    }

    fn make_durable(&self) -> Result<(), JournalError> {
        let ticket = Journal::ticket(self);
        while !self.wait_until_durable(ticket, Duration::from_secs(60))? {}
        Ok(())
    }

    fn reserve(&self, lane: usize, bytes: usize, purpose: Purpose) -> Result<(), JournalError> {
        Journal::reserve(self, lane, bytes, purpose)
    }

    fn end_reservation(&self, lane: usize) {
        Journal::end_reservation(self, lane);
    }

    fn write_file(&self, name: &str, text: &str) -> bool {
        let report = |error: &std::io::Error| tracing::debug!("The file {name} of the log cannot be written: {error}");
        Journal::write_file(self, name, text).inspect_err(report).is_ok()
    }

    fn disk_bytes(&self) -> Option<u64> {
        Journal::disk_bytes(self).ok()
    }

    fn space(&self) -> Option<&Arc<SpaceAccount>> {
        Some(Journal::space(self))
    }

    fn open_stream_file(&self) -> io::Result<Arc<StreamFile>> {
        Journal::open_stream_file(self)
    }

    fn stream_file(&self) -> Option<&StreamFile> {
        Journal::stream_file(self)
    }
}

/// One command of an [`Effect`]. The log stores it under the slot of its key.
#[derive(Debug, PartialEq, Eq)]
pub struct EffectCommand {
    pub db: DbIndex,
    /// Index of the key in the arguments.
    pub key_index: usize,
    /// The arguments in encoded form, because the effect of a large value has very many arguments.
    pub(in crate::engine) encoded: OwnedEffect,
}

impl EffectCommand {
    /// Returns a command whose first argument is the key.
    pub fn new(db: DbIndex, command: &[&[u8]]) -> EffectCommand {
        EffectCommand::from_encoded(db, OwnedEffect::new(command))
    }

    pub fn from_encoded(db: DbIndex, encoded: OwnedEffect) -> EffectCommand {
        EffectCommand { db, key_index: 1, encoded }
    }

    pub fn arguments(&self) -> EffectArguments<'_> {
        self.encoded.view().arguments()
    }

    pub fn key(&self) -> &[u8] {
        self.arguments().nth(self.key_index).expect("the command has its key")
    }

    /// Returns the log space that the command needs.
    pub fn log_bytes(&self) -> usize {
        record::record_bytes(self.encoded.view().bytes().len())
    }
}

/// The effect of the running command, as set by its handler.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Effect {
    /// The command as the client sent it.
    #[default]
    Verbatim,
    /// The command as the client sent it, with one argument replaced.
    ReplacedArgument(u32, Box<[u8]>),
    /// These commands replace the command of the client. If the list is empty, nothing more must be propagated.
    Commands(Vec<EffectCommand>),
    /// The log gets these commands. Replicas get the command as the client sent it, which can be much shorter.
    LogCommands(Vec<EffectCommand>),
}

impl Effect {
    /// Replaces the effect by one command.
    pub fn set(&mut self, db: DbIndex, command: &[&[u8]]) {
        *self = Effect::Commands(vec![EffectCommand::new(db, command)]);
    }

    /// Sets the effect to the command as the client sent it, with another argument at `index`.
    pub fn replace_argument(&mut self, index: usize, argument: &[u8]) {
        *self = Effect::ReplacedArgument(index as u32, argument.into());
    }

    /// Adds a command to the effect. The key must directly follow the command name.
    pub fn add(&mut self, db: DbIndex, command: &[&[u8]]) {
        self.commands().push(EffectCommand::new(db, command));
    }

    /// Adds a command whose key is the argument at `key_index`, for example after a subcommand.
    pub fn add_with_key_index(&mut self, db: DbIndex, key_index: usize, command: &[&[u8]]) {
        self.commands().push(EffectCommand { key_index, ..EffectCommand::new(db, command) });
    }

    /// Adds several commands to the effect. An empty list changes nothing.
    pub fn extend(&mut self, added: Vec<EffectCommand>) {
        if !added.is_empty() {
            self.commands().extend(added);
        }
    }

    fn commands(&mut self) -> &mut Vec<EffectCommand> {
        if !matches!(self, Effect::Commands(_)) {
            *self = Effect::Commands(Vec::new());
        }
        let Effect::Commands(commands) = self else { unreachable!("set above") };
        commands
    }
}

//! A request of a client, and the batch in which it arrives. Both borrow the bytes that the connection has read.

use super::keys::KeyPositions;
use super::registry::Command;
use super::spec::NEVER_QUEUED;
use crate::engine::Session;
use crate::engine::command_keyspace::KeyLocation;

/// Requests of one client that are parsed but have not run yet.
pub struct RequestBatch<'a> {
    /// The arguments of all requests, one after another.
    pub arguments: &'a [&'a [u8]],
    /// For each request, the index in `arguments` after its last argument.
    pub request_ends: &'a [usize],
    /// The requests as they were received, and the index after the last byte of each. Only used for requests of a
    /// primary, and to count the bytes of each slot.
    pub raw: Option<(&'a [u8], &'a [usize])>,
}

impl<'a> RequestBatch<'a> {
    pub(super) fn args(&self, index: usize) -> &'a [&'a [u8]] {
        let start = if index == 0 { 0 } else { self.request_ends[index - 1] };
        &self.arguments[start..self.request_ends[index]]
    }

    pub(super) fn raw_bytes(&self, index: usize) -> &'a [u8] {
        let Some((bytes, ends)) = self.raw else { return &[] };
        let start = if index == 0 { 0 } else { ends[index - 1] };
        &bytes[start..ends[index]]
    }
}

/// A request whose command is known.
///
/// The slot of each key is computed once. Prefetching, locking, the handler and the effects use the result.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub command: &'static Command,
    pub args: &'a [&'a [u8]],
    /// Slot and hash of the key, if the command has exactly one key. For other commands, [`Request::slots`] computes
    /// the slots directly before they are locked, because they can depend on earlier requests of the batch.
    pub key_location: Option<KeyLocation>,
}

impl<'a> Request<'a> {
    pub fn has_valid_arity(self) -> bool {
        self.command.spec.accepts(self.args.len())
    }

    /// Returns true if the request must be queued for EXEC.
    #[inline]
    pub fn is_for_queue(self, session: &Session) -> bool {
        session.transaction.is_some() && !self.command.has(NEVER_QUEUED)
    }

    /// Returns the key of a command that has exactly one key. Returns an empty key for other commands.
    #[inline]
    pub fn single_key(self) -> &'a [u8] {
        match self.command.key_positions {
            KeyPositions::One(at) => self.args[usize::from(at)],
            _ => &[],
        }
    }
}

//! Commands that a server runs completely or not at all: a single command, or a transaction.

use crate::resp::{Reply, write_command};

#[derive(Default)]
pub(super) struct Unit {
    /// The encoded commands.
    pub bytes: Vec<u8>,
    pub count: usize,
}

impl Unit {
    pub fn add(&mut self, command: &[&[u8]]) {
        write_command(&mut self.bytes, command);
        self.count += 1;
    }

    /// Puts MULTI and EXEC around the commands.
    pub fn into_transaction(self) -> Unit {
        let mut all = Unit::default();
        all.add(&[b"MULTI"]);
        all.bytes.extend_from_slice(&self.bytes);
        all.count += self.count;
        all.add(&[b"EXEC"]);
        all
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome<'r> {
    Done,
    /// The server has changed nothing.
    Refused(&'r str),
    /// A command of a transaction has failed while it ran. The other commands have run.
    Partial(&'r str),
}

impl Outcome<'_> {
    /// `replies` are the replies to all commands of a unit.
    pub fn of(replies: &[Reply]) -> Outcome<'_> {
        match (first_error(replies), replies.last().map(Reply::items).and_then(first_error)) {
            (_, Some(error)) => Outcome::Partial(error),
            (Some(error), None) => Outcome::Refused(error),
            (None, None) => Outcome::Done,
        }
    }
}

/// Returns the first error reply. For EXECABORT, returns its cause.
pub(super) fn first_error(replies: &[Reply]) -> Option<&str> {
    let error = replies.iter().find_map(Reply::error)?;
    Some(error.strip_prefix("EXECABORT ").and_then(|rest| rest.split_once(": ")).map_or(error, |(_, cause)| cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_differs_from_a_failure_within_a_transaction() {
        let (ok, error) = (|| Reply::Integer(1), |text: &str| Reply::Error(text.into()));
        assert_eq!(Outcome::of(&[ok(), ok(), Reply::Array(vec![ok()])]), Outcome::Done);
        assert_eq!(Outcome::of(&[ok(), error("OOM a"), error("EXECABORT b")]), Outcome::Refused("OOM a"));
        assert_eq!(Outcome::of(&[ok(), ok(), error("EXECABORT of: MISCONF a: b")]), Outcome::Refused("MISCONF a: b"));
        assert_eq!(Outcome::of(&[ok(), Reply::Array(vec![ok(), error("ERR a")])]), Outcome::Partial("ERR a"));
    }
}

//! Sends the commands of a restore to one primary in batches. The server runs a batch while the next one is collected.
//!
//! A server can refuse writes for a short time, for example until a checkpoint has freed disk space. The refused
//! commands are then sent again, before the next batch. So the commands of each key run once, and in their order.
//!
//! If the server refuses a command of a key and runs a later one, the key is *broken*. The caller must send it again.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use redis_protocol::resp2::types::OwnedFrame;

use crate::base::clock;
use crate::resp::write_command;
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

/// A batch is sent when it has this size.
const BATCH_BYTES: usize = 128 << 10;
/// Maximum number of commands in a batch. Their replies must fit into `client-output-buffer-limit`.
const BATCH_COMMANDS_MAX: usize = 1000;
/// The restore fails if a server refuses a command for this time.
const RETRY_TIMEOUT_MS: u64 = 30_000;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns true for the error reply to a command that has not run, and may succeed later.
fn is_temporary(error: &str) -> bool {
    error.starts_with("BUSY ")
        || error.starts_with("CLUSTERDOWN ")
        || error.starts_with("NOREPLICAS ")
        || error.starts_with("MISCONF ") && error.contains("No space left")
}

/// Runs a write. Repeats it while the server refuses it temporarily.
pub(super) fn run_with_retries(client: &mut Client, command: &[&[u8]]) -> Result<(), ToolError> {
    repeat_while_refused(client, |client| client.run_all(&[command]))
}

/// Calls `attempt` until the server accepts the command, or [`RETRY_TIMEOUT_MS`] has passed. Fails at once at an error
/// that is not temporary. `attempt` sends one command, and returns its reply.
fn repeat_while_refused(
    client: &mut Client,
    attempt: impl Fn(&mut Client) -> Result<Vec<OwnedFrame>, ToolError>,
) -> Result<(), ToolError> {
    let deadline_ms = clock::steady_ms() + RETRY_TIMEOUT_MS;
    loop {
        match attempt(client)?.pop() {
            Some(OwnedFrame::Error(error)) if is_temporary(&error) && clock::steady_ms() < deadline_ms => {
                std::thread::sleep(RETRY_PAUSE);
            }
            Some(OwnedFrame::Error(error)) => return Err(client.refusal(error)),
            _ => return Ok(()),
        }
    }
}

/// The database and the name of each key.
type KeySet = BTreeSet<(u64, Vec<u8>)>;

fn contains(keys: &KeySet, db: u64, key: &[u8]) -> bool {
    !keys.is_empty() && keys.contains(&(db, key.to_vec()))
}

struct Command {
    db: u64,
    /// `None` for SELECT.
    key: Option<Vec<u8>>,
    /// The position of the command in [`Batch::bytes`].
    range: Range<usize>,
}

/// A batch selects its databases itself, because it may be sent on a new connection.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    commands: Vec<Command>,
}

impl Batch {
    fn add(&mut self, db: u64, command: &[&[u8]]) {
        if self.commands.last().is_none_or(|last| last.db != db) {
            self.push(db, None, &[b"SELECT", db.to_string().as_bytes()]);
        }
        self.push(db, Some(command[1].to_vec()), command);
    }

    fn push(&mut self, db: u64, key: Option<Vec<u8>>, command: &[&[u8]]) {
        let start = self.bytes.len();
        write_command(&mut self.bytes, command);
        self.commands.push(Command { db, key, range: start..self.bytes.len() });
    }

    /// Returns the commands that must be sent again. If a key becomes broken in this batch, adds it to `broken`.
    /// Fails at an error that is not temporary. Errors of broken keys are ignored.
    fn refused(&self, replies: &[OwnedFrame], broken: &mut KeySet) -> Result<Vec<&Command>, String> {
        let (mut refused, mut refused_keys, mut select_error) = (Vec::new(), KeySet::new(), None::<&String>);
        for (command, reply) in self.commands.iter().zip(replies) {
            let error = if let OwnedFrame::Error(error) = reply { Some(error) } else { None };
            let is_refused = error.is_some_and(|error| is_temporary(error));
            match (&command.key, error, select_error) {
                (None, Some(error), _) if !is_refused => return Err(error.clone()),
                (None, ..) => select_error = error,
                (Some(key), ..) if is_refused => {
                    refused.push(command);
                    refused_keys.insert((command.db, key.clone()));
                }
                // After a refused SELECT, the command has run in the wrong database.
                (Some(_), _, Some(error)) => return Err(error.clone()),
                (Some(key), ..) if contains(&refused_keys, command.db, key) || contains(broken, command.db, key) => {
                    broken.insert((command.db, key.clone()));
                }
                (Some(_), Some(error), None) => return Err(error.clone()),
                (Some(_), None, None) => {}
            }
        }
        refused.retain(|command| command.key.as_ref().is_some_and(|key| !contains(broken, command.db, key)));
        Ok(refused)
    }
}

#[derive(Default)]
pub(super) struct Pipeline {
    /// The batch whose replies are not read yet.
    sent: Batch,
    next: Batch,
    broken: KeySet,
}

impl Pipeline {
    /// Adds a command whose first argument is its key.
    pub fn add(&mut self, client: &mut Client, db: u64, command: &[&[u8]]) -> Result<(), ToolError> {
        self.next.add(db, command);
        let is_full = self.next.bytes.len() >= BATCH_BYTES || self.next.commands.len() >= BATCH_COMMANDS_MAX;
        if is_full { self.send_next(client) } else { Ok(()) }
    }

    /// Returns when all commands have run.
    pub fn finish(&mut self, client: &mut Client) -> Result<(), ToolError> {
        self.send_next(client)?;
        self.complete_sent(client)
    }

    pub fn has_broken_keys(&self) -> bool {
        !self.broken.is_empty()
    }

    pub fn is_broken(&self, db: u64, key: &[u8]) -> bool {
        contains(&self.broken, db, key)
    }

    fn send_next(&mut self, client: &mut Client) -> Result<(), ToolError> {
        self.complete_sent(client)?;
        self.sent = std::mem::take(&mut self.next);
        client.send(&self.sent.bytes, self.sent.commands.len())
    }

    fn complete_sent(&mut self, client: &mut Client) -> Result<(), ToolError> {
        let (sent, replies) = (std::mem::take(&mut self.sent), client.read_replies()?);
        let refused = sent.refused(&replies, &mut self.broken).map_err(|text| client.refusal(text))?;
        // Each command is sent alone, because the server may refuse one command of a key and run the next.
        let mut selected_db = None;
        for Command { db, range, .. } in refused {
            if selected_db.replace(*db) != Some(*db) {
                run_with_retries(client, &[b"SELECT", db.to_string().as_bytes()])?;
            }
            repeat_while_refused(client, |client| {
                client.send(&sent.bytes[range.clone()], 1)?;
                client.read_replies()
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = "MISCONF Errors writing to the AOF file: No space left on device";

    fn refused(errors: [&str; 4]) -> Result<Vec<usize>, String> {
        refused_with(errors, &mut KeySet::new())
    }

    /// Returns the numbers of the commands to repeat. The batch has SELECT, two commands for `a`, and one for `b`.
    fn refused_with(errors: [&str; 4], broken: &mut KeySet) -> Result<Vec<usize>, String> {
        let mut batch = Batch::default();
        [b"a", b"a", b"b"].into_iter().for_each(|key| batch.add(3, &[b"RPUSH", key, b"x"]));
        let reply =
            |error: &str| if error.is_empty() { OwnedFrame::Integer(1) } else { OwnedFrame::Error(error.into()) };
        let number = |command: &Command| batch.commands.iter().position(|other| other.range == command.range).unwrap();
        Ok(batch.refused(&errors.map(reply), broken)?.into_iter().map(number).collect())
    }

    #[test]
    fn refused_commands_are_repeated_only_in_their_order() {
        assert_eq!(refused(["", "", "", ""]), Ok(vec![]));
        assert_eq!(refused(["", "", FULL, ""]), Ok(vec![2]));
        assert_eq!(refused(["", FULL, FULL, FULL]), Ok(vec![1, 2, 3]));
        assert_eq!(refused(["BUSY script"; 4]), Ok(vec![1, 2, 3]));
        assert_eq!(refused(["BUSY script", "", "", ""]), Err("BUSY script".into()));
        assert_eq!(refused(["", FULL, FULL, "OOM full"]), Err("OOM full".into()));
    }

    #[test]
    fn a_refusal_in_the_middle_of_a_key_breaks_only_this_key() {
        for later_reply in ["", "ERR no such key"] {
            let mut broken = KeySet::new();
            assert_eq!(refused_with(["", FULL, later_reply, FULL], &mut broken), Ok(vec![3]));
            assert_eq!(broken, KeySet::from([(3, b"a".to_vec())]));
            assert_eq!(refused_with(["", "ERR no such key", FULL, ""], &mut broken), Ok(vec![]));
            assert_eq!(refused_with(["", "", "", "OOM full"], &mut broken), Err("OOM full".into()));
        }
    }
}

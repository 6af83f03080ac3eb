//! Sends the keys of a restore to one primary in batches. The server runs a batch while the next one is collected.
//!
//! Each key is one [`Unit`]. A server can refuse writes for a short time, for example until a checkpoint has freed disk
//! space. The refused keys are then sent again, before the next batch.

use std::ops::Range;
use std::time::Duration;

use super::unit::{Outcome, Unit};
use crate::base::clock;
use crate::resp::Reply;
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

/// A batch is sent when it has this size.
const BATCH_BYTES: usize = 128 << 10;
/// A batch is sent when it has this many commands. Their replies must fit into `client-output-buffer-limit`.
const BATCH_COMMANDS: usize = 500;
/// The restore fails if a server refuses a command for this time.
const RETRY_TIMEOUT_MS: u64 = 30_000;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns true for the error reply to a command that has not run, and may succeed later.
fn is_temporary(error: &str) -> bool {
    error.starts_with("BUSY ")
        || error.starts_with("CLUSTERDOWN ")
        || error.starts_with("NOREPLICAS ")
        || error.contains("No space left")
}

/// The attempts to send something that a server refuses temporarily.
pub(super) struct Retries {
    deadline_ms: u64,
}

impl Retries {
    pub fn begin() -> Retries {
        Retries { deadline_ms: clock::steady_ms() + RETRY_TIMEOUT_MS }
    }

    /// Returns true after a pause, if a further attempt may follow this error reply.
    pub fn wait_after(&self, error: &str) -> bool {
        let may_repeat = is_temporary(error) && clock::steady_ms() < self.deadline_ms;
        if may_repeat {
            std::thread::sleep(RETRY_PAUSE);
        }
        may_repeat
    }

    /// Sends the `count` commands of a [`Unit`] until the server accepts them. Returns their replies.
    pub fn run(client: &mut Client, bytes: &[u8], count: usize) -> Result<Vec<Reply>, ToolError> {
        Retries::repeat(client, |client| {
            client.send(bytes, count)?;
            client.read_replies()
        })
    }

    fn repeat(
        client: &mut Client,
        attempt: impl Fn(&mut Client) -> Result<Vec<Reply>, ToolError>,
    ) -> Result<Vec<Reply>, ToolError> {
        let retries = Retries::begin();
        loop {
            let replies = attempt(client)?;
            match Outcome::of(&replies) {
                Outcome::Refused(error) if retries.wait_after(error) => {}
                Outcome::Refused(error) => return Err(client.refusal(error.into())),
                Outcome::Done | Outcome::Partial(_) => return Ok(replies),
            }
        }
    }
}

/// Runs a write. Repeats it while the server refuses it temporarily.
pub(super) fn run_with_retries(client: &mut Client, command: &[&[u8]]) -> Result<(), ToolError> {
    Retries::repeat(client, |client| client.run_all(&[command])).map(drop)
}

/// A unit in a batch.
struct Item {
    db: u64,
    /// `None` for SELECT.
    key: Option<Vec<u8>>,
    /// The positions of its commands in [`Batch::bytes`], and of its replies among those of the batch.
    bytes: Range<usize>,
    replies: Range<usize>,
}

/// A batch selects its databases itself, because it may be sent on a new connection.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    items: Vec<Item>,
}

impl Batch {
    fn command_count(&self) -> usize {
        self.items.last().map_or(0, |last| last.replies.end)
    }

    fn add(&mut self, db: u64, key: &[u8], unit: &Unit) {
        if self.items.last().is_none_or(|last| last.db != db) {
            let mut select = Unit::default();
            select.add(&[b"SELECT", db.to_string().as_bytes()]);
            self.push(db, None, &select);
        }
        self.push(db, Some(key.to_vec()), unit);
    }

    fn push(&mut self, db: u64, key: Option<Vec<u8>>, unit: &Unit) {
        let (start, first) = (self.bytes.len(), self.command_count());
        self.bytes.extend_from_slice(&unit.bytes);
        self.items.push(Item { db, key, bytes: start..self.bytes.len(), replies: first..first + unit.count });
    }

    /// Returns the keys that must be sent again. Fails at an error that is not temporary.
    fn refused<'r>(&self, replies: &'r [Reply]) -> Result<Vec<&Item>, &'r str> {
        let (mut refused, mut select_error) = (Vec::<&Item>::new(), None);
        for item in &self.items {
            let error = match Outcome::of(&replies[item.replies.clone()]) {
                Outcome::Done => None,
                Outcome::Refused(error) if is_temporary(error) => Some(error),
                Outcome::Refused(error) | Outcome::Partial(error) => return Err(error),
            };
            // If a backup has two copies of a key, the later one wins.
            refused.retain(|earlier| (earlier.db, &earlier.key) != (item.db, &item.key));
            match (&item.key, error, select_error) {
                (None, ..) => select_error = error,
                (Some(_), Some(_), _) => refused.push(item),
                // After a refused SELECT, the command has run in the wrong database.
                (Some(_), None, Some(error)) => return Err(error),
                (Some(_), None, None) => {}
            }
        }
        Ok(refused)
    }
}

impl Item {
    /// If only a part of the transaction has run, removes the key and fails.
    fn require_whole(&self, client: &mut Client, replies: &[Reply]) -> Result<(), ToolError> {
        let (Some(key), Outcome::Partial(error)) = (&self.key, Outcome::of(replies)) else { return Ok(()) };
        run_with_retries(client, &[b"SELECT", self.db.to_string().as_bytes()])?;
        run_with_retries(client, &[b"DEL", key])?;
        Err(client.refusal(error.into()).with_note(format!("The key \"{}\" is removed.", key.escape_ascii())))
    }
}

#[derive(Default)]
pub(super) struct Pipeline {
    /// The batch whose replies are not read yet.
    sent: Batch,
    next: Batch,
}

impl Pipeline {
    /// Adds the unit that writes `key`.
    pub fn add(&mut self, client: &mut Client, db: u64, key: &[u8], unit: &Unit) -> Result<(), ToolError> {
        self.next.add(db, key, unit);
        let is_full = self.next.bytes.len() >= BATCH_BYTES || self.next.command_count() >= BATCH_COMMANDS;
        if is_full { self.send_next(client) } else { Ok(()) }
    }

    /// Returns when all commands have run.
    pub fn finish(&mut self, client: &mut Client) -> Result<(), ToolError> {
        self.send_next(client)?;
        self.complete_sent(client)
    }

    fn send_next(&mut self, client: &mut Client) -> Result<(), ToolError> {
        self.complete_sent(client)?;
        self.sent = std::mem::take(&mut self.next);
        client.send(&self.sent.bytes, self.sent.command_count())
    }

    fn complete_sent(&mut self, client: &mut Client) -> Result<(), ToolError> {
        let (sent, replies) = (std::mem::take(&mut self.sent), client.read_replies()?);
        // All partial keys are removed before the first error is returned.
        let checks: Vec<_> =
            sent.items.iter().map(|item| item.require_whole(client, &replies[item.replies.clone()])).collect();
        checks.into_iter().collect::<Result<(), _>>()?;
        let mut selected_db = None;
        for item in sent.refused(&replies).map_err(|text| client.refusal(text.into()))? {
            if selected_db.replace(item.db) != Some(item.db) {
                run_with_retries(client, &[b"SELECT", item.db.to_string().as_bytes()])?;
            }
            let replies = Retries::run(client, &sent.bytes[item.bytes.clone()], item.replies.len())?;
            item.require_whole(client, &replies)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = "MISCONF Errors writing to the AOF file: No space left on device";

    /// Returns the numbers of the units to repeat. The batch has SELECT, two copies of the key `a`, and the key `b`.
    fn refused(errors: [&str; 4]) -> Result<Vec<usize>, String> {
        let mut batch = Batch::default();
        for key in [b"a", b"a", b"b"] {
            let mut unit = Unit::default();
            unit.add(&[b"SET", key, b"x"]);
            batch.add(3, key, &unit);
        }
        let reply = |error: &str| if error.is_empty() { Reply::Integer(1) } else { Reply::Error(error.into()) };
        Ok(batch.refused(&errors.map(reply))?.into_iter().map(|item| item.replies.start).collect())
    }

    #[test]
    fn only_the_last_copy_of_a_refused_key_is_repeated() {
        assert_eq!(refused(["", "", "", ""]), Ok(vec![]));
        assert_eq!(refused(["", "", FULL, ""]), Ok(vec![2]));
        assert_eq!(refused(["", FULL, "", FULL]), Ok(vec![3]));
        assert_eq!(refused(["BUSY script"; 4]), Ok(vec![2, 3]));
        assert_eq!(refused(["BUSY script", "", "", ""]), Err("BUSY script".into()));
        assert_eq!(refused(["", FULL, FULL, "OOM full"]), Err("OOM full".into()));
    }
}

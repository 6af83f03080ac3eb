//! Sends commands, and reads their replies within limits of time and size.
//!
//! So no reply can keep a request running or fill the memory. The caller closes the connection after a stop, and the
//! server then ends a blocked command or a subscription, and frees the rest of the reply.

use std::io::{self, BufReader, ErrorKind, Read};
use std::time::Duration;

use super::reply::{Reply, ReplyReader, Stop};
use crate::base::clock;
use crate::resp::write_command;
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

/// Time limit for all replies of one exchange.
const EXCHANGE_MS: u64 = 5000;
/// The reader stops after this amount, which includes the skipped parts of long texts.
const RECEIVED_BYTES_MAX: usize = 16 * 1024 * 1024;
const BUFFER_BYTES: usize = 64 * 1024;
const VALUES_MAX: usize = 10_000;
/// Replaces [`VALUES_MAX`] for COMMAND DOCS, which describes all commands.
const DOCS_VALUES_MAX: usize = 150_000;

/// The replies that the caller expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    OneForEach,
    /// Any number of replies, as after SUBSCRIBE or MONITOR.
    Messages,
    CommandDocs,
}

pub(super) struct Replies {
    pub items: Vec<Reply>,
    /// If this is set, replies can be missing, and the last one can be incomplete.
    pub stop: Option<Stop>,
}

/// The bytes of a connection, until a limit is reached.
struct LimitedSource<'c> {
    client: &'c mut Client,
    deadline_ms: u64,
    received_bytes: usize,
}

impl Read for LimitedSource<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let left_ms = self.deadline_ms.saturating_sub(clock::steady_ms());
        if self.received_bytes >= RECEIVED_BYTES_MAX {
            return Err(ErrorKind::QuotaExceeded.into());
        }
        if left_ms == 0 {
            return Err(ErrorKind::TimedOut.into());
        }
        self.client.read_bytes(into, Duration::from_millis(left_ms)).inspect(|count| self.received_bytes += count)
    }
}

/// Afterwards, use `client` only for further exchanges, and only if the replies have no stop.
pub(super) fn exchange<W: AsRef<[u8]>>(
    client: &mut Client,
    commands: &[impl AsRef<[W]>],
    expected: Expected,
) -> Result<Replies, ToolError> {
    let mut bytes = Vec::new();
    commands.iter().for_each(|command| write_command(&mut bytes, command.as_ref()));
    client.send(&bytes, commands.len())?;
    let source = LimitedSource { client, deadline_ms: clock::steady_ms() + EXCHANGE_MS, received_bytes: 0 };
    let values_max = if expected == Expected::CommandDocs { DOCS_VALUES_MAX } else { VALUES_MAX };
    let mut reader = ReplyReader::new(BufReader::with_capacity(BUFFER_BYTES, source), values_max);
    let mut items: Vec<Reply> = reader.by_ref().take(commands.len()).collect();
    if expected == Expected::Messages && !matches!(items.last(), Some(Reply::Error(_))) {
        items.extend(reader.by_ref());
    }
    Ok(Replies { items, stop: reader.stop() })
}

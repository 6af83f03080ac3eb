//! The commands of one request. They run in their order on one new connection.
//!
//! The command table tells which slot they need, and which of them cannot work on such a connection. The server that
//! runs them checks the permissions.

use std::fmt;

use serde_json::Value;
use smallvec::SmallVec;

use super::byte_string;
use super::exchange::Expected;
use crate::base::key_slot::SlotId;
use crate::execution::{CommandLookup, keys};
use crate::store::Placement;
use crate::web::error::HttpError;

const COMMANDS_MAX: usize = 1000;

pub(super) type Words = Vec<Vec<u8>>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum BatchError {
    Malformed,
    /// The command would change the user or the protocol. Contains its name, as do the other variants.
    ChangesLogin(&'static str),
    /// The command would turn the connection into a link between servers.
    ForServers(&'static str),
    /// The command has an effect only on later commands of its connection.
    NeedsConnection(&'static str),
}

impl fmt::Display for BatchError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, reason) = match self {
            BatchError::Malformed => {
                return write!(formatter, "Send 1 to {COMMANDS_MAX} commands, each as a list of byte strings.");
            }
            BatchError::ChangesLogin(name) => (name, "To change the user, use the button at the top"),
            BatchError::ForServers(name) => (name, "Only servers send it to each other"),
            BatchError::NeedsConnection(name) => (name, "Each command has a new connection, so use redis-cli"),
        };
        write!(formatter, "The page does not run {}. {reason}.", name.to_uppercase().replace('|', " "))
    }
}

impl From<BatchError> for HttpError {
    fn from(error: BatchError) -> HttpError {
        HttpError::bad_request(error.to_string())
    }
}

#[derive(Debug)]
pub(super) struct Batch {
    pub commands: Vec<Words>,
    /// The slot of the first key.
    pub slot: Option<SlotId>,
    pub expected: Expected,
    /// True if the first command is MULTI, and the last command is the only EXEC.
    pub is_transaction: bool,
}

impl Batch {
    pub fn parse(input: &Value, lookup: &CommandLookup, placement: Placement<'_>) -> Result<Batch, BatchError> {
        let commands = parse_commands(input).ok_or(BatchError::Malformed)?;
        let (mut slots, mut names) = (SmallVec::new(), Vec::new());
        for words in &commands {
            let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            // The server replies with the error for an unknown command, or for a wrong number of arguments.
            let command = lookup.resolve(&args).ok();
            if let Some(command) = command.filter(|command| command.spec.accepts(args.len())) {
                keys::add_slots(placement, command, &args, &mut slots);
            }
            names.push(command.map_or("", |command| command.full_name.as_str()));
        }
        names.iter().try_for_each(|name| check_allowed(name))?;
        let listens = matches!(names[..], ["subscribe" | "psubscribe" | "ssubscribe" | "monitor"]);
        let is_transaction = matches!(&names[..], ["multi", queued @ .., "exec"] if !queued.contains(&"exec"));
        let expected = if listens { Expected::Messages } else { Expected::OneForEach };
        Ok(Batch { commands, slot: slots.first().copied(), expected, is_transaction })
    }
}

fn parse_commands(input: &Value) -> Option<Vec<Words>> {
    let parse = |words: &Value| -> Option<Words> {
        words.as_array().filter(|words| !words.is_empty())?.iter().map(byte_string::from_json).collect()
    };
    input.as_array().filter(|commands| (1..=COMMANDS_MAX).contains(&commands.len()))?.iter().map(parse).collect()
}

fn check_allowed(name: &'static str) -> Result<(), BatchError> {
    match name {
        "auth" | "hello" | "reset" => Err(BatchError::ChangesLogin(name)),
        "sync" | "psync" | "replconf" | "cluster|syncslots" => Err(BatchError::ForServers(name)),
        "watch" | "asking" | "readonly" | "client|reply" | "client|tracking" => Err(BatchError::NeedsConnection(name)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(lines: &[&str]) -> Result<Batch, BatchError> {
        crate::commands::install();
        let commands = lines.iter().map(|line| line.split(' ').collect::<Value>());
        Batch::parse(&commands.collect(), &CommandLookup::with_default_names(), Placement::ByName)
    }

    #[test]
    fn the_first_key_decides_the_slot() {
        for line in ["get a", "EVAL x 1 a", "MEMORY USAGE a", "XREAD BLOCK 0 STREAMS a $"] {
            assert_eq!(parse(&["PING", line, "GET b"]).unwrap().slot, Some(SlotId::of_key(b"a")), "{line}");
        }
        for line in ["PING", "GET", "EVAL x 9 a", "NOSUCH a"] {
            assert_eq!(parse(&[line]).unwrap().slot, None, "{line}");
        }
    }

    #[test]
    fn subscriptions_and_transactions_are_recognised() {
        assert_eq!(parse(&["Subscribe a"]).unwrap().expected, Expected::Messages);
        assert_eq!(parse(&["BLPOP a 0"]).unwrap().expected, Expected::OneForEach);
        assert!(parse(&["MULTI", "GET a", "EXEC"]).unwrap().is_transaction);
        assert!(!parse(&["MULTI", "EXEC", "MULTI", "EXEC"]).unwrap().is_transaction);
    }

    #[test]
    fn commands_that_change_the_connection_are_refused() {
        assert_eq!(parse(&["PING", "reset"]).unwrap_err(), BatchError::ChangesLogin("reset"));
        assert_eq!(parse(&["PSYNC ? -1"]).unwrap_err(), BatchError::ForServers("psync"));
        assert!(parse(&["CLIENT REPLY OFF"]).unwrap_err().to_string().contains("CLIENT REPLY"));
        for input in [json!([]), json!([[]]), json!([[1]]), json!([["€"]]), json!("PING")] {
            assert_eq!(parse_commands(&input), None, "{input}");
        }
    }
}

//! The logs of SLOWLOG and COMMANDLOG: the latest commands that were slow or large, newest first. Other commands take no
//! lock.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use crate::config::Config;

/// Maximum number of stored bytes of a client's name.
const NAME_BYTES_MAX: usize = 1024;

/// The reason why a command is listed. Each kind has its own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    Slow,
    LargeRequest,
    LargeReply,
}

impl LogKind {
    pub const ALL: [LogKind; 3] = [LogKind::Slow, LogKind::LargeRequest, LogKind::LargeReply];

    pub fn name(self) -> &'static str {
        match self {
            LogKind::Slow => "slow",
            LogKind::LargeRequest => "large-request",
            LogKind::LargeReply => "large-reply",
        }
    }

    pub fn limits(self, config: &Config) -> LogLimits {
        let entries = match self {
            LogKind::Slow => config.slowlog_max_len,
            LogKind::LargeRequest => config.commandlog_large_request_max_len,
            LogKind::LargeReply => config.commandlog_large_reply_max_len,
        };
        let (arguments, argument_bytes) = (config.slowlog_entry_max_argc, config.slowlog_entry_max_string_len);
        LogLimits { entries: entries as usize, arguments, argument_bytes }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct LogLimits {
    pub entries: usize,
    /// If a command has more arguments, the last stored argument says how many are missing.
    arguments: usize,
    argument_bytes: usize,
}

#[derive(Clone, Debug)]
pub struct SlowLogEntry {
    pub id: u64,
    pub unix_seconds: u64,
    /// Microseconds for a slow command, otherwise bytes.
    pub amount: u64,
    pub arguments: Vec<Vec<u8>>,
    pub peer: String,
    pub client_name: String,
}

#[derive(Default)]
pub struct SlowLog(Mutex<SlowLogEntries>);

#[derive(Default)]
struct SlowLogEntries {
    newest_first: VecDeque<SlowLogEntry>,
    next_id: u64,
    /// The totals of each command that was listed, by its id.
    totals: BTreeMap<u16, LogTotals>,
}

/// Statistics of all entries since the last reset, also of those that were removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogTotals {
    pub count: u64,
    pub amount_sum: u64,
    pub amount_max: u64,
}

impl LogTotals {
    fn plus(self, other: LogTotals) -> LogTotals {
        LogTotals {
            count: self.count + other.count,
            amount_sum: self.amount_sum + other.amount_sum,
            amount_max: self.amount_max.max(other.amount_max),
        }
    }
}

impl SlowLog {
    /// Adds a call of the command with the id `command` to the totals.
    pub fn count(&self, command: u16, amount: u64) {
        let mut entries = self.0.lock();
        let totals = entries.totals.entry(command).or_default();
        *totals = totals.plus(LogTotals { count: 1, amount_sum: amount, amount_max: amount });
    }

    /// Adds a command. Removes the oldest entries if there are too many.
    pub fn record(
        &self,
        arguments: &[&[u8]],
        amount: u64,
        unix_seconds: u64,
        peer: String,
        client_name: String,
        limits: LogLimits,
    ) {
        let mut entries = self.0.lock();
        let id = entries.next_id;
        entries.next_id += 1;
        let arguments = shorten_arguments(arguments, limits);
        let client_name = client_name[..client_name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        entries.newest_first.push_front(SlowLogEntry { id, unix_seconds, amount, arguments, peer, client_name });
        entries.newest_first.truncate(limits.entries);
    }

    /// Returns the newest `count` entries.
    pub fn newest(&self, count: usize) -> Vec<SlowLogEntry> {
        self.0.lock().newest_first.iter().take(count).cloned().collect()
    }

    pub fn totals(&self) -> LogTotals {
        self.0.lock().totals.values().copied().fold(LogTotals::default(), LogTotals::plus)
    }

    /// Returns the totals of the command with this id, or `None` if it was not listed.
    pub fn totals_of(&self, command: u16) -> Option<LogTotals> {
        self.0.lock().totals.get(&command).copied()
    }

    pub fn reset_totals(&self) {
        self.0.lock().totals.clear();
    }

    pub fn len(&self) -> usize {
        self.0.lock().newest_first.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes the oldest entries if there are more than `entries_max`.
    pub fn truncate(&self, entries_max: usize) {
        self.0.lock().newest_first.truncate(entries_max);
    }

    pub fn clear(&self) {
        self.0.lock().newest_first.clear();
    }
}

fn shorten_arguments(arguments: &[&[u8]], limits: LogLimits) -> Vec<Vec<u8>> {
    let stored = if arguments.len() > limits.arguments { limits.arguments - 1 } else { arguments.len() };
    let mut shortened: Vec<Vec<u8>> =
        arguments[..stored].iter().map(|argument| shorten_argument(argument, limits.argument_bytes)).collect();
    if stored < arguments.len() {
        shortened.push(format!("... ({} more arguments)", arguments.len() - stored).into_bytes());
    }
    shortened
}

fn shorten_argument(argument: &[u8], bytes_max: usize) -> Vec<u8> {
    if argument.len() <= bytes_max {
        return argument.to_vec();
    }
    let mut stored = argument[..bytes_max].to_vec();
    stored.extend_from_slice(format!("... ({} more bytes)", argument.len() - bytes_max).as_bytes());
    stored
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_entries_are_removed_and_long_arguments_shortened() {
        let log = SlowLog::default();
        let limits = LogLimits { entries: 2, ..LogKind::Slow.limits(&Config::default()) };
        let long = [b'x'; 200];
        let many: Vec<&[u8]> = (0..40).map(|_| b"a".as_slice()).collect();
        log.record(&[b"SET", b"k", &long], 5, 1, "peer".into(), String::new(), limits);
        log.record(&many, 6, 2, "peer".into(), String::new(), limits);
        let newest = log.newest(10);
        assert_eq!((newest[0].id, newest[1].id), (1, 0));
        assert_eq!(newest[0].arguments.len(), 32);
        assert_eq!(newest[0].arguments[31], b"... (9 more arguments)");
        assert!(newest[1].arguments[2].ends_with(b"... (72 more bytes)"));
        log.record(&[b"PING"], 7, 3, "peer".into(), String::new(), limits);
        assert_eq!(log.len(), 2);
        log.clear();
        assert!(log.is_empty());
    }
}

//! The slow log: the latest commands that were slow, newest first. Only slow commands and SLOWLOG take the lock.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Maximum number of stored arguments of a command. If a command has more arguments, the last stored argument says how
/// many are missing.
const ARGUMENTS_MAX: usize = 32;
/// Maximum number of stored bytes of an argument.
const ARGUMENT_BYTES_MAX: usize = 128;
/// Maximum number of stored bytes of a client's name.
const NAME_BYTES_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub struct SlowLogEntry {
    pub id: u64,
    pub unix_seconds: u64,
    pub duration_us: u64,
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
}

impl SlowLog {
    /// Adds a command. Removes the oldest entries if there are more than `entries_max`.
    pub fn record(
        &self,
        arguments: &[&[u8]],
        duration_us: u64,
        unix_seconds: u64,
        peer: String,
        client_name: String,
        entries_max: usize,
    ) {
        let mut entries = self.0.lock();
        let id = entries.next_id;
        entries.next_id += 1;
        let arguments = shorten_arguments(arguments);
        let client_name = client_name[..client_name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        entries.newest_first.push_front(SlowLogEntry { id, unix_seconds, duration_us, arguments, peer, client_name });
        entries.newest_first.truncate(entries_max);
    }

    /// Returns the newest `count` entries.
    pub fn newest(&self, count: usize) -> Vec<SlowLogEntry> {
        self.0.lock().newest_first.iter().take(count).cloned().collect()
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

fn shorten_arguments(arguments: &[&[u8]]) -> Vec<Vec<u8>> {
    let stored = if arguments.len() > ARGUMENTS_MAX { ARGUMENTS_MAX - 1 } else { arguments.len() };
    let mut shortened: Vec<Vec<u8>> = arguments[..stored].iter().map(|argument| shorten_argument(argument)).collect();
    if stored < arguments.len() {
        shortened.push(format!("... ({} more arguments)", arguments.len() - stored).into_bytes());
    }
    shortened
}

fn shorten_argument(argument: &[u8]) -> Vec<u8> {
    if argument.len() <= ARGUMENT_BYTES_MAX {
        return argument.to_vec();
    }
    let mut stored = argument[..ARGUMENT_BYTES_MAX].to_vec();
    stored.extend_from_slice(format!("... ({} more bytes)", argument.len() - ARGUMENT_BYTES_MAX).as_bytes());
    stored
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_entries_are_removed_and_long_arguments_shortened() {
        let log = SlowLog::default();
        let long = [b'x'; 200];
        let many: Vec<&[u8]> = (0..40).map(|_| b"a".as_slice()).collect();
        log.record(&[b"SET", b"k", &long], 5, 1, "peer".into(), String::new(), 2);
        log.record(&many, 6, 2, "peer".into(), String::new(), 2);
        let newest = log.newest(10);
        assert_eq!((newest[0].id, newest[1].id), (1, 0));
        assert_eq!(newest[0].arguments.len(), 32);
        assert_eq!(newest[0].arguments[31], b"... (9 more arguments)");
        assert!(newest[1].arguments[2].ends_with(b"... (72 more bytes)"));
        log.record(&[b"PING"], 7, 3, "peer".into(), String::new(), 2);
        assert_eq!(log.len(), 2);
        log.clear();
        assert!(log.is_empty());
    }
}

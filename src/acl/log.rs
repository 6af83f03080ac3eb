//! The log of denied commands for ACL LOG, newest first. Similar denials within one minute share an entry.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Number of the newest entries that are searched for a similar denial.
const GROUPING_ENTRIES_MAX: usize = 10;
/// A denial is merged into a similar entry only if that entry was updated within this time.
const GROUPING_MS_MAX: u64 = 60_000;

/// Maximum length of each text of an entry. Clients choose these texts.
const TEXT_BYTES_MAX: usize = 2048;

/// What was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialReason {
    Command,
    Key,
    Channel,
    Database,
    Auth,
    /// The certificate of a client names no enabled user.
    Certificate,
}

impl DenialReason {
    pub fn name(self) -> &'static str {
        match self {
            DenialReason::Command => "command",
            DenialReason::Key => "key",
            DenialReason::Channel => "channel",
            DenialReason::Database => "database",
            DenialReason::Auth => "auth",
            DenialReason::Certificate => "tls-cert",
        }
    }
}

/// How the command was called: directly, in a transaction, or by a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialContext {
    TopLevel,
    Multi,
    Script,
}

impl DenialContext {
    pub fn name(self) -> &'static str {
        match self {
            DenialContext::TopLevel => "toplevel",
            DenialContext::Multi => "multi",
            DenialContext::Script => "lua",
        }
    }
}

/// A denied command or login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclDenial {
    pub reason: DenialReason,
    pub context: DenialContext,
    /// The name of the denied command, key or channel. For a failed login, the name of the command that tried to log
    /// in.
    pub object: Vec<u8>,
    pub username: Vec<u8>,
    /// Description of the client, in the format of CLIENT LIST.
    pub client: String,
}

impl AclDenial {
    fn shortened(self) -> AclDenial {
        let shorten = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
        let client = self.client[..self.client.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        AclDenial { object: shorten(&self.object), username: shorten(&self.username), client, ..self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclLogEntry {
    pub id: u64,
    pub count: u64,
    pub denial: AclDenial,
    pub created_ms: u64,
    pub updated_ms: u64,
}

impl AclLogEntry {
    fn is_similar(&self, other: &AclDenial, now_ms: u64) -> bool {
        let own = &self.denial;
        own.reason == other.reason
            && own.context == other.context
            && now_ms.abs_diff(self.updated_ms) <= GROUPING_MS_MAX
            && own.object == other.object
            && own.username == other.username
    }
}

#[derive(Default)]
pub struct AclLog {
    state: Mutex<AclLogState>,
}

#[derive(Default)]
struct AclLogState {
    next_id: u64,
    /// Newest first.
    entries: VecDeque<AclLogEntry>,
}

impl AclLog {
    /// Adds a denial. Removes the oldest entries if there are more than `entries_max`.
    pub fn add(&self, denial: AclDenial, now_ms: u64, entries_max: usize) {
        let denial = denial.shortened();
        let mut state = self.state.lock();
        let similar =
            state.entries.iter().take(GROUPING_ENTRIES_MAX).position(|entry| entry.is_similar(&denial, now_ms));
        if let Some(mut entry) = similar.and_then(|at| state.entries.remove(at)) {
            entry.count += 1;
            entry.updated_ms = now_ms;
            entry.denial.client = denial.client;
            state.entries.push_front(entry);
        } else {
            let id = state.next_id;
            state.next_id += 1;
            state.entries.push_front(AclLogEntry { id, count: 1, denial, created_ms: now_ms, updated_ms: now_ms });
        }
        state.entries.truncate(entries_max);
    }

    pub fn newest(&self, count: usize) -> Vec<AclLogEntry> {
        self.state.lock().entries.iter().take(count).cloned().collect()
    }

    pub fn clear(&self) {
        self.state.lock().entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_denials_share_an_entry() {
        let log = AclLog::default();
        let denial = |object: &str| AclDenial {
            reason: DenialReason::Key,
            context: DenialContext::TopLevel,
            object: object.into(),
            username: b"bob".to_vec(),
            client: String::new(),
        };
        for (object, now_ms) in [("a", 1), ("b", 2), ("a", 3), ("a", GROUPING_MS_MAX + 4)] {
            log.add(denial(object), now_ms, 5);
        }
        let ids_and_counts: Vec<(u64, u64)> = log.newest(9).iter().map(|entry| (entry.id, entry.count)).collect();
        assert_eq!(ids_and_counts, [(2, 1), (0, 2), (1, 1)]);
        log.add(denial("c"), 5, 2);
        assert_eq!(log.newest(9).len(), 2);
        log.clear();
        assert_eq!(log.newest(1), []);
    }
}

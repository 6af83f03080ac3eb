//! The primary's side of the replication protocol: what each replica gets next.
//!
//! ```text
//! with length:     WaitForOffset --+FULLRESYNC--> WaitForRdb --$length--> SendRdb --> Online
//! with delimiter:  WaitForOffset --+FULLRESYNC--> WaitForRdb --$EOF:...-> SendRdb --delimiter--> WaitForAck --> Online
//! partial sync:    Online
//! ```
//! The data set is an RDB file or a slot copy: see [`SyncMethod`]. If its length is sent first, it must be complete.
//! Otherwise it is sent while it is written, and a random *delimiter* shows its end. After the delimiter, the primary
//! waits for an acknowledgement before it sends the stream. Otherwise the replica could not find the end of the file.

use super::psync::{Exactness, PsyncReply, SyncCommand};
use super::replica_options::ReplicaOptions;
use super::replica_progress::ReplicaState;
use crate::config::Config;
use crate::types::features::Feature;

/// Largest part of a full sync that is sent at once.
pub const CHUNK_BYTES: u64 = 64 << 10;
/// Interval of the empty lines that a replica gets while it waits for the data set.
const KEEPALIVE_MS: u64 = 1000;

/// The format of a full sync, and its way to the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMethod {
    /// A slot copy for one replica, without a file. It starts at once.
    SlotCopy,
    /// An RDB file for one replica, which never is on the disk. It starts at once.
    RdbPipe,
    /// A temporary RDB file that is sent while it grows. It waits for more replicas before it starts.
    RdbFileWithDelimiter,
    /// A temporary RDB file that is sent when it is complete.
    RdbFileWithLength,
}

impl SyncMethod {
    /// Selects the method for a replica. `can_write_file` returns true if the data directory can hold an RDB file.
    pub fn select(options: &ReplicaOptions, config: &Config, can_write_file: impl FnOnce() -> bool) -> SyncMethod {
        if options.copy_slots.is_some() {
            SyncMethod::SlotCopy
        } else if !options.has(Feature::Delimiter) {
            SyncMethod::RdbFileWithLength
        } else if config.repl_diskless_sync && options.accepts_slot_copy() {
            SyncMethod::SlotCopy
        } else if options.rdb_only || !can_write_file() {
            // A backup starts at once and shares nothing, so a file has no advantage for it.
            SyncMethod::RdbPipe
        } else if config.repl_diskless_sync {
            SyncMethod::RdbFileWithDelimiter
        } else {
            SyncMethod::RdbFileWithLength
        }
    }

    /// Returns true if several replicas can share the full sync. Each of them reads the file at its own speed.
    pub fn has_file(self) -> bool {
        matches!(self, SyncMethod::RdbFileWithDelimiter | SyncMethod::RdbFileWithLength)
    }

    pub fn has_delimiter(self) -> bool {
        self != SyncMethod::RdbFileWithLength
    }

    /// Returns true if a replica that needs this method can join a full sync with the method `running`.
    pub fn can_join(self, running: SyncMethod, supports_eof: bool) -> bool {
        self.has_file() && running.has_file() && (supports_eof || !running.has_delimiter())
    }
}

/// The directives that decide how long a full sync waits for more replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncSchedule {
    delay_ms: u64,
    /// The full sync begins earlier if this many replicas have joined. 0 turns this off.
    enough_replicas: usize,
}

impl SyncSchedule {
    pub fn of(config: &Config) -> SyncSchedule {
        let delay_ms = u64::from(config.repl_diskless_sync_delay) * 1000;
        SyncSchedule { delay_ms, enough_replicas: config.repl_diskless_sync_max_replicas as usize }
    }

    /// Returns true if a full sync must begin. `waited_ms` is the time since its first replica has asked for it.
    pub fn is_due(self, method: SyncMethod, waited_ms: u64, replica_count: usize) -> bool {
        method != SyncMethod::RdbFileWithDelimiter
            || waited_ms >= self.delay_ms
            || (1..=replica_count).contains(&self.enough_replicas)
    }
}

/// Progress of the file of a full sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FullSyncProgress {
    /// Offset at which the replication stream continues after the file. `None` if the full sync has not begun.
    pub offset: Option<u64>,
    /// Bytes that are written and can be sent.
    pub bytes: u64,
    pub is_complete: bool,
    pub has_failed: bool,
}

/// State of the link to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncState {
    WaitForOffset,
    WaitForRdb,
    SendRdb { sent_bytes: u64 },
    WaitForAck,
    Online,
}

/// The link to one replica.
#[derive(Debug)]
pub struct ReplicaLink {
    state: SyncState,
    command: SyncCommand,
    /// The delimiter that ends the full sync. `None` if the length is sent first.
    delimiter: Option<String>,
    /// The replica wants only the data set, not the stream.
    rdb_only: bool,
    /// Value of `clock::steady_ms` at the last empty line.
    last_keepalive_ms: u64,
}

/// What the connection must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkAction {
    Send(Vec<u8>),
    /// Send a part of the RDB file or slot copy.
    SendRdb {
        offset: u64,
        bytes: u64,
    },
    /// The full sync is complete. From now on the replica gets the stream.
    GoOnline,
    /// Send the next part of the replication stream.
    SendCommands,
    /// Do nothing until this value of `clock::steady_ms`, unless the full sync makes progress.
    Wait {
        deadline_ms: u64,
    },
    /// Close the connection.
    Close,
}

/// The input of [`ReplicaLink::step`].
#[derive(Clone, Copy, Debug)]
pub struct LinkInput<'a> {
    /// The current replication id.
    pub replication_id: &'a str,
    /// Whether `+FULLRESYNC` announces the data set as exact or as inexact.
    pub exactness: Exactness,
    pub sync_progress: FullSyncProgress,
    /// True if the replica has sent an acknowledgement.
    pub has_acked: bool,
    pub now_ms: u64,
}

impl ReplicaLink {
    /// Creates a link that starts with a full sync.
    pub fn full_sync(command: SyncCommand, delimiter: Option<String>, rdb_only: bool, now_ms: u64) -> ReplicaLink {
        ReplicaLink { state: SyncState::WaitForOffset, command, delimiter, rdb_only, last_keepalive_ms: now_ms }
    }

    /// Creates a link that continues the stream.
    pub fn partial_sync() -> ReplicaLink {
        ReplicaLink {
            state: SyncState::Online,
            command: SyncCommand::Psync,
            delimiter: None,
            rdb_only: false,
            last_keepalive_ms: 0,
        }
    }

    pub fn replica_state(&self) -> ReplicaState {
        match self.state {
            SyncState::WaitForOffset | SyncState::WaitForRdb => ReplicaState::WaitBgsave,
            SyncState::SendRdb { .. } | SyncState::WaitForAck => ReplicaState::SendBulk,
            SyncState::Online => ReplicaState::Online,
        }
    }

    /// Returns the next action. The caller must carry it out before the next call.
    pub fn step(&mut self, input: LinkInput<'_>) -> LinkAction {
        let sync_progress = input.sync_progress;
        match self.state {
            SyncState::Online => LinkAction::SendCommands,
            _ if sync_progress.has_failed => LinkAction::Close,
            SyncState::WaitForOffset => match sync_progress.offset {
                None => self.wait_or_keepalive(input.now_ms),
                Some(offset) => {
                    self.state = SyncState::WaitForRdb;
                    if self.command == SyncCommand::Sync {
                        return self.step(input);
                    }
                    let LinkInput { replication_id, exactness, .. } = input;
                    LinkAction::Send(PsyncReply::FullSync { replication_id, offset, exactness }.encode())
                }
            },
            SyncState::WaitForRdb if self.delimiter.is_none() && !sync_progress.is_complete => {
                self.wait_or_keepalive(input.now_ms)
            }
            SyncState::WaitForRdb => {
                self.state = SyncState::SendRdb { sent_bytes: 0 };
                LinkAction::Send(match &self.delimiter {
                    Some(delimiter) => format!("$EOF:{delimiter}\r\n").into_bytes(),
                    None => format!("${}\r\n", sync_progress.bytes).into_bytes(),
                })
            }
            SyncState::SendRdb { sent_bytes: sent } if sent < sync_progress.bytes => {
                let bytes = (sync_progress.bytes - sent).min(CHUNK_BYTES);
                self.state = SyncState::SendRdb { sent_bytes: sent + bytes };
                LinkAction::SendRdb { offset: sent, bytes }
            }
            // The connection is also woken when the file has grown.
            SyncState::SendRdb { .. } if !sync_progress.is_complete => {
                LinkAction::Wait { deadline_ms: input.now_ms + KEEPALIVE_MS }
            }
            SyncState::SendRdb { .. } => match self.delimiter.take() {
                Some(delimiter) => {
                    self.state = SyncState::WaitForAck;
                    LinkAction::Send(delimiter.into_bytes())
                }
                None => self.finish_full_sync(),
            },
            SyncState::WaitForAck if input.has_acked || self.rdb_only => self.finish_full_sync(),
            SyncState::WaitForAck => LinkAction::Wait { deadline_ms: input.now_ms + KEEPALIVE_MS },
        }
    }

    fn finish_full_sync(&mut self) -> LinkAction {
        self.state = SyncState::Online;
        if self.rdb_only { LinkAction::Close } else { LinkAction::GoOnline }
    }

    /// Sends an empty line from time to time, so that the replica does not close the connection.
    fn wait_or_keepalive(&mut self, now_ms: u64) -> LinkAction {
        if now_ms < self.last_keepalive_ms + KEEPALIVE_MS {
            return LinkAction::Wait { deadline_ms: self.last_keepalive_ms + KEEPALIVE_MS };
        }
        self.last_keepalive_ms = now_ms;
        LinkAction::Send(b"\n".to_vec())
    }
}

/// Periodic tasks of a primary that are due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DueActions {
    /// Send a PING to all replicas.
    pub ping: bool,
    /// Free the backlog, because no replica has returned in time.
    pub drop_backlog: bool,
}

/// The input of [`due_actions`].
#[derive(Clone, Copy, Debug)]
pub struct PrimaryStatus {
    pub now_ms: u64,
    pub last_ping_ms: u64,
    pub replica_count: usize,
    /// Value of `clock::steady_ms` when the last replica was removed.
    pub no_replicas_since_ms: u64,
    pub has_backlog: bool,
}

pub fn due_actions(status: PrimaryStatus, config: &Config) -> DueActions {
    let since_ms = |then_ms: u64| status.now_ms.saturating_sub(then_ms);
    let ttl_ms = config.repl_backlog_ttl.saturating_mul(1000);
    DueActions {
        ping: status.replica_count > 0
            && since_ms(status.last_ping_ms) >= u64::from(config.repl_ping_replica_period) * 1000,
        drop_backlog: status.has_backlog
            && status.replica_count == 0
            && ttl_ms > 0
            // Without the stream, the primary would forget which data its replicas have acknowledged.
            && config.replica_acks == 0
            && since_ms(status.no_replicas_since_ms) > ttl_ms,
    }
}

/// Returns `repl-timeout` in milliseconds.
pub fn timeout_ms(config: &Config) -> u64 {
    u64::from(config.repl_timeout) * 1000
}

/// Returns true if the other side of a link was silent for longer than `repl-timeout`.
pub fn has_timed_out(idle_ms: u64, config: &Config) -> bool {
    idle_ms > timeout_ms(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a full sync of 100,000 bytes. Returns what the link sent to the replica. Parts of the file are shown as
    /// "offset+length".
    fn run_steps(mut link: ReplicaLink) -> Vec<String> {
        let mut sent = Vec::new();
        let not_started = FullSyncProgress::default();
        let started = FullSyncProgress { offset: Some(7), ..not_started };
        let growing = FullSyncProgress { bytes: 30_000, ..started };
        let complete = FullSyncProgress { bytes: 100_000, is_complete: true, ..started };
        let mut now_ms = 5000;
        for (sync_progress, has_acked) in
            [(not_started, false), (started, false), (growing, false), (complete, false), (complete, true)]
        {
            now_ms += KEEPALIVE_MS;
            loop {
                sent.push(
                    match link.step(LinkInput {
                        replication_id: "abc",
                        exactness: Exactness::Exact,
                        sync_progress,
                        has_acked,
                        now_ms,
                    }) {
                        LinkAction::Send(bytes) => String::from_utf8(bytes).unwrap(),
                        LinkAction::SendRdb { offset: from, bytes } => format!("{from}+{bytes}"),
                        LinkAction::GoOnline => "online".into(),
                        LinkAction::Close => return [sent, vec!["close".into()]].concat(),
                        LinkAction::SendCommands | LinkAction::Wait { .. } => break,
                    },
                );
            }
        }
        sent
    }

    #[test]
    fn an_rdb_file_with_a_known_length_is_sent_when_it_is_complete() {
        assert_eq!(
            run_steps(ReplicaLink::full_sync(SyncCommand::Psync, None, false, 5000)),
            ["\n", "+FULLRESYNC abc 7\r\n", "\n", "\n", "$100000\r\n", "0+65536", "65536+34464", "online"]
        );
        assert_eq!(
            run_steps(ReplicaLink::full_sync(SyncCommand::Sync, None, true, 5000)),
            ["\n", "\n", "\n", "$100000\r\n", "0+65536", "65536+34464", "close"]
        );
    }

    #[test]
    fn an_rdb_file_with_a_delimiter_is_sent_while_it_grows() {
        assert_eq!(
            run_steps(ReplicaLink::full_sync(SyncCommand::Psync, Some("end".into()), false, 5000)),
            ["\n", "+FULLRESYNC abc 7\r\n", "$EOF:end\r\n", "0+30000", "30000+65536", "95536+4464", "end", "online"]
        );
    }

    #[test]
    fn a_replica_gets_the_best_method_that_it_can_read() {
        let cairn = &ReplicaOptions::of("capa eof capa cairn-slot-copy");
        let redis = &ReplicaOptions::of("capa eof");
        let rdb_only = &ReplicaOptions::of("capa eof capa cairn-slot-copy rdb-only 1");
        let rewinding = &mut rdb_only.clone();
        rewinding.copy_slots = Some(Box::default());
        let without_eof = &ReplicaOptions::of("capa cairn-slot-copy");
        for (options, repl_diskless_sync, can_write_file, expected, delay_ms) in [
            (cairn, true, false, SyncMethod::SlotCopy, 0),
            (cairn, false, true, SyncMethod::RdbFileWithLength, 0),
            (rewinding, false, true, SyncMethod::SlotCopy, 0),
            (rdb_only, true, true, SyncMethod::RdbPipe, 0),
            (rdb_only, false, true, SyncMethod::RdbPipe, 0),
            (redis, true, true, SyncMethod::RdbFileWithDelimiter, 5000),
            (redis, true, false, SyncMethod::RdbPipe, 0),
            (redis, false, false, SyncMethod::RdbPipe, 0),
            (without_eof, true, true, SyncMethod::RdbFileWithLength, 0),
        ] {
            let config = Config { repl_diskless_sync, ..Config::default() };
            let method = SyncMethod::select(options, &config, || can_write_file);
            let first_due_ms = [0, 4999, 5000].into_iter().find(|ms| SyncSchedule::of(&config).is_due(method, *ms, 1));
            assert_eq!((method, first_due_ms), (expected, Some(delay_ms)), "{options:?}");
        }
    }

    #[test]
    fn a_failed_full_sync_closes_the_link() {
        let failed = LinkInput {
            replication_id: "abc",
            exactness: Exactness::Exact,
            sync_progress: FullSyncProgress { has_failed: true, ..FullSyncProgress::default() },
            has_acked: false,
            now_ms: 0,
        };
        assert_eq!(ReplicaLink::full_sync(SyncCommand::Psync, None, false, 0).step(failed), LinkAction::Close);
        assert_eq!(ReplicaLink::partial_sync().step(failed), LinkAction::SendCommands);
    }

    #[test]
    fn pings_and_timeouts_become_due() {
        let config = Config { repl_ping_replica_period: 10, repl_backlog_ttl: 60, ..Config::default() };
        let status = PrimaryStatus {
            now_ms: 100_000,
            last_ping_ms: 95_000,
            replica_count: 1,
            no_replicas_since_ms: 0,
            has_backlog: true,
        };
        assert_eq!(due_actions(status, &config), DueActions::default());
        assert_eq!(
            due_actions(PrimaryStatus { last_ping_ms: 90_000, ..status }, &config),
            DueActions { ping: true, drop_backlog: false }
        );
        let without_replicas = PrimaryStatus { replica_count: 0, last_ping_ms: 0, ..status };
        assert_eq!(due_actions(without_replicas, &config), DueActions { ping: false, drop_backlog: true });
        assert_eq!(
            due_actions(PrimaryStatus { no_replicas_since_ms: 50_000, ..without_replicas }, &config),
            DueActions::default()
        );
        assert_eq!(
            due_actions(without_replicas, &Config { repl_backlog_ttl: 0, ..config.clone() }),
            DueActions::default()
        );
        assert!(has_timed_out(60_001, &config) && !has_timed_out(60_000, &config));
    }
}

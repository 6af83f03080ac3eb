//! Full syncs: copies of the data set for replicas. [`SyncMethod`] lists the formats.
//!
//! ```text
//! requested --begin--> running --finish--> complete | failed
//! ```
//!
//! Threads of `persistence/` write the bytes. The connections of the replicas read the bytes that are already there.
//! A full sync with a file is written once, for all replicas that joined it. A full sync without a file has one replica,
//! and is written as fast as this replica reads. So a slow replica delays neither other replicas nor clients.
//! A backup gets a full sync without the stream, so later writes do not count for its output buffer limit.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::replication_stream::ReplicationCursor;
use super::sync_pipe::SyncPipe;
use crate::base::key_slot::SlotId;
use crate::base::{clock, directory, random};
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::clients::ClientHandle;
use crate::engine::temporary_files::has_temporary_space;
use crate::replication::primary::{FullSyncProgress, SyncMethod, SyncSchedule, timeout_ms};
use crate::replication::replica_options::{ReplicaOptions, SyncContent};
use crate::types::features::Feature;

/// Time between two checks if a writer that waits must stop.
const CANCEL_POLL: Duration = Duration::from_millis(50);
/// Interval at which [`FullSyncs::wait_for_due`] checks if the delay of a full sync is over.
const DELAY_POLL: Duration = Duration::from_millis(100);
/// After a file could not be written, full syncs avoid files for this time. The free space does not show a quota.
const FILE_PAUSE_MS: u64 = 600_000;

struct SyncStart {
    /// `None` if the bytes go through the pipe.
    file: Option<File>,
    /// Keeps the part of the replication stream after `offset` for the replicas. `None` if no stream follows.
    cursor: Option<ReplicationCursor>,
    offset: u64,
}

pub struct FullSync {
    pub content: SyncContent,
    /// The replica that asks for this full sync must not join one that has begun instead.
    needs_new_start: bool,
    /// False if the clients want only the data set.
    pub has_stream: bool,
    pub method: SyncMethod,
    /// The slots of a slot copy, in ascending order.
    pub slots: Vec<SlotId>,
    pub pipe: SyncPipe,
    /// Longest time for which the pipe may stay full.
    timeout_ms: AtomicU64,
    /// The delimiter that ends the RDB file. If `None`, the length is sent first.
    pub delimiter: Option<String>,
    /// Value of `clock::steady_ms` at which the first replica has asked for the full sync.
    requested_ms: u64,
    /// True if the full sync must not wait for more replicas.
    is_urgent: AtomicBool,
    sync_start: OnceLock<SyncStart>,
    written_bytes: AtomicU64,
    /// [`RUNNING`], [`COMPLETE`] or [`FAILED`].
    state: AtomicUsize,
    clients: Mutex<Vec<Arc<ClientHandle>>>,
    /// True if a thread has started to write the file.
    is_started: AtomicBool,
    /// True if the writers must stop, for example because the server shuts down.
    is_cancelled: AtomicBool,
}

const RUNNING: usize = 0;
const COMPLETE: usize = 1;
const FAILED: usize = 2;

impl FullSync {
    fn new(content: SyncContent, method: SyncMethod, config: &Config, now_ms: u64) -> FullSync {
        FullSync {
            content,
            needs_new_start: false,
            has_stream: true,
            method,
            slots: SlotId::all().collect(),
            pipe: SyncPipe::default(),
            timeout_ms: AtomicU64::new(timeout_ms(config)),
            delimiter: method.has_delimiter().then(|| random::hex_id(20)),
            requested_ms: now_ms,
            is_urgent: AtomicBool::new(false),
            sync_start: OnceLock::new(),
            written_bytes: AtomicU64::new(0),
            state: AtomicUsize::new(RUNNING),
            clients: Mutex::default(),
            is_started: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(false),
        }
    }

    /// Returns true if the full sync must begin now.
    fn is_due(&self, schedule: SyncSchedule, now_ms: u64) -> bool {
        self.is_urgent.load(Ordering::Relaxed)
            || schedule.is_due(self.method, now_ms.saturating_sub(self.requested_ms), self.clients.lock().len())
    }

    // ---- the writer's side --------------------------------------------------------------------------------------

    /// Sets the file, and the position in the replication stream at which the full sync starts.
    pub fn begin(&self, file: Option<File>, cursor: ReplicationCursor) {
        // If the cursor is invalid, the stream has restarted at another offset. Then the replicas were disconnected,
        // and nobody needs this full sync.
        let Some(offset) = cursor.offset() else { return };
        // `set` cannot fail, because there is only one writer.
        let _ = self.sync_start.set(SyncStart { file, cursor: self.has_stream.then_some(cursor), offset });
        self.wake_clients();
    }

    /// Sets the number of bytes that can be read.
    pub fn set_written_bytes(&self, bytes: u64) {
        self.written_bytes.fetch_max(bytes, Ordering::Release);
        if self.delimiter.is_some() {
            self.wake_clients();
        }
    }

    fn finish(&self, is_complete: bool) {
        self.state.store(if is_complete { COMPLETE } else { FAILED }, Ordering::Release);
        if !is_complete {
            // The connection of a replica that does not read would never see the new state.
            self.clients.lock().iter().for_each(|client| client.kill());
        }
        self.wake_clients();
    }

    /// Appends bytes to the pipe. Waits while it is full. Fails if the replica reads nothing for `repl-timeout`.
    pub fn send(&self, piece: Vec<u8>) -> io::Result<()> {
        let (mut read_bytes, mut read_ms) = (self.pipe.read_bytes(), clock::steady_ms());
        while !self.pipe.wait_for_space(CANCEL_POLL) {
            self.check_needed()?;
            if self.pipe.read_bytes() > read_bytes {
                (read_bytes, read_ms) = (self.pipe.read_bytes(), clock::steady_ms());
            } else if clock::steady_ms() > read_ms + self.timeout_ms.load(Ordering::Relaxed) {
                return Err(io::Error::other("the replica has read nothing for repl-timeout seconds"));
            }
        }
        self.set_written_bytes(self.pipe.push(piece));
        self.check_needed()
    }

    /// Asks the writers to stop.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Fails if the writers must stop.
    pub fn check_needed(&self) -> io::Result<()> {
        let is_needed = !self.is_cancelled.load(Ordering::Relaxed) && !self.clients.lock().is_empty();
        if is_needed { Ok(()) } else { Err(io::Error::other("no replica needs it any more")) }
    }

    fn wake_clients(&self) {
        self.clients.lock().iter().for_each(|client| client.wake());
    }

    // ---- the replicas' side -------------------------------------------------------------------------------------

    fn add_client(&self, client: &Arc<ClientHandle>) {
        self.clients.lock().push(client.clone());
    }

    pub fn remove_client(&self, client: &ClientHandle) {
        self.clients.lock().retain(|joined| joined.id != client.id);
    }

    pub fn progress(&self) -> FullSyncProgress {
        let outcome = self.state.load(Ordering::Acquire);
        FullSyncProgress {
            offset: self.sync_start.get().map(|cut| cut.offset),
            bytes: self.written_bytes.load(Ordering::Acquire),
            is_complete: outcome == COMPLETE,
            has_failed: outcome == FAILED,
        }
    }

    /// Appends `count` bytes of the file to `to`, starting at the position `from`. These bytes must already be written.
    pub fn read(&self, to: &mut Vec<u8>, from: u64, count: usize) -> std::io::Result<()> {
        let cut = self.sync_start.get().ok_or(std::io::ErrorKind::NotFound)?;
        let Some(file) = &cut.file else {
            assert_eq!(from, self.pipe.read_bytes(), "a pipe has one reader");
            self.pipe.read(to, count);
            return Ok(());
        };
        let start = to.len();
        to.resize(start + count, 0);
        file.read_exact_at(&mut to[start..], from)
    }

    /// Returns a cursor for the replication stream after the file, or `None` if the full sync has not begun, or
    /// if no stream follows.
    pub fn cursor(&self, client: &Arc<ClientHandle>) -> Option<ReplicationCursor> {
        self.sync_start.get().and_then(|cut| cut.cursor.as_ref()?.clone_for(client))
    }
}

/// The full syncs that are not finished. Replicas can join them.
#[derive(Default)]
pub struct FullSyncs {
    open: Mutex<Vec<Arc<FullSync>>>,
    schedule: Mutex<SyncSchedule>,
    /// Wakes the thread in [`FullSyncs::wait_for_due`], which waits with the mutex `open`.
    changed: Condvar,
    /// Value of `clock::steady_ms` until which full syncs avoid files.
    no_file_until_ms: AtomicU64,
}

impl FullSyncs {
    /// Applies `repl-timeout` and the directives for the delay, also to the full syncs that already wait or run.
    pub fn apply_config(&self, config: &Config) {
        *self.schedule.lock() = SyncSchedule::of(config);
        self.open.lock().iter().for_each(|copy| copy.timeout_ms.store(timeout_ms(config), Ordering::Relaxed));
    }

    /// Records that the file of a full sync could not be written. Then the next attempt of its replicas needs no file.
    pub fn on_file_error(&self) {
        self.no_file_until_ms.store(clock::steady_ms() + FILE_PAUSE_MS, Ordering::Relaxed);
    }

    /// Adds the client to a full sync with the right content and format. If there is none, adds it to `wanted`.
    fn join(&self, client: &Arc<ClientHandle>, options: &ReplicaOptions, wanted: FullSync) -> Arc<FullSync> {
        let mut open = self.open.lock();
        let fits = |copy: &FullSync| {
            let is_too_old = wanted.needs_new_start && copy.is_started.load(Ordering::Relaxed);
            !is_too_old
                && copy.content == wanted.content
                && copy.has_stream == wanted.has_stream
                && wanted.method.can_join(copy.method, options.has(Feature::Delimiter))
        };
        let fitting = open.iter().find(|copy| fits(copy)).cloned();
        let copy = fitting.unwrap_or_else(|| {
            open.push(Arc::new(wanted));
            open[open.len() - 1].clone()
        });
        copy.add_client(client);
        self.changed.notify_all();
        copy
    }

    /// Returns a full sync that must begin now. Returns each full sync only once.
    pub fn take_due(&self, now_ms: u64) -> Option<Arc<FullSync>> {
        self.take_due_of(&self.open.lock(), now_ms)
    }

    fn take_due_of(&self, open: &[Arc<FullSync>], now_ms: u64) -> Option<Arc<FullSync>> {
        let schedule = *self.schedule.lock();
        open.iter()
            .find(|copy| copy.is_due(schedule, now_ms) && !copy.is_started.swap(true, Ordering::Relaxed))
            .cloned()
    }

    /// Like [`FullSyncs::take_due`], but waits until a full sync is due. Returns `None` if `is_stopping` returns true.
    /// [`FullSyncs::cancel_all`] wakes this method, so that it calls `is_stopping` again.
    pub fn wait_for_due(&self, is_stopping: impl Fn() -> bool) -> Option<Arc<FullSync>> {
        let mut open = self.open.lock();
        while !is_stopping() {
            if let Some(due) = self.take_due_of(&open, clock::steady_ms()) {
                return Some(due);
            }
            if open.iter().all(|copy| copy.is_started.load(Ordering::Relaxed)) {
                self.changed.wait(&mut open);
            } else {
                self.changed.wait_for(&mut open, DELAY_POLL);
            }
        }
        None
    }

    /// Returns true if a full sync is being written.
    pub fn is_running(&self) -> bool {
        self.open.lock().iter().any(|copy| copy.is_started.load(Ordering::Relaxed))
    }

    /// Asks the writers of all full syncs to stop.
    pub fn cancel_all(&self) {
        self.open.lock().iter().for_each(|copy| copy.cancel());
        self.changed.notify_all();
    }

    /// Asks the writers of the full syncs without a file to stop. They end only as fast as their replicas read.
    pub fn cancel_piped(&self) {
        self.open.lock().iter().filter(|copy| !copy.method.has_file()).for_each(|copy| copy.cancel());
    }

    /// Finishes a full sync. Replicas can no longer join it.
    pub fn finish(&self, copy: &Arc<FullSync>, is_complete: bool) {
        self.open.lock().retain(|open| !Arc::ptr_eq(open, copy));
        copy.finish(is_complete);
    }
}

impl Engine {
    /// Ends the delay of the full syncs that have not begun, because a handover waits for them.
    pub fn start_full_syncs_now(&self) {
        let full_syncs = &self.replication.replicas.full_syncs;
        full_syncs.open.lock().iter().for_each(|copy| copy.is_urgent.store(true, Ordering::Relaxed));
        full_syncs.changed.notify_all();
    }

    /// Adds a replica to a full sync that has not finished, or requests a new one. `knows_backlog` is false if the replica
    /// may be unable to run earlier commands of the stream.
    pub fn join_full_sync(
        &self,
        client: &Arc<ClientHandle>,
        options: &ReplicaOptions,
        knows_backlog: bool,
        now_ms: u64,
    ) -> Arc<FullSync> {
        let (config, full_syncs) = (self.config.load(), &self.replication.replicas.full_syncs);
        // An RDB file is smaller than the memory of its keys. The old values of changed keys can need as much again.
        let can_write_file = || {
            now_ms >= full_syncs.no_file_until_ms.load(Ordering::Relaxed)
                && directory::is_writable(Path::new("."))
                && has_temporary_space(2 * self.memory.used_bytes.load(Ordering::Relaxed))
        };
        let method = SyncMethod::select(options, &config, can_write_file);
        let mut wanted = FullSync::new(options.content(), method, &config, now_ms);
        if let Some(slots) = &options.copy_slots {
            wanted.slots = slots.iter().collect();
        }
        full_syncs.apply_config(&config);
        // A backup must not get a data set from before its request.
        wanted.needs_new_start = options.rdb_only || !knows_backlog;
        wanted.has_stream = !options.rdb_only;
        full_syncs.join(client, options, wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::replication::replication_stream::ReplicationStream;

    #[test]
    fn replicas_share_a_copy_that_they_can_read() {
        let copies = FullSyncs::default();
        let whole = SyncContent::default();
        let [with_eof, plain_only] = ["capa eof", ""].map(ReplicaOptions::of);
        assert_eq!([with_eof.content(), plain_only.content()], [whole; 2]);
        let config = Config { repl_diskless_sync_max_replicas: 2, ..Config::default() };
        copies.apply_config(&config);
        let new = |content, method| FullSync::new(content, method, &config, 0);
        let clients: Vec<_> = (0..4).map(|_| Arc::new(ClientHandle::placeholder())).collect();
        let delimited = copies.join(&clients[0], &with_eof, new(whole, SyncMethod::RdbFileWithDelimiter));
        assert!(copies.take_due(99).is_none() && !copies.is_running());
        let same = copies.join(&clients[1], &with_eof, new(whole, SyncMethod::RdbFileWithDelimiter));
        assert!(Arc::ptr_eq(&delimited, &same) && copies.take_due(99).is_some(), "two are enough");
        assert!(copies.is_running());
        let plain = copies.join(&clients[2], &plain_only, new(whole, SyncMethod::RdbFileWithLength));
        assert!(plain.delimiter.is_none());
        assert!(Arc::ptr_eq(&copies.take_due(0).unwrap(), &plain) && copies.take_due(1000).is_none());
        let stream = Arc::new(ReplicationStream::default());
        let file = tempfile().unwrap();
        file.write_all_at(b"0123456789", 0).unwrap();
        plain.begin(Some(file), stream.start_with_cursor(100));
        plain.set_written_bytes(10);
        copies.finish(&plain, true);
        let mut piece = b"x".to_vec();
        plain.read(&mut piece, 3, 4).unwrap();
        assert_eq!(piece, b"x3456");
        assert_eq!(
            plain.progress(),
            FullSyncProgress { offset: Some(0), bytes: 10, is_complete: true, has_failed: false }
        );
        assert!(plain.cursor(&clients[2]).is_some() && plain.check_needed().is_ok());
        let next = copies.join(&clients[3], &plain_only, new(whole, SyncMethod::RdbFileWithLength));
        assert!(!Arc::ptr_eq(&next, &plain), "what has ended is not joined");
        let functions = SyncContent { keys: false, ..whole };
        let other = copies.join(&clients[3], &plain_only, new(functions, SyncMethod::RdbFileWithLength));
        assert!(other.content == functions, "it has something else");
        let [first, second] = [0, 1].map(|at| copies.join(&clients[at], &with_eof, new(whole, SyncMethod::SlotCopy)));
        assert!(!Arc::ptr_eq(&first, &second), "a pipe is not shared");
    }

    #[test]
    fn a_backup_keeps_no_stream_and_shares_no_copy_with_a_replica() {
        let (copies, client) = (FullSyncs::default(), Arc::new(ClientHandle::placeholder()));
        let new = || FullSync::new(SyncContent::default(), SyncMethod::RdbFileWithLength, &Config::default(), 0);
        let of_replica = copies.join(&client, &ReplicaOptions::default(), new());
        let of_backup = copies.join(&client, &ReplicaOptions::default(), FullSync { has_stream: false, ..new() });
        assert!(!Arc::ptr_eq(&of_replica, &of_backup));
        let stream = Arc::new(ReplicationStream::default());
        of_backup.begin(None, stream.start_with_cursor(100));
        assert_eq!(of_backup.progress().offset, Some(0));
        assert!(of_backup.cursor(&client).is_none() && stream.turn_off(), "no cursor is left");
    }

    #[test]
    fn a_new_delay_applies_to_a_full_sync_that_waits() {
        let (copies, client) = (FullSyncs::default(), Arc::new(ClientHandle::placeholder()));
        let wanted = FullSync::new(SyncContent::default(), SyncMethod::RdbFileWithDelimiter, &Config::default(), 1000);
        copies.join(&client, &ReplicaOptions::default(), wanted);
        for (repl_diskless_sync_delay, is_due) in [(3600, false), (10, false), (9, true)] {
            copies.apply_config(&Config { repl_diskless_sync_delay, ..Config::default() });
            assert_eq!(copies.take_due(10_000).is_some(), is_due);
        }
    }

    fn tempfile() -> std::io::Result<File> {
        crate::log::disk::unnamed_file(std::env::temp_dir())
    }
}

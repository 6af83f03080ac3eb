//! The checks of the simulation. They use only the keys, the files and the replies of the servers. `stream_checks.rs`
//! has the checks that use positions.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::network::MachineId;
use super::observation::Observation;
use super::stream_checks::StreamChecks;
use super::versions::{Version, Versions};
use super::writes::{self, WriteId};
use crate::base::digest::Digest;
use crate::replication::history::History;

/// After this many failed rewinds, a server takes a full sync.
const FAILED_REWINDS_MAX: u64 = 3;
/// Number of starts and promotions that a replica can miss.
const MISSED_IDS_MAX: u64 = 8;

/// The data sets that the next start of a machine may find.
#[derive(Clone, Copy, Debug)]
enum Recovery {
    /// The process has ended while it changed its data set from the first version to the second.
    Between(Version, Version),
    /// Each slot may have lost its last changes.
    Partial,
}

/// The events that can cause a full sync. Healing resets them.
#[derive(Debug, Default)]
pub struct SyncReasons {
    /// A machine is new, or has loaded a full sync. So it lacks earlier ids and bytes of the stream.
    pub has_short_history: bool,
    pub has_lost_power: bool,
    /// A server has crashed while a rewind replaced its stream. So it may have lost its position.
    pub has_interrupted_rewind: bool,
    /// A transaction with REPLICAOF may have changed data that no stream has.
    pub has_left_stream: bool,
    pub has_changed_whole_database: bool,
    /// A rule has written to another slot. Healing keeps this while a server remembers it, which is until its next full sync.
    pub has_linked_slots: bool,
    pub failed_rewinds: u64,
    /// Number of starts and promotions of primaries.
    pub new_ids: u64,
}

impl SyncReasons {
    fn may_lack_common_id(&self) -> bool {
        self.has_short_history
            || self.has_lost_power
            || self.has_interrupted_rewind
            || self.has_left_stream
            || self.new_ids > MISSED_IDS_MAX
    }

    /// Checks that a machine with this history needs a full sync.
    pub fn check_full_sync(&self, machine: MachineId, history: &History) {
        // This is how an operator forces a full sync: with REPLICAOF NO ONE, and then REPLICAOF.
        let has_unused_id = history.earlier.last().is_some_and(|point| point.offset == history.end.offset);
        let has_reason = self.may_lack_common_id()
            || self.has_changed_whole_database
            || self.has_linked_slots
            || has_unused_id
            || self.failed_rewinds >= FAILED_REWINDS_MAX;
        assert!(has_reason, "machine {machine} takes a full sync without a reason");
    }
}

pub struct Checks {
    versions: Versions,
    /// The data set of each machine when it last ran.
    current: Vec<Version>,
    recoveries: Vec<Recovery>,
    /// The marks of the write that each machine has received, but has not run yet.
    pending: Vec<Vec<WriteId>>,
    /// Acknowledged writes that the primary must have.
    promised: Vec<Version>,
    pub stream: StreamChecks,
    pub sync_reasons: SyncReasons,
    /// Number of files of discarded writes that were checked.
    pub discard_count: u64,
}

impl Checks {
    pub fn new(machines: usize) -> Checks {
        Checks {
            versions: Versions::new(),
            current: vec![Versions::EMPTY; machines],
            recoveries: vec![Recovery::Between(Versions::EMPTY, Versions::EMPTY); machines],
            pending: vec![Vec::new(); machines],
            promised: Vec::new(),
            stream: StreamChecks::new(machines),
            sync_reasons: SyncReasons { has_short_history: true, ..SyncReasons::default() },
            discard_count: 0,
        }
    }

    pub fn version(&self, machine: MachineId) -> Version {
        self.current[machine]
    }

    /// Notes that a machine receives a write with these marks. It must have no other pending write.
    pub fn begin_write(&mut self, machine: MachineId, marks: Vec<WriteId>) {
        assert_eq!(self.pending_write(machine), None);
        self.pending[machine] = marks;
    }

    pub fn pending_write(&self, machine: MachineId) -> Option<WriteId> {
        self.pending[machine].first().copied()
    }

    /// Adds the data set of a machine if its pending write has made it.
    pub fn add_write(&mut self, machine: MachineId, seen: &Observation) {
        if self.pending_write(machine).is_some() && self.versions.find(seen.marked_keys).is_none() {
            let marks = std::mem::take(&mut self.pending[machine]);
            self.versions.add(seen.marked_keys, Some(self.current[machine]), marks);
        }
    }

    /// Notes that a write has been refused, or that its connection has ended.
    pub fn cancel_write(&mut self, machine: MachineId) {
        self.pending[machine].clear();
    }

    /// Returns the data set after a write, or `None` if the write has not run.
    pub fn version_after(&self, write: WriteId) -> Option<Version> {
        self.versions.made_by(write)
    }

    fn find(&self, machine: MachineId, digest: Digest) -> Version {
        let found = self.versions.find(digest);
        found.unwrap_or_else(|| panic!("machine {machine} has a data set that no sequence of writes has made"))
    }

    /// Checks the data set of a server that waits for input. `directory` is its data directory.
    pub fn check_data_set(&mut self, machine: MachineId, seen: &Observation, directory: &Path) {
        self.stream.check(machine, seen);
        let version = self.find(machine, seen.marked_keys);
        self.move_to(machine, version, directory);
    }

    fn move_to(&mut self, machine: MachineId, version: Version, directory: &Path) {
        let before = std::mem::replace(&mut self.current[machine], version);
        if version == before {
            return;
        }
        tracing::info!("Machine {machine} has {version:?}");
        let lost = self.versions.lost_marks(before, version);
        if lost.is_empty() {
            return;
        }
        let saved = take_discarded_writes(directory);
        if !self.sync_reasons.may_lack_common_id() {
            assert_eq!(saved, lost, "machine {machine}: the files of discarded writes are not exact");
            self.discard_count += 1;
        }
    }

    /// Checks and removes the files that no loss of writes has explained. Call it after healing, before the reasons for
    /// a full sync are reset. A server without a common id saves all writes that it may lose, even if it loses none.
    pub fn check_remaining_files(&self, machine: MachineId, directory: &Path) {
        let saved = take_discarded_writes(directory);
        let is_allowed = saved.is_empty() || self.sync_reasons.may_lack_common_id();
        assert!(is_allowed, "machine {machine} has kept the writes {saved:?}, but a file has them as discarded");
    }

    /// Notes that the process of a machine ends. The server may have continued after the crash took the image of its
    /// disk.
    pub fn note_end(&mut self, machine: MachineId, seen: &Observation) {
        self.cancel_write(machine);
        self.recoveries[machine] = match self.recoveries[machine] {
            Recovery::Between(..) => Recovery::Between(self.current[machine], self.find(machine, seen.marked_keys)),
            Recovery::Partial => Recovery::Partial,
        };
    }

    /// Notes that a machine has lost the data that was not synced.
    pub fn note_lost_cache(&mut self, machine: MachineId) {
        self.recoveries[machine] = Recovery::Partial;
        self.sync_reasons.has_lost_power = true;
    }

    /// Checks the data set of a server that has just started.
    pub fn check_start(&mut self, machine: MachineId, seen: &Observation, directory: &Path) {
        self.stream.check(machine, seen);
        match self.recoveries[machine] {
            Recovery::Between(old, new) => {
                let version = self.find(machine, seen.marked_keys);
                let has_shared = self.versions.common(old, new).is_some_and(|it| self.versions.contains(version, it));
                assert!(
                    version == old || version == new || has_shared && self.versions.contains(new, version),
                    "machine {machine} has lost data without a power failure: {version:?} instead of {old:?} or {new:?}"
                );
                self.move_to(machine, version, directory);
            }
            Recovery::Partial => {
                let digest = seen.marked_keys;
                let found = self.versions.find(digest);
                self.current[machine] = found.unwrap_or_else(|| self.versions.add(digest, None, Vec::new()));
            }
        }
        self.recoveries[machine] = Recovery::Between(self.current[machine], self.current[machine]);
    }

    pub fn promise(&mut self, write: WriteId) {
        self.promised.push(self.version_after(write).expect("an acknowledged write has run"));
    }

    /// Allows the loss of the acknowledged writes that this machine lacks.
    pub fn accept_loss(&mut self, machine: MachineId) {
        self.promised.retain(|write| self.versions.contains(self.current[machine], *write));
    }

    /// Checks that a machine has all acknowledged writes. `role` describes it.
    pub fn check_promised(&self, machine: MachineId, role: &str) {
        let lost = self.promised.iter().find(|write| !self.versions.contains(self.current[machine], **write));
        assert_eq!(lost, None, "machine {machine}, {role}, lacks an acknowledged write");
    }
}

/// Removes the files of discarded writes. Returns the marks in all of them, as an operator would repeat them.
fn take_discarded_writes(directory: &Path) -> Vec<WriteId> {
    let paths = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let is_discarded = |path: &PathBuf| path.file_name().is_some_and(|name| name.as_bytes().starts_with(b"discarded-"));
    let mut files: Vec<_> = paths.filter(is_discarded).collect();
    files.sort();
    let bytes: Vec<u8> = files.iter().flat_map(|path| fs::read(path).expect("a file")).collect();
    files.iter().for_each(|path| fs::remove_file(path).expect("a file"));
    writes::marks_in(&bytes)
}

//! The machine of a simulated server: its data directory, and the crash that is planned for it.
//!
//! The directories of the logs are real, because the server locks and renames them. The files in each of them are on a
//! [`SimulatedDisk`]. This holds while a thread has entered the host, so other tests use real files.
//!
//! A host counts *events*. Each change that this thread makes to a file is an event, and the simulation adds others. A
//! crash takes an image of the disks at an event. The crashed server may continue for a moment, but the next server
//! starts with the image.

use std::cell::RefCell;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::server::{FILE_BYTES, FILE_UNITS};
use crate::base::random::Rng;
use crate::base::{clock, process};
use crate::log::segment;
use crate::log::simulated_disk::{CacheLoss, SimulatedDisk};
use crate::log::storage::Storage;
use crate::persistence::log_store::LogSizes;

/// Name of the real file in each log directory that holds the number of its simulated disk.
const DISK_NUMBER_FILE: &str = "simulated-disk";

thread_local! {
    static ENTERED: RefCell<Option<Rc<Host>>> = const { RefCell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The process ends. The cache of the disk stays.
    Kill,
    /// The machine starts again. Data that was not synced may be lost.
    PowerFailure,
}

pub(crate) struct Host {
    path: PathBuf,
    /// The time by which the clock of this machine is ahead of the simulated time.
    skew_ms: u64,
    state: RefCell<HostState>,
}

struct HostState {
    rng: Rng,
    disks: Vec<SimulatedDisk>,
    /// Number of power failures.
    boot: u64,
    event_count: u64,
    /// The next crash, and the number of its event.
    plan: Option<(Crash, u64)>,
    image: Option<Image>,
}

/// The data directory after a crash.
pub(crate) struct Image {
    crash: Crash,
    directories: Vec<(OsString, SimulatedDisk)>,
    files: Vec<(OsString, Vec<u8>)>,
}

impl Image {
    pub(crate) const EMPTY: Image = Image { crash: Crash::Kill, directories: Vec::new(), files: Vec::new() };
}

/// Returns the disk for the directory of a log, if this thread has entered a host.
pub(in crate::persistence) fn disk_at(directory: &Path) -> Option<SimulatedDisk> {
    let host = ENTERED.with_borrow(Clone::clone)?;
    let state = &mut *host.state.borrow_mut();
    Some(state.find_disk(directory).unwrap_or_else(|| {
        let disk = SimulatedDisk::new(state.rng.next_u64(), FILE_BYTES);
        state.mount(directory, disk.clone());
        disk
    }))
}

/// Returns sizes that fit a simulated disk, if this thread has entered a host.
pub(in crate::persistence) fn log_sizes() -> Option<LogSizes> {
    ENTERED.with_borrow(Option::is_some).then_some(LogSizes {
        segment_bytes: 64 << 10,
        spare_files_max: 1,
        preallocate_bytes: 4 << 10,
        file_units_max: FILE_UNITS,
        // The simulation decides when the log is synced.
        fsync_period_ms: 3_600_000,
        large_slot_bytes: 16 << 10,
        piece_bytes_max: 16 << 10,
    })
}

impl Host {
    /// Creates a host with an empty data directory at `path`.
    pub(crate) fn new(path: PathBuf, seed: u64, skew_ms: u64) -> Rc<Host> {
        empty_directory(&path);
        let state = HostState {
            rng: Rng::from_seed(seed),
            disks: Vec::new(),
            boot: 0,
            event_count: 0,
            plan: None,
            image: None,
        };
        Rc::new(Host { path, skew_ms, state: RefCell::new(state) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs `work` with the disks, the clock and the boot id of this host. `clock::raw_ticks` stands still meanwhile.
    /// So no time slice ends, and the events are the same in each run.
    pub(crate) fn enter<R>(self: &Rc<Host>, work: impl FnOnce() -> R) -> R {
        ENTERED.set(Some(self.clone()));
        process::SIMULATED_BOOT.set(Some(self.state.borrow().boot));
        clock::STOPS_RAW_TICKS.set(true);
        clock::SIMULATED_SKEW_MS.set(self.skew_ms);
        let result = work();
        clock::SIMULATED_SKEW_MS.set(0);
        clock::STOPS_RAW_TICKS.set(false);
        process::SIMULATED_BOOT.set(None);
        ENTERED.set(None);
        result
    }

    pub(crate) fn event_count(&self) -> u64 {
        self.state.borrow().event_count
    }

    /// Plans a crash after `events` more events.
    pub(crate) fn plan_crash(&self, crash: Crash, events: u64) {
        let mut state = self.state.borrow_mut();
        state.plan = Some((crash, state.event_count + events));
    }

    pub(crate) fn cancel_crash(&self) {
        self.state.borrow_mut().plan = None;
    }

    /// Counts an event that is about to happen.
    pub(crate) fn count_event(&self) {
        let mut state = self.state.borrow_mut();
        let event = state.event_count;
        state.event_count += 1;
        let due = state.plan.take_if(|(_, planned)| *planned == event);
        drop(state);
        due.inspect(|(crash, _)| self.crash(*crash));
    }

    /// Returns the crash since the last call of [`Host::recover`].
    pub(crate) fn last_crash(&self) -> Option<Crash> {
        self.state.borrow().image.as_ref().map(|image| image.crash)
    }

    /// Crashes now, unless the host has crashed already.
    pub(crate) fn crash(&self, crash: Crash) {
        if self.last_crash().is_none() {
            let image = self.image(crash);
            self.state.borrow_mut().image = Some(image);
        }
    }

    /// Returns the data directory as it would be after a crash now.
    pub(crate) fn image(&self, crash: Crash) -> Image {
        let state = &mut *self.state.borrow_mut();
        let mut paths: Vec<PathBuf> =
            fs::read_dir(&self.path).expect("a directory").map(|entry| entry.expect("an entry").path()).collect();
        paths.sort();
        let mut image = Image { crash, directories: Vec::new(), files: Vec::new() };
        for path in paths {
            let name = path.file_name().expect("a name").to_owned();
            match (state.find_disk(&path), crash) {
                (None, _) => image.files.push((name, fs::read(&path).expect("a file"))),
                (Some(disk), Crash::Kill) => image.directories.push((name, disk.after_kill())),
                (Some(disk), Crash::PowerFailure) => {
                    let loss = if state.rng.below(3) == 0 { CacheLoss::Sectors } else { CacheLoss::Files };
                    image.directories.push((name, disk.after_crash_with(state.rng.next_u64(), loss)));
                }
            }
        }
        image
    }

    /// Replaces the data directory by a copy of an image. The server must have ended.
    pub(crate) fn restore(&self, image: &Image) {
        let directories = image.directories.iter().map(|(name, disk)| (name.clone(), disk.after_kill())).collect();
        self.state.borrow_mut().image = Some(Image { crash: Crash::Kill, directories, files: image.files.clone() });
        self.recover();
    }

    /// Replaces the data directory by the image of the crash. The server must have ended.
    pub(crate) fn recover(&self) {
        let state = &mut *self.state.borrow_mut();
        let image = state.image.take().expect("a crash");
        state.boot += u64::from(image.crash == Crash::PowerFailure);
        state.disks.clear();
        empty_directory(&self.path);
        for (name, bytes) in image.files {
            fs::write(self.path.join(name), bytes).expect("a file");
        }
        for (name, disk) in image.directories {
            let directory = self.path.join(name);
            fs::create_dir(&directory).expect("a directory");
            // The server looks at the real names to see if there is a log.
            for file in disk.file_names().expect("a simulated disk lists its files") {
                fs::write(directory.join(file), "").expect("a file");
            }
            state.mount(&directory, disk);
        }
    }
}

impl HostState {
    fn find_disk(&self, directory: &Path) -> Option<SimulatedDisk> {
        let number: usize = fs::read_to_string(directory.join(DISK_NUMBER_FILE)).ok()?.parse().expect("a number");
        Some(self.disks[number].clone())
    }

    fn mount(&mut self, directory: &Path, disk: SimulatedDisk) {
        fs::write(directory.join(DISK_NUMBER_FILE), self.disks.len().to_string()).expect("a file");
        disk.set_observer(count_change);
        self.disks.push(disk);
    }
}

/// Counts the change of a file as an event. Leaves out the files of the journal, because it is random which thread
/// prepares them.
fn count_change(name: &str) {
    if segment::parse_file_name(name).is_none() && !segment::is_spare_file(name) {
        ENTERED.with_borrow(|entered| entered.iter().for_each(|host| host.count_event()));
    }
}

fn empty_directory(path: &Path) {
    if path.exists() {
        fs::remove_dir_all(path).expect("a directory");
    }
    fs::create_dir_all(path).expect("a directory");
}

//! Checks the file system of the data directory, and measures its speed. If the log has its own disk, checks that disk.

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use super::configuration::set_command;
use super::{DoctorArguments, Finding};
use crate::base::{clock, directory, random};
use crate::config::Config;
use crate::config::choices::Choice;
use crate::log::direct_reads::{self, FileRead};
use crate::log::disk::{self, Disk};
use crate::log::storage::Storage;
use crate::persistence::LOG_DIRECTORY;
use crate::tool::shell::shell_word;

const FREE_MB_MIN: u64 = 1024;
const TEST_MB: u64 = 32;
const SYNC_COUNT: usize = 15;
const READ_COUNT: usize = 101;
const READ_US_MAX: u64 = 2000;
const MB_PER_SECOND_MIN: u64 = 50;
const SYNC_MS_MAX: f64 = 100.0;
/// With `appendfsync always`, each write waits for a sync.
const AWAITED_SYNC_MS_MAX: f64 = 5.0;

const IN_MEMORY: &str = "A restart of the machine loses all data.";
const REMOTE: &str = "The log maps its files, so a delay of this file system stalls writes.";
/// Type number, name and drawback of each file system.
const FILE_SYSTEMS: [(u32, &str, Option<&str>); 11] = [
    (0xef53, "ext4", None),
    (0x5846_5342, "XFS", None),
    (0x2fc1_2fc1, "ZFS", None),
    (0x9123_683e, "btrfs", Some("After the disk was full, the log can need a restart.")),
    (0x0102_1994, "tmpfs", Some(IN_MEMORY)),
    (0x8584_58f6, "ramfs", Some(IN_MEMORY)),
    (0x794c_7630, "overlayfs", Some("Removing the container loses all data.")),
    (0x6969, "NFS", Some(REMOTE)),
    (0xff53_4d42, "SMB", Some(REMOTE)),
    (0xfe53_4d42, "SMB", Some(REMOTE)),
    (0x6573_5546, "FUSE", Some(REMOTE)),
];

pub(super) fn check(config: &Config, arguments: &DoctorArguments) -> Vec<Finding> {
    let writes_other_files = !config.save.is_empty() || config.cluster_enabled;
    if !config.appendonly && !writes_other_files {
        return vec![Finding::new("directory", "The server writes no log and no snapshots.")];
    }
    // The path ends with a slash. So if it is a symbolic link, the suggested commands use its target.
    let log = config.dir.join(LOG_DIRECTORY).join("");
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    let has_log = config.appendonly && log.is_dir();
    let has_log_disk = has_log && device(&log) != device(&config.dir);
    let needed = [(writes_other_files || !has_log_disk).then_some(&config.dir), has_log.then_some(&log)];
    if let Some(dir) = needed.into_iter().flatten().find(|dir| !directory::is_writable(dir)) {
        let remedy = format!("sudo chown -R SERVER_USER {}    # then run the doctor as this user", shell_word(dir));
        return vec![Finding::error("directory", format!("This user cannot write to {}.", dir.display()), remedy)];
    }
    let (dir, next_step) = match (has_log_disk, &arguments.dir) {
        (true, _) => (&log, format!("sudo mount --bind NEW_DIR {}", shell_word(&log))),
        (false, Some(_)) => (&config.dir, "cairn-server --dir NEW_DIR".into()),
        (false, None) => (&config.dir, set_command(arguments, "dir NEW_DIR")),
    };
    examine(config, dir, &next_step).unwrap_or_else(|error| {
        let word = shell_word(dir);
        let remedy = format!("df -h {word}; sudo dmesg | tail    # shows if the disk is full or faulty");
        vec![Finding::error("directory", format!("{}: {error}", dir.display()), remedy)]
    })
}

/// `next_step` is the command that makes the server use NEW_DIR instead of `dir`.
fn examine(config: &Config, dir: &Path, next_step: &str) -> io::Result<Vec<Finding>> {
    let word = shell_word(dir);
    let relocate =
        |disk: &str| format!("cp -aT {word} NEW_DIR && {next_step}    # on {disk}, while the server is stopped");
    let kind = rustix::fs::statfs(dir)?.f_type as u32;
    let known = FILE_SYSTEMS.into_iter().find(|(number, ..)| *number == kind);
    let (_, name, drawback) = known.unwrap_or((kind, "an unknown file system", None));
    let free_mb = Disk::read_only(dir)?.free_bytes()? >> 20;
    let mut findings = vec![
        Finding::new("file-system", format!("{} is on {name}.", dir.display())).warn_if(
            drawback.is_some(),
            drawback.unwrap_or_default(),
            relocate("ext4 or XFS"),
        ),
        Finding::new("disk-space", format!("{free_mb} MB are free.")).warn_if(
            free_mb < FREE_MB_MIN,
            "If the disk is full, the server refuses writes.",
            relocate("a larger disk"),
        ),
    ];
    if config.tiering && config.tiering_max_bytes > 0 {
        let (total_mb, needed_mb) =
            (Disk::read_only(dir)?.total_bytes()? >> 20, (config.tiering_max_bytes >> 20) * 5 / 2);
        let finding =
            Finding::new("disk-size", format!("It has {total_mb} MB, and tiering-max-bytes needs {needed_mb} MB."));
        findings.push(finding.warn_if(
            total_mb < needed_mb,
            "The disk can be full before keys are evicted.",
            relocate("a larger disk"),
        ));
    }
    // The measurement must not take the last space from a running server, or exceed a limit of this process.
    let file_bytes_max = rustix::process::getrlimit(rustix::process::Resource::Fsize).current.unwrap_or(u64::MAX);
    if free_mb < FREE_MB_MIN || file_bytes_max >> 20 < TEST_MB {
        return Ok(findings);
    }
    let (mb_per_second, sync_ms) = measure(dir)?;
    let sync_ms_max = if config.appendfsync.name() == "always" { AWAITED_SYNC_MS_MAX } else { SYNC_MS_MAX };
    let is_slow = mb_per_second < MB_PER_SECOND_MIN || sync_ms > sync_ms_max;
    let speed =
        Finding::new("disk-speed", format!("It writes {mb_per_second} MB a second, and a sync takes {sync_ms:.1} ms."));
    findings.push(speed.warn_if(is_slow, "Writes can wait for the disk.", relocate("a faster disk")));
    if config.tiering {
        let read_us = measure_reads(dir)?;
        let finding = Finding::new("disk-reads", format!("A random read takes {read_us} µs."));
        findings.push(finding.warn_if(read_us > READ_US_MAX, "Each cold value waits this long.", relocate("an SSD")));
    }
    Ok(findings)
}

/// Returns the median time to read a page as tiering does, in microseconds.
fn measure_reads(dir: &Path) -> io::Result<u64> {
    let (file, mut megabyte) = (Disk::existing(dir)?.create_temporary()?, vec![0; 1 << 20]);
    random::entropy(&mut megabyte);
    (0..TEST_MB).try_for_each(|at| file.write_at(&megabyte, at << 20))?;
    file.sync()?;
    let read_nanos = |_| {
        let (began, page) = (clock::ticks(), random::below(TEST_MB << 8));
        let read = FileRead { file: &*file, offset: page * 4096, into: &mut megabyte[..4096] };
        let error = direct_reads::read_all(&mut [read]).pop();
        error.map_or_else(|| Ok(clock::ticks().nanos_since(began)), |(_, error)| Err(error))
    };
    let mut nanos = (0..READ_COUNT).map(read_nanos).collect::<io::Result<Vec<_>>>()?;
    nanos.sort_unstable();
    Ok(nanos[READ_COUNT / 2] / 1000)
}

/// Returns the speed of long writes in MB a second, and the median time of a small synced write in milliseconds.
fn measure(dir: &Path) -> io::Result<(u64, f64)> {
    let file = disk::unnamed_file(dir)?;
    let mut megabyte = vec![0; 1 << 20];
    random::entropy(&mut megabyte);
    let synced_nanos = |bytes: &[u8], count: u64| {
        let began = clock::ticks();
        (0..count).try_for_each(|at| file.write_all_at(bytes, at << 20))?;
        file.sync_data().map(|()| clock::ticks().nanos_since(began).max(1))
    };
    let long_nanos = synced_nanos(&megabyte, TEST_MB)?;
    let mut small_nanos =
        (0..SYNC_COUNT).map(|_| synced_nanos(&megabyte[..4096], 1)).collect::<io::Result<Vec<_>>>()?;
    small_nanos.sort_unstable();
    Ok((TEST_MB * 1_000_000_000 / long_nanos, small_nanos[SYNC_COUNT / 2] as f64 / 1e6))
}

//! `cairn check`: reads all files of a log and reports damage.
//!
//! It checks the manifest, the headers of all files, and all records and checksums of the slot logs. It
//! reads the journal as a server does when it starts. Then it replays the history of each slot.

use std::path::{Path, PathBuf};

use indicatif::ProgressBar;

use super::ToolStatus;
use super::error::ToolError;
use super::progress::progress_bar;
use crate::base::key_slot::SlotId;
use crate::base::quoting::one_line;
use crate::execution::replay::ScratchKeyspace;
use crate::log::journal_recovery::{RecoveredJournal, RecoveryMode};
use crate::log::record::record_bytes;
use crate::log::segment;
use crate::persistence::offline_log::{
    OfflineLog, OfflineLogError, find_log_directory, lenient_config, with_slot_prefix,
};
use crate::tool::local_path::local_path;

/// Check the log for damage
///
/// Prints one line for each problem, with the slot, the file, the offset and the cause. Then prints a summary. Changes
/// nothing.
///
/// A torn tail is the incomplete end of a journal file after a crash. It has no data that was already synced. A server
/// truncates it when it starts. All other problems are damage. A server refuses damaged slots and serves the others. If
/// the damaged slots are unknown, the server does not start.
///
/// Exit status: 0 ok, 1 torn tails but no damage, 2 damaged, unusable or in use, 3 wrong usage.
#[derive(clap::Args)]
pub struct CheckArguments {
    /// The data directory, or the directory cairn-log in it
    #[arg(value_name = "DIR", value_parser = local_path())]
    directory: PathBuf,
    /// Truncate torn tails, as a server does when it starts, and change nothing else
    #[arg(long)]
    repair: bool,
    /// Also remove all data of damaged slots. Then a server serves these slots again, without keys. If the functions
    /// and indexes are damaged, remove all of them
    #[arg(long, requires = "repair")]
    drop_damaged: bool,
}

/// What a check changes on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckMode {
    /// Nothing.
    ReadOnly,
    /// Truncates torn tails.
    Repair,
    /// Truncates torn tails, and removes the data of damaged slots.
    DropDamaged,
}

/// A problem and its severity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckProblem {
    pub status: ToolStatus,
    pub text: String,
}

/// Result of a check.
#[derive(Debug, Default)]
pub struct CheckReport {
    pub problems: Vec<CheckProblem>,
    pub slots: u64,
    /// Number of valid records in the slot logs.
    pub slot_log_records: u64,
    /// Number of valid records in the journal that are not yet in the slot logs.
    pub journal_records: u64,
    /// Size of all valid records.
    pub bytes: u64,
    pub torn_tails: u64,
    /// Number of torn tails that this check has truncated.
    pub truncated_tails: u64,
    pub damaged_slots: u64,
    /// Number of damaged slots whose data this check has removed.
    pub dropped_slots: u64,
}

impl CheckReport {
    pub fn status(&self) -> ToolStatus {
        self.problems.iter().map(|problem| problem.status).max().unwrap_or(ToolStatus::Intact)
    }

    pub fn summary(&self) -> String {
        let status = match self.status() {
            ToolStatus::Intact => "ok",
            ToolStatus::Incomplete => "ok except for torn tails",
            ToolStatus::Damaged => "damaged",
        };
        let done = |count: u64, what: &str| if count > 0 { format!(" ({count} {what})") } else { String::new() };
        format!(
            "{} slots, {} records ({} in slot logs, {} in the journal), {} bytes, {} torn tails{}, \
             {} damaged slots{}: {status}",
            self.slots,
            self.slot_log_records + self.journal_records,
            self.slot_log_records,
            self.journal_records,
            self.bytes,
            self.torn_tails,
            done(self.truncated_tails, "truncated"),
            self.damaged_slots,
            done(self.dropped_slots, "dropped")
        )
    }

    fn add(&mut self, status: ToolStatus, text: String) {
        self.problems.push(CheckProblem { status, text });
    }
}

pub fn run(arguments: &CheckArguments) -> Result<ToolStatus, ToolError> {
    let path = find_log_directory(&arguments.directory)?;
    let mode = match (arguments.repair, arguments.drop_damaged) {
        (_, true) => CheckMode::DropDamaged,
        (true, false) => CheckMode::Repair,
        (false, false) => CheckMode::ReadOnly,
    };
    let report = check(&path, mode, &progress_bar("Checking", 0))?;
    for problem in &report.problems {
        println!("{}", one_line(&problem.text));
    }
    println!("{}", report.summary());
    if report.status() == ToolStatus::Incomplete && !arguments.repair {
        println!("A server truncates torn tails when it starts. --repair truncates them now.");
    }
    Ok(report.status())
}

/// Checks the log in the directory `path`.
pub fn check(path: &Path, mode: CheckMode, progress: &ProgressBar) -> Result<CheckReport, OfflineLogError> {
    let repair = mode != CheckMode::ReadOnly;
    let offline_log = OfflineLog::open(path, if repair { RecoveryMode::Repair } else { RecoveryMode::Check })?;
    let mut report = CheckReport::default();
    match &offline_log.journal {
        Ok(journal) => check_journal(journal, repair, &mut report),
        Err(error) => report.add(ToolStatus::Damaged, format!("damage: the journal cannot be read: {error}")),
    }
    // The data set is whole. Only a restore to an earlier time needs these files, and it reports the gap.
    for name in offline_log.damaged_history_names() {
        report.add(ToolStatus::Intact, format!("gap: {name} is damaged or cannot be read"));
    }
    let slot_log_bytes: u64 = offline_log.version.slot_logs().map(|(_, log)| log.bytes).sum();
    progress.set_length(slot_log_bytes + offline_log.journal.as_ref().map_or(0, |journal| journal.bytes));
    let mut scratch = ScratchKeyspace::new(&lenient_config());
    let mut buffer = Vec::new();
    let mut damaged = Vec::new();
    for slot in offline_log.slots() {
        report.slots += 1;
        if let Err(reason) = check_slot(&offline_log, slot, &mut scratch, &mut buffer, &mut report, progress) {
            damaged.push((slot, reason));
        }
    }
    damaged.extend(offline_log.catalog(u64::MAX).err().map(|reason| (SlotId::CATALOG, reason)));
    report.damaged_slots = damaged.len() as u64;
    // Drop slots only if the journal is readable. With an unreadable journal, even intact slots can appear damaged.
    let is_dropping = mode == CheckMode::DropDamaged && offline_log.journal.is_ok() && !damaged.is_empty();
    if is_dropping {
        let dropped = offline_log.drop_slots(damaged.iter().map(|(slot, _)| *slot));
        dropped.map_err(|error| OfflineLogError::Manifest(path.to_path_buf(), error))?;
        report.dropped_slots = report.damaged_slots;
    }
    let (status, action) = if is_dropping { (ToolStatus::Intact, "dropped") } else { (ToolStatus::Damaged, "damage") };
    for (slot, reason) in damaged {
        report.add(status, format!("{action}: {}", with_slot_prefix(slot, reason)));
    }
    Ok(report)
}

fn check_journal(journal: &RecoveredJournal, repair: bool, report: &mut CheckReport) {
    // A truncation of 0 bytes changes nothing, so it is not reported.
    for truncation in journal.truncations.iter().filter(|truncation| truncation.dropped_bytes > 0) {
        report.torn_tails += 1;
        if repair {
            report.truncated_tails += 1;
            report.add(ToolStatus::Intact, format!("truncated: {truncation}"));
        } else {
            report.add(ToolStatus::Incomplete, format!("torn tail: {truncation}"));
        }
    }
    if journal.dropped_records > 0 {
        let text = format!(
            "{} complete records are ignored, because earlier changes are missing after a torn tail. A server removes \
             them when it starts.",
            journal.dropped_records
        );
        report.add(ToolStatus::Incomplete, text);
    }
    for number in &journal.damaged_headers {
        let name = segment::segment_file_name(*number);
        report.add(ToolStatus::Damaged, format!("damage: {name} at offset 0: bad header, but the records are valid"));
    }
}

/// Reads and replays the history of a slot. If the slot is damaged, returns the text for the report.
fn check_slot(
    offline_log: &OfflineLog,
    slot: SlotId,
    scratch: &mut ScratchKeyspace,
    buffer: &mut Vec<u8>,
    report: &mut CheckReport,
    progress: &ProgressBar,
) -> Result<(), String> {
    if let Some(damage) = offline_log.slot_damage(slot) {
        return Err(damage);
    }
    let slot_log_sequence = offline_log.version.slot_log(slot).last_sequence;
    let mut records = offline_log.slot_history(slot, buffer).map_err(|fault| fault.to_string())?.map(|record| {
        let record = record.map_err(|fault| fault.to_string())?;
        let bytes = record_bytes(record.effect.bytes().len()) as u64;
        let counter = if record.header.sequence > slot_log_sequence {
            &mut report.journal_records
        } else {
            &mut report.slot_log_records
        };
        *counter += 1;
        report.bytes += bytes;
        progress.inc(bytes);
        Ok(record)
    });
    scratch.replay_slot(slot, &mut records, &mut |_, _| ()).map_err(|error| error.to_string())
}

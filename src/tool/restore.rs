//! `cairn restore`: writes the data set at an earlier time to a new data directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::ToolStatus;
use super::command_line::parse_timestamp;
use super::progress::ProgressBar;
use crate::base::quoting::one_line;
use crate::base::timestamp;
use crate::log::journal_recovery::RecoveryMode;
use crate::persistence::LOG_DIRECTORY;
use crate::persistence::offline_log::{OfflineLog, find_log_directory};
use crate::persistence::restore;

/// Restore the data set at an earlier time into a new data directory
///
/// Restores all slots, with complete transactions only. The directive log-retention determines how far back TIME can
/// be. If TIME is too early, the command fails and prints the earliest possible time.
///
/// Does not change DIR. To use the restored data, start a server with --dir DIR2 --appendonly yes. Keys whose expiry
/// time has passed since TIME expire as soon as the server loads them.
#[derive(clap::Args)]
pub struct RestoreArguments {
    /// The data directory, or the directory cairn-log in it
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// RFC 3339, "YYYY-MM-DD HH:MM:SS" in local time, or Unix seconds
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    to: u64,
    /// The new data directory. If it exists, it must be empty
    #[arg(long, value_name = "DIR2")]
    into: PathBuf,
}

pub fn run(arguments: &RestoreArguments) -> Result<ToolStatus, String> {
    let path = find_log_directory(&arguments.directory).map_err(|error| error.to_string())?;
    let is_new = !target_exists(&arguments.into)?;
    let offline_log = OfflineLog::open(&path, RecoveryMode::Check).map_err(|error| error.to_string())?;
    let mut progress = ProgressBar::new("Restoring", offline_log.slots().len() as u64);
    let into = arguments.into.join(LOG_DIRECTORY);
    let stats = restore::restore(&offline_log, arguments.to, &into, &mut |_| progress.advance(1));
    drop(progress);
    let restored = stats.inspect_err(|_| {
        if is_new {
            // If the restore has created the directory, it is empty now.
            let _ = fs::remove_dir(&arguments.into);
        }
    })?;
    println!(
        "{} has the state of {}: {} slots, {} records, {}",
        arguments.into.display(),
        timestamp::format(arguments.to),
        restored.slots,
        restored.records,
        match restored.last_ms {
            0 => "no changes".to_owned(),
            last_ms => format!("last change at {}", timestamp::format(last_ms)),
        }
    );
    match &offline_log.functions {
        Ok(_) => Ok(ToolStatus::Intact),
        Err(reason) => {
            println!("The functions are missing: {}", one_line(reason));
            Ok(ToolStatus::Incomplete)
        }
    }
}

/// Returns whether the directory exists. Returns an error if it is not empty.
fn target_exists(directory: &Path) -> Result<bool, String> {
    match fs::read_dir(directory) {
        Ok(mut entries) => match entries.next() {
            None => Ok(true),
            Some(_) => Err(format!("{} is not empty", directory.display())),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(format!("{}: {error}", directory.display())),
    }
}

//! `cairn log`: prints the history of a slot as commands.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::ToolStatus;
use super::command_line::parse_timestamp;
use super::error::ToolError;
use crate::base::key_slot::SlotId;
use crate::base::quoting::{one_line, push_quoted};
use crate::base::timestamp;
use crate::execution::replay::CommandClassifier;
use crate::log::disk::Disk;
use crate::log::slot_tailer::{SlotTailer, TailedRecord};
use crate::persistence::offline_log::find_log_directory;
use crate::tool::local_path::local_path;

/// With `--follow`: time between two checks for new records.
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// Print the changes of a key or a slot as commands, one on each line
///
/// Each line has the time, the sequence number in the slot, the database, the position in its
/// transaction, and the command with quotes, as redis-cli accepts it:
///
///   2026-11-22T23:00:00.123+01:00 17 db0 1/2 "SET" "greeting" "hello"
///
/// A dash instead of 1/2 means that there is no transaction, or that the position is no longer
/// known. Checkpoints move the changes to the slot logs, which do not store positions. They also
/// leave out changes that later commands replaced, unless log-retention keeps them.
///
/// The command changes nothing. It also works while a server uses the directory.
#[derive(clap::Args)]
#[command(verbatim_doc_comment)]
#[command(group(clap::ArgGroup::new("which").required(true).multiple(true).args(["slot", "key"])))]
pub struct LogArguments {
    /// The data directory, or the directory cairn-log in it
    #[arg(value_name = "DIR", value_parser = local_path())]
    directory: PathBuf,
    /// The slot, 0 to 16383. For a key that a rule keeps together with others, give both --slot and --key
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..16384))]
    slot: Option<u16>,
    /// Print only changes of this key, in any database, and changes of its whole slot, such as FLUSHDB
    #[arg(long, value_name = "KEY")]
    key: Option<OsString>,
    /// Print only changes since this time: RFC 3339, "YYYY-MM-DD HH:MM:SS" in local time, or Unix seconds
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp)]
    from: Option<u64>,
    /// Continue to print new changes until interrupted
    #[arg(long)]
    follow: bool,
}

/// Selects the records to print.
#[derive(Default)]
struct RecordFilter<'a> {
    key: Option<&'a [u8]>,
    from_ms: u64,
    classifier: CommandClassifier,
}

impl RecordFilter<'_> {
    fn matches(&self, record: &TailedRecord) -> bool {
        record.header.time_ms >= self.from_ms
            && self.key.is_none_or(|key| self.classifier.may_affect_key(record.effect(), key))
    }
}

pub fn run(arguments: &LogArguments) -> Result<ToolStatus, ToolError> {
    let log_path = || find_log_directory(&arguments.directory);
    let mut path = log_path()?;
    let key = arguments.key.as_deref().map(OsStrExt::as_bytes);
    let slot = match (key, arguments.slot.and_then(SlotId::new)) {
        (_, Some(slot)) => slot,
        (Some(key), None) => SlotId::of_key(key),
        (None, None) => return Err("--slot or --key is needed".into()),
    };
    let open = |path: &Path| Disk::read_only(path).map(Arc::new).map_err(|error| ToolError::file(path, error));
    let mut disk = open(&path)?;
    let mut tailer = SlotTailer::new(disk.clone(), slot);
    let filter = RecordFilter { key, from_ms: arguments.from.unwrap_or(0), ..RecordFilter::default() };
    loop {
        let records = match tailer.read_new() {
            Ok(records) => records,
            // The server has replaced the log.
            Err(_) if arguments.follow && !disk.is_at(&log_path()?) => {
                path = log_path()?;
                disk = open(&path)?;
                tailer = SlotTailer::new(disk.clone(), slot);
                continue;
            }
            Err(error) => return Err(ToolError::file(&path, error)),
        };
        match print(&records, &filter) {
            Ok(()) => {}
            // The reader has closed the pipe, for example `head`.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(ToolStatus::Intact),
            Err(error) => return Err(format!("standard output: {error}").into()),
        }
        if !arguments.follow {
            break;
        }
        std::thread::sleep(POLL_PERIOD);
    }
    let faults = tailer.blocking_faults();
    for fault in &faults {
        eprintln!("cairn: records after this fault are not shown: {}", one_line(&fault.to_string()));
    }
    Ok(if faults.is_empty() { ToolStatus::Intact } else { ToolStatus::Incomplete })
}

fn print(records: &[TailedRecord], filter: &RecordFilter<'_>) -> io::Result<()> {
    let mut out = io::BufWriter::new(io::stdout().lock());
    for record in records.iter().filter(|record| filter.matches(record)) {
        writeln!(out, "{}", format_record(record))?;
    }
    out.flush()
}

fn format_record(record: &TailedRecord) -> String {
    let header = &record.header;
    let mut line = format!("{} {} db{} ", timestamp::format(header.time_ms), header.sequence, header.database);
    match record.transaction_part {
        // Writing to a string cannot fail.
        Some((part, parts)) => drop(write!(line, "{part}/{parts}")),
        None => line.push('-'),
    }
    for argument in record.effect().arguments() {
        line.push(' ');
        push_quoted(&mut line, argument);
    }
    line
}

//! Decides at the start of a server where its data set is in the replication stream.
//!
//! The stored stream counts the records that the log has got. If the loaded log has another number of records, the
//! position is unknown, and the next sync is a full sync. A kill can interrupt one write in each lane:
//!
//! | origin of the write | the log has it | result |
//! |---|---|---|
//! | this server | yes | it stays in the stream |
//! | this server | no | it leaves a gap. No replica has got it, or anything after it |
//! | the primary | yes | the stream ends after it |
//! | the primary | no | the stream ends before it, and the primary sends it again |
//!
//! The writes that are still in the queues of the lanes are appended to the stream, in the order of their offsets. The
//! writes after a gap move to lower offsets, so they get a new replication id. A SELECT replaces each gap, because the
//! missing write may have changed the selected database.

use std::fmt;

use super::ids::ReplicationIds;
use crate::log::replication::{
    LaneState, QueuedWrite, StoredStream, StreamFileError, StreamMark, StreamWrite, WriteOrigin, block_start,
};
use crate::resp::write_command;

/// The reason why the position of a data set is unknown.
#[derive(Debug)]
pub enum Doubt {
    File(StreamFileError),
    /// The operating system has started again, and the files were not synced before.
    NotSynced,
    /// Some slots are refused.
    IncompleteData,
    /// The log has changes that the stream lacks, or it has lost changes.
    OtherRecords,
    /// The process ended during a change that the records do not show.
    InterruptedChange,
}

impl From<StreamFileError> for Doubt {
    fn from(error: StreamFileError) -> Doubt {
        Doubt::File(error)
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Doubt::File(error) => return error.fmt(out),
            Doubt::NotSynced => "the machine has stopped before the server",
            Doubt::IncompleteData => "some slots are refused",
            Doubt::OtherRecords => "the log and the stored stream have different changes",
            Doubt::InterruptedChange => "the server has ended in the middle of a change",
        })
    }
}

/// What the start has found besides the stored stream.
#[derive(Clone, Copy, Debug)]
pub struct LoadedLog<'a> {
    /// The last sequence number of each slot.
    pub sequences: &'a [u64],
    pub has_refused_slots: bool,
    /// Number of the records that the migration to disk format 3 has added.
    pub migrated_sequence: u64,
    /// Names the run of the operating system. Empty if it is unknown.
    pub boot_id: &'a [u8],
}

/// A stream that ends exactly at the loaded data set.
#[derive(Debug, PartialEq, Eq)]
pub struct ResumedStream {
    pub ids: ReplicationIds,
    /// The stream has no bytes before this offset.
    pub first_offset: u64,
    /// The offset of `last_bytes`. It is the start of a block. Earlier blocks in the ring are unchanged.
    pub start: u64,
    pub last_bytes: Vec<u8>,
    /// The database that the stream has selected at its end.
    pub database: u16,
    pub marks: Vec<StreamMark>,
    /// True if these bytes replace stored bytes in the ring. Then the old stored position and its marks become invalid.
    pub changes_ring: bool,
}

impl ResumedStream {
    pub fn end(&self) -> u64 {
        self.start + self.last_bytes.len() as u64
    }
}

pub fn resume(stored: &StoredStream, log: LoadedLog<'_>) -> Result<ResumedStream, Doubt> {
    check_records(stored, log)?;
    let (mut end, mut unlogged, mut queued) = (stored.end, Vec::new(), Vec::new());
    for (index, lane) in stored.lanes.iter().enumerate() {
        let queue = stored.queue(index)?;
        // A kill can come between the commit of a write and its removal from the queue.
        queued.extend(queue.published.iter().filter(|write| write.offsets().end > stored.end.offset));
        let Some((write, records_before)) = &lane.stream_write else { continue };
        let is_logged = records_in_log(lane, log) > *records_before;
        if is_logged && lane.log_write.is_some() && lane.records > *records_before {
            // The write has several appends.
            return Err(Doubt::InterruptedChange);
        }
        let is_committed = write.offsets.end <= stored.end.offset;
        let is_open_write = |other: &QueuedWrite<'_>| other.offsets() == write.offsets;
        match write.origin {
            WriteOrigin::Queued if is_logged && !is_committed && !queue.published.iter().any(is_open_write) => {
                queued.push(queue.filled.filter(is_open_write).ok_or(StreamFileError::Damaged("a queue"))?);
            }
            WriteOrigin::Direct | WriteOrigin::Primary if is_logged && !is_committed => {
                let after = stored.unused_end.filter(|after| after.offset == write.offsets.end);
                end = after.ok_or(StreamFileError::Damaged("the end"))?;
            }
            WriteOrigin::Direct if is_committed && !is_logged => unlogged.push(write),
            WriteOrigin::Queued | WriteOrigin::Direct | WriteOrigin::Primary => {}
        }
    }
    queued.sort_by_key(|write| write.start);
    let bounds = queued.iter().flat_map(|write| [write.start, write.offsets().end]);
    if ![end.offset].into_iter().chain(bounds).is_sorted() {
        return Err(StreamFileError::Damaged("a queue").into());
    }
    unlogged.sort_by_key(|write| write.offsets.start);
    let first_offset = stored.header.first_offset;
    let bounds = unlogged.iter().flat_map(|write| [write.offsets.start, write.offsets.end]);
    if ![first_offset].into_iter().chain(bounds).is_sorted() {
        return Err(StreamFileError::Damaged("a lane").into());
    }
    let ids = ReplicationIds::decode(&stored.header.ids).ok_or(StreamFileError::Damaged("the header"))?;
    let unchanged = first_offset..=unlogged.first().map_or(end.offset, |write| write.offsets.start);
    let marks = stored.marks.iter().copied().filter(|mark| unchanged.contains(&mark.offset)).collect();
    let start = block_start(*unchanged.end());
    let last_bytes = stored.bytes(start, end)?;
    let (database, has_unlogged) = (end.database, !unlogged.is_empty());
    let mut stream = ResumedStream { ids, first_offset, start, last_bytes, database, marks, changes_ring: false };
    while let Some(last) = unlogged.pop_if(|write| write.offsets.end == stream.end()) {
        stream.last_bytes.truncate((last.offsets.start - stream.start) as usize);
    }
    let first_gap = append_queued(&mut stream, &queued);
    remove_writes(&mut stream, &unlogged);
    stream.changes_ring = has_unlogged && block_start(stream.end()) > start;
    if let Some(offset) = unlogged.first().map(|write| write.offsets.start).or(first_gap) {
        // The bytes after `offset` have moved to other offsets, so they need a new replication id.
        stream.ids.branch(offset);
    }
    Ok(stream)
}

/// Returns the number of records that a lane has appended to the loaded log.
fn records_in_log(lane: &LaneState, log: LoadedLog<'_>) -> u64 {
    let ended = lane.log_write.filter(|write| log.sequences[write.slot.index()] >= write.sequence);
    lane.records + ended.map_or(0, |write| write.records)
}

/// Checks that the log has exactly the records that the stored stream has counted.
fn check_records(stored: &StoredStream, log: LoadedLog<'_>) -> Result<(), Doubt> {
    let (header, lanes) = (&stored.header, &stored.lanes);
    let records = log.sequences.iter().fold(0u64, |sum, sequence| sum.wrapping_add(*sequence));
    let records = records.wrapping_sub(if header.is_before_migration { log.migrated_sequence } else { 0 });
    let counted = lanes.iter().fold(header.base_records, |sum, lane| sum.wrapping_add(records_in_log(lane, log)));
    let is_same_boot = !log.boot_id.is_empty() && log.boot_id == header.boot_id;
    let is_synced = header.synced_records == Some(records) && lanes.iter().all(|lane| lane.stream_write.is_none());
    if log.has_refused_slots {
        Err(Doubt::IncompleteData)
    } else if !is_same_boot && !is_synced {
        Err(Doubt::NotSynced)
    } else if counted != records {
        Err(Doubt::OtherRecords)
    } else if lanes.iter().any(|lane| lane.is_in_doubt) {
        Err(Doubt::InterruptedChange)
    } else {
        Ok(())
    }
}

fn select_command(database: u16) -> Vec<u8> {
    let mut select = Vec::new();
    write_command(&mut select, &["SELECT", &database.to_string()]);
    select
}

/// Appends writes that are sorted by their offsets. Returns the offset of the first gap between them.
fn append_queued(stream: &mut ResumedStream, writes: &[QueuedWrite<'_>]) -> Option<u64> {
    let (mut previous_end, mut first_gap) = (stream.end(), None);
    for write in writes {
        if write.start != previous_end {
            first_gap = first_gap.or(Some(previous_end));
            stream.last_bytes.extend(select_command(write.databases.first));
        }
        stream.last_bytes.extend(write.bytes);
        (previous_end, stream.database) = (write.offsets().end, write.databases.last);
    }
    first_gap
}

/// Replaces each of the writes by a SELECT. They are sorted by their offsets.
fn remove_writes(stream: &mut ResumedStream, writes: &[&StreamWrite]) {
    for write in writes.iter().rev() {
        let [from, to] = [write.offsets.start, write.offsets.end].map(|offset| (offset - stream.start) as usize);
        stream.last_bytes.splice(from..to, select_command(write.database));
    }
}

#[cfg(test)]
mod tests;

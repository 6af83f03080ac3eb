//! The log: the changes of each slot, on disk. This layer knows slots, sequence numbers and bytes. It does not know the
//! types of values.
//!
//! ```text
//! effect --append, under the slot's lock--> journal: each lane has a sequence of mapped segments
//!        --checkpoint, in the background--> slot logs: one append-only log per slot, in the extents of a tablespace
//! ```
//! `docs/disk-format.md` describes every byte.

pub mod checkpoint;
pub mod compaction;
pub mod direct_reads;
pub mod directory_lock;
pub mod disk;
pub mod extents;
pub mod fsync;
pub mod journal;
mod journal_core;
#[cfg(test)]
mod journal_crash_test;
pub mod journal_health;
pub mod journal_recovery;
mod lane;
mod live_size;
#[cfg(test)]
mod log_crash_test;
pub mod manifest;
pub mod pending_file;
mod preallocator;
pub mod record;
pub mod record_file;
pub mod replication;
pub mod segment;
#[cfg(any(test, feature = "testing"))]
pub mod segment_image;
mod segment_scan;
mod sequence_check;
#[cfg(any(test, feature = "testing"))]
pub mod simulated_disk;
pub mod slot_index;
pub mod slot_log_batch;
pub mod slot_log_reader;
pub mod slot_tailer;
pub mod space;
pub mod storage;
mod store_faults;
pub mod summary;
pub mod tablespace;
#[cfg(test)]
mod test_commands;
pub mod transaction;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: cairn_base::memory::CountingAllocator = cairn_base::memory::CountingAllocator;

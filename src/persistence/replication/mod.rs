//! The parts of replication that read or replace the data set: full syncs and rewinds.

pub(super) mod atomic_change;
pub(super) mod discarded_writes;
pub(super) mod full_sync;
pub(super) mod new_data_set;
pub mod rewind;
pub mod slot_copy_loader;
pub(super) mod slot_copy_writer;

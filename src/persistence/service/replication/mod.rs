//! The jobs of the service for full syncs and rewinds.

pub(super) mod load_full_sync;
pub(super) mod rewind;
pub(super) mod start_full_syncs;

//! The work that gives memory back: expiry, eviction and defragmentation.

pub mod cooling;
pub(crate) mod defrag;
pub mod eviction;
pub mod expiry;

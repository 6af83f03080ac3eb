//! The parts of a request that exist only for replication: on a replica, and for `replica-acks`.

pub mod copy_check;
pub mod parallel_apply;
pub mod reach;
pub(super) mod relay;
#[cfg(test)]
mod role_tests;
pub(super) mod unacknowledged;

//! Transactions across shards, without sockets and clocks. Redis never rolls back, so a transaction is decided first, and
//! runs afterwards.
//!
//! ```text
//! coordinator                    each shard
//! Hold     --------------------> holds its slots, and sends the values that the other shards need
//! Confirm  --------------------> a shard that only reads: runs its part, and releases the slots
//! Prepare  --------------------> a shard that writes: stores its part as a prepared record
//!                                         all have stored it: the transaction is committed
//! Commit   --------------------> runs its part, marks the record as committed, and releases the slots
//! ```
//! If only one shard writes, it gets Apply instead of Prepare and Commit, and stores no record.
//!
//! The coordinator stores nothing. If it is silent, a shard with a record begins as a coordinator itself, and asks all
//! shards for their records. These rules make all coordinators decide the same:
//!
//! - Each step before Commit needs the original hold. A failover, a lost connection or a lease ends a hold.
//! - A shard without a record ends the hold when it is asked. So it never prepares afterwards.
//! - A shard tells of a record only when each node that can replace it has this record.
//! - A committed record stays until all shards have committed. Then the first coordinator lets the shards remove it.
//!   If this request does not arrive, a shard keeps its record for at least [`KEPT_MS`].

pub mod coordinator;
pub mod holds;
pub mod record;
#[cfg(test)]
mod simulation;

/// A random number. Each attempt of a transaction has its own.
pub type TransactionId = u64;

/// After this time, other coordinators may remove the records of a committed transaction.
pub const KEPT_MS: u64 = 20_000;
/// For this time after Prepare, a missing record proves that the transaction is not committed.
pub const PROOF_MS: u64 = KEPT_MS * 3 / 4;

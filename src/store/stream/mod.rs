//! Streams: entries are appended, read in the order of their ids, and delivered to consumer groups.
//!
//! ```text
//! Stream -> StreamEntries -> StreamBlock for about a hundred entries each (a listpack)
//!        -> ConsumerGroup by name -> pending entries, consumers
//!        -> Producers -> the newest tokens of each idempotent producer
//! ```

mod block;
mod claim;
mod claim_order;
mod entries;
mod group;
mod group_parts;
mod group_read;
mod group_reader;
mod id;
mod producers;
mod references;
mod value;

pub use block::{StreamBlock, StreamBlockLimits, StreamEntry};
pub use claim::{ClaimOptions, ClaimResult};
pub use entries::{StreamAppendError, StreamEntries, TrimOptions, TrimStrategy};
pub use group::{Consumer, ConsumerGroup, ConsumerId, ConsumerTimes, PendingEntry};
pub use group_parts::GroupPart;
pub(super) use group_parts::{PartFilter, Place};
pub(super) use group_reader::{GroupChange, GroupReader};
pub use id::{NewId, StreamId, StreamIdText};
pub use producers::{ProducerLimits, Producers, token_of_content};
pub use references::TrimPlan;
pub use value::Stream;

/// Maximum of all counts of entries and deliveries. Commands cannot read or write larger numbers.
pub const COUNT_MAX: u64 = i64::MAX as u64;

/// Returns `count` plus one, but at most [`COUNT_MAX`].
fn increment_count(count: u64) -> u64 {
    count.saturating_add(1).min(COUNT_MAX)
}

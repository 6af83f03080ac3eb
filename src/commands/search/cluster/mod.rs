//! Indexes in a cluster. Each shard indexes its own keys, and any node answers for all shards.
//!
//! The nodes talk with the subcommands of FT._SHARD, whose handlers are in `shard`. Each reply is one string.

mod change;
mod coordinator;
mod flush;
mod messages;
mod shard;
#[cfg(any(test, feature = "fuzzing"))]
pub mod testing;

pub(super) use self::change::change_on_all_shards;
pub(super) use self::coordinator::{collect_series_parts, coordinate, known_definitions, needed_nodes};
pub use self::shard::{
    shard_commit, shard_definitions, shard_expiring, shard_info, shard_merge, shard_prepare, shard_purge, shard_query,
    shard_sizes, shards_refresh,
};

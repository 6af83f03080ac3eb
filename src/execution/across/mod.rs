//! What a node runs for a transaction across shards. `cluster/transactions` has the protocol, and
//! `net/routing/transactions` the coordinators.
//!
//! | file | job |
//! |---|---|
//! | `part.rs` | the steps that one shard runs, and their encoding |
//! | `participant.rs` | answers the messages of a coordinator |
//! | `checks.rs` | decides if this shard can run a part |
//! | `steps.rs` | runs the steps |
//! | `records.rs` | stores the records |
//! | `signal.rs` | tells the coordinator of a blocking command that a key has data |
//! | `evaluation.rs` | runs commands on copies of the values of several shards |
//! | `turns.rs` | lets other requests wait for held slots |

mod checks;
pub mod evaluation;
pub mod part;
pub mod participant;
pub mod records;
pub mod signal;
mod steps;
pub mod turns;

/// Limit for the values that one transaction copies from its shards.
pub const FETCHED_BYTES_MAX: usize = 64 << 20;

pub const TOO_LARGE: crate::resp::ReplyError = crate::resp::ReplyError::new(
    "ERR The request needs more than 64 MB of values from several shards. Give its keys one hash tag, or use 'cairn \
     cluster keep-together'",
);

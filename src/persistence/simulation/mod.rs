//! Tests of persistence on a simulated disk, which crashes, returns errors and gets full. Servers without a network run
//! random commands. Each server ends by a power failure, a kill or a shutdown. The next server recovers the data set,
//! which is compared with the recorded changes.
//!
//! ```text
//! random commands -> Executor -> Engine -> RecordingSink -> Journal -> SimulatedDisk
//!                                          |
//!                                          +-> ChangeHistory: all changes of every slot, and digests of the keys
//! ```
//! Checkpoints, rotations and expiry run at the same time. After every start, these conditions must hold:
//! - Each slot has its changes up to some point, without gaps. This includes all durable changes. After a kill, it
//!   includes all changes.
//! - Each transaction is recovered completely or not at all.
//! - The keys of each slot are the same as in memory after the last recovered change, and the same as after a replay of
//!   the recorded changes.
//! - Only damage makes the server refuse a slot or fail to start.
//!
//! While a server runs, a transaction with a refused write must change nothing. `catalog_crashes.rs` checks
//! transactions that also change the catalog.
//!
//! `src/seeds.rs` has the variables that select seeds. A seed determines all random choices, but not the timing of
//! threads. So it can take several runs to repeat a failure.
//!
//! The simulation of replication (`simulation/`) uses some of these parts, and `host.rs`.

mod catalog_crashes;
mod change_history;
mod clients;
mod commands;
pub(crate) mod host;
mod scenario;
mod server;
mod server_run;

pub(crate) use self::change_history::visit_digests;
pub(crate) use super::replication::full_sync::run_full_sync;

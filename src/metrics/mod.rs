//! Counters, latency histograms, the slow log and latency events. Other layers write and read them.

pub mod counter;
pub(crate) mod error_counts;
pub mod histogram;
pub mod key_uses;
pub mod latency;
pub mod rates;
pub mod slot_usage;
pub mod slow_log;
pub mod stats;

pub use counter::Counter;
pub use slot_usage::SlotUsages;
pub use stats::{CommandStats, SharedStats, WorkerStats};

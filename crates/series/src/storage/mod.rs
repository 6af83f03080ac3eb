//! The samples of a series in memory.

mod block;
mod column;
mod finder;
mod retention;
mod run;
mod samples;
mod values;

pub(crate) use block::{BLOCK_MAX, Block};
pub(crate) use finder::Finder;
pub(crate) use retention::drop_expired;
pub(crate) use run::Run;
pub use samples::ChunkInfo;
pub(crate) use samples::{Loader, Samples, TAIL_MAX};

//! FT.AGGREGATE: turns the matches of a query into rows, and passes them through a *pipeline* of steps.
//!
//! ```text
//! arguments --> Steps --> Pipeline --> Aggregation --> Table
//!                                       ^       ^
//!                matches of a snapshot -+       +- parts from other shards
//! ```
//! A pipeline consists of *stages*. A stage changes or drops single rows, and then collects them: in groups, or in an
//! order. In a cluster, each shard runs the first stage, and sends what it has collected.

mod arrange;
mod columns;
mod group;
mod key_list;
mod pipeline;
mod ranking;
mod reducers;
mod run;
mod steps;

pub use self::key_list::KeyList;
pub use self::pipeline::{Pipeline, PipelineOptions, Source};
pub use self::ranking::{Fusion, Hybrid};
pub use self::run::{Aggregation, Loader, Table};
pub use self::steps::Step;
use crate::error::AggregateError;
use crate::expression::Scalar;

/// The value of a column in a row. `None` if the row lacks it.
pub type Cell<'a> = Option<Scalar<'a>>;

/// For a document, its id and its slot. In a later stage, the number of the row.
type Age = (u64, u16);

/// Decides the order of equal rows. In the first stage, it has the key of the document. Later, the key is empty.
type Origin<'k> = (&'k [u8], Age);

/// Limit for the rows and groups that one stage collects.
const BYTES_MAX: usize = 1 << 30;

fn check_memory(bytes: usize) -> Result<(), AggregateError> {
    if bytes > BYTES_MAX { Err(AggregateError::TooMany(BYTES_MAX, "bytes in its rows")) } else { Ok(()) }
}

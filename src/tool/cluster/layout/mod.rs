//! `cairn cluster create` and `cairn cluster shrink`: bring a cluster to a *layout*, which is a list of shards with
//! the addresses of their nodes.
//!
//! Both commands repeat one round until nothing is left to do (`rounds`):
//!
//! ```text
//! take the turn  ->  ask the listed nodes  ->  choose the next steps  ->  run them
//!     `turn`              `survey`             `create` or `shrink`        `step`
//! ```
//!
//! Each choice depends only on the survey, which includes the marks of unfinished moves (`mark`). So a command that
//! runs again continues the work.
//! Only `shrink` removes a node that still exists.

mod arguments;
mod balance;
mod create;
mod memory;
mod obstacle;
mod rolling_restart;
mod rounds;
mod shrink;
mod step;
mod survey;
#[cfg(test)]
mod testing;
mod turn;

pub use self::arguments::{CreateArguments, ShrinkArguments};
pub use self::rounds::{create, shrink};

//! The search for similar vectors. This crate does no I/O, starts no threads, and knows neither commands nor replies.
//!
//! ```text
//! numbers --> code --> Table (a scan) --> Graph (links between near codes) --> VectorSet, or FieldVectors of an index
//! ```

mod code;
mod field;
mod filter;
mod graph;
mod kernels;
mod number_type;
mod pages;
mod rank;
mod reader;
mod set;
mod table;

pub use code::{CodeParts, Coding, Metric};
pub use field::{
    Candidate, DocumentFilter, FieldQuery, FieldSettings, FieldVectors, FieldView, GraphSettings, Linking, LoadedGraph,
    Probe, SavedGraph, Shortlist, WalkLimits,
};
pub use filter::{Filter, FilterError};
pub use kernels::Kernel;
pub use number_type::NumberType;
pub use set::{
    Changes, Content, Element, Insertion, ParsedChanges, Projection, SetQuery, SetView, Settings, VectorSet,
};

pub const DIMENSION_MAX: usize = 1 << 16;
pub const M_MAX: usize = 4096;
/// Limit for the breadth of a search.
pub const EF_MAX: usize = 1_000_000;

/// A search calls this regularly, and fails with [`Stopped`] if it returns true.
pub type MustStop<'a> = &'a dyn Fn() -> bool;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

impl Stopped {
    fn check(must_stop: MustStop<'_>) -> Result<(), Stopped> {
        if must_stop() { Err(Stopped) } else { Ok(()) }
    }
}

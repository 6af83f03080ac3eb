//! Indexes of hashes and JSON documents, with the query language of Redis 8.8. This crate does no I/O, starts no
//! threads, and knows neither commands nor replies.
//!
//! ```text
//! FT.CREATE --> Definition --> Row of a key --> Index --> Snapshot --+
//!                   |                                                   +--> search --> Hits
//!                   +--------> Query -----------------------------------+
//! ```
//! An index has its own copy of all that a search reads, except the original vectors. So a search needs no lock of a slot.

mod aggregate;
mod bitmap;
mod budget;
mod definition;
mod error;
mod expression;
mod index;
mod marking;
mod meter;
mod number;
mod place;
mod query;
mod row;
mod search;
mod segment;
mod shape;
mod stack;
mod suggestions;
mod text;
mod wire;

pub use aggregate::{
    Aggregation, Cell, Fusion, Hybrid, KeyList, Loader, Pipeline, PipelineOptions, Source, Step, Table,
};
pub use budget::{Held, Pressure, Reserve, WorkBudget};
pub use definition::{
    Algorithm, Change, Definition, Definitions, Dictionary, Field, FieldKind, Item, ItemName, KeyType, NamedDefinition,
    Promise, SharedMap, Sorting, Synonyms, TagOptions, TextOptions, TextSet, VectorOptions, Version,
};
pub use error::{AggregateError, DefinitionError, ExpressionError, QueryError, RowError};
pub use expression::{Expression, Scalar};
pub use index::{Backlog, Index, Snapshot, Statistics, VectorField};
pub use marking::{Marker, Summary};
pub use number::{Number, parse_number};
pub use query::{Dialect, DocumentList, Expander, PatternLimits, Query, QueryOptions, Word};
pub use row::Row;
pub use search::{
    Hit, Hits, Match, Matches, Order, Original, Scorer, SearchOptions, SortValue, VectorReader, Warnings,
};
pub use segment::Sizes;
pub use shape::Coordinates;
pub use suggestions::{Completion, Suggestion, Suggestions};
pub use text::{Language, TextSettings, fold, may_have_other_spelling, spelling_in};
pub use wire::{Decoder, Encoder};

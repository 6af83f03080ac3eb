//! JSON documents with the behaviour of Redis 8.8. This crate does no I/O, and knows neither keys nor replies.
//!
//! ```text
//! parse, cbor --> Values --> Document <-- update <-- Path
//!                               |
//!                               +--> Value --> text, Parts
//! ```
//! A small value is *packed*: it is one piece of bytes (`packed.rs`). A [`Large`] value is a tree of shared chunks of
//! packed values (`tree.rs`). So a change touches one chunk on each level, and a copy of a document is cheap.
//! The form of a value never changes a result.

mod cbor;
mod dialect;
mod edit;
mod error;
mod escape;
mod number;
mod packed;
mod parse;
mod parts;
mod path;
mod skipped_targets;
pub mod text;
mod tree;
pub mod update;
mod value;
mod values;

pub use cbor::text_of_cbor;
pub use dialect::{Dialect, Rules};
pub use edit::{Document, OwnedDocument};
pub use error::{Error, Limits, SyntaxError};
pub use number::{FloatWidth, Number, Operator};
pub use parse::Parsed;
pub use parts::Parts;
pub use path::{Location, Path};
pub use tree::Large;
pub use value::{Container, Value, View};

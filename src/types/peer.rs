//! What another server is, and what it can do.

/// The program that a server runs, as far as its messages show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Product {
    /// A Redis or Valkey that does not show more, or a tool.
    #[default]
    Unknown,
    Valkey,
    Cairn,
}

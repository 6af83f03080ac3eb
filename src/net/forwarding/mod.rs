//! Lets another node run the requests of a client of `standalone-port`.
//!
//! ```text
//!            the forwarder                                     the primary
//! client --> connection/forwarded.rs --+                  +--> RemoteSocket --> Connection
//! client --> connection/forwarded.rs --+-- one link for --+--> RemoteSocket --> Connection
//!                          `outgoing`      each worker       `incoming`
//! ```
//! Each client has a *channel* on the link. On the primary, the channel is the socket of an ordinary connection. So all
//! commands work as on one server, and the forwarder only copies bytes. A link needs one write for all its clients in
//! one turn of the worker.
//!
//! The forwarder keeps the input until the primary reports that it has run. With this report, it gets the state of the
//! session. So it can open the channel again on the next primary.
//!
//! With several shards, a client has a channel to each shard that it uses. See `net/routing`.
//!
//! Each side may send [`WINDOW_BYTES`] on a channel that the other side has not used yet. So a slow client never stops
//! its link, and needs bounded memory.

mod frame;
mod incoming;
mod outgoing;

pub use frame::{Frame, Opening, Progress, SessionStatus};
pub(super) use incoming::IncomingLink;
pub use incoming::RemoteSocket;
pub use outgoing::{Channel, ChannelEnd, LinkPurpose, OutgoingLinks};

pub const WINDOW_BYTES: usize = 256 << 10;
/// A side reports the bytes that it has used when they reach this number.
pub const REPORTED_BYTES: usize = WINDOW_BYTES / 4;
/// Free space for one read of a link.
pub const READ_BYTES: usize = 64 << 10;

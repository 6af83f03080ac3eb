//! TLS for all connections of the server and the tool. rustls does the protocol and the cryptography.
//!
//! ```text
//! directives tls-* --> `files`, `ciphers` --> TlsContext --handshake--> Stream: a socket with or without a `session`
//!                                             `trust` checks the certificate of the other side
//! ```
//! A new context replaces the old one as a whole. Open connections keep their sessions.

mod certificate;
pub mod ciphers;
mod context;
mod files;
mod handshake;
mod session;
mod session_cache;
mod stream;
mod trust;

pub use self::context::{LiveTls, TlsContext};
pub use self::files::IdentityFiles;
pub use self::handshake::{TlsAcceptor, TlsConnector};
pub use self::stream::{AsyncStream, BlockingStream, Stream};
pub use self::trust::TrustFiles;

/// Returns true if a reply begins with a TLS alert. A TLS port sends one when it receives plain text.
pub fn is_alert(reply: &[u8]) -> bool {
    reply.starts_with(&[21, 3])
}

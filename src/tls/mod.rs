//! TLS for all connections of the server and the tool. OpenSSL does the protocol and the cryptography, and checks certificates.
//!
//! ```text
//! directives tls-* --> `files`, `trust`, `protocols` --> TlsContext --`handshake`--> Stream: a socket with or without a `session`
//! ```
//! A new context replaces the old one as a whole. Open connections keep their sessions. OpenSSL uses no socket: it reads and
//! writes the buffers in `records`.

mod certificate;
mod context;
mod files;
mod handshake;
mod library;
mod protocols;
mod records;
mod self_signed;
mod session;
mod stream;
mod trust;

pub use self::context::{LiveTls, TlsContext};
pub use self::files::IdentityFiles;
pub use self::handshake::{TlsAcceptor, TlsConnector};
pub use self::self_signed::SelfSigned;
pub use self::stream::{AsyncStream, BlockingStream, Stream};
pub use self::trust::TrustFiles;

/// Returns true if a reply begins with a TLS alert. A TLS port of Cairn sends one when it receives plain text.
pub fn is_alert(reply: &[u8]) -> bool {
    reply.starts_with(&[21, 3])
}

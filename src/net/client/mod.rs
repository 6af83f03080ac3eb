//! The RESP client of the server, the tool and the page. Only this module opens connections to other servers.
//!
//! ```text
//! Dialer: name lookup, TCP, TLS --> Connection: login, commands, replies --> a caller may take over the socket
//! ```
//! The client is asynchronous. Threads without a runtime call it through [`block_on`].

mod connection;
mod dialer;
mod error;
mod runtime;

pub use self::connection::Connection;
pub use self::dialer::{Dialer, set_socket_options};
pub use self::error::{ClientError, Fault};
pub use self::runtime::{block_on, start, within};

#[cfg(test)]
mod tests;

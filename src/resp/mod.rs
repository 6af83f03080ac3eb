//! The Redis protocol: the request parser, the reply writer for RESP2 and RESP3, and the error texts.

pub mod error;
pub mod parser;
pub mod reply;

pub use error::{ErrorClass, ReplyError};
pub use reply::{Protocol, ReplyWriter, write_command};

//! The Redis protocol: the parsers of requests and replies, the reply writer for RESP2 and RESP3, and the error texts.

pub mod error;
pub mod parser;
pub mod raw_reply;
pub mod reply;
pub mod reply_parser;

pub use error::{ErrorClass, ReplyError};
pub use reply::{Protocol, ReplyWriter, encode_command, write_command};
pub use reply_parser::{Reply, ReplyLimits};

//! Reads the last commands of this server's own replication stream from the backlog.

use std::fmt;

use crate::engine::Engine;
use crate::log::replication::StreamMark;
use crate::replication::stream_parser::{InvalidStream, StreamCommand, StreamParser};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BacklogError {
    /// The backlog begins too late, or one of its blocks is damaged.
    TooShort,
    Invalid(InvalidStream),
}

impl From<InvalidStream> for BacklogError {
    fn from(error: InvalidStream) -> BacklogError {
        BacklogError::Invalid(error)
    }
}

impl fmt::Display for BacklogError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BacklogError::TooShort => out.write_str("the backlog does not have all of its last commands"),
            BacklogError::Invalid(error) => error.fmt(out),
        }
    }
}

impl Engine {
    /// Calls `visit` for each command from `offset` to the end of the stream. Returns the mark at `offset`. This server
    /// must be a replica without a link, so that the stream does not grow.
    pub fn visit_backlog(
        &self,
        offset: u64,
        mut visit: impl FnMut(&StreamCommand<'_>),
    ) -> Result<StreamMark, BacklogError> {
        let stream = &self.feeds.replication_stream;
        let (mut start, cursor) = stream.cursor_at_mark(offset).ok_or(BacklogError::TooShort)?;
        let (mut parser, mut bytes, end) = (StreamParser::new(start), Vec::new(), stream.end());
        while cursor.offset().ok_or(BacklogError::TooShort)? < end {
            bytes.clear();
            cursor.read(&mut bytes).filter(|count| *count > 0).ok_or(BacklogError::TooShort)?;
            parser.feed(&bytes, |command| {
                if command.offset < offset {
                    start =
                        StreamMark { offset: command.offset + command.bytes.len() as u64, database: command.database };
                } else if start.offset == offset {
                    visit(command);
                }
                if start.offset > offset { Err(InvalidStream(offset)) } else { Ok(()) }
            })?;
        }
        parser.finish()?;
        if start.offset == offset { Ok(start) } else { Err(BacklogError::TooShort) }
    }
}

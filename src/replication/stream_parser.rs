//! Splits a part of the replication stream into commands, and tracks their offsets and the selected database.
//!
//! The parser keeps only the bytes of the command that is incomplete.

use std::fmt;

use smallvec::SmallVec;

use crate::base::key_slot::SlotId;
use crate::base::number::parse_i64;
use crate::log::replication::StreamMark;
use crate::resp::parser::{Parsed, PartialRequest, RequestLimits, resume_parse};

/// Limits that accept all commands. The primary has checked its own limits when the commands first ran.
pub const LIMITS: RequestLimits = RequestLimits { bulk_bytes_max: 1 << 40, authenticated: true };

/// The data that a command of the stream uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    /// No data: PING, REPLCONF, SELECT and messages.
    Nothing,
    Multi,
    Exec,
    /// The keys in these slots. If `is_per_key` is true, the result for one key does not depend on the other keys.
    Keys {
        slots: SmallVec<[SlotId; 16]>,
        is_per_key: bool,
    },
    /// All slots: FLUSHALL, FLUSHDB, SWAPDB. The result for one slot does not depend on the other slots.
    Everything,
    /// The function libraries or the definitions of indexes: FUNCTION, FT.CREATE and the like.
    Catalog,
    /// The state of the server, but no data: CLUSTER SETSLOT.
    Server,
    Unknown,
}

pub struct StreamCommand<'a> {
    /// Offset of the first byte.
    pub offset: u64,
    /// The database that is selected after the command.
    pub database: u16,
    pub bytes: &'a [u8],
    /// The name and the arguments of the command. An empty line has none.
    pub arguments: &'a [&'a [u8]],
}

/// The stream has no valid command at this offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidStream(pub u64);

impl fmt::Display for InvalidStream {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the replication stream has no valid command at offset {}", self.0)
    }
}

pub struct StreamParser {
    /// The start of `unparsed`.
    next: StreamMark,
    unparsed: Vec<u8>,
    partial: PartialRequest,
}

impl StreamParser {
    pub fn new(start: StreamMark) -> StreamParser {
        StreamParser { next: start, unparsed: Vec::new(), partial: PartialRequest::default() }
    }

    /// Adds the next bytes, and calls `visit` for each command that is complete. After an error, the parser must not be
    /// used any more.
    pub fn feed<E: From<InvalidStream>>(
        &mut self,
        bytes: &[u8],
        mut visit: impl FnMut(&StreamCommand<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.unparsed.extend_from_slice(bytes);
        let (mut rest, mut borrowed) = (&self.unparsed[..], Vec::new());
        loop {
            let offset = self.next.offset;
            borrowed.clear();
            let (length, inline) = match resume_parse(rest, LIMITS, &mut self.partial, &mut borrowed) {
                Parsed::Complete { consumed } => (consumed, Vec::new()),
                Parsed::Inline { consumed, arguments } => (consumed, arguments),
                Parsed::Incomplete { .. } => break,
                Parsed::Malformed(_) => return Err(InvalidStream(offset).into()),
            };
            let inline: Vec<&[u8]> = inline.iter().map(Vec::as_slice).collect();
            let arguments = if inline.is_empty() { &borrowed[..] } else { &inline[..] };
            if let [name, number] = arguments
                && name.eq_ignore_ascii_case(b"select")
            {
                let database = parse_i64(number).and_then(|number| u16::try_from(number).ok());
                self.next.database = database.ok_or(InvalidStream(offset))?;
            }
            visit(&StreamCommand { offset, database: self.next.database, bytes: &rest[..length], arguments })?;
            self.next.offset += length as u64;
            rest = &rest[length..];
        }
        let parsed_bytes = self.unparsed.len() - rest.len();
        self.unparsed.drain(..parsed_bytes);
        Ok(())
    }

    /// Returns the end of the stream. Fails if its last command is incomplete.
    pub fn finish(self) -> Result<StreamMark, InvalidStream> {
        if self.unparsed.is_empty() { Ok(self.next) } else { Err(InvalidStream(self.next.offset)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::resp::write_command;

    #[test]
    fn the_commands_do_not_depend_on_how_the_bytes_arrive() {
        for seed in 0..200 {
            let mut rng = Rng::from_seed(seed);
            let (mut bytes, mut database, mut expected) = (Vec::new(), 5, Vec::new());
            for _ in 0..30 {
                let (start, number) = (bytes.len(), rng.below(16) as u16);
                match rng.below(4) {
                    0 => {
                        database = number;
                        write_command(&mut bytes, &["select", &number.to_string()]);
                    }
                    1 => bytes.push(b'\n'),
                    _ => write_command(&mut bytes, &["SET", "key", "*2\r\n$6\r\nSELECT\r\n$1\r\n9"]),
                }
                expected.push((100 + start as u64, database, bytes[start..].to_vec()));
            }
            let (mut parser, mut found) = (StreamParser::new(StreamMark { offset: 100, database: 5 }), Vec::new());
            for chunk in bytes.chunks(1 + rng.below(70) as usize) {
                let visit = |command: &StreamCommand<'_>| {
                    found.push((command.offset, command.database, command.bytes.to_vec()));
                    Ok::<(), InvalidStream>(())
                };
                parser.feed(chunk, visit).unwrap();
            }
            assert_eq!(found, expected, "seed {seed}");
            assert_eq!(parser.finish(), Ok(StreamMark { offset: 100 + bytes.len() as u64, database }));
        }
    }

    #[test]
    fn invalid_and_incomplete_commands_are_errors() {
        for bytes in ["PING\r\n*1\r\n:1\r\n", "PING\r\nSELECT -1\r\n", "PING\r\n*2\r\n$1\r\na\r\n"] {
            let mut parser = StreamParser::new(StreamMark { offset: 0, database: 0 });
            let fed = parser.feed(bytes.as_bytes(), |_| Ok(()));
            assert_eq!(fed.and_then(|()| parser.finish()), Err(InvalidStream(6)), "{bytes}");
        }
    }
}

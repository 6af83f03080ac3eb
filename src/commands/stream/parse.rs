//! Functions that parse arguments of the stream commands: IDs, intervals and numbers.

use crate::commands::arguments::parse_integer;
use crate::execution::Cx;
use crate::resp::{ErrorClass, ReplyError};
use crate::store::stream::{NewId, StreamBlockLimits, StreamId};

const INVALID_ID: ReplyError = ReplyError::new("ERR Invalid stream ID specified as stream command argument");

/// Parses an ID. If it has only a time, the sequence number is 0.
pub fn id(text: &[u8]) -> Result<StreamId, ReplyError> {
    StreamId::parse(text, 0).ok_or(INVALID_ID)
}

/// Parses several IDs.
pub fn ids(texts: &[&[u8]]) -> Result<Vec<StreamId>, ReplyError> {
    texts.iter().map(|text| id(text)).collect()
}

/// Parses an ID, or `-` for the lowest and `+` for the highest ID.
pub fn id_or_bound(text: &[u8]) -> Result<StreamId, ReplyError> {
    StreamId::parse_bound(text, 0).ok_or(INVALID_ID)
}

pub fn new_id(text: &[u8]) -> Result<NewId, ReplyError> {
    NewId::parse(text).ok_or(INVALID_ID)
}

/// Parses the start of an interval. `(` before the ID excludes this ID.
pub fn start(text: &[u8]) -> Result<StreamId, ReplyError> {
    match exclusive(text) {
        Some(text) => id(text)?.next().ok_or(ReplyError::new("ERR invalid start ID for the interval")),
        None => id_or_bound(text),
    }
}

/// Parses the end of an interval. If the ID has only a time, the sequence number is the highest one.
pub fn end(text: &[u8]) -> Result<StreamId, ReplyError> {
    match exclusive(text) {
        Some(text) => {
            let id = StreamId::parse(text, u64::MAX).ok_or(INVALID_ID)?;
            id.previous().ok_or(ReplyError::new("ERR invalid end ID for the interval"))
        }
        None => StreamId::parse_bound(text, u64::MAX).ok_or(INVALID_ID),
    }
}

fn exclusive(text: &[u8]) -> Option<&[u8]> {
    text.strip_prefix(b"(").filter(|rest| !rest.is_empty())
}

/// Parses a count. A negative count means 0.
pub fn count(text: &[u8]) -> Result<usize, ReplyError> {
    parse_integer(text).map(|count| usize::try_from(count).unwrap_or(0))
}

pub fn block_limits(cx: &Cx<'_>) -> StreamBlockLimits {
    let config = cx.config();
    StreamBlockLimits {
        bytes_max: usize::try_from(config.stream_node_max_bytes).unwrap_or(0),
        entries_max: u64::try_from(config.stream_node_max_entries).unwrap_or(0),
    }
}

/// Returns the error for a missing key or group. `after` is the text after the group name.
pub fn no_group_error(key: &[u8], group: &[u8], after: &str) -> ReplyError {
    quote_two(["NOGROUP No such key '", "' or consumer group '", after], key, group).with_class(ErrorClass::Data)
}

/// Returns an error with the text `texts[0] + first + texts[1] + second + texts[2]`.
pub fn quote_two(texts: [&str; 3], first: &[u8], second: &[u8]) -> ReplyError {
    let (first, second) =
        (ReplyError::with_quoted_bytes(texts[0], first, texts[1]), ReplyError::with_quoted_bytes("", second, texts[2]));
    ReplyError::Bytes([first.bytes(), second.bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals() {
        let of = |ms, seq| Ok(StreamId::new(ms, seq));
        assert_eq!([start(b"5"), start(b"(5"), start(b"(5-3"), start(b"-")], [of(5, 0), of(5, 1), of(5, 4), of(0, 0)]);
        assert_eq!([end(b"5"), end(b"(5-3"), end(b"(5-0")], [of(5, u64::MAX), of(5, 2), of(4, u64::MAX)]);
        assert_eq!(end(b"+"), Ok(StreamId::MAX));
        for (wrong, error) in [
            (start(b"(-"), INVALID_ID),
            (start(b"("), INVALID_ID),
            (
                start(b"(18446744073709551615-18446744073709551615"),
                ReplyError::new("ERR invalid start ID for the interval"),
            ),
            (end(b"(0-0"), ReplyError::new("ERR invalid end ID for the interval")),
        ] {
            assert_eq!(wrong, Err(error));
        }
    }
}

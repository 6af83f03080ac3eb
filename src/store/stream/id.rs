//! The id of a stream entry: a Unix time in milliseconds, and a sequence number for entries with the same time.

use std::fmt;

use crate::base::number::{parse_i64, parse_u64, write_digits};

/// Longest text that is parsed as an id, in bytes.
const PARSED_BYTES_MAX: usize = 127;
/// Length of the longest formatted id: two numbers of 20 digits and a `-`.
const FORMATTED_BYTES_MAX: usize = 41;
const VERTICAL_TAB: u8 = 0x0b;

/// An id. Ids are ordered by time, then by sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    pub ms: u64,
    pub seq: u64,
}

/// The id for a new entry, as the client specified it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// `*`: the server sets the time and the sequence number.
    Auto,
    /// `ms-*`: the server sets the sequence number.
    AutoSeq(u64),
    Explicit(StreamId),
}

impl StreamId {
    pub const MIN: StreamId = StreamId::new(0, 0);
    pub const MAX: StreamId = StreamId::new(u64::MAX, u64::MAX);

    pub const fn new(ms: u64, seq: u64) -> StreamId {
        StreamId { ms, seq }
    }

    pub fn is_zero(self) -> bool {
        self == StreamId::MIN
    }

    /// Returns the next id, or `None` after the last one.
    pub fn next(self) -> Option<StreamId> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(StreamId { ms: self.ms, seq }),
            None => Some(StreamId { ms: self.ms.checked_add(1)?, seq: 0 }),
        }
    }

    /// Returns the previous id, or `None` before the first one.
    pub fn previous(self) -> Option<StreamId> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(StreamId { ms: self.ms, seq }),
            None => Some(StreamId { ms: self.ms.checked_sub(1)?, seq: u64::MAX }),
        }
    }

    /// Parses `ms-seq`, or `ms` with `missing_seq` as sequence number.
    pub fn parse(text: &[u8], missing_seq: u64) -> Option<StreamId> {
        let (ms, seq) = split_parts(text)?;
        let seq = match seq {
            Some(seq) => parse_number(seq)?,
            None => missing_seq,
        };
        Some(StreamId { ms: parse_number(ms)?, seq })
    }

    /// Parses an id like `parse`. Also accepts `-` for the smallest and `+` for the largest id.
    pub fn parse_bound(text: &[u8], missing_seq: u64) -> Option<StreamId> {
        match text {
            b"-" => Some(StreamId::MIN),
            b"+" => Some(StreamId::MAX),
            _ => StreamId::parse(text, missing_seq),
        }
    }

    #[inline]
    pub fn to_text(self) -> StreamIdText {
        let mut buffer = [0; FORMATTED_BYTES_MAX];
        let dash = write_digits(&mut buffer, FORMATTED_BYTES_MAX, self.seq) - 1;
        buffer[dash] = b'-';
        let start = write_digits(&mut buffer, dash, self.ms) as u8;
        StreamIdText { buffer, start }
    }

    /// Returns the 16 bytes of the id in files. Both numbers are big-endian, so the bytes have the same order as the
    /// ids.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    pub fn from_bytes(bytes: [u8; 16]) -> StreamId {
        let both = u128::from_be_bytes(bytes);
        StreamId { ms: (both >> 64) as u64, seq: both as u64 }
    }
}

impl NewId {
    pub fn parse(text: &[u8]) -> Option<NewId> {
        if text == b"*" {
            return Some(NewId::Auto);
        }
        match split_parts(text)? {
            (ms, Some(b"*")) => Some(NewId::AutoSeq(parse_number(ms)?)),
            _ => StreamId::parse(text, 0).map(NewId::Explicit),
        }
    }
}

/// Parses one number of an id, as Redis does. Rejects plain negative numbers such as `-1`. Otherwise follows C's
/// `strtoull`, which allows leading white space, a sign and leading zeros. So `-01` is accepted, and wraps around to
/// 2^64 - 1.
fn parse_number(text: &[u8]) -> Option<u64> {
    if let Some(number) = parse_u64(text) {
        return Some(number);
    }
    if parse_i64(text).is_some() {
        return None;
    }
    let is_space = |byte: &u8| byte.is_ascii_whitespace() || *byte == VERTICAL_TAB;
    let text = &text[text.iter().take_while(|byte| is_space(byte)).count()..];
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() {
        return None;
    }
    let number = digits.iter().try_fold(0u64, |number, digit| match digit {
        b'0'..=b'9' => number.checked_mul(10)?.checked_add(u64::from(digit - b'0')),
        _ => None,
    })?;
    Some(if negative { number.wrapping_neg() } else { number })
}

/// Splits the text of an id into its two parts.
fn split_parts(text: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
    if text.len() > PARSED_BYTES_MAX {
        return None;
    }
    match memchr::memchr(b'-', text) {
        Some(at) => Some((&text[..at], Some(&text[at + 1..]))),
        None => Some((text, None)),
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.ms, self.seq)
    }
}

/// The text of an id, at the end of a buffer on the stack.
pub struct StreamIdText {
    buffer: [u8; FORMATTED_BYTES_MAX],
    start: u8,
}

impl StreamIdText {
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[usize::from(self.start)..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_parsed_and_formatted() {
        for id in [StreamId::MIN, StreamId::MAX, StreamId::new(1, 0), StreamId::new(u64::MAX, 7)] {
            assert_eq!(id.to_text().as_bytes(), id.to_string().as_bytes());
            assert_eq!(StreamId::parse(id.to_text().as_bytes(), 9), Some(id));
            assert_eq!(StreamId::from_bytes(id.to_bytes()), id);
        }
        assert_eq!(StreamId::parse(b"5", 9), Some(StreamId::new(5, 9)));
        for invalid in [
            "",
            "-",
            "+",
            "1-",
            "-1",
            "1-2-3",
            "a",
            "1-a",
            "1-*",
            "*",
            "18446744073709551616",
            "1 ",
            "1--1",
            "+",
            "++1",
            " ",
            "-0",
        ] {
            assert_eq!(StreamId::parse(invalid.as_bytes(), 0), None, "{invalid}");
        }
        let unusual = [(" 1", 1, 0), ("+1-01", 1, 1), ("\t\x0b007", 7, 0), ("1--0", 1, 0), ("1- -1", 1, u64::MAX)];
        for (text, ms, seq) in unusual {
            assert_eq!(StreamId::parse(text.as_bytes(), 0), Some(StreamId::new(ms, seq)), "{text}");
        }
        assert_eq!(StreamId::parse(&[b'0'; 128], 0), None);
        assert_eq!(StreamId::parse_bound(b"-", 1), Some(StreamId::MIN));
        assert_eq!(StreamId::parse_bound(b"+", 1), Some(StreamId::MAX));
        assert_eq!(NewId::parse(b"*"), Some(NewId::Auto));
        assert_eq!(NewId::parse(b"12-*"), Some(NewId::AutoSeq(12)));
        assert_eq!(NewId::parse(b"12-3"), Some(NewId::Explicit(StreamId::new(12, 3))));
        assert_eq!(NewId::parse(b"x-*"), None);
    }

    #[test]
    fn next_and_previous_ids() {
        let carried = StreamId::new(1, u64::MAX);
        assert_eq!(carried.next(), Some(StreamId::new(2, 0)));
        assert_eq!(StreamId::new(2, 0).previous(), Some(carried));
        assert_eq!(StreamId::MAX.next(), None);
        assert_eq!(StreamId::MIN.previous(), None);
        assert!(StreamId::new(1, 5) < StreamId::new(2, 0));
    }
}

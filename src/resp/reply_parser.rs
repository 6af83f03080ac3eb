//! The RESP2 replies of other servers, and their parser.
//!
//! The crate redis-protocol decodes the lines. It would decode an incomplete reply from its start again, and nest arrays
//! without a limit. So [`ReplyParser`] collects arrays and texts itself. It reads each byte once, and allocates only for
//! bytes that have arrived.

use redis_protocol::resp2::decode::decode_range;
use redis_protocol::resp2::types::RangeFrame;

use crate::base::number::parse_u64;
use crate::base::sha1::{self, Digest, Sha1};

/// Number of arrays inside each other.
const DEPTH_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Null,
    Integer(i64),
    Status(Vec<u8>),
    Error(Vec<u8>),
    Text(Vec<u8>),
    Array(Vec<Reply>),
    /// A text that is longer than [`ReplyLimits::text_bytes`].
    CutText(Box<CutText>),
    /// Number of the items that an array of [`ReplyParser::into_partial`] lacks. It follows the other items.
    Omitted(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutText {
    pub start: Vec<u8>,
    pub length: u64,
    /// The SHA-1 of the whole text, if all its bytes have arrived.
    pub sha1: Option<String>,
}

impl Reply {
    /// Returns the bytes of a status, an error or a whole text.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        if let Reply::Status(bytes) | Reply::Error(bytes) | Reply::Text(bytes) = self { Some(bytes) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        str::from_utf8(self.as_bytes()?).ok()
    }

    /// Returns the text of an error, up to its first byte that is not UTF-8.
    pub fn error(&self) -> Option<&str> {
        let Reply::Error(text) = self else { return None };
        Some(text.utf8_chunks().next().map_or("", |part| part.valid()))
    }

    pub fn integer(&self) -> Option<i64> {
        if let Reply::Integer(number) = self { Some(*number) } else { None }
    }

    /// Returns the items of an array. Other replies have none.
    pub fn items(&self) -> &[Reply] {
        if let Reply::Array(items) = self { items } else { &[] }
    }

    /// Returns a value of a map, which is an array of names and values.
    pub fn entry(&self, name: &str) -> Option<&Reply> {
        self.items().chunks_exact(2).find(|entry| entry[0].as_str() == Some(name)).map(|entry| &entry[1])
    }

    /// Like [`Reply::entry`], for a text or a number. Returns an empty text if there is none.
    pub fn entry_text(&self, name: &str) -> String {
        match self.entry(name) {
            Some(Reply::Integer(number)) => number.to_string(),
            other => other.and_then(Reply::as_str).unwrap_or_default().to_owned(),
        }
    }
}

/// Limits for all replies of one [`ReplyParser`] together.
#[derive(Clone, Copy)]
pub struct ReplyLimits {
    /// Includes the skipped parts of texts.
    pub bytes: u64,
    /// Number of texts, numbers and arrays.
    pub values: u64,
    /// Returns the length at which the next text or line is cut. It gets the number of bytes that were kept so far.
    pub text_bytes: fn(usize) -> usize,
}

impl ReplyLimits {
    /// For a status, an error or a number.
    pub const LINE: ReplyLimits = ReplyLimits::uncut(4096, 1);

    pub const fn uncut(bytes: u64, values: u64) -> ReplyLimits {
        ReplyLimits { bytes, values, text_bytes: |_| usize::MAX }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseError {
    Invalid,
    TooLarge,
}

pub struct ReplyParser {
    left: ReplyLimits,
    kept_bytes: usize,
    /// The start of an incomplete line.
    line: Vec<u8>,
    text: Option<OpenText>,
    /// The items and the length of each incomplete array, from the outside to the inside.
    arrays: Vec<(Vec<Reply>, u64)>,
}

impl ReplyParser {
    pub fn new(limits: ReplyLimits) -> ReplyParser {
        ReplyParser { left: limits, kept_bytes: 0, line: Vec::new(), text: None, arrays: Vec::new() }
    }

    /// Takes bytes from `input` until a reply is complete. Returns `None` if it has taken all bytes, and needs more.
    /// After an error, only [`ReplyParser::into_partial`] may follow.
    pub fn parse(&mut self, input: &mut &[u8]) -> Result<Option<Reply>, ParseError> {
        loop {
            let begins_value = self.text.is_none() && self.line.is_empty();
            if self.left.bytes == 0 || self.left.values == 0 && begins_value || self.arrays.len() > DEPTH_MAX {
                return Err(ParseError::TooLarge);
            }
            let Some(first) = input.first() else { return Ok(None) };
            if begins_value && !b"+-:$*".contains(first) {
                return Err(ParseError::Invalid);
            }
            let wanted = match &self.text {
                Some(text) => text.missing_bytes,
                None => memchr::memchr(b'\n', input).map_or(u64::MAX, |at| at as u64 + 1),
            };
            let piece;
            (piece, *input) = input.split_at(wanted.min(self.left.bytes).min(input.len() as u64) as usize);
            self.left.bytes -= piece.len() as u64;
            let value = match &mut self.text {
                Some(text) => {
                    text.add(piece)?;
                    self.text.take_if(|text| text.missing_bytes == 0).map(OpenText::into_reply)
                }
                None => self.add_to_line(piece)?,
            };
            if let Some(reply) = value.and_then(|value| self.add_to_arrays(value)) {
                return Ok(Some(reply));
            }
        }
    }

    /// Returns the part of the next reply that has arrived. A text counts only if all its kept bytes have arrived.
    pub fn into_partial(self) -> Option<Reply> {
        let text = self.text.filter(|text| text.start.len() == text.kept_length).map(OpenText::into_reply);
        self.arrays.into_iter().rfold(text, |last, (mut items, length)| {
            items.extend(last);
            let omitted = length - items.len() as u64;
            items.extend((omitted > 0).then_some(Reply::Omitted(omitted)));
            Some(Reply::Array(items))
        })
    }

    /// Returns a value if `piece` ends the line, and the line is the whole value.
    fn add_to_line(&mut self, piece: &[u8]) -> Result<Option<Reply>, ParseError> {
        let (line, bytes_max) = (&mut self.line, (self.left.text_bytes)(self.kept_bytes));
        line.extend_from_slice(&piece[..piece.len().min(bytes_max.saturating_add(2) - line.len())]);
        if !piece.ends_with(b"\n") {
            return Ok(None);
        } else if !line.ends_with(b"\n") {
            line[bytes_max..].copy_from_slice(b"\r\n");
        }
        self.left.values -= 1;
        self.kept_bytes = self.kept_bytes.saturating_add(line.len());
        let value = match (line[0], line[1..].strip_suffix(b"\r\n").and_then(parse_u64)) {
            (b'$', Some(length)) => {
                let text = self.text.insert(OpenText::new(length, bytes_max));
                self.kept_bytes = self.kept_bytes.saturating_add(text.kept_length);
                None
            }
            (b'*', Some(0)) => Some(Reply::Array(Vec::new())),
            (b'*', Some(length)) => {
                self.arrays.push((Vec::new(), length));
                None
            }
            _ => Some(match decode_range(line) {
                Ok(Some((RangeFrame::SimpleString((start, end)), _))) => Reply::Status(line[start..end].to_vec()),
                Ok(Some((RangeFrame::Error((start, end)), _))) => Reply::Error(line[start..end].to_vec()),
                Ok(Some((RangeFrame::Integer(number), _))) => Reply::Integer(number),
                Ok(Some((RangeFrame::Null, _))) => Reply::Null,
                _ => return Err(ParseError::Invalid),
            }),
        };
        line.clear();
        Ok(value)
    }

    /// Returns the reply if `value` completes it.
    fn add_to_arrays(&mut self, mut value: Reply) -> Option<Reply> {
        while let Some((items, length)) = self.arrays.last_mut() {
            items.push(value);
            if (items.len() as u64) < *length {
                return None;
            }
            value = Reply::Array(self.arrays.pop()?.0);
        }
        Some(value)
    }
}

/// A text whose bytes are arriving.
struct OpenText {
    start: Vec<u8>,
    length: u64,
    kept_length: usize,
    /// Includes the line end after the text.
    missing_bytes: u64,
    /// Set if the text is cut.
    hasher: Option<Sha1>,
}

impl OpenText {
    fn new(length: u64, bytes_max: usize) -> OpenText {
        let (kept_length, hasher) =
            (length.min(bytes_max as u64) as usize, (length > bytes_max as u64).then(Sha1::new));
        OpenText { start: Vec::new(), length, kept_length, missing_bytes: length.saturating_add(2), hasher }
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), ParseError> {
        let (bytes, end) = piece.split_at(self.missing_bytes.saturating_sub(2).min(piece.len() as u64) as usize);
        if !b"\r\n"[2 - self.missing_bytes.min(2) as usize..].starts_with(end) {
            return Err(ParseError::Invalid);
        }
        self.start.extend_from_slice(&bytes[..bytes.len().min(self.kept_length - self.start.len())]);
        self.hasher.iter_mut().for_each(|hasher| hasher.update(bytes));
        self.missing_bytes -= piece.len() as u64;
        Ok(())
    }

    fn into_reply(self) -> Reply {
        let Some(hasher) = self.hasher else { return Reply::Text(self.start) };
        let sha1 = (self.missing_bytes <= 2).then(|| sha1::to_hex(&hasher.finalize().into()));
        Reply::CutText(Box::new(CutText { start: self.start, length: self.length, sha1 }))
    }
}

#[cfg(test)]
mod tests;

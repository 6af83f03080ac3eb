//! Writes replies in RESP2 or RESP3 to an output buffer.
//!
//! Each method writes one element. Methods such as `array` write only the header: the caller then writes the elements.
//! If RESP2 does not have a type, the method writes what Redis sends to RESP2 clients.

use std::ops::Range;

use super::error::{ErrorClass, ReplyError};
use crate::base::budget::{ReplyRoom, with_spare_capacity};
use crate::base::number::{DOUBLE_AS_INTEGER_MAX, DecimalText, DoubleText, append_digits, append_measurement};

/// The protocol version of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Protocol {
    pub fn number(self) -> i64 {
        match self {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        }
    }
}

/// Number of header lines that are precomputed: those of the numbers 0 to 1023.
const SHORT_HEADER_COUNT: usize = 1024;
const SHORT_HEADER_BYTES: usize = 8;

/// Precomputed header lines `?N\r\n`, indexed by N. `?` is a zero in place of the type byte. The last byte of each entry
/// is the length of its line.
static SHORT_HEADER_LINES: [[u8; SHORT_HEADER_BYTES]; SHORT_HEADER_COUNT] = build_short_headers();

const fn build_short_headers() -> [[u8; SHORT_HEADER_BYTES]; SHORT_HEADER_COUNT] {
    let mut headers = [[0; SHORT_HEADER_BYTES]; SHORT_HEADER_COUNT];
    let mut number = 0;
    while number < SHORT_HEADER_COUNT {
        let digits = if number < 10 {
            1
        } else if number < 100 {
            2
        } else if number < 1000 {
            3
        } else {
            4
        };
        let (mut at, mut rest) = (digits, number);
        while at > 0 {
            headers[number][at] = b'0' + (rest % 10) as u8;
            rest /= 10;
            at -= 1;
        }
        headers[number][digits + 1] = b'\r';
        headers[number][digits + 2] = b'\n';
        headers[number][SHORT_HEADER_BYTES - 1] = digits as u8 + 3;
        number += 1;
    }
    headers
}

fn without_line_end(byte: &u8) -> u8 {
    if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }
}

/// Appends a request with these arguments, for another server or a replica.
pub fn write_command(to: &mut Vec<u8>, words: &[impl AsRef<[u8]>]) {
    let mut writer = ReplyWriter::new(to, Protocol::Resp2);
    writer.array(words.len());
    words.iter().for_each(|word| writer.bulk(word.as_ref()));
}

pub fn encode_command(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_command(&mut bytes, words);
    bytes
}

/// Returns true if there is memory for a reply of this many bytes.
pub type ReplyFits = fn(usize) -> bool;

/// A reply of up to this size is within the limit of every script.
const SMALL_REPLY_BYTES: usize = 1 << 20;

/// The limit for the size of a reply.
#[derive(Clone, Copy, Debug)]
enum Limit<'a> {
    None,
    /// For a command that a script calls. The reply begins at the offset `start`.
    Script {
        start: usize,
        fits: ReplyFits,
    },
    /// For a read of a client. The whole buffer must fit into the memory budget.
    Budget(&'a ReplyRoom),
    /// The reply is too large for this limit, and parts of it may be missing.
    ScriptExceeded,
    BudgetExceeded,
}

const TOO_LARGE_FOR_SCRIPT: ReplyError = ReplyError::new("ERR the reply is too large for the memory limit of scripts");
const TOO_LARGE_FOR_BUDGET: ReplyError = ReplyError::of_class(
    ErrorClass::OutOfMemory,
    "OOM the reply does not fit into the memory beside the data. Read it in parts, or raise 'maxmemory'.",
);

/// Appends replies to a buffer.
#[derive(Debug)]
pub struct ReplyWriter<'a> {
    out: &'a mut Vec<u8>,
    pub protocol: Protocol,
    limit: Limit<'a>,
}

impl<'a> ReplyWriter<'a> {
    pub fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> ReplyWriter<'a> {
        ReplyWriter { out, protocol, limit: Limit::None }
    }

    /// Limits the size of the next reply. The caller must call [`ReplyWriter::end_limit`] before it uses that reply.
    #[inline]
    pub fn begin_limit(&mut self, fits: ReplyFits) {
        self.limit = Limit::Script { start: self.out.len(), fits };
    }

    /// Removes the limit. Fails if the reply has exceeded it. The caller must then remove the reply.
    #[inline]
    pub fn end_limit(&mut self) -> Result<(), ReplyError> {
        let result = self.check_room(0);
        self.limit = Limit::None;
        result
    }

    /// Like [`ReplyWriter::begin_limit`], with the memory budget. The caller must call [`ReplyWriter::end_budget`].
    #[inline]
    pub fn begin_budget(&mut self, room: &'a ReplyRoom) {
        self.limit = Limit::Budget(room);
    }

    /// Like [`ReplyWriter::end_limit`], but accepts each reply that is complete.
    #[inline]
    pub fn end_budget(&mut self) -> Result<(), ReplyError> {
        match std::mem::replace(&mut self.limit, Limit::None) {
            Limit::BudgetExceeded => Err(TOO_LARGE_FOR_BUDGET),
            _ => Ok(()),
        }
    }

    /// Fails if the reply has a limit, and would exceed it with `bytes` more bytes. All later checks then fail, too.
    #[inline]
    pub fn check_room(&mut self, bytes: usize) -> Result<(), ReplyError> {
        let end = self.out.len().saturating_add(bytes);
        self.limit = match self.limit {
            Limit::Script { start, fits } if end - start > SMALL_REPLY_BYTES && !fits(end - start) => {
                Limit::ScriptExceeded
            }
            Limit::Budget(room) if !room.try_grow_to(end as u64) => Limit::BudgetExceeded,
            unchanged => unchanged,
        };
        match self.limit {
            Limit::ScriptExceeded => Err(TOO_LARGE_FOR_SCRIPT),
            Limit::BudgetExceeded => Err(TOO_LARGE_FOR_BUDGET),
            Limit::None | Limit::Script { .. } | Limit::Budget(_) => Ok(()),
        }
    }

    /// Returns true if the reply has exceeded its limit, or if the buffer has more than `bytes_max` bytes. The command
    /// must then stop writing, because the reply will not be used.
    pub fn must_stop(&mut self, bytes_max: usize) -> bool {
        let is_over = self.out.len() > bytes_max;
        if is_over && matches!(self.limit, Limit::Script { .. }) {
            self.limit = Limit::ScriptExceeded;
        }
        is_over || matches!(self.limit, Limit::ScriptExceeded | Limit::BudgetExceeded)
    }

    /// Makes space for `bytes` more bytes. Returns false if the limit does not allow them.
    #[cold]
    fn grow(&mut self, bytes: usize) -> bool {
        let spare_bytes = with_spare_capacity(self.out.len() as u64) as usize - self.out.len();
        self.check_room(bytes).map(|()| self.out.reserve_exact(bytes.max(spare_bytes))).is_ok()
    }

    /// Returns the number of bytes in the buffer, including earlier replies.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Removes everything after `len`, for example if a command fails after it has written a part of its reply.
    pub fn truncate(&mut self, len: usize) {
        self.out.truncate(len);
    }

    /// Like [`ReplyWriter::truncate`], and frees the unused memory.
    pub fn truncate_and_free(&mut self, len: usize) {
        self.out.truncate(len);
        self.out.shrink_to_fit();
    }

    /// Returns everything after `len`.
    pub fn bytes_after(&self, len: usize) -> &[u8] {
        &self.out[len..]
    }

    /// Removes everything after `len` and returns it.
    pub fn split_off(&mut self, len: usize) -> Vec<u8> {
        self.out.split_off(len)
    }

    /// Removes ranges of the buffer, which must be in ascending order.
    pub fn remove_ranges(&mut self, ranges: impl Iterator<Item = Range<usize>>) {
        let (mut ranges, mut removed_bytes, len) = (ranges.peekable(), 0, self.out.len());
        while let Some(range) = ranges.next() {
            removed_bytes += range.len();
            self.out.copy_within(range.end..ranges.peek().map_or(len, |next| next.start), range.end - removed_bytes);
        }
        self.out.truncate(len - removed_bytes);
    }

    /// Appends bytes that are already a valid reply.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        if bytes.len() <= self.out.capacity() - self.out.len() || self.grow(bytes.len()) {
            self.out.extend_from_slice(bytes);
        }
    }

    #[inline]
    fn header(&mut self, kind: u8, number: i64) {
        let Some(line) = SHORT_HEADER_LINES.get(number as usize) else { return self.long_header(kind, number) };
        let end = self.out.len() + usize::from(line[SHORT_HEADER_BYTES - 1]);
        // Copying a fixed number of bytes is faster. The extra bytes are removed again.
        self.out.extend_from_slice(&(u64::from_le_bytes(*line) | u64::from(kind)).to_le_bytes());
        self.out.truncate(end);
    }

    #[inline(never)]
    fn long_header(&mut self, kind: u8, number: i64) {
        self.out.push(kind);
        if number < 0 {
            self.out.push(b'-');
        }
        append_digits(self.out, number.unsigned_abs());
        self.out.extend_from_slice(b"\r\n");
    }

    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// Writes a simple string. Line ends in `text` become spaces.
    pub fn simple(&mut self, text: &str) {
        self.simple_bytes(text.as_bytes());
    }

    /// Like [`Self::simple`], for a text that may be invalid UTF-8.
    pub fn simple_bytes(&mut self, text: &[u8]) {
        self.line(b'+', text);
    }

    /// Writes an element that a line end terminates. Line ends in `text` become spaces, as in Redis, because the text
    /// may contain an argument of the client.
    #[inline]
    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.out.extend(text.iter().map(without_line_end));
        self.out.extend_from_slice(b"\r\n");
    }

    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.header(b':', value);
    }

    /// Writes an integer. Above the largest signed one, writes a big number.
    #[inline]
    pub fn unsigned(&mut self, value: u64) {
        match i64::try_from(value) {
            Ok(value) => self.integer(value),
            Err(_) => self.big_number(value.to_string()),
        }
    }

    /// Writes the pairs of a map whose values are integers.
    pub fn named_counts(&mut self, counts: &[(&str, u64)]) {
        for (name, count) in counts {
            self.simple(name);
            self.unsigned(*count);
        }
    }

    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        let needed = bytes.len() + 32;
        if needed > self.out.capacity() - self.out.len() && !self.grow(needed) {
            return;
        }
        self.header(b'$', bytes.len() as i64);
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes a bulk string without its `length` bytes. Returns the offset at which they belong.
    pub fn bulk_without_bytes(&mut self, length: usize) -> usize {
        self.header(b'$', length as i64);
        let at = self.out.len();
        self.out.extend_from_slice(b"\r\n");
        at
    }

    pub fn bulk_text(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    /// Writes an integer as a bulk string.
    pub fn bulk_integer(&mut self, value: i64) {
        self.bulk(DecimalText::new(value).as_bytes());
    }

    /// Writes a bulk string, or null for `None`.
    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    #[inline]
    pub fn null(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.out.extend_from_slice(b"$-1\r\n"),
            Protocol::Resp3 => self.out.extend_from_slice(b"_\r\n"),
        }
    }

    pub fn null_array(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.out.extend_from_slice(b"*-1\r\n"),
            Protocol::Resp3 => self.out.extend_from_slice(b"_\r\n"),
        }
    }

    #[inline]
    pub fn array(&mut self, length: usize) {
        self.header(b'*', length as i64);
    }

    /// Inserts an array header at byte offset `start`. The `length` elements are already written after `start`.
    pub fn wrap_in_array(&mut self, start: usize, length: usize) {
        self.insert_at(start, |reply| reply.array(length));
    }

    /// Like [`ReplyWriter::wrap_in_array`], for a set.
    pub fn wrap_in_set(&mut self, start: usize, length: usize) {
        self.insert_at(start, |reply| reply.set(length));
    }

    /// Inserts a map header at byte offset `start`. The key-value pairs are already written after `start`.
    pub fn wrap_in_map(&mut self, start: usize, pairs: usize) {
        self.insert_at(start, |reply| reply.map(pairs));
    }

    /// Inserts a bulk string at `start`, before elements that are already written.
    pub fn insert_bulk(&mut self, start: usize, bytes: &[u8]) {
        self.insert_at(start, |reply| reply.bulk(bytes));
    }

    fn insert_at(&mut self, start: usize, write: impl FnOnce(&mut Self)) {
        let end = self.out.len();
        write(self);
        let written = self.out.len() - end;
        self.out[start..].rotate_right(written);
    }

    /// Starts a map. The caller then writes `pairs` keys and values.
    pub fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', 2 * pairs as i64),
            Protocol::Resp3 => self.header(b'%', pairs as i64),
        }
    }

    pub fn set(&mut self, length: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', length as i64),
            Protocol::Resp3 => self.header(b'~', length as i64),
        }
    }

    /// Starts a push message. RESP2 clients get an array.
    pub fn push(&mut self, length: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', length as i64),
            Protocol::Resp3 => self.header(b'>', length as i64),
        }
    }

    pub fn boolean(&mut self, value: bool) {
        match self.protocol {
            Protocol::Resp2 => self.integer(i64::from(value)),
            Protocol::Resp3 => self.out.extend_from_slice(if value { b"#t\r\n" } else { b"#f\r\n" }),
        }
    }

    /// Writes a floating point number with the fewest digits that identify it.
    pub fn double(&mut self, value: f64) {
        if value.trunc() == value && value.abs() <= DOUBLE_AS_INTEGER_MAX && (value != 0.0 || value.is_sign_positive())
        {
            match self.protocol {
                Protocol::Resp2 => self.bulk_integer(value as i64),
                Protocol::Resp3 => self.header(b',', value as i64),
            }
            return;
        }
        self.double_text(DoubleText::new(value).as_str());
    }

    /// Writes the value of a sample of a time series. RESP2 clients get a simple string.
    #[inline]
    pub fn measurement(&mut self, value: f64) {
        match self.protocol {
            Protocol::Resp2 if value.is_nan() => return self.simple("NaN"),
            Protocol::Resp2 => self.out.push(b'+'),
            Protocol::Resp3 => self.out.push(b','),
        }
        append_measurement(self.out, value);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes a floating point number that is already formatted.
    pub fn double_text(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => {
                self.out.push(b',');
                self.out.extend_from_slice(text.as_bytes());
                self.out.extend_from_slice(b"\r\n");
            }
        }
    }

    /// Writes a text with its format (`txt` or `mkd`). RESP2 clients get a bulk string.
    pub fn verbatim(&mut self, format: &str, text: impl AsRef<[u8]>) {
        let text = text.as_ref();
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => {
                self.header(b'=', text.len() as i64 + 4);
                self.out.extend_from_slice(format.as_bytes());
                self.out.push(b':');
                self.out.extend_from_slice(text);
                self.out.extend_from_slice(b"\r\n");
            }
        }
    }

    /// Writes an integer of any size. RESP2 clients get a bulk string.
    pub fn big_number(&mut self, text: impl AsRef<[u8]>) {
        let text = text.as_ref();
        match self.protocol {
            Protocol::Resp2 => self.bulk(&text.iter().map(without_line_end).collect::<Vec<u8>>()),
            Protocol::Resp3 => self.line(b'(', text),
        }
    }

    pub fn error(&mut self, error: &ReplyError) {
        self.error_bytes(error.bytes());
    }

    pub fn error_text(&mut self, text: &str) {
        self.error_bytes(text.as_bytes());
    }

    /// Writes an error. Line ends in `bytes` become spaces.
    pub fn error_bytes(&mut self, bytes: &[u8]) {
        self.line(b'-', bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(protocol: Protocol, write: impl Fn(&mut ReplyWriter)) -> String {
        let mut out = Vec::new();
        write(&mut ReplyWriter::new(&mut out, protocol));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn each_type_in_both_protocols() {
        let both = |write: &dyn Fn(&mut ReplyWriter)| (output(Protocol::Resp2, write), output(Protocol::Resp3, write));
        assert_eq!(both(&|reply| reply.null()), ("$-1\r\n".into(), "_\r\n".into()));
        assert_eq!(both(&|reply| reply.null_array()), ("*-1\r\n".into(), "_\r\n".into()));
        assert_eq!(both(&|reply| reply.map(2)), ("*4\r\n".into(), "%2\r\n".into()));
        assert_eq!(both(&|reply| reply.set(2)), ("*2\r\n".into(), "~2\r\n".into()));
        assert_eq!(both(&|reply| reply.boolean(true)), (":1\r\n".into(), "#t\r\n".into()));
        assert_eq!(both(&|reply| reply.double(-7.0)), ("$2\r\n-7\r\n".into(), ",-7\r\n".into()));
        assert_eq!(both(&|reply| reply.double(-0.0)), ("$2\r\n-0\r\n".into(), ",-0\r\n".into()));
        assert_eq!(both(&|reply| reply.double(1e19)), ("$5\r\n1e+19\r\n".into(), ",1e+19\r\n".into()));
        assert_eq!(both(&|reply| reply.double(0.5)), ("$3\r\n0.5\r\n".into(), ",0.5\r\n".into()));
        assert_eq!(both(&|reply| reply.verbatim("txt", "hi")), ("$2\r\nhi\r\n".into(), "=6\r\ntxt:hi\r\n".into()));
        assert_eq!(output(Protocol::Resp2, |reply| reply.integer(-12)), ":-12\r\n");
        let insert = |reply: &mut ReplyWriter| {
            reply.integer(1);
            let start = reply.len();
            reply.integer(2);
            reply.wrap_in_array(start, 1);
            reply.wrap_in_map(start, 7);
            reply.insert_bulk(start, b"x");
        };
        let expected = (":1\r\n$1\r\nx\r\n*14\r\n*1\r\n:2\r\n".into(), ":1\r\n$1\r\nx\r\n%7\r\n*1\r\n:2\r\n".into());
        assert_eq!(both(&insert), expected);
        assert_eq!(output(Protocol::Resp2, |reply| reply.bulk(&[b'x'; 10])), "$10\r\nxxxxxxxxxx\r\n");
        assert_eq!(output(Protocol::Resp2, |reply| reply.error_text("ERR a\r\nb")), "-ERR a  b\r\n");
    }
}

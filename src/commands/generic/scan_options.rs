//! Cursor, options and reply format of SCAN, HSCAN, SSCAN and ZSCAN.

use crate::base::{glob, number};
use crate::commands::arguments::ArgumentReader;
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::StoredEntry;

/// Default number of items that a call visits.
const COUNT_DEFAULT: usize = 10;

/// Parses a cursor like Redis: as an integer that is not negative, or else like C's `strtoull`.
pub fn parse_cursor(text: &[u8]) -> Result<u64, ReplyError> {
    let cursor = match (number::parse_i64(text), text.trim_ascii_start()) {
        (Some(integer), _) => u64::try_from(integer).ok(),
        (None, [b'-', digits @ ..]) => number::parse_u64(digits).map(u64::wrapping_neg),
        (None, [b'+', digits @ ..] | digits) => number::parse_u64(digits),
    };
    cursor.ok_or(ReplyError::new("ERR invalid cursor"))
}

/// Option that a command accepts in addition to MATCH and COUNT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraOption {
    None,
    /// TYPE type
    Type,
    /// NOVALUES
    NoValues,
    /// NOSCORES
    NoScores,
}

/// Parsed options of SCAN, HSCAN, SSCAN or ZSCAN.
pub struct ScanOptions<'a> {
    /// Approximate number of items to visit.
    pub count: usize,
    /// Pattern for the names. `None` matches all names.
    pub pattern: Option<&'a [u8]>,
    type_name: Option<&'a [u8]>,
    pub names_only: bool,
}

impl<'a> ScanOptions<'a> {
    /// Parses `[MATCH pattern] [COUNT count]` and the option `extra`.
    pub fn parse(options: &'a [&'a [u8]], extra: ExtraOption) -> Result<ScanOptions<'a>, ReplyError> {
        let mut read = ScanOptions { count: COUNT_DEFAULT, pattern: None, type_name: None, names_only: false };
        let mut reader = ArgumentReader::from(options, 0);
        while !reader.is_done() {
            if reader.accept_option("COUNT") {
                let count = reader.next_i64();
                if count < 1 {
                    reader.fail(ReplyError::Syntax);
                }
                read.count = usize::try_from(count).unwrap_or(usize::MAX);
            } else if reader.accept_option("MATCH") {
                read.pattern = parse_pattern(reader.next_bytes());
            } else if extra == ExtraOption::Type && reader.accept_option("TYPE") {
                read.type_name = Some(reader.next_bytes());
            } else if extra == ExtraOption::NoValues && reader.accept_word("NOVALUES")
                || extra == ExtraOption::NoScores && reader.accept_word("NOSCORES")
            {
                read.names_only = true;
            } else if reader.accept_word("NOVALUES") {
                reader.fail(ReplyError::new("ERR NOVALUES option can only be used in HSCAN"));
            } else {
                reader.fail(ReplyError::Syntax);
            }
        }
        reader.finish().map(|()| read)
    }

    /// Returns options with a pattern and without a limit.
    pub fn with_pattern(pattern: &'a [u8]) -> ScanOptions<'a> {
        ScanOptions { count: usize::MAX, pattern: parse_pattern(pattern), type_name: None, names_only: false }
    }

    /// Returns true if `name` matches the pattern.
    pub fn matches(&self, name: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, name, false))
    }

    pub fn matches_key(&self, entry: StoredEntry<'_>) -> bool {
        let type_name = entry.value_type().name().as_bytes();
        self.matches(entry.key()) && self.type_name.is_none_or(|wanted| wanted.eq_ignore_ascii_case(type_name))
    }
}

/// Returns the pattern, or `None` (no filter) for `*`. This special case is needed because the glob `*` would miss the
/// empty name.
fn parse_pattern(text: &[u8]) -> Option<&[u8]> {
    (text != b"*").then_some(text)
}

/// Replies with a cursor and an array of `len` elements. `elements` contains their encoded replies.
pub fn reply_scan(reply: &mut ReplyWriter<'_>, cursor: u64, len: usize, elements: &[u8]) {
    reply.array(2);
    reply.bulk_text(&cursor.to_string());
    reply.array(len);
    reply.raw(elements);
}

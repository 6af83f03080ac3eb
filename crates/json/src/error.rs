//! Errors and limits. After an error, the document is unchanged.

use std::fmt;

use crate::{Dialect, FloatWidth, Rules, Value};

/// Units of work that a command can always do, in addition to those for the size of the document.
const FREE_WORK: usize = 1 << 20;

/// The limits of one command.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Number of arrays and objects that can be inside each other.
    pub depth: usize,
    /// Memory of a document, and of all values that one path selects.
    pub bytes: usize,
    pub path_bytes: usize,
    /// Values that a path can visit for each byte of the document.
    pub work_per_byte: usize,
    /// True if a write succeeds although its wildcard or filter selects nothing. Other servers replicate such writes.
    pub allows_empty_selection: bool,
    /// Only writes that have the same meaning in this dialect are allowed.
    pub dialect: Dialect,
    pub rules: Rules,
}

impl Limits {
    /// The limits for clients. The depth is that of Redis 8.8, so that such a replica accepts each write.
    pub const CLIENT: Limits = Limits {
        depth: 127,
        bytes: 1 << 30,
        path_bytes: 2 << 20,
        work_per_byte: 16,
        allows_empty_selection: false,
        dialect: Dialect::Cairn,
        rules: Rules::Corrected,
    };
    /// The limits for data and writes that a server has already accepted. The depth protects the stack.
    pub const ACCEPTED: Limits = Limits {
        depth: 512,
        bytes: usize::MAX,
        path_bytes: usize::MAX,
        work_per_byte: usize::MAX,
        allows_empty_selection: true,
        dialect: Dialect::Cairn,
        rules: Rules::Redis,
    };

    /// Returns the work that a path or a merge can do in this document.
    pub(crate) fn work(&self, root: Value<'_>) -> usize {
        root.memory_bytes().saturating_mul(self.work_per_byte).saturating_add(FREE_WORK)
    }
}

/// What is wrong with a JSON text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyntaxError {
    /// The text ends too early. The field names what is incomplete.
    End(&'static str),
    Expected(&'static str),
    NameIsNoString,
    TrailingComma,
    TrailingCharacters,
    ControlCharacter,
    InvalidEscape,
    LoneSurrogate,
    InvalidNumber,
    NumberOutOfRange,
    OutOfRangeFor(FloatWidth),
    TooDeep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    NotUtf8,
    Syntax {
        error: SyntaxError,
        line: usize,
        column: usize,
    },
    /// `position` counts bytes from 0, in the path with its `$`.
    Path {
        position: usize,
        expected: &'static str,
    },
    PathTooLong,
    TooMuchWork,
    TooDeep,
    TooLarge,
    /// Only a path of names and single indexes can create a member. This path has other steps.
    PathIsNotStatic,
    NoSuchElement,
    IndexOutOfBounds,
    Overflow,
    NotFinite,
    /// The write can have another result in the [`Dialect`] of the server that ran it first.
    OtherMeaning,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            SyntaxError::End(thing) => return write!(out, "EOF while parsing {thing}"),
            SyntaxError::Expected(thing) => return write!(out, "expected {thing}"),
            SyntaxError::OutOfRangeFor(width) => return write!(out, "value out of range for {width:?}"),
            SyntaxError::NameIsNoString => "key must be a string",
            SyntaxError::TrailingComma => "trailing comma",
            SyntaxError::TrailingCharacters => "trailing characters",
            SyntaxError::ControlCharacter => "control character (\\u0000-\\u001F) found while parsing a string",
            SyntaxError::InvalidEscape => "invalid escape",
            SyntaxError::LoneSurrogate => "lone leading surrogate in hex escape",
            SyntaxError::InvalidNumber => "invalid number",
            SyntaxError::NumberOutOfRange => "number out of range",
            SyntaxError::TooDeep => "recursion limit exceeded",
        })
    }
}

/// Displays the error reply. If Redis has the error, it has the same text.
impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Error::Syntax { error, line, column } => return write!(out, "{error} at line {line} column {column}"),
            Error::Path { position, expected } => {
                return write!(out, "Error occurred at position {position}, expected {expected}");
            }
            Error::NotUtf8 => "Couldn't parse as UTF-8 string",
            Error::PathTooLong => "ERR the path is longer than 2 MB",
            Error::TooMuchWork => "ERR the path needs too much work for this document",
            Error::TooDeep => "ERR recursion limit exceeded",
            Error::TooLarge => "ERR the document or the reply would be larger than 1 GB",
            Error::PathIsNotStatic => "Err wrong static path",
            Error::NoSuchElement => "ERR array index out of range",
            Error::IndexOutOfBounds => "ERR index out of bounds",
            Error::Overflow => "ERR numeric overflow",
            Error::OtherMeaning => "ERR this write can have another meaning on the server that ran it first",
            Error::NotFinite => "ERR result is not a number",
        })
    }
}

impl std::error::Error for Error {}

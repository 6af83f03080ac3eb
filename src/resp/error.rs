//! Error replies with the exact texts of Redis.
//!
//! Command handlers return a [`ReplyError`]. The first word of the text is the error code, which INFO errorstats
//! counts.

use std::borrow::Cow;

/// An error reply. The text does not include the leading `-` and the line end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyError {
    /// The key holds a value of another type.
    WrongType,
    Syntax,
    NotAnInteger,
    NotAFloat,
    /// A number is outside the range of the command.
    OutOfRange,
    NoSuchKey,
    NotAuthenticated,
    /// Any other text with its code.
    Text(Cow<'static, str>),
    /// A text that contains bytes from a client. They may be invalid UTF-8.
    Bytes(Vec<u8>),
    /// The error of a command that a script called. The statistics already include it.
    AlreadyCounted(Vec<u8>),
}

impl ReplyError {
    pub(crate) const WAITAOF_WITHOUT_LOG: ReplyError =
        ReplyError::new("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");

    /// Creates an error from its text. The text starts with the code, for example `ERR`.
    pub const fn new(text: &'static str) -> ReplyError {
        ReplyError::Text(Cow::Borrowed(text))
    }

    pub fn wrong_arity(full_name: &str) -> ReplyError {
        ReplyError::Text(format!("ERR wrong number of arguments for '{full_name}' command").into())
    }

    pub fn invalid_expire(full_name: &str) -> ReplyError {
        ReplyError::Text(format!("ERR invalid expire time in '{full_name}' command").into())
    }

    /// The error for writes while the log cannot be written.
    pub fn log_write_error(reason: Option<String>) -> ReplyError {
        let reason = reason.unwrap_or_default();
        ReplyError::Text(format!("MISCONF Errors writing to the AOF file: {reason}").into())
    }

    /// Creates the reply of an EXEC that runs none of its commands.
    pub fn discarded_transaction(reason: &ReplyError) -> ReplyError {
        let text = reason.text();
        let reason = text.trim_start_matches("ERR ");
        ReplyError::Text(format!("EXECABORT Transaction discarded because of: {reason}").into())
    }

    /// Creates a text that contains bytes from a client. As in Redis, these bytes end at the first zero byte.
    pub fn with_quoted_bytes(before: &str, quoted: &[u8], after: &str) -> ReplyError {
        let end = memchr::memchr(0, quoted).unwrap_or(quoted.len());
        ReplyError::Bytes([before.as_bytes(), &quoted[..end], after.as_bytes()].concat())
    }

    /// Returns the text for log messages. Invalid UTF-8 is replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.bytes())
    }

    pub fn bytes(&self) -> &[u8] {
        match self {
            ReplyError::WrongType => b"WRONGTYPE Operation against a key holding the wrong kind of value",
            ReplyError::Syntax => b"ERR syntax error",
            ReplyError::NotAnInteger => b"ERR value is not an integer or out of range",
            ReplyError::NotAFloat => b"ERR value is not a valid float",
            ReplyError::OutOfRange => b"ERR value is out of range",
            ReplyError::NoSuchKey => b"ERR no such key",
            ReplyError::NotAuthenticated => b"NOAUTH Authentication required.",
            ReplyError::Text(text) => text.as_bytes(),
            ReplyError::Bytes(bytes) | ReplyError::AlreadyCounted(bytes) => bytes,
        }
    }

    /// Returns true if the statistics already include the error.
    pub fn is_counted(&self) -> bool {
        matches!(self, ReplyError::AlreadyCounted(_))
    }

    /// Returns the code, which is the first word of the text. A word that is invalid UTF-8 counts as ERR.
    pub fn code(&self) -> &str {
        std::str::from_utf8(self.code_bytes()).unwrap_or("ERR")
    }

    /// Returns the code for the statistics.
    pub fn code_bytes(&self) -> &[u8] {
        ReplyError::code_of(self.bytes())
    }

    /// Returns the code of an error text. A script can choose any bytes. As in Redis, the code is ERR if the first word
    /// is long or is the whole text.
    pub fn code_of(text: &[u8]) -> &[u8] {
        const CODE_BYTES_MAX: usize = 30;
        let end = text.iter().take(CODE_BYTES_MAX + 1).position(|byte| *byte == b' ');
        end.map_or(b"ERR".as_slice(), |end| &text[..end])
    }
}

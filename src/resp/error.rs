//! Error replies with the exact texts of Redis.
//!
//! Command handlers return a [`ReplyError`]. The first word of the text is the error code, which INFO errorstats
//! counts. The server itself decides by the [`ErrorClass`] of an error, never by its text.

use std::borrow::Cow;

/// What the server must know about an error to react to it. Most errors have no class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// The server cannot run the command now, for example because its disk is full. Another server can.
    ServerState,
    OutOfMemory,
    /// The error depends only on the data, for example on the type of a key. Each copy of the data gives it.
    Data,
    /// The command needs a database that this server does not have.
    MissingDatabase,
    /// The command is a write that can have another result on the server that ran it first.
    OtherMeaning,
}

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
    UnreadableValue,
    /// Any other text with its code.
    Text(Cow<'static, str>),
    /// A text that contains bytes from a client. They may be invalid UTF-8.
    Bytes(Vec<u8>),
    /// A text with its code, for an error that has a class.
    Classified(ErrorClass, Cow<'static, [u8]>),
    /// The error of a command that a script called. The statistics already include it.
    AlreadyCounted(Vec<u8>),
}

impl ReplyError {
    pub const NO_DATABASE: ReplyError =
        ReplyError::of_class(ErrorClass::MissingDatabase, "ERR DB index is out of range");
    pub(crate) const WAITAOF_WITHOUT_LOG: ReplyError =
        ReplyError::new("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");

    /// Creates an error from its text. The text starts with the code, for example `ERR`.
    pub const fn new(text: &'static str) -> ReplyError {
        ReplyError::Text(Cow::Borrowed(text))
    }

    /// Like [`ReplyError::new`], with a class.
    pub const fn of_class(class: ErrorClass, text: &'static str) -> ReplyError {
        ReplyError::Classified(class, Cow::Borrowed(text.as_bytes()))
    }

    pub fn with_class(self, class: ErrorClass) -> ReplyError {
        ReplyError::Classified(class, self.bytes().to_vec().into())
    }

    pub fn class(&self) -> Option<ErrorClass> {
        match self {
            ReplyError::WrongType => Some(ErrorClass::Data),
            ReplyError::UnreadableValue => Some(ErrorClass::ServerState),
            ReplyError::Classified(class, _) => Some(*class),
            _ => None,
        }
    }

    /// Creates an error about the state of the server. The text starts with the code, for example `MISCONF`.
    pub fn server_state(text: String) -> ReplyError {
        ReplyError::Classified(ErrorClass::ServerState, text.into_bytes().into())
    }

    /// Replaces [`ReplyError::WrongType`], for a command that has its own text for it.
    pub fn if_wrong_type(self, other: ReplyError) -> ReplyError {
        if self == ReplyError::WrongType { other } else { self }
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
        ReplyError::server_state(format!("MISCONF Errors writing to the AOF file: {reason}"))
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
            ReplyError::UnreadableValue => b"IOERR The value of a key cannot be read",
            ReplyError::Text(text) => text.as_bytes(),
            ReplyError::Classified(_, bytes) => bytes,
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

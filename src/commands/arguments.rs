//! Parses the arguments of a command from left to right.
//!
//! [`ArgumentReader`] stores the first error. Later reads return meaningless values, so a handler reads all arguments
//! and then calls [`ArgumentReader::finish`] once, which returns the error.

use crate::base::number::parse_i64;
use crate::resp::ReplyError;
use crate::store::DbIndex;

/// Ignores the case of letters.
pub fn is_word(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// Returns the words after the first `option`. As in the modules of Redis, the option can be at any position.
#[inline]
pub fn words_after<'w, 'a>(words: &'w [&'a [u8]], option: &str) -> Option<&'w [&'a [u8]]> {
    words.iter().position(|word| is_word(word, option)).map(|at| &words[at + 1..])
}

/// Returns the word after the first `option`, or an empty text if `option` is the last word.
pub fn value_after<'a>(words: &[&'a [u8]], option: &str) -> Option<&'a [u8]> {
    words_after(words, option).map(|rest| rest.first().copied().unwrap_or_default())
}

/// Returns the error for a wrong number of arguments, for a command without subcommands.
pub fn wrong_arity(args: &[&[u8]]) -> ReplyError {
    ReplyError::wrong_arity(&String::from_utf8_lossy(args[0]).to_lowercase())
}

/// Parses a 64-bit integer.
pub fn parse_integer(text: &[u8]) -> Result<i64, ReplyError> {
    parse_i64(text).ok_or(ReplyError::NotAnInteger)
}

/// Error for `i64::MIN`, which has no positive counterpart.
pub const INTEGER_MIN_ERROR: ReplyError =
    ReplyError::new("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807");

/// Parses the count of a command that returns random items. If the count is negative, items may repeat.
pub fn parse_signed_count(text: &[u8]) -> Result<i64, ReplyError> {
    match parse_integer(text)? {
        i64::MIN => Err(INTEGER_MIN_ERROR),
        number => Ok(number),
    }
}

/// Parses a number that must not be negative.
pub fn parse_count(text: &[u8]) -> Result<usize, ReplyError> {
    let number = parse_i64(text).and_then(|number| usize::try_from(number).ok());
    number.ok_or(ReplyError::new("ERR value is out of range, must be positive"))
}

pub struct ArgumentReader<'a> {
    remaining: &'a [&'a [u8]],
    error: Option<ReplyError>,
}

impl<'a> ArgumentReader<'a> {
    /// Reads `args` from index `first` on.
    pub fn from(args: &'a [&'a [u8]], first: usize) -> ArgumentReader<'a> {
        ArgumentReader { remaining: args.get(first..).unwrap_or_default(), error: None }
    }

    /// Returns true if no argument is left, or after an error.
    pub fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }

    pub fn remaining(&self) -> &'a [&'a [u8]] {
        self.remaining
    }

    /// Returns true if an error occurred.
    pub fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    /// Stores an error, unless there is one already. Skips the remaining arguments.
    pub fn fail(&mut self, error: ReplyError) {
        self.error.get_or_insert(error);
        self.remaining = &[];
    }

    /// Returns the next argument. If no argument is left, stores a syntax error.
    pub fn next_bytes(&mut self) -> &'a [u8] {
        match self.remaining {
            [first, rest @ ..] => {
                self.remaining = rest;
                first
            }
            [] => {
                self.fail(ReplyError::Syntax);
                b""
            }
        }
    }

    /// Skips the next argument and returns true if it is `word`. Ignores case.
    pub fn accept_word(&mut self, word: &str) -> bool {
        let found = matches!(self.remaining, [first, ..] if first.eq_ignore_ascii_case(word.as_bytes()));
        if found {
            self.remaining = &self.remaining[1..];
        }
        found
    }

    /// Like `accept_word`, but returns false if no argument follows `word`.
    pub fn accept_option(&mut self, word: &str) -> bool {
        self.accept_option_with(word, 1)
    }

    /// Like `accept_word`, but returns false if fewer than `value_count` arguments follow `word`.
    pub fn accept_option_with(&mut self, word: &str, value_count: usize) -> bool {
        self.remaining.len() > value_count && self.accept_word(word)
    }

    /// Parses a 64-bit integer.
    pub fn next_i64(&mut self) -> i64 {
        self.next_i64_or(ReplyError::NotAnInteger)
    }

    /// Parses a 64-bit integer. Stores `error` if the argument is not a 64-bit integer.
    pub fn next_i64_or(&mut self, error: ReplyError) -> i64 {
        let text = self.next_bytes();
        parse_i64(text).unwrap_or_else(|| {
            self.fail(error);
            0
        })
    }

    /// Parses a 32-bit integer.
    pub fn next_i32(&mut self) -> i32 {
        let value = self.next_i64();
        i32::try_from(value).unwrap_or_else(|_| {
            self.fail(ReplyError::new("ERR value is out of range, value must between -2147483648 and 2147483647"));
            0
        })
    }

    /// Parses a 32-bit integer. Stores `error` if the argument is not a 32-bit integer.
    pub fn next_i32_or(&mut self, error: ReplyError) -> i32 {
        let value = self.next_i64_or(error.clone());
        i32::try_from(value).unwrap_or_else(|_| {
            self.fail(error);
            0
        })
    }

    /// Parses the number of a database, which must be below `databases`.
    pub fn next_database(&mut self, databases: DbIndex) -> DbIndex {
        let number = self.next_i32();
        self.check_database(number, databases)
    }

    /// Checks that `number` is a database below `databases`.
    pub fn check_database(&mut self, number: i32, databases: DbIndex) -> DbIndex {
        match DbIndex::try_from(number) {
            Ok(index) if index < databases => index,
            _ => {
                self.fail(ReplyError::NO_DATABASE);
                0
            }
        }
    }

    /// Returns the first error, or a syntax error if arguments are left.
    pub fn finish(self) -> Result<(), ReplyError> {
        match self.error {
            Some(error) => Err(error),
            None if self.remaining.is_empty() => Ok(()),
            None => Err(ReplyError::Syntax),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finish_returns_the_first_error() {
        let args: &[&[u8]] = &[b"copy", b"DB", b"x", b"db", b"99", b"replace"];
        let mut reader = ArgumentReader::from(args, 1);
        assert!(reader.accept_option("db"));
        reader.next_i64();
        assert!(reader.is_done());
        assert!(!reader.accept_word("db"));
        assert_eq!(reader.finish(), Err(ReplyError::NotAnInteger));
    }

    #[test]
    fn words_options_and_unread_arguments() {
        let args: &[&[u8]] = &[b"x", b"Count", b"7", b"count"];
        let mut reader = ArgumentReader::from(args, 1);
        assert!(!reader.accept_word("match") && reader.accept_option("COUNT"));
        assert_eq!(reader.next_i64(), 7);
        assert!(!reader.accept_option("count"));
        assert_eq!(reader.finish(), Err(ReplyError::Syntax));
        let mut reader = ArgumentReader::from(args, 9);
        assert!(reader.is_done());
        assert_eq!(reader.next_bytes(), b"");
        assert_eq!(reader.finish(), Err(ReplyError::Syntax));
    }

    #[test]
    fn integers_out_of_range() {
        let fails = |text: &str, read: &dyn Fn(&mut ArgumentReader)| {
            let args = [text.as_bytes()];
            let mut reader = ArgumentReader::from(&args, 0);
            read(&mut reader);
            reader.finish().err().map(|error| error.text().into_owned())
        };
        let database = |reader: &mut ArgumentReader| {
            reader.next_database(16);
        };
        assert_eq!(fails("15", &database), None);
        assert_eq!(fails("16", &database).unwrap(), "ERR DB index is out of range");
        assert_eq!(fails("-1", &database).unwrap(), "ERR DB index is out of range");
        assert!(fails("4294967296", &database).unwrap().ends_with("between -2147483648 and 2147483647"));
        assert_eq!(fails("1.5", &database).unwrap(), "ERR value is not an integer or out of range");
    }
}

//! Options of the string commands: expiry times, and the conditions under which SET, MSETEX and DELEX change a key.

use std::mem::discriminant;

use xxhash_rust::xxh3::xxh3_64;

use crate::base::number::parse_i64;
use crate::engine::{CommandKeyspace, Expiry};
use crate::execution::context::Cx;
use crate::resp::ReplyError;

/// Length of the text that DIGEST returns.
const DIGEST_CHARACTERS: usize = 16;

/// Unit of an expiry time, and whether the time is relative to now or a Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryUnit {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl ExpiryUnit {
    pub fn of(option: &[u8]) -> Option<ExpiryUnit> {
        let units = [
            ("EX", ExpiryUnit::Seconds),
            ("PX", ExpiryUnit::Milliseconds),
            ("EXAT", ExpiryUnit::UnixSeconds),
            ("PXAT", ExpiryUnit::UnixMilliseconds),
        ];
        units.iter().find(|(name, _)| option.eq_ignore_ascii_case(name.as_bytes())).map(|(_, unit)| *unit)
    }

    pub fn is_absolute(self) -> bool {
        matches!(self, ExpiryUnit::UnixSeconds | ExpiryUnit::UnixMilliseconds)
    }

    /// Converts the argument of the option to a Unix time in milliseconds.
    pub fn parse(self, cx: &Cx<'_>, text: &[u8]) -> Result<u64, ReplyError> {
        let number = parse_i64(text).ok_or(ReplyError::NotAnInteger)?;
        let given_ms = match self {
            ExpiryUnit::Seconds | ExpiryUnit::UnixSeconds => number.checked_mul(1000),
            ExpiryUnit::Milliseconds | ExpiryUnit::UnixMilliseconds => Some(number),
        };
        let start_ms = if self.is_absolute() { 0 } else { cx.keyspace.wall_ms as i64 };
        given_ms
            .filter(|given_ms| *given_ms > 0)
            .and_then(|given_ms| given_ms.checked_add(start_ms))
            .map(|expiry_ms| expiry_ms as u64)
            .ok_or_else(|| ReplyError::invalid_expire(&cx.command.full_name))
    }
}

/// The condition under which SET, MSETEX or DELEX changes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum KeyCondition<'a> {
    #[default]
    Always,
    /// NX: the key does not exist.
    IfAbsent,
    /// XX: the key exists.
    IfPresent,
    /// IFEQ: the value of the key is this string.
    IfEqual(&'a [u8]),
    /// IFNE: the key does not exist, or has another value.
    IfNotEqual(&'a [u8]),
    /// IFDEQ: the value of the key has this digest.
    IfDigestEqual(&'a [u8]),
    /// IFDNE: the key does not exist, or its value has another digest.
    IfDigestNotEqual(&'a [u8]),
}

impl<'a> KeyCondition<'a> {
    /// Returns the condition of IFEQ, IFNE, IFDEQ or IFDNE with its argument, or `None` for another option.
    pub fn with_argument(option: &[u8], argument: &'a [u8]) -> Option<KeyCondition<'a>> {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("IFEQ") {
            Some(KeyCondition::IfEqual(argument))
        } else if is("IFNE") {
            Some(KeyCondition::IfNotEqual(argument))
        } else if is("IFDEQ") {
            Some(KeyCondition::IfDigestEqual(argument))
        } else if is("IFDNE") {
            Some(KeyCondition::IfDigestNotEqual(argument))
        } else {
            None
        }
    }

    /// Returns true if the key meets the condition. Fails if the condition compares the value and the key is not a
    /// string.
    pub fn is_met(self, keyspace: &mut CommandKeyspace<'_>, key: &[u8]) -> Result<bool, ReplyError> {
        Ok(match self {
            KeyCondition::Always => true,
            KeyCondition::IfAbsent => !keyspace.exists(key),
            KeyCondition::IfPresent => keyspace.exists(key),
            KeyCondition::IfEqual(value) => keyspace.string_for_change(key)? == Some(value),
            KeyCondition::IfNotEqual(value) => keyspace.string_for_change(key)? != Some(value),
            KeyCondition::IfDigestEqual(digest) => has_digest(keyspace.string_for_change(key)?, digest)?,
            KeyCondition::IfDigestNotEqual(digest) => !has_digest(keyspace.string_for_change(key)?, digest)?,
        })
    }
}

/// Returns the digest of a string: 16 hexadecimal digits in lower case. Clients compute the same digest with XXH3.
pub fn string_digest(value: &[u8]) -> String {
    format!("{:0width$x}", xxh3_64(value), width = DIGEST_CHARACTERS)
}

/// Returns true if `value` exists and has this digest. For an existing value, a digest of the wrong length is an error.
/// As in Redis, non-hexadecimal characters only cause a mismatch.
fn has_digest(value: Option<&[u8]>, digest: &[u8]) -> Result<bool, ReplyError> {
    match value {
        None => Ok(false),
        Some(_) if digest.len() != DIGEST_CHARACTERS => {
            Err(ReplyError::new("ERR must be exactly 16 hexadecimal characters"))
        }
        Some(value) => Ok(string_digest(value).as_bytes().eq_ignore_ascii_case(digest)),
    }
}

/// The option that sets, keeps or removes the expiry of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ExpiryOption<'a> {
    #[default]
    None,
    /// KEEPTTL, only for SET and MSETEX.
    Keep,
    /// PERSIST, only for GETEX.
    Persist,
    Time(ExpiryUnit, &'a [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct SetOptions<'a> {
    pub condition: KeyCondition<'a>,
    pub expiry: ExpiryOption<'a>,
    pub get: bool,
}

impl<'a> SetOptions<'a> {
    /// Parses the options of SET.
    pub fn parse(options: &[&'a [u8]]) -> Result<SetOptions<'a>, ReplyError> {
        let mut read = SetOptions::default();
        let mut options = options.iter().copied();
        while let Some(option) = options.next() {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if is("NX") {
                read.set_condition(KeyCondition::IfAbsent)?;
            } else if is("XX") {
                read.set_condition(KeyCondition::IfPresent)?;
            } else if is("GET") {
                read.get = true;
            } else if is("KEEPTTL") && matches!(read.expiry, ExpiryOption::None | ExpiryOption::Keep) {
                read.expiry = ExpiryOption::Keep;
            } else if let Some(argument) = options.clone().next()
                && let Some(condition) = KeyCondition::with_argument(option, argument)
            {
                read.set_condition(condition)?;
                options.next();
            } else {
                read.expiry.parse_time(option, &mut options)?;
            }
        }
        Ok(read)
    }

    /// Parses the options of MSETEX. These are the options of SET, except GET and comparisons of the value.
    pub fn parse_msetex(options: &[&'a [u8]]) -> Result<SetOptions<'a>, ReplyError> {
        use KeyCondition::{Always, IfAbsent, IfPresent};
        let read = SetOptions::parse(options)?;
        let is_allowed = !read.get && matches!(read.condition, Always | IfAbsent | IfPresent);
        if is_allowed { Ok(read) } else { Err(ReplyError::Syntax) }
    }

    /// Sets the condition. The same option may be repeated, but two different conditions are an error.
    fn set_condition(&mut self, condition: KeyCondition<'a>) -> Result<(), ReplyError> {
        if self.condition != KeyCondition::Always && discriminant(&self.condition) != discriminant(&condition) {
            return Err(ReplyError::Syntax);
        }
        self.condition = condition;
        Ok(())
    }

    /// Returns the expiry that the key gets. Fails if the time is no integer or out of range.
    pub fn new_expiry(&self, cx: &Cx<'_>) -> Result<Expiry, ReplyError> {
        Ok(match self.expiry {
            ExpiryOption::Time(unit, text) => Expiry::At(unit.parse(cx, text)?),
            ExpiryOption::Keep => Expiry::Keep,
            ExpiryOption::None | ExpiryOption::Persist => Expiry::Clear,
        })
    }
}

impl<'a> ExpiryOption<'a> {
    /// Parses the options of GETEX.
    pub fn parse_getex(options: &[&'a [u8]]) -> Result<ExpiryOption<'a>, ReplyError> {
        let mut expiry = ExpiryOption::None;
        let mut options = options.iter().copied();
        while let Some(option) = options.next() {
            let free = matches!(expiry, ExpiryOption::None | ExpiryOption::Persist);
            if option.eq_ignore_ascii_case(b"PERSIST") && free {
                expiry = ExpiryOption::Persist;
            } else {
                expiry.parse_time(option, &mut options)?;
            }
        }
        Ok(expiry)
    }

    /// Parses an option with a time. The same option may be repeated, but two different options are an error.
    fn parse_time(&mut self, option: &[u8], rest: &mut impl Iterator<Item = &'a [u8]>) -> Result<(), ReplyError> {
        let unit = ExpiryUnit::of(option).ok_or(ReplyError::Syntax)?;
        match *self {
            ExpiryOption::None => {}
            ExpiryOption::Time(known, _) if known == unit => {}
            _ => return Err(ReplyError::Syntax),
        }
        *self = ExpiryOption::Time(unit, rest.next().ok_or(ReplyError::Syntax)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<SetOptions<'_>, ReplyError> {
        let options: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        SetOptions::parse(&options)
    }

    #[test]
    fn options_that_go_together() {
        let given = |unit, text: &'static str| ExpiryOption::Time(unit, text.as_bytes());
        assert_eq!(read(""), Ok(SetOptions::default()));
        let options = read("nx GET Px 5 px 7").unwrap();
        assert_eq!((options.condition, options.get), (KeyCondition::IfAbsent, true));
        assert_eq!(options.expiry, given(ExpiryUnit::Milliseconds, "7"));
        assert_eq!(read("keepttl KEEPTTL xx XX get get").unwrap().expiry, ExpiryOption::Keep);
        assert_eq!(read("EX EX").unwrap().expiry, given(ExpiryUnit::Seconds, "EX"));
        let options = read("ifeq GET KEEPTTL").unwrap();
        assert_eq!((options.condition, options.get), (KeyCondition::IfEqual(b"GET"), false));
        assert_eq!(read("IFDNE a IFDNE b").unwrap().condition, KeyCondition::IfDigestNotEqual(b"b"));
    }

    #[test]
    fn options_that_do_not() {
        for line in [
            "NX XX",
            "XX NX",
            "IFEQ",
            "IFEQ a IFNE a",
            "NX IFEQ a",
            "IFDEQ a XX",
            "EX",
            "EX 1 PX 1",
            "EX 1 EXAT 1",
            "KEEPTTL EX 1",
            "PXAT 1 KEEPTTL",
            "PERSIST",
            "x",
        ] {
            assert_eq!(read(line), Err(ReplyError::Syntax), "{line}");
        }
        let is_for_msetex = |line: &str| {
            let options: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
            SetOptions::parse_msetex(&options).is_ok()
        };
        assert!(is_for_msetex("") && is_for_msetex("NX EX 1") && is_for_msetex("KEEPTTL XX"));
        assert!(!is_for_msetex("GET") && !is_for_msetex("IFEQ a"));
        let getex = |line: &str| {
            let options: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
            ExpiryOption::parse_getex(&options).is_ok()
        };
        assert!(getex("") && getex("PERSIST persist") && getex("EX 1 ex 2") && getex("pxat 1"));
        for line in ["PERSIST EX 1", "EX 1 PERSIST", "KEEPTTL", "NX", "GET", "EX", "EX 1 PX 1"] {
            assert!(!getex(line), "{line}");
        }
    }

    #[test]
    fn digests() {
        // The digests are from the test vectors of xxHash, and from a report about leading zeros in Redis.
        assert_eq!(string_digest(b""), "2d06800538d394c2");
        let value = b"v8lf0c11xh8ymlqztfd3eeq16kfn4sspw7fqmnuuq3k3t75em5wdizgcdw7uc26nnf961u2jkfzkjytls2kwlj7626sd";
        assert_eq!(string_digest(value), "00006c38adf31777");
    }
}

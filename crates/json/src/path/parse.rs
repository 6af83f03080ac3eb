//! Parses paths. Spaces can stand between all tokens.
//!
//! ```text
//! path     = "$" step*
//! step     = "." (name | "*" | bracket) | ".." (name | "*" | bracket) | bracket
//! bracket  = "[" (string ("," string)* | integer ("," integer)* | slice | "*" | "?" filter) "]"
//! slice    = integer? ":" integer? (":" positive-integer?)?
//! filter   = and ("||" and)*
//! and      = test ("&&" test)*
//! test     = "(" filter ")" | operand (("==" | "!=" | "<" | "<=" | ">" | ">=" | "=~") operand)?
//! operand  = ("@" | "$") (name | "*")? step* | string | decimal | "true" | "false" | "null"
//! ```
//! A dot path lacks `$` or `$.` at its start.
//!
//! | | [`Rules::Redis`] | [`Rules::Corrected`] |
//! |---|---|---|
//! | a name | ASCII | also all other characters |
//! | escapes in a string | a backslash and the quotation mark | also those of JSON, or of a pattern |
//! | spaces at the start of a string | do not count | count |
//! | a decimal | has no exponent | can have one |
//! | tabs and line ends | are errors | are spaces |
//!
//! While it reads a path, the parser translates it into the grammar of Redis.

use std::borrow::Cow;
use std::cell::Cell;

use super::{Filter, Operand, Path, Relation, Step, Steps, is_static};
use crate::{Dialect, Error, Limits, Number, Rules, escape};

/// A path from `$` that can select several values counts as this many tests of a filter.
const TESTS_PER_ROOT_LIST: usize = 1024;
/// Limit for filters and parentheses inside each other. It protects the stack.
const NESTING_MAX: usize = 128;
/// A filter counts as this many parentheses, because its paths need stack for the depth of the document. So eight
/// filters fit, each with its own pair of parentheses.
const FILTER_NESTING: usize = 15;

impl<'p> Path<'p> {
    #[inline]
    pub fn parse(text: &'p [u8], limits: &Limits) -> Result<Path<'p>, Error> {
        let mut path = Path {
            text: text.into(),
            steps: Steps::new(),
            is_legacy: Path::is_legacy_text(text),
            has_odd_string: false,
            rules: limits.rules,
            differs_from_redis: Cell::new(false),
            test_count: 0,
        };
        if matches!(text, b"$" | b".") {
            return Ok(path);
        } else if text.len() > limits.path_bytes {
            return Err(Error::PathTooLong);
        } else if !text.is_ascii() && str::from_utf8(text).is_err() {
            return Err(Error::NotUtf8);
        }
        let lacks_dot = path.is_legacy && !text.starts_with(b".");
        let missing_bytes = usize::from(path.is_legacy) + usize::from(lacks_dot);
        let at = usize::from(!path.is_legacy);
        let mut parser = Parser { missing_bytes, ..Parser::new(text, at, limits.dialect, limits.rules) };
        if lacks_dot {
            path.steps.push(parser.selector()?);
        }
        parser.steps(&mut path.steps)?;
        if parser.at < text.len() {
            return Err(parser.error("`.`, `[` or the end of the path"));
        }
        (path.has_odd_string, path.test_count) = (parser.has_odd_string, parser.test_count);
        path.differs_from_redis.set(parser.differs_from_redis);
        if parser.translated_end > 0 {
            parser.translation.extend_from_slice(&text[parser.translated_end..]);
            path.text = parser.translation.into();
        }
        Ok(path)
    }

    /// Returns this path as a text that begins with `$`. Also returns the offset after each step, until the first step
    /// that is not [plain](Path::is_plain).
    pub(super) fn plain_text(&self) -> (Vec<u8>, Vec<usize>) {
        let start: &[u8] = match *self.text {
            _ if !self.is_legacy => b"",
            [b'.', ..] => b"$",
            _ => b"$.",
        };
        let (text, mut ends) = ([start, &self.text].concat(), Vec::new());
        let mut parser = Parser::new(&text, 1, Dialect::Cairn, self.rules);
        while let Some(Step::Name(_) | Step::Index(_)) = self.steps.get(ends.len()) {
            parser.accept(b".");
            parser.selector().expect("the path is valid");
            if parser.has_odd_string {
                break;
            }
            ends.push(parser.at);
        }
        (text, ends)
    }
}

struct Parser<'p> {
    text: &'p [u8],
    at: usize,
    /// The length of the `$` or `$.` that a dot path lacks.
    missing_bytes: usize,
    nesting: usize,
    dialect: Dialect,
    rules: Rules,
    has_odd_string: bool,
    differs_from_redis: bool,
    test_count: usize,
    /// The text before `translated_end`, in the grammar of Redis.
    translation: Vec<u8>,
    translated_end: usize,
}

/// What a string is used for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Text,
    Pattern,
}

/// Returns a string in the grammar of Redis.
fn quoted(string: &[u8]) -> Vec<u8> {
    let quote = if string.contains(&b'"') { b'\'' } else { b'"' };
    let escaped =
        string.iter().flat_map(|&byte| (byte == quote || byte == b'\\').then_some(b'\\').into_iter().chain([byte]));
    [quote].into_iter().chain(escaped).chain([quote]).collect()
}

#[inline]
fn is_in_name(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'/'..=b':' | b'#'..=b'%' | b'^'..=b'`' | b'+' | b'-' | b'~')
}

impl<'p> Parser<'p> {
    #[inline]
    fn new(text: &'p [u8], at: usize, dialect: Dialect, rules: Rules) -> Parser<'p> {
        Parser {
            text,
            at,
            missing_bytes: 0,
            nesting: 0,
            dialect,
            rules,
            has_odd_string: false,
            differs_from_redis: false,
            test_count: 0,
            translation: Vec::new(),
            translated_end: 0,
        }
    }

    /// Gives the translation `new` in place of the text from `start` to the present position.
    #[cold]
    fn translate(&mut self, start: usize, new: &[u8]) {
        self.translation.extend_from_slice(&self.text[self.translated_end..start]);
        self.translation.extend_from_slice(new);
        self.translated_end = self.at;
    }

    #[cold]
    fn error(&self, expected: &'static str) -> Error {
        Error::Path { position: self.missing_bytes + self.at, expected }
    }

    /// Skips spaces, and returns the next byte, or 0 at the end.
    #[inline]
    fn peek(&mut self) -> u8 {
        loop {
            match self.text.get(self.at).copied().unwrap_or(0) {
                byte @ b'!'.. => return byte,
                b' ' => self.at += 1,
                b'\t' | b'\n' | b'\r' if self.rules == Rules::Corrected => {
                    self.at += 1;
                    self.translate(self.at - 1, b" ");
                }
                byte => return byte,
            }
        }
    }

    #[inline]
    fn is_at_name(&mut self) -> bool {
        let byte = self.peek();
        is_in_name(byte) || !byte.is_ascii() && self.rules == Rules::Corrected
    }

    #[inline]
    fn name(&mut self) -> &'p [u8] {
        let start = self.at;
        self.take_while(is_in_name);
        if self.text.get(self.at).is_some_and(|byte| !byte.is_ascii()) && self.rules == Rules::Corrected {
            self.take_while(|byte| is_in_name(byte) || !byte.is_ascii());
            self.translate(start, &[b"[", &quoted(&self.text[start..self.at])[..], b"]"].concat());
        }
        &self.text[start..self.at]
    }

    #[inline]
    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'p [u8] {
        let start = self.at;
        self.at += self.text[start..].iter().take_while(|byte| accepts(**byte)).count();
        &self.text[start..self.at]
    }

    #[inline]
    fn accept<const N: usize>(&mut self, token: &[u8; N]) -> bool {
        self.peek();
        let is_found = self.text[self.at..].first_chunk() == Some(token);
        self.at += if is_found { N } else { 0 };
        is_found
    }

    fn steps(&mut self, steps: &mut Steps<'p>) -> Result<(), Error> {
        loop {
            if self.accept(b"..") {
                steps.push(Step::Descendants);
            } else if !self.accept(b".") && self.peek() != b'[' {
                return Ok(());
            }
            steps.push(self.selector()?);
        }
    }

    #[inline]
    fn selector(&mut self) -> Result<Step<'p>, Error> {
        if self.is_at_name() {
            Ok(Step::Name(self.name().into()))
        } else if self.accept(b"*") {
            Ok(Step::All)
        } else if self.accept(b"[") {
            let step = self.in_brackets()?;
            if self.accept(b"]") { Ok(step) } else { Err(self.error("`]`")) }
        } else {
            Err(self.error("a name, `*` or `[`"))
        }
    }

    fn in_brackets(&mut self) -> Result<Step<'p>, Error> {
        if self.accept(b"*") {
            return Ok(Step::All);
        } else if self.accept(b"?") {
            return self.nested_filter(FILTER_NESTING).map(|filter| Step::Filter(Box::new(filter)));
        } else if let b'"' | b'\'' = self.peek() {
            let first = Step::Name(self.string(Role::Text)?);
            return self.union(first, |parser| parser.string(Role::Text).map(Step::Name));
        }
        let start = self.integer();
        if !self.accept(b":") {
            let first = Step::Index(start.ok_or_else(|| self.error("a string, an index, a slice, `*` or `?`"))?);
            return self
                .union(first, |parser| parser.integer().map(Step::Index).ok_or_else(|| parser.error("an index")));
        }
        let end = self.integer();
        let stride = if self.accept(b":") { self.integer() } else { None };
        let stride = usize::try_from(stride.unwrap_or(1)).ok().filter(|stride| *stride > 0);
        let stride = stride.ok_or_else(|| self.error("a step above 0"))?;
        Ok(Step::Slice { start: start.unwrap_or(0), end: end.unwrap_or(i64::MAX), stride })
    }

    fn union(&mut self, first: Step<'p>, next: fn(&mut Self) -> Result<Step<'p>, Error>) -> Result<Step<'p>, Error> {
        if self.peek() != b',' {
            return Ok(first);
        }
        let mut steps = vec![first];
        while self.accept(b",") {
            steps.push(next(self)?);
        }
        Ok(Step::Union(steps))
    }

    /// Returns the text of an integer without leading zeros, or `None` if there is none.
    fn integer_text(&mut self) -> Option<&'p str> {
        let sign_bytes = usize::from(self.peek() == b'-');
        let (start, first) = (self.at, *self.text.get(self.at + sign_bytes).filter(|byte| byte.is_ascii_digit())?);
        self.at += sign_bytes + 1;
        self.take_while(|byte| first != b'0' && byte.is_ascii_digit());
        str::from_utf8(&self.text[start..self.at]).ok()
    }

    /// An integer that does not fit into 64 bits becomes the largest or the smallest one that fits.
    fn integer(&mut self) -> Option<i64> {
        self.integer_text().map(|text| text.parse().unwrap_or(if text.starts_with('-') { i64::MIN } else { i64::MAX }))
    }

    fn string(&mut self, role: Role) -> Result<Cow<'p, [u8]>, Error> {
        let quote @ (b'"' | b'\'') = self.peek() else { return Err(self.error("a string")) };
        let start = self.at;
        self.at += 1;
        // Valkey keeps these spaces.
        if self.rules == Rules::Redis
            && !self.take_while(|byte| byte == b' ').is_empty()
            && self.dialect.can_be_valkey()
        {
            return Err(Error::OtherMeaning);
        }
        let is_plain = |byte| byte != quote && byte != b'\\';
        let mut string = Cow::Borrowed(self.take_while(|byte| !matches!(byte, b'"' | b'\'' | b'\\')));
        let (mut has_backslash, mut needs_translation) = (false, false);
        loop {
            match self.text[self.at..] {
                [byte, ..] if is_plain(byte) => string.to_mut().extend_from_slice(self.take_while(is_plain)),
                // RedisJSON 2 keeps the backslash.
                [b'\\', ..] if self.dialect.can_be_redis_7() => return Err(Error::OtherMeaning),
                [b'\\', byte, ..] if !is_plain(byte) => {
                    (self.at, has_backslash) = (self.at + 2, true);
                    string.to_mut().push(byte);
                }
                [b'\\', _, ..] if self.rules == Rules::Corrected => {
                    string.to_mut().extend_from_slice(self.escape(role)?.encode_utf8(&mut [0; 4]).as_bytes());
                    needs_translation = true;
                }
                [b'\\', ..] => return Err(self.error("a backslash or a quotation mark after a backslash")),
                [] => return Err(self.error("the end of the string")),
                _ => break,
            }
        }
        self.at += 1;
        if needs_translation {
            let new = quoted(&string);
            has_backslash = new.contains(&b'\\');
            self.translate(start, &new);
        }
        let has_space = string.starts_with(b" ");
        self.has_odd_string |= has_backslash || has_space;
        self.differs_from_redis |= has_space;
        Ok(string)
    }

    /// Reads an escape that Redis lacks. In a pattern, the backslash of an escape such as `\d` or `\b` stays.
    fn escape(&mut self, role: Role) -> Result<char, Error> {
        let (character, length) = match (escape::unicode(&self.text[self.at..]), role, self.text[self.at + 1]) {
            (Some((character, length)), ..) => (character.unwrap_or(char::REPLACEMENT_CHARACTER), length),
            (None, Role::Pattern, _) => ('\\', 1),
            (None, Role::Text, b'\'') => ('\'', 2),
            (None, Role::Text, letter) => (escape::short(letter).ok_or_else(|| self.error("an escape of JSON"))?, 2),
        };
        self.at += length;
        Ok(character)
    }

    fn nested_filter(&mut self, nesting: usize) -> Result<Filter<'p>, Error> {
        self.nesting += nesting;
        if self.nesting > NESTING_MAX {
            return Err(self.error("fewer filters and parentheses inside each other"));
        }
        let filter = self.joined(b"||", Filter::Or, |parser| parser.joined(b"&&", Filter::And, Parser::test));
        self.nesting -= nesting;
        filter
    }

    fn joined(
        &mut self,
        operator: &[u8; 2],
        join: fn(Vec<Filter<'p>>) -> Filter<'p>,
        part: fn(&mut Self) -> Result<Filter<'p>, Error>,
    ) -> Result<Filter<'p>, Error> {
        let first = part(self)?;
        if !self.accept(operator) {
            return Ok(first);
        }
        let mut parts = vec![first, part(self)?];
        while self.accept(operator) {
            parts.push(part(self)?);
        }
        let (count, filter) = (parts.len(), join(parts));
        // The checks for other dialects need the single tests.
        let filter = if self.dialect == Dialect::Cairn { filter.into_list() } else { filter };
        if let Filter::OneOf(list) | Filter::NoneOf(list) = &filter {
            self.test_count -= count - list.search_work();
        }
        Ok(filter)
    }

    fn test(&mut self) -> Result<Filter<'p>, Error> {
        if self.accept(b"(") {
            let filter = self.nested_filter(1)?;
            return if self.accept(b")") { Ok(filter) } else { Err(self.error("`)`, `&&` or `||`")) };
        }
        self.test_count += 1;
        let left = self.operand(Role::Text)?;
        let relation = match () {
            () if self.accept(b"!=") => return Ok(Filter::NotEqual(left, self.operand(Role::Text)?)),
            () if self.accept(b"==") => Relation::Equal,
            () if self.accept(b"=~") => Relation::Matches,
            () if self.accept(b"<=") => Relation::LessOrEqual,
            () if self.accept(b">=") => Relation::GreaterOrEqual,
            () if self.accept(b"<") => Relation::Less,
            () if self.accept(b">") => Relation::Greater,
            () => return Ok(Filter::Exists(left)),
        };
        let right = self.operand(if relation == Relation::Matches { Role::Pattern } else { Role::Text })?;
        // In Redis, a literal with a backslash or a quotation mark never matches.
        let has_escape = |operand: &Operand<'_>| match operand {
            Operand::String(string) => string.iter().any(|byte| b"\"'\\".contains(byte)),
            _ => false,
        };
        if relation == Relation::Matches && (has_escape(&left) || has_escape(&right)) {
            if self.rules == Rules::Redis {
                return Ok(Filter::Compare(Operand::Null, relation, Operand::Null));
            }
            self.differs_from_redis = true;
        }
        Ok(Filter::Compare(left, relation, right))
    }

    fn operand(&mut self, role: Role) -> Result<Operand<'p>, Error> {
        Ok(match self.peek() {
            b'"' | b'\'' => Operand::String(self.string(role)?),
            _ if self.accept(b"@") => Operand::Current(self.inner_path()?),
            _ if self.accept(b"$") => {
                let steps = self.inner_path()?;
                self.test_count += if is_static(&steps) { 0 } else { TESTS_PER_ROOT_LIST };
                Operand::Root(steps)
            }
            _ if self.accept(b"true") => Operand::Bool(true),
            _ if self.accept(b"false") => Operand::Bool(false),
            _ if self.accept(b"null") => Operand::Null,
            _ => Operand::Number(self.decimal().ok_or_else(|| self.error("`@`, `$` or a value"))?),
        })
    }

    fn inner_path(&mut self) -> Result<Steps<'p>, Error> {
        let mut steps = Steps::new();
        if self.is_at_name() || self.peek() == b'*' {
            steps.push(self.selector()?);
        }
        self.steps(&mut steps).map(|()| steps)
    }

    fn decimal(&mut self) -> Option<Number> {
        let start = self.at;
        self.integer_text()?;
        if let [b'.', b'0'..=b'9', ..] = self.text[self.at..] {
            self.at += 1;
            self.take_while(|byte| byte.is_ascii_digit());
        }
        let has_exponent = self.rules == Rules::Corrected && matches!(self.text.get(self.at), Some(b'e' | b'E'));
        if has_exponent {
            self.at += 1 + usize::from(matches!(self.text.get(self.at + 1), Some(b'+' | b'-')));
            self.take_while(|byte| byte.is_ascii_digit());
        }
        let text = str::from_utf8(&self.text[start..self.at]).ok()?;
        if has_exponent {
            let float = text.parse().ok().filter(|float: &f64| float.is_finite())?;
            self.translate(start, format!("{float}{}", if float.fract() == 0.0 { ".0" } else { "" }).as_bytes());
            return Some(Number::Float(float));
        }
        let integer = text.parse().map(Number::Integer).or_else(|_| text.parse().map(Number::Unsigned));
        integer.or_else(|_| text.parse().map(Number::Float)).ok()
    }
}

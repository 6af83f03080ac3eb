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
//! In a string, a backslash can only precede a backslash or the quotation mark. As in Redis, spaces at the start of a
//! string do not count. A dot path lacks `$` or `$.` at its start.

use std::borrow::Cow;

use super::{Filter, Operand, Path, Relation, Step, Steps};
use crate::{Dialect, Error, Limits, Number};

/// Limit for filters and parentheses inside each other. It protects the stack.
const NESTING_MAX: usize = 128;
/// A filter counts as this many parentheses, because its paths need stack for the depth of the document. So eight
/// filters fit, each with its own pair of parentheses.
const FILTER_NESTING: usize = 15;

impl<'p> Path<'p> {
    #[inline]
    pub fn parse(text: &'p [u8], limits: &Limits) -> Result<Path<'p>, Error> {
        let mut path = Path { text, steps: Steps::new(), is_legacy: Path::is_legacy_text(text), has_backslash: false };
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
        let mut parser = Parser { text, at, missing_bytes, nesting: 0, dialect: limits.dialect, has_backslash: false };
        if lacks_dot {
            path.steps.push(parser.selector()?);
        }
        parser.steps(&mut path.steps)?;
        path.has_backslash = parser.has_backslash;
        if parser.at < text.len() { Err(parser.error("`.`, `[` or the end of the path")) } else { Ok(path) }
    }

    /// Returns this path as a text that begins with `$`. Also returns the offset after each step, until the first step
    /// that is not [plain](Path::is_plain).
    pub(super) fn plain_text(&self) -> (Vec<u8>, Vec<usize>) {
        let start: &[u8] = match self.text {
            _ if !self.is_legacy => b"",
            [b'.', ..] => b"$",
            _ => b"$.",
        };
        let (text, mut ends) = ([start, self.text].concat(), Vec::new());
        let mut parser =
            Parser { text: &text, at: 1, missing_bytes: 0, nesting: 0, dialect: Dialect::Cairn, has_backslash: false };
        while let Some(Step::Name(_) | Step::Index(_)) = self.steps.get(ends.len()) {
            parser.accept(b".");
            parser.selector().expect("the path is valid");
            if parser.has_backslash {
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
    has_backslash: bool,
}

#[inline]
fn is_in_name(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'/'..=b':' | b'#'..=b'%' | b'^'..=b'`' | b'+' | b'-' | b'~')
}

impl<'p> Parser<'p> {
    #[cold]
    fn error(&self, expected: &'static str) -> Error {
        Error::Path { position: self.missing_bytes + self.at, expected }
    }

    /// Skips spaces, and returns the next byte, or 0 at the end.
    #[inline]
    fn peek(&mut self) -> u8 {
        self.take_while(|byte| byte == b' ');
        self.text.get(self.at).copied().unwrap_or(0)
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
        if is_in_name(self.peek()) {
            Ok(Step::Name(self.take_while(is_in_name).into()))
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
            let first = Step::Name(self.string()?);
            return self.union(first, |parser| parser.string().map(Step::Name));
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

    fn string(&mut self) -> Result<Cow<'p, [u8]>, Error> {
        let quote @ (b'"' | b'\'') = self.peek() else { return Err(self.error("a string")) };
        self.at += 1;
        // Valkey keeps these spaces.
        if !self.take_while(|byte| byte == b' ').is_empty() && self.dialect.can_be_valkey() {
            return Err(Error::OtherMeaning);
        }
        let is_plain = |byte| byte != quote && byte != b'\\';
        let mut string = Cow::Borrowed(self.take_while(|byte| !matches!(byte, b'"' | b'\'' | b'\\')));
        loop {
            match self.text[self.at..] {
                [byte, ..] if is_plain(byte) => string.to_mut().extend_from_slice(self.take_while(is_plain)),
                // RedisJSON 2 keeps the backslash.
                [b'\\', ..] if self.dialect.can_be_redis_7() => {
                    return Err(Error::OtherMeaning);
                }
                [b'\\', byte, ..] if !is_plain(byte) => {
                    (self.at, self.has_backslash) = (self.at + 2, true);
                    string.to_mut().push(byte);
                    string.to_mut().extend_from_slice(self.take_while(is_plain));
                }
                [b'\\', ..] => return Err(self.error("a backslash or a quotation mark after a backslash")),
                [] => return Err(self.error("the end of the string")),
                _ => {
                    self.at += 1;
                    return Ok(string);
                }
            }
        }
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
        Ok(join(parts))
    }

    fn test(&mut self) -> Result<Filter<'p>, Error> {
        if self.accept(b"(") {
            let filter = self.nested_filter(1)?;
            return if self.accept(b")") { Ok(filter) } else { Err(self.error("`)`, `&&` or `||`")) };
        }
        let left = self.operand()?;
        let relation = match () {
            () if self.accept(b"!=") => return Ok(Filter::NotEqual(left, self.operand()?)),
            () if self.accept(b"==") => Relation::Equal,
            () if self.accept(b"=~") => Relation::Matches,
            () if self.accept(b"<=") => Relation::LessOrEqual,
            () if self.accept(b">=") => Relation::GreaterOrEqual,
            () if self.accept(b"<") => Relation::Less,
            () if self.accept(b">") => Relation::Greater,
            () => return Ok(Filter::Exists(left)),
        };
        Ok(Filter::Compare(left, relation, self.operand()?))
    }

    fn operand(&mut self) -> Result<Operand<'p>, Error> {
        Ok(match self.peek() {
            b'"' | b'\'' => Operand::String(self.string()?),
            _ if self.accept(b"@") => Operand::Current(self.inner_path()?),
            _ if self.accept(b"$") => Operand::Root(self.inner_path()?),
            _ if self.accept(b"true") => Operand::Bool(true),
            _ if self.accept(b"false") => Operand::Bool(false),
            _ if self.accept(b"null") => Operand::Null,
            _ => Operand::Number(self.decimal().ok_or_else(|| self.error("`@`, `$` or a value"))?),
        })
    }

    fn inner_path(&mut self) -> Result<Steps<'p>, Error> {
        let mut steps = Steps::new();
        if is_in_name(self.peek()) || self.peek() == b'*' {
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
        let text = str::from_utf8(&self.text[start..self.at]).ok()?;
        text.parse().map(Number::Integer).or_else(|_| text.parse().map(Number::Float)).ok()
    }
}

//! Splits a query into tokens. As in Redis, punctuation that is not an operator only separates words.

use super::Dialect;
use crate::text::{characters, first_character, quoted_length, word_length, word_length_until};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'q> {
    Term(Term<'q>),
    /// A term with a `*` before it, after it, or both.
    Affix {
        term: Term<'q>,
        is_open_at_start: bool,
        is_open_at_end: bool,
    },
    /// The text between `w'` and `'`.
    Wildcard(&'q [u8]),
    /// The name after `@`.
    Field(&'q [u8]),
    Sign(u8),
    Arrow,
    End,
}

/// Each text still has its backslashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Term<'q> {
    Word(&'q [u8]),
    Number(&'q [u8]),
    Quoted(&'q [u8]),
    /// The name after `$`.
    Parameter(&'q [u8]),
}

#[derive(Clone, Copy)]
pub struct Lexer<'q> {
    text: &'q [u8],
    dialect: Dialect,
    pub token: Token<'q>,
    /// The offsets of `token`.
    pub start: usize,
    end: usize,
    /// True after `{`. In a tag, only ASCII characters end a word.
    is_in_braces: bool,
}

impl<'q> Lexer<'q> {
    pub fn new(text: &'q [u8], dialect: Dialect) -> Lexer<'q> {
        let mut lexer = Lexer { text, dialect, token: Token::End, start: 0, end: 0, is_in_braces: false };
        lexer.advance();
        lexer
    }

    pub fn token_text(&self) -> &'q [u8] {
        &self.text[self.start..self.end]
    }

    /// Moves to the next token, and returns the one before.
    pub fn advance(&mut self) -> Token<'q> {
        let mut next = self.end;
        let mut starts = characters(&self.text[next..]).map(|it| {
            next += it.len();
            next - it.len()
        });
        let found = starts.find_map(|start| Some((start, self.token_at(&self.text[start..])?)));
        let (start, (token, length)) = found.unwrap_or((self.text.len(), (Token::End, 0)));
        (self.start, self.end) = (start, start + length);
        self.is_in_braces = token == Token::Sign(b'{') || self.is_in_braces && token != Token::Sign(b'}');
        std::mem::replace(&mut self.token, token)
    }

    /// If an operator such as `>=` follows the current token, returns this operator and moves to the token after it.
    pub fn take_comparison(&mut self) -> Option<&'static str> {
        let rest = self.text[self.end..].trim_ascii_start();
        let comparison =
            ["==", "!=", "<=", ">=", "<", ">"].into_iter().find(|signs| rest.starts_with(signs.as_bytes()))?;
        self.end = self.text.len() - rest.len() + comparison.len();
        self.advance();
        Some(comparison)
    }

    /// Returns the token at the start of `text` with its length, or `None` if the first byte has no meaning.
    fn token_at(&self, text: &'q [u8]) -> Option<(Token<'q>, usize)> {
        if let ([b'w', quoted @ ..], Dialect::Second) = (text, self.dialect)
            && let Some(length) = quoted_length(quoted, b'\'')
        {
            return Some((Token::Wildcard(&quoted[1..length - 1]), 1 + length));
        }
        let stars_before = usize::from(text[0] == b'*');
        if let Some((term, length)) = self.term_at(&text[stars_before..]) {
            let (is_open_at_start, is_open_at_end) =
                (stars_before == 1, text.get(stars_before + length) == Some(&b'*'));
            let token = if is_open_at_start || is_open_at_end {
                Token::Affix { term, is_open_at_start, is_open_at_end }
            } else {
                Token::Term(term)
            };
            return Some((token, stars_before + length + usize::from(is_open_at_end)));
        }
        match text {
            [b'@', rest @ ..] if let length @ 1.. = word_length(rest) => {
                Some((Token::Field(&rest[..length]), 1 + length))
            }
            [b'=', b'>', ..] => Some((Token::Arrow, 2)),
            [sign, ..] if b"|(){}[]-~*%\":;".contains(sign) => Some((Token::Sign(*sign), 1)),
            _ => None,
        }
    }

    /// Returns the length of the word at the start of `text`. Outside of a tag, each kind of space ends it.
    fn word_length(&self, text: &[u8]) -> usize {
        let is_space = |rest: &[u8]| !self.is_in_braces && first_character(rest).is_some_and(char::is_whitespace);
        word_length_until(text, is_space)
    }

    fn term_at(&self, text: &'q [u8]) -> Option<(Term<'q>, usize)> {
        let (word, number) = (self.word_length(text), number_length(text, self.dialect));
        match *text.first()? {
            _ if number > 0 && number >= word => Some((Term::Number(&text[..number]), number)),
            _ if word > 0 => Some((Term::Word(&text[..word]), word)),
            b'$' if let length @ 1.. = word_length(&text[1..]) => {
                Some((Term::Parameter(&text[1..=length]), 1 + length))
            }
            quote @ (b'"' | b'\'') if quote == b'"' || self.dialect == Dialect::Second => {
                quoted_length(text, quote).map(|length| (Term::Quoted(&text[1..length - 1]), length))
            }
            _ => None,
        }
    }
}

/// Returns 0 if the text does not begin with a number.
fn number_length(text: &[u8], dialect: Dialect) -> usize {
    let after_digits = |start: usize| start + text.iter().skip(start).take_while(|byte| byte.is_ascii_digit()).count();
    let is_any = |at: usize, bytes: &[u8]| text.get(at).is_some_and(|byte| bytes.contains(byte));
    let start = usize::from(is_any(0, if dialect == Dialect::First { b"-" } else { b"-+" }));
    if text.get(start..start + 3).is_some_and(|word| word.eq_ignore_ascii_case(b"inf"))
        && word_length(&text[start..]) == 3
    {
        return start + 3;
    }
    let mut end = after_digits(start);
    if is_any(end, b".") && after_digits(end + 1) > end + 1 && (end > start || dialect == Dialect::Second) {
        end = after_digits(end + 1);
    }
    let exponent = end + 1 + usize::from(is_any(end + 1, b"-+"));
    match end {
        _ if end == start => 0,
        _ if is_any(end, b"eE") && after_digits(exponent) > exponent => after_digits(exponent),
        _ => end,
    }
}

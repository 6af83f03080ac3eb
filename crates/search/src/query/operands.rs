//! Parses the operands of a query.
//!
//! ```text
//! operand  word | "a phrase" | prefix* | *suffix | *infix* | w'wild*card' | %fuzzy% | $parameter | ismissing(@field)
//!          | @field:{tag | tag} | @field:[low (high] | @field:[number] | @field>=number
//!          | @field:[longitude latitude radius unit] | @field:[relation $shape]
//! ```

use std::ops::Bound;

use super::lexer::{Term, Token};
use super::parser::{Parsed, Parser};
use super::{Dialect, Kind, Node, text_fields};
use crate::definition::{FieldKind, FieldSet};
use crate::error::QueryError;
use crate::number::Number;
use crate::place::Circle;
use crate::shape::{Relation, Shape};
use crate::text::{Pattern, can_be_escaped, folded, tag_form, trim, unescape};

const FUZZY_DISTANCE_MAX: usize = 3;
/// Limit for the tags of a query. A tag needs less memory than another operand.
const TAGS_MAX: usize = 1_000_000;
/// Checking a large polygon takes milliseconds.
const SHAPES_MAX: usize = 64;
/// The time to compare a wildcard or a fuzzy word with each term grows with its length.
pub(crate) const PATTERN_BYTES_MAX: usize = 4096;

impl<'a> Parser<'a> {
    pub fn parameter(&self, name: &[u8]) -> Result<&'a [u8], QueryError> {
        self.parameters.get(name).copied().ok_or_else(|| QueryError::UnknownParameter(name.into()))
    }

    /// Returns the unescaped text of a term or of its parameter, and counts it against the limits of the query.
    fn text_of(&mut self, term: Term<'_>) -> Result<Vec<u8>, QueryError> {
        let text = match term {
            Term::Word(text) | Term::Number(text) | Term::Quoted(text) => text,
            Term::Parameter(name) => self.parameter(name)?,
        };
        self.count_operand(text.len()).map(|()| unescape(text, can_be_escaped))
    }

    /// Takes a term, and returns its text.
    pub fn take_text(&mut self, expected: &'static str) -> Result<Vec<u8>, QueryError> {
        let Token::Term(term) = self.lexer.token else { return Err(self.unexpected(expected)) };
        self.lexer.advance();
        self.text_of(term)
    }

    /// Returns the index of a field of the type `expected`, or `None` if it has NOINDEX. An unknown field or another
    /// type gives `None` in the first dialect, and an error in the second.
    pub fn find_field(&self, offset: usize, name: &[u8], expected: &'static str) -> Result<Option<usize>, QueryError> {
        let (fields, name) = (&self.definition.fields, &unescape(name, can_be_escaped)[..]);
        match self.definition.find_field(name) {
            Some(index) if fields[index].kind.name() == expected => {
                Ok(Some(index).filter(|_| fields[index].is_indexed))
            }
            _ if self.options.dialect == Dialect::First => Ok(None),
            Some(_) => Err(QueryError::WrongField { offset, name: name.into(), expected }),
            None => Err(QueryError::UnknownField { offset, name: name.into() }),
        }
    }

    /// Takes a token with `*`, or a wildcard. Returns `None` for another token.
    fn take_pattern(&mut self, form: impl Fn(&[u8]) -> Vec<u8>) -> Result<Option<Pattern>, QueryError> {
        let pattern = match self.lexer.token {
            Token::Affix { term, is_open_at_start, is_open_at_end } => {
                Pattern::affix(form(&self.text_of(term)?), is_open_at_start, is_open_at_end)
            }
            Token::Wildcard(text) => Pattern::wildcard(&self.wildcard_text(text)?, form),
            _ => return Ok(None),
        };
        self.lexer.advance();
        Ok(Some(pattern))
    }

    fn wildcard_text(&mut self, text: &[u8]) -> Result<Vec<u8>, QueryError> {
        let text = short(text.strip_prefix(b"$").map_or(Ok(text), |name| self.parameter(name))?)?.to_vec();
        self.count_operand(text.len()).map(|()| text)
    }

    // ---- text ---------------------------------------------------------------------------------------------------

    pub fn operand(&mut self) -> Parsed {
        if let Token::Affix { term, is_open_at_start, is_open_at_end } = self.lexer.token {
            let text = self.text_of(term)?;
            self.lexer.advance();
            return self.affix(&text, is_open_at_start, is_open_at_end).map(Some);
        } else if let Token::Wildcard(text) = self.lexer.token {
            let text = self.wildcard_text(text)?;
            self.lexer.advance();
            return self.wildcard(&text).map(Some);
        }
        let mut ahead = self.lexer;
        ahead.advance();
        match self.lexer.token {
            Token::Sign(b'%') => self.fuzzy_word(),
            Token::Term(Term::Quoted(text)) => self.quoted(text),
            Token::Term(Term::Word(b"ismissing")) if ahead.token == Token::Sign(b'(') => self.missing(),
            Token::Term(Term::Word(_) | Term::Number(_)) if self.options.dialect == Dialect::First => self.word_list(),
            _ => self.take_word(),
        }
    }

    fn take_word(&mut self) -> Parsed {
        let token = self.lexer.token;
        let text = self.take_text("a word, a field or a parenthesis")?;
        match token {
            Token::Term(Term::Number(_)) => Ok(Some(self.exact_word(folded(&text)))),
            _ => self.term(&text, !matches!(token, Token::Term(Term::Word(_)))),
        }
    }

    /// In the first dialect, words that follow each other bind tighter than any operator. A stop word ends them, and so
    /// does a number after the second word.
    fn word_list(&mut self) -> Parsed {
        let mut list = self.take_word()?;
        while let (Some(_), Token::Term(Term::Word(_)))
        | (Some(Node { kind: Kind::Word { .. }, .. }), Token::Term(Term::Number(_))) = (&list, self.lexer.token)
        {
            let before = self.lexer;
            let word @ Some(_) = self.take_word()? else {
                self.lexer = before;
                break;
            };
            list = self.both(list, word);
        }
        Ok(list)
    }

    fn quoted(&mut self, text: &[u8]) -> Parsed {
        let offset = self.lexer.start;
        self.lexer.advance();
        self.count_operand(0)?;
        if text.is_empty() {
            let has_option = self.fields == FieldSet::MAX
                || self.fields & text_fields(self.definition, |field, _| field.indexes_empty) != 0;
            return has_option
                .then(|| Some(self.exact_word(Vec::new())))
                .ok_or(QueryError::MissingOption { offset, option: "INDEXEMPTY" });
        }
        self.phrase(text).map(Some)
    }

    fn fuzzy_word(&mut self) -> Parsed {
        let distance = (0..FUZZY_DISTANCE_MAX).take_while(|_| self.skip(b'%')).count();
        let text = self.take_text("a word after one to three %")?;
        short(&text)?;
        (0..distance).try_for_each(|_| self.expect(b'%', "as many % as before the word"))?;
        self.patterns(&text, |word, _| Pattern::fuzzy(&word, distance)).map(Some)
    }

    // ---- other fields -------------------------------------------------------------------------------------------

    fn missing(&mut self) -> Parsed {
        self.field_count += 1;
        self.take_text("ismissing")?;
        self.expect(b'(', "a parenthesis")?;
        let (offset, Token::Field(name)) = (self.lexer.start, self.lexer.token) else {
            return Err(self.unexpected("a field"));
        };
        self.lexer.advance();
        self.expect(b')', "a closing parenthesis")?;
        match self.definition.find_field(&unescape(name, can_be_escaped)) {
            Some(field) if self.definition.fields[field].indexes_missing => Ok(Some(Kind::Missing { field }.into())),
            Some(_) => Err(QueryError::MissingOption { offset, option: "INDEXMISSING" }),
            None => Err(QueryError::UnknownField { offset, name: name.into() }),
        }
    }

    /// Parses the list after `{`. The words of one tag get one space between them.
    pub fn tags(&mut self, offset: usize, name: &[u8]) -> Result<Node, QueryError> {
        let (index, mut patterns) = (self.find_field(offset, name, "TAG")?, Vec::new());
        let field = index.map(|index| &self.definition.fields[index]);
        let options =
            field.and_then(|field| if let FieldKind::Tag(options) = &field.kind { Some(options) } else { None });
        let is_case_sensitive = options.is_some_and(|options| options.is_case_sensitive);
        let form = |tag: &[u8]| tag_form(tag, is_case_sensitive, &mut Vec::new()).to_vec();
        while patterns.is_empty() || self.skip(b'|') {
            if let Some(pattern) = self.take_pattern(form)? {
                patterns.push(pattern);
                continue;
            }
            let (operand_count, mut words) = (self.operand_count, vec![self.take_text("a tag")?]);
            while let Token::Term(_) = self.lexer.token {
                words.push(self.take_text("a word")?);
            }
            (self.operand_count, self.tag_count) = (operand_count, self.tag_count + 1);
            if self.tag_count > TAGS_MAX {
                return Err(QueryError::TooMany(TAGS_MAX, "tags"));
            }
            let tag = words.join(&b' ');
            if tag.is_empty() && field.is_some_and(|field| !field.indexes_empty) {
                return Err(QueryError::MissingOption { offset, option: "INDEXEMPTY" });
            }
            // The lexer has removed only the ASCII spaces around the tag.
            let is_trimmed = !tag.is_ascii() && options.is_some_and(|options| options.separator.is_some());
            patterns.push(Pattern::Exact(form(if is_trimmed { trim(&tag) } else { &tag })));
        }
        self.count_operand(0)?;
        self.expect(b'}', "| or }")?;
        Ok(index.map_or(Kind::Nothing, |field| Kind::Tags { field, patterns }).into())
    }

    pub fn number(&mut self) -> Result<f64, QueryError> {
        self.exact_number().map(Number::to_f64)
    }

    fn exact_number(&mut self) -> Result<Number, QueryError> {
        let is_negative = std::iter::from_fn(|| self.skip(b'-').then_some(())).count() % 2 == 1;
        let (offset, text) = (self.lexer.start, self.take_text("a number")?);
        let number = Number::parse(&text).ok_or_else(|| QueryError::InvalidValue {
            offset,
            value: text[..].into(),
            expected: "a number",
        })?;
        Ok(if is_negative { -number } else { number })
    }

    fn bound(&mut self) -> Result<(Bound<Number>, Number), QueryError> {
        let is_excluded = self.skip(b'(');
        self.exact_number()
            .map(|number| (if is_excluded { Bound::Excluded(number) } else { Bound::Included(number) }, number))
    }

    fn range(&self, offset: usize, name: &[u8], low: Bound<Number>, high: Bound<Number>) -> Result<Node, QueryError> {
        Ok(self
            .find_field(offset, name, "NUMERIC")?
            .map_or(Kind::Nothing, |field| Kind::Range { field, low, high })
            .into())
    }

    pub fn comparison(&mut self, offset: usize, name: &[u8], comparison: &str) -> Result<Node, QueryError> {
        let number = self.exact_number()?;
        let bound = if comparison.ends_with('=') { Bound::Included(number) } else { Bound::Excluded(number) };
        match comparison {
            "==" => self.range(offset, name, bound, bound),
            "!=" => Ok(Kind::Not(Box::new(self.range(offset, name, bound, bound)?)).into()),
            "<" | "<=" => self.range(offset, name, Bound::Unbounded, bound),
            _ => self.range(offset, name, bound, Bound::Unbounded),
        }
    }

    /// Parses the relation and the shape after `[`.
    pub fn shape(&mut self, offset: usize, name: &[u8], relation: Relation) -> Result<Node, QueryError> {
        self.lexer.advance();
        let (text_offset, text) = (self.lexer.start, self.take_text("a parameter with a shape")?);
        self.expect(b']', "]")?;
        let field = self.find_field(offset, name, "GEOSHAPE")?;
        let Some((field, &FieldKind::Shape(coordinates))) = field.map(|at| (at, &self.definition.fields[at].kind))
        else {
            return Ok(Kind::Nothing.into());
        };
        self.shape_count += 1;
        if self.shape_count > SHAPES_MAX {
            return Err(QueryError::TooMany(SHAPES_MAX, "shapes"));
        }
        let invalid =
            || QueryError::InvalidValue { offset: text_offset, value: text[..].into(), expected: Shape::EXPECTED };
        Ok(Kind::Shape { field, relation, shape: Shape::parse(&text, coordinates).ok_or_else(invalid)?.into() }.into())
    }

    /// Parses the numbers after `[`.
    pub fn range_or_circle(&mut self, offset: usize, name: &[u8]) -> Result<Node, QueryError> {
        let invalid =
            |value: String, expected| QueryError::InvalidValue { offset, value: value.as_bytes().into(), expected };
        let (low, first) = self.bound()?;
        if matches!(low, Bound::Included(_)) && self.skip(b']') {
            return self.range(offset, name, low, low);
        }
        let (high, second) = self.bound()?;
        if self.skip(b']') {
            let is_valid = first <= second;
            return if is_valid {
                self.range(offset, name, low, high)
            } else {
                Err(invalid(format!("{first} {second}"), "the lower bound first"))
            };
        }
        let (first, second) = (first.to_f64(), second.to_f64());
        let (radius, unit) = (self.number()?, self.take_text("the unit of the radius")?);
        self.expect(b']', "]")?;
        let unit_m = match &unit.to_ascii_lowercase()[..] {
            b"m" => 1.0,
            b"km" => 1000.0,
            b"ft" => 0.3048,
            b"mi" => 1609.34,
            _ => return Err(invalid(String::from_utf8_lossy(&unit).into_owned(), "the unit m, km, ft or mi")),
        };
        if first.abs() > 180.0 || second.abs() > 90.0 || radius <= 0.0 {
            return Err(invalid(format!("{first} {second} {radius}"), "a longitude, a latitude and a radius above 0"));
        }
        let circle = Circle { longitude: first, latitude: second, radius_m: radius * unit_m };
        Ok(self.find_field(offset, name, "GEO")?.map_or(Kind::Nothing, |field| Kind::Circle { field, circle }).into())
    }
}

fn short(pattern: &[u8]) -> Result<&[u8], QueryError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        Err(QueryError::TooMany(PATTERN_BYTES_MAX, "bytes in a wildcard or a fuzzy word"))
    } else {
        Ok(pattern)
    }
}

//! Parses an expression. The operators, from the lowest to the highest precedence:
//!
//! ```text
//! ||    &&    !    == != < <= > >=    + -    * / %    ^    - before an operand
//! operand  number | "text" | 'text' | NULL | @property | function(expression, ...) | (expression)
//! ```

use std::cmp::Ordering::{Equal, Greater, Less};

use super::functions::Function;
use super::{Expression, Operator, Scalar, Term};
use crate::error::ExpressionError as Error;
use crate::number::Number;
use crate::stack::descend;
use crate::text::{can_be_escaped, quoted_length, unescape, word_length};

const BYTES_MAX: usize = 1 << 20;
const DEPTH_MAX: usize = 1024;
const MATCHED_TERMS_DEFAULT: usize = 100;
const PROPERTIES_MAX: usize = 1024;

/// The binary operators, from the lowest precedence. Within a level, `<=` must come before its prefix `<`.
const LEVELS: [&[(&str, Operator)]; 5] = [
    &[("||", Operator::Or)],
    &[("&&", Operator::And)],
    &[
        ("==", Operator::Is(Equal)),
        ("!=", Operator::IsNot(Equal)),
        ("<=", Operator::IsNot(Greater)),
        (">=", Operator::IsNot(Less)),
        ("<", Operator::Is(Less)),
        (">", Operator::Is(Greater)),
    ],
    &[("+", Operator::Add), ("-", Operator::Subtract)],
    &[("*", Operator::Multiply), ("/", Operator::Divide), ("%", Operator::Remainder)],
];

const COMPARISON_LEVEL: usize = 2;

struct Parser<'t> {
    text_bytes: usize,
    /// The text that is not parsed yet, without leading white space.
    rest: &'t [u8],
    depth: usize,
    properties: Vec<Vec<u8>>,
}

impl Expression {
    pub fn parse(text: &[u8]) -> Result<Expression, Error> {
        if text.len() > BYTES_MAX {
            return Err(Error::TooMany(BYTES_MAX, "bytes"));
        }
        let mut parser =
            Parser { text_bytes: text.len(), rest: text.trim_ascii_start(), depth: 0, properties: Vec::new() };
        let root = parser.chain(0)?;
        if parser.rest.is_empty() {
            Ok(Expression { text: text.to_vec(), root, properties: parser.properties })
        } else {
            Err(parser.unexpected("an operator"))
        }
    }
}

impl<'t> Parser<'t> {
    fn unexpected(&self, expected: &'static str) -> Error {
        Error::Syntax { offset: self.text_bytes - self.rest.len(), expected }
    }

    fn take(&mut self, length: usize) -> &'t [u8] {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest.trim_ascii_start();
        taken
    }

    fn skip(&mut self, signs: &str) -> bool {
        self.rest.starts_with(signs.as_bytes()) && !self.take(signs.len()).is_empty()
    }

    fn nested(&mut self, parse: impl FnOnce(&mut Self) -> Result<Term, Error>) -> Result<Term, Error> {
        self.depth += 1;
        let term =
            if self.depth > DEPTH_MAX { Err(Error::TooMany(DEPTH_MAX, "levels")) } else { descend(|| parse(self)) };
        self.depth -= 1;
        term
    }

    fn chain(&mut self, level: usize) -> Result<Term, Error> {
        let Some(operators) = LEVELS.get(level) else { return self.nested(Parser::power) };
        let (first, mut rest) = (self.chain(level + 1)?, Vec::new());
        while let Some((_, operator)) = operators.iter().find(|(signs, _)| self.skip(signs)) {
            rest.push((*operator, self.nested(|parser| parser.chain(level + 1))?));
        }
        // `(a || b) || c` is one chain. So the parentheses that libraries add for each filter need no deeper tree.
        let logic = |rest: &[(Operator, Term)]| Some(rest[0].0).filter(|it| matches!(it, Operator::Or | Operator::And));
        Ok(match first {
            _ if rest.is_empty() => first,
            Term::Chain(start, mut earlier) if logic(&earlier) == logic(&rest) => {
                earlier.append(&mut rest);
                Term::Chain(start, earlier)
            }
            _ => Term::Chain(Box::new(first), rest),
        })
    }

    fn power(&mut self) -> Result<Term, Error> {
        let base = self.operand()?;
        Ok(if self.skip("^") {
            Term::Chain(Box::new(base), vec![(Operator::Power, self.nested(Parser::power)?)])
        } else {
            base
        })
    }

    fn operand(&mut self) -> Result<Term, Error> {
        match *self.rest.first().ok_or_else(|| self.unexpected("a value"))? {
            b'!' => {
                self.take(1);
                Ok(Term::Not(Box::new(self.chain(COMPARISON_LEVEL)?)))
            }
            sign @ (b'-' | b'+') => {
                self.take(1);
                let factor = Term::Literal(Scalar::from(if sign == b'-' { -1.0 } else { 1.0 }));
                Ok(Term::Chain(Box::new(self.nested(Parser::operand)?), vec![(Operator::Multiply, factor)]))
            }
            b'(' => {
                self.take(1);
                let inner = self.chain(0)?;
                if self.skip(")") { Ok(inner) } else { Err(self.unexpected("a closing parenthesis")) }
            }
            quote @ (b'"' | b'\'') => {
                let length = quoted_length(self.rest, quote).ok_or_else(|| self.unexpected("a closing quote"))?;
                Ok(Term::Literal(unescape(&self.take(length)[1..length - 1], can_be_escaped).into()))
            }
            b'@' if let length @ 1.. = word_length(&self.rest[1..]) => {
                let name = unescape(&self.take(1 + length)[1..], can_be_escaped);
                self.property(name)
            }
            b'0'..=b'9' | b'.' => self.number(),
            _ => self.name(),
        }
    }

    fn property(&mut self, name: Vec<u8>) -> Result<Term, Error> {
        let index = self.properties.iter().position(|known| *known == name).unwrap_or(self.properties.len());
        if index == PROPERTIES_MAX {
            return Err(Error::TooMany(PROPERTIES_MAX, "properties"));
        } else if index == self.properties.len() {
            self.properties.push(name);
        }
        Ok(Term::Property(index))
    }

    fn number(&mut self) -> Result<Term, Error> {
        let is_part = |at: &usize| match self.rest[*at] {
            b'-' | b'+' => matches!(self.rest[*at - 1], b'e' | b'E'),
            byte => byte.is_ascii_digit() || b".eE".contains(&byte),
        };
        let length = (0..self.rest.len()).take_while(is_part).count();
        let number = Number::parse(&self.rest[..length]).ok_or_else(|| self.unexpected("a number"))?;
        self.take(length);
        Ok(Term::Literal(Scalar::Number(number.as_calculated())))
    }

    fn name(&mut self) -> Result<Term, Error> {
        let name = match word_length(self.rest) {
            0 => return Err(self.unexpected("a value")),
            length => self.take(length),
        };
        if !self.skip("(") {
            return match name {
                b"NULL" => Ok(Term::Literal(Scalar::Null)),
                b"inf" => Ok(Term::Literal(f64::INFINITY.into())),
                _ => Err(Error::UnknownSymbol(name.into())),
            };
        }
        let mut arguments = Vec::new();
        while !self.skip(")") {
            if !arguments.is_empty() && !self.skip(",") {
                return Err(self.unexpected("a comma or a closing parenthesis"));
            }
            arguments.push(self.chain(0)?);
        }
        let wrong_count = Error::ArgumentCount(name.into(), arguments.len());
        match &name.to_ascii_lowercase()[..] {
            b"exists" => {
                <[Term; 1]>::try_from(arguments).map(|[inner]| Term::Exists(Box::new(inner))).or(Err(wrong_count))
            }
            b"case" => arguments.try_into().map(Term::Case).or(Err(wrong_count)),
            b"matched_terms" => {
                let count = match arguments[..] {
                    [] => MATCHED_TERMS_DEFAULT,
                    [Term::Literal(Scalar::Number(count))] => count.to_f64() as usize,
                    _ => return Err(Error::InvalidArgument("matched_terms")),
                };
                Ok(Term::First(Box::new(self.property(super::MATCHED_TERMS.to_vec())?), count))
            }
            name => match Function::find(name) {
                Some(function) if function.takes(arguments.len()) => Ok(Term::Call(function, arguments)),
                Some(_) => Err(wrong_count),
                None => Err(Error::UnknownFunction(name.into())),
            },
        }
    }
}

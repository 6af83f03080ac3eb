//! Parses the parts of a query that compare vectors.
//!
//! ```text
//! query    expression=>[KNN count @field $vector option value ... AS name]=>{$option: value; ...}
//! operand  @field:[VECTOR_RANGE radius $vector]=>{$option: value; ...}
//! ```

use std::sync::Arc;

use cairn_vector::{EF_MAX, Probe};

use super::lexer::{Term, Token};
use super::parser::Parser;
use super::{Kind, Node};
use crate::definition::FieldKind;
use crate::error::QueryError;
use crate::number::{parse_count, parse_number};

const CLAUSES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Wanted {
    /// Number of nearest documents to return, among the matches of the rest of the query.
    Nearest(usize),
    /// The documents up to this distance.
    Within(f64),
}

#[derive(Clone, Debug)]
pub(crate) struct VectorClause {
    pub field: usize,
    pub probe: Arc<Probe>,
    pub wanted: Wanted,
    pub ef: usize,
    pub epsilon: f64,
    /// True if the search must not use the graph.
    pub is_exact: bool,
    /// The name of the distance in the reply.
    pub name: Option<Vec<u8>>,
}

impl Parser<'_> {
    /// Returns true if the next tokens are `=>[`.
    pub fn is_at_nearest(&self) -> bool {
        let mut ahead = self.lexer;
        ahead.advance() == Token::Arrow && ahead.token == Token::Sign(b'[')
    }

    pub fn is_at_word(&self, word: &str) -> bool {
        matches!(self.lexer.token, Token::Term(Term::Word(text)) if text.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Parses a KNN clause. The current token is its `=>`.
    pub fn nearest(&mut self) -> Result<(), QueryError> {
        self.lexer.advance();
        self.expect(b'[', "[")?;
        if !self.is_at_word("KNN") {
            return Err(self.unexpected("KNN"));
        }
        self.lexer.advance();
        let (count_offset, count) = (self.lexer.start, self.take_text("the number of results")?);
        let invalid =
            || QueryError::InvalidValue { offset: count_offset, value: count[..].into(), expected: "a count" };
        let wanted = Wanted::Nearest(parse_count(&count).ok_or_else(invalid)?);
        let (offset, Token::Field(name)) = (self.lexer.start, self.lexer.token) else {
            return Err(self.unexpected("a field"));
        };
        self.lexer.advance();
        let clause = self.add_clause(offset, name, wanted)?;
        let field_name = &self.definition.fields[self.clauses[clause].field].name;
        self.clauses[clause].name = Some([b"__", &field_name[..], b"_score"].concat());
        while !self.skip(b']') {
            let (option, offset) = (self.take_text("an option or ]")?, self.lexer.start);
            let value = self.take_text("the value of the option")?;
            self.set_vector_option(clause, &option, (offset, &value))?;
        }
        if self.lexer.token == Token::Arrow {
            self.attributes(Some(Kind::Vector(clause).into()))?;
        }
        Ok(())
    }

    /// Parses a range. The current token is VECTOR_RANGE.
    pub fn vector_range(&mut self, offset: usize, name: &[u8]) -> Result<Node, QueryError> {
        self.lexer.advance();
        let (radius_offset, radius) = (self.lexer.start, self.number()?);
        if radius < 0.0 {
            let value = radius.to_string().as_bytes().into();
            return Err(QueryError::InvalidValue { offset: radius_offset, value, expected: "a radius of at least 0" });
        }
        let clause = self.add_clause(offset, name, Wanted::Within(radius))?;
        self.expect(b']', "]").map(|()| Kind::Vector(clause).into())
    }

    /// Takes the parameter with the vector, and returns the number of the new clause.
    fn add_clause(&mut self, offset: usize, name: &[u8], wanted: Wanted) -> Result<usize, QueryError> {
        let Token::Term(Term::Parameter(parameter)) = self.lexer.token else {
            return Err(self.unexpected("a parameter with a vector"));
        };
        self.lexer.advance();
        let (vector, field) = (self.parameter(parameter)?, self.find_field(offset, name, "VECTOR")?);
        let Some((field, FieldKind::Vector(options))) = field.map(|at| (at, &self.definition.fields[at].kind)) else {
            return Err(QueryError::WrongField { offset, name: name.into(), expected: "VECTOR" });
        };
        if self.clauses.len() == CLAUSES_MAX {
            return Err(QueryError::TooMany(CLAUSES_MAX, "vectors"));
        }
        let (settings, ef, epsilon) = (options.settings(), options.ef_runtime, options.epsilon);
        let wrong_size = QueryError::VectorSize { found: vector.len(), expected: settings.vector_bytes() };
        let probe = Arc::new(Probe::new(settings, vector).ok_or(wrong_size)?);
        self.clauses.push(VectorClause { field, probe, wanted, ef, epsilon, is_exact: false, name: None });
        Ok(self.clauses.len() - 1)
    }

    /// Accepts each option for each kind of clause and field, also if it has no effect there.
    pub fn set_vector_option(
        &mut self,
        clause: usize,
        option: &[u8],
        (offset, value): (usize, &[u8]),
    ) -> Result<(), QueryError> {
        let invalid = |value: &[u8], expected| QueryError::InvalidValue { offset, value: value.into(), expected };
        let positive = || parse_number(value).filter(|it| *it > 0.0).ok_or_else(|| invalid(value, "a number above 0"));
        let is_taken = self.definition.find_field(value).is_some()
            || (0..clause).any(|other| self.clauses[other].name.as_deref() == Some(value));
        let clause = &mut self.clauses[clause];
        match &option.to_ascii_uppercase()[..] {
            b"AS" | b"YIELD_DISTANCE_AS" if is_taken => {
                return Err(invalid(value, "a name that no field or distance has"));
            }
            b"AS" | b"YIELD_DISTANCE_AS" => clause.name = Some(value.to_vec()),
            b"EF_RUNTIME" | b"SEARCH_WINDOW_SIZE" => {
                let ef = parse_count(value).filter(|ef| (1..=EF_MAX).contains(ef));
                clause.ef = ef.ok_or_else(|| invalid(value, "an integer from 1 to 1000000"))?;
            }
            b"EPSILON" => clause.epsilon = positive()?,
            b"HYBRID_POLICY" => match &value.to_ascii_uppercase()[..] {
                b"ADHOC_BF" | b"ADHOC" => clause.is_exact = true,
                b"BATCHES" => clause.is_exact = false,
                _ => return Err(invalid(value, "ADHOC_BF or BATCHES")),
            },
            b"BATCH_SIZE" | b"SHARD_K_RATIO" | b"SEARCH_BUFFER_CAPACITY" => _ = positive()?,
            b"USE_SEARCH_HISTORY" => {}
            _ => return Err(invalid(option, "an option such as EF_RUNTIME, EPSILON or YIELD_DISTANCE_AS")),
        }
        Ok(())
    }
}

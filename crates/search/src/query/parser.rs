//! Parses the operators of a query. `operands.rs` parses the rest.
//!
//! ```text
//! query    * | expression
//! expression  expression expression | expression "|" expression | -expression | ~expression | (expression)
//!          | @field|field:expression | expression=>{$name:value; ...} | operand
//! ```
//! The dialects differ in how tightly these operators bind. A stop word has no node, and operators ignore it.

use std::collections::BTreeMap;

use super::lexer::{Lexer, Term, Token};
use super::{AndForm, Closeness, Dialect, Kind, Node, QueryOptions, VectorClause, text_fields};
use crate::definition::{Definition, FieldKind, FieldSet};
use crate::error::QueryError;
use crate::number::parse_number;
use crate::shape::Relation;
use crate::stack::descend;
use crate::text::{Stemmer, StopWords};

/// Limit for operators inside each other. A chain such as `((a | b) | c) | d` is one level.
const DEPTH_MAX: usize = 1024;
const TOO_DEEP: QueryError = QueryError::TooMany(DEPTH_MAX, "levels of operators");
const OPERANDS_MAX: usize = 250_000;
/// Limit for the texts of all operands. A query can use a large parameter many times.
const BYTES_MAX: usize = 64 << 20;

pub(super) type Parsed = Result<Option<Node>, QueryError>;

/// Precedence, from the lowest to the highest. The right side of an operator extends over tokens with a higher one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Binding {
    Lowest,
    Tilde,
    Quote,
    Minus,
    Operand,
    Or,
    Field,
    And,
    TightOr,
    Prefix,
    TightOperand,
    Arrow,
}

pub(super) struct Parser<'a> {
    pub lexer: Lexer<'a>,
    pub definition: &'a Definition,
    pub options: &'a QueryOptions<'a>,
    pub parameters: BTreeMap<&'a [u8], &'a [u8]>,
    pub stemmer: Stemmer,
    pub stop_words: StopWords<'a>,
    /// The text fields in which words count at this place of the query.
    pub fields: FieldSet,
    /// The text fields with PHONETIC.
    pub sound_fields: FieldSet,
    depth: usize,
    pub operand_count: usize,
    pub tag_count: usize,
    operand_bytes: usize,
    /// How many fields the query has named so far.
    pub field_count: usize,
    pub shape_count: usize,
    pub clauses: Vec<VectorClause>,
}

pub(super) fn parse(
    text: &[u8],
    definition: &Definition,
    options: &QueryOptions<'_>,
) -> Result<(Option<Node>, Vec<VectorClause>), QueryError> {
    let named = text_fields(definition, |field, _| options.text_fields.contains(&&field.name[..]));
    let mut parser = Parser {
        lexer: Lexer::new(text, options.dialect),
        definition,
        options,
        parameters: options.parameters.iter().map(|[name, value]| (*name, *value)).collect(),
        stemmer: Stemmer::new(options.language.unwrap_or(definition.language)),
        stop_words: StopWords::of(definition),
        fields: if named == 0 || !definition.tells_fields_apart { FieldSet::MAX } else { named },
        sound_fields: text_fields(definition, |_, options| options.has_sounds),
        depth: 0,
        operand_count: 0,
        tag_count: 0,
        operand_bytes: 0,
        field_count: 0,
        shape_count: 0,
        clauses: Vec::new(),
    };
    let root = if parser.lexer.token == Token::End { None } else { parser.whole()? };
    if parser.is_at_nearest() && options.dialect == Dialect::First {
        return Err(parser.unexpected("DIALECT 2 for KNN"));
    } else if parser.is_at_nearest() {
        parser.nearest()?;
    }
    if parser.lexer.token == Token::End {
        Ok((root, parser.clauses))
    } else {
        Err(parser.unexpected("a word or an operator"))
    }
}

impl Parser<'_> {
    pub fn unexpected(&self, expected: &'static str) -> QueryError {
        QueryError::Syntax { offset: self.lexer.start, near: self.lexer.token_text().into(), expected }
    }

    pub fn skip(&mut self, sign: u8) -> bool {
        self.lexer.token == Token::Sign(sign) && self.lexer.advance() != Token::End
    }

    pub fn expect(&mut self, sign: u8, expected: &'static str) -> Result<(), QueryError> {
        if self.skip(sign) { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    pub fn count_operand(&mut self, bytes: usize) -> Result<(), QueryError> {
        (self.operand_count, self.operand_bytes) = (self.operand_count + 1, self.operand_bytes + bytes);
        if self.operand_count > OPERANDS_MAX {
            return Err(QueryError::TooMany(OPERANDS_MAX, "words and filters"));
        }
        if self.operand_bytes > BYTES_MAX { Err(QueryError::TooMany(BYTES_MAX, "bytes of words")) } else { Ok(()) }
    }

    /// Returns the first binding for the first dialect, and otherwise the second.
    fn by_dialect(&self, first: Binding, second: Binding) -> Binding {
        if self.options.dialect == Dialect::First { first } else { second }
    }

    /// Returns how tightly the next token binds to the expression before it.
    fn next_binding(&self) -> Binding {
        match self.lexer.token {
            Token::Arrow if self.is_at_nearest() => Binding::Lowest,
            Token::Arrow => Binding::Arrow,
            Token::Sign(b'|') => self.by_dialect(Binding::TightOr, Binding::Or),
            Token::Sign(b'~') => self.by_dialect(Binding::Tilde, Binding::And),
            Token::Term(Term::Quoted(_)) => self.by_dialect(Binding::Quote, Binding::And),
            Token::Sign(b'-') => self.by_dialect(Binding::Minus, Binding::And),
            Token::Field(_) => self.by_dialect(Binding::Operand, Binding::Field),
            Token::Sign(b'(') | Token::Term(Term::Word(_)) => self.by_dialect(Binding::Operand, Binding::And),
            // As in Redis, `@title:phone 15` looks for both in the title.
            Token::Sign(b'%')
            | Token::Term(Term::Number(_) | Term::Parameter(_))
            | Token::Affix { .. }
            | Token::Wildcard(_) => self.by_dialect(Binding::Operand, Binding::TightOperand),
            Token::Sign(_) | Token::End => Binding::Lowest,
        }
    }

    /// Parses a query without its KNN clause.
    fn whole(&mut self) -> Parsed {
        if self.skip(b'*') {
            self.count_operand(0).map(|()| Some(Kind::All.into()))
        } else {
            self.expression(Binding::Lowest)
        }
    }

    fn expression(&mut self, outer: Binding) -> Parsed {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        let node = descend(|| self.chain(outer));
        self.depth -= 1;
        node
    }

    /// Parses the parentheses at the start of an expression in a loop, because libraries add a pair for each filter.
    fn chain(&mut self, outer: Binding) -> Parsed {
        let (fields_before, mut open_count) = (self.field_count, 0_usize);
        while self.skip(b'(') {
            open_count += 1;
        }
        let is_all = open_count > 0 && self.lexer.token == Token::Sign(b'*');
        let mut left = if is_all { self.whole()? } else { self.prefixed()? };
        for closed_count in 0..open_count {
            if closed_count > 0 || !is_all {
                left = self.operators(left, Binding::Lowest, fields_before)?;
            }
            self.expect(b')', "a closing parenthesis")?;
        }
        self.operators(left, outer, fields_before)
    }

    /// Parses the operators after `left` that bind tighter than `outer`. `fields_before` is `field_count` before `left`.
    fn operators(&mut self, mut left: Option<Node>, outer: Binding, fields_before: usize) -> Parsed {
        let mut has_or = false;
        while self.next_binding() > outer {
            left = match self.next_binding() {
                Binding::Arrow => self.attributes(left)?,
                binding @ (Binding::Or | Binding::TightOr) => {
                    self.lexer.advance();
                    // As in Redis, the filter in `a|b|c @n:[1 2]` applies to all three words. In `a|b @n:[1 2]`, it
                    // applies only to `b`.
                    let is_text = self.field_count == fields_before && !matches!(self.lexer.token, Token::Field(_));
                    let ends_at_field = std::mem::replace(&mut has_or, true) && is_text;
                    either(left, self.expression(if ends_at_field { binding.max(Binding::Field) } else { binding })?)
                }
                _ => {
                    let right = self.expression(self.by_dialect(Binding::And, Binding::TightOperand))?;
                    self.both(left, right)
                }
            };
            if left.as_ref().is_some_and(|node| node.height > DEPTH_MAX) {
                return Err(TOO_DEEP);
            }
        }
        Ok(left)
    }

    fn prefixed(&mut self) -> Parsed {
        if self.skip(b'-') {
            let negate = |child: Node| match child.kind {
                Kind::Not(inner) if child.weight == 1.0 => *inner,
                _ => Kind::Not(Box::new(child)).into(),
            };
            Ok(self.expression(self.by_dialect(Binding::Minus, Binding::Prefix))?.map(negate))
        } else if self.skip(b'~') {
            let child = self.expression(self.by_dialect(Binding::Tilde, Binding::Prefix))?;
            Ok(child.map(|child| Kind::Optional(Box::new(child)).into()))
        } else if let Token::Field(name) = self.lexer.token {
            self.field(name)
        } else {
            self.operand()
        }
    }

    /// Parses an expression that begins with the name of a field.
    fn field(&mut self, name: &[u8]) -> Parsed {
        self.field_count += 1;
        let (offset, mut names) = (self.lexer.start, vec![name]);
        if let Some(comparison) = self.lexer.take_comparison() {
            return self.comparison(offset, name, comparison).map(Some);
        }
        self.lexer.advance();
        while self.skip(b'|') {
            let Token::Term(Term::Word(name)) = self.lexer.token else {
                return Err(self.unexpected("the name of a field"));
            };
            self.count_operand(name.len())?;
            names.push(name);
            self.lexer.advance();
        }
        if !self.skip(b':') {
            return Err(QueryError::Syntax {
                offset,
                near: [b"@", name].concat()[..].into(),
                expected: "a colon after the field",
            });
        }
        if names.len() == 1 && self.skip(b'{') {
            return self.tags(offset, name).map(Some);
        } else if names.len() == 1 && self.skip(b'[') {
            return match self.lexer.token {
                Token::Term(Term::Word(word)) if let Some(relation) = Relation::parse(word) => {
                    self.shape(offset, name, relation)
                }
                _ if self.is_at_word("VECTOR_RANGE") => self.vector_range(offset, name),
                _ => self.range_or_circle(offset, name),
            }
            .map(Some);
        }
        let mut fields = 0;
        for name in names {
            let index = self.find_field(offset, name, "TEXT")?;
            if let Some(FieldKind::Text(options)) = index.map(|index| &self.definition.fields[index].kind) {
                fields |= if self.definition.tells_fields_apart { 1 << options.bit } else { FieldSet::MAX };
            }
        }
        let outer = self.fields;
        self.fields &= fields;
        let mut inner = self.expression(self.by_dialect(Binding::And, Binding::Prefix))?;
        self.fields = outer;
        if let Some(Node { kind: Kind::And { form: form @ AndForm::Open, .. }, .. }) = &mut inner {
            *form = AndForm::Sealed;
        }
        Ok(inner)
    }

    /// Returns the AND of both sides. If `left` is an [`AndForm::Open`], `right` becomes its last child. The grouping
    /// matters for the slop.
    pub fn both(&self, left: Option<Node>, right: Option<Node>) -> Option<Node> {
        let (mut left, right) = match (left, right) {
            (Some(left), Some(right)) => (left, right),
            (left, right) => return left.or(right),
        };
        if let Kind::And { children, form: AndForm::Open, .. } = &mut left.kind {
            left.height = left.height.max(right.height + 1);
            children.push(right);
            return Some(left);
        }
        let closeness = Closeness { slop: self.options.slop, is_in_order: self.options.is_in_order, is_chain: false };
        Some(Kind::And { children: vec![left, right], closeness, form: AndForm::Open }.into())
    }

    /// Parses `=>{$name:value; ...}`, and applies it to `node`.
    pub fn attributes(&mut self, node: Option<Node>) -> Parsed {
        let (has_node, mut node) = (node.is_some(), node.unwrap_or(Kind::Nothing.into()));
        self.lexer.advance();
        self.expect(b'{', "{ and attributes")?;
        while !self.skip(b'}') {
            let Token::Term(Term::Parameter(name)) = self.lexer.token else {
                return Err(self.unexpected("an attribute such as $weight"));
            };
            self.lexer.advance();
            self.expect(b':', "a colon after the attribute")?;
            let (offset, value) = (self.lexer.start, self.take_text("the value of the attribute")?);
            let invalid = |value: &[u8], expected| QueryError::InvalidValue { offset, value: value.into(), expected };
            let is_true = || match &value.to_ascii_lowercase()[..] {
                b"true" | b"1" => Ok(true),
                b"false" | b"0" => Ok(false),
                _ => Err(invalid(&value, "true or false")),
            };
            let (mut ignored, clause) =
                (Closeness::default(), if let Kind::Vector(clause) = node.kind { Some(clause) } else { None });
            let closeness = match &mut node.kind {
                Kind::And { closeness, form: AndForm::Open | AndForm::Sealed, .. } => closeness,
                _ => &mut ignored,
            };
            match &name.to_ascii_lowercase()[..] {
                b"weight" => {
                    let weight = parse_number(&value).filter(|weight| (0.0..f64::INFINITY).contains(weight));
                    node.weight = weight.ok_or_else(|| invalid(&value, "a weight of at least 0"))?;
                }
                b"slop" => {
                    let slop = parse_number(&value).filter(|slop| slop.fract() == 0.0 && *slop >= -1.0);
                    let slop = slop.ok_or_else(|| invalid(&value, "a number of words"))?;
                    closeness.slop = if slop < 0.0 { self.options.slop } else { Some(slop as u32) };
                }
                b"inorder" => closeness.is_in_order = is_true()? || self.options.is_in_order,
                b"phonetic" if !is_true()? => node.kind.remove_sounds(),
                b"phonetic" if self.sound_fields == 0 => {
                    return Err(QueryError::MissingOption { offset, option: "PHONETIC" });
                }
                b"phonetic" => {}
                _ if let Some(clause) = clause => self.set_vector_option(clause, name, (offset, &value))?,
                _ => return Err(invalid(name, "the attribute $weight, $slop, $inorder or $phonetic")),
            }
            if self.lexer.token != Token::Sign(b'}') {
                self.expect(b';', "a semicolon or }")?;
            }
        }
        if let Kind::And { form: form @ AndForm::Open, .. } = &mut node.kind {
            *form = AndForm::Sealed;
        }
        Ok(has_node.then_some(node))
    }
}

fn either(left: Option<Node>, right: Option<Node>) -> Option<Node> {
    match (left, right) {
        (Some(Node { kind: Kind::Or(mut children), weight: 1.0, height }), Some(right)) => {
            let height = height.max(right.height + 1);
            children.push(right);
            Some(Node { kind: Kind::Or(children), weight: 1.0, height })
        }
        (Some(left), Some(right)) => Some(Kind::Or(vec![left, right]).into()),
        (left, right) => left.or(right),
    }
}

//! A parsed query. Its parameters are replaced by their values, and its names of fields by their numbers.

mod explain;
mod lexer;
mod operands;
mod parser;

use std::ops::Bound;
use std::sync::Arc;

pub(crate) use self::operands::PATTERN_BYTES_MAX;
use crate::definition::{Definition, FieldKind, FieldSet, Synonyms};
use crate::error::QueryError;
use crate::place::Circle;
use crate::shape::{Relation, Shape};
use crate::text::{Language, Pattern};

/// The grammar of a query. The dialects 2 to 4 of Redis have the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// `|` binds tighter than AND, and `-`, `~` and `@field:` apply to several words. An unknown field has no values.
    #[default]
    First,
    Second,
}

/// The kinds of related words that a word of a query also matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expander {
    #[default]
    All,
    Stems,
    Synonyms,
    Sounds,
}

/// The options of FT.SEARCH that change the meaning of its query.
#[derive(Clone, Copy, Default)]
pub struct QueryOptions<'a> {
    pub dialect: Dialect,
    /// Names and values.
    pub parameters: &'a [[&'a [u8]; 2]],
    /// `None` stands for the language of the index.
    pub language: Option<Language>,
    /// VERBATIM: words stand only for themselves.
    pub is_verbatim: bool,
    pub expander: Expander,
    /// NOSTOPWORDS.
    pub keeps_stop_words: bool,
    /// SLOP and INORDER. They apply to each AND, except phrases.
    pub slop: Option<u32>,
    pub is_in_order: bool,
    /// INFIELDS: the names of the text fields to search. If none of them is a text field, all are searched.
    pub text_fields: &'a [&'a [u8]],
    pub synonyms: Option<&'a Synonyms>,
}

impl QueryOptions<'_> {
    fn expands(&self, expander: Expander) -> bool {
        !self.is_verbatim && [Expander::All, expander].contains(&self.expander)
    }
}

/// A parsed query. It is valid only for the definition with which it was parsed.
#[derive(Clone, Debug)]
pub struct Query {
    pub(crate) root: Node,
    /// PAYLOAD, for [`Scorer::Hamming`](crate::Scorer::Hamming).
    pub payload: Vec<u8>,
    /// True if each [`Match`](crate::Match) needs the terms that it has, for the function `matched_terms`.
    pub lists_terms: bool,
}

impl Query {
    pub fn parse(text: &[u8], definition: &Definition, options: &QueryOptions<'_>) -> Result<Query, QueryError> {
        Ok(Query::of(parser::parse(text, definition, options)?.unwrap_or(Kind::Nothing.into())))
    }

    /// Returns a query for the documents that match all `queries`.
    pub fn all_of(queries: Vec<Query>) -> Query {
        let mut children: Vec<Node> = queries.into_iter().map(|query| query.root).collect();
        let root = match children.len() {
            1 => children.remove(0),
            _ => Kind::And { children, closeness: Closeness::default(), form: AndForm::Sealed }.into(),
        };
        Query::of(root)
    }

    fn of(root: Node) -> Query {
        Query { root, payload: Vec::new(), lists_terms: false }
    }

    /// Returns the whole words of the query, in their order.
    pub fn words(&self) -> Vec<Word> {
        let mut words = Vec::new();
        self.root.visit(&mut |kind| {
            if let Kind::Word { word, fields, .. } = kind {
                words.push(Word { text: word.clone(), fields: *fields });
            }
            true
        });
        words
    }
}

/// A word of a query, in lower case.
#[derive(Clone, Debug)]
pub struct Word {
    pub text: Vec<u8>,
    pub(crate) fields: FieldSet,
}

impl Word {
    /// Returns true if at most `distance` characters must be inserted, removed or replaced to get `other`.
    pub fn is_near(&self, other: &[u8], distance: usize) -> bool {
        Pattern::fuzzy(&self.text, distance).matches(other, &crate::meter::Meter::new(&|| false)) == Ok(true)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub kind: Kind,
    /// A factor for the score.
    pub weight: f64,
}

impl Node {
    /// Visits this node. If `visit` returns true, goes on with its children.
    pub fn visit<'n>(&'n self, visit: &mut impl FnMut(&'n Kind) -> bool) {
        let children = match &self.kind {
            Kind::And { children, .. } | Kind::Or(children) => &children[..],
            Kind::Not(child) | Kind::Optional(child) => std::slice::from_ref(&**child),
            _ => &[],
        };
        if visit(&self.kind) {
            children.iter().for_each(|child| child.visit(visit));
        }
    }
}

impl Kind {
    /// Removes the sounds of all words.
    fn remove_sounds(&mut self) {
        match self {
            Kind::Word { sound, .. } => *sound = None,
            Kind::And { children, .. } | Kind::Or(children) => {
                children.iter_mut().for_each(|it| it.kind.remove_sounds())
            }
            Kind::Not(child) | Kind::Optional(child) => child.kind.remove_sounds(),
            _ => {}
        }
    }
}

impl From<Kind> for Node {
    fn from(kind: Kind) -> Node {
        Node { kind, weight: 1.0 }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    All,
    Nothing,
    /// A word in these fields. `stems` are further terms that match in `stem_fields`.
    Word {
        word: Vec<u8>,
        fields: FieldSet,
        stems: Vec<Vec<u8>>,
        stem_fields: FieldSet,
        /// Another term for `fields`, if one of them has PHONETIC.
        sound: Option<Vec<u8>>,
    },
    /// Any word of a pattern.
    Words {
        pattern: Pattern,
        fields: FieldSet,
    },
    /// Any tag of the patterns. `field` is an index into the fields of the definition.
    Tags {
        field: usize,
        patterns: Vec<Pattern>,
    },
    Range {
        field: usize,
        low: Bound<f64>,
        high: Bound<f64>,
    },
    Circle {
        field: usize,
        circle: Circle,
    },
    Shape {
        field: usize,
        relation: Relation,
        shape: Arc<Shape>,
    },
    Missing {
        field: usize,
    },
    And {
        children: Vec<Node>,
        closeness: Closeness,
        form: AndForm,
    },
    Or(Vec<Node>),
    Not(Box<Node>),
    /// Matches each document. The child adds to the score, and its words count for the slop.
    Optional(Box<Node>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AndForm {
    /// A following operand becomes a further child.
    Open,
    /// This AND has attributes or a field. So the next operand does not join it, and starts a new AND.
    Sealed,
    /// A phrase in quotes. It is like `Sealed`, but `$slop` and `$inorder` do not change it.
    Phrase,
}

/// Limits for the distance and the order of the words of an AND.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Closeness {
    /// The number of other words that can be between them. `None` means no limit.
    pub slop: Option<u32>,
    pub is_in_order: bool,
}

impl Closeness {
    pub const PHRASE: Closeness = Closeness { slop: Some(0), is_in_order: true };
}

/// Returns the text fields whose options pass a test.
fn text_fields(definition: &Definition, is_wanted: impl Fn(&crate::Field, &crate::TextOptions) -> bool) -> FieldSet {
    definition.fields.iter().fold(0, |set, field| match &field.kind {
        FieldKind::Text(options) if is_wanted(field, options) => set | 1 << options.bit,
        _ => set,
    })
}

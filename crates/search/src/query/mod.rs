//! A parsed query. Its parameters are replaced by their values, and its names of fields by their numbers.

mod explain;
mod lexer;
mod operands;
mod parser;
mod vector;
mod words;

use std::ops::Bound;
use std::sync::Arc;

pub(crate) use self::operands::PATTERN_BYTES_MAX;
pub(crate) use self::vector::{VectorClause, Wanted};
use crate::definition::{Definition, FieldKind, FieldSet, Synonyms};
use crate::error::QueryError;
use crate::number::Number;
use crate::place::Circle;
use crate::shape::{Relation, Shape};
use crate::text::{Language, Pattern, STEM_MARK};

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

/// Limits for the patterns of a query. By default, there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PatternLimits {
    /// A shorter prefix, suffix or infix matches nothing.
    pub affix_bytes_min: usize,
    /// Maximum number of words or tags that a pattern matches. The first ones in byte order are used.
    pub terms_max: Option<usize>,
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
    pub pattern_limits: PatternLimits,
}

impl QueryOptions<'_> {
    fn expands(&self, expander: Expander) -> bool {
        !self.is_verbatim && [Expander::All, expander].contains(&self.expander)
    }
}

/// A parsed query. It is valid only for the definition with which it was parsed.
#[derive(Clone, Debug)]
pub struct Query {
    /// With a KNN clause, this is its filter.
    pub(crate) root: Node,
    /// The ranges of vectors, and then the KNN clause.
    pub(crate) clauses: Vec<VectorClause>,
    /// For each clause, its documents. [`Snapshot::find_vectors`](crate::Snapshot::find_vectors) gives them. A missing
    /// list is empty.
    pub lists: Vec<DocumentList>,
    /// PAYLOAD, for [`Scorer::Hamming`](crate::Scorer::Hamming).
    pub payload: Vec<u8>,
    /// True if each [`Match`](crate::Match) needs the terms that it has, for the function `matched_terms`.
    pub lists_terms: bool,
    pub(crate) pattern_limits: PatternLimits,
}

impl Query {
    pub fn parse(text: &[u8], definition: &Definition, options: &QueryOptions<'_>) -> Result<Query, QueryError> {
        let (root, clauses) = parser::parse(text, definition, options)?;
        Ok(Query { clauses, pattern_limits: options.pattern_limits, ..Query::of(root.unwrap_or(Kind::Nothing.into())) })
    }

    /// Returns a query for the documents that match all `queries`. Only the first one may compare vectors, and
    /// its limits apply to all.
    pub fn all_of(mut queries: Vec<Query>) -> Result<Query, QueryError> {
        if queries[1..].iter().any(Query::has_vectors) {
            return Err(QueryError::TooMany(0, "vectors in a filter"));
        }
        let (clauses, pattern_limits) = (std::mem::take(&mut queries[0].clauses), queries[0].pattern_limits);
        let mut children: Vec<Node> = queries.into_iter().map(|query| query.root).collect();
        let root = match children.len() {
            1 => children.remove(0),
            _ => Kind::And { children, closeness: Closeness::default(), form: AndForm::Sealed }.into(),
        };
        Ok(Query { clauses, pattern_limits, ..Query::of(root) })
    }

    /// Returns a query for the documents of some lists.
    pub(crate) fn any_of(lists: Vec<DocumentList>) -> Query {
        let root = Kind::Or((0..lists.len()).map(|list| Kind::Vector(list).into()).collect());
        Query { lists, ..Query::of(root.into()) }
    }

    fn of(root: Node) -> Query {
        Query {
            root,
            clauses: Vec::new(),
            lists: Vec::new(),
            payload: Vec::new(),
            lists_terms: false,
            pattern_limits: PatternLimits::default(),
        }
    }

    /// Gives each tag the score 0, as FT.HYBRID does in Redis. An optional tag keeps its score.
    pub fn remove_scores_of_tags(&mut self) {
        self.root.remove_scores_of_tags();
    }

    /// Returns true if each search must compare a pattern with many words or tags.
    pub fn has_patterns(&self) -> bool {
        let mut found = false;
        self.root.visit(&mut |kind| {
            found |= match kind {
                Kind::Words { .. } => true,
                Kind::Tags { patterns, .. } => patterns.iter().any(|pattern| !matches!(pattern, Pattern::Exact(_))),
                _ => false,
            };
            !found
        });
        found
    }

    pub fn has_vectors(&self) -> bool {
        !self.clauses.is_empty()
    }

    /// Returns the number of the KNN clause, and how many documents it asks for.
    pub fn nearest(&self) -> Option<(usize, usize)> {
        let Wanted::Nearest(count) = self.clauses.last()?.wanted else { return None };
        Some((self.clauses.len() - 1, count))
    }

    /// Returns the clauses whose distances have names, by their numbers.
    pub fn distance_names(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.clauses.iter().enumerate().filter_map(|(number, clause)| Some((number, clause.name.as_deref()?)))
    }

    /// Returns the distance of a document in the list of a clause.
    pub fn distance(&self, list: usize, id: u64) -> Option<f64> {
        self.lists.get(list)?.value(id)
    }

    /// Returns the whole words of the query, in their order.
    pub fn words(&self) -> Vec<Word> {
        let mut words = Vec::new();
        self.root.visit(&mut |kind| {
            if let Kind::Word { word, fields, .. } = kind
                && word.first() != Some(&STEM_MARK)
            {
                words.push(Word { text: word.clone(), fields: *fields });
            }
            true
        });
        words
    }
}

/// Documents with a number for each, such as their distance from a vector.
#[derive(Clone, Debug)]
pub struct DocumentList {
    /// The id, the slot and the number of each document, in the order of the ids.
    pub(crate) values: Vec<(u64, u16, f64)>,
}

impl DocumentList {
    pub(crate) fn value(&self, id: u64) -> Option<f64> {
        self.values.binary_search_by_key(&id, |(id, ..)| *id).ok().map(|at| self.values[at].2)
    }
}

/// A folded word of a query.
#[derive(Clone, Debug)]
pub struct Word {
    pub text: Vec<u8>,
    pub(crate) fields: FieldSet,
}

impl Word {
    /// Returns a query that searches the fields of this word for `word`, which must be folded.
    pub fn query_for(&self, word: &[u8]) -> Query {
        let (word, fields) = (word.to_vec(), self.fields);
        Query::of(Kind::Word { word, fields, stems: Vec::new(), stem_fields: 0, sound: None }.into())
    }

    /// Returns a test for folded words. It is true if at most `distance` characters must be inserted, removed or replaced.
    pub fn nearness_test(&self, distance: usize) -> impl Fn(&[u8]) -> bool + use<> {
        let pattern = Pattern::fuzzy(&self.text, distance);
        move |other| pattern.matches(other, &crate::meter::Meter::new(&|| false)) == Ok(true)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub kind: Kind,
    /// A factor for the score.
    pub weight: f64,
    /// The number of levels below this node.
    height: usize,
}

impl Node {
    fn remove_scores_of_tags(&mut self) {
        match &mut self.kind {
            Kind::Tags { .. } => self.weight = 0.0,
            Kind::And { children, .. } | Kind::Or(children) => {
                children.iter_mut().for_each(Node::remove_scores_of_tags)
            }
            Kind::Optional(child) if !matches!(child.kind, Kind::Tags { .. }) => child.remove_scores_of_tags(),
            _ => {}
        }
    }

    /// Visits this node. If `visit` returns true, goes on with its children.
    pub fn visit<'n>(&'n self, visit: &mut impl FnMut(&'n Kind) -> bool) {
        if visit(&self.kind) {
            self.kind.children().iter().for_each(|child| child.visit(visit));
        }
    }
}

impl Kind {
    fn children(&self) -> &[Node] {
        match self {
            Kind::And { children, .. } | Kind::Or(children) => children,
            Kind::Not(child) | Kind::Optional(child) => std::slice::from_ref(&**child),
            _ => &[],
        }
    }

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
        let height = kind.children().iter().map(|child| child.height + 1).max().unwrap_or(0);
        Node { kind, weight: 1.0, height }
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
        low: Bound<Number>,
        high: Bound<Number>,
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
    /// The documents of one of [`Query::lists`].
    Vector(usize),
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
    /// True if each term is at the position of the term before it, or at the next one.
    pub is_chain: bool,
}

impl Closeness {
    pub const PHRASE: Closeness = Closeness { slop: Some(0), is_in_order: true, is_chain: false };
    /// For the parts of Chinese words. A part has the position of the word in which it begins.
    pub const CHAIN: Closeness = Closeness { is_chain: true, ..Closeness::PHRASE };
}

/// Returns the text fields whose options pass a test.
fn text_fields(definition: &Definition, is_wanted: impl Fn(&crate::Field, &crate::TextOptions) -> bool) -> FieldSet {
    definition.fields.iter().fold(0, |set, field| match &field.kind {
        FieldKind::Text(options) if is_wanted(field, options) => set | 1 << options.bit,
        _ => set,
    })
}

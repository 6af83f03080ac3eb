//! Paths: the JSONPath of Redis 8.8, and the older dot paths. `parse.rs` has the grammar.

mod other_dialects;
mod parse;
mod pattern;
mod select;

use std::borrow::Cow;

use smallvec::SmallVec;

pub(crate) use self::select::from_end;
use crate::{Number, Value, View};

/// The position of a value in its document: the index of an item on each level.
pub type Location = SmallVec<[u32; 6]>;

pub struct Path<'p> {
    text: &'p [u8],
    steps: Steps<'p>,
    is_legacy: bool,
    /// True if a name or a literal has a backslash.
    has_backslash: bool,
}

type Steps<'p> = SmallVec<[Step<'p>; 4]>;

enum Step<'p> {
    Name(Cow<'p, [u8]>),
    /// A negative index counts from the end.
    Index(i64),
    /// Several names, or several indexes.
    Union(Vec<Step<'p>>),
    Slice {
        start: i64,
        end: i64,
        stride: usize,
    },
    All,
    /// The value and all values inside it.
    Descendants,
    Filter(Box<Filter<'p>>),
}

enum Filter<'p> {
    Or(Vec<Filter<'p>>),
    And(Vec<Filter<'p>>),
    Exists(Operand<'p>),
    /// True if any value on the left and any value on the right have this relation.
    Compare(Operand<'p>, Relation, Operand<'p>),
    NotEqual(Operand<'p>, Operand<'p>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// The right side is a regular expression.
    Matches,
}

enum Operand<'p> {
    Null,
    Bool(bool),
    Number(Number),
    /// Owned if the literal has a backslash or a quotation mark.
    String(Cow<'p, [u8]>),
    /// A path from `@`.
    Current(Steps<'p>),
    /// A path from `$`.
    Root(Steps<'p>),
}

impl<'p> Operand<'p> {
    fn path(&self) -> Option<&[Step<'p>]> {
        if let Operand::Current(steps) | Operand::Root(steps) = self { Some(steps) } else { None }
    }

    fn literal(&self) -> Option<View<'_>> {
        match self {
            Operand::Null => Some(View::Null),
            Operand::Bool(flag) => Some(View::Bool(*flag)),
            Operand::Number(number) => Some(View::Number(*number)),
            Operand::String(string) => Some(View::String(string)),
            Operand::Current(_) | Operand::Root(_) => None,
        }
    }
}

/// Returns true if the steps can select at most one value.
#[inline]
fn is_static(steps: &[Step<'_>]) -> bool {
    steps.iter().all(|step| matches!(step, Step::Name(_) | Step::Index(_)))
}

fn is_only_element(steps: &[Step<'_>], root: Value<'_>) -> bool {
    let parent = steps.split_last().and_then(|(_, before)| select::locate(before, root));
    parent.and_then(|(value, _)| value.as_array()).is_some_and(|array| array.len() == 1)
}

impl Path<'_> {
    /// Returns true if the text is a dot path. Commands then reply with one value instead of all.
    pub fn is_legacy_text(text: &[u8]) -> bool {
        !matches!(text, b"$" | [b'$', b'.' | b'[', ..])
    }

    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.steps.is_empty()
    }

    pub fn is_static(&self) -> bool {
        is_static(&self.steps)
    }

    /// Returns true if the path is static and has no backslash. Each release of RedisJSON finds the same value for it.
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.is_static() && !self.has_backslash
    }

    #[inline]
    pub fn ends_with_index(&self) -> bool {
        matches!(self.steps.last(), Some(Step::Index(_)))
    }

    /// Returns the longest plain prefix of this path, as a JSONPath, and the value that it selects. The prefix
    /// never ends at the only element of an array. Redis 8.8 crashes if that element is a number and gets another type.
    pub fn plain_prefix<'d>(&self, root: Value<'d>) -> Option<(Vec<u8>, Value<'d>)> {
        let (mut text, ends) = self.plain_text();
        let count = (1..=ends.len()).rfind(|count| !is_only_element(&self.steps[..*count], root)).unwrap_or(0);
        text.truncate(ends[..count].last().map_or(1, |end| *end));
        Some((text, select::locate(&self.steps[..count], root)?.0))
    }

    /// Returns true if the last step selects from an array with one element. The path must be static.
    pub fn ends_at_only_element(&self, root: Value<'_>) -> bool {
        is_only_element(&self.steps, root)
    }

    /// Returns true if a filter has a regular expression. Ignores filters inside other filters.
    pub fn has_pattern(&self) -> bool {
        fn is_in(filter: &Filter<'_>) -> bool {
            match filter {
                Filter::Or(parts) | Filter::And(parts) => parts.iter().any(is_in),
                Filter::Compare(_, relation, _) => *relation == Relation::Matches,
                Filter::Exists(_) | Filter::NotEqual(..) => false,
            }
        }
        self.steps.iter().any(|step| matches!(step, Step::Filter(filter) if is_in(filter)))
    }

    /// Returns the name of the member that the last step selects.
    pub(crate) fn last_name(&self) -> Option<&[u8]> {
        if let Step::Name(name) = self.steps.last()? { Some(name) } else { None }
    }
}

//! Paths: the JSONPath of Redis 8.8, and the older dot paths. `parse.rs` has the grammar.

mod list;
mod other_dialects;
mod parse;
mod pattern;
mod select;

use std::borrow::Cow;
use std::cell::Cell;

use smallvec::SmallVec;

use self::list::List;
pub(crate) use self::select::from_end;
use crate::{Number, Rules, Value, View};

/// The position of a value in its document: the index of an item on each level.
pub type Location = SmallVec<[u32; 6]>;

pub struct Path<'p> {
    /// The text in the grammar of Redis. It is owned if the given text needed a translation.
    text: Cow<'p, [u8]>,
    steps: Steps<'p>,
    is_legacy: bool,
    /// True if a string in `text` has a backslash, or begins with a space that counts.
    has_odd_string: bool,
    rules: Rules,
    /// True if `text` has another meaning in Redis, or if a use of this path has had another result than in Redis.
    differs_from_redis: Cell<bool>,
    /// The number of comparisons that the filters make for each value, as an estimate.
    test_count: usize,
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
    /// Stands for many `==` with `||` between them.
    OneOf(List<'p>),
    /// Stands for many `!=` with `&&` between them.
    NoneOf(List<'p>),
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

    /// Returns true if the path is static and has no odd string. Each release of RedisJSON finds the same value for it.
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.is_static() && !self.has_odd_string
    }

    /// Returns a text that has had the same results by the rules of Redis, in all uses of this path so far. Without
    /// such a text, the log and the replicas need the result of a write instead of its command.
    #[inline]
    pub fn portable_text(&self) -> Option<&[u8]> {
        (!self.differs_from_redis.get()).then_some(&self.text)
    }

    /// Returns true if the [portable text](Path::portable_text) is not the given text.
    #[inline]
    pub fn is_translated(&self) -> bool {
        matches!(self.text, Cow::Owned(_))
    }

    /// Call this where Redis has a wrong result. Returns true if the caller must give the right one instead.
    #[cold]
    pub(crate) fn corrects_redis(&self) -> bool {
        let corrects = self.rules == Rules::Corrected;
        self.differs_from_redis.set(corrects);
        corrects
    }

    /// Returns about how many comparisons the filters make for each value.
    pub fn test_count(&self) -> usize {
        self.test_count
    }

    #[inline]
    pub fn ends_with_index(&self) -> bool {
        matches!(self.steps.last(), Some(Step::Index(_)))
    }

    /// Returns the longest plain prefix of this path, as a JSONPath, and the value that it selects. The prefix
    /// never ends at the only element of an array. Redis 8.8 crashes if that element is a number and gets another type.
    pub fn plain_prefix<'d>(&self, root: Value<'d>) -> Option<(Vec<u8>, Value<'d>)> {
        let (mut text, ends) = self.plain_text();
        let count = (1..=ends.len()).rfind(|count| !self.is_only_element(&self.steps[..*count], root)).unwrap_or(0);
        text.truncate(ends[..count].last().map_or(1, |end| *end));
        Some((text, self.locate(&self.steps[..count], root)?.0))
    }

    /// Returns true if the last step selects from an array with one element. The path must be static.
    pub fn ends_at_only_element(&self, root: Value<'_>) -> bool {
        self.is_only_element(&self.steps, root)
    }

    fn is_only_element(&self, steps: &[Step<'_>], root: Value<'_>) -> bool {
        let parent = steps.split_last().and_then(|(_, before)| self.locate(before, root));
        parent.and_then(|(value, _)| value.as_array()).is_some_and(|array| array.len() == 1)
    }

    /// Returns true if a filter has a regular expression. Ignores filters inside other filters.
    pub fn has_pattern(&self) -> bool {
        fn is_in(filter: &Filter<'_>) -> bool {
            match filter {
                Filter::Or(parts) | Filter::And(parts) => parts.iter().any(is_in),
                Filter::Compare(_, relation, _) => *relation == Relation::Matches,
                Filter::Exists(_) | Filter::NotEqual(..) | Filter::OneOf(_) | Filter::NoneOf(_) => false,
            }
        }
        self.steps.iter().any(|step| matches!(step, Step::Filter(filter) if is_in(filter)))
    }

    /// Returns the name of the member that the last step selects.
    pub(crate) fn last_name(&self) -> Option<&[u8]> {
        if let Step::Name(name) = self.steps.last()? { Some(name) } else { None }
    }
}

//! The set of values that a variable can have. The empty set stands for nil and booleans: `redis.call` rejects them,
//! and they can be neither called nor indexed.

use super::bytecode::FunctionId;

/// Bits of [`Value::kinds`].
pub type Kinds = u16;

/// Any value that the analysis does not follow. It can be a table, or a closure that has escaped.
pub const UNKNOWN: Kinds = 1 << 0;
/// A value that cannot change, such as a string or a number.
pub const IMMUTABLE: Kinds = 1 << 1;
/// An element of KEYS.
pub const KEY: Kinds = 1 << 2;
/// The table with the declared keys.
pub const KEYS: Kinds = 1 << 3;
/// The table `redis`.
pub const REDIS: Kinds = 1 << 4;
/// `redis.call` or `redis.pcall`.
pub const REDIS_CALL: Kinds = 1 << 5;
pub const REGISTER_FUNCTION: Kinds = 1 << 6;
/// The table `table`, `cjson` or `cmsgpack`.
pub const LIBRARY: Kinds = 1 << 7;
/// A built-in function that does not change, store or return its arguments.
pub const READER: Kinds = 1 << 8;
/// `pairs` or `ipairs`.
pub const PAIRS: Kinds = 1 << 9;
/// `next`, or the iterator that `ipairs` returns.
pub const NEXT: Kinds = 1 << 10;
/// A built-in function that returns elements of its first argument and adds none: `unpack` or `table.remove`.
pub const UNPACK: Kinds = 1 << 11;
pub const PCALL: Kinds = 1 << 12;
/// A table that only one register refers to. [`Value::closure`] is its field `callback`.
pub const NEW_TABLE: Kinds = 1 << 13;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Value<'b> {
    pub kinds: Kinds,
    pub literal: Option<Literal<'b>>,
    pub closure: Option<FunctionId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Literal<'b> {
    Text(&'b [u8]),
    Integer(i32),
}

impl<'b> Value<'b> {
    pub fn of(kinds: Kinds) -> Value<'b> {
        Value { kinds, ..Value::default() }
    }

    /// Returns true if the value can have one of these kinds.
    pub fn may_be(self, kinds: Kinds) -> bool {
        self.kinds & kinds != 0
    }

    /// Returns true if the value can only have these kinds.
    pub fn is_only(self, kinds: Kinds) -> bool {
        self == Value::of(self.kinds & kinds)
    }

    /// Returns the literal if it is the only possible value.
    pub fn as_literal(self) -> Option<Literal<'b>> {
        self.literal.filter(|_| self.kinds == 0 && self.closure.is_none())
    }

    pub fn as_text(self) -> Option<&'b [u8]> {
        match self.as_literal()? {
            Literal::Text(text) => Some(text),
            Literal::Integer(_) => None,
        }
    }

    /// Returns the union of two sets. A set holds at most one closure, and a set with `UNKNOWN` holds no closure. Calls
    /// `escape` with each closure that the union leaves out.
    pub fn union(self, other: Value<'b>, escape: impl FnMut(FunctionId)) -> Value<'b> {
        let mut kinds = self.kinds | other.kinds;
        if self.literal.zip(other.literal).is_some_and(|(one, other)| one != other) {
            kinds |= IMMUTABLE;
        }
        if self.closure.zip(other.closure).is_some_and(|(one, other)| one != other) {
            kinds |= UNKNOWN;
        }
        if kinds & UNKNOWN != 0 {
            self.closure.into_iter().chain(other.closure).for_each(escape);
        }
        Value {
            kinds,
            literal: self.literal.or(other.literal).filter(|_| kinds & IMMUTABLE == 0),
            closure: self.closure.or(other.closure).filter(|_| kinds & UNKNOWN == 0),
        }
    }
}

/// Arguments or results: the values in `fixed`, followed by any number of values in `rest`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Values<'b> {
    pub fixed: Vec<Value<'b>>,
    pub rest: Option<Value<'b>>,
}

impl<'b> Values<'b> {
    pub fn exactly(fixed: &[Value<'b>]) -> Values<'b> {
        Values { fixed: fixed.to_vec(), rest: None }
    }

    pub fn repeated(value: Value<'b>) -> Values<'b> {
        Values { fixed: Vec::new(), rest: Some(value) }
    }

    pub fn get(&self, index: usize) -> Value<'b> {
        self.fixed.get(index).copied().or(self.rest).unwrap_or_default()
    }

    /// Iterates over the values from `index` on.
    pub fn starting_at(&self, index: usize) -> impl Iterator<Item = Value<'b>> {
        self.fixed.iter().skip(index).copied().chain(self.rest)
    }
}

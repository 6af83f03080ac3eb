//! Reads values, whether they are packed or large.

use crate::packed::{self, ARRAY, ESCAPED_STRING, FALSE, HEADER_BYTES, INTEGER, LARGE, NULL, OBJECT, STRING, TRUE};
use crate::tree::{Chunk, Tree};
use crate::{Large, Number};

/// A borrowed value.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    /// Exactly the bytes of a packed value, as this crate has written them.
    Packed(&'a [u8]),
    Large(&'a Large),
}

/// The type and content of a value.
#[derive(Clone, Copy)]
pub enum View<'a> {
    Null,
    Bool(bool),
    Number(Number),
    /// Valid UTF-8.
    String(&'a [u8]),
    Array(Container<'a>),
    Object(Container<'a>),
}

impl<'a> Value<'a> {
    pub(crate) const EMPTY_ARRAY: Value<'static> = Value::Packed(&[ARRAY, 0, 0, 0, 0]);
    pub(crate) const EMPTY_OBJECT: Value<'static> = Value::Packed(&[OBJECT, 0, 0, 0, 0]);

    #[inline(always)]
    pub fn view(self) -> View<'a> {
        match self {
            Value::Packed(bytes) => match bytes[0] {
                ..INTEGER | STRING | ESCAPED_STRING => View::String(packed::string(bytes)),
                ARRAY => View::Array(Container(Items::Packed(bytes))),
                OBJECT => View::Object(Container(Items::Packed(bytes))),
                NULL => View::Null,
                tag @ (FALSE | TRUE) => View::Bool(tag == TRUE),
                _ => View::Number(packed::number(bytes)),
            },
            Value::Large(large) => large.view(),
        }
    }

    #[inline(always)]
    pub fn as_array(self) -> Option<Container<'a>> {
        self.as_container().filter(|container| !container.is_object())
    }

    #[inline(always)]
    pub fn as_object(self) -> Option<Container<'a>> {
        self.as_container().filter(|container| container.is_object())
    }

    #[inline(always)]
    pub fn as_container(self) -> Option<Container<'a>> {
        match self {
            Value::Packed(bytes) => (bytes[0] >= ARRAY).then_some(Container(Items::Packed(bytes))),
            Value::Large(large) => large.tree().map(Container::of_tree),
        }
    }

    pub fn as_string(self) -> Option<&'a [u8]> {
        if let View::String(string) = self.view() { Some(string) } else { None }
    }

    pub fn as_number(self) -> Option<Number> {
        if let View::Number(number) = self.view() { Some(number) } else { None }
    }

    /// Returns the memory of the value in bytes, in constant time.
    #[inline]
    pub fn memory_bytes(self) -> usize {
        match self {
            Value::Packed(bytes) => bytes.len(),
            Value::Large(large) => large.memory_bytes(),
        }
    }

    /// Returns true if more than `depth` arrays and objects are inside each other. Reads only the large values.
    pub fn is_deeper_than(self, depth: usize) -> bool {
        let has_room = self.memory_bytes() > depth * HEADER_BYTES;
        let container = has_room.then(|| self.as_container()).flatten();
        container.is_some_and(|it| depth == 0 || it.values().any(|value| value.is_deeper_than(depth - 1)))
    }

    /// Returns true if the value, as a member of a merge patch, would remove a member.
    pub(crate) fn removes_member(self) -> bool {
        match self.view() {
            View::Null => true,
            View::Object(object) => object.values().any(Value::removes_member),
            View::Bool(_) | View::Number(_) | View::String(_) | View::Array(_) => false,
        }
    }

    /// Returns true if both values have the same content. An integer differs from each float. The order of members does
    /// not matter.
    pub fn equals(self, other: Value<'_>) -> bool {
        match (self.view(), other.view()) {
            (View::Null, View::Null) => true,
            (View::Bool(one), View::Bool(other)) => one == other,
            (View::Number(one), View::Number(other)) => one == other,
            (View::String(one), View::String(other)) => one == other,
            (View::Array(one), View::Array(other)) => {
                one.len() == other.len() && one.values().zip(other.values()).all(|(one, other)| one.equals(other))
            }
            (View::Object(one), View::Object(other)) => {
                let is_in_other =
                    |(name, value): (_, Value<'_>)| other.find(name).is_some_and(|(_, found)| value.equals(found));
                one.len() == other.len() && one.members().all(is_in_other)
            }
            _ => false,
        }
    }
}

/// An array or an object. Its *items* are its elements or members.
#[derive(Clone, Copy)]
pub struct Container<'a>(Items<'a>);

#[derive(Clone, Copy)]
enum Items<'a> {
    Packed(&'a [u8]),
    Tree(&'a Tree),
}

impl<'a> Container<'a> {
    pub(crate) fn of_tree(tree: &'a Tree) -> Container<'a> {
        Container(Items::Tree(tree))
    }

    #[inline(always)]
    pub fn is_object(self) -> bool {
        match self.0 {
            Items::Packed(bytes) => bytes[0] == OBJECT,
            Items::Tree(tree) => tree.is_object(),
        }
    }

    #[inline]
    pub fn len(self) -> usize {
        match self.0 {
            Items::Packed(bytes) => packed::count(bytes),
            Items::Tree(tree) => tree.len(),
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the sequence from the item `index` on. In an object, each item is a name and a value.
    #[inline]
    pub(crate) fn sequence_from(self, index: usize) -> Sequence<'a> {
        let (mut sequence, skipped) = match self.0 {
            Items::Packed(bytes) => (Sequence::new(&bytes[HEADER_BYTES..], &[], &[]), index),
            Items::Tree(tree) => tree.sequence_near(index),
        };
        for _ in 0..skipped << u8::from(self.is_object()) {
            sequence.next();
        }
        sequence
    }

    /// Iterates over the elements, or over the values of the members, from the item `index` on.
    #[inline]
    pub fn values_from(self, index: usize) -> impl Iterator<Item = Value<'a>> {
        let (mut sequence, is_object) = (self.sequence_from(index), self.is_object());
        std::iter::from_fn(move || {
            if is_object {
                sequence.next();
            }
            sequence.next()
        })
    }

    #[inline]
    pub fn values(self) -> impl Iterator<Item = Value<'a>> {
        self.values_from(0)
    }

    pub fn get(self, index: usize) -> Option<Value<'a>> {
        if index < self.len() { self.values_from(index).next() } else { None }
    }

    /// Iterates over the names and values of an object.
    pub fn members(self) -> impl Iterator<Item = (&'a [u8], Value<'a>)> {
        let mut sequence = self.sequence_from(0);
        std::iter::from_fn(move || sequence.next_member())
    }

    /// Returns the index and the value of a member of an object.
    #[inline]
    pub fn find(self, name: &[u8]) -> Option<(usize, Value<'a>)> {
        match self.0 {
            Items::Packed(bytes) => find_packed(&bytes[HEADER_BYTES..], name),
            Items::Tree(tree) => tree.find(name),
        }
    }
}

/// Like [`Container::find`], in the bytes of packed members.
#[inline]
pub(crate) fn find_packed<'a>(mut members: &'a [u8], name: &[u8]) -> Option<(usize, Value<'a>)> {
    let mut index = 0;
    while !members.is_empty() {
        let (found, rest) = members.split_at(packed::length(members));
        let (value, rest) = rest.split_at(packed::length(rest));
        let found = packed::string(found);
        // Most names differ in their length or in their last byte.
        if found.len() == name.len() && found.last() == name.last() && found == name {
            return Some((index, Value::Packed(value)));
        }
        (members, index) = (rest, index + 1);
    }
    None
}

/// Iterator over values that follow each other.
pub(crate) struct Sequence<'a> {
    bytes: &'a [u8],
    /// The values for the tags [`LARGE`] in `bytes`.
    large: &'a [Large],
    later_chunks: &'a [Chunk],
}

impl<'a> Sequence<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8], large: &'a [Large], later_chunks: &'a [Chunk]) -> Sequence<'a> {
        Sequence { bytes, large, later_chunks }
    }

    /// Returns the next two values, which must be a name and its value.
    #[inline]
    pub fn next_member(&mut self) -> Option<(&'a [u8], Value<'a>)> {
        Some((self.next()?.as_string().expect("a name is a string"), self.next()?))
    }
}

impl<'a> Iterator for Sequence<'a> {
    type Item = Value<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Value<'a>> {
        if self.bytes.is_empty() {
            let values = &self.later_chunks.split_off_first()?.values;
            (self.bytes, self.large) = (&values.bytes, &values.large);
        }
        let value;
        (value, self.bytes) = self.bytes.split_at(packed::length(self.bytes));
        Some(if value[0] == LARGE { Value::Large(self.large.split_off_first()?) } else { Value::Packed(value) })
    }
}

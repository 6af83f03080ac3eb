//! The values of expressions.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::Hasher;

use crate::number::Number;
use crate::text::composed;

#[derive(Clone, Debug, PartialEq)]
pub enum Scalar<'a> {
    Null,
    Number(Number),
    Text(Cow<'a, [u8]>),
    List(Vec<Scalar<'a>>),
}

impl From<bool> for Scalar<'_> {
    fn from(flag: bool) -> Self {
        f64::from(flag).into()
    }
}

impl From<f64> for Scalar<'_> {
    #[inline]
    fn from(float: f64) -> Self {
        Scalar::Number(float.into())
    }
}

impl From<Vec<u8>> for Scalar<'_> {
    fn from(text: Vec<u8>) -> Self {
        Scalar::Text(text.into())
    }
}

impl Scalar<'_> {
    pub fn is_true(&self) -> bool {
        match self {
            Scalar::Null => false,
            Scalar::Number(number) => number.to_f64() != 0.0,
            Scalar::Text(text) => !text.is_empty(),
            Scalar::List(items) => !items.is_empty(),
        }
    }

    pub(crate) fn to_f64(&self) -> Option<f64> {
        self.to_number().map(Number::to_f64)
    }

    pub fn to_number(&self) -> Option<Number> {
        match self {
            Scalar::Number(number) => Some(*number),
            Scalar::Text(text) => Number::parse(text),
            Scalar::Null | Scalar::List(_) => None,
        }
    }

    /// Returns an empty text for null and for a list.
    pub fn to_text(&self) -> Cow<'_, [u8]> {
        match self {
            Scalar::Number(number) => number.to_string().into_bytes().into(),
            Scalar::Text(text) => text[..].into(),
            Scalar::Null | Scalar::List(_) => Cow::default(),
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        match self {
            Scalar::Null | Scalar::Number(_) => 0,
            Scalar::Text(text) => text.len(),
            Scalar::List(items) => items.iter().map(Scalar::text_bytes).sum(),
        }
    }

    /// Returns the memory of an owned copy, without the value itself.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Scalar::List(items) => size_of_val(&items[..]) + items.iter().map(Scalar::heap_bytes).sum::<usize>(),
            _ => self.text_bytes(),
        }
    }

    pub fn into_owned(self) -> Scalar<'static> {
        match self {
            Scalar::Null => Scalar::Null,
            Scalar::Number(number) => Scalar::Number(number),
            Scalar::Text(text) => text.into_owned().into(),
            Scalar::List(items) => Scalar::List(items.into_iter().map(Scalar::into_owned).collect()),
        }
    }

    /// The order for sorting and grouping: null, numbers, NaN, texts, lists.
    #[inline]
    pub fn total_order(&self, other: &Scalar<'_>) -> Ordering {
        let rank = |value: &Scalar<'_>| match value {
            Scalar::Null => 0,
            Scalar::Number(number) => 1 + u8::from(number.to_f64().is_nan()),
            Scalar::Text(_) => 3,
            Scalar::List(_) => 4,
        };
        match (self, other) {
            (Scalar::Number(one), Scalar::Number(other)) if let Some(order) = one.partial_cmp(other) => order,
            (Scalar::Text(one), Scalar::Text(other)) => one.cmp(other),
            (Scalar::List(one), Scalar::List(other)) => Scalar::total_order_of_lists(one, other),
            _ => rank(self).cmp(&rank(other)),
        }
    }

    pub(crate) fn total_order_of_lists(one: &[Scalar<'_>], other: &[Scalar<'_>]) -> Ordering {
        let mut orders = one.iter().zip(other).map(|(one, other)| one.total_order(other));
        orders.find(|order| order.is_ne()).unwrap_or(one.len().cmp(&other.len()))
    }

    /// Values that are equal in [`Scalar::total_order`] have the same hash.
    #[inline]
    pub(crate) fn hash(&self, hasher: &mut impl Hasher) {
        match self {
            // Adding 0 turns -0 into 0.
            Scalar::Number(number) if !number.to_f64().is_nan() => {
                hasher.write_u64((number.to_f64() + 0.0).to_bits() ^ (number.parts().1 as u64).rotate_left(32))
            }
            Scalar::Null | Scalar::Number(_) => hasher.write_u8(0),
            Scalar::Text(text) => hasher.write(text),
            Scalar::List(items) => items.iter().for_each(|item| item.hash(hasher)),
        }
    }

    /// Returns a copy that shares the texts.
    pub(crate) fn borrowed(&self) -> Scalar<'_> {
        match self {
            Scalar::Null => Scalar::Null,
            Scalar::Number(number) => Scalar::Number(*number),
            Scalar::Text(text) => Scalar::Text(text[..].into()),
            Scalar::List(items) => Scalar::List(items.iter().map(Scalar::borrowed).collect()),
        }
    }

    /// Compares two values, or returns `None` if they have no order. Null is below all other values. A text that is
    /// compared with a number is converted to a number.
    pub(super) fn compare(&self, other: &Scalar<'_>) -> Option<Ordering> {
        match (self, other) {
            (Scalar::Null, _) | (_, Scalar::Null) => Some((*self != Scalar::Null).cmp(&(*other != Scalar::Null))),
            (Scalar::Text(one), Scalar::Text(other)) => Some(composed(one).cmp(&composed(other))),
            (Scalar::List(one), Scalar::List(other)) => {
                let mut orders = one.iter().zip(other).map(|(one, other)| one.compare(other));
                orders.find(|order| *order != Some(Ordering::Equal)).unwrap_or(Some(one.len().cmp(&other.len())))
            }
            _ => self.to_number()?.partial_cmp(&other.to_number()?),
        }
    }
}

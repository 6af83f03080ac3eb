//! The values of expressions.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::Hasher;

use crate::number::parse_number;

#[derive(Clone, Debug, PartialEq)]
pub enum Scalar<'a> {
    Null,
    Number(f64),
    Text(Cow<'a, [u8]>),
    List(Vec<Scalar<'a>>),
}

impl From<bool> for Scalar<'_> {
    fn from(flag: bool) -> Self {
        Scalar::Number(flag.into())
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
            Scalar::Number(number) => *number != 0.0,
            Scalar::Text(text) => !text.is_empty(),
            Scalar::List(items) => !items.is_empty(),
        }
    }

    pub fn to_number(&self) -> Option<f64> {
        match self {
            Scalar::Number(number) => Some(*number),
            Scalar::Text(text) => parse_number(text),
            Scalar::Null | Scalar::List(_) => None,
        }
    }

    /// Returns an empty text for null and for a list.
    pub fn to_text(&self) -> Cow<'_, [u8]> {
        match self {
            Scalar::Number(number) => format_number(*number).into_bytes().into(),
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
            Scalar::Number(number) => 1 + u8::from(number.is_nan()),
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
            Scalar::Number(number) if !number.is_nan() => hasher.write_u64((number + 0.0).to_bits()),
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
            (Scalar::Text(one), Scalar::Text(other)) => Some(one.cmp(other)),
            (Scalar::List(one), Scalar::List(other)) => {
                let mut orders = one.iter().zip(other).map(|(one, other)| one.compare(other));
                orders.find(|order| *order != Some(Ordering::Equal)).unwrap_or(Some(one.len().cmp(&other.len())))
            }
            _ => self.to_number()?.partial_cmp(&other.to_number()?),
        }
    }
}

/// Writes all digits of an integer, and otherwise 12, like `%.12g` in C.
fn format_number(number: f64) -> String {
    const DIGITS: usize = 12;
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.0$e}", DIGITS - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific.to_lowercase() };
    let trim = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }.to_owned()
    };
    match exponent.parse::<i32>().expect("the exponent is a number") {
        exponent if (-4..DIGITS as i32).contains(&exponent) => {
            trim(&format!("{number:.0$}", (DIGITS as i32 - 1 - exponent) as usize))
        }
        exponent => format!("{}e{exponent:+03}", trim(mantissa)),
    }
}

//! Numbers, their arithmetic, and their rounding to shorter floats.

use std::cmp::Ordering;

use half::{bf16, f16};

use crate::Error;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Integer(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    /// Always finite.
    Float(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Add,
    Multiply,
    Power,
}

impl Number {
    pub fn to_f64(self) -> f64 {
        match self {
            Number::Integer(integer) => integer as f64,
            Number::Unsigned(integer) => integer as f64,
            Number::Float(float) => float,
        }
    }

    /// Returns both numbers if they are integers, and one of them is unsigned. Redis rounds such numbers to floats.
    #[inline]
    pub(crate) fn wide_pair(self, other: Number) -> Option<(i128, i128)> {
        match (self, other) {
            (Number::Unsigned(one), Number::Unsigned(other)) => Some((one.into(), other.into())),
            (Number::Unsigned(one), Number::Integer(other)) => Some((one.into(), other.into())),
            (Number::Integer(one), Number::Unsigned(other)) => Some((one.into(), other.into())),
            _ => None,
        }
    }

    /// Calculates exactly with the result of [`Number::wide_pair`].
    pub(crate) fn apply_wide((left, right): (i128, i128), operator: Operator) -> Result<Number, Error> {
        let result = match operator {
            Operator::Add => left.checked_add(right),
            Operator::Multiply => left.checked_mul(right),
            Operator::Power => u32::try_from(right).ok().and_then(|exponent| left.checked_pow(exponent)),
        };
        let narrow = |wide: i128| wide.try_into().map(Number::Integer).or(wide.try_into().map(Number::Unsigned)).ok();
        result.and_then(narrow).ok_or(Error::Overflow)
    }

    #[inline]
    pub(crate) fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(one), Number::Integer(other)) => Some(one.cmp(&other)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    /// The result is an integer if both numbers are signed integers, and otherwise a float.
    pub(crate) fn apply(self, operator: Operator, operand: Number) -> Result<Number, Error> {
        if let (Number::Integer(left), Number::Integer(right)) = (self, operand) {
            let result = match operator {
                Operator::Add => left.checked_add(right),
                Operator::Multiply => left.checked_mul(right),
                Operator::Power => u32::try_from(right).ok().and_then(|exponent| left.checked_pow(exponent)),
            };
            return result.map(Number::Integer).ok_or(Error::Overflow);
        }
        let (left, right) = (self.to_f64(), operand.to_f64());
        let result = match operator {
            Operator::Add => left + right,
            Operator::Multiply => left * right,
            Operator::Power => left.powf(right),
        };
        if result.is_finite() { Ok(Number::Float(result)) } else { Err(Error::NotFinite) }
    }
}

/// The precision of the option FPHA. Errors show the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FloatWidth {
    F16,
    BF16,
    F32,
    F64,
}

impl FloatWidth {
    /// Returns the nearest number of this width. It is infinite if `number` is out of range.
    pub(crate) fn round(self, number: f64) -> f64 {
        match self {
            // These conversions give the same result on each processor.
            FloatWidth::F16 => f16::from_f64_const(number).to_f64_const(),
            FloatWidth::BF16 => bf16::from_f64_const(number).to_f64_const(),
            FloatWidth::F32 => f64::from(number as f32),
            FloatWidth::F64 => number,
        }
    }

    /// Returns the number with the fewest digits that has the same nearest number as `rounded`.
    pub(crate) fn shorten(self, rounded: f64) -> f64 {
        let parse = |text: &str| text.parse::<f64>().expect("the text is a float");
        match self {
            FloatWidth::F64 => rounded,
            FloatWidth::F32 => parse(ryu::Buffer::new().format_finite(rounded as f32)),
            FloatWidth::F16 | FloatWidth::BF16 if rounded.fract() == 0.0 => rounded,
            FloatWidth::F16 | FloatWidth::BF16 => (0..6)
                .map(|digits| parse(&format!("{rounded:.digits$e}")))
                .find(|shorter| self.round(*shorter) == rounded)
                .unwrap_or(rounded),
        }
    }
}

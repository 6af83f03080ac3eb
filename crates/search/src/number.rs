//! Numbers in hash fields, queries and arguments.

use std::cmp::Ordering;
use std::fmt;
use std::ops::{Add, Div, Mul, Neg, Rem, Sub};

use crate::text::trim;

/// Below this size, a float holds each integer.
const EXACT_FLOAT_END: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
/// A reply shows this many digits of a calculated fraction.
const ROUNDED_DIGITS: usize = 12;

/// A float, or an exact integer with a sign and up to 64 bits. Its value is `float + rest`.
#[derive(Clone, Copy, Debug)]
pub struct Number {
    /// The nearest float. So numbers sort by this field first.
    float: f64,
    /// 0, unless the number is an integer that no float holds.
    rest: i16,
    /// True for a value as the user has stored it. A reply shows all its digits. Comparisons ignore this field.
    is_stored: bool,
}

impl Number {
    /// Parses the value of a field, as [`parse_number`] does. White space around it does not count.
    pub fn parse(text: &[u8]) -> Option<Number> {
        let text = trim(text);
        let float = parse_number(text)?;
        let integer = if float.abs() < EXACT_FLOAT_END { None } else { parse_integer(text) };
        Some(integer.map_or(float.into(), Number::of_integer).as_stored())
    }

    pub fn of_json(number: cairn_json::Number) -> Number {
        match number {
            cairn_json::Number::Integer(integer) => Number::of_integer(integer.into()),
            cairn_json::Number::Unsigned(integer) => Number::of_integer(integer.into()),
            cairn_json::Number::Float(float) => float.into(),
        }
        .as_stored()
    }

    /// Rounds an integer with more than 64 bits.
    fn of_integer(integer: i128) -> Number {
        let float = integer as f64;
        let rest = if integer.unsigned_abs() <= u64::MAX.into() { (integer - float as i128) as i16 } else { 0 };
        Number { float, rest, is_stored: false }
    }

    /// Returns the stored number with these [`Number::parts`].
    #[inline(always)]
    pub(crate) fn of_parts(float: f64, rest: i16) -> Number {
        Number { float, rest, is_stored: true }
    }

    #[inline(always)]
    pub(crate) fn parts(self) -> (f64, i16) {
        (self.float, self.rest)
    }

    fn as_stored(self) -> Number {
        Number { is_stored: true, ..self }
    }

    pub(crate) fn as_calculated(self) -> Number {
        Number { is_stored: false, ..self }
    }

    pub(crate) fn is_stored(self) -> bool {
        self.is_stored
    }

    #[inline(always)]
    pub fn to_f64(self) -> f64 {
        self.float
    }

    fn integer(self) -> Option<i128> {
        let is_integer = self.float.fract() == 0.0 && self.float.abs() <= u64::MAX as f64;
        is_integer.then(|| self.float as i128 + i128::from(self.rest)).filter(|it| it.unsigned_abs() <= u64::MAX.into())
    }

    /// Returns the value if it is an integer with 54 to 64 bits. The shortest text of a float can have other digits.
    pub fn large_integer(self) -> Option<i128> {
        self.integer().filter(|_| self.float.abs() >= EXACT_FLOAT_END)
    }

    /// Returns `float`, which is the result of an operation on two floats, unless `exact` has a better one.
    #[inline(always)]
    fn calculate(self, other: Number, float: f64, exact: fn(i128, i128) -> Option<i128>) -> Number {
        if self.rest | other.rest == 0 && float.abs() < EXACT_FLOAT_END {
            return float.into();
        }
        self.calculate_integers(other, exact).unwrap_or(float.into())
    }

    #[cold]
    fn calculate_integers(self, other: Number, exact: fn(i128, i128) -> Option<i128>) -> Option<Number> {
        exact(self.integer()?, other.integer()?).map(Number::of_integer)
    }

    /// Compares in an order that has NaN last.
    #[inline]
    pub fn total_order(&self, other: &Number) -> Ordering {
        self.partial_cmp(other).unwrap_or_else(|| self.float.is_nan().cmp(&other.float.is_nan()))
    }
}

impl From<f64> for Number {
    #[inline(always)]
    fn from(float: f64) -> Number {
        Number { float, rest: 0, is_stored: false }
    }
}

impl PartialEq for Number {
    #[inline(always)]
    fn eq(&self, other: &Number) -> bool {
        self.parts() == other.parts()
    }
}

impl PartialOrd for Number {
    #[inline(always)]
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        self.parts().partial_cmp(&other.parts())
    }
}

impl Neg for Number {
    type Output = Number;

    fn neg(self) -> Number {
        Number { float: -self.float, rest: self.rest.wrapping_neg(), ..self }
    }
}

impl Add for Number {
    type Output = Number;

    #[inline]
    fn add(self, other: Number) -> Number {
        self.calculate(other, self.float + other.float, i128::checked_add)
    }
}

impl Sub for Number {
    type Output = Number;

    #[inline]
    fn sub(self, other: Number) -> Number {
        self.calculate(other, self.float - other.float, i128::checked_sub)
    }
}

impl Mul for Number {
    type Output = Number;

    #[inline]
    fn mul(self, other: Number) -> Number {
        self.calculate(other, self.float * other.float, i128::checked_mul)
    }
}

impl Div for Number {
    type Output = Number;

    #[inline]
    fn div(self, other: Number) -> Number {
        self.calculate(other, self.float / other.float, |one, other| {
            (one.checked_rem(other)? == 0).then(|| one / other)
        })
    }
}

impl Rem for Number {
    type Output = Number;

    #[inline]
    fn rem(self, other: Number) -> Number {
        self.calculate(other, self.float % other.float, i128::checked_rem)
    }
}

/// Writes all digits of an integer or a stored number. Otherwise it writes 12, like `%.12g` in C.
impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(integer) = self.integer() {
            return integer.fmt(out);
        }
        let rounded = format_float(self.float, Some(ROUNDED_DIGITS));
        let is_changed = self.is_stored && rounded.parse() != Ok(self.float);
        out.write_str(&if is_changed { format_float(self.float, None) } else { rounded })
    }
}

/// Without a number of digits, writes the fewest that give the same float.
fn format_float(float: f64, digits: Option<usize>) -> String {
    let scientific = digits.map_or_else(|| format!("{float:e}"), |digits| format!("{float:.0$e}", digits - 1));
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific.to_lowercase() };
    let trim = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }.to_owned()
    };
    match (exponent.parse::<i32>().expect("the exponent is a number"), digits) {
        (-4..17, None) => float.to_string(),
        (exponent, Some(digits)) if (-4..digits as i32).contains(&exponent) => {
            trim(&format!("{float:.0$}", (digits as i32 - 1 - exponent) as usize))
        }
        (exponent, _) => format!("{}e{exponent:+03}", trim(mantissa)),
    }
}

/// Returns the value of a valid number if it is written as an integer. Zeros can follow a decimal point.
fn parse_integer(text: &[u8]) -> Option<i128> {
    let text = str::from_utf8(text).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let size = match whole.split_once(['x', 'X']) {
        Some((_, digits)) => u64::from_str_radix(digits, 16).ok()?,
        None => whole.trim_start_matches('-').parse().ok()?,
    };
    let sign = if whole.starts_with('-') { -1 } else { 1 };
    fraction.bytes().all(|digit| digit == b'0').then_some(sign * i128::from(size))
}

/// Parses a decimal number, a hexadecimal integer or infinity. Returns `None` for NaN and on overflow.
pub fn parse_number(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if let Some(digits) =
        unsigned.strip_prefix("0x").or(unsigned.strip_prefix("0X")).filter(|rest| !rest.starts_with('+'))
    {
        let size = u64::from_str_radix(digits, 16).ok()? as f64;
        return Some(if text.starts_with('-') { -size } else { size });
    }
    text.parse().ok().filter(|number: &f64| number.is_finite() || unsigned.starts_with(['i', 'I']))
}

pub fn parse_count(text: &[u8]) -> Option<usize> {
    str::from_utf8(text).ok()?.parse().ok()
}

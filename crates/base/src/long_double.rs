//! The 80-bit floating point numbers of the x87 (C's `long double` on x86-64) in software: parsing, adding and
//! formatting.
//!
//! Redis uses them for INCRBYFLOAT, so the results must agree to the last bit on every machine. All results are rounded
//! to the nearest number, ties to even. A value is `mantissa * 2^exponent`. In a normal number, the top bit of the
//! mantissa is set. In a subnormal number, this bit is not set, and the exponent is the smallest one.

use std::cmp::Ordering;

use smallvec::SmallVec;

/// Longest text that Redis parses, in bytes.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;
/// The smallest and the largest exponent of a finite number.
const EXPONENT_MIN: i32 = -16445;
const EXPONENT_MAX: i32 = 16320;
/// Maximum number of digits after the point in formatted numbers.
const FRACTION_DIGITS: usize = 17;
const SIGNIFICANT_DIGITS: i32 = 17;
/// Limit for the decimal exponent. Numbers above about 10^5000 or below about 10^-5000 are always out of range.
const DECIMAL_EXPONENT_MAX: i64 = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Magnitude {
    Finite { mantissa: u64, exponent: i32 },
    Infinite,
}

const ZERO: Magnitude = Magnitude::Finite { mantissa: 0, exponent: EXPONENT_MIN };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongDouble {
    negative: bool,
    magnitude: Magnitude,
}

impl LongDouble {
    pub const ZERO: LongDouble = LongDouble { negative: false, magnitude: ZERO };
    /// The largest finite number.
    pub const MAX: LongDouble =
        LongDouble { negative: false, magnitude: Magnitude::Finite { mantissa: u64::MAX, exponent: EXPONENT_MAX } };

    /// Parses the whole text as a number, like C's `strtold` with the restrictions of Redis. Accepts decimal,
    /// hexadecimal and `inf`. Rejects white space, NaN, overflow, and underflow to zero.
    pub fn parse(text: &[u8]) -> Option<LongDouble> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let (negative, rest) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            _ => (false, text),
        };
        let magnitude = match rest {
            [b'0', b'x' | b'X', digits @ ..] => parse_hexadecimal(digits)?,
            _ if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") => Magnitude::Infinite,
            _ => parse_short_decimal(rest).or_else(|| parse_decimal(rest))?,
        };
        Some(LongDouble { negative, magnitude })
    }

    pub fn from_i64(integer: i64) -> LongDouble {
        match integer.unsigned_abs() {
            0 => LongDouble::ZERO,
            value => LongDouble { negative: integer < 0, magnitude: round_to_nearest(value.into(), 0, false) },
        }
    }

    /// Rounds towards zero. Returns `None` if the result does not fit into an `i64`.
    pub fn truncated(self) -> Option<i64> {
        let Magnitude::Finite { mantissa, exponent: exponent @ ..=0 } = self.magnitude else { return None };
        let whole = i128::from(mantissa.checked_shr(exponent.unsigned_abs()).unwrap_or(0));
        i64::try_from(if self.negative { -whole } else { whole }).ok()
    }

    pub fn is_finite(self) -> bool {
        self.magnitude != Magnitude::Infinite
    }

    pub const fn negated(self) -> LongDouble {
        LongDouble { negative: !self.negative, ..self }
    }

    pub fn is_less_than(self, other: LongDouble) -> bool {
        self.checked_add(other.negated()).is_some_and(|difference| difference.negative && difference.magnitude != ZERO)
    }

    /// Returns the rounded sum, or `None` for the sum of infinities with opposite signs.
    pub fn checked_add(self, other: LongDouble) -> Option<LongDouble> {
        use Magnitude::{Finite, Infinite};
        match (self.magnitude, other.magnitude) {
            (Infinite, Infinite) => (self.negative == other.negative).then_some(self),
            (Infinite, _) => Some(self),
            (_, Infinite) => Some(other),
            (Finite { mantissa: a, exponent: a_exponent }, Finite { mantissa: b, exponent: b_exponent }) => {
                // A larger exponent means a larger number, because normal mantissas have their top bit set. Subnormal
                // numbers all have the smallest exponent.
                if (a_exponent, a) >= (b_exponent, b) {
                    Some(add_finite((self.negative, a, a_exponent), (other.negative, b, b_exponent)))
                } else {
                    Some(add_finite((other.negative, b, b_exponent), (self.negative, a, a_exponent)))
                }
            }
        }
    }

    /// Multiplies by 1000 and rounds up to an integer. Returns `None` if the result does not fit into an `i64`.
    pub fn seconds_to_ms(self) -> Option<i64> {
        let Magnitude::Finite { mantissa, exponent } = self.magnitude else { return None };
        if mantissa == 0 {
            return Some(0);
        }
        let Magnitude::Finite { mantissa, exponent } = round_to_nearest(u128::from(mantissa) * 1000, exponent, false)
        else {
            return None;
        };
        let integer = if exponent >= 0 {
            // The mantissa is at least 2^63, so the conversion to `i64` below always fails. `min(2)` only keeps the
            // shift from overflowing.
            u128::from(mantissa) << exponent.min(2)
        } else {
            let wide = u128::from(mantissa);
            let whole = wide.checked_shr(exponent.unsigned_abs()).unwrap_or(0);
            let has_fraction = whole.checked_shl(exponent.unsigned_abs()).unwrap_or(0) != wide;
            whole + u128::from(has_fraction && !self.negative)
        };
        let integer = i64::try_from(integer).ok()?;
        Some(if self.negative { -integer } else { integer })
    }

    /// Formats the number without an exponent, with at most 17 digits after the point and no trailing zeros.
    pub fn to_text(self) -> String {
        let Magnitude::Finite { mantissa, exponent } = self.magnitude else {
            return if self.negative { "-inf".into() } else { "inf".into() };
        };
        let digits = if exponent >= 0 {
            BigUint::from(mantissa).shifted_left(exponent as usize).to_text()
        } else {
            format_fixed_point(mantissa, exponent)
        };
        if self.negative && digits != "0" { format!("-{digits}") } else { digits }
    }

    /// Formats the number with at most 17 significant digits, like `%.17Lg` in C.
    pub fn to_significant_text(self) -> String {
        let sign = if self.negative { "-" } else { "" };
        let Magnitude::Finite { mantissa: mantissa @ 1.., exponent } = self.magnitude else {
            return format!("{sign}{}", if self.is_finite() { "0" } else { "inf" });
        };
        let (digits, power) = significant_digits(mantissa, exponent);
        let with_point = |whole: usize| match digits.split_at_checked(whole) {
            Some((whole, fraction)) if !fraction.is_empty() => format!("{whole}.{fraction}"),
            _ => format!("{digits:0<whole$}"),
        };
        match power {
            -4..0 => format!("{sign}0.{}{digits}", "0".repeat((-power - 1) as usize)),
            0..SIGNIFICANT_DIGITS => format!("{sign}{}", with_point(power as usize + 1)),
            _ => format!("{sign}{}e{power:+03}", with_point(1)),
        }
    }
}

/// Returns the rounded digits of a number without trailing zeros, and the power of ten of the first digit.
fn significant_digits(mantissa: u64, exponent: i32) -> (String, i32) {
    // Dividing by 2 is multiplying by 5 and moving the point.
    let zeros = mantissa.trailing_zeros();
    let (mut exact, exponent) = (BigUint::from(mantissa >> zeros), exponent + zeros as i32);
    (exponent..0).for_each(|_| exact.multiply_add(5, 0));
    let all = exact.shifted_left(exponent.max(0) as usize).to_text();
    let (kept, rest) = all.split_at(all.len().min(SIGNIFICANT_DIGITS as usize));
    let number: u64 = kept.parse().expect("17 digits fit");
    let rounds_up = match rest.trim_end_matches('0') {
        "5" => number % 2 == 1,
        rest => rest > "5",
    };
    let digits = (number + u64::from(rounds_up)).to_string();
    (digits.trim_end_matches('0').into(), (digits.len() + rest.len()) as i32 - 1 + exponent.min(0))
}

/// Adds two numbers. Requires `abs(first) >= abs(second)`.
fn add_finite(
    (negative, a, a_exponent): (bool, u64, i32),
    (b_negative, b, b_exponent): (bool, u64, i32),
) -> LongDouble {
    /// Extra bits below the lowest bit of the larger number. They hold bits of the smaller number and decide the
    /// rounding.
    const SPARE_BITS: u32 = 63;
    let large = u128::from(a) << SPARE_BITS;
    let distance = (a_exponent - b_exponent) as u32;
    let whole = u128::from(b) << SPARE_BITS;
    let small = whole.checked_shr(distance).unwrap_or(0);
    let lost = b != 0 && small.checked_shl(distance) != Some(whole);
    let exponent = a_exponent - SPARE_BITS as i32;
    if negative == b_negative {
        return LongDouble { negative, magnitude: round_to_nearest(large + small, exponent, lost) };
    }
    // If the shift lost bits of `small`, then `large - small` is slightly too high. Subtract 1 in this case, because
    // `round_to_nearest` expects a value that was rounded down.
    let difference = large - small - u128::from(lost);
    if difference == 0 && !lost {
        return LongDouble::ZERO;
    }
    LongDouble { negative, magnitude: round_to_nearest(difference, exponent, lost) }
}

/// Rounds `bits * 2^exponent` to the nearest long double.
///
/// `inexact` means that `bits` was rounded down: the exact value lies between `bits` and `bits + 1`. Then `bits` must
/// have at least 66 significant bits, unless the result is subnormal.
fn round_to_nearest(bits: u128, exponent: i32, inexact: bool) -> Magnitude {
    if bits == 0 {
        return ZERO;
    }
    let significant = (u128::BITS - bits.leading_zeros()) as i32;
    let mut last = (exponent + significant - 64).max(EXPONENT_MIN);
    let drop = last - exponent;
    let mut mantissa = match drop {
        ..=0 => bits << -drop,
        1..=127 => bits >> drop,
        _ => 0,
    };
    if drop > 0 {
        let rest = bits - mantissa.checked_shl(drop as u32).unwrap_or(0);
        let half = 1u128.checked_shl(drop as u32 - 1).unwrap_or(0);
        let up = match rest.cmp(&half) {
            _ if half == 0 => false,
            Ordering::Greater => true,
            Ordering::Equal => inexact || mantissa & 1 == 1,
            Ordering::Less => false,
        };
        mantissa += u128::from(up);
    }
    if mantissa == 1 << 64 {
        mantissa >>= 1;
        last += 1;
    }
    if last > EXPONENT_MAX {
        return Magnitude::Infinite;
    }
    Magnitude::Finite { mantissa: mantissa as u64, exponent: last }
}

/// Returns `None` if a parsed number has overflowed to infinity or underflowed to zero.
fn finite_nonzero(magnitude: Magnitude) -> Option<Magnitude> {
    match magnitude {
        Magnitude::Infinite | Magnitude::Finite { mantissa: 0, .. } => None,
        magnitude => Some(magnitude),
    }
}

// ---- parsing ------------------------------------------------------------------------------------------------------

/// The parts of a number in text form.
struct Digits {
    /// Values of all digits, without leading zeros.
    digits: SmallVec<[u8; 24]>,
    /// Number of digits after the point.
    after_point: i64,
    exponent: i64,
}

/// Splits `digits[.digits][mark[sign]digits]`. At least one digit must be before `mark`.
fn split_digits(text: &[u8], base: u32, mark: u8) -> Option<Digits> {
    let mut found = Digits { digits: SmallVec::new(), after_point: 0, exponent: 0 };
    let (mut seen_point, mut seen_digit) = (false, false);
    for (at, &byte) in text.iter().enumerate() {
        if let Some(digit) = char::from(byte).to_digit(base) {
            seen_digit = true;
            found.after_point += i64::from(seen_point);
            if digit != 0 || !found.digits.is_empty() {
                found.digits.push(digit as u8);
            }
        } else if byte == b'.' && !seen_point {
            seen_point = true;
        } else if byte.eq_ignore_ascii_case(&mark) && seen_digit {
            found.exponent = parse_exponent(&text[at + 1..])?;
            return Some(found);
        } else {
            return None;
        }
    }
    seen_digit.then_some(found)
}

/// Parses a signed exponent, and clamps it to `EXPONENT_LIMIT`. Larger exponents overflow or underflow anyway.
fn parse_exponent(text: &[u8]) -> Option<i64> {
    const EXPONENT_LIMIT: i64 = 1 << 40;
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let value = digits.iter().fold(0, |value: i64, digit| (value * 10 + i64::from(digit - b'0')).min(EXPONENT_LIMIT));
    Some(if negative { -value } else { value })
}

fn parse_hexadecimal(text: &[u8]) -> Option<Magnitude> {
    let Digits { digits, after_point, exponent } = split_digits(text, 16, b'p')?;
    if digits.is_empty() {
        return Some(ZERO);
    }
    // Keep the first 30 digits. For rounding, it is enough to know whether the other digits are all zero.
    let (head, tail) = digits.split_at(digits.len().min(30));
    let bits = head.iter().fold(0, |bits: u128, &digit| bits << 4 | u128::from(digit));
    let exponent = exponent - 4 * after_point + 4 * tail.len() as i64;
    let exponent = exponent.clamp(-100_000, 100_000) as i32;
    finite_nonzero(round_to_nearest(bits, exponent, tail.iter().any(|&digit| digit != 0)))
}

/// Rounds `integer * 10^exponent`. The exponent must be between -18 and 18.
fn scale_by_power_of_ten(integer: u64, exponent: i32) -> Magnitude {
    let (integer, power) = (u128::from(integer), u128::from(10u64.pow(exponent.unsigned_abs())));
    if exponent >= 0 || integer == 0 {
        return round_to_nearest(integer * power, 0, false);
    }
    let shift = integer.leading_zeros();
    let dividend = integer << shift;
    // The divisor has at most 60 bits, so the quotient has at least 68.
    let quotient = dividend / power;
    round_to_nearest(quotient, -(shift as i32), quotient * power != dividend)
}

/// Parses the usual form, which has up to 19 digits with a point between them. Returns `None` for other forms.
fn parse_short_decimal(text: &[u8]) -> Option<Magnitude> {
    let point = text.iter().position(|&byte| byte == b'.').filter(|&at| at > 0 && text.len() <= 20)?;
    let (whole, fraction) = (&text[..point], &text[point + 1..]);
    let append = |integer: u64, byte: &u8| byte.is_ascii_digit().then(|| integer * 10 + u64::from(byte - b'0'));
    let integer = fraction.iter().try_fold(whole.iter().try_fold(0, append)?, append)?;
    Some(scale_by_power_of_ten(integer, -(fraction.len() as i32)))
}

fn parse_decimal(text: &[u8]) -> Option<Magnitude> {
    let Digits { mut digits, after_point, exponent } = split_digits(text, 10, b'e')?;
    let mut exponent = exponent - after_point;
    while digits.last() == Some(&0) {
        digits.pop();
        exponent += 1;
    }
    if digits.is_empty() {
        return Some(ZERO);
    }
    if (digits.len() as i64 + exponent).abs() > DECIMAL_EXPONENT_MAX {
        return None;
    }
    let power = exponent.unsigned_abs() as u32;
    if digits.len() <= 19 && power <= 18 {
        let integer = digits.iter().fold(0, |integer: u64, &digit| integer * 10 + u64::from(digit));
        return Some(scale_by_power_of_ten(integer, exponent as i32));
    }
    let mut numerator = BigUint::from_digits(&digits);
    let (bits, exponent, inexact) = if exponent >= 0 {
        numerator.multiply_by_power_of_ten(power);
        numerator.leading_bits()
    } else {
        let mut denominator = BigUint::from(1);
        denominator.multiply_by_power_of_ten(power);
        divide(numerator, denominator)
    };
    finite_nonzero(round_to_nearest(bits, exponent, inexact))
}

/// Returns the first 68 bits of the quotient, the exponent of the lowest bit, and whether there is a remainder.
fn divide(mut numerator: BigUint, mut denominator: BigUint) -> (u128, i32, bool) {
    const BITS: i32 = 68;
    // Both numbers get the same bit length, so the quotient is between 0.5 and 2.
    let shift = denominator.bit_length() as i32 - numerator.bit_length() as i32;
    if shift >= 0 {
        numerator = numerator.shifted_left(shift as usize);
    } else {
        denominator = denominator.shifted_left(-shift as usize);
    }
    let mut bits = 0u128;
    for _ in 0..BITS {
        bits <<= 1;
        if numerator.compare(&denominator) != Ordering::Less {
            numerator.subtract(&denominator);
            bits |= 1;
        }
        numerator.multiply_add(2, 0);
    }
    (bits, -shift - BITS + 1, !numerator.is_zero())
}

// ---- formatting ---------------------------------------------------------------------------------------------------

/// Formats `mantissa * 2^exponent`, rounded to 17 digits after the point. `exponent` must be negative.
fn format_fixed_point(mantissa: u64, exponent: i32) -> String {
    const UNIT: u128 = 10u128.pow(FRACTION_DIGITS as u32);
    let scaled = u128::from(mantissa) * UNIT;
    let drop = exponent.unsigned_abs();
    // `scaled` is below 2^121. If 128 or more bits are dropped, the value is less than one half and rounds to zero.
    let mut rounded = scaled.checked_shr(drop).unwrap_or(0);
    if drop < u128::BITS {
        let (rest, half) = (scaled - (rounded << drop), 1 << (drop - 1));
        if rest > half || rest == half && rounded & 1 == 1 {
            rounded += 1;
        }
    }
    let (whole, fraction) = (rounded / UNIT, rounded % UNIT);
    if fraction == 0 {
        return whole.to_string();
    }
    let text = format!("{whole}.{fraction:0FRACTION_DIGITS$}");
    text.trim_end_matches('0').to_owned()
}

// ---- large integers -----------------------------------------------------------------------------------------------

/// An unsigned integer of any size, in 64-bit limbs. The lowest limb is first, and the last limb is not zero.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BigUint(Vec<u64>);

impl From<u64> for BigUint {
    fn from(value: u64) -> BigUint {
        BigUint(if value == 0 { Vec::new() } else { vec![value] })
    }
}

impl BigUint {
    fn from_digits(digits: &[u8]) -> BigUint {
        let mut value = BigUint::from(0);
        for chunk in digits.chunks(19) {
            let number = chunk.iter().fold(0, |number: u64, &digit| number * 10 + u64::from(digit));
            value.multiply_add(10u64.pow(chunk.len() as u32), number);
        }
        value
    }

    fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    fn bit_length(&self) -> usize {
        self.0.last().map_or(0, |last| 64 * self.0.len() - last.leading_zeros() as usize)
    }

    fn multiply_add(&mut self, factor: u64, summand: u64) {
        let mut carry = u128::from(summand);
        for limb in &mut self.0 {
            carry += u128::from(*limb) * u128::from(factor);
            *limb = carry as u64;
            carry >>= 64;
        }
        if carry != 0 {
            self.0.push(carry as u64);
        }
    }

    fn multiply_by_power_of_ten(&mut self, power: u32) {
        for _ in 0..power / 19 {
            self.multiply_add(10u64.pow(19), 0);
        }
        self.multiply_add(10u64.pow(power % 19), 0);
    }

    fn shifted_left(&self, shift: usize) -> BigUint {
        let mut limbs = vec![0; shift / 64];
        limbs.extend_from_slice(&self.0);
        let mut shifted = BigUint(limbs);
        if !self.is_zero() {
            shifted.multiply_add(1 << (shift % 64), 0);
        } else {
            shifted.0.clear();
        }
        shifted
    }

    fn compare(&self, other: &BigUint) -> Ordering {
        self.0.len().cmp(&other.0.len()).then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }

    /// Subtracts `other`, which must not be larger than `self`.
    fn subtract(&mut self, other: &BigUint) {
        let mut borrow = false;
        for (at, limb) in self.0.iter_mut().enumerate() {
            let (less, first) = limb.overflowing_sub(other.0.get(at).copied().unwrap_or(0));
            let (less, second) = less.overflowing_sub(u64::from(borrow));
            (*limb, borrow) = (less, first || second);
        }
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    /// Returns the first 128 bits, the exponent of the lowest of these bits, and true if a later bit is set.
    fn leading_bits(&self) -> (u128, i32, bool) {
        let from = self.0.len().saturating_sub(3);
        let (below, top) = self.0.split_at(from);
        let top_bits = BigUint(top.to_vec()).bit_length();
        let drop = top_bits.saturating_sub(128);
        let limb = |at: usize| u128::from(top.get(at).copied().unwrap_or(0));
        let (low, high) = (limb(0) | limb(1) << 64, limb(2));
        let bits = if drop == 0 { low } else { low >> drop | high << (128 - drop) };
        let inexact = below.iter().any(|&limb| limb != 0) || low & ((1u128 << drop) - 1) != 0;
        (bits, (64 * from + drop) as i32, inexact)
    }

    fn to_text(&self) -> String {
        const CHUNK_DIGITS: usize = 19;
        let mut limbs = self.0.clone();
        let mut chunks = Vec::new();
        while !limbs.is_empty() {
            let mut rest = 0u128;
            for limb in limbs.iter_mut().rev() {
                rest = rest << 64 | u128::from(*limb);
                *limb = (rest / 10u128.pow(CHUNK_DIGITS as u32)) as u64;
                rest %= 10u128.pow(CHUNK_DIGITS as u32);
            }
            while limbs.last() == Some(&0) {
                limbs.pop();
            }
            chunks.push(rest as u64);
        }
        let mut text = chunks.pop().unwrap_or(0).to_string();
        for chunk in chunks.iter().rev() {
            text.push_str(&format!("{chunk:0CHUNK_DIGITS$}"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn significant_digits_are_those_of_c() {
        for (number, text, whole) in [
            ("0.1", "0.1", Some(0)),
            ("-12.50", "-12.5", Some(-12)),
            ("1200", "1200", Some(1200)),
            ("0.00012", "0.00012", Some(0)),
            ("0.00001", "1e-05", Some(0)),
            ("99999999999999999.5", "1e+17", Some(99_999_999_999_999_999)),
            ("100000000000000005", "1e+17", Some(100_000_000_000_000_005)),
            ("-9223372036854775808", "-9.2233720368547758e+18", Some(i64::MIN)),
            ("9223372036854775808", "9.2233720368547758e+18", None),
            ("1e300", "1e+300", None),
            ("-inf", "-inf", None),
        ] {
            let number = LongDouble::parse(number.as_bytes()).unwrap();
            assert_eq!((number.to_significant_text().as_str(), number.truncated()), (text, whole));
        }
    }

    fn sum(a: &str, b: &str) -> String {
        let read = |text: &str| LongDouble::parse(text.as_bytes()).unwrap_or_else(|| panic!("{text}"));
        read(a).checked_add(read(b)).unwrap().to_text()
    }

    fn text(number: &str) -> String {
        sum(number, "0")
    }

    #[test]
    fn plain_sums() {
        for (a, b, expected) in [
            ("3.0e3", "200", "3200"),
            ("10.5", "0.1", "10.6"),
            ("0.1", "0.2", "0.3"),
            ("1", "-1.1", "-0.1"),
            ("-1.5", "1.5", "0"),
            ("0", "-1e-30", "0"),
            ("17179869184", "1.5", "17179869185.5"),
            ("1e20", "1", "100000000000000000000"),
        ] {
            assert_eq!(sum(a, b), expected, "{a} + {b}");
        }
    }

    /// Expected values from redis-server on x86-64, for random numbers.
    #[test]
    fn sums_agree_with_redis() {
        for (a, b, expected) in [
            ("0e5", "+4085842245725626.3444906567142651", "4085842245725626.344482421875"),
            ("855.417205836e-7", "-765383435976768.4", "-765383435976768.39996337890625"),
            ("-34155032075576", "9396988.792926534168664", "-34155022678587.20707321166992188"),
            ("102.901392154e-3", "-110658305", "-110658304.89709860784932971"),
            ("656.4", "-3993486481", "-3993485824.60000000009313226"),
            ("388.619073954e23", "274.642381616e-17", "38861907395399999998132224"),
            ("424.316799763e39", "-307048.1305109833129392642", "424316799762999999984514882756676052582400"),
            ("380", "322.981269591e-6", "380.00032298126959099"),
            ("18030.862985637075", "0x1d2a0c8.39626349ef6123a4fp-48", "18030.8629857457203105"),
            ("90454066280.89922775644231246", "385.93037604e8", "129047103884.89922775328159332"),
            ("-0.949659138586128", "-945537496248843356.440", "-945537496248843357.375"),
            ("457.313998922e8", "712.100957022e31", "7121009570219999999979907278962688"),
            ("-228.10722", "223.1343500574985", "-4.9728699425015"),
        ] {
            assert_eq!(sum(a, b), expected, "{a} + {b}");
        }
    }

    #[test]
    fn texts() {
        assert_eq!(text("1e30"), "1000000000000000000024696061952");
        assert_eq!(text("18446744073709551615"), "18446744073709551615");
        assert_eq!(text("18446744073709551616"), "18446744073709551616");
        // Halfway between two numbers: rounds to the even one.
        assert_eq!(text("18446744073709551617"), "18446744073709551616");
        assert_eq!(text("18446744073709551619"), "18446744073709551620");
        assert_eq!(text("0x1p-1"), "0.5");
        assert_eq!(text("0X.8"), "0.5");
        assert_eq!(text("-0x10"), "-16");
        assert_eq!(text("-0"), "0");
        assert_eq!(text("+.5"), "0.5");
        assert_eq!(text("5."), "5");
        assert_eq!(text("0e99999999999999999999"), "0");
    }

    #[test]
    fn invalid_texts_are_refused() {
        for text in [
            "",
            " 1",
            "1 ",
            "+",
            "-",
            ".",
            "e5",
            "1e",
            "1e+",
            "0x",
            "0xg",
            "0x1p",
            "nan",
            "NaN",
            "-nan",
            "infi",
            "--1",
            "1.2.3",
            "1e5000",
            "1e99999999999999999999",
            "1e-5000",
            "1e-4951",
            "0x1p99999",
            "0x1p-99999",
            "1\0",
            "1,5",
        ] {
            assert_eq!(LongDouble::parse(text.as_bytes()), None, "{text}");
        }
        assert_eq!(LongDouble::parse(&[b'0'; TEXT_BYTES_MAX + 1]), None);
        assert_eq!(LongDouble::parse(&[b'0'; TEXT_BYTES_MAX]), Some(LongDouble::ZERO));
    }

    #[test]
    fn smallest_and_largest_numbers() {
        let parse = |text: &str| LongDouble::parse(text.as_bytes());
        let largest = parse("0x1.fffffffffffffffep16383").unwrap();
        assert!(largest.is_finite());
        assert!(!largest.checked_add(largest).unwrap().is_finite());
        assert_eq!(parse("0x1.ffffffffffffffffp16383"), None);
        assert_eq!(parse("1.18973149535723176502126385303097021e+4932"), Some(largest));
        let smallest =
            LongDouble { negative: false, magnitude: Magnitude::Finite { mantissa: 1, exponent: EXPONENT_MIN } };
        assert_eq!(parse("3.6451995318824746025e-4951"), Some(smallest));
        assert_eq!(parse("0x1p-16445"), Some(smallest));
        assert_eq!(parse("0x1p-16446"), None);
        assert_eq!(parse("0x1.8p-16446"), Some(smallest));
        let infinity = parse("-Infinity").unwrap();
        assert!(!infinity.is_finite());
        assert_eq!(infinity.checked_add(parse("inf").unwrap()), None);
        assert_eq!(infinity.checked_add(largest), Some(infinity));
    }

    #[test]
    fn short_decimals_have_the_values_of_the_general_parser() {
        let mut random = crate::random::Rng::from_seed(7);
        for _ in 0..20_000 {
            let length = 1 + random.below(19) as usize;
            let mut text: Vec<u8> = (0..length).map(|_| b"0001234567899"[random.below(13) as usize]).collect();
            text.insert(1 + random.below(length as u64) as usize, b'.');
            assert_eq!(parse_short_decimal(&text), Some(parse_decimal(&text).unwrap()), "{}", text.escape_ascii());
        }
    }

    #[test]
    fn short_and_long_division_agree() {
        let mut random = crate::random::Rng::from_seed(7);
        for _ in 0..2000 {
            let integer = (random.next_u64() >> random.below(64)).max(1);
            let power = random.below(19) as u32;
            let mut denominator = BigUint::from(1);
            denominator.multiply_by_power_of_ten(power);
            let (bits, exponent, inexact) = divide(BigUint::from(integer), denominator);
            let long_way = round_to_nearest(bits, exponent, inexact);
            assert_eq!(parse_decimal(format!("{integer}e-{power}").as_bytes()), Some(long_way), "{integer}e-{power}");
            let mut product = BigUint::from(integer);
            product.multiply_by_power_of_ten(power);
            let (bits, exponent, inexact) = product.leading_bits();
            assert_eq!(
                parse_decimal(format!("{integer}e{power}").as_bytes()),
                Some(round_to_nearest(bits, exponent, inexact))
            );
        }
    }
}

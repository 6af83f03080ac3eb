//! Parses and formats numbers like Redis.

use super::decimal_digits::{self, Decimal};

/// Parses a signed decimal integer in its shortest form: no spaces, no `+`, no leading zeros, no `-0`, no overflow.
#[inline]
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    if digits.is_empty() || digits.len() > 19 {
        return None;
    }
    if digits[0] == b'0' {
        return (text.len() == 1).then_some(0);
    }
    let mut value = 0u64;
    for &byte in digits {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value * 10 + u64::from(digit);
    }
    if negative {
        (value <= i64::MIN.unsigned_abs()).then(|| (value as i64).wrapping_neg())
    } else {
        i64::try_from(value).ok()
    }
}

/// Parses an unsigned decimal integer. Leading zeros are allowed; signs and spaces are not.
pub fn parse_u64(text: &[u8]) -> Option<u64> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0u64, |value, byte| value.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into()))
}

/// The numbers 0 to 99 as text, with two digits each.
const DIGIT_PAIRS: [u8; 200] = {
    let (mut pairs, mut number) = ([0; 200], 0);
    while number < 100 {
        pairs[2 * number] = b'0' + (number / 10) as u8;
        pairs[2 * number + 1] = b'0' + (number % 10) as u8;
        number += 1;
    }
    pairs
};

/// Writes the digits of `number` into `buffer`, so that they end at `end`. Returns the position of the first digit.
#[inline]
pub fn write_digits(buffer: &mut [u8], end: usize, number: u64) -> usize {
    let (mut at, mut rest) = (end, number);
    let pair = |number: usize| [DIGIT_PAIRS[2 * number], DIGIT_PAIRS[2 * number + 1]];
    while rest >= 10_000 {
        let four = (rest % 10_000) as usize;
        rest /= 10_000;
        at -= 4;
        buffer[at..at + 4].copy_from_slice([pair(four / 100), pair(four % 100)].as_flattened());
    }
    while rest >= 10 {
        at -= 2;
        buffer[at..at + 2].copy_from_slice(&pair((rest % 100) as usize));
        rest /= 100;
    }
    if rest > 0 || at == end {
        at -= 1;
        buffer[at] = b'0' + rest as u8;
    }
    at
}

/// Appends the digits of `number`. It writes them in place, because a temporary buffer is slower.
#[inline]
pub fn append_digits(out: &mut Vec<u8>, number: u64) {
    let end = out.len() + 1 + number.checked_ilog10().unwrap_or(0) as usize;
    out.extend_from_slice(&[0; 1 + u64::MAX.ilog10() as usize]);
    out.truncate(end);
    write_digits(out, end, number);
}

/// Appends the text of [`format_double`], but is faster for a number with up to three decimal places. In rare cases,
/// Redis writes more digits for such a number.
#[inline]
pub fn append_measurement(out: &mut Vec<u8>, value: f64) {
    let thousandths = (value.abs() * 1000.0 + 0.5) as i64;
    if !(0..1 << 48).contains(&thousandths) || thousandths as f64 / 1000.0 != value.abs() {
        return out.extend_from_slice(DoubleText::new(value).as_bytes());
    }
    if value.is_sign_negative() {
        out.push(b'-');
    }
    append_digits(out, thousandths as u64 / 1000);
    let fraction = (thousandths % 1000) as u32;
    let places = [fraction / 100, fraction / 10 % 10, fraction % 10].map(|digit| b'0' + digit as u8);
    out.extend_from_slice(&[b'.', places[0], places[1], places[2]]);
    let zero_count: usize = [10, 100, 1000].map(|unit| usize::from(fraction.is_multiple_of(unit))).iter().sum();
    // An integer also loses the point.
    out.truncate(out.len() - zero_count - usize::from(fraction == 0));
}

/// Length of the longest decimal text of an `i64`: a sign and 19 digits.
pub const I64_TEXT_MAX: usize = 20;

/// Decimal text of an `i64`, without a heap allocation.
pub struct DecimalText {
    buffer: [u8; I64_TEXT_MAX],
    start: u8,
}

impl DecimalText {
    #[inline]
    pub fn new(value: i64) -> DecimalText {
        let mut decimal = DecimalText { buffer: [0; I64_TEXT_MAX], start: I64_TEXT_MAX as u8 };
        let mut at = write_digits(&mut decimal.buffer, I64_TEXT_MAX, value.unsigned_abs());
        if value < 0 {
            at -= 1;
            decimal.buffer[at] = b'-';
        }
        decimal.start = at as u8;
        decimal
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[usize::from(self.start)..]
    }
}

impl AsRef<[u8]> for DecimalText {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

/// Limit up to which a double without a fraction is written as an integer.
pub const DOUBLE_AS_INTEGER_MAX: f64 = (i64::MAX / 2) as f64;

/// Formats a double like Redis: with a few digits that parse back to the same number, or as `inf`, `-inf` or `nan`.
///
/// Uses exponent notation in two cases:
/// - An integer is above [`DOUBLE_AS_INTEGER_MAX`], and would need more than 7 trailing zeros.
/// - A fraction is outside the range 0.001 to 10,000, and would need 7 or more digits after the point.
pub fn format_double(value: f64) -> String {
    format_double_with_limit(value, DOUBLE_AS_INTEGER_MAX)
}

/// Like [`format_double`], with `integer_max` in place of [`DOUBLE_AS_INTEGER_MAX`].
pub fn format_double_with_limit(value: f64, integer_max: f64) -> String {
    DoubleText::with_limit(value, integer_max).as_str().into()
}

/// The text of [`format_double`], without a heap allocation.
#[derive(Default)]
pub struct DoubleText {
    buffer: [u8; 32],
    len: usize,
}

impl DoubleText {
    pub fn new(value: f64) -> DoubleText {
        DoubleText::with_limit(value, DOUBLE_AS_INTEGER_MAX)
    }

    fn with_limit(value: f64, integer_max: f64) -> DoubleText {
        let (size, mut text) = (value.abs(), DoubleText::default());
        if value.is_nan() {
            text.push(&[b"nan"]);
            return text;
        }
        text.push_sign(value);
        if value.is_infinite() {
            text.push(&[b"inf"]);
        } else if size.trunc() == size && size <= integer_max {
            text.push(&[DecimalText::new(size as i64).as_bytes()]);
        } else {
            text.push_decimal(decimal_digits::of(size));
        }
        text
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[..self.len]
    }

    pub fn as_str(&self) -> &str {
        str::from_utf8(self.as_bytes()).expect("a number is ASCII")
    }

    #[inline]
    fn push(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.buffer[self.len..][..part.len()].copy_from_slice(part);
            self.len += part.len();
        }
    }

    fn push_sign(&mut self, value: f64) {
        if value.is_sign_negative() {
            self.push(&[b"-"]);
        }
    }

    fn push_decimal(&mut self, decimal: Decimal) {
        let (digits, zeros) = (DecimalText::new(decimal.digits as i64), |count: i32| &b"00000000"[..count as usize]);
        let digits = digits.as_bytes();
        let count = digits.len() as i32;
        let exponent = decimal.exponent + count - 1;
        // Number of digits before and after the point.
        let (before, behind) = (exponent + 1, count - exponent - 1);
        if behind <= 0 && exponent < count + 7 {
            self.push(&[digits, zeros(-behind)]);
        } else if behind > 0 && (behind < 7 || exponent.abs() < 4) {
            match before {
                ..=0 => self.push(&[b"0.", zeros(-before), digits]),
                _ => self.push(&[&digits[..before as usize], b".", &digits[before as usize..]]),
            }
        } else {
            let (first, rest) = digits.split_at(1);
            self.push(&[
                first,
                if rest.is_empty() { b"" } else { b"." },
                rest,
                if exponent < 0 { b"e" } else { b"e+" },
            ]);
            self.push(&[DecimalText::new(exponent.into()).as_bytes()]);
        }
    }
}

/// Formats a size in a readable unit: B, K, M, G, T or P.
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [char; 5] = ['K', 'M', 'G', 'T', 'P'];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let power = (bytes.ilog2() / 10).min(UNITS.len() as u32);
    format!("{:.2}{}", bytes as f64 / (1u64 << (10 * power)) as f64, UNITS[power as usize - 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_integers_parse() {
        for value in [0, 1, -1, 42, i64::MAX, i64::MIN, 1_000_000_007] {
            assert_eq!(parse_i64(value.to_string().as_bytes()), Some(value));
            assert_eq!(DecimalText::new(value).as_bytes(), value.to_string().as_bytes());
        }
        for text in
            ["", "-", "+1", " 1", "1 ", "01", "-0", "00", "1.0", "0x1", "9223372036854775808", "-9223372036854775809"]
        {
            assert_eq!(parse_i64(text.as_bytes()), None, "{text:?}");
        }
        assert_eq!(parse_u64(b"007"), Some(7));
        assert_eq!(parse_u64(b"18446744073709551616"), None);
    }

    #[test]
    fn a_measurement_has_the_usual_text() {
        let numbers =
            (-3000..3000).flat_map(|number| [1.0, 10.0, 1000.0, 7.0, 1e-9, 1e9].map(|it| f64::from(number) / it));
        for value in numbers.chain([-0.0, f64::INFINITY, f64::NAN, f64::MAX, f64::MIN_POSITIVE]) {
            let mut text = b"+".to_vec();
            append_measurement(&mut text, value);
            assert_eq!(text, format!("+{}", format_double(value)).as_bytes());
        }
    }

    #[test]
    fn digits_of_each_length_are_appended() {
        let powers = (0..20).map(|exponent| 10u64.pow(exponent));
        for number in powers.flat_map(|power| [power - 1, power, power + 1, u64::MAX / power]).chain(0..20_000) {
            let mut text = b":".to_vec();
            append_digits(&mut text, number);
            assert_eq!(text, format!(":{number}").as_bytes());
        }
    }

    #[test]
    fn doubles_are_formatted_with_the_fewest_digits() {
        for (value, text) in [
            (0.1, "0.1"),
            (-7.4, "-7.4"),
            (3.0, "3"),
            (-0.0, "-0"),
            (0.1 + 0.2, "0.30000000000000004"),
            (123456.789, "123456.789"),
            (1234.5678901234, "1234.5678901234"),
            (12345.67890123, "1.234567890123e+4"),
            (1e17, "100000000000000000"),
            (4e18, "4000000000000000000"),
            (5e18, "5e+18"),
            (12345678901234567000.0, "12345678901234567000"),
            (1267650600228229401496703205376.0, "1.2676506002282294e+30"),
            (f64::MAX, "1.7976931348623157e+308"),
            (5e-324, "5e-324"),
            (1e-5, "0.00001"),
            (1e-7, "1e-7"),
            (0.0001234567, "1.234567e-4"),
            (0.001234567, "0.001234567"),
            (-1.5e-9, "-1.5e-9"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ] {
            assert_eq!(format_double(value), text);
        }
    }
}

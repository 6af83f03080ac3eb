//! Parses doubles like C's `strtod`, with the restrictions of Redis.

/// Parses the whole text as a number. Accepts decimal, hexadecimal and `inf`. Rejects white space, NaN, overflow, and
/// underflow to zero.
#[inline]
pub fn parse_double(text: &[u8]) -> Option<f64> {
    if let Some(value) = parse_short_decimal(text) {
        return Some(value);
    }
    let (value, in_range) = parse_lenient(text)?;
    in_range.then_some(value)
}

/// Parses up to 15 bytes of digits with an optional point. The digits and their power of ten fit exactly into doubles,
/// so the division gives the nearest double.
#[inline]
fn parse_short_decimal(text: &[u8]) -> Option<f64> {
    if text.len() > 15 || !text.first()?.is_ascii_digit() {
        return None;
    }
    let (mut digits, mut divisor) = (0i64, None);
    for byte in text {
        match byte {
            b'0'..=b'9' => (digits, divisor) = (digits * 10 + i64::from(byte - b'0'), divisor.map(|it| it * 10)),
            b'.' if divisor.is_none() => divisor = Some(1i64),
            _ => return None,
        }
    }
    Some(divisor.map_or(digits as f64, |divisor| digits as f64 / divisor as f64))
}

/// Parses the limit of a range, such as a score in ZRANGEBYSCORE. Unlike [`parse_double`], allows leading white space.
/// Overflow gives infinity, underflow gives zero, and an empty text is zero.
pub fn parse_bound(text: &[u8]) -> Option<f64> {
    if text.is_empty() {
        return Some(0.0);
    }
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let start = text.iter().position(|byte| !is_space(byte))?;
    parse_lenient(&text[start..]).map(|(value, _)| value)
}

/// Parses a number, and returns `(value, in_range)`. `in_range` is false after an overflow to infinity or an underflow
/// to zero.
fn parse_lenient(text: &[u8]) -> Option<(f64, bool)> {
    let unsigned = text.strip_prefix(b"-").or(text.strip_prefix(b"+")).unwrap_or(text);
    if let [b'0', b'x' | b'X', digits @ ..] = unsigned {
        let (value, in_range) = parse_hexadecimal(digits)?;
        return Some((if text[0] == b'-' { -value } else { value }, in_range));
    }
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    if value.is_nan() {
        return None;
    }
    let mantissa = || unsigned.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let in_range = match value {
        0.0 => !mantissa().any(|digit| matches!(digit, b'1'..=b'9')),
        _ if value.is_infinite() => unsigned[0].eq_ignore_ascii_case(&b'i'),
        _ => true,
    };
    Some((value, in_range))
}

/// Parses hexadecimal digits with an optional point and an optional exponent of two after `p`.
fn parse_hexadecimal(text: &[u8]) -> Option<(f64, bool)> {
    /// Upper limit for the parsed exponent. A larger exponent overflows or underflows anyway, even with the longest
    /// possible mantissa.
    const EXPONENT_MAX: i64 = 1 << 40;
    let split = text.iter().position(|byte| byte.eq_ignore_ascii_case(&b'p')).unwrap_or(text.len());
    let (digits, exponent_text) = (&text[..split], text.get(split + 1..));
    let (mut mantissa, mut exponent, mut digit_count, mut after_point) = (0u64, 0i64, 0, false);
    for byte in digits {
        if *byte == b'.' && !after_point {
            after_point = true;
            continue;
        }
        let digit = u64::from(char::from(*byte).to_digit(16)?);
        digit_count += 1;
        if mantissa >> 58 == 0 {
            mantissa = mantissa << 4 | digit;
            exponent -= if after_point { 4 } else { 0 };
        } else {
            // The mantissa is full, so further digits only affect rounding. Record a nonzero digit in the lowest bit.
            mantissa |= u64::from(digit != 0);
            exponent += if after_point { 0 } else { 4 };
        }
    }
    if let Some(text) = exponent_text {
        let number = text.strip_prefix(b"-").or(text.strip_prefix(b"+")).unwrap_or(text);
        if number.is_empty() || !number.iter().all(u8::is_ascii_digit) {
            return None;
        }
        let add = |sum: i64, digit: &u8| (sum * 10 + i64::from(digit - b'0')).min(EXPONENT_MAX);
        let written = number.iter().fold(0, add);
        exponent += if text[0] == b'-' { -written } else { written };
    }
    if digit_count == 0 {
        return None;
    }
    let mut value = mantissa as f64;
    let mut left = exponent.clamp(-3000, 3000);
    while left != 0 {
        let step = left.clamp(-500, 500);
        value *= 2f64.powi(step as i32);
        left -= step;
    }
    Some((value, mantissa == 0 || value != 0.0 && value.is_finite()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_decimals_are_rounded_like_other_numbers() {
        for number in 0..100_000u64 {
            let mut text = format!("{:020}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            text.drain(..2 + number as usize % 18);
            text.insert(number as usize / 18 % (text.len() + 1), '.');
            assert_eq!(parse_double(text.as_bytes()), text.parse().ok(), "{text}");
        }
        assert_eq!((parse_double(b"1.2.3"), parse_double(b"1..")), (None, None));
    }

    #[test]
    fn texts_are_parsed_like_in_c() {
        let fine = [
            ("0", 0.0),
            ("-0", -0.0),
            ("1.5", 1.5),
            ("+1e3", 1000.0),
            (".5", 0.5),
            ("5.", 5.0),
            ("inf", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("123456789012345", 123_456_789_012_345.0),
            ("0x10", 16.0),
            ("-0x1.8p1", -3.0),
            ("0x.8", 0.5),
            ("0x1ffffffffffffffff", 36_893_488_147_419_103_232.0),
            ("5e-324", 5e-324),
        ];
        for (text, value) in fine {
            assert_eq!(parse_double(text.as_bytes()).map(f64::to_bits), Some(value.to_bits()), "{text}");
        }
        for text in
            ["", " 1", "1 ", "nan", "-nan", "1e", "e1", ".", "1e400", "-1e400", "1e-400", "0x", "0xp1", "0x1p", "abc"]
        {
            assert_eq!(parse_double(text.as_bytes()), None, "{text}");
        }
        let bounds = [("", 0.0), (" 1", 1.0), ("1e400", f64::INFINITY), ("1e-400", 0.0), ("-inf", f64::NEG_INFINITY)];
        for (text, value) in bounds {
            assert_eq!(parse_bound(text.as_bytes()), Some(value), "{text}");
        }
        assert_eq!((parse_bound(b" "), parse_bound(b"nan"), parse_bound(b"1x")), (None, None, None));
    }
}

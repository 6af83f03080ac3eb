//! Short decimal numbers with exact sums and comparisons. They are much faster than long doubles in software.

use super::long_double::LongDouble;

/// Maximum length of a number without its sign, and the number of digits after the point that are stored.
const DIGITS: usize = 18;
/// For each number of digits after the point, the factor that extends them to [`DIGITS`].
const SCALES: [i64; DIGITS + 1] = {
    let (mut scales, mut at) = ([1; DIGITS + 1], DIGITS);
    while at > 0 {
        scales[at - 1] = scales[at] * 10;
        at -= 1;
    }
    scales
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FixedPoint(i128);

impl FixedPoint {
    pub const ZERO: FixedPoint = FixedPoint(0);
    pub const MIN: FixedPoint = FixedPoint(i128::MIN);
    pub const MAX: FixedPoint = FixedPoint(i128::MAX);

    /// Parses `[-]digits[.digits]`. Returns `None` for other forms, for longer numbers, and for a negative zero.
    #[inline(always)]
    pub fn parse(text: &[u8]) -> Option<FixedPoint> {
        let (is_negative, text) = text.strip_prefix(b"-").map_or((false, text), |rest| (true, rest));
        if !(1..=DIGITS).contains(&text.len()) {
            return None;
        }
        let (mut integer, mut after_point) = (0, 0);
        for (at, byte) in text.iter().enumerate() {
            match byte.wrapping_sub(b'0') {
                digit @ ..10 => integer = integer * 10 + i64::from(digit),
                _ if *byte == b'.' && after_point == 0 && at > 0 => after_point = text.len() - 1 - at,
                _ => return None,
            }
        }
        let signed = if is_negative { Some(-integer).filter(|signed| *signed < 0)? } else { integer };
        Some(FixedPoint(i128::from(signed) * i128::from(SCALES[after_point])))
    }

    #[inline]
    pub fn checked_add(self, other: FixedPoint) -> Option<FixedPoint> {
        self.0.checked_add(other.0).map(FixedPoint)
    }

    pub fn to_long_double(self) -> LongDouble {
        LongDouble::parse(format!("{}e-{DIGITS}", self.0).as_bytes()).expect("a long double has a wider range")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Rng;

    #[test]
    fn each_accepted_text_has_the_value_of_its_long_double() {
        let (mut rng, mut accepted) = (Rng::from_seed(1), 0);
        for _ in 0..20_000 {
            let text: Vec<u8> = (0..rng.below(22)).map(|_| b"000123456789999.-e"[rng.below(18) as usize]).collect();
            if let Some(number) = FixedPoint::parse(&text) {
                assert_eq!(Some(number.to_long_double()), LongDouble::parse(&text), "{}", text.escape_ascii());
                accepted += 1;
            }
        }
        assert!(accepted > 2000, "{accepted}");
    }
}

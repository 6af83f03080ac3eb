//! Finds the decimal digits of a double with Grisu2 (Florian Loitsch, "Printing Floating-Point Numbers Quickly and
//! Accurately with Integers", 2010).
//!
//! The digits always parse back to the same double. For a few doubles, other methods find fewer digits or another last
//! digit. Cairn needs exactly the digits of Redis, because Redis stores a text in an array as a double if the double
//! has this text. So the powers of ten and the rounding must stay as they are.

/// The number `mantissa` × 2^`exponent`.
#[derive(Clone, Copy)]
struct Binary {
    mantissa: u64,
    exponent: i32,
}

/// The number `digits` × 10^`exponent`.
#[derive(Debug, PartialEq, Eq)]
pub struct Decimal {
    pub digits: u64,
    pub exponent: i32,
}

const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;
/// Exponent of the smallest positive double.
const EXPONENT_MIN: i32 = -1074;
/// Exponents that a number may have after it was scaled. Its integer part then has 4 to 32 bits.
const SCALED_EXPONENTS: std::ops::RangeInclusive<i32> = -60..=-32;

const FIRST_POWER: i32 = -348;
const POWER_STEP: i32 = 8;
const POWER_COUNT: usize = 87;
/// Every eighth power of ten, from 10^-348 to 10^340.
static POWERS: [Binary; POWER_COUNT] = {
    let (mut powers, mut index) = ([Binary { mantissa: 0, exponent: 0 }; POWER_COUNT], 0);
    while index < POWER_COUNT {
        powers[index] = power_of_ten(FIRST_POWER + index as i32 * POWER_STEP);
        index += 1;
    }
    powers
};

/// Computes 10^`power` with 124 bits, and rounds it to 64 bits.
const fn power_of_ten(power: i32) -> Binary {
    let (mut mantissa, mut exponent, mut steps) = (1u128 << 127, -127, power.unsigned_abs());
    while steps > 0 {
        (mantissa, exponent) = if power > 0 { ((mantissa >> 4) * 10, exponent + 4) } else { (mantissa / 10, exponent) };
        let zeros = mantissa.leading_zeros();
        (mantissa, exponent, steps) = (mantissa << zeros, exponent - zeros as i32, steps - 1);
    }
    Binary { mantissa: rounded_high_half(mantissa), exponent: exponent + 64 }
}

const fn rounded_high_half(number: u128) -> u64 {
    ((number + (1 << 63)) >> 64) as u64
}

/// Returns a power of ten that brings a number with this exponent into [`SCALED_EXPONENTS`], and its decimal exponent.
fn find_scale(exponent: i32) -> (Binary, i32) {
    // Sometimes two powers fit. The start of the search decides between them.
    let estimate = (f64::from(-(exponent + POWER_COUNT as i32)) * std::f64::consts::LOG10_2) as i32;
    let mut index = (estimate - FIRST_POWER) / POWER_STEP;
    loop {
        let power = POWERS[index as usize];
        let scaled = exponent + power.exponent + 64;
        if SCALED_EXPONENTS.contains(&scaled) {
            return (power, FIRST_POWER + index * POWER_STEP);
        }
        index += if scaled < *SCALED_EXPONENTS.start() { 1 } else { -1 };
    }
}

/// Returns the digits of a positive, finite double.
pub fn of(value: f64) -> Decimal {
    assert!(value.is_finite() && value > 0.0, "{value} has no digits");
    let fraction = value.to_bits() & ((1 << FRACTION_BITS) - 1);
    let (mantissa, exponent) = match (value.to_bits() >> FRACTION_BITS) as i32 {
        0 => (fraction, EXPONENT_MIN),
        biased => (fraction | 1 << FRACTION_BITS, EXPONENT_MIN + biased - 1),
    };
    // Each number between the borders parses to `value`. Below a power of two, the doubles are twice as dense.
    let middle = 4 * mantissa;
    let (low, high) = (middle - if fraction == 0 { 1 } else { 2 }, middle + 2);
    let shift = high.leading_zeros();
    let exponent = exponent - 2 - shift as i32;
    let (power, decimal_exponent) = find_scale(exponent);
    let [low, middle, high] =
        [low, middle, high].map(|number| rounded_high_half(u128::from(number << shift) * u128::from(power.mantissa)));
    // The scaled borders are rounded, so the digits must keep a distance from them.
    let found = shortest_between(low + 1, middle, high - 1, (exponent + power.exponent + 64).unsigned_abs());
    Decimal { exponent: found.exponent - decimal_exponent, ..found }
}

/// Returns the shortest number between `low` and `high` that is near `middle`. Each of the three has `fraction_bits`
/// binary digits after the point.
fn shortest_between(low: u64, middle: u64, high: u64, fraction_bits: u32) -> Decimal {
    let (mut width, mut distance) = (high - low, high - middle);
    // `unit` is the value of the last digit. `rest` is the part of `high` that the digits leave out.
    let (mut unit, mut exponent) = (1 << fraction_bits, 0);
    let (mut digits, mut rest) = (high >> fraction_bits, high & (unit - 1));
    // Only one of the next two loops runs. Neither divides by a variable, which is slow.
    while digits >= 10 && rest + digits % 10 * unit <= width {
        (digits, rest, unit, exponent) = (digits / 10, rest + digits % 10 * unit, unit * 10, exponent + 1);
    }
    while rest > width || rest == width && exponent < 0 {
        (rest, width, distance) = (rest * 10, width * 10, distance * 10);
        (digits, rest, exponent) = (digits * 10 + (rest >> fraction_bits), rest & (unit - 1), exponent - 1);
    }
    while rest < distance && width - rest >= unit && (rest + unit).abs_diff(distance) < distance - rest {
        (digits, rest) = (digits - 1, rest + unit);
    }
    Decimal { digits, exponent }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digits_are_those_of_redis() {
        for (value, digits, exponent) in [
            (0.5, 5, -1),
            (1200.0, 12, 2),
            (1_798_628_362.0 + 1.0 / 256.0, 17_986_283_620_039_062, -7),
            (1e23, 9_999_999_999_999_999, 7),
            (5e-324, 5, -324),
            (f64::MAX, 17_976_931_348_623_157, 292),
        ] {
            assert_eq!(of(value), Decimal { digits, exponent }, "{value}");
        }
    }

    #[test]
    fn the_digits_parse_to_the_same_double() {
        for biased in 0..2047u64 {
            let spread = |step: u64| (biased * 8 + step).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 12;
            for fraction in [0, 1, (1 << FRACTION_BITS) - 1].into_iter().chain((0..8).map(spread)) {
                let value = f64::from_bits((biased << FRACTION_BITS | fraction).max(1));
                let Decimal { digits, exponent } = of(value);
                assert_eq!(format!("{digits}e{exponent}").parse(), Ok(value));
            }
        }
    }
}

//! The coder for a column of values. Each value comes back bit for bit.
//!
//! ```text
//! values  number of decimal places (1 byte), a column of the values times this power of ten
//!     or  255, a column of the bits of the values
//! ```

use super::column;
use crate::Error;
use crate::bytes::take;

const BITS: u8 = 255;
const POWERS: [f64; 16] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];
/// With more places, the values can be binary fractions, whose bits are shorter.
const USUAL_PLACES_MAX: usize = 4;

/// Appends the column. There must be at least one value.
pub(super) fn encode(values: &[f64], out: &mut Vec<u8>) {
    let mut integers = Vec::with_capacity(values.len());
    let Some(places) = scale_all(values, &mut integers) else { return encode_bits(values, out) };
    let start = out.len();
    out.push(places as u8);
    column::encode(&integers, out);
    if places > USUAL_PLACES_MAX {
        let middle = out.len();
        encode_bits(values, out);
        let longer = if out.len() - middle < middle - start { start..middle } else { middle..out.len() };
        out.drain(longer);
    }
}

/// Takes a column of `count` values from `rest`, and appends them to `out`.
pub(super) fn decode(rest: &mut &[u8], count: usize, out: &mut Vec<f64>) -> Result<(), Error> {
    match take(rest)? {
        [BITS] => column::decode(rest, count, out, f64::from_bits),
        [0] => column::decode(rest, count, out, |integer| integer as i64 as f64),
        [places] => {
            let power = *POWERS.get(usize::from(places)).ok_or(Error::Invalid)?;
            column::decode(rest, count, out, |integer| integer as i64 as f64 / power)
        }
    }
}

fn encode_bits(values: &[f64], out: &mut Vec<u8>) {
    out.push(BITS);
    column::encode(&values.iter().map(|value| value.to_bits()).collect::<Vec<_>>(), out);
}

/// Returns the lowest number of places that is exact for all values, and leaves the scaled values in `integers`.
fn scale_all(values: &[f64], integers: &mut Vec<u64>) -> Option<usize> {
    let mut places = 0;
    loop {
        integers.clear();
        integers.extend(values.iter().map_while(|value| scale(*value, POWERS[places])));
        let Some(inexact) = values.get(integers.len()) else { return Some(places) };
        places = (places + 1..POWERS.len()).find(|places| scale(*inexact, POWERS[*places]).is_some())?;
    }
}

/// Returns `None` if the integer would not give the same value again. That includes -0 and NaN.
fn scale(value: f64, power: f64) -> Option<u64> {
    let integer = (value * power + 0.5_f64.copysign(value)) as i64;
    ((integer as f64 / power).to_bits() == value.to_bits()).then_some(integer as u64)
}

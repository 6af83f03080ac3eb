//! The bytes of a packed value. They exist only in memory, so a release can change them.
//!
//! ```text
//! tag                     then
//! 0 to 95                 a string of this length, in which no character needs an escape
//! INTEGER + 0 to 99       nothing: this integer
//! DECIMAL_16, _32 + n     an integer of 2 or 4 bytes: the digits of a float with n + 1 digits after the point
//! I16 to F64              the number
//! STRING, ESCAPED_STRING  length (4 bytes), the bytes in UTF-8
//! ARRAY, OBJECT           length of the items (2 bytes), their count (2 bytes), the items
//! LARGE                   nothing: it stands for the next large value of its chunk, and is never in a packed container
//! ```
//! An item of an object is a string with the name, and the value. Numbers are little-endian.

use crate::Number;

/// Maximum length of a packed value.
pub const BYTES_MAX: usize = 8192;
/// Length of the tag and the numbers before a container or a long string.
pub const HEADER_BYTES: usize = 5;

pub const INTEGER: u8 = 96;
const INTEGER_END: u8 = INTEGER + 100;
pub const DECIMAL_16: u8 = INTEGER_END;
pub const DECIMAL_32: u8 = DECIMAL_16 + SCALE_16_MAX as u8;
pub const NULL: u8 = DECIMAL_32 + SCALE_MAX as u8;
pub const FALSE: u8 = NULL + 1;
pub const TRUE: u8 = NULL + 2;
const I16: u8 = NULL + 3;
const I32: u8 = NULL + 4;
const I64: u8 = NULL + 5;
const U64: u8 = NULL + 6;
const F32: u8 = NULL + 7;
const F64: u8 = NULL + 8;
pub const LARGE: u8 = NULL + 9;
pub const STRING: u8 = NULL + 10;
pub const ESCAPED_STRING: u8 = NULL + 11;
pub const ARRAY: u8 = NULL + 12;
pub const OBJECT: u8 = NULL + 13;

const SCALE_16_MAX: usize = 8;
const SCALE_MAX: usize = 14;
/// Floats below 10 to the power of minus this number are written with an exponent.
const FIXED_SCALE_MAX: usize = 5;
const POWERS_OF_TEN: [u64; SCALE_MAX + 1] = {
    let (mut powers, mut index) = ([1; SCALE_MAX + 1], 1);
    while index <= SCALE_MAX {
        powers[index] = 10 * powers[index - 1];
        index += 1;
    }
    powers
};

/// The length of a value by its tag, or 0 if its header has the length.
static LENGTHS: [u8; 256] = {
    let (mut lengths, mut tag) = ([0; 256], 0);
    while tag < STRING {
        lengths[tag as usize] = match tag {
            ..INTEGER => 1 + tag,
            DECIMAL_16..DECIMAL_32 | I16 => 3,
            DECIMAL_32..NULL | I32 | F32 => 5,
            I64 | U64 | F64 => 9,
            _ => 1,
        };
        tag += 1;
    }
    lengths
};

#[inline(always)]
fn after_tag<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *bytes[1..].first_chunk().expect("the value is complete")
}

/// Returns the length of the first value in `bytes`.
#[inline(always)]
pub fn length(bytes: &[u8]) -> usize {
    match LENGTHS[usize::from(bytes[0])] {
        0 if bytes[0] >= ARRAY => HEADER_BYTES + usize::from(u16::from_le_bytes(after_tag(bytes))),
        0 => HEADER_BYTES + u32::from_le_bytes(after_tag(bytes)) as usize,
        length => usize::from(length),
    }
}

/// Returns the number of items of a container.
#[inline]
pub fn count(container: &[u8]) -> usize {
    usize::from(u16::from_le_bytes([container[3], container[4]]))
}

#[inline]
pub fn set_header(container: &mut [u8], length: usize, count: usize) {
    assert!(length <= BYTES_MAX, "a longer value is not packed");
    let numbers = (length - HEADER_BYTES) as u32 | (count as u32) << 16;
    container[1..HEADER_BYTES].copy_from_slice(&numbers.to_le_bytes());
}

/// Returns the bytes of a string. `value` must end with the string.
#[inline(always)]
pub fn string(value: &[u8]) -> &[u8] {
    if value[0] < INTEGER { &value[1..] } else { &value[HEADER_BYTES..] }
}

/// Returns the digits of a decimal, and how many of them follow the point.
#[inline]
pub fn decimal(value: &[u8]) -> (i32, usize) {
    match value[0] {
        tag @ ..DECIMAL_32 => (i16::from_le_bytes(after_tag(value)).into(), usize::from(tag - DECIMAL_16) + 1),
        tag => (i32::from_le_bytes(after_tag(value)), usize::from(tag - DECIMAL_32) + 1),
    }
}

#[inline]
pub fn number(value: &[u8]) -> Number {
    match value[0] {
        tag @ INTEGER..INTEGER_END => Number::Integer((tag - INTEGER).into()),
        I16 => Number::Integer(i16::from_le_bytes(after_tag(value)).into()),
        I32 => Number::Integer(i32::from_le_bytes(after_tag(value)).into()),
        I64 => Number::Integer(i64::from_le_bytes(after_tag(value))),
        U64 => Number::Unsigned(u64::from_le_bytes(after_tag(value))),
        F32 => Number::Float(f32::from_le_bytes(after_tag(value)).into()),
        F64 => Number::Float(f64::from_le_bytes(after_tag(value))),
        // Both numbers are exact as floats. So the quotient is the float that is nearest to the decimal.
        DECIMAL_16..NULL => {
            let (digits, scale) = decimal(value);
            Number::Float(f64::from(digits) / POWERS_OF_TEN[scale] as f64)
        }
        tag => unreachable!("the tag {tag} is no number"),
    }
}

/// Returns a number in the first bytes of the array.
#[inline]
pub fn encode_number(number: Number) -> [u8; 9] {
    let (tag, word) = match number {
        Number::Integer(integer @ 0..100) => (INTEGER + integer as u8, 0),
        Number::Integer(integer) if i16::try_from(integer).is_ok() => (I16, integer as u64),
        Number::Integer(integer) if i32::try_from(integer).is_ok() => (I32, integer as u64),
        Number::Integer(integer) => (I64, integer as u64),
        Number::Unsigned(integer) => (U64, integer),
        Number::Float(float) if f64::from(float as f32) == float => (F32, (float as f32).to_bits().into()),
        Number::Float(float) => (F64, float.to_bits()),
    };
    with_tag(tag, word)
}

#[inline]
fn with_tag(tag: u8, word: u64) -> [u8; 9] {
    let mut bytes = [tag; 9];
    bytes[1..].copy_from_slice(&word.to_le_bytes());
    bytes
}

/// Like [`encode_number`], for a float with `scale` digits after the point. Returns `None` unless these digits are few,
/// and are the shortest text of the float.
#[inline]
pub fn encode_decimal(mut digits: i64, mut scale: usize) -> Option<[u8; 9]> {
    while scale > 1 && digits % 10 == 0 {
        (digits, scale) = (digits / 10, scale - 1);
    }
    let is_fixed = scale <= SCALE_MAX && digits.unsigned_abs() >= POWERS_OF_TEN[scale.saturating_sub(FIXED_SCALE_MAX)];
    let first_tag = if scale <= SCALE_16_MAX && i16::try_from(digits).is_ok() { DECIMAL_16 } else { DECIMAL_32 };
    (is_fixed && i32::try_from(digits).is_ok()).then(|| with_tag(first_tag + (scale - 1) as u8, digits as u64))
}

#[inline]
pub fn push_number(out: &mut Vec<u8>, encoded: [u8; 9]) {
    // Copying a fixed number of bytes is faster.
    let end = out.len() + length(&encoded);
    out.extend_from_slice(&encoded);
    out.truncate(end);
}

/// Appends a string in which no character needs an escape.
#[inline]
pub fn push_plain_string(out: &mut Vec<u8>, string: &[u8]) {
    if string.len() < usize::from(INTEGER) {
        out.push(string.len() as u8);
        out.extend_from_slice(string);
    } else {
        push_with_length(out, STRING, string);
    }
}

pub fn push_string(out: &mut Vec<u8>, string: &[u8]) {
    if plain_length(string) == string.len() {
        push_plain_string(out, string);
    } else {
        push_with_length(out, ESCAPED_STRING, string);
    }
}

fn push_with_length(out: &mut Vec<u8>, tag: u8, string: &[u8]) {
    out.push(tag);
    out.extend_from_slice(&u32::try_from(string.len()).expect("a name is shorter than 4 GB").to_le_bytes());
    out.extend_from_slice(string);
}

/// Returns the number of bytes before the first quotation mark, backslash or control character.
#[inline(always)]
pub fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        // The subtraction sets the highest bit of the first byte that is below `bound`.
        let below = |word: u64, bound: u64| word.wrapping_sub(ONES * bound) & !word;
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = (below(word, 0x20) | equal(b'"') | equal(b'\\')) & (ONES << 7);
        if found != 0 {
            return 8 * index + found.trailing_zeros() as usize / 8;
        }
    }
    8 * words.len() + rest.iter().take_while(|byte| !matches!(byte, ..0x20 | b'"' | b'\\')).count()
}

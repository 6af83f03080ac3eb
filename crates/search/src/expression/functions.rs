//! The functions of expressions. As in Redis, those for text count bytes, and change only the case of ASCII letters.

use std::ops::RangeInclusive;

use chrono::Datelike;

use super::Scalar;
use super::time::{format_time, parse_time, with_time};
use crate::error::ExpressionError as Error;
use crate::place::{distance_m, parse_degrees};

const TIME_FORMAT_BYTES_MAX: usize = 1024;
const SPLIT_PARTS_MAX: usize = 1024;

/// `None` means that an argument is invalid.
type Outcome = Option<Scalar<'static>>;
/// The name, the number of arguments, and the code.
type Row = (&'static str, RangeInclusive<usize>, fn(&[Scalar<'_>]) -> Outcome);

const FUNCTIONS: [Row; 29] = [
    ("abs", 1..=1, |values| with_number(values, f64::abs)),
    ("ceil", 1..=1, |values| with_number(values, f64::ceil)),
    ("exp", 1..=1, |values| with_number(values, f64::exp)),
    ("floor", 1..=1, |values| with_number(values, f64::floor)),
    ("log", 1..=1, |values| with_number(values, f64::ln)),
    ("log2", 1..=1, |values| with_number(values, f64::log2)),
    ("sqrt", 1..=1, |values| with_number(values, f64::sqrt)),
    ("contains", 2..=2, count_occurrences),
    ("format", 1..=usize::MAX, format),
    ("lower", 1..=1, |values| Some(text(&values[0]).map_or(Scalar::Null, |text| text.to_ascii_lowercase().into()))),
    ("split", 1..=3, split),
    ("startswith", 2..=2, |values| Some(text(&values[0])?.starts_with(text(&values[1])?).into())),
    ("strlen", 1..=1, |values| Some(Scalar::Number(text(&values[0])?.len() as f64))),
    ("substr", 3..=3, substring),
    ("to_number", 1..=1, |values| values[0].to_number().map(Scalar::Number)),
    ("to_str", 1..=1, |values| Some(values[0].to_text().into_owned().into())),
    ("upper", 1..=1, |values| Some(text(&values[0]).map_or(Scalar::Null, |text| text.to_ascii_uppercase().into()))),
    ("day", 1..=1, |values| with_time(values, |time| time.timestamp() / 86_400 * 86_400)),
    ("dayofmonth", 1..=1, |values| with_time(values, |time| time.day().into())),
    ("dayofweek", 1..=1, |values| with_time(values, |time| time.weekday().num_days_from_sunday().into())),
    ("dayofyear", 1..=1, |values| with_time(values, |time| time.ordinal0().into())),
    ("hour", 1..=1, |values| with_time(values, |time| time.timestamp() / 3600 * 3600)),
    ("minute", 1..=1, |values| with_time(values, |time| time.timestamp() / 60 * 60)),
    ("month", 1..=1, |values| with_time(values, |time| (time.timestamp() / 86_400 - i64::from(time.day0())) * 86_400)),
    ("monthofyear", 1..=1, |values| with_time(values, |time| time.month0().into())),
    ("parsetime", 2..=2, |values| {
        Some(parse_time(text(&values[0])?, text(&values[1])?).map_or(Scalar::Null, Scalar::Number))
    }),
    ("timefmt", 1..=2, |values| {
        Some(
            format_time(
                &values[0],
                text_or(values.get(1), b"%FT%TZ").filter(|format| format.len() <= TIME_FORMAT_BYTES_MAX)?,
            )
            .map_or(Scalar::Null, Scalar::from),
        )
    }),
    ("year", 1..=1, |values| with_time(values, |time| time.year().into())),
    ("geodistance", 2..=4, distance),
];

/// An index into [`FUNCTIONS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Function(usize);

impl Function {
    pub fn find(name: &[u8]) -> Option<Function> {
        FUNCTIONS.iter().position(|(known, ..)| known.as_bytes() == name).map(Function)
    }

    pub fn takes(self, argument_count: usize) -> bool {
        FUNCTIONS[self.0].1.contains(&argument_count)
    }

    pub fn call(self, arguments: &[Scalar<'_>]) -> Result<Scalar<'static>, Error> {
        let (name, _, code) = &FUNCTIONS[self.0];
        code(arguments).ok_or(Error::InvalidArgument(name))
    }
}

fn text<'v>(value: &'v Scalar<'_>) -> Option<&'v [u8]> {
    if let Scalar::Text(text) = value { Some(text) } else { None }
}

fn text_or<'v>(value: Option<&'v Scalar<'_>>, default: &'static [u8]) -> Option<&'v [u8]> {
    value.map_or(Some(default), text)
}

fn with_number(values: &[Scalar<'_>], function: fn(f64) -> f64) -> Outcome {
    Some(Scalar::Number(values[0].to_number().map_or(f64::NAN, function)))
}

/// Occurrences can overlap. The algorithm of Knuth, Morris and Pratt keeps the work linear.
fn count_occurrences(values: &[Scalar<'_>]) -> Outcome {
    let (text, wanted) = (text(&values[0])?, text(&values[1])?);
    if wanted.is_empty() || wanted.len() > text.len() {
        return Some(Scalar::Number((text.len() + 1).saturating_sub(wanted.len()) as f64));
    }
    // For each length of a partial match, the longest shorter one that ends at the same byte.
    let mut shorter = vec![0_u32; 2];
    let extend = |shorter: &[u32], mut length: u32, byte: &u8| {
        while length > 0 && wanted.get(length as usize) != Some(byte) {
            length = shorter[length as usize];
        }
        length + u32::from(wanted[length as usize] == *byte)
    };
    for byte in &wanted[1..] {
        shorter.push(extend(&shorter, shorter[shorter.len() - 1], byte));
    }
    let lengths = text.iter().scan(0, |length, byte| {
        *length = extend(&shorter, *length, byte);
        Some(*length as usize)
    });
    Some(Scalar::Number(lengths.filter(|length| *length == wanted.len()).count() as f64))
}

/// The format has `%s` and `%%`.
fn format(values: &[Scalar<'_>]) -> Outcome {
    let (mut format, mut values, mut out) = (text(&values[0])?.iter(), values[1..].iter(), Vec::new());
    while let Some(byte) = format.next() {
        match if *byte == b'%' { format.next()? } else { &0 } {
            0 | b'%' => out.push(*byte),
            b's' => match values.next()? {
                Scalar::Null => out.extend_from_slice(b"(null)"),
                value => out.extend_from_slice(&value.to_text()),
            },
            _ => return None,
        }
    }
    Some(out.into())
}

/// The arguments are a text, the separators, and the bytes to remove around each part. Empty parts are left out.
fn split(values: &[Scalar<'_>]) -> Outcome {
    let set_of = |bytes: &[u8]| std::array::from_fn::<_, 256, _>(|byte| memchr::memchr(byte as u8, bytes).is_some());
    let (separators, removed) = (set_of(text_or(values.get(1), b",")?), set_of(text_or(values.get(2), b" ")?));
    let trim = |part: &[u8]| {
        let is_kept = |byte: &u8| !removed[usize::from(*byte)];
        Some(part[part.iter().position(is_kept)?..=part.iter().rposition(is_kept)?].to_vec().into())
    };
    let parts: Vec<_> = text(&values[0])?
        .split(|byte| separators[usize::from(*byte)])
        .filter_map(trim)
        .take(SPLIT_PARTS_MAX + 1)
        .collect();
    (parts.len() <= SPLIT_PARTS_MAX).then_some(Scalar::List(parts))
}

/// The arguments are a text, an offset and a length. A negative number counts from the end.
fn substring(values: &[Scalar<'_>]) -> Outcome {
    let (text, offset, length) = (text(&values[0])?, values[1].to_number()? as i64, values[2].to_number()? as i64);
    let from_end = |distance: i64| text.len().checked_sub(distance.unsigned_abs() as usize);
    let start = if offset < 0 { from_end(offset).unwrap_or(text.len()) } else { offset as usize };
    let end = if length < 0 { from_end(length).unwrap_or(0) } else { start.saturating_add(length as usize) };
    Some(text.get(start..end.min(text.len())).unwrap_or_default().to_vec().into())
}

/// Each of the two places is a text such as `13.4,52.5`, or two numbers. Returns meters with two decimals.
fn distance(mut values: &[Scalar<'_>]) -> Outcome {
    let mut take_place = || match values.split_off_first()? {
        Scalar::Text(text) if let Some(place) = parse_degrees(text) => Some(place),
        longitude => Some((longitude.to_number()?, values.split_off_first()?.to_number()?)),
    };
    let meters = distance_m(take_place()?, take_place()?);
    values.is_empty().then_some(Scalar::Number((meters * 100.0).round() / 100.0))
}

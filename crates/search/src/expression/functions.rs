//! The functions of expressions. Those for text count and compare the characters of the composed text.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chrono::Datelike;

use super::Scalar;
use super::time::{format_time, parse_time, with_time};
use crate::error::ExpressionError as Error;
use crate::number::Number;
use crate::place::{distance_m, parse_degrees};
use crate::text::{characters, composed, lower_case, upper_case};

const TIME_FORMAT_BYTES_MAX: usize = 1024;
const SPLIT_PARTS_MAX: usize = 1 << 20;

/// `None` means that an argument is invalid.
type Outcome = Option<Scalar<'static>>;
/// The name, the number of arguments, and the code.
type Row = (&'static str, RangeInclusive<usize>, fn(&[Scalar<'_>]) -> Outcome);

const FUNCTIONS: [Row; 29] = [
    ("abs", 1..=1, |values| with_exact(values, |it| if it.to_f64().is_sign_negative() { -it } else { it })),
    ("ceil", 1..=1, |values| with_exact(values, |it| whole(it, f64::ceil))),
    ("exp", 1..=1, |values| with_number(values, f64::exp)),
    ("floor", 1..=1, |values| with_exact(values, |it| whole(it, f64::floor))),
    ("log", 1..=1, |values| with_number(values, f64::ln)),
    ("log2", 1..=1, |values| with_number(values, f64::log2)),
    ("sqrt", 1..=1, |values| with_number(values, f64::sqrt)),
    ("contains", 2..=2, count_occurrences),
    ("format", 1..=usize::MAX, format),
    ("lower", 1..=1, |values| {
        Some(text(&values[0]).map_or(Scalar::Null, |text| lower_case(text, &mut Vec::new()).to_vec().into()))
    }),
    ("split", 1..=3, split),
    ("startswith", 2..=2, |values| Some(letters(&values[0])?.starts_with(&letters(&values[1])?).into())),
    ("strlen", 1..=1, |values| Some((character_count(&letters(&values[0])?) as f64).into())),
    ("substr", 3..=3, substring),
    ("to_number", 1..=1, |values| values[0].to_number().map(Scalar::Number)),
    ("to_str", 1..=1, |values| Some(values[0].to_text().into_owned().into())),
    ("upper", 1..=1, |values| Some(text(&values[0]).map_or(Scalar::Null, |text| upper_case(text).into()))),
    ("day", 1..=1, |values| with_time(values, |time| time.timestamp() / 86_400 * 86_400)),
    ("dayofmonth", 1..=1, |values| with_time(values, |time| time.day().into())),
    ("dayofweek", 1..=1, |values| with_time(values, |time| time.weekday().num_days_from_sunday().into())),
    ("dayofyear", 1..=1, |values| with_time(values, |time| time.ordinal0().into())),
    ("hour", 1..=1, |values| with_time(values, |time| time.timestamp() / 3600 * 3600)),
    ("minute", 1..=1, |values| with_time(values, |time| time.timestamp() / 60 * 60)),
    ("month", 1..=1, |values| with_time(values, |time| (time.timestamp() / 86_400 - i64::from(time.day0())) * 86_400)),
    ("monthofyear", 1..=1, |values| with_time(values, |time| time.month0().into())),
    ("parsetime", 2..=2, |values| {
        Some(parse_time(text(&values[0])?, text(&values[1])?).map_or(Scalar::Null, Scalar::from))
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
    Some(values[0].to_f64().map_or(f64::NAN, function).into())
}

fn with_exact(values: &[Scalar<'_>], function: fn(Number) -> Number) -> Outcome {
    Some(values[0].to_number().map_or(f64::NAN.into(), |number| Scalar::Number(function(number).as_calculated())))
}

fn whole(number: Number, round: fn(f64) -> f64) -> Number {
    if number.large_integer().is_some() { number } else { round(number.to_f64()).into() }
}

fn letters<'v>(value: &'v Scalar<'_>) -> Option<Cow<'v, [u8]>> {
    text(value).map(composed)
}

fn character_count(text: &[u8]) -> usize {
    if text.is_ascii() { text.len() } else { characters(text).count() }
}

/// Occurrences can overlap. The algorithm of Knuth, Morris and Pratt keeps the work linear.
fn count_occurrences(values: &[Scalar<'_>]) -> Outcome {
    let (text, wanted) = (letters(&values[0])?, letters(&values[1])?);
    if wanted.is_empty() || wanted.len() > text.len() {
        return Some(Scalar::from(if wanted.is_empty() { character_count(&text) as f64 + 1.0 } else { 0.0 }));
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
    Some(Scalar::from(lengths.filter(|length| *length == wanted.len()).count() as f64))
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

/// The arguments are a text, the separators, and the characters to remove around each part. Empty parts are left out.
fn split(values: &[Scalar<'_>]) -> Outcome {
    let set_of = |at: usize, default| Some(characters(text_or(values.get(at), default)?).collect::<BTreeSet<_>>());
    let (text, separators, removed) = (text(&values[0])?, set_of(1, b",")?, set_of(2, b" ")?);
    let (mut parts, mut part, mut at) = (Vec::new(), None::<(usize, usize)>, 0);
    for character in characters(text).map(Some).chain([None]) {
        let end = at + character.map_or(0, <[u8]>::len);
        match character {
            _ if parts.len() > SPLIT_PARTS_MAX => break,
            Some(character) if !separators.contains(character) => {
                if !removed.contains(character) {
                    part.get_or_insert((at, end)).1 = end;
                }
            }
            _ => parts.extend(part.take().map(|(start, end)| Scalar::from(text[start..end].to_vec()))),
        }
        at = end;
    }
    (parts.len() <= SPLIT_PARTS_MAX).then_some(Scalar::List(parts))
}

/// The arguments are a text, an offset and a length. A negative number counts from the end.
fn substring(values: &[Scalar<'_>]) -> Outcome {
    let (text, offset, length) = (letters(&values[0])?, values[1].to_f64()? as i64, values[2].to_f64()? as i64);
    let from_end = |distance: i64| character_count(&text).checked_sub(distance.unsigned_abs() as usize);
    let start = if offset < 0 { from_end(offset).unwrap_or(text.len()) } else { offset as usize };
    let end = if length < 0 { from_end(length).unwrap_or(0) } else { start.saturating_add(length as usize) };
    Some(characters(&text).take(end).skip(start).flatten().copied().collect::<Vec<u8>>().into())
}

/// Each of the two places is a text such as `13.4,52.5`, or two numbers. Returns meters with two decimals.
fn distance(mut values: &[Scalar<'_>]) -> Outcome {
    let mut take_place = || match values.split_off_first()? {
        Scalar::Text(text) if let Some(place) = parse_degrees(text) => Some(place),
        longitude => Some((longitude.to_f64()?, values.split_off_first()?.to_f64()?)),
    };
    let meters = distance_m(take_place()?, take_place()?);
    values.is_empty().then_some(Scalar::from((meters * 100.0).round() / 100.0))
}

//! Finds members in the JSON text of attributes. As in Redis, the text after the last needed member can be invalid.

use std::borrow::Cow;

use super::Value;

/// A position in a JSON text.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'j>(&'j [u8]);

impl<'j> Scanner<'j> {
    /// Returns a scanner before the first member, or `None` if the text is no object.
    pub fn of_object(text: &'j [u8]) -> Option<Scanner<'j>> {
        text.trim_ascii_start().strip_prefix(b"{").map(Scanner)
    }

    /// Returns the name and the text of the next member. Returns `None` at the end, and at invalid text.
    #[inline]
    pub fn next_member(&mut self) -> Option<(&'j [u8], &'j [u8])> {
        let name = self.next_item().and_then(|name| name.strip_prefix(b"\"")?.strip_suffix(b"\""))?;
        self.0 = self.0.trim_ascii_start().strip_prefix(b":")?;
        Some((name, self.next_in_list()?))
    }

    /// Like [`Scanner::next_item`]. Also skips a comma after the value. Without a comma, the list ends.
    #[inline]
    fn next_in_list(&mut self) -> Option<&'j [u8]> {
        let item = self.next_item()?;
        self.0 = self.0.trim_ascii_start().strip_prefix(b",").unwrap_or_default();
        Some(item)
    }

    /// Returns the text of the next value.
    #[inline]
    fn next_item(&mut self) -> Option<&'j [u8]> {
        self.0 = self.0.trim_ascii_start();
        let length = match self.0.first()? {
            b'"' => string_length(self.0)?,
            b'[' | b'{' => nested_length(self.0)?,
            _ => self.0.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count(),
        };
        self.0.split_off(..length).filter(|item| !item.is_empty())
    }
}

/// Returns the length of a string with its quotes. The first byte is the quote.
#[inline]
pub(super) fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    while *text.get(at)? != text[0] {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    Some(at + 1)
}

fn nested_length(text: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (1, 1_usize);
    while depth > 0 {
        match text.get(at)? {
            b'"' => at += string_length(&text[at..])? - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    Some(at)
}

/// Returns the values of an array, without checking them.
pub(super) fn items(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut scanner = Scanner(&array[1..]);
    std::iter::from_fn(move || scanner.next_in_list())
}

/// Converts the text of a value. Returns `None` for an object, an array with an object, and invalid text.
#[inline]
pub(super) fn value_of(text: &[u8]) -> Option<Value<'_>> {
    Some(match text {
        [b'"', content @ .., b'"'] if content.contains(&b'\\') => Value::EscapedText(content),
        [b'"', content @ .., b'"'] => Value::Text(content),
        [b'[', ..] if items(text).all(|item| item[0] == b'[' || value_of(item).is_some()) => Value::Array(text),
        [b'0'..=b'9' | b'-', ..] => Value::Number(parse_number(text)?),
        b"true" => Value::Number(1.0),
        b"false" => Value::Number(0.0),
        b"null" => Value::Null,
        _ => return None,
    })
}

#[inline]
pub(super) fn parse_number(text: &[u8]) -> Option<f64> {
    if (1..=15).contains(&text.len()) && text.iter().all(u8::is_ascii_digit) {
        return Some(text.iter().fold(0, |number, digit| 10 * number + i64::from(digit - b'0')) as f64);
    }
    str::from_utf8(text).ok()?.parse().ok()
}

/// Replaces the escapes of JSON. Any other character after a backslash stands for itself.
pub(super) fn unescape(mut text: &[u8]) -> Cow<'_, [u8]> {
    let mut out = Vec::with_capacity(text.len());
    while let Some(at) = memchr::memchr(b'\\', text) {
        out.extend_from_slice(&text[..at]);
        text = &text[at..];
        let units: Vec<u16> = std::iter::from_fn(|| take_unit(&mut text)).collect();
        out.extend_from_slice(String::from_utf16_lossy(&units).as_bytes());
        if let ([], [_, letter, rest @ ..]) = (&units[..], text) {
            out.push(b"bfnrt".iter().position(|known| known == letter).map_or(*letter, |at| b"\x08\x0c\n\r\t"[at]));
            text = rest;
        } else if units.is_empty() {
            break;
        }
    }
    out.extend_from_slice(text);
    out.into()
}

/// Takes an escape of the form `\u00e4`.
fn take_unit(text: &mut &[u8]) -> Option<u16> {
    let (digits, rest) = text.strip_prefix(b"\\u")?.split_at_checked(4)?;
    let unit = digits.iter().try_fold(0, |unit, digit| Some(16 * unit + char::from(*digit).to_digit(16)? as u16))?;
    *text = rest;
    Some(unit)
}

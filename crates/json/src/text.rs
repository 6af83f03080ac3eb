//! Writes values as JSON text. A float has the fewest digits that identify it, and always a point or an exponent.

use crate::packed::{
    self, ARRAY, DECIMAL_16, ESCAPED_STRING, FALSE, HEADER_BYTES, INTEGER, NULL, OBJECT, STRING, TRUE,
};
use crate::{Container, Error, Number, Value};

/// Returns the text without spaces.
pub fn of(value: Value<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(estimated_length(value));
    write(&mut out, value);
    out
}

/// Returns a length that is enough for the text of most values.
#[inline]
pub fn estimated_length(value: Value<'_>) -> usize {
    value.memory_bytes() + value.memory_bytes() / 2 + 32
}

/// Appends the text without spaces.
#[inline]
pub fn write(out: &mut Vec<u8>, value: Value<'_>) {
    match (value, value.as_container()) {
        (Value::Packed(bytes), _) => write_packed(out, bytes),
        (Value::Large(_), Some(container)) => write_large(out, container),
        (Value::Large(_), None) => write_string(out, value.as_string().expect("the value is a string")),
    }
}

pub(crate) fn brackets(is_object: bool) -> [u8; 2] {
    if is_object { *b"{}" } else { *b"[]" }
}

fn write_large(out: &mut Vec<u8>, container: Container<'_>) {
    let ([open, close], is_object) = (brackets(container.is_object()), container.is_object());
    out.push(open);
    for (index, value) in container.sequence_from(0).enumerate() {
        out.extend((index > 0).then_some(if is_object && index % 2 == 1 { b':' } else { b',' }));
        write(out, value);
    }
    out.push(close);
}

#[inline(always)]
fn write_packed(out: &mut Vec<u8>, value: &[u8]) {
    match value[0] {
        ..INTEGER | STRING => {
            out.push(b'"');
            out.extend_from_slice(packed::string(value));
            out.push(b'"');
        }
        ARRAY | OBJECT => write_packed_container(out, value),
        ESCAPED_STRING => write_string(out, packed::string(value)),
        NULL => out.extend_from_slice(b"null"),
        FALSE => out.extend_from_slice(b"false"),
        TRUE => out.extend_from_slice(b"true"),
        DECIMAL_16..NULL => write_decimal(out, packed::decimal(value)),
        _ => write_number(out, packed::number(value)),
    }
}

fn write_packed_container(out: &mut Vec<u8>, container: &[u8]) {
    let is_object = container[0] == OBJECT;
    let ([open, close], mut items) = (brackets(is_object), &container[HEADER_BYTES..]);
    // In an object, colons and commas take turns.
    let (mut separator, toggle) = if is_object { (b':', b':' ^ b',') } else { (b',', 0) };
    out.push(open);
    while !items.is_empty() {
        let value;
        (value, items) = items.split_at(packed::length(items));
        write_packed(out, value);
        if !items.is_empty() {
            out.push(separator);
        }
        separator ^= toggle;
    }
    out.push(close);
}

fn write_decimal(out: &mut Vec<u8>, (digits, scale): (i32, usize)) {
    let (mut text, mut rest) = ([b'-'; 20], digits.unsigned_abs());
    let (mut start, point) = (text.len(), text.len() - scale - 1);
    while rest > 0 || start >= point {
        start -= 1;
        if start == point {
            text[start] = b'.';
        } else {
            (text[start], rest) = (b'0' + (rest % 10) as u8, rest / 10);
        }
    }
    out.extend_from_slice(&text[start - usize::from(digits < 0)..]);
}

#[inline]
pub fn write_number(out: &mut Vec<u8>, number: Number) {
    match number {
        Number::Integer(digit @ 0..10) => out.push(b'0' + digit as u8),
        Number::Integer(integer) => out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes()),
        Number::Unsigned(integer) => out.extend_from_slice(itoa::Buffer::new().format(integer).as_bytes()),
        Number::Float(float) => out.extend_from_slice(ryu::Buffer::new().format_finite(float).as_bytes()),
    }
}

pub fn write_string(out: &mut Vec<u8>, string: &[u8]) {
    out.push(b'"');
    write_escaped(out, string);
    out.push(b'"');
}

/// Appends a part of a string, without quotation marks.
pub(crate) fn write_escaped(out: &mut Vec<u8>, mut string: &[u8]) {
    loop {
        let plain;
        (plain, string) = string.split_at(packed::plain_length(string));
        out.extend_from_slice(plain);
        let Some(&byte) = string.split_off_first() else { return };
        let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
        match b"\"\\\x08\x0c\n\r\t".iter().position(|special| *special == byte) {
            Some(index) => out.extend_from_slice(&[b'\\', b"\"\\bfnrt"[index]]),
            None => out.extend_from_slice(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)]),
        }
    }
}

/// The white space that the options INDENT, NEWLINE and SPACE of JSON.GET add to a text.
#[derive(Clone, Copy, Default)]
pub struct Layout<'a> {
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    pub space: &'a [u8],
}

/// Writes a text with a [`Layout`]. The caller can put containers of its own around the values.
pub struct Writer<'a> {
    pub text: Vec<u8>,
    layout: Layout<'a>,
    bytes_max: usize,
    depth: usize,
    /// True if the innermost open container has no item yet.
    is_first: bool,
}

impl<'a> Writer<'a> {
    /// Writing fails if the layout makes the text longer than `bytes_max`.
    #[inline]
    pub fn new(layout: Layout<'a>, capacity: usize, bytes_max: usize) -> Writer<'a> {
        Writer { text: Vec::with_capacity(capacity), layout, bytes_max, depth: 0, is_first: true }
    }

    #[inline]
    fn is_compact(&self) -> bool {
        self.layout.indent.is_empty() && self.layout.newline.is_empty() && self.layout.space.is_empty()
    }

    #[inline]
    pub fn open(&mut self, bracket: u8) {
        self.text.push(bracket);
        (self.depth, self.is_first) = (self.depth + 1, true);
    }

    #[inline]
    pub fn close(&mut self, bracket: u8) -> Result<(), Error> {
        self.depth -= 1;
        if !std::mem::take(&mut self.is_first) {
            self.new_line()?;
        }
        self.text.push(bracket);
        Ok(())
    }

    /// Begins an element, or a member with this name.
    #[inline]
    pub fn item(&mut self, name: Option<&[u8]>) -> Result<(), Error> {
        if !std::mem::take(&mut self.is_first) {
            self.text.push(b',');
        }
        self.new_line()?;
        if let Some(name) = name {
            write_string(&mut self.text, name);
            self.text.push(b':');
            self.text.extend_from_slice(self.layout.space);
        }
        Ok(())
    }

    #[inline]
    fn new_line(&mut self) -> Result<(), Error> {
        if self.is_compact() {
            return Ok(());
        } else if self.text.len() + self.depth * self.layout.indent.len() > self.bytes_max {
            return Err(Error::TooLarge);
        }
        self.text.extend_from_slice(self.layout.newline);
        (0..self.depth).for_each(|_| self.text.extend_from_slice(self.layout.indent));
        Ok(())
    }

    pub fn value(&mut self, value: Value<'_>) -> Result<(), Error> {
        let Some(container) = value.as_container().filter(|_| !self.is_compact()) else {
            write(&mut self.text, value);
            return Ok(());
        };
        let ([open, close], mut items) = (brackets(container.is_object()), container.sequence_from(0));
        self.open(open);
        for _ in 0..container.len() {
            self.item(if container.is_object() { items.next().and_then(Value::as_string) } else { None })?;
            self.value(items.next().expect("the item exists"))?;
        }
        self.close(close)
    }
}

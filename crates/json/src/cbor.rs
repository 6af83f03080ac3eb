//! Converts the CBOR (RFC 8949) in the RDB data of Redis 8.8 to JSON text.
//!
//! An array of numbers of one type is a tag and a byte string (RFC 8746), always little-endian. The tag 65536 is
//! bfloat16. Floats keep their exact value, whatever their width is.

use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};

use crate::text::{write_number, write_string};
use crate::{Limits, Number};

/// Returns `None` if the bytes are invalid. The caller must parse the text, which checks its strings and names.
pub fn text_of_cbor(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len() + bytes.len() / 2);
    convert(&mut bytes, &mut text, 0)?;
    bytes.is_empty().then_some(text)
}

fn header(bytes: &mut &[u8]) -> Option<Header> {
    Decoder::from(bytes).pull().ok()
}

fn convert(bytes: &mut &[u8], out: &mut Vec<u8>, depth: usize) -> Option<()> {
    match header(bytes)? {
        Header::Positive(integer) => write_number(out, Number::Unsigned(integer)),
        Header::Negative(bits) => write_number(out, Number::Integer(!i64::try_from(bits).ok()?)),
        Header::Float(number) => write_number(out, float(number)?),
        Header::Simple(simple::NULL) => out.extend_from_slice(b"null"),
        Header::Simple(simple::FALSE) => out.extend_from_slice(b"false"),
        Header::Simple(simple::TRUE) => out.extend_from_slice(b"true"),
        Header::Text(length) => write_string(out, bytes.split_off(..length?)?),
        Header::Array(count) if depth < Limits::ACCEPTED.depth => {
            write_items(out, *b"[]", count?, |out| convert(bytes, out, depth + 1))?;
        }
        Header::Map(count) if depth < Limits::ACCEPTED.depth => write_items(out, *b"{}", count?, |out| {
            convert(bytes, out, depth + 1)?;
            out.push(b':');
            convert(bytes, out, depth + 1)
        })?,
        Header::Tag(tag) => {
            let Header::Bytes(length) = header(bytes)? else { return None };
            convert_numbers(tag, bytes.split_off(..length?)?, out)?;
        }
        Header::Simple(_) | Header::Array(_) | Header::Map(_) | Header::Bytes(_) | Header::Break => return None,
    }
    Some(())
}

fn float(number: f64) -> Option<Number> {
    number.is_finite().then_some(Number::Float(number))
}

fn write_items(
    out: &mut Vec<u8>,
    [open, close]: [u8; 2],
    count: usize,
    mut write: impl FnMut(&mut Vec<u8>) -> Option<()>,
) -> Option<()> {
    out.push(open);
    for index in 0..count {
        out.extend((index > 0).then_some(b','));
        write(out)?;
    }
    out.push(close);
    Some(())
}

fn convert_numbers(tag: u64, bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    fn each<const N: usize>(bytes: &[u8], out: &mut Vec<u8>, decode: fn([u8; N]) -> Option<Number>) -> Option<()> {
        let (numbers, []) = bytes.as_chunks() else { return None };
        let mut numbers = numbers.iter();
        write_items(out, *b"[]", numbers.len(), |out| decode(*numbers.next()?).map(|number| write_number(out, number)))
    }
    match tag {
        64 => each(bytes, out, |bytes| Some(Number::Unsigned(u8::from_le_bytes(bytes).into()))),
        69 => each(bytes, out, |bytes| Some(Number::Unsigned(u16::from_le_bytes(bytes).into()))),
        70 => each(bytes, out, |bytes| Some(Number::Unsigned(u32::from_le_bytes(bytes).into()))),
        71 => each(bytes, out, |bytes| Some(Number::Unsigned(u64::from_le_bytes(bytes)))),
        72 => each(bytes, out, |bytes| Some(Number::Integer(i8::from_le_bytes(bytes).into()))),
        77 => each(bytes, out, |bytes| Some(Number::Integer(i16::from_le_bytes(bytes).into()))),
        78 => each(bytes, out, |bytes| Some(Number::Integer(i32::from_le_bytes(bytes).into()))),
        79 => each(bytes, out, |bytes| Some(Number::Integer(i64::from_le_bytes(bytes)))),
        84 => each(bytes, out, |bytes| float(f16::from_le_bytes(bytes).to_f64())),
        85 => each(bytes, out, |bytes| float(f32::from_le_bytes(bytes).into())),
        86 => each(bytes, out, |bytes| float(f64::from_le_bytes(bytes))),
        65536 => each(bytes, out, |bytes| float(bf16::from_le_bytes(bytes).to_f64())),
        _ => None,
    }
}

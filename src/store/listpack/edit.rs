//! Functions that change a listpack. Each change moves the bytes behind the changed elements once.
//!
//! The bytes can be in any type that implements [`PackedBytes`]. A change computes the size of the new elements,
//! resizes the range and writes them in place. Elements are identified by their offsets in bytes, as [`Listpack`]
//! returns them. A wrong offset is an error of the caller. It damages the listpack, but no other memory.

use std::ops::Range;

use super::{
    BYTES_MAX, COUNT_UNKNOWN, Element, HEADER_BYTES, INTEGER_7_BITS_END, INTEGER_13_BITS, INTEGER_16_BITS,
    INTEGER_24_BITS, INTEGER_32_BITS, INTEGER_64_BITS, Listpack, STRING_6_BITS, STRING_12_BITS, STRING_32_BITS,
    back_length_bytes, integer_bytes, read_array,
};
use crate::store::Entry;

/// Bytes that can be edited in place.
pub trait PackedBytes {
    fn bytes(&self) -> &[u8];
    fn bytes_mut(&mut self) -> &mut [u8];
    /// Resizes `range` to `len` bytes and moves the following bytes. Returns all bytes. The caller must then fill the
    /// resized range.
    fn resize_range(&mut self, range: Range<usize>, len: usize) -> &mut [u8];

    /// Replaces a range by other bytes.
    fn splice(&mut self, range: Range<usize>, insert: &[u8]) {
        let start = range.start;
        self.resize_range(range, insert.len())[start..][..insert.len()].copy_from_slice(insert);
    }
}

impl PackedBytes for Vec<u8> {
    fn bytes(&self) -> &[u8] {
        self
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self
    }

    #[inline]
    fn resize_range(&mut self, range: Range<usize>, len: usize) -> &mut [u8] {
        let (old_len, removed) = (self.len(), range.len());
        if len > removed {
            self.resize(old_len + len - removed, 0);
        }
        if range.end < old_len {
            self.copy_within(range.end..old_len, range.start + len);
        }
        self.truncate(old_len + len - removed);
        self
    }
}

impl PackedBytes for Entry {
    #[inline]
    fn bytes(&self) -> &[u8] {
        self.view().value()
    }

    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        self.packed_mut()
    }

    #[inline]
    fn resize_range(&mut self, range: Range<usize>, len: usize) -> &mut [u8] {
        self.resize_packed_range(range, len)
    }
}

/// Writes an element at the start of `out`. Returns the number of bytes written.
#[inline]
fn write_element(out: &mut [u8], element: Element<'_>) -> usize {
    let len = match element {
        Element::Integer(value) => write_integer(out, value),
        Element::Bytes(bytes) => {
            let head = write_string_header(out, bytes.len());
            out[head..][..bytes.len()].copy_from_slice(bytes);
            head + bytes.len()
        }
    };
    len + write_back_length(&mut out[len..], len)
}

#[inline]
fn write_bytes<const N: usize>(out: &mut [u8], bytes: [u8; N]) -> usize {
    out[..N].copy_from_slice(&bytes);
    N
}

#[inline]
fn write_integer(out: &mut [u8], value: i64) -> usize {
    let [a, b, c, d, ..] = value.to_le_bytes();
    match integer_bytes(value) {
        1 => write_bytes(out, [a]),
        2 => write_bytes(out, [INTEGER_13_BITS | b & 0x1f, a]),
        3 => write_bytes(out, [INTEGER_16_BITS, a, b]),
        4 => write_bytes(out, [INTEGER_24_BITS, a, b, c]),
        5 => write_bytes(out, [INTEGER_32_BITS, a, b, c, d]),
        _ => write_bytes(out, [INTEGER_64_BITS]) + write_bytes(&mut out[1..], value.to_le_bytes()),
    }
}

#[inline]
fn write_string_header(out: &mut [u8], len: usize) -> usize {
    match len {
        0..64 => write_bytes(out, [STRING_6_BITS | len as u8]),
        64..4096 => write_bytes(out, [STRING_12_BITS | (len >> 8) as u8, len as u8]),
        _ => write_bytes(out, [STRING_32_BITS]) + write_bytes(&mut out[1..], (len as u32).to_le_bytes()),
    }
}

#[inline]
fn write_back_length(out: &mut [u8], len: usize) -> usize {
    let bytes = back_length_bytes(len);
    if bytes == 1 {
        return write_bytes(out, [len as u8]);
    }
    for (index, byte) in out[..bytes].iter_mut().enumerate() {
        let group = (len >> (7 * (bytes - 1 - index))) as u8 & 0x7f;
        *byte = if index == 0 { group } else { group | 0x80 };
    }
    bytes
}

/// Returns the size of the elements in a listpack, in bytes.
#[inline]
pub fn packed_bytes(elements: &[Element<'_>]) -> usize {
    elements.iter().map(|element| element.packed_bytes()).sum()
}

/// Returns a new listpack with these elements.
pub fn pack<'e>(elements: impl IntoIterator<Item = Element<'e>>) -> Vec<u8> {
    let mut out = vec![0; HEADER_BYTES];
    let mut count = 0usize;
    for element in elements {
        let at = out.len();
        out.resize(at + element.packed_bytes(), 0);
        write_element(&mut out[at..], element);
        count += 1;
    }
    write_bytes(&mut out, count_header(count));
    out
}

/// Like [`pack`], but allocates the exact size. Returns `None` if the listpack would be too large.
pub fn pack_exact_size(elements: &[Element<'_>]) -> Option<Vec<u8>> {
    let total = HEADER_BYTES + packed_bytes(elements);
    if total >= BYTES_MAX {
        return None;
    }
    let mut out = vec![0; total];
    let mut at = write_bytes(&mut out, count_header(elements.len()));
    for element in elements {
        at += write_element(&mut out[at..], *element);
    }
    Some(out)
}

#[inline]
fn count_header(count: usize) -> [u8; HEADER_BYTES] {
    u16::try_from(count).unwrap_or(COUNT_UNKNOWN).to_le_bytes()
}

/// Replaces the elements in a range of bytes by `elements`. `removed` is the number of elements in the range.
#[inline]
fn replace_elements(list: &mut impl PackedBytes, range: Range<usize>, removed: usize, elements: &[Element<'_>]) {
    let (start, len) = (range.start, packed_bytes(elements));
    let bytes = if range.len() == len { list.bytes_mut() } else { list.resize_range(range, len) };
    if removed != elements.len() {
        let count = match read_array(bytes, 0).map_or(COUNT_UNKNOWN, u16::from_le_bytes) {
            COUNT_UNKNOWN => usize::from(COUNT_UNKNOWN),
            known => (usize::from(known) + elements.len()).saturating_sub(removed),
        };
        write_bytes(bytes, count_header(count));
    }
    let mut rest = &mut bytes[start..][..len];
    for element in elements {
        let used = write_element(rest, *element);
        rest = &mut rest[used..];
    }
}

/// Inserts elements before the element at `at`. If `at` is the end offset, appends the new elements.
#[inline]
pub fn insert(list: &mut impl PackedBytes, at: usize, elements: &[Element<'_>]) {
    replace_elements(list, at..at, 0, elements);
}

#[inline]
pub fn push_back(list: &mut impl PackedBytes, elements: &[Element<'_>]) {
    let at = Listpack::new(list.bytes()).end_offset();
    insert(list, at, elements);
}

/// Inserts elements at the front. They keep their order.
#[inline]
pub fn push_front(list: &mut impl PackedBytes, elements: &[Element<'_>]) {
    insert(list, HEADER_BYTES, elements);
}

/// Replaces up to `count` elements, starting at `at`, by `elements`.
pub fn replace_many(list: &mut impl PackedBytes, at: usize, count: usize, elements: &[Element<'_>]) {
    let (end, removed) = end_of_elements(list, at, count);
    replace_elements(list, at..end, removed, elements);
}

/// Replaces the element at `at`.
#[inline]
pub fn replace(list: &mut impl PackedBytes, at: usize, element: Element<'_>) {
    // Fast path: replaces one small integer by another, for example a counter.
    if let Element::Integer(value @ 0..=127) = element
        && let Some(byte @ ..INTEGER_7_BITS_END) = list.bytes_mut().get_mut(at)
    {
        *byte = value as u8;
        return;
    }
    let end = Listpack::new(list.bytes()).next_offset(at).unwrap_or(at);
    replace_elements(list, at..end, 1, &[element]);
}

/// Removes up to `count` elements, starting at `at`. Returns the number of removed elements.
#[inline]
pub fn remove(list: &mut impl PackedBytes, at: usize, count: usize) -> usize {
    let (end, removed) = end_of_elements(list, at, count);
    replace_elements(list, at..end, removed, &[]);
    removed
}

/// Skips up to `count` elements, starting at `at`. Returns the offset behind them, and the number of skipped elements.
#[inline]
fn end_of_elements(list: &impl PackedBytes, at: usize, count: usize) -> (usize, usize) {
    let view = Listpack::new(list.bytes());
    let (mut end, mut skipped) = (at, 0);
    while skipped < count && end < view.end_offset() {
        let Some(next) = view.next_offset(end) else { break };
        end = next;
        skipped += 1;
    }
    (end.min(view.end_offset()), skipped)
}

#[cfg(test)]
mod tests {
    use super::super::unframe;
    use super::*;
    use crate::base::random::Rng;

    /// Returns a random text. All encodings of elements occur.
    fn random_text(rng: &mut Rng) -> Vec<u8> {
        match rng.below(8) {
            0 => rng.below(200).to_string().into_bytes(),
            1 => (rng.below(1 << 20) as i64 - (1 << 19)).to_string().into_bytes(),
            2 => (rng.next_u64() as i64).to_string().into_bytes(),
            3 => vec![b'a'; rng.below(70) as usize],
            4 => vec![b'b'; 100 + rng.below(60) as usize],
            5 => vec![b'c'; 4090 + rng.below(10) as usize],
            _ => format!("text{}", rng.below(30)).into_bytes(),
        }
    }

    fn check(list: &[u8], model: &[Vec<u8>]) {
        let view = Listpack::new(list);
        assert_eq!(unframe(&view.framed()), Some(list));
        assert_eq!(view.count(), model.len());
        assert!(view.iter().map(Element::to_vec).eq(model.iter().cloned()));
        assert!(view.iter().rev().map(Element::to_vec).eq(model.iter().rev().cloned()));
        let elements: Vec<_> = model.iter().map(|text| Element::from_text(text)).collect();
        assert_eq!(list, pack(elements.iter().copied()));
        assert_eq!(Some(list), pack_exact_size(&elements).as_deref());
    }

    #[test]
    fn edits_agree_with_a_model() {
        let mut rng = Rng::from_seed(17);
        for _ in 0..40 {
            let (mut list, mut model) = (super::super::EMPTY.to_vec(), Vec::<Vec<u8>>::new());
            for _ in 0..60 {
                let texts: Vec<_> = (0..rng.below(4)).map(|_| random_text(&mut rng)).collect();
                let elements: Vec<_> = texts.iter().map(|text| Element::from_text(text)).collect();
                let index = rng.below(model.len() as u64 + 1) as usize;
                let at = Listpack::new(&list).offset_after(HEADER_BYTES, index).unwrap();
                let count = rng.below(4) as usize;
                let end = (index + count).min(model.len());
                match rng.below(7) {
                    0 => {
                        push_back(&mut list, &elements);
                        model.extend(texts);
                    }
                    1 => {
                        push_front(&mut list, &elements);
                        model.splice(0..0, texts);
                    }
                    2 | 3 => {
                        insert(&mut list, at, &elements);
                        model.splice(index..index, texts);
                    }
                    4 if index < model.len() => {
                        let text = random_text(&mut rng);
                        replace(&mut list, at, Element::from_text(&text));
                        model[index] = text;
                    }
                    5 => {
                        replace_many(&mut list, at, count, &elements);
                        model.splice(index..end, texts);
                    }
                    _ => {
                        assert_eq!(remove(&mut list, at, count), end - index);
                        model.drain(index..end);
                    }
                }
                check(&list, &model);
            }
        }
    }

    #[test]
    fn a_count_too_large_stays_unknown() {
        let mut list = pack((0..65_534).map(Element::Integer));
        assert_eq!(list[..2], 65_534u16.to_le_bytes());
        push_back(&mut list, &[Element::Integer(1)]);
        assert_eq!((list[..2] == [255, 255], Listpack::new(&list).count()), (true, 65_535));
        assert_eq!(remove(&mut list, HEADER_BYTES, 3), 3);
        assert!(unframe(&Listpack::new(&list).framed()).is_some());
        assert_eq!(Listpack::new(&list).count(), 65_532);
    }
}

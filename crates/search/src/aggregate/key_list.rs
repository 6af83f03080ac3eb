//! The keys of the rows that a cursor has not produced yet.
//!
//! ```text
//! item    number: the length of the key; the key
//! number  7 bits in each byte, the lowest first. The highest bit says that another byte follows
//! ```

use crate::segment::write_varint;

/// Writes the keys of one shard, in ascending order.
#[derive(Default)]
pub(super) struct KeyWriter {
    pub bytes: Vec<u8>,
    pub count: usize,
}

impl KeyWriter {
    pub fn push(&mut self, key: &[u8]) {
        write_varint(&mut self.bytes, key.len().try_into().expect("a key is shorter than 4 GB"));
        self.bytes.extend_from_slice(key);
        self.count += 1;
    }
}

/// Returns the key at an offset, and the offset after it. Returns `None` at the end, and if the item is damaged.
fn read_item(bytes: &[u8], offset: usize) -> Option<(&[u8], usize)> {
    let mut rest = &bytes[offset..];
    let digits = rest.split_off(..rest.iter().take(5).position(|byte| *byte < 0x80)? + 1)?;
    let key = rest.split_off(..digits.iter().rfold(0, |length, byte| length << 7 | usize::from(byte & 0x7f)))?;
    Some((key, bytes.len() - rest.len()))
}

/// The keys of all shards. It returns them in ascending order.
#[derive(Default)]
pub struct KeyList {
    parts: Vec<Box<[u8]>>,
    /// For each part, the offset of its next item.
    positions: Vec<usize>,
    /// The number of keys that are left. The parts can have more.
    len: usize,
}

impl KeyList {
    /// Adds the bytes of a [`KeyWriter`]. Returns `None` if they are damaged.
    pub(super) fn add_part(&mut self, bytes: Vec<u8>) -> Option<()> {
        let mut position = 0;
        while position < bytes.len() {
            position = read_item(&bytes, position)?.1;
            self.len += 1;
        }
        self.parts.push(bytes.into());
        self.positions.push(0);
        Some(())
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn memory_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.len()).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut positions = self.positions.clone();
        std::iter::from_fn(move || next_key(&self.parts, &mut positions)).take(self.len)
    }

    /// Removes the first keys.
    pub fn skip(&mut self, count: usize) {
        let count = count.min(self.len);
        (0..count).for_each(|_| _ = next_key(&self.parts, &mut self.positions));
        self.len -= count;
    }
}

fn next_key<'p>(parts: &'p [Box<[u8]>], positions: &mut [usize]) -> Option<&'p [u8]> {
    let heads = parts.iter().zip(positions).filter_map(|(bytes, at)| Some((read_item(bytes, *at)?, at)));
    let ((key, next), position) = heads.min_by_key(|((key, _), _)| *key)?;
    *position = next;
    Some(key)
}

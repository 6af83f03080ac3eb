//! A node of a large list. It stores some elements in one buffer.
//!
//! ```text
//! Packed      [gap][listpack][gap]     elements; the gaps allow changes at both ends without moving the other elements
//! Plain       [bytes]                  one element that is too long for the listpacks of this list
//! Compressed  [u32 length][LZF]        a packed node away from the ends, which must be decompressed for reading
//! ```

use std::borrow::Cow;
use std::ops::Range;

use super::Side;
use crate::base::lzf;
use crate::base::relocator::Relocator;
use crate::store::listpack::edit::{self, PackedBytes};
use crate::store::listpack::{self, Element, FRAME_BYTES, HEADER_BYTES, Listpack};

/// Nodes smaller than this are not compressed.
const COMPRESSIBLE_BYTES_MIN: usize = 48;
/// A node is compressed only if that saves at least this many bytes.
const SAVED_BYTES_MIN: usize = 8;
/// A buffer doubles up to this size, which is the default size limit of a node. Larger buffers grow by one eighth.
const DOUBLING_BYTES_MAX: usize = 8192;
const BUFFER_BYTES_MIN: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeKind {
    Packed,
    Plain,
    Compressed,
}

#[derive(Clone)]
pub struct ListNode {
    buffer: Box<[u8]>,
    /// Range of the listpack in the buffer. Only for packed nodes.
    start: u32,
    end: u32,
    count: u32,
    kind: NodeKind,
}

/// The elements of a node, for reading.
pub enum NodeContent<'a> {
    Packed(Cow<'a, [u8]>),
    Plain(&'a [u8]),
}

impl NodeContent<'_> {
    /// Calls `visit` with each element, starting at index `first`. If `visit` returns false, stops and returns false.
    pub fn visit(&self, first: usize, mut visit: impl FnMut(Element<'_>) -> bool) -> bool {
        match self {
            NodeContent::Plain(bytes) => first > 0 || visit(Element::from_text(bytes)),
            NodeContent::Packed(bytes) => {
                let list = Listpack::new(bytes);
                let from = list.offset_of(first as i64).unwrap_or(list.end_offset());
                list.between(from..list.end_offset()).all(&mut visit)
            }
        }
    }

    /// Calls `visit` with each element, going backwards from index `last`. If `visit` returns false, stops and returns
    /// false.
    pub fn visit_reverse(&self, last: usize, mut visit: impl FnMut(Element<'_>) -> bool) -> bool {
        match self {
            NodeContent::Plain(bytes) => visit(Element::from_text(bytes)),
            NodeContent::Packed(bytes) => {
                let list = Listpack::new(bytes);
                let to = list.offset_of(last as i64).and_then(|at| list.next_offset(at)).unwrap_or(list.end_offset());
                list.between(list.first_offset()..to).rev().all(&mut visit)
            }
        }
    }
}

impl ListNode {
    pub fn defragment(&mut self, relocator: &mut Relocator) {
        relocator.relocate_slice(&mut self.buffer);
    }

    /// Returns a packed node without elements.
    pub fn empty() -> ListNode {
        ListNode::packed(&listpack::EMPTY, 0)
    }

    /// Returns a packed node with the elements of a listpack. `count` must be the number of these elements.
    pub fn packed(listpack: &[u8], count: usize) -> ListNode {
        let mut buffer = listpack.to_vec();
        buffer.reserve_exact(BUFFER_BYTES_MIN.saturating_sub(buffer.len()));
        let end = buffer.len() as u32;
        buffer.resize(buffer.capacity(), 0);
        ListNode { buffer: buffer.into_boxed_slice(), start: 0, end, count: count as u32, kind: NodeKind::Packed }
    }

    pub fn plain(bytes: &[u8]) -> ListNode {
        ListNode { buffer: bytes.into(), start: 0, end: 0, count: 1, kind: NodeKind::Plain }
    }

    pub fn count(&self) -> usize {
        self.count as usize
    }

    pub fn is_packed(&self) -> bool {
        self.kind == NodeKind::Packed
    }

    pub fn is_plain(&self) -> bool {
        self.kind == NodeKind::Plain
    }

    pub fn is_compressed(&self) -> bool {
        self.kind == NodeKind::Compressed
    }

    /// Returns the address of the elements at one end.
    #[inline]
    pub fn end_address(&self, side: Side) -> usize {
        let at = match side {
            Side::Head => self.start,
            Side::Tail => self.end,
        };
        self.buffer.as_ptr().addr() + at as usize
    }

    /// Returns the memory that the node uses besides the `ListNode` itself, in bytes.
    pub fn buffer_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the size in bytes that counts towards the node size limit. This is the uncompressed size of the listpack
    /// in RDB format, or the length of a plain element.
    pub fn content_bytes(&self) -> usize {
        match self.kind {
            NodeKind::Packed => (self.end - self.start) as usize + FRAME_BYTES,
            NodeKind::Plain => self.buffer.len(),
            NodeKind::Compressed => self.decompressed_bytes() + FRAME_BYTES,
        }
    }

    fn decompressed_bytes(&self) -> usize {
        self.buffer.first_chunk().map_or(0, |len| u32::from_le_bytes(*len) as usize)
    }

    #[inline]
    pub fn listpack(&self) -> &[u8] {
        debug_assert!(self.is_packed());
        &self.buffer[self.start as usize..self.end as usize]
    }

    pub fn content(&self) -> NodeContent<'_> {
        match self.kind {
            NodeKind::Packed => NodeContent::Packed(Cow::Borrowed(self.listpack())),
            NodeKind::Plain => NodeContent::Plain(&self.buffer),
            NodeKind::Compressed => NodeContent::Packed(Cow::Owned(self.decompressed())),
        }
    }

    fn decompressed(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let len = self.decompressed_bytes();
        let whole = lzf::decompress(self.buffer.get(4..).unwrap_or_default(), len, &mut out);
        debug_assert!(whole, "a node must be able to decompress its own data");
        out
    }

    // ---- changing -----------------------------------------------------------------------------------------------

    /// Compresses a packed node if that saves memory.
    pub fn compress(&mut self) {
        if !self.is_packed() || self.content_bytes() < COMPRESSIBLE_BYTES_MIN {
            return;
        }
        let (input, mut out) = (self.listpack(), Vec::new());
        if lzf::compress(input, input.len() - SAVED_BYTES_MIN - 4, &mut out) {
            let len = (input.len() as u32).to_le_bytes();
            self.buffer = [&len[..], &out].concat().into();
            self.kind = NodeKind::Compressed;
        }
    }

    pub fn decompress(&mut self) {
        if self.is_compressed() {
            *self = ListNode::packed(&self.decompressed(), self.count());
        }
    }

    /// Frees most of the unused buffer space of a packed node.
    pub fn shrink_to_fit(&mut self) {
        if self.is_packed() && self.buffer.len() - self.listpack().len() > self.listpack().len() / 8 {
            *self = ListNode::packed(self.listpack(), self.count());
        }
    }

    /// Inserts an element at an index of a packed node. If `index` is the number of elements, appends the new element.
    #[inline]
    pub fn insert(&mut self, index: usize, element: Element<'_>) {
        let list = Listpack::new(self.listpack());
        let at = match index {
            0 => HEADER_BYTES,
            _ if index >= self.count() => list.end_offset(),
            _ => list.offset_of(index as i64).unwrap_or(list.end_offset()),
        };
        edit::insert(self, at, &[element]);
        self.count += 1;
    }

    /// Replaces an element of a packed node.
    pub fn replace(&mut self, index: usize, element: Element<'_>) {
        if let Some(at) = Listpack::new(self.listpack()).offset_of(index as i64) {
            edit::replace(self, at, element);
        }
    }

    /// Removes up to `count` elements, starting at `index`. The node must not be compressed. If no element is left, the
    /// caller must drop the node.
    pub fn remove(&mut self, index: usize, count: usize) {
        if count >= self.count() {
            self.count = 0;
            return;
        }
        if let Some(at) = Listpack::new(self.listpack()).offset_of(index as i64) {
            self.count -= edit::remove(self, at, count) as u32;
        }
    }

    /// Moves the elements from `index` on to a new node. The node must be packed.
    pub fn split_off(&mut self, index: usize) -> ListNode {
        let list = Listpack::new(self.listpack());
        let at = list.offset_of(index as i64).unwrap_or(list.end_offset());
        let tail = ListNode::packed(&edit::pack(list.between(at..list.end_offset())), self.count() - index);
        self.remove(index, tail.count());
        self.shrink_to_fit();
        tail
    }

    /// Appends the elements of another packed node.
    pub fn append(&mut self, other: &ListNode) {
        self.count += other.count;
        let end = self.listpack().len();
        self.splice(end..end, &other.listpack()[HEADER_BYTES..]);
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        self.bytes_mut()[..HEADER_BYTES].copy_from_slice(&count.to_le_bytes());
    }

    /// Removes the elements for which `keep` returns false. If `backwards` is true, calls `keep` with the last element
    /// first. Returns the number of removed elements. The node must not be compressed.
    pub fn retain(&mut self, backwards: bool, mut keep: impl FnMut(Element<'_>) -> bool) -> usize {
        if self.is_plain() {
            let removed = !keep(Element::from_text(&self.buffer));
            self.count -= u32::from(removed);
            return usize::from(removed);
        }
        let list = Listpack::new(self.listpack());
        let mut kept: Vec<Element<'_>> = if backwards {
            list.iter().rev().filter(|element| keep(*element)).collect()
        } else {
            list.iter().filter(|element| keep(*element)).collect()
        };
        if backwards {
            kept.reverse();
        }
        let removed = self.count() - kept.len();
        if removed > 0 {
            let packed = edit::pack(kept.iter().copied());
            *self = ListNode::packed(&packed, kept.len());
        }
        removed
    }

    /// Makes room for `more` bytes: before the listpack if `in_front` is true, else behind it. Moves the listpack in
    /// the buffer if there is enough free space. Otherwise allocates a larger buffer.
    #[cold]
    fn grow_buffer(&mut self, more: usize, in_front: bool) {
        let len = self.listpack().len();
        let slack = self.buffer.len() - len;
        if slack >= more && slack >= len / 8 {
            let gap = (slack + more) / 2;
            let start = if in_front { gap } else { slack - gap };
            self.buffer.copy_within(self.start as usize..self.end as usize, start);
            (self.start, self.end) = (start as u32, (start + len) as u32);
            return;
        }
        let needed = len + more;
        let preferred =
            if needed > DOUBLING_BYTES_MAX { needed + needed / 8 } else { (2 * len).min(DOUBLING_BYTES_MAX) };
        let mut buffer = vec![0; needed.max(preferred)].into_boxed_slice();
        let start = if in_front { buffer.len() - len } else { 0 };
        buffer[start..start + len].copy_from_slice(self.listpack());
        self.buffer = buffer;
        (self.start, self.end) = (start as u32, (start + len) as u32);
    }
}

/// The buffer can have free space at both ends. So resizing a range moves either the bytes before it or the bytes after
/// it, whichever are fewer.
impl PackedBytes for ListNode {
    #[inline]
    fn bytes(&self) -> &[u8] {
        self.listpack()
    }

    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.buffer[self.start as usize..self.end as usize]
    }

    #[inline]
    fn resize_range(&mut self, range: Range<usize>, len: usize) -> &mut [u8] {
        let (head, tail) = (range.start, self.listpack().len() - range.end);
        let front = head < tail;
        if len > range.len() {
            let more = len - range.len();
            let gap = if front { self.start as usize } else { self.buffer.len() - self.end as usize };
            if gap < more {
                self.grow_buffer(more, front);
            }
        }
        let (start, end) = (self.start as usize, self.end as usize);
        if front {
            // `moved` is the new start of the listpack. The bytes behind the range stay where they are.
            let moved = start + range.end - len - head;
            self.buffer.copy_within(start..start + head, moved);
            self.start = moved as u32;
        } else {
            let moved = start + head + len;
            if tail > 0 {
                self.buffer.copy_within(end - tail..end, moved);
            }
            self.end = (moved + tail) as u32;
        }
        self.bytes_mut()
    }
}

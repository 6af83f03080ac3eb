//! The *postings* of a term: its documents in ascending order, each with a frequency, its fields and its positions.
//!
//! ```text
//! list   number of postings; blocks of 128 postings, of which the last can be shorter
//! block  first document; last document minus the first; two widths of a byte each; length of all positions;
//!        documents minus the first; frequencies minus 1; numbers of field sets; ends of the positions; positions
//! ```
//! The four arrays are packed, so each element can be read without the others. All other numbers are varints. A
//! position is stored as the distance from the one before. For tags, only the documents need space.

use super::packed::{Bits, partition_point, take_varint, width_of, write_bits, write_varint};

const BLOCK_POSTINGS: usize = 128;

#[derive(Clone, Copy)]
pub struct Posting<'a> {
    pub document: u32,
    /// Each occurrence counts with the weight of its field.
    pub frequency: u32,
    /// The number of the set of fields that have the term. See `Inverted::field_sets`.
    pub field_set: u32,
    pub encoded_positions: &'a [u8],
}

impl<'a> Posting<'a> {
    pub fn positions(self) -> impl Iterator<Item = u32> + use<'a> {
        let (mut bytes, mut position) = (self.encoded_positions, 0);
        std::iter::from_fn(move || {
            position += (!bytes.is_empty()).then(|| take_varint(&mut bytes))?;
            Some(position)
        })
    }
}

/// Appends a list. The postings must ascend.
/// `on_positions` gets the encoded positions of each block.
pub fn write_list(out: &mut Vec<u8>, postings: &[Posting<'_>], mut on_positions: impl FnMut(&[u8])) {
    write_varint(out, postings.len() as u32);
    for block in postings.chunks(BLOCK_POSTINGS) {
        let (first, last) = (block[0].document, block[block.len() - 1].document);
        let (mut frequencies, mut field_sets, mut position_bytes) = (0, 0, 0);
        for posting in block {
            frequencies |= posting.frequency - 1;
            field_sets |= posting.field_set;
            position_bytes += posting.encoded_positions.len() as u32;
        }
        let widths = [last - first, frequencies, field_sets, position_bytes].map(|largest| width_of(largest.into()));
        write_varint(out, first);
        write_varint(out, last - first);
        out.extend([widths[1] as u8, widths[2] as u8]);
        write_varint(out, position_bytes);
        write_bits(out, widths[0], block.iter().map(|posting| (posting.document - first).into()));
        write_bits(out, widths[1], block.iter().map(|posting| (posting.frequency - 1).into()));
        write_bits(out, widths[2], block.iter().map(|posting| posting.field_set.into()));
        let add_length = |end: &mut u64, posting: &Posting<'_>| {
            *end += posting.encoded_positions.len() as u64;
            Some(*end)
        };
        write_bits(out, widths[3], block.iter().scan(0, add_length));
        if position_bytes > 0 {
            block.iter().for_each(|posting| out.extend_from_slice(posting.encoded_positions));
            on_positions(&out[out.len() - position_bytes as usize..]);
        }
    }
}

#[derive(Clone, Copy)]
pub struct Block<'a> {
    first: u32,
    last: u32,
    len: usize,
    documents: Bits<'a>,
    frequencies: Bits<'a>,
    field_sets: Bits<'a>,
    position_ends: Bits<'a>,
    positions: &'a [u8],
}

/// A posting that is not decoded yet.
#[derive(Clone, Copy)]
pub struct PostingRef<'b, 'a>(&'b Block<'a>, usize);

impl<'a> PostingRef<'_, 'a> {
    #[inline(always)]
    pub fn document(self) -> u32 {
        self.0.first + self.0.documents.get(self.1) as u32
    }

    #[inline(always)]
    pub fn frequency(self) -> u32 {
        self.0.frequencies.get(self.1) as u32 + 1
    }

    #[inline(always)]
    pub fn field_set(self) -> u32 {
        self.0.field_sets.get(self.1) as u32
    }

    #[inline]
    pub fn decode(self) -> Posting<'a> {
        let PostingRef(block, index) = self;
        let start = index.checked_sub(1).map_or(0, |before| block.position_ends.get(before));
        let encoded_positions = &block.positions[start as usize..block.position_ends.get(index) as usize];
        Posting {
            document: self.document(),
            frequency: self.frequency(),
            field_set: self.field_set(),
            encoded_positions,
        }
    }
}

/// A list that [`write_list`] has written.
#[derive(Clone, Copy)]
pub struct Postings<'a> {
    len: usize,
    bytes: &'a [u8],
}

impl<'a> Postings<'a> {
    /// `bytes` begins with the list, and has padding after it.
    pub fn new(mut bytes: &'a [u8]) -> Postings<'a> {
        Postings { len: take_varint(&mut bytes) as usize, bytes }
    }

    /// Returns the number of postings, including those of removed documents.
    pub fn len(self) -> usize {
        self.len
    }

    #[inline]
    fn take_block(&mut self) -> Option<Block<'a>> {
        let len = Some(self.len.min(BLOCK_POSTINGS)).filter(|len| *len > 0)?;
        let bytes = &mut self.bytes;
        let (first, span) = (take_varint(bytes), take_varint(bytes));
        let widths = bytes.split_off(..2).expect("the block has its widths");
        let position_bytes = take_varint(bytes);
        let [documents, frequencies, field_sets, position_ends] =
            [width_of(span.into()), widths[0].into(), widths[1].into(), width_of(position_bytes.into())]
                .map(|width| Bits::take(bytes, width, len));
        let positions = bytes.split_off(..position_bytes as usize).expect("the block has its positions");
        self.len -= len;
        Some(Block { first, last: first + span, len, documents, frequencies, field_sets, position_ends, positions })
    }

    #[inline]
    pub fn for_each(mut self, mut visit: impl FnMut(PostingRef<'_, 'a>)) {
        while let Some(block) = self.take_block() {
            (0..block.len).for_each(|index| visit(PostingRef(&block, index)));
        }
    }

    /// Visits the postings of `documents`, which must ascend. `visit` also gets the index in `documents`.
    /// If a block has none of these documents in its range, only its header is read.
    #[inline]
    pub fn for_each_of(mut self, documents: &[u32], mut visit: impl FnMut(usize, PostingRef<'_, 'a>)) {
        let mut next = 0;
        while let Some(block) = self.take_block().filter(|_| next < documents.len()) {
            let mut index = 0;
            while documents.get(next).is_some_and(|wanted| *wanted <= block.last) {
                let (wanted, found) = (documents[next], PostingRef(&block, index).document());
                if wanted < found {
                    next = gallop(next + 1..documents.len(), |at| documents[at] < found);
                } else if found < wanted {
                    index = gallop(index + 1..block.len, |at| PostingRef(&block, at).document() < wanted);
                } else {
                    visit(next, PostingRef(&block, index));
                    (next, index) = (next + 1, index + 1);
                }
            }
        }
    }
}

/// Like [`partition_point`], but faster if the point is near the start.
#[inline(always)]
pub fn gallop(range: std::ops::Range<usize>, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut start, mut step) = (range.start, 1);
    while start + step <= range.end && is_before(start + step - 1) {
        (start, step) = (start + step, step * 2);
    }
    partition_point(start..(start + step - 1).min(range.end), is_before)
}

//! The stored form of Cairn. It keeps the blocks as they are, so a loaded series equals its original in each detail.
//!
//! The head alone gives a valid series with the newest samples. It stays valid while parts add older samples.
//!
//! ```text
//! head  version (1 byte), description, tail, and a second tail if the series has negative timestamps
//!       The description is that of `rdb.rs` in version 9. It counts only the samples in the first tail.
//!       An integer is a varint, a double has 8 little-endian bytes, and a text follows its length.
//! tail  number of samples, timestamp and value of each
//! part  one or more blocks, each after its length. If they have negative timestamps, the byte 0 comes first.
//! ```
//! Negative timestamps have the form that `negative.rs` describes.

use super::rdb::{Description, read_description, write_description};
use crate::bytes::{put_text, put_varint, take, take_text, take_varint};
use crate::storage::{Block, Loader, Samples, TAIL_MAX};
use crate::{Error, Field, Sample, Series, Source, check};

const VERSION: u8 = 1;
/// The head stores the description in this RDB version.
const DESCRIPTION_VERSION: u8 = 9;
/// A part is larger only if it has a single block. The largest block has less than 17,000 bytes.
const PART_BYTES: usize = 16 << 10;
/// Limit for the number of blocks in a part. It limits the time for the check of a part.
const PART_BLOCKS_MAX: usize = 64;
/// The start of a part with negative timestamps. No other part begins like this, because no block is empty.
const NEGATIVE_MARK: &[u8] = &[0];

impl Series {
    /// Returns the settings, the rules, the source key and the tail.
    pub fn head(&self) -> Vec<u8> {
        let (mut head, tail) = (vec![VERSION], self.samples.tail());
        let out = &mut |field: Field<'_>| match field {
            Field::Integer(integer) => put_varint(&mut head, integer),
            Field::Double(double) => head.extend(double.to_le_bytes()),
            Field::Text(text) => put_text(&mut head, text),
        };
        write_description(self, tail.len(), out);
        for tail in [tail].into_iter().chain(self.negative.as_deref().map(Samples::tail)) {
            out(Field::Integer(tail.len() as u64));
            let fields = tail.iter().flat_map(|sample| [Field::Integer(sample.timestamp), Field::Double(sample.value)]);
            fields.for_each(&mut *out);
        }
        head
    }

    pub fn from_head(head: &[u8]) -> Result<Self, Error> {
        let mut head = Head { rest: head };
        check(take(&mut head.rest)? == [VERSION])?;
        let Description { series, has_negative_timestamps, .. } = read_description(&mut head, DESCRIPTION_VERSION)?;
        let samples = head.tail()?;
        let negative = if has_negative_timestamps { head.tail()? } else { Samples::default() };
        check(head.rest.is_empty() && negative.last().is_some() == has_negative_timestamps)?;
        Ok(series.with_samples(samples, negative))
    }

    /// Returns the part at a position, and the position of the next part. Returns `None` at the end.
    /// The first position is 0. All parts must come from the same snapshot as the head.
    pub fn part(&self, position: usize) -> Option<(Vec<u8>, usize)> {
        let (blocks, mut part) = match position.checked_sub(self.samples.blocks().len()) {
            None => (self.samples.blocks().iter().skip(position), Vec::new()),
            Some(index) => (self.negative.as_ref()?.blocks().iter().skip(index), NEGATIVE_MARK.to_vec()),
        };
        let mut next = position;
        for block in blocks.take(PART_BLOCKS_MAX) {
            if next > position && part.len() + block.bytes().len() >= PART_BYTES {
                break;
            }
            put_text(&mut part, block.bytes());
            next += 1;
        }
        (next > position).then_some((part, next))
    }

    /// Adds the next part. Fails if the part is damaged, or does not fit between the earlier parts and the head.
    pub fn load_part(&mut self, part: &[u8]) -> Result<(), Error> {
        let (samples, mut part) = match part.strip_prefix(NEGATIVE_MARK) {
            Some(rest) => (self.negative.as_deref_mut().ok_or(Error::Invalid)?, rest),
            None => (&mut self.samples, part),
        };
        let mut blocks = Vec::new();
        while blocks.is_empty() || !part.is_empty() {
            check(blocks.len() < PART_BLOCKS_MAX)?;
            blocks.push(Block::from_bytes(take_text(&mut part)?)?);
        }
        samples.load_blocks(blocks)
    }
}

struct Head<'a> {
    rest: &'a [u8],
}

impl Head<'_> {
    fn tail(&mut self) -> Result<Samples, Error> {
        let (count, mut loader) = (self.integer()?, Loader::default());
        check(count <= TAIL_MAX as u64)?;
        for _ in 0..count {
            loader.push(Sample { timestamp: self.integer()?, value: self.double()? })?;
        }
        check(loader.is_ordered()).map(|()| loader.finish())
    }
}

impl Source for Head<'_> {
    fn integer(&mut self) -> Result<u64, Error> {
        take_varint(&mut self.rest)
    }

    fn double(&mut self) -> Result<f64, Error> {
        take(&mut self.rest).map(f64::from_le_bytes)
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        take_text(&mut self.rest).map(<[u8]>::to_vec)
    }
}

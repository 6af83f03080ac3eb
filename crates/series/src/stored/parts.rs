//! The stored form of Cairn. It keeps the blocks as they are, so a loaded series equals its original in each detail.
//!
//! The head alone gives a valid series with the newest samples. It stays valid while parts add older samples.
//!
//! ```text
//! head  version (1 byte), description, number of samples in the tail, timestamp and value of each such sample
//!       The description is that of `rdb.rs` in version 9. It counts only the samples in the tail.
//!       An integer is a varint, a double has 8 little-endian bytes, and a text follows its length.
//! part  one or more blocks, each after its length
//! ```

use super::rdb::{Description, read_description, write_description};
use crate::bytes::{put_text, put_varint, take, take_text, take_varint};
use crate::storage::{Block, Loader, TAIL_MAX};
use crate::{Error, Field, Sample, Series, Source, check};

const VERSION: u8 = 1;
/// The head stores the description in this RDB version.
const DESCRIPTION_VERSION: u8 = 9;
/// A part is larger only if it has a single block. The largest block has less than 17,000 bytes.
const PART_BYTES: usize = 16 << 10;
/// Limit for the number of blocks in a part. It limits the time for the check of a part.
const PART_BLOCKS_MAX: usize = 64;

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
        out(Field::Integer(tail.len() as u64));
        tail.iter().flat_map(|sample| [Field::Integer(sample.timestamp), Field::Double(sample.value)]).for_each(out);
        head
    }

    pub fn from_head(head: &[u8]) -> Result<Self, Error> {
        let mut head = Head { rest: head };
        check(take(&mut head.rest)? == [VERSION])?;
        let Description { series, has_negative_time, .. } = read_description(&mut head, DESCRIPTION_VERSION)?;
        let (count, mut loader) = (head.integer()?, Loader::default());
        check(count <= TAIL_MAX as u64 && !has_negative_time)?;
        for _ in 0..count {
            loader.push(Sample { timestamp: head.integer()?, value: head.double()? })?;
        }
        check(head.rest.is_empty() && loader.is_ordered())?;
        Ok(series.with_samples(loader.finish()))
    }

    /// Returns the part at a position, and the position of the next part. Returns `None` at the end.
    /// The first position is 0. All parts must come from the same snapshot as the head.
    pub fn part(&self, position: usize) -> Option<(Vec<u8>, usize)> {
        let (mut part, mut next) = (Vec::new(), position);
        while let Some(block) = self.samples.blocks().get(next)
            && next - position < PART_BLOCKS_MAX
            && (part.is_empty() || part.len() + block.bytes().len() < PART_BYTES)
        {
            put_text(&mut part, block.bytes());
            next += 1;
        }
        (next > position).then_some((part, next))
    }

    /// Adds the next part. Fails if the part is damaged, or does not fit between the earlier parts and the head.
    pub fn load_part(&mut self, mut part: &[u8]) -> Result<(), Error> {
        let mut blocks = Vec::new();
        while blocks.is_empty() || !part.is_empty() {
            check(blocks.len() < PART_BLOCKS_MAX)?;
            blocks.push(Block::from_bytes(take_text(&mut part)?)?);
        }
        self.samples.load_blocks(blocks)
    }
}

struct Head<'a> {
    rest: &'a [u8],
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

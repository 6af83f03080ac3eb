//! Handlers of the array commands. Each write is its own effect.

mod aggregate;
mod grep;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::ops::RangeInclusive;

pub use aggregate::arop;
pub use grep::argrep;
pub use read::{arcount, arget, argetrange, arinfo, arlastitems, arlen, armget, arnext, arscan};
pub use write::{ardel, ardelrange, arinsert, armset, arring, arseek, arset};

use super::arguments::parse_integer;
use super::generic::scan_options::parse_cursor;
use crate::engine::CommandKeyspace;
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::array::{Array, INDEX_MAX};

const INVALID_INDEX: ReplyError = ReplyError::new("ERR invalid array index");

/// Parses an index, or the position after the highest index, like the cursor of a scan.
fn parse_position(text: &[u8]) -> Result<u64, ReplyError> {
    parse_cursor(text).map_err(|_| INVALID_INDEX)
}

fn parse_index(text: &[u8]) -> Result<u64, ReplyError> {
    parse_position(text).and_then(|index| if index <= INDEX_MAX { Ok(index) } else { Err(INVALID_INDEX) })
}

fn parse_limit(text: &[u8]) -> Result<usize, ReplyError> {
    let limit = usize::try_from(parse_integer(text)?).ok().filter(|limit| *limit > 0);
    limit.ok_or(ReplyError::new("ERR LIMIT must be positive"))
}

fn read_array<'k>(keyspace: &'k mut CommandKeyspace<'_>, key: &[u8]) -> Result<Option<&'k Array>, ReplyError> {
    Ok(keyspace.read_collection(key, ValueType::Array)?.map(|entry| entry.downcast_large()))
}

/// The indexes from `start` to `end`, including both. They descend if `start` is the higher one.
#[derive(Clone, Copy)]
struct Interval {
    start: u64,
    end: u64,
}

impl Interval {
    fn parse(start: &[u8], end: &[u8]) -> Result<Interval, ReplyError> {
        Ok(Interval { start: parse_index(start)?, end: parse_index(end)? })
    }

    fn ascending(self) -> RangeInclusive<u64> {
        self.start.min(self.end)..=self.start.max(self.end)
    }

    /// Iterates over the existing elements in the direction of the interval.
    fn elements(self, array: &Array) -> impl Iterator<Item = (u64, &[u8])> {
        let mut elements = array.range(self.ascending());
        std::iter::from_fn(move || if self.start <= self.end { elements.next() } else { elements.next_back() })
    }
}

//! Small summaries of many items. This crate does no I/O, and knows neither commands nor replies.

mod bloom;
mod cells;
mod chunks;
mod count_min;
mod cuckoo;
mod hash;
mod page;
mod stored;
mod t_digest;
mod top_k;

pub use bloom::{Bloom, BloomLayer};
pub use cells::Cells;
pub use chunks::Chunks;
pub use count_min::CountMin;
pub use cuckoo::{Cuckoo, CuckooSettings};
pub use hash::murmur_64;
pub use stored::{Field, Reader, Sketch, Source};
pub use t_digest::{Distribution, TDigest};
pub use top_k::{TopK, TopKSettings};

/// Limit for the size of one sketch.
pub const BYTES_MAX: usize = 16 << 30;

/// Gets the bytes that a sketch is about to allocate. Returns false to refuse them.
pub type Room<'a> = &'a dyn Fn(usize) -> bool;

/// After an error, the sketch is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// A setting or a stored form is invalid, or two sketches do not fit together.
    Invalid,
    /// The filter has no place for the item, and may not grow.
    Full,
    /// The sketch would be larger than [`BYTES_MAX`].
    TooLarge,
    /// The [`Room`] has refused the memory.
    NoRoom,
    /// A counter would overflow.
    Overflow,
}

/// Returns the product of `factors` if a sketch with `used` bytes may allocate as many more.
fn reserve(used: usize, factors: &[u64], room: Room<'_>) -> Result<usize, Error> {
    let bytes = factors.iter().try_fold(1_u64, |product, factor| product.checked_mul(*factor));
    let bytes = bytes.filter(|bytes| *bytes <= BYTES_MAX.saturating_sub(used) as u64).ok_or(Error::TooLarge)? as usize;
    if room(bytes) { Ok(bytes) } else { Err(Error::NoRoom) }
}

fn check(is_valid: bool) -> Result<(), Error> {
    if is_valid { Ok(()) } else { Err(Error::Invalid) }
}

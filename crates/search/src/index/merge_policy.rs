//! Decides which segments of a partition are merged. Only neighbours are merged, so the ids stay in order.
//!
//! The *level* of a segment is the logarithm of its number of documents, to the base [`WIDTH`], or the level of a
//! later segment if that is higher. So a document is copied about once for each level. Below the limits of a merge, a
//! partition keeps fewer than [`WIDTH`] segments on each level.

use std::ops::Range;

const WIDTH: usize = 8;
/// Limits for a merged segment. A merge needs memory for a second copy.
const DOCUMENTS_MAX: usize = 1 << 20;
const BYTES_MAX: usize = 256 << 20;
/// If removed documents take more than `1 / GARBAGE_DIVISOR` of the size of a partition, a segment is rewritten.
const GARBAGE_DIVISOR: u64 = 6;

#[derive(Clone, Copy)]
pub struct SegmentSize {
    pub live: usize,
    /// The sizes of all documents, and of the removed ones.
    pub total_size: u64,
    pub removed_size: u64,
    pub bytes: usize,
    /// True while a job uses the segment.
    pub is_busy: bool,
}

/// Returns the segments of the next merge.
pub fn choose(sizes: &[SegmentSize]) -> Option<Range<usize>> {
    let mut levels: Vec<u32> = sizes.iter().map(|size| size.live.max(1).ilog(WIDTH)).collect();
    (1..levels.len()).rev().for_each(|index| levels[index - 1] = levels[index - 1].max(levels[index]));
    let documents = |range: &Range<usize>| sizes[range.clone()].iter().map(|size| size.live).sum::<usize>();
    let can_merge = |range: &Range<usize>| {
        levels[range.start] == levels[range.end - 1]
            && sizes[range.clone()].iter().all(|size| !size.is_busy)
            && sizes[range.clone()].iter().map(|size| size.bytes).sum::<usize>() <= BYTES_MAX
            && documents(range) <= DOCUMENTS_MAX
    };
    let ranges = (WIDTH..=sizes.len()).map(|end| end - WIDTH..end);
    ranges.filter(can_merge).min_by_key(documents).or_else(|| with_most_garbage(sizes))
}

pub fn has_much_garbage(total_size: u64, removed_size: u64) -> bool {
    removed_size * GARBAGE_DIVISOR > total_size
}

fn with_most_garbage(sizes: &[SegmentSize]) -> Option<Range<usize>> {
    let idle = || sizes.iter().enumerate().filter(|(_, size)| !size.is_busy);
    let (index, _) = idle().max_by_key(|(_, size)| (size.removed_size << 16) / size.total_size)?;
    let (total_size, removed_size) =
        (sizes.iter().map(|size| size.total_size).sum(), idle().map(|(_, size)| size.removed_size).sum());
    (sizes[index].live == 0 || has_much_garbage(total_size, removed_size)).then_some(index..index + 1)
}

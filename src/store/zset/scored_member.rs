//! An element of a large sorted set: a member with its score in one allocation.
//!
//! ```text
//! 0    8 bytes  score
//! 8    1 byte   length of the member, or 255
//! 9    8 bytes  only after 255: the length
//! ..   member
//! ```
//! A [`ScoredMember`] owns its allocation and is stored in a leaf of the rank tree. A [`ScoredMemberRef`] is a copy of
//! the allocation's address. The index of the sorted set and the inner nodes of the tree contain such references. The
//! references stay valid for these reasons:
//!
//! - An element leaves the tree only through `RankTree::remove` and `RankTree::remove_at`. The code in `large.rs` that
//!   calls these functions removes the reference from the index before it drops the element. `RankTree::set_score` can
//!   move an element to another leaf, but keeps its allocation.
//! - When an element is removed, the tree updates the references in the inner nodes above its leaf.
//! - When defragmentation moves an element, it updates these references and the reference in the index.
//! - When a whole sorted set is dropped, its index is dropped without reading the elements.
//!
//! All of this happens under the lock of the key's slot.

#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::NonNull;

use crate::base::memory::size_class;
use crate::base::relocator::Relocator;

const SCORE_BYTES: usize = 8;
/// Members of at least this length have an additional length field of 8 bytes.
const LONG_MEMBER_BYTES: usize = 255;

/// A reference to an element. It must only be used while the element exists in its sorted set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ScoredMemberRef(NonNull<u8>);

/// The owner of an element. Dropping it frees the element.
pub struct ScoredMember(NonNull<u8>);

// SAFETY: only the element owns its memory, and nothing in it is bound to a thread.
unsafe impl Send for ScoredMember {}
// SAFETY: a reference stays within its sorted set, which moves between threads only as a whole.
unsafe impl Send for ScoredMemberRef {}
// SAFETY: a shared reference only allows reading.
unsafe impl Sync for ScoredMember {}
// SAFETY: all methods only read, except `set_score`, whose caller must have exclusive access to the element.
unsafe impl Sync for ScoredMemberRef {}

/// Placeholder element. The unused references of an inner tree node point to it.
static EMPTY_MEMBER: [u64; 2] = [0, 0];

impl ScoredMember {
    pub fn new(score: f64, member: &[u8]) -> ScoredMember {
        let header = if member.len() < LONG_MEMBER_BYTES { SCORE_BYTES + 1 } else { SCORE_BYTES + 1 + 8 };
        let layout = layout(header + member.len());
        // SAFETY: the size of the layout is not zero, and all parts are written inside the allocation.
        unsafe {
            let Some(address) = NonNull::new(alloc(layout)) else { handle_alloc_error(layout) };
            let start = address.as_ptr();
            start.cast::<f64>().write(score);
            if member.len() < LONG_MEMBER_BYTES {
                start.add(SCORE_BYTES).write(member.len() as u8);
            } else {
                start.add(SCORE_BYTES).write(LONG_MEMBER_BYTES as u8);
                start.add(SCORE_BYTES + 1).cast::<u64>().write_unaligned(member.len() as u64);
            }
            start.add(header).copy_from_nonoverlapping(member.as_ptr(), member.len());
            ScoredMember(address)
        }
    }

    #[inline]
    pub fn reference(&self) -> ScoredMemberRef {
        ScoredMemberRef(self.0)
    }

    #[inline]
    pub fn member(&self) -> &[u8] {
        // SAFETY: the element exists and does not change while it is borrowed.
        unsafe { member_at(self.0) }
    }

    pub fn set_score(&mut self, score: f64) {
        self.reference().set_score(score);
    }

    /// Moves the element to a fuller page. The caller must then update all references to the element.
    pub(super) fn defragment(&mut self, relocator: &mut Relocator) {
        // SAFETY: `new` allocated the memory with this layout, and `self` owns it.
        self.0 = unsafe { relocator.relocate(self.0, layout(self.reference().used_bytes())) };
    }
}

/// Returns the member of an element.
///
/// # Safety
/// The element at this address must exist and must not change while the result is used.
#[inline]
unsafe fn member_at<'a>(element: NonNull<u8>) -> &'a [u8] {
    // SAFETY: the caller guarantees that the element exists. Its length field gives the number of initialised bytes.
    unsafe {
        let start = element.as_ptr();
        match usize::from(*start.add(SCORE_BYTES)) {
            LONG_MEMBER_BYTES => {
                let len = start.add(SCORE_BYTES + 1).cast::<u64>().read_unaligned() as usize;
                std::slice::from_raw_parts(start.add(SCORE_BYTES + 1 + 8), len)
            }
            len => std::slice::from_raw_parts(start.add(SCORE_BYTES + 1), len),
        }
    }
}

impl Drop for ScoredMember {
    fn drop(&mut self) {
        let layout = layout(self.reference().used_bytes());
        // SAFETY: `new` allocated the memory with this layout. It is freed once.
        unsafe { dealloc(self.0.as_ptr(), layout) }
    }
}

impl ScoredMemberRef {
    /// Returns a reference to an empty member.
    pub fn empty() -> ScoredMemberRef {
        ScoredMemberRef(NonNull::from(&EMPTY_MEMBER).cast())
    }

    #[inline]
    pub fn score(self) -> f64 {
        // SAFETY: the element exists, as the comment at the top of this file explains. Its allocation starts with the
        // score.
        unsafe { self.0.as_ptr().cast::<f64>().read() }
    }

    /// Sets the score. The caller must have exclusive access to the element.
    pub fn set_score(&mut self, score: f64) {
        // SAFETY: the element exists, as the comment at the top of this file explains. Its allocation starts with the
        // score.
        unsafe { self.0.as_ptr().cast::<f64>().write(score) }
    }

    /// Returns the member. The result lives only as long as this reference. For a longer borrow, use
    /// [`ScoredMember::member`].
    #[inline]
    pub fn member(&self) -> &[u8] {
        // SAFETY: the element exists, as the comment at the top of this file explains.
        unsafe { member_at(self.0) }
    }

    fn used_bytes(self) -> usize {
        let len = self.member().len();
        len + if len < LONG_MEMBER_BYTES { SCORE_BYTES + 1 } else { SCORE_BYTES + 1 + 8 }
    }

    /// Returns the size of the allocation.
    pub fn memory_bytes(self) -> usize {
        size_class(self.used_bytes())
    }

    #[inline]
    pub fn prefetch(self) {
        crate::store::buckets::prefetch(self.0.as_ptr());
    }
}

fn layout(size: usize) -> Layout {
    Layout::from_size_align(size_class(size), 8).expect("a member must be smaller than the address space")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_all_lengths_keep_score_and_bytes() {
        for len in [0, 1, 16, 254, 255, 256, 100_000] {
            let member = vec![b'm'; len];
            let mut element = ScoredMember::new(1.5, &member);
            assert_eq!((element.reference().score(), element.reference().member()), (1.5, &member[..]));
            element.set_score(-0.25);
            assert_eq!((element.reference().score(), element.reference().member()), (-0.25, &member[..]));
            assert!(element.reference().memory_bytes() > len);
        }
        assert_eq!(ScoredMemberRef::empty().member(), b"");
    }
}

//! Some matches of one segment, for finding their postings in many lists.

use std::cell::OnceCell;
use std::ops::Deref;

use crate::bitmap::ListIndex;
use crate::segment::{PostingRef, Postings};

/// One lookup of a document costs as much time as reading this many postings.
pub const POSTINGS_PER_LOOKUP: usize = 20;
/// A [`ListIndex`] saves time only if its list has at least `1 / DOCUMENTS_PER_MATCH_MAX` of the documents.
const DOCUMENTS_PER_MATCH_MAX: usize = 512;

pub struct Documents<'d> {
    /// In ascending order.
    list: &'d [u32],
    index: OnceCell<ListIndex>,
}

impl<'d> Documents<'d> {
    pub fn new(list: &'d [u32]) -> Documents<'d> {
        Documents { list, index: OnceCell::new() }
    }

    /// Visits the postings of these documents, each with the index of its document.
    #[inline]
    pub fn for_each_posting<'s>(&self, postings: Postings<'s>, mut visit: impl FnMut(usize, PostingRef<'_, 's>)) {
        let is_dense = self.last().is_some_and(|last| *last as usize / DOCUMENTS_PER_MATCH_MAX < self.len());
        if is_dense && postings.len() < POSTINGS_PER_LOOKUP * self.len() {
            let index = self.index.get_or_init(|| ListIndex::new(self.list));
            postings.for_each(
                #[inline(always)]
                |posting| {
                    if let Some(at) = index.find(posting.document()) {
                        visit(at, posting);
                    }
                },
            );
        } else {
            postings.for_each_of(self.list, visit);
        }
    }
}

impl Deref for Documents<'_> {
    type Target = [u32];

    fn deref(&self) -> &[u32] {
        self.list
    }
}

//! The documents of an index at one moment, for one search.

use std::sync::Arc;

use crate::bitmap::Bitmap;
use crate::definition::Definition;
use crate::segment::{Inverted, Segment};

/// The removed documents of a segment. A writer copies them if a snapshot or a merge shares them.
#[derive(Clone, Default)]
pub(crate) struct Removed {
    pub documents: Bitmap,
    pub count: usize,
    /// The sum of their sizes.
    pub size: u64,
    /// The sum of their lengths for BM25. `None` if a document was removed before the segment was inverted, because its
    /// length was not known then.
    pub length: Option<u64>,
}

/// A segment with its removed documents.
#[derive(Clone)]
pub(crate) struct SegmentVersion {
    pub segment: Arc<Segment>,
    pub removed: Arc<Removed>,
}

impl SegmentVersion {
    pub(super) fn new(segment: Segment) -> SegmentVersion {
        SegmentVersion {
            segment: Arc::new(segment),
            removed: Arc::new(Removed { length: Some(0), ..Removed::default() }),
        }
    }

    pub fn live_count(&self) -> usize {
        self.segment.len() - self.removed.count
    }

    /// Returns the sum of the lengths of the documents that are not removed.
    pub fn live_length(&self, inverted: &Inverted) -> u64 {
        let sum = || self.removed.documents.iter().map(|document| inverted.length(document)).sum();
        inverted.total_length - self.removed.length.unwrap_or_else(sum)
    }

    pub(super) fn remove(&mut self, document: u32) {
        let removed = Arc::make_mut(&mut self.removed);
        assert!(!removed.documents.contains(document), "a document is removed once");
        removed.documents.insert(document);
        removed.count += 1;
        removed.size += self.segment.size(document);
        removed.length =
            removed.length.zip(self.segment.inverted()).map(|(sum, inverted)| sum + inverted.length(document));
    }
}

pub struct Snapshot {
    pub(crate) definition: Arc<Definition>,
    pub(crate) seed: u64,
    pub(crate) parts: Vec<SegmentVersion>,
}

impl Snapshot {
    pub fn document_count(&self) -> usize {
        self.parts.iter().map(SegmentVersion::live_count).sum()
    }

    /// Returns the size of the values that a search must first split into words.
    pub fn raw_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.segment.raw_bytes()).sum()
    }
}

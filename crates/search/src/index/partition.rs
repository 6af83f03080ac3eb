//! The documents of a group of slots. The caller holds the lock of the partition.

use std::sync::Arc;

use super::keys::{Expiries, KeyRef, Keys};
use super::merge_policy::{self, SegmentSize};
use super::snapshot::SegmentVersion;
use super::{Backlog, Statistics};
use crate::bitmap::Bitmap;
use crate::row::Row;
use crate::segment::{Segment, Tail};

/// The tail closes at these sizes. Smaller tails need more merges, and larger ones delay the query that inverts them.
const TAIL_DOCUMENTS_MAX: usize = 1024;
const TAIL_BYTES_MAX: usize = 512 << 10;
/// If a partition has more raw segments than this, a change that closes the tail returns [`Backlog::Large`].
const RAW_SEGMENTS_MAX: usize = 16;

#[derive(Default)]
pub struct Partition {
    keys: Keys,
    expiries: Expiries,
    documents: Documents,
}

#[derive(Default)]
struct Documents {
    /// In the order of their ids, which are below those of the tail. No segment is empty.
    segments: Vec<SegmentState>,
    tail: Tail,
    removed_in_tail: Bitmap,
    /// The sizes of all documents in the segments, and of the removed ones.
    total_size: u64,
    removed_size: u64,
    /// True if a removal has asked for work, and no thread has looked for a merge since.
    has_asked_for_merge: bool,
}

struct SegmentState {
    part: SegmentVersion,
    first_id: u64,
    is_busy: bool,
}

/// The address of a document: an index into the segments, or `None` for the tail, and its number there.
type Address = (Option<usize>, u32);

/// Work that needs no lock, with the segments as they were at its start.
pub enum Job {
    Invert(Vec<SegmentVersion>),
    Merge(Vec<SegmentVersion>),
}

impl Documents {
    fn address(&self, id: u64) -> Address {
        let in_segment = || {
            let index = self.segments.partition_point(|state| state.first_id <= id).checked_sub(1)?;
            Some((Some(index), self.segments[index].part.segment.find(id)?))
        };
        self.tail.find(id).map(|document| (None, document)).or_else(in_segment).expect("each id has a document")
    }

    fn key(&self, (index, document): Address) -> &[u8] {
        index.map_or_else(|| self.tail.key(document), |index| self.segments[index].part.segment.key(document))
    }

    fn fingerprint(&self, (index, document): Address) -> u64 {
        index.map_or_else(
            || self.tail.fingerprint(document),
            |index| self.segments[index].part.segment.fingerprint(document),
        )
    }

    /// Marks a document as removed. Returns [`Backlog::Some`] once if removed documents take too much space.
    fn remove(&mut self, (index, document): Address) -> Backlog {
        let Some(index) = index else {
            self.removed_in_tail.insert(document);
            if self.removed_in_tail.count() == self.tail.len() {
                (self.tail, self.removed_in_tail) = Default::default();
            }
            return Backlog::None;
        };
        self.segments[index].part.remove(document);
        self.removed_size += self.segments[index].part.segment.size(document);
        let has_much = merge_policy::has_much_garbage(self.total_size, self.removed_size);
        if has_much && !std::mem::replace(&mut self.has_asked_for_merge, true) { Backlog::Some } else { Backlog::None }
    }

    fn close_tail(&mut self) -> Backlog {
        if self.tail.len() == 0 {
            return Backlog::None;
        }
        let mut part = SegmentVersion::new(std::mem::take(&mut self.tail).close());
        std::mem::take(&mut self.removed_in_tail).iter().for_each(|document| part.remove(document));
        self.insert(self.segments.len(), part);
        if self.is_behind() { Backlog::Large } else { Backlog::Some }
    }

    fn is_behind(&self) -> bool {
        self.segments.iter().filter(|state| state.part.segment.inverted().is_none()).count() > RAW_SEGMENTS_MAX
    }

    fn insert(&mut self, index: usize, part: SegmentVersion) {
        self.total_size += part.segment.total_size;
        self.removed_size += part.removed.size;
        self.segments.insert(index, SegmentState { first_id: part.segment.id(0), part, is_busy: false });
    }

    fn take(&mut self, index: usize) -> SegmentVersion {
        let SegmentState { part, .. } = self.segments.remove(index);
        self.total_size -= part.segment.total_size;
        self.removed_size -= part.removed.size;
        part
    }
}

impl Partition {
    fn find(&self, key: KeyRef<'_>) -> Option<(u64, Address)> {
        self.keys.find(key, |id| {
            Some((id, self.documents.address(id))).filter(|(_, address)| self.documents.key(*address) == key.key)
        })
    }

    pub fn id_of(&self, key: KeyRef<'_>) -> Option<u64> {
        self.find(key).map(|(id, _)| id)
    }

    pub fn is_behind(&self) -> bool {
        self.documents.is_behind()
    }

    /// If the key needs a new document, calls `new_id` with the id of the old one.
    pub fn put(
        &mut self,
        key: KeyRef<'_>,
        row: &Row,
        fingerprint: u64,
        new_id: impl FnOnce(Option<u64>) -> u64,
    ) -> Backlog {
        let (old, mut backlog) = (self.find(key), Backlog::None);
        if let Some((id, address)) = old {
            if self.documents.fingerprint(address) == fingerprint {
                self.expiries.set(id, row.expiry_ms);
                return Backlog::None;
            }
            self.expiries.set(id, None);
            backlog = self.documents.remove(address);
        }
        let (id, tail) = (new_id(old.map(|(id, _)| id)), &mut self.documents.tail);
        tail.push(id, key.slot, key.key, row, fingerprint);
        self.keys.change(key, old.map(|(id, _)| id), Some(id));
        self.expiries.set(id, row.expiry_ms);
        let is_full = tail.len() == TAIL_DOCUMENTS_MAX || tail.memory_bytes() > TAIL_BYTES_MAX;
        if is_full { backlog.max(self.documents.close_tail()) } else { backlog }
    }

    /// Calls `on_removed` with the id of the document.
    pub fn remove(&mut self, key: KeyRef<'_>, on_removed: impl Fn(u64) -> Backlog) -> Backlog {
        let Some((id, address)) = self.find(key) else { return Backlog::None };
        self.keys.change(key, Some(id), None);
        self.expiries.set(id, None);
        self.documents.remove(address).max(on_removed(id))
    }

    pub fn retain_in_slot(
        &mut self,
        slot: u16,
        mut is_kept: impl FnMut(&[u8]) -> bool,
        on_removed: impl Fn(u64) -> Backlog,
    ) -> Backlog {
        let mut backlog = Backlog::None;
        self.keys.retain_in_slot(slot, |id| {
            let address = self.documents.address(id);
            let is_kept = is_kept(self.documents.key(address));
            if !is_kept {
                self.expiries.set(id, None);
                backlog = backlog.max(self.documents.remove(address)).max(on_removed(id));
            }
            is_kept
        });
        backlog
    }

    pub fn expired_keys(&self, now_ms: u64) -> impl Iterator<Item = &[u8]> {
        self.expiries.ids_before(now_ms).map(|id| self.documents.key(self.documents.address(id)))
    }

    /// Closes the tail, and adds the segments that have documents to `parts`.
    pub fn add_parts(&mut self, parts: &mut Vec<SegmentVersion>) -> Backlog {
        let backlog = self.documents.close_tail();
        let segments = self.documents.segments.iter();
        parts.extend(segments.filter(|state| state.part.live_count() > 0).map(|state| state.part.clone()));
        backlog
    }

    pub fn begin_inversion(&mut self) -> Option<Job> {
        let is_wanted = |state: &&mut SegmentState| !state.is_busy && state.part.segment.inverted().is_none();
        let state = self.documents.segments.iter_mut().find(is_wanted)?;
        state.is_busy = true;
        Some(Job::Invert(vec![state.part.clone()]))
    }

    pub fn begin_merge(&mut self) -> Option<Job> {
        let size = |SegmentState { part, is_busy, .. }: &SegmentState| SegmentSize {
            live: part.live_count(),
            total_size: part.segment.total_size,
            removed_size: part.removed.size,
            bytes: part.segment.memory_bytes(),
            is_busy: *is_busy,
        };
        self.documents.has_asked_for_merge = false;
        let range = merge_policy::choose(&self.documents.segments.iter().map(size).collect::<Vec<_>>())?;
        let sources = &mut self.documents.segments[range];
        sources.iter_mut().for_each(|state| state.is_busy = true);
        Some(Job::Merge(sources.iter().map(|state| state.part.clone()).collect()))
    }

    /// Replaces the sources of a merge by its result. The caller keeps the sources, and frees them without the lock.
    pub fn end_job(&mut self, sources: &[SegmentVersion], merged: Option<Segment>) {
        let is_first = |state: &SegmentState| Arc::ptr_eq(&state.part.segment, &sources[0].segment);
        let index = self.documents.segments.iter().position(is_first).expect("only its job replaces a busy segment");
        let Some(merged) = merged else {
            self.documents.segments[index..][..sources.len()].iter_mut().for_each(|state| state.is_busy = false);
            return;
        };
        let mut merged = SegmentVersion::new(merged);
        for before in sources {
            let now = self.documents.take(index);
            if now.removed.count > before.removed.count {
                let mut later = now.removed.documents.clone();
                later.subtract(&before.removed.documents);
                for document in later.iter() {
                    merged.remove(merged.segment.find(now.segment.id(document)).expect("the merge has kept it"));
                }
            }
        }
        if merged.live_count() > 0 {
            self.documents.insert(index, merged);
        }
    }

    pub fn add_statistics(&self, total: &mut Statistics) {
        let Documents { segments, tail, removed_in_tail, .. } = &self.documents;
        total.documents += tail.len() - removed_in_tail.count();
        total.segments += segments.len();
        total.memory_bytes += self.keys.memory_bytes() + self.expiries.memory_bytes() + tail.memory_bytes();
        for SegmentState { part, .. } in segments {
            let bytes = part.segment.memory_bytes() + part.removed.documents.memory_bytes();
            total.documents += part.live_count();
            total.memory_bytes += bytes;
            total.garbage_bytes += (bytes as u64 * part.removed.size / part.segment.total_size) as usize;
        }
    }
}

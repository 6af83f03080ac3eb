//! An index: the documents of one [`Definition`]. All methods can run at the same time.
//!
//! ```text
//! put --> tail --(full, or a query begins)--> raw segment --(work, or a query)--> inverted segment --(work)--> merged
//! ```
//! The *tail* is a buffer for new documents. To *invert* a segment is to build its inverted index from the raw values.
//! The slots are divided among *partitions*, each with its own lock, tail and segments. Inverting, merging and
//! searching run without the lock of a partition.
//!
//! Each version of a document gets a new, higher id. A change marks the old version as removed, and adds the new one,
//! under one lock. So a [`Snapshot`] has exactly one version of each document.
//!
//! Each inversion and each merge takes its memory from the [`WorkBudget`].

mod documents;
mod keys;
mod merge_policy;
mod partition;
mod snapshot;
mod vectors;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::documents::{Documents, Job};
use self::keys::KeyRef;
use self::merge_policy::MergeLimits;
use self::partition::Partition;
pub(crate) use self::snapshot::SegmentVersion;
pub use self::snapshot::Snapshot;
pub use self::vectors::VectorField;
pub(crate) use self::vectors::VectorSnapshot;
use crate::budget::{Pressure, Unlimited, WorkBudget};
use crate::definition::Definition;
use crate::row::Row;
use crate::segment::Segment;
use crate::text::TextSettings;

/// A merge of several segments takes at most this part of the share of the budget.
const MERGE_DIVISOR: usize = 4;
/// Without pressure, inversions go first. A merge goes first only once in this many turns.
const RELAXED_TURNS_PER_MERGE: usize = 16;

pub struct Index {
    definition: Arc<Definition>,
    text_settings: TextSettings,
    partitions: Box<[PartitionLock]>,
    vector_fields: Box<[Arc<VectorField>]>,
    last_id: AtomicU64,
    /// The number of searches for a job so far.
    turn: AtomicUsize,
    budget: Arc<dyn WorkBudget>,
    seed: u64,
}

type BeginJob<'a> = &'a dyn Fn(&mut Documents) -> Option<Job>;

/// Each lock has its own cache lines.
#[repr(align(128))]
struct PartitionLock(Mutex<Partition>);

/// A guard that ends a job, even after a panic. Otherwise the segments of the job would never be merged again.
struct JobEnd<'a> {
    partition: &'a Mutex<Partition>,
    sources: &'a [SegmentVersion],
    merged: Option<Segment>,
}

impl Drop for JobEnd<'_> {
    fn drop(&mut self) {
        self.partition.lock().documents.end_job(self.sources, self.merged.take());
    }
}

/// How much [`Index::work`] has to do in the partition of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[must_use]
pub enum Backlog {
    /// The change has added no work.
    None,
    Some,
    /// Writes are faster than the work, and should wait.
    Large,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    pub documents: usize,
    pub segments: usize,
    pub memory_bytes: usize,
    /// The parts of `memory_bytes` for the VECTOR fields, and for the tables that find the document of a key.
    pub vector_bytes: usize,
    pub key_table_bytes: usize,
    /// The part of `memory_bytes` that jobs can free.
    pub waste_bytes: usize,
    /// The number of vectors that wait for [`Index::work_on_graphs`].
    pub vector_backlog: usize,
}

impl Index {
    /// `seed` must be random, so that users cannot choose keys or words with equal hashes.
    pub fn new(definition: Arc<Definition>, partition_count: usize, seed: u64) -> Index {
        Index::with_budget(definition, partition_count, seed, Arc::new(Unlimited))
    }

    pub fn with_budget(
        definition: Arc<Definition>,
        partition_count: usize,
        seed: u64,
        budget: Arc<dyn WorkBudget>,
    ) -> Index {
        let count = partition_count.max(1);
        let partitions = (0..count).map(|_| PartitionLock(Mutex::new(Partition::new(&budget, count)))).collect();
        let vector_fields = VectorField::all_of(&definition, &budget);
        Index {
            definition,
            text_settings: TextSettings::default(),
            partitions,
            vector_fields,
            last_id: AtomicU64::new(0),
            turn: AtomicUsize::new(0),
            budget,
            seed,
        }
    }

    /// Sets the text settings. Panics if a document was already added.
    pub fn with_text_settings(self, text_settings: TextSettings) -> Index {
        assert_eq!(self.last_id(), 0, "all documents of an index have the same settings");
        Index { text_settings, ..self }
    }

    pub fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    fn lock(&self, slot: u16) -> MutexGuard<'_, Partition> {
        self.partitions[usize::from(slot) % self.partitions.len()].0.lock()
    }

    fn key_ref<'k>(&self, slot: u16, key: &'k [u8]) -> KeyRef<'k> {
        KeyRef { slot, key, hash: xxh3_64_with_seed(key, self.seed) as u32 }
    }

    /// Adds or replaces the document of a key. If its indexed values are unchanged, it keeps its id.
    pub fn put(&self, slot: u16, key: &[u8], row: &Row) -> Backlog {
        assert_eq!(
            row.field_count,
            self.definition.fields.len(),
            "the row was read for this definition, without an error"
        );
        let fingerprint = xxh3_64_with_seed(&row.values, self.seed ^ u64::from(row.score.to_bits()));
        let key = self.key_ref(slot, key);
        // The lock makes the ids of a partition ascend.
        let (mut partition, mut of_vectors) = (self.lock(slot), Backlog::None);
        let new_id = |old| {
            let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
            of_vectors = self.replace_vectors(slot, old, Some((id, row)));
            id
        };
        partition.put(key, row, fingerprint, new_id).max(of_vectors)
    }

    /// Each later document has a higher id.
    pub fn last_id(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
    }

    /// Returns the id of the present document of a key. It changes with each change of the indexed values.
    pub fn id_of(&self, slot: u16, key: &[u8]) -> Option<u64> {
        let key = self.key_ref(slot, key);
        self.lock(slot).id_of(key)
    }

    pub fn remove(&self, slot: u16, key: &[u8]) -> Backlog {
        let key = self.key_ref(slot, key);
        self.lock(slot).remove(key, |id| self.replace_vectors(slot, Some(id), None))
    }

    /// Removes the documents of a slot for whose keys `is_kept` returns false. It runs under the lock of the
    /// partition, so it must not use the index.
    pub fn retain_in_slot(&self, slot: u16, is_kept: impl FnMut(&[u8]) -> bool) -> Backlog {
        self.lock(slot).retain_in_slot(slot, is_kept, |id| self.replace_vectors(slot, Some(id), None))
    }

    /// Returns up to `count` keys whose [`Row::expiry_ms`] is before `now_ms`. Before a search, the caller must update
    /// or remove these keys, and repeat this until the result is empty.
    pub fn expired_keys(&self, now_ms: u64, count: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        for PartitionLock(partition) in &self.partitions {
            let missing = count - keys.len();
            keys.extend(partition.lock().expired_keys(now_ms).take(missing).map(<[u8]>::to_vec));
        }
        keys
    }

    /// Returns the keys of up to `count` documents in the wanted slots.
    pub fn some_keys(&self, count: usize, is_wanted: impl Fn(u16) -> bool) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        for PartitionLock(partition) in &self.partitions {
            let missing = count - keys.len();
            keys.extend(partition.lock().keys(&is_wanted).take(missing).map(<[u8]>::to_vec));
        }
        keys
    }

    /// Returns the current documents. Locks all partitions together. Later changes do not affect the snapshot.
    pub fn snapshot(&self) -> (Snapshot, Backlog) {
        let (mut parts, mut partition_ends, mut backlog) = (Vec::new(), Vec::new(), Backlog::None);
        let mut partitions: Vec<_> = self.partitions.iter().map(|partition| partition.0.lock()).collect();
        for partition in &mut partitions {
            backlog = backlog.max(partition.documents.add_parts(&mut parts));
            partition_ends.push(parts.len());
        }
        let view =
            |field: &Arc<VectorField>| VectorSnapshot { field: field.clone(), view: field.vectors.read().view() };
        let vectors = self.vector_fields.iter().map(view).collect();
        let snapshot = Snapshot {
            definition: self.definition.clone(),
            text_settings: self.text_settings,
            seed: self.seed,
            budget: self.budget.clone(),
            parts,
            partition_ends,
            wanted: Vec::new(),
            vectors,
            has_truncated_pattern: AtomicBool::new(false),
        };
        (snapshot, backlog)
    }

    /// Inverts or merges some segments. Returns false if no work is left that fits into the budget, apart from that of
    /// other threads.
    pub fn work(&self) -> bool {
        self.work_within(usize::MAX)
    }

    /// Like [`Index::work`], but begins no merge that needs more than `bytes_max`.
    pub fn work_within(&self, bytes_max: usize) -> bool {
        let (pressure, job_bytes) = (self.budget.pressure(), self.budget.job_bytes_max().min(bytes_max));
        let merge_bytes = (self.budget.share_bytes() / MERGE_DIVISOR).min(job_bytes);
        let limits = MergeLimits { merge_bytes, rewrite_bytes: job_bytes, pressure };
        // Partitions take turns, and so do inversions and merges. Otherwise steady writes would prevent some work.
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let (last, first) = self.partitions.split_at(turn / 2 % self.partitions.len());
        let take = |wanted: BeginJob<'_>| {
            let mut partitions = first.iter().chain(last);
            partitions.find_map(|PartitionLock(partition)| Some((partition, wanted(&mut partition.lock().documents)?)))
        };
        let mut kinds: [BeginJob<'_>; 2] =
            [&|documents| documents.begin_inversion(job_bytes), &|documents| documents.begin_merge(limits)];
        // A later merge removes more old versions for the same work.
        let turns_per_merge = if pressure == Pressure::None { RELAXED_TURNS_PER_MERGE } else { 2 };
        kinds.rotate_left(usize::from(turn % turns_per_merge == 1));
        let of_tail = || (pressure >= Pressure::High).then(|| take(&|documents| documents.begin_tail(job_bytes)))?;
        let has_removed = pressure > Pressure::None && self.reduce_waste_of_graphs();
        let Some((partition, job)) = kinds.into_iter().find_map(take).or_else(of_tail) else { return has_removed };
        match job {
            Job::Free(sources) => drop(sources),
            Job::Invert(sources) => {
                let _end = JobEnd { partition, sources: &sources, merged: None };
                let segment = &sources[0].segment;
                let has_failed =
                    segment.invert(&self.definition, self.text_settings, self.seed, &*self.budget).is_none();
                // The next call must not repeat the same failure.
                return !has_failed || segment.lacking_bytes() > job_bytes;
            }
            Job::Merge(sources) => return self.merge(partition, &sources),
        }
        true
    }

    /// Returns false if the merge has got no memory.
    fn merge(&self, partition: &Mutex<Partition>, sources: &[SegmentVersion]) -> bool {
        let (mut end, mut has_merged) = (Some(JobEnd { partition, sources, merged: None }), false);
        self.budget.run_job(&mut |reserve| {
            let mut end = end.take().expect("the job runs once");
            has_merged = reserve(sources.iter().map(SegmentVersion::merge_bytes).sum());
            let segments: Vec<_> = sources.iter().map(|it| (&*it.segment, &it.removed.documents)).collect();
            end.merged = has_merged.then(|| Segment::merge(&segments));
        });
        has_merged
    }

    /// Counts the overhead of small segments as data. Call it if the pressure is high although no work is left.
    pub fn accept_waste(&self) {
        self.partitions.iter().for_each(|partition| partition.0.lock().documents.accept_waste());
    }

    /// Returns the key of a document whose inversion lacks memory, and the bytes that it needs. Searches fail until
    /// the budget has these bytes, or until the document is removed.
    pub fn too_large(&self) -> Option<(Vec<u8>, usize)> {
        self.partitions.iter().find_map(|partition| partition.0.lock().documents.too_large())
    }

    /// Removes all documents, one partition after the other.
    pub fn clear(&self) {
        for PartitionLock(partition) in &self.partitions {
            let old = partition.lock().clear();
            drop(old);
        }
        self.vector_fields.iter().for_each(|field| field.clear());
    }

    /// Returns true if so many segments wait for [`Index::work`] that writes should wait.
    pub fn is_behind(&self) -> bool {
        self.partitions.iter().any(|partition| partition.0.lock().documents.is_behind())
    }

    pub fn statistics(&self) -> Statistics {
        let mut total = Statistics::default();
        self.partitions.iter().for_each(|partition| partition.0.lock().add_statistics(&mut total));
        for vectors in self.vector_fields.iter().map(|field| field.vectors.read()) {
            total.memory_bytes += vectors.memory_bytes();
            total.vector_bytes += vectors.memory_bytes();
            total.waste_bytes += vectors.waste_bytes();
            total.vector_backlog += vectors.backlog();
        }
        total
    }
}

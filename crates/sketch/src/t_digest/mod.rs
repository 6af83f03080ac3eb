//! A t-digest, after Dunning and Ertl. A *centroid* stands for some values by their mean and their number, its *weight*.
//! Centroids near the two ends have small weights, so extreme quantiles are the most exact.
//!
//! New values wait in a buffer until it is full. A query reads a view of their merge (`view.rs`), so it does not
//! change the digest.
//!
//! ```text
//! stored  compression; minimum; maximum; capacity; merged centroids; waiting centroids; merges; merged weight;
//!         waiting weight; the mean of each centroid; the weight of each centroid
//! ```
//! The form of Redis counts the waiting centroids, but does not have their means and weights.

mod distribution;
mod view;

use std::borrow::Cow;
use std::f64::consts::PI;

pub use self::distribution::Distribution;
use self::view::Cache;
use crate::{Cells, Error, Field, Reader, Room, Sketch, Source, check, reserve};

/// A double is exact for integers up to this one.
const WEIGHT_MAX: f64 = (1_u64 << 53) as f64;
/// Limit for the total weight of a loaded digest, which Redis lets grow beyond `WEIGHT_MAX`.
const STORED_WEIGHT_MAX: f64 = u64::MAX as f64;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Centroid {
    mean: f64,
    weight: f64,
}

impl Centroid {
    /// `next` must not have a lower mean.
    fn join(self, next: Centroid) -> Centroid {
        let weight = self.weight + next.weight;
        let mean = self.mean + (next.mean - self.mean) * next.weight / weight;
        // The difference of two huge means can overflow.
        let safe_mean = || self.mean * (self.weight / weight) + next.mean * (next.weight / weight);
        Centroid { mean: if mean.is_finite() { mean } else { safe_mean() }.clamp(self.mean, next.mean), weight }
    }
}

/// The weight that a joined centroid can have at its quantile.
#[derive(Clone, Copy)]
struct WeightLimit {
    total: f64,
    /// A lower scale allows higher weights.
    scale: f64,
}

impl WeightLimit {
    fn new(total: f64, compression: u32) -> WeightLimit {
        WeightLimit { total, scale: f64::from(compression) / (2.0 * PI * total * libm::log(total)) }
    }

    #[inline]
    fn allows(self, weight_before: f64, weight: f64) -> bool {
        let has_room = |share: f64| weight * self.scale <= share * (1.0 - share);
        has_room(weight_before / self.total) && has_room((weight_before + weight) / self.total)
    }
}

#[derive(Clone, Debug)]
pub struct TDigest {
    compression: u32,
    min: f64,
    max: f64,
    /// The merged centroids in the order of their means, and then the waiting ones.
    centroids: Vec<Centroid>,
    merged_count: usize,
    merged_weight: f64,
    waiting_weight: f64,
    merge_count: u64,
    cache: Cache,
}

impl PartialEq for TDigest {
    fn eq(&self, other: &TDigest) -> bool {
        self.head() == other.head()
    }
}

impl TDigest {
    /// The stored form is one part. With this compression, it stays below 512 MB.
    pub const COMPRESSION_MAX: u32 = 5_000_000;

    /// A higher compression gives more centroids. Their memory is allocated later, but `room` must have it now.
    pub fn new(compression: u64, room: Room<'_>) -> Result<TDigest, Error> {
        check(compression > 0)?;
        let digest = TDigest {
            compression: u32::try_from(compression)
                .ok()
                .filter(|it| *it <= TDigest::COMPRESSION_MAX)
                .ok_or(Error::TooLarge)?,
            min: f64::MAX,
            max: f64::MIN,
            centroids: Vec::new(),
            merged_count: 0,
            merged_weight: 0.0,
            waiting_weight: 0.0,
            merge_count: 0,
            cache: Cache::default(),
        };
        reserve(0, &[digest.capacity() as u64, size_of::<Centroid>() as u64], room).map(|_| digest)
    }

    pub fn compression(&self) -> u32 {
        self.compression
    }

    /// Returns the limit for the number of centroids.
    pub fn capacity(&self) -> usize {
        capacity_for(self.compression)
    }

    /// Returns the numbers of merged and of waiting centroids.
    pub fn centroid_counts(&self) -> [usize; 2] {
        [self.merged_count, self.centroids.len() - self.merged_count]
    }

    /// Returns the weights of the merged and of the waiting centroids.
    pub fn weights(&self) -> [u64; 2] {
        [self.merged_weight as u64, self.waiting_weight as u64]
    }

    pub fn merge_count(&self) -> u64 {
        self.merge_count
    }

    fn total_weight(&self) -> f64 {
        self.merged_weight + self.waiting_weight
    }

    /// The values must be finite.
    pub fn add(&mut self, values: &[f64]) -> Result<(), Error> {
        check(values.iter().all(|value| value.is_finite()))?;
        self.check_weight(values.len() as f64)?;
        values.iter().for_each(|value| self.push(Centroid { mean: *value, weight: 1.0 }));
        Ok(())
    }

    /// Adds all values of another digest.
    pub fn add_digest(&mut self, other: &TDigest) -> Result<(), Error> {
        self.check_weight(other.total_weight())?;
        self.merge();
        let mut other = other.clone();
        other.merge();
        other.centroids.iter().for_each(|centroid| self.push(*centroid));
        (self.min, self.max) = (self.min.min(other.min), self.max.max(other.max));
        Ok(())
    }

    fn check_weight(&self, added: f64) -> Result<(), Error> {
        if self.total_weight() + added < WEIGHT_MAX { Ok(()) } else { Err(Error::Overflow) }
    }

    fn push(&mut self, centroid: Centroid) {
        let (count, capacity) = (self.centroids.len(), self.capacity());
        if count + 1 >= capacity {
            self.merge_all();
        } else if count == self.centroids.capacity() {
            self.centroids.reserve_exact(count.max(4).min(capacity - count));
        }
        self.cache.outdate();
        self.centroids.push(centroid);
        self.waiting_weight += centroid.weight;
        (self.min, self.max) = (self.min.min(centroid.mean), self.max.max(centroid.mean));
    }

    fn merge(&mut self) {
        if self.merged_count < self.centroids.len() {
            self.merge_all();
        }
    }

    /// Merges even if no centroid waits, because merged centroids can fill a loaded digest.
    fn merge_all(&mut self) {
        let total = self.total_weight();
        merge_centroids(&mut self.centroids, total, self.compression);
        (self.merged_count, self.merged_weight, self.waiting_weight) = (self.centroids.len(), total, 0.0);
        self.merge_count = self.merge_count.saturating_add(1);
        self.cache = Cache::default();
    }

    /// Repairs the centroids that Redis has stored.
    fn repair(&mut self, waiting_weight: f64) {
        // In Redis, the mean of huge values can overflow. A merge can then make it the minimum or the maximum.
        [self.min, self.max] = [self.min, self.max].map(|end| end.clamp(f64::MIN, f64::MAX));
        for centroid in self.centroids.iter_mut().filter(|centroid| !centroid.mean.is_finite()) {
            centroid.mean = self.min.midpoint(self.max);
        }
        // If Redis loads a waiting centroid, it gives it the weight 0.
        self.centroids.retain(|centroid| centroid.weight != 0.0);
        // Redis does not merge a single value before it saves. Only the minimum and the maximum have this value.
        if self.centroids.is_empty() && waiting_weight > 0.0 && self.min <= self.max {
            self.centroids.push(Centroid { mean: self.min, weight: 1.0 });
        }
        self.merged_count = self.centroids.len();
    }

    /// Returns `None` if the digest is empty.
    pub fn distribution(&self) -> Option<Distribution<'_>> {
        let (total, min, max) = (self.total_weight(), self.min, self.max);
        (!self.centroids.is_empty()).then(|| Distribution { view: self.cache.view(self), total, min, max })
    }
}

fn capacity_for(compression: u32) -> usize {
    6 * compression as usize + 10
}

/// Sorts and joins the centroids, so that a new one has room. `total` is the sum of their weights.
fn merge_centroids(centroids: &mut Vec<Centroid>, total: f64, compression: u32) {
    // A stable sort gives the same order with each release of the standard library.
    centroids.sort_by(|one, other| one.mean.total_cmp(&other.mean));
    let mut limit = WeightLimit::new(total, compression);
    join_neighbors(centroids, limit);
    // With a low compression and a huge total, too many centroids can remain.
    while centroids.len() + 1 >= capacity_for(compression) {
        limit.scale /= 2.0;
        join_neighbors(centroids, limit);
    }
}

/// Joins sorted centroids up to the limit.
fn join_neighbors(centroids: &mut Vec<Centroid>, limit: WeightLimit) {
    let mut weight_before = 0.0;
    centroids.dedup_by(|next, last| {
        let joins = limit.allows(weight_before, last.weight + next.weight);
        if joins {
            *last = last.join(*next);
        } else {
            weight_before += last.weight;
        }
        joins
    });
}

impl Sketch for TDigest {
    const NAME: &'static str = "TDIS-TYPE";
    const VERSION: u8 = 0;

    fn write(&self, reader: Reader, out: &mut dyn FnMut(Field<'_>)) {
        let mut digest = Cow::Borrowed(self);
        if reader == Reader::Redis {
            digest.to_mut().merge();
        }
        let [merged, waiting] = digest.centroid_counts();
        let counts = [digest.capacity() as u64, merged as u64, waiting as u64, digest.merge_count].map(Field::Integer);
        let (means, weights) = (digest.centroids.iter().map(|it| it.mean), digest.centroids.iter().map(|it| it.weight));
        let later = [digest.merged_weight, digest.waiting_weight].into_iter().chain(means).chain(weights);
        let first = [digest.compression.into(), digest.min, digest.max].map(Field::Double);
        first.into_iter().chain(counts).chain(later.map(Field::Double)).for_each(out);
    }

    fn read(source: &mut impl Source) -> Result<TDigest, Error> {
        let mut digest = TDigest::new(source.double()? as u64, &|_| true)?;
        (digest.min, digest.max) = (source.double()?, source.double()?);
        let (_capacity, merged_count, waiting_count) =
            (source.integer()?, source.small::<u32>()?, source.small::<u32>()?);
        (digest.merged_count, digest.merge_count) = (merged_count as usize, source.integer()?);
        let ([_, waiting_weight], is_from_redis) =
            ([source.double()?, source.double()?], source.form() == Reader::Redis);
        let count = digest.merged_count + if is_from_redis { 0 } else { waiting_count as usize };
        check(count <= digest.capacity())?;
        for _ in 0..count {
            digest.centroids.push(Centroid { mean: source.double()?, weight: 0.0 });
        }
        for centroid in &mut digest.centroids {
            centroid.weight = source.double()?;
        }
        if is_from_redis {
            digest.repair(waiting_weight);
        }
        check(digest.min.is_finite() && digest.max.is_finite())?;
        for centroid in &digest.centroids {
            check(centroid.mean.is_finite() && centroid.weight >= 1.0 && centroid.weight.fract() == 0.0)?;
            // In Redis, rounding can move a mean past an end.
            (digest.min, digest.max) = (digest.min.min(centroid.mean), digest.max.max(centroid.mean));
        }
        let (merged, waiting) = digest.centroids.split_at_mut(digest.merged_count);
        merged.sort_by(|one, other| one.mean.total_cmp(&other.mean));
        let weight_of = |centroids: &[Centroid]| centroids.iter().fold(0.0, |sum, it| sum + it.weight);
        (digest.merged_weight, digest.waiting_weight) = (weight_of(merged), weight_of(waiting));
        digest.centroids.shrink_to_fit();
        // A merge needs exact weights.
        let weight_max = if digest.waiting_weight > 0.0 { WEIGHT_MAX } else { STORED_WEIGHT_MAX };
        check(digest.total_weight() < weight_max).map(|()| digest)
    }

    fn cells(&self) -> impl Iterator<Item = &Cells> {
        std::iter::empty()
    }

    fn cells_mut(&mut self) -> impl Iterator<Item = &mut Cells> {
        std::iter::empty()
    }

    /// Leaves out the cache, so that a query does not change the result.
    fn memory_bytes(&self) -> usize {
        size_of::<TDigest>() + self.centroids.capacity() * size_of::<Centroid>()
    }
}

//! The result of a merge, for queries. It has the same centroids as a real merge, but costs far less after a new value.
//!
//! The view keeps all centroids of the digest in their order, and only inserts the new ones. A *group* is a run of them
//! that the merge would join. The ends of the groups follow from the weights alone, and a search finds each end. Only
//! the few groups that a query reads get their mean. No result depends on earlier queries.

use std::sync::{Mutex, OnceLock};

use super::{Centroid, TDigest, WeightLimit, capacity_for, merge_centroids};

/// With more new centroids, a sort is faster than single insertions.
const INSERTIONS_MAX: usize = 16;

/// Holds the view from the first query until the next real merge. A copy of a digest begins without a view.
#[derive(Debug, Default)]
pub(super) struct Cache {
    current: OnceLock<View>,
    /// A view that lacks the newest centroids.
    outdated: Mutex<Option<View>>,
}

impl Clone for Cache {
    fn clone(&self) -> Cache {
        Cache::default()
    }
}

impl Cache {
    /// Must be called when the digest appends a centroid.
    pub fn outdate(&mut self) {
        if let Some(view) = self.current.take() {
            self.outdated = Mutex::new(Some(view));
        }
    }

    pub fn view(&self, digest: &TDigest) -> &View {
        self.current.get_or_init(|| {
            let mut view = self.outdated.lock().ok().and_then(|mut view| view.take()).unwrap_or_default();
            view.update(digest);
            view
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct View {
    /// The first `source_count` centroids of the digest, in the order of a stable sort.
    sorted: Vec<Centroid>,
    /// 0 if `sorted` cannot be continued.
    source_count: usize,
    /// For each centroid in `sorted`, the weight of it and of all before it.
    ends: Vec<f64>,
    groups: Vec<Group>,
}

#[derive(Debug)]
pub(super) struct Group {
    /// The number of values before this group.
    pub start: f64,
    pub weight: f64,
    /// The indexes of the centroids in `sorted`.
    members: std::ops::Range<u32>,
    mean: OnceLock<f64>,
}

impl View {
    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    pub fn mean(&self, group: &Group) -> f64 {
        let members = &self.sorted[group.members.start as usize..group.members.end as usize];
        *group.mean.get_or_init(|| members.iter().copied().reduce(Centroid::join).expect("a group has a member").mean)
    }

    fn update(&mut self, digest: &TDigest) {
        let (total, must_join) = (digest.total_weight(), digest.merged_count < digest.centroids.len());
        self.sorted.truncate(self.source_count);
        match &digest.centroids[self.source_count..] {
            new if self.source_count > 0 && new.len() <= INSERTIONS_MAX => new.iter().for_each(|it| self.insert(*it)),
            new => {
                self.sorted.extend_from_slice(new);
                self.sorted.sort_by(|one, other| one.mean.total_cmp(&other.mean));
                self.sum_weights();
            }
        }
        self.source_count = digest.centroids.len();
        self.find_groups(must_join.then(|| WeightLimit::new(total, digest.compression)));
        // In this rare case, a merge joins the centroids several times.
        if must_join && self.groups.len() + 1 >= capacity_for(digest.compression) {
            merge_centroids(&mut self.sorted, total, digest.compression);
            self.source_count = 0;
            self.sum_weights();
            self.find_groups(None);
        }
    }

    fn sum_weights(&mut self) {
        self.ends.clear();
        self.ends.extend(self.sorted.iter().scan(0.0, |end, centroid| {
            *end += centroid.weight;
            Some(*end)
        }));
    }

    /// The sums stay exact, because a digest that takes new values has a total below 2^53.
    fn insert(&mut self, new: Centroid) {
        let at = self.sorted.partition_point(|centroid| centroid.mean.total_cmp(&new.mean).is_le());
        self.sorted.insert(at, new);
        self.ends.insert(at, self.ends[..at].last().copied().unwrap_or(0.0));
        self.ends[at..].iter_mut().for_each(|end| *end += new.weight);
    }

    /// Without a limit, each centroid is a group.
    fn find_groups(&mut self, limit: Option<WeightLimit>) {
        self.groups.clear();
        let (mut first, mut start) = (0, 0.0);
        while first < self.sorted.len() {
            let later = &self.ends[first + 1..];
            let last = first + limit.map_or(0, |limit| count_leading(later, |end| limit.allows(start, end - start)));
            let weight = if last == first { self.sorted[first].weight } else { self.ends[last] - start };
            self.groups.push(Group { start, weight, members: first as u32..last as u32 + 1, mean: OnceLock::new() });
            (first, start) = (last + 1, self.ends[last]);
        }
    }
}

/// Returns the number of ends that fit. They must come before all others. Most groups have one or few members.
fn count_leading(ends: &[f64], fits: impl Fn(f64) -> bool) -> usize {
    const STRIDE: usize = 8;
    let fits_at = |index: usize| ends.get(index).is_some_and(|end| fits(*end));
    if !fits_at(0) {
        return 0;
    }
    let mut count = 1;
    for stride in [STRIDE, 1] {
        while fits_at(count + stride - 1) {
            count += stride;
        }
    }
    count
}

//! The queries of a t-digest.
//!
//! Think of all values in their order, each with the width 1. A centroid is at the middle of its values, and the
//! distribution is a straight line between two centroids. But a single value, such as the minimum, is exact.

use super::view::{Group, View};

/// The values of a digest that is not empty.
#[derive(Clone, Copy)]
pub struct Distribution<'a> {
    pub(super) view: &'a View,
    pub(super) total: f64,
    pub min: f64,
    pub max: f64,
}

/// A straight piece of the distribution. Both numbers never fall from its start to its end.
struct Line {
    places: [f64; 2],
    values: [f64; 2],
}

/// Returns the number in `to` that corresponds to `number` in `from`.
fn interpolate(number: f64, from: [f64; 2], to: [f64; 2]) -> f64 {
    // Halves cannot overflow.
    let share = (number / 2.0 - from[0] / 2.0) / (from[1] / 2.0 - from[0] / 2.0);
    let result = (to[0] / 2.0 + share * (to[1] / 2.0 - to[0] / 2.0)) * 2.0;
    result.max(to[0]).min(to[1])
}

impl Distribution<'_> {
    /// Returns the number of values.
    pub fn count(&self) -> u64 {
        self.total as u64
    }

    /// Returns the lines up to the total, from those that lead to the group with this index. The first line is
    /// valid only if the index is 0 or 1. Otherwise it ends before this group.
    fn lines_near(&self, index: usize) -> impl Iterator<Item = Line> {
        let inner =
            self.view.groups()[index.saturating_sub(1)..].iter().flat_map(|group @ &Group { start, weight, .. }| {
                let places = if weight == 1.0 { [start, start + 1.0] } else { [start + weight / 2.0; 2] };
                places.map(|place| (place, self.view.mean(group)))
            });
        let is_inside = |(place, _): &(f64, f64)| (1.0..=self.total - 1.0).contains(place);
        let end = [((self.total - 1.0).max(1.0), self.max), (self.total, self.max)];
        let corners = [(1.0, self.min)].into_iter().chain(inner.filter(is_inside)).chain(end);
        corners.scan((0.0, self.min), |last, next| {
            let (place, value) = std::mem::replace(last, next);
            Some(Line { places: [place, next.0], values: [value, next.1] })
        })
    }

    fn value_at(&self, place: f64) -> f64 {
        let index = self.view.groups().partition_point(|group| group.start <= place).saturating_sub(1);
        let line = self.lines_near(index).find(|line| place < line.places[1]);
        line.map_or(self.max, |line| interpolate(place, line.places, line.values))
    }

    /// Returns the number of smaller values, plus half the number of equal ones.
    fn place_of(&self, value: f64) -> f64 {
        let groups = self.view.groups();
        let index = groups.partition_point(|group| self.view.mean(group) < value);
        let mut equal = groups[index..].iter().take_while(|group| self.view.mean(group) == value);
        if value < self.min {
            0.0
        } else if value > self.max {
            self.total
        } else if let Some(first) = equal.next() {
            let last = equal.last().unwrap_or(first);
            (first.start + last.start + last.weight) / 2.0
        } else if value == self.min {
            0.5
        } else {
            let line = self.lines_near(index).find(|line| value < line.values[1]);
            line.map_or(self.total - 0.5, |line| interpolate(value, line.values, line.places))
        }
    }

    /// `share` is from 0 to 1.
    pub fn quantile(&self, share: f64) -> f64 {
        self.value_at(share * self.total)
    }

    /// Returns the share of the smaller values, plus half the share of the equal ones.
    pub fn share_below(&self, value: f64) -> f64 {
        self.place_of(value) / self.total
    }

    /// Returns -1 for a value below the minimum.
    pub fn rank(&self, value: f64) -> i64 {
        if value < self.min { -1 } else { (self.place_of(value) - 0.5).ceil() as i64 }
    }

    /// Returns -1 for a value above the maximum.
    pub fn reverse_rank(&self, value: f64) -> i64 {
        if value > self.max { -1 } else { (self.total - self.place_of(value).round()) as i64 }
    }

    /// Returns infinity if there are too few values.
    pub fn by_rank(&self, rank: u64) -> f64 {
        if rank >= self.count() { f64::INFINITY } else { self.value_at(rank as f64) }
    }

    /// Returns minus infinity if there are too few values.
    pub fn by_reverse_rank(&self, rank: u64) -> f64 {
        (self.count() - 1).checked_sub(rank).map_or(f64::NEG_INFINITY, |rank| self.by_rank(rank))
    }

    /// Returns the mean of the values between two quantiles. `low` must be less than `high`.
    pub fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        let (first, end) = ((low * self.total).floor(), (high * self.total).ceil());
        let share_of =
            |start: f64, weight: f64| ((start + weight).min(end) - start.max(first)).max(0.0) / (end - first);
        self.view.groups().iter().map(|group| self.view.mean(group) * share_of(group.start, group.weight)).sum()
    }
}

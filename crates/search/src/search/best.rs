//! Top-k selection: keeps the `count` items that sort first, among any number of offered items.

use std::cmp::Ordering;

pub struct Best<T, C> {
    count: usize,
    compare: C,
    /// Up to twice as many as are needed.
    items: Vec<T>,
    /// An item after this one is not needed.
    last: Option<T>,
}

impl<T: Copy, C: Fn(&T, &T) -> Ordering> Best<T, C> {
    /// `count` must not be 0.
    pub fn new(count: usize, compare: C) -> Best<T, C> {
        Best { count, compare, items: Vec::new(), last: None }
    }

    /// Returns the current cutoff, if there is one. An offered item is kept only if it sorts before the cutoff.
    #[inline]
    pub fn bound(&self) -> Option<&T> {
        self.last.as_ref()
    }

    #[inline]
    pub fn offer(&mut self, item: T) {
        if self.last.is_none_or(|last| (self.compare)(&item, &last).is_lt()) {
            self.items.push(item);
            if self.items.len() / 2 >= self.count {
                self.tighten();
            }
        }
    }

    /// Moves the cutoff to the last item that is needed, if there are enough.
    pub fn tighten(&mut self) {
        if self.items.len() > self.count || self.items.len() == self.count && self.last.is_none() {
            self.last = Some(*self.items.select_nth_unstable_by(self.count - 1, &self.compare).1);
            self.items.truncate(self.count);
        }
    }

    /// Returns the items in any order.
    pub fn into_unsorted(mut self) -> Vec<T> {
        self.tighten();
        self.items
    }

    /// Returns the items in their order.
    pub fn finish(mut self) -> Vec<T> {
        self.items.sort_unstable_by(&self.compare);
        self.items.truncate(self.count);
        self.items
    }
}

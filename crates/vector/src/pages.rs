//! An array of rows whose copies share their memory. A change copies only one page and its group of pages.
//!
//! The array has no length of its own: its owner calls [`Pages::fit`]. Unused rows have the default value.

use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};

const GROUP_PAGES: usize = 128;

type Page<E> = Arc<[E]>;

#[derive(Clone)]
pub(crate) struct Pages<E> {
    groups: Vec<Arc<[Page<E>]>>,
    /// Number of values in a row.
    width: usize,
    /// A full page has `1 << shift` rows. If there is only one page, it can be smaller.
    shift: u32,
    /// Number of rows.
    capacity: usize,
}

impl<E: Clone + Default> Pages<E> {
    /// A page has up to `page_bytes`, but at least one row.
    pub fn new(width: usize, page_bytes: usize) -> Pages<E> {
        Pages { groups: Vec::new(), width, shift: (page_bytes / (width * size_of::<E>())).max(1).ilog2(), capacity: 0 }
    }

    /// Returns the group of a row, the page in this group, and the offset in this page.
    #[inline(always)]
    fn locate(&self, row: u32) -> (usize, usize, usize) {
        let page = (row >> self.shift) as usize;
        (page / GROUP_PAGES, page % GROUP_PAGES, (row as usize - (page << self.shift)) * self.width)
    }

    #[inline(always)]
    pub fn get(&self, row: u32) -> &[E] {
        let (group, page, offset) = self.locate(row);
        &self.groups[group][page][offset..offset + self.width]
    }

    pub fn get_mut(&mut self, row: u32) -> &mut [E] {
        let (group, page, offset) = self.locate(row);
        &mut Arc::make_mut(&mut Arc::make_mut(&mut self.groups[group])[page])[offset..offset + self.width]
    }

    /// Returns true if no copy of the array has the page of this row.
    pub fn is_exclusive(&self, row: u32) -> bool {
        let (group, page, _) = self.locate(row);
        let group = &self.groups[group];
        let is_exclusive = Arc::strong_count(group) == 1 && Arc::strong_count(&group[page]) == 1;
        // A copy that was just dropped must not see the changes that follow.
        fence(Ordering::Acquire);
        is_exclusive
    }

    /// Returns all rows, also the unused ones.
    pub fn iter(&self) -> impl Iterator<Item = &[E]> {
        self.pages().flat_map(|page| page.chunks_exact(self.width))
    }

    pub fn pages(&self) -> impl Iterator<Item = &[E]> {
        self.groups.iter().flat_map(|group| group.iter()).map(|page| &page[..])
    }

    pub fn memory_bytes(&self) -> usize {
        let pages = self.capacity.div_ceil(1 << self.shift);
        self.capacity * self.width * size_of::<E>() + (pages + self.groups.len()) * 2 * size_of::<Page<E>>()
    }

    /// Returns true if [`Pages::fit`] would change nothing.
    pub fn fits(&self, count: usize) -> bool {
        self.capacity_for(count) == self.capacity
    }

    fn capacity_for(&self, count: usize) -> usize {
        let (full, capacity) = (1 << self.shift, self.capacity);
        match count {
            0 => 0,
            _ if count > capacity => capacity + capacity.clamp(1, full),
            _ if capacity > full && count + full + full / 2 <= capacity => capacity - full,
            _ if capacity <= full && count <= capacity / 4 => capacity / 2,
            _ => capacity,
        }
    }

    /// Grows or shrinks for `count` rows. The count must differ by at most one from that of the last call.
    pub fn fit(&mut self, count: usize) {
        let (full, old, new) = (1 << self.shift, self.capacity, self.capacity_for(count));
        self.capacity = new;
        if new == old {
            return;
        } else if new == 0 {
            return self.groups = Vec::new();
        }
        let mut last = self.groups.pop().map_or(Vec::new(), |group| group.to_vec());
        let filled = |start: &[E], rows: usize| -> Page<E> {
            (0..rows * self.width).map(|at| start.get(at).cloned().unwrap_or_default()).collect()
        };
        if old.max(new) <= full {
            last = vec![filled(last.first().map_or(&[], |page| page), new)];
        } else if new > old {
            last.push(filled(&[], full));
        } else {
            last.pop();
        }
        self.groups.reserve_exact(last.len().div_ceil(GROUP_PAGES));
        self.groups.extend(last.chunks(GROUP_PAGES).map(Arc::from));
    }
}

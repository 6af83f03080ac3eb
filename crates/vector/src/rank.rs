//! Nodes with their distances from a query, and the nearest ones among them.

use std::collections::BinaryHeap;

/// A node with its distance. The order is by distance, and then by node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ranked(u64);

impl Ranked {
    /// Comes after each node.
    pub const LAST: Ranked = Ranked(u64::MAX);

    #[inline(always)]
    pub fn new(distance: f32, node: u32) -> Ranked {
        // Negative floats have the reverse order of their bits.
        let bits = distance.to_bits();
        let ordered = bits ^ ((bits.cast_signed() >> 31).cast_unsigned() | 1 << 31);
        Ranked(u64::from(ordered) << 32 | u64::from(node))
    }

    #[inline(always)]
    pub fn node(self) -> u32 {
        self.0 as u32
    }

    #[inline(always)]
    pub fn distance(self) -> f32 {
        let ordered = (self.0 >> 32) as u32;
        f32::from_bits(ordered ^ (((!ordered).cast_signed() >> 31).cast_unsigned() | 1 << 31))
    }
}

/// Keeps the nearest nodes among those that it is offered.
pub(crate) struct Nearest {
    kept: BinaryHeap<Ranked>,
    count: usize,
    /// Only nodes before this one are kept.
    pub bound: Ranked,
}

impl Nearest {
    pub fn new(count: usize) -> Nearest {
        assert!(count > 0);
        Nearest { kept: BinaryHeap::with_capacity(count.min(1024)), count, bound: Ranked::LAST }
    }

    pub fn len(&self) -> usize {
        self.kept.len()
    }

    #[inline]
    pub fn offer(&mut self, ranked: Ranked) {
        if ranked >= self.bound {
            return;
        } else if self.kept.len() < self.count {
            self.kept.push(ranked);
        } else {
            *self.kept.peek_mut().expect("the count is not 0") = ranked;
        }
        if self.kept.len() == self.count {
            self.bound = *self.kept.peek().expect("the count is not 0");
        }
    }

    /// Returns the nodes, with the nearest one first.
    pub fn finish(self) -> Vec<Ranked> {
        let mut nodes = self.kept.into_vec();
        nodes.sort_unstable();
        nodes
    }
}

//! Finds the nodes near a query by following links.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

use smallvec::SmallVec;

use super::GraphView;
use crate::kernels::{prefetch, prefetch_rest};
use crate::rank::{Nearest, Ranked};
use crate::table::PayloadFilter;
use crate::{MustStop, Stopped};

/// For each unit of EF, a walk costs about as much as a scan of this many codes.
const SCANNED_PER_EF: usize = 24;

/// How far a search looks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Breadth {
    /// The number of results that the caller needs.
    pub count: usize,
    /// The number of nearest nodes whose links are followed, also if they fail the filter. At least `count`.
    pub ef: usize,
    /// An exact search costs as much as a walk that reaches this many nodes.
    pub scan_cost: usize,
}

/// The nodes that a walk has reached.
#[derive(Default)]
struct Visited {
    bits: Vec<u64>,
    nodes: Vec<u32>,
}

thread_local! {
    /// An empty set, which the next walk of this thread uses again.
    static SPARE: Cell<Visited> = Cell::default();
}

impl Visited {
    fn with<R>(node_count: usize, walk: impl FnOnce(&mut Visited) -> R) -> R {
        let mut visited = SPARE.take();
        visited.bits.resize(visited.bits.len().max(node_count.div_ceil(64)), 0);
        let result = walk(&mut visited);
        visited.nodes.drain(..).for_each(|node| visited.bits[node as usize / 64] = 0);
        visited.nodes.shrink_to(1 << 14);
        SPARE.set(visited);
        result
    }

    /// Adds the nodes below `end`. Returns those that are new.
    #[inline(always)]
    fn add(&mut self, nodes: impl Iterator<Item = u32>, room: usize, end: usize) -> &[u32] {
        let start = self.nodes.len();
        let mut count = start;
        self.nodes.resize(start + room, 0);
        for node in nodes.filter(|node| (*node as usize) < end) {
            // The processor cannot predict if a node is new. So this has no branch.
            let word = &mut self.bits[node as usize / 64];
            self.nodes[count] = node;
            count += (!*word >> (node % 64) & 1) as usize;
            *word |= 1 << (node % 64);
        }
        self.nodes.truncate(count);
        &self.nodes[start..]
    }
}

/// The reason why a walk has no result.
enum Abort {
    Stopped,
    TooLong,
}

impl From<Stopped> for Abort {
    fn from(Stopped: Stopped) -> Abort {
        Abort::Stopped
    }
}

/// Decides which nodes are results, and how far a walk must go for them.
trait Results {
    /// Is called for each node whose links are followed.
    fn visit(&mut self, node: Ranked, reached_count: usize) -> Result<(), Abort>;

    /// The walk must visit the nodes before this one, even if they are not among its nearest nodes.
    fn bound(&self) -> Option<Ranked>;
}

/// The results are the nearest nodes of the walk.
struct Unfiltered;

impl Results for Unfiltered {
    #[inline(always)]
    fn visit(&mut self, _: Ranked, _: usize) -> Result<(), Abort> {
        Ok(())
    }

    #[inline(always)]
    fn bound(&self) -> Option<Ranked> {
        None
    }
}

struct Filtered<'a, 'f, T> {
    graph: &'a GraphView<T>,
    filter: PayloadFilter<'f, T>,
    passed: Nearest,
    wanted: usize,
    scan_cost: usize,
}

impl<T: Clone + Default> Results for Filtered<'_, '_, T> {
    #[inline]
    fn visit(&mut self, node: Ranked, reached_count: usize) -> Result<(), Abort> {
        if node < self.passed.bound && (self.filter)(self.graph.table().payload(node.node()))? {
            self.passed.offer(node);
        }
        // Estimates the cost of the whole walk from the results so far. The 2 prevents an early end by chance.
        let is_too_long = reached_count * self.wanted > self.scan_cost * (self.passed.len() + 2);
        if is_too_long && self.passed.len() < self.wanted { Err(Abort::TooLong) } else { Ok(()) }
    }

    #[inline(always)]
    fn bound(&self) -> Option<Ranked> {
        Some(self.passed.bound)
    }
}

impl<T: Clone + Default> GraphView<T> {
    /// Returns at least `breadth.count` nodes near the query, with the nearest one first. Returns `None` if the caller
    /// must scan instead: a scan is faster, or the links lead to too few results.
    pub fn search(
        &self,
        query: &[u8],
        Breadth { count, ef, scan_cost }: Breadth,
        filter: Option<PayloadFilter<'_, T>>,
        must_stop: MustStop<'_>,
    ) -> Result<Option<Vec<Ranked>>, Stopped> {
        assert!((1..=ef).contains(&count));
        if scan_cost.min(self.len()) <= ef.saturating_mul(SCANNED_PER_EF) {
            return Ok(None);
        }
        let start = [self.descend(query, 0)];
        let found = match filter {
            None => self.walk(query, &start, 0, ef, &mut Unfiltered, must_stop),
            Some(filter) => {
                // A filtered walk also visits rejected nodes. So it can stop with fewer than EF results.
                let wanted = ef.min(2 * count).max(ef / 4);
                let mut results = Filtered { graph: self, filter, passed: Nearest::new(wanted), wanted, scan_cost };
                self.walk(query, &start, 0, ef, &mut results, must_stop).map(|_| results.passed.finish())
            }
        };
        match found {
            Ok(found) => Ok(Some(found).filter(|found| found.len() >= count)),
            Err(Abort::TooLong) => Ok(None),
            Err(Abort::Stopped) => Err(Stopped),
        }
    }

    /// Returns a node near the query, from the layers above `layer`. The graph must not be empty.
    pub(super) fn descend(&self, query: &[u8], layer: u8) -> Ranked {
        let table = self.table();
        let rank = |node| Ranked::new(table.codec.distance(query, table.code(node)), node);
        let mut nearest = rank(self.nodes.start);
        for layer in (layer + 1..=self.top_level()).rev() {
            loop {
                let links = self.links(nearest.node(), layer);
                links.clone().for_each(|node| prefetch(table.code(node)));
                let Some(nearer) = links.map(rank).min().filter(|other| *other < nearest) else { break };
                nearest = nearer;
            }
        }
        nearest
    }

    /// Returns the `ef` nearest nodes that a walk in one layer finds, with the nearest one first.
    pub(super) fn nearest_in_layer(&self, query: &[u8], start: &[Ranked], layer: u8, ef: usize) -> Vec<Ranked> {
        self.walk(query, start, layer, ef, &mut Unfiltered, &|| false).ok().expect("nothing ends the walk")
    }

    fn walk(
        &self,
        query: &[u8],
        start: &[Ranked],
        layer: u8,
        ef: usize,
        results: &mut impl Results,
        must_stop: MustStop<'_>,
    ) -> Result<Vec<Ranked>, Abort> {
        let (table, mut nearest) = (self.table(), Nearest::new(ef));
        let mut unvisited = BinaryHeap::with_capacity(4 * ef.min(1024));
        let (mut fresh, mut next_check) = (SmallVec::<[&[u8]; 32]>::new(), table.codes_per_check());
        Visited::with(self.len(), |visited| {
            visited.add(start.iter().map(|node| node.node()), start.len(), self.len());
            unvisited.extend(start.iter().copied().map(Reverse));
            start.iter().for_each(|node| nearest.offer(*node));
            while let Some(Reverse(node)) = unvisited.pop() {
                if node > nearest.bound && Some(node) > results.bound() {
                    break;
                }
                if visited.nodes.len() >= next_check {
                    next_check += table.codes_per_check();
                    Stopped::check(must_stop)?;
                }
                results.visit(node, visited.nodes.len())?;
                let others = visited.add(self.links(node.node(), layer), 2 * self.m, self.len());
                // A prefetch is slow if its page is not in the TLB. So prefetch only the links of the likely next node.
                let next = unvisited.peek().map_or(Ranked::LAST, |Reverse(next)| *next);
                if next != Ranked::LAST {
                    prefetch(self.bottom_links.get(next.node()));
                }
                fresh.clear();
                fresh.extend(others.iter().map(|other| table.code(*other)).inspect(|code| prefetch(code)));
                for (at, (&other, code)) in others.iter().zip(&fresh).enumerate() {
                    fresh.get(at + 1).inspect(|later| prefetch_rest(later));
                    let other = Ranked::new(table.codec.distance(query, code), other);
                    if other < nearest.bound || Some(other) < results.bound() {
                        if other < next {
                            prefetch(self.bottom_links.get(other.node()));
                        }
                        nearest.offer(other);
                        unvisited.push(Reverse(other));
                    }
                }
            }
            Ok::<(), Abort>(())
        })?;
        Ok(nearest.finish())
    }
}

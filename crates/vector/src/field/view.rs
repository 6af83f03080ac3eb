//! Finds the candidates for a query in the vectors of one moment.

use std::sync::Arc;

use super::probe::{Candidate, Probe};
use super::{Owner, State};
use crate::graph::{Breadth, GraphView};
use crate::rank::{Nearest, Ranked};
use crate::table::{PayloadFilter, Table};
use crate::{MustStop, Stopped};

/// A walk reaches about this many nodes for each one that it visits.
const REACHED_PER_VISIT: usize = 8;
/// A search for a range begins with this EF, and doubles it.
const FIRST_RANGE_EF: usize = 32;

/// Gets a document with its slot. Returns false to leave it out.
pub type DocumentFilter<'f> = &'f dyn Fn(u64, u16) -> bool;

/// Collects the candidates that can be among the results.
pub struct Shortlist {
    candidates: Vec<Candidate>,
    /// The smallest values of [`Candidate::high`] so far. `None` in a search for a range.
    highs: Option<Nearest>,
    /// Each vector that is not a candidate is farther away than this.
    limit: f32,
}

impl Shortlist {
    /// `count` must not be 0.
    pub fn for_nearest(count: usize) -> Shortlist {
        Shortlist { candidates: Vec::new(), highs: Some(Nearest::new(count)), limit: f32::INFINITY }
    }

    pub fn for_range(radius: f64) -> Shortlist {
        Shortlist { candidates: Vec::new(), highs: None, limit: (radius as f32).next_up() }
    }

    #[inline]
    pub fn offer(&mut self, candidate: Candidate) {
        if candidate.low <= self.limit {
            self.candidates.push(candidate);
            if let Some(highs) = &mut self.highs {
                highs.offer(Ranked::new(candidate.high, 0));
                self.limit = if highs.bound == Ranked::LAST { f32::INFINITY } else { highs.bound.distance() };
            }
        }
    }

    /// Returns the candidates in the order of their lower bounds. Also returns a distance up to which no vector is
    /// missing, as far as the search was exact.
    pub fn finish(mut self) -> (Vec<Candidate>, f32) {
        self.candidates.retain(|candidate| candidate.low <= self.limit);
        self.candidates.sort_unstable_by(|one, other| one.low.total_cmp(&other.low));
        (self.candidates, self.limit)
    }
}

#[derive(Clone, Copy)]
pub struct FieldQuery<'q> {
    /// It must be valid.
    pub probe: &'q Probe,
    /// `None` accepts all documents.
    pub filter: Option<DocumentFilter<'q>>,
    pub must_stop: MustStop<'q>,
}

#[derive(Clone, Copy)]
pub struct WalkLimits {
    pub count: usize,
    pub ef: usize,
    /// The number of documents that pass the filter.
    pub match_count: usize,
    /// An exact search costs as much as a walk that reaches this many nodes.
    pub exact_cost: usize,
}

#[derive(Clone)]
pub struct FieldView {
    pub(super) unlinked: Arc<Table<Owner>>,
    pub(super) graph: GraphView<Owner>,
    pub(super) has_orphans: bool,
    /// The highest number of vectors that a document has had.
    pub per_document_max: usize,
}

impl FieldView {
    /// Returns the number of codes that [`FieldView::scan`] reads.
    pub fn code_count(&self) -> usize {
        self.unlinked.len() + self.graph.len()
    }

    /// Offers all vectors to the list.
    pub fn scan(&self, query: FieldQuery<'_>, list: &mut Shortlist) -> Result<(), Stopped> {
        scan(&self.unlinked, query, list).and_then(|()| scan(self.graph.table(), query, list))
    }

    /// Searches the graph, and offers at least `count` candidates. If an exact search is cheaper or more reliable,
    /// returns false and offers nothing.
    pub fn walk(&self, query: FieldQuery<'_>, limits: WalkLimits, list: &mut Shortlist) -> Result<bool, Stopped> {
        let WalkLimits { count, ef, match_count, exact_cost } = limits;
        if count.saturating_mul(REACHED_PER_VISIT * self.graph.len() / match_count.max(1)) > exact_cost {
            return Ok(false);
        }
        // Codes give only estimates. So the walk collects a few more than `count` candidates.
        let breadth = Breadth { count, ef: ef.max(count + count / 8 + 2), scan_cost: exact_cost };
        let found = self.search(query, breadth)?.filter(|found| !self.are_too_coarse(query.probe, found));
        let Some(found) = found else { return Ok(false) };
        found.into_iter().for_each(|it| list.offer(self.candidate(query.probe, it)));
        scan(&self.unlinked, query, list).map(|()| true)
    }

    /// Offers the vectors within the radius of the list, as far as the graph leads to them. The walk goes on up to
    /// `1 + epsilon` times the radius. Returns false and offers nothing if a scan is better.
    pub fn walk_range(&self, query: FieldQuery<'_>, epsilon: f32, list: &mut Shortlist) -> Result<bool, Stopped> {
        let (mut ef, reach) = (FIRST_RANGE_EF, list.limit + list.limit.abs() * epsilon);
        while let Some(found) = self.search(query, Breadth { count: ef, ef, scan_cost: self.graph.len() / 2 })? {
            // Without results beyond the radius, the walk can have missed near ones.
            let candidates = found.iter().map(|it| self.candidate(query.probe, *it));
            if candidates.clone().filter(|candidate| candidate.low > reach).count() >= ef / 2 {
                candidates.for_each(|candidate| list.offer(candidate));
                return scan(&self.unlinked, query, list).map(|()| true);
            }
            ef *= 2;
        }
        Ok(false)
    }

    fn search(&self, query: FieldQuery<'_>, breadth: Breadth) -> Result<Option<Vec<Ranked>>, Stopped> {
        let passes: PayloadFilter<'_, Owner> = &mut |owner| Ok(query.accepts(owner));
        let passes = (query.filter.is_some() || self.has_orphans).then_some(passes);
        self.graph.search(&query.probe.code, breadth, passes, query.must_stop)
    }

    /// Returns a node of the graph with its likely bounds.
    #[inline]
    fn candidate(&self, probe: &Probe, found: Ranked) -> Candidate {
        let table = self.graph.table();
        probe.candidate(found.distance(), table.code(found.node()), table.payload(found.node()), probe.likely_share())
    }

    /// Returns true if the codes cannot tell the nearest vectors apart. Then the links were chosen by chance, too.
    fn are_too_coarse(&self, probe: &Probe, found: &[Ranked]) -> bool {
        let floor = probe.distance_min(self.graph.table().code(found[found.len() - 1].node()));
        let [first, last] = [0, found.len() - 1].map(|at| self.candidate(probe, found[at]));
        last.low - floor < (last.high - floor) / 2.0 && last.low < first.high
    }
}

impl FieldQuery<'_> {
    #[inline]
    fn accepts(&self, owner: &Owner) -> bool {
        owner.state == State::Used && self.filter.is_none_or(|filter| filter(owner.document, owner.slot))
    }
}

fn scan(table: &Table<Owner>, query: FieldQuery<'_>, list: &mut Shortlist) -> Result<(), Stopped> {
    table.visit_distances(&query.probe.code, query.must_stop, |code, owner, distance| {
        let candidate = query.probe.candidate(distance, code, owner, 1.0);
        if candidate.low <= list.limit && query.accepts(owner) {
            list.offer(candidate);
        }
    })
}

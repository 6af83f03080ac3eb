//! The edges of a polygon, with a tree of their bounds. A search visits only the edges near a point or another edge.
//!
//! Neighbors in a ring are near each other, so the tree needs no sort. A node has half of its parent's edges.

use std::collections::BTreeMap;
use std::ops::Range;

use geo::coordinate_position::CoordPos;
use geo::kernels::{Kernel, Orientation, RobustKernel};
use geo::line_intersection::{LineIntersection, line_intersection};
use geo::{BoundingRect, Coord, Intersects, Line, Polygon, Rect};

const LEAF_EDGES_MAX: usize = 8;
/// Limit for the steps to check a polygon. A border needs about 20 for each corner. Many long spikes need far more.
const CHECK_STEPS_MAX: usize = 1 << 28;
const TOUCHES_PER_EDGE_MAX: usize = 16;

/// Counts steps before they are done. An error ends the search.
pub(super) type Spend<'s, E> = &'s mut dyn FnMut(usize) -> Result<(), E>;

#[derive(Clone, Debug)]
pub(super) struct Outline {
    /// The outer ring, and then the holes from south to north. No edge has the length 0.
    edges: Vec<Line>,
    /// The index of the first edge of each ring.
    ring_starts: Vec<usize>,
    /// The bounds of each node. The root is 1, and the children of n are 2n and 2n + 1.
    bounds: Vec<Rect>,
}

#[derive(Clone)]
struct Node {
    number: usize,
    edges: Range<usize>,
}

impl Node {
    fn children(&self) -> Option<[Node; 2]> {
        let Range { start, end } = self.edges;
        let (middle, number) = (start.midpoint(end), 2 * self.number);
        (end - start > LEAF_EDGES_MAX)
            .then_some([Node { number, edges: start..middle }, Node { number: number + 1, edges: middle..end }])
    }
}

/// How the edges of two polygons meet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    None,
    Touch,
    Cross,
}

/// The polygon is invalid, or its check needs too many steps.
struct Refused;

impl Outline {
    /// Returns `None` if a ring has fewer than three edges.
    pub fn new(polygon: &Polygon) -> Option<Outline> {
        let mut holes: Vec<_> = polygon.interiors().iter().filter(|hole| !hole.0.is_empty()).collect();
        holes.sort_by(|one, other| one[0].y.total_cmp(&other[0].y));
        let (mut edges, mut ring_starts) = (Vec::new(), Vec::new());
        for ring in [polygon.exterior()].into_iter().chain(holes) {
            let start = edges.len();
            edges.extend(ring.lines().filter(|edge| edge.start != edge.end));
            ring_starts.push(Some(start).filter(|start| edges.len() >= start + 3)?);
        }
        let bounds = vec![edges[0].bounding_rect(); 2 * edges.len().div_ceil(LEAF_EDGES_MAX).next_power_of_two()];
        let mut outline = Outline { edges, ring_starts, bounds };
        outline.fill_bounds(outline.root());
        Some(outline)
    }

    fn root(&self) -> Node {
        Node { number: 1, edges: 0..self.edges.len() }
    }

    fn fill_bounds(&mut self, node: Node) -> Rect {
        let join = |one: Rect, other: Rect| {
            let low = (one.min().x.min(other.min().x), one.min().y.min(other.min().y));
            Rect::new(low, (one.max().x.max(other.max().x), one.max().y.max(other.max().y)))
        };
        self.bounds[node.number] = match node.children() {
            Some([left, right]) => join(self.fill_bounds(left), self.fill_bounds(right)),
            None => self.edges[node.edges].iter().map(Line::bounding_rect).reduce(join).expect("a node has edges"),
        };
        self.bounds[node.number]
    }

    /// Returns one corner of each ring. That of the outer ring comes first.
    pub fn ring_corners(&self) -> impl Iterator<Item = Coord> {
        self.ring_starts.iter().map(|start| self.edges[*start].start)
    }

    fn ring_of(&self, edge: usize) -> Range<usize> {
        let next = self.ring_starts.partition_point(|start| *start <= edge);
        self.ring_starts[next - 1]..self.ring_starts.get(next).copied().unwrap_or(self.edges.len())
    }

    pub fn position<E>(&self, point: Coord, spend: Spend<'_, E>) -> Result<CoordPos, E> {
        self.position_without(point, 0..0, spend)
    }

    /// Counts the edges that a ray to the east crosses. Leaves out the `skipped` edges.
    fn position_without<E>(&self, point: Coord, skipped: Range<usize>, spend: Spend<'_, E>) -> Result<CoordPos, E> {
        let is_near = |bounds: Rect| (bounds.min().y..=bounds.max().y).contains(&point.y) && point.x <= bounds.max().x;
        let (mut open, mut is_inside) = (smallvec::SmallVec::<[Node; 32]>::from_iter([self.root()]), false);
        while let Some(node) = open.pop() {
            spend(1)?;
            if !is_near(self.bounds[node.number]) {
                continue;
            } else if let Some(children) = node.children() {
                open.extend(children);
                continue;
            }
            spend(node.edges.len())?;
            let edges = node.edges.filter(|index| !skipped.contains(index)).map(|index| self.edges[index]);
            for Line { start, end } in edges.filter(|edge| is_near(edge.bounding_rect())) {
                let (low, high) = if start.y <= end.y { (start, end) } else { (end, start) };
                match RobustKernel::orient2d(low, high, point) {
                    Orientation::Collinear if point.x >= low.x.min(high.x) => return Ok(CoordPos::OnBoundary),
                    Orientation::CounterClockwise if point.y < high.y => is_inside = !is_inside,
                    _ => {}
                }
            }
        }
        Ok(if is_inside { CoordPos::Inside } else { CoordPos::Outside })
    }

    /// Calls `visit` with the indexes of each two edges that meet, until it returns false. If `other` is `self`, visits
    /// each pair once.
    fn for_each_meeting<E>(
        &self,
        other: &Outline,
        spend: Spend<'_, E>,
        mut visit: impl FnMut([usize; 2], LineIntersection<f64>) -> bool,
    ) -> Result<(), E> {
        let (is_self, mut open) = (std::ptr::eq(self, other), vec![(self.root(), other.root())]);
        while let Some((own, others)) = open.pop() {
            spend(1)?;
            let others_bounds = other.bounds[others.number];
            if is_self && own.edges.start >= others.edges.end || !self.bounds[own.number].intersects(&others_bounds) {
                continue;
            }
            match (own.children(), others.children()) {
                (Some(children), _) if own.edges.len() >= others.edges.len() => {
                    open.extend(children.map(|child| (child, others.clone())));
                }
                (_, Some(children)) => open.extend(children.map(|child| (own.clone(), child))),
                _ => {
                    for one in own.edges.filter(|one| self.edges[*one].bounding_rect().intersects(&others_bounds)) {
                        spend(others.edges.len())?;
                        for two in others.edges.clone().filter(|two| !is_self || one < *two) {
                            if line_intersection(self.edges[one], other.edges[two])
                                .is_some_and(|it| !visit([one, two], it))
                            {
                                return Ok(());
                            }
                        }
                    }
                }
            }
        }
        Ok(())
    }

    pub fn contact<E>(&self, other: &Outline, spend: Spend<'_, E>) -> Result<Contact, E> {
        let mut contact = Contact::None;
        self.for_each_meeting(other, spend, |_, meeting| {
            contact = if meeting.is_proper() { Contact::Cross } else { Contact::Touch };
            contact != Contact::Cross
        })?;
        Ok(contact)
    }

    /// Returns true if no ring meets itself, and each hole is inside the outer ring and outside the other holes. Two
    /// rings can touch in points.
    pub fn is_valid(&self) -> bool {
        let mut steps_left = CHECK_STEPS_MAX;
        self.check(&mut |steps| steps_left.checked_sub(steps).map(|left| steps_left = left).ok_or(Refused)).is_ok()
    }

    fn check(&self, spend: Spend<'_, Refused>) -> Result<(), Refused> {
        // The points where another ring touches an edge of a hole, by the index of this edge.
        let (mut touches, mut touch_count, mut is_valid) = (BTreeMap::<usize, Vec<Coord>>::new(), 0, true);
        self.for_each_meeting(self, spend, |[one, two], meeting| {
            let ring = self.ring_of(one);
            is_valid = match meeting {
                LineIntersection::Collinear { intersection } if intersection.start != intersection.end => false,
                _ if ring.contains(&two) => two == one + 1 || (one..two + 1) == ring,
                LineIntersection::SinglePoint { is_proper: true, .. } => false,
                LineIntersection::SinglePoint { intersection: point, .. }
                | LineIntersection::Collinear { intersection: Line { start: point, .. } } => {
                    let of_holes = [one, two].into_iter().filter(|edge| *edge >= self.ring_starts[1]);
                    of_holes.for_each(|edge| touches.entry(edge).or_default().push(point));
                    touch_count += 1;
                    // Thousands of holes can meet in one point. This limits their memory.
                    touch_count <= TOUCHES_PER_EDGE_MAX * self.edges.len()
                }
            };
            is_valid
        })?;
        let mut require_inside =
            |edge: usize, point: Coord| match self.position_without(point, self.ring_of(edge), spend)? {
                CoordPos::Outside => Err(Refused),
                CoordPos::Inside | CoordPos::OnBoundary => Ok(()),
            };
        if !is_valid {
            return Err(Refused);
        }
        self.ring_starts[1..].iter().try_for_each(|edge| require_inside(*edge, self.edges[*edge].start))?;
        // A hole can cross another ring only where they touch. So one point of each part between two touches decides.
        for (edge, mut points) in touches {
            points.extend([self.edges[edge].start, self.edges[edge].end]);
            points.sort_by(|one, other| one.x.total_cmp(&other.x).then(one.y.total_cmp(&other.y)));
            points.dedup();
            points.windows(2).try_for_each(|ends| require_inside(edge, (ends[0] + ends[1]) / 2.0))?;
        }
        Ok(())
    }
}

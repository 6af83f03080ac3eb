//! Reads a vector set: its elements, the search, and the search for the place of a new element.

use super::Texts;
use crate::code::{CodeParts, Coding};
use crate::filter::Filter;
use crate::graph::{Breadth, GraphView, Plan};
use crate::table::PayloadFilter;
use crate::{MustStop, Stopped};

/// A filter asks whether it must stop after about this many bytes of attributes and steps of its expression.
const FILTER_WORK_PER_CHECK: usize = 1 << 16;

#[derive(Clone, Copy)]
pub struct Element<'s> {
    pub(super) graph: &'s GraphView<Texts>,
    pub(super) node: u32,
}

impl<'s> Element<'s> {
    /// Returns the number of the element. A removal gives its number to the last element.
    pub fn node(self) -> u32 {
        self.node
    }

    pub fn name(self) -> &'s [u8] {
        &self.graph.table().payload(self.node).name
    }

    /// Returns an empty text if there are none.
    pub fn attributes(self) -> &'s [u8] {
        self.graph.table().payload(self.node).attributes.as_deref().unwrap_or_default()
    }

    pub fn code(self) -> &'s [u8] {
        self.graph.table().code(self.node)
    }

    /// Returns the decoded vector. Quantization can have changed its numbers.
    pub fn values(self) -> Vec<f32> {
        let codec = &self.graph.table().codec;
        let length = if codec.coding == Coding::Bits { 1.0 } else { CodeParts::of(self.code()).length };
        codec.decode(self.code()).into_iter().map(|value| value * length).collect()
    }

    pub fn level(self) -> u8 {
        self.graph.level(self.node)
    }

    /// `layer` must be at most the level. The element must not come from a [`SetView`].
    pub fn links(self, layer: u8) -> impl Iterator<Item = Element<'s>> + Clone {
        self.graph.links(self.node, layer).map(move |node| Element { node, ..self })
    }

    /// Returns the distance to another element of the same set, from 0 to 2.
    pub fn distance_to(self, other: Element<'_>) -> f32 {
        self.graph.distance(self.node, other.node)
    }
}

/// An element that [`VectorSet::add`](super::VectorSet::add) can add.
pub struct Insertion {
    pub(super) code: Vec<u8>,
    pub(super) level: u8,
    pub(super) ef: usize,
    pub(super) old_node: Option<u32>,
    /// True if the element had this code already.
    pub(super) is_unchanged: bool,
    pub(super) plan: Option<Plan>,
}

impl Insertion {
    /// Finds the neighbors of the element. Otherwise `add` does this, which is most of its work.
    pub fn find_neighbors(&mut self, view: SetView) {
        self.plan = (!self.is_unchanged).then(|| view.graph.plan(&self.code, self.level, self.ef, self.old_node));
    }
}

#[derive(Clone, Copy)]
pub struct SetQuery<'q> {
    pub code: &'q [u8],
    /// The number of results. It must not be 0.
    pub count: usize,
    /// The breadth of the search in the graph. `None` compares the query with each element.
    pub ef: Option<usize>,
    pub filter: Option<&'q Filter>,
}

/// The elements of a set at one moment.
#[derive(Clone)]
pub struct SetView {
    pub(super) graph: GraphView<Texts>,
}

impl SetView {
    /// Returns the nearest elements with their distances, in this order. Returns fewer than `count` elements only if no
    /// other element passes the filter.
    pub fn search(
        &self,
        SetQuery { code, count, ef, filter }: SetQuery<'_>,
        must_stop: MustStop<'_>,
    ) -> Result<Vec<(Element<'_>, f32)>, Stopped> {
        let (graph, mut work) = (&self.graph, 0);
        let mut passes = filter.map(|filter| {
            move |texts: &Texts| {
                let Some(attributes) = &texts.attributes else { return Ok(false) };
                filter.evaluate(attributes, |bytes| {
                    work += bytes;
                    if work > FILTER_WORK_PER_CHECK {
                        work = 0;
                        Stopped::check(must_stop)?;
                    }
                    Ok(())
                })
            }
        });
        let mut found = None;
        if let Some(ef) = ef {
            let breadth = Breadth { count, ef: ef.max(count), scan_cost: graph.len() };
            found = graph.search(code, breadth, passes.as_mut().map(|it| it as PayloadFilter<'_, _>), must_stop)?;
        }
        let found = match found {
            Some(found) => found,
            None => graph.table().scan(code, count, passes.as_mut().map(|it| it as PayloadFilter<'_, _>), must_stop)?,
        };
        Ok(found.into_iter().take(count).map(|it| (Element { graph, node: it.node() }, it.distance())).collect())
    }
}

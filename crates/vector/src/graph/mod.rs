//! A graph for the search of near vectors: Hierarchical Navigable Small World (HNSW), by Malkov and Yashunin.
//!
//! Each node is in the layers from 0 up to its *level*. It has up to 2 × M links in layer 0, and up to M in the others.
//! Each link is mutual. So a removal finds all links to its node, and can free the node at once.
//!
//! One thread changes a [`Graph`], while any number of threads search in a [`GraphView`] of it, without locks. A view
//! keeps the codes and payloads of its moment. It shares the links of layer 0, because each insertion changes them in
//! many pages. So a view can see links to nodes that it lacks, or to nodes that have moved. This can only make a search
//! less exact. A clone of the graph also keeps its links.

mod insert;
mod repair;
mod search;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use smallvec::SmallVec;

pub(crate) use self::insert::Plan;
pub(crate) use self::search::Breadth;
use crate::code::Codec;
use crate::kernels::prefetch;
use crate::pages::Pages;
use crate::table::{PAYLOAD_PAGE_BYTES, Table};

/// The highest level in the files of Redis.
pub const LEVEL_MAX: u8 = 16;
const LINK_PAGE_BYTES: usize = 32 << 10;
/// Fills the unused end of a list of links.
const NO_NODE: u32 = u32::MAX;

type NodeList = SmallVec<[u32; 32]>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Link,
    Unlink,
}

/// The change of one link. To repeat it needs no distances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Edit {
    pub action: Action,
    pub layer: u8,
    pub ends: [u32; 2],
}

/// A cell in a list of links.
struct Link(AtomicU32);

impl Link {
    #[inline(always)]
    fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, node: u32) {
        self.0.store(node, Ordering::Relaxed);
    }
}

impl Clone for Link {
    fn clone(&self) -> Link {
        Link(self.get().into())
    }
}

impl Default for Link {
    fn default() -> Link {
        Link(NO_NODE.into())
    }
}

#[derive(Clone)]
struct Nodes<T> {
    table: Table<T>,
    /// For each node, M links for each of its layers above 0.
    upper_links: Pages<Box<[Link]>>,
    /// The sum of the levels of all nodes.
    level_sum: usize,
    /// The node at which each search begins.
    start: u32,
}

#[derive(Clone)]
pub(crate) struct GraphView<T> {
    nodes: Arc<Nodes<T>>,
    bottom_links: Arc<Pages<Link>>,
    m: usize,
}

pub(crate) struct Graph<T>(GraphView<T>);

impl<T> Deref for Graph<T> {
    type Target = GraphView<T>;

    #[inline(always)]
    fn deref(&self) -> &GraphView<T> {
        &self.0
    }
}

impl<T> Clone for Graph<T> {
    fn clone(&self) -> Graph<T> {
        let bottom_links = Arc::new(Pages::clone(&self.bottom_links));
        Graph(GraphView { nodes: self.nodes.clone(), bottom_links, m: self.m })
    }
}

impl<T: Clone + Default> GraphView<T> {
    #[inline(always)]
    pub fn table(&self) -> &Table<T> {
        &self.nodes.table
    }

    #[inline(always)]
    pub fn len(&self) -> usize {
        self.table().len()
    }

    pub fn level(&self, node: u32) -> u8 {
        (self.nodes.upper_links.get(node)[0].len() / self.m) as u8
    }

    /// Returns the level at which each search begins.
    pub fn top_level(&self) -> u8 {
        if self.len() == 0 { 0 } else { self.level(self.nodes.start) }
    }

    pub fn memory_bytes(&self) -> usize {
        let Nodes { table, upper_links, level_sum, .. } = &*self.nodes;
        let pages = table.memory_bytes() + upper_links.memory_bytes() + self.bottom_links.memory_bytes();
        size_of::<Nodes<T>>() + pages + level_sum * self.m * size_of::<Link>()
    }

    /// Returns the cells for the links of a node, also the unused ones.
    #[inline(always)]
    fn cells(&self, node: u32, layer: u8) -> &[Link] {
        match usize::from(layer).checked_sub(1) {
            None => self.bottom_links.get(node),
            Some(upper) => &self.nodes.upper_links.get(node)[0][upper * self.m..][..self.m],
        }
    }

    /// The node must be in this layer.
    #[inline(always)]
    pub fn links(&self, node: u32, layer: u8) -> impl Iterator<Item = u32> + Clone {
        self.cells(node, layer).iter().map(Link::get).take_while(|other| *other != NO_NODE)
    }

    /// Does nothing if the node does not exist.
    #[inline]
    pub fn prefetch_links(&self, node: u32) {
        if (node as usize) < self.len() {
            prefetch(self.bottom_links.get(node));
        }
    }

    fn has_room(&self, node: u32, layer: u8) -> bool {
        self.cells(node, layer).last().is_some_and(|last| last.get() == NO_NODE)
    }

    fn has_node(&self, node: u32, layer: u8) -> bool {
        (node as usize) < self.len() && (layer == 0 || self.level(node) >= layer)
    }

    #[inline(always)]
    pub fn distance(&self, one: u32, other: u32) -> f32 {
        self.table().codec.distance(self.table().code(one), self.table().code(other))
    }

    /// Panics unless each link is mutual, exists once, and connects two different nodes of its layer.
    pub fn assert_valid(&self) {
        let nodes = 0..self.len() as u32;
        assert!(nodes.is_empty() || nodes.contains(&self.nodes.start));
        assert_eq!(self.nodes.level_sum, nodes.clone().map(|node| usize::from(self.level(node))).sum());
        for (node, layer) in nodes.flat_map(|node| (0..=self.level(node)).map(move |layer| (node, layer))) {
            assert!(self.cells(node, layer)[self.links(node, layer).count()..].iter().all(|it| it.get() == NO_NODE));
            for other in self.links(node, layer) {
                assert!(other != node && self.has_node(other, layer), "{node} links to {other} in layer {layer}");
                assert_eq!(self.links(other, layer).filter(|back| *back == node).count(), 1, "{node} and {other}");
            }
        }
    }
}

impl<T: Clone + Default> Graph<T> {
    pub fn new(codec: Codec, m: usize) -> Graph<T> {
        assert!(m >= 2, "the layers must get smaller");
        let upper_links = Pages::new(1, PAYLOAD_PAGE_BYTES);
        let nodes = Arc::new(Nodes { table: Table::new(codec), upper_links, level_sum: 0, start: 0 });
        Graph(GraphView { nodes, bottom_links: Arc::new(Pages::new(2 * m, LINK_PAGE_BYTES)), m })
    }

    pub fn view(&self) -> GraphView<T> {
        self.0.clone()
    }

    fn nodes_mut(&mut self) -> &mut Nodes<T> {
        Arc::make_mut(&mut self.0.nodes)
    }

    pub fn payload_mut(&mut self, node: u32) -> &mut T {
        self.nodes_mut().table.payload_mut(node)
    }

    /// Gives a node another code and payload. It keeps its links.
    pub fn replace(&mut self, node: u32, code: &[u8], payload: T) {
        if self.table().code(node) != code {
            self.nodes_mut().table.set_code(node, code);
        }
        *self.payload_mut(node) = payload;
    }

    /// Returns cells that no clone of the graph shares.
    fn unshared_cells(&mut self, node: u32, layer: u8) -> &[Link] {
        // `get_mut` copies the page if it is shared.
        if layer > 0 {
            self.nodes_mut().upper_links.get_mut(node);
        } else if !self.bottom_links.is_exclusive(node) {
            Arc::make_mut(&mut self.0.bottom_links).get_mut(node);
        }
        self.cells(node, layer)
    }

    /// Replaces one end of a link. [`NO_NODE`] as `old` adds a link, and as `new` removes one.
    fn replace_link(&mut self, node: u32, layer: u8, old: u32, new: u32) {
        let cells = self.unshared_cells(node, layer);
        let mut at = cells.iter().position(|cell| cell.get() == old).expect("the link, or room for it, exists");
        if new == NO_NODE {
            let last = cells.iter().rposition(|cell| cell.get() != NO_NODE).expect("the link exists");
            cells[at].set(cells[last].get());
            at = last;
        }
        cells[at].set(new);
    }

    /// Returns false and changes nothing if the edit is impossible.
    pub fn apply(&mut self, Edit { action, layer, ends: [one, other] }: Edit) -> bool {
        if one == other || !self.has_node(one, layer) || !self.has_node(other, layer) {
            return false;
        }
        let is_linked = self.links(one, layer).any(|linked| linked == other);
        match action {
            Action::Link if !is_linked && self.has_room(one, layer) && self.has_room(other, layer) => {
                self.replace_link(one, layer, NO_NODE, other);
                self.replace_link(other, layer, NO_NODE, one);
            }
            Action::Unlink if is_linked => {
                self.replace_link(one, layer, other, NO_NODE);
                self.replace_link(other, layer, one, NO_NODE);
            }
            Action::Link | Action::Unlink => return false,
        }
        true
    }

    /// Like [`Graph::apply`]. Also adds a successful edit to `edits`.
    fn edit(&mut self, action: Action, layer: u8, ends: [u32; 2], edits: &mut Vec<Edit>) -> bool {
        let edit = Edit { action, layer, ends };
        let is_done = self.apply(edit);
        edits.extend(is_done.then_some(edit));
        is_done
    }

    /// Adds a node without links.
    pub fn push(&mut self, code: &[u8], payload: T, level: u8) -> u32 {
        assert!(level <= LEVEL_MAX);
        let (is_start, link_count) = (self.len() == 0 || level > self.top_level(), usize::from(level) * self.m);
        let nodes = self.nodes_mut();
        let node = nodes.table.push(code, payload);
        nodes.level_sum += usize::from(level);
        nodes.start = if is_start { node } else { nodes.start };
        self.fit_links();
        if level > 0 {
            self.nodes_mut().upper_links.get_mut(node)[0] = vec![Link::default(); link_count].into();
        }
        node
    }

    /// Removes a node with its links, and returns its payload. The last node takes its number.
    pub fn swap_remove(&mut self, node: u32) -> T {
        let (level, last) = (self.level(node), self.len() as u32 - 1);
        let mut start = self.nodes.start;
        if start == node {
            let neighbors = (0..=level).flat_map(|layer| self.links(node, layer));
            start = neighbors.max_by_key(|other| self.level(*other)).unwrap_or(if node == 0 { last } else { 0 });
        }
        for layer in 0..=level {
            for other in self.links(node, layer).collect::<NodeList>() {
                self.replace_link(other, layer, node, NO_NODE);
            }
        }
        if node != last {
            self.renumber(last, node);
        } else if level > 0 {
            self.nodes_mut().upper_links.get_mut(last)[0] = Box::default();
        }
        self.unshared_cells(last, 0).iter().for_each(|cell| cell.set(NO_NODE));
        let nodes = self.nodes_mut();
        nodes.start = if start == last { node } else { start };
        nodes.level_sum -= usize::from(level);
        let payload = nodes.table.swap_remove(node);
        self.fit_links();
        payload
    }

    /// Gives the links of the node `old` to the node `new`, to which no node links.
    fn renumber(&mut self, old: u32, new: u32) {
        for layer in 0..=self.level(old) {
            for other in self.links(old, layer).collect::<NodeList>() {
                self.replace_link(other, layer, old, new);
            }
        }
        let bottom: NodeList = self.cells(old, 0).iter().map(Link::get).collect();
        self.unshared_cells(new, 0).iter().zip(bottom).for_each(|(cell, other)| cell.set(other));
        if self.level(old) > 0 || self.level(new) > 0 {
            let upper_links = &mut self.nodes_mut().upper_links;
            upper_links.get_mut(new)[0] = std::mem::take(&mut upper_links.get_mut(old)[0]);
        }
    }

    fn fit_links(&mut self) {
        let count = self.len();
        self.nodes_mut().upper_links.fit(count);
        if !self.bottom_links.fits(count) {
            Arc::make_mut(&mut self.0.bottom_links).fit(count);
        }
    }
}

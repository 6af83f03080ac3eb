//! A vector set: elements with a name, a vector and optional attributes. Its metric is the cosine.

mod changes;
mod projection;
mod view;

use std::collections::BTreeMap;
use std::ops::{Bound, Deref, RangeInclusive};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use smallvec::SmallVec;

pub use self::changes::{Changes, ParsedChanges};
pub use self::projection::Projection;
pub use self::view::{Element, Insertion, SetQuery, SetView};
use crate::code::{Codec, Coding, Metric};
use crate::graph::{Action, Edit, Graph, LEVEL_MAX};

/// Estimate for the heads of the two texts of an element, and for its place in the tree of names.
const ELEMENT_OVERHEAD_BYTES: usize = 72;
/// Clients read an id as a signed number.
const ID_MAX: u64 = i64::MAX as u64;

/// The properties that a set gets with its first element.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The length of the stored vectors.
    pub dimension: usize,
    pub coding: Coding,
    pub m: usize,
    pub projection: Option<Arc<Projection>>,
}

impl Settings {
    pub const DIMENSIONS: RangeInclusive<usize> = 1..=crate::DIMENSION_MAX;
    pub const M: RangeInclusive<usize> = 4..=crate::M_MAX;

    pub fn is_valid(&self) -> bool {
        let fits = |it: &Arc<Projection>| it.outputs() == self.dimension && Settings::DIMENSIONS.contains(&it.inputs());
        Settings::DIMENSIONS.contains(&self.dimension)
            && Settings::M.contains(&self.m)
            && self.projection.as_ref().is_none_or(fits)
    }

    fn codec(&self) -> Codec {
        Codec::new(self.dimension, self.coding, Metric::Cosine)
    }

    /// Returns the code of a vector with the dimension of the set.
    pub fn encode(&self, mut values: Vec<f32>) -> Vec<u8> {
        self.codec().encode(&mut values)
    }
}

#[derive(Clone, Default)]
struct Texts {
    name: Arc<[u8]>,
    attributes: Option<Arc<[u8]>>,
}

impl Texts {
    fn new(name: &[u8], attributes: &[u8]) -> Texts {
        Texts { name: name.into(), attributes: (!attributes.is_empty()).then(|| attributes.into()) }
    }

    fn bytes(&self) -> usize {
        self.name.len() + self.attributes.as_ref().map_or(0, |attributes| attributes.len())
    }
}

/// The elements and links of a set. A clone takes almost no time, and later changes of the set leave it unchanged.
#[derive(Clone)]
pub struct Content {
    settings: Settings,
    graph: Graph<Texts>,
    attribute_count: usize,
    highest_id: u64,
}

impl Content {
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn len(&self) -> usize {
        self.graph.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of elements that have attributes.
    pub fn attribute_count(&self) -> usize {
        self.attribute_count
    }

    /// Returns the id that Redis gave to the latest vector. Each addition or replacement gets the next id. So the id
    /// is never below [`Content::len`].
    pub fn highest_id(&self) -> u64 {
        self.highest_id
    }

    pub fn top_level(&self) -> u8 {
        self.graph.top_level()
    }

    /// `node` must be below [`Content::len`].
    pub fn element(&self, node: u32) -> Element<'_> {
        assert!((node as usize) < self.len());
        Element { graph: &self.graph, node }
    }

    /// Returns a view for searches on any thread.
    pub fn view(&self) -> SetView {
        SetView { graph: self.graph.view() }
    }
}

#[derive(Clone)]
pub struct VectorSet {
    content: Content,
    nodes_by_name: BTreeMap<Arc<[u8]>, u32>,
    text_bytes: usize,
}

impl Deref for VectorSet {
    type Target = Content;

    fn deref(&self) -> &Content {
        &self.content
    }
}

impl VectorSet {
    pub fn new(settings: Settings) -> VectorSet {
        assert!(settings.is_valid());
        let graph = Graph::new(settings.codec(), settings.m);
        let content = Content { graph, settings, attribute_count: 0, highest_id: 0 };
        VectorSet { content, nodes_by_name: BTreeMap::new(), text_bytes: 0 }
    }

    pub fn find(&self, name: &[u8]) -> Option<Element<'_>> {
        self.nodes_by_name.get(name).map(|node| self.element(*node))
    }

    /// Returns the elements from `start` on, in the order of their names.
    pub fn elements_from(&self, start: Bound<&[u8]>) -> impl Iterator<Item = Element<'_>> {
        self.nodes_by_name.range::<[u8], _>((start, Bound::Unbounded)).map(|(_, node)| self.element(*node))
    }

    pub fn memory_bytes(&self) -> usize {
        let projection = self.settings.projection.as_ref().map_or(0, |projection| projection.memory_bytes());
        self.graph.memory_bytes() + projection + self.text_bytes + self.len() * ELEMENT_OVERHEAD_BYTES
    }

    /// Returns the level that a new element gets.
    fn level_of(&self, name: &[u8]) -> u8 {
        self.graph.level_for(xxh3_64(name))
    }

    /// Returns the first step of [`VectorSet::add`]. `code` is from [`Settings::encode`].
    pub fn begin_insertion(&self, name: &[u8], code: Vec<u8>, ef: usize) -> Insertion {
        let (old, level) = (self.find(name), self.level_of(name));
        let is_unchanged = old.is_some_and(|old| old.code() == code);
        Insertion { code, level, ef, old_node: old.map(|old| old.node), is_unchanged, plan: None }
    }

    /// Adds an element, or replaces its vector. Returns true if it is new. Without `attributes`, an element keeps its
    /// old ones. The insertion can be from an earlier state of this set, or from a set with equal settings.
    pub fn add(&mut self, name: &[u8], attributes: Option<&[u8]>, insertion: Insertion, changes: &mut Changes) -> bool {
        let (old, Insertion { code, level, ef, plan, .. }) = (self.find(name), insertion);
        let (is_new, texts) =
            (old.is_none(), Texts::new(name, attributes.or(old.map(Element::attributes)).unwrap_or(b"")));
        if old.is_some_and(|old| old.code() == code) {
            attributes.inspect(|attributes| _ = self.set_attributes(name, attributes, changes));
            self.raise_highest_id(self.highest_id + 1);
            changes.highest_id(self.highest_id);
            return false;
        }
        self.remove(name, changes);
        changes.add(level, &texts, &code);
        let (plan, mut edits) = (plan.unwrap_or_else(|| self.graph.plan(&code, level, ef, None)), Vec::new());
        self.note_added(&texts);
        self.content.graph.insert(&code, texts, plan, &mut edits);
        changes.edit(edits);
        is_new
    }

    /// Returns false if the element does not exist.
    pub fn remove(&mut self, name: &[u8], changes: &mut Changes) -> bool {
        let mut edits = Vec::new();
        let is_removed = self.remove_with(name, |graph, node| graph.remove(node, &mut edits));
        if is_removed {
            changes.remove(name);
            changes.edit(edits);
        }
        is_removed
    }

    /// An empty text removes the attributes. Returns false if the element does not exist.
    pub fn set_attributes(&mut self, name: &[u8], attributes: &[u8], changes: &mut Changes) -> bool {
        let Some(&node) = self.nodes_by_name.get(name) else { return false };
        let (Content { graph, attribute_count, .. }, new) = (&mut self.content, Texts::new(b"", attributes).attributes);
        let old = std::mem::replace(&mut graph.payload_mut(node).attributes, new).unwrap_or_default();
        *attribute_count = *attribute_count + usize::from(!attributes.is_empty()) - usize::from(!old.is_empty());
        self.text_bytes = self.text_bytes + attributes.len() - old.len();
        changes.set_attributes(name, attributes);
        true
    }

    /// Adds a stored element without links, and returns its node. Returns `None` if it is invalid or exists.
    pub fn load(&mut self, name: &[u8], attributes: &[u8], code: &[u8], level: u8) -> Option<u32> {
        let is_valid = level <= LEVEL_MAX && self.graph.table().codec.is_valid(code);
        let texts = Texts::new(name, attributes);
        (is_valid && self.note_added(&texts)).then(|| self.content.graph.push(code, texts, level))
    }

    /// Adds stored links of a node. Ignores a link if it is invalid, or if one of its nodes has no room.
    pub fn load_links(&mut self, node: u32, layer: u8, others: impl Iterator<Item = u32>) {
        let graph = &mut self.content.graph;
        let others: SmallVec<[u32; 32]> = others.inspect(|other| graph.prefetch_links(*other)).collect();
        others.into_iter().for_each(|other| _ = graph.apply(Edit { action: Action::Link, layer, ends: [node, other] }));
    }

    /// Ignores an id below the present one.
    pub fn raise_highest_id(&mut self, id: u64) {
        self.content.highest_id = self.highest_id.max(id.min(ID_MAX));
    }

    /// Counts the next node and its texts. Returns false and changes nothing if the name exists.
    fn note_added(&mut self, texts: &Texts) -> bool {
        let node = self.len() as u32;
        let is_new = *self.nodes_by_name.entry(texts.name.clone()).or_insert(node) == node;
        if is_new {
            self.raise_highest_id(self.highest_id + 1);
            self.text_bytes += texts.bytes();
            self.content.attribute_count += usize::from(texts.attributes.is_some());
        }
        is_new
    }

    fn remove_with(&mut self, name: &[u8], swap_remove: impl FnOnce(&mut Graph<Texts>, u32) -> Texts) -> bool {
        let Some(node) = self.nodes_by_name.remove(name) else { return false };
        let texts = swap_remove(&mut self.content.graph, node);
        self.text_bytes -= texts.bytes();
        self.content.attribute_count -= usize::from(texts.attributes.is_some());
        if (node as usize) < self.len() {
            let moved = &self.content.graph.table().payload(node).name;
            *self.nodes_by_name.get_mut(moved).expect("each node has its name") = node;
        }
        true
    }

    /// Panics if the links, the names or the counts are inconsistent. Reads the whole set.
    pub fn assert_valid(&self) {
        self.graph.assert_valid();
        assert_eq!(self.nodes_by_name.len(), self.len());
        assert!(self.highest_id >= self.len() as u64);
        assert!(self.nodes_by_name.iter().all(|(name, node)| self.element(*node).name() == &**name));
        let texts = || self.graph.table().iter().map(|(_, texts)| texts);
        assert_eq!(self.text_bytes, texts().map(Texts::bytes).sum());
        assert_eq!(self.attribute_count, texts().filter(|texts| texts.attributes.is_some()).count());
    }
}

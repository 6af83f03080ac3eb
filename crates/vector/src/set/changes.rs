//! The changes of a vector set as bytes, for the log. They include the changed links, so a replay compares no vectors.
//!
//! ```text
//! changes     the version, 1; optionally a creation; operations
//! creation    1; the coding; M, the dimension and the inputs of the projection, or 0; with inputs, the matrix as a text.
//!             An empty text stands for the standard matrix
//! addition    2; the level; the name, the attributes and the code, as texts. The element becomes the last node
//! removal     3; the name, as a text. The links of the element are removed, and the last node gets its number
//! attributes  4; the name and the attributes, as texts
//! highest id  5; the id, in eight bytes. An addition raises the id by one without this operation
//! edit        128, plus 64 to unlink, plus 32 if the first node is that of the last edit, plus the layer; the nodes
//! text        its length; its bytes
//! ```
//! Tags, codings and levels have one byte. The other numbers have four bytes, and are little-endian.

use std::sync::Arc;

use super::{Content, Projection, Settings, Texts, VectorSet};
use crate::code::Coding;
use crate::graph::{Action, Edit, Graph, LEVEL_MAX};
use crate::reader::Reader;

const VERSION: u8 = 1;
/// A replay prefetches the links for the edit that is this many operations ahead.
const PREFETCH_DISTANCE: usize = 8;

mod tag {
    pub const CREATE: u8 = 1;
    pub const ADD: u8 = 2;
    pub const REMOVE: u8 = 3;
    pub const ATTRIBUTES: u8 = 4;
    pub const HIGHEST_ID: u8 = 5;
    pub const EDIT: u8 = 128;
    pub const UNLINK: u8 = 64;
    pub const SAME_NODE: u8 = 32;
    pub const LAYER_MASK: u8 = 31;
}

/// Collects changes. The default collects nothing, for callers that have no log.
#[derive(Default)]
pub struct Changes(Option<Vec<u8>>);

impl Changes {
    pub fn new() -> Changes {
        Changes(Some(vec![VERSION]))
    }

    pub fn bytes(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Writes the creation of a set. It must be the first change. A replay replaces the old set.
    pub fn create(&mut self, Settings { dimension, coding, m, projection }: &Settings) {
        let Some(out) = &mut self.0 else { return };
        out.extend([tag::CREATE, *coding as u8]);
        let inputs = projection.as_ref().map_or(0, |projection| projection.inputs());
        out.extend([*m, *dimension, inputs].map(|number| (number as u32).to_le_bytes()).as_flattened());
        if let Some(projection) = projection.as_deref() {
            let is_standard = Projection::standard(inputs, *dimension).as_ref() == Some(projection);
            self.write(&[], &[&if is_standard { Vec::new() } else { projection.to_bytes() }]);
        }
    }

    /// Adds an element of a stored set, with its links to the earlier nodes. All nodes in their order rebuild the set.
    pub fn rebuild(&mut self, content: &Content, node: u32) {
        let graph = &content.graph;
        self.add(graph.level(node), graph.table().payload(node), graph.table().code(node));
        for layer in 0..=graph.level(node) {
            let earlier = graph.links(node, layer).filter(|other| *other < node);
            self.edit(earlier.map(|other| Edit { action: Action::Link, layer, ends: [node, other] }));
        }
        if node as usize + 1 == content.len() {
            self.highest_id(content.highest_id);
        }
    }

    pub(super) fn add(&mut self, level: u8, texts: &Texts, code: &[u8]) {
        self.write(&[tag::ADD, level], &[&texts.name, texts.attributes.as_deref().unwrap_or_default(), code]);
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        self.write(&[tag::REMOVE], &[name]);
    }

    pub(super) fn set_attributes(&mut self, name: &[u8], attributes: &[u8]) {
        self.write(&[tag::ATTRIBUTES], &[name, attributes]);
    }

    pub(super) fn highest_id(&mut self, id: u64) {
        self.write(&[tag::HIGHEST_ID], &[]);
        self.write(&id.to_le_bytes(), &[]);
    }

    pub(super) fn edit(&mut self, edits: impl IntoIterator<Item = Edit>) {
        let (Some(out), mut last_first) = (&mut self.0, None) else { return };
        for Edit { action, layer, ends } in edits {
            let is_same = last_first.replace(ends[0]) == Some(ends[0]);
            let flags =
                if action == Action::Unlink { tag::UNLINK } else { 0 } | if is_same { tag::SAME_NODE } else { 0 };
            out.push(tag::EDIT | flags | layer);
            ends[is_same.into()..].iter().for_each(|node| out.extend(node.to_le_bytes()));
        }
    }

    fn write(&mut self, head: &[u8], texts: &[&[u8]]) {
        let Some(out) = &mut self.0 else { return };
        out.extend_from_slice(head);
        for text in texts {
            out.extend(u32::try_from(text.len()).expect("a text is below 4 GB").to_le_bytes());
            out.extend_from_slice(text);
        }
    }
}

enum Operation<'c> {
    Add { level: u8, name: &'c [u8], attributes: &'c [u8], code: &'c [u8] },
    Remove(&'c [u8]),
    SetAttributes { name: &'c [u8], attributes: &'c [u8] },
    HighestId(u64),
    Edit(Edit),
}

pub struct ParsedChanges<'c> {
    /// The settings of a new set, which replaces the old one.
    pub creation: Option<Settings>,
    operations: Vec<Operation<'c>>,
}

impl<'c> ParsedChanges<'c> {
    /// Returns `None` if the bytes are invalid.
    pub fn parse(bytes: &'c [u8]) -> Option<ParsedChanges<'c>> {
        let (mut reader, mut first) = (Reader(bytes.strip_prefix(&[VERSION])?), 0);
        let creation = if reader.0.first() == Some(&tag::CREATE) { Some(read_creation(&mut reader)?) } else { None };
        let mut operations = Vec::with_capacity(reader.0.len().min(1 << 16) / 16);
        while let Some(tag) = reader.byte() {
            operations.push(match tag {
                tag::ADD => Operation::Add {
                    level: reader.byte().filter(|level| *level <= LEVEL_MAX)?,
                    name: reader.text()?,
                    attributes: reader.text()?,
                    code: reader.text()?,
                },
                tag::REMOVE => Operation::Remove(reader.text()?),
                tag::ATTRIBUTES => Operation::SetAttributes { name: reader.text()?, attributes: reader.text()? },
                tag::HIGHEST_ID => Operation::HighestId(u64::from_le_bytes(reader.array()?)),
                tag::EDIT.. => {
                    first = if tag & tag::SAME_NODE == 0 { reader.number()? } else { first };
                    let action = if tag & tag::UNLINK == 0 { Action::Link } else { Action::Unlink };
                    Operation::Edit(Edit { action, layer: tag & tag::LAYER_MASK, ends: [first, reader.number()?] })
                }
                _ => return None,
            });
        }
        Some(ParsedChanges { creation, operations })
    }

    /// Returns true if all codes fit a set with these settings.
    pub fn are_valid_for(&self, settings: &Settings) -> bool {
        let codec = settings.codec();
        self.operations.iter().all(|it| !matches!(it, Operation::Add { code, .. } if !codec.is_valid(code)))
    }

    /// Runs the operations. Skips those that are impossible, so the set stays valid with any changes.
    pub fn apply(&self, set: &mut VectorSet) {
        for (at, operation) in self.operations.iter().enumerate() {
            if let Some(Operation::Edit(later)) = self.operations.get(at + PREFETCH_DISTANCE) {
                set.content.graph.prefetch_links(later.ends[1]);
            }
            match *operation {
                Operation::Add { level, name, attributes, code } => _ = set.load(name, attributes, code, level),
                Operation::Remove(name) => _ = set.remove_with(name, Graph::swap_remove),
                Operation::SetAttributes { name, attributes } => {
                    set.set_attributes(name, attributes, &mut Changes::default());
                }
                Operation::HighestId(id) => set.raise_highest_id(id),
                Operation::Edit(edit) => _ = set.content.graph.apply(edit),
            }
        }
    }
}

fn read_creation(reader: &mut Reader<'_>) -> Option<Settings> {
    let coding = reader.byte().and(reader.byte()).and_then(Coding::from_number)?;
    let [m, dimension, inputs] = [reader.number()?, reader.number()?, reader.number()?].map(|number| number as usize);
    let projection = match inputs {
        0 => None,
        _ => Some(Arc::new(match reader.text()? {
            [] => Projection::standard(inputs, dimension)?,
            matrix => Projection::from_bytes(inputs, dimension, matrix)?,
        })),
    };
    Some(Settings { dimension, coding, m, projection }).filter(Settings::is_valid)
}

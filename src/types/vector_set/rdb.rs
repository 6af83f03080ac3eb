//! A vector set in RDB data: a value of the module type `vectorset`.
//!
//! ```text
//! value    the dimension; the count; the coding plus 256 × M; flags; with PROJECTION its inputs and its matrix; elements
//! element  its name; with ATTRIBUTES its attributes; the body of its code; a count, and as many numbers
//! numbers  its id; its level plus 2^24 × a version; layers; the bits of its length plus 2^32 × those of its range
//! layer    the number of links; the room for links; the ids of the links; from version 1 on, the longest link
//! ```
//! Cairn writes version 0, so Redis finds the longest links itself. Each link is in the lists of both its elements.
//! Redis can give an element more than 2 × M links. Cairn drops the rest.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use cairn_vector::{CodeParts, Coding, Content, Element, Projection, Settings, VectorSet};
use foldhash::fast::FixedState;

use crate::base::random;
use crate::types::rdb::checksum_reader::ChecksumReader;
use crate::types::rdb::error::RdbError;
use crate::types::rdb::module_data::{self, tag};
use crate::types::rdb::primitives::RdbEncoder;

pub(super) const TYPE_ID: u64 = module_data::id(b"vectorset", 0);
const PROJECTION: u64 = 1;
const ATTRIBUTES: u64 = 2;
/// The first files have 0 in place of this M.
const FIRST_M: usize = 16;
/// More than an element with all layers and the highest M has.
const NUMBERS_MAX: u64 = 1 << 20;

pub(in crate::types) struct Head {
    settings: Settings,
    count: usize,
    has_attributes: bool,
    /// The id that the last element gets. A reader finds it there.
    highest_id: u64,
}

fn write_number<W: Write>(encoder: &mut RdbEncoder<W>, number: u64) -> io::Result<()> {
    encoder.write_length(tag::UNSIGNED).and_then(|()| encoder.write_length(number))
}

fn write_text<W: Write>(encoder: &mut RdbEncoder<W>, text: &[u8]) -> io::Result<()> {
    encoder.write_length(tag::STRING).and_then(|()| encoder.write_string(text))
}

impl Head {
    pub fn of(content: &Content) -> Head {
        Head {
            settings: content.settings().clone(),
            count: content.len(),
            has_attributes: content.attribute_count() > 0,
            highest_id: content.highest_id(),
        }
    }

    pub fn write<W: Write>(&self, encoder: &mut RdbEncoder<W>) -> io::Result<()> {
        let Settings { dimension, coding, m, projection } = &self.settings;
        let flags = u64::from(projection.is_some()) * PROJECTION + u64::from(self.has_attributes) * ATTRIBUTES;
        encoder.write_length(TYPE_ID)?;
        for number in [*dimension as u64, self.count as u64, *coding as u64 | (*m as u64) << 8, flags] {
            write_number(encoder, number)?;
        }
        let Some(projection) = projection else { return Ok(()) };
        write_number(encoder, projection.inputs() as u64)?;
        write_text(encoder, &projection.to_bytes())
    }

    pub fn write_element<W: Write>(&self, encoder: &mut RdbEncoder<W>, element: Element<'_>) -> io::Result<()> {
        let (CodeParts { range, length, body }, level) = (CodeParts::of(element.code()), element.level());
        write_text(encoder, element.name())?;
        if self.has_attributes {
            write_text(encoder, element.attributes())?;
        }
        write_text(encoder, body)?;
        // Redis has no id 0.
        let id_of = |element: Element<'_>| match u64::from(element.node()) + 1 {
            id if id == self.count as u64 => self.highest_id,
            id => id,
        };
        let count = 3 + (0..=level).map(|layer| 2 + element.links(layer).count() as u64).sum::<u64>();
        let mut write = |number| write_number(encoder, number);
        [count, id_of(element), level.into()].into_iter().try_for_each(&mut write)?;
        for layer in 0..=level {
            let (links, room) = (element.links(layer), if layer == 0 { 2 * self.settings.m } else { self.settings.m });
            [links.clone().count() as u64, room as u64].into_iter().chain(links.map(id_of)).try_for_each(&mut write)?;
        }
        write(u64::from(length.to_bits()) | u64::from(range.to_bits()) << 32)
    }
}

struct Items<'s, R>(&'s mut ChecksumReader<R>);

impl<R: Read> Items<'_, R> {
    fn valid<T>(&self, value: Option<T>) -> Result<T, RdbError> {
        value.ok_or_else(|| self.0.damaged_before(0, "an invalid vector set"))
    }

    fn expect(&mut self, tag: u64) -> Result<(), RdbError> {
        let found = self.0.read_length()?;
        self.valid((found == tag).then_some(()))
    }

    fn number(&mut self) -> Result<u64, RdbError> {
        self.expect(tag::UNSIGNED).and_then(|()| self.0.read_length())
    }

    fn text(&mut self, out: &mut Vec<u8>) -> Result<(), RdbError> {
        self.expect(tag::STRING).and_then(|()| self.0.read_string(out))
    }

    fn head(&mut self) -> Result<Head, RdbError> {
        let [dimension, count, form] = [self.number()?, self.number()?, self.number()?].map(|number| number as usize);
        let (flags, mut projection) = (self.number()?, None);
        if flags & PROJECTION != 0 {
            let (inputs, mut matrix) = (self.number()? as usize, Vec::new());
            self.text(&mut matrix)?;
            projection = Some(Arc::new(self.valid(Projection::from_bytes(inputs, dimension, &matrix))?));
        }
        let m = if form >> 8 == 0 { FIRST_M } else { form >> 8 };
        let settings = Coding::from_number(form as u8).map(|coding| Settings { dimension, coding, m, projection });
        let settings = self.valid(settings.filter(|settings| settings.is_valid() && count > 0))?;
        Ok(Head { settings, count, has_attributes: flags & ATTRIBUTES != 0, highest_id: 0 })
    }
}

#[derive(Default)]
struct StoredElement {
    name: Vec<u8>,
    attributes: Vec<u8>,
    body: Vec<u8>,
    numbers: Vec<u64>,
}

impl StoredElement {
    /// Adds the element with its links to the earlier ones. Returns `None` if it is invalid.
    fn load(&self, set: &mut VectorSet, nodes_by_id: &mut HashMap<u64, u32, FixedState>) -> Option<()> {
        let &[id, form, ref layers @ .., floats] = &self.numbers[..] else { return None };
        let (level, version @ 0..=1) = (form as u8, (form >> 24) as usize) else { return None };
        let range = if set.settings().coding == Coding::Bytes { f32::from_bits((floats >> 32) as u32) } else { 0.0 };
        let code = CodeParts { range, length: f32::from_bits(floats as u32), body: &self.body }.join();
        let (node, mut rest) = (set.load(&self.name, &self.attributes, &code, level)?, layers);
        for layer in 0..=level {
            let count = usize::try_from(rest.split_off(..2)?[0]).ok()?;
            set.load_links(node, layer, rest.split_off(..count)?.iter().filter_map(|id| nodes_by_id.get(id).copied()));
            rest.split_off(..version)?;
        }
        nodes_by_id.insert(id, node).is_none().then_some(())
    }
}

pub(super) fn read<R: Read>(source: &mut ChecksumReader<R>) -> Result<VectorSet, RdbError> {
    let (mut items, mut element) = (Items(source), StoredElement::default());
    let Head { settings, count, has_attributes, .. } = items.head()?;
    let mut set = VectorSet::new(settings);
    let mut nodes_by_id = HashMap::with_hasher(FixedState::with_seed(random::below(u64::MAX)));
    for _ in 0..count {
        items.text(&mut element.name)?;
        if has_attributes {
            items.text(&mut element.attributes)?;
        }
        items.text(&mut element.body)?;
        let number_count = items.number()?;
        element.numbers.clear();
        for _ in 0..items.valid(Some(number_count).filter(|count| *count <= NUMBERS_MAX))? {
            element.numbers.push(items.number()?);
        }
        items.valid(element.load(&mut set, &mut nodes_by_id))?;
    }
    set.raise_highest_id(nodes_by_id.into_keys().max().unwrap_or(0));
    items.expect(tag::END).map(|()| set)
}

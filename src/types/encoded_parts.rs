//! The common code of the types whose [`Snapshot`] gives finished RDB bytes or whole commands: sketches and time series.

use std::io::{self, Write};

use super::Part;
use super::rdb::module_data::tag;
use super::rdb::primitives::RdbEncoder;
use super::rebuild::Rebuild;
use crate::store::value_reader::{Item, Snapshot};

pub(super) fn for_each_part(mut parts: impl Snapshot, mut visit: impl FnMut(Part<'_, ()>)) {
    visit(Part::Start(&(), 0));
    while parts.read_next(&mut |item| visit(Part::Item(&(), item))) {}
    visit(Part::End(&()));
}

pub(super) fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, type_id: u64, part: Part<'_, ()>) -> io::Result<()> {
    match part {
        Part::Start(..) => encoder.write_length(type_id),
        Part::Item((), Item::Bytes(bytes)) => encoder.out.write_all(bytes),
        Part::End(()) => encoder.write_length(tag::END),
        Part::Whole(_) | Part::Item(..) => unreachable!("RDB data has only encoded items"),
    }
}

pub(super) fn rebuild(part: Part<'_, ()>, out: &mut Rebuild<'_>) {
    match part {
        Part::Item((), Item::Command(name, arguments)) => out.emit(&[&[name.as_bytes(), out.key], arguments].concat()),
        Part::Start(..) | Part::End(()) => {}
        Part::Whole(_) | Part::Item(..) => unreachable!("the items are commands"),
    }
}

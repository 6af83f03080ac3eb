//! Writes a large value in parts: its start, its items and its end. Together they have the format of the value's type.

use std::io::{self, Write};

use super::{STRING, array, hash, list, set, stream, stream_producers, zset};
use crate::rdb::format::{RdbDialect, opcode};
use crate::rdb::primitives::RdbEncoder;
use crate::store::value_reader::{Item, ValueHead};

pub fn type_byte(head: &ValueHead, dialect: RdbDialect) -> u8 {
    match head {
        ValueHead::String { .. } => STRING,
        ValueHead::List { .. } => list::NODES,
        ValueHead::Set { .. } => set::MEMBERS,
        ValueHead::Zset { .. } => zset::PAIRS,
        ValueHead::Hash { earliest_expiry_ms, .. } => hash::large_type_byte(earliest_expiry_ms.is_some(), dialect),
        ValueHead::Array { .. } => array::ELEMENTS,
        ValueHead::Stream { needs_redis_8, .. } => stream::type_byte(*needs_redis_8),
    }
}

/// Writes what comes before the [`Item::ActiveTimes`] of a stream with this number of consumers.
pub fn begin_active_times<W: Write>(encoder: &mut RdbEncoder<W>, consumers: usize) -> io::Result<()> {
    encoder.write_byte(opcode::AUX)?;
    encoder.write_string(stream::ACTIVE_TIMES)?;
    encoder.write_length((consumers * size_of::<u64>()) as u64)
}

/// Writes what comes before the items. Only a compressed string needs `item_bytes`, the written length of all items.
pub fn write_start<W: Write>(encoder: &mut RdbEncoder<W>, head: &ValueHead, item_bytes: u64) -> io::Result<()> {
    match *head {
        ValueHead::String { bytes } => encoder.begin_string_parts(bytes as u64, item_bytes),
        ValueHead::Hash { fields, earliest_expiry_ms } => hash::write_large_start(encoder, fields, earliest_expiry_ms),
        ValueHead::Array { elements, cursor } => array::write_start(encoder, elements, cursor),
        ValueHead::List { nodes: count }
        | ValueHead::Set { members: count }
        | ValueHead::Zset { members: count }
        | ValueHead::Stream { blocks: count, .. } => encoder.write_length(count as u64),
    }
}

pub fn write_item<W: Write>(encoder: &mut RdbEncoder<W>, head: &ValueHead, item: Item<'_>) -> io::Result<()> {
    match item {
        Item::Page { bytes, .. } => encoder.write_string_part(bytes),
        Item::Node(node) => list::write_node(encoder, node),
        Item::Member(member) => encoder.write_string(member),
        Item::ScoredMember(member, score) => zset::write_member(encoder, member, score),
        Item::Field(field) => {
            let ValueHead::Hash { earliest_expiry_ms, .. } = *head else { unreachable!("only a hash has fields") };
            hash::write_field(encoder, field.name, field.value, field.expiry_ms, earliest_expiry_ms)
        }
        Item::Elements { array, first, last } => array::write_elements(encoder, array, first..=last),
        Item::Block(id, block) => stream::write_block(encoder, id, block),
        Item::Group { name, group, parts } => {
            let type_byte = type_byte(head, encoder.dialect);
            parts.iter().try_for_each(|part| stream::write_group_part(encoder, type_byte, name, group, *part))
        }
        Item::ActiveTimes(parts) => stream::write_active_times_part(encoder, parts),
        Item::StreamStart => write_start(encoder, head, 0),
        Item::StreamCounters => {
            let ValueHead::Stream { counters, groups, .. } = head else { unreachable!("only a stream has counters") };
            stream::write_counters(encoder, counters, *groups)
        }
    }
}

/// Writes what comes after the items.
pub fn write_end<W: Write>(encoder: &mut RdbEncoder<W>, head: &ValueHead) -> io::Result<()> {
    match head {
        ValueHead::Stream { needs_redis_8: true, producers, .. } => {
            stream_producers::write(encoder, producers.as_deref())
        }
        _ => Ok(()),
    }
}

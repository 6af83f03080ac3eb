//! Handlers of BITFIELD and BITFIELD_RO. A handler parses all operations of a call before it runs the first operation.

use std::ops::Range;

use smallvec::SmallVec;

use super::bitmap::parse_bit_offset;
use crate::base::number::parse_i64;
use crate::commands::arguments::parse_integer;
use crate::engine::messages::notify::STRING;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::bits::{BitfieldType, Overflow};

const BAD_TYPE: ReplyError =
    ReplyError::new("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BitfieldAction {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BitfieldOperation {
    field: BitfieldType,
    offset: u64,
    action: BitfieldAction,
}

type BitfieldOperations = SmallVec<[BitfieldOperation; 8]>;

pub fn bitfield(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let operations = parse_operations(cx, args)?;
    match written_ranges(&operations).next() {
        None => run_read_only(cx, args[1], &operations),
        Some(_) => {
            let reply = &mut cx.reply;
            let changed_a_field =
                cx.keyspace.edit_string_ranges(args[1], written_ranges(&operations), |value, grew| {
                    reply.array(operations.len());
                    let changed = operations.iter().filter(|operation| {
                        let wrote = operation.run(value, reply);
                        wrote.is_some_and(|(before, after)| grew || before != after)
                    });
                    let changed = changed.count() as u64;
                    (changed, changed > 0)
                })?;
            // Failed operations can extend the string. As in Redis, this sends no event.
            if changed_a_field {
                cx.keyspace.notify(STRING, "setbit", args[1]);
            }
            Ok(())
        }
    }
}

pub fn bitfield_ro(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let operations = parse_operations(cx, args)?;
    if written_ranges(&operations).next().is_some() {
        return Err(ReplyError::new("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    run_read_only(cx, args[1], &operations)
}

fn run_read_only(cx: &mut Cx<'_>, key: &[u8], operations: &[BitfieldOperation]) -> CommandResult {
    let value = cx.keyspace.read_string(key)?.unwrap_or_default();
    cx.reply.array(operations.len());
    for operation in operations {
        cx.reply.integer(operation.field.read(value, operation.offset));
    }
    Ok(())
}

/// Returns the range of bytes of each SET and INCRBY operation.
fn written_ranges(operations: &[BitfieldOperation]) -> impl Iterator<Item = Range<usize>> {
    let writes = operations.iter().filter(|operation| operation.action != BitfieldAction::Get);
    let bytes = |operation: &BitfieldOperation| {
        (operation.offset / 8) as usize..(operation.offset + u64::from(operation.field.bits)).div_ceil(8) as usize
    };
    writes.map(bytes)
}

fn parse_operations(cx: &Cx<'_>, args: &[&[u8]]) -> Result<BitfieldOperations, ReplyError> {
    let mut operations = BitfieldOperations::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = &args[2..];
    while let [name, arguments @ ..] = rest {
        let is = |word: &str| name.eq_ignore_ascii_case(word.as_bytes());
        rest = match arguments {
            [field, offset, after @ ..] if is("GET") => {
                let (field, offset) = parse_field(cx, field, offset)?;
                operations.push(BitfieldOperation { field, offset, action: BitfieldAction::Get });
                after
            }
            [field, offset, value, after @ ..] if is("SET") || is("INCRBY") => {
                let (field, offset) = parse_field(cx, field, offset)?;
                let value = parse_integer(value)?;
                let action =
                    if is("SET") { BitfieldAction::Set(value, overflow) } else { BitfieldAction::Add(value, overflow) };
                operations.push(BitfieldOperation { field, offset, action });
                after
            }
            [kind, after @ ..] if is("OVERFLOW") => {
                overflow = parse_overflow(kind)?;
                after
            }
            _ => return Err(ReplyError::Syntax),
        };
    }
    Ok(operations)
}

fn parse_overflow(name: &[u8]) -> Result<Overflow, ReplyError> {
    let kinds = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
    let found = kinds.iter().find(|(kind, _)| name.eq_ignore_ascii_case(kind.as_bytes()));
    found.map(|(_, overflow)| *overflow).ok_or(ReplyError::new("ERR Invalid OVERFLOW type specified"))
}

/// Parses the type of a bit field and the position of its first bit.
fn parse_field(cx: &Cx<'_>, field: &[u8], offset: &[u8]) -> Result<(BitfieldType, u64), ReplyError> {
    let field = parse_field_type(field)?;
    Ok((field, parse_bit_offset(cx, offset, Some(field.bits))?))
}

fn parse_field_type(name: &[u8]) -> Result<BitfieldType, ReplyError> {
    let (signed, bits) = match name {
        [b'i', bits @ ..] => (true, parse_i64(bits)),
        [b'u', bits @ ..] => (false, parse_i64(bits)),
        _ => return Err(BAD_TYPE),
    };
    match bits {
        Some(bits @ 1..=63) => Ok(BitfieldType { signed, bits: bits as u32 }),
        Some(64) if signed => Ok(BitfieldType { signed, bits: 64 }),
        _ => Err(BAD_TYPE),
    }
}

impl BitfieldOperation {
    /// Runs the operation and writes its reply. Returns the old and the new value of the field, or `None` if the
    /// operation wrote nothing.
    fn run(&self, value: &mut [u8], reply: &mut ReplyWriter<'_>) -> Option<(i64, i64)> {
        let old = self.field.read(value, self.offset);
        let (new, answer) = match self.action {
            BitfieldAction::Get => {
                reply.integer(old);
                return None;
            }
            BitfieldAction::Set(wanted, overflow) => (self.field.value_to_set(wanted, overflow), old),
            BitfieldAction::Add(increment, overflow) => {
                let sum = self.field.value_to_add(old, increment, overflow);
                (sum, sum.unwrap_or_default())
            }
        };
        let Some(new) = new else {
            reply.null();
            return None;
        };
        self.field.write(value, self.offset, new);
        reply.integer(answer);
        Some((old, new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_between_two_writes_do_not_count_as_written() {
        let (field, set) = (BitfieldType { signed: false, bits: 8 }, BitfieldAction::Set(1, Overflow::Wrap));
        let operations = [(8004, set), (80, BitfieldAction::Get), (0, set)];
        let operations = operations.map(|(offset, action)| BitfieldOperation { field, offset, action });
        assert_eq!(written_ranges(&operations).collect::<Vec<_>>(), [1000..1002, 0..1]);
    }
}

//! Handler of AROP, which combines the elements of an interval. Calculations skip values that are no numbers.

use super::{Interval, read_array};
use crate::base::long_double::LongDouble;
use crate::base::number::parse_i64;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;

#[derive(Clone, Copy)]
enum Operation<'a> {
    Sum,
    Min,
    Max,
    Bits(fn(i64, i64) -> i64),
    Match(&'a [u8]),
    Used,
}

fn parse_operation<'a>(cx: &Cx<'_>, args: &[&'a [u8]]) -> Result<Operation<'a>, ReplyError> {
    let operation = match (args[4].to_ascii_uppercase().as_slice(), &args[5..]) {
        (b"MATCH", [value]) => return Ok(Operation::Match(value)),
        (b"MATCH", _) => return Err(ReplyError::new("ERR MATCH requires a value argument")),
        (b"SUM", _) => Operation::Sum,
        (b"MIN", _) => Operation::Min,
        (b"MAX", _) => Operation::Max,
        (b"AND", _) => Operation::Bits(|one, other| one & other),
        (b"OR", _) => Operation::Bits(|one, other| one | other),
        (b"XOR", _) => Operation::Bits(|one, other| one ^ other),
        (b"USED", _) => Operation::Used,
        _ => return Err(ReplyError::new("ERR unknown operation")),
    };
    if args.len() == 5 { Ok(operation) } else { Err(ReplyError::wrong_arity(&cx.command.full_name)) }
}

/// Returns `None` unless there are values, and all of them and all partial results are integers. Integers give the same
/// results as floats, in either direction, and are much faster.
fn combine_integers<'a>(operation: Operation<'_>, values: impl Iterator<Item = &'a [u8]>) -> Option<i64> {
    let mut integers = values.map(parse_i64);
    let first = integers.next()??;
    match operation {
        Operation::Sum => integers.try_fold(first, |sum, next| sum.checked_add(next?)),
        Operation::Min => integers.try_fold(first, |min, next| Some(min.min(next?))),
        Operation::Max => integers.try_fold(first, |max, next| Some(max.max(next?))),
        Operation::Bits(combine) => integers.try_fold(first, |bits, next| Some(combine(bits, next?))),
        Operation::Match(_) | Operation::Used => None,
    }
}

/// AROP key start end SUM | MIN | MAX | AND | OR | XOR | MATCH value | USED
pub fn arop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (interval, operation) = (Interval::parse(args[2], args[3])?, parse_operation(cx, args)?);
    let (array, reply) = (read_array(&mut cx.keyspace, args[1])?, &mut cx.reply);
    let values = || array.into_iter().flat_map(|array| array.range(interval.ascending())).map(|(_, value)| value);
    // The direction decides how a sum of floats is rounded.
    let elements = array.into_iter().flat_map(|array| interval.elements(array));
    let mut floats = elements
        .filter_map(|(_, value)| parse_i64(value).map(LongDouble::from_i64).or_else(|| LongDouble::parse(value)));
    let best = |is_better: fn(LongDouble, LongDouble) -> bool| {
        move |best, next| if is_better(next, best) { next } else { best }
    };
    let to_text = LongDouble::to_significant_text;
    let text = match (operation, combine_integers(operation, values())) {
        (Operation::Bits(combine), bits) => {
            match bits.or_else(|| floats.filter_map(LongDouble::truncated).reduce(combine)) {
                Some(bits) => reply.integer(bits),
                None => reply.null(),
            }
            return Ok(());
        }
        (Operation::Match(wanted), _) => {
            reply.integer(values().filter(|value| *value == wanted).count() as i64);
            return Ok(());
        }
        (Operation::Used, _) => {
            reply.integer(values().count() as i64);
            return Ok(());
        }
        (_, Some(integer)) => Some(to_text(LongDouble::from_i64(integer))),
        (Operation::Sum, None) => {
            floats.next().map(|first| floats.try_fold(first, LongDouble::checked_add).map_or("nan".into(), to_text))
        }
        (Operation::Min, None) => floats.reduce(best(LongDouble::is_less_than)).map(to_text),
        (Operation::Max, None) => floats.reduce(best(|next, best| best.is_less_than(next))).map(to_text),
    };
    reply.bulk_or_null(text.as_ref().map(String::as_bytes));
    Ok(())
}

//! Handler of AROP, which combines the elements of an interval. Calculations skip values that are not numbers.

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

/// Combines the values without long doubles. Returns `None` if there are none, or if one is not an integer.
#[inline]
fn combine_integers<'a>(mut values: impl Iterator<Item = &'a [u8]>, combine: fn(i64, i64) -> i64) -> Option<i64> {
    let first = parse_i64(values.next()?)?;
    values.try_fold(first, |result, next| Some(combine(result, parse_i64(next)?)))
}

/// AROP key start end SUM | MIN | MAX | AND | OR | XOR | MATCH value | USED
pub fn arop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (interval, operation) = (Interval::parse(args[2], args[3])?, parse_operation(cx, args)?);
    let (array, reply) = (read_array(&mut cx.keyspace, args[1])?, &mut cx.reply);
    let values = || array.into_iter().flat_map(|array| array.values(interval.ascending()));
    // The direction decides how a sum of floats is rounded.
    let elements = array.into_iter().flat_map(|array| interval.elements(array));
    let mut floats = elements
        .filter_map(|(_, value)| parse_i64(value).map(LongDouble::from_i64).or_else(|| LongDouble::parse(value)));
    let best = |is_better: fn(LongDouble, LongDouble) -> bool| {
        move |best, next| if is_better(next, best) { next } else { best }
    };
    let to_text = LongDouble::to_significant_text;
    let totals = || array?.totals(interval.ascending());
    let exact = match operation {
        Operation::Sum => totals().and_then(|totals| totals.sum),
        Operation::Min => totals().map(|totals| totals.min),
        Operation::Max => totals().map(|totals| totals.max),
        Operation::Bits(_) | Operation::Match(_) | Operation::Used => None,
    };
    let text = match (operation, exact) {
        (Operation::Bits(combine), _) => {
            let bits = combine_integers(values(), combine);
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
        (_, Some(exact)) => Some(to_text(exact.to_long_double())),
        (Operation::Sum, None) => {
            floats.next().map(|first| floats.try_fold(first, LongDouble::checked_add).map_or("nan".into(), to_text))
        }
        (Operation::Min, None) => floats.reduce(best(LongDouble::is_less_than)).map(to_text),
        (Operation::Max, None) => floats.reduce(best(|next, best| best.is_less_than(next))).map(to_text),
    };
    reply.bulk_or_null(text.as_ref().map(String::as_bytes));
    Ok(())
}

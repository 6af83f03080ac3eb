//! Checks the arguments of one `redis.call` against the key specs of its command.

use super::value::{KEY, Literal, Values};
use crate::base::number::parse_i64;
use crate::execution::keys::{BeginSearch, FindKeys, KeyPositions, KeySpec};
use crate::execution::lookup::CommandLookup;
use crate::execution::registry::Command;
use crate::execution::spec::{ALL_SLOTS, SCANS_SLOTS};

/// Returns true if a command with these arguments certainly needs no other slots than those of KEYS.
pub fn uses_only_declared_keys(lookup: &CommandLookup, args: &Values<'_>) -> bool {
    if args.get(0).is_only(0) {
        // The call fails, because it has no command name.
        return true;
    }
    let Some(command) = command_of(lookup, args) else { return false };
    if uses_all_slots(lookup, args) || command.spec.needs_all_slots.is_some() || command.usually_follows_links() {
        return false;
    }
    if command.selects_database() || command.names_databases() {
        // In another database, a rule can give a key another slot.
        return false;
    }
    match command.key_positions {
        KeyPositions::None => true,
        KeyPositions::One(at) => args.get(usize::from(at)).is_only(KEY),
        KeyPositions::Range(range) => are_keys(args, range.first as usize, range.last.into(), range.step as usize),
        KeyPositions::Variable => {
            command.spec.key_finder.is_none() && command.spec.keys.iter().all(|spec| finds_only_keys(spec, args))
        }
    }
}

/// Returns true if a command with these arguments certainly needs all slots.
pub fn uses_all_slots(lookup: &CommandLookup, args: &Values<'_>) -> bool {
    command_of(lookup, args).is_some_and(|command| command.has(SCANS_SLOTS | ALL_SLOTS))
}

fn command_of(lookup: &CommandLookup, args: &Values<'_>) -> Option<&'static Command> {
    lookup.resolve(&[0, 1].map(|index| args.get(index).as_text().unwrap_or_default())).ok()
}

fn finds_only_keys(spec: &KeySpec, args: &Values<'_>) -> bool {
    let BeginSearch::Index(begin) = spec.begin else { return false };
    let begin = usize::from(begin);
    match spec.find {
        FindKeys::Range { last, step, .. } => {
            let last = i64::from(last) + if last < 0 { 0 } else { begin as i64 };
            are_keys(args, begin, last, step.into())
        }
        FindKeys::KeyNum { count_index, first, step } => {
            let count = match args.get(begin + usize::from(count_index)).as_literal() {
                Some(Literal::Integer(count)) => Some(count.into()),
                Some(Literal::Text(count)) => parse_i64(count),
                None => None,
            };
            let first = begin + usize::from(first);
            let last = match count {
                Some(count @ 1..=0xffff) => first as i64 + (count - 1) * i64::from(step),
                _ => -1,
            };
            are_keys(args, first, last, step.into())
        }
        FindKeys::Unknown => false,
    }
}

/// Returns true if the arguments from `first` to `last` come from KEYS. A negative `last` counts from the end.
fn are_keys(args: &Values<'_>, first: usize, last: i64, step: usize) -> bool {
    // All arguments after the fixed ones have the same value. So it is enough to check one of them.
    let count = if args.rest.is_some() { args.fixed.len().max(first) + step } else { args.fixed.len() };
    let end = match usize::try_from(last) {
        Ok(last) => count.min(last + 1),
        Err(_) if args.rest.is_some() => count,
        Err(_) => (count + 1).saturating_sub(last.unsigned_abs() as usize),
    };
    (first..end).step_by(step).all(|at| args.get(at).is_only(KEY))
}

//! Finds the keys in the arguments of a command.
//!
//! Locking, ACL checks and COMMAND GETKEYS all use the key specs of a command or [`find_keys`], so they always agree.
//! Most commands have their keys at fixed positions. For these, [`KeyPositions`] returns the indexes without an
//! allocation.

use smallvec::SmallVec;

use super::queue;
use super::registry::Command;
use super::spec::Databases;
use crate::base::key_slot::SlotId;
use crate::base::number::parse_i64;
use crate::store::{DbIndex, Placement};

/// Bits of `KeySpec::flags` and `KeyRef::flags`.
pub type KeyFlags = u16;

/// Reads the value or its metadata.
pub const RO: KeyFlags = 1 << 0;
/// Modifies the value.
pub const RW: KeyFlags = 1 << 1;
/// Overwrites the value without reading the old one.
pub const OW: KeyFlags = 1 << 2;
/// Removes the key.
pub const RM: KeyFlags = 1 << 3;
/// Returns, copies or otherwise uses the user's data.
pub const ACCESS: KeyFlags = 1 << 4;
/// Changes the user's data.
pub const UPDATE: KeyFlags = 1 << 5;
/// Adds data and does not change the existing data.
pub const INSERT: KeyFlags = 1 << 6;
/// Removes some of the data.
pub const DELETE: KeyFlags = 1 << 7;
/// Belongs to a slot like a key, but is not a key (sharded channels).
pub const NOT_KEY: KeyFlags = 1 << 8;
/// The key spec may miss some keys.
pub const INCOMPLETE: KeyFlags = 1 << 9;
/// The access to the key depends on other arguments.
pub const VARIABLE_FLAGS: KeyFlags = 1 << 10;

/// Names of the key flags, in the order in which COMMAND returns them.
pub const KEY_FLAG_NAMES: &[(KeyFlags, &str)] = &[
    (RO, "RO"),
    (RW, "RW"),
    (OW, "OW"),
    (RM, "RM"),
    (ACCESS, "access"),
    (UPDATE, "update"),
    (INSERT, "insert"),
    (DELETE, "delete"),
    (NOT_KEY, "not_key"),
    (INCOMPLETE, "incomplete"),
    (VARIABLE_FLAGS, "variable_flags"),
];

/// Where the search for keys starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeginSearch {
    Index(u16),
    /// After this word. The search for the word starts at index `start_from`. If `start_from` is negative, it counts
    /// from the end, and the search goes backwards.
    Keyword {
        word: &'static str,
        start_from: i16,
    },
    Unknown,
}

/// Which arguments after the start are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindKeys {
    /// Keys in a range of arguments. `last` is the index of the last key, relative to the first key. A negative `last`
    /// counts from the end of the arguments. If `limit` is 2 or more, only the first 1/`limit` of the remaining
    /// arguments is used.
    Range {
        last: i16,
        step: u16,
        limit: u16,
    },
    /// An argument contains the number of keys. `count_index` and `first` count from the start of the search.
    KeyNum {
        count_index: u16,
        first: u16,
        step: u16,
    },
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    pub flags: KeyFlags,
    pub begin: BeginSearch,
    pub find: FindKeys,
    pub notes: Option<&'static str>,
}

const fn spec(flags: KeyFlags, begin: BeginSearch, find: FindKeys) -> KeySpec {
    KeySpec { flags, begin, find, notes: None }
}

/// Describes one key at `index`.
pub const fn key_at(index: u16, flags: KeyFlags) -> KeySpec {
    spec(flags, BeginSearch::Index(index), FindKeys::Range { last: 0, step: 1, limit: 0 })
}

/// Describes `count` consecutive keys, the first at `index`.
pub const fn keys_at(index: u16, count: i16, flags: KeyFlags) -> KeySpec {
    spec(flags, BeginSearch::Index(index), FindKeys::Range { last: count - 1, step: 1, limit: 0 })
}

/// Describes keys from `index` to the last argument. Each key is followed by `step - 1` other arguments.
pub const fn keys_from(index: u16, step: u16, flags: KeyFlags) -> KeySpec {
    spec(flags, BeginSearch::Index(index), FindKeys::Range { last: -1, step, limit: 0 })
}

/// Describes a key count at `index`, followed by the keys.
pub const fn counted_keys_at(index: u16, flags: KeyFlags) -> KeySpec {
    spec(flags, BeginSearch::Index(index), FindKeys::KeyNum { count_index: 0, first: 1, step: 1 })
}

/// Describes a key count at `index`, followed by pairs of key and value.
pub const fn counted_pairs_at(index: u16, flags: KeyFlags) -> KeySpec {
    spec(flags, BeginSearch::Index(index), FindKeys::KeyNum { count_index: 0, first: 1, step: 2 })
}

/// Describes keys from `index` to the second-to-last argument.
pub const fn keys_before_last(index: u16, flags: KeyFlags) -> KeySpec {
    spec(flags, BeginSearch::Index(index), FindKeys::Range { last: -2, step: 1, limit: 0 })
}

/// Describes keys that key specs cannot find.
pub const fn unknown_keys(flags: KeyFlags) -> KeySpec {
    spec(flags, BeginSearch::Unknown, FindKeys::Unknown)
}

impl KeySpec {
    pub const fn notes(self, notes: &'static str) -> Self {
        KeySpec { notes: Some(notes), ..self }
    }
}

/// A key of a call. `index` is the index of its argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRef {
    pub index: u32,
    pub flags: KeyFlags,
}

pub type KeyRefs = SmallVec<[KeyRef; 8]>;

/// The command needs keys, but the arguments contain none or have a syntax error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeysError;

/// First key, last key and step, as in the reply of COMMAND INFO. A negative `last` counts from the end. All fields are
/// 0 if there is no such range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    pub first: i16,
    pub last: i16,
    pub step: i16,
}

/// Appends the slot of each key of a call to `slots`, in the order of the arguments. If the keys are invalid, appends
/// nothing. The handler then returns the error.
pub fn add_slots(placement: Placement<'_>, command: &Command, args: &[&[u8]], slots: &mut SmallVec<[SlotId; 16]>) {
    let start = slots.len();
    match command.key_positions {
        KeyPositions::None => {}
        KeyPositions::Variable => {
            let mut found = KeyRefs::new();
            if find_keys(command, args, &mut found).is_ok() {
                slots.extend(found.iter().map(|key| placement.slot(args[key.index as usize])));
            }
        }
        positions => slots.extend(positions.indexes(args.len()).map(|at| placement.slot(args[at]))),
    }
    // MOVE and COPY write their last key in another database, which can have other rules.
    if let Databases::AlsoNamed(find) = command.spec.databases
        && let Some(key) = command.key_positions.indexes(args.len()).last()
    {
        for db in find(args).into_iter().filter_map(|at| queue::selected_database(args.get(at)?, DbIndex::MAX)) {
            let slot = placement.in_database(db).slot(args[key]);
            if !slots[start..].contains(&slot) {
                slots.push(slot);
            }
        }
    }
}

/// Returns the keys of a call in the database `db`, each with its own database and its flags. If the keys are invalid,
/// returns none.
pub fn of_call<'a>(command: &Command, db: DbIndex, args: &[&'a [u8]]) -> SmallVec<[(DbIndex, &'a [u8], KeyFlags); 4]> {
    let mut found = KeyRefs::new();
    let _ = find_keys(command, args, &mut found);
    let mut keys: SmallVec<[_; 4]> = found.iter().map(|key| (db, args[key.index as usize], key.flags)).collect();
    if let (Databases::AlsoNamed(find), Some((_, key, _))) = (command.spec.databases, keys.last().copied()) {
        let database_at = |at: usize| queue::selected_database(args.get(at)?, DbIndex::MAX);
        if let Some(other) = find(args).into_iter().rev().find_map(database_at) {
            // COPY has its destination only in the other database.
            keys.truncate(1);
            keys.push((other, key, OW | UPDATE));
        }
    }
    keys
}

/// Positions of the keys of a command, if they are the same in all calls. They are computed once per command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPositions {
    None,
    One(u16),
    Range(KeyRange),
    /// The positions depend on the arguments. Use [`find_keys`].
    Variable,
}

impl KeyPositions {
    /// Returns the indexes of the keys in a call with `count` arguments. All indexes are below `count`. Returns nothing
    /// for `Variable`.
    pub fn indexes(self, count: usize) -> impl Iterator<Item = usize> {
        let (first, end, step) = match self {
            KeyPositions::None | KeyPositions::Variable => (0, 0, 1),
            KeyPositions::One(index) => (usize::from(index), (usize::from(index) + 1).min(count), 1),
            KeyPositions::Range(range) => {
                let end = if range.last < 0 {
                    (count + 1).saturating_sub(usize::from(range.last.unsigned_abs()))
                } else {
                    (range.last as usize + 1).min(count)
                };
                (range.first as usize, end, range.step as usize)
            }
        };
        (first..end.max(first)).step_by(step)
    }
}

/// Computes the key range and the key positions from the key specs of a command. Consecutive ranges are joined. The
/// returned bool is true if the range does not contain all keys ("movablekeys").
pub fn key_range_and_positions(specs: &[KeySpec]) -> (KeyRange, KeyPositions, bool) {
    if specs.is_empty() {
        return (KeyRange::default(), KeyPositions::None, false);
    }
    let are_keys = specs.iter().any(|spec| spec.flags & NOT_KEY == 0);
    let mut movable = specs.iter().any(|spec| spec.flags & INCOMPLETE != 0);
    let mut joined: Option<KeyRange> = None;
    for spec in specs {
        let (BeginSearch::Index(index), FindKeys::Range { last, step, .. }) = (spec.begin, spec.find) else {
            movable = true;
            continue;
        };
        let first = index as i16;
        let last = if last < 0 { last } else { first + last };
        match &mut joined {
            _ if specs.len() > 1 && step != 1 => movable = true,
            None => joined = Some(KeyRange { first, last, step: step as i16 }),
            Some(range) if range.last == first - 1 => range.last = last,
            Some(_) => movable = true,
        }
    }
    let limited = specs.iter().any(|spec| matches!(spec.find, FindKeys::Range { limit: 2.., .. }));
    let range = joined.unwrap_or_default();
    let positions = match joined {
        _ if !are_keys => KeyPositions::None,
        Some(range) if !movable && !limited => match range.first == range.last {
            true => KeyPositions::One(range.first as u16),
            false => KeyPositions::Range(range),
        },
        _ => KeyPositions::Variable,
    };
    (range, positions, movable)
}

/// Writes the keys of a call and their flags to `out`. `args[0]` is the name of the command. Arguments with the flag
/// `NOT_KEY` are left out. Returns an error if the command takes keys but none is found.
///
/// If the command has a key finder, its key specs are not used here. Key specs only inform clients. They can miss keys:
/// if several options name a key, the key specs find only the first of these keys.
pub fn find_keys(command: &Command, args: &[&[u8]], out: &mut KeyRefs) -> Result<(), KeysError> {
    out.clear();
    let spec = command.spec;
    if let Some(find) = spec.key_finder {
        find(args, out);
    } else if spec.keys.iter().all(|key| key.flags & NOT_KEY != 0) {
        return Ok(());
    } else if find_by_key_specs(spec.keys, args, out).is_none() {
        out.clear();
    }
    if out.is_empty() { Err(KeysError) } else { Ok(()) }
}

/// Finds keys with key specs. Returns `None` if the specs cannot find all keys of this call.
fn find_by_key_specs(specs: &[KeySpec], args: &[&[u8]], out: &mut KeyRefs) -> Option<()> {
    for spec in specs.iter().filter(|spec| spec.flags & NOT_KEY == 0) {
        let begin = match spec.begin {
            BeginSearch::Index(index) => usize::from(index),
            BeginSearch::Keyword { word, start_from } => match after_keyword(word, start_from, args) {
                Some(begin) => begin,
                None => continue,
            },
            BeginSearch::Unknown => return None,
        };
        let (first, last, step) = match spec.find {
            FindKeys::Range { last, step, limit } => {
                let last = match (last, limit) {
                    (0.., _) => begin + last as usize,
                    (_, 0 | 1) => args.len().checked_sub(usize::from(last.unsigned_abs()))?,
                    (_, limit) => {
                        let share = args.len().checked_sub(begin)? / usize::from(limit);
                        (begin + share).checked_sub(usize::from(last.unsigned_abs()))?
                    }
                };
                (begin, last, step)
            }
            FindKeys::KeyNum { count_index, first, step } => {
                let count = args.get(begin + usize::from(count_index))?;
                let count = usize::try_from(parse_i64(count)?).ok()?;
                let first = begin + usize::from(first);
                // The count may be any number. It is checked below, before any key is stored.
                let last = first.checked_add(count.checked_sub(1)?.checked_mul(usize::from(step))?)?;
                (first, last, step)
            }
            FindKeys::Unknown => return None,
        };
        if last < first || last >= args.len() {
            return None;
        }
        let found = (first..=last).step_by(usize::from(step));
        out.extend(found.map(|index| KeyRef { index: index as u32, flags: spec.flags }));
        if spec.flags & INCOMPLETE != 0 {
            return None;
        }
    }
    Some(())
}

fn after_keyword(word: &str, start_from: i16, args: &[&[u8]]) -> Option<usize> {
    let is_word = |index: &usize| args[*index].eq_ignore_ascii_case(word.as_bytes());
    let found = if start_from > 0 {
        // The last argument cannot be the keyword, because no key follows it.
        (usize::from(start_from.unsigned_abs())..args.len().saturating_sub(1)).find(is_word)
    } else {
        let start = args.len().checked_sub(usize::from(start_from.unsigned_abs()))?;
        (2..=start).rev().find(is_word)
    };
    found.map(|index| index + 1)
}

/// The options of SET and DELEX that compare the old value.
const COMPARISONS: &[&[u8]] = &[b"ifeq", b"ifne", b"ifdeq", b"ifdne"];

/// Finds the key of DELEX. The call reads the value only if it has a comparison.
pub fn find_delex_keys(args: &[&[u8]], out: &mut KeyRefs) {
    let compares = args.iter().skip(2).any(|word| COMPARISONS.iter().any(|name| word.eq_ignore_ascii_case(name)));
    out.push(KeyRef { index: 1, flags: if compares { RW } else { RM } | DELETE });
}

/// Finds the keys of PFMERGE. Key specs cannot say that a call may have no source.
pub fn find_pfmerge_keys(args: &[&[u8]], out: &mut KeyRefs) {
    out.push(KeyRef { index: 1, flags: RW | ACCESS | INSERT });
    out.extend((2..args.len() as u32).map(|index| KeyRef { index, flags: RO | ACCESS }));
}

/// Finds the key of SET. Its flags depend on the options: GET reads and returns the old value. A comparison like IFEQ
/// only reads it.
pub fn find_set_keys(args: &[&[u8]], out: &mut KeyRefs) {
    let (mut access, mut returned) = (OW, 0);
    let mut options = args.iter().skip(3);
    while let Some(option) = options.next() {
        let is_one_of = |names: &[&[u8]]| names.iter().any(|name| option.eq_ignore_ascii_case(name));
        if is_one_of(&[b"get"]) {
            (access, returned) = (RW, ACCESS);
        } else if is_one_of(COMPARISONS) {
            access = RW;
            options.next();
        }
    }
    out.push(KeyRef { index: 1, flags: access | returned | UPDATE });
}

/// Finds the key of BITFIELD. The call only reads if all its subcommands are GET or OVERFLOW.
pub fn find_bitfield_keys(args: &[&[u8]], out: &mut KeyRefs) {
    let mut rest = args.get(2..).unwrap_or(&[]);
    let mut reads_only = true;
    while let [word, values @ ..] = rest {
        let value_count = if word.eq_ignore_ascii_case(b"get") {
            2
        } else if word.eq_ignore_ascii_case(b"overflow") {
            1
        } else {
            usize::MAX
        };
        let Some(after) = values.get(value_count..) else {
            reads_only = false;
            break;
        };
        rest = after;
    }
    let flags = if reads_only { RO | ACCESS } else { RW | ACCESS | UPDATE };
    out.push(KeyRef { index: 1, flags });
}

/// Finds the keys of MIGRATE: the argument at index 3, or all arguments after KEYS. The word KEYS can also be a
/// password.
pub fn find_migrate_keys(args: &[&[u8]], out: &mut KeyRefs) {
    let flags = RW | ACCESS | DELETE;
    let mut at = 6;
    while at < args.len() {
        let word = args[at].to_ascii_lowercase();
        match &word[..] {
            b"keys" if args[3].is_empty() => {
                out.extend((at + 1..args.len()).map(|index| KeyRef { index: index as u32, flags }));
                return;
            }
            // A key at index 3 together with KEYS is a syntax error.
            b"keys" => return,
            b"auth" => at += 2,
            b"auth2" => at += 3,
            _ => at += 1,
        }
    }
    if args.len() > 3 {
        out.push(KeyRef { index: 3, flags });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::lookup::CommandLookup;

    /// Returns the indexes and flags of the keys of a call, for example "1:RO+access".
    fn keys_of(call: &str) -> Result<String, KeysError> {
        let args: Vec<&[u8]> = call.split(' ').map(str::as_bytes).collect();
        let lookup = CommandLookup::with_default_names();
        let command = lookup.resolve(&args).ok().unwrap();
        let mut found = KeyRefs::new();
        find_keys(command, &args, &mut found)?;
        let text = |key: &KeyRef| {
            let names: Vec<&str> =
                KEY_FLAG_NAMES.iter().filter(|(bit, _)| key.flags & bit != 0).map(|(_, name)| *name).collect();
            format!("{}:{}", key.index, names.join("+"))
        };
        Ok(found.iter().map(text).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn keys_and_flags_of_commands() {
        for (call, expected) in [
            ("get k", "1:RO+access"),
            ("set k v", "1:OW+update"),
            ("set k v ex 1 GeT", "1:RW+access+update"),
            ("set get v", "1:OW+update"),
            ("set k v ifeq get", "1:RW+update"),
            ("set k v ifeq get get", "1:RW+access+update"),
            ("delex k ifeq v", "1:RW+delete"),
            ("msetex 2 a 1 b 2 ex 9", "2:OW+update 4:OW+update"),
            ("mget a b c", "1:RO+access 2:RO+access 3:RO+access"),
            ("mset a 1 b 2", "1:OW+update 3:OW+update"),
            ("mset a 1 b", "1:OW+update 3:OW+update"),
            ("msetnx a 1", "1:OW+insert"),
            ("lcs a b", "1:RO+access 2:RO+access"),
            ("rename a b", "1:RW+access+delete 2:OW+update"),
            ("copy a b replace", "1:RO+access 2:OW+update"),
            ("bitop and d a b", "2:OW+update 3:RO+access 4:RO+access"),
            ("bitfield k", "1:RO+access"),
            ("bitfield k get u8 0 overflow sat get u8 1", "1:RO+access"),
            ("bitfield k get u8 0 set u8 1 2", "1:RW+access+update"),
            ("bitfield k get u8", "1:RW+access+update"),
            ("bitfield k nonsense", "1:RW+access+update"),
            ("bitfield_ro k get u8 0", "1:RO+access"),
            ("object encoding k", "2:RO"),
            ("memory usage k samples 3", "2:RO"),
            ("del a b", "1:RM+delete 2:RM+delete"),
            ("watch a", "1:RO"),
            ("ping k", ""),
            ("client list", ""),
        ] {
            assert_eq!(keys_of(call).as_deref(), Ok(expected), "{call}");
        }
        assert_eq!(keys_of("object help"), Ok(String::new()));
        assert_eq!(keys_of("bitop and d"), Err(KeysError));
        assert_eq!(keys_of("get"), Err(KeysError));
        assert_eq!(keys_of("msetex 3 a 1 b 2"), Err(KeysError));
    }

    fn found_by(specs: &[KeySpec], call: &str) -> Option<Vec<u32>> {
        let args: Vec<&[u8]> = call.split(' ').map(str::as_bytes).collect();
        let mut out = KeyRefs::new();
        find_by_key_specs(specs, &args, &mut out)?;
        Some(out.iter().map(|key| key.index).collect())
    }

    #[test]
    fn counted_keys() {
        let counted = [counted_keys_at(2, RO)];
        assert_eq!(found_by(&counted, "eval s 2 a b x"), Some(vec![3, 4]));
        assert_eq!(found_by(&counted, "eval s 1 a"), Some(vec![3]));
        for wrong in ["eval s", "eval s 0", "eval s -1 a", "eval s 2 a", "eval s x a", "eval s 9223372036854775807 a"] {
            assert_eq!(found_by(&counted, wrong), None, "{wrong}");
        }
        assert_eq!(key_range_and_positions(&counted), (KeyRange::default(), KeyPositions::Variable, true));
    }

    #[test]
    fn keys_after_a_word() {
        let half = FindKeys::Range { last: -1, step: 1, limit: 2 };
        let streams = [spec(RO, BeginSearch::Keyword { word: "STREAMS", start_from: 1 }, half)];
        assert_eq!(found_by(&streams, "xread count 1 streams a b 0 0"), Some(vec![4, 5]));
        assert_eq!(found_by(&streams, "xread streams a 0"), Some(vec![2]));
        assert_eq!(found_by(&streams, "xread block 0"), Some(vec![]));
        let rest = FindKeys::Range { last: -1, step: 1, limit: 0 };
        let migrate =
            [key_at(3, RW), spec(RW | INCOMPLETE, BeginSearch::Keyword { word: "KEYS", start_from: -2 }, rest)];
        assert_eq!(found_by(&migrate, "migrate h p k 0 1"), Some(vec![3]));
        assert_eq!(found_by(&migrate, "migrate h p  0 1 copy keys a b"), None, "incomplete");
        let (range, positions, movable) = key_range_and_positions(&migrate);
        assert_eq!(
            (range, positions, movable),
            (KeyRange { first: 3, last: 3, step: 1 }, KeyPositions::Variable, true)
        );
    }

    #[test]
    fn key_positions_agree_with_find_keys() {
        let lookup = CommandLookup::with_default_names();
        for (call, positions) in [
            ("get k", KeyPositions::One(1)),
            ("set k v get", KeyPositions::One(1)),
            ("object freq k", KeyPositions::One(2)),
            ("del a b c", KeyPositions::Range(KeyRange { first: 1, last: -1, step: 1 })),
            ("mset a 1 b 2", KeyPositions::Range(KeyRange { first: 1, last: -1, step: 2 })),
            ("rename a b", KeyPositions::Range(KeyRange { first: 1, last: 2, step: 1 })),
            ("bitop not d a", KeyPositions::Range(KeyRange { first: 2, last: -1, step: 1 })),
            ("time", KeyPositions::None),
        ] {
            let args: Vec<&[u8]> = call.split(' ').map(str::as_bytes).collect();
            let command = lookup.resolve(&args).ok().unwrap();
            assert_eq!(command.key_positions, positions, "{call}");
            let mut found = KeyRefs::new();
            find_keys(command, &args, &mut found).unwrap();
            let indexes: Vec<usize> = found.iter().map(|key| key.index as usize).collect();
            assert_eq!(positions.indexes(args.len()).collect::<Vec<_>>(), indexes, "{call}");
        }
        assert_eq!(KeyPositions::One(1).indexes(1).count(), 0);
        assert_eq!(KeyPositions::Range(KeyRange { first: 1, last: -3, step: 1 }).indexes(1).count(), 0);
    }
}

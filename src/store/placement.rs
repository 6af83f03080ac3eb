//! The slot of a key. It follows from the name of the key, unless a *rule* keeps the key together with others.
//!
//! A rule names a database, a prefix and a slot. All keys that match have this slot, as if they had a hash tag.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;

use super::slot::DbIndex;
use crate::base::glob;
use crate::base::key_slot::{SlotId, hashed_part};

/// The start of the stored form. No library and no definition of an index begins with it.
const MARK: &[u8] = b"cairn-rules 1\n";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    pub db: DbIndex,
    /// May be empty.
    pub prefix: Vec<u8>,
    pub slot: SlotId,
}

impl Rule {
    /// Returns true if a key can match both rules.
    pub fn overlaps(&self, other: &Rule) -> bool {
        self.db == other.db && (self.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&self.prefix))
    }
}

/// Names the keys of the rule.
impl fmt::Display for Rule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.prefix[..] {
            [] => write!(formatter, "all keys of database {}", self.db),
            prefix => {
                write!(formatter, "the keys of database {} that begin with \"{}\"", self.db, prefix.escape_ascii())
            }
        }
    }
}

/// Rules that do not overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// In ascending order.
    rules: Vec<Rule>,
    /// Empty without rules.
    stored_form: Vec<u8>,
}

impl Rules {
    /// Returns `None` if two rules overlap.
    pub fn new(mut rules: Vec<Rule>) -> Option<Rules> {
        rules.sort_unstable();
        let mut stored_form = if rules.is_empty() { Vec::new() } else { MARK.to_vec() };
        for Rule { db, prefix, slot } in &rules {
            let length = u32::try_from(prefix.len()).ok()?.to_le_bytes();
            stored_form.extend([&db.to_le_bytes()[..], &slot.number().to_le_bytes(), &length, prefix].concat());
        }
        rules.windows(2).all(|pair| !pair[0].overlaps(&pair[1])).then_some(Rules { rules, stored_form })
    }

    pub fn is_stored_form(item: &[u8]) -> bool {
        item.starts_with(MARK)
    }

    /// Returns `None` if the bytes are damaged.
    pub fn decode(item: &[u8]) -> Option<Rules> {
        let (mut rest, mut rules) = (item.strip_prefix(MARK)?, Vec::new());
        while !rest.is_empty() {
            let (&[db_0, db_1, slot_0, slot_1, length @ ..], after) = rest.split_first_chunk::<8>()?;
            let (prefix, after) = after.split_at_checked(u32::from_le_bytes(length) as usize)?;
            let slot = SlotId::new(u16::from_le_bytes([slot_0, slot_1]))?;
            rules.push(Rule { db: DbIndex::from_le_bytes([db_0, db_1]), prefix: prefix.to_vec(), slot });
            rest = after;
        }
        Rules::new(rules)
    }

    /// Returns `None` if there are no rules.
    pub fn stored_form(&self) -> Option<&[u8]> {
        (!self.rules.is_empty()).then_some(&self.stored_form[..])
    }

    pub fn all(&self) -> &[Rule] {
        &self.rules
    }

    pub fn of_database(&self, db: DbIndex) -> &[Rule] {
        &self.rules[self.rules.partition_point(|rule| rule.db < db)..self.rules.partition_point(|rule| rule.db <= db)]
    }

    pub fn placement(&self, db: DbIndex) -> Placement<'_> {
        Placement::Ruled(self, db)
    }

    /// Returns the slot of the rules of a database, if they all have the same one.
    pub fn only_slot(&self, db: DbIndex) -> Option<SlotId> {
        let (first, others) = self.of_database(db).split_first()?;
        others.iter().all(|rule| rule.slot == first.slot).then_some(first.slot)
    }

    /// Returns the rule of a key, and else the first rule that comes after the key.
    fn find(&self, db: DbIndex, key: &[u8]) -> Result<&Rule, Option<&Rule>> {
        let rules = self.of_database(db);
        let (before, after) = rules.split_at(rules.partition_point(|rule| &rule.prefix[..] <= key));
        before.last().filter(|rule| key.starts_with(&rule.prefix)).ok_or(after.first())
    }
}

/// The rules of a keyspace. They change only while no command runs.
#[derive(Default)]
pub struct CurrentRules {
    /// Stays true when the last rule is removed, because requests can have locations from the time before.
    has_had_rules: AtomicBool,
    rules: ArcSwap<Rules>,
}

impl CurrentRules {
    pub fn load(&self) -> Arc<Rules> {
        self.rules.load_full()
    }

    pub fn store(&self, rules: Arc<Rules>) {
        self.has_had_rules.fetch_or(!rules.all().is_empty(), Ordering::Relaxed);
        self.rules.store(rules);
    }

    /// Returns false if the slot of each key has always followed from its name.
    #[inline(always)]
    pub fn may_apply(&self) -> bool {
        self.has_had_rules.load(Ordering::Relaxed)
    }

    #[inline(always)]
    pub fn placement(&self, db: DbIndex) -> Placement<'_> {
        if self.may_apply() { Placement::Current(self, db) } else { Placement::ByName }
    }
}

/// Gives the keys of one database their slots.
#[derive(Clone, Copy)]
pub enum Placement<'r> {
    /// As in Redis Cluster.
    ByName,
    /// All keys have this slot. A record of the log names its slot, because the rules may have changed since.
    Fixed(SlotId),
    Ruled(&'r Rules, DbIndex),
    Current(&'r CurrentRules, DbIndex),
}

impl<'r> Placement<'r> {
    #[inline(always)]
    pub fn slot(self, key: &[u8]) -> SlotId {
        if matches!(self, Placement::ByName) { SlotId::of_key(key) } else { self.slot_by_rules(key) }
    }

    #[inline(never)]
    fn slot_by_rules(self, key: &[u8]) -> SlotId {
        match self {
            Placement::ByName => SlotId::of_key(key),
            Placement::Fixed(slot) => slot,
            Placement::Ruled(rules, db) => rules.find(db, key).map_or_else(|_| SlotId::of_key(key), |rule| rule.slot),
            Placement::Current(current, db) => current.rules.load().placement(db).slot_by_rules(key),
        }
    }

    /// Returns the slot of all keys that begin with `prefix`, if they have the same one.
    pub fn slot_of_prefix(self, prefix: &[u8]) -> Option<SlotId> {
        match self {
            Placement::ByName => (hashed_part(prefix).len() < prefix.len()).then(|| SlotId::of_key(prefix)),
            Placement::Fixed(slot) => Some(slot),
            Placement::Ruled(rules, db) => match rules.find(db, prefix) {
                Ok(rule) => Some(rule.slot),
                Err(Some(longer)) if longer.prefix.starts_with(prefix) => None,
                Err(_) => Placement::ByName.slot_of_prefix(prefix),
            },
            Placement::Current(current, db) => current.rules.load().placement(db).slot_of_prefix(prefix),
        }
    }

    /// Returns the only slot whose keys can match `pattern`, if the start of the pattern determines it.
    pub fn slot_of_pattern(self, pattern: &[u8]) -> Option<SlotId> {
        let (prefix, is_whole) = glob::literal_prefix(pattern);
        if is_whole { Some(self.slot(&prefix)) } else { self.slot_of_prefix(&prefix) }
    }

    pub fn in_database(self, db: DbIndex) -> Placement<'r> {
        match self {
            Placement::ByName | Placement::Fixed(_) => self,
            Placement::Ruled(rules, _) => Placement::Ruled(rules, db),
            Placement::Current(current, _) => Placement::Current(current, db),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    fn random_text(rng: &mut Rng, length_max: u64) -> Vec<u8> {
        (0..rng.below(length_max + 1)).map(|_| b"ab{}"[rng.below(4) as usize]).collect()
    }

    #[test]
    fn random_rules_place_keys_as_a_linear_search_does() {
        for seed in 0..500 {
            let rng = &mut Rng::from_seed(seed);
            let rule = |rng: &mut Rng| {
                let (db, slot) = (rng.below(2) as DbIndex, SlotId::new(rng.below(9) as u16).unwrap());
                Rule { db, prefix: random_text(rng, 4), slot }
            };
            let list: Vec<Rule> = (0..=rng.below(4)).map(|_| rule(rng)).collect();
            let has_overlap = (0..list.len()).any(|at| list[..at].iter().any(|other| other.overlaps(&list[at])));
            let Some(rules) = Rules::new(list.clone()) else {
                assert!(has_overlap, "seed {seed}");
                continue;
            };
            let stored = rules.stored_form().unwrap();
            assert!(!has_overlap && Rules::decode(stored).as_ref() == Some(&rules), "seed {seed}");
            assert_ne!(Rules::decode(&stored[..rng.below(stored.len() as u64) as usize]).as_ref(), Some(&rules));
            for _ in 0..50 {
                let (prefix, db) = (random_text(rng, 4), rng.below(3) as DbIndex);
                let key = [prefix.clone(), random_text(rng, 4)].concat();
                let found = list.iter().find(|rule| rule.db == db && key.starts_with(&rule.prefix));
                let slot = found.map_or(SlotId::of_key(&key), |rule| rule.slot);
                assert_eq!(rules.placement(db).slot(&key), slot, "seed {seed}");
                assert!(rules.placement(db).slot_of_prefix(&prefix).is_none_or(|only| only == slot), "seed {seed}");
            }
        }
    }
}

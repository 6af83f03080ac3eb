//! Collects rows in groups, for GROUPBY. If a key is a list, the row counts once for each of its items.

use std::hash::{BuildHasher, Hasher};

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use smallvec::SmallVec;

use super::arrange::Row;
use super::pipeline::Grouping;
use super::reducers::{Reducer, State};
use super::{Age, Cell, check_memory};
use crate::error::AggregateError as Error;
use crate::expression::Scalar;
use crate::meter::Meter;
use crate::number::Number;
use crate::wire::{Decoder, Encoder};

const NULL: &Scalar<'static> = &Scalar::Null;

type Key<'k, 'v> = SmallVec<[&'k Scalar<'v>; 4]>;

struct Group {
    hash: u64,
    key: Box<[Scalar<'static>]>,
    states: Box<[State]>,
}

pub(super) struct Groups<'p> {
    pub grouping: &'p Grouping,
    groups: Vec<Group>,
    /// Indexes into `groups`.
    table: HashTable<usize>,
    seed: u64,
    bytes: usize,
}

#[inline(always)]
fn fold_into(groups: &mut [Group], number: usize, values: &[(usize, Number)], reducer: Reducer) {
    for (group, value) in values {
        reducer.add_numbers(&mut groups[*group].states[number], 1, *value, 0.0);
    }
}

impl<'p> Groups<'p> {
    pub fn new(grouping: &'p Grouping, seed: u64) -> Groups<'p> {
        Groups { grouping, groups: Vec::new(), table: HashTable::new(), seed, bytes: 0 }
    }

    #[inline]
    pub fn add(&mut self, age: Age, row: &[Cell<'_>], meter: &Meter<'_>) -> Result<(), Error> {
        let key: Key<'_, '_> =
            self.grouping.keys.iter().map(|[input, _]| row[*input].as_ref().unwrap_or(NULL)).collect();
        meter
            .spend(row.iter().flatten().map(Scalar::heap_bytes).sum::<usize>() * self.grouping.reductions.len() / 8)?;
        if key.iter().any(|value| matches!(value, Scalar::List(_))) {
            self.add_each_item(key, age, row, meter)
        } else {
            self.add_to(&key, age, row)
        }
    }

    /// Adds the row to each combination of the items of its lists.
    fn add_each_item(&mut self, key: Key<'_, '_>, age: Age, row: &[Cell<'_>], meter: &Meter<'_>) -> Result<(), Error> {
        let choices = key.iter().map(|value| match value {
            Scalar::List(items) if items.is_empty() => std::slice::from_ref(NULL),
            Scalar::List(items) => &items[..],
            value => std::slice::from_ref(*value),
        });
        let (choices, mut positions) = (choices.collect::<Vec<_>>(), vec![0; key.len()]);
        loop {
            meter.spend(16 * row.len())?;
            let key: Key<'_, '_> = choices.iter().zip(&positions).map(|(items, at)| &items[*at]).collect();
            self.add_to(&key, age, row)?;
            let Some(next) = (0..key.len()).rfind(|at| positions[*at] + 1 < choices[*at].len()) else { return Ok(()) };
            positions[next] += 1;
            positions[next + 1..].fill(0);
        }
    }

    #[inline]
    fn add_to(&mut self, key: &[&Scalar<'_>], age: Age, row: &[Cell<'_>]) -> Result<(), Error> {
        let group = self.find_or_add(key)?;
        self.grouping.reductions.iter().enumerate().try_for_each(|(number, reduction)| {
            let inputs = reduction.inputs.map(|column| column.and_then(|column| row[column].as_ref()).unwrap_or(NULL));
            self.reduce(group, number, inputs, age)
        })
    }

    /// Passes the values of a row to the reducer with this number.
    #[inline(always)]
    pub fn reduce(&mut self, group: usize, number: usize, inputs: [&Scalar<'_>; 2], age: Age) -> Result<(), Error> {
        let state = &mut self.groups[group].states[number];
        match self.grouping.reductions[number].reducer.add(state, inputs, age, self.seed) {
            0 => Ok(()),
            bytes => {
                self.bytes += bytes;
                check_memory(self.bytes)
            }
        }
    }

    /// Like [`Groups::reduce`] for each group and value. The reducer must fold numbers.
    pub fn fold_numbers(&mut self, number: usize, values: &[(usize, Number)]) {
        let groups = &mut self.groups[..];
        // A loop for a known reducer needs no branch on it.
        match self.grouping.reductions[number].reducer {
            Reducer::Sum => fold_into(groups, number, values, Reducer::Sum),
            Reducer::Average => fold_into(groups, number, values, Reducer::Average),
            other => fold_into(groups, number, values, other),
        }
    }

    /// Counts one row for each of these groups. The reducer must be COUNT.
    pub fn count(&mut self, number: usize, groups: &[usize]) {
        let all = &mut self.groups[..];
        groups.iter().for_each(|group| _ = Reducer::Count.add(&mut all[*group].states[number], [NULL; 2], (0, 0), 0));
    }

    /// Returns the number of the group with this key. Adds a missing group.
    #[inline]
    pub fn find_or_add(&mut self, key: &[&Scalar<'_>]) -> Result<usize, Error> {
        let mut hasher = FixedState::with_seed(self.seed).build_hasher();
        key.iter().for_each(|value| value.hash(&mut hasher));
        let (hash, groups) = (hasher.finish(), &mut self.groups);
        let is_equal = |at: &usize| groups[*at].key.iter().zip(key).all(|(one, other)| one.total_order(other).is_eq());
        if let Some(&number) = self.table.find(hash, is_equal) {
            return Ok(number);
        }
        let key: Box<[_]> = key.iter().map(|value| (*value).clone().into_owned()).collect();
        let states: Box<[_]> = self.grouping.reductions.iter().map(|one| one.reducer.new_state()).collect();
        let key_bytes = size_of_val(&*key) + key.iter().map(Scalar::heap_bytes).sum::<usize>();
        self.bytes += 2 * size_of::<Group>() + key_bytes + size_of_val(&*states);
        groups.push(Group { hash, key, states });
        self.table.insert_unique(hash, groups.len() - 1, |number| groups[*number].hash);
        check_memory(self.bytes).map(|()| groups.len() - 1)
    }

    /// Returns one row for each group, in the order of their keys.
    pub fn finish(self, width: usize) -> Result<Vec<Row>, Error> {
        check_memory(self.groups.len().saturating_mul(width * size_of::<Cell<'_>>()))?;
        let mut groups = self.groups;
        groups.sort_unstable_by(|one, other| Scalar::total_order_of_lists(&one.key, &other.key));
        let to_row = |Group { key, states, .. }| {
            let mut row: Row = vec![None; width].into();
            self.grouping.keys.iter().zip(key).for_each(|([_, output], value)| row[*output] = Some(value));
            for (reduction, state) in self.grouping.reductions.iter().zip(states) {
                row[reduction.output] = Some(reduction.reducer.finish(state));
            }
            row
        };
        Ok(groups.into_iter().map(to_row).collect())
    }

    pub fn encode(self, encoder: &mut Encoder) {
        encoder.list(self.groups, |encoder, group| {
            encoder.list(&group.key, |encoder, value| encoder.cell(Some(value)));
            group.states.iter().for_each(|state| state.encode(encoder));
        });
    }

    /// Adds the groups of [`Groups::encode`]. Returns `None` if they are damaged.
    pub fn merge(&mut self, decoder: &mut Decoder<'_>) -> Option<Result<(), Error>> {
        decoder.list(|decoder| {
            let (grouping, mut bytes) = (self.grouping, 0);
            let key: Vec<Scalar<'_>> = decoder.list(|decoder| decoder.cell()?)?;
            (key.len() == grouping.keys.len()).then_some(())?;
            let group = match self.find_or_add(&key.iter().collect::<Vec<_>>()) {
                Ok(group) => group,
                Err(error) => return Some(Err(error)),
            };
            for (reduction, state) in grouping.reductions.iter().zip(&mut self.groups[group].states) {
                bytes += reduction.reducer.merge(state, decoder)?;
            }
            self.bytes += bytes;
            Some(check_memory(self.bytes))
        })
    }
}

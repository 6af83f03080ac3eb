//! The functions of REDUCE. Each has a state for one group, and the states of several shards can be merged.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Age;
use super::arrange::{decode_age, encode_age};
use crate::expression::Scalar;
use crate::number::Number;
use crate::wire::{Decoder, Encoder};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reducer {
    Count,
    Sum,
    Average,
    Minimum,
    Maximum,
    /// The standard deviation of a sample.
    Deviation,
    /// The smallest number such that this share of all numbers is not larger.
    Quantile(f64),
    CountDistinct,
    /// The different values.
    List,
    /// The value of the first row in an order. Without a property to sort by, that is the oldest row.
    First {
        is_descending: bool,
    },
    Sample(usize),
}

/// A value in the order of [`Scalar::total_order`].
pub(super) struct Ordered<'a>(Scalar<'a>);

impl Ord for Ordered<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_order(&other.0)
    }
}

impl PartialOrd for Ordered<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ordered<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ordered<'_> {}

/// A value with its sort key and the age of its row.
pub(super) struct Candidate {
    order: Scalar<'static>,
    age: Age,
    value: Scalar<'static>,
}

pub(super) enum State {
    /// `value` is the sum or the extreme of `count` numbers.
    Fold {
        count: u64,
        value: Number,
    },
    /// `squares` is the sum of the squared distances from the mean.
    Moments {
        count: u64,
        mean: f64,
        squares: f64,
    },
    Numbers(Vec<Number>),
    Distinct(BTreeSet<Ordered<'static>>),
    /// The first rows in an order, sorted.
    Candidates(Vec<Candidate>),
}

impl Reducer {
    pub fn new_state(self) -> State {
        match self {
            Reducer::Count | Reducer::Sum | Reducer::Average => State::Fold { count: 0, value: 0.0.into() },
            Reducer::Minimum => State::Fold { count: 0, value: f64::INFINITY.into() },
            Reducer::Maximum => State::Fold { count: 0, value: f64::NEG_INFINITY.into() },
            Reducer::Deviation => State::Moments { count: 0, mean: 0.0, squares: 0.0 },
            Reducer::Quantile(_) => State::Numbers(Vec::new()),
            Reducer::CountDistinct | Reducer::List => State::Distinct(BTreeSet::new()),
            Reducer::First { .. } | Reducer::Sample(_) => State::Candidates(Vec::new()),
        }
    }

    /// Returns true if the state has a fixed size, and takes only numbers.
    pub fn folds_numbers(self) -> bool {
        matches!(self, Reducer::Sum | Reducer::Average | Reducer::Minimum | Reducer::Maximum | Reducer::Deviation)
    }

    /// Returns false if [`Reducer::add`] ignores the age.
    pub fn needs_age(self) -> bool {
        matches!(self, Reducer::First { .. } | Reducer::Sample(_))
    }

    /// Adds the value of a row. `order` is the value after BY. Returns the number of bytes by which the state has grown.
    #[inline(always)]
    pub fn add(self, state: &mut State, inputs: [&Scalar<'_>; 2], age: Age, seed: u64) -> usize {
        match (self, &mut *state, inputs[0]) {
            (Reducer::Count, State::Fold { count, .. }, _) => *count += 1,
            (_, State::Fold { .. }, Scalar::Number(number)) => self.add_numbers(state, 1, *number, 0.0),
            _ => return self.add_other(state, inputs, age, seed),
        }
        0
    }

    fn add_other(self, state: &mut State, [value, order]: [&Scalar<'_>; 2], age: Age, seed: u64) -> usize {
        match (self, &mut *state, value) {
            (Reducer::First { .. }, State::Candidates(all), _) => return self.offer(all, order, age, value),
            (_, _, Scalar::Null) => {}
            (_, State::Candidates(all), _) => {
                let random = xxh3_64_with_seed(&age.0.to_le_bytes(), seed ^ u64::from(age.1));
                return self.offer(all, &Scalar::from(random as f64), age, value);
            }
            (_, State::Distinct(values), _) => return insert_distinct(values, value),
            (_, State::Numbers(numbers), _) => {
                numbers.extend(value.to_number());
                return size_of::<Number>();
            }
            (_, State::Fold { .. } | State::Moments { .. }, _) => {
                value.to_number().into_iter().for_each(|number| self.add_numbers(state, 1, number, 0.0));
            }
        }
        0
    }

    /// Adds the content of another [`State::Fold`] or [`State::Moments`].
    #[inline(always)]
    pub fn add_numbers(self, state: &mut State, added_count: u64, added: Number, added_squares: f64) {
        match state {
            _ if added_count == 0 => {}
            State::Fold { count, value } => {
                *count = count.saturating_add(added_count);
                match self {
                    Reducer::Minimum if added < *value => *value = added,
                    Reducer::Maximum if added > *value => *value = added,
                    Reducer::Minimum | Reducer::Maximum => {}
                    Reducer::Average => *value = (value.to_f64() + added.to_f64()).into(),
                    _ => *value = *value + added,
                }
            }
            // The method of Chan, Golub and LeVeque.
            State::Moments { count, mean, squares } => {
                let (distance, total) = (added.to_f64() - *mean, count.saturating_add(added_count));
                let share = added_count as f64 / total as f64;
                *squares += added_squares + distance * distance * share * *count as f64;
                (*count, *mean) = (total, *mean + distance * share);
            }
            State::Numbers(_) | State::Distinct(_) | State::Candidates(_) => unreachable!("the state has no sums"),
        }
    }

    /// Keeps a value if it is among the first ones. A row without a value to sort by comes last.
    fn offer(self, all: &mut Vec<Candidate>, order: &Scalar<'_>, age: Age, value: &Scalar<'_>) -> usize {
        let count = if let Reducer::Sample(count) = self { count } else { 1 };
        let is_before = |other: &Candidate| {
            let ascending = other.order.total_order(order);
            let directed =
                if self == (Reducer::First { is_descending: true }) { ascending.reverse() } else { ascending };
            (other.order == Scalar::Null)
                .cmp(&(*order == Scalar::Null))
                .then(directed)
                .then(other.age.cmp(&age))
                .is_lt()
        };
        let at = all.partition_point(is_before);
        if at >= count {
            return 0;
        }
        let bytes = |one: &Candidate| size_of::<Candidate>() + one.order.heap_bytes() + one.value.heap_bytes();
        let freed_bytes = all.drain(all.len().min(count - 1)..).map(|last| bytes(&last)).sum();
        all.insert(at, Candidate { order: order.clone().into_owned(), age, value: value.clone().into_owned() });
        bytes(&all[at]).saturating_sub(freed_bytes)
    }

    /// Adds the result of [`State::encode`]. Returns the growth in bytes, or `None` if the message is damaged.
    pub fn merge(self, state: &mut State, decoder: &mut Decoder<'_>) -> Option<usize> {
        let mut bytes = 0;
        match state {
            State::Fold { .. } => self.add_numbers(state, decoder.number()?, decoder.exact()?, 0.0),
            State::Moments { .. } => self.add_numbers(state, decoder.number()?, decoder.exact()?, decoder.float()?),
            State::Numbers(numbers) => {
                let added: Vec<Number> = decoder.list(Decoder::exact)?;
                bytes = size_of_val(&added[..]);
                numbers.extend(added);
            }
            State::Distinct(values) => decoder.list(|decoder| {
                bytes += insert_distinct(values, &decoder.cell()??);
                Some(())
            })?,
            State::Candidates(all) => decoder.list(|decoder| {
                bytes += self.offer(all, &decoder.cell()??, decode_age(decoder)?, &decoder.cell()??);
                Some(())
            })?,
        }
        Some(bytes)
    }

    pub fn finish(self, state: State) -> Scalar<'static> {
        Scalar::from(match (self, state) {
            (Reducer::Count, State::Fold { count, .. }) => count as f64,
            (Reducer::Sum, State::Fold { count: 0, .. }) => f64::NAN,
            (Reducer::Average, State::Fold { count, value }) => return Scalar::Number(value / (count as f64).into()),
            (_, State::Fold { value, .. }) => return Scalar::Number(value),
            (_, State::Moments { count: 0 | 1, .. }) => 0.0,
            (_, State::Moments { count, squares, .. }) => (squares / (count - 1) as f64).sqrt(),
            (Reducer::Quantile(share), State::Numbers(mut numbers)) if !numbers.is_empty() => {
                let at = ((share * numbers.len() as f64).ceil() as usize).saturating_sub(1);
                return Scalar::Number(*numbers.select_nth_unstable_by(at, Number::total_order).1);
            }
            (_, State::Numbers(_)) => f64::NAN,
            (Reducer::CountDistinct, State::Distinct(values)) => values.len() as f64,
            (_, State::Distinct(values)) => return Scalar::List(values.into_iter().map(|value| value.0).collect()),
            (Reducer::First { .. }, State::Candidates(mut all)) => {
                return all.pop().map_or(Scalar::Null, |first| first.value);
            }
            (_, State::Candidates(all)) => return Scalar::List(all.into_iter().map(|one| one.value).collect()),
        })
    }
}

/// Returns the number of bytes by which the set has grown.
fn insert_distinct(values: &mut BTreeSet<Ordered<'static>>, value: &Scalar<'_>) -> usize {
    let known: &BTreeSet<Ordered<'_>> = values;
    if known.contains(&Ordered(value.borrowed())) {
        return 0;
    }
    values.insert(Ordered(value.clone().into_owned()));
    2 * size_of::<Ordered<'_>>() + value.heap_bytes()
}

impl State {
    pub fn encode(&self, encoder: &mut Encoder) {
        match self {
            State::Fold { count, value } => {
                encoder.number(*count);
                encoder.exact(*value);
            }
            State::Moments { count, mean, squares } => {
                encoder.number(*count);
                encoder.exact((*mean).into());
                encoder.float(*squares);
            }
            State::Numbers(numbers) => encoder.list(numbers.iter().copied(), Encoder::exact),
            State::Distinct(values) => encoder.list(values, |encoder, value| encoder.cell(Some(&value.0))),
            State::Candidates(all) => encoder.list(all, |encoder, Candidate { order, age, value }| {
                encoder.cell(Some(order));
                encode_age(encoder, *age);
                encoder.cell(Some(value));
            }),
        }
    }
}

//! Collects the first rows of an order, for SORTBY and LIMIT.

use std::cmp::Ordering;

use super::pipeline::Arrangement;
use super::{Age, Cell, Origin, check_memory};
use crate::error::AggregateError as Error;
use crate::expression::Scalar;
use crate::wire::{Decoder, Encoder};

pub(super) type Row = Box<[Cell<'static>]>;

struct KeptRow {
    key: Box<[u8]>,
    age: Age,
    cells: Row,
}

impl KeptRow {
    fn parts(&self) -> (Origin<'_>, &[Cell<'static>]) {
        ((&self.key, self.age), &self.cells)
    }
}

pub(super) fn row_bytes(row: &[Cell<'_>]) -> usize {
    size_of::<KeptRow>() + size_of_val(row) + row.iter().flatten().map(Scalar::heap_bytes).sum::<usize>()
}

pub(super) struct FirstRows<'p> {
    arrangement: &'p Arrangement,
    /// Up to twice as many as are needed.
    rows: Vec<KeptRow>,
    /// True if the row before [`Arrangement::end`] is a bound. `add` drops the rows that sort after it.
    has_bound: bool,
    bytes: usize,
}

impl Arrangement {
    /// Rows without a value come last in both directions. Equal rows follow the direction of the last key.
    #[inline]
    fn compare(&self, one: (Origin<'_>, &[Cell<'_>]), other: (Origin<'_>, &[Cell<'_>])) -> Ordering {
        let directed = |order: Ordering, is_descending| if is_descending { order.reverse() } else { order };
        let mut orders = self.keys.iter().map(|key| match (&one.1[key.property], &other.1[key.property]) {
            (Some(one), Some(other)) => directed(one.total_order(other), key.is_descending),
            (one, other) => one.is_none().cmp(&other.is_none()),
        });
        let by_origin = || directed(one.0.cmp(&other.0), self.keys.last().is_some_and(|key| key.is_descending));
        orders.find(|order| order.is_ne()).unwrap_or_else(by_origin)
    }

    fn compare_rows(&self) -> impl Fn(&KeptRow, &KeptRow) -> Ordering {
        |one, other| self.compare(one.parts(), other.parts())
    }
}

impl<'p> FirstRows<'p> {
    pub fn new(arrangement: &'p Arrangement) -> FirstRows<'p> {
        FirstRows { arrangement, rows: Vec::new(), has_bound: false, bytes: 0 }
    }

    pub fn is_sorted_by_key(&self) -> bool {
        self.arrangement.keys.is_empty()
    }

    /// Returns true if no row is needed whose key is after all collected ones.
    pub fn is_full(&self) -> bool {
        self.arrangement.end() == 0 || self.is_sorted_by_key() && self.rows.len() >= self.arrangement.end()
    }

    /// Takes the values out of `row`, if it is needed.
    #[inline]
    pub fn add(&mut self, origin @ (key, age): Origin<'_>, row: &mut [Cell<'_>]) -> Result<(), Error> {
        let Some(last) = self.arrangement.end().checked_sub(1) else { return Ok(()) };
        if self.has_bound && self.arrangement.compare((origin, row), self.rows[last].parts()).is_gt() {
            return Ok(());
        }
        self.bytes += key.len() + row_bytes(row);
        let cells = row.iter_mut().map(|cell| cell.take().map(Scalar::into_owned)).collect();
        self.rows.push(KeptRow { key: key.into(), age, cells });
        if self.rows.len() / 2 > last {
            self.rows.select_nth_unstable_by(last, self.arrangement.compare_rows());
            self.bytes -= self.rows.drain(last + 1..).map(|row| row.key.len() + row_bytes(&row.cells)).sum::<usize>();
            self.has_bound = true;
        }
        check_memory(self.bytes)
    }

    /// Returns the ages of the rows of the result.
    pub fn kept_ages(&mut self) -> impl Iterator<Item = Age> {
        self.rows.sort_unstable_by(self.arrangement.compare_rows());
        self.rows.iter().take(self.arrangement.end()).skip(self.arrangement.offset).map(|row| row.age)
    }

    fn into_sorted(mut self) -> Vec<KeptRow> {
        self.rows.sort_unstable_by(self.arrangement.compare_rows());
        self.rows.truncate(self.arrangement.end());
        self.rows
    }

    pub fn finish(self) -> Vec<Row> {
        let offset = self.arrangement.offset;
        self.into_sorted().into_iter().skip(offset).map(|row| row.cells).collect()
    }

    pub fn encode(self, encoder: &mut Encoder) {
        encoder.list(self.into_sorted(), |encoder, KeptRow { key, age, cells }| {
            encoder.bytes(&key);
            encode_age(encoder, age);
            cells.iter().for_each(|cell| encoder.cell(cell.as_ref()));
        });
    }

    /// Adds the rows of [`FirstRows::encode`]. Returns `None` if they are damaged.
    pub fn merge(&mut self, decoder: &mut Decoder<'_>, width: usize) -> Option<Result<(), Error>> {
        decoder.list(|decoder| {
            let origin = (decoder.bytes()?, decode_age(decoder)?);
            let mut row: Vec<Cell<'_>> = (0..width).map(|_| decoder.cell()).collect::<Option<_>>()?;
            Some(self.add(origin, &mut row))
        })
    }
}

pub(super) fn encode_age(encoder: &mut Encoder, (id, slot): Age) {
    encoder.number(id);
    encoder.number(slot.into());
}

pub(super) fn decode_age(decoder: &mut Decoder<'_>) -> Option<Age> {
    Some((decoder.number()?, decoder.number()?.try_into().ok()?))
}

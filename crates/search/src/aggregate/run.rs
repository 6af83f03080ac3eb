//! Runs a pipeline.

use std::borrow::Cow;
use std::collections::VecDeque;

use smallvec::SmallVec;

use super::arrange::{FirstRows, Row, row_bytes};
use super::group::Groups;
use super::key_list::{KeyList, KeyWriter};
use super::pipeline::{Collection, Formula, Input, Pipeline, RowStep, Stage};
use super::{Cell, Origin, columns};
use crate::error::{AggregateError as Error, ExpressionError};
use crate::expression::Scalar;
use crate::meter::Meter;
use crate::search::{Hit, Match, Matches, Warnings};
use crate::text::shown_term;
use crate::wire::{Decoder, Encoder};

/// The work for each column of a row, in the unit of [`Meter`].
const WORK_PER_CELL: usize = 16;

/// Reads the key of a hit. Returns the values of [`Pipeline::sources`], in their order.
pub type Loader<'l, E> = &'l mut dyn FnMut(&Hit<'_>) -> Result<Vec<Cell<'static>>, E>;

enum Collector<'p> {
    Groups(Groups<'p>),
    Rows(FirstRows<'p>),
}

/// One stage of a pipeline with the rows that it has collected.
pub struct Aggregation<'p> {
    pipeline: &'p Pipeline,
    stage: &'p Stage,
    collector: Collector<'p>,
    /// The number of matches, or of groups after a GROUPBY, without those that a FILTER has dropped.
    total: u64,
    seed: u64,
    /// After [`Pipeline::defer_rows`], the keys of all rows: of this shard, and of the added parts.
    own_keys: KeyWriter,
    keys: KeyList,
}

/// The result of a pipeline.
pub struct Table {
    /// The number of matches, or of the groups of the last GROUPBY, minus the rows that FILTER has dropped.
    pub total: u64,
    pub warnings: Warnings,
    /// After [`Pipeline::defer_rows`], the keys of the rows that follow.
    pub later_keys: Option<KeyList>,
    /// Names with their columns.
    properties: Vec<(Vec<u8>, usize)>,
    whole: Option<usize>,
    rows: VecDeque<Row>,
}

impl Formula {
    #[inline]
    fn values<'r>(&self, row: &'r [Cell<'_>]) -> SmallVec<[Cell<'r>; 4]> {
        self.columns.iter().map(|column| row[*column].as_ref().map(Scalar::borrowed)).collect()
    }
}

impl<'p> Aggregation<'p> {
    /// Begins the first stage. `seed` must be random.
    pub fn new(pipeline: &'p Pipeline, seed: u64) -> Aggregation<'p> {
        Aggregation::of_stage(pipeline, &pipeline.stages[0], 0, seed)
    }

    fn of_stage(pipeline: &'p Pipeline, stage: &'p Stage, total: u64, seed: u64) -> Aggregation<'p> {
        let collector = match &stage.collection {
            Collection::Groups(grouping) => Collector::Groups(Groups::new(grouping, seed)),
            Collection::Rows(arrangement) => Collector::Rows(FirstRows::new(arrangement)),
        };
        Aggregation {
            pipeline,
            stage,
            collector,
            total,
            seed,
            own_keys: KeyWriter::default(),
            keys: KeyList::default(),
        }
    }

    /// Adds a row for each match. `load` is called only if the pipeline has sources.
    pub fn add_matches<E: From<Error>>(
        &mut self,
        matches: &Matches<'_>,
        load: Loader<'_, E>,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<(), E> {
        let (meter, mut row) = (Meter::new(must_stop), vec![None; self.pipeline.width]);
        self.total += matches.count() as u64;
        if !matches!(&self.collector, Collector::Rows(rows) if rows.is_sorted_by_key()) {
            let has_only_columns = self.pipeline.sources.is_empty() && self.stage.steps.is_empty();
            return matches.parts().iter().try_for_each(|part| {
                if let (Collector::Groups(groups), true) = (&mut self.collector, has_only_columns)
                    && let Some(outcome) = columns::add_segment(groups, self.pipeline, part, &meter)
                {
                    return Ok(outcome?);
                }
                part.iter().try_for_each(|found| self.add_match(matches, found, &mut row, load, &meter))
            });
        }
        // The total needs the result of each filter.
        let has_filter = self.stage.steps.iter().any(|step| matches!(step, RowStep::Filter(_)));
        let key_count_max = self.pipeline.later_rows.as_ref().map_or(0, |rows| rows.end);
        for found in matches.by_key() {
            let (total, needs_key) = (self.total, self.own_keys.count < key_count_max);
            if has_filter || !matches!(&self.collector, Collector::Rows(rows) if rows.is_full()) {
                self.add_match(matches, found, &mut row, load, &meter)?;
            } else if !needs_key {
                break;
            }
            if needs_key && self.total == total {
                meter.spend(WORK_PER_CELL + found.key().len()).map_err(Error::from)?;
                self.own_keys.push(found.key());
            }
        }
        Ok(())
    }

    /// Returns the ids and the slots of the documents whose rows this stage keeps. Groups have none.
    pub fn kept_documents(&mut self) -> impl Iterator<Item = (u64, u16)> {
        let rows = if let Collector::Rows(rows) = &mut self.collector { Some(rows) } else { None };
        rows.into_iter().flat_map(FirstRows::kept_ages)
    }

    #[inline]
    fn add_match<'s, E: From<Error>>(
        &mut self,
        matches: &Matches<'s>,
        found: Match<'s>,
        row: &mut [Cell<'s>],
        load: Loader<'_, E>,
        meter: &Meter<'_>,
    ) -> Result<(), E> {
        if !self.pipeline.sources.is_empty() {
            self.pipeline.source_columns.iter().zip(load(&found.hit())?).for_each(|(column, cell)| row[*column] = cell);
        }
        for &(input, column) in &self.pipeline.inputs {
            row[column] = match input {
                Input::Key => Some(Scalar::Text(found.key().into())),
                Input::Score => Some(found.score.into()),
                Input::Listed(list) => matches.listed(list, found).map(Scalar::from),
                Input::Terms => {
                    Some(Scalar::List(matches.terms(found).into_iter().map(|it| shown_term(it).into()).collect()))
                }
                Input::Number(field) => found.number(field).map(Scalar::Number),
                Input::Text(field) => found.text(field).map(|text| Scalar::Text(text.into())),
            };
        }
        Ok(self.add_row((found.key(), found.age()), row, meter)?)
    }

    /// An APPLY that needs a missing value has no result, and a comparison with one is false.
    #[inline]
    fn add_row(&mut self, origin: Origin<'_>, row: &mut [Cell<'_>], meter: &Meter<'_>) -> Result<(), Error> {
        meter.spend(WORK_PER_CELL * row.len())?;
        for step in &self.stage.steps {
            let (RowStep::Apply(formula, _) | RowStep::Filter(formula)) = step;
            let (expression, values) = (&formula.expression, formula.values(row));
            meter.spend(expression.text().len() + values.iter().flatten().map(Scalar::heap_bytes).sum::<usize>())?;
            match step {
                RowStep::Filter(_) if expression.test(&values)? => {}
                RowStep::Filter(_) => {
                    self.total = self.total.saturating_sub(1);
                    return Ok(());
                }
                RowStep::Apply(_, column) => {
                    let result = match expression.evaluate(&values) {
                        Err(ExpressionError::MissingProperty(_)) => None,
                        result => Some(result?.into_owned()),
                    };
                    drop(values);
                    row[*column] = result;
                    super::check_memory(row_bytes(row))?;
                }
            }
        }
        match &mut self.collector {
            Collector::Groups(groups) => groups.add(origin.1, row, meter),
            Collector::Rows(rows) => rows.add(origin, row),
        }
    }

    /// Returns what this shard has collected, for [`Aggregation::add_part`] with the same pipeline.
    pub fn into_part(self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.number(self.total);
        match self.collector {
            Collector::Groups(groups) => groups.encode(&mut encoder),
            Collector::Rows(rows) => rows.encode(&mut encoder),
        }
        if self.pipeline.later_rows.is_some() {
            encoder.bytes(&self.own_keys.bytes);
        }
        encoder.finish()
    }

    pub fn add_part(&mut self, part: &[u8]) -> Result<(), Error> {
        let mut outcome = Err(Error::DamagedPart);
        let is_whole = Decoder::read_all(part, |decoder| {
            self.total = self.total.saturating_add(decoder.number()?);
            outcome = match &mut self.collector {
                Collector::Groups(groups) => groups.merge(decoder)?,
                Collector::Rows(rows) => rows.merge(decoder, self.pipeline.width)?,
            };
            if outcome.is_ok() && self.pipeline.later_rows.is_some() {
                self.keys.add_part(decoder.bytes()?.to_vec())?;
            }
            Some(())
        });
        outcome.and(is_whole.ok_or(Error::DamagedPart))
    }

    /// Runs the other stages.
    pub fn finish(mut self, must_stop: &dyn Fn() -> bool) -> Result<Table, Error> {
        let (pipeline, seed, meter) = (self.pipeline, self.seed, Meter::new(must_stop));
        let later_keys = pipeline.later_rows.as_ref().map(|rows| {
            let mut keys = std::mem::take(&mut self.keys);
            keys.add_part(std::mem::take(&mut self.own_keys.bytes)).expect("this shard has written them");
            keys.truncate(rows.end);
            keys.skip(rows.start);
            keys
        });
        let (mut total, mut rows) = self.end_stage()?;
        if let Some(ranking) = &pipeline.ranking {
            rows = ranking.apply(rows);
            total = rows.len() as u64;
        }
        for stage in &pipeline.stages[1..] {
            let mut next = Aggregation::of_stage(pipeline, stage, total, seed);
            (0..).zip(rows).try_for_each(|(number, mut row)| next.add_row((&[], (number, 0)), &mut row, &meter))?;
            (total, rows) = next.end_stage()?;
        }
        let properties = pipeline.properties.iter().map(|property| (property.name.clone(), property.shown)).collect();
        Ok(Table {
            total,
            warnings: Warnings::default(),
            later_keys,
            properties,
            whole: pipeline.whole,
            rows: rows.into(),
        })
    }

    fn end_stage(self) -> Result<(u64, Vec<Row>), Error> {
        match self.collector {
            Collector::Groups(groups) => groups.finish(self.pipeline.width).map(|rows| (rows.len() as u64, rows)),
            Collector::Rows(rows) => Ok((self.total, rows.finish())),
        }
    }
}

fn allocated_bytes(value: &Scalar<'_>, size_class: fn(usize) -> usize) -> usize {
    match value {
        Scalar::Text(Cow::Owned(text)) => size_class(text.capacity()),
        Scalar::List(items) => {
            let of_items: usize = items.iter().map(|item| allocated_bytes(item, size_class)).sum();
            size_class(items.capacity() * size_of::<Scalar<'_>>()) + of_items
        }
        Scalar::Null | Scalar::Number(_) | Scalar::Text(Cow::Borrowed(_)) => 0,
    }
}

impl Table {
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Returns the allocated bytes. `size_class` gives the real size of an allocation.
    pub fn memory_bytes(&self, size_class: fn(usize) -> usize) -> usize {
        self.rows.capacity() * size_of::<Row>() + self.bytes_of_first(usize::MAX, size_class)
    }

    /// Returns the memory that is freed when the first rows are taken.
    pub fn bytes_of_first(&self, count: usize, size_class: fn(usize) -> usize) -> usize {
        let values = |row: &Row| row.iter().flatten().map(|value| allocated_bytes(value, size_class)).sum::<usize>();
        self.rows.iter().take(count).map(|row| size_class(size_of_val(&**row)) + values(row)).sum()
    }

    /// Removes the first row, and visits its names and values. There must be a row.
    pub fn take_row(&mut self, mut visit: impl FnMut(&[u8], &Scalar<'_>)) {
        let row = self.rows.pop_front().expect("a row is left");
        for (name, column) in &self.properties {
            row[*column].iter().for_each(|value| visit(name, value));
        }
        let Some(Some(Scalar::List(whole))) = self.whole.map(|column| &row[column]) else { return };
        for [name, value] in whole.as_chunks().0 {
            let name = name.to_text();
            if self.properties.iter().all(|(shown, _)| *shown != *name) {
                visit(&name, value);
            }
        }
    }
}
